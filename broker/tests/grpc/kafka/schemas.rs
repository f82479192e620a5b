//! The policy `schema_validation` for Kafka's producers, and the schemas of Pulsar's messages for its consumers.

use bytes::{Bytes, BytesMut};
use geminga_kafka_protocol::{Code, messages::ProduceRequest};
use geminga_proto::v1::SchemaValidation;
use kafka_protocol::records::{
    Compression, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions,
};

use super::{Wire, batch, listens, produce};
use crate::{
    harness::Cluster,
    pulsar,
    schemas::{
        NAMESPACE, avro,
        crossing::{AVRO, JSON, STRING, publish_typed, record},
    },
};

#[tokio::test]
async fn a_compressed_batch_with_a_bad_value_is_refused_and_the_answer_names_the_record() {
    let cluster = Cluster::start_with(listens).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    client.validate(SchemaValidation::Payload).await;
    client.register(NAMESPACE, "t-value", avro(r#""string""#)).await.expect("id 1");
    assert_eq!(wire.create("t", 1, &[]).await, Code::NONE);
    let (good, bad) = ("\0\0\0\0\x01\x02a", "\0\0\0\0\x01\x08a");
    let request: ProduceRequest = produce("t", 0, batch(None, &[good, bad], Compression::Gzip));
    let answer = wire.ask(request).await.responses.remove(0).partition_responses.remove(0);
    let named: Vec<i32> = answer.record_errors.iter().map(|error| error.batch_index).collect();
    assert_eq!((answer.error_code, named), (Code::INVALID_RECORD, vec![1]));
    assert_eq!(
        wire.produce("t", 0, batch(None, &[good], Compression::Gzip)).await,
        (Code::NONE, 0)
    );
}

#[tokio::test]
async fn a_pulsar_value_comes_as_a_kafka_serializer_writes_it_and_without_a_schema_header() {
    let cluster = Cluster::start_with(|config| {
        listens(config);
        pulsar::listens(config);
    })
    .await;
    let (mut wire, order) = (Wire::to(cluster.broker()).await, record("Order", &["id"]));
    for (topic, schema, value, expected) in [
        ("avro", (AVRO, order.as_str()), &b"\x0e"[..], &b"\0\0\0\0\x01\x0e"[..]),
        ("json", (JSON, order.as_str()), &b"{}"[..], &b"\0\0\0\0\x02{}"[..]),
        ("string", (STRING, ""), &b"text"[..], &b"text"[..]),
    ] {
        publish_typed(&cluster, topic, schema, value).await;
        let mut fetched = Bytes::from(wire.fetch(topic, 0, 0).await.records.0.concat());
        let mut batches = RecordBatchDecoder::decode_all(&mut fetched).expect("batches");
        let got = batches.remove(0).records.remove(0);
        assert_eq!(got.value.as_deref(), Some(expected), "{topic}");
        assert!(got.headers.keys().all(|name| name.as_str() != "__value_schema_id"), "{topic}");
    }
}

#[tokio::test]
async fn a_schema_header_that_a_processor_copied_from_its_input_misleads_no_kafka_consumer() {
    let cluster = Cluster::start_with(listens).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    let (order, total) = (record("Order", &["id", "cents"]), record("Total", &["sum"]));
    client.register(NAMESPACE, "orders-value", avro(&order)).await.expect("id 1");
    client.register(NAMESPACE, "t-value", avro(&total)).await.expect("id 2");
    let wide = record("Wide", &["a", "b", "c", "d", "e", "f"]);
    client.register(NAMESPACE, "others-value", avro(&wide)).await.expect("id 3");
    assert_eq!(wire.create("t", 1, &[]).await, Code::NONE);
    // A value, the id in its header, and the header that a consumer gets.
    let cases = [
        ("\0\0\0\0\x02\x0e", "\0\0\0\0\x01", "x-value_schema_id"),
        ("\x0e\x0e", "\0\0\0\0\x01", "__value_schema_id"),
        ("\0\0\0\0\x02\x0e", "\0\0\0\0\x03", "__value_schema_id"),
        ("\0\0\0\0\x09\x0e", "\0\0\0\0\x01", "__value_schema_id"),
    ];
    for (compression, offset) in [(Compression::None, 0), (Compression::Gzip, 4)] {
        let mut sent = batch(Some(offset), &cases.map(|(value, ..)| value), Compression::None);
        let mut records = RecordBatchDecoder::decode(&mut sent).expect("a batch").records;
        for (record, (_, id, _)) in records.iter_mut().zip(cases) {
            record.headers.insert("__value_schema_id".into(), Some(id.into()));
        }
        let (mut sent, options) =
            (BytesMut::new(), RecordEncodeOptions { version: 2, compression });
        RecordBatchEncoder::encode(&mut sent, &records, &options).expect("encoded");
        assert_eq!(wire.produce("t", 0, sent.freeze()).await, (Code::NONE, offset.into()));

        let mut fetched = Bytes::from(wire.fetch("t", 0, offset.into()).await.records.0.concat());
        let got = RecordBatchDecoder::decode(&mut fetched).expect("a batch");
        assert_eq!((got.compression, got.records.len()), (compression, cases.len()));
        for (got, (value, id, name)) in got.records.iter().zip(cases) {
            let headers = got.headers.iter().map(|(name, id)| (name.as_str(), id.as_deref()));
            assert_eq!(Vec::from_iter(headers), [(name, Some(id.as_bytes()))], "{value:?}");
            assert_eq!(got.value.as_deref(), Some(value.as_bytes()));
        }
    }
}
