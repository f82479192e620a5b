//! The end of delivery attempts: by a settle, the end of a lease, an abort, or the loss of a consumer.
//!
//! An attempt that ends without a settle is recorded on the dispatcher's own initiative (L1). Every message that returns is noted here,
//! so that no handle stays valid for a message that must follow it (L4).

mod claims;
mod followers;
pub(crate) mod handles;
mod settles;
mod streaks;
pub(super) mod unblock;

use std::collections::BTreeMap;

use geminga_proto::txn::{TxnId, TxnOutcome};

use self::handles::HandleChecker;
use super::{
    effects::EffectQueue,
    parts::{
        DoubtedClaims, JoinedChunks, LastErrors, MessageState, OffsetStates, StateRun,
        poison::{
            aborts::pause_after_abort,
            losses::{EndedAttempt, ExpiredLeases},
        },
    },
    tracker::DeliveryTracker,
};
use crate::{DispatchBatch, DispatchKind, DispatcherAction, Redelivery, RetryBackoff};

/// The end of a dead letter's reason. Programs may match this text in the header `geminga-reason`, so it stays as released.
pub(super) const OUT_OF_ATTEMPTS: &str = ", and it was delivered as often as it may be";

/// The circumstances of an abort.
#[derive(Clone, Copy)]
pub(crate) struct AbortScope {
    /// False for an ack that came too late, since the transaction may have had other messages.
    are_all: bool,
    /// The messages wait for their backoff.
    backs_off: bool,
}

impl AbortScope {
    /// The ack was refused, because its transaction had ended.
    pub(crate) const LATE_ACK: Self = Self { are_all: false, backs_off: true };
}

/// The way in which attempts have ended without a settle.
#[derive(Clone, Copy)]
struct AttemptFailure<'a> {
    /// For a dead letter.
    reason: &'a str,
    /// None: the messages come again at once.
    backoff: Option<RetryBackoff>,
    /// The name of their holder, if it has left.
    left_consumer: Option<&'a str>,
}

/// The history of attempts that have ended.
#[derive(Debug, Default)]
pub(crate) struct DeliveryAttempts {
    doubts: DoubtedClaims,
    last_errors: LastErrors,
    /// None while no worker has a streak of failures.
    streaks_checked_ms: Option<u64>,
}

impl DeliveryAttempts {
    pub(super) fn handles<'a, B>(
        &'a self,
        tracker: &'a DeliveryTracker<B>,
    ) -> HandleChecker<'a, B> {
        HandleChecker::new(tracker, &self.doubts)
    }

    /// Records that the attempts of these held runs ended without a settle. They are then redelivered or dead-lettered. Connected
    /// consumers are notified, first of the later messages that are revoked with these runs, so that a consumer that receives only
    /// part of the notifications does no harm.
    fn end_attempts<B: DispatchBatch>(
        &mut self,
        ended: &[EndedAttempt],
        AttemptFailure { reason, backoff, left_consumer }: AttemptFailure<'_>,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        let runs: &[StateRun] = &ended.iter().map(|ended| ended.run).collect::<Vec<_>>();
        if effects.records.resetting() {
            // A record written after that of the seek would take effect after the seek.
            runs.iter().for_each(|run| tracker.make_ready(*run, effects));
            self.revoke_followers(runs, tracker, effects);
            return runs.iter().for_each(|run| effects.tell_revoked(*run, &tracker.members));
        }
        let policy = tracker.terms.policy();
        let schedule = backoff.map(|backoff| policy.with_backoff(backoff));
        let (mut items, mut dead): (Vec<Redelivery>, Vec<(u64, u32)>) = Default::default();
        let is_with_others = runs.iter().map(|run| run.1 - run.0).sum::<u64>() > 1;
        for &EndedAttempt { run: (start, end, state), failed, suspect } in ended {
            let MessageState::Held { attempt, by, .. } = state else { continue };
            tracker.put(start, end, Some(MessageState::Ending { attempt }));
            let next = attempt.saturating_add(failed);
            if failed > 0 && policy.attempts_max > 0 && next > policy.attempts_max {
                dead.extend((start..end).map(|offset| (offset, next - 1)));
            } else {
                if failed > 0 {
                    let consumer = left_consumer.unwrap_or(tracker.members.name_of(by));
                    let error = reason.trim_end_matches(OUT_OF_ATTEMPTS);
                    self.last_errors.note(start..end, error, consumer, is_with_others);
                }
                let backoff = schedule.filter(|_| failed > 0).map_or(0, |it| it.backoff(next - 1));
                let pause = suspect.map_or(0, |suspect| {
                    pause_after_abort(start, suspect, &tracker.terms, &tracker.assignment)
                });
                let due_ms = tracker.terms.delayed_by(backoff.max(pause));
                effects.out.count(|tally| tally.suspected += suspect.map_or(0, |_| end - start));
                items.push(Redelivery {
                    start,
                    end,
                    attempt: next,
                    due_ms,
                    suspected_poison: suspect,
                });
            }
        }
        // This applies after dead letters too: the next owner may not know about them, and would deliver them again.
        self.revoke_followers(runs, tracker, effects);
        runs.iter().for_each(|run| effects.tell_revoked(*run, &tracker.members));
        for items in items.chunks(effects.records.runs_max()) {
            effects.record_ended(items.to_vec());
        }
        for dead in dead.chunks(effects.records.runs_max()) {
            effects.decide(dead.to_vec(), reason.to_owned(), false);
        }
    }

    pub(super) fn free_runs<B: DispatchBatch>(
        &mut self,
        consumer: u64,
        runs: &[(u64, u64)],
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        let mut held = tracker.members.held_within(consumer, runs, &tracker.offsets);
        held.retain(|run| run.2.is_held());
        self.give_back(&held, tracker, effects);
    }

    /// Removes a consumer, and redelivers the messages that it holds. `counts` means that the consumer is lost, and may have failed
    /// on them.
    pub(super) fn remove_consumer<B: DispatchBatch>(
        &mut self,
        consumer: u64,
        counts: bool,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        let Some(known) = tracker.members.get(consumer) else { return };
        let backoff = Some(known.policy.backoff);
        // Without a report it was the feed's broker that failed, not its worker.
        let counts =
            counts && tracker.members.feed(consumer).is_none_or(|feed| feed.lost_with.is_some());
        let loss = if counts {
            tracker.poison.note_loss(consumer, &tracker.terms, &tracker.members)
        } else {
            None
        };
        let loss = loss.map(|loss| (loss, tracker.members.name_of(consumer).to_owned()));
        let held = tracker.leave_consumer(consumer).unwrap_or_default();
        tracker.block_keys_of(consumer);
        let (held, settling): (Vec<_>, Vec<_>) =
            tracker.offsets.states_of(held.iter()).into_iter().partition(|run| run.2.is_held());
        for (start, end, state) in settling {
            tracker.put(start, end, Some(state)); // now orphaned: later messages wait for its record
        }
        if let Some((loss, name)) = loss {
            let ended = tracker.poison.judge_loss(loss, &held, &tracker.terms, &tracker.assignment);
            let reason = &out_of_attempts("its consumer was lost");
            let failure = AttemptFailure { reason, backoff, left_consumer: Some(&name) };
            self.end_attempts(&ended, failure, tracker, effects);
        } else {
            self.give_back(&held, tracker, effects);
        }
    }

    /// Makes these held runs ready for redelivery, with their attempt unchanged. Their consumers already know.
    pub(super) fn give_back<B: DispatchBatch>(
        &mut self,
        runs: &[StateRun],
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        runs.iter().for_each(|run| tracker.make_ready(*run, effects));
        self.revoke_followers(runs, tracker, effects);
    }

    /// Handles the expiry of the leases of these held runs.
    fn leases_ended<B: DispatchBatch>(
        &mut self,
        runs: &[StateRun],
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        let mut of_consumer: BTreeMap<u64, Vec<StateRun>> = BTreeMap::new();
        for run in runs {
            of_consumer.entry(run.2.holder().unwrap_or_default()).or_default().push(*run);
        }
        let mut ended = Vec::new();
        for (consumer, runs) in of_consumer {
            tracker.poison.note_late_crash(consumer, &tracker.terms, &tracker.members);
            let first = runs[0].0;
            let is_stuck =
                tracker.change_consumer(consumer, |known| known.lease_ended(first)) == Some(first);
            tracker.poison.judge_leases(
                ExpiredLeases { consumer, runs: &runs, is_stuck },
                &mut ended,
                &tracker.terms,
                &tracker.members,
                &tracker.assignment,
                &tracker.keys,
            );
        }
        ended.sort_unstable_by_key(|ended| ended.run.0);
        let failure = AttemptFailure {
            reason: &out_of_attempts("its lease ran out"),
            backoff: Some(tracker.members.backoff_of_holders(runs)),
            left_consumer: None,
        };
        self.end_attempts(&ended, failure, tracker, effects);
    }

    /// See [`TransactionEvents::on_outcome`](crate::TransactionEvents::on_outcome).
    pub(super) fn on_outcome<B: DispatchBatch>(
        &mut self,
        txn: TxnId,
        outcome: TxnOutcome,
        mark_delete: u64,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
        joined: &mut JoinedChunks,
    ) {
        if effects.records.resetting() || effects.records.pending_acks().any(|(of, _)| of == txn) {
            return;
        }
        let Some(acks) = tracker.pending_acks.take(txn) else { return };
        let acked = tracker.offsets.acked_within(acks.runs.iter());
        tracker.end_reduced_prefetch(&acked);
        // Until a feed learns of the end, the messages count towards its worker's reduced prefetch (WK10). It ignores the attempt.
        for consumer in acks.consumers() {
            if tracker.members.connected_feed(consumer).is_some() {
                let (seeks, runs) = (effects.seeks(), acks.runs.iter().collect());
                effects.out.push(DispatcherAction::Revoke { consumer, attempt: 1, seeks, runs });
            }
        }
        if outcome.is_commit() {
            acks.consumers().for_each(|consumer| self.note_success(consumer, tracker));
            let runs: Vec<_> = acked.iter().map(|run| (run.0, run.1)).collect();
            return tracker.settle_runs(&runs, mark_delete, joined);
        }
        // A backoff is for a failing handler, not for a consumer that was lost or had to reconnect.
        let is_here = |run: &StateRun| match run.2 {
            MessageState::Acked { by, .. } => {
                tracker.members.get(by).is_some_and(|known| known.is_here())
            }
            _ => false,
        };
        let backs_off = !acks.was_interrupted && acked.iter().all(is_here);
        for consumer in acks.consumers().filter(|_| backs_off) {
            self.note_failure(consumer, tracker, effects);
        }
        self.end_aborted(txn, &acked, AbortScope { are_all: true, backs_off }, tracker, effects);
    }

    /// The record of an ack has failed. The messages are held again, with a new lease, if the stream that sent it still gets
    /// deliveries. Otherwise they are redelivered with their attempt unchanged.
    pub(super) fn not_pending<B: DispatchBatch>(
        &mut self,
        txn: TxnId,
        consumer: u64,
        runs: &[(u64, u64)],
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        let mut held = tracker.take_pending(txn, runs);
        for run in &mut held {
            run.2 = as_held(run.2, tracker.members.lease_until(consumer, &tracker.terms));
        }
        let is_served = tracker.members.get(consumer).is_some()
            && held.iter().all(|run| run.2.holder() == Some(consumer))
            && (tracker.terms.kind() != DispatchKind::Failover
                || tracker.assignment.active() == Some(consumer));
        if is_served {
            for (start, end, state) in held {
                tracker.put(start, end, Some(state));
                self.revoke_too_early(start, end, tracker, effects);
            }
        } else {
            self.revoke_behind(&held, tracker, effects);
            tracker.revoke(&held, effects);
            self.revoke_followers(&held, tracker, effects);
        }
    }

    /// An abort is a release that counts. It also revokes the messages that must follow, so that they come again in order.
    pub(super) fn end_aborted<B: DispatchBatch>(
        &mut self,
        txn: TxnId,
        runs: &[StateRun],
        AbortScope { are_all, backs_off }: AbortScope,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        let held: Vec<StateRun> =
            runs.iter().map(|run| (run.0, run.1, as_held(run.2, 0))).collect();
        // The consumer no longer holds them, so that they are not among the revoked ones.
        for &(start, end, state) in &held {
            if let MessageState::Held { attempt, .. } = state {
                tracker.put(start, end, Some(MessageState::Ending { attempt }));
            }
        }
        self.revoke_behind(&held, tracker, effects);
        let ended = tracker.poison.judge_abort(
            txn,
            &held,
            are_all,
            &tracker.terms,
            &tracker.assignment,
            &tracker.pending_acks,
        );
        let reason = match tracker.pending_acks.report(txn) {
            Some(report) if !report.reason.is_empty() => report.reason.clone(),
            _ => out_of_attempts("its transaction was aborted"),
        };
        let backoff = backs_off.then(|| tracker.members.backoff_of_holders(&held));
        let failure = AttemptFailure { reason: &reason, backoff, left_consumer: None };
        self.end_attempts(&ended, failure, tracker, effects);
    }

    pub(super) fn not_accepted<B: DispatchBatch>(
        &mut self,
        runs: &[(u64, u64)],
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        let runs = tracker.offsets.accept_failed(runs);
        self.unsettle(&runs, true, tracker, effects);
    }

    /// The settles of these messages were not recorded: they are held as before. If their consumer left meanwhile, or is not the
    /// active one any more, they are delivered again with their attempt unchanged.
    pub(super) fn unsettle<B: DispatchBatch>(
        &mut self,
        runs: &[(u64, u64)],
        accepts: bool,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        let mut left = Vec::new();
        for (start, end) in runs {
            let settling =
                |state| matches!(state, MessageState::Settling { accept, .. } if accept == accepts);
            for (s, e, state) in tracker.offsets.runs_where(*start, *end, settling) {
                let MessageState::Settling { by, attempt, until, .. } = state else { continue };
                let held = MessageState::Held { by, attempt, until };
                let is_valid = tracker.terms.kind() != DispatchKind::Failover
                    || tracker.assignment.active() == Some(by);
                if is_valid && tracker.members.get(by).is_some_and(|known| known.held().contains(s))
                {
                    tracker.put(s, e, Some(held));
                    self.revoke_too_early(s, e, tracker, effects);
                } else {
                    effects.tell_revoked((s, e, held), &tracker.members);
                    tracker.make_ready((s, e, held), effects);
                    left.push((s, e, held));
                }
            }
        }
        self.revoke_followers(&left, tracker, effects);
    }

    pub(super) fn forget_errors(&mut self) {
        self.last_errors = LastErrors::default();
    }

    pub(super) fn expire_leases<B: DispatchBatch>(
        &mut self,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        if tracker.offsets.first_lease_end().is_none_or(|end| end > tracker.terms.now()) {
            return;
        }
        let runs = tracker.offsets.leases_over(tracker.terms.now());
        if !runs.is_empty() {
            let messages = runs.iter().map(|run| run.1 - run.0).sum::<u64>();
            effects.out.count(|tally| tally.leases_expired += messages);
            self.leases_ended(&runs, tracker, effects);
        }
    }

    /// See [`BacklogView::last_errors_bytes`](crate::BacklogView::last_errors_bytes).
    pub(super) fn last_errors_bytes(&self) -> u64 {
        self.last_errors.charged_bytes()
    }

    /// Empty if none is known.
    pub(super) fn last_error(&self, offset: u64) -> &str {
        self.last_errors.of(offset)
    }

    /// The name of the consumer whose attempt failed last. Empty if none is known.
    pub(super) fn last_consumer(&self, offset: u64) -> &str {
        self.last_errors.consumer_of(offset)
    }

    /// Whether its last attempt failed together with those of other messages, as in a batch or a transaction.
    pub(super) fn failed_with_others(&self, offset: u64) -> bool {
        self.last_errors.is_with_others(offset)
    }

    pub(super) fn forget_settled(&mut self, offsets: &OffsetStates) {
        self.last_errors.forget_below(offsets.mark_delete());
        self.doubts.forget_below(offsets.mark_delete());
    }
}

pub(super) fn out_of_attempts(cause: &str) -> String {
    format!("{cause}{OUT_OF_ATTEMPTS}")
}

fn as_held(state: MessageState, until: u64) -> MessageState {
    match state {
        MessageState::Acked { by, attempt, .. } | MessageState::Kept { by, attempt } => {
            MessageState::Held { by, attempt, until }
        }
        held => held,
    }
}
