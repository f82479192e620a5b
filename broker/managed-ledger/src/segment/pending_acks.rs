//! Acks and offset commits in transactions (TX13 to TX15): the records of their outcomes, and their durable state as callers see it.

use std::sync::atomic::Ordering;

use geminga_proto::{
    ids::{Offset, SubscriptionId},
    offset_set::OffsetSet,
    storage::v1::{AcksEnded, cursor_record::Record},
    txn::{TxnId, TxnOutcome},
};

use super::{ManagedLedger, Shared, owner::SegmentTask, publishing::Answer, settling::Resolved};
use crate::{
    cursor::Decided,
    error::SettleError,
    types::{LeaseRecord, Stamp},
};

impl SegmentTask {
    /// Records the outcome in each cursor that waits for it, or will after its records in flight. No limit applies. Answers when
    /// these records are durable.
    pub(super) fn end_pending_acks(
        &mut self,
        txn: TxnId,
        outcome: TxnOutcome,
        answer: Answer<Offset, SettleError>,
    ) {
        let stored = txn.to_bytes();
        let in_flight = self.settling.acks_in_flight().filter(|ack| ack.txn == stored);
        let mut ids: Vec<_> = in_flight.map(|ack| SubscriptionId(ack.subscription)).collect();
        {
            let cursors = self.shared.cursors.lock();
            let waiting = cursors.iter().filter(|(_, cursor)| cursor.pending_acks().waits_for(txn));
            ids.extend(waiting.map(|(id, _)| *id));
        }
        ids.sort_unstable();
        ids.dedup();
        let Some(&last) = ids.last() else { return drop(answer.send(Ok(Offset(0)))) };
        if let Some(refusal) = self.refusal_to_settle() {
            return drop(answer.send(Err(refusal)));
        }
        // Records become durable in order, and fail together.
        let mut answer = Some(answer);
        for id in ids {
            let (txn, committed) = (stored.clone(), outcome.is_commit());
            let ended = AcksEnded { subscription: id.0, reset_epoch: 0, txn, committed };
            let decided = Decided { record: Record::AcksEnded(ended), runs: 0, decisions: 0 };
            self.settling.queue(Resolved::Record(id, decided), answer.take_if(|_| id == last));
        }
    }

    /// These ascending half-open runs, without the messages whose acks are pending or about to be. Policies pass over those (TX14).
    pub(super) fn without_pending_acks(
        &self,
        id: SubscriptionId,
        runs: Vec<(u64, u64)>,
    ) -> Vec<(u64, u64)> {
        let mut pending = OffsetSet::default();
        if let Some(cursor) = self.shared.cursors.lock().get(&id) {
            cursor.pending_acks().within(0, u64::MAX).for_each(|run| pending.insert(run.0, run.1));
        }
        let in_flight = self.settling.acks_in_flight().filter(|ack| ack.subscription == id.0);
        for run in
            in_flight.flat_map(|ack| &ack.acked).flat_map(|one| one.ranges.as_chunks::<2>().0)
        {
            pending.insert(run[0], run[1] + 1);
        }
        if pending.is_empty() {
            return runs;
        }
        runs.into_iter().flat_map(|(first, end)| pending.gaps(first, end)).collect()
    }
}

impl Shared {
    /// The transactions whose outcome some cursor waits for, ascending.
    pub(super) fn pending_ack_transactions(&self) -> Vec<TxnId> {
        let cursors = self.cursors.lock();
        let mut all: Vec<TxnId> =
            cursors.values().flat_map(|cursor| cursor.pending_acks().transactions()).collect();
        all.sort_unstable();
        all.dedup();
        all
    }
}

impl ManagedLedger {
    /// A number that rises whenever a cursor has applied an outcome. [`Self::end`] and [`Self::wake_on_end`] wake afterwards.
    #[must_use]
    pub fn acks_ended(&self) -> u64 {
        self.shared.acks_ended.load(Ordering::Acquire)
    }

    /// A cursor's pending acks by transaction, and the aborted ones whose attempts have not ended yet. None if it never had any.
    #[must_use]
    pub fn pending_acks(&self, id: SubscriptionId) -> Option<Vec<(TxnId, Vec<LeaseRecord>)>> {
        self.shared.cursors.lock().get(&id)?.pending_ack_view()
    }

    /// Whether an ack of this message is durable, and its transaction has no outcome yet.
    #[must_use]
    pub fn has_pending_ack(&self, id: SubscriptionId, offset: Offset) -> bool {
        let cursors = self.shared.cursors.lock();
        let Some(cursor) = cursors.get(&id) else { return false };
        cursor.pending_acks().within(offset.0, offset.0 + 1).count() > 0
    }

    /// Whether this message is durably settled.
    #[must_use]
    pub fn is_settled(&self, id: SubscriptionId, offset: Offset) -> bool {
        let cursors = self.shared.cursors.lock();
        let Some(cursor) = cursors.get(&id) else { return false };
        offset < cursor.mark_delete_next() || cursor.settled_above().contains(offset.0)
    }

    /// The cursor's first unsettled offset, and the outcomes of those of these transactions that have ended. Their acks must have
    /// been durable, with no seek since.
    #[must_use]
    pub fn ack_outcomes(
        &self,
        id: SubscriptionId,
        transactions: impl Iterator<Item = TxnId>,
    ) -> Option<(Offset, Vec<(TxnId, TxnOutcome)>)> {
        let cursors = self.shared.cursors.lock();
        let cursor = cursors.get(&id)?;
        let ended = transactions.filter_map(|txn| Some((txn, cursor.pending_acks().outcome(txn)?)));
        Some((cursor.mark_delete_next(), ended.collect()))
    }

    /// Whether an offset commit waits for the outcome of its transaction.
    #[must_use]
    pub fn has_pending_commit(&self, id: SubscriptionId) -> bool {
        let cursors = self.shared.cursors.lock();
        cursors.get(&id).is_some_and(|one| one.pending_acks().commit_targets().next().is_some())
    }

    /// The stamp of a cursor; none until a transaction is about to commit an offset.
    #[must_use]
    pub fn stamp(&self, id: SubscriptionId) -> Option<Stamp> {
        self.shared.cursors.lock().get(&id)?.pending_acks().stamp()
    }
}
