//! The startup and shutdown code that broker and bookie processes share.
//!
//! The start order is: health endpoint (alive, not ready), metadata store, the role itself, ready. Processes may start in any
//! order: each waits for its missing dependencies, and logs them. On SIGTERM or SIGINT a process becomes unready, drains within its
//! grace period, and exits; a second signal ends it at once.

mod access;
pub(crate) mod bookie;
pub(crate) mod broker;
mod listeners;
mod memory;
#[cfg(feature = "kubernetes")]
pub(crate) mod operator;
mod protocols;
mod watermark;

use std::{net::SocketAddr, os::unix::process::CommandExt, sync::Arc, time::Duration};

use futures::future::join_all;
use geminga_cli::{Code, Failure, Format, StopSignals, output};
use geminga_ledger::{
    Quorum, RpcMetrics,
    bookie_rpc::{
        Bookies, EntryRange, LedgersAnswer, SharedBookies,
        directory::Directory,
        remote::{RemoteBookies, RemoteConfig},
    },
    ensemble::Available,
};
use geminga_metadata::{
    BUNDLES, BoundStore, ChangeCounter, Cluster, ClusterError, EtcdConfig, EtcdConfigError,
    EtcdStore, EtcdTls, KeyValue, MetadataMetrics, MetadataStore, MeteredStore, Revision, Secret,
    SharedStore, StoreError, ensure_cluster, keys, watch_status,
};
use geminga_proto::ids::EntryId;
use geminga_runtime::{
    clock::{SharedClock, SystemClock},
    limits,
    random::Random,
    tasks::Tasks,
    telemetry::{
        LogFormat, MetricsAccess, MetricsRegistry, SpanExport, check_endpoint, init_spans,
        serve_health,
    },
    tls::{self, Links},
    watch,
};
use prometheus_client::metrics::{family::Family, gauge::Gauge};
use serde_json::json;
use tokio::time::{Instant, sleep};

pub(crate) use self::access::{configure_access, links, offer_tls};
use crate::settings::{Effective, Reader, SettingsError};
pub(crate) use broker::feature_level_max;
pub(crate) use listeners::listeners;
pub(crate) use memory::Memory;
pub(crate) use protocols::{configure_protocols, with_staged_ledgers};

/// The interval at which a waiting process logs what it is waiting for.
const WAIT_NOTE: Duration = Duration::from_secs(5);
/// Pause between two attempts to reach what is missing.
const WAIT_PAUSE: Duration = Duration::from_millis(500);
/// Pause between two looks at the store's generation.
const GENERATION_LOOK: Duration = Duration::from_secs(3);
/// Time for the process's own tasks to end after the role has.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// The state that broker and bookie processes have in common.
pub(crate) struct Process {
    pub(crate) settings: Effective,
    pub(crate) memory: Memory,
    pub(crate) tasks: Tasks,
    pub(crate) registry: MetricsRegistry,
    pub(crate) clock: SharedClock,
    pub(crate) random: Random,
    pub(crate) store: SharedStore,
    pub(crate) access: MetricsAccess,
    waiting: Family<[(&'static str, &'static str); 1], Gauge>,
    ready: watch::Sender<bool>,
    /// The metadata store was restored from a backup, so this process's state is stale (G4).
    outdated: watch::Sender<bool>,
    health: SocketAddr,
    signals: StopSignals,
}

impl Process {
    /// Starts the health endpoint and the access to the metadata store, without waiting for the store.
    pub(crate) async fn start(
        member: tls::Member,
        instance: &str,
        settings: Effective,
        health_key: &'static str,
    ) -> Result<Self, Failure> {
        limits::raise();
        let memory = Memory::of_role(&settings)?;
        memory.log();
        let name = member.as_str();
        let access =
            MetricsAccess { links: links(&settings, Some(member))?, ..MetricsAccess::default() };
        let signals = StopSignals::catch()?;
        let service = if name == "broker" { "geminga-broker" } else { "geminga-bookie" };
        export_spans(&settings, service, instance)?;
        let tasks = Tasks::new(name);
        let registry = MetricsRegistry::new();
        let waiting: Family<[(&'static str, &'static str); 1], Gauge> = Family::default();
        registry.with(|registry| {
            let help = "1 while the process waits for this part before it can serve";
            registry.register("geminga_process_waiting", help, waiting.clone());
        });
        let store = store(&settings).await?;
        let metrics = registry.with(MetadataMetrics::register);
        let store: SharedStore = Arc::new(MeteredStore::new(store, metrics));
        tasks.spawn("metadata-status", watch_status(Arc::clone(&store), tasks.token()));
        let (ready, is_ready) = watch::channel(false);
        let listen = settings.parse::<SocketAddr>(health_key)?;
        let health = serve_health(listen, registry.clone(), is_ready, access.clone(), &tasks)
            .await
            .map_err(|error| cannot_listen(&settings, health_key, &error))?;
        Ok(Self {
            store,
            settings,
            memory,
            access,
            tasks,
            registry,
            clock: Arc::new(SystemClock),
            random: Random::from_os(),
            waiting,
            ready,
            outdated: watch::Sender::new(false),
            health,
            signals,
        })
    }

    /// Repeats `attempt` while something is missing, which the log and a metric name. None: a signal came first.
    pub(crate) async fn wait_for<T>(
        &mut self,
        what: &'static str,
        mut attempt: impl AsyncFnMut(&Self) -> Result<T, Missing>,
    ) -> Result<Option<T>, Failure> {
        let gauge = self.waiting.get_or_create(&[("for", what)]).clone();
        let mut said: Option<Instant> = None;
        loop {
            let outcome = tokio::select! {
                biased;
                () = self.outdated() => return Err(start_again()),
                outcome = attempt(self) => outcome,
            };
            match outcome {
                Ok(found) => {
                    if said.is_some() {
                        tracing::info!(what, "found");
                    }
                    gauge.set(0);
                    return Ok(Some(found));
                }
                Err(Missing::NotYet(why)) => {
                    gauge.set(1);
                    if said.is_none_or(|at| at.elapsed() >= WAIT_NOTE) {
                        tracing::warn!(what, why, "waiting");
                        said = Some(Instant::now());
                    }
                }
                Err(Missing::Never(failure)) => return Err(failure),
            }
            tokio::select! {
                biased;
                () = self.signals.recv() => return Ok(None),
                () = sleep(WAIT_PAUSE) => {}
            }
        }
    }

    /// The cluster's record. Waits for the metadata store, and for the end of a restore if this role has no part in that. From then on the
    /// store is that of the cluster's generation.
    pub(crate) async fn cluster(&mut self, member: Member) -> Result<Option<Cluster>, Failure> {
        let cluster = self
            .wait_for("metadata", async |process| {
                let (store, now) = (&process.store, process.clock.now());
                if !member.may_be_first() && matches!(store.get(&keys::cluster()).await, Ok((_, None))) {
                    let why = "it has no cluster: the first bookie of a new cluster creates the record; if the store was lost, run geminga restore latest";
                    return Err(Missing::NotYet(why.to_owned()));
                }
                match ensure_cluster(store, &process.random, now, BUNDLES).await {
                    Ok(cluster) if cluster.restoring && !member.is_bookie() => {
                        Err(Missing::NotYet("it is being restored from a backup".to_owned()))
                    }
                    Ok(cluster) => Ok(cluster),
                    Err(ClusterError::Store(
                        error @ (StoreError::Unavailable(_) | StoreError::Unknown(_)),
                    )) => Err(Missing::NotYet(error.to_string())),
                    Err(error) => Err(Missing::Never(Failure::failed(error.to_string()))),
                }
            })
            .await?;
        let Some(cluster) = cluster else { return Ok(None) };
        self.registry.name_cluster(&cluster.id);
        let store = Arc::new(BoundStore::new(self.store.clone(), &cluster));
        self.store = store.clone();
        let (config, outdated) = (etcd_config(&self.settings)?, self.outdated.clone());
        let watch = watch_generation(store.clone(), config, cluster.clone(), outdated);
        let watch = self.tasks.token().run_until_cancelled_owned(watch);
        self.tasks.spawn("generation", async { watch.await.unwrap_or_default() });
        let (counting, stop) = (store.clone(), self.tasks.token());
        self.tasks.spawn("change counter", async move {
            stop.run_until_cancelled(counting.count_changes()).await;
        });
        let checked = self.wait_for("metadata", async |_| {
            store.check().await.map_err(|error| Missing::NotYet(error.to_string()))
        });
        Ok(checked.await?.map(|_| cluster))
    }

    /// Resolves when the metadata store was restored from a backup.
    pub(crate) fn outdated(&self) -> impl Future<Output = ()> + use<> {
        let mut outdated = self.outdated.subscribe();
        async move {
            if outdated.wait_for(|outdated| *outdated).await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Reports on standard output and at the health endpoint that the role serves.
    pub(crate) fn say_ready(
        &self,
        role: &str,
        id: &str,
        listen: SocketAddr,
        others: &[(&str, Option<SocketAddr>)],
        format: Format,
    ) -> Result<(), Failure> {
        self.ready.send_replace(true);
        let (listen, health) = (listen.to_string(), self.health.to_string());
        let others = others.iter().filter_map(|(protocol, address)| Some((*protocol, (*address)?)));
        let line = match format {
            Format::Table => {
                let others: Vec<String> = others
                    .map(|(protocol, address)| format!(", for {protocol} clients on {address}"))
                    .collect();
                format!("{role} {id} is ready on {listen}{}", others.concat())
            }
            Format::Json | Format::Yaml => {
                let mut line = json!({"ready": true, "role": role, "id": id, "listen": listen, "health": health});
                for (protocol, address) in others {
                    line[protocol.to_lowercase().replace(' ', "_")] = address.to_string().into();
                }
                line.to_string()
            }
        };
        output::line(&line)
    }

    /// Sets the readiness, by which load balancers go.
    pub(crate) fn set_ready(&self, ready: bool) {
        self.ready.send_replace(ready);
    }

    /// Runs `drain`; a second signal ends it at once.
    pub(crate) async fn drain(mut self, drain: impl Future<Output = ()>) {
        self.ready.send_replace(false);
        tracing::info!("draining: a second signal exits at once");
        tokio::select! {
            biased;
            () = drain => {}
            () = self.signals.recv() => return,
        }
        self.tasks.shutdown(STOP_GRACE).await;
    }
}

/// A process's role in creating or joining a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Member {
    Broker,
    /// Nothing says that there was a cluster: it may make one.
    FirstBroker,
    /// It has something of a cluster.
    Bookie,
    /// Without anything yet: it may make a cluster. Others see a store that was lost.
    NewBookie,
}

impl Member {
    fn may_be_first(self) -> bool {
        matches!(self, Self::FirstBroker | Self::NewBookie)
    }

    fn is_bookie(self) -> bool {
        matches!(self, Self::Bookie | Self::NewBookie)
    }
}

/// Checks that the store still belongs to the cluster's generation. A restore may have replaced it with another etcd, which the
/// process's existing connection rejects, so the check uses a new connection.
async fn watch_generation(
    store: Arc<BoundStore>,
    config: EtcdConfig,
    cluster: Cluster,
    outdated: watch::Sender<bool>,
) {
    let ours = cluster.generation_key();
    loop {
        sleep(GENERATION_LOOK).await;
        if store.check().await.is_ok() {
            continue;
        }
        let Ok(other) = EtcdStore::connect(config.clone()).await else { continue };
        let found = other.get(&keys::cluster()).await.ok().and_then(|(_, found)| found);
        let found = found.and_then(|found| Cluster::decode(&found.value).ok());
        let is_ours = |found: &Cluster| found.id == cluster.id || found.replaces == cluster.id;
        if found.is_some_and(|found| is_ours(&found) && found.generation_key() != ours) {
            tracing::warn!(
                "the metadata store was restored from a backup: this process starts again"
            );
            outdated.send_replace(true);
            return;
        }
        store.check_other(&other).await;
    }
}

/// Starts this process again, with the same arguments. Returns only if that fails.
pub(crate) fn start_again() -> Failure {
    let again = std::env::current_exe().map(|program| {
        std::process::Command::new(program).args(std::env::args_os().skip(1)).exec()
    });
    let why = again.unwrap_or_else(|error| error);
    let message = format!(
        "the metadata store was restored from a backup, and this process did not start again: {why}"
    );
    Failure::new(Code::Unavailable, message, "the same command")
}

/// Starts to export this process's spans, if the settings name a collector.
pub(crate) fn export_spans(
    settings: &Effective,
    service: &'static str,
    instance: &str,
) -> Result<(), SettingsError> {
    const KEY: &str = "telemetry.otlp_endpoint";
    let ratio = sample_ratio(settings)?;
    let Some(endpoint) = settings.text(KEY) else { return Ok(()) };
    let (endpoint, instance) = (endpoint.to_owned(), instance.to_owned());
    check_endpoint(&endpoint)
        .and_then(|()| init_spans(SpanExport { endpoint, service, instance, ratio }))
        .map_err(|why| settings.invalid(KEY, why))
}

fn sample_ratio(settings: &Effective) -> Result<f64, SettingsError> {
    let ratio: f64 = settings.parse("telemetry.sample_ratio")?;
    if !(0.0..=1.0).contains(&ratio) {
        return Err(settings.invalid("telemetry.sample_ratio", "expected 0 to 1"));
    }
    Ok(ratio)
}

/// Why an attempt of [`Process::wait_for`] failed.
pub(crate) enum Missing {
    /// This is missing, but may come.
    NotYet(String),
    /// Waiting does not help.
    Never(Failure),
}

/// Checks the settings of a role as far as possible without its surroundings. The start of a role and `geminga config show` both
/// call it.
pub(crate) fn check(role: Reader, settings: &Effective) -> Result<(), Failure> {
    log_format(settings)?;
    let member = match role {
        Reader::Broker => Some(tls::Member::Broker),
        Reader::Bookie => Some(tls::Member::Bookie),
        _ => None,
    };
    links(settings, member)?;
    let is_for = |one| role == one || role == Reader::All;
    if is_for(Reader::Broker) || is_for(Reader::Bookie) {
        etcd_config(settings)?.check().map_err(|error| not_usable(&error))?;
        for key in ["metadata.ca_file", "metadata.cert_file", "metadata.key_file"] {
            if let Some(file) = settings.text(key) {
                std::fs::read(file).map_err(|error| settings.invalid(key, error.to_string()))?;
            }
        }
        if let Some(endpoint) = settings.text("telemetry.otlp_endpoint") {
            let sound = check_endpoint(endpoint);
            sound.map_err(|why| settings.invalid("telemetry.otlp_endpoint", why))?;
        }
        quorum(settings)?;
        Memory::of_role(settings)?;
        settings.time("metadata.lease_ttl_ms")?;
        sample_ratio(settings)?;
    }
    if is_for(Reader::Broker) {
        broker::check(settings)?;
    }
    if is_for(Reader::Bookie) {
        bookie::check(settings)?;
    }
    if is_for(Reader::Operator) {
        #[cfg(feature = "kubernetes")]
        operator::config(settings)?;
        settings.parse::<SocketAddr>("operator.health_listen")?;
    }
    Ok(())
}

/// The log format.
pub(crate) fn log_format(settings: &Effective) -> Result<LogFormat, SettingsError> {
    match settings.text("log.format") {
        Some("json") => Ok(LogFormat::Json),
        Some("pretty") => Ok(LogFormat::Pretty),
        _ => Err(settings.invalid("log.format", "expected pretty or json")),
    }
}

fn not_usable(error: &EtcdConfigError) -> Failure {
    Failure::new(Code::Usage, error.to_string(), "geminga config show")
}

/// Quorums of new ledgers.
pub(crate) fn quorum(settings: &Effective) -> Result<Quorum, SettingsError> {
    let (ensemble, write, ack) = (
        settings.parse("ledger.ensemble")?,
        settings.parse("ledger.write_quorum")?,
        settings.parse("ledger.ack_quorum")?,
    );
    if ack < 2 {
        return Err(settings.invalid(
            "ledger.ack_quorum",
            "a cluster needs at least 2 synced copies before a receipt",
        ));
    }
    Quorum::new(ensemble, write, ack)
        .map_err(|error| settings.invalid("ledger.ensemble", error.to_string()))
}

/// The process's name in the cluster: as configured, else the host's.
pub(crate) fn member_id(settings: &Effective, key: &'static str) -> Result<String, SettingsError> {
    let id = match settings.text(key) {
        Some(id) => id.to_owned(),
        None => rustix::system::uname().nodename().to_string_lossy().into_owned(),
    };
    let sound = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '~' | '-');
    if id.is_empty() || id.len() > 200 || !id.chars().all(sound) {
        return Err(
            settings.invalid(key, format!("{id:?}: 1 to 200 characters of A-Z a-z 0-9 . _ ~ -"))
        );
    }
    Ok(id)
}

/// The failure of a listener, naming the flag that changes its address.
pub(crate) fn cannot_listen(
    settings: &Effective,
    key: &'static str,
    error: &std::io::Error,
) -> Failure {
    let address = settings.text(key).unwrap_or_default();
    let flag = key.replace(['.', '_'], "-");
    Failure::new(
        Code::Failed,
        format!("cannot listen on {address}: {error}"),
        format!("the same command with --{flag} 127.0.0.1:0"),
    )
}

/// The metadata store, for a command that works on it.
pub(crate) async fn store(settings: &Effective) -> Result<SharedStore, Failure> {
    let store = EtcdStore::connect(etcd_config(settings)?).await;
    Ok(Arc::new(store.map_err(|error| not_usable(&error))?))
}

fn etcd_config(settings: &Effective) -> Result<EtcdConfig, Failure> {
    let endpoints: Vec<String> =
        settings.list("metadata.endpoints").map(ToOwned::to_owned).collect();
    if endpoints.is_empty() {
        return Err(settings.invalid("metadata.endpoints", "at least one URL is needed").into());
    }
    let path = |key| settings.path(key);
    let mut config = EtcdConfig::new(endpoints, settings.text("metadata.prefix").unwrap_or("/"));
    config.first = std::process::id() as usize;
    if let Some(user) = settings.text("metadata.user") {
        let password = match settings.text("metadata.password_file") {
            None => String::new(),
            Some(file) => geminga_runtime::reread::read_text(file.as_ref())
                .map_err(|error| settings.invalid("metadata.password_file", error.why))?,
        };
        config.user = Some((user.to_owned(), Secret::new(password.trim_end())));
    }
    if let Some(ca_file) = path("metadata.ca_file") {
        let client = path("metadata.cert_file").zip(path("metadata.key_file"));
        config.tls = Some(EtcdTls { ca_file, client, domain: None });
    }
    Ok(config)
}

/// Short-lived connections to the currently registered bookies; they end with `tasks`.
pub(crate) async fn registered_bookies(
    store: SharedStore,
    cluster: &str,
    links: Links,
    random: Random,
    tasks: &Tasks,
) -> RemoteBookies {
    let directory = Directory::start(store, tasks);
    directory.loaded().await;
    let (config, connections) =
        (RemoteConfig { links, ..RemoteConfig::new(cluster) }, tasks.child("bookie connections"));
    RemoteBookies::new(config, directory, random, connections, RpcMetrics::default())
}

/// The newest state of the metadata store that bookies have seen (G6).
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreSeen {
    revision: Revision,
    changes: u64,
}

impl StoreSeen {
    /// Whether the store is older than that, or marked as rolled back. It is read now: a sound store is at least as new as any answer.
    pub(crate) async fn is_newer_than(
        self,
        store: &SharedStore,
        cluster: &Cluster,
    ) -> Result<bool, StoreError> {
        let (revision, counter) = store.get(&cluster.changes_key()).await?;
        Ok(revision < self.revision || ChangeCounter::value(counter.as_ref()) < Some(self.changes))
    }
}

/// The newest state of the metadata store that these registered bookies have seen; none if none says so in time.
pub(crate) async fn store_seen(
    bookies: &RemoteBookies,
    registered: &[KeyValue],
    cluster: &Cluster,
    timeout: Duration,
) -> Option<StoreSeen> {
    let none = EntryRange { first: EntryId(0), last: EntryId(0) };
    let asked = registered.iter().filter_map(Available::from_key_value).map(async |one| {
        let (to, deadline) = (one.incarnation, tokio::time::Instant::now() + timeout);
        match bookies.bookie(to).ledgers(to, cluster.generation, none, deadline).await {
            LedgersAnswer::Known { revision, changes, .. } => {
                Some(StoreSeen { revision: Revision(revision), changes })
            }
            LedgersAnswer::Unknown(_) => None,
        }
    });
    join_all(asked).await.into_iter().flatten().reduce(|a, b| StoreSeen {
        revision: a.revision.max(b.revision),
        changes: a.changes.max(b.changes),
    })
}

/// The bookies of the cluster over the network.
fn remote_bookies(process: &Process, config: RemoteConfig, tasks: &Tasks) -> SharedBookies {
    Arc::new(RemoteBookies::new(
        RemoteConfig { links: process.access.links.clone(), ..config },
        Directory::start(process.store.clone(), tasks),
        process.random.fork(),
        tasks.child("bookie connections"),
        process.registry.with(|registry| {
            RpcMetrics::register(registry.sub_registry_with_prefix("geminga_bookie_rpc_client"))
        }),
    ))
}
