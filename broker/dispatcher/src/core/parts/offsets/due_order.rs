//! The order in which a shared subscription delivers its ready messages: by due time.

use crate::{RunMap, sorted::SortedSet};

/// Messages that became due within one step are delivered in offset order. A dispatcher that falls behind can thus put several
/// messages of a batch into one delivery, and catch up.
pub(crate) const DUE_STEP_MS: u64 = 200;

/// Ready offsets by the step in which they came due. Step 0 has those that waited for no time, such as messages that were given back.
#[derive(Debug, Default)]
pub(crate) struct DueOrder {
    steps: RunMap<u64>,
    /// Index: the runs as (step, start, end).
    order: SortedSet<(u64, u64, u64)>,
}

impl DueOrder {
    pub(super) fn add(&mut self, start: u64, end: u64, due_ms: Option<u64>) {
        self.put(start, end, Some(due_ms.map_or(0, |due| due / DUE_STEP_MS + 1)));
    }

    pub(super) fn remove(&mut self, start: u64, end: u64) {
        self.put(start, end, None);
    }

    fn put(&mut self, start: u64, end: u64, step: Option<u64>) {
        let (gone, came) = self.steps.put(start, end, step);
        for (start, end, step) in gone {
            self.order.remove((step, start, end));
        }
        for (start, end, step) in came {
            self.order.insert((step, start, end));
        }
    }

    pub(super) fn runs(&self) -> usize {
        self.order.len()
    }

    /// The step and the offset of the next message below the frontier. Only step 0 reaches beyond the frontier.
    pub(crate) fn first(&self, frontier: u64) -> Option<(u64, u64)> {
        let first = self.order.first().filter(|run| run.1 < frontier);
        first.or_else(|| self.order.iter_from((1, 0, 0)).next()).map(|run| (run.0, run.1))
    }

    /// The next run of this step, from the offset on.
    pub(crate) fn next_run(&self, step: u64, from: u64) -> Option<(u64, u64)> {
        if let Some((_, end, _)) = self.steps.get(from).filter(|run| run.2 == step) {
            return Some((from, end));
        }
        let next = self.order.iter_from((step, from, 0)).next();
        next.filter(|run| run.0 == step).map(|run| (run.1, run.2))
    }
}
