//! A bookie's data directory, which frees the blocks of deleted data files a few at a time.
//!
//! A file system that is mounted with `discard` passes freed blocks to the device, and the journal's writes wait behind them. So a
//! deleted file is held open and shortened in steps. It has no name by then, so a crash frees the rest.

use std::{
    fs::File,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

use geminga_runtime::disk::{Disk, DiskFile, DiskLock, OpenMode, RealDisk, Space};

/// Nobody reads these files once they are deleted (D5(b)). Others may still be open.
const DATA_FILES: [&str; 4] = ["journal-", "run-", "free-", "old-"];
const STEP_BYTES: u64 = 512 << 10;
const STEP_PAUSE: Duration = Duration::from_millis(5);
/// Beyond this many files, or this part of the free space, a file is freed at once.
const HELD_FILES_MAX: usize = 64;
const FREE_SPACE_PART: u64 = 10;

/// A directory of the operating system.
#[derive(Debug)]
pub struct Directory {
    disk: RealDisk,
    path: PathBuf,
    deleted: SyncSender<Deleted>,
    held_bytes: Arc<AtomicU64>,
}

/// A file without a name. Dropping it frees all that is left.
struct Deleted {
    file: File,
    length: u64,
    held_bytes: Arc<AtomicU64>,
}

impl Deleted {
    /// Returns whether another step is due.
    fn shorten(&mut self) -> bool {
        let step = self.length.min(STEP_BYTES);
        self.length -= step;
        self.held_bytes.fetch_sub(step, Relaxed);
        self.file.set_len(self.length).is_ok() && self.length > 0
    }
}

impl Drop for Deleted {
    fn drop(&mut self) {
        self.held_bytes.fetch_sub(self.length, Relaxed);
    }
}

impl Directory {
    /// Opens or creates the directory. Its thread ends after it is dropped.
    ///
    /// # Errors
    /// As [`RealDisk::open`], or if no thread can be started.
    pub fn open(path: &Path) -> io::Result<Self> {
        let (directory, deleted) = Self::without_thread(path)?;
        thread::Builder::new().name("deletion".to_owned()).spawn(move || {
            for mut file in deleted {
                while file.shorten() {
                    thread::sleep(STEP_PAUSE);
                }
            }
        })?;
        Ok(directory)
    }

    fn without_thread(path: &Path) -> io::Result<(Self, Receiver<Deleted>)> {
        let (disk, (deleted, receiver)) = (RealDisk::open(path)?, sync_channel(HELD_FILES_MAX));
        Ok((
            Self { disk, path: path.canonicalize()?, deleted, held_bytes: Arc::default() },
            receiver,
        ))
    }

    fn free_in_steps(&self, file: File) -> Option<()> {
        // A file with another link keeps its contents.
        let length = file.metadata().ok().filter(|found| found.nlink() == 0)?.len();
        let held = self.held_bytes.fetch_add(length, Relaxed) + length;
        let deleted = Deleted { file, length, held_bytes: Arc::clone(&self.held_bytes) };
        self.disk.space().ok().filter(|space| held <= space.free / FREE_SPACE_PART)?;
        self.deleted.try_send(deleted).ok()
    }
}

impl Disk for Directory {
    fn remove(&self, name: &str) -> io::Result<()> {
        let is_data = DATA_FILES.iter().any(|kind| name.starts_with(kind));
        let file = is_data.then(|| File::options().write(true).open(self.path.join(name)));
        self.disk.remove(name)?;
        if let Some(Ok(file)) = file {
            let _else_freed_at_once = self.free_in_steps(file);
        }
        Ok(())
    }

    /// Deleted files count as free (D10).
    fn space(&self) -> io::Result<Space> {
        let Space { total, free } = self.disk.space()?;
        let held = self.held_bytes.load(Relaxed).min(free / FREE_SPACE_PART);
        Ok(Space { total, free: free.saturating_add(held).min(total) })
    }

    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(name, mode)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }

    fn lock(&self, name: &str) -> io::Result<DiskLock> {
        self.disk.lock(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(directory: &Directory, name: &str, length: u64) -> File {
        let file = File::create(directory.path.join(name)).expect("created");
        file.set_len(length).expect("extended");
        file
    }

    #[test]
    fn a_deleted_data_file_loses_its_name_at_once_and_its_blocks_in_steps() {
        let temporary = tempfile::tempdir().expect("created");
        let (directory, deleted) = Directory::without_thread(temporary.path()).expect("opened");
        let file = create(&directory, "run-1", 2 * STEP_BYTES + 1);
        directory.remove("run-1").expect("removed");
        assert!(directory.list().expect("listed").is_empty());
        let mut held = deleted.try_recv().expect("it is held");
        for left in [STEP_BYTES + 1, 1, 0] {
            assert_eq!(held.shorten(), left > 0);
            assert_eq!(file.metadata().expect("open").len(), left);
            assert_eq!(directory.held_bytes.load(Relaxed), left);
        }
    }

    #[test]
    fn tables_linked_files_and_files_beyond_the_limits_are_never_shortened() {
        let temporary = tempfile::tempdir().expect("created");
        let (directory, deleted) = Directory::without_thread(temporary.path()).expect("opened");
        create(&directory, "rows-1", 1);
        create(&directory, "run-1", 1);
        std::fs::hard_link(directory.path.join("run-1"), directory.path.join("copy"))
            .expect("linked");
        create(&directory, "run-2", directory.space().expect("measured").free / 2); // sparse
        for name in ["rows-1", "run-1", "run-2"] {
            directory.remove(name).expect("removed");
            assert!(deleted.try_recv().is_err(), "{name}");
        }
        for _ in 0..=HELD_FILES_MAX {
            create(&directory, "free-1", 1);
            directory.remove("free-1").expect("removed");
        }
        assert_eq!(directory.held_bytes.load(Relaxed), HELD_FILES_MAX as u64);
    }
}
