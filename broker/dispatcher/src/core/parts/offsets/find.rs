//! Queries about offsets.

use super::{OffsetStates, StateRun, deferred::DeferredMessages, due_order::DueOrder};
use crate::{
    DispatchKind,
    core::{
        attempts::handles::FoundRuns,
        parts::{DispatchTerms, MessageState, READ_AHEAD_MS},
    },
    sorted::SortedSet,
};

/// The maximum number of runs that one read for redeliveries and timers looks for.
const NEEDED_RUNS_MAX: usize = 1_024;

/// A place in the order of timers.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimerPosition {
    pub due: u64,
    pub start: u64,
}

impl OffsetStates {
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    pub(crate) fn mark_delete(&self) -> u64 {
        self.mark_delete
    }

    pub(crate) fn frontier(&self) -> u64 {
        self.frontier
    }

    /// Messages that are not settled.
    pub(crate) fn backlog(&self) -> u64 {
        self.end.saturating_sub(self.mark_delete).saturating_sub(self.settled.len())
    }

    /// The number of later messages that are not settled.
    pub(crate) fn unsettled_after(&self, offset: u64) -> u64 {
        let from = (offset + 1).min(self.end);
        self.end - from - self.settled.count(from, self.end)
    }

    /// The first offset of each run that waits for its next attempt, the earliest due first.
    pub(crate) fn paused(&self) -> impl Iterator<Item = u64> + '_ {
        self.pauses.iter().map(|pause| pause.1)
    }

    /// The run of one state that the offset is in.
    pub(crate) fn at(&self, offset: u64) -> Option<StateRun> {
        self.states.get(offset)
    }

    pub(crate) fn state(&self, offset: u64) -> Option<MessageState> {
        self.states.get(offset).map(|run| run.2)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = StateRun> + '_ {
        self.states.iter()
    }

    pub(crate) fn within(&self, start: u64, end: u64) -> impl Iterator<Item = StateRun> + '_ {
        self.states.within(start, end)
    }

    /// The runs of `[start, end)` whose state matches.
    pub(crate) fn runs_where(
        &self,
        start: u64,
        end: u64,
        matches: impl Fn(MessageState) -> bool,
    ) -> Vec<StateRun> {
        self.states.within(start, end).filter(|run| matches(run.2)).collect()
    }

    pub(crate) fn is_settled(&self, offset: u64) -> bool {
        offset < self.mark_delete || self.settled.contains(offset)
    }

    /// The first offset at or after this one that is not settled.
    pub(crate) fn next_unsettled(&self, offset: u64) -> u64 {
        self.settled.next_outside(offset).max(self.mark_delete)
    }

    /// The first run of fresh offsets in `[at, end)`.
    pub(crate) fn next_fresh(&self, mut at: u64, end: u64) -> Option<(u64, u64)> {
        while at < end {
            at = self.settled.next_outside(at);
            let deferred = Some(self.deferred.offsets()).filter(|offsets| !offsets.is_empty());
            let deferred = deferred.and_then(|offsets| offsets.within(at, end).next());
            // At the tail of the log no offset has a state.
            let states = Some(&self.states).filter(|states| at < states.end());
            match (states.and_then(|states| states.get(at)), deferred) {
                (Some(run), _) => at = run.1,
                (None, Some(run)) if run.0 == at => at = run.1,
                (None, _) => {
                    let settled = self.settled.next_inside(at).unwrap_or(end);
                    let state = states.and_then(|states| states.next(at)).map_or(end, |run| run.0);
                    let until = settled.min(state).min(deferred.map_or(end, |run| run.0)).min(end);
                    return (at < until).then_some((at, until));
                }
            }
        }
        None
    }

    /// The runs of fresh offsets in `[at, end)`.
    pub(crate) fn fresh(&self, at: u64, end: u64) -> impl Iterator<Item = (u64, u64)> + '_ {
        std::iter::successors(self.next_fresh(at, end), move |run| self.next_fresh(run.1, end))
    }

    /// The number of fresh offsets from `at` on. `at` is at or after the frontier.
    pub(crate) fn count_fresh(&self, at: u64) -> u64 {
        let settled = self.settled.count(at, self.end);
        let with_state = self.states.within(at, self.end).map(|run| run.1 - run.0);
        self.end.saturating_sub(at).saturating_sub(settled + with_state.sum::<u64>())
    }

    pub(crate) fn deferred(&self) -> &DeferredMessages {
        &self.deferred
    }

    pub(crate) fn due_order(&self) -> &DueOrder {
        &self.due_order
    }

    /// The number of ready messages.
    pub(crate) fn ready(&self) -> u64 {
        self.ready.len()
    }

    /// The first ready offset that has no fresh offset before it.
    pub(crate) fn first_ready(&self) -> Option<u64> {
        self.next_ready(self.mark_delete).filter(|at| *at < self.frontier)
    }

    /// The first ready offset at or after this one.
    pub(crate) fn next_ready(&self, offset: u64) -> Option<u64> {
        self.ready.next_inside(offset)
    }

    /// The offset after the last ready one below `end`.
    pub(crate) fn ready_end_below(&self, end: u64) -> u64 {
        self.ready.end_below(end)
    }

    /// With ordered delivery, the offset from which nothing is delivered.
    pub(crate) fn barrier(&self) -> u64 {
        self.barriers.next_inside(self.mark_delete).unwrap_or(u64::MAX)
    }

    /// Whether, with ordered delivery, a waiting message precedes all deliverable ones.
    pub(crate) fn barrier_comes_first(&self) -> bool {
        self.barrier() <= self.first_ready().unwrap_or(self.frontier)
    }

    /// Whether the limit on out-of-order messages is reached.
    pub(crate) fn full(&self, parked_max: u64) -> bool {
        // Delayed messages use at most half of the capacity; further ones are deferred.
        let parked = match self.kind {
            DispatchKind::Shared => self.timers() / 2,
            DispatchKind::KeyShared => (self.timers() / 2).max(self.ready()),
            DispatchKind::Exclusive | DispatchKind::Failover => self.counts.parked,
        };
        parked.max(self.cursor_pending_runs as u64) >= parked_max
            || self.cursor_is_full()
            || self.retries_are_full()
    }

    /// The runs whose attempts ended, or the paused messages where each has its key in memory.
    pub(crate) fn retries(&self) -> u64 {
        let with_key = if self.kind == DispatchKind::KeyShared { self.counts.paused } else { 0 };
        with_key.max(self.cursor_pending_runs as u64)
    }

    pub(crate) fn retries_are_full(&self) -> bool {
        self.retries() >= self.retries_max
    }

    /// Whether the cursor has reached its limit of runs.
    fn cursor_is_full(&self) -> bool {
        self.settled.runs().max(self.cursor_pending_runs) >= self.cursor_runs_max
    }

    /// Whether the cursor can take this many further runs of settled messages.
    pub(crate) fn cursor_has_space_for(&self, runs: u64) -> bool {
        (self.settled.runs() as u64).saturating_add(runs) < self.cursor_runs_max as u64
    }

    /// The offset from which no fresh message is delivered. With ordered delivery, waiting messages come first. At the limit on
    /// out-of-order messages, nothing after the last of them is scanned; a fresh offset before their last run does not add to them.
    pub(crate) fn fresh_until(&self, parked_max: u64, cuts: &[(u64, u64)]) -> u64 {
        let settled = || match self.settled.last() {
            // The backlog before a cut is no hole that waits to be filled.
            Some(last) if cuts.contains(&last) => {
                let from = self.settled.next_outside(self.frontier);
                let next = self.settled.within(from, u64::MAX).find(|run| !cuts.contains(run));
                next.map_or(self.mark_delete + 1, |run| run.0)
            }
            last => last.map_or(0, |run| run.0),
        };
        let known = || self.states.end().max(settled());
        self.barrier().min(if self.full(parked_max) { known() } else { u64::MAX })
    }

    /// The number of messages that consumers hold, or whose settlement is in progress.
    pub(crate) fn unacked(&self) -> u64 {
        self.counts.unacked
    }

    /// The number of messages that may be delivered when at most `limit` may be unacked. If that is zero and the cursor accepts no
    /// further run, the first unsettled message may still be delivered: the others cannot be settled before it, and it adds no run.
    pub(crate) fn unacked_left(&self, limit: u64) -> u64 {
        let left = limit.saturating_sub(self.counts.unacked);
        let first = || self.state(self.mark_delete);
        let owed = left == 0
            && self.cursor_is_full()
            && matches!(first(), None | Some(MessageState::Ready { .. }))
            && !self.deferred.offsets().contains(self.mark_delete);
        left.max(u64::from(owed))
    }

    pub(crate) fn any_ending(&self) -> bool {
        self.counts.ending > 0
    }

    /// Messages that wait for a time.
    pub(crate) fn waiting(&self) -> u64 {
        self.counts.parked.saturating_sub(self.ready.len()) + self.deferred.offsets().len()
    }

    /// The timers in memory: one for each run that waits, or for each message where its key is kept too.
    pub(crate) fn timers(&self) -> u64 {
        match self.kind {
            DispatchKind::KeyShared => self.counts.parked.saturating_sub(self.ready()),
            _ => (self.delays.len() + self.pauses.len()) as u64,
        }
    }

    /// The ready messages of a shared or key-shared subscription, counted like [`Self::timers`]: each takes as much memory.
    pub(crate) fn fired_timers(&self) -> u64 {
        match self.kind {
            DispatchKind::KeyShared => self.ready(),
            _ => self.due_order.runs() as u64,
        }
    }

    /// The delayed run that is due last, as (due, start, end), if it is below the frontier. Only there can it be deferred.
    pub(crate) fn most_distant(&self) -> Option<(u64, u64, u64)> {
        self.delays.last().filter(|timer| timer.2 <= self.frontier)
    }

    fn first_timer(&self) -> Option<(u64, u64, u64)> {
        self.delays.first().into_iter().chain(self.pauses.first()).min()
    }

    /// When the next run that waits is due, or deferred messages are to be read.
    pub(crate) fn next_due(&self) -> Option<u64> {
        self.first_timer().map(|timer| timer.0).into_iter().chain(self.deferred.next_time()).min()
    }

    /// A waiting run whose due time has come.
    pub(crate) fn first_due(&self, now_ms: u64) -> Option<StateRun> {
        let (_, start, end) = self.first_timer().filter(|timer| timer.0 <= now_ms)?;
        Some((start, end, self.state(start)?))
    }

    /// The first timer of a delivery time after this position.
    pub(crate) fn delay_after(&self, after: TimerPosition) -> Option<TimerPosition> {
        timers_after(&self.delays, after).next().map(|(due, start, _)| TimerPosition { due, start })
    }

    /// The delayed runs after this position, earliest due first: (due, start, end, attempt).
    pub(crate) fn delayed(
        &self,
        after: TimerPosition,
    ) -> impl Iterator<Item = (u64, u64, u64, u32)> + '_ {
        let mut delays = timers_after(&self.delays, after).peekable();
        let mut pauses = timers_after(&self.pauses, after).peekable();
        let all = std::iter::from_fn(move || {
            let earlier = pauses.next_if(|pause| delays.peek().is_none_or(|delay| pause < delay));
            earlier.or_else(|| delays.next())
        });
        all.filter_map(|(due, start, end)| match self.state(start) {
            Some(MessageState::Waiting { attempt, .. }) => Some((due, start, end, attempt)),
            _ => None,
        })
    }

    /// Ranges that cover all deferred messages, and no message with its own timer.
    pub(crate) fn deferred_ranges(&self) -> Vec<(u64, u64)> {
        let range_from = |at: u64| {
            let start = self.deferred.offsets().next_inside(at)?;
            let timed =
                self.states.within(start, self.frontier).find(|run| run.2.timer().is_some());
            Some((start, timed.map_or(self.frontier, |run| run.0).max(start + 1)))
        };
        std::iter::successors(range_from(0), |range| range_from(range.1)).collect()
    }

    pub(crate) fn first_lease_end(&self) -> Option<u64> {
        self.leases.first().map(|lease| lease.0)
    }

    /// The runs whose lease is over, by offset.
    pub(crate) fn leases_over(&self, now_ms: u64) -> Vec<StateRun> {
        let over = self.leases.iter().take_while(|lease| lease.0 <= now_ms);
        let mut runs: Vec<StateRun> =
            over.filter_map(|(_, start, end)| Some((start, end, self.state(start)?))).collect();
        runs.sort_unstable_by_key(|run| run.0);
        runs
    }

    /// See [`TimersView::in_use`](crate::TimersView::in_use).
    pub(crate) fn timers_in_use(&self) -> u64 {
        self.timers() + self.fired_timers()
    }

    /// A run that begins at the first fresh offset of `[from, until)`, and is as long as there are such offsets.
    pub(crate) fn fresh_as_one_run(&self, from: u64, until: u64) -> Option<(u64, u64)> {
        let (first, _) = self.next_fresh(from, until)?;
        Some((first, first + self.count_fresh(first) - self.count_fresh(until)))
    }

    /// The states within these runs.
    pub(crate) fn states_of(&self, runs: impl Iterator<Item = (u64, u64)>) -> Vec<StateRun> {
        runs.flat_map(|(start, end)| self.within(start, end)).collect()
    }

    /// The acked messages within these runs, in order.
    pub(crate) fn acked_within(&self, runs: impl Iterator<Item = (u64, u64)>) -> Vec<StateRun> {
        let mut acked = self.states_of(runs);
        acked.retain(|run| run.2.is_acked());
        acked.sort_unstable_by_key(|run| run.0);
        acked
    }

    /// See [`BacklogView::needed`](crate::BacklogView::needed).
    pub(crate) fn needed(&self, from: u64, until: u64, terms: &DispatchTerms) -> Vec<(u64, u64)> {
        let soon = terms.now().saturating_add(READ_AHEAD_MS);
        let parked = self.within(from, until).filter(|run| match run.2 {
            MessageState::Waiting { due, given, .. } => given && due <= soon,
            state => state.is_ready(),
        });
        let mut runs: Vec<_> = parked.map(|run| (run.0, run.1)).take(NEEDED_RUNS_MAX).collect();
        runs.extend(self.deferred().unread(from, until).take(NEEDED_RUNS_MAX));
        runs.sort_unstable();
        runs.truncate(NEEDED_RUNS_MAX);
        runs
    }

    /// See [`TimersView::indistinct`](crate::TimersView::indistinct).
    pub(crate) fn indistinct(&self) -> Vec<(u64, u64)> {
        let mut runs = self.deferred_ranges();
        let mut at = self.frontier();
        // Urgent messages get their timers ahead of the frontier.
        let has_timer = |state| matches!(state, MessageState::Waiting { given: true, .. });
        for (start, end, _) in self.runs_where(at, u64::MAX, has_timer) {
            runs.extend((at < start).then_some((at, start)));
            at = end;
        }
        runs.push((at, u64::MAX));
        runs
    }

    /// The unsettled messages of the log within these disjoint runs, in order. Fresh and deferred ones are given as ready.
    pub(crate) fn unsettled_in(&self, runs: &[(u64, u64)]) -> FoundRuns {
        let mut found = FoundRuns::new();
        for &(start, end) in runs {
            let (start, end) = (start.max(self.mark_delete()), end.min(self.end()));
            if start < end {
                found.extend(self.within(start, end));
                let deferred = self.deferred().offsets().within(start, end);
                let unseen = self.fresh(start, end).chain(deferred);
                found.extend(unseen.map(|run| (run.0, run.1, MessageState::Ready { attempt: 1 })));
            }
        }
        found.sort_unstable_by_key(|run| run.0);
        found
    }
}

fn timers_after(
    timers: &SortedSet<(u64, u64, u64)>,
    TimerPosition { due, start }: TimerPosition,
) -> impl Iterator<Item = (u64, u64, u64)> {
    // No run ends there, so this leaves out the timer at the position itself.
    timers.iter_from((due, start, u64::MAX))
}
