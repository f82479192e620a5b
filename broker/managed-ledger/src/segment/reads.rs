//! Reads through a segment's handle: the whole log by offset or time, or the compacted view. Reads run outside the owner's task, on
//! confirmed entries.

use std::{sync::Arc, time::Duration};

use geminga_proto::{ids::Offset, v1::PayloadFormat};
use tokio::time::Instant;

use super::{ManagedLedger, Shared};
use crate::{
    cache::Quota,
    error::{CompactedReadError, ReadError},
    read::Wanted,
    types::{CompactedRead, Status, StoredBatch, TimestampSought},
};

/// A follower is assumed to be present for this long after its last read.
const FOLLOWED_FOR: Duration = Duration::from_secs(60);

impl Shared {
    pub(super) fn is_followed(&self) -> bool {
        self.followed_until.lock().is_some_and(|until| Instant::now() < until)
    }
}

impl ManagedLedger {
    /// Notes that a reader without a cursor follows the tail, so new batches stay in memory for a while.
    pub fn follow(&self) {
        *self.shared.followed_until.lock() = Some(Instant::now() + FOLLOWED_FOR);
    }

    /// Confirmed batches from the one that contains `from` on: at least one if there is any, about `bytes_max` payload bytes
    /// or `messages_max` messages. Batches of other formats are converted to the native one. Cancel-safe.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn read(
        &self,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let batches = self.read_as_stored(from, bytes_max, messages_max).await?;
        Ok(self.in_native_form(batches, from, bytes_max).0)
    }

    /// As [`Self::read`], as far as the tail cache has the batches in the native format. It neither waits nor allocates.
    pub fn read_tail(
        &self,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> impl Iterator<Item = Arc<StoredBatch>> {
        let view = &self.shared.view;
        let is_readable = messages_max > 0 && from >= view.kept_from();
        let end = if is_readable { *self.shared.end.borrow() } else { from };
        let mut quota = Quota::new(from, end, bytes_max, messages_max);
        let is_native = |batch: &StoredBatch| batch.header.format() == PayloadFormat::Native;
        std::iter::from_fn(move || view.next_at_tail(&mut quota, is_native))
            .inspect(|batch| self.shared.resources.note_traffic(batch.payload.len() as u64))
    }

    /// Estimates the size of the batch at `from` by its ledger's average and by the last fetch; 0 if the tail cache has it.
    #[must_use]
    pub fn uncached_batch_bytes(&self, from: Offset) -> u64 {
        self.shared.view.uncached_batch_bytes(from)
    }

    /// The batches in the native form, and whether that is all of them.
    fn in_native_form(
        &self,
        batches: Vec<StoredBatch>,
        from: Offset,
        bytes_max: usize,
    ) -> (Vec<StoredBatch>, bool) {
        geminga_records::as_native(batches, from, bytes_max, || {
            self.shared.metrics().conversions.inc();
        })
    }

    /// As [`Self::read`], each batch in the format of its producer.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn read_as_stored(
        &self,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let end = *self.shared.end.borrow();
        let answer = self.shared.view.read(from, end, bytes_max, messages_max).await;
        match (&answer, &*self.shared.status.borrow()) {
            (Err(_), Status::Fenced(_)) => Err(ReadError::Fenced),
            (Ok(batches), _) => {
                self.note_read(batches);
                answer
            }
            _ => answer,
        }
    }

    fn note_read(&self, batches: &[StoredBatch]) {
        let bytes = batches.iter().map(|batch| batch.payload.len() as u64).sum();
        self.shared.resources.note_traffic(bytes);
    }

    /// The first message published at or after `time_ms` (wall clock, ms), which is the target of a seek by time. Returns the first
    /// retained offset if all messages are newer, and the confirmed end if all are older. Reads about log2 of one ledger's entries.
    /// Cancel-safe.
    ///
    /// Publish times of a segment do not decrease, even across owners: a clock that is behind by less than an hour reuses the last
    /// stamped time. If a clock was set back further, times decrease once, and a new ledger begins there. So every message before
    /// the answer was published before the time.
    ///
    /// # Errors
    /// [`ReadError`]; call again after [`ReadError::Unavailable`].
    pub async fn offset_at_time(&self, time_ms: u64) -> Result<Offset, ReadError> {
        let open = *self.shared.open_counts.lock();
        let end = *self.shared.end.borrow();
        let answer = self.shared.view.offset_at_time(time_ms, open, end).await;
        match (&answer, &*self.shared.status.borrow()) {
            (Err(_), Status::Fenced(_)) => Err(ReadError::Fenced),
            _ => answer,
        }
    }

    /// The first readable record with such a timestamp, and that timestamp: the event time, else the publish time. `compacted`: among
    /// the records that [`Self::read_compacted`] gives. Exact for timestamps in any order.
    ///
    /// Reads about log2 of one ledger's entries, and at worst the ledger with the log start. A ledger without an index is read once;
    /// a call that is cancelled meanwhile leaves its progress to the next.
    ///
    /// # Errors
    /// [`ReadError`]; call again after [`ReadError::Unavailable`].
    pub async fn offset_of_timestamp(
        &self,
        sought: TimestampSought,
        compacted: bool,
    ) -> Result<Option<(Offset, i64)>, ReadError> {
        let end = *self.shared.end.borrow();
        let answer = self.shared.view.offset_of_timestamp(sought, compacted, end).await;
        match (&answer, &*self.shared.status.borrow()) {
            (Err(_), Status::Fenced(_)) => Err(ReadError::Fenced),
            _ => answer,
        }
    }

    /// Reads only the latest message of each key below the compaction horizon, and every message after it. Returns batches from
    /// `from` on, about `bytes_max` payload bytes or `messages_max` messages, and the offset for the next read. The result is empty
    /// at the end, below the log start, or if the next messages were trimmed before they were compacted; the next offset is then
    /// after them. Keys whose latest message has an empty value, and messages without a key, are left out below the horizon.
    /// Cancel-safe.
    ///
    /// The view may be replaced between two reads. `since` is the horizon when this reader began: it gets the tombstones of keys
    /// that were deleted after that. With none, the reader resumes from elsewhere, and gets all tombstones that the view holds: at
    /// least those of the last [`crate::ManagedLedgerConfig::tombstones_kept`].
    ///
    /// # Errors
    /// [`CompactedReadError`].
    pub async fn read_compacted(
        &self,
        from: Offset,
        since: Option<Offset>,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<CompactedRead, CompactedReadError> {
        let read = self.read_compacted_as_stored(from, since, bytes_max, messages_max).await?;
        let (batches, is_all) = self.in_native_form(read.batches, from, bytes_max);
        let next = batches.last().filter(|_| !is_all).map_or(read.next, StoredBatch::end);
        Ok(CompactedRead { batches, next })
    }

    /// As [`Self::read_compacted`], each batch in the format of its producer.
    ///
    /// # Errors
    /// [`CompactedReadError`].
    pub async fn read_compacted_as_stored(
        &self,
        from: Offset,
        since: Option<Offset>,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<CompactedRead, CompactedReadError> {
        if from < self.log_start() {
            return Ok(CompactedRead { batches: Vec::new(), next: self.log_start() });
        }
        let end = *self.shared.end.borrow();
        let wanted = Wanted { from, since, end, bytes_max, messages_max };
        let answer = self.shared.view.read_compacted(wanted).await;
        match (&answer, &*self.shared.status.borrow()) {
            (Err(CompactedReadError::Read(_)), Status::Fenced(_)) => Err(ReadError::Fenced.into()),
            (Ok(read), _) => {
                self.note_read(&read.batches);
                answer
            }
            _ => answer,
        }
    }
}
