//! The on-disk encoding of journal groups and records (D4). Pure: it does no file I/O.
//!
//! ```text
//! | header 64 bytes                                                        | records ...        | zeroes |
//! | magic | crc | nonce | file | number | first_live | length | count | 0  | `length` bytes     | to 4 KiB
//!   u32     u32   16 B    u64    u64      u64          u32      u32     u64
//! record: | kind u8 | flags u8 | 0 u16 | length u32 | body |
//! ```
//! `crc` is CRC32C over everything from the nonce to the end of the records. A group starts on a device block and is padded with
//! zeroes to a block boundary, so that no later write touches a block that holds synced bytes. `first_live` is the number of the
//! file's first group that is not a copy. Older files end just before that group, whatever else they hold (T46).
//!
//! Runs, which hold entries that outlived their journal file, have the same groups under another magic word. They are numbered from
//! 1 in each run.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use geminga_ledger::entry::{ENTRY_HEADER_BYTES, ENTRY_PAYLOAD_BYTES_MAX, Entry};
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::BlockBuffer;

use crate::newer::{Newer, number_of};

/// The device block that groups are aligned to, bytes.
pub const BLOCK_BYTES: usize = 4096;
/// Bytes of a group's header.
pub const GROUP_HEADER_BYTES: usize = 64;
/// The position of `length` in a group's header.
const LENGTH_AT: usize = 48;
/// Bytes in front of a record's body.
pub const RECORD_HEADER_BYTES: usize = 8;
/// The largest group, in bytes. A greater length means damage, and is checked before anything is allocated (S4).
pub const GROUP_BYTES_MAX: usize = 64 << 20;
/// The highest record kind, and all known flags. The only flag marks a recovery add.
const KIND_MAX: u8 = 5;
const FLAGS_MAX: u8 = 1;

/// The kind of a file of groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Entries in the order in which they came.
    #[default]
    Journal,
    /// Entries sorted by ledger.
    Run,
}

impl Kind {
    fn magic(self) -> &'static [u8; 4] {
        match self {
            Self::Journal => b"GMJ1",
            Self::Run => b"GMR1",
        }
    }
}

/// The directory's nonce: 128 random bits, kept in its cookie and never revealed (D4).
pub type Nonce = [u8; 16];

/// A group's header: where the group belongs, and how large it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupHeader {
    /// Number of the file it was written for; stale groups of a reused file carry another (D5(c)).
    pub file: u64,
    /// The group's number: consecutive within a directory, from 1.
    pub number: u64,
    /// The first number of this file that is not a copy of an older file's group.
    pub first_live: u64,
    /// Bytes of records.
    pub length: u32,
    /// The number of records.
    pub count: u32,
}

impl GroupHeader {
    /// The group's size on disk in bytes, including padding.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        (GROUP_HEADER_BYTES + self.length as usize).next_multiple_of(BLOCK_BYTES) as u64
    }

    /// Whether it was copied forward at a start (D3).
    #[must_use]
    pub fn is_copy(&self) -> bool {
        self.number < self.first_live
    }
}

/// A record without its entry's bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// An entry. `position` is that of its encoding, in bytes from the group's start.
    Add {
        ledger: LedgerId,
        entry: EntryId,
        lac: Option<EntryId>,
        position: u32,
        length: u32,
        digest: u32,
    },
    /// The ledger is fenced (D2).
    Fence(LedgerId),
    /// The ledger was Deleted and is dropped for ever (D13).
    Tombstone(LedgerId),
    /// The ledger moved away: fenced for ever, data dropped (D13).
    MovedAway(LedgerId),
    /// The limbo bound for damage in earlier groups. Later starts do not judge that damage again (D8).
    Limbo(Bound),
}

/// A limbo bound: every ledger created at or below it is in limbo (D8).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bound {
    /// The cluster's generation when the bound was taken.
    pub generation: u8,
    /// The store's revision when the bound was taken.
    pub revision: i64,
}

/// Builds one group in a reusable buffer. The buffer holds the only copy of entries that is made on their way to the disk.
#[derive(Debug, Default)]
pub struct GroupBuilder {
    bytes: BlockBuffer,
    count: u32,
    /// The padding of the previous group in this buffer, which need not be zeroed again.
    zeroes: Range<usize>,
}

impl GroupBuilder {
    /// Starts an empty group in `buffer`, keeping its capacity. The buffer is empty, or holds a finished group.
    #[must_use]
    pub fn new(mut buffer: BlockBuffer) -> Self {
        let length = buffer.get(LENGTH_AT..).map_or(0, |mut field| field.get_u32_le() as usize);
        let zeroes = GROUP_HEADER_BYTES + length..buffer.len();
        buffer.clear();
        buffer.resize(GROUP_HEADER_BYTES);
        Self { bytes: buffer, count: 0, zeroes }
    }

    /// Bytes so far, header included.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether no record was added.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Appends an entry; returns the position of its encoding in the group.
    pub fn add(&mut self, entry: &Entry, recovery: bool) -> u32 {
        self.record(1, u8::from(recovery), entry.encoded_len(), |out| entry.encode(out));
        (self.bytes.len() - entry.encoded_len()) as u32
    }

    /// Appends an entry by its encoding; returns its position in the group.
    pub fn add_encoded(&mut self, entry: &[u8]) -> u32 {
        self.record(1, 0, entry.len(), |out| out.put_slice(entry));
        (self.bytes.len() - entry.len()) as u32
    }

    /// Appends a fence.
    pub fn fence(&mut self, ledger: LedgerId) {
        self.record(2, 0, 8, |out| out.put_u64_le(ledger.0));
    }

    /// Appends a tombstone.
    pub fn tombstone(&mut self, ledger: LedgerId) {
        self.record(3, 0, 8, |out| out.put_u64_le(ledger.0));
    }

    /// Appends a limbo bound.
    pub fn limbo(&mut self, bound: Bound) {
        self.record(4, 0, 16, |out| {
            out.put_u64_le(u64::from(bound.generation));
            out.put_i64_le(bound.revision);
        });
    }

    /// Appends an id to the fenced set.
    pub fn moved_away(&mut self, ledger: LedgerId) {
        self.record(5, 0, 8, |out| out.put_u64_le(ledger.0));
    }

    fn record(&mut self, kind: u8, flags: u8, length: usize, body: impl FnOnce(&mut &mut [u8])) {
        self.bytes.append(RECORD_HEADER_BYTES + length, |out| {
            out.put_u8(kind);
            out.put_u8(flags);
            out.put_u16_le(0);
            out.put_u32_le(length as u32);
            body(out);
        });
        self.count += 1;
    }

    /// Writes the header and the padding; the bytes are a whole number of blocks.
    #[must_use]
    pub fn finish(self, nonce: &Nonce, file: u64, number: u64, first_live: u64) -> BlockBuffer {
        self.finish_as(Kind::Journal, nonce, (file, number, first_live))
    }

    /// As [`Self::finish`], for a group of a run.
    #[must_use]
    pub fn finish_in_run(self, nonce: &Nonce, file: u64, number: u64) -> BlockBuffer {
        self.finish_as(Kind::Run, nonce, (file, number, 1))
    }

    fn finish_as(
        mut self,
        kind: Kind,
        nonce: &Nonce,
        (file, number, first_live): (u64, u64, u64),
    ) -> BlockBuffer {
        let length = (self.bytes.len() - GROUP_HEADER_BYTES) as u32;
        let header = GroupHeader { file, number, first_live, length, count: self.count };
        write_header(kind, &mut self.bytes, nonce, &header);
        let end = self.bytes.len().next_multiple_of(BLOCK_BYTES);
        let zero_from = if self.zeroes.end == end { self.zeroes.start } else { end };
        self.bytes.resize(zero_from.max(self.bytes.len()));
        self.bytes.append(end - self.bytes.len(), |unchanged| *unchanged = &mut []);
        self.bytes
    }
}

fn write_header(kind: Kind, group: &mut [u8], nonce: &Nonce, header: &GroupHeader) {
    let end = GROUP_HEADER_BYTES + header.length as usize;
    let mut out = &mut group[8..GROUP_HEADER_BYTES];
    out.put_slice(nonce);
    out.put_u64_le(header.file);
    out.put_u64_le(header.number);
    out.put_u64_le(header.first_live);
    out.put_u32_le(header.length);
    out.put_u32_le(header.count);
    out.put_u64_le(0);
    let crc = crc32c(&group[8..end]);
    group[0..4].copy_from_slice(kind.magic());
    group[4..8].copy_from_slice(&crc.to_le_bytes());
}

/// Rewrites the header of a group that is copied forward to another file (D3): same number, same records.
pub fn rehome(group: &mut [u8], nonce: &Nonce, header: &GroupHeader, file: u64, first_live: u64) {
    write_header(Kind::Journal, group, nonce, &GroupHeader { file, first_live, ..*header });
}

/// Reads a header; none if these bytes do not start a group of this directory and file. The crc is not checked yet.
#[must_use]
pub fn peek(kind: Kind, bytes: &[u8], nonce: &Nonce, file: u64) -> Option<GroupHeader> {
    if bytes.len() < GROUP_HEADER_BYTES || bytes[8..24] != nonce[..] {
        return None;
    }
    if bytes[..4] != kind.magic()[..] {
        return None;
    }
    let mut input = &bytes[24..];
    let header = GroupHeader {
        file: input.get_u64_le(),
        number: input.get_u64_le(),
        first_live: input.get_u64_le(),
        length: input.get_u32_le(),
        count: input.get_u32_le(),
    };
    let fits = header.length as usize <= GROUP_BYTES_MAX && header.number > 0;
    (header.file == file && fits).then_some(header)
}

/// The number of the file that these bytes were written for, if they start a group of this directory.
#[must_use]
pub fn file_of(bytes: &[u8], nonce: &Nonce) -> Option<u64> {
    let known = [Kind::Journal, Kind::Run].iter().any(|kind| bytes.starts_with(kind.magic()));
    let ours = known && bytes.len() >= GROUP_HEADER_BYTES && bytes[8..24] == nonce[..];
    ours.then(|| (&bytes[24..]).get_u64_le())
}

/// The format number of these bytes, if they start a group of this directory in a newer format.
#[must_use]
pub fn later_format(kind: Kind, bytes: &[u8], nonce: &Nonce) -> Option<Newer> {
    let ours = bytes.len() >= GROUP_HEADER_BYTES && bytes[8..24] == nonce[..];
    let found = if ours { number_of(&bytes[..4], kind.magic()) } else { None };
    found.map(|found| Newer { what: "a journal group", found })
}

/// Whether the group's CRC matches its header.
#[must_use]
pub fn crc_fits(group: &[u8], header: &GroupHeader) -> bool {
    let end = GROUP_HEADER_BYTES + header.length as usize;
    group.len() >= end && group[4..8] == crc32c(&group[8..end]).to_le_bytes()
}

/// The records of a group whose CRC matches. None if they do not parse.
///
/// # Errors
/// [`Newer`]: a record has a kind or a flag that this version does not know. It must not be skipped.
pub fn records(group: &[u8], header: &GroupHeader) -> Result<Option<Vec<Record>>, Newer> {
    let end = GROUP_HEADER_BYTES + header.length as usize;
    let mut records = Vec::with_capacity(
        (header.count as usize).min(header.length as usize / RECORD_HEADER_BYTES),
    );
    let mut at = GROUP_HEADER_BYTES;
    while at < end {
        let Some((kind, body)) = next_record(group, at, end)? else { return Ok(None) };
        at += RECORD_HEADER_BYTES;
        let Some(record) = record(kind, body, at as u32) else { return Ok(None) };
        records.push(record);
        at += body.len();
    }
    Ok((records.len() == header.count as usize).then_some(records))
}

/// Kind and body of the record at `at`.
fn next_record(group: &[u8], at: usize, end: usize) -> Result<Option<(u8, &[u8])>, Newer> {
    let Some(mut head) = group.get(at..end).and_then(|rest| rest.get(..RECORD_HEADER_BYTES)) else {
        return Ok(None);
    };
    let (kind, flags, reserved) = (head.get_u8(), head.get_u8(), head.get_u16_le());
    if !(1..=KIND_MAX).contains(&kind) {
        return Err(Newer { what: "a kind of journal record", found: kind.into() });
    }
    if flags > FLAGS_MAX || reserved != 0 {
        let found = u32::from(reserved) << 8 | u32::from(flags);
        return Err(Newer { what: "a flag of a journal record", found });
    }
    let (from, length) = (at + RECORD_HEADER_BYTES, head.get_u32_le() as usize);
    let body = from.checked_add(length).filter(|to| *to <= end).and_then(|to| group.get(from..to));
    Ok(body.map(|body| (kind, body)))
}

fn record(kind: u8, body: &[u8], position: u32) -> Option<Record> {
    let mut input = body;
    let id = |input: &mut &[u8]| (input.len() == 8).then(|| LedgerId(input.get_u64_le()));
    Some(match kind {
        1 => {
            if body.len() < ENTRY_HEADER_BYTES
                || body.len() > ENTRY_HEADER_BYTES + ENTRY_PAYLOAD_BYTES_MAX
            {
                return None;
            }
            let ledger = LedgerId(input.get_u64_le());
            let entry = EntryId(input.get_u64_le());
            let lac = u64::try_from(input.get_i64_le()).ok().map(EntryId);
            input.advance(12);
            let digest = input.get_u32_le();
            Record::Add { ledger, entry, lac, position, length: body.len() as u32, digest }
        }
        2 => Record::Fence(id(&mut input)?),
        3 => Record::Tombstone(id(&mut input)?),
        4 if body.len() == 16 => Record::Limbo(Bound {
            generation: u8::try_from(input.get_u64_le()).ok()?,
            revision: input.get_i64_le(),
        }),
        5 => Record::MovedAway(id(&mut input)?),
        _ => return None,
    })
}

/// CRC32C.
#[must_use]
pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// Reads the entry at a record's position out of a group's bytes.
///
/// # Errors
/// The entry's own digest does not match.
pub fn entry_at(
    group: &Bytes,
    position: u32,
    length: u32,
) -> Result<Entry, geminga_ledger::entry::EntryDamage> {
    Entry::decode(group.slice(position as usize..(position + length) as usize))
}

#[cfg(test)]
mod tests {
    use geminga_ledger::entry::Payload;
    use proptest::prelude::*;

    use super::*;

    const NONCE: Nonce = [7; 16];

    fn entry(ledger: u64, id: u64, body: &[u8]) -> Entry {
        Entry::seal(
            LedgerId(ledger),
            EntryId(id),
            None,
            1,
            Payload::from(Bytes::copy_from_slice(body)),
        )
    }

    fn group(bodies: &[Vec<u8>], fences: &[u64]) -> Vec<u8> {
        let mut builder = GroupBuilder::new(BlockBuffer::default());
        for (id, body) in bodies.iter().enumerate() {
            builder.add(&entry(5, id as u64, body), false);
        }
        for ledger in fences {
            builder.fence(LedgerId(*ledger));
            builder.tombstone(LedgerId(*ledger));
            builder.moved_away(LedgerId(*ledger));
            builder.limbo(Bound { generation: 3, revision: 9 });
        }
        builder.finish(&NONCE, 4, 11, 10).to_vec()
    }

    proptest! {
        #[test]
        fn records_come_back_as_they_went_in(bodies: Vec<Vec<u8>>, fences: Vec<u64>) {
            let bytes = group(&bodies, &fences);
            prop_assert_eq!(bytes.len() % BLOCK_BYTES, 0);
            let header = peek(Kind::Journal, &bytes, &NONCE, 4).expect("a group");
            prop_assert_eq!((header.number, header.first_live, header.is_copy()), (11, 10, false));
            prop_assert_eq!(header.disk_bytes(), bytes.len() as u64);
            prop_assert!(crc_fits(&bytes, &header));
            let records = records(&bytes, &header).expect("known kinds").expect("they parse");
            prop_assert_eq!(records.len(), bodies.len() + 4 * fences.len());
            let bytes = Bytes::from(bytes);
            for (id, body) in bodies.iter().enumerate() {
                let Record::Add { position, length, .. } = records[id] else { panic!("an add") };
                prop_assert_eq!(entry_at(&bytes, position, length), Ok(entry(5, id as u64, body)));
            }
        }

        #[test]
        fn any_flipped_bit_is_found_or_lies_in_the_padding(bodies: Vec<Vec<u8>>, bit: usize) {
            let mut bytes = group(&bodies, &[1]);
            let header = peek(Kind::Journal, &bytes, &NONCE, 4).expect("a group");
            let bit = bit % ((GROUP_HEADER_BYTES + header.length as usize) * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(peek(Kind::Journal, &bytes, &NONCE, 4).is_none_or(|header| !crc_fits(&bytes, &header)));
        }

        #[test]
        fn a_group_in_a_used_buffer_is_the_same_as_in_a_new_one(lengths in prop::collection::vec(0..9_000usize, 1..20)) {
            let mut buffer = BlockBuffer::default();
            for length in lengths {
                let body = vec![9; length];
                let mut builder = GroupBuilder::new(buffer);
                builder.add(&entry(5, 0, &body), false);
                buffer = builder.finish(&NONCE, 4, 11, 10);
                prop_assert!(buffer[..] == group(&[body], &[])[..]);
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>, length in 0u32..200, count: u32) {
            let header = GroupHeader { file: 1, number: 1, first_live: 1, length, count };
            if crc_fits(&bytes, &header) || bytes.len() >= GROUP_HEADER_BYTES + length as usize {
                let _ = records(&bytes, &header);
            }
            let _ = peek(Kind::Journal, &bytes, &NONCE, 4);
        }
    }

    #[test]
    fn data_of_a_newer_version_is_reported_with_its_format_number() {
        let of = |at: usize, byte: u8| {
            let mut bytes = group(&[vec![1]], &[1]);
            let header = peek(Kind::Journal, &bytes, &NONCE, 4).expect("a group");
            bytes[GROUP_HEADER_BYTES + at] = byte;
            records(&bytes, &header)
        };
        let kind = Newer { what: "a kind of journal record", found: 6 };
        assert_eq!(of(0, 6), Err(kind));
        assert_eq!(of(1, 2), Err(Newer { what: "a flag of a journal record", found: 2 }));
        assert_eq!(of(2, 1), Err(Newer { what: "a flag of a journal record", found: 256 }));
        let mut bytes = group(&[], &[1]);
        assert_eq!(later_format(Kind::Journal, &bytes, &NONCE), None);
        bytes[3] = b'2';
        let format = Newer { what: "a journal group", found: 2 };
        assert_eq!(later_format(Kind::Journal, &bytes, &NONCE), Some(format));
        assert_eq!(later_format(Kind::Journal, &bytes, &[8; 16]), None, "another directory's");
    }

    #[test]
    fn a_stale_or_foreign_group_is_not_taken() {
        let bytes = group(&[vec![1]], &[]);
        assert!(peek(Kind::Journal, &bytes, &NONCE, 5).is_none(), "another file number");
        assert!(peek(Kind::Journal, &bytes, &[8; 16], 4).is_none(), "another directory");
    }
}
