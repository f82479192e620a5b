//! Reads and appends the entries of a registry's log: at its owner, and from any broker.

use bytes::Bytes;
use geminga_base::{
    errors::{Refusal, loading, newer},
    storage_errors,
};
use geminga_core::{
    context::{BrokerContext, SharedContext},
    relay,
};
use geminga_managed_ledger::{
    ProducerOpened, PublishBatch, PublishError, ReadError, StoredBatch, list,
};
use geminga_ownership::Segment;
use geminga_proto::{
    ids::{Offset, SegmentId, TopicId},
    internal::v1::{
        SchemaEntries,
        segment_request::{AppendSchemas, ReadSchemas},
    },
    reason::Reason,
    storage::v1::SchemaChange,
    v1::{Batch, Codec, PayloadFormat, RecordIndex},
};
use prost::Message;

use crate::{
    replay::Replay,
    state::{FORMAT, State},
};

/// The size of one read, and of one part of a snapshot.
pub(super) const PART_BYTES: u64 = 1 << 20;
const READ_ENTRIES: usize = 4_096;
/// Attempts for one append whose owner is fenced meanwhile.
const OWNERS_MAX: u32 = 4;

pub(super) fn segment_of(log: TopicId) -> SegmentId {
    SegmentId { topic: log, segment: 0 }
}

/// The owner's end of [`read_to_end`].
///
/// # Errors
/// READ_DAMAGED; SEGMENT_LOADING if the log cannot be read now.
pub async fn read_here(
    context: &BrokerContext,
    segment: &Segment,
    from: u64,
) -> Result<SchemaEntries, Refusal> {
    check_is_log(segment)?;
    let (ledger, provisional) = (segment.ledger(), !context.lease_status.confirmed());
    ledger.exempt_from_throttle();
    let (mut first, cuts) = (from, list::cuts(ledger.role()).copied().collect());
    loop {
        let log_end = ledger.next_offset().0;
        if first >= log_end {
            return Ok(SchemaEntries { first, changes: Vec::new(), log_end, provisional, cuts });
        }
        match ledger.read_as_stored(Offset(first), PART_BYTES as usize, READ_ENTRIES).await {
            Ok(batches) => {
                let (next, changes) = changes_in(batches, first);
                if !changes.is_empty() {
                    return Ok(SchemaEntries { first: next, changes, log_end, provisional, cuts });
                }
                if next == first {
                    return Err(loading(segment.id()));
                }
                first = next;
            }
            Err(ReadError::Trimmed { first: next } | ReadError::Lost { next }) => {
                first = next.0.clamp(first + 1, ledger.next_offset().0.max(first + 1));
            }
            Err(error) => return Err(storage_errors::of_read(&error)),
        }
    }
}

/// The first run of changes from this offset on, and its offset. A restore marks the entries that a ledger has lost with a batch
/// without a payload, which may begin before `from`.
fn changes_in(batches: Vec<StoredBatch>, from: u64) -> (u64, Vec<Bytes>) {
    let (mut first, mut changes) = (from, Vec::new());
    for batch in batches {
        match (batch.payload.is_empty(), changes.len() as u64) {
            (true, 0) => first = first.max(batch.end().0),
            (false, 0) => (first, changes) = (batch.base_offset.0, vec![batch.payload]),
            (false, count) if batch.base_offset.0 == first + count => changes.push(batch.payload),
            _ => break,
        }
    }
    (first, changes)
}

/// The owner's end of [`append`].
///
/// # Errors
/// UNEXPECTED_OFFSET if nothing was stored, and the caller must read on; an error of the log.
pub async fn append_here(
    context: &BrokerContext,
    segment: &Segment,
    request: &AppendSchemas,
) -> Result<(), Refusal> {
    check_is_log(segment)?;
    let (ledger, offset) = (segment.ledger(), Offset(request.offset));
    let overtaken = || Refusal::new(Reason::UnexpectedOffset, "another change was stored first");
    if offset < ledger.next_offset() {
        // The answer to an earlier attempt may have been lost.
        let stored = ledger.read_as_stored(offset, 1, 1).await.unwrap_or_default();
        let is_stored = stored.first().is_some_and(|batch| batch.payload == request.change);
        return if is_stored { Ok(()) } else { Err(overtaken()) };
    }
    let permit = context.publish_bytes.acquire(request.change.len() as u64).await;
    let publish = |numbered: Batch, producer: &ProducerOpened| {
        ledger.publish(PublishBatch {
            producer: producer.id.clone(),
            stream_number: 0,
            connection: 0,
            prev: numbered.prev_sequence,
            lo: numbered.lo_sequence,
            hi: numbered.hi_sequence,
            count: 1,
            format: PayloadFormat::Native.into(),
            codec: Codec::Unspecified.into(),
            uncompressed_size: request.change.len() as u32,
            index: RecordIndex::default(),
            payload: Bytes::copy_from_slice(&request.change),
            expected_offset: Some(offset),
            layout_epoch: 0,
            addressee: None,
            divisible_bytes: None,
            txn: None,
            checkpoint: Bytes::new(),
            traceparent: String::new(),
            trace: None,
            permit,
        })
    };
    let (session, stored) = segment.anonymous().publish(ledger, Batch::default(), publish).await?;
    let Err(error) = stored.await else { return Ok(()) };
    segment.anonymous().give_up(session).await;
    Err(match error {
        // All but the first mean that an earlier refusal has broken the session's chain.
        PublishError::UnexpectedOffset { .. }
        | PublishError::OutOfSequence { .. }
        | PublishError::UnknownProducer
        | PublishError::StaleStream
        | PublishError::ProducerFenced => overtaken(),
        error => storage_errors::of_publish(&error),
    })
}

fn check_is_log(segment: &Segment) -> Result<(), Refusal> {
    match segment.topic().is_of_schemas() {
        true => Ok(()),
        false => Err(Refusal::request("this segment is not the log of a schema registry")),
    }
}

/// Decodes from a slice, so that the state keeps no read buffer alive.
///
/// # Errors
/// NEWER_VERSION, READ_DAMAGED.
pub(super) fn decode(entry: &[u8]) -> Result<SchemaChange, Refusal> {
    match SchemaChange::decode(entry) {
        Ok(change) if change.format == FORMAT => Ok(change),
        Ok(change) if change.format > FORMAT => {
            Err(newer(format!("a schema registry's log has the format {}", change.format)))
        }
        _ => Err(Refusal::new(
            Reason::ReadDamaged,
            "an entry of the schema registry cannot be decoded",
        )),
    }
}

/// Applies the entries that `replay` lacks. True if the owner's claim is provisional. A cancelled call keeps its progress.
///
/// # Errors
/// As [`read_here`] and [`relay::ask`].
pub(super) async fn read_to_end(
    context: &SharedContext,
    log: TopicId,
    replay: &mut Replay,
) -> Result<bool, Refusal> {
    loop {
        let entries = ask(context, log, ReadSchemas { from: replay.next }).await?;
        if !replay.follow_cuts(&entries.cuts) {
            continue;
        }
        replay.skip_to(entries.first);
        for entry in &entries.changes {
            replay.apply(decode(entry)?);
        }
        if replay.next >= entries.log_end {
            return Ok(entries.provisional);
        }
    }
}

/// Stores an entry at this offset. False if another one was stored there.
///
/// # Errors
/// As [`append_here`] and [`relay::ask`].
pub(super) async fn append(
    context: &SharedContext,
    log: TopicId,
    offset: u64,
    change: Bytes,
) -> Result<bool, Refusal> {
    match ask(context, log, AppendSchemas { offset, change }).await {
        Err(refusal) if refusal.reason == Reason::UnexpectedOffset => Ok(false),
        answer => answer.map(|()| true),
    }
}

/// Stores a snapshot from this offset on. False if another entry came between its parts.
///
/// # Errors
/// As [`append`].
pub(super) async fn append_snapshot(
    context: &SharedContext,
    log: TopicId,
    offset: u64,
    state: &State,
) -> Result<bool, Refusal> {
    for (part, offset) in state.snapshot(PART_BYTES).into_iter().zip(offset..) {
        if !append(context, log, offset, part.encode_to_vec().into()).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Both calls may be repeated, so they follow the log to its next owner.
async fn ask<C: relay::OwnerCall>(
    context: &SharedContext,
    log: TopicId,
    call: C,
) -> Result<C::Reply, Refusal> {
    let mut owners = 1;
    loop {
        match relay::ask(context, segment_of(log), call.clone()).await {
            Err(refusal)
                if matches!(refusal.reason, Reason::SegmentFenced | Reason::ShuttingDown)
                    && owners < OWNERS_MAX =>
            {
                tokio::time::sleep(std::time::Duration::from_millis(100) * owners).await;
                owners += 1;
            }
            answer => return answer,
        }
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::storage::v1::EntryHeader;

    use super::*;

    #[test]
    fn entries_that_a_restore_marked_as_lost_are_a_gap_and_no_change() {
        let read = |batches: &[(u64, u32, &'static str)], from: u64| {
            let stored = batches.iter().map(|&(offset, count, payload)| StoredBatch {
                base_offset: Offset(offset),
                header: EntryHeader { count, ..EntryHeader::default() },
                payload: Bytes::from_static(payload.as_bytes()),
            });
            let (first, changes) = changes_in(stored.collect(), from);
            (first, changes.len())
        };
        let log = [(0, 1, "a"), (1, 1, "b"), (2, 3, ""), (5, 1, "c")];
        assert_eq!(read(&log, 0), (0, 2));
        assert_eq!(read(&log[2..], 2), (5, 1));
        assert_eq!(read(&log[2..3], 3), (5, 0));
    }
}
