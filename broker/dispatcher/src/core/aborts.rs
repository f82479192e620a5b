//! Poison messages in transactions: an abort ends the last attempt only of a message that was alone in its transaction.
//!
//! Other messages keep their last attempt and become suspects. They come again in lots of a quarter of the aborted transaction, and a
//! consumer gets its next lot when the transaction of the previous one has ended. So good lots commit, until the poison aborts alone.
//!
//! An abort is *inconclusive* if smaller lots cannot help: the transaction had more than its lot, or its other messages may be of other
//! segments. The suspects then get a longer lot timeout, and lone ones a random pause that separates them from those of other segments.
//! Several inconclusive aborts make a dead letter too.
//!
//! These suspects have no `losses`, and count their inconclusive aborts in `losses_alone`.

use geminga_proto::txn::TxnId;

use super::{
    Batch, Core, State, Suspect,
    losses::Ended,
    parts::{AbortReport, Consumer, StateRun},
};

/// A lot is this many times smaller than the transaction that aborted.
const LOTS_OF_A_TRANSACTION: u64 = 4;
/// The inconclusive aborts that make a dead letter: of a message that may have been alone, and of one that was not.
pub(super) const INCONCLUSIVE_MAX: (u32, u32) = (4, 6);
/// The longest random pause after each inconclusive abort.
const PAUSES_MS_MAX: [u64; 4] = [2_500, 10_000, 40_000, 160_000];

impl Suspect {
    pub(super) fn is_of_abort(self) -> bool {
        self.losses == 0
    }
}

impl<B: Batch> Core<B> {
    /// Notes that a client is about to abort a transaction, with the application's error. `is_alone`: the transaction has accepted only
    /// one message, on all segments together.
    pub fn on_abort_reported(&mut self, txn: TxnId, reason: String, is_alone: bool) {
        if self.terms.policy().attempts_max > 0 {
            self.pending_acks.add_report(txn, AbortReport { reason, is_alone });
        }
    }

    /// The result of an abort for these held runs. Unless they `are_all`, the transaction may have had more messages of this segment.
    pub(super) fn judge_abort(&self, txn: TxnId, runs: &[StateRun], are_all: bool) -> Vec<Ended> {
        let max = self.terms.policy().attempts_max;
        let messages: u64 = runs.iter().map(|run| run.1 - run.0).sum();
        let reported = self.pending_acks.report(txn).map(|report| report.is_alone);
        let may_be_alone = messages == 1 && reported != Some(false);
        let inconclusive_max = if may_be_alone { INCONCLUSIVE_MAX.0 } else { INCONCLUSIVE_MAX.1 };
        let lot = u32::try_from(messages.div_ceil(LOTS_OF_A_TRANSACTION)).unwrap_or(u32::MAX);
        let mut ended = Vec::new();
        for &(mut start, end, state) in runs {
            if !matches!(state, State::Held { attempt, .. } if max > 0 && attempt >= max) {
                ended.push(Ended::failed((start, end, state)));
                continue;
            }
            while start < end {
                let (same_until, before) = self.members.suspects.run_from(start);
                let run = (start, end.min(same_until), state);
                let had_lot = before.is_of_abort() && before.lot > 0;
                let limit = if had_lot { before.lot } else { u32::MAX };
                let is_sure = self.assignment.place().1 <= 1 && (are_all || limit == 1);
                let is_inconclusive = messages == 1 || messages > u64::from(limit);
                let losses_alone = before.losses_alone.saturating_add(is_inconclusive.into());
                let is_guilty = (may_be_alone && (reported.is_some() || is_sure))
                    || (had_lot && losses_alone >= inconclusive_max);
                let suspect = Some(Suspect { losses: 0, losses_alone, lot: lot.min(limit) });
                ended.push(Ended { run, failed: is_guilty.into(), suspect });
                start = run.1;
            }
        }
        ended
    }

    /// The time for which a suspect waits after an abort. It differs between segments, and is the same in each run of a simulation.
    pub(super) fn pause_after_abort(&self, offset: u64, suspect: Suspect) -> u64 {
        if !suspect.is_of_abort() || suspect.lot > 1 || suspect.losses_alone == 0 {
            return 0;
        }
        let step = (suspect.losses_alone as usize).min(PAUSES_MS_MAX.len()) - 1;
        let seeds = [self.assignment.place().0.into(), offset, self.terms.now(), step as u64];
        let mix = |hash: u64, seed: u64| {
            (hash ^ seed).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32)
        };
        seeds.into_iter().fold(1, mix) % PAUSES_MS_MAX[step]
    }

    /// The transaction of these acked messages has ended, so their consumers may get their next lots.
    pub(super) fn end_lots(&mut self, acked: &[StateRun]) {
        for run in acked {
            if let State::Acked { by, .. } = run.2
                && self.members.get(by).is_some_and(Consumer::keeps_lot)
            {
                self.change_consumer(by, Consumer::transaction_ended);
            }
        }
    }
}
