//! Claims of messages that a consumer received on an earlier stream or from an earlier owner (L4).

use geminga_proto::txn::TxnId;

use super::DeliveryAttempts;
use crate::{
    ClaimedMessages, DeadLetter, DispatchBatch, MessageLease, RangeSet, Redelivery,
    core::{
        effects::EffectQueue,
        parts::{DeadLetters, MessageState, OffsetStates, members::queries::attempt_of},
        tracker::DeliveryTracker,
    },
};

impl DeliveryAttempts {
    /// Grants a consumer its valid claims, and returns them by attempt. `earlier` is the previous instance with its name.
    ///
    /// A handle of this owner is valid for the messages that its instance still holds, if that has left or is being replaced. A
    /// handle of an earlier owner is valid for claimable messages. On ordered subscriptions neither is valid while another consumer
    /// is active, since that one may hold earlier messages.
    pub(crate) fn grant<B: DispatchBatch>(
        &mut self,
        to: u64,
        earlier: Option<u64>,
        claims: &[ClaimedMessages],
        tracker: &mut DeliveryTracker<B>,
    ) -> Vec<(u32, Vec<(u64, u64)>)> {
        self.note_claimed_retries(to, claims, &tracker.offsets);
        let mut granted = Vec::new();
        // A whole batch may have exceeded the limit.
        let mut left = if tracker.terms.whole_batches() {
            u64::MAX
        } else {
            tracker.terms.limits().unacked_per_consumer_max
        };
        for claim in claims {
            let (of, attempt) = (claim.presented.consumer, claim.presented.attempt);
            let active = tracker.assignment.active().filter(|_| !tracker.terms.is_shared());
            if active.is_some_and(|active| Some(active) != earlier && active != of) {
                continue;
            }
            let may_take = earlier == Some(of)
                || tracker.members.get(of).is_some_and(|consumer| !consumer.is_here());
            let mut runs = Vec::new();
            for (start, end) in &claim.runs {
                let start = (*start).max(tracker.offsets.mark_delete());
                let end = (*end).min(tracker.offsets.end());
                if claim.presented.earlier {
                    runs.extend(self.handles(tracker).claimable(to, start..end, attempt));
                } else if may_take {
                    let held = |state| matches!(state, MessageState::Held { by, attempt: of_run, .. } if by == of && of_run == attempt);
                    let found = tracker.offsets.runs_where(start, end, held);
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
                let until = tracker.members.lease_until(to, &tracker.terms);
                tracker.put(*start, *end, Some(MessageState::Held { by: to, attempt, until }));
            }
            if !runs.is_empty() {
                granted.push((attempt, runs));
            }
        }
        granted
    }

    /// Comes before any grant, because the claim of a retry may follow that of the later messages of its key.
    fn note_claimed_retries(
        &mut self,
        by: u64,
        claims: &[ClaimedMessages],
        offsets: &OffsetStates,
    ) {
        for claim in claims.iter().filter(|claim| claim.presented.earlier) {
            let runs =
                claim.runs.iter().copied().filter(|run| run.1 > run.0.max(self.doubts.first()));
            let found = offsets.states_of(runs);
            for (start, end, state) in found {
                if matches!(state, MessageState::Kept { attempt, .. } if attempt == claim.presented.attempt)
                {
                    self.doubts.on_claimed(by, start, end);
                }
            }
        }
    }

    pub(crate) fn keep_claimed<B: DispatchBatch>(
        &mut self,
        consumer: u64,
        claims: &[ClaimedMessages],
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        let mut kept = Vec::new();
        for claim in claims {
            let held =
                tracker.members.held_within(consumer, &claim.runs, &tracker.offsets).into_iter();
            let valid = held.filter(|run| attempt_of(run.2) == Some(claim.presented.attempt));
            kept.extend(valid.map(|run| (run.0, run.1)));
        }
        let others = tracker.members.held_outside(consumer, &kept);
        self.free_runs(consumer, &others, tracker, effects);
        // Nobody would repeat a settle of these whose record fails.
        let now = tracker.terms.now();
        for (start, end) in others {
            tracker.change_consumer(consumer, |known| known.hold_no_more(start, end, now));
        }
    }

    /// See [`BacklogView::inherited`](crate::BacklogView::inherited).
    pub(crate) fn inherited<B: DispatchBatch>(&self, tracker: &DeliveryTracker<B>) -> RangeSet {
        tracker.inherited(self.doubts.unlogged_end())
    }

    /// See [`Dispatcher::on_inherited`](crate::Dispatcher::on_inherited).
    pub(crate) fn on_inherited<B: DispatchBatch>(&mut self, batch: &B, offsets: &OffsetStates) {
        let with_state = offsets.within(batch.base(), batch.end()).map(|run| (run.0, run.1));
        let fresh = offsets.fresh(batch.base(), batch.end().min(self.doubts.unlogged_end()));
        for (start, end) in with_state.chain(fresh) {
            for offset in start..end {
                self.doubts.learn(offset, batch.key_hash((offset - batch.base()) as u32));
            }
        }
    }

    pub(crate) fn restore_pending_acks<B: DispatchBatch>(
        &mut self,
        transactions: Vec<(TxnId, Vec<MessageLease>)>,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        transactions.iter().for_each(|(txn, acked)| tracker.add_pending(*txn, acked));
        // A redelivery may be that of an abort, whose revocations the consumer has never received.
        let redelivery = tracker.offsets.all().find(|run| run.2.is_parked());
        self.revoke_behind(redelivery.as_slice(), tracker, effects);
    }

    pub(crate) fn restore<B: DispatchBatch>(
        &mut self,
        pending: &[Redelivery],
        leases: Vec<MessageLease>,
        dead: Vec<DeadLetter>,
        tracker: &mut DeliveryTracker<B>,
        dead_letters: &mut DeadLetters,
    ) {
        for &Redelivery { start, end, attempt, due_ms, suspected_poison: suspect } in pending {
            tracker.poison.set(start, end, suspect);
            tracker.put_unsettled(start, end, tracker.terms.after_pause(attempt, due_ms));
        }
        // A lease may cover messages that are pending under the same attempt (L2).
        for lease in leases {
            tracker.restore_lease(lease);
        }
        for &Redelivery { start, end, .. } in pending {
            let is_held = tracker.offsets.within(start, end).any(|run| run.2.is_held())
                && tracker.offsets.within(start, end).all(|run| run.2.is_held());
            if tracker.terms.by_key() && !is_held {
                self.doubts.add(start, end);
            }
        }
        for dead_letter in dead {
            tracker.put_unsettled(dead_letter.offset, dead_letter.offset + 1, MessageState::Dead);
            dead_letters.add(dead_letter);
        }
    }

    /// After a crash, a consumer may claim messages behind a redelivery whose leases were not logged. Their keys are read too.
    pub(crate) fn expect_unlogged_leases<B: DispatchBatch>(
        &mut self,
        tracker: &DeliveryTracker<B>,
    ) {
        if self.doubts.first() < u64::MAX {
            self.doubts.set_unlogged_end(tracker.unlogged_end());
        }
    }
}
