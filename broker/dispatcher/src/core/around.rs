//! Handles changes outside the core: the subscription's settings, the log's end and the cursor.

use super::{Batch, Core, Policy, State};

impl<B: Batch> Core<B> {
    /// Sets the end of the log: everything below this offset is confirmed. The end never decreases.
    pub fn on_end(&mut self, end: u64) {
        self.offsets.log_ends_at(end);
    }

    /// Applies the subscription's changed settings. Its type never changes.
    pub fn on_policy(&mut self, policy: Policy) {
        self.terms.set_policy(policy);
    }

    /// Sets the maximum number of consumers. Attached consumers stay.
    pub fn on_consumers_max(&mut self, consumers_max: usize) {
        self.terms.set_consumers_max(consumers_max);
    }

    /// Sets the topic's number of segments, which failover consumers share.
    pub fn on_segments(&mut self, segments: u32) {
        self.assignment.topic_has(segments);
    }

    /// Reports the current cursor. A policy, for example, may settle messages too. Messages below mark-delete are taken from the
    /// consumers that hold them. This is ignored during a seek, whose answer decides instead.
    pub fn on_cursor(&mut self, mark_delete: u64) {
        if self.records.resetting() || mark_delete <= self.offsets.mark_delete() {
            return;
        }
        let below = (self.offsets.mark_delete(), mark_delete);
        for run in self.offsets.runs_where(below.0, below.1, State::is_held) {
            self.tell_revoked(run);
        }
        self.dead_letters.forget_below(mark_delete);
        self.settle_below(mark_delete);
    }

    /// Sets the cursor's maximum number of settled runs. At that limit no fresh message is delivered, so that delivered messages
    /// can still be settled.
    pub fn on_holes_max(&mut self, holes_max: usize) {
        self.offsets.cursor_takes(holes_max);
    }

    /// Reports the cursor's number of runs whose attempts ended. The cursor always accepts one more, so the core must limit them.
    pub fn on_pending_runs(&mut self, runs: usize) {
        self.offsets.cursor_has_pending(runs);
    }

    /// Sets the maximum number of runs or dead letters in a record that the core creates by itself.
    pub fn on_record_runs_max(&mut self, runs: usize) {
        self.records.set_runs_max(runs);
    }

    /// The rate limit allows the next delivery after this time; none: never. Call it after each delivery, and when the time changes.
    pub fn on_rate_wait(&mut self, wait_ms: Option<u64>) {
        self.rate.set(wait_ms);
    }

    /// Whether a message that a consumer has credit for waits for the rate limit.
    #[must_use]
    pub fn waits_for_rate(&self) -> bool {
        self.rate.is_awaited()
    }

    /// Sets the current time of the clock that rate limits use.
    pub fn on_rate_time(&mut self, now_ms: u64) {
        let waited = self.rate.time_goes_on(now_ms);
        self.out.count(|tally| tally.throttled_ms += waited);
    }
}
