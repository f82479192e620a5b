//! The length of a subscription, which counts the messages that no consumer holds: its limits, and a purge.

use super::{Batch, Cause, Change, Core, Decision, Length, SettleRefused, State, parts::What};

/// The most new messages that are exempt from a limit, beyond those that there is credit for.
const EXEMPT_MAX: u64 = 10_000;

impl<B: Batch> Core<B> {
    /// The messages that no consumer holds. Those that the scout has not reached count even if they do not match the filter.
    #[must_use]
    pub fn length(&self) -> Length {
        let (offsets, is_purging) = (&self.offsets, self.drops.purges > 0);
        let messages = if is_purging { offsets.count_unpurged() } else { offsets.count_unheld() };
        let rules = self.terms.rules();
        let is_full = rules.messages_max.is_some_and(|max| messages >= max)
            || rules.bytes_max.is_some_and(|max| self.sizes.bytes() >= max);
        Length {
            messages,
            end: offsets.end(),
            bytes: self.sizes.bytes(),
            scouted: self.scout.next().max(offsets.mark_delete()),
            held: offsets.unacked(),
            // Without a read in flight, consumers have taken what they can: the rest waits for a time or a key.
            credit: if is_full && !self.is_reading() { 0 } else { self.wanted().0 },
        }
    }

    /// Whether a read in flight may soon change [`Self::length`].
    #[must_use]
    pub fn is_counting(&self) -> bool {
        let (scouts, seeks) = self.reading.aside();
        seeks || (scouts && self.scout.is_near())
    }

    /// Removes the oldest messages while a limit is exceeded. Only scouted messages count, except the `undue`, and new ones only once
    /// consumers have taken what they can.
    pub(super) fn drop_excess(&mut self) {
        self.sizes.count(&self.offsets);
        if !self.terms.drops_oldest() {
            return;
        }
        let (rules, end) = (self.terms.rules(), self.offsets.end());
        let (credit, new) = (self.wanted().0, self.expiry.count_new(end));
        let exempt = if credit == 0 { 0 } else { new.min(credit.saturating_add(EXEMPT_MAX)) };
        let unscouted = end.saturating_sub(self.next_to_scout());
        let due = self.length().messages.saturating_sub(self.sizes.undue.unheld().len());
        let messages = due.saturating_sub(unscouted.max(exempt));
        let by_count = rules.messages_max.map_or(0, |max| messages.saturating_sub(max));
        let by_bytes = rules.bytes_max.map_or(0, |max| self.sizes.messages_above(max));
        let excess = by_count.max(by_bytes.saturating_sub(exempt));
        let (mut left, mut from) = (excess.min(self.drop_capacity()), self.offsets.mark_delete());
        while left > 0
            && let Some((start, end, attempt)) = self.sizes.undue.first_due(from, &self.offsets)
        {
            from = end.min(start + left);
            left -= from - start;
            self.remove((start, from), attempt.unwrap_or(1), Cause::Overflowed);
        }
        self.skip_settled();
        self.sizes.count(&self.offsets);
    }

    /// Settles all messages that no consumer holds, without dead letters. Messages in open transactions stay, and so do fresh ones
    /// behind them. Returns their number. A record that fails is tried again.
    ///
    /// # Errors
    /// [`SettleRefused::Seeking`].
    pub fn purge(&mut self) -> Result<(u64, Decision), SettleRefused> {
        if self.records.resetting() {
            return Err(SettleRefused::Seeking);
        }
        let (before, frontier) = (self.offsets.count_unpurged(), self.offsets.frontier());
        let (mut at, until) = (self.offsets.mark_delete(), self.stable_end().max(frontier));
        let staying = self.offsets.runs_where(at, until, |state| !state.is_parked());
        // The runs include settled offsets, so there are few of them however many holes the cursor has.
        let mut runs = Vec::new();
        for (start, end) in staying.iter().map(|run| (run.0, run.1)).chain([(until, until)]) {
            runs.extend((at < start).then_some((at, start)));
            at = end;
        }
        for &(start, end) in &runs {
            let parked = self.offsets.runs_where(start, end, State::is_parked);
            self.put(start, end, None);
            parked.into_iter().for_each(|run| self.put(run.0, run.1, Some(State::Dropped)));
        }
        // Fresh messages get no state: the frontier passes them. But it must not pass a message whose key is still to be read.
        if self.terms.by_key()
            && staying.iter().any(|run| run.1 > frontier && run.2 != State::Dropped)
        {
            let fresh: Vec<_> = self.offsets.fresh(frontier, until).collect();
            fresh.into_iter().for_each(|run| self.put(run.0, run.1, Some(State::Dropped)));
        } else {
            self.offsets.looked_until(until);
        }
        self.sizes.count(&self.offsets);
        let purged = before.saturating_sub(self.offsets.count_unpurged());
        let mut decision = Decision::Now;
        for runs in runs.chunks(self.records.runs_max()).filter(|_| purged > 0) {
            decision = Decision::Recorded(self.record_purged(runs.to_vec()));
        }
        Ok((purged, decision))
    }

    /// Repeats the record of a purge. A cursor at its limit of runs still accepts the first run, if it is sent alone.
    pub(super) fn retry_purge(&mut self, mut runs: Vec<(u64, u64)>) {
        self.drops.purges -= 1;
        let rest = runs.split_off(1);
        for runs in [runs, rest].into_iter().filter(|runs| !runs.is_empty()) {
            self.record_purged(runs);
        }
    }

    fn record_purged(&mut self, runs: Vec<(u64, u64)>) -> u64 {
        self.drops.purges += 1;
        self.record(What::Purged(runs.clone()), Change::Accept(runs))
    }
}
