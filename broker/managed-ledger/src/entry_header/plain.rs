//! Reads the header of a *plain* batch without allocating. Pure.
//!
//! Every reader gets all messages of a plain batch: it has no transaction and no addressee, compaction has not touched it, and no
//! span is recorded for it. This reader takes only fields that it knows, and leaves every other header to [`super::decode`].

use geminga_proto::{ids::Offset, storage::v1::EntryHeader, v1::PayloadFormat};
use prost::encoding::decode_varint;

use super::{PREFIX_BYTES, VERSION};

/// A longer header has a long index, which is better decoded once than for each read.
const HEADER_BYTES_MAX: usize = 384;

/// The part of a header that a cache needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PlainHeader {
    pub(crate) base_offset: Offset,
    pub(crate) end: Offset,
    pub(crate) format: PayloadFormat,
    pub(crate) key_hash_bytes: usize,
    /// The position of the payload in the entry.
    pub(crate) payload_at: usize,
}

enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Whether a decoded header is that of a plain batch.
pub(crate) fn is_plain(header: &EntryHeader) -> bool {
    header.txn.is_empty()
        && header.addressee == 0
        && header.kept_runs.is_empty()
        && header.traceparent.is_empty()
}

impl PlainHeader {
    /// If there is one, [`super::decode`] reads the entry too.
    pub(crate) fn of(entry: &[u8]) -> Option<Self> {
        let [VERSION, a, b, c, d, rest @ ..] = entry else { return None };
        let length = u32::from_le_bytes([*a, *b, *c, *d]) as usize;
        let mut fields = rest.get(..length).filter(|_| length <= HEADER_BYTES_MAX)?;
        let (mut base, mut count, mut format, mut key_hash_bytes) = (0_u64, 0_u32, 0_i32, 0_usize);
        while !fields.is_empty() {
            match field(&mut fields)? {
                (1, Value::Number(number)) => base = number,
                (2, Value::Number(number)) => count = u32::try_from(number).ok()?,
                (4, Value::Bytes(producer)) => check_producer(producer)?,
                (5, Value::Number(number)) => format = i32::try_from(number).ok()?,
                (8, Value::Bytes(index)) => key_hash_bytes += check_index(index)?,
                // The publish time, the codec, the uncompressed size, the time bound; the checkpoint.
                (3 | 6 | 7 | 15, Value::Number(_)) | (14, Value::Bytes(_)) => {}
                _ => return None,
            }
        }
        let end = base.checked_add(u64::from(count)).filter(|_| count > 0)?;
        Some(Self {
            base_offset: Offset(base),
            end: Offset(end),
            format: PayloadFormat::try_from(format).ok()?,
            key_hash_bytes,
            payload_at: PREFIX_BYTES + length,
        })
    }
}

fn check_producer(mut fields: &[u8]) -> Option<()> {
    while !fields.is_empty() {
        match field(&mut fields)? {
            (1, Value::Bytes(name)) if std::str::from_utf8(name).is_ok() => {}
            (2..=6, Value::Number(_)) => {}
            _ => return None,
        }
    }
    Some(())
}

/// Takes an index that has only keys, and returns the bytes of their hashes.
fn check_index(mut fields: &[u8]) -> Option<usize> {
    let mut bytes = 0;
    while !fields.is_empty() {
        match field(&mut fields)? {
            (1, Value::Bytes(hashes)) if hashes.len().is_multiple_of(4) => bytes += hashes.len(),
            (2, Value::Bytes(has_key)) if has_key.iter().all(|flag| *flag <= 1) => {}
            _ => return None,
        }
    }
    Some(bytes)
}

/// Takes the number and the value of the next field.
#[inline]
fn field<'a>(fields: &mut &'a [u8]) -> Option<(u64, Value<'a>)> {
    let key = decode_varint(&mut *fields).ok()?;
    let number = decode_varint(&mut *fields).ok()?;
    let value = match key & 7 {
        0 => Value::Number(number),
        2 => {
            let all: &'a [u8] = fields;
            let (bytes, rest) = all.split_at_checked(usize::try_from(number).ok()?)?;
            *fields = rest;
            Value::Bytes(bytes)
        }
        _ => return None,
    };
    Some((key >> 3, value))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use geminga_proto::{storage::v1::entry_header::Producer, v1::RecordIndex};
    use proptest::prelude::*;

    use super::{
        super::{decode, encode},
        *,
    };

    fn header(base_offset: u64, count: u32, key_hash: Vec<u32>) -> EntryHeader {
        let has_key = vec![true; key_hash.len()];
        EntryHeader {
            base_offset,
            count,
            publish_time_ms: 1 << 40,
            producer: Some(Producer {
                name: "prödücer".to_owned(),
                epoch: 1,
                prev_sequence: 2,
                lo_sequence: 3,
                hi_sequence: u64::MAX,
                session: true,
            }),
            format: PayloadFormat::KafkaV2.into(),
            codec: 1,
            uncompressed_size: 1_000,
            index: Some(RecordIndex { key_hash, has_key, ..RecordIndex::default() }),
            checkpoint: Bytes::from_static(b"checkpoint"),
            time_bound_ms: 1 << 41,
            ..EntryHeader::default()
        }
    }

    fn entry(header: &EntryHeader) -> Vec<u8> {
        encode(header, Bytes::from_static(b"payload")).to_bytes().to_vec()
    }

    /// The same by the general decoder.
    fn model(entry: Vec<u8>) -> Option<PlainHeader> {
        let length = entry.len();
        let (header, payload) = decode(&Bytes::from(entry).into()).ok()?;
        (is_plain(&header) && header.count > 0).then(|| PlainHeader {
            base_offset: Offset(header.base_offset),
            end: Offset(header.base_offset + u64::from(header.count)),
            format: header.format(),
            key_hash_bytes: header.index.as_ref().map_or(0, |index| 4 * index.key_hash.len()),
            payload_at: length - payload.len(),
        })
    }

    #[test]
    fn a_batch_that_readers_treat_apart_is_not_plain() {
        let plain = || header(5, 1, Vec::new());
        for other in [
            EntryHeader { txn: Bytes::from_static(b"txn"), ..plain() },
            EntryHeader { addressee: 7, ..plain() },
            EntryHeader { kept_runs: vec![1], ..plain() },
            EntryHeader { traceparent: "00-".to_owned(), ..plain() },
        ] {
            assert!(!is_plain(&other));
            assert_eq!(PlainHeader::of(&entry(&other)), None);
        }
        assert_eq!(PlainHeader::of(&entry(&EntryHeader { count: 0, ..plain() })), None);
    }

    proptest! {
        #[test]
        fn a_usual_header_is_read_as_the_decoder_reads_it(
            base in 0..1_u64 << 60,
            count in 1..=u32::MAX,
            key_hash in prop::collection::vec(any::<u32>(), 0..40),
        ) {
            let entry = entry(&header(base, count, key_hash));
            let found = PlainHeader::of(&entry);
            prop_assert!(found.is_some());
            prop_assert_eq!(found, model(entry));
        }

        #[test]
        fn a_changed_header_is_refused_or_read_as_the_decoder_reads_it(
            changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
        ) {
            let mut entry = entry(&header(300, 2, vec![1, 2]));
            for (at, byte) in changes {
                let at = at.index(entry.len());
                entry[at] = byte;
            }
            let found = PlainHeader::of(&entry);
            prop_assert!(found.is_none() || found == model(entry));
        }
    }
}
