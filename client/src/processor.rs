//! Consume, transform, publish: each input's outputs are stored exactly once (TX8).
//!
//! ```text
//! input segment 3: offset 41 -> f -> output 0, output 1      sequence = offset * 2^14 + index + 1, which rises
//!    outputs: named producer "<subscription>~<id of the input topic>~3", to segments that depend on the input only
//!    all stored -> accept up to 41                            a crash in between: 41 comes again, its outputs are known
//! ```
//! The guarantee: each output of an accepted input is in the output topic exactly once, despite crashes, failovers and retries. It
//! holds under these conditions:
//! - The subscription is exclusive or failover, and only processors with one output topic use it.
//! - The function gives the same outputs for the same input, in the same order, at most [`OUTPUTS_MAX`].
//! - An output's segment is determined by its key, or by its input's key or position. When the output topic gains segments, a run
//!   finishes its pending work and restarts. An input that is redelivered across such a change, for example after a crash, may have
//!   duplicate outputs.
//! - Two jobs with the same input and output topics use different subscription names, or different
//!   [`ProcessorBuilder::producer_name`]s. Different inputs never collide, even if a topic is deleted and recreated.
//! - Readers of the output topic see an output as soon as it is stored, before its input is accepted.

use std::{collections::BTreeMap, future::Future, time::Duration};

use futures::{FutureExt, StreamExt, TryFutureExt, future::BoxFuture, stream::FuturesOrdered};
use geminga_proto::{
    names::{ConsumerName, ProducerName, SubscriptionName, TopicName},
    outputs::{self, OUTPUTS_MAX, producer_name, sequence},
    reason::{Reason, Retry},
    v1::{Held, HeldBy, SubscriptionSettings, SubscriptionType},
};
use opentelemetry::trace::FutureExt as _;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    backoff::Backoff,
    builder::Client,
    consumer::{Consumer, Received, Start},
    error::Error,
    message::{Message, MessageId, topic_name},
    producer::{Pending, Producer},
    record::Record,
};

/// The limit on inputs whose outputs are in flight; the producer's budget bounds their bytes.
const INPUTS_IN_FLIGHT_MAX: usize = 1_000;
/// The credit for inputs. It is small, because only this instance can process prefetched inputs.
const WINDOW: (u64, u64) = (2_000, 8 << 20);

/// The number of times that a run reconnects after a consumer with its own name replaced it. An open from an earlier run of this
/// instance may reach the server late. If another instance has the same name by mistake, one of the two ends.
const REPLACED_MAX: u32 = 3;

/// The hash that routes an output without a key: of its input's key, else of its input's position.
fn hash(input: &Received) -> u32 {
    outputs::hash(input.key.as_deref(), input.id.segment, input.id.offset)
}

/// Settings of a processor.
#[derive(Clone, Debug)]
pub struct ProcessorBuilder {
    client: Client,
    input: String,
    subscription: String,
    output: String,
    name: Option<String>,
    producer_name: Option<String>,
    create_at: Option<Start>,
    stop: CancellationToken,
}

/// A processor's totals at the end of its run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Processed {
    /// Inputs accepted, each with all its outputs stored.
    pub inputs: u64,
    /// Outputs stored, or found to be stored before.
    pub outputs: u64,
    /// The number of restarts after a broken stream, a takeover by another instance, or new segments in the output topic.
    pub restarts: u64,
}

impl ProcessorBuilder {
    pub(crate) fn new(client: Client, input: String, subscription: String, output: String) -> Self {
        Self {
            client,
            input,
            subscription,
            output,
            name: None,
            producer_name: None,
            create_at: None,
            stop: CancellationToken::new(),
        }
    }

    /// A name for this instance's consumer; by default a random one. A failover subscription assigns the input segments to
    /// instances by these names.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// The prefix of the producer names. It is followed by `~`, the input topic's id, `~` and the input segment. All instances of a
    /// job must use the same prefix, and no other job with these topics may use it. Default: the subscription's name.
    #[must_use]
    pub fn producer_name(mut self, name: impl Into<String>) -> Self {
        self.producer_name = Some(name.into());
        self
    }

    /// Creates a failover subscription at this position if it is missing.
    #[must_use]
    pub fn start(mut self, start: Start) -> Self {
        self.create_at = Some(start);
        self
    }

    /// Ends the run when the token is cancelled, after finishing the work in flight.
    #[must_use]
    pub fn stop(mut self, stop: CancellationToken) -> Self {
        self.stop = stop;
        self
    }

    /// Runs until it is stopped. `transform` returns the outputs of an input. It is called again for the same input after a broken
    /// stream, a takeover or a crash, and must then return the same outputs.
    ///
    /// A null input has an empty [`Received::value`], so its empty outputs are stored as null: a tombstone stays one.
    ///
    /// Cancel-safe: if the future is dropped, unaccepted inputs are redelivered, and stored outputs are deduplicated.
    ///
    /// # Errors
    /// An error from `transform` ends the run, and its input is redelivered in the next run. Also fails for an invalid name, a
    /// missing topic, a shared subscription, or more outputs than [`OUTPUTS_MAX`].
    pub async fn run<F, R>(self, mut transform: F) -> Result<Processed, Error>
    where
        F: FnMut(Received) -> R,
        R: Future<Output = Result<Vec<Message>, Error>>,
    {
        self.run_records(|input| {
            let is_null = input.record().value.is_none();
            let whole = move |output: Message| {
                let mut record = Record::from(output);
                record.value.take_if(|value| is_null && value.is_empty());
                record
            };
            transform(input).map_ok(move |outputs| outputs.into_iter().map(whole).collect())
        })
        .await
    }

    /// Like [`Self::run`], for outputs that a [`Message`] cannot represent: null values, and repeated or binary headers.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub async fn run_records<F, R>(self, mut transform: F) -> Result<Processed, Error>
    where
        F: FnMut(Received) -> R,
        R: Future<Output = Result<Vec<Record>, Error>>,
    {
        let input = topic_name(&self.input)?;
        let output = topic_name(&self.output)?;
        let subscription = SubscriptionName::parse(&self.subscription)?;
        let prefix = self.producer_name.clone().unwrap_or_else(|| subscription.to_string());
        ProducerName::parse(&producer_name(&prefix, u64::MAX, u32::MAX))?;
        let random = self.client.random();
        let name = match &self.name {
            Some(name) => ConsumerName::parse(name)?,
            None => ConsumerName::parse(&format!("processor-{:016x}", random.u64()))?,
        };
        let mut backoff = Backoff::new(random);
        let (mut done, mut replaced) = (Processed::default(), 0);
        loop {
            let mut run = Run {
                builder: &self,
                output: &output,
                prefix: &prefix,
                input_id: 0,
                producers: BTreeMap::new(),
                last: BTreeMap::new(),
                done: &mut done,
            };
            let before = run.done.inputs;
            let error = match run.begin(&input, &subscription, &name).await {
                Ok(consumer) => match run.process(consumer, &mut transform).await {
                    Ok(()) => return Ok(done),
                    Err(End::ByTransform(error)) => return Err(error),
                    Err(End::Broken(error)) => error,
                },
                Err(error) => error,
            };
            let is_replaced = error.reason() == Some(Reason::ConsumerReplaced);
            replaced += u32::from(is_replaced);
            if !(begins_again(&error) || is_replaced && replaced <= REPLACED_MAX) {
                return Err(error);
            }
            if done.inputs > before {
                backoff.reset();
            }
            done.restarts += 1;
            tracing::debug!(topic = %input, %subscription, %error, "processor begins again");
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return Ok(done),
                () = sleep(backoff.pause(error.retry_after())) => {}
            }
        }
    }
}

/// After a broken stream, a takeover or an out-of-order input, reading restarts from the last accepted input.
fn begins_again(error: &Error) -> bool {
    match error {
        Error::NotHeld(_) | Error::Indeterminate(_) => true,
        _ => {
            matches!(error.reason(), Some(Reason::ProducerFenced)) || error.retry() != Retry::Never
        }
    }
}

enum End {
    Broken(Error),
    ByTransform(Error),
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        Self::Broken(error)
    }
}

/// One run of a processor: a consumer, and a producer for each segment from which it got input.
struct Run<'a> {
    builder: &'a ProcessorBuilder,
    output: &'a TopicName,
    prefix: &'a str,
    /// The topic that it reads, which may not be the only one that ever had its name.
    input_id: u64,
    producers: BTreeMap<u32, Producer>,
    /// The last input of each segment.
    last: BTreeMap<u32, u64>,
    done: &'a mut Processed,
}

impl Run<'_> {
    async fn begin(
        &mut self,
        input: &TopicName,
        subscription: &SubscriptionName,
        name: &ConsumerName,
    ) -> Result<Consumer, Error> {
        let missing = |error: &Error| {
            let reason = error.reason();
            matches!(reason, Some(Reason::SubscriptionNotFound | Reason::TopicNotFound))
        };
        let consumer = || {
            let client = &self.builder.client;
            let consumer = client.consumer(input.to_string(), subscription.to_string());
            consumer.name(name.to_string()).window(WINDOW.0, WINDOW.1)
        };
        let opened = match (consumer().build().await, self.builder.create_at) {
            (Err(error), Some(start)) if missing(&error) => {
                let r#type = SubscriptionType::Failover.into();
                let settings = SubscriptionSettings { r#type, ..Default::default() };
                consumer().create_topic(true).start(start).settings(settings).build().await?
            }
            (opened, _) => opened?,
        };
        self.input_id = opened.topic_id();
        let kind = opened.settings().r#type();
        if matches!(kind, SubscriptionType::Shared | SubscriptionType::KeyShared) {
            let words =
                "exactly once needs inputs in their order: an exclusive or failover subscription";
            return Err(Error::refused(Reason::InvalidRequest, words));
        }
        Ok(opened)
    }

    async fn process<F, R>(&mut self, mut consumer: Consumer, transform: &mut F) -> Result<(), End>
    where
        F: FnMut(Received) -> R,
        R: Future<Output = Result<Vec<Record>, Error>>,
    {
        let mut in_flight: FuturesOrdered<BoxFuture<'static, Stored>> = FuturesOrdered::new();
        let stop = self.builder.stop.clone();
        let ended = loop {
            let capacity = in_flight.len() < INPUTS_IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                Some(stored) = in_flight.next(), if !in_flight.is_empty() => {
                    match stored {
                        Ok((id, outputs)) => self.accept(&consumer, id, outputs),
                        Err(error) => {
                            // No later input is accepted, since that would accept this one too.
                            in_flight = FuturesOrdered::new();
                            break Err(End::Broken(error));
                        }
                    }
                }
                () = stop.cancelled() => break Ok(()),
                input = consumer.next(), if capacity => match input {
                    None => break Ok(()),
                    Some(Err(error)) => break Err(End::Broken(error)),
                    Some(Ok(_)) if consumer.topic_id() != self.input_id => {
                        let words = "the input topic was deleted and created again";
                        break Err(End::Broken(Error::Indeterminate(words.into())));
                    }
                    Some(Ok(input)) => {
                        if let Err(end) = self.check_order(&consumer, input.id).await {
                            break Err(end);
                        }
                        let outputs = self.outputs(&input, transform).with_context(input.context());
                        let pending = match outputs.await {
                            Ok(pending) => pending,
                            Err(end) => break Err(end),
                        };
                        in_flight.push_back(all_stored(input.id, pending).boxed());
                    }
                },
            }
        };
        // Finish the outputs that were sent, so that their inputs need not be redelivered.
        let finished = loop {
            match in_flight.next().await {
                Some(Ok((id, outputs))) => self.accept(&consumer, id, outputs),
                Some(Err(error)) => break Err(End::Broken(error)),
                None => break Ok(()),
            }
        };
        let closed = consumer.close().await;
        ended?;
        finished?;
        Ok(closed?)
    }

    /// Accepts an input without waiting. If that fails, the input is redelivered and its outputs are deduplicated.
    fn accept(&mut self, consumer: &Consumer, id: MessageId, outputs: u64) {
        drop(consumer.accept_up_to(id)); // close() waits for its confirmation
        self.done.inputs += 1;
        self.done.outputs += outputs;
    }

    /// Sequences increase, so sending an input's outputs makes those of every earlier input look stored. Nothing is therefore sent
    /// for an input that has overtaken an earlier one.
    async fn check_order(&self, consumer: &Consumer, id: MessageId) -> Result<(), End> {
        let next = self.last.get(&id.segment).map(|last| last + 1);
        let next = next.unwrap_or_else(|| consumer.opened_at(id.segment));
        if id.offset <= next || consumer.keeps_order(id.segment) {
            return Ok(());
        }
        let (topic, subscription) = (consumer.topic().to_string(), &self.builder.subscription);
        let explained = self.builder.client.explain(&topic, subscription, Some(id.segment)).await?;
        let waits = |held: &Held| {
            let ended = matches!(held.by(), HeldBy::DeadLetter | HeldBy::Lease);
            !ended && (next..id.offset).contains(&held.first_offset)
        };
        match explained.iter().flat_map(|segment| &segment.held).find(|held| waits(held)) {
            None => Ok(()), // the messages in between are settled
            Some(held) => {
                let words = format!("{id} came before offset {}, which waits", held.first_offset);
                Err(End::Broken(Error::Indeterminate(words)))
            }
        }
    }

    /// Sends the outputs of one input.
    async fn outputs<F, R>(
        &mut self,
        input: &Received,
        transform: &mut F,
    ) -> Result<Vec<Pending>, End>
    where
        F: FnMut(Received) -> R,
        R: Future<Output = Result<Vec<Record>, Error>>,
    {
        let id = input.id;
        if self.last.insert(id.segment, id.offset).is_some_and(|last| id.offset <= last) {
            let words = format!("{id} came again: read from what is accepted");
            return Err(End::Broken(Error::Indeterminate(words)));
        }
        // Nothing is sent under a new layout until everything sent under the old one is stored.
        if self.producers.get(&id.segment).is_some_and(Producer::is_outgrown) {
            return Err(End::Broken(Error::Unavailable("the output topic has grown".into())));
        }
        let outputs = transform(input.clone()).await.map_err(End::ByTransform)?;
        let mut pending = Vec::with_capacity(outputs.len());
        for (index, output) in outputs.into_iter().enumerate() {
            let Some(sequence) = sequence(id.offset, index) else {
                let words = format!("{id} has more than {OUTPUTS_MAX} outputs");
                return Err(End::ByTransform(Error::refused(Reason::InvalidRequest, words)));
            };
            let producer = self.producer(id.segment).await?;
            pending.push(producer.send_at(output, sequence, hash(input)).await?);
        }
        Ok(pending)
    }

    async fn producer(&mut self, segment: u32) -> Result<&Producer, Error> {
        if !self.producers.contains_key(&segment) {
            let name = producer_name(self.prefix, self.input_id, segment);
            let builder = self.builder.client.producer(self.output.to_string()).name(name);
            let producer = builder.message_timeout(Duration::from_secs(60)).build().await?;
            self.producers.insert(segment, producer);
        }
        Ok(&self.producers[&segment])
    }
}

/// An input whose outputs are stored, and their number.
type Stored = Result<(MessageId, u64), Error>;

async fn all_stored(id: MessageId, pending: Vec<Pending>) -> Stored {
    let outputs = pending.len() as u64;
    for pending in pending {
        pending.await?;
    }
    Ok((id, outputs))
}
