//! A disk that runs a test's hook at a chosen moment.

use std::{fmt, io, sync::Arc};

use geminga_runtime::disk::{Disk, DiskFile, DiskLock, MemoryDisk, OpenMode, Space};

type OnOpen = Box<dyn Fn(&str, OpenMode) + Send + Sync>;
type OnRead = Arc<dyn Fn(&str) + Send + Sync>;

/// Calls what it was made with, with the name of the file; all else is the disk's in memory.
pub(crate) struct HookedDisk {
    disk: MemoryDisk,
    opened: OnOpen,
    reads: OnRead,
}

impl HookedDisk {
    /// Right after a file was opened.
    pub(crate) fn after_opens(
        disk: MemoryDisk,
        opened: impl Fn(&str, OpenMode) + Send + Sync + 'static,
    ) -> Self {
        Self { disk, opened: Box::new(opened), reads: Arc::new(|_| {}) }
    }

    /// Before each read.
    pub(crate) fn before_reads(
        disk: MemoryDisk,
        reads: impl Fn(&str) + Send + Sync + 'static,
    ) -> Self {
        Self { disk, opened: Box::new(|_, _| {}), reads: Arc::new(reads) }
    }
}

impl fmt::Debug for HookedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HookedDisk")
    }
}

impl Disk for HookedDisk {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.open(name, mode)?;
        (self.opened)(name, mode);
        Ok(Arc::new(HookedFile { file, name: name.to_owned(), reads: Arc::clone(&self.reads) }))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }
    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }
    fn space(&self) -> io::Result<Space> {
        self.disk.space()
    }
    fn lock(&self, name: &str) -> io::Result<DiskLock> {
        self.disk.lock(name)
    }
}

struct HookedFile {
    file: Arc<dyn DiskFile>,
    name: String,
    reads: OnRead,
}

impl fmt::Debug for HookedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl DiskFile for HookedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        (self.reads)(&self.name);
        self.file.read_at(buffer, position)
    }
    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, position)
    }
    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn evict(&self) -> io::Result<()> {
        self.file.evict()
    }
}
