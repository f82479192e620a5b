//! Kafka's clients for tests: batches as the crate `kafka-protocol` writes and reads them.

use bytes::{Bytes, BytesMut};
use geminga_proto::{ids::Offset, records::Records, v1};
pub(crate) use kafka_protocol::records::Compression;
use kafka_protocol::records::{
    Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};

use super::{Served, StoredBatch};

/// A record as an application sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Said {
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) time_ms: i64,
    pub(crate) headers: Vec<(String, Option<Bytes>)>,
}

pub(crate) fn said(key: &str, value: Option<&str>) -> Said {
    let bytes = |text: &str| Bytes::from(text.to_owned());
    Said { key: Some(bytes(key)), value: value.map(bytes), ..Said::default() }
}

/// One batch; `producer` is an id, an epoch and the first sequence.
pub(crate) fn produced(
    all: &[Said],
    compression: Compression,
    producer: Option<(i64, i16, i32)>,
) -> Bytes {
    let (producer_id, producer_epoch, first) = producer.unwrap_or((-1, -1, -1));
    let record = |(place, said): (i32, &Said)| Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id,
        producer_epoch,
        timestamp_type: TimestampType::Creation,
        offset: place.into(),
        sequence: first.wrapping_add(place),
        timestamp: said.time_ms,
        key: said.key.clone(),
        value: said.value.clone(),
        headers: said
            .headers
            .iter()
            .map(|(name, value)| (name.clone().into(), value.clone()))
            .collect(),
    };
    let (records, mut batch) = ((0..).zip(all).map(record).collect::<Vec<_>>(), BytesMut::new());
    RecordBatchEncoder::encode(
        &mut batch,
        &records,
        &RecordEncodeOptions { version: 2, compression },
    )
    .expect("written");
    batch.freeze()
}

/// The records that a Kafka consumer reads, by offset.
pub(crate) fn fetched(served: Served, base_offset: Offset) -> Vec<(u64, Said)> {
    let mut bytes = Bytes::from(served.at(base_offset).concat());
    let set = RecordBatchDecoder::decode(&mut bytes).expect("they read it");
    assert!(bytes.is_empty(), "its length is right");
    let said = |record: Record| {
        let headers =
            record.headers.into_iter().map(|(name, value)| (name.to_string(), value)).collect();
        (
            record.offset as u64,
            Said { key: record.key, value: record.value, time_ms: record.timestamp, headers },
        )
    };
    set.records.into_iter().map(said).collect()
}

/// The records that a native consumer reads, by offset.
pub(crate) fn consumed(batch: &StoredBatch) -> Vec<(u64, v1::Record)> {
    let (header, kept) = (&batch.header, batch.kept());
    assert_eq!(
        (header.format(), header.base_offset),
        (v1::PayloadFormat::Native, batch.base_offset.0)
    );
    let mut records = Records::open(
        v1::Codec::try_from(header.codec).expect("known"),
        header.uncompressed_size,
        header.count,
        batch.payload.clone(),
    )
    .expect("sound");
    let all = (batch.base_offset.0..).zip(std::iter::from_fn(|| records.read().expect("sound")));
    all.filter(|(at, _)| kept.iter().any(|(first, last)| (first.0..=last.0).contains(at))).collect()
}
