//! Delayed messages: the memory for those that are due soon, and the report that a type of subscription ignores delays.

use super::Dispatcher;

/// Batches in memory for messages that are due soon, of one dispatcher, bytes.
const TIMER_BYTES_MAX: u64 = 64 << 20;

impl Dispatcher {
    /// Such batches count against the broker's read-ahead budget. No more are kept once half of it is in use, so that delays cannot
    /// slow down the reads of other subscriptions.
    pub(super) fn limit_timer_bytes(&mut self) {
        let budget = &self.shared.dispatch_bytes;
        let has_capacity = budget.in_use() < budget.total() / 2;
        self.core.on_timer_bytes_max(if has_capacity { TIMER_BYTES_MAX } else { 0 });
    }

    /// Counts messages that were delivered before their time, and logs this once for each dispatcher.
    pub(super) fn count_ignored_delays(&mut self, messages: u64) {
        if messages == 0 {
            return;
        }
        self.shared.metrics.delays_ignored.inc_by(messages);
        if !std::mem::replace(&mut self.reported_ignored_delays, true) {
            let id = self.segment.id();
            tracing::warn!(
                topic = %id.topic, segment = id.segment, subscription = %self.name,
                "delayed messages are delivered at once: only shared and key-shared subscriptions wait for a delivery time"
            );
        }
    }

    /// Stored messages whose delivery time has not come, if the type of this subscription ignores it.
    pub(super) fn ignored_delays(&self) -> u64 {
        if self.core.kind().is_shared() { 0 } else { self.segment.ledger().not_due() }
    }
}
