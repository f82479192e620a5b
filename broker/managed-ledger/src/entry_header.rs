//! An entry of a data ledger: version, length, header, payload. Bounds are checked before anything is allocated (S4).
//!
//! ```text
//! 0         1                    5
//! | version | header length u32le | EntryHeader ... | payload ...
//! ```
//! In version 2 a [`Reference`] takes the place of the payload.

mod plain;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use geminga_ledger::entry::{ENTRY_PAYLOAD_BYTES_MAX, Payload};
use geminga_proto::{Feature, storage::v1::EntryHeader};
use geminga_runtime::telemetry::TraceContext;
use prost::Message;

pub(crate) use self::plain::{PlainHeader, is_plain};
use crate::{newer, newer::Newer, staging::Reference};

const VERSION: u8 = 1;
const REFERENCE_VERSION: u8 = 2;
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
    /// The entry is intact, but its payload is in a staging object.
    #[error("the entry holds a reference that was not resolved")]
    Reference,
}

/// The part of an entry after its header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    Payload(Bytes),
    Reference(Reference),
}

impl Body {
    pub(crate) fn payload_bytes(&self) -> usize {
        match self {
            Self::Payload(payload) => payload.len(),
            Self::Reference(reference) => reference.length as usize,
        }
    }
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
    encode_as(VERSION, spare, header, payload)
}

/// As [`encode_reusing`], with a reference in place of the payload.
#[must_use]
pub fn encode_reference(spare: &mut BytesMut, header: &EntryHeader, to: &Reference) -> Payload {
    encode_as(REFERENCE_VERSION, spare, header, Bytes::copy_from_slice(&to.encode()))
}

fn encode_as(version: u8, spare: &mut BytesMut, header: &EntryHeader, body: Bytes) -> Payload {
    const REUSED_BYTES_MAX: usize = 512;
    let (length, mut own) = (header.encoded_len(), BytesMut::new());
    let head = if length <= REUSED_BYTES_MAX { spare } else { &mut own };
    head.resize(PREFIX_BYTES + length, 0);
    // A slice takes single bytes without a call for each.
    let mut rest = &mut head[..];
    rest.put_u8(version);
    rest.put_u32_le(length as u32);
    header.encode_raw(&mut rest);
    Payload { head: head.split().freeze(), body, trace: None }
}

/// Reads an entry: its header without the ledger's `staged` totals, and the payload as a slice of it.
///
/// # Errors
/// [`HeaderError`], also for an entry with a reference.
pub fn decode(entry: &Payload) -> Result<(EntryHeader, Bytes), HeaderError> {
    match decode_stored(entry)? {
        (header, Body::Payload(payload)) => Ok((EntryHeader { staged: None, ..header }, payload)),
        (_, Body::Reference(_)) => Err(HeaderError::Reference),
    }
}

/// The header of any entry, as it is stored.
///
/// # Errors
/// [`HeaderError`], but not [`HeaderError::Reference`].
pub fn header_of(entry: &Payload) -> Result<EntryHeader, HeaderError> {
    decode_stored(entry).map(|(header, _)| header)
}

/// Whether the entry's version is that of a reference. It decodes nothing.
pub(crate) fn has_reference(entry: &Payload) -> bool {
    entry.head.first().or(entry.body.first()) == Some(&REFERENCE_VERSION)
}

/// The entry's reference. An entry of another version has none, and is not checked.
///
/// # Errors
/// [`HeaderError`], but not [`HeaderError::Reference`].
pub fn reference_of(entry: &Payload) -> Result<Option<Reference>, HeaderError> {
    if !has_reference(entry) {
        return Ok(None);
    }
    Ok(match decode_stored(entry)?.1 {
        Body::Reference(reference) => Some(reference),
        Body::Payload(_) => None,
    })
}

/// The entry as an ordinary ledger would hold it. `payload` is that of its reference, if it has one.
///
/// # Errors
/// [`HeaderError`]; [`HeaderError::Reference`] if the payload is missing or has another length.
pub fn resolved(entry: &Payload, payload: Option<Bytes>) -> Result<Payload, HeaderError> {
    let (header, body) = decode_stored(entry)?;
    let payload = match body {
        Body::Payload(_) if header.staged.is_none() => return Ok(entry.clone()),
        Body::Payload(own) => own,
        Body::Reference(_) => {
            payload.filter(|it| it.len() == body.payload_bytes()).ok_or(HeaderError::Reference)?
        }
    };
    Ok(encode(&EntryHeader { staged: None, ..header }, payload))
}

/// Reads any entry as it is stored.
pub(crate) fn decode_stored(entry: &Payload) -> Result<(EntryHeader, Body), HeaderError> {
    let bytes = entry.to_bytes();
    let fail = HeaderError::Damaged;
    if bytes.len() < PREFIX_BYTES {
        return Err(fail(format!("has {} bytes", bytes.len())));
    }
    let mut prefix = &bytes[..PREFIX_BYTES];
    let version = prefix.get_u8();
    if version > REFERENCE_VERSION {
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
    if version == VERSION {
        return Ok((header, Body::Payload(bytes.slice(end..))));
    }
    let reference = Reference::decode(&bytes[end..]);
    let reference = reference.ok_or_else(|| fail("has an invalid reference".to_owned()))?;
    Ok((header, Body::Reference(reference)))
}

#[cfg(test)]
mod tests {
    use geminga_proto::{ids::TopicId, storage::v1::entry_header::Staged};
    use proptest::prelude::*;

    use super::*;
    use crate::staging::ObjectId;

    proptest! {
        #[test]
        fn decode_gives_back_what_encode_took(base in 0u64..1 << 60, count: u32, payload: Vec<u8>) {
            let header = EntryHeader { base_offset: base, count, ..EntryHeader::default() };
            let stored = decode(&encode(&header, Bytes::from(payload.clone())));
            prop_assert_eq!(stored, Ok((header, Bytes::from(payload))));
        }

        #[test]
        fn a_reference_is_no_payload_and_resolves_to_the_ordinary_entry(count: u32, payload: Vec<u8>) {
            let (payload, plain) = (Bytes::from(payload), EntryHeader { count, ..EntryHeader::default() });
            let header = EntryHeader { staged: Some(Staged { bytes: 9, references: 1 }), ..plain.clone() };
            let (object, length) = (ObjectId { generation: 1, time_ms: 2, nonce: 3 }, payload.len() as u32);
            let reference = Reference { object, object_bytes: length, offset: 0, length, crc32c: 4, topic: TopicId(5) };
            let entry = encode_reference(&mut BytesMut::new(), &header, &reference);
            prop_assert_eq!(decode(&entry), Err(HeaderError::Reference));
            prop_assert_eq!(resolved(&entry, None), Err(HeaderError::Reference));
            prop_assert_eq!(header_of(&entry), Ok(header.clone()));
            prop_assert_eq!(reference_of(&entry), Ok(Some(reference)));
            let ordinary = Ok(encode(&plain, payload.clone()));
            prop_assert_eq!(resolved(&entry, Some(payload.clone())), ordinary.clone());
            prop_assert_eq!(resolved(&encode(&header, payload), None), ordinary);
        }

        #[test]
        fn foreign_bytes_are_refused_or_read_never_a_panic(bytes: Vec<u8>, version in 0u8..3) {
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
