//! Changes one field in the metadata of a Pulsar frame on its way to a consumer. Pure.

use bytes::Bytes;
use geminga_records::pulsar::{Frame, accept};
use prost::encoding;

/// Field numbers of `MessageMetadata`.
const PUBLISH_TIME: u32 = 3;
const SCHEMA_VERSION: u32 = 16;
/// The magic number, the checksum and the size of the metadata.
const HEAD_BYTES: usize = 10;

/// The frame with this publish time, if its producer's is later. A seek goes by the time at which the broker stored a message, so it
/// would pass a message whose producer's clock was ahead.
#[must_use]
pub fn published_by(frame: &Bytes, stored_at_ms: u64) -> Option<Bytes> {
    let is_ahead = Frame::of(frame).ok()?.metadata().publish_time_ms > stored_at_ms;
    let put = |to: &mut Vec<u8>| encoding::uint64::encode(PUBLISH_TIME, &stored_at_ms, to);
    is_ahead.then(|| with_field(frame, put))?
}

pub(crate) fn without_schema_version(frame: &Bytes) -> Option<Bytes> {
    with_field(frame, |to| encoding::bytes::encode(SCHEMA_VERSION, &Bytes::new(), to))
}

/// Of a field that occurs twice, Protobuf takes the last.
fn with_field(frame: &Bytes, put: impl FnOnce(&mut Vec<u8>)) -> Option<Bytes> {
    let body = Frame::of(frame).ok()?.body();
    let mut metadata = frame.get(HEAD_BYTES..frame.len() - body.len())?.to_vec();
    put(&mut metadata);
    let size = u32::try_from(metadata.len()).ok()?.to_be_bytes();
    Some(accept([&size[..], &metadata[..], &body[..]].concat().into()).ok()?.batch.payload)
}
