//! Acks in transactions (TX13, TX14): the segment joins the transaction, the dispatcher decides the ack, and the outcome comes from the
//! cursor.

use std::sync::Arc;

use geminga_base::errors::Refusal;
use geminga_dispatcher::{PresentedHandle, SettleRefused, SettleVerb};
use geminga_ownership::dispatchers::{SettleCommand, TxnAck};
use geminga_proto::{
    internal::v1::{TransactionRef, transaction_ref::By},
    reason::Retry,
    txn::TxnId,
};
use geminga_transactions::participant;

use super::{DispatcherTask, Done, carry_out::AnswerTo, frames::refusal};

/// The consumer that an ack by offset is recorded for. Real ones have random numbers.
const NO_CONSUMER: u64 = 0;

/// An ack that had to wait, with the result of the wait.
pub(super) struct Waited {
    ack: TxnAck,
    to: AnswerTo,
    result: Result<(), Refusal>,
}

/// A plain cumulative accept that had to wait for the outcomes of the pending acks under it.
pub(super) struct WaitedUpTo {
    under: Vec<(TxnId, u64)>,
    wanted: Result<SettleCommand, Refusal>,
    to: AnswerTo,
}

impl DispatcherTask {
    /// Carries out an ack, after the calls to coordinators that it needs. Its stream's later frames wait for these.
    ///
    /// A release settles nothing: it reports the abort that follows. It needs no handle, because the messages are held no more.
    pub(super) fn settle_in(&mut self, ack: TxnAck, to: AnswerTo) {
        if let SettleVerb::Release { reason, counts, .. } = &ack.wanted.verb {
            self.dispatcher.transactions_mut().on_abort_reported(ack.txn, reason.clone(), *counts);
            let mark_delete = self.dispatcher.backlog().mark_delete();
            return match to {
                AnswerTo::Call(answer, _) => drop(answer.send(Ok(mark_delete))),
                to => self.answer_in_turn(to, Ok(mark_delete)),
            };
        }
        self.traffic.note_ack(self.now_ms);
        let who = match self.presented_in(&ack, &to) {
            Ok(who) => who,
            Err(refusal) => return self.answer_in_turn(to, Err(refusal)),
        };
        let before = self.dispatcher.transactions().before(ack.txn, who.consumer, &ack.wanted.verb);
        let txn = TransactionRef { by: Some(By::Txn(ack.txn.to_bytes())) };
        if before.is_empty()
            && participant::joined(&self.segment, &txn, &ack.principal, self.name.as_str())
                .is_some()
        {
            return self.decide(Waited { ack, to, result: Ok(()) });
        }
        self.set_waiting(&to, true);
        let (shared, segment) = (Arc::clone(&self.shared), Arc::clone(&self.segment));
        let name = self.name.clone();
        self.joins.push(Box::pin(async move {
            let join = participant::join(
                &shared.transactions,
                &segment,
                &txn,
                &ack.principal,
                name.as_str(),
            );
            let (joined, resolved) = futures::join!(
                join,
                participant::resolve_now(&shared.transactions, &segment, &before)
            );
            Done::Ack(Box::new(Waited { ack, to, result: joined.and(resolved) }))
        }));
    }

    pub(super) fn decide(&mut self, Waited { ack, to, result }: Waited) {
        self.set_waiting(&to, false);
        self.look_at_outcomes();
        let who = match (self.presented_in(&ack, &to), result) {
            (Ok(who), Ok(())) => who,
            (Ok(who), Err(refusal)) if refusal.reason.retry() == Retry::Never => {
                self.dispatcher.transactions_mut().on_ack_refused(ack.txn, who, &ack.wanted.verb);
                return self.answer_in_turn(to, Err(refusal));
            }
            (_, Err(refusal)) | (Err(refusal), _) => return self.answer_in_turn(to, Err(refusal)),
        };
        match self.dispatcher.transactions_mut().settle(ack.txn, who, &ack.wanted.verb) {
            Err(SettleRefused::AckInFlight) => {
                self.set_waiting(&to, true);
                self.carry_out_all();
                let again = Done::Ack(Box::new(Waited { ack, to, result: Ok(()) }));
                self.records.push(Box::pin(async move { again }));
            }
            decided => self.answer_when_done(to, decided.map_err(|refused| refusal(&refused))),
        }
    }

    /// Carries out a plain cumulative accept after asking for these outcomes: a commit is answered before its marker arrives.
    pub(super) fn settle_after(
        &mut self,
        under: Vec<(TxnId, u64)>,
        wanted: SettleCommand,
        to: AnswerTo,
    ) {
        self.set_waiting(&to, true);
        let (shared, segment) = (Arc::clone(&self.shared), Arc::clone(&self.segment));
        self.joins.push(Box::pin(async move {
            let ids: Vec<TxnId> = under.iter().map(|of| of.0).collect();
            let wanted = participant::resolve_now(&shared.transactions, &segment, &ids)
                .await
                .map(|()| wanted);
            Done::UpTo(Box::new(WaitedUpTo { under, wanted, to }))
        }));
    }

    pub(super) fn decide_up_to(&mut self, WaitedUpTo { under, wanted, to }: WaitedUpTo) {
        self.set_waiting(&to, false);
        self.look_at_outcomes();
        let committed = self
            .dispatcher
            .transactions()
            .check_committed(&under)
            .map_err(|refused| refusal(&refused));
        self.settle_now(wanted.and_then(|wanted| committed.map(|()| wanted)), false, to);
    }

    /// Aborts the transactions in which a silent worker has pending acks (WK6). Its connection may hold them open for much longer
    /// than its lease.
    pub(super) fn abort_transactions_of(&mut self, consumer: u64) {
        let Some(member) = self.members.get(&consumer) else { return };
        let (principal, ids) =
            (member.principal.clone(), self.dispatcher.transactions().of_consumer(consumer));
        if ids.is_empty() {
            return;
        }
        let shared = Arc::clone(&self.shared);
        self.joins.push(Box::pin(async move {
            participant::abort(&shared.transactions, &principal, &ids).await;
            Done::Answer { to: AnswerTo::Nobody, result: Ok(0) }
        }));
    }

    /// A stream may repeat an ack with the handle of an earlier stream. That handle is valid for nothing else.
    fn presented_in(&self, ack: &TxnAck, to: &AnswerTo) -> Result<PresentedHandle, Refusal> {
        if ack.is_by_offset {
            return Ok(PresentedHandle::without_handle(NO_CONSUMER));
        }
        let handle = &ack.wanted.handle;
        self.presented(handle, to).or_else(|refusal| match to {
            AnswerTo::Stream { consumer, .. } => {
                self.presented(handle, &AnswerTo::Nobody)?;
                Ok(PresentedHandle { consumer: *consumer, attempt: 0, earlier: false })
            }
            _ => Err(refusal),
        })
    }

    fn set_waiting(&mut self, to: &AnswerTo, is_waiting: bool) {
        if let AnswerTo::Stream { consumer, stream, .. } = to
            && let Some(member) = self.members.get_mut(consumer)
            && member.stream == *stream
        {
            member.waits_for_ack = is_waiting;
            member.resume();
        }
    }

    /// Tells the dispatcher the outcomes that the cursor has applied since the last look.
    pub(super) fn look_at_outcomes(&mut self) {
        let ended = Some(self.segment.ledger().acks_ended());
        if std::mem::replace(&mut self.acks_ended, ended) != ended {
            self.apply_outcomes(self.dispatcher.transactions().with_pending_acks().collect());
        }
    }

    pub(super) fn apply_outcomes(&mut self, of: Vec<TxnId>) {
        let ledger = self.segment.ledger();
        let Some((next, outcomes)) = ledger.ack_outcomes(self.id, of.into_iter()) else { return };
        for (txn, outcome) in outcomes {
            self.dispatcher.transactions_mut().on_outcome(txn, outcome, next.0);
        }
        // An external consumer's commit may have moved the cursor either way.
        if self.dispatcher.consumers().unstopped() == 0 {
            self.dispatcher.on_cursor_moved(next.max(ledger.log_start()).0);
        }
    }
}
