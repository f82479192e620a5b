//! Neither protocol can store what the other cannot read, and dead letters stay out of Kafka's patterns.

use geminga_proto::{
    ids::Offset,
    reason::Reason,
    records::BATCH_BYTES_MAX,
    v1::{self, Codec, PublishRequest, publish_frame::Frame, publish_reply::Reply},
};
use prost::Message;

use super::{front::front, *};
use crate::harness::{self, Cluster, Pair, eventually, refused};

const TOPIC: &str = "public/default/t";

/// A valid batch that claims one record more than it holds.
fn overstated(compression: Compression) -> Bytes {
    let mut bytes = batch(None, &["a", "b"], compression).to_vec();
    (bytes[26], bytes[60]) = (2, 3); // the last offset delta, and the count
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &bytes[21..]) as u32;
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

/// A native batch of three messages: a valid zstd frame of one raw block with these bytes.
fn zstd_of(plain: &[u8]) -> PublishRequest {
    let block = ((plain.len() as u32) << 3 | 1).to_le_bytes();
    let frame = [&[0x28, 0xb5, 0x2f, 0xfd, 0x20, plain.len() as u8][..], &block[..3], plain];
    let batch = v1::Batch {
        codec: Codec::Zstd.into(),
        uncompressed_size: plain.len() as u32,
        payload: frame.concat().into(),
        ..harness::batch(0, 3, "")
    };
    PublishRequest { topic: TOPIC.into(), batch: Some(batch), ..PublishRequest::default() }
}

/// Three messages; the one in the middle is given as it is encoded.
fn around(middle: &[u8]) -> Vec<u8> {
    let one = |value: &'static str| {
        let records = vec![v1::Record { value: Some(value.into()), ..v1::Record::default() }];
        v1::RecordBatch { records }.encode_to_vec()
    };
    [&one("a")[..], &[0x0a, middle.len() as u8], middle, &one("c")].concat()
}

#[tokio::test]
async fn every_compressed_batch_of_a_connection_is_checked_also_behind_a_front() {
    let pair = Pair::start(front).await;
    Wire::to(pair.cluster.broker()).await.create("t", 16, &[]).await;
    let index = pair.segment_of_other(TOPIC).await.cast_signed();
    for broker in [&pair.other, pair.cluster.broker()] {
        let mut wire = Wire::to(broker).await;
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            assert_eq!(wire.produce("t", index, batch(None, &["a"], codec)).await.0, Code::NONE);
            assert_eq!(wire.produce("t", index, overstated(codec)).await.0, Code::INVALID_RECORD);
        }
    }
}

#[tokio::test]
async fn a_record_that_inflates_beyond_a_native_batch_is_refused() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 1, &[]).await;
    for (bytes, code) in
        [(BATCH_BYTES_MAX - 100, Code::NONE), (BATCH_BYTES_MAX, Code::MESSAGE_TOO_LARGE)]
    {
        let sent = batch(None, &[&"x".repeat(bytes)], Compression::Zstd);
        assert_eq!(wire.produce("t", 0, sent).await.0, code);
    }
    let read = cluster.take_over(TOPIC).await.read(Offset(0), 1, 1).await.expect("read");
    assert_eq!(read[0].header.format(), v1::PayloadFormat::Native);
}

#[tokio::test]
async fn undecodable_native_messages_are_refused_and_stored_ones_do_not_stop_a_kafka_consumer() {
    let mut cluster = Cluster::start().await;
    let bad = || [zstd_of(b"no record batch"), zstd_of(&around(b"\xff"))];
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    for request in bad() {
        client.publisher().publish(request).await.expect("not inflated without Kafka's listener");
    }
    cluster.kill().await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let client = cluster.client().await;
    for request in bad() {
        assert_eq!(refused(client.publisher().publish(request).await), Reason::InvalidRequest);
    }
    let fetch = async || Wire::to(cluster.broker()).await.fetch("t", 0, 0).await;
    eventually("it is loaded", async || fetch().await.error_code == Code::NONE).await;
    client.publisher().publish(zstd_of(&around(b"\x12\x01b"))).await.expect("stored");
    let mut wire = Wire::to(cluster.broker()).await;
    for (from, expected) in [(0, &[(3, "a"), (5, "c")][..]), (6, &[(6, "a"), (7, "b"), (8, "c")])] {
        let read = values(&wire.fetch("t", 0, from).await);
        let read: Vec<_> = read.iter().map(|(offset, value)| (*offset, value.as_str())).collect();
        assert!(read.starts_with(expected), "{read:?}");
    }
}

#[tokio::test]
async fn a_batch_belongs_to_the_trace_of_its_first_sampled_record() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 1, &[]).await;
    let trace = |digit: &str, flags| format!("00-{}-{}-{flags}", digit.repeat(32), "b".repeat(16));
    let traces = ["no trace".to_owned(), trace("1", "00"), trace("2", "01"), trace("3", "01")];
    let sent = edited(plain(&["x"; 4]), |n, record| {
        record.headers.insert("traceparent".into(), Some(traces[n].clone().into()));
    });
    assert_eq!(wire.produce("t", 0, sent).await.0, Code::NONE);
    let read = cluster.take_over(TOPIC).await.read(Offset(0), 1, 4).await.expect("read");
    assert_eq!(read[0].header.traceparent, traces[2]);
}

/// The batch, with each record changed.
pub(super) fn edited(mut batch: Bytes, edit: impl Fn(usize, &mut Record)) -> Bytes {
    let mut records = RecordBatchDecoder::decode(&mut batch).expect("a batch").records;
    records.iter_mut().enumerate().for_each(|(n, record)| edit(n, record));
    let (mut bytes, compression) = (BytesMut::new(), Compression::Lz4);
    RecordBatchEncoder::encode(
        &mut bytes,
        &records,
        &RecordEncodeOptions { version: 2, compression },
    )
    .expect("encoded");
    bytes.freeze()
}

#[tokio::test]
async fn a_dead_letter_topic_is_read_by_its_name_and_matches_only_a_pattern_with_a_tilde() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    for topic in ["t~s~dlq", "t"] {
        wire.create(topic, 1, &[]).await;
    }
    let listed = wire.ask(MetadataRequest::default()).await.topics;
    assert_eq!(listed.iter().map(|topic| topic.name.as_deref()).collect::<Vec<_>>(), [Some("t")]);
    assert_eq!(wire.fetch("t~s~dlq", 0, 0).await.error_code, Code::NONE);
    for (pattern, matches_t) in [("t.*", true), ("t.*~dlq", false)] {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: format!("g-{matches_t}"),
            member_id: "m".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_regex: Some(pattern.into()),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let assigned = wire.ask(request).await.assignment.0.expect("assigned").topic_partitions;
        let are_t: Vec<_> = assigned.iter().map(|one| one.topic_id == listed[0].topic_id).collect();
        assert_eq!(are_t, [matches_t], "{pattern}");
    }
}

#[tokio::test]
async fn each_node_tells_the_sizes_of_the_partitions_that_it_leads() {
    let pair = Pair::start(listens).await;
    let (mut here, mut there) =
        (Wire::to(pair.cluster.broker()).await, Wire::to(&pair.other).await);
    here.create("t", 16, &[]).await;
    let index = pair.segment_of_other(TOPIC).await.cast_signed();
    there.produce("t", index, plain(&[&"x".repeat(5_000)])).await;
    let sizes = async |broker: &Broker, topics| -> Vec<(i32, i64)> {
        let dirs = Wire::to(broker).await.ask(DescribeLogDirsRequest { topics }).await.results;
        let of_t = dirs[0].topics.iter().filter(|topic| topic.name == "t");
        let partitions = of_t.flat_map(|topic| &topic.partitions);
        partitions.map(|one| (one.partition_index, one.partition_size)).collect()
    };
    eventually("each partition is at one node", async || {
        let both = [sizes(pair.cluster.broker(), None).await, sizes(&pair.other, None).await];
        both.concat().len() == 16
    })
    .await;
    let named =
        |topic: &str| DescribableLogDirTopic { topic: topic.into(), partitions: vec![index] };
    let one = || Some(vec![named("t"), named("t"), named("missing")]);
    assert_eq!(sizes(pair.cluster.broker(), one()).await, []);
    assert!(matches!(sizes(&pair.other, one()).await[..], [(_, 5_000..6_000)]));
}

#[tokio::test]
async fn a_dead_letter_topic_has_an_alias_without_a_tilde_that_hides_no_topic() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    let (alias, namesake) = ("__dlq.t..s", "public/default/__dlq.t..s");
    for topic in ["t~s~dlq", namesake] {
        wire.create(topic, 1, &[]).await;
        assert_eq!(wire.produce(topic, 0, plain(&[topic])).await, (Code::NONE, 0));
    }
    assert_eq!(values(&wire.fetch(alias, 0, 0).await), [(0, "t~s~dlq".to_owned())]);
    assert_eq!(wire.commit("g", alias, 0, 1).await, Code::NONE);
    assert_eq!(wire.committed("g", "t~s~dlq", 0).await, (Code::NONE, 1));
    let listed = wire.ask(MetadataRequest::default()).await.topics;
    assert_eq!(listed.iter().map(|one| one.name.as_deref()).collect::<Vec<_>>(), [Some(namesake)]);
}

#[tokio::test]
async fn a_large_compressed_native_batch_is_checked_too() {
    let cluster = Cluster::start_with(listens).await;
    let mut producer = cluster.client().await.producer(TOPIC).await;
    let records = vec![v1::Record { value: Some(vec![0; 2 << 20].into()), ..Default::default() }];
    let plain = v1::RecordBatch { records }.encode_to_vec();
    let (codec, uncompressed_size) = (Codec::Zstd.into(), plain.len() as u32);
    let payload: Bytes = zstd::encode_all(&plain[..], 1).expect("compressed").into();
    let batch = |count| v1::Batch {
        codec,
        uncompressed_size,
        payload: payload.clone(),
        ..harness::batch(0, count, "")
    };
    let call = PublishRequest { topic: TOPIC.into(), batch: Some(batch(2)), ..Default::default() };
    let called = cluster.client().await.publisher().publish(call).await;
    assert_eq!(refused(called), Reason::InvalidRequest);
    producer.raw.send(Frame::Batch(batch(2))).await;
    assert!(matches!(producer.raw.reply().await, Ok(Some(Reply::Refused(_)))));
    producer.raw.send(Frame::Batch(batch(1))).await;
    assert_eq!(producer.receipt().await.base_offset, 0);
}
