//! Compressed sets of ledger ids: tombstones, fenced set, ledgers of a journal file (D13).

use geminga_ledger::bookie_rpc::{EntryRange, EntrySet};
use geminga_proto::ids::{EntryId, LedgerId, generation_base_64};

/// Ledger ids as sorted, disjoint, inclusive ranges. Ids are allocated in blocks, so adjacent ids tend to be created and deleted
/// together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LedgerSet(Vec<(u64, u64)>);

impl LedgerSet {
    /// Adds an id.
    pub fn insert(&mut self, ledger: LedgerId) {
        let id = ledger.0;
        let at = self.0.partition_point(|run| run.1 < id);
        if self.0.get(at).is_some_and(|run| run.0 <= id) {
            return;
        }
        let joins_left = at > 0 && self.0[at - 1].1 + 1 == id;
        let joins_right = self.0.get(at).is_some_and(|run| id + 1 == run.0);
        match (joins_left, joins_right) {
            (true, true) => self.0[at - 1].1 = self.0.remove(at).1,
            (true, false) => self.0[at - 1].1 = id,
            (false, true) => self.0[at].0 = id,
            (false, false) => self.0.insert(at, (id, id)),
        }
    }

    /// Adds all ids of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.0.extend_from_slice(&other.0);
        self.0.sort_unstable();
        self.0.dedup_by(|next, kept| {
            let joins = next.0 <= kept.1.saturating_add(1);
            if joins {
                kept.1 = kept.1.max(next.1);
            }
            joins
        });
    }

    /// Whether the set contains the id.
    #[must_use]
    pub fn contains(&self, ledger: LedgerId) -> bool {
        let at = self.0.partition_point(|run| run.1 < ledger.0);
        self.0.get(at).is_some_and(|run| run.0 <= ledger.0)
    }

    /// Whether every id is in `other`.
    #[must_use]
    pub fn is_within(&self, other: &Self) -> bool {
        self.0.iter().all(|&(first, last)| {
            let at = other.0.partition_point(|run| run.1 < first);
            other.0.get(at).is_some_and(|run| run.0 <= first && last <= run.1)
        })
    }

    /// The ids of one generation whose remaining bits are in the range.
    #[must_use]
    pub fn of_generation(&self, generation: u8, range: EntryRange) -> EntrySet {
        const COUNTER_MAX: u64 = (1 << 56) - 1;
        let base = generation_base_64(generation);
        let (first, last) = (range.first.0.min(COUNTER_MAX), range.last.0.min(COUNTER_MAX));
        let mut members = EntrySet::default();
        for &(from, to) in &self.0 {
            let (from, to) = (from.max(base + first), to.min(base + last));
            let _in_range =
                from <= to && members.push_run(EntryId(from - base), EntryId(to - base));
        }
        members
    }

    /// The inclusive runs, ascending.
    #[must_use]
    pub fn runs(&self) -> &[(u64, u64)] {
        &self.0
    }

    /// A set from its runs; none if they are not ascending and disjoint.
    #[must_use]
    pub fn from_runs(runs: Vec<(u64, u64)>) -> Option<Self> {
        let sound = runs.iter().all(|run| run.0 <= run.1)
            && runs.windows(2).all(|pair| pair[0].1 < pair[1].0);
        sound.then_some(Self(runs))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn set(ids: &[u64]) -> LedgerSet {
        let mut set = LedgerSet::default();
        ids.iter().for_each(|id| set.insert(LedgerId(*id)));
        set
    }

    proptest! {
        #[test]
        fn a_ledger_set_is_a_set(ids in prop::collection::vec(0u64..50, 0..40), others in prop::collection::vec(0u64..50, 0..60)) {
            let (expected, other): (BTreeSet<_>, BTreeSet<_>) = (ids.iter().collect(), others.iter().collect());
            for id in 0..51 {
                prop_assert_eq!(set(&ids).contains(LedgerId(id)), expected.contains(&id));
            }
            prop_assert_eq!(set(&ids).is_within(&set(&others)), expected.is_subset(&other));
            let mut both = set(&ids);
            both.merge(&set(&others));
            prop_assert_eq!(both, set(&[&ids[..], &others[..]].concat()));
            let range = EntryRange { first: EntryId(9), last: EntryId(30) };
            let some: EntrySet = expected.range(9..=30).map(|id| EntryId(**id)).collect();
            prop_assert_eq!(set(&ids).of_generation(0, range), some);
            prop_assert_eq!(set(&ids).of_generation(1, range), EntrySet::default());
            prop_assert_eq!(LedgerSet::from_runs(set(&ids).runs().to_vec()), Some(set(&ids)));
        }
    }
}
