//! Converts ACL entries between their wire form and the core's, and matches them against filters. Pure.

use geminga_core::{
    kafka_acl,
    kafka_acl::{ALLOW, ANY, DENY, PREFIXED, StoredKafkaAcl, WILDCARD},
};
use geminga_kafka_protocol::messages::{AclCreation, AclFilter};
use geminga_proto::{names::NamespaceName, storage::v1::KafkaAcl};

/// The pattern type that selects every entry that applies to a name.
const MATCH: i8 = 2;

/// # Errors
/// The reason why the entry would not mean what it means on Kafka.
pub(super) fn to_stored(
    acl: &AclCreation,
    namespace: &NamespaceName,
) -> Result<StoredKafkaAcl, String> {
    let entry = KafkaAcl {
        resource_type: acl.resource_type.into(),
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.resource_pattern_type.into(),
        principal: acl.principal.clone(),
        operation: acl.operation.into(),
        is_enforced: false,
    };
    kafka_acl::to_stored(&entry, acl.permission_type, &acl.host, namespace)
}

pub(super) fn to_acl(stored: &StoredKafkaAcl, namespace: &NamespaceName) -> Option<AclCreation> {
    kafka_acl::to_entry(stored, namespace).map(|acl| AclCreation {
        resource_type: acl.resource_type as i8,
        resource_name: acl.resource_name,
        resource_pattern_type: acl.pattern_type as i8,
        principal: acl.principal,
        host: WILDCARD.into(),
        operation: acl.operation as i8,
        permission_type: if stored.is_denial() { DENY } else { ALLOW },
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
    use geminga_core::kafka_acl::{ALL, ANONYMOUS, CLUSTER, DESCRIBE, LITERAL, READ, TOPIC, WRITE};
    use geminga_proto::access::Grant;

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

    fn stored(acl: &AclCreation) -> Result<StoredKafkaAcl, String> {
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
            assert_eq!(
                stored(&entry),
                Ok(StoredKafkaAcl::Grant(Grant::of_text(grant).expect("a grant")))
            );
        }
    }

    #[test]
    fn an_entry_that_a_grant_would_widen_or_rename_is_refused() {
        let good = || acl("User:x", READ, LITERAL, "t");
        for entry in [
            AclCreation { permission_type: ANY, ..good() },
            AclCreation { permission_type: DENY, ..acl("User:x", READ, LITERAL, "c/d/t") },
            AclCreation { permission_type: DENY, ..acl("User:x", READ, PREFIXED, "__dlq.") },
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
            acl("User:*", READ, LITERAL, "c/d/t"),
            acl("Group:x", READ, LITERAL, "t"),
            acl("User:c/x", 5, LITERAL, "t"),
            AclCreation { resource_type: CLUSTER, ..good() },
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
