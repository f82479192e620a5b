//! Explains why no consumer gets the next message. Of several reasons it picks the one that others can act on.

use super::{Batch, Core, HeldBy, Kind, State, parts::Consumer};

impl<B: Batch> Core<B> {
    /// The reason why deliverable messages are not delivered.
    #[must_use]
    pub fn why_not(&self) -> HeldBy {
        match self.why_no_taker() {
            by @ (HeldBy::NoConsumer | HeldBy::Grace | HeldBy::WaitsForParent) => by,
            _ if self.offsets.barrier_comes_first() => self.why_behind_barrier(),
            by => by,
        }
    }

    pub(super) fn why_behind_barrier(&self) -> HeldBy {
        let is_acked = self.offsets.state(self.offsets.barrier()).is_some_and(State::is_acked);
        if is_acked { HeldBy::PendingAck } else { HeldBy::Order }
    }

    /// Like [`Self::why_not`], for a message that no other message precedes.
    pub(super) fn why_no_taker(&self) -> HeldBy {
        if self.waits_for_parent() {
            return HeldBy::WaitsForParent;
        }
        let active = || self.members.get(self.assignment.active()?);
        let here: Vec<&Consumer> = match self.terms.kind() {
            Kind::Failover => active().into_iter().filter(|consumer| consumer.is_here()).collect(),
            _ => self.members.here().filter(|consumer| !consumer.is_in_line()).collect(),
        };
        if here.is_empty() {
            return if self.members.len() == 0 { HeldBy::NoConsumer } else { HeldBy::Grace };
        }
        let with_credit =
            || here.iter().filter(|consumer| consumer.credit() > 0 || consumer.awaits_offer());
        if with_credit().next().is_none() {
            return HeldBy::NoCredit;
        }
        if self.assignment.draining() {
            return HeldBy::Lease;
        }
        if self.unacked_is_full() || with_credit().all(|consumer| self.holds_its_most(consumer)) {
            return HeldBy::UnackedLimit;
        }
        let is_full = |consumer: &&Consumer| {
            self.capacity(consumer) == 0 && !(consumer.awaits_offer() && consumer.outbox_open())
        };
        if self.chunks.is_blocked || here.iter().all(is_full) {
            return HeldBy::SlowConnection;
        }
        if self.rate.holds() {
            return HeldBy::RateLimit;
        }
        if self.drops.blocks_deliveries {
            return HeldBy::DeadLetter;
        }
        let parked_max = self.terms.limits().parked_messages_max;
        if self.offsets.full(parked_max) && self.offsets.frontier() >= self.fresh_until() {
            return HeldBy::HolesLimit;
        }
        if self.cannot_park_next() {
            return HeldBy::OpenTransaction;
        }
        if self.reading.failed() || self.is_reading() {
            return HeldBy::Read;
        }
        let keys_move = || self.keys.table_changes() || self.keys.table_is_empty();
        if self.terms.by_key() && (self.looked_too_far() || keys_move()) {
            return HeldBy::Key;
        }
        HeldBy::Nothing
    }

    /// As [`Self::why_not`], of a ready message of a key-shared subscription, which only one consumer may get. Also the name of
    /// the consumer that it waits for. `general` is what [`Self::why_no_taker`] says.
    pub(super) fn why_not_by_key(&self, offset: u64, general: HeldBy) -> (HeldBy, &str) {
        if matches!(general, HeldBy::NoConsumer | HeldBy::WaitsForParent)
            || offset >= self.offsets.frontier()
        {
            return (general, "");
        }
        if !self.keys.is_head(offset) {
            let holder = self.keys.key_holder(offset);
            let first = holder.and_then(|(first, _)| self.offsets.state(first));
            let by =
                if first.is_some_and(State::is_acked) { HeldBy::PendingAck } else { HeldBy::Key };
            return (by, holder.map_or("", |(_, holder)| self.members.name_of(holder)));
        }
        let taker = self.keys.head_taker(offset).and_then(|id| self.members.get(id));
        let Some(consumer) = taker else {
            // The next table may give its hash to a consumer that is there.
            let by = match () {
                () if self.keys.table_changes() => HeldBy::Key,
                () if self.keys.is_head_of_pool(offset) => HeldBy::NoCredit,
                () => HeldBy::Grace,
            };
            return (by, "");
        };
        let by = match () {
            () if !consumer.is_here() => HeldBy::Grace,
            () if consumer.credit() == 0 && !consumer.awaits_offer() => HeldBy::NoCredit,
            () if self.unacked_is_full() || self.holds_its_most(consumer) => HeldBy::UnackedLimit,
            () if !consumer.outbox_open() => HeldBy::SlowConnection,
            () if self.rate.holds() => HeldBy::RateLimit,
            () if self.reading.failed() || self.reading.replaying() => HeldBy::Read,
            () if self.unknown_key().is_some_and(|first| first < offset) => HeldBy::Key,
            () => HeldBy::Nothing,
        };
        (by, consumer.name())
    }

    fn unacked_is_full(&self) -> bool {
        self.offsets.unacked() >= self.terms.limits().unacked_messages_max
    }

    fn holds_its_most(&self, consumer: &Consumer) -> bool {
        consumer.held().len() >= self.terms.limits().unacked_per_consumer_max
            || consumer.prefetch_capacity() == 0
    }
}
