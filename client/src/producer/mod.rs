//! The producer: a handle that routes messages to one task per segment.
//!
//! ```text
//! send: size? -> bytes of the budget -> segment by the watched layout -> the open batch of its lane.rs
//! segment_stream.rs: the task; batcher.rs cuts batches; chain.rs keeps their sequences over refusals and breaks;
//! content.rs: a sealed batch; answer.rs: its receipt; line.rs: the stream, its credit and heartbeat; numbers.rs: of one stream after the other;
//! numbered.rs: the layout of messages with sequences of their own; ranges.rs and reroute.rs: messages across a split;
//! dropped.rs: failures that no receipt reports
//! ```

mod answer;
mod batcher;
mod chain;
mod content;
mod dropped;
mod lane;
mod line;
mod numbered;
mod numbers;
mod ranges;
mod reroute;
mod segment_stream;

use std::{
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use geminga_proto::{
    index::PRIORITY_MAX,
    key_hash::key_hash,
    names::{ProducerName, TopicName},
    reason::Reason,
    v1::AccessMode,
};
use geminga_runtime::{
    budget::ByteBudget,
    telemetry::{MessageSpan, SpanKind, TraceContext},
};
use parking_lot::Mutex;
use tokio::{
    task::coop,
    time::{Instant, timeout_at},
};

pub use self::batcher::Batching;
use self::{
    answer::Ticket,
    batcher::{Asks, Batcher, Queued},
    dropped::DroppedReceipts,
    lane::Lane,
    numbered::Numbered,
    numbers::Numbers,
    ranges::Ranges,
    reroute::Placement,
    segment_stream::{SegmentStream, Settings},
};
use crate::{
    builder::Parts,
    codec::{Compression, record_len},
    error::Error,
    layout::{Known, LayoutWatch, Purpose},
    message::{Message, Receipt, topic_name},
    metrics::{ObservedBuffer, Operation, type_of},
    record::Record,
    routing::{Route, Router, Routing},
    transaction::Share,
};

/// The largest message in bytes: key, value, headers and framing, as the server counts it.
const MESSAGE_BYTES_MAX: usize = 5 * 1024 * 1024;
/// This many consecutive numbers of messages without a key go to one segment.
const NUMBERED_RUN: u64 = 1_024;
/// The overhead that each message adds to the memory budget, beyond its own bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// Settings of a [`Producer`].
#[derive(Clone, Debug)]
pub struct ProducerBuilder {
    parts: Parts,
    topic: String,
    name: Option<String>,
    routing: Routing,
    batching: Batching,
    compression: Compression,
    memory_bytes: u64,
    message_timeout: Duration,
    create_topic: bool,
    trace_ratio: f64,
    access: Access,
}

/// Whether other producers may publish to the topic's segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// Other producers are allowed.
    #[default]
    Shared,
    /// No other producer: this one is refused while another is connected, and others are refused while this one is.
    Exclusive,
    /// Like exclusive, but connected producers are fenced, and end with an error. Needs a producer name.
    ExclusiveWithFencing,
}

impl Access {
    fn on_the_wire(self) -> AccessMode {
        match self {
            Self::Shared => AccessMode::Shared,
            Self::Exclusive => AccessMode::Exclusive,
            Self::ExclusiveWithFencing => AccessMode::ExclusiveWithFencing,
        }
    }
}

impl ProducerBuilder {
    pub(crate) fn new(parts: Parts, topic: String) -> Self {
        Self {
            parts,
            topic,
            name: None,
            routing: Routing::default(),
            batching: Batching::default(),
            compression: Compression::default(),
            memory_bytes: 64 * 1024 * 1024,
            message_timeout: Duration::from_secs(120),
            create_topic: true,
            trace_ratio: 0.0,
            access: Access::default(),
        }
    }

    /// A producer name. Sequence numbers continue where the last producer with this name stopped, and a newer producer with the
    /// same name fences this one. Without a name, the server assigns a session.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// The strategy that spreads messages over segments. Default: by key hash.
    #[must_use]
    pub fn routing(mut self, routing: Routing) -> Self {
        self.routing = routing;
        self
    }

    /// The batching limits.
    #[must_use]
    pub fn batching(mut self, batching: Batching) -> Self {
        self.batching = batching;
        self
    }

    /// The compression of batches. Default: none.
    #[must_use]
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// The memory budget for all unanswered messages, in bytes. [`Producer::send`] waits when it is exhausted. Default 64 MiB.
    #[must_use]
    pub fn memory_bytes(mut self, bytes: u64) -> Self {
        self.memory_bytes = bytes;
        self
    }

    /// An alias of [`Self::memory_bytes`].
    #[must_use]
    pub fn memory(self, bytes: u64) -> Self {
        self.memory_bytes(bytes)
    }

    /// The timeout from `send` to an answer, after which a message fails. Default 2 min.
    #[must_use]
    pub fn message_timeout(mut self, timeout: Duration) -> Self {
        self.message_timeout = timeout;
        self
    }

    /// Whether other producers may publish to a segment once this producer has sent its first message there. Default: they may.
    #[must_use]
    pub fn access(mut self, access: Access) -> Self {
        self.access = access;
        self
    }

    /// Whether to create a missing topic, if its namespace allows that. Default: yes.
    #[must_use]
    pub fn create_topic(mut self, create: bool) -> Self {
        self.create_topic = create;
        self
    }

    /// The fraction of messages without a `traceparent` header that start a new sampled trace (W3C trace context).
    /// From 0 to 1. Default 0.
    #[must_use]
    pub fn trace_ratio(mut self, ratio: f64) -> Self {
        self.trace_ratio = ratio;
        self
    }

    /// Reads the topic's layout. Streams are opened with the first message for each segment.
    ///
    /// # Errors
    /// The server refused (an invalid name, a missing topic), or did not answer within the client's open timeout.
    pub async fn build(self) -> Result<Producer, Error> {
        let topic = topic_name(&self.topic)?;
        let name = self.name.as_deref().map(ProducerName::parse).transpose()?;
        if self.access == Access::ExclusiveWithFencing && name.is_none() {
            let words = "exclusive access with fencing needs a producer name";
            return Err(Error::refused(Reason::InvalidRequest, words));
        }
        let parts = self.parts;
        let deadline = Instant::now() + parts.open_timeout;
        let layout = LayoutWatch::start(
            &parts.connections,
            &topic,
            self.create_topic,
            Purpose::Publish,
            &parts.random,
            &parts.tasks,
            deadline,
        )
        .await?;
        let batching = self.batching.bounded();
        let sticky = batching.linger.max(Duration::from_millis(10));
        let start = parts.random.below(1 << 32);
        let numbers = Arc::new(Numbers::new(name.is_some()));
        let by_key = self.routing == Routing::KeyHash;
        let budget = ByteBudget::new(self.memory_bytes);
        Ok(Producer(Arc::new(Inner {
            _observed: ObservedBuffer::new(topic.to_string(), budget.clone()),
            budget,
            lanes: Mutex::new(Lanes {
                router: Router::new(self.routing, batching.bytes_max, sticky, start),
                numbered: Numbered::default(),
                streams: BTreeMap::new(),
                ranges: Ranges::default(),
                reroutes: 0,
                closed: false,
            }),
            layout,
            settings: Settings {
                batching,
                compression: self.compression,
                name,
                message_timeout: self.message_timeout,
                numbers,
                access: self.access.on_the_wire(),
                heartbeat: parts.heartbeat,
                create_topic: self.create_topic,
                by_key,
                sends: Operation::send(&topic.to_string()),
            },
            trace_ratio: self.trace_ratio,
            dropped: Arc::new(Mutex::new(DroppedReceipts::new(topic.clone()))),
            topic,
            parts,
        })))
    }
}

/// Publishes to one topic. Clones share all state. If the last clone is dropped without [`Self::close`], the outcome of unanswered
/// messages is unknown.
#[derive(Clone, Debug)]
pub struct Producer(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    parts: Parts,
    topic: TopicName,
    layout: LayoutWatch,
    settings: Settings,
    trace_ratio: f64,
    budget: ByteBudget,
    _observed: ObservedBuffer,
    lanes: Mutex<Lanes>,
    dropped: Arc<Mutex<DroppedReceipts>>,
}

#[derive(Debug)]
struct Lanes {
    router: Router,
    numbered: Numbered,
    streams: BTreeMap<u32, Arc<Lane>>,
    /// Empty unless keys choose the segment.
    ranges: Ranges,
    /// Counts the times that messages have changed their lanes.
    reroutes: u64,
    closed: bool,
}

impl Lanes {
    /// The lane for a key with this hash; none on a topic without hash ranges.
    fn by_hash(&mut self, known: &Known, hash: u32) -> Option<u32> {
        let holder = self.ranges.holder(known.topic_id, &known.table, hash);
        holder.or_else(|| known.table.of_hash(hash).filter(|_| known.table.has_ranges()))
    }

    /// `hash` belongs to a message with an explicit sequence, and selects its segment unless it has a key.
    fn route(
        &mut self,
        known: &Known,
        queued: &Queued,
        hash: Option<u32>,
        now: Instant,
    ) -> Result<Route, Error> {
        let key = queued.record.key.as_deref();
        let route = match (hash, key) {
            (Some(_), Some(key)) => self.numbered.table(known).of_key(key),
            (Some(hash), None) => self.numbered.table(known).place(hash),
            (None, _) => {
                let route =
                    self.router.route_record(&known.table, &queued.record, queued.size, now);
                route.map(|Route { segment, hash }| {
                    let holder =
                        key.and_then(|_| self.ranges.holder(known.topic_id, &known.table, hash));
                    Route { segment: holder.unwrap_or(segment), hash }
                })
            }
        };
        route.ok_or_else(|| {
            if key.is_some() && known.table.partitioner().is_none() {
                let words = "the topic places keys by a partitioner of a later version: upgrade this client";
                return Error::refused(Reason::InvalidRequest, words);
            }
            Error::refused(Reason::SegmentNotFound, "no segment of the topic takes this message")
        })
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.parts.tasks.abort();
    }
}

/// A future for one message's receipt. Dropping it discards the receipt, but does not cancel the message. If it was never polled,
/// a failure is logged, and [`Producer::flush`] or [`Producer::close`] returns it.
#[derive(Debug)]
#[must_use = "a message is known to be stored only once its receipt has arrived"]
pub struct Pending {
    ticket: Ticket,
    /// Ends when the receipt is taken, or given up.
    _span: Option<Box<MessageSpan>>,
    /// Takes the ticket if this is dropped before its first poll. None in a transaction, whose commit reports the failure.
    if_unread: Option<Arc<Mutex<DroppedReceipts>>>,
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(dropped) = &self.if_unread {
            dropped.lock().add(self.ticket.copy());
        }
    }
}

impl Future for Pending {
    type Output = Result<Receipt, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.if_unread = None;
        // A loop over receipts that are already there must let other tasks run.
        let budget = ready!(coop::poll_proceed(context));
        let result = ready!(self.ticket.poll(context));
        budget.made_progress();
        Poll::Ready(result)
    }
}

impl Producer {
    /// Queues a message: waits for buffer space, then returns a future for its receipt. Messages from one caller with equal keys
    /// are stored in the order of these calls, also across a split.
    ///
    /// Cancel-safe: if the future is dropped while it waits, the message is not queued.
    ///
    /// # Errors
    /// `MESSAGE_TOO_LARGE` above 5 MiB of key, value, headers and framing; `SEGMENT_NOT_FOUND` if no segment accepts it;
    /// `INVALID_REQUEST` for a keyed message if the topic uses a partitioner from a later version; [`Error::NotSent`] if no buffer
    /// space became free within the message timeout; [`Error::Closed`].
    pub async fn send(&self, message: Message) -> Result<Pending, Error> {
        self.send_as(message.into(), Asks::default(), None, None).await
    }

    /// Like [`Self::send`], for content that a [`Message`] cannot represent: a null value, and repeated or binary headers.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_record(&self, record: Record) -> Result<Pending, Error> {
        self.send_as(record, Asks::default(), None, None).await
    }

    /// A conditional append: like [`Self::send`], but the message is stored only if it gets this offset in its segment. Otherwise
    /// it is refused, and the refusal gives the offset that it would have had. It is sent in a batch of its own.
    ///
    /// Offsets are per segment, so choose the segment with [`Routing::Segment`], or with a fixed key. If a split moves the key
    /// while the message waits, it fails with `LAYOUT_CHANGED`.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_expecting(&self, message: Message, offset: u64) -> Result<Pending, Error> {
        self.send_record_expecting(message.into(), offset).await
    }

    /// Like [`Self::send_expecting`], for content that a [`Message`] cannot represent.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_record_expecting(
        &self,
        record: Record,
        offset: u64,
    ) -> Result<Pending, Error> {
        let asks = Asks { expected_offset: Some(offset), ..Asks::default() };
        self.send_as(record, asks, None, None).await
    }

    /// Like [`Self::send_record`], for an input that can be re-read. `number` is the message's position in that input: increasing
    /// from 1, with gaps allowed. A producer name stores each number once, even across restarts, so a failed load can simply be
    /// repeated with a new producer. A different input needs a different name. The segment is determined by the key, else by the
    /// number, regardless of the routing. After a message fails, this producer stores nothing more in that segment.
    ///
    /// Numbered messages never use a segment that came from a split. If a topic with another partitioner gains segments, this
    /// producer keeps using those that existed at its first number. A load that is repeated after that change is stored again in
    /// full, under the name followed by `~layout` and the layout's epoch.
    ///
    /// # Errors
    /// As [`Self::send`]; `INVALID_REQUEST` without a name, `SEQUENCE_CONFLICT` for a number that is not above those before it.
    pub async fn send_numbered(&self, record: Record, number: u64) -> Result<Pending, Error> {
        if self.0.settings.name.is_none() {
            let words =
                "numbered messages need a producer name: without one they cannot be deduplicated";
            return Err(Error::refused(Reason::InvalidRequest, words));
        }
        // Neighbours without a key go to one segment, where they share batches.
        let run = (number / NUMBERED_RUN).to_le_bytes();
        self.send_at(record, number, key_hash(&run)).await
    }

    /// Whether a new producer would route the messages of [`Self::send_at`] differently.
    pub(crate) fn is_outgrown(&self) -> bool {
        let lanes = self.0.lanes.lock();
        self.0.layout.with(|known| lanes.numbered.is_outgrown(known))
    }

    /// A message with a sequence of its own, placed by its key, else by this hash: it is stored once per name, segment and
    /// sequence, over restarts too (TX8).
    pub(crate) async fn send_at(
        &self,
        record: Record,
        sequence: u64,
        hash: u32,
    ) -> Result<Pending, Error> {
        let asks = Asks { sequence: Some(sequence), ..Asks::default() };
        self.send_as(record, asks, Some(hash), None).await
    }

    /// A message of a transaction.
    pub(crate) async fn send_in(&self, share: Share, record: Record) -> Result<Pending, Error> {
        if self.0.settings.name.is_some() {
            let words =
                "a producer with a name cannot send in a transaction: use one without a name";
            return Err(share.fail(&Error::refused(Reason::InvalidRequest, words)));
        }
        self.send_as(record, Asks::default(), None, Some(share)).await
    }

    /// Sends the open batches without waiting for their linger time.
    pub(crate) fn stop_lingering(&self) {
        self.0.lanes.lock().streams.values().for_each(|lane| lane.stop_lingering());
    }

    pub(crate) fn client_id(&self) -> usize {
        self.0.parts.connections.id()
    }

    /// Whether both are handles to one producer.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// A batch counts its own messages, so only those that reach none are counted here.
    async fn send_as(
        &self,
        record: Record,
        asks: Asks,
        hash: Option<u32>,
        txn: Option<Share>,
    ) -> Result<Pending, Error> {
        let queued = self.queue(record, asks, hash, txn).await;
        queued.inspect_err(|error| self.0.settings.sends.count(1, Some(type_of(error))))
    }

    async fn queue(
        &self,
        mut record: Record,
        asks: Asks,
        hash: Option<u32>,
        txn: Option<Share>,
    ) -> Result<Pending, Error> {
        let inner = &*self.0;
        let mut now = Instant::now();
        let deadline = now + inner.settings.message_timeout;
        let span = self.trace(&mut record).map(Box::new);
        let size = record_len(&record);
        if size > MESSAGE_BYTES_MAX {
            let words = format!(
                "a message has {size} bytes of key, value and headers, at most {MESSAGE_BYTES_MAX} are allowed"
            );
            return Err(Error::refused(Reason::MessageTooLarge, words));
        }
        // The server would refuse its whole batch.
        if record.priority > PRIORITY_MAX {
            let words =
                format!("the priority is {}: expected 0 to {PRIORITY_MAX}", record.priority);
            return Err(Error::refused(Reason::InvalidRequest, words));
        }
        let within = inner.settings.message_timeout;
        let late = |_| Error::NotSent { within, trouble: self.retry_reason() };
        let bytes = (size + MESSAGE_OVERHEAD_BYTES) as u64;
        let permit = match inner.budget.try_acquire(bytes) {
            Some(permit) => permit,
            None => {
                // Boxed, as is the wait below, so that the future of every send stays small.
                let wait = Box::pin(timeout_at(deadline, inner.budget.acquire(bytes)));
                let permit = wait.await.map_err(late)?;
                now = Instant::now();
                permit
            }
        };
        let if_unread = txn.is_none().then(|| Arc::clone(&inner.dropped));
        let mut queued = Queued { asks, record, size, hash: 0, deadline, permit, txn };
        let lane = {
            let mut lanes = inner.lanes.lock();
            let lane = inner
                .layout
                .with(|known| self.lane_of(&mut lanes, known, &mut queued, hash, now))?;
            // Entered under the lock of all lanes, so that the route is still valid.
            if let Some(state) = lane.try_enter() {
                drop(lanes);
                return Ok(Pending {
                    ticket: lane.push(state, queued, now)?,
                    _span: span,
                    if_unread,
                });
            }
            lane
        };
        let wait = Box::pin(timeout_at(deadline, self.push_later(lane, queued)));
        Ok(Pending { ticket: wait.await.map_err(late)??, _span: span, if_unread })
    }

    /// Queues a message once its lane has drained. A split may give its key another lane meanwhile. Cancel-safe.
    async fn push_later(&self, mut lane: Arc<Lane>, queued: Queued) -> Result<Ticket, Error> {
        let inner = &*self.0;
        let by_key =
            inner.settings.by_key && queued.record.key.is_some() && queued.asks.sequence.is_none();
        loop {
            let next = {
                let _turn = lane.await_space().await;
                let mut lanes = inner.lanes.lock();
                if lanes.closed {
                    return Err(Error::Closed);
                }
                let known = inner.layout.get();
                let next = match lanes.by_hash(&known, queued.hash).filter(|_| by_key) {
                    Some(segment) => self.lane_at(&mut lanes, &known, segment),
                    None => Arc::clone(&lane),
                };
                if Arc::ptr_eq(&next, &lane) {
                    return lane.push(lane.lock(), queued, Instant::now());
                }
                next
            };
            lane = next;
        }
    }

    /// Waits until every message queued so far has succeeded or failed. Each message's receipt gives its result.
    ///
    /// # Errors
    /// The first failure, with their number, of the messages whose [`Pending`] was dropped without being polled. Each is reported
    /// once. [`Error::Closed`] if the producer was closed meanwhile.
    pub async fn flush(&self) -> Result<(), Error> {
        self.flush_all(false).await
    }

    /// Stops accepting messages, waits until all are answered, and ends the streams. A message whose `send` was still waiting for
    /// buffer space fails with [`Error::Closed`].
    ///
    /// Cancel-safe: if the future is dropped while it waits, the producer still accepts no more messages, and this can be called
    /// again.
    ///
    /// # Errors
    /// As [`Self::flush`]. The producer is closed all the same.
    pub async fn close(&self) -> Result<(), Error> {
        self.flush_all(true).await
    }

    /// The topic it publishes to.
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        &self.0.topic
    }

    /// The reason why receipts are late: a refusal or a failure that the producer retries. It lasts until that segment's next receipt.
    #[must_use]
    pub fn retry_reason(&self) -> Option<String> {
        self.0.lanes.lock().streams.values().find_map(|lane| lane.lock().trouble.clone())
    }

    async fn flush_all(&self, closes: bool) -> Result<(), Error> {
        loop {
            let (flushes, reroutes): (Vec<_>, _) = {
                let mut lanes = self.0.lanes.lock();
                lanes.closed |= closes;
                let flushes = lanes.streams.values().filter_map(|lane| lane.flush(closes));
                (flushes.collect(), lanes.reroutes)
            };
            for flushed in flushes {
                flushed.await.map_err(|_| Error::Closed)?;
            }
            // Messages that have changed their lanes need another round.
            let lanes = self.0.lanes.lock();
            if lanes.reroutes == reroutes {
                if closes {
                    lanes.streams.values().for_each(|lane| lane.finish());
                }
                drop(lanes);
                return self.0.dropped.lock().take_failure().map_or(Ok(()), Err);
            }
        }
    }

    /// Routes a message, and sets its hash.
    fn lane_of(
        &self,
        lanes: &mut Lanes,
        known: &Known,
        queued: &mut Queued,
        hash: Option<u32>,
        now: Instant,
    ) -> Result<Arc<Lane>, Error> {
        if lanes.closed {
            return Err(Error::Closed);
        }
        let route = lanes.route(known, queued, hash, now)?;
        queued.hash = route.hash;
        if let (Some(name), Some(_)) = (&self.0.settings.name, hash)
            && !lanes.streams.contains_key(&route.segment)
        {
            let name = Some(lanes.numbered.name(name)?);
            let settings = Settings { name, ..self.0.settings.clone() };
            return Ok(self.start(lanes, known, route.segment, settings));
        }
        Ok(self.lane_at(lanes, known, route.segment))
    }

    /// A segment's lane. Its task is started for its first message.
    fn lane_at(&self, lanes: &mut Lanes, known: &Known, segment: u32) -> Arc<Lane> {
        let lane = lanes.streams.get(&segment).cloned();
        lane.unwrap_or_else(|| self.start(lanes, known, segment, self.0.settings.clone()))
    }

    /// Starts the task of a segment.
    fn start(
        &self,
        lanes: &mut Lanes,
        known: &Known,
        segment: u32,
        settings: Settings,
    ) -> Arc<Lane> {
        let inner = &*self.0;
        let placement = settings.by_key.then(|| Placement::new(self, segment, &known.table));
        if settings.by_key {
            lanes.ranges.set(segment, &known.table);
        }
        let batcher = Batcher::new(settings.batching);
        let batcher = batcher.measured(settings.sends.clone(), settings.message_timeout);
        let lane = Arc::new(Lane::new(batcher));
        let stream = SegmentStream::new(
            inner.parts.connections.clone(),
            inner.parts.random.clone(),
            inner.topic.clone(),
            (segment, placement),
            inner.layout.clone(),
            settings,
            Arc::clone(&lane),
        );
        self.0.parts.spawn_stream("producer segment", stream.run());
        lanes.streams.insert(segment, Arc::clone(&lane));
        lane
    }

    /// Adds the message to a trace, and begins its send span if this process exports spans.
    fn trace(&self, record: &mut Record) -> Option<MessageSpan> {
        let inner = &*self.0;
        crate::propagation::inject(record);
        let given = record.text(TraceContext::HEADER);
        let given = given.and_then(|text| TraceContext::parse(text).ok());
        let parent = match given {
            Some(given) => given,
            None if inner.trace_ratio > 0.0 && record.header(TraceContext::HEADER).is_none() => {
                let chance = inner.parts.random.below(1 << 32) as f64 / f64::from(u32::MAX);
                if chance > inner.trace_ratio {
                    return None;
                }
                let root = TraceContext::root(&inner.parts.random, true);
                record.set_header(TraceContext::HEADER, root.to_string());
                root
            }
            None => return None,
        };
        let mut span = MessageSpan::below(&parent, "send", SpanKind::Producer, "send")?;
        span.set("messaging.destination.name", inner.topic.to_string());
        record.set_header(TraceContext::HEADER, span.context().to_string());
        Some(span)
    }
}
