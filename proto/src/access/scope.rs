//! The resource that a grant applies to, or that a request acts on.

use std::fmt;

use super::{Pattern, not_of};
use crate::names::{NameError, NamespaceName, SubscriptionName, TenantName, TopicName, check};

const FORM: &str = "/ (the cluster), TENANT, TENANT/NS, TENANT/NS/TOPIC, TENANT/NS/PREFIX* or TENANT/NS/TOPIC:SUBSCRIPTION; also TENANT/NS/*SUFFIX, TENANT/NS/amqp/NAME, TENANT/NS/group/NAME and TENANT/NS/transaction/ID";

/// The subscription that holds an AMQP queue's position.
pub const QUEUE_SUBSCRIPTION: &str = "amqp";

/// The kind of resource whose names a pattern matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResourceKind {
    Topic,
    /// AMQP's queues and exchanges, without their topics. `declare`, `publish` and `consume` are RabbitMQ's configure, write and read.
    Amqp,
    /// Consumer groups: the subscriptions of this name, on every topic.
    Group,
    /// Transactional ids.
    Transaction,
}

impl ResourceKind {
    /// Precedes the pattern in a scope.
    fn path(self) -> &'static str {
        match self {
            Self::Topic => "",
            Self::Amqp => "amqp/",
            Self::Group => "group/",
            Self::Transaction => "transaction/",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Cluster,
    Tenant(TenantName),
    Namespace(NamespaceName),
    /// The topics of a namespace whose names begin so.
    Prefix(NamespaceName, Box<str>),
    Topic(TopicName),
    Subscription(TopicName, SubscriptionName),
    /// The resources of a namespace whose names match. For topics it is neither a name nor a prefix.
    Matching(NamespaceName, ResourceKind, Pattern),
}

impl Scope {
    /// An empty text is no scope: a field that was forgotten must not mean the cluster.
    ///
    /// # Errors
    /// [`NameError`].
    pub fn parse(text: &str) -> Result<Self, NameError> {
        let (above, last) = text.rsplit_once('/').unwrap_or_default();
        Ok(match (text.matches('/').count(), text.split_once(':'), last.strip_suffix('*')) {
            _ if text == "/" => Self::Cluster,
            (0, None, _) if !text.is_empty() && !text.ends_with('*') => {
                Self::Tenant(TenantName::parse(text)?)
            }
            (1, None, None) => Self::Namespace(NamespaceName::parse(text)?),
            (2, None, prefix) if prefix.unwrap_or(last).contains(['*', '?']) => Self::Matching(
                NamespaceName::parse(above)?,
                ResourceKind::Topic,
                Pattern::parse(last)?,
            ),
            (3, ..) => {
                let (namespace, kind) = match above.rsplit_once('/') {
                    Some((namespace, "amqp")) => (namespace, ResourceKind::Amqp),
                    Some((namespace, "group")) => (namespace, ResourceKind::Group),
                    Some((namespace, "transaction")) => (namespace, ResourceKind::Transaction),
                    _ => return Err(not_of(FORM, text)),
                };
                Self::Matching(NamespaceName::parse(namespace)?, kind, Pattern::parse(last)?)
            }
            (2, None, None) => Self::Topic(TopicName::parse(text)?),
            (2, None, Some(prefix)) => Self::prefix(NamespaceName::parse(above)?, prefix)?,
            (2, Some((topic, name)), _) => {
                Self::Subscription(TopicName::parse(topic)?, SubscriptionName::parse(name)?)
            }
            _ => return Err(not_of(FORM, text)),
        })
    }

    /// # Errors
    /// [`NameError`] if no topic's name can begin so.
    pub fn prefix(namespace: NamespaceName, prefix: &str) -> Result<Self, NameError> {
        if !matches!(prefix, "" | "." | "..") {
            check("topic", prefix)?;
        }
        Ok(Self::Prefix(namespace, prefix.into()))
    }

    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Cluster, _) => true,
            (Self::Tenant(tenant), _) => other.tenant() == Some(tenant),
            (Self::Namespace(namespace), _) => other.namespace() == Some(namespace),
            (Self::Prefix(namespace, prefix), Self::Prefix(of, longer)) => {
                of == namespace && longer.starts_with(&**prefix)
            }
            (
                Self::Prefix(namespace, prefix),
                Self::Topic(topic) | Self::Subscription(topic, _),
            ) => topic.namespace() == namespace && topic.topic().starts_with(&**prefix),
            (Self::Topic(topic), Self::Subscription(of, _)) => topic == of,
            (Self::Prefix(namespace, prefix), Self::Matching(of, ResourceKind::Topic, names)) => {
                of == namespace && names.as_str().starts_with(&**prefix)
            }
            (Self::Matching(namespace, kind, pattern), _) => {
                other.namespace() == Some(namespace)
                    && other.name_as(*kind).is_some_and(|name| pattern.matches(name))
            }
            _ => self == other,
        }
    }

    /// Its name or pattern, if it lies within resources of this kind.
    fn name_as(&self, kind: ResourceKind) -> Option<&str> {
        match (kind, self) {
            (_, Self::Matching(_, own, pattern)) if *own == kind => Some(pattern.as_str()),
            (ResourceKind::Topic, Self::Topic(topic) | Self::Subscription(topic, _)) => {
                Some(topic.topic())
            }
            (ResourceKind::Amqp, Self::Subscription(topic, name))
                if name.as_str() == QUEUE_SUBSCRIPTION =>
            {
                Some(topic.topic())
            }
            _ => None,
        }
    }

    /// Whether it names AMQP's queues and exchanges.
    #[must_use]
    pub fn is_amqp(&self) -> bool {
        matches!(self, Self::Matching(_, ResourceKind::Amqp, _))
    }

    /// Whether it names groups or transactional ids. A grant on those gives no access to a topic.
    #[must_use]
    pub fn is_reservable(&self) -> bool {
        matches!(self, Self::Matching(_, ResourceKind::Group | ResourceKind::Transaction, _))
    }

    #[must_use]
    pub fn tenant(&self) -> Option<&TenantName> {
        match self {
            Self::Tenant(tenant) => Some(tenant),
            _ => self.namespace().map(NamespaceName::tenant),
        }
    }

    #[must_use]
    pub fn namespace(&self) -> Option<&NamespaceName> {
        match self {
            Self::Cluster | Self::Tenant(_) => None,
            Self::Namespace(namespace)
            | Self::Prefix(namespace, _)
            | Self::Matching(namespace, ..) => Some(namespace),
            Self::Topic(topic) | Self::Subscription(topic, _) => Some(topic.namespace()),
        }
    }

    /// For a sentence.
    #[must_use]
    pub fn in_words(&self) -> String {
        match self {
            Self::Cluster => "the cluster".to_owned(),
            Self::Tenant(_) => format!("tenant {self}"),
            Self::Namespace(_) => format!("namespace {self}"),
            Self::Prefix(..) | Self::Matching(_, ResourceKind::Topic, _) => {
                format!("topics {self}")
            }
            Self::Matching(of, ResourceKind::Amqp, name) => {
                format!("queue or exchange {name} of {of}")
            }
            Self::Matching(of, ResourceKind::Group, name) => format!("group {name} of {of}"),
            Self::Matching(of, ResourceKind::Transaction, id) => {
                format!("transactional id {id} of {of}")
            }
            Self::Topic(_) => format!("topic {self}"),
            Self::Subscription(topic, name) => format!("subscription {name} of {topic}"),
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("/"),
            Self::Tenant(name) => name.fmt(f),
            Self::Namespace(name) => name.fmt(f),
            Self::Prefix(namespace, prefix) => write!(f, "{namespace}/{prefix}*"),
            Self::Topic(name) => name.fmt(f),
            Self::Subscription(topic, name) => write!(f, "{topic}:{name}"),
            Self::Matching(namespace, kind, pattern) => {
                write!(f, "{namespace}/{}{pattern}", kind.path())
            }
        }
    }
}
