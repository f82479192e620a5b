//! Counts the work of the whole process. Unlike timings, these counts do not depend on the machine's load.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
};

/// Polls of the tasks that [`crate::tasks`] started.
pub static TASK_POLLS: Count = Count::new();
/// Calls that allocate or resize memory, in a program whose allocator is [`CountingAllocator`].
pub static ALLOCATIONS: Count = Count::new();
/// Payload bytes of ledger entries whose checksum was computed.
pub static CHECKSUMMED_BYTES: Count = Count::new();

const SHARDS: usize = 64;

/// A counter in which threads seldom share a cache line.
#[derive(Debug)]
pub struct Count([Shard; SHARDS]);

#[derive(Debug)]
#[repr(align(128))]
struct Shard(AtomicU64);

impl Count {
    const fn new() -> Self {
        Self([const { Shard(AtomicU64::new(0)) }; SHARDS])
    }

    /// Never allocates.
    #[inline]
    pub fn add(&self, count: u64) {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static SHARD: Cell<usize> = const { Cell::new(SHARDS) });
        if SHARD.get() >= SHARDS {
            SHARD.set(THREADS.fetch_add(1, Relaxed) % SHARDS);
        }
        self.0[SHARD.get()].0.fetch_add(count, Relaxed);
    }

    /// The sum over all threads.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.iter().map(|shard| shard.0.load(Relaxed)).sum()
    }
}

/// The system's allocator, counted in [`ALLOCATIONS`].
#[derive(Clone, Copy, Debug)]
pub struct CountingAllocator;

#[expect(unsafe_code, reason = "the trait is unsafe")]
// SAFETY: each method passes its call to the system's allocator, unchanged. Counting neither allocates nor panics.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.add(1);
        // SAFETY: the caller's contract is the same.
        unsafe { System.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.add(1);
        // SAFETY: the caller's contract is the same.
        unsafe { System.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        ALLOCATIONS.add(1);
        // SAFETY: the caller's contract is the same.
        unsafe { System.realloc(block, layout, bytes) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's contract is the same.
        unsafe { System.dealloc(block, layout) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: CountingAllocator = CountingAllocator;

    #[test]
    fn no_count_is_lost_with_more_threads_than_shards() {
        let count = Count::new();
        std::thread::scope(|threads| {
            for _ in 0..SHARDS + 6 {
                threads.spawn(|| (0..100).for_each(|_| count.add(1)));
            }
        });
        assert_eq!(count.total(), 7_000);
    }

    #[test]
    fn memory_is_zeroed_keeps_its_content_when_it_grows_and_is_counted() {
        let before = ALLOCATIONS.total();
        let mut bytes = std::hint::black_box(vec![0u8; 3]);
        bytes.resize(1 << 20, 7);
        assert_eq!(std::hint::black_box(bytes)[..4], [0, 0, 0, 7]);
        assert!(ALLOCATIONS.total() >= before + 2);
    }
}
