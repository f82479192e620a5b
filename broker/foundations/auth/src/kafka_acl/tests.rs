use geminga_metadata::keys;
use geminga_proto::{
    names::TopicName,
    storage::v1::{AmqpPermissionsValue, GrantValue, KafkaAclValue, PrincipalValue},
};
use prost::Message;

use super::*;
use crate::{AccessRights, AuthenticatedCaller, FORMAT};

fn namespace() -> NamespaceName {
    NamespaceName::parse("a/b").unwrap()
}

fn acl(principal: &str, [resource_type, pattern_type, operation]: [i8; 3], name: &str) -> KafkaAcl {
    KafkaAcl {
        resource_type: resource_type.into(),
        resource_name: name.into(),
        pattern_type: pattern_type.into(),
        principal: principal.into(),
        operation: operation.into(),
        is_enforced: false,
    }
}

/// The rights after CreateAcls has stored this entry.
fn rights_with(acl: &KafkaAcl) -> AccessRights {
    let grant = match to_stored(acl, ALLOW, WILDCARD, &namespace()).unwrap() {
        StoredKafkaAcl::Grant(grant) => Some(grant),
        StoredKafkaAcl::Entry(entry) => grant_of(&entry, &namespace()),
        StoredKafkaAcl::Denial(_) => unreachable!("the entry allows"),
    };
    let mut rights = AccessRights::empty();
    if let Some(grant) = grant {
        let value = GrantValue { format: FORMAT, is_of_kafka_acl: true };
        rights.set(&keys::grant(&grant), Some(&value.encode_to_vec()[..]));
    } else {
        let entry = KafkaEntry::new(acl, &namespace()).unwrap();
        let value = KafkaAclValue { format: FORMAT, ..KafkaAclValue::default() };
        rights.set(&entry.key(), Some(&value.encode_to_vec()[..]));
        assert_eq!(rights.kafka.entries().next().unwrap().0.to_acl(), *acl);
    }
    rights
}

fn kafka_client(name: &str) -> AuthenticatedCaller {
    let kafka = Some(KafkaCaller::of(namespace()));
    AuthenticatedCaller { kafka, ..AuthenticatedCaller::named(Principal::parse(name).unwrap()) }
}

#[test]
fn an_entry_allows_the_same_whether_it_is_stored_as_a_grant_or_not() {
    let (caller, namespace) = (kafka_client("user:x"), namespace());
    let patterns = [(LITERAL, "n.1"), (LITERAL, "*"), (PREFIXED, "n."), (LITERAL, "n.")];
    let topics = ["a/b/n.1", "a/b/n.2", "a/b/m"].map(|name| TopicName::parse(name).unwrap());
    let resources = topics.iter().flat_map(|topic| {
        let name = topic.topic();
        [
            KafkaResource::Topic(topic),
            KafkaResource::Group(name),
            KafkaResource::TransactionalId(name),
        ]
    });
    let resources = Vec::from_iter(resources);
    for resource_type in [TOPIC, GROUP, TRANSACTIONAL_ID] {
        for ((pattern, name), held) in
            patterns.iter().flat_map(|it| (ALL..=12).map(move |op| (it, op)))
        {
            let entry = acl("User:x", [resource_type, *pattern, held], name);
            let rights = rights_with(&entry);
            for (resource, wanted) in
                resources.iter().flat_map(|it| (READ..=12).map(move |op| (it, op)))
            {
                let (of, name) = resource.parts();
                let expected = of == resource_type
                    && covers(&entry, name.unwrap())
                    && entries::implies(held, wanted);
                let found = rights.kafka_allows(&caller, &namespace, *resource, wanted);
                assert_eq!(found, expected, "{entry:?} {resource:?} {wanted}");
            }
        }
    }
}

#[test]
fn the_wildcard_principal_reaches_no_other_namespace_no_other_tenants_user_and_not_anonymous() {
    let rights = rights_with(&acl(EVERYONE, [TOPIC, LITERAL, READ], "*"));
    for (who, topic, is_allowed) in [
        ("user:x", "a/b/t", true),
        ("user:a/x", "a/b/t", true),
        ("user:x", "a/c/t", false),
        ("user:c/x", "a/b/t", false),
        ("anonymous", "a/b/t", false),
    ] {
        let scope = Scope::parse(topic).unwrap();
        let reason = rights.by_kafka_operation(&kafka_client(who), Action::Consume, &scope);
        assert_eq!(reason.is_some(), is_allowed, "{who} {topic}");
    }
}

#[test]
fn a_grant_from_an_entry_has_its_whole_role_only_in_other_protocols() {
    let rights = rights_with(&acl("User:x", [TOPIC, LITERAL, READ], "t"));
    let (kafka, scope) = (kafka_client("user:x"), Scope::parse("a/b/t:g").unwrap());
    assert!(rights.allowing(&kafka, Action::Consume, &scope).is_none());
    assert!(rights.by_kafka_operation(&kafka, Action::Consume, &scope).is_none());
    let native = AuthenticatedCaller { kafka: None, ..kafka };
    assert!(rights.allowing(&native, Action::Consume, &scope).is_some());
}

fn add_grant(rights: &mut AccessRights, [who, role, scope]: [&str; 3], is_of_kafka_acl: bool) {
    let value = GrantValue { format: FORMAT, is_of_kafka_acl }.encode_to_vec();
    rights.set(&keys::grant(&Grant::parse(who, role, scope).unwrap()), Some(&value[..]));
}

#[test]
fn a_native_grant_on_groups_stands_for_an_entry_only_beside_acls_in_its_namespace() {
    let (mut rights, caller) = (AccessRights::empty(), kafka_client("user:x"));
    add_grant(&mut rights, ["user:x", "manage", "a/b/group/*"], false);
    for (topic, is_of_kafka_acl, is_allowed) in
        [("a/b/t", false, false), ("c/d/t", true, false), ("a/b/u", true, true)]
    {
        add_grant(&mut rights, ["user:x", "consume", topic], is_of_kafka_acl);
        let found = rights.kafka_allows(&caller, &namespace(), KafkaResource::Group("g"), DELETE);
        assert_eq!(found, is_allowed, "{topic}");
    }
}

#[test]
fn a_request_looks_only_at_the_entries_of_its_namespace() {
    let (mut rights, entry) = (AccessRights::empty(), acl(EVERYONE, [TOPIC, LITERAL, READ], "t"));
    let value = KafkaAclValue { format: FORMAT, ..KafkaAclValue::default() }.encode_to_vec();
    for name in ["a/a", "a/b", "a/c"] {
        let stored = KafkaEntry::new(&entry, &NamespaceName::parse(name).unwrap()).unwrap();
        rights.set(&stored.key(), Some(&value[..]));
    }
    let namespace = namespace();
    let own = KafkaEntry::new(&entry, &namespace).unwrap();
    assert_eq!(Vec::from_iter(rights.kafka.entries_in(&own.principal, &namespace)), [&own]);
}

#[test]
fn rabbitmqs_permissions_and_tags_count_as_rights_outside_a_namespace() {
    let user = Principal::parse("user:x").unwrap();
    for (other, is_confined) in [("a/a", false), ("a/b", true), ("a/c", false)] {
        let mut rights = AccessRights::empty();
        for (who, name) in
            [("user:w", "c/d"), ("user:x", "a/b"), ("user:x", other), ("user:y", "c/d")]
        {
            let key = (Principal::parse(who).unwrap(), NamespaceName::parse(name).unwrap());
            rights.amqp_permissions.insert(key, AmqpPermissionsValue::default());
        }
        assert_eq!(rights.is_confined_to(&user, &namespace()), is_confined, "{other}");
    }
    let mut rights = AccessRights::empty();
    let tags = vec!["administrator".to_owned()];
    let record = PrincipalValue { tags, rabbitmq_tenant: "a".into(), ..PrincipalValue::default() };
    rights.principals.insert(user.clone(), record);
    assert!(!rights.is_confined_to(&user, &namespace()));
}

#[test]
fn an_entry_for_a_certificates_subject_takes_no_right_of_anonymous_away() {
    let mut rights = rights_with(&acl("User:CN=x", [TOPIC, LITERAL, READ], "t"));
    add_grant(&mut rights, ["anonymous", "publish", "c/d"], false);
    assert!(rights.caller_of_subject(Principal::user("CN=y").unwrap(), 0).is_none());
    let caller = rights.caller_of_subject(Principal::user("CN=x").unwrap(), 0).unwrap();
    assert!(rights.allowing(&caller, Action::Publish, &Scope::parse("c/d/t").unwrap()).is_some());
}

#[test]
fn each_of_kafkas_principals_is_one_of_ours_and_reads_back() {
    for (theirs, ours) in [
        ("User:shop", "user:shop"),
        ("User:acme/shop", "user:acme/shop"),
        ("User:shop@corp.example", "user:shop%40corp.example"),
        ("User:shop%40corp.example", "user:shop%2540corp.example"),
        ("User:CN=billing,O=a/b", "user:CN%3Dbilling%2CO%3Da%2Fb"),
        ("User:a:b", "user:a%3Ab"),
        ("User:anonymous", "user:anonymous"),
        ("User:cert:shop", "cert:shop"),
        (ANONYMOUS, "anonymous"),
        (EVERYONE, "user:%2A"),
    ] {
        let principal = principal_of(theirs).unwrap();
        assert_eq!((principal.as_str(), kafka_principal(&principal).as_str()), (ours, theirs));
    }
}

fn deny(rights: &mut AccessRights, acl: &KafkaAcl) {
    rights.set(&KafkaEntry::denial(acl, &namespace()).unwrap().key(), Some(b"unreadable"));
}

#[test]
fn a_denial_matches_only_its_operation_and_spares_only_the_admins_of_its_namespace() {
    let mut rights = AccessRights::empty();
    deny(&mut rights, &acl(EVERYONE, [TOPIC, PREFIXED, READ], "secret"));
    deny(&mut rights, &acl("User:x", [GROUP, LITERAL, ALL], "my group"));
    deny(&mut rights, &acl("User:x", [TRANSACTIONAL_ID, LITERAL, WRITE], "*"));
    deny(&mut rights, &acl(ANONYMOUS, [TOPIC, LITERAL, WRITE], "*"));
    add_grant(&mut rights, ["user:root", "admin", "a"], false);
    add_grant(&mut rights, ["user:team", "admin", "a/b/secret*"], false);
    for (who, action, scope, is_denied) in [
        ("user:x", Action::Consume, "a/b/secrets", true),
        ("user:x", Action::Consume, "a/b/secrets:amqp", true),
        ("user:x", Action::Consume, "a/b/amqp/secrets", true),
        ("user:x", Action::Configure, "a/b/secrets:s", true),
        ("user:x", Action::Consume, "a/b/secrets*", true),
        ("user:x", Action::Consume, "a/b/s*", false),
        ("user:x", Action::Consume, "a/c/secrets", false),
        ("user:x", Action::Lookup, "a/b/secrets", false),
        ("user:x", Action::Publish, "a/b/secrets", false),
        ("user:x", Action::Describe, "a/b/t:my~20group", true),
        ("user:y", Action::Describe, "a/b/t:my~20group", false),
        ("user:x", Action::Publish, "a/b/transaction/id", true),
        ("anonymous", Action::Consume, "a/b/secrets", true),
        ("anonymous", Action::Publish, "a/b", true),
        ("user:team", Action::Consume, "a/b/secrets", true),
        ("user:root", Action::Consume, "a/b/secrets", false),
    ] {
        let caller = AuthenticatedCaller::named(Principal::parse(who).unwrap());
        let found = rights.denies(&caller, action, &Scope::parse(scope).unwrap());
        assert_eq!(found, is_denied, "{who} {action} {scope}");
    }
    assert!(!rights.has_rights(&Principal::anonymous()));
}
