//! Cursors of external consumers, which read the log by themselves and only commit offsets. Such a consumer may leave for good
//! without notice, so its cursor holds back neither the log start nor, while it is not connected, producers.

use std::time::Duration;

use geminga_proto::ids::{Offset, SubscriptionId};
use tokio::time::Instant;

use super::{ManagedLedger, Shared};
use crate::cursor::Cursor;

impl Shared {
    /// Whether an external consumer created the subscription, and no native consumer has moved its cursor.
    pub(super) fn is_external(&self, id: SubscriptionId, cursor: &Cursor) -> bool {
        cursor.is_at_commit() && self.external.lock().contains_key(&id)
    }

    fn has_no_offset(&self, id: SubscriptionId, cursor: &Cursor) -> bool {
        cursor.has_no_offset() && self.is_external(id, cursor)
    }

    /// Whether the cursor is that of an external consumer that is not connected.
    pub(super) fn has_departed(&self, id: SubscriptionId, cursor: &Cursor) -> bool {
        let until = self.external.lock().get(&id).copied();
        cursor.is_at_commit() && until.is_some_and(|until| until <= Instant::now())
    }

    /// The first offset of the cursor's backlog, and the number of its messages. Those of an external consumer are its lag: nothing where
    /// it has no offset, and nothing before an offset that it committed beyond the end.
    pub(super) fn backlog_of(
        &self,
        id: SubscriptionId,
        cursor: &Cursor,
        end: Offset,
    ) -> (Offset, u64) {
        if self.has_no_offset(id, cursor) {
            return (end, 0);
        }
        // A TTL or an eviction moves the cursor, but the consumer reads on from its commit while the log has those messages.
        let committed = cursor.committed().filter(|_| self.is_external(id, cursor));
        let from = committed.and_then(|commit| u64::try_from(commit.offset).ok());
        let from = from.map(|offset| Offset(offset).max(self.view.first_offset()));
        match cursor.committed_ahead().or(from.filter(|from| *from < cursor.mark_delete_next())) {
            Some(offset) => (offset.min(end), end.0.saturating_sub(offset.0)),
            None => (cursor.mark_delete_next(), cursor.backlog(end)),
        }
    }
}

/// The first offset of these half-open runs, or `end` without runs, and the number of their offsets.
fn first_and_count(runs: impl Iterator<Item = (u64, u64)>, end: Offset) -> (Offset, u64) {
    runs.fold((end, 0), |(first, count), run| (first.min(Offset(run.0)), count + run.1 - run.0))
}

impl ManagedLedger {
    /// The first offset and the size of a subscription's backlog. An external consumer never gets the messages that are addressed to
    /// another subscription, so they are no part of its lag.
    pub(super) fn lag_of(&self, id: SubscriptionId) -> Option<(Offset, u64)> {
        let end = *self.shared.end.borrow();
        let (dues, cursors) = (self.shared.dues.lock(), self.shared.cursors.lock());
        let cursor = cursors.get(&id)?;
        let (from, messages) = self.shared.backlog_of(id, cursor, end);
        let addressed = &dues.addressed;
        Some(if messages == 0 || addressed.is_empty() || !cursor.is_at_commit() {
            (from, messages)
        } else if from == cursor.mark_delete_next() {
            first_and_count(addressed.without_others(id, cursor.open_below(end)), end)
        } else {
            first_and_count(addressed.without_others(id, [(from.0, end.0)].into_iter()), end)
        })
    }

    /// The first offset and the number of the unsettled messages, without those that are addressed to another subscription.
    #[must_use]
    pub fn own_unsettled(&self, id: SubscriptionId) -> Option<(Offset, u64)> {
        let end = *self.shared.end.borrow();
        let (dues, cursors) = (self.shared.dues.lock(), self.shared.cursors.lock());
        let open = cursors.get(&id)?.open_below(end);
        Some(first_and_count(dues.addressed.without_others(id, open), end))
    }

    /// The first offset at or after `from` that is not known to be addressed to another subscription.
    #[must_use]
    pub fn next_own_offset(&self, id: SubscriptionId, from: Offset) -> Offset {
        let dues = self.shared.dues.lock();
        let next = dues.addressed.without_others(id, [(from.0, u64::MAX)].into_iter()).next();
        next.map_or(from, |(first, _)| Offset(first))
    }

    /// Marks a subscription that an external consumer created and no native consumer has used. The mark is not stored: the caller
    /// repeats the call after each load.
    pub fn set_external(&self, subscription: SubscriptionId, is_external: bool) {
        let mut external = self.shared.external.lock();
        match is_external {
            true => drop(external.entry(subscription).or_insert_with(Instant::now)),
            false => drop(external.remove(&subscription)),
        }
    }

    /// Treats an external consumer of the subscription as connected for this long from now.
    pub fn attend_external(&self, subscription: SubscriptionId, time: Duration) {
        if let Some(until) = self.shared.external.lock().get_mut(&subscription) {
            *until = Instant::now() + time;
        }
    }

    /// Whether an external consumer created the subscription and has no offset on this segment, and nothing else has positioned the
    /// cursor.
    #[must_use]
    pub fn has_no_offset(&self, subscription: SubscriptionId) -> bool {
        let cursors = self.shared.cursors.lock();
        cursors.get(&subscription).is_some_and(|one| self.shared.has_no_offset(subscription, one))
    }
}
