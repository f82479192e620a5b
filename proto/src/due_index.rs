//! A segment's index of due times (L6). It tells which messages are not due for some time, so that subscriptions and statistics can
//! leave them in storage. Publishes and dispatchers add to it, and the cursor log stores it.
//!
//! It is a cache of facts that never change: "none of these offsets is due before this time". So an old or partial copy is still
//! true. What it lacks is read from the log, and no message is delivered on its word.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use crate::offset_set::OffsetSet;

/// Offsets that share a time in the index.
pub const BLOCK_OFFSETS: u64 = 64;
/// Offsets that the index keeps together.
pub const PAGE_OFFSETS: u64 = BLOCK_OFFSETS * PAGE_BLOCKS;
/// A message that is due within this time is near. A later one is distant.
pub const NEAR_MS: u64 = 5_000;
const PAGE_BLOCKS: u64 = 64;
/// The estimated memory of a page without its blocks.
const PAGE_BYTES: u64 = 96;
const BLOCK_BYTES: u64 = size_of::<DueBlock>() as u64;

/// A handle to one segment's index. The default has no memory, and stays empty.
#[derive(Clone, Debug, Default)]
pub struct DueIndex(Arc<Mutex<DuePages>>);

/// The memory of a broker's indexes. Once three quarters are in use, only those below an equal share grow, and the others shrink.
#[derive(Debug, Default)]
pub struct DueIndexBudget {
    bytes_max: u64,
    bytes: AtomicU64,
    /// The indexes that are not empty.
    users: AtomicU64,
}

#[derive(Debug, Default)]
struct DuePages {
    pages: BTreeMap<u64, DuePage>,
    /// The numbers of the blocks that have changed since they were stored.
    unsaved: OffsetSet,
    bytes: u64,
    budget: Arc<DueIndexBudget>,
}

/// The blocks of [`PAGE_OFFSETS`] offsets.
#[derive(Clone, Debug, Default)]
pub struct DuePage {
    /// One bit for each of `blocks`, at its place in the page.
    present: u64,
    blocks: Vec<DueBlock>,
}

/// No offset whose bit is set is due before `due_ms`. Block number *n* begins at offset 64 *n*, which has the lowest bit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DueBlock {
    pub offsets: u64,
    pub due_ms: u64,
}

impl DueIndexBudget {
    /// A budget that no index uses yet.
    #[must_use]
    pub fn new(bytes_max: u64) -> Arc<Self> {
        Arc::new(Self { bytes_max, ..Self::default() })
    }
}

impl DueIndex {
    /// An index with those of these stored blocks that are due after `now_ms`.
    #[must_use]
    pub fn new(budget: Arc<DueIndexBudget>, stored: &BTreeMap<u64, DueBlock>, now_ms: u64) -> Self {
        let mut index =
            DuePages { pages: BTreeMap::new(), unsaved: OffsetSet::default(), bytes: 0, budget };
        for (number, block) in stored.iter().filter(|(_, block)| block.due_ms > now_ms) {
            index.add(*number, *block, now_ms);
        }
        Self(Arc::new(Mutex::new(index)))
    }

    fn lock(&self) -> MutexGuard<'_, DuePages> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// An estimate of the memory in use.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.lock().bytes
    }

    /// A copy of the page of this offset.
    #[must_use]
    pub fn page(&self, offset: u64) -> Option<DuePage> {
        self.lock().pages.get(&(offset / PAGE_OFFSETS)).cloned()
    }

    /// The first offset at or after this one that has a page.
    #[must_use]
    pub fn next_in_page(&self, offset: u64) -> Option<u64> {
        let page = self.lock().pages.range(offset / PAGE_OFFSETS..).next().map(|(page, _)| *page);
        page.map(|page| offset.max(page * PAGE_OFFSETS))
    }

    /// As [`DuePage::distant`].
    #[must_use]
    pub fn distant(&self, offset: u64, near_ms: u64) -> u64 {
        let index = self.lock();
        index.pages.get(&(offset / PAGE_OFFSETS)).map_or(0, |page| page.distant(offset, near_ms))
    }

    /// Adds those of these messages that are due after `near_ms`. Each is an offset, and a time before which it is not due.
    /// They replace a block whose time is near.
    pub fn note(&self, messages: impl Iterator<Item = (u64, u64)>, near_ms: u64) {
        let mut distant = messages.filter(|message| message.1 > near_ms).peekable();
        while let Some(&(first, due_ms)) = distant.peek() {
            let (number, mut block) = (first / BLOCK_OFFSETS, DueBlock { offsets: 0, due_ms });
            let is_in_block = |message: &(u64, u64)| message.0 / BLOCK_OFFSETS == number;
            while let Some((offset, due_ms)) = distant.next_if(is_in_block) {
                block = block.with(DueBlock { offsets: 1 << (offset % BLOCK_OFFSETS), due_ms });
            }
            let mut index = self.lock();
            if index.add(number, block, near_ms) {
                index.unsaved.insert(number, number + 1);
            }
        }
    }

    /// Drops the pages below `first_offset`, those whose times have all come, and the last ones while it has more than its share.
    pub fn shrink(&self, first_offset: u64, now_ms: u64) {
        let mut index = self.lock();
        let outdated = index.pages.iter().filter(|(number, page)| {
            **number < first_offset / PAGE_OFFSETS
                || page.blocks.iter().all(|block| block.due_ms <= now_ms)
        });
        let outdated: Vec<u64> = outdated.map(|(number, _)| *number).collect();
        outdated.into_iter().for_each(|number| index.remove_page(number));
        while !index.fits(0)
            && let Some(last) = index.pages.keys().next_back().copied()
        {
            index.remove_page(last);
        }
    }

    /// All blocks that are due after this time, by number.
    #[must_use]
    pub fn blocks(&self, now_ms: u64) -> BTreeMap<u64, DueBlock> {
        let index = self.lock();
        let all = index.pages.iter().flat_map(|(number, page)| {
            (number * PAGE_BLOCKS..(number + 1) * PAGE_BLOCKS).map(move |n| (n, page.block(n)))
        });
        all.filter(|(_, block)| block.due_ms > now_ms).collect()
    }

    /// The number of blocks that have changed since [`Self::take_unsaved`] returned them.
    #[must_use]
    pub fn unsaved(&self) -> u64 {
        self.lock().unsaved.len()
    }

    /// The first of those blocks, by number.
    #[must_use]
    pub fn take_unsaved(&self, blocks_max: usize) -> BTreeMap<u64, DueBlock> {
        let mut index = self.lock();
        let numbers = index.unsaved.iter().flat_map(|run| run.0..run.1).take(blocks_max);
        let taken: BTreeMap<u64, DueBlock> = numbers
            .filter_map(|n| Some((n, index.pages.get(&(n / PAGE_BLOCKS))?.block(n))))
            .collect();
        index.unsaved.remove(0, taken.keys().next_back().map_or(0, |last| last + 1));
        taken
    }
}

impl DuePages {
    /// Returns whether the index has changed. A new block that does not fit is left out.
    fn add(&mut self, number: u64, block: DueBlock, near_ms: u64) -> bool {
        let (key, bit) = (number / PAGE_BLOCKS, 1_u64 << (number % PAGE_BLOCKS));
        let growth = match self.pages.get_mut(&key) {
            Some(page) if page.present & bit != 0 => {
                let place = page.place(bit);
                let known = page.blocks[place];
                page.blocks[place] = if known.due_ms > near_ms { known.with(block) } else { block };
                return page.blocks[place] != known;
            }
            Some(_) => BLOCK_BYTES,
            None => BLOCK_BYTES + PAGE_BYTES,
        };
        if !self.fits(growth) {
            return false;
        }
        self.set_bytes(self.bytes + growth);
        let page = self.pages.entry(key).or_default();
        let place = page.place(bit);
        page.blocks.reserve_exact(1);
        page.blocks.insert(place, block);
        page.present |= bit;
        true
    }

    fn remove_page(&mut self, number: u64) {
        if let Some(page) = self.pages.remove(&number) {
            self.set_bytes(self.bytes - PAGE_BYTES - BLOCK_BYTES * page.blocks.len() as u64);
            self.unsaved.remove(number * PAGE_BLOCKS, (number + 1) * PAGE_BLOCKS);
        }
    }

    fn fits(&self, growth: u64) -> bool {
        let DueIndexBudget { bytes_max, bytes, users } = &*self.budget;
        let (of_all, divided) = (bytes.load(Relaxed) + growth, bytes_max / 4 * 3);
        let share = divided / users.load(Relaxed).max(1);
        of_all <= divided || (of_all <= *bytes_max && self.bytes + growth <= share)
    }

    fn set_bytes(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        let users = u64::from(bytes > 0).wrapping_sub(u64::from(before > 0));
        self.budget.bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
        self.budget.users.fetch_add(users, Relaxed);
    }
}

impl Drop for DuePages {
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}

impl DuePage {
    fn place(&self, bit: u64) -> usize {
        (self.present & (bit - 1)).count_ones() as usize
    }

    fn block(&self, number: u64) -> DueBlock {
        let bit = 1_u64 << (number % PAGE_BLOCKS);
        if self.present & bit == 0 { DueBlock::default() } else { self.blocks[self.place(bit)] }
    }

    /// The bits of the messages in the block of this offset that are known to be due after `near_ms`.
    #[must_use]
    pub fn distant(&self, offset: u64, near_ms: u64) -> u64 {
        let block = self.block(offset / BLOCK_OFFSETS);
        if block.due_ms > near_ms { block.offsets } else { 0 }
    }

    /// Finds the first offset of `[start, end)` in this page that may be due by `near_ms`, among those that `candidates` returns as
    /// bits for the first offset of each block. Also returns a time before which no earlier candidate is due, if there is one.
    pub fn first_near(
        &self,
        (start, end): (u64, u64),
        near_ms: u64,
        candidates: impl Fn(u64) -> u64,
    ) -> (Option<u64>, Option<u64>) {
        let mut earliest: Option<u64> = None;
        for (first, bits) in blocks_of(start, end) {
            let bits = bits & candidates(first);
            let near = bits & !self.distant(first, near_ms);
            if bits.trailing_zeros() < near.trailing_zeros() {
                let due_ms = self.block(first / BLOCK_OFFSETS).due_ms;
                earliest = Some(due_ms.min(earliest.unwrap_or(u64::MAX)));
            }
            if near != 0 {
                return (Some(first + u64::from(near.trailing_zeros())), earliest);
            }
        }
        (None, earliest)
    }
}

impl DueBlock {
    fn with(self, other: Self) -> Self {
        Self { offsets: self.offsets | other.offsets, due_ms: self.due_ms.min(other.due_ms) }
    }
}

/// The blocks of `[start, end)`, each as its first offset and the bits within that range.
pub fn blocks_of(start: u64, end: u64) -> impl Iterator<Item = (u64, u64)> {
    (start - start % BLOCK_OFFSETS..end).step_by(BLOCK_OFFSETS as usize).map(move |first| {
        let beyond = BLOCK_OFFSETS.saturating_sub(end - first);
        (first, (u64::MAX << start.saturating_sub(first)) & (u64::MAX >> beyond))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The clock also goes back, and a load may lack any of the stored changes.
        #[test]
        fn no_message_that_it_passes_is_due_before_the_time_that_it_gives(
            dues in prop::collection::vec(0u64..1_000, 300),
            reads in prop::collection::vec((0u64..200, 1u64..100, 0u64..200, 0u8..4), 1..30),
        ) {
            let (budget, mut stored) = (DueIndexBudget::new(1 << 20), BTreeMap::new());
            let mut index = DueIndex::new(Arc::clone(&budget), &stored, 0);
            for (base, count, near_ms, event) in reads {
                match event {
                    0 => index = DueIndex::new(Arc::clone(&budget), &stored, near_ms),
                    1 => drop(index.take_unsaved(1)),
                    _ => stored.extend(index.take_unsaved(2)),
                }
                index.note((base..base + count).map(|at| (at, dues[at as usize])), near_ms);
                let Some(page) = index.page(0) else { continue };
                let (near, earliest) = page.first_near((base, 300), near_ms, |_| u64::MAX);
                let near = near.unwrap_or(300);
                for due in &dues[base as usize..near as usize] {
                    prop_assert!(earliest.is_some_and(|time| near_ms < time && time <= *due));
                }
                prop_assert!(near >= base + count || dues[near as usize] <= near_ms);
            }
        }
    }

    #[test]
    fn indexes_share_their_memory_equally_once_it_is_scarce_and_drop_outdated_pages() {
        let page_bytes = PAGE_BYTES + BLOCK_BYTES;
        let budget = DueIndexBudget::new(8 * page_bytes);
        let both = [(); 2].map(|()| DueIndex::new(Arc::clone(&budget), &BTreeMap::new(), 0));
        for expected in [[6_u64, 2], [4, 3], [3, 3]] {
            for index in &both {
                index.shrink(0, 0);
                index.note((0..10).map(|page| (page * PAGE_OFFSETS, page + 1)), 0);
            }
            assert_eq!(both.each_ref().map(|index| index.bytes() / page_bytes), expected);
        }
        both[0].shrink(PAGE_OFFSETS, 0);
        both[1].shrink(0, 2);
        assert_eq!(both.each_ref().map(DueIndex::unsaved), [2, 1]);
        drop(both);
        assert_eq!((budget.bytes.load(Relaxed), budget.users.load(Relaxed)), (0, 0));
    }
}
