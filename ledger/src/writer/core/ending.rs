//! Ending a writer: poisoned (W6), or sealed at its LAC ("Closing by the writer"). Also decides when to send the LAC (W3).

use geminga_proto::ids::EntryId;
use tokio::time::Instant;

use super::{Action, AppendError, Copy, Poison, Sealing, SlotState, WriterCore};

impl WriterCore {
    /// Poisons the writer, so that nothing is ever acknowledged again (W6).
    pub(super) fn end(&mut self, poison: Poison) {
        if self.poison.is_some() || self.sealed {
            return;
        }
        self.poison = Some(poison);
        self.tracker.stop();
        let error = match poison {
            Poison::WriteFailure => AppendError::NotAcknowledged,
            Poison::Fenced | Poison::Stopped => AppendError::Indeterminate,
        };
        self.actions.push(Action::FailPending(error));
        self.give_up_waiting();
        self.actions.push(Action::Poisoned(poison));
    }

    fn give_up_waiting(&mut self) {
        for id in self.in_flight.ids() {
            if let Some(in_flight) = self.in_flight.get_mut(id) {
                for copy in &mut in_flight.copies {
                    if *copy == Copy::Waiting {
                        *copy = Copy::GivenUp;
                    }
                }
            }
            self.resolve(id);
        }
        for slot in &mut self.slots {
            slot.waiting.clear();
        }
    }

    /// Seals the ledger if it may end: at once after a write failure, otherwise when all entries are acknowledged and every slot
    /// has answered, or when the timeout for that expires. Never while a change is undecided (MD3).
    pub(super) fn advance_seal(&mut self, now: Instant) {
        let Some(sealing) = self.sealing else { return };
        if self.is_changing()
            || self.sealed
            || matches!(self.poison, Some(Poison::Fenced | Poison::Stopped))
        {
            return;
        }
        let all_acked = self.tracker.all_confirmed();
        // From the acknowledgement on, so that a bookie which has hung for a while is not waited for anew.
        let oldest = self.in_flight.oldest().and_then(|(_, oldest)| oldest.confirmed_at);
        let stragglers_by =
            all_acked.then(|| oldest.unwrap_or(now) + self.config.straggler_timeout);
        self.sealing = Some(Sealing { stragglers_by, ..sealing });
        let none_owed = self.in_flight.is_empty() || !self.slots.iter().any(|slot| self.owes(slot));
        let done = self.poison == Some(Poison::WriteFailure)
            || (all_acked && (none_owed || stragglers_by.is_some_and(|by| now >= by)))
            || (!all_acked && now >= sealing.acked_by);
        if done {
            let last = self.tracker.lac();
            let short = self.tracker.any_short();
            self.tracker.stop();
            self.sealed = true;
            self.actions.push(Action::FailPending(AppendError::NotAcknowledged));
            self.give_up_waiting();
            self.actions.push(Action::Sealed { last, length: self.length, short });
        }
    }

    /// A healthy slot still owes an answer.
    fn owes(&self, slot: &SlotState) -> bool {
        slot.is_hopeful()
            && self.in_flight.iter_from(EntryId(0)).any(|(_, in_flight)| {
                in_flight
                    .copies
                    .iter()
                    .any(|copy| matches!(copy, Copy::Sending(to) if slot.holder == Some(*to)))
            })
    }

    pub(super) fn lac_due(&self) -> Option<Instant> {
        let unsent = self.tracker.lac() > self.lac_sent;
        let serving = self.poison.is_none() && self.sealing.is_none() && !self.sealed;
        (unsent && serving).then(|| self.last_activity + self.config.lac_delay)
    }
}
