//! Counts the live bytes in each file. The count only proposes candidates: before a file is given up, each of its rows is checked.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use tokio::time::Instant;

use super::look_up::any_counts;
use crate::{
    fencing::Ledgers,
    ledger_set::LedgerSet,
    state::{BookieState, ExtentTables},
    storage_files::rows::Extent,
};

/// Counting takes at most this fraction of the time (as a divisor).
const SHARE: u32 = 20;
/// The number of extents that are checked per lock acquisition.
const PER_LOCK: usize = 1_000;

/// Marks the files that have no live entries left. Blocking.
pub(crate) fn find_dead(shared: &BookieState) -> io::Result<()> {
    let begun = Instant::now();
    let (tables, counted) = {
        let mut core = shared.core();
        let seen = Some((core.ledgers.drops(), core.ledgers.version()));
        let counted = core.counted;
        if counted.seen == seen || counted.at.is_some_and(|at| at.elapsed() < counted.took * SHARE)
        {
            return Ok(());
        }
        core.counted.seen = seen;
        let with_rows = core.files.iter().filter(|(_, info)| info.has_rows);
        let with_rows: BTreeSet<u64> = with_rows.map(|(number, _)| *number).collect();
        (Arc::clone(&core.extents), with_rows)
    };
    let live = count(shared, &tables).inspect_err(|_| shared.core().counted.seen = None)?;
    let (mut empty, mut total) = (Vec::new(), 0);
    {
        let mut core = shared.core();
        let core = &mut *core;
        for (&number, info) in &mut core.files {
            if info.has_rows && !counted.contains(&number) {
                total += info.live;
                continue; // it was added meanwhile
            }
            let found = live.get(&number).copied().unwrap_or_default();
            (info.live, info.leaving, info.ledgers_live) = found;
            total += info.live;
            let is_empty = info.live == 0
                && !info.dead
                && number != core.last.file
                && core.ledgers.rows_in(number) == 0
                && is_dead(number, &info.ledgers, &core.ledgers);
            if is_empty {
                empty.push((number, info.has_rows));
            }
        }
        core.counted.at = Some(Instant::now());
        core.counted.took = begun.elapsed();
    }
    shared.metrics.live_bytes.set(total as i64);
    for (number, has_rows) in empty {
        if (!has_rows || !any_counts(shared, number)?)
            && let Some(info) = shared.core().files.get_mut(&number)
        {
            info.dead = true;
        }
    }
    Ok(())
}

/// Whether the index files have no live row for this journal file. A ledger that came back has entries only in later files.
fn is_dead(file: u64, there: &LedgerSet, ledgers: &Ledgers) -> bool {
    there.is_within(ledgers.dropped().0)
        || there.runs().iter().all(|&(first, last)| {
            (first..=last).all(|id| !ledgers.validity(id.into()).reaches(file, None))
        })
}

/// A ledger that is expected to be deleted within this time is not moved.
const LEAVES_SOON_MS: u64 = 8 * 3_600_000;

/// Per file: the live bytes, those likely to be deleted soon, and the number of their ledgers.
type Live = BTreeMap<u64, (u64, u64, u64)>;

fn count(shared: &BookieState, tables: &ExtentTables) -> io::Result<Live> {
    let mut live = BTreeMap::new();
    let mut batch = Vec::with_capacity(PER_LOCK);
    for table in tables.iter() {
        for extent in table.iter() {
            batch.push(extent?);
            if batch.len() == PER_LOCK {
                add(shared, &mut batch, &mut live);
            }
        }
        add(shared, &mut batch, &mut live);
    }
    Ok(live)
}

fn add(shared: &BookieState, batch: &mut Vec<Extent>, live: &mut Live) {
    let now = shared.clock.now().0;
    let core = shared.core();
    for extent in batch.drain(..) {
        let Some(info) = core.files.get(&extent.file) else { continue };
        if core.ledgers.validity(extent.ledger).reaches(extent.file, info.copied_at) {
            let (all, leaving, ledgers) = live.entry(extent.file).or_default();
            *all += u64::from(extent.bytes);
            *ledgers += 1;
            if (now..now + LEAVES_SOON_MS).contains(&core.ledgers.leaves_at_ms(extent.ledger)) {
                *leaving += u64::from(extent.bytes);
            }
        }
    }
}
