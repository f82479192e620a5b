//! Distant delayed messages that a subscription passes without a read, because the segment's [`DueIndex`] knows them (L6).
//!
//! A subscription passes them while it is far behind, as after a load, or has less than a timer for each block. Every subscription
//! keeps the index current: a block is outdated once its first message is near, and is then filled again from reads and timers.

use geminga_proto::due_index::{BLOCK_OFFSETS, DueIndex, DuePage, NEAR_MS, PAGE_OFFSETS};

use super::{
    Batch, Core, State,
    parts::{ReadTimes, TURN_MESSAGES},
};

/// While timers are free, passed messages are read this early, so that even millions that are due together have their timers in time.
const EARLY_READ_MS: u64 = 30_000;

impl<B: Batch> Core<B> {
    /// Sets the index that all subscriptions of the segment share.
    pub fn on_due_index(&mut self, index: DueIndex) {
        self.timers.index = index;
    }

    fn passes_distant(&self) -> bool {
        let has_few_timers = || {
            !self.offsets.deferred().offsets().is_empty()
                && self.offsets.backlog() / BLOCK_OFFSETS > self.timers.max()
        };
        self.terms.is_shared()
            && (self.offsets.end() > self.offsets.frontier() + PAGE_OFFSETS || has_few_timers())
    }

    /// A message that is due after this time is distant.
    fn near_ms(&self) -> u64 {
        self.terms.now().saturating_add(NEAR_MS)
    }

    /// As [`DuePage::first_near`], for unsettled messages.
    fn first_near(&self, page: &DuePage, offsets: (u64, u64)) -> (Option<u64>, Option<u64>) {
        page.first_near(offsets, self.near_ms(), |first| self.offsets.unsettled_word(first))
    }

    /// Adds a batch to the index, apart from what each subscription must see for itself: chunks, open transactions and absent messages.
    pub(super) fn index_delays(&mut self, batch: &B) {
        let is_chunk = batch.chunk().is_some();
        if is_chunk {
            self.timers.chunks.remove(0, self.offsets.mark_delete());
            self.timers.chunks.insert(batch.base(), batch.end());
        }
        if batch.open_txn().is_some() || is_chunk {
            return;
        }
        let (base, mut at) = (batch.base(), batch.base());
        for (start, end) in batch.absent().into_iter().chain([(batch.end(), batch.end())]) {
            let with_time = |offset: u64| (offset, batch.deliver_at((offset - base) as u32));
            self.timers.index.note((at..start).map(with_time), self.near_ms());
            at = end;
        }
    }

    /// Messages at these offsets have outdated their blocks. Adds the waiting neighbours again, which no read may meet for long.
    pub(super) fn index_neighbours(&self, offsets: impl IntoIterator<Item = u64>) {
        let (index, near_ms) = (&self.timers.index, self.near_ms());
        let mut blocks: Vec<u64> = offsets.into_iter().map(|at| at - at % BLOCK_OFFSETS).collect();
        blocks.sort_unstable();
        blocks.dedup();
        for first in blocks {
            let end = first + BLOCK_OFFSETS;
            let left_out = index.distant(first, near_ms) | self.timers.chunks.word(first);
            let timers = self.offsets.within(first, end).filter_map(|run| match run.2 {
                State::Waiting { due, given: true, .. } => Some((run.0, run.1, due)),
                _ => None,
            });
            let runs = timers.chain(self.offsets.deferred().waiting(first, end));
            let all = runs.flat_map(|(start, end, due)| (start..end).map(move |at| (at, due)));
            index.note(all.filter(|(at, _)| (left_out >> (at % BLOCK_OFFSETS)) & 1 == 0), near_ms);
        }
    }

    /// Whether all unsettled messages of a fresh batch will be passed, so that nothing needs to look at them.
    pub(super) fn is_distant(&self, batch: &B) -> bool {
        let first = batch.base() - batch.base() % PAGE_OFFSETS;
        self.passes_distant()
            && (first..batch.end()).step_by(PAGE_OFFSETS as usize).all(|start| {
                let part = (batch.base().max(start), batch.end().min(start + PAGE_OFFSETS));
                let page = self.timers.index.page(start);
                page.is_some_and(|page| self.first_near(&page, part).0.is_none())
            })
    }

    /// The most messages that a fresh read from this offset asks for. It ends before a block that will be passed.
    pub(super) fn fresh_messages_max(&self, from: u64) -> u64 {
        let (index, until) = (&self.timers.index, from + TURN_MESSAGES);
        if !self.passes_distant() || index.next_in_page(from).is_none() {
            return if self.timers.are_expected() { TURN_MESSAGES } else { u64::MAX };
        }
        let is_passed = |first: &u64| {
            let distant = index.distant(*first, self.near_ms());
            distant != 0 && self.offsets.unsettled_word(*first) & !distant == 0
        };
        let next = (from + 1).next_multiple_of(BLOCK_OFFSETS);
        (next..until).step_by(BLOCK_OFFSETS as usize).find(is_passed).unwrap_or(until) - from
    }

    /// Defers the distant messages at the frontier.
    pub(super) fn pass_distant(&mut self) {
        if !self.passes_distant() {
            return;
        }
        // Expiry looks past them even without a consumer.
        while self.timers.may_go_on() && (self.terms.expires() || self.taker().is_some()) {
            let from = self.offsets.frontier();
            let Some(page) = self.timers.index.page(from) else { return };
            let end = (from + 1).next_multiple_of(PAGE_OFFSETS);
            // A read may have found batches beyond the end that was reported.
            let read_end = self.reading.queue().next().map_or(0, Batch::end);
            let end = end.min(self.readable_end().max(read_end)).min(self.fresh_until());
            let end = self.offsets.within(from, end).next().map_or(end, |run| run.0);
            let (near, Some(due)) = self.first_near(&page, (from, end)) else { return };
            let (until, times) = (near.unwrap_or(end), self.distant_read_times(due));
            self.offsets.defer_fresh(until, times);
            self.reading.pass_delayed(until - from);
            self.timers.note_examined((until - from).div_ceil(BLOCK_OFFSETS));
            self.skip_settled();
        }
    }

    fn early_read_ms(&self) -> u64 {
        if self.has_capacity_for_timer() { EARLY_READ_MS } else { 0 }
    }

    fn distant_read_times(&self, due: u64) -> ReadTimes {
        let times = self.read_times(due);
        let soonest_ms = self.terms.now().saturating_add(self.terms.limits().run_pause_ms);
        let early_ms = due.saturating_sub(self.early_read_ms()).max(soonest_ms);
        ReadTimes { read_ms: times.read_ms.min(early_ms), ..times }
    }

    /// The timer of the page from this offset on has fired. Its blocks whose deferred messages are all distant are not read.
    pub(super) fn leave_distant_blocks(&mut self, first: u64) {
        let Some(page) = self.timers.index.page(first) else { return };
        let near_ms = self.near_ms().max(self.terms.now().saturating_add(self.early_read_ms()));
        for start in (first..first + PAGE_OFFSETS).step_by(BLOCK_OFFSETS as usize) {
            let (end, deferred) = (start + BLOCK_OFFSETS, self.offsets.deferred().offsets());
            let found = page.first_near((start, end), near_ms, |first| deferred.word(first));
            if let (None, Some(due)) = found {
                let times = self.distant_read_times(due);
                self.offsets.deferred_mut().postpone(start, end, times);
            }
        }
    }
}
