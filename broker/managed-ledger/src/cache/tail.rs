//! The tail cache keeps each segment's newest batches, so that a consumer at the tail needs no read from bookies. When the cache is
//! full, the segments that hold more than an equal share lose their oldest batches.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use geminga_proto::ids::Offset;
use geminga_runtime::counts::GlobalMutex;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::size;
use crate::types::StoredBatch;

/// A batch expires when it is between once and twice this old.
const KEPT: Duration = Duration::from_secs(20);
/// A segment that must evict batches of others frees this part of the cache, so that it seldom has to.
const FREED_PART: u64 = 32;
/// One expiry frees no more batches, since it holds up the segment's publishes. Each insert frees two more.
const EXPIRED_AT_ONCE: usize = 4_096;

/// The tails of all segments.
#[derive(Debug)]
pub(crate) struct TailCache {
    bytes_max: u64,
    segment_bytes_max: u64,
    bytes: AtomicU64,
    /// `bytes_max` divided among the holders.
    share: AtomicU64,
    /// Locked before any of their batches.
    holders: GlobalMutex<Holders>,
}

/// The segments that have batches in the cache.
#[derive(Debug, Default)]
struct Holders {
    tails: BTreeMap<u64, Arc<Mutex<Batches>>>,
    /// The next eviction begins with this one.
    turn: u64,
}

/// One segment's part of the cache. Only the segment's task inserts.
#[derive(Debug)]
pub(crate) struct Tail {
    cache: Arc<TailCache>,
    id: u64,
    own: Arc<Mutex<Batches>>,
}

#[derive(Debug, Default)]
struct Batches {
    /// By their offsets.
    queue: VecDeque<Arc<StoredBatch>>,
    bytes: u64,
    is_holder: bool,
    /// The batches below this offset are older than this time. It saves a clock read for each batch.
    aged: Option<(Offset, Instant)>,
    /// The batches below this offset have expired.
    expired: u64,
}

impl TailCache {
    pub(crate) fn new(bytes_max: u64, segment_bytes_max: u64) -> Self {
        Self {
            bytes_max,
            segment_bytes_max: segment_bytes_max.min(bytes_max),
            bytes: AtomicU64::new(0),
            share: AtomicU64::new(bytes_max),
            holders: GlobalMutex::default(),
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Evicts the oldest batches for as long as the condition holds.
    fn evict(&self, batches: &mut Batches, condition: impl Fn(&Batches) -> bool) {
        while condition(batches)
            && let Some(batch) = batches.queue.pop_front()
        {
            batches.bytes -= size(&batch);
            self.bytes.fetch_sub(size(&batch), Relaxed);
        }
    }

    fn evict_expired(&self, batches: &mut Batches, most: usize) {
        let kept = batches.queue.len().saturating_sub(most);
        self.evict(batches, |batches| {
            batches.queue.len() > kept
                && batches.queue.front().is_some_and(|first| first.end().0 <= batches.expired)
        });
    }

    fn is_above_share(&self, batches: &Batches, total_max: u64) -> bool {
        self.bytes() > total_max && batches.bytes > self.share.load(Relaxed)
    }

    /// Evicts from the other segments in turn.
    fn reclaim(&self, except: u64) {
        let target = self.bytes_max - self.bytes_max / FREED_PART;
        let Holders { tails, turn } = &mut *self.holders.lock();
        let in_turn = tails.range(*turn..).chain(tails.range(..*turn));
        for (id, batches) in in_turn.filter(|(id, _)| **id != except) {
            self.evict(&mut batches.lock(), |batches| self.is_above_share(batches, target));
            *turn = id + 1;
            if self.bytes() <= target {
                break;
            }
        }
    }

    /// Follows a change of `is_holder`. It reads that again, because an insert and an expiry may race.
    fn update_holder(&self, id: u64, batches: &Arc<Mutex<Batches>>) {
        let tails = &mut self.holders.lock().tails;
        let is_holder = batches.lock().is_holder;
        match is_holder {
            true => tails.insert(id, Arc::clone(batches)),
            false => tails.remove(&id),
        };
        self.share.store(self.bytes_max / tails.len().max(1) as u64, Relaxed);
    }
}

impl Tail {
    /// `id` is unique within the cache.
    pub(crate) fn new(cache: Arc<TailCache>, id: u64) -> Self {
        Self { cache, id, own: Arc::default() }
    }

    /// Keeps the newest batch, unless it alone exceeds a segment's bound.
    pub(crate) fn insert(&self, batch: StoredBatch) {
        let (cache, bytes, batch) = (&*self.cache, size(&batch), Arc::new(batch));
        let is_over = |own: &Batches| cache.is_above_share(own, cache.bytes_max);
        let mut own = self.own.lock();
        cache.evict_expired(&mut own, 2);
        own.queue.push_back(batch);
        own.bytes += bytes;
        cache.bytes.fetch_add(bytes, Relaxed);
        cache.evict(&mut own, |own| {
            own.bytes > cache.segment_bytes_max || (own.queue.len() > 1 && is_over(own))
        });
        let was_holder = std::mem::replace(&mut own.is_holder, true);
        drop(own);
        if !was_holder {
            cache.update_holder(self.id, &self.own);
        }
        if cache.bytes() > cache.bytes_max {
            cache.reclaim(self.id);
            cache.evict(&mut self.own.lock(), is_over);
        }
    }

    /// Evicts expired batches.
    pub(crate) fn expire(&self) {
        let mut own = self.own.lock();
        let is_due = own.is_holder && own.aged.is_none_or(|(_, at)| at.elapsed() >= KEPT);
        if is_due {
            own.expired = own.aged.map_or(0, |(end, _)| end.0);
        }
        self.cache.evict_expired(&mut own, EXPIRED_AT_ONCE);
        if !is_due {
            return;
        }
        let capacity = own.queue.len() * 2;
        own.queue.shrink_to(capacity);
        own.aged = own.queue.back().map(|last| (last.end(), Instant::now()));
        own.is_holder = own.aged.is_some();
        if !own.is_holder {
            own.expired = 0;
            drop(own);
            self.cache.update_holder(self.id, &self.own);
        }
    }

    /// The batch that contains the offset.
    pub(crate) fn get(&self, offset: Offset) -> Option<Arc<StoredBatch>> {
        let queue = &self.own.lock().queue;
        let newest = queue.back().filter(|last| last.base_offset <= offset);
        let batch = newest.or_else(|| queue.get(queue.partition_point(|b| b.end() <= offset)))?;
        (batch.base_offset <= offset && offset < batch.end()).then(|| Arc::clone(batch))
    }

    /// The first cached offset, if it is above `from`.
    pub(crate) fn start_above(&self, from: Offset) -> Option<Offset> {
        self.own.lock().queue.front().map(|first| first.base_offset).filter(|start| *start > from)
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        self.own.lock().is_holder = false;
        self.cache.update_holder(self.id, &self.own);
        self.cache.evict(&mut self.own.lock(), |_| true);
    }
}

#[cfg(test)]
mod tests {
    use super::{super::batch_at, *};

    fn tails<const N: usize>(bytes_max: u64, segment_bytes_max: u64) -> [Tail; N] {
        let cache = Arc::new(TailCache::new(bytes_max, segment_bytes_max));
        std::array::from_fn(|id| Tail::new(Arc::clone(&cache), id as u64))
    }

    fn bases(tail: &Tail) -> Vec<u64> {
        tail.own.lock().queue.iter().map(|batch| batch.base_offset.0).collect()
    }

    #[test]
    fn the_oldest_batches_leave_first_and_a_gap_is_a_miss() {
        let [tail] = tails(10_000, 3_000);
        [0, 10, 20, 30, 50].into_iter().for_each(|base| tail.insert(batch_at(base)));
        assert_eq!(tail.cache.bytes(), 3_000);
        let found = [15, 20, 39, 45, 59, 60].map(|at| Some(tail.get(Offset(at))?.base_offset.0));
        assert_eq!(found, [None, Some(20), Some(30), None, Some(50), None]);
    }

    #[test]
    fn a_segment_gets_its_share_of_a_cache_that_another_one_has_filled() {
        let [first, second] = tails(10_000, 10_000);
        (0..20).for_each(|n| first.insert(batch_at(n * 10)));
        for n in 0..20 {
            second.insert(batch_at(n * 10));
            assert!(second.get(Offset(n * 10)).is_some() && first.cache.bytes() <= 10_000);
        }
        assert_eq!((bases(&first).len(), bases(&second).len()), (5, 5));
        drop(first);
        assert_eq!(second.cache.bytes(), 5_000);
    }

    #[test]
    fn the_newest_batch_is_kept_even_if_it_exceeds_an_equal_share() {
        let all: [Tail; 8] = tails(3_000, 3_000);
        for (n, tail) in all.iter().cycle().take(24).enumerate() {
            tail.insert(batch_at(n as u64 * 10));
            assert!(!bases(tail).is_empty() && tail.cache.bytes() <= 3_000);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_tail_expires_in_steps() {
        let count = 2 * EXPIRED_AT_ONCE as u64;
        let [tail] = tails(1 << 30, 1 << 30);
        (0..count).for_each(|n| tail.insert(batch_at(n * 10)));
        tail.expire();
        tokio::time::sleep(KEPT).await;
        tail.expire();
        assert_eq!(bases(&tail).len(), EXPIRED_AT_ONCE);
        tail.insert(batch_at(count * 10));
        assert_eq!(bases(&tail).len(), EXPIRED_AT_ONCE - 1);
        tail.expire();
        assert_eq!(bases(&tail), [count * 10]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_batches_of_a_quiet_segment_expire() {
        let [tail] = tails(10_000, 10_000);
        tail.insert(batch_at(0));
        tail.expire();
        tail.insert(batch_at(10));
        for left in [&[10][..], &[]] {
            tokio::time::sleep(KEPT).await;
            tail.expire();
            assert_eq!(bases(&tail), left);
        }
        assert!(tail.cache.bytes() == 0 && tail.cache.holders.lock().tails.is_empty());
    }
}
