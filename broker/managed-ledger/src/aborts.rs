//! The abort index of a segment (TX11), in bounded space. Pure.
//!
//! The most recent aborted transactions are known by id. Of older ones the index keeps only runs of offsets that contain their
//! batches, and it joins neighbouring runs when there are too many. Inside such a run only the markers in the log give the outcomes
//! (`read/outcomes.rs`).
//!
//! ```text
//! offsets   ....[ older ]......[   older   ]....a..b.a....c....
//! outcome   committed, but for the recent ids a, b, c and for the runs
//! ```

use std::collections::{BTreeSet, VecDeque};

use geminga_proto::{
    ids::Offset,
    storage::v1::{DedupSnapshot, dedup_snapshot as wire},
    txn::{TxnId, TxnOutcome},
};

use crate::run_map::RunMap;

/// The limit of runs, as a multiple of the limit of ids. A run takes far less space in a snapshot than an id.
const RUNS_PER_ID: usize = 4;

/// See the module's text.
#[derive(Debug)]
pub(crate) struct Aborts {
    ids_max: usize,
    /// In the order of their markers.
    recent: VecDeque<Aborted>,
    /// The ids in `recent`.
    ids: BTreeSet<TxnId>,
    older: RunMap<()>,
    /// Outcomes below this offset are forgotten. A read may still hold batches from there.
    trimmed_below: Offset,
    /// A transaction has ended in this segment. Until then, snapshots leave the index out.
    is_used: bool,
}

/// A transaction whose batches all lie in `first..end`.
#[derive(Clone, Copy, Debug)]
struct Aborted {
    txn: TxnId,
    first: u64,
    end: u64,
}

impl Aborts {
    /// The index of an empty log.
    pub(crate) fn new(ids_max: usize) -> Self {
        let (recent, ids, older) = Default::default();
        Self { ids_max, recent, ids, older, trimmed_below: Offset(0), is_used: false }
    }

    /// Adds the index in a snapshot. Whatever the snapshot covers without a readable index is left to the markers.
    pub(crate) fn restore(&mut self, snapshot: &DedupSnapshot) {
        let Some(stored) = &snapshot.aborts else {
            return self.older.insert(0, snapshot.next_offset, ());
        };
        self.is_used = true;
        let mut end = 0_u64;
        for run in stored.older_runs.as_chunks::<2>().0 {
            let first = end.saturating_add(run[0]);
            end = first.saturating_add(run[1]);
            self.older.insert(first, end, ());
        }
        for wire::Aborted { txn, first_offset, end_offset } in &stored.recent {
            match TxnId::from_bytes(txn) {
                Ok(txn) => self.add(Aborted { txn, first: *first_offset, end: *end_offset }),
                Err(_) => self.older.insert(*first_offset, *end_offset, ()),
            }
        }
    }

    pub(crate) fn snapshot(&self) -> Option<wire::Aborts> {
        let recent = self.recent.iter().map(|one| wire::Aborted {
            txn: one.txn.to_bytes(),
            first_offset: one.first,
            end_offset: one.end,
        });
        let older_runs = self.gaps_and_lengths().flatten();
        self.is_used
            .then(|| wire::Aborts { recent: recent.collect(), older_runs: older_runs.collect() })
    }

    /// A marker has ended a transaction whose messages lie from `first` to `last`.
    pub(crate) fn note(&mut self, txn: TxnId, outcome: TxnOutcome, first: Offset, last: Offset) {
        self.is_used = true;
        if !outcome.is_commit() {
            self.add(Aborted { txn, first: first.0, end: last.0.saturating_add(1) });
        }
    }

    /// Leaves the outcomes of the batches from `first` up to `end` to the markers.
    pub(crate) fn doubt(&mut self, first: Offset, end: Offset) {
        self.older.insert(first.0, end.0, ());
    }

    /// The outcome of an ended transaction with a batch at this offset; none if only its marker has it.
    pub(crate) fn outcome(&self, txn: TxnId, at: Offset) -> Option<TxnOutcome> {
        if self.ids.contains(&txn) {
            return Some(TxnOutcome::Aborted);
        }
        let is_known =
            at >= self.trimmed_below && self.older.within(at.0, at.0 + 1).next().is_none();
        is_known.then_some(TxnOutcome::Committed)
    }

    /// Whether the log may have aborted batches. Before the first transaction has ended, it has none.
    pub(crate) fn has_any(&self) -> bool {
        self.is_used && (!self.recent.is_empty() || self.older.len() > 0)
    }

    /// Everything below `first` was trimmed.
    pub(crate) fn forget_below(&mut self, first: Offset) {
        self.trimmed_below = first;
        self.older.remove(0, first.0);
        let ids = &mut self.ids;
        self.recent.retain(|one| one.end > first.0 || !ids.remove(&one.txn));
    }

    fn add(&mut self, aborted: Aborted) {
        if !self.ids.insert(aborted.txn) {
            return self.older.insert(aborted.first, aborted.end, ());
        }
        self.recent.push_back(aborted);
        if self.recent.len() > self.ids_max
            && let Some(oldest) = self.recent.pop_front()
        {
            self.ids.remove(&oldest.txn);
            self.older.insert(oldest.first, oldest.end, ());
        }
        if self.older.len() > RUNS_PER_ID * self.ids_max.max(1) {
            self.join_runs();
        }
    }

    /// Halves the number of runs by closing the shortest gaps.
    fn join_runs(&mut self) {
        let starts = self.older.iter().skip(1).map(|(first, ..)| first);
        let mut gaps: Vec<(u64, u64)> =
            self.older.iter().zip(starts).map(|((_, end, ()), next)| (end, next)).collect();
        gaps.sort_unstable_by_key(|(first, end)| (end - first, *first));
        for (first, end) in &gaps[..gaps.len().div_ceil(2)] {
            self.older.insert(*first, *end, ());
        }
    }

    fn gaps_and_lengths(&self) -> impl Iterator<Item = [u64; 2]> {
        self.older.iter().scan(0, |before, (first, end, ())| {
            Some([first - std::mem::replace(before, end), end - first])
        })
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::ids::Epoch;
    use proptest::prelude::*;
    use prost::Message;

    use super::*;
    use crate::ManagedLedgerConfig;

    fn txn(counter: u64) -> TxnId {
        TxnId { coordinator: 0, generation: 0, epoch: Epoch(1), counter }
    }

    fn reloaded(aborts: &Aborts, next_offset: u64) -> Aborts {
        let mut loaded = Aborts::new(aborts.ids_max);
        let aborts = aborts.snapshot();
        loaded.restore(&DedupSnapshot { next_offset, aborts, ..DedupSnapshot::default() });
        loaded
    }

    #[test]
    fn a_million_aborts_leave_memory_and_snapshots_bounded() {
        let ids_max = ManagedLedgerConfig::default().aborts_kept;
        let mut aborts = Aborts::new(ids_max);
        for n in 0..1_000_000 {
            // Every eighth abort begins a run of its own.
            let at = Offset(n + n / 8 * 1_000);
            aborts.note(txn(n), TxnOutcome::Aborted, at, at);
            assert!(aborts.ids.len() <= ids_max && aborts.older.len() <= RUNS_PER_ID * ids_max);
        }
        let bytes = aborts.snapshot().expect("an index").encoded_len();
        assert!(bytes < 64 << 10, "{bytes} bytes");
    }

    #[test]
    fn a_snapshot_without_an_index_leaves_the_outcomes_to_the_markers() {
        let unused = Aborts::new(4);
        assert_eq!(unused.snapshot(), None);
        let loaded = reloaded(&unused, 10);
        assert_eq!(loaded.outcome(txn(1), Offset(9)), None);
        assert_eq!(loaded.outcome(txn(1), Offset(10)), Some(TxnOutcome::Committed));
    }

    #[test]
    fn a_trim_frees_what_lies_wholly_below_it() {
        let mut aborts = Aborts::new(2);
        for (n, first, last) in [(1, 0, 1), (2, 2, 9), (3, 3, 4)] {
            aborts.note(txn(n), TxnOutcome::Aborted, Offset(first), Offset(last));
        }
        aborts.forget_below(Offset(5));
        assert_eq!((aborts.recent.len(), aborts.older.len()), (1, 0));
        assert_eq!(aborts.outcome(txn(2), Offset(9)), Some(TxnOutcome::Aborted));
        assert_eq!(aborts.outcome(txn(3), Offset(4)), None, "for a read that began before");
    }

    proptest! {
        #[test]
        fn the_index_never_gives_a_wrong_outcome(
            ended in prop::collection::vec((any::<bool>(), 0u64..2_000, 0u64..20), 1..200),
        ) {
            let mut aborts = Aborts::new(2);
            for (n, (is_commit, first, more)) in (0..).zip(&ended) {
                let outcome = TxnOutcome::from_flag(*is_commit);
                aborts.note(txn(n), outcome, Offset(*first), Offset(first + more));
            }
            let loaded = reloaded(&aborts, 3_000);
            for (n, (is_commit, first, more)) in (0..).zip(&ended) {
                for at in [Offset(*first), Offset(first + more)] {
                    let known = aborts.outcome(txn(n), at);
                    prop_assert!(known.is_none_or(|outcome| outcome.is_commit() == *is_commit));
                    prop_assert_eq!(loaded.outcome(txn(n), at), known);
                }
            }
        }
    }
}
