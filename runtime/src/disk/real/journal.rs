//! A file for direct, block-aligned writes. Each write bypasses the page cache and is durable when it returns.
//!
//! For blocks that were written before, that takes one device command, whereas a buffered write and its sync take two commands and
//! a copy. Reads go through the page cache, which the kernel keeps consistent.

use std::{
    fs::File,
    io::{self, IoSlice},
    sync::atomic::{AtomicBool, Ordering},
};

use rustix::io::{Errno, ReadWriteFlags, pwritev2};

use super::{
    super::{DiskFile, blocks::are_blocks},
    RealFile, is_not_offered, with_context,
};

#[derive(Debug)]
pub(super) struct JournalFile {
    cached: RealFile,
    direct: Option<File>,
    /// A direct write was not taken: no other one is tried.
    refused: AtomicBool,
    /// Something was written through the page cache since the last sync.
    owes_sync: AtomicBool,
}

impl JournalFile {
    pub(super) fn new(cached: RealFile, direct: Option<File>) -> Self {
        let (refused, owes_sync) = (AtomicBool::new(false), AtomicBool::new(false));
        Self { cached, direct, refused, owes_sync }
    }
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
        self.cached.read_at(buffer, position)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        if let Some(direct) = &self.direct
            && are_blocks(bytes, position)
            && !self.refused.load(Ordering::Relaxed)
        {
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
}
