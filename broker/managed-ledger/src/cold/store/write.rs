//! Writing one object in order, with one part in memory: a small one in one request, a large one in parts.

use std::time::Duration;

use bytes::Bytes;
use geminga_runtime::{backoff::Backoff, boxed};
use object_store::{
    Error as StoreError, MultipartId, MultipartUpload, ObjectStore, PutMultipartOptions,
    multipart::PartId, path::Path,
};
use tokio::time::{sleep, timeout};

use super::{Client, ColdError, ColdStorage, Failed, RETRY_PAUSE_MAX, Uploads, leftovers::note_of};

/// An object that is being written. If it is dropped before [`Self::finish`], no object exists, and the janitor removes the parts
/// that were sent.
pub(crate) struct ObjectWrite {
    object: Object,
    buffer: Vec<u8>,
    sent_bytes: u64,
    parts: Option<Parts>,
}

/// The destination of the object.
struct Object {
    cold: ColdStorage,
    name: String,
    path: Path,
}

/// An upload in parts.
enum Parts {
    /// An upload with an id, which is stored in a note next to the object until the object is complete.
    Named { uploads: Uploads, id: MultipartId, sent: Vec<PartId> },
    /// An upload to a store without upload ids, that is, a directory.
    Plain(Box<dyn MultipartUpload>),
}

impl ObjectWrite {
    pub(crate) fn new(cold: &ColdStorage, name: String) -> Self {
        let object = Object { path: cold.path(&name), cold: cold.clone(), name };
        Self { object, buffer: Vec::new(), sent_bytes: 0, parts: None }
    }

    /// Writes the next bytes. An error ends the object, and nothing ever refers to the bytes already sent.
    pub(crate) async fn write(&mut self, bytes: Bytes) -> Result<(), ColdError> {
        // The last part may have any size, even zero for an empty object. All other parts have the same size.
        let part_bytes = self.object.cold.config.part_bytes;
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            if self.buffer.len() == part_bytes {
                let part = std::mem::take(&mut self.buffer);
                self.send(part.into()).await?;
                self.buffer.reserve_exact(part_bytes);
            }
            let length = part_bytes.min(self.buffer.len() + rest.len());
            let (piece, later) = rest.split_at(length - self.buffer.len());
            let capacity = length.next_power_of_two().min(part_bytes);
            self.buffer.reserve_exact(capacity - self.buffer.len());
            self.buffer.extend_from_slice(piece);
            rest = later;
        }
        Ok(())
    }

    #[boxed]
    async fn send(&mut self, part: Bytes) -> Result<(), ColdError> {
        let Self { object, sent_bytes, parts, .. } = self;
        let object = &*object;
        let Object { cold, name, path } = object;
        let parts = match parts {
            Some(parts) => parts,
            none => none.insert(object.begin().await?),
        };
        *sent_bytes += part.len() as u64;
        let sent = match parts {
            Parts::Named { uploads, id, sent } => {
                // A stored part that is sent again replaces itself.
                let put = || uploads.0.put_part(path, id, sent.len(), part.clone().into());
                let part = cold.retry(name, cold.config.part_tries, put).await;
                part.map(|part| sent.push(part))
            }
            Parts::Plain(parts) => {
                in_time(cold.config.request_timeout, parts.put_part(part.into())).await
            }
        };
        if let Err(failed) = sent {
            let error = failed.into_error(name);
            self.abandon().await;
            return Err(error);
        }
        Ok(())
    }

    /// Completes the object. After an error it is unknown whether the object exists.
    pub(crate) async fn finish(mut self) -> Result<(), ColdError> {
        let rest = Bytes::from(std::mem::take(&mut self.buffer));
        if self.parts.is_none() {
            return self.object.cold.put(&self.object.name, rest).await;
        }
        self.send(rest).await?;
        let Self { object, sent_bytes, parts, .. } = self;
        match parts {
            None => Ok(()),
            Some(Parts::Named { uploads, id, sent }) => {
                object.complete(&uploads, &id, &sent, sent_bytes).await?;
                // A note that remains is left to the janitor, and can no longer abort anything.
                let _ = object.cold.delete(&note_of(&object.name)).await;
                Ok(())
            }
            Some(Parts::Plain(mut parts)) => {
                let completed =
                    in_time(object.cold.config.complete_timeout, parts.complete()).await;
                completed.map(drop).map_err(|failed| failed.into_error(&object.name))
            }
        }
    }

    /// Aborts the upload, best effort. The janitor removes whatever cannot be aborted now.
    async fn abandon(&mut self) {
        let Object { cold, name, path } = &self.object;
        let limit = cold.config.request_timeout;
        match self.parts.take() {
            None => {}
            Some(Parts::Named { uploads, id, .. }) => {
                let ended = in_time(limit, uploads.0.abort_multipart(path, &id)).await;
                if matches!(ended, Ok(()) | Err(Failed::NotThere)) {
                    let _ = cold.delete(&note_of(name)).await;
                }
            }
            Some(Parts::Plain(mut parts)) => drop(in_time(limit, parts.abort()).await),
        }
    }
}

impl Object {
    async fn begin(&self) -> Result<Parts, ColdError> {
        let Self { cold, name, path } = self;
        let tries = cold.config.tries;
        let Client { store, uploads } = cold.client();
        let Some(uploads) = uploads else {
            let begin = || store.put_multipart_opts(path, PutMultipartOptions::default());
            let begun = cold.retry(name, tries, begin).await;
            return begun.map(Parts::Plain).map_err(|failed| failed.into_error(name));
        };
        let id = cold.retry(name, tries, || uploads.0.create_multipart(path)).await;
        let id = id.map_err(|failed| failed.into_error(name))?;
        // The note precedes the first part, so that any upload that uses space can be found and aborted. An upload without an id
        // cannot be aborted: Azure discards its parts by itself.
        if !id.is_empty() {
            cold.put(&note_of(name), id.clone().into()).await?;
        }
        Ok(Parts::Named { uploads, id, sent: Vec::new() })
    }

    /// Assembles the object from its parts. A failed attempt may have succeeded: the object then exists, and the upload no longer
    /// does.
    async fn complete(
        &self,
        uploads: &Uploads,
        id: &MultipartId,
        sent: &[PartId],
        bytes: u64,
    ) -> Result<(), ColdError> {
        let Self { cold, name, path } = self;
        let mut backoff = Backoff::new(cold.config.retry_pause, RETRY_PAUSE_MAX);
        let mut last = Failed::Later("never tried".to_owned());
        for attempt in 0..cold.config.tries.max(1) {
            if attempt > 0 {
                sleep(backoff.next_pause()).await;
            }
            let complete = uploads.0.complete_multipart(path, id, sent.to_vec());
            last = match in_time(cold.config.complete_timeout, complete).await {
                Ok(_) => return Ok(()),
                Err(failed) => failed,
            };
            match cold.size(name).await {
                Ok(size) if size == bytes => return Ok(()),
                Ok(_) => return Err(ColdError::Conflict { object: name.clone() }),
                Err(ColdError::NotFound { .. }) if matches!(last, Failed::Later(_)) => {}
                Err(ColdError::NotFound { .. }) => break,
                Err(error) => return Err(error),
            }
        }
        Err(last.into_error(name))
    }
}

/// One try, with a deadline.
pub(super) async fn in_time<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, Failed> {
    match timeout(limit, request).await {
        Ok(answer) => answer.map_err(|error| Failed::of(&error)),
        Err(_) => Err(Failed::Later("no answer in time".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;

    use super::{super::ColdStorageConfig, *};

    #[tokio::test]
    async fn a_write_buffers_at_most_one_part() {
        let config = ColdStorageConfig { part_bytes: 1_000, ..ColdStorageConfig::default() };
        let cold = ColdStorage::over(Arc::new(InMemory::new()), "", "cluster", config);
        let (mut write, mut whole) = (ObjectWrite::new(&cold, "object".to_owned()), Vec::new());
        for (byte, length) in (0u8..).zip([300, 700, 1, 2_500, 499]) {
            let bytes = Bytes::from(vec![byte; length]);
            whole.extend_from_slice(&bytes);
            write.write(bytes).await.expect("written");
            assert!(write.buffer.capacity() <= 1_000, "{}", write.buffer.capacity());
        }
        write.finish().await.expect("finished");
        assert_eq!(cold.read("object", 0..4_000).await.expect("read"), whole);
    }
}
