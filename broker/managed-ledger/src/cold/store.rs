//! Cold storage: immutable objects in a bucket or a directory, behind `object_store`.
//!
//! Every implementation has the same contract, checked by the conformance suite in `store/tests.rs`. An object is written once and
//! whole, and never changes. A read returns exactly the requested bytes or an error. A write whose answer was lost may have
//! happened. Every request has a deadline, and transient failures are retried a bounded number of times.

mod connect;
pub mod faulty;
#[cfg(test)]
mod faulty_proxy;
mod leftovers;
#[cfg(test)]
pub(crate) mod s3_server;
#[cfg(test)]
mod tests;
mod write;

use std::{fmt, future::Future, io, ops::Range, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::StreamExt;
use geminga_runtime::{backoff::Backoff, boxed, reread::Reread};
use object_store::{
    Error as StoreError, ObjectStore, ObjectStoreExt, PutMode, PutOptions,
    multipart::MultipartStore, path::Path,
};
use tokio::time::{sleep, timeout};

pub use connect::ColdStorageError;
pub use leftovers::Leftover;
pub(crate) use write::ObjectWrite;

/// Longest pause between two tries.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Settings of cold storage.
#[derive(Clone, Debug)]
pub struct ColdStorageConfig {
    /// The timeout of a single request, including one part of an upload.
    pub request_timeout: Duration,
    /// The total number of tries for a request that fails transiently.
    pub tries: u32,
    /// Pause before the second try; doubled for each further one, up to 10 s.
    pub retry_pause: Duration,
    /// The total number of tries for a part of an upload, where giving up loses more work.
    pub part_tries: u32,
    /// The timeout for assembling an object from its parts. A store may take minutes for a large object.
    pub complete_timeout: Duration,
    /// The size of an upload's parts, in bytes; a smaller object is sent in one request. At least 5 MiB for S3.
    pub part_bytes: usize,
    /// A ledger's next object begins once one has this size, bytes.
    pub object_bytes: u64,
    /// The bytes of entries that are compressed, checked and fetched as one block; at most 1 MiB.
    pub block_bytes: usize,
    /// A directory whose files override the provider's environment variables of the same names. Changes apply without a restart.
    pub credentials_dir: Option<PathBuf>,
    /// CA certificates (PEM) that verify the store, beside the system's. Changes apply without a restart.
    pub ca_file: Option<PathBuf>,
}

impl Default for ColdStorageConfig {
    fn default() -> Self {
        Self {
            request_timeout: Duration::from_secs(30),
            tries: 4,
            retry_pause: Duration::from_millis(200),
            part_tries: 10,
            complete_timeout: Duration::from_secs(600),
            part_bytes: 8 << 20,
            object_bytes: 256 << 20,
            block_bytes: 1 << 20,
            credentials_dir: None,
            ca_file: None,
        }
    }
}

/// The storage for offloaded ledgers. Clones share it.
#[derive(Clone, Debug)]
pub struct ColdStorage {
    source: Source,
    /// As configured, without a final slash.
    url: Arc<str>,
    /// The directory, if the store is in one.
    directory: Option<PathBuf>,
    /// `<prefix of the URL>/<cluster id>`: two clusters in one bucket never see each other's objects.
    root: Path,
    config: Arc<ColdStorageConfig>,
}

/// The origin of the client.
#[derive(Clone, Debug)]
enum Source {
    Fixed(Client),
    /// A new client is built whenever the credentials or the CA change.
    Files(Arc<Reread<Client>>),
}

/// A store's client.
#[derive(Clone, Debug)]
struct Client {
    store: Arc<dyn ObjectStore>,
    /// The destination of upload parts; none if the store has its own mechanism.
    uploads: Option<Uploads>,
}

impl Client {
    fn with_parts<S: ObjectStore + MultipartStore>(store: Arc<S>) -> Self {
        Self { uploads: Some(Uploads(store.clone())), store }
    }
}

/// The store's interface for multipart uploads.
#[derive(Clone)]
struct Uploads(Arc<dyn MultipartStore>);

impl fmt::Debug for Uploads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Uploads")
    }
}

/// Why a request to cold storage failed. Whatever it is, nothing is ever deleted because of it (X4).
#[derive(Clone, Debug, thiserror::Error)]
pub enum ColdError {
    /// The store is certain that there is no such object.
    #[error("object {object} does not exist")]
    NotFound { object: String },
    /// An object with that name and a different size exists. A name was used twice, which must never happen (X1).
    #[error("object {object} exists with another content")]
    Conflict { object: String },
    /// A retry will not help until permissions or settings are changed.
    #[error("object {object} is refused: {why}")]
    Refused { object: String, why: String },
    /// It may or may not have happened; try again later.
    #[error("object {object} cannot be reached: {why}")]
    Unavailable { object: String, why: String },
}

/// An object as a listing shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Below the listed prefix.
    pub rest: String,
    pub name: String,
    pub modified_ms: u64,
}

impl ColdStorage {
    /// Creates cold storage on top of an existing store. Objects are stored under `cluster_id`.
    #[must_use]
    pub fn over(
        store: Arc<dyn ObjectStore>,
        prefix: &str,
        cluster_id: &str,
        config: ColdStorageConfig,
    ) -> Self {
        Self::new(Source::Fixed(Client { store, uploads: None }), prefix, cluster_id, config)
    }

    fn new(source: Source, prefix: &str, cluster_id: &str, config: ColdStorageConfig) -> Self {
        let root =
            Path::from_iter(prefix.split('/').chain([cluster_id]).filter(|part| !part.is_empty()));
        Self { source, url: "memory".into(), directory: None, root, config: Arc::new(config) }
    }

    /// Cold storage over a store with multipart uploads: each part may be resent, and any node that finds an upload may abort it.
    #[must_use]
    pub fn over_parts<S: ObjectStore + MultipartStore>(
        store: Arc<S>,
        prefix: &str,
        cluster_id: &str,
        config: ColdStorageConfig,
    ) -> Self {
        Self::new(Source::Fixed(Client::with_parts(store)), prefix, cluster_id, config)
    }

    /// In memory, for tests and simulation.
    #[must_use]
    pub fn in_memory() -> Self {
        let store = Arc::new(object_store::memory::InMemory::new());
        Self::over_parts(store, "", "test", ColdStorageConfig::default())
    }

    /// The URL that it was created from.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// An object's name as an operator finds it.
    pub(super) fn location(&self, name: &str) -> String {
        let cluster = self.root.filename().unwrap_or_default();
        format!("{}/{cluster}/{name}", self.url)
    }

    /// Whether the object exists.
    pub(crate) async fn has(&self, name: &str) -> Result<bool, ColdError> {
        match self.size(name).await {
            Err(ColdError::NotFound { .. }) => Ok(false),
            size => size.map(|_| true),
        }
    }

    pub(crate) fn config(&self) -> &ColdStorageConfig {
        &self.config
    }

    /// The client with the current credentials.
    fn client(&self) -> Client {
        match &self.source {
            Source::Fixed(client) => client.clone(),
            Source::Files(files) => Client::clone(&files.get()),
        }
    }

    fn path(&self, name: &str) -> Path {
        Path::from_iter(self.root.parts().chain(
            name.split('/').filter(|part| !part.is_empty()).map(object_store::path::PathPart::from),
        ))
    }

    /// Writes a small object. An existing one with that name and size counts as written, by an earlier try whose answer was lost. A
    /// refused write is judged by what is stored, because S3 also answers 409 while another write of that name is in progress.
    #[boxed]
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), ColdError> {
        let (store, path) = (self.client().store, self.path(name));
        let put = || async {
            let options = PutOptions { mode: PutMode::Create, ..PutOptions::default() };
            match store.put_opts(&path, bytes.clone().into(), options).await {
                Ok(_) => Ok(true),
                Err(StoreError::AlreadyExists { .. } | StoreError::Precondition { .. }) => {
                    let stands = store.head(&path).await.map_err(|error| match error {
                        StoreError::NotFound { .. } => again("another write was under way"),
                        error => error,
                    });
                    stands.map(|meta| meta.size == bytes.len() as u64)
                }
                Err(error) => Err(error),
            }
        };
        match self.retry(name, self.config.tries, put).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(ColdError::Conflict { object: name.to_owned() }),
            Err(failed) => Err(failed.into_error(name)),
        }
    }

    /// The object's size, bytes.
    #[boxed]
    pub(crate) async fn size(&self, name: &str) -> Result<u64, ColdError> {
        let (store, path) = (self.client().store, self.path(name));
        let head = self.retry(name, self.config.tries, || store.head(&path)).await;
        head.map(|meta| meta.size).map_err(|failed| failed.into_error(name))
    }

    /// When it was written, by the store's clock.
    #[cfg(test)]
    #[boxed]
    pub(crate) async fn modified_ms(&self, name: &str) -> u64 {
        let meta = self.client().store.head(&self.path(name)).await.expect("it is there");
        meta.last_modified.timestamp_millis() as u64
    }

    /// Exactly these bytes.
    #[boxed]
    pub async fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, ColdError> {
        let (store, path) = (self.client().store, self.path(name));
        let read = || async {
            let bytes = store.get_range(&path, range.clone()).await?;
            if bytes.len() as u64 == range.end - range.start {
                return Ok(bytes);
            }
            Err(again(format!("{} bytes instead of {range:?}", bytes.len())))
        };
        self.retry(name, self.config.tries, read).await.map_err(|failed| failed.into_error(name))
    }

    /// Lists each object below `prefix`, in no order and without retries. An object that the listing lacks may still exist.
    pub async fn list(&self, prefix: &str, mut each: impl FnMut(Found)) -> Result<(), ColdError> {
        let (store, path) = (self.client().store, self.path(prefix));
        let mut listing = store.list(Some(&path));
        loop {
            let next = timeout(self.config.request_timeout, listing.next());
            match next.await {
                Ok(None) => return Ok(()),
                Ok(Some(Ok(meta))) => {
                    let rest = meta.location.prefix_match(&path).map(|parts| {
                        parts.map(|part| part.as_ref().to_owned()).collect::<Vec<_>>().join("/")
                    });
                    let Some(rest) = rest else { continue };
                    let modified_ms = meta.last_modified.timestamp_millis().max(0) as u64;
                    each(Found { name: format!("{prefix}/{rest}"), rest, modified_ms });
                }
                Ok(Some(Err(error))) => {
                    return Err(Failed::of(&error).of_listing().into_error(prefix));
                }
                Err(_) => return Err(Failed::Later("no answer in time".into()).into_error(prefix)),
            }
        }
    }

    /// Names directly below `prefix` that have objects below them. A name that the listing lacks may still exist.
    #[boxed]
    pub async fn folders(&self, prefix: &str) -> Result<Vec<String>, ColdError> {
        let (store, path) = (self.client().store, self.path(prefix));
        let list = || store.list_with_delimiter(Some(&path));
        let listed = self.retry(prefix, self.config.tries, list).await;
        let listed = listed.map_err(|failed| failed.of_listing().into_error(prefix))?;
        let last = |folder: &Path| folder.parts().next_back().map(|part| part.as_ref().to_owned());
        Ok(listed.common_prefixes.iter().filter_map(last).collect())
    }

    /// Removes an object; one that is not there is fine. Only for the janitor (X4) and the collector of staging objects (DL3).
    #[boxed]
    pub async fn delete(&self, name: &str) -> Result<(), ColdError> {
        let (store, path) = (self.client().store, self.path(name));
        match self.retry(name, self.config.tries, || store.delete(&path)).await {
            Ok(()) | Err(Failed::NotThere) => Ok(()),
            Err(failed) => Err(failed.into_error(name)),
        }
    }

    /// Retries transient failures, with a deadline for each try.
    async fn retry<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        name: &str,
        tries: u32,
        request: impl Fn() -> F,
    ) -> Result<T, Failed> {
        let mut backoff = Backoff::new(self.config.retry_pause, RETRY_PAUSE_MAX);
        let mut last = Failed::Later("never tried".to_owned());
        for attempt in 0..tries.max(1) {
            if attempt > 0 {
                sleep(backoff.next_pause()).await;
            }
            last = match write::in_time(self.config.request_timeout, request()).await {
                Ok(answer) => return Ok(answer),
                Err(failed) => failed,
            };
            let Failed::Later(why) = &last else { break };
            tracing::debug!(object = name, attempt, why, "cold storage request failed");
        }
        Err(last)
    }
}

/// Worth another try.
fn again(why: impl Into<String>) -> StoreError {
    StoreError::Generic { store: "cold storage", source: why.into().into() }
}

/// Detects refusals that `object_store` does not classify: those of a file system, and those of a bucket's listing, whose status is
/// only in the text.
fn is_refusal(error: &StoreError) -> bool {
    let StoreError::Generic { store, source } = error else { return false };
    if *store != "LocalFileSystem" {
        let text = source.to_string();
        return ["401 Unauthorized", "403 Forbidden", "404 Not Found"]
            .iter()
            .any(|status| text.contains("list request") && text.contains(status));
    }
    let first: &(dyn std::error::Error + 'static) = error;
    std::iter::successors(Some(first), |cause| (*cause).source())
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::PermissionDenied)
}

/// Why a try failed.
#[derive(Debug)]
enum Failed {
    NotThere,
    Never(String),
    Later(String),
}

impl Failed {
    fn of(error: &StoreError) -> Self {
        match error {
            StoreError::NotFound { .. } => Self::NotThere,
            StoreError::PermissionDenied { .. }
            | StoreError::Unauthenticated { .. }
            | StoreError::NotSupported { .. }
            | StoreError::NotImplemented { .. }
            | StoreError::InvalidPath { .. }
            | StoreError::UnknownConfigurationKey { .. } => Self::Never(error.to_string()),
            _ if is_refusal(error) => Self::Never(error.to_string()),
            _ => Self::Later(error.to_string()),
        }
    }

    /// A prefix without objects has an empty listing, so "not found" means the bucket.
    fn of_listing(self) -> Self {
        match self {
            Self::NotThere => Self::Never("the bucket does not exist (404 Not Found)".to_owned()),
            other => other,
        }
    }

    fn into_error(self, object: &str) -> ColdError {
        let object = object.to_owned();
        match self {
            Self::NotThere => ColdError::NotFound { object },
            Self::Never(why) => ColdError::Refused { object, why },
            Self::Later(why) => ColdError::Unavailable { object, why },
        }
    }
}
