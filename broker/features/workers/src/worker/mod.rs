//! The entry broker's decisions for one worker's stream. Pure: frames and the time go in, and frames come out.
//!
//! - `takes`: divides the worker's credit among the segments, and keeps it within a suspect's lot;
//! - `jobs`: turns deliveries into numbered jobs;
//! - `settles`: forwards and repeats settles, and fails jobs that take too long;
//! - `stall`: decides whether the worker makes progress.

mod jobs;
mod settles;
mod stall;
mod takes;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
};

use bytes::Bytes;
use geminga_base::errors::Refusal;
use geminga_dispatcher::{DeliveryPolicy, DispatchKind, RangeSet, Run};
use geminga_ownership::{dispatchers, dispatchers::offset_ranges};
use geminga_proto::repeats::Repeats;
use geminga_proto::v1::{
    Claim, Flow, Flush, HeldJobs, JobRun, Leave, Lost, OffsetRange, OpenWork, Ready,
    SegmentAssigned, SettleOutcomes, Stalled, Stop, consume_frame::Frame, consume_reply,
    work_reply::Reply,
};

use self::{
    settles::PendingSettle,
    stall::{Activity, StallDetector},
    takes::{Ask, Lots},
};
use crate::{
    prefetch::{Periods, Prefetch, SpeedClock},
    table::{InlineHandle, Job, JobTable, Stage},
};

/// The most ranges in one list that goes to an owner, which limits them as those of a settle.
const RANGES_MAX: usize = 10_000;
const SETTLES_PER_FLOW_MAX: usize = 2_000;
/// An estimate for a run of the table with its indexes.
const RUN_BYTES: usize = 320;

#[derive(Clone, Copy, Default, PartialEq, PartialOrd)]
pub(super) enum Phase {
    #[default]
    Working,
    Stopping,
    Leaving,
    /// The client's stream has broken.
    Lost,
    /// The client is asked to reconnect once its settles are answered.
    Moving,
}

/// The state of one segment that outlives the streams of its feed.
#[derive(Default)]
struct FeedState {
    /// Its stream takes frames.
    is_open: bool,
    ready: Option<Ready>,
    /// The offsets that the next `Take` returns.
    returned: RangeSet,
    settles: BTreeMap<u64, PendingSettle>,
    /// The last settle before the stream's last `Flush`.
    flushed_token: u64,
    starts: Periods,
    /// Its owner knows the worker as stalled.
    is_stalled: bool,
}

/// Counts of jobs, for the metrics.
#[derive(Default)]
pub(super) struct JobCounts {
    pub started: u64,
    pub returned: u64,
    pub timed_out: u64,
    pub undecodable: u64,
    /// The times that the worker has stalled.
    pub stalls: u64,
}

#[derive(Default)]
pub(super) struct Worker {
    /// Milliseconds of a monotonic clock. The caller sets it before events.
    pub now_ms: u64,
    /// The output for the feeds, by segment.
    pub frames: Vec<(usize, Frame)>,
    /// The output for the client, each reply with the bytes that it holds.
    pub replies: Vec<(Reply, usize)>,
    /// Segments whose feeds must be opened for their jobs or settles, even if the worker stays on its home segment.
    pub needed: BTreeSet<usize>,
    pub counts: JobCounts,
    /// The subscription is key-shared.
    is_by_key: bool,
    /// The subscription's lease as an owner last reported it, until the caller takes it.
    pub lease_ms: Option<u64>,
    phase: Phase,
    /// The worker is lost because it has sent nothing for too long.
    is_silent: bool,
    stall: StallDetector,

    is_serial: bool,
    decodes_batches: bool,
    /// Set if the client takes short deliveries.
    repeats: Option<Repeats>,
    processing_ms_max: u64,

    flows: u64,
    free: u64,
    is_batch: bool,
    /// The client's clock in its last frame, and the arrival of that.
    clocks_ms: (u64, u64),
    /// The started jobs after the last start, if the worker has ever gathered a batch.
    batch_size: Option<u64>,

    table: JobTable,
    feeds: Vec<FeedState>,
    prefetch: Prefetch,
    speed_clock: SpeedClock,
    lots: Lots,
    /// The segments that may have messages and are not being asked: by priority, then in turn.
    turns: Vec<usize>,
    /// The times of the unanswered takes, by segment.
    asked: BTreeMap<usize, u64>,
    /// The unanswered takes that still use credit, oldest first.
    asks: Vec<Ask>,
    /// The segments that are not asked for messages, each with the end of its pause, oldest first.
    pauses: Vec<(usize, u64)>,
    /// The segments that are owed a `Take`, if only one for no messages.
    owed: BTreeSet<usize>,
    /// No job times out before this.
    deadline_ms: Option<u64>,

    last_number: u64,
    last_token: u64,
    settle_bytes: usize,
    /// The runs that the settles of the last `Flow` have named without ending them.
    kept_runs: usize,
    /// The parts of the next replies.
    runs: Vec<JobRun>,
    runs_bytes: usize,
    outcomes: SettleOutcomes,
}

impl Worker {
    /// # Errors
    /// INVALID_REQUEST for invalid jobs in `held`. The caller has checked their segments.
    pub(crate) fn new(open: &OpenWork, segments: usize) -> Result<Self, Refusal> {
        let mut worker = Self {
            is_serial: open.serial,
            decodes_batches: open.decodes_batches,
            repeats: open.short_deliveries.then(Repeats::default),
            processing_ms_max: open.processing_ms_max,
            stall: StallDetector::new(open.processing_ms_max),
            ..Self::default()
        };
        worker.stall.on_overdue_handlers(open.overdue_handlers, 0);
        worker.check_progress();
        worker.grow(segments);
        for held in &open.held {
            let (segment, stage) = (held.segment as usize, worker.started_stage(0));
            let handle = InlineHandle::new(&held.handle);
            let job = Job { stage, shift: None, lot: 0, has_failed: false, handle };
            for (start, end) in dispatchers::runs(held.ranges.clone(), 2 * RANGES_MAX)? {
                if end - start > u64::from(u32::MAX) {
                    return Err(Refusal::request("held names more jobs than a worker can hold"));
                }
                worker.table.put(segment, start, end, Some(job));
            }
            worker.needed.insert(segment);
        }
        Ok(worker)
    }

    pub(super) fn grow(&mut self, segments: usize) {
        let segments = segments.max(self.feeds.len());
        self.feeds.resize_with(segments, FeedState::default);
        self.table.segments.resize_with(segments, Default::default);
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.table.runs * RUN_BYTES + self.settle_bytes
    }

    /// The latest time for the next [`Self::step`].
    pub(super) fn next_ms(&self) -> Option<u64> {
        let late_ms = self.asks.first().map(|ask| ask.late_ms);
        let resume_ms = self.pauses.first().map(|pause| pause.1);
        [self.deadline_ms, late_ms, resume_ms, self.lots.due_ms].into_iter().flatten().min()
    }

    /// Completes the output after any number of events. Without `has_capacity` it asks for no messages.
    pub(super) fn step(&mut self, has_capacity: bool) {
        self.fail_overdue();
        self.check_progress();
        self.prefetch.on_time(self.now_ms);
        self.ask(has_capacity && self.phase == Phase::Working);
        let awaits_owner = self.free > 0 && self.table.unsettled() == 0 && !self.asked.is_empty();
        self.speed_clock.set_stopped(awaits_owner, self.now_ms);
        self.flush_jobs();
        if !(self.outcomes.settled.is_empty() && self.outcomes.refused.is_empty()) {
            let bytes = prost::Message::encoded_len(&self.outcomes);
            self.replies.push((Reply::Outcomes(take(&mut self.outcomes)), bytes));
        }
    }

    /// Numbers of jobs that do not wait are ignored, since the jobs may have been revoked.
    ///
    /// # Errors
    /// INVALID_REQUEST.
    pub(super) fn on_flow(&mut self, flow: Flow) -> Result<(), Refusal> {
        self.check(&flow)?;
        // These jobs were numbered without knowing the frame, so their `flows_applied` must not count it.
        self.flush_jobs();
        self.flows += 1;
        self.clocks_ms = (flow.clock_ms, self.now_ms);
        // An owner must hear of a stall before the release, or it could give the job back to this worker.
        self.stall.on_overdue_handlers(flow.overdue_handlers, self.now_ms);
        if flow.overdue_handlers > 0 {
            self.check_progress();
        }
        flow.started.iter().for_each(|numbers| self.on_started(numbers));
        for numbers in &flow.returned {
            if flow.free > 0 && flow.started.is_empty() {
                self.prefetch.on_missed(numbers, self.now_ms);
            }
            while let Some((segment, run)) =
                self.table.next_waiting(numbers.first, numbers.last + 1)
            {
                self.give_back(segment, run.0, run.1);
            }
        }
        if self.batch_size.map_or(flow.batch, |_| !flow.started.is_empty()) {
            self.batch_size = Some(self.table.started);
        }
        self.kept_runs = 0;
        for one in flow.settles {
            self.on_settle(one.segment as usize, one.settle.unwrap_or_default());
        }
        (self.free, self.is_batch) = (flow.free.into(), flow.batch);
        if flow.flush {
            (0..self.feeds.len()).for_each(|segment| self.flush_settles(segment));
        }
        if flow.stopping {
            self.enter(Phase::Stopping);
        }
        Ok(())
    }

    fn check(&self, flow: &Flow) -> Result<(), Refusal> {
        let is_invalid = |it: &OffsetRange| it.first > it.last || it.last > self.last_number;
        Err(Refusal::request(if flow.clock_ms == 0 {
            "clock_ms is 0: send the client's monotonic clock in every Flow".to_owned()
        } else if flow.settles.len() > SETTLES_PER_FLOW_MAX {
            format!("a Flow has more than {SETTLES_PER_FLOW_MAX} settles: send several frames")
        } else if flow.started.iter().chain(&flow.returned).any(is_invalid) {
            format!(
                "a range is empty or beyond job {}: report only the job numbers of this stream",
                self.last_number
            )
        } else {
            return Ok(());
        }))
    }

    fn on_started(&mut self, numbers: &OffsetRange) {
        let stage = self.started_stage(0);
        self.prefetch.measure(numbers, self.now_ms);
        while let Some((segment, (start, end, job))) =
            self.table.next_waiting(numbers.first, numbers.last + 1)
        {
            let (count, at_ms) = (end - start, self.speed_clock.read(self.now_ms));
            self.table.put(segment, start, end, Some(Job { stage, ..job }));
            self.prefetch.on_started(count, self.free, at_ms);
            self.feeds[segment].starts.add(count, at_ms, self.prefetch.period_ms());
            self.counts.started += count;
        }
    }

    /// Forgets these messages, and returns them with the segment's next `Take`.
    fn give_back(&mut self, segment: usize, start: u64, end: u64) {
        self.table.put(segment, start, end, None);
        self.feeds[segment].returned.insert(start, end);
        self.owed.insert(segment);
        self.counts.returned += end - start;
    }

    pub(super) fn is_unused(&self) -> bool {
        self.last_number == 0 && self.table.unsettled() == 0
    }

    /// Until then its client may replace it by consume streams (WK7).
    pub(super) fn has_asked(&self) -> bool {
        self.free > 0 || !self.is_unused()
    }

    /// Applies the subscription's settings, which an owner reports when a feed opens.
    pub(super) fn on_settings(&mut self, policy: DeliveryPolicy) {
        self.is_by_key = policy.kind == DispatchKind::KeyShared;
        self.stall.is_unordered = policy.kind == DispatchKind::Shared;
        self.lease_ms = Some(policy.lease_ms);
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.stall.is_stalled()
    }

    /// Tells the owners when the worker stalls, and when it works again.
    fn check_progress(&mut self) {
        let activity = match () {
            () if self.free + self.table.started > 0 || self.phase != Phase::Working => {
                Activity::Working
            }
            () if self.turns.is_empty() => Activity::Blocked,
            () => Activity::BlockedWithBacklog,
        };
        if self.stall.check(activity, self.now_ms) {
            self.counts.stalls += u64::from(self.is_stalled());
            (0..self.feeds.len()).for_each(|segment| self.send_stall(segment));
        }
    }

    fn send_stall(&mut self, segment: usize) {
        let (stalled, feed) = (self.is_stalled(), &mut self.feeds[segment]);
        if feed.is_open && feed.is_stalled != stalled {
            feed.is_stalled = stalled;
            self.send(segment, Frame::Stalled(Stalled { stalled }));
        }
    }

    /// Marks a worker that is about to be lost by its silence.
    pub(super) fn on_silence(&mut self) {
        self.is_silent = true;
    }

    /// A worker never goes back to an earlier phase.
    pub(super) fn enter(&mut self, phase: Phase) {
        if phase > self.phase {
            self.phase = phase;
            (0..self.feeds.len()).for_each(|segment| self.send_phase(segment));
        }
    }

    fn send_phase(&mut self, segment: usize) {
        let frame = match self.phase {
            Phase::Working => return,
            Phase::Stopping => Frame::Stop(Stop {}),
            Phase::Moving => Frame::Flush(Flush {}),
            Phase::Leaving => Frame::Leave(Leave {}),
            // A crash outruns the report of a start, so waiting jobs count too.
            Phase::Lost => {
                let jobs = &self.table.segments[segment];
                let sent =
                    offset_ranges(jobs.started.iter().chain(jobs.waiting.iter()).take(RANGES_MAX));
                Frame::Lost(Lost {
                    sent,
                    total: saturated(self.table.unsettled()),
                    silent: self.is_silent,
                })
            }
        };
        self.send(segment, frame);
        self.feeds[segment].is_open &= self.phase == Phase::Stopping;
    }

    fn send(&mut self, segment: usize, frame: Frame) {
        if self.feeds[segment].is_open {
            self.frames.push((segment, frame));
        }
    }

    /// Flushes each settle once, so that their limit also bounds the frames that wait for a slow owner.
    fn flush_settles(&mut self, segment: usize) {
        let feed = &mut self.feeds[segment];
        let last_token = feed.settles.keys().next_back().copied().unwrap_or(0);
        if feed.is_open && last_token > feed.flushed_token {
            feed.flushed_token = last_token;
            self.send(segment, Frame::Flush(Flush {}));
        }
    }

    /// The claims of the feed's next stream.
    pub(super) fn claims(&self, segment: usize) -> Vec<Claim> {
        by_handle(&self.table.within(segment, 0, u64::MAX))
    }

    pub(super) fn on_opened(&mut self, segment: usize, granted: &[Claim]) {
        let mut lost = RangeSet::default();
        let jobs = &self.table.segments[segment];
        // A job with a settle may be missing because of that settle. The answer to its repetition decides.
        jobs.waiting.iter().chain(jobs.started.iter()).for_each(|run| lost.insert(run.0, run.1));
        for range in granted.iter().flat_map(|claim| &claim.ranges) {
            lost.remove(range.first, range.last + 1);
        }
        self.revoke(segment, &offset_ranges(lost.iter()));
        self.feeds[segment].is_open = true;
        self.send_stall(segment);
        self.repeat_settles(segment);
        self.flush_settles(segment);
        self.owed.insert(segment);
        self.send_phase(segment);
    }

    /// The feed's stream has ended. The next one claims no returned message, which frees it, and opens with [`Self::is_stalled`].
    pub(super) fn on_closed(&mut self, segment: usize) {
        let settles = take(&mut self.feeds[segment].settles);
        self.feeds[segment] =
            FeedState { settles, is_stalled: self.is_stalled(), ..FeedState::default() };
        self.frames.retain(|frame| frame.0 != segment);
        self.table.forget_pending(segment);
        self.forget_feed(segment);
    }

    pub(super) fn on_reply(&mut self, segment: usize, reply: consume_reply::Reply) {
        use consume_reply::Reply as Of;
        match reply {
            Of::Ready(ready) => self.on_ready(segment, ready),
            Of::Delivery(delivery) => self.on_delivery(segment, delivery),
            Of::Taken(taken) => {
                self.lease_ms = Some(taken.lease_ms).filter(|ms| *ms > 0).or(self.lease_ms);
                self.on_taken(segment, taken.ready);
            }
            Of::Settled(settled) => self.on_settled(segment, settled),
            Of::SettleRefused(refused) => self.on_refused(segment, refused),
            Of::Revoked(revoked) => self.revoke(segment, &revoked.ranges),
            Of::Assigned(assigned) => {
                let assigned = SegmentAssigned { segment: segment as u32, active: assigned.active };
                self.replies.push((Reply::Assigned(assigned), 0));
            }
            Of::GoAway(_) => {
                self.flush_settles(segment);
                self.feeds[segment].is_open = false;
            }
            _ => {}
        }
    }

    pub(super) fn revoke_all(&mut self, segment: usize) {
        for claim in self.claims(segment) {
            self.revoke(segment, &claim.ranges);
        }
    }

    fn revoke(&mut self, segment: usize, ranges: &[OffsetRange]) {
        let mut runs: Vec<Run<Job>> = Vec::new();
        for range in ranges {
            let (start, end) = (range.first, range.last + 1);
            runs.extend(self.table.within(segment, start, end));
            self.table.put(segment, start, end, None);
            self.feeds[segment].returned.remove(start, end);
        }
        // For these it only means that their transaction has ended.
        let before = runs.len();
        runs.retain(|run| run.2.stage != Stage::Pending { token: None });
        if runs.len() < before {
            self.lots.on_settle(false);
        }
        self.report_revoked(segment, &runs);
    }

    fn report_revoked(&mut self, segment: usize, runs: &[Run<Job>]) {
        for Claim { handle, ranges } in by_handle(runs) {
            self.flush_jobs();
            let bytes = size_of_val(&ranges[..]);
            self.replies.push((
                Reply::Revoked(HeldJobs { segment: segment as u32, handle, ranges }),
                bytes,
            ));
        }
    }
}

fn saturated(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn append(ranges: &mut Vec<OffsetRange>, start: u64, end: u64) {
    match ranges.last_mut() {
        Some(range) if range.last + 1 == start => range.last = end - 1,
        _ => ranges.push(OffsetRange { first: start, last: end - 1 }),
    }
}

fn by_handle(runs: &[Run<Job>]) -> Vec<Claim> {
    let mut all: BTreeMap<Bytes, Vec<OffsetRange>> = BTreeMap::new();
    for (start, end, job) in runs {
        append(all.entry(job.handle.bytes()).or_default(), *start, *end);
    }
    let mut claims = Vec::new();
    for (handle, ranges) in all {
        let parts = ranges.chunks(RANGES_MAX);
        claims.extend(parts.map(|part| Claim { handle: handle.clone(), ranges: part.to_vec() }));
    }
    claims
}
