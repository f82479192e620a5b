//! Settles that name offsets only. Consumers of whole batches acknowledge messages that an earlier stream, another consumer or an
//! earlier owner delivered, so an accept applies to whatever state they are in by now. An operator skips messages in the same way.

use std::collections::BTreeMap;

use geminga_proto::txn::TxnId;

use super::{
    Batch, Change, Core, Decision, Presented, SettleRefused, State, Verb,
    parts::What,
    settles::{Found, Retry},
};

impl<B: Batch> Core<B> {
    /// Settles these messages at an operator's request, and revokes those that consumers hold. Messages that are pending in a
    /// transaction stay.
    ///
    /// # Errors
    /// [`SettleRefused::Seeking`].
    pub fn skip(&mut self, runs: &[(u64, u64)]) -> Result<Decision, SettleRefused> {
        if self.records.resetting() {
            return Err(SettleRefused::Seeking);
        }
        let found = self.unsettled_in(runs);
        found.iter().for_each(|run| self.tell_revoked(*run));
        Ok(self.accept_anywhere(&found))
    }

    pub(super) fn apply_without_handle(
        &mut self,
        who: Presented,
        verb: Verb,
        holds: bool,
    ) -> Result<Decision, SettleRefused> {
        if let Verb::Release { runs, delay_ms, counts, reason, backs_off } = verb {
            let retry = Retry { delay_ms, counts, backs_off };
            return self.release_held(who.consumer, &runs, retry, &reason);
        }
        let found = self.unsettled_in(&self.runs_of(&verb)?);
        if let Some(pending) = found.iter().find(|run| run.2.is_acked()) {
            return Err(SettleRefused::Conflict(pending.0));
        }
        let is_own = |state| match state {
            State::Held { by, .. } | State::Settling { by, accept: true, .. } => by == who.consumer,
            _ => false,
        };
        if !found.iter().all(|run| is_own(run.2)) {
            return Ok(self.accept_anywhere(&found));
        }
        match (verb, found.last()) {
            (Verb::UpTo { .. }, Some(last)) => self.accept_up_to(who, last.1, holds),
            _ => Ok(self.accept_found(who, &found, holds)),
        }
    }

    /// The runs that an ack in a transaction makes pending, in order. They count as this consumer's from now on.
    pub(super) fn found_without_handle(
        &self,
        txn: TxnId,
        consumer: u64,
        verb: &Verb,
    ) -> Result<Found, SettleRefused> {
        let runs = self.without_repeats(txn, &self.runs_of(verb)?)?;
        // A cumulative ack passes settled messages, but does not end on one.
        let named = match verb {
            Verb::UpTo { end } => self.without_repeats(txn, &[(end.saturating_sub(1), *end)])?,
            _ => runs.clone(),
        };
        for &(start, end) in &named {
            let found = self.unsettled_in(&[(start, end)]);
            let open = found.iter().filter(|run| !is_leaving(run.2));
            let reached = open.fold(start, |at, run| if run.0 == at { run.1 } else { at });
            if reached < end {
                return Err(SettleRefused::Conflict(reached));
            }
        }
        let mut found = Found::new();
        for (start, end, state) in self.unsettled_in(&runs) {
            let kept = |attempt| State::Kept { by: consumer, attempt };
            let state = match state {
                State::Held { by, .. } if by == consumer => state,
                State::Held { attempt, .. }
                | State::Ready { attempt }
                | State::Waiting { attempt, .. }
                | State::Kept { attempt, .. } => kept(attempt),
                State::Acked { .. } => return Err(SettleRefused::Conflict(start)),
                _ if is_leaving(state) => continue,
                _ => return Err(SettleRefused::NotHeld(start)),
            };
            found.push((start, end, state));
        }
        Ok(found)
    }

    fn runs_of(&self, verb: &Verb) -> Result<Vec<(u64, u64)>, SettleRefused> {
        match verb {
            Verb::Accept { runs } => Ok(runs.clone()),
            Verb::UpTo { .. } if self.terms.is_shared() => Err(SettleRefused::NotInOrder),
            Verb::UpTo { end } => Ok(vec![(0, *end)]),
            _ => Err(SettleRefused::NotAnAck),
        }
    }

    /// The unsettled messages of the log within these disjoint runs, in order. Fresh and deferred ones are given as ready.
    fn unsettled_in(&self, runs: &[(u64, u64)]) -> Found {
        let mut found = Found::new();
        for &(start, end) in runs {
            let (start, end) = (start.max(self.offsets.mark_delete()), end.min(self.offsets.end()));
            if start < end {
                found.extend(self.offsets.within(start, end));
                let deferred = self.offsets.deferred().offsets().within(start, end);
                let unseen = self.offsets.fresh(start, end).chain(deferred);
                found.extend(unseen.map(|run| (run.0, run.1, State::Ready { attempt: 1 })));
            }
        }
        found.sort_unstable_by_key(|run| run.0);
        found
    }

    /// Settles messages that need not have a consumer to return to, so a record that fails is tried again.
    fn accept_anywhere(&mut self, found: &Found) -> Decision {
        let open = found
            .iter()
            .filter(|run| !matches!(run.2, State::Acked { .. } | State::Dead | State::Dropped));
        let runs: Vec<(u64, u64)> = open.map(|run| (run.0, run.1)).collect();
        self.flush();
        runs.iter().for_each(|run| self.put(run.0, run.1, Some(State::Gone)));
        let mut decision = Decision::Now;
        for runs in runs.chunks(self.records.runs_max()) {
            let id = self.record(What::Gone(runs.to_vec()), Change::Accept(runs.to_vec()));
            decision = Decision::Recorded(id);
        }
        decision
    }

    /// Releases those of these messages that the consumer holds.
    fn release_held(
        &mut self,
        consumer: u64,
        runs: &[(u64, u64)],
        retry: Retry,
        reason: &str,
    ) -> Result<Decision, SettleRefused> {
        let mut by_attempt: BTreeMap<u32, Vec<(u64, u64)>> = BTreeMap::new();
        if let Some(known) = self.members.get(consumer) {
            let held = runs.iter().flat_map(|run| known.held().within(run.0, run.1));
            for (start, end, state) in self.states_of(held) {
                if let State::Held { attempt, .. } = state {
                    by_attempt.entry(attempt).or_default().push((start, end));
                }
            }
        }
        let mut decision = Decision::Now;
        for (attempt, runs) in by_attempt {
            let who = Presented { consumer, attempt, earlier: false };
            for runs in runs.chunks(self.records.runs_max()) {
                decision = self.release(who, runs, retry, reason.to_owned())?;
            }
        }
        Ok(decision)
    }
}

/// Whether the message is about to be settled.
fn is_leaving(state: State) -> bool {
    matches!(
        state,
        State::Settling { accept: true, .. } | State::Gone | State::Dead | State::Dropped
    )
}
