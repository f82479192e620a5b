//! The messages for which a handle is valid.

use std::{collections::BTreeSet, ops::Range};

use geminga_proto::txn::TxnId;
use smallvec::SmallVec;

use crate::{
    ClaimedMessages, DispatchBatch, PresentedHandle, SettleRefused, SettleVerb,
    core::{
        parts::{DoubtedClaims, MessageState, RecordsInFlight, StateRun},
        tracker::DeliveryTracker,
    },
};

/// The runs that one settle applies to, in order.
pub(crate) type FoundRuns = SmallVec<StateRun, 2>;

/// A read-only view that finds the messages of a settle or a claim, or the reason to refuse it.
pub(crate) struct HandleChecker<'a, B> {
    tracker: &'a DeliveryTracker<B>,
    doubts: &'a DoubtedClaims,
}

impl<'a, B> HandleChecker<'a, B> {
    pub(super) fn new(tracker: &'a DeliveryTracker<B>, doubts: &'a DoubtedClaims) -> Self {
        Self { tracker, doubts }
    }
}

impl<B: DispatchBatch> HandleChecker<'_, B> {
    /// On key-shared subscriptions, the messages that these claims' instances were settling, treated as held by the claimant. It
    /// never learns whether the records fail, and has no handle for the next owner, so it may not continue with the same keys.
    pub(crate) fn unanswered(&self, to: u64, claims: &[ClaimedMessages]) -> Vec<StateRun> {
        if !self.tracker.terms.by_key()
            || self.tracker.members.get(to).is_none_or(|known| known.held().is_empty())
        {
            return Vec::new();
        }
        let of_this_owner = claims.iter().filter(|claim| !claim.presented.earlier);
        let instances: BTreeSet<u64> =
            of_this_owner.map(|claim| claim.presented.consumer).collect();
        let former = instances.into_iter().filter_map(|id| self.tracker.members.get(id));
        let former = former
            .filter(|known| !known.is_here() || known.name() == self.tracker.members.name_of(to));
        let mut runs = self.tracker.offsets.states_of(former.flat_map(|known| known.held().iter()));
        runs.retain_mut(|run| {
            let MessageState::Settling { by, .. } = &mut run.2 else { return false };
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
        Range { start, end }: Range<u64>,
        attempt: u32,
    ) -> Vec<(u64, u64)> {
        let end = if self.tracker.terms.by_key() { end } else { end.min(self.doubts.first()) };
        let end = end.min(self.first_pending_of_others(by));
        if start >= end {
            return Vec::new();
        }
        let is_valid = |state| match state {
            MessageState::Kept { attempt: kept, .. } => kept == attempt,
            MessageState::Ready { attempt: ready } => ready == attempt,
            _ => false,
        };
        let found = self.tracker.offsets.runs_where(start, end, is_valid);
        let mut runs: Vec<(u64, u64)> = found.iter().map(|run| (run.0, run.1)).collect();
        if attempt == 1 {
            runs.extend(self.tracker.offsets.fresh(start, end));
        }
        runs.sort_unstable();
        if !self.tracker.terms.by_key() {
            return runs;
        }
        let doubted = self.doubts.among(by, &runs);
        self.tracker.keys.claimable(by, runs, &doubted)
    }

    /// Whether a restored lease may follow a redelivery of the same key. Once its keys are read, such a lease has been revoked.
    fn is_in_doubt(&self, by: u64, Range { start, end }: Range<u64>) -> bool {
        self.tracker.members.has_lasting_leases(by)
            && !self.doubts.among(by, &[(start, end)]).is_empty()
            && !self.tracker.keys.are_known(start, end)
    }

    /// The runs that an ack makes pending, in order.
    pub(crate) fn found_for(
        &self,
        txn: TxnId,
        who: PresentedHandle,
        verb: &SettleVerb,
        records: &RecordsInFlight,
    ) -> Result<FoundRuns, SettleRefused> {
        let found = match verb {
            _ if !who.has_handle() => self.found_without_handle(txn, who.consumer, verb, records),
            SettleVerb::Accept { runs } => {
                self.found_unsettled(who, &self.without_repeats(txn, runs, records)?)
            }
            SettleVerb::UpTo { .. } if self.tracker.terms.is_shared() => {
                Err(SettleRefused::NotInOrder)
            }
            SettleVerb::UpTo { end } => self.found_up_to(txn, who, *end, records),
            _ => Err(SettleRefused::NotAnAck),
        };
        let is_taken = |at: u64| {
            let state = self.tracker.offsets.state(at);
            self.tracker.offsets.is_settled(at)
                || matches!(
                    state,
                    Some(MessageState::Acked { .. } | MessageState::Settling { accept: true, .. })
                )
        };
        match found {
            Err(SettleRefused::NotHeld(at)) if is_taken(at) => Err(SettleRefused::Conflict(at)),
            // A handle of an earlier owner is valid for any fresh offset.
            Ok(found) if found.last().is_some_and(|run| run.1 > self.tracker.offsets.end()) => {
                Err(SettleRefused::NotHeld(self.tracker.offsets.end()))
            }
            found => found,
        }
    }

    /// As [`Self::found`], where a handle of an earlier owner would be valid for offsets below mark-delete too.
    fn found_unsettled(
        &self,
        who: PresentedHandle,
        runs: &[(u64, u64)],
    ) -> Result<FoundRuns, SettleRefused> {
        match runs.iter().find(|run| run.0 < self.tracker.offsets.mark_delete()) {
            Some(settled) => Err(SettleRefused::NotHeld(settled.0)),
            None => self.found(who, runs, false),
        }
    }

    /// These runs without the messages that are pending in the transaction.
    fn without_repeats(
        &self,
        txn: TxnId,
        runs: &[(u64, u64)],
        records: &RecordsInFlight,
    ) -> Result<Vec<(u64, u64)>, SettleRefused> {
        let Some(own) = self.tracker.pending_acks.runs(txn) else {
            return Ok(runs.to_vec());
        };
        let mut rest = Vec::new();
        for &(mut at, end) in runs {
            for repeat in own.within(at, end) {
                let overlaps = |run: &(u64, u64)| run.0 < repeat.1 && repeat.0 < run.1;
                if records.pending_acks().any(|(_, runs)| runs.iter().any(overlaps)) {
                    return Err(SettleRefused::AckInFlight);
                }
                rest.push((at, repeat.0));
                at = repeat.1;
            }
            rest.push((at, end));
        }
        rest.retain(|run| run.0 < run.1);
        Ok(rest)
    }

    /// The last message must be held or a repeat. The others are those that the consumer holds before it.
    fn found_up_to(
        &self,
        txn: TxnId,
        who: PresentedHandle,
        end: u64,
        records: &RecordsInFlight,
    ) -> Result<FoundRuns, SettleRefused> {
        let last = self.without_repeats(txn, &[(end.saturating_sub(1), end)], records)?;
        self.found_unsettled(who, &last)?;
        let (from, mut found) = (self.tracker.offsets.mark_delete(), FoundRuns::new());
        let own = self.tracker.pending_acks.runs(txn);
        for run in self.tracker.offsets.within(from, end) {
            match run.2 {
                MessageState::Held { by, .. } if by == who.consumer => found.push(run),
                MessageState::Acked { .. } => {
                    let other = own.map_or(run.0, |own| own.next_outside(run.0));
                    if other < run.1 {
                        return Err(SettleRefused::Conflict(other));
                    }
                }
                _ => {}
            }
        }
        if who.earlier {
            let kept = MessageState::Kept { by: who.consumer, attempt: who.attempt };
            let runs = self.claimable(who.consumer, from..end, who.attempt);
            found.extend(runs.into_iter().map(|(start, until)| (start, until, kept)));
            found.sort_unstable_by_key(|run| run.0);
        }
        Ok(found)
    }

    /// With ordered delivery, the first offset with a pending ack of another consumer. This one may claim nothing after it.
    fn first_pending_of_others(&self, consumer: u64) -> u64 {
        if self.tracker.terms.is_shared() || self.tracker.pending_acks.is_empty() {
            return u64::MAX;
        }
        let of_other =
            |run: &StateRun| matches!(run.2, MessageState::Acked { by, .. } if by != consumer);
        self.tracker.offsets.all().find(of_other).map_or(u64::MAX, |run| run.0)
    }

    /// The runs that are held under this handle, in order. If the consumer is `accepting`, messages that it accepted before are
    /// left out; else they are refused.
    pub(crate) fn found(
        &self,
        who: PresentedHandle,
        runs: &[(u64, u64)],
        accepting: bool,
    ) -> Result<FoundRuns, SettleRefused> {
        let mut found = FoundRuns::new();
        for (start, end) in runs {
            let mut at = *start;
            while at < *end {
                let accepted = move || self.accepted_until(who, at).filter(|_| accepting);
                match self.tracker.offsets.at(at) {
                    Some((_, e, state @ MessageState::Held { by, attempt, .. }))
                        if by == who.consumer && attempt == who.attempt =>
                    {
                        if who.earlier && self.is_in_doubt(by, at..e.min(*end)) {
                            return Err(SettleRefused::NotHeld(at));
                        }
                        found.push((at, e.min(*end), state));
                        at = e;
                    }
                    Some((
                        _,
                        e,
                        state @ MessageState::Settling { by, attempt, accept: true, .. },
                    )) if accepting && by == who.consumer && attempt == who.attempt => {
                        found.push((at, e.min(*end), state)); // the record of the earlier accept may still fail
                        at = e;
                    }
                    Some((_, _, MessageState::Acked { .. })) if accepting => {
                        return Err(SettleRefused::Conflict(at));
                    }
                    _ if accepted().is_some() => at = accepted().unwrap_or(*end),
                    _ if who.earlier => {
                        let runs = self.claimable(who.consumer, at..*end, who.attempt);
                        let Some((s, e)) = runs.first().copied().filter(|run| run.0 == at) else {
                            return Err(SettleRefused::NotHeld(at));
                        };
                        found.push((
                            s,
                            e,
                            MessageState::Kept { by: who.consumer, attempt: who.attempt },
                        ));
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
    pub(super) fn accepted_until(&self, who: PresentedHandle, offset: u64) -> Option<u64> {
        let accepted = self.tracker.members.accepted_until(who.consumer, offset)?;
        let until = accepted.min(self.tracker.offsets.next_unsettled(offset));
        (until > offset).then_some(until)
    }

    /// The runs that an ack in a transaction makes pending, in order. They count as this consumer's from now on.
    fn found_without_handle(
        &self,
        txn: TxnId,
        consumer: u64,
        verb: &SettleVerb,
        records: &RecordsInFlight,
    ) -> Result<FoundRuns, SettleRefused> {
        let runs = self.without_repeats(txn, &self.runs_of(verb)?, records)?;
        // A cumulative ack passes settled messages, but does not end on one.
        let named = match verb {
            SettleVerb::UpTo { end } => {
                self.without_repeats(txn, &[(end.saturating_sub(1), *end)], records)?
            }
            _ => runs.clone(),
        };
        for &(start, end) in &named {
            let found = self.tracker.offsets.unsettled_in(&[(start, end)]);
            let open = found.iter().filter(|run| !is_leaving(run.2));
            let reached = open.fold(start, |at, run| if run.0 == at { run.1 } else { at });
            if reached < end {
                return Err(SettleRefused::Conflict(reached));
            }
        }
        let mut found = FoundRuns::new();
        for (start, end, state) in self.tracker.offsets.unsettled_in(&runs) {
            let kept = |attempt| MessageState::Kept { by: consumer, attempt };
            let state = match state {
                MessageState::Held { by, .. } if by == consumer => state,
                MessageState::Held { attempt, .. }
                | MessageState::Ready { attempt }
                | MessageState::Waiting { attempt, .. }
                | MessageState::Kept { attempt, .. } => kept(attempt),
                MessageState::Acked { .. } => return Err(SettleRefused::Conflict(start)),
                _ if is_leaving(state) => continue,
                _ => return Err(SettleRefused::NotHeld(start)),
            };
            found.push((start, end, state));
        }
        Ok(found)
    }

    pub(super) fn runs_of(&self, verb: &SettleVerb) -> Result<Vec<(u64, u64)>, SettleRefused> {
        match verb {
            SettleVerb::Accept { runs } => Ok(runs.clone()),
            SettleVerb::UpTo { .. } if self.tracker.terms.is_shared() => {
                Err(SettleRefused::NotInOrder)
            }
            SettleVerb::UpTo { end } => Ok(vec![(0, *end)]),
            _ => Err(SettleRefused::NotAnAck),
        }
    }
}

/// Whether the message is about to be settled.
fn is_leaving(state: MessageState) -> bool {
    matches!(
        state,
        MessageState::Settling { accept: true, .. }
            | MessageState::Gone
            | MessageState::Dead
            | MessageState::Dropped
    )
}
