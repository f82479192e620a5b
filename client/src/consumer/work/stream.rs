//! The task that owns a worker's stream: it opens it, carries the frames, and resumes at any broker after a break.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use futures::future::BoxFuture;
use geminga_proto::{
    reason::{Reason, Retry},
    v1::{Leave, OpenWork, WorkFrame, WorkReply, work_frame::Frame, work_reply::Reply},
};
use geminga_runtime::waits::Alarm;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::{
    jobs::Order,
    shared::{Inner, SharedWork},
};
use crate::{
    backoff::Backoff,
    builder::Parts,
    connection::Connections,
    consumer::{feed::log_warning, segment_stream::EXISTING_CONSUMER_WAIT, urgency::SETTLE_LINGER},
    contact::Contact,
    error::{Error, LastRefusal},
    framing::Replies,
    heartbeat::{Due, Heartbeat, Interval},
    metrics::Operation,
};

const HEARTBEAT: Duration = Duration::from_secs(1);
/// Heartbeats are due at multiples of this, so that those of a process's workers share a write.
const HEARTBEAT_STEP: Duration = Duration::from_millis(250);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The server keeps started jobs for only 5 s, so pauses stay short.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A stream that stayed open this long was healthy, so the backoff is reset.
const GOOD_AFTER: Duration = Duration::from_secs(10);
/// The time for the server to end the stream once all settles are answered.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between checks for settles that have timed out.
const SWEEP: Duration = Duration::from_secs(5);
const OUTGOING_FRAMES_MAX: usize = 16;

struct Call {
    frames: mpsc::Sender<WorkFrame>,
    replies: Replies<WorkReply>,
    heartbeat: Heartbeat,
    has_left: bool,
}

enum Line {
    Waiting { until: Instant },
    Connecting(BoxFuture<'static, Result<Box<Call>, Status>>),
    Connected(Box<Call>),
}

/// A step of a stream that works. Its end is an error.
enum Event {
    Connected(Box<Call>),
    Reply(Box<WorkReply>),
}

impl Line {
    /// Cancel-safe.
    async fn next(&mut self) -> Result<Event, Status> {
        match self {
            Self::Waiting { .. } => std::future::pending().await,
            Self::Connecting(connecting) => connecting.await.map(Event::Connected),
            Self::Connected(call) => match call.replies.message().await? {
                Some(reply) => Ok(Event::Reply(Box::new(reply))),
                None => Err(Status::unavailable("the server ended the stream")),
            },
        }
    }
}

pub(super) struct WorkStream {
    connections: Connections,
    shared: Arc<SharedWork>,
    open: OpenWork,
    /// Gets the result of the first open.
    ready: Option<oneshot::Sender<Result<(), Error>>>,
    /// The deadline of the first open, or of leaving.
    ends_at: Option<Instant>,
    /// The last failure of the first open.
    trouble: Option<Error>,
    refusal: LastRefusal,
    line: Line,
    contact: Option<Arc<Contact>>,
    backoff: Backoff,
    created_at: Instant,
    begun_at: Instant,
    sweep_at: Instant,
    /// Dropped with the task.
    _running: oneshot::Sender<()>,
}

impl Drop for WorkStream {
    fn drop(&mut self) {
        let mut inner = self.shared.inner.lock();
        inner.state.fail(&Error::Indeterminate("the consumer was dropped".into()));
        (inner.ended, inner.is_open, inner.turn) = (true, false, None);
        let waker = inner.waker.take();
        drop(inner);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl WorkStream {
    pub(super) fn new(
        parts: &Parts,
        shared: Arc<SharedWork>,
        open: OpenWork,
        open_by: Instant,
        ready: oneshot::Sender<Result<(), Error>>,
        running: oneshot::Sender<()>,
    ) -> Self {
        let now = Instant::now();
        Self {
            connections: parts.connections.clone(),
            shared,
            open,
            ready: Some(ready),
            ends_at: Some(open_by),
            trouble: None,
            refusal: LastRefusal::default(),
            line: Line::Waiting { until: now },
            contact: None,
            backoff: Backoff::new(parts.random.clone()),
            created_at: now,
            begun_at: now,
            sweep_at: now + SWEEP,
            _running: running,
        }
    }

    /// Runs until the worker has left, or no retry helps.
    pub(super) async fn run(mut self) {
        let (shared, mut alarm) = (Arc::clone(&self.shared), Alarm::default());
        let mut event = None;
        loop {
            let now = Instant::now();
            let Some(timer) = self.turn(&shared, event, now) else { return };
            event = tokio::select! {
                biased;
                next = self.line.next() => Some(next),
                () = shared.wake.notified() => None,
                () = alarm.no_later_than(timer, now) => None,
            };
        }
    }

    /// Applies an event and does all that is due. Returns the time of the next turn; none after the end.
    fn turn(
        &mut self,
        shared: &SharedWork,
        event: Option<Result<Event, Status>>,
        now: Instant,
    ) -> Option<Instant> {
        let mut guard = shared.inner.lock();
        let inner = &mut *guard;
        match event {
            Some(Ok(Event::Connected(call))) => self.line = Line::Connected(call),
            Some(Ok(Event::Reply(reply))) => self.on_reply(inner, reply.reply, now),
            Some(Err(status)) => self.on_broken(inner, status, now),
            None => {}
        }
        self.on_time(inner, now);
        if inner.ended {
            return None;
        }
        let line_at = self.send(inner, now);
        let timers = [inner.state.timer(), self.ends_at, Some(self.sweep_at)];
        let timer = timers.into_iter().flatten().fold(line_at, Instant::min);
        inner.looks_at = timer;
        let wakes = inner.state.jobs.has_ready() || inner.state.ends_batch;
        let waker = inner.waker.take_if(|_| wakes);
        drop(guard);
        if let Some(waker) = waker {
            waker.wake();
        }
        Some(timer)
    }

    fn on_reply(&mut self, inner: &mut Inner, reply: Option<Reply>, now: Instant) {
        let Line::Connected(call) = &mut self.line else { return };
        call.heartbeat.on_heard(now);
        let has_left = call.has_left;
        match reply {
            Some(Reply::Opened(opened)) => {
                tracing::debug!(topic = self.open.topic, "work stream open");
                (inner.settings, inner.is_open) = (opened.settings.unwrap_or_default(), true);
                if let Some(ready) = self.ready.take() {
                    log_warning(&self.open.topic, &opened.warning);
                    // A subscription that is deleted later stays so.
                    (self.open.create_at, self.open.settings, self.open.queue) = (None, None, None);
                    self.ends_at = None;
                    let _ = ready.send(Ok(())); // the builder may have given up
                }
            }
            Some(Reply::Jobs(jobs)) => {
                self.backoff.reset();
                if let Err(error) = inner.state.on_jobs(jobs, now) {
                    self.give_up(inner, error);
                }
            }
            Some(Reply::Outcomes(outcomes)) => inner.state.on_outcomes(outcomes, now),
            Some(Reply::Revoked(revoked)) => inner.state.on_revoked(&revoked),
            Some(Reply::Assigned(assigned)) if assigned.active => {
                inner.assigned.insert(assigned.segment);
            }
            Some(Reply::Assigned(assigned)) => {
                inner.assigned.remove(&assigned.segment);
            }
            Some(Reply::GoAway(_)) if !has_left => {
                self.leave_server();
                self.retry(inner, now);
            }
            Some(Reply::GoAway(_) | Reply::Ping(_)) | None => {}
        }
    }

    fn on_time(&mut self, inner: &mut Inner, now: Instant) {
        inner.state.on_time(now);
        let state = &inner.state;
        inner.turn.take_if(|(segment, at, _)| !state.is_held(*segment, *at));
        if now >= self.sweep_at {
            self.sweep_at = now + SWEEP;
            inner.state.expire(now);
        }
        let is_lost = match &self.line {
            Line::Waiting { .. } => false,
            Line::Connecting(_) => now >= self.begun_at + CONNECT_TIMEOUT,
            Line::Connected(call) => call.heartbeat.due(now) == Due::GiveUp,
        };
        if is_lost {
            self.leave_server();
            self.on_broken(inner, Status::unavailable("the server is silent"), now);
        }
        if inner.closing && inner.state.is_settled() {
            self.ends_at.get_or_insert(now + LEAVE_TIMEOUT);
        }
        if self.ends_at.is_some_and(|at| now >= at) {
            let late = Error::Unavailable("the server did not answer in time".into());
            let error = self.trouble.take().unwrap_or(late);
            self.give_up(inner, error);
        }
        if inner.is_outdated || matches!(self.line, Line::Waiting { until } if until <= now) {
            self.connect(inner, now);
        }
    }

    /// Sends the frames that are due. Returns the time at which the line needs its next turn.
    fn send(&mut self, inner: &mut Inner, now: Instant) -> Instant {
        let call = match &mut self.line {
            Line::Waiting { until } => return *until,
            Line::Connecting(_) => return self.begun_at + CONNECT_TIMEOUT,
            Line::Connected(call) => &mut **call,
        };
        let mut pings = call.heartbeat.due(now) == Due::Ping;
        if pings {
            call.heartbeat.on_pinged(now);
        }
        while !call.has_left {
            let flow_at = inner.state.flow_at();
            let is_due = std::mem::take(&mut pings) || flow_at.is_some_and(|at| at <= now);
            let leaves = inner.closing && flow_at.is_none() && inner.state.is_settled();
            if !is_due && !leaves {
                return flow_at.into_iter().fold(call.heartbeat.next(), Instant::min);
            }
            let Ok(permit) = call.frames.try_reserve() else { return now + SETTLE_LINGER };
            let frame =
                if leaves { Frame::Leave(Leave {}) } else { Frame::Flow(inner.state.flow(now)) };
            permit.send(WorkFrame { frame: Some(frame) });
            call.has_left = leaves;
            call.heartbeat.on_said(last_step(now));
        }
        call.heartbeat.next()
    }

    fn connect(&mut self, inner: &mut Inner, now: Instant) {
        forget_stream(inner);
        self.open.stream_number += 1;
        self.open.serial = inner.order != Order::Receive;
        self.open.processing_ms_max = inner.processing_ms_max;
        self.open.overdue_handlers = inner.state.overdue_peak;
        let open = OpenWork { held: inner.state.held(), ..self.open.clone() };
        let first = (WorkFrame { frame: Some(Frame::Open(open)) }, OUTGOING_FRAMES_MAX);
        let connections = self.connections.clone();
        (self.contact, self.begun_at) = (Some(connections.contact()), now);
        self.line = Line::Connecting(Box::pin(async move {
            connections.work(first).await.map(|(frames, replies)| {
                let heartbeat = Heartbeat::new(Interval::new(HEARTBEAT), Instant::now());
                Box::new(Call { frames, replies, heartbeat, has_left: false })
            })
        }));
    }

    /// Makes the next stream try another broker.
    fn leave_server(&mut self) {
        if let Some(contact) = self.contact.take() {
            contact.leave();
        }
    }

    fn on_broken(&mut self, inner: &mut Inner, status: Status, now: Instant) {
        let details = status.get_details_error_info();
        let is_older = status.code() == Code::Unimplemented
            || details.is_some_and(|info| info.metadata.contains_key("feature_level"));
        let error = self.connections.error(status);
        tracing::debug!(topic = self.open.topic, %error, "work stream ended");
        if inner.closing && inner.state.is_settled() {
            return self.give_up(inner, Error::Closed);
        }
        let is_taken = self.ready.is_some()
            && error.reason() == Some(Reason::ConsumerExists)
            && now >= self.created_at + EXISTING_CONSUMER_WAIT;
        if is_older && self.ready.is_none() {
            self.leave_server();
        } else if is_older || is_taken || error.retry() == Retry::Never {
            return self.give_up(inner, error);
        }
        Operation::receive(&self.open.topic, &self.open.subscription).on_retry(&error);
        self.trouble = Some(self.refusal.explain(error));
        self.retry(inner, now);
    }

    fn retry(&mut self, inner: &mut Inner, now: Instant) {
        if inner.is_open && now >= self.begun_at + GOOD_AFTER {
            self.backoff.reset();
        }
        forget_stream(inner);
        self.line = Line::Waiting { until: now + self.backoff.pause_if_repeated().min(PAUSE_MAX) };
    }

    fn give_up(&mut self, inner: &mut Inner, error: Error) {
        inner.state.fail(&error);
        inner.ended = true;
        match self.ready.take() {
            Some(ready) => drop(ready.send(Err(error))),
            None => inner.failure = Some(error),
        }
    }
}

fn forget_stream(inner: &mut Inner) {
    inner.state.on_broken(inner.order);
    (inner.is_outdated, inner.is_open) = (false, false);
    inner.assigned.clear();
}

/// The time, rounded down to a [`HEARTBEAT_STEP`].
fn last_step(now: Instant) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let beyond = now.saturating_duration_since(*ORIGIN).as_nanos() % HEARTBEAT_STEP.as_nanos();
    now - Duration::from_nanos(beyond as u64)
}
