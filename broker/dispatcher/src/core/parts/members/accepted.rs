//! Remembers which messages consumers recently accepted, so that an accept that is repeated after a lost answer succeeds. This is
//! also kept for a while after a consumer, such as a caller, has left.

use std::collections::{BTreeMap, VecDeque};

use crate::RangeSet;

/// Runs of accepted offsets that are remembered of one consumer.
const RUNS_MAX: usize = 1_024;
/// Runs that are remembered of all consumers that left.
const LEFT_RUNS_MAX: usize = 16_384;

/// The latest runs that one consumer has accepted, by offset.
#[derive(Clone, Debug, Default)]
pub(super) struct Accepted(RangeSet);

impl Accepted {
    pub(super) fn add(&mut self, runs: &[(u64, u64)]) {
        for (start, end) in runs {
            self.0.insert(*start, *end);
        }
        while self.0.runs() > RUNS_MAX {
            let Some((start, end)) = self.0.iter().next() else { return };
            self.0.remove(start, end);
        }
    }

    /// The first offset at or after this one that was not accepted.
    pub(super) fn until(&self, offset: u64) -> u64 {
        self.0.next_outside(offset)
    }
}

/// The messages accepted by consumers that have left. The consumer that left first is forgotten first.
#[derive(Debug, Default)]
pub(super) struct AcceptedByLeft {
    by: BTreeMap<u64, Accepted>,
    order: VecDeque<u64>,
    runs: usize,
}

impl AcceptedByLeft {
    pub(super) fn of(&self, consumer: u64) -> Option<&Accepted> {
        self.by.get(&consumer)
    }

    pub(super) fn add(&mut self, consumer: u64, runs: &[(u64, u64)]) {
        let mut accepted = self.of(consumer).cloned().unwrap_or_default();
        accepted.add(runs);
        self.keep(consumer, accepted);
    }

    pub(super) fn keep(&mut self, consumer: u64, accepted: Accepted) {
        if accepted.0.is_empty() {
            return;
        }
        self.runs += accepted.0.runs();
        if let Some(before) = self.by.insert(consumer, accepted) {
            self.runs -= before.0.runs();
        } else {
            self.order.push_back(consumer);
        }
        while self.runs > LEFT_RUNS_MAX
            && let Some(first) = self.order.pop_front()
        {
            self.runs -= self.by.remove(&first).map_or(0, |accepted| accepted.0.runs());
        }
    }
}
