//! Keeps `available/<id>` under a lease, but only while the store's cookie is of this incarnation and not revoked (D7).

use std::{io, sync::atomic::Ordering, time::Duration};

use geminga_ledger::ensemble::BookieHealth;
use geminga_metadata::{
    Cluster, Committed, Compare, LeaseId, LeaseKeeper, Op, Revision, Txn, commit, keys,
};
use geminga_proto::storage::v1 as wire;
use geminga_runtime::watch;
use prost::Message;

use crate::{
    auto_recovery::is_draining,
    cookie::{self, CookieError},
    fencing::DiskLevel,
    state::{BookieState, Disks},
};

/// The free and total bytes that the bookie can use. Ledgers are spread evenly, so every disk counts with the size of the smallest
/// and the usage of the fullest (D14).
fn usable_space(disks: &Disks) -> (u64, u64) {
    let share = |disk: &BookieState| {
        let ((free, total), disks) = (disk.core().space, disk.config.disks_on_volume);
        (free / disks, total / disks)
    };
    let spaces: Vec<(u64, u64)> = disks.iter().map(|disk| share(disk)).collect();
    let smallest = spaces.iter().map(|(_, total)| *total).min().unwrap_or(0);
    let usable = smallest.saturating_mul(spaces.len() as u64);
    let scaled = |&(free, total): &(u64, u64)| {
        (u128::from(free) * u128::from(usable) / u128::from(total.max(1))) as u64
    };
    (spaces.iter().map(scaled).min().unwrap_or(0), usable)
}

/// The registration as it should be now.
fn status(disks: &Disks, instance: [u8; 16], drains: bool) -> wire::Available {
    let (shared, mut disk_level) = (&disks[0], DiskLevel::Writable);
    for disk in disks.iter() {
        let core = disk.core();
        disk.metrics.limbo_ledgers.set(core.ledgers.limbo_ledgers() as i64);
        disk_level = disk_level.max(core.disk_level);
    }
    let health = disks.iter().map(|disk| *disk.disk_health.lock()).max().unwrap_or_default();
    let disk_stalled = health == BookieHealth::Stalled;
    let limbo = shared.core().ledgers.limbo();
    let (disk_free_bytes, disk_total_bytes) = usable_space(disks);
    wire::Available {
        format: 1,
        incarnation: shared.identity.incarnation.0,
        instance: instance.to_vec().into(),
        address: shared.config.address.clone(),
        writable: disk_level == DiskLevel::Writable && !disk_stalled,
        draining: shared.config.draining || drains,
        limbo: limbo.map(|bound| wire::Bound {
            generation: bound.generation.into(),
            revision: bound.revision,
        }),
        disk_free_bytes,
        disk_total_bytes,
        zone: shared.config.zone.clone(),
        node: shared.config.node.clone(),
        ledgers_misplaced: shared.common.misplaced.get(),
        repairs_nothing: !shared.config.runs_auto_recovery,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        feature_level: geminga_proto::FEATURE_LEVEL,
        takes_urgent: disk_level != DiskLevel::Full && !disk_stalled,
        disk_slow: health == BookieHealth::Slow,
        disk_stalled,
        generation: shared.identity.generation.into(),
        limbo_settled: limbo.is_some() && shared.limbo_settled.load(Ordering::Relaxed),
    }
}

/// Whether a new status is worth a write. Disk statistics alone are written only when they changed by a twentieth.
fn differs(old: &wire::Available, new: &wire::Available) -> bool {
    let moved = old.disk_free_bytes.abs_diff(new.disk_free_bytes) > new.disk_total_bytes / 20;
    let disk = wire::Available { disk_free_bytes: new.disk_free_bytes, ..old.clone() };
    moved || disk != *new
}

/// Keeps the registration until cancelled. It is rewritten after a lost lease, and when the key differs, because a late put by the
/// previous process may have replaced it and would expire with that process's lease. An error means that this incarnation may never
/// serve again. `registered` gets the lease under which the registration was last seen or written.
pub(crate) async fn run(
    disks: Disks,
    keeper: LeaseKeeper,
    instance: [u8; 16],
    mut cookie_revision: Revision,
    registered: watch::Sender<Option<LeaseId>>,
) -> io::Result<()> {
    let shared = &disks[0];
    let cancelled = shared.tasks.token();
    let key = keys::available(&shared.config.id);
    let recheck = shared.config.lease_ttl.max(Duration::from_secs(1));
    let wished = keys::draining_bookie(&shared.config.id);
    let mut drains = false;
    loop {
        let held = tokio::select! {
            biased;
            () = cancelled.cancelled() => return Ok(()),
            held = keeper.held() => held,
        };
        let Some(held) = held else { return Ok(()) };
        let lease = Some(held);
        let mut stands = None;
        let keys = [wished.clone(), key.clone(), keys::cluster()];
        if let Ok((_, found)) = shared.store.get_many(&keys).await {
            let [wish, ours, cluster] = [0, 1, 2].map(|at| found.get(at).and_then(Option::as_ref));
            if let Some(cluster) = cluster.and_then(|found| Cluster::decode(&found.value).ok()) {
                for disk in disks.iter() {
                    disk.feature_level.fetch_max(cluster.feature_level, Ordering::Relaxed);
                }
            }
            drains = wish.is_some_and(|wish| is_draining(&wish.value)); // after a failed read, keep the last answer
            let ours = ours.filter(|ours| ours.lease == lease);
            stands = ours.and_then(|ours| wire::Available::decode(&ours.value[..]).ok());
        }
        if stands.is_some() {
            registered.send_replace(lease); // the answer to its put may have been lost
        }
        let now = status(&disks, instance, drains);
        if stands.is_none_or(|stands| differs(&stands, &now)) {
            let put = Op::Put { key: key.clone(), value: now.encode_to_vec().into(), lease };
            let ours = Compare::ModRevision(keys::cookie(&shared.config.id), cookie_revision);
            let txn = Txn::new().when(ours).then(put);
            let attempt = cancelled.child_token();
            let outcome = tokio::select! {
                biased;
                () = keeper.lost(held) => { attempt.cancel(); Committed::Undecided } // a late leased key does no harm (MD3)
                outcome = commit(&shared.store, &txn, &attempt) => outcome,
            };
            match outcome {
                Committed::Done(_) => drop(registered.send_replace(lease)),
                Committed::Conflict { .. } => {}
                Committed::Undecided | Committed::Doubtful(_) | Committed::Refused(_) => {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            }
        }
        if let Ok(found) = cookie::read_store(&shared.store, &shared.config.id).await {
            let Some(found) = found else {
                let Ok(why) = cookie::absent(&shared.store, &shared.config.id).await else {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                };
                if matches!(why, CookieError::Decommissioned { .. }) {
                    keeper.end().await;
                    shared.end_decommissioned();
                }
                return Err(io::Error::other(why));
            };
            found.check(&shared.identity).map_err(io::Error::other)?;
            if found.revision != cookie_revision {
                cookie_revision = found.revision; // the cookie has changed, and this incarnation may still serve
                continue;
            }
        }
        tokio::select! {
            biased;
            () = cancelled.cancelled() => return Ok(()),
            () = keeper.lost(held) => {}
            () = shared.common.status_wake.notified() => {}
            () = tokio::time::sleep(recheck) => {}
        }
    }
}
