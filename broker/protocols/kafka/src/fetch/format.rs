//! Stored batches in Kafka's format.

use bytes::{Bytes, BytesMut};
use geminga_groups::{ClientBatchFormat, PlainRun, ReadBatch};
use geminga_proto::{records::Damaged, v1::PayloadFormat};
use geminga_records::{
    StoredBatch,
    kafka::{Served, abort_marker, as_kafka, write_run},
};
use geminga_runtime::disk::Buffers;
use parking_lot::Mutex;

use crate::metrics::KafkaMetrics;

/// A run is copied if its batches are smaller than this on average. Larger ones are cheaper as pieces of their own.
const COPIED_BELOW_BYTES: usize = 32 << 10;
/// The largest buffer that small runs share. Its unused end is not charged: that is less than one such run, except in a Fetch's last buffer.
const SHARED_BYTES: usize = 32 << 10;
const SMALL_RUN_BYTES_MAX: usize = SHARED_BYTES / 8;
/// From this many partitions on, the small runs of an answer share their buffers.
const SHARING_PARTITIONS_MIN: usize = 4;

pub(super) struct KafkaFormat<'a> {
    pub(super) metrics: &'a KafkaMetrics,
    /// Otherwise aborted records leave a gap.
    pub(super) has_markers: bool,
    /// Without them no run is copied.
    pub(super) buffers: Option<&'a Buffers>,
    pub(super) shared: SharedBuffer,
}

/// The buffer that the small runs of one answer share.
#[derive(Default)]
pub(super) struct SharedBuffer {
    free: Mutex<BytesMut>,
    partitions: usize,
}

impl SharedBuffer {
    pub(super) fn for_partitions(self, partitions: usize) -> Self {
        Self { partitions, ..self }
    }

    /// `None` if the run should get a buffer of its own. A new buffer has space for one such run of each partition, so a small answer
    /// keeps little memory.
    fn take(&self, bytes: usize) -> Option<BytesMut> {
        if self.partitions < SHARING_PARTITIONS_MIN || bytes > SMALL_RUN_BYTES_MAX {
            return None;
        }
        let mut free = self.free.lock();
        if free.capacity() < bytes {
            *free =
                BytesMut::with_capacity(bytes.saturating_mul(self.partitions).min(SHARED_BYTES));
        }
        free.resize(bytes, 0);
        Some(free.split())
    }
}

/// Records that an answer takes whole or not at all.
pub(super) enum ClientBatch {
    One(Served),
    /// Consecutive batches, which have their offsets.
    Run {
        bytes: Bytes,
        messages: u32,
    },
}

impl ClientBatch {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::One(batch) => batch.bytes(),
            Self::Run { bytes, .. } => bytes.len(),
        }
    }

    pub(super) fn messages(&self) -> u32 {
        match self {
            Self::One(batch) => batch.messages(),
            Self::Run { messages, .. } => *messages,
        }
    }
}

impl ClientBatchFormat for KafkaFormat<'_> {
    type Batch = ClientBatch;

    fn encode(&self, stored: &StoredBatch) -> Result<ClientBatch, Damaged> {
        self.metrics.conversions.inc_by((stored.header.format() != PayloadFormat::KafkaV2).into());
        as_kafka(stored).map(ClientBatch::One)
    }

    fn encode_run(&self, run: &PlainRun) -> Option<ClientBatch> {
        let bytes = run.payload_bytes();
        if run.format() != PayloadFormat::KafkaV2 || bytes >= run.count() * COPIED_BELOW_BYTES {
            return None;
        }
        let buffers = self.buffers?;
        if let Some(mut part) = self.shared.take(bytes) {
            let messages = write_run(run.payloads(), &mut part)?;
            return Some(ClientBatch::Run { bytes: part.freeze(), messages });
        }
        let mut buffer = buffers.take(bytes);
        let messages = write_run(run.payloads(), &mut buffer)?;
        Some(ClientBatch::Run { bytes: buffer.freeze(), messages })
    }

    fn needs_conversion(&self, stored: &StoredBatch) -> bool {
        stored.needs_conversion_to_kafka()
    }

    fn aborted(&self) -> Option<ClientBatch> {
        self.has_markers.then(|| ClientBatch::One(abort_marker()))
    }

    fn size(&self, batch: &ClientBatch) -> (u32, usize) {
        (batch.messages(), batch.bytes())
    }
}

/// The pieces of a batch in an answer. They keep its charge until they are written.
pub(super) fn pieces(read: ReadBatch<ClientBatch>) -> [Bytes; 2] {
    let [head, mut rest] = match read.batch {
        ClientBatch::One(batch) => batch.at(read.base),
        ClientBatch::Run { bytes, .. } => [Bytes::new(), bytes],
    };
    if let Some(charge) = read.charge {
        charge.attach(&mut rest);
    }
    [head, rest]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_buffer_has_space_for_one_run_of_each_partition_up_to_its_limit() {
        for (partitions, left) in [(4_usize, 300_usize), (1_000, SHARED_BYTES - 100)] {
            let shared = SharedBuffer::default().for_partitions(partitions);
            assert_eq!(shared.take(100).map(|part| part.len()), Some(100));
            assert_eq!(shared.free.lock().capacity(), left);
        }
    }
}
