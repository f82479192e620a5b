//! Stored batches in Kafka's format.

use bytes::Bytes;
use geminga_groups::{ClientBatchFormat, ReadBatch};
use geminga_proto::{records::Damaged, v1::PayloadFormat};
use geminga_records::{
    StoredBatch,
    kafka::{Served, abort_marker, as_kafka},
};

use crate::metrics::KafkaMetrics;

pub(super) struct KafkaFormat<'a> {
    pub(super) metrics: &'a KafkaMetrics,
    /// Otherwise aborted records leave a gap.
    pub(super) has_markers: bool,
}

impl ClientBatchFormat for KafkaFormat<'_> {
    type Batch = Served;

    fn encode(&self, stored: &StoredBatch) -> Result<Served, Damaged> {
        self.metrics.conversions.inc_by((stored.header.format() != PayloadFormat::KafkaV2).into());
        as_kafka(stored)
    }

    fn needs_conversion(&self, stored: &StoredBatch) -> bool {
        stored.needs_conversion_to_kafka()
    }

    fn aborted(&self) -> Option<Served> {
        self.has_markers.then(abort_marker)
    }

    fn size(&self, batch: &Served) -> (u32, usize) {
        (batch.messages(), batch.bytes())
    }
}

/// The pieces of a batch in an answer. They keep its charge until they are written.
pub(super) fn pieces(read: ReadBatch<Served>) -> [Bytes; 2] {
    let [head, mut rest] = read.batch.at(read.base);
    if let Some(charge) = read.charge {
        charge.attach(&mut rest);
    }
    [head, rest]
}
