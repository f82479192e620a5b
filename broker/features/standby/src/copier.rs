//! Appends another cluster's batches to a segment on standby, at their own offsets (MR2, MR3, SB3).

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_base::{errors::Refusal, storage_errors};
use geminga_catalog::promoted;
use geminga_connections::limits::{ByteCharge, ResourcePool, SharePermit};
use geminga_core::{BoxedCall, context::SharedContext};
use geminga_managed_ledger::{Outcome, PublishError, Stored, StoredBatch, copied_batch};
use geminga_ownership::Segment;
use geminga_proto::{
    ids::{Offset, SegmentId},
    internal::v1::{FollowPosition, FollowedEntries},
    reason::Reason,
};
use geminga_publish::inflate_elsewhere;
use geminga_records::kafka::{BYTES_MAX, Batch, Unfit, as_copy};
use geminga_runtime::boxed;

use crate::StandbyService;

/// The memory of an entry beside its payload.
const ENTRY_BYTES: u64 = 512;
/// With this many entries queued, the next one waits for the oldest.
const QUEUED_MAX: usize = 4_096;

/// Writes one segment that this broker owns, and keeps it loaded. After any error, continue with a new one.
pub struct SegmentCopier {
    shared: SharedContext,
    segment: Arc<Segment>,
    next: Offset,
    queued: VecDeque<Outcome<Stored, PublishError>>,
    _stream: Arc<()>,
}

impl std::fmt::Debug for SegmentCopier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SegmentCopier").field("segment", &self.segment).finish_non_exhaustive()
    }
}

/// A [`SegmentCopier`] for the entries of another Geminga cluster, which it stores unchanged.
#[derive(Debug)]
pub struct EntryCopier(SegmentCopier);

impl StandbyService {
    /// Loads the segment.
    ///
    /// # Errors
    /// NOT_OWNER, SEGMENT_LOADING; INVALID_REQUEST with the fact `promoted`.
    #[boxed]
    pub async fn copier(&self, id: SegmentId) -> Result<SegmentCopier, Refusal> {
        let shared = Arc::clone(&self.core);
        let segment = shared.ownership.segment(id).await?;
        if !segment.ledger().is_standby() {
            return Err(promoted(segment.topic()));
        }
        let (next, stream) = (segment.ledger().next_offset(), segment.count_reader());
        Ok(SegmentCopier { shared, segment, next, queued: VecDeque::new(), _stream: stream })
    }

    /// Loads a segment of a namespace on standby.
    ///
    /// # Errors
    /// As [`Self::copier`].
    #[boxed]
    pub async fn entry_copier(&self, id: SegmentId) -> Result<EntryCopier, Refusal> {
        self.copier(id).await.map(EntryCopier)
    }

    /// Waits for the memory of a source's response. All mirrors together count as one tenant. Cancel-safe.
    pub fn reserve_copy_bytes(&self, bytes: u64) -> BoxFuture<'static, SharePermit> {
        let tenant = self.core.shares.of_protocol("mirror");
        Box::pin(async move { tenant.take(ResourcePool::PublishBytes, bytes).await })
    }

    /// The same for memory that is held while other responses are awaited. It has its own tenant, so it never keeps those out.
    pub fn reserve_round_bytes(&self, bytes: u64) -> BoxFuture<'static, SharePermit> {
        let tenant = self.core.shares.of_protocol("mirror-rounds");
        Box::pin(async move { tenant.take(ResourcePool::PublishBytes, bytes).await })
    }

    /// A charge of no bytes yet, for a source's catalog. Its reader may hold a reservation, and so must not wait.
    #[must_use]
    pub fn charge_catalog(&self) -> ByteCharge {
        self.core.shares.of_protocol("mirror-rounds").charge_bytes(ResourcePool::ReceivedBytes, 0)
    }
}

impl SegmentCopier {
    /// The end of the log, with what is queued.
    #[must_use]
    pub fn next_offset(&self) -> u64 {
        self.next.0
    }

    /// False once the segment moves, has ended or was promoted.
    #[must_use]
    pub fn is_current(&self) -> bool {
        !self.segment.is_moving() && self.segment.serves() && self.segment.ledger().is_standby()
    }

    /// The last durable batch, with the offset and the leader epoch that it had at the source. None if only the compacted view has
    /// one, since compaction may have dropped later ones.
    ///
    /// # Errors
    /// The log cannot be read.
    #[boxed]
    pub async fn last_batch(&self) -> Result<Option<Bytes>, Refusal> {
        let found = self.segment.ledger().last_message(false).await;
        let found = found.map_err(|error| storage_errors::of_read(&error.into()))?;
        let first = self.segment.ledger().first_offset();
        Ok(found.filter(|(offset, _)| *offset >= first).map(|(_, batch)| batch.payload))
    }

    /// Queues one committed Kafka batch, after a gap up to its offset. A batch below [`Self::next_offset`] is ignored.
    ///
    /// # Errors
    /// READ_DAMAGED for a wrong checksum; INVALID_REQUEST with the fact `unfit` if it can never be stored; STORAGE_QUOTA; those of
    /// [`Self::stored`].
    pub fn append(&mut self, bytes: Bytes) -> BoxedCall<'_, ()> {
        Box::pin(async move {
            if bytes.len() > BYTES_MAX {
                let size = bytes.len();
                return Err(unfit(format!("a batch has {size} bytes, at most {BYTES_MAX} fit")));
            }
            let inflates = Batch::of(&bytes).is_ok_and(|it| it.is_thinned() && it.codec() != 0);
            let batch = match inflates {
                true => inflate_elsewhere(move || as_copy(&bytes)).await,
                false => as_copy(&bytes),
            };
            let batch = batch.map_err(|why| match why {
                Unfit::Corrupt => Refusal::new(Reason::ReadDamaged, why.to_string()),
                _ => unfit(why.to_string()),
            })?;
            let (base, end, next) = (batch.base_offset, batch.end(), self.next);
            if batch.is_stand_in() || end <= next {
                return self.skip_to(end.0).await;
            }
            if base < next {
                let message =
                    format!("the copy ends at {next}, within the batch from {base} to {end}");
                return Err(unfit(message));
            }
            self.shared.totals.check_storage(self.segment.topic().namespace().tenant())?;
            if base > next {
                self.fill(base, batch.header.publish_time_ms).await?;
            }
            self.queue(batch).await
        })
    }

    /// Queues a gap up to this offset, which must not lie within a batch.
    ///
    /// # Errors
    /// Those of [`Self::stored`].
    pub fn skip_to(&mut self, offset: u64) -> BoxedCall<'_, ()> {
        self.fill(Offset(offset), 0)
    }

    /// Waits for the entries that were queued since the last call, and returns the durable end.
    ///
    /// # Errors
    /// UNEXPECTED_OFFSET if another copier was faster; INVALID_REQUEST with the fact `promoted` or `unfit`; those of a publish.
    pub fn stored(&mut self) -> BoxedCall<'static, u64> {
        let (queued, segment) = (std::mem::take(&mut self.queued), Arc::clone(&self.segment));
        Box::pin(async move {
            for outcome in queued {
                outcome.await.map_err(|error| refusal(&error))?;
            }
            Ok(segment.ledger().next_offset().0)
        })
    }

    fn fill(&mut self, end: Offset, time_ms: u64) -> BoxedCall<'_, ()> {
        Box::pin(async move {
            let is_first = self.next == Offset(0);
            while self.next < end {
                let count = u32::try_from(end.0 - self.next.0).unwrap_or(u32::MAX);
                let mut gap = StoredBatch::gap(self.next, count);
                gap.header.publish_time_ms = time_ms;
                self.queue(gap).await?;
            }
            // The first message then begins a new ledger.
            if is_first {
                self.stored().await?;
            }
            Ok(())
        })
    }

    async fn queue(&mut self, batch: StoredBatch) -> Result<(), Refusal> {
        if self.queued.len() >= QUEUED_MAX
            && let Some(oldest) = self.queued.pop_front()
        {
            oldest.await.map_err(|error| refusal(&error))?;
        }
        let (end, bytes) = (batch.end(), batch.payload.len() as u64);
        let permit = self.shared.publish_bytes.acquire(bytes + ENTRY_BYTES).await;
        let outcome = self.segment.ledger().copy(batch, permit).await;
        self.queued.push_back(outcome);
        self.next = end;
        Ok(())
    }
}

impl EntryCopier {
    /// As [`SegmentCopier::next_offset`].
    #[must_use]
    pub fn next_offset(&self) -> u64 {
        self.0.next_offset()
    }

    /// The durable end, with the last batch before it.
    ///
    /// # Errors
    /// The log cannot be read.
    #[boxed]
    pub async fn position(&self) -> Result<FollowPosition, Refusal> {
        let found = self.0.segment.ledger().position_of_copy().await;
        found.map_err(|error| storage_errors::of_read(&error))
    }

    /// Queues the entries. The log refuses those that do not continue it.
    ///
    /// # Errors
    /// STORAGE_QUOTA; an entry is damaged; those of [`SegmentCopier::stored`].
    pub fn append(&mut self, followed: FollowedEntries) -> BoxedCall<'_, ()> {
        let copier = &mut self.0;
        Box::pin(async move {
            copier.shared.totals.check_storage(copier.segment.topic().namespace().tenant())?;
            for entry in followed.entries {
                let batch = copied_batch(entry).map_err(|error| refusal(&error))?;
                copier.queue(batch).await?;
            }
            Ok(())
        })
    }

    /// As [`SegmentCopier::stored`].
    pub fn stored(&mut self) -> BoxedCall<'static, u64> {
        self.0.stored()
    }
}

fn unfit(message: String) -> Refusal {
    Refusal::request(message).with("unfit", true)
}

fn refusal(error: &PublishError) -> Refusal {
    match error {
        PublishError::TooLarge { .. } => unfit(error.to_string()),
        _ => storage_errors::of_publish(error),
    }
}
