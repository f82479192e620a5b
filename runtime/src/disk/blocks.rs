//! Block-aligned memory, for direct writes that bypass the page cache.

use std::ops::{Deref, DerefMut};

use memmap2::MmapMut;

/// The unit of direct writes, bytes: position, length and place in memory are multiples of it.
pub const BLOCK_BYTES: usize = 4096;
/// Shorter reads go through the page cache, which can fetch many of them at once.
pub const DIRECT_READ_BYTES_MIN: usize = 64 << 10;
/// Large buffers lie in pages of this size: a device gets few long pieces then, which measured half as fast again.
const LARGE_PAGE_BYTES: usize = 2 << 20;
/// From this capacity on a buffer is large.
const LARGE_BYTES: usize = 256 << 10;

#[derive(Debug)]
enum Memory {
    Heap(Vec<u8>),
    Pages(MmapMut),
}

impl Memory {
    /// At least so many zeroes, and where the first page of their kind begins.
    fn new(bytes: usize) -> (Self, usize) {
        let aligned = |memory: &[u8], page: usize| memory.as_ptr().align_offset(page);
        if bytes >= LARGE_BYTES {
            let capacity = bytes.next_multiple_of(LARGE_PAGE_BYTES) + LARGE_PAGE_BYTES; // what is not touched costs nothing
            if let Ok(map) = MmapMut::map_anon(capacity) {
                #[cfg(target_os = "linux")]
                let _only_slower = map.advise(memmap2::Advice::HugePage);
                let start = aligned(&map, LARGE_PAGE_BYTES);
                return (Self::Pages(map), start);
            }
        }
        let heap = vec![0; bytes + BLOCK_BYTES];
        let start = aligned(&heap, BLOCK_BYTES);
        (Self::Heap(heap), start)
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self::Heap(Vec::new())
    }
}

impl Deref for Memory {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Pages(bytes) => bytes,
        }
    }
}

impl DerefMut for Memory {
    fn deref_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Pages(bytes) => bytes,
        }
    }
}

/// Bytes that begin on a block boundary in memory. To grow beyond its capacity costs a copy.
#[derive(Debug, Default)]
pub struct BlockBuffer {
    memory: Memory,
    start: usize,
    end: usize,
}

impl BlockBuffer {
    /// An empty buffer with this capacity in bytes.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        let mut buffer = Self::default();
        buffer.reserve(bytes);
        buffer
    }

    /// Reserves capacity for this many more bytes.
    pub fn reserve(&mut self, more: usize) {
        if self.memory.len() - self.end >= more {
            return;
        }
        let (mut memory, start) = Memory::new((self.len() + more).next_power_of_two());
        let end = start + self.len();
        memory[start..end].copy_from_slice(self);
        *self = Self { memory, start, end };
    }

    /// Lets `write` append at most `bytes_max` bytes.
    ///
    /// # Panics
    /// When it appends more.
    pub fn append(&mut self, bytes_max: usize, write: impl FnOnce(&mut &mut [u8])) {
        self.reserve(bytes_max);
        let mut capacity = &mut self.memory[self.end..self.end + bytes_max];
        write(&mut capacity);
        let left = capacity.len();
        self.end += bytes_max - left;
    }

    /// Fills up with zeroes, or cuts, to this length.
    pub fn resize(&mut self, length: usize) {
        self.reserve(length.saturating_sub(self.len()));
        let end = self.start + length;
        if end > self.end {
            self.memory[self.end..end].fill(0);
        }
        self.end = end;
    }

    /// Empties the buffer, keeping its capacity.
    pub fn clear(&mut self) {
        self.end = self.start;
    }
}

impl Deref for BlockBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..self.end]
    }
}

impl DerefMut for BlockBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.end]
    }
}

/// Whether these bytes can be written to, or read from, this position directly.
#[cfg(target_os = "linux")]
pub(super) fn are_blocks(bytes: &[u8], position: u64) -> bool {
    bytes.as_ptr().align_offset(BLOCK_BYTES) == 0
        && bytes.len().is_multiple_of(BLOCK_BYTES)
        && position.is_multiple_of(BLOCK_BYTES as u64)
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_holds_what_a_vector_would_and_begins_on_a_boundary(
            steps in prop::collection::vec((0..4u8, 0..90_000usize), 1..30)
        ) {
            let (mut buffer, mut plain) = (BlockBuffer::default(), Vec::new());
            for (step, length) in steps {
                match step {
                    0 => {
                        buffer.resize(length);
                        plain.resize(length, 0);
                    }
                    1 => {
                        buffer.clear();
                        plain.clear();
                    }
                    _ => {
                        buffer.append(length, |out| out.put_slice(&vec![step; length]));
                        plain.extend(vec![step; length]);
                    }
                }
                prop_assert_eq!(&buffer[..], &plain[..]);
                prop_assert!(buffer.is_empty() || buffer.as_ptr().align_offset(BLOCK_BYTES) == 0);
            }
        }
    }
}
