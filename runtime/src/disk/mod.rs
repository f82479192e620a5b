//! The interface to the disk: one flat directory of files. Calls block; run them through [`crate::io::Io`].
//!
//! The contract is what a careful program may assume of a disk, and no more:
//! - bytes written are lost by a power cut unless `sync` returned after the write; any 512-byte sector of an unsynced
//!   write may be on the disk or not;
//! - a creation, rename or removal may be undone by a power cut unless `sync_dir` returned after it (D1);
//! - after a failed `write_all_at` or `sync` nothing is known about the file: the caller ends (D3);
//! - a read may return other bytes than were written: the caller has checksums;
//! - a call that is *refused* says nothing of the files, and may be made again later ([`is_refusal`]).

mod blocks;
mod buffers;
pub mod conformance;
mod faulty;
mod memory;
#[cfg(unix)]
mod real;
mod throttled;

use std::{fmt, io, ops::Range, sync::Arc};

pub use blocks::{BLOCK_BYTES, BlockBuffer, DIRECT_READ_BYTES_MIN};
pub use buffers::{Buffer, Buffers};
pub use faulty::{Fault, Faults, FaultyDisk};
pub use memory::{MemoryDisk, MemoryFile};
#[cfg(unix)]
pub use real::RealDisk;
pub use throttled::{DeviceCounts, DeviceLimits, ThrottledDisk};

/// Whether the disk refused a call for lack of space (`StorageFull`) or of a file descriptor (`ResourceBusy`). Neither is fatal to
/// the caller, and neither means that a file is damaged or missing.
#[must_use]
pub fn is_refusal(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::ResourceBusy)
}

/// The mode in which a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Must not exist.
    CreateNew,
    /// Must exist; reads and writes.
    ReadWrite,
    /// Reads and writes; it must not exist if it is `new`, else it must. Whole blocks out of a [`BlockBuffer`] go past the page
    /// cache, and are durable when the write returns, where the file system can do that: `sync` then has nothing left to do.
    /// Short writes may add up to 256 KiB of zeroes to the end of the file, so only one handle may write at a time.
    Journal {
        /// Created by this call.
        new: bool,
    },
    /// Must exist; reads only.
    Read,
    /// As [`Self::Read`]. In this mode and in [`Self::Journal`], a read of whole blocks of at least [`DIRECT_READ_BYTES_MIN`] into a
    /// [`Buffer`] goes past the page cache, where the file system can do that.
    ReadJournal,
}

/// The size and free space of a directory's file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The used bytes plus those that are free for this process.
    pub total: u64,
    /// The bytes that this process may still write.
    pub free: u64,
}

/// One directory. File names are plain names without separators, chosen by the program, never by a user.
pub trait Disk: Send + Sync + fmt::Debug + 'static {
    /// Opens a file.
    ///
    /// # Errors
    /// `AlreadyExists`, `NotFound`, a refusal, or any I/O error.
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    /// Atomically renames; an existing `to` is replaced.
    ///
    /// # Errors
    /// A refusal; or any I/O error, then either name may exist.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file; open handles stay usable.
    ///
    /// # Errors
    /// `NotFound`, or any I/O error.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Names of all files, sorted; those of locks ever taken are among them.
    ///
    /// # Errors
    /// A refusal, or any I/O error.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Makes creations, renames and removals durable.
    ///
    /// # Errors
    /// Any I/O error; treat as D3.
    fn sync_dir(&self) -> io::Result<()>;
    /// The size and free space of the file system.
    ///
    /// # Errors
    /// Any I/O error.
    fn space(&self) -> io::Result<Space>;
    /// Takes the exclusive lock file `name`, held until the guard is dropped or the process ends.
    ///
    /// # Errors
    /// `WouldBlock` when another holder lives; a refusal.
    fn lock(&self, name: &str) -> io::Result<DiskLock>;
}

/// Keeps a lock until dropped.
pub type DiskLock = Box<dyn Send + Sync>;

/// An open file. Positions and lengths in bytes.
#[expect(
    clippy::len_without_is_empty,
    reason = "a length that may fail is no length of a collection"
)]
pub trait DiskFile: Send + Sync + fmt::Debug + 'static {
    /// Reads up to `buffer.len()` bytes; fewer only at the end of the file.
    ///
    /// # Errors
    /// Any I/O error; the bytes are then unknown, not absent (D9).
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
    /// Writes all bytes, extending the file as needed.
    ///
    /// # Errors
    /// `StorageFull` (nothing is known of the range), or any I/O error.
    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()>;
    /// As [`Self::write_all_at`], for one of many writes before a sync: it is not made durable by itself in any mode.
    ///
    /// # Errors
    /// As [`Self::write_all_at`].
    fn write_unsynced_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.write_all_at(bytes, position)
    }
    /// Makes all earlier writes of this file durable, with what is needed to read them back (fdatasync).
    ///
    /// # Errors
    /// Any I/O error; treat as D3.
    fn sync(&self) -> io::Result<()>;
    /// Length now.
    ///
    /// # Errors
    /// Any I/O error.
    fn len(&self) -> io::Result<u64>;
    /// Drops cached pages, so that the next read comes from the device (D3). Systems other than Linux only sync them.
    ///
    /// # Errors
    /// Any I/O error.
    fn evict(&self) -> io::Result<()>;
    /// A hint that parts of this range are about to be read.
    fn prefetch(&self, _positions: Range<u64>) {}
}

/// Shared handle to a directory.
pub type SharedDisk = Arc<dyn Disk>;

/// Refuses what is not a plain file name.
fn check_name(name: &str) -> io::Result<()> {
    if name.is_empty() || name == "." || name == ".." || name.contains(['/', '\0']) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a plain file name"));
    }
    Ok(())
}
