//! The address of an inbox, and the headers of a request.
//!
//! An address has the form of a topic's name, so the calls that name a topic can name an inbox:
//! `TENANT/NAMESPACE/inbox~INSTANCE~SECRET`. The first part finds the broker that has the inbox, and the second cannot be guessed.

use std::fmt;

use crate::names::{NamespaceName, TopicName};

/// The header of a request that has the address for its reply.
pub const REPLY_TO: &str = "reply-to";
/// The header that a reply repeats from its request.
pub const CORRELATION_ID: &str = "correlation-id";

const PREFIX: &str = "inbox~";
const HEX_DIGITS: usize = 32;
/// The length of an address behind its namespace.
const NAME_BYTES: usize = PREFIX.len() + 2 * HEX_DIGITS + 1;

/// The address of an inbox.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InboxAddress {
    topic: TopicName,
    instance: [u8; 16],
}

impl InboxAddress {
    #[must_use]
    pub fn new(namespace: &NamespaceName, instance: [u8; 16], secret: [u8; 16]) -> Self {
        let [of_broker, secret] = [instance, secret].map(u128::from_be_bytes);
        let text = format!("{namespace}/{PREFIX}{of_broker:032x}~{secret:032x}");
        Self { topic: TopicName::parse(&text).expect("its characters are allowed"), instance }
    }

    /// The inbox that the last part of a name stands for. A protocol may put a prefix before it, such as `amq.gen-`.
    #[must_use]
    pub fn in_namespace(namespace: &NamespaceName, last: &str) -> Option<Self> {
        let (instance, secret) = numbers(last)?;
        Some(Self::new(namespace, instance, secret))
    }

    #[must_use]
    pub fn of(topic: &TopicName) -> Option<Self> {
        Self::in_namespace(topic.namespace(), topic.topic())
    }

    /// From a full name. It allocates nothing for the name of a topic.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        numbers(text)?;
        Self::of(&TopicName::parse(text).ok()?)
    }

    #[must_use]
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// The run of the broker that has the inbox.
    #[must_use]
    pub fn instance(&self) -> [u8; 16] {
        self.instance
    }
}

impl fmt::Display for InboxAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.topic.fmt(f)
    }
}

/// The instance and the secret at the end of a name.
fn numbers(name: &str) -> Option<([u8; 16], [u8; 16])> {
    let number = |hex: &str| {
        let is_hex = hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        let number = u128::from_str_radix(hex, 16).ok();
        number.filter(|_| is_hex && hex.len() == HEX_DIGITS).map(u128::to_be_bytes)
    };
    let end = name.get(name.len().checked_sub(NAME_BYTES)?..)?;
    let (instance, secret) = end.strip_prefix(PREFIX)?.split_once('~')?;
    Some((number(instance)?, number(secret)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_found_behind_any_prefix_and_in_no_other_name() {
        let namespace = NamespaceName::parse("a/b").expect("valid");
        let address = InboxAddress::new(&namespace, [1; 16], [0xab; 16]);
        let (text, last) = (address.to_string(), address.topic().topic());
        for name in [text.clone(), format!("a/b/amq.gen-{last}")] {
            assert_eq!(InboxAddress::parse(&name).as_ref(), Some(&address));
        }
        assert_eq!(address.instance(), [1; 16]);
        let others = [
            "a/b/inbox".to_owned(),
            last.to_owned(),
            format!("{text}~s~dlq"),
            text.replace("~0", "~+"),
            text.replace("ab", "AB"),
            text.replace("1~a", "~1a"),
            "ä".repeat(NAME_BYTES),
        ];
        for name in others {
            assert_eq!(InboxAddress::parse(&name), None, "{name}");
        }
    }
}
