//! Batches in memory: the newest of each segment ([`tail`]), and those that were fetched for readers further back ([`catch_up`]).
//! Each cache has one bound for the whole broker, so readers of old messages evict nothing at the tail.

mod catch_up;
mod run;
mod tail;
mod throttle;

use std::{ops::Range, sync::Arc};

use geminga_proto::ids::Offset;
use smallvec::SmallVec;

pub(crate) use self::{
    catch_up::{Begun, CatchUpCache, Fetching, LogKey, ReadAhead, ReadNote, Reservation, Source},
    run::{RunBatch, RunSlice, encoded, plain_format},
    tail::{Tail, TailCache},
    throttle::Throttle,
};
use crate::{entry_header::HeaderError, types::StoredBatch};

/// The memory of a batch beyond its payload and its index.
const OVERHEAD_BYTES: u64 = 512;
/// The approximate memory of a batch beyond its stored entry, which has a header too.
pub(crate) const DECODED_BYTES: u64 = OVERHEAD_BYTES - 128;

/// The memory that a cached batch takes, in bytes.
fn size(batch: &StoredBatch) -> u64 {
    let index = batch.header.index.as_ref();
    let index = index.map_or(0, |index| 4 * index.key_hash.len() + index.schedule_bytes());
    (batch.payload.len() + index) as u64 + OVERHEAD_BYTES
}

/// `value * part / whole`, rounded down; for estimates.
pub(crate) fn scaled(value: u64, part: u64, whole: u64) -> u64 {
    let scaled = u128::from(value) * u128::from(part) / u128::from(whole.max(1));
    u64::try_from(scaled).unwrap_or(u64::MAX)
}

/// The progress of one read against its limits. The first batch is taken whatever its size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quota {
    pub(crate) next: Offset,
    /// The end that the reader has seen. A batch is readable a moment before the end moves; a reader that got it would ask next for
    /// an offset beyond the end.
    pub(crate) end: Offset,
    /// The reader has no credit for messages from here on.
    pub(crate) until: Offset,
    pub(crate) bytes_left: usize,
    has_batch: bool,
}

impl Quota {
    pub(crate) fn new(from: Offset, end: Offset, bytes_max: usize, messages_max: usize) -> Self {
        let until = Offset(from.0.saturating_add(messages_max as u64)).min(end);
        Self { next: from, end, until, bytes_left: bytes_max, has_batch: false }
    }

    pub(crate) fn is_used_up(&self) -> bool {
        self.next >= self.end
            || (self.has_batch && (self.next >= self.until || self.bytes_left == 0))
    }

    /// Counts the next batch if it fits; false if the read ends before it.
    pub(crate) fn take(&mut self, batch: &StoredBatch) -> bool {
        self.take_offsets(batch.base_offset..batch.end(), batch.payload.len())
    }

    fn take_offsets(&mut self, offsets: Range<Offset>, bytes: usize) -> bool {
        let is_too_large = self.has_batch && bytes > self.bytes_left;
        if self.is_used_up() || offsets.start >= self.end || is_too_large {
            (self.bytes_left, self.has_batch) = (0, true);
            return false;
        }
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        (self.next, self.has_batch) = (offsets.end, true);
        true
    }
}

/// The batches of one read: those of runs, and then those of the tail.
#[derive(Debug)]
pub(crate) struct Collected {
    /// None of them is empty.
    runs: Vec<RunSlice>,
    pub(crate) tail: SmallVec<Arc<StoredBatch>, 2>,
    pub(crate) quota: Quota,
}

impl Collected {
    pub(crate) fn new(quota: Quota) -> Self {
        Self { runs: Vec::new(), tail: SmallVec::new(), quota }
    }

    /// Takes batches from the next offset on; false if one did not fit.
    pub(crate) fn extend(&mut self, run: &RunSlice) -> bool {
        let (first, quota) = (run.place_of(self.quota.next), &mut self.quota);
        let fitting = run[first..].iter().take_while(|batch| {
            quota.take_offsets(batch.base_offset..batch.end, batch.payload().len())
        });
        let end = first + fitting.count();
        if first < end {
            self.runs.push(run.part(first..end));
        }
        end == run.len()
    }

    /// Whether another batch like the last one of its runs would fit.
    pub(crate) fn wants_more(&self) -> bool {
        let fits = |last: &RunBatch| last.payload().len() <= self.quota.bytes_left;
        !self.quota.is_used_up() && self.of_runs().next_back().is_none_or(fits)
    }

    /// The batches before those of the tail.
    pub(crate) fn of_runs(&self) -> impl DoubleEndedIterator<Item = &RunBatch> {
        self.runs.iter().flat_map(|run| run.iter())
    }

    /// The number of batches.
    pub(crate) fn count(&self) -> usize {
        self.runs.iter().map(|run| run.len()).sum::<usize>() + self.tail.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.runs.is_empty() && self.tail.is_empty()
    }

    /// From the start of the first batch to the end of the last.
    pub(crate) fn offsets(&self) -> Option<Range<Offset>> {
        let of_tail = self.tail.iter().map(|batch| batch.base_offset..batch.end());
        let mut all = self.of_runs().map(|batch| batch.base_offset..batch.end).chain(of_tail);
        let first = all.next()?;
        Some(first.start..all.next_back().map_or(first.end, |last| last.end))
    }

    /// Decodes the headers of plain batches.
    pub(crate) fn into_batches(self) -> Result<Vec<StoredBatch>, HeaderError> {
        let mut batches = Vec::with_capacity(self.count());
        for batch in self.of_runs() {
            batches.push(batch.to_stored()?);
        }
        batches.extend(self.tail.into_iter().map(Arc::unwrap_or_clone));
        Ok(batches)
    }
}

/// A batch of ten messages that takes 1,000 bytes in a cache.
#[cfg(test)]
fn batch_at(base: u64) -> StoredBatch {
    use geminga_proto::storage::v1::EntryHeader;

    let header = EntryHeader { base_offset: base, count: 10, ..EntryHeader::default() };
    StoredBatch { base_offset: Offset(base), header, payload: vec![0; 488].into() }
}
