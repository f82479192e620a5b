//! Keeps key order on key-shared subscriptions: a message that was delivered before an earlier message of its key was finished is
//! redelivered after that message.

use std::collections::BTreeMap;

use super::{Batch, Core, parts::StateRun};

impl<B: Batch> Core<B> {
    /// Revokes the later messages with the same keys that consumers hold, so that they are delivered after these redeliveries.
    pub(super) fn revoke_followers(&mut self, runs: &[StateRun]) {
        if !self.terms.by_key() || self.terms.whole_batches() {
            return;
        }
        // For each consumer, the end of its first run that was claimed and not scanned since.
        let mut unscanned: BTreeMap<u64, u64> = BTreeMap::new();
        for &(start, end, state) in runs {
            if self.keys.are_known(start, end) {
                self.doubts.on_ended(start, end);
                continue;
            }
            self.doubts.add(start, end);
            if let Some(by) = state.holder() {
                let from = unscanned.entry(by).or_insert(end);
                *from = end.min(*from);
            }
        }
        for (by, from) in unscanned {
            self.revoke_doubted(by, from);
        }
        for offset in self.keys.held_behind(runs) {
            self.revoke_one(offset);
        }
    }

    /// Revokes the messages from this offset on that a consumer holds, and that may have the key of a redelivery.
    fn revoke_doubted(&mut self, by: u64, from: u64) {
        let Some(known) = self.members.get(by) else { return };
        let held: Vec<(u64, u64)> = known.held().within(from, u64::MAX).collect();
        let behind = self.states_of(self.doubts.among(by, &held).iter());
        self.revoke(&behind);
    }

    /// Revokes those of these messages that may not be held now, because an earlier message of the key is waiting or another
    /// consumer holds a message of it. Called when messages are held again after a settle was not recorded, or when their keys have
    /// just become known.
    pub(super) fn revoke_too_early(&mut self, start: u64, end: u64) {
        if self.terms.whole_batches() {
            return;
        }
        for offset in self.keys.held_too_early(start, end) {
            if let Some(run) = self.revoke_one(offset) {
                self.revoke_followers(&[run]);
            }
        }
    }

    /// Revokes a message if it is held. Returns its previous state.
    fn revoke_one(&mut self, offset: u64) -> Option<StateRun> {
        let state = self.offsets.state(offset).filter(|state| state.is_held())?;
        let run = (offset, offset + 1, state);
        self.revoke(&[run]);
        Some(run)
    }
}
