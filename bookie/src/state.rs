//! The state shared by the tasks of one disk: one core behind one lock, which is never held across an await or a disk call.
//!
//! While the lock is held, an add is checked against the fence, becomes visible as pending, and gets its position in the journal's
//! order, all in one step (D2). The journal's task takes requests from the core and reports their outcomes to it.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use geminga_ledger::{
    bookie_rpc::{AddAnswer, AddReply, Bookies, Unknown},
    ensemble::BookieHealth,
};
use geminga_metadata::{ChangeCounter, SharedStore};
use geminga_proto::Feature;
use geminga_runtime::{
    clock::SharedClock,
    disk::{Buffers, DiskLock, SharedDisk},
    io::Io,
    tasks::Tasks,
    watch,
};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::{
    sync::{Notify, Semaphore, oneshot},
    time::Instant,
};

use crate::{
    auto_recovery::MisplacedCount,
    config::BookieConfig,
    cookie::Identity,
    crash_points::CrashPoints,
    fencing::{DiskLevel, Ledgers},
    findings::Findings,
    gc_judge,
    journal::{
        queue::{Item, Queue},
        recent::RecentGroups,
    },
    metrics::BookieMetrics,
    scheduler::Scheduler,
    storage_files::{
        checkpoint::{Checkpoint, FileInfo, Mark},
        files::Files,
        rows::{Extent, IndexRow},
        table::Table,
    },
    validity::Place,
};

/// The index files, newest first. Replaced whole.
pub(crate) type Indexes = Arc<Vec<Arc<Table<IndexRow>>>>;
/// The tables of extents, newest first. Replaced whole.
pub(crate) type ExtentTables = Arc<Vec<Arc<Table<Extent>>>>;

/// A kept checkpoint.
#[derive(Clone, Debug)]
pub(crate) struct Kept {
    pub(crate) format: u32,
    pub(crate) sequence: u64,
    pub(crate) mark: u64,
    /// The file that contains the mark.
    pub(crate) mark_file: u64,
    pub(crate) indexes: Vec<u64>,
    pub(crate) extents: Vec<u64>,
    /// Its length; 0 if an earlier process wrote it.
    pub(crate) bytes: u64,
    /// The value of the doubt counter that it covers.
    pub(crate) doubts: u64,
}

impl Kept {
    pub(crate) fn new(checkpoint: &Checkpoint, bytes: u64) -> Self {
        Self {
            format: checkpoint.format,
            sequence: checkpoint.sequence,
            mark: checkpoint.mark.number,
            mark_file: checkpoint.mark.file,
            indexes: checkpoint.indexes.clone(),
            extents: checkpoint.extents.clone(),
            bytes,
            doubts: 0,
        }
    }
}

/// Entries that were moved to runs.
#[derive(Debug, Default)]
pub(crate) struct Move {
    pub(crate) runs: Vec<(u64, FileInfo)>,
    pub(crate) extents: Vec<Extent>,
    /// The files that they were copied from, which have no live entries left.
    pub(crate) sources: Vec<u64>,
}

/// The time and inputs of the last count.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counted {
    /// The numbers of dropped ledgers and of table changes at the last count.
    pub(crate) seen: Option<(u64, u64)>,
    pub(crate) at: Option<Instant>,
    pub(crate) took: Duration,
}

impl Counted {
    /// Whether live bytes are known at all. After a start they are unknown until the first count has finished.
    pub(crate) fn is_known(&self) -> bool {
        self.at.is_some()
    }
}

/// A disk's mutable state.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) ledgers: Ledgers,
    pub(crate) queue: Queue,
    pub(crate) next_ticket: u64,
    pub(crate) disk_level: DiskLevel,
    /// The journal ran out of space since the disk was last measured.
    pub(crate) ran_full: bool,
    pub(crate) files: BTreeMap<u64, FileInfo>,
    pub(crate) indexes: Indexes,
    pub(crate) extents: ExtentTables,
    /// The sequence of the next table of extents.
    pub(crate) next_table: u64,
    /// Entries that are now in runs, as the next checkpoint will record.
    pub(crate) moves: Vec<Arc<Move>>,
    pub(crate) counted: Counted,
    pub(crate) findings: Findings,
    /// The newest synced group.
    pub(crate) last: Mark,
    /// The newest group of the newest sealed file.
    pub(crate) sealed: Mark,
    /// The newest kept checkpoint, and the older one.
    pub(crate) kept: (Kept, Option<Kept>),
    /// The highest sequence that a checkpoint file ever had here, readable or not.
    pub(crate) sequence_max: u64,
    /// Forces the next checkpoint even if nothing changed, because an old one may suffer bit rot.
    pub(crate) rewrite: bool,
    /// The journal's recent write rate, in bytes per second.
    pub(crate) written_per_second: u64,
    /// No new request is taken.
    pub(crate) closed: bool,
    /// The journal's task is gone, so its thread must leave the loop.
    pub(crate) journal_stops: bool,
    /// Nothing is answered any more.
    pub(crate) ended: bool,
    /// Free and total bytes of the file system, as last measured.
    pub(crate) space: (u64, u64),
    /// Bytes that the journal wrote since that measurement.
    pub(crate) written_bytes: u64,
    /// Bytes that the journal wrote since the last check of the disk.
    pub(crate) unseen_bytes: u64,
}

/// The parts of a bookie that do not change after the start.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) config: BookieConfig,
    pub(crate) disk: SharedDisk,
    pub(crate) files: Files,
    pub(crate) buffers: Buffers,
    pub(crate) crash: CrashPoints,
    pub(crate) journal_io: Io,
    pub(crate) read_io: Io,
    pub(crate) maintenance_io: Io,
    pub(crate) clock: SharedClock,
    pub(crate) store: SharedStore,
    pub(crate) counter: ChangeCounter,
    pub(crate) metrics: BookieMetrics,
    pub(crate) tasks: Tasks,
    pub(crate) identity: Identity,
    /// The position among the bookie's disks, from 0.
    pub(crate) disk_number: usize,
    pub(crate) common: Arc<Common>,
}

/// The state that all disks of a bookie share (D14). No request touches it.
#[derive(Debug)]
pub(crate) struct Common {
    /// Wakes the registration's task when the status that it publishes has changed.
    pub(crate) status_wake: Notify,
    pub(crate) misplaced: MisplacedCount,
    /// The other bookies (G2). Weak, because in one process they lead back to this one.
    pub(crate) peers: OnceLock<Weak<dyn Bookies>>,
    pub(crate) failure: watch::Sender<Option<String>>,
    /// The disk whose failure ended the bookie.
    pub(crate) failed_disk: OnceLock<usize>,
    ended: AtomicBool,
    disks: Mutex<Vec<Weak<BookieState>>>,
}

impl Default for Common {
    fn default() -> Self {
        Self {
            status_wake: Notify::new(),
            misplaced: MisplacedCount::default(),
            peers: OnceLock::new(),
            failure: watch::Sender::new(None),
            failed_disk: OnceLock::new(),
            ended: AtomicBool::new(false),
            disks: Mutex::default(),
        }
    }
}

impl Common {
    /// Names the disks that end together, before any of them has a task.
    pub(crate) fn set_disks(&self, disks: Vec<Weak<BookieState>>) {
        *self.disks.lock() = disks;
    }
}

/// The disks of a bookie, in their order. The first also has the tasks and flags of the bookie as a whole.
pub(crate) type Disks = Arc<[Arc<BookieState>]>;

/// One disk's shared parts; those that never change are reached as its own fields.
#[derive(Debug)]
pub(crate) struct BookieState {
    parts: Parts,
    pub(crate) scheduler: Scheduler,
    pub(crate) recent: Mutex<RecentGroups>,
    /// As the probes last found it (D16).
    pub(crate) disk_health: Mutex<BookieHealth>,
    /// The last probe found the file system read-only, as after an error with `errors=remount-ro`.
    pub(crate) is_read_only: AtomicBool,
    /// Wakes the journal's thread.
    pub(crate) journal_thread_wake: Condvar,
    /// Wakes the journal's task, if the journal has no thread.
    pub(crate) journal_wake: Notify,
    /// Asks for the journal's next file.
    pub(crate) next_file_wake: Notify,
    /// Wakes the checkpointer.
    pub(crate) checkpoint_wake: Notify,
    /// Wakes maintenance, for a file that it can sort from memory.
    pub(crate) sort_wake: Notify,
    /// Wakes the task that has damage repaired.
    pub(crate) damage_wake: Notify,
    /// Signals that a new ledger started on this bookie, so the metadata store has changed.
    pub(crate) store_wake: Notify,
    /// Requests that wait for a look-up on disk or in the store (D12).
    pub(crate) lookups: Arc<Semaphore>,
    /// Held during a checkpoint.
    pub(crate) checkpointing: tokio::sync::Mutex<()>,
    /// Held while the rows of a file are rebuilt.
    pub(crate) rebuilding: Mutex<()>,
    /// No ledger that is older than the limbo waits for this bookie (D8).
    pub(crate) limbo_settled: AtomicBool,
    /// The cluster's feature level, as last read.
    pub(crate) feature_level: AtomicU32,
    /// The highest revision of the metadata store that anything here has seen.
    pub(crate) store_seen: AtomicI64,
    /// The highest value of the store's change counter that this bookie has seen (G6).
    pub(crate) changes_seen: AtomicU64,
    /// The value saved in the directory. The lock is held while it is written.
    pub(crate) changes_saved: tokio::sync::Mutex<u64>,
    /// The observations of earlier GC passes. The lock allows one pass at a time.
    pub(crate) gc: tokio::sync::Mutex<gc_judge::Memory>,
    /// Whether the bookie stopped because it was decommissioned (DC1), and not because of a failure.
    decommissioned: AtomicBool,
    core: Mutex<Core>,
    lock: Mutex<Option<Arc<LockGuard>>>,
}

/// Keeps the directory locked while a job may still write to it.
pub(crate) struct LockGuard(
    #[expect(dead_code, reason = "held until dropped")] pub(crate) DiskLock,
);

impl std::fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LockGuard")
    }
}

impl std::ops::Deref for BookieState {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.parts
    }
}

impl BookieState {
    pub(crate) fn new(
        parts: Parts,
        lock: Arc<LockGuard>,
        core: Core,
        feature_level: u32,
    ) -> Arc<Self> {
        Arc::new(Self {
            scheduler: Scheduler::new(parts.metrics.io_waits.clone()),
            recent: Mutex::new(RecentGroups::new(parts.config.write_cache_bytes)),
            disk_health: Mutex::default(),
            is_read_only: AtomicBool::new(false),
            journal_thread_wake: Condvar::new(),
            journal_wake: Notify::new(),
            next_file_wake: Notify::new(),
            checkpoint_wake: Notify::new(),
            sort_wake: Notify::new(),
            damage_wake: Notify::new(),
            store_wake: Notify::new(),
            lookups: Arc::new(Semaphore::new(parts.config.lookups_max)),
            checkpointing: tokio::sync::Mutex::new(()),
            rebuilding: Mutex::new(()),
            limbo_settled: AtomicBool::new(false),
            feature_level: AtomicU32::new(feature_level),
            store_seen: AtomicI64::new(0),
            changes_seen: AtomicU64::new(0),
            changes_saved: tokio::sync::Mutex::new(0),
            gc: tokio::sync::Mutex::default(),
            decommissioned: AtomicBool::new(false),
            core: Mutex::new(core),
            lock: Mutex::new(Some(lock)),
            parts,
        })
    }

    /// The core, for a short synchronous step.
    pub(crate) fn core(&self) -> MutexGuard<'_, Core> {
        self.core.lock()
    }

    /// Runs blocking work; refuses once the bookie has ended, so that nothing is written after a kill. The directory stays
    /// locked as long as the work runs.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        io: &Io,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let shared = Arc::clone(self);
        io.run(move || shared.run_here(work)).await
    }

    /// As [`Self::run`], for a caller that may block.
    pub(crate) fn run_here<T>(&self, work: impl FnOnce(&Self) -> io::Result<T>) -> io::Result<T> {
        let Some(_guard) = self.lock.lock().clone() else {
            return Err(io::Error::other("the bookie has ended"));
        };
        work(self)
    }

    /// Stops the bookie at once, with all its disks (D3): nothing more is written or answered. Only the first cause is recorded,
    /// because an error after a kill is not a failure.
    pub(crate) fn end(&self, cause: Option<&str>) {
        let is_first = !self.common.ended.swap(true, Ordering::AcqRel);
        let disks: Vec<_> = self.common.disks.lock().iter().filter_map(Weak::upgrade).collect();
        for disk in &disks {
            {
                let mut core = disk.core();
                core.ended = true;
                core.closed = true;
                core.queue.clear();
            }
            *disk.lock.lock() = None;
        }
        if let Some(cause) = cause.filter(|_| is_first) {
            if self.is_decommissioned() {
                tracing::info!(bookie_id = self.config.id, "bookie is decommissioned");
            } else {
                let disk = self.disk_number;
                tracing::error!(bookie_id = self.config.id, disk, cause, "bookie ends");
            }
            self.common.failure.send_replace(Some(cause.to_owned()));
        }
        disks.iter().for_each(|disk| disk.tasks.abort());
    }

    /// Stops the bookie because a call to this disk has failed (D3).
    pub(crate) fn fail(&self, cause: &str) {
        if !self.common.ended.load(Ordering::Acquire) {
            self.common.failed_disk.get_or_init(|| self.disk_number);
        }
        self.end(Some(cause));
    }

    /// Stops the bookie because its cookie was removed on evidence that no ledger names it (DC1).
    pub(crate) fn end_decommissioned(&self) {
        self.decommissioned.store(true, Ordering::Release);
        self.end(Some("the bookie was decommissioned: no ledger names it any more"));
    }

    /// Whether the bookie ended because it was decommissioned.
    pub(crate) fn is_decommissioned(&self) -> bool {
        self.decommissioned.load(Ordering::Acquire)
    }

    /// Queues an item for the journal and wakes it.
    pub(crate) fn push(&self, core: &mut Core, item: Item) {
        core.queue.push(item);
        if self.journal_io.has_thread() {
            self.journal_thread_wake.notify_one();
        } else {
            self.journal_wake.notify_one();
        }
    }

    /// A copy of a group in the write cache's memory, if that has space for it.
    pub(crate) fn copy_group(&self, group: &[u8]) -> Option<Bytes> {
        let mut copy = self.recent.lock().make_space(group.len())?;
        copy.copy_from_slice(group);
        Some(copy.freeze())
    }

    /// Puts the copy of a synced group into the write cache.
    pub(crate) fn cache(&self, place: Place, copy: Bytes) {
        let mut recent = self.recent.lock();
        recent.push(place, copy);
        self.metrics.write_cache_bytes.set(recent.bytes() as i64);
    }

    /// Frees a file's groups in the write cache.
    pub(crate) fn uncache(&self, file: u64) {
        let mut recent = self.recent.lock();
        let groups = recent.remove(file);
        self.metrics.write_cache_bytes.set(recent.bytes() as i64);
        drop(recent);
        drop(groups); // many: do not free them while the journal waits for the lock
    }

    /// Whether the disk completes no sync (D16).
    pub(crate) fn is_stalled(&self) -> bool {
        *self.disk_health.lock() == BookieHealth::Stalled
    }

    /// A stalled disk may have an entry's last copy, so it answers LIST. But its reads may hang too, which must not hold up every
    /// repair (D16).
    pub(crate) fn list_deadline(&self, deadline: Instant) -> Instant {
        if self.is_stalled() {
            deadline.min(Instant::now() + STALLED_LIST_TIMEOUT)
        } else {
            deadline
        }
    }

    /// Whether each file has its own row table and entries move to runs. True once every node of the cluster can read that format
    /// (U2).
    pub(crate) fn keeps_rows_by_file(&self) -> bool {
        self.has(Feature::RowsByFile)
    }

    /// Whether the cluster's feature level allows the feature.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.feature_level.load(Ordering::Relaxed) >= feature.level()
    }

    /// The sequence for a new table of extents.
    pub(crate) fn next_table(&self) -> u64 {
        let mut core = self.core();
        core.next_table += 1;
        core.next_table - 1
    }

    /// Seals the current journal file, so that the next group starts another. Returns false if the journal does not answer.
    pub(crate) async fn seal(&self) -> bool {
        self.end_file(false).await
    }

    /// As [`Self::seal`], and an idle journal starts the next file too, since the file with the newest group cannot be moved.
    pub(crate) async fn roll(&self) -> bool {
        self.end_file(true).await
    }

    async fn end_file(&self, rolls: bool) -> bool {
        let sealed = {
            let mut core = self.core();
            if core.ended {
                return false;
            }
            let (answer, sealed) = oneshot::channel();
            self.push(&mut core, Item::Seal { answer, rolls });
            sealed
        };
        until(Instant::now() + INTERNAL_TIMEOUT, sealed).await.is_ok()
    }

    /// Waits until everything accepted so far is synced; busy when the queue is full (D12).
    pub(crate) async fn barrier(&self, deadline: Instant) -> Result<(), Unknown> {
        let synced = {
            let mut core = self.core();
            if core.closed {
                return Err(Unknown::Disconnected);
            }
            if !core.queue.has_capacity(0) {
                self.metrics.busy.inc();
                return Err(Unknown::Busy);
            }
            let (answer, synced) = oneshot::channel();
            self.push(&mut core, Item::Barrier { answer });
            synced
        };
        until(deadline, synced).await
    }
}

/// Answers an add, and counts the answer unless it is OK.
pub(crate) fn answer_add(shared: &BookieState, reply: AddReply, answer: AddAnswer) {
    match answer {
        AddAnswer::Ok => {}
        AddAnswer::Unknown(Unknown::Busy) => {
            shared.metrics.busy.inc();
        }
        _ => {
            shared.metrics.adds_failed.inc();
        }
    }
    reply.send(answer);
}

/// Awaits an answer of the journal's task, until the deadline.
pub(crate) async fn until(
    deadline: Instant,
    synced: oneshot::Receiver<Result<(), Unknown>>,
) -> Result<(), Unknown> {
    match tokio::time::timeout_at(deadline, synced).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(_)) => Err(Unknown::Disconnected),
        Err(_) => Err(Unknown::Timeout),
    }
}

/// The time that a stalled disk gets for a LIST.
const STALLED_LIST_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that an internal request may wait for the journal.
pub(crate) const INTERNAL_TIMEOUT: Duration = Duration::from_secs(30);
