//! Moves the subscription to another offset (a seek).

use super::{Batch, Change, Core, State, parts::What};

impl<B: Batch> Core<B> {
    /// Moves the subscription to an offset. The answer to the record of this number says whether it was moved. Until then nothing
    /// is delivered or settled.
    pub fn reset(&mut self, to: u64) -> u64 {
        self.record(What::Reset, Change::Reset(to))
    }

    /// The subscription was moved: no message has a history any more.
    pub(super) fn was_reset(&mut self, mark_delete: u64) {
        for run in self.offsets.runs_where(0, u64::MAX, State::is_held) {
            self.tell_revoked(run);
        }
        self.make_all_fresh(mark_delete);
        self.keys.forget_messages();
        self.members.forget_accepted();
        self.reading.was_reset(mark_delete);
        self.dead_letters.was_reset();
        self.out.forget_leases();
        self.records.was_reset();
    }
}
