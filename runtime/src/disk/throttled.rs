//! A model of a cloud volume for tests, which counts what reaches the device and takes virtual time.
//!
//! Reads and writes share one queue. Each transfers whole blocks, and occupies the device for the longer of the times that its two
//! limits give. There is no page cache, and syncs and directory operations are free.

use std::{io, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::{BLOCK_BYTES, Disk, DiskFile, DiskLock, OpenMode, SharedDisk, Space};
use crate::io::{block_on, is_in_lockstep};

/// The speed of a modelled device.
#[derive(Clone, Copy, Debug)]
pub struct DeviceLimits {
    /// Reads and writes together.
    pub operations_per_second: u32,
    /// Reads and writes together.
    pub bytes_per_second: u64,
    /// Added to each operation. The device serves others meanwhile.
    pub latency: Duration,
}

impl DeviceLimits {
    /// 3,000 IOPS, 125 MB/s and 1 ms, slowed down tenfold because tokio's timers count whole milliseconds.
    pub const SLOWED_CLOUD_VOLUME: Self = Self {
        operations_per_second: 300,
        bytes_per_second: 12_500_000,
        latency: Duration::from_millis(10),
    };
}

/// The operations that reached a device, and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceCounts {
    pub reads: u64,
    pub read_bytes: u64,
    pub writes: u64,
    pub written_bytes: u64,
}

/// A disk behind a modelled device. Clones share it. Only calls through [`Io::lockstep`](crate::io::Io::lockstep) take time.
#[derive(Clone, Debug)]
pub struct ThrottledDisk {
    disk: SharedDisk,
    device: Arc<Device>,
}

#[derive(Debug)]
struct Device {
    limits: DeviceLimits,
    free_at: Mutex<Instant>,
    counts: Mutex<DeviceCounts>,
}

impl ThrottledDisk {
    /// Puts an idle device in front of `disk`.
    #[must_use]
    pub fn new(disk: SharedDisk, limits: DeviceLimits) -> Self {
        let free_at = Mutex::new(Instant::now());
        Self { disk, device: Arc::new(Device { limits, free_at, counts: Mutex::default() }) }
    }

    /// The counts since the previous call.
    pub fn take_counts(&self) -> DeviceCounts {
        std::mem::take(&mut *self.device.counts.lock())
    }
}

impl Device {
    /// Waits for one operation, and returns the bytes of its blocks.
    fn transfer(&self, position: u64, length: usize) -> u64 {
        let block = BLOCK_BYTES as u64;
        let bytes = (position % block + length as u64).next_multiple_of(block);
        if is_in_lockstep() {
            let DeviceLimits { operations_per_second, bytes_per_second, latency } = self.limits;
            let busy = Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64)
                .max(Duration::from_secs(1) / operations_per_second);
            let served_at = {
                let mut free_at = self.free_at.lock();
                *free_at = Instant::now().max(*free_at) + busy;
                *free_at
            };
            block_on(async move { sleep_until(served_at + latency).await });
        }
        bytes
    }
}

impl Disk for ThrottledDisk {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.open(name, mode)?;
        Ok(Arc::new(ThrottledFile { file, device: Arc::clone(&self.device) }))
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

#[derive(Debug)]
struct ThrottledFile {
    file: Arc<dyn DiskFile>,
    device: Arc<Device>,
}

impl DiskFile for ThrottledFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let filled = self.file.read_at(buffer, position)?;
        let transferred = self.device.transfer(position, filled);
        let mut counts = self.device.counts.lock();
        counts.reads += 1;
        counts.read_bytes += transferred;
        Ok(filled)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, position)?;
        let transferred = self.device.transfer(position, bytes.len());
        let mut counts = self.device.counts.lock();
        counts.writes += 1;
        counts.written_bytes += transferred;
        Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{disk::MemoryDisk, io::Io, random::Random};

    #[tokio::test(start_paused = true)]
    async fn a_short_write_waits_behind_a_long_one_but_not_for_its_latency() {
        let latency = Duration::from_secs(10);
        let limits = DeviceLimits { operations_per_second: 1, bytes_per_second: 8192, latency };
        let memory: SharedDisk = Arc::new(MemoryDisk::new(1 << 20, Random::from_seed(1)));
        let (disk, io) = (ThrottledDisk::new(memory, limits), Io::lockstep(2));
        let (file, start) = (disk.open("a", OpenMode::CreateNew).unwrap(), Instant::now());
        let write = |length: usize| {
            let file = Arc::clone(&file);
            io.run(move || {
                file.write_all_at(&vec![0; length], 0).unwrap();
                start.elapsed().as_secs()
            })
        };
        assert_eq!(tokio::join!(write(4 * 8192), write(1), write(1)), (14, 15, 25));
        let counts = disk.take_counts();
        assert_eq!((counts.writes, counts.written_bytes), (3, 5 * 8192));
    }
}
