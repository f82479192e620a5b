//! Divides the deliverable messages of a shared subscription evenly among the free consumers. With a deep backlog a share is larger than
//! a batch, so batches stay whole.

use std::collections::BTreeMap;

use super::{Batch, Core, Kind};

/// Each delivery of a batch that cannot be cut carries all of it. It is divided only as far as these copies fit into this size.
const COPIES_BYTES_MAX: u64 = 256 << 10;

/// The deliveries since the core last had nothing to do, or the number of free consumers changed.
#[derive(Debug, Default)]
pub(super) struct Burst {
    consumers: u64,
    total: u64,
    given: BTreeMap<u64, u64>,
}

impl Burst {
    pub(super) fn count(&mut self, consumer: u64, messages: u64) {
        if self.consumers > 1 {
            self.total += messages;
            *self.given.entry(consumer).or_default() += messages;
        }
    }

    pub(super) fn end(&mut self) {
        self.consumers = 0;
    }
}

impl<B: Batch> Core<B> {
    /// An upper bound on the messages that could be delivered now, at least 1.
    pub(super) fn deliverable(&self) -> u64 {
        self.offsets.count_unheld().saturating_sub(self.offsets.waiting()).max(1)
    }

    /// The most messages of this batch that a consumer gets in its turn.
    pub(super) fn share_of(&mut self, consumer: u64, batch: &B) -> u64 {
        if self.terms.kind() != Kind::Shared {
            return self.capacity_in_order(consumer);
        }
        let consumers = self.members.count_in_turn();
        if consumers <= 1 {
            self.burst.end();
            return u64::MAX;
        }
        if consumers != self.burst.consumers {
            self.burst = Burst { consumers, ..Burst::default() };
        }
        let even = (self.deliverable() + self.burst.total).div_ceil(consumers);
        let given = self.burst.given.get(&consumer).copied().unwrap_or(0);
        let copied = if batch.can_be_cut() { 0 } else { batch.bytes() };
        let least = (copied * u64::from(batch.count())).div_ceil(COPIES_BYTES_MAX);
        even.saturating_sub(given).max(least).max(1)
    }
}
