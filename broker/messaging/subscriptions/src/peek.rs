//! A single read without a subscription. It moves no cursor, settles nothing and delays no consumer.

use geminga_base::{errors::Refusal, storage_errors};
use geminga_connections::{
    limits::{ResourcePool, is_large},
    listener::Connection,
};
use geminga_core::context::BrokerContext;
use geminga_managed_ledger::StoredBatch;
use geminga_ownership::Segment;
use geminga_proto::{
    ids::Offset,
    v1::{
        Locate, Located, PayloadFormat, PeekRequest, PeekResponse, ReadFrom,
        read_from::From as Place,
    },
};
use geminga_records::pulsar;
use tokio::{
    task::coop::consume_budget,
    time::{Duration, Instant},
};

use crate::{
    answer_memory::{AnswerMemory, AnswerWithMemory, reserve_read},
    reader::{as_stored, compacted_from, cut, offset_of},
    scheduled,
    segment_reader::{
        BatchFilter, MissingOffsets, ReadMemory, ReadSource, SegmentReadLimits, SegmentReader,
    },
};

/// Most messages, and payload bytes, of one peek; a single batch may exceed them.
const PEEK_MESSAGES_MAX: u64 = 1_000;
const PEEK_BYTES_MAX: usize = 1 << 20;
/// A peek stops skipping aborted messages and gaps after this time.
const PEEK_SKIP_MAX: Duration = Duration::from_secs(2);
/// A search by publish time ends after this time at the batch that it has reached, so its caller also gets older messages.
const SEARCH_MAX: Duration = Duration::from_secs(5);

/// Reads committed messages, or finds the position of one.
///
/// # Errors
/// INVALID_REQUEST; BUSY; a read error.
pub(super) async fn peek_here(
    context: &BrokerContext,
    connection: &Connection,
    segment: &Segment,
    request: PeekRequest,
) -> Result<AnswerWithMemory<PeekResponse>, Refusal> {
    let ledger = segment.ledger();
    let reserve = |bytes: u64| reserve_read(context, connection, ResourcePool::PeekBytes, bytes);
    let mut reading = None;
    let peeked = if let Some(target) = &request.locate {
        // Consumers locate often, and keep no batch.
        let last = Offset(ledger.next_offset().0.saturating_sub(1));
        let batch_bytes = ledger.uncached_batch_bytes(last);
        if is_large(batch_bytes) {
            reading = Some(reserve(batch_bytes).await?);
        }
        let since_ms = pulsar_time_ms(context, segment, &request);
        Box::pin(locate(segment, target, request.from, since_ms)).await?
    } else {
        let from = offset_of(segment, request.from).await?;
        let batch_bytes = ledger.uncached_batch_bytes(Offset(from));
        if batch_bytes > 0 && from < ledger.stable_offset().0 {
            reading = Some(reserve(PEEK_BYTES_MAX as u64 + batch_bytes).await?);
        }
        read(context, segment, &request, from).await?
    };
    let memory = AnswerMemory::for_peek(context, connection, &peeked.deliveries, reading).await?;
    Ok(memory.holding(peeked))
}

async fn read(
    context: &BrokerContext,
    segment: &Segment,
    request: &PeekRequest,
    from: u64,
) -> Result<PeekResponse, Refusal> {
    let (ledger, source) = (segment.ledger(), ReadSource::Log(request.stored_format()));
    let mut reader = SegmentReader::new(context, segment, source, Offset(from));
    let limit = u64::from(request.messages_max.max(1)).min(PEEK_MESSAGES_MAX);
    let (first_offset, stable) = (ledger.first_offset_with_view().0, ledger.stable_offset().0);
    // One read covers only one location, in memory or in a ledger, so several may be needed.
    let mut bytes = PEEK_BYTES_MAX.min(context.config.limits.outbox_bytes_max);
    let (mut deliveries, mut at, mut left, mut skipped) = (Vec::new(), from, limit, 0);
    let skip_until = Instant::now() + PEEK_SKIP_MAX;
    while left > 0 && bytes > 0 && at < stable && (skipped == 0 || Instant::now() < skip_until) {
        let limits = SegmentReadLimits {
            bytes_max: bytes as u64,
            messages_max: (left + skipped) as usize,
            memory: ReadMemory::Reserved,
            missing: MissingOffsets::Fail,
            // A peek also shows the batches that are addressed to one subscription.
            batches: BatchFilter::All,
        };
        reader.seek(Offset(at));
        let batches = match reader.next(limits).await.map(|read| read.batches) {
            Ok(batches) if batches.is_empty() => break,
            Ok(batches) => batches,
            // The messages found before the failure are returned.
            Err(_) if !deliveries.is_empty() => break,
            Err(error) => return Err(storage_errors::of_read(&error.into())),
        };
        for stored in batches.iter().take_while(|stored| stored.base_offset.0 < stable) {
            if left == 0 {
                break;
            }
            let whole = if stored.is_stand_in() {
                None
            } else if segment.id().topic.is_scheduled_log() {
                scheduled::waiting(segment, stored, at)?
            } else {
                Some(as_stored(stored))
            };
            let Some(whole) = whole else {
                (at, skipped) = (stored.end().0, skipped + u64::from(stored.header.count));
                continue;
            };
            let delivery = cut(whole, at, left);
            left -= delivery.deliver.iter().map(|range| range.last + 1 - range.first).sum::<u64>();
            bytes = bytes.saturating_sub(stored.payload.len() + delivery.schedule_bytes());
            let last = delivery.deliver.last().filter(|_| left == 0);
            at = last.map_or(stored.end().0, |range| range.last + 1);
            deliveries.push(delivery);
        }
        consume_budget().await;
    }
    Ok(PeekResponse {
        deliveries,
        first_offset,
        next_offset: ledger.next_offset().0,
        stable_offset: Some(stable),
        resume_offset: Some(at),
        located: None,
    })
}

/// The time to locate, if it means the publish time that Pulsar's consumers see.
fn pulsar_time_ms(
    context: &BrokerContext,
    segment: &Segment,
    request: &PeekRequest,
) -> Option<u64> {
    let Place::TimeMs(time_ms) = request.from?.from? else { return None };
    let is_exact =
        context.metadata_cache.with_topic(segment.id().topic, |topic| topic.kafka.exact_seeks)?;
    (is_exact && request.stored_format() == PayloadFormat::Pulsar).then_some(time_ms)
}

/// Whether Pulsar's consumers see an earlier publish time on a batch that was stored at or after this time. They see the producer's
/// time unless that is later than the broker's, so no batch that was stored before needs a look.
fn is_published_before(batch: &StoredBatch, time_ms: u64) -> bool {
    batch.is_indivisible()
        && pulsar::Frame::of(&batch.payload)
            .is_ok_and(|frame| frame.metadata().publish_time_ms < time_ms)
}

async fn locate(
    segment: &Segment,
    &Locate { last, compacted, ref subscription }: &Locate,
    from: Option<ReadFrom>,
    since_ms: Option<u64>,
) -> Result<PeekResponse, Refusal> {
    let ledger = segment.ledger();
    // A caller that finds nothing continues here, so it must not lie behind a message that comes during the search.
    let stable = ledger.stable_offset().0;
    let found = if last {
        ledger.last_message(compacted).await
    } else {
        // A subscription's seek by time must not pass the batches that are addressed to it.
        let finds_addressed = !subscription.is_empty()
            && matches!(from.and_then(|from| from.from), Some(Place::TimeMs(_)));
        let from = match compacted {
            true => compacted_from(segment, from).await?.0,
            false => offset_of(segment, from).await?,
        };
        let from = Offset(from);
        // Shared subscriptions also deliver the messages behind an open transaction.
        if !subscription.is_empty()
            && (ledger.stable_offset()..ledger.next_offset()).contains(&from)
        {
            let read = ledger.read_uncommitted_as_stored(from, 1, 1).await;
            read.map(|batches| batches.into_iter().next().map(|batch| (from, batch)))
                .map_err(Into::into)
        } else {
            let until = Instant::now() + SEARCH_MAX;
            let is_wanted = |batch: &StoredBatch| {
                let is_older = since_ms.is_some_and(|time_ms| is_published_before(batch, time_ms));
                (finds_addressed || batch.is_for(None)) && (!is_older || Instant::now() >= until)
            };
            ledger.first_message_where(from, compacted, is_wanted).await
        }
    };
    let found = found.map_err(|error| storage_errors::of_read(&error.into()))?;
    Ok(PeekResponse {
        first_offset: ledger.first_offset_with_view().0,
        stable_offset: Some(stable),
        next_offset: ledger.next_offset().0,
        located: found.map(|(offset, batch)| located(offset.0, &batch)),
        ..PeekResponse::default()
    })
}

fn located(offset: u64, batch: &StoredBatch) -> Located {
    if !batch.is_indivisible() {
        return Located { offset, base_offset: offset, count: 1, is_batch: false };
    }
    let frame = pulsar::Frame::of(&batch.payload);
    let is_batch = frame.is_ok_and(|frame| frame.metadata().batch_size.is_some());
    Located { offset, base_offset: batch.base_offset.0, count: batch.header.count, is_batch }
}
