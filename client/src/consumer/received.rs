//! A received message, and the ways to settle it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use geminga_proto::{txn::TxnId, v1::SubscriptionType};
use geminga_runtime::telemetry::{MessageSpan, SpanKind, TraceContext};
use tokio::time::Instant;

use super::{
    asked::Ask,
    handover::{Handover, Settling},
    recording::Recording,
    source::{Handed, REASON_BYTES_MAX, shortened},
    suspects::InWork,
    watched::Watched,
    work::SharedWork,
};
use crate::{
    calls::Origin,
    error::Error,
    message::{Message, MessageId, Stored},
    record::{Record, StoredRecord},
};

/// One message, received by a consumer.
///
/// The consumer holds it until it is settled, its lease expires ([`ConsumerBuilder::processing_time_max`]), or the server revokes
/// it. After that, settling it fails with [`Error::NotHeld`]. Dropping it does not settle it: it is redelivered when its lease
/// expires, or when the consumer is closed.
///
/// [`ConsumerBuilder::processing_time_max`]: crate::ConsumerBuilder::processing_time_max
#[derive(Clone, Debug)]
pub struct Received {
    /// The message's segment and offset.
    pub id: MessageId,
    /// The key, which decided its segment.
    pub key: Option<Bytes>,
    /// The payload; empty if it is null ([`Self::record`] distinguishes the two).
    pub value: Bytes,
    /// Application headers: the first text value of each name. [`Self::record`] has all of them.
    pub headers: BTreeMap<String, String>,
    /// Set by the producer; milliseconds since the Unix epoch.
    pub event_time_ms: Option<u64>,
    /// The time at which the server accepted it, in milliseconds since the Unix epoch.
    pub publish_time_ms: u64,
    /// The name of its producer.
    pub producer: Arc<str>,
    /// The number of this delivery attempt, from 1. It rises with each earlier delivery that counted as failed.
    pub attempt: u32,
    record: Record,
    pub(super) settler: Settler,
    /// The end of its time to live, if the server has named one.
    pub(super) expires_at: Option<Instant>,
    /// It may be a poison message, so it shares no batch.
    pub(super) is_alone: bool,
}

/// Messages that have the same one are handled one after the other.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OrderKey {
    Segment(u32),
    Key(Bytes),
    /// A message without an order, by segment and offset. It waits only for the handler of its own earlier delivery.
    Message(u32, u64),
}

impl OrderKey {
    /// None if the message has no order on this type of subscription.
    pub(super) fn of(
        kind: SubscriptionType,
        segment: u32,
        key: impl FnOnce() -> Option<Bytes>,
    ) -> Option<Self> {
        match kind {
            SubscriptionType::Shared => None,
            SubscriptionType::KeyShared => key().map(Self::Key),
            _ => Some(Self::Segment(segment)),
        }
    }

    pub(super) fn is_ordered(&self) -> bool {
        !matches!(self, Self::Message(..))
    }
}

/// The part of a message that settles it.
#[derive(Clone, Debug)]
pub(super) struct Settler {
    offset: u64,
    /// The key of its delivery.
    delivery: u64,
    handover: Arc<Handover>,
    work: Option<InWork>,
    /// None outside a pool.
    watched: Option<Arc<Watched>>,
}

impl Settler {
    pub(super) fn ask(&self, ask: Ask) -> Settling {
        self.hand_over(ask, |ask| self.handover.ask(self.offset, self.delivery, ask))
    }

    /// Settles the message for a pool that has no use for the answer.
    pub(super) fn tell(&self, ask: Ask) {
        self.hand_over(ask, |ask| self.handover.tell(self.offset, self.delivery, ask));
    }

    fn hand_over<T>(&self, ask: Ask, send: impl FnOnce(Ask) -> T) -> T {
        let settles = !matches!(ask, Ask::Extend(_));
        if let Some(watched) = &self.watched {
            watched.on_ask(&ask);
        }
        let sent = send(ask);
        if settles {
            self.end_work();
        }
        sent
    }

    pub(super) fn end_work(&self) {
        if let Some(work) = &self.work {
            work.end();
        }
    }

    /// A copy for the pool, which learns the handler's own settle. The message is in work as long as the handler runs.
    pub(super) fn watch(&mut self) -> Self {
        self.watched = Some(Arc::default());
        let work = self.work.take();
        Self { work, ..self.clone() }
    }

    pub(super) fn watched(&self) -> Option<&Watched> {
        self.watched.as_deref()
    }

    pub(super) fn id(&self) -> MessageId {
        MessageId { segment: self.handover.origin.segment, offset: self.offset }
    }

    /// See [`Handover::losses`].
    pub(super) fn losses(&self) -> u64 {
        self.handover.losses()
    }

    /// False if a worker has lost the message.
    pub(super) fn may_be_held(&self) -> bool {
        let (segment, at) = (self.id().segment, (self.offset, self.delivery));
        self.handover.worker.as_ref().is_none_or(|worker| worker.is_held(segment, at))
    }
}

/// A job that a transaction has accepted. Its followers start or are returned when this is dropped.
#[derive(Debug)]
pub(crate) struct PendingJob {
    worker: Arc<SharedWork>,
    id: MessageId,
    delivery: u64,
    pub(crate) is_committed: bool,
}

impl Drop for PendingJob {
    fn drop(&mut self) {
        self.worker.on_decided(self.id.segment, (self.id.offset, self.delivery), self.is_committed);
    }
}

impl Received {
    pub(super) fn new(handed: Handed, handover: Arc<Handover>) -> Self {
        let Handed { stored, attempt, key: delivery, work, expires_at } = handed;
        let StoredRecord { id, record, publish_time_ms, producer } = stored;
        Self {
            id,
            key: record.key.clone(),
            value: record.value.clone().unwrap_or_default(),
            headers: record.texts(),
            event_time_ms: record.event_time_ms,
            publish_time_ms,
            producer,
            attempt,
            record,
            settler: Settler { offset: id.offset, delivery, handover, work, watched: None },
            expires_at,
            is_alone: false,
        }
    }

    /// The complete message as it was published: whether its value is null, all its headers in order, including repeated and
    /// binary ones, and its delivery time, priority and TTL.
    #[must_use]
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The OpenTelemetry context in which the message was sent, with its baggage. Messages that are sent while it is the current
    /// context continue the trace.
    #[must_use]
    pub fn context(&self) -> opentelemetry::Context {
        crate::propagation::extract(&self.record, None)
    }

    /// Starts the span for processing this message, which ends when it is dropped. Returns `None` if the trace is not sampled or
    /// this process exports no spans.
    #[must_use]
    pub fn process_span(&self) -> Option<MessageSpan> {
        let sent = TraceContext::parse(self.headers.get(TraceContext::HEADER)?).ok()?;
        let mut span = MessageSpan::linked_to(&sent, "process", SpanKind::Consumer, "process")?;
        span.set("messaging.destination.partition.id", i64::from(self.id.segment));
        span.set("messaging.geminga.offset", i64::try_from(self.id.offset).unwrap_or(i64::MAX));
        Some(span)
    }

    /// The message without its delivery state.
    #[must_use]
    pub fn to_stored(&self) -> Stored {
        Stored {
            id: self.id,
            key: self.key.clone(),
            value: self.value.clone(),
            headers: self.headers.clone(),
            event_time_ms: self.event_time_ms,
            publish_time_ms: self.publish_time_ms,
            producer: Arc::clone(&self.producer),
        }
    }

    /// The complete message without its delivery state.
    #[must_use]
    pub fn to_stored_record(&self) -> StoredRecord {
        StoredRecord {
            id: self.id,
            record: self.record.clone(),
            publish_time_ms: self.publish_time_ms,
            producer: Arc::clone(&self.producer),
        }
    }

    /// The same content as a new message to publish, as far as a [`Message`] can represent it. [`Self::record`] has the complete
    /// content.
    #[must_use]
    pub fn to_message(&self) -> Message {
        Message {
            key: self.key.clone(),
            value: self.value.clone(),
            headers: self.headers.clone(),
            event_time_ms: self.event_time_ms,
            ..Message::default()
        }
    }

    /// Acknowledges the message. The settle is sent at once, and the future resolves when it is durable. If the future is not
    /// polled, the server may need up to a second longer for that.
    pub fn accept(&self) -> Settling {
        self.ask(Ask::Accept)
    }

    /// Acknowledges this message and all earlier ones in its segment (exclusive and failover subscriptions).
    pub fn accept_up_to(&self) -> Settling {
        self.ask(Ask::AcceptUpTo)
    }

    /// Reports that processing failed (a nack). The message is redelivered after the subscription's backoff. Counts as an attempt;
    /// after the last allowed attempt the message goes to the dead-letter topic.
    pub fn release(&self) -> Settling {
        self.ask(Ask::Release { delay_ms: None, counts: true, reason: None })
    }

    /// Reports that processing failed. The message is redelivered no earlier than `delay` from now. Counts as an attempt.
    pub fn release_after(&self, delay: Duration) -> Settling {
        self.ask(Ask::Release { delay_ms: Some(as_millis(delay)), counts: true, reason: None })
    }

    /// Reports that processing failed, with a reason such as an error's text. The message is redelivered after `delay` or the
    /// subscription's backoff. Counts as an attempt; after the last one, the dead letter carries the reason's first 256 bytes.
    pub fn release_with(&self, reason: impl Into<String>, delay: Option<Duration>) -> Settling {
        let reason = Some(shortened(reason.into()).into());
        self.ask(Ask::Release { delay_ms: delay.map(as_millis), counts: true, reason })
    }

    /// Returns a message that cannot be processed now through no fault of its own. It is redelivered to any consumer after `delay`
    /// (zero: at once), without counting as an attempt.
    pub fn give_back(&self, delay: Duration) -> Settling {
        let delay_ms = (!delay.is_zero()).then(|| as_millis(delay));
        self.ask(Ask::Release { delay_ms, counts: false, reason: None })
    }

    /// Sends the message to the dead-letter topic now, with a `reason` of at most 256 bytes, because it can never be processed.
    pub fn reject(&self, reason: impl Into<String>) -> Settling {
        let reason = reason.into();
        if reason.len() > REASON_BYTES_MAX {
            let words = format!(
                "a reason has {} bytes, at most {REASON_BYTES_MAX} are allowed",
                reason.len()
            );
            return Settling::failed(Error::refused(crate::Reason::InvalidRequest, words));
        }
        self.ask(Ask::Reject(reason.into()))
    }

    /// Extends the lease to this long from now; zero means the subscription's lease. In a handler of a pool, the processing time
    /// begins again too. Exclusive and failover subscriptions have no leases.
    pub fn extend(&self, time: Duration) -> Settling {
        self.ask(Ask::Extend(as_millis(time)))
    }

    /// Sends the reply to a [request](crate::Client::request). Returns false if nobody waits for it any more. The message is not
    /// settled by this.
    ///
    /// # Errors
    /// `INVALID_REQUEST` if the message is not a request. The server refused, or did not answer within the open timeout.
    pub async fn reply(&self, reply: impl Into<Record>) -> Result<bool, Error> {
        if let Some(recording) = self.recording() {
            recording.replies.lock().push(reply.into());
            return Ok(true);
        }
        let replier = self.settler.handover.replier.as_ref().ok_or(Error::Closed)?;
        replier.reply(&self.origin().topic, &self.record, reply.into()).await
    }

    /// None unless the message was made for a test.
    pub(crate) fn recording(&self) -> Option<&Recording> {
        self.settler.handover.recording.as_deref()
    }

    pub(crate) fn accept_in(&self, txn: TxnId) -> Settling {
        self.ask(Ask::AcceptIn(txn))
    }

    /// None unless a worker has received the message.
    pub(crate) fn pending_job(&self) -> Option<PendingJob> {
        let (worker, delivery) = (self.settler.handover.worker.clone()?, self.settler.delivery);
        Some(PendingJob { worker, id: self.settler.id(), delivery, is_committed: false })
    }

    /// None unless a pool's handler has received the message.
    pub(crate) fn watched(&self) -> Option<Arc<Watched>> {
        self.settler.watched.clone()
    }

    pub(super) fn order_key(&self, kind: SubscriptionType) -> Option<OrderKey> {
        OrderKey::of(kind, self.id.segment, || self.key.clone())
    }

    pub(crate) fn origin(&self) -> &Origin {
        &self.settler.handover.origin
    }

    pub(crate) fn client_id(&self) -> usize {
        self.settler.handover.client_id
    }

    fn ask(&self, ask: Ask) -> Settling {
        self.settler.ask(ask)
    }
}

/// Whole milliseconds, rounded up: a pause is never cut short.
pub(crate) fn as_millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
