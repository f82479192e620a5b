//! A node with the real bookie, on a disk in memory that loses power, fails, flips bits, loses files, fills up and hangs.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use futures::FutureExt;
use geminga_bookie::{
    Bookie, BookieConfig, BookieMetrics, BookieParts, DiskLimits,
    crash_points::{CrashHook, CrashPoint, CrashPoints},
};
use geminga_metadata::{FaultPlan, LeaseKeeper};
use geminga_proto::ids::Incarnation;
use geminga_runtime::{
    disk::{Disk, DiskFile, Fault, Faults, FaultyDisk, MemoryDisk, OpenMode, SharedDisk},
    io::Io,
    random::Random,
};

use super::{
    coverage::Seen,
    history::{Event, History},
    nodes::Life,
    slow_syncs::{HANGS, SlowSyncs},
    store_view::StoreView,
    world::World,
};

/// The capacity of a disk that is not full.
const CAPACITY_BYTES: u64 = 256 << 20;
/// The last group of a journal file is smaller than this.
const LAST_GROUPS_BYTES: u64 = 24 << 10;
/// A start that takes longer is given up and tried again.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// One node.
#[derive(Debug)]
pub(crate) struct DiskNode {
    disk: MemoryDisk,
    faults: Faults,
    pub(crate) store: StoreView,
    crash: Arc<Countdown>,
    /// The maximum duration of a disk call, in microseconds; 0 for none.
    slow_us: u64,
    /// Only in runs whose disks may hang, since each group of their journals costs a thread.
    slow_syncs: Option<SlowSyncs>,
    bookie: Option<Bookie>,
    /// The incarnation of the directory, and whether its bytes were ever changed.
    last: Option<Incarnation>,
    damaged: bool,
    /// The values of `bookie.node` from which each start draws one; none leaves it empty.
    machines: &'static [&'static str],
    random: Random,
    config: BookieConfig,
    metrics: BookieMetrics,
}

impl DiskNode {
    /// A node with an empty disk.
    pub(crate) fn new(world: &World, number: usize) -> Self {
        let random = world.random.fork();
        let config = BookieConfig {
            id: format!("bookie-{number}"),
            address: format!("bookie-{number}"),
            journal_file_bytes: [8 << 10, 32 << 10, 256 << 10][random.below(3) as usize],
            prepared_file_bytes_min: [0, u64::MAX][random.below(2) as usize],
            group_bytes_max: [512, 4 << 10, 1 << 20][random.below(3) as usize],
            read_buffer_bytes: [0, 64 << 10, 1 << 20][random.below(3) as usize],
            write_cache_bytes: [0, 64 << 10, 1 << 20][random.below(3) as usize],
            checkpoint_interval: Duration::from_millis(200 + random.below(30_000)),
            checkpoint_rows_max: 1 + random.below(200) as usize,
            free_files_max: random.below(4) as usize,
            maintenance_interval: Duration::from_millis(500 + random.below(10_000)),
            move_after: Duration::from_secs([0, 5, 30][random.below(3) as usize]),
            move_bytes: 20_000 + random.below(200_000),
            short_bytes: [0, 2_000, 64 << 10][random.below(3) as usize],
            small_table_rows: [4, 1_000][random.below(2) as usize],
            check_every: Duration::from_secs(10 + random.below(100)),
            take_new_incarnation: true,
            disk: DiskLimits::default(),
            ..BookieConfig::default()
        };
        Self {
            disk: MemoryDisk::new(CAPACITY_BYTES, random.fork()),
            faults: Faults::none(random.fork()),
            store: world.store_view(FaultPlan::default()),
            crash: Arc::new(Countdown { left: AtomicI64::new(-1), history: world.history.clone() }),
            slow_us: [0, 3_000, 20_000, 100_000][random.below(4) as usize],
            slow_syncs: None,
            bookie: None,
            last: None,
            damaged: false,
            machines: &[],
            random,
            config,
            metrics: BookieMetrics::default(),
        }
    }

    /// Whether it moved entries since its start.
    pub(crate) fn has_moved(&self) -> bool {
        self.metrics.moved_bytes.get() > 0
    }

    /// The excess on the disk after some quiet minutes: files beyond the live data.
    pub(crate) fn congestion(&self) -> Option<String> {
        let files = self.disk.list().ok()?;
        let is_file = |name: &&String| name.starts_with("journal-") || name.starts_with("run-");
        let files = files.iter().filter(is_file).count() as u64;
        let live = u64::try_from(self.metrics.live_bytes.get()).ok()?;
        let most = 13 + 3 * live / self.config.journal_file_bytes;
        (files > most).then(|| format!("{files} files for {live} bytes that live"))
    }

    /// Makes GC frequent, with short waits before it drops a ledger (G1): safety does not depend on these times.
    pub(crate) fn collect_often(&mut self, random: &Random) {
        let seconds = |max: u64| Duration::from_millis(random.below(max * 1_000));
        self.config.gc_interval = Duration::from_secs(1) + seconds(20);
        self.config.gc_absent_after = seconds(30);
        self.config.gc_unnamed_after = seconds(30);
        // A run has few ledgers, so one is often more than a fifth of them (G2).
        self.config.gc_share_max = 1.0;
    }

    /// From the next start on, the bookie may come up on another machine each time, so that copies are moved (A5).
    pub(crate) fn share_machines(&mut self) {
        self.machines = &["", "w", "x", "y", "z"];
    }

    /// From the next start on, the journal's syncs can be delayed.
    pub(crate) fn allow_slow_syncs(&mut self, world: &World) {
        self.slow_syncs = Some(SlowSyncs::new(world.ether.clone()));
    }

    /// Each sync of the journal takes this long, until the process ends.
    pub(crate) fn delay_syncs(&self, world: &World, delay: Duration) {
        let (Some(syncs), Some(at)) = (&self.slow_syncs, self.last) else { return };
        let (hung, hangs) = (syncs.set(delay) == HANGS, delay == HANGS);
        if hung != hangs {
            world.history.record(Event::DiskHangs { at: at.0, hangs });
        }
    }

    /// The lease of its registration, while it serves.
    pub(crate) fn lease(&self) -> Option<LeaseKeeper> {
        self.bookie.as_ref().map(|bookie| bookie.lease().clone())
    }

    pub(crate) async fn start(&mut self, world: &World) -> Option<Life> {
        if self.bookie.take().is_some() {
            // The bookie ended by itself: its process is gone, and sometimes the machine with it.
            self.lose(world, self.random.chance(0.5));
        }
        world.begin().await;
        self.metrics = BookieMetrics::default();
        if !self.machines.is_empty() {
            let drawn = self.random.below(self.machines.len() as u64) as usize;
            self.machines[drawn].clone_into(&mut self.config.node);
        }
        let disk: SharedDisk =
            Arc::new(FaultyDisk::over_memory(self.disk.clone(), self.faults.clone()));
        let (disk, journal_io) = match &self.slow_syncs {
            Some(syncs) => (syncs.over(disk), Io::lockstep(1)),
            None => (disk, self.io()),
        };
        let parts = BookieParts {
            disk,
            journal_io,
            read_io: self.io(),
            maintenance_io: self.io(),
            store: Arc::new(self.store.clone()),
            clock: world.shared_clock(),
            random: self.random.fork(),
            config: self.config.clone(),
            metrics: self.metrics.clone(),
            crash_points: CrashPoints::new(Arc::clone(&self.crash) as Arc<dyn CrashHook>),
        };
        match tokio::time::timeout(START_TIMEOUT, Bookie::start(parts)).await {
            Ok(Ok(bookie)) => {
                self.bookie = Some(bookie.clone());
                let (incarnation, history) = (bookie.incarnation(), world.history.clone());
                let another =
                    self.last.replace(incarnation).is_some_and(|last| last != incarnation);
                if another && !self.damaged {
                    let id = &self.config.id;
                    history.fail("D7", format!("{id} gave up what lay in a sound directory"));
                }
                let failed = bookie.failed().map(move |cause| {
                    if cause.contains("resource busy") {
                        history.fail("D12", format!("a bookie ended for want of files: {cause}"));
                    }
                    cause
                });
                Some(Life { incarnation, bookie: Arc::new(bookie), failed: failed.boxed() })
            }
            Ok(Err(error)) => {
                world.history.note(format!("{} does not start: {error}", self.config.id));
                self.lose(world, self.random.chance(0.3));
                None
            }
            Err(_) => {
                world.history.note(format!("{} does not start in time", self.config.id));
                self.lose(world, self.random.chance(0.3));
                None
            }
        }
    }

    fn io(&self) -> Io {
        match self.slow_us {
            0 => Io::inline(),
            slow_us => Io::delayed(self.random.fork(), Duration::from_micros(slow_us)),
        }
    }

    pub(crate) fn kill(&mut self, world: &World, power_cut: bool) {
        if let Some(bookie) = self.bookie.take() {
            bookie.kill();
        }
        self.lose(world, power_cut);
    }

    /// Ends the process. With a power cut unsynced bytes are lost as well, all of them or by sectors.
    fn lose(&mut self, world: &World, power_cut: bool) {
        self.crash.left.store(-1, Ordering::Relaxed);
        self.delay_syncs(world, Duration::ZERO);
        if !power_cut {
            return self.disk.kill();
        }
        let synced = self.disk.copy(self.random.fork());
        synced.crash_losing_all_unsynced();
        let before = contents(&self.disk);
        if self.random.chance(0.3) {
            self.disk.crash_losing_all_unsynced();
        } else {
            self.disk.crash();
        }
        let after = contents(&self.disk);
        if after != before {
            world.history.saw(Seen::UnsyncedLost);
            if after != contents(&synced) {
                world.history.saw(Seen::Torn);
            }
        }
    }

    pub(crate) fn wipe(&mut self, world: &World) {
        self.disk = MemoryDisk::new(CAPACITY_BYTES, world.random.fork());
        self.faults.clear(); // they were of the old disk
        (self.last, self.damaged) = (None, false);
    }

    /// Makes some reads fail, removes a file, or flips one bit in one. The last groups of the journal are spared, because their loss
    /// is indistinguishable from a torn tail (D4).
    pub(crate) fn damage(&mut self, world: &World) {
        self.damaged = true;
        if self.random.chance(0.3) {
            // At a start, a read error is damage as well.
            let drawn = self.random.below(30);
            let (before, reads) = (drawn % 10, [1, 4, 40][drawn as usize / 10]);
            world.history.note(format!("{reads} reads of {} fail", self.config.id));
            return self.faults.plan_row(Fault::Read, before, reads);
        }
        let Some((name, bits)) = self.damageable() else { return };
        let bit = self.random.below(bits);
        if bit.is_multiple_of(2) && self.is_removable(&name) {
            return self.lose_file(world, &name);
        }
        let done = self.disk.flip_bit(&name, bit).is_ok();
        world.history.note(format!("bit {bit} of {name} of {} flips: {done}", self.config.id));
    }

    /// The name of one of its runs.
    pub(crate) fn any_run(&self) -> Option<String> {
        let mut names = self.disk.list().ok()?;
        self.random.shuffle(&mut names);
        names.into_iter().find(|name| name.starts_with("run-"))
    }

    /// Removes a file, if it exists.
    pub(crate) fn lose_file(&mut self, world: &World, name: &str) {
        self.damaged = true;
        let done = self.disk.remove(name).is_ok();
        world.history.note(format!("{name} of {} is lost: {done}", self.config.id));
    }

    /// The names of all files, without journal files that are only prepared: those do not begin with a group of their own.
    fn begun_files(&self) -> Option<Vec<String>> {
        let is_begun = |name: &String| {
            let Some(number) = name.strip_prefix("journal-") else { return true };
            let mut file_field = [0u8; 8];
            let file = self.disk.open_file(name, OpenMode::Read);
            file.is_ok_and(|file| file.read_at(&mut file_field, 24).is_ok())
                && format!("{:016x}", u64::from_le_bytes(file_field)) == number
        };
        Some(self.disk.list().ok()?.into_iter().filter(is_begun).collect())
    }

    /// Whether it is a run, a table of rows, or a journal file before the last two, of which the newest may be empty.
    fn is_removable(&self, name: &str) -> bool {
        let names = self.begun_files().unwrap_or_default();
        let is_later = |other: &&String| other.starts_with("journal-") && other.as_str() > name;
        name.starts_with("run-")
            || name.starts_with("rows-")
            || (name.starts_with("journal-") && names.iter().filter(is_later).count() >= 2)
    }

    /// A file, and how many of its first bits may flip.
    fn damageable(&self) -> Option<(String, u64)> {
        let length = |name: &String| self.disk.open_file(name, OpenMode::Read).ok()?.len().ok();
        let files = self.begun_files()?;
        let newest = files.iter().filter(|name| name.starts_with("journal")).max().cloned();
        // Damage in the newest file, between the mark and the newest group, may lose rows in silence (D8).
        if let Some(newest) = &newest
            && let Some(bytes) =
                length(newest)?.checked_sub(LAST_GROUPS_BYTES).filter(|bytes| *bytes > 0)
            && self.random.chance(0.7)
        {
            return Some((newest.clone(), bytes * 8));
        }
        let in_use = |name: &String| {
            let kinds = ["journal", "run", "rows", "extents", "index", "checkpoint"];
            kinds.iter().any(|kind| name.starts_with(kind))
        };
        let older: Vec<_> = files
            .into_iter()
            .filter(|name| in_use(name) && Some(name) != newest.as_ref())
            .collect();
        let name = older.get(self.random.below(older.len().max(1) as u64) as usize)?;
        Some((name.clone(), length(name)? * 8))
    }

    pub(crate) fn fill(&mut self, full: bool) {
        let Ok(space) = self.disk.space() else { return };
        let used = space.total - space.free.min(space.total);
        let capacity = self.random.below(16 << 10);
        self.disk.set_capacity(if full { used + capacity } else { CAPACITY_BYTES });
    }

    pub(crate) fn break_disk(&mut self, world: &World) {
        if self.random.chance(0.5) {
            let steps = self.random.below(12) as i64;
            world.history.note(format!("{} ends after {steps} durable steps", self.config.id));
            return self.crash.left.store(steps, Ordering::Relaxed);
        }
        if self.random.chance(0.3) {
            return self.refuse_files(world);
        }
        let faults = [Fault::Write, Fault::WriteFull, Fault::Sync, Fault::SyncDir, Fault::Names];
        let fault = faults[self.random.below(faults.len() as u64) as usize];
        let after = self.random.below(10);
        world.history.note(format!(
            "{} of {} fails after {after} calls",
            format_args!("{fault:?}"),
            self.config.id
        ));
        self.faults.plan(fault, after);
    }

    /// For a while no file can be opened, as in a process that has too many open.
    fn refuse_files(&self, world: &World) {
        let for_ms = [50, 3_000, 30_000][self.random.below(3) as usize];
        world.history.note(format!("{} opens no file for {for_ms} ms", self.config.id));
        world.history.saw(Seen::NoDescriptors);
        let faults = self.faults.clone();
        faults.set_probability(Fault::Open, 1.0);
        world.ether.spawn("descriptors", async move {
            tokio::time::sleep(Duration::from_millis(for_ms)).await;
            faults.set_probability(Fault::Open, 0.0);
        });
    }

    /// The disk fails no more, and is quick after the next start. True if that start is still to come.
    pub(crate) fn mend(&mut self) -> bool {
        let was_slow = std::mem::take(&mut self.slow_us) > 0;
        self.faults.clear();
        self.crash.left.store(-1, Ordering::Relaxed);
        was_slow
    }
}

/// The bytes of every file, unsynced ones included.
fn contents(disk: &MemoryDisk) -> BTreeMap<String, Vec<u8>> {
    let names = disk.list().unwrap_or_default();
    let content = |name: &String| {
        let file = disk.open_file(name, OpenMode::Read).ok()?;
        let mut bytes = vec![0; file.len().ok()? as usize];
        let read = file.read_at(&mut bytes, 0).ok()?;
        bytes.truncate(read);
        Some(bytes)
    };
    names.into_iter().filter_map(|name| Some((name.clone(), content(&name)?))).collect()
}

/// Ends a bookie after so many durable steps; never if the number is negative.
#[derive(Debug)]
struct Countdown {
    left: AtomicI64,
    history: History,
}

impl CrashHook for Countdown {
    fn reached(&self, point: CrashPoint) -> io::Result<()> {
        let left = self.left.load(Ordering::Relaxed);
        if left < 0 {
            return Ok(());
        }
        self.left.store(left - 1, Ordering::Relaxed);
        if left > 0 {
            return Ok(());
        }
        self.history.saw(Seen::CrashPoint);
        self.history.note(format!("a bookie ends at {point:?}"));
        Err(io::Error::other("ended by the plan"))
    }
}
