//! Joins chunks for readers of other formats. A message lies at the offset of its last chunk, and the earlier chunks are gaps. A read
//! that meets a last chunk searches backwards for the others, so no reader has a state, and each can begin anywhere.

use std::{collections::BTreeSet, sync::Arc};

use geminga_proto::{ids::Offset, v1::PayloadFormat};
use geminga_records::Joiner;
use geminga_runtime::boxed;
use tokio::task::coop::consume_budget;

use super::{SCAN_BYTES, View, Wanted};
use crate::{error::ReadError, types::StoredBatch};

/// A search gives up after this many bytes of the log.
const SEARCH_BYTES_MAX: usize = 256 << 20;
/// The least that a batch counts towards that.
const BATCH_BYTES_MIN: usize = 512;
/// The rest of a message that a ledger's end has cut is looked for in this many bytes after it: three of the largest that are joined.
pub(crate) const CUT_BYTES_MAX: u64 = 32 << 20;

impl View {
    /// The offset after the last chunk, up to `end`, of a message that begins below `cut`; `cut` if there is none.
    ///
    /// # Errors
    /// [`ReadError`].
    #[boxed]
    pub(crate) async fn end_of_cut_messages(
        self: Arc<Self>,
        cut: Offset,
        end: Offset,
    ) -> Result<Offset, ReadError> {
        let (mut begun, mut found, mut from, mut bytes) = (BTreeSet::new(), cut, cut, 0);
        while from < end && bytes < CUT_BYTES_MAX {
            let (batches, next) = self.read_earlier(from, end, false).await?;
            for batch in &batches {
                bytes += batch.payload.len().max(BATCH_BYTES_MIN) as u64;
                match batch.chunk() {
                    Some(chunk) if chunk.index == 0 => drop(begun.insert(chunk.message)),
                    Some(chunk) if !begun.contains(&chunk.message) => found = batch.end(),
                    _ => {}
                }
            }
            from = next;
            consume_budget().await; // cached batches never wait
        }
        Ok(found)
    }

    /// See [`crate::ManagedLedger::join_chunks`].
    #[boxed]
    pub(crate) async fn join_chunks(
        self: Arc<Self>,
        batches: Vec<StoredBatch>,
        taken: PayloadFormat,
        bytes_max: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let (mut all, mut bytes) = (Vec::with_capacity(batches.len()), 0);
        for batch in batches {
            match batch.chunk_to_join(taken) {
                None => all.push(batch),
                Some(chunk) if !chunk.is_last() => all.push(batch.into_gap()),
                Some(_) if bytes >= bytes_max.max(1) => break,
                Some(_) => match self.join(batch, &mut bytes).await {
                    Ok(message) => all.push(message),
                    Err(error) if all.is_empty() => return Err(error),
                    // The next read begins here, and gets the error.
                    Err(_) => break,
                },
            }
        }
        Ok(all)
    }

    /// The message that `last` completes; a gap if its beginning is no longer retained; or else that chunk as it is. Adds the bytes that were read to `bytes`.
    async fn join(
        self: &Arc<Self>,
        last: StoredBatch,
        bytes: &mut usize,
    ) -> Result<StoredBatch, ReadError> {
        let Some(mut joiner) = Joiner::new(&last) else { return Ok(last) };
        let (at, is_of_view) = (last.base_offset, !last.header.kept_runs.is_empty());
        let (first, limit) = (self.first_offset_with_view(), *bytes + SEARCH_BYTES_MAX);
        // Each stretch is twice as long as the one after it. Without other producers the first has all chunks.
        let (mut until, mut offsets) = (at, u64::from(joiner.missing()));
        while joiner.missing() > 0 && until > first && *bytes < limit {
            let start = Offset(until.0.saturating_sub(offsets)).max(first);
            let mut from = start;
            while from < until && *bytes < limit {
                let (batches, next) = self.read_earlier(from, until, is_of_view).await?;
                for batch in &batches {
                    *bytes += batch.payload.len().max(BATCH_BYTES_MIN);
                    joiner.offer(batch);
                }
                from = next;
                consume_budget().await; // cached batches never wait
            }
            (until, offsets) = (start, offsets.saturating_mul(2));
        }
        let has_expired =
            joiner.missing() > 0 && *bytes < limit && self.first_offset_with_view() > Offset(0);
        if let Some(message) = joiner.finish() {
            return Ok(message);
        }
        let (topic, segment) = (self.segment.topic.0, self.segment.segment);
        if has_expired {
            tracing::warn!(
                topic,
                segment,
                offset = at.0,
                "a message is skipped: its first chunk is no longer retained"
            );
            return Ok(last.into_gap());
        }
        // A compaction may have replaced the view since, and this message with it.
        if is_of_view {
            let (now, _) = self.read_earlier(at, last.end(), true).await?;
            if now.first().is_none_or(|batch| batch.base_offset != at) {
                return Ok(last.into_gap());
            }
        }
        tracing::warn!(
            topic,
            segment,
            offset = at.0,
            "the earlier chunks of a message were not found; readers get its last chunk as undecodable"
        );
        Ok(last)
    }

    /// Batches from `from` on, and a later offset to continue from. The compacted view has them if the log does not.
    async fn read_earlier(
        self: &Arc<Self>,
        from: Offset,
        end: Offset,
        prefers_view: bool,
    ) -> Result<(Vec<StoredBatch>, Offset), ReadError> {
        let (bytes_max, messages_max) = (SCAN_BYTES, (end.0 - from.0) as usize);
        let read = if prefers_view || from < self.kept_from() {
            let (since, is_committed) = (None, false);
            let wanted = Wanted { from, since, end, is_committed, bytes_max, messages_max };
            let read = Box::pin(self.read_compacted(wanted)).await;
            read.map(|read| (read.batches, read.next)).map_err(ReadError::from)
        } else {
            self.read(from, end, bytes_max, messages_max).await.map(|batches| {
                let next = batches.last().map_or(from, StoredBatch::end);
                (batches, next)
            })
        };
        match read {
            Ok((_, next)) if next <= from => Err(ReadError::Unavailable("an empty answer".into())),
            Err(ReadError::Trimmed { first: next } | ReadError::Lost { next }) => {
                Ok((Vec::new(), next.max(from.advance(1))))
            }
            Err(ReadError::Damaged(_)) => Ok((Vec::new(), from.advance(1))),
            read => read,
        }
    }
}
