//! The *retired* ledger ids are those up to a mark in the store. No ledger is created with a retired id, and only a ledger with a
//! retired id can have had its record removed. So a ledger above the mark that has no record is newer than the store (G5, G6).
//!
//! Ids alone do not show that, because each broker takes them from its own block. The mark rises when records are removed, a day
//! after their ledgers were deleted. All blocks below it have expired by then (see [`crate::IdBlocks`]).

use geminga_proto::ids::LedgerId;

use crate::{Compare, Key, KeyValue, Op, Txn, keys};

/// The mark as it was read.
#[derive(Clone, Debug)]
pub struct RetiredIds(Option<KeyValue>);

impl RetiredIds {
    /// The mark's key.
    #[must_use]
    pub fn key() -> Key {
        keys::counter("ledger-retired")
    }

    /// From a read of [`Self::key`].
    #[must_use]
    pub fn new(found: Option<KeyValue>) -> Self {
        Self(found)
    }

    /// The highest retired id; 0 is no ledger's.
    #[must_use]
    pub fn highest(&self) -> LedgerId {
        let bytes = self.0.as_ref().and_then(|found| <[u8; 8]>::try_from(&found.value[..]).ok());
        LedgerId(bytes.map_or(0, u64::from_be_bytes))
    }

    /// The transaction that retires all ids up to this one; an empty one if they are retired already.
    #[must_use]
    pub fn retire(&self, up_to: LedgerId) -> Txn {
        if up_to <= self.highest() {
            return Txn::new();
        }
        let unchanged = match &self.0 {
            Some(found) => Compare::ModRevision(Self::key(), found.mod_revision),
            None => Compare::Absent(Self::key()),
        };
        Txn::new().when(unchanged).then(Op::put(Self::key(), up_to.0.to_be_bytes().to_vec()))
    }
}
