//! Gives up disks, and formats their substitutes (D17).
//!
//! ```text
//! other bookies show the entries -> format, in limbo -> epoch in the store -> epoch in the directory
//! ```
//! A substitute serves only with its epoch. After a crash before that, the next start gives the disk up again.

use std::collections::BTreeMap;

use geminga_metadata::{Cluster, keys};
use geminga_proto::ids::LedgerId;
use tokio::time::Instant;

use super::{Home, Place, VolumeSet, scan_pause};
use crate::{
    auto_recovery::reason_to_keep,
    cookie::{self, DiskPosition, Identity, StoreCookie},
    disk_epoch,
    journal::format::Bound,
    journal_mark,
    placement::disk_number,
    start::{BookieParts, FirstGroup, StartError, format_directory},
    store_revision,
};

/// The result of a scan after which the failing disks are kept.
#[derive(Debug)]
pub(super) struct Kept {
    why: String,
    next_scan: Instant,
    /// The scan did not find the other copies.
    is_needed: bool,
}

/// The inputs of one attempt to give up disks.
pub(super) struct Substitution<'a> {
    pub(super) set: &'a mut VolumeSet,
    pub(super) cluster: Cluster,
    pub(super) identity: Identity,
    pub(super) cookie: StoreCookie,
    /// The disks, each with the cause of its failure.
    pub(super) lost: &'a BTreeMap<usize, String>,
}

impl Substitution<'_> {
    /// Puts a substitute in the place of each lost disk, or returns the reason why they are kept.
    pub(super) async fn carry_out(
        mut self,
        found: &mut [Result<Home, String>],
    ) -> Result<Result<(), String>, StartError> {
        let Some((host, parts)) = self.host(found)? else {
            return Ok(Err("no other disk works".to_owned()));
        };
        // No other process serves from this bookie's directories, or begins to.
        let directory = parts.disk.clone();
        let Ok(_lock) = parts.read_io.run(move || directory.lock(cookie::LOCK)).await else {
            return Ok(Err("the other directories are in use".to_owned()));
        };
        if let Some(why) = self.reason_to_keep(found.len()).await? {
            return Ok(Err(why));
        }
        let store = &self.set.store;
        let (revision, _) = store.get(&keys::cluster()).await?;
        let (directory, cluster) = (parts.disk.clone(), self.cluster.clone());
        if revision
            < parts.read_io.run(move || store_revision::noted(&*directory, &cluster)).await?
        {
            return Ok(Err("the metadata store came back older than it was".to_owned()));
        }
        let limbo = Bound { generation: self.cluster.generation, revision: revision.0 };
        let epoch = disk_epoch::next(self.cluster.generation, revision);
        let mut epochs: Vec<u64> =
            (0..found.len()).map(|disk| disk_epoch::required(&self.cookie, disk)).collect();
        let mut substitutes: Vec<(usize, Home)> = Vec::new();
        for &disk in self.lost.keys() {
            let place = Place { volume: host, substitute_for: Some(disk) };
            substitutes.push((disk, self.format(&parts, place, disk, limbo).await?));
            epochs[disk] = epoch;
        }
        disk_epoch::store(store, &self.cookie, epochs).await?;
        for (disk, home) in substitutes {
            let directory = home.directory.clone();
            parts.read_io.run(move || disk_epoch::write(&*directory, epoch)).await?;
            tracing::error!(
                bookie_id = self.set.config.id,
                disk,
                cause = self.lost[&disk],
                stored_on = host,
                "disk is given up: its ledgers are copied again from other bookies; replace the disk"
            );
            found[disk] = Ok(home);
        }
        Ok(Ok(()))
    }

    /// The working volume with the most free space for each of its disks, and the parts of a disk on it.
    fn host(
        &self,
        found: &[Result<Home, String>],
    ) -> Result<Option<(usize, BookieParts)>, StartError> {
        let working = found.iter().enumerate().filter(|(disk, _)| !self.lost.contains_key(disk));
        let homes: Vec<(usize, &Home)> =
            working.filter_map(|(disk, home)| Some((disk, home.as_ref().ok()?))).collect();
        let free_bytes = |home: &Home| {
            let disks = homes.iter().filter(|(_, other)| other.place.volume == home.place.volume);
            home.directory.space().map_or(0, |space| space.free) / disks.count() as u64
        };
        let Some((disk, home)) = homes.iter().max_by_key(|(_, home)| free_bytes(home)) else {
            return Ok(None);
        };
        Ok(Some((home.place.volume, self.set.volumes.parts(*disk, home.directory.clone())?)))
    }

    /// The wait begins again when the other copies are back, since whoever has mounted their volume may be about to mount this one.
    async fn reason_to_keep(&mut self, disks: usize) -> Result<Option<String>, StartError> {
        let (set, begun) = (&mut *self.set, Instant::now());
        if set.kept.as_ref().is_none_or(|kept| begun >= kept.next_scan) {
            let is_lost = |ledger: LedgerId| self.lost.contains_key(&disk_number(ledger, disks));
            let own = self.identity.incarnation;
            set.kept = match reason_to_keep(&set.store, &set.bookies, own, is_lost).await? {
                Some(why) => Some(Kept {
                    why,
                    next_scan: Instant::now() + scan_pause(begun),
                    is_needed: true,
                }),
                None if set.kept.as_ref().is_some_and(|kept| kept.is_needed) => Some(Kept {
                    why: "the other copies have only just come back".to_owned(),
                    next_scan: Instant::now() + set.config.disk_lost_after,
                    is_needed: false,
                }),
                None => None,
            };
        }
        Ok(set.kept.as_ref().map(|kept| kept.why.clone()))
    }

    /// Formats a directory that denies no entry of the ledgers up to `limbo`, and takes none of their plain adds (D8).
    async fn format(
        &self,
        host: &BookieParts,
        place: Place,
        disk: usize,
        limbo: Bound,
    ) -> Result<Home, StartError> {
        let mark = journal_mark::read(&self.set.store, self.identity.incarnation, disk).await?;
        let first = FirstGroup { number: mark + 1, limbo: Some(limbo) };
        let volumes = self.set.volumes.clone();
        let position = DiskPosition { number: disk, count: volumes.count() };
        let (crash, config) = (host.crash_points.clone(), host.config.clone());
        let (cluster, identity) = (self.cluster.clone(), self.identity.clone());
        let format = move || {
            let directory = volumes.open(place)?;
            let names = directory.list()?;
            if !names.iter().any(|name| name.ends_with(disk_epoch::NAME)) {
                // An earlier attempt has left these, and they never served.
                names.iter().try_for_each(|name| directory.remove(name))?;
            }
            format_directory(&directory, &crash, &config, &cluster, &identity, position, first)?;
            cookie::write_final(&*directory, &crash, &cluster, &config.id, &identity, position)?;
            Ok(Home { place, directory })
        };
        host.read_io.run(format).await
    }
}
