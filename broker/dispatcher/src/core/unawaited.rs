//! Holds back the records of accepts that no caller waits for, so that many accepts share one write (C3).
//!
//! Such an accept takes effect like any other: its messages are settling until the record is durable. The core writes the held
//! records before any other record, and as soon as anything would wait for them. The caller limits the time, with [`Core::flush`].

use geminga_proto::offset_set::merge_runs;

use super::{
    Action, Batch, Change, Core, Decision, Presented, SettleRefused, State, Verb,
    parts::{Consumer, Gathered, StateRun, What},
    settles::Found,
};

/// The most messages whose records wait. After a crash they may all be delivered again.
const MESSAGES_MAX: u64 = 1_000;
/// The most records that wait. Each step examines their consumers.
const RECORDS_MAX: usize = 16;

impl<B: Batch> Core<B> {
    /// As [`Self::settle`], but the record of an accept may wait for [`Self::flush`]. Several accepts may then name one record.
    ///
    /// # Errors
    /// [`SettleRefused`].
    pub fn settle_unawaited(
        &mut self,
        who: Presented,
        verb: Verb,
    ) -> Result<Decision, SettleRefused> {
        // The search for a poison message goes by what each consumer holds (L7).
        let may_wait = matches!(verb, Verb::Accept { .. } | Verb::UpTo { .. })
            && !self.terms.stopping()
            && self.members.suspects.within(0, u64::MAX).next().is_none();
        if !may_wait {
            return self.settle(who, verb);
        }
        self.unawaited.hold_leases(true);
        let decision = self.apply_verb(who, verb, true);
        if self.uses_half_of_capacity(who.consumer) {
            self.flush();
        }
        decision
    }

    /// Whether any record or lease waits for [`Self::flush`].
    #[must_use]
    pub fn is_holding(&self) -> bool {
        self.unawaited.is_holding()
    }

    /// Writes everything that is held back. The next steps return the actions.
    pub fn flush(&mut self) {
        if self.drops.due_ms().is_some() {
            self.record_drops();
        }
        if !self.unawaited.is_holding() {
            return;
        }
        if let Some(leases) = self.out.next_leases() {
            self.out.push(leases);
        }
        for Gathered { id, mut what, .. } in self.unawaited.take() {
            let change = match &mut what {
                What::UpTo { end, .. } => Change::UpTo(*end),
                What::Accept { runs, .. } => {
                    merge_runs(runs);
                    Change::Accept(runs.clone())
                }
                _ => unreachable!("only accepts are held back"),
            };
            self.records.begin(id, self.records.recording(what));
            self.out.push(Action::Record { id, change });
        }
    }

    /// Adds these runs to the consumer's held record. Returns the record's number.
    pub(super) fn gather_runs(&mut self, by: u64, found: &[StateRun]) -> u64 {
        self.begin_settling(found, true);
        let (more, found_runs) = (count(found), found.iter().map(|run| (run.0, run.1)));
        // A repeated accept counts as a further record of its messages, so it must be one.
        let repeats = found.iter().any(|run| matches!(run.2, State::Settling { .. }));
        match self.unawaited.last_of(by) {
            Some(Gathered { id, messages, what: What::Accept { runs, .. }, .. }) if !repeats => {
                *messages += more;
                for run in found_runs {
                    match runs.last_mut() {
                        Some(last) if last.1 == run.0 => last.1 = run.1,
                        _ => runs.push(run),
                    }
                }
                *id
            }
            _ => self.begin_gathering(by, more, What::Accept { by, runs: found_runs.collect() }),
        }
    }

    /// Raises the consumer's held cumulative accept to `until`. `found` is everything unsettled below. Returns the record's number.
    pub(super) fn gather_up_to(&mut self, by: u64, found: &[StateRun], until: u64) -> u64 {
        let Some(Gathered { id, messages, what: What::UpTo { end, .. }, .. }) =
            self.unawaited.last_of(by)
        else {
            self.begin_settling(found, true);
            return self.begin_gathering(by, count(found), What::UpTo { by, end: until });
        };
        let (id, covered) = (*id, *end);
        let beyond = found.iter().filter(|run| run.1 > covered);
        let beyond: Found = beyond.map(|run| (run.0.max(covered), run.1, run.2)).collect();
        (*end, *messages) = (covered.max(until), *messages + count(&beyond));
        self.begin_settling(&beyond, true);
        id
    }

    fn begin_gathering(&mut self, by: u64, messages: u64, what: What) -> u64 {
        let id = self.records.number();
        self.unawaited.begin(Gathered { id, by, messages, what });
        id
    }

    /// Whether held accepts use as much of a consumer's window, or of a limit, as is free. A flush at that point is usually durable
    /// before a delivery needs the capacity.
    fn uses_half_of_capacity(&mut self, consumer: u64) -> bool {
        let Some(own) = self.unawaited.last_of(consumer).map(|record| record.messages) else {
            return false;
        };
        let held_max = self.terms.limits().unacked_per_consumer_max;
        let free = self.members.get(consumer).map_or(0, |known| {
            known.prefetch_capacity().min(held_max.saturating_sub(known.held().len()))
        });
        own >= free.min(self.unacked_left())
    }

    /// Whether enough has gathered, or a delivery, a hand-over or a consumer that has left may be waiting for a held record.
    pub(super) fn must_flush(&self) -> bool {
        if !self.unawaited.is_holding() {
            return false;
        }
        let (records, messages) = (self.unawaited.records(), self.unawaited.messages());
        if messages >= MESSAGES_MAX || records.len() >= RECORDS_MAX || self.assignment.draining() {
            return true;
        }
        // The cursor refuses a record as a whole, so none grows while its runs might not fit.
        if !self.offsets.cursor_has_space_for(messages) {
            return true;
        }
        let is_waiting = !self.is_reading() && self.has_next();
        let blocks_others = || {
            self.terms.by_key()
                || self.unacked_left() == 0
                || self.offsets.full(self.terms.limits().parked_messages_max)
        };
        let is_blocked = |known: &Consumer| {
            !known.is_here() || (is_waiting && known.credit() > 0 && known.outbox_open())
        };
        (is_waiting && !records.is_empty() && blocks_others())
            || records.iter().any(|record| self.members.get(record.by).is_none_or(is_blocked))
    }
}

fn count(runs: &[StateRun]) -> u64 {
    runs.iter().map(|run| run.1 - run.0).sum()
}
