//! Finds the staged batch that a delivery was cut from or converted from.
//!
//! Both leave the values of an uncompressed batch unchanged, so the delivery shares [pieces](super::pieces) with the batch that the
//! segment's tail cache has at its offset. That batch is looked up and indexed once for many deliveries.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use geminga_managed_ledger::staging::{PAYLOAD_BYTES_MIN, Reference, Staging};
use geminga_proto::{
    ids::{Offset, SegmentId},
    storage::v1::EntryHeader,
    v1::{Codec, Delivery, PayloadFormat},
};
use geminga_records::{Payload, StoredBatch};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::pieces;
use crate::context::BrokerContext;

/// Far below the time for which a payload that was found is kept for other brokers.
const REMEMBERED_FOR: Duration = Duration::from_secs(1);
const REMEMBERED_BYTES_MAX: usize = 4 << 20;
/// The charge for a remembered batch, without the positions of its values.
const SOURCE_BYTES: usize = 256 + size_of::<StoredBatch>();
/// Both brokers checksum all bytes from the first piece to the last: at most this many for each byte that is saved.
const READ_PER_SAVED_MAX: usize = 256;

/// The batches that deliveries were lately made from, by segment and base offset.
#[derive(Default)]
pub(crate) struct DeliverySources(Mutex<Remembered>);

#[derive(Default)]
struct Remembered {
    sources: BTreeMap<(SegmentId, Offset), Arc<Source>>,
    bytes: usize,
    until: Option<Instant>,
}

struct Source {
    batch: Weak<StoredBatch>,
    /// None if it is compressed, or not known to be staged.
    reference: Option<Reference>,
    values: Vec<Option<u32>>,
}

impl DeliverySources {
    fn of(&self, staging: &dyn Staging, id: SegmentId, batch: &Arc<StoredBatch>) -> Arc<Source> {
        let (key, now) = ((id, batch.base_offset), Instant::now());
        let mut all = self.0.lock();
        if all.until.is_none_or(|until| until <= now) || all.bytes > REMEMBERED_BYTES_MAX {
            *all = Remembered { until: Some(now + REMEMBERED_FOR), ..Remembered::default() };
        }
        // A segment that was loaded again may have another batch at this offset.
        if let Some(known) = all.sources.get(&key)
            && known.batch.as_ptr() == Arc::as_ptr(batch)
        {
            return Arc::clone(known);
        }
        drop(all);
        let is_plain = batch.header.codec() == Codec::Unspecified
            && batch.declares_size()
            && batch.decoded_bytes() <= batch.payload.len();
        let reference = is_plain.then(|| staging.find(id.topic, &batch.payload)).flatten();
        let values = reference.and_then(|_| value_positions(&batch.header, &batch.payload));
        let (batch, values) = (Arc::downgrade(batch), values.unwrap_or_default());
        let source = Arc::new(Source { batch, reference, values });
        let mut all = self.0.lock();
        all.bytes += SOURCE_BYTES + size_of_val(&source.values[..]);
        all.sources.insert(key, Arc::clone(&source));
        source
    }
}

/// A reference to staged bytes, and the description of the delivery's payload by them. None unless that is worth it.
pub(super) fn describe(
    shared: &BrokerContext,
    staging: &dyn Staging,
    id: SegmentId,
    delivery: &Delivery,
) -> Option<(Reference, Vec<u8>)> {
    let (payload, format) = (&delivery.payload, delivery.format);
    if delivery.format() != PayloadFormat::Native || delivery.codec() != Codec::Unspecified {
        return None;
    }
    let batch = shared.ownership.loaded(id)?.ledger().cached_batch(Offset(delivery.base_offset))?;
    let source = shared.delivery_sources.of(staging, id, &batch);
    let reference = source.reference?;

    let (count, uncompressed_size) = (delivery.record_count(), payload.len() as u32);
    let header = EntryHeader { format, count, uncompressed_size, ..EntryHeader::default() };
    let mut delivered = delivery.deliver.iter().flat_map(|range| range.first..=range.last);
    let places = value_positions(&header, payload)?.into_iter().zip(delivery.base_offset..);
    let hints = places.filter_map(|(at, offset)| {
        let offset = if delivery.sparse { delivered.next()? } else { offset };
        let from = source.values.get(offset.checked_sub(batch.base_offset.0)? as usize)?;
        Some((at? as usize, (*from)? as usize))
    });
    let (range, pieces) = pieces::describe(payload, &batch.payload, hints)?;
    let saved = payload.len().saturating_sub(pieces.len() + Reference::BYTES);
    let is_worth = saved >= PAYLOAD_BYTES_MIN / 2 && range.len() / READ_PER_SAVED_MAX <= saved;
    is_worth.then(|| (reference.part(&batch.payload, range), pieces))
}

/// For each offset of an uncompressed batch, the position of its message's value in the payload.
fn value_positions(header: &EntryHeader, payload: &Bytes) -> Option<Vec<Option<u32>>> {
    let mut records = Payload::of(header, payload).ok()?.records().ok()?;
    // A Kafka batch may have far more offsets than records.
    let mut positions = vec![None; payload.len().min(header.count as usize)];
    while let Some(Ok(record)) = records.read() {
        let at =
            record.value.and_then(|it| it.as_ptr().addr().checked_sub(payload.as_ptr().addr()));
        *positions.get_mut(record.place as usize)? =
            at.filter(|at| *at < payload.len()).map(|at| at as u32);
    }
    Some(positions)
}
