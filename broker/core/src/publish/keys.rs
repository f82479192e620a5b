//! Whether native producers have written keys to a segment. A topic that holds such keys must keep its partitioner.

use geminga_managed_ledger::{CompactedRead, CompactedReadError, ReadError, StoredBatch};
use geminga_proto::{ids::Offset, v1::PayloadFormat};

use crate::{errors::Refusal, ownership::Segment, storage_errors};

/// The search reads 4 MiB at each end of the log, in small steps: the first step usually decides.
const STEP_BYTES: usize = 256 << 10;
const STEPS_MAX: usize = 16;
/// The search of the newest messages begins this many offsets before the end.
const NEWEST_MESSAGES: u64 = 1_000;

/// Searches the oldest and the newest messages, and the compacted view where there is one.
///
/// # Errors
/// The segment cannot be read now.
pub async fn holds_native_keys(segment: &Segment) -> Result<bool, Refusal> {
    let ledger = segment.ledger();
    let (end, mut from) = (*ledger.end().borrow(), Offset(0));
    for start in [0, end.0.saturating_sub(NEWEST_MESSAGES), end.0.saturating_sub(1)] {
        from = from.max(Offset(start));
        for _ in 0..STEPS_MAX {
            if from >= end {
                return Ok(false);
            }
            from = match ledger.read_compacted_as_stored(from, None, STEP_BYTES, usize::MAX).await {
                Ok(read) if read.batches.iter().any(has_native_key) => return Ok(true),
                Ok(CompactedRead { next, .. }) => next,
                Err(CompactedReadError::Read(
                    ReadError::Trimmed { first: next } | ReadError::Lost { next },
                )) => next,
                Err(
                    CompactedReadError::Read(ReadError::Damaged(_))
                    | CompactedReadError::Superseded,
                ) => break,
                Err(CompactedReadError::Read(error)) => {
                    return Err(storage_errors::of_read(&error));
                }
            };
        }
    }
    Ok(false)
}

fn has_native_key(batch: &StoredBatch) -> bool {
    batch.header.format() == PayloadFormat::Native
        && batch.header.index.as_ref().is_some_and(|index| index.has_key.contains(&true))
}
