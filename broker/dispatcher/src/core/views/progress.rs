//! Questions about the work that is in flight or due.

use crate::{
    DispatchBatch, Dispatcher,
    core::{
        effects::EffectQueue,
        parts::{
            DelayTimers, DeliveryHold, JoinedChunks, LookAheadScan, MessageExpiry, RateThrottle,
            SplitBarrier,
        },
        reads::is_reading,
        tracker::DeliveryTracker,
    },
};

/// A read-only view of everything that a dispatcher waits for.
#[derive(Debug)]
pub struct ProgressView<'a, B> {
    tracker: &'a DeliveryTracker<B>,
    effects: &'a EffectQueue<B>,
    timers: &'a DelayTimers,
    look_ahead: &'a LookAheadScan,
    expiry: &'a MessageExpiry,
    joined: &'a JoinedChunks,
    delivery_hold: &'a DeliveryHold,
    rate: &'a RateThrottle,
    split_barrier: &'a SplitBarrier,
}

impl<B: DispatchBatch> Dispatcher<B> {
    /// The work that is in flight or due.
    #[must_use]
    pub fn progress(&self) -> ProgressView<'_, B> {
        let Self {
            tracker,
            effects,
            timers,
            look_ahead,
            expiry,
            joined,
            delivery_hold,
            rate,
            split_barrier,
            ..
        } = self;
        ProgressView {
            tracker,
            effects,
            timers,
            look_ahead,
            expiry,
            joined,
            delivery_hold,
            rate,
            split_barrier,
        }
    }
}

impl<B: DispatchBatch> ProgressView<'_, B> {
    /// The next time at which a timer changes the state.
    #[must_use]
    pub fn next_time(&self) -> Option<u64> {
        if self.tracker.terms.stopping() {
            return None;
        }
        let in_grace = self.tracker.members.in_grace(self.tracker.terms.now());
        let gathered = |time_ms: u64| time_ms.max(self.timers.gathers_until());
        let times = [
            self.tracker.offsets.next_due().map(gathered),
            self.tracker
                .reading
                .next_read_ahead(&self.tracker.terms, &self.tracker.offsets)
                .map(gathered),
            self.tracker.reading.timed().next_time().map(gathered),
            self.tracker.offsets.first_lease_end(),
            self.tracker.members.next_time(),
            self.expiry.next_expiry(&self.tracker.terms, &self.tracker.members),
            self.tracker.sizes.undue().next_time(),
            self.effects.drops.due_ms(),
            self.joined.next_time(),
            in_grace.then(|| self.tracker.members.grace_until()),
            // The end of a drain may have passed while its consumer is within its grace.
            self.tracker.assignment.next_time().filter(|at| *at > self.tracker.terms.now()),
        ];
        times.into_iter().flatten().min()
    }

    /// Milliseconds until the rate allows a waiting delivery; none if nothing waits, or it waits for another rate.
    #[must_use]
    pub fn next_rate_ms(&self) -> Option<u64> {
        self.rate.next_ms()
    }

    /// Whether a message that a consumer has credit for waits for the rate limit.
    #[must_use]
    pub fn waits_for_rate(&self) -> bool {
        self.rate.is_awaited()
    }

    /// Whether any record or lease waits for [`Dispatcher::flush`].
    #[must_use]
    pub fn is_holding(&self) -> bool {
        self.effects.is_holding()
    }

    /// Whether a dead letter is not stored yet, or a message may be due to become one.
    #[must_use]
    pub fn has_dead_letters_due(&self) -> bool {
        let may_be_due = self.expiry.may_be_due() || self.look_ahead.has_overdue();
        (may_be_due && self.tracker.terms.rules().dead_letters)
            || self.effects.dead_letters.under_way() > 0
    }

    /// Whether work in flight may make more messages deliverable without further input.
    #[must_use]
    pub fn expects_more(&self) -> bool {
        let ending = self.tracker.offsets.any_ending() && !self.effects.records.failed();
        is_reading(self.tracker, self.look_ahead, self.delivery_hold)
            || self.tracker.keys.table_changes()
            || ending
            || self.expiry.blocks_deliveries()
            || self.split_barrier.expects_parent(&self.tracker.terms)
    }

    /// Whether the task may end: no consumer is attached or may reconnect, and nothing is in progress. Delays are durable, or found
    /// again by reading, and need no timer without consumers.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.is_quiet() && !self.rules_have_work()
    }

    /// As [`Self::is_idle`], until [`Self::next_time`]: a new dispatcher that starts by then misses nothing.
    #[must_use]
    pub fn only_waits(&self) -> bool {
        self.is_quiet()
            && !self.rules_have_work_now()
            && !is_reading(self.tracker, self.look_ahead, self.delivery_hold)
            && self.tracker.offsets.first_lease_end().is_none()
    }

    fn is_quiet(&self) -> bool {
        self.tracker.members.len() == 0
            && self.effects.records.is_empty()
            && !self.effects.is_holding()
            && self.effects.dead_letters.is_empty()
            && self.effects.out.is_empty()
            && !self.tracker.members.in_grace(self.tracker.terms.now())
            && !self.tracker.poison.are_kept(self.tracker.terms.now())
    }

    /// Whether the rules have work to do, now or later, even without consumers.
    fn rules_have_work(&self) -> bool {
        let may_expire_once_due =
            self.tracker.terms.expires() && self.tracker.offsets.waiting() > 0;
        self.expiry.has_timer()
            || may_expire_once_due
            || self.tracker.sizes.undue().next_time().is_some()
            || self.rules_have_work_now()
    }

    fn rules_have_work_now(&self) -> bool {
        let expires = self.expiry.has_work_now(&self.tracker.terms);
        let looks_ahead = self.tracker.terms.looks_ahead()
            && self.look_ahead.next_unscanned(&self.tracker.offsets) < self.tracker.offsets.end();
        expires || looks_ahead || self.tracker.offsets.dropped() > 0
    }
}
