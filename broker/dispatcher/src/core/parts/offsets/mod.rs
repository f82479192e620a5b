//! The state of each offset, and everything that is derived from it.

mod changes;
mod deferred;
pub(crate) mod due_order;
mod find;
mod repeats;
mod unheld;

use std::ops::Range;

use geminga_proto::offset_set::OffsetSet;

pub use self::find::TimerPosition;
use self::{deferred::DeferredMessages, due_order::DueOrder};
pub(crate) use self::{deferred::ReadTimes, unheld::UnheldRun};
use super::MessageState;
use crate::{DispatchKind, RangeSet, Run, RunMap, runs::Runs, sorted::SortedSet};

/// Half-open offsets with their state.
pub(crate) type StateRun = Run<MessageState>;

/// The state of each offset. Every offset below `end` is settled, has a state, is deferred, or is fresh, which means that dispatch
/// has never reached it.
///
/// The indexes and counts are derived from the states. Only `OffsetStates::put` changes a state, and it updates them too. It is private
/// to this folder, where `DeliveryTracker::put` also updates the other parts.
#[derive(Debug)]
pub(crate) struct OffsetStates {
    kind: DispatchKind,
    /// Everything below is confirmed.
    end: u64,
    /// Everything below is settled.
    mark_delete: u64,
    /// Settled offsets at or above mark-delete.
    settled: OffsetSet,
    /// No offset below is fresh.
    frontier: u64,
    states: RunMap<MessageState>,
    deferred: DeferredMessages,

    /// Index: ready offsets.
    ready: RangeSet,
    /// Index, shared subscriptions only: ready offsets by due time.
    due_order: DueOrder,
    /// Index: runs that wait for their own delivery time, as (due, start, end).
    delays: SortedSet<(u64, u64, u64)>,
    /// Index: the same for runs that wait for the end of a pause.
    pauses: SortedSet<(u64, u64, u64)>,
    /// Index: runs with a lease, as (end of the lease, start, end).
    leases: SortedSet<(u64, u64, u64)>,
    /// Index, for ordered delivery only: offsets that cannot be delivered yet, and block all later ones.
    barriers: RangeSet,
    counts: Counts,

    /// For settling offsets, the number of records beyond the first that accept them.
    repeats: RunMap<u32>,
    /// Runs of settled messages, and of ended attempts, that the cursor may have.
    cursor_runs_max: usize,
    /// Runs of ended attempts that the cursor has.
    cursor_pending_runs: usize,
    /// The limit on [`Self::retries`].
    retries_max: u64,
}

/// The number of messages in each state.
#[derive(Debug, Default)]
struct Counts {
    /// Waiting or ready.
    parked: u64,
    undecided: u64,
    dropped: u64,
    /// In any other state: with a consumer, or on the way out.
    unacked: u64,
    /// The number of messages, in any state, whose attempt is ending.
    ending: u64,
    /// The parked messages that wait for the end of a pause.
    paused: u64,
}

impl Counts {
    fn of(&mut self, state: MessageState) -> &mut u64 {
        match state {
            MessageState::Undecided => &mut self.undecided,
            MessageState::Dropped => &mut self.dropped,
            _ if state.is_parked() => &mut self.parked,
            _ => &mut self.unacked,
        }
    }
}

/// Offsets whose state changed. Only [`OffsetStates`] creates this value, and other parts use it to update what they derive from states.
#[derive(Debug)]
pub(crate) struct StateChange {
    start: u64,
    end: u64,
    /// The states before the change, where there were any.
    before: Runs<MessageState>,
    state: Option<MessageState>,
    orphaned: bool,
}

impl StateChange {
    pub(crate) fn run(&self) -> (u64, u64) {
        (self.start, self.end)
    }

    pub(crate) fn before(&self) -> &[StateRun] {
        &self.before
    }

    /// None: settled, or fresh.
    pub(crate) fn state(&self) -> Option<MessageState> {
        self.state
    }

    /// Whether the consumer whose settle is being recorded has left. If the record fails the messages are delivered again.
    pub(crate) fn orphaned(&self) -> bool {
        self.orphaned
    }
}

impl OffsetStates {
    pub(crate) fn new(
        kind: DispatchKind,
        Range { start: mark_delete, end }: Range<u64>,
        settled: OffsetSet,
    ) -> Self {
        Self {
            kind,
            end,
            mark_delete,
            settled,
            frontier: mark_delete,
            states: RunMap::default(),
            deferred: DeferredMessages::default(),
            ready: RangeSet::default(),
            due_order: DueOrder::default(),
            delays: SortedSet::default(),
            pauses: SortedSet::default(),
            leases: SortedSet::default(),
            barriers: RangeSet::default(),
            counts: Counts::default(),
            repeats: RunMap::default(),
            cursor_runs_max: usize::MAX,
            cursor_pending_runs: 0,
            retries_max: u64::MAX,
        }
    }

    pub(crate) fn log_ends_at(&mut self, end: u64) {
        self.end = self.end.max(end);
    }

    pub(crate) fn cursor_takes(&mut self, runs: usize) {
        self.cursor_runs_max = runs.max(1);
    }

    pub(crate) fn set_retries_max(&mut self, retries_max: u64) {
        self.retries_max = retries_max.max(1);
    }

    pub(crate) fn cursor_has_pending(&mut self, runs: usize) {
        self.cursor_pending_runs = runs;
    }

    /// Advances the frontier to this offset, below which everything has been scanned. The frontier never moves back.
    pub(crate) fn advance_frontier(&mut self, offset: u64) {
        self.frontier = self.frontier.max(offset);
    }

    /// Advances the frontier past settled offsets.
    pub(crate) fn skip_settled(&mut self) {
        if self.frontier < self.end {
            self.frontier = self.settled.next_outside(self.frontier);
        }
    }

    /// Advances the frontier past offsets that are settled or have a state, up to the first fresh offset.
    pub(crate) fn skip_known(&mut self) {
        self.skip_settled();
        while let Some((_, end, _)) = self.states.get(self.frontier) {
            self.frontier = end;
            self.skip_settled();
        }
    }

    /// With ordered delivery, blocks all messages after these offsets until their state changes.
    pub(crate) fn hold_back_behind(&mut self, start: u64, end: u64) {
        self.barriers.insert(start, end);
    }

    pub(crate) fn deferred_mut(&mut self) -> &mut DeferredMessages {
        &mut self.deferred
    }

    /// Moves the frontier to `until`, and defers the unsettled messages on the way. None of them has a state.
    pub(crate) fn defer_fresh(&mut self, until: u64, times: ReadTimes) {
        self.deferred.extend(self.settled.gaps(self.frontier, until));
        self.deferred.read_at(self.frontier, until, times);
        self.frontier = until;
    }

    fn put(
        &mut self,
        start: u64,
        end: u64,
        state: Option<MessageState>,
        orphaned: bool,
    ) -> StateChange {
        if !self.repeats.is_empty() && !matches!(state, Some(MessageState::Settling { .. })) {
            self.repeats.put(start, end, None);
        }
        let (mut before, came) = self.states.put(start, end, state);
        for (s, e, run) in &before {
            if let Some(due) = run.timer() {
                self.timers_of(*run).remove((due, *s, *e));
            }
            if let Some(until) = run.lease_end() {
                self.leases.remove((until, *s, *e));
            }
        }
        for &(s, e, run) in &came {
            if let Some(due) = run.timer() {
                self.timers_of(run).insert((due, s, e));
            }
            if let Some(until) = run.lease_end() {
                self.leases.insert((until, s, e));
            }
        }
        before.retain_mut(|run| {
            (run.0, run.1) = (run.0.max(start), run.1.min(end));
            run.0 < run.1
        });
        // An offset that had a state was not deferred.
        if before.iter().map(|run| run.1 - run.0).sum::<u64>() < end.saturating_sub(start) {
            self.deferred.remove(start, end);
        }
        before.iter().for_each(|run| self.leave(*run));
        if let Some(state) = state {
            self.enter((start, end, state), orphaned);
            if state.is_ready() && self.kind == DispatchKind::Shared {
                let due = before.first().and_then(|run| run.2.timer());
                self.due_order.add(start, end, due.filter(|_| end <= self.frontier));
            }
        }
        StateChange { start, end, before, state, orphaned }
    }

    fn timers_of(&mut self, waiting: MessageState) -> &mut SortedSet<(u64, u64, u64)> {
        match waiting {
            MessageState::Waiting { given: true, .. } => &mut self.delays,
            _ => &mut self.pauses,
        }
    }

    fn leave(&mut self, (start, end, old): StateRun) {
        *self.counts.of(old) -= end - start;
        if matches!(old, MessageState::Waiting { given: false, .. }) {
            self.counts.paused -= end - start;
        }
        if old.is_ending() {
            self.counts.ending -= end - start;
        }
        match old {
            MessageState::Ready { .. } => {
                self.ready.remove(start, end);
                self.due_order.remove(start, end);
            }
            MessageState::Waiting { .. }
            | MessageState::Ending { .. }
            | MessageState::Settling { .. }
            | MessageState::Acked { .. } => {
                self.barriers.remove(start, end);
            }
            _ => {}
        }
    }

    fn enter(&mut self, (start, end, new): StateRun, orphaned: bool) {
        *self.counts.of(new) += end - start;
        if matches!(new, MessageState::Waiting { given: false, .. }) {
            self.counts.paused += end - start;
        }
        if new.is_ending() {
            self.counts.ending += end - start;
        }
        if new.is_ready() {
            self.ready.insert(start, end);
        }
        // The settle of a consumer that left may fail, and then its messages come first.
        let holds_back =
            matches!(new, MessageState::Waiting { .. } | MessageState::Acked { blocks: true, .. })
                || new.is_ending()
                || orphaned;
        if !self.kind.is_shared() && holds_back {
            self.barriers.insert(start, end);
        }
    }
}
