//! Time-driven events: leases and grace periods end, and delays come due. The caller passes in wall-clock milliseconds. The clock
//! may stand still or jump without making anything early.

use super::{
    Batch, Change, Core, SettleRefused, State,
    parts::{StateRun, What},
};

impl<B: Batch> Core<B> {
    /// Sets the current time.
    pub fn on_time(&mut self, now_ms: u64) {
        let was_in_grace = self.members.in_grace(self.terms.now());
        if !self.terms.time_goes_on(now_ms) {
            return;
        }
        self.come_due();
        self.expiry.note_due(self.sizes.on_time(now_ms), now_ms);
        self.timers.on_time();
        while let Some(page) = self.offsets.deferred_mut().fire(now_ms) {
            self.leave_distant_blocks(page);
        }
        self.reading.timed_mut().on_time(now_ms, &self.offsets);
        if self.terms.stopping() {
            return;
        }
        self.expire_leases();
        self.lose_consumers();
        if was_in_grace && !self.members.in_grace(now_ms) {
            self.end_grace();
        }
    }

    /// The wall clock was set by this amount. Leases, backoffs and grace periods keep their length. Delivery times of messages are
    /// unchanged.
    pub fn on_clock_set(&mut self, by_ms: i64) {
        let moved = |at: u64| at.saturating_add_signed(by_ms);
        self.terms.clock_is_set(moved);
        self.members.clock_is_set(moved);
        self.assignment.clock_is_set(moved);
        self.records.clock_is_set(moved);
        self.reading.timed_mut().clear();
        self.drops.clock_is_set(moved);
        self.expiry.read_ms = 0;
        let counted = |state| match state {
            State::Held { until, .. } | State::Settling { until, .. } => until > 0,
            State::Waiting { given, .. } => !given,
            _ => false,
        };
        for (start, end, mut state) in self.offsets.runs_where(0, u64::MAX, counted) {
            match &mut state {
                State::Held { until, .. } | State::Settling { until, .. } => *until = moved(*until),
                State::Waiting { due, .. } => *due = moved(*due),
                _ => {}
            }
            self.put(start, end, Some(state));
        }
        for id in self.members.ids() {
            self.change_consumer(id, |known| known.clock_is_set(moved));
        }
    }

    /// The next time at which a timer changes the state.
    #[must_use]
    pub fn next_time(&self) -> Option<u64> {
        if self.terms.stopping() {
            return None;
        }
        let in_grace = self.members.in_grace(self.terms.now());
        let times = [
            self.offsets.next_due(),
            self.next_read_ahead(),
            self.reading.timed().next_time(),
            self.offsets.first_lease_end(),
            self.members.next_time(),
            self.next_expiry(),
            self.sizes.undue.next_time(),
            self.drops.due_ms(),
            self.joined.next_time(),
            in_grace.then(|| self.members.grace_until()),
            // The end of a drain may have passed while its consumer is within its grace.
            self.assignment.next_time().filter(|at| *at > self.terms.now()),
        ];
        times.into_iter().flatten().min()
    }

    /// Milliseconds until the rate allows a waiting delivery; none if nothing waits, or it waits for another rate.
    #[must_use]
    pub fn next_rate_ms(&self) -> Option<u64> {
        self.rate.next_ms()
    }

    pub(super) fn come_due(&mut self) {
        let mut delayed = Vec::new();
        while let Some((start, end, State::Waiting { attempt, given, .. })) =
            self.offsets.first_due(self.terms.now())
        {
            self.put(start, end, Some(State::Ready { attempt }));
            if given {
                delayed.extend([start, end - 1]);
            }
        }
        self.index_neighbours(delayed);
    }

    fn expire_leases(&mut self) {
        if self.offsets.first_lease_end().is_none_or(|end| end > self.terms.now()) {
            return;
        }
        let runs = self.offsets.leases_over(self.terms.now());
        if !runs.is_empty() {
            let messages = runs.iter().map(|run| run.1 - run.0).sum::<u64>();
            self.out.count(|tally| tally.leases_expired += messages);
            self.leases_ended(&runs);
        }
    }

    /// Consumers of the previous owner that did not reconnect lose their reserved messages, which are redelivered with their
    /// attempt unchanged (L4).
    fn end_grace(&mut self) {
        self.free_all_kept();
        self.keys.look_again();
    }

    pub(super) fn free_all_kept(&mut self) {
        let kept = |state| matches!(state, State::Kept { .. });
        for run in self.offsets.runs_where(0, u64::MAX, kept) {
            self.make_ready(run);
        }
        self.members.nobody_comes_back();
    }

    /// Settles delayed messages at an operator's request: those of `runs` that have a timer, and those of `known` that are deferred
    /// or fresh. Returns the number of messages, and the record to wait for.
    ///
    /// # Errors
    /// [`SettleRefused::Seeking`].
    pub fn cancel_delayed(
        &mut self,
        runs: &[(u64, u64)],
        known: &[(u64, u64)],
    ) -> Result<(u64, Option<u64>), SettleRefused> {
        if self.records.resetting() {
            return Err(SettleRefused::Seeking);
        }
        let mut found: Vec<(u64, u64, Option<State>)> = Vec::new();
        let with_state = |(start, end, state): StateRun| (start, end, Some(state));
        for (start, end) in runs {
            let waiting = |state| matches!(state, State::Waiting { .. });
            let waits = self.offsets.runs_where(*start, *end, waiting);
            found.extend(waits.into_iter().map(with_state));
        }
        for (start, end) in known {
            let deferred = self.offsets.deferred().offsets().within(*start, *end);
            found.extend(deferred.map(|(start, end)| (start, end, None)));
            let start = (*start).max(self.offsets.frontier());
            let fresh = self.offsets.fresh(start, (*end).min(self.offsets.end()));
            found.extend(fresh.map(|(start, end)| (start, end, None)));
        }
        found.sort_unstable_by_key(|run| run.0);
        found.dedup_by_key(|run| run.0);
        let messages = found.iter().map(|run| run.1 - run.0).sum();
        if found.is_empty() {
            return Ok((0, None));
        }
        for (start, end, _) in &found {
            self.put(*start, *end, Some(State::Gone));
        }
        let runs = found.iter().map(|run| (run.0, run.1)).collect();
        Ok((messages, Some(self.record(What::Cancelled(found), Change::Accept(runs)))))
    }
}
