//! The catch-up cache keeps everything that was fetched from bookies or objects until its reader has passed it, and decides when to
//! read ahead. The batches of one fetch are a *run*. Readers have no identity: a read continues the one that ended where it begins.
//!
//! ```text
//! | passed | passed | needed   | needed | requested | requested |
//!                   |    ^ a reader, and its window             |
//! ```
//! Passed runs serve other readers and redeliveries for a short time, and are evicted first. Those from bookies that no reader is
//! behind are *spent*, and only a few of them are kept: their buffers then take the next fetches, so a lone reader touches little more
//! than its window. Segments are spread over shards, each with its own lock. The memory bound and the order of eviction span all shards.

mod ahead;
mod shard;
#[cfg(test)]
mod tests;
mod window;

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use geminga_proto::ids::{LedgerId, Offset};
use geminga_runtime::watch;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore, SemaphorePermit},
    time::Instant,
};

use self::{
    ahead::Credit,
    shard::Contents,
    window::{Step, Window},
};
pub(crate) use self::{
    ahead::{ReadAhead, Reservation},
    window::Source,
};
use super::{Collected, RunSlice};

/// After this time without a read, a needed run counts as passed, and a passed run or a reader expires.
const KEPT: Duration = Duration::from_secs(10);
const SHARDS: usize = 16;
/// Spent runs take this part of the cache, or so many bytes if that is more.
const SPENT_PART: u64 = 64;
const SPENT_BYTES_MIN: u64 = 4 << 20;
/// The fewest misses that may read objects at the same time.
const OBJECT_MISSES_MIN: u64 = 4;

/// Identifies a sequence of batches: a segment's log, or one ledger of its compacted view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogKey {
    /// Unique for each load of a segment.
    pub(crate) segment: u64,
    pub(crate) compacted: Option<LedgerId>,
}

type Key = (LogKey, Offset);

/// The runs of all segments.
#[derive(Debug)]
pub(crate) struct CatchUpCache {
    bytes_max: u64,
    shards: Vec<Shard>,
    /// The memory of all requests that read ahead.
    reserved_bytes: AtomicU64,
    /// Their number: to objects, and to bookies.
    requests: [AtomicU64; 2],
    object_misses: Semaphore,
}

/// The counts are copies that can be read without the lock.
#[derive(Debug, Default)]
struct Shard {
    contents: Mutex<Contents>,
    bytes: AtomicU64,
    needed_bytes: AtomicU64,
    spent_bytes: AtomicU64,
    windows: AtomicU64,
    /// The rank of the run to evict next; 0 if it has none.
    victim: AtomicU64,
}

/// The action after a cache miss.
pub(crate) enum Begun {
    /// The batches from the offset on are in the cache, or on their way.
    Fetch(Fetching, Offset),
    /// Another fetch brings the offset. The caller looks again when the channel closes.
    Wait(watch::Receiver<()>),
}

/// A fetch that others may wait for. If it is dropped, they fetch for themselves.
pub(crate) struct Fetching {
    cache: Arc<CatchUpCache>,
    key: Key,
    /// None if an earlier fetch from the same offset is still in flight.
    ended: Option<watch::Sender<()>>,
}

/// The circumstances of a read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadNote {
    pub(crate) from: Offset,
    /// Nothing is read ahead from here on.
    pub(crate) end: Offset,
    pub(crate) source: Source,
    pub(crate) has_waited: bool,
    /// See [`super::Throttle::burst_bytes`].
    pub(crate) burst_bytes: Option<u64>,
}

/// The work that follows a read.
#[derive(Default)]
pub(crate) struct Noted {
    /// Present if the reader's window has free space, and no read ahead is running.
    pub(crate) ahead: Option<ReadAhead>,
    /// The bytes that wait for their turn (RD8). A first, repeated or last read has none.
    pub(crate) throttled_bytes: u64,
}

impl CatchUpCache {
    pub(crate) fn new(bytes_max: u64) -> Self {
        let turns = Arc::<AtomicU64>::default();
        let contents = || Mutex::new(Contents::new(Arc::clone(&turns)));
        Self {
            bytes_max,
            shards: (0..SHARDS)
                .map(|_| Shard { contents: contents(), ..Shard::default() })
                .collect(),
            reserved_bytes: AtomicU64::new(0),
            requests: Default::default(),
            object_misses: Semaphore::new(((bytes_max / 4) >> 20).max(OBJECT_MISSES_MIN) as usize),
        }
    }

    /// The memory of the runs, and of the requests that read ahead.
    pub(crate) fn bytes(&self) -> u64 {
        self.sum(|shard| &shard.bytes) + self.reserved_bytes.load(Ordering::Relaxed)
    }

    /// The number of requests that read ahead.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// The memory that the readers' windows divide. The rest is for what misses bring.
    fn windows_bytes_max(&self) -> u64 {
        self.bytes_max / 4 * 3
    }

    fn shard(&self, segment: u64) -> &Shard {
        &self.shards[segment as usize % SHARDS]
    }

    fn sum(&self, count: fn(&Shard) -> &AtomicU64) -> u64 {
        self.shards.iter().map(|shard| count(shard).load(Ordering::Relaxed)).sum()
    }

    /// Adds cached batches to the read, up to the first one that is missing.
    pub(crate) fn read(&self, log: LogKey, collected: &mut Collected) {
        let contents = self.shard(log.segment).contents.lock();
        while !collected.quota.is_used_up()
            && let Some((_, run)) = contents.holding(log, collected.quota.next)
            && collected.extend(&run.batches)
        {
            collected.quota.next = collected.quota.next.max(run.end);
        }
    }

    /// Handles a miss at the start of `expected`, the offsets that a fetch would probably bring.
    pub(crate) fn begin(
        self: &Arc<Self>,
        log: LogKey,
        expected: Range<Offset>,
        may_wait: bool,
    ) -> Begun {
        let (mut contents, from) = (self.shard(log.segment).contents.lock(), expected.start);
        if may_wait && contents.holding(log, from).is_some() {
            return Begun::Wait(watch::channel(()).1); // it has arrived since the miss
        }
        if let Some(fetch) = contents.fetch_of(log, from).filter(|_| may_wait) {
            return Begun::Wait(fetch.ended.clone());
        }
        let key = (log, from);
        let ended = contents.register(key, expected.end, None);
        Begun::Fetch(Fetching { cache: Arc::clone(self), key, ended }, contents.limit(key))
    }

    /// Waits until a miss may read from objects. It gets a block of 1 MiB however little its reader has budgeted, so such blocks in
    /// flight are limited to a quarter of the cache's size.
    pub(crate) async fn object_miss(&self) -> SemaphorePermit<'_> {
        self.object_misses.acquire().await.expect("the semaphore is never closed")
    }

    /// Notes a read, and moves its reader's window.
    pub(crate) fn note_read(
        self: &Arc<Self>,
        log: LogKey,
        read: &Collected,
        note: ReadNote,
    ) -> Noted {
        let ReadNote { from, end, source, has_waited, burst_bytes } = note;
        // A reader with little credit comes back for the rest of a batch.
        let (next, reached) = (read.quota.next, read.quota.next.min(read.quota.until));
        let bytes: u64 = read.of_runs().map(|batch| batch.memory).sum();
        let Some(average) = bytes.checked_div(read.count() as u64) else {
            return Noted::default();
        };
        let (windows, now) = (self.sum(|shard| &shard.windows), Instant::now());
        let mut throttled_bytes = 0;
        let ahead = self.shard(log.segment).change(|contents| {
            let reader = contents.take_reader(log, from..next);
            let (position, mut progress) = reader.unwrap_or((next, Default::default()));
            let old = read.of_runs().take_while(|batch| batch.end <= position);
            let new_bytes = bytes - old.map(|batch| batch.memory).sum::<u64>();
            progress.is_shared |= reader.is_some() && 2 * new_bytes < bytes;
            let of_run = contents.before(log, next).and_then(|(_, run)| run.batch_bytes());
            let batch_bytes = of_run.unwrap_or(average);
            let step = Step { source, batch_bytes, bytes, new_bytes, has_waited, burst_bytes };
            if progress.gains(next.0.saturating_sub(position.0), read.quota.end) && next < end {
                throttled_bytes = new_bytes;
            }
            let windows = (windows + u64::from(!progress.wants_window)).max(1);
            let window = progress.advance(step, self.windows_bytes_max() / windows);
            // At the end, a reader leaves its share to the others.
            progress.wants_window &= next < end;
            contents.put_reader((log, next), progress, now);
            let window_bytes = reader.map(|_| window.map_or(0, |window| window.bytes));
            let passed = position.min(from)..reached;
            let (at, free) = contents.mark(log, passed, window_bytes, source, now)?;
            self.fill(contents, (log, at), window.filter(|_| at < end)?, free)
        });
        self.evict();
        Noted { ahead, throttled_bytes }
    }

    /// Gives the free part of a window to the read ahead at the key, which it begins if there is none.
    fn fill(
        self: &Arc<Self>,
        contents: &mut Contents,
        key: Key,
        window: Window,
        free: u64,
    ) -> Option<ReadAhead> {
        let ((log, at), request, bytes) = (key, window.request(free)?, free as i64);
        if let Some(fetch) = contents.fetches.get_mut(&key) {
            let credit = fetch.credit.as_mut().filter(|credit| credit.bytes < bytes)?;
            (credit.window, credit.bytes) = (window, bytes);
            credit.raised.notify_one();
            return None;
        }
        // This shard's copy does not show the runs that the reader has just passed.
        let copy = self.shard(log.segment).needed_bytes.load(Ordering::Relaxed);
        let needed = self.sum(|shard| &shard.needed_bytes) - copy + contents.queues.needed.bytes;
        let taken = needed + self.reserved_bytes.load(Ordering::Relaxed);
        if taken + request > self.windows_bytes_max() || contents.fetch_of(log, at).is_some() {
            return None;
        }
        let (last, _) = contents.before(log, at)?;
        let run = contents.runs.get_mut(&last).filter(|run| !run.is_continued)?;
        run.is_continued = true;
        let (batch_bytes, raised) = (run.batch_bytes()?, Arc::new(Notify::new()));
        let credit = Credit { window, bytes, raised: Arc::clone(&raised) };
        let ended = contents.register(key, at.advance(at.0 - last.1.0), Some(credit));
        let fetching = Fetching { cache: Arc::clone(self), key, ended };
        Some(ReadAhead { fetching, raised, batch_bytes })
    }

    /// Evicts runs until the cache is within its bound, and the spent runs within theirs. The caller holds no lock.
    fn evict(&self) {
        let rank = |shard: &&Shard| shard.victim.load(Ordering::Relaxed);
        let spent_max = (self.bytes_max / SPENT_PART).max(SPENT_BYTES_MIN);
        loop {
            let is_full = self.bytes() > self.bytes_max;
            if !is_full && self.sum(|shard| &shard.spent_bytes) <= spent_max {
                return;
            }
            let victim = self.shards.iter().filter(|shard| rank(shard) > 0).min_by_key(rank);
            let Some(shard) = victim else { return };
            let _freed_without_the_lock = shard.change(|contents| {
                let queues = &contents.queues;
                let (_, key) = if is_full { queues.victim()? } else { queues.spent.oldest()? };
                contents.remove(key)
            });
        }
    }

    /// Frees the runs that nobody reads any more in a segment's shard, and forgets the segment's idle readers.
    pub(crate) fn expire(&self, segment: u64) {
        let now = Instant::now();
        self.shard(segment).change(|contents| {
            contents.expire(now);
            contents.forget_readers(segment, |read_at| now - read_at >= KEPT);
        });
    }

    /// Frees the runs of a segment that is unloaded.
    pub(crate) fn forget(&self, segment: u64) {
        self.shard(segment).change(|contents| contents.forget(segment));
    }
}

impl Shard {
    fn change<T>(&self, change: impl FnOnce(&mut Contents) -> T) -> T {
        let mut contents = self.contents.lock();
        let result = change(&mut contents);
        let queues = &contents.queues;
        let bytes = queues.needed.bytes + queues.passed.bytes + queues.spent.bytes;
        self.bytes.store(bytes, Ordering::Relaxed);
        self.spent_bytes.store(queues.spent.bytes, Ordering::Relaxed);
        self.needed_bytes.store(queues.needed.bytes, Ordering::Relaxed);
        self.windows.store(contents.windows as u64, Ordering::Relaxed);
        self.victim.store(queues.victim().map_or(0, |(rank, _)| rank), Ordering::Relaxed);
        result
    }
}

impl Fetching {
    /// Caches the fetched batches, unless they alone exceed the bound.
    pub(crate) fn done(self, batches: &RunSlice) {
        let (cache, key) = (&self.cache, self.key);
        if batches.memory() <= cache.bytes_max {
            cache.shard(key.0.segment).change(|contents| contents.insert(key, batches));
            cache.evict();
        }
    }
}

impl Drop for Fetching {
    fn drop(&mut self) {
        if self.ended.is_some() {
            self.cache.shard(self.key.0.segment).contents.lock().fetches.remove(&self.key);
        }
    }
}
