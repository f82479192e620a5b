//! Kafka's ACL entries: the grants that mean the same for groups and transactional ids, and the operations that no role matches. Pure.

use geminga_proto::{
    access::{Action, Grant, Pattern, Principal, ResourceKind, Role, Scope},
    names::NamespaceName,
    storage::v1::KafkaAcl,
};

use crate::escapes::{escape, unescape};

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
pub const DESCRIBE_CONFIGS: i8 = 10;
/// An operation.
pub const ALTER_CONFIGS: i8 = 11;
/// The principal of a client without credentials.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// A principal as Kafka's ACL entries name it.
#[must_use]
pub fn kafka_principal(principal: &Principal) -> String {
    match principal.as_str() {
        _ if principal.is_anonymous() => ANONYMOUS.to_owned(),
        name => format!("User:{}", name.strip_prefix("user:").unwrap_or(name)),
    }
}

/// The inverse of [`kafka_principal`].
#[must_use]
pub fn principal_of(text: &str) -> Option<Principal> {
    let parsed = match text.strip_prefix("User:")? {
        _ if text == ANONYMOUS => Ok(Principal::anonymous()),
        name if name.contains(':') => Principal::parse(name),
        name => Principal::parse(&format!("user:{name}")),
    };
    parsed.ok().filter(|principal| kafka_principal(principal) == text)
}

/// Whether an entry applies to every name.
pub(super) fn is_wildcard(acl: &KafkaAcl) -> bool {
    acl.pattern_type != i32::from(PREFIXED) && acl.resource_name == "*"
}

pub(super) fn covers(acl: &KafkaAcl, name: &str) -> bool {
    if acl.pattern_type == i32::from(PREFIXED) {
        name.starts_with(&acl.resource_name)
    } else {
        name == acl.resource_name || is_wildcard(acl)
    }
}

/// Whether these principals have entries for every operation that an action on a topic includes.
pub(super) fn allow_on_topic(
    acls: &[KafkaAcl],
    principals: &[String],
    action: Action,
    topic: &str,
) -> bool {
    let has = |resource_type: i8, name: &str, operation: i8| {
        acls.iter().any(|acl| {
            [acl.resource_type, acl.operation] == [resource_type, operation].map(i32::from)
                && principals.contains(&acl.principal)
                && covers(acl, name)
        })
    };
    let on_topic = |operation: i8| has(TOPIC, topic, operation);
    let on_cluster = |operation: i8| has(CLUSTER, "kafka-cluster", operation);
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

/// The grant that means the same as an entry of this namespace, if there is one.
pub(crate) fn grant_of(acl: &KafkaAcl, namespace: &NamespaceName) -> Option<Grant> {
    let (kind, role) = role_of(acl)?;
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
