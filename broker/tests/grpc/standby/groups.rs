//! A Kafka group that has not committed yet (SB4, SB8).

use geminga_kafka_protocol::{
    Code,
    messages::{
        ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, JoinGroupRequest, OffsetFetchGroup,
        OffsetFetchRequest, Protocol, TopicIndexes,
    },
};
use geminga_proto::names::SubscriptionName;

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
    pairing.is_some_and(|it| !it.peer_cluster_id.is_empty())
}

/// Gives the groups `classic` and `consumer` a member of that protocol, which reads [`TOPIC`].
async fn join_both(wire: &mut Wire) {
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
    assert_eq!(wire.ask(join).await.error_code, Code::NONE);
    let heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: "consumer".into(),
        member_id: "a".into(),
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(wire.ask(heartbeat).await.error_code, Code::NONE);
}

#[tokio::test]
async fn a_group_without_a_commit_skips_no_copied_message_after_a_forced_promotion() {
    let mut regions = Regions::start_as(|settings| listens(&mut settings.broker)).await;
    for topic in [TOPIC, OUTPUT] {
        regions.east.client().await.topic(topic, 1).await;
    }
    Box::pin(regions.pair()).await;
    let mut wire = Wire::to(regions.east.broker()).await;
    join_both(&mut wire).await;
    for group in ["classic", "consumer"] {
        for topic in [TOPIC, OUTPUT] {
            assert_eq!(wire.committed(group, topic, 0).await, NO_OFFSET, "{group}");
        }
        assert!(!is_subscribed(&regions.east, group, OUTPUT).await, "{group}");
    }
    assert_eq!(stable_offset(&mut wire, "assigned", TOPIC).await, NO_OFFSET);
    publish(&regions.east, 3).await;
    eventually("they are copied", async || offsets(&regions.west, TOPIC).await.contains(&0)).await;
    regions.east.kill().await;
    force(&regions.west).await;

    let mut wire = Wire::to(regions.west.broker()).await;
    for group in ["classic", "consumer", "assigned"] {
        assert_eq!(wire.committed(group, TOPIC, 0).await, (Code::NONE, 0), "{group}");
    }
}

#[tokio::test]
async fn a_read_of_offsets_subscribes_only_a_consumer_and_only_with_a_standby() {
    let cluster = Cluster::start_with(listens).await;
    let (side, mut wire) = (Side::of(&cluster, 1).await, Wire::to(cluster.broker()).await);
    eventually("it has a standby", async || has_peer(&side)).await;
    assert_eq!(wire.committed("g", "t", 0).await, NO_OFFSET);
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
