//! Converts between group ids and subscription names. An id is any text but a name allows few characters, so the others are escaped
//! as `~` and two hexadecimal digits. Pure.

use std::fmt::Write as _;

use geminga_kafka_protocol::Code;
use geminga_proto::names::SubscriptionName;

use crate::failure::Failure;

/// The byte that the digits after a `~` stand for.
fn escaped(after: &[u8]) -> Option<u8> {
    let digit = |at: usize| {
        after
            .get(at)
            .filter(|digit| !digit.is_ascii_lowercase())
            .and_then(|digit| char::from(*digit).to_digit(16))
    };
    Some((digit(0)? * 16 + digit(1)?) as u8)
}

pub(crate) fn subscription_of(group: &str) -> Result<SubscriptionName, Failure> {
    let (bytes, mut name) = (group.as_bytes(), String::new());
    for (at, byte) in bytes.iter().enumerate() {
        match byte {
            b'~' if escaped(&bytes[at + 1..]).is_none() => name.push('~'),
            b'.' | b'_' | b'-' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => {
                name.push(char::from(*byte))
            }
            _ => write!(name, "~{byte:02X}").expect("a string takes it"),
        }
    }
    SubscriptionName::parse(&name).map_err(|why| {
        Failure::new(Code::INVALID_GROUP_ID, format!("a group is a subscription, and the {why}"))
    })
}

/// None for a name that no group id maps to.
pub(crate) fn group_of(subscription: &SubscriptionName) -> Option<String> {
    let (mut rest, mut bytes) = (subscription.as_str().as_bytes(), Vec::new());
    while let Some((first, after)) = rest.split_first() {
        let byte = escaped(after).filter(|_| *first == b'~');
        bytes.push(byte.unwrap_or(*first));
        rest = &after[if byte.is_some() { 2 } else { 0 }..];
    }
    String::from_utf8(bytes)
        .ok()
        .filter(|group| subscription_of(group).is_ok_and(|again| again == *subscription))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_common_id_is_the_name_itself() {
        for (group, name) in [
            ("billing.v2-eu_1", "billing.v2-eu_1"),
            ("a~dlq", "a~dlq"),
            ("my group", "my~20group"),
            ("a~20", "a~7E20"),
        ] {
            assert_eq!(subscription_of(group).expect("valid").as_str(), name);
        }
        assert!(subscription_of("").is_err() && subscription_of(&"x".repeat(201)).is_err());
    }

    proptest! {
        #[test]
        fn no_two_ids_have_one_subscription(group in "x[a-b~0-2A-F /ü]{0,12}") {
            prop_assert_eq!(group_of(&subscription_of(&group).expect("valid")), Some(group));
        }
    }
}
