//! A disk whose journal syncs take seconds of virtual time, or hang.
//!
//! Such a sync waits on a thread of [`Io::lockstep`](geminga_runtime::io::Io::lockstep). If its bookie ends meanwhile, that thread
//! would run beside the seed's thread, in an order that no seed controls. So here it waits for a turn of its own, and fails.

use std::{
    cell::RefCell,
    io,
    sync::{Arc, mpsc},
    thread::{self, ThreadId},
    time::Duration,
};

use geminga_runtime::{
    disk::{Disk, DiskFile, DiskLock, OpenMode, SharedDisk, Space},
    io::block_on,
    tasks::Tasks,
    watch,
};
use tokio::time::{Instant, timeout};

/// The duration of a sync that hangs.
pub(crate) const HANGS: Duration = Duration::MAX;

thread_local! {
    /// Set on the thread of an abandoned sync. The seed's thread waits until it is dropped.
    static TURN: RefCell<Option<mpsc::Sender<()>>> = const { RefCell::new(None) };
}

/// The duration of a disk's syncs. Clones share it.
#[derive(Clone)]
pub(crate) struct SlowSyncs {
    delay: Arc<watch::Sender<Duration>>,
    seed_thread: ThreadId,
    ether: Tasks,
}

impl std::fmt::Debug for SlowSyncs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SlowSyncs")
    }
}

impl SlowSyncs {
    /// Syncs take no time at first. Call it on the seed's thread.
    pub(crate) fn new(ether: Tasks) -> Self {
        let delay = Arc::new(watch::Sender::new(Duration::ZERO));
        Self { delay, seed_thread: thread::current().id(), ether }
    }

    /// Sets the duration, also of a sync that is under way. Returns the previous one.
    pub(crate) fn set(&self, delay: Duration) -> Duration {
        self.delay.send_replace(delay)
    }

    /// The disk, with these syncs.
    pub(crate) fn over(&self, inner: SharedDisk) -> SharedDisk {
        Arc::new(Slowed { inner, syncs: self.clone() })
    }

    fn wait(&self) -> io::Result<()> {
        let abandoned = || io::Error::other("the process has ended");
        if TURN.with_borrow(Option::is_some) {
            return Err(abandoned());
        }
        if thread::current().id() == self.seed_thread || self.delay.borrow().is_zero() {
            return Ok(());
        }
        let (turns, turn) = mpsc::channel();
        let waiting = WaitingSync { turns: Some(turns), ether: self.ether.clone() };
        block_on(waiting.elapse(self.delay.subscribe()));
        let Ok(turn) = turn.recv() else { return Ok(()) };
        TURN.set(Some(turn));
        Err(abandoned())
    }
}

/// Gives the thread of a sync its turn, if it is dropped before the sync's end.
struct WaitingSync {
    turns: Option<mpsc::Sender<mpsc::Sender<()>>>,
    ether: Tasks,
}

impl WaitingSync {
    async fn elapse(mut self, mut delay: watch::Receiver<Duration>) {
        let started = Instant::now();
        loop {
            let left = delay.borrow_and_update().saturating_sub(started.elapsed());
            if left.is_zero() || !matches!(timeout(left, delay.changed()).await, Ok(Ok(()))) {
                break;
            }
        }
        self.turns = None;
    }
}

impl Drop for WaitingSync {
    fn drop(&mut self) {
        let Some(turns) = self.turns.take() else { return };
        self.ether.spawn("abandoned sync", async move {
            let (turn, ended) = mpsc::channel();
            drop(turns.send(turn));
            let _always_closed = ended.recv();
        });
    }
}

/// A disk, or one of its files.
#[derive(Debug)]
struct Slowed<T> {
    inner: T,
    syncs: SlowSyncs,
}

impl Disk for Slowed<SharedDisk> {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Slowed { inner: self.inner.open(name, mode)?, syncs: self.syncs.clone() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.inner.sync_dir()
    }

    fn space(&self) -> io::Result<Space> {
        self.inner.space()
    }

    fn lock(&self, name: &str) -> io::Result<DiskLock> {
        self.inner.lock(name)
    }
}

impl DiskFile for Slowed<Arc<dyn DiskFile>> {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_at(buffer, position)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.inner.write_all_at(bytes, position)
    }

    fn sync(&self) -> io::Result<()> {
        self.syncs.wait()?;
        self.inner.sync()
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn evict(&self) -> io::Result<()> {
        self.inner.evict()
    }
}
