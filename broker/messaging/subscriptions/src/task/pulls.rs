//! Calls that wait for messages.

use std::time::Duration;

use geminga_base::errors::Refusal;
use geminga_dispatcher::{AttachRefused, DispatcherSettings, LeaseExpiry, PullCall, name_for_call};
use geminga_ownership::dispatchers::{CommandReply, PullCommand};
use geminga_proto::{reason::Reason, v1::Delivery};
use tokio::time::Instant;

use super::{DispatcherTask, modes::Mode};
use crate::consumers::runs;

/// After a call's deadline, the longest wait for reads and records that are in flight.
const LOOK_MAX: Duration = Duration::from_secs(5);

/// A call that waits for messages.
pub(super) struct Pull {
    deliveries: Vec<Delivery>,
    answer: CommandReply<Vec<Delivery>>,
    deadline: Instant,
}

impl Pull {
    pub(super) fn push(&mut self, delivery: Delivery) {
        self.deliveries.push(delivery);
    }

    /// The time at which the call must be checked even if nothing happens.
    pub(super) fn next(&self, now: Instant) -> Instant {
        if self.deadline > now { self.deadline } else { self.deadline + LOOK_MAX }
    }
}

impl DispatcherTask {
    pub(super) fn pull(&mut self, request: PullCommand, answer: CommandReply<Vec<Delivery>>) {
        let allowed = self.check_rules().and_then(|()| self.refuse_beside_external());
        let allowed = allowed.and_then(|()| self.check_isolation(request.is_native));
        if let Err(refusal) = allowed.and_then(|()| self.enter_mode(Mode::default())) {
            return drop(answer.send(Err(refusal)));
        }
        if request.is_native {
            self.adopt();
        }
        self.watchers.pull_came();
        // A poison message needs more evidence if the caller may also hold messages of other segments (L7).
        let (cache, topic) = (&self.shared.core.metadata_cache, self.segment.id().topic);
        if let Some(segments) = cache.with_topic(topic, |now| now.segments.len()) {
            self.dispatcher.configure(DispatcherSettings {
                segments: Some(u32::try_from(segments).unwrap_or(u32::MAX)),
                ..Default::default()
            });
        }
        let instance = self.shared.core.random.u64();
        let name = match (request.consumer_name.as_str(), request.caller) {
            ("", Some(address)) => format!("{}@{address}", name_for_call(instance)),
            ("", None) => name_for_call(instance),
            (name, _) => name.to_owned(),
        };
        if let Some(known) = self.dispatcher.consumers().named(&name)
            && let Some(earlier) = self.pulls.get(&known)
        {
            // A relaying broker keeps an overdue pull open after its caller has left.
            if earlier.deadline <= Instant::now() {
                self.answer_pull(known);
            } else if !earlier.answer.is_closed() {
                let message = format!(
                    "consumer {name} already has a pull in progress; make one call at a time"
                );
                let _gone = answer.send(Err(Refusal::new(Reason::Busy, message)));
                return;
            }
        }
        let wait_ms = request.wait_ms + LOOK_MAX.as_millis() as u64;
        let expiry = if request.expiry_counts {
            LeaseExpiry::FailedAttempt
        } else {
            LeaseExpiry::PossibleCrash
        };
        let call = PullCall {
            lease_ms: request.lease_ms,
            wait_ms,
            stays: !request.consumer_name.is_empty(),
            lasting_leases: request.has_lasting_leases.then_some(expiry),
            backoff: request.backoff,
        };
        let consumer = match self.dispatcher.attach_pull(instance, &name, call) {
            Ok(consumer) => consumer,
            Err(refused) => {
                let refusal = match refused {
                    AttachRefused::Taken(_) | AttachRefused::Outdated => {
                        Refusal::new(Reason::ConsumerExists, refused.to_string())
                    }
                    AttachRefused::TooMany(0) => self.too_many_consumers(),
                    AttachRefused::TooMany(limit) => {
                        let message = format!(
                            "{limit} callers wait or hold messages on this segment; settle some, or pull later"
                        );
                        Refusal::new(Reason::Busy, message)
                    }
                };
                let _gone = answer.send(Err(refusal));
                return;
            }
        };
        self.dispatcher.set_credit(consumer, request.messages_max, request.bytes_max);
        let deadline = Instant::now() + Duration::from_millis(request.wait_ms);
        self.pulls.insert(consumer, Pull { deliveries: Vec::new(), answer, deadline });
    }

    /// Answers calls that have messages, have waited long enough, or whose caller has left. Wakes callers for what is left.
    pub(super) fn answer_pulls(&mut self) {
        self.answer_waiting_pulls();
        if !self.watchers.is_empty() {
            let has_next =
                self.dispatcher.backlog().has_next() && !self.dispatcher.split().waits_for_parent();
            let version = has_next.then(|| self.dispatcher.backlog().version());
            self.watchers.wake(self.dispatcher.kind(), version);
        }
    }

    fn answer_waiting_pulls(&mut self) {
        if self.pulls.is_empty() {
            return;
        }
        let (now, expects) = (Instant::now(), self.dispatcher.progress().expects_more());
        let over = |pull: &Pull| {
            let waited = pull.deadline <= now && (!expects || pull.deadline + LOOK_MAX <= now);
            !pull.deliveries.is_empty() || pull.answer.is_closed() || waited
        };
        let done: Vec<u64> = self
            .pulls
            .iter()
            .filter(|(_, pull)| over(pull))
            .map(|(consumer, _)| *consumer)
            .collect();
        for consumer in done {
            self.answer_pull(consumer);
        }
    }

    fn answer_pull(&mut self, consumer: u64) {
        let Some(pull) = self.pulls.remove(&consumer) else { return };
        self.dispatcher.on_call_over(consumer);
        if let Err(Ok(unheard)) = pull.answer.send(Ok(pull.deliveries)) {
            // The caller left and never saw these messages: they go to others, and no attempt has failed.
            for delivery in unheard {
                self.dispatcher.take_back(consumer, delivery.attempt, &runs(&delivery.deliver));
            }
        }
    }

    pub(super) fn end_pulls(&mut self, why: &Refusal) {
        self.watchers.end(why);
        for (consumer, pull) in std::mem::take(&mut self.pulls) {
            // Its credit ends too, or it would be given messages that nobody sees.
            self.dispatcher.on_call_over(consumer);
            let _gone = pull.answer.send(Err(why.clone()));
        }
    }
}
