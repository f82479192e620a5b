//! Carries out the actions of the dispatcher, answers callers, and updates metrics.

use std::time::Duration;

use geminga_base::errors::Refusal;
use geminga_core::spans;
use geminga_dispatcher::{
    BatchDelivery, DispatchBatch, DispatchCounts, DispatchKind, DispatcherAction, HeldBy,
    RecordedChange, SplitBlocker,
};
use geminga_ownership::dispatchers::CommandReply;
use geminga_proto::{
    reason::Reason,
    v1::{Assigned, Delivery, Settled, Taken, consume_reply::Reply},
};
use tokio::time::Instant;

use super::{DispatcherTask, Done, ReadRequest, explain::held_by, feeds::ready, queued::Queued};
use crate::durable;

/// The interval between checks for the cause that blocks the next message.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The recipient of a record's outcome.
pub(super) enum AnswerTo {
    Stream {
        consumer: u64,
        stream: u64,
        token: u64,
        /// The tokens of later accepts that share the record.
        later: Vec<u64>,
        began: Instant,
    },
    Call(CommandReply<u64>, Instant),
    /// With the number that is answered instead of the mark-delete offset.
    Cancel(CommandReply<u64>, u64),
    /// The child of a split, whose answer is yes.
    Child(CommandReply<Option<SplitBlocker>>),
    Nobody,
}

impl DispatcherTask {
    pub(super) fn carry_out_all(&mut self) {
        loop {
            while let Some(action) = self.next_action() {
                self.carry_out(action);
            }
            let ledger = self.segment.ledger();
            let is_open = |txn| ledger.open_transaction(txn).is_some();
            if !self.dispatcher.transactions().has_undecided()
                || !self.dispatcher.transactions_mut().on_markers(ledger.markers(), is_open)
            {
                return;
            }
        }
    }

    /// Any event or action may have shown the dispatcher more delayed messages, so each step begins with their timers.
    fn next_action(&mut self) -> Option<DispatcherAction<Queued>> {
        self.limit_timers();
        self.dispatcher.step()
    }

    fn carry_out(&mut self, action: DispatcherAction<Queued>) {
        match action {
            DispatcherAction::Deliver(delivery) => self.deliver(delivery),
            DispatcherAction::Read { of, generation, from, bytes_max, messages_max } => {
                self.read(ReadRequest { of, generation, from, bytes_max, messages_max });
            }
            DispatcherAction::Record { id, change } => self.record(id, change),
            DispatcherAction::Revoke { consumer, attempt, seeks, runs } => {
                self.members.revoke(consumer, attempt, seeks, runs);
            }
            DispatcherAction::Assign { consumer, active, epoch } => {
                self.members.reply(consumer, Reply::Assigned(Assigned { active, epoch }));
            }
            DispatcherAction::Offer { consumer, offer } => {
                self.members.reply(consumer, Reply::Ready(ready(offer)));
            }
            DispatcherAction::Taken { consumer, offer } => {
                let (waiting, ready) =
                    (self.dispatcher.backlog().length().messages, offer.map(ready));
                let lease_ms = self.settings.lease_ms;
                self.members.reply(consumer, Reply::Taken(Taken { waiting, ready, lease_ms }));
            }
            DispatcherAction::Replaced { consumer } => {
                let message = "another consumer took its place: one of the same name, or any if this one made no progress";
                self.finish(consumer, Err(Refusal::new(Reason::ConsumerReplaced, message)));
            }
            DispatcherAction::LogLeases(leases) => {
                durable::log_leases(self.segment.ledger(), self.id, leases);
            }
            DispatcherAction::PublishDead(letters) => self.store_copies(letters),
        }
    }

    fn record(&mut self, id: u64, change: RecordedChange) {
        if let RecordedChange::DeadLetter(letters) = &change
            && letters.is_empty()
        {
            let here = geminga_proto::ids::Offset(self.dispatcher.backlog().mark_delete());
            let done = Done::Record { id, result: Ok(here) };
            self.records.push(Box::pin(async move { done }));
            return;
        }
        if let Some(AnswerTo::Stream { began, .. }) = self.answers.get_mut(&id) {
            *began = self.now; // the time for which a record was held back is no latency
        }
        let settlement =
            self.commits.settlement_of(id).unwrap_or_else(|| durable::settlement(change));
        let settled = self.segment.ledger().settle(self.id, settlement);
        self.records.push(Box::pin(async move { Done::Record { id, result: settled.await } }));
    }

    fn deliver(&mut self, mut delivery: BatchDelivery<Queued>) {
        let consumer = delivery.consumer;
        let bytes = delivery.batch.bytes();
        let was_delivered = self.segment.note_delivery(self.id, &delivery.runs);
        self.throttle.take(delivery.messages, bytes);
        self.dispatcher.on_rate_wait(self.throttle.wait_ms());
        self.shared.core.metrics.dispatch_messages.inc_by(delivery.messages);
        self.shared.core.metrics.dispatch_bytes.inc_by(bytes);
        self.traffic.count(delivery.messages, bytes, self.now_ms);
        let traceparent = &delivery.batch.stored.header.traceparent;
        let span = spans::deliver(traceparent, &self.segment, delivery.messages as u32);
        let isolation_ms = self.dispatcher.consumers().isolation_ms(&delivery);
        let messages = self.members.messages(&self.dispatcher, &mut delivery, was_delivered);
        self.dispatcher.reuse_runs(std::mem::take(&mut delivery.runs));
        let mut jobs = delivery.jobs.map(|jobs| *jobs).unwrap_or_default();
        for mut message in messages {
            (message.suspect, message.isolation_ms) =
                (isolation_ms.is_some(), isolation_ms.unwrap_or(0));
            message.lot = jobs.reduced_prefetch;
            message.follows = take_for(&message, &mut jobs.follows);
            message.expires_in_ms = take_for(&message, &mut delivery.expires_in_ms);
            if let Some(pull) = self.pulls.get_mut(&consumer) {
                pull.push(message);
            } else {
                let held = delivery.batch.held.clone();
                self.members.deliver(&mut self.dispatcher, consumer, message, held);
            }
        }
        drop(span);
    }

    pub(super) fn answer(&mut self, to: AnswerTo, result: Result<u64, Refusal>) {
        match to {
            AnswerTo::Stream { consumer, stream, token, later, began } => {
                self.shared.metrics.settle_duration.observe((self.now - began).as_secs_f64());
                if let Err(refusal) = &result {
                    self.shared.core.metrics.refuse(refusal.reason);
                }
                let member = self.members.get_mut(&consumer);
                let Some(member) = member.filter(|member| member.stream == stream) else { return };
                member.settles = member.settles.saturating_sub(1 + later.len());
                for token in std::iter::once(token).chain(later) {
                    member.push(match &result {
                        Ok(next) => Reply::Settled(Settled { token, mark_delete_next: *next }),
                        Err(refusal) => Reply::SettleRefused(refusal.clone().settle_refused(token)),
                    });
                }
                member.resume();
            }
            AnswerTo::Call(answer, began) => {
                self.shared.metrics.settle_duration.observe(began.elapsed().as_secs_f64());
                let _gone = answer.send(result);
            }
            AnswerTo::Cancel(answer, messages) => drop(answer.send(result.map(|_| messages))),
            AnswerTo::Child(answer) => drop(answer.send(result.map(|_| None))),
            AnswerTo::Nobody => {}
        }
    }

    fn count_events(&mut self, tally: DispatchCounts) {
        if self.releases_delayed {
            return;
        }
        self.count_ignored_delays(tally.delays_ignored);
        self.count_worker_stalls(tally.worker_stalls);
        self.count_removed(&tally);
        let metrics = &self.shared.metrics;
        metrics.redeliveries.inc_by(tally.redelivered);
        self.shared.core.metrics.dead_letters.inc_by(tally.dead_lettered);
        metrics.lease_expiries.inc_by(tally.leases_expired);
        metrics.suspects.inc_by(tally.suspected);
        metrics.key_range_moves.inc_by(tally.key_ranges_moved);
        metrics.dispatch_throttled.inc_by(Duration::from_millis(tally.throttled_ms).as_secs_f64());
        metrics.dispatch_throttled_bytes.inc_by(tally.throttled_bytes);
    }

    /// Updates the metrics and the dispatcher's visible state.
    pub(super) fn count(&mut self) {
        let tally = self.dispatcher.take_tally();
        if tally != DispatchCounts::default() {
            self.count_events(tally);
        }
        self.count_timers();
        self.memory.set_backlog_bytes(
            self.dispatcher.backlog().last_errors_bytes()
                + self.dispatcher.backlog().requeues_bytes()
                + self.dispatcher.refused_copies_bytes(),
        );
        let (delayed, consumers) =
            (self.dispatcher.timers().waiting_messages(), self.dispatcher.consumers().unstopped());
        let look = self.look_due <= self.now;
        if look {
            self.look_due = self.now + LOOK_EVERY;
        }
        self.check_stuck(look);
        let has_external_consumer = look && self.external_consumer().is_some();
        let mut seen = self.seen.lock();
        if look {
            let next = match () {
                () if has_external_consumer => None,
                () if self.dispatcher.backlog().has_next() => {
                    Some(self.dispatcher.explainer().why_not())
                }
                () => self
                    .dispatcher
                    .transactions()
                    .waits_for_transaction()
                    .then_some(HeldBy::OpenTransaction),
            };
            seen.blocked =
                next.filter(|by| *by != HeldBy::Nothing).map(|by| held_by(by).as_str_name());
        }
        self.report_to_segment(&mut seen, consumers);
        seen.delayed = delayed;
        seen.dead_letters = self.dispatcher.backlog().dead_letters();
        if seen.consumers as u64 != consumers || self.dispatcher.kind() == DispatchKind::Failover {
            seen.consumers = u32::try_from(consumers).unwrap_or(u32::MAX);
        }
        let active = self.dispatcher.consumers().active_name();
        if seen.consumer.as_deref() != active {
            seen.consumer = active.map(str::to_owned);
        }
    }
}

/// Takes the next message's elements from a list that has one for each offset of a delivery, or none.
fn take_for(message: &Delivery, list: &mut Vec<u64>) -> Vec<u64> {
    if list.is_empty() {
        return Vec::new();
    }
    let count: u64 = message.deliver.iter().map(|range| range.last + 1 - range.first).sum();
    let count = count as usize;
    if count < list.len() { list.drain(..count).collect() } else { std::mem::take(list) }
}
