//! The reads of an idle broker from the metadata store. After the setup the tests run in virtual time.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use geminga_metadata::{Key, KeyValue, MetadataStore, Op, Txn, keys};
use geminga_proto::{
    ids::{Bundle, SegmentId},
    names::SubscriptionName,
    storage::v1::Claim,
};
use prost::Message;
use tokio::time::{pause, sleep};

use crate::harness::{Cluster, open_consume};

const TOPIC: &str = "public/default/t";
const BUNDLES: u32 = 1_024;

/// A broker that has loaded one segment.
async fn with_segment() -> (Cluster, SegmentId) {
    load_segment(Cluster::start().await).await
}

async fn load_segment(cluster: Cluster) -> (Cluster, SegmentId) {
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    client.producer(TOPIC).await.publish(1, "one").await;
    let topic = cluster.topic_id(TOPIC).await;
    pause();
    sleep(Duration::from_secs(5)).await;
    (cluster, SegmentId { topic, segment: 0 })
}

async fn get(cluster: &Cluster, key: &Key) -> Option<KeyValue> {
    cluster.store.get(key).await.expect("the store answers").1
}

async fn apply(cluster: &Cluster, op: Op) {
    cluster.store.txn(Txn::new().then(op)).await.expect("the store answers");
}

async fn reads_within(cluster: &Cluster, seconds: u64) -> BTreeMap<Key, u64> {
    cluster.reads_by_key.lock().clear();
    sleep(Duration::from_secs(seconds)).await;
    cluster.reads_by_key.lock().clone()
}

#[tokio::test]
async fn the_policies_of_a_loaded_topic_are_read_only_after_a_change() {
    let (cluster, segment) = with_segment().await;
    let key = keys::topic(segment.topic);
    assert_eq!(reads_within(&cluster, 100).await.get(&key), None);
    let topic = get(&cluster, &key).await.expect("it exists");
    for change in
        [Op::put(key.clone(), topic.value), Op::put(keys::cluster_policies(), Bytes::new())]
    {
        cluster.reads_by_key.lock().clear();
        apply(&cluster, change).await;
        sleep(Duration::from_secs(100)).await;
        assert_eq!(cluster.reads_by_key.lock().get(&key), Some(&1));
    }
}

#[tokio::test]
async fn the_first_consumer_of_a_subscription_reads_its_key_five_times() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    client.producer(TOPIC).await.publish(1, "one").await;
    let name = SubscriptionName::parse("s").expect("a name");
    let key = keys::subscription(cluster.topic_id(TOPIC).await, &name);
    let _consumer = client.open_consumer(open_consume(TOPIC, "s")).await.expect("opened");
    let reads = cluster.reads_by_key.lock().get(&key).copied();
    assert!(matches!(reads, Some(1..=5)), "{reads:?}");
}

#[tokio::test]
async fn an_unloaded_segment_of_a_claimed_bundle_is_not_read_again_when_the_brokers_change() {
    let cluster = Cluster::start_with(|config| config.unload_after = Duration::from_secs(10)).await;
    let (cluster, segment) = load_segment(cluster).await;
    cluster.reads_by_key.lock().clear();
    for minute in 0..6 {
        let other = keys::draining_broker(&format!("other-{minute}"));
        apply(&cluster, Op::put(other, Bytes::new())).await;
        sleep(Duration::from_secs(60)).await;
    }
    let reads = cluster.reads_by_key.lock().clone();
    for key in [keys::topic(segment.topic), keys::segment_list(segment)] {
        assert_eq!(reads.get(&key), None);
    }
    assert_eq!(cluster.metric("geminga_broker_unloaded_segments "), 1);
}

#[tokio::test]
async fn a_broker_confirms_its_own_claims_without_reading_those_of_others() {
    let (cluster, segment) = with_segment().await;
    let own = segment.bundle(BUNDLES);
    let instance = Bytes::from_static(&[9; 16]);
    let foreign = Claim { format: 1, broker: "other".into(), instance, ..Claim::default() };
    for bundle in (0..BUNDLES).map(Bundle).filter(|bundle| *bundle != own) {
        apply(&cluster, Op::put(keys::owner(bundle), foreign.encode_to_vec())).await;
    }
    let mut reads = reads_within(&cluster, 60).await;
    reads.retain(|key, _| key.0.starts_with(&keys::owners().0));
    assert_eq!(reads.len(), 1);
    let confirmations = reads[&keys::owner(own)];
    assert!((30..=40).contains(&confirmations), "{confirmations} in twelve leases");
}

/// Such a claim is left by a transaction that commits after its answer was given up (MD3).
#[tokio::test]
async fn a_claim_that_the_broker_does_not_know_is_found_through_the_watch_and_released() {
    let (cluster, segment) = with_segment().await;
    let own = segment.bundle(BUNDLES);
    let held = get(&cluster, &keys::owner(own)).await.expect("claimed");
    let stray = keys::owner(Bundle((own.0 + 1) % BUNDLES));
    apply(&cluster, Op::Put { key: stray.clone(), value: held.value.clone(), lease: held.lease })
        .await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(get(&cluster, &stray).await, None);
    assert_eq!(get(&cluster, &held.key).await.as_ref(), Some(&held));
}
