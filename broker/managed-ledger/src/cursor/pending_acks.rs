//! The part of a cursor that waits for transactions: pending acks (TX13, TX14), pending offset commits and their stamp (TX15). Pure.
//!
//! ```text
//! PendingAck ─► pending ─┬─ commit ─► settled
//!                        └─ abort ──► aborted ─► the dispatcher records a redelivery or a dead letter
//! ```
//! An abort needs no dispatcher. Only a dispatcher knows the backoff and the last attempt, so aborted acks stay until it has seen
//! them.

use std::{collections::BTreeMap, sync::Arc};

use geminga_proto::{
    ids::{Offset, SubscriptionId},
    storage::v1::{Commit, PendingAck, Stamped, cursor_record::Record},
    txn::{TxnId, TxnOutcome},
};

use super::redelivery::{PART, by_runs, wire_lease};
use crate::{
    run_map::RunMap,
    types::{LeaseRecord, Stamp},
};

/// It holds only unsettled offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PendingAcks {
    /// None of them is empty.
    acks: BTreeMap<TxnId, Acks>,
    /// Index: the transaction of each offset in `acks`.
    txn_of: RunMap<TxnId>,
    /// In the order of their records. `left_at` is the offset that the cursor will move to.
    commits: Vec<(TxnId, Commit)>,
    /// None until a transaction is about to commit an offset.
    stamp: Option<Stamp>,
    /// Whether `acks` has ever had an entry.
    pub(super) had_acks: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Acks {
    runs: RunMap<Arc<Delivered>>,
    is_aborted: bool,
}

/// The delivery that an ack refers to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Delivered {
    consumer: u64,
    name: String,
    attempt: u32,
}

impl PendingAcks {
    /// The transactions whose outcome the cursor needs. One may come twice.
    pub(crate) fn transactions(&self) -> impl Iterator<Item = TxnId> + '_ {
        let acks = self.acks.iter().filter(|(_, acks)| !acks.is_aborted).map(|(txn, _)| *txn);
        acks.chain(self.commits.iter().map(|(txn, _)| *txn))
    }

    pub(crate) fn waits_for(&self, txn: TxnId) -> bool {
        self.outcome(txn).is_none() || self.commits.iter().any(|(of, _)| *of == txn)
    }

    /// The outcome of acks that were pending; none while they still are. Acks of which nothing is left are settled, as by a commit.
    pub(crate) fn outcome(&self, txn: TxnId) -> Option<TxnOutcome> {
        match self.acks.get(&txn) {
            Some(acks) => acks.is_aborted.then_some(TxnOutcome::Aborted),
            None => Some(TxnOutcome::Committed),
        }
    }

    /// The half-open runs within `first..end` whose transaction is open, ascending.
    pub(crate) fn within(&self, first: u64, end: u64) -> impl Iterator<Item = (u64, u64, TxnId)> {
        let runs = self.txn_of.within(first, end).map(|(first, end, txn)| (first, end, *txn));
        runs.filter(|run| self.outcome(run.2).is_none())
    }

    pub(crate) fn runs(&self) -> usize {
        self.txn_of.len()
    }

    /// The offsets that pending commits will move the cursor to.
    pub(crate) fn commit_targets(&self) -> impl Iterator<Item = Offset> + '_ {
        self.commits.iter().map(|(_, commit)| Offset(commit.left_at))
    }

    /// The offset up to which commits of the transactions would settle messages.
    pub(crate) fn end(&self) -> Offset {
        let acked = self.txn_of.iter().last().map_or(0, |run| run.1);
        self.commit_targets().fold(Offset(acked), Offset::max)
    }

    pub(crate) fn stamp(&self) -> Option<Stamp> {
        self.stamp
    }

    /// The stamp, if the record is a commit with a lower fence. Such a record has no effect.
    pub(crate) fn outdates(&self, record: &PendingAck) -> Option<u64> {
        let (stamp, commit) = (self.stamp?, record.commit.as_ref()?);
        (commit.fence < stamp.fence).then_some(stamp.fence)
    }

    /// The acks of each transaction, also of aborted ones.
    pub(crate) fn view(&self) -> Vec<(TxnId, Vec<LeaseRecord>)> {
        self.acks.iter().map(|(txn, acks)| (*txn, acks.records(usize::MAX))).collect()
    }

    // ---- changes ----

    /// `open` gives the parts of a range that are not settled.
    pub(super) fn add(&mut self, record: &PendingAck, open: impl Fn(u64, u64) -> Vec<(u64, u64)>) {
        let Ok(txn) = TxnId::from_bytes(&record.txn) else { return };
        if let Some(commit) = record.commit.as_ref().filter(|_| self.outdates(record).is_none()) {
            self.commits.retain(|(of, _)| *of != txn);
            self.commits.push((txn, commit.clone()));
        }
        for acked in &record.acked {
            let (consumer, name, attempt) = (acked.consumer, acked.name.clone(), acked.attempt);
            let delivered = Arc::new(Delivered { consumer, name, attempt });
            let ranges = acked.ranges.as_chunks::<2>().0.iter();
            for (first, end) in ranges.flat_map(|run| open(run[0], run[1].saturating_add(1))) {
                self.forget(first, end);
                self.txn_of.insert(first, end, txn);
                let acks = self.acks.entry(txn).or_default();
                acks.runs.insert(first, end, Arc::clone(&delivered));
                (acks.is_aborted, self.had_acks) = (record.aborted, true);
            }
        }
    }

    pub(super) fn raise_stamp(&mut self, record: &Stamped) {
        let stamp = self.stamp.get_or_insert_default();
        stamp.fence = stamp.fence.max(record.fence);
        stamp.is_confirmed |= record.confirmed;
    }

    /// The runs that a commit settles.
    pub(super) fn runs_of(&self, txn: TxnId) -> Vec<(u64, u64)> {
        let acks = self.acks.get(&txn).filter(|acks| !acks.is_aborted);
        acks.into_iter().flat_map(|acks| acks.runs.iter()).map(|run| (run.0, run.1)).collect()
    }

    /// Takes a transaction's offset commit. It replaces those that were stored before it.
    pub(super) fn take_commit(&mut self, txn: TxnId) -> Option<Commit> {
        let at = self.commits.iter().position(|(of, _)| *of == txn)?;
        self.commits.drain(..=at).next_back().map(|(_, commit)| commit)
    }

    pub(super) fn abort(&mut self, txn: TxnId) {
        self.commits.retain(|(of, _)| *of != txn);
        if let Some(acks) = self.acks.get_mut(&txn) {
            acks.is_aborted = true;
        }
    }

    /// `first..end` are settled, or their attempts have ended.
    pub(super) fn forget(&mut self, first: u64, end: u64) {
        if self.acks.is_empty() {
            return;
        }
        for (first, end, txn) in self.txn_of.within(first, end) {
            let Some(acks) = self.acks.get_mut(txn) else { continue };
            acks.runs.remove(first, end);
            if acks.runs.len() == 0 {
                self.acks.remove(txn);
            }
        }
        self.txn_of.remove(first, end);
    }

    pub(super) fn clear(&mut self) {
        *self = Self { had_acks: self.had_acks, ..Self::default() };
    }

    /// A seek or a later commit has replaced the pending ones.
    pub(super) fn forget_commits(&mut self) {
        self.commits.clear();
    }

    /// The records that follow a cursor's state. The stamp comes last, because it would refuse earlier commits.
    pub(super) fn encode(&self, id: SubscriptionId, reset_epoch: u64) -> Vec<Record> {
        let of = |txn: &TxnId| PendingAck {
            subscription: id.0,
            reset_epoch,
            txn: txn.to_bytes(),
            ..PendingAck::default()
        };
        let mut records = Vec::new();
        for (txn, acks) in &self.acks {
            for acked in by_runs(acks.records(PART).iter().map(wire_lease).collect(), PART) {
                let aborted = acks.is_aborted;
                records.push(Record::PendingAck(PendingAck { acked, aborted, ..of(txn) }));
            }
        }
        for (txn, commit) in &self.commits {
            let commit = Some(commit.clone());
            records.push(Record::PendingAck(PendingAck { commit, ..of(txn) }));
        }
        records.extend(self.stamp.map(|stamp| stamp_record(id, stamp)));
        records
    }
}

pub(super) fn stamp_record(id: SubscriptionId, stamp: Stamp) -> Record {
    Record::Stamped(Stamped {
        subscription: id.0,
        fence: stamp.fence,
        confirmed: stamp.is_confirmed,
    })
}

impl Acks {
    /// One record for each consumer and attempt, cut where it has so many ranges.
    fn records(&self, ranges_max: usize) -> Vec<LeaseRecord> {
        let mut alike: BTreeMap<&Delivered, Vec<(Offset, Offset)>> = BTreeMap::new();
        for (first, end, delivered) in self.runs.iter() {
            alike.entry(delivered).or_default().push((Offset(first), Offset(end - 1)));
        }
        let records = alike.iter().flat_map(|(delivered, ranges)| {
            ranges.chunks(ranges_max).map(|ranges| LeaseRecord {
                consumer: delivered.consumer,
                name: delivered.name.clone(),
                ranges: ranges.to_vec(),
                attempt: delivered.attempt,
                left_ms: 0,
            })
        });
        records.collect()
    }
}
