//! Parses the tokens of a filter by recursive descent. Each level takes a token, so their limit bounds the depth.
//!
//! ```text
//! or   = and { OR and }
//! and  = not { AND not }
//! not  = NOT not | "(" or ")" | name test
//! ```
//! A test always has a header on its left and values on its right. So `colour = "red"` is an error, and not a comparison of two
//! headers that would silently skip every message.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use super::{
    SyntaxError,
    condition::{Condition, Test, Value},
    pattern::Pattern,
    tokens::{Token, tokens},
};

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

pub(super) fn parse(text: &str) -> Result<Condition, SyntaxError> {
    let mut parser = Parser { text, tokens: tokens(text)?, next: 0 };
    let condition = parser.or()?;
    match parser.peek() {
        None => Ok(condition),
        Some(_) => Err(parser.error("expected AND, OR or the end of the filter")),
    }
}

struct Parser<'a> {
    text: &'a str,
    tokens: Vec<(usize, Token)>,
    next: usize,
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
            return Ok(Condition::Not(Box::new(self.negation()?)));
        }
        if self.take("(") {
            let inner = self.or()?;
            self.require(")", "expected AND, OR or a closing parenthesis")?;
            return Ok(inner);
        }
        self.predicate()
    }

    fn predicate(&mut self) -> Result<Condition, SyntaxError> {
        let Some(Token::Name(name)) = self.peek().cloned() else {
            return Err(self.error("expected the name of a header, NOT or an opening parenthesis"));
        };
        self.next += 1;
        if let Some((_, orders)) = COMPARISONS.into_iter().find(|(sign, _)| self.take(sign)) {
            return Ok(Condition::Header(name, Test::Compare(orders, self.value()?)));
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
            Pattern::words(&self.quoted_text()?)
        } else if self.take("CONTAINS") {
            Pattern::around(true, &self.quoted_text()?, true)
        } else if self.take("STARTSWITH") {
            Pattern::around(false, &self.quoted_text()?, true)
        } else if self.take("ENDSWITH") {
            Pattern::around(true, &self.quoted_text()?, false)
        } else {
            return Err(self.error(
                "expected a comparison such as =, or IN, BETWEEN, LIKE, MATCHES, CONTAINS, STARTSWITH, ENDSWITH or IS NULL",
            ));
        }))
    }

    fn like(&mut self) -> Result<Pattern, SyntaxError> {
        let start = self.next;
        let pattern = self.quoted_text()?;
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
