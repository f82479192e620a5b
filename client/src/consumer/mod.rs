//! The consumer: a stream of messages from all segments of a subscription, and the requests that settle them.
//!
//! `feed.rs` chooses its source: a worker's stream (`work/`), or a `Consume` stream for each segment:
//! ```text
//! server -> line.rs (stream, credit, heartbeat) -> segment_stream.rs (one task a segment) -> handover.rs -> source.rs: hand out
//! accept, release, reject, extend -> handover.rs -> settles.rs: presented under the handle held now, confirmed once durable
//!                                               holds.rs: held messages, claims after a reconnect (L4), lease extensions
//!                                               urgency.rs: the linger time, unawaited accepts and flushes
//! ```
//! Work crosses tasks once per delivery, not per message. A batch is decompressed only when it is handed out, so the credit bounds
//! buffered memory. After a broken stream, messages that the application has not seen are claimed, released without counting an
//! attempt, and redelivered. The consumer keeps the messages that it has seen, if the server grants its claim.

mod asked;
mod batch;
mod calls;
mod crowd;
mod feed;
mod growth;
mod handover;
mod holds;
mod line;
mod lineage;
mod pool;
mod reader;
mod received;
mod recording;
mod segment_stream;
mod settles;
mod source;
mod suspects;
mod unconverted;
mod unseen;
mod urgency;
mod warnings;
mod watched;
pub(crate) mod window;
mod work;

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::Stream;
use geminga_proto::{
    names::{ConsumerName, SubscriptionName, TopicName},
    reason::Reason,
    v1::{QueueSettings, SubscriptionSettings, SubscriptionStart},
};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

pub(crate) use self::source::{Batch, REASON_BYTES_MAX, Trouble, ranges_of, reason_of, shortened};
pub(crate) use self::{
    asked::Ask,
    handover::Reached,
    received::{PendingJob, as_millis},
    recording::Recording,
    watched::Watched,
};
use self::{
    batch::Gathered,
    crowd::{Role, home_of},
    feed::{Demand, Feed, Next},
    growth::Growth,
    handover::Handover,
    lineage::Lineage,
    segment_stream::{SegmentStream, Settings, Target},
    source::{Handed, Source},
    suspects::Admission,
    window::Window,
};
pub use self::{
    handover::Settling,
    reader::{Position, Reader, ReaderBuilder},
    received::Received,
};
use crate::{
    builder::Parts,
    calls::Origin,
    error::Error,
    layout::{LayoutWatch, Purpose},
    message::{MessageId, topic_name},
    metrics::{Operation, Tally},
};

/// Time that [`Consumer::close`] waits for pending settles.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The default processing time, which equals the default lease.
const PROCESSING_TIME_DEFAULT: Duration = Duration::from_secs(300);

const STOP_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// The segments to consume.
#[derive(Clone, Debug)]
enum Wanted {
    All,
    These(Vec<u32>),
    InCrowd,
}

/// The start position of a new subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// The oldest retained message.
    Earliest,
    /// The first message published after the subscription was created.
    #[default]
    Latest,
}

impl Start {
    pub(crate) fn on_the_wire(self) -> SubscriptionStart {
        match self {
            Self::Earliest => SubscriptionStart::Earliest,
            Self::Latest => SubscriptionStart::Latest,
        }
    }
}

/// Settings of a [`Consumer`].
#[derive(Clone, Debug)]
pub struct ConsumerBuilder {
    parts: Parts,
    topic: String,
    subscription: String,
    name: Option<String>,
    create_at: Option<Start>,
    create_topic: bool,
    settings: Option<SubscriptionSettings>,
    queue: Option<QueueSettings>,
    segments: Wanted,
    window: Window,
    prefetches: bool,
    processing_time_max: Option<Duration>,
    stop_timeout: Duration,
}

impl ConsumerBuilder {
    pub(crate) fn new(parts: Parts, topic: String, subscription: String) -> Self {
        Self {
            parts,
            topic,
            subscription,
            name: None,
            create_at: None,
            create_topic: false,
            settings: None,
            queue: None,
            segments: Wanted::All,
            window: Window::default(),
            prefetches: false,
            processing_time_max: None,
            stop_timeout: STOP_TIMEOUT_DEFAULT,
        }
    }

    /// A name for this consumer; by default a random one. A consumer that connects under a name in use replaces the existing
    /// consumer, which ends. Failover subscriptions assign their segments by these names.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Creates the subscription at this position if it is missing. Without this call a missing subscription is an error.
    #[must_use]
    pub fn start(mut self, start: Start) -> Self {
        self.create_at = Some(start);
        self
    }

    /// The subscription's type, retry policy and lease, if [`Self::start`] creates it. An existing subscription keeps its own:
    /// another type is refused, and other differences are logged as a warning.
    #[must_use]
    pub fn settings(mut self, settings: SubscriptionSettings) -> Self {
        self.settings = Some(settings);
        self
    }

    /// The subscription's filter, priorities, TTL, length limits and idle expiry, if [`Self::start`] creates it. An existing
    /// subscription keeps its own, and differences are logged as a warning. A broker that would ignore them is refused.
    #[must_use]
    pub fn queue(mut self, queue: QueueSettings) -> Self {
        self.queue = Some(queue);
        self
    }

    /// The maximum time for which a received message is kept from other consumers (shared and key-shared subscriptions). Its lease
    /// is extended automatically for this long, or until it is settled. After that the attempt counts as failed, unless
    /// [`Received::extend`] requested more time. Zero: only the subscription's lease applies. Default 5 minutes.
    ///
    /// [`Consumer::run`] cancels a handler after this time and one lease. On exclusive and failover subscriptions it does so after
    /// this time alone, and only if it is set.
    #[must_use]
    pub fn processing_time_max(mut self, time: Duration) -> Self {
        self.processing_time_max = Some(time.min(settles::NEVER));
        self
    }

    /// The time that a handler of [`Consumer::run`] has to end after it was cancelled. After that it counts as hung. Default 30 s.
    #[must_use]
    pub fn stop_timeout(mut self, time: Duration) -> Self {
        self.stop_timeout = time.min(settles::NEVER);
        self
    }

    /// Whether to create a missing topic, if its namespace allows that. Default: no.
    #[must_use]
    pub fn create_topic(mut self, create: bool) -> Self {
        self.create_topic = create;
        self
    }

    /// Consumes only these segments. Default: all, also those that the topic gains later.
    #[must_use]
    pub fn segments(mut self, segments: impl IntoIterator<Item = u32>) -> Self {
        self.segments = Wanted::These(segments.into_iter().collect());
        self
    }

    /// Uses segment affinity, instead of [`Self::segments`], for hundreds or thousands of consumers of a shared or key-shared
    /// subscription. Each consumes one segment, chosen by its name, and the server makes a few dozen of them consume all segments.
    /// On other subscription types the consumer reads all segments.
    #[must_use]
    pub fn crowd(mut self) -> Self {
        self.segments = Wanted::InCrowd;
        self
    }

    /// The prefetch window (credit) per segment: the amount that may be delivered before the application takes it. Clamped to
    /// between 1 and 100,000 messages, and between 64 KiB and 1 GiB. Implies [`Self::prefetch`].
    #[must_use]
    pub fn window(self, messages: u64, bytes: u64) -> Self {
        self.with_window(Window::new(messages, bytes))
    }

    /// Always consumes each segment at its owner, with a prefetch window of up to 20,000 messages and 8 MiB. That saves a hop, but
    /// prefetched messages wait for this consumer, on shared and key-shared subscriptions whatever their priority or TTL. By default
    /// the broker decides a worker's prefetch.
    #[must_use]
    pub fn prefetch(mut self) -> Self {
        self.prefetches = true;
        self
    }

    pub(crate) fn with_window(self, window: Window) -> Self {
        Self { window, ..self }
    }

    /// Opens the streams of all segments.
    ///
    /// # Errors
    /// The server refused (an invalid name, a missing topic or subscription, another consumer, another type), or did not
    /// answer within the client's open timeout.
    pub async fn build(self) -> Result<Consumer, Error> {
        if self.queue.is_some() && self.create_at.is_none() {
            let words = "queue settings apply only with a start position: call start, which moves no subscription that exists";
            return Err(Error::refused(Reason::InvalidRequest, words));
        }
        let topic = topic_name(&self.topic)?;
        let name = match &self.name {
            Some(name) => ConsumerName::parse(name)?,
            None => random_name(&self.parts)?,
        };
        let processing_time_max = self.processing_time_max.unwrap_or(PROCESSING_TIME_DEFAULT);
        let target = Target::Subscription {
            name: SubscriptionName::parse(&self.subscription)?,
            create_at: self.create_at.map(Start::on_the_wire),
            settings: self.settings,
            queue: self.queue.map(Box::new),
            processing_time_max,
        };
        let settings = Settings {
            topic,
            target,
            name,
            window: self.window,
            replaces_worker: false,
            heartbeat: self.parts.heartbeat,
            open_by: Instant::now() + self.parts.open_timeout,
        };
        let may_work =
            !self.prefetches && self.window.is_default() && matches!(self.segments, Wanted::All);
        let sources = Sources::look_up(self.parts, &settings, self.create_topic).await?;
        let topic = settings.topic.clone();
        let feed = Box::pin(Feed::open(sources, settings, self.segments, may_work)).await?;
        let stored = feed.settings().unwrap_or_default();
        Ok(Consumer {
            feed,
            topic,
            subscription: self.subscription,
            processing_limit: work::processing_limit(processing_time_max, &stored),
            stored,
            chosen_processing_time: self.processing_time_max,
            stop_timeout: self.stop_timeout,
            gathered: Gathered::default(),
        })
    }
}

fn random_name(parts: &Parts) -> Result<ConsumerName, Error> {
    Ok(ConsumerName::parse(&format!("consumer-{:016x}", parts.random.u64()))?)
}

/// A stream of the messages of a subscription. It ends after [`Self::close`], or with the errors of all segments.
///
/// Dropping it without closing it does not notify the server. Unconfirmed settles then have an unknown outcome, and the server
/// treats the consumer as crashed after waiting 5 s for it to reconnect.
pub struct Consumer {
    feed: Feed,
    topic: TopicName,
    subscription: String,
    /// The subscription's settings at the first open.
    stored: SubscriptionSettings,
    /// The time for which a received message is held; zero: no limit.
    processing_limit: Duration,
    /// None: the application has left the default.
    chosen_processing_time: Option<Duration>,
    stop_timeout: Duration,
    gathered: Gathered,
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer").field("topic", &self.topic).finish_non_exhaustive()
    }
}

impl Consumer {
    /// Accepts everything up to this message in its segment. It must have been handed out by this consumer.
    pub fn accept_up_to(&self, id: MessageId) -> Settling {
        let Some((handover, handed_out, key)) = self.feed.position(id.segment) else {
            let words = format!("segment {} is not consumed here", id.segment);
            return Settling::failed(Error::refused(Reason::SegmentNotFound, words));
        };
        if id.offset >= handed_out {
            let words = format!("{id} was not handed out yet, or comes again");
            return Settling::failed(Error::refused(Reason::InvalidHandle, words));
        }
        handover.ask(id.offset, key, Ask::AcceptUpTo)
    }

    /// The topic it consumes.
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// The id of the topic that has the name now. It changes when the topic is deleted and recreated.
    pub(crate) fn topic_id(&self) -> u64 {
        self.feed.topic_id()
    }

    /// Whether a message of the segment comes only after all before it were settled or delivered: see
    /// [`Handover::keeps_order`].
    pub(crate) fn keeps_order(&self, segment: u32) -> bool {
        self.feed.position(segment).is_some_and(|(handover, ..)| handover.keeps_order())
    }

    /// The offset at which a segment's stream started.
    pub(crate) fn opened_at(&self, segment: u32) -> u64 {
        self.feed.position(segment).map_or(0, |(handover, ..)| handover.opened_at())
    }

    /// Type, retry policy and lease of the subscription, as they were when its stream was opened last.
    #[must_use]
    pub fn settings(&self) -> SubscriptionSettings {
        self.feed.settings().unwrap_or_else(|| self.stored.clone())
    }

    /// The segments whose messages this consumer gets now. On a failover subscription the server spreads them over the consumers,
    /// and reassigns them as consumers join and leave. On other types these are all segments with an open stream.
    #[must_use]
    pub fn active_segments(&self) -> Vec<u32> {
        self.feed.active_segments()
    }

    /// Stops requesting messages, waits until every settle is confirmed, and leaves the subscription. Delivered but unsettled
    /// messages return to the subscription at once, without counting as an attempt.
    ///
    /// # Errors
    /// Some settles were not confirmed within 30 s. They may or may not be durable.
    pub async fn close(self) -> Result<(), Error> {
        drop(self.gathered);
        self.feed.close().await
    }
}

impl Stream for Consumer {
    type Item = Result<Received, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if !this.gathered.messages.is_empty() {
            this.drop_stale();
            if let Some(received) = this.gathered.messages.pop_front() {
                return Poll::Ready(Some(Ok(received)));
            }
        }
        this.feed.poll(Demand::of(1), context).map(|next| match next {
            Next::Message(received) => Some(Ok(received)),
            Next::Failed(error) => Some(Err(error)),
            Next::EndOfBatch | Next::End => None,
        })
    }
}

/// The next message or error, with the handover of its segment.
type Item = (Arc<Handover>, Result<Handed, Trouble>);

/// The segments of a consumer or a reader, each with its task.
#[derive(Debug)]
struct Sources {
    sources: BTreeMap<u32, Source>,
    /// The home segment of a consumer with segment affinity.
    home: Option<u32>,
    /// The segment whose turn it is.
    turn: u32,
    parts: Parts,
    topic: TopicName,
    layout: LayoutWatch,
    /// None where the segments were named.
    growth: Option<Box<Growth>>,
    /// Empty for a subscription, whose order the server keeps.
    lineage: Lineage,
    /// The messages that were handed out, also by a worker beside it.
    consumed: Tally,
}

impl Drop for Sources {
    fn drop(&mut self) {
        self.parts.tasks.abort();
    }
}

impl Sources {
    /// Reads the layout, and opens no stream yet.
    async fn look_up(parts: Parts, settings: &Settings, create_topic: bool) -> Result<Self, Error> {
        let topic = settings.topic.clone();
        let subscription = match &settings.target {
            Target::Subscription { name, .. } => Some(name),
            Target::Reader { .. } => None,
        };
        let layout = LayoutWatch::start(
            &parts.connections,
            &topic,
            create_topic,
            Purpose::Consume(subscription),
            &parts.random,
            &parts.tasks,
            settings.open_by,
        )
        .await?;
        let (sources, lineage) = (BTreeMap::new(), Lineage::default());
        let subscription = subscription.map_or("", SubscriptionName::as_str);
        let operation = Operation::receive(&topic.to_string(), subscription);
        let consumed = Tally { operation, messages: 0 };
        Ok(Self {
            sources,
            home: None,
            turn: 0,
            parts,
            topic,
            layout,
            growth: None,
            lineage,
            consumed,
        })
    }

    /// Opens one stream per segment: for those in `wanted`, or for the current layout.
    async fn open(&mut self, settings: Settings, wanted: Wanted) -> Result<(), Error> {
        let known: Vec<u32> = self.layout.with(|known| known.table.segments().collect());
        let follows = !matches!(wanted, Wanted::These(_));
        let (mut wanted, home) = match wanted {
            Wanted::All => (known.clone(), None),
            Wanted::These(segments) => (segments, None),
            Wanted::InCrowd => (known.clone(), home_of(&settings.name, &known)),
        };
        if let Some(missing) = wanted.iter().find(|segment| !known.contains(segment)) {
            let words = format!("{} has no segment {missing}", self.topic);
            return Err(Error::refused(Reason::SegmentNotFound, words));
        }
        let mut role = Role::Always;
        if let Some(home) = home {
            let (at_home, away) = Role::in_crowd();
            let (ready, is_open) = oneshot::channel();
            self.add((home, at_home), &settings, Some(ready));
            is_open.await.map_err(|_| Error::Closed)??;
            wanted.retain(|segment| *segment != home);
            (self.home, role) = (Some(home), away);
        }
        let mut opening = Vec::with_capacity(wanted.len());
        for segment in wanted {
            let (ready, is_open) = oneshot::channel();
            self.add((segment, role.clone()), &settings, Some(ready));
            opening.push(is_open);
        }
        for ready in opening {
            ready.await.map_err(|_| Error::Closed)??;
        }
        self.growth = follows.then(|| Box::new(Growth::new(&self.layout, settings, role)));
        Ok(())
    }

    /// `ready` receives the result of the first open. Without it, the stream is retried for as long as a retry may help.
    fn add(
        &mut self,
        (segment, role): (u32, Role),
        settings: &Settings,
        ready: Option<oneshot::Sender<Result<(), Error>>>,
    ) {
        let subscription = match &settings.target {
            Target::Subscription { name, .. } => name.to_string(),
            Target::Reader { .. } => String::new(),
        };
        let origin = Origin { topic: settings.topic.to_string(), subscription, segment };
        let replier = crate::request::Replier::of(&self.parts);
        let handover = Arc::new(Handover::new(self.parts.connections.id(), origin, replier));
        let stream = SegmentStream::new(
            self.parts.connections.clone(),
            self.parts.random.clone(),
            (segment, role),
            self.layout.clone(),
            settings.clone(),
            Arc::clone(&handover),
            ready,
        );
        self.parts.spawn_stream("consumer segment", stream.run());
        let admission = match settings.target {
            Target::Subscription { processing_time_max, .. } => {
                Some(Admission::new(processing_time_max))
            }
            Target::Reader { .. } => None,
        };
        if admission.is_none()
            && let Some(split) = self.layout.with(|known| known.table.split_of(segment))
        {
            self.lineage.add(segment, split);
        }
        self.sources.insert(segment, Source::new(handover, admission));
    }

    fn settings(&self) -> Option<SubscriptionSettings> {
        let Self { sources, home, .. } = self;
        let opened = home.and_then(|home| sources.get(&home)).or(sources.values().next());
        opened?.handover.settings()
    }

    /// The next message.
    fn poll(&mut self, context: &Context<'_>) -> Poll<Option<Item>> {
        self.follow_growth(context.waker());
        if !self.lineage.is_empty()
            && !self.sources.get(&self.turn).is_some_and(Source::is_amid_a_batch)
        {
            self.lineage.release(&self.sources);
        }
        loop {
            let next = self.poll_in_turn(context);
            // Only now is it certain that a parent's progress wakes the caller.
            if next.is_ready() || !self.lineage.release(&self.sources) {
                return next;
            }
        }
    }

    /// Segments are served round robin.
    fn poll_in_turn(&mut self, context: &Context<'_>) -> Poll<Option<Item>> {
        let turn = self.turn;
        for range in [turn..=u32::MAX, 0..=turn.saturating_sub(1)] {
            for (segment, source) in self.sources.range_mut(range) {
                if self.lineage.holds(*segment) {
                    continue;
                }
                if let Poll::Ready(Some(item)) = source.poll(*segment, context) {
                    // One batch at a time: once it is handed out, the next segment is served.
                    let amid = source.is_amid_a_batch();
                    self.consumed.messages += usize::from(item.is_ok());
                    if !amid {
                        self.consumed.record();
                    }
                    self.turn = if amid { *segment } else { segment.wrapping_add(1) };
                    return Poll::Ready(Some((Arc::clone(&source.handover), item)));
                }
                if source.is_admitting() {
                    self.turn = *segment;
                    return Poll::Pending;
                }
            }
        }
        self.consumed.record(); // the end of a delivery may have been revoked
        if self.sources.values().all(|source| source.ended) {
            Poll::Ready(None)
        } else {
            Poll::Pending
        }
    }

    async fn close(self) -> Result<(), Error> {
        for source in self.sources.values() {
            source.handover.close();
        }
        let idle = async {
            for source in self.sources.values() {
                source.handover.ended().await;
            }
        };
        timeout(CLOSE_TIMEOUT, idle)
            .await
            .map_err(|_| Error::Indeterminate("settles were not confirmed before the end".into()))
    }
}
