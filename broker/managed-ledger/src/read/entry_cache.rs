//! Caches a segment's recent batches, so that a consumer at the tail needs no read from bookies. Bounded per segment, and over all
//! segments by one budget.

use std::{collections::VecDeque, time::Duration};

use geminga_proto::ids::Offset;
use geminga_runtime::budget::{ByteBudget, Permit};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::StoredBatch;

/// See the module's text.
#[derive(Debug)]
pub(crate) struct EntryCache {
    shared: ByteBudget,
    bytes_max: u64,
    contents: Mutex<Contents>,
}

#[derive(Debug, Default)]
struct Contents {
    /// By their offsets.
    batches: VecDeque<(StoredBatch, Permit, Instant)>,
    bytes: u64,
}

/// The time for which a batch is cached. A segment evicts only its own batches, so without an age limit one that was once busy
/// would keep its share for ever.
const KEPT: Duration = Duration::from_secs(30);

/// The memory of a batch beyond its payload.
pub(crate) const OVERHEAD_BYTES: u64 = 512;

impl EntryCache {
    pub(crate) fn new(shared: ByteBudget, bytes_max: u64) -> Self {
        Self { shared, bytes_max, contents: Mutex::default() }
    }

    /// Keeps the newest batch, and evicts the oldest ones for it. It is not kept if it does not fit.
    pub(crate) fn insert(&self, batch: StoredBatch) {
        let bytes = batch.payload.len() as u64 + OVERHEAD_BYTES;
        let mut contents = self.contents.lock();
        let permit = loop {
            let fits = contents.bytes + bytes <= self.bytes_max;
            if let Some(permit) = fits.then(|| self.shared.try_acquire(bytes)).flatten() {
                break permit;
            }
            match contents.batches.pop_front() {
                Some((_, permit, _)) => contents.bytes -= permit.bytes(),
                None => return,
            }
        };
        contents.bytes += permit.bytes();
        contents.batches.push_back((batch, permit, Instant::now()));
    }

    /// Evicts expired batches.
    pub(crate) fn expire(&self) {
        let mut contents = self.contents.lock();
        let old = contents.batches.partition_point(|(.., at)| at.elapsed() >= KEPT);
        let freed: u64 = contents.batches.drain(..old).map(|(_, permit, _)| permit.bytes()).sum();
        contents.bytes -= freed;
        let capacity = contents.batches.len() * 2;
        contents.batches.shrink_to(capacity);
    }

    /// Neighbouring batches from the one that contains `from` on; empty if that one is not here.
    pub(crate) fn read(
        &self,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Vec<StoredBatch> {
        let contents = self.contents.lock();
        let first = contents.batches.partition_point(|(batch, ..)| batch.end() <= from);
        let mut collected = Collected::new(from, bytes_max, messages_max);
        for (batch, ..) in contents.batches.range(first..) {
            if !collected.add(batch) {
                break;
            }
        }
        collected.batches
    }
}

/// Collects neighbouring batches up to a limit; always at least one.
pub(crate) struct Collected {
    pub(crate) batches: Vec<StoredBatch>,
    next: u64,
    bytes_left: usize,
    messages_left: usize,
}

impl Collected {
    pub(crate) fn new(from: Offset, bytes_max: usize, messages_max: usize) -> Self {
        Self {
            batches: Vec::new(),
            next: from.0,
            bytes_left: bytes_max,
            messages_left: messages_max,
        }
    }

    /// Takes the batch if it contains the next offset and fits; false if the collection ends before it.
    pub(crate) fn add(&mut self, batch: &StoredBatch) -> bool {
        let end = batch.base_offset.0 + u64::from(batch.header.count);
        let fits = self.batches.is_empty()
            || (batch.payload.len() <= self.bytes_left && self.messages_left > 0);
        if batch.base_offset.0 > self.next || end <= self.next || !fits {
            return false;
        }
        self.bytes_left = self.bytes_left.saturating_sub(batch.payload.len());
        self.messages_left = self.messages_left.saturating_sub((end - self.next) as usize);
        self.next = end;
        self.batches.push(batch.clone());
        true
    }

    pub(crate) fn next(&self) -> Offset {
        Offset(self.next)
    }

    pub(crate) fn is_full(&self) -> bool {
        !self.batches.is_empty() && (self.bytes_left == 0 || self.messages_left == 0)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use geminga_proto::storage::v1::EntryHeader;

    use super::*;

    fn batch(base: u64, count: u32) -> StoredBatch {
        let header = EntryHeader { base_offset: base, count, ..EntryHeader::default() };
        StoredBatch { base_offset: Offset(base), header, payload: Bytes::from(vec![0; 488]) }
    }

    #[test]
    fn the_oldest_leave_first_and_the_budget_is_never_exceeded() {
        let budget = ByteBudget::new(10_000);
        let cache = EntryCache::new(budget.clone(), 5_000);
        for n in 0..20 {
            cache.insert(batch(n * 10, 10));
            assert!(budget.in_use() <= 5_000);
        }
        assert!(cache.read(Offset(0), 10_000, 100).is_empty());
        let tail = cache.read(Offset(165), 100_000, 1_000);
        assert_eq!(tail.iter().map(|b| b.base_offset.0).collect::<Vec<_>>(), [160, 170, 180, 190]);
        assert_eq!(cache.read(Offset(165), 1, 1_000).len(), 1);
        assert_eq!(cache.read(Offset(165), 100_000, 6).len(), 2);
        assert!(cache.read(Offset(200), 100_000, 1_000).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_segment_that_went_quiet_leaves_the_budget_to_a_busy_one() {
        let budget = ByteBudget::new(2_000);
        let [quiet, busy] = [(); 2].map(|()| EntryCache::new(budget.clone(), 2_000));
        quiet.insert(batch(0, 10));
        quiet.insert(batch(10, 10));
        for n in 0..5 {
            busy.insert(batch(n * 10, 10));
            quiet.expire();
            busy.expire();
            tokio::time::sleep(KEPT / 2).await;
        }
        assert_eq!(busy.read(Offset(30), 100_000, 1_000).len(), 2);
    }

    #[test]
    fn a_gap_ends_what_is_served_from_memory() {
        let cache = EntryCache::new(ByteBudget::new(100_000), 100_000);
        cache.insert(batch(0, 10));
        cache.insert(batch(20, 10));
        assert_eq!(cache.read(Offset(3), 100_000, 1_000).len(), 1);
        assert!(cache.read(Offset(12), 100_000, 1_000).is_empty());
    }
}
