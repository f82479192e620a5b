//! `geminga broker`: owns segments under its lease, and stores nothing on disk.

use std::{net::SocketAddr, pin::pin, time::Duration};

use geminga_broker::{
    BackupConfig, Broker, BrokerConfig, BrokerParts, BrokerStartError, ColdStorage,
    ColdStorageConfig, ColdStorageError, ManagedLedgerConfig, ManagedLedgerMetrics, ManagedLedgers,
    ManagedLedgersParts, backup_files::BackupStorage, config::BalanceConfig,
};
use geminga_cli::{Code, Failure, Global};
use geminga_ledger::{ClientMetrics, LedgerClient, LedgerClientConfig, LedgerClientParts};
use geminga_metadata::{
    Cluster, ClusterError, LeaseStatus, ROLLED_BACK, RangeRequest, StoreError, keys,
};
use geminga_proto::{FEATURE_LEVEL, Feature};
use geminga_runtime::tls;
use tokio::time::Instant;

use super::{
    Member, Memory, Missing, Process, access, cannot_listen, member_id, quorum, registered_bookies,
    remote_bookies, start_again, store_seen,
};
use crate::settings::{Effective, SettingsError};

/// The time for which a stopping broker keeps serving while it has no successor. The pod that replaces it takes a few seconds to
/// start.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(10);

const BOOKIE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a starting broker waits for the first bookie.
const BOOKIES_AWAITED: Duration = Duration::from_secs(30);

/// Runs until a signal, or until it cannot do its work any more.
pub(crate) async fn run(settings: Effective, global: &Global) -> Result<(), Failure> {
    let mut config = broker_config(&settings)?;
    let grace = settings.time("broker.drain_grace_ms")?;
    let mut segments = managed_ledger_config(&settings)?;
    let mut process =
        Process::start(tls::Member::Broker, &config.id.clone(), settings, "broker.health_listen")
            .await?;
    process.memory.watch(config.limits.parts.alarm.clone());
    config.links = process.access.links.clone();
    access::offer_tls(&mut config);
    let member = member(&process).await;
    let Some(cluster) = process.cluster(member).await? else { return Ok(()) };
    let begun = Instant::now();
    let is_current =
        process.wait_for("metadata", async |process| as_new(process, &cluster, begun).await);
    if is_current.await?.is_none() {
        return Ok(());
    }
    config.backups = backups(&process.settings, &cluster.id)?;
    segments.generation = cluster.generation;
    let cold = cold_storage(&process.settings, &cluster.id)?;
    let (lease_status_setter, lease_status) = LeaseStatus::new();

    let bookies =
        remote_bookies(&process, process.memory.bookie_connections(&cluster.id), &process.tasks);
    let client = LedgerClient::new(LedgerClientParts {
        store: process.store.clone(),
        bookies,
        clock: process.clock.clone(),
        random: process.random.fork(),
        tasks: process.tasks.child("ledgers"),
        config: LedgerClientConfig {
            zone: process.settings.text("broker.zone").unwrap_or_default().to_owned(),
            ..process.memory.ledger_client()
        },
        metrics: process.registry.with(ClientMetrics::register),
        lease_status,
    });
    let managed = ManagedLedgers::new(ManagedLedgersParts {
        client,
        store: process.store.clone(),
        clock: process.clock.clone(),
        random: process.random.fork(),
        tasks: process.tasks.child("segments"),
        config: super::with_staged_ledgers(segments, &config.diskless),
        metrics: process.registry.with(ManagedLedgerMetrics::register),
        cold,
    });
    let parts = BrokerParts {
        store: process.store.clone(),
        managed,
        clock: process.clock.clone(),
        random: process.random.fork(),
        config,
        metrics: process.registry.with(geminga_broker::metrics::BrokerMetrics::register),
        lease_status: Some(lease_status_setter),
    };
    let protocols = process.registry.with(geminga_broker::ProtocolMetrics::register);
    let started = process
        .wait_for("lease", async |process| {
            let started = Broker::start(parts.clone(), protocols.clone()).await;
            started.map_err(|error| missing(&process.settings, error))
        })
        .await?;
    let Some(broker) = started else { return Ok(()) };
    process.access.guard.get_or_init(|| broker.metrics_guard());
    process.access.writable.get_or_init(|| broker.writable_probe());
    let others = protocol_addresses(&broker);
    process.say_ready("broker", &parts.config.id, broker.address(), &others, global.output)?;

    let mut ready = broker.ready();
    let mut outdated = pin!(process.outdated());
    let failure = loop {
        tokio::select! {
            biased;
            () = process.signals.recv() => break None,
            failure = broker.failed() => break Some(failure.to_string()),
            () = &mut outdated => return Err(start_again()),
            Ok(()) = ready.changed() => process.set_ready(*ready.borrow_and_update()),
        }
    };
    process.drain(broker.shutdown(grace)).await;
    match failure {
        None => Ok(()),
        Some(failure) => Err(Failure::new(Code::Failed, failure, "geminga broker")),
    }
}

/// The protocols beside gRPC, each with the bound address of its listener.
pub(crate) fn protocol_addresses(broker: &Broker) -> [(&'static str, Option<SocketAddr>); 5] {
    [
        ("Kafka", broker.kafka_address()),
        ("Pulsar", broker.pulsar_address()),
        ("AMQP", broker.amqp_address()),
        ("AMQP management", broker.amqp_management_address()),
        ("RocketMQ", broker.rocketmq_address()),
    ]
}

/// An empty metadata store is a new one, unless there are backups: then it was lost.
async fn member(process: &Process) -> Member {
    let is_empty = matches!(process.store.get(&keys::cluster()).await, Ok((_, None)));
    match backup_location(&process.settings).filter(|_| is_empty) {
        None if is_empty => Member::FirstBroker,
        None => Member::Broker,
        Some(Location { url, config, .. }) => match BackupStorage::clusters(url, config).await {
            Ok(clusters) if clusters.is_empty() => Member::FirstBroker,
            _ => Member::Broker,
        },
    }
}

/// Checks that no bookie has seen a newer state of the metadata store. On a store that was restored from an old snapshot, a new
/// broker would assign ids twice; brokers that were already running can detect the rollback.
async fn as_new(process: &Process, cluster: &Cluster, begun: Instant) -> Result<(), Missing> {
    if cluster.feature_level < Feature::BookieInventory.level() {
        return Ok(());
    }
    let not_yet = |error: StoreError| Missing::NotYet(error.to_string());
    let tasks = process.tasks.child("bookies asked at the start");
    let (store, random) = (process.store.clone(), process.random.fork());
    let bookies =
        registered_bookies(store, &cluster.id, process.access.links.clone(), random, &tasks).await;
    let all = |prefix| RangeRequest { prefix, after: None, limit: 0, at: None };
    let known = process.store.range(all(keys::cookies())).await.map_err(not_yet)?.items;
    let there = process.store.range(all(keys::availables())).await.map_err(not_yet)?.items;
    let seen = store_seen(&bookies, &there, cluster, BOOKIE_TIMEOUT).await;
    tasks.abort();
    match seen {
        // Without bookies there is nothing to harm yet, and they judge for themselves when they come.
        None if known.is_empty() || begun.elapsed() > BOOKIES_AWAITED => Ok(()),
        None => Err(Missing::NotYet(
            "no bookie has reported the latest state that it has seen of the store".to_owned(),
        )),
        Some(seen) => match seen.is_newer_than(&process.store, cluster).await.map_err(not_yet)? {
            true => Err(Missing::NotYet(ROLLED_BACK.to_owned())),
            false => Ok(()),
        },
    }
}

/// See [`super::check`].
pub(super) fn check(settings: &Effective) -> Result<(), SettingsError> {
    broker_config(settings)?;
    managed_ledger_config(settings)?;
    let locations = [tier_location(settings), backup_location(settings)];
    for Location { key, url, config } in locations.into_iter().flatten() {
        match ColdStorage::existing(url, "checked", config) {
            Ok(_) | Err(ColdStorageError::NoDirectory { .. }) => {} // a start makes it
            Err(error) => return Err(settings.invalid(key, error.to_string())),
        }
    }
    backup_interval(settings)?;
    settings.time("broker.drain_grace_ms")?;
    settings.parse::<SocketAddr>("broker.health_listen").map(drop)
}

fn missing(settings: &Effective, error: BrokerStartError) -> Missing {
    match error {
        BrokerStartError::Cluster(ClusterError::Store(
            error @ (StoreError::Unavailable(_) | StoreError::Unknown(_)),
        )) => Missing::NotYet(error.to_string()),
        late @ (BrokerStartError::Lease | BrokerStartError::DefaultUser(_)) => {
            Missing::NotYet(late.to_string())
        }
        BrokerStartError::Listen { protocol, source, .. } => {
            let key = settings.spelling(&format!("{protocol}.listen"));
            Missing::Never(cannot_listen(settings, key, &source))
        }
        error => Missing::Never(Failure::failed(crate::standalone::with_causes(&error))),
    }
}

fn broker_config(settings: &Effective) -> Result<BrokerConfig, SettingsError> {
    let listeners = super::listeners(settings)?;
    let mut config = BrokerConfig::new(member_id(settings, "broker.id")?, listeners[0].listen);
    config.listeners = listeners;
    Memory::of_role(settings)?.size_broker(&mut config);
    config.feature_level_max = feature_level_max(settings)?;
    config.http_hosts = settings.list("broker.http_hosts").map(ToOwned::to_owned).collect();
    config.limits.connections_per_address_max =
        Some(settings.parse("broker.connections_per_address_max")?).filter(|most| *most > 0);
    config.unload_after = settings.time("broker.unload_ms")?;
    config.balance = balance_config(settings)?;
    config.successor_wait = SUCCESSOR_WAIT;
    config.lease_ttl = settings.time("metadata.lease_ttl_ms")?;
    config.auto_create_topics = settings.parse("broker.auto_create_topics")?;
    super::configure_protocols(settings, &mut config)?;
    access::configure_access(settings, &mut config)?;
    access::check_way_in(settings, &config.auth)?;
    Ok(config)
}

fn balance_config(settings: &Effective) -> Result<BalanceConfig, SettingsError> {
    let interval = settings.time("broker.balance_interval_ms")?;
    if !(Duration::from_millis(100)..=Duration::from_secs(3_600)).contains(&interval) {
        return Err(
            settings.invalid("broker.balance_interval_ms", "expected a time from 100ms to 1h")
        );
    }
    let min_cores: f64 = settings.parse("broker.balance_min_cores")?;
    if !(0.0..f64::INFINITY).contains(&min_cores) {
        return Err(settings.invalid(
            "broker.balance_min_cores",
            "expected a number of cores from 0, such as 0.5",
        ));
    }
    Ok(BalanceConfig { is_automatic: settings.parse("broker.balance")?, interval, min_cores })
}

/// A hold above this version's level is valid: it may be set for a later version.
pub(crate) fn feature_level_max(settings: &Effective) -> Result<u32, SettingsError> {
    let key = "cluster.feature_level_max";
    match settings.text(key).map(str::parse::<u32>) {
        None => Ok(FEATURE_LEVEL),
        Some(Ok(max @ 1..)) => Ok(max.min(FEATURE_LEVEL)),
        Some(_) => Err(settings.invalid(
            key,
            "expected the feature_level that `geminga cluster status` shows, or nothing for no hold",
        )),
    }
}

/// The age before which a ledger is not rolled at the default size. A size that somebody has set applies at any age.
const ROLL_AGE_MIN: Duration = Duration::from_secs(120);
/// The memory of this many uploads fits into one budget, which holds less than 4 GiB.
const UPLOADS_MAX: u32 = 50;

fn managed_ledger_config(settings: &Effective) -> Result<ManagedLedgerConfig, SettingsError> {
    Ok(ManagedLedgerConfig {
        quorum: quorum(settings)?,
        roll_bytes: settings.bytes("ledger.roll_bytes")?,
        roll_age_min: if settings.is_given("ledger.roll_bytes") {
            Duration::ZERO
        } else {
            ROLL_AGE_MIN
        },
        roll_age: settings.time("ledger.roll_ms")?,
        idle_after: settings.time("ledger.idle_ms")?,
        wrapping_producer_idle: settings.time("kafka.producer_expires_ms")?,
        catch_up_bytes_per_second_min: settings.bytes("broker.catch_up_bytes_per_second")?,
        uploads_max: uploads_max(settings)?,
        message_bytes_max: settings.bytes("amqp.message_bytes")?,
        ..Memory::of_role(settings)?.managed_ledgers()
    })
}

fn uploads_max(settings: &Effective) -> Result<u32, SettingsError> {
    let key = "tier.uploads_max";
    match settings.parse::<u32>(key)? {
        uploads @ 0..=UPLOADS_MAX => Ok(uploads),
        _ => Err(settings.invalid(
            key,
            format!("expected at most {UPLOADS_MAX}, or 0 to follow memory.limit_bytes"),
        )),
    }
}

/// Bookies keep what was deleted for a day, until a backup knows of it.
const INTERVAL_MAX: Duration = Duration::from_secs(12 * 3600);

/// A place in object storage.
pub(crate) struct Location<'a> {
    /// The setting that names it.
    pub(crate) key: &'static str,
    pub(crate) url: &'a str,
    pub(crate) config: ColdStorageConfig,
}

/// The location for offloaded ledgers.
pub(crate) fn tier_location(settings: &Effective) -> Option<Location<'_>> {
    let url = settings.text("tier.url")?;
    Some(Location { key: "tier.url", url, config: tier_store(settings) })
}

/// The files for the object store of tiering.
fn tier_store(settings: &Effective) -> ColdStorageConfig {
    ColdStorageConfig {
        credentials_dir: settings.path("tier.credentials_dir"),
        ca_file: settings.path("tier.ca_file"),
        ..ColdStorageConfig::default()
    }
}

/// The location for backups of the metadata store. What is not set for backups is that of tiering.
pub(crate) fn backup_location(settings: &Effective) -> Option<Location<'_>> {
    let named = |key| Some((key, settings.text(key)?));
    let (key, url) = named("backup.url").or_else(|| named("tier.url"))?;
    let tier = tier_store(settings);
    let config = ColdStorageConfig {
        credentials_dir: settings.path("backup.credentials_dir").or(tier.credentials_dir),
        ca_file: settings.path("backup.ca_file").or(tier.ca_file),
        ..tier
    };
    Some(Location { key, url, config })
}

fn backup_interval(settings: &Effective) -> Result<Duration, SettingsError> {
    let interval = settings.time("backup.interval_ms")?;
    if interval > INTERVAL_MAX {
        return Err(settings.invalid("backup.interval_ms", "expected at most 12 hours"));
    }
    Ok(interval)
}

fn backups(settings: &Effective, cluster: &str) -> Result<Option<BackupConfig>, SettingsError> {
    let interval = backup_interval(settings)?;
    let location = backup_location(settings).filter(|_| !interval.is_zero());
    let Some(Location { key, url, config }) = location else {
        return Ok(None);
    };
    let storage = BackupStorage::from_url(url, cluster, config);
    let storage = storage.map_err(|error| settings.invalid(key, error.to_string()))?;
    Ok(Some(BackupConfig { storage, interval }))
}

pub(crate) fn cold_storage(
    settings: &Effective,
    cluster: &str,
) -> Result<Option<ColdStorage>, SettingsError> {
    let Some(Location { key, url, config }) = tier_location(settings) else { return Ok(None) };
    ColdStorage::from_url(url, cluster, config)
        .map(Some)
        .map_err(|error| settings.invalid(key, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Flags, Reader};

    #[test]
    fn the_settings_of_the_load_balancer_are_checked() {
        let with = |variable: &str, text: &str| {
            let settings = Effective::load(Reader::Broker, &Flags::default(), |name| {
                (name == format!("GEMINGA_BROKER_{variable}")).then(|| text.to_owned())
            });
            balance_config(&settings.ok()?).ok()
        };
        let (off, default) = (with("BALANCE", "false").unwrap(), BalanceConfig::default());
        assert!(!off.is_automatic);
        assert_eq!((off.interval, off.min_cores), (default.interval, default.min_cores));
        for text in ["0", "99", "2h"] {
            assert!(with("BALANCE_INTERVAL_MS", text).is_none(), "{text}");
        }
        for text in ["-1", "NaN", "inf", "many"] {
            assert!(with("BALANCE_MIN_CORES", text).is_none(), "{text}");
        }
    }

    fn managed(variable: &str, text: &str) -> Result<ManagedLedgerConfig, SettingsError> {
        let settings = Effective::load(Reader::Broker, &Flags::default(), |name| {
            (name == variable).then(|| text.to_owned())
        });
        managed_ledger_config(&settings.unwrap())
    }

    #[test]
    fn only_the_default_roll_size_waits_for_two_minutes() {
        assert_eq!(managed("", "").unwrap().roll_age_min, Duration::from_secs(120));
        let given = managed("GEMINGA_LEDGER_ROLL_BYTES", "256MiB").unwrap();
        assert_eq!((given.roll_bytes, given.roll_age_min), (256 << 20, Duration::ZERO));
    }

    #[test]
    fn concurrent_uploads_are_a_number_up_to_fifty() {
        let uploads = |text: &str| {
            managed("GEMINGA_TIER_UPLOADS_MAX", text).ok().map(|config| config.uploads_max)
        };
        assert_eq!(["0", "8", "50"].map(uploads), [Some(0), Some(8), Some(50)]);
        assert_eq!(["51", "-1", "many"].map(uploads), [None; 3]);
    }

    #[test]
    fn a_hold_is_a_level_from_1_and_never_exceeds_this_version() {
        let hold = |text: &str| {
            let settings = Effective::load(Reader::Broker, &Flags::default(), |name| {
                (name == "GEMINGA_CLUSTER_FEATURE_LEVEL_MAX").then(|| text.to_owned())
            });
            broker_config(&settings.unwrap()).ok().map(|config| config.feature_level_max)
        };
        assert_eq!(["9", "", "999"].map(hold), [Some(9), Some(FEATURE_LEVEL), Some(FEATURE_LEVEL)]);
        assert_eq!(["0", "0.2.0", "-1"].map(hold), [None; 3]);
    }
}
