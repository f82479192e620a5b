//! Limits the time for which the core holds back the records of unawaited accepts.

use std::time::Duration;

use super::Dispatcher;

/// Records are held back only while the backlog is below its quota divided by this. The quota is checked with that precision.
const QUOTA_PARTS: u64 = 16;

impl Dispatcher {
    /// Gives the held records to the cursor log.
    pub(super) fn flush(&mut self) {
        if self.core.is_holding() {
            self.core.flush();
            self.carry_out_all();
        }
        self.flush_at = None;
    }

    /// Flushes if the oldest held record has waited long enough, or if held records could stop producers.
    pub(super) fn flush_if_due(&mut self) {
        let hold_max = self.shared.config.limits.accept_hold_max;
        if !self.core.is_holding() {
            self.flush_at = None;
        } else if *self.flush_at.get_or_insert_with(|| self.now + hold_max) <= self.now
            || self.nears_quota()
        {
            self.flush();
        }
    }

    /// The backlog quota goes by the durable cursor, so it counts the messages of held records.
    fn nears_quota(&self) -> bool {
        let ledger = self.segment.ledger();
        let Some(policy) = ledger.policy() else { return false };
        let hold_max = self.shared.config.limits.accept_hold_max;
        let is_short = |most_ms| Duration::from_millis(most_ms / QUOTA_PARTS) < hold_max;
        let is_near =
            |most| ledger.backlog_of(self.id).is_some_and(|is| is.bytes >= most / QUOTA_PARTS);
        policy.backlog_quota_ms.is_some_and(is_short)
            || policy.backlog_quota_bytes.is_some_and(is_near)
    }
}
