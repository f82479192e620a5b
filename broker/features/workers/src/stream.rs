//! The loop of a worker's stream: moves frames between the client, the pure [`Worker`] and the feeds.

use std::{
    future::poll_fn,
    mem::take,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::StreamExt;
use geminga_base::errors::Refusal;
use geminga_connections::{
    limits::{ByteCharge, ResourcePool},
    listener::{
        InboundFrames, LivenessAction, OutboxStream, StreamLiveness, StreamOutbox, StreamReadState,
        silent,
    },
};
use geminga_core::Session;
use geminga_proto::{
    reason::Reason,
    v1::{
        ConsumeOpened, GoAway, Ping, WatchReply, WorkFrame, WorkOpened, WorkReply,
        work_frame::Frame, work_reply::Reply,
    },
};
use geminga_runtime::waits::Alarm;
use tokio::{task::coop::unconstrained, time::Instant};

use crate::{
    Workers,
    feeds::Feeds,
    worker::{JobCounts, Phase, Worker},
};

pub(super) const PING_EVERY: Duration = Duration::from_secs(1);
/// A client may be silent for the subscription's lease (WK6). It needs the lower bound to reach another broker, and a busy event loop,
/// which sends nothing, gets the upper one.
const SILENCE_MS: (u64, u64) = (5_000, 30_000);
/// The answer to the open frame waits this long for all segments, so that it comes after their refusals.
const OPENING_MS: u64 = 1_000;
/// The client's frames are not read while its unanswered settles take this much memory.
const SETTLE_BYTES_MAX: usize = 8 << 20;
/// The events of each kind after which the task yields.
const EVENTS_PER_POLL: usize = 128;

pub(super) struct WorkStream<'a> {
    workers: &'a Workers,
    session: Session,
    frames: InboundFrames<WorkFrame>,
    outbox: &'a StreamOutbox<WorkReply>,
    /// It ends when the broker stops, at a stream's maximum age, and with the topic.
    layouts: OutboxStream<WatchReply>,
    worker: Worker,
    feeds: Feeds,
    memory: ByteCharge,
    life: StreamLiveness,
    alarm: Alarm,
    began: Instant,
    ping_at: Instant,
    is_opened: bool,
    /// After the client's last frame: the end of the wait for the feeds, and the stream's result.
    ending: Option<(Instant, Result<(), Refusal>)>,
}

impl<'a> WorkStream<'a> {
    pub(crate) fn new(
        workers: &'a Workers,
        session: Session,
        frames: InboundFrames<WorkFrame>,
        outbox: &'a StreamOutbox<WorkReply>,
        layouts: OutboxStream<WatchReply>,
        worker: Worker,
        feeds: Feeds,
    ) -> Self {
        let began = Instant::now();
        let ping_at = next_ping(workers.began, session.connection.peer().port(), began);
        Self {
            memory: session.connection.tenant().charge_bytes(ResourcePool::GroupBytes, 0),
            life: workers.core.life(&session.connection, heartbeat_ms(u64::MAX)),
            workers,
            session,
            frames,
            outbox,
            layouts,
            worker,
            feeds,
            alarm: Alarm::default(),
            began,
            ping_at,
            is_opened: false,
            ending: None,
        }
    }

    pub(super) async fn run(&mut self) -> Result<(), Refusal> {
        self.outbox.register(poll_fn(|context| Poll::Ready(context.waker().clone())).await);
        poll_fn(|context| self.poll(context)).await
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        let now = Instant::now();
        self.worker.now_ms = (now - self.began).as_millis() as u64;
        if let Err(refusal) = self.read_feeds(context, now) {
            // The client's next stream may outrun the end of this one. The other segments wait for it too (WK7).
            if refusal.reason == Reason::ConsumerReplaced && self.worker.is_unused() {
                self.worker.enter(Phase::Lost);
                self.feeds.send(&mut self.worker);
            }
            return Poll::Ready(Err(refusal));
        }
        if let Some(lease_ms) = self.worker.lease_ms.take() {
            self.life.set_heartbeat(heartbeat_ms(lease_ms), now);
        }
        self.answer_open()?;
        self.read_client(context, now);
        if self.ending.is_none() && (self.read_layouts(context)? || self.is_old(now)) {
            self.end(Phase::Moving, Ok(()), now);
        }
        self.memory.resize(ByteCharge::in_steps(self.worker.memory_bytes() as u64));
        self.worker.step(self.is_opened && self.takes_replies() && !self.lacks_memory());
        self.feeds.send(&mut self.worker);
        self.send_replies(now);
        self.count();
        if let Some(result) = self.result(now) {
            return Poll::Ready(result);
        }
        self.set_alarm(context, now);
        Poll::Pending
    }

    /// None while the stream goes on.
    fn result(&mut self, now: Instant) -> Option<Result<(), Refusal>> {
        let have_ended = self.ending.is_some() && self.feeds.have_ended(&self.worker);
        let (_, result) = self.ending.take_if(|(by, _)| have_ended || *by <= now)?;
        match self.worker.phase() {
            Phase::Moving => self.push(Reply::GoAway(GoAway::default()), 0),
            Phase::Leaving if !have_ended => {
                let message = "a segment's owner has not confirmed the worker's last frames: its unsettled jobs are redelivered";
                return Some(Err(Refusal::new(Reason::DeadlineExceeded, message)));
            }
            _ => {}
        }
        Some(result)
    }

    /// The pings wake the task often enough for all other deadlines of the stream.
    fn set_alarm(&mut self, context: &mut Context<'_>, now: Instant) {
        let wait_ms = self.worker.next_ms().unwrap_or(u64::MAX).saturating_sub(self.worker.now_ms);
        let at = self.ping_at.min(now + PING_EVERY.min(Duration::from_millis(wait_ms)));
        if pin!(self.alarm.no_later_than(at, now)).poll(context).is_ready() {
            context.waker().wake_by_ref();
        }
    }

    fn lacks_memory(&self) -> bool {
        self.memory.bytes() > 0 && !self.memory.may_grow(0)
    }

    fn takes_replies(&self) -> bool {
        self.outbox.is_open() || self.worker.phase() == Phase::Lost
    }

    fn hearing(&self) -> StreamReadState {
        let bytes_max = if self.lacks_memory() { SETTLE_BYTES_MAX / 128 } else { SETTLE_BYTES_MAX };
        if !self.outbox.is_open() {
            StreamReadState::Full
        } else if self.worker.settle_bytes() >= bytes_max
            || (!self.is_opened && self.worker.has_refusals())
        {
            StreamReadState::Deaf
        } else {
            StreamReadState::Listens
        }
    }

    /// While the client does not read, deliveries stay with the feeds, in their budgets and not decoded.
    fn read_feeds(&mut self, context: &Context<'_>, now: Instant) -> Result<(), Refusal> {
        for _ in 0..EVENTS_PER_POLL {
            if !self.takes_replies() || self.feeds.poll_one(context, &mut self.worker)?.is_pending()
            {
                return Ok(());
            }
            self.send_replies(now);
        }
        context.waker().wake_by_ref();
        Ok(())
    }

    fn read_client(&mut self, context: &mut Context<'_>, now: Instant) {
        for _ in 0..EVENTS_PER_POLL {
            if self.ending.is_some() {
                return;
            }
            // The frames that have arrived before the client left still apply.
            let is_gone = self.outbox.is_gone();
            let polled = match self.hearing() {
                StreamReadState::Listens => pin!(unconstrained(self.frames.next())).poll(context),
                StreamReadState::Full | StreamReadState::Deaf => Poll::Pending,
            };
            match polled {
                Poll::Ready(Some(Ok(frame))) => self.on_frame(frame, now),
                Poll::Ready(Some(Err(refusal))) if !is_gone => {
                    self.end(Phase::Lost, Err(refusal), now)
                }
                Poll::Pending if !is_gone => return,
                _ => self.end(Phase::Lost, Ok(()), now),
            }
            if self.worker.has_refusals() {
                break;
            }
        }
        context.waker().wake_by_ref();
    }

    fn on_frame(&mut self, frame: WorkFrame, now: Instant) {
        self.life.heard();
        let applied = match frame.frame {
            Some(Frame::Flow(flow)) => self.worker.on_flow(flow),
            Some(Frame::Leave(_)) => return self.end(Phase::Leaving, Ok(()), now),
            Some(Frame::Open(_)) => {
                Err(Refusal::new(Reason::UnexpectedFrame, "the stream is already open"))
            }
            // A frame of a newer client.
            None => Ok(()),
        };
        if applied.is_err() {
            self.end(Phase::Lost, applied, now);
        }
    }

    fn end(&mut self, phase: Phase, result: Result<(), Refusal>, now: Instant) {
        tracing::debug!(is_lost = phase == Phase::Lost, "a worker's stream ends");
        self.worker.enter(phase);
        let limits = &self.session.config().limits;
        // A worker that moves must resume within the grace period of the feeds that have ended already.
        let wait =
            if phase == Phase::Moving { limits.consumer_grace / 5 } else { limits.open_deadline };
        self.ending = Some((now + wait, result));
    }

    /// Returns whether the client must reconnect.
    fn read_layouts(&mut self, context: &mut Context<'_>) -> Result<bool, Refusal> {
        while let Poll::Ready(next) = self.layouts.poll_next_unpin(context) {
            match next {
                Some(Ok(layout)) => self.feeds.grow(layout.owners.len(), &mut self.worker),
                Some(Err(refusal)) if refusal.reason != Reason::ShuttingDown => {
                    return Err(refusal);
                }
                _ => return Ok(true),
            }
        }
        Ok(false)
    }

    /// Also ends the stream of a silent client.
    fn is_old(&mut self, now: Instant) -> bool {
        while self.life.next().is_some_and(|at| at <= now) {
            match self.life.look(now, self.outbox.traffic(), self.hearing()) {
                Some(LivenessAction::Go(_) | LivenessAction::Leave) => return true,
                Some(LivenessAction::Silent) if self.ending.is_none() => {
                    tracing::warn!("a worker has been silent for its lease, and loses its jobs");
                    self.worker.on_silence();
                    self.end(Phase::Lost, Err(silent()), now);
                }
                Some(LivenessAction::Say | LivenessAction::Silent) | None => {}
            }
        }
        false
    }

    fn answer_open(&mut self) -> Result<(), Refusal> {
        if self.is_opened || self.worker.phase() >= Phase::Lost {
            return Ok(());
        }
        self.feeds.send(&mut self.worker);
        if self.feeds.is_any_replacing()
            || (self.feeds.is_any_opening() && self.worker.now_ms < OPENING_MS)
        {
            return Ok(());
        }
        if let Some(refusal) = self.feeds.rival() {
            return Err(refusal.clone());
        }
        if !self.feeds.has_opened_home() {
            self.feeds.float(&mut self.worker);
        }
        if let Some(ConsumeOpened { settings, queue, warning, .. }) = self.feeds.opened.take() {
            self.push(Reply::Opened(WorkOpened { settings, queue, warning }), 0);
            self.is_opened = true;
            self.feeds.on_answered();
        } else if self.worker.now_ms >= 2 * OPENING_MS
            && let Some(refusal) = self.feeds.last_refusal.take()
        {
            // Another broker may reach the owners.
            return Err(refusal);
        }
        Ok(())
    }

    fn send_replies(&mut self, now: Instant) {
        if self.is_opened {
            for (reply, bytes) in take(&mut self.worker.replies) {
                self.push(reply, bytes);
            }
        }
        if self.ping_at <= now {
            self.ping_at =
                next_ping(self.workers.began, self.session.connection.peer().port(), now);
            if self.outbox.is_empty() {
                self.push(Reply::Ping(Ping::default()), 0);
            }
        }
    }

    fn push(&self, reply: Reply, bytes: usize) {
        let is_jobs = matches!(reply, Reply::Jobs(_));
        let held =
            is_jobs.then(|| self.workers.subscriptions.hold_delivery_bytes(bytes as u64)).flatten();
        self.outbox.push_holding(WorkReply { reply: Some(reply) }, bytes, held.map(Arc::new));
    }

    fn count(&mut self) {
        let JobCounts { started, returned, timed_out, undecodable, stalls } =
            take(&mut self.worker.counts);
        let metrics = &self.workers.metrics;
        if started + returned > 0 {
            metrics.jobs_started.inc_by(started);
            metrics.jobs_returned.inc_by(returned);
        }
        if timed_out > 0 {
            metrics.jobs_timed_out.inc_by(timed_out);
            tracing::info!(
                jobs = timed_out,
                "jobs have failed because they exceeded the worker's processing time"
            );
        }
        if stalls > 0 {
            self.workers.subscriptions.count_worker_stalls(stalls);
            tracing::warn!(
                "a worker makes no progress, so its segments and keys pass to other workers"
            );
        }
        if undecodable > 0 {
            tracing::warn!(
                messages = undecodable,
                "rejecting messages that cannot be decoded for a worker"
            );
        }
    }
}

/// A client is silent after 3.2 heartbeat intervals.
fn heartbeat_ms(lease_ms: u64) -> u32 {
    (lease_ms.clamp(SILENCE_MS.0, SILENCE_MS.1) * 5 / 16) as u32
}

/// The first time of a ping after `now`. It depends on the client's port, so the streams of one connection share a wake-up and a write,
/// and those of different ones are spread over the second.
fn next_ping(origin: Instant, port: u16, now: Instant) -> Instant {
    let every_ms = PING_EVERY.as_millis() as u64;
    let passed_ms = now.saturating_duration_since(origin).as_millis() as u64;
    origin + Duration::from_millis(passed_ms + every_ms - (passed_ms + u64::from(port)) % every_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_streams_of_a_connection_are_pinged_together_each_second() {
        let origin = Instant::now();
        let at = |ms: u64| origin + Duration::from_millis(ms);
        let pings = [0, 749, 750, 1_749].map(|ms| next_ping(origin, 40_250, at(ms)));
        assert_eq!(pings, [750, 750, 1_750, 1_750].map(at));
        assert_eq!(next_ping(origin, 40_000, origin), at(1_000));
    }
}
