//! Forwards a worker's settles, repeats them on a feed's next stream (WK7), and fails the jobs that take too long (WK6).

use geminga_dispatcher::Verb;
use geminga_proto::{
    reason::Reason,
    v1::{
        BatchFailed, Claim, Release, Settle, SettleRefused, Settled, consume_frame::Frame, settle,
        work_reply::Reply,
    },
};

use super::{Job, Phase, RANGES_MAX, Stage, Worker, by_handle, saturated};
use crate::{dispatchers::SettleWanted, errors::Refusal};

/// Deadlines are rounded up to this, so that jobs share runs and checks.
const DEADLINE_STEP_MS: u64 = 100;

/// A settle without an answer. Its token is the entry broker's own.
pub(super) struct PendingSettle {
    settle: Settle,
    /// None for a settle of the entry broker.
    client_token: Option<u64>,
    /// The offsets of the jobs that it ends.
    runs: Vec<(u64, u64)>,
    failed_batch: Option<BatchFailed>,
    is_sent: bool,
    bytes: usize,
}

impl Worker {
    pub(in crate::work) fn settle_bytes(&self) -> usize {
        self.settle_bytes
    }

    /// Whether refusals wait in the output. Invalid settles are answered at once, so nothing else bounds those.
    pub(in crate::work) fn has_refusals(&self) -> bool {
        let is_refusal =
            |reply: &Reply| matches!(reply, Reply::Outcomes(it) if !it.refused.is_empty());
        !self.outcomes.refused.is_empty() || self.replies.iter().any(|reply| is_refusal(&reply.0))
    }

    pub(in crate::work) fn has_settles(&self, segment: usize) -> bool {
        !self.feeds[segment].settles.is_empty()
    }

    /// Whether the feed's stream owes an answer.
    pub(in crate::work) fn awaits_answers(&self, segment: usize) -> bool {
        self.feeds[segment].settles.values().next().is_some_and(|first| first.is_sent)
    }

    /// The stage of a job that starts now, and has at least `lease_ms`.
    pub(super) fn started_stage(&mut self, lease_ms: u64) -> Stage {
        let end_ms = self.now_ms.saturating_add(self.processing_ms_max.max(lease_ms));
        let rounded = end_ms
            .checked_next_multiple_of(DEADLINE_STEP_MS)
            .filter(|_| self.processing_ms_max > 0);
        let deadline_ms = rounded.unwrap_or(u64::MAX);
        self.check_at(deadline_ms);
        Stage::Started { deadline_ms }
    }

    fn check_at(&mut self, deadline_ms: u64) {
        self.deadline_ms = Some(self.deadline_ms.unwrap_or(u64::MAX).min(deadline_ms));
    }

    pub(super) fn on_settle(&mut self, segment: usize, settle: Settle) {
        let token = settle.token;
        if let Err(refusal) = self.forward(segment, settle, Some(token)) {
            self.outcomes.refused.push(refusal.settle_refused(token));
        }
    }

    pub(super) fn settle_own(&mut self, segment: usize, verb: settle::Verb) {
        let _valid = self.forward(segment, Settle { verb: Some(verb), ..Settle::default() }, None);
    }

    fn forward(
        &mut self,
        segment: usize,
        settle: Settle,
        client_token: Option<u64>,
    ) -> Result<(), Refusal> {
        if segment >= self.feeds.len() {
            let message = format!("the topic has no segment {segment}: use that of the job's run");
            return Err(Refusal::new(Reason::SegmentNotFound, message));
        }
        let verb = SettleWanted::parse(settle.clone(), RANGES_MAX)?.verb;
        self.last_token += 1;
        let (token, is_in_txn) = (self.last_token, !settle.txn.is_empty());
        let is_handler_error = !is_in_txn
            && matches!(verb, Verb::Release { counts: true, backs_off, .. } if backs_off || client_token.is_none());
        let failed_batch = self
            .batch_size
            .filter(|_| is_handler_error)
            .map(|size| BatchFailed { total: saturated(size) });
        let runs = self.apply(segment, verb, token, is_in_txn)?;
        // An encoded range has at least two bytes, and a decoded one 16.
        let bytes = size_of::<PendingSettle>()
            + size_of_val(&runs[..])
            + 8 * prost::Message::encoded_len(&settle);
        let settle = Settle { token, ..settle };
        let mut pending =
            PendingSettle { settle, client_token, runs, failed_batch, is_sent: false, bytes };
        if self.feeds[segment].is_open {
            pending.send(segment, &mut self.frames);
        } else {
            self.needed.insert(segment);
        }
        self.feeds[segment].settles.insert(token, pending);
        self.settle_bytes += bytes;
        Ok(())
    }

    /// Changes the started jobs that the verb names, and returns those that it ends. The owner judges all other offsets.
    fn apply(
        &mut self,
        segment: usize,
        verb: Verb,
        token: u64,
        is_in_txn: bool,
    ) -> Result<Vec<(u64, u64)>, Refusal> {
        let (settling, is_cumulative) =
            (Stage::Settling { token }, matches!(verb, Verb::UpTo { .. }));
        let (named, stage, fails) = match verb {
            Verb::Release { .. } if is_in_txn => return Ok(Vec::new()),
            Verb::Accept { runs } => (runs, settling, self.is_serial && is_in_txn),
            Verb::UpTo { end } => (vec![(end - 1, end)], settling, self.is_serial && is_in_txn),
            Verb::Release { runs, .. } | Verb::Requeue { runs, .. } => (runs, settling, true),
            Verb::Reject { runs, .. } => (runs, settling, self.is_serial),
            Verb::Extend { runs, lease_ms } => (runs, self.started_stage(lease_ms), false),
            Verb::Start { runs, .. } => (runs, self.started_stage(0), false),
        };
        // A revoked message may have come again with the same handle, so the owner would apply the settle to the new job.
        let waiting = &self.table.segments[segment].waiting;
        let is_stale = named.iter().any(|run| waiting.within(run.0, run.1).next().is_some());
        let mut ended = Vec::new();
        for (first, until) in named {
            let first = if is_cumulative { 0 } else { first };
            for (start, end, job) in self.table.started_within(segment, first, until) {
                let has_failed = job.has_failed || fails;
                self.table.put(segment, start, end, Some(Job { stage, has_failed, ..job }));
                ended.extend((stage == settling).then_some((start, end)));
            }
        }
        if !ended.is_empty() {
            self.lots.on_settle();
        }
        if is_stale {
            ended.into_iter().for_each(|(start, end)| self.give_back(segment, start, end));
            let message =
                "the settle names a job that was revoked, or whose start was not reported";
            return Err(Refusal::new(Reason::InvalidHandle, message));
        }
        Ok(ended)
    }

    pub(super) fn repeat_settles(&mut self, segment: usize) {
        for pending in self.feeds[segment].settles.values_mut() {
            pending.send(segment, &mut self.frames);
        }
    }

    pub(super) fn on_settled(&mut self, segment: usize, settled: Settled) {
        if let Some(token) = self.conclude(segment, settled.token, Outcome::Settled) {
            self.outcomes.settled.push(Settled { token, ..settled });
        }
    }

    pub(super) fn on_refused(&mut self, segment: usize, refused: SettleRefused) {
        let reason = Reason::parse(&refused.reason).unwrap_or(Reason::Internal);
        // A settle may be repeated also if its outcome is unknown.
        let retry_safe = refused.retry_safe || Refusal::new(reason, "").is_transient();
        let may_follow = retry_safe || reason == Reason::InvalidRequest;
        let outcome = if may_follow { Outcome::StillHeld } else { Outcome::Abandoned };
        if let Some(token) = self.conclude(segment, refused.token, outcome) {
            self.outcomes.refused.push(SettleRefused { token, retry_safe, ..refused });
        }
    }

    /// Returns the client's token.
    fn conclude(&mut self, segment: usize, token: u64, outcome: Outcome) -> Option<u64> {
        let pending = self.feeds[segment].settles.remove(&token)?;
        self.settle_bytes -= pending.bytes;
        for (first, until) in pending.runs {
            for (start, end, job) in self.table.within(segment, first, until) {
                match outcome {
                    // A released message may come again before the answer.
                    _ if job.stage != (Stage::Settling { token }) => {}
                    Outcome::Settled => self.table.put(segment, start, end, None),
                    Outcome::StillHeld if pending.client_token.is_some() => {
                        let stage = self.started_stage(0);
                        self.table.put(segment, start, end, Some(Job { stage, ..job }));
                    }
                    Outcome::StillHeld | Outcome::Abandoned => self.give_back(segment, start, end),
                }
            }
        }
        pending.client_token
    }

    pub(super) fn fail_overdue(&mut self) {
        if self.deadline_ms.take_if(|at| *at <= self.now_ms).is_none()
            || self.phase >= Phase::Leaving
        {
            return;
        }
        for segment in 0..self.feeds.len() {
            let mut overdue = Vec::new();
            for run in self.table.started_within(segment, 0, u64::MAX) {
                match run.2.stage {
                    Stage::Started { deadline_ms } if deadline_ms > self.now_ms => {
                        self.check_at(deadline_ms)
                    }
                    _ => overdue.push(run),
                }
            }
            self.counts.timed_out += overdue.iter().map(|run| run.1 - run.0).sum::<u64>();
            self.report_revoked(segment, &overdue);
            for Claim { handle, ranges } in by_handle(&overdue) {
                let reason =
                    format!("the job was not settled within {} ms", self.processing_ms_max);
                let release =
                    Release { ranges, handle, counts: true, reason, ..Release::default() };
                self.settle_own(segment, settle::Verb::Release(release));
            }
        }
    }
}

#[derive(Clone, Copy)]
enum Outcome {
    Settled,
    /// The client may settle the jobs again.
    StillHeld,
    /// It will not, and a feed has no lease that would free them.
    Abandoned,
}

impl PendingSettle {
    fn send(&mut self, segment: usize, frames: &mut Vec<(usize, Frame)>) {
        frames.extend(self.failed_batch.map(|failed| (segment, Frame::BatchFailed(failed))));
        frames.push((segment, Frame::Settle(self.settle.clone())));
        self.is_sent = true;
    }
}
