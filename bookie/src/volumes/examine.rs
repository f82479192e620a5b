//! Finds the directories on a volume that may serve as a bookie's disks, and tries whether they work.

use std::io;

use geminga_metadata::Cluster;
use geminga_runtime::disk::SharedDisk;

use super::{Place, Volumes};
use crate::{
    cookie::{self, CookieError, DiskPosition, Local},
    disk_epoch,
    disk_probe::ProbeFile,
};

/// A directory that may serve as one disk.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) place: Place,
    pub(super) content: io::Result<Content>,
}

/// The state of a directory that answered.
#[derive(Debug)]
pub(super) struct Content {
    pub(super) directory: SharedDisk,
    pub(super) local: Result<Local, CookieError>,
    pub(super) epoch: u64,
}

/// Examines a volume's own directory, and the substitutes in it. Blocking.
pub(super) fn examine(
    volumes: &dyn Volumes,
    volume: usize,
    cluster: &Cluster,
    bookie: &str,
) -> Vec<Candidate> {
    let count = volumes.count();
    let substitutes = (0..count).map(|disk| Place { volume, substitute_for: Some(disk) });
    let substitutes = substitutes.filter(|place| volumes.exists(*place));
    let candidate = |place: Place| {
        let position = DiskPosition { number: place.disk(), count };
        Candidate { place, content: content(volumes, place, cluster, bookie, position) }
    };
    [Place::own(volume)].into_iter().chain(substitutes).map(candidate).collect()
}

fn content(
    volumes: &dyn Volumes,
    place: Place,
    cluster: &Cluster,
    bookie: &str,
    position: DiskPosition,
) -> io::Result<Content> {
    let directory = volumes.open(place)?;
    let local = cookie::read_local(&*directory, cluster, bookie, position)?;
    if matches!(local, Ok(Local::Known(_))) {
        // The lock fails on a file system that turned read-only, and not on a full one. The start deals with a lock that is taken.
        match directory.lock(cookie::LOCK) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => ProbeFile::sync_once(&*directory)?,
        }
    }
    let epoch = disk_epoch::read(&*directory)?;
    Ok(Content { directory, local, epoch })
}
