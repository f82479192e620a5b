//! The verbs of a consumer's settles.
//!
//! A settle may name offsets only. Consumers of whole batches acknowledge messages that an earlier stream, another consumer or an
//! earlier owner delivered, so an accept applies to whatever state they are in by now. An operator skips messages in the same way.

use std::collections::BTreeMap;

use super::{DeliveryAttempts, handles::FoundRuns};
use crate::{
    DispatchBatch, PresentedHandle, RecordedChange, Redelivery, RetryBackoff, SettleDecision,
    SettleRefused, SettleVerb,
    core::{
        effects::EffectQueue,
        parts::{MessageState, RecordContent, poison::starts::isolation_ms},
        tracker::DeliveryTracker,
    },
};

/// The terms on which released messages come again, as in [`SettleVerb::Release`].
#[derive(Clone, Copy)]
pub(super) struct RetryTerms {
    pub(super) delay_ms: Option<u64>,
    pub(super) counts: bool,
    pub(super) backs_off: bool,
}

impl DeliveryAttempts {
    /// Releases messages as a failed attempt, and puts them behind those of their level that wait now.
    fn requeue<B: DispatchBatch>(
        &mut self,
        who: PresentedHandle,
        runs: &[(u64, u64)],
        reason: String,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) -> Result<SettleDecision, SettleRefused> {
        let found = self.handles(tracker).found(who, runs, false)?;
        let retry = RetryTerms { delay_ms: Some(0), counts: true, backs_off: false };
        let decision = self.release(who, runs, retry, reason, tracker, effects)?;
        if tracker.terms.priority_max() > 0 {
            let end = tracker.readable_end();
            for offset in found.iter().flat_map(|run| run.0..run.1) {
                tracker.levels.requeue(offset, end);
            }
        }
        Ok(decision)
    }

    /// `holds`: the record of an accept is held back.
    pub(crate) fn apply_verb<B: DispatchBatch>(
        &mut self,
        who: PresentedHandle,
        verb: SettleVerb,
        holds: bool,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) -> Result<SettleDecision, SettleRefused> {
        tracker.begin_settle(who, &verb, &effects.records)?;
        if !who.has_handle() {
            return self.apply_without_handle(who, verb, holds, tracker, effects);
        }
        if matches!(
            verb,
            SettleVerb::Accept { .. } | SettleVerb::UpTo { .. } | SettleVerb::Reject { .. }
        ) {
            self.note_success(who.consumer, tracker);
        }
        match verb {
            SettleVerb::Accept { runs } => {
                let found = self.handles(tracker).found(who, &runs, true)?;
                Ok(effects.accept_found(who, &found, holds, tracker))
            }
            SettleVerb::UpTo { end } => self.accept_up_to(who, end, holds, tracker, effects),
            SettleVerb::Release { runs, delay_ms, counts, reason, backs_off } => self.release(
                who,
                &runs,
                RetryTerms { delay_ms, counts, backs_off },
                reason,
                tracker,
                effects,
            ),
            SettleVerb::Requeue { runs, reason } => {
                self.requeue(who, &runs, reason, tracker, effects)
            }
            SettleVerb::Reject { runs, reason } => {
                self.reject(who, &runs, reason, tracker, effects)
            }
            SettleVerb::Extend { runs, lease_ms } => {
                self.extend(who, &runs, lease_ms, tracker, effects)
            }
            SettleVerb::Start { runs, is_isolated } => {
                self.start(who, &runs, is_isolated, tracker, effects)
            }
        }
    }

    /// Accepts everything below `end` that this consumer holds, also if the last of it was accepted before. Messages that it gave
    /// back, or that others have, stay as they are.
    fn accept_up_to<B: DispatchBatch>(
        &self,
        who: PresentedHandle,
        end: u64,
        holds: bool,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) -> Result<SettleDecision, SettleRefused> {
        if tracker.terms.is_shared() {
            return Err(SettleRefused::NotInOrder);
        }
        let last = end.saturating_sub(1);
        let from = tracker.offsets.mark_delete();
        if end <= from {
            let known = who.earlier || tracker.members.get(who.consumer).is_some();
            let accepted = known || self.handles(tracker).accepted_until(who, last).is_some();
            return if accepted {
                Ok(SettleDecision::Now)
            } else {
                Err(SettleRefused::NotHeld(last))
            };
        }
        if !tracker.pending_acks.is_empty()
            && let Some(pending) = tracker.offsets.within(from, end).find(|run| run.2.is_acked())
        {
            return Err(SettleRefused::Conflict(pending.0));
        }
        let given = match tracker.offsets.state(last) {
            Some(
                MessageState::Held { by, .. } | MessageState::Settling { by, accept: true, .. },
            ) => by == who.consumer,
            _ => {
                let claimable =
                    self.handles(tracker).claimable(who.consumer, last..end, who.attempt);
                who.earlier && !claimable.is_empty()
            }
        };
        if !given && !tracker.offsets.is_settled(last) {
            return Err(SettleRefused::NotHeld(last));
        }
        let (mut found, mut all) = (FoundRuns::new(), true);
        for (start, until, state) in tracker.offsets.within(from, end) {
            match state {
                MessageState::Held { by, .. } if by == who.consumer => {
                    found.push((start, until, state))
                }
                MessageState::Settling { by, accept: true, .. } if by == who.consumer => {
                    found.push((start, until, state));
                }
                _ => all = false,
            }
        }
        if who.earlier {
            let runs = self.handles(tracker).claimable(who.consumer, from..end, who.attempt);
            let kept = MessageState::Kept { by: who.consumer, attempt: who.attempt };
            found.extend(runs.into_iter().map(|(start, until)| (start, until, kept)));
            found.sort_unstable_by_key(|run| run.0);
        } else if tracker.offsets.next_fresh(from, end).is_some() {
            all = false;
        }
        if all && !who.earlier {
            if holds {
                return Ok(SettleDecision::Recorded(effects.gather_up_to(
                    who.consumer,
                    &found,
                    end,
                    tracker,
                )));
            }
            tracker.begin_settling(&found, true);
            let what = RecordContent::UpTo { by: who.consumer, end };
            return Ok(SettleDecision::Recorded(effects.record(what, RecordedChange::UpTo(end))));
        }
        Ok(effects.accept_found(who, &found, holds, tracker))
    }

    fn release<B: DispatchBatch>(
        &mut self,
        who: PresentedHandle,
        runs: &[(u64, u64)],
        RetryTerms { delay_ms, counts, backs_off }: RetryTerms,
        mut reason: String,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) -> Result<SettleDecision, SettleRefused> {
        let total = tracker.members.take_failed_batch(who.consumer);
        let found = self.handles(tracker).found(who, runs, false)?;
        if counts && backs_off {
            self.note_failure(who.consumer, tracker, effects);
        }
        let policy = tracker.terms.policy();
        let max = policy.attempts_max;
        let is_last = counts && max > 0 && who.attempt >= max;
        let suspect = if is_last { tracker.poison.spared_in_batch(&found, total) } else { None };
        if is_last && suspect.is_none() {
            effects.check_dead_letter_capacity(&found, &tracker.terms)?;
            if reason.is_empty() {
                reason.push_str("released, and it was delivered as often as it may be");
            }
            let decision = effects.give_up(&found, reason, tracker);
            // The consumer does not know that this attempt was the last, and expects the later messages of the key again.
            self.revoke_followers(&found, tracker, effects);
            return Ok(decision);
        }
        if counts || !reason.is_empty() {
            let consumer = tracker.members.name_of(who.consumer);
            for run in &found {
                self.last_errors.note(run.0..run.1, &reason, consumer, total > 1);
            }
        }
        let policy = policy.with_backoff(if backs_off {
            RetryBackoff::StoredOrDefault
        } else {
            tracker.members.backoff_of_holders(&found)
        });
        let backoff = if counts { policy.backoff(who.attempt) } else { 0 };
        let due_ms = tracker.terms.delayed_by(delay_ms.unwrap_or(backoff));
        // On key-shared subscriptions the next owner must know about the release. Otherwise a later message could be claimed there,
        // and processed first.
        if !counts && due_ms == 0 && !tracker.terms.by_key() {
            for run in &found {
                tracker.make_ready(*run, effects);
            }
            return Ok(SettleDecision::Now);
        }
        tracker.begin_settling(&found, false);
        self.revoke_followers(&found, tracker, effects);
        let attempt = who.attempt.saturating_add(u32::from(counts && !is_last));
        let items: Vec<Redelivery> = found
            .iter()
            .map(|&(start, end, _)| Redelivery {
                start,
                end,
                attempt,
                due_ms,
                suspected_poison: suspect,
            })
            .collect();
        Ok(SettleDecision::Recorded(
            effects.record(RecordContent::Release(items.clone()), RecordedChange::Redeliver(items)),
        ))
    }

    fn reject<B: DispatchBatch>(
        &self,
        who: PresentedHandle,
        runs: &[(u64, u64)],
        reason: String,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) -> Result<SettleDecision, SettleRefused> {
        let found = self.handles(tracker).found(who, runs, false)?;
        effects.check_dead_letter_capacity(&found, &tracker.terms)?;
        Ok(effects.give_up(&found, reason, tracker))
    }

    fn extend<B: DispatchBatch>(
        &self,
        who: PresentedHandle,
        runs: &[(u64, u64)],
        lease_ms: u64,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) -> Result<SettleDecision, SettleRefused> {
        let found = self.handles(tracker).found(who, runs, false)?;
        let lease = tracker.members.lease_of(who.consumer, &tracker.terms);
        if lease == 0 && (!who.earlier || tracker.members.is_feed(who.consumer)) {
            return Ok(SettleDecision::Now); // the consumer has them as long as it is connected
        }
        let lease_ms = match lease_ms {
            0 if lease == 0 => tracker.terms.policy().lease_ms,
            0 => lease,
            requested => requested,
        };
        let until = tracker.terms.lease_end(lease_ms);
        for &(start, end, state) in &found {
            if let MessageState::Held { by, attempt, .. } = state {
                tracker.put(start, end, Some(MessageState::Held { by, attempt, until }));
                effects.log_lease(by, &[(start, end)], attempt, lease_ms, &tracker.members);
            }
        }
        Ok(SettleDecision::Now)
    }

    /// The consumer's application is about to get these messages.
    fn start<B: DispatchBatch>(
        &self,
        who: PresentedHandle,
        runs: &[(u64, u64)],
        is_isolated: bool,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) -> Result<SettleDecision, SettleRefused> {
        let decision = self.extend(who, runs, 0, tracker, effects)?;
        let now = tracker.terms.now();
        let last = runs.last().map(|run| run.1 - 1);
        tracker.change_consumer(who.consumer, |known| known.started_last = last);
        for &(start, end) in runs {
            let poison: Vec<_> = tracker.poison.within(start, end).collect();
            for (first, until, suspect) in poison {
                let length_ms = isolation_ms(suspect).filter(|ms| is_isolated && *ms > 0);
                let isolated_until = length_ms.map_or(0, |ms| now.saturating_add(ms.into()));
                tracker.poison.start(first.max(start), until.min(end), isolated_until);
            }
        }
        Ok(decision)
    }

    fn apply_without_handle<B: DispatchBatch>(
        &mut self,
        who: PresentedHandle,
        verb: SettleVerb,
        holds: bool,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) -> Result<SettleDecision, SettleRefused> {
        if let SettleVerb::Release { runs, delay_ms, counts, reason, backs_off } = verb {
            let retry = RetryTerms { delay_ms, counts, backs_off };
            return self.release_held(who.consumer, &runs, retry, &reason, tracker, effects);
        }
        let found = tracker.offsets.unsettled_in(&self.handles(tracker).runs_of(&verb)?);
        if let Some(pending) = found.iter().find(|run| run.2.is_acked()) {
            return Err(SettleRefused::Conflict(pending.0));
        }
        let is_own = |state| match state {
            MessageState::Held { by, .. } | MessageState::Settling { by, accept: true, .. } => {
                by == who.consumer
            }
            _ => false,
        };
        if !found.iter().all(|run| is_own(run.2)) {
            return Ok(effects.accept_anywhere(&found, tracker));
        }
        match (verb, found.last()) {
            (SettleVerb::UpTo { .. }, Some(last)) => {
                self.accept_up_to(who, last.1, holds, tracker, effects)
            }
            _ => Ok(effects.accept_found(who, &found, holds, tracker)),
        }
    }

    /// Releases those of these messages that the consumer holds.
    fn release_held<B: DispatchBatch>(
        &mut self,
        consumer: u64,
        runs: &[(u64, u64)],
        retry: RetryTerms,
        reason: &str,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) -> Result<SettleDecision, SettleRefused> {
        let mut by_attempt: BTreeMap<u32, Vec<(u64, u64)>> = BTreeMap::new();
        if let Some(known) = tracker.members.get(consumer) {
            let held = runs.iter().flat_map(|run| known.held().within(run.0, run.1));
            for (start, end, state) in tracker.offsets.states_of(held) {
                if let MessageState::Held { attempt, .. } = state {
                    by_attempt.entry(attempt).or_default().push((start, end));
                }
            }
        }
        let mut decision = SettleDecision::Now;
        for (attempt, runs) in by_attempt {
            let who = PresentedHandle { consumer, attempt, earlier: false };
            for runs in runs.chunks(effects.records.runs_max()) {
                decision = self.release(who, runs, retry, reason.to_owned(), tracker, effects)?;
            }
        }
        Ok(decision)
    }
}
