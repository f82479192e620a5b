//! Attempts that end without a settle, messages that no longer exist, and dead letters. The core records these on its own
//! initiative (L1).

use super::{
    Action, Batch, Change, Core, DeadLetter, Redelivery, State,
    losses::Ended,
    parts::{StateRun, What},
};

/// The end of a dead letter's reason. Programs may match this text in the header `geminga-reason`, so it stays as released.
pub(super) const OUT_OF_ATTEMPTS: &str = ", and it was delivered as often as it may be";

pub(super) fn out_of_attempts(cause: &str) -> String {
    format!("{cause}{OUT_OF_ATTEMPTS}")
}

impl<B: Batch> Core<B> {
    /// Makes a change durable. Returns the number of its record.
    pub(super) fn record(&mut self, what: What, change: Change) -> u64 {
        self.flush();
        let id = self.records.number();
        let recording = self.records.recording(what);
        self.records.begin(id, recording);
        self.out.push(Action::Record { id, change });
        id
    }

    /// Records that the attempts of these held runs ended without a settle. They are then redelivered or dead-lettered. Connected
    /// consumers are notified, first of the later messages that are revoked with these runs, so that a consumer that receives only
    /// part of the notifications does no harm.
    pub(super) fn end_attempts(&mut self, ended: &[Ended], reason: &str) {
        self.end_attempts_with(ended, &out_of_attempts(reason), true);
    }

    /// As [`Self::end_attempts`]. A dead letter gets exactly this `reason`. Unless it `backs_off`, the messages come again at once.
    pub(super) fn end_attempts_with(&mut self, ended: &[Ended], reason: &str, backs_off: bool) {
        let runs: &[StateRun] = &ended.iter().map(|ended| ended.run).collect::<Vec<_>>();
        if self.records.resetting() {
            // A record written after that of the seek would take effect after the seek.
            runs.iter().for_each(|run| self.make_ready(*run));
            self.revoke_followers(runs);
            return runs.iter().for_each(|run| self.tell_revoked(*run));
        }
        let policy = self.terms.policy();
        let (mut items, mut dead): (Vec<Redelivery>, Vec<(u64, u32)>) = Default::default();
        for &Ended { run: (start, end, state), failed, suspect } in ended {
            let State::Held { attempt, .. } = state else { continue };
            self.put(start, end, Some(State::Ending { attempt }));
            let next = attempt.saturating_add(failed);
            if failed > 0 && policy.attempts_max > 0 && next > policy.attempts_max {
                dead.extend((start..end).map(|offset| (offset, next - 1)));
            } else {
                if failed > 0 {
                    self.last_errors.note(start, end, reason.trim_end_matches(OUT_OF_ATTEMPTS));
                }
                let backoff = if failed > 0 && backs_off { policy.backoff(next - 1) } else { 0 };
                let pause = suspect.map_or(0, |suspect| self.pause_after_abort(start, suspect));
                let due_ms = self.terms.delayed_by(backoff.max(pause));
                self.out.count(|tally| tally.suspected += suspect.map_or(0, |_| end - start));
                items.push(Redelivery { start, end, attempt: next, due_ms, suspect });
            }
        }
        // This applies after dead letters too: the next owner may not know about them, and would deliver them again.
        self.revoke_followers(runs);
        runs.iter().for_each(|run| self.tell_revoked(*run));
        for items in items.chunks(self.records.runs_max()) {
            self.record_ended(items.to_vec());
        }
        for dead in dead.chunks(self.records.runs_max()) {
            self.decide(dead.to_vec(), reason.to_owned(), false);
        }
    }

    fn record_ended(&mut self, items: Vec<Redelivery>) {
        self.record(What::Ended(items.clone()), Change::Redeliver(items));
    }

    /// These messages are not in the log any more: they are settled.
    pub(super) fn record_gone(&mut self, runs: Vec<(u64, u64)>) {
        if runs.is_empty() || self.records.resetting() {
            return;
        }
        for (start, end) in &runs {
            self.put(*start, *end, Some(State::Gone));
        }
        for runs in runs.chunks(self.records.runs_max()) {
            self.record(What::Gone(runs.to_vec()), Change::Accept(runs.to_vec()));
        }
    }

    /// The core's own records that failed are tried again, in order, after the pause.
    pub(super) fn retry_records(&mut self) {
        for recording in self.records.take_failed() {
            match recording.what {
                What::Ended(items) => self.record_ended(items),
                What::DeadDone { offset } => self.record_copied(offset),
                What::Purged(runs) => self.retry_purge(runs),
                // A cursor at its limit of runs still accepts the first run, if it is sent alone.
                What::Gone(mut runs) => {
                    let rest = runs.split_off(1);
                    for runs in [runs, rest].into_iter().filter(|runs| !runs.is_empty()) {
                        self.record(What::Gone(runs.clone()), Change::Accept(runs));
                    }
                }
                what => {
                    let (id, recording) = (self.records.number(), self.records.recording(what));
                    self.dead_letters.decide_first(id, recording);
                }
            }
        }
    }

    /// Turns these messages, as (offset, attempts), into dead letters. `settle` is true if a consumer requested it. Returns the
    /// number of the record that will store the decision.
    pub(super) fn decide(&mut self, letters: Vec<(u64, u32)>, reason: String, settle: bool) -> u64 {
        let id = self.records.number();
        let recording = self.records.recording(What::Dead { letters, reason, settle });
        self.dead_letters.decide_last(id, recording);
        id
    }

    /// Records the next decision about dead letters.
    pub(super) fn record_decision(&mut self) {
        if self.records.failed() || self.records.resetting() {
            return;
        }
        let Some((id, recording)) = self.dead_letters.next_decision() else { return };
        self.flush();
        let letters = match &recording.what {
            What::Dead { letters, reason, .. } if self.records.counts(&recording) => {
                self.dead_letters.numbered(letters, reason)
            }
            // A seek happened since. Nothing is left to decide, but callers that wait for the record still get an answer.
            _ => Vec::new(),
        };
        self.records.begin(id, recording);
        self.out.push(Action::Record { id, change: Change::DeadLetter(letters) });
    }

    /// Applies a dead-letter decision that has become durable.
    pub(super) fn decided(&mut self, letters: &[(u64, u32)], reason: &str) {
        for letter in self.dead_letters.numbered(letters, reason) {
            self.dead_letters.was_numbered(&letter);
            let offset = letter.offset;
            let is_leaving = |state: State| state.is_ending() || state == State::Dropped;
            if self.offsets.state(offset).is_some_and(is_leaving) {
                self.put(offset, offset + 1, Some(State::Dead));
                self.dead_letters.add(letter);
                self.out.count(|tally| tally.dead_lettered += 1);
            } // otherwise it was settled meanwhile, and its number is used up
        }
    }

    /// The next dead letters whose copies are to be stored.
    pub(super) fn publish_dead(&mut self) -> Option<Action<B>> {
        if self.terms.stopping() || self.records.resetting() {
            return None;
        }
        self.dead_letters.next_copies().map(Action::PublishDead)
    }

    /// Reports that the copies of the dead letters up to this number are stored.
    pub fn on_published(&mut self, number: u64) {
        // The dead letters are kept during a seek. If the seek fails they are published again, and stored only once.
        if self.dead_letters.copies_ended(number) && !self.records.resetting() {
            // Use one record for each, because a cursor at its limit of runs still accepts a single dead letter.
            while let Some(DeadLetter { offset, .. }) = self.dead_letters.take_up_to(number) {
                self.record_copied(offset);
            }
        }
    }

    /// Settles the message of a dead letter whose copy is stored.
    fn record_copied(&mut self, offset: u64) {
        self.record(What::DeadDone { offset }, Change::Accept(vec![(offset, offset + 1)]));
    }
}
