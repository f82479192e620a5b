//! Charges the batches of a read at their decoded size, before they are converted.
//!
//! ```text
//! stored batches ─► plan ─► memory for a batch beyond the read's share ─► join chunks ─► turn to decode ─► convert
//! ```
//! The memory is a [`ConversionCharge`] for a Kafka consumer. A dispatcher may keep a batch for as long as it likes, so a native reader
//! takes the turn that a stored batch of that size needs.

use geminga_connections::limits::{BatchReader, LargeReadTurn, is_large};
pub use geminga_connections::limits::{ConversionCharge, ConversionMemory};
use geminga_core::context::BrokerContext;
use geminga_managed_ledger::{ManagedLedger, ReadError, StoredBatch};
use geminga_proto::{ids::Offset, records::BATCH_BYTES_MAX, v1::PayloadFormat};
pub use geminga_records::why_unconverted;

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

impl ConversionPlan {
    /// Pure. `to_convert` gives the decoded size of a batch, unless the reader gets it as it is stored.
    pub fn of(
        batches: &[StoredBatch],
        share_bytes: usize,
        to_convert: impl Fn(&StoredBatch) -> Option<usize>,
    ) -> Self {
        let (mut plan, mut bytes) = (Self::default(), 0);
        for batch in batches {
            if bytes >= share_bytes.max(1) {
                break;
            }
            let decoded = to_convert(batch);
            if let Some(decoded) = decoded {
                if is_large(decoded as u64) && bytes + decoded > share_bytes {
                    if bytes > 0 {
                        break;
                    }
                    plan.excess_bytes = Some(decoded as u64);
                }
                plan.largest_bytes = plan.largest_bytes.max(decoded as u64);
            }
            bytes += decoded.unwrap_or(batch.payload.len());
            plan.count += 1;
        }
        plan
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
        if !is_large(self.batch_bytes) || bytes > 2 * self.batch_bytes {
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

    async fn charge_and_convert(
        self,
        mut batches: Vec<StoredBatch>,
        turn: Option<&mut ReadTurn<'_>>,
    ) -> Result<(Vec<StoredBatch>, bool), ReadError> {
        let Self { context, ledger, format, from, bytes_max } = self;
        let count = batches.len();
        let plan = ConversionPlan::of(&batches, bytes_max, |batch| batch.bytes_to_convert(format));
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

/// As [`ManagedLedger::read_past_open_for`] with Pulsar's format, but below the last stable offset no batch is converted. Such a read
/// ends at that offset.
pub(crate) async fn read_unconverted(
    ledger: &ManagedLedger,
    from: Offset,
    bytes_max: usize,
    messages_max: usize,
) -> Result<Vec<StoredBatch>, ReadError> {
    if from >= ledger.stable_offset() {
        let read = ledger.read_past_open_for(PayloadFormat::Pulsar, from, bytes_max, messages_max);
        return Box::pin(read).await;
    }
    let mut batches = ledger.read_as_stored(from, bytes_max, messages_max).await?;
    // They are committed, and only the batches of open transactions name theirs.
    batches.iter_mut().for_each(|batch| batch.header.txn.clear());
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use geminga_proto::storage::v1::EntryHeader;
    use proptest::{collection, option, prelude::*};

    use super::*;

    const STORED: usize = 100;

    /// None: the batch is not converted.
    fn plan(sizes: &[Option<usize>], share_bytes: usize) -> ConversionPlan {
        let batch = |at| StoredBatch {
            base_offset: Offset(at as u64),
            header: EntryHeader::default(),
            payload: vec![0; STORED].into(),
        };
        let batches: Vec<_> = (0..sizes.len()).map(batch).collect();
        ConversionPlan::of(&batches, share_bytes, |batch| sizes[batch.base_offset.0 as usize])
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
