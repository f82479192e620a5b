//! Messages that were held when a consumer was lost or a lease ended (L7).

use std::collections::{BTreeMap, BTreeSet};

use super::trial::Trial;
use crate::{Run, RunMap, Suspect};

/// Trials and the time to a crash are in memory only. They are kept for this long after a loss, for a worker that is slow to
/// restart.
const KEPT_MS: u64 = 3_600_000;

/// The reported start of a suspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Start {
    /// The end of its isolation; 0: it has none.
    pub(crate) isolated_until: u64,
    /// Its consumer was lost, and had started no other message of the segment after it.
    pub(crate) is_last: bool,
}

/// The suspects that are not settled, as their last durable records say.
#[derive(Debug, Default)]
pub(crate) struct Suspects {
    known: RunMap<Suspect>,
    trials: BTreeMap<u64, Trial>,
    /// The longest timeout of a lot that a late crash has asked for.
    late_crash_ms: u64,
    kept_until: u64,
    /// Held suspects whose start was reported. In memory only: a new owner does
    /// not count the loss of a message that was started under the previous one.
    started: RunMap<Start>,
    /// Consumers that get nothing, so that one of them can take the next suspect.
    draining: BTreeSet<u64>,
}

impl Suspects {
    pub(crate) fn at(&self, offset: u64) -> Option<Suspect> {
        self.known.get(offset).map(|run| run.2)
    }

    pub(crate) fn within(&self, start: u64, end: u64) -> impl Iterator<Item = Run<Suspect>> + '_ {
        self.known.within(start, end)
    }

    /// The losses of the message at `start`, and the end of the run that has the same ones.
    pub(crate) fn run_from(&self, start: u64) -> (u64, Suspect) {
        match self.known.next(start) {
            Some((first, end, suspect)) if first <= start => (end, suspect),
            next => (next.map_or(u64::MAX, |run| run.0), Suspect::default()),
        }
    }

    pub(crate) fn set(&mut self, start: u64, end: u64, suspect: Option<Suspect>) {
        if suspect.is_some() {
            self.known.put(start, end, suspect);
            self.trials.range_mut(start..end).for_each(|(_, trial)| trial.delivery_ended());
        } else if !self.known.is_empty() || !self.trials.is_empty() {
            self.known.put(start, end, None);
            while let Some((&offset, _)) = self.trials.range(start..end).next() {
                self.trials.remove(&offset);
            }
            if self.known.is_empty() {
                (self.late_crash_ms, self.kept_until) = (0, 0);
            }
        }
    }

    pub(crate) fn start(&mut self, start: u64, end: u64, isolated_until: u64) {
        self.started.put(start, end, Some(Start { isolated_until, is_last: false }));
    }

    pub(crate) fn was_started_last(&mut self, offset: u64) {
        if let Some((_, _, start)) = self.started.get(offset) {
            self.started.put(offset, offset + 1, Some(Start { is_last: true, ..start }));
        }
    }

    /// No consumer holds these messages any more.
    pub(super) fn forget_starts(&mut self, start: u64, end: u64) {
        if !self.started.is_empty() {
            self.started.put(start, end, None);
        }
    }

    /// The start of the message at `start`, if it was reported, and the end of the run that has the same.
    pub(crate) fn started_from(&self, start: u64) -> (u64, Option<Start>) {
        match self.started.next(start) {
            Some((first, end, started)) if first <= start => (end, Some(started)),
            next => (next.map_or(u64::MAX, |run| run.0), None),
        }
    }

    pub(crate) fn trial(&mut self, offset: u64) -> Option<&mut Trial> {
        self.trials.get_mut(&offset)
    }

    /// The trial of a message that is lost alone now; it begins with the first such loss.
    pub(crate) fn open_trial(&mut self, offset: u64, now_ms: u64) -> &mut Trial {
        self.kept_until = now_ms.saturating_add(KEPT_MS);
        self.trials.entry(offset).or_default()
    }

    pub(crate) fn cancel_pauses(&mut self, consumer: u64) {
        self.trials.values_mut().for_each(|trial| trial.cancel_pause(consumer));
    }

    pub(crate) fn late_crash_ms(&self) -> u64 {
        self.late_crash_ms
    }

    /// Records that a consumer was lost after its lot had timed out. `timeout_ms` would have been long enough.
    pub(crate) fn crashed_late(&mut self, timeout_ms: u64, now_ms: u64) {
        self.late_crash_ms = self.late_crash_ms.max(timeout_ms);
        self.kept_until = now_ms.saturating_add(KEPT_MS);
    }

    /// Whether stopping the dispatcher would lose evidence.
    pub(crate) fn are_kept(&self, now_ms: u64) -> bool {
        now_ms < self.kept_until
    }

    pub(super) fn move_time(&mut self, moved: impl Fn(u64) -> u64) {
        self.trials.values_mut().for_each(|trial| trial.move_time(&moved));
        let isolated: Vec<_> = self.started.iter().filter(|run| run.2.isolated_until > 0).collect();
        for (start, end, started) in isolated {
            self.start(start, end, moved(started.isolated_until));
        }
    }

    pub(crate) fn set_draining(&mut self, consumer: u64, draining: bool) {
        if draining {
            self.draining.insert(consumer);
        } else {
            self.draining.remove(&consumer);
        }
    }

    pub(crate) fn take_draining(&mut self) -> Option<u64> {
        self.draining.pop_first()
    }
}
