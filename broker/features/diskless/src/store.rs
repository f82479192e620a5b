//! Requests for staging objects, and the circuit breaker that keeps publishers away from a store that fails or is slow (DL5).
//!
//! ```text
//! well ── an upload or a GET fails, or takes too long ──► failing ── several probes in a row succeed ──► well
//! ```

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::{Either, select};
use geminga_managed_ledger::{
    ColdStorage, TierError,
    offload::store::ColdError,
    staging::{ObjectId, ResolveError},
};
use geminga_runtime::{random::Random, tasks::Tasks};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};

use crate::{block::Block, cluster::Cluster, metrics::DisklessMetrics, names};

/// A store that takes this long for a request is failing.
pub(crate) const SLOW_AFTER: Duration = Duration::from_secs(2);
/// An upload that takes this long is repeated under another name.
pub(crate) const HEDGE_AFTER: Duration = Duration::from_millis(700);
/// The time that an upload waits for a repeated check of the marker.
const RECHECK_WAIT_MAX: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const GOOD_PROBES_MIN: u32 = 3;
const PROBE_BYTES: usize = 64 << 10;

pub(crate) struct StagingStore {
    cold: ColdStorage,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) metrics: DisklessMetrics,
    pub(crate) tasks: Tasks,
    random: Random,
    marker_interval: Duration,
    /// The last check of the marker; none unless the store is the cluster's.
    checked: Mutex<Option<Instant>>,
    is_failing: AtomicBool,
}

impl StagingStore {
    pub(crate) fn new(
        cold: ColdStorage,
        cluster: Arc<dyn Cluster>,
        metrics: DisklessMetrics,
        tasks: Tasks,
        random: Random,
        marker_interval: Duration,
    ) -> Arc<Self> {
        let (checked, is_failing) = (Mutex::default(), AtomicBool::new(false));
        Arc::new(Self {
            cold,
            cluster,
            metrics,
            tasks,
            random,
            marker_interval,
            checked,
            is_failing,
        })
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(SeqCst)
    }

    /// Opens the circuit breaker.
    pub(crate) fn report_failure(self: &Arc<Self>, why: &str) {
        if !self.is_failing.swap(true, SeqCst) {
            self.metrics.store_failing.set(1);
            let url = self.cold.url();
            tracing::error!(
                url,
                why,
                "the object store fails or is slow; payloads of diskless topics go to the bookies"
            );
            self.tasks.spawn("staging probes", Arc::clone(self).run_probes());
        }
    }

    /// The name under which the bytes are durable. An attempt that is given up may leave an object, which the collector deletes.
    pub(crate) async fn upload(&self, generation: u64, bytes: &Bytes) -> Result<ObjectId, String> {
        let upload = async {
            self.check_marker().await?;
            let mut first = pin!(self.put(generation, bytes));
            match timeout(HEDGE_AFTER, &mut first).await {
                Ok(Ok(object)) => Ok(object),
                Ok(Err(_)) => self.put(generation, bytes).await,
                Err(_) => match select(first, pin!(self.put(generation, bytes))).await {
                    Either::Left((Ok(object), _)) | Either::Right((Ok(object), _)) => Ok(object),
                    Either::Left((Err(_), other)) | Either::Right((Err(_), other)) => other.await,
                },
            }
        };
        let late = |_| format!("an upload took more than {SLOW_AFTER:?}");
        timeout(SLOW_AFTER, upload).await.map_err(late)?
    }

    async fn put(&self, generation: u64, bytes: &Bytes) -> Result<ObjectId, String> {
        let object =
            ObjectId { generation, time_ms: self.cluster.now_ms(), nonce: self.random.u64() };
        self.metrics.requests("put").inc();
        let put = self.cold.put(&names::name(object), bytes.clone()).await;
        put.map(|()| object).map_err(|error| error.to_string())
    }

    /// Counts the request as `operation`.
    pub(crate) async fn get(
        &self,
        block: Block,
        operation: &'static str,
    ) -> Result<Bytes, ResolveError> {
        self.metrics.requests(operation).inc();
        match self.cold.read(&names::name(block.object), block.start..block.end).await {
            Ok(bytes) => Ok(bytes),
            // Another store than the cluster's lacks every object.
            Err(missing @ ColdError::NotFound { .. }) => match self.cluster.check_store().await {
                Ok(()) => Err(ResolveError::Damaged(missing.to_string())),
                Err(error) => Err(ResolveError::Unavailable(error.to_string())),
            },
            Err(error) => Err(ResolveError::Unavailable(error.to_string())),
        }
    }

    /// Only the cluster's store gets uploads (X6). A directory can lose its mount at any time, so it is checked for each. A bucket
    /// that has passed is trusted until a check refutes it, so uploads go on while the metadata store is down.
    async fn check_marker(&self) -> Result<(), String> {
        if self.cold.url().starts_with("file:") {
            return self.cluster.check_store().await.map_err(|error| error.to_string());
        }
        let mut checked = self.checked.lock().await;
        let result = match *checked {
            None => self.cluster.check_store().await,
            Some(at) if at.elapsed() < self.marker_interval => return Ok(()),
            Some(_) => match timeout(RECHECK_WAIT_MAX, self.cluster.check_store()).await {
                Err(_) | Ok(Err(TierError::Unavailable(_))) => Ok(()),
                Ok(result) => result,
            },
        };
        *checked = result.is_ok().then(Instant::now);
        result.map_err(|error| error.to_string())
    }

    async fn run_probes(self: Arc<Self>) {
        let mut good = 0;
        while good < GOOD_PROBES_MIN {
            sleep(PROBE_INTERVAL).await;
            let is_good = matches!(timeout(SLOW_AFTER, self.probe()).await, Ok(Some(())));
            good = if is_good { good + 1 } else { 0 };
        }
        tracing::info!(
            url = self.cold.url(),
            "the object store is well again; payloads are staged"
        );
        self.metrics.store_failing.set(0);
        self.is_failing.store(false, SeqCst);
    }

    /// Writes an object that nothing refers to, and reads it.
    async fn probe(&self) -> Option<()> {
        let generation = self.cluster.generation().await?;
        self.check_marker().await.ok()?;
        let object = self.put(generation, &vec![0; PROBE_BYTES].into()).await.ok()?;
        self.get(Block { object, start: 0, end: PROBE_BYTES as u64 }, "get").await.ok().map(drop)
    }
}
