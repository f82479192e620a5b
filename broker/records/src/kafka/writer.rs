//! Writes records of any format as one uncompressed Kafka batch.

use bytes::{BufMut, Bytes, BytesMut};
use geminga_proto::{dead_letter::UNDECODABLE, ids::Offset};
use prost::encoding::{encode_varint, encoded_len_varint};

use super::{
    ATTRIBUTES_AT, Batch, CONTROL, COUNT_AT, FIRST_TIME_AT, LAST_DELTA_AT, LENGTH_AT, MAGIC,
    MAGIC_AT, MAX_TIME_AT, PRODUCER_AT, RECORDS_AT, SEQUENCE_AT, TRANSACTIONAL, UNCOUNTED_BYTES,
    sealed, set,
};
use crate::{Record, StoredBatch, native::signed, payload::Writer};

/// A batch for a Kafka client, without its offset.
#[derive(Clone, Debug)]
pub struct Served(pub(crate) Bytes);

impl Served {
    pub(crate) fn empty() -> Self {
        Self(sealed(empty(1, 0)))
    }

    /// Its bytes on the wire.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub fn batch(&self) -> Batch<'_> {
        Batch(&self.0)
    }

    /// The records in it that the client hands to its application.
    #[must_use]
    pub fn messages(&self) -> u32 {
        if self.batch().attributes() & CONTROL == 0 { self.batch().count() } else { 0 }
    }

    /// A fresh head, and the rest without a copy.
    #[must_use]
    pub fn at(self, base_offset: Offset) -> [Bytes; 2] {
        let mut head = BytesMut::with_capacity(MAGIC_AT);
        head.put_u64(base_offset.0);
        head.put_slice(&self.0[LENGTH_AT..UNCOUNTED_BYTES]);
        head.put_i32(-1); // no leader epoch
        [head.freeze(), self.0.slice(MAGIC_AT..)]
    }
}

/// Writes only the records that the source keeps: a Kafka client has no other way to skip one.
pub(crate) struct BatchWriter {
    batch: BytesMut,
    kept: Option<Vec<bool>>,
    count: u32,
    first_time_ms: Option<i64>,
    max_time_ms: i64,
}

impl BatchWriter {
    /// Begins to convert `source`, whose records have about so many bytes.
    pub(crate) fn new(source: &StoredBatch, bytes: usize) -> Self {
        let (batch, kept) = (empty(source.header.count, bytes), source.kept_flags());
        Self { batch, kept, count: 0, first_time_ms: None, max_time_ms: -1 }
    }
}

impl Writer for BatchWriter {
    type Output = Served;

    const SKIPS_DAMAGED: bool = true;

    fn write(&mut self, record: &Record<'_>) {
        let Record { place, time_ms, key, value, .. } = *record;
        if self.kept.as_ref().is_some_and(|kept| !kept[place as usize]) {
            return;
        }
        let headers: Vec<_> = record.headers().map(|(name, value)| [Some(name), value]).collect();
        let time_delta = time_ms.wrapping_sub(*self.first_time_ms.get_or_insert(time_ms));
        write_record(&mut self.batch, (place, time_delta), [key, value], &headers);
        (self.count, self.max_time_ms) = (self.count + 1, time_ms.max(self.max_time_ms));
    }

    fn finish(mut self) -> Served {
        set(&mut self.batch, FIRST_TIME_AT, self.first_time_ms.unwrap_or(-1).to_be_bytes());
        set(&mut self.batch, MAX_TIME_AT, self.max_time_ms.to_be_bytes());
        set(&mut self.batch, COUNT_AT, self.count.to_be_bytes());
        Served(sealed(self.batch))
    }
}

/// A record with the header [`UNDECODABLE`] for each message of a batch. The first has the stored bytes, and the others are empty.
pub(crate) fn undecodable(source: &StoredBatch) -> Served {
    let mut writer = BatchWriter::new(source, source.payload.len());
    let time_ms = signed(source.header.publish_time_ms);
    (writer.first_time_ms, writer.max_time_ms) = (Some(time_ms), time_ms);
    let (marked, mut bytes) =
        ([UNDECODABLE, "true"].map(str::as_bytes).map(Some), &source.payload[..]);
    for place in 0..source.header.count {
        if writer.kept.as_ref().is_none_or(|kept| kept[place as usize]) {
            let value = std::mem::take(&mut bytes);
            write_record(&mut writer.batch, (place, 0), [None, Some(value)], &[marked]);
            writer.count += 1;
        }
    }
    writer.finish()
}

/// Moves a client that fetches at `from` on to `to`, or by 2^31 offsets, where there is no record for it. It must be the only batch of
/// its partition in the response.
///
/// Its one record lies before `from`, so the client drops that and continues after the batch, as it does where compaction has taken the
/// end of a batch. An empty batch would make segmentio/kafka-go start again or panic, and it hands a marker to the application.
#[must_use]
pub fn skip(from: Offset, to: Offset) -> [Bytes; 2] {
    let offsets = to.0.saturating_sub(from.0).min(i32::MAX as u64 - 1) as u32;
    let mut batch = empty(offsets + 1, 0);
    batch[FIRST_TIME_AT..PRODUCER_AT].fill(0);
    set(&mut batch, COUNT_AT, 1u32.to_be_bytes());
    write_record(&mut batch, (0, 0), [None, None], &[]);
    // Kafka's offsets are signed: before 0 comes -1.
    Served(sealed(batch)).at(Offset(from.0.wrapping_sub(1)))
}

/// Kafka's abort marker, with one offset. It moves a `read_committed` client past aborted records. No response lists aborted
/// transactions, so its producer id has no effect.
#[must_use]
pub fn abort_marker() -> Served {
    let mut batch = empty(1, 0);
    set(&mut batch, ATTRIBUTES_AT, (TRANSACTIONAL | CONTROL).to_be_bytes());
    batch[FIRST_TIME_AT..SEQUENCE_AT].fill(0);
    set(&mut batch, COUNT_AT, 1u32.to_be_bytes());
    // The key is version 0 and the type "abort"; the value is version 0 and a coordinator epoch.
    write_record(&mut batch, (0, 0), [Some(&[0; 4]), Some(&[0; 6])], &[]);
    Served(sealed(batch))
}

/// The head of a batch without producer, times and records.
fn empty(offsets: u32, capacity: usize) -> BytesMut {
    let mut batch = BytesMut::with_capacity(RECORDS_AT + capacity);
    batch.put_bytes(0, RECORDS_AT);
    batch[MAGIC_AT] = MAGIC;
    set(&mut batch, LAST_DELTA_AT, offsets.saturating_sub(1).to_be_bytes());
    batch[FIRST_TIME_AT..COUNT_AT].fill(0xff);
    batch
}

fn zigzag(number: i64) -> u64 {
    (number << 1 ^ number >> 63).cast_unsigned()
}

/// Appends a record.
fn write_record(
    to: &mut BytesMut,
    (place, time_delta): (u32, i64),
    [key, value]: [Option<&[u8]>; 2],
    headers: &[[Option<&[u8]>; 2]],
) {
    let length_of = |bytes: Option<&[u8]>| zigzag(bytes.map_or(-1, |bytes| bytes.len() as i64));
    let size =
        |bytes: Option<&[u8]>| encoded_len_varint(length_of(bytes)) + bytes.map_or(0, <[u8]>::len);
    let put = |to: &mut BytesMut, bytes: Option<&[u8]>| {
        encode_varint(length_of(bytes), to);
        to.put_slice(bytes.unwrap_or_default());
    };
    let numbers @ [time_delta, place, count] =
        [time_delta, place.into(), headers.len() as i64].map(zigzag);
    let of_headers = headers.as_flattened().iter().copied();
    let of_bytes: usize = [key, value].into_iter().chain(of_headers.clone()).map(size).sum();
    let length = 1 + numbers.into_iter().map(encoded_len_varint).sum::<usize>() + of_bytes;
    encode_varint(zigzag(length as i64), to);
    to.put_u8(0);
    encode_varint(time_delta, to);
    encode_varint(place, to);
    put(to, key);
    put(to, value);
    encode_varint(count, to);
    of_headers.for_each(|part| put(to, part));
}
