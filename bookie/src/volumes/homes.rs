//! Finds the directory of each disk before a start (D17).

use std::{io, sync::Arc};

use futures::future::join_all;
use geminga_metadata::{Cluster, keys};
use tokio::time::{Instant, timeout};

use super::{
    Place, STALL, VolumeSet,
    choose::{Home, choose, misplaced, newest_identity},
    examine::{Candidate, examine},
    stalled,
    substitute::Substitution,
};
use crate::{cookie, disk_epoch, newer::is_newer, start::StartError};

impl VolumeSet {
    /// The directory of each disk. Formats substitutes for the disks that are due.
    pub(super) async fn homes(&mut self) -> Result<Vec<Home>, StartError> {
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
        let may_substitute = self
            .may_give_up_disks(|feature| cluster.feature_level >= feature.level())
            && !self.config.take_new_incarnation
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

    pub(super) async fn own_directories(&self) -> Result<Vec<Home>, StartError> {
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
                vec![Candidate { place: Place::own(volume), content }]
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
    let home = |Candidate { place, content }| match content {
        Ok(content) => Ok(Home { place, directory: content.directory }),
        Err(error) if error.kind() == io::ErrorKind::TimedOut => {
            Err(StartError::WaitsForDisk(format!("disk {} cannot be used: {error}", place.disk())))
        }
        Err(error) => Err(StartError::directory(error)),
    };
    own.map(home).collect()
}
