//! One batch in one call. The broker routes it: the given segment, else by its first record's key, else by the producer's
//! name (so that a retry goes the same way), else round robin. A batch that a split refuses is routed again, and no split moves one
//! with a producer name (SP3).

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use geminga_base::{errors::Refusal, storage_errors};
use geminga_catalog::Topic;
use geminga_connections::listener::Connection;
use geminga_core::{context::SharedContext, default_retention, lifecycle, relay};
use geminga_managed_ledger::{
    ProducerError, ProducerIdentity, ProducerOpen, ProducerOpened, PublishBatch, PublishError,
    Stored,
};
use geminga_ownership::{Segment, SegmentLocation, UnorderedClientKind};
use geminga_proto::{
    Feature,
    ids::SegmentId,
    key_hash::key_hash,
    names::{ProducerName, TopicName},
    reason::Reason,
    txn::TxnId,
    v1::{Batch, PublishRequest, PublishResponse},
};
use geminga_records::Payload;
use geminga_runtime::{boxed, budget::Permit, telemetry::TraceContext};
use geminga_transactions::{participant, principal_of};
use tokio::time::{sleep, timeout};

use crate::{
    OverloadPolicy, Publishing, batch,
    batch::Of,
    keys, not_stored_in_time, rules,
    stored::{receipt, to_publish},
};

/// The most anonymous producer sessions that one call may lose. The refusals of other calls do not count: its deadline bounds those.
const SESSIONS_MAX: u32 = 3;
/// The most lookups that one call makes for a segment that is being moved.
const OWNERS_MAX: u32 = 20;
/// Pause before the next lookup.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// Name of the fact in the refusal of a batch that was overtaken: its producer's last sequence.
const OVERTAKEN_BY: &str = "overtaken_by";

/// Publishes a batch that passed the permission check, or one of the broker itself.
///
/// # Errors
/// The reason why the batch was not stored.
pub async fn admitted(
    shared: &Arc<Publishing>,
    connection: &Connection,
    mut request: PublishRequest,
) -> Result<PublishResponse, Refusal> {
    let name = match request.producer_name.as_str() {
        "" => None,
        name => Some(ProducerName::parse(name)?),
    };
    let mut batch = request.batch.take().ok_or_else(|| Refusal::request("batch is missing"))?;
    if name.is_none() {
        // Without a producer name the broker assigns the sequences, and ignores the client's.
        (batch.prev_sequence, batch.lo_sequence, batch.hi_sequence) =
            (0, 1, u64::from(batch.count.max(1)));
    }
    if connection.is_internal() {
        batch::check(&batch, Of::Broker, &shared.core.config.limits)?;
    } else {
        batch::check_of_client(&batch, &shared.core.config, || shared.core.catalog.now_ms())?;
        if batch::is_checked_elsewhere(&batch, &shared.core.config) {
            Box::pin(batch::check_elsewhere(batch.clone())).await?;
        }
        let needed = batch::feature_level(&batch, shared.core.feature_level.get());
        shared
            .core
            .feature_level
            .check(needed, batch::needs_upgrade(needed), shared.core.catalog.store())
            .await?;
    }
    batch::transaction(&batch, name.is_some())?;
    let gaps = request.sequences_have_gaps && name.is_some();
    if gaps {
        let message = "Send does not accept a producer name until every node is upgraded";
        shared
            .core
            .feature_level
            .check(Feature::SequenceGaps.level(), message, shared.core.catalog.store())
            .await?;
    }
    let mut uses_cache = true;
    for _ in 0..OWNERS_MAX {
        let routing =
            route_to(&shared.core, connection, &request, &batch, name.as_ref(), uses_cache);
        let (id, layout_epoch, found) = routing.await?;
        if request.segment.is_none() {
            let follows_splits = name.is_none() && has_one_key(&batch);
            batch.layout_epoch = if follows_splits { layout_epoch } else { 0 };
        }
        let stored = match found {
            SegmentLocation::Here(segment) => {
                match store(shared, connection, &segment, batch.clone(), name.clone(), gaps).await {
                    // The segment is being handed to another broker, and nothing was stored.
                    Err(refusal)
                        if refusal.reason == Reason::SegmentLoading && segment.is_moving() =>
                    {
                        sleep(LOOK_AGAIN).await;
                        continue;
                    }
                    stored => stored,
                }
            }
            SegmentLocation::Elsewhere(owner) => {
                let request = PublishRequest { batch: Some(batch.clone()), ..request.clone() };
                let remote = relay::RemoteSegment { id, owner };
                Box::pin(relay::publish_batch(&shared.core, connection, remote, request)).await
            }
        };
        match stored {
            Err(refusal)
                if refusal.reason == Reason::LayoutChanged && request.segment.is_none() =>
            {
                uses_cache = false;
            }
            stored => return stored,
        }
    }
    Err(Refusal::new(Reason::Busy, "the segment keeps moving; nothing of the batch was stored"))
}

/// Stores a batch in a local segment.
pub(crate) async fn store(
    shared: &Arc<Publishing>,
    connection: &Connection,
    segment: &Arc<Segment>,
    batch: Batch,
    name: Option<ProducerName>,
    gaps: bool,
) -> Result<PublishResponse, Refusal> {
    let id = name.as_ref().map(|name| Bytes::from(name.as_str().to_owned()));
    let _slot = match connection.is_internal() {
        true => None,
        // All calls without a name count as one producer.
        false => Some(segment.producer_slot(Some(id.unwrap_or_default()))?),
    };
    segment.note_producer_call();
    if !connection.is_internal() && batch.layout_epoch == 0 && batch::has_keys(&batch) {
        segment.unordered_clients().note(UnorderedClientKind::Pinned);
    }
    // A dead letter is a copy of a stored message, and must not be held back.
    if !connection.is_internal()
        && let Err(refusal) = validate(shared, segment, &batch).await
    {
        let Some(name) = name.filter(|_| !refusal.retry_safe()) else { return Err(refusal) };
        // A call without a layout may use its sequences again after a refusal.
        if gaps && batch.layout_epoch != 0 {
            segment.invalid_sends().lock().note(&name, batch.hi_sequence, &refusal);
        }
        return find_repeat(&shared.core, segment, name, gaps, batch).await?.ok_or(refusal);
    }
    let txn = match participant::parse(&batch.txn)? {
        Some(transaction) => {
            let principal = principal_of(connection);
            Some(
                participant::join(&shared.transactions, segment, &transaction, principal, "")
                    .await?,
            )
        }
        None => None,
    };
    let admission = batch::admission(&batch);
    let reserved =
        admission.admit(&shared.core, segment, Some(connection), OverloadPolicy::Refuse).await?;
    let (permit, pending_batch) = reserved.begin(segment, &batch.traceparent);
    let trace = pending_batch.trace();
    let stored = timeout(shared.core.config.limits.unary_deadline, async {
        match name {
            Some(name) => {
                let divisible_bytes = divisible_bytes(segment, &batch);
                let divisible = |batch| PublishBatch { divisible_bytes, ..batch };
                named(segment, name, gaps, batch, permit, trace, divisible).await
            }
            None => anonymous(&shared.core, segment, batch, txn, permit, trace).await,
        }
    });
    let stored = stored.await.unwrap_or_else(|_| Err(not_stored_in_time()));
    pending_batch.finish(&shared.metrics, stored.as_ref().map(|(_, stored)| stored));
    let (hi_sequence, stored) = stored?;
    Ok(PublishResponse {
        segment: segment.id().segment,
        receipt: Some(receipt(segment, hi_sequence, &stored)),
    })
}

/// Checks a client's batch against the schema and the rules of its topic.
pub(super) async fn validate(
    shared: &Arc<Publishing>,
    segment: &Arc<Segment>,
    batch: &Batch,
) -> Result<(), Refusal> {
    if geminga_registry::validates(segment) {
        geminga_registry::validate(&shared.registry, segment, batch.clone()).await?;
    }
    rules::check(&shared.core, segment, batch).await?;
    if keys::needs_admission(&shared.core, segment, batch) {
        keys::admit_native(&shared.core, segment, batch).await?;
    }
    Ok(())
}

/// The receipt of an earlier attempt of a batch that is invalid by now. After a refusal its producer would send the valid messages
/// again (DD1).
///
/// It publishes the sequences alone, for an offset that no batch gets. So the answer comes after those of the earlier attempts.
#[boxed]
async fn find_repeat(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    name: ProducerName,
    gaps: bool,
    batch: Batch,
) -> Result<Option<PublishResponse>, Refusal> {
    let probe =
        Batch { expected_offset: Some(u64::MAX), payload: Bytes::new(), index: None, ..batch };
    let answer = timeout(shared.config.limits.unary_deadline, async {
        let permit = shared.publish_bytes.acquire(size_of::<PublishBatch>() as u64).await;
        named(segment, name, gaps, probe, permit, None, std::convert::identity).await
    });
    match answer.await.map_err(|_| not_stored_in_time())? {
        Ok((hi_sequence, stored)) => Ok(Some(PublishResponse {
            segment: segment.id().segment,
            receipt: Some(receipt(segment, hi_sequence, &stored)),
        })),
        Err(refusal) if refusal.reason == Reason::UnexpectedOffset => Ok(None),
        Err(refusal) => Err(refusal),
    }
}

/// The bytes of the batch's values, on a segment with length limits. A call can be repeated with fewer messages, unlike a batch of
/// a stream.
fn divisible_bytes(segment: &Segment, batch: &Batch) -> Option<u64> {
    if !segment.ledger().has_length_limits() {
        return None;
    }
    let (mut records, mut bytes) = (Payload::sent(batch).ok()?.records().ok()?, 0);
    while let Some(record) = records.read() {
        bytes += record.ok()?.value.map_or(0, |value| value.len() as u64);
    }
    Some(bytes)
}

/// Chooses the segment for a batch, and returns it with the layout's epoch. Routing uses the topic cache, so that calls for loaded segments continue while the store is
/// unavailable. If the cache lacks the topic or is wrong, the store is read.
async fn route_to(
    shared: &SharedContext,
    connection: &Connection,
    request: &PublishRequest,
    batch: &Batch,
    name: Option<&ProducerName>,
    uses_cache: bool,
) -> Result<(SegmentId, u64, SegmentLocation), Refusal> {
    let topic = TopicName::parse(&request.topic)?;
    let turn = &shared.round_robin;
    let number =
        |topic: &Topic| request.segment.map_or_else(|| route(topic, batch, name, turn), Ok);
    if uses_cache
        && let Some(seen) = shared.metadata_cache.topic_named(&topic)
        && let Ok(id) = seen.segment(number(&seen)?)
    {
        default_retention::note_use_by(shared, connection, &seen).await;
        if let Some(loaded) = shared.ownership.used(id) {
            return Ok((id, seen.layout_epoch, SegmentLocation::Here(loaded)));
        }
        if let Some(owner) = shared.ownership.claimed_elsewhere(id) {
            return Ok((id, seen.layout_epoch, SegmentLocation::Elsewhere(owner)));
        }
    }
    // The broker that relays a batch has found its topic, so a missing one was deleted since.
    let creates = !connection.is_relayed();
    let topic = lifecycle::topic_for(shared, connection, &topic, creates).await?;
    let id = topic.segment(number(&topic)?)?;
    default_retention::note_use_by(shared, connection, &topic).await;
    Ok((id, topic.layout_epoch, Box::pin(shared.ownership.find(id)).await?))
}

/// Publishes under a producer name; `finish` may set fields of the batch that no client can set.
pub(super) async fn named(
    segment: &Arc<Segment>,
    name: ProducerName,
    gaps: bool,
    mut batch: Batch,
    permit: Permit,
    trace: Option<TraceContext>,
    finish: impl FnOnce(PublishBatch) -> PublishBatch,
) -> Result<(u64, Stored), Refusal> {
    let hi_sequence = batch.hi_sequence;
    let ledger = segment.ledger();
    let open =
        |stream_number| ProducerOpen::shared(ProducerIdentity::Named(name.clone()), stream_number);
    let mut stream_number = 0;
    let producer = match ledger.open_producer(open(stream_number)).await {
        // A stream of this name is open: the call uses its number, and the chain of sequences keeps the two apart.
        Err(ProducerError::StaleStream { last }) => {
            stream_number = last;
            ledger.open_producer(open(stream_number)).await
        }
        opened => opened,
    };
    let producer = producer.map_err(|error| storage_errors::of_producer(&error))?;
    if gaps {
        batch.prev_sequence = producer.persisted.min(batch.lo_sequence - 1);
    }
    // The lock orders the batch either before the probe of `find_repeat`, or after its refusal. Then it is only a probe itself.
    let (stored, refused) = {
        let invalid = segment.invalid_sends().lock();
        let refused = invalid.refusal_of(&name, hi_sequence).filter(|_| gaps);
        if refused.is_some() {
            batch.expected_offset = Some(u64::MAX);
        }
        (
            ledger.publish(finish(to_publish(batch, &producer, stream_number, permit, trace))),
            refused,
        )
    };
    // The call holds no stream, so a later stream of this name need not wait for it.
    ledger.producer_gone(&producer.id, stream_number);
    let stored = stored.await.map_err(|error| match (refused, &error) {
        (Some(refusal), PublishError::UnexpectedOffset { .. }) => refusal,
        _ => storage_errors::of_publish(&error),
    })?;
    // With gaps, a low sequence does not prove that its batch was stored. Only being the last sequence does, or a remembered
    // offset.
    if gaps && stored.base_offset.is_none() && hi_sequence != producer.persisted {
        let message = "a later call with this producer name was stored first; this call stored nothing, and an earlier attempt of it may or may not have. Use each name for one call at a time";
        return Err(Refusal::new(Reason::SequenceConflict, message)
            .with(OVERTAKEN_BY, producer.persisted.max(hi_sequence)));
    }
    Ok((hi_sequence, stored))
}

/// Publishes under the segment's anonymous producer. Its chain breaks when an earlier call was refused, and its session may have
/// been forgotten. Nothing was stored then, so the call tries again under a new session.
async fn anonymous(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    batch: Batch,
    txn: Option<TxnId>,
    permit: Permit,
    trace: Option<TraceContext>,
) -> Result<(u64, Stored), Refusal> {
    let held = batch::admission(&batch).held_bytes();
    let divisible_bytes = divisible_bytes(segment, &batch);
    let ledger = segment.ledger();
    let (mut permit, mut lost) = (Some(permit), 0);
    while lost < SESSIONS_MAX {
        let permit = match permit.take() {
            Some(permit) => permit,
            None => shared.publish_bytes.acquire(held).await,
        };
        let publish = |batch: Batch, producer: &ProducerOpened| {
            let hi_sequence = batch.hi_sequence;
            let batch = to_publish(batch, producer, 0, permit, trace);
            let batch = PublishBatch { txn, divisible_bytes, ..batch };
            (hi_sequence, ledger.publish(batch))
        };
        let (session, (hi_sequence, stored)) =
            segment.anonymous().publish(ledger, batch.clone(), publish).await?;
        match stored.await {
            Ok(stored) => return Ok((hi_sequence, stored)),
            Err(error) => {
                segment.anonymous().give_up(session).await;
                match error {
                    PublishError::OutOfSequence { .. } => {}
                    PublishError::UnknownProducer
                    | PublishError::StaleStream
                    | PublishError::ProducerFenced => lost += 1,
                    _ => return Err(storage_errors::of_publish(&error)),
                }
            }
        }
    }
    let message = "earlier calls on this segment keep failing; nothing of the batch was stored";
    Err(Refusal::new(Reason::Busy, message))
}

/// Whether the batch has keys, and no split can part them.
fn has_one_key(batch: &Batch) -> bool {
    let index = batch.index.as_ref().expect("checked before");
    let keyed = index.key_hash.iter().zip(&index.has_key).filter(|(_, has_key)| **has_key);
    let mut hashes = keyed.map(|(hash, _)| *hash);
    hashes.next().is_some_and(|first| hashes.all(|hash| hash == first))
}

/// The segment for a batch that names none. Keys that splits have parted go to the last segment that had them all.
///
/// # Errors
/// INVALID_REQUEST when its keys never belonged to one segment: one call is one batch of one segment.
fn route(
    topic: &Topic,
    batch: &Batch,
    name: Option<&ProducerName>,
    turn: &AtomicU64,
) -> Result<u32, Refusal> {
    let mut keyed = segments_of_keys(topic, batch)?.into_iter();
    if let Some(first) = keyed.next() {
        let shared = keyed.try_fold(first, |one, other| topic.common_ancestor(one, other));
        let segment = shared.ok_or_else(|| {
            Refusal::request("the batch has keys of different segments; send one batch for each")
        })?;
        return Ok(if name.is_some() { topic.home_of_sequences(segment) } else { segment });
    }
    Ok(match name {
        // The name's sequences stay on one segment, whatever is split.
        Some(name) => topic.first_segment_of(key_hash(name.as_str().as_bytes())),
        None => {
            let turn = turn.fetch_add(1, Ordering::Relaxed) % topic.segments.len() as u64;
            topic.segments[turn as usize].segment
        }
    })
}

/// The segment of each record with a key. Kafka's partitioner needs the keys themselves.
pub(super) fn segments_of_keys(topic: &Topic, batch: &Batch) -> Result<Vec<u32>, Refusal> {
    let index = batch.index.as_ref().expect("checked before");
    if topic.is_placed_by_ranges() {
        let keyed = index.key_hash.iter().zip(&index.has_key).filter(|(_, has_key)| **has_key);
        return Ok(keyed.map(|(hash, _)| topic.segment_of(*hash)).collect());
    }
    let read = || {
        let mut records = Payload::sent(batch)?.records()?;
        let mut segments = Vec::new();
        while let Some(record) = records.read() {
            segments.extend(record?.key.map(|key| topic.segment_of_key(key)));
        }
        Ok(segments)
    };
    read().map_err(batch::unreadable)
}

#[cfg(test)]
mod tests {
    use geminga_catalog::SegmentRange;
    use geminga_metadata::Revision;
    use geminga_proto::{ids::TopicId, key_hash::equal_ranges, v1::RecordIndex};

    use super::*;

    fn topic() -> Topic {
        let ranges = equal_ranges(4).into_iter().zip(0..);
        Topic {
            id: TopicId(1),
            name: TopicName::parse("a/b/c").expect("valid"),
            layout_epoch: 1,
            segments: ranges
                .map(|((first, last), segment)| SegmentRange { segment, first, last, split: None })
                .collect(),
            created_at_ms: 0,
            deleting: false,
            policies: None,
            partitioner: Default::default(),
            kafka: Arc::default(),
            pulsar_policies: None,
            default_retention_ms: None,
            trims_settled: false,
            is_of_queue: false,
            standby: None,
            home: None,
            revision: Revision(1),
        }
    }

    fn batch(hashes: &[(u32, bool)]) -> Batch {
        let index = RecordIndex {
            key_hash: hashes.iter().map(|h| h.0).collect(),
            has_key: hashes.iter().map(|h| h.1).collect(),
            ..Default::default()
        };
        Batch { index: Some(index), count: hashes.len() as u32, ..Batch::default() }
    }

    #[test]
    fn a_key_decides_then_the_name_then_the_turn() {
        let (topic, turn) = (topic(), AtomicU64::new(0));
        assert_eq!(
            route(&topic, &batch(&[(0, false), (u32::MAX, true)]), None, &turn).expect("routed"),
            3
        );
        assert!(
            route(&topic, &batch(&[(0, true), (u32::MAX, true)]), None, &turn).is_err(),
            "two segments"
        );
        let name = ProducerName::parse("p").expect("valid");
        let by_name = || route(&topic, &batch(&[(0, false)]), Some(&name), &turn).expect("routed");
        assert_eq!(by_name(), by_name(), "a retry goes the same way");
        let turns: std::collections::BTreeSet<u32> = (0..8)
            .map(|_| route(&topic, &batch(&[(0, false)]), None, &turn).expect("routed"))
            .collect();
        assert!(turns.len() > 1, "round robin goes on");
    }
}
