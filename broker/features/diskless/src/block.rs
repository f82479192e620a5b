//! Ranges of staging objects, and the check of a payload.

use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use geminga_managed_ledger::staging::{ObjectId, Reference};

/// The unit of a GET, and of the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Block {
    pub(crate) object: ObjectId,
    pub(crate) start: u64,
    pub(crate) end: u64,
}

impl Block {
    /// Only the payload.
    pub(crate) fn of(reference: &Reference) -> Self {
        let range = reference.range();
        Self { object: reference.object, start: range.start, end: range.end }
    }

    /// The whole object that holds the payload.
    pub(crate) fn whole(reference: &Reference) -> Self {
        Self { object: reference.object, start: 0, end: reference.object_bytes.into() }
    }

    pub(crate) fn bytes(self) -> u64 {
        self.end - self.start
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        self.object == other.object && self.start <= other.start && other.end <= self.end
    }

    /// The part of this block's bytes that is `part`; none unless it has all of them.
    pub(crate) fn slice(self, bytes: &Bytes, part: Self) -> Option<Bytes> {
        (self.covers(part) && bytes.len() as u64 == self.bytes()).then(|| {
            bytes.slice((part.start - self.start) as usize..(part.end - self.start) as usize)
        })
    }
}

pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// A copy in memory of its own, if these bytes are the reference's payload.
pub(crate) fn checked_copy(reference: &Reference, bytes: &[u8]) -> Option<Bytes> {
    (bytes.len() == reference.length as usize && crc32c(bytes) == reference.crc32c)
        .then(|| Bytes::copy_from_slice(bytes))
}
