//! The keys of other protocols on a topic with Pulsar's partitioner.

use geminga_proto::{
    FEATURE_LEVEL,
    admin::v1::{CreateTopicRequest, UpdateTopicRequest},
    key_hash::pulsar_segment,
    v1::{
        self, OpenPublish, Partitioner, Record, RecordBatch, SendRequest,
        messages_client::MessagesClient, publish_frame::Frame, publish_reply::Reply,
    },
};
use prost::Message;

use super::*;
use crate::{
    harness,
    kafka::{self, adapter::Kafka},
    protocols::Adapter,
};

/// The key `k` belongs to partition 1 of these two, and `l` to partition 0.
async fn with_two_partitions() -> Cluster {
    assert_eq!([b"k", b"l"].map(|key| pulsar_segment(key, 2)), [1, 0]);
    let cluster = Cluster::start_with(|config| {
        listens(config);
        Kafka::configure(config);
    });
    let (cluster, partitioner) = (cluster.await, Partitioner::Pulsar.into());
    let request = CreateTopicRequest { name: TOPIC.into(), segments: 2, partitioner };
    cluster.client().await.admin().create_topic(request).await.expect("created");
    cluster
}

fn keyed() -> Record {
    Record { key: Some("k".into()), ..Record::default() }
}

/// Whether a new stream and `Send` store the key `k` in this segment.
async fn is_stored_natively(cluster: &Cluster, segment: u32) -> [bool; 2] {
    let (client, feature_level) = (cluster.client().await, FEATURE_LEVEL);
    let open = OpenPublish { topic: TOPIC.into(), segment, feature_level, ..Default::default() };
    let mut stream = client.open_producer(open).await.expect("opened");
    let mut sent = harness::batch(0, 1, RecordBatch { records: vec![keyed()] }.encode_to_vec());
    sent.index.get_or_insert_default().has_key = vec![true];
    stream.raw.send(Frame::Batch(sent)).await;
    let by_stream = match stream.raw.reply().await.expect("the stream goes on") {
        Some(Reply::Receipt(_)) => true,
        Some(Reply::Refused(refused)) if refused.message.contains("second partition") => false,
        other => panic!("{other:?}"),
    };
    let messages = vec![v1::Message { key: keyed().key, ..v1::Message::default() }];
    let request =
        SendRequest { topic: TOPIC.into(), messages, segment: Some(segment), ..Default::default() };
    [by_stream, MessagesClient::new(client.channel.clone()).send(request).await.is_ok()]
}

/// Whether producer 0 stores a message with this key of one byte.
async fn is_stored(wire: &mut Wire, key: u8) -> bool {
    let head = [&Metadata::default().encode_to_vec()[..], &[0x32, 1, key]].concat();
    let entry = [&(head.len() as u32).to_be_bytes()[..], &head[..]].concat();
    wire.write(Kind::Send, &pb::Send::default(), &entry).await;
    let answer = wire.next_of(&[Kind::SendReceipt, Kind::SendError]).await;
    answer.expect("an answer").kind == Kind::SendReceipt
}

#[tokio::test]
async fn a_native_producer_that_names_a_segment_follows_the_partitioner_of_a_strict_topic() {
    let cluster = with_two_partitions().await;
    for _before_and_after_the_first_key in 0..2 {
        assert_eq!(is_stored_natively(&cluster, 0).await, [false; 2]);
        assert_eq!(is_stored_natively(&cluster, 1).await, [true; 2]);
    }
    let request = UpdateTopicRequest {
        name: TOPIC.into(),
        strict_publish: Some(false),
        ..Default::default()
    };
    cluster.client().await.admin().update_topic(request).await.expect("updated");
    eventually("it is stored", async || is_stored_natively(&cluster, 0).await == [true; 2]).await;
}

#[tokio::test]
async fn a_pulsar_key_that_no_sample_shows_gets_no_second_partition_from_a_kafka_producer() {
    for is_kafka_first in [true, false] {
        let cluster = with_two_partitions().await;
        let mut wire = Wire::to(cluster.broker()).await;
        wire.open(&producer(0, "t-partition-0")).await.expect("opened");
        for _sample in 0..20 {
            assert!(is_stored(&mut wire, b'l').await);
        }
        let mut other = kafka::Wire::to(cluster.broker()).await;
        if is_kafka_first {
            assert_eq!(other.produce_to_t(1, &keyed()).await, Ok(()));
            assert!(!is_stored(&mut wire, b'k').await);
        } else {
            assert!(is_stored(&mut wire, b'k').await);
            let refused = other.produce_to_t(1, &keyed()).await;
            assert!(refused.is_err_and(|why| why.contains("Pulsar producer")));
        }
    }
}
