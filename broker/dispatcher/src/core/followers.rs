//! Keeps key order on key-shared subscriptions: a message that was delivered before an earlier message of its key was finished is
//! redelivered after that message.

use super::{Batch, Core, parts::StateRun};

impl<B: Batch> Core<B> {
    /// These messages are to be delivered again: what consumers hold of their keys behind them is revoked, to come after them.
    pub(super) fn revoke_followers(&mut self, runs: &[StateRun]) {
        if !self.terms.by_key() {
            return;
        }
        for run in runs {
            if !self.keys.are_known(run.0, run.1) {
                self.revoke_all_behind(*run);
            }
        }
        for offset in self.keys.held_behind(runs) {
            self.revoke_one(offset);
        }
    }

    /// The keys of some of these messages are not known: they were claimed, and not read since. Whatever their consumer holds
    /// behind them may be of the same keys.
    fn revoke_all_behind(&mut self, (start, end, state): StateRun) {
        self.keys.doubt_from(start);
        let Some(known) = state.holder().and_then(|by| self.members.get(by)) else { return };
        let behind = self.states_of(known.held().within(end, u64::MAX));
        self.revoke(&behind);
    }

    /// These messages are held again, because a settle was not recorded; or their keys are known only now. Those that nobody may
    /// hold now are revoked: an earlier message of the key waits, or another consumer holds something of it.
    pub(super) fn revoke_too_early(&mut self, start: u64, end: u64) {
        for offset in self.keys.held_too_early(start, end) {
            if let Some(run) = self.revoke_one(offset) {
                self.revoke_followers(&[run]);
            }
        }
    }

    /// Revokes a message if it is held. Returns it as it was.
    fn revoke_one(&mut self, offset: u64) -> Option<StateRun> {
        let state = self.offsets.state(offset).filter(|state| state.is_held())?;
        let run = (offset, offset + 1, state);
        self.revoke(&[run]);
        Some(run)
    }
}
