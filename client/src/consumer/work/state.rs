//! A worker's jobs, settles and demand, and the frames that report them. Pure: the caller supplies the time.

use std::{collections::BTreeMap, mem::take, sync::Arc, time::Duration};

use geminga_proto::{
    reason::{Reason, Retry},
    repeats::Repeats,
    v1::{
        Flow, HeldJobs, Jobs, OffsetRange, SegmentSettle, SettleOutcomes, SubscriptionType,
        settle::Verb,
    },
};
use tokio::time::Instant;

use super::{
    jobs::{Job, JobTable, Order},
    run::Run,
};
use crate::{
    consumer::{
        Demand,
        asked::{At, Request},
        holds::RANGES_MAX,
        ranges_of,
        received::OrderKey,
        settles::{Settles, millis},
        urgency::SETTLE_LINGER,
    },
    error::Error,
};

/// A token has the segment above this many bits.
const TOKEN_BITS: u32 = 40;
/// A frame takes no further settle from these sizes on, which keeps it within the server's limits.
const FLOW_SETTLES_MAX: usize = 200;
const FLOW_RANGES_MAX: usize = 4_000;
const HELD_MAX: usize = 1_000;
const HELD_BYTES_MAX: usize = 180 * 1024;
/// More waiting jobs than any demand and prefetch can explain.
const WAITING_MAX: u64 = 200_000;
/// The pause before a settle is repeated after a retryable refusal.
const REPEAT_AFTER: Duration = Duration::from_millis(100);
/// A stream cannot see that a receive was cancelled, so a poll counts as a waiting call for at least this long.
const DEMAND_LASTS: Duration = Duration::from_secs(5);
const DEMAND_LASTS_MAX: Duration = Duration::from_secs(600);

pub(super) struct WorkState {
    pub(super) jobs: JobTable,
    repeats: Repeats,
    /// The started jobs of all streams, by segment.
    settles: BTreeMap<u32, Settles>,
    /// The keys whose handlers run, each with the jobs that it blocks. A handler may outlast its job and its stream.
    busy: BTreeMap<OrderKey, Vec<u64>>,
    /// The time at which `Flow.clock_ms` is 1.
    origin: Instant,
    free: u32,
    overdue: u32,
    /// The most overdue handlers since the last frame that had all settles.
    pub(super) overdue_peak: u32,
    batch: bool,
    stopping: bool,
    asked_at: Instant,
    demand_lasts: Duration,
    /// The last demand has ended although a job was there for it.
    has_lapsed: bool,
    /// The server sends nothing more until jobs are settled.
    pub(super) ends_batch: bool,
    has_warned_of_loop: bool,
    /// Settles are being collected for one frame.
    pub(super) is_corked: bool,
    has_news: bool,
    /// A caller waits for a settle that the server has not been asked to write at once.
    is_urgent: bool,
    has_unflushed: bool,
    repeat_at: Option<Instant>,
    flows: u64,
    sent_at: Instant,
}

impl WorkState {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            jobs: JobTable::default(),
            repeats: Repeats::default(),
            settles: BTreeMap::new(),
            busy: BTreeMap::new(),
            origin: now,
            free: 0,
            overdue: 0,
            overdue_peak: 0,
            batch: false,
            stopping: false,
            asked_at: now,
            demand_lasts: DEMAND_LASTS,
            has_lapsed: false,
            ends_batch: false,
            has_warned_of_loop: false,
            is_corked: false,
            has_news: false,
            is_urgent: false,
            has_unflushed: false,
            repeat_at: None,
            flows: 0,
            sent_at: now,
        }
    }

    /// Forgets the stream and its waiting jobs. The next one repeats the unanswered settles.
    pub(super) fn on_broken(&mut self, order: Order) {
        self.jobs = JobTable::new(order);
        self.busy.values_mut().for_each(Vec::clear);
        for settles in self.settles.values_mut() {
            settles.on_broken(&[]);
        }
        (self.flows, self.repeat_at) = (0, None);
        (self.ends_batch, self.has_unflushed) = (false, false);
        self.on_awaited();
    }

    /// The jobs that a new stream keeps. Those beyond the frame's limits are redelivered.
    pub(super) fn held(&self) -> Vec<HeldJobs> {
        let segments = self.settles.values().filter(|settles| settles.holds_any()).count();
        let mut held = Vec::new();
        for (&segment, settles) in &self.settles {
            for claim in settles.claims(HELD_BYTES_MAX / segments.max(1), false) {
                held.push(HeldJobs { segment, handle: claim.handle, ranges: claim.ranges });
            }
        }
        held.truncate(HELD_MAX);
        held
    }

    /// # Errors
    /// The frame breaks the protocol.
    pub(super) fn on_jobs(&mut self, jobs: Jobs, now: Instant) -> Result<(), Error> {
        let return_at = now + millis(jobs.wait_ms.into());
        for run in jobs.runs {
            let mut delivery = run.delivery.unwrap_or_default();
            self.repeats.restore(&mut delivery);
            let is_numbered = (1..u64::MAX / 2).contains(&run.first_number);
            let Some(ranges) = ranges_of(&delivery).filter(|_| is_numbered) else {
                let words = "a delivery names offsets outside its batch, or none";
                return Err(Error::Damaged(words.into()));
            };
            let count = ranges.iter().map(|(first, last)| last - first + 1).sum::<u64>();
            if self.jobs.waiting() as u64 + count > WAITING_MAX {
                let words = "the server delivered more than was granted";
                return Err(Error::refused(Reason::CreditExceeded, words));
            }
            let shared = Arc::new(Run::new(run.segment, delivery, ranges.clone()));
            let offsets = ranges.into_iter().flat_map(|(first, last)| first..=last);
            for (index, offset) in offsets.enumerate() {
                let expires_ms = run.expires_at_ms.get(index).and_then(|ms| ms.checked_sub(1));
                let expires_at =
                    expires_ms.and_then(|ms| self.origin.checked_add(Duration::from_millis(ms)));
                let job = Job { run: Arc::clone(&shared), index, offset, return_at, expires_at };
                let after = run.after.get(index).copied().unwrap_or_default();
                self.jobs.add(run.first_number + index as u64, after, job);
            }
        }
        self.jobs.on_applied(jobs.flows_applied);
        self.ends_batch = jobs.ends_batch;
        Ok(())
    }

    pub(super) fn on_outcomes(&mut self, outcomes: SettleOutcomes, now: Instant) {
        let split = |token: u64| ((token >> TOKEN_BITS) as u32, token & ((1 << TOKEN_BITS) - 1));
        for refused in outcomes.refused {
            let (segment, token) = split(refused.token);
            let error = Error::in_stream(&refused.reason, refused.message, refused.retry_safe);
            if error.retry() != Retry::Never {
                self.repeat_at.get_or_insert(now + REPEAT_AFTER);
            }
            if let Some(settles) = self.settles.get_mut(&segment) {
                settles.on_refused(token, &error, now);
            }
            self.on_awaited();
        }
        for settled in outcomes.settled {
            let (segment, token) = split(settled.token);
            if let Some(settles) = self.settles.get_mut(&segment) {
                settles.on_settled(token, settled.mark_delete_next, now);
            }
        }
    }

    pub(super) fn on_revoked(&mut self, revoked: &HeldJobs) {
        self.jobs.on_revoked(revoked);
        if let Some(settles) = self.settles.get_mut(&revoked.segment) {
            settles.on_revoked(&revoked.ranges, &revoked.handle);
        }
    }

    /// Records the application's demand. One that polls seldom gets a demand that lasts until its next poll.
    pub(super) fn on_demand(&mut self, demand: Demand, now: Instant) {
        if take(&mut self.has_lapsed) {
            self.demand_lasts = (2 * (now - self.asked_at)).min(DEMAND_LASTS_MAX);
        }
        self.has_news |= self.batch != demand.batch;
        (self.asked_at, self.batch) = (now, demand.batch);
        self.set_free(demand.free);
    }

    pub(super) fn set_free(&mut self, free: u32) {
        self.has_news |= self.free != free;
        self.free = free;
    }

    pub(super) fn set_overdue(&mut self, handlers: u32) {
        (self.overdue, self.overdue_peak) = (handlers, self.overdue_peak.max(handlers));
        self.on_awaited();
    }

    /// The job that starts next, with its number. Those of busy keys are passed over.
    pub(super) fn peek(&mut self, kind: SubscriptionType, now: Instant) -> Option<(u64, Job)> {
        loop {
            let (number, job) = self.jobs.peek(now)?;
            if self.busy.is_empty() {
                return Some((number, job));
            }
            let key = OrderKey::of(kind, job.run.segment, || job.run.key(job.index));
            let key = key.unwrap_or(OrderKey::Message(job.run.segment, job.offset));
            let Some(blocked) = self.busy.get_mut(&key) else {
                return Some((number, job));
            };
            blocked.retain(|earlier| self.jobs.blocked().contains(earlier));
            blocked.push(number);
            self.jobs.block(number);
            self.has_news = true;
        }
    }

    pub(super) fn on_busy(&mut self, key: OrderKey) {
        self.busy.entry(key).or_default();
    }

    pub(super) fn on_idle(&mut self, key: &OrderKey) {
        for number in self.busy.remove(key).unwrap_or_default() {
            self.jobs.unblock(number);
        }
    }

    /// Starts the job that [`Self::peek`] has named. Returns the key of its delivery.
    pub(super) fn start(&mut self, number: u64, job: &Job, now: Instant) -> u64 {
        let settles = self.settles.entry(job.run.segment).or_default();
        let ranges = [(job.offset, job.offset)];
        let key = settles.on_delivered(&ranges, &job.run.handle, Duration::ZERO, now);
        self.jobs.start(number, key);
        self.free = if job.run.isolation.is_some() { 0 } else { self.free.saturating_sub(1) };
        (self.has_news, self.demand_lasts) = (true, DEMAND_LASTS);
        key
    }

    pub(super) fn request(&mut self, segment: u32, request: Request) {
        self.jobs.on_ask(segment, (request.offset, request.key), &request.ask);
        self.is_urgent |= !request.ask.accepts() || self.ends_batch || self.stopping;
        self.has_news = true;
        self.settles.entry(segment).or_default().request(request);
    }

    /// A caller, or the SDK itself, waits for the settles so far.
    pub(super) fn on_awaited(&mut self) {
        (self.is_urgent, self.has_news) = (true, true);
    }

    /// No job starts any more.
    pub(super) fn stop(&mut self) {
        (self.stopping, self.free) = (true, 0);
        self.on_awaited();
    }

    pub(super) fn is_held(&self, segment: u32, at: At) -> bool {
        self.settles.get(&segment).is_some_and(|settles| settles.is_held(at))
    }

    /// True once, when a wait for a job cannot end before the application settles one that it holds.
    pub(super) fn take_loop_warning(&mut self) -> bool {
        let is_due = self.ends_batch
            && !self.has_warned_of_loop
            && self.settles.values().any(|settles| settles.holds_any() && settles.is_empty());
        self.has_warned_of_loop |= is_due;
        is_due
    }

    /// Whether every caller has its answer.
    pub(super) fn is_settled(&self) -> bool {
        self.settles.values().all(Settles::is_empty)
    }

    /// Answers the callers whose settles have timed out.
    pub(super) fn expire(&mut self, now: Instant) {
        self.settles.values_mut().for_each(|settles| settles.expire(now));
    }

    /// Nothing starts or is settled any more.
    pub(super) fn fail(&mut self, error: &Error) {
        self.jobs = JobTable::default();
        take(&mut self.settles).values_mut().for_each(|settles| settles.fail(error));
    }

    /// Returns the jobs that have waited too long.
    pub(super) fn on_time(&mut self, now: Instant) {
        while self.jobs.return_at().is_some_and(|at| at <= now || self.stopping) {
            if self.free > 0 && self.jobs.has_ready() && now >= self.asked_at + self.demand_lasts {
                (self.free, self.has_lapsed) = (0, true);
            }
            self.jobs.return_oldest();
        }
        if self.repeat_at.take_if(|at| *at <= now).is_some() {
            self.on_awaited();
        }
    }

    /// The time of the next call to [`Self::on_time`].
    pub(super) fn timer(&self) -> Option<Instant> {
        [self.jobs.return_at(), self.repeat_at].into_iter().flatten().min()
    }

    /// The time from which a frame is due. Reports linger only while the application has other jobs to start.
    pub(super) fn flow_at(&self) -> Option<Instant> {
        if self.is_corked || (!self.has_news && self.jobs.returned.is_empty()) {
            return None;
        }
        let lingers = !self.is_urgent && self.jobs.has_ready();
        Some(if lingers { self.sent_at + SETTLE_LINGER } else { self.sent_at })
    }

    /// The next frame.
    pub(super) fn flow(&mut self, now: Instant) -> Flow {
        // The server believes that blocked jobs fill idle handlers.
        let blocked = if self.free > 0 { self.jobs.blocked().len() as u32 } else { 0 };
        let mut flow = Flow {
            free: self.free.saturating_add(blocked),
            started: first_ranges(&mut self.jobs.started),
            returned: first_ranges(&mut self.jobs.returned),
            clock_ms: (now - self.origin).as_millis() as u64 + 1,
            batch: self.batch,
            stopping: self.stopping,
            overdue_handlers: self.overdue_peak,
            ..Flow::default()
        };
        (self.flows, self.sent_at) = (self.flows + 1, now);
        // A settle never precedes the start of its job.
        self.has_news =
            self.is_corked || !self.jobs.started.is_empty() || !self.jobs.returned.is_empty();
        if self.has_news || self.repeat_at.is_some() {
            return flow;
        }
        self.has_news = !self.put_settles(&mut flow);
        if !self.has_news {
            flow.flush = take(&mut self.is_urgent) && take(&mut self.has_unflushed);
            self.jobs.on_reported(self.flows);
            self.overdue_peak = self.overdue;
        }
        flow
    }

    /// Returns whether all settles fit into the frame.
    fn put_settles(&mut self, flow: &mut Flow) -> bool {
        let mut ranges = flow.started.len() + flow.returned.len();
        for (&segment, settles) in &mut self.settles {
            while let Some(mut settle) = settles.frame() {
                ranges += settles.ranges_in(settle.token);
                settle.token |= u64::from(segment) << TOKEN_BITS;
                let accepts = matches!(settle.verb, Some(Verb::Accept(_) | Verb::AcceptUpTo(_)));
                settle.unawaited = accepts && !self.is_urgent && settle.txn.is_empty();
                self.has_unflushed |= settle.unawaited;
                flow.settles.push(SegmentSettle { segment, settle: Some(settle) });
                if ranges >= FLOW_RANGES_MAX || flow.settles.len() >= FLOW_SETTLES_MAX {
                    return false;
                }
            }
        }
        true
    }
}

fn first_ranges(ranges: &mut Vec<OffsetRange>) -> Vec<OffsetRange> {
    let rest = ranges.split_off(ranges.len().min(RANGES_MAX));
    std::mem::replace(ranges, rest)
}
