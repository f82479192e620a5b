//! Producers that store each message once and in key order: across splits, schema changes and invalid neighbours.

use bytes::Bytes;
use geminga_broker::amqp::{self, RoutingOutcome, VirtualHost};
use geminga_proto::{
    Feature,
    admin::v1::{CreateTopicRequest, DescribeTopicRequest, UpdateTopicRequest},
    reason::Reason,
    records,
    v1::{
        AccessMode, Batch, Codec, CompressedMessages, Header, Message, MessageList, OpenPublish,
        Partitioner, PeekRequest, ReadFrom, ReadRequest, Record, RecordBatch, SchemaValidation,
        SendRequest, SendResponse, Sent, messages_client::MessagesClient, publish_frame::Frame,
        publish_reply::Reply, read_from,
    },
};
use prost::Message as _;

use crate::{
    exchanges::{connect, durable},
    harness::{Client, Cluster, Pair, batch, eventually, fact, refused},
    messages::{self, message, sending},
    newer::kill_and_hold_level,
    reads::{read_all, reading},
    schemas::avro,
    splitting::{split, unordered},
    transactions::NAMESPACE,
    types::TOPIC,
};

/// A string under the schema with the id 1.
const VALID: &str = "\0\0\0\0\x01\x02a";

/// Twenty messages of as many keys.
fn call(first_sequence: u64, layout_epoch: u64) -> SendRequest {
    let messages = (0..20).map(|key: u32| message(key, VALID));
    SendRequest { producer_name: "app".into(), first_sequence, layout_epoch, ..sending(messages) }
}

fn asking_for_epoch() -> SendRequest {
    SendRequest { layout_epoch: 1, ..sending([]) }
}

async fn send(client: &Client, request: SendRequest) -> SendResponse {
    MessagesClient::new(client.channel.clone()).send(request).await.expect("answered").into_inner()
}

#[track_caller]
fn assert_all(response: &SendResponse, holds: fn(&Sent) -> bool) {
    assert!(!response.receipts.is_empty() && response.receipts.iter().all(holds), "{response:?}");
}

fn is_new(sent: &Sent) -> bool {
    sent.reason.is_empty() && !sent.duplicate
}

/// The number of messages in each segment.
async fn counts(client: &Client) -> Vec<u64> {
    let topic = client.admin().describe_topic(DescribeTopicRequest { name: TOPIC.into() }).await;
    topic.expect("described").into_inner().segments.iter().map(|one| one.next_offset).collect()
}

async fn until_in_layout(client: &Client, epoch: u64) {
    let is_known = async || send(client, asking_for_epoch()).await.layout_epoch == epoch;
    eventually("the broker knows the layout", is_known).await;
}

async fn create_validated(client: &Client, segments: u32) {
    client.register(NAMESPACE, "t-value", avro(r#""string""#)).await.expect("id 1");
    client.validate(SchemaValidation::Payload).await;
    client.topic(TOPIC, segments).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_named_call_is_repeated_by_its_layout_and_the_next_one_follows_the_split() {
    let pair = Pair::start(|_| {}).await;
    let (one, other) = (pair.cluster.client().await, Client::of(&pair.other).await);
    assert_eq!(send(&one, asking_for_epoch()).await.layout_epoch, 1);
    assert_all(&send(&one, call(1, 1)).await, is_new);
    assert_eq!(unordered(&one).await, [""; 0]);
    split(&one, 0).await;
    for client in [&one, &other] {
        assert_all(&send(client, call(1, 1)).await, |sent| sent.duplicate && sent.segment == 0);
        let late = send(client, call(21, 1)).await;
        assert_all(&late, |sent| sent.resend && !sent.repeat);
        assert_eq!(late.layout_epoch, 2);
    }
    let spread = send(&other, call(41, 2)).await;
    assert_all(&spread, is_new);
    let moved: Vec<bool> = spread.receipts.iter().map(|sent| sent.segment == 1).collect();
    assert!(moved.contains(&true) && moved.contains(&false));

    split(&one, 1).await;
    until_in_layout(&one, 3).await;
    assert_all(&send(&one, call(41, 2)).await, |sent| sent.duplicate);
    assert_eq!(counts(&one).await.iter().sum::<u64>(), 40);
    for (sent, has_moved) in send(&one, call(61, 2)).await.receipts.iter().zip(moved) {
        assert_eq!((sent.resend, is_new(sent)), (has_moved, !has_moved));
    }
}

#[tokio::test]
async fn a_layout_that_is_not_known_stores_nothing_and_a_passing_refusal_asks_for_a_repeat() {
    let cluster = Cluster::start().await;
    let (client, partitioner) = (cluster.client().await, Partitioner::Kafka.into());
    let create = CreateTopicRequest { name: TOPIC.into(), segments: 1, partitioner };
    client.admin().create_topic(create).await.expect("created");
    let grow = UpdateTopicRequest { name: TOPIC.into(), segments: 2, ..Default::default() };
    client.admin().update_topic(grow).await.expect("grown");
    until_in_layout(&client, 2).await;
    for epoch in [1, u64::MAX] {
        let response = send(&client, call(1, epoch)).await;
        assert_all(&response, |sent| sent.resend);
        assert_eq!(response.layout_epoch, 2);
    }
    assert_all(&send(&client, call(21, 2)).await, is_new);
    let unnamed = SendRequest { producer_name: String::new(), ..call(0, 2) };
    assert_eq!(refused(messages::send(&client, unnamed).await), Reason::InvalidRequest);

    let access = AccessMode::Exclusive.into();
    let exclusive = OpenPublish { topic: TOPIC.into(), access, ..OpenPublish::default() };
    let _holder = client.open_producer(exclusive).await.expect("opened");
    let blocked = send(&client, call(41, 2)).await;
    assert_all(&blocked, |sent| !sent.resend && sent.repeat == (sent.segment == 0));
    assert!(blocked.receipts.iter().any(|sent| sent.repeat));
}

#[tokio::test]
async fn no_call_names_a_layout_until_every_node_would_obey_it() {
    let mut cluster = Cluster::start().await;
    kill_and_hold_level(&mut cluster, Feature::SendLayout.level() - 1).await;
    cluster.start_broker(|_| {}).await;
    let client = cluster.client().await;
    for request in [asking_for_epoch(), call(1, 1)] {
        let status = messages::send(&client, request).await.expect_err("refused");
        assert_eq!(fact(&status, "feature_level"), "16");
    }
}

#[tokio::test]
async fn a_stored_batch_gets_its_receipt_after_its_schema_is_deleted() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    create_validated(&client, 1).await;
    assert_all(&send(&client, call(1, 1)).await, is_new);
    let mut producer = client.producer(TOPIC).await;
    producer.publish(1, VALID).await;
    client.delete_subject("t-value", false).await.expect("deleted");

    assert_all(&send(&client, call(21, 1)).await, |sent| sent.reason == "SCHEMA_VIOLATION");
    for epoch in [0, 1] {
        assert_all(&send(&client, call(1, epoch)).await, |sent| sent.duplicate);
    }
    producer.last = 0;
    assert!(producer.publish(1, VALID).await.duplicate);
    assert_eq!(counts(&client).await, [21]);
}

#[tokio::test]
async fn a_delayed_attempt_of_an_invalid_call_is_not_stored_under_a_later_schema() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.validate(SchemaValidation::Payload).await;
    client.topic(TOPIC, 1).await;
    let plain = SendRequest { producer_name: "plain".into(), ..call(1, 0) };
    assert_eq!(refused(messages::send(&client, plain.clone()).await), Reason::SchemaViolation);
    let first = send(&client, call(1, 1)).await;
    assert!(first.receipts[1].resend, "{first:?}");

    client.register(NAMESPACE, "t-value", avro(r#""string""#)).await.expect("id 1");
    let is_stored = async || messages::send(&client, plain.clone()).await.is_ok();
    eventually("a call without a layout uses its sequences again", is_stored).await;
    assert_eq!(send(&client, call(1, 1)).await, first);
    assert_all(&send(&client, call(21, 1)).await, is_new);
    assert_eq!(counts(&client).await, [40]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_message_of_a_call_fails_alone_through_any_broker() {
    let pair = Pair::start(|_| {}).await;
    let clients = [pair.cluster.client().await, Client::of(&pair.other).await];
    create_validated(&clients[0], 2).await;
    let mut next = 1;
    for client in &clients {
        for invalid in [message(17, "text"), Message { priority: Some(99), ..message(17, VALID) }] {
            let mut request = call(next, 1);
            request.messages[17] = invalid;
            let receipts = send(client, request.clone()).await.receipts;
            assert_eq!(receipts[17].details["record"], "17");
            for (index, sent) in receipts.iter().enumerate() {
                assert!(!sent.repeat && (is_new(sent) || sent.resend) == (index != 17), "{sent:?}");
            }
            let rest = request.messages.into_iter().zip(&receipts).filter(|(_, sent)| sent.resend);
            let messages = rest.map(|(message, _)| message).collect();
            assert_all(&send(client, SendRequest { messages, ..call(next + 20, 1) }).await, is_new);
            next += 40;
        }
    }
    assert_eq!(counts(&clients[0]).await.iter().sum::<u64>(), 4 * 19);
}

#[tokio::test]
async fn a_stream_names_the_invalid_record_and_no_later_batch_overtakes_its_neighbours() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    create_validated(&client, 1).await;
    let mut producer = client.producer(TOPIC).await;
    let frame = |prev: u64, values: &[&'static str]| {
        let values = values.iter().map(|value| Some(Bytes::from(*value)));
        let records: Vec<Record> =
            values.map(|value| Record { value, ..Record::default() }).collect();
        let built = batch(prev, records.len() as u32, RecordBatch { records }.encode_to_vec());
        Frame::Batch(Batch { hi_sequence: prev + 3, ..built })
    };
    for (prev, values) in [(0, [VALID, "x", VALID]), (3, [VALID; 3]), (6, [VALID, VALID, "x"])] {
        producer.raw.send(frame(prev, &values)).await;
    }
    for record in [Some(1), None, Some(2)] {
        let reply = producer.raw.reply().await;
        let Ok(Some(Reply::Refused(refusal))) = &reply else { panic!("{reply:?}") };
        assert_eq!((refusal.record, refusal.pushed_sequence), (record, 0));
    }
    for (prev, count, offset) in [(0, 2, 0), (3, 3, 2), (6, 2, 5)] {
        producer.raw.send(frame(prev, &[VALID; 3][..count])).await;
        assert_eq!(producer.receipt().await.base_offset, offset);
    }
}

#[tokio::test]
async fn amqp_connections_spread_over_a_split_queue_and_each_keeps_to_one_segment() {
    async fn publish(hosts: &[&VirtualHost]) {
        let message = amqp::AmqpMessage { routing_key: "t".into(), ..Default::default() };
        let mut confirms = Vec::new();
        for host in hosts.repeat(10) {
            confirms.push(host.publish(&message, true).await.expect("accepted"));
        }
        for confirm in confirms {
            assert_eq!(confirm.await, RoutingOutcome::Stored);
        }
    }
    let cluster = Cluster::start().await;
    let (client, old) = (cluster.client().await, connect(cluster.broker()).await);
    old.declare_queue(durable("t", &[])).await.expect("declared");
    publish(&[&old]).await;
    split(&client, 0).await;
    until_in_layout(&client, 2).await;
    let (one, other) = (connect(cluster.broker()).await, connect(cluster.broker()).await);
    publish(&[&one, &old, &other]).await;
    assert_eq!(counts(&client).await, [30, 10]);
    split(&client, 1).await;
    until_in_layout(&client, 3).await;
    publish(&[&one, &old, &other]).await;
    assert_eq!(counts(&client).await[..2], [50, 20]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_that_takes_over_a_name_numbers_above_the_earlier_one_and_stops_it() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 2).await;
    let taking_over = SendRequest { producer_name: "app".into(), ..asking_for_epoch() };
    let opened = send(&client, taking_over.clone()).await;
    assert!(opened.next_sequence > 0 && opened.layout_epoch == 1, "{opened:?}");
    // As if the clock had been far ahead then.
    let earlier = opened.next_sequence + (1 << 50);
    assert_all(&send(&client, call(earlier, 1)).await, is_new);

    let later = send(&client, taking_over).await.next_sequence;
    assert_all(&send(&client, call(later, 1)).await, is_new);
    assert_all(&send(&client, call(later, 1)).await, |sent| sent.duplicate);
    let overtaken = send(&client, call(earlier + 20, 1)).await;
    assert_all(&overtaken, |sent| sent.reason == Reason::SequenceConflict.as_str());
    assert_eq!(counts(&client).await.iter().sum::<u64>(), 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn takeovers_in_quick_succession_get_rising_numbers() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 2).await;
    let taking_over = SendRequest { producer_name: "app".into(), ..asking_for_epoch() };
    let mut numbers = vec![send(&client, taking_over.clone()).await.next_sequence];
    assert_all(&send(&client, call(numbers[0], 1)).await, is_new);
    for _ in 0..10 {
        numbers.push(send(&client, taking_over.clone()).await.next_sequence);
    }
    assert!(numbers.is_sorted_by(|earlier, later| earlier + 100_000 < *later), "{numbers:?}");
}

#[tokio::test]
async fn compressed_messages_are_neither_offered_nor_taken_below_feature_level_18() {
    let mut cluster = Cluster::start().await;
    kill_and_hold_level(&mut cluster, 17).await;
    cluster.start_broker(|_| {}).await;
    let client = cluster.client().await;
    assert!(!send(&client, asking_for_epoch()).await.takes_compressed);
    let compressed = Some(compressed(Codec::Zstd, &[message("k", "v".repeat(1_000))]));
    let sent = messages::send(&client, SendRequest { compressed, ..sending([]) }).await;
    assert_eq!(fact(&sent.expect_err("refused"), "feature_level"), "17");
}

fn compressed(codec: Codec, messages: &[Message]) -> CompressedMessages {
    let plain = MessageList { messages: messages.to_vec() }.encode_to_vec();
    CompressedMessages {
        codec: codec.into(),
        uncompressed_size: plain.len() as u32,
        count: messages.len() as u32,
        payload: records::compress(codec, &plain).expect("smaller"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_messages_are_stored_with_their_codec_and_come_back_whole() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    assert!(send(&client, asking_for_epoch()).await.takes_compressed);
    // Both below and above the size that is inflated on other threads.
    for (codec, bytes) in [(Codec::Lz4, 1_000), (Codec::Zstd, 600_000)] {
        let sent = vec![Message { priority: Some(3), ..message("k", "v".repeat(bytes)) }; 2];
        let request = SendRequest { compressed: Some(compressed(codec, &sent)), ..sending([]) };
        let response = send(&client, request).await;
        assert_all(&response, is_new);
        let offset = response.receipts[0].offset.expect("reported");

        let from = Some(ReadFrom { from: Some(read_from::From::Offset(offset)) });
        let peek = PeekRequest { topic: TOPIC.into(), from, ..PeekRequest::default() };
        let peeked = client.subscriber().peek(peek).await.expect("peeked").into_inner();
        assert_eq!(peeked.deliveries[0].codec(), codec);
        let all = read_all(&client, ReadRequest { offset: Some(offset), ..reading() }).await;
        assert_eq!(all.into_iter().filter_map(|one| one.message).collect::<Vec<_>>(), sent);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_messages_that_differ_from_their_description_or_exceed_a_limit_store_nothing() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let good = compressed(Codec::Zstd, &[message("k", "v".repeat(1_000))]);
    let headers = Message { other_headers: vec![Header::default(); 100_001], ..Message::default() };
    for (bad, reason) in [
        (CompressedMessages { count: 2, ..good.clone() }, Reason::InvalidRequest),
        (CompressedMessages { codec: 9, ..good.clone() }, Reason::InvalidRequest),
        (CompressedMessages { uncompressed_size: 10, ..good.clone() }, Reason::InvalidRequest),
        (
            CompressedMessages { uncompressed_size: 1 << 30, ..good.clone() },
            Reason::MessageTooLarge,
        ),
        (compressed(Codec::Lz4, &[headers]), Reason::InvalidRequest),
    ] {
        let request = SendRequest { compressed: Some(bad), ..sending([]) };
        assert_eq!(refused(messages::send(&client, request).await), reason);
    }
    let both = SendRequest { compressed: Some(good), ..sending([message("k", "v")]) };
    assert_eq!(refused(messages::send(&client, both).await), Reason::InvalidRequest);
    assert_eq!(counts(&client).await, [0]);
}
