//! Poison messages of feeds. A crash outruns a worker's reports, so every message that it was sent may be the cause.
//!
//! The first loss only makes suspects. Each further one sets their lot to a quarter of what the worker had on all segments: a batch goes
//! 100, 100, 25, 7, 2, 1. A message with a lot of 1 is isolated as in `starts.rs`. Only its loss counts, and then the earlier ones too.

use super::{
    Batch, Core, State, Suspect,
    aborts::INCONCLUSIVE_MAX,
    losses::{Ended, Evidence},
    parts::StateRun,
};

/// A lot is this many times smaller than the messages that failed together.
const LOTS: u32 = 4;

impl<B: Batch> Core<B> {
    /// The most messages that a worker with this one may have; 0: it is no suspect.
    pub(super) fn lot_for_feed(&self, offset: u64) -> u32 {
        match self.members.suspects.at(offset).filter(|_| self.terms.policy().attempts_max > 0) {
            None => 0,
            Some(Suspect { losses: 1, losses_alone: 0, .. }) => u32::MAX,
            Some(suspect) => suspect.lot.max(1),
        }
    }

    /// Limits a feed's take to the lot of this message. Returns the end of the messages that are like it; none: the take is full.
    pub(super) fn admit_to_take(&mut self, consumer: u64, first: u64) -> Option<u64> {
        let Some(feed) = self.connected_feed(consumer) else { return Some(u64::MAX) };
        let lot = self.lot_for_feed(first);
        let left = u64::from(lot).saturating_sub(feed.taken);
        if lot > 0 {
            let known = self.members.get(consumer)?;
            let (messages, bytes) = (known.credit().min(left), known.credit_bytes());
            self.set_credit(consumer, messages, bytes);
        }
        (lot == 0 || left > 0).then(|| self.members.suspects.run_from(first).0)
    }

    /// The result for the runs of a worker that was lost at this time, with `total` messages of all segments.
    pub(super) fn judge_worker(&self, runs: &[StateRun], total: u32, at_ms: u64) -> Vec<Ended> {
        let here: u64 = runs.iter().map(|run| run.1 - run.0).sum();
        let total = total.max(u32::try_from(here).unwrap_or(u32::MAX));
        let (max, mut ended) = (self.terms.policy().attempts_max, Vec::new());
        for &(mut start, end, state) in runs {
            let State::Held { attempt, .. } = state else { continue };
            while start < end {
                let (same_until, before) = self.members.suspects.run_from(start);
                let (started_until, started) = self.members.suspects.started_from(start);
                let suspect = after_loss(before, total, started.is_some());
                let evidence = started.map_or(Evidence::None, |started| Evidence::Started {
                    is_isolated: total == 1 && at_ms < started.isolated_until,
                    is_last: total == 1,
                });
                let failed = match self.failed(evidence, state, suspect.losses_alone) {
                    0 => 0,
                    _ => suspect.losses.min(max).saturating_sub(attempt) + 1,
                };
                let run = (start, end.min(same_until).min(started_until), state);
                ended.push(Ended { run, failed, suspect: Some(suspect) });
                start = run.1;
            }
        }
        ended
    }

    /// Notes that a feed is about to release messages for the error of a batch with `total` messages on all segments.
    pub fn on_batch_failed(&mut self, consumer: u64, total: u32) {
        self.change_feed(consumer, |feed| feed.failed_with = total);
    }

    /// The size of the batch that a release reports; 0: none.
    pub(super) fn take_failed_batch(&mut self, consumer: u64) -> u32 {
        self.members.feed_mut(consumer).map_or(0, |feed| std::mem::take(&mut feed.failed_with))
    }

    /// The suspect that these messages become when their last attempt fails in a batch of `total`, as after an abort (`aborts.rs`).
    /// None: the attempt ends, because the message was alone, or its worker keeps exceeding the lot.
    pub(super) fn spared_in_batch(&self, runs: &[StateRun], total: u32) -> Option<Suspect> {
        if total <= 1 {
            return None;
        }
        let inconclusive = |offset: u64| match self.members.suspects.at(offset) {
            Some(before) if before.is_of_abort() => {
                before.losses_alone.saturating_add(u32::from(total > before.lot))
            }
            _ => 0,
        };
        let losses_alone = runs.iter().flat_map(|run| run.0..run.1).map(inconclusive).min()?;
        let suspect = Suspect { losses: 0, losses_alone, lot: total.div_ceil(LOTS) };
        (losses_alone < INCONCLUSIVE_MAX.1).then_some(suspect)
    }
}

fn after_loss(before: Suspect, total: u32, was_started: bool) -> Suspect {
    let before = if before.is_of_abort() { Suspect::default() } else { before };
    let lot = match before.losses {
        _ if before.losses_alone > 0 => 1,
        0 => total,
        1 => total.div_ceil(LOTS),
        _ => total.min(before.lot).div_ceil(LOTS),
    };
    // From 1 on, this number also chooses the time of isolation.
    let losses_alone = match lot {
        0 | 1 => before.losses_alone.saturating_add(was_started.into()).max(1),
        _ => 0,
    };
    Suspect { losses: before.losses.saturating_add(1), losses_alone, lot }
}
