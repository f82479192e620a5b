//! The resource that a grant applies to, or that a request acts on.

use std::fmt;

use super::not_of;
use crate::names::{NameError, NamespaceName, SubscriptionName, TenantName, TopicName, check};

const FORM: &str = "/ (the cluster), TENANT, TENANT/NS, TENANT/NS/TOPIC, TENANT/NS/PREFIX* or TENANT/NS/TOPIC:SUBSCRIPTION";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Cluster,
    Tenant(TenantName),
    Namespace(NamespaceName),
    /// The topics of a namespace whose names begin so.
    Prefix(NamespaceName, Box<str>),
    Topic(TopicName),
    Subscription(TopicName, SubscriptionName),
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
            _ => self == other,
        }
    }

    #[must_use]
    pub fn tenant(&self) -> Option<&TenantName> {
        match self {
            Self::Tenant(tenant) => Some(tenant),
            _ => self.namespace().map(NamespaceName::tenant),
        }
    }

    fn namespace(&self) -> Option<&NamespaceName> {
        match self {
            Self::Cluster | Self::Tenant(_) => None,
            Self::Namespace(namespace) | Self::Prefix(namespace, _) => Some(namespace),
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
            Self::Prefix(..) => format!("topics {self}"),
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
        }
    }
}
