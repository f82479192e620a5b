//! A file for direct, block-aligned writes and reads. Such a write bypasses the page cache and is durable when it returns.
//!
//! For blocks that were written before, that takes one device command, whereas a buffered write and its sync take two commands and
//! a copy. For new blocks it saves the pages, which cost most of the CPU of a large write. The kernel keeps direct and buffered
//! access consistent.

use std::{
    fs::File,
    io::{self, IoSlice},
    num::NonZeroU64,
    ops::Range,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use rustix::{
    fs::{Advice, FallocateFlags, fadvise, fallocate},
    io::{Errno, ReadWriteFlags, pread, pwritev2, retry_on_intr},
};

use super::{
    super::{DIRECT_READ_BYTES_MIN, DiskFile, blocks::are_blocks},
    RealFile, with_context,
};

/// Shorter writes to a new file go through the page cache. The file system has to record the new blocks either way, and the direct
/// way is not faster for so few.
const DIRECT_APPEND_BYTES_MIN: usize = 64 << 10;
/// The step in which blocks of a new file are allocated ahead of its writes.
const ALLOCATE_BYTES: u64 = 8 << 20;
/// The kernel cuts longer read-ahead hints short.
const PREFETCH_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct JournalFile {
    cached: RealFile,
    direct: Option<File>,
    /// The end of the allocated blocks, if the file is new.
    allocated: Option<AtomicU64>,
    /// A direct call was not taken: no other one is tried.
    refused: AtomicBool,
    /// Something was written through the page cache since the last sync.
    owes_sync: AtomicBool,
}

impl JournalFile {
    pub(super) fn new(cached: RealFile, direct: Option<File>, is_new: bool) -> Self {
        let (refused, owes_sync) = (AtomicBool::new(false), AtomicBool::new(false));
        Self { cached, direct, allocated: is_new.then(AtomicU64::default), refused, owes_sync }
    }

    /// The handle for a direct call, if these bytes allow one.
    fn direct_for(&self, bytes: &[u8], position: u64, bytes_min: usize) -> Option<&File> {
        let fits = bytes.len() >= bytes_min && are_blocks(bytes, position);
        self.direct.as_ref().filter(|_| fits && !self.refused.load(Ordering::Relaxed))
    }

    /// Allocates a new file's blocks up to a round position at or after `end`, without changing its length. The first step is
    /// left out, because a small disk has short files and no space to spare.
    fn allocate(&self, Range { start, end }: Range<u64>) {
        let Some(allocated) = self.allocated.as_ref().filter(|_| start >= ALLOCATE_BYTES) else {
            return;
        };
        let to = end.next_multiple_of(ALLOCATE_BYTES);
        let from = allocated.fetch_max(to, Ordering::Relaxed).max(start);
        if from < end {
            let _the_write_allocates =
                fallocate(&self.cached.0, FallocateFlags::KEEP_SIZE, from, to - from);
        }
    }
}

/// Whether the file system, or the kernel, does not know this way to read or write: nothing was done then.
fn is_not_offered(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS))
}

/// Writes all bytes; they are durable then, with what is needed to read them back.
fn write_durably(file: &File, mut bytes: &[u8], mut position: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        // Not the flag of the same name for opening: on Linux that one also writes times.
        match pwritev2(file, &[IoSlice::new(bytes)], position, ReadWriteFlags::DSYNC) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                bytes = &bytes[written..];
                position += written as u64;
            }
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

impl DiskFile for JournalFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        if let Some(direct) = self.direct_for(buffer, position, DIRECT_READ_BYTES_MIN) {
            match retry_on_intr(|| pread(direct, &mut *buffer, position)).map_err(io::Error::from) {
                Err(error) if is_not_offered(&error) => self.refused.store(true, Ordering::Relaxed),
                read => filled = read?,
            }
        }
        Ok(filled + self.cached.read_at(&mut buffer[filled..], position + filled as u64)?)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        let bytes_min = if self.allocated.is_some() { DIRECT_APPEND_BYTES_MIN } else { 0 };
        if let Some(direct) = self.direct_for(bytes, position, bytes_min) {
            self.allocate(position..position + bytes.len() as u64);
            match write_durably(direct, bytes, position) {
                Err(error) if is_not_offered(&error) => self.refused.store(true, Ordering::Relaxed),
                written => return written.map_err(with_context),
            }
        }
        self.owes_sync.store(true, Ordering::Release);
        self.cached.write_all_at(bytes, position)
    }

    fn sync(&self) -> io::Result<()> {
        if self.owes_sync.swap(false, Ordering::AcqRel) { self.cached.sync() } else { Ok(()) }
    }

    fn len(&self) -> io::Result<u64> {
        self.cached.len()
    }

    fn evict(&self) -> io::Result<()> {
        self.cached.evict()
    }

    fn prefetch(&self, positions: Range<u64>) {
        for start in positions.clone().step_by(PREFETCH_BYTES) {
            let length = NonZeroU64::new((positions.end - start).min(PREFETCH_BYTES as u64));
            let _only_slower = fadvise(&self.cached.0, start, length, Advice::WillNeed);
        }
    }
}
