//! The highest metadata store revision that a directory has seen. A store that was rolled back to its own snapshot would reuse ids
//! and make the bookie drop data written after the snapshot, so it is refused until a restore has handled it (G4).

use std::io;

use bytes::Buf;
use geminga_metadata::{Cluster, Revision};
use geminga_runtime::disk::Disk;

use crate::small_file::{self, Found};

const NAME: &str = "store-revision";
/// The id of the restore, and the revision.
const BYTES: usize = 16 + 8;

/// Saves the revision of the store that this restore created. Blocking.
pub(crate) fn note(disk: &dyn Disk, restore: [u8; 16], revision: Revision) -> io::Result<()> {
    small_file::write(disk, NAME, &[&restore[..], &revision.0.to_le_bytes()].concat())
}

/// The saved revision of the store that this cluster record describes, or 0 if none was saved. Blocking.
pub(crate) fn noted(disk: &dyn Disk, cluster: &Cluster) -> io::Result<Revision> {
    Ok(match small_file::read::<[u8; BYTES]>(disk, NAME)? {
        Found::Whole(bytes) if bytes[..16] == cluster.restore => {
            Revision((&bytes[16..]).get_i64_le())
        }
        _ => Revision(0),
    })
}
