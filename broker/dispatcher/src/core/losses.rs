//! Poison messages: which attempts fail when a consumer is lost or a lease ends (L7).
//!
//! The server cannot tell a message in a handler from one in a prefetch buffer. So where attempts are limited, a loss counts only
//! for a message that was held alone. Messages that were held together become *suspects*, and come again in small lots:
//!
//! ```text
//! held at the loss   a b c d e f g h  i j  k l  m n  o p  q r s t  u v w x ...
//! lots               1 1 1 1 1 1 1 1   2    2    2    2      4        4    ... doubling after every four
//! ```
//! Handlers work from the front, so the first ones come alone. The next loss leaves a single lot, and its messages come alone too.
//!
//! A worker may also die of a message of another segment or topic. So a message that was lost alone is put on *trial*
//! (`parts/members/trial.rs`), and its losses count only when the trial has proven that it causes them.
//!
//! Lots and trials are the fallback. Consumers that report starts (`starts.rs`) and feeds (`feed_losses.rs`) need neither.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Batch, Core, Kind, State, Suspect,
    parts::{Consumer, Link, Start, StateRun},
    starts::{LOSSES_STARTED_MAX, isolation_ms},
};

/// Lots of one size after a message's first loss; four times as many after each further one.
const LOTS_OF_A_SIZE: u64 = 4;
/// A consumer that settles nothing for this long gets messages beyond its lot. With a lone suspect the timeout grows eightfold
/// after each further loss, so that a message that takes long to crash its worker is found too.
const LOT_TIMEOUT_MS: u64 = 3_000;
/// The timeout grows this many times, up to nine days, which is longer than the longest lease.
const LOT_TIMEOUT_STEPS: u32 = 6;
/// It grows beyond this only when a consumer is lost after the timeout ran out. So a fast crash loop does not make an application
/// that waits for a full batch wait for days.
const LOT_TIMEOUT_MS_MAX: u64 = 192_000;
/// After this many losses of a message held alone, they count even without enough evidence: the crashes come too late for a trial,
/// or each new owner has restarted the trial. A good message has then lost as many races of random pauses in a row.
const LOSSES_ALONE_MAX: u32 = 20;
/// The number of leases that must expire on a message held alone, if its consumer's handler may be hanging on a message of another
/// segment.
const LEASES_ACROSS_SEGMENTS: u32 = 3;
/// The number of times that a message must be pulled alone and lost before it is a dead letter, with one segment and with several.
/// The caller may have pulled a message of another segment at the same time.
const PULLS_ALONE: (u32, u32) = (2, 4);

/// The circumstances in which a consumer was lost.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    link: Link,
    at_ms: u64,
    /// Its buffer may also have had messages whose leases had ended.
    had_more: bool,
    held_several: bool,
    reports_starts: bool,
    /// Of a feed: the messages that its worker had on all segments.
    total: Option<u32>,
}

/// The evidence against the messages of a loss.
#[derive(Clone, Copy, Debug)]
pub(super) enum Evidence {
    /// The consumer held several messages, or the loss is not counted.
    None,
    /// A stream was lost with this message alone.
    Trial { is_proven: bool },
    /// A stream was lost after it had reported the start of this message.
    Started { is_isolated: bool, is_last: bool },
    /// The lease of this message ended, which a stream held alone or had started.
    Lease { is_started: bool },
    /// This message is the only one that a caller has not settled. `is_alone`: the caller got no other with it.
    Pulled { is_alone: bool },
}

/// The end of the attempts of a held run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ended {
    pub(super) run: StateRun,
    /// The number of failed attempts. With 0, the messages are redelivered under the same attempt.
    pub(super) failed: u32,
    pub(super) suspect: Option<Suspect>,
}

impl Ended {
    pub(super) fn failed(run: StateRun) -> Self {
        Self { run, failed: 1, suspect: None }
    }
}

impl<B: Batch> Core<B> {
    /// Notes that a consumer is lost, before it is removed.
    pub(super) fn note_loss(&mut self, consumer: u64) -> Option<Loss> {
        self.members.suspects.cancel_pauses(consumer);
        self.note_late_crash(consumer);
        if let Some(offset) = self.members.get(consumer)?.started_last {
            self.members.suspects.was_started_last(offset);
        }
        let known = self.members.get(consumer)?;
        let at_ms = known.lost_at(self.terms.now());
        Some(Loss {
            link: known.link(),
            at_ms,
            had_more: known.has_expired_messages(),
            held_several: known.held_several(),
            reports_starts: known.reports_starts(),
            total: known.feed.as_ref().and_then(|feed| feed.lost_with),
        })
    }

    fn note_late_crash(&mut self, consumer: u64) {
        let now = self.terms.now();
        let timeout_ms = self.members.get(consumer).and_then(|known| known.timeout_to_outlast(now));
        if let Some(timeout_ms) = timeout_ms {
            self.members.suspects.crashed_late(timeout_ms, now);
        }
    }

    /// Handles a lost consumer. `runs` are all the messages that it held.
    pub(super) fn consumer_lost(&mut self, loss: Loss, runs: &[StateRun]) {
        if let Some(total) = loss.total.filter(|_| self.terms.policy().attempts_max > 0) {
            let ended = self.judge_worker(runs, total, loss.at_ms);
            return self.end_attempts(&ended, "its consumer was lost");
        }
        let may_count =
            !loss.reports_starts && !loss.had_more && self.terms.policy().attempts_max > 0;
        let evidence = match *runs {
            [(start, end, _)] if may_count && end - start == 1 => self.lost_alone(loss, start),
            _ => Evidence::None,
        };
        let ended = self.judge(runs, |_, started| match started {
            Some(Start { isolated_until, is_last }) => {
                Evidence::Started { is_isolated: loss.at_ms < isolated_until, is_last }
            }
            None => evidence,
        });
        self.end_attempts(&ended, "its consumer was lost");
    }

    fn lost_alone(&mut self, loss: Loss, offset: u64) -> Evidence {
        if matches!(loss.link, Link::Pull { .. }) {
            return self.pulled(offset, !loss.held_several);
        }
        let trial = self.members.suspects.open_trial(offset, self.terms.now());
        if trial.lost_alone(loss.at_ms) {
            Evidence::Trial { is_proven: trial.is_proven() }
        } else {
            Evidence::None
        }
    }

    /// A pull has no stream whose end shows the time of a crash, so its trial finds no evidence. But its random pauses separate the
    /// message from those that the caller has pulled from other segments and topics.
    fn pulled(&mut self, offset: u64, is_alone: bool) -> Evidence {
        if is_alone {
            self.members.suspects.open_trial(offset, self.terms.now());
        }
        Evidence::Pulled { is_alone }
    }

    /// Sets whether each expired lease of a caller is a failed attempt.
    pub fn on_expiry_counts(&mut self, consumer: u64, counts: bool) {
        self.change_consumer(consumer, |known| known.expiry_counts = counts);
    }

    /// Handles the expiry of the leases of these held runs.
    pub(super) fn leases_ended(&mut self, runs: &[StateRun]) {
        let mut of_consumer: BTreeMap<u64, Vec<StateRun>> = BTreeMap::new();
        for run in runs {
            of_consumer.entry(run.2.holder().unwrap_or_default()).or_default().push(*run);
        }
        let mut ended = Vec::new();
        for (consumer, runs) in of_consumer {
            self.note_late_crash(consumer);
            let stuck_on = self.change_consumer(consumer, |known| known.lease_ended(runs[0].0));
            let known = self.members.get(consumer).filter(|known| !known.expiry_counts);
            let Some(known) = known.filter(|_| self.terms.policy().attempts_max > 0) else {
                ended.extend(runs.into_iter().map(Ended::failed));
                continue;
            };
            let (overtaken, rest) = self.split_overtaken(known, &runs);
            ended.extend(overtaken.into_iter().map(Ended::failed));
            // If the handler hangs on another message, even a message held alone only waits in the buffer.
            let alone = known.held().len() == 1 && stuck_on == Some(runs[0].0);
            let reports_starts = known.reports_starts();
            let evidence = match known.link() {
                _ if !alone => Evidence::None,
                Link::Pull { .. } => self.pulled(runs[0].0, !known.held_several()),
                Link::Stream | Link::Broken { .. } => Evidence::Lease { is_started: false },
            };
            ended.extend(self.judge(&rest, |before, started| match started {
                Some(_) => Evidence::Lease { is_started: true },
                None if reports_starts && isolation_ms(before).is_some() => Evidence::None,
                None => evidence,
            }));
        }
        ended.sort_unstable_by_key(|ended| ended.run.0);
        self.end_attempts(&ended, "its lease ran out");
    }

    /// Splits the messages into those that have reached a handler, because the consumer has settled a later one, and the others. A
    /// message that waits for an earlier one of its key is among the others.
    fn split_overtaken(
        &self,
        consumer: &Consumer,
        runs: &[StateRun],
    ) -> (Vec<StateRun>, Vec<StateRun>) {
        let followers: BTreeSet<u64> = self.keys.held_behind(runs).into_iter().collect();
        let (mut overtaken, mut rest) = (Vec::new(), Vec::new());
        for &(mut start, end, state) in runs {
            let State::Held { until, .. } = state else { continue };
            let cut = consumer.overtaken_below(until).clamp(start, end);
            for &follower in followers.range(start..cut) {
                overtaken.push((start, follower, state));
                rest.push((follower, follower + 1, state));
                start = follower + 1;
            }
            overtaken.push((start, cut, state));
            rest.push((cut, end, state));
        }
        overtaken.retain(|run| run.0 < run.1);
        rest.retain(|run| run.0 < run.1);
        (overtaken, rest)
    }

    /// The result of a loss for the runs of one consumer, which are in order. `evidence` gets a message's earlier losses and, if it
    /// was reported, its start.
    fn judge(
        &self,
        runs: &[StateRun],
        evidence: impl Fn(Suspect, Option<Start>) -> Evidence,
    ) -> Vec<Ended> {
        if self.terms.policy().attempts_max == 0 {
            // Attempts are unlimited, and the attempt number tells the application that it may have seen the message.
            return runs.iter().copied().map(Ended::failed).collect();
        }
        let (mut ended, mut rank) = (Vec::new(), 0);
        for &(mut start, end, state) in runs {
            while start < end {
                let (same_until, before) = self.members.suspects.run_from(start);
                let (started_until, started) = self.members.suspects.started_from(start);
                let evidence = evidence(before, started);
                let alone =
                    !matches!(evidence, Evidence::None | Evidence::Pulled { is_alone: false });
                let losses = before.losses.saturating_add(1);
                let losses_alone = before.losses_alone.saturating_add(u32::from(alone));
                let (lot, ranks_left) = lot_at(rank, losses);
                let until =
                    end.min(same_until).min(started_until).min(start.saturating_add(ranks_left));
                let lot = if losses_alone > 0 { 1 } else { lot };
                let failed = self.failed(evidence, state, losses_alone);
                // A message that is never settled would stop its process for the whole of each longer isolation.
                let losses_alone = match evidence {
                    Evidence::Lease { is_started: true } => before.losses_alone.max(1),
                    _ => losses_alone,
                };
                ended.push(Ended {
                    run: (start, until, state),
                    failed,
                    suspect: Some(Suspect { losses, losses_alone, lot }),
                });
                (rank, start) = (rank + until - start, until);
            }
        }
        ended
    }

    /// The number of attempts that a loss counts as failed, given how often the message has now been lost alone or started.
    pub(super) fn failed(&self, evidence: Evidence, state: State, losses_alone: u32) -> u32 {
        let State::Held { attempt, .. } = state else { return 0 };
        let max = self.terms.policy().attempts_max;
        // The earlier losses count together with the one that completes the evidence.
        let all = losses_alone.min(max).saturating_sub(attempt).saturating_add(1);
        let all_if = |is_guilty: bool| if is_guilty { all } else { 0 };
        // A deploy may have stopped the worker, so the last attempt needs more than one loss.
        let one_unless_last = |is_guilty: bool| u32::from(is_guilty || attempt < max);
        let has_segments = self.assignment.place().1 > 1;
        match evidence {
            Evidence::None => 0,
            Evidence::Trial { is_proven } => all_if(is_proven || losses_alone >= LOSSES_ALONE_MAX),
            Evidence::Started { is_isolated, is_last } => {
                let needed = if is_last {
                    LOSSES_STARTED_MAX
                } else {
                    LOSSES_STARTED_MAX.max(max).saturating_add(1)
                };
                all_if(is_isolated || losses_alone >= needed)
            }
            Evidence::Lease { is_started: false } if has_segments => {
                all_if(losses_alone >= LEASES_ACROSS_SEGMENTS)
            }
            Evidence::Lease { .. } => one_unless_last(losses_alone > 1),
            Evidence::Pulled { is_alone } => {
                let needed = if has_segments { PULLS_ALONE.1 } else { PULLS_ALONE.0 };
                one_unless_last(is_alone && losses_alone >= needed)
            }
        }
    }

    /// Prepares to deliver the ready message `first` to a consumer, with others below `end`. Limits the consumer's capacity if the
    /// message is a suspect, and returns the latest offset at which the delivery ends. None means that the consumer or the message
    /// now waits, and the caller must choose again.
    pub(super) fn admit(&mut self, consumer: u64, first: u64, end: u64) -> Option<u64> {
        let end = end.min(self.admit_to_take(consumer, first)?);
        let known = self.members.get(consumer);
        let Some(known) = known.filter(|_| self.terms.policy().attempts_max > 0) else {
            return Some(end);
        };
        let reports_starts = known.reports_starts();
        let end = if reports_starts { self.reported_alike(first, end) } else { end };
        if known.lot_is_waived() {
            return Some(end);
        }
        let has_lot = |suspect: &Suspect| !reports_starts || suspect.is_of_abort();
        let suspect = self.members.suspects.at(first).filter(has_lot);
        if let Some(suspect) = suspect {
            if self.pause_for_trial(consumer, first, suspect) || !self.open_lot(consumer, suspect) {
                return None;
            }
            if let Some(trial) = self.members.suspects.trial(first) {
                trial.delivered();
            }
        }
        let lot = suspect.map_or(u32::MAX, |suspect| suspect.lot);
        let smaller =
            self.members.suspects.within(first, end).find(|run| run.2.lot < lot && has_lot(&run.2));
        Some(smaller.map_or(end, |run| run.0))
    }

    /// Limits a consumer to the lot of a suspect. False: it must first settle what it holds.
    fn open_lot(&mut self, consumer: u64, suspect: Suspect) -> bool {
        let steps = match suspect {
            _ if suspect.is_of_abort() => suspect.losses_alone,
            Suspect { lot: 2.., .. } => 0,
            Suspect { losses, .. } => losses - 1,
        };
        let more = steps.min(LOT_TIMEOUT_STEPS);
        let (lot, now) = (u64::from(suspect.lot.max(1)), self.terms.now());
        let timeout_ms_max = self.members.suspects.late_crash_ms().max(LOT_TIMEOUT_MS_MAX);
        let timeout_ms = (LOT_TIMEOUT_MS << (3 * more)).min(timeout_ms_max);
        let limit = |known: &mut Consumer| known.limit_to(lot, timeout_ms, now);
        let opened = self.change_consumer(consumer, limit).unwrap_or(false);
        if self.terms.kind() == Kind::Shared {
            self.members.suspects.set_draining(consumer, !opened);
            // The suspect has found a consumer: the others need not drain for it.
            while opened && let Some(other) = self.members.suspects.take_draining() {
                self.change_consumer(other, Consumer::stop_draining);
            }
        }
        opened
    }

    /// Pauses a message on trial for a random time, counted from when a consumer could take it. Returns false if it has already
    /// waited, or need not wait.
    fn pause_for_trial(&mut self, consumer: u64, offset: u64, suspect: Suspect) -> bool {
        let Some(State::Ready { attempt }) = self.offsets.state(offset) else { return false };
        let trial = self.members.suspects.trial(offset);
        let pause_ms =
            trial.filter(|_| suspect.losses_alone < LOSSES_ALONE_MAX).and_then(|trial| {
                trial.pause_ms(consumer, offset, suspect.losses_alone, self.terms.now())
            });
        let Some(pause_ms) = pause_ms else { return false };
        let paused = self.terms.after_pause(attempt, self.terms.delayed_by(pause_ms));
        self.put(offset, offset + 1, Some(paused));
        true
    }
}

/// The lot of a message that had `rank` others before it at its loss number `losses`, and the number of ranks from this one on that
/// share that lot.
fn lot_at(rank: u64, losses: u32) -> (u32, u64) {
    let lots = LOTS_OF_A_SIZE << (2 * losses.saturating_sub(1).min(8));
    let lot = 1u64 << (rank / lots).max(1).ilog2();
    (u32::try_from(lot).unwrap_or(u32::MAX), 2 * lot * lots - rank)
}
