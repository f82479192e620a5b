//! The read of a segment without a cursor, for readers' streams, peeks, consumers that pull by offset, and fail-backs.
//!
//! ```text
//! turn for a large batch ─► share of the budget ─► log or compacted view ─► convert ─► skip missing offsets ─► filter batches
//! ```
//! The caller chooses the messages that its client gets. So it also charges them to the delivery rate, and records their spans.

use geminga_base::errors::Refusal;
use geminga_catalog::CatalogRecord;
use geminga_connections::limits::LargeReadTurn;
use geminga_core::{LogView, context::BrokerContext};
use geminga_managed_ledger::{CompactedRead, CompactedReadError, LogRead, ReadError, StoredBatch};
use geminga_metadata::keys;
use geminga_ownership::Segment;
use geminga_proto::{
    ids::{Offset, SubscriptionId},
    reason::Reason,
    storage::v1::ListValue,
    v1::PayloadFormat,
};
use geminga_runtime::budget::Permit;

use crate::{
    conversion::{NativeConversion, ReadTurn},
    read_budget,
};

/// A position in a segment that this broker owns. It holds no memory between reads.
pub struct SegmentReader<'a> {
    context: &'a BrokerContext,
    segment: &'a Segment,
    source: ReadSource,
    subscription: Option<SubscriptionId>,
    position: Offset,
}

/// The part of a segment that is read, and the format of its batches.
#[derive(Clone, Copy, Debug)]
pub enum ReadSource {
    /// The committed log, converted to the native format unless a batch has this one.
    Log(PayloadFormat),
    /// The compacted view and then the committed log, converted likewise. `since` is the horizon when the reader began.
    Compacted { format: PayloadFormat, since: Option<Offset> },
    /// Each batch in the format of its producer; chunks are not joined.
    Stored { view: LogView, isolation: Isolation },
    /// The batches that a standby's copy would get, in the native format. A read has no limit of messages.
    Uncopied,
}

/// The effect of transactions on a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The reader stops at the last stable offset, and gets no aborted message.
    Committed,
    /// The reader gets the log as it is stored, up to its end.
    Uncommitted,
}

/// The limits of one read. A single batch may exceed its bytes and its messages.
#[derive(Clone, Copy, Debug)]
pub struct SegmentReadLimits {
    pub bytes_max: u64,
    pub messages_max: usize,
    pub memory: ReadMemory,
    pub missing: MissingOffsets,
    pub batches: BatchFilter,
}

/// The way in which a read gets its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMemory {
    /// The caller has reserved it.
    Reserved,
    /// A turn, and a share of the broker's budget for this many copies of the batches. A smaller share shortens the read.
    Budget { copies: u64 },
    /// As `Budget` for one copy. The turn also lasts until the large payloads are written to their connection.
    BudgetUntilWritten,
}

/// The handling of offsets that the segment no longer has.
#[derive(Clone, Copy, Debug)]
pub enum MissingOffsets {
    Fail,
    /// Offsets that a restore found to be lost are skipped, and trimmed ones fail.
    SkipLost,
    /// Lost and trimmed offsets are skipped.
    Skip,
}

/// The batches that a read returns. The reader moves past the others too.
#[derive(Clone, Copy, Debug)]
pub enum BatchFilter {
    All,
    /// No aborted batch, no gap, and no batch that is addressed to another subscription than the reader's.
    Deliverable,
}

/// The result of one read, and the memory that was reserved for it.
pub struct SegmentRead {
    /// The first one may begin before the reader's position.
    pub batches: Vec<StoredBatch>,
    /// Whether the read found its offsets missing, and only skipped them.
    pub skipped_missing: bool,
    /// The share of the budget; none if the caller has reserved the memory, or the budget is used up.
    pub permit: Option<Permit>,
    /// Other reads of large batches may wait until it is dropped.
    pub turn: Option<LargeReadTurn>,
}

impl<'a> SegmentReader<'a> {
    #[must_use]
    pub fn new(
        context: &'a BrokerContext,
        segment: &'a Segment,
        source: ReadSource,
        position: Offset,
    ) -> Self {
        Self { context, segment, source, subscription: None, position }
    }

    /// Reads for a subscription: the reader takes its turns, and gets the batches that are addressed to it.
    #[must_use]
    pub fn for_subscription(self, subscription: Option<SubscriptionId>) -> Self {
        Self { subscription, ..self }
    }

    /// The offset of the next read.
    #[must_use]
    pub fn position(&self) -> Offset {
        self.position
    }

    pub fn seek(&mut self, position: Offset) {
        self.position = position;
    }

    /// Reads from the batch that contains the position, and moves past all that was read. One read covers one location, in memory or
    /// in a ledger, so it may end before its limits. Cancel-safe.
    ///
    /// # Errors
    /// The read failed, and the position is unchanged. Only [`ReadSource::Compacted`] can be superseded.
    pub async fn next(
        &mut self,
        limits: SegmentReadLimits,
    ) -> Result<SegmentRead, CompactedReadError> {
        let (mut turn, mut permit, mut bytes_max) = (None, None, limits.bytes_max);
        if let Some(copies) = limits.memory.copies() {
            let batch_bytes = self.segment.ledger().uncached_batch_bytes(self.position);
            let holder = read_budget::reader_of(self.segment, self.subscription);
            turn = Some(ReadTurn::take(self.context, holder, batch_bytes).await);
            permit = read_budget::share(&self.context.dispatch_bytes, copies * bytes_max);
            bytes_max = readable_bytes(permit.as_ref().map(Permit::bytes), copies);
        }
        let read = self.read(bytes_max as usize, limits.messages_max, turn.as_mut()).await;
        let turn = turn.and_then(|turn| turn.turn);
        let mut batches = match read {
            Ok(CompactedRead { batches, next }) => {
                self.position = next;
                batches
            }
            Err(error) => {
                self.position = limits.missing.skip(self.position, error)?;
                return Ok(SegmentRead {
                    batches: Vec::new(),
                    skipped_missing: true,
                    permit,
                    turn,
                });
            }
        };
        batches.retain(|batch| limits.batches.accepts(batch, self.subscription));
        if let (ReadMemory::BudgetUntilWritten, Some(turn)) = (limits.memory, &turn) {
            batches.iter_mut().for_each(|batch| turn.attach(&mut batch.payload));
        }
        Ok(SegmentRead { batches, skipped_missing: false, permit, turn })
    }

    /// As [`Self::next`]. Plain batches of the whole log as it is stored are not decoded, if the caller has reserved their memory.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn next_run(
        &mut self,
        limits: SegmentReadLimits,
    ) -> Result<LogRead, CompactedReadError> {
        let (ReadSource::Stored { view: LogView::Full, isolation }, ReadMemory::Reserved) =
            (self.source, limits.memory)
        else {
            return Ok(LogRead::Batches(self.next(limits).await?.batches));
        };
        let (from, reads_uncommitted) = (self.position, isolation == Isolation::Uncommitted);
        let (bytes, messages) = (limits.bytes_max as usize, limits.messages_max);
        let read = self.segment.ledger().read_run(reads_uncommitted, from, bytes, messages).await;
        match read {
            Ok(LogRead::Plain(run)) => {
                self.position = run.offsets().end;
                Ok(LogRead::Plain(run))
            }
            Ok(LogRead::Batches(mut batches)) => {
                self.position = batches.last().map_or(from, StoredBatch::end);
                batches.retain(|batch| limits.batches.accepts(batch, self.subscription));
                Ok(LogRead::Batches(batches))
            }
            Err(error) => {
                self.position = limits.missing.skip(from, error.into())?;
                Ok(LogRead::Batches(Vec::new()))
            }
        }
    }

    /// Waits for a turn for the part of the next batch that exceeds `reserved_bytes`, for reads with [`ReadMemory::Reserved`].
    /// The turn ends when the result is dropped. Cancel-safe.
    pub async fn turn_beyond(&self, reserved_bytes: u64) -> impl Send + use<> {
        let batch_bytes = self.segment.ledger().uncached_batch_bytes(self.position);
        let holder = read_budget::reader_of(self.segment, self.subscription);
        self.context.large_reads.turn(holder, batch_bytes.saturating_sub(reserved_bytes)).await
    }

    async fn read(
        &self,
        bytes: usize,
        messages: usize,
        turn: Option<&mut ReadTurn<'_>>,
    ) -> Result<CompactedRead, CompactedReadError> {
        let (context, ledger, from) = (self.context, self.segment.ledger(), self.position);
        let conversion =
            |format| NativeConversion { context, ledger, format, from, bytes_max: bytes };
        let batches = match self.source {
            ReadSource::Log(format) => {
                let stored = ledger.read_as_stored(from, bytes, messages).await?;
                conversion(format).run(stored, turn).await?.0
            }
            ReadSource::Compacted { format, since } => {
                let read = ledger.read_compacted_as_stored(from, since, bytes, messages).await?;
                let (batches, is_all) = conversion(format).run(read.batches, turn).await?;
                let next = batches.last().filter(|_| !is_all).map_or(read.next, StoredBatch::end);
                return Ok(CompactedRead { batches, next });
            }
            ReadSource::Stored { view, isolation } => match (view, isolation) {
                (LogView::Full, Isolation::Committed) => {
                    ledger.read_as_stored(from, bytes, messages).await?
                }
                (LogView::Full, Isolation::Uncommitted) => {
                    ledger.read_uncommitted_as_stored(from, bytes, messages).await?
                }
                (LogView::Compacted, Isolation::Committed) => {
                    return ledger.read_compacted_as_stored(from, None, bytes, messages).await;
                }
                (LogView::Compacted, Isolation::Uncommitted) => {
                    let read =
                        ledger.read_compacted_uncommitted_as_stored(from, None, bytes, messages);
                    return read.await;
                }
            },
            ReadSource::Uncopied => {
                let (batches, next) = ledger.read_uncopied(from, bytes).await?;
                return Ok(CompactedRead { batches, next });
            }
        };
        let next = batches.last().map_or(from, StoredBatch::end);
        Ok(CompactedRead { batches, next })
    }
}

impl ReadMemory {
    /// The copies of the batches that the reader reserves memory for.
    fn copies(self) -> Option<u64> {
        match self {
            Self::Reserved => None,
            Self::Budget { copies } => Some(copies),
            Self::BudgetUntilWritten => Some(1),
        }
    }
}

/// The bytes that a read with this share of the budget may request. Without a share it gets one batch.
fn readable_bytes(share_bytes: Option<u64>, copies: u64) -> u64 {
    share_bytes.map_or(1, |bytes| bytes.div_ceil(copies))
}

impl MissingOffsets {
    /// The position after a failed read at `from`, if the failure is about offsets that are skipped.
    fn skip(self, from: Offset, error: CompactedReadError) -> Result<Offset, CompactedReadError> {
        match (self, error) {
            (Self::Skip, CompactedReadError::Read(ReadError::Trimmed { first: next }))
            | (Self::Skip | Self::SkipLost, CompactedReadError::Read(ReadError::Lost { next })) => {
                Ok(from.max(next))
            }
            (_, error) => Err(error),
        }
    }
}

impl BatchFilter {
    fn accepts(self, batch: &StoredBatch, subscription: Option<SubscriptionId>) -> bool {
        match self {
            Self::All => true,
            Self::Deliverable => batch.is_for(subscription),
        }
    }
}

/// Confirms that this broker owns the segment, before an offset is called too high: the client may have read further at the next owner.
///
/// # Errors
/// NOT_OWNER, METADATA_UNAVAILABLE.
pub async fn confirm_owner(context: &BrokerContext, segment: &Segment) -> Result<(), Refusal> {
    let (_, list) = context.catalog.store().get(&keys::segment_list(segment.id())).await?;
    let list = list.map(|list| ListValue::decode_value(&list)).transpose()?;
    if list.is_none_or(|list| list.epoch != segment.epoch().0) {
        return Err(Refusal::new(Reason::NotOwner, "the segment has another owner"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use geminga_proto::storage::v1::EntryHeader;

    use super::{MissingOffsets::*, *};

    #[test]
    fn a_read_requests_its_share_divided_by_its_copies_and_one_batch_without_a_share() {
        assert_eq!(readable_bytes(Some(65_536), 1), 65_536);
        assert_eq!(readable_bytes(Some(65_536), 3), 21_846);
        assert_eq!(readable_bytes(Some(1), 3), 1);
        assert_eq!(readable_bytes(None, 3), 1);
    }

    #[test]
    fn only_the_chosen_kinds_of_missing_offsets_are_skipped() {
        let trimmed = ReadError::Trimmed { first: Offset(20) };
        let lost = ReadError::Lost { next: Offset(30) };
        for (missing, error, expected) in [
            (Fail, &trimmed, None),
            (Fail, &lost, None),
            (SkipLost, &trimmed, None),
            (SkipLost, &lost, Some(Offset(30))),
            (Skip, &trimmed, Some(Offset(20))),
            (Skip, &lost, Some(Offset(30))),
        ] {
            let error = CompactedReadError::from(error.clone());
            assert_eq!(missing.skip(Offset(10), error.clone()), expected.ok_or(error));
        }
    }

    #[test]
    fn a_skip_never_moves_a_reader_back() {
        let trimmed = ReadError::Trimmed { first: Offset(20) };
        assert_eq!(Skip.skip(Offset(25), trimmed.into()), Ok(Offset(25)));
    }

    #[test]
    fn other_failures_are_never_skipped() {
        for error in [
            CompactedReadError::Superseded,
            ReadError::Fenced.into(),
            ReadError::Unavailable("no bookie answers".into()).into(),
            ReadError::Damaged("no good copy".into()).into(),
        ] {
            assert_eq!(Skip.skip(Offset(10), error.clone()), Err(error));
        }
    }

    #[test]
    fn a_deliverable_batch_is_no_stand_in_and_is_not_addressed_to_another_subscription() {
        let addressed = |addressee| {
            let header = EntryHeader { count: 1, addressee, ..EntryHeader::default() };
            StoredBatch { base_offset: Offset(0), header, payload: "payload".into() }
        };
        let (aborted, gap) = (addressed(0).as_aborted(), StoredBatch::gap(Offset(0), 1));
        let batches = [addressed(0), addressed(7), addressed(8), aborted, gap];
        let accepted = |filter: BatchFilter, subscription| {
            batches.each_ref().map(|batch| filter.accepts(batch, subscription))
        };
        assert_eq!(accepted(BatchFilter::All, None), [true; 5]);
        assert_eq!(accepted(BatchFilter::Deliverable, None), [true, false, false, false, false]);
        let own = Some(SubscriptionId(7));
        assert_eq!(accepted(BatchFilter::Deliverable, own), [true, true, false, false, false]);
    }
}
