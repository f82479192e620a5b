//! Validates a consumer's settles, and applies each verb.

use smallvec::SmallVec;

use super::{
    Batch, Change, Core, Decision, Presented, Redelivery, SettleRefused, State, Verb,
    parts::{Consumer, StateRun, What},
};

/// The runs that one settle applies to, in order.
pub(super) type Found = SmallVec<[StateRun; 2]>;

/// The terms on which released messages come again, as in [`Verb::Release`].
#[derive(Clone, Copy)]
pub(super) struct Retry {
    pub(super) delay_ms: Option<u64>,
    pub(super) counts: bool,
    pub(super) backs_off: bool,
}

impl<B: Batch> Core<B> {
    /// Settles messages under a handle whose signature was good: all of them, or none.
    ///
    /// # Errors
    /// [`SettleRefused`].
    pub fn settle(&mut self, who: Presented, verb: Verb) -> Result<Decision, SettleRefused> {
        self.flush();
        self.unawaited.hold_leases(false);
        self.apply_verb(who, verb, false)
    }

    /// `holds`: the record of an accept is held back.
    pub(super) fn apply_verb(
        &mut self,
        who: Presented,
        verb: Verb,
        holds: bool,
    ) -> Result<Decision, SettleRefused> {
        self.begin_settle(who, &verb)?;
        if !who.has_handle() {
            return self.apply_without_handle(who, verb, holds);
        }
        match verb {
            Verb::Accept { runs } => {
                let found = self.found(who, &runs, true)?;
                Ok(self.accept_found(who, &found, holds))
            }
            Verb::UpTo { end } => self.accept_up_to(who, end, holds),
            Verb::Release { runs, delay_ms, counts, reason, backs_off } => {
                self.release(who, &runs, Retry { delay_ms, counts, backs_off }, reason)
            }
            Verb::Requeue { runs, reason } => self.requeue(who, &runs, reason),
            Verb::Reject { runs, reason } => self.reject(who, &runs, reason),
            Verb::Extend { runs, lease_ms } => self.extend(who, &runs, lease_ms),
            Verb::Start { runs, is_isolated } => self.start(who, &runs, is_isolated),
        }
    }

    /// Checks that settles are possible now, and notes that the consumer's handler works.
    pub(super) fn begin_settle(
        &mut self,
        who: Presented,
        verb: &Verb,
    ) -> Result<(), SettleRefused> {
        if self.records.resetting() {
            // A record written after that of the seek would take effect after it, on messages that are about to be revoked.
            return Err(SettleRefused::Seeking);
        }
        let is_stuck = self.members.get(who.consumer).is_some_and(Consumer::has_expired_messages);
        if is_stuck && !matches!(verb, Verb::Extend { .. }) {
            self.change_consumer(who.consumer, Consumer::is_responsive);
        }
        Ok(())
    }

    /// The runs that are held under this handle, in order. If the consumer is `accepting`, messages that it accepted before are
    /// left out; else they are refused.
    pub(super) fn found(
        &self,
        who: Presented,
        runs: &[(u64, u64)],
        accepting: bool,
    ) -> Result<Found, SettleRefused> {
        let mut found = Found::new();
        for (start, end) in runs {
            let mut at = *start;
            while at < *end {
                let accepted = move || self.accepted_until(who, at).filter(|_| accepting);
                match self.offsets.at(at) {
                    Some((_, e, state @ State::Held { by, attempt, .. }))
                        if by == who.consumer && attempt == who.attempt =>
                    {
                        if who.earlier && self.is_in_doubt(by, (at, e.min(*end))) {
                            return Err(SettleRefused::NotHeld(at));
                        }
                        found.push((at, e.min(*end), state));
                        at = e;
                    }
                    Some((_, e, state @ State::Settling { by, attempt, accept: true, .. }))
                        if accepting && by == who.consumer && attempt == who.attempt =>
                    {
                        found.push((at, e.min(*end), state)); // the record of the earlier accept may still fail
                        at = e;
                    }
                    Some((_, _, State::Acked { .. })) if accepting => {
                        return Err(SettleRefused::Conflict(at));
                    }
                    _ if accepted().is_some() => at = accepted().unwrap_or(*end),
                    _ if who.earlier => {
                        let runs = self.claimable(who.consumer, (at, *end), who.attempt);
                        let Some((s, e)) = runs.first().copied().filter(|run| run.0 == at) else {
                            return Err(SettleRefused::NotHeld(at));
                        };
                        found.push((s, e, State::Kept { by: who.consumer, attempt: who.attempt }));
                        at = e;
                    }
                    _ => return Err(SettleRefused::NotHeld(at)),
                }
            }
        }
        found.sort_unstable_by_key(|run| run.0);
        found.dedup_by_key(|run| run.0);
        Ok(found)
    }

    /// The end of the run from this offset on that the consumer accepted before, and that is settled. None: it does not begin
    /// here.
    fn accepted_until(&self, who: Presented, offset: u64) -> Option<u64> {
        let accepted = self.members.accepted_until(who.consumer, offset)?;
        let until = accepted.min(self.offsets.next_unsettled(offset));
        (until > offset).then_some(until)
    }

    /// The settle of these messages is being recorded.
    pub(super) fn begin_settling(&mut self, found: &[StateRun], accept: bool) {
        self.count_settled(found);
        for (start, end, state) in found {
            let (by, attempt, until) = match *state {
                State::Held { by, attempt, until } => (by, attempt, until),
                State::Kept { by, attempt } => (by, attempt, 0),
                State::Settling { .. } => {
                    self.offsets.accepted_again((*start, *end, *state));
                    continue;
                }
                _ => continue,
            };
            self.put(*start, *end, Some(State::Settling { by, attempt, until, accept }));
        }
    }

    pub(super) fn accept_found(
        &mut self,
        who: Presented,
        found: &[StateRun],
        holds: bool,
    ) -> Decision {
        if found.is_empty() {
            return Decision::Now; // all of it was accepted before
        }
        if holds {
            return Decision::Recorded(self.gather_runs(who.consumer, found));
        }
        self.begin_settling(found, true);
        let runs: Vec<(u64, u64)> = found.iter().map(|run| (run.0, run.1)).collect();
        let what = What::Accept { by: who.consumer, runs: runs.clone() };
        Decision::Recorded(self.record(what, Change::Accept(runs)))
    }

    /// Accepts everything below `end` that this consumer holds, also if the last of it was accepted before. Messages that it gave
    /// back, or that others have, stay as they are.
    pub(super) fn accept_up_to(
        &mut self,
        who: Presented,
        end: u64,
        holds: bool,
    ) -> Result<Decision, SettleRefused> {
        if self.terms.is_shared() {
            return Err(SettleRefused::NotInOrder);
        }
        let last = end.saturating_sub(1);
        let from = self.offsets.mark_delete();
        if end <= from {
            let known = who.earlier || self.members.get(who.consumer).is_some();
            let accepted = known || self.accepted_until(who, last).is_some();
            return if accepted { Ok(Decision::Now) } else { Err(SettleRefused::NotHeld(last)) };
        }
        if self.has_pending_acks()
            && let Some(pending) = self.offsets.within(from, end).find(|run| run.2.is_acked())
        {
            return Err(SettleRefused::Conflict(pending.0));
        }
        let given = match self.offsets.state(last) {
            Some(State::Held { by, .. } | State::Settling { by, accept: true, .. }) => {
                by == who.consumer
            }
            _ => {
                let claimable = self.claimable(who.consumer, (last, end), who.attempt);
                who.earlier && !claimable.is_empty()
            }
        };
        if !given && !self.offsets.is_settled(last) {
            return Err(SettleRefused::NotHeld(last));
        }
        let (mut found, mut all) = (Found::new(), true);
        for (start, until, state) in self.offsets.within(from, end) {
            match state {
                State::Held { by, .. } if by == who.consumer => found.push((start, until, state)),
                State::Settling { by, accept: true, .. } if by == who.consumer => {
                    found.push((start, until, state));
                }
                _ => all = false,
            }
        }
        if who.earlier {
            let runs = self.claimable(who.consumer, (from, end), who.attempt);
            let kept = State::Kept { by: who.consumer, attempt: who.attempt };
            found.extend(runs.into_iter().map(|(start, until)| (start, until, kept)));
            found.sort_unstable_by_key(|run| run.0);
        } else if self.offsets.next_fresh(from, end).is_some() {
            all = false;
        }
        if all && !who.earlier {
            if holds {
                return Ok(Decision::Recorded(self.gather_up_to(who.consumer, &found, end)));
            }
            self.begin_settling(&found, true);
            let what = What::UpTo { by: who.consumer, end };
            return Ok(Decision::Recorded(self.record(what, Change::UpTo(end))));
        }
        Ok(self.accept_found(who, &found, holds))
    }

    pub(super) fn release(
        &mut self,
        who: Presented,
        runs: &[(u64, u64)],
        Retry { delay_ms, counts, backs_off }: Retry,
        mut reason: String,
    ) -> Result<Decision, SettleRefused> {
        let total = self.take_failed_batch(who.consumer);
        let found = self.found(who, runs, false)?;
        let policy = self.terms.policy();
        let max = policy.attempts_max;
        let is_last = counts && max > 0 && who.attempt >= max;
        let suspect = if is_last { self.spared_in_batch(&found, total) } else { None };
        if is_last && suspect.is_none() {
            self.check_dead_letter_capacity(&found)?;
            if reason.is_empty() {
                reason.push_str("released, and it was delivered as often as it may be");
            }
            let decision = self.give_up(&found, reason);
            // The consumer does not know that this attempt was the last, and expects the later messages of the key again.
            self.revoke_followers(&found);
            return Ok(decision);
        }
        if counts || !reason.is_empty() {
            found.iter().for_each(|run| self.last_errors.note(run.0, run.1, &reason));
        }
        let policy = if backs_off { policy.or_default_backoff() } else { policy };
        let backoff = if counts { policy.backoff(who.attempt) } else { 0 };
        let due_ms = self.terms.delayed_by(delay_ms.unwrap_or(backoff));
        // On key-shared subscriptions the next owner must know about the release. Otherwise a later message could be claimed there,
        // and processed first.
        if !counts && due_ms == 0 && !self.terms.by_key() {
            for run in &found {
                self.make_ready(*run);
            }
            return Ok(Decision::Now);
        }
        self.begin_settling(&found, false);
        self.revoke_followers(&found);
        let attempt = who.attempt.saturating_add(u32::from(counts && !is_last));
        let items: Vec<Redelivery> = found
            .iter()
            .map(|&(start, end, _)| Redelivery { start, end, attempt, due_ms, suspect })
            .collect();
        Ok(Decision::Recorded(self.record(What::Release(items.clone()), Change::Redeliver(items))))
    }

    fn reject(
        &mut self,
        who: Presented,
        runs: &[(u64, u64)],
        reason: String,
    ) -> Result<Decision, SettleRefused> {
        let found = self.found(who, runs, false)?;
        self.check_dead_letter_capacity(&found)?;
        Ok(self.give_up(&found, reason))
    }

    fn check_dead_letter_capacity(&self, found: &[StateRun]) -> Result<(), SettleRefused> {
        let more: u64 = found.iter().map(|run| run.1 - run.0).sum();
        if self.dead_letters.under_way() + more > self.terms.limits().dead_letters_max as u64 {
            return Err(SettleRefused::TooManyDead);
        }
        Ok(())
    }

    /// Turns these messages into dead letters.
    fn give_up(&mut self, found: &[StateRun], reason: String) -> Decision {
        self.begin_settling(found, false);
        let letters = found.iter().flat_map(|(start, end, state)| {
            let attempt = match state {
                State::Held { attempt, .. } | State::Kept { attempt, .. } => *attempt,
                _ => 1,
            };
            (*start..*end).map(move |offset| (offset, attempt))
        });
        Decision::Recorded(self.decide(letters.collect(), reason, true))
    }

    pub(super) fn extend(
        &mut self,
        who: Presented,
        runs: &[(u64, u64)],
        lease_ms: u64,
    ) -> Result<Decision, SettleRefused> {
        let found = self.found(who, runs, false)?;
        let lease = self.lease_of(who.consumer);
        if lease == 0 && (!who.earlier || self.is_feed(who.consumer)) {
            return Ok(Decision::Now); // the consumer has them as long as it is connected
        }
        let lease_ms = match lease_ms {
            0 if lease == 0 => self.terms.policy().lease_ms,
            0 => lease,
            asked => asked,
        };
        let until = self.terms.lease_end(lease_ms);
        for &(start, end, state) in &found {
            if let State::Held { by, attempt, .. } = state {
                self.put(start, end, Some(State::Held { by, attempt, until }));
                self.log_lease(by, &[(start, end)], attempt, lease_ms);
            }
        }
        Ok(Decision::Now)
    }
}
