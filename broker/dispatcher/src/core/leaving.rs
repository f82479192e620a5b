//! Handles consumers that leave, are lost, or have their messages revoked.

use super::{
    Batch, Core, Kind, State,
    parts::{Consumer, StateRun},
};

impl<B: Batch> Core<B> {
    /// Detaches a consumer whose stream ended. If `clean`, the consumer returns the messages that it holds; otherwise the stream
    /// broke, and the consumer may reconnect.
    pub fn detach(&mut self, consumer: u64, clean: bool) {
        if clean || self.terms.whole_batches() {
            return self.let_go(consumer, false);
        }
        let now = self.terms.now();
        self.members.suspects.cancel_pauses(consumer);
        let holds = self.change_consumer(consumer, |known| {
            known.stream_broke(now);
            !known.held().is_empty()
        });
        let Some(holds) = holds else { return };
        // An SDK may change its streams at a consumer's first use.
        let is_idle_worker = self.feed(consumer).is_some_and(|feed| feed.lost_with == Some(0));
        if is_idle_worker && !holds && !self.terms.is_shared() {
            return self.change_feed(consumer, |feed| feed.is_awaited = true);
        }
        let keeps_place = match self.terms.kind() {
            Kind::Exclusive => false,
            Kind::KeyShared => true,
            Kind::Shared | Kind::Failover => self.assignment.active() == Some(consumer),
        };
        if !holds && !keeps_place {
            self.leave_consumer(consumer);
        }
    }

    /// Removes a consumer, and redelivers the messages that it holds. `counts` means that the consumer is lost, and may have failed
    /// on them.
    pub(super) fn let_go(&mut self, consumer: u64, counts: bool) {
        if self.members.get(consumer).is_none() {
            return;
        }
        // Without a report it was the feed's broker that failed, not its worker.
        let counts = counts && self.feed(consumer).is_none_or(|feed| feed.lost_with.is_some());
        let loss = if counts { self.note_loss(consumer) } else { None };
        let held = self.leave_consumer(consumer).unwrap_or_default();
        self.block_keys_of(consumer);
        let (held, settling): (Vec<_>, Vec<_>) =
            self.states_of(held.iter()).into_iter().partition(|run| run.2.is_held());
        for (start, end, state) in settling {
            self.put(start, end, Some(state)); // now orphaned: later messages wait for its record
        }
        if let Some(loss) = loss {
            self.consumer_lost(loss, &held);
        } else {
            self.give_back(&held);
        }
    }

    /// Takes back messages that never reached their consumer. Those that it still holds are redelivered, and no attempt ends.
    pub fn take_back(&mut self, consumer: u64, attempt: u32, runs: &[(u64, u64)]) {
        let mine = |state| matches!(state, State::Held { by, attempt: of, .. } if by == consumer && of == attempt);
        for (start, end) in runs {
            let held = self.offsets.runs_where(*start, *end, mine);
            self.give_back(&held);
        }
    }

    /// Makes these held runs ready for redelivery, with their attempt unchanged. Their consumers already know.
    pub(super) fn give_back(&mut self, runs: &[StateRun]) {
        runs.iter().for_each(|run| self.make_ready(*run));
        self.revoke_followers(runs);
    }

    /// A run that was held, or kept for a consumer, is to be delivered again with its attempt unchanged.
    pub(super) fn make_ready(&mut self, (start, end, state): StateRun) {
        if let State::Held { attempt, .. } | State::Kept { attempt, .. } = state {
            self.log_lease_end((start, end, state));
            self.put(start, end, Some(State::Ready { attempt }));
        }
    }

    /// Revokes all messages that a consumer holds, and notifies it. They are redelivered with their attempt unchanged.
    pub(super) fn revoke_all(&mut self, consumer: u64) {
        let Some(known) = self.members.get(consumer) else { return };
        let runs = self.states_of(known.held().iter());
        self.revoke(&runs);
        // The consumer's pending settles may still fail, so the next consumer gets no later message until they finish.
        for (start, end, state) in runs {
            if matches!(state, State::Settling { .. }) {
                self.offsets.hold_back_behind(start, end);
            }
        }
    }

    /// Revokes these held runs and notifies their consumers. The runs are redelivered with their attempt unchanged.
    pub(super) fn revoke(&mut self, runs: &[StateRun]) {
        for run in runs {
            self.make_ready(*run);
            self.tell_revoked(*run);
        }
    }

    /// Notifies the consumer of a held run, if it is connected, that the run was revoked.
    pub(super) fn tell_revoked(&mut self, (start, end, state): StateRun) {
        let State::Held { by, attempt, .. } = state else { return };
        if self.members.get(by).is_some_and(Consumer::is_here) {
            let seeks = self.seeks();
            self.out.revoke(by, attempt, seeks, (start, end));
        }
    }

    /// The states within these runs.
    pub(super) fn states_of(&self, runs: impl Iterator<Item = (u64, u64)>) -> Vec<StateRun> {
        runs.flat_map(|(start, end)| self.offsets.within(start, end)).collect()
    }
}
