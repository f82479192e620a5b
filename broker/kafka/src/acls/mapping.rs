//! Maps Kafka's ACL entries to grants and back, and matches them against filters. Pure.
//!
//! An entry is accepted only if it reads back exactly as it was given, and never gives more than it says.

use geminga_core::kafka_acl::{
    CLUSTER, GROUP, LITERAL, PREFIXED, TOPIC, TRANSACTIONAL_ID, entry_of, kafka_principal,
    principal_of,
};
use geminga_kafka_protocol::messages::{AclCreation, AclFilter};
use geminga_proto::{
    access::{Grant, Principal, Role, Scope},
    names::{NAME_BYTES_MAX, NamespaceName},
    storage::v1::KafkaAcl,
};

use crate::operations::{ALL, DESCRIBE, READ, WRITE};

/// In a filter, for the resource type, pattern type, operation and permission type.
const ANY: i8 = 1;
/// Pattern types. `MATCH` selects every entry that applies to a name.
const MATCH: i8 = 2;
const ALLOW: i8 = 3;
const WILDCARD: &str = "*";

const ROLES: [(i8, Role); 4] =
    [(WRITE, Role::Publish), (READ, Role::Consume), (DESCRIBE, Role::View), (ALL, Role::Manage)];

/// The stored form of an entry.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Stored {
    Grant(Grant),
    /// The core stores it as a grant if it can, and otherwise with the namespace.
    Entry(KafkaAcl),
}

/// # Errors
/// The reason why no grant means the same.
pub(super) fn to_stored(acl: &AclCreation, namespace: &NamespaceName) -> Result<Stored, String> {
    if acl.permission_type != ALLOW {
        return Err("grants cannot deny: allow only what the principal needs".to_owned());
    }
    if acl.host != WILDCARD {
        return Err("grants apply to every host: use the host *".to_owned());
    }
    if ![LITERAL, PREFIXED].contains(&acl.resource_pattern_type) {
        return Err("the pattern type must be LITERAL or PREFIXED".to_owned());
    }
    let principal = principal(&acl.principal)?;
    let role = ROLES.iter().find(|row| row.0 == acl.operation).map(|row| row.1);
    let stored = match (acl.resource_type, acl.operation, role) {
        (TOPIC, _, Some(role)) => Stored::Grant(grant(acl, &principal, role, namespace)?),
        (TOPIC, ..) if acl.resource_name.contains('/') => {
            return Err(
                "this operation takes only short topic names: log in as USER@TENANT/NAMESPACE"
                    .into(),
            );
        }
        (TOPIC | GROUP | CLUSTER | TRANSACTIONAL_ID, ALL.., _) => {
            if !(1..=NAME_BYTES_MAX).contains(&acl.resource_name.len()) {
                return Err(format!("the resource name must have 1 to {NAME_BYTES_MAX} bytes"));
            }
            Stored::Entry(KafkaAcl {
                resource_type: acl.resource_type.into(),
                resource_name: acl.resource_name.clone(),
                pattern_type: acl.resource_pattern_type.into(),
                principal: acl.principal.clone(),
                operation: acl.operation.into(),
                is_enforced: false, // the core decides
            })
        }
        _ => {
            return Err(
                "no grant matches this resource and operation: use geminga grant add".into()
            );
        }
    };
    match to_acl(&stored, namespace) {
        Some(shown) if shown == *acl => Ok(stored),
        _ => Err(format!(
            "the entry would read back under another name: name topics of {namespace} without their namespace, and use * only alone"
        )),
    }
}

fn principal(text: &str) -> Result<Principal, String> {
    principal_of(text).ok_or_else(|| {
        "the principal must be User:NAME, User:ANONYMOUS, or User: before another principal, as in User:cert:NAME".to_owned()
    })
}

fn grant(
    acl: &AclCreation,
    principal: &Principal,
    role: Role,
    namespace: &NamespaceName,
) -> Result<Grant, String> {
    let name = &acl.resource_name;
    let full = if name.contains('/') { name.clone() } else { format!("{namespace}/{name}") };
    let scope = match acl.resource_pattern_type {
        PREFIXED => format!("{full}*"),
        _ => full.strip_suffix("/*").unwrap_or(&full).to_owned(),
    };
    Grant::parse(principal.as_str(), role.as_str(), &scope).map_err(|why| why.to_string())
}

/// None for a grant that no entry can express: the roles `admin` and `declare`, and scopes such as a tenant, a subscription or a suffix.
pub(super) fn to_acl(stored: &Stored, namespace: &NamespaceName) -> Option<AclCreation> {
    let allows =
        AclCreation { host: WILDCARD.into(), permission_type: ALLOW, ..Default::default() };
    let grant = match stored {
        Stored::Grant(grant) => grant,
        Stored::Entry(acl) => {
            return Some(AclCreation {
                resource_type: acl.resource_type as i8,
                resource_name: acl.resource_name.clone(),
                resource_pattern_type: acl.pattern_type as i8,
                principal: acl.principal.clone(),
                operation: acl.operation as i8,
                ..allows
            });
        }
    };
    let (of, name, resource_pattern_type) = match &grant.scope {
        Scope::Namespace(of) => (of, WILDCARD, LITERAL),
        Scope::Prefix(of, prefix) if prefix.is_empty() => (of, WILDCARD, LITERAL),
        Scope::Prefix(of, prefix) => (of, &**prefix, PREFIXED),
        Scope::Topic(topic) => (topic.namespace(), topic.topic(), LITERAL),
        Scope::Matching(..) => {
            return to_acl(&Stored::Entry(entry_of(grant, namespace)?), namespace);
        }
        Scope::Cluster | Scope::Tenant(_) | Scope::Subscription(..) => return None,
    };
    Some(AclCreation {
        resource_type: TOPIC,
        resource_name: if of == namespace { name.to_owned() } else { format!("{of}/{name}") },
        resource_pattern_type,
        principal: kafka_principal(&grant.principal),
        operation: ROLES.iter().find(|(_, role)| *role == grant.role)?.0,
        ..allows
    })
}

pub(super) fn matches(filter: &AclFilter, acl: &AclCreation) -> bool {
    let number = |wanted: i8, found: i8| wanted == ANY || wanted == found;
    let text = |wanted: &Option<String>, found: &str| wanted.as_deref().is_none_or(|w| w == found);
    let name = acl.resource_name.as_str();
    let pattern_matches = match (filter.pattern_type_filter, &filter.resource_name_filter) {
        (MATCH, None) => true,
        (MATCH, Some(wanted)) if acl.resource_pattern_type == PREFIXED => wanted.starts_with(name),
        (MATCH, Some(wanted)) => name == wanted || name == WILDCARD,
        (pattern, wanted) => number(pattern, acl.resource_pattern_type) && text(wanted, name),
    };
    pattern_matches
        && number(filter.resource_type_filter, acl.resource_type)
        && number(filter.operation, acl.operation)
        && number(filter.permission_type, acl.permission_type)
        && text(&filter.principal_filter, &acl.principal)
        && text(&filter.host_filter, &acl.host)
}

#[cfg(test)]
mod tests {
    use geminga_core::kafka_acl::ANONYMOUS;

    use super::*;

    fn acl(principal: &str, operation: i8, pattern: i8, name: &str) -> AclCreation {
        AclCreation {
            resource_type: TOPIC,
            resource_name: name.into(),
            resource_pattern_type: pattern,
            principal: principal.into(),
            host: WILDCARD.into(),
            operation,
            permission_type: ALLOW,
        }
    }

    fn stored(acl: &AclCreation) -> Result<Stored, String> {
        to_stored(acl, &NamespaceName::parse("a/b").expect("a name"))
    }

    #[test]
    fn a_topic_entry_is_the_grant_that_means_the_same() {
        for (entry, grant) in [
            (acl("User:x", WRITE, LITERAL, "t"), "user:x publish a/b/t"),
            (acl("User:a/x", READ, PREFIXED, "t"), "user:a/x consume a/b/t*"),
            (acl("User:cert:x", DESCRIBE, LITERAL, "*"), "cert:x view a/b"),
            (acl(ANONYMOUS, ALL, LITERAL, "c/d/*"), "anonymous manage c/d"),
        ] {
            assert_eq!(stored(&entry), Ok(Stored::Grant(Grant::of_text(grant).expect("a grant"))));
        }
    }

    #[test]
    fn an_entry_that_a_grant_would_widen_or_rename_is_refused() {
        let good = || acl("User:x", READ, LITERAL, "t");
        for entry in [
            AclCreation { permission_type: 2, ..good() },
            AclCreation { host: "192.0.2.1".into(), ..good() },
            AclCreation { resource_type: CLUSTER, operation: ANY, ..good() },
            acl("User:x", 5, LITERAL, "c/d/t"),
            acl("User:x", READ, MATCH, "t"),
            acl("User:x", READ, LITERAL, "t*"),
            acl("User:x", READ, LITERAL, "t:s"),
            acl("User:x", READ, LITERAL, "a/b"),
            acl("User:x", READ, LITERAL, "a/*"),
            acl("User:x", READ, LITERAL, "/"),
            acl("User:x", READ, PREFIXED, ""),
            acl("User:x", READ, LITERAL, "*t"),
            acl("User:x", READ, LITERAL, "a/b/group/g"),
            acl("User:*", READ, LITERAL, "t"),
            acl("User:CN=x", READ, LITERAL, "t"),
            acl("User:c/x", READ, LITERAL, "t"),
        ] {
            assert!(stored(&entry).is_err(), "{entry:?}");
        }
    }

    #[test]
    fn match_selects_the_entries_that_apply_to_a_name_and_any_those_that_have_it() {
        let entries = [(LITERAL, "orders"), (LITERAL, "*"), (PREFIXED, "ord"), (LITERAL, "ord")];
        let selected = |pattern_type_filter, name: &str| {
            let filter = AclFilter {
                resource_type_filter: ANY,
                resource_name_filter: Some(name.into()),
                pattern_type_filter,
                operation: ANY,
                permission_type: ANY,
                ..AclFilter::default()
            };
            entries.map(|(pattern, name)| matches(&filter, &acl("User:x", READ, pattern, name)))
        };
        assert_eq!(selected(MATCH, "orders"), [true, true, true, false]);
        assert_eq!(selected(ANY, "ord"), [false, false, true, true]);
        assert_eq!(selected(LITERAL, "ord"), [false, false, false, true]);
    }
}
