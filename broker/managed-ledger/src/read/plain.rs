//! The result of a read for a reader that passes payloads on, and so needs no decoded header.

use std::ops::Range;

use bytes::Bytes;
use geminga_proto::{ids::Offset, v1::PayloadFormat};

use super::undecodable;
use crate::{
    cache::{Collected, RunBatch, encoded, plain_format},
    error::ReadError,
    types::StoredBatch,
};

/// The batches of one read of the log.
#[derive(Debug)]
pub enum LogRead {
    Plain(PlainRun),
    Batches(Vec<StoredBatch>),
}

/// At least one batch, without gaps and in one format. Every reader gets all their messages: none has a transaction or an addressee,
/// compaction has not touched them, and no span is recorded for them.
#[derive(Debug)]
pub struct PlainRun {
    read: Collected,
    format: PayloadFormat,
    offsets: Range<Offset>,
    payload_bytes: usize,
}

impl LogRead {
    pub(super) fn of(read: Collected) -> Result<Self, ReadError> {
        let Some((format, offsets)) = common_format(&read).zip(read.offsets()) else {
            return read.into_batches().map(Self::Batches).map_err(undecodable);
        };
        let payload_bytes = payloads(&read).map(|(_, payload)| payload.len()).sum();
        Ok(Self::Plain(PlainRun { read, format, offsets, payload_bytes }))
    }

    pub(crate) fn into_batches(self) -> Result<Vec<StoredBatch>, ReadError> {
        match self {
            Self::Plain(run) => run.into_batches(),
            Self::Batches(batches) => Ok(batches),
        }
    }
}

/// None unless all batches are plain, and have one format.
fn common_format(read: &Collected) -> Option<PayloadFormat> {
    let of_tail = read.tail.iter().map(|batch| plain_format(batch));
    let mut formats = read.of_runs().map(RunBatch::plain_format).chain(of_tail);
    let first = formats.next()??;
    formats.all(|format| format == Some(first)).then_some(first)
}

fn payloads(read: &Collected) -> impl Iterator<Item = (Offset, &[u8])> {
    let of_tail = read.tail.iter().map(|batch| (batch.base_offset, &batch.payload[..]));
    read.of_runs().map(|batch| (batch.base_offset, batch.payload())).chain(of_tail)
}

impl PlainRun {
    #[must_use]
    pub fn format(&self) -> PayloadFormat {
        self.format
    }

    /// The first batch may begin before the offset that was asked for.
    #[must_use]
    pub fn offsets(&self) -> Range<Offset> {
        self.offsets.clone()
    }

    /// The number of batches.
    #[must_use]
    pub fn count(&self) -> usize {
        self.read.count()
    }

    /// The bytes of all payloads.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        self.payload_bytes
    }

    /// The first offset and the payload of each batch.
    pub fn payloads(&self) -> impl Iterator<Item = (Offset, &[u8])> {
        payloads(&self.read)
    }

    /// The encoded header and the payload of each batch.
    pub(crate) fn encoded(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        let of_tail = self.read.tail.iter().map(|batch| encoded(batch));
        self.read.of_runs().map(RunBatch::encoded).chain(of_tail)
    }

    /// Decodes the headers.
    ///
    /// # Errors
    /// [`ReadError::Damaged`].
    pub fn into_batches(self) -> Result<Vec<StoredBatch>, ReadError> {
        self.read.into_batches().map_err(undecodable)
    }
}
