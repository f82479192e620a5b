//! Kafka's ACL entries. Over Kafka's protocol an entry allows what it allows on Kafka. One that has a matching role is stored as a
//! grant, which other protocols take as any other.
//!
//! - this file: the entries that are accepted, and their stored forms. Pure;
//! - `entries`: Kafka's authorizer. Pure;
//! - `callers`: its part in the decisions about a Kafka client;
//! - `denials`: the effect of DENY entries, in every protocol.

mod callers;
mod denials;
mod entries;
#[cfg(test)]
mod tests;

use geminga_base::escapes::{escape, unescape};
use geminga_proto::{
    access::{Action, Grant, Pattern, Principal, ResourceKind, Role, Scope},
    names::{NAME_BYTES_MAX, NamespaceName},
    storage::v1::KafkaAcl,
};

pub use self::{
    callers::{BY_ACLS_ALONE, KafkaCaller},
    entries::{KafkaEntry, KafkaResource, KafkaRights},
};

/// A resource type.
pub const TOPIC: i8 = 2;
/// A resource type.
pub const GROUP: i8 = 3;
/// A resource type.
pub const CLUSTER: i8 = 4;
/// A resource type.
pub const TRANSACTIONAL_ID: i8 = 5;
/// A pattern type.
pub const LITERAL: i8 = 3;
/// A pattern type.
pub const PREFIXED: i8 = 4;
/// The operation that includes all others.
pub const ALL: i8 = 2;
/// An operation.
pub const READ: i8 = 3;
/// An operation.
pub const WRITE: i8 = 4;
/// An operation.
pub const CREATE: i8 = 5;
/// An operation.
pub const DELETE: i8 = 6;
/// An operation.
pub const ALTER: i8 = 7;
/// An operation.
pub const DESCRIBE: i8 = 8;
/// An operation.
pub const CLUSTER_ACTION: i8 = 9;
/// An operation.
pub const DESCRIBE_CONFIGS: i8 = 10;
/// An operation.
pub const ALTER_CONFIGS: i8 = 11;
/// An operation.
pub const IDEMPOTENT_WRITE: i8 = 12;
/// The last operation that Kafka knows.
const TWO_PHASE_COMMIT: i8 = 15;
/// A permission type.
pub const DENY: i8 = 2;
/// A permission type.
pub const ALLOW: i8 = 3;
/// In a filter, for the resource type, pattern type, operation and permission type.
pub const ANY: i8 = 1;
/// Every host, or every name.
pub const WILDCARD: &str = "*";
/// The principal of a client without credentials.
pub const ANONYMOUS: &str = "User:ANONYMOUS";
/// The principal that stands for every client with credentials.
pub const EVERYONE: &str = "User:*";
/// The only name of the resource type [`CLUSTER`].
const CLUSTER_NAME: &str = "kafka-cluster";
/// Begins the alias under which Kafka's clients see a dead-letter topic. Kafka reserves names that begin with two underscores; a
/// topic that has such a name is reached by its full name.
pub const ALIAS_PREFIX: &str = "__dlq.";

/// A principal as Kafka's ACL entries name it.
#[must_use]
pub fn kafka_principal(principal: &Principal) -> String {
    if principal.is_anonymous() {
        return ANONYMOUS.to_owned();
    }
    format!("User:{}", principal.user_name().unwrap_or_else(|| principal.to_string()))
}

/// The inverse of [`kafka_principal`].
#[must_use]
pub fn principal_of(text: &str) -> Option<Principal> {
    let name = text.strip_prefix("User:")?;
    let principal = match Principal::parse(name) {
        _ if text == ANONYMOUS => Principal::anonymous(),
        Ok(other) if !other.is_user() && !other.is_anonymous() => other,
        _ => Principal::user(name).ok()?,
    };
    (kafka_principal(&principal) == text).then_some(principal)
}

/// Whether an entry applies to every name.
pub(super) fn is_wildcard(acl: &KafkaAcl) -> bool {
    acl.pattern_type != i32::from(PREFIXED) && acl.resource_name == "*"
}

/// Whether an entry applies to this name.
#[must_use]
pub fn covers(acl: &KafkaAcl, name: &str) -> bool {
    if acl.pattern_type == i32::from(PREFIXED) {
        name.starts_with(&acl.resource_name)
    } else {
        name == acl.resource_name || is_wildcard(acl)
    }
}

/// Whether an action on a topic is allowed by entries for all operations that it includes. `has` finds an entry by its resource type,
/// a name and its operation.
fn allow_on_topic(has: &dyn Fn(i8, &str, i8) -> bool, action: Action, topic: &str) -> bool {
    let on_topic = |operation: i8| has(TOPIC, topic, operation);
    let on_cluster = |operation: i8| has(CLUSTER, CLUSTER_NAME, operation);
    match action {
        Action::Create => on_topic(CREATE) || on_cluster(CREATE) || on_cluster(ALL),
        Action::Delete => on_topic(DELETE),
        Action::Describe => on_topic(DESCRIBE_CONFIGS) || on_topic(ALTER_CONFIGS),
        Action::Configure => on_topic(ALTER) && on_topic(ALTER_CONFIGS),
        _ => false,
    }
}

/// Each resource type and operation that allows the use of a name, with its grant.
const ROLES: [([i8; 2], (ResourceKind, Role)); 4] = [
    ([GROUP, READ], (ResourceKind::Group, Role::Consume)),
    ([GROUP, ALL], (ResourceKind::Group, Role::Manage)),
    ([TRANSACTIONAL_ID, WRITE], (ResourceKind::Transaction, Role::Publish)),
    ([TRANSACTIONAL_ID, ALL], (ResourceKind::Transaction, Role::Manage)),
];

pub(crate) fn role_of(acl: &KafkaAcl) -> Option<(ResourceKind, Role)> {
    let found = ROLES.iter().find(|row| row.0.map(i32::from) == [acl.resource_type, acl.operation]);
    found.map(|row| row.1)
}

/// Whether an entry gives a group or a transactional id to one principal, and so keeps others from it.
#[must_use]
pub fn reserves(acl: &KafkaAcl) -> bool {
    role_of(acl).is_some() && acl.principal != EVERYONE
}

/// The grant that means the same as an entry of this namespace, if there is one.
pub fn grant_of(acl: &KafkaAcl, namespace: &NamespaceName) -> Option<Grant> {
    let (kind, role) = role_of(acl).filter(|_| reserves(acl))?;
    let pattern = match acl.resource_name.as_str() {
        prefix if acl.pattern_type == i32::from(PREFIXED) => format!("{}*", escape(prefix)),
        "*" => "*".to_owned(),
        name => escape(name),
    };
    let scope = Scope::Matching(namespace.clone(), kind, Pattern::parse(&pattern).ok()?);
    let principal = principal_of(&acl.principal).filter(|name| name.can_have_rights_on(&scope))?;
    Some(Grant { principal, scope, role })
}

/// The entry of this namespace that means the same as a grant on groups or transactional ids, if there is one.
#[must_use]
pub fn entry_of(grant: &Grant, namespace: &NamespaceName) -> Option<KafkaAcl> {
    let Scope::Matching(_, kind, pattern) = &grant.scope else { return None };
    let [resource_type, operation] = ROLES.iter().find(|row| row.1 == (*kind, grant.role))?.0;
    let prefix = pattern.as_str().strip_suffix('*').filter(|prefix| !prefix.is_empty());
    let acl = KafkaAcl {
        resource_type: resource_type.into(),
        resource_name: unescape(prefix.unwrap_or(pattern.as_str())),
        pattern_type: i32::from(if prefix.is_some() { PREFIXED } else { LITERAL }),
        principal: kafka_principal(&grant.principal),
        operation: operation.into(),
        is_enforced: false,
    };
    (grant_of(&acl, namespace)? == *grant).then_some(acl)
}

const TOPIC_ROLES: [(i8, Role); 4] =
    [(WRITE, Role::Publish), (READ, Role::Consume), (DESCRIBE, Role::View), (ALL, Role::Manage)];

/// The stored form of an entry.
#[derive(Clone, Debug, PartialEq)]
pub enum StoredKafkaAcl {
    Grant(Grant),
    /// The core stores it as a grant if it can, and otherwise as it is.
    Entry(KafkaAcl),
    /// A DENY entry.
    Denial(KafkaAcl),
}

impl StoredKafkaAcl {
    #[must_use]
    pub fn is_denial(&self) -> bool {
        matches!(self, Self::Denial(_))
    }
}

/// Accepts an entry only if it will mean what it means on Kafka, and reads back exactly as it was given.
///
/// # Errors
/// The reason why it would not, with the next step.
pub fn to_stored(
    acl: &KafkaAcl,
    permission_type: i8,
    host: &str,
    namespace: &NamespaceName,
) -> Result<StoredKafkaAcl, String> {
    if ![ALLOW, DENY].contains(&permission_type) {
        return Err("the permission type must be ALLOW or DENY".to_owned());
    }
    if host != WILDCARD {
        return Err("entries apply to every host: use the host *".to_owned());
    }
    if ![LITERAL, PREFIXED].contains(&(acl.pattern_type as i8)) {
        return Err("the pattern type must be LITERAL or PREFIXED".to_owned());
    }
    let principal = principal(&acl.principal)?;
    let role = TOPIC_ROLES.iter().find(|row| row.0 == acl.operation as i8).map(|row| row.1);
    let is_denial = permission_type == DENY;
    let role = role.filter(|_| acl.principal != EVERYONE && !is_denial);
    let stored = match (acl.resource_type as i8, acl.operation as i8, role) {
        (TOPIC, _, Some(role)) => StoredKafkaAcl::Grant(grant(acl, &principal, role, namespace)?),
        (TOPIC, ..) if acl.resource_name.contains('/') => {
            return Err(
                "this entry takes only short topic names: log in as USER@TENANT/NAMESPACE".into()
            );
        }
        (TOPIC, ..) if is_denial && acl.resource_name.starts_with(ALIAS_PREFIX) => {
            return Err("name a dead-letter topic by its own name, not by its alias".into());
        }
        (CLUSTER, ..) if acl.resource_name != CLUSTER_NAME => {
            return Err(format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}"));
        }
        (TOPIC | GROUP | CLUSTER | TRANSACTIONAL_ID, ALL..=TWO_PHASE_COMMIT, _) => {
            if !principal.can_have_rights_on(&Scope::Namespace(namespace.clone())) {
                return Err(format!("{principal} can have rights only within its own tenant"));
            }
            if !(1..=NAME_BYTES_MAX).contains(&acl.resource_name.len()) {
                return Err(format!("the resource name must have 1 to {NAME_BYTES_MAX} bytes"));
            }
            if is_denial {
                StoredKafkaAcl::Denial(acl.clone())
            } else {
                StoredKafkaAcl::Entry(acl.clone())
            }
        }
        _ => {
            return Err(
                "give one of Kafka's operations on a topic, a group, a transactional id or the cluster; there are no delegation tokens".into()
            );
        }
    };
    match to_entry(&stored, namespace) {
        Some(shown) if shown == *acl => Ok(stored),
        _ => Err(format!(
            "the entry would read back under another name: name topics of {namespace} without their namespace, and use * only alone"
        )),
    }
}

fn principal(text: &str) -> Result<Principal, String> {
    principal_of(text).ok_or_else(|| {
        "the principal must be User:NAME with a name of up to 200 bytes after escaping, User:*, User:ANONYMOUS, or User: before another principal, as in User:cert:NAME".to_owned()
    })
}

fn grant(
    acl: &KafkaAcl,
    principal: &Principal,
    role: Role,
    namespace: &NamespaceName,
) -> Result<Grant, String> {
    let name = &acl.resource_name;
    let full = if name.contains('/') { name.clone() } else { format!("{namespace}/{name}") };
    let scope = match acl.pattern_type as i8 {
        PREFIXED => format!("{full}*"),
        _ => full.strip_suffix("/*").unwrap_or(&full).to_owned(),
    };
    Grant::parse(principal.as_str(), role.as_str(), &scope).map_err(|why| why.to_string())
}

/// None for a grant that no entry can express: the roles `admin` and `declare`, and scopes such as a tenant, a subscription or a suffix.
#[must_use]
pub fn to_entry(stored: &StoredKafkaAcl, namespace: &NamespaceName) -> Option<KafkaAcl> {
    let grant = match stored {
        StoredKafkaAcl::Grant(grant) => grant,
        StoredKafkaAcl::Entry(acl) | StoredKafkaAcl::Denial(acl) => {
            return Some(KafkaAcl { is_enforced: false, ..acl.clone() });
        }
    };
    let (of, name, pattern_type) = match &grant.scope {
        Scope::Namespace(of) => (of, WILDCARD, LITERAL),
        Scope::Prefix(of, prefix) if prefix.is_empty() => (of, WILDCARD, LITERAL),
        Scope::Prefix(of, prefix) => (of, &**prefix, PREFIXED),
        Scope::Topic(topic) => (topic.namespace(), topic.topic(), LITERAL),
        Scope::Matching(..) => return entry_of(grant, namespace),
        Scope::Cluster | Scope::Tenant(_) | Scope::Subscription(..) => return None,
    };
    Some(KafkaAcl {
        resource_type: TOPIC.into(),
        resource_name: if of == namespace { name.to_owned() } else { format!("{of}/{name}") },
        pattern_type: pattern_type.into(),
        principal: kafka_principal(&grant.principal),
        operation: TOPIC_ROLES.iter().find(|(_, role)| *role == grant.role)?.0.into(),
        is_enforced: false,
    })
}
