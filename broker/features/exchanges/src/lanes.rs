//! Stores routed messages. A broker has one lane for each queue that it is publishing to, for all its connections.
//!
//! A lane has one batch for each segment in flight, gathers what arrives meanwhile, and repeats a batch until it is answered. Its sequences let the
//! queue's owner store a repeated batch once. So messages keep their order, and a publisher does not notice that a queue moves.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use geminga_core::{Refusal, Session, Topic, extension::PublishQuota};
use geminga_proto::{
    ids::{SegmentId, TopicId},
    index::Schedule,
    key_hash::key_hash,
    reason::Reason,
    records::BATCH_BYTES_MAX as OLDER_BYTES_MAX,
    v1::{Batch, PayloadFormat, RecordBatch, RecordIndex},
};
use geminga_publish::RuleCheck;
use geminga_runtime::{backoff::Backoff, boxed, telemetry::TraceContext};
use geminga_subscriptions::{
    ForwardVerdict, ForwardedKind, MessageForwarder, QueueWriter, inboxes::LANE_BATCH_BYTES_MAX,
};
use prost::Message as _;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::{
    context::{SharedContext, read},
    eviction::until_gone,
    pending::{DelayedCopy, Pending, PendingConfirm, QueueRefusal, RoutingOutcome},
    record::{AmqpMessage, Copies},
    replica::Lease,
    routing::{Delay, DelayTopic},
    spread::ChosenSegments,
    topology::{Destination, Topology},
};

/// A batch of several messages has at most this size.
const BATCH_BYTES_MAX: u64 = 1 << 20;
/// The memory of a message beside its record, and of its place in one lane.
const MESSAGE_BYTES: u64 = 256;
const PLACE_BYTES: u64 = 16;
/// Pause before a topic is looked up again.
const LOOKUP_PAUSE: Duration = Duration::from_secs(1);
/// After this long a message is refused, unless it waits for storage, a move, a rate limit or an inbox's consumer.
const GIVE_UP_AFTER: Duration = Duration::from_secs(300);

/// The connection and the tenant whose memory a message uses until all its queues have answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sender<'a>(pub &'a Session, pub &'a PublishQuota, pub &'a Arc<ChosenSegments>);

/// The queues of a message, its delay in them, and the lease under which it was routed.
pub(crate) struct Routed {
    pub queues: Vec<Arc<Destination>>,
    pub delay: Option<Delay>,
    pub lease: Lease,
}

/// Waits for memory, then puts a message into the lanes of its queues. Cancel-safe.
///
/// # Errors
/// MESSAGE_TOO_LARGE; INVALID_REQUEST for its expiration.
pub(crate) async fn enqueue(
    shared: &SharedContext,
    Sender(session, quota, segments): Sender<'_>,
    message: &AmqpMessage,
    copies: &Copies,
    is_answered: bool,
    Routed { queues, delay, lease }: Routed,
) -> Result<PendingConfirm, Refusal> {
    let (ttl_ms, mut record) = (message.ttl_ms()?, message.record(copies));
    message.forget_publisher(copies, &mut record);
    let trace = record.headers.get(TraceContext::HEADER);
    let trace = trace
        .filter(|trace| TraceContext::parse(trace).is_ok_and(|trace| trace.is_sampled()))
        .cloned();
    // A copy: a slice would keep the frame that it came in.
    let key = record.key.as_deref().map(Bytes::copy_from_slice);
    let (size, limit) = (message.body.len() as u64, shared.core.config().amqp.message_bytes);
    if size > limit {
        let text = format!("message size {size} is larger than max size {limit}");
        return Err(Refusal::new(Reason::MessageTooLarge, text).with("message_bytes_max", limit));
    }
    let encode = |record| Bytes::from(RecordBatch { records: vec![record] }.encode_to_vec());
    let delayed = delay.map(|delay| {
        Box::new(DelayedCopy {
            payload: encode(delay.marked(message).record(copies)),
            due_ms: delay.due_ms(shared.core.handle().now_ms()),
            routed_at: Instant::now(),
            except: delay.except,
        })
    });
    let (payload, payloads) = match &delayed {
        Some(copy) if copy.except.is_empty() => (copy.payload.clone(), 1),
        other => (encode(record), 1 + u64::from(other.is_some())),
    };
    if payload.len() > OLDER_BYTES_MAX {
        shared.services.queues.require_policies().await?;
    }
    let bytes = payloads * payload.len() as u64;
    if queues.is_empty() {
        shared.metrics.count_routed("unroutable", 1);
        let outcome = match lease {
            Lease::Store => RoutingOutcome::Unroutable,
            Lease::Brokers => RoutingOutcome::MaybeUnroutable,
        };
        return Ok(PendingConfirm::new(Err(outcome)));
    }
    let lanes = &shared.lanes;
    let key_bytes = key.as_ref().map_or(0, |key| key.len() as u64);
    let held = bytes + key_bytes + MESSAGE_BYTES + PLACE_BYTES * queues.len() as u64;
    let memory = quota.reserve(session, held).await;
    if delayed.is_some() {
        shared.metrics.delayed.inc();
    }
    let (answer, confirm) = oneshot::channel();
    let pending = Arc::new(Pending {
        payload,
        body_bytes: message.body.len(),
        delayed,
        key,
        segments: Arc::clone(segments),
        priority: message.properties.priority,
        ttl_ms,
        trace,
        since: Instant::now(),
        is_answered,
        queues: queues.len(),
        stored: AtomicUsize::new(0),
        gone: AtomicUsize::new(0),
        refused: OnceLock::new(),
        is_strict: AtomicBool::new(false),
        answer: Some(answer),
        memory,
    });
    for queue in queues {
        let is_new = match lanes.waiting.lock().entry((queue.id, queue.topic.clone())) {
            Entry::Occupied(mut lane) => {
                lane.get_mut().push_back(Arc::clone(&pending));
                false
            }
            Entry::Vacant(lane) => {
                lane.insert(VecDeque::from([Arc::clone(&pending)]));
                true
            }
        };
        if is_new {
            shared.core.spawn("AMQP lane", run(Arc::clone(shared), queue));
        }
    }
    Ok(PendingConfirm::new(Ok(confirm)))
}

async fn run(shared: SharedContext, queue: Arc<Destination>) {
    let (lanes, limits) = (&shared.lanes, &shared.core.config().limits);
    let key = (queue.id, queue.topic.clone());
    let bytes_max = if queue.id.is_some() { BATCH_BYTES_MAX } else { LANE_BATCH_BYTES_MAX };
    loop {
        let messages: Vec<_> = {
            let mut waiting = lanes.waiting.lock();
            let Some(lane) = waiting.get_mut(&key).filter(|lane| !lane.is_empty()) else {
                waiting.remove(&key);
                return;
            };
            let mut bytes = 0;
            let fitting =
                lane.iter().take(limits.batch_records_max as usize).take_while(|message| {
                    bytes += message.payload.len() as u64;
                    bytes <= bytes_max.min(limits.batch_bytes_max)
                });
            let count = fitting.count().max(1);
            lane.drain(..count).collect()
        };
        let keyless = match queue.id.filter(|_| messages.iter().any(|one| one.key.is_some())) {
            Some(topic) => Box::pin(store_by_key(&shared, &queue, topic, messages)).await,
            None => messages,
        };
        Box::pin(store_keyless(&shared, &queue, keyless)).await;
    }
}

/// Stores each message in the segment of its connection.
async fn store_keyless(shared: &SharedContext, queue: &Destination, messages: Vec<Arc<Pending>>) {
    let mut to = Target { queue, segment: None, layout_epoch: 0 };
    if let Some(id) = queue.id {
        let route = shared.core.with_cached_topic(id, |topic| KeylessRoute::of(shared, topic));
        let route = route.unwrap_or(KeylessRoute { topic: id, of_broker: 0, segments: None });
        let segment = messages.first().map_or(0, |first| route.segment_of(shared, first));
        if messages.iter().skip(1).any(|other| route.segment_of(shared, other) != segment) {
            let mut parts = Parts::new();
            for message in messages {
                parts.entry(route.segment_of(shared, &message)).or_default().push(message);
            }
            store_parts(shared, queue, id, 0, parts).await;
            return;
        }
        to.segment = Some(SegmentId { topic: id, segment });
    }
    store_all(shared, to, &messages).await;
}

/// The messages of each segment.
type Parts = BTreeMap<u32, Vec<Arc<Pending>>>;

/// As [`store_all`], in several segments at once.
async fn store_parts(
    shared: &SharedContext,
    queue: &Destination,
    topic: TopicId,
    layout_epoch: u64,
    parts: Parts,
) -> Vec<Arc<Pending>> {
    let mut stores = Vec::with_capacity(parts.len());
    for (&segment, part) in &parts {
        let to = Target { queue, segment: Some(SegmentId { topic, segment }), layout_epoch };
        stores.push(store_all(shared, to, part));
    }
    join_all(stores).await.concat()
}

/// The place that a batch goes to.
#[derive(Clone, Copy)]
struct Target<'a> {
    queue: &'a Destination,
    /// None for an inbox.
    segment: Option<SegmentId>,
    /// The layout that its keys were placed by; 0 if keys do not count.
    layout_epoch: u64,
}

/// Stores each message in the segment of its key. Those that a split refuses are routed again once all have an outcome (SP3).
/// Returns the messages instead if their topic ignores keys.
async fn store_by_key(
    shared: &SharedContext,
    queue: &Destination,
    id: TopicId,
    mut messages: Vec<Arc<Pending>>,
) -> Vec<Arc<Pending>> {
    let mut known = shared.core.cached_topic(id);
    while !messages.is_empty() {
        let Some(topic) = known.take() else {
            match shared.core.topic_by_id(id).await {
                Ok(None) => count_gone(shared, &std::mem::take(&mut messages)),
                Ok(topic) => known = topic,
                Err(_) => {
                    sleep(LOOKUP_PAUSE).await;
                    known = shared.core.cached_topic(id);
                }
            }
            continue;
        };
        // A consumer may pass the header on without meaning a key, and an older topic must take that as before.
        if !topic.kafka.strict_publish {
            break;
        }
        let (keyless, mut parts) = (KeylessRoute::of(shared, &topic), Parts::new());
        for message in messages {
            let segment = match message.key.as_deref() {
                Some(key) => topic.segment_of_key(key),
                None => keyless.segment_of(shared, &message),
            };
            parts.entry(segment).or_default().push(message);
        }
        messages = store_parts(shared, queue, id, topic.layout_epoch, parts).await;
    }
    messages
}

fn count_gone(shared: &SharedContext, messages: &[Arc<Pending>]) {
    for message in messages {
        message.gone.fetch_add(1, Relaxed);
    }
    shared.metrics.count_routed("queue_gone", messages.len() as u64);
}

/// Stores as many of the messages as the queue takes. Returns those that must be routed by a later layout.
async fn store_all(
    shared: &SharedContext,
    to: Target<'_>,
    messages: &[Arc<Pending>],
) -> Vec<Arc<Pending>> {
    let queue = to.queue;
    let metrics = &shared.metrics;
    let first = shared.lanes.next_sequence.fetch_add(messages.len() as u64, Relaxed);
    let mut forwarder = MessageForwarder::new(ForwardedKind::Published, messages);
    while !forwarder.remaining().is_empty() {
        let rest = forwarder.remaining();
        // The others keep their sequences, so an earlier attempt that was stored is still recognized (O9).
        let period = shared.core.present_period();
        let is_stale =
            |message: &Arc<Pending>| message.is_answered && message.since < period.began();
        let fresh = rest.iter().position(is_stale).unwrap_or(rest.len());
        if fresh == 0 {
            metrics.count_routed("refused", 1);
            forwarder.skip(1);
            continue;
        }
        forwarder.limit_batches(fresh);
        let (batch, sequence) = (forwarder.batch(), first + (messages.len() - rest.len()) as u64);
        let attempt = pin!(store(shared, to, batch, sequence));
        let Some(stored) = period.run(attempt).await else { continue };
        let may_return = || shared.replica.has_router_of(&queue.topic);
        let stored =
            stored.map_err(|refusal| (forwarder.on_refusal(&refusal, may_return), refusal));
        let (verdict, refusal) = match stored {
            Ok(()) | Err((ForwardVerdict::AlreadyStored | ForwardVerdict::QueueMissing, _))
                if batch.iter().any(|one| is_late(shared, queue, one))
                    && is_abandoned(shared, queue).await =>
            {
                metrics.count_routed("refused", batch.len() as u64);
                forwarder.skip(batch.len());
                continue;
            }
            Ok(()) | Err((ForwardVerdict::AlreadyStored, _)) => {
                for message in batch {
                    message.stored.fetch_add(1, Relaxed);
                }
                metrics.count_routed("stored", batch.len() as u64);
                forwarder.on_stored();
                continue;
            }
            Err(refused) => refused,
        };
        let refused = match (verdict, refusal.reason) {
            (ForwardVerdict::Halved, _) => continue,
            (ForwardVerdict::QueueMissing, _) => {
                count_gone(shared, rest);
                break;
            }
            (ForwardVerdict::QueueFull, _) => forwarder.overflowing(&refusal, |one| one.body_bytes),
            (_, Reason::BacklogQuota) => rest.len(),
            (ForwardVerdict::MessageRejected, _) => 1,
            (_, Reason::LayoutChanged) if to.layout_epoch != 0 => return rest.to_vec(),
            _ if keeps_trying(&refusal, rest[0].since.elapsed()) => {
                tracing::debug!(topic = %queue.topic, %refusal, "failed to store AMQP messages; will retry");
                sleep(forwarder.next_pause()).await;
                continue;
            }
            _ => {
                tracing::warn!(topic = %queue.topic, messages = rest.len(), %refusal, "gave up storing AMQP messages");
                rest.len()
            }
        };
        // As in RabbitMQ, a length limit is silent. The owner of an exclusive queue hears of its losses itself.
        if let Some(id) = queue.id.filter(|_| verdict != ForwardVerdict::QueueFull) {
            let is_strict = shared.core.with_cached_topic(id, |topic| topic.kafka.strict_publish);
            let is_invalid = refusal.fact(RuleCheck::RULE).is_some();
            let text = format!("{} (queue '{}')", refusal.message, queue.queue);
            let why = || Box::new(QueueRefusal { message: text.clone(), is_invalid });
            for message in &rest[..refused] {
                message.refused.get_or_init(why);
                message.is_strict.fetch_or(is_strict == Some(true), Relaxed);
            }
        }
        shared.core.count_refusal(&refusal);
        metrics.count_routed("refused", refused as u64);
        forwarder.skip(refused);
    }
    Vec::new()
}

/// Whether a message has been on its way to a delay topic for a whole round of the deletion of delay topics, which may then have missed it.
fn is_late(shared: &SharedContext, to: &Destination, message: &Pending) -> bool {
    message.delayed.as_ref().is_some_and(|copy| {
        copy.routed_at.elapsed() >= shared.core.config().limits.subscription_stall
            && to.topic.topic().ends_with(DelayTopic::ENDING)
    })
}

/// Whether the exchange of a delay topic is gone. A late message is then not confirmed, even if the topic has stored it.
#[boxed]
async fn is_abandoned(shared: &SharedContext, to: &Destination) -> bool {
    let look = |topology: &Topology| -> Result<_, Refusal> {
        Ok(topology.exchanges.iter().any(|(name, exchange)| {
            DelayTopic { exchange: name.clone(), id: exchange.stored.id }.short_name() == to.queue
        }))
    };
    let mut backoff = Backoff::from_millis(50, 1_000);
    loop {
        match read(shared, to.topic.namespace(), look).await {
            Err(refusal) if refusal.is_transient() => sleep(backoff.next_pause()).await,
            exists => return !matches!(exists, Ok(true)),
        }
    }
}

/// A publisher without confirms cannot tell which message to send again. So in an outage it is blocked, however long that lasts.
fn keeps_trying(refusal: &Refusal, waited: Duration) -> bool {
    let passes =
        matches!(refusal.reason, Reason::RateLimited | Reason::InboxFull | Reason::StorageQuota);
    refusal.is_transient() || passes || waited < GIVE_UP_AFTER
}

/// Places a topic's messages without a key, so that those of one connection stay in order.
#[derive(Clone, Copy)]
struct KeylessRoute {
    topic: TopicId,
    /// The segment for the connections that have not chosen one.
    of_broker: u32,
    /// The number of segments, if connections choose among them.
    segments: Option<u32>,
}

impl KeylessRoute {
    fn of(shared: &SharedContext, topic: &Topic) -> Self {
        let of_broker =
            key_hash(shared.core.config().id.as_bytes()) % topic.segments_without_splits();
        // An older topic keeps the order between the connections of a broker.
        let spreads = topic.kafka.strict_publish && topic.is_split();
        Self {
            topic: topic.id,
            of_broker,
            segments: spreads.then_some(topic.segments.len() as u32),
        }
    }

    fn segment_of(self, shared: &SharedContext, message: &Pending) -> u32 {
        message
            .segments
            .choose(self.topic, self.segments, &shared.lanes.turns)
            .unwrap_or(self.of_broker)
    }
}

/// One attempt.
async fn store(
    shared: &SharedContext,
    Target { queue, segment, layout_epoch }: Target<'_>,
    messages: &[Arc<Pending>],
    first: u64,
) -> Result<(), Refusal> {
    let lanes = &shared.lanes;
    let bytes: u64 = messages.iter().map(|message| message.payload.len() as u64).sum();
    let _memory = messages[0].memory.reserve_batch(bytes).await;
    let batch = batch_of(queue, messages, first, layout_epoch);
    let (producer, topic) = (lanes.producer.as_str(), &queue.topic);
    let writer = QueueWriter { producer, topic, segment, of_clients: true };
    if segment.is_some() {
        return shared.services.queues.forward(&writer, batch).await;
    }
    tokio::select! {
        biased;
        stored = shared.services.queues.forward(&writer, batch) => stored,
        () = until_gone(shared, topic) => Err(Refusal::new(Reason::InboxGone, "the inbox's broker is gone")),
    }
}

fn batch_of(
    queue: &Destination,
    messages: &[Arc<Pending>],
    first: u64,
    layout_epoch: u64,
) -> Batch {
    let payload: Bytes = match messages {
        [only] => only.copy_for(&queue.topic).0.clone(),
        _ => messages
            .iter()
            .map(|message| &message.copy_for(&queue.topic).0[..])
            .collect::<Vec<_>>()
            .concat()
            .into(),
    };
    let keys =
        || messages.iter().map(|message| message.key.as_deref().filter(|_| layout_epoch != 0));
    let key_hash = keys().map(|key| key.map_or(0, key_hash)).collect();
    let mut index = RecordIndex { key_hash, ..RecordIndex::default() };
    if keys().any(|key| key.is_some()) {
        index.has_key = keys().map(|key| key.is_some()).collect();
    }
    index.set_schedules(messages.iter().map(|message| Schedule {
        deliver_at_ms: message.copy_for(&queue.topic).1,
        priority: queue.priority_of(message.priority),
        ttl_ms: message.ttl_ms,
    }));
    Batch {
        prev_sequence: first - 1,
        lo_sequence: first,
        hi_sequence: first + messages.len() as u64 - 1,
        count: messages.len() as u32,
        format: PayloadFormat::Native.into(),
        uncompressed_size: payload.len() as u32,
        index: Some(index),
        layout_epoch,
        payload,
        traceparent: messages.iter().find_map(|message| message.trace.clone()).unwrap_or_default(),
        ..Batch::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_message_is_given_up_for_the_length_of_an_outage() {
        let goes_on = |reason, waited| keeps_trying(&Refusal::new(reason, "refused"), waited);
        for reason in [Reason::NotEnoughBookies, Reason::DeadlineExceeded, Reason::RateLimited] {
            assert!(goes_on(reason, Duration::MAX), "{reason:?}");
        }
        assert!(goes_on(Reason::ProducerExists, GIVE_UP_AFTER / 2));
        assert!(!goes_on(Reason::ProducerExists, GIVE_UP_AFTER));
    }
}
