//! Consumers that treat a batch as one entry. They acknowledge it when they have processed all of its messages, so a batch that was
//! cut would never be settled. A delivery therefore takes every message of its batch that is neither settled nor with a consumer,
//! whatever the credit, the limits and the pauses of the others say.
//!
//! Such consumers cannot claim messages or drop revoked ones. So they have no leases, no prefetch window and no grace period, and no
//! message is revoked because an earlier one comes again. A subscription has either only such consumers or none.

use std::collections::BTreeSet;

use super::parts::{MessageState, members::queries::is_connected};
use crate::{
    AttachRefused, ClaimedMessages, ConsumerPolicy, DispatchBatch, Dispatcher, KeySlots,
    PresentedHandle, SlotsRefused,
};

impl<B: DispatchBatch> Dispatcher<B> {
    /// Prepares for consumers that read the log in another way than those before, and sets whether they take whole batches. Consumers
    /// that may reconnect lose their place. The batches in memory are dropped, and the caller must abandon the reads in flight.
    ///
    /// Returns false, and changes nothing, while a consumer is connected.
    pub fn on_whole_batches(&mut self, whole_batches: bool) -> bool {
        if self.tracker.members.iter().any(|(_, known)| is_connected(known, &self.tracker.terms)) {
            return false;
        }
        for id in self.tracker.members.ids() {
            self.attempts.remove_consumer(id, false, &mut self.tracker, &mut self.effects);
        }
        if whole_batches {
            self.tracker.free_all_kept(&mut self.effects);
            self.joined.restore_chunks(&mut self.tracker, &mut self.timers);
        }
        self.tracker.terms.set_whole_batches(whole_batches);
        self.tracker.keys.allow_overtaking(whole_batches);
        self.tracker.reading.was_reset(self.tracker.offsets.frontier());
        true
    }

    /// Limits the unacknowledged messages of each such consumer, and of all together, on a shared or key-shared subscription. The
    /// batch that reaches a limit may exceed it.
    pub fn limit_whole_batches(&mut self, per_consumer_max: u64, all_max: u64) {
        if self.tracker.terms.limit_whole_batches((per_consumer_max, all_max)) {
            self.follow_limits();
        }
    }

    /// Leaves the chunks of incomplete messages out of these limits. Their consumers would otherwise wait for the rest for ever.
    pub(super) fn allow_for_begun_chunks(&mut self) {
        if self.tracker.terms.limits_whole_batches() {
            let chunks = self.chunks.count_begun(&self.tracker.offsets);
            if self.tracker.terms.set_begun_chunks(chunks) {
                self.follow_limits();
            }
        }
    }

    fn follow_limits(&mut self) {
        for id in self.tracker.members.ids() {
            self.tracker.reindex_consumer(id);
        }
    }

    /// Checks that a new consumer with these sticky ranges, or without any, fits the others. It takes the place of `earlier`.
    ///
    /// # Errors
    /// [`SlotsRefused`].
    pub fn check_key_slots(
        &self,
        slots: Option<&KeySlots>,
        earlier: Option<u64>,
    ) -> Result<(), SlotsRefused> {
        let (members, keys) = (&self.tracker.members, &self.tracker.keys);
        if slots.is_some() && !self.tracker.terms.by_key() {
            return Err(SlotsRefused::NotByKey);
        }
        if slots.is_some() != keys.is_sticky() && members.iter().any(|of| Some(of.0) != earlier) {
            return Err(SlotsRefused::OtherMode);
        }
        match slots.and_then(|slots| keys.rival_for(slots, earlier)) {
            Some(rival) => Err(SlotsRefused::Taken(members.name_of(rival).to_owned())),
            None => Ok(()),
        }
    }

    /// Gives a consumer that has just attached the ranges that [`Self::check_key_slots`] has passed.
    pub fn set_key_slots(&mut self, consumer: u64, slots: &KeySlots) {
        let is_free = self.tracker.members.is_free(consumer);
        self.tracker.keys.stick(consumer, slots);
        self.tracker.keys.set_free(consumer, is_free);
    }

    /// Continues a consumer on another stream, with its name, its place and all messages that it holds.
    ///
    /// # Errors
    /// [`AttachRefused`].
    pub fn take_over(
        &mut self,
        consumer: u64,
        earlier: u64,
        policy: ConsumerPolicy,
    ) -> Result<(), AttachRefused> {
        let held = self
            .tracker
            .members
            .get(earlier)
            .map(|known| self.tracker.offsets.states_of(known.held().iter()));
        let attempt_of = |(_, _, state)| match state {
            MessageState::Held { attempt, .. } => Some(attempt),
            _ => None,
        };
        let attempts: BTreeSet<u32> = held.into_iter().flatten().filter_map(attempt_of).collect();
        let claim = |attempt| ClaimedMessages {
            presented: PresentedHandle { consumer: earlier, attempt, earlier: false },
            runs: vec![(0, u64::MAX)],
        };
        let claims: Vec<ClaimedMessages> = attempts.into_iter().map(claim).collect();
        let name = self.tracker.members.name_of(earlier).to_owned();
        self.resume(consumer, &name, &claims, policy).map(drop)
    }
}
