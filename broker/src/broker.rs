//! Registers the exchanges, the mirrors and the protocols with the core. This is the only place that knows all of them.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use futures::{StreamExt, future::BoxFuture};
use geminga_amqp::{Amqp, AmqpMetrics};
use geminga_core::{
    BrokerParts, Core, Credentials, Held, Protocol, RelayService, StartError,
    config::{AMQP, AMQP_MANAGEMENT, KAFKA, PULSAR, ROCKETMQ},
};
use geminga_exchanges::{ExchangeMetrics, Exchanges};
use geminga_grpc::{Foreign, Health, HttpPort, PlainHttp};
use geminga_kafka::{Kafka, KafkaMetrics, reserve_for_stored_groups};
use geminga_mirror::{MirrorMetrics, Mirrors};
use geminga_pulsar::{Pulsar, PulsarMetrics};
use geminga_rocketmq::{Remoting, RocketMqMetrics};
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

/// REST and the console share gRPC's port.
const PLAIN_HTTP: PlainHttp = PlainHttp {
    is_public: geminga_gateway::is_console,
    refuse: |path, refusal| geminga_gateway::refused_at(path, refusal).map(Body::new),
};

const MANAGEMENT_HTTP: PlainHttp = PlainHttp {
    is_public: |_| false,
    refuse: |_, refusal| geminga_gateway::management_refused(refusal).map(Body::new),
};

geminga_runtime::metrics! {
    /// The metrics of the exchanges, the mirrors and every protocol.
    pub struct ProtocolMetrics {}
    groups {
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
    core: Core,
    exchanges: Exchanges,
    health: Health,
    services: Routes,
    kafka: Arc<dyn Protocol>,
    amqp: Arc<dyn Protocol>,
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
    /// [`StartError`]; nothing keeps running then.
    #[boxed]
    pub async fn start(parts: BrokerParts, metrics: ProtocolMetrics) -> Result<Self, StartError> {
        let mut core = Core::start(parts).await?;
        let exchanges = core.extend(|access| Exchanges::start(access, metrics.exchanges));
        let mirrors = Mirrors::start(core.access(), metrics.mirrors, reserve_for_stored_groups);
        let handle = core.handle().clone();

        let kafka = Kafka::new(handle.clone(), metrics.kafka);
        core.register(kafka.clone());
        core.register(Pulsar::new(handle.clone(), metrics.pulsar));
        let remoting = Remoting::new(handle.clone(), metrics.rocketmq.clone());
        core.register(remoting);
        let amqp = Amqp::new(handle.clone(), exchanges.clone(), metrics.amqp);
        core.register(amqp.clone());
        let management = geminga_gateway::management_router(&handle, &exchanges, &mirrors);
        core.register(HttpPort::new(AMQP_MANAGEMENT, &handle, management.into(), MANAGEMENT_HTTP));

        let for_brokers =
            core.broker_services().add_service(RelayService::server(handle.clone(), kafka.clone()));
        let (services, health) = geminga_grpc::routes(&handle, &exchanges, &mirrors, for_brokers);
        let (answer, rocketmq) = geminga_rocketmq::service(&handle, metrics.rocketmq);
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
        let paths = geminga_gateway::router(
            &handle,
            &exchanges,
            &mirrors,
            services.clone().into_axum_router(),
        );
        core.serve_grpc(|connections, closing| {
            geminga_grpc::serve(&handle, paths.into(), PLAIN_HTTP, foreign, connections, closing)
        });
        Ok(Self { core, exchanges, health, services, kafka, amqp, rocketmq })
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
    #[must_use]
    pub fn serve(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        self.serve_on(self.accept(), request)
    }

    /// Like [`Self::serve`], on a connection that this broker has accepted before.
    #[must_use]
    pub fn serve_on(
        &self,
        accepted: geminga_core::Accepted,
        request: Request<Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        Self::serve_by(self.services(), accepted, request)
    }

    /// Like [`Self::serve_on`], by the services of a broker that may be shutting down.
    #[must_use]
    pub fn serve_by(
        mut services: Routes,
        accepted: geminga_core::Accepted,
        mut request: Request<Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move {
            let served = Box::pin(async {
                let headers = MetadataMap::from_headers(request.headers().clone());
                let session = accepted.authenticate(Credentials::Headers(&headers)).await?;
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
        self.core.connect(Arc::clone(&self.kafka))
    }

    /// Like [`Self::connect_kafka`], for an AMQP client.
    #[must_use]
    pub fn connect_amqp(&self) -> DuplexStream {
        self.core.connect(Arc::clone(&self.amqp))
    }

    /// A caller in the same process, before its authentication.
    #[must_use]
    pub fn accept(&self) -> geminga_core::Accepted {
        self.core.accept_in_process()
    }

    /// The exchanges, for a caller from [`Self::accept`].
    #[must_use]
    pub fn exchanges(&self) -> &Exchanges {
        &self.exchanges
    }

    /// See [`Core::access`].
    #[must_use]
    pub fn access(&self) -> geminga_core::extension::CoreAccess {
        self.core.access()
    }

    /// Refuses `/metrics` to callers without the grant for it.
    #[must_use]
    pub fn metrics_guard(&self) -> MetricsGuard {
        let handle = self.core.handle().clone();
        Box::new(move |visitor, headers| {
            let checked = handle.authorize_metrics(visitor, headers);
            Box::pin(async move { checked.await.err().map(geminga_gateway::refused) })
        })
    }

    /// Answers `/writable/TENANT/NS`.
    #[must_use]
    pub fn writable_probe(&self) -> WritableProbe {
        let handle = self.core.handle().clone();
        Box::new(move |namespace| handle.is_writable(namespace))
    }

    /// See [`Core::held`].
    #[must_use]
    pub fn held(&self) -> Held {
        self.core.held()
    }

    /// See [`Core::ready`].
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.core.ready()
    }

    /// See [`Core::failed`].
    pub async fn failed(&self) -> Failure {
        self.core.failed().await
    }

    /// Reports the broker as not serving, then drains and stops it: see [`Core::shutdown`].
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
