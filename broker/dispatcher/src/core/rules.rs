//! Applies a subscription's [`Rules`] around its deliveries. A subscription without any tests one flag, and nothing else.

use super::{
    Action, Batch, Core, ReadOf, Rules,
    parts::{First, Levels, Scout, Sizes},
};

impl<B: Batch> Core<B> {
    /// Sets the rules for all messages that are neither settled nor held. If it returns true, the scout begins again and the batches
    /// in memory are dropped: the caller must abandon the reads in flight.
    pub fn on_rules(&mut self, rules: Rules) -> bool {
        if rules == *self.terms.rules() {
            return false;
        }
        let dropped_oldest = self.terms.drops_oldest();
        let before = self.terms.set_rules(rules);
        let rules = self.terms.rules();
        let reads_again = before.filter != rules.filter
            || before.filters_on_demand != rules.filters_on_demand
            || before.priority_max != rules.priority_max
            || dropped_oldest != self.terms.drops_oldest()
            || before.bytes_max.is_some() != rules.bytes_max.is_some();
        if before.keeps_active != rules.keeps_active {
            self.line_up_consumers();
        }
        self.expiry.first = First::Nothing;
        self.drops.blocks_deliveries = false;
        self.drops.overdue = None; // the policy's next check finds them again
        if reads_again {
            self.reading.was_reset(self.offsets.frontier());
            self.restart_scout();
        }
        reads_again
    }

    pub(super) fn restart_scout(&mut self) {
        (self.scout, self.levels, self.sizes) =
            (Scout::default(), Levels::default(), Sizes::default());
        if self.terms.priority_max() > 0 {
            self.levels.unsorted.insert(self.offsets.mark_delete(), self.offsets.end());
        }
    }

    /// Drops the messages that must go before the next delivery. Returns whether that delivery must wait.
    pub(super) fn waits_for_rules(&mut self) -> bool {
        self.expire_first();
        self.drop_excess();
        self.drops.blocks_deliveries &= self.letters_left() == 0;
        self.awaits_scout() || self.drops.blocks_deliveries
    }

    /// Does the work that needs no consumer, when there is nothing to deliver. Returns whether it has dropped messages, which
    /// may have kept others waiting.
    pub(super) fn after_deliveries(&mut self) -> bool {
        if !self.is_reading() {
            self.burst.end();
        }
        let awaits_read = self.is_reading() && self.members.any_waits();
        if !awaits_read && self.members.feeds().expected() > 0 {
            self.expiry.age_later(self.readable_end(), self.terms.now());
        } else if !awaits_read {
            self.expiry.age(self.readable_end(), self.terms.now());
        }
        if !self.terms.has_rules() || self.records.resetting() || self.terms.stopping() {
            return false;
        }
        let dropped = self.offsets.dropped();
        self.expire_first();
        self.remove_overdue();
        self.drop_excess();
        if self.levels.is_empty() || self.members.len() == 0 {
            self.reading.forget_sought();
        }
        if !self.reading.replaying() {
            self.levels.reads_awaited = 0;
        }
        self.read_first();
        self.read_for_scout();
        self.scout.end_deliveries();
        self.offsets.dropped() > dropped
    }

    /// Whether a read is in flight that a delivery may wait for. A record that it waits for counts as one.
    pub(super) fn is_reading(&self) -> bool {
        self.reading.under_way() || self.scout.is_awaited || self.awaits_record
    }

    /// Whether the rules have work to do, now or later, even without consumers.
    pub(super) fn rules_have_work(&self) -> bool {
        let may_expire_once_due = self.terms.expires() && self.offsets.waiting() > 0;
        matches!(self.expiry.first, First::Known(_, Some(_)))
            || may_expire_once_due
            || self.sizes.undue.next_time().is_some()
            || self.rules_have_work_now()
    }

    pub(super) fn rules_have_work_now(&self) -> bool {
        let expires = match self.expiry.first {
            First::Nothing => false,
            First::Known(_, time_ms) => time_ms.is_some_and(|at| at <= self.terms.now()),
            First::Unread | First::New(_) => true,
        };
        let scouts = self.terms.scouts() && self.next_to_scout() < self.offsets.end();
        expires || scouts || self.offsets.dropped() > 0
    }

    /// Begins a read that needs no credit, unless one of its kind is in flight or a read has failed. Returns whether it began.
    pub(super) fn read_aside(&mut self, of: ReadOf, from: u64, messages_max: u64) -> bool {
        let budget = self.terms.limits().read_ahead_bytes_max;
        let Some(bytes_max) = self.reading.begin_aside(of, from, budget) else { return false };
        let generation = self.records.generation();
        self.out.push(Action::Read { of, generation, from, bytes_max, messages_max });
        true
    }
}
