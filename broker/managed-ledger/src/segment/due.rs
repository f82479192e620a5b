//! Counts the messages that a subscription's consumers can work on now. An autoscaler asks for this number while no consumer runs,
//! so it comes from the cursor and needs no dispatcher.

use geminga_proto::{
    due_index::DueIndex,
    ids::{Offset, SubscriptionId},
    offset_set::OffsetSet,
};
use geminga_runtime::boxed;

use super::ManagedLedger;
use crate::cursor::Cursor;

/// The reads of one count, of batches that were stored before the segment was loaded. The next count continues behind them.
const READS_MAX: usize = 4;

/// The delivery rules of a subscription's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryRules {
    /// A message waits for its delivery time.
    pub honours_delays: bool,
    /// Messages behind those of an open transaction are delivered.
    pub passes_open_transactions: bool,
}

impl ManagedLedger {
    /// The index of due times, which the segment's dispatchers use and keep current (L6).
    #[must_use]
    pub fn due_index(&self) -> &DueIndex {
        &self.shared.due_index
    }

    /// The number of unsettled messages that are deliverable or with a consumer; none without the cursor. Expired messages are
    /// settled. A message that was not inspected since the load counts as due, unless the index of due times has it.
    #[boxed]
    pub async fn due_messages(&self, id: SubscriptionId, rules: DeliveryRules) -> Option<u64> {
        self.inspect_unsettled(id).await;
        let end =
            if rules.passes_open_transactions { self.next_offset() } else { self.stable_offset() };
        let (list, now_ms) = (self.shared.view.list(), self.shared.now_ms());
        let (from, settled) = self.unsettled_from(id, end)?;
        let mut withheld = withheld(self.shared.cursors.lock().get(&id)?, now_ms);
        for row in list.data.iter().filter(|row| row.is_lost()) {
            withheld.insert(row.base_offset.0, row.end().0);
        }
        let dues = self.shared.dues.lock();
        let waits_for_outcomes = !dues.addressed.uncommitted_readers.contains(&id);
        let runs = dues.undecided_runs().filter(|_| waits_for_outcomes).chain(dues.lost.iter());
        runs.for_each(|(first, end)| withheld.insert(first, end));
        let left = || {
            let due_by_ms = if rules.honours_delays { now_ms } else { u64::MAX };
            let unsettled = dues.maybe_due(&settled, from..end.0, due_by_ms);
            let runs = unsettled.flat_map(|(first, end)| withheld.gaps(first, end));
            dues.addressed.without_others(id, runs)
        };
        let not_due = if rules.honours_delays { dues.not_due(left(), now_ms) } else { 0 };
        let all: u64 = left().map(|(first, end)| end - first).sum();
        Some(all.saturating_sub(not_due))
    }

    /// The offset from which the consumers have yet to settle messages, and those that they have settled.
    fn unsettled_from(&self, id: SubscriptionId, end: Offset) -> Option<(u64, OffsetSet)> {
        // An external consumer without an offset has no lag, but it must be started to get one.
        let has_no_offset = self.has_no_offset(id);
        let cursors = self.shared.cursors.lock();
        let cursor = cursors.get(&id)?;
        let next = cursor.mark_delete_next();
        let from = if has_no_offset { next } else { self.shared.backlog_of(id, cursor, end).0 };
        Some((from.0, cursor.settled_above().clone()))
    }

    /// Finds delayed and aborted messages among the unsettled ones. A read that fails leaves its messages counted.
    async fn inspect_unsettled(&self, id: SubscriptionId) {
        for _ in 0..READS_MAX {
            let stable = self.stable_offset();
            let Some((from, settled)) = self.unsettled_from(id, stable) else { return };
            let unseen = self.shared.dues.lock().first_unseen_of(&settled, from..stable.0);
            let Some((first, end)) = unseen else { return };
            // A cursor may be in the compacted view, below the log.
            let in_log = self.first_offset().min(Offset(end));
            let read = match Offset(first) < in_log {
                true => Ok((in_log, Vec::new())),
                false => self.shared.view.dues(Offset(first), Offset(end)).await,
            };
            let Ok((next, found)) = read else { return };
            self.shared.dues.lock().seen(first, next.0, found);
        }
    }
}

/// The unsettled messages that wait for a retry or for their dead-letter copy. Messages with a pending ack are not among them: an
/// autoscaler would stop their consumer before its commit.
fn withheld(cursor: &Cursor, now_ms: u64) -> OffsetSet {
    let redelivery = cursor.redelivery();
    let retries = redelivery.pending.iter().filter(|retry| retry.due_ms > now_ms);
    let runs = retries
        .map(|retry| (retry.first.0, retry.last.0 + 1))
        .chain(redelivery.dead.iter().map(|letter| (letter.offset.0, letter.offset.0 + 1)));
    let mut withheld = OffsetSet::default();
    runs.for_each(|(first, end)| withheld.insert(first, end));
    withheld
}
