//! Runs everything in one process: metadata store, bookies, broker and health endpoint. A restart is handled like any other
//! takeover.
//!
//! ```text
//! DIR/lock           one process at a time
//! DIR/encryption-key of users' secret keys
//! DIR/admin-token    of local:admin, once names are asked for
//! DIR/asks-for-auth  see `exposure.rs`
//! DIR/dev-container  the same
//! DIR/metadata/      the embedded metadata store
//! DIR/bookies/<n>/   one bookie each: journal, index, cookie
//! ```
//! The command, the demo and the benchmarks all start it this way.

mod exposure;

use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use geminga_bookie::{
    AutoRecoveryMetrics, Bookie, BookieConfig, BookieMetrics, BookieParts, MAINTENANCE_THREADS,
    auto_recovery::{AutoRecoveryConfig, AutoRecoveryParts},
    config::journal_file_bytes,
    open_directory, read_threads,
};
use geminga_broker::{
    Broker, BrokerConfig, BrokerParts, ColdStorage, ColdStorageConfig, ColdStorageError,
    ManagedLedgerConfig, ManagedLedgerMetrics, ManagedLedgers, ManagedLedgersParts,
};
use geminga_ledger::{
    ClientMetrics, LedgerClient, LedgerClientParts, Quorum, bookie_rpc::loopback::Loopback,
};
use geminga_metadata::{
    BUNDLES, EmbeddedStore, LeaseStatus, MetadataMetrics, MeteredStore, SharedStore, ensure_cluster,
};
use geminga_runtime::{
    clock::{SharedClock, SystemClock},
    disk::Disk,
    io::Io,
    limits, private,
    random::Random,
    tasks::Tasks,
    telemetry::{MetricsAccess, MetricsRegistry, serve_health},
    watch,
};
use tokio::time::{Instant, sleep};

use crate::roles::Memory;

/// The directory that has one directory for each bookie.
const BOOKIES: &str = "bookies";
/// Most bookies in one process.
pub(crate) const BOOKIES_MAX: u32 = 16;
/// Time for tasks to end after the parts that they belong to.
const STOP_GRACE: Duration = Duration::from_secs(5);
/// The time to wait for a directory that is in use.
const ENDING: Duration = Duration::from_secs(3);

/// The components to run, with their directories and addresses.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) data_dir: PathBuf,
    /// None: as many as the directory has, or one.
    pub(crate) bookies: Option<u32>,
    pub(crate) broker: BrokerConfig,
    pub(crate) memory: Memory,
    pub(crate) catch_up_bytes_per_second_min: u64,
    /// Whether the user has chosen an authentication mode.
    pub(crate) is_auth_chosen: bool,
    pub(crate) health_listen: Option<SocketAddr>,
    /// Object storage for cold ledgers; none: everything stays on bookies.
    pub(crate) tier_url: Option<String>,
    /// Empty directories take the place of bookies whose disks are gone for good.
    pub(crate) take_new_incarnation: bool,
}

/// Why the process did not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error("the data directory {} is in use by another process{holder}", directory.display())]
    InUse { directory: PathBuf, holder: String },
    #[error("the data directory {} cannot be used: {source}", directory.display())]
    Directory { directory: PathBuf, source: io::Error },
    #[error("the data directory {} has {found} bookies, and {asked} were asked for: copies would be missing", directory.display())]
    FewerBookies { directory: PathBuf, found: u32, asked: u32 },
    #[error("the metadata store did not open: {}", with_causes(.0))]
    Metadata(#[from] geminga_metadata::OpenError),
    #[error(
        "other machines can reach {0}, so choose an access mode: --auth on (access needs a grant), or --auth open (everybody may do everything)"
    )]
    Exposed(SocketAddr),
    #[error("no data directory is named")]
    NoDirectory,
    #[error("bookie {number} did not start: {source}")]
    Bookie { number: u32, source: geminga_bookie::StartError },
    #[error(transparent)]
    Cold(#[from] ColdStorageError),
    #[error("the broker did not start: {}", with_causes(.0))]
    Broker(geminga_broker::BrokerStartError),
    #[error("cannot listen on {address} for health and metrics: {source}")]
    Health { address: SocketAddr, source: io::Error },
}

impl StartError {
    /// The recovery step for a bookie that did not start. A new incarnation discards the bookie's copies, so it is advised only if
    /// they are already lost.
    fn way_back(&self) -> &'static str {
        use geminga_bookie::StartError::{Cookie, IncarnationLost, Io};
        match self {
            Self::Directory { source, .. } | Self::Bookie { source: Io(source), .. }
                if source.kind() == io::ErrorKind::StorageFull =>
            {
                "free some disk space, and start again"
            }
            Self::Directory { .. }
            | Self::Bookie { source: Cookie(_) | IncarnationLost | Io(_), .. } => {
                "geminga standalone --take-new-incarnation, if its disk is gone for good"
            }
            _ => "keep its directory, and start again once the problem is fixed",
        }
    }
}

pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(source) = cause {
        text += &format!(": {source}");
        cause = source.source();
    }
    text
}

/// A running standalone: all parts of Geminga in this process.
pub(crate) struct Standalone {
    pub(crate) broker: Broker,
    bookies: BTreeMap<u32, Bookie>,
    loopback: Loopback,
    store: EmbeddedStore,
    tasks: Tasks,
    ready: watch::Sender<bool>,
    /// The bound address for metrics and health checks.
    pub(crate) health: Option<SocketAddr>,
    /// The file with the token of `local:admin`, if there is one.
    pub(crate) admin_token_file: Option<PathBuf>,
    /// Held as long as the process uses the directory.
    _lock: File,
}

impl Standalone {
    /// Starts all parts. It serves when this returns.
    ///
    /// # Errors
    /// [`StartError`]; nothing keeps running then.
    pub(crate) async fn start(settings: Settings) -> Result<Self, StartError> {
        limits::raise();
        let tasks = Tasks::new("standalone");
        let started = Box::pin(Self::start_in(settings, &tasks)).await;
        if started.is_err() {
            tasks.abort();
        }
        started
    }

    async fn start_in(mut settings: Settings, tasks: &Tasks) -> Result<Self, StartError> {
        let directory = &settings.data_dir;
        if directory.as_os_str().is_empty() {
            return Err(StartError::NoDirectory);
        }
        let lock = take(directory).await?;
        settings.memory.log();
        settings.memory.size_standalone(&mut settings.broker);
        settings.broker.spill_dir.get_or_insert_with(|| directory.clone());
        exposure::settle(directory, &mut settings.broker, settings.is_auth_chosen)?;
        crate::roles::offer_tls(&mut settings.broker);
        let access =
            MetricsAccess { links: settings.broker.links.clone(), ..MetricsAccess::default() };
        let count = bookie_count(directory, settings.bookies)?;
        let registry = MetricsRegistry::new();
        let clock: SharedClock = Arc::new(SystemClock);
        let random = Random::from_os();

        let metadata_dir = directory.join("metadata");
        let history = settings.memory.metadata_history();
        let store =
            EmbeddedStore::open_with_limits(&metadata_dir, Io::thread("metadata"), tasks, history)
                .await?;
        let shared: SharedStore = Arc::new(store.clone());
        let shared: SharedStore =
            Arc::new(MeteredStore::new(shared, registry.with(MetadataMetrics::register)));

        let cluster = ensure_cluster(&shared, &random, clock.now(), BUNDLES)
            .await
            .map_err(|error| StartError::Broker(error.into()))?;
        registry.name_cluster(&cluster.id);
        let cold = match &settings.tier_url {
            Some(url) => {
                Some(ColdStorage::from_url(url, &cluster.id, ColdStorageConfig::default())?)
            }
            None => None,
        };
        let common = Common {
            directory,
            store: &shared,
            clock: &clock,
            random: &random,
            registry: &registry,
            memory: settings.memory,
            take_new_incarnation: settings.take_new_incarnation,
        };
        let bookies = start_bookies(count, &common).await?;
        let loopback = Loopback::new();
        for bookie in bookies.values() {
            loopback.attach(bookie.incarnation(), Arc::new(bookie.clone()));
        }

        let client = LedgerClient::new(LedgerClientParts {
            store: shared.clone(),
            bookies: Arc::new(loopback.clone()),
            clock: clock.clone(),
            random: random.fork(),
            tasks: tasks.child("ledgers"),
            config: settings.memory.ledger_client(),
            metrics: registry.with(ClientMetrics::register),
            lease_status: LeaseStatus::always(), // an embedded store never fails alone
        });
        let metrics = registry.with(AutoRecoveryMetrics::register);
        for (number, bookie) in &bookies {
            AutoRecoveryParts {
                store: shared.clone(),
                client: client.clone(),
                bookies: Arc::new(loopback.clone()),
                clock: clock.clone(),
                random: random.fork(),
                tasks: tasks.child("auto-recovery"),
                keeper: bookie.lease().clone(),
                bookie_id: bookie_id(*number),
                instance: random.uuid(),
                config: AutoRecoveryConfig {
                    ensemble_size: quorum(count).ensemble(),
                    ..AutoRecoveryConfig::default()
                },
                metrics: metrics.clone(),
            }
            .start();
        }
        let managed = ManagedLedgers::new(ManagedLedgersParts {
            client,
            store: shared.clone(),
            clock: clock.clone(),
            random: random.fork(),
            tasks: tasks.child("segments"),
            config: ManagedLedgerConfig {
                quorum: quorum(count),
                wrapping_producer_idle: settings.broker.kafka.producer_expires,
                generation: cluster.generation,
                message_bytes_max: settings.broker.amqp.message_bytes,
                catch_up_bytes_per_second_min: settings.catch_up_bytes_per_second_min,
                ..crate::roles::with_staged_ledgers(
                    settings.memory.standalone_ledgers(),
                    &settings.broker.diskless,
                )
            },
            metrics: registry.with(ManagedLedgerMetrics::register),
            cold,
        });
        let admin_token_file = settings.broker.auth.admin_token_file.clone();
        let parts = BrokerParts {
            store: shared,
            managed,
            lease_status: None,
            clock,
            random,
            config: settings.broker,
            metrics: registry.with(geminga_broker::metrics::BrokerMetrics::register),
        };
        let protocols = registry.with(geminga_broker::ProtocolMetrics::register);
        let broker = Broker::start(parts, protocols).await.map_err(StartError::Broker)?;

        access.guard.get_or_init(|| broker.metrics_guard());
        access.writable.get_or_init(|| broker.writable_probe());
        let (ready, is_ready) = watch::channel(false);
        let health = match settings.health_listen {
            Some(address) => Some(
                serve_health(address, registry, is_ready, access, tasks)
                    .await
                    .map_err(|source| StartError::Health { address, source })?,
            ),
            None => None,
        };
        Ok(Self {
            broker,
            bookies,
            loopback,
            store,
            tasks: tasks.clone(),
            ready,
            health,
            admin_token_file,
            _lock: lock,
        })
    }

    /// Lets `/readyz` succeed.
    pub(crate) fn set_ready(&self) {
        self.ready.send_replace(true);
    }

    /// Ends one bookie as `kill -9` would, and cuts its connections.
    pub(crate) fn kill_bookie(&mut self, number: u32) {
        let Some(bookie) = self.bookies.remove(&number) else { return };
        bookie.kill();
        self.loopback.detach(bookie.incarnation());
    }

    /// Resolves with a message when the process can no longer do its work: the broker failed, or the only bookie. If one of
    /// several bookies fails it is cut off and logged, and its ledgers go on with the others.
    pub(crate) async fn failed(&self) -> String {
        let bookies: futures::stream::FuturesUnordered<_> = self
            .bookies
            .iter()
            .map(|(number, bookie)| {
                let (number, failed) = (*number, bookie.failed());
                async move { (number, failed.await) }
            })
            .collect();
        let mut left = bookies.len();
        let mut bookies = std::pin::pin!(bookies);
        loop {
            tokio::select! {
                biased;
                failure = self.broker.failed() => return failure.to_string(),
                failure = self.tasks.failed() => return failure.to_string(),
                Some((number, cause)) = futures::StreamExt::next(&mut bookies) => {
                    tracing::error!(bookie = number, cause, "bookie failed");
                    if let Some(bookie) = self.bookies.get(&number) {
                        self.loopback.detach(bookie.incarnation());
                    }
                    left -= 1;
                    if left == 0 {
                        return format!("the last bookie failed: {cause}");
                    }
                }
            }
        }
    }

    /// Ends in order: streams drain within `grace`, segments close, bookies write a checkpoint, the directory is free.
    pub(crate) async fn shutdown(self, grace: Duration) {
        self.ready.send_replace(false);
        self.broker.shutdown(grace).await;
        join_all(self.bookies.values().map(Bookie::stop)).await;
        self.store.close().await;
        self.tasks.shutdown(STOP_GRACE).await;
    }
}

/// The state that all bookies of the process share.
struct Common<'a> {
    directory: &'a Path,
    store: &'a SharedStore,
    clock: &'a SharedClock,
    random: &'a Random,
    registry: &'a MetricsRegistry,
    memory: Memory,
    take_new_incarnation: bool,
}

fn bookie_id(number: u32) -> String {
    format!("bookie-{number}")
}

/// Starts all bookies concurrently. One may fail to start if the others still make an ack quorum, as after a failure at runtime.
/// Otherwise all are stopped.
async fn start_bookies(
    count: u32,
    common: &Common<'_>,
) -> Result<BTreeMap<u32, Bookie>, StartError> {
    let starting = (0..count).map(|number| start_bookie((number, count), common));
    let (mut bookies, mut failures) = (BTreeMap::new(), Vec::new());
    for (number, started) in (0..count).zip(join_all(starting).await) {
        match started {
            Ok(bookie) => drop(bookies.insert(number, bookie)),
            Err(error) => failures.push(error),
        }
    }
    let quorum = quorum(count);
    let may_miss = quorum.write() - quorum.ack();
    if failures.len() > may_miss {
        bookies.values().for_each(Bookie::kill);
        return Err(failures.remove(0));
    }
    for error in failures {
        let next = error.way_back();
        tracing::error!(%error, next, "the other bookies continue without it, and its copies are missing");
    }
    Ok(bookies)
}

async fn start_bookie(
    (number, count): (u32, u32),
    common: &Common<'_>,
) -> Result<Bookie, StartError> {
    let path = common.directory.join(BOOKIES).join(number.to_string());
    let opened = open_directory(&path).and_then(|disk| disk.space().map(|space| (disk, space)));
    let (disk, space) =
        opened.map_err(|source| StartError::Directory { directory: path, source })?;
    let metrics = common.registry.with(|registry| {
        let label = ("bookie".into(), number.to_string().into());
        BookieMetrics::register(registry.sub_registry_with_label(label))
    });
    let sized = common.memory.standalone_bookie(count);
    Bookie::start(BookieParts {
        disk: Arc::new(disk),
        journal_io: Io::thread(&format!("journal-{number}")),
        read_io: Io::threads(&format!("read-{number}"), read_threads()),
        maintenance_io: Io::threads(&format!("maintenance-{number}"), MAINTENANCE_THREADS),
        store: common.store.clone(),
        clock: common.clock.clone(),
        random: common.random.fork(),
        config: BookieConfig {
            id: bookie_id(number),
            address: format!("in-process-{number}"),
            journal_file_bytes: journal_file_bytes(space.total, count.into())
                .min(sized.journal_file_bytes),
            take_new_incarnation: common.take_new_incarnation,
            ..sized
        },
        metrics,
        crash_points: geminga_bookie::crash_points::CrashPoints::default(),
    })
    .await
    .map_err(|source| StartError::Bookie { number, source })
}

/// Copies synced before a receipt: one with one bookie, two of two with two, else two of three.
fn quorum(bookies: u32) -> Quorum {
    let (ensemble, write, ack) = match bookies {
        0 | 1 => (1, 1, 1),
        2 => (2, 2, 2),
        _ => (3, 3, 2),
    };
    Quorum::new(ensemble, write, ack).expect("1 <= ack <= write <= ensemble")
}

/// As [`lock`], but waits a little: a process that was just killed may still be ending.
async fn take(directory: &Path) -> Result<File, StartError> {
    let deadline = Instant::now() + ENDING;
    loop {
        match lock(directory) {
            Err(StartError::InUse { .. }) if Instant::now() < deadline => {
                sleep(Duration::from_millis(50)).await;
            }
            taken => return taken,
        }
    }
}

/// Locks the directory for this process.
fn lock(directory: &Path) -> Result<File, StartError> {
    let wrong = |source| StartError::Directory { directory: directory.to_owned(), source };
    private::create_directory(directory).map_err(wrong)?;
    let path = directory.join("lock");
    let file = File::options()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(&path)
        .map_err(wrong)?;
    match file.try_lock() {
        Ok(()) => {
            file.set_len(0).map_err(wrong)?;
            fs::write(&path, format!("{}\n", std::process::id())).map_err(wrong)?;
            Ok(file)
        }
        Err(TryLockError::WouldBlock) => {
            let holder = fs::read_to_string(&path).unwrap_or_default();
            let holder = match holder.trim().parse::<u32>() {
                Ok(pid) => format!(" (process {pid})"),
                Err(_) => String::new(),
            };
            Err(StartError::InUse { directory: directory.to_owned(), holder })
        }
        Err(TryLockError::Error(source)) => Err(wrong(source)),
    }
}

/// The number of bookies to run: never fewer than the directory has, because their copies would be missing.
fn bookie_count(directory: &Path, asked: Option<u32>) -> Result<u32, StartError> {
    let is_there = |number: &u32| directory.join(BOOKIES).join(number.to_string()).is_dir();
    let found = (0..BOOKIES_MAX).rev().find(is_there).map_or(0, |last| last + 1);
    match asked {
        Some(asked) if asked < found => {
            Err(StartError::FewerBookies { directory: directory.to_owned(), found, asked })
        }
        Some(asked) => Ok(asked),
        None => Ok(found.max(1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bookie_with_a_full_disk_is_not_advised_to_discard_its_copies() {
        use geminga_bookie::StartError::{IncarnationLost, Io, NoSpace};
        let gives_up = |source| {
            StartError::Bookie { number: 0, source }.way_back().contains("new-incarnation")
        };
        assert!(!gives_up(NoSpace) && !gives_up(Io(io::ErrorKind::StorageFull.into())));
        assert!(gives_up(IncarnationLost));
    }

    #[test]
    fn a_directory_is_one_process_s_at_a_time() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let held = lock(directory.path()).expect("free");
        let refused = lock(directory.path()).expect_err("held");
        assert!(refused.to_string().contains("another process"), "{refused}");
        drop(held);
        lock(directory.path()).expect("free again");
    }

    #[test]
    fn a_directory_is_never_started_with_fewer_bookies_than_it_has() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        assert_eq!(bookie_count(directory.path(), None).expect("new"), 1);
        for number in 0..3 {
            fs::create_dir_all(directory.path().join(BOOKIES).join(number.to_string()))
                .expect("writable");
        }
        assert_eq!(bookie_count(directory.path(), None).expect("as before"), 3);
        assert_eq!(bookie_count(directory.path(), Some(5)).expect("more"), 5);
        fs::remove_dir(directory.path().join(BOOKIES).join("1")).expect("empty");
        assert_eq!(bookie_count(directory.path(), None).expect("one is missing"), 3);
        let refused = bookie_count(directory.path(), Some(1)).expect_err("fewer");
        assert!(refused.to_string().contains("has 3 bookies, and 1"), "{refused}");
    }
}
