//! Two brokers: by their own addresses, and behind one.

use std::{collections::BTreeMap, time::Duration};

use geminga_broker::config::ListenerAddressing;
use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::{ids::SegmentId, storage::v1 as stored};
use prost::Message;
use tokio::{net::TcpListener, time::Instant};

use super::*;
use crate::{
    harness::{Client, Cluster, Pair, Settings, eventually},
    newer::set_level,
};

pub(crate) fn front(config: &mut BrokerConfig) {
    let (addressing, advertise) = (ListenerAddressing::Front, Some("front.example:9092".into()));
    config.set_listener(ListenerConfig { addressing, advertise, ..listener() });
}

async fn metadata(wire: &mut Wire) -> MetadataResponse {
    wire.ask(MetadataRequest {
        topics: Some(vec![MetadataTopic { name: Some("t".into()), topic_id: 0 }]),
        ..Default::default()
    })
    .await
}

#[tokio::test]
async fn a_standby_names_no_broker_asks_for_a_new_bootstrap_and_then_hangs_up() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 1, &[]).await;
    crate::protocols::standby::set_standby(&cluster, true).await;
    let answered = metadata(&mut wire).await;
    assert_eq!((answered.error_code, answered.brokers.len()), (Code::REBOOTSTRAP_REQUIRED, 0));
    assert_eq!(answered.topics[0].error_code, Code::LEADER_NOT_AVAILABLE);
    wire.send(&MetadataRequest::default()).await;
    assert!(wire.receive::<MetadataRequest>().await.is_none());
}

#[tokio::test]
async fn a_client_is_sent_to_the_owner_and_to_the_coordinator() {
    let pair = Pair::start(listens).await;
    let (mut here, mut there) =
        (Wire::to(pair.cluster.broker()).await, Wire::to(&pair.other).await);
    here.create("t", 16, &[]).await;
    let index = pair.segment_of_other("public/default/t").await.cast_signed();
    let answered = metadata(&mut here).await;
    let leader = answered
        .brokers
        .iter()
        .find(|node| node.node_id == answered.topics[0].partitions[index as usize].leader_id);
    assert_eq!(
        leader.map(|node| node.port),
        pair.other.kafka_address().map(|address| address.port().into())
    );
    assert_eq!(here.produce("t", index, plain(&["x"])).await.0, Code::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(there.produce("t", index, plain(&["x"])).await, (Code::NONE, 0));
    let mut codes = [here.commit("g", "t", index, 1).await, there.commit("g", "t", index, 1).await];
    codes.sort_unstable();
    assert_eq!(codes, [Code::NONE, Code::NOT_COORDINATOR]);
}

#[tokio::test]
async fn a_client_that_stays_with_the_wrong_broker_is_relayed() {
    let pair = Pair::start(listens).await;
    let mut stuck = Wire::to(pair.cluster.broker()).await;
    stuck.create("t", 16, &[]).await;
    let index = pair.segment_of_other("public/default/t").await.cast_signed();
    let stuck = tokio::sync::Mutex::new(stuck);
    eventually("it writes and reads", async || {
        let mut wire = stuck.lock().await;
        wire.produce("t", index, batch(Some(0), &["x"], Compression::None)).await;
        let fetched = wire.fetch("t", index, 0).await;
        fetched.error_code == Code::NONE && values(&fetched).len() == 1
    })
    .await;
    let mut other = Wire::to(pair.cluster.broker()).await;
    assert_eq!(other.produce("t", index, plain(&["y"])).await.0, Code::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(other.fetch("t", index, 0).await.error_code, Code::NOT_LEADER_OR_FOLLOWER);
}

#[tokio::test]
async fn behind_a_front_any_broker_serves_every_partition_and_group_in_order() {
    let pair = Pair::start(front).await;
    let (mut here, mut there) =
        (Wire::to(pair.cluster.broker()).await, Wire::to(&pair.other).await);
    here.create("t", 16, &[]).await;
    assert_eq!(
        metadata(&mut there).await.brokers.iter().map(|node| &*node.host).collect::<Vec<_>>(),
        ["front.example"]
    );
    let sends = || (0..5).flat_map(|sequence| (0..16).map(move |index| (index, sequence)));
    for (index, sequence) in sends() {
        here.send(&produce("t", index, batch(Some(sequence), &["x"], Compression::None))).await;
    }
    for (_, sequence) in sends() {
        assert_eq!(here.produced().await, (Code::NONE, sequence.into()));
    }
    let from = |offset| (0..16).map(|index| (index, offset)).collect::<Vec<_>>();
    let fetched = there.ask(fetch("t", &from(0), 0)).await.responses.remove(0).partitions;
    assert_eq!(
        fetched.iter().map(|partition| values(partition).len()).collect::<Vec<_>>(),
        [5; 16]
    );

    here.send(&fetch("t", &from(5), 30_000)).await;
    there
        .produce(
            "t",
            pair.segment_of_other("public/default/t").await.cast_signed(),
            plain(&["late"]),
        )
        .await;
    let fetched =
        here.receive::<FetchRequest>().await.expect("answered").responses.remove(0).partitions;
    assert_eq!(
        (fetched.len(), fetched.iter().flat_map(values).collect()),
        (16, vec![(5, "late".to_owned())])
    );

    for group in 0..8 {
        assert_eq!(here.commit(&format!("g{group}"), "t", 0, 1).await, Code::NONE);
    }
    eventually("all groups are listed", async || {
        Wire::to(&pair.other).await.ask(ListGroupsRequest::default()).await.groups.len() == 8
    })
    .await;
}

#[tokio::test]
async fn while_the_listener_is_rolled_out_a_broker_stands_in_for_one_without_it() {
    let cluster = Cluster::start_with(listens).await;
    let (other, _segments) = cluster.another_broker("broker-1", |_| {}).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 16, &[]).await;
    let placed = async |broker| {
        Client::of(broker)
            .await
            .placed("public/default/t")
            .await
            .iter()
            .position(|id| id == "broker-1")
    };
    eventually("the other is seen", async || {
        placed(cluster.broker()).await.is_some() && placed(&other).await.is_some()
    })
    .await;
    let (index, answered) = (placed(&other).await.expect("seen"), metadata(&mut wire).await);
    assert_eq!(
        (answered.brokers.len(), answered.topics[0].partitions[index].leader_id),
        (1, answered.brokers[0].node_id)
    );
    assert_eq!(wire.produce("t", index as i32, plain(&["x"])).await, (Code::NONE, 0));
    assert_eq!(values(&wire.fetch("t", index as i32, 0).await), [(0, "x".to_owned())]);
}

#[tokio::test]
async fn a_batch_that_an_older_owner_could_not_decode_is_refused_for_good() {
    let held = |settings: &mut Settings| {
        let config = &mut settings.broker;
        front(config);
        (config.feature_level_max, config.kafka.message_bytes) = (10, 10 << 20);
    };
    let mut cluster = Cluster::start_as(held).await;
    cluster.kill().await;
    set_level(&cluster, 10).await;
    cluster.start_broker(held).await;
    let (other, other_segments) = cluster.another_broker("broker-1", held).await;
    let pair = Pair { cluster, other, other_segments };
    pair.both_see_both().await;
    let mut wire = Wire::to(pair.cluster.broker()).await;
    wire.create("t", 16, &[]).await;
    let index = pair.segment_of_other("public/default/t").await.cast_signed();
    let mut answer = wire.ask(produce("t", index, plain(&[&*"x".repeat(3 << 20); 3]))).await;
    let answer = answer.responses.remove(0).partition_responses.remove(0);
    assert_eq!(answer.error_code, Code::MESSAGE_TOO_LARGE);
    assert!(answer.error_message.is_some_and(|why| why.contains("brokers relay at most")));
    assert_eq!(wire.produce("t", index, plain(&["small"])).await, (Code::NONE, 0));
}

#[tokio::test]
async fn a_fetch_gives_up_only_on_a_silent_owner_and_only_after_its_maximum_wait() {
    const TOPIC: &str = "public/default/t";
    let pair = Pair::start(front).await;
    let (store, broker) = (&pair.cluster.store, pair.cluster.broker());
    let mut wire = Wire::to(broker).await;
    wire.create("t", 32, &[]).await;
    let (topic, mut of_other) = (pair.cluster.topic_id(TOPIC).await, BTreeMap::new());
    for (segment, owner) in (0_u32..).zip(pair.cluster.client().await.placed(TOPIC).await) {
        if owner == "broker-1" {
            of_other.insert(SegmentId { topic, segment }.bundle(1_024), segment.cast_signed());
        }
    }
    let [live, older, frozen] = [(); 3].map(|()| of_other.pop_first().expect("it has a share"));
    for (_, index) in [live, older, frozen] {
        assert_eq!(wire.produce("t", index, plain(&["x"])).await, (Code::NONE, 0));
    }

    // These are never heard, so they keep their lease. The first one makes the live owner's address count as silent.
    let lease = Some(store.grant_lease(10 * TIMEOUT).await.expect("granted"));
    let found = store.get(&keys::broker("broker-1")).await.expect("read").1.expect("registered");
    let mut never_accepting = Vec::new();
    for (name, heartbeat_ms, bundle) in
        [("alias", 1, None), ("older", 0, Some(older.0)), ("frozen", 1, Some(frozen.0))]
    {
        let mut fake = stored::Broker::decode(found.value.clone()).expect("sound");
        (fake.instance, fake.heartbeat_ms, fake.draining) = (name.into(), heartbeat_ms, true);
        fake.own_address.clear();
        let mut txn = Txn::new();
        if let Some(key) = bundle.map(keys::owner) {
            let socket = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            fake.address = socket.local_addr().expect("bound").to_string();
            never_accepting.push(socket);
            let claimed = store.get(&key).await.expect("read").1.expect("claimed");
            let mut claim = stored::Claim::decode(claimed.value).expect("sound");
            (claim.broker, claim.instance) = (name.into(), name.into());
            claim.address.clone_from(&fake.address);
            txn = txn.then(Op::Put { key, value: claim.encode_to_vec().into(), lease });
        }
        let (key, value) = (keys::broker(name), fake.encode_to_vec().into());
        store.txn(txn.then(Op::Put { key, value, lease })).await.expect("stored");
    }
    let gives_up = async || {
        let (mut wire, began) = (Wire::to(broker).await, Instant::now());
        let answer = wire.ask(fetch("t", &[(frozen.1, 0)], 300)).await;
        answer.responses[0].partitions[0].error_code == Code::NOT_LEADER_OR_FOLLOWER
            && began.elapsed() >= Duration::from_millis(300)
    };
    // Twice the time limit of a read is longer than this wait.
    eventually("it gives up twice", async || gives_up().await && gives_up().await).await;

    let mut waiting = Wire::to(broker).await;
    waiting.send(&fetch("t", &[(older.1, 0)], 0)).await;
    assert!(gives_up().await);
    assert!(waiting.0.try_read(&mut [0]).is_err(), "an owner without heartbeats is never silent");
    let answer = wire.ask(fetch("t", &[(live.1, 0)], 30_000)).await;
    assert_eq!(values(&answer.responses[0].partitions[0]), [(0, "x".to_owned())]);
}
