//! An entry of a data ledger: version, length, header, payload. Bounds are checked before anything is allocated (S4).
//!
//! ```text
//! 0         1                    5
//! | version | header length u32le | EntryHeader ... | payload ...
//! ```

mod plain;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use geminga_ledger::entry::{ENTRY_PAYLOAD_BYTES_MAX, Payload};
use geminga_proto::{Feature, storage::v1::EntryHeader};
use geminga_runtime::telemetry::TraceContext;
use prost::Message;

pub(crate) use self::plain::{PlainHeader, is_plain};
use crate::{newer, newer::Newer};

const VERSION: u8 = 1;
/// Bytes in front of the header.
pub const PREFIX_BYTES: usize = 5;
/// The largest header that is written, in bytes. The first release wrote larger ones, which can still be read.
pub const HEADER_BYTES_MAX: usize = 1024 * 1024;
/// The largest entry below the level of `Feature::LargeEntries`, in bytes. Earlier bookies treat a larger one as damaged.
pub const BYTES_MAX_BEFORE: usize = 6 * 1024 * 1024;
/// The largest entry from then until this feature level.
const LARGE_BYTES_MAX: usize = 23 << 19;
/// A `traceparent` of the version known here, bytes.
const TRACEPARENT_BYTES: usize = 55;
/// `control` of a header.
const CONTROL_FIELD: u32 = 9;

/// Why an entry cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// A later version wrote the entry, and is needed to read it.
    #[error(transparent)]
    Newer(#[from] Newer),
    /// Bytes that are no entry of this format.
    #[error("the entry {0}")]
    Damaged(String),
}

/// An entry that would exceed the size limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an entry of {bytes} bytes exceeds the maximum entry size")]
pub struct TooLarge {
    pub bytes: usize,
}

/// Whether an entry with this header and this many payload bytes can be stored, and its compacted form too. That form has no index,
/// and two lists of runs that take at most one byte per message plus a few. A payload holds no more messages than fit in it; one
/// that declares more is not inspected.
///
/// # Errors
/// [`TooLarge`].
pub fn check(header: &EntryHeader, payload_bytes: usize, level: u32) -> Result<(), TooLarge> {
    const RUNS_BYTES: usize = 8;
    const RECORD_BYTES_MIN: u32 = 2;
    let written = header.encoded_len();
    let index = header.index.as_ref().map_or(0, Message::encoded_len);
    let records = header.count.min(header.uncompressed_size / RECORD_BYTES_MIN);
    let rewritten = written - index + 2 * (records as usize + RUNS_BYTES);
    let header_bytes = written.max(rewritten);
    let bytes = PREFIX_BYTES + header_bytes + payload_bytes;
    let most = if level >= Feature::LargestEntries.level() {
        ENTRY_PAYLOAD_BYTES_MAX
    } else if level >= Feature::LargeEntries.level() {
        LARGE_BYTES_MAX
    } else {
        BYTES_MAX_BEFORE
    };
    let fits = header_bytes <= HEADER_BYTES_MAX && bytes <= most;
    if fits { Ok(()) } else { Err(TooLarge { bytes }) }
}

/// The stored form of a `traceparent`. A later version is rewritten in the known one, without the fields that it may add (W3C trace
/// context, 3.2.4). Empty for invalid text.
#[must_use]
pub fn traceparent(text: String) -> String {
    match TraceContext::parse(&text) {
        Ok(_) if text.starts_with("00-") => text,
        Ok(parsed) => parsed.to_string(),
        Err(_) => String::new(),
    }
}

/// The entry of a header and a payload; the payload is not copied.
#[must_use]
pub fn encode(header: &EntryHeader, payload: Bytes) -> Payload {
    encode_reusing(&mut BytesMut::new(), header, payload)
}

/// As [`encode`]. A small header goes into `spare`, which needs no allocation once the entry before it was dropped.
#[must_use]
pub fn encode_reusing(spare: &mut BytesMut, header: &EntryHeader, payload: Bytes) -> Payload {
    const REUSED_BYTES_MAX: usize = 512;
    let (length, mut own) = (header.encoded_len(), BytesMut::new());
    let head = if length <= REUSED_BYTES_MAX { spare } else { &mut own };
    head.resize(PREFIX_BYTES + length, 0);
    // A slice takes single bytes without a call for each.
    let mut rest = &mut head[..];
    rest.put_u8(VERSION);
    rest.put_u32_le(length as u32);
    header.encode_raw(&mut rest);
    Payload { head: head.split().freeze(), body: payload, trace: None }
}

/// Reads an entry: its header, and the payload as a slice of it.
///
/// # Errors
/// [`HeaderError`].
pub fn decode(payload: &Payload) -> Result<(EntryHeader, Bytes), HeaderError> {
    let bytes = payload.to_bytes();
    let fail = HeaderError::Damaged;
    if bytes.len() < PREFIX_BYTES {
        return Err(fail(format!("has {} bytes", bytes.len())));
    }
    let mut prefix = &bytes[..PREFIX_BYTES];
    let version = prefix.get_u8();
    if version > VERSION {
        return Err(Newer { what: "the entry format", number: version.into() }.into());
    }
    if version < VERSION {
        return Err(fail(format!("has the version {version}, which there never was")));
    }
    let length = prefix.get_u32_le() as usize;
    if length > bytes.len() - PREFIX_BYTES {
        return Err(fail(format!("claims a header of {length} bytes in {}", bytes.len())));
    }
    let end = PREFIX_BYTES + length;
    let encoded = bytes.slice(PREFIX_BYTES..end);
    let mut header = EntryHeader::decode(encoded.clone())
        .map_err(|error| fail(format!("has an unreadable header: {error}")))?;
    if header.control.as_ref().is_some_and(|control| control.kind.is_none())
        && let Some((_, control)) =
            newer::fields(&encoded).iter().find(|(n, _)| *n == CONTROL_FIELD)
        && let Some(kind) = newer::kind(control)
    {
        return Err(Newer { what: "the control entry of kind", number: kind.into() }.into());
    }
    if header.traceparent.len() > TRACEPARENT_BYTES {
        header.traceparent = traceparent(header.traceparent);
    }
    if header.base_offset.checked_add(u64::from(header.count)).is_none() {
        return Err(fail("has offsets that overflow".to_owned()));
    }
    Ok((header, bytes.slice(end..)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn decode_gives_back_what_encode_took(base in 0u64..1 << 60, count: u32, payload: Vec<u8>) {
            let header = EntryHeader { base_offset: base, count, ..EntryHeader::default() };
            let stored = decode(&encode(&header, Bytes::from(payload.clone())));
            prop_assert_eq!(stored, Ok((header, Bytes::from(payload))));
        }

        #[test]
        fn foreign_bytes_are_refused_or_read_never_a_panic(bytes: Vec<u8>, version in 0u8..2) {
            let mut entry = vec![version];
            entry.extend(bytes);
            drop(decode(&Payload::from(Bytes::from(entry))));
        }
    }

    #[test]
    fn a_header_length_beyond_the_bytes_is_refused() {
        let entry = [&[VERSION][..], &u32::MAX.to_le_bytes(), &[0; 10]].concat();
        assert!(decode(&Payload::from(Bytes::from(entry))).is_err());
    }
}
