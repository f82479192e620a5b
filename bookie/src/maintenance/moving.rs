//! Compaction: moves the live entries of files to runs, sorted by ledger. A reader that is far behind then reads one file
//! after another.
//!
//! ```text
//! files -> live rows -> entries -> sorted -> runs with their rows -> a checkpoint names them -> files released
//! ```
//! The old files are kept until two checkpoints refer to the runs (D5(b)).

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::is_refusal;

use super::{
    choose::Aim,
    filling::fill,
    from_memory,
    verifying::{Moving, Read, read_all},
};
use crate::{
    damage::{self, Damage},
    fencing::Row,
    journal::format::Kind,
    ledger_storage::{
        checkpointer::{self, goes_on_later},
        look_up::{rows_of, scan_rows, unreadable},
    },
    state::{BookieState, Move},
    storage_files::{
        checkpoint::FileInfo,
        files::Purpose,
        rows::{EntryRow, Extents},
        table::{RowKey, Table, TableRow},
    },
    throttle::Throttle,
};

/// Moves the live entries of these files, in parts that fit into memory. Returns the number of runs, or none if the disk has no
/// space for them or for the checkpoint.
///
/// # Errors
/// A refusal of another kind, after which nothing has changed; or a failed write, which stops the bookie (D3).
pub(super) async fn run(
    shared: &Arc<BookieState>,
    sources: Vec<u64>,
    aim: Aim,
    throttle: &mut Throttle,
) -> io::Result<Option<usize>> {
    let mut moved = Move { sources, ..Move::default() };
    let mut lost = Vec::new();
    if let Err(error) = copy(shared, &mut moved, &mut lost, aim, throttle).await {
        if goes_on_later(&error) {
            discard(shared, moved.runs).await?;
        }
        let is_full = error.kind() == io::ErrorKind::StorageFull;
        return if is_full { Ok(None) } else { Err(error) };
    }
    let bytes: u64 = moved.runs.iter().map(|(_, info)| info.live).sum();
    shared.metrics.moved_bytes.inc_by(bytes);
    tracing::debug!(
        bookie_id = shared.config.id,
        bytes,
        files = moved.sources.len(),
        runs = moved.runs.len(),
        "entries moved to runs"
    );
    let runs = moved.runs.len();
    hand_over(shared, moved, &lost);
    Ok(checkpointer::run_once(shared).await?.then_some(runs))
}

/// Gives the move to the next checkpoint. The entries that it gives up are recorded in the same step, so none becomes absent (D8).
fn hand_over(shared: &BookieState, moved: Move, lost: &[(RowKey, Row)]) {
    {
        let mut core = shared.core();
        for &((ledger, entry), row) in lost {
            core.ledgers.note_damaged(ledger, entry, row);
        }
        core.moves.push(Arc::new(moved));
    }
    let ledgers: BTreeSet<LedgerId> = lost.iter().map(|((ledger, _), _)| *ledger).collect();
    if !ledgers.is_empty() {
        damage::found(shared, Damage::Ledgers(&Vec::from_iter(ledgers)));
    }
}

/// Copies the sources' live entries to runs, part by part. `lost` receives those whose bytes are wrong or gone.
async fn copy(
    shared: &Arc<BookieState>,
    moved: &mut Move,
    lost: &mut Vec<(RowKey, Row)>,
    aim: Aim,
    throttle: &mut Throttle,
) -> io::Result<()> {
    let like = {
        let core = shared.core();
        let is_joined = |file| core.files.get(file).is_some_and(|info| info.joined);
        FileInfo {
            kind: Kind::Run,
            has_rows: true,
            copied_at: Some(core.last.file), // before any row is judged
            joined: aim == Aim::Join || moved.sources.iter().all(is_joined),
            ..FileInfo::default()
        }
    };
    let part_bytes = match aim {
        Aim::Join => shared.config.move_bytes / moved.sources.len() as u64,
        Aim::Sort | Aim::Free => u64::MAX,
    };
    let (mut entries, mut next) = (Vec::new(), Some(FIRST));
    while let Some(from) = next {
        next = read_part(shared, &moved.sources, from, part_bytes, (&mut entries, lost), throttle)
            .await?;
        let is_last = next.is_none();
        match write(shared, &mut entries, is_last, &like, Purpose::Run, moved, throttle).await {
            Err(error)
                if error.kind() == io::ErrorKind::StorageFull
                    && is_last
                    && moved.runs.is_empty() =>
            {
                let purpose = Purpose::RunFromReserve;
                write(shared, &mut entries, true, &like, purpose, moved, throttle).await?;
            }
            written => written?,
        }
    }
    // Runs that took the space of their checkpoints would stay forever, and so would their sources (D10).
    let space = shared.run(&shared.maintenance_io, |shared| shared.disk.space()).await?;
    let needed = checkpointer::bytes_for_move(shared, moved.extents.len());
    if !moved.runs.is_empty() && space.free.saturating_add(shared.files.free_bytes()) < needed {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}

/// Adds the live entries from one key on, sorted, until a file has supplied the given number of bytes. Returns the start of the
/// next part.
async fn read_part(
    shared: &Arc<BookieState>,
    sources: &[u64],
    from: RowKey,
    bytes_max: u64,
    (entries, lost): (&mut Vec<Moving>, &mut Vec<(RowKey, Row)>),
    throttle: &mut Throttle,
) -> io::Result<Option<RowKey>> {
    let (mut files, mut next): (Vec<Vec<(RowKey, Row)>>, Option<RowKey>) = (Vec::new(), None);
    for &source in sources {
        let work = move |shared: &BookieState| rows_from(shared, source, from, bytes_max);
        let Some(found) = shared.run(&shared.maintenance_io, work).await? else { continue };
        next = next.into_iter().chain(found.next).min();
        files.push(found.rows);
    }
    let (known, mut replaced, mut is_new) = (entries.len(), Vec::new(), false);
    for mut rows in files {
        rows.retain(|(key, _)| next.is_none_or(|next| *key < next));
        let file = rows.first().map(|(_, row)| row.file);
        if let Some(file) = file.filter(|file| shared.recent.lock().holds(*file)) {
            let work = move |shared: &BookieState| {
                let cached = from_memory::take(shared, file, &mut rows);
                io::Result::Ok((cached, rows))
            };
            let (cached, others) = shared.run(&shared.maintenance_io, work).await?;
            entries.extend(cached);
            rows = others;
        }
        let mut unreadable = None;
        let take = |read: Read, _| {
            if read.is_unreadable {
                unreadable = read.damaged.first().map(|(_, row)| row.file);
            }
            entries.extend(read.sound);
            replaced.extend(read.replaced);
            lost.extend(read.damaged);
            is_new |= read.is_new;
        };
        read_all(shared, rows, throttle, take).await?;
        if let Some(file) = unreadable {
            // A read error may pass, so no entry is ever given up for one (D15).
            damage::found(shared, Damage::UnreadableFile(file));
            return Err(not_now());
        }
    }
    if is_new {
        // A replicator may copy the entries again, so the files are kept for a while longer.
        let now = shared.clock.now().0;
        let mut core = shared.core();
        for source in sources {
            core.files.entry(*source).and_modify(|info| info.sealed_ms = now);
        }
        return Err(not_now());
    }
    let mut all = std::mem::take(entries);
    // On a thread of the runtime, this would delay the adds.
    let sort = move |_: &BookieState| -> io::Result<Vec<Moving>> {
        // Of two copies the one in the newer file stays.
        all[known..].sort_unstable_by(|a, b| a.key.cmp(&b.key).then(b.file.cmp(&a.file)));
        all.dedup_by_key(|entry| entry.key);
        Ok(all)
    };
    *entries = shared.run(&shared.maintenance_io, sort).await?;
    // A replacement that moves too must have been read itself.
    let is_there = |key: &RowKey| entries.binary_search_by_key(key, |entry| entry.key).is_ok();
    if replaced.iter().any(|(key, file)| sources.contains(file) && !is_there(key)) {
        return Err(not_now());
    }
    Ok(next)
}

fn not_now() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "entries cannot be read now")
}

/// The live rows of a file, ordered by position. None if the file was released.
pub(super) fn counting_rows(
    shared: &BookieState,
    file: u64,
) -> io::Result<Option<Vec<(RowKey, Row)>>> {
    Ok(rows_from(shared, file, FIRST, u64::MAX)?.map(|found| found.rows))
}

/// The lowest possible row key.
const FIRST: RowKey = (LedgerId(0), EntryId(0));

/// Live rows of one file, and the next key if there are more.
struct Found {
    rows: Vec<(RowKey, Row)>,
    next: Option<RowKey>,
}

/// The live rows of a file from one key on, until their entries reach the given number of bytes.
fn rows_from(
    shared: &BookieState,
    file: u64,
    from: RowKey,
    bytes_max: u64,
) -> io::Result<Option<Found>> {
    let Some(info) = shared.core().files.get(&file).cloned() else { return Ok(None) };
    let (mut rows, mut next) = (Vec::new(), None);
    if info.has_rows {
        let some = |table: &Table<EntryRow>| {
            let (mut rows, mut bytes) = (Vec::new(), 0);
            for row in table.iter_from(from) {
                let row = row?;
                if bytes >= bytes_max {
                    return Ok((rows, Some(row.key())));
                }
                bytes += u64::from(row.length);
                rows.push(row);
            }
            Ok((rows, None))
        };
        let Some(found) = rows_of(shared, file, some)? else { return Ok(None) };
        (rows, next) = found;
    }
    if !info.ledgers.runs().is_empty() {
        rows.extend(indexed_rows(shared, file, &info)?);
        rows.sort_by_key(|row| (row.ledger, row.entry));
        rows.dedup_by_key(|row| (row.ledger, row.entry));
    }
    let mut known = None;
    let mut counting = Vec::with_capacity(rows.len());
    for row in rows {
        if known.is_none_or(|(ledger, _)| ledger != row.ledger) {
            let validity = shared.core().ledgers.validity(row.ledger);
            known = Some((row.ledger, Some(validity).filter(|v| v.reaches(file, info.copied_at))));
        }
        let place = row.within(file);
        if known.and_then(|known| known.1).is_some_and(|validity| validity.admits(&place)) {
            counting.push(((row.ledger, row.entry), place));
        }
    }
    counting.sort_by_key(|(_, row)| row.position);
    Ok(Some(Found { rows: counting, next }))
}

/// The rows of this journal file in index files of the first format. An intact file shows which ranges to search; for a damaged
/// file, only the index files know its contents.
fn indexed_rows(shared: &BookieState, file: u64, info: &FileInfo) -> io::Result<Vec<EntryRow>> {
    let scan = scan_rows(shared, file, info)?;
    let mut ranges: BTreeMap<LedgerId, (EntryId, EntryId)> = BTreeMap::new();
    if scan.is_whole {
        for row in &scan.rows {
            ranges.entry(row.ledger).or_insert((row.entry, row.entry)).1 = row.entry;
        }
    } else {
        let ids = info.ledgers.runs().iter().flat_map(|&(first, last)| first..=last);
        ranges.extend(ids.map(|id| (LedgerId(id), (EntryId(0), EntryId(u64::MAX)))));
    }
    let indexes = Arc::clone(&shared.core().indexes);
    let mut rows = Vec::with_capacity(scan.rows.len());
    for (ledger, (first, last)) in ranges {
        let mut places = BTreeMap::new();
        for index in indexes.iter().rev() {
            match index.range(ledger, first, last) {
                Ok(found) => places.extend(found.into_iter().map(|found| (found.entry, found.row))),
                Err(error) if is_refusal(&error) => return Err(error),
                Err(_) if scan.is_whole => return Ok(scan.rows), // the file contains all entries that the index had for it
                Err(_) if scan.is_unreadable => return Err(unreadable(shared, file)),
                Err(_) => {
                    shared.core().ledgers.doubt(ledger);
                    damage::found(shared, Damage::Ledgers(&[ledger]));
                }
            }
        }
        let here = places.into_iter().filter(|(_, row)| row.file == file);
        rows.extend(here.map(|(entry, row)| EntryRow::new((ledger, entry), &row)));
    }
    Ok(rows)
}

/// Writes entries to runs: all of them, or, while more are to come, as many as fill whole runs. If the write is refused, nothing of
/// it remains.
async fn write(
    shared: &Arc<BookieState>,
    entries: &mut Vec<Moving>,
    is_last: bool,
    like: &FileInfo,
    purpose: Purpose,
    moved: &mut Move,
    throttle: &mut Throttle,
) -> io::Result<()> {
    let (mut begun, mut extents, mut done) = (Vec::new(), Extents::default(), 0);
    let all = Arc::new(std::mem::take(entries));
    let mut bytes: u64 = all.iter().map(|entry| entry.bytes.len() as u64).sum();
    let mut written = Ok(());
    while done < all.len() && (is_last || bytes > shared.config.journal_file_bytes) {
        let taken =
            shared.run(&shared.maintenance_io, move |shared| shared.files.take(purpose)).await;
        written = match taken {
            Err(error) => Err(error),
            Ok((number, file)) => {
                begun.push((number, FileInfo::default()));
                match fill(shared, (number, file), Arc::clone(&all), done, throttle).await {
                    Err(error) => Err(error),
                    Ok(rows) => {
                        rows.iter().for_each(|row| extents.add(number, row));
                        let now = shared.clock.now().0;
                        let live = rows.iter().map(|row| u64::from(row.length)).sum();
                        bytes -= live;
                        done += rows.len();
                        let info =
                            FileInfo { sealed_ms: now, checked_ms: now, live, ..like.clone() };
                        if let Some(last) = begun.last_mut() {
                            last.1 = info;
                        }
                        Ok(())
                    }
                }
            }
        };
        if written.is_err() {
            break;
        }
    }
    *entries = Arc::unwrap_or_clone(all);
    if let Err(error) = written {
        if goes_on_later(&error) {
            discard(shared, begun).await?;
        }
        return Err(error);
    }
    entries.drain(..done);
    moved.runs.extend(begun);
    moved.extents.extend(extents.0);
    Ok(())
}

/// Releases runs that nothing refers to yet.
async fn discard(shared: &Arc<BookieState>, runs: Vec<(u64, FileInfo)>) -> io::Result<()> {
    for (number, _) in runs {
        shared.run(&shared.maintenance_io, move |shared| shared.files.discard(number)).await?;
    }
    Ok(())
}
