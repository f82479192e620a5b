//! The catch-up cache briefly keeps batches that were read from bookies or objects. Subscriptions that read the same old range ask
//! the bookies once, and share a read that is in flight. It has its own budget over all segments, so readers of old messages evict
//! nothing from the tail cache.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use geminga_proto::ids::Offset;
use geminga_runtime::budget::{ByteBudget, Permit};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use super::entry_cache::{Collected, OVERHEAD_BYTES};
use crate::types::StoredBatch;

/// The time for which a batch is kept. Readers of the same old range are usually closer together than this, or very far apart.
const KEPT: Duration = Duration::from_secs(10);

/// See the module's text.
#[derive(Debug)]
pub(crate) struct CatchUp {
    shared: ByteBudget,
    bytes_max: u64,
    contents: Mutex<Contents>,
    reads: Arc<Mutex<Reads>>,
}

#[derive(Debug, Default)]
struct Contents {
    batches: BTreeMap<u64, Kept>,
    /// Base offsets in the order in which batches arrived. A batch that was cached again counts at its latest position.
    order: VecDeque<(Instant, u64)>,
    bytes: u64,
}

#[derive(Debug)]
struct Kept {
    batch: StoredBatch,
    permit: Permit,
    at: Instant,
}

type Answer = Option<Arc<Vec<StoredBatch>>>;

/// Reads under way, by where they begin.
#[derive(Debug, Default)]
struct Reads(BTreeMap<u64, UnderWay>);

#[derive(Debug)]
struct UnderWay {
    /// About where it ends.
    end: u64,
    answer: watch::Receiver<Answer>,
}

/// The action to take on a cache miss.
pub(crate) enum Missed {
    /// The caller must read it, and notifies the waiting readers through this.
    Read(Reading),
    /// Another reader is already reading it.
    Wait(watch::Receiver<Answer>),
}

/// A read that others may wait for; if it is dropped, they read for themselves.
pub(crate) struct Reading {
    reads: Arc<Mutex<Reads>>,
    from: u64,
    answer: watch::Sender<Answer>,
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.reads.lock().0.remove(&self.from);
    }
}

impl CatchUp {
    /// Bounded by `bytes_max` here, and over all segments by `shared`.
    pub(crate) fn new(shared: ByteBudget, bytes_max: u64) -> Self {
        Self { shared, bytes_max, contents: Mutex::default(), reads: Arc::default() }
    }

    /// Neighbouring batches from the one that contains `from` on; empty if that one is not here.
    pub(crate) fn read(
        &self,
        from: Offset,
        bytes_max: usize,
        messages_max: usize,
    ) -> Vec<StoredBatch> {
        let mut collected = Collected::new(from, bytes_max, messages_max);
        let mut contents = self.contents.lock();
        contents.expire();
        let Some((base, _)) = contents.batches.range(..=from.0).next_back() else {
            return Vec::new();
        };
        for (_, kept) in contents.batches.range(*base..) {
            if !collected.add(&kept.batch) {
                break;
            }
        }
        collected.batches
    }

    /// Handles a cache miss at `from`. `about` is the expected number of offsets that a read returns.
    pub(crate) fn missed(&self, from: Offset, about: u64) -> Missed {
        let mut reads = self.reads.lock();
        let before = reads.0.range(..=from.0).next_back();
        if let Some((start, read)) = before
            && (*start == from.0 || from.0 < read.end)
        {
            return Missed::Wait(read.answer.clone());
        }
        let (sender, answer) = watch::channel(None);
        let end = from.0.saturating_add(about);
        reads.0.insert(from.0, UnderWay { end, answer });
        let reads = Arc::clone(&self.reads);
        Missed::Read(Reading { reads, from: from.0, answer: sender })
    }

    /// Completes a read: its batches are cached as far as they fit, and handed to the waiting readers.
    pub(crate) fn done(&self, reading: Reading, batches: &[StoredBatch]) {
        let mut contents = self.contents.lock();
        contents.expire();
        for batch in batches {
            self.keep(&mut contents, batch);
        }
        drop(contents);
        reading.answer.send_replace(Some(Arc::new(batches.to_vec())));
    }

    /// Caches the batch, evicting the oldest ones if needed.
    fn keep(&self, contents: &mut Contents, batch: &StoredBatch) {
        let bytes = batch.payload.len() as u64 + OVERHEAD_BYTES;
        contents.remove(batch.base_offset.0);
        let permit = loop {
            let fits = contents.bytes + bytes <= self.bytes_max && bytes <= self.shared.total();
            if let Some(permit) = fits.then(|| self.shared.try_acquire(bytes)).flatten() {
                break permit;
            }
            match contents.order.pop_front() {
                Some((at, base)) => contents.remove_if(base, at),
                None => return,
            }
        };
        let at = Instant::now();
        contents.bytes += permit.bytes();
        contents.order.push_back((at, batch.base_offset.0));
        contents.batches.insert(batch.base_offset.0, Kept { batch: batch.clone(), permit, at });
    }

    /// Frees the expired batches of a segment that is no longer read.
    pub(crate) fn expire(&self) {
        self.contents.lock().expire();
    }
}

impl Contents {
    fn expire(&mut self) {
        while let Some((at, base)) = self.order.front().copied()
            && at.elapsed() >= KEPT
        {
            self.order.pop_front();
            self.remove_if(base, at);
        }
    }

    /// Removes the batch, unless it was kept anew after `at`.
    fn remove_if(&mut self, base: u64, at: Instant) {
        if self.batches.get(&base).is_some_and(|kept| kept.at == at) {
            self.remove(base);
        }
    }

    fn remove(&mut self, base: u64) {
        if let Some(kept) = self.batches.remove(&base) {
            self.bytes -= kept.permit.bytes();
        }
    }
}

/// Waits for another reader's read. Returns the wanted part of it, or nothing if it failed or ended elsewhere. Cancel-safe.
pub(crate) async fn wait(
    mut answer: watch::Receiver<Answer>,
    from: Offset,
    bytes_max: usize,
    messages_max: usize,
) -> Vec<StoredBatch> {
    let Ok(Some(batches)) = answer.wait_for(Option::is_some).await.map(|found| found.clone())
    else {
        return Vec::new();
    };
    let mut collected = Collected::new(from, bytes_max, messages_max);
    for batch in batches.iter().filter(|batch| batch.end() > from) {
        if !collected.add(batch) {
            break;
        }
    }
    collected.batches
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use geminga_proto::storage::v1::EntryHeader;

    use super::*;

    fn batches(bases: impl IntoIterator<Item = u64>) -> Vec<StoredBatch> {
        let batch = |base| StoredBatch {
            base_offset: Offset(base),
            header: EntryHeader { base_offset: base, count: 10, ..EntryHeader::default() },
            payload: Bytes::from(vec![0; 488]),
        };
        bases.into_iter().map(batch).collect()
    }

    fn fill(catch_up: &CatchUp, found: &[StoredBatch]) {
        match catch_up.missed(found[0].base_offset, 1) {
            Missed::Read(reading) => catch_up.done(reading, found),
            Missed::Wait(_) => panic!("nobody reads"),
        }
    }

    fn bases(found: &[StoredBatch]) -> Vec<u64> {
        found.iter().map(|batch| batch.base_offset.0).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn batches_are_kept_a_short_while_and_the_oldest_leave_for_new_ones() {
        let budget = ByteBudget::new(10_000);
        let catch_up = CatchUp::new(budget.clone(), 4_000);
        fill(&catch_up, &batches([0, 10, 20]));
        assert_eq!(bases(&catch_up.read(Offset(5), 100_000, 1_000)), [0, 10, 20]);
        assert_eq!(bases(&catch_up.read(Offset(12), 1, 1_000)), [10]);
        assert!(catch_up.read(Offset(30), 100_000, 1_000).is_empty());
        fill(&catch_up, &batches([100, 110]));
        assert_eq!(budget.in_use(), 4_000);
        assert!(catch_up.read(Offset(5), 100_000, 1_000).is_empty(), "the oldest left");
        assert_eq!(bases(&catch_up.read(Offset(10), 100_000, 1_000)), [10, 20]);
        tokio::time::sleep(KEPT / 2).await;
        fill(&catch_up, &batches([20]));
        tokio::time::sleep(KEPT / 2).await;
        catch_up.expire();
        assert_eq!(bases(&catch_up.read(Offset(20), 100_000, 1_000)), [20], "it was kept anew");
        assert_eq!(budget.in_use(), 1_000);
        tokio::time::sleep(KEPT / 2).await;
        assert!(catch_up.read(Offset(20), 100_000, 1_000).is_empty());
        assert_eq!(budget.in_use(), 0);
        let others = budget.try_acquire(10_000);
        fill(&catch_up, &batches([0]));
        assert!(catch_up.read(Offset(0), 1, 1).is_empty(), "without space nothing is kept");
        drop(others);
    }

    #[tokio::test(start_paused = true)]
    async fn readers_that_miss_the_same_range_wait_for_the_read_in_flight() {
        let catch_up = CatchUp::new(ByteBudget::new(1), 1);
        let Missed::Read(reading) = catch_up.missed(Offset(0), 30) else {
            panic!("the first reads")
        };
        let Missed::Wait(same) = catch_up.missed(Offset(0), 1) else { panic!("the same range") };
        let Missed::Wait(inside) = catch_up.missed(Offset(15), 1) else { panic!("inside of it") };
        let Missed::Wait(edge) = catch_up.missed(Offset(29), 1) else { panic!("about inside") };
        let Missed::Read(other) = catch_up.missed(Offset(30), 30) else { panic!("behind it") };
        catch_up.done(reading, &batches([0, 10]));
        assert_eq!(bases(&wait(same, Offset(0), 1_000, 1_000).await), [0, 10], "without any space");
        assert_eq!(bases(&wait(inside, Offset(15), 1_000, 1_000).await), [10]);
        assert!(wait(edge, Offset(29), 1_000, 1_000).await.is_empty(), "it ended before");
        let Missed::Wait(left) = catch_up.missed(Offset(31), 1) else { panic!("inside of it") };
        drop(other); // cancelled, or failed
        assert!(wait(left, Offset(31), 1_000, 1_000).await.is_empty());
        assert!(matches!(catch_up.missed(Offset(31), 1), Missed::Read(_)));
    }
}
