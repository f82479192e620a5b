//! The highest metadata store revision that a directory has seen. A store that was rolled back to its own snapshot would reuse ids
//! and make the bookie drop data written after the snapshot, so it is refused until a restore has handled it (G4).

use std::io;

use bytes::{Buf, BufMut};
use geminga_metadata::{Cluster, Revision};
use geminga_runtime::disk::{Disk, OpenMode};

use crate::{journal::format::crc32c, storage_files::checkpoint::remove_if_there};

const NAME: &str = "store-revision";
const BYTES: usize = 16 + 8 + 4;

/// Saves the revision of the store that this restore created. Blocking.
pub(crate) fn note(disk: &dyn Disk, restore: [u8; 16], revision: Revision) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(BYTES);
    bytes.extend_from_slice(&restore);
    bytes.put_i64_le(revision.0);
    bytes.put_u32_le(crc32c(&bytes));
    replace_file(disk, NAME, &bytes)
}

/// Replaces a small file, atomically and durably. Blocking.
pub(crate) fn replace_file(disk: &dyn Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    let part = format!("part-{name}");
    remove_if_there(disk, &part)?;
    let file = disk.open(&part, OpenMode::CreateNew)?;
    file.write_all_at(bytes, 0)?;
    file.sync()?;
    disk.rename(&part, name)?;
    disk.sync_dir()
}

/// The saved revision of the store that this cluster record describes, or 0 if none was saved. Blocking.
pub(crate) fn noted(disk: &dyn Disk, cluster: &Cluster) -> io::Result<Revision> {
    if !disk.list()?.iter().any(|name| name == NAME) {
        return Ok(Revision(0));
    }
    let mut bytes = [0u8; BYTES];
    let got = disk.open(NAME, OpenMode::Read)?.read_at(&mut bytes, 0)?;
    let is_whole =
        got == BYTES && (&bytes[BYTES - 4..]).get_u32_le() == crc32c(&bytes[..BYTES - 4]);
    if !is_whole || bytes[..16] != cluster.restore {
        return Ok(Revision(0));
    }
    Ok(Revision((&bytes[16..]).get_i64_le()))
}
