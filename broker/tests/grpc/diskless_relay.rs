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
        Batch, OpenConsume, OpenPublish, PeekRequest, PublishRequest, PullRequest, ReadFrom,
        ReadRequest, Route, consume_reply::Reply, read_from,
    },
};
use tokio::time::timeout;
use tonic::Request;

use crate::{
    amqp,
    diskless::{Zoned, set_diskless},
    harness::{
        Client, Consumer, Producer, Settings, TIMEOUT, batch, fact, open_consume, reason, refused,
    },
    kafka::{self, Wire},
    reads::read_all,
};

const TOPIC: &str = "public/default/t";
const SEGMENTS: u32 = 16;
const BYTES: usize = 16 << 10;
/// A twentieth of one payload.
const FEW_BYTES: u64 = BYTES as u64 / 20;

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
    relaying.fail_reads();
    let publish = async || {
        relaying.client.publisher().publish(relaying.publishing(batch(0, 1, text(1)))).await
    };
    let mut stored = 0;
    let until_followed = async {
        loop {
            match publish().await {
                Ok(_) => stored += 1,
                Err(status) => return status,
            }
        }
    };
    let status = timeout(TIMEOUT, until_followed).await.expect("a refusal");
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
