//! The encoding and files of a checkpoint (D5(a)). Rows are in separate tables; a checkpoint holds the flags, the limbo bound, the
//! ledger sets and the list of files.
//!
//! ```text
//! | magic u64 | crc u32 | length u32 | protobuf body |     checkpoint-<sequence>, named by atomic rename
//! ```

use std::{collections::BTreeSet, io};

use bytes::{Buf, BufMut};
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::{Disk, DiskFile, OpenMode, SharedDisk, is_refusal};
use prost::Message;

use crate::{
    crash_points::{CrashPoint, CrashPoints},
    fencing::{LedgerSummary, MemoryTable, Row},
    journal::format::{Bound, Kind, crc32c},
    ledger_set::LedgerSet,
    newer::{Newer, is_newer, number_of},
};

const MAGIC: &[u8; 8] = b"GMCHECK1";
const HEADER_BYTES: usize = 16;
const BODY_BYTES_MAX: usize = 1 << 30;
/// The format number of a body whose rows are in index files, for all journal files together.
pub(crate) const INDEXED: u32 = 1;
/// The format number of a body whose rows are in one table per file.
pub(crate) const BY_FILE: u32 = 2;

/// The metadata of a file of groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileInfo {
    pub(crate) kind: Kind,
    /// Numbers of its first and last group.
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// Ledgers with entries in it whose rows are in index files.
    pub(crate) ledgers: LedgerSet,
    /// It has a table of its own rows.
    pub(crate) has_rows: bool,
    /// The checkpoint since which the file has no live data.
    pub(crate) dead_at: Option<u64>,
    /// For a run: the journal file that was current when the run was created.
    pub(crate) copied_at: Option<u64>,
    /// A move would not make it faster to read: a run was merged from many runs, and a journal file is not interleaved.
    pub(crate) joined: bool,
    /// The times at which it received its last entry, and at which its checksums were last verified, in milliseconds since 1970.
    pub(crate) sealed_ms: u64,
    pub(crate) checked_ms: u64,
    /// The file has no live data, which the next checkpoint will record. Recomputed after a start.
    pub(crate) dead: bool,
    /// Bytes of live entries at the last count, and of those among them that are likely to be deleted soon; in memory only.
    pub(crate) live: u64,
    pub(crate) leaving: u64,
    /// The number of ledgers with live entries at the last count.
    pub(crate) ledgers_live: u64,
    /// For a journal file: when maintenance first saw entries in it while it was written; in memory only.
    pub(crate) begun_ms: Option<u64>,
}

/// The position of the newest group that the checkpoint covers. Replay starts there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) number: u64,
    pub(crate) file: u64,
    pub(crate) position: u64,
}

/// The content of a checkpoint.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Checkpoint {
    /// [`INDEXED`] or [`BY_FILE`].
    pub(crate) format: u32,
    pub(crate) sequence: u64,
    pub(crate) mark: Mark,
    pub(crate) ledgers: Vec<LedgerSummary>,
    pub(crate) limbo: Option<Bound>,
    pub(crate) tombstones: LedgerSet,
    pub(crate) moved_away: LedgerSet,
    /// Sequences of the index files, newest first.
    pub(crate) indexes: Vec<u64>,
    pub(crate) files: Vec<(u64, FileInfo)>,
    /// Sequences of the tables of extents, newest first.
    pub(crate) extents: Vec<u64>,
    /// The number of the next file.
    pub(crate) next_file: u64,
    /// Entries whose bytes are known to be damaged.
    pub(crate) damaged: MemoryTable,
}

#[derive(Clone, PartialEq, Message)]
struct Run {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    last: u64,
}

#[derive(Clone, PartialEq, Message)]
struct WireLedger {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(bool, tag = "2")]
    fenced: bool,
    #[prost(uint64, optional, tag = "3")]
    lac: Option<u64>,
    #[prost(uint64, optional, tag = "4")]
    indexed_max: Option<u64>,
    #[prost(uint64, optional, tag = "5")]
    valid_from_file: Option<u64>,
    #[prost(uint64, tag = "6")]
    valid_from_position: u64,
    #[prost(uint64, tag = "7")]
    bytes: u64,
    #[prost(bool, tag = "8")]
    doubtful: bool,
}

#[derive(Clone, PartialEq, Message)]
struct WireFile {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(uint64, tag = "2")]
    first: u64,
    #[prost(uint64, tag = "3")]
    last: u64,
    #[prost(message, repeated, tag = "4")]
    ledgers: Vec<Run>,
    #[prost(uint64, optional, tag = "5")]
    dead_at: Option<u64>,
    #[prost(bool, tag = "6")]
    is_run: bool,
    #[prost(bool, tag = "7")]
    has_rows: bool,
    #[prost(uint64, optional, tag = "8")]
    copied_at: Option<u64>,
    #[prost(uint64, tag = "9")]
    sealed_ms: u64,
    #[prost(uint64, tag = "10")]
    checked_ms: u64,
    #[prost(bool, tag = "11")]
    joined: bool,
}

#[derive(Clone, PartialEq, Message)]
struct WireDamaged {
    #[prost(uint64, tag = "1")]
    ledger: u64,
    #[prost(uint64, tag = "2")]
    entry: u64,
    #[prost(uint64, tag = "3")]
    file: u64,
    #[prost(uint64, tag = "4")]
    position: u64,
    #[prost(uint32, tag = "5")]
    length: u32,
    #[prost(fixed32, tag = "6")]
    digest: u32,
}

#[derive(Clone, PartialEq, Message)]
struct WireBound {
    #[prost(uint32, tag = "1")]
    generation: u32,
    #[prost(int64, tag = "2")]
    revision: i64,
}

#[derive(Clone, PartialEq, Message)]
struct WireCheckpoint {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(uint64, tag = "2")]
    sequence: u64,
    #[prost(uint64, tag = "3")]
    mark_number: u64,
    #[prost(uint64, tag = "4")]
    mark_file: u64,
    #[prost(uint64, tag = "5")]
    mark_position: u64,
    #[prost(message, repeated, tag = "6")]
    ledgers: Vec<WireLedger>,
    #[prost(message, optional, tag = "7")]
    limbo: Option<WireBound>,
    #[prost(message, repeated, tag = "8")]
    tombstones: Vec<Run>,
    #[prost(message, repeated, tag = "9")]
    moved_away: Vec<Run>,
    #[prost(uint64, repeated, tag = "10")]
    indexes: Vec<u64>,
    #[prost(message, repeated, tag = "11")]
    files: Vec<WireFile>,
    #[prost(uint64, repeated, tag = "12")]
    extents: Vec<u64>,
    #[prost(uint64, tag = "13")]
    next_file: u64,
    #[prost(message, repeated, tag = "14")]
    damaged: Vec<WireDamaged>,
}

fn to_runs(set: &LedgerSet) -> Vec<Run> {
    set.runs().iter().map(|&(first, last)| Run { first, last }).collect()
}

fn from_runs(runs: &[Run]) -> Option<LedgerSet> {
    LedgerSet::from_runs(runs.iter().map(|run| (run.first, run.last)).collect())
}

impl Checkpoint {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let body = WireCheckpoint {
            format: self.format,
            sequence: self.sequence,
            mark_number: self.mark.number,
            mark_file: self.mark.file,
            mark_position: self.mark.position,
            ledgers: self.ledgers.iter().map(wire_ledger).collect(),
            limbo: self.limbo.map(|bound| WireBound {
                generation: bound.generation.into(),
                revision: bound.revision,
            }),
            tombstones: to_runs(&self.tombstones),
            moved_away: to_runs(&self.moved_away),
            indexes: self.indexes.clone(),
            files: self.files.iter().map(|(number, info)| wire_file(*number, info)).collect(),
            extents: self.extents.clone(),
            next_file: self.next_file,
            damaged: self.damaged.iter().map(wire_damaged).collect(),
        }
        .encode_to_vec();
        let mut bytes = Vec::with_capacity(HEADER_BYTES + body.len());
        bytes.put_slice(MAGIC);
        bytes.put_u32_le(crc32c(&body));
        bytes.put_u32_le(body.len() as u32);
        bytes.extend_from_slice(&body);
        bytes
    }

    /// Reads a checkpoint; none for any damage.
    ///
    /// # Errors
    /// [`Newer`]: the checkpoint is intact, but has a later format.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Option<Self>, Newer> {
        let later = |found| Newer { what: "a checkpoint", found };
        let Some((magic, mut header)) = bytes.get(..HEADER_BYTES).map(|head| head.split_at(8))
        else {
            return Ok(None);
        };
        if let Some(found) = number_of(magic, MAGIC) {
            return Err(later(found));
        }
        let (crc, length) = (header.get_u32_le(), header.get_u32_le() as usize);
        let body = &bytes[HEADER_BYTES..];
        let whole = length <= BODY_BYTES_MAX && body.len() == length && crc == crc32c(body);
        if magic != MAGIC || !whole {
            return Ok(None);
        }
        match WireCheckpoint::decode(body) {
            Ok(wire) if wire.format > BY_FILE => Err(later(wire.format)),
            Ok(wire) if wire.format >= INDEXED => Ok(Self::of(wire)),
            _ => Ok(None),
        }
    }

    fn of(wire: WireCheckpoint) -> Option<Self> {
        let limbo = match wire.limbo {
            None => None,
            Some(bound) => Some(Bound {
                generation: u8::try_from(bound.generation).ok()?,
                revision: bound.revision,
            }),
        };
        let file = |file: &WireFile| {
            let info = FileInfo {
                kind: if file.is_run { Kind::Run } else { Kind::Journal },
                first: file.first,
                last: file.last,
                ledgers: from_runs(&file.ledgers)?,
                has_rows: file.has_rows,
                dead_at: file.dead_at,
                copied_at: file.copied_at,
                joined: file.joined,
                sealed_ms: file.sealed_ms,
                checked_ms: file.checked_ms,
                dead: file.dead_at.is_some(),
                live: 0,
                leaving: 0,
                ledgers_live: 0,
                begun_ms: None,
            };
            Some((file.number, info))
        };
        let damaged = |row: &WireDamaged| {
            let key = (LedgerId(row.ledger), EntryId(row.entry));
            let (file, position, length) = (row.file, row.position, row.length);
            (key, Row { file, position, length, digest: row.digest })
        };
        Some(Self {
            format: wire.format,
            sequence: wire.sequence,
            mark: Mark {
                number: wire.mark_number,
                file: wire.mark_file,
                position: wire.mark_position,
            },
            ledgers: wire.ledgers.iter().map(summary).collect(),
            limbo,
            tombstones: from_runs(&wire.tombstones)?,
            moved_away: from_runs(&wire.moved_away)?,
            indexes: wire.indexes,
            files: wire.files.iter().map(file).collect::<Option<_>>()?,
            extents: wire.extents,
            next_file: wire.next_file,
            damaged: wire.damaged.iter().map(damaged).collect(),
        })
    }
}

fn wire_ledger(summary: &LedgerSummary) -> WireLedger {
    WireLedger {
        id: summary.ledger.0,
        fenced: summary.fenced,
        lac: summary.lac.map(|lac| lac.0),
        indexed_max: summary.highest.map(|entry| entry.0),
        valid_from_file: summary.valid_from.map(|place| place.0),
        valid_from_position: summary.valid_from.map_or(0, |place| place.1),
        bytes: summary.bytes,
        doubtful: summary.doubtful,
    }
}

fn wire_damaged((key, row): (&(LedgerId, EntryId), &Row)) -> WireDamaged {
    WireDamaged {
        ledger: key.0.0,
        entry: key.1.0,
        file: row.file,
        position: row.position,
        length: row.length,
        digest: row.digest,
    }
}

fn summary(wire: &WireLedger) -> LedgerSummary {
    LedgerSummary {
        ledger: LedgerId(wire.id),
        fenced: wire.fenced,
        lac: wire.lac.map(EntryId),
        highest: wire.indexed_max.map(EntryId),
        valid_from: wire.valid_from_file.map(|file| (file, wire.valid_from_position)),
        bytes: wire.bytes,
        doubtful: wire.doubtful,
    }
}

fn wire_file(number: u64, info: &FileInfo) -> WireFile {
    WireFile {
        number,
        first: info.first,
        last: info.last,
        ledgers: to_runs(&info.ledgers),
        dead_at: info.dead_at,
        is_run: info.kind == Kind::Run,
        has_rows: info.has_rows,
        copied_at: info.copied_at,
        sealed_ms: info.sealed_ms,
        checked_ms: info.checked_ms,
        joined: info.joined,
    }
}

fn name(sequence: u64) -> String {
    format!("checkpoint-{sequence:016x}")
}

/// The temporary name of a checkpoint while it is written.
pub(crate) const PART: &str = "part-checkpoint";

/// Makes a checkpoint durable: written, synced, read back, renamed, directory synced (D5(a)). Returns its length. On a full disk the
/// partial file is removed, and the error is `StorageFull`, which does not end the bookie (D10).
pub(crate) fn write(
    disk: &SharedDisk,
    crash: &CrashPoints,
    checkpoint: &Checkpoint,
) -> io::Result<u64> {
    write_bytes(disk, crash, checkpoint.sequence, &checkpoint.encode())
}

fn write_bytes(
    disk: &SharedDisk,
    crash: &CrashPoints,
    sequence: u64,
    bytes: &[u8],
) -> io::Result<u64> {
    remove_if_there(&**disk, PART)?;
    if bytes.len() > HEADER_BYTES + BODY_BYTES_MAX {
        let why = format!("a checkpoint of {} bytes could not be read again", bytes.len());
        return Err(io::Error::new(io::ErrorKind::StorageFull, why));
    }
    let file = disk.open(PART, OpenMode::CreateNew)?;
    let written = file.write_all_at(bytes, 0).and_then(|()| file.sync());
    if let Err(error) = written {
        if error.kind() == io::ErrorKind::StorageFull {
            remove_if_there(&**disk, PART)?;
        }
        return Err(error);
    }
    if !read_bytes(&*file).is_ok_and(|found| found == bytes) {
        return Err(unread("a checkpoint"));
    }
    crash.pass(CrashPoint::CheckpointSynced)?;
    disk.rename(PART, &name(sequence))?;
    crash.pass(CrashPoint::CheckpointRenamed)?;
    disk.sync_dir()?;
    crash.pass(CrashPoint::CheckpointDone)?;
    Ok(bytes.len() as u64)
}

/// Every checkpoint file, newest first; none where it cannot be read or fails its check.
pub(crate) fn read_all(disk: &SharedDisk) -> io::Result<Vec<(u64, Option<Checkpoint>)>> {
    let mut all = Vec::new();
    for found in disk.list()? {
        let Some(sequence) =
            found.strip_prefix("checkpoint-").and_then(|hex| u64::from_str_radix(hex, 16).ok())
        else {
            continue;
        };
        // A read that fails once may succeed the next time, and much depends on it.
        let tries = (0..3).map(|_| read(&**disk, &found));
        let content = tries.reduce(|first, next| if first.is_ok() { first } else { next });
        let content = match content.unwrap_or_else(|| Err(io::ErrorKind::NotFound.into())) {
            Err(error) if is_refusal(&error) || is_newer(&error) => return Err(error),
            content => content.ok().filter(|checkpoint| checkpoint.sequence == sequence),
        };
        if content.is_none() {
            tracing::error!(file = found, "checkpoint is unreadable or damaged");
        }
        all.push((sequence, content));
    }
    all.sort_by_key(|(sequence, _)| std::cmp::Reverse(*sequence));
    Ok(all)
}

fn read(disk: &dyn Disk, name: &str) -> io::Result<Checkpoint> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "checkpoint damaged");
    let bytes = read_bytes(&*disk.open(name, OpenMode::Read)?)?;
    Checkpoint::decode(&bytes)?.ok_or_else(damaged)
}

/// The error for written data that cannot be read back. Nothing relies on that data yet, so this is only a refusal, and the next
/// attempt may succeed.
pub(crate) fn unread(what: &str) -> io::Error {
    tracing::error!(what, "written data cannot be read back");
    io::Error::new(io::ErrorKind::ResourceBusy, format!("{what} cannot be read back"))
}

/// The bytes on the disk, not those in the page cache.
fn read_bytes(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    file.evict()?;
    let length = file.len()?.min((HEADER_BYTES + BODY_BYTES_MAX) as u64 + 1);
    let mut bytes = vec![0u8; length as usize];
    let got = file.read_at(&mut bytes, 0)?;
    bytes.truncate(got);
    Ok(bytes)
}

/// The name of an index file.
pub(crate) fn index_name(sequence: u64) -> String {
    format!("index-{sequence:016x}")
}

/// The names of the two copies of a table of extents.
pub(crate) fn extents_names(sequence: u64) -> [String; 2] {
    ["a", "b"].map(|copy| format!("extents-{sequence:016x}-{copy}"))
}

/// The sequence in the name of a table of extents.
pub(crate) fn extents_sequence(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("extents-")?.get(..16)?;
    u64::from_str_radix(digits, 16).ok()
}

/// Removes checkpoints and tables that neither kept checkpoint names, nor anything in use.
pub(crate) fn remove_old(
    disk: &SharedDisk,
    crash: &CrashPoints,
    checkpoints: &[u64],
    indexes: &[u64],
    extents: &[u64],
) -> io::Result<()> {
    let kept: BTreeSet<String> = checkpoints
        .iter()
        .map(|sequence| name(*sequence))
        .chain(indexes.iter().map(|sequence| index_name(*sequence)))
        .chain(extents.iter().flat_map(|sequence| extents_names(*sequence)))
        .collect();
    let mut removed = false;
    for found in disk.list()? {
        let ours = ["checkpoint-", "index-", "extents-"].iter().any(|kind| found.starts_with(kind));
        if ours && !kept.contains(&found) {
            disk.remove(&found)?;
            removed = true;
        }
    }
    if removed {
        crash.pass(CrashPoint::OldRemoved)?;
        disk.sync_dir()?;
    }
    Ok(())
}

pub(crate) fn remove_if_there(disk: &dyn Disk, name: &str) -> io::Result<()> {
    match disk.remove(name) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use geminga_runtime::{disk::MemoryDisk, random::Random};
    use proptest::prelude::*;

    use super::*;

    fn sample() -> Checkpoint {
        let mut tombstones = LedgerSet::default();
        tombstones.insert(LedgerId(3));
        let info = FileInfo {
            kind: Kind::Run,
            first: 1,
            last: 9,
            ledgers: tombstones.clone(),
            has_rows: true,
            dead_at: Some(4),
            copied_at: Some(1),
            sealed_ms: 5,
            checked_ms: 6,
            dead: true,
            live: 0,
            leaving: 0,
            joined: true,
            ledgers_live: 0,
            begun_ms: None,
        };
        let row = Row { file: 2, position: 70, length: 9, digest: u32::MAX };
        let summary = LedgerSummary {
            ledger: LedgerId(5),
            fenced: true,
            lac: Some(EntryId(0)),
            highest: None,
            valid_from: Some((4, 4096)),
            bytes: 77,
            doubtful: true,
        };
        Checkpoint {
            format: BY_FILE,
            sequence: 7,
            mark: Mark { number: 9, file: 2, position: 4096 },
            ledgers: vec![summary],
            limbo: Some(Bound { generation: 1, revision: -1 }),
            tombstones: tombstones.clone(),
            moved_away: tombstones,
            indexes: vec![7, 3],
            files: vec![(2, info)],
            extents: vec![8, 1],
            next_file: 12,
            damaged: [((LedgerId(5), EntryId(1)), row)].into_iter().collect(),
        }
    }

    #[test]
    fn a_checkpoint_comes_back_as_it_was_written() {
        assert_eq!(Checkpoint::decode(&sample().encode()), Ok(Some(sample())));
    }

    #[test]
    fn a_checkpoint_of_a_later_format_is_named_and_not_called_damaged() {
        let mut bytes = sample().encode();
        bytes[7] = b'2';
        assert_eq!(Checkpoint::decode(&bytes), Err(Newer { what: "a checkpoint", found: 2 }));
        let mut bytes = sample().encode();
        assert_eq!(bytes[HEADER_BYTES..HEADER_BYTES + 2], [8, 2], "the format comes first");
        bytes[HEADER_BYTES + 1] = 7;
        assert_eq!(Checkpoint::decode(&bytes), Ok(None), "damage, as its checksum tells");
        let crc = crc32c(&bytes[HEADER_BYTES..]);
        bytes[8..12].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Checkpoint::decode(&bytes), Err(Newer { what: "a checkpoint", found: 7 }));
    }

    #[test]
    fn a_checkpoint_too_large_to_be_read_is_refused_and_the_one_before_stands() {
        let disk: SharedDisk = std::sync::Arc::new(MemoryDisk::new(1 << 20, Random::from_seed(1)));
        let crash = CrashPoints::default();
        write(&disk, &crash, &sample()).expect("capacity");
        let huge = vec![0; HEADER_BYTES + BODY_BYTES_MAX + 1]; // never touched, so it takes no memory
        let error = write_bytes(&disk, &crash, 8, &huge).expect_err("too large");
        assert!(geminga_runtime::disk::is_refusal(&error), "it ends no bookie");
        assert!(error.to_string().contains("could not be read again"), "{error}");
        assert_eq!(read_all(&disk).expect("readable"), [(7, Some(sample()))]);
    }

    proptest! {
        #[test]
        fn any_flipped_bit_or_cut_is_found(bit: usize, cut: usize) {
            let bytes = sample().encode();
            let mut flipped = bytes.clone();
            let bit = bit % (bytes.len() * 8);
            flipped[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(Checkpoint::decode(&flipped), Ok(None));
            prop_assert_eq!(Checkpoint::decode(&bytes[..cut % bytes.len()]), Ok(None));
        }
    }
}
