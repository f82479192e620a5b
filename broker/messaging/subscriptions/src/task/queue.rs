//! The subscription's rules, and the requests of queues: purges, and counts and takes, which wait for the reads in flight.

use std::time::Duration;

use geminga_base::errors::Refusal;
use geminga_catalog::EarlierTtls;
use geminga_ownership::dispatchers::{CommandReply, rules};
use geminga_proto::{internal::v1::Waiting, reason::Reason, v1::QueueSettings};
use tokio::time::Instant;

use super::{DispatcherTask, carry_out::AnswerTo, queued::Marks};

/// The longest wait of a `Take` for reads and records that are in flight.
const TAKE_MAX: Duration = Duration::from_secs(5);
/// The same for a count.
const COUNT_MAX: Duration = Duration::from_secs(1);

impl DispatcherTask {
    /// # Errors
    /// INVALID_FILTER, for a filter that only a later version can parse.
    pub(super) fn take_rules(
        &mut self,
        queue: QueueSettings,
        earlier_ttls: EarlierTtls,
        filters_on_demand: bool,
    ) -> Result<(), Refusal> {
        if queue != self.queue || earlier_ttls != self.earlier_ttls {
            self.marks = Marks::of(&queue)?;
            let segment = self.segment.id().segment;
            if self.dispatcher.on_rules(rules(&queue, &earlier_ttls, segment, filters_on_demand)) {
                self.reads.clear();
            }
            (self.queue, self.earlier_ttls) = (queue, earlier_ttls);
        }
        Ok(())
    }

    /// Applies changed rules whose event still waits behind others. Call it after reading the end of the log: an old filter, TTL or
    /// length limit must not settle a message that was published after the update.
    ///
    /// # Errors
    /// As [`Self::take_rules`].
    pub(super) fn check_rules(&mut self) -> Result<(), Refusal> {
        let old = &self.queue;
        let removes = !old.filter.is_empty()
            || old.ttl_ms.or(old.backlog_max_messages).or(old.backlog_max_bytes).is_some();
        if !removes || self.settings_updates.borrow().2 == *old {
            return Ok(());
        }
        let (revision, settings, queue, filters_on_demand, earlier_ttls) =
            self.settings_updates.borrow().clone();
        self.dead_letters.settings(&settings, revision); // for the letters that the new rules make
        self.take_rules(queue, earlier_ttls, filters_on_demand)
    }

    pub(super) fn count_waiting(&mut self, answer: CommandReply<Waiting>) {
        self.counts.push((self.now + COUNT_MAX, answer));
    }

    pub(crate) fn purge(&mut self, answer: CommandReply<u64>) {
        let purged = self.refuse_beside_member().and_then(|()| {
            self.dispatcher
                .purge()
                .map_err(|refused| Refusal::new(Reason::Busy, refused.to_string()))
        });
        let messages = purged.as_ref().map_or(0, |purged| purged.0);
        self.answer_when_done(AnswerTo::Cancel(answer, messages), purged.map(|purged| purged.1));
    }

    /// The longest wait of a `Take` for the rate limit. A caller that times out may lose its whole connection.
    fn held_take_max(&self) -> Duration {
        self.shared.core.config.limits.unary_deadline / 2
    }

    /// The first deadline of a `Take` or a count.
    pub(super) fn waiters_due(&self) -> Option<Instant> {
        let take = self.members.takes_due(TAKE_MAX, self.held_take_max());
        take.into_iter().chain(self.counts.first().map(|count| count.0)).min()
    }

    /// A `Take` that finds nothing because a message cannot be read gets that reason, since the queue is not empty.
    fn refuse_takes_of_unreadable(&mut self) {
        let Some(why) = self.unreadable.clone() else { return };
        if self.dispatcher.progress().expects_more()
            || self.dispatcher.backlog().length().messages == 0
        {
            return;
        }
        for consumer in self.members.takers() {
            if self.dispatcher.consumers().has_credit(consumer) {
                self.lose(consumer);
                self.finish(consumer, Err(why.clone()));
            }
        }
    }

    pub(super) fn answer_waiters(&mut self) {
        self.refuse_takes_of_unreadable();
        let now = self.now;
        let (is_held, held_max) =
            (self.dispatcher.progress().waits_for_rate(), self.held_take_max());
        self.members.hold_takes(|arrived| is_held && now < arrived + held_max, now);
        self.members.answer_takes(&mut self.dispatcher, |arrived| now < arrived + TAKE_MAX);
        let Some((deadline, _)) = self.counts.first() else { return };
        if !self.dispatcher.backlog().is_counting() || *deadline <= now {
            let (length, consumers) =
                (self.dispatcher.backlog().length(), self.members.count_consuming());
            let waiting = Waiting { messages: length.messages, held: length.held, consumers };
            self.count(); // after the answer, a deletion relies on the dispatcher's visible state
            for (_, answer) in self.counts.drain(..) {
                let _gone = answer.send(Ok(waiting));
            }
        }
    }
}
