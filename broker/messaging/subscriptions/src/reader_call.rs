//! One read at a segment's owner for a reader without a stream. It returns the messages that the stream would deliver.

use std::net::SocketAddr;

use geminga_base::{errors::Refusal, storage_errors};
use geminga_catalog::queue_settings::parse_filter;
use geminga_core::{context::SharedContext, relay::ends::LogEnds};
use geminga_managed_ledger::CompactedReadError;
use geminga_ownership::Segment;
use geminga_proto::{
    ids::Offset,
    internal::v1::{LogRead, ReaderView, segment_request::ReadLog},
    v1::{OpenConsume, PayloadFormat, read_from::From as Place},
};

use crate::{
    reader::{as_stored, begin, cut, superseded},
    reader_filter::ReaderFilter,
    segment_reader::{
        BatchFilter, MissingOffsets, ReadMemory, ReadSource, SegmentRead, SegmentReadLimits,
        SegmentReader, confirm_owner,
    },
};

const READ_BYTES: u64 = 256 * 1024;
/// A read looks at this many messages at least, so that a long run of aborted or unwanted ones takes few calls.
const READ_MESSAGES_MIN: usize = 256;

/// With a `messages_max` of 0 it only finds the offset and the ends.
pub(super) async fn read(
    shared: &SharedContext,
    segment: &Segment,
    request: &ReadLog,
    view: &ReaderView,
) -> Result<LogRead, Refusal> {
    let mut filter = parse_filter(&view.filter)?.map(ReaderFilter::new);
    let LogEnds { stable_offset, log_end } = LogEnds::of(segment);
    // A stale owner would move the reader back to its own end.
    if matches!(request.from.and_then(|from| from.from), Some(Place::Offset(at)) if at > log_end) {
        confirm_owner(shared, segment).await?;
    }
    let open =
        OpenConsume { reader: request.from, compacted: view.compacted, ..OpenConsume::default() };
    let (from, compacted) = begin(segment, &open).await?;
    let since = compacted.and_then(|now| view.horizon.map(Offset).or(now.since));
    let horizon = since.map(|offset| offset.0);
    let mut read = LogRead { next: from, stable_offset, log_end, horizon, ..LogRead::default() };
    segment.ledger().follow();
    if request.messages_max == 0 || from >= stable_offset {
        return Ok(read);
    }
    let client: Option<SocketAddr> = request.client.parse().ok();
    read.pause_ms = client.map_or(0, |it| segment.rates().reader_wait(it).as_millis() as u64);
    if read.pause_ms > 0 {
        return Ok(read);
    }

    let format = PayloadFormat::Unspecified;
    let source = match view.compacted {
        true => ReadSource::Compacted { format, since },
        false => ReadSource::Log(format),
    };
    let limits = SegmentReadLimits {
        bytes_max: READ_BYTES,
        messages_max: READ_MESSAGES_MIN.max(request.messages_max as usize),
        memory: ReadMemory::Budget { copies: 1 },
        missing: MissingOffsets::Skip,
        batches: BatchFilter::Deliverable,
    };
    let mut reader = SegmentReader::new(shared, segment, source, Offset(from));
    let SegmentRead { turn: _turn, permit: _permit, batches, .. } =
        reader.next(limits).await.map_err(|error| match error {
            CompactedReadError::Superseded => superseded(),
            CompactedReadError::Read(error) => storage_errors::of_read(&error),
        })?;
    read.next = from.max(reader.position().0);
    let (limit, mut messages, mut bytes) = (u64::from(request.messages_max), 0, 0);
    for stored in &batches {
        let mut whole = as_stored(stored);
        if let Some(filter) = &mut filter {
            let matching = Box::pin(filter.matching(shared, stored, &whole.deliver)).await;
            whole.deliver = matching;
        }
        let delivery = cut(whole, from, limit - messages);
        let Some(last) = delivery.deliver.last().map(|range| range.last) else { continue };
        messages += delivery.deliver.iter().map(|range| range.last + 1 - range.first).sum::<u64>();
        bytes += delivery.payload.len() as u64;
        read.deliveries.push(delivery);
        if messages == limit {
            read.next = last + 1;
            break;
        }
    }
    if let Some(client) = client {
        segment.rates().with_reader(client, |throttle| throttle.take(messages, bytes));
    }
    shared.metrics.dispatch_messages.inc_by(messages);
    shared.metrics.dispatch_bytes.inc_by(bytes);
    Ok(read)
}
