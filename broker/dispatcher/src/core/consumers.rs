//! The credit, timeouts and keys of consumers.

use std::collections::BTreeSet;

use super::{
    Batch, Change, Core, Delivery, State,
    parts::{Consumer, Link, POOL, StateRun, What},
};
use crate::KeyRange;

impl<B: Batch> Core<B> {
    /// Sets a consumer's total credit for its stream. Totals lower than before are ignored (S7).
    pub fn on_credit(&mut self, consumer: u64, messages: u64, bytes: u64) {
        self.change_consumer(consumer, |known| known.grant_total(messages, bytes));
        self.size_window(consumer);
    }

    /// Sets a consumer's priority before its first credit. On a shared subscription it gets messages only while no consumer with a
    /// lower number can take any; with one active consumer, only while none with a lower number is attached.
    pub fn on_priority(&mut self, consumer: u64, priority: u32) {
        self.change_consumer(consumer, |known| known.set_priority(priority));
        if self.members.get(consumer).is_some_and(|known| !known.waits_for_active) {
            self.yield_to(priority);
        }
    }

    /// Notes that a consumer never displaces the single active one. Call it before [`Self::on_priority`].
    pub fn on_waits_for_active(&mut self, consumer: u64) {
        self.change_consumer(consumer, |known| known.waits_for_active = true);
    }

    /// Sets whether consumers that attach from now on get a prefetch window, on shared and key-shared subscriptions (L8). Windows
    /// grow with time, so the caller must advance the clock.
    pub fn on_window(&mut self, windows: bool) {
        self.members.set_windows(windows && self.terms.is_shared());
    }

    /// Notes that a consumer expects a classic queue, before its first credit. It gets no prefetch window, and from now on no fresh
    /// message overtakes a ready one.
    pub fn on_as_queue(&mut self, consumer: u64) {
        self.terms.serve_as_queue();
        self.change_consumer(consumer, Consumer::remove_window);
    }

    /// Whether a consumer has credit left.
    #[must_use]
    pub fn has_credit(&self, consumer: u64) -> bool {
        self.members.get(consumer).is_some_and(|known| known.credit() > 0)
    }

    /// Whether an attempt of any of these messages has ended without counting, so that a consumer may have seen it.
    #[must_use]
    pub fn has_suspects(&self, delivery: &Delivery<B>) -> bool {
        delivery.runs.iter().any(|run| self.members.suspects.within(run.0, run.1).next().is_some())
    }

    /// A consumer that holds far more than it settles while another one is idle; each stream is named once. Ask it to resume: it
    /// then claims the messages that its application has taken, and the others are free (L8). Call it after [`Self::step`].
    pub fn next_hoarder(&mut self) -> Option<u64> {
        let hoarder = self.members.hoarder().filter(|_| !self.expects_more())?;
        self.change_consumer(hoarder, Consumer::asked_to_resume);
        Some(hoarder)
    }

    /// Reports the backlog to a consumer's prefetch window.
    pub(super) fn size_window(&mut self, consumer: u64) {
        if self.members.get(consumer).is_some_and(Consumer::has_window) {
            let undeliverable = self.offsets.unacked() + self.offsets.waiting();
            let backlog = self.offsets.backlog().saturating_sub(undeliverable);
            self.change_consumer(consumer, |known| known.set_backlog(backlog));
        }
    }

    /// Counts the held messages among these runs as settled by their consumer.
    pub(super) fn count_settled(&mut self, runs: &[StateRun]) {
        let held = || runs.iter().filter(|run| run.2.is_held());
        let Some(&(_, end, State::Held { by, until, .. })) = held().next_back() else {
            return;
        };
        let (messages, now) = (held().map(|run| run.1 - run.0).sum(), self.terms.now());
        // A full cursor may refuse the settle again and again, until the consumer gets the first unsettled message.
        let renews_lot = self.offsets.cursor_has_space_for(0);
        self.change_consumer(by, |known| {
            known.settles(messages, (end - 1, until), now);
            if renews_lot {
                known.renew_lot(now);
            }
        });
        self.size_window(by);
    }

    /// A number that changes whenever a message is stored or changes its state: a pull that found nothing may find something then.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.members.changes().wrapping_add(self.readable_end())
    }

    /// Sets the credit of a calling consumer from now on, not counting earlier deliveries.
    pub fn set_credit(&mut self, consumer: u64, messages: u64, bytes: u64) {
        self.change_consumer(consumer, |known| known.grant_more(messages, bytes));
    }

    /// Reports whether a consumer's outgoing buffer accepts more.
    pub fn on_outbox(&mut self, consumer: u64, open: bool) {
        self.change_consumer(consumer, |known| known.set_outbox(open));
    }

    /// Messages that this consumer may get now.
    pub(super) fn capacity(&self, consumer: &Consumer) -> u64 {
        let limits = self.terms.limits();
        let capacity = consumer.capacity(limits.unacked_per_consumer_max);
        if capacity == 0 { 0 } else { capacity.min(self.unacked_left()) }
    }

    /// The number of messages that may be delivered in addition to those that consumers hold.
    pub(super) fn unacked_left(&self) -> u64 {
        self.offsets.unacked_left(self.terms.limits().unacked_messages_max)
    }

    /// The lease for messages delivered to this consumer now; 0: as long as it is connected.
    pub(super) fn lease_of(&self, consumer: u64) -> u64 {
        let of_others = if self.terms.has_leases() { self.terms.policy().lease_ms } else { 0 };
        self.members.get(consumer).map_or(0, |known| known.lease_ms(of_others))
    }

    /// The end of a lease that begins now.
    pub(super) fn lease_until(&self, consumer: u64) -> u64 {
        self.terms.lease_end(self.lease_of(consumer))
    }

    /// Handles consumers joining or leaving: another consumer may have to become active, or to get keys.
    pub(super) fn follow_candidates(&mut self) {
        while let Some((name, is_one)) = self.members.take_changed() {
            if self.terms.by_key() {
                self.keys.set_candidate(name, is_one);
            } else {
                let known = self.members.named(&name).and_then(|id| self.members.get(id));
                let priority = is_one.then(|| known.map_or(0, |known| known.priority()));
                self.assignment.set_candidate(name, priority);
            }
        }
    }

    /// Callers without a name take turns on one seat of the key table, so that no key waits for a call that is over (L5).
    pub(super) fn seat_caller(&mut self) {
        let (before, next) = (self.keys.caller(), self.members.first_free_of_pool());
        if before != next {
            let both = [before, next].into_iter().filter_map(|id| self.members.get(id?));
            self.keys.seat_caller(next, both.flat_map(|known| known.held().iter()));
        }
    }

    /// Consumers that have not reconnected by now lose their place and their messages. Consumers that waited for more messages get
    /// more capacity.
    pub(super) fn lose_consumers(&mut self) {
        let now = self.terms.now();
        while let Some(id) = self.members.take_due(now) {
            self.end_phase(id);
            self.change_consumer(id, |known| known.on_time(now));
            let Some(known) = self.members.get(id) else { continue };
            match known.link() {
                Link::Stream => self.size_window(id),
                Link::Pull { until, share_until, .. } => {
                    if until.max(share_until) <= now && known.held().is_empty() {
                        self.let_go(id, false);
                    } else {
                        self.look_at(id); // its share of the keys passes to others
                    }
                }
                Link::Broken { .. } => self.let_go(id, true),
            }
        }
    }

    /// Distributes the keys among the consumers that are attached or may return. The new table is durable before it takes effect
    /// (L5).
    pub(super) fn share_keys(&mut self) {
        let may = self.terms.by_key() && !self.terms.stopping() && !self.records.failed();
        if !may || !self.keys.take_outdated() {
            return;
        }
        let now = self.terms.now();
        if let Some(table) = self.keys.next_table(self.members.in_grace(now)) {
            self.record(What::Keys(table.clone()), Change::Keys(table));
        }
    }

    /// Applies a key table that has become durable.
    pub(super) fn set_keys(&mut self, table: Vec<KeyRange>) {
        let owners: BTreeSet<u64> =
            self.keys.owners().filter_map(|name| self.members.named(name)).collect();
        for owner in owners {
            self.change_consumer(owner, Consumer::key_table_changes);
        }
        self.seat_caller();
        let caller = self.keys.caller();
        let named = |name: &str| {
            let id = if name == POOL { caller } else { self.members.named(name) }?;
            Some((id, self.members.is_free(id)))
        };
        let moved = self.keys.set_table(table, named);
        self.out.count(|tally| tally.key_ranges_moved += moved);
    }
}
