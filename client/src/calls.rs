//! Unary calls: pull, peek, seek, explain. The configured server forwards them to the owner. Retryable refusals are retried until the
//! client's open timeout.

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use geminga_proto::{
    names::{ConsumerName, SubscriptionName, TopicName},
    reason::Reason,
    txn::TxnId,
    v1::{
        self, Accept, Delivery, ExplainRequest, Extend, OffsetRange, PeekRequest, PullRequest,
        Reject, Release, SeekRequest, Settle, SettleRequest, settle::Verb,
        subscriber_client::SubscriberClient,
    },
};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Request, Response, Status};

use crate::{
    backoff::Backoff,
    builder::Parts,
    connection::{Channel, Connections},
    consumer::{Batch, Position, REASON_BYTES_MAX, ranges_of, reason_of, shortened},
    damage::Damage,
    error::{Error, LastRefusal},
    message::{Stored, topic_name},
    metrics::{Operation, type_of},
    record::{Record, StoredRecord},
    request::Replier,
};

/// Longest that a pull waits at the server.
const PULL_WAIT_MAX: Duration = Duration::from_secs(30);

/// Calls the subscriber service, retrying until the answer is final.
///
/// Only for idempotent calls: a call with an unknown outcome is retried.
async fn call<T, F>(
    parts: &Parts,
    timeout: Duration,
    make: impl Fn(SubscriberClient<Channel>, Duration) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    call_until(parts, timeout, |_| false, make).await
}

/// As [`call`], but a refusal that `is_final` ends it too.
async fn call_until<T, F>(
    parts: &Parts,
    timeout: Duration,
    is_final: fn(&Error) -> bool,
    make: impl Fn(SubscriberClient<Channel>, Duration) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    call_on(parts, Connections::subscriber_call, timeout, is_final, make).await
}

/// As [`call_until`], on any service.
pub(crate) async fn call_on<S, T, F>(
    parts: &Parts,
    service: fn(&Connections) -> S,
    timeout: Duration,
    is_final: fn(&Error) -> bool,
    make: impl Fn(S, Duration) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let deadline = Instant::now() + timeout;
    let mut backoff = Backoff::new(parts.random.clone());
    let mut refusal = LastRefusal::default();
    loop {
        let client = service(&parts.connections);
        let left = deadline.saturating_duration_since(Instant::now());
        let error = match timeout_at(deadline, make(client, left)).await {
            Ok(Ok(answer)) => return Ok(answer.into_inner()),
            Ok(Err(status)) => parts.connections.error(status),
            Err(_) => Error::Unavailable("the server did not answer in time".into()),
        };
        let error = refusal.explain(error);
        let pause = backoff.pause(error.retry_after());
        let is_hopeless = is_final(&error) || parts.connections.is_hopeless(&error);
        if is_hopeless || Instant::now() + pause >= deadline {
            return Err(error);
        }
        sleep(pause).await;
    }
}

pub(crate) fn timed<T>(message: T, limit: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(limit);
    request
}

/// A subscription's position in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The segment.
    pub segment: u32,
    /// The first offset that is not settled.
    pub mark_delete_next: u64,
}

/// The result of a peek.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peeked {
    /// In the order of their offsets.
    pub messages: Vec<Stored>,
    /// The oldest offset kept.
    pub first_offset: u64,
    /// The offset that the next message will have.
    pub next_offset: u64,
}

/// The result of a peek, with null values and all headers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeekedRecords {
    /// In the order of their offsets.
    pub messages: Vec<StoredRecord>,
    /// Those that cannot be decoded, in the same order.
    pub damaged: Vec<Damage>,
    /// The oldest offset kept.
    pub first_offset: u64,
    /// The offset that the next message will have.
    pub next_offset: u64,
    /// The first offset of the oldest open transaction, else the next offset. Nothing from there on is returned.
    pub stable_offset: u64,
}

pub(crate) async fn peek(
    parts: &Parts,
    topic: &str,
    segment: u32,
    from: Position,
    messages_max: u32,
) -> Result<PeekedRecords, Error> {
    let mut request = PeekRequest {
        topic: topic_name(topic)?.to_string(),
        segment,
        from: Some(from.on_the_wire()),
        messages_max,
        ..PeekRequest::default()
    };
    let mut skipped_to = 0;
    let answer = loop {
        let answer = call(parts, parts.open_timeout, |mut client, limit| {
            let request = timed(request.clone(), limit);
            async move { client.peek(request).await }
        })
        .await?;
        // A long run of aborted messages takes several calls.
        let resume = answer.resume_offset();
        if !answer.deliveries.is_empty() || resume <= skipped_to || resume >= answer.stable_offset()
        {
            break answer;
        }
        (skipped_to, request.from) = (resume, Some(Position::Offset(resume).on_the_wire()));
    };
    let (mut messages, mut damaged) = (Vec::new(), Vec::new());
    for delivery in answer.deliveries {
        for read in decode(delivery, segment)? {
            match read {
                Ok(message) => messages.push(message),
                Err(damage) => damaged.push(damage),
            }
        }
    }
    let (first_offset, next_offset) = (answer.first_offset, answer.next_offset);
    let stable_offset = answer.stable_offset.unwrap_or(next_offset);
    Ok(PeekedRecords { messages, damaged, first_offset, next_offset, stable_offset })
}

/// The messages of a batch that the server hands out, one by one.
fn decode(
    delivery: Delivery,
    segment: u32,
) -> Result<impl Iterator<Item = Result<StoredRecord, Damage>>, Error> {
    let ranges = ranges_of(&delivery).ok_or_else(|| {
        Error::Damaged("a delivery names offsets outside its batch, or none".into())
    })?;
    let mut batch = Batch::open(delivery, ranges);
    Ok(std::iter::from_fn(move || batch.next(segment)))
}

pub(crate) async fn seek(
    parts: &Parts,
    topic: &str,
    subscription: &str,
    segment: Option<u32>,
    to: Position,
) -> Result<Vec<Place>, Error> {
    let request = SeekRequest {
        topic: topic_name(topic)?.to_string(),
        segment,
        subscription: SubscriptionName::parse(subscription)?.to_string(),
        to: Some(to.on_the_wire()),
    };
    // A retry would move a running Kafka group just when its member restarts.
    let has_members = |error: &Error| error.reason() == Some(Reason::ConsumerExists);
    let answer = call_until(parts, parts.open_timeout, has_members, |mut client, limit| {
        let request = timed(request.clone(), limit);
        async move { client.seek(request).await }
    })
    .await?;
    let place = |place: v1::seek_response::Place| Place {
        segment: place.segment,
        mark_delete_next: place.mark_delete_next,
    };
    Ok(answer.segments.into_iter().map(place).collect())
}

pub(crate) async fn explain(
    parts: &Parts,
    topic: &str,
    subscription: &str,
    segment: Option<u32>,
) -> Result<Vec<v1::SegmentExplained>, Error> {
    let request = ExplainRequest {
        topic: topic_name(topic)?.to_string(),
        subscription: SubscriptionName::parse(subscription)?.to_string(),
        segment,
    };
    let answer = call(parts, parts.open_timeout, |mut client, limit| {
        let request = timed(request.clone(), limit);
        async move { client.explain(request).await }
    })
    .await?;
    Ok(answer.segments)
}

/// A pull, which fetches messages in one call without a stream.
#[derive(Clone, Debug)]
pub struct PullBuilder {
    parts: Parts,
    topic: String,
    subscription: String,
    name: Option<String>,
    segment: Option<u32>,
    messages_max: u32,
    bytes_max: u64,
    wait: Duration,
    lease: Duration,
}

impl PullBuilder {
    pub(crate) fn new(parts: Parts, topic: String, subscription: String) -> Self {
        Self {
            parts,
            topic,
            subscription,
            name: None,
            segment: None,
            messages_max: 0,
            bytes_max: 0,
            wait: Duration::ZERO,
            lease: Duration::ZERO,
        }
    }

    /// Makes calls with this name one consumer, as `sub explain` shows it. By default each call is a consumer of its own.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Pulls only from this segment. Default: the server chooses one that has messages.
    #[must_use]
    pub fn segment(mut self, segment: u32) -> Self {
        self.segment = Some(segment);
        self
    }

    /// The maximum number of messages. Default 100.
    #[must_use]
    pub fn messages_max(mut self, messages: u32) -> Self {
        self.messages_max = messages;
        self
    }

    /// The maximum number of bytes; a single batch may exceed it. Default 1 MiB.
    #[must_use]
    pub fn bytes_max(mut self, bytes: u64) -> Self {
        self.bytes_max = bytes;
        self
    }

    /// The time to wait for the first message, at most 30 s. Default: no wait.
    #[must_use]
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait.min(PULL_WAIT_MAX);
        self
    }

    /// The time for which the caller holds the messages. Default: the subscription's lease.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Sends the pull. The result is empty if no message arrived in time.
    ///
    /// Messages that cannot be decoded are rejected, and go to the dead-letter topic.
    ///
    /// Not cancel-safe: messages that were leased to a dropped call are redelivered when their lease expires.
    ///
    /// # Errors
    /// The server refused or did not answer. Any messages that it had leased are redelivered when their lease expires.
    pub async fn send(self) -> Result<Vec<Pulled>, Error> {
        let topic = topic_name(&self.topic)?;
        let subscription = SubscriptionName::parse(&self.subscription)?;
        let name = self.name.as_deref().map(ConsumerName::parse).transpose()?;
        let request = PullRequest {
            topic: topic.to_string(),
            segment: self.segment,
            subscription: subscription.to_string(),
            consumer_name: name.map(|name| name.to_string()).unwrap_or_default(),
            messages_max: self.messages_max,
            bytes_max: self.bytes_max,
            wait_ms: self.wait.as_millis() as u64, // at most 30 s
            lease_ms: u64::try_from(self.lease.as_millis()).unwrap_or(u64::MAX),
            expiry_counts: false,
        };
        let (receives, since) =
            (Operation::receive(&request.topic, &request.subscription), Instant::now());
        let answer = call(&self.parts, self.parts.open_timeout + self.wait, |mut client, limit| {
            let request = timed(request.clone(), limit);
            async move { client.pull(request).await }
        })
        .await;
        receives.time(since, answer.as_ref().err().map(type_of));
        let answer = answer?;
        let from =
            Arc::new(Pull { parts: self.parts, topic, subscription, segment: answer.segment });
        let mut pulled = Vec::new();
        for delivery in answer.deliveries {
            let (attempt, handle) = (delivery.attempt.max(1), delivery.handle.clone());
            for read in decode(delivery, answer.segment)? {
                let handle = handle.clone();
                match read {
                    Ok(stored) => {
                        let (message, record) = (stored.to_stored(), stored.record);
                        let from = Arc::clone(&from);
                        pulled.push(Pulled { message, attempt, record, handle, from });
                    }
                    Err(damage) => from.reject(damage, handle).await,
                }
            }
        }
        receives.count(pulled.len(), None);
        Ok(pulled)
    }
}

/// The subscription that pulled messages come from and are settled with.
#[derive(Debug)]
struct Pull {
    parts: Parts,
    topic: TopicName,
    subscription: SubscriptionName,
    segment: u32,
}

/// A subscription on one segment.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub(crate) topic: String,
    pub(crate) subscription: String,
    pub(crate) segment: u32,
}

impl Origin {
    /// Tells the subscription why a transaction is about to abort, and whether it accepted only one message. Best effort.
    pub(crate) async fn report_abort(
        self,
        parts: &Parts,
        txn: TxnId,
        reason: String,
        counts: bool,
    ) {
        let Self { topic, subscription, segment } = self;
        let ranges = vec![OffsetRange { first: 0, last: 0 }];
        let release = Release {
            ranges,
            handle: Bytes::new(),
            delay_ms: None,
            counts,
            reason,
            backs_off: false,
            to_back: false,
        };
        let (verb, txn) = (Some(Verb::Release(release)), txn.to_string());
        let settle = Some(Settle { token: 0, unawaited: false, verb, txn });
        let request = SettleRequest { topic, segment, subscription, settle };
        let reported = call(parts, Duration::from_secs(1), |mut client, limit| {
            let request = timed(request.clone(), limit);
            async move { client.settle(request).await }
        });
        if let Err(error) = reported.await {
            tracing::debug!(%error, "an abort was not reported");
        }
    }
}

impl Pull {
    /// Rejects messages that cannot be decoded, so that they are dead-lettered. If that fails, they are redelivered and rejected
    /// again.
    async fn reject(&self, damage: Damage, handle: Bytes) {
        tracing::warn!(%damage, "messages that cannot be decoded are rejected");
        let reason = reason_of(&damage);
        let ranges = vec![OffsetRange { first: damage.first, last: damage.last }];
        if let Err(error) = self.settle(Verb::Reject(Reject { ranges, handle, reason })).await {
            tracing::debug!(%error, "a reject failed");
        }
    }

    async fn settle(&self, verb: Verb) -> Result<(), Error> {
        self.settle_in(String::new(), verb).await
    }

    async fn settle_in(&self, txn: String, verb: Verb) -> Result<(), Error> {
        let Self { parts, topic, subscription, segment } = self;
        let request = SettleRequest {
            topic: topic.to_string(),
            segment: *segment,
            subscription: subscription.to_string(),
            settle: Some(Settle { token: 0, unawaited: false, verb: Some(verb), txn }),
        };
        let since = Instant::now();
        let answer = call(parts, parts.open_timeout, |mut client, limit| {
            let request = timed(request.clone(), limit);
            async move { client.settle(request).await }
        })
        .await;
        let failure = answer.as_ref().err().map(type_of);
        Operation::settle(&request.topic, &request.subscription).time(since, failure);
        match answer {
            Ok(_) => Ok(()),
            Err(error) if error.reason() == Some(Reason::InvalidHandle) => Err(Error::not_held()),
            Err(error) => Err(error),
        }
    }
}

/// A pulled message. The caller holds it until it is settled or its lease expires. The lease is not extended automatically.
#[derive(Clone, Debug)]
pub struct Pulled {
    /// The message.
    pub message: Stored,
    /// The number of this delivery, from 1.
    pub attempt: u32,
    record: Record,
    handle: Bytes,
    from: Arc<Pull>,
}

impl Pulled {
    /// The complete message, like [`Received::record`].
    ///
    /// [`Received::record`]: crate::Received::record
    #[must_use]
    pub fn record(&self) -> &Record {
        &self.record
    }
}

/// # Errors
/// [`Error::NotHeld`] if the caller no longer holds the message. Also fails if the server refused or did not answer.
impl Pulled {
    /// Acknowledges the message, so that it is not redelivered.
    pub async fn accept(&self) -> Result<(), Error> {
        let (ranges, handle) = self.place();
        self.from.settle(Verb::Accept(Accept { ranges, handle })).await
    }

    /// Reports that processing failed (a nack). The message is redelivered after `delay` or the subscription's backoff. Counts as
    /// an attempt.
    pub async fn release(&self, delay: Option<Duration>) -> Result<(), Error> {
        self.release_with("", delay).await
    }

    /// As [`Self::release`]; after the last attempt the dead letter carries the first 256 bytes of `reason`.
    pub async fn release_with(
        &self,
        reason: impl Into<String>,
        delay: Option<Duration>,
    ) -> Result<(), Error> {
        let reason = shortened(reason.into());
        let (ranges, handle) = self.place();
        let delay_ms = delay.map(|delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
        let release = Release {
            ranges,
            handle,
            delay_ms,
            counts: true,
            reason,
            backs_off: false,
            to_back: false,
        };
        self.from.settle(Verb::Release(release)).await
    }

    /// Sends the message to the dead-letter topic now, because it can never be processed.
    pub async fn reject(&self, reason: &str) -> Result<(), Error> {
        if reason.len() > REASON_BYTES_MAX {
            let words = format!(
                "a reason has {} bytes, at most {REASON_BYTES_MAX} are allowed",
                reason.len()
            );
            return Err(Error::refused(Reason::InvalidRequest, words));
        }
        let (ranges, handle) = self.place();
        self.from.settle(Verb::Reject(Reject { ranges, handle, reason: reason.to_owned() })).await
    }

    /// Extends the lease to this long from now; zero means the subscription's lease.
    pub async fn extend(&self, time: Duration) -> Result<(), Error> {
        let (ranges, handle) = self.place();
        let lease_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.from.settle(Verb::Extend(Extend { ranges, handle, lease_ms })).await
    }

    /// Sends the reply to a request, like [`Received::reply`](crate::Received::reply).
    pub async fn reply(&self, reply: impl Into<Record>) -> Result<bool, Error> {
        let (replier, topic) = (Replier::of(&self.from.parts), self.from.topic.to_string());
        replier.reply(&topic, &self.record, reply.into()).await
    }

    pub(crate) async fn accept_in(&self, txn: TxnId) -> Result<(), Error> {
        let (ranges, handle) = self.place();
        self.from.settle_in(txn.to_string(), Verb::Accept(Accept { ranges, handle })).await
    }

    pub(crate) fn client_id(&self) -> usize {
        self.from.parts.connections.id()
    }

    pub(crate) fn origin(&self) -> Origin {
        let Pull { topic, subscription, segment, .. } = &*self.from;
        Origin {
            topic: topic.to_string(),
            subscription: subscription.to_string(),
            segment: *segment,
        }
    }

    fn place(&self) -> (Vec<OffsetRange>, Bytes) {
        let offset = self.message.id.offset;
        (vec![OffsetRange { first: offset, last: offset }], self.handle.clone())
    }
}
