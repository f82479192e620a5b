//! Backups of the metadata store as files: records compressed with zstd, in object storage beside the cluster's cold ledgers, or anywhere.
//!
//! ```text
//! URL/CLUSTER/backups/GENERATION-REVISION
//! URL/CLUSTER/schemas/TOPIC/OFFSET           the newest copy of a schema registry, as of that offset of its log
//! ```

use std::{
    io::{Read, Write},
    time::Duration,
};

use bytes::Bytes;
use geminga_metadata::{
    Backup, BackupError, BackupReader, Revision, SharedStore, StoreError, keys, newest_backup,
};
use geminga_proto::ids::TopicId;
use geminga_runtime::boxed;

use crate::{
    cold::{
        ColdStorage, ColdStorageConfig, ColdStorageError,
        marker::{self, Contents, Purpose},
        store::{ColdError, ObjectWrite},
    },
    error::TierError,
};

const FOLDER: &str = "backups";
const LEVEL: i32 = 3;
/// Bytes that are compressed before other tasks get their turn.
const PIECE_BYTES: usize = 1 << 20;
/// The largest backup that is unpacked, bytes.
const UNPACKED_BYTES_MAX: u64 = 16 << 30;

/// Why a backup was not written or read.
#[derive(Debug, thiserror::Error)]
pub enum BackupFileError {
    /// The metadata store did not answer.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The URL leads to no object storage.
    #[error(transparent)]
    Url(#[from] ColdStorageError),
    /// Object storage confirms that the object does not exist.
    #[error("{object} does not exist")]
    NotFound { object: String },
    /// Object storage refused the request, and a retry will not help.
    #[error("{object} is refused, check the URL and this user's permissions: {why}")]
    Refused { object: String, why: String },
    /// Object storage temporarily failed to store or return the backup.
    #[error("{0}")]
    Storage(String),
    /// The object store is not the cluster's, or its marker cannot be checked now.
    #[error(transparent)]
    Marker(#[from] TierError),
    /// The backup can be read, but is unusable.
    #[error(transparent)]
    Unusable(#[from] BackupError),
}

/// The bytes of a backup as they are written, a piece at a time.
pub struct Packed {
    reader: BackupReader,
    encoder: Option<zstd::stream::write::Encoder<'static, Vec<u8>>>,
}

impl Packed {
    /// # Errors
    /// Fails only if memory runs out.
    pub fn new(reader: BackupReader) -> std::io::Result<Self> {
        let encoder = Some(zstd::stream::write::Encoder::new(Vec::new(), LEVEL)?);
        Ok(Self { reader, encoder })
    }

    /// The next bytes, which may be empty; none at the end.
    ///
    /// # Errors
    /// [`StoreError`].
    #[boxed]
    pub async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        let Some(mut encoder) = self.encoder.take() else { return Ok(None) };
        let refused = |error: std::io::Error| StoreError::Refused(error.to_string());
        match self.reader.next().await? {
            Some(records) => {
                encoder.write_all(&records).map_err(refused)?;
                let packed = std::mem::take(encoder.get_mut());
                self.encoder = Some(encoder);
                Ok(Some(packed.into()))
            }
            None => Ok(Some(encoder.finish().map_err(refused)?.into())),
        }
    }

    /// The number of keys so far.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.reader.keys()
    }
}

/// Reads a backup from its bytes.
///
/// # Errors
/// [`BackupError`].
pub fn unpack(packed: &[u8]) -> Result<Backup, BackupError> {
    let records = inflate(packed).map_err(|_| BackupError::Damaged("it cannot be unpacked"))?;
    Backup::decode(&records.into())
}

fn inflate(packed: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    zstd::stream::read::Decoder::new(packed)?.take(UNPACKED_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A backup in object storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupFile {
    pub name: String,
    pub written_ms: u64,
}

/// A summary of the written backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    pub bytes: u64,
    pub keys: u64,
}

/// The storage location of a cluster's backups. Clones share it.
#[derive(Clone, Debug)]
pub struct BackupStorage {
    cold: ColdStorage,
    /// The prefix of object names in error messages.
    url: String,
}

impl BackupStorage {
    /// The backups of a cluster below this URL, as of [`ColdStorage::from_url`].
    ///
    /// # Errors
    /// [`ColdStorageError`].
    pub fn from_url(
        url: &str,
        cluster: &str,
        config: ColdStorageConfig,
    ) -> Result<Self, ColdStorageError> {
        let cold = ColdStorage::from_url(url, cluster, config)?;
        Ok(Self { cold, url: format!("{}/{cluster}", url.trim_end_matches('/')) })
    }

    /// In memory, for the simulation.
    #[must_use]
    pub fn in_memory() -> Self {
        Self { cold: ColdStorage::in_memory(), url: "memory".to_owned() }
    }

    /// The object store.
    #[must_use]
    pub fn cold_storage(&self) -> &ColdStorage {
        &self.cold
    }

    /// Checks that this is the cluster's store for backups (X6).
    ///
    /// # Errors
    /// [`BackupFileError::Marker`].
    pub async fn check(&self, store: &SharedStore) -> Result<(), BackupFileError> {
        Ok(marker::check(store, Purpose::Backup, Some(&self.cold)).await?)
    }

    /// Looks for the newest backup that the metadata store names (X7).
    ///
    /// # Errors
    /// [`TierError::Unavailable`].
    #[boxed]
    pub async fn contents(&self, store: &SharedStore) -> Result<Contents, TierError> {
        let found = store.get(&keys::backup()).await?.1;
        let name = found.as_ref().and_then(newest_backup).unwrap_or_default().name;
        if name.is_empty() {
            return Ok(Contents::Unused);
        }
        let is_there = self.cold.has(&format!("{FOLDER}/{name}")).await?;
        Ok(if is_there { Contents::Found } else { Contents::LacksCopies })
    }

    /// Clusters that have more than a marker below this URL.
    ///
    /// # Errors
    /// [`BackupFileError`].
    #[boxed]
    pub async fn clusters(
        url: &str,
        config: ColdStorageConfig,
    ) -> Result<Vec<String>, BackupFileError> {
        let cold = match ColdStorage::existing(url, "", config) {
            Err(ColdStorageError::NoDirectory { .. }) => return Ok(Vec::new()),
            cold => cold?,
        };
        let root = Self { cold, url: url.trim_end_matches('/').to_owned() };
        let mut clusters = Vec::new();
        for cluster in root.cold.folders("").await.map_err(|error| root.failed(error))? {
            if !root.cold.folders(&cluster).await.map_err(|error| root.failed(error))?.is_empty() {
                clusters.push(cluster);
            }
        }
        Ok(clusters)
    }

    fn failed(&self, error: ColdError) -> BackupFileError {
        let whole = |object: String| format!("{}/{object}", self.url);
        match error {
            ColdError::NotFound { object } => BackupFileError::NotFound { object: whole(object) },
            ColdError::Refused { object, why } => {
                BackupFileError::Refused { object: whole(object), why }
            }
            ColdError::Conflict { object } => {
                BackupFileError::Storage(format!("{} exists with another content", whole(object)))
            }
            ColdError::Unavailable { object, why } => {
                BackupFileError::Storage(format!("{} cannot be reached: {why}", whole(object)))
            }
        }
    }

    /// The name of a backup of this revision.
    #[must_use]
    pub fn name(generation: u8, revision: Revision) -> String {
        format!("{generation:02x}-{:016x}", revision.0)
    }

    /// Writes a backup.
    ///
    /// # Errors
    /// [`BackupFileError`].
    #[boxed]
    pub async fn write(
        &self,
        name: &str,
        reader: BackupReader,
    ) -> Result<Written, BackupFileError> {
        self.write_paced(name, reader, || None).await
    }

    /// As [`Self::write`], but waits after each page of keys for the time that `pause` returns.
    ///
    /// # Errors
    /// [`BackupFileError`].
    pub async fn write_paced(
        &self,
        name: &str,
        reader: BackupReader,
        mut pause: impl FnMut() -> Option<Duration> + Send,
    ) -> Result<Written, BackupFileError> {
        let mut object = ObjectWrite::new(&self.cold, format!("{FOLDER}/{name}"));
        let mut packed =
            Packed::new(reader).map_err(|error| BackupFileError::Storage(error.to_string()))?;
        let mut bytes = 0;
        while let Some(next) = packed.next().await? {
            bytes += next.len() as u64;
            object.write(next).await.map_err(|error| self.failed(error))?;
            if let Some(pause) = pause() {
                tokio::time::sleep(pause).await;
            }
        }
        match object.finish().await {
            // Nothing has changed since the backup with this name, which differs only in its time. It suffices if it is intact.
            Err(ColdError::Conflict { .. }) => drop(self.read(name).await?),
            finished => finished.map(drop).map_err(|error| self.failed(error))?,
        }
        Ok(Written { bytes, keys: packed.keys() })
    }

    /// Every backup there is, the newest first.
    ///
    /// # Errors
    /// [`BackupFileError`].
    #[boxed]
    pub async fn all(&self) -> Result<Vec<BackupFile>, BackupFileError> {
        let mut all = Vec::new();
        let each = |found: crate::cold::store::Found| {
            let is_name = |name: &str| {
                name.split_once('-').is_some_and(|(generation, revision)| {
                    u8::from_str_radix(generation, 16).is_ok()
                        && u64::from_str_radix(revision, 16).is_ok()
                })
            };
            if is_name(&found.rest) {
                all.push(BackupFile { name: found.rest, written_ms: found.modified_ms });
            }
        };
        self.cold.list(FOLDER, each).await.map_err(|error| self.failed(error))?;
        all.sort_by(|a, b| b.name.cmp(&a.name));
        Ok(all)
    }

    /// Reads and checks a backup.
    ///
    /// # Errors
    /// [`BackupFileError`].
    #[boxed]
    pub async fn read(&self, name: &str) -> Result<Backup, BackupFileError> {
        let object = format!("{FOLDER}/{name}");
        let size = self.cold.size(&object).await.map_err(|error| self.failed(error))?;
        let packed = self.cold.read(&object, 0..size).await.map_err(|error| self.failed(error))?;
        Ok(unpack(&packed)?)
    }

    /// Removes a backup that is not wanted any more.
    ///
    /// # Errors
    /// [`BackupFileError`].
    #[boxed]
    pub async fn remove(&self, name: &str) -> Result<(), BackupFileError> {
        self.cold.delete(&format!("{FOLDER}/{name}")).await.map_err(|error| self.failed(error))
    }
}

fn schemas_folder(log: TopicId) -> String {
    format!("schemas/{:016x}", log.0)
}

fn schemas_object(log: TopicId, offset: u64) -> String {
    format!("{}/{offset:016x}", schemas_folder(log))
}

impl BackupStorage {
    /// The offsets of a registry's copies.
    async fn schemas_offsets(&self, log: TopicId) -> Result<Vec<u64>, BackupFileError> {
        let mut offsets = Vec::new();
        let each = |found: crate::cold::store::Found| {
            offsets.extend(u64::from_str_radix(&found.rest, 16).ok());
        };
        self.cold.list(&schemas_folder(log), each).await.map_err(|error| self.failed(error))?;
        Ok(offsets)
    }

    /// Stores the copy of a schema registry as of this offset, unless it is there, and removes the older ones.
    ///
    /// # Errors
    /// [`BackupFileError`].
    pub async fn write_schemas(
        &self,
        log: TopicId,
        offset: u64,
        copy: impl FnOnce() -> Vec<u8>,
    ) -> Result<(), BackupFileError> {
        if self.schemas_offsets(log).await?.contains(&offset) {
            return Ok(());
        }
        let no_memory = |error: std::io::Error| BackupFileError::Storage(error.to_string());
        let mut encoder =
            zstd::stream::write::Encoder::new(Vec::new(), LEVEL).map_err(no_memory)?;
        encoder.include_checksum(true).map_err(no_memory)?;
        for piece in copy().chunks(PIECE_BYTES) {
            encoder.write_all(piece).map_err(no_memory)?;
            tokio::task::yield_now().await;
        }
        let packed = Bytes::from(encoder.finish().map_err(no_memory)?);
        let mut object = ObjectWrite::new(&self.cold, schemas_object(log, offset));
        object.write(packed).await.map_err(|error| self.failed(error))?;
        object.finish().await.map_err(|error| self.failed(error))?;
        self.remove_schemas(log, offset).await
    }

    /// The newest copy of a schema registry, with its offset.
    ///
    /// # Errors
    /// [`BackupFileError`].
    #[boxed]
    pub async fn read_schemas(
        &self,
        log: TopicId,
    ) -> Result<Option<(u64, Vec<u8>)>, BackupFileError> {
        let Some(offset) = self.schemas_offsets(log).await?.into_iter().max() else {
            return Ok(None);
        };
        let object = schemas_object(log, offset);
        let size = self.cold.size(&object).await.map_err(|error| self.failed(error))?;
        let packed = self.cold.read(&object, 0..size).await.map_err(|error| self.failed(error))?;
        let copy = inflate(&packed).map_err(|_| {
            BackupFileError::Storage(format!(
                "{}/{object} is damaged: delete it to go on without it",
                self.url
            ))
        })?;
        Ok(Some((offset, copy)))
    }

    /// Removes the copies of a schema registry below this offset.
    ///
    /// # Errors
    /// [`BackupFileError`].
    #[boxed]
    pub async fn remove_schemas(&self, log: TopicId, below: u64) -> Result<(), BackupFileError> {
        for offset in self.schemas_offsets(log).await? {
            if offset < below {
                let object = schemas_object(log, offset);
                self.cold.delete(&object).await.map_err(|error| self.failed(error))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use geminga_metadata::{MemoryStore, SharedStore, ensure_cluster};
    use geminga_runtime::{clock::Timestamp, random::Random};

    use super::*;

    #[tokio::test]
    async fn a_second_backup_of_a_store_that_has_not_changed_is_no_failure() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let url = format!("file://{}", directory.path().display());
        let storage =
            BackupStorage::from_url(&url, "c", ColdStorageConfig::default()).expect("a directory");
        let store: SharedStore = Arc::new(MemoryStore::new());
        ensure_cluster(&store, &Random::from_seed(1), Timestamp(1), 4).await.expect("made");
        let name = BackupStorage::name(0, Revision(1));
        for at_ms in [9, 1_800_000_000_000] {
            let reader = BackupReader::new(store.clone(), at_ms).await.expect("a cluster");
            storage.write(&name, reader).await.expect("there is one");
        }
        assert_eq!(storage.read(&name).await.expect("whole").at_ms, 9);
    }

    #[tokio::test(start_paused = true)]
    async fn a_backup_is_read_as_it_was_written_and_names_sort_by_age() {
        let storage = BackupStorage { cold: ColdStorage::in_memory(), url: "memory".to_owned() };
        let store: SharedStore = Arc::new(MemoryStore::new());
        ensure_cluster(&store, &Random::from_seed(1), Timestamp(1), 4).await.expect("made");
        let reader = async || BackupReader::new(store.clone(), 9).await.expect("a cluster");
        for (generation, revision) in [(0, 900), (1, 7), (0, 90)] {
            let name = BackupStorage::name(generation, Revision(revision));
            let written = storage.write(&name, reader().await).await.expect("written");
            assert_eq!(written.keys, 2, "tenant and namespace");
        }
        let all = storage.all().await.expect("listed");
        let names: Vec<&str> = all.iter().map(|file| file.name.as_str()).collect();
        let hex = ["01-0000000000000007", "00-0000000000000384", "00-000000000000005a"];
        assert_eq!(names, hex);
        assert_eq!(storage.read(names[0]).await.expect("whole").at_ms, 9);
        storage.remove(names[0]).await.expect("removed");
        assert!(matches!(storage.read(names[0]).await, Err(BackupFileError::NotFound { .. })));
    }
}
