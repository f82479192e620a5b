//! Reused memory for reads from files and sockets, which then travels on as [`Bytes`].
//!
//! All buffers are ranges of one mapping. A range that comes back is neither zeroed nor faulted in again, and it never reaches the
//! allocator, which would keep it. The mapping asks for huge pages, so a device can fill a buffer in few pieces.
#![expect(unsafe_code, reason = "no library lends out disjoint parts of one mapping")]

use std::{
    collections::BTreeMap,
    ops::{Deref, DerefMut, Range},
    slice,
    sync::Arc,
};

use bytes::Bytes;
use memmap2::{Advice, MmapMut, MmapRaw, UncheckedAdvice};
use parking_lot::Mutex;

use super::BLOCK_BYTES;

/// Smaller buffers come from the allocator, because whole blocks would waste too much.
const POOLED_BYTES_MIN: usize = 16 << 10;

/// A pool of buffers. Clones share it. The default pool is empty, so each of its buffers is new memory.
#[derive(Clone, Debug, Default)]
pub struct Buffers(Option<Arc<Arena>>);

impl Buffers {
    /// A pool of this many bytes. Only the part that was used costs memory, and at most a quarter while no buffer is in use.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let arena = Arena::new(bytes);
        let _only_slower = arena.as_ref().map(|arena| arena.map.advise(Advice::HugePage));
        Self(arena)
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

#[derive(Debug)]
struct Arena {
    map: MmapRaw,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The ranges that are not lent out, as start and end. No two of them touch.
    free: BTreeMap<usize, usize>,
    /// The end of the part that costs memory.
    touched: usize,
}

impl Arena {
    /// None if `bytes` is 0, or if the system refuses the mapping.
    fn new(bytes: usize) -> Option<Arc<Self>> {
        let bytes = bytes.checked_next_multiple_of(BLOCK_BYTES).filter(|bytes| *bytes > 0)?;
        let map = MmapRaw::from(MmapMut::map_anon(bytes).ok()?);
        let state = State { free: BTreeMap::from([(0, bytes)]), touched: 0 };
        Some(Arc::new(Self { map, state: Mutex::new(state) }))
    }

    /// Lends the lowest free range that fits, which keeps the touched part small.
    fn lend(self: &Arc<Self>, length: usize) -> Option<Lease> {
        let blocks = length.checked_next_multiple_of(BLOCK_BYTES)?;
        let mut state = self.state.lock();
        let (&start, &end) = state.free.iter().find(|(start, end)| *end - *start >= blocks)?;
        state.free.remove(&start);
        if start + blocks < end {
            state.free.insert(start + blocks, end);
        }
        state.touched = state.touched.max(start + blocks);
        Some(Lease { arena: Arc::clone(self), start, length })
    }

    fn take_back(&self, Range { mut start, mut end }: Range<usize>) {
        let mut state = self.state.lock();
        end = state.free.remove(&end).unwrap_or(end);
        if let Some((&before, _)) =
            state.free.range(..start).next_back().filter(|(_, to)| **to == start)
        {
            start = before;
        }
        state.free.insert(start, end);
        let kept = (self.map.len() / 4).next_multiple_of(rustix::param::page_size());
        if end - start == self.map.len() && state.touched > kept {
            let length = std::mem::replace(&mut state.touched, kept) - kept;
            // SAFETY: the range lies within the mapping. No part of the mapping is lent out, and the lock keeps it so. Nobody can
            // therefore see the bytes turn into zeroes.
            let _only_larger =
                unsafe { self.map.unchecked_advise_range(UncheckedAdvice::DontNeed, kept, length) };
        }
    }
}

/// The exclusive right to a range of an arena.
#[derive(Debug)]
struct Lease {
    arena: Arc<Arena>,
    start: usize,
    length: usize,
}

impl AsRef<[u8]> for Lease {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the range was cut from a free range, so it lies within the mapping, which `arena` keeps alive. Anonymous memory
        // is initialized. No other lease overlaps the range until this one is dropped, and a write needs `&mut self`.
        unsafe { slice::from_raw_parts(self.arena.map.as_ptr().add(self.start), self.length) }
    }
}

impl AsMut<[u8]> for Lease {
    fn as_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `as_ref`; `&mut self` excludes every other reference to the range.
        unsafe {
            slice::from_raw_parts_mut(self.arena.map.as_mut_ptr().add(self.start), self.length)
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.arena.take_back(self.start..self.start + self.length.next_multiple_of(BLOCK_BYTES));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn buffers_in_use_never_share_a_byte_and_all_memory_comes_back(
            steps in prop::collection::vec((any::<bool>(), 0..90_000usize), 1..40)
        ) {
            let pool = Buffers::new(256 << 10);
            let mut held: Vec<(u8, Bytes)> = Vec::new();
            for (mark, (gives_back, length)) in (1u8..).zip(steps) {
                if gives_back && !held.is_empty() {
                    let (mark, bytes) = held.swap_remove(length % held.len());
                    prop_assert!(bytes == vec![mark; bytes.len()]);
                    continue;
                }
                let mut buffer = pool.take(length);
                prop_assert_eq!(buffer.len(), length);
                prop_assert!(length < POOLED_BYTES_MIN || buffer.as_ptr().align_offset(BLOCK_BYTES) == 0);
                buffer.fill(mark);
                held.push((mark, buffer.freeze()));
            }
            for (mark, bytes) in held {
                prop_assert!(bytes == vec![mark; bytes.len()]);
            }
            let arena = pool.0.expect("mapped");
            prop_assert_eq!(&arena.state.lock().free, &BTreeMap::from([(0, 256 << 10)]));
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
