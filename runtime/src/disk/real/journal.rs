//! A file for direct, block-aligned writes and reads. Such a write bypasses the page cache and is durable when it returns.
//!
//! For blocks that were written before, that takes one device command, whereas a buffered write and its sync take two commands and
//! a copy. For new blocks it saves the pages, which cost most of the CPU of a large write. The kernel keeps direct and buffered
//! access consistent.
//!
//! A write that lengthens the file also commits the file system's own journal, which costs a second flush, and more bytes than a
//! short write has. So short writes go over zeroes that were written ahead.

use std::{
    fs::File,
    io::{self, IoSlice},
    ops::Range,
    os::unix::fs::FileExt,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::Mutex;
use rustix::{
    fs::{FallocateFlags, fallocate},
    io::{Errno, ReadWriteFlags, pread, pwritev, pwritev2, retry_on_intr},
};

use super::{
    super::{BLOCK_BYTES, DIRECT_READ_BYTES_MIN, DiskFile, blocks::are_blocks},
    RealFile, with_context,
};

/// Writes of this length or more are not worth writing their blocks twice.
const LONG_WRITE_BYTES: u64 = 64 << 10;
/// The most zeroes that are written at once. One short write waits for them.
const ZERO_BYTES_MAX: u64 = 256 << 10;
/// The step in which blocks of a new file are allocated ahead of its writes.
const ALLOCATE_BYTES: u64 = 8 << 20;

#[repr(align(4096))]
struct Block([u8; BLOCK_BYTES]);

static ZEROES: Block = Block([0; BLOCK_BYTES]);

/// The state that decides on zeroes. Pure.
#[derive(Debug, Default)]
struct Tail {
    /// The end of all writes that were begun through this handle, or a higher length that the file had.
    end: u64,
    /// The bytes of short writes less those of long ones. No more is zeroed at once, so long writes meet few zeroes.
    credit: u64,
}

impl Tail {
    /// Counts a direct write. Returns the bytes to zero before it, if it would lengthen the file.
    fn zeroes_for(&mut self, write: &Range<u64>) -> Option<u64> {
        let (bytes, credit) = (write.end - write.start, self.credit);
        if bytes >= LONG_WRITE_BYTES {
            self.credit = credit.saturating_sub(bytes);
            return None;
        }
        self.credit = (credit + bytes).min(ZERO_BYTES_MAX);
        (write.end > self.end && credit > bytes).then_some(credit)
    }
}

#[derive(Debug)]
pub(super) struct JournalFile {
    cached: RealFile,
    direct: Option<File>,
    /// The end of the allocated blocks, if the file is new.
    allocated: Option<AtomicU64>,
    /// Locked while zeroes are written, so that they overwrite nothing.
    tail: Mutex<Tail>,
    /// A direct call was not taken: no other one is tried.
    refused: AtomicBool,
    /// Something was written through the page cache since the last sync.
    owes_sync: AtomicBool,
}

impl JournalFile {
    pub(super) fn new(cached: RealFile, direct: Option<File>, is_new: bool) -> Self {
        let (refused, owes_sync) = (AtomicBool::new(false), AtomicBool::new(false));
        let allocated = is_new.then(AtomicU64::default);
        Self { cached, direct, allocated, tail: Mutex::default(), refused, owes_sync }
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

    /// Appends zeroes to the file, if that pays before this write. The write's sync covers them.
    fn zero_ahead(&self, direct: &File, tail: &mut Tail, write: &Range<u64>) -> io::Result<()> {
        let Some(bytes) = tail.zeroes_for(write) else { return Ok(()) };
        tail.end = tail.end.max(self.cached.len()?);
        if write.end <= tail.end {
            return Ok(());
        }
        let start = tail.end.next_multiple_of(BLOCK_BYTES as u64).max(write.start);
        let blocks = [IoSlice::new(&ZEROES.0); ZERO_BYTES_MAX as usize / BLOCK_BYTES];
        let blocks = &blocks[..bytes as usize / BLOCK_BYTES];
        let written = retry_on_intr(|| pwritev(direct, blocks, start));
        match written.map_err(|error| with_context(error.into())) {
            Ok(written) => tail.end = start + written as u64,
            // The write itself may still fit.
            Err(error) if error.kind() == io::ErrorKind::StorageFull || is_not_offered(&error) => {}
            Err(error) => return Err(error),
        }
        Ok(())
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
        let write = position..position.saturating_add(bytes.len() as u64);
        let direct = self.direct_for(bytes, position, BLOCK_BYTES);
        {
            let mut tail = self.tail.lock();
            if let Some(direct) = direct {
                self.zero_ahead(direct, &mut tail, &write)?;
            }
            tail.end = tail.end.max(write.end);
        }
        if let Some(direct) = direct {
            if bytes.len() as u64 >= LONG_WRITE_BYTES {
                self.allocate(write);
            }
            match write_durably(direct, bytes, position) {
                Err(error) if is_not_offered(&error) => self.refused.store(true, Ordering::Relaxed),
                written => return written.map_err(with_context),
            }
        }
        self.owes_sync.store(true, Ordering::Release);
        self.cached.write_all_at(bytes, position)
    }

    fn write_unsynced_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        let end = position.saturating_add(bytes.len() as u64);
        {
            let mut tail = self.tail.lock();
            tail.end = tail.end.max(end);
        }
        self.owes_sync.store(true, Ordering::Release);
        if let Some(direct) = self.direct_for(bytes, position, BLOCK_BYTES) {
            self.allocate(position..end);
            match direct.write_all_at(bytes, position) {
                Err(error) if is_not_offered(&error) => self.refused.store(true, Ordering::Relaxed),
                written => return written.map_err(with_context),
            }
        }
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
        self.cached.prefetch(positions);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::BlockBuffer;

    /// Writes pieces of these numbers of blocks to a file that has `old` bytes, and reads them back. Returns the number of writes
    /// that lengthened the file, and the bytes of long writes that went over blocks which the file had.
    fn write_pieces(old: usize, pieces: &[usize]) -> (usize, u64) {
        // Both handles use the page cache, so the counts are the same on every file system.
        let cached = RealFile(tempfile::tempfile().unwrap());
        cached.write_all_at(&vec![0xff; old], 0).unwrap();
        let direct = cached.0.try_clone().unwrap();
        let file = JournalFile::new(cached, Some(direct), old == 0);
        let (mut piece, mut written) = (BlockBuffer::default(), Vec::<u8>::new());
        let (mut lengthened, mut twice) = (0, 0);
        for (number, blocks) in pieces.iter().enumerate() {
            piece.resize(blocks * BLOCK_BYTES);
            piece.fill((number % 250) as u8 + 1);
            let (position, before) = (written.len() as u64, file.len().unwrap());
            file.write_all_at(&piece, position).unwrap();
            assert!(!file.owes_sync.load(Ordering::Acquire), "the write was its own sync");
            written.extend_from_slice(&piece);
            lengthened += usize::from(file.len().unwrap() > before);
            if piece.len() as u64 >= LONG_WRITE_BYTES {
                twice += (before - position).min(piece.len() as u64);
            }
        }
        let mut found = vec![0xee; file.len().unwrap() as usize];
        file.read_at(&mut found, 0).unwrap();
        let (front, rest) = found.split_at(written.len());
        assert!(front == &written[..]);
        assert!(rest.len() as u64 <= ZERO_BYTES_MAX && rest.iter().all(|byte| *byte == 0));
        (lengthened, twice)
    }

    #[test]
    fn one_short_write_in_64_lengthens_a_file() {
        assert_eq!(write_pieces(0, &[1; 256]).0, 7 + 3, "the first steps double");
    }

    #[test]
    fn a_reused_file_gets_zeroes_only_behind_its_end() {
        assert_eq!(write_pieces(64 * BLOCK_BYTES + 100, &[1; 128]).0, 1);
    }

    #[test]
    fn long_writes_between_short_ones_are_written_once() {
        assert_eq!(write_pieces(0, &[1, 1, 16].repeat(10)).1, 0);
        let after_a_quiet_time = [vec![1; 65], [64, 1].repeat(8)].concat();
        assert!(write_pieces(0, &after_a_quiet_time).1 <= ZERO_BYTES_MAX);
    }
}
