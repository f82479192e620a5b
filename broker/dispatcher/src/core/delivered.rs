//! Keeps deliveries apart from those of other owners, so that only messages that may have been delivered are marked as redelivered.

use super::{Batch, Core};

#[derive(Debug, Default)]
pub(super) struct DeliveredOffsets {
    /// The starts and ends of the runs that earlier owners may have delivered, in order.
    edges: Vec<u64>,
    /// The next owner takes the messages from here on for undelivered.
    bound: Option<u64>,
    /// The end of the furthest batch that was chosen for a delivery.
    wanted: u64,
}

impl<B: Batch> Core<B> {
    /// Sets the runs that earlier owners may have delivered. A queue never mixes their messages with others in one delivery.
    pub fn on_delivered_before(&mut self, runs: &[(u64, u64)]) {
        self.delivered.edges = runs.iter().flat_map(|run| [run.0, run.1]).collect();
    }

    /// No message from this offset on is delivered, until the caller raises it to [`Self::wanted_bound`].
    pub fn on_delivery_bound(&mut self, bound: Option<u64>) {
        self.delivered.bound = bound;
    }

    #[must_use]
    pub fn delivery_bound(&self) -> Option<u64> {
        self.delivered.bound
    }

    /// The lowest bound at which no delivery so far would have waited.
    #[must_use]
    pub fn wanted_bound(&self) -> u64 {
        self.delivered.wanted
    }

    /// Whether a delivery that may reach `end` must wait for a higher bound.
    pub(super) fn awaits_bound(&mut self, end: u64) -> bool {
        self.delivered.wanted = self.delivered.wanted.max(end);
        let waits = self.delivered.bound.is_some_and(|bound| bound < end);
        self.awaits_record |= waits;
        waits
    }

    /// The offset at which a delivery from `first` on must end.
    pub(super) fn next_edge(&self, first: u64) -> u64 {
        let edges = &self.delivered.edges;
        let next = edges.get(edges.partition_point(|edge| *edge <= first));
        next.copied().filter(|_| self.terms.keeps_order()).unwrap_or(u64::MAX)
    }
}
