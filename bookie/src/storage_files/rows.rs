//! The row types of the tables.
//!
//! ```text
//! extents-*  the files with entries of a ledger       -> rows-<file>  the positions in that file
//! index-*    the first format: one row per entry, for all journal files together
//! ```
//! A lookup takes two steps, so that moving data to another file changes one row per ledger and file, not one per entry.

use bytes::{Buf, BufMut};
use geminga_proto::ids::{EntryId, LedgerId};

use super::table::{RowKey, TableRow};
use crate::fencing::Row;

/// An entry's location in any journal file (first format).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexRow {
    pub(crate) ledger: LedgerId,
    pub(crate) entry: EntryId,
    pub(crate) row: Row,
}

impl TableRow for IndexRow {
    const MAGIC: &'static [u8; 8] = b"GMINDEX1";
    const WHAT: &'static str = "an index file";
    const BYTES: usize = 36;
    type Key = RowKey;

    fn key(&self) -> RowKey {
        self.place()
    }

    fn place(&self) -> RowKey {
        (self.ledger, self.entry)
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.ledger.0);
        out.put_u64_le(self.entry.0);
        out.put_u64_le(self.row.file);
        out.put_u32_le(self.row.position as u32);
        out.put_u32_le(self.row.length);
        out.put_u32_le(self.row.digest);
    }

    fn take(input: &mut &[u8]) -> Self {
        let (ledger, entry) = (LedgerId(input.get_u64_le()), EntryId(input.get_u64_le()));
        let (file, position) = (input.get_u64_le(), u64::from(input.get_u32_le()));
        let row = Row { file, position, length: input.get_u32_le(), digest: input.get_u32_le() };
        Self { ledger, entry, row }
    }
}

/// An entry's position in the file that the table belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryRow {
    pub(crate) ledger: LedgerId,
    pub(crate) entry: EntryId,
    pub(crate) position: u32,
    pub(crate) length: u32,
    pub(crate) digest: u32,
}

impl EntryRow {
    pub(crate) fn new((ledger, entry): RowKey, row: &Row) -> Self {
        let (position, length, digest) = (row.position as u32, row.length, row.digest);
        Self { ledger, entry, position, length, digest }
    }

    /// This row, with the given file as its location.
    pub(crate) fn within(&self, file: u64) -> Row {
        let position = u64::from(self.position);
        Row { file, position, length: self.length, digest: self.digest }
    }
}

impl TableRow for EntryRow {
    const MAGIC: &'static [u8; 8] = b"GMPLACE1";
    const WHAT: &'static str = "the rows of a file";
    const BYTES: usize = 28;
    type Key = RowKey;

    fn key(&self) -> RowKey {
        self.place()
    }

    fn place(&self) -> RowKey {
        (self.ledger, self.entry)
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.ledger.0);
        out.put_u64_le(self.entry.0);
        out.put_u32_le(self.position);
        out.put_u32_le(self.length);
        out.put_u32_le(self.digest);
    }

    fn take(input: &mut &[u8]) -> Self {
        Self {
            ledger: LedgerId(input.get_u64_le()),
            entry: EntryId(input.get_u64_le()),
            position: input.get_u32_le(),
            length: input.get_u32_le(),
            digest: input.get_u32_le(),
        }
    }
}

/// Records that a file has some of the entries `first` to `last` of a ledger. It shows where to look, not which entries are held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) ledger: LedgerId,
    pub(crate) first: EntryId,
    pub(crate) last: EntryId,
    pub(crate) file: u64,
    /// Bytes of their encodings.
    pub(crate) bytes: u32,
    pub(crate) entries: u32,
}

impl TableRow for Extent {
    const MAGIC: &'static [u8; 8] = b"GMEXTNT1";
    const WHAT: &'static str = "a table of extents";
    const BYTES: usize = 40;
    type Key = (LedgerId, EntryId, u64);

    fn key(&self) -> Self::Key {
        (self.ledger, self.first, self.file)
    }

    fn place(&self) -> RowKey {
        (self.ledger, self.first)
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.ledger.0);
        out.put_u64_le(self.first.0);
        out.put_u64_le(self.last.0);
        out.put_u64_le(self.file);
        out.put_u32_le(self.bytes);
        out.put_u32_le(self.entries);
    }

    fn take(input: &mut &[u8]) -> Self {
        Self {
            ledger: LedgerId(input.get_u64_le()),
            first: EntryId(input.get_u64_le()),
            last: EntryId(input.get_u64_le()),
            file: input.get_u64_le(),
            bytes: input.get_u32_le(),
            entries: input.get_u32_le(),
        }
    }
}

/// The extents of a file, from its rows in ascending order.
#[derive(Debug, Default)]
pub(crate) struct Extents(pub(crate) Vec<Extent>);

impl Extents {
    pub(crate) fn add(&mut self, file: u64, row: &EntryRow) {
        match self.0.last_mut() {
            Some(last) if (last.file, last.ledger) == (file, row.ledger) => {
                last.last = row.entry;
                last.bytes = last.bytes.saturating_add(row.length);
                last.entries += 1;
            }
            _ => self.0.push(Extent {
                ledger: row.ledger,
                first: row.entry,
                last: row.entry,
                file,
                bytes: row.length,
                entries: 1,
            }),
        }
    }
}
