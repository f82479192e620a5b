//! The offsets of each priority level.

use std::collections::BTreeMap;

use geminga_proto::offset_set::OffsetSet;

use super::requeues::Requeues;
use crate::RangeSet;

/// The scout waits at this many runs.
const RUNS_MAX: usize = 4 << 20;

/// These sets are hints: an offset in them may have any state by now. Fresh messages of level 0 are in none, since the frontier
/// finds them.
#[derive(Debug, Default)]
pub(crate) struct Levels {
    /// None of them is empty.
    of: BTreeMap<u8, OffsetSet>,
    /// Offsets that have become ready, and are not in their level yet.
    pub(crate) unsorted: RangeSet,
    /// The reads that the current deliveries have waited for, to learn the levels of those offsets.
    pub(crate) reads_awaited: u32,
    pub(crate) requeues: Requeues,
}

impl Levels {
    pub(crate) fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.of.values().map(OffsetSet::runs).sum::<usize>() >= RUNS_MAX
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> u64 {
        self.of.values().map(OffsetSet::bytes).sum()
    }

    /// The highest level, and its first run.
    pub(crate) fn first(&self) -> Option<(u8, (u64, u64))> {
        let (level, offsets) = self.of.last_key_value()?;
        Some((*level, offsets.iter().next()?))
    }

    pub(crate) fn within(
        &self,
        level: u8,
        (start, end): (u64, u64),
    ) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.of.get(&level).into_iter().flat_map(move |offsets| offsets.within(start, end))
    }

    /// Adds offsets, each with its level.
    pub(crate) fn add(&mut self, offsets: &[(u64, u8)]) {
        for run in offsets.chunk_by(|one, next| (one.0 + 1, one.1) == *next) {
            let (first, level) = run[0];
            self.of.entry(level).or_default().insert(first, first + run.len() as u64);
        }
    }

    pub(crate) fn remove(&mut self, level: u8, (start, end): (u64, u64)) {
        let Some(offsets) = self.of.get_mut(&level) else { return };
        offsets.remove(start, end);
        if offsets.is_empty() {
            self.of.remove(&level);
        }
    }

    pub(crate) fn forget_below(&mut self, offset: u64) {
        self.unsorted.remove(0, offset);
        self.of.retain(|_, offsets| {
            offsets.remove(0, offset);
            !offsets.is_empty()
        });
    }
}
