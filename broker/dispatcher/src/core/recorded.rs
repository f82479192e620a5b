//! The effects of a record that became durable (L1, L3) or failed.

use super::{
    Batch, Core, Kind, RecordFailed, Redelivery, State,
    parts::{Recording, What},
    splits::SplitBarrier,
};

impl<B: Batch> Core<B> {
    /// Handles the result of writing a record: the new mark-delete if the record is durable, or else the failure.
    pub fn on_recorded(&mut self, id: u64, result: Result<u64, RecordFailed>) {
        self.dead_letters.record_ended(id);
        let Some(recording) = self.records.end(id) else { return };
        match result {
            Ok(mark_delete) => self.recorded(recording, mark_delete),
            Err(RecordFailed) => self.not_recorded(recording),
        }
    }

    fn recorded(&mut self, recording: Recording, mark_delete: u64) {
        let counts = self.records.counts(&recording);
        match recording.what {
            What::Keys(table) => {
                self.keys.table_recorded();
                self.set_keys(table);
            }
            What::Reset => self.was_reset(mark_delete),
            _ if !counts => {}
            What::Pending { .. } | What::Nothing => {}
            What::BarrierOpened => self.split_barrier = SplitBarrier::Open,
            What::Dead { letters, reason, .. } => self.decided(&letters, &reason),
            What::Accept { by, runs } => {
                self.members.remember_accepted(by, &runs);
                self.settle_runs(&runs, mark_delete);
            }
            What::UpTo { by, end } => {
                self.members.remember_accepted(by, &[(0, end)]);
                self.settle_runs(&[(self.offsets.mark_delete(), end)], mark_delete);
            }
            What::Release(items) | What::Ended(items) => {
                for Redelivery { start, end, attempt, due_ms, suspect } in items {
                    let state = self.terms.after_pause(attempt, due_ms);
                    // Messages stay settled if this accept repeated an earlier one that has settled them meanwhile.
                    for (s, e, before) in self.offsets.runs_where(start, end, State::is_ending) {
                        self.put(s, e, Some(state));
                        self.members.suspects.set(s, e, suspect);
                        self.refund((s, e, before), attempt);
                    }
                }
            }
            What::DeadDone { offset } => self.settle_runs(&[(offset, offset + 1)], mark_delete),
            What::Gone(runs) => self.settle_runs(&runs, mark_delete),
            What::Purged(runs) => {
                self.drops.purges -= 1;
                self.settle_runs(&runs, mark_delete);
            }
            What::Cancelled(found) => {
                let runs: Vec<(u64, u64)> = found.iter().map(|run| (run.0, run.1)).collect();
                self.settle_runs(&runs, mark_delete);
            }
        }
    }

    fn not_recorded(&mut self, recording: Recording) {
        let counts = self.records.counts(&recording);
        match recording.what {
            What::Keys(_) => {
                self.records.has_failed();
                self.keys.table_recorded();
            }
            What::Reset | What::Nothing => {}
            _ if !counts => {}
            What::BarrierOpened => self.split_barrier_not_recorded(),
            What::Pending { txn, by, runs } => self.not_pending(txn, by, &runs),
            What::Accept { runs, .. } => self.not_accepted(&runs),
            What::UpTo { end, .. } => self.not_accepted(&[(self.offsets.mark_delete(), end)]),
            What::Release(items) => {
                let runs: Vec<_> = items.iter().map(|item| (item.start, item.end)).collect();
                self.unsettle(&runs, false);
            }
            What::Dead { letters, settle: true, .. } => {
                let runs: Vec<_> = letters.iter().map(|letter| (letter.0, letter.0 + 1)).collect();
                self.unsettle(&runs, false);
            }
            What::Cancelled(runs) => runs.into_iter().for_each(|run| self.not_cancelled(run)),
            what @ (What::Ended(_)
            | What::Dead { .. }
            | What::DeadDone { .. }
            | What::Gone(_)
            | What::Purged(_)) => {
                self.records.try_again(what);
            }
        }
    }

    fn not_accepted(&mut self, runs: &[(u64, u64)]) {
        let runs = self.offsets.accept_failed(runs);
        self.unsettle(&runs, true);
    }

    /// The settles of these messages were not recorded: they are held as before. If their consumer left meanwhile, or is not the
    /// active one any more, they are delivered again with their attempt unchanged.
    fn unsettle(&mut self, runs: &[(u64, u64)], accepts: bool) {
        let mut left = Vec::new();
        for (start, end) in runs {
            let settling =
                |state| matches!(state, State::Settling { accept, .. } if accept == accepts);
            for (s, e, state) in self.offsets.runs_where(*start, *end, settling) {
                let State::Settling { by, attempt, until, .. } = state else { continue };
                let held = State::Held { by, attempt, until };
                let stands =
                    self.terms.kind() != Kind::Failover || self.assignment.active() == Some(by);
                if stands && self.members.get(by).is_some_and(|known| known.held().contains(s)) {
                    self.put(s, e, Some(held));
                    self.revoke_too_early(s, e);
                } else {
                    self.tell_revoked((s, e, held));
                    self.make_ready((s, e, held));
                    left.push((s, e, held));
                }
            }
        }
        self.revoke_followers(&left);
    }

    /// Restores the waiting state of a run whose cancellation was not recorded.
    fn not_cancelled(&mut self, (start, end, before): (u64, u64, Option<State>)) {
        self.put(start, end, before.map(|waiting| self.terms.not_before(waiting)));
        if before.is_none() {
            // They are fresh, unless the frontier has passed them.
            let (end, now) = (end.min(self.offsets.frontier()), self.terms.now());
            self.offsets.deferred_mut().add_unread(start, end, now);
        }
    }
}
