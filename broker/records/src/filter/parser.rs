//! Parses the tokens of a filter by recursive descent.
//!
//! ```text
//! or   = and { OR and }
//! and  = not { AND not }
//! not  = NOT not | "(" or ")" | name test
//! ```
//! A header on the right of a test needs `TEXT` or `NUMBER`. So `colour = "red"` is an error, and not a comparison of two headers
//! that would silently skip every message.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use super::{
    BASIC_BYTES_MAX, BASIC_TOKENS_MAX, Filter, KEY, SyntaxError,
    condition::{Condition, Test, Value},
    pattern::{self, Pattern},
    tokens::{Token, tokens},
};

const DEPTH_MAX: usize = 200;
/// Each pattern reads a whole header, in a time that grows with its own length.
const PATTERNS_MAX: usize = 100;

/// Each sign, with the orders for which it is true.
const COMPARISONS: [(&str, &[Ordering]); 7] = [
    ("=", &[Equal]),
    ("<>", &[Less, Greater]),
    ("!=", &[Less, Greater]),
    ("<", &[Less]),
    ("<=", &[Less, Equal]),
    (">", &[Greater]),
    (">=", &[Greater, Equal]),
];

pub(super) fn parse(text: &str) -> Result<Filter, SyntaxError> {
    let tokens = tokens(text)?;
    let is_extended = text.len() > BASIC_BYTES_MAX || tokens.len() > BASIC_TOKENS_MAX;
    let mut parser = Parser { text, tokens, is_extended, ..Parser::default() };
    let condition = parser.or()?;
    match parser.peek() {
        None => Ok(Filter { text: text.to_owned(), condition, is_extended: parser.is_extended }),
        Some(_) => Err(parser.error("expected AND, OR or the end of the filter")),
    }
}

#[derive(Default)]
struct Parser<'a> {
    text: &'a str,
    tokens: Vec<(usize, Token)>,
    next: usize,
    depth: usize,
    patterns: usize,
    pattern_bytes: usize,
    is_extended: bool,
}

impl Parser<'_> {
    fn or(&mut self) -> Result<Condition, SyntaxError> {
        let mut all = self.list("OR", Self::and)?;
        Ok(if all.len() == 1 { all.remove(0) } else { Condition::Or(all) })
    }

    fn and(&mut self) -> Result<Condition, SyntaxError> {
        let mut all = self.list("AND", Self::negation)?;
        Ok(if all.len() == 1 { all.remove(0) } else { Condition::And(all) })
    }

    fn negation(&mut self) -> Result<Condition, SyntaxError> {
        if self.take("NOT") {
            return Ok(Condition::Not(Box::new(self.nested(Self::negation)?)));
        }
        if self.take("(") {
            let inner = self.nested(Self::or)?;
            self.require(")", "expected AND, OR or a closing parenthesis")?;
            return Ok(inner);
        }
        self.predicate()
    }

    fn nested(
        &mut self,
        inner: fn(&mut Self) -> Result<Condition, SyntaxError>,
    ) -> Result<Condition, SyntaxError> {
        if self.depth == DEPTH_MAX {
            return Err(self.error(&format!("a filter nests at most {DEPTH_MAX} deep")));
        }
        self.depth += 1;
        let condition = inner(self);
        self.depth -= 1;
        condition
    }

    fn name(&mut self, cause: &str) -> Result<String, SyntaxError> {
        if self.take("$key") {
            self.is_extended = true;
            return Ok(KEY.to_owned());
        }
        let Some(Token::Name(name)) = self.peek().cloned() else { return Err(self.error(cause)) };
        self.next += 1;
        Ok(name)
    }

    /// `TEXT` and `NUMBER` are not keywords, so that headers can have these names.
    fn comparison(
        &mut self,
        name: String,
        orders: &'static [Ordering],
    ) -> Result<Condition, SyntaxError> {
        let as_numbers = match self.peek() {
            Some(Token::Name(word)) if word.eq_ignore_ascii_case("TEXT") => false,
            Some(Token::Name(word)) if word.eq_ignore_ascii_case("NUMBER") => true,
            _ => return Ok(Condition::Header(name, Test::Compare(orders, self.value()?))),
        };
        self.next += 1;
        self.is_extended = true;
        let cause = "expected the name of a header in parentheses";
        self.require("(", cause)?;
        let names = [name, self.name(cause)?];
        self.require(")", cause)?;
        Ok(Condition::Pair { names, orders, as_numbers })
    }

    fn predicate(&mut self) -> Result<Condition, SyntaxError> {
        let name = self.name("expected the name of a header, NOT or an opening parenthesis")?;
        if let Some((_, orders)) = COMPARISONS.into_iter().find(|(sign, _)| self.take(sign)) {
            return self.comparison(name, orders);
        }
        let is_null_test = self.take("IS");
        let is_negated = self.take("NOT");
        let test = if is_null_test {
            self.require("NULL", "expected NULL or NOT NULL")?;
            Test::IsNull
        } else {
            self.test()?
        };
        let condition = Condition::Header(name, test);
        Ok(if is_negated { Condition::Not(Box::new(condition)) } else { condition })
    }

    /// A test that may follow `NOT`.
    fn test(&mut self) -> Result<Test, SyntaxError> {
        if self.take("IN") {
            self.require("(", "expected a list of values in parentheses")?;
            let values = self.list(",", Self::value)?;
            self.require(")", "expected a comma or a closing parenthesis")?;
            return Ok(Test::In(values));
        }
        if self.take("BETWEEN") {
            let low = self.value()?;
            self.require("AND", "expected AND and the upper bound")?;
            return Ok(Test::Between(low, self.value()?));
        }
        Ok(Test::Matches(if self.take("LIKE") {
            self.like()?
        } else if self.take("MATCHES") {
            Pattern::words(&self.pattern_text()?)
        } else if self.take("CONTAINS") {
            Pattern::around(true, &self.pattern_text()?, true)
        } else if self.take("STARTSWITH") {
            Pattern::around(false, &self.pattern_text()?, true)
        } else if self.take("ENDSWITH") {
            Pattern::around(true, &self.pattern_text()?, false)
        } else {
            return Err(self.error(
                "expected a comparison such as =, or IN, BETWEEN, LIKE, MATCHES, CONTAINS, STARTSWITH, ENDSWITH or IS NULL",
            ));
        }))
    }

    fn like(&mut self) -> Result<Pattern, SyntaxError> {
        let start = self.next;
        let pattern = self.pattern_text()?;
        let mut escape = None;
        if self.take("ESCAPE") {
            let text = self.quoted_text()?;
            if text.chars().count() != 1 {
                return Err(self.error_at(self.next - 1, "ESCAPE takes one character"));
            }
            escape = text.chars().next();
        }
        Pattern::like(&pattern, escape)
            .ok_or_else(|| self.error_at(start, "the pattern ends with its escape character"))
    }

    fn value(&mut self) -> Result<Value, SyntaxError> {
        let value = match self.peek() {
            Some(Token::Text(text)) => Value::Text(text.clone()),
            Some(Token::Number(number)) => Value::Number(*number),
            Some(Token::Fixed("TRUE")) => Value::Boolean(true),
            Some(Token::Fixed("FALSE")) => Value::Boolean(false),
            Some(Token::Fixed("NULL")) => {
                return Err(self.error("nothing equals NULL; write IS NULL or IS NOT NULL"));
            }
            _ => return Err(self.error("expected text in single quotes, a number, TRUE or FALSE")),
        };
        self.next += 1;
        Ok(value)
    }

    fn pattern_text(&mut self) -> Result<String, SyntaxError> {
        let text = self.quoted_text()?;
        self.patterns += 1;
        self.pattern_bytes += text.len();
        if self.patterns > PATTERNS_MAX || self.pattern_bytes >= pattern::BYTES_MAX {
            let cause = format!(
                "a filter has at most {PATTERNS_MAX} patterns, of less than {} bytes together",
                pattern::BYTES_MAX
            );
            return Err(self.error_at(self.next - 1, &cause));
        }
        Ok(text)
    }

    fn quoted_text(&mut self) -> Result<String, SyntaxError> {
        let Some(Token::Text(text)) = self.peek().cloned() else {
            return Err(self.error("expected text in single quotes"));
        };
        self.next += 1;
        Ok(text)
    }

    /// One or more items with a separator between them.
    fn list<T>(
        &mut self,
        separator: &str,
        item: fn(&mut Self) -> Result<T, SyntaxError>,
    ) -> Result<Vec<T>, SyntaxError> {
        let mut all = vec![item(self)?];
        while self.take(separator) {
            all.push(item(self)?);
        }
        Ok(all)
    }

    fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.next).map(|(_, token)| token)
    }

    /// Takes this keyword or sign if it is the next token.
    fn take(&mut self, wanted: &str) -> bool {
        let is_next = matches!(self.peek(), Some(Token::Fixed(found)) if *found == wanted);
        self.next += usize::from(is_next);
        is_next
    }

    fn require(&mut self, wanted: &str, cause: &str) -> Result<(), SyntaxError> {
        if self.take(wanted) { Ok(()) } else { Err(self.error(cause)) }
    }

    fn error(&self, cause: &str) -> SyntaxError {
        self.error_at(self.next, cause)
    }

    fn error_at(&self, token: usize, cause: &str) -> SyntaxError {
        let at = self.tokens.get(token).map_or(self.text.len(), |(at, _)| *at);
        SyntaxError::new(self.text, at, cause)
    }
}
