//! Translates RocketMQ's SQL to the filter language, test by test.
//!
//! A test that means the same in both keeps its spelling, because a member's filter is compared with an administrator's as text.
//! So does one that is not understood here: the parser then takes or refuses it.

use super::{
    BYTES_MAX, Filter,
    tokens::{SIGNS, Token, is_of_word, quoted, split_while, word},
};

/// A condition that is true for every message.
pub const ALWAYS: &str = "(subject IS NULL OR subject IS NOT NULL)";

/// Each sign, with the one for swapped operands.
const SWAPPED: [(&str, &str); 7] =
    [("=", "="), ("<>", "<>"), ("!=", "<>"), ("<", ">"), ("<=", ">="), (">", "<"), (">=", "<=")];

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Property,
    Constant,
    /// A keyword in capitals, or a sign.
    Fixed(&'static str),
    Other,
}

struct Part {
    kind: Kind,
    /// The white space before it.
    space: String,
    /// In the filter language.
    text: String,
}

/// For a system property, its name in the filter language, or why it has none.
type SystemProperty = fn(&str) -> Option<Result<String, String>>;

/// The text of the filter, which has yet to be parsed.
///
/// # Errors
/// The expression is too long, or `system` refuses a property.
pub fn translate(text: &str, system: SystemProperty) -> Result<String, String> {
    if text.len() > BYTES_MAX {
        return Err(format!("a filter has at most {BYTES_MAX} bytes"));
    }
    let parts = parts(text, system)?;
    let (mut rest, mut filter, mut follows_not) = (&parts[..], String::new(), false);
    while let Some(first) = rest.first() {
        follows_not |= first.kind == Kind::Fixed("NOT");
        let length = if first.is_operand() { test_length(rest) } else { 1 };
        let (test, after) = rest.split_at(length);
        match rewritten(test, follows_not) {
            Some(test) => filter.extend([" ", &test]),
            None => filter.push_str(&spelled(test)),
        }
        rest = after;
    }
    Ok(filter.trim().to_owned())
}

fn test_length(parts: &[Part]) -> usize {
    let mut awaited = None;
    let end = parts.iter().position(|part| {
        match part.kind {
            Kind::Fixed("BETWEEN") => awaited = Some("AND"),
            Kind::Fixed("IN") => awaited = Some(")"),
            Kind::Fixed(end @ ("AND" | "OR" | ")")) => return awaited.take() != Some(end),
            _ => {}
        }
        false
    });
    end.unwrap_or(parts.len())
}

fn spelled(parts: &[Part]) -> String {
    parts.iter().flat_map(|part| [part.space.as_str(), &part.text]).collect()
}

/// None if the test stays as it is. False and unknown differ only after a `NOT`.
fn rewritten(test: &[Part], follows_not: bool) -> Option<String> {
    use Kind::{Constant, Fixed, Property};
    let (left, rest) = test.split_first()?;
    let is_negated = rest.first().is_some_and(|part| part.kind == Fixed("NOT"));
    let rest = &rest[usize::from(is_negated)..];
    let kinds: Vec<Kind> = rest.iter().map(|part| part.kind).collect();
    match (left.kind, &kinds[..]) {
        (Constant, []) if !is_negated => left.boolean().map(constant),
        (Property, [Fixed("BETWEEN"), Constant, _, Constant]) => None,
        (_, [Fixed("BETWEEN"), _, Fixed("AND"), _]) => {
            let (low, high) = (compared(left, ">=", &rest[1])?, compared(left, "<=", &rest[3])?);
            Some(negated(is_negated, format!("({low} AND {high})")))
        }
        // With or without its own NOT, such a test is false for an empty text and for a missing property.
        (Property, [Fixed("CONTAINS" | "STARTSWITH" | "ENDSWITH"), Constant]) => {
            match &*rest[1].text {
                "''" => Some(constant(false)),
                _ => follows_not
                    .then(|| format!("({} AND {} IS NOT NULL)", spelled(test).trim(), left.text)),
            }
        }
        (Property, [Fixed(sign @ ("=" | "<>")), Constant]) if !is_negated => {
            let wants_true = rest[1].boolean()? == (*sign == "=");
            (follows_not || !wants_true).then(|| negated(!wants_true, is_true(&left.text)))
        }
        (Property, [_, Constant]) => None,
        (_, [Fixed(sign), _]) if !is_negated => compared(left, sign, &rest[1]),
        _ => None,
    }
}

/// In RocketMQ, `=` is false if only its right side is missing, and true if both are.
fn compared(left: &Part, sign: &str, right: &Part) -> Option<String> {
    use Kind::{Constant, Property};
    let (_, swapped) = SWAPPED.into_iter().find(|(known, _)| *known == sign)?;
    let (a, b, is_unequal) = (&left.text, &right.text, swapped == "<>");
    Some(match (left.kind, right.kind, is_unequal || sign == "=") {
        (Property, Constant, _) => format!("({a} {sign} {b})"),
        (Constant, Property, false) => format!("({b} {swapped} {a})"),
        (Constant, Property, true) => {
            negated(is_unequal, format!("({b} = {a} AND {b} IS NOT NULL)"))
        }
        (Property, Property, false) => format!("{a} {sign} NUMBER({b})"),
        (Property, Property, true) => negated(
            is_unequal,
            format!("({a} = TEXT({b}) AND {b} IS NOT NULL OR {a} IS NULL AND {b} IS NULL)"),
        ),
        (Constant, Constant, _) => {
            // Text takes the type of the other side, as a header does.
            let (header, sign, value) =
                if b.starts_with('\'') { (b, swapped, a) } else { (a, sign, b) };
            let header = quoted(header, '\'').map_or_else(|| header.clone(), |(text, _)| text);
            let filter = Filter::parse(&format!("x {sign} {value}")).ok()?;
            constant(filter.matches_headers(|_| Some(header.as_bytes())))
        }
        _ => return None,
    })
}

/// RocketMQ reads `true` in any case as true, and every other text as false.
fn is_true(name: &str) -> String {
    let spellings = "true".chars().fold(vec![String::new()], |starts, letter| {
        let cases = [letter, letter.to_ascii_uppercase()];
        starts.iter().flat_map(|start| cases.map(|letter| format!("{start}{letter}"))).collect()
    });
    format!("{name} IN ('{}')", spellings.join("','"))
}

fn constant(value: bool) -> String {
    negated(!value, ALWAYS.to_owned())
}

fn negated(is_negated: bool, test: String) -> String {
    if is_negated { format!("NOT {test}") } else { test }
}

impl Part {
    fn is_operand(&self) -> bool {
        matches!(self.kind, Kind::Property | Kind::Constant)
    }

    fn boolean(&self) -> Option<bool> {
        self.text.to_ascii_lowercase().parse().ok()
    }
}

fn parts(mut text: &str, system: SystemProperty) -> Result<Vec<Part>, String> {
    let (mut all, mut space) = (Vec::<Part>::new(), String::new());
    loop {
        let (blank, rest) = split_while(text, char::is_whitespace);
        space.push_str(blank);
        if rest.is_empty() {
            return Ok(all);
        }
        if let Some(after) = after_comment(rest) {
            space.push(' ');
            text = after;
            continue;
        }
        let (kind, length) = first(rest, &all);
        let (spelling, after) = rest.split_at(length);
        let translated = match kind {
            Kind::Property => system(spelling).unwrap_or_else(|| Ok(header(spelling)))?,
            Kind::Constant => spelling.trim_end_matches(['l', 'L']).to_owned(),
            _ => spelling.to_owned(),
        };
        push(&mut all, Part { kind, space: std::mem::take(&mut space), text: translated });
        text = after;
    }
}

fn after_comment(text: &str) -> Option<&str> {
    match text.strip_prefix("--") {
        Some(comment) => Some(split_while(comment, |letter| !"\r\n".contains(letter)).1),
        None => Some(text.strip_prefix("/*")?.split_once("*/")?.1),
    }
}

/// The kind and the length of the first token.
fn first(text: &str, before: &[Part]) -> (Kind, usize) {
    if let Some(sign) = SIGNS.into_iter().chain(["+", "-"]).find(|sign| text.starts_with(sign)) {
        return (Kind::Fixed(sign), sign.len());
    }
    let last = before.iter().rev().take(2).find(|part| part.kind != Kind::Fixed("NOT"));
    // RocketMQ has no double quotes, so `colour = "red"` must not become a comparison of properties.
    let begins_test = last.is_none_or(|last| matches!(last.kind, Kind::Fixed("AND" | "OR" | "(")));
    for (quote, kind) in
        [('\'', Kind::Constant), ('"', if begins_test { Kind::Property } else { Kind::Other })]
    {
        if let Some((_, rest)) = quoted(text, quote) {
            return (kind, text.len() - rest.len());
        }
    }
    let is_of_number = |letter: char| letter.is_ascii_digit() || letter == '.';
    if text.starts_with(is_of_number) {
        let rest = text.trim_start_matches(is_of_number);
        let rest = match rest.strip_prefix(['e', 'E']) {
            Some(exponent) => {
                exponent.trim_start_matches(['+', '-']).trim_start_matches(is_of_number)
            }
            None => rest.strip_prefix(['l', 'L']).unwrap_or(rest),
        };
        return (Kind::Constant, text.len() - rest.len());
    }
    let (name, _) = split_while(text, is_of_word);
    let kind = match word(name) {
        _ if name.is_empty() => return (Kind::Other, text.len()),
        Token::Fixed("TRUE" | "FALSE") => Kind::Constant,
        Token::Fixed("LIKE" | "MATCHES" | "ESCAPE") if !last.is_some_and(Part::is_operand) => {
            Kind::Property
        }
        Token::Fixed(keyword) => Kind::Fixed(keyword),
        _ => Kind::Property,
    };
    (kind, name.len())
}

fn header(property: &str) -> String {
    let is_plain = !property.contains('$') && word(property) == Token::Name(property.to_owned());
    if is_plain || property.starts_with('"') {
        property.to_owned()
    } else {
        format!("\"{property}\"")
    }
}

/// Joins a constant with its sign, and removes the parentheses around an operand.
fn push(all: &mut Vec<Part>, mut part: Part) {
    if let ([before @ .., open, inner], Kind::Fixed(")")) = (&all[..], part.kind)
        && open.kind == Kind::Fixed("(")
        && inner.is_operand()
        && before.last().is_none_or(|last| last.kind != Kind::Fixed("IN"))
    {
        part = Part { kind: inner.kind, space: " ".to_owned(), text: inner.text.clone() };
        all.truncate(all.len() - 2);
    }
    if part.kind == Kind::Constant
        && let Some(sign) = all.pop_if(|last| matches!(last.kind, Kind::Fixed("+" | "-")))
    {
        (part.space, part.text) = (sign.space, sign.text + &part.text);
    }
    // The parser would read `1AND` as one token.
    let touches = |last: &Part| last.text.ends_with(|end| is_of_word(end) || end == '.');
    if part.space.is_empty() && part.text.starts_with(is_of_word) && all.last().is_some_and(touches)
    {
        part.space.push(' ');
    }
    all.push(part);
}
