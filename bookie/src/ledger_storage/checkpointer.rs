//! Writes checkpoints, removes the ones that they supersede, and releases files (D5).
//!
//! ```text
//! freeze the rows of full files -> rows-<file> each, one table of extents -> checkpoint file -> install -> remove old -> release
//! ```
//! The mark is at the end of a file, so replay covers at most what was written since. A checkpoint that runs out of space or file
//! descriptors is dropped and retried later (D10). Any other failure stops the bookie (D3).

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use geminga_proto::ids::LedgerId;
use geminga_runtime::disk::{BLOCK_BYTES, is_refusal};
use tokio::time::Instant;

use super::{
    index,
    interleaving::Interleaving,
    live::find_dead,
    table_io::{small_tables, write_counting, write_entry_rows, write_extents},
};
use crate::{
    fencing::{DiskLevel, FileRows, FrozenRows},
    journal::format::Kind,
    state::{BookieState, Core, ExtentTables, Indexes, Kept, Move},
    storage_files::{
        checkpoint::{self, BY_FILE, Checkpoint, FileInfo, INDEXED},
        rows::{EntryRow, Extent, Extents},
        table::{Source, Table, TableRow},
    },
    unconfirmed,
};

/// The pause between attempts to release files while disk space is low.
const INTERVAL_WHEN_SHORT: Duration = Duration::from_secs(1);
/// A checkpoint is written when the journal has grown by this multiple of the checkpoint's size, which is 40 MB for a million
/// ledgers.
pub(crate) const JOURNAL_PER_CHECKPOINT: u64 = 8;
/// The number of ledgers or files that are copied per lock acquisition.
const PER_LOCK: usize = 1_000;

/// Runs until cancelled: a checkpoint after a file roll, at the row limit, and at the interval if anything changed.
pub(crate) async fn run(shared: Arc<BookieState>) -> io::Result<()> {
    let cancelled = shared.tasks.token();
    let mut next = Instant::now() + shared.config.checkpoint_interval;
    loop {
        tokio::select! {
            biased;
            () = cancelled.cancelled() => return Ok(()),
            () = shared.checkpoint_wake.notified() => if !is_due(&shared) { continue },
            () = tokio::time::sleep_until(next) => {}
        }
        run_once(&shared).await?;
        next = Instant::now() + pause(&shared);
    }
}

/// Whether the journal has grown enough, relative to the size of a checkpoint, to write another one.
fn is_due(shared: &BookieState) -> bool {
    let core = shared.core();
    let newest = &core.kept.0;
    let files = core.sealed.file.saturating_sub(newest.mark_file);
    newest.format == INDEXED
        || !core.moves.is_empty()
        || core.rewrite
        || newest.doubts != core.ledgers.doubts()
        || core.disk_level != DiskLevel::Writable
        || core.ledgers.memory_rows() >= shared.config.checkpoint_rows_max
        || files * shared.config.journal_file_bytes >= JOURNAL_PER_CHECKPOINT * newest.bytes
}

/// The pause before the next checkpoint. It is short while disk space is low (D10), because nothing signals that a postponed count
/// has found dead files, or that a reader has closed one. An attempt writes nothing if nothing changed.
fn pause(shared: &BookieState) -> Duration {
    if shared.core().disk_level != DiskLevel::Writable {
        shared.config.checkpoint_interval.min(INTERVAL_WHEN_SHORT)
    } else {
        shared.config.checkpoint_interval
    }
}

/// One checkpoint, if anything changed since the last one. False if the disk refused it; an error has ended the bookie (D3).
pub(crate) async fn run_once(shared: &Arc<BookieState>) -> io::Result<bool> {
    let _one_at_a_time = shared.checkpointing.lock().await;
    // The bookie ends before the next checkpoint can begin.
    attempt(shared).await.inspect_err(|error| shared.fail(&format!("checkpoint: {error}")))
}

async fn attempt(shared: &Arc<BookieState>) -> io::Result<bool> {
    let by_file = shared.keeps_rows_by_file();
    // The rows in index files must end at a journal file boundary.
    if by_file && is_last_of_first_format(shared) && !shared.seal().await {
        return Ok(false);
    }
    let counted = shared.run(&shared.maintenance_io, find_dead);
    if let Err(error) = counted.await {
        if !goes_on_later(&error) {
            return Err(error);
        }
        tracing::warn!(bookie_id = shared.config.id, %error, "live bytes cannot be counted now");
    }
    let Some(draft) = begin(shared, by_file) else {
        tidy_up(shared).await?;
        return Ok(true);
    };
    let work = shared.run(&shared.maintenance_io, move |shared| write(shared, draft));
    match work.await {
        Ok(written) => {
            install(shared, written);
            shared.metrics.checkpoints.inc();
            tidy_up(shared).await?;
            Ok(true)
        }
        Err(error) if is_refusal(&error) => {
            tracing::warn!(bookie_id = shared.config.id, %error, "no checkpoint can be written now");
            shared.core().ledgers.thaw_back();
            if error.kind() == io::ErrorKind::StorageFull {
                shared.run(&shared.maintenance_io, |shared| shared.files.make_space()).await?;
            }
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// The disk space for the two checkpoints after a move with this many extents, and for both copies of their table.
pub(crate) fn bytes_for_move(shared: &BookieState, extents: usize) -> u64 {
    let core = shared.core();
    let merged = small_tables(extents, &core.extents, shared.config.small_table_rows);
    let rows: u64 = core.extents[..merged].iter().map(|table| table.rows).sum();
    let files = [core.kept.0.bytes, Table::<Extent>::bytes_for(rows + extents as u64)];
    files.into_iter().map(|bytes| 2 * bytes.next_multiple_of(BLOCK_BYTES as u64)).sum()
}

/// Whether this failure is worth a retry: the disk refused the operation, or damage is about to be repaired.
pub(crate) fn goes_on_later(error: &io::Error) -> bool {
    is_refusal(error) || error.kind() == io::ErrorKind::InvalidData
}

/// Whether the last checkpoint has the first format, and its newest journal file is still being written.
fn is_last_of_first_format(shared: &BookieState) -> bool {
    let core = shared.core();
    core.kept.0.format == INDEXED && core.sealed != core.last
}

/// Removes and releases old files. If the disk refuses that, it is done after the next checkpoint.
async fn tidy_up(shared: &Arc<BookieState>) -> io::Result<()> {
    match shared.run(&shared.maintenance_io, tidy).await {
        Err(error) if is_refusal(&error) => {
            tracing::warn!(bookie_id = shared.config.id, %error, "cannot remove old files; will retry");
            Ok(())
        }
        done => done,
    }
}

/// The inputs of a checkpoint.
struct Draft {
    /// The checkpoint without its ledgers and files, which are collected a few at a time.
    checkpoint: Checkpoint,
    rows: FrozenRows,
    moves: Vec<Arc<Move>>,
    doubts: u64,
}

/// Freezes the rows up to the mark. None if nothing changed and two readable checkpoints exist (D5).
fn begin(shared: &BookieState, by_file: bool) -> Option<Draft> {
    let mut core = shared.core();
    let core = &mut *core;
    let newest = &core.kept.0;
    let (format, mark) = if by_file { (BY_FILE, core.sealed) } else { (INDEXED, core.last) };
    let tables = core.extents.iter().map(|table| table.sequence);
    let changed = newest.mark != mark.number
        || core.kept.1.is_none()
        || newest.format != format
        || !core.moves.is_empty()
        || newest.doubts != core.ledgers.doubts()
        || !tables.eq(newest.extents.iter().copied())
        || std::mem::take(&mut core.rewrite);
    if core.ended || !changed && !awaits_release(core) {
        return None;
    }
    let (tombstones, moved_away) = core.ledgers.dropped();
    let checkpoint = Checkpoint {
        format,
        sequence: core.sequence_max + 1,
        mark,
        limbo: core.ledgers.limbo(),
        tombstones: tombstones.clone(),
        moved_away: moved_away.clone(),
        next_file: shared.files.next(),
        damaged: core.ledgers.all_damaged().clone(),
        ..Checkpoint::default()
    };
    let rows = core.ledgers.freeze(if by_file { mark.file } else { u64::MAX });
    Some(Draft { checkpoint, rows, moves: core.moves.clone(), doubts: core.ledgers.doubts() })
}

/// Whether a dead file is only waiting for the older kept checkpoint to record it as dead (D5(b)). If so, even an idle bookie
/// writes one more checkpoint.
fn awaits_release(core: &Core) -> bool {
    let known = core.kept.1.as_ref().map_or(0, |older| older.sequence);
    core.files.values().any(|info| info.dead && info.dead_at.is_none_or(|at| at > known))
}

/// A checkpoint that is durable on disk.
struct Written {
    checkpoint: Checkpoint,
    bytes: u64,
    indexes: Indexes,
    extents: ExtentTables,
    /// Files whose own row tables this checkpoint is the first to refer to, each with whether it is interleaved.
    with_rows: BTreeMap<u64, bool>,
    /// Files that it is the first to record as dead.
    dead: Vec<u64>,
    moves: Vec<Arc<Move>>,
    doubts: u64,
    /// Bytes whose rows this checkpoint is the first to include, by ledger and by file.
    stored: BTreeMap<LedgerId, u64>,
    live: BTreeMap<u64, u64>,
}

/// Writes the tables and the checkpoint. Blocking.
fn write(shared: &BookieState, draft: Draft) -> io::Result<Written> {
    let Draft { mut checkpoint, rows, moves, doubts } = draft;
    unconfirmed::save(shared)?;
    let (mut stored, mut live) = (BTreeMap::new(), BTreeMap::new());
    for (file, rows) in &rows {
        for ((ledger, _), row) in rows.rows() {
            *stored.entry(ledger).or_default() += u64::from(row.length);
            *live.entry(*file).or_default() += u64::from(row.length);
        }
    }
    let (mut indexes, tables) = {
        let core = shared.core();
        (Arc::clone(&core.indexes), Arc::clone(&core.extents))
    };
    let (mut with_rows, mut extents, mut merged) = (BTreeMap::new(), None, 0);
    if checkpoint.format == BY_FILE {
        let mut found = Extents::default();
        for (file, rows) in &rows {
            if write_rows(shared, *file, rows, &mut found)? {
                let mut spans = Interleaving::new(shared.config.short_bytes);
                rows.rows().for_each(|(key, row)| spans.add(key.0, &row));
                with_rows.insert(*file, spans.is_interleaved());
            }
        }
        found.0.extend(moves.iter().flat_map(|moved| &moved.extents));
        found.0.sort_by_key(TableRow::key);
        if !found.0.is_empty() {
            merged = small_tables(found.0.len(), &tables, shared.config.small_table_rows);
            let runs = moves.iter().flat_map(|moved| moved.runs.iter().map(|run| run.0)).collect();
            let write = |old: &[Arc<Table<Extent>>]| {
                let new = found.0.iter().map(|extent| Ok(*extent));
                let mut sources: Vec<Source<'_, Extent>> = vec![Box::new(new)];
                for table in old {
                    sources.push(Box::new(table.iter()));
                }
                write_extents(&shared.disk, &shared.crash, shared.next_table(), |writer| {
                    write_counting(shared, sources, &runs, writer)
                })
            };
            let mut written = write(&tables[..merged]);
            if written.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData) {
                merged = 0; // a damaged table is rebuilt separately
                written = write(&[]);
            }
            extents = Some(Arc::new(written?));
        }
    } else {
        indexes = index::write(shared, checkpoint.sequence, &rows, &indexes)?;
    }
    drop(rows);
    let dead = collect(shared, &mut checkpoint, &with_rows, &moves);
    for ledger in &mut checkpoint.ledgers {
        ledger.bytes += stored.get(&ledger.ledger).copied().unwrap_or(0);
    }
    if checkpoint.files.iter().all(|(_, info)| info.dead || info.ledgers.runs().is_empty()) {
        indexes = Arc::default(); // all journal files have rows of their own, or were copied to runs
    }
    checkpoint.indexes = indexes.iter().map(|index| index.sequence).collect();
    let extents: ExtentTables =
        Arc::new(extents.into_iter().chain(tables[merged..].iter().cloned()).collect());
    checkpoint.extents = extents.iter().map(|table| table.sequence).collect();
    let bytes = checkpoint::write(&shared.disk, &shared.crash, &checkpoint)?;
    Ok(Written {
        checkpoint,
        bytes,
        indexes,
        extents,
        with_rows,
        dead,
        moves,
        doubts,
        stored,
        live,
    })
}

/// Adds ledgers and files, a few at a time. State that is newer than the mark is harmless, since replay repeats it. Returns the
/// files that are marked dead for the first time.
fn collect(
    shared: &BookieState,
    checkpoint: &mut Checkpoint,
    with_rows: &BTreeMap<u64, bool>,
    moves: &[Arc<Move>],
) -> Vec<u64> {
    loop {
        let after = checkpoint.ledgers.last().map(|last| last.ledger);
        let next = shared.core().ledgers.summaries(after, PER_LOCK);
        let more = next.len() == PER_LOCK;
        checkpoint.ledgers.extend(next);
        if !more {
            break;
        }
    }
    let mut from = 0;
    loop {
        let core = shared.core();
        let next: Vec<_> =
            core.files.range(from..).take(PER_LOCK).map(|(n, info)| (*n, info.clone())).collect();
        drop(core);
        let more = next.len() == PER_LOCK;
        from = next.last().map_or(0, |last| last.0 + 1);
        checkpoint.files.extend(next);
        if !more {
            break;
        }
    }
    checkpoint.files.extend(moves.iter().flat_map(|moved| moved.runs.iter().cloned()));
    checkpoint.files.sort_by_key(|(number, _)| *number);
    let sources: BTreeSet<u64> =
        moves.iter().flat_map(|moved| moved.sources.iter().copied()).collect();
    let mut dead = Vec::new();
    for (number, info) in &mut checkpoint.files {
        if let Some(&is_interleaved) = with_rows.get(number) {
            (info.has_rows, info.joined) = (true, !is_interleaved);
        }
        info.dead |= sources.contains(number);
        if info.dead && info.dead_at.is_none() {
            info.dead_at = Some(checkpoint.sequence);
            dead.push(*number);
        }
    }
    dead
}

/// Writes the live rows of a file, and adds their extents. Returns false if there are none.
pub(crate) fn write_rows(
    shared: &BookieState,
    file: u64,
    rows: &FileRows,
    extents: &mut Extents,
) -> io::Result<bool> {
    let mut counting = Vec::with_capacity(rows.count());
    let mut ledger = None;
    for (key, row) in rows.rows() {
        if ledger.is_none_or(|(known, _)| known != key.0) {
            ledger = Some((key.0, shared.core().ledgers.validity(key.0)));
        }
        if ledger.is_some_and(|(_, validity)| validity.admits(&row)) {
            counting.push(EntryRow::new(key, &row));
        }
    }
    if counting.is_empty() {
        return Ok(false);
    }
    write_entry_rows(shared, file, &counting)?;
    counting.iter().for_each(|row| extents.add(file, row));
    Ok(true)
}

fn install(shared: &BookieState, written: Written) {
    let Written { checkpoint, bytes, indexes, extents, with_rows, dead, moves, .. } = written;
    for part in written.stored.into_iter().collect::<Vec<_>>().chunks(PER_LOCK) {
        let mut core = shared.core();
        part.iter().for_each(|(ledger, bytes)| core.ledgers.note_stored(*ledger, *bytes));
    }
    let mut core = shared.core();
    core.indexes = indexes;
    core.extents = extents;
    for moved in &moves {
        core.files.extend(moved.runs.iter().cloned());
    }
    for (&number, &is_interleaved) in &with_rows {
        if let Some(info) = core.files.get_mut(&number) {
            (info.has_rows, info.joined) = (true, !is_interleaved);
            info.live = written.live.get(&number).copied().unwrap_or(0); // until they are counted
        }
    }
    for number in dead {
        if let Some(info) = core.files.get_mut(&number) {
            (info.dead, info.dead_at) = (true, Some(checkpoint.sequence));
        }
    }
    core.moves.retain(|moved| !moves.iter().any(|done| Arc::ptr_eq(moved, done)));
    core.sequence_max = checkpoint.sequence;
    let kept = Kept { doubts: written.doubts, ..Kept::new(&checkpoint, bytes) };
    let older = std::mem::replace(&mut core.kept.0, kept);
    core.kept.1 = Some(older);
    let frozen = core.ledgers.thaw_into_index();
    drop(core);
    drop((frozen, checkpoint)); // many rows: do not free them while adds wait for the lock
    for (number, is_interleaved) in with_rows {
        if is_interleaved && shared.recent.lock().holds(number) {
            shared.sort_wake.notify_one();
        } else {
            shared.uncache(number);
        }
    }
}

/// Whether neither kept checkpoint needs this file any more: it is dead, precedes both marks, and the older checkpoint records it
/// as dead (D5(b)).
fn is_releasable(info: &FileInfo, newest: &Kept, older: &Kept) -> bool {
    info.dead_at.is_some_and(|at| at <= older.sequence)
        && (info.kind == Kind::Run || info.last <= older.mark.min(newest.mark))
}

/// Removes what neither kept checkpoint names, then releases the files that are no longer needed and that no reader holds. The file
/// with the newest group is never released (D5(b)). Blocking.
fn tidy(shared: &BookieState) -> io::Result<()> {
    let (sequences, indexes, extents, releasable) = {
        let core = shared.core();
        let (newest, older) = &core.kept;
        let Some(older) = older else { return Ok(()) };
        let indexes: Vec<u64> = newest.indexes.iter().chain(&older.indexes).copied().collect();
        let in_use = core.extents.iter().map(|table| table.sequence);
        let extents: Vec<u64> =
            newest.extents.iter().chain(&older.extents).copied().chain(in_use).collect();
        let dead = core.files.iter().filter(|(number, info)| {
            is_releasable(info, newest, older) && **number != core.last.file
        });
        let dead: Vec<u64> = dead.map(|(number, _)| *number).collect();
        (vec![newest.sequence, older.sequence], indexes, extents, dead)
    };
    checkpoint::remove_old(&shared.disk, &shared.crash, &sequences, &indexes, &extents)?;
    for number in releasable {
        // From here on, no lookup uses this file.
        let Some(info) = shared.core().files.remove(&number) else { continue };
        let released = shared.files.release(number);
        if !matches!(released, Ok(true)) {
            shared.core().files.insert(number, info);
        }
        if released? {
            tracing::debug!(bookie_id = shared.config.id, file = number, "file released");
            shared.metrics.files_released.inc();
        }
    }
    if shared.core().disk_level == DiskLevel::Writable {
        shared.files.fill_reserve()?;
    }
    Ok(())
}
