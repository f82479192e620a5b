//! Tracks the messages that each subscription may have delivered, so that the next owner marks only those as redelivered.
//!
//! An owner that stops or unloads the segment passes them on. After a crash every stored message counts as delivered, up to
//! the bound that its dispatcher may have stored.

use std::collections::BTreeMap;

use bytes::Bytes;
use geminga_managed_ledger::ManagedLedger;
use geminga_proto::{
    ids::SubscriptionId,
    offset_set::{pack, unpack},
    storage::v1::SegmentSummary,
};
use geminga_runtime::boxed;

use crate::Segment;

/// Beyond this many runs, the messages between the oldest ones count as delivered too.
const RUNS_MAX: usize = 64;

pub(super) struct Deliveries {
    /// No earlier owner has delivered a message from this offset on.
    undelivered_from: u64,
    by_subscription: BTreeMap<SubscriptionId, DeliveredRuns>,
    is_stopped: bool,
}

/// Half-open runs, in order.
#[derive(Clone)]
pub struct DeliveredRuns {
    pub before_load: Vec<(u64, u64)>,
    all: Vec<(u64, u64)>,
    /// This owner may have recorded that it delivers nothing from here on. That outlasts a dispatcher.
    pub bound: Option<u64>,
}

impl DeliveredRuns {
    fn new(before_load: Vec<(u64, u64)>) -> Self {
        Self { all: before_load.clone(), before_load, bound: None }
    }

    pub fn end(&self) -> u64 {
        self.all.last().map_or(0, |run| run.1)
    }

    /// Returns whether any of the run was delivered before the load.
    fn add(&mut self, start: u64, end: u64) -> bool {
        let first = self.all.partition_point(|run| run.1 < start);
        let after = self.all.partition_point(|run| run.0 <= end);
        if first < after {
            self.all[first] = (start.min(self.all[first].0), end.max(self.all[after - 1].1));
            self.all.drain(first + 1..after);
        } else {
            self.all.insert(first, (start, end));
        }
        if self.all.len() > RUNS_MAX {
            let oldest = self.all.remove(0);
            self.all[0].0 = oldest.0;
        }
        self.before_load.iter().any(|run| run.0 < end && start < run.1)
    }
}

impl Deliveries {
    /// `summary` is the one with which the previous owner unloaded the segment.
    pub(crate) fn new(summary: Option<&SegmentSummary>, end: u64) -> Self {
        let mut by_subscription = BTreeMap::new();
        for cursor in summary.into_iter().flat_map(|summary| &summary.cursors) {
            if let Some(packed) = &cursor.delivered {
                let runs = DeliveredRuns::new(unpack(0, packed).collect());
                by_subscription.insert(SubscriptionId(cursor.subscription), runs);
            }
        }
        let undelivered_from = summary.map_or(end, |summary| summary.undelivered_from);
        Self { undelivered_from, by_subscription, is_stopped: false }
    }

    pub(super) fn forget(&mut self, id: SubscriptionId) {
        self.by_subscription.remove(&id);
    }

    fn of(&mut self, id: SubscriptionId, ledger: &ManagedLedger) -> &mut DeliveredRuns {
        let end = self.undelivered_from;
        self.by_subscription.entry(id).or_insert_with(|| {
            let mut runs = ledger.delivered_before_load(id).unwrap_or_else(|| vec![(0, end)]);
            // A bound may lie beyond the end of the log.
            if let Some(last) = runs.last_mut() {
                last.1 = last.1.min(end).max(last.0);
            }
            DeliveredRuns::new(runs)
        })
    }
}

impl Segment {
    pub fn delivered_runs(&self, id: SubscriptionId) -> DeliveredRuns {
        self.deliveries.lock().of(id, self.ledger()).clone()
    }

    pub fn set_delivery_bound(&self, id: SubscriptionId, bound: u64) {
        self.deliveries.lock().of(id, self.ledger()).bound = Some(bound);
    }

    /// Notes a delivery. Returns whether an earlier owner may have delivered any of its messages.
    pub fn note_delivery(&self, id: SubscriptionId, runs: &[(u64, u64)]) -> bool {
        let mut deliveries = self.deliveries.lock();
        let (delivered, mut was_delivered) = (deliveries.of(id, self.ledger()), false);
        for &(start, end) in runs {
            was_delivered |= delivered.add(start, end);
        }
        was_delivered
    }

    /// No owner has delivered a message from this offset on.
    pub fn never_delivered_from(&self) -> u64 {
        let deliveries = self.deliveries.lock();
        let last_runs = deliveries.by_subscription.values().filter_map(|runs| runs.all.last());
        last_runs.fold(deliveries.undelivered_from, |end, run| end.max(run.1))
    }

    /// The packed runs for the next owner. They cost a write, so only an always-on subscription with a backlog has them.
    pub fn delivered(&self, id: SubscriptionId) -> Option<Bytes> {
        let ledger = self.ledger();
        let is_needed = self.known_subscription(id)?.is_always_on
            && ledger.mark_delete_next(id)? < ledger.next_offset();
        is_needed.then(|| Bytes::from(pack(0, &self.deliveries.lock().of(id, ledger).all)))
    }

    /// Whether a dispatcher that starts now must deliver nothing.
    pub fn has_stopped_deliveries(&self) -> bool {
        self.deliveries.lock().is_stopped
    }

    /// Ends the deliveries of this owner, and records its leases and the delivered messages for the next one (L4).
    #[boxed]
    pub(super) async fn stop_deliveries(&self) {
        self.deliveries.lock().is_stopped = true;
        self.dispatchers().stop().await;
        let mut records = Vec::new();
        for id in self.ledger().subscriptions() {
            records.extend(
                self.delivered(id).and_then(|runs| self.ledger().record_delivered(id, runs)),
            );
        }
        for record in records {
            let _or_all_count_as_delivered = record.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::offset_set::merge_runs;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_runs_are_exact_up_to_their_limit_and_never_miss_a_delivery(
            deliveries in prop::collection::vec((0u64..2_000, 1u64..9), 0..150)
        ) {
            let mut exact: Vec<(u64, u64)> = deliveries.iter().map(|it| (it.0, it.0 + it.1)).collect();
            let mut runs = DeliveredRuns::new(Vec::new());
            for &(start, end) in &exact {
                prop_assert!(!runs.add(start, end));
            }
            merge_runs(&mut exact);
            prop_assert!(runs.all.len() <= RUNS_MAX);
            prop_assert!(deliveries.len() > RUNS_MAX || runs.all == exact);
            let mut next = DeliveredRuns::new(unpack(0, &pack(0, &runs.all)).collect());
            for offset in exact.into_iter().flat_map(|run| run.0..run.1) {
                prop_assert!(next.add(offset, offset + 1));
            }
        }
    }
}
