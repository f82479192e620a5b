//! Reads through a segment's handle: the whole log by offset or time, or the compacted view. Reads run outside the owner's task, on
//! confirmed entries.
//!
//! Transactions are filtered here, for every protocol (I21). A read takes the last stable offset first and looks outcomes up last. The
//! owner notes an outcome before it ends the transaction, so no read can miss one.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use geminga_proto::{
    ids::Offset,
    internal::v1::StoredRun,
    txn::{TxnId, TxnOutcome},
    v1::PayloadFormat,
};
use geminga_runtime::boxed;
use tokio::time::Instant;

use super::{ManagedLedger, Shared};
use crate::{
    cache::Quota,
    error::{CompactedReadError, ReadError},
    read::{LogRead, Wanted},
    types::{CompactedRead, Status, StoredBatch, TimestampSought},
};

/// A follower is assumed to be present for this long after its last read.
const FOLLOWED_FOR: Duration = Duration::from_secs(60);

/// A read's view of transactions. Only the first stops at the last stable offset.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Isolation {
    Committed,
    /// Only the batches of open transactions name their transaction.
    PastOpen,
    /// The log as it is stored.
    Uncommitted,
    /// The whole log, in which no batch names its transaction.
    AsIfCommitted,
}

impl Isolation {
    fn of_subscription(reads_uncommitted: bool) -> Self {
        if reads_uncommitted { Self::AsIfCommitted } else { Self::PastOpen }
    }
}

impl Shared {
    pub(super) fn is_followed(&self) -> bool {
        self.followed_until.lock().is_some_and(|until| Instant::now() < until)
    }
}

impl ManagedLedger {
    /// Whether [`Self::follow`] was called lately.
    #[must_use]
    pub fn is_followed(&self) -> bool {
        self.shared.is_followed()
    }

    /// Notes that a reader without a cursor follows the tail, so new batches stay in memory for a while.
    pub fn follow(&self) {
        *self.shared.followed_until.lock() = Some(Instant::now() + FOLLOWED_FOR);
    }

    /// Batches from the one that contains `from` on, below the last stable offset: at least one if there is any, about `bytes_max`
    /// payload bytes or `messages_max` messages. An aborted batch is replaced by its [stand-in](StoredBatch::as_aborted). Batches of
    /// other formats are [converted](Self::convert) to the native one. Below the log's first offset the batches are those of the
    /// compacted view, with [gaps](StoredBatch::gap) between them. Cancel-safe.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn read(
        &self,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let batches = self.read_log(Isolation::Committed, from, bytes_max, messages_max).await?;
        Ok(self.convert(batches, PayloadFormat::Native, from, bytes_max).await?.0)
    }

    /// As [`Self::read_as_stored`], up to the log end. A batch has a [`StoredBatch::txn`] exactly if that transaction was open during the
    /// read. The caller must not deliver it, and reads it again after the transaction has ended.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn read_past_open_as_stored(
        &self,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        self.read_log(Isolation::PastOpen, from, bytes_max, messages_max).await
    }

    /// As [`Self::read_past_open_as_stored`]. For a subscription that [reads uncommitted](Self::reads_uncommitted) messages, every
    /// transaction counts as committed.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn read_to_deliver(
        &self,
        reads_uncommitted: bool,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let isolation = Isolation::of_subscription(reads_uncommitted);
        self.read_log(isolation, from, bytes_max, messages_max).await
    }

    /// As [`Self::read`], as far as the tail cache has the batches in the native format. It does not wait, and allocates only for
    /// aborted batches.
    pub fn read_tail(
        &self,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> impl Iterator<Item = Arc<StoredBatch>> {
        self.tail(Isolation::Committed, PayloadFormat::Native, from, bytes_max, messages_max)
    }

    /// As [`Self::read_to_deliver`], as far as the tail cache has the batches in the native format or in `format`.
    pub fn read_tail_to_deliver(
        &self,
        reads_uncommitted: bool,
        format: PayloadFormat,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> impl Iterator<Item = Arc<StoredBatch>> {
        self.tail(
            Isolation::of_subscription(reads_uncommitted),
            format,
            from,
            bytes_max,
            messages_max,
        )
    }

    fn tail(
        &self,
        isolation: Isolation,
        format: PayloadFormat,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> impl Iterator<Item = Arc<StoredBatch>> {
        let view = &self.shared.view;
        let is_readable = messages_max > 0 && from >= view.kept_from();
        let end = if is_readable { self.end_for(isolation) } else { from };
        let mut quota = Quota::new(from, end, bytes_max, messages_max);
        let is_taken = move |batch: &StoredBatch| !batch.needs_conversion(format);
        std::iter::from_fn(move || view.next_at_tail(&mut quota, is_taken))
            .map_while(move |batch| self.with_outcome(isolation, batch))
            .fuse()
            .inspect(move |batch| self.note_read(std::slice::from_ref(&**batch)))
    }

    /// A cached batch as the reader gets it; none if its outcome must be read from the log.
    fn with_outcome(
        &self,
        isolation: Isolation,
        batch: Arc<StoredBatch>,
    ) -> Option<Arc<StoredBatch>> {
        let Some(txn) = batch.txn().filter(|txn| !self.is_open_for(isolation, *txn)) else {
            return Some(batch);
        };
        let outcome = if isolation == Isolation::AsIfCommitted {
            TxnOutcome::Committed
        } else {
            self.shared.view.indexed_outcome(txn, batch.base_offset)?
        };
        Some(match outcome {
            TxnOutcome::Aborted => Arc::new(batch.as_aborted()),
            TxnOutcome::Committed if isolation == Isolation::Committed => batch,
            TxnOutcome::Committed => {
                let mut committed = Arc::unwrap_or_clone(batch);
                committed.header.txn.clear();
                Arc::new(committed)
            }
        })
    }

    fn end_for(&self, isolation: Isolation) -> Offset {
        if isolation == Isolation::Committed { self.stable_offset() } else { self.next_offset() }
    }

    /// Whether a read leaves the batches of the transaction as they are.
    fn is_open_for(&self, isolation: Isolation, txn: TxnId) -> bool {
        match isolation {
            Isolation::Committed | Isolation::AsIfCommitted => false,
            Isolation::PastOpen => self.shared.transactions.lock().is_open(txn),
            Isolation::Uncommitted => true,
        }
    }

    /// The entries of consecutive batches that were just read, for [`crate::ZoneReads`]. None unless they are in one ledger on
    /// bookies, and after the compacted view.
    #[boxed]
    pub async fn stored_run(&self, from: Offset, until: Offset) -> Option<StoredRun> {
        self.shared.view.stored_run(from, until).await
    }

    /// The batch with this offset as it is stored, if the tail cache has it. It counts as no read, and may be of an aborted transaction.
    #[must_use]
    pub fn cached_batch(&self, offset: Offset) -> Option<Arc<StoredBatch>> {
        self.shared.view.cached_batch(offset)
    }

    /// Estimates the size of the batch at `from` by its ledger's average and by the last fetch; 0 if the tail cache has it.
    #[must_use]
    pub fn uncached_batch_bytes(&self, from: Offset) -> u64 {
        self.shared.view.uncached_batch_bytes(from)
    }

    /// Batches that were read from `from` on, [joined](Self::join_chunks) and in the native form or in `format`; and whether that is
    /// all of them.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn convert(
        &self,
        batches: Vec<StoredBatch>,
        format: PayloadFormat,
        from: Offset,
        bytes_max: usize,
    ) -> Result<(Vec<StoredBatch>, bool), ReadError> {
        let count = batches.len();
        let batches = self.join_chunks(batches, format, bytes_max).await?;
        let is_all = batches.len() == count;
        let (batches, are_converted) =
            geminga_records::as_native(batches, format, from, bytes_max, || {
                self.shared.metrics().conversions.inc();
            });
        Ok((batches, is_all && are_converted))
    }

    /// Batches that were read as stored, for a reader that takes the native format and `format`. The last chunk of a message becomes the
    /// whole message, and its earlier chunks [gaps](StoredBatch::gap). Chunks that cannot be joined stay as they are, and cannot be
    /// converted. The result has at least the first batch, and ends early once about `bytes_max` more were read for it. Cancel-safe.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn join_chunks(
        &self,
        batches: Vec<StoredBatch>,
        format: PayloadFormat,
        bytes_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        if !batches.iter().any(|batch| batch.chunk_to_join(format).is_some()) {
            return Ok(batches);
        }
        let answer = Arc::clone(&self.shared.view).join_chunks(batches, format, bytes_max).await;
        match (&answer, &*self.shared.status.borrow()) {
            (Err(_), Status::Fenced(_)) => Err(ReadError::Fenced),
            _ => answer,
        }
    }

    /// Limits the size of a read behind the tail while the broker has publishers, who wait for a core until it is delivered (RD8).
    /// For callers whose next read needs no round trip to a client.
    #[must_use]
    pub fn catch_up_read_bytes(&self, wanted: u64) -> u64 {
        let burst = self.shared.resources.throttle.burst_bytes(tokio::time::Instant::now());
        // A request to bookies then serves two reads.
        burst.map_or(wanted, |burst| wanted.min(burst / 2))
    }

    /// For a log whose readers hold publishes up: until it closes, they never wait for their turn (RD8).
    pub fn exempt_from_throttle(&self) {
        self.shared.view.is_unthrottled.store(true, Relaxed);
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
        self.read_log(Isolation::Committed, from, bytes_max, messages_max).await
    }

    /// As [`Self::read_as_stored`], up to the log end, with the batches of open and aborted transactions.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn read_uncommitted_as_stored(
        &self,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        self.read_log(Isolation::Uncommitted, from, bytes_max, messages_max).await
    }

    /// As [`Self::read_as_stored`], or [`Self::read_uncommitted_as_stored`]. If all batches of the read are plain, none is decoded.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn read_run(
        &self,
        reads_uncommitted: bool,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<LogRead, ReadError> {
        let isolation =
            if reads_uncommitted { Isolation::Uncommitted } else { Isolation::Committed };
        let (view, end) = (&self.shared.view, self.end_for(isolation));
        let read = match view.read_run(from, end, bytes_max, messages_max).await {
            Ok(LogRead::Plain(run)) => {
                self.note_bytes_read(run.count() as u64, run.payload_bytes() as u64);
                return Ok(LogRead::Plain(run));
            }
            Ok(LogRead::Batches(batches)) => Ok(batches),
            Err(error) => Err(error),
        };
        self.finish_read(isolation, read, from, bytes_max, messages_max).await.map(LogRead::Batches)
    }

    async fn read_log(
        &self,
        isolation: Isolation,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let (view, end) = (&self.shared.view, self.end_for(isolation));
        let read = view.read(from, end, bytes_max, messages_max).await;
        self.finish_read(isolation, read, from, bytes_max, messages_max).await
    }

    /// Applies the outcomes of transactions to a read of the log, or reads the compacted view where the log is trimmed.
    async fn finish_read(
        &self,
        isolation: Isolation,
        read: Result<Vec<StoredBatch>, ReadError>,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let view = &self.shared.view;
        let answer = match read {
            Ok(mut batches) if isolation == Isolation::AsIfCommitted => {
                for batch in &mut batches {
                    batch.header.txn.clear();
                }
                Ok(batches)
            }
            Ok(mut batches) => {
                let is_open = |txn| self.is_open_for(isolation, txn);
                view.apply_outcomes(&mut batches, is_open).await.map(|()| batches)
            }
            Err(ReadError::Trimmed { first }) => {
                Arc::clone(view).read_below_log((from, first), bytes_max, messages_max).await
            }
            failed => failed,
        };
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
        let bytes: u64 = batches.iter().map(|batch| batch.payload.len() as u64).sum();
        self.note_bytes_read(batches.len() as u64, bytes);
    }

    fn note_bytes_read(&self, batches: u64, bytes: u64) {
        self.shared.resources.note_traffic(bytes);
        self.shared.traffic.note_read(batches, bytes);
    }

    /// The first message published at or after `time_ms` (wall clock, ms), which is the target of a seek by time. Returns the first
    /// retained offset if all messages are newer, and at most the last stable offset. Reads about log2 of one ledger's entries.
    /// Cancel-safe.
    ///
    /// Publish times of a segment do not decrease, even across owners: a clock that is behind by less than an hour reuses the last
    /// stamped time. If a clock was set back further, times decrease once, and a new ledger begins there. So every message before
    /// the answer was published before the time.
    ///
    /// # Errors
    /// [`ReadError`]; call again after [`ReadError::Unavailable`].
    #[boxed]
    pub async fn offset_at_time(&self, time_ms: u64) -> Result<Offset, ReadError> {
        let (stable, open) = (self.stable_offset(), *self.shared.open_counts.lock());
        let answer = self.shared.view.offset_at_time(time_ms, open, stable).await;
        match (&answer, &*self.shared.status.borrow()) {
            (Err(_), Status::Fenced(_)) => Err(ReadError::Fenced),
            _ => answer,
        }
    }

    /// The first readable record with such a timestamp, and that timestamp: the event time, else the publish time. `compacted`: among
    /// the records that [`Self::read_compacted`] gives. Exact for timestamps in any order. The records of open and
    /// aborted transactions count; a caller that reads committed data drops an answer from the last stable offset on.
    ///
    /// Reads about log2 of one ledger's entries, and at worst the ledger with the log start. A ledger without an index is read once;
    /// a call that is cancelled meanwhile leaves its progress to the next.
    ///
    /// # Errors
    /// [`ReadError`]; call again after [`ReadError::Unavailable`].
    #[boxed]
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

    /// Reads only the latest message of each key below the compaction horizon, and after it what [`Self::read`] gives. Returns batches from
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
        self.read_compacted_for(PayloadFormat::Native, from, since, bytes_max, messages_max).await
    }

    /// As [`Self::read_compacted`], for a reader that also takes `format`.
    ///
    /// # Errors
    /// [`CompactedReadError`].
    pub async fn read_compacted_for(
        &self,
        format: PayloadFormat,
        from: Offset,
        since: Option<Offset>,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<CompactedRead, CompactedReadError> {
        let read = self.read_compacted_as_stored(from, since, bytes_max, messages_max).await?;
        let (batches, is_all) = self.convert(read.batches, format, from, bytes_max).await?;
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
        let (end, is_committed) = (self.stable_offset(), true);
        self.read_view(Wanted { from, since, end, is_committed, bytes_max, messages_max }).await
    }

    /// As [`Self::read_compacted_as_stored`], up to the log end. After the horizon it includes open and aborted transactions.
    ///
    /// # Errors
    /// [`CompactedReadError`].
    pub async fn read_compacted_uncommitted_as_stored(
        &self,
        from: Offset,
        since: Option<Offset>,
        bytes_max: usize,
        messages_max: usize,
    ) -> Result<CompactedRead, CompactedReadError> {
        let (end, is_committed) = (self.next_offset(), false);
        self.read_view(Wanted { from, since, end, is_committed, bytes_max, messages_max }).await
    }

    async fn read_view(&self, mut wanted: Wanted) -> Result<CompactedRead, CompactedReadError> {
        // The parent's view may still have a key that was deleted in its child, so every reader of a child gets all tombstones.
        wanted.since = wanted.since.filter(|_| self.shared.split.is_none());
        if wanted.from < self.log_start() {
            return Ok(CompactedRead { batches: Vec::new(), next: self.log_start() });
        }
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
