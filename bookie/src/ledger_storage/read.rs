//! Answers to READ (D9): held, the explicit no, or unknown. A look-up that failed is never an explicit no.

use std::{collections::BTreeMap, io};

use bytes::Bytes;
use geminga_ledger::{
    bookie_rpc::{EntryAnswer, EntryRange, Unknown},
    entry::Entry,
};
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::is_refusal;

use super::look_up::{View, look_up};
use crate::{
    fencing::Row,
    state::{BookieState, Core},
};

/// One entry of a read, as far as the state in memory shows.
#[derive(Debug)]
pub(crate) enum Wanted {
    /// From the write cache.
    Recent(Entry),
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

/// Collects the in-memory state of a range, in order, until `bytes_max` or `entries_max` is reached. Returns at least one entry.
pub(crate) fn collect(
    core: &Core,
    ledger: LedgerId,
    range: EntryRange,
    bytes_max: usize,
    entries_max: u64,
) -> Vec<Wanted> {
    let last = EntryId(
        range.last.0.min(range.first.0.saturating_add(entries_max.max(1) - 1)).max(range.first.0),
    );
    let rows = core.ledgers.rows(ledger, range.first, last);
    let highest = core.ledgers.highest(ledger);
    let mut wanted = Vec::new();
    let mut bytes = 0;
    for id in (range.first.0..=last.0).map(EntryId) {
        if bytes >= bytes_max && !wanted.is_empty() {
            break;
        }
        wanted.push(match (core.cache.get(ledger, id), rows.get(&id)) {
            (Some(entry), _) => {
                bytes += entry.payload.len();
                Wanted::Recent(entry)
            }
            (None, Some(row)) => {
                bytes += row.length as usize;
                Wanted::At(id, *row)
            }
            (None, None) if highest >= Some(id) => Wanted::Unknown(id),
            (None, None) => Wanted::Missing,
        });
    }
    wanted
}

/// Whether the disk must be read.
pub(crate) fn needs_disk(wanted: &[Wanted]) -> bool {
    wanted.iter().any(|wanted| matches!(wanted, Wanted::At(..) | Wanted::Unknown(_)))
}

/// The most bytes in one read from a file, and the largest gap between two entries of one read.
const READ_BYTES_MAX: u64 = 1 << 20;
const GAP_BYTES_MAX: u64 = 128 << 10;

/// Fetches the rest from the disk. Blocking.
pub(crate) fn fetch(
    shared: &BookieState,
    view: View,
    ledger: LedgerId,
    wanted: Vec<Wanted>,
    bytes_max: usize,
) -> Vec<Got> {
    let mut unknown = wanted.iter().filter_map(|wanted| match wanted {
        Wanted::Unknown(id) => Some(*id),
        _ => None,
    });
    let found = match (unknown.next(), unknown.last()) {
        (None, _) => Ok(BTreeMap::new()),
        (Some(first), last) => look_up(shared, view, ledger, first, last.unwrap_or(first)),
    };
    let row = |wanted: &Wanted| match (wanted, &found) {
        (Wanted::At(id, row), _) => Some((*id, *row)),
        (Wanted::Unknown(id), Ok(found)) => found.get(id).map(|row| (*id, *row)),
        _ => None,
    };
    let rows: Vec<_> = wanted.iter().map(row).collect();
    let mut together = Together::default();
    let mut bytes = 0;
    let mut got = Vec::with_capacity(wanted.len());
    for (at, wanted) in wanted.into_iter().enumerate() {
        if bytes >= bytes_max && !got.is_empty() {
            break;
        }
        got.push(match (wanted, &found, rows[at]) {
            (Wanted::Recent(entry), ..) => Got::Held(entry),
            (_, _, Some((id, row))) => {
                let left = bytes_max.saturating_sub(bytes) as u64;
                match together.read(shared, &rows[at..], left) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {
                        read_moved(shared, ledger, id, row, error)
                    }
                    read => check_entry(shared, ledger, id, row, read),
                }
            }
            (Wanted::Unknown(_), Err(error), None) => {
                Got::Unknown(look_up_error(shared, ledger, error))
            }
            _ => Got::Missing,
        });
        if let Some(Got::Held(entry)) = got.last() {
            bytes += entry.payload.len();
        }
    }
    got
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
    match look_up(shared, view, ledger, id, id) {
        Ok(found) => found
            .get(&id)
            .map_or(Got::Unknown(Unknown::Busy), |row| read_entry(shared, ledger, id, *row)),
        Err(error) => Got::Unknown(look_up_error(shared, ledger, &error)),
    }
}

/// Reads adjacent entries of one file together.
#[derive(Debug, Default)]
struct Together {
    file: u64,
    start: u64,
    bytes: Bytes,
}

impl Together {
    /// Returns the bytes of the first row. Nearby later rows are read along with it, up to about `bytes_max`.
    fn read(
        &mut self,
        shared: &BookieState,
        rows: &[Option<(EntryId, Row)>],
        bytes_max: u64,
    ) -> io::Result<Bytes> {
        let Some(Some((_, first))) = rows.first() else { return Ok(Bytes::new()) };
        let within = first.file == self.file
            && first.position >= self.start
            && first.position + u64::from(first.length) <= self.start + self.bytes.len() as u64;
        if !within {
            let mut end = first.position + u64::from(first.length);
            for (_, next) in rows.iter().skip(1).flatten() {
                let next_end = next.position + u64::from(next.length);
                let near = next.file == first.file
                    && (end..=end + GAP_BYTES_MAX).contains(&next.position)
                    && next_end - first.position <= READ_BYTES_MAX.min(bytes_max);
                if !near {
                    break;
                }
                end = next_end;
            }
            let mut bytes = vec![0u8; (end - first.position) as usize];
            let got = shared.files.get(first.file)?.read_at(&mut bytes, first.position)?;
            bytes.truncate(got);
            *self = Self { file: first.file, start: first.position, bytes: Bytes::from(bytes) };
        }
        let from = ((first.position - self.start) as usize).min(self.bytes.len());
        let to = (from + first.length as usize).min(self.bytes.len());
        Ok(self.bytes.slice(from..to))
    }
}

/// Reads one entry and checks that it matches the row.
pub(crate) fn read_entry(shared: &BookieState, ledger: LedgerId, id: EntryId, row: Row) -> Got {
    let read = Together::default().read(shared, &[Some((id, row))], 0);
    check_entry(shared, ledger, id, row, read)
}

fn check_entry(
    shared: &BookieState,
    ledger: LedgerId,
    id: EntryId,
    row: Row,
    read: io::Result<Bytes>,
) -> Got {
    match read.map(Entry::decode) {
        Ok(Ok(entry)) if (entry.ledger, entry.id, entry.digest) == (ledger, id, row.digest) => {
            Got::Held(entry)
        }
        Ok(result) => {
            shared.metrics.damage_found.inc();
            let reason = result
                .err()
                .map_or_else(|| "bytes of another entry".to_owned(), |damage| damage.to_string());
            tracing::error!(
                bookie_id = shared.config.id,
                ledger_id = ledger.0,
                entry_id = id.0,
                file = row.file,
                position = row.position,
                reason,
                "stored entry is damaged"
            );
            shared.core().ledgers.note_damaged(ledger, id, row);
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
            shared.metrics.damage_found.inc();
            let file = row.file;
            tracing::error!(bookie_id = shared.config.id, ledger_id = ledger.0, entry_id = id.0, file, %error, "stored entry cannot be read");
            Got::Unknown(Unknown::Io(error.to_string()))
        }
    }
}

/// Whether the file was released, and the entry with it because its bytes were damaged.
fn is_gone(shared: &BookieState, ledger: LedgerId, id: EntryId, row: Row) -> bool {
    let core = shared.core();
    core.ledgers.is_damaged(ledger, id, &row) && !core.files.contains_key(&row.file)
}

/// Counts and logs a look-up on disk that failed; its entries are unknown (D9).
pub(crate) fn look_up_error(shared: &BookieState, ledger: LedgerId, error: &io::Error) -> Unknown {
    if is_refusal(error) {
        tracing::warn!(bookie_id = shared.config.id, ledger_id = ledger.0, %error, "cannot look up entries now");
        return Unknown::Busy;
    }
    shared.metrics.damage_found.inc();
    tracing::error!(bookie_id = shared.config.id, ledger_id = ledger.0, %error, "look-up failed");
    match error.kind() {
        io::ErrorKind::InvalidData => Unknown::Damaged,
        _ => Unknown::Io(error.to_string()),
    }
}

/// LIST: the rows of held and synced entries of a range. Blocking.
pub(crate) fn list(
    shared: &BookieState,
    view: View,
    ledger: LedgerId,
    range: EntryRange,
    in_memory: BTreeMap<EntryId, Row>,
) -> Result<BTreeMap<EntryId, Row>, Unknown> {
    let mut rows = look_up(shared, view, ledger, range.first, range.last)
        .map_err(|e| look_up_error(shared, ledger, &e))?;
    rows.extend(in_memory);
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
