//! The cache's side of a read ahead: the credit that readers give it, and the memory of its requests.

use std::sync::{Arc, atomic::Ordering};

use geminga_proto::ids::Offset;
use tokio::sync::Notify;

use super::{super::RunSlice, CatchUpCache, Fetching, window::Window};

/// With this many requests in flight to bookies, or to objects, each read ahead has only one. Readers also wait when the storage is
/// saturated, and more requests would then only queue until their deadlines.
const REQUESTS_MAX: u64 = 32;

/// The part of a window beyond the cached runs.
#[derive(Debug)]
pub(super) struct Credit {
    pub(super) window: Window,
    /// Negative if the batches were larger than expected.
    pub(super) bytes: i64,
    pub(super) raised: Arc<Notify>,
}

/// A fetch that the caller runs in the background. It delivers run after run, in order, and readers wait for the next one.
pub(crate) struct ReadAhead {
    pub(super) fetching: Fetching,
    /// Notified when a reader has freed a part of its window.
    pub(crate) raised: Arc<Notify>,
    /// The average memory of the latest batches.
    pub(crate) batch_bytes: u64,
}

/// The memory of one request, until its batches are in the cache.
pub(crate) struct Reservation {
    cache: Arc<CatchUpCache>,
    bytes: u64,
    is_on_bookies: bool,
}

impl ReadAhead {
    /// The first offset that it has not delivered.
    pub(crate) fn position(&self) -> Offset {
        self.fetching.key.1
    }

    /// The window, its bytes beyond the cached runs, and the next offset that is cached or being fetched.
    fn credit(&self) -> Option<(Window, i64, Offset)> {
        let key = self.fetching.key;
        let contents = self.fetching.cache.shard(key.0.segment).contents.lock();
        let credit = contents.fetches.get(&key)?.credit.as_ref()?;
        Some((credit.window, credit.bytes, contents.limit(key)))
    }

    /// The size of one more request beside those of `requested_bytes`, and the offset at which it must end.
    pub(crate) fn next_request(&self, requested_bytes: u64) -> Option<(u64, Offset)> {
        let (window, credit, limit) = self.credit()?;
        let free = u64::try_from(credit).ok()?.checked_sub(requested_bytes)?;
        Some((window.request(free)?, limit))
    }

    /// Takes the memory for a request, if the cache's part for windows has it.
    pub(crate) fn reserve(
        &self,
        bytes: u64,
        is_on_bookies: bool,
        is_only_request: bool,
    ) -> Option<Reservation> {
        let cache = &self.fetching.cache;
        let requests = cache.requests[usize::from(is_on_bookies)].load(Ordering::Relaxed);
        if requests >= REQUESTS_MAX && !is_only_request {
            return None;
        }
        Reservation::new(cache, bytes, is_on_bookies, cache.windows_bytes_max())
    }

    /// Takes the memory for the rest of a request whose entries were larger than expected. The later answers are useless without
    /// it, so it may double the window, and use the whole cache.
    pub(crate) fn reserve_rest(&self) -> Option<Reservation> {
        let (cache, (window, credit, _)) = (&self.fetching.cache, self.credit()?);
        window.bytes.checked_add_signed(credit)?;
        Reservation::new(cache, window.request_max().max(self.batch_bytes), true, cache.bytes_max)
    }

    /// Caches the next batches and wakes their readers. Returns none if another fetch goes on from their end.
    pub(crate) fn deliver(mut self, batches: &RunSlice, reservation: Reservation) -> Option<Self> {
        let Some(end) = batches.last().map(|last| last.end) else { return Some(self) };
        let bytes = batches.memory();
        self.batch_bytes = bytes / batches.len() as u64;
        let (cache, key) = (Arc::clone(&self.fetching.cache), self.fetching.key);
        let (log, from) = key;
        self.fetching.key = (log, end);
        self.fetching.ended = cache.shard(log.segment).change(|contents| {
            contents.insert(key, batches);
            let mut credit = contents.fetches.remove(&key)?.credit?;
            credit.bytes -= bytes as i64;
            if contents.holding(log, end).is_some() {
                return None;
            }
            contents.register((log, end), end.advance(end.0 - from.0), Some(credit))
        });
        drop(reservation);
        cache.evict();
        self.fetching.ended.is_some().then_some(self)
    }
}

impl Reservation {
    fn new(cache: &Arc<CatchUpCache>, bytes: u64, is_on_bookies: bool, limit: u64) -> Option<Self> {
        let (needed, reserved) = (cache.sum(|shard| &shard.needed_bytes), &cache.reserved_bytes);
        let mut before = reserved.load(Ordering::Relaxed);
        loop {
            let after = Some(before + bytes).filter(|after| needed + after <= limit)?;
            match reserved.compare_exchange(before, after, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => break,
                Err(changed) => before = changed,
            }
        }
        cache.requests[usize::from(is_on_bookies)].fetch_add(1, Ordering::Relaxed);
        cache.evict();
        Some(Self { cache: Arc::clone(cache), bytes, is_on_bookies })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.cache.reserved_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.cache.requests[usize::from(self.is_on_bookies)].fetch_sub(1, Ordering::Relaxed);
    }
}
