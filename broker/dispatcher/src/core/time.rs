//! Time-driven events: leases and grace periods end, and delays come due. The caller passes in wall-clock milliseconds. The clock
//! may stand still or jump without making anything early, if the caller reports the jump and the clock of the publish times.

use crate::{DispatchBatch, Dispatcher, PublishClock, SettleRefused};

impl<B: DispatchBatch> Dispatcher<B> {
    /// Sets the current time.
    pub fn on_time(&mut self, now_ms: u64) {
        let was_in_grace = self.tracker.members.in_grace(self.tracker.terms.now());
        if !self.tracker.terms.time_goes_on(now_ms) {
            return;
        }
        self.timers.fire(&mut self.tracker);
        self.expiry.note_due(self.tracker.sizes.on_time(now_ms), now_ms);
        if self.tracker.terms.stopping() {
            return;
        }
        self.attempts.expire_leases(&mut self.tracker, &mut self.effects);
        self.attempts.check_streaks(&mut self.tracker);
        self.lose_consumers();
        if was_in_grace && !self.tracker.members.in_grace(now_ms) {
            // Consumers of the previous owner that did not reconnect lose their reserved messages, which are redelivered with their
            // attempt unchanged (L4).
            self.tracker.free_all_kept(&mut self.effects);
            self.tracker.keys.mark_outdated();
        }
    }

    /// The wall clock was set by this amount. Leases, backoffs and grace periods keep their length. Delivery times of messages are
    /// unchanged.
    pub fn on_clock_set(&mut self, by_ms: i64) {
        let moved = |at: u64| at.saturating_add_signed(by_ms);
        self.tracker.terms.clock_is_set(moved);
        self.tracker.members.clock_is_set(moved);
        self.tracker.poison.move_time(moved);
        self.tracker.assignment.clock_is_set(moved);
        self.effects.records.clock_is_set(moved);
        self.tracker.reading.timed_mut().clear();
        self.timers.stop_gathering();
        self.effects.drops.clock_is_set(moved);
        self.expiry.end_read_pause();
        self.tracker.move_times(moved);
    }

    /// Sets the clock by which TTLs run out. None: it is the dispatcher's own.
    pub fn on_publish_clock(&mut self, clock: Option<Box<dyn PublishClock>>) {
        self.expiry.set_clock(clock);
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
        self.effects.cancel_delayed(runs, known, &mut self.tracker)
    }
}
