//! Names, parsed once into types that rule out path traversal (S3). Clones share their text.

use std::{fmt, sync::Arc};

/// Longest name, bytes.
pub const NAME_BYTES_MAX: usize = 200;
/// Longest part of a name that is put together from others, bytes.
const PART_BYTES_MAX: usize = 90;
/// The last part of the name of a schema registry's log.
const SCHEMAS: &str = "$schemas";
/// The endings of the names of a topic's hidden topics, in the order of their ids in `TopicId::hidden_logs`.
const HIDDEN_LOGS: [&str; 3] = ["$half", "$outcomes", "$scheduled"];

/// Why a name was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// Empty.
    #[error("{kind} name is empty")]
    Empty { kind: &'static str },
    /// Longer than [`NAME_BYTES_MAX`].
    #[error("{kind} name has {bytes} bytes, at most {NAME_BYTES_MAX} are allowed")]
    TooLong { kind: &'static str, bytes: usize },
    /// A character outside `[A-Za-z0-9._~-]`.
    #[error(
        "{kind} name has the forbidden character {character:?}; allowed are A-Z a-z 0-9 . _ ~ -"
    )]
    Character { kind: &'static str, character: char },
    /// `.` or `..`.
    #[error("{kind} name must not be '.' or '..'")]
    Dots { kind: &'static str },
    /// Not the expected number of parts between slashes.
    #[error("{got:?} is not of the form {form}")]
    Form { got: String, form: &'static str },
}

pub(crate) fn check(kind: &'static str, name: &str) -> Result<(), NameError> {
    if name.is_empty() {
        return Err(NameError::Empty { kind });
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(NameError::TooLong { kind, bytes: name.len() });
    }
    if let Some(character) =
        name.chars().find(|c| !(c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '~' | '-')))
    {
        return Err(NameError::Character { kind, character });
    }
    if name == "." || name == ".." {
        return Err(NameError::Dots { kind });
    }
    Ok(())
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Checks and wraps one name.
            ///
            /// # Errors
            /// [`NameError`] for a name outside `[A-Za-z0-9._~-]{1,200}`, or `.` or `..`.
            pub fn parse(name: &str) -> Result<Self, NameError> {
                check($kind, name)?;
                Ok(Self(name.into()))
            }

            /// The checked text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

name!(
    /// A tenant.
    TenantName,
    "tenant"
);
name!(
    /// A subscription, within its topic.
    SubscriptionName,
    "subscription"
);
name!(
    /// A producer a user named.
    ProducerName,
    "producer"
);
name!(
    /// A consumer within its subscription.
    ConsumerName,
    "consumer"
);

/// `tenant/namespace`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NamespaceName {
    tenant: TenantName,
    namespace: Arc<str>,
}

impl NamespaceName {
    /// Parses `tenant/namespace`.
    ///
    /// # Errors
    /// [`NameError`] when a part is not a name or the number of parts differs.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        let parts = text.split_once('/').filter(|(_, namespace)| !namespace.contains('/'));
        let Some((tenant, namespace)) = parts else {
            return Err(NameError::Form { got: printable(text), form: "tenant/namespace" });
        };
        check("namespace", namespace)?;
        Ok(Self { tenant: TenantName::parse(tenant)?, namespace: namespace.into() })
    }

    /// The tenant.
    #[must_use]
    pub fn tenant(&self) -> &TenantName {
        &self.tenant
    }

    /// The last part.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }
}

impl fmt::Display for NamespaceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.tenant, self.namespace)
    }
}

/// `tenant/namespace/topic`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicName {
    namespace: NamespaceName,
    topic: Arc<str>,
}

impl TopicName {
    /// Parses `tenant/namespace/topic`.
    ///
    /// # Errors
    /// [`NameError`] when a part is not a name or the number of parts differs.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        let form = || NameError::Form { got: printable(text), form: "tenant/namespace/topic" };
        let (namespace, topic) = text.rsplit_once('/').ok_or_else(form)?;
        if namespace.split('/').count() != 2 {
            return Err(form());
        }
        check("topic", topic)?;
        Ok(Self { namespace: NamespaceName::parse(namespace)?, topic: topic.into() })
    }

    /// `tenant/namespace`.
    #[must_use]
    pub fn namespace(&self) -> &NamespaceName {
        &self.namespace
    }

    /// The last part.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The same text as `to_string`, with one allocation.
    #[must_use]
    pub fn full_text(&self) -> String {
        let namespace = &self.namespace;
        [namespace.tenant().as_str(), namespace.namespace(), self.topic()].join("/")
    }

    /// The topic and the segment that a name of the form `TOPIC-partition-N` stands for among Pulsar clients.
    #[must_use]
    pub fn as_partition(&self) -> Option<(Self, u32)> {
        let (topic, number) = self.topic.rsplit_once("-partition-")?;
        let segment = number.parse::<u32>().ok().filter(|segment| segment.to_string() == number)?;
        check("topic", topic).ok()?;
        Some((Self { namespace: self.namespace.clone(), topic: topic.into() }, segment))
    }

    /// The name of the transaction coordinators' topic. [`Self::parse`] refuses it, so no request can name it.
    #[must_use]
    pub fn of_transactions() -> Self {
        let tenant = TenantName("$system".into());
        let namespace = NamespaceName { tenant, namespace: "cluster".into() };
        Self { namespace, topic: "transactions".into() }
    }

    /// The name of the log of a namespace's schema registry. [`Self::parse`] refuses it, so no request can name it.
    #[must_use]
    pub fn of_schemas(namespace: &NamespaceName) -> Self {
        Self { namespace: namespace.clone(), topic: SCHEMAS.into() }
    }

    /// Whether this is the name of a schema registry's log.
    #[must_use]
    pub fn is_of_schemas(&self) -> bool {
        &*self.topic == SCHEMAS
    }

    /// The names of the hidden topics with this topic's half messages, their outcomes, and its scheduled messages. [`Self::parse`] refuses them.
    #[must_use]
    pub fn hidden_logs(&self) -> [Self; 3] {
        HIDDEN_LOGS.map(|ending| self.with_topic(&format!("{}{ending}", self.topic)))
    }

    /// The first two of [`Self::hidden_logs`], which replaces this method: the topics with half messages, and with their outcomes.
    #[must_use]
    pub fn half_logs(&self) -> [Self; 2] {
        let [messages, outcomes, _] = self.hidden_logs();
        [messages, outcomes]
    }

    /// The topic that has this one among its [`Self::hidden_logs`].
    #[must_use]
    pub fn owner_of_half_log(&self) -> Option<Self> {
        let topic = HIDDEN_LOGS.iter().find_map(|ending| self.topic.strip_suffix(ending))?;
        Some(self.with_topic(topic))
    }

    /// The topic of this name in another namespace.
    #[must_use]
    pub fn moved_to(&self, namespace: NamespaceName) -> Self {
        Self { namespace, topic: Arc::clone(&self.topic) }
    }

    fn with_topic(&self, topic: &str) -> Self {
        Self { namespace: self.namespace.clone(), topic: topic.into() }
    }

    /// As [`Self::parse`] for a name that the server has stored, which may be that of a hidden topic.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_stored(text: &str) -> Result<Self, NameError> {
        for (index, ending) in HIDDEN_LOGS.iter().enumerate() {
            if let Some(owner) = text.strip_suffix(ending) {
                return Ok(Self::parse(owner)?.hidden_logs()[index].clone());
            }
        }
        match text.rsplit_once('/') {
            Some((namespace, SCHEMAS)) => Ok(Self::of_schemas(&NamespaceName::parse(namespace)?)),
            _ => Self::parse(text),
        }
    }

    /// A subscription's default dead-letter topic: TENANT/NAMESPACE/TOPIC~SUBSCRIPTION~dlq. If that name is too long, its parts are
    /// truncated and the subscription's id keeps it unique.
    #[must_use]
    pub fn of_dead_letters(&self, subscription: &SubscriptionName, id: u64) -> Self {
        let mut topic = format!("{}~{subscription}~dlq", self.topic);
        if topic.len() > NAME_BYTES_MAX {
            topic = format!("{}~{}~{id}~dlq", part(&self.topic), part(subscription.as_str()));
        }
        Self { namespace: self.namespace.clone(), topic: topic.into() }
    }

    /// The part before the id, if `name` has the truncated form of [`Self::of_dead_letters`].
    #[must_use]
    pub fn without_id_of_dead_letters(name: &str) -> Option<&str> {
        let (shortened, id) = name.strip_suffix("~dlq")?.rsplit_once('~')?;
        id.parse::<u64>().is_ok().then_some(shortened)
    }
}

/// The beginning of a name, short enough to be a part of another one.
#[must_use]
pub fn part(name: &str) -> &str {
    // Names are ASCII.
    &name[..name.len().min(PART_BYTES_MAX)]
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.topic)
    }
}

/// At most 80 characters of text that a stranger sent, fit for an error message.
pub(crate) fn printable(text: &str) -> String {
    text.chars().take(80).flat_map(char::escape_default).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_could_escape_is_refused() {
        for bad in ["", ".", "..", "a/b", "a\0", "a\n", "ä", "a b", "%2e", &"x".repeat(201)] {
            assert!(TenantName::parse(bad).is_err(), "{bad:?}");
        }
        for good in ["a", "A-z.0_~", "...", &"x".repeat(200)] {
            assert!(TenantName::parse(good).is_ok(), "{good:?}");
        }
    }

    #[test]
    fn dead_letters_of_long_names_have_a_topic_of_their_own() {
        let of = |topic: &str, subscription: &str, id| {
            let topic = TopicName::parse(&format!("a/b/{topic}")).expect("valid");
            let subscription = SubscriptionName::parse(subscription).expect("valid");
            let made = topic.of_dead_letters(&subscription, id).to_string();
            assert_eq!(TopicName::parse(&made).expect("valid").to_string(), made);
            made
        };
        assert_eq!(of("orders", "billing", 7), "a/b/orders~billing~dlq");
        let (long, longer) = ("x".repeat(97), "x".repeat(98));
        assert_eq!(of(&long, &longer, 7), format!("a/b/{long}~{longer}~dlq"), "200 bytes");
        let longest = "y".repeat(NAME_BYTES_MAX);
        assert_ne!(of(&longest, &longest, 7), of(&longest, &longest, 8));
    }

    #[test]
    fn a_topic_has_exactly_three_parts() {
        assert_eq!(TopicName::parse("a/b/c").expect("valid").to_string(), "a/b/c");
        for bad in ["a", "a/b", "a/b/c/d", "/b/c", "a//c", "a/b/", "../b/c", "a/b/.."] {
            assert!(TopicName::parse(bad).is_err(), "{bad:?}");
        }
    }
}
