//! The subscription's rules, and the frames and calls of queues: `Stop`, `Take`, a consumer that must be alone, counts and purges.

use std::{collections::BTreeMap, time::Duration};

use geminga_dispatcher::{Batch, Delivery};
use geminga_proto::{
    internal::v1::Waiting,
    reason::Reason,
    v1::{QueueSettings, Stopped, Taken, consume_reply::Reply},
};
use tokio::time::Instant;

use super::{
    Dispatcher,
    carry_out::AnswerTo,
    members::Member,
    queued::{Marks, Queued},
};
use crate::{
    dispatchers::{Acks, Answer, ConsumerSpec, rules},
    errors::Refusal,
};

/// The longest wait of a `Take` for reads and records that are in flight.
const TAKE_MAX: Duration = Duration::from_secs(5);
/// The same for a count.
const COUNT_MAX: Duration = Duration::from_secs(1);

/// Requests that are answered when the reads in flight have ended, or at their deadlines.
#[derive(Default)]
pub(super) struct Waiters {
    /// By consumer.
    takes: BTreeMap<u64, Instant>,
    counts: Vec<(Instant, Answer<Waiting>)>,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.takes.is_empty() && self.counts.is_empty()
    }

    pub(super) fn next_time(&self) -> Option<Instant> {
        self.takes.values().chain(self.counts.first().map(|count| &count.0)).min().copied()
    }

    pub(super) fn end(&mut self, why: &Refusal) {
        for (_, answer) in std::mem::take(self).counts {
            let _gone = answer.send(Err(why.clone()));
        }
    }
}

impl Member {
    fn is_consuming(&self) -> bool {
        !self.is_stopped && self.ending.is_none()
    }
}

impl Dispatcher {
    /// # Errors
    /// INVALID_FILTER, for a filter that only a later version can parse.
    pub(super) fn take_rules(
        &mut self,
        queue: QueueSettings,
        filters_on_demand: bool,
    ) -> Result<(), Refusal> {
        if queue != self.queue {
            self.marks = Marks::of(&queue)?;
            if self.core.on_rules(rules(&queue, filters_on_demand)) {
                self.reads.clear();
            }
            self.queue = queue;
        }
        Ok(())
    }

    /// Applies a changed filter whose event still waits behind others. Call it after reading the end of the log: the old filter
    /// must not settle a message that was published after the update.
    ///
    /// # Errors
    /// As [`Self::take_rules`].
    pub(super) fn look_at_filter(&mut self) -> Result<(), Refusal> {
        let filter = &self.queue.filter;
        if filter.is_empty() || self.settings_updates.borrow().2.filter == *filter {
            return Ok(());
        }
        let (_, _, queue, filters_on_demand) = self.settings_updates.borrow().clone();
        self.take_rules(queue, filters_on_demand)
    }

    /// Refuses a consumer that must be alone beside others, and others beside it. Stopped consumers do not count.
    pub(super) fn check_alone(&self, spec: &ConsumerSpec) -> Result<(), Refusal> {
        if spec.stopped || (!spec.alone && self.alone.is_none()) {
            return Ok(());
        }
        let earlier = self.core.named(&spec.name);
        let is_other = |id: &u64| {
            Some(*id) != earlier
                && spec.acks != Acks::ByBatch { replaces: Some(*id) }
                && self.members.get(id).is_some_and(Member::is_consuming)
        };
        let others = if self.alone.as_ref().is_some_and(is_other) {
            "an exclusive consumer: wait until it has left"
        } else if spec.alone && self.members.keys().any(is_other) {
            "other consumers, so this one cannot be exclusive: close them first"
        } else {
            return Ok(());
        };
        let message = format!("subscription {} has {others}", self.name);
        Err(Refusal::new(Reason::ConsumerExists, message))
    }

    /// Whether a consumer may have seen these messages before. An attempt does not count after a crash (L4) or for a suspect (L7).
    pub(super) fn is_redelivered(&self, delivery: &Delivery<Queued>) -> bool {
        self.members.get(&delivery.consumer).is_some_and(|member| member.as_queue)
            && (delivery.attempt > 1
                || delivery.batch.base() < self.segment.end_at_load()
                || self.core.has_suspects(delivery))
    }

    pub(super) fn stop_deliveries(&mut self, consumer: u64) {
        self.core.on_stop(consumer);
        self.count(); // after the answer, the client may rely on the number of consumers
        if let Some(member) = self.members.get_mut(&consumer) {
            member.is_stopped = true;
            member.push(Reply::Stopped(Stopped {}));
        }
    }

    pub(super) fn take_one(&mut self, consumer: u64) {
        let Some(member) = self.members.get(&consumer) else { return };
        if !member.is_stopped || self.waiters.takes.contains_key(&consumer) {
            return self.out_of_turn(consumer, "send Take after Stop, and one at a time");
        }
        if member.ending.is_none() {
            self.core.set_credit(consumer, 1, u64::MAX);
        }
        self.waiters.takes.insert(consumer, self.now + TAKE_MAX);
    }

    pub(super) fn count_waiting(&mut self, answer: Answer<Waiting>) {
        self.waiters.counts.push((self.now + COUNT_MAX, answer));
    }

    pub(super) fn purge(&mut self, answer: Answer<u64>) {
        let purged = self.refuse_beside_member().and_then(|()| {
            self.core.purge().map_err(|refused| Refusal::new(Reason::Busy, refused.to_string()))
        });
        let messages = purged.as_ref().map_or(0, |purged| purged.0);
        self.answer_when_done(AnswerTo::Cancel(answer, messages), purged.map(|purged| purged.1));
    }

    pub(super) fn answer_waiters(&mut self) {
        if self.waiters.is_empty() {
            return;
        }
        let (length, expects_more, now) = (self.core.length(), self.core.expects_more(), self.now);
        self.waiters.takes.retain(|consumer, deadline| {
            let Some(member) = self.members.get(consumer) else { return false };
            if self.core.has_credit(*consumer) && expects_more && now < *deadline {
                return true;
            }
            self.core.set_credit(*consumer, 0, 0);
            member.push(Reply::Taken(Taken { waiting: length.messages }));
            false
        });
        let Some((deadline, _)) = self.waiters.counts.first() else { return };
        if !self.core.is_counting() || *deadline <= now {
            let consumers = self.members.values().filter(|member| member.is_consuming()).count();
            let consumers = u32::try_from(consumers).unwrap_or(u32::MAX);
            let waiting = Waiting { messages: length.messages, held: length.held, consumers };
            self.count(); // after the answer, a deletion relies on the dispatcher's visible state
            for (_, answer) in self.waiters.counts.drain(..) {
                let _gone = answer.send(Ok(waiting));
            }
        }
    }
}
