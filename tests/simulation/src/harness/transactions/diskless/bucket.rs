//! An object store whose requests for staging objects fail, stall, or take effect without an answer.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use geminga_runtime::{random::Random, tasks::Tasks};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, memory::InMemory,
    path::Path,
};
use tokio::time::sleep;

use super::super::LATE_MS_MAX;
use crate::harness::{coverage::Seen, history::History, world::World};

/// The cluster's folder.
pub(super) const ROOT: &str = "cluster";
const STAGING: &str = "cluster/staging";
/// The time by which the mutant's receipts precede its uploads.
const EARLY_BY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BucketFaults {
    /// The probability of each fault of a request.
    pub(super) each: f64,
    /// All reads and writes of staging objects are refused.
    pub(super) is_down: bool,
    /// A mutant: an upload is answered before it is done.
    pub(super) answers_early: bool,
}

#[derive(Debug)]
pub(super) struct Bucket {
    inner: Arc<InMemory>,
    random: Random,
    history: History,
    ether: Tasks,
    faults: Mutex<BucketFaults>,
    uploads: AtomicU64,
}

fn is_staging(path: &Path) -> bool {
    path.as_ref().starts_with(STAGING)
}

fn failure(why: &'static str) -> Error {
    Error::Generic { store: "simulated", source: why.into() }
}

impl Bucket {
    pub(super) fn new(world: &World) -> Arc<Self> {
        Arc::new(Self {
            inner: Arc::new(InMemory::new()),
            random: world.random.fork(),
            history: world.history.clone(),
            ether: world.ether.clone(),
            faults: Mutex::default(),
            uploads: AtomicU64::new(0),
        })
    }

    pub(super) fn set_faults(&self, faults: BucketFaults) {
        *self.faults.lock().expect("no panic in here") = faults;
    }

    fn faults(&self) -> BucketFaults {
        *self.faults.lock().expect("no panic in here")
    }

    /// The attempts to upload a staging object so far.
    pub(super) fn uploads(&self) -> u64 {
        self.uploads.load(Ordering::Relaxed)
    }

    /// The size of each staging object, by its name below `staging/`.
    pub(super) async fn staging_objects(&self) -> BTreeMap<String, u64> {
        let named =
            |meta: ObjectMeta| (meta.location.as_ref()[STAGING.len() + 1..].into(), meta.size);
        let listing = self.inner.list(Some(&Path::from(STAGING))).map_ok(named);
        listing.try_collect().await.expect("memory does not fail")
    }

    /// Stores an object that no ledger refers to.
    pub(super) async fn put_unused(&self, generation: u64) {
        let path = Path::from(format!("{STAGING}/{generation:016x}/unused"));
        let put = self.inner.put_opts(&path, PutPayload::from_static(b"x"), PutOptions::default());
        put.await.expect("memory does not fail");
    }

    fn strikes(&self, kind: Seen) -> bool {
        self.history.saw_if(self.random.chance(self.faults().each), kind)
    }

    /// A time that may span several generations.
    fn long_time(&self) -> Duration {
        Duration::from_millis(1 + self.random.below(LATE_MS_MAX))
    }

    async fn arrive(&self) -> Result<()> {
        let usual = Duration::from_millis(1 + self.random.below(40));
        sleep(if self.strikes(Seen::StagingSlow) { self.long_time() } else { usual }).await;
        match self.faults().is_down || self.strikes(Seen::StagingRefused) {
            true => Err(failure("503")),
            false => Ok(()),
        }
    }

    fn put_later(&self, after: Duration, path: Path, payload: PutPayload, options: PutOptions) {
        let inner = Arc::clone(&self.inner);
        self.ether.spawn("late upload", async move {
            sleep(after).await;
            let _or_it_exists = inner.put_opts(&path, payload, options).await;
        });
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("simulated")
    }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        if !is_staging(path) {
            return self.inner.put_opts(path, payload, options).await;
        }
        self.uploads.fetch_add(1, Ordering::Relaxed);
        self.arrive().await?;
        if self.faults().answers_early {
            self.put_later(EARLY_BY, path.clone(), payload.clone(), options.clone());
            return InMemory::new().put_opts(path, payload, options).await;
        }
        if self.strikes(Seen::StagingUploadLate) {
            self.put_later(self.long_time(), path.clone(), payload, options);
            return Err(failure("no answer"));
        }
        let done = self.inner.put_opts(path, payload, options).await?;
        if self.strikes(Seen::StagingAnswerLost) { Err(failure("no answer")) } else { Ok(done) }
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        if is_staging(path) {
            self.arrive().await?;
        }
        self.inner.get_opts(path, options).await
    }

    /// A late deletion is that of a collector which froze after its decision.
    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let is_late = self.strikes(Seen::StagingDeleteLate);
        let delay = if is_late { self.long_time() } else { Duration::ZERO };
        let delayed = paths.then(move |path| async move {
            sleep(delay).await;
            path
        });
        self.inner.delete_stream(delayed.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        if prefix.is_some_and(is_staging) {
            self.arrive().await?;
        }
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}
