//! Messages that were published in open transactions (TX10). Exclusive, failover and key-shared subscriptions stop at the last
//! stable offset. A shared subscription parks such messages and continues behind them.
//!
//! ```text
//! fresh ─► Undecided ── marker ──► ready, or deferred if it has delays ── read again ──► delivered, or settled if aborted
//! ```
//! The core never learns an outcome except from a read, and a batch that was read while its transaction was open is never
//! delivered. Parking writes nothing: the next owner finds the same messages fresh.

use geminga_proto::txn::TxnId;

use super::{Batch, Core, Kind, State};

impl<B: Batch> Core<B> {
    /// Sets the last stable offset. Until the first call the whole log counts as stable.
    pub fn on_stable(&mut self, offset: u64) {
        self.undecided.set_stable(offset);
    }

    /// The offset at which fresh reads stop.
    pub(super) fn readable_end(&self) -> u64 {
        match self.terms.kind() {
            Kind::Shared => self.offsets.end(),
            _ => self.offsets.end().min(self.undecided.stable()),
        }
    }

    /// Whether messages are parked. While this is true, call [`Self::on_markers`] whenever [`Self::step`] has no action.
    #[must_use]
    pub fn has_undecided(&self) -> bool {
        self.undecided.runs() > 0
    }

    /// Whether some messages wait for the end of the transaction that they, or earlier ones, were published in.
    #[must_use]
    pub fn waits_for_transaction(&self) -> bool {
        let unread = self.readable_end().max(self.offsets.frontier());
        self.has_undecided() || self.offsets.next_fresh(unread, self.offsets.end()).is_some()
    }

    /// Releases the messages of transactions that have ended, and returns whether there are any. `markers` changes whenever a
    /// transaction ends. Once `is_open` is false for a transaction, every new read must know its outcome.
    pub fn on_markers(&mut self, markers: u64, is_open: impl Fn(TxnId) -> bool) -> bool {
        let (ended, now) = (self.undecided.take_ended(markers, is_open), self.terms.now());
        for parked in &ended {
            for (start, end) in parked.offsets.iter() {
                self.expiry.note_decided(start, end);
                // A policy may have settled some of them.
                for (start, end, _) in self.offsets.runs_where(start, end, State::is_undecided) {
                    if parked.has_delays {
                        self.put(start, end, None);
                        self.offsets.deferred_mut().add_unread(start, end, now);
                    } else {
                        self.put(start, end, Some(State::Ready { attempt: 1 }));
                    }
                }
            }
        }
        !ended.is_empty()
    }

    /// Whether the next fresh batch is of an open transaction, and the limit on parked runs is reached.
    pub(super) fn cannot_park_next(&self) -> bool {
        self.undecided.runs() >= self.terms.limits().parked_messages_max.max(1)
            && self.reading.queue().next().is_some_and(|batch| batch.open_txn().is_some())
    }

    /// Parks the fresh messages of `[from, end)`, which are at the frontier and in this batch of an open transaction.
    pub(super) fn park_undecided(&mut self, txn: TxnId, batch: &B, (from, end): (u64, u64)) {
        let runs: Vec<(u64, u64)> = self.offsets.fresh(from, end).collect();
        for run in runs {
            self.put(run.0, run.1, Some(State::Undecided));
            self.undecided.park(txn, run, batch.has_delays());
        }
        self.reading.pass_unseen(end - from);
        self.offsets.looked_until(end);
        self.skip_settled();
    }
}
