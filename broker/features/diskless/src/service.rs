//! The feature in a broker: its start, the [`Staging`] of its managed ledgers, and the gRPC service `StagedPayloads`.

use std::{
    any::Any,
    fmt,
    sync::{Arc, OnceLock, Weak},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_base::config::REQUEST_BYTES_MAX;
use geminga_connections::{limits::TenantAccount, listener::Connection};
use geminga_core::{LEASE_DEADLINE, Refusal, context::SharedContext};
use geminga_managed_ledger::{
    ColdStorage, ManagedLedgers, TierError,
    staging::{OldPin, Purpose, Reference, ResolveError, Staging},
};
use geminga_proto::{
    ids::{LedgerId, SegmentId, TopicId},
    internal::v1::{
        ReadStagedRequest, ReadStagedResponse,
        staged_payloads_server::{StagedPayloads, StagedPayloadsServer},
    },
};
use geminga_runtime::watch;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::{
    cluster::Cluster,
    collector::{self, SharedOldPin},
    generations::Generations,
    gets::stopping,
    metrics::DisklessMetrics,
    objects::StagingObjects,
    resolve::fits_one_answer,
    store::StagingStore,
};

/// The diskless topics of one broker.
pub struct Diskless {
    cluster: Arc<BrokerCluster>,
    metrics: DisklessMetrics,
    /// Made on first use.
    objects: OnceLock<StagingObjects>,
    old_pin: SharedOldPin,
}

impl fmt::Debug for Diskless {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Diskless").finish_non_exhaustive()
    }
}

impl Diskless {
    /// Gives managed ledgers that have an object store their [`Staging`]. Call it before the core starts, which may load segments.
    pub fn install(managed: &ManagedLedgers) {
        if managed.cold_storage().is_some() && managed.staging().is_none() {
            managed.set_staging(Arc::new(InstalledStaging::default()));
        }
    }

    /// Serves the [`Staging`] that [`Self::install`] has made, for as long as the result is kept.
    #[must_use]
    pub fn new(core: &SharedContext, metrics: DisklessMetrics) -> Arc<Self> {
        let cluster = BrokerCluster { core: Arc::clone(core), generations: Generations::new(core) };
        let diskless = Arc::new(Self {
            cluster: Arc::new(cluster),
            metrics,
            objects: OnceLock::new(),
            old_pin: SharedOldPin::default(),
        });
        let staging = core.ownership.managed().staging().map(|staging| &**staging as &dyn Any);
        if let Some(installed) = staging.and_then(|it| it.downcast_ref::<InstalledStaging>()) {
            installed.0.send_replace(Arc::downgrade(&diskless));
        }
        diskless
    }

    /// Starts the collector.
    pub fn start(&self) {
        collector::start(&self.cluster.core, self.metrics.clone(), Arc::clone(&self.old_pin));
    }

    /// The service for other brokers.
    #[must_use]
    pub fn server(self: &Arc<Self>) -> StagedPayloadsServer<Self> {
        StagedPayloadsServer::from_arc(Arc::clone(self))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
    }

    fn objects(&self) -> Option<&StagingObjects> {
        let cold = self.cluster.core.ownership.managed().cold_storage()?;
        Some(self.objects.get_or_init(|| self.start_objects(cold.clone())))
    }

    fn start_objects(&self, cold: ColdStorage) -> StagingObjects {
        let (core, metrics) = (&self.cluster.core, self.metrics.clone());
        let (tasks, random, config) =
            (core.tasks.child("staging"), core.random.fork(), &core.config);
        let store = StagingStore::new(
            cold,
            self.cluster.clone(),
            metrics,
            tasks,
            random,
            config.marker_interval,
        );
        StagingObjects::start(&config.diskless, config.limits.parts.alarm.clone(), store)
    }

    fn cached(&self, request: &ReadStagedRequest) -> Result<Option<Vec<Bytes>>, Refusal> {
        let references = request.references.iter().map(|encoded| Reference::decode(encoded));
        let references: Option<Vec<_>> = references.collect();
        let references = references.ok_or_else(|| Refusal::request("a reference is malformed"))?;
        let bytes = references.iter().map(|reference| u64::from(reference.length)).sum();
        if !fits_one_answer(references.len(), bytes) {
            return Err(Refusal::request("the payloads do not fit one answer; ask for fewer"));
        }
        Ok(references.iter().map(|it| self.objects.get()?.cache.payload(it)).collect())
    }
}

#[tonic::async_trait]
impl StagedPayloads for Diskless {
    async fn read(
        &self,
        request: Request<ReadStagedRequest>,
    ) -> Result<Response<ReadStagedResponse>, Status> {
        let core = &self.cluster.core;
        let connection = Connection::of(&request, &core.config.limits);
        // A broker that drains still has references on their way, so it answers too.
        let allowed = core.authorizer.check(connection.pass(), request.get_ref());
        let admitted = allowed.and_then(|()| connection.count_for(TenantAccount::default()));
        let cached = admitted.and_then(|()| self.cached(request.get_ref()));
        let payloads = cached.map_err(|refusal| core.refused(refusal))?;
        let payloads = payloads
            .ok_or_else(|| Status::not_found("a payload is not in this broker's memory"))?;
        Ok(Response::new(ReadStagedResponse { payloads }))
    }
}

/// Managed ledgers exist before the broker, and outlast a start that fails. The reference is weak, since the feature holds them.
#[derive(Default)]
struct InstalledStaging(watch::Sender<Weak<Diskless>>);

impl fmt::Debug for InstalledStaging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstalledStaging").finish_non_exhaustive()
    }
}

impl InstalledStaging {
    fn feature(&self) -> Option<Arc<Diskless>> {
        self.0.borrow().upgrade()
    }

    /// A segment that loads while the broker starts waits for the feature.
    async fn started(&self) -> Option<Arc<Diskless>> {
        if let Some(feature) = self.feature() {
            return Some(feature);
        }
        let mut changes = self.0.subscribe();
        let started = async { changes.wait_for(|it| it.strong_count() > 0).await.is_ok() };
        timeout(LEASE_DEADLINE, started).await.ok()?;
        self.feature()
    }
}

impl Staging for InstalledStaging {
    fn stage(&self, segment: SegmentId, payload: Bytes) -> BoxFuture<'static, Option<Reference>> {
        let staged =
            self.feature().and_then(|it| Some(it.objects()?.writer.stage(segment, payload)));
        staged.unwrap_or_else(|| Box::pin(std::future::ready(None)))
    }

    fn find(&self, topic: TopicId, payload: &[u8]) -> Option<Reference> {
        self.feature()?.objects.get()?.cache.find(topic, payload)
    }

    fn resolve<'a>(
        &'a self,
        references: &'a [Reference],
        purpose: Purpose<'a>,
    ) -> BoxFuture<'a, Result<Vec<Bytes>, ResolveError>> {
        Box::pin(async move {
            let feature = self.started().await.ok_or_else(stopping)?;
            feature.objects().ok_or_else(stopping)?.resolver.resolve(references, purpose).await
        })
    }

    fn pin(&self, ledger: LedgerId) -> BoxFuture<'static, Option<u64>> {
        match self.feature() {
            Some(feature) => feature.cluster.generations.pin(ledger),
            None => Box::pin(std::future::ready(None)),
        }
    }

    fn old_pin(&self) -> Option<OldPin> {
        self.feature().and_then(|feature| *feature.old_pin.lock())
    }

    fn oldest_accepted(&self) -> u64 {
        self.feature().map_or(0, |feature| feature.cluster.generations.oldest_accepted())
    }

    fn count_fallback(&self, bytes: u64) {
        if let Some(feature) = self.feature() {
            feature.metrics.fallback_bytes.inc_by(bytes);
        }
    }
}

struct BrokerCluster {
    core: SharedContext,
    generations: Arc<Generations>,
}

impl Cluster for BrokerCluster {
    fn now_ms(&self) -> u64 {
        self.core.ownership.managed().time().wall_ms()
    }

    fn generation(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(self.generations.current())
    }

    fn check_store(&self) -> BoxFuture<'_, Result<(), TierError>> {
        Box::pin(self.core.ownership.managed().check_tier())
    }

    fn read_peer<'a>(
        &'a self,
        address: &'a str,
        references: &'a [Reference],
    ) -> BoxFuture<'a, Result<Vec<Bytes>, String>> {
        Box::pin(async move {
            let references =
                references.iter().map(|it| Bytes::copy_from_slice(&it.encode())).collect();
            let read = self.core.peers.read_staged(address, ReadStagedRequest { references }).await;
            read.map_err(|refusal| refusal.message)
        })
    }

    fn draining(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.core.draining.started())
    }
}
