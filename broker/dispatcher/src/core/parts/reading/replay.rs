//! Batches that are kept in memory for redeliveries.

use std::collections::BTreeMap;

use crate::Batch;

/// Batches by their first offset, and the sum of their bytes.
#[derive(Debug)]
pub(super) struct Replay<B> {
    batches: BTreeMap<u64, B>,
    bytes: u64,
}

impl<B: Batch> Replay<B> {
    pub(super) fn new() -> Self {
        Self { batches: BTreeMap::new(), bytes: 0 }
    }

    /// The last batch that begins at or before the offset.
    pub(super) fn at(&self, offset: u64) -> Option<&B> {
        self.batches.range(..=offset).next_back().map(|(_, batch)| batch)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn put(&mut self, batch: B) {
        self.bytes += batch.bytes();
        if let Some(before) = self.batches.insert(batch.base(), batch) {
            self.bytes -= before.bytes();
        }
    }

    /// Drops the batches that hold something of `[start, end)` and are not wanted.
    pub(super) fn drop_unwanted(&mut self, (start, end): (u64, u64), wanted: impl Fn(&B) -> bool) {
        if self.batches.is_empty() {
            return;
        }
        let first = self.at(start).map_or(start, Batch::base);
        let near = self.batches.range(first..end).map(|(_, batch)| batch);
        let idle: Vec<u64> = near.filter(|batch| !wanted(batch)).map(Batch::base).collect();
        for base in idle {
            let gone = self.batches.remove(&base);
            self.bytes -= gone.map_or(0, |batch| batch.bytes());
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new();
    }
}
