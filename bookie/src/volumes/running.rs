//! Watches a running bookie, and ends it for a disk that can be given up (D17).

use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

use tokio::time::{Instant, sleep};

use super::{STALL, VolumeSet, scan_pause, stalled};
use crate::{auto_recovery::reason_to_keep, bookie::Bookie, placement::disk_number};

const READ_ONLY: &str = "its file system is read-only";

/// The reason why a bookie has ended by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// One of several disks has failed. [`VolumeSet::start`] starts the bookie again, if need be without it.
    DiskFailed(String),
    /// See [`Bookie::failed`].
    ForGood(String),
}

impl VolumeSet {
    /// Waits until the bookie ends by itself. Ends it if a disk stays stalled or read-only, and can be given up. Cancel-safe.
    pub async fn ended(&mut self, bookie: &Bookie) -> Ended {
        let started = Instant::now();
        let may_restart = || self.may_give_up_disks(|feature| bookie.disks()[0].has(feature));
        let ended = tokio::select! {
            biased;
            cause = bookie.failed() => match bookie.failed_disk().filter(|_| may_restart()) {
                Some(disk) => Ok((disk, cause, Instant::now())),
                None => Err(cause),
            },
            (disk, since) = self.until_fault_lasts(bookie), if self.is_set_to_give_up_disks() => {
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
            if !is_due
                || faults.len() == disks.len()
                || !self.may_give_up_disks(|feature| disks[0].has(feature))
            {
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
}
