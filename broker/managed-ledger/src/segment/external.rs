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

impl ManagedLedger {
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
