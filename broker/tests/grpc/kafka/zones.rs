//! Consumers that name their zone (KIP-392), on partition 0 of the topic `t`.

use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::storage::v1::Available;
use prost::Message;

use super::{
    sessions::{Fetcher, LONG_MS, texts},
    transactions::{MARKER, Transactional},
    *,
};
use crate::harness::{Cluster, Pair, Settings, eventually};

/// Two brokers and three bookies, each in the zone of its number.
struct Zones {
    pair: Pair,
    /// The number of the broker that does not own the partition.
    near: usize,
    /// The partition's replicas.
    nodes: Vec<i32>,
}

fn in_zone(zone: usize) -> impl FnOnce(&mut Settings) {
    move |settings: &mut Settings| {
        listens(&mut settings.broker);
        settings.ledgers.zone = zone.to_string();
    }
}

impl Zones {
    async fn start() -> Self {
        let cluster = Cluster::start_as(in_zone(0)).await;
        for zone in 0..3 {
            let key = keys::available(&format!("b{}", zone + 1));
            let found = cluster.store.get(&key).await.expect("read").1.expect("registered");
            let value = Available {
                zone: zone.to_string(),
                ..Available::decode(found.value).expect("sound")
            };
            cluster
                .store
                .txn(Txn::new().then(Op::put(key, value.encode_to_vec())))
                .await
                .expect("stored");
        }
        let (other, other_segments) = cluster.another_broker("broker-1", in_zone(1)).await;
        let pair = Pair { cluster, other, other_segments };
        pair.both_see_both().await;
        let mut wire = Wire::to(pair.cluster.broker()).await;
        // The first broker's ledgers make it read the bookies' zones again.
        for index in 0..16 {
            wire.produce("both", index, plain(&["x"])).await;
        }
        wire.create("t", 1, &[]).await;
        let topics = Some(vec![MetadataTopic { name: Some("t".into()), topic_id: 0 }]);
        let mut found = wire.ask(MetadataRequest { topics, ..Default::default() }).await;
        let nodes = found.topics.remove(0).partitions.remove(0).replica_nodes;
        let follower = found.brokers.into_iter().find(|node| node.node_id == nodes[1]);
        let near = follower.and_then(|node| node.rack).expect("a rack").parse().expect("a number");
        Self { pair, near, nodes }
    }

    fn broker(&self, number: usize) -> &Broker {
        [self.pair.cluster.broker(), &self.pair.other][number]
    }

    fn owner(&self) -> &Broker {
        self.broker(1 - self.near)
    }

    /// A consumer in the follower's zone.
    async fn fetcher(&self, broker: &Broker) -> Fetcher {
        let mut fetcher = Fetcher::new(Wire::to(broker).await, [0]);
        fetcher.request.rack_id = self.near.to_string();
        fetcher
    }
}

#[tokio::test]
async fn ten_consumers_share_one_read_from_their_zones_bookie_and_no_record_crosses_zones() {
    const BYTES: u64 = 16 << 10;
    let zones = Zones::start().await;
    let (cluster, mut wire) = (&zones.pair.cluster, Wire::to(zones.owner()).await);
    let mut fetchers = Vec::new();
    for _ in 0..10 {
        let mut fetcher = zones.fetcher(zones.broker(zones.near)).await;
        fetcher.settle().await;
        fetchers.push(fetcher);
    }
    for n in 0..10 {
        let value = n.to_string().repeat(BYTES as usize);
        for fetcher in &mut fetchers {
            fetcher.send(LONG_MS).await;
        }
        wire.produce("t", 0, plain(&[&value])).await;
        for fetcher in &mut fetchers {
            assert!(texts(&fetcher.receive().await) == [value.as_str()]);
        }
    }
    let near = cluster.bookies[zones.near].bytes_read();
    let far = cluster.bookies.iter().map(|bookie| bookie.bytes_read()).sum::<u64>() - near;
    let relayed = cluster.metric("geminga_broker_relayed_bytes_total");
    assert!(
        near < 12 * BYTES && relayed > 0 && far + relayed < 2 * BYTES,
        "{near}, {far}, {relayed}"
    );
}

#[tokio::test]
async fn the_broker_reports_the_replication_factor_that_a_new_topic_gets() {
    let zones = Zones::start().await;
    let resources = vec![ConfigResource {
        resource_type: 4,
        resource_name: zones.nodes[0].to_string(),
        configuration_keys: Some(vec!["default.replication.factor".into()]),
    }];
    let mut wire = Wire::to(zones.owner()).await;
    let described = wire.ask(DescribeConfigsRequest { resources, ..Default::default() }).await;
    let reported = described.results[0].configs[0].value.as_deref();
    let topics = vec![NewTopic {
        name: "default".into(),
        num_partitions: 1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: Vec::new(),
    }];
    let created = wire.ask(CreateTopicsRequest { topics, ..Default::default() }).await;
    assert_eq!((reported, created.topics[0].replication_factor), (Some("2"), 2));
}

#[tokio::test]
async fn the_owner_checks_the_offset_redirects_and_serves_a_consumer_that_comes_back() {
    let zones = Zones::start().await;
    Wire::to(zones.owner()).await.produce("t", 0, plain(&["a"])).await;
    let mut fetcher = zones.fetcher(zones.owner()).await;
    for (offset, expected) in [
        (2, (Code::OFFSET_OUT_OF_RANGE, -1, 0)),
        (0, (Code::NONE, zones.nodes[1], 0)),
        (0, (Code::NONE, -1, 1)),
    ] {
        fetcher.changed.insert(0, offset);
        let answer = fetcher.poll(LONG_MS).await.remove(0);
        assert_eq!(
            (answer.error_code, answer.preferred_read_replica, values(&answer).len()),
            expected
        );
    }
    for zone in [1 - zones.near, 2] {
        let mut fetcher = zones.fetcher(zones.owner()).await;
        fetcher.request.rack_id = zone.to_string();
        assert_eq!(texts(&fetcher.poll(LONG_MS).await), ["a"]);

        let mut outdated = zones.fetcher(zones.broker(zones.near)).await;
        outdated.request.rack_id = zone.to_string();
        let answer = outdated.poll(LONG_MS).await.remove(0);
        assert_eq!(
            (answer.error_code, answer.preferred_read_replica),
            (Code::NOT_LEADER_OR_FOLLOWER, -1)
        );
    }
}

#[tokio::test]
async fn a_follower_gives_what_the_owner_gives_even_without_its_bookie_or_sends_the_consumer_back()
{
    let zones = Zones::start().await;
    let (cluster, large) = (&zones.pair.cluster, "x".repeat(1_000));
    let mut fetcher = zones.fetcher(zones.broker(zones.near)).await;
    fetcher.settle().await;
    let mut producer = Transactional::init(zones.owner(), "id").await;
    for commits in [true, false, true, true] {
        producer.transact(&[&large], commits).await;
    }
    producer.send(&[&large]).await;
    cluster.bookies[zones.near].lose_entries();
    super::transactions::stable_at(zones.owner(), 0, 4).await;
    let large = large.as_str();
    fetcher.request.isolation_level = 1;
    assert_eq!(texts(&fetcher.poll(LONG_MS).await), [large, MARKER, large, large]);
    assert!(cluster.metric("geminga_broker_kafka_follower_bytes_total") > 3_000);

    cluster.lose_all_copies();
    fetcher.request.isolation_level = 0;
    let answer = fetcher.poll(LONG_MS).await.remove(0);
    assert_eq!(
        (answer.error_code, answer.preferred_read_replica, answer.records.bytes()),
        (Code::NOT_LEADER_OR_FOLLOWER, zones.nodes[0], 0)
    );
}

#[tokio::test]
async fn a_consumer_can_stay_with_its_follower_when_the_zone_gets_another_broker() {
    let zones = Zones::start().await;
    Wire::to(zones.owner()).await.produce("t", 0, plain(&["a"])).await;
    let (added, _tasks) = zones.pair.cluster.another_broker("broker-2", in_zone(zones.near)).await;
    eventually("the follower sees it", async || {
        let mut wire = Wire::to(zones.broker(zones.near)).await;
        wire.ask(MetadataRequest::default()).await.brokers.len() == 3
    })
    .await;
    for broker in [zones.broker(zones.near), &added] {
        eventually("it serves", async || {
            let answers = zones.fetcher(broker).await.poll(LONG_MS).await;
            answers[0].error_code == Code::NONE && texts(&answers) == ["a"]
        })
        .await;
    }
}
