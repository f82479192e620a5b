//! Claims of messages that a consumer received on an earlier stream or from an earlier owner (L4).

use std::collections::BTreeSet;

use super::{Batch, Claimed, Core, State, parts::StateRun};

impl<B: Batch> Core<B> {
    /// Grants a consumer its valid claims, and returns them by attempt. `earlier` is the previous instance with its name.
    ///
    /// A handle of this owner is valid for the messages that its instance still holds, if that has left or is being replaced. A
    /// handle of an earlier owner is valid for claimable messages. On ordered subscriptions neither is valid while another consumer
    /// is active, since that one may hold earlier messages.
    pub(super) fn grant(
        &mut self,
        to: u64,
        earlier: Option<u64>,
        claims: &[Claimed],
    ) -> Vec<(u32, Vec<(u64, u64)>)> {
        self.note_claimed_retries(to, claims);
        let mut granted = Vec::new();
        // A whole batch may have exceeded the limit.
        let mut left = if self.terms.whole_batches() {
            u64::MAX
        } else {
            self.terms.limits().unacked_per_consumer_max
        };
        for claim in claims {
            let (of, attempt) = (claim.presented.consumer, claim.presented.attempt);
            let active = self.assignment.active().filter(|_| !self.terms.is_shared());
            if active.is_some_and(|active| Some(active) != earlier && active != of) {
                continue;
            }
            let may_take = earlier == Some(of)
                || self.members.get(of).is_some_and(|consumer| !consumer.is_here());
            let mut runs = Vec::new();
            for (start, end) in &claim.runs {
                let start = (*start).max(self.offsets.mark_delete());
                let end = (*end).min(self.offsets.end());
                if claim.presented.earlier {
                    runs.extend(self.claimable(to, (start, end), attempt));
                } else if may_take {
                    let held = |state| matches!(state, State::Held { by, attempt: of_run, .. } if by == of && of_run == attempt);
                    let found = self.offsets.runs_where(start, end, held);
                    runs.extend(found.iter().map(|run| (run.0, run.1)));
                }
            }
            // A consumer cannot claim more than it may hold.
            runs.retain_mut(|run| {
                run.1 = run.1.min(run.0.saturating_add(left));
                left -= run.1 - run.0;
                run.0 < run.1
            });
            for (start, end) in &runs {
                let until = self.lease_until(to);
                self.put(*start, *end, Some(State::Held { by: to, attempt, until }));
            }
            if !runs.is_empty() {
                granted.push((attempt, runs));
            }
        }
        granted
    }

    /// Comes before any grant, because the claim of a retry may follow that of the later messages of its key.
    fn note_claimed_retries(&mut self, by: u64, claims: &[Claimed]) {
        for claim in claims.iter().filter(|claim| claim.presented.earlier) {
            let runs =
                claim.runs.iter().copied().filter(|run| run.1 > run.0.max(self.doubts.first()));
            let found = self.states_of(runs);
            for (start, end, state) in found {
                if matches!(state, State::Kept { attempt, .. } if attempt == claim.presented.attempt)
                {
                    self.doubts.on_claimed(by, start, end);
                }
            }
        }
    }

    /// Frees the messages that were kept for a consumer that has resumed without claiming them. It has never seen them.
    pub(super) fn free_kept(&mut self, name: &str) {
        let runs = self.members.take_kept(name);
        for run in self.states_of(runs.into_iter()) {
            if matches!(run.2, State::Kept { by, .. } if self.members.earlier_name(by) == name) {
                self.make_ready(run);
            }
        }
    }

    /// On key-shared subscriptions, the messages that these claims' instances were settling, treated as held by the claimant. It
    /// never learns whether the records fail, and has no handle for the next owner, so it may not continue with the same keys.
    pub(super) fn unanswered(&self, to: u64, claims: &[Claimed]) -> Vec<StateRun> {
        if !self.terms.by_key() || self.members.get(to).is_none_or(|known| known.held().is_empty())
        {
            return Vec::new();
        }
        let of_this_owner = claims.iter().filter(|claim| !claim.presented.earlier);
        let instances: BTreeSet<u64> =
            of_this_owner.map(|claim| claim.presented.consumer).collect();
        let former = instances.into_iter().filter_map(|id| self.members.get(id));
        let former =
            former.filter(|known| !known.is_here() || known.name() == self.members.name_of(to));
        let mut runs = self.states_of(former.flat_map(|known| known.held().iter()));
        runs.retain_mut(|run| {
            let State::Settling { by, .. } = &mut run.2 else { return false };
            *by = to;
            true
        });
        runs
    }

    /// The runs of `[start, end)` for which a handle of an earlier owner is still valid: messages that are not settled, were not
    /// redelivered and do not wait for another attempt. The consumer in the lease record does not matter, because a later first
    /// delivery may not have been recorded (L2). The first consumer that presents a handle gets them.
    pub(super) fn claimable(
        &self,
        by: u64,
        (start, end): (u64, u64),
        attempt: u32,
    ) -> Vec<(u64, u64)> {
        let end = if self.terms.by_key() { end } else { end.min(self.doubts.first()) };
        let end = end.min(self.first_pending_of_others(by));
        if start >= end {
            return Vec::new();
        }
        let stands = |state| match state {
            State::Kept { attempt: kept, .. } => kept == attempt,
            State::Ready { attempt: ready } => ready == attempt,
            _ => false,
        };
        let found = self.offsets.runs_where(start, end, stands);
        let mut runs: Vec<(u64, u64)> = found.iter().map(|run| (run.0, run.1)).collect();
        if attempt == 1 {
            runs.extend(self.offsets.fresh(start, end));
        }
        runs.sort_unstable();
        if !self.terms.by_key() {
            return runs;
        }
        let doubted = self.doubts.among(by, &runs);
        self.keys.claimable(by, runs, &doubted)
    }
}
