//! Finds the rows of an entry range on disk. Extents identify the files, and each file's row table gives the positions. Blocking.
//!
//! An entry may be in several files: in a run and in the file that it was copied from, or rewritten after a copy was damaged. The
//! newest file wins, unless its copy is known to be damaged and another was stored after it.

use std::{collections::BTreeMap, io, sync::Arc};

use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::{DiskFile, is_refusal};

use super::table_io::{extents_up_to, write_entry_rows};
use crate::{
    damage::{self, Damage},
    fencing::{Row, keep_last, row_of},
    journal::{
        format::{Kind, Record},
        scan,
    },
    newer::is_newer,
    scheduler::OPERATION_BYTES,
    state::{BookieState, Core, ExtentTables, Indexes},
    storage_files::{
        checkpoint::FileInfo,
        rows::{EntryRow, Extent, Extents},
        table::Table,
    },
    validity::Validity,
};

/// The tables as of the in-memory lookup.
#[derive(Clone, Debug)]
pub(crate) struct View {
    version: u64,
    indexes: Indexes,
    extents: ExtentTables,
}

impl View {
    /// The tables that are consistent with the memory tables at this moment.
    pub(crate) fn of(core: &Core) -> Self {
        Self {
            version: core.ledgers.version(),
            indexes: Arc::clone(&core.indexes),
            extents: Arc::clone(&core.extents),
        }
    }
}

/// The treatment of entries that may be in a file which cannot be read together with its rows (D15).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hidden {
    /// The look-up fails, unless they have another copy.
    Fail,
    /// They are left out, so that they are copied again. Such a result must never become an explicit no (D9).
    Omit,
}

/// The maximum number of attempts of one lookup while checkpoints move its rows.
const TRIES_MAX: usize = 100;

/// The valid rows of a range, on disk and in memory, as of one moment. So a copy that replaces a damaged one is never missed.
///
/// # Errors
/// `InvalidData` for damage that cannot be repaired, a refusal, or any I/O error. A failure never becomes an empty answer (D9).
pub(crate) fn look_up(
    shared: &BookieState,
    view: View,
    ledger: LedgerId,
    first: EntryId,
    last: EntryId,
    hidden: Hidden,
) -> io::Result<BTreeMap<EntryId, Row>> {
    Ok(look_up_in_order(shared, view, ledger, first, last, hidden)?.into_iter().collect())
}

/// As [`look_up`], ascending in one array.
pub(crate) fn look_up_in_order(
    shared: &BookieState,
    mut view: View,
    ledger: LedgerId,
    first: EntryId,
    last: EntryId,
    hidden: Hidden,
) -> io::Result<Vec<(EntryId, Row)>> {
    for _ in 0..TRIES_MAX {
        if let Some(rows) = attempt(shared, &view, ledger, first, last, hidden)? {
            return Ok(rows);
        }
        view = View::of(&shared.core());
    }
    Err(io::Error::new(io::ErrorKind::ResourceBusy, "the ledger is being moved"))
}

/// None if a checkpoint came in between.
fn attempt(
    shared: &BookieState,
    view: &View,
    ledger: LedgerId,
    first: EntryId,
    last: EntryId,
    hidden: Hidden,
) -> io::Result<Option<Vec<(EntryId, Row)>>> {
    let permit = shared.scheduler.admit(OPERATION_BYTES);
    let mut indexed = Vec::new();
    for index in view.indexes.iter().rev() {
        indexed.extend(index.range(ledger, first, last)?);
    }
    let mut extents = extents_up_to(&view.extents, ledger, last)?;
    drop(permit); // other reads must not wait while rows are rebuilt
    extents.retain(|extent| extent.last >= first);
    let (validity, damaged, in_memory) = {
        let core = shared.core();
        if core.ledgers.version() != view.version {
            return Ok(None);
        }
        let validity = core.ledgers.validity(ledger);
        extents.retain(|extent| {
            core.files
                .get(&extent.file)
                .is_some_and(|info| validity.reaches(extent.file, info.copied_at))
        });
        indexed.retain(|found| core.files.contains_key(&found.row.file));
        // Each damaged row, with the oldest file that can have its replacement. An older copy may be one that it replaced.
        let with_bound = |(entry, row): (EntryId, Row)| {
            let oldest = core.files.get(&row.file).map(|info| info.copied_at.unwrap_or(row.file));
            (entry, (row, oldest.unwrap_or(0)))
        };
        let damaged: BTreeMap<EntryId, (Row, u64)> =
            core.ledgers.damaged(ledger, first, last).into_iter().map(with_bound).collect();
        (validity, damaged, core.ledgers.rows(ledger, first, last))
    };
    extents.sort_by_key(|extent| extent.file);
    let mut rows: Vec<(EntryId, Row)> =
        damaged.iter().map(|(entry, (row, _))| (*entry, *row)).collect();
    let is_taken = |(entry, row): &(EntryId, Row)| {
        damaged.get(entry).is_none_or(|(bad, oldest)| bad != row && row.file >= *oldest)
    };
    rows.extend(indexed.into_iter().map(|found| (found.entry, found.row)).filter(is_taken));
    let in_range = |table: &Table<EntryRow>| {
        let _permit = shared.scheduler.admit(OPERATION_BYTES);
        table.range(ledger, first, last)
    };
    let mut unread = Vec::new();
    for extent in extents {
        let is_unreadable = shared.core().findings.is_unreadable(extent.file);
        let found = if is_unreadable {
            // Only the file's check tries to rebuild its rows, since that reads the whole file.
            let Ok(found) = shared.files.rows(extent.file).and_then(|rows| in_range(&rows)) else {
                unread.push(extent);
                continue;
            };
            found
        } else {
            let Some(found) = rows_of(shared, extent.file, in_range)? else {
                return Ok(None); // released, so its entries are elsewhere now
            };
            found
        };
        rows.reserve(found.len());
        rows.extend(found.iter().map(|row| (row.entry, row.within(extent.file))).filter(is_taken));
    }
    keep_last(&mut rows);
    rows.retain(|(_, row)| validity.admits(row));
    rows.extend(in_memory);
    keep_last(&mut rows);
    let hides = |extent: &&Extent| {
        let mut ids = extent.first.max(first).0..=extent.last.min(last).0;
        hidden == Hidden::Fail && ids.any(|id| row_of(&rows, EntryId(id)).is_none())
    };
    match unread.iter().find(hides) {
        Some(extent) => Err(cannot_be_read(extent.file)),
        None => Ok(Some(rows)),
    }
}

/// Queries the rows of a file, and rebuilds them from the file if they are damaged. None if the file was released.
pub(crate) fn rows_of<T>(
    shared: &BookieState,
    file: u64,
    mut ask: impl FnMut(&Table<EntryRow>) -> io::Result<T>,
) -> io::Result<Option<T>> {
    let mut read = || shared.files.rows(file).and_then(|rows| ask(&rows));
    let is_lost = |error: &io::Error| {
        matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::NotFound)
    };
    match read() {
        Ok(found) => return Ok(Some(found)),
        Err(error) if !is_lost(&error) => return Err(error),
        Err(_) if !shared.core().files.contains_key(&file) => return Ok(None),
        Err(_) => {}
    }
    let _one_at_a_time = shared.rebuilding.lock();
    match read() {
        Ok(found) => return Ok(Some(found)), // another reader was faster
        Err(error) if !is_lost(&error) => return Err(error),
        Err(error) => {
            damage::found(shared, Damage::Table);
            tracing::error!(bookie_id = shared.config.id, file, %error, "rows are damaged, and are rebuilt from their file");
        }
    }
    if rebuild(shared, file)? { read().map(Some) } else { Ok(None) }
}

/// Rebuilds the rows of a file from the file itself. If that is damaged too, the ledgers that had entries in it become doubtful
/// (D8), and a checkpoint must record that before rows without those entries take effect. Returns false if the file was released in
/// the meantime.
///
/// # Errors
/// A refusal if entries are lacking after a read error, which may pass. The old rows then stay.
fn rebuild(shared: &BookieState, file: u64) -> io::Result<bool> {
    let Some(info) = shared.core().files.get(&file).cloned() else { return Ok(false) };
    let Scan { rows, is_unreadable, .. } = scan_rows(shared, file, &info)?;
    let lacking = lacking_ledgers(shared, (file, &info), &rows)?;
    if !lacking.is_empty() {
        damage::found(shared, Damage::Ledgers(&lacking));
        if is_unreadable {
            return Err(unreadable(shared, file));
        }
    }
    for ledger in lacking {
        tracing::error!(
            bookie_id = shared.config.id,
            ledger_id = ledger.0,
            file,
            "entries are lost with their rows"
        );
        shared.core().ledgers.doubt(ledger);
    }
    {
        let core = shared.core();
        if core.ledgers.doubts() != core.kept.0.doubts {
            shared.checkpoint_wake.notify_one();
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "rows are lost with their entries",
            ));
        }
    }
    write_entry_rows(shared, file, &rows)?;
    Ok(true)
}

/// The ledgers that have more live entries in a file than these rows, according to the extents. All ledgers if those are damaged.
fn lacking_ledgers(
    shared: &BookieState,
    (file, info): (u64, &FileInfo),
    rows: &[EntryRow],
) -> io::Result<Vec<LedgerId>> {
    let mut found = Extents::default();
    rows.iter().for_each(|row| found.add(file, row));
    let tables = Arc::clone(&shared.core().extents);
    let mut lacking = Vec::new();
    for extent in tables.iter().flat_map(|table| table.iter()) {
        let extent = match extent {
            Ok(extent) if extent.file == file => extent,
            Ok(_) => continue,
            Err(error) if is_refusal(&error) => return Err(error),
            Err(_) => return Ok(shared.core().ledgers.ids().collect()),
        };
        let at = found.0.binary_search_by_key(&extent.ledger, |found| found.ledger);
        if at.map_or(0, |at| found.0[at].entries) < extent.entries
            && shared.core().ledgers.validity(extent.ledger).reaches(file, info.copied_at)
        {
            lacking.push(extent.ledger);
        }
    }
    Ok(lacking)
}

/// Reports a file whose entries are unknown while neither it nor its rows can be read, and returns the refusal for that.
pub(crate) fn unreadable(shared: &BookieState, file: u64) -> io::Error {
    damage::found(shared, Damage::UnreadableFile(file));
    cannot_be_read(file)
}

fn cannot_be_read(file: u64) -> io::Error {
    io::Error::new(io::ErrorKind::ResourceBusy, format!("file {file} and its rows cannot be read"))
}

/// The contents of a file, as read from the file itself.
pub(crate) struct Scan {
    /// In ascending order. Of two rows with the same key, the later one is kept.
    pub(crate) rows: Vec<EntryRow>,
    /// All groups are there.
    pub(crate) is_whole: bool,
    /// A read failed, so the groups that are not there may be sound.
    pub(crate) is_unreadable: bool,
}

/// Reads all entries of a file.
pub(crate) fn scan_rows(shared: &BookieState, file: u64, info: &FileInfo) -> io::Result<Scan> {
    let scan = |source: Arc<dyn DiskFile>| {
        scan::scan(&*source, info.kind, file, 0, &shared.identity.nonce)
    };
    let found = match shared.files.get(file).and_then(scan) {
        Err(error) if is_refusal(&error) || is_newer(&error) => return Err(error),
        Err(_) => {
            let is_unreadable = shared.files.has(file); // or else it is gone
            return Ok(Scan { rows: Vec::new(), is_whole: false, is_unreadable });
        }
        found => found?,
    };
    let numbers = found.groups.iter().map(|group| group.found.header.number);
    let there = numbers.filter(|number| (info.first..=info.last).contains(number)).count() as u64;
    let is_whole = !found.unreadable && there == info.last + 1 - info.first;
    let mut rows = BTreeMap::new();
    for group in found.groups {
        let number = group.found.header.number;
        if info.kind == Kind::Journal && !(info.first..=info.last).contains(&number) {
            continue;
        }
        for record in group.records {
            if let Record::Add { ledger, entry, position, length, digest, .. } = record {
                let position = (group.found.position + u64::from(position)) as u32;
                rows.insert((ledger, entry), EntryRow { ledger, entry, position, length, digest });
            }
        }
    }
    Ok(Scan { rows: rows.into_values().collect(), is_whole, is_unreadable: found.unreadable })
}

/// Whether a file still has a live row.
pub(crate) fn any_counts(shared: &BookieState, file: u64) -> io::Result<bool> {
    let counts = rows_of(shared, file, |rows| {
        let mut known: Option<(LedgerId, Validity)> = None;
        for row in rows.iter() {
            let row = row?;
            let validity = match known {
                Some((ledger, validity)) if ledger == row.ledger => validity,
                _ => {
                    let core = shared.core();
                    let validity = core.ledgers.validity(row.ledger);
                    let copied_at = core.files.get(&file).and_then(|info| info.copied_at);
                    if validity.reaches(file, copied_at) { validity } else { Validity::Nothing }
                }
            };
            known = Some((row.ledger, validity));
            if validity.admits(&row.within(file)) {
                return Ok(true);
            }
        }
        Ok(false)
    })?;
    Ok(counts.unwrap_or(false))
}
