//! Background maintenance of a bookie: compaction keeps disk usage proportional to live data, and scrubbing verifies every stored
//! byte.
//!
//! ```text
//! choose.rs      chooses the files to move (pure)
//! sealing.rs     ends an interleaved journal file that is not full in time
//! moving.rs      entries of interleaved or mostly dead files -> runs, sorted by ledger
//! from_memory.rs spares a move the reads of files that are in the write cache
//! filling.rs     writes one run
//! merging.rs     tables of extents -> fewer, without the rows of files that are gone
//! former.rs      removes the files of an earlier incarnation of the directory
//! checking.rs    verifies checksums
//! ```
//! `verifying.rs` reads the entries for moves and checks, and `repairing.rs` is the task that has damage repaired.
//!
//! One task runs the other jobs one at a time. None is needed to serve requests, and a crash at any step loses only progress.

mod checking;
mod choose;
mod filling;
mod former;
mod from_memory;
mod merging;
mod moving;
pub(crate) mod repairing;
mod sealing;
mod verifying;

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};

use self::choose::{Aim, Choice};
use crate::{
    disk_guard,
    fencing::DiskLevel,
    journal::format::Kind,
    ledger_storage::{
        checkpointer::{self, goes_on_later},
        live::find_dead,
    },
    state::BookieState,
    storage_files::checkpoint::{BY_FILE, FileInfo},
    throttle::Throttle,
};

/// Files are merged only while this many tenths of the disk stay free, because a merge needs space for a second copy.
const FREE_TENTHS: u64 = 2;

/// A move takes at most this fraction of the free space below the disk's threshold. Its entries are stored twice for a while, and
/// journals and other bookies keep writing.
const HEADROOM_PART: u64 = 16;
/// Entries are sorted only while this many files still fit below the threshold.
const HEADROOM_FILES: u64 = 4;
/// A file with damaged entries is sorted this much later, since they may become readable or be copied again.
const DAMAGED_STAYS: Duration = Duration::from_secs(3_600);
/// The period over which the arrival of interleaved entries is measured.
const RECENT_SECONDS: u64 = 20;
/// A move that finds no space is tried in this many sizes, each half of the one before.
const MOVE_SIZES: u32 = 6;

/// The task's state between rounds. It may be lost with the process.
#[derive(Debug)]
pub(crate) struct Memory {
    throttle: Throttle,
    /// When the tables were last read from the disk.
    tables_checked: Instant,
    /// The numbers of dropped ledgers and of files when a move last failed to free any file.
    freed_nothing: Option<(u64, usize)>,
    /// The journal's newest group when its open file was last judged.
    judged_group: u64,
    /// Files were moved, and are released by the next checkpoint (D5(b)).
    owes_checkpoint: bool,
    /// The next move is halved this many times, because the ones before it found no space (D10).
    halvings: u32,
}

impl Memory {
    pub(crate) fn new(shared: &BookieState) -> Self {
        let throttle = Throttle::new(shared.config.maintenance_bytes_per_second);
        Self {
            throttle,
            tables_checked: Instant::now(),
            freed_nothing: None,
            judged_group: 0,
            owes_checkpoint: false,
            halvings: 0,
        }
    }
}

/// Runs until cancelled.
pub(crate) async fn run(shared: Arc<BookieState>) -> io::Result<()> {
    let cancelled = shared.tasks.token();
    let mut memory = Memory::new(&shared);
    let pause = || timeout(shared.config.maintenance_interval, shared.sort_wake.notified());
    while cancelled.run_until_cancelled(pause()).await.is_some() {
        turn(&shared, &mut memory).await?;
    }
    Ok(())
}

/// Runs one round of maintenance. Work that the disk refuses is retried in a later round.
pub(crate) async fn turn(shared: &Arc<BookieState>, memory: &mut Memory) -> io::Result<()> {
    match work(shared, memory).await {
        Err(error) if goes_on_later(&error) => {
            tracing::warn!(bookie_id = shared.config.id, %error, "maintenance was interrupted; will retry");
            Ok(())
        }
        done => done,
    }
}

async fn work(shared: &Arc<BookieState>, memory: &mut Memory) -> io::Result<()> {
    if !shared.keeps_rows_by_file() || shared.core().kept.0.format != BY_FILE {
        return Ok(()); // until every node can read the new format (U2)
    }
    if std::mem::take(&mut memory.owes_checkpoint) {
        checkpointer::run_once(shared).await?;
    }
    // A busy bookie always has something to sort, so each job gets a step between two moves.
    loop {
        merging::remake(shared).await?;
        let headroom = disk_guard::headroom(shared, &shared.core());
        if headroom >= HEADROOM_FILES * shared.config.journal_file_bytes {
            sealing::seal_if_due(shared, &mut memory.judged_group).await?;
        }
        shared.run(&shared.maintenance_io, find_dead).await?;
        if !shared.core().counted.is_known() {
            return Ok(()); // a checkpoint is counting right now
        }
        merging::merge(shared).await?;
        memory.throttle.set(bytes_per_second(shared));
        let has_moved = move_once(shared, memory).await?;
        former::remove_one(shared).await?;
        checking::check(shared, memory).await?;
        if !has_moved {
            break;
        }
    }
    // The journal gets the sorted files back before it needs another, which would have to be zeroed.
    if shared.config.sorts_from_memory() && std::mem::take(&mut memory.owes_checkpoint) {
        checkpointer::run_once(shared).await?;
    }
    Ok(())
}

/// Returns false if no move is due, or if the disk has no space for it.
async fn move_once(shared: &Arc<BookieState>, memory: &mut Memory) -> io::Result<bool> {
    let now = |shared: &BookieState| {
        let core = shared.core();
        (core.ledgers.drops(), core.files.values().filter(|info| !info.dead).count())
    };
    let may_free = memory.freed_nothing != Some(now(shared));
    let halvings = std::mem::take(&mut memory.halvings);
    let Choice { files, aim } = choose_sources(shared, may_free, halvings);
    let count = files.len();
    if count == 0 {
        return Ok(false);
    }
    let Some(runs) = moving::run(shared, files, aim, &mut memory.throttle).await? else {
        memory.halvings = (halvings + 1) % MOVE_SIZES;
        return Ok(false);
    };
    memory.owes_checkpoint = true;
    let is_space_low = shared.core().disk_level != DiskLevel::Writable;
    if is_space_low {
        checkpointer::run_once(shared).await?; // releases the sources before the next move takes space
    }
    if aim == Aim::Free && runs >= count {
        memory.freed_nothing = Some(now(shared));
    }
    Ok(true)
}

/// The I/O rate of maintenance. A move may read and write each byte, and sorting has to be faster than interleaved entries arrive.
fn bytes_per_second(shared: &BookieState) -> u64 {
    let since_ms = shared.clock.now().0.saturating_sub(RECENT_SECONDS * 1_000);
    let core = shared.core();
    if core.disk_level != DiskLevel::Writable {
        return u64::MAX;
    }
    let recent = core.files.values().filter(|info| info.sealed_ms >= since_ms && is_unsorted(info));
    let arriving = recent.map(|info| info.live).sum::<u64>() / RECENT_SECONDS;
    shared.config.maintenance_bytes_per_second.max(3 * core.written_per_second).max(6 * arriving)
}

/// Files with rows in index files count as unsorted, since only their move removes those.
fn is_unsorted(info: &FileInfo) -> bool {
    info.kind == Kind::Journal && (!info.joined || !info.ledgers.runs().is_empty())
}

/// Whether most of the file is about to be deleted.
fn goes_soon(info: &FileInfo) -> bool {
    2 * info.leaving > info.live
}

/// Chooses the files to move, with their statistics. None while an earlier move waits for its checkpoint.
fn choose_sources(shared: &BookieState, may_free: bool, halvings: u32) -> Choice {
    let now = shared.clock.now().0;
    let config = &shared.config;
    let in_memory = from_memory::due_files(shared);
    let mut core = shared.core();
    for info in core.files.values_mut() {
        // A clock that was ahead must not hold up what is due.
        info.sealed_ms = info.sealed_ms.min(now);
        info.checked_ms = info.checked_ms.min(now);
    }
    if !core.moves.is_empty() {
        return Choice::default();
    }
    let damaged: BTreeSet<u64> = core.ledgers.all_damaged().values().map(|row| row.file).collect();
    let (mut files, mut others, mut unsorted_bytes) = (Vec::new(), 0, 0u64);
    for (&number, info) in &core.files {
        if info.dead {
            continue; // it only waits for its release
        }
        let settled = number != core.last.file
            && (info.has_rows || !info.ledgers.runs().is_empty())
            && core.ledgers.rows_in(number) == 0;
        let since = |ms: u64| Duration::from_millis(now.saturating_sub(ms));
        let is_missed = core.findings.has(number)
            && !shared.files.has(number)
            && since(info.sealed_ms) < DAMAGED_STAYS;
        if !settled || is_missed || core.findings.is_unreadable(number) {
            others += 1;
            continue;
        }
        let is_damaged = damaged.contains(&number) || core.findings.has(number);
        let filled = if is_damaged {
            since(info.sealed_ms).saturating_sub(DAMAGED_STAYS)
        } else {
            since(info.begun_ms.unwrap_or(u64::MAX).min(info.sealed_ms))
        };
        // Data that is about to be deleted anyway is not rewritten.
        let goes = goes_soon(info);
        let age = if goes { Duration::ZERO } else { filled };
        // Rows that are in index files are not counted.
        let live = if info.has_rows { info.live } else { config.journal_file_bytes };
        let is_short = match info.kind {
            Kind::Journal => is_unsorted(info),
            Kind::Run => {
                !goes && !info.joined && info.live < info.ledgers_live * config.short_bytes
            }
        };
        unsorted_bytes += if is_unsorted(info) && !goes { info.live } else { 0 };
        files.push(choose::File {
            number,
            kind: info.kind,
            age,
            live,
            is_short,
            is_counted: info.has_rows,
            stays: goes || is_damaged,
            is_in_memory: in_memory.contains(&number),
        });
    }
    shared.metrics.unsorted_bytes.set(unsorted_bytes as i64);
    let headroom = disk_guard::headroom(shared, &core);
    let (free, total) = core.space;
    let disk_level = (free + shared.files.free_bytes()).saturating_sub(total / 10 * FREE_TENTHS);
    let move_bytes = match core.disk_level {
        DiskLevel::Writable => {
            (headroom / HEADROOM_PART).max(config.journal_file_bytes).min(config.move_bytes)
        }
        DiskLevel::RecoveryOnly | DiskLevel::Full => config.journal_file_bytes,
    };
    let limits = choose::Limits {
        move_after: config.move_after,
        move_bytes: move_bytes >> halvings,
        may_sort: headroom >= HEADROOM_FILES * config.journal_file_bytes,
        file_bytes: config.journal_file_bytes,
        journal_bytes: total / 10,
        space_files: disk_level / config.journal_file_bytes,
        may_free,
    };
    choose::choose(files, others, &limits)
}
