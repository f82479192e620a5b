//! Starts a broker, and stops it gracefully or abruptly.

use std::{
    collections::BTreeMap,
    fmt, io,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{
    Stream, StreamExt,
    future::{BoxFuture, join, join_all},
    stream,
    stream::BoxStream,
};
use geminga_auth::{Authorizer, AuthorizerParts, RelayKey};
use geminga_base::{
    config::{BrokerConfig, ListenerConfig},
    metrics::BrokerMetrics,
};
use geminga_catalog::{Catalog, MetadataCache, PolicyCache, feature_level::FeatureLevel};
use geminga_connections::{
    limits::TenantShares,
    listener::{
        BoundPort, BrokerAbsences, Connection, ListenerParts, NOWHERE, OpenConnections, incoming,
    },
    peers::{PeerConnections, RelayBytes},
};
use geminga_managed_ledger::ManagedLedgers;
use geminga_metadata::{
    BUNDLES, ClusterError, LeaseKeeper, LeaseStatus, LeaseStatusSetter, SharedStore, ensure_cluster,
};
use geminga_ownership::{ApplyPolicies, Ownership, OwnershipParts, presence::own_address};
use geminga_runtime::{
    boxed, budget::ByteBudget, clock::SharedClock, random::Random, reread::FileError, tasks::Tasks,
    tls::Handshake, waits::PollOnWake, watch,
};
use tokio::{
    io::DuplexStream,
    net::TcpListener,
    sync::Semaphore,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    clock_jumps,
    context::{BrokerContext, BrokerDrain, SegmentOwner, SharedContext, shutting_down},
    extension::{CoreAccess, CoreExtension},
    lifecycle,
    session::{AcceptedConnection, ClientSocket, CoreHandle, SocketTransport, WireProtocol},
};

/// The deadline for the first lease.
pub const LEASE_DEADLINE: Duration = Duration::from_secs(10);
/// Time for tasks to end after the streams have.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// The connections of the gRPC port, for its HTTP server.
pub type GrpcConnections = BoxStream<'static, ClientSocket>;

/// The dependencies of a broker.
#[derive(Clone)]
pub struct BrokerParts {
    pub store: SharedStore,
    pub managed: ManagedLedgers,
    /// Receives whether the broker's claims are confirmed (O3); the ledger client needs the other half. None with an embedded
    /// store, which never fails alone.
    pub lease_status: Option<LeaseStatusSetter>,
    pub clock: SharedClock,
    pub random: Random,
    pub config: BrokerConfig,
    pub metrics: BrokerMetrics,
}

/// The reason why a broker did not start.
#[derive(Debug, thiserror::Error)]
pub enum BrokerStartError {
    /// The cluster's record cannot be read or created.
    #[error("cannot join the cluster")]
    Cluster(#[from] ClusterError),
    /// The address is taken, or not this machine's.
    #[error("cannot listen on {address} for {protocol} clients")]
    Listen {
        protocol: &'static str,
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    /// The metadata store gave no lease in time.
    #[error("the metadata store granted no lease within {LEASE_DEADLINE:?}")]
    Lease,
    /// The metadata store did not store `auth.default_user`.
    #[error("cannot create auth.default_user: {0}")]
    DefaultUser(String),
    /// A token file, a key file or the audit file cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
}

/// Resources that a broker holds for its clients. All are released once the clients have left and their batches are settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldResources {
    /// Bytes of batches taken and not settled.
    pub publish_bytes: u64,
    /// Payload bytes read for consumers and not taken by their connections.
    pub dispatch_bytes: u64,
    /// Payload bytes on their way to and from other brokers.
    pub relay_bytes: u64,
    /// Publish, consume and watch streams.
    pub streams: usize,
}

/// A broker that has joined its cluster, and does not listen yet. Its features are built now.
pub struct StartingCore {
    shared: SharedContext,
    lease: LeaseKeeper,
    address: SocketAddr,
    main: BoundPort,
    ports: BTreeMap<&'static str, BoundPort>,
}

/// A running broker without its protocols. Dropping it stops nothing: end it with [`Self::shutdown`] or [`Self::kill`].
pub struct BrokerCore {
    address: SocketAddr,
    /// The addresses that the other listeners had bound at the start.
    addresses: BTreeMap<&'static str, SocketAddr>,
    handle: CoreHandle,
    lease: LeaseKeeper,
    listeners: ListenerParts,
    /// The gRPC port, until it is served.
    main: Option<TcpListener>,
    /// The other ports, until their protocols are registered.
    ports: BTreeMap<&'static str, BoundPort>,
    /// The protocols that have a listener, each with the token that closes it.
    protocols: Vec<(Arc<dyn WireProtocol>, CancellationToken)>,
    extension: Option<Arc<dyn CoreExtension>>,
    /// Owner of the gRPC server's task.
    server: Tasks,
}

impl fmt::Debug for BrokerCore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerCore").field("address", &self.address).finish_non_exhaustive()
    }
}

impl BrokerCore {
    /// Binds every listener and joins the cluster. Segments are loaded on first use, and get their policies by `apply_policies`.
    ///
    /// # Errors
    /// [`BrokerStartError`]; nothing keeps running then.
    #[boxed]
    pub async fn start(
        parts: BrokerParts,
        apply_policies: ApplyPolicies,
    ) -> Result<StartingCore, BrokerStartError> {
        let tasks = Tasks::new(format!("broker {}", parts.config.id));
        let started = Self::start_in(parts, apply_policies, &tasks).await;
        if started.is_err() {
            tasks.abort();
        }
        started
    }

    async fn start_in(
        parts: BrokerParts,
        apply_policies: ApplyPolicies,
        tasks: &Tasks,
    ) -> Result<StartingCore, BrokerStartError> {
        let BrokerParts { store, managed, lease_status: updates, clock, random, config, metrics } =
            parts;
        let cluster = ensure_cluster(&store, &random, clock.now(), BUNDLES).await?;
        let main = bind(config.grpc(), None).await?;
        let (advertised, address) = (main.advertised(), main.address().expect("it is bound"));
        if config.grpc().names_no_host() && config.dev_container.is_none() {
            tracing::warn!(%address, "a wildcard cannot be advertised, so localhost is: set --grpc-advertise for Kafka clients and brokers on other machines");
        }
        let mut ports = BTreeMap::new();
        for listener in &config.listeners[1..] {
            ports.insert(listener.protocol, bind(listener, Some(&main.configured)).await?);
        }
        let own_address = own_address(address, &main.configured).await;
        let relay_key = RelayKey::load(&store, &cluster, &config.id, clock.clone())
            .await
            .map_err(ClusterError::Store)?;
        let authorizer = AuthorizerParts {
            store: store.clone(),
            relay_key: relay_key.clone(),
            feature_level: managed.feature_level(),
            clock: clock.clone(),
            metrics: metrics.auth.clone(),
        };
        let authorizer = Authorizer::start(&config, authorizer, tasks)?;
        let lease = LeaseKeeper::start(store.clone(), config.lease_ttl, tasks);
        lease.watch_registration(geminga_metadata::keys::broker(&config.id), tasks);
        if !matches!(timeout(LEASE_DEADLINE, lease.held()).await, Ok(Some(_))) {
            return Err(BrokerStartError::Lease);
        }
        let catalog = Catalog::new(
            store.clone(),
            clock.clone(),
            cluster,
            ManagedLedgers::initial_list,
            tasks.token(),
        );
        let feature_level = FeatureLevel::new(
            managed.feature_level(),
            catalog.cluster().feature_level,
            config.feature_level_max,
        );
        let (setter, lease_status) = LeaseStatus::new();
        let metadata_cache = MetadataCache::start(&store, tasks);
        let catalog = catalog.under(lease_status.clone()).beside(metadata_cache.clone());
        let peers = PeerConnections::new(&config, relay_key);
        // With an embedded store, clients have no other broker at which to repeat a request.
        let pause_min = updates.is_some().then_some(config.limits.pause_min);
        let failover_pause = geminga_ownership::presence::failover_pause(config.heartbeat());
        let absences = BrokerAbsences::new(pause_min, failover_pause, metrics.absences.clone());
        tasks.spawn("pause detector", Arc::clone(&absences).stay_awake());
        let jumps_known = clock_jumps::start(&store, &managed, tasks);
        let ownership = Ownership::start(OwnershipParts {
            config: config.clone(),
            instance: random.uuid(),
            own_address,
            addresses: ports
                .iter()
                .map(|(name, port)| ((*name).to_owned(), port.advertised()))
                .collect(),
            address: advertised,
            started_at_ms: clock.now().0,
            updates,
            setter,
            lease_status: lease_status.clone(),
            peers: peers.clone(),
            rates: Default::default(),
            absences: Arc::clone(&absences),
            store: store.clone(),
            catalog: catalog.clone(),
            managed,
            apply_policies,
            lease: lease.clone(),
            metrics: metrics.clone(),
            tasks: tasks.child("ownership"),
        });
        let policies = PolicyCache::default();
        policies.start(&store, catalog.pairings(), tasks);
        // Until it has loaded the other brokers' registrations, this broker would assume that it is the only one.
        let known = async {
            ownership.members().caught_up().await;
            ownership.registered().await;
            authorizer.caught_up(1).await;
            catalog.pairings().loaded().await;
            jumps_known.cancelled().await;
        };
        if timeout(LEASE_DEADLINE, known).await.is_err() {
            return Err(BrokerStartError::Lease);
        }
        let limits = config.limits.clone();
        authorizer.set_cached_acls(Box::new(policies.clone()));
        let shares = TenantShares::new(&limits, &metrics);
        tasks.spawn("memory alarm", shares.clone().follow_alarm());
        let segment_memory = ownership.memory().clone();
        tasks.spawn("segment memory", segment_memory.follow_alarm(limits.parts.alarm.clone()));
        let shared = Arc::new(BrokerContext {
            catalog,
            ownership,
            owner: OnceLock::new(),
            changing_rights: tokio::sync::Mutex::default(),
            lease_status,
            metadata_cache,
            authorizer,
            shares: shares.clone(),
            metrics,
            random,
            tasks: tasks.clone(),
            streams: tasks.child("streams"),
            draining: BrokerDrain::default(),
            stream_slots: Arc::new(Semaphore::new(limits.streams_max)),
            publish_bytes: ByteBudget::new(config.queued_batch_bytes_max()),
            relay_bytes: RelayBytes::new(limits.relay_bytes_max),
            peers,
            dispatch_bytes: ByteBudget::new(limits.dispatch_bytes_max),
            absences,
            large_reads: geminga_connections::limits::LargeReads::new(
                limits.dispatch_bytes_max,
                shares,
                tasks.clone(),
            ),
            feature_level,
            timers: geminga_ownership::dispatchers::TimerBudget::new(
                limits.timers_bytes_max / geminga_dispatcher::TIMER_BYTES,
            ),
            remote_waits: Default::default(),
            round_robin: Default::default(),
            retention_raises: Default::default(),
            policies,
            totals: Default::default(),
            connected: Default::default(),
            remote_ends: Default::default(),
            suspended_topics: Default::default(),
            delivery_sources: Default::default(),
            extension: Default::default(),
            config,
        });
        Ok(StartingCore { shared, lease, address, main, ports })
    }
}

impl StartingCore {
    /// The state that features are built on.
    #[must_use]
    pub fn context(&self) -> &SharedContext {
        &self.shared
    }

    /// The broker's lease in the metadata store.
    #[must_use]
    pub fn lease(&self) -> &LeaseKeeper {
        &self.lease
    }

    /// Names the code that serves requests about this broker's segments. Call it before any feature starts a task.
    ///
    /// # Panics
    /// On a second call.
    pub fn set_owner(&self, owner: Arc<dyn SegmentOwner>) {
        let is_first = self.shared.owner.set(Arc::downgrade(&owner)).is_ok();
        assert!(is_first, "a broker has one segment owner");
        // The context must not keep the owner alive, which holds it. This task does, until the broker stops.
        self.shared.tasks.spawn("segment owner", async move {
            let _alive = owner;
            std::future::pending::<()>().await;
        });
    }

    /// Starts the core's own background tasks.
    pub fn start_tasks(&self) {
        let (shared, metrics) = (&self.shared, &self.shared.metrics);
        let (timers, segments) = (shared.timers.clone(), shared.ownership.memory().clone());
        metrics.memory.tenants.read_from(move || {
            let timers =
                timers.memory_by_tenant().into_iter().map(|it| (it.0, vec![("timers", it.1)]));
            let segments = segments.by_tenant().into_iter();
            timers.chain(segments.map(|it| (it.0.to_string(), vec![("segments", it.1)]))).collect()
        });
        lifecycle::memory::report(shared);
        let driver = lifecycle::stalled::drive_stalled_subscriptions(Arc::clone(shared));
        shared.tasks.spawn("subscription driver", driver);
    }

    /// Ends a start that has failed. Nothing keeps running.
    pub fn abort(self) {
        self.shared.tasks.abort();
    }

    /// Opens the gRPC port. Connections wait until their protocol is [registered](BrokerCore::register).
    #[boxed]
    pub async fn listen(self) -> BrokerCore {
        let Self { shared, lease, address, mut main, ports } = self;
        let (tasks, store) = (&shared.tasks, shared.catalog.store());
        let limits = shared.config.limits.clone();
        tasks.spawn("feature level", shared.feature_level.clone().keep_raised(store.clone()));
        let server = tasks.child("server");
        let listeners = ListenerParts {
            open: OpenConnections::new(&limits),
            clients: shared.connected.clone(),
            absences: Arc::clone(&shared.absences),
            outlasts_partitions: false,
            limits,
            tls: shared.config.links.tls.clone(),
            authorizer: Arc::clone(&shared.authorizer),
            metrics: shared.metrics.clone(),
            closing: server.token(),
            killed: CancellationToken::new(),
        };
        let bound = ports.iter().filter_map(|(name, port)| Some((*name, port.address()?)));
        BrokerCore {
            address,
            addresses: bound.collect(),
            handle: CoreHandle { shared: Arc::clone(&shared) },
            lease,
            listeners,
            main: main.listen().await,
            ports,
            protocols: Vec::new(),
            extension: None,
            server,
        }
    }
}

impl BrokerCore {
    /// The handle that protocols are built on.
    #[must_use]
    pub fn handle(&self) -> &CoreHandle {
        &self.handle
    }

    /// Starts the broker's extension. Call it before anything is served: until then routed dead letters wait, and no namespace can be
    /// deleted.
    ///
    /// # Panics
    /// On a second call.
    pub fn extend<E: CoreExtension + Clone>(&mut self, start: impl FnOnce(CoreAccess) -> E) -> E {
        let extension = start(CoreAccess(self.handle.clone()));
        let hooks: Arc<dyn CoreExtension> = Arc::new(extension.clone());
        let is_first = self.handle.shared.extension.set(Arc::downgrade(&hooks)).is_ok();
        assert!(is_first, "a broker has one extension");
        self.extension = Some(hooks);
        extension
    }

    /// The extension's calls, for a part that the core never calls back.
    #[must_use]
    pub fn access(&self) -> CoreAccess {
        CoreAccess(self.handle.clone())
    }

    /// Serves a protocol on its listener, if the settings give it one. The listener closes when the broker begins to drain, or earlier
    /// with [`WireProtocol::close_connections`].
    pub fn register(&mut self, protocol: Arc<dyn WireProtocol>) {
        let Some(port) = self.ports.remove(protocol.name()) else { return };
        let (shared, parts) = (Arc::clone(&self.handle.shared), self.listeners.clone());
        let closing = CancellationToken::new();
        self.protocols.push((Arc::clone(&protocol), closing.clone()));
        self.handle.shared.tasks.spawn("listener", async move {
            closing.run_until_cancelled(Box::pin(serve_port(shared, protocol, port, parts))).await;
        });
    }

    /// The client's end of a connection within this process. It needs no listener.
    #[must_use]
    pub fn connect(&self, protocol: Arc<dyn WireProtocol>) -> DuplexStream {
        let (client, server) = tokio::io::duplex(1 << 16);
        let accepted = self.accept_in_process();
        spawn_connection(protocol, ClientSocket::new(SocketTransport::InProcess(server), accepted));
        client
    }

    /// A caller within this process, before its authentication.
    #[must_use]
    pub fn accept_in_process(&self) -> AcceptedConnection {
        let shared = Arc::clone(&self.handle.shared);
        let (absences, limits) = (&self.listeners.absences, &shared.config.limits);
        let lifetime = Some(absences.lifetime(&absences.period()));
        let connection = Connection::new(NOWHERE, Handshake::default(), lifetime, limits);
        AcceptedConnection { connection, shared }
    }

    /// Runs the server of the gRPC port, once. Other brokers need that port during a drain, so it closes last: `server` gets a
    /// token that says when. If the server fails, the broker [fails](Self::failed).
    pub fn serve_grpc<E: fmt::Display + Send + 'static>(
        &mut self,
        server: impl FnOnce(GrpcConnections, CancellationToken) -> BoxFuture<'static, Result<(), E>>,
    ) {
        let Some(listener) = self.main.take() else { return };
        let mut parts = self.listeners.clone();
        parts.tls = parts.tls.or_else(|| self.handle.config().optional_tls.clone());
        let sockets = sockets(Arc::clone(&self.handle.shared), listener, parts);
        let serve = server(sockets.boxed(), self.listeners.closing.clone());
        self.server.spawn_critical("grpc server", serve);
        tracing::info!(address = %self.address, "broker serves");
    }

    /// The address of the gRPC port.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address of another protocol's port; none without a listener, or if its port was in use at the start.
    #[must_use]
    pub fn address_of(&self, protocol: &str) -> Option<SocketAddr> {
        self.addresses.get(protocol).copied()
    }

    /// The resources that the broker holds for its clients.
    #[must_use]
    pub fn held(&self) -> HeldResources {
        HeldResources {
            publish_bytes: self.handle.shared.publish_bytes.in_use(),
            dispatch_bytes: self.handle.shared.dispatch_bytes.in_use(),
            relay_bytes: self.handle.shared.relay_bytes.in_use(),
            streams: self.handle.shared.config.limits.streams_max
                - self.handle.shared.stream_slots.available_permits(),
        }
    }

    /// The readiness of the broker: it is registered under its current lease, and accepts bundles. False as soon as it drains or steps aside.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.handle.shared.ownership.ready()
    }

    /// Yields true when the broker steps aside, and false when it returns.
    pub fn steps_aside(&self) -> BoxStream<'static, bool> {
        let changes = stream::unfold(self.handle.shared.ownership.cut_off(), |mut cut_off| async {
            cut_off.changed().await.ok()?;
            let is_aside = cut_off.borrow_and_update().is_some();
            Some((is_aside, cut_off))
        });
        changes.boxed()
    }

    /// Resolves with the failure of a task the broker cannot do without.
    pub async fn failed(&self) -> geminga_runtime::tasks::Failure {
        self.handle.shared.tasks.failed().await
    }

    /// Stops the broker gracefully. It hands its bundles to other brokers (clients are redirected, and see no error), then asks the
    /// remaining streams to reconnect. Both must finish within `grace`. Then it closes its segments cleanly and releases its lease,
    /// so that the next owner needs no recovery and no wait.
    pub fn shutdown(self, grace: Duration) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (shared, deadline) = (&self.handle.shared, Instant::now() + grace);
            shared.ownership.managed().hand_over_clock().await;
            let mut handing_over = Box::pin(shared.ownership.stop(deadline));
            // A hand-over that hangs must not take all the time from the connections.
            let is_handed_over = timeout(grace / 2, &mut handing_over).await.is_ok();
            let closing = close_connections(&self.protocols, deadline);
            if is_handed_over {
                closing.await;
            } else {
                join(handing_over, closing).await;
            }
            for (_, listener) in &self.protocols {
                listener.cancel();
            }
            let grace = deadline.saturating_duration_since(Instant::now());
            shared.draining.begin(grace);
            shared.streams.shutdown(grace + STOP_GRACE).await;
            shared.ownership.close(shutting_down()).await;
            shared.ownership.managed().hand_over_clock().await;
            if let Some(extension) = &self.extension {
                extension.stop().await;
            }
            self.lease.end().await;
            self.server.shutdown(STOP_GRACE).await; // connections end once their last answers are out
            self.listeners.killed.cancel();
            shared.authorizer.write_repeats().await;
            shared.tasks.abort(); // the tasks that are left only watch
            shared.tasks.idle().await;
            tracing::info!(address = %self.address, "broker stopped");
        })
    }

    /// Ends it as `kill -9` would: connections are cut, nothing is settled, the lease is left to run out.
    pub fn kill(self) {
        self.listeners.killed.cancel();
        self.handle.shared.tasks.abort();
    }
}

/// Gives the protocols that close their connections themselves half of the remaining time.
async fn close_connections(
    protocols: &[(Arc<dyn WireProtocol>, CancellationToken)],
    deadline: Instant,
) {
    let (within, mut closing) =
        (deadline.saturating_duration_since(Instant::now()) / 2, Vec::new());
    for (protocol, listener) in protocols {
        if let Some(closed) = Arc::clone(protocol).close_connections(within) {
            listener.cancel();
            closing.push(closed);
        }
    }
    let _or_in_the_drain = timeout(within, join_all(closing)).await;
}

async fn bind(config: &ListenerConfig, main: Option<&str>) -> Result<BoundPort, BrokerStartError> {
    let ListenerConfig { protocol, listen: address, .. } = *config;
    BoundPort::bind(config, main).await.map_err(|source| BrokerStartError::Listen {
        protocol,
        address,
        source,
    })
}

/// The one accept loop: every listener's connections pass the same limits, TLS and timeouts.
fn sockets(
    shared: SharedContext,
    listener: TcpListener,
    parts: ListenerParts,
) -> impl Stream<Item = ClientSocket> + Send {
    incoming(listener, parts).map(move |stream| {
        let accepted = AcceptedConnection {
            shared: Arc::clone(&shared),
            connection: stream.connection().clone(),
        };
        ClientSocket::new(SocketTransport::Network(Box::new(stream)), accepted)
    })
}

/// The port is closed while the broker has stepped aside (O8): some clients try their next address only if they cannot connect.
async fn serve_port(
    shared: SharedContext,
    protocol: Arc<dyn WireProtocol>,
    mut port: BoundPort,
    parts: ListenerParts,
) {
    let mut parts = ListenerParts { outlasts_partitions: protocol.outlasts_partitions(), ..parts };
    parts.limits.write_stall_max = parts.limits.busy_client_max;
    if protocol.always_takes_tls() {
        parts.tls = parts.tls.or_else(|| shared.config.optional_tls.clone());
    }
    let mut listener = port.listen().await;
    if listener.is_some() {
        Arc::clone(&protocol).start();
    }
    let mut cut_off = shared.ownership.cut_off();
    while let Some(open) = listener {
        let accept = sockets(Arc::clone(&shared), open, parts.clone()).for_each(|socket| {
            spawn_connection(Arc::clone(&protocol), socket);
            std::future::ready(())
        });
        tokio::select! {
            biased;
            _ = cut_off.wait_for(Option::is_some) => {}
            () = accept => return,
        }
        let reserved = port.reserve();
        drop(cut_off.wait_for(Option::is_none).await);
        drop(reserved);
        listener = port.listen().await;
    }
}

/// A connection is drained like a stream. A broker that has stepped aside closes it at once.
fn spawn_connection(protocol: Arc<dyn WireProtocol>, socket: ClientSocket) {
    let (accepted, streams) = (socket.accepted.clone(), socket.accepted.shared.streams.clone());
    if accepted.shared.ownership.check_present().is_err() {
        return;
    }
    let serve = protocol.serve(socket, accepted.clone());
    streams.spawn("connection", async move {
        tokio::select! {
            biased;
            _ = accepted.connection.until_over(serve) => {}
            () = PollOnWake::new(accepted.connection.over()) => {}
        }
    });
}
