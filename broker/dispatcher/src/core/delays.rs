//! Messages with their own delivery time (L6): the nearest get a timer, the others are deferred, and their batches are read before
//! they are due.

use super::{
    Action, Batch, Core, State,
    parts::{READ_AHEAD_MS, ReadTimes, TIMER_BYTES, TURN_MESSAGES},
};

/// A read for a timer also loads the batches of other timers that are due soon, within this many offsets.
const NEAR_OFFSETS: u64 = 32_768;

impl<B: Batch> Core<B> {
    /// Sets the memory limit for batches with messages that are due soon. It is initially `read_ahead_bytes_max`.
    pub fn on_timer_bytes_max(&mut self, bytes_max: u64) {
        self.reading.timed_mut().set_bytes_max(bytes_max);
    }

    /// Sets the limit on timers in memory. It is initially `parked_messages_max`, and never more.
    pub fn on_timers_max(&mut self, timers_max: u64) {
        self.timers.set_share(timers_max.min(self.terms.limits().parked_messages_max));
    }

    /// The retries in memory: runs of messages, or single ones on a key-shared subscription.
    #[must_use]
    pub fn retries(&self) -> u64 {
        self.offsets.retries()
    }

    /// Sets the number of [`Self::retries`] at which new messages wait, as they do at the limit of ack holes.
    pub fn on_retries_max(&mut self, retries_max: u64) {
        self.offsets.set_retries_max(retries_max);
    }

    /// The timers in memory. One that has fired counts until its messages are delivered.
    #[must_use]
    pub fn timers_in_use(&self) -> u64 {
        self.offsets.timers() + self.offsets.fired_timers()
    }

    /// The timers that would give one to each delayed message that is known; none if no batch had delays.
    #[must_use]
    pub fn timers_wanted(&self) -> Option<u64> {
        self.timers.are_expected().then(|| {
            let coming = self.timers.coming(self.offsets.frontier());
            let known = self.timers_in_use() + self.offsets.deferred().offsets().len() + coming;
            known.min(self.terms.limits().parked_messages_max)
        })
    }

    /// Counts a batch with delays that was read.
    pub(super) fn note_delays(&mut self, batch: &B) {
        self.timers.note_read(batch.count());
        self.index_delays(batch);
        let frontier = self.offsets.frontier();
        let coming = self.count_not_due(batch, &[(batch.base().max(frontier), batch.end())]);
        self.timers.note_coming(coming, (frontier, batch.end()));
    }

    /// An estimate of the memory of timers and deferred messages.
    #[must_use]
    pub fn timer_bytes(&self) -> u64 {
        TIMER_BYTES * self.timers_in_use() + self.offsets.deferred().bytes()
    }

    /// Whether other tasks should run before the next read. Delayed messages use no credit, so nothing else interrupts their reads.
    pub fn take_break(&mut self) -> bool {
        self.timers.take_break()
    }

    /// A message that was never delivered waits for its time: with a timer of its own, or deferred if all timers are nearer.
    pub(super) fn park(&mut self, offset: u64, due: u64) {
        self.reading.pass_delayed(1);
        self.timers.note_parked(1);
        if self.free_timer_for(due) {
            self.put(offset, offset + 1, Some(delayed(due)));
        } else {
            self.defer((due, offset, offset + 1));
        }
    }

    /// Parks the fresh message at `start`. If it is deferred, so are the next ones below `end` that get no timer either, as one run.
    /// Returns the offset after them.
    pub(super) fn park_from(&mut self, batch: &B, start: u64, end: u64) -> u64 {
        let due_of = |offset: u64| batch.deliver_at((offset - batch.base()) as u32);
        let last_timer = self.offsets.most_distant().map_or(0, |timer| timer.0);
        let (is_full, now) = (!self.has_capacity_for_timer(), self.terms.now());
        let distant = (start..end).map(due_of);
        let distant = distant.take_while(|due| is_full && *due >= last_timer && *due > now);
        let (messages, due) = distant
            .fold((0_u64, u64::MAX), |(messages, first), due| (messages + 1, due.min(first)));
        if messages == 0 {
            if self.terms.by_key() {
                self.keys.learn(start, batch.key_hash((start - batch.base()) as u32), None, false);
            }
            self.park(start, due_of(start));
            return start + 1;
        }
        self.reading.pass_delayed(messages);
        self.timers.note_parked(messages);
        self.defer((due, start, start + messages));
        start + messages
    }

    pub(super) fn has_capacity_for_timer(&self) -> bool {
        self.timers_in_use() < self.timers.max()
    }

    /// Whether a message with this time gets a timer. At the limit it takes that of a more distant one.
    fn free_timer_for(&mut self, due: u64) -> bool {
        if self.has_capacity_for_timer() {
            return true;
        }
        let Some(later) = self.offsets.most_distant().filter(|timer| timer.0 > due) else {
            return false;
        };
        self.defer(later);
        true
    }

    /// Defers the most distant messages while there are too many timers.
    pub(super) fn shed_timers(&mut self) {
        while let Some(timer) = self.offsets.most_distant()
            && self.timers_in_use() > self.timers.max()
        {
            self.defer(timer);
        }
    }

    fn defer(&mut self, (due, start, end): (u64, u64, u64)) {
        self.put(start, end, None); // forgets their keys
        let times = self.read_times(due);
        self.offsets.deferred_mut().add(start, end, times);
    }

    /// When a deferred message is read again: one pause before it is due, so that it has a timer by then. By key it is never
    /// later than that time, from which the message holds back others.
    pub(super) fn read_times(&self, due: u64) -> ReadTimes {
        let pause_ms = self.terms.limits().run_pause_ms;
        let time_ms = due.saturating_sub(pause_ms).max(self.terms.now().saturating_add(pause_ms));
        let is_urgent = self.terms.by_key() && due < time_ms;
        ReadTimes { read_ms: if is_urgent { due } else { time_ms }, due_ms: due, is_urgent }
    }

    /// Examines the next deferred messages without a read, as far as their batches are in memory.
    pub(super) fn take_up_cached(&mut self) {
        while self.timers.may_go_on()
            && let Some((start, _)) = self.deferred_to_read()
            && let Some(batch) = self.reading.timed().at(start).cloned()
            && batch
                .absent()
                .iter()
                .all(|run| self.offsets.deferred().unread(run.0, run.1).next().is_none())
        {
            let unread = self.offsets.deferred().unread(batch.base(), batch.end());
            self.timers.note_examined(unread.map(|run| run.1 - run.0).sum());
            self.take_up_delays(&batch);
        }
    }

    /// Processes a batch that was read: its deferred messages that are due become ready, and it stays in memory if it is needed
    /// soon.
    pub(super) fn take_up_delays(&mut self, batch: &B) {
        let runs = self.offsets.deferred_mut().take_unread(batch.base(), batch.end());
        for offset in runs.iter().flat_map(|run| run.0..run.1) {
            let at = (offset - batch.base()) as u32;
            let due = batch.deliver_at(at);
            if due > self.terms.now() && !self.free_timer_for(due) {
                let times = self.read_times(due);
                self.offsets.deferred_mut().read_at(offset, offset + 1, times);
                continue;
            }
            if self.terms.by_key() {
                self.keys.learn(offset, batch.key_hash(at), None, false);
            }
            self.put(offset, offset + 1, Some(delayed(due)));
        }
        if !runs.is_empty() {
            self.come_due();
            self.index_neighbours([batch.base(), batch.end() - 1]);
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
        let offsets = match self.deferred_to_read() {
            Some((start, end)) => (start, self.offsets.deferred().read_end(start, end)),
            None => self.timers_to_read()?,
        };
        let bytes_max = self.terms.limits().read_ahead_bytes_max;
        Some(self.reading.read_for_timers(offsets, bytes_max, self.records.generation()))
    }

    fn deferred_to_read(&mut self) -> Option<(u64, u64)> {
        let capacity = self.capacity_for_deferred();
        if capacity > 0 {
            let start = self.offsets.deferred_mut().next_read(self.terms.by_key())?;
            return Some((start, start + capacity.min(TURN_MESSAGES)));
        }
        // At the cursor's limit no other message can be settled before the first one. By key, none is delivered before it.
        let first = if self.terms.by_key() {
            self.offsets.first_ready().unwrap_or(u64::MAX)
        } else {
            self.offsets.mark_delete() + 1
        };
        self.offsets.deferred().unread(0, first).next().map(|run| (run.0, run.0 + 1))
    }

    /// The number of deferred messages that may become ready.
    fn capacity_for_deferred(&self) -> u64 {
        if self.offsets.retries_are_full() {
            return 0;
        }
        // A consumer with credit looks past blocked keys as far as it does for fresh messages.
        if self.terms.by_key() && self.members.any_waits() && !self.keys.looked_too_far() {
            return TURN_MESSAGES;
        }
        let parked = self.terms.limits().parked_messages_max.saturating_sub(self.offsets.ready());
        self.timers.max().saturating_sub(self.offsets.fired_timers()).min(parked)
    }

    /// The first deferred message of a key-shared subscription that may be due. Its key is unknown, so all later messages wait until
    /// it is read.
    pub(super) fn unknown_key(&self) -> Option<u64> {
        self.offsets.deferred().first_overdue(self.terms.now())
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
        self.offsets.delay_after(self.reading.timed().last_timer())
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
