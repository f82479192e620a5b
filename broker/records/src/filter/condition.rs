//! A parsed condition, and its value for a message in SQL's three-valued logic.

use std::cmp::Ordering;

use super::pattern::Pattern;

/// A longer text is not read as a number.
const NUMBER_BYTES_MAX: usize = 64;

/// In this order, `AND` is the minimum and `OR` the maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Truth {
    False,
    Unknown,
    True,
}

impl From<Option<bool>> for Truth {
    fn from(known: Option<bool>) -> Self {
        match known {
            Some(true) => Self::True,
            Some(false) => Self::False,
            None => Self::Unknown,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Condition {
    And(Vec<Condition>),
    Or(Vec<Condition>),
    Not(Box<Condition>),
    /// A test of the header with this name.
    Header(String, Test),
    /// The first header has one of these orders relative to the second.
    Pair {
        names: [String; 2],
        orders: &'static [Ordering],
        as_numbers: bool,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Test {
    IsNull,
    /// The header has one of these orders relative to the value.
    Compare(&'static [Ordering], Value),
    In(Vec<Value>),
    Between(Value, Value),
    Matches(Pattern),
}

/// A value in a filter. Its type decides how the header beside it is read.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    Text(String),
    Number(Number),
    Boolean(bool),
}

/// Integers are exact, because ids and times exceed the precision of a float.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Number {
    Integer(i128),
    Float(f64),
}

impl Condition {
    pub(super) fn truth<'a>(&self, header: &impl Fn(&str) -> Option<&'a [u8]>) -> Truth {
        match self {
            Self::And(all) => every(all.iter().map(|one| one.truth(header))),
            Self::Or(all) => some(all.iter().map(|one| one.truth(header))),
            Self::Not(inner) => inner.truth(header).negated(),
            Self::Header(name, test) => test.truth(header(name)),
            Self::Pair { names: [left, right], orders, as_numbers } => {
                let order =
                    header(left).zip(header(right)).and_then(|(left, right)| match as_numbers {
                        true => Number::parse(left)?.compare(Number::parse(right)?),
                        false => Some(Ord::cmp(left, right)),
                    });
                order.map(|order| orders.contains(&order)).into()
            }
        }
    }
}

impl Truth {
    fn negated(self) -> Self {
        match self {
            Self::False => Self::True,
            Self::Unknown => Self::Unknown,
            Self::True => Self::False,
        }
    }
}

/// `OR`, which stops at the first that is true.
fn some(all: impl Iterator<Item = Truth>) -> Truth {
    let mut most = Truth::False;
    for truth in all {
        most = most.max(truth);
        if most == Truth::True {
            break;
        }
    }
    most
}

/// `AND`, which stops at the first that is false.
fn every(all: impl Iterator<Item = Truth>) -> Truth {
    some(all.map(Truth::negated)).negated()
}

impl Test {
    fn truth(&self, header: Option<&[u8]>) -> Truth {
        let Some(header) = header else {
            return if matches!(self, Self::IsNull) { Truth::True } else { Truth::Unknown };
        };
        let is = |value: &Value, holds: fn(Ordering) -> bool| {
            Truth::from(value.order_of(header).map(holds))
        };
        match self {
            Self::IsNull => Truth::False,
            Self::Compare(orders, value) => {
                value.order_of(header).map(|order| orders.contains(&order)).into()
            }
            Self::In(values) => some(values.iter().map(|value| is(value, Ordering::is_eq))),
            Self::Between(low, high) => is(low, Ordering::is_ge).min(is(high, Ordering::is_le)),
            Self::Matches(pattern) => Some(pattern.matches(header)).into(),
        }
    }
}

impl Value {
    /// The order of a header relative to this value, or `None` if it cannot be read as the value's type.
    fn order_of(&self, header: &[u8]) -> Option<Ordering> {
        match self {
            Self::Text(text) => Some(Ord::cmp(header, text.as_bytes())),
            Self::Number(number) => Number::parse(header)?.compare(*number),
            Self::Boolean(value) => {
                let is_true = header.eq_ignore_ascii_case(b"true");
                (is_true || header.eq_ignore_ascii_case(b"false")).then(|| is_true.cmp(value))
            }
        }
    }
}

impl Number {
    /// Reads a finite decimal number, with an optional sign, fraction and exponent.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        if bytes.len() > NUMBER_BYTES_MAX {
            return None;
        }
        let text = str::from_utf8(bytes).ok()?;
        match text.parse::<i128>() {
            Ok(integer) => Some(Self::Integer(integer)),
            Err(_) => text.parse::<f64>().ok().filter(|float| float.is_finite()).map(Self::Float),
        }
    }

    fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Integer(left), Self::Integer(right)) => Some(left.cmp(&right)),
            _ => self.as_float().partial_cmp(&other.as_float()),
        }
    }

    fn as_float(self) -> f64 {
        match self {
            Self::Integer(integer) => integer as f64,
            Self::Float(float) => float,
        }
    }
}
