//! The one way to report damage, which also starts its repair (D15). `maintenance/repairing.rs` carries that out.

use std::collections::BTreeSet;

use geminga_proto::ids::{EntryId, LedgerId};
use tokio::time::Instant;

use crate::{fencing::Row, state::BookieState};

/// Damage that a start, a read or a check has found.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Damage<'a> {
    /// The bytes of an entry fail their check, or cannot be read.
    Entry { ledger: LedgerId, entry: EntryId, row: Row, is_unreadable: bool, reason: &'a str },
    /// The directory lacks this file. Its rows tell which entries it had.
    MissingFile(u64),
    /// Neither this file nor its rows can be read.
    UnreadableFile(u64),
    /// Entries of these ledgers may be lost, and no row tells which.
    Ledgers(&'a [LedgerId]),
    /// A table that is rebuilt from the other files of this disk.
    Table,
    /// Journal damage at a start. The auditor lists all ledgers of a bookie in limbo (D8).
    Limbo,
}

/// Counts damage and starts its repair: LIST omits the entries, their ledgers are listed, and the rest of their file is checked.
pub(crate) fn found(shared: &BookieState, damage: Damage<'_>) {
    shared.metrics.damage_found.inc();
    if let Damage::Entry { ledger, entry, row, reason, .. } = damage {
        tracing::error!(
            bookie_id = shared.config.id,
            ledger_id = ledger.0,
            entry_id = entry.0,
            file = row.file,
            position = row.position,
            reason,
            "stored entry is damaged"
        );
        shared.uncache(row.file); // a repair may replace the entry, and a sort must not bring the old one back
    }
    let (mut core, now) = (shared.core(), Instant::now());
    match damage {
        Damage::Entry { ledger, entry, row, is_unreadable, .. } => {
            let is_known = core.ledgers.is_damaged(ledger, entry, &row);
            if !is_known && core.ledgers.try_note_damaged(ledger, entry, row) {
                core.findings.is_unsaved = true;
                core.findings.unlisted.insert(ledger);
            }
            core.findings.note_file(row.file, is_unreadable, now);
        }
        Damage::MissingFile(file) => {
            if !core.findings.has(file) {
                // A move gives up its entries, and waits an hour from this time.
                core.files.entry(file).and_modify(|info| info.sealed_ms = shared.clock.now().0);
            }
            core.findings.note_file(file, false, now);
        }
        Damage::UnreadableFile(file) => core.findings.note_file(file, true, now),
        Damage::Ledgers(ledgers) => core.findings.unlisted.extend(ledgers),
        Damage::Table | Damage::Limbo => return,
    }
    shared.damage_wake.notify_one();
}

/// Continues the repairs of the damage that an earlier process recorded in its checkpoint.
pub(crate) fn resume(shared: &BookieState) {
    let (mut core, now) = (shared.core(), Instant::now());
    let core = &mut *core;
    core.findings.unlisted.extend(core.ledgers.doubtful());
    let files: BTreeSet<u64> = core.ledgers.all_damaged().values().map(|row| row.file).collect();
    for file in files {
        core.findings.note_file(file, shared.files.has(file), now); // until a check shows the cause
    }
}
