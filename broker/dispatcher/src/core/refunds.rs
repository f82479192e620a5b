//! Consumers whose failed messages free their credit at the moment at which they return, as in a classic queue. Such a consumer competes
//! for its own requeued messages. Once it has stopped, its messages return together, even if they take several records.

use super::{Batch, Core, State, parts::StateRun};

impl<B: Batch> Core<B> {
    /// Makes a consumer one of these.
    pub fn on_refunds_releases(&mut self, consumer: u64) {
        self.change_consumer(consumer, |known| known.refunds_releases = true);
    }

    /// Handles a run that has returned for the attempt `next`, given its state before.
    pub(super) fn refund(&mut self, (start, end, state): StateRun, next: u32) {
        let State::Settling { by, attempt, .. } = state else { return };
        let known = self.members.get(by).filter(|known| known.refunds_releases && attempt < next);
        let Some(known) = known else { return };
        if known.is_stopped() {
            self.returning = Some(by);
        } else {
            self.change_consumer(by, |known| known.refund(end - start));
        }
    }

    /// Whether only a part of a stopped consumer's releases is recorded yet.
    pub(super) fn awaits_returns(&mut self) -> bool {
        let Some(consumer) = self.returning else { return false };
        let is_ending =
            |run: (u64, u64)| self.offsets.within(run.0, run.1).any(|run| run.2.is_ending());
        let waits = !self.records.failed()
            && self.members.get(consumer).is_some_and(|known| known.held().iter().any(is_ending));
        self.returning = waits.then_some(consumer);
        self.awaits_record |= waits;
        waits
    }
}
