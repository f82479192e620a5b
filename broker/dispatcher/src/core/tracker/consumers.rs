//! The capacity of consumers, and the choice of the one that gets the next messages.

use super::DeliveryTracker;
use crate::{
    DispatchBatch, DispatchKind, JobConditions, PresentedHandle, SettleRefused, SettleVerb,
    core::{
        parts::{
            Consumer, ConsumerLink, Demand, Feed, MessageState, RecordsInFlight, StateRun,
            members::policy::{ActiveTakeover, ConsumerPolicy, ReleasedCredit, StartReports},
        },
        reads::FEED_READ_AHEAD,
    },
};

/// A caller keeps its share of the keys for this long after an answer. Most call again at once, and each change of the table costs
/// a record.
const SHARE_STAYS_MS: u64 = 1_000;

impl<B: DispatchBatch> DeliveryTracker<B> {
    /// On a shared subscription the active consumer stays until it stops, stalls or leaves, or one with a higher priority displaces it.
    pub(crate) fn choose_single(&mut self) {
        self.yield_if_stalled();
        let active = self.assignment.active().or_else(|| self.members.former_holder());
        let former = active.and_then(|id| self.members.get(id));
        if former.is_some_and(|known| !known.is_stopped() && !known.is_in_line()) {
            return;
        }
        let must_wait =
            self.assignment.hands_over(active, &self.terms, &self.offsets, &self.members);
        let in_line = self.members.iter().filter(|of| of.1.is_in_line());
        let next = in_line.min_by_key(|of| {
            let is_other = Some(of.0) != active;
            (
                of.1.is_stalled(),
                is_other && of.1.policy.takeover == ActiveTakeover::Waits,
                of.1.priority(),
                is_other,
                of.1.arrival,
            )
        });
        let Some(next) = next.map(|of| of.0).filter(|id| !must_wait || Some(*id) == active) else {
            return;
        };
        self.assignment.drain_no_more();
        self.assignment.make_active(next);
        self.change_consumer(next, |known| known.set_standby(false));
    }

    /// Applies the policy of a consumer that has just attached. A feed that continues keeps the options of its earlier streams.
    pub(crate) fn apply_policy(&mut self, consumer: u64, policy: ConsumerPolicy) {
        let ConsumerPolicy {
            priority,
            takeover,
            released_credit,
            start_reports,
            backoff,
            form,
            as_queue,
        } = policy;
        self.change_consumer(consumer, |known| {
            (known.policy.backoff, known.policy.form) = (backoff, form);
        });
        if start_reports == StartReports::Sent {
            self.change_consumer(consumer, |known| known.policy.start_reports = start_reports);
        }
        if takeover == ActiveTakeover::Waits {
            self.change_consumer(consumer, |known| known.policy.takeover = takeover);
        }
        if released_credit == ReleasedCredit::Refunded {
            self.change_consumer(consumer, |known| known.policy.released_credit = released_credit);
        }
        self.change_consumer(consumer, |known| known.set_priority(priority));
        let displaces = |known: &Consumer| known.policy.takeover == ActiveTakeover::Displaces;
        if self.members.get(consumer).is_some_and(displaces) {
            self.yield_to(priority);
        }
        if as_queue {
            self.terms.serve_as_queue();
            self.change_consumer(consumer, Consumer::remove_window);
        }
    }

    /// Puts a stalled single active consumer back in line, if one waits there that is not stalled.
    fn yield_if_stalled(&mut self) {
        let is_stalled = |id: &u64| self.members.get(*id).is_some_and(Consumer::is_stalled);
        if let Some(id) = self.assignment.active().filter(is_stalled)
            && self.members.iter().any(|of| of.1.is_in_line() && !of.1.is_stalled())
        {
            self.change_consumer(id, |known| known.set_standby(true));
        }
    }

    /// Puts the single active consumer back in line, if a consumer with this priority comes before it.
    fn yield_to(&mut self, priority: u32) {
        let active = self.assignment.active().filter(|_| self.terms.has_single_consumer());
        let yields = |id: &u64| self.members.get(*id).is_some_and(|it| priority < it.priority());
        if let Some(id) = active.filter(yields) {
            self.change_consumer(id, |known| known.set_standby(true));
        }
    }

    /// Applies a change of the rule that the first consumer stays.
    pub(crate) fn line_up_consumers(&mut self) {
        let is_standby = self.terms.has_single_consumer();
        for id in self.members.ids() {
            self.change_consumer(id, |known| known.set_standby(is_standby));
            if self.terms.is_shared() {
                self.assignment.has_left(id);
            }
        }
        if self.terms.is_shared() {
            self.assignment.drain_no_more();
        }
    }

    /// See [`Dispatcher::on_call_over`](crate::Dispatcher::on_call_over).
    pub(crate) fn on_call_over(&mut self, consumer: u64) {
        let link = self.members.get(consumer).map(Consumer::link);
        let Some(ConsumerLink::Pull { stays, .. }) = link else { return };
        self.set_credit(consumer, 0, 0);
        let now = self.terms.now();
        let until = if stays { self.terms.grace_from(now) } else { now };
        self.relieve_answered(consumer, Some(consumer));
        self.link_call(consumer, until, now + SHARE_STAYS_MS, stays);
        self.seat_caller();
    }

    /// One caller is enough to keep the pool's share, so the one that was answered last may leave when another calls or is answered.
    pub(crate) fn relieve_answered(&mut self, by: u64, next: Option<u64>) {
        if self.members.get(by).is_some_and(|known| known.is_of_pool())
            && let Some(earlier) = std::mem::replace(&mut self.members.answered_last, next)
        {
            self.link_call(earlier, self.terms.now(), 0, false);
        }
    }

    pub(crate) fn link_call(&mut self, consumer: u64, until: u64, share_until: u64, stays: bool) {
        let share_until = if self.terms.by_key() { share_until } else { 0 };
        self.change_consumer(consumer, |known| {
            known.set_call(ConsumerLink::Pull { until, share_until, stays })
        });
    }

    /// Reports the backlog to a consumer's prefetch window.
    pub(crate) fn size_window(&mut self, consumer: u64) {
        if self.members.get(consumer).is_some_and(Consumer::has_window) {
            let undeliverable = self.offsets.unacked() + self.offsets.waiting();
            let backlog = self.offsets.backlog().saturating_sub(undeliverable);
            self.change_consumer(consumer, |known| known.set_backlog(backlog));
        }
    }

    /// Counts the held messages among these runs as settled by their consumer.
    pub(crate) fn count_settled(&mut self, runs: &[StateRun]) {
        let held = || runs.iter().filter(|run| run.2.is_held());
        let Some(&(_, end, MessageState::Held { by, until, .. })) = held().next_back() else {
            return;
        };
        let (messages, now) = (held().map(|run| run.1 - run.0).sum(), self.terms.now());
        // A full cursor may refuse the settle again and again, until the consumer gets the first unsettled message.
        let renews_timeout = self.offsets.cursor_has_space_for(0);
        self.change_consumer(by, |known| {
            known.settles(messages, end - 1, until, now);
            if renews_timeout {
                known.renew_reduced_prefetch(now);
            }
        });
        self.size_window(by);
    }

    /// See [`Dispatcher::set_credit`](crate::Dispatcher::set_credit).
    pub(crate) fn set_credit(&mut self, consumer: u64, messages: u64, bytes: u64) {
        self.change_consumer(consumer, |known| known.grant_more(messages, bytes));
    }

    /// Messages that this consumer may get now.
    pub(crate) fn capacity(&self, consumer: &Consumer) -> u64 {
        let limits = self.terms.limits();
        let capacity = consumer.capacity(limits.unacked_per_consumer_max);
        if capacity == 0 { 0 } else { capacity.min(self.unacked_left()) }
    }

    /// The number of messages that may be delivered in addition to those that consumers hold.
    pub(crate) fn unacked_left(&self) -> u64 {
        self.offsets.unacked_left(self.terms.limits().unacked_messages_max)
    }

    /// Handles consumers joining or leaving: another consumer may have to become active, or to get keys.
    pub(crate) fn follow_candidates(&mut self) {
        while let Some((name, is_one)) = self.members.take_changed() {
            if self.terms.by_key() {
                self.keys.set_candidate(name, is_one);
            } else if self.terms.is_shared() {
                let Some(id) = self.members.named(&name) else { continue };
                self.change_consumer(id, |it| it.is_passed_over = it.is_stalled() && !is_one);
            } else {
                let known = self.members.named(&name).and_then(|id| self.members.get(id));
                let priority = is_one.then(|| known.map_or(0, |known| known.priority()));
                self.assignment.set_candidate(name, priority);
            }
        }
    }

    /// The consumer that gets the next messages, and how many it may get.
    pub(crate) fn taker(&self) -> Option<(u64, u64)> {
        let next = match self.terms.kind() {
            DispatchKind::Failover => self.assignment.taker()?,
            DispatchKind::Exclusive => self.members.free().next()?,
            DispatchKind::Shared => self.members.next_beside_feeds()?,
            DispatchKind::KeyShared => self.members.next_free()?,
        };
        let capacity = self.capacity(self.members.get(next)?);
        let is_in_order = self.terms.is_shared() || self.feed_order().capacity_in_order(next) > 0;
        (capacity > 0 && is_in_order).then_some((next, capacity))
    }

    pub(crate) fn change_feed(&mut self, consumer: u64, change: impl FnOnce(&mut Feed)) {
        if let Some(feed) = self.members.feed_mut(consumer) {
            change(feed);
            self.reindex_consumer(consumer);
        }
    }

    /// If the consumer is a feed: counts the runs that it has just been given against its take, and describes them.
    pub(crate) fn note_jobs(
        &mut self,
        consumer: u64,
        runs: &[(u64, u64)],
    ) -> Option<Box<JobConditions>> {
        self.members.connected_feed(consumer)?;
        let mut jobs = JobConditions {
            reduced_prefetch: self.poison.prefetch_for_feed(runs.first()?.0, &self.terms),
            ..JobConditions::default()
        };
        let mut followers = 0;
        for &(start, end) in runs {
            if self.terms.by_key() {
                followers += self.keys.distances(start..end, &self.offsets, &mut jobs.follows);
            } else if !self.terms.is_shared() {
                let previous = self.feed_order().previous_held(consumer, start);
                jobs.follows.push(previous.map_or(0, |previous| start - previous));
                jobs.follows.extend([1_u64].repeat((end - start - 1) as usize));
                followers += end - start - u64::from(previous.is_none());
            }
        }
        if followers == 0 {
            jobs.follows.clear();
        }
        self.change_feed(consumer, |feed| {
            feed.taken += runs.iter().map(|run| run.1 - run.0).sum::<u64>();
            feed.followers = feed.followers.saturating_sub(followers);
        });
        Some(Box::new(jobs))
    }

    /// Messages and bytes that consumers would take now. A feed that is not known to be busy counts for one message.
    pub(crate) fn demand(&self) -> (u64, u64) {
        let of_one = |(id, capacity)| Some((capacity, self.members.get(id)?.credit_bytes()));
        let (messages, bytes) = match self.terms.kind() {
            DispatchKind::Exclusive | DispatchKind::Failover => {
                self.taker().and_then(of_one).unwrap_or_default()
            }
            DispatchKind::Shared | DispatchKind::KeyShared => self.members.demand(),
        };
        let feeds = self.members.feeds().waiting() + self.members.feeds().expected();
        let bytes = if feeds > 0 { u64::MAX } else { bytes };
        (messages.saturating_add(feeds).min(self.unacked_left()), bytes)
    }

    pub(crate) fn read_demand(&self) -> Demand {
        let (messages, bytes) = self.demand();
        let reads_ahead = messages > 0 && !self.members.feeds().is_empty();
        let ahead = if reads_ahead { FEED_READ_AHEAD } else { 0 };
        Demand { messages: messages.saturating_add(ahead), bytes }
    }

    /// Checks that settles are possible now, and notes that the consumer's handler works.
    pub(crate) fn begin_settle(
        &mut self,
        who: PresentedHandle,
        verb: &SettleVerb,
        records: &RecordsInFlight,
    ) -> Result<(), SettleRefused> {
        if records.resetting() {
            // A record written after that of the seek would take effect after it, on messages that are about to be revoked.
            return Err(SettleRefused::Seeking);
        }
        let is_stuck = self.members.get(who.consumer).is_some_and(Consumer::has_expired_messages);
        if is_stuck && !matches!(verb, SettleVerb::Extend { .. }) {
            self.change_consumer(who.consumer, Consumer::is_responsive);
        }
        Ok(())
    }

    /// The settle of these messages is being recorded.
    pub(crate) fn begin_settling(&mut self, found: &[StateRun], accept: bool) {
        self.count_settled(found);
        for (start, end, state) in found {
            let (by, attempt, until) = match *state {
                MessageState::Held { by, attempt, until } => (by, attempt, until),
                MessageState::Kept { by, attempt } => (by, attempt, 0),
                MessageState::Settling { .. } => {
                    self.offsets.accepted_again((*start, *end, *state));
                    continue;
                }
                _ => continue,
            };
            self.put(*start, *end, Some(MessageState::Settling { by, attempt, until, accept }));
        }
    }
}
