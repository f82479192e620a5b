//! Messages with their own delivery time (L6): the nearest get a timer, the others are deferred, and their batches are read before
//! they are due.

use std::ops::Range;

use geminga_proto::due_index::PAGE_OFFSETS;
use smallvec::SmallVec;

use super::{DelayTimers, TURN_MESSAGES};
use crate::{
    DispatchBatch, DispatchKind, DispatcherAction,
    core::{
        deliver::DELIVERY_RUNS_MAX,
        parts::{DispatchTerms, MessageState, OffsetStates, RecordsInFlight},
        tracker::DeliveryTracker,
        types::index_in,
    },
};

impl DelayTimers {
    /// See [`DispatcherSettings::timers_max`](crate::DispatcherSettings::timers_max).
    pub(crate) fn on_timers_max(&mut self, timers_max: u64, terms: &DispatchTerms) {
        self.set_share(timers_max.min(terms.limits().parked_messages_max));
    }

    /// See [`TimersView::wanted`](crate::TimersView::wanted).
    pub(crate) fn timers_wanted(
        &self,
        terms: &DispatchTerms,
        offsets: &OffsetStates,
    ) -> Option<u64> {
        self.are_expected().then(|| {
            let coming = self.coming(offsets.frontier());
            let known = offsets.timers_in_use() + offsets.deferred().offsets().len() + coming;
            known.min(terms.limits().parked_messages_max)
        })
    }

    /// Counts a batch with delays that was read.
    pub(crate) fn note_delays<B: DispatchBatch>(
        &mut self,
        batch: &B,
        terms: &DispatchTerms,
        offsets: &OffsetStates,
    ) {
        self.note_read(batch.count());
        self.index_delays(batch, terms, offsets);
        let frontier = offsets.frontier();
        let coming = terms.count_not_due(batch, &[(batch.base().max(frontier), batch.end())]);
        self.note_coming(coming, frontier..batch.end());
    }

    /// A message that was never delivered waits for its time: with a timer of its own, or deferred if all timers are nearer.
    pub(crate) fn park<B: DispatchBatch>(
        &mut self,
        offset: u64,
        due: u64,
        tracker: &mut DeliveryTracker<B>,
    ) {
        tracker.reading.pass_delayed(1);
        self.note_parked(1);
        if self.free_timer_for(due, tracker) {
            tracker.put(offset, offset + 1, Some(delayed(due)));
        } else {
            defer(due, offset..offset + 1, tracker);
        }
    }

    /// Parks the fresh message at `start`. If it is deferred, so are the next ones below `end` that get no timer either, as one run.
    /// Returns the offset after them.
    pub(crate) fn park_from<B: DispatchBatch>(
        &mut self,
        batch: &B,
        start: u64,
        end: u64,
        tracker: &mut DeliveryTracker<B>,
    ) -> u64 {
        let due_of = |offset: u64| batch.deliver_at((offset - batch.base()) as u32);
        let last_timer = tracker.offsets.most_distant().map_or(0, |timer| timer.0);
        let (is_full, now) = (!self.has_capacity_for_timer(&tracker.offsets), tracker.terms.now());
        let distant = (start..end).map(due_of);
        let distant = distant.take_while(|due| is_full && *due >= last_timer && *due > now);
        let (messages, due) = distant
            .fold((0_u64, u64::MAX), |(messages, first), due| (messages + 1, due.min(first)));
        if messages == 0 {
            if tracker.terms.by_key() {
                tracker.keys.learn(
                    start,
                    batch.key_hash((start - batch.base()) as u32),
                    None,
                    false,
                );
            }
            self.park(start, due_of(start), tracker);
            return start + 1;
        }
        tracker.reading.pass_delayed(messages);
        self.note_parked(messages);
        defer(due, start..start + messages, tracker);
        start + messages
    }

    pub(super) fn has_capacity_for_timer(&self, offsets: &OffsetStates) -> bool {
        offsets.timers_in_use() < self.max()
    }

    /// Whether a message with this time gets a timer. At the limit it takes that of a more distant one.
    fn free_timer_for<B: DispatchBatch>(&self, due: u64, tracker: &mut DeliveryTracker<B>) -> bool {
        if self.has_capacity_for_timer(&tracker.offsets) {
            return true;
        }
        let Some((later, start, end)) =
            tracker.offsets.most_distant().filter(|timer| timer.0 > due)
        else {
            return false;
        };
        defer(later, start..end, tracker);
        true
    }

    /// Defers the most distant messages while there are too many timers.
    pub(crate) fn shed<B: DispatchBatch>(&self, tracker: &mut DeliveryTracker<B>) {
        while let Some((due, start, end)) = tracker.offsets.most_distant()
            && tracker.offsets.timers_in_use() > self.max()
        {
            defer(due, start..end, tracker);
        }
    }

    /// Examines the next deferred messages without a read, as far as their batches are in memory.
    pub(crate) fn adopt_cached<B: DispatchBatch>(&mut self, tracker: &mut DeliveryTracker<B>) {
        while self.may_go_on()
            && let Some((start, _)) = self.deferred_to_read(tracker)
            && let Some(batch) = tracker.reading.timed().at(start).cloned()
            && batch
                .absent()
                .iter()
                .all(|run| tracker.offsets.deferred().unread(run.0, run.1).next().is_none())
        {
            let unread = tracker.offsets.deferred().unread(batch.base(), batch.end());
            self.note_examined(unread.map(|run| run.1 - run.0).sum());
            self.adopt_delays(&batch, tracker);
        }
    }

    /// Processes a batch that was read: its deferred messages that are due become ready, and it stays in memory if it is needed
    /// soon.
    pub(crate) fn adopt_delays<B: DispatchBatch>(
        &self,
        batch: &B,
        tracker: &mut DeliveryTracker<B>,
    ) {
        let runs = tracker.offsets.deferred_mut().take_unread(batch.base(), batch.end());
        let horizon_ms = self.horizon_ms(batch, &runs, tracker);
        // The page of the last message beyond the horizon, and the earliest time of such messages in it.
        let mut earliest: Option<(u64, u64)> = None;
        let mut has_due = false;
        for offset in runs.iter().flat_map(|run| run.0..run.1) {
            let at = (offset - batch.base()) as u32;
            let due = batch.deliver_at(at);
            if due > horizon_ms {
                let page = offset / PAGE_OFFSETS;
                if earliest.is_none_or(|(its_page, first_ms)| its_page != page || due < first_ms) {
                    earliest = Some((page, due));
                    read_again(offset, due, tracker);
                }
                continue;
            }
            if due > tracker.terms.now() && !self.free_timer_for(due, tracker) {
                read_again(offset, due, tracker);
                continue;
            }
            if tracker.terms.by_key() {
                tracker.keys.learn(offset, batch.key_hash(at), None, false);
            }
            tracker.put(offset, offset + 1, Some(delayed(due)));
            has_due |= due <= tracker.terms.now();
        }
        // These are late already, and count against the capacity for deferred messages only once they are ready.
        if has_due {
            self.come_due(tracker);
        }
        if !runs.is_empty() {
            self.index_neighbours(
                [batch.base(), batch.end() - 1],
                &tracker.terms,
                &tracker.offsets,
            );
        }
        if tracker.terms.is_shared() && batch.has_delays() {
            tracker.reading.timed_mut().offer(batch, tracker.terms.now(), &tracker.offsets);
        }
    }

    /// The time beyond which the deferred messages of these runs get no timer. They take only their part of the free timers, the
    /// nearest first, since later batches would take the others from them. A message that is due soon, or before a timer, is never
    /// beyond it.
    fn horizon_ms<B: DispatchBatch>(
        &self,
        batch: &B,
        runs: &[(u64, u64)],
        tracker: &DeliveryTracker<B>,
    ) -> u64 {
        let (terms, offsets) = (&tracker.terms, &tracker.offsets);
        let messages: u64 = runs.iter().map(|run| run.1 - run.0).sum();
        let free = self.max().saturating_sub(offsets.timers_in_use());
        let part =
            free.saturating_mul(messages).div_ceil(offsets.deferred().offsets().len().max(1));
        if part >= messages {
            return u64::MAX;
        }
        // The next read is a pause from now at the earliest, and must be a pause before the message.
        let soon_ms = terms.now().saturating_add(terms.limits().run_pause_ms.saturating_mul(2));
        let least_ms = soon_ms.max(offsets.most_distant().map_or(0, |timer| timer.0));
        if part == 0 {
            return least_ms;
        }
        let mut times: Vec<u64> = Vec::with_capacity(messages as usize);
        let all = runs.iter().flat_map(|run| run.0..run.1);
        times.extend(all.map(|offset| batch.deliver_at(index_in(batch, offset))));
        least_ms.max(*times.select_nth_unstable(part as usize - 1).1)
    }

    /// The next read for deferred messages that may be due, or else for timers that are due soon.
    pub(crate) fn read_for_delays<B: DispatchBatch>(
        &self,
        tracker: &mut DeliveryTracker<B>,
        records: &RecordsInFlight,
    ) -> Option<DispatcherAction<B>> {
        if !tracker.terms.is_shared() || tracker.reading.replaying() {
            return None;
        }
        let offsets = match self.deferred_to_read(tracker) {
            Some((start, end)) => (start, tracker.offsets.deferred().read_end(start, end)),
            None => tracker.reading.timers_to_read(&tracker.terms, &tracker.offsets)?,
        };
        let bytes_max = tracker.terms.limits().read_ahead_bytes_max;
        Some(tracker.reading.read_for_timers(offsets.0..offsets.1, bytes_max, records.generation()))
    }

    fn deferred_to_read<B: DispatchBatch>(
        &self,
        tracker: &mut DeliveryTracker<B>,
    ) -> Option<(u64, u64)> {
        let capacity = self.capacity_for_deferred(tracker);
        if capacity > 0 {
            let start = tracker.offsets.deferred_mut().next_read(tracker.terms.by_key())?;
            return Some((start, start + capacity.min(TURN_MESSAGES)));
        }
        // At the cursor's limit no other message can be settled before the first one. By key, none is delivered before it.
        let first = if tracker.terms.by_key() {
            tracker.offsets.first_ready().unwrap_or(u64::MAX)
        } else {
            tracker.offsets.mark_delete() + 1
        };
        tracker.offsets.deferred().unread(0, first).next().map(|run| (run.0, run.0 + 1))
    }

    /// The number of deferred messages that may become ready.
    fn capacity_for_deferred<B: DispatchBatch>(&self, tracker: &DeliveryTracker<B>) -> u64 {
        if tracker.offsets.retries_are_full() {
            return 0;
        }
        // A consumer with credit looks past blocked keys as far as it does for fresh messages.
        if tracker.terms.by_key() && tracker.members.any_waits() && !tracker.keys.scan_is_at_limit()
        {
            return TURN_MESSAGES;
        }
        let parked =
            tracker.terms.limits().parked_messages_max.saturating_sub(tracker.offsets.ready());
        self.max().saturating_sub(tracker.offsets.fired_timers()).min(parked)
    }

    /// The fresh runs of `[at, end)` that are due, up to `capacity` messages; those that are not due wait from now on. Also returns
    /// the number of messages in the runs, and the offset at which the next scan begins.
    pub(crate) fn fresh_runs<B: DispatchBatch>(
        &mut self,
        batch: &B,
        Range { start: mut at, end }: Range<u64>,
        capacity: u64,
        tracker: &mut DeliveryTracker<B>,
    ) -> (Vec<(u64, u64)>, u64, u64) {
        let in_order = !tracker.terms.is_shared();
        let delays = !in_order && batch.has_delays();
        let (mut runs, mut messages): (Vec<(u64, u64)>, u64) = (Vec::new(), 0);
        while messages < capacity && runs.len() < DELIVERY_RUNS_MAX {
            let Some((start, fresh_end)) = tracker.offsets.next_fresh(at, end) else {
                at = end;
                break;
            };
            let ready_first = tracker.offsets.next_ready(at).is_some_and(|ready| ready < start);
            at = start;
            if ready_first && in_order {
                break;
            }
            let until = fresh_end.min(start.saturating_add(capacity - messages));
            if !delays {
                runs.push((start, until));
                (messages, at) = (messages + until - start, until);
                continue;
            }
            let due = batch.deliver_at((start - batch.base()) as u32);
            if due <= tracker.terms.now() {
                match runs.last_mut() {
                    Some((_, last)) if *last == start => *last += 1,
                    _ => runs.push((start, start + 1)),
                }
                (messages, at) = (messages + 1, start + 1);
            } else {
                at = self.park_from(batch, start, fresh_end, tracker);
            }
        }
        (runs, messages, at)
    }

    /// The end of the batch, if this fresh message is due. Otherwise it gets a timer, or is left to the frontier.
    pub(crate) fn park_unless_due<B: DispatchBatch>(
        &mut self,
        level: u8,
        offset: u64,
        batch: &B,
        tracker: &mut DeliveryTracker<B>,
    ) -> Option<u64> {
        let due = batch.deliver_at(index_in(batch, offset));
        if due <= tracker.terms.now() {
            return Some(batch.end());
        }
        tracker.levels.remove(level, offset..offset + 1);
        if self.has_capacity_for_timer(&tracker.offsets) {
            self.park(offset, due, tracker);
            tracker.skip_settled();
        }
        None
    }

    /// Fires the timers whose time has come, unless they gather.
    pub(crate) fn fire<B: DispatchBatch>(&mut self, tracker: &mut DeliveryTracker<B>) {
        let now_ms = tracker.terms.now();
        self.on_time();
        if now_ms < self.gathers_until() {
            return;
        }
        let fired = self.come_due(tracker);
        // A key, a priority, a TTL or a length limit depends on a message from the moment at which it is due.
        if tracker.terms.kind() == DispatchKind::Shared && !tracker.terms.has_rules() {
            self.gather_after(fired, now_ms);
        }
        self.fire_pages(now_ms, tracker);
    }

    /// Makes the waiting messages ready whose time has come. Returns the number of timers of delivery times among them.
    fn come_due<B: DispatchBatch>(&self, tracker: &mut DeliveryTracker<B>) -> u64 {
        let (mut delayed, mut fired) = (SmallVec::<u64, 32>::new(), 0_u64);
        while let Some((start, end, MessageState::Waiting { attempt, given, .. })) =
            tracker.offsets.first_due(tracker.terms.now())
        {
            tracker.put(start, end, Some(MessageState::Ready { attempt }));
            if given {
                delayed.extend([start, end - 1]);
                fired += 1;
            }
        }
        self.index_neighbours(delayed, &tracker.terms, &tracker.offsets);
        fired
    }

    /// Fires the timers of deferred messages, and drops the batches that no timer needs.
    fn fire_pages<B: DispatchBatch>(&self, now_ms: u64, tracker: &mut DeliveryTracker<B>) {
        while let Some(page) = tracker.offsets.deferred_mut().fire(now_ms) {
            self.leave_distant_blocks(page, tracker);
        }
        tracker.reading.timed_mut().on_time(now_ms, &tracker.offsets);
    }
}

fn defer<B: DispatchBatch>(
    due: u64,
    Range { start, end }: Range<u64>,
    tracker: &mut DeliveryTracker<B>,
) {
    tracker.put(start, end, None); // forgets their keys
    let times = tracker.terms.read_times(due);
    tracker.offsets.deferred_mut().add(start, end, times);
}

/// The message stays deferred, and its page is read again in time.
fn read_again<B: DispatchBatch>(offset: u64, due: u64, tracker: &mut DeliveryTracker<B>) {
    let times = tracker.terms.read_times(due);
    tracker.offsets.deferred_mut().read_at(offset, offset + 1, times);
}

fn delayed(due: u64) -> MessageState {
    MessageState::Waiting { attempt: 1, due, given: true }
}
