//! Reads a segment at its owner, for a consumer that pulls by offset and keeps its position in a shared subscription.

use std::net::SocketAddr;

use geminga_base::{errors::Refusal, storage_errors};
use geminga_core::{context::SharedContext, relay::ends::LogEnds, spans};
use geminga_managed_ledger::StoredBatch;
use geminga_ownership::Segment;
use geminga_proto::{
    ids::{Offset, SubscriptionId},
    internal::v1::{LogRead, segment_request::ReadLog},
    offset_set::OffsetSet,
    v1::{OffsetRange, PayloadFormat, read_from::From as Place},
};
use geminga_runtime::boxed;

use crate::{
    reader::{delivery_of, offset_of},
    segment_reader::{
        BatchFilter, MissingOffsets, ReadMemory, ReadSource, SegmentRead, SegmentReadLimits,
        SegmentReader, confirm_owner,
    },
};

const READ_BYTES: u64 = 256 * 1024;
/// Without a delivery rate, a read brings the messages of this many pulls.
const PULLS_AHEAD: usize = 8;

/// # Errors
/// NOT_OWNER; a read error.
#[boxed]
pub async fn read_log_here(
    shared: &SharedContext,
    segment: &Segment,
    request: &ReadLog,
) -> Result<LogRead, Refusal> {
    if let Some(view) = &request.reader {
        return Box::pin(crate::reader_call::read(shared, segment, request, view)).await;
    }
    let ledger = segment.ledger();
    let id = (request.subscription != 0).then_some(SubscriptionId(request.subscription));
    let LogEnds { stable_offset, log_end } = LogEnds::of(segment);
    let first_offset = ledger.first_offset_with_view().0;
    let cursor = id.and_then(|id| ledger.position(id));
    let mut read = LogRead {
        next: first_offset.max(cursor.map_or(0, |(next, _)| next.0)),
        first_offset,
        stable_offset,
        log_end,
        // The time is read before the recalls (L12).
        now_ms: shared.catalog.now_ms(),
        has_no_offset: id.and_then(|id| ledger.committed(id)).is_some_and(|it| it.offset < 0),
        ..LogRead::default()
    };
    if matches!(request.from.and_then(|from| from.from), Some(Place::Offset(at)) if at > log_end) {
        return confirm_owner(shared, segment).await.map(|()| read);
    }
    let from = offset_of(segment, request.from).await?;
    read.next = if request.only_forward { from.max(read.next) } else { from };
    if request.messages_max == 0 {
        return Ok(read);
    }
    ledger.follow();
    let client: Option<SocketAddr> = request.client.parse().ok();
    read.pause_ms = client.map_or(0, |it| segment.rates().reader_wait(it).as_millis() as u64);
    if read.next >= stable_offset || read.pause_ms > 0 {
        return Ok(read);
    }

    let reads_ahead = client.is_some() && !segment.rates().limits_delivery();
    let messages_max = request.messages_max as usize * if reads_ahead { PULLS_AHEAD } else { 1 };
    let limits = SegmentReadLimits {
        bytes_max: READ_BYTES,
        messages_max,
        memory: ReadMemory::Budget { copies: 1 },
        missing: MissingOffsets::Skip,
        batches: BatchFilter::Deliverable,
    };
    let (from, source) = (read.next, ReadSource::Log(PayloadFormat::Native));
    let mut reader = SegmentReader::new(shared, segment, source, Offset(from)).for_subscription(id);
    let SegmentRead { turn: _turn, permit: _permit, batches, skipped_missing } =
        reader.next(limits).await.map_err(|error| storage_errors::of_read(&error.into()))?;
    read.next = from.max(reader.position().0);
    if skipped_missing {
        return Ok(read);
    }
    let is_at_cursor = cursor.is_some_and(|(next, _)| next.0 <= from);
    let settled_in = id.filter(|_| request.skips_settled && is_at_cursor);
    let (mut messages, mut bytes) = (0, 0);
    for stored in &batches {
        let offsets = deliverable_offsets(segment, stored, from, settled_in);
        if offsets.is_empty() {
            continue;
        }
        if client.is_some() {
            drop(spans::deliver(&stored.header.traceparent, segment, offsets.len() as u32));
        }
        (messages, bytes) = (messages + offsets.len(), bytes + stored.payload.len() as u64);
        let ranges = offsets.iter().map(|(first, end)| OffsetRange { first, last: end - 1 });
        read.deliveries.push(delivery_of(stored, ranges.collect()));
    }
    if let Some(client) = client {
        segment.rates().with_reader(client, |throttle| throttle.take(messages, bytes));
    }
    // The read may have found later messages.
    read.stable_offset = stable_offset.max(read.next);
    read.log_end = log_end.max(read.next);
    Ok(read)
}

/// The batch's messages from this offset on that were not recalled, and that this subscription still has to deliver.
fn deliverable_offsets(
    segment: &Segment,
    stored: &StoredBatch,
    from: u64,
    subscription: Option<SubscriptionId>,
) -> OffsetSet {
    let (ledger, mut offsets) = (segment.ledger(), OffsetSet::default());
    let (base, end) = (stored.base_offset.0, stored.end().0);
    for (first, last) in stored.kept().into_iter().filter(|(_, last)| from <= last.0) {
        offsets.insert(first.0.max(from), last.0 + 1);
    }
    for (first, end) in ledger.recalls().within(base, end) {
        offsets.remove(first, end);
    }
    let Some(id) = subscription else { return offsets };
    let start = ledger.due_start(id);
    if start.is_none() && ledger.position(id).is_none_or(|(_, holes)| holes == 0) {
        return offsets;
    }
    for offset in base.max(from)..end {
        let index = stored.header.index.as_ref();
        let due_ms = index.map_or(0, |it| it.schedule((offset - base) as usize).deliver_at_ms);
        let was_due =
            start.as_ref().is_some_and(|it| offset < it.end_offset && due_ms <= it.time_ms);
        if was_due || ledger.is_settled(id, Offset(offset)) {
            offsets.remove(offset, offset + 1);
        }
    }
    offsets
}
