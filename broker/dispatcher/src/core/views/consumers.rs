//! Questions about consumers.

use crate::{
    BatchDelivery, DispatchBatch, DispatchKind, Dispatcher, core::tracker::DeliveryTracker,
};

/// A read-only view of a dispatcher's consumers.
#[derive(Debug)]
pub struct ConsumersView<'a, B> {
    tracker: &'a DeliveryTracker<B>,
}

impl<B: DispatchBatch> Dispatcher<B> {
    /// The consumers.
    #[must_use]
    pub fn consumers(&self) -> ConsumersView<'_, B> {
        let Self { tracker, .. } = self;
        ConsumersView { tracker }
    }
}

impl<'a, B: DispatchBatch> ConsumersView<'a, B> {
    /// The consumer instance with this name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<u64> {
        self.tracker.members.named(name)
    }

    /// The consumer instances, each with its name.
    pub fn names(self) -> impl Iterator<Item = (u64, &'a str)> {
        self.tracker.members.iter().map(|(id, consumer)| (id, consumer.name()))
    }

    /// The name of the single consumer that receives the messages, if there is one.
    #[must_use]
    pub fn active_name(&self) -> Option<&'a str> {
        let one = match self.tracker.terms.kind() {
            DispatchKind::Failover => {
                self.tracker.members.get(self.tracker.assignment.active()?)?
            }
            DispatchKind::Exclusive => self.tracker.members.iter().next()?.1,
            DispatchKind::Shared | DispatchKind::KeyShared => return None,
        };
        one.is_here().then(|| one.name())
    }

    /// Whether a consumer is a worker's feed.
    #[must_use]
    pub fn is_feed(&self, consumer: u64) -> bool {
        self.tracker.members.is_feed(consumer)
    }

    /// Whether a consumer holds any message.
    #[must_use]
    pub fn holds_any(&self, consumer: u64) -> bool {
        self.tracker.members.get(consumer).is_some_and(|known| !known.held().is_empty())
    }

    /// Whether a consumer has credit left.
    #[must_use]
    pub fn has_credit(&self, consumer: u64) -> bool {
        self.tracker.members.has_credit(consumer)
    }

    /// Whether an attempt of any of these messages has ended without counting, so that a consumer may have seen it.
    #[must_use]
    pub fn has_suspected_poison(&self, delivery: &BatchDelivery<B>) -> bool {
        delivery.runs.iter().any(|run| self.tracker.poison.within(run.0, run.1).next().is_some())
    }

    /// If the consumer must report the start of these messages: the time for which each is to be isolated.
    #[must_use]
    pub fn isolation_ms(&self, delivery: &BatchDelivery<B>) -> Option<u32> {
        self.tracker.poison.isolation_ms(delivery, &self.tracker.terms, &self.tracker.members)
    }

    /// The names of the workers that are stalled by their failures, and do not hang (WK11).
    #[must_use]
    pub fn failing_workers(&self) -> Vec<String> {
        let failing = self.tracker.members.iter().filter(|of| of.1.is_stalled() && !of.1.hangs());
        failing.map(|of| of.1.name().to_owned()).collect()
    }

    /// The number of consumers that have not stopped.
    #[must_use]
    pub fn unstopped(&self) -> u64 {
        self.tracker.members.unstopped() as u64
    }
}
