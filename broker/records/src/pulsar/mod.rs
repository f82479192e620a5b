//! A Pulsar message or batch as the payload of an entry: what follows the command in a frame. Pure.
//!
//! ```text
//! 0        2        6               10
//! | 0x0e01 | crc32c | metadata size | MessageMetadata | body, compressed and then encrypted as a whole
//!                     the checksum covers the rest
//! body of a batch: | size | SingleMessageMetadata | value | size | ...
//! ```
//! It is stored as it came, and a Pulsar consumer gets it without a copy. Only readers of other formats, compaction and a search by
//! time inflate it. A body without a batch size is one value, or a chunk of one.

mod accept;
mod codec;
pub mod headers;
mod joiner;
mod metadata;
#[cfg(test)]
pub(crate) mod other_side;
mod reader;
#[cfg(test)]
mod tests;
mod typed;
mod writer;

use std::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};
use crc_fast::CrcAlgorithm;
use geminga_proto::records::Damaged;

pub(crate) use self::reader::Reader;
pub use self::{
    accept::{Accepted, Unfit, accept},
    joiner::Joiner,
    metadata::Metadata,
    reader::Batch,
    typed::{Form, Origin, UNREADABLE_VERSION},
    writer::{Entry, ack_set, entries, split_entries, typed_entries},
};
use crate::{Chunk, Envelope, damaged, kafka::INFLATED_BYTES_MAX};

/// Clients exceed the announced message size by up to this much, in bytes.
pub const FRAME_PADDING_BYTES: u64 = 10 * 1024;

const MAGIC: [u8; 2] = [0x0e, 0x01];
/// Byte positions of the fields.
const CRC_AT: usize = 2;
const SIZE_AT: usize = 6;
const METADATA_AT: usize = 10;

/// A payload whose metadata is valid.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    bytes: &'a Bytes,
    body_at: usize,
    metadata: Metadata<'a>,
}

impl<'a> Frame<'a> {
    /// Reads the metadata. The checksum is not compared.
    ///
    /// # Errors
    /// [`Damaged`].
    pub fn of(bytes: &'a Bytes) -> Result<Self, Damaged> {
        let mut rest =
            bytes.get(SIZE_AT..).filter(|_| bytes.starts_with(&MAGIC)).unwrap_or_default();
        let encoded =
            sized(&mut rest).ok_or_else(|| damaged("it ends before its metadata does"))?;
        let metadata = Metadata::decode(encoded, rest.len())
            .ok_or_else(|| damaged("its metadata cannot be decoded"))?;
        Ok(Self { bytes, body_at: METADATA_AT + encoded.len(), metadata })
    }

    #[must_use]
    pub fn metadata(self) -> Metadata<'a> {
        self.metadata
    }

    /// The names and values in the metadata. The messages of a batch have their own.
    pub fn properties(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let mut rest = self.encoded_metadata();
        std::iter::from_fn(move || {
            loop {
                if let (metadata::PROPERTIES, metadata::Value::Bytes(pair)) =
                    metadata::field(&mut rest)?
                {
                    return metadata::property(pair);
                }
            }
        })
    }

    /// The key in the metadata, as the application gave it. In a batch it is that of the first message.
    #[must_use]
    pub fn key(self) -> Option<Cow<'a, [u8]>> {
        self.metadata.key.map(|key| metadata::decoded_key(key, self.metadata.is_key_base64))
    }

    /// The body as it was sent.
    #[must_use]
    pub fn body(self) -> Bytes {
        self.bytes.slice(self.body_at..)
    }

    /// The body without compression, in bounded memory (S5).
    ///
    /// # Errors
    /// [`Damaged`], also if it is encrypted or a chunk.
    pub fn inflated(self) -> Result<Bytes, Damaged> {
        if self.metadata.is_encrypted {
            return Err(damaged("its Pulsar producer encrypted it"));
        }
        if self.chunk().is_some() {
            return Err(damaged("it is a chunk of a larger message"));
        }
        codec::inflate(self.metadata.compression, self.body(), self.metadata.uncompressed_size)
    }

    /// See [`crate::StoredBatch::decoded_bytes`].
    #[must_use]
    pub fn decoded_bytes(self) -> usize {
        let Metadata { compression, uncompressed_size, chunked_bytes, .. } = self.metadata;
        match self.chunk().filter(|_| self.is_joinable()) {
            Some(chunk) if chunk.is_last() => chunked_bytes.max(uncompressed_size) as usize,
            Some(_) => 0,
            None if self.is_opaque() || compression == codec::NONE => self.bytes.len(),
            None => INFLATED_BYTES_MAX.min(uncompressed_size as usize),
        }
    }

    /// The frame with this publish time, if its producer's is later. A seek begins at the time at which the broker stored a message, so
    /// it would pass a message whose producer's clock was ahead.
    #[must_use]
    pub fn published_by(self, stored_at_ms: u64) -> Option<Bytes> {
        (self.metadata.publish_time_ms > stored_at_ms).then(|| {
            let mut encoded = metadata::without(self.encoded_metadata(), &[metadata::PUBLISH_TIME]);
            metadata::put_number(&mut encoded, metadata::PUBLISH_TIME, stored_at_ms);
            self.with_metadata(&encoded)
        })
    }

    #[must_use]
    pub fn without_schema_version(self) -> Bytes {
        self.with_metadata(&metadata::without(self.encoded_metadata(), &[metadata::SCHEMA_VERSION]))
    }

    fn with_metadata(self, encoded: &[u8]) -> Bytes {
        sealed(
            &mut BytesMut::new(),
            &[&size_field(encoded)[..], encoded, &self.bytes[self.body_at..]],
        )
    }

    pub(crate) fn chunk(self) -> Option<Chunk> {
        let Metadata { uuid, chunk_id, chunks, .. } = self.metadata;
        (chunks > 1).then(|| Chunk::new(uuid, chunk_id, chunks))
    }

    pub(crate) fn envelope(self) -> Option<Envelope<'a>> {
        let Metadata { uuid, is_null, uncompressed_size, batch_size, .. } = self.metadata;
        let key = self.key();
        // Not every client repeats the key of a batch's message in the metadata.
        let is_one = batch_size.is_none() || (batch_size == Some(1) && key.is_some());
        let chunk = self.chunk().map(|chunk| (uuid, chunk));
        let is_tombstone = is_null || uncompressed_size == 0;
        (is_one && self.is_opaque()).then_some(Envelope { key, is_tombstone, chunk })
    }

    /// Whether the broker cannot read the values in it.
    fn is_opaque(self) -> bool {
        self.metadata.is_encrypted || self.metadata.chunks > 1
    }

    fn encoded_metadata(self) -> &'a [u8] {
        &self.bytes[METADATA_AT..self.body_at]
    }
}

/// Takes bytes that follow their size, a big-endian number of 4 bytes.
#[inline]
fn sized<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (size, after) = rest.split_first_chunk()?;
    *rest = after;
    rest.split_off(..u32::from_be_bytes(*size) as usize)
}

fn checksum(covered: &[u8]) -> [u8; 4] {
    (crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, covered) as u32).to_be_bytes()
}

fn has_valid_checksum(frame: &[u8]) -> bool {
    frame.get(SIZE_AT..).is_some_and(|covered| frame[CRC_AT..SIZE_AT] == checksum(covered))
}

/// A frame of these parts, which begin with the metadata's size. `buffer` is empty before and after, and lends its memory.
fn sealed(buffer: &mut BytesMut, parts: &[&[u8]]) -> Bytes {
    buffer.reserve(SIZE_AT + parts.iter().map(|part| part.len()).sum::<usize>());
    buffer.put_slice(&MAGIC);
    buffer.put_u32(0);
    parts.iter().for_each(|part| buffer.put_slice(part));
    let crc = checksum(&buffer[SIZE_AT..]);
    buffer[CRC_AT..SIZE_AT].copy_from_slice(&crc);
    buffer.split().freeze()
}

fn size_field(bytes: &[u8]) -> [u8; 4] {
    (bytes.len() as u32).to_be_bytes()
}
