//! Reads and writes the tables of extents, and writes the table of each file's rows. Blocking.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::{OpenMode, SharedDisk, is_refusal};

use crate::{
    crash_points::{CrashPoint, CrashPoints},
    state::BookieState,
    storage_files::{
        checkpoint::{extents_names, remove_if_there, unread},
        files::rows_name,
        rows::{EntryRow, Extent},
        table::{Source, Table, TableWriter, merge as merge_rows, mergeable},
    },
};

/// The number of extents that are checked per lock acquisition.
const PER_LOCK: usize = 1_000;

/// The extents of a ledger that begin at or below `last`.
pub(crate) fn extents_up_to(
    tables: &[Arc<Table<Extent>>],
    ledger: LedgerId,
    last: EntryId,
) -> io::Result<Vec<Extent>> {
    let mut found = Vec::new();
    for table in tables {
        found.extend(table.range(ledger, EntryId(0), last)?);
    }
    Ok(found)
}

/// The number of newest tables that a checkpoint with this many new extents merges into its own.
pub(crate) fn small_tables(new: usize, tables: &[Arc<Table<Extent>>], small_rows: u64) -> usize {
    let mut rows = new as u64;
    let small = tables.iter().take_while(|table| {
        rows += table.rows;
        rows <= small_rows
    });
    let small = small.count();
    mergeable(new as u64, tables[..small].iter().map(|table| table.rows))
}

/// Writes the table of a file's rows, which are in ascending order.
pub(crate) fn write_entry_rows(
    shared: &BookieState,
    file: u64,
    rows: &[EntryRow],
) -> io::Result<()> {
    let write = || {
        let target = shared.files.new_rows(file)?;
        let mut writer = TableWriter::new(vec![Arc::clone(&target)]);
        rows.iter().try_for_each(|row| writer.push(row))?;
        writer.finish()?;
        shared.crash.pass(CrashPoint::RowsWritten)?;
        target.sync()?;
        shared.disk.sync_dir()?;
        shared.crash.pass(CrashPoint::RowsSynced)?;
        let written = Table::<EntryRow>::open(file, vec![target]);
        written.and_then(|table| table.verify()).map_err(|_| unread("the rows of a file"))
    };
    let written = write();
    if written.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull) {
        remove_if_there(&*shared.disk, &rows_name(file))?;
    }
    written
}

/// Writes a table of extents in both copies.
pub(crate) fn write_extents(
    disk: &SharedDisk,
    crash: &CrashPoints,
    sequence: u64,
    fill: impl FnOnce(&mut TableWriter<Extent>) -> io::Result<()>,
) -> io::Result<Table<Extent>> {
    let names = extents_names(sequence);
    let write = || {
        let copies = names
            .iter()
            .map(|name| disk.open(name, OpenMode::CreateNew))
            .collect::<io::Result<Vec<_>>>()?;
        let mut writer = TableWriter::new(copies.clone());
        fill(&mut writer)?;
        writer.finish()?;
        crash.pass(CrashPoint::TableWritten)?;
        copies.iter().try_for_each(|copy| copy.sync())?;
        disk.sync_dir()?;
        crash.pass(CrashPoint::TableSynced)?;
        let table = Table::open(sequence, copies)?;
        table.verify().map_err(|_| unread("a table of extents"))?;
        Ok(table)
    };
    let written = write();
    if written.as_ref().is_err_and(is_refusal) {
        names.iter().try_for_each(|name| remove_if_there(&**disk, name))?;
    }
    written
}

/// Writes the extents of several tables that are still live. A dead extent never becomes live again. `new` are files that memory
/// does not know yet.
pub(crate) fn write_counting(
    shared: &BookieState,
    sources: Vec<Source<'_, Extent>>,
    new: &BTreeSet<u64>,
    writer: &mut TableWriter<Extent>,
) -> io::Result<()> {
    let mut batch = Vec::with_capacity(PER_LOCK);
    merge_rows(sources, |extent| {
        batch.push(extent);
        if batch.len() == PER_LOCK { pass_on(shared, &mut batch, new, writer) } else { Ok(()) }
    })?;
    pass_on(shared, &mut batch, new, writer)
}

fn pass_on(
    shared: &BookieState,
    batch: &mut Vec<Extent>,
    new: &BTreeSet<u64>,
    writer: &mut TableWriter<Extent>,
) -> io::Result<()> {
    let mut reaches = BTreeMap::new();
    {
        let core = shared.core();
        for extent in &*batch {
            let info = core.files.get(&extent.file).filter(|info| !info.dead);
            let counts = info.is_some_and(|info| {
                core.ledgers.validity(extent.ledger).reaches(extent.file, info.copied_at)
            });
            reaches.insert((extent.ledger, extent.file), counts || new.contains(&extent.file));
        }
    }
    batch
        .drain(..)
        .filter(|extent| reaches[&(extent.ledger, extent.file)])
        .try_for_each(|extent| writer.push(&extent))
}
