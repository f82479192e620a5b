//! Finds the first and the last message that a reader without a subscription gets. The log's bounds do not tell: its entries may be
//! aborted, addressed to one subscription, or left out of the compacted view.

use geminga_proto::ids::Offset;
use geminga_runtime::boxed;
use tokio::task::coop::consume_budget;

use super::ManagedLedger;
use crate::{
    error::{CompactedReadError, ReadError},
    types::{CompactedRead, StoredBatch},
};

/// The most bytes of one read, reached after a long run of batches that the reader skips.
const READ_BYTES_MAX: usize = 1 << 20;

impl ManagedLedger {
    /// The first message at or after `from`, and its batch as it is stored. `compacted`: for a reader that begins now with
    /// [`Self::read_compacted`]. Cancel-safe.
    ///
    /// # Errors
    /// [`CompactedReadError`].
    #[boxed]
    pub async fn first_message(
        &self,
        from: Offset,
        compacted: bool,
    ) -> Result<Option<(Offset, StoredBatch)>, CompactedReadError> {
        self.first_message_where(from, compacted, |batch| batch.is_for(None)).await
    }

    /// As [`Self::first_message`], in the first batch that `is_wanted` accepts, which may be addressed to a subscription. Reads every
    /// batch before that one.
    ///
    /// # Errors
    /// [`CompactedReadError`].
    pub async fn first_message_where(
        &self,
        from: Offset,
        compacted: bool,
        is_wanted: impl Fn(&StoredBatch) -> bool + Sync,
    ) -> Result<Option<(Offset, StoredBatch)>, CompactedReadError> {
        let first = |batch: &StoredBatch| {
            let run = batch.kept().into_iter().find(|(_, last)| *last >= from);
            run.map(|(first, _)| first.max(from)).filter(|_| is_wanted(batch))
        };
        self.find_message(from, self.stable_offset(), compacted, first).await
    }

    /// As [`Self::first_message`], the last one. A chunk counts only if it completes its message. Reads the batches after that
    /// message once, and about twice the log2 of their number before it.
    ///
    /// # Errors
    /// [`CompactedReadError`].
    #[boxed]
    pub async fn last_message(
        &self,
        compacted: bool,
    ) -> Result<Option<(Offset, StoredBatch)>, CompactedReadError> {
        let last = |batch: &StoredBatch| {
            let is_complete = batch.chunk().is_none_or(|chunk| chunk.is_last());
            batch.kept().last().filter(|_| is_complete && batch.is_for(None)).map(|(_, last)| *last)
        };
        let first = self.first_offset_with_view();
        // No message lies at or above `high`, and `found` is the last one below `low`.
        let (mut low, mut high, mut found, mut step) = (first.0, self.stable_offset().0, None, 1);
        while low < high {
            let from = high.saturating_sub(step).max(low.midpoint(high));
            match self.find_message(Offset(from), Offset(high), compacted, last).await? {
                Some((offset, batch)) => (low, found) = (batch.end().0, Some((offset, batch))),
                None => high = from,
            }
            step = step.saturating_mul(2);
        }
        Ok(found)
    }

    /// The first batch from `from` on in which `pick` finds a message. No read begins at or after `end`.
    async fn find_message(
        &self,
        mut from: Offset,
        end: Offset,
        compacted: bool,
        pick: impl Fn(&StoredBatch) -> Option<Offset>,
    ) -> Result<Option<(Offset, StoredBatch)>, CompactedReadError> {
        let mut bytes_max = 1;
        while from < end {
            let read = self.read_skipping_gaps(from, compacted, bytes_max).await?;
            for batch in read.batches.into_iter().filter(|batch| !batch.is_stand_in()) {
                if let Some(offset) = pick(&batch) {
                    return Ok(Some((offset, batch)));
                }
            }
            if read.next <= from {
                return Err(ReadError::Unavailable("an empty answer".to_owned()).into());
            }
            (from, bytes_max) = (read.next, (bytes_max * 16).min(READ_BYTES_MAX));
            consume_budget().await; // cached batches never wait
        }
        Ok(None)
    }

    async fn read_skipping_gaps(
        &self,
        from: Offset,
        compacted: bool,
        bytes_max: usize,
    ) -> Result<CompactedRead, CompactedReadError> {
        if compacted {
            let since = Some(self.compaction().compacted_to);
            return self.read_compacted_as_stored(from, since, bytes_max, usize::MAX).await;
        }
        let (next, batches) = match self.read_as_stored(from, bytes_max, usize::MAX).await {
            Ok(batches) => (batches.last().map_or(from, StoredBatch::end), batches),
            Err(ReadError::Trimmed { first: next } | ReadError::Lost { next }) => {
                (next, Vec::new())
            }
            Err(error) => return Err(error.into()),
        };
        Ok(CompactedRead { batches, next })
    }
}
