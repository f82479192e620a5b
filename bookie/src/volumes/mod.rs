//! Keeps a bookie serving when one of its several volumes fails (D17).
//!
//! ```text
//! a disk fails, or stays stalled -> the bookie ends -> examine every volume -> the disk works again: start
//!                                                                           -> it stays unusable, and its ledgers have other copies:
//!                                     format a substitute on another volume, in limbo -> start -> replicators refill it (A2)
//! ```
//! A substitute is a subdirectory that takes the lost disk's number, so every ledger keeps its disk. Nothing on the lost volume is
//! deleted.

mod choose;
mod examine;
mod failures;
mod homes;
mod place;
mod running;
mod substitute;

use std::{fmt, io, sync::Arc, time::Duration};

use geminga_ledger::bookie_rpc::SharedBookies;
use geminga_metadata::SharedStore;
use geminga_proto::Feature;
use geminga_runtime::{disk::SharedDisk, io::Io};
use tokio::time::{Instant, sleep, timeout};

use self::{choose::Home, failures::Failures, substitute::Kept};
pub use self::{
    place::{Place, is_new},
    running::Ended,
};
use crate::{
    bookie::Bookie,
    config::BookieConfig,
    disk_health::STALLED_SECONDS,
    disk_probe::ProbeFile,
    start::{BookieParts, StartError},
};

/// The shortest pause between two scans of all ledgers, and after a start that has failed on a disk.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const STALL: Duration = Duration::from_secs(STALLED_SECONDS as u64);

/// A bookie's configured directories, one on each volume.
pub trait Volumes: fmt::Debug + Send + Sync + 'static {
    /// Their number.
    fn count(&self) -> usize;

    /// Whether the directory exists. Blocking.
    fn exists(&self, place: Place) -> bool;

    /// Opens or creates the directory. Blocking.
    ///
    /// # Errors
    /// Any I/O error.
    fn open(&self, place: Place) -> io::Result<SharedDisk>;

    /// The threads, settings and metrics with which a directory serves as this disk.
    ///
    /// # Errors
    /// Any I/O error.
    fn parts(&self, disk: usize, directory: SharedDisk) -> io::Result<BookieParts>;
}

/// Starts a bookie on the volumes that work, and remembers since when the others do not.
#[derive(Debug)]
pub struct VolumeSet {
    volumes: Arc<dyn Volumes>,
    /// One thread for each volume, so that a hung volume blocks only its own.
    threads: Vec<Io>,
    store: SharedStore,
    /// The other bookies, which are asked for their copies.
    bookies: SharedBookies,
    config: BookieConfig,
    failures: Failures,
    /// Whether the last attempt to start could have given up a disk.
    may_substitute: bool,
    /// Why the failing disks are not given up. It holds only until the bookie starts.
    kept: Option<Kept>,
}

impl VolumeSet {
    /// `threads` has one thread for each volume.
    #[must_use]
    pub fn new(
        volumes: Arc<dyn Volumes>,
        threads: Vec<Io>,
        store: SharedStore,
        bookies: SharedBookies,
        config: BookieConfig,
    ) -> Self {
        let failures = Failures::new(config.disk_lost_after);
        Self {
            volumes,
            threads,
            store,
            bookies,
            config,
            failures,
            may_substitute: false,
            kept: None,
        }
    }

    /// Tries once to start the bookie.
    ///
    /// # Errors
    /// As [`Bookie::start`]. After [`StartError::WaitsForDisk`], try again.
    pub async fn start(&mut self) -> Result<Bookie, StartError> {
        let homes = self.homes().await?;
        let has_substitutes = homes.iter().any(|home| home.place.substitute_for.is_some());
        let is_asked = self.config.take_new_incarnation;
        let mut started = self.start_on(&homes, is_asked && !has_substitutes).await;
        // A new incarnation begins in the configured directories.
        if is_asked
            && has_substitutes
            && matches!(started, Err(StartError::Cookie(_) | StartError::OnDisk { .. }))
        {
            started = self.start_on(&self.own_directories().await?, true).await;
        }
        match started {
            Ok(bookie) => {
                self.config.take_new_incarnation = false; // the operator has asked for one start
                self.kept = None;
                bookie.set_peers(&self.bookies);
                Ok(bookie)
            }
            Err(StartError::OnDisk { disk, source }) if self.may_substitute => {
                self.failures.on_failed_run(
                    disk,
                    source.to_string(),
                    Instant::now(),
                    Instant::now(),
                );
                sleep(RETRY_PAUSE).await; // each attempt replays the other disks
                Err(StartError::WaitsForDisk(format!("disk {disk} cannot be used: {source}")))
            }
            // A call to a stalled disk holds the directory's lock until it returns.
            Err(error @ StartError::Locked) if !self.failures.is_empty() => {
                Err(StartError::WaitsForDisk(error.to_string()))
            }
            Err(error) => Err(error),
        }
    }

    async fn start_on(
        &self,
        homes: &[Home],
        take_new_incarnation: bool,
    ) -> Result<Bookie, StartError> {
        let mut disks: Vec<BookieParts> = Vec::new();
        for (disk, Home { place, directory }) in homes.iter().enumerate() {
            let parts = self.volumes.parts(disk, directory.clone());
            let mut parts =
                parts.map_err(|error| StartError::from(error).on_disk(disk, homes.len()))?;
            let neighbors = homes.iter().filter(|home| home.place.volume == place.volume);
            parts.config.disks_on_volume = neighbors.count() as u64;
            parts.config.take_new_incarnation = take_new_incarnation;
            parts.metrics.disk_lost.set(i64::from(place.volume != disk));
            parts.metrics.disk_slow.set(0);
            parts.metrics.disk_stalled.set(0);
            if place.volume != disk {
                tracing::warn!(
                    bookie_id = self.config.id,
                    disk,
                    stored_on = place.volume,
                    "disk is lost: another disk stores its ledgers until it is replaced"
                );
            }
            disks.push(parts);
        }
        tokio::select! {
            biased;
            started = Bookie::start_on_disks(disks) => started,
            disk = self.until_one_hangs(homes), if self.may_substitute => {
                let hangs = io::Error::new(io::ErrorKind::TimedOut, stalled());
                Err(StartError::from(hangs).on_disk(disk, homes.len()))
            }
        }
    }

    /// Probes the disks during a start, which would otherwise wait for ever for one that hangs. A long replay is no such case.
    async fn until_one_hangs(&self, homes: &[Home]) -> usize {
        loop {
            sleep(RETRY_PAUSE).await;
            for (disk, home) in homes.iter().enumerate() {
                let directory = home.directory.clone();
                let probe =
                    self.threads[home.place.volume].run(move || ProbeFile::sync_once(&*directory));
                if timeout(self.config.disk_lost_after.max(STALL), probe).await.is_err() {
                    return disk;
                }
            }
        }
    }

    /// Whether the settings and the cluster's features, which `has` reports, allow the bookie to give up a disk.
    fn may_give_up_disks(&self, has: impl FnOnce(Feature) -> bool) -> bool {
        self.is_set_to_give_up_disks() && has(Feature::LostDisks)
    }

    fn is_set_to_give_up_disks(&self) -> bool {
        self.volumes.count() > 1 && !self.config.disk_lost_after.is_zero()
    }
}

fn stalled() -> String {
    format!("it completes no sync within {STALLED_SECONDS} s")
}

/// Scans take at most a tenth of the time.
fn scan_pause(begun: Instant) -> Duration {
    RETRY_PAUSE.max(10 * begun.elapsed())
}
