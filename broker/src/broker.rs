//! Start, orderly end and sudden end of a broker.

use std::{fmt, io, net::SocketAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use geminga_gateway::{ConsoleConfig, Gateway, Hosts};
use geminga_managed_ledger::ManagedLedgers;
use geminga_metadata::{
    BUNDLES, ClusterError, LeaseKeeper, SharedStore, Standing, StandingSetter, ensure_cluster,
};
use geminga_proto::{
    FILE_DESCRIPTOR_SET,
    admin::v1::{
        access_server::AccessServer, admin_server::AdminServer, console_server::ConsoleServer,
    },
    internal::v1::segments_server::SegmentsServer,
    v1::{
        discovery_server::DiscoveryServer, messages_server::MessagesServer,
        publisher_server::PublisherServer, subscriber_server::SubscriberServer,
    },
};
use geminga_runtime::{
    budget::ByteBudget, clock::SharedClock, random::Random, reread::FileError, tasks::Tasks,
    telemetry::MetricsGuard,
};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, watch},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{
    server::NamedService,
    service::Routes,
    transport::{Server, server::Router},
};
use tonic_health::{ServingStatus, server::HealthReporter};
use tower::layer::util::{Identity, Stack};

use geminga_core::{
    admin::AdminService,
    auth::{Gate, GateParts, RelayKey},
    backups,
    catalog::{Catalog, Hub},
    config::{BrokerConfig, HTTP_BODY_BYTES_MAX, IssuerConfig, REQUEST_BYTES_MAX},
    console::{Censuses, Tracker},
    context::{Context, Draining, SharedContext, shutting_down},
    discovery::DiscoveryService,
    door::{self, Door},
    feature_level::FeatureLevel,
    lifecycle,
    limits::Shares,
    listener::{ListenerParts, OpenConnections, TypedErrors, incoming},
    messages::MessagesService,
    metrics::Metrics,
    ownership::{Ownership, OwnershipParts},
    peers::{Peers, RelayBytes},
    presence::own_address,
    publish::PublisherService,
    segments::{self, SegmentsService},
    subscription::SubscriberService,
    tier,
};
use geminga_kafka::{Kafka, KafkaListener, RelayService};

/// HTTP/2 flow-control windows, bytes.
const WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Largest header list of a request, bytes: it comes before the caller is authenticated (S4).
const HEADERS_BYTES_MAX: u32 = 16 * 1024;
/// Streams that HTTP/2 allows beyond the broker's own limit, so that the refusal is a typed one.
const SPARE_STREAMS: u32 = 64;
/// Time to the first lease.
const LEASE_DEADLINE: Duration = Duration::from_secs(10);
/// Time for tasks to end after the streams have.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// What a broker is made of.
#[derive(Clone)]
pub struct BrokerParts {
    pub store: SharedStore,
    pub managed: ManagedLedgers,
    /// Told whether the broker's claims are confirmed (O3); the ledger client needs its other half. None with an embedded store,
    /// which never fails alone.
    pub standing: Option<StandingSetter>,
    pub clock: SharedClock,
    pub random: Random,
    pub config: BrokerConfig,
    pub metrics: Metrics,
}

/// Why a broker did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The cluster's record cannot be read or made.
    #[error("the cluster cannot be joined")]
    Cluster(#[from] ClusterError),
    /// The address is taken, or not this machine's.
    #[error("cannot listen on {address}")]
    Listen {
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    /// The same for the address of Kafka clients.
    #[error("cannot listen on {address} for Kafka clients")]
    KafkaListen {
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    /// The metadata store gave no lease in time.
    #[error("the metadata store gave no lease within {LEASE_DEADLINE:?}")]
    Lease,
    /// A file of tokens, keys or the audit cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// A part of the gRPC server could not be made.
    #[error("the gRPC server cannot be set up: {0}")]
    Server(String),
}

/// What a broker holds for its clients. All of it is given back once they have left and what they sent is settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// Bytes of batches taken and not settled.
    pub publish_bytes: u64,
    /// Payload bytes read for consumers and not taken by their connections.
    pub dispatch_bytes: u64,
    /// Payload bytes on their way to and from other brokers.
    pub relay_bytes: u64,
    /// Publish, consume and watch streams.
    pub streams: usize,
}

/// A running broker. Dropping the handle stops nothing: end it with [`Self::shutdown`] or [`Self::kill`].
pub struct Broker {
    address: SocketAddr,
    kafka_address: Option<SocketAddr>,
    shared: SharedContext,
    lease: LeaseKeeper,
    health: HealthReporter,
    services: Routes,
    kafka: Arc<Kafka>,
    tasks: Tasks,
    /// Owner of the gRPC server's task.
    server: Tasks,
    /// Every connection is cut.
    killed: CancellationToken,
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Broker {
    /// Starts a broker. It serves when this returns; segments are loaded on first use.
    ///
    /// # Errors
    /// [`StartError`]; nothing keeps running then.
    pub fn start(parts: BrokerParts) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxed, because an `async fn` is compiled in each caller's crate, and this one contains the whole gRPC server.
        Box::pin(async move {
            let tasks = Tasks::new(format!("broker {}", parts.config.id));
            let started = Self::start_in(parts, &tasks).await;
            if started.is_err() {
                tasks.abort();
            }
            started
        })
    }

    async fn start_in(parts: BrokerParts, tasks: &Tasks) -> Result<Self, StartError> {
        let BrokerParts { store, managed, standing: told, clock, random, config, metrics } = parts;
        let cluster = ensure_cluster(&store, &random, clock.now(), BUNDLES).await?;
        let listen = |source| StartError::Listen { address: config.listen, source };
        let listener = TcpListener::bind(config.listen).await.map_err(listen)?;
        let address = listener.local_addr().map_err(listen)?;
        let advertised = config.advertise.clone().unwrap_or_else(|| address.to_string());
        let kafka_listener = KafkaListener::bind(&config.kafka, &advertised).await;
        let kafka_listener = kafka_listener
            .map_err(|(address, source)| StartError::KafkaListen { address, source })?;
        let own_address = own_address(address, &advertised).await;
        let relay_key = RelayKey::load(&store, clock.clone()).await.map_err(ClusterError::Store)?;
        let gate = GateParts {
            store: store.clone(),
            relay_key: relay_key.clone(),
            feature_level: managed.feature_level(),
            clock: clock.clone(),
            metrics: metrics.auth.clone(),
        };
        let gate = Gate::start(&config, gate, tasks)?;
        let lease = LeaseKeeper::start(store.clone(), config.lease_ttl, tasks);
        if !matches!(timeout(LEASE_DEADLINE, lease.held()).await, Ok(Some(_))) {
            return Err(StartError::Lease);
        }
        let catalog = Catalog::new(
            store.clone(),
            clock.clone(),
            cluster,
            ManagedLedgers::initial_list,
            tasks.token(),
        );
        let feature_level =
            FeatureLevel::new(managed.feature_level(), catalog.cluster().feature_level);
        let (setter, standing) = Standing::new();
        let hub = Hub::start(&store, tasks);
        let catalog = catalog.under(standing.clone()).beside(hub.clone());
        let peers = Peers::new(config.limits.clone(), config.links.clone(), relay_key);
        let ownership = Ownership::start(OwnershipParts {
            config: config.clone(),
            instance: random.uuid(),
            own_address,
            kafka_address: kafka_listener.as_ref().map(|listener| listener.advertised.clone()),
            address: advertised,
            started_at_ms: clock.now().0,
            told,
            setter,
            standing: standing.clone(),
            peers: peers.clone(),
            store: store.clone(),
            catalog: catalog.clone(),
            managed,
            lease: lease.clone(),
            metrics: metrics.clone(),
            tasks: tasks.child("ownership"),
        });
        // Before it knows the other members this broker would take itself for the only one.
        let known = async {
            ownership.members().caught_up().await;
            ownership.registered().await;
            gate.caught_up(1).await;
        };
        if timeout(LEASE_DEADLINE, known).await.is_err() {
            return Err(StartError::Lease);
        }
        let limits = config.limits.clone();
        let shared = Arc::new(Context {
            catalog,
            ownership,
            owner: segments::perform,
            changing_rights: tokio::sync::Mutex::default(),
            standing,
            hub,
            gate: Arc::clone(&gate),
            shares: Shares::new(&limits, metrics.auth.shares_reached.clone()),
            metrics: metrics.clone(),
            random,
            streams: tasks.child("streams"),
            draining: Draining::new(CancellationToken::new()),
            stream_slots: Arc::new(Semaphore::new(limits.streams_max)),
            publish_bytes: ByteBudget::new(limits.broker_bytes_max),
            relay_bytes: RelayBytes::new(limits.relay_bytes_max),
            peers,
            dispatch_bytes: ByteBudget::new(limits.dispatch_bytes_max),
            feature_level,
            config,
        });
        let driver = lifecycle::drive_stalled_subscriptions(Arc::clone(&shared));
        tasks.spawn("subscription driver", driver);
        let settings = geminga_core::subscription::keep_settings(Arc::clone(&shared));
        tasks.spawn("settings keeper", settings);
        tasks.spawn(
            "dead letters",
            geminga_core::subscription::resume_dead_letters(Arc::clone(&shared)),
        );
        let tracker = Tracker::default();
        tasks.spawn("tracker", tracker.clone().keep(Arc::clone(&shared)));
        tier::start(&shared, &store, tasks);
        backups::start(&shared, &store, &lease, tasks);
        tasks.spawn("feature level", shared.feature_level.clone().keep_raised(store.clone()));
        let (server, killed) = (tasks.child("server"), CancellationToken::new());
        let closing = server.token();
        let listener_parts = ListenerParts {
            open: OpenConnections::new(&limits),
            limits,
            tls: shared.config.links.tls.clone(),
            gate,
            metrics,
            closing: closing.clone(),
            killed: killed.clone(),
        };
        let kafka_address = kafka_listener.as_ref().and_then(KafkaListener::address);
        let kafka = Kafka::start(&shared, kafka_listener, &listener_parts, tasks);
        let (health, services, router) = router(&shared, tracker, Arc::clone(&kafka)).await?;
        let incoming = incoming(listener, listener_parts);
        let serve = router.serve_with_incoming_shutdown(incoming, closing.cancelled_owned());
        server.spawn_critical("grpc server", serve);
        tracing::info!(%address, "broker serves");
        Ok(Self {
            address,
            kafka_address,
            shared,
            lease,
            health,
            services,
            kafka,
            tasks: tasks.clone(),
            server,
            killed,
        })
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Where it listens for Kafka clients.
    #[must_use]
    pub fn kafka_address(&self) -> Option<SocketAddr> {
        self.kafka_address
    }

    /// The gRPC services, for generated clients in the same process: the simulation calls them on virtual time, without a
    /// socket. Such a caller is anonymous.
    #[must_use]
    pub fn services(&self) -> Routes {
        self.services.clone()
    }

    /// A connection for a Kafka client in the same process, like [`Self::services`].
    #[must_use]
    pub fn connect_kafka(&self) -> tokio::io::DuplexStream {
        self.kafka.connect()
    }

    /// Keeps the metrics for those who may see them.
    #[must_use]
    pub fn metrics_guard(&self) -> MetricsGuard {
        door::metrics_guard(&self.shared)
    }

    /// What the broker holds for its clients.
    #[must_use]
    pub fn held(&self) -> Held {
        Held {
            publish_bytes: self.shared.publish_bytes.in_use(),
            dispatch_bytes: self.shared.dispatch_bytes.in_use(),
            relay_bytes: self.shared.relay_bytes.in_use(),
            streams: self.shared.config.limits.streams_max
                - self.shared.stream_slots.available_permits(),
        }
    }

    /// Whether the broker is registered under the lease that it holds, and takes bundles: what a readiness probe asks. False as
    /// soon as it drains.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.shared.ownership.ready()
    }

    /// Resolves with the failure of a task the broker cannot do without.
    pub async fn failed(&self) -> geminga_runtime::tasks::Failure {
        self.tasks.failed().await
    }

    /// Ends the broker. It reports itself as not serving, hands its bundles to other brokers (clients are told where to go, and
    /// see no error), then tells the remaining streams to go. All of that has until `grace`; then segments are closed cleanly and
    /// the lease is given back, so that the next owner needs no recovery and no wait.
    pub async fn shutdown(self, grace: Duration) {
        let deadline = Instant::now() + grace;
        tell_health(&self.health, ServingStatus::NotServing).await;
        self.shared.ownership.stop(deadline).await;
        let grace = deadline.saturating_duration_since(Instant::now());
        self.shared.draining.begin(grace);
        self.shared.streams.shutdown(grace + STOP_GRACE).await;
        self.shared.ownership.close(shutting_down()).await;
        self.lease.end().await;
        self.server.shutdown(STOP_GRACE).await; // connections end once their last answers are out
        self.killed.cancel();
        self.shared.gate.write_repeats().await;
        self.tasks.abort(); // the tasks that are left only watch
        self.tasks.idle().await;
        tracing::info!(address = %self.address, "broker stopped");
    }

    /// Ends it as `kill -9` would: connections are cut, nothing is settled, the lease is left to run out.
    pub fn kill(self) {
        self.killed.cancel();
        self.tasks.abort();
    }
}

type Layers = Stack<Door, Stack<TypedErrors, Identity>>;

/// The names that balancers ask about: the whole server, and each service.
const HEALTH_OF: [&str; 6] = [
    "",
    PublisherServer::<PublisherService>::NAME,
    SubscriberServer::<SubscriberService>::NAME,
    MessagesServer::<MessagesService>::NAME,
    DiscoveryServer::<DiscoveryService>::NAME,
    AdminServer::<AdminService>::NAME,
];

async fn tell_health(health: &HealthReporter, status: ServingStatus) {
    for service in HEALTH_OF {
        health.set_service_status(service, status).await;
    }
}

async fn router(
    shared: &SharedContext,
    tracker: Tracker,
    kafka: Arc<Kafka>,
) -> Result<(HealthReporter, Routes, Router<Layers>), StartError> {
    let limits = &shared.config.limits;
    let frame_bytes_max = limits.frame_bytes_max();
    let streams_max = u32::try_from(limits.streams_per_connection_max).unwrap_or(u32::MAX);
    let (health, health_service) = tonic_health::server::health_reporter();
    tell_health(&health, ServingStatus::Serving).await;
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let server = |error: tonic_reflection::server::Error| StartError::Server(error.to_string());
    // Many tools know the older version of reflection only.
    let older_reflection = reflection().build_v1alpha().map_err(server)?;
    let reflection = reflection().build_v1().map_err(server)?;
    let publisher = PublisherService(shared.clone());
    let subscriber = SubscriberService(shared.clone());
    let messages = MessagesService(shared.clone());
    let admin = AdminService(shared.clone(), Arc::new(Censuses::new(tracker.clone())));
    let config = &shared.config;
    let names = config.advertise.iter().chain(&config.http_hosts).map(String::as_str);
    let hosts = Hosts::new(names);
    let issuers = config.auth.issuers.iter().filter_map(IssuerConfig::login).collect();
    let console = ConsoleConfig { mode: config.auth.mode.to_string(), issuers };
    let console = geminga_gateway::console(console, hosts.clone());
    let gateway = geminga_gateway::router(Gateway {
        publisher: Arc::new(publisher.clone()),
        subscriber: Arc::new(subscriber.clone()),
        messages: Arc::new(messages.clone()),
        admin: Arc::new(admin.clone()),
        bodies: ByteBudget::new(limits.http_bodies_bytes_max),
        body_bytes_max: HTTP_BODY_BYTES_MAX,
        hosts,
    });
    let mut services = Routes::builder();
    services
        .add_service(
            PublisherServer::new(publisher)
                .max_decoding_message_size(frame_bytes_max)
                .max_encoding_message_size(frame_bytes_max),
        )
        .add_service(
            SubscriberServer::new(subscriber)
                .max_decoding_message_size(limits.consume_frame_bytes_max())
                .max_encoding_message_size(frame_bytes_max),
        )
        .add_service(MessagesServer::new(messages).max_decoding_message_size(
            limits.batch_bytes_max as usize + geminga_core::config::FRAME_OVERHEAD_BYTES,
        ))
        .add_service(
            DiscoveryServer::new(DiscoveryService(shared.clone()))
                .max_decoding_message_size(REQUEST_BYTES_MAX),
        )
        .add_service(AccessServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(ConsoleServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(AdminServer::new(admin).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(
            SegmentsServer::new(SegmentsService(shared.clone(), tracker))
                .max_decoding_message_size(limits.settle_frame_bytes_max().max(frame_bytes_max)),
        )
        .add_service(RelayService::server(kafka))
        .add_service(health_service.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(reflection)
        .add_service(older_reflection);
    let services = services.routes();
    let paths = geminga_gateway::only_grpc(services.clone().into_axum_router(), frame_bytes_max)
        .merge(gateway)
        .merge(console);
    let router = Server::builder()
        .accept_http1(true) // curl and webhooks
        .max_frame_size(geminga_proto::HTTP2_FRAME_BYTES_MAX)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_concurrent_streams(streams_max.saturating_add(SPARE_STREAMS))
        .http2_keepalive_interval(Some(limits.keepalive_interval))
        .http2_keepalive_timeout(Some(limits.keepalive_timeout))
        .http2_max_header_list_size(HEADERS_BYTES_MAX)
        .layer(TypedErrors)
        .layer(Door(shared.clone()))
        .add_routes(Routes::from(paths.fallback(geminga_gateway::unknown)));
    Ok((health, services, router))
}
