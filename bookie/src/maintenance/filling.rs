//! Fills one run. One thread copies entries into a group while another writes the group before it.
//!
//! A run is not read back. Each entry's digest is checked as it is copied, and a synced write is trusted like one of the journal.

use std::{io, sync::Arc};

use futures::future::join3;
use geminga_runtime::disk::{BlockBuffer, DiskFile};

use super::{
    from_memory,
    verifying::{Moving, is_entry},
};
use crate::{
    crash_points::CrashPoint,
    journal::format::{GROUP_HEADER_BYTES, GroupBuilder, RECORD_HEADER_BYTES},
    ledger_storage::table_io::write_entry_rows,
    state::BookieState,
    storage_files::rows::EntryRow,
    throttle::Throttle,
};

/// Bytes of a group of a run: large ones waste little.
const GROUP_BYTES: u64 = 1 << 20;
/// A run is synced after this many groups, because one large sync would delay the journal's syncs.
const SYNC_GROUPS: u64 = 8;

/// A run whose groups are being encoded.
struct Run {
    number: u64,
    entries: Arc<Vec<Moving>>,
    /// The index of its first entry.
    first: usize,
    rows: Vec<EntryRow>,
    groups: u64,
    position: u64,
}

/// An encoded group.
struct Group {
    number: u64,
    position: u64,
    bytes: BlockBuffer,
}

/// Fills the file with the entries from `first` on, as far as they fit, and syncs it. Returns their rows.
///
/// # Errors
/// `InvalidData` if an entry in memory fails its check; a refusal; any I/O error.
pub(super) async fn fill(
    shared: &Arc<BookieState>,
    (number, file): (u64, Arc<dyn DiskFile>),
    entries: Arc<Vec<Moving>>,
    first: usize,
    throttle: &mut Throttle,
) -> io::Result<Vec<EntryRow>> {
    let empty = Run { number, entries, first, rows: Vec::new(), groups: 0, position: 0 };
    let (mut run, mut next) = encode(shared, empty, BlockBuffer::default()).await?;
    let mut spare = BlockBuffer::default();
    while let Some(group) = next {
        let pause = from_memory::spend(shared, throttle, group.bytes.len() as u64);
        let writing = write(shared, Arc::clone(&file), group);
        let (written, encoded, ()) = join3(writing, encode(shared, run, spare), pause).await;
        spare = written?;
        (run, next) = encoded?;
    }
    let rows = run.rows;
    let finish = move |shared: &BookieState| -> io::Result<Vec<EntryRow>> {
        file.sync()?;
        write_entry_rows(shared, number, &rows)?;
        shared.crash.pass(CrashPoint::RunSynced)?;
        Ok(rows)
    };
    shared.run(&shared.maintenance_io, finish).await
}

/// Returns the group's buffer.
async fn write(
    shared: &Arc<BookieState>,
    file: Arc<dyn DiskFile>,
    group: Group,
) -> io::Result<BlockBuffer> {
    let Group { number, position, bytes } = group;
    let work = move |shared: &BookieState| -> io::Result<BlockBuffer> {
        shared.scheduler.write(&*file, &bytes, position)?;
        shared.crash.pass(CrashPoint::RunWritten)?;
        if number.is_multiple_of(SYNC_GROUPS) {
            file.sync()?;
        }
        Ok(bytes)
    };
    shared.run(&shared.maintenance_io, work).await
}

async fn encode(
    shared: &Arc<BookieState>,
    mut run: Run,
    buffer: BlockBuffer,
) -> io::Result<(Run, Option<Group>)> {
    let work = move |shared: &BookieState| -> io::Result<(Run, Option<Group>)> {
        let group = run.next_group(shared, buffer)?;
        Ok((run, group))
    };
    shared.run(&shared.maintenance_io, work).await
}

impl Run {
    /// None if the run is full, or if no entry is left.
    fn next_group(
        &mut self,
        shared: &BookieState,
        buffer: BlockBuffer,
    ) -> io::Result<Option<Group>> {
        let (rest, position) = (&self.entries[self.first + self.rows.len()..], self.position);
        let lengths = rest.iter().map(|entry| entry.bytes.len());
        let count = fitting(lengths, position, shared.config.journal_file_bytes);
        if count == 0 || self.rows.len() >= shared.config.file_rows_max {
            return Ok(None);
        }
        let mut group = GroupBuilder::new(buffer);
        for entry in &rest[..count] {
            if !is_entry(entry.key, entry.digest, &entry.bytes) {
                return Err(changed_in_memory(shared, entry));
            }
            self.rows.push(EntryRow {
                ledger: entry.key.0,
                entry: entry.key.1,
                position: (position + u64::from(group.add_encoded(&entry.bytes))) as u32,
                length: entry.bytes.len() as u32,
                digest: entry.digest,
            });
        }
        self.groups += 1;
        let bytes = group.finish_in_run(&shared.identity.nonce, self.number, self.groups);
        self.position += bytes.len() as u64;
        Ok(Some(Group { number: self.groups, position, bytes }))
    }
}

/// The number of entries of these lengths that fit into the group at this position. An empty file takes an entry of any length.
fn fitting(lengths: impl Iterator<Item = usize>, position: u64, file_bytes: u64) -> usize {
    let (mut bytes, mut count) = (GROUP_HEADER_BYTES as u64, 0);
    for length in lengths {
        bytes += (RECORD_HEADER_BYTES + length) as u64;
        let is_in_file = position + bytes <= file_bytes;
        let fits = match count {
            0 => is_in_file || position == 0,
            _ => is_in_file && bytes <= GROUP_BYTES,
        };
        if !fits {
            break;
        }
        count += 1;
    }
    count
}

/// The error that ends a move. The next one reads the entry from its file.
fn changed_in_memory(shared: &BookieState, entry: &Moving) -> io::Error {
    shared.uncache(entry.file);
    tracing::error!(
        bookie_id = shared.config.id,
        ledger_id = entry.key.0.0,
        entry_id = entry.key.1.0,
        file = entry.file,
        "an entry in memory fails its check, and is read from its file; check the machine's memory"
    );
    io::Error::new(io::ErrorKind::InvalidData, "an entry has changed in memory")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_group_is_as_long_as_its_limit_and_its_file_allow(
            lengths in prop::collection::vec(40..1_500_000usize, 1..20),
            position in prop_oneof![Just(0u64), 0..3_000_000u64],
            file_bytes in 4_096..3_000_000u64,
        ) {
            let bytes_of = |count: usize| {
                let entries: usize = lengths[..count].iter().sum();
                (GROUP_HEADER_BYTES + count * RECORD_HEADER_BYTES + entries) as u64
            };
            let fits = |count: usize| {
                position + bytes_of(count) <= file_bytes
                    && (count == 1 || bytes_of(count) <= GROUP_BYTES)
            };
            let longest = (1..=lengths.len()).take_while(|count| fits(*count)).count();
            let count = fitting(lengths.iter().copied(), position, file_bytes);
            prop_assert_eq!(count, longest.max(usize::from(position == 0)));
        }
    }
}
