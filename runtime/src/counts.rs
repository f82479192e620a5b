//! Counts the work of the whole process. Unlike timings, these counts do not depend on the machine's load.

use std::{
    cell::Cell,
    sync::{
        PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use crossbeam_utils::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};
use parking_lot::{Mutex, MutexGuard};

pub use crate::raw::CountingAllocator;

/// Polls of the tasks that [`crate::tasks`] started.
pub static TASK_POLLS: Count = Count::new();
/// Calls that allocate or resize memory, in a program whose allocator is [`CountingAllocator`].
pub static ALLOCATIONS: Count = Count::new();
/// Payload bytes of ledger entries whose checksum was computed.
pub static CHECKSUMMED_BYTES: Count = Count::new();
/// Acquisitions of a [`GlobalMutex`] or a [`GlobalRwLock`].
pub static GLOBAL_LOCKS: Count = Count::new();

const SHARDS: usize = 64;

/// A lock that the publishers of all segments share. It is counted, so that a test can show that no batch takes it.
#[derive(Debug, Default)]
pub struct GlobalMutex<T>(Mutex<T>);

impl<T> GlobalMutex<T> {
    pub const fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        GLOBAL_LOCKS.add(1);
        self.0.lock()
    }
}

/// As [`GlobalMutex`], for a table that seldom changes. A reader locks only its thread's shard, and a writer all eight.
/// Reads are counted too, because more threads than that share shards.
#[derive(Debug, Default)]
pub struct GlobalRwLock<T>(ShardedLock<T>);

impl<T> GlobalRwLock<T> {
    pub fn new(value: T) -> Self {
        Self(ShardedLock::new(value))
    }

    /// Not reentrant: a second read deadlocks if a writer waits for the first.
    pub fn read(&self) -> ShardedLockReadGuard<'_, T> {
        GLOBAL_LOCKS.add(1);
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn write(&self) -> ShardedLockWriteGuard<'_, T> {
        GLOBAL_LOCKS.add(1);
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_stays_usable_after_a_writer_panics() {
        let table = GlobalRwLock::new(1);
        let write = || {
            let _held = table.write();
            panic!("a segment's task fails");
        };
        assert!(std::panic::catch_unwind(write).is_err());
        *table.write() += 1;
        assert_eq!(*table.read(), 2);
    }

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
}
