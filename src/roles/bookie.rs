//! `geminga bookie`: stores ledgers on its disks, and helps to re-replicate under-replicated ledgers.

mod auto_recovery;
mod volumes;

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use geminga_bookie::{Bookie, BookieConfig, CookieError, Ended, StartError};
use geminga_cli::{Code, Failure, Global};
use geminga_ledger::{
    RpcMetrics,
    bookie_rpc::{
        remote::RemoteConfig,
        serve::{ServeConfig, serve},
    },
};
use geminga_runtime::{tls, watch};
use tokio::net::TcpListener;

use self::{
    auto_recovery::AutoRecovery,
    volumes::{are_new, volume_set},
};
use super::{
    Member, Memory, Missing, Process, cannot_listen, member_id, remote_bookies, start_again,
};
use crate::settings::{Effective, SettingsError};

/// Runs until a signal, or until it cannot do its work any more.
pub(crate) async fn run(settings: Effective, global: &Global) -> Result<(), Failure> {
    let id = member_id(&settings, "bookie.id")?;
    let grace = settings.time("bookie.drain_grace_ms")?;
    let mut process =
        Process::start(tls::Member::Bookie, &id, settings, "bookie.health_listen").await?;
    // Its buffers borrow nothing, so it only returns freed memory and warns.
    process.memory.watch(Default::default());
    let directories = directories(&process.settings)?;
    let member =
        if are_new(directories.clone()).await { Member::NewBookie } else { Member::Bookie };
    let Some(cluster) = process.cluster(member).await? else { return Ok(()) };

    let listener = bind(&process, process.settings.parse("bookie.listen")?).await?;
    let (address, mut first_listener) = (listener.local_addr()?, Some(listener));
    let config = bookie_config(&process.settings, &id, address)?;
    // All bookies repair each other, and must not use up the connections that each of them allows.
    let to_peers =
        RemoteConfig { add_connections: 1, ..process.memory.bookie_connections(&cluster.id) };
    let peers = remote_bookies(&process, to_peers, &process.tasks.child("peers"));
    let mut volumes = volume_set(&process, directories, &config, peers.clone());
    let recovery = config.runs_auto_recovery.then(|| AutoRecovery::new(&process, peers));
    let rpc_metrics = process.registry.with(|registry| {
        RpcMetrics::register(registry.sub_registry_with_prefix("geminga_bookie_rpc_server"))
    });
    // The running bookie, which is unready while it is stalled or not registered; or the fault of the disk that it waits for.
    let (current, probed) = watch::channel::<Result<Bookie, Option<String>>>(Err(None));
    let fault = move || probed.borrow().as_ref().map_or_else(Clone::clone, Bookie::fault);
    process.access.fault.get_or_init(|| Box::new(fault));

    // A failed disk ends the bookie, but not the process, which could not exit while a call to that disk hangs (D17).
    let (bookie, failure) = loop {
        let start = async |_: &Process| {
            let started = volumes.start().await;
            if let Err(StartError::WaitsForDisk(why)) = &started {
                let _before = current.send_replace(Err(Some(why.clone())));
            }
            started.map_err(missing)
        };
        let Some(bookie) = process.wait_for("registration", start).await? else { return Ok(()) };
        let is_first = first_listener.is_some();
        let listener = match first_listener.take() {
            Some(listener) => listener,
            None => bind(&process, address).await?,
        };
        let tasks = process.tasks.child("bookie");
        let (served, owner, metrics) =
            (Arc::new(bookie.clone()), tasks.clone(), rpc_metrics.clone());
        let serving = ServeConfig {
            links: process.access.links.clone(),
            ..process.memory.bookie_listener(&cluster.id)
        };
        tasks.spawn("bookie listener", async move {
            serve(listener, served, serving, metrics, &owner, owner.token()).await;
        });
        if let Some(recovery) = &recovery {
            recovery.start(&process, &cluster, &bookie, &id, tasks.child("auto-recovery"))?;
        }
        let _before = current.send_replace(Ok(bookie.clone()));
        if is_first {
            process.say_ready("bookie", &id, address, &[], global.output)?;
        }
        let process_outdated = process.outdated();
        let ended = tokio::select! {
            biased;
            () = process.signals.recv() => break (bookie, None),
            ended = volumes.ended(&bookie) => ended,
            () = process_outdated => return Err(start_again()),
        };
        match ended {
            Ended::ForGood(failure) => break (bookie, Some(failure)),
            Ended::DiskFailed(why) => {
                tracing::warn!(why, "the bookie starts again");
                let _ended = current.send_replace(Err(Some(why)));
                tasks.abort();
                tasks.idle().await;
            }
        }
    };
    let stop = async {
        if tokio::time::timeout(grace, bookie.stop()).await.is_err() {
            tracing::warn!("the shutdown grace period ended before all work was finished");
        }
    };
    process.drain(stop).await;
    match failure {
        None => Ok(()),
        // The operator asked for the drain, and the volume may go: this is a good end (DC1).
        Some(why) if bookie.is_decommissioned() => {
            tracing::info!(why, "decommissioned");
            Ok(())
        }
        Some(failure) => Err(Failure::new(Code::Failed, failure, "geminga bookie ls")),
    }
}

async fn bind(process: &Process, address: SocketAddr) -> Result<TcpListener, Failure> {
    let bound = TcpListener::bind(address).await;
    bound.map_err(|error| cannot_listen(&process.settings, "bookie.listen", &error))
}

/// The data directory of each disk.
fn directories(settings: &Effective) -> Result<Vec<PathBuf>, SettingsError> {
    const KEY: &str = "bookie.extra_data_dirs";
    let mut all = vec![PathBuf::from(settings.text("bookie.data_dir").unwrap_or("."))];
    for extra in settings.list(KEY).map(PathBuf::from) {
        if all.contains(&extra) {
            return Err(
                settings.invalid(KEY, "expected each directory once, and not bookie.data_dir")
            );
        }
        all.push(extra);
    }
    Ok(all)
}

fn sync_interval(settings: &Effective) -> Result<Duration, SettingsError> {
    const KEY: &str = "bookie.syncs_per_second_max";
    match settings.parse::<u32>(KEY)? {
        0 => Ok(Duration::ZERO),
        // The empty group after 100 ms would exceed a lower limit (D4).
        1..=9 => Err(settings.invalid(KEY, "expected at least 10, or 0 for no limit")),
        syncs => Ok(Duration::from_secs(1) / syncs),
    }
}

/// See [`super::check`].
pub(super) fn check(settings: &Effective) -> Result<(), SettingsError> {
    let id = member_id(settings, "bookie.id")?;
    bookie_config(settings, &id, settings.parse("bookie.listen")?)?;
    settings.parse::<SocketAddr>("bookie.health_listen")?;
    settings.bytes("bookie.copy_bytes_per_second")?;
    for key in ["bookie.drain_grace_ms", "bookie.lost_after_ms"] {
        settings.time(key)?;
    }
    if settings.time("bookie.scan_ms")?.is_zero() {
        return Err(settings.invalid("bookie.scan_ms", "expected more than 0"));
    }
    Ok(())
}

fn missing(error: StartError) -> Missing {
    match error {
        StartError::Store(why) => Missing::NotYet(why),
        // The restore that the error asks for needs this bookie.
        StartError::Cookie(
            CookieError::OlderStore { .. } | CookieError::EarlierGeneration { .. },
        )
        | StartError::SeveralDisks { .. }
        | StartError::WaitsForDisk(_)
        | StartError::NoDescriptors(_) => Missing::NotYet(error.to_string()),
        StartError::Directory(error) => Missing::Never(Failure::new(
            Code::Failed,
            error.to_string(),
            "geminga bookie --bookie-data-dir OTHER-DIRECTORY",
        )),
        error => Missing::Never(Failure::new(
            Code::Refused,
            format!("the bookie did not start: {}", crate::standalone::with_causes(&error)),
            "geminga bookie ls",
        )),
    }
}

fn bookie_config(
    settings: &Effective,
    id: &str,
    address: SocketAddr,
) -> Result<BookieConfig, SettingsError> {
    let advertised = settings
        .text("bookie.advertise")
        .map_or_else(|| address.to_string(), super::listeners::with_right_brackets);
    Ok(BookieConfig {
        runs_auto_recovery: settings.parse("bookie.auto_recovery")?,
        id: id.to_owned(),
        address: geminga_broker::config::without_wildcard(&advertised),
        zone: settings.text("bookie.zone").unwrap_or_default().to_owned(),
        node: settings.text("bookie.node").unwrap_or_default().to_owned(),
        lease_ttl: settings.time("metadata.lease_ttl_ms")?,
        take_new_incarnation: settings.parse("bookie.take_new_incarnation")?,
        disk_lost_after: settings.time("bookie.disk_lost_after_ms")?,
        sync_interval_min: sync_interval(settings)?,
        ..Memory::of_disk(settings, directories(settings)?.len() as u64)?.cluster_bookie()
    })
}
