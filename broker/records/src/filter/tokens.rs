//! Splits a filter into tokens.

use geminga_proto::SUBJECT_HEADER;

use super::{SyntaxError, TOKENS_MAX, condition::Number};

const KEYWORDS: [&str; 15] = [
    "AND",
    "BETWEEN",
    "CONTAINS",
    "ENDSWITH",
    "ESCAPE",
    "FALSE",
    "IN",
    "IS",
    "LIKE",
    "MATCHES",
    "NOT",
    "NULL",
    "OR",
    "STARTSWITH",
    "TRUE",
];
/// A sign comes before those that it begins with.
pub(super) const SIGNS: [&str; 10] = ["<=", ">=", "<>", "!=", "=", "<", ">", "(", ")", ","];

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    /// A keyword in capitals, or a sign.
    Fixed(&'static str),
    /// The name of a header.
    Name(String),
    Text(String),
    Number(Number),
}

/// The tokens, each with the byte at which it begins.
pub(super) fn tokens(text: &str) -> Result<Vec<(usize, Token)>, SyntaxError> {
    let (mut all, mut rest) = (Vec::new(), text.trim_start());
    while !rest.is_empty() {
        let at = text.len() - rest.len();
        if all.len() == TOKENS_MAX {
            let cause =
                format!("a filter has at most {TOKENS_MAX} names, values, keywords and signs");
            return Err(SyntaxError::new(text, at, cause));
        }
        let (token, after) = first(rest).map_err(|cause| SyntaxError::new(text, at, cause))?;
        all.push((at, token));
        rest = after.trim_start();
    }
    Ok(all)
}

/// The first token, and the text after it.
fn first(text: &str) -> Result<(Token, &str), &'static str> {
    if let Some(sign) = SIGNS.into_iter().find(|sign| text.starts_with(*sign)) {
        return Ok((Token::Fixed(sign), &text[sign.len()..]));
    }
    if let ("$key", rest) = split_while(text, is_of_word) {
        return Ok((Token::Fixed("$key"), rest));
    }
    if text.starts_with('\'') {
        let (value, rest) = quoted(text, '\'').ok_or("the closing single quote is missing")?;
        return Ok((Token::Text(value), rest));
    }
    if text.starts_with('"') {
        let (name, rest) = quoted(text, '"').ok_or("the closing double quote is missing")?;
        return Ok((Token::Name(name), rest));
    }
    if text.starts_with(|letter: char| letter.is_alphabetic() || letter == '_') {
        let (name, rest) = split_while(text, |letter| letter.is_alphanumeric() || letter == '_');
        return Ok((word(name), rest));
    }
    if text.trim_start_matches(['+', '-', '.']).starts_with(|digit: char| digit.is_ascii_digit()) {
        let (digits, rest) =
            split_while(text, |letter| letter.is_alphanumeric() || "+-._".contains(letter));
        let number = Number::parse(digits.as_bytes())
            .ok_or("this is not a number such as 12, -0.5 or 1e6; put text in single quotes")?;
        return Ok((Token::Number(number), rest));
    }
    if text.starts_with(['&', '|']) {
        return Err("write AND or OR");
    }
    Err(
        "unexpected character; a header name with characters other than letters, digits and _ needs double quotes",
    )
}

pub(super) fn is_of_word(letter: char) -> bool {
    letter.is_alphanumeric() || "_$".contains(letter)
}

pub(super) fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|letter: char| !belongs(letter)).unwrap_or(text.len()))
}

pub(super) fn word(word: &str) -> Token {
    match KEYWORDS.into_iter().find(|keyword| keyword.eq_ignore_ascii_case(word)) {
        Some(keyword) => Token::Fixed(keyword),
        None if word.eq_ignore_ascii_case("subject") => Token::Name(SUBJECT_HEADER.to_owned()),
        None => Token::Name(word.to_owned()),
    }
}

/// The text between two quotes, in which a doubled quote stands for one, and the text after them.
pub(super) fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut inside, mut rest) = (String::new(), text.strip_prefix(quote)?);
    loop {
        let (part, after) = rest.split_once(quote)?;
        inside.push_str(part);
        let Some(more) = after.strip_prefix(quote) else { return Some((inside, after)) };
        inside.push(quote);
        rest = more;
    }
}
