//! Converts a batch for the log, and its outcome for the producer. Streams and single calls share this.

use bytes::Bytes;
use geminga_core::spans;
use geminga_managed_ledger::{ProducerOpened, PublishBatch, Stored};
use geminga_ownership::Segment;
use geminga_proto::{
    ids::Offset,
    v1::{Batch, Receipt},
};
use geminga_runtime::{budget::Permit, telemetry::TraceContext};

/// A smaller payload is copied: in the caches it would keep a whole receive buffer of up to 128 KiB alive, which no budget counts.
const COPIED_BELOW_BYTES: usize = 16 * 1024;

pub(super) fn receipt(segment: &Segment, hi_sequence: u64, stored: &Stored) -> Receipt {
    Receipt {
        hi_sequence,
        base_offset: stored.base_offset.map_or(u64::MAX, |offset| offset.0),
        count: stored.count,
        level: segment.ledger().level().into(),
        epoch: segment.ledger().client_epoch().0,
        duplicate: stored.duplicate,
    }
}

pub(super) fn to_publish(
    batch: Batch,
    producer: &ProducerOpened,
    stream_number: u64,
    permit: Permit,
    trace: Option<TraceContext>,
) -> PublishBatch {
    PublishBatch {
        producer: producer.id.clone(),
        stream_number,
        connection: 0,
        prev: batch.prev_sequence,
        lo: batch.lo_sequence,
        hi: batch.hi_sequence,
        count: batch.count,
        format: batch.format,
        codec: batch.codec,
        uncompressed_size: batch.uncompressed_size,
        index: batch.index.unwrap_or_default(),
        payload: match batch.payload.len() < COPIED_BELOW_BYTES {
            true => Bytes::copy_from_slice(&batch.payload),
            false => batch.payload,
        },
        expected_offset: batch.expected_offset.map(Offset),
        layout_epoch: batch.layout_epoch,
        addressee: None,
        divisible_bytes: None,
        checkpoint: Bytes::new(),
        txn: None,
        traceparent: spans::sound(&batch.traceparent),
        trace,
        permit,
    }
}
