//! Statistics and accessors for the core's state.

use super::{Batch, Core, Kind, Policy, State, Tally};

impl<B: Batch> Core<B> {
    /// The policy in force.
    #[must_use]
    pub fn policy(&self) -> Policy {
        self.terms.policy()
    }

    /// The subscription type.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.terms.kind()
    }

    /// The frontier. No offset below it is fresh, so the dispatcher knows which messages there are delayed.
    #[must_use]
    pub fn frontier(&self) -> u64 {
        self.offsets.frontier()
    }

    /// The first offset that is not settled.
    #[must_use]
    pub fn mark_delete(&self) -> u64 {
        self.offsets.mark_delete()
    }

    /// Messages that are not settled.
    #[must_use]
    pub fn backlog(&self) -> u64 {
        self.offsets.backlog()
    }

    /// The number of messages that wait for their due time, and the number of consumers that have not stopped.
    #[must_use]
    pub fn gauges(&self) -> (u64, u64) {
        (self.offsets.waiting(), self.members.unstopped() as u64)
    }

    /// The counts since the last call.
    pub fn take_tally(&mut self) -> Tally {
        self.out.take_tally()
    }

    /// The number of dead letters decided so far.
    #[must_use]
    pub fn dead_letters(&self) -> u64 {
        self.dead_letters.last()
    }

    /// The subscription's number of seeks, modulo 256. It distinguishes deliveries that have the same attempt.
    #[must_use]
    pub fn seeks(&self) -> u8 {
        self.records.generation() as u8
    }

    /// Continues the [count](Self::seeks) of the dispatcher before it, whose handles so stay valid. Call it first.
    pub fn on_seeks_before(&mut self, seeks: u8) {
        self.records.continue_at(seeks.into());
    }

    /// The name of the single consumer that receives the messages, if there is one.
    #[must_use]
    pub fn active_name(&self) -> Option<&str> {
        let one = match self.terms.kind() {
            Kind::Failover => self.members.get(self.assignment.active()?)?,
            Kind::Exclusive => self.members.iter().next()?.1,
            Kind::Shared | Kind::KeyShared => return None,
        };
        one.is_here().then(|| one.name())
    }

    /// The consumer instance with this name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<u64> {
        self.members.named(name)
    }

    /// The consumer instances, each with its name.
    pub fn names(&self) -> impl Iterator<Item = (u64, &str)> + '_ {
        self.members.iter().map(|(id, consumer)| (id, consumer.name()))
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
            && !self.is_reading()
            && self.offsets.first_lease_end().is_none()
    }

    fn is_quiet(&self) -> bool {
        self.members.len() == 0
            && self.records.is_empty()
            && !self.is_holding()
            && self.dead_letters.is_empty()
            && self.out.is_empty()
            && !self.members.in_grace(self.terms.now())
            && !self.members.suspects.are_kept(self.terms.now())
    }

    /// Whether work in flight may make more messages deliverable without further input.
    #[must_use]
    pub fn expects_more(&self) -> bool {
        let ending = self.offsets.any_ending() && !self.records.failed();
        self.is_reading()
            || self.keys.table_changes()
            || ending
            || self.drops.blocks_deliveries
            || self.expects_parent()
    }

    /// Whether some message is neither settled nor with a consumer, and waits neither for a time nor for a transaction.
    #[must_use]
    pub fn has_next(&self) -> bool {
        let (frontier, end) = (self.offsets.frontier(), self.readable_end());
        let deferred = self.offsets.deferred();
        self.offsets.ready() > 0
            || (!deferred.offsets().is_empty() && deferred.unread(0, end).next().is_some())
            || self.offsets.next_fresh(frontier, end).is_some()
    }

    /// The delayed runs after this position, earliest due first: (due, start, end, attempt).
    #[must_use]
    pub fn delayed(&self, after: (u64, u64), most: usize) -> Vec<(u64, u64, u64, u32)> {
        self.offsets.delayed(after).take(most).collect()
    }

    /// Ranges whose delayed messages must be looked for in the log: the deferred ones, and the fresh ones.
    #[must_use]
    pub fn indistinct(&self) -> Vec<(u64, u64)> {
        let mut runs = self.offsets.deferred_ranges();
        let mut at = self.offsets.frontier();
        // Urgent messages get their timers ahead of the frontier.
        let has_timer = |state| matches!(state, State::Waiting { given: true, .. });
        for (start, end, _) in self.offsets.runs_where(at, u64::MAX, has_timer) {
            runs.extend((at < start).then_some((at, start)));
            at = end;
        }
        runs.push((at, u64::MAX));
        runs
    }
}
