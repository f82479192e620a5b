//! Publishes scheduled messages when they are due (SM3).
//!
//! ```text
//! send ─► TOPIC$scheduled ─► due: expires for the subscription `due` ─► numbered like a dead letter ─► its segment of TOPIC
//! ```
//! In the hidden topic a record's key is the number of that segment, and its value is the encoded record of the message.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt, stream};
use geminga_base::{errors::Refusal, storage_errors};
use geminga_catalog::half::CHECK_ID;
use geminga_core::{hooks::RoutedDeadLetter, relay};
use geminga_dispatcher::DeadLetter;
use geminga_managed_ledger::{ReadError, StoredBatch};
use geminga_ownership::Segment;
use geminga_proto::{
    ids::{Offset, SegmentId},
    index::Schedule,
    internal::v1::segment_request::{ReadProducers, Scheduled, scheduled::Step},
    reason::Reason,
    v1::{Delivery, OffsetRange, Record, RecordBatch},
};
use geminga_runtime::backoff::Backoff;
use prost::Message;
use tokio::time::sleep;

use crate::{
    ForwardVerdict, ForwardedKind, MessageForwarder, Subscriptions, reader::delivery_of,
    router::batch_of,
};

/// A round takes no further message once it has this many bytes.
const ROUND_BYTES: usize = 1 << 20;
const SEGMENTS_AT_ONCE: usize = 16;
const BACKOFF: Backoff = Backoff::from_millis(50, 5_000);

/// The record that keeps a message for this segment in the hidden topic.
pub fn wrap(segment: u32, record: &Record) -> Record {
    Record {
        key: Some(segment.to_be_bytes().to_vec().into()),
        value: Some(record.encode_to_vec().into()),
        ..Record::default()
    }
}

/// The result has its own copy of the bytes, and so keeps no stored batch in memory.
pub fn unwrap(kept: &Record) -> Option<(u32, Record)> {
    let segment = u32::from_be_bytes(kept.key.as_deref()?.try_into().ok()?);
    Some((segment, Record::decode(kept.value.as_deref()?).ok()?))
}

fn damaged() -> Refusal {
    Refusal::new(Reason::ReadDamaged, "a scheduled message cannot be decoded")
}

/// The messages of a batch from this offset on that still wait, as their producer sent them.
pub(super) fn waiting(
    log: &Segment,
    stored: &StoredBatch,
    from: u64,
) -> Result<Option<Delivery>, Refusal> {
    let ledger = log.ledger();
    let deliver: Vec<_> = (from.max(stored.base_offset.0)..stored.end().0)
        .filter(|at| !ledger.is_settled(CHECK_ID, Offset(*at)) && !ledger.recalls().contains(*at))
        .map(|at| OffsetRange { first: at, last: at })
        .collect();
    if deliver.is_empty() {
        return Ok(None);
    }
    let mut batch = RecordBatch::decode(stored.payload.clone()).map_err(|_| damaged())?;
    for record in &mut batch.records {
        *record = unwrap(record).ok_or_else(damaged)?.1;
    }
    let payload = batch.encode_to_vec();
    let uncompressed_size = payload.len() as u32;
    Ok(Some(Delivery {
        uncompressed_size,
        payload: payload.into(),
        ..delivery_of(stored, deliver)
    }))
}

/// Publishes the first of these due messages, and returns the number of the last one that is done. It never gives up.
pub(super) async fn publish_due(
    shared: Arc<Subscriptions>,
    log: Arc<Segment>,
    due: Vec<DeadLetter>,
) -> u64 {
    let mut backoff = BACKOFF;
    loop {
        match round(&shared, &log, &due).await {
            Ok(last) => return last,
            Err(refusal) => {
                shared.core.metrics.refuse(refusal.reason);
                tracing::warn!(topic = %log.topic(), %refusal, "failed to publish scheduled messages that are due; will retry");
            }
        }
        sleep(backoff.next_pause()).await;
    }
}

async fn round(
    shared: &Arc<Subscriptions>,
    log: &Segment,
    due: &[DeadLetter],
) -> Result<u64, Refusal> {
    let mut by_segment: BTreeMap<u32, Vec<RoutedDeadLetter>> = BTreeMap::new();
    let (mut at_hand, mut bytes, mut last) = (BTreeMap::new(), 0, 0);
    for (place, one) in due.iter().enumerate() {
        if !at_hand.contains_key(&one.offset) {
            at_hand = read(log, &due[place..]).await?;
        }
        if let Some((kept, schedule)) = at_hand.remove(&one.offset)
            && !log.ledger().recalls().contains(one.offset)
        {
            bytes += kept.encoded_len();
            if bytes > ROUND_BYTES && !by_segment.is_empty() {
                break;
            }
            let (segment, record) = unwrap(&kept).ok_or_else(damaged)?;
            let schedule = Schedule { deliver_at_ms: 0, ..schedule };
            let message = RoutedDeadLetter { number: one.number, record, schedule };
            by_segment.entry(segment).or_default().push(message);
        }
        last = one.number;
    }
    drop(at_hand);
    let (topic, mut stores) = (log.id().topic.visible(), Vec::new());
    for (segment, messages) in by_segment {
        stores.push(store(
            shared,
            SegmentId { topic, segment },
            log.ledger().numbering(),
            messages,
        ));
    }
    let stored: Vec<_> = stream::iter(stores).buffer_unordered(SEGMENTS_AT_ONCE).collect().await;
    stored.into_iter().collect::<Result<(), Refusal>>().map(|()| last)
}

/// The records by offset: of the first message unless a restore has lost it, and of some that follow it in the log.
async fn read(
    log: &Segment,
    due: &[DeadLetter],
) -> Result<BTreeMap<u64, (Record, Schedule)>, Refusal> {
    let (ledger, first) = (log.ledger(), due[0].offset);
    let run = due.iter().zip(first..).take_while(|(one, offset)| one.offset == *offset).count();
    let batches = match ledger.read_past_open_as_stored(Offset(first), ROUND_BYTES, run).await {
        Err(ReadError::Lost { .. }) => Vec::new(),
        Err(_) if first < ledger.first_offset().0 => Vec::new(),
        read => read.map_err(|error| storage_errors::of_read(&error))?,
    };
    let mut found = BTreeMap::new();
    for batch in batches {
        let records = RecordBatch::decode(batch.payload).map_err(|_| damaged())?.records;
        let index = batch.header.index.unwrap_or_default();
        for (place, record) in records.into_iter().enumerate() {
            found.insert(batch.base_offset.0 + place as u64, (record, index.schedule(place)));
        }
    }
    Ok(found)
}

/// Stores the messages that the segment does not have yet.
async fn store(
    shared: &Arc<Subscriptions>,
    id: SegmentId,
    numbering: u64,
    messages: Vec<RoutedDeadLetter>,
) -> Result<(), Refusal> {
    let call =
        ReadProducers { names: vec![geminga_publish::scheduled_producer(id.topic, numbering)] };
    let last = relay::ask(&shared.core, id, call).await?.first().map_or(0, |one| one.sequence);
    let mut forwarder = MessageForwarder::new(ForwardedKind::Routed, messages.as_slice());
    forwarder.skip(messages.partition_point(|one| one.number <= last));
    forwarder.limit_batches(shared.core.config.limits.batch_records_max as usize);
    while !forwarder.remaining().is_empty() {
        let step = Some(Step::Publish(batch_of(forwarder.batch())));
        let Err(refusal) = relay::ask(&shared.core, id, Scheduled { step, numbering }).await else {
            shared.metrics.scheduled_published.inc_by(forwarder.batch().len() as u64);
            forwarder.on_stored();
            continue;
        };
        if forwarder.on_refusal(&refusal, || false) != ForwardVerdict::Halved {
            return Err(refusal);
        }
    }
    Ok(())
}
