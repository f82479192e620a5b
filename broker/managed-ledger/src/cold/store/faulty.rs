//! Cold storage with fault injection: it may refuse, do the work and then time out, or give a short, wrong or late answer.

use std::{
    collections::VecDeque,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream::BoxStream};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartId,
    MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions, PutPayload,
    PutResult, Result, UploadPart,
    memory::InMemory,
    multipart::{MultipartStore, PartId},
    path::Path,
};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{ColdStorage, ColdStorageConfig};

/// The fault that is injected into one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectFault {
    /// Refused by the server (a 5xx) before anything is done.
    Refused,
    /// Done, and the answer is lost.
    DoneThenLost,
    /// Answered after this long.
    Slow(Duration),
    /// A read is answered with half of its bytes.
    Truncated,
    /// A read is answered with a bit flipped in the middle.
    Flipped,
}

/// A store with faults on demand. Clones share them.
#[derive(Clone)]
pub struct FaultyObjects {
    inner: Arc<dyn ObjectStore>,
    uploads: Arc<dyn MultipartStore>,
    state: Arc<State>,
}

impl fmt::Debug for FaultyObjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FaultyObjects").field(&self.inner).finish()
    }
}

#[derive(Debug, Default)]
struct State {
    writes: Mutex<VecDeque<ObjectFault>>,
    reads: Mutex<VecDeque<ObjectFault>>,
    down: AtomicBool,
    requests: AtomicU64,
}

impl FaultyObjects {
    /// No faults yet.
    #[must_use]
    pub fn new<S: ObjectStore + MultipartStore>(inner: Arc<S>) -> Self {
        Self { inner: inner.clone(), uploads: inner, state: Arc::default() }
    }

    /// An empty store in memory, and the cold storage over it.
    #[must_use]
    pub fn in_memory() -> (Self, ColdStorage) {
        let faults = Self::new(Arc::new(InMemory::new()));
        let config = ColdStorageConfig::default();
        (faults.clone(), ColdStorage::over_parts(Arc::new(faults), "", "test", config))
    }

    /// Applies these faults to the next writes (objects, parts, completions), in order.
    pub fn fail_writes(&self, faults: impl IntoIterator<Item = ObjectFault>) {
        self.state.writes.lock().extend(faults);
    }

    /// Applies these faults to the next reads, in order.
    pub fn fail_reads(&self, faults: impl IntoIterator<Item = ObjectFault>) {
        self.state.reads.lock().extend(faults);
    }

    /// Sets whether the store is down. It then refuses every request.
    pub fn set_down(&self, down: bool) {
        self.state.down.store(down, Ordering::SeqCst);
    }

    /// Requests so far.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.state.requests.load(Ordering::SeqCst)
    }
}

fn unavailable(why: &'static str) -> Error {
    Error::Generic { store: "faulty", source: why.into() }
}

impl State {
    fn arrive(&self) -> Result<()> {
        self.requests.fetch_add(1, Ordering::SeqCst);
        match self.down.load(Ordering::SeqCst) {
            true => Err(unavailable("503 down")),
            false => Ok(()),
        }
    }

    /// Lets a write happen as its fault says.
    async fn write<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.arrive()?;
        let fault = self.writes.lock().pop_front();
        match fault {
            Some(ObjectFault::Refused) => Err(unavailable("503 slow down")),
            Some(ObjectFault::DoneThenLost) => {
                work.await?;
                Err(unavailable("the answer was lost"))
            }
            Some(ObjectFault::Slow(pause)) => {
                sleep(pause).await;
                work.await
            }
            _ => work.await,
        }
    }
}

impl fmt::Display for FaultyObjects {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "faulty {}", self.inner)
    }
}

#[async_trait]
impl ObjectStore for FaultyObjects {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.state.write(self.inner.put_opts(location, payload, options)).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.state.arrive()?;
        let inner = self.inner.put_multipart_opts(location, options).await?;
        Ok(Box::new(FaultyUpload { inner, state: Arc::clone(&self.state) }))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.state.arrive()?;
        let fault = match options.head {
            true => None,
            false => self.state.reads.lock().pop_front(),
        };
        match fault {
            Some(ObjectFault::Refused | ObjectFault::DoneThenLost) => {
                return Err(unavailable("503 slow down"));
            }
            Some(ObjectFault::Slow(pause)) => sleep(pause).await,
            Some(ObjectFault::Truncated | ObjectFault::Flipped) | None => {}
        }
        let result = self.inner.get_opts(location, options).await?;
        if !matches!(fault, Some(ObjectFault::Truncated | ObjectFault::Flipped)) {
            return Ok(result);
        }
        let (meta, range) = (result.meta.clone(), result.range.clone());
        let (attributes, extensions) = (result.attributes.clone(), result.extensions.clone());
        let mut bytes = result.bytes().await?.to_vec();
        let middle = bytes.len() / 2;
        match fault {
            Some(ObjectFault::Truncated) => bytes.truncate(middle),
            _ => bytes.iter_mut().skip(middle).take(1).for_each(|byte| *byte ^= 1),
        }
        let payload =
            GetResultPayload::Stream(futures::stream::iter([Ok(Bytes::from(bytes))]).boxed());
        Ok(GetResult { payload, meta, range, attributes, extensions })
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        match self.state.arrive() {
            Ok(()) => self.inner.delete_stream(locations),
            Err(error) => futures::stream::iter([Err(error)]).boxed(),
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.state.arrive() {
            Ok(()) => self.inner.list(prefix),
            Err(error) => futures::stream::iter([Err(error)]).boxed(),
        }
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.state.arrive()?;
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.state.write(self.inner.copy_opts(from, to, options)).await
    }
}

#[async_trait]
impl MultipartStore for FaultyObjects {
    async fn create_multipart(&self, path: &Path) -> Result<MultipartId> {
        self.state.arrive()?;
        self.uploads.create_multipart(path).await
    }

    async fn put_part(
        &self,
        path: &Path,
        id: &MultipartId,
        part: usize,
        data: PutPayload,
    ) -> Result<PartId> {
        self.state.write(self.uploads.put_part(path, id, part, data)).await
    }

    async fn complete_multipart(
        &self,
        path: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
    ) -> Result<PutResult> {
        self.state.write(self.uploads.complete_multipart(path, id, parts)).await
    }

    async fn abort_multipart(&self, path: &Path, id: &MultipartId) -> Result<()> {
        self.state.arrive()?;
        // The answer that S3 gives for an upload that has ended.
        self.uploads
            .abort_multipart(path, id)
            .await
            .map_err(|error| Error::NotFound { path: path.to_string(), source: error.into() })
    }
}

#[derive(Debug)]
struct FaultyUpload {
    inner: Box<dyn MultipartUpload>,
    state: Arc<State>,
}

#[async_trait]
impl MultipartUpload for FaultyUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let (part, state) = (self.inner.put_part(data), Arc::clone(&self.state));
        async move { state.write(part).await }.boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let state = Arc::clone(&self.state);
        state.write(self.inner.complete()).await
    }

    async fn abort(&mut self) -> Result<()> {
        self.inner.abort().await
    }
}
