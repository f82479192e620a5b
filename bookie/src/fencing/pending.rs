//! The entries of one ledger that are accepted and not synced. They come and go in the order of their ids, unless a writer repeats
//! one or a replicator fills a hole.

use std::collections::VecDeque;

use geminga_proto::ids::EntryId;

/// Emptied queues are kept for reuse up to this number, and up to this capacity.
const SPARE_QUEUES_MAX: usize = 4_096;
const SPARE_ENTRIES_MAX: usize = 32;

/// An accepted add.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pending {
    pub(super) entry: EntryId,
    pub(super) digest: u32,
    pub(super) ticket: u64,
}

/// In ascending order of their ids. An empty queue holds no memory, since most ledgers are idle.
#[derive(Debug, Default)]
pub(super) struct PendingQueue(VecDeque<Pending>);

/// The memory of emptied queues.
#[derive(Debug, Default)]
pub(super) struct SpareQueues(Vec<VecDeque<Pending>>);

impl PendingQueue {
    /// The index of the first entry at or above this one.
    fn index_of(&self, entry: EntryId) -> usize {
        if self.0.back().is_none_or(|last| last.entry < entry) {
            self.0.len()
        } else if self.0[0].entry >= entry {
            0
        } else {
            self.0.partition_point(|pending| pending.entry < entry)
        }
    }

    /// The first entry of the range.
    pub(super) fn first_in(&self, first: EntryId, last: EntryId) -> Option<Pending> {
        self.0.get(self.index_of(first)).copied().filter(|pending| pending.entry <= last)
    }

    /// Adds an entry that is not pending.
    pub(super) fn insert(&mut self, pending: Pending, spare: &mut SpareQueues) {
        if self.0.capacity() == 0 {
            self.0 = spare.0.pop().unwrap_or_default();
        }
        let index = self.index_of(pending.entry);
        self.0.insert(index, pending);
    }

    /// Removes an entry, if it is pending.
    pub(super) fn remove(&mut self, entry: EntryId, spare: &mut SpareQueues) {
        let index = self.index_of(entry);
        if self.0.get(index).is_none_or(|pending| pending.entry != entry) {
            return;
        }
        self.0.remove(index);
        if self.0.is_empty() {
            let emptied = std::mem::take(&mut self.0);
            if spare.0.len() < SPARE_QUEUES_MAX && emptied.capacity() <= SPARE_ENTRIES_MAX {
                spare.0.push(emptied);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_queue_holds_what_a_map_would_in_any_order(
            steps in prop::collection::vec((any::<bool>(), 0..12u64, 0..12u64), 0..200)
        ) {
            let (mut queue, mut spare) = (PendingQueue::default(), SpareQueues::default());
            let mut map: BTreeMap<EntryId, Pending> = BTreeMap::new();
            for (ticket, (adds, entry, last)) in (0u64..).zip(steps) {
                let (entry, last) = (EntryId(entry), EntryId(last));
                let pending = Pending { entry, digest: 7, ticket };
                if !adds {
                    map.remove(&entry);
                    queue.remove(entry, &mut spare);
                } else if *map.entry(entry).or_insert(pending) == pending {
                    queue.insert(pending, &mut spare);
                }
                prop_assert!(queue.0.iter().eq(map.values()));
                prop_assert_eq!(queue.0.capacity() == 0, map.is_empty());
                let first = map.values().find(|known| (entry..=last).contains(&known.entry));
                prop_assert_eq!(queue.first_in(entry, last), first.copied());
            }
        }
    }
}
