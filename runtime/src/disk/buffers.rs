//! Reused memory for reads from files and sockets, which then travels on as [`Bytes`].
//!
//! All buffers are ranges of one mapping. A range that comes back is neither zeroed nor faulted in again, and it never reaches the
//! allocator, which would keep it. By default the mapping asks for huge pages, so a device can fill a buffer in few pieces.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

use bytes::Bytes;

use crate::raw::{Arena, Lease};

/// Smaller buffers come from the allocator, because whole blocks would waste too much.
const POOLED_BYTES_MIN: usize = 16 << 10;

/// A pool of buffers. Clones share it. The default pool is empty, so each of its buffers is new memory.
#[derive(Clone, Debug, Default)]
pub struct Buffers(Option<Arc<Arena>>);

impl Buffers {
    /// A pool of this many bytes. Only the part that was used costs memory, and at most a quarter while no buffer is in use.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        Self(Arena::new(bytes).inspect(|arena| arena.prefer_huge_pages()))
    }

    /// As [`Self::new`] in small pages, for a pool that a cache fills. The first touch of each huge page would stall a thread that also
    /// serves publishes.
    #[must_use]
    pub fn in_small_pages(bytes: usize) -> Self {
        Self(Arena::new(bytes))
    }

    /// A buffer of this length, which holds the bytes of its earlier uses. From 16 KiB on, it begins on a block boundary. If the
    /// pool is full, the buffer is new memory in small pages, which returns to the system after use.
    #[must_use]
    pub fn take(&self, length: usize) -> Buffer {
        let lease = || {
            let pooled = self.0.as_ref().and_then(|arena| arena.lend(length));
            pooled.or_else(|| Arena::new(length)?.lend(length))
        };
        match (length >= POOLED_BYTES_MIN).then(lease).flatten() {
            Some(lease) => Buffer(Memory::Leased(lease)),
            None => Buffer(Memory::Heap(vec![0; length])),
        }
    }

    /// A buffer in whole blocks of the pool, however short it is. None if the pool has no space for it.
    #[must_use]
    pub fn take_pooled(&self, length: usize) -> Option<Buffer> {
        self.0.as_ref()?.lend(length).map(|lease| Buffer(Memory::Leased(lease)))
    }
}

/// Memory from [`Buffers`].
#[derive(Debug)]
pub struct Buffer(Memory);

#[derive(Debug)]
enum Memory {
    Heap(Vec<u8>),
    Leased(Lease),
}

impl Buffer {
    /// Shares the bytes without a copy. The buffer returns to its pool when the last slice is dropped.
    #[must_use]
    pub fn freeze(self) -> Bytes {
        match self.0 {
            Memory::Heap(bytes) => Bytes::from(bytes),
            Memory::Leased(lease) => Bytes::from_owner(lease),
        }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Memory::Heap(bytes) => bytes,
            Memory::Leased(lease) => lease.as_ref(),
        }
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            Memory::Heap(bytes) => bytes,
            Memory::Leased(lease) => lease.as_mut(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::BLOCK_BYTES;

    #[test]
    fn a_buffer_has_its_length_and_a_large_one_is_aligned_even_if_the_pool_is_full() {
        let pool = Buffers::new(64 << 10);
        let lengths = [0, 100, POOLED_BYTES_MIN, 40_000, 40_000, 90_000];
        for (buffer, length) in lengths.map(|length| (pool.take(length), length)) {
            assert_eq!(buffer.len(), length);
            assert!(length < POOLED_BYTES_MIN || buffer.as_ptr().align_offset(BLOCK_BYTES) == 0);
        }
    }

    #[test]
    fn a_buffer_is_reused_without_zeroing_once_its_last_slice_is_gone() {
        let pool = Buffers::new(1 << 20);
        let mut first = pool.take(100_000);
        first.fill(7);
        let slice = first.freeze().slice(5..6);
        assert_eq!(pool.take(100_000)[0], 0, "the first one is still in use");
        drop(slice);
        assert_eq!(pool.take(100_000)[..], [7; 100_000]);
    }

    #[test]
    fn an_idle_pool_keeps_a_quarter_of_its_memory() {
        let pool = Buffers::new(1 << 20);
        pool.take(1 << 20).fill(7);
        let again = pool.take(1 << 20);
        assert_eq!(again.iter().position(|byte| *byte == 0), Some(256 << 10));
    }
}
