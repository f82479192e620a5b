//! Writes records of any format as native batches.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes};
use geminga_proto::{
    ids::Offset,
    key_hash::key_hash,
    records::BATCH_BYTES_MAX,
    storage::v1::EntryHeader,
    v1::{PayloadFormat, RecordIndex},
};
use prost::encoding::{encode_varint, encoded_len_varint};

use crate::{Record, StoredBatch, kept_runs, payload::Writer};

/// Only a single record makes a larger native batch: the SDKs of 7e01a7a decode no more.
const PART_BYTES_MAX: usize = 6 << 20;
const SPARE_BYTES_MAX: usize = 64 << 10;
/// The maximum number of messages in a native batch, and of headers per message that are distinguished by name.
pub(crate) const RECORDS_MAX: usize = 65_536;
const MAPPED_HEADERS_MAX: usize = 1_024;
/// Keys of protobuf fields: of `RecordBatch`, of `Record`, of a header.
pub(super) const RECORD: u8 = 0x0a;
const KEY: u8 = 0x0a;
const VALUE: u8 = 0x12;
const MAPPED_HEADER: u8 = 0x1a;
const EVENT_TIME: u8 = 0x20;
const OTHER_HEADER: u8 = 0x2a;

/// The native batches made of one stored batch. Their bounds depend on that batch alone, so every read finds the same ones.
pub(crate) struct Parts<'a> {
    stored: &'a StoredBatch,
    /// Of a batch of a compacted view.
    kept: Option<Vec<bool>>,
    /// Parts that end by this offset are not kept.
    from: Offset,
    /// The bytes that further parts may have. None: it has enough parts, and writes no more.
    bytes_left: Option<usize>,
    done: Vec<StoredBatch>,
    /// The place at which the part in work begins.
    first: u32,
    payload: Vec<u8>,
    index: RecordIndex,
    /// A buffer for the encoded headers of one record.
    headers: Vec<u8>,
}

impl Writer for Parts<'_> {
    type Output = Vec<StoredBatch>;

    const SKIPS_DAMAGED: bool = false;

    fn write(&mut self, record: &Record<'_>) {
        if self.bytes_left.is_none() {
            return;
        }
        self.fill_to(record.place);
        let mut headers = std::mem::take(&mut self.headers);
        headers.clear();
        write_headers(record, &mut headers);
        self.push(Some(record), &headers);
        self.headers = headers;
    }

    fn finish(mut self) -> Vec<StoredBatch> {
        if self.bytes_left.is_some() {
            self.fill_to(self.stored.header.count);
            self.end_part();
        }
        self.done
    }
}

impl<'a> Parts<'a> {
    /// Begins to convert records of about so many `bytes`. It keeps the parts from the one that holds `from` until they have
    /// `bytes_max`, and at least that one.
    pub(crate) fn new(
        stored: &'a StoredBatch,
        bytes: usize,
        from: Offset,
        bytes_max: usize,
    ) -> Self {
        Self {
            stored,
            kept: stored.kept_flags(),
            from,
            bytes_left: Some(bytes_max),
            done: Vec::new(),
            first: 0,
            payload: Vec::with_capacity(bytes.min(BATCH_BYTES_MAX)),
            index: RecordIndex::default(),
            headers: Vec::new(),
        }
    }

    fn keep(&mut self, part: StoredBatch) {
        let Some(left) = self.bytes_left else { return };
        self.bytes_left = left.checked_sub(part.payload.len()).filter(|left| *left > 0);
        self.done.push(part);
    }

    /// Records that were compacted away stand as empty ones.
    fn fill_to(&mut self, place: u32) {
        while self.first + (self.index.key_hash.len() as u32) < place {
            self.push(None, &[]);
        }
    }

    fn push(&mut self, record: Option<&Record<'_>>, headers: &[u8]) {
        let (key, value) = record.map_or((None, None), |record| (record.key, record.value));
        let time_ms = record.and_then(event_time_ms);
        let length = record.map_or(0, |record| native_length(record, headers));
        if self.payload.len() + field_bytes(length) > PART_BYTES_MAX
            || self.index.key_hash.len() == RECORDS_MAX
        {
            self.end_part();
        }
        // Without a key a batch stays together, as if it had been routed by this hash.
        self.index.key_hash.push(key_hash(key.unwrap_or(&self.stored.base_offset.0.to_le_bytes())));
        self.index.has_key.push(key.is_some());
        if field_bytes(length) > BATCH_BYTES_MAX {
            return self.end_part();
        }
        begin_field(&mut self.payload, RECORD, length);
        for (field, bytes) in [(KEY, key), (VALUE, value)] {
            bytes.into_iter().for_each(|bytes| put_field(&mut self.payload, field, bytes));
        }
        self.payload.put_slice(headers);
        if let Some(time_ms) = time_ms {
            self.payload.put_u8(EVENT_TIME);
            encode_varint(time_ms, &mut self.payload);
        }
    }

    /// A part without a payload is one record that is too large for a native batch: it goes with the batch as it is stored.
    fn end_part(&mut self) {
        let mut index = std::mem::take(&mut self.index);
        let (first, count) = (self.first, index.key_hash.len() as u32);
        self.first += count;
        if count == 0 || self.stored.base_offset.advance(self.first.into()) <= self.from {
            return self.payload.clear();
        }
        let mut payload = std::mem::take(&mut self.payload);
        // A part is charged by its length, and its buffer may be that of a larger one that was not kept.
        if payload.capacity() > payload.len() + SPARE_BYTES_MAX {
            payload.shrink_to_fit();
        }
        let places = first as usize..self.first as usize;
        let kept = self.kept.as_ref().map(|kept| &kept[places.clone()]);
        let base_offset = self.stored.base_offset.advance(first.into());
        if kept.is_some_and(|kept| !kept.contains(&true)) {
            return self.keep(StoredBatch::gap(base_offset, count));
        }
        let (format, payload) = match payload.is_empty() {
            true => (self.stored.header.format(), self.stored.payload.clone()),
            false => (PayloadFormat::Native, Bytes::from(payload)),
        };
        if let Some(whole) = &self.stored.header.index {
            index.copy_schedules(whole, places);
        }
        let header = EntryHeader {
            base_offset: base_offset.0,
            count,
            publish_time_ms: self.stored.header.publish_time_ms,
            producer: self.stored.header.producer.clone(),
            traceparent: self.stored.header.traceparent.clone(),
            txn: self.stored.header.txn.clone(),
            format: format.into(),
            uncompressed_size: payload.len() as u32,
            index: Some(index),
            kept_runs: kept.map(kept_runs::encode).unwrap_or_default(),
            ..EntryHeader::default()
        };
        self.keep(StoredBatch { base_offset, header, payload });
    }
}

fn event_time_ms(record: &Record<'_>) -> Option<u64> {
    u64::try_from(record.time_ms).ok().filter(|_| !record.is_publish_time)
}

/// The length of a record's native form, with these converted headers.
fn native_length(record: &Record<'_>, headers: &[u8]) -> usize {
    let fields = [record.key, record.value].into_iter().flatten();
    let of_time = event_time_ms(record).map_or(0, |ms| 1 + encoded_len_varint(ms));
    fields.map(|bytes| field_bytes(bytes.len())).sum::<usize>() + headers.len() + of_time
}

/// Whether native consumers can receive the record.
pub(crate) fn fits_batch(record: &Record<'_>) -> bool {
    // Empty headers, and names that are not UTF-8, grow most: threefold.
    record.whole.len() <= BATCH_BYTES_MAX / 4 || {
        let mut headers = Vec::new();
        write_headers(record, &mut headers);
        // The append time may replace the timestamp with a longer one.
        let mut latest = *record;
        latest.time_ms = i64::MAX;
        field_bytes(native_length(&latest, &headers)) <= BATCH_BYTES_MAX
    }
}

/// Ends early where the record is too large for a native batch anyway.
fn write_headers(record: &Record<'_>, to: &mut Vec<u8>) {
    let mut names = BTreeSet::new();
    for (name, value) in record.headers() {
        let (name, value) = (String::from_utf8_lossy(name), value.unwrap_or_default());
        // Those of the map come first for a reader, so only the first of a name may go there.
        let is_mapped = names.len() < MAPPED_HEADERS_MAX
            && names.insert(name.clone())
            && str::from_utf8(value).is_ok();
        begin_field(
            to,
            if is_mapped { MAPPED_HEADER } else { OTHER_HEADER },
            field_bytes(name.len()) + field_bytes(value.len()),
        );
        put_field(to, KEY, name.as_bytes());
        put_field(to, VALUE, value);
        if to.len() > BATCH_BYTES_MAX {
            return;
        }
    }
}

fn field_bytes(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

fn begin_field(to: &mut Vec<u8>, field: u8, length: usize) {
    to.put_u8(field);
    encode_varint(length as u64, to);
}

pub(super) fn put_field(to: &mut Vec<u8>, field: u8, bytes: &[u8]) {
    begin_field(to, field, bytes.len());
    to.put_slice(bytes);
}
