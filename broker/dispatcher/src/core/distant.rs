//! Distant delayed messages that a subscription passes without a read, because the segment's [`DueIndex`] knows them (L6).
//!
//! With one timer for *n* messages, a subscription alone reads about *n* messages for each that comes due. With the index it reads
//! one block. So it uses the index while *n* is larger than a block, and lends it the memory of half of its timers.

use super::{Batch, Core, parts::READ_AHEAD_MS};
use crate::due_index::{BLOCK_OFFSETS, DueIndex, DuePage, PAGE_OFFSETS};

impl<B: Batch> Core<B> {
    /// Sets the index that all subscriptions of the segment share.
    pub fn on_due_index(&mut self, index: DueIndex) {
        self.timers.set_index(index);
    }

    pub(super) fn choose_due_index(&mut self) {
        let has_few_timers = !self.offsets.deferred().offsets().is_empty()
            && self.offsets.backlog() / BLOCK_OFFSETS > self.timers.share();
        self.timers.use_index(has_few_timers);
    }

    /// A message that is due after this time is distant.
    fn near_ms(&self) -> u64 {
        self.terms.now().saturating_add(READ_AHEAD_MS)
    }

    fn due_page(&self, offset: u64) -> Option<DuePage> {
        self.timers.index()?.page(offset)
    }

    /// Adds a batch to the index, apart from what each subscription must see for itself: chunks, open transactions and absent messages.
    pub(super) fn index_delays(&self, batch: &B) {
        let Some(index) = self.timers.index() else { return };
        if batch.open_txn().is_some() || batch.chunk().is_some() {
            return;
        }
        let (base, mut at) = (batch.base(), batch.base());
        for (start, end) in batch.absent().into_iter().chain([(batch.end(), batch.end())]) {
            let with_time = |offset: u64| (offset, batch.deliver_at((offset - base) as u32));
            index.note((at..start).map(with_time), self.near_ms());
            at = end;
        }
    }

    /// Whether the index has all unsettled messages of a batch as distant. Subscriptions that read side by side each get the batch,
    /// but only the first has to look at its messages.
    pub(super) fn is_distant(&self, batch: &B) -> bool {
        let first = batch.base() - batch.base() % PAGE_OFFSETS;
        (first..batch.end()).step_by(PAGE_OFFSETS as usize).all(|start| {
            self.due_page(start).is_some_and(|page| {
                let (from, end) = (batch.base().max(start), batch.end().min(start + PAGE_OFFSETS));
                page.first_near(self.offsets.unsettled(from, end), self.near_ms()).0.is_none()
            })
        })
    }

    /// Defers the distant messages at the frontier.
    pub(super) fn pass_distant(&mut self) {
        while self.timers.may_go_on() && self.taker().is_some() {
            let from = self.offsets.frontier();
            let end = (from + 1).next_multiple_of(PAGE_OFFSETS);
            // A read may have found batches beyond the end that was reported.
            let read_end = self.reading.queue().next().map_or(0, Batch::end);
            let end = end.min(self.readable_end().max(read_end)).min(self.fresh_until());
            let end = self.offsets.within(from, end).next().map_or(end, |run| run.0);
            let Some(page) = self.due_page(from) else { return };
            let unsettled = self.offsets.unsettled(from, end);
            let (near, Some(due)) = page.first_near(unsettled, self.near_ms()) else { return };
            let (until, times) = (near.unwrap_or(end), self.read_times(due));
            self.offsets.defer_fresh(until, times);
            self.reading.pass_delayed(until - from);
            self.timers.note_examined((until - from).div_ceil(BLOCK_OFFSETS));
            self.skip_settled();
        }
    }

    /// The timer of the page from this offset on has fired. Its blocks whose deferred messages are all distant are not read.
    pub(super) fn leave_distant_blocks(&mut self, first: u64) {
        let Some(page) = self.due_page(first) else { return };
        for start in (first..first + PAGE_OFFSETS).step_by(BLOCK_OFFSETS as usize) {
            let end = start + BLOCK_OFFSETS;
            let deferred = self.offsets.deferred().offsets().within(start, end);
            if let (None, Some(due)) = page.first_near(deferred, self.near_ms()) {
                let times = self.read_times(due);
                self.offsets.deferred_mut().postpone(start, end, times);
            }
        }
    }
}
