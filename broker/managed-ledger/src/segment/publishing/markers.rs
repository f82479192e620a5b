//! Transactions in the data log: their batches open them, and markers end them (TX9, TX10, TX12).

use std::collections::VecDeque;

use bytes::Bytes;
use geminga_proto::{
    ids::Offset,
    storage::v1::{
        EntryHeader,
        entry_header::{Marker, control::Kind},
    },
    txn::{TxnId, TxnOutcome},
};

use super::{Answer, Item, Publishing};
use crate::{dedup::SESSION_PREFIX, error::PublishError, types::PublishBatch};

impl Publishing {
    /// The reason to refuse a batch of this transaction, if any.
    pub(super) fn refusal_in(&self, id: TxnId, batch: &PublishBatch) -> Option<PublishError> {
        if !batch.producer.starts_with(SESSION_PREFIX.as_bytes()) {
            return Some(PublishError::Invalid("a named producer cannot publish in a transaction"));
        }
        (!self.shared.transactions.lock().is_joined(id)).then_some(PublishError::TxnNotOpen)
    }

    /// Whether the stored batch with these sequences may be of this batch's transaction. If it is of another one, a receipt would
    /// let the client commit messages that are not stored (TX12).
    pub(super) fn may_repeat(&self, batch: &PublishBatch, stored_at: Option<Offset>) -> bool {
        let Some(id) = batch.txn else { return true };
        self.shared.transactions.lock().get(id).is_some_and(|open| {
            open.producers.contains(&batch.producer)
                && stored_at.is_none_or(|at| (open.first_offset..=open.last_offset).contains(&at))
        })
    }

    pub(in crate::segment) fn push_marker(
        &mut self,
        id: TxnId,
        outcome: TxnOutcome,
        answer: Answer<(), PublishError>,
    ) {
        let marker = Marker { txn: id.to_bytes(), committed: outcome.is_commit() };
        let header = self.control_header(Kind::Marker(marker));
        self.lane.push(Item::Marker(header, id, outcome, answer));
    }

    /// A batch of the transaction is durable. No reader sees it yet.
    pub(super) fn stored_in(&mut self, id: TxnId, header: &EntryHeader, producer: &Bytes) {
        let mut transactions = self.shared.transactions.lock();
        if transactions.stored(id, header, producer) {
            self.window.pin(producer);
        }
        self.first_open = transactions.first_open_offset();
    }

    /// A marker is durable. The outcome is recorded first, because a transaction that is neither open nor aborted counts as committed.
    pub(super) fn marked(&mut self, id: TxnId, outcome: TxnOutcome) {
        let open = self.shared.transactions.lock().get(id).cloned();
        let Some(open) = open else { return };
        self.shared.view.note_outcome(id, outcome, open.first_offset, open.last_offset);
        open.producers.iter().for_each(|producer| self.window.unpin(producer));
        let mut transactions = self.shared.transactions.lock();
        transactions.end(id);
        self.first_open = transactions.first_open_offset();
    }

    // ---- on full disks ----

    pub(in crate::segment) fn has_markers(&self) -> bool {
        self.lane.pending().any(|item| matches!(item, Item::Marker(..)))
    }

    /// Fails the waiting batches, so that the entries behind them can go to a ledger that takes no messages (D10). None of them is
    /// stored, since no ledger is open.
    pub(in crate::segment) fn drop_batches(&mut self, closed_end: Offset, error: &PublishError) {
        let pending = self.lane.take_pending().into_iter();
        let (batches, others): (VecDeque<_>, _) =
            pending.partition(|item| matches!(item, Item::Batch(_)));
        batches.into_iter().for_each(|batch| self.lane.push(batch));
        self.forget_pending(closed_end, error);
        for mut item in others {
            if let Item::Control(header, _) | Item::Marker(header, ..) = &mut item {
                header.base_offset = closed_end.0;
            }
            self.lane.push(item);
        }
    }
}
