//! The decisions of consolidation (DL7): which staging objects a pass reads next, and the memory and objects of each member. Pure.
//!
//! ```text
//! staging objects   1  2  3  4  5  6  7  8
//! ledger a         [a  a  a| a  a  a] a  a      [ ] its window, | the middle
//! ledger b         [b        b|       b     b]
//!                   -------                     read now, once for both
//! ```

use crate::{
    cold::ColdStorageConfig,
    resources::passes::WantedPayloads,
    staging::{ObjectId, Reference},
};

/// Smaller than usual, because every member of a pass holds its blocks. Readers fetch neighbouring blocks together.
const BLOCK_BYTES: u64 = 256 << 10;
/// A window is this part of its ledger, so that the windows of all members span about the same time.
const WINDOW_PART: u64 = 128;
const WINDOW_BYTES_MIN: u64 = 256 << 10;
const WINDOW_BYTES_MAX: u64 = 8 << 20;
/// A ledger with so many bytes in each staging object saves too few requests to wait for a pass.
const ALONE_FROM_BYTES: u64 = 256 << 10;
/// An allowance for the header, index and footer of an object.
const FRAME_BYTES: u64 = 4 << 10;
/// An upload in parts takes three more write requests. So a ledger becomes up to this many objects of one request each. More would
/// make the ledger list too long.
pub(crate) const WHOLE_OBJECTS_MAX: u64 = 10;

impl WantedPayloads {
    /// The newest object in the first half of the window. Those in the second half may have further references beyond it.
    fn newest_complete(&self) -> Option<ObjectId> {
        let lengths = self.references.iter().map(|reference| u64::from(reference.length));
        let (half, mut before) = (lengths.sum::<u64>() / 2, 0);
        let first_half = self.references.iter().take_while(|reference| {
            let start = before;
            before += u64::from(reference.length);
            start <= half
        });
        first_half.map(|reference| reference.object).max().filter(|_| !self.is_last)
    }
}

/// For each member, the positions of the references that are resolved now. The member that is furthest behind sets the limit, and
/// gets at least its first reference. So a pass ends whatever the uploaders' clocks say: disorder costs only requests.
pub(crate) fn next_round(members: &[&WantedPayloads]) -> Vec<Vec<usize>> {
    let newest = members.iter().filter_map(|wanted| wanted.newest_complete()).min();
    let positions = |wanted: &&WantedPayloads| {
        let is_read = |at: &usize| newest.is_none_or(|it| wanted.references[*at].object <= it);
        (0..wanted.references.len()).filter(is_read).collect()
    };
    members.iter().map(positions).collect()
}

/// The sizes of a ledger with references, from a scan of its entries on bookies.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LedgerSizes {
    /// All entries with their payloads.
    bytes: u64,
    entry_bytes_max: u64,
    stored_entry_bytes_max: u64,
    /// The runs of references to one object.
    runs: u64,
    last_object: Option<ObjectId>,
}

/// The way in which one ledger is consolidated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberPlan {
    /// It joins no pass.
    pub(crate) is_alone: bool,
    /// Entries enter the window while it holds less than this, with their payloads.
    pub(crate) window_bytes: u64,
    /// The size of a read from bookies.
    pub(crate) read_bytes: u64,
    pub(crate) block_bytes: u64,
    pub(crate) object_bytes: u64,
    /// Its charge to the budget of uploads.
    pub(crate) memory_bytes: u64,
}

impl LedgerSizes {
    /// Counts the next entry, which has this size on bookies.
    pub(crate) fn add(&mut self, stored_bytes: u64, reference: Option<Reference>) {
        let bytes = stored_bytes + reference.map_or(0, |reference| u64::from(reference.length));
        self.bytes += bytes;
        self.entry_bytes_max = self.entry_bytes_max.max(bytes);
        self.stored_entry_bytes_max = self.stored_entry_bytes_max.max(stored_bytes);
        if let Some(Reference { object, .. }) = reference {
            self.runs += u64::from(self.last_object.replace(object) != Some(object));
        }
    }

    pub(crate) fn plan(&self, cold: &ColdStorageConfig) -> MemberPlan {
        let Self { bytes, entry_bytes_max: entry, .. } = *self;
        let is_alone = bytes >= self.runs * ALONE_FROM_BYTES;
        let window = if is_alone { bytes } else { bytes / WINDOW_PART };
        let window_bytes = window.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
        let read_bytes = window_bytes / 8;
        let (block_bytes, part) =
            (BLOCK_BYTES.min(cold.block_bytes as u64), cold.part_bytes as u64);
        // An object ends after the block that reaches its size.
        let whole = part.saturating_sub(block_bytes + entry + FRAME_BYTES);
        let object_bytes = match whole >= part / 2 && bytes <= whole * WHOLE_OBJECTS_MAX {
            true => cold.object_bytes.min(whole),
            false => cold.object_bytes,
        };
        // A window, a read and a block may each exceed their size by one entry. Buffers grow by doubling.
        let memory_bytes = (window_bytes + entry).min(bytes)
            + (2 * (read_bytes + self.stored_entry_bytes_max)).min(bytes)
            + (4 * block_bytes + 2 * entry).min(4 * bytes)
            + (bytes + FRAME_BYTES).next_power_of_two().min(part);
        MemberPlan { is_alone, window_bytes, read_bytes, block_bytes, object_bytes, memory_bytes }
    }
}

/// The number of leading members that fit into this memory. The first one always does.
pub(crate) fn fitting(memory_bytes: impl IntoIterator<Item = u64>, budget_bytes: u64) -> usize {
    let mut sum = 0;
    let fits = |bytes: &u64| {
        sum += bytes;
        sum <= budget_bytes
    };
    memory_bytes.into_iter().take_while(fits).count().max(1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use geminga_proto::ids::TopicId;
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn reference(time_ms: u64, length: u32) -> Reference {
        let object = ObjectId { generation: 1, time_ms, nonce: 0 };
        Reference { object, object_bytes: length, offset: 0, length, crc32c: 0, topic: TopicId(1) }
    }

    /// Runs a pass over ledgers, each with a window of so many entries, and returns the objects that it reads.
    fn reads(ledgers: Vec<(Vec<Reference>, usize)>) -> Vec<u64> {
        let unresolved = |(all, window): (Vec<Reference>, usize)| {
            (all.into_iter().map(Some).collect::<Vec<_>>(), window)
        };
        let (mut left, mut reads): (Vec<_>, _) =
            (ledgers.into_iter().map(unresolved).collect(), Vec::new());
        loop {
            for (entries, _) in &mut left {
                entries.drain(..entries.iter().take_while(|entry| entry.is_none()).count());
            }
            left.retain(|(entries, _)| !entries.is_empty());
            if left.is_empty() {
                return reads;
            }
            let wanted = left.iter().map(|(entries, window)| WantedPayloads {
                references: entries.iter().take(*window).flatten().copied().collect(),
                is_last: entries.len() <= *window,
            });
            let wanted: Vec<_> = wanted.collect();
            let round = next_round(&wanted.iter().collect::<Vec<_>>());
            assert!(round.iter().any(|positions| positions.contains(&0)), "a member advances");
            let mut objects = BTreeSet::new();
            for ((entries, _), positions) in left.iter_mut().zip(round) {
                let open = entries.iter_mut().filter(|entry| entry.is_some()).enumerate();
                let served = open.filter(|(at, _)| positions.contains(at));
                objects.extend(served.filter_map(|(_, it)| it.take()).map(|it| it.object.time_ms));
            }
            reads.extend(objects);
        }
    }

    fn plan(entries: u64, payload_bytes: u32) -> MemberPlan {
        let mut sizes = LedgerSizes::default();
        (0..entries).for_each(|n| sizes.add(160, Some(reference(n, payload_bytes))));
        sizes.plan(&ColdStorageConfig::default())
    }

    proptest! {
        #[test]
        fn ledgers_in_the_order_of_the_objects_read_each_object_once(
            ledgers in vec((vec(0usize..4, 0..60), 8usize..30), 1..8),
        ) {
            let expand = |(counts, window): (Vec<usize>, usize)| {
                let runs = (0..).zip(counts).map(|(time, count)| vec![reference(time, 100); count]);
                (runs.flatten().collect(), window)
            };
            let reads = reads(ledgers.into_iter().map(expand).collect());
            prop_assert!(reads.is_sorted_by(|one, next| one < next), "{:?}", reads);
        }

        #[test]
        fn a_pass_resolves_every_reference_in_any_order(
            ledgers in vec((vec((0u64..40, 0u32..1_000), 0..60), 1usize..10), 1..8),
        ) {
            let objects: BTreeSet<u64> = ledgers.iter().flat_map(|it| &it.0).map(|it| it.0).collect();
            let expand = |(entries, window): (Vec<(u64, u32)>, usize)| {
                (entries.into_iter().map(|(time, length)| reference(time, length)).collect(), window)
            };
            let reads = reads(ledgers.into_iter().map(expand).collect());
            prop_assert_eq!(BTreeSet::from_iter(reads), objects);
        }

        #[test]
        fn a_pass_takes_as_many_members_as_fit(needs in vec(1u64..100, 1..20), budget in 1u64..500) {
            let count = fitting(needs.iter().copied(), budget);
            let sum = |count: usize| needs[..count].iter().sum::<u64>();
            prop_assert!(count == 1 || sum(count) <= budget);
            prop_assert!(count == needs.len() || sum(count + 1) > budget);
        }
    }

    #[test]
    fn a_broker_of_4_gib_consolidates_34_ledgers_of_60_mib_in_one_pass_with_8_writes_each() {
        let member = plan(3_840, 16 << 10);
        assert!(!member.is_alone);
        assert_eq!(fitting([member.memory_bytes; 34], (4 << 30) / 12), 34);
        assert_eq!(fitting([member.memory_bytes; 34], (2 << 30) / 12), 17);
        assert_eq!((3_840 * (160 + (16u64 << 10))).div_ceil(member.object_bytes), 8);
    }

    #[test]
    fn the_charge_follows_the_ledger_and_its_largest_entry() {
        assert!(plan(10, 1_000).memory_bytes < 100_000);
        let large = plan(20, 10 << 20);
        assert!(large.is_alone && large.memory_bytes > 38 << 20);
        assert_eq!(large.object_bytes, ColdStorageConfig::default().object_bytes);
    }
}
