//! YAML documents as trees that keep their line numbers. Pure.

use std::fmt;

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::Value;
use serde_saphyr::Spanned;

#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// For the value of a field, the line of its name.
    pub(super) line: u64,
    pub(super) content: Content,
}

#[derive(Clone, Debug)]
pub(super) enum Content {
    Scalar(Value),
    List(Vec<Node>),
    Object(Vec<(String, Node)>),
}

/// Only `true` and `false` are booleans, and `007` and `2024_01` stay text. A field that needs a boolean or a number converts them.
pub(crate) fn documents(text: &str) -> Result<Vec<Node>, String> {
    let options = serde_saphyr::options! {
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        allow_numeric_underscores: false,
        lowercase_radix_prefixes_only: true,
    };
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let line =
            error.location().and_then(|at| text.lines().nth((at.line() as usize).checked_sub(1)?));
        match line.is_some_and(|line| line.contains(": #") || line.contains(": *")) {
            true => format!("{error}\n  Quote a text that begins with # or *"),
            false => error.to_string(),
        }
    })
}

pub(super) fn child(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

impl Node {
    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        let Content::Object(fields) = &self.content else { return None };
        fields.iter().find(|(own, _)| own == name).map(|(_, node)| node)
    }

    /// Empty if it is no list.
    pub(super) fn items(&self) -> &[Self] {
        match &self.content {
            Content::List(items) => items,
            _ => &[],
        }
    }

    /// Describes each text for which `other`, the same document read as YAML 1.1, has a boolean or a number.
    pub(crate) fn converted_texts(&self, other: &Value, path: &str) -> Vec<String> {
        match &self.content {
            Content::Scalar(Value::String(text)) if other.is_boolean() || other.is_number() => {
                vec![format!("line {}: {path}: {text} is read as {other}", self.line)]
            }
            Content::Scalar(_) => Vec::new(),
            Content::List(items) => (items.iter().enumerate())
                .flat_map(|(at, item)| item.converted_texts(&other[at], &format!("{path}[{at}]")))
                .collect(),
            Content::Object(fields) => (fields.iter())
                .flat_map(|(name, node)| node.converted_texts(&other[name], &child(path, name)))
                .collect(),
        }
    }

    pub(super) fn value(&self) -> Value {
        match &self.content {
            Content::Scalar(value) => value.clone(),
            Content::List(items) => items.iter().map(Self::value).collect(),
            Content::Object(fields) => {
                fields.iter().map(|(name, node)| (name.clone(), node.value())).collect()
            }
        }
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let spanned = Spanned::<Content>::deserialize(from)?;
        Ok(Self { line: spanned.referenced.line(), content: spanned.value })
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ContentVisitor)
    }
}

struct ContentVisitor;

macro_rules! visit_scalars {
    ($($method:ident: $scalar:ty),*) => {$(
        fn $method<E>(self, value: $scalar) -> Result<Content, E> {
            Ok(Content::Scalar(value.into()))
        }
    )*};
}

impl<'de> Visitor<'de> for ContentVisitor {
    type Value = Content;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    visit_scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    // JSON has no such numbers, and a float would lose digits.
    fn visit_i128<E>(self, value: i128) -> Result<Content, E> {
        Ok(Content::Scalar(value.to_string().into()))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Content, E> {
        Ok(Content::Scalar(value.to_string().into()))
    }

    fn visit_unit<E>(self) -> Result<Content, E> {
        Ok(Content::Scalar(Value::Null))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Content, A::Error> {
        std::iter::from_fn(|| list.next_element().transpose())
            .collect::<Result<_, _>>()
            .map(Content::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Content, A::Error> {
        let mut fields = Vec::new();
        while let Some((name, node)) = object.next_entry::<Spanned<String>, Node>()? {
            fields.push((name.value, Node { line: name.referenced.line(), ..node }));
        }
        Ok(Content::Object(fields))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_scalar_that_a_number_would_change_stays_text() {
        let huge = "18446744073709551616";
        for text in ["NO", "007", "2024_01", "0B1", "0X1F", huge, &format!("-{huge}")] {
            let read = documents(&format!("key: {text}")).expect(text);
            assert_eq!(read[0].value(), json!({"key": text}));
        }
    }
}
