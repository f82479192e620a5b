//! Bytes that bookies read for each byte that clients get from a backlog. `--nocapture` prints the ratios. Kafka's fetches and share
//! groups are counted in `kafka/share/records.rs`.

use std::time::Duration;

use bytes::Bytes;
use geminga_broker::BrokerConfig;
use geminga_proto::v1::{
    OffsetRange, OpenConsume, ReadFrom, Record, RecordBatch, Release, SubscriptionType,
    publish_frame::Frame, read_from::From as Place, settle::Verb,
};
use prost::Message;
use serde_json::json;

use crate::{
    harness::{Client, Cluster, eventually, open_consume},
    rest::{call, post},
    types::{TOPIC, accept, consumer, delivery, offsets, open, settings, settle},
};

/// The batches of a backlog, and the messages in each.
pub(crate) const SHAPES: [(u64, u32); 2] = [(200, 1), (20, 40)];
/// The messages that a client asks for at a time.
pub(crate) const WINDOWS: [u64; 2] = [13, 500];
const VALUE_BYTES: usize = 300;
const CACHE_BYTES: u64 = 4 << 20;

/// A topic whose messages are only on bookies.
pub(crate) struct Backlog {
    pub(crate) cluster: Cluster,
    client: Client,
    pub(crate) messages: u64,
    shape: (u64, u32),
    /// The bytes of all its entries.
    bytes: u64,
}

impl Backlog {
    pub(crate) async fn new(shape: (u64, u32), change: fn(&mut BrokerConfig)) -> Self {
        Self::with_cache(shape, CACHE_BYTES, change).await
    }

    async fn with_cache(
        shape: (u64, u32),
        cache_bytes: u64,
        change: fn(&mut BrokerConfig),
    ) -> Self {
        let cluster = Cluster::start_as(|settings| {
            let managed = &mut settings.managed;
            (managed.cache_bytes, managed.catch_up_cache_bytes) = (0, cache_bytes);
            // If the machine stalls, a speculative or repeated read would count the same bytes twice.
            let (ledgers, never) = (&mut settings.ledgers, Duration::from_secs(600));
            (ledgers.speculative_min, ledgers.speculative_after) = (never, never);
            (ledgers.read_timeout, ledgers.add_timeout) = (never, never);
            change(&mut settings.broker);
        })
        .await;
        let client = cluster.client().await;
        client.topic(TOPIC, 1).await;
        let record = Record { value: Some(vec![b'v'; VALUE_BYTES].into()), ..Record::default() };
        let (batches, count) = shape;
        let records = vec![record; count as usize];
        let payload = Bytes::from(RecordBatch { records }.encode_to_vec());
        let mut producer = client.producer(TOPIC).await;
        for _ in 0..batches / 10 {
            for _ in 0..10 {
                let mut batch = producer.next_batch(count, payload.clone());
                let key = (batch.lo_sequence as u32).wrapping_mul(0x9e37_79b9);
                batch.index.as_mut().expect("it has one").key_hash.fill(key);
                producer.raw.send(Frame::Batch(batch)).await;
            }
            for _ in 0..10 {
                producer.receipt().await;
            }
        }
        // An entry's header has about 80 bytes, and 4 for each message.
        let bytes = batches * (payload.len() as u64 + 80 + 4 * u64::from(count));
        Self { cluster, client, messages: batches * u64::from(count), shape, bytes }
    }

    fn bytes_read(&self) -> u64 {
        self.cluster.bookies.iter().map(|bookie| bookie.bytes_read()).sum()
    }

    /// Call it when all messages were delivered.
    pub(crate) fn check(&self, reader: &str, window: u64) {
        self.check_part(&format!("{reader}, window {window}"), self.bytes_read(), self.bytes);
    }

    #[expect(clippy::print_stdout, reason = "the ratios are a report")]
    fn check_part(&self, case: &str, read: u64, delivered: u64) {
        let (ratio, case) = (read as f64 / delivered as f64, format!("{case}, {:?}", self.shape));
        println!("{case}: {ratio:.3}");
        assert!((0.8..=1.1).contains(&ratio), "{case}: {read} bytes read for {delivered}");
    }
}

pub(crate) fn cases() -> impl Iterator<Item = ((u64, u32), u64)> {
    SHAPES.into_iter().flat_map(|shape| WINDOWS.map(|window| (shape, window)))
}

#[tokio::test]
async fn a_backlog_is_read_and_sent_once_for_every_subscription_type_and_for_a_reader() {
    use SubscriptionType::{Exclusive, Failover, KeyShared, Shared};
    for kind in [Some(Exclusive), Some(Failover), Some(Shared), Some(KeyShared), None] {
        for (shape, window) in cases() {
            let backlog = Backlog::new(shape, |_| {}).await;
            let reader = OpenConsume {
                reader: Some(ReadFrom { from: Some(Place::Offset(0)) }),
                create_at: None,
                ..open_consume(TOPIC, "")
            };
            let open = kind.map_or(reader, |kind| open("c", &settings(kind)));
            let mut consumer = backlog.client.open_consumer(open).await.expect("opened");
            let (mut got, mut bytes) = (0, 0);
            while got < backlog.messages {
                if got % window == 0 {
                    consumer.credit(got + window, 1 << 40).await;
                }
                let next = delivery(&mut consumer).await;
                got += offsets(&next).len() as u64;
                bytes += next.payload.len() as u64;
                if kind.is_some() {
                    settle(&mut consumer, accept(&next)).await.expect("accepted");
                }
            }
            backlog.check(kind.map_or("reader", |kind| kind.as_str_name()), window);
            assert!(bytes < backlog.bytes * 11 / 10, "{kind:?}: {bytes} sent of {}", backlog.bytes);
        }
    }
}

#[tokio::test]
async fn a_backlog_is_read_once_for_pulls_and_for_peeks() {
    let path = format!("/v1/topics/{TOPIC}");
    for (is_pull, (shape, window)) in cases().flat_map(|case| [(true, case), (false, case)]) {
        let backlog = Backlog::new(shape, |_| {}).await;
        let (cluster, settings) = (&backlog.cluster, json!({"type": "SUBSCRIPTION_TYPE_SHARED"}));
        let create =
            json!({"name": "s", "start": "SUBSCRIPTION_START_EARLIEST", "settings": settings});
        assert_eq!(post(cluster, &format!("{path}/subscriptions"), create).await.0, 200);
        let mut got = 0;
        while got < backlog.messages {
            let answer = if is_pull {
                let pull = json!({"consumer_name": "c", "segment": 0, "messages_max": window, "wait_ms": 5_000});
                post(cluster, &format!("{path}/subscriptions/s/pull"), pull).await.1
            } else {
                let peek = format!("{path}/messages?segment=0&offset={got}&messages_max={window}");
                call(cluster, "GET", &peek, &[], b"").await.2
            };
            let count = answer["messages"].as_array().map_or(0, Vec::len);
            assert!(count > 0, "{answer}");
            got += count as u64;
        }
        backlog.check(if is_pull { "pull" } else { "peek" }, window);
    }
}

#[tokio::test]
async fn scattered_redeliveries_read_only_their_own_batches() {
    for kind in [SubscriptionType::Shared, SubscriptionType::KeyShared] {
        let backlog = Backlog::with_cache((200, 1), 0, |_| {}).await;
        let mut consumer = consumer(&backlog.client, "c", &settings(kind)).await;
        let mut handle = Bytes::new();
        for _ in 0..200 {
            handle = delivery(&mut consumer).await.handle;
        }
        let before = backlog.bytes_read();
        let ranges = (0..200).step_by(10).map(|at| OffsetRange { first: at, last: at }).collect();
        let release = Release { ranges, handle, delay_ms: Some(0), ..Release::default() };
        settle(&mut consumer, Verb::Release(release)).await.expect("released");
        for _ in 0..20 {
            assert_eq!(offsets(&delivery(&mut consumer).await)[0] % 10, 0);
        }
        let case = format!("redelivery, {}", kind.as_str_name());
        backlog.check_part(&case, backlog.bytes_read() - before, backlog.bytes / 10);
    }
}

#[tokio::test]
async fn dozens_of_consumers_that_read_nothing_leave_a_part_of_the_budget_to_the_others() {
    const BUDGET: u64 = 16 << 20;
    let cluster = Cluster::start_with(|config| config.limits.dispatch_bytes_max = BUDGET).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut producer = client.producer(TOPIC).await;
    for _ in 0..200 {
        producer.publish(1, vec![0; 64 << 10]).await;
    }
    // They share a connection, so that little of what they do not read fits into the client.
    let mut stalled = Vec::new();
    for n in 0..36 {
        let open = open_consume(TOPIC, &format!("stalled-{n}"));
        stalled.push(client.open_consumer(open).await.expect("opened"));
    }
    for consumer in &stalled {
        consumer.credit(1 << 40, 1 << 40).await;
    }
    let held = || cluster.broker().held().dispatch_bytes;
    eventually("the budget is scarce", async || held() > BUDGET / 2).await;
    let mut eager = cluster.client().await.consumer(TOPIC, "eager").await;
    assert_eq!(eager.deliveries(200).await, Vec::from_iter(0..200));
    assert!(held() < BUDGET - (1 << 20), "{} of {BUDGET}", held());
}
