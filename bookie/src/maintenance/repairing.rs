//! Sees the repair of reported damage through (D15).
//!
//! ```text
//! damage::found -> checkpoint -> list the ledger -> replicators copy what LIST omits (A2)
//!               -> check the whole file -> list its other ledgers -> check again, until each entry has a sound copy on this disk
//! ```
//! This task is separate from the rest of maintenance, so that no move delays it.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use geminga_proto::ids::{EntryId, LedgerId};
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    moving::counting_rows,
    verifying::{Read, is_kept, read_all},
};
use crate::{
    auto_recovery::{assigned_ledgers, list_ledgers},
    fencing::{DiskLevel, FileRows, Row},
    findings::FileCheck,
    ledger_storage::checkpointer,
    state::BookieState,
    storage_files::table::RowKey,
    throttle::Throttle,
};

/// The pause after a round, so that reads that keep failing do not keep the store busy.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs until cancelled.
pub(crate) async fn run(shared: Arc<BookieState>) -> io::Result<()> {
    shared.tasks.token().run_until_cancelled(rounds(&shared)).await.unwrap_or(Ok(()))
}

async fn rounds(shared: &Arc<BookieState>) -> io::Result<()> {
    let mut throttle = Throttle::new(shared.config.maintenance_bytes_per_second);
    loop {
        save(shared).await?;
        list(shared).await;
        let due = shared.core().findings.begin_check(Instant::now());
        if let Some(file) = due {
            let check = check_file(shared, file, &mut throttle).await.inspect_err(|error| {
                tracing::warn!(bookie_id = shared.config.id, file, %error, "damaged file cannot be checked now; will retry");
            });
            shared.core().findings.end_check(file, check.ok(), Instant::now());
            continue;
        }
        sleep(PAUSE).await;
        wait(shared).await;
    }
}

/// Waits until there is work.
async fn wait(shared: &BookieState) {
    let (has_work, next_check) = {
        let core = shared.core();
        (core.findings.is_unsaved || !core.findings.unlisted.is_empty(), core.findings.next_check())
    };
    match next_check {
        _ if has_work => {}
        Some(at) => timeout_at(at, shared.damage_wake.notified()).await.unwrap_or(()),
        None => shared.damage_wake.notified().await,
    }
}

/// Writes new damaged rows to a checkpoint. Otherwise LIST would show them again after a restart, which ends their listing.
async fn save(shared: &Arc<BookieState>) -> io::Result<()> {
    let is_journal_older = {
        let mut core = shared.core();
        if !std::mem::take(&mut core.findings.is_unsaved) {
            return Ok(());
        }
        core.rewrite = true;
        core.disk_level == DiskLevel::Writable
            && core.ledgers.all_damaged().values().any(|row| row.file > core.last.file)
    };
    if is_journal_older {
        shared.seal().await; // a copy in a later file makes the record of the damaged row unnecessary
    }
    if !checkpointer::run_once(shared).await? {
        shared.core().findings.is_unsaved = true;
    }
    Ok(())
}

/// Lists the ledgers that wait for it, or leaves them for the next round.
async fn list(shared: &BookieState) {
    let ledgers = std::mem::take(&mut shared.core().findings.unlisted);
    let ledgers: Vec<LedgerId> = ledgers.into_iter().collect();
    let reason = "a holder found damage";
    if let Err(error) = list_ledgers(&shared.store, &shared.clock, &ledgers, reason).await {
        tracing::warn!(bookie_id = shared.config.id, %error, "damaged ledgers are not listed for repair yet");
        shared.core().findings.unlisted.extend(ledgers);
    }
}

/// Reads all entries of a file, and has the ledgers listed that still lack a copy. An earlier listing may have ended without it,
/// if a replicator's LIST came before the damage was found.
async fn check_file(
    shared: &Arc<BookieState>,
    file: u64,
    throttle: &mut Throttle,
) -> io::Result<FileCheck> {
    let rows = shared.run(&shared.maintenance_io, move |shared| rows_in(shared, file)).await?;
    let (mut check, count, mut replaced) = (FileCheck::default(), rows.len(), 0);
    let mut lacking: BTreeMap<LedgerId, Vec<EntryId>> = BTreeMap::new();
    let take = |read: Read, _| {
        replaced += read.replaced.len();
        check.entries_left += read.damaged.len();
        check.is_unreadable |= read.is_unreadable;
        for ((ledger, entry), _) in read.damaged {
            lacking.entry(ledger).or_default().push(entry);
        }
    };
    read_all(shared, rows, throttle, take).await?;
    let assigned = assigned_ledgers(&shared.store, shared.identity.incarnation, &lacking).await;
    let mut core = shared.core();
    core.findings.unlisted.extend(assigned.unwrap_or_else(|_| lacking.into_keys().collect()));
    if count > 0
        && replaced == count
        && !shared.files.has(file)
        && is_kept(&core, file)
        && let Some(info) = core.files.get_mut(&file)
    {
        tracing::info!(
            bookie_id = shared.config.id,
            file,
            "all entries of a missing file are back"
        );
        info.dead = true; // so that the next start does not miss it again
    }
    Ok(check)
}

/// The live rows of a file, and those that are recorded as damaged, ordered by position. Blocking.
fn rows_in(shared: &BookieState, file: u64) -> io::Result<Vec<(RowKey, Row)>> {
    let (is_open, has_stored_rows, mut rows) = {
        let core = shared.core();
        let in_memory = core.ledgers.table(file).into_iter().flat_map(FileRows::rows);
        let damaged = core.ledgers.all_damaged().iter().filter(|(_, row)| row.file == file);
        let rows: Vec<_> = in_memory.chain(damaged.map(|(key, row)| (*key, *row))).collect();
        let (is_open, is_kept) = (file == core.last.file, is_kept(&core, file));
        (is_open, is_kept && (!is_open || core.files[&file].has_rows), rows)
    };
    if has_stored_rows {
        rows.extend(counting_rows(shared, file)?.unwrap_or_default());
    }
    rows.sort_by_key(|(_, row)| row.position);
    rows.dedup();
    // Evicting syncs, and would take the error of a failed write away from the journal (D3).
    if !is_open {
        let _a_read_will_see_the_error = shared.files.get(file).and_then(|file| file.evict());
    }
    Ok(rows)
}
