//! Cursors of external consumers, which read the log by themselves and only commit offsets. Such a consumer may leave for good
//! without notice, so its cursor holds back neither the log start nor, while it is not connected, producers.
//!
//! Messages that are addressed to another subscription are no part of its lag. They are settled in its cursor when they are stored, but
//! a reset undoes that, and after a load the owner knows only those that it has read. So it reads the lag again after a reset, and
//! settles them anew. Otherwise it reads only the start of a lag, where such messages would stay for ever: no client commits past them.
//! Aborted batches are addressed to nobody, and are left out of a lag in the same way.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::once,
    time::Duration,
};

use geminga_proto::{
    ids::{Offset, SubscriptionId},
    storage::v1::cursor_record::Record,
};
use tokio::time::Instant;

use super::{ManagedLedger, Shared, expiry::RUNS_MAX, owner::SegmentTask, settling::Resolved};
use crate::{addressed::NOBODY, cursor::Cursor, types::Settlement};

/// The lags that the owner still has to inspect for messages that are addressed to another subscription.
#[derive(Default)]
pub(super) struct Lags {
    /// Cursors with a reset that is not durable yet, and its epoch.
    resets: BTreeMap<SubscriptionId, u64>,
    wanted: BTreeMap<SubscriptionId, Extent>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// Up to the first message that the consumer gets.
    Start,
    Whole,
}

impl Lags {
    /// The commit of a transaction has moved the cursor back, durably.
    pub(super) fn note_moved_back(&mut self, id: SubscriptionId) {
        self.resets.entry(id).or_default();
    }

    pub(super) fn note(&mut self, change: &Resolved) {
        if let Resolved::Record(id, decided) = change
            && let Record::Reset(reset) = &decided.record
        {
            self.resets.insert(*id, reset.reset_epoch);
        }
    }
}

/// Messages are addressed only to subscriptions with native consumers. Without one, no lag is worth reading.
fn has_native<'a>(mut cursors: impl Iterator<Item = &'a Cursor>) -> bool {
    cursors.any(|cursor| !cursor.is_at_commit())
}

impl SegmentTask {
    /// Begins to inspect the lags whose resets have become durable.
    pub(super) fn note_rewinds(&mut self) {
        let Lags { resets, wanted } = &mut self.expiry.lags;
        if resets.is_empty() {
            return;
        }
        let cursors = self.shared.cursors.lock();
        resets.retain(|id, epoch| {
            let Some(cursor) = cursors.get(id) else { return false };
            let is_durable = cursor.reset_epoch() >= *epoch;
            if is_durable && cursor.is_at_commit() && has_native(cursors.values()) {
                wanted.insert(*id, Extent::Whole);
            }
            !is_durable
        });
        drop(cursors);
        self.inspect_lags();
    }

    /// Notes the lags that may begin with a message for another subscription. A cursor that is past its commit may have skipped one.
    pub(super) fn note_lag_starts(&mut self) {
        let end = *self.shared.end.borrow();
        let (dues, cursors) = (self.shared.dues.lock(), self.shared.cursors.lock());
        if dues.first_unseen(&[(0, end.0)]).is_none() {
            return;
        }
        let may_have_some = has_native(cursors.values()) || self.shared.view.has_aborts();
        for (id, cursor) in cursors.iter().filter(|(_, cursor)| cursor.is_at_commit()) {
            if may_have_some
                || self.shared.backlog_of(*id, cursor, end).0 < cursor.mark_delete_next()
            {
                self.expiry.lags.wanted.entry(*id).or_insert(Extent::Start);
            }
        }
    }

    /// Starts the next read, unless another search is running. This is called again when the read is done.
    pub(super) fn inspect_lags(&mut self) {
        while let Some((&id, &extent)) = self.expiry.lags.wanted.first_key_value() {
            if let Some(unseen) = self.shared.unseen_lag(id, extent) {
                return self.look_for_later(unseen);
            }
            self.expiry.lags.wanted.remove(&id);
            if extent == Extent::Whole
                && let Some(settlement) = self.shared.messages_for_others(id)
            {
                self.settle_by_policy(id, settlement);
            }
        }
    }
}

impl Shared {
    /// Whether an external consumer created the subscription, and no native consumer has moved its cursor.
    pub(super) fn is_external(&self, id: SubscriptionId, cursor: &Cursor) -> bool {
        cursor.is_at_commit() && self.external.lock().contains_key(&id)
    }

    fn has_no_offset(&self, id: SubscriptionId, cursor: &Cursor) -> bool {
        cursor.has_no_offset() && self.is_external(id, cursor)
    }

    /// Whether the cursor keeps no messages: it moves out of the way of a trim (M3). A standby does not know which cursors are external.
    pub(super) fn is_reserved(&self, id: SubscriptionId, cursor: &Cursor) -> bool {
        cursor.has_no_offset()
            && (self.role().is_standby || self.is_external(id, cursor))
            && self.reserved.lock().contains(&id)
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

    /// The first run within this extent of an external consumer's lag that was not inspected since the load.
    fn unseen_lag(&self, id: SubscriptionId, extent: Extent) -> Option<(u64, u64)> {
        let end = *self.end.borrow();
        let (dues, cursors) = (self.dues.lock(), self.cursors.lock());
        let cursor = cursors.get(&id).filter(|cursor| cursor.is_at_commit())?;
        let (from, _) = self.backlog_of(id, cursor, end);
        let (first, _) = dues.addressed.without_others(id, once((from.0, end.0))).next()?;
        let unseen = dues.first_unseen(&[(first, end.0)])?;
        (extent == Extent::Whole || unseen.0 == first).then_some(unseen)
    }

    /// Settles the known messages for other subscriptions in an external consumer's cursor; none if there are none.
    fn messages_for_others(&self, id: SubscriptionId) -> Option<Settlement> {
        let end = *self.end.borrow();
        let (dues, cursors) = (self.dues.lock(), self.cursors.lock());
        let first = cursors.get(&id).filter(|cursor| cursor.is_at_commit())?.mark_delete_next();
        let runs = dues.addressed.for_others(id, first.0, end.0).take(RUNS_MAX);
        let runs = Vec::from_iter(runs.map(|run| (Offset(run.first), Offset(run.end - 1))));
        (!runs.is_empty()).then_some(Settlement::Accept(runs))
    }
}

/// The first offset of these half-open runs, or `end` without runs, and the number of their offsets.
fn first_and_count(runs: impl Iterator<Item = (u64, u64)>, end: Offset) -> (Offset, u64) {
    runs.fold((end, 0), |(first, count), run| (first.min(Offset(run.0)), count + run.1 - run.0))
}

fn set_member(set: &mut BTreeSet<SubscriptionId>, id: SubscriptionId, is_member: bool) {
    match is_member {
        true => set.insert(id),
        false => set.remove(&id),
    };
}

impl ManagedLedger {
    /// The first offset and the size of a subscription's backlog. An external consumer never gets the messages that are addressed to
    /// another subscription, so they are no part of its lag. Gaps are no part of any backlog.
    pub(super) fn lag_of(&self, id: SubscriptionId) -> Option<(Offset, u64)> {
        let end = *self.shared.end.borrow();
        let (dues, cursors) = (self.shared.dues.lock(), self.shared.cursors.lock());
        let cursor = cursors.get(&id)?;
        let (from, messages) = self.shared.backlog_of(id, cursor, end);
        let addressed = &dues.addressed;
        let has_gaps = addressed.has_gaps() || !self.role().cuts.is_empty();
        let skips_some = has_gaps || (!addressed.is_empty() && cursor.is_at_commit());
        Some(if messages == 0 || !skips_some {
            (from, messages)
        } else if from <= cursor.mark_delete_next() {
            let runs = once((from.0, cursor.mark_delete_next().0)).chain(cursor.open_below(end));
            first_and_count(addressed.without_others(id, runs), end)
        } else {
            first_and_count(addressed.without_others(id, once((from.0, end.0))), end)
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

    /// The first offset at or after `from` that is not known to be addressed to another subscription. Aborted messages are not
    /// passed, since a consumer may read uncommitted data.
    #[must_use]
    pub fn next_own_offset(&self, id: SubscriptionId, from: Offset) -> Offset {
        let dues = self.shared.dues.lock();
        let mut next = from.0;
        for run in dues.addressed.for_others(id, from.0, u64::MAX) {
            if run.first > next || run.addressee == NOBODY {
                break;
            }
            next = run.end;
        }
        Offset(next)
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

    /// Marks a subscription that only a share group has used, for [`crate::TierPolicy::expires_groups`]. The mark is not stored.
    pub fn set_share_group(&self, subscription: SubscriptionId, is_share_group: bool) {
        set_member(&mut self.shared.share_groups.lock(), subscription, is_share_group);
    }

    /// Marks a subscription that gets the messages of open and of aborted transactions (TX10). The mark is not stored.
    pub fn set_reads_uncommitted(&self, subscription: SubscriptionId, reads_uncommitted: bool) {
        let mut dues = self.shared.dues.lock();
        set_member(&mut dues.addressed.uncommitted_readers, subscription, reads_uncommitted);
    }

    /// See [`Self::set_reads_uncommitted`].
    #[must_use]
    pub fn reads_uncommitted(&self, subscription: SubscriptionId) -> bool {
        self.shared.dues.lock().addressed.uncommitted_readers.contains(&subscription)
    }

    /// Marks the subscription of an external consumer that has never committed on any segment. While it has no offset, it keeps no
    /// messages. The mark is not stored.
    pub fn set_reserved(&self, subscription: SubscriptionId, is_reserved: bool) {
        set_member(&mut self.shared.reserved.lock(), subscription, is_reserved);
    }

    /// Treats an external consumer of the subscription as connected for this long from now.
    pub fn attend_external(&self, subscription: SubscriptionId, time: Duration) {
        if let Some(until) = self.shared.external.lock().get_mut(&subscription) {
            *until = Instant::now() + time;
        }
    }

    /// The lowest [`Settlement::GroupBegan`] since the cursor's last reset.
    #[must_use]
    pub fn group_began(&self, subscription: SubscriptionId) -> Option<Offset> {
        self.shared.cursors.lock().get(&subscription)?.group_began()
    }

    /// [`Self::group_began`], or else the cursor's position. None if the group has committed or deleted an offset in this cluster.
    #[must_use]
    pub fn group_start(&self, subscription: SubscriptionId) -> Option<Offset> {
        let cursors = self.shared.cursors.lock();
        cursors.get(&subscription).filter(|one| one.commit_fence() == 0)?.group_start()
    }

    /// Whether an external consumer created the subscription and has no offset on this segment, and nothing else has positioned the
    /// cursor.
    #[must_use]
    pub fn has_no_offset(&self, subscription: SubscriptionId) -> bool {
        let cursors = self.shared.cursors.lock();
        cursors.get(&subscription).is_some_and(|one| self.shared.has_no_offset(subscription, one))
    }
}
