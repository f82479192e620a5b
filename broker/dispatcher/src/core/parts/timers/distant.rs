//! Distant delayed messages that a subscription passes without a read, because the segment's [`DueIndex`] knows them (L6).
//!
//! A subscription passes them while it is far behind, as after a load, or has less than a timer for each block. Every subscription
//! keeps the index current: a block is outdated once its first message is near, and is then filled again from reads and timers.

use std::ops::Range;

use geminga_proto::due_index::{BLOCK_OFFSETS, DueIndex, DuePage, PAGE_OFFSETS};
use smallvec::SmallVec;

use super::{DelayTimers, TURN_MESSAGES};
use crate::{
    DispatchBatch,
    core::{
        parts::{DispatchTerms, MessageState, OffsetStates, ReadTimes},
        tracker::DeliveryTracker,
    },
};

/// While timers are free, passed messages are read this early, so that even millions that are due together have their timers in time.
const EARLY_READ_MS: u64 = 30_000;

impl DelayTimers {
    /// See [`DispatcherSettings::due_index`](crate::DispatcherSettings::due_index).
    pub(crate) fn on_due_index(&mut self, index: DueIndex) {
        self.index = index;
    }

    fn passes_distant(&self, terms: &DispatchTerms, offsets: &OffsetStates) -> bool {
        let has_few_timers = || {
            !offsets.deferred().offsets().is_empty()
                && offsets.backlog() / BLOCK_OFFSETS > self.max()
        };
        terms.is_shared() && (offsets.end() > offsets.frontier() + PAGE_OFFSETS || has_few_timers())
    }

    /// Adds a batch to the index, apart from what each subscription must see for itself: chunks, open transactions and absent messages.
    pub(super) fn index_delays<B: DispatchBatch>(
        &mut self,
        batch: &B,
        terms: &DispatchTerms,
        offsets: &OffsetStates,
    ) {
        let is_chunk = batch.chunk().is_some();
        if is_chunk {
            self.chunks.remove(0, offsets.mark_delete());
            self.chunks.insert(batch.base(), batch.end());
        }
        if batch.open_txn().is_some() || is_chunk {
            return;
        }
        let (base, mut at) = (batch.base(), batch.base());
        for (start, end) in batch.absent().into_iter().chain([(batch.end(), batch.end())]) {
            let with_time = |offset: u64| (offset, batch.deliver_at((offset - base) as u32));
            self.index.note((at..start).map(with_time), terms.near_ms());
            at = end;
        }
    }

    /// Messages at these offsets have outdated their blocks. Adds the waiting neighbours again, which no read may meet for long. A
    /// block with a near timer is left until that fires.
    pub(super) fn index_neighbours(
        &self,
        outdated: impl IntoIterator<Item = u64>,
        terms: &DispatchTerms,
        offsets: &OffsetStates,
    ) {
        let (index, near_ms) = (&self.index, terms.near_ms());
        let mut blocks: SmallVec<u64, 32> =
            outdated.into_iter().map(|at| at - at % BLOCK_OFFSETS).collect();
        blocks.sort_unstable();
        blocks.dedup();
        let is_near = |state: MessageState| match state {
            MessageState::Waiting { due, given, .. } => given && due <= near_ms,
            _ => false,
        };
        for first in blocks {
            let end = first + BLOCK_OFFSETS;
            if offsets.within(first, end).any(|run| is_near(run.2)) {
                continue;
            }
            let left_out = index.distant(first, near_ms) | self.chunks.word(first);
            let timers = offsets.within(first, end).filter_map(|run| match run.2 {
                MessageState::Waiting { due, given: true, .. } => Some((run.0, run.1, due)),
                _ => None,
            });
            let runs = timers.chain(offsets.deferred().waiting(first, end));
            let all = runs.flat_map(|(start, end, due)| (start..end).map(move |at| (at, due)));
            index.note(all.filter(|(at, _)| (left_out >> (at % BLOCK_OFFSETS)) & 1 == 0), near_ms);
        }
    }

    /// Whether all unsettled messages of a fresh batch will be passed, so that nothing needs to examine them.
    pub(crate) fn is_distant<B: DispatchBatch>(
        &self,
        batch: &B,
        terms: &DispatchTerms,
        offsets: &OffsetStates,
    ) -> bool {
        let first = batch.base() - batch.base() % PAGE_OFFSETS;
        self.passes_distant(terms, offsets)
            && (first..batch.end()).step_by(PAGE_OFFSETS as usize).all(|start| {
                let part = (batch.base().max(start), batch.end().min(start + PAGE_OFFSETS));
                let page = self.index.page(start);
                page.is_some_and(|page| {
                    first_near(&page, part.0..part.1, terms, offsets).0.is_none()
                })
            })
    }

    /// The maximum number of messages that a fresh read from this offset requests. It ends before a block that will be passed.
    pub(crate) fn fresh_messages_max(
        &self,
        from: u64,
        terms: &DispatchTerms,
        offsets: &OffsetStates,
    ) -> u64 {
        let (index, until) = (&self.index, from + TURN_MESSAGES);
        if !self.passes_distant(terms, offsets) || index.next_in_page(from).is_none() {
            return if self.are_expected() { TURN_MESSAGES } else { u64::MAX };
        }
        let is_passed = |first: &u64| {
            let distant = index.distant(*first, terms.near_ms());
            distant != 0 && offsets.unsettled_word(*first) & !distant == 0
        };
        let next = (from + 1).next_multiple_of(BLOCK_OFFSETS);
        (next..until).step_by(BLOCK_OFFSETS as usize).find(is_passed).unwrap_or(until) - from
    }

    /// Defers the distant messages at the frontier.
    pub(crate) fn pass_distant<B: DispatchBatch>(&mut self, tracker: &mut DeliveryTracker<B>) {
        if !self.passes_distant(&tracker.terms, &tracker.offsets) {
            return;
        }
        // Expiry looks past them even without a consumer.
        while self.may_go_on() && (tracker.terms.expires() || tracker.taker().is_some()) {
            let from = tracker.offsets.frontier();
            let Some(page) = self.index.page(from) else { return };
            let end = (from + 1).next_multiple_of(PAGE_OFFSETS);
            // A read may have found batches beyond the end that was reported.
            let read_end = tracker.reading.queue().next().map_or(0, DispatchBatch::end);
            let end = end.min(tracker.readable_end().max(read_end)).min(tracker.fresh_until());
            let end = tracker.offsets.within(from, end).next().map_or(end, |run| run.0);
            let (near, Some(due)) = first_near(&page, from..end, &tracker.terms, &tracker.offsets)
            else {
                return;
            };
            let (until, times) = (
                near.unwrap_or(end),
                self.distant_read_times(due, &tracker.terms, &tracker.offsets),
            );
            tracker.offsets.defer_fresh(until, times);
            tracker.reading.pass_delayed(until - from);
            self.note_examined((until - from).div_ceil(BLOCK_OFFSETS));
            tracker.skip_settled();
        }
    }

    fn early_read_ms(&self, offsets: &OffsetStates) -> u64 {
        if self.has_capacity_for_timer(offsets) { EARLY_READ_MS } else { 0 }
    }

    fn distant_read_times(
        &self,
        due: u64,
        terms: &DispatchTerms,
        offsets: &OffsetStates,
    ) -> ReadTimes {
        let times = terms.read_times(due);
        let soonest_ms = terms.now().saturating_add(terms.limits().run_pause_ms);
        let early_ms = due.saturating_sub(self.early_read_ms(offsets)).max(soonest_ms);
        ReadTimes { read_ms: times.read_ms.min(early_ms), ..times }
    }

    /// The timer of the page from this offset on has fired. Its blocks whose deferred messages are all distant are not read.
    pub(super) fn leave_distant_blocks<B: DispatchBatch>(
        &self,
        first: u64,
        tracker: &mut DeliveryTracker<B>,
    ) {
        let Some(page) = self.index.page(first) else { return };
        let near_ms = tracker
            .terms
            .near_ms()
            .max(tracker.terms.now().saturating_add(self.early_read_ms(&tracker.offsets)));
        for start in (first..first + PAGE_OFFSETS).step_by(BLOCK_OFFSETS as usize) {
            let (end, deferred) = (start + BLOCK_OFFSETS, tracker.offsets.deferred().offsets());
            let found = page.first_near((start, end), near_ms, |first| deferred.word(first));
            if let (None, Some(due)) = found {
                let times = self.distant_read_times(due, &tracker.terms, &tracker.offsets);
                tracker.offsets.deferred_mut().postpone(start, end, times);
            }
        }
    }
}

/// As [`DuePage::first_near`], for unsettled messages.
fn first_near(
    page: &DuePage,
    Range { start, end }: Range<u64>,
    terms: &DispatchTerms,
    offsets: &OffsetStates,
) -> (Option<u64>, Option<u64>) {
    page.first_near((start, end), terms.near_ms(), |first| offsets.unsettled_word(first))
}
