//! Index files: the first format, with one row per entry for all journal files together. They are written until every node of the
//! cluster can read the newer format (U2), and are read as long as a journal file has rows in them.

use std::{io, sync::Arc};

use geminga_runtime::disk::OpenMode;

use crate::{
    crash_points::CrashPoint,
    damage::{self, Damage},
    fencing::{FrozenRows, Row},
    state::{BookieState, Indexes},
    storage_files::{
        checkpoint::{index_name, remove_if_there, unread},
        rows::IndexRow,
        table::{RowKey, Source, Table, TableWriter, merge, mergeable},
    },
};

/// Writes the rows, merged with the smaller of the newest index files. Returns the index files that are then current. Blocking.
pub(crate) fn write(
    shared: &BookieState,
    sequence: u64,
    rows: &FrozenRows,
    old: &Indexes,
) -> io::Result<Indexes> {
    let count: usize = rows.iter().map(|(_, table)| table.count()).sum();
    if count == 0 {
        return Ok(Arc::clone(old));
    }
    let merged = mergeable(count as u64, old.iter().map(|index| index.rows));
    let written = match write_merged(shared, sequence, rows, &old[..merged]) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::error!(bookie_id = shared.config.id, %error, "damaged index file is left alone until the next start");
            damage::found(shared, Damage::Table);
            let alone = write_merged(shared, sequence, rows, &[])?;
            return Ok(Arc::new(
                [Arc::new(alone)].into_iter().chain(old.iter().cloned()).collect(),
            ));
        }
        written => written?,
    };
    Ok(Arc::new([Arc::new(written)].into_iter().chain(old[merged..].iter().cloned()).collect()))
}

fn write_merged(
    shared: &BookieState,
    sequence: u64,
    rows: &FrozenRows,
    old: &[Arc<Table<IndexRow>>],
) -> io::Result<Table<IndexRow>> {
    let name = index_name(sequence);
    remove_if_there(&*shared.disk, &name)?;
    let mut ledger = None;
    let mut counts = |row: &IndexRow| {
        if ledger.is_none_or(|(known, _)| known != row.ledger) {
            ledger = Some((row.ledger, shared.core().ledgers.validity(row.ledger)));
        }
        ledger.is_some_and(|(_, validity)| validity.admits(&row.row))
    };
    let mut write = || {
        let file = shared.disk.open(&name, OpenMode::CreateNew)?;
        let mut writer = TableWriter::new(vec![Arc::clone(&file)]);
        let mut sources: Vec<Source<'_, IndexRow>> = Vec::new();
        for (_, table) in rows.iter().rev() {
            let row = |((ledger, entry), row): (RowKey, Row)| Ok(IndexRow { ledger, entry, row });
            sources.push(Box::new(table.rows().map(row)));
        }
        for index in old {
            sources.push(Box::new(index.iter()));
        }
        merge(sources, |row| if counts(&row) { writer.push(&row) } else { Ok(()) })?;
        writer.finish()?;
        shared.crash.pass(CrashPoint::TableWritten)?;
        file.sync()?;
        shared.disk.sync_dir()?;
        shared.crash.pass(CrashPoint::TableSynced)?;
        let written = Table::open(sequence, vec![file])?;
        written.verify().map_err(|_| unread("an index file"))?;
        Ok(written)
    };
    let written: io::Result<Table<IndexRow>> = write();
    let failed = written.as_ref().err().map(io::Error::kind);
    if matches!(failed, Some(io::ErrorKind::StorageFull | io::ErrorKind::InvalidData)) {
        remove_if_there(&*shared.disk, &name)?;
    }
    written
}
