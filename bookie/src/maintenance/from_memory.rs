//! Sorts from the write cache: a file that it holds is sorted as soon as its rows are on disk, and is not read for that.

use std::collections::BTreeSet;

use super::{goes_soon, is_unsorted, verifying::Moving};
use crate::{
    fencing::Row,
    state::{BookieState, Core},
    storage_files::table::RowKey,
    throttle::Throttle,
};

/// Frees the groups of files that will not be sorted from memory. Returns the other files that are due for their sort.
pub(super) fn due_files(shared: &BookieState) -> BTreeSet<u64> {
    let is_urgent = is_urgent(shared);
    let files = shared.recent.lock().files();
    let mut due = BTreeSet::new();
    for file in files {
        let is_held = shared.recent.lock().holds(file);
        let core = shared.core();
        let info = core.files.get(&file).filter(|info| !info.dead);
        if file >= core.last.file || info.is_some_and(|info| !info.has_rows) {
            continue; // readers find its rows in memory
        }
        let waits = info.filter(|info| is_held && is_unsorted(info) && !goes_soon(info));
        match waits.filter(|_| !is_damaged(&core, file)) {
            // Only a count shows whether it is about to be deleted.
            Some(info) => due.extend((info.ledgers_live > 0 || is_urgent).then_some(file)),
            None => {
                drop(core);
                shared.uncache(file);
            }
        }
    }
    due
}

fn is_damaged(core: &Core, file: u64) -> bool {
    core.findings.has(file) || core.ledgers.all_damaged().values().any(|row| row.file == file)
}

/// Takes the rows of one file whose entries are in the cache, and returns those entries. They are not checked yet.
pub(super) fn take(shared: &BookieState, file: u64, rows: &mut Vec<(RowKey, Row)>) -> Vec<Moving> {
    let groups = shared.recent.lock().share(file);
    let mut entries = Vec::with_capacity(rows.len());
    rows.retain(|&(key, row)| match groups.slice((row.file, row.position), row.length as usize) {
        Some(bytes) => {
            entries.push(Moving { key, file, digest: row.digest, bytes });
            false
        }
        None => true,
    });
    entries
}

/// Whether half of the cache is full. An overflow would add their reads to the disk's load.
fn is_urgent(shared: &BookieState) -> bool {
    let config = &shared.config;
    config.sorts_from_memory() && shared.recent.lock().bytes() > config.write_cache_bytes / 2
}

/// Waits as long as the throttle asks for these bytes, unless the cache is filling up.
pub(super) async fn spend(shared: &BookieState, throttle: &mut Throttle, bytes: u64) {
    if !is_urgent(shared) {
        throttle.spend(bytes).await;
    }
}
