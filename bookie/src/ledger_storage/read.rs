//! Answers to READ (D9): held, the explicit no, or unknown. A look-up that failed is never an explicit no.

use std::{collections::BTreeMap, io};

use geminga_ledger::{
    bookie_rpc::{EntryAnswer, EntryRange, EntryRun, ReadRequest, Unknown},
    entry::{ENTRY_HEADER_BYTES, Entry, EntryDamage},
};
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::is_refusal;
use tokio::time::Instant;

use super::{
    look_up::{Hidden, View, look_up, look_up_in_order},
    spans::{self, Filled},
};
use crate::{
    damage::{self, Damage},
    fencing::{Row, row_of},
    state::{BookieState, Core},
};

/// A read looks up at least this many entries of its range, in case they are smaller than the average of their ledger.
const LOOK_UP_ENTRIES_MIN: u64 = 64;

/// One entry of a read, as far as the state in memory shows.
#[derive(Debug)]
pub(crate) enum Wanted {
    /// In a file.
    At(EntryId, Row),
    /// Perhaps on disk.
    Unknown(EntryId),
    /// Neither in memory nor on disk.
    Missing,
}

/// The result of reading one entry from disk.
#[derive(Debug)]
pub(crate) enum Got {
    Held(Entry),
    Missing,
    Unknown(Unknown),
}

/// The result of reading a range from disk.
#[derive(Debug)]
pub(crate) enum Fetched {
    /// Each entry is there and matches its row, and the receiver verifies it.
    Run(EntryRun),
    Entries(Vec<Got>),
}

/// Collects the in-memory state of a range, in order, until `bytes_max` or `entries_max` is reached. Returns at least one entry.
pub(crate) fn collect(
    core: &Core,
    ledger: LedgerId,
    range: EntryRange,
    bytes_max: usize,
    entries_max: u64,
) -> Vec<Wanted> {
    let highest = core.ledgers.highest(ledger);
    // Rows beyond the budget would be looked up for nothing, so the ledger's average entry bounds their number.
    let average = core.ledgers.bytes(ledger) / highest.map_or(1, |id| id.0.saturating_add(1));
    let likely = (bytes_max as u64 / average.max(1) * 5 / 4).max(LOOK_UP_ENTRIES_MIN);
    let entries = likely.min(entries_max.max(1));
    let last =
        EntryId(range.last.0.min(range.first.0.saturating_add(entries - 1)).max(range.first.0));
    let rows = core.ledgers.rows(ledger, range.first, last);
    let mut wanted = Vec::with_capacity((last.0 - range.first.0) as usize + 1);
    let mut bytes = 0;
    for id in (range.first.0..=last.0).map(EntryId) {
        if bytes >= bytes_max && !wanted.is_empty() {
            break;
        }
        wanted.push(match row_of(&rows, id) {
            Some(row) => {
                bytes += payload_bytes(&row);
                Wanted::At(id, row)
            }
            None if highest >= Some(id) => Wanted::Unknown(id),
            None => Wanted::Missing,
        });
    }
    wanted
}

fn payload_bytes(row: &Row) -> usize {
    (row.length as usize).saturating_sub(ENTRY_HEADER_BYTES)
}

/// Whether the disk must be read.
pub(crate) fn needs_disk(wanted: &[Wanted]) -> bool {
    wanted.iter().any(|wanted| matches!(wanted, Wanted::At(..) | Wanted::Unknown(_)))
}

/// Looks up the other rows, and reads entries until the request's budget is reached. Blocking.
pub(crate) fn fetch(
    shared: &BookieState,
    view: View,
    request: &ReadRequest,
    wanted: &[Wanted],
) -> Fetched {
    let ReadRequest { ledger, range, bytes_max, .. } = *request;
    if request.deadline <= Instant::now() {
        // Its caller has left, and others wait for the disk.
        return Fetched::Entries(vec![Got::Unknown(Unknown::Timeout)]);
    }
    let mut unknown = wanted.iter().filter_map(|wanted| match wanted {
        Wanted::Unknown(id) => Some(*id),
        _ => None,
    });
    let found = match (unknown.next(), unknown.next_back()) {
        (None, _) => Ok(Vec::new()),
        (Some(first), last) => {
            look_up_in_order(shared, view, ledger, first, last.unwrap_or(first), Hidden::Fail)
        }
    };
    let row = |wanted: &Wanted| match (wanted, &found) {
        (Wanted::At(id, row), _) => Some((*id, *row)),
        (Wanted::Unknown(id), Ok(found)) => row_of(found, *id).map(|row| (*id, row)),
        _ => None,
    };
    let (mut rows, mut bytes, mut count) = (Vec::with_capacity(wanted.len()), 0, 0);
    while count < wanted.len() && (count == 0 || bytes < bytes_max) {
        if let Some((_, row)) = row(&wanted[count]) {
            bytes += payload_bytes(&row);
            rows.push(row);
        }
        count += 1;
    }
    let filled = Filled::read(shared, &rows);
    shared.metrics.read_bytes.inc_by(filled.bytes());
    let damaged = shared.core().ledgers.damaged(ledger, range.first, range.last);
    let is_expected = |index: usize, stored: &[u8]| {
        let id = EntryId(range.first.0 + index as u64);
        Entry::identify(stored) == Some((ledger, id, rows[index].digest))
    };
    let may_be_run = !request.verify && damaged.is_empty() && rows.len() == count && count > 0;
    if may_be_run && let Some(places) = filled.places(is_expected) {
        return Fetched::Run(filled.into_run(shared, places));
    }
    let mut reads = filled.into_entries(shared).into_iter();
    let got =
        |wanted: &Wanted| match (row(wanted).and_then(|row| Some((row, reads.next()?))), &found) {
            (Some(((id, row), Err(error))), _) if error.kind() == io::ErrorKind::NotFound => {
                read_moved(shared, ledger, id, row, error)
            }
            (Some(((id, row), read)), _) => {
                let verify = request.verify || damaged.contains_key(&id);
                let parse = if verify { Entry::decode } else { Entry::parse };
                check_entry(shared, ledger, id, row, read.map(parse))
            }
            (None, Err(error)) if matches!(wanted, Wanted::Unknown(_)) => {
                Got::Unknown(look_up_error(shared, ledger, error))
            }
            (None, _) => Got::Missing,
        };
    Fetched::Entries(wanted[..count].iter().map(got).collect())
}

/// Reads an entry whose file was released after its row was looked up. The entry is now in a run.
fn read_moved(
    shared: &BookieState,
    ledger: LedgerId,
    id: EntryId,
    row: Row,
    error: io::Error,
) -> Got {
    let view = {
        let core = shared.core();
        if core.files.contains_key(&row.file) || core.ledgers.is_damaged(ledger, id, &row) {
            drop(core);
            return check_entry(shared, ledger, id, row, Err(error));
        }
        View::of(&core)
    };
    match look_up(shared, view, ledger, id, id, Hidden::Fail) {
        Ok(found) => found
            .get(&id)
            .map_or(Got::Unknown(Unknown::Busy), |row| read_entry(shared, ledger, id, *row)),
        Err(error) => Got::Unknown(look_up_error(shared, ledger, &error)),
    }
}

/// Reads one entry and checks that it matches the row.
pub(crate) fn read_entry(shared: &BookieState, ledger: LedgerId, id: EntryId, row: Row) -> Got {
    check_entry(shared, ledger, id, row, spans::read_one(shared, &row).map(Entry::decode))
}

fn check_entry(
    shared: &BookieState,
    ledger: LedgerId,
    id: EntryId,
    row: Row,
    read: io::Result<Result<Entry, EntryDamage>>,
) -> Got {
    match read {
        Ok(Ok(entry)) if (entry.ledger, entry.id, entry.digest) == (ledger, id, row.digest) => {
            Got::Held(entry)
        }
        Ok(result) => {
            let reason = result
                .err()
                .map_or_else(|| "bytes of another entry".to_owned(), |damage| damage.to_string());
            let (entry, reason) = (id, reason.as_str());
            damage::found(
                shared,
                Damage::Entry { ledger, entry, row, is_unreadable: false, reason },
            );
            Got::Unknown(Unknown::Damaged)
        }
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            tracing::warn!(bookie_id = shared.config.id, %error, "stored entry cannot be read now");
            Got::Unknown(Unknown::Busy)
        }
        // The file may have been released since the row was looked up.
        Err(_) if shared.core().ledgers.is_dropped(ledger) => Got::Unknown(Unknown::Dropped),
        Err(error)
            if error.kind() == io::ErrorKind::NotFound && is_gone(shared, ledger, id, row) =>
        {
            Got::Unknown(Unknown::Damaged)
        }
        Err(error) => {
            let (file, reason) = (row.file, &format!("it cannot be read: {error}"));
            let found = if shared.files.has(file) {
                Damage::Entry { ledger, entry: id, row, is_unreadable: true, reason }
            } else {
                tracing::error!(
                    bookie_id = shared.config.id,
                    ledger_id = ledger.0,
                    file,
                    "stored entry cannot be read: its file is missing"
                );
                Damage::MissingFile(file)
            };
            damage::found(shared, found);
            // Not `Damaged`: readers and recoveries skip an entry whose only copy is, and this error may pass (RD4, R3).
            Got::Unknown(Unknown::Io(error.to_string()))
        }
    }
}

/// Whether the file was released, and the entry with it because its bytes were damaged.
fn is_gone(shared: &BookieState, ledger: LedgerId, id: EntryId, row: Row) -> bool {
    let core = shared.core();
    core.ledgers.is_damaged(ledger, id, &row) && !core.files.contains_key(&row.file)
}

/// Reports a look-up on disk that failed. Its entries are unknown (D9), and not damaged, since tables are rebuilt.
pub(crate) fn look_up_error(shared: &BookieState, ledger: LedgerId, error: &io::Error) -> Unknown {
    if is_refusal(error) {
        tracing::warn!(bookie_id = shared.config.id, ledger_id = ledger.0, %error, "cannot look up entries now");
        return Unknown::Busy;
    }
    tracing::error!(bookie_id = shared.config.id, ledger_id = ledger.0, %error, "look-up failed");
    damage::found(shared, Damage::Ledgers(&[ledger]));
    Unknown::Io(error.to_string())
}

/// LIST: the rows of held and synced entries of a range. Blocking.
pub(crate) fn list(
    shared: &BookieState,
    view: View,
    ledger: LedgerId,
    range: EntryRange,
    hidden: Hidden,
) -> Result<BTreeMap<EntryId, Row>, Unknown> {
    let mut rows = look_up(shared, view, ledger, range.first, range.last, hidden)
        .map_err(|e| look_up_error(shared, ledger, &e))?;
    let mut known = None;
    rows.retain(|_, row| {
        let there = known.filter(|(file, _)| *file == row.file);
        let (_, there) = *known.insert(there.unwrap_or((row.file, shared.files.has(row.file))));
        there // entries of a missing file are copied again (A2)
    });
    Ok(rows)
}

/// The answers to a READ. Entries that were not found get the answer `missing`.
pub(crate) fn answers(got: Vec<Got>, missing: &EntryAnswer) -> Vec<EntryAnswer> {
    got.into_iter()
        .map(|got| match got {
            Got::Held(entry) => EntryAnswer::Held(entry),
            Got::Missing => missing.clone(),
            Got::Unknown(why) => EntryAnswer::Unknown(why),
        })
        .collect()
}
