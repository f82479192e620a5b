//! A key has one partition, whichever protocol writes it.

use geminga_metadata::{MetadataStore, Op, Txn};
use geminga_proto::{
    admin::v1::{CreateTopicRequest, UpdateTopicRequest},
    key_hash::{equal_ranges, kafka_segment, key_hash},
    reason::{Reason, Retry},
    storage::v1 as storage,
    v1::{
        self, OpenPublish, PublishRequest, SendRequest, messages_client::MessagesClient,
        publish_frame::Frame, publish_reply::Reply,
    },
};
use prost::Message;

use super::{across::edited, *};
use crate::harness::{self, Client, Cluster, Pair, eventually, refused};

const TOPIC: &str = "public/default/t";

fn keyed(key: &str) -> v1::Batch {
    let records = vec![v1::Record { key: Some(key.to_owned().into()), ..v1::Record::default() }];
    let mut batch = harness::batch(0, 1, v1::RecordBatch { records }.encode_to_vec());
    batch.index.get_or_insert_default().has_key = vec![true];
    batch
}

#[tokio::test]
async fn the_server_places_keys_as_java_does_and_refuses_those_of_a_stream_that_would_not() {
    let cluster = Cluster::start_with(listens).await;
    Wire::to(cluster.broker()).await.create("t", 7, &[]).await;
    let client = cluster.client().await;
    for key in ["a", "ab", "order-1001"] {
        let request = PublishRequest {
            topic: TOPIC.into(),
            batch: Some(keyed(key)),
            ..PublishRequest::default()
        };
        assert_eq!(
            client.publisher().publish(request).await.expect("stored").into_inner().segment,
            kafka_segment(key.as_bytes(), 7)
        );
    }
    let mut older = client.raw_publish().await.expect("a stream");
    older
        .send(Frame::Open(OpenPublish {
            topic: TOPIC.into(),
            feature_level: 8,
            ..OpenPublish::default()
        }))
        .await;
    assert!(matches!(older.reply().await, Ok(Some(Reply::Opened(_)))));
    older.send(Frame::Batch(keyed("a"))).await;
    assert!(
        matches!(older.reply().await, Ok(Some(Reply::Refused(why))) if why.message.contains("partitioner"))
    );
    older.send(Frame::Batch(harness::batch(0, 1, "without a key"))).await;
    assert!(matches!(older.reply().await, Ok(Some(Reply::Receipt(_)))));
}

#[tokio::test]
async fn a_call_that_is_repeated_across_a_growth_is_not_taken_for_stored_where_it_is_not() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 2, &[]).await;
    let key = |of: (u32, u32)| {
        (0..)
            .map(|n: u32| n.to_string())
            .find(|key| (kafka_segment(key.as_bytes(), 2), kafka_segment(key.as_bytes(), 3)) == of)
    };
    let send = async |key: Option<String>, first_sequence| {
        let messages = vec![v1::Message { key: key.map(Into::into), ..v1::Message::default() }];
        let request = SendRequest {
            topic: TOPIC.into(),
            producer_name: "p".into(),
            first_sequence,
            messages,
            ..SendRequest::default()
        };
        MessagesClient::new(cluster.client().await.channel)
            .send(request)
            .await
            .expect("stored")
            .into_inner()
            .receipts
            .remove(0)
    };
    // Sequence 1 was meant for segment 0, and did not arrive.
    assert_eq!(send(key((1, 1)), 2).await.segment, 1);
    let more = vec![MorePartitions { name: "t".into(), count: 3, assignments: None }];
    assert_eq!(
        wire.ask(CreatePartitionsRequest { topics: more, ..Default::default() }).await.results[0]
            .error_code,
        Code::NONE
    );
    let repeated = send(key((0, 1)), 1).await;
    assert_eq!((repeated.segment, repeated.offset, repeated.duplicate), (1, Some(1), false));
}

#[tokio::test]
async fn a_topic_with_kafkas_partitioner_grows_in_one_step_and_no_topic_shrinks() {
    let cluster = Cluster::start_with(listens).await;
    Wire::to(cluster.broker()).await.create("t", 2, &[]).await;
    let client = cluster.client().await;
    client.topic("public/default/ranges", 2).await;
    let update = async |name: &str, segments| {
        client
            .admin()
            .update_topic(UpdateTopicRequest {
                name: name.into(),
                segments,
                partitioner: 0,
                unordered: false,
                strict_publish: None,
            })
            .await
    };
    for (name, segments) in [(TOPIC, 1), (TOPIC, 1_001), ("public/default/ranges", 1)] {
        assert_eq!(refused(update(name, segments).await), Reason::InvalidRequest);
    }
    for _ in 0..2 {
        let layout =
            update(TOPIC, 100).await.expect("grown").into_inner().layout.expect("a layout");
        assert_eq!((layout.epoch, layout.segments.len()), (2, 100));
    }
}

pub(super) fn kafka_keyed(key: &str) -> Bytes {
    edited(plain(&["x"]), |_, record| record.key = Some(key.to_owned().into()))
}

/// For the tests in which other protocols publish to the topic `t`.
impl Wire {
    pub(crate) async fn create_t(&mut self, partitions: i32, configs: &[(&str, &str)]) {
        assert_eq!(self.create("t", partitions, configs).await, Code::NONE);
    }

    pub(crate) async fn compact_t(cluster: &Cluster) {
        compaction::compact(cluster).await;
    }

    /// An error is the text of a refusal that producers do not retry.
    pub(crate) async fn produce_to_t(&mut self, to: u32, sent: &v1::Record) -> Result<(), String> {
        let mut records = RecordBatchDecoder::decode(&mut plain(&["x"])).expect("a batch").records;
        (records[0].key, records[0].value) = (sent.key.clone(), sent.value.clone());
        records[0].timestamp = sent.event_time_ms.map_or(-1, u64::cast_signed);
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        let mut batch = BytesMut::new();
        RecordBatchEncoder::encode(&mut batch, &records, &options).expect("encoded");
        let mut answer = self.ask(produce("t", to.cast_signed(), batch.freeze())).await;
        let answer = answer.responses.remove(0).partition_responses.remove(0);
        match answer.error_code {
            Code::NONE => Ok(()),
            Code::INVALID_RECORD | Code::INVALID_TIMESTAMP | Code::MESSAGE_TOO_LARGE => {
                Err(answer.error_message.unwrap_or_default())
            }
            other => panic!("{other:?}"),
        }
    }
}

/// A key, and its partition among 16 by ranges and by Kafka's partitioner; the two differ.
fn contested_key() -> (String, i32, i32) {
    let places = (0..).map(|n: u32| n.to_string()).map(|key| {
        let hash = key_hash(key.as_bytes());
        let by_ranges = equal_ranges(16).iter().position(|(_, last)| hash <= *last);
        let by_kafka = kafka_segment(key.as_bytes(), 16).cast_signed();
        (key, by_ranges.expect("covered") as i32, by_kafka)
    });
    { places }.find(|(_, by_ranges, by_kafka)| by_ranges != by_kafka).expect("most keys")
}

/// The segment that a native message with this key is stored in.
async fn send_natively(client: &Client, key: Option<&str>) -> i32 {
    let key = key.map(|key| key.to_owned().into());
    let messages = vec![v1::Message { key, ..v1::Message::default() }];
    let request = SendRequest { topic: TOPIC.into(), messages, ..SendRequest::default() };
    let sent = MessagesClient::new(client.channel.clone()).send(request).await.expect("stored");
    sent.into_inner().receipts[0].segment.cast_signed()
}

#[tokio::test]
async fn after_splits_kafka_clients_see_the_partitions_in_order_and_keep_writing_keys() {
    let cluster = Cluster::start_with(listens).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    client.topic(TOPIC, 1).await;
    let key = crate::splitting::moving_key();
    send_natively(&client, Some(&key)).await;
    assert_eq!(wire.produce("t", 0, kafka_keyed(&key)).await.0, Code::NONE);
    assert_eq!(crate::splitting::unordered(&client).await, ["Kafka producers"]);
    for _ in 0..2 {
        crate::splitting::split(&client, 0).await;
    }
    assert_eq!(send_natively(&client, Some(&key)).await, 1);
    for partition in [2, 1, 0] {
        assert_eq!(wire.produce("t", partition, kafka_keyed(&key)).await.0, Code::NONE);
    }
    eventually("the new partitions are listed", || async {
        let request = MetadataRequest { topics: None, ..Default::default() };
        let all = Wire::to(cluster.broker()).await.ask(request).await;
        all.topics[0].partitions.iter().map(|one| one.partition_index).eq(0..3)
    })
    .await;
}

#[tokio::test]
async fn a_topic_without_native_keys_takes_the_partitioner_of_its_kafka_producer() {
    let cluster = Cluster::start_with(listens).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    client.topic(TOPIC, 16).await;
    send_natively(&client, None).await;
    let mut older = client.raw_publish().await.expect("a stream");
    let open = OpenPublish { topic: TOPIC.into(), feature_level: 8, ..OpenPublish::default() };
    older.send(Frame::Open(open)).await;
    assert!(matches!(older.reply().await, Ok(Some(Reply::Opened(_)))));
    let (key, _, by_kafka) = contested_key();
    assert_eq!(wire.produce("t", by_kafka, kafka_keyed(&key)).await.0, Code::NONE);
    assert_eq!(send_natively(&client, Some(&key)).await, by_kafka);
    assert_eq!(wire.produce("t", by_kafka, kafka_keyed(&key)).await.0, Code::NONE);
    older.send(Frame::Batch(keyed(&key))).await;
    assert!(matches!(older.reply().await, Ok(Some(Reply::Refused(_)))), "it knows only ranges");
    let again = CreateTopicRequest { name: TOPIC.into(), segments: 16, partitioner: 0 };
    let created = client.admin().create_topic(again).await.expect("it exists").into_inner();
    let layout = created.layout.expect("a layout");
    assert_eq!((layout.epoch, layout.partitioner), (1, 0), "released SDKs fail on another answer");
}

#[tokio::test]
async fn a_topic_with_native_keys_refuses_only_misplaced_keys_until_it_is_switched() {
    let pair = Pair::start(front::front).await;
    let client = pair.cluster.client().await;
    client.topic(TOPIC, 16).await;
    let (key, by_ranges, by_kafka) = contested_key();
    assert_eq!(send_natively(&client, Some(&key)).await, by_ranges);
    for broker in [pair.cluster.broker(), &pair.other] {
        let mut wire = Wire::to(broker).await;
        let mut answer = wire.ask(produce("t", by_kafka, kafka_keyed(&key))).await;
        let answer = answer.responses.remove(0).partition_responses.remove(0);
        assert_eq!(answer.error_code, Code::INVALID_RECORD);
        assert!(answer.error_message.is_some_and(|why| why.contains("--partitioner kafka")));
        assert_eq!(wire.produce("t", by_ranges, kafka_keyed(&key)).await.0, Code::NONE);
        assert_eq!(wire.produce("t", by_kafka, plain(&["no key"])).await.0, Code::NONE);
    }
    let partitioner = v1::Partitioner::Kafka.into();
    let switch = UpdateTopicRequest {
        name: TOPIC.into(),
        segments: 0,
        partitioner,
        unordered: false,
        strict_publish: None,
    };
    client.admin().update_topic(switch).await.expect("switched");
    let mut wire = Wire::to(&pair.other).await;
    assert_eq!(wire.produce("t", by_kafka, kafka_keyed(&key)).await.0, Code::NONE);
}

/// A key, and a partition among 16 in which Kafka's partitioner does not place it.
pub(super) fn misplaced_key() -> (&'static str, i32) {
    ("a", (kafka_segment(b"a", 16).cast_signed() + 1) % 16)
}

async fn publish_keyed(client: &Client, key: &str) -> Result<(), tonic::Status> {
    let batch = Some(keyed(key));
    let request = PublishRequest { topic: TOPIC.into(), batch, ..PublishRequest::default() };
    client.publisher().publish(request).await.map(drop)
}

#[tokio::test]
async fn keys_of_another_partitioner_are_stored_and_keep_native_keys_out_until_a_switch() {
    let pair = Pair::start(front::front).await;
    let (client, mut wire) = (pair.cluster.client().await, Wire::to(&pair.other).await);
    wire.create("t", 16, &[]).await;
    for index in 0..16 {
        assert_eq!(wire.produce("t", index, kafka_keyed("a")).await.0, Code::NONE);
    }
    let status = publish_keyed(&client, "a").await.expect_err("it would split the key");
    assert_eq!(harness::reason(&status), Reason::InvalidRequest);
    assert!(status.message().contains("murmur2_random"), "{status}");
    let (segment, route) = (kafka_segment(b"a", 16), v1::Route::Relay.into());
    let open = OpenPublish {
        topic: TOPIC.into(),
        segment,
        route,
        feature_level: 11,
        ..Default::default()
    };
    let mut stream = client.raw_publish().await.expect("a stream");
    stream.send(Frame::Open(open)).await;
    assert!(matches!(stream.reply().await, Ok(Some(Reply::Opened(_)))));
    stream.send(Frame::Batch(keyed("a"))).await;
    assert!(matches!(stream.reply().await, Ok(Some(Reply::Refused(_)))));
    send_natively(&client, None).await;
    let partitioner = v1::Partitioner::Kafka.into();
    let switch = UpdateTopicRequest {
        name: TOPIC.into(),
        segments: 0,
        partitioner,
        unordered: false,
        strict_publish: None,
    };
    client.admin().update_topic(switch).await.expect("switched");
    publish_keyed(&client, "a").await.expect("stored");
}

#[tokio::test]
async fn native_keys_keep_another_partitioner_out_but_not_a_producer_that_missed_two_growths() {
    let mut cluster = Cluster::start_with(listens).await;
    Wire::to(cluster.broker()).await.create("t", 16, &[]).await;
    let (key, elsewhere) = misplaced_key();
    let by_kafka = send_natively(&cluster.client().await, Some(key)).await;
    cluster.kill().await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let mut wire = Wire::to(cluster.broker()).await;
    for index in [by_kafka, elsewhere] {
        eventually("the partition is served again", async || {
            Wire::to(cluster.broker()).await.fetch("t", index, 0).await.error_code == Code::NONE
        })
        .await;
    }
    let mut answer = wire.ask(produce("t", elsewhere, kafka_keyed(key))).await;
    let answer = answer.responses.remove(0).partition_responses.remove(0);
    assert_eq!(answer.error_code, Code::INVALID_RECORD);
    assert!(answer.error_message.is_some_and(|why| why.contains("murmur2_random")));
    let counts = (17..).filter(|count| kafka_segment(b"a", *count).cast_signed() != by_kafka);
    for count in counts.take(2).map(u32::cast_signed) {
        let topics = vec![MorePartitions { name: "t".into(), count, assignments: None }];
        let grown = wire.ask(CreatePartitionsRequest { topics, ..Default::default() }).await;
        assert_eq!(grown.results[0].error_code, Code::NONE);
        assert_eq!(wire.produce("t", by_kafka, kafka_keyed(key)).await.0, Code::NONE);
    }
}

#[tokio::test]
async fn a_batch_in_flight_is_stored_after_an_operator_has_switched_a_purely_native_topic() {
    let cluster = Cluster::start_with(|_| {}).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 16).await;
    let (key, by_ranges, _) = contested_key();
    let segment = by_ranges.cast_unsigned();
    let open =
        OpenPublish { topic: TOPIC.into(), segment, feature_level: 11, ..Default::default() };
    let mut stream = client.raw_publish().await.expect("a stream");
    stream.send(Frame::Open(open)).await;
    assert!(matches!(stream.reply().await, Ok(Some(Reply::Opened(_)))));
    let partitioner = v1::Partitioner::Kafka.into();
    let switch = UpdateTopicRequest {
        name: TOPIC.into(),
        segments: 0,
        partitioner,
        unordered: false,
        strict_publish: None,
    };
    client.admin().update_topic(switch).await.expect("switched");
    stream.send(Frame::Batch(keyed(&key))).await;
    assert!(matches!(stream.reply().await, Ok(Some(Reply::Receipt(_)))));
}

#[tokio::test]
async fn a_key_placed_by_ranges_is_refused_after_a_kafka_producer_has_switched_the_topic() {
    let cluster = Cluster::start_with(listens).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    client.topic(TOPIC, 16).await;
    let (key, by_ranges, by_kafka) = contested_key();
    let segment = by_ranges.cast_unsigned();
    let open =
        OpenPublish { topic: TOPIC.into(), segment, feature_level: 11, ..Default::default() };
    let mut stream = client.raw_publish().await.expect("a stream");
    stream.send(Frame::Open(open)).await;
    assert!(matches!(stream.reply().await, Ok(Some(Reply::Opened(_)))));
    // The stream's client has placed its key by ranges when the Kafka producer switches the topic.
    assert_eq!(wire.produce("t", by_kafka, kafka_keyed(&key)).await.0, Code::NONE);
    stream.send(Frame::Batch(keyed(&key))).await;
    assert!(matches!(stream.reply().await, Ok(Some(Reply::Refused(_)))));
    assert_eq!(send_natively(&client, Some(&key)).await, by_kafka);
}

/// A new topic with Kafka's partitioner or with ranges, whose segments are ready when the store goes away.
async fn in_an_outage(has_ranges: bool) -> (Cluster, Client, Wire) {
    let cluster = Cluster::start_as(outage::quick).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    match has_ranges {
        true => client.topic(TOPIC, 16).await,
        false => wire.create_t(16, &[]).await,
    }
    assert_eq!(wire.produce("t", 0, plain(&["makes it active"])).await.0, Code::NONE);
    outage::begin(&cluster, 16).await;
    (cluster, client, wire)
}

/// Waits until the topic has this mark.
async fn until_marked(cluster: &Cluster, mark: storage::kafka_topic::KeyPlacement) {
    let record = geminga_metadata::keys::topic(cluster.topic_id(TOPIC).await);
    eventually("the topic is marked", async || {
        let stored = cluster.store.get(&record).await.expect("read").1.expect("there");
        let topic = storage::TopicValue::decode(stored.value).expect("a topic");
        topic.kafka.unwrap_or_default().key_placement() == mark
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn first_native_keys_need_no_store_and_keep_misplaced_ones_out() {
    for has_ranges in [false, true] {
        let (cluster, client, mut wire) = in_an_outage(has_ranges).await;
        for key in ["a", "b", "a"] {
            publish_keyed(&client, key).await.expect("stored");
        }
        // Of two partitions, at least one is not the key's.
        let mut codes = Vec::new();
        for index in 0..2 {
            codes.push((wire.produce("t", index, kafka_keyed("a")).await.0, index));
        }
        let waits = codes.iter().find(|(code, _)| *code == Code::NOT_ENOUGH_REPLICAS);
        let (_, elsewhere) = waits.expect("a code that clients retry");
        cluster.store.set_partitioned(false);
        until_marked(&cluster, storage::kafka_topic::KeyPlacement::Native).await;
        assert_eq!(produce_with_retries(&cluster, *elsewhere, "a").await, Code::INVALID_RECORD);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn first_keys_of_another_partitioner_need_no_store_and_keep_native_ones_out() {
    for has_ranges in [false, true] {
        let (cluster, client, mut wire) = in_an_outage(has_ranges).await;
        for index in 0..16 {
            assert_eq!(wire.produce("t", index, kafka_keyed("a")).await.0, Code::NONE);
        }
        assert_eq!(refused(publish_keyed(&client, "a").await), Reason::MetadataUnavailable);
        // The native producer competes with the mark.
        cluster.store.set_partitioned(false);
        assert_eq!(publish_with_retries(&cluster, "a").await, Err(Reason::InvalidRequest));
        until_marked(&cluster, storage::kafka_topic::KeyPlacement::Custom).await;
    }
}

/// Restarts the broker with the topic as 0.2.0 would have stored it: without a mark, and changed in this way.
pub(super) async fn upgrade(cluster: &mut Cluster, change: impl FnOnce(&mut storage::TopicValue)) {
    remove_key_mark(cluster, change).await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
}

/// Kills the broker, and stores the topic as 0.2.0 did.
async fn remove_key_mark(cluster: &mut Cluster, change: impl FnOnce(&mut storage::TopicValue)) {
    let record = geminga_metadata::keys::topic(cluster.topic_id(TOPIC).await);
    cluster.kill().await;
    let store = cluster.own_store();
    let stored = store.get(&record).await.expect("read").1.expect("there");
    let mut topic = storage::TopicValue::decode(stored.value).expect("a topic");
    let kafka = topic.kafka.get_or_insert_default();
    (kafka.key_placement, kafka.segments_before, kafka.grown_at_ms) = (0, 0, 0);
    change(&mut topic);
    store.txn(Txn::new().then(Op::put(record, topic.encode_to_vec()))).await.expect("stored");
}

/// Produces as a client does, which retries while a partition loads or its keys are searched.
async fn produce_with_retries(cluster: &Cluster, index: i32, key: &str) -> Code {
    let retried = [Code::NOT_LEADER_OR_FOLLOWER, Code::NOT_ENOUGH_REPLICAS];
    let mut wire = Wire::to(cluster.broker()).await;
    let until_decided = async {
        loop {
            let code = wire.produce("t", index, kafka_keyed(key)).await.0;
            if !retried.contains(&code) {
                return code;
            }
        }
    };
    timeout(TIMEOUT, until_decided).await.expect("in time")
}

/// The same for a native key.
async fn publish_with_retries(cluster: &Cluster, key: &str) -> Result<(), Reason> {
    let client = cluster.client().await;
    let until_decided = async {
        loop {
            match publish_keyed(&client, key).await.map_err(|status| harness::reason(&status)) {
                Err(reason) if reason.retry() != Retry::Never => {}
                decided => return decided,
            }
        }
    };
    timeout(TIMEOUT, until_decided).await.expect("in time")
}

/// Stores 5 MiB without keys, and then 2,000 small records.
async fn fill(wire: &mut Wire, index: i32) {
    let large = plain(&[&"x".repeat(300_000)]);
    for batch in std::iter::repeat_n(large, 17).chain([plain(&["x"; 2_000])]) {
        assert_eq!(wire.produce("t", index, batch).await.0, Code::NONE);
    }
}

#[tokio::test]
async fn one_native_key_from_before_the_mark_counts_behind_thousands_of_newer_messages() {
    let mut cluster = Cluster::start_with(listens).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    client.topic(TOPIC, 16).await;
    let (key, by_ranges, by_kafka) = contested_key();
    fill(&mut wire, by_ranges).await;
    assert_eq!(send_natively(&client, Some(&key)).await, by_ranges);
    fill(&mut wire, by_ranges).await;
    upgrade(&mut cluster, |_| ()).await;
    assert_eq!(produce_with_retries(&cluster, by_kafka, &key).await, Code::INVALID_RECORD);
}

#[tokio::test]
async fn the_search_for_old_keys_reads_beyond_the_newest_part_of_a_log_until_its_time_is_over() {
    for (seconds, expected) in [(3_600, Code::INVALID_RECORD), (0, Code::NONE)] {
        let mut cluster = Cluster::start_with(listens).await;
        let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
        client.topic(TOPIC, 16).await;
        let (key, by_ranges, by_kafka) = contested_key();
        assert_eq!(send_natively(&client, Some(&key)).await, by_ranges);
        // Each of 16 partitions is searched for at least 4 MiB.
        for _ in 0..2 {
            fill(&mut wire, by_ranges).await;
        }
        remove_key_mark(&mut cluster, |_| ()).await;
        cluster
            .start_broker(|settings| {
                listens(&mut settings.broker);
                settings.broker.limits.key_search_time = std::time::Duration::from_secs(seconds);
            })
            .await;
        assert_eq!(produce_with_retries(&cluster, by_kafka, &key).await, expected, "{seconds} s");
    }
}

#[tokio::test]
async fn with_kafkas_partitioner_the_writer_from_before_the_mark_stays_and_the_other_is_refused() {
    let (key, elsewhere) = misplaced_key();
    for was_native in [true, false] {
        let mut cluster = Cluster::start_with(listens).await;
        Wire::to(cluster.broker()).await.create("t", 16, &[]).await;
        let write = async |cluster: &Cluster, natively: bool| match natively {
            true => publish_with_retries(cluster, key).await.is_ok(),
            false => produce_with_retries(cluster, elsewhere, key).await == Code::NONE,
        };
        assert!(write(&cluster, was_native).await);
        upgrade(&mut cluster, |_| ()).await;
        assert!(!write(&cluster, !was_native).await, "{was_native}");
        assert!(write(&cluster, was_native).await, "{was_native}");
    }
}

#[tokio::test]
async fn old_keys_that_kafkas_partitioner_placed_before_a_growth_keep_no_native_key_out() {
    let mut cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 2, &[]).await;
    for key in (0..8).map(|n| n.to_string()) {
        let index = kafka_segment(key.as_bytes(), 2).cast_signed();
        assert_eq!(wire.produce("t", index, kafka_keyed(&key)).await.0, Code::NONE);
    }
    let topics = vec![MorePartitions { name: "t".into(), count: 5, assignments: None }];
    wire.ask(CreatePartitionsRequest { topics, ..Default::default() }).await;
    upgrade(&mut cluster, |topic| assert_eq!(topic.segments.len(), 5)).await;
    assert_eq!(publish_with_retries(&cluster, "a").await, Ok(()));
}

#[tokio::test]
async fn old_kafka_keys_outside_their_ranges_switch_the_topic_before_a_native_key_is_stored() {
    let mut cluster = Cluster::start_with(listens).await;
    cluster.client().await.topic(TOPIC, 16).await;
    let (key, _, by_kafka) = contested_key();
    assert_eq!(produce_with_retries(&cluster, by_kafka, &key).await, Code::NONE);
    let by_ranges = |topic: &mut storage::TopicValue| {
        (topic.partitioner, topic.layout_epoch, topic.kafka) = (0, 1, None);
    };
    upgrade(&mut cluster, by_ranges).await;
    let client = cluster.client().await;
    assert_eq!(publish_with_retries(&cluster, &key).await, Err(Reason::InvalidRequest));
    eventually("the key is stored", async || publish_keyed(&client, &key).await.is_ok()).await;
    assert_eq!(send_natively(&client, Some(&key)).await, by_kafka);
}
