//! Charges the batches of a read at their decoded size, before they are converted.
//!
//! ```text
//! stored batches ─► plan ─► memory for a batch beyond the read's share ─► join chunks ─► turn to decode ─► convert
//! ```
//! The memory is a [`ConversionCharge`] for a Kafka consumer. A dispatcher may keep a batch for as long as it likes, so a native reader
//! takes the turn that a stored batch of that size needs.

use geminga_connections::limits::{BatchReader, is_large};
pub use geminga_connections::limits::{ConversionCharge, ConversionMemory, LargeReadTurn};
use geminga_core::context::BrokerContext;
use geminga_managed_ledger::{ManagedLedger, ReadError, StoredBatch};
use geminga_proto::{
    ids::{Offset, TopicId},
    names::TopicName,
    records::BATCH_BYTES_MAX,
    v1::PayloadFormat,
};
use geminga_publish::{INFLATE_INLINE_BYTES_MAX, inflate_elsewhere};
use geminga_records::kafka::INFLATED_BYTES_MAX;
pub use geminga_records::why_unconverted;

use crate::Subscriptions;

/// The [decoded size](StoredBatch::decoded_bytes) of a batch. The caller must hold no turn to decode. Cancel-safe.
pub async fn measure(context: &BrokerContext, batch: &StoredBatch) -> usize {
    match batch.decoded_bytes_within(INFLATE_INLINE_BYTES_MAX) {
        Some(bytes) => bytes,
        None => Box::pin(measure_elsewhere(context, batch.clone())).await,
    }
}

async fn measure_elsewhere(context: &BrokerContext, batch: StoredBatch) -> usize {
    // A turn is for two copies, and the decoder's window is one at most.
    let _decoding = context.large_reads.turn_to_decode(INFLATED_BYTES_MAX as u64 / 2).await;
    inflate_elsewhere(move || batch.decoded_bytes()).await
}

/// The decoded size of a batch, or the largest possible one if it cannot be measured on the runtime's threads.
pub(crate) fn decoded_bytes_at_most(batch: &StoredBatch) -> usize {
    batch.decoded_bytes_within(INFLATE_INLINE_BYTES_MAX).unwrap_or(INFLATED_BYTES_MAX)
}

/// Whether a batch is large once it is decoded, and a turn for its stored size does not cover that.
#[must_use]
pub fn outgrows_turn(stored_bytes: u64, decoded_bytes: u64) -> bool {
    is_large(decoded_bytes) && (!is_large(stored_bytes) || decoded_bytes > 2 * stored_bytes)
}

impl Subscriptions {
    /// Waits until a protocol may decompress a delivery that [outgrows its turn](outgrows_turn). The caller attaches the turn to what it
    /// writes. Cancel-safe.
    pub async fn turn_to_open(&self, topic: &TopicName, decoded_bytes: u64) -> LargeReadTurn {
        // Inboxes have no id, and count as one topic.
        let id = self.core.metadata_cache.topic_named(topic).map_or(TopicId(0), |it| it.id);
        let reader =
            BatchReader { tenant: topic.namespace().tenant().as_str(), holder: (id, None) };
        self.core.large_reads.turn(reader, decoded_bytes).await
    }
}

/// The batches that a read converts, and the memory for that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConversionPlan {
    /// The number of batches; at least one if there is any. The others are left to the next read.
    pub count: usize,
    /// The decoded size of the largest of them that is converted.
    pub largest_bytes: u64,
    /// The decoded size of a large batch that exceeds the read's share. It is the last, and the only one with any bytes.
    pub excess_bytes: Option<u64>,
}

/// Makes a [`ConversionPlan`] batch by batch, so that none is measured in vain. Pure.
#[derive(Debug)]
pub struct ConversionPlanner {
    pub plan: ConversionPlan,
    share_bytes: usize,
    bytes: usize,
}

impl ConversionPlanner {
    #[must_use]
    pub fn new(share_bytes: usize) -> Self {
        Self { plan: ConversionPlan::default(), share_bytes, bytes: 0 }
    }

    /// The index of the batch to add next; none if the plan is complete.
    #[must_use]
    pub fn next_index(&self) -> Option<usize> {
        (self.bytes < self.share_bytes.max(1)).then_some(self.plan.count)
    }

    /// `decoded` is the batch's decoded size, unless the reader gets it as it is stored. Returns whether the read's share covers it.
    pub fn add(&mut self, stored_bytes: usize, decoded: Option<usize>) -> bool {
        let plan = &mut self.plan;
        if let Some(decoded) = decoded {
            if is_large(decoded as u64) && self.bytes + decoded > self.share_bytes {
                if self.bytes > 0 {
                    self.bytes = usize::MAX;
                    return false;
                }
                plan.excess_bytes = Some(decoded as u64);
            }
            plan.largest_bytes = plan.largest_bytes.max(decoded as u64);
        }
        self.bytes += decoded.unwrap_or(stored_bytes);
        plan.count += 1;
        plan.excess_bytes.is_none()
    }
}

/// A read's turn for large batches. It is taken for their stored size, and again if their decoded size is far beyond that.
pub(crate) struct ReadTurn<'a> {
    reader: BatchReader<'a>,
    batch_bytes: u64,
    pub(crate) turn: Option<LargeReadTurn>,
}

impl<'a> ReadTurn<'a> {
    pub(crate) async fn take(
        context: &BrokerContext,
        reader: BatchReader<'a>,
        batch_bytes: u64,
    ) -> Self {
        Self {
            reader,
            batch_bytes,
            turn: Some(context.large_reads.turn(reader, batch_bytes).await),
        }
    }

    /// See [`LargeReadTurn::attach`].
    pub(crate) fn attach(&self, batch: &mut StoredBatch) {
        if let Some(turn) = &self.turn {
            turn.attach(&mut batch.payload);
        }
    }

    async fn cover(&mut self, context: &BrokerContext, bytes: u64) {
        if outgrows_turn(self.batch_bytes, bytes) {
            // Otherwise the read would wait for itself.
            self.turn = None;
            *self = Self::take(context, self.reader, bytes).await;
        }
    }
}

/// A conversion for a reader that takes the native format and `format`.
#[derive(Clone, Copy)]
pub(crate) struct NativeConversion<'a> {
    pub(crate) context: &'a BrokerContext,
    pub(crate) ledger: &'a ManagedLedger,
    pub(crate) format: PayloadFormat,
    pub(crate) from: Offset,
    pub(crate) bytes_max: usize,
}

impl NativeConversion<'_> {
    /// As [`ManagedLedger::convert`]. A caller without a turn charges the result itself. Cancel-safe.
    pub(crate) async fn run(
        self,
        batches: Vec<StoredBatch>,
        turn: Option<&mut ReadTurn<'_>>,
    ) -> Result<(Vec<StoredBatch>, bool), ReadError> {
        if !batches.iter().any(|batch| batch.needs_conversion(self.format)) {
            return Ok((batches, true));
        }
        Box::pin(self.charge_and_convert(batches, turn)).await
    }

    /// A small batch that is decompressed to find its size stays so, if the read's share covers it.
    async fn plan(self, batches: &mut [StoredBatch]) -> ConversionPlan {
        let mut planner = ConversionPlanner::new(self.bytes_max);
        while let Some(batch) = planner.next_index().and_then(|at| batches.get_mut(at)) {
            let stored_bytes = batch.payload.len();
            if !batch.needs_conversion(self.format) {
                planner.add(stored_bytes, None);
            } else if batch.declares_size() {
                planner.add(stored_bytes, Some(batch.decoded_bytes()));
            } else if let Some(plain) = batch.decompressed_within(INFLATE_INLINE_BYTES_MAX) {
                if planner.add(stored_bytes, Some(plain.decoded_bytes())) {
                    *batch = plain;
                }
            } else {
                let decoded = measure_elsewhere(self.context, batch.clone()).await;
                planner.add(stored_bytes, Some(decoded));
            }
        }
        planner.plan
    }

    async fn charge_and_convert(
        self,
        mut batches: Vec<StoredBatch>,
        turn: Option<&mut ReadTurn<'_>>,
    ) -> Result<(Vec<StoredBatch>, bool), ReadError> {
        let Self { context, ledger, format, from, bytes_max } = self;
        let count = batches.len();
        let plan = self.plan(&mut batches).await;
        batches.truncate(plan.count);
        if let (Some(turn), Some(bytes)) = (turn, plan.excess_bytes) {
            // Only one native batch of it is kept.
            turn.cover(context, bytes.min(BATCH_BYTES_MAX as u64)).await;
        }
        if is_large(plan.largest_bytes) {
            // This reads from storage, which no turn to decode must wait for.
            batches = ledger.join_chunks(batches, format, bytes_max).await?;
        }
        let is_all = batches.len() == count;
        let _decoding = context.large_reads.turn_to_decode(plan.largest_bytes).await;
        let (batches, are_converted) = ledger.convert(batches, format, from, bytes_max).await?;
        Ok((batches, is_all && are_converted))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection, option, prelude::*};

    use super::*;

    const STORED: usize = 100;

    /// None: the batch is not converted.
    fn plan(sizes: &[Option<usize>], share_bytes: usize) -> ConversionPlan {
        let mut planner = ConversionPlanner::new(share_bytes);
        while let Some(size) = planner.next_index().and_then(|at| sizes.get(at)) {
            planner.add(STORED, *size);
        }
        planner.plan
    }

    #[test]
    fn a_batch_beyond_the_share_is_charged_if_it_is_first_and_else_left_to_the_next_read() {
        let (large, share) = (Some(50 << 20), 1 << 20);
        let charged = plan(&[Some(0), large, None], share);
        assert_eq!((charged.count, charged.excess_bytes), (2, Some(50 << 20)));
        let stored = ConversionPlan { count: 2, largest_bytes: 0, excess_bytes: None };
        assert_eq!(plan(&[None, None, large], share), stored);
    }

    proptest! {
        #[test]
        fn a_read_makes_progress_and_exceeds_its_share_and_its_charge_by_a_small_batch_at_most(
            sizes in collection::vec(option::of(prop_oneof![0..200_000usize, 0..9_000_000usize]), 1..20),
            share in 0..3_000_000usize,
        ) {
            let plan = plan(&sizes, share);
            prop_assert!(plan.count > 0);
            let bytes: usize = sizes[..plan.count].iter().map(|size| size.unwrap_or(STORED)).sum();
            let charged = share as u64 + plan.excess_bytes.unwrap_or(0);
            prop_assert!(!is_large((bytes as u64).saturating_sub(charged)));
        }
    }
}
