//! Publishing: receipts, order, refusals that leave the stream open, and unary calls.

use std::time::Duration;

use bytes::Bytes;
use geminga_proto::{
    key_hash::key_hash,
    reason::Reason,
    v1::{Batch, Codec, OpenPublish, PublishRequest, RecordIndex, publish_frame, publish_reply},
};
use tonic::transport::Endpoint;

use crate::access::{ADMIN_TOKEN, Headers};
use crate::harness::{Channel, Client, Cluster, batch, eventually, open_consume, reason, refused};

const TOPIC: &str = "public/default/t";

#[tokio::test]
async fn receipts_come_in_order_with_dense_offsets() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut producer = client.producer(TOPIC).await;
    for i in 0..100u32 {
        producer.send(1 + i % 3, vec![7; 100]).await;
    }
    let (mut next, mut last) = (0, 0);
    for _ in 0..100 {
        let receipt = producer.receipt().await;
        assert_eq!(receipt.base_offset, next);
        assert!(receipt.hi_sequence > last && !receipt.duplicate && receipt.epoch > 0);
        next += u64::from(receipt.count);
        last = receipt.hi_sequence;
    }
    assert_eq!(last, producer.last);
}

#[tokio::test]
async fn a_first_publish_creates_the_topic_where_the_policy_allows_it() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let mut producer = client.producer("public/default/new").await;
    producer.publish(1, "x").await;
    let elsewhere = OpenPublish { topic: "public/nowhere/t".into(), ..OpenPublish::default() };
    assert_eq!(refused(client.open_producer(elsewhere).await), Reason::NamespaceNotFound);
    let strict = Cluster::start_with(|config| config.auto_create_topics = false).await;
    let open = OpenPublish { topic: TOPIC.into(), ..OpenPublish::default() };
    assert_eq!(refused(strict.client().await.open_producer(open).await), Reason::TopicNotFound);
}

#[tokio::test]
async fn a_refused_batch_leaves_the_stream_open_and_the_rest_of_its_chain_refused() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut producer = client.producer(TOPIC).await;
    producer.publish(1, "one").await;
    // First an index that does not match, then a batch chained behind it, then one chained to the last accepted batch.
    let mut broken = batch(1, 1, "two");
    broken.index = Some(RecordIndex::default());
    for frame in [broken, batch(2, 1, "three"), batch(1, 1, "two again")] {
        producer.raw.send(publish_frame::Frame::Batch(frame)).await;
    }
    for expected in [Reason::InvalidRequest, Reason::OutOfSequence] {
        match producer.raw.reply().await.expect("open") {
            Some(publish_reply::Reply::Refused(refused)) => {
                assert_eq!(refused.reason, expected.as_str());
                assert_eq!(refused.pushed_sequence, 1);
            }
            other => panic!("not refused: {other:?}"),
        }
    }
    assert_eq!(producer.receipt().await.hi_sequence, 2);
}

#[tokio::test]
async fn an_oversized_batch_is_refused_and_an_oversized_frame_ends_the_stream_with_a_typed_reason()
{
    let cluster = Cluster::start_with(|config| {
        config.limits.message_bytes_max = 1_000;
        config.limits.batch_bytes_max = 2_000;
    })
    .await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut producer = client.producer(TOPIC).await;
    for (messages, bytes) in [(1, 1_001), (2, 2_001)] {
        producer.raw.send(publish_frame::Frame::Batch(batch(0, messages, vec![0; bytes]))).await;
        match producer.raw.reply().await.expect("open") {
            Some(publish_reply::Reply::Refused(refused)) => {
                assert_eq!(refused.reason, "MESSAGE_TOO_LARGE")
            }
            other => panic!("not refused: {other:?}"),
        }
    }
    producer.publish(2, vec![0; 1_900]).await;
    producer.raw.send(publish_frame::Frame::Batch(batch(2, 1, vec![0; 18 << 20]))).await;
    assert_eq!(reason(&producer.raw.reply().await.expect_err("refused")), Reason::MessageTooLarge);
    let request = PublishRequest {
        topic: TOPIC.into(),
        batch: Some(batch(0, 1, vec![0; 18 << 20])),
        ..PublishRequest::default()
    };
    assert_eq!(refused(client.publisher().publish(request).await), Reason::MessageTooLarge);
}

#[tokio::test]
async fn a_producer_that_ignores_its_credit_is_refused() {
    let cluster = Cluster::start_with(|config| config.limits.publish_window_batches = 0).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut producer = client.producer(TOPIC).await;
    assert_eq!(producer.opened.granted_batches, 0);
    producer.send(1, "x").await;
    assert_eq!(reason(&producer.raw.reply().await.expect_err("ended")), Reason::CreditExceeded);
}

#[tokio::test]
async fn credit_is_given_back_so_that_a_producer_within_it_goes_on_for_ever() {
    let cluster = Cluster::start_with(|config| config.limits.publish_window_batches = 4).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut producer = client.producer(TOPIC).await;
    let (mut granted, mut receipts) = (producer.opened.granted_batches, 0);
    let mut sent = 0;
    while receipts < 100 {
        while sent < granted && sent < 100 {
            producer.send(1, "x").await;
            sent += 1;
        }
        match producer.raw.reply().await.expect("open") {
            Some(publish_reply::Reply::Receipt(_)) => receipts += 1,
            Some(publish_reply::Reply::Credit(credit)) => granted = credit.granted_batches,
            other => panic!("unexpected: {other:?}"),
        }
    }
}

/// The transport polls no stream whose window is closed.
#[tokio::test]
async fn a_producer_that_reads_no_receipts_is_served_and_holds_no_budget() {
    const BATCHES: u64 = 400;
    let cluster = Cluster::start_with(|config| config.limits.broker_bytes_max = 100_000).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut consumer = client.consumer(TOPIC, "s").await;
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.broker().address()));
    let narrow = endpoint.expect("valid").initial_stream_window_size(512).connect().await;
    let channel = Channel::new(narrow.expect("connects"), Headers::bearer(ADMIN_TOKEN));
    let mut stalled = Client { channel }.producer(TOPIC).await;
    for offset in 0..BATCHES {
        stalled.send(1, vec![0; 1_000]).await;
        assert_eq!(consumer.delivery().await, [offset]);
    }
    eventually("the budget is whole", async || cluster.broker().held().publish_bytes == 0).await;
    client.producer(TOPIC).await.publish(1, vec![0; 90_000]).await;
    for offset in 0..BATCHES {
        assert_eq!(stalled.receipt().await.base_offset, offset);
    }
}

#[tokio::test]
async fn a_stream_whose_batches_stall_leaves_a_quarter_of_the_budget_to_others() {
    let cluster = Cluster::start_with(|config| {
        config.limits.broker_bytes_max = 100_000;
        config.limits.unary_deadline = Duration::from_secs(1);
        config.limits.busy_after = Duration::from_millis(100);
    })
    .await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut stalled = client.producer(TOPIC).await;
    stalled.publish(1, "stored").await;
    cluster.cut_bookies_off(true);
    for _ in 0..30 {
        stalled.send(1, vec![0; 5_000]).await;
    }
    eventually("much is held", async || cluster.broker().held().publish_bytes > 75_000).await;
    let batch = Some(batch(0, 1, vec![0; 10_000]));
    let request = PublishRequest { topic: TOPIC.into(), batch, ..PublishRequest::default() };
    let answer = cluster.client().await.publisher().publish(request).await;
    assert_eq!(refused(answer), Reason::DeadlineExceeded, "it was admitted, and waits for bookies");
    cluster.cut_bookies_off(false);
    for _ in 0..30 {
        stalled.receipt().await;
    }
}

#[tokio::test]
async fn unary_publish_is_routed_by_key_and_numbered_by_the_broker() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 4).await;
    let mut segments = std::collections::BTreeSet::new();
    for i in 0..20u32 {
        let key = key_hash(&i.to_be_bytes());
        let index = RecordIndex { key_hash: vec![key], has_key: vec![true], ..Default::default() };
        let batch = geminga_proto::v1::Batch { index: Some(index), ..batch(0, 1, "x") };
        let request = PublishRequest {
            topic: TOPIC.into(),
            batch: Some(batch.clone()),
            ..PublishRequest::default()
        };
        let one = client.publisher().publish(request.clone()).await.expect("stored").into_inner();
        let two = client.publisher().publish(request).await.expect("stored").into_inner();
        assert_eq!(one.segment, two.segment, "one key, one segment");
        let offsets = [one, two].map(|r| r.receipt.expect("there").base_offset);
        assert!(offsets[0] < offsets[1]);
        segments.insert(key / (u32::MAX / 4 + 1));
    }
    assert_eq!(segments.len(), 4);
}

#[tokio::test]
async fn a_unary_retry_under_the_same_name_and_sequences_is_stored_once() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 4).await;
    let request = PublishRequest {
        topic: TOPIC.into(),
        producer_name: "p".into(),
        batch: Some(batch(0, 3, "abc")),
        ..PublishRequest::default()
    };
    let first = client.publisher().publish(request.clone()).await.expect("stored").into_inner();
    let second = client.publisher().publish(request).await.expect("stored").into_inner();
    assert_eq!(first.segment, second.segment);
    assert!(!first.receipt.expect("there").duplicate);
    assert!(second.receipt.expect("there").duplicate);
}

#[tokio::test]
async fn a_resumed_session_goes_on_where_it_was() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut producer = client.producer(TOPIC).await;
    producer.publish(5, "x").await;
    let token = producer.opened.resume_token.clone();
    drop(producer);
    let open = OpenPublish {
        topic: TOPIC.into(),
        resume_token: token,
        stream_number: 2,
        ..OpenPublish::default()
    };
    let resumed = client.open_producer(open).await.expect("resumed");
    assert_eq!(resumed.opened.last_persisted_sequence, 5);
}

#[tokio::test]
async fn a_payload_that_consumers_could_not_read_is_refused_and_its_stream_goes_on() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut producer = client.producer(TOPIC).await;
    let good = batch(0, 1, "x");
    let json = Bytes::from_static(br#"{"order": 7}"#);
    let no_batch = Batch { uncompressed_size: json.len() as u32, payload: json, ..good.clone() };
    let no_frame = Batch { codec: Codec::Zstd.into(), ..good.clone() };
    let too_few = Batch { payload: batch(0, 2, "xy").payload, ..good.clone() };
    let too_few = Batch { uncompressed_size: too_few.payload.len() as u32, ..too_few };
    for unreadable in [no_batch, no_frame, too_few] {
        let request = PublishRequest {
            topic: TOPIC.into(),
            batch: Some(unreadable.clone()),
            ..PublishRequest::default()
        };
        let status = client.publisher().publish(request).await.expect_err("refused");
        assert_eq!(reason(&status), Reason::InvalidRequest);
        assert!(status.message().contains("payload"), "{status:?}");
        producer.raw.send(publish_frame::Frame::Batch(unreadable)).await;
        match producer.raw.reply().await.expect("open") {
            Some(publish_reply::Reply::Refused(refused)) => {
                assert_eq!(refused.reason, "INVALID_REQUEST");
            }
            other => panic!("not refused: {other:?}"),
        }
    }
    assert_eq!(producer.publish(1, "good").await.base_offset, 0, "nothing of them is stored");
}

/// Fields that clients send along are stored in the batch's header, so every later owner must be able to read them.
#[tokio::test]
async fn a_topic_outlives_a_trace_of_a_later_version_with_a_long_tail() {
    let mut cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let known = format!("{}-{}-01", "a".repeat(32), "b".repeat(16));
    let traceparent = format!("01-{known}-{}", "x".repeat(1_100_000));
    let traced = Batch { traceparent, ..batch(0, 1, "x") };
    let request =
        PublishRequest { topic: TOPIC.into(), batch: Some(traced), ..PublishRequest::default() };
    client.publisher().publish(request).await.expect("stored");
    cluster.kill().await;
    cluster.start_broker(|_| {}).await;
    let client = cluster.client().await;
    let mut consumer = crate::types::reopened(&client, open_consume(TOPIC, "s")).await;
    let delivery = crate::types::delivery(&mut consumer).await;
    assert_eq!(delivery.traceparent, format!("00-{known}"));
}

#[tokio::test]
async fn two_of_one_name_that_say_no_stream_number_do_not_pass_for_one() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let open = || OpenPublish {
        topic: TOPIC.into(),
        producer_name: "orders".into(),
        ..OpenPublish::default()
    };
    let mut first = client.open_producer(open()).await.expect("open");
    let mut second = client.open_producer(open()).await.expect("open");
    assert!(!second.publish(1, "two").await.duplicate);
    first.send(1, "one").await;
    let refused = loop {
        match first.raw.reply().await {
            Ok(Some(publish_reply::Reply::Credit(_))) => {}
            other => break other,
        }
    };
    let fenced = match refused {
        Ok(Some(publish_reply::Reply::Refused(refused))) => refused.reason,
        Err(status) => status.message().to_owned(),
        other => panic!("it was acknowledged for another's message: {other:?}"),
    };
    assert!(fenced.contains("PRODUCER_FENCED") || fenced.contains("later stream"), "{fenced}");
}

#[tokio::test]
async fn a_stream_that_needs_its_topic_to_exist_does_not_create_it() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let open =
        OpenPublish { topic: TOPIC.into(), topic_must_exist: true, ..OpenPublish::default() };
    assert_eq!(refused(client.open_producer(open.clone()).await), Reason::TopicNotFound);
    client.producer(TOPIC).await;
    client.open_producer(open).await.expect("another producer has created it");
}
