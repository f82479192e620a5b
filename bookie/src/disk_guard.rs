//! Disk space thresholds (D10): read-only at 90 %, recovery adds until 97 %, writable again below 85 %. The state is recomputed,
//! never persisted.

use std::{io, ops::RangeInclusive, sync::Arc, time::Duration};

use geminga_ledger::bookie_rpc::AddAnswer;
use geminga_runtime::disk::{Space, is_refusal};
use tokio::time::sleep;

use crate::{
    config::DiskLimits,
    fencing::DiskLevel,
    journal::queue::Item,
    state::{BookieState, Core, answer_add},
};

/// The thresholds with their hysteresis. Pure.
///
/// A write may run out of space although the file system reports free space, because of a quota or a process limit. Writes are then
/// retried after a pause, which grows for as long as they are refused.
#[derive(Debug)]
pub struct DiskGuard {
    limits: DiskLimits,
    read_only: bool,
    /// The number of measurements to wait before writes are tried again.
    pause: u32,
    /// The number of writes refused despite free space, and of measurements since the last refusal.
    refusals: u32,
    since: u32,
    /// Bytes that the journal wrote recently. Writes older than [`SPARE_FOR`] decay.
    written: f64,
    measured: u32,
}

/// Enough free files are kept for this much time of journal writes, because overwriting blocks takes half as long as allocating new
/// ones.
const SPARE_FOR: Duration = Duration::from_secs(600);
const SPARE_FILES: RangeInclusive<u64> = 2..=64;
/// Free files take at most this share of the disk.
const SPARE_SHARE_MAX: u64 = 20;
/// Measurements between two removals of a free file. Freeing many blocks at once delays the journal's writes.
const REMOVE_EVERY: u32 = 5;
/// The longest pause, in measurements.
const PAUSE_MAX: u32 = 32;

impl DiskGuard {
    /// Creates a guard. The disk counts as writable until it is first measured.
    #[must_use]
    pub fn new(limits: DiskLimits) -> Self {
        Self {
            limits,
            read_only: false,
            pause: 0,
            refusals: 0,
            since: u32::MAX,
            written: 0.0,
            measured: 0,
        }
    }

    /// Evaluates a measurement. `own_free` is the size of the files kept for reuse, and `ran_full` is true if a write ran out of
    /// space.
    pub fn measure(&mut self, space: Space, own_free: u64, ran_full: bool) -> DiskLevel {
        let used = used(space, own_free);
        self.since = self.since.saturating_add(1);
        if ran_full && used < self.limits.read_only_at {
            self.refusals = if self.since > 2 * PAUSE_MAX { 0 } else { self.refusals + 1 };
            (self.pause, self.since) = ((1 << self.refusals.min(5)).min(PAUSE_MAX), 0);
        }
        if used >= self.limits.read_only_at || ran_full {
            self.read_only = true;
        } else if self.pause > 1 {
            self.pause -= 1;
        } else if used < self.limits.writable_below {
            self.read_only = false;
        }
        match (self.read_only, used >= self.limits.recovery_stops_at) {
            (true, true) => DiskLevel::Full,
            (true, false) => DiskLevel::RecoveryOnly,
            (false, _) => DiskLevel::Writable,
        }
    }

    /// The number of free files of this size worth keeping, given the bytes written since the last measurement.
    fn spare_files(&mut self, written: u64, space: Space, file_bytes: u64) -> usize {
        let fades = self.limits.check_interval.as_secs_f64() / SPARE_FOR.as_secs_f64();
        self.written = self.written * (1.0 - fades.min(1.0)) + written as f64;
        let disk_level = space.total / SPARE_SHARE_MAX / file_bytes;
        let most = if self.read_only { 0 } else { disk_level.min(*SPARE_FILES.end()) };
        let files = (self.written as u64 / file_bytes).min(most).max(*SPARE_FILES.start());
        usize::try_from(files).unwrap_or(usize::MAX)
    }

    /// Whether a free file may be removed now.
    fn removes(&mut self) -> bool {
        self.measured = self.measured.wrapping_add(1);
        self.measured.is_multiple_of(REMOVE_EVERY)
    }
}

/// The share of the file system in use, 0.0 to 1.0.
fn used(space: Space, own_free: u64) -> f64 {
    if space.total == 0 {
        return 1.0;
    }
    1.0 - (space.free.saturating_add(own_free).min(space.total)) as f64 / space.total as f64
}

/// Measures once, and sets which adds are accepted.
pub(crate) async fn check(shared: &Arc<BookieState>, guard: &mut DiskGuard) -> io::Result<()> {
    let space = shared.run(&shared.read_io, |shared| shared.disk.space()).await?;
    let own_free = shared.files.free_bytes();
    let changed = {
        let mut core = shared.core();
        let ran_full = std::mem::take(&mut core.ran_full);
        let disk_level = guard.measure(space, own_free, ran_full);
        let changed = disk_level != core.disk_level;
        set_disk_level(shared, &mut core, disk_level);
        core.space = (space.free, space.total);
        core.unseen_bytes = 0;
        core.written_per_second = (guard.written / SPARE_FOR.as_secs_f64()) as u64;
        let written = std::mem::take(&mut core.written_bytes);
        let config = &shared.config;
        let spare = guard.spare_files(written, space, config.journal_file_bytes);
        shared.files.set_free_max(spare.min(config.free_files_max));
        changed.then_some(disk_level)
    };
    shared.metrics.disk_used.set((used(space, own_free) * 1000.0) as i64);
    if let Some(disk_level) = changed {
        tell(shared, disk_level, space);
    }
    Ok(())
}

/// Plain adds that are queued when the threshold is reached are refused like later ones, because the queue may hold more than the
/// last tenth of a small disk.
fn set_disk_level(shared: &BookieState, core: &mut Core, disk_level: DiskLevel) {
    let before = std::mem::replace(&mut core.disk_level, disk_level);
    if before != DiskLevel::Writable || disk_level == DiskLevel::Writable {
        return;
    }
    let waiting: Vec<Item> = std::iter::from_fn(|| core.queue.pop()).collect();
    for item in waiting {
        match item {
            Item::Add { entry, urgent: false, ticket, answer, .. } => {
                core.ledgers.withdraw(entry.ledger, entry.id, ticket);
                answer_add(shared, answer, AddAnswer::ReadOnly);
            }
            item => core.queue.push(item),
        }
    }
}

/// The bytes that can still be written before plain adds are refused, as last measured.
pub(crate) fn headroom(shared: &BookieState, core: &Core) -> u64 {
    let (free, total) = core.space;
    let used = used(Space { total, free }, shared.files.free_bytes());
    match core.disk_level {
        DiskLevel::Writable => {
            ((shared.config.disk.read_only_at - used).max(0.0) * total as f64) as u64
        }
        DiskLevel::RecoveryOnly | DiskLevel::Full => 0,
    }
}

/// Reports in the log and in the registration which adds are now accepted.
fn tell(shared: &BookieState, disk_level: DiskLevel, Space { free, total }: Space) {
    tracing::warn!(
        bookie_id = shared.config.id,
        disk = shared.disk_number,
        ?disk_level,
        free,
        total,
        "disk space state changed"
    );
    shared.common.status_wake.notify_one();
}

/// Counts the bytes that the journal wrote. Other writers, such as other bookies, may fill the same disk. So the disk is measured
/// again as soon as an eighth of the remaining space may be used, since a fast disk fills before the next regular measurement
/// (D10). Blocking.
pub(crate) fn note_written(shared: &BookieState, bytes: u64) {
    if !is_to_be_looked_at(shared, bytes) {
        return;
    }
    let space = shared.run_here(|shared| shared.disk.space());
    let Ok(space) = space else { return }; // the next measurement will catch up
    let (used, limits) = (used(space, shared.files.free_bytes()), shared.config.disk);
    let mut core = shared.core();
    core.space = (space.free, space.total);
    core.unseen_bytes = 0;
    let disk_level = match core.disk_level {
        DiskLevel::Writable | DiskLevel::RecoveryOnly if used >= limits.recovery_stops_at => {
            DiskLevel::Full
        }
        DiskLevel::Writable if used >= limits.read_only_at => DiskLevel::RecoveryOnly,
        _ => return,
    };
    set_disk_level(shared, &mut core, disk_level);
    drop(core);
    tell(shared, disk_level, space);
}

fn is_to_be_looked_at(shared: &BookieState, bytes: u64) -> bool {
    let own_free = shared.files.free_bytes();
    let mut core = shared.core();
    core.written_bytes += bytes;
    core.unseen_bytes += bytes;
    let (free, total) = core.space;
    let limit = match core.disk_level {
        DiskLevel::Writable => shared.config.disk.read_only_at,
        DiskLevel::RecoveryOnly => shared.config.disk.recovery_stops_at,
        DiskLevel::Full => return false,
    };
    let left = (limit - used(Space { total, free }, own_free)) * total as f64;
    total > 0 && core.unseen_bytes as f64 * 8.0 > left
}

/// Measures until cancelled.
pub(crate) async fn run(shared: Arc<BookieState>, mut guard: DiskGuard) -> io::Result<()> {
    let cancelled = shared.tasks.token();
    while cancelled.run_until_cancelled(sleep(shared.config.disk.check_interval)).await.is_some() {
        check(&shared, &mut guard).await?;
        if guard.removes() {
            let removed = shared.run(&shared.read_io, |shared| shared.files.remove_one()).await;
            removed.or_else(|error| if is_refusal(&error) { Ok(()) } else { Err(error) })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_files_are_kept_for_what_is_written_in_ten_minutes() {
        let mut guard = DiskGuard::new(DiskLimits::default());
        let (file, space) = (64 << 20, Space { total: 1 << 40, free: 1 << 39 });
        assert_eq!(guard.spare_files(0, space, file), 2, "a quiet bookie");
        let files = (0..60).map(|_| guard.spare_files(32 << 20, space, file)).max();
        assert!(
            files.is_some_and(|files| (25..=30).contains(&files)),
            "a minute at 32 MB/s: {files:?}"
        );
        let small = Space { total: 1 << 30, free: 1 << 29 };
        assert_eq!(guard.spare_files(1 << 30, small, file), 2, "a small disk");
        let quiet = (0..3_600).map(|_| guard.spare_files(0, space, file)).last();
        assert_eq!(quiet, Some(2), "an hour later");
    }

    #[test]
    fn a_full_disk_takes_adds_again_only_below_85_percent() {
        let mut guard = DiskGuard::new(DiskLimits::default());
        let mut at = |free, full| guard.measure(Space { total: 1000, free }, 0, full);
        assert_eq!(at(500, false), DiskLevel::Writable);
        assert_eq!(at(101, false), DiskLevel::Writable);
        assert_eq!(at(100, false), DiskLevel::RecoveryOnly);
        assert_eq!(at(140, false), DiskLevel::RecoveryOnly);
        assert_eq!(at(30, false), DiskLevel::Full);
        assert_eq!(at(31, false), DiskLevel::RecoveryOnly);
        assert_eq!(at(151, false), DiskLevel::Writable);
        assert_eq!(at(140, true), DiskLevel::RecoveryOnly);
    }

    /// Like the quota of a user, which the file system does not report.
    #[test]
    fn a_disk_that_refuses_writes_despite_free_space_is_retried_less_and_less_often() {
        let mut guard = DiskGuard::new(DiskLimits::default());
        let space = Space { total: 1000, free: 500 };
        let mut tries = Vec::new();
        let mut ran_full = true;
        for second in 0..300 {
            let disk_level = guard.measure(space, 0, ran_full);
            ran_full = disk_level == DiskLevel::Writable; // the next write meets the quota again
            if ran_full {
                tries.push(second);
            }
        }
        let pauses: Vec<u32> = tries.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert!(pauses.is_sorted() && pauses.len() < 16, "{pauses:?}");
        assert_eq!(pauses.last(), Some(&(PAUSE_MAX + 1)));
        assert_eq!(guard.measure(space, 0, true), DiskLevel::RecoveryOnly);
        let again = (0..=PAUSE_MAX).any(|_| guard.measure(space, 0, false) == DiskLevel::Writable);
        assert!(again, "the disk has free space again");
    }

    #[test]
    fn files_kept_for_reuse_count_as_free() {
        let mut guard = DiskGuard::new(DiskLimits::default());
        assert_eq!(guard.measure(Space { total: 1000, free: 50 }, 200, false), DiskLevel::Writable);
    }
}
