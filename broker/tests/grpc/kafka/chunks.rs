//! A Pulsar message in chunks, for the readers of other protocols.

use std::time::Duration;

use geminga_proto::{
    admin::v1::{
        DescribeSubscriptionRequest, SetPoliciesRequest, TierStatusRequest, UpdateTopicRequest,
    },
    dead_letter::UNDECODABLE,
    v1::{self, Delivery, PayloadFormat, SubscriptionType, settle::Verb},
};
use geminga_pulsar::codec::pb::subscribe::Sharing;
use prost::Message;

use super::{compaction::compact, *};
use crate::{
    console::offset,
    harness::{Client, Cluster, Settings, eventually},
    pulsar::{self, client::Wire as Pulsar},
    types::{self, TOPIC, accept, delivery, offsets, settings, settle},
};

/// The fields of a chunk, beside those of every message.
#[derive(Clone, PartialEq, Message)]
struct ChunkFields {
    #[prost(string, tag = "6")]
    key: String,
    #[prost(uint32, tag = "9")]
    uncompressed_size: u32,
    #[prost(string, tag = "26")]
    uuid: String,
    #[prost(uint32, tag = "27")]
    count: u32,
    #[prost(uint32, tag = "28")]
    total_size: u32,
    #[prost(uint32, required, tag = "29")]
    index: u32,
}

/// The frames of a message with the key `k`.
pub(super) fn chunks<const N: usize>(uuid: &str, parts: [&str; N]) -> [Vec<u8>; N] {
    let size = parts.concat().len() as u32;
    std::array::from_fn(|index| {
        let fields = ChunkFields {
            key: "k".into(),
            uncompressed_size: size,
            uuid: uuid.into(),
            count: N as u32,
            total_size: size,
            index: index as u32,
        };
        let head = [pulsar::client::Metadata::default().encode_to_vec(), fields.encode_to_vec()];
        let head = head.concat();
        [&(head.len() as u32).to_be_bytes()[..], &head[..], parts[index].as_bytes()].concat()
    })
}

/// The listeners of Kafka, Pulsar and RocketMQ, and small ledgers.
pub(super) fn with_pulsar(settings: &mut Settings) {
    listens(&mut settings.broker);
    pulsar::listens(&mut settings.broker);
    crate::remoting::listening(&mut settings.broker);
    (settings.managed.roll_bytes, settings.managed.dedup_snapshot_bytes) = (1_000, 500);
}

pub(super) async fn started() -> (Cluster, Client) {
    let cluster = Cluster::start_as(with_pulsar).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    (cluster, client)
}

pub(super) async fn publish(cluster: &Cluster, frames: &[&[u8]]) {
    let mut wire = Pulsar::to(cluster.broker()).await;
    wire.open(&pulsar::client::producer(0, TOPIC)).await.expect("opened");
    for frame in frames {
        wire.publish(frame).await;
    }
}

/// The offset and the value of a delivery of one message.
fn message(delivery: &Delivery) -> (i64, String) {
    assert_eq!((delivery.format(), delivery.count), (PayloadFormat::Native, 1));
    let mut records = v1::RecordBatch::decode(&delivery.payload[..]).expect("sound").records;
    let value = records.remove(0).value.unwrap_or_default();
    (delivery.base_offset as i64, String::from_utf8_lossy(&value).into_owned())
}

/// Fetches from an offset until the record at `last` has come.
async fn fetch_until(cluster: &Cluster, mut next: i64, last: i64) -> Vec<(i64, String)> {
    let (mut wire, mut all) = (Wire::to(cluster.broker()).await, Vec::new());
    while next <= last {
        let read = values(&wire.fetch("t", 0, next).await);
        assert!(read.first().is_some_and(|first| first.0 >= next), "no record at {next}");
        next = read[read.len() - 1].0 + 1;
        all.extend(read);
    }
    all
}

async fn until_backlog_is(client: &Client, messages: u64) {
    eventually("the backlog is reached", async || {
        let request = DescribeSubscriptionRequest { topic: TOPIC.into(), name: "s".into() };
        let found = client.admin().describe_subscription(request).await.expect("described");
        found.into_inner().cursors[0].backlog_messages == messages
    })
    .await;
}

#[tokio::test]
async fn interleaved_chunks_across_ledgers_are_one_message_for_every_reader() {
    let (cluster, client) = started().await;
    let [x, y, z] = ["x", "y", "z"].map(|letter| letter.repeat(1_200));
    let ([a0, a1, a2], [b0, b1]) = (chunks("a", [&x, &y, &z]), chunks("b", [&z, &x]));
    let (small, [abandoned, _]) = (pulsar::client::single("small"), chunks("c", [&x, &y]));
    // After a reconnect a producer may send a chunk again.
    publish(&cluster, &[&a0, &b0, &small, &a1, &abandoned, &a1, &b1, &a2]).await;
    let expected = [(2, "small".to_owned()), (6, format!("{z}{x}")), (7, format!("{x}{y}{z}"))];

    assert_eq!(fetch_until(&cluster, 0, 7).await, expected);
    assert_eq!(fetch_until(&cluster, 7, 7).await, expected[2..]);
    let pulled = crate::remoting::pull::all_bodies(cluster.broker()).await;
    assert_eq!(pulled, expected.clone().map(|(_, value)| value));
    let request = v1::PeekRequest {
        topic: TOPIC.into(),
        from: offset(0),
        messages_max: 10,
        ..Default::default()
    };
    let peeked = client.subscriber().peek(request).await.expect("peeked").into_inner();
    assert_eq!(Vec::from_iter(peeked.deliveries.iter().map(message)), expected);

    let reader = v1::OpenConsume { topic: TOPIC.into(), reader: offset(0), ..Default::default() };
    let subscriptions = [SubscriptionType::Exclusive, SubscriptionType::Shared].map(|kind| {
        v1::OpenConsume { subscription: format!("{kind:?}"), ..types::open("c", &settings(kind)) }
    });
    for open in subscriptions.into_iter().chain([reader]) {
        let mut consumer = client.open_consumer(open).await.expect("opened");
        for (credit, expected) in (1..).zip(&expected) {
            consumer.credit(credit, 1 << 40).await;
            assert_eq!(message(&delivery(&mut consumer).await), *expected);
        }
    }
}

#[tokio::test]
async fn a_compacted_view_has_the_latest_chunked_value_whole() {
    let (cluster, client) = started().await;
    let ([old0, old1], [new0, new1]) = (chunks("a", ["o", "ld"]), chunks("b", ["n", "ew"]));
    publish(&cluster, &[&old0, &new0, &old1, &new1]).await;
    compact(&cluster).await;
    let open = v1::OpenConsume {
        topic: TOPIC.into(),
        reader: offset(0),
        compacted: true,
        ..Default::default()
    };
    let mut reader = client.open_consumer(open).await.expect("opened");
    reader.credit(1, 1 << 40).await;
    assert_eq!(message(&delivery(&mut reader).await), (3, "new".to_owned()));
}

#[tokio::test]
async fn a_subscription_keeps_the_first_chunks_until_it_has_settled_the_message() {
    let (mut cluster, client) = started().await;
    let shared = settings(SubscriptionType::Shared);
    let mut consumer = types::consumer(&client, "c", &shared).await;
    let brief = v1::Policies { retention_ms: Some(1), ..Default::default() };
    let request =
        SetPoliciesRequest { scope: TOPIC.into(), policies: Some(brief), ..Default::default() };
    client.admin().set_policies(request).await.expect("set");
    let part = "x".repeat(1_200);
    let ([a0, a1, a2], before) = (chunks("a", [part.as_str(); 3]), pulsar::client::single(&part));
    publish(&cluster, &[&before, &a0, &a1, &a2]).await;
    let (first, whole) = (delivery(&mut consumer).await, delivery(&mut consumer).await);
    assert_eq!(message(&whole), (3, part.repeat(3)));
    assert_eq!(settle(&mut consumer, accept(&first)).await, Ok(1));
    eventually("the settled message is trimmed", async || {
        let tier = client.admin().tier_status(TierStatusRequest { topic: TOPIC.into() }).await;
        tier.expect("reported").into_inner().segments[0].first_offset == 1
    })
    .await;

    drop(consumer);
    cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(5)).await;
    cluster.start_broker(with_pulsar).await;
    let client = cluster.client().await;
    let mut consumer = types::consumer(&client, "c", &shared).await;
    let Delivery { deliver: ranges, handle, .. } = delivery(&mut consumer).await;
    let reject = v1::Reject { ranges, handle, reason: String::new() };
    settle(&mut consumer, Verb::Reject(reject)).await.expect("rejected");
    assert_eq!(types::dead_letters(&client, 1).await[0].value, Some(part.repeat(3).into()));
    until_backlog_is(&client, 0).await;
}

#[tokio::test]
async fn a_pulsar_consumer_gets_all_chunks_of_a_message_that_a_native_one_has_given_back() {
    for (kind, sharing) in [
        (SubscriptionType::Exclusive, Sharing::Exclusive),
        (SubscriptionType::Shared, Sharing::Shared),
        (SubscriptionType::KeyShared, Sharing::KeyShared),
    ] {
        let (cluster, client) = started().await;
        let [a0, a1, a2] = chunks("a", ["0", "1", "2"]);
        publish(&cluster, &[&a0, &a1, &a2]).await;
        let mut native = types::consumer(&client, "c", &settings(kind)).await;
        assert_eq!(offsets(&delivery(&mut native).await), [2]);
        drop(native);
        let mut wire = Pulsar::to(cluster.broker()).await;
        let consumer = pulsar::client::consumer(0, TOPIC, sharing);
        let subscribed = async { while wire.subscribe(&consumer, 10).await.is_err() {} };
        timeout(TIMEOUT, subscribed).await.expect("the native consumer has left");
        for expected in ["0", "1", "2"] {
            assert_eq!(wire.receive().await.body, expected, "{kind:?}");
        }
    }
}

#[tokio::test]
async fn a_pulsar_consumer_whose_position_is_between_two_chunks_gets_their_message_whole() {
    let (cluster, client) = started().await;
    let ([a0, a1], [b0, b1]) = (chunks("a", ["a", "1"]), chunks("b", ["b", "2"]));
    let [c0, c1] = chunks("c", ["c", "3"]);
    publish(&cluster, &[&a0, &b0, &a1, &b1, &c0, &c1]).await;
    let mut wire = Pulsar::to(cluster.broker()).await;
    let consumer = pulsar::client::consumer(0, TOPIC, Sharing::Exclusive);
    wire.subscribe(&consumer, 0).await.expect("subscribed");
    wire.close_consumer(0).await.expect("closed");
    let (topic, subscription) = (TOPIC.into(), "s".into());
    let behind_a = v1::SeekRequest { topic, subscription, segment: Some(0), to: offset(3) };
    client.subscriber().seek(behind_a).await.expect("moved");
    wire.subscribe(&consumer, 10).await.expect("subscribed");
    for (entry, body) in [(3, "b2"), (4, "c"), (5, "3")] {
        let received = wire.receive().await;
        assert_eq!((received.id.1, &received.body[..]), (entry, body.as_bytes()));
    }
}

#[tokio::test]
async fn a_message_whose_first_chunk_has_expired_is_gone() {
    let (cluster, client) = started().await;
    let [first, last] = chunks("a", ["x", "y"]);
    publish(&cluster, &[&first, &last, &pulsar::client::single("next")]).await;
    let mut wire = Wire::to(cluster.broker()).await;
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    wire.ask(DeleteRecordsRequest { topics, timeout_ms: 0 }).await;
    assert_eq!(fetch_until(&cluster, 1, 2).await, [(2, "next".to_owned())]);
    let mut consumer = types::consumer(&client, "c", &settings(SubscriptionType::Shared)).await;
    assert_eq!(offsets(&delivery(&mut consumer).await), [2]);
}

#[tokio::test]
async fn a_chunk_that_cannot_be_joined_says_that_it_is_no_whole_value() {
    let (cluster, client) = started().await;
    let part = "x".repeat(4 << 20);
    let [too_large, ..] = chunks("a", [part.as_str(); 3]);
    let [_, without_first] = chunks("b", ["0", "1"]);
    publish(&cluster, &[&too_large, &without_first]).await;
    let mut consumer = types::consumer(&client, "c", &settings(SubscriptionType::Shared)).await;
    let marks = [(PayloadFormat::Native, "pulsar-chunk-id"), (PayloadFormat::Pulsar, UNDECODABLE)];
    for (at, (format, mark)) in (0..).zip(marks) {
        let delivered = delivery(&mut consumer).await;
        assert_eq!((delivered.base_offset, delivered.format()), (at, format));
        let fetched = Wire::to(cluster.broker()).await.fetch("t", 0, at as i64).await;
        let batch = RecordBatchDecoder::decode(&mut Bytes::from(fetched.records.0.concat()));
        let record = batch.expect("a batch").records.remove(0);
        assert_eq!(record.offset, at as i64);
        assert!(record.headers.keys().any(|name| name.as_str() == mark), "{mark}");
    }
}

#[tokio::test]
async fn a_fetch_fails_at_an_encrypted_message_unless_the_topic_is_not_strict() {
    let (cluster, client) = started().await;
    let [plain, secret] = [pulsar::client::single("plain"), pulsar::client::encrypted()];
    publish(&cluster, &[&plain, &secret, &plain]).await;
    let fetch = async |offset| Wire::to(cluster.broker()).await.fetch("t", 0, offset).await;
    assert_eq!(values(&fetch(0).await), [(0, "plain".to_owned())]);
    assert_eq!(fetch(1).await.error_code, Code::CORRUPT_MESSAGE);
    assert_eq!(values(&fetch(2).await), [(2, "plain".to_owned())]);

    let (name, strict_publish) = (TOPIC.into(), Some(false));
    let request = UpdateTopicRequest { name, strict_publish, ..Default::default() };
    client.admin().update_topic(request).await.expect("updated");
    eventually("it is served", async || fetch(1).await.error_code == Code::NONE).await;
    let batch = RecordBatchDecoder::decode(&mut Bytes::from(fetch(1).await.records.0.concat()));
    let record = batch.expect("a batch").records.remove(0);
    assert!(record.headers.keys().any(|name| name.as_str() == UNDECODABLE));
}

#[tokio::test]
async fn a_gap_at_the_end_of_the_log_ends_with_a_marker_for_a_read_committed_consumer() {
    let (cluster, _client) = started().await;
    let [first, second, _] = chunks("a", ["0", "1", "2"]);
    publish(&cluster, &[&first, &second]).await;
    let request = FetchRequest { isolation_level: 1, ..fetch("t", &[(0, 0)], 0) };
    let answer = Wire::to(cluster.broker()).await.ask(request).await;
    let mut bytes = Bytes::from(answer.responses[0].partitions[0].records.0.concat());
    let records = RecordBatchDecoder::decode(&mut bytes).expect("a batch").records;
    assert_eq!(Vec::from_iter(records.iter().map(|it| (it.offset, it.control))), [(1, true)]);
}
