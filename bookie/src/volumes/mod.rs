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
mod substitute;

use std::{
    collections::BTreeMap,
    fmt, io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use geminga_ledger::bookie_rpc::SharedBookies;
use geminga_metadata::{Cluster, SharedStore, keys};
use geminga_proto::Feature;
use geminga_runtime::{disk::SharedDisk, io::Io};
use tokio::time::{Instant, sleep, timeout};

use self::{
    choose::{Home, choose, misplaced, newest_identity},
    examine::{Candidate, examine},
    failures::Failures,
    substitute::{Kept, Substitution},
};
use crate::{
    auto_recovery::reason_to_keep,
    bookie::Bookie,
    config::BookieConfig,
    cookie, disk_epoch,
    disk_health::STALLED_SECONDS,
    disk_probe::ProbeFile,
    newer::is_newer,
    placement::disk_number,
    start::{BookieParts, StartError},
};

/// The shortest pause between two scans of all ledgers, and after a start that has failed on a disk.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const STALL: Duration = Duration::from_secs(STALLED_SECONDS as u64);
const READ_ONLY: &str = "its file system is read-only";

/// The location of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The number of the configured directory, from 0.
    pub volume: usize,
    /// None for that directory itself. Otherwise its subdirectory that serves as this disk.
    pub substitute_for: Option<usize>,
}

impl Place {
    /// The configured directory of a disk.
    #[must_use]
    pub fn own(volume: usize) -> Self {
        Self { volume, substitute_for: None }
    }

    /// The name of the subdirectory, which is part of the stored format.
    #[must_use]
    pub fn subdirectory(self) -> Option<String> {
        self.substitute_for.map(|disk| format!("{}{disk}", cookie::SUBSTITUTE))
    }
}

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

/// The reason why a bookie has ended by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// One of several disks has failed. [`VolumeSet::start`] starts the bookie again, if need be without it.
    DiskFailed(String),
    /// See [`Bookie::failed`].
    ForGood(String),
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

    /// Waits until the bookie ends by itself. Ends it if a disk stays stalled or read-only, and can be given up. Cancel-safe.
    pub async fn ended(&mut self, bookie: &Bookie) -> Ended {
        let started = Instant::now();
        let may_restart = || self.gives_up_disks() && bookie.disks()[0].has(Feature::LostDisks);
        let ended = tokio::select! {
            biased;
            cause = bookie.failed() => match bookie.failed_disk().filter(|_| may_restart()) {
                Some(disk) => Ok((disk, cause, Instant::now())),
                None => Err(cause),
            },
            (disk, since) = self.until_fault_lasts(bookie), if self.gives_up_disks() => {
                bookie.kill();
                let is_stalled = bookie.disks()[disk].is_stalled();
                Ok((disk, if is_stalled { stalled() } else { READ_ONLY.to_owned() }, since))
            }
        };
        let (disk, cause, since) = match ended {
            Ok(failure) => failure,
            Err(cause) => return Ended::ForGood(cause),
        };
        self.failures.on_served(since.duration_since(started));
        self.failures.on_failed_run(disk, cause.clone(), since, Instant::now());
        Ended::DiskFailed(format!("disk {disk} has failed: {cause}"))
    }

    fn gives_up_disks(&self) -> bool {
        self.volumes.count() > 1 && !self.config.disk_lost_after.is_zero()
    }

    /// Waits until a disk has taken no writes for `disk_lost_after`, another works, and other bookies have the entries. Returns the
    /// disk and the start of its fault. Until then the bookie serves reads, since it may have a last copy (D16).
    async fn until_fault_lasts(&self, bookie: &Bookie) -> (usize, Instant) {
        let (disks, mut faults) = (bookie.disks(), BTreeMap::<usize, Instant>::new());
        let is_faulty = |disk: usize| {
            disks[disk].is_stalled() || disks[disk].is_read_only.load(Ordering::Relaxed)
        };
        loop {
            sleep(Duration::from_secs(1)).await;
            faults.retain(|disk, _| is_faulty(*disk));
            for disk in (0..disks.len()).filter(|disk| is_faulty(*disk)) {
                faults.entry(disk).or_insert_with(Instant::now);
            }
            let Some((&disk, &since)) = faults.iter().min_by_key(|(_, since)| **since) else {
                continue;
            };
            let is_due = since.elapsed() >= self.config.disk_lost_after;
            if !is_due || faults.len() == disks.len() || !disks[0].has(Feature::LostDisks) {
                continue;
            }
            let (own, begun) = (bookie.incarnation(), Instant::now());
            let is_affected = |ledger| faults.contains_key(&disk_number(ledger, disks.len()));
            match reason_to_keep(&self.store, &self.bookies, own, is_affected).await {
                Ok(None) if is_faulty(disk) => return (disk, since),
                Ok(Some(why)) => {
                    tracing::warn!(
                        bookie_id = self.config.id,
                        disk,
                        why,
                        "faulty disk is not given up"
                    );
                }
                Ok(None) | Err(_) => {}
            }
            sleep(scan_pause(begun).max(STALL)).await;
        }
    }

    /// The directory of each disk. Formats substitutes for the disks that are due.
    async fn homes(&mut self) -> Result<Vec<Home>, StartError> {
        self.may_substitute = false;
        let count = self.volumes.count();
        let cluster = if count > 1 { self.cluster().await? } else { None };
        let Some(cluster) = cluster else { return self.own_directories().await };
        let candidates = self.examine_all(&cluster).await?;
        if let Some(error) = misplaced(&candidates) {
            return Err(error.into());
        }
        let Some(identity) = newest_identity(&candidates).cloned() else {
            return own_among(candidates);
        };
        let cookie = cookie::read_store(&self.store, &self.config.id).await?;
        let cookie = cookie.filter(|cookie| cookie.check(&identity).is_ok());
        let mut found: Vec<Result<Home, String>> = Vec::new();
        for disk in 0..count {
            let epoch_min = cookie.as_ref().map_or(0, |cookie| disk_epoch::required(cookie, disk));
            found.push(choose(&candidates, disk, &identity, epoch_min)?);
        }
        let may_substitute = self.gives_up_disks()
            && !self.config.take_new_incarnation
            && cluster.feature_level >= Feature::LostDisks.level()
            && !cluster.restoring
            && identity.generation == cluster.generation;
        let Some(cookie) = cookie.filter(|_| may_substitute) else {
            let all: Option<Vec<Home>> = found.into_iter().map(Result::ok).collect();
            return all.map_or_else(|| own_among(candidates), Ok);
        };
        self.may_substitute = true;
        for (disk, found) in found.iter().enumerate() {
            self.failures.on_examined(disk, found.as_ref().err().cloned(), Instant::now());
        }
        let (lost, mut next_step) = (self.failures.take_due(), self.time_left());
        if !lost.is_empty() {
            let substitution = Substitution { set: self, cluster, identity, cookie, lost: &lost };
            match substitution.carry_out(&mut found).await? {
                Ok(()) => lost.keys().for_each(|disk| self.failures.forget(*disk)),
                Err(why) => next_step = format!("It is not given up, because {why}"),
            }
        }
        let waits = |(disk, found): (usize, Result<Home, String>)| {
            found.map_err(|why| format!("disk {disk} cannot be used: {why}. {next_step}"))
        };
        let homes: Result<Vec<Home>, String> = found.into_iter().enumerate().map(waits).collect();
        homes.map_err(StartError::WaitsForDisk)
    }

    fn time_left(&self) -> String {
        format!(
            "Mount or repair it. After {} s (bookie.disk_lost_after_ms) the bookie continues without it",
            self.config.disk_lost_after.as_secs()
        )
    }

    async fn cluster(&self) -> Result<Option<Cluster>, StartError> {
        let (_, found) = self.store.get(&keys::cluster()).await?;
        Ok(found.and_then(|found| Cluster::decode(&found.value).ok()))
    }

    async fn own_directories(&self) -> Result<Vec<Home>, StartError> {
        let mut homes: Vec<Home> = Vec::new();
        for (volume, thread) in self.threads.iter().enumerate() {
            let (volumes, place) = (Arc::clone(&self.volumes), Place::own(volume));
            let directory = thread.run(move || volumes.open(place)).await;
            homes.push(Home { place, directory: directory.map_err(StartError::directory)? });
        }
        Ok(homes)
    }

    /// Examines all volumes at once. One that does not answer counts as failed.
    async fn examine_all(&self, cluster: &Cluster) -> Result<Vec<Candidate>, StartError> {
        let one = async |volume: usize| {
            let (volumes, cluster) = (Arc::clone(&self.volumes), cluster.clone());
            let (waiting, bookie) = (Arc::new(()), self.config.id.clone());
            let is_awaited = Arc::downgrade(&waiting);
            let work = self.threads[volume].run(move || {
                // Attempts queue up behind a hung one, and must not touch the volume when it returns.
                let is_awaited = is_awaited.strong_count() > 0;
                if is_awaited { examine(&*volumes, volume, &cluster, &bookie) } else { Vec::new() }
            });
            timeout(STALL, work).await.unwrap_or_else(|_| {
                let content = Err(io::Error::new(io::ErrorKind::TimedOut, stalled()));
                vec![Candidate { disk: volume, place: Place::own(volume), content }]
            })
        };
        let mut candidates: Vec<Candidate> = Vec::new();
        for candidate in join_all((0..self.threads.len()).map(one)).await.into_iter().flatten() {
            match candidate.content {
                // Neither says anything against the volume.
                Err(error) if is_newer(&error) || error.kind() == io::ErrorKind::ResourceBusy => {
                    return Err(error.into());
                }
                _ => candidates.push(candidate),
            }
        }
        Ok(candidates)
    }
}

/// The configured directories. The start formats them if they are new, and otherwise says what is wrong.
fn own_among(candidates: Vec<Candidate>) -> Result<Vec<Home>, StartError> {
    let own = candidates.into_iter().filter(|candidate| candidate.place.substitute_for.is_none());
    let home = |Candidate { disk, place, content }| match content {
        Ok(content) => Ok(Home { place, directory: content.directory }),
        Err(error) if error.kind() == io::ErrorKind::TimedOut => {
            Err(StartError::WaitsForDisk(format!("disk {disk} cannot be used: {error}")))
        }
        Err(error) => Err(StartError::directory(error)),
    };
    own.map(home).collect()
}

fn stalled() -> String {
    format!("it completes no sync within {STALLED_SECONDS} s")
}

/// Scans take at most a tenth of the time.
fn scan_pause(begun: Instant) -> Duration {
    RETRY_PAUSE.max(10 * begun.elapsed())
}
