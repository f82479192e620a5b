//! The index of due times that the subscriptions of a segment share (L6). It tells which messages are not due for some time, so a
//! subscription can leave them in storage after another one has read them.
//!
//! It is a cache of facts that never change: "none of these offsets is due before this time". What it lacks is read from the log, and
//! no message is delivered on its word.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// Offsets that share a time in the index.
pub(crate) const BLOCK_OFFSETS: u64 = 64;
/// Offsets that the index keeps together, and whose deferred messages share a timer.
pub(crate) const PAGE_OFFSETS: u64 = 4_096;
const PAGE_BLOCKS: usize = (PAGE_OFFSETS / BLOCK_OFFSETS) as usize;
/// The estimated memory of a page.
const PAGE_BYTES: u64 = size_of::<DuePage>() as u64 + 48;
/// A full index looks for outdated pages at most this often.
const SWEEP_MS: u64 = 60_000;

/// A handle to one segment's index. The index has only the memory that its subscriptions lend to it.
#[derive(Clone, Debug, Default)]
pub struct DueIndex(Arc<Mutex<DuePages>>);

#[derive(Debug, Default)]
struct DuePages {
    pages: BTreeMap<u64, Box<DuePage>>,
    lent_bytes: u64,
    swept_ms: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct DuePage([DueBlock; PAGE_BLOCKS]);

/// No offset whose bit is set is due before `due_ms`.
#[derive(Clone, Copy, Debug, Default)]
struct DueBlock {
    offsets: u64,
    due_ms: u64,
}

impl DueIndex {
    fn lock(&self) -> MutexGuard<'_, DuePages> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the bytes that one subscription lends.
    pub(crate) fn lend(&self, before: u64, after: u64) {
        let mut index = self.lock();
        index.lent_bytes = index.lent_bytes - before + after;
        while index.bytes() > index.lent_bytes {
            index.pages.pop_last();
        }
    }

    /// The part of these lent bytes that is in use.
    pub(crate) fn used_of(&self, lent_bytes: u64) -> u64 {
        let index = self.lock();
        index.bytes() * lent_bytes / index.lent_bytes.max(1)
    }

    /// A copy of the page of this offset.
    pub(crate) fn page(&self, offset: u64) -> Option<DuePage> {
        self.lock().pages.get(&(offset / PAGE_OFFSETS)).map(|page| DuePage::clone(page))
    }

    /// Adds those of these messages, each an offset and a due time, that are due after `near_ms`.
    pub(crate) fn note(&self, messages: impl Iterator<Item = (u64, u64)>, near_ms: u64) {
        let mut distant = messages.filter(|message| message.1 > near_ms).peekable();
        while let Some(&(first, due_ms)) = distant.peek() {
            let mut block = DueBlock { offsets: 0, due_ms };
            let is_in_block =
                |message: &(u64, u64)| message.0 / BLOCK_OFFSETS == first / BLOCK_OFFSETS;
            while let Some((offset, due_ms)) = distant.next_if(is_in_block) {
                block = block.with(DueBlock { offsets: 1 << (offset % BLOCK_OFFSETS), due_ms });
            }
            if let Some(page) = self.lock().page_mut(first / PAGE_OFFSETS, near_ms) {
                let known = &mut page.0[block_of(first)];
                *known = if known.due_ms > near_ms { known.with(block) } else { block };
            }
        }
    }
}

impl DuePages {
    fn bytes(&self) -> u64 {
        PAGE_BYTES * self.pages.len() as u64
    }

    fn is_full(&self) -> bool {
        self.bytes() + PAGE_BYTES > self.lent_bytes
    }

    /// None if the page is new and does not fit.
    fn page_mut(&mut self, page: u64, near_ms: u64) -> Option<&mut Box<DuePage>> {
        if self.is_full() && self.swept_ms.abs_diff(near_ms) >= SWEEP_MS {
            self.swept_ms = near_ms;
            self.pages.retain(|_, page| page.0.iter().any(|block| block.due_ms > near_ms));
        }
        if self.is_full() {
            return self.pages.get_mut(&page);
        }
        let empty = || Box::new(DuePage([DueBlock::default(); PAGE_BLOCKS]));
        Some(self.pages.entry(page).or_insert_with(empty))
    }
}

impl DuePage {
    /// Finds the first offset of these ascending runs of the page that may be due by `near_ms`. Also returns a time before which none
    /// of the earlier ones is due, if there are any.
    pub(crate) fn first_near(
        &self,
        runs: impl Iterator<Item = (u64, u64)>,
        near_ms: u64,
    ) -> (Option<u64>, Option<u64>) {
        let mut earliest: Option<u64> = None;
        for (mut at, end) in runs {
            while at < end {
                let block = self.0[block_of(at)];
                let distant = (block.offsets >> (at % BLOCK_OFFSETS)).trailing_ones();
                if distant == 0 || block.due_ms <= near_ms {
                    return (Some(at), earliest);
                }
                earliest = Some(block.due_ms.min(earliest.unwrap_or(u64::MAX)));
                at += u64::from(distant);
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

fn block_of(offset: u64) -> usize {
    (offset % PAGE_OFFSETS / BLOCK_OFFSETS) as usize
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The clock also goes back.
        #[test]
        fn no_message_that_it_passes_is_due_before_the_time_that_it_gives(
            dues in prop::collection::vec(0u64..1_000, 300),
            reads in prop::collection::vec((0u64..200, 1u64..100, 0u64..200), 1..30),
        ) {
            let index = DueIndex::default();
            index.lend(0, PAGE_BYTES);
            for (base, count, near_ms) in reads {
                index.note((base..base + count).map(|at| (at, dues[at as usize])), near_ms);
                let Some(page) = index.page(0) else { continue };
                let (near, earliest) = page.first_near([(base, 300)].into_iter(), near_ms);
                let near = near.unwrap_or(300);
                for due in &dues[base as usize..near as usize] {
                    prop_assert!(earliest.is_some_and(|time| near_ms < time && time <= *due));
                }
                prop_assert!(near >= base + count || dues[near as usize] <= near_ms);
            }
        }
    }

    #[test]
    fn it_keeps_to_the_memory_that_is_lent_and_replaces_outdated_pages() {
        let index = DueIndex::default();
        let pages = || index.lock().pages.keys().copied().collect::<Vec<_>>();
        let messages = || (0..4).map(|page| (page * PAGE_OFFSETS, (page + 1) * SWEEP_MS));
        index.lend(0, 2 * PAGE_BYTES);
        index.note(messages(), 0);
        assert_eq!(pages(), [0, 1]);
        index.note(messages(), SWEEP_MS);
        assert_eq!(pages(), [1, 2]);
        index.lend(2 * PAGE_BYTES, 0);
        assert!(pages().is_empty());
    }
}
