//! Starts the protocols, each with the features that it uses, and registers them with the core.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use futures::{StreamExt, future::BoxFuture};
use geminga_admin::KafkaTopicConfigurator;
use geminga_amqp::{Amqp, AmqpMetrics, AmqpServices, ManagementServices};
use geminga_core::{
    BrokerCore, BrokerParts, BrokerStartError, ClientCredentials, HeldResources, WireProtocol,
    config::{AMQP, AMQP_MANAGEMENT, KAFKA, PULSAR, ROCKETMQ},
};
use geminga_diskless::Diskless;
use geminga_exchanges::{ExchangeMetrics, ExchangeServices, Exchanges};
use geminga_gateway::{GatewayServices, OtherRoutes};
use geminga_grpc::{Foreign, GrpcServices, Health, HttpPort, PlainHttp};
use geminga_kafka::{Kafka, KafkaMetrics, KafkaServices};
use geminga_mirror::{MirrorMetrics, MirrorServices, Mirrors, ReserveGroups};
use geminga_publish::RelayService;
use geminga_pulsar::{Pulsar, PulsarMetrics, PulsarServices};
use geminga_rocketmq::{Remoting, RocketMqMetrics, RocketMqServices};
use geminga_runtime::{
    boxed,
    tasks::Failure,
    telemetry::{MetricsGuard, WritableProbe},
    watch,
};
use tokio::io::DuplexStream;
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{Request, Response},
    },
    metadata::MetadataMap,
    service::Routes,
};

use crate::{
    features::{FeatureMetrics, Features},
    segments::SegmentsService,
};

/// Fills a struct with the features of the same names.
macro_rules! services {
    ($features:ident => $services:ident { $($feature:ident),* } $(, $field:ident: $value:expr)?) => {
        $services { $($feature: Arc::clone(&$features.$feature),)* $($field: $value)? }
    };
}

/// REST and the console share gRPC's port.
const PLAIN_HTTP: PlainHttp = PlainHttp {
    is_public: geminga_gateway::is_console,
    refuse: |path, refusal| {
        let response = match geminga_pulsar::is_admin_path(path) {
            true => geminga_pulsar::admin_refused(path, refusal),
            false => geminga_gateway::refused_at(path, refusal),
        };
        response.map(Body::new)
    },
};

const MANAGEMENT_HTTP: PlainHttp = PlainHttp {
    is_public: |_| false,
    refuse: |_, refusal| geminga_amqp::management_refused(refusal).map(Body::new),
};

geminga_runtime::metrics! {
    /// The metrics of every feature and protocol.
    pub struct ProtocolMetrics {}
    groups {
        pub features: FeatureMetrics;
        exchanges: ExchangeMetrics;
        mirrors: MirrorMetrics;
        kafka: KafkaMetrics;
        pulsar: PulsarMetrics;
        amqp: AmqpMetrics;
        rocketmq: RocketMqMetrics;
    }
}

/// A running broker. Dropping the handle stops nothing: end it with [`Self::shutdown`] or [`Self::kill`].
pub struct Broker {
    core: BrokerCore,
    features: Arc<Features>,
    exchanges: Exchanges,
    health: Health,
    services: Routes,
    kafka: Arc<Kafka>,
    amqp: Arc<dyn WireProtocol>,
    rocketmq: geminga_rocketmq::Stop,
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("address", &self.address()).finish_non_exhaustive()
    }
}

impl Broker {
    /// Starts a broker. It serves when this returns; segments are loaded on first use.
    ///
    /// # Errors
    /// [`BrokerStartError`]; nothing keeps running then.
    #[boxed]
    pub async fn start(
        parts: BrokerParts,
        metrics: ProtocolMetrics,
    ) -> Result<Self, BrokerStartError> {
        Diskless::install(&parts.managed);
        let starting = BrokerCore::start(parts, geminga_maintenance::tier::apply_policies).await?;
        let features = match Features::start(&starting, metrics.features).await {
            Ok(features) => features,
            Err(error) => {
                starting.abort();
                return Err(error);
            }
        };
        let mut core = starting.listen().await;
        let handle = core.handle().clone();

        let used = services!(features => ExchangeServices { subscriptions, queues, standby, admin, access });
        let exchanges = core.extend(|access| Exchanges::start(access, used, metrics.exchanges));
        let used = services!(features => KafkaServices { transactions, publishing, subscriptions, groups, admin, access });
        let kafka = Kafka::new(handle.clone(), used, metrics.kafka);
        let used = services!(features => MirrorServices { registry, standby, admin, access }, kafka_topics: kafka.clone());
        let of_groups = Arc::clone(&kafka);
        let reserve_groups: ReserveGroups = Arc::new(move |session, namespaces| {
            Arc::clone(&of_groups).reserve_for_stored_groups(session, namespaces)
        });
        let mirrors = Mirrors::start(core.access(), used, metrics.mirrors, reserve_groups);

        kafka.reserve_producer_ids();
        core.register(kafka.clone());
        let used = services!(features => PulsarServices {
            transactions, registry, publishing, subscriptions, groups, inspector, admin, access
        });
        let pulsar = Pulsar::new(handle.clone(), used, metrics.pulsar);
        core.register(pulsar.clone());
        let of_rocketmq = services!(features => RocketMqServices {
            publishing, subscriptions, messages, groups, half_messages, admin, access
        });
        core.register(Remoting::new(handle.clone(), of_rocketmq.clone(), metrics.rocketmq.clone()));
        let used = services!(features => AmqpServices { subscriptions, access });
        let amqp = Amqp::new(handle.clone(), used, exchanges.clone(), metrics.amqp);
        core.register(amqp.clone());
        let used = services!(features => ManagementServices { inspector, admin, access });
        let management = geminga_amqp::management_router(&amqp, used);
        core.register(HttpPort::new(AMQP_MANAGEMENT, &handle, management.into(), MANAGEMENT_HTTP));

        let relay =
            RelayService::server(handle.clone(), features.publishing.clone(), kafka.clone());
        let routes =
            SegmentsService::routes(Arc::clone(&features), Arc::clone(&pulsar), Arc::clone(&amqp))
                .add_service(relay)
                .add_service(features.diskless.server());
        let routes = geminga_exchanges::grpc_routes(&handle, &exchanges, routes);
        let routes = geminga_mirror::grpc_routes(&handle, &mirrors, routes);
        let of_grpc = services!(features => GrpcServices {
            transactions, registry, publishing, subscriptions, messages, workers, half_messages, inspector, admin, access
        }, kafka_topics: kafka.clone());
        let (services, health) = geminga_grpc::routes(&handle, &of_grpc, routes);
        let (answer, rocketmq) = geminga_rocketmq::service(&handle, of_rocketmq, metrics.rocketmq);
        let foreign = Foreign {
            service: geminga_rocketmq::SERVICE_NAME,
            answer,
            refused_status: geminga_rocketmq::refused_status,
            refuse_binary: geminga_rocketmq::refuse_remoting,
        };
        health.set_serving(true).await;
        let (reporter, mut steps_aside) = (health.clone(), core.steps_aside());
        let report = async move {
            while let Some(is_aside) = steps_aside.next().await {
                reporter.set_serving(!is_aside).await;
            }
        };
        handle.spawn("health", Box::pin(report));
        let others = OtherRoutes {
            grpc: services.clone().into_axum_router(),
            rest: geminga_exchanges::rest_router(&handle, &exchanges)
                .merge(geminga_mirror::rest_router(&handle, &mirrors)),
            compatible: geminga_pulsar::admin_router(&pulsar),
        };
        let used = services!(features => GatewayServices {
            transactions, registry, subscriptions, messages, half_messages, inspector, admin, access
        }, kafka_topics: kafka.clone());
        let paths = geminga_gateway::router(&handle, used, others);
        core.serve_grpc(|connections, closing| {
            geminga_grpc::serve(
                &handle,
                of_grpc,
                paths.into(),
                PLAIN_HTTP,
                foreign,
                connections,
                closing,
            )
        });
        Ok(Self { core, features, exchanges, health, services, kafka, amqp, rocketmq })
    }

    /// The address of the gRPC port.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.core.address()
    }

    /// The address of the port for Kafka clients.
    #[must_use]
    pub fn kafka_address(&self) -> Option<SocketAddr> {
        self.core.address_of(KAFKA)
    }

    /// The address of the port for Pulsar clients.
    #[must_use]
    pub fn pulsar_address(&self) -> Option<SocketAddr> {
        self.core.address_of(PULSAR)
    }

    /// The address of the port for RocketMQ's remoting clients.
    #[must_use]
    pub fn rocketmq_address(&self) -> Option<SocketAddr> {
        self.core.address_of(ROCKETMQ)
    }

    /// The address of the port for AMQP clients.
    #[must_use]
    pub fn amqp_address(&self) -> Option<SocketAddr> {
        self.core.address_of(AMQP)
    }

    /// The address of the port for RabbitMQ's management API.
    #[must_use]
    pub fn amqp_management_address(&self) -> Option<SocketAddr> {
        self.core.address_of(AMQP_MANAGEMENT)
    }

    /// The gRPC services, for generated clients in the same process: the simulation calls them on virtual time, without a
    /// socket. Such a caller is anonymous.
    #[must_use]
    pub fn services(&self) -> Routes {
        self.services.clone()
    }

    /// Like [`Self::services`], but authenticates the request by its headers. It serves the calls of a
    /// [`PeerTransport`](geminga_core::config::PeerTransport).
    pub fn serve(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        self.serve_on(self.accept(), request)
    }

    /// Like [`Self::serve`], on a connection that this broker has accepted before.
    pub fn serve_on(
        &self,
        accepted: geminga_core::AcceptedConnection,
        request: Request<Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        Self::serve_by(self.services(), accepted, request)
    }

    /// Like [`Self::serve_on`], by the services of a broker that may be shutting down.
    pub fn serve_by(
        mut services: Routes,
        accepted: geminga_core::AcceptedConnection,
        mut request: Request<Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move {
            let served = Box::pin(async {
                let headers = MetadataMap::from_headers(request.headers().clone());
                let session = accepted.authenticate(ClientCredentials::Headers(&headers)).await?;
                session.attach_to(request.extensions_mut());
                let Ok(response) = services.call(request).await;
                Ok(response)
            });
            let served = accepted.while_open(served).await.and_then(|served| served);
            served.unwrap_or_else(|refusal| Status::from(refusal).into_http())
        })
    }

    /// A connection for a Kafka client in the same process, like [`Self::services`].
    #[must_use]
    pub fn connect_kafka(&self) -> DuplexStream {
        self.core.connect(self.kafka.clone())
    }

    /// Like [`Self::connect_kafka`], for an AMQP client.
    #[must_use]
    pub fn connect_amqp(&self) -> DuplexStream {
        self.core.connect(Arc::clone(&self.amqp))
    }

    /// A caller in the same process, before its authentication.
    #[must_use]
    pub fn accept(&self) -> geminga_core::AcceptedConnection {
        self.core.accept_in_process()
    }

    /// The features, for a caller from [`Self::accept`].
    #[must_use]
    pub fn features(&self) -> &Arc<Features> {
        &self.features
    }

    /// `Admin.ConfigureKafkaTopic`, for a caller from [`Self::accept`].
    #[must_use]
    pub fn kafka_topics(&self) -> Arc<dyn KafkaTopicConfigurator> {
        self.kafka.clone()
    }

    /// The exchanges, for a caller from [`Self::accept`].
    #[must_use]
    pub fn exchanges(&self) -> &Exchanges {
        &self.exchanges
    }

    /// See [`BrokerCore::access`].
    #[must_use]
    pub fn access(&self) -> geminga_core::extension::CoreAccess {
        self.core.access()
    }

    /// Refuses `/metrics` to callers without the grant for it.
    pub fn metrics_guard(&self) -> MetricsGuard {
        let handle = self.core.handle().clone();
        Box::new(move |visitor, headers| {
            let checked = handle.authorize_metrics(visitor, headers);
            Box::pin(async move { checked.await.err().map(geminga_gateway::refused) })
        })
    }

    /// Answers `/writable/TENANT/NS`.
    pub fn writable_probe(&self) -> WritableProbe {
        let handle = self.core.handle().clone();
        Box::new(move |namespace| handle.is_writable(namespace))
    }

    /// See [`BrokerCore::held`].
    #[must_use]
    pub fn held(&self) -> HeldResources {
        self.core.held()
    }

    /// See [`BrokerCore::ready`].
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.core.ready()
    }

    /// See [`BrokerCore::failed`].
    pub async fn failed(&self) -> Failure {
        self.core.failed().await
    }

    /// Reports the broker as not serving, then drains and stops it: see [`BrokerCore::shutdown`].
    pub async fn shutdown(self, grace: Duration) {
        self.health.set_serving(false).await;
        self.rocketmq.prepare().await;
        self.core.shutdown(grace).await;
    }

    /// Ends it as `kill -9` would: connections are cut, nothing is settled, the lease is left to run out.
    pub fn kill(self) {
        self.core.kill();
    }
}
