//! Chooses the next delivery on a shared subscription with priorities: the lowest offset of the highest level.
//!
//! The scout sorts fresh messages into levels. A message that becomes ready (a redelivery, or one that was delayed or in a
//! transaction) is sorted again from its batch, so no memory is spent on the levels of messages that cannot be delivered.

use super::{
    Batch, Core, Decision, Delivery, Presented, ReadOf, SettleRefused, deliver::RUNS_MAX,
    parts::UnheldRun, reads::FEED_READ_AHEAD, settles::Retry,
};

/// A read for a level reaches up to its last message within this many offsets.
const NEAR_OFFSETS: u64 = 4_096;
/// Deliveries wait for this many reads that find the levels of ready messages.
pub(super) const READS_AWAITED_MAX: u32 = 16;

impl<B: Batch> Core<B> {
    pub(super) fn deliver_by_priority(&mut self) -> Option<Delivery<B>> {
        loop {
            let (consumer, _) = self.taker()?;
            if !self.sort_ready() {
                return None;
            }
            let next = self.next_by_priority();
            if !self.takes_priority(consumer, next.map_or(0, |next| next.0)) {
                continue;
            }
            let Some((level, run)) = next else { return self.deliver_fresh() };
            let (first, _, attempt) = run;
            let Some(batch) = self.reading.any_at(first) else {
                self.read_level(level, run);
                return None;
            };
            let end = match attempt {
                Some(_) => self.admit(consumer, first, batch.end()),
                None => self.park_unless_due(level, first, &batch),
            };
            let Some(end) = end else { continue };
            let end = end.min(self.next_edge(first));
            let capacity =
                self.capacity(self.members.get(consumer)?).min(self.share_of(consumer, &batch));
            let consumer = self.taker_of(&batch, consumer)?;
            let runs = self.take_of_level(level, run, (&batch, end), capacity);
            return self.give(consumer, batch, runs, attempt.unwrap_or(1));
        }
    }

    /// The level of the next message, as far as it is known.
    pub(super) fn next_priority(&mut self) -> u8 {
        if self.terms.priority_max() == 0 || !self.keeps_order() {
            return 0;
        }
        self.next_by_priority().map_or(0, |next| next.0)
    }

    /// Finds the levels of ready messages without credit, because a busy worker chooses its next segment by them.
    pub(super) fn sort_for_offers(&mut self) {
        let may_read =
            !self.reading.failed() && !self.records.resetting() && !self.terms.stopping();
        if self.terms.priority_max() == 0 || !may_read || self.reading.replaying() {
            return;
        }
        self.sort_ready();
        let (wanted, generation) = ((FEED_READ_AHEAD, u64::MAX), self.records.generation());
        let bytes_max = self.terms.limits().read_ahead_bytes_max;
        if let Some(read) = self.reading.read_missing(&self.offsets, wanted, bytes_max, generation)
        {
            self.out.push(read);
        }
    }

    /// Puts ready messages into their levels. Returns false if deliveries must wait for a read.
    fn sort_ready(&mut self) -> bool {
        loop {
            let Some((start, end)) = self.levels.unsorted.iter().next() else { return true };
            let Some(first) = self.offsets.next_ready(start).filter(|first| *first < end) else {
                self.levels.unsorted.remove(start, end);
                continue;
            };
            let Some(batch) = self.reading.any_at(first) else {
                self.reading.set_missing(Some(first));
                self.levels.reads_awaited += u32::from(!self.reading.replaying());
                return self.levels.reads_awaited > READS_AWAITED_MAX;
            };
            let (end, max) = (end.min(batch.end()), self.terms.priority_max());
            let ready = self.offsets.within(first, end).filter(|run| run.2.is_ready());
            let with_level = |offset| (offset, batch.priority(place(&batch, offset)).min(max));
            let mut sorted: Vec<_> = ready.flat_map(|run| run.0..run.1).map(with_level).collect();
            sorted.retain(|(offset, level)| !self.levels.requeues.sort(*offset, *level));
            self.levels.add(&sorted);
            self.levels.unsorted.remove(start, end);
        }
    }

    /// Releases messages as a failed attempt, and puts them behind those of their level that wait now.
    pub(super) fn requeue(
        &mut self,
        who: Presented,
        runs: &[(u64, u64)],
        reason: String,
    ) -> Result<Decision, SettleRefused> {
        let found = self.found(who, runs, false)?;
        let retry = Retry { delay_ms: Some(0), counts: true, backs_off: false };
        let decision = self.release(who, runs, retry, reason)?;
        if self.terms.priority_max() > 0 {
            let end = self.readable_end();
            for offset in found.iter().flat_map(|run| run.0..run.1) {
                self.levels.requeues.push(offset, end);
            }
        }
        Ok(decision)
    }

    /// The memory for the order of requeued messages.
    #[must_use]
    pub fn requeues_bytes(&self) -> u64 {
        self.levels.requeues.bytes()
    }

    /// As [`Self::next_of_levels`], or a requeued message whose turn has come.
    fn next_by_priority(&mut self) -> Option<(u8, UnheldRun)> {
        let (next, frontier) = (self.next_of_levels(), self.offsets.frontier());
        let has_fresh = || frontier < self.readable_end() && !self.cannot_park_next();
        let other = next.map(|(level, run)| (level, run.0));
        let other = other.or_else(|| has_fresh().then_some((0, frontier)));
        let Some((level, offset)) = self.levels.requeues.first_before(other) else { return next };
        self.offsets.first_undelayed(offset, offset + 1).map(|run| (level, run)).or(next)
    }

    /// The first run of the highest level that has a ready or fresh message. Forgets the offsets before it.
    fn next_of_levels(&mut self) -> Option<(u8, UnheldRun)> {
        loop {
            let (level, (start, end)) = self.levels.first()?;
            let found = self.offsets.first_undelayed(start, end);
            self.levels.remove(level, (start, found.map_or(end, |run| run.0)));
            if let Some(run) = found {
                return Some((level, run));
            }
        }
    }

    fn read_level(&mut self, level: u8, (first, _, attempt): UnheldRun) {
        if attempt.is_some() {
            return self.reading.set_missing(Some(first));
        }
        // At the frontier the next fresh read brings the batch.
        if first > self.offsets.frontier() || !self.reading.begins_fresh_at(first) {
            let last = self.levels.within(level, (first, first + NEAR_OFFSETS)).last();
            self.read_aside(ReadOf::Sought, first, last.map_or(1, |run| run.1 - first));
        }
    }

    /// The end of the batch, if this fresh message is due. Otherwise it gets a timer, or is left to the frontier.
    fn park_unless_due(&mut self, level: u8, offset: u64, batch: &B) -> Option<u64> {
        let due = batch.deliver_at(place(batch, offset));
        if due <= self.terms.now() {
            return Some(batch.end());
        }
        self.levels.remove(level, (offset, offset + 1));
        if self.has_capacity_for_timer() {
            self.park(offset, due);
            self.skip_settled();
        }
        None
    }

    /// Takes `run` out of its level, and the level's next runs below `end` as long as they are due and have the same attempt.
    fn take_of_level(
        &mut self,
        level: u8,
        run: UnheldRun,
        (batch, end): (&B, u64),
        mut capacity: u64,
    ) -> Vec<(u64, u64)> {
        let may_be_early = run.2.is_none() && batch.has_delays();
        let (mut runs, mut next) = (Vec::new(), Some(run));
        while let Some((start, until, _)) = next.filter(|next| next.2 == run.2) {
            let mut until = until.min(end).min(start.saturating_add(capacity));
            if may_be_early {
                let is_early = |at: &u64| batch.deliver_at(place(batch, *at)) > self.terms.now();
                until = (start..until).find(is_early).unwrap_or(until);
            }
            if start >= until || runs.len() >= RUNS_MAX {
                break;
            }
            runs.push((start, until));
            capacity -= until - start;
            let hint = self.levels.within(level, (until, end)).next();
            next = hint.and_then(|hint| self.offsets.first_undelayed(hint.0, hint.1));
        }
        runs.iter().for_each(|run| self.levels.remove(level, *run));
        runs
    }
}

/// The number of an offset's message in its batch.
pub(super) fn place<B: Batch>(batch: &B, offset: u64) -> u32 {
    (offset - batch.base()) as u32
}
