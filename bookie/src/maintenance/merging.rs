//! Merges extent tables, so that a lookup reads few of them and the rows of deleted files are dropped.
//!
//! A checkpoint merges the preceding small tables into its own. Large ones are merged here in the background, since that may take
//! long.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use geminga_runtime::disk::{OpenMode, is_refusal};

use crate::{
    crash_points::CrashPoint,
    ledger_storage::{
        checkpoint::{extents_names, remove_if_there, unread},
        checkpointer::write_extents,
        look_up::rows_of,
        rows::{Extent, Extents},
        table::{Source, Table, TableRow, TableWriter, merge as merge_rows, mergeable},
    },
    state::BookieState,
};

/// The temporary names under which a merged table is written. A checkpoint removes any table that has a final name and is in no
/// list.
const PARTS: [&str; 2] = ["part-extents-a", "part-extents-b"];
/// The number of extents that are checked per lock acquisition.
const PER_LOCK: usize = 1_000;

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

/// Merges large tables of about one size. One with a damaged copy is written anew.
pub(super) async fn merge(shared: &Arc<BookieState>) -> io::Result<()> {
    let tables = Arc::clone(&shared.core().extents);
    let small =
        tables.iter().take_while(|table| table.rows < shared.config.small_table_rows / 4).count();
    let count = tables[small..].split_first().map_or(0, |(newest, others)| {
        mergeable(newest.rows, others.iter().map(|table| table.rows))
    });
    let merged = match tables.iter().rposition(|table| table.is_damaged()) {
        Some(damaged) => tables[damaged..=damaged].to_vec(),
        None if count > 0 => tables[small..=small + count].to_vec(),
        None => return Ok(()),
    };
    let sources = merged.clone();
    let work = move |shared: &BookieState| write(shared, &sources);
    let written = shared.run(&shared.maintenance_io, work).await?;
    let _no_checkpoint = shared.checkpointing.lock().await;
    shared.run(&shared.maintenance_io, move |shared| install(shared, &merged, written)).await
}

/// Rebuilds all extents from the files' rows, if a table is damaged in both copies.
pub(super) async fn remake(shared: &Arc<BookieState>) -> io::Result<()> {
    let tables = Arc::clone(&shared.core().extents);
    if !tables.iter().any(|table| table.is_lost()) {
        return Ok(());
    }
    tracing::error!(
        bookie_id = shared.config.id,
        "a table of extents is damaged in both copies: rebuilding all of them"
    );
    shared.metrics.damage_found.inc();
    let _no_checkpoint = shared.checkpointing.lock().await;
    let work = |shared: &BookieState| {
        let files: Vec<u64> = {
            let core = shared.core();
            core.files
                .iter()
                .filter(|(_, info)| info.has_rows && !info.dead)
                .map(|(n, _)| *n)
                .collect()
        };
        let mut extents = Extents::default();
        for file in files {
            rows_of(shared, file, |rows| {
                rows.iter().try_for_each(|row| row.map(|row| extents.add(file, &row)))
            })?;
        }
        extents.0.sort_by_key(TableRow::key);
        let table = write_extents(&shared.disk, &shared.crash, shared.next_table(), |writer| {
            extents.0.iter().try_for_each(|extent| writer.push(extent))
        })?;
        shared.core().extents = Arc::new(vec![Arc::new(table)]);
        Ok(())
    };
    shared.run(&shared.maintenance_io, work).await
}

/// Writes one table in place of several. Blocking.
fn write(shared: &BookieState, tables: &[Arc<Table<Extent>>]) -> io::Result<Table<Extent>> {
    let work = || {
        let mut copies = Vec::new();
        for part in PARTS {
            remove_if_there(&*shared.disk, part)?;
            copies.push(shared.files.open_file(part, OpenMode::CreateNew)?);
        }
        let mut writer = TableWriter::new(copies.clone());
        let sources: Vec<Source<'_, Extent>> =
            tables.iter().map(|table| -> Source<'_, Extent> { Box::new(table.iter()) }).collect();
        write_counting(shared, sources, &BTreeSet::new(), &mut writer)?;
        writer.finish()?;
        copies.iter().try_for_each(|copy| copy.sync())?;
        let table = Table::open(shared.next_table(), copies)?;
        table.verify().map_err(|_| unread("a table of extents"))?;
        Ok(table)
    };
    let written = work();
    if written.as_ref().is_err_and(is_refusal) {
        PARTS.iter().try_for_each(|part| remove_if_there(&*shared.disk, part))?;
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

/// Renames the merged table and puts it into the list in place of its source tables. The next checkpoint refers to it. Blocking.
fn install(
    shared: &BookieState,
    sources: &[Arc<Table<Extent>>],
    merged: Table<Extent>,
) -> io::Result<()> {
    let place = |tables: &[Arc<Table<Extent>>]| {
        let is_there = |at: &usize| {
            let there = tables[*at..].iter().zip(sources);
            tables.len() - at >= sources.len() && there.into_iter().all(|(a, b)| Arc::ptr_eq(a, b))
        };
        (0..tables.len()).find(is_there)
    };
    if place(&shared.core().extents).is_none() {
        return Ok(()); // a checkpoint merged one of them meanwhile
    }
    for (part, name) in PARTS.iter().zip(extents_names(merged.sequence)) {
        shared.disk.rename(part, &name)?;
    }
    shared.disk.sync_dir()?;
    shared.crash.pass(CrashPoint::TableMerged)?;
    let mut core = shared.core();
    if let Some(at) = place(&core.extents) {
        let mut list = core.extents.to_vec();
        let merged = (merged.rows > 0).then(|| Arc::new(merged));
        list.splice(at..at + sources.len(), merged);
        core.extents = Arc::new(list);
    }
    Ok(())
}
