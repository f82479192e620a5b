//! A delivery costs what it delivers: the bytes of the replies for each message, with and without `short_deliveries`.

use std::{collections::BTreeSet, ops::Range, time::UNIX_EPOCH};

use bytes::Bytes;
use geminga_proto::{
    key_hash::key_hash,
    records::{self, Records},
    repeats::Repeats,
    v1::{
        Batch, Codec, Delivery, OpenConsume, PublishRequest, Record, RecordBatch, SubscriptionType,
        consume_reply::Reply,
    },
};
use prost::Message;
use tokio::time::timeout;
use tokio_stream::{StreamExt, StreamMap};

use super::{TOPIC, offsets, open, settings, started};
use crate::harness::{Client, TIMEOUT, batch};

/// Before each message of gRPC.
pub(crate) const PREFIX_BYTES: usize = 5;
/// With no more credit, a consumer has no prefetch window of the broker.
pub(crate) const CREDIT: u64 = 1_000;

fn batch_of(offsets: Range<u64>, record: fn(u64) -> Record) -> Batch {
    let records: Vec<Record> = offsets.clone().map(record).collect();
    let hashes = records.iter().map(|record| key_hash(record.key())).collect();
    let has_key = records.iter().map(|record| record.key.is_some()).collect();
    let count = records.len() as u32;
    let mut batch = batch(offsets.start, count, RecordBatch { records }.encode_to_vec());
    let index = batch.index.as_mut().expect("set");
    (index.key_hash, index.has_key) = (hashes, has_key);
    batch
}

/// The producer's name is as long as that of a session.
pub(crate) async fn publish(client: &Client, topic: &str, batch: Batch) {
    let (topic, producer_name, batch) = (topic.to_owned(), "p".repeat(40), Some(batch));
    let request = PublishRequest { topic, producer_name, batch, ..PublishRequest::default() };
    client.publisher().publish(request).await.expect("published");
}

fn reminder(offset: u64) -> Record {
    Record { value: Some(Bytes::copy_from_slice(&offset.to_be_bytes())), ..Record::default() }
}

/// [`CREDIT`] messages of 8 bytes, each with a millisecond of its own, far from those of its neighbours.
pub(crate) fn reminders() -> Batch {
    let first_ms = UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64 + 300;
    let mut batch = batch_of(0..CREDIT, reminder);
    let times = (0..CREDIT).map(|offset| first_ms + offset * 617 % CREDIT);
    batch.index.as_mut().expect("set").deliver_at_ms = times.collect();
    batch
}

/// Half of its 100 bytes cannot be compressed.
fn order(offset: u64) -> Record {
    let noise = |at: u8| key_hash(&[&offset.to_be_bytes()[..], &[at][..]].concat()) as u8;
    let value: Vec<u8> = (0..100_u8).map(|at| if at < 50 { noise(at) } else { 0 }).collect();
    let key = Some(format!("{offset:06}").into());
    Record { key, value: Some(value.into()), ..Record::default() }
}

/// Eight compressed batches, in which each message has a key of its own.
pub(crate) fn compressed_orders() -> Vec<Batch> {
    // As many as fill a batch of the SDKs.
    const MESSAGES: u64 = 580;
    let compressed = |number: u64| {
        let plain = batch_of(number * MESSAGES..(number + 1) * MESSAGES, order);
        let payload = records::compress(Codec::Zstd, &plain.payload).expect("smaller");
        Batch { codec: Codec::Zstd.into(), payload, ..plain }
    };
    (0..8).map(compressed).collect()
}

/// Checks that a delivery has these records, and the delivery times of this batch.
fn check(delivery: &Delivery, record: fn(u64) -> Record, times: &[u64]) {
    let (size, count) = (delivery.uncompressed_size, delivery.record_count());
    let mut records =
        Records::open(delivery.codec(), size, count, delivery.payload.clone()).expect("whole");
    let records: Vec<Record> = std::iter::from_fn(|| records.read().expect("whole")).collect();
    for offset in offsets(delivery) {
        assert_eq!(records[delivery.place_of(offset)], record(offset));
        let time = times.get(offset as usize).copied().unwrap_or(0);
        assert_eq!(delivery.schedule(offset).deliver_at_ms, time);
    }
    assert_eq!((delivery.handle.len(), delivery.producer_name.len()), (44, 40));
}

/// The bytes that the consumers are sent for each message of the batches.
async fn bytes_each(
    open_as: OpenConsume,
    consumers: usize,
    batches: impl FnOnce() -> Vec<Batch>,
    record: fn(u64) -> Record,
) -> usize {
    let (_cluster, client) = started().await;
    let (mut streams, mut others) = (StreamMap::new(), Vec::new());
    for number in 0..consumers {
        let open = OpenConsume { consumer_name: format!("c{number}"), ..open_as.clone() };
        let consumer = client.open_consumer(open).await.expect("opened");
        consumer.credit(CREDIT, 1 << 40).await;
        streams.insert(number, consumer.replies);
        others.push((consumer.frames, Repeats::default()));
    }
    let batches = batches();
    let times = batches[0].index.as_ref().expect("set").deliver_at_ms.clone();
    let messages: usize = batches.iter().map(|batch| batch.count as usize).sum();
    for batch in batches {
        publish(&client, TOPIC, batch).await;
    }
    let (mut got, mut bytes) = (BTreeSet::new(), 0);
    while got.len() < messages {
        let (number, reply) =
            timeout(TIMEOUT, streams.next()).await.expect("in time").expect("open");
        let reply = reply.expect("no refusal");
        bytes += PREFIX_BYTES + reply.encoded_len();
        let Some(Reply::Delivery(mut delivery)) = reply.reply else { continue };
        let is_short = delivery.sparse || delivery.same_handle || delivery.same_producer;
        assert!(open_as.short_deliveries || !is_short, "the client has not asked for that");
        others[number].1.restore(&mut delivery);
        check(&delivery, record, &times);
        assert!(offsets(&delivery).into_iter().all(|offset| got.insert(offset)), "each once");
    }
    bytes / messages
}

#[tokio::test]
async fn a_delayed_message_does_not_carry_its_batch() {
    for (short_deliveries, bytes_max) in [(false, 170), (true, 100)] {
        let open =
            OpenConsume { short_deliveries, ..open("", &settings(SubscriptionType::Shared)) };
        let bytes = bytes_each(open, 1, || vec![reminders()], reminder).await;
        assert!(bytes <= bytes_max, "{bytes} bytes; short deliveries: {short_deliveries}");
    }
}

#[tokio::test]
async fn forty_key_shared_consumers_do_not_each_get_a_compressed_batch() {
    for short_deliveries in [false, true] {
        let by_key = settings(SubscriptionType::KeyShared);
        let open = OpenConsume { short_deliveries, ..open("", &by_key) };
        let bytes = bytes_each(open, 40, compressed_orders, order).await;
        assert!(bytes <= 150, "{bytes} bytes; short deliveries: {short_deliveries}");
    }
}
