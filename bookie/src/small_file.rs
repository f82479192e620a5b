//! Files of a few bytes that end with their checksum, and are replaced as a whole.

use std::io;

use geminga_runtime::disk::{Disk, OpenMode};

use crate::{journal::format::crc32c, storage_files::checkpoint::remove_if_there};

/// The state of a file with `N` bytes before its checksum.
pub(crate) enum Found<const N: usize> {
    Missing,
    Damaged,
    Whole([u8; N]),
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

/// Reads the file and checks it. Blocking.
pub(crate) fn read<const N: usize>(disk: &dyn Disk, name: &str) -> io::Result<Found<N>> {
    if !disk.list()?.iter().any(|found| found == name) {
        return Ok(Found::Missing);
    }
    let mut bytes = vec![0u8; N + size_of::<u32>()];
    let got = disk.open(name, OpenMode::Read)?.read_at(&mut bytes, 0)?;
    Ok(match bytes.first_chunk::<N>() {
        Some(content) if with_checksum(content) == bytes[..got] => Found::Whole(*content),
        _ => Found::Damaged,
    })
}

fn with_checksum(content: &[u8]) -> Vec<u8> {
    [content, &crc32c(content).to_le_bytes()].concat()
}
