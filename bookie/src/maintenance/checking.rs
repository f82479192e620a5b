//! Scrubbing: periodically verifies every stored byte, and reports the damage that it finds.

use std::{io, sync::Arc, time::Duration};

use geminga_runtime::disk::is_refusal;

use super::{
    Memory,
    moving::counting_rows,
    verifying::{Read, read_all},
};
use crate::{journal::format::Kind, ledger_storage::look_up::rows_of, state::BookieState};

/// The interval at which tables are read from disk and checkpoints are rewritten.
const TABLES_EVERY: Duration = Duration::from_secs(24 * 3_600);
/// A disk is quiet while its journal writes less than this fraction of the rate of maintenance (as a divisor).
const QUIET_PART: u64 = 16;
/// On a quiet disk, a new run is checked after this fraction of the interval, about ten minutes. Many small ones are gone by then.
const NEW_RUN_PART: u64 = 2_000;

/// Checks one file, if any is due.
pub(super) async fn check(shared: &Arc<BookieState>, memory: &mut Memory) -> io::Result<()> {
    if memory.tables_checked.elapsed() >= TABLES_EVERY {
        memory.tables_checked = tokio::time::Instant::now();
        let tables = Arc::clone(&shared.core().extents);
        // The table itself records a damaged copy, and is then merged next.
        let check = move |_: &BookieState| {
            tables.iter().for_each(|table| table.check());
            Ok(())
        };
        shared.run(&shared.maintenance_io, check).await?;
        shared.core().rewrite = true;
        shared.checkpoint_wake.notify_one();
    }
    let Some(file) = due(shared) else { return Ok(()) };
    let rows = move |shared: &BookieState| {
        rows_of(shared, file, |rows| rows.verify())?; // damaged rows are rebuilt
        counting_rows(shared, file)
    };
    let rows = shared.run(&shared.maintenance_io, rows).await?.unwrap_or_default();
    let evict = move |shared: &BookieState| match shared.files.get(file).and_then(|f| f.evict()) {
        Err(error) if is_refusal(&error) => Err(error),
        _ => Ok(()), // a reader will see the error
    };
    shared.run(&shared.maintenance_io, evict).await?;
    let take = |_: Read, bytes| {
        shared.metrics.checked_bytes.inc_by(bytes);
    };
    read_all(shared, rows, &mut memory.throttle, take).await?;
    let now = shared.clock.now().0;
    if let Some(info) = shared.core().files.get_mut(&file) {
        info.checked_ms = now;
    }
    Ok(())
}

/// The file whose check is most overdue. Each file becomes due at its own time within the second half of the interval, and at a
/// different time on each bookie. That spreads the work, and two copies rarely both go unchecked for long.
///
/// A run that was never checked goes before the others, and is due early on a quiet disk.
fn due(shared: &BookieState) -> Option<u64> {
    let now = shared.clock.now().0;
    let every = u64::try_from(shared.config.check_every.as_millis()).unwrap_or(u64::MAX);
    let [own, ..] = shared.identity.nonce;
    let core = shared.core();
    let is_quiet =
        core.written_per_second < shared.config.maintenance_bytes_per_second / QUIET_PART;
    let overdue = core.files.iter().filter_map(|(&number, info)| {
        let spread = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(own.into()) >> 48;
        let is_new = info.kind == Kind::Run && info.checked_ms == info.sealed_ms;
        let after = match (is_new, is_quiet) {
            (true, true) => (every / NEW_RUN_PART).max(1),
            (true, false) => every / 2,
            (false, _) => every / 2 + every / 2 * spread / (1 << 16),
        };
        let since = now.saturating_sub(info.checked_ms);
        let settled = info.has_rows && !info.dead && core.ledgers.rows_in(number) == 0;
        // A file under repair is checked more often, and must not hold up the others.
        (settled && since >= after && !core.findings.has(number))
            .then(|| (is_new, since - after, number))
    });
    overdue.max().map(|(_, _, number)| number)
}
