//! Immutable sorted tables, written once (D5). Every block has its checksum.
//!
//! ```text
//! | block 4 KiB | block | ... | first keys, 16 bytes a block | trailer 32 bytes |
//! block:   | crc u32 | rows u32 | row ... |
//! trailer: | magic u64 | blocks u64 | rows u64 | crc u32 of first keys and trailer | 0 u32 |
//! ```
//! A block that fails its checksum makes the lookup fail, and never yields an empty answer (D9). A table whose rows exist nowhere
//! else is written in two copies, so that a bad block can be read from the other copy.

use std::{
    fmt, io,
    marker::PhantomData,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::{Buf, BufMut};
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::{DiskFile, is_refusal};

use crate::{
    journal::format::crc32c,
    newer::{Newer, is_newer, number_of},
};

const BLOCK_BYTES: usize = 4096;
const BLOCK_HEADER_BYTES: usize = 8;
const TRAILER_BYTES: usize = 32;
const WRITE_BYTES: usize = 64 * BLOCK_BYTES;
/// The most blocks that a look-up reads in one call.
const READ_BLOCKS: usize = 16;

/// Ledger and entry that a row is found under.
pub(crate) type RowKey = (LedgerId, EntryId);

/// A kind of row. Rows are sorted by their keys, and a key begins with ledger and entry.
pub(crate) trait TableRow: Copy + fmt::Debug + Send + Sync + 'static {
    /// Begins the trailer; its last digit is the number of the format.
    const MAGIC: &'static [u8; 8];
    /// The name of such a table in error messages.
    const WHAT: &'static str;
    /// Bytes of a row.
    const BYTES: usize;
    /// Unique in a table.
    type Key: Ord + Copy;

    fn key(&self) -> Self::Key;
    /// The ledger and entry that the key begins with.
    fn place(&self) -> RowKey;
    fn put(&self, out: &mut Vec<u8>);
    fn take(input: &mut &[u8]) -> Self;
}

/// A table, opened: its first keys are in memory.
pub(crate) struct Table<R> {
    pub(crate) sequence: u64,
    pub(crate) rows: u64,
    copies: Vec<Arc<dyn DiskFile>>,
    first_keys: Vec<RowKey>,
    /// A block of one copy was bad, so the table should be rewritten.
    damaged: AtomicBool,
    /// A block is bad in every copy.
    lost: AtomicBool,
    kind: PhantomData<fn() -> R>,
}

impl<R> fmt::Debug for Table<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table")
            .field("sequence", &self.sequence)
            .field("rows", &self.rows)
            .finish_non_exhaustive()
    }
}

impl<R: TableRow> Table<R> {
    const ROWS_PER_BLOCK: usize = (BLOCK_BYTES - BLOCK_HEADER_BYTES) / R::BYTES;

    /// The length of one copy of a table with this many rows.
    pub(crate) fn bytes_for(rows: u64) -> u64 {
        let blocks = rows.div_ceil(Self::ROWS_PER_BLOCK as u64);
        blocks * (BLOCK_BYTES + 16) as u64 + TRAILER_BYTES as u64
    }

    /// Opens a table and checks its trailer. One sound copy is enough.
    ///
    /// # Errors
    /// `InvalidData` for damage; [`Newer`] for a later format; any I/O error.
    pub(crate) fn open(sequence: u64, copies: Vec<Arc<dyn DiskFile>>) -> io::Result<Self> {
        let (mut found, mut sound, mut failed) = (None, Vec::new(), None);
        for copy in copies {
            match Self::read_trailer(&*copy) {
                Ok(trailer) => {
                    found.get_or_insert(trailer);
                    sound.push(copy);
                }
                Err(error) if is_newer(&error) => return Err(error),
                Err(error) => failed = Some(error),
            }
        }
        let damaged = AtomicBool::new(failed.is_some());
        match (found, failed) {
            (Some((rows, first_keys)), _) => {
                let lost = AtomicBool::new(false);
                Ok(Self {
                    sequence,
                    rows,
                    copies: sound,
                    first_keys,
                    damaged,
                    lost,
                    kind: PhantomData,
                })
            }
            (None, Some(error)) => Err(error),
            (None, None) => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn read_trailer(file: &dyn DiskFile) -> io::Result<(u64, Vec<RowKey>)> {
        let length = file.len()?;
        let mut trailer = [0u8; TRAILER_BYTES];
        let trailer_at =
            length.checked_sub(TRAILER_BYTES as u64).ok_or_else(|| Self::bad("too short"))?;
        Self::read_exact(file, &mut trailer, trailer_at)?;
        let (magic, mut input) = trailer.split_at(R::MAGIC.len());
        if let Some(found) = number_of(magic, R::MAGIC) {
            return Err(Newer { what: R::WHAT, found }.into());
        }
        let (blocks, rows, crc) = (input.get_u64_le(), input.get_u64_le(), input.get_u32_le());
        let expected = blocks
            .checked_mul((BLOCK_BYTES + 16) as u64)
            .and_then(|b| b.checked_add(TRAILER_BYTES as u64));
        if magic != R::MAGIC || expected != Some(length) {
            return Err(Self::bad("no trailer"));
        }
        let mut keys = vec![0u8; blocks as usize * 16];
        Self::read_exact(file, &mut keys, blocks * BLOCK_BYTES as u64)?;
        if crc != trailer_crc(&keys, &trailer) {
            return Err(Self::bad("trailer checksum"));
        }
        let mut input = &keys[..];
        let first_keys = (0..blocks)
            .map(|_| (LedgerId(input.get_u64_le()), EntryId(input.get_u64_le())))
            .collect();
        Ok((rows, first_keys))
    }

    /// Reads every block of every copy from the disk and checks it.
    pub(crate) fn verify(&self) -> io::Result<()> {
        for copy in &self.copies {
            copy.evict()?;
            let mut rows = 0;
            for block in 0..self.first_keys.len() {
                rows += Self::read_block(&**copy, block)?.len() as u64;
            }
            if rows != self.rows {
                return Err(Self::bad("row count"));
            }
        }
        Ok(())
    }

    /// Reads all copies, and notes if one is damaged.
    pub(crate) fn check(&self) {
        if let Err(error) = self.verify() {
            tracing::error!(what = R::WHAT, sequence = self.sequence, %error, "a copy is damaged");
            self.damaged.store(true, Ordering::Relaxed);
        }
    }

    /// Whether a copy was found damaged.
    pub(crate) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Relaxed)
    }

    /// Whether rows cannot be read from any copy.
    pub(crate) fn is_lost(&self) -> bool {
        self.lost.load(Ordering::Relaxed)
    }

    /// The rows of a ledger from `first` to `last`, ascending.
    pub(crate) fn range(
        &self,
        ledger: LedgerId,
        first: EntryId,
        last: EntryId,
    ) -> io::Result<Vec<R>> {
        let (from, to) = ((ledger, first), (ledger, last));
        // Rows with this ledger and entry may start in the block before the first block that begins with them.
        let start = self.first_keys.partition_point(|key| *key < from).saturating_sub(1);
        let end = self.first_keys.partition_point(|key| *key <= to);
        let mut found = Vec::with_capacity(end.saturating_sub(start) * Self::ROWS_PER_BLOCK);
        for block in (start..end).step_by(READ_BLOCKS) {
            let rows = self.blocks(block, READ_BLOCKS.min(end - block))?.into_iter().flatten();
            found.extend(rows.filter(|row| from <= row.place() && row.place() <= to));
        }
        Ok(found)
    }

    /// Adjacent blocks, in one call if the first copy has them all.
    fn blocks(&self, first: usize, count: usize) -> io::Result<Vec<Vec<R>>> {
        let together = |copy: &Arc<dyn DiskFile>| -> io::Result<Vec<Vec<R>>> {
            let mut bytes = vec![0u8; count * BLOCK_BYTES];
            let position = (first * BLOCK_BYTES) as u64;
            copy.prefetch(position..position + bytes.len() as u64); // or the kernel reads ahead
            Self::read_exact(&**copy, &mut bytes, position)?;
            bytes.chunks(BLOCK_BYTES).map(Self::parse_block).collect()
        };
        match self.copies.first().filter(|_| count > 1).map(together) {
            Some(Ok(blocks)) => Ok(blocks),
            Some(Err(_)) | None => (first..first + count).map(|block| self.block(block)).collect(),
        }
    }

    /// All rows, block by block.
    pub(crate) fn iter(&self) -> impl Iterator<Item = io::Result<R>> + '_ {
        self.iter_from((LedgerId(0), EntryId(0)))
    }

    /// The rows from this place on, block by block.
    pub(crate) fn iter_from(&self, place: RowKey) -> impl Iterator<Item = io::Result<R>> + '_ {
        let start = self.first_keys.partition_point(|key| *key < place).saturating_sub(1);
        (start..self.first_keys.len()).flat_map(move |block| match self.block(block) {
            Ok(rows) => {
                rows.into_iter().filter(|row| row.place() >= place).map(Ok).collect::<Vec<_>>()
            }
            Err(error) => vec![Err(error)],
        })
    }

    /// A block, from the first copy that has it.
    fn block(&self, block: usize) -> io::Result<Vec<R>> {
        let mut failed = None;
        for copy in &self.copies {
            match Self::read_block(&**copy, block) {
                Ok(rows) => return Ok(rows),
                Err(error) => {
                    if !self.damaged.swap(true, Ordering::Relaxed) {
                        tracing::error!(what = R::WHAT, sequence = self.sequence, block, %error, "a block cannot be read");
                    }
                    failed = Some(error);
                }
            }
        }
        let error = failed.unwrap_or_else(|| Self::bad("no copy"));
        self.lost.fetch_or(!is_refusal(&error), Ordering::Relaxed);
        Err(error)
    }

    fn read_block(file: &dyn DiskFile, block: usize) -> io::Result<Vec<R>> {
        let mut bytes = vec![0u8; BLOCK_BYTES];
        Self::read_exact(file, &mut bytes, (block * BLOCK_BYTES) as u64)?;
        Self::parse_block(&bytes)
    }

    fn parse_block(bytes: &[u8]) -> io::Result<Vec<R>> {
        let mut input = bytes;
        let (crc, count) = (input.get_u32_le(), input.get_u32_le() as usize);
        if crc != crc32c(&bytes[4..]) || count > Self::ROWS_PER_BLOCK {
            return Err(Self::bad("block checksum"));
        }
        Ok((0..count).map(|_| R::take(&mut input)).collect())
    }

    fn read_exact(file: &dyn DiskFile, buffer: &mut [u8], position: u64) -> io::Result<()> {
        match file.read_at(buffer, position) {
            Ok(got) if got == buffer.len() => Ok(()),
            Ok(_) => Err(Self::bad("ends early")),
            Err(error) if is_refusal(&error) => Err(error),
            Err(error) => Err(Self::bad(&error.to_string())), // a bad sector is damage
        }
    }

    fn bad(what: &str) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, format!("{}: {what}", R::WHAT))
    }
}

fn trailer_crc(keys: &[u8], trailer: &[u8]) -> u32 {
    let mut crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    crc.update(keys);
    crc.update(&trailer[..24]);
    crc.finalize() as u32
}

/// Writes a table into each of its copies, from rows in ascending key order. The table is valid only after `finish` and a sync.
#[derive(Debug)]
pub(crate) struct TableWriter<R> {
    copies: Vec<Arc<dyn DiskFile>>,
    buffer: Vec<u8>,
    position: u64,
    block: Vec<u8>,
    in_block: usize,
    first_keys: Vec<u8>,
    blocks: u64,
    rows: u64,
    unsynced: usize,
    kind: PhantomData<fn() -> R>,
}

/// A long table is synced after this many bytes, because one large sync would delay the journal's syncs.
const SYNC_BYTES: usize = 8 << 20;

impl<R: TableRow> TableWriter<R> {
    pub(crate) fn new(copies: Vec<Arc<dyn DiskFile>>) -> Self {
        Self {
            copies,
            buffer: Vec::with_capacity(WRITE_BYTES),
            position: 0,
            block: Vec::with_capacity(BLOCK_BYTES),
            in_block: 0,
            first_keys: Vec::new(),
            blocks: 0,
            rows: 0,
            unsynced: 0,
            kind: PhantomData,
        }
    }

    pub(crate) fn push(&mut self, row: &R) -> io::Result<()> {
        if self.in_block == 0 {
            let (ledger, entry) = row.place();
            self.first_keys.put_u64_le(ledger.0);
            self.first_keys.put_u64_le(entry.0);
            self.block.put_u64_le(0); // crc and count, filled in later
        }
        row.put(&mut self.block);
        self.in_block += 1;
        self.rows += 1;
        if self.in_block == Table::<R>::ROWS_PER_BLOCK { self.end_block() } else { Ok(()) }
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.in_block == 0 {
            return Ok(());
        }
        self.block.resize(BLOCK_BYTES, 0);
        self.block[4..8].copy_from_slice(&(self.in_block as u32).to_le_bytes());
        let crc = crc32c(&self.block[4..]);
        self.block[0..4].copy_from_slice(&crc.to_le_bytes());
        self.buffer.extend_from_slice(&self.block);
        self.block.clear();
        self.in_block = 0;
        self.blocks += 1;
        if self.buffer.len() >= WRITE_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        for copy in &self.copies {
            copy.write_all_at(&self.buffer, self.position)?;
        }
        self.position += self.buffer.len() as u64;
        self.unsynced += self.buffer.len();
        if self.unsynced >= SYNC_BYTES {
            self.copies.iter().try_for_each(|copy| copy.sync())?;
            self.unsynced = 0;
        }
        self.buffer.clear();
        Ok(())
    }

    /// Writes the rest, without syncing.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.end_block()?;
        let mut trailer = [0u8; TRAILER_BYTES];
        let mut out = &mut trailer[..];
        out.put_slice(R::MAGIC);
        out.put_u64_le(self.blocks);
        out.put_u64_le(self.rows);
        let crc = trailer_crc(&self.first_keys, &trailer);
        trailer[24..28].copy_from_slice(&crc.to_le_bytes());
        self.buffer.extend_from_slice(&self.first_keys);
        self.buffer.extend_from_slice(&trailer);
        self.flush()
    }
}

/// Rows in ascending order of their keys.
pub(crate) type Source<'a, R> = Box<dyn Iterator<Item = io::Result<R>> + 'a>;

/// Merges ascending sources, newest first; of equal keys the newest row wins.
pub(crate) fn merge<'a, R: TableRow>(
    mut sources: Vec<Source<'a, R>>,
    mut emit: impl FnMut(R) -> io::Result<()>,
) -> io::Result<()> {
    let mut heads: Vec<Option<R>> =
        sources.iter_mut().map(|source| source.next().transpose()).collect::<io::Result<_>>()?;
    loop {
        let lowest =
            heads.iter().enumerate().filter_map(|(at, head)| head.map(|row| (row.key(), at))).min();
        let Some((key, at)) = lowest else { return Ok(()) };
        if let Some(row) = heads[at] {
            emit(row)?;
        }
        for (source, head) in sources.iter_mut().zip(heads.iter_mut()) {
            if head.is_some_and(|other| other.key() == key) {
                *head = source.next().transpose()?;
            }
        }
    }
}

/// The number of newest tables to merge, given their row counts, newest first. A table is included while it has less than twice the
/// rows merged so far. So each row is rewritten a logarithmic number of times, and the number of tables stays logarithmic.
pub(crate) fn mergeable(mut rows: u64, newest_first: impl Iterator<Item = u64>) -> usize {
    newest_first
        .take_while(|&next| {
            let small = next < rows.saturating_mul(2);
            rows += next;
            small
        })
        .count()
}
#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use geminga_runtime::{
        disk::{Disk, MemoryDisk, OpenMode},
        random::Random,
    };
    use proptest::prelude::*;

    use super::{super::rows::Extent, *};

    fn disk() -> MemoryDisk {
        MemoryDisk::new(1 << 30, Random::from_seed(1))
    }

    type Rows = BTreeMap<<Extent as TableRow>::Key, Extent>;

    fn write(disk: &MemoryDisk, rows: &Rows) -> Table<Extent> {
        let open = |name: &&str| disk.open(name, OpenMode::CreateNew).expect("a new file");
        let copies: Vec<Arc<dyn DiskFile>> = ["table-a", "table-b"].iter().map(open).collect();
        let mut writer = TableWriter::new(copies.clone());
        rows.values().for_each(|row| writer.push(row).expect("capacity"));
        writer.finish().expect("capacity");
        Table::open(1, copies).expect("sound")
    }

    fn rows() -> impl Strategy<Value = Rows> {
        let row = (0u64..4, 0u64..60, 0u64..9, any::<u32>());
        prop::collection::vec(row, 0..600).prop_map(|rows| {
            let extent = |(ledger, first, file, bytes)| Extent {
                ledger: LedgerId(ledger),
                first: EntryId(first),
                last: EntryId(first + 7),
                file,
                bytes,
                entries: 8,
            };
            rows.into_iter().map(extent).map(|row| (row.key(), row)).collect()
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]
        #[test]
        fn every_range_gives_what_was_written(rows in rows(), ledger in 0u64..4, first in 0u64..70, span in 0u64..70) {
            let table = write(&disk(), &rows);
            let got = table.range(LedgerId(ledger), EntryId(first), EntryId(first + span)).expect("sound");
            let within = |row: &&Extent| row.ledger.0 == ledger && (first..=first + span).contains(&row.first.0);
            let expected: Vec<_> = rows.values().filter(within).copied().collect();
            prop_assert_eq!(got, expected);
            prop_assert!(table.verify().is_ok());
        }

        #[test]
        fn a_flipped_bit_in_one_copy_costs_nothing_and_in_the_only_one_is_an_error(rows in rows(), bit: u64) {
            let disk = disk();
            let length = { write(&disk, &rows); disk.open("table-a", OpenMode::Read).expect("there").len().expect("known") };
            disk.flip_bit("table-a", bit % (length * 8)).expect("within");
            let open = |name| disk.open(name, OpenMode::Read).expect("there");
            let both = Table::<Extent>::open(1, vec![open("table-a"), open("table-b")]).expect("one is sound");
            let all: Rows = both.iter().map(|row| row.map(|row| (row.key(), row))).collect::<io::Result<_>>().expect("sound");
            prop_assert_eq!(&all, &rows);
            let alone = Table::<Extent>::open(1, vec![open("table-a")]).and_then(|table| table.verify().map(|()| table));
            if let Ok(table) = alone {
                // Only bytes that nothing reads may change unseen.
                let all: Vec<_> = table.iter().collect::<io::Result<_>>().expect("verified");
                prop_assert_eq!(all, rows.values().copied().collect::<Vec<_>>());
            }
        }

        #[test]
        fn a_merge_keeps_the_newest_row_of_each_key(new in rows(), old in rows()) {
            let mut merged = Rows::new();
            let source = |rows: &Rows| -> Source<'static, Extent> {
                Box::new(rows.clone().into_values().map(Ok))
            };
            merge(vec![source(&new), source(&old)], |row| { merged.insert(row.key(), row); Ok(()) }).expect("sound");
            let mut expected = old;
            expected.extend(new);
            prop_assert_eq!(merged, expected);
        }
    }

    #[test]
    fn tables_merge_so_that_their_number_stays_logarithmic() {
        let mut files: Vec<u64> = Vec::new();
        for _ in 0..1000 {
            let merged = mergeable(100, files.iter().copied());
            let rows = 100 + files[..merged].iter().sum::<u64>();
            files.splice(..merged, [rows]);
            assert!(files.len() <= 12, "{files:?}");
        }
        assert_eq!(files.iter().sum::<u64>(), 100_000);
    }
}
