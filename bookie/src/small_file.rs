//! Small files that end with their checksum, and are replaced as a whole.

use std::io;

use geminga_runtime::disk::{Disk, OpenMode};

use crate::{journal::format::crc32c, storage_files::checkpoint::remove_if_there};

/// A longer file is damaged. The largest is a list of ledger ids.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The state of a file, and its content without the checksum.
pub(crate) enum Found<T> {
    Missing,
    Damaged,
    Whole(T),
}

/// Replaces the file with this content and its checksum. Blocking.
pub(crate) fn write(disk: &dyn Disk, name: &str, content: &[u8]) -> io::Result<()> {
    replace(disk, name, &with_checksum(content))
}

/// Replaces the file with exactly these bytes, atomically and durably. Blocking.
pub(crate) fn replace(disk: &dyn Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    let part = format!("part-{name}");
    remove_if_there(disk, &part)?;
    let file = disk.open(&part, OpenMode::CreateNew)?;
    file.write_all_at(bytes, 0)?;
    file.sync()?;
    disk.rename(&part, name)?;
    disk.sync_dir()
}

/// Reads the file and checks it. Content of a length that does not fit `T` is damaged. Blocking.
pub(crate) fn read<T: TryFrom<Vec<u8>>>(disk: &dyn Disk, name: &str) -> io::Result<Found<T>> {
    if !disk.list()?.iter().any(|found| found == name) {
        return Ok(Found::Missing);
    }
    let file = disk.open(name, OpenMode::Read)?;
    let mut bytes = vec![0; file.len()?.min(FILE_BYTES_MAX) as usize];
    let got = file.read_at(&mut bytes, 0)?;
    let whole = bytes[..got]
        .split_last_chunk()
        .filter(|(content, sum)| crc32c(content).to_le_bytes() == **sum);
    let content = whole.and_then(|(content, _)| T::try_from(content.to_vec()).ok());
    Ok(content.map_or(Found::Damaged, Found::Whole))
}

fn with_checksum(content: &[u8]) -> Vec<u8> {
    [content, &crc32c(content).to_le_bytes()].concat()
}
