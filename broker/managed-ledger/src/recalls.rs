//! The delayed messages that their producers have recalled (L12). They belong to the segment, so they also apply to a subscription that
//! is created or reset later.

use std::sync::Arc;

use geminga_proto::{
    ids::Offset,
    offset_set::{OffsetSet, pack, unpack},
    storage::v1::Recalled,
};
use parking_lot::Mutex;

/// Beyond this many runs the oldest that are due are forgotten, because every snapshot and every load copies all runs.
pub(crate) const RUNS_MAX: usize = 1_000_000;
/// Runs in each record of a snapshot.
const PART_RUNS: usize = 65_536;

/// The recalled offsets of a loaded segment, including those whose record is on its way. Clones see later recalls.
#[derive(Clone, Debug, Default)]
pub struct Recalls(Arc<Mutex<OffsetSet>>);

impl Recalls {
    /// A set of its own, which no segment changes.
    #[must_use]
    pub fn new(offsets: OffsetSet) -> Self {
        Self(Arc::new(Mutex::new(offsets)))
    }

    /// The recalled half-open runs within `first..end`.
    #[must_use]
    pub fn within(&self, first: u64, end: u64) -> Vec<(u64, u64)> {
        self.0.lock().within(first, end).collect()
    }

    /// Whether the message at this offset was recalled.
    #[must_use]
    pub fn contains(&self, offset: u64) -> bool {
        self.0.lock().contains(offset)
    }

    pub(crate) fn replace(&self, offsets: OffsetSet) {
        *self.0.lock() = offsets;
    }

    pub(crate) fn runs(&self) -> usize {
        self.0.lock().runs()
    }

    /// Adds the offset unless the message is due, and returns whether it is recalled. The clock is read under the lock, so a delivery
    /// either sees the recall or is the reason for its refusal.
    pub(crate) fn add(&self, offset: u64, is_due: impl FnOnce() -> bool) -> bool {
        let mut offsets = self.0.lock();
        let is_recalled = offsets.contains(offset) || !is_due();
        if is_recalled {
            offsets.insert(offset, offset + 1);
        }
        is_recalled
    }

    /// Forgets the lowest runs beyond the limit, but no offset in `not_due`. Returns whether it forgot any.
    pub(crate) fn forget_oldest(&self, runs_max: usize, not_due: &OffsetSet) -> bool {
        let mut offsets = self.0.lock();
        let due = not_due.gaps(0, u64::MAX).flat_map(|(first, end)| offsets.within(first, end));
        let oldest: Vec<(u64, u64)> = due.take(offsets.runs().saturating_sub(runs_max)).collect();
        oldest.iter().for_each(|(first, end)| offsets.remove(*first, *end));
        !oldest.is_empty()
    }

    /// Forgets the recalls of messages that are no longer stored, and returns the others.
    pub(crate) fn keep_from(&self, first: Offset) -> OffsetSet {
        let mut offsets = self.0.lock();
        offsets.remove(0, first.0);
        offsets.clone()
    }
}

/// The record of one recall.
pub(crate) fn record(offset: Offset) -> Recalled {
    record_of(&[(offset.0, offset.0 + 1)])
}

fn record_of(runs: &[(u64, u64)]) -> Recalled {
    Recalled { from: runs[0].0, packed: pack(runs[0].0, runs).into() }
}

/// The records of a snapshot.
pub(crate) fn records(offsets: &OffsetSet) -> impl Iterator<Item = Recalled> {
    let mut runs = offsets.iter();
    std::iter::from_fn(move || {
        let part: Vec<(u64, u64)> = runs.by_ref().take(PART_RUNS).collect();
        (!part.is_empty()).then(|| record_of(&part))
    })
}

/// Adds the offsets of a record.
pub(crate) fn apply(offsets: &mut OffsetSet, record: &Recalled) {
    offsets.extend(unpack(record.from, &record.packed));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn every_third(runs: u64) -> OffsetSet {
        let mut offsets = OffsetSet::default();
        offsets.extend((0..runs).map(|n| (n * 3, n * 3 + 1)));
        offsets
    }

    #[test]
    fn a_snapshot_in_several_records_gives_the_offsets_back() {
        let (stored, mut loaded) = (every_third(PART_RUNS as u64 + 5), OffsetSet::default());
        assert_eq!(records(&stored).inspect(|record| apply(&mut loaded, record)).count(), 2);
        assert_eq!(loaded, stored);
    }

    #[test]
    fn the_oldest_recalls_are_forgotten_but_never_one_that_is_not_due() {
        let (recalls, not_due) = (Recalls::new(every_third(6)), every_third(2));
        assert!(!recalls.forget_oldest(6, &not_due));
        assert!(recalls.forget_oldest(4, &not_due));
        assert_eq!(recalls.within(0, 99), [(0, 1), (3, 4), (12, 13), (15, 16)]);
        assert!(recalls.forget_oldest(0, &not_due));
        assert_eq!(recalls.within(0, 99), [(0, 1), (3, 4)]);
    }
}
