//! Reads a segment at its owner, for a consumer that pulls by offset and keeps its position in a shared subscription.

use std::net::SocketAddr;

use geminga_managed_ledger::{ReadError, StoredBatch};
use geminga_metadata::keys;
use geminga_proto::{
    ids::{Offset, SubscriptionId},
    internal::v1::{LogRead, segment_request::ReadLog},
    offset_set::OffsetSet,
    reason::Reason,
    storage::v1::ListValue,
    v1::{OffsetRange, read_from::From as Place},
};
use geminga_runtime::{boxed, budget::Permit};

use super::{
    read_budget,
    reader::{delivery_of, offset_of},
};
use crate::{
    catalog::Record, context::SharedContext, errors::Refusal, ownership::Segment,
    relay::ends::LogEnds, spans, storage_errors,
};

const READ_BYTES: u64 = 256 * 1024;
/// Without a delivery rate, a read brings the messages of this many pulls.
const PULLS_AHEAD: usize = 8;

/// # Errors
/// NOT_OWNER; a read error.
#[boxed]
pub(crate) async fn read_log_here(
    shared: &SharedContext,
    segment: &Segment,
    asked: &ReadLog,
) -> Result<LogRead, Refusal> {
    let ledger = segment.ledger();
    let id = (asked.subscription != 0).then_some(SubscriptionId(asked.subscription));
    let LogEnds { stable_offset, log_end } = LogEnds::of(segment);
    let first_offset = ledger.first_offset_with_view().0;
    let cursor = id.and_then(|id| ledger.position(id));
    let mut read = LogRead {
        next: first_offset.max(cursor.map_or(0, |(next, _)| next.0)),
        first_offset,
        stable_offset,
        log_end,
        // Before the recalls are looked at (L12).
        now_ms: shared.catalog.now_ms(),
        has_no_offset: id.and_then(|id| ledger.committed(id)).is_some_and(|it| it.offset < 0),
        ..LogRead::default()
    };
    if matches!(asked.from.and_then(|from| from.from), Some(Place::Offset(at)) if at > log_end) {
        return confirm_owner(shared, segment).await.map(|()| read);
    }
    let from = offset_of(segment, asked.from).await?;
    read.next = if asked.only_forward { from.max(read.next) } else { from };
    if asked.messages_max == 0 {
        return Ok(read);
    }
    ledger.follow();
    let client: Option<SocketAddr> = asked.client.parse().ok();
    read.pause_ms = client.map_or(0, |it| segment.rates().reader_wait(it).as_millis() as u64);
    if read.next >= stable_offset || read.pause_ms > 0 {
        return Ok(read);
    }

    let batch_bytes = ledger.uncached_batch_bytes(Offset(read.next));
    let _turn = shared.large_reads.turn(read_budget::reader_of(segment, id), batch_bytes).await;
    let held = read_budget::share(&shared.dispatch_bytes, READ_BYTES);
    let bytes_max = held.as_ref().map_or(1, Permit::bytes) as usize;
    let reads_ahead = client.is_some() && !segment.rates().limits_delivery();
    let messages_max = asked.messages_max as usize * if reads_ahead { PULLS_AHEAD } else { 1 };
    let batches = match ledger.read(Offset(read.next), bytes_max, messages_max).await {
        Err(ReadError::Trimmed { first: next } | ReadError::Lost { next }) => {
            return Ok(LogRead { next: read.next.max(next.0), ..read });
        }
        batches => batches.map_err(|error| storage_errors::of_read(&error))?,
    };
    let is_at_cursor = cursor.is_some_and(|(next, _)| next.0 <= read.next);
    let settled_in = id.filter(|_| asked.skips_settled && is_at_cursor);
    let (mut messages, mut bytes) = (0, 0);
    for stored in &batches {
        let from = read.next;
        read.next = from.max(stored.end().0);
        if !stored.is_for(id) {
            continue;
        }
        let wanted = wanted(segment, stored, from, settled_in);
        if wanted.is_empty() {
            continue;
        }
        if client.is_some() {
            drop(spans::deliver(&stored.header.traceparent, segment, wanted.len() as u32));
        }
        (messages, bytes) = (messages + wanted.len(), bytes + stored.payload.len() as u64);
        let ranges = wanted.iter().map(|(first, end)| OffsetRange { first, last: end - 1 });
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
fn wanted(
    segment: &Segment,
    stored: &StoredBatch,
    from: u64,
    subscription: Option<SubscriptionId>,
) -> OffsetSet {
    let (ledger, mut wanted) = (segment.ledger(), OffsetSet::default());
    let (base, end) = (stored.base_offset.0, stored.end().0);
    for (first, last) in stored.kept().into_iter().filter(|(_, last)| from <= last.0) {
        wanted.insert(first.0.max(from), last.0 + 1);
    }
    for (first, end) in ledger.recalls().within(base, end) {
        wanted.remove(first, end);
    }
    let Some(id) = subscription else { return wanted };
    let start = ledger.due_start(id);
    if start.is_none() && ledger.position(id).is_none_or(|(_, holes)| holes == 0) {
        return wanted;
    }
    for offset in base.max(from)..end {
        let index = stored.header.index.as_ref();
        let due_ms = index.map_or(0, |it| it.schedule((offset - base) as usize).deliver_at_ms);
        let was_due =
            start.as_ref().is_some_and(|it| offset < it.end_offset && due_ms <= it.time_ms);
        if was_due || ledger.is_settled(id, Offset(offset)) {
            wanted.remove(offset, offset + 1);
        }
    }
    wanted
}

/// An offset is too high only if the client cannot have read further at the next owner.
async fn confirm_owner(shared: &SharedContext, segment: &Segment) -> Result<(), Refusal> {
    let (_, list) = shared.catalog.store().get(&keys::segment_list(segment.id())).await?;
    let list = list.map(|list| ListValue::decode_value(&list)).transpose()?;
    if list.is_none_or(|list| list.epoch != segment.epoch().0) {
        return Err(Refusal::new(Reason::NotOwner, "the segment has another owner"));
    }
    Ok(())
}
