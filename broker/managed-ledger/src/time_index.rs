//! The index of timestamps. Pure.
//!
//! A record's timestamp is its event time, else its publish time. Producers choose it, so timestamps have no order. But each entry's
//! header has a *time bound*, a number above every timestamp of its ledger so far, and bounds do not fall:
//!
//! ```text
//! largest timestamp of each entry   5   3   9   7   12
//! its time bound                    6   6   10  10  13     the list has 13 for the ledger
//! ```
//! The first record at or after a time is therefore in the first entry whose bound is above that time.

use bytes::Bytes;
use geminga_proto::storage::v1::EntryHeader;
use geminga_records::Payload;

use crate::{list::Counts, types::StoredBatch};

/// The bound of entries that an earlier release wrote, and of the rest of a ledger from a batch on that was not inflated.
pub(crate) const UNKNOWN: u64 = 0;
/// The bound of a ledger without timestamps.
pub(crate) const LOWEST: u64 = 1;

fn above(time_ms: i64) -> u64 {
    time_ms.max(0).cast_unsigned() + 1
}

/// The bound of two runs of records together.
pub(crate) fn joined(one: u64, other: u64) -> u64 {
    if one == UNKNOWN || other == UNKNOWN { UNKNOWN } else { one.max(other) }
}

/// The bound of a ledger of a compacted view after a batch with the bound [`of_batch`].
pub(crate) fn after(before: &Counts, bound: u64) -> u64 {
    before.time_bound_ms.max(bound)
}

/// The bound of a whole batch if it can be determined without inflating the batch, else [`UNKNOWN`].
pub(crate) fn without_inflating(header: &EntryHeader, payload: &Bytes) -> u64 {
    Payload::of(header, payload).ok().and_then(Payload::max_time_ms).map_or(UNKNOWN, above)
}

/// The bound of one batch; never [`UNKNOWN`].
pub(crate) fn of_batch(batch: &StoredBatch) -> u64 {
    let is_whole = batch.header.kept_runs.is_empty();
    let known = is_whole.then(|| without_inflating(&batch.header, &batch.payload));
    known.filter(|bound| *bound != UNKNOWN).unwrap_or_else(|| {
        batch.timestamps().into_iter().map(|(_, time_ms)| above(time_ms)).max().unwrap_or(LOWEST)
    })
}
