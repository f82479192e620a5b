//! References between brokers (DL6). Clients are connected to `broker-0`, and count the payload bytes that it relays.

use std::{iter::repeat_n, time::Duration};

use bytes::Bytes;
use geminga_amqp::codec::ConfirmSelect;
use geminga_kafka_protocol::{
    Code,
    messages::{ProducePartition, ProduceRequest, ProduceTopic},
    wire::Records,
};
use geminga_managed_ledger::offload::store::faulty::ObjectFault;
use geminga_proto::{
    reason::Reason,
    v1::{
        Batch, OpenConsume, OpenPublish, OpenWork, PeekRequest, PublishRequest, PullRequest,
        ReadFrom, ReadRequest, Record, RecordBatch, Route, SubscriptionSettings, SubscriptionType,
        consume_reply::Reply, read_from,
    },
};
use geminga_pulsar::codec::pb::subscribe::Sharing;
use prost::Message as _;
use tokio::time::timeout;
use tonic::Request;

use crate::{
    amqp,
    diskless::{Zoned, set_diskless},
    harness::{
        Client, Consumer, Producer, Settings, TIMEOUT, batch, fact, open_consume, reason, refused,
    },
    kafka::{self, Wire},
    pulsar,
    reads::read_all,
    workers::{self, Worker},
};

const TOPIC: &str = "public/default/t";
const SEGMENTS: u32 = 16;
const BYTES: usize = 16 << 10;
/// A twentieth of one payload.
const FEW_BYTES: u64 = BYTES as u64 / 20;
/// The messages of a batch that is cut.
const CUT: usize = 8;

/// Two brokers with a diskless topic.
struct Relaying {
    zoned: Zoned,
    client: Client,
    /// One of `broker-1`.
    segment: u32,
}

impl Relaying {
    async fn start(change: impl Fn(&mut Settings)) -> Self {
        let relaying = Self::start_ordinary(change).await;
        relaying.turn_on().await;
        relaying
    }

    async fn start_ordinary(change: impl Fn(&mut Settings)) -> Self {
        let zoned = Zoned::start(2, change).await;
        let client = zoned.client(0).await;
        client.topic(TOPIC, SEGMENTS).await;
        let segment = of_other(&client, TOPIC).await;
        Self { zoned, client, segment }
    }

    /// Returns when both brokers follow the policy, which another topic shows.
    async fn turn_on(&self) {
        const PROBE: &str = "public/default/all";
        set_diskless(&self.client, "public/default", true).await;
        let segment = of_other(&self.client, PROBE).await;
        let (mut producer, mut consumer) = self.streams(PROBE, segment).await;
        let followed = async {
            for number in 1_000.. {
                let before = self.relayed();
                producer.publish(1, text(number)).await;
                delivered(&mut consumer).await;
                if self.relayed() - before < FEW_BYTES {
                    break;
                }
            }
        };
        timeout(TIMEOUT, followed).await.expect("both brokers follow the policy");
    }

    async fn streams(&self, topic: &str, segment: u32) -> (Producer, Consumer) {
        let route = Route::Relay.into();
        let open = OpenPublish {
            topic: topic.into(),
            segment,
            route,
            stream_number: 1,
            ..OpenPublish::default()
        };
        let producer = self.client.open_producer(open).await.expect("relayed");
        let open = OpenConsume { segment, route, ..open_consume(topic, "s") };
        let consumer = self.client.open_consumer(open).await.expect("relayed");
        consumer.credit(1 << 40, 1 << 40).await;
        (producer, consumer)
    }

    fn relayed(&self) -> u64 {
        self.zoned.cluster.metric("geminga_broker_relayed_bytes_total")
    }

    async fn objects(&self) -> usize {
        self.zoned.bucket.staging_objects().await.len()
    }

    fn publishing(&self, batch: Batch) -> PublishRequest {
        PublishRequest {
            topic: TOPIC.into(),
            segment: Some(self.segment),
            batch: Some(batch),
            ..PublishRequest::default()
        }
    }

    /// Publishes one batch with the messages [`text`] of 0 to [`CUT`], and two keys in turn.
    async fn publish_to_cut(&self) {
        let record = |number| Record { value: Some(text(number).into()), ..Record::default() };
        let records = RecordBatch { records: (0..CUT).map(record).collect() };
        let mut batch = batch(0, CUT as u32, records.encode_to_vec());
        let index = batch.index.as_mut().expect("set");
        index.key_hash = (0..CUT).map(|number| [0, u32::MAX][number % 2]).collect();
        self.client.publisher().publish(self.publishing(batch)).await.expect("stored");
    }

    fn fail_reads(&self) {
        self.zoned.bucket.faults.fail_reads(repeat_n(ObjectFault::Refused, 10_000));
    }
}

async fn of_other(client: &Client, topic: &str) -> u32 {
    let placed = client.placed(topic).await;
    placed.iter().position(|id| id == "broker-1").expect("it has a share") as u32
}

/// The value of one message; each number gives another.
fn text(number: usize) -> String {
    format!("{number:08}").repeat(BYTES / 8)
}

async fn delivered(consumer: &mut Consumer) -> Bytes {
    match consumer.reply().await.expect("no refusal") {
        Some(Reply::Delivery(delivery)) => delivery.payload,
        other => panic!("not a delivery: {other:?}"),
    }
}

/// Batches that are sent together arrive within the linger.
fn lingers(settings: &mut Settings) {
    settings.broker.diskless.linger = Duration::from_millis(500);
}

#[tokio::test]
async fn streams_that_were_opened_before_the_policy_share_uploads_and_relay_no_payload() {
    const BATCHES: usize = 100;
    let relaying = Relaying::start_ordinary(lingers).await;
    let (mut producer, mut consumer) = relaying.streams(TOPIC, relaying.segment).await;
    producer.publish(1, text(0)).await;
    delivered(&mut consumer).await;
    assert!(relaying.relayed() >= 2 * BYTES as u64);

    relaying.turn_on().await;
    let (relayed, objects) = (relaying.relayed(), relaying.objects().await);
    // The small ones stay in their frames, and in their places.
    let value = |number: usize| if number % 10 == 5 { number.to_string() } else { text(number) };
    for number in 1..=BATCHES {
        producer.send(1, value(number)).await;
    }
    for number in 1..=BATCHES {
        assert_eq!(producer.receipt().await.base_offset, number as u64);
        assert!(delivered(&mut consumer).await == batch(0, 1, value(number)).payload);
    }
    assert!(relaying.relayed() - relayed < BATCHES as u64 * FEW_BYTES);
    assert!(relaying.objects().await - objects <= 4);
}

#[tokio::test]
async fn batches_without_space_in_the_relay_budget_travel_whole_and_still_share_uploads() {
    const BATCHES: u64 = 10;
    let relaying = Relaying::start(|settings| {
        lingers(settings);
        // Streams to owners get a quarter of it.
        settings.broker.limits.relay_bytes_max = 8 * BYTES as u64;
    })
    .await;
    let (mut producer, _consumer) = relaying.streams(TOPIC, relaying.segment).await;
    let objects = relaying.objects().await;
    for number in 0..BATCHES {
        producer.send(1, text(number as usize).repeat(3)).await;
    }
    for offset in 0..BATCHES {
        assert_eq!(producer.receipt().await.base_offset, offset);
    }
    assert!((1..=4).contains(&(relaying.objects().await - objects)));
}

#[tokio::test]
async fn a_publish_a_pull_a_peek_and_a_read_relay_no_payload() {
    let relaying = Relaying::start(|_| {}).await;
    let (client, segment, sent) = (&relaying.client, relaying.segment, batch(0, 1, text(1)));
    let create = geminga_proto::admin::v1::CreateSubscriptionRequest {
        topic: TOPIC.into(),
        name: "s".into(),
        ..Default::default()
    };
    client.admin().create_subscription(create).await.expect("created");
    let before = relaying.relayed();
    client.publisher().publish(relaying.publishing(sent.clone())).await.expect("stored");

    let pull = PullRequest {
        topic: TOPIC.into(),
        segment: Some(segment),
        subscription: "s".into(),
        wait_ms: 10_000,
        ..PullRequest::default()
    };
    let pulled = client.subscriber().pull(pull).await.expect("pulled").into_inner();
    assert!(pulled.deliveries[0].payload == sent.payload);
    let from = Some(ReadFrom { from: Some(read_from::From::Offset(0)) });
    let peek = PeekRequest { topic: TOPIC.into(), segment, from, ..PeekRequest::default() };
    let peeked = client.subscriber().peek(peek).await.expect("peeked").into_inner();
    assert!(peeked.deliveries[0].payload == sent.payload);
    let read =
        ReadRequest { topic: TOPIC.into(), segments: vec![segment], ..ReadRequest::default() };
    let message = read_all(client, read).await.remove(0).message.expect("there");
    assert!(message.value == Some(text(1).into()));
    assert!((1..FEW_BYTES).contains(&(relaying.relayed() - before)));
}

#[tokio::test]
async fn a_client_cannot_send_a_reference() {
    let relaying = Relaying::start(|settings| kafka::listens(&mut settings.broker)).await;
    let mut request = Request::new(relaying.publishing(batch(0, 1, text(1))));
    request.metadata_mut().insert("geminga-references", 1_u64.into());
    assert_eq!(
        refused(relaying.client.publisher().publish(request).await),
        Reason::PermissionDenied
    );

    // A Kafka batch begins with eight bytes that its client chooses. This one is too small to be staged.
    let marked = Bytes::from([&b"\xffgeminga"[..], &kafka::plain(&["a"])[8..]].concat());
    let (mut wire, partition) = (Wire::to(relaying.zoned.broker(0)).await, relaying.segment as i32);
    assert_eq!(wire.produce("t", partition, marked).await, (Code::NONE, 0));
    assert_eq!(fetch_all(&mut wire, partition, 1).await, ["a"]);
}

#[tokio::test]
async fn a_reference_that_cannot_be_resolved_is_refused_and_the_retry_has_the_payload() {
    // The sender keeps nothing that it could give to the owner.
    let relaying =
        Relaying::start_ordinary(|settings| settings.broker.diskless.cache_bytes = 1_024).await;
    set_diskless(&relaying.client, "public/default", true).await;
    let publish = async || {
        relaying.client.publisher().publish(relaying.publishing(batch(0, 1, text(1)))).await
    };
    // The sender's first upload reads the store's marker.
    let until_followed = async {
        loop {
            let before = relaying.relayed();
            let receipt = publish().await.expect("stored").into_inner().receipt.expect("there");
            if relaying.relayed() - before < FEW_BYTES {
                return receipt.base_offset + 1;
            }
        }
    };
    let stored = timeout(TIMEOUT, until_followed).await.expect("the sender follows the policy");
    relaying.fail_reads();
    let status = publish().await.expect_err("refused");
    assert_eq!(
        (reason(&status), &*fact(&status, "unresolved_reference")),
        (Reason::SegmentFenced, "true")
    );
    let before = relaying.relayed();
    let receipt = publish().await.expect("stored").into_inner().receipt.expect("there");
    assert_eq!(receipt.base_offset, stored);
    assert!(relaying.relayed() - before >= BYTES as u64);
}

/// The first values of a partition of the topic.
async fn fetch_all(wire: &mut Wire, partition: i32, count: usize) -> Vec<String> {
    let mut all = Vec::new();
    while all.len() < count {
        let request = kafka::fetch("t", &[(partition, all.len() as i64)], 30_000);
        let fetched = wire.ask(request).await.responses.remove(0).partitions.remove(0);
        assert_eq!(fetched.error_code, Code::NONE);
        all.extend(kafka::values(&fetched).into_iter().map(|(_, value)| value));
    }
    all
}

#[tokio::test]
async fn pipelined_kafka_requests_share_uploads_and_neither_they_nor_fetches_relay_a_payload() {
    const REQUESTS: usize = 5;
    for listens in [kafka::listens, kafka::front::front] {
        let change = |settings: &mut Settings| {
            lingers(settings);
            listens(&mut settings.broker);
        };
        let relaying = Relaying::start(change).await;
        let mut wire = Wire::to(relaying.zoned.broker(0)).await;
        let partitions = 0..SEGMENTS as i32;
        for partition in partitions.clone() {
            assert_eq!(wire.produce("t", partition, kafka::plain(&["loads"])).await.0, Code::NONE);
        }
        let (relayed, objects) = (relaying.relayed(), relaying.objects().await);
        let value = |request: usize, partition: i32| text(request * 100 + partition as usize);
        let of_request = |request: usize| {
            let batches = partitions.clone().map(|index| ProducePartition {
                index,
                records: Records::of(kafka::plain(&[&value(request, index)])),
            });
            let topic_data =
                vec![ProduceTopic { name: "t".into(), partition_data: batches.collect() }];
            ProduceRequest { acks: -1, topic_data, ..Default::default() }
        };
        for request in Vec::from_iter((1..=REQUESTS).map(of_request)) {
            wire.send(&request).await;
        }
        for request in 1..=REQUESTS {
            let response = wire.receive::<ProduceRequest>().await.expect("answered");
            for stored in &response.responses[0].partition_responses {
                assert_eq!((stored.error_code, stored.base_offset), (Code::NONE, request as i64));
            }
        }
        assert!(relaying.objects().await - objects < REQUESTS);
        for partition in partitions {
            let sent = Vec::from_iter((1..=REQUESTS).map(|request| value(request, partition)));
            assert!(fetch_all(&mut wire, partition, 1 + REQUESTS).await[1..] == sent);
        }
        assert!(relaying.relayed() - relayed < REQUESTS as u64 * u64::from(SEGMENTS) * FEW_BYTES);
    }
}

#[tokio::test]
async fn a_fetch_gets_the_owners_batches_when_its_broker_cannot_read_the_staging_object() {
    let relaying = Relaying::start(|settings| kafka::listens(&mut settings.broker)).await;
    let (zoned, partition) = (&relaying.zoned, relaying.segment as i32);
    let (mut near, mut owner) = (Wire::to(zoned.broker(0)).await, Wire::to(zoned.broker(1)).await);
    assert_eq!(owner.produce("t", partition, kafka::plain(&[&text(1)])).await, (Code::NONE, 0));
    relaying.fail_reads();
    let before = relaying.relayed();
    assert!(fetch_all(&mut near, partition, 1).await == [text(1)]);
    assert!(relaying.relayed() - before >= BYTES as u64);
}

#[tokio::test]
async fn amqp_publishes_with_confirms_share_uploads_and_relay_no_payload() {
    const MESSAGES: usize = 40;
    let relaying = Relaying::start(|settings| {
        lingers(settings);
        amqp::listens(&mut settings.broker);
    })
    .await;
    let mut wire = amqp::client::Wire::to(relaying.zoned.broker(0)).await;
    wire.ok(1, &amqp::client::queue("q")).await;
    let is_first_owner = relaying.client.placed("public/default/q").await[0] == "broker-0";
    let mut wire = amqp::client::Wire::to(relaying.zoned.broker(is_first_owner.into())).await;
    wire.ok(1, &ConfirmSelect::default()).await;
    let (relayed, objects) = (relaying.relayed(), relaying.objects().await);
    let bodies = Vec::from_iter((0..MESSAGES).map(text));
    wire.publish(1, "q", &Vec::from_iter(bodies.iter().map(String::as_str))).await;
    assert_eq!(wire.confirmed(1, MESSAGES as u64).await, Ok(true));
    assert!((1..FEW_BYTES).contains(&(relaying.relayed() - relayed)));
    assert!(relaying.objects().await - objects <= 4);
    assert!(wire.get(2, "q").await == Ok(format!("1:{}", bodies[0])));
}

#[tokio::test]
async fn a_worker_that_takes_a_native_and_a_kafka_batch_one_by_one_relays_no_value() {
    let relaying = Relaying::start(|settings| kafka::listens(&mut settings.broker)).await;
    let (client, partition) = (&relaying.client, relaying.segment as i32);
    // With a subscription, the owner keeps new batches in memory.
    let (segment, route) = (relaying.segment, Route::Relay.into());
    let open = OpenConsume { segment, route, ..open_consume(TOPIC, "idle") };
    let _idle = client.open_consumer(open).await.expect("relayed");
    let before = relaying.relayed();
    relaying.publish_to_cut().await;
    let values = Vec::from_iter((CUT..2 * CUT).map(text));
    let produced = kafka::plain(&Vec::from_iter(values.iter().map(String::as_str)));
    let mut wire = Wire::to(relaying.zoned.broker(0)).await;
    assert_eq!(wire.produce("t", partition, produced).await, (Code::NONE, CUT as i64));

    let open = OpenWork { topic: TOPIC.into(), ..workers::shared(1) };
    let (mut worker, mut taken) = (Worker::open(client, open).await.expect("opened"), Vec::new());
    for _ in 0..2 * CUT {
        let job = worker.start().await;
        worker.accept(&job).await;
        taken.push(job.message.value.expect("there"));
    }
    taken.sort();
    assert!(taken == Vec::from_iter((0..2 * CUT).map(text)));
    assert!((1..CUT as u64 * FEW_BYTES).contains(&(relaying.relayed() - before)));
}

#[tokio::test]
async fn a_key_shared_consumer_that_gets_some_messages_of_a_batch_relays_no_value() {
    for short_deliveries in [false, true] {
        let relaying = Relaying::start(|_| {}).await;
        let r#type = SubscriptionType::KeyShared.into();
        let open = OpenConsume {
            segment: relaying.segment,
            route: Route::Relay.into(),
            settings: Some(SubscriptionSettings { r#type, ..SubscriptionSettings::default() }),
            short_deliveries,
            ..open_consume(TOPIC, "s")
        };
        let mut consumer = relaying.client.open_consumer(open).await.expect("relayed");
        let before = relaying.relayed();
        relaying.publish_to_cut().await;
        consumer.credit(CUT as u64 / 2, 1 << 40).await;
        let mut count = 0;
        while count < CUT / 2 {
            let Ok(Some(Reply::Delivery(part))) = consumer.reply().await else {
                panic!("not a delivery")
            };
            let records = RecordBatch::decode(part.payload).expect("native").records;
            let values = Vec::from_iter(records.into_iter().filter_map(|record| record.value));
            let offsets = part.deliver.iter().flat_map(|range| range.first..=range.last);
            assert!(values == Vec::from_iter(offsets.map(|offset| text(offset as usize))));
            count += values.len();
        }
        assert!((1..FEW_BYTES).contains(&(relaying.relayed() - before)));
    }
}

#[tokio::test]
async fn a_pulsar_consumer_of_a_kafka_batch_relays_no_value() {
    let relaying = Relaying::start(|settings| {
        kafka::listens(&mut settings.broker);
        pulsar::listens(&mut settings.broker);
    })
    .await;
    let topic = format!("persistent://{TOPIC}-partition-{}", relaying.segment);
    let mut consumer = pulsar::client::Wire::to(relaying.zoned.broker(0)).await;
    let subscribe = pulsar::client::consumer(0, &topic, Sharing::Shared);
    consumer.subscribe(&subscribe, CUT as u32).await.expect("relayed");

    let (before, values) = (relaying.relayed(), Vec::from_iter((0..CUT).map(text)));
    let produced = kafka::plain(&Vec::from_iter(values.iter().map(String::as_str)));
    let mut wire = Wire::to(relaying.zoned.broker(0)).await;
    assert_eq!(wire.produce("t", relaying.segment as i32, produced).await, (Code::NONE, 0));
    for value in values {
        assert!(consumer.receive().await.body == value);
    }
    assert!((1..FEW_BYTES).contains(&(relaying.relayed() - before)));
}
