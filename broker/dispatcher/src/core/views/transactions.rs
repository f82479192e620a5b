//! Questions about open transactions and their acks.

use geminga_proto::txn::TxnId;

use crate::{
    DispatchBatch, Dispatcher, SettleRefused, SettleVerb,
    core::{effects::EffectQueue, tracker::DeliveryTracker},
};

/// A read-only view of the transactions that a dispatcher waits for.
#[derive(Debug)]
pub struct TransactionsView<'a, B> {
    tracker: &'a DeliveryTracker<B>,
    effects: &'a EffectQueue<B>,
}

impl<B: DispatchBatch> Dispatcher<B> {
    /// The open transactions that have messages or acks here.
    #[must_use]
    pub fn transactions(&self) -> TransactionsView<'_, B> {
        let Self { tracker, effects, .. } = self;
        TransactionsView { tracker, effects }
    }
}

impl<'a, B: DispatchBatch> TransactionsView<'a, B> {
    /// Whether messages are parked. While this is true, call [`on_markers`](crate::TransactionEvents::on_markers) whenever [`Dispatcher::step`] has no action.
    #[must_use]
    pub fn has_undecided(&self) -> bool {
        self.tracker.undecided.runs() > 0
    }

    /// Whether some messages wait for the end of the transaction that they, or earlier ones, were published in.
    #[must_use]
    pub fn waits_for_transaction(&self) -> bool {
        let unread = self.tracker.readable_end().max(self.tracker.offsets.frontier());
        self.has_undecided()
            || self.tracker.offsets.next_fresh(unread, self.tracker.offsets.end()).is_some()
    }

    /// Whether any ack is pending.
    #[must_use]
    pub fn has_pending_acks(&self) -> bool {
        !self.tracker.pending_acks.is_empty()
    }

    /// The transactions in which this consumer has pending acks.
    #[must_use]
    pub fn of_consumer(&self, consumer: u64) -> Vec<TxnId> {
        self.tracker.pending_acks.transactions_of(consumer).collect()
    }

    /// The transactions with pending acks.
    pub fn with_pending_acks(self) -> impl Iterator<Item = TxnId> + 'a {
        self.tracker.pending_acks.transactions()
    }

    /// The transaction of a record in flight, if that is an ack in one.
    #[must_use]
    pub fn of_record(&self, record: u64) -> Option<TxnId> {
        self.effects.records.transaction_of(record)
    }

    /// The other transactions whose outcome may decide an ack of this consumer in `txn`. The consumer may know that outcome before
    /// its marker has arrived: an abort revokes the messages that follow, and a commit frees the way for a cumulative ack.
    #[must_use]
    pub fn before(&self, txn: TxnId, consumer: u64, verb: &SettleVerb) -> Vec<TxnId> {
        self.tracker.pending_acks.transactions_before(txn, consumer, verb, &self.tracker.terms)
    }

    /// The transactions whose pending acks conflict with a plain cumulative accept, each with its first message. The consumer may
    /// know of their commits before the markers have arrived.
    #[must_use]
    pub fn under(&self, verb: &SettleVerb) -> Vec<(TxnId, u64)> {
        self.tracker.pending_acks.transactions_under(verb, &self.tracker.terms)
    }

    /// Checks that those transactions have committed. After an abort the accept would cover redeliveries that it did not mean.
    ///
    /// # Errors
    /// [`SettleRefused::Conflict`].
    pub fn check_committed(&self, under: &[(TxnId, u64)]) -> Result<(), SettleRefused> {
        let unsettled = under.iter().find(|of| !self.tracker.offsets.is_settled(of.1));
        unsettled.map_or(Ok(()), |of| Err(SettleRefused::Conflict(of.1)))
    }
}
