//! The entry broker of a worker: it consumes all segments of a subscription for one `Work` stream, and stores nothing (WK1 to WK10).
//!
//! ```text
//!            Flow                               Take, Settle
//! client ◄─────────► stream ─► worker ─► feeds ◄────────────► each segment's dispatcher, here or through the relay
//!            Jobs              (pure)           Ready, Delivery
//! ```
//! The worker keeps its jobs in a `table`, and `prefetch` measures its speed. A feed is a consume stream of the worker's own principal, so
//! it is authorized, limited, listed and traced like any other.
//!
//! [`Workers::work`] opens the stream. The crate does not know which broker owns a segment, and decides no retry.

mod feeds;
mod metrics;
mod prefetch;
mod stream;
mod table;
mod worker;

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, TryStreamExt};
use geminga_base::errors::Refusal;
use geminga_connections::listener::{
    InboundFrames, OutboxStream, StreamOutbox, first_frame, inline, not_opened,
};
use geminga_core::{
    Session,
    context::{SharedContext, shutting_down},
};
use geminga_proto::{
    FEATURE_LEVEL, Feature,
    reason::Reason,
    v1::{
        Feed, OpenConsume, OpenWork, Ping, Route, SubscriptionType, WatchRequest, WorkFrame,
        WorkReply, work_frame::Frame, work_reply::Reply,
    },
};
use geminga_subscriptions::Subscriptions;
use tokio::time::{Instant, timeout};
use tracing::Instrument;

pub use self::metrics::WorkerMetrics;
use self::{
    feeds::Feeds,
    stream::{PING_EVERY, WorkStream},
    worker::Worker,
};

/// The wait for the first `Flow` of a worker that resumes. Without its settles, a job that was accepted before would seem lost.
const FIRST_FLOW_WAIT: Duration = Duration::from_millis(200);

geminga_runtime::thread_safe! {
    /// Serves workers' streams.
    #[derive(Debug)]
    pub struct Workers {
        core: SharedContext,
        subscriptions: Arc<Subscriptions>,
        metrics: WorkerMetrics,
        /// The times of all pings count from here.
        began: Instant,
    }
}

impl Workers {
    #[must_use]
    pub fn new(
        core: &SharedContext,
        subscriptions: &Arc<Subscriptions>,
        metrics: WorkerMetrics,
    ) -> Arc<Self> {
        let (core, subscriptions) = (Arc::clone(core), Arc::clone(subscriptions));
        Arc::new(Self { core, subscriptions, metrics, began: Instant::now() })
    }

    /// Opens a worker's stream. It runs in the poll of its replies, so a frame wakes no task but that of its connection.
    ///
    /// # Errors
    /// TOO_MANY_STREAMS. Every other refusal ends the returned stream.
    pub fn work(
        self: &Arc<Self>,
        session: &Session,
        frames: InboundFrames<WorkFrame>,
    ) -> Result<OutboxStream<WorkReply>, Refusal> {
        let (workers, connection) = (Arc::clone(self), session.connection.for_request());
        let (standby, transport) = inline();
        let replies = self.core.serve_stream("work", connection, |connection, outbox| {
            let serving = async move {
                let session = Session::new(&workers.core, connection);
                let served = serve(&workers, &session, frames, &outbox).boxed();
                let result = workers.core.until_over(&session.connection, served).await;
                outbox.finish(result.clone());
                result
            };
            standby.run(serving.boxed()).boxed()
        });
        Ok(session.counted(replies)?.running(transport))
    }
}

async fn serve(
    workers: &Workers,
    session: &Session,
    mut frames: InboundFrames<WorkFrame>,
    outbox: &StreamOutbox<WorkReply>,
) -> Result<(), Refusal> {
    let deadline = session.config().limits.open_deadline;
    let Some(first) = first_frame(&mut frames, deadline).await? else { return Ok(()) };
    let Some(Frame::Open(open)) = first.frame else { return Err(not_opened()) };
    let span = tracing::info_span!("work", topic = open.topic, subscription = open.subscription);
    let mut opening =
        open_stream(workers, session, open, frames, outbox).instrument(span.clone()).boxed();
    let mut stream = loop {
        match timeout(PING_EVERY, &mut opening).await {
            Ok(opened) => break opened?,
            Err(_) if outbox.is_gone() => return Ok(()),
            Err(_) => outbox.push(WorkReply { reply: Some(Reply::Ping(Ping::default())) }, 0),
        }
    };
    drop(opening);
    stream.run().instrument(span).await
}

async fn open_stream<'a>(
    workers: &'a Workers,
    caller: &Session,
    open: OpenWork,
    mut frames: InboundFrames<WorkFrame>,
    outbox: &'a StreamOutbox<WorkReply>,
) -> Result<WorkStream<'a>, Refusal> {
    let template = feed_frame(&open);
    workers.core.admit(&caller.connection, &template)?;
    workers.core.require(Feature::Workers).await?;
    if open.instance == 0 || !(1..=u64::from(u32::MAX)).contains(&open.stream_number) {
        let message = "instance is 0 or stream_number is out of range: draw a random instance, and count its streams from 1";
        return Err(Refusal::request(message));
    }
    let session = Session::new(&workers.core, caller.connection.for_feeds());
    let watch = WatchRequest {
        topic: open.topic.clone(),
        create_if_missing: open.create_topic,
        action: "consume".to_owned(),
        subscription: open.subscription.clone(),
        ..WatchRequest::default()
    };
    let mut layouts = session.watch(watch).await?;
    let segments = layouts.try_next().await?.ok_or_else(shutting_down)?.owners.len();
    if let Some(held) = open.held.iter().find(|held| held.segment as usize >= segments) {
        // The worker's last broker may have known a later layout.
        let message = format!(
            "held names segment {}, which this broker does not know: retry if it is new",
            held.segment
        );
        return Err(Refusal::new(Reason::SegmentLoading, message));
    }
    let mut worker = Worker::new(&open, segments)?;
    if !open.held.is_empty()
        && let Ok(Some(next)) = timeout(FIRST_FLOW_WAIT, frames.next()).await
    {
        frames = futures::stream::iter([next]).chain(frames).boxed();
    }
    // The first segment decides between exclusive workers.
    let is_exclusive =
        open.settings.as_ref().is_some_and(|it| it.r#type() == SubscriptionType::Exclusive);
    let home = if is_exclusive { 0 } else { open.instance % segments.max(1) as u64 };
    let mut feeds =
        Feeds::new(Arc::clone(&workers.subscriptions), session.clone(), template, home as usize);
    feeds.grow(segments, &mut worker);
    Ok(WorkStream::new(workers, session, frames, outbox, layouts, worker, feeds))
}

fn feed_frame(open: &OpenWork) -> OpenConsume {
    let OpenWork { instance, stream_number, serial, .. } = *open;
    OpenConsume {
        topic: open.topic.clone(),
        subscription: open.subscription.clone(),
        // A failover subscription spreads its segments by names, so all owners need the same one.
        consumer_name: match open.consumer_name.as_str() {
            "" => format!("worker-{instance:016x}"),
            name => name.to_owned(),
        },
        route: Route::Relay.into(),
        create_at: open.create_at,
        settings: open.settings.clone(),
        queue: open.queue.clone(),
        temporary: open.temporary,
        resumes: stream_number > 1,
        feature_level: FEATURE_LEVEL,
        feed: Some(Feed { instance, stream_number, serial, ..Feed::default() }),
        ..OpenConsume::default()
    }
}
