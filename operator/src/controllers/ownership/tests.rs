use geminga_proto::names::{SubscriptionName, TopicName};
use serde_json::{Value, json};

use super::{ClusterIdentity, Declaration, Index, ObjectId, Spared};

/// An object of the connection `it` in its namespace. `id` is `KIND NAMESPACE/NAME`.
fn object(id: &str, mut spec: Value) -> Declaration {
    let (kind, full_name) = id.split_once(' ').expect("a kind");
    let (namespace, name) = full_name.split_once('/').expect("a namespace");
    let meta =
        json!({"namespace": namespace, "name": name, "creationTimestamp": "2026-01-01T00:00:00Z"});
    spec["clusterRef"] = json!({"kind": "GemingaConnection", "name": "it"});
    let meta = serde_json::from_value(meta).expect("metadata");
    Declaration::of(kind, &meta, &json!({"spec": spec})).expect("a declaration")
}

fn orders(namespace: &str) -> Declaration {
    object(&format!("Topic {namespace}/orders"), json!({}))
}

fn owning(declaration: Declaration) -> Declaration {
    Declaration { is_owner: true, ..declaration }
}

/// The Topic orders as its status shows it once the cluster with this id has accepted it.
fn accepted(namespace: &str, id: Option<&str>) -> Declaration {
    let meta = json!({"namespace": namespace, "name": "orders"});
    let topic = json!({
        "spec": {"clusterRef": {"kind": "GemingaConnection", "name": "it"}},
        "status": {"serverName": "public/default/orders", "clusterId": id},
    });
    let meta = serde_json::from_value(meta).expect("metadata");
    Declaration::of("Topic", &meta, &topic).expect("a declaration")
}

fn connect(index: &mut Index, namespace: &str, server: &str, id: Option<&str>) {
    let connection = json!({"spec": {"servers": [server]}, "status": {"clusterId": id}});
    index.put_cluster(orders(namespace).cluster, ClusterIdentity::of(&connection, None));
}

/// The namespaces a and b reach one server at two addresses, and c another one.
fn index_of(objects: &[&Declaration]) -> Index {
    let mut index = Index::default();
    for (namespace, id) in [("a", "1"), ("b", "1"), ("c", "2")] {
        connect(&mut index, namespace, &format!("http://{namespace}.example:8650"), Some(id));
    }
    for one in objects {
        index.put((*one).clone());
    }
    index
}

#[test]
fn a_resource_has_one_owner_on_each_server() {
    let (a, b, c) = (orders("a"), owning(orders("b")), orders("c"));
    let index = index_of(&[&a, &b, &c]);
    assert_eq!([&a, &b, &c].map(|one| index.owner(one)), [Some(b.id.clone()), None, None]);
}

#[test]
fn an_older_object_that_never_worked_blocks_nobody() {
    let (older, newer) = (Declaration { created_s: 0, ..orders("a") }, orders("b"));
    assert_eq!(index_of(&[&older, &newer]).owner(&newer), None);
}

#[test]
fn of_two_owners_the_older_stays_and_then_the_first_by_name() {
    let (a, b) = (owning(orders("a")), owning(orders("b")));
    let index = index_of(&[&a, &b]);
    assert_eq!((index.owner(&a), index.owner(&b)), (None, Some(a.id.clone())));
    let b = Declaration { created_s: 0, ..b };
    let index = index_of(&[&a, &b]);
    assert_eq!((index.owner(&a), index.owner(&b)), (Some(b.id.clone()), None));
}

#[test]
fn a_claim_holds_only_on_the_cluster_that_accepted_it() {
    let staging = Declaration { created_s: 0, ..accepted("c", Some("2")) };
    for production in [accepted("a", Some("1")), accepted("a", None)] {
        let mut index = index_of(&[&staging, &production]);
        assert!(!index.has_moved(&staging));
        connect(&mut index, "c", "http://a.example:8650", Some("1"));
        assert_eq!(index.owner(&production), None);
        assert_eq!(index.owner(&staging), Some(production.id.clone()));
        assert!(index.has_moved(&staging) && !index.has_moved(&production));
    }
}

#[test]
fn an_owner_without_a_recorded_id_keeps_its_claim() {
    let older = Declaration { created_s: 0, ..accepted("b", None) };
    let newer = accepted("a", Some("1"));
    assert_eq!(index_of(&[&older, &newer]).owner(&newer), Some(older.id.clone()));
}

#[test]
fn an_edited_connection_has_no_id_until_its_status_follows() {
    let connection = json!({"status": {"clusterId": "2", "observedGeneration": 1}});
    let id_at = |generation: i64| {
        let meta = serde_json::from_value(json!({"generation": generation})).expect("metadata");
        ClusterIdentity::of_connection(&meta, &connection).id
    };
    assert_eq!((id_at(1), id_at(2)), (Some("2".to_owned()), None));
}

#[test]
fn an_owner_whose_connection_is_deleted_stays_the_owner() {
    let (a, b, c) = (accepted("a", Some("1")), orders("b"), orders("c"));
    let mut index = index_of(&[&a, &b, &c]);
    index.remove(&a.cluster);
    assert_eq!([&a, &b, &c].map(|one| index.owner(one)), [None, Some(a.id.clone()), None]);
}

#[test]
fn a_deletion_spares_the_dead_letter_topic_of_a_subscription() {
    let topic = "acme/shop/jobs";
    let named = json!({"topic": topic, "deadLetterTopic": "public/default/orders"});
    let default = json!({"namespace": "acme/shop", "name": "jobs~work~dlq"});
    for (deleted, spec) in [
        (orders("a"), named.clone()),
        (object("TopicNamespace a/default", json!({"tenant": "public"})), named),
        (object("Topic a/dead", default), json!({"topic": topic})),
    ] {
        let index = index_of(&[&deleted, &object("Subscription b/work", spec)]);
        let needed = Spared::Needed("Subscription b/work".into());
        assert_eq!(index.spares(&deleted), Some(needed), "{deleted:?}");
    }
}

#[test]
fn a_deletion_spares_a_dead_letter_topic_whose_name_is_shortened() {
    let topic = format!("public/default/{}", "t".repeat(199));
    let subscription = object("Subscription b/work", json!({"topic": topic}));
    for (owner, is_spared) in [("work", true), ("other", false)] {
        let owner = SubscriptionName::parse(owner).expect("valid");
        let full_name = TopicName::parse(&topic).expect("valid").of_dead_letters(&owner, 42);
        let name = full_name.to_string().replace("public/default/", "");
        let deleted = object("Topic a/dead", json!({"name": name}));
        let spared = index_of(&[&deleted, &subscription]).spares(&deleted);
        assert_eq!(spared.is_some(), is_spared, "{name}");
    }
}

#[test]
fn the_rivals_of_an_owner_that_goes_are_due() {
    let (a, b, c) = (owning(orders("a")), orders("b"), orders("c"));
    let mut index = index_of(&[&a, &b, &c]);
    assert_eq!(index.put(a.clone()), Vec::<ObjectId>::new(), "nothing has changed");
    assert_eq!(index.remove(&a.id), std::slice::from_ref(&b.id));
    assert_eq!(index.owner(&b), None);
}

#[test]
fn a_connection_that_may_not_read_the_id_is_known_by_its_address() {
    let (a, team) = (owning(orders("a")), orders("team"));
    let mut index = index_of(&[&a, &team]);
    let demo = json!({"status": {"clusterId": "1"}});
    let id =
        ObjectId { kind: "GemingaCluster".into(), name: "demo".into(), namespace: "mq".into() };
    index.put_cluster(id, ClusterIdentity::of(&demo, Some("http://demo-broker.mq.svc:8650")));
    connect(&mut index, "team", "https://demo-broker.mq.svc.cluster.local:8650", None);
    assert_eq!(index.owner(&team), Some(a.id.clone()));
}

#[test]
fn an_object_that_may_be_on_the_same_server_is_no_conflict_but_stops_a_deletion() {
    let (a, team) = (owning(orders("a")), orders("team"));
    let mut index = index_of(&[&a, &team]);
    connect(&mut index, "team", "https://balancer.example:443", None);
    assert_eq!(index.owner(&team), None);
    assert_eq!(index.spares(&a), Some(Spared::Needed("Topic team/orders".into())));
}

#[test]
fn a_deletion_spares_the_same_resource_on_the_same_server_only() {
    let (a, b, c) = (owning(orders("a")), orders("b"), orders("c"));
    assert_eq!(index_of(&[&a, &c]).spares(&a), None);
    assert_eq!(index_of(&[&a, &b]).spares(&a), Some(Spared::Declared("Topic b/orders".into())));
}

#[test]
fn a_deletion_waits_for_what_it_would_take_along_until_that_is_deleted_too() {
    let namespace = || object("TopicNamespace a/default", json!({"tenant": "public"}));
    let queue = || object("AmqpQueue a/orders", json!({}));
    let jobs = || object("Subscription b/jobs", json!({"topic": "public/default/orders"}));
    let binding = || object("AmqpBinding b/all", json!({"source": "in", "destination": "orders"}));
    for (outer, inner) in [
        (object("Tenant a/public", json!({})), jobs()),
        (namespace(), object("Schema b/address", json!({}))),
        (
            namespace(),
            object("Mirror b/dr", json!({"geminga": {"namespaces": ["public/default"]}})),
        ),
        (orders("a"), jobs()),
        (orders("b"), queue()),
        (queue(), orders("b")),
        (queue(), jobs()),
        (queue(), binding()),
        (object("AmqpExchange a/in", json!({})), binding()),
    ] {
        let outer = Declaration { is_deleting: true, ..outer };
        let mut index = index_of(&[&outer, &inner]);
        assert_eq!(index.spares(&outer), Some(Spared::Needed(inner.id.to_string())), "{outer:?}");
        index.put(Declaration { is_deleting: true, ..inner });
        assert_eq!(index.spares(&outer), None, "{outer:?}");
    }
}

#[test]
fn a_queue_is_the_subscription_amqp_of_a_topic_that_another_object_may_own() {
    let queue = owning(object("AmqpQueue a/q", json!({"name": "new orders~41~"})));
    let name = "new~20orders~7E41~";
    let topic = object("Topic b/t", json!({"name": name}));
    let subscription =
        object("Subscription b/amqp", json!({"topic": format!("public/default/{name}")}));
    let index = index_of(&[&queue, &topic, &subscription]);
    assert_eq!((index.owner(&topic), index.owner(&subscription)), (None, Some(queue.id.clone())));
}

#[test]
fn schemas_share_a_subject_unless_they_give_a_setting_different_values() {
    let schema = |name: &str, mut spec: Value| {
        spec["subject"] = json!("orders");
        object(&format!("Schema a/{name}"), spec)
    };
    let first = owning(schema("first", json!({"text": "1", "compatibility": "Full"})));
    for (spec, conflicts) in [
        (json!({"text": "1"}), false),
        (json!({"text": "2", "compatibility": "Full"}), false),
        (json!({"text": "2", "lenient": true}), false),
        (json!({"text": "2", "compatibility": "None"}), true),
    ] {
        let second = schema("second", spec);
        for second in [owning(second.clone()), second] {
            let index = index_of(&[&first, &second]);
            assert_eq!(index.owner(&second), conflicts.then(|| first.id.clone()), "{second:?}");
            assert_eq!(index.owner(&first), None);
            assert_eq!(Vec::from_iter(index.settings_of_others(&second)), ["compatibility"]);
        }
    }
}
