//! Acks in transactions (TX13, TX14).
//!
//! ```text
//! Held ─ ack ─► Acked ─┬─ commit ─► settled
//!                      └─ abort ──► Ending ─► redelivered with the next attempt, or a dead letter
//! ```
//! An acked message has no lease and no holder: it uses none of its consumer's capacity, and stays as it is when that one is lost.
//! It still names the consumer, because no other one may get the messages that must follow it.

use geminga_proto::txn::{TxnId, TxnOutcome};

use super::{
    Action, Batch, Change, Claimed, Core, Decision, Kind, Lease, Presented, SettleRefused, State,
    Verb,
    attempts::out_of_attempts,
    parts::{Consumer, StateRun, What},
    settles::Found,
};

impl<B: Batch> Core<B> {
    /// Accepts messages when the transaction commits: all of them, or none. Only `Accept` and `UpTo` are acks. Messages that are
    /// pending in the same transaction may be named again, under any handle.
    ///
    /// # Errors
    /// [`SettleRefused`].
    pub fn settle_in(
        &mut self,
        txn: TxnId,
        who: Presented,
        verb: &Verb,
    ) -> Result<Decision, SettleRefused> {
        self.flush();
        self.unawaited.hold_leases(false);
        self.begin_settle(who, verb)?;
        let found = self.found_for(txn, who, verb)?;
        if found.is_empty() {
            return Ok(Decision::Now);
        }
        self.count_settled(&found);
        if self.terms.policy().attempts_max > 0 {
            self.change_consumer(who.consumer, Consumer::acks_in_transaction);
        }
        let name = match self.members.name_of(who.consumer) {
            "" => self.members.earlier_name(who.consumer).to_owned(),
            name => name.to_owned(),
        };
        let mut acked: Vec<Lease> = Vec::new();
        for &(start, end, state) in &found {
            let (State::Held { attempt, .. } | State::Kept { attempt, .. }) = state else {
                continue;
            };
            match acked.iter_mut().find(|alike| alike.attempt == attempt) {
                Some(alike) => alike.runs.push((start, end)),
                None => {
                    let (consumer, name, runs) = (who.consumer, name.clone(), vec![(start, end)]);
                    acked.push(Lease { consumer, name, runs, attempt, left_ms: 0 });
                }
            }
        }
        self.add_pending(txn, &acked);
        let runs = found.iter().map(|run| (run.0, run.1)).collect();
        let what = What::Pending { txn, by: who.consumer, runs };
        Ok(Decision::Recorded(self.record(what, Change::Pending(txn, acked))))
    }

    /// Handles an ack whose transaction is not open: its messages are treated as after an abort.
    pub fn on_ack_refused(&mut self, txn: TxnId, who: Presented, verb: &Verb) {
        if self.begin_settle(who, verb).is_ok()
            && let Ok(found) = self.found_for(txn, who, verb)
        {
            self.end_aborted(txn, &found, (false, false));
        }
    }

    /// As [`Self::on_ack_refused`], for a record that the cursor log has refused. Call it before [`Self::on_recorded`].
    pub fn on_ack_record_refused(&mut self, id: u64) {
        let Some(recording) = self.records.end(id) else { return };
        if self.records.counts(&recording)
            && let What::Pending { txn, runs, .. } = recording.what
        {
            let acked = self.take_pending(txn, &runs);
            self.end_aborted(txn, &acked, (false, false));
        }
    }

    /// The transactions with pending acks.
    pub fn transactions(&self) -> impl Iterator<Item = TxnId> + '_ {
        self.pending_acks.transactions()
    }

    /// The transaction of a record in flight, if that is an ack in one.
    #[must_use]
    pub fn transaction_of(&self, record: u64) -> Option<TxnId> {
        self.records.transaction_of(record)
    }

    /// Applies an outcome that is durable in the cursor, whose mark-delete is as given. It is ignored while a seek or an ack of the
    /// transaction is being recorded: report it again when that record has ended.
    pub fn on_outcome(&mut self, txn: TxnId, outcome: TxnOutcome, mark_delete: u64) {
        if self.records.resetting() || self.records.pending_acks().any(|(of, _)| of == txn) {
            return;
        }
        let Some(acks) = self.pending_acks.take(txn) else { return };
        let acked = self.acked_within(acks.runs.iter());
        self.end_lots(&acked);
        // Until a feed learns of the end, the messages count towards its worker's lot (WK10). It ignores the attempt.
        for consumer in acks.consumers() {
            if self.connected_feed(consumer).is_some() {
                let (seeks, runs) = (self.seeks(), acks.runs.iter().collect());
                self.out.push(Action::Revoke { consumer, attempt: 1, seeks, runs });
            }
        }
        if outcome.is_commit() {
            let runs: Vec<_> = acked.iter().map(|run| (run.0, run.1)).collect();
            return self.settle_runs(&runs, mark_delete);
        }
        // A backoff is for a failing handler, not for a consumer that was lost or had to reconnect.
        let is_here = |run: &StateRun| matches!(run.2, State::Acked { by, .. } if self.members.get(by).is_some_and(|known| known.is_here()));
        let backs_off = !acks.was_interrupted && acked.iter().all(is_here);
        self.end_aborted(txn, &acked, (true, backs_off));
    }

    /// Whether any ack is pending.
    #[must_use]
    pub fn has_pending_acks(&self) -> bool {
        !self.pending_acks.is_empty()
    }

    /// The other transactions whose outcome may decide an ack of this consumer in `txn`. The consumer may know that outcome before
    /// its marker has arrived: an abort revokes the messages that follow, and a commit frees the way for a cumulative ack.
    #[must_use]
    pub fn transactions_before(&self, txn: TxnId, consumer: u64, verb: &Verb) -> Vec<TxnId> {
        let is_first = self.pending_acks.runs(txn).is_none();
        if self.terms.kind() == Kind::Shared || !(is_first || matches!(verb, Verb::UpTo { .. })) {
            return Vec::new();
        }
        self.pending_acks.transactions_of(consumer).filter(|other| *other != txn).collect()
    }

    /// The transactions whose pending acks conflict with a plain cumulative accept, each with its first message. The consumer may
    /// know of their commits before the markers have arrived.
    #[must_use]
    pub fn transactions_under(&self, verb: &Verb) -> Vec<(TxnId, u64)> {
        let &Verb::UpTo { end } = verb else { return Vec::new() };
        if self.pending_acks.is_empty() || self.terms.is_shared() {
            return Vec::new();
        }
        let first = |txn| Some((txn, self.pending_acks.runs(txn)?.iter().next()?.0));
        self.pending_acks.transactions().filter_map(first).filter(|of| of.1 < end).collect()
    }

    /// Checks that those transactions have committed. After an abort the accept would cover redeliveries that it did not mean.
    ///
    /// # Errors
    /// [`SettleRefused::Conflict`].
    pub fn check_committed(&self, under: &[(TxnId, u64)]) -> Result<(), SettleRefused> {
        let unsettled = under.iter().find(|of| !self.offsets.is_settled(of.1));
        unsettled.map_or(Ok(()), |of| Err(SettleRefused::Conflict(of.1)))
    }

    // ---- the messages of an ack ----

    /// The runs that an ack makes pending, in order.
    fn found_for(&self, txn: TxnId, who: Presented, verb: &Verb) -> Result<Found, SettleRefused> {
        let found = match verb {
            _ if !who.has_handle() => self.found_without_handle(txn, who.consumer, verb),
            Verb::Accept { runs } => self.found_unsettled(who, &self.without_repeats(txn, runs)?),
            Verb::UpTo { .. } if self.terms.is_shared() => Err(SettleRefused::NotInOrder),
            Verb::UpTo { end } => self.found_up_to(txn, who, *end),
            _ => Err(SettleRefused::NotAnAck),
        };
        let is_taken = |at: u64| {
            let state = self.offsets.state(at);
            self.offsets.is_settled(at)
                || matches!(state, Some(State::Acked { .. } | State::Settling { accept: true, .. }))
        };
        match found {
            Err(SettleRefused::NotHeld(at)) if is_taken(at) => Err(SettleRefused::Conflict(at)),
            // A handle of an earlier owner is valid for any fresh offset.
            Ok(found) if found.last().is_some_and(|run| run.1 > self.offsets.end()) => {
                Err(SettleRefused::NotHeld(self.offsets.end()))
            }
            found => found,
        }
    }

    /// As [`Self::found`], where a handle of an earlier owner would be valid for offsets below mark-delete too.
    fn found_unsettled(&self, who: Presented, runs: &[(u64, u64)]) -> Result<Found, SettleRefused> {
        match runs.iter().find(|run| run.0 < self.offsets.mark_delete()) {
            Some(settled) => Err(SettleRefused::NotHeld(settled.0)),
            None => self.found(who, runs, false),
        }
    }

    /// These runs without the messages that are pending in the transaction.
    pub(super) fn without_repeats(
        &self,
        txn: TxnId,
        runs: &[(u64, u64)],
    ) -> Result<Vec<(u64, u64)>, SettleRefused> {
        let Some(own) = self.pending_acks.runs(txn) else {
            return Ok(runs.to_vec());
        };
        let mut rest = Vec::new();
        for &(mut at, end) in runs {
            for repeat in own.within(at, end) {
                let overlaps = |run: &(u64, u64)| run.0 < repeat.1 && repeat.0 < run.1;
                if self.records.pending_acks().any(|(_, runs)| runs.iter().any(overlaps)) {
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
    fn found_up_to(&self, txn: TxnId, who: Presented, end: u64) -> Result<Found, SettleRefused> {
        let last = self.without_repeats(txn, &[(end.saturating_sub(1), end)])?;
        self.found_unsettled(who, &last)?;
        let (from, mut found) = (self.offsets.mark_delete(), Found::new());
        let own = self.pending_acks.runs(txn);
        for run in self.offsets.within(from, end) {
            match run.2 {
                State::Held { by, .. } if by == who.consumer => found.push(run),
                State::Acked { .. } => {
                    let other = own.map_or(run.0, |own| own.next_outside(run.0));
                    if other < run.1 {
                        return Err(SettleRefused::Conflict(other));
                    }
                }
                _ => {}
            }
        }
        if who.earlier {
            let kept = State::Kept { by: who.consumer, attempt: who.attempt };
            let runs = self.claimable(who.consumer, (from, end), who.attempt);
            found.extend(runs.into_iter().map(|(start, until)| (start, until, kept)));
            found.sort_unstable_by_key(|run| run.0);
        }
        Ok(found)
    }

    // ---- changes of pending acks ----

    pub(super) fn restore_pending_acks(&mut self, transactions: Vec<(TxnId, Vec<Lease>)>) {
        transactions.iter().for_each(|(txn, acked)| self.add_pending(*txn, acked));
        // A redelivery may be that of an abort, whose revocations the consumer has never received.
        let redelivery = self.offsets.all().find(|run| run.2.is_parked());
        self.revoke_behind(redelivery.as_slice());
    }

    fn add_pending(&mut self, txn: TxnId, acked: &[Lease]) {
        self.follow_reader();
        for Lease { consumer, name, runs, attempt, .. } in acked {
            for &(start, end) in runs {
                self.put_unsettled(start, end, self.acked_by(*consumer, *attempt));
                self.pending_acks.add(txn, (*consumer, name), (start, end));
            }
        }
    }

    fn acked_by(&self, by: u64, attempt: u32) -> State {
        let blocks = !self.terms.is_shared() && self.pending_acks.reader() != Some(by);
        State::Acked { by, attempt, blocks }
    }

    /// The acked messages within these runs, in order.
    fn acked_within(&self, runs: impl Iterator<Item = (u64, u64)>) -> Vec<StateRun> {
        let mut acked = self.states_of(runs);
        acked.retain(|run| run.2.is_acked());
        acked.sort_unstable_by_key(|run| run.0);
        acked
    }

    /// Takes runs out of a transaction. The caller must change their state next.
    fn take_pending(&mut self, txn: TxnId, runs: &[(u64, u64)]) -> Vec<StateRun> {
        runs.iter().for_each(|run| self.pending_acks.remove(txn, *run));
        let acked = self.acked_within(runs.iter().copied());
        self.end_lots(&acked);
        acked
    }

    /// The record of an ack has failed. The messages are held again, with a new lease, if the stream that sent it still gets
    /// deliveries. Otherwise they are redelivered with their attempt unchanged.
    pub(super) fn not_pending(&mut self, txn: TxnId, consumer: u64, runs: &[(u64, u64)]) {
        let mut held = self.take_pending(txn, runs);
        for run in &mut held {
            run.2 = as_held(run.2, self.lease_until(consumer));
        }
        let is_served = self.members.get(consumer).is_some()
            && held.iter().all(|run| run.2.holder() == Some(consumer))
            && (self.terms.kind() != Kind::Failover || self.assignment.active() == Some(consumer));
        if is_served {
            for (start, end, state) in held {
                self.put(start, end, Some(state));
                self.revoke_too_early(start, end);
            }
        } else {
            self.revoke_behind(&held);
            self.revoke(&held);
            self.revoke_followers(&held);
        }
    }

    /// An abort is a release that counts. It also revokes the messages that must follow, so that they come again in order.
    /// `are_all` is false for an ack that came too late, since the transaction may have had others.
    fn end_aborted(&mut self, txn: TxnId, runs: &[StateRun], (are_all, backs_off): (bool, bool)) {
        let held: Vec<StateRun> =
            runs.iter().map(|run| (run.0, run.1, as_held(run.2, 0))).collect();
        // The consumer no longer holds them, so that they are not among the revoked ones.
        for &(start, end, state) in &held {
            if let State::Held { attempt, .. } = state {
                self.put(start, end, Some(State::Ending { attempt }));
            }
        }
        self.revoke_behind(&held);
        let ended = self.judge_abort(txn, &held, are_all);
        let reason = match self.pending_acks.report(txn) {
            Some(report) if !report.reason.is_empty() => report.reason.clone(),
            _ => out_of_attempts("its transaction was aborted"),
        };
        self.end_attempts_with(&ended, &reason, backs_off);
    }

    /// With ordered delivery, revokes everything that follows the first of these runs, also from a consumer that has yet to claim it.
    fn revoke_behind(&mut self, runs: &[StateRun]) {
        if let Some(first) =
            runs.first().filter(|_| !self.terms.is_shared() && !self.terms.whole_batches())
        {
            self.doubts.add(first.0, first.1);
            let behind = self.offsets.runs_where(first.0, u64::MAX, State::is_held);
            self.revoke(&behind);
        }
    }

    // ---- consumers ----

    /// With ordered delivery, the pending acks of all consumers but the one that gets the messages block the later messages.
    pub(super) fn follow_reader(&mut self) {
        let reader = match self.terms.kind() {
            Kind::Exclusive => self.members.iter().next().map(|(id, _)| id),
            Kind::Failover => self.assignment.active(),
            Kind::Shared | Kind::KeyShared => None,
        };
        if self.pending_acks.set_reader(reader) {
            self.rename_pending(Some);
        }
    }

    /// A consumer that has reconnected keeps its pending acks. Its claims tell which instances it was, and its name if it `resumes`.
    pub(super) fn keep_pending_acks(
        &mut self,
        (consumer, name): (u64, &str),
        claims: &[Claimed],
        resumes: bool,
    ) {
        let members = &self.members;
        let was = |id: u64, of: &str| {
            let has_left = members.get(id).is_none_or(|known| !known.is_here() || of == name);
            (resumes && of == name)
                || (has_left && claims.iter().any(|claim| claim.presented.consumer == id))
        };
        let former = self.pending_acks.pass_to((consumer, name), was);
        if !former.is_empty() {
            self.rename_pending(|by| former.contains(&by).then_some(consumer));
        }
    }

    /// A consumer has left. The keys of its pending acks wait for their outcome, also if a consumer of its name takes its seat.
    pub(super) fn block_keys_of(&mut self, consumer: u64) {
        if self.terms.by_key() && self.pending_acks.transactions_of(consumer).next().is_some() {
            self.rename_pending(|by| (by == consumer).then_some(by));
        }
    }

    /// Sets the state of pending messages anew, for those consumers that `successor` gives one for.
    fn rename_pending(&mut self, successor: impl Fn(u64) -> Option<u64>) {
        for (start, end, state) in self.acked_within(self.pending_acks.all_runs()) {
            if let State::Acked { by, attempt, .. } = state
                && let Some(by) = successor(by)
            {
                self.put(start, end, Some(self.acked_by(by, attempt)));
            }
        }
    }

    /// With ordered delivery, the first offset with a pending ack of another consumer. This one may claim nothing after it.
    pub(super) fn first_pending_of_others(&self, consumer: u64) -> u64 {
        if self.terms.is_shared() || self.pending_acks.is_empty() {
            return u64::MAX;
        }
        let of_other = |run: &StateRun| matches!(run.2, State::Acked { by, .. } if by != consumer);
        self.offsets.all().find(of_other).map_or(u64::MAX, |run| run.0)
    }
}

fn as_held(state: State, until: u64) -> State {
    match state {
        State::Acked { by, attempt, .. } | State::Kept { by, attempt } => {
            State::Held { by, attempt, until }
        }
        held => held,
    }
}
