//! Moves the subscription to another offset (a seek).

use super::{
    Batch, Change, Core, State,
    parts::{Drops, Expiry, Joined, LastErrors, What},
};

impl<B: Batch> Core<B> {
    /// Moves the subscription to an offset. Returns the number of the record whose result says whether the move succeeded. Until
    /// then nothing is delivered or settled.
    pub fn reset(&mut self, to: u64) -> u64 {
        self.record(What::Reset, Change::Reset(to))
    }

    /// As [`Self::on_cursor`], for a cursor that may also have moved back.
    pub fn on_cursor_moved(&mut self, mark_delete: u64) {
        if mark_delete < self.offsets.mark_delete() && !self.records.resetting() {
            self.was_reset(mark_delete);
        }
        self.on_cursor(mark_delete);
    }

    /// Handles a completed seek, which clears the history of all messages.
    pub(super) fn was_reset(&mut self, mark_delete: u64) {
        for run in self.offsets.runs_where(0, u64::MAX, State::is_held) {
            self.tell_revoked(run);
        }
        self.make_all_fresh(mark_delete);
        self.keys.forget_messages();
        self.members.forget_accepted();
        self.reading.was_reset(mark_delete);
        self.undecided.was_reset();
        self.pending_acks.was_reset();
        self.dead_letters.was_reset();
        self.last_errors = LastErrors::default();
        self.restart_scout();
        self.expiry = Expiry::new(self.offsets.end(), self.terms.now());
        self.drops = Drops::default();
        self.joined = Joined::default();
        self.out.forget_leases();
        self.records.was_reset();
        self.close_split_barrier();
        self.drop_cuts();
    }

    /// Names half-open runs of offsets that have no messages. They are settled without a read, now and after each seek.
    pub fn on_cuts(&mut self, cuts: Box<[(u64, u64)]>) {
        self.cuts = cuts;
        self.drop_cuts();
    }

    fn drop_cuts(&mut self) {
        let fresh =
            |cut: &(u64, u64)| self.offsets.fresh(cut.0.max(self.offsets.frontier()), cut.1);
        let runs: Vec<(u64, u64)> = self.cuts.iter().flat_map(fresh).collect();
        if runs.is_empty() || self.records.resetting() {
            return;
        }
        for &(start, end) in &runs {
            self.put(start, end, Some(State::Dropped));
        }
        self.record(What::Gone(runs.clone()), Change::Accept(runs));
        self.skip_settled();
    }
}
