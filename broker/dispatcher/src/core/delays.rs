//! Messages with their own delivery time (L6): they get a timer or are deferred, and their batches are read before they are due.

use super::{Action, Batch, Core, State, parts::READ_AHEAD_MS};

/// A read for a timer also loads the batches of other timers that are due soon, within this many offsets.
const NEAR_OFFSETS: u64 = 32_768;

impl<B: Batch> Core<B> {
    /// Sets the memory limit for batches with messages that are due soon. It is initially `read_ahead_bytes_max`.
    pub fn on_timer_bytes_max(&mut self, bytes_max: u64) {
        self.reading.timed_mut().set_bytes_max(bytes_max);
    }

    /// A message that was never delivered waits for its time: with a timer of its own, or deferred if there are too many timers.
    pub(super) fn park(&mut self, offset: u64, due: u64) {
        self.reading.pass_delayed();
        if self.has_capacity_for_timer() {
            return self.put(offset, offset + 1, Some(delayed(due)));
        }
        self.put(offset, offset + 1, None); // forgets its key
        let time_ms = self.next_read_time(due);
        self.offsets.deferred_mut().add(offset, offset + 1, time_ms);
    }

    pub(super) fn has_capacity_for_timer(&self) -> bool {
        self.offsets.timers() <= self.terms.limits().parked_messages_max
    }

    /// When a deferred message is read again.
    fn next_read_time(&self, due: u64) -> u64 {
        due.max(self.terms.now().saturating_add(self.terms.limits().run_pause_ms))
    }

    /// Processes a batch that was read: its deferred messages that are due become ready, and it stays in memory if it is needed
    /// soon.
    pub(super) fn take_up_delays(&mut self, batch: &B) {
        let runs = self.offsets.deferred_mut().take_unread(batch.base(), batch.end());
        for offset in runs.iter().flat_map(|run| run.0..run.1) {
            let at = (offset - batch.base()) as u32;
            let due = batch.deliver_at(at);
            if due > self.terms.now() && !self.has_capacity_for_timer() {
                let time_ms = self.next_read_time(due);
                self.offsets.deferred_mut().read_at(offset, time_ms);
                continue;
            }
            if self.terms.by_key() {
                self.keys.learn(offset, batch.key_hash(at), None, false);
            }
            self.put(offset, offset + 1, Some(delayed(due)));
        }
        if !runs.is_empty() {
            self.come_due();
        }
        if self.terms.is_shared() && batch.has_delays() {
            self.reading.timed_mut().offer(batch, self.terms.now(), &self.offsets);
        }
    }

    /// The next read for deferred messages that may be due, or else for timers that are due soon.
    pub(super) fn read_for_delays(&mut self) -> Option<Action<B>> {
        if !self.terms.is_shared() || self.reading.replaying() {
            return None;
        }
        let offsets = self.deferred_to_read().or_else(|| self.timers_to_read())?;
        let bytes_max = self.terms.limits().read_ahead_bytes_max;
        Some(self.reading.read_for_timers(offsets, bytes_max, self.records.generation()))
    }

    fn deferred_to_read(&mut self) -> Option<(u64, u64)> {
        if self.offsets.ready() < self.terms.limits().parked_messages_max {
            return self.offsets.deferred_mut().next_read();
        }
        // At the cursor's limit no other message can be settled before the first one.
        let first = self.offsets.mark_delete();
        self.offsets.deferred().unread(first, first + 1).next()
    }

    /// Walks through the timers that are due soon, up to the next one whose batch is not in memory.
    fn timers_to_read(&mut self) -> Option<(u64, u64)> {
        let horizon = self.terms.now().saturating_add(READ_AHEAD_MS);
        let soon =
            |state| matches!(state, State::Waiting { due, given: true, .. } if due <= horizon);
        while self.reading.timed().has_capacity() {
            let (due, start) = self.next_timer().filter(|timer| timer.0 <= horizon)?;
            self.reading.timed_mut().set_last_timer((due, start));
            if self.reading.timed().at(start).is_none()
                && self.offsets.state(start).is_some_and(soon)
            {
                let near = self.offsets.within(start, start + NEAR_OFFSETS);
                return near.filter(|run| soon(run.2)).last().map(|last| (start, last.1));
            }
        }
        None
    }

    /// The next timer whose batch was not read ahead, as (due, offset).
    fn next_timer(&self) -> Option<(u64, u64)> {
        let next = self.offsets.timers_after(self.reading.timed().last_timer()).next();
        next.map(|&(due, start, _)| (due, start))
    }

    /// When the next batch is to be read ahead for a timer.
    pub(super) fn next_read_ahead(&self) -> Option<u64> {
        let time_ms = self.next_timer()?.0.saturating_sub(READ_AHEAD_MS);
        (self.terms.is_shared() && time_ms > self.terms.now()).then_some(time_ms)
    }

    /// The number of messages in these runs that are not due. Exclusive and failover subscriptions deliver them all the same.
    pub(super) fn count_not_due(&self, batch: &B, runs: &[(u64, u64)]) -> u64 {
        let offsets = runs.iter().flat_map(|run| run.0..run.1);
        let times = offsets.map(|offset| batch.deliver_at((offset - batch.base()) as u32));
        times.filter(|due| *due > self.terms.now()).count() as u64
    }
}

fn delayed(due: u64) -> State {
    State::Waiting { attempt: 1, due, given: true }
}
