//! The offsets and sizes of batches that are addressed to one subscription, such as replayed dead letters, or to none, because
//! their transaction was aborted or they are gaps. They are no part of another subscription's backlog quota. Pure.

use std::collections::{BTreeMap, BTreeSet};

use geminga_proto::ids::SubscriptionId;

/// Runs beyond this number are not kept, and count for every subscription.
const RUNS_MAX: usize = 100_000;

/// The addressee of aborted batches, as in their stand-ins.
pub(crate) const NOBODY: SubscriptionId = SubscriptionId(u64::MAX);
/// The addressee of gaps.
const GAP: SubscriptionId = SubscriptionId(u64::MAX - 1);
/// Only the last gaps are kept, since a copied log has one after each transaction.
const GAPS_MAX: usize = 1_024;

/// Neighbouring messages for one subscription.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    pub(crate) first: u64,
    /// Exclusive.
    pub(crate) end: u64,
    pub(crate) addressee: SubscriptionId,
    /// The size of their entries.
    pub(crate) bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Addressed {
    /// Disjoint, by their first offset.
    runs: BTreeMap<u64, Run>,
    /// The first offsets of the gaps among them.
    gaps: BTreeSet<u64>,
    /// The subscriptions that read uncommitted messages, so that aborted batches are for them too.
    pub(crate) uncommitted_readers: BTreeSet<SubscriptionId>,
}

impl Addressed {
    pub(crate) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub(crate) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// Adds a cut, before any batch. Unlike other gaps it is kept until it is trimmed.
    pub(crate) fn note_cut(&mut self, first: u64, end: u64) {
        self.runs.insert(first, Run { first, end, addressee: GAP, bytes: 0 });
    }

    /// Adds one batch, unless it is known.
    pub(crate) fn note(&mut self, run: Run) {
        let is_full = self.runs.len() >= RUNS_MAX;
        match self.runs.range_mut(..=run.first).next_back() {
            Some((_, before)) if before.end > run.first => {}
            Some((_, before)) if (before.end, before.addressee) == (run.first, run.addressee) => {
                (before.end, before.bytes) = (run.end, before.bytes + run.bytes);
            }
            _ if is_full => {}
            _ => {
                self.runs.insert(run.first, run);
                self.gaps.extend((run.addressee == GAP).then_some(run.first));
            }
        }
        if self.gaps.len() > GAPS_MAX
            && let Some(oldest) = self.gaps.pop_first()
        {
            self.runs.remove(&oldest);
        }
    }

    pub(crate) fn forget_below(&mut self, first: u64) {
        while let Some(entry) = self.runs.first_entry()
            && entry.get().end <= first
        {
            self.gaps.remove(&entry.remove().first);
        }
    }

    /// The runs that overlap `first..end` and are not for this subscription.
    pub(crate) fn for_others(
        &self,
        id: SubscriptionId,
        first: u64,
        end: u64,
    ) -> impl Iterator<Item = &Run> {
        let from = self.runs.range(..=first).next_back().map_or(first, |(from, _)| *from);
        let runs =
            self.runs.range(from..).map(|(_, run)| run).take_while(move |run| run.first < end);
        let takes_aborted = self.uncommitted_readers.contains(&id);
        let is_own =
            move |run: &Run| run.addressee == id || (takes_aborted && run.addressee == NOBODY);
        runs.filter(move |run| !is_own(run) && run.end > first)
    }

    /// The messages and the bytes in `first..end` that are for other subscriptions.
    pub(crate) fn size_for_others(&self, id: SubscriptionId, first: u64, end: u64) -> (u64, u64) {
        self.for_others(id, first, end).fold((0, 0), |(messages, bytes), run| {
            let inside = run.end.min(end) - run.first.max(first);
            let part = u128::from(run.bytes) * u128::from(inside) / u128::from(run.end - run.first);
            (messages + inside, bytes + part as u64)
        })
    }

    /// These half-open runs without the messages for other subscriptions.
    pub(crate) fn without_others(
        &self,
        id: SubscriptionId,
        runs: impl Iterator<Item = (u64, u64)>,
    ) -> impl Iterator<Item = (u64, u64)> {
        runs.flat_map(move |(first, end)| {
            let gaps = self.for_others(id, first, end).map(|run| (run.first, run.end));
            let between = gaps.chain([(end, end)]).scan(first, |at, (gap_first, gap_end)| {
                Some((std::mem::replace(at, gap_end), gap_first))
            });
            between.filter(|(first, end)| first < end)
        })
    }
}
