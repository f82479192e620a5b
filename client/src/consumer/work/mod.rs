//! A consumer's source on `Workers.Work`: one stream for all segments, on which the application gets only what it can start.
//!
//! ```text
//! server <-> stream.rs (task) <-> shared.rs (lock) <-> Worker: hand out; Received: settle
//!                                 state.rs: demand, frames; jobs.rs: order; ../settles.rs: started jobs
//! ```

mod jobs;
mod run;
mod shared;
mod state;
mod stream;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use geminga_proto::{
    reason::Reason,
    v1::{OpenWork, SubscriptionSettings, SubscriptionType},
};
use tokio::{sync::oneshot, time::Instant};

use self::{jobs::Job, shared::Inner, stream::WorkStream};
pub(super) use self::{jobs::Order, shared::SharedWork};
use super::{
    Demand, Next, PROCESSING_TIME_DEFAULT, Received, as_millis,
    asked::Ask,
    handover::Handover,
    reason_of,
    received::OrderKey,
    segment_stream::{Settings, Target},
    settles::{NEVER, millis},
    source::Handed,
    suspects::{Admission, InWork},
    warnings::is_shared,
};
use crate::{builder::Parts, calls::Origin, error::Error, layout::LayoutWatch, request::Replier};

pub(super) struct Worker {
    parts: Parts,
    shared: Arc<SharedWork>,
    /// Ends with the task.
    running: oneshot::Receiver<()>,
    /// The topic and the subscription.
    origin: Origin,
    processing_time_max: Duration,
    /// A pool's limit, which replaces the usual one. Set it before [`Self::begin`].
    pub(super) pool_limit: Option<Duration>,
    segments: BTreeMap<u32, SegmentJobs>,
    admission: Admission,
    /// A started job, with its key, that waits to be the only one in the process.
    alone: Option<(Job, u64)>,
}

struct SegmentJobs {
    handover: Arc<Handover>,
    /// The offset after the last job that was handed out, and that job's key.
    handed_out: u64,
    key: u64,
}

/// The result of a look for a job.
enum Found {
    Job(Job, u64),
    EndOfBatch,
    End(Option<Error>),
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.parts.tasks.abort();
    }
}

/// The time after which the server takes a started job away; zero: never. Only shared types have leases.
pub(super) fn processing_limit(chosen: Duration, stored: &SubscriptionSettings) -> Duration {
    if !is_shared(stored) {
        return Duration::ZERO;
    }
    let lease = if stored.lease_ms > 0 { millis(stored.lease_ms) } else { PROCESSING_TIME_DEFAULT };
    chosen.saturating_add(lease) // on `Consume` the last extension outlasts the processing time too
}

impl Worker {
    /// None if the cluster has no workers. It asks for no job before [`Self::begin`].
    pub(super) async fn open(
        parts: Parts,
        settings: &Settings,
    ) -> Result<Option<Box<Self>>, Error> {
        let Target::Subscription {
            name,
            create_at,
            settings: requested,
            queue,
            processing_time_max,
        } = &settings.target
        else {
            return Ok(None);
        };
        let (topic, subscription) = (settings.topic.to_string(), name.to_string());
        let open = OpenWork {
            topic: topic.clone(),
            subscription: subscription.clone(),
            consumer_name: settings.name.to_string(),
            instance: parts.random.u64().max(1),
            create_at: create_at.map(Into::into),
            settings: requested.clone(),
            queue: queue.as_deref().cloned(),
            decodes_batches: true,
            short_deliveries: true,
            ..OpenWork::default()
        };
        let usual =
            SubscriptionSettings { r#type: SubscriptionType::Shared.into(), ..Default::default() };
        let limit = processing_limit(*processing_time_max, requested.as_ref().unwrap_or(&usual));
        let shared = Arc::new(SharedWork::new(as_millis(limit), Instant::now()));
        let ((ready, is_open), (runs, running)) = (oneshot::channel(), oneshot::channel());
        let stream =
            WorkStream::new(&parts, Arc::clone(&shared), open, settings.open_by, ready, runs);
        parts.spawn_stream("worker", stream.run());
        // From here on dropping it ends its tasks.
        let worker = Box::new(Self {
            parts,
            shared,
            running,
            origin: Origin { topic, subscription, segment: 0 },
            processing_time_max: *processing_time_max,
            pool_limit: None,
            segments: BTreeMap::new(),
            admission: Admission::new(*processing_time_max),
            alone: None,
        });
        if let Err(error) = is_open.await.map_err(|_| Error::Closed)? {
            // An older cluster refuses the call with one of these. `Consume` reports any other cause again.
            let is_older =
                matches!(error.reason(), Some(Reason::InvalidRequest | Reason::PermissionDenied));
            return if is_older { Ok(None) } else { Err(error) };
        }
        Ok(Some(worker))
    }

    /// Opens another stream if this order, or the stored lease, is not what the present one was opened with.
    pub(super) fn begin(&self, order: Order) {
        let mut inner = self.shared.inner.lock();
        let usual = processing_limit(self.processing_time_max, &inner.settings);
        let limit_ms = as_millis(self.pool_limit.unwrap_or(usual));
        if (inner.order, inner.processing_ms_max) != (order, limit_ms) {
            (inner.order, inner.processing_ms_max, inner.is_outdated) = (order, limit_ms, true);
            drop(inner);
            self.shared.wake.notify();
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.shared.inner.lock().ended
    }

    /// A handler has started. Until [`Self::on_idle`] no other job of its key does.
    pub(super) fn on_busy(&self, key: OrderKey) {
        self.shared.inner.lock().state.on_busy(key);
    }

    pub(super) fn on_idle(&self, key: &OrderKey) {
        self.shared.change(|inner| inner.state.on_idle(key));
    }

    /// Reports the number of handlers that run beyond their processing time.
    pub(super) fn set_overdue(&self, handlers: usize) {
        self.shared.change(|inner| inner.state.set_overdue(handlers as u32)); // at most 100,000
    }

    pub(super) fn settings(&self) -> SubscriptionSettings {
        self.shared.inner.lock().settings.clone()
    }

    pub(super) fn active_segments(&self, layout: &LayoutWatch) -> Vec<u32> {
        let inner = self.shared.inner.lock();
        match inner.settings.r#type() {
            _ if !inner.is_open => Vec::new(),
            SubscriptionType::Failover => inner.assigned.iter().copied().collect(),
            _ => layout.with(|known| known.table.segments().collect()),
        }
    }

    /// A segment's handover, the offset after its last job, and that job's key.
    pub(super) fn position(&self, segment: u32) -> Option<(&Arc<Handover>, u64, u64)> {
        self.segments.get(&segment).map(|of| (&of.handover, of.handed_out, of.key))
    }

    /// Starts the next job.
    pub(super) fn poll(&mut self, demand: Demand, context: &Context<'_>) -> Poll<Next> {
        loop {
            let (job, key, work) = if self.alone.is_some() {
                let Some(admitted) = ready!(self.poll_alone(context)) else { continue };
                admitted
            } else {
                let Poll::Ready(work) = self.admission.poll_open(context) else {
                    // A job of this process runs alone, or waits for the others to end.
                    self.pause();
                    return if demand.has_any {
                        Poll::Ready(Next::EndOfBatch)
                    } else {
                        Poll::Pending
                    };
                };
                match ready!(self.shared.change(|inner| find(inner, demand, context))) {
                    Found::Job(job, key) if job.run.isolation.is_some() => {
                        self.alone = Some((job, key));
                        continue;
                    }
                    Found::Job(job, key) => (job, key, work),
                    Found::EndOfBatch => return Poll::Ready(Next::EndOfBatch),
                    Found::End(error) => return Poll::Ready(error.map_or(Next::End, Next::Failed)),
                }
            };
            if let Some(received) = self.hand_out(&job, key, work) {
                return Poll::Ready(Next::Message(received));
            }
        }
    }

    /// Waits until the job is the only one in the process, and the server knows that. None if it was lost meanwhile.
    fn poll_alone(&mut self, context: &Context<'_>) -> Poll<Option<(Job, u64, InWork)>> {
        let Some((job, key)) = self.alone.clone() else { return Poll::Ready(None) };
        let (segment, at) = (job.run.segment, (job.offset, key));
        let handover = Arc::clone(&self.segment(segment).handover);
        let has_expired = job.expires_at.is_some_and(|time| time <= Instant::now());
        if has_expired || !self.shared.is_held(segment, at) {
            drop(handover.ask(at.0, key, Ask::GIVE_BACK));
            self.admission.cancel();
            self.alone = None;
            return Poll::Ready(None);
        }
        let report = |isolated| handover.ask(at.0, key, Ask::Start { isolated });
        let (work, turn) = ready!(self.admission.poll(job.run.isolation, report, context));
        self.alone = None;
        let mut inner = self.shared.inner.lock();
        if !inner.state.is_held(segment, at) {
            return Poll::Ready(None);
        }
        inner.turn = turn.map(|turn| (segment, at, turn));
        Poll::Ready(Some((job, key, work)))
    }

    fn segment(&mut self, segment: u32) -> &mut SegmentJobs {
        let Self { segments, parts, origin, shared, .. } = self;
        segments.entry(segment).or_insert_with(|| {
            let origin = Origin { segment, ..origin.clone() };
            let mut handover = Handover::new(parts.connections.id(), origin, Replier::of(parts));
            handover.worker = Some(Arc::clone(shared));
            SegmentJobs { handover: Arc::new(handover), handed_out: 0, key: 0 }
        })
    }

    /// None for a message that cannot be decoded, which is rejected.
    fn hand_out(&mut self, job: &Job, key: u64, work: InWork) -> Option<Received> {
        let of = self.segment(job.run.segment);
        (of.handed_out, of.key) = (job.offset + 1, key);
        match job.run.take(job.index) {
            Ok(stored) => {
                let handed = Handed {
                    stored,
                    attempt: job.run.attempt,
                    key,
                    work: Some(work),
                    expires_at: job.expires_at,
                };
                let mut received = Received::new(handed, Arc::clone(&of.handover));
                received.is_alone = job.run.isolation.is_some();
                Some(received)
            }
            Err(damage) => {
                if damage.first == job.offset {
                    tracing::warn!(%damage, "messages that cannot be decoded are rejected");
                }
                let reject = Ask::Reject(reason_of(&damage).into());
                drop(of.handover.ask_within(NEVER, job.offset, key, reject));
                None
            }
        }
    }

    /// Withdraws the demand until the next poll.
    pub(super) fn pause(&self) {
        self.shared.change(|inner| inner.state.set_free(0));
    }

    /// While this is set, settles are collected for one frame.
    pub(super) fn cork(&self, is_corked: bool) {
        self.shared.change(|inner| inner.state.is_corked = is_corked);
    }

    /// Returns the waiting jobs, and takes no more.
    pub(super) fn stop(&mut self) {
        self.admission.cancel();
        self.shared.inner.lock().state.stop();
        self.shared.wake.notify();
    }

    /// Waits until every settle is answered, and leaves.
    pub(super) async fn close(&mut self) {
        self.shared.inner.lock().closing = true;
        self.stop();
        let _dropped = (&mut self.running).await;
    }
}

fn find(inner: &mut Inner, demand: Demand, context: &Context<'_>) -> Poll<Found> {
    inner.waker = None;
    if inner.ended {
        return Poll::Ready(Found::End(inner.failure.take()));
    }
    let now = Instant::now();
    inner.state.on_demand(demand, now);
    match inner.state.peek(inner.settings.r#type(), now).filter(|_| !inner.is_outdated) {
        Some((_, job)) if demand.has_any && job.run.isolation.is_some() => {
            Poll::Ready(Found::EndOfBatch)
        }
        Some((number, job)) => {
            let key = inner.state.start(number, &job, now);
            Poll::Ready(Found::Job(job, key))
        }
        None if demand.has_any && inner.state.ends_batch => Poll::Ready(Found::EndOfBatch),
        None => {
            if inner.order == Order::Receive && !demand.batch && inner.state.take_loop_warning() {
                tracing::warn!(
                    "receive waits, but the broker sends no more messages until this consumer settles those that it has, as it does to find a poison message. A loop that waits for a full batch stalls: use receive_batch or run_batches"
                );
            }
            inner.waker = Some(context.waker().clone());
            Poll::Pending
        }
    }
}
