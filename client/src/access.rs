//! Grants with a fixed set of roles and scopes, which a `match` can list in full.
//!
//! [`crate::permissions`] has all of them, such as `declare` and patterns. [`crate::Admin`] accepts both, and lists every grant as text.

use std::fmt;

use geminga_proto::{
    admin::v1 as pb,
    names::{NameError, NamespaceName, SubscriptionName, TenantName, TopicName},
};

use crate::permissions::{self as full, ToFull};
pub use crate::permissions::{Action, MISSING_GRANT, Principal, TOKEN_PREFIX, TokenHash, token_of};

fn only_in_full(got: String) -> NameError {
    let form =
        "a role or scope of geminga_client::access; use geminga_client::permissions for this one";
    NameError::Form { got, form }
}

/// A set of actions, from the least to the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Lists and describes.
    View,
    /// Publishes.
    Publish,
    /// Subscribes and consumes.
    Consume,
    /// All of the above, and creates, deletes and configures.
    Manage,
    /// Also operates and grants.
    Admin,
}

impl Role {
    /// Every role of this module.
    pub const ALL: &[Self] = &[Self::View, Self::Publish, Self::Consume, Self::Manage, Self::Admin];

    fn of_full(role: full::Role) -> Result<Self, NameError> {
        let found = Self::ALL.iter().copied().find(|one| one.full() == role);
        found.ok_or_else(|| only_in_full(role.to_string()))
    }

    fn full(self) -> full::Role {
        match self {
            Self::View => full::Role::View,
            Self::Publish => full::Role::Publish,
            Self::Consume => full::Role::Consume,
            Self::Manage => full::Role::Manage,
            Self::Admin => full::Role::Admin,
        }
    }

    /// Parses a role's name.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        Self::of_full(full::Role::parse(text)?)
    }

    /// The role's name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.full().as_str()
    }

    /// Whether the role includes the action.
    #[must_use]
    pub fn has(self, action: Action) -> bool {
        self.full().has(action)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The resource that a grant applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// `/`
    Cluster,
    /// `TENANT`
    Tenant(TenantName),
    /// `TENANT/NS`
    Namespace(NamespaceName),
    /// `TENANT/NS/PREFIX*`
    Prefix(NamespaceName, Box<str>),
    /// `TENANT/NS/TOPIC`
    Topic(TopicName),
    /// `TENANT/NS/TOPIC:SUBSCRIPTION`
    Subscription(TopicName, SubscriptionName),
}

impl Scope {
    fn of_full(scope: full::Scope) -> Result<Self, NameError> {
        Ok(match scope {
            full::Scope::Cluster => Self::Cluster,
            full::Scope::Tenant(name) => Self::Tenant(name),
            full::Scope::Namespace(name) => Self::Namespace(name),
            full::Scope::Prefix(namespace, prefix) => Self::Prefix(namespace, prefix),
            full::Scope::Topic(name) => Self::Topic(name),
            full::Scope::Subscription(topic, name) => Self::Subscription(topic, name),
            other => return Err(only_in_full(other.to_string())),
        })
    }

    /// Parses a scope.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        Self::of_full(full::Scope::parse(text)?)
    }

    /// The topics of a namespace whose names have this prefix.
    pub fn prefix(namespace: NamespaceName, prefix: &str) -> Result<Self, NameError> {
        Self::of_full(full::Scope::prefix(namespace, prefix)?)
    }

    /// Whether `other` lies within this scope.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        self.to_full().contains(&other.to_full())
    }

    /// The scope's tenant. The cluster has none.
    #[must_use]
    pub fn tenant(&self) -> Option<&TenantName> {
        match self {
            Self::Cluster => None,
            Self::Tenant(tenant) => Some(tenant),
            Self::Namespace(namespace) | Self::Prefix(namespace, _) => Some(namespace.tenant()),
            Self::Topic(topic) | Self::Subscription(topic, _) => Some(topic.namespace().tenant()),
        }
    }

    /// The scope as part of a sentence.
    #[must_use]
    pub fn in_words(&self) -> String {
        self.to_full().in_words()
    }
}

impl ToFull<full::Scope> for Scope {
    fn to_full(&self) -> full::Scope {
        match self.clone() {
            Self::Cluster => full::Scope::Cluster,
            Self::Tenant(name) => full::Scope::Tenant(name),
            Self::Namespace(name) => full::Scope::Namespace(name),
            Self::Prefix(namespace, prefix) => full::Scope::Prefix(namespace, prefix),
            Self::Topic(name) => full::Scope::Topic(name),
            Self::Subscription(topic, name) => full::Scope::Subscription(topic, name),
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.to_full(), f)
    }
}

/// A principal's role on a scope.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    /// The holder.
    pub principal: Principal,
    /// The resource.
    pub scope: Scope,
    /// The allowed actions.
    pub role: Role,
}

impl Grant {
    pub(crate) fn of_full(grant: full::Grant) -> Result<Self, NameError> {
        let full::Grant { principal, scope, role } = grant;
        Ok(Self { principal, scope: Scope::of_full(scope)?, role: Role::of_full(role)? })
    }

    /// Parses a grant, and checks that the principal can have it.
    pub fn parse(principal: &str, role: &str, scope: &str) -> Result<Self, NameError> {
        Self::of_full(full::Grant::parse(principal, role, scope)?)
    }

    /// Reads what [`fmt::Display`] writes.
    #[must_use]
    pub fn of_text(text: &str) -> Option<Self> {
        Self::of_full(full::Grant::of_text(text)?).ok()
    }

    /// The smallest grant that allows the action, if any does.
    #[must_use]
    pub fn least(principal: &Principal, action: Action, scope: &Scope) -> Option<Self> {
        Self::of_full(full::Grant::least(principal, action, &scope.to_full())?).ok()
    }

    /// Whether the grant allows the action on the scope.
    #[must_use]
    pub fn allows(&self, action: Action, scope: &Scope) -> bool {
        self.to_full().allows(action, &scope.to_full())
    }
}

impl ToFull<full::Grant> for Grant {
    fn to_full(&self) -> full::Grant {
        full::Grant {
            principal: self.principal.clone(),
            scope: self.scope.to_full(),
            role: self.role.full(),
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.to_full(), f)
    }
}

impl From<&Grant> for pb::Grant {
    fn from(grant: &Grant) -> Self {
        let grant: full::Grant = grant.to_full();
        Self::from(&grant)
    }
}
