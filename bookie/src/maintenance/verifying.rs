//! Reads and checks stored entries, for moves and for checks of whole files. Damage is reported, and a row that was recorded as
//! damaged and is sound after all is cleared (D15).

use std::{collections::BTreeMap, io, sync::Arc};

use bytes::Bytes;
use geminga_ledger::entry::Entry;
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::is_refusal;

use super::from_memory;
use crate::{
    damage::{self, Damage},
    fencing::Row,
    ledger_storage::{
        look_up::{Hidden, View, look_up},
        spans,
    },
    state::{BookieState, Core},
    storage_files::table::RowKey,
    throttle::Throttle,
};

/// Bytes of a file that one job of the I/O thread reads.
const JOB_BYTES: u64 = 4 << 20;

/// An entry on its way to a run.
#[derive(Clone, Debug)]
pub(super) struct Moving {
    pub(super) key: RowKey,
    /// The file that it was read from.
    pub(super) file: u64,
    pub(super) digest: u32,
    pub(super) bytes: Bytes,
}

/// The result of reading some rows.
#[derive(Debug, Default)]
pub(super) struct Read {
    pub(super) sound: Vec<Moving>,
    /// Entries that failed here and have a sound copy on this disk, each with the file of that copy.
    pub(super) replaced: Vec<(RowKey, u64)>,
    /// Entries that failed and have no other copy on this disk.
    pub(super) damaged: Vec<(RowKey, Row)>,
    /// Whether one of those was not recorded as damaged before.
    pub(super) is_new: bool,
    /// Whether the read of one of those failed, so that its bytes may be sound.
    pub(super) is_unreadable: bool,
}

/// A row whose entry could not be returned.
struct Failed {
    row: Row,
    /// The error of its read; none if the bytes are wrong.
    error: Option<io::Error>,
}

/// Reads and checks the entries of these rows, a few MiB at a time. `take` receives the entries that were read, and their size in
/// bytes.
pub(super) async fn read_all(
    shared: &Arc<BookieState>,
    rows: Vec<(RowKey, Row)>,
    throttle: &mut Throttle,
    mut take: impl FnMut(Read, u64),
) -> io::Result<()> {
    let mut rest = &rows[..];
    while let Some((_, first)) = rest.first() {
        let part = rest[..job(rest)].to_vec();
        rest = &rest[part.len()..];
        let bytes = part.iter().map(|(_, row)| u64::from(row.length)).sum();
        take(shared.run(&shared.maintenance_io, move |shared| read(shared, &part)).await?, bytes);
        if shared.files.has(first.file) {
            from_memory::spend(shared, throttle, bytes).await;
        }
    }
    Ok(())
}

/// The number of these rows that one job reads.
fn job(rows: &[(RowKey, Row)]) -> usize {
    let end = rows.first().map_or(0, |(_, first)| first.position + JOB_BYTES);
    rows.iter().take_while(|(_, row)| row.position + u64::from(row.length) <= end).count().max(1)
}

/// Reads and checks the entries of these rows, which belong to one file and are sorted by position. Blocking.
///
/// # Errors
/// A refusal. Entries that were not read are then not recorded as damaged.
fn read(shared: &BookieState, rows: &[(RowKey, Row)]) -> io::Result<Read> {
    let mut read = Read::default();
    let mut failed: BTreeMap<LedgerId, BTreeMap<EntryId, Failed>> = BTreeMap::new();
    let has_damage = !shared.core().ledgers.all_damaged().is_empty();
    let (found, _) = spans::read(shared, &rows.iter().map(|(_, row)| *row).collect::<Vec<_>>());
    for (&(key, row), found) in rows.iter().zip(found) {
        let checked = match check(key, row, found)? {
            Err(_) => check(key, row, spans::read_one(shared, &row))?, // a read may fail transiently
            sound => sound,
        };
        let failure = match checked {
            Ok(bytes) if !has_damage || clear(&mut shared.core(), key, &row) => {
                read.sound.push(Moving { key, file: row.file, digest: row.digest, bytes });
                continue;
            }
            Ok(_) => Failed { row, error: None },
            Err(failure) => failure,
        };
        failed.entry(key.0).or_default().insert(key.1, failure);
    }
    for (ledger, failed) in failed {
        judge(shared, ledger, failed, &mut read)?;
    }
    Ok(read)
}

/// The bytes that were read, if they are this entry. A refusal stays an error, because it says nothing about the bytes.
fn check(key: RowKey, row: Row, read: io::Result<Bytes>) -> io::Result<Result<Bytes, Failed>> {
    match read {
        Ok(bytes) if is_entry(key, row.digest, &bytes) => Ok(Ok(bytes)),
        Ok(_) => Ok(Err(Failed { row, error: None })),
        Err(error) if is_refusal(&error) => Err(error),
        Err(error) => Ok(Err(Failed { row, error: Some(error) })),
    }
}

/// Whether the bytes are this entry, and match its digest.
pub(super) fn is_entry(key: RowKey, digest: u32, bytes: &Bytes) -> bool {
    let entry = Entry::decode(bytes.clone());
    entry.is_ok_and(|entry| ((entry.ledger, entry.id), entry.digest) == (key, digest))
}

/// Takes back the record of damage for a row that is sound. False if a move has given the row up: the record is then all that
/// remains of the entry (D8).
fn clear(core: &mut Core, (ledger, entry): RowKey, row: &Row) -> bool {
    if core.ledgers.is_damaged(ledger, entry, row) && !is_kept(core, row.file) {
        return false;
    }
    core.ledgers.forget_damaged(ledger, entry, row);
    true
}

/// Whether the file is in use, and not on its way to its release.
pub(super) fn is_kept(core: &Core, file: u64) -> bool {
    core.files.get(&file).is_some_and(|info| !info.dead && info.dead_at.is_none())
        && !core.moves.iter().any(|moved| moved.sources.contains(&file))
}

/// Sorts the failed rows of one ledger into replaced and damaged ones, and reports the damage that is new.
fn judge(
    shared: &BookieState,
    ledger: LedgerId,
    failed: BTreeMap<EntryId, Failed>,
    read: &mut Read,
) -> io::Result<()> {
    let (Some(&first), Some(&last)) = (failed.keys().next(), failed.keys().next_back()) else {
        return Ok(());
    };
    let view = View::of(&shared.core());
    let served = match look_up(shared, view, ledger, first, last, Hidden::Omit) {
        Err(error) if is_refusal(&error) => return Err(error),
        served => served.unwrap_or_default(),
    };
    for (entry, failure) in failed {
        let (key, row) = ((ledger, entry), failure.row);
        let is_other = |other: &&Row| **other != row && is_kept(&shared.core(), other.file);
        if let Some(&other) = served.get(&entry).filter(is_other)
            && check(key, other, spans::read_one(shared, &other))?.is_ok()
        {
            let mut core = shared.core();
            // A look-up prefers the later row by itself.
            let is_later = (other.file, other.position) > (row.file, row.position);
            if is_later || !core.files.contains_key(&row.file) {
                core.ledgers.forget_damaged(ledger, entry, &row);
            }
            read.replaced.push((key, other.file));
        } else {
            report(shared, key, &failure, read);
        }
    }
    Ok(())
}

/// Adds a failed row that has no other copy to the result, and reports it unless it is known.
fn report(shared: &BookieState, key: RowKey, failure: &Failed, read: &mut Read) {
    let ((ledger, entry), row) = (key, failure.row);
    let is_missing = !shared.files.has(row.file);
    let is_unreadable = failure.error.is_some() && !is_missing;
    let is_new = {
        let mut core = shared.core();
        let is_known = core.ledgers.is_damaged(ledger, entry, &row);
        // The ledger may have been dropped meanwhile, or the file moved.
        if !core.ledgers.validity(ledger).admits(&row) {
            return core.ledgers.forget_damaged(ledger, entry, &row);
        }
        if !is_known && !is_kept(&core, row.file) {
            return;
        }
        // LIST omits the entries of a missing file without a record. Rows beyond the limit are recorded once others are repaired.
        !is_known && !is_missing && core.ledgers.can_note_damaged()
    };
    read.damaged.push((key, row));
    read.is_new |= is_new;
    read.is_unreadable |= is_unreadable;
    if is_new {
        let reason = &match &failure.error {
            Some(error) => format!("it cannot be read: {error}"),
            None => "its bytes fail their check".to_owned(),
        };
        damage::found(shared, Damage::Entry { ledger, entry, row, is_unreadable, reason });
    }
}
