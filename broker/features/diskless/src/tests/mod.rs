//! Brokers' staging objects on one store in memory, with paused time.

mod reads;
mod uploads;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use geminga_base::config::{DisklessConfig, MemoryAlarm};
use geminga_managed_ledger::{
    ColdStorage, TierError,
    offload::store::faulty::{FaultyObjects, ObjectFault},
    staging::{Purpose, Reference, ResolveError},
};
use geminga_proto::ids::{SegmentId, TopicId};
use geminga_runtime::{random::Random, tasks::Tasks, watch};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{
    cache::BlockCache, cluster::Cluster, metrics::DisklessMetrics, names, objects::StagingObjects,
    store::StagingStore,
};

const HANGS: ObjectFault = ObjectFault::Slow(Duration::from_secs(3_600));
const MARKER_INTERVAL: Duration = Duration::from_secs(30);
const TOPIC: TopicId = TopicId(1);
const BATCH_BYTES: usize = 16 << 10;

/// A broker's address is its number.
struct TestCluster {
    faults: FaultyObjects,
    cold: ColdStorage,
    began: Instant,
    marker: Mutex<Result<(), TierError>>,
    caches: Mutex<Vec<Arc<BlockCache>>>,
    is_draining: watch::Sender<bool>,
}

impl TestCluster {
    fn new() -> Arc<Self> {
        let (faults, cold) = FaultyObjects::in_memory();
        Arc::new(Self {
            faults,
            cold,
            began: Instant::now(),
            marker: Mutex::new(Ok(())),
            caches: Mutex::default(),
            is_draining: watch::Sender::default(),
        })
    }

    fn broker(self: &Arc<Self>) -> TestBroker {
        self.broker_with(&DisklessConfig::default())
    }

    fn broker_with(self: &Arc<Self>, config: &DisklessConfig) -> TestBroker {
        let (metrics, tasks) = (DisklessMetrics::default(), Tasks::new("test"));
        let random = Random::from_seed(self.caches.lock().len() as u64);
        let store = StagingStore::new(
            self.cold.clone(),
            self.clone(),
            metrics,
            tasks,
            random,
            MARKER_INTERVAL,
        );
        let objects = StagingObjects::start(config, MemoryAlarm::default(), Arc::clone(&store));
        self.caches.lock().push(Arc::clone(&objects.cache));
        TestBroker { objects, store }
    }
}

impl Cluster for TestCluster {
    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn generation(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async { Some(7) })
    }

    fn check_store(&self) -> BoxFuture<'_, Result<(), TierError>> {
        Box::pin(std::future::ready(self.marker.lock().clone()))
    }

    fn read_peer<'a>(
        &'a self,
        address: &'a str,
        references: &'a [Reference],
    ) -> BoxFuture<'a, Result<Vec<Bytes>, String>> {
        let cache = Arc::clone(&self.caches.lock()[address.parse::<usize>().unwrap()]);
        let payloads: Option<Vec<_>> = references.iter().map(|it| cache.payload(it)).collect();
        Box::pin(std::future::ready(payloads.ok_or_else(|| "not found".to_owned())))
    }

    fn draining(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { assert!(self.is_draining.subscribe().wait_for(|it| *it).await.is_ok()) })
    }
}

struct TestBroker {
    objects: StagingObjects,
    store: Arc<StagingStore>,
}

impl TestBroker {
    fn stage(&self, segment: u32, payload: Bytes) -> BoxFuture<'static, Option<Reference>> {
        self.objects.writer.stage(SegmentId { topic: TOPIC, segment }, payload)
    }

    /// One object, in which each number has a segment and its batch.
    async fn stage_all(&self, numbers: std::ops::Range<u32>) -> Vec<Reference> {
        let staged = join_all(numbers.map(|number| self.stage(number, batch(number)))).await;
        staged.into_iter().map(Option::unwrap).collect()
    }

    async fn read(
        &self,
        reference: Reference,
        purpose: Purpose<'_>,
    ) -> Result<Bytes, ResolveError> {
        Ok(self.objects.resolver.resolve(&[reference], purpose).await?.remove(0))
    }

    fn requests(&self, operation: &'static str) -> u64 {
        self.store.metrics.requests(operation).get()
    }

    async fn until_well(&self) {
        while self.store.is_failing() {
            sleep(Duration::from_secs(1)).await;
        }
    }
}

fn batch(number: u32) -> Bytes {
    number.to_le_bytes().repeat(BATCH_BYTES / 4).into()
}

fn wrong_store() -> Result<(), TierError> {
    Err(TierError::WrongStore("another marker".to_owned()))
}
