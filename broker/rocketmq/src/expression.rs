//! Translates RocketMQ's tag and SQL expressions to our filter language. Pure.

use std::collections::BTreeSet;

use geminga_proto::v1;
use geminga_records::filter::Filter;

use crate::{
    failure::Failure,
    pb::{Code, Expression, Syntax},
};

/// The filter of one consumer; none matches every message.
#[derive(Debug)]
pub(crate) struct Wanted(Option<Filter>);

impl Wanted {
    pub(crate) fn of(expression: Option<&Expression>) -> Result<Self, Failure> {
        let Some(expression) = expression else { return Ok(Self(None)) };
        let condition = match (expression.language(), expression.text.trim()) {
            (_, "" | "*") => return Ok(Self(None)),
            // RocketMQ's manual subscribes to every message this way.
            (Syntax::Sql, text) if text.eq_ignore_ascii_case("true") => return Ok(Self(None)),
            (Syntax::Sql, text) => of_sql(text),
            (Syntax::Tag | Syntax::Unspecified, text) => of_tags(text),
        };
        Filter::parse(&condition)
            .map(|filter| Self(Some(filter)))
            .map_err(|error| Failure::new(Code::IllegalFilterExpression, error.to_string()))
    }

    /// Empty for every message.
    pub(crate) fn condition(&self) -> &str {
        self.0.as_ref().map_or("", Filter::text)
    }

    pub(crate) fn matches(&self, message: &v1::Message) -> bool {
        self.0.as_ref().is_none_or(|filter| filter.matches_headers(|name| header(message, name)))
    }
}

fn header<'a>(message: &'a v1::Message, name: &str) -> Option<&'a [u8]> {
    let other = || message.other_headers.iter().find(|header| header.name == name);
    let text = message.headers.get(name).map(String::as_bytes);
    text.or_else(|| other().map(|header| &header.value[..]))
}

/// Sorted, so that members with the same tags agree.
fn of_tags(text: &str) -> String {
    let tags: BTreeSet<&str> =
        text.split("||").map(str::trim).filter(|tag| !tag.is_empty()).collect();
    let quoted: Vec<_> = tags.iter().map(|tag| format!("'{}'", tag.replace('\'', "''"))).collect();
    format!("subject IN ({})", quoted.join(", "))
}

/// `TAGS` is our `subject`, and `subject` is a property like any other.
fn of_sql(mut text: &str) -> String {
    let is_of_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    let mut condition = String::new();
    while let Some(first) = text.chars().next() {
        let length = match first {
            '\'' | '"' => text[1..].find(first).map_or(text.len(), |at| at + 2),
            _ if is_of_word(first) => {
                text.find(|letter: char| !is_of_word(letter)).unwrap_or(text.len())
            }
            _ => first.len_utf8(),
        };
        let (part, rest) = text.split_at(length);
        match part {
            "TAGS" => condition.push_str("subject"),
            _ if part.eq_ignore_ascii_case("subject") => condition.extend(["\"", part, "\""]),
            _ => condition.push_str(part),
        }
        text = rest;
    }
    condition
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn wanted(language: Syntax, text: &str) -> Result<Wanted, Failure> {
        Wanted::of(Some(&Expression { language: language.into(), text: text.into() }))
    }

    #[test]
    fn tags_and_sql_become_conditions_on_the_subject() {
        for (language, text, condition) in [
            (Syntax::Tag, " * ", ""),
            (Syntax::Sql, "True", ""),
            (Syntax::Tag, "b || it's||b", "subject IN ('b', 'it''s')"),
            (
                Syntax::Sql,
                "TAGS IN ('TAGS', 'a''TAGS') AND MY_TAGS>1",
                "subject IN ('TAGS', 'a''TAGS') AND MY_TAGS>1",
            ),
            (Syntax::Sql, "Subject = 'x'", "\"Subject\" = 'x'"),
        ] {
            assert_eq!(wanted(language, text).unwrap().condition(), condition);
        }
        for (language, text) in [(Syntax::Tag, "||"), (Syntax::Sql, "a = 'x")] {
            assert_eq!(wanted(language, text).unwrap_err().code(), Code::IllegalFilterExpression);
        }
    }

    proptest! {
        #[test]
        fn a_tag_matches_itself_and_no_other(tag in "[a-c'\"()ä,]{1,6}", other in "[a-c'\"()ä,]{1,6}") {
            let headers = [(geminga_proto::SUBJECT_HEADER.to_owned(), other.clone())].into();
            let message = v1::Message { headers, ..v1::Message::default() };
            prop_assert_eq!(wanted(Syntax::Tag, &tag).unwrap().matches(&message), tag == other);
            prop_assert!(wanted(Syntax::Tag, &other).unwrap().matches(&message));
            prop_assert_eq!(of_sql(&tag), tag);
        }
    }
}
