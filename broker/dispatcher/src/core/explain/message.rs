//! Explains the state of a single message, by the same classes as the whole backlog.

use super::{Batch, Classes, Core, HeldBy, HeldUp, State};

/// The state of a message that is not settled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageExplained {
    pub class: HeldUp,
    /// The consumer of the class has this very message.
    pub is_held: bool,
    /// It is a dead letter, and is settled once its copy is stored.
    pub is_dead: bool,
    /// The deliveries that count, including a current one.
    pub attempts: u32,
    /// Empty if none is known.
    pub last_error: String,
}

impl<B: Batch> Core<B> {
    /// The memory to charge for the errors of failed attempts.
    #[must_use]
    pub fn last_errors_bytes(&self) -> u64 {
        self.last_errors.charged_bytes()
    }

    /// None if the message is settled, or is being removed. The caller gives its delivery time, which the core may not have read.
    #[must_use]
    pub fn explain_message(&self, offset: u64, deliver_at_ms: u64) -> Option<MessageExplained> {
        if self.offsets.is_settled(offset) {
            return None;
        }
        let state = self.offsets.state(offset);
        let (mut attempts, is_held) = match state {
            Some(State::Gone | State::Dropped) => return None,
            Some(
                State::Held { attempt, .. }
                | State::Settling { attempt, .. }
                | State::Acked { attempt, .. }
                | State::Kept { attempt, .. },
            ) => (attempt, true),
            Some(State::Ending { attempt }) => (attempt, false),
            Some(State::Waiting { attempt, .. } | State::Ready { attempt }) => {
                (attempt.saturating_sub(1), false)
            }
            Some(State::Dead | State::Undecided) | None => (0, false),
        };
        let mut last_error = self.last_errors.of(offset);
        if let Some(letter) = self.dead_letters.of(offset) {
            (attempts, last_error) = (letter.attempt, letter.reason.as_str());
        }
        let (mut classes, general) = (Classes::default(), self.why_no_taker());
        let run = (offset, offset + 1);
        match state {
            Some(state) => self.classify(&mut classes, (run.0, run.1, state), general),
            None if self.terms.is_shared() && deliver_at_ms > self.terms.now() => {
                classes.add(HeldBy::Delay, run, "", deliver_at_ms);
            }
            None => {
                let rest = self.classify_behind(&mut classes, run, general);
                classes.add(general, rest, "", self.until_of(general));
            }
        }
        let mut class = classes.0.into_values().next()?;
        if class.by == HeldBy::PendingAck {
            let first = self.keys.key_holder(offset).map_or(self.offsets.barrier(), |held| held.0);
            class.txn = self.pending_acks.txn_at(if is_held { offset } else { first });
        }
        Some(MessageExplained {
            class,
            is_held,
            is_dead: state == Some(State::Dead),
            attempts,
            last_error: last_error.to_owned(),
        })
    }
}
