//! Seals an interleaved journal file that is not full in time, since only sealed files are sorted.

use std::{io, sync::Arc, time::Duration};

use geminga_proto::ids::{EntryId, LedgerId};

use crate::{
    ledger_storage::{checkpointer::JOURNAL_PER_CHECKPOINT, interleaving::Interleaving},
    next_file,
    state::BookieState,
};

/// A file stays open while its short spans are below this fraction of a file (as a divisor): they are cheaper to read than to sort.
const FILE_PART: u64 = 64;
/// The number of rows that are visited per lock acquisition.
const PER_LOCK: usize = 1_000;

/// `judged` is the newest group at the previous look, so that an idle journal is not looked at again.
pub(super) async fn seal_if_due(shared: &Arc<BookieState>, judged: &mut u64) -> io::Result<()> {
    let (now, config) = (shared.clock.now().0, &shared.config);
    let (file, bytes_min) = {
        let mut core = shared.core();
        let last = core.last;
        if last.number == *judged || core.ledgers.rows_in(last.file) == 0 {
            return Ok(());
        }
        let Some(info) = core.files.get_mut(&last.file) else { return Ok(()) };
        let begun_ms = info.begun_ms.unwrap_or(info.sealed_ms).min(now);
        info.begun_ms = Some(begun_ms);
        if Duration::from_millis(now - begun_ms) < config.move_after {
            return Ok(());
        }
        *judged = last.number;
        let for_checkpoint = JOURNAL_PER_CHECKPOINT * core.kept.0.bytes;
        (last.file, for_checkpoint.max(config.journal_file_bytes / FILE_PART))
    };
    let spans =
        shared.run(&shared.maintenance_io, move |shared| Ok(spans_of(shared, file))).await?;
    let is_open = shared.core().last.file == file;
    if is_open && spans.is_interleaved() && spans.scattered_bytes() >= bytes_min {
        next_file::prepare(shared).await?;
        shared.roll().await;
    }
    Ok(())
}

fn spans_of(shared: &BookieState, file: u64) -> Interleaving {
    let mut spans = Interleaving::new(shared.config.short_bytes);
    let mut next = Some((LedgerId(0), EntryId(0)));
    while let Some(from) = next {
        let core = shared.core();
        let Some(table) = core.ledgers.table(file) else { break };
        let mut rows = table.rows_from(from);
        rows.by_ref().take(PER_LOCK).for_each(|(key, row)| spans.add(key.0, &row));
        next = rows.next().map(|(key, _)| key);
        drop(rows);
        parking_lot::MutexGuard::unlock_fair(core);
    }
    spans
}
