//! Reads native records in place. A record is accepted exactly if `v1::Record::decode` accepts it.

use bytes::Bytes;
use geminga_proto::records::{self, Damaged};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::{
    Record, damaged,
    payload::{EncodedHeaders, Header},
};

/// Field numbers of `RecordBatch`, of `Record`, and of a header.
const RECORD_FIELD: u32 = 1;
const KEY_FIELD: u32 = 1;
const VALUE_FIELD: u32 = 2;
const MAPPED_HEADER_FIELD: u32 = 3;
const EVENT_TIME_FIELD: u32 = 4;
const OTHER_HEADER_FIELD: u32 = 5;

/// Decodes the records that the SDK's reader finds in a payload.
#[derive(Clone, Debug)]
pub(crate) struct Reader {
    all: records::Records,
    unread: records::Records,
    /// The record that was read last.
    current: Bytes,
    next_place: u32,
    bytes: usize,
    publish_time_ms: u64,
}

impl Reader {
    pub(super) fn new(records: records::Records, bytes: usize, publish_time_ms: u64) -> Self {
        let (all, unread) = (records.clone(), records);
        Self { all, unread, current: Bytes::new(), next_place: 0, bytes, publish_time_ms }
    }

    /// The encoded records from the first on.
    pub(crate) fn all(&self) -> records::Records {
        self.all.clone()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn read(&mut self) -> Option<Result<Record<'_>, Damaged>> {
        // The bounds of all records were checked when the payload was opened.
        self.current = self.unread.read_bytes().ok()??;
        let place = self.next_place;
        self.next_place += 1;
        let record = record(&self.current, place, self.publish_time_ms);
        Some(record.ok_or_else(|| damaged(format_args!("message {place} of it cannot be decoded"))))
    }
}

pub(crate) fn record(whole: &[u8], place: u32, publish_time_ms: u64) -> Option<Record<'_>> {
    let (mut rest, mut event_time_ms) = (whole, None);
    let (mut key, mut value, mut headers) = (None, None, &[][..]);
    while !rest.is_empty() {
        match field(&mut rest)? {
            Field::Key(bytes) => key = Some(bytes),
            Field::Value(bytes) => value = Some(bytes),
            Field::EventTime(ms) => event_time_ms = Some(ms),
            Field::MappedHeader(_) | Field::OtherHeader(_) => headers = whole,
            Field::Unknown => {}
        }
    }
    let time_ms = signed(event_time_ms.unwrap_or(publish_time_ms));
    let (is_publish_time, headers) = (event_time_ms.is_none(), EncodedHeaders::Native(headers));
    Some(Record { place, time_ms, is_publish_time, key, value, headers, whole })
}

/// The headers of a valid record: those of the map by name, then the others in their order.
pub(crate) fn headers(mut record: &[u8]) -> Vec<Header<'_>> {
    let (mut all, mut others) = (Vec::new(), Vec::new());
    while !record.is_empty() {
        match field(&mut record) {
            Some(Field::MappedHeader(header)) => all.push(header),
            Some(Field::OtherHeader(header)) => others.push(header),
            Some(_) => {}
            None => break,
        }
    }
    // In a map the last entry of a name counts.
    all.reverse();
    all.sort_by_key(|(name, _)| *name);
    all.dedup_by_key(|(name, _)| *name);
    all.append(&mut others);
    all
}

/// The first of [`headers`] with this name.
pub(crate) fn first_header<'a>(mut record: &'a [u8], name: &[u8]) -> Option<Header<'a>> {
    let (mut mapped, mut other) = (None, None);
    while !record.is_empty() {
        match field(&mut record)? {
            Field::MappedHeader(header) if header.0 == name => mapped = Some(header),
            Field::OtherHeader(header) if header.0 == name => other = other.or(Some(header)),
            _ => {}
        }
    }
    mapped.or(other)
}

enum Field<'a> {
    Key(&'a [u8]),
    Value(&'a [u8]),
    EventTime(u64),
    MappedHeader(Header<'a>),
    OtherHeader(Header<'a>),
    Unknown,
}

#[inline]
fn field<'a>(rest: &mut &'a [u8]) -> Option<Field<'a>> {
    use WireType::{LengthDelimited, Varint};
    Some(match decode_key(rest).ok()? {
        (KEY_FIELD, LengthDelimited) => Field::Key(delimited(rest)?),
        (VALUE_FIELD, LengthDelimited) => Field::Value(delimited(rest)?),
        (MAPPED_HEADER_FIELD, LengthDelimited) => {
            Field::MappedHeader(header(delimited(rest)?, true)?)
        }
        (EVENT_TIME_FIELD, Varint) => Field::EventTime(decode_varint(rest).ok()?),
        (OTHER_HEADER_FIELD, LengthDelimited) => {
            Field::OtherHeader(header(delimited(rest)?, false)?)
        }
        (..=OTHER_HEADER_FIELD, _) => return None,
        (number, kind) => skip(kind, number, rest).map(|()| Field::Unknown)?,
    })
}

/// A name is always text.
fn header(mut rest: &[u8], value_is_text: bool) -> Option<Header<'_>> {
    let (mut name, mut value) = (&[][..], &[][..]);
    let is_text = |bytes: &&[u8]| str::from_utf8(bytes).is_ok();
    while !rest.is_empty() {
        match decode_key(&mut rest).ok()? {
            (KEY_FIELD, WireType::LengthDelimited) => {
                name = delimited(&mut rest).filter(is_text)?
            }
            (VALUE_FIELD, WireType::LengthDelimited) => {
                value = delimited(&mut rest).filter(|bytes| !value_is_text || is_text(bytes))?;
            }
            (..=VALUE_FIELD, _) => return None,
            (number, kind) => skip(kind, number, &mut rest)?,
        }
    }
    Some((name, Some(value)))
}

/// The largest timestamp in an uncompressed payload. Every publish runs this, so it skips all other fields unchecked.
pub(super) fn max_time_ms(mut rest: &[u8], publish_time_ms: u64) -> Option<i64> {
    let mut largest = 0;
    while !rest.is_empty() {
        let (number, kind) = decode_key(&mut rest).ok()?;
        if (number, kind) != (RECORD_FIELD, WireType::LengthDelimited) {
            skip(kind, number, &mut rest)?;
            continue;
        }
        let (mut record, mut time_ms) = (delimited(&mut rest)?, publish_time_ms);
        while !record.is_empty() {
            match decode_key(&mut record).ok()? {
                (EVENT_TIME_FIELD, WireType::Varint) => {
                    time_ms = decode_varint(&mut record).ok()?
                }
                (number, kind) => skip(kind, number, &mut record)?,
            }
        }
        largest = largest.max(time_ms);
    }
    Some(signed(largest))
}

#[inline]
pub(crate) fn delimited<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
    rest.split_off(..length)
}

#[inline]
pub(crate) fn skip(kind: WireType, number: u32, rest: &mut &[u8]) -> Option<()> {
    skip_field(kind, number, rest, DecodeContext::default()).ok()
}

pub(crate) fn signed(time_ms: u64) -> i64 {
    i64::try_from(time_ms).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1;
    use proptest::{collection::vec, prelude::*, sample::Index};
    use prost::Message;

    use super::*;

    fn any_record() -> impl Strategy<Value = v1::Record> {
        let bytes = || vec(any::<u8>(), 0..4).prop_map(Bytes::from);
        let other = ("[ab]?", bytes()).prop_map(|(name, value)| v1::Header { name, value });
        let (key, value) = (prop::option::of(bytes()), prop::option::of(bytes()));
        let mapped = vec(("[abü]?", "[xü]{0,2}"), 0..3);
        (key, value, mapped, any::<Option<u64>>(), vec(other, 0..3)).prop_map(
            |(key, value, mapped, event_time_ms, more_headers)| {
                let headers = mapped.into_iter().collect();
                v1::Record { key, value, headers, event_time_ms, more_headers }
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5_000))]

        /// Two records in a row are one record in which every field may come twice.
        #[test]
        fn the_reader_accepts_and_reads_a_record_exactly_as_the_generated_decoder_does(
            halves in vec(any_record(), 1..3),
            changes in vec((any::<Index>(), prop_oneof![any::<u8>(), 0..0x38u8]), 0..3),
        ) {
            let mut bytes: Vec<u8> = halves.iter().flat_map(Message::encode_to_vec).collect();
            for (at, byte) in changes {
                if !bytes.is_empty() {
                    *at.get_mut(&mut bytes) = byte;
                }
            }
            let (ours, theirs) = (record(&bytes, 0, 7), v1::Record::decode(&bytes[..]).ok());
            prop_assert_eq!(ours.is_some(), theirs.is_some());
            if let Some((ours, theirs)) = ours.zip(theirs) {
                prop_assert_eq!((ours.key, ours.value), (theirs.key.as_deref(), theirs.value.as_deref()));
                prop_assert_eq!(ours.time_ms, signed(theirs.event_time_ms.unwrap_or(7)));
                let mut wanted: Vec<Header<'_>> =
                    theirs.headers.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))).collect();
                wanted.sort_unstable();
                wanted.extend(theirs.more_headers.iter().map(|one| (one.name.as_bytes(), Some(&one.value[..]))));
                let first = wanted.iter().find(|header| header.0 == b"a");
                prop_assert_eq!(ours.header(b"a"), first.and_then(|header| header.1));
                prop_assert_eq!(ours.headers().collect::<Vec<_>>(), wanted);
            }
        }
    }
}
