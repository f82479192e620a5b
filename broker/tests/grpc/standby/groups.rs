//! A Kafka group that has not committed yet (SB4, SB8).

use geminga_kafka_protocol::{
    Code,
    messages::{
        ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, HeartbeatRequest, JoinGroupRequest,
        ListGroupsRequest, OffsetFetchGroup, OffsetFetchRequest, Protocol, TopicIndexes,
    },
};
use geminga_proto::{
    admin::v1::CreateSubscriptionRequest,
    names::SubscriptionName,
    v1::{SubscriptionSettings, SubscriptionStart, SubscriptionType},
};

use super::{
    Regions, TOPIC, force,
    mirrors::{OUTPUT, offsets, publish},
    owners::Side,
};
use crate::{
    harness::{Cluster, eventually},
    kafka::{Wire, listens},
    types,
};

const NO_OFFSET: (Code, i64) = (Code::NONE, -1);

async fn stable_offset(wire: &mut Wire, group: &str, topic: &str) -> (Code, i64) {
    let topics = Some(vec![TopicIndexes { name: topic.into(), partition_indexes: vec![0] }]);
    let groups = vec![OffsetFetchGroup { group_id: group.into(), topics, ..Default::default() }];
    let request = OffsetFetchRequest { groups, require_stable: true, ..Default::default() };
    let group = wire.ask(request).await.groups.remove(0);
    (group.error_code, group.topics[0].partitions[0].committed_offset)
}

async fn is_subscribed(cluster: &Cluster, group: &str, topic: &str) -> bool {
    let (id, name) =
        (cluster.topic_id(topic).await, SubscriptionName::parse(group).expect("a name"));
    cluster.broker().access().cached_subscription(id, &name).is_some()
}

fn has_peer(side: &Side) -> bool {
    let pairing = side.access.cached_pairings().get(&side.names[0]);
    pairing.is_some_and(|it| it.has_peer())
}

/// Gives the groups `classic` and `consumer` a member of that protocol, which reads [`TOPIC`]. Returns their next heartbeats.
async fn join_both(wire: &mut Wire) -> (HeartbeatRequest, ConsumerGroupHeartbeatRequest) {
    let metadata = [&[0, 0, 0, 0, 0, 1, 0, TOPIC.len() as u8], TOPIC.as_bytes()].concat().into();
    let join = JoinGroupRequest {
        group_id: "classic".into(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        group_instance_id: Some("a".into()),
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata }],
        ..Default::default()
    };
    let joined = wire.ask(join).await;
    assert_eq!(joined.error_code, Code::NONE);
    let classic = HeartbeatRequest {
        group_id: "classic".into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        group_instance_id: Some("a".into()),
    };
    let heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: "consumer".into(),
        member_id: "a".into(),
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(wire.ask(heartbeat.clone()).await.error_code, Code::NONE);
    (classic, heartbeat)
}

async fn listed(wire: &mut Wire) -> Vec<String> {
    let groups = wire.ask(ListGroupsRequest::default()).await.groups;
    groups.into_iter().map(|group| group.group_id).collect()
}

#[tokio::test]
async fn a_group_without_a_commit_skips_no_copied_message_after_a_forced_promotion() {
    let mut regions = Regions::start_as(|settings| listens(&mut settings.broker)).await;
    for topic in [TOPIC, OUTPUT] {
        regions.east.client().await.topic(topic, 1).await;
    }
    let mut wire = Wire::to(regions.east.broker()).await;
    let (classic, consumer) = join_both(&mut wire).await;
    Box::pin(regions.pair()).await;
    // These members are older than the mirror, so they do not ask for offsets again.
    eventually("their heartbeats reserve subscriptions", async || {
        let mut wire = Wire::to(regions.east.broker()).await;
        wire.ask(classic.clone()).await;
        wire.ask(consumer.clone()).await;
        is_subscribed(&regions.east, "classic", TOPIC).await
            && is_subscribed(&regions.east, "consumer", TOPIC).await
    })
    .await;
    for group in ["classic", "consumer"] {
        assert_eq!(wire.committed(group, TOPIC, 0).await, NO_OFFSET, "{group}");
        assert!(!is_subscribed(&regions.east, group, OUTPUT).await, "{group}");
    }
    assert_eq!(wire.committed("assigned", TOPIC, 0).await, NO_OFFSET);
    assert_eq!(stable_offset(&mut wire, "stable", TOPIC).await, NO_OFFSET);
    publish(&regions.east, 3).await;
    eventually("they are copied", async || offsets(&regions.west, TOPIC).await.contains(&0)).await;
    regions.east.kill().await;
    force(&regions.west).await;

    let mut wire = Wire::to(regions.west.broker()).await;
    for group in ["classic", "consumer", "assigned", "stable"] {
        assert_eq!(wire.committed(group, TOPIC, 0).await, (Code::NONE, 0), "{group}");
    }
}

#[tokio::test]
async fn a_read_of_offsets_subscribes_only_a_consumer_and_only_with_a_standby() {
    let cluster = Cluster::start_with(listens).await;
    let (side, mut wire) = (Side::of(&cluster, 1).await, Wire::to(cluster.broker()).await);
    eventually("it has a standby", async || has_peer(&side)).await;
    let mut monitor = Wire::to(cluster.broker()).await;
    assert!(listed(&mut monitor).await.is_empty());
    assert_eq!(monitor.committed("g", "t", 0).await, NO_OFFSET);
    assert!(!is_subscribed(&cluster, "g", types::TOPIC).await);
    for topic in ["missing", "t"] {
        assert_eq!(stable_offset(&mut wire, "g", topic).await, NO_OFFSET);
    }
    assert!(is_subscribed(&cluster, "g", types::TOPIC).await);
    let deleted = wire.ask(DeleteGroupsRequest { groups_names: vec!["g".into()] }).await;
    assert_eq!(deleted.results[0].error_code, Code::NONE);
    eventually("it is deleted", async || !is_subscribed(&cluster, "g", types::TOPIC).await).await;

    side.change(|it| it.peer_cluster_id.clear()).await;
    eventually("it has none", async || !has_peer(&side)).await;
    assert_eq!(stable_offset(&mut wire, "g", "t").await, NO_OFFSET);
    assert!(!is_subscribed(&cluster, "g", types::TOPIC).await);
}

#[tokio::test]
async fn a_reserved_subscription_is_listed_as_a_group_from_its_first_commit() {
    let cluster = Cluster::start_with(listens).await;
    let (side, mut wire) = (Side::of(&cluster, 1).await, Wire::to(cluster.broker()).await);
    eventually("it has a standby", async || has_peer(&side)).await;
    assert_eq!(wire.committed("g", "t", 0).await, NO_OFFSET);
    eventually("it is reserved", async || is_subscribed(&cluster, "g", types::TOPIC).await).await;
    assert!(listed(&mut wire).await.is_empty());
    assert_eq!(wire.commit("g", "t", 0, 0).await, Code::NONE);
    let is_listed = async || listed(&mut Wire::to(cluster.broker()).await).await == ["g"];
    eventually("it is listed", is_listed).await;
}

#[tokio::test]
async fn creating_a_reserved_subscription_makes_it_an_ordinary_one() {
    let cluster = Cluster::start_with(listens).await;
    let (side, mut wire) = (Side::of(&cluster, 1).await, Wire::to(cluster.broker()).await);
    eventually("it has a standby", async || has_peer(&side)).await;
    assert_eq!(wire.committed("g", "t", 0).await, NO_OFFSET);
    let (id, name) =
        (cluster.topic_id(types::TOPIC).await, SubscriptionName::parse("g").expect("a name"));
    let is_reserved = || side.access.cached_subscription(id, &name).map(|it| it.is_reserved());
    eventually("it is reserved", async || is_reserved() == Some(true)).await;
    let r#type = SubscriptionType::Failover.into();
    let request = CreateSubscriptionRequest {
        topic: types::TOPIC.into(),
        name: "g".into(),
        start: SubscriptionStart::Earliest.into(),
        settings: Some(SubscriptionSettings { r#type, ..Default::default() }),
        queue: None,
    };
    cluster.client().await.admin().create_subscription(request).await.expect("created");
    eventually("it is an ordinary one", async || is_reserved() == Some(false)).await;
}

#[tokio::test]
async fn a_consumer_starts_at_the_limit_of_subscriptions() {
    let cluster = Cluster::start_with(|config| {
        listens(config);
        config.limits.subscriptions_max = 1;
    })
    .await;
    let (side, mut wire) = (Side::of(&cluster, 1).await, Wire::to(cluster.broker()).await);
    eventually("it has a standby", async || has_peer(&side)).await;
    for group in ["first", "second"] {
        assert_eq!(stable_offset(&mut wire, group, "t").await, NO_OFFSET);
    }
    assert!(!is_subscribed(&cluster, "second", types::TOPIC).await);
}
