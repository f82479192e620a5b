//! A Kafka group that has not committed yet (SB4, SB8).

use std::time::Duration;

use geminga_kafka_protocol::{
    Code,
    messages::{
        ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, DeleteRecordsPartition,
        DeleteRecordsRequest, DeleteRecordsTopic, HeartbeatRequest, JoinGroupRequest,
        ListGroupsRequest, OffsetFetchGroup, OffsetFetchRequest, Protocol, TopicIndexes,
    },
};
use geminga_proto::{
    admin::v1::CreateSubscriptionRequest,
    names::{NamespaceName, SubscriptionName},
    storage::v1::{Pairing, pairing::Term},
    v1::{SubscriptionSettings, SubscriptionStart, SubscriptionType},
};
use geminga_runtime::clock::{Clock, SystemClock};

use super::{
    NAMESPACE, Regions, TOPIC, caught_up, force,
    mirrors::{OUTPUT, offsets, publish},
    owners::Side,
};
use crate::{
    harness::{Cluster, Pair, Settings, eventually},
    kafka::{Wire, front::front, listens},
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

/// The code and the offset of each partition in the answer. Without `partitions` the request names no topic.
async fn offsets_of(wire: &mut Wire, group: &str, partitions: Option<i32>) -> Vec<(Code, i64)> {
    let named =
        |count| vec![TopicIndexes { name: "t".into(), partition_indexes: (0..count).collect() }];
    let topics = partitions.map(named);
    let groups = vec![OffsetFetchGroup { group_id: group.into(), topics, ..Default::default() }];
    let group =
        wire.ask(OffsetFetchRequest { groups, ..Default::default() }).await.groups.remove(0);
    let partitions = group.topics.into_iter().flat_map(|topic| topic.partitions);
    partitions.map(|one| (one.error_code, one.committed_offset)).collect()
}

async fn is_subscribed(cluster: &Cluster, group: &str, topic: &str) -> bool {
    let (id, name) =
        (cluster.topic_id(topic).await, SubscriptionName::parse(group).expect("a name"));
    cluster.broker().access().cached_subscription(id, &name).is_some()
}

/// Lists of groups and of their offsets cover only the client's own namespace.
fn serves_the_namespace(settings: &mut Settings) {
    listens(&mut settings.broker);
    settings.broker.kafka.namespace = NamespaceName::parse(NAMESPACE).expect("a name");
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
    let mut regions = Regions::start_as(serves_the_namespace).await;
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
        // Such a request gets only stored offsets, as members do.
        let is_stored = async || {
            let mut wire = Wire::to(regions.west.broker()).await;
            offsets_of(&mut wire, group, None).await == [(Code::NONE, 0)]
        };
        eventually("the offset is stored", is_stored).await;
    }
}

#[tokio::test]
async fn a_consumer_without_a_reservation_skips_no_copied_message_after_a_forced_promotion() {
    let mut regions = Regions::start_as(serves_the_namespace).await;
    for topic in [TOPIC, OUTPUT] {
        regions.east.client().await.topic(topic, 1).await;
    }
    let mut wire = Wire::to(regions.east.broker()).await;
    for group in ["older", "of-two-topics"] {
        assert_eq!(wire.committed(group, TOPIC, 0).await, NO_OFFSET);
    }
    assert_eq!(wire.commit("of-two-topics", OUTPUT, 0, 0).await, Code::NONE);
    Box::pin(regions.pair()).await;
    let mut wire = Wire::to(regions.east.broker()).await;
    listed(&mut wire).await;
    assert_eq!(wire.committed("listing", TOPIC, 0).await, NO_OFFSET);
    publish(&regions.east, 3).await;
    caught_up(&regions.west).await;
    regions.east.kill().await;
    force(&regions.west).await;

    let mut wire = Wire::to(regions.west.broker()).await;
    assert_eq!(stable_offset(&mut wire, "older", TOPIC).await, (Code::NONE, 0));
    for group in ["older", "of-two-topics"] {
        assert_eq!(wire.committed(group, TOPIC, 0).await, (Code::NONE, 0), "{group}");
    }
    assert_eq!(wire.committed("older", TOPIC, 1).await, NO_OFFSET, "no such partition");
    assert_eq!(wire.committed("older", "public/dr/missing", 0).await, NO_OFFSET);
    assert_eq!(wire.commit("older", TOPIC, 0, 2).await, Code::NONE);
    assert_eq!(wire.committed("older", TOPIC, 0).await, (Code::NONE, 2));
    regions.west.client().await.topic("public/dr/new", 1).await;
    assert_eq!(wire.committed("older", "public/dr/new", 0).await, NO_OFFSET);

    assert_eq!(listed(&mut wire).await, ["of-two-topics", "older"]);
    assert_eq!(wire.committed("listing", TOPIC, 0).await, (Code::NONE, 0));
    assert_eq!(wire.committed("of-two-topics", TOPIC, 0).await, NO_OFFSET, "for a lag monitor");
}

#[tokio::test]
async fn a_consumer_that_the_log_start_overtakes_is_not_reset_while_copied_messages_are_left() {
    let mut regions = Regions::start_as(serves_the_namespace).await;
    regions.east.client().await.topic(TOPIC, 1).await;
    Box::pin(regions.pair()).await;
    publish(&regions.east, 3).await;
    caught_up(&regions.west).await;
    regions.east.kill().await;
    force(&regions.west).await;

    let mut wire = Wire::to(regions.west.broker()).await;
    assert_eq!(wire.committed("g", TOPIC, 0).await, (Code::NONE, 0));
    for (offset, expected) in [(2, (Code::NONE, true)), (3, (Code::OFFSET_OUT_OF_RANGE, false))] {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: TOPIC.into(), partitions }];
        let deleted = wire.ask(DeleteRecordsRequest { topics, timeout_ms: 0 }).await;
        assert_eq!(deleted.topics[0].partitions[0].low_watermark, offset);
        let fetched = wire.fetch(TOPIC, 0, 0).await;
        let has_records = !fetched.records.0.concat().is_empty();
        assert_eq!((fetched.error_code, has_records), expected, "deleted below {offset}");
    }
}

fn promote_and_remove_the_mirror(pairing: &mut Pairing) {
    pairing.terms.push(Term { id: 1, at_ms: SystemClock.now().0 });
    pairing.peer_cluster_id.clear();
}

/// Whether each of 16 partitions has an offset.
fn are_given(offsets: &[(Code, i64)]) -> bool {
    offsets.len() == 16 && offsets.iter().all(|(code, offset)| *code == Code::NONE && *offset >= 0)
}

#[tokio::test]
async fn behind_a_front_only_groups_without_members_get_the_oldest_offset() {
    let pair = Pair::start(front).await;
    let side = Side::of(&pair.cluster, 16).await;
    join_both(&mut Wire::to(pair.cluster.broker()).await).await;
    side.change(promote_and_remove_the_mirror).await;
    let brokers = [pair.cluster.broker(), &pair.other];
    for broker in brokers {
        eventually("it gets the oldest offsets", async || {
            are_given(&offsets_of(&mut Wire::to(broker).await, "assigned", Some(16)).await)
        })
        .await;
    }
    for broker in brokers {
        for group in ["classic", "consumer"] {
            assert_eq!(Wire::to(broker).await.committed(group, "t", 0).await, NO_OFFSET, "{group}");
        }
    }
}

#[tokio::test]
async fn the_coordinator_gives_the_oldest_offsets_of_all_owners_and_the_others_refuse_each_partition()
 {
    let pair = Pair::start(listens).await;
    let side = Side::of(&pair.cluster, 16).await;
    side.change(promote_and_remove_the_mirror).await;
    eventually("only the coordinator answers", async || {
        let mut answers = Vec::new();
        for broker in [pair.cluster.broker(), &pair.other] {
            answers.push(offsets_of(&mut Wire::to(broker).await, "g", Some(16)).await);
        }
        answers.iter().any(|offsets| are_given(offsets))
            && answers.contains(&vec![(Code::NOT_COORDINATOR, -1); 16])
    })
    .await;
}

#[tokio::test]
async fn behind_a_front_a_monitor_reserves_nothing() {
    let pair = Pair::start(front).await;
    let side = Side::of(&pair.cluster, 1).await;
    for broker in [pair.cluster.broker(), &pair.other] {
        let has_standby = async || broker.access().cached_pairings().get(&side.names[0]).is_some();
        eventually("it has a standby", has_standby).await;
    }
    for broker in [pair.cluster.broker(), &pair.other] {
        let mut monitor = Wire::to(broker).await;
        listed(&mut monitor).await;
        assert_eq!(stable_offset(&mut monitor, "g", "t").await, NO_OFFSET);
    }
    // Its subscription reaches the cache after any of `g`.
    let mut wire = Wire::to(pair.cluster.broker()).await;
    assert_eq!(stable_offset(&mut wire, "marker", "t").await, NO_OFFSET);
    let is_reserved = async || is_subscribed(&pair.cluster, "marker", types::TOPIC).await;
    eventually("a consumer reserves", is_reserved).await;
    assert!(!is_subscribed(&pair.cluster, "g", types::TOPIC).await);
}

#[tokio::test]
async fn the_oldest_offset_is_given_only_within_the_retention_of_offsets() {
    let cluster = Cluster::start_with(|config| {
        listens(config);
        config.kafka.expires = Duration::from_millis(800);
    })
    .await;
    let side = Side::of(&cluster, 1).await;
    eventually("it has a standby", async || has_peer(&side)).await;
    side.change(promote_and_remove_the_mirror).await;
    eventually("it is promoted", async || !has_peer(&side)).await;
    let has_none =
        async || Wire::to(cluster.broker()).await.committed("g", "t", 0).await == NO_OFFSET;
    eventually("it has no offset", has_none).await;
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
