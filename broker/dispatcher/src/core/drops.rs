//! Messages that are settled without a delivery: they do not match the filter, have expired, or exceed a length limit or a quota.
//!
//! ```text
//! fresh, ready or delayed ─► Dropped ─┬─ gathered for up to a second, recorded ─► settled
//!                                     └─ decided as a dead letter ─► Dead ─► settled
//! ```
//! No message is dropped while a consumer holds it, or may come back for it.

use geminga_proto::dead_letter;

use super::{
    Batch, Cause, Change, Core, State,
    parts::{First, What},
    priorities::place,
};

/// The limit on dropped messages that are not settled yet, apart from those that deliveries find.
pub(super) const DROPPED_MAX: u64 = 1 << 17;
/// This many gathered messages are recorded at once.
const GATHERED_MAX: u64 = 4_096;

impl<B: Batch> Core<B> {
    /// Drops the messages of a batch that do not match the filter, and that no consumer holds.
    pub(super) fn drop_unwanted(&mut self, batch: &B) {
        self.offsets.log_ends_at(batch.end());
        // A filter on demand may be wider by the time that a delayed message is due, so its delivery tests it.
        let (waits, now) = (self.terms.rules().filters_on_demand, self.terms.now());
        let is_kept = |at: u32| batch.is_wanted(at) || (waits && batch.deliver_at(at) > now);
        let mut passed = 0;
        for (mut at, end) in self.offsets.unheld(batch.base(), batch.end()) {
            let is_wanted = |offset: &u64| is_kept(place(batch, *offset));
            while let Some(start) = (at..end).find(|offset| !is_wanted(offset)) {
                at = (start..end).find(is_wanted).unwrap_or(end);
                passed += at - start;
                self.drop_run((start, at));
            }
        }
        self.reading.pass_unseen(passed);
        self.out.count(|tally| tally.filtered += passed);
    }

    /// The last test of a delivery. Returns its runs without the messages that do not match or have expired, and drops those.
    pub(super) fn sift(
        &mut self,
        batch: &B,
        runs: Vec<(u64, u64)>,
        attempt: u32,
    ) -> Vec<(u64, u64)> {
        if !batch.has_unwanted() && !batch.has_ttls() && self.terms.rules().ttl_ms.is_none() {
            return runs;
        }
        let mut kept: Vec<(u64, u64)> = Vec::new();
        for offset in runs.into_iter().flat_map(|run| run.0..run.1) {
            if !batch.is_wanted(place(batch, offset)) {
                self.drop_run((offset, offset + 1));
                self.out.count(|tally| tally.filtered += 1);
            } else if self.has_expired(batch, offset, attempt) {
                self.remove((offset, offset + 1), attempt, Cause::Expired);
                self.reading.pass_unseen(1);
                self.drops.blocks_deliveries = self.letters_left() == 0;
            } else {
                match kept.last_mut() {
                    Some((_, last)) if *last == offset => *last += 1,
                    _ => kept.push((offset, offset + 1)),
                }
            }
        }
        kept
    }

    /// Drops messages that have expired or overflowed, or makes them dead letters. `attempt` is that of their next delivery.
    pub(super) fn remove(&mut self, (start, end): (u64, u64), attempt: u32, cause: Cause) {
        let has_expired = cause == Cause::Expired;
        self.out.count(|tally| {
            let count = if has_expired { &mut tally.expired } else { &mut tally.overflowed };
            *count += end - start;
        });
        if !self.terms.rules().dead_letters {
            return self.drop_run((start, end));
        }
        self.put(start, end, Some(State::Dropped));
        let reason = if has_expired { dead_letter::EXPIRED } else { dead_letter::OVERFLOWED };
        for letter in (start..end).map(|offset| (offset, attempt.saturating_sub(1))) {
            // Decisions are recorded one at a time, so those that wait share a record.
            match self.dead_letters.open_decision(reason, &self.records) {
                Some(letters) => letters.push(letter),
                None => _ = self.decide(vec![letter], reason.to_owned(), false),
            }
        }
    }

    /// Removes the messages in these runs that no consumer holds, because a policy of the topic takes them. It replaces the runs of
    /// the call before. The scout reads them first, since some may be aborted, compacted away or for another subscription.
    pub fn on_overdue(&mut self, runs: Vec<(u64, u64)>, cause: Cause) {
        self.terms.need_scout();
        self.drops.overdue = Some((runs.into(), cause));
    }

    /// Goes on with that, as far as the scout has come and dead letters may be made.
    pub(super) fn remove_overdue(&mut self) {
        let Some((mut runs, cause)) = self.drops.overdue.take() else { return };
        let until = self.next_to_scout();
        while let Some((from, end)) = runs.pop_front() {
            let (from, end) = (from.max(self.offsets.mark_delete()), end.min(self.offsets.end()));
            let first = (from < end).then(|| self.offsets.first_unheld(from)).flatten();
            let Some((start, unheld_end, attempt)) = first.filter(|run| run.0 < end) else {
                continue;
            };
            let start = start.max(from);
            let stop =
                unheld_end.min(end).min(until).min(start.saturating_add(self.drop_capacity()));
            runs.push_front((stop.max(start), end));
            if stop <= start {
                self.drops.overdue = Some((runs, cause));
                break;
            }
            self.remove((start, stop), attempt.unwrap_or(1), cause);
        }
        self.skip_settled();
    }

    fn drop_run(&mut self, (start, end): (u64, u64)) {
        self.put(start, end, Some(State::Dropped));
        self.drops.add((start, end), self.terms.now());
    }

    /// The number of further dead letters that the rules may make. Half of the limit is left for rejects.
    pub(super) fn letters_left(&self) -> u64 {
        if !self.terms.rules().dead_letters {
            return u64::MAX;
        }
        let most = (self.terms.limits().dead_letters_max as u64).div_ceil(2);
        most.saturating_sub(self.dead_letters.under_way())
    }

    /// Whether a dead letter is not stored yet, or a message may be due to become one.
    #[must_use]
    pub fn has_dead_letters_due(&self) -> bool {
        let may_be_due = matches!(self.expiry.first, First::Unread | First::New(_))
            || self.drops.overdue.is_some();
        (may_be_due && self.terms.rules().dead_letters) || self.dead_letters.under_way() > 0
    }

    /// The number of messages that may be removed from the front now.
    pub(super) fn drop_capacity(&self) -> u64 {
        DROPPED_MAX.saturating_sub(self.offsets.dropped()).min(self.letters_left())
    }

    /// Begins the records of dropped messages that are due, or that a delivery may wait for.
    pub(super) fn record_due_drops(&mut self) {
        self.record_decision();
        let Some(due_ms) = self.drops.due_ms() else { return };
        if due_ms <= self.terms.now()
            || self.drops.gathered().len() >= GATHERED_MAX
            || !self.offsets.cursor_has_space_for(self.offsets.dropped())
            || self.offsets.full(self.terms.limits().parked_messages_max)
        {
            self.record_drops();
        }
    }

    pub(super) fn record_drops(&mut self) {
        for runs in self.drops.take().chunks(self.records.runs_max()) {
            self.record(What::Gone(runs.to_vec()), Change::Accept(runs.to_vec()));
        }
    }
}
