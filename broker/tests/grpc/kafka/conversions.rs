//! Compressed messages that are large once they are converted for their readers.

use std::time::Duration;

use geminga_proto::v1::{self, PayloadFormat};
use prost::Message;

use super::{
    chunks::{publish, with_pulsar},
    *,
};
use crate::{
    harness::{Client, Cluster, eventually},
    pulsar,
    types::{TOPIC, delivery},
};

/// More than the buffers of two sockets hold.
pub(super) const HUGE_BYTES: usize = 24 << 20;
pub(super) const CONVERSIONS: &str = "geminga_broker_kafka_conversions_total";

#[derive(Clone, PartialEq, Message)]
struct CompressionFields {
    #[prost(int32, tag = "8")]
    compression: i32,
    #[prost(uint32, tag = "9")]
    uncompressed_size: u32,
}

/// A Pulsar message of this size, in zstd.
pub(super) fn compressed(bytes: usize) -> Vec<u8> {
    let fields = CompressionFields { compression: 3, uncompressed_size: bytes as u32 };
    let head =
        [pulsar::client::Metadata::default().encode_to_vec(), fields.encode_to_vec()].concat();
    let body = zstd::bulk::compress(&vec![b'x'; bytes], 1).expect("memory");
    [&(head.len() as u32).to_be_bytes()[..], &head, &body].concat()
}

/// A broker with a budget of 1 MiB, and a topic with messages of these sizes.
pub(super) async fn with_messages(sizes: &[usize], stall_max: Duration) -> (Cluster, Client) {
    let cluster = Cluster::start_as(|settings| {
        with_pulsar(settings);
        settings.broker.limits.dispatch_bytes_max = 1 << 20;
        settings.broker.limits.parts.stall_max = stall_max;
    })
    .await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let frames: Vec<_> = sizes.iter().copied().map(compressed).collect();
    publish(&cluster, &frames.iter().map(Vec::as_slice).collect::<Vec<_>>()).await;
    (cluster, client)
}

/// A consumer that has fetched the first message, and does not read the answer.
pub(super) async fn stalled(cluster: &Cluster) -> Wire {
    let (mut wire, before) = (Wire::to(cluster.broker()).await, cluster.metric(CONVERSIONS));
    wire.send(&fetch("t", &[(0, 0)], 0)).await;
    eventually("it is converted", async || cluster.metric(CONVERSIONS) > before).await;
    wire
}

fn sizes(fetched: &FetchedPartition) -> Vec<(i64, usize)> {
    assert_eq!(fetched.error_code, Code::NONE);
    values(fetched).into_iter().map(|(offset, value)| (offset, value.len())).collect()
}

async fn next_sizes(wire: &mut Wire, offset: i64) -> Vec<(i64, usize)> {
    let fetches = async {
        loop {
            let found = sizes(&wire.fetch("t", 0, offset).await);
            if !found.is_empty() {
                return found;
            }
        }
    };
    timeout(TIMEOUT, fetches).await.expect("records come")
}

#[tokio::test]
async fn a_message_beyond_the_budget_is_converted_for_one_consumer_at_a_time() {
    let (cluster, _client) = with_messages(&[HUGE_BYTES, 10], Duration::from_secs(3_600)).await;
    let mut first = stalled(&cluster).await;
    let mut second = Wire::to(cluster.broker()).await;
    assert_eq!(sizes(&second.fetch("t", 0, 0).await), []);
    assert_eq!(cluster.metric(CONVERSIONS), 1);
    assert_eq!(sizes(&second.fetch("t", 0, 1).await), [(1, 10)], "a small one needs no charge");

    let answer = first.receive::<FetchRequest>().await.expect("it is answered");
    assert_eq!(sizes(&answer.responses[0].partitions[0]), [(0, HUGE_BYTES)]);
    assert_eq!(next_sizes(&mut second, 0).await, [(0, HUGE_BYTES)]);
}

#[tokio::test]
async fn a_stalled_consumer_is_disconnected_when_another_waits_for_its_memory() {
    let (cluster, _client) = with_messages(&[HUGE_BYTES], Duration::from_millis(200)).await;
    let _stalled = stalled(&cluster).await;
    let mut second = Wire::to(cluster.broker()).await;
    assert_eq!(next_sizes(&mut second, 0).await, [(0, HUGE_BYTES)]);
    assert_eq!(cluster.metric("geminga_broker_memory_evictions_total"), 1);
}

#[tokio::test]
async fn a_stalled_consumer_without_a_converted_batch_stays_connected() {
    let (cluster, client) = with_messages(&[HUGE_BYTES], Duration::from_millis(200)).await;
    client.topic("public/default/u", 1).await;
    let (mut innocent, value) = (Wire::to(cluster.broker()).await, "x".repeat(5_000_000));
    let stored = innocent.produce("u", 0, batch(None, &[&value], Compression::None)).await;
    assert_eq!(stored, (Code::NONE, 0));
    // Together the answers are more than the buffers of two sockets hold.
    for _ in 0..5 {
        innocent.send(&fetch("u", &[(0, 0)], 0)).await;
    }
    for _ in 0..3 {
        let _stalled = stalled(&cluster).await;
        let mut second = Wire::to(cluster.broker()).await;
        assert_eq!(next_sizes(&mut second, 0).await, [(0, HUGE_BYTES)]);
    }
    assert_eq!(cluster.metric("geminga_broker_memory_evictions_total"), 3);
}

#[tokio::test]
async fn native_readers_get_compressed_kafka_batches_of_every_size() {
    let (cluster, client) = with_messages(&[], Duration::from_secs(3_600)).await;
    let (mut wire, all) = (Wire::to(cluster.broker()).await, [10, 200_000, 900_000, 3 << 20]);
    for bytes in all {
        let packed = batch(None, &[&"x".repeat(bytes)], Compression::Gzip);
        assert_eq!(wire.produce("t", 0, packed).await.0, Code::NONE);
    }
    let mut consumer = client.consumer(TOPIC, "s").await;
    for bytes in all {
        let payload = delivery(&mut consumer).await.payload;
        let records = v1::RecordBatch::decode(payload).expect("sound").records;
        assert_eq!(records[0].value.as_ref().map(Bytes::len), Some(bytes));
    }
}

#[tokio::test]
async fn a_fetch_of_several_partitions_that_each_need_the_whole_budget_gets_them_one_by_one() {
    let (cluster, client) = with_messages(&[2 << 20], Duration::from_secs(3_600)).await;
    client.topic("public/default/u", 1).await;
    let mut producer = pulsar::client::Wire::to(cluster.broker()).await;
    producer.open(&pulsar::client::producer(0, "public/default/u")).await.expect("opened");
    producer.publish(&compressed(2 << 20)).await;
    let mut wire = Wire::to(cluster.broker()).await;
    let mut offsets = [0, 0];
    while offsets != [1, 1] {
        let mut request = fetch("t", &[(0, offsets[0])], 0);
        request.topics.extend(fetch("u", &[(0, offsets[1])], 0).topics);
        let answer = wire.ask(request).await;
        let counts = [0, 1].map(|at| sizes(&answer.responses[at].partitions[0]).len() as i64);
        assert_eq!(counts[0] + counts[1], 1);
        offsets = [offsets[0] + counts[0], offsets[1] + counts[1]];
    }
}

#[tokio::test]
async fn native_readers_get_every_large_message_and_learn_why_one_is_too_large() {
    let all = [2 << 20, 10, HUGE_BYTES, 2 << 20];
    let (_cluster, client) = with_messages(&all, Duration::from_secs(3_600)).await;
    let mut consumer = client.consumer(TOPIC, "s").await;
    for (offset, bytes) in (0..).zip(all) {
        let delivery = delivery(&mut consumer).await;
        assert_eq!(delivery.base_offset, offset);
        if bytes == HUGE_BYTES {
            assert_eq!(delivery.format(), PayloadFormat::Pulsar);
            let why = geminga_records::why_unconverted(&delivery).0;
            assert!(why.contains(&format!("{HUGE_BYTES} bytes once decompressed")), "{why}");
        } else {
            let records = v1::RecordBatch::decode(&delivery.payload[..]).expect("sound").records;
            assert_eq!(records[0].value.as_ref().map(Bytes::len), Some(bytes));
        }
    }
}
