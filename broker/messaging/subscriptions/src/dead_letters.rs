//! Publishes the copies of dead letters in batches, through their topic's owner, as a named producer. A dead letter's number is its
//! sequence, so a copy that is published again after a crash is stored once (L1). Those of a subscription that asks for it go to the
//! [`router`] instead, unless a queue's schema refuses them.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use futures::future::BoxFuture;
use geminga_auth::{AuthContext, AuthenticatedCaller};
use geminga_base::{
    config::BrokerAuthMode,
    errors::{Refusal, newer},
    storage_errors,
};
use geminga_catalog::Subscription;
use geminga_connections::listener::{Connection, NOWHERE};
use geminga_core::{
    context::SharedContext,
    hooks::{DeadLetterBatch, OutgoingDeadLetter},
};
use geminga_dispatcher::DeadLetter;
use geminga_managed_ledger::{ReadError, StoredBatch};
use geminga_metadata::Revision;
use geminga_ownership::Segment;
use geminga_proto::{
    ids::{Offset, SubscriptionId},
    index::Schedule,
    names::{SubscriptionName, TopicName, part},
    reason::Reason,
    records,
    v1::{Batch, PayloadFormat, PublishRequest, SubscriptionSettings},
};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{Instant, sleep};

use crate::{
    ForwardVerdict, ForwardedKind, MessageForwarder, Subscriptions,
    conversion::NativeConversion,
    copies,
    copies::{Copy, Extent, Origin, Source},
    dead_letter_topic, router,
};

/// The byte limit of a batch of several copies.
const BATCH_BYTES_MAX: u64 = 1 << 20;

/// The destination of a subscription's dead letters.
#[derive(Clone, Debug)]
pub(super) struct DeadLetters {
    /// Full name of the dead-letter topic; changes with the settings.
    topic: Arc<Mutex<String>>,
    default_topic: String,
    producer: String,
    id: SubscriptionId,
    subscription: SubscriptionName,
    /// The subscription at the dispatcher's start, if it has a router.
    routed: Option<Arc<Subscription>>,
    /// Of the settings that the dispatcher follows.
    revision: Arc<Mutex<Revision>>,
    kept: Arc<Mutex<Option<Kept>>>,
    /// Letters in a batch: 1 after an invalid letter, and twice as many after each routed batch.
    batch_max: Arc<AtomicUsize>,
}

/// The last batch that could not be split, if a copy has its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Kept {
    batch: Offset,
    /// The topic of that copy, and the offset of the original message.
    topic: TopicName,
    with: u64,
}

/// The copies of the first dead letters, as one batch.
#[derive(Debug, Default)]
struct Copies {
    all: Vec<Copy>,
    kept: Option<Kept>,
}

impl DeadLetters {
    pub(crate) fn new(segment: &Segment, subscription: &Subscription) -> Self {
        let default_topic =
            segment.topic().of_dead_letters(&subscription.name, subscription.id.0).to_string();
        let this = Self {
            topic: Arc::default(),
            default_topic,
            producer: producer(segment, subscription),
            id: subscription.id,
            subscription: subscription.name.clone(),
            routed: subscription.flags.routes_dead_letters.then(|| Arc::new(subscription.clone())),
            revision: Arc::default(),
            kept: Arc::default(),
            batch_max: Arc::new(AtomicUsize::new(usize::MAX)),
        };
        this.settings(&subscription.settings, subscription.revision);
        this
    }

    /// Takes changed settings; a copy that could not be stored goes to the new topic at its next try.
    pub(super) fn settings(&self, settings: &SubscriptionSettings, revision: Revision) {
        *self.revision.lock() = revision;
        let named = settings.retry.as_ref().map(|retry| retry.dead_letter_topic.clone());
        let named = named.filter(|name| !name.is_empty());
        *self.topic.lock() = named.unwrap_or_else(|| self.default_topic.clone());
    }

    /// Stores the copies of the first of these dead letters, whose numbers are consecutive, and resolves with the last number
    /// stored. A failure that affects all dead letters is retried for ever. One that affects a single message blocks the others for
    /// at most `letter_timeout`; then the copy is stored without the message, and says why.
    pub(super) fn publish(
        &self,
        shared: &Arc<Subscriptions>,
        segment: &Arc<Segment>,
        letters: Vec<DeadLetter>,
    ) -> BoxFuture<'static, u64> {
        let (this, shared, segment) = (self.clone(), Arc::clone(shared), Arc::clone(segment));
        Box::pin(async move {
            let mut forwarder =
                MessageForwarder::new(ForwardedKind::DeadLetter, letters.as_slice());
            forwarder.limit_batches(this.batch_max.load(Relaxed));
            let first = &letters[0];
            let (mut prev, mut extent) = (first.number - 1, Extent::Whole);
            let timeout = shared.core.config.limits.letter_timeout;
            let mut deadline = Instant::now() + timeout;
            loop {
                let batch = forwarder.batch();
                let tried = this.try_publish(&shared, &segment, batch, prev, &extent).await;
                let refusal = match tried {
                    Ok(last) => return last,
                    Err(refusal) => refusal,
                };
                match forwarder.on_refusal(&refusal, || false) {
                    ForwardVerdict::Halved => continue,
                    // A copy that is refused as invalid is intact, and may pass after a change of the topic.
                    ForwardVerdict::MessageRejected if refusal.reason != Reason::InvalidRequest => {
                        if let (Reason::MessageTooLarge, Some(less)) =
                            (refusal.reason, extent.less())
                        {
                            extent = less;
                            continue;
                        }
                        if Instant::now() >= deadline {
                            deadline = Instant::now() + timeout;
                            extent = Extent::absent(&refusal);
                            continue;
                        }
                    }
                    // The topic was recreated, or lost dead letters that were settled: the sequence chain continues from what it has.
                    ForwardVerdict::SequenceEndsAt(last) if last < first.number && last != prev => {
                        prev = last;
                        continue;
                    }
                    _ => {}
                }
                shared.core.metrics.refuse(refusal.reason);
                if let Some(pause) = router::rate_pause(&refusal) {
                    sleep(pause).await;
                    continue;
                }
                let id = segment.id();
                tracing::warn!(
                    topic = %id.topic, segment = id.segment, subscription = %this.subscription,
                    offset = first.offset, %refusal, "failed to store a dead letter; will retry"
                );
                sleep(forwarder.next_pause()).await;
            }
        })
    }

    /// The caller that configured this topic, and that must still be allowed to publish there (S1). None for the subscription's
    /// default topic.
    async fn namer(
        &self,
        shared: &SharedContext,
        segment: &Segment,
        topic: &TopicName,
    ) -> Result<Option<AuthContext>, Refusal> {
        let topic = topic.to_string();
        if topic == self.default_topic || shared.authorizer.mode() == BrokerAuthMode::Open {
            return Ok(None);
        }
        let stands = shared.catalog.subscription_of(segment.id().topic, &self.subscription).await?;
        let stands = stands.filter(|stands| {
            stands.settings.retry.as_ref().is_some_and(|retry| retry.dead_letter_topic == topic)
        });
        match stands
            .ok_or_else(|| Refusal::new(Reason::Busy, "the dead-letter topic is being changed"))?
            .letters_by
            .as_slice()
        {
            [] => Ok(None),
            names => Ok(Some(AuthContext::new(
                AuthenticatedCaller::of_names(names).ok_or_else(|| newer("a kind of principal"))?,
                NOWHERE,
            ))),
        }
    }

    /// Copies dead letters from the first on, until the batch is full or a message is trimmed or cannot be read. None are copied if
    /// the first one is trimmed.
    async fn copies(
        &self,
        shared: &SharedContext,
        segment: &Segment,
        letters: &[DeadLetter],
        extent: &Extent,
        to: &TopicName,
    ) -> Result<Copies, Refusal> {
        let origin = Origin {
            topic: segment.topic(),
            segment: segment.id().segment,
            subscription: &self.subscription,
        };
        let limits = &shared.config.limits;
        let kept = self.kept.lock().clone().filter(|kept| kept.topic == *to);
        let mut copies = Copies { kept, ..Copies::default() };
        let (mut source, mut bytes): (Option<Source>, u64) = (None, 0);
        for letter in letters.iter().take(limits.batch_records_max as usize) {
            let is_read = source.as_ref().is_some_and(|source| source.has(letter.offset));
            if !is_read && !matches!(extent, Extent::Absent(_)) {
                match read(shared, segment, Some(self.id), letter.offset).await {
                    Ok(Some(stored)) => source = Some(Source::new(stored)),
                    Err(refusal) if copies.all.is_empty() => return Err(refusal),
                    Ok(None) | Err(_) => break,
                }
            }
            let batch = source.as_ref().map(Source::base_offset);
            let kept = copies.kept.as_ref().filter(|kept| Some(kept.batch) == batch);
            let with = kept.map(|kept| kept.with);
            let copy = copies::copy(origin, letter, source.as_ref(), with, extent);
            bytes += copy.record.encoded_len() as u64;
            if bytes > BATCH_BYTES_MAX.min(limits.batch_bytes_max / 2) && !copies.all.is_empty() {
                break;
            }
            if let Some(batch) = batch.filter(|_| copy.holds_batch) {
                copies.kept = Some(Kept { batch, topic: to.clone(), with: letter.offset });
            }
            copies.all.push(copy);
        }
        Ok(copies)
    }

    /// The subscription as last seen, if its dead letters go to the router.
    async fn routed(
        &self,
        shared: &SharedContext,
        segment: &Segment,
    ) -> Result<Option<Subscription>, Refusal> {
        let (topic, revision) = (segment.id().topic, *self.revision.lock());
        let mut cached = shared.metadata_cache.subscription(topic, &self.subscription);
        // The change that caused these letters may also have given them a route.
        if cached.as_ref().is_some_and(|it| !it.attributes.is_empty() && it.revision < revision) {
            cached = shared.catalog.subscription_of(topic, &self.subscription).await?;
        }
        let cached = cached.filter(|cached| cached.id == self.id);
        let known = cached.into_iter().chain(self.routed.as_deref().cloned());
        Ok(known.max_by_key(|one| one.revision).filter(|one| one.flags.routes_dead_letters))
    }

    /// As [`Self::try_publish`], through the router.
    async fn try_route(
        &self,
        shared: &Arc<Subscriptions>,
        segment: &Segment,
        subscription: Subscription,
        letters: &[DeadLetter],
        extent: &Extent,
    ) -> Result<u64, Refusal> {
        // The router adds its own headers.
        let extent = if matches!(extent, Extent::Absent(_)) { extent } else { &Extent::Bare };
        let topic = segment.topic().clone();
        let copies = self.copies(&shared.core, segment, letters, extent, &topic).await?;
        let found = letters.iter().zip(copies.all).map(|(letter, copy)| OutgoingDeadLetter {
            number: letter.number,
            reason: letter.reason.clone(),
            attempts: letter.attempt,
            record: copy.record,
            schedule: copy.schedule,
            publish_time_ms: copy.publish_time_ms,
        });
        let found: Vec<OutgoingDeadLetter> = found.collect();
        let Some(last) = found.last().map(|letter| letter.number) else {
            return Ok(letters[0].number);
        };
        let producer = self.producer.clone();
        router::route(
            shared,
            DeadLetterBatch { topic, subscription, producer, letters: found },
            false,
        )
        .await?;
        Ok(last)
    }

    /// Publishes one batch. Returns the number of the last dead letter that is done.
    async fn try_publish(
        &self,
        shared: &Arc<Subscriptions>,
        segment: &Arc<Segment>,
        letters: &[DeadLetter],
        prev: u64,
        extent: &Extent,
    ) -> Result<u64, Refusal> {
        let mut invalid = None;
        if let Some(subscription) = self.routed(&shared.core, segment).await? {
            match Box::pin(self.try_route(shared, segment, subscription, letters, extent)).await {
                Err(refusal) if refusal.reason == Reason::SchemaViolation => {
                    shared.core.metrics.refuse(refusal.reason);
                    if letters.len() > 1 {
                        return Err(refusal); // the batch is halved until the letter is alone
                    }
                    self.batch_max.store(1, Relaxed);
                    invalid = Some([DeadLetter { reason: refusal.message, ..letters[0].clone() }]);
                }
                Err(refusal) => return Err(refusal),
                Ok(last) => {
                    self.batch_max.store(self.batch_max.load(Relaxed).saturating_mul(2), Relaxed);
                    return Ok(last);
                }
            }
        } else {
            self.batch_max.store(usize::MAX, Relaxed);
        }
        let letters = invalid.as_ref().map_or(letters, |one| one.as_slice());
        let name = TopicName::parse(&self.topic.lock().clone())?;
        let Copies { all, kept } =
            self.copies(&shared.core, segment, letters, extent, &name).await?;
        let first = letters[0].number;
        let Some(last) = letters[..all.len()].last().map(|letter| letter.number) else {
            return Ok(first);
        };
        let namer = self.namer(&shared.core, segment, &name).await?;
        if let Some(namer) = &namer {
            shared.core.authorizer.check(
                namer,
                &PublishRequest { topic: name.to_string(), ..PublishRequest::default() },
            )?;
        }
        let topic = dead_letter_topic::prepare(&shared.core, &name, namer.as_ref()).await?;
        let segments = topic.segments_without_splits();
        let value_bytes = all[0].record.value.as_ref().map_or(0, |value| value.len());
        // With its TTL or delay a copy would expire or wait again.
        let copies = all.into_iter().map(|Copy { record, hash, schedule, .. }| {
            (record, hash, Schedule { priority: schedule.priority, ..Schedule::default() })
        });
        let batch = Batch { prev_sequence: prev, ..copies::batch(copies.collect(), first..=last) };
        if extent.less().is_some()
            && (value_bytes..batch.payload.len()).contains(&records::BATCH_BYTES_MAX)
        {
            let message = "its headers make the copy larger than what every consumer decodes";
            return Err(Refusal::new(Reason::MessageTooLarge, message));
        }
        let request = PublishRequest {
            topic: name.to_string(),
            // A producer's sequences make a chain on one segment (DD5), so all copies of a segment go to the same one.
            segment: Some(segment.id().segment % segments),
            producer_name: self.producer.clone(),
            batch: Some(batch),
            sequences_have_gaps: false,
        };
        let own = Connection::internal(&shared.core.config.limits);
        geminga_publish::publish_admitted(&shared.publishing, &own, request).await?;
        *self.kept.lock() = kept;
        Ok(last)
    }
}

/// The producer name of a cursor's copies.
pub(super) fn producer(segment: &Segment, subscription: &Subscription) -> String {
    let (name, id) = (part(subscription.name.as_str()), subscription.id.0);
    // A new cursor numbers its dead letters from 1, and under the old name they would be dropped as repeats.
    let name = match subscription.coverage.generation(segment.id().segment) {
        0 => name.to_string(),
        generation => format!("{name}.{generation}"),
    };
    // After a forced promotion the cursor may be older than the dead letters that were copied (SB8).
    let term = segment.ledger().term().map(|term| format!(".{term:016x}")).unwrap_or_default();
    format!("{name}{term}~{id}~{}~dlq", segment.id().segment)
}

/// The batch that has a message; none when the message was trimmed, lost, aborted or compacted away, and there is nothing to copy. The same
/// holds for the earlier chunks of a message, which the copy of its last one includes. A `reader` of uncommitted messages also finds those.
pub(super) async fn read(
    context: &SharedContext,
    segment: &Segment,
    reader: Option<SubscriptionId>,
    offset: u64,
) -> Result<Option<StoredBatch>, Refusal> {
    let (ledger, offset) = (segment.ledger(), Offset(offset));
    let stable = ledger.stable_offset();
    let reads_uncommitted = reader.is_some_and(|id| ledger.reads_uncommitted(id));
    let has_it = |batch: &StoredBatch| {
        !batch.is_stand_in()
            && batch.kept().iter().any(|(first, last)| (*first..=*last).contains(&offset))
    };
    let read = async {
        let stored = ledger.read_to_deliver(reads_uncommitted, offset, 1, 1).await?;
        let (format, from) = (PayloadFormat::Native, offset);
        NativeConversion { context, ledger, format, from, bytes_max: 1 }.run(stored, None).await
    };
    match read.await {
        Ok((stored, _)) => match stored.into_iter().next() {
            // A consumer can reject a message that it never got, with a handle of an earlier owner.
            Some(found) if found.txn().is_some() && found.end() > stable => Err(Refusal::new(
                Reason::Busy,
                format!("message {offset} is in an open transaction"),
            )),
            found => Ok(found.filter(has_it)),
        },
        Err(ReadError::Lost { .. }) => Ok(None),
        Err(_) if offset < ledger.first_offset_with_view() => Ok(None),
        Err(error) => Err(storage_errors::of_read(&error)),
    }
}

/// Dead letters decided so far of a subscription on a loaded segment.
pub fn decided(segment: &Segment, id: SubscriptionId) -> u64 {
    segment.ledger().dead_letters(id).map_or(0, |letters| letters.decided)
}
