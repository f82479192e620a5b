//! The files of the embedded store: a lock, and one redb database. Blocking.

use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io,
    ops::Bound,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use geminga_runtime::private;
use redb::{
    Builder, Database, DatabaseError, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable,
    StorageError, TableDefinition, TableError,
};

use super::record::{decode_applied, decode_value, encode_applied, encode_value};
use crate::{
    Key, KeyValue, Revision,
    data::{Applied, FIRST_REVISION},
};

const LOCK: &str = "lock";
const DATABASE: &str = "metadata.redb";
const UNFINISHED: &str = "metadata.redb.new";
const FORMAT: i64 = 1;
/// The memory for keys, however many there are. The system's page cache is behind it.
const CACHE_BYTES: usize = 8 << 20;

const META: TableDefinition<&str, i64> = TableDefinition::new("geminga.metadata");
const KEYS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("keys");
const HISTORY: TableDefinition<i64, &[u8]> = TableDefinition::new("history");

/// Why the embedded store did not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory is in use. Stop the other process, or choose another directory.
    #[error("{} is locked: another process uses this metadata directory", .directory.display())]
    AlreadyLocked {
        /// The directory asked for.
        directory: PathBuf,
    },
    /// The operating system refused: permissions, a full disk, a failing disk.
    #[error("{} cannot be used", .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// Another program's file, or one of another format. Nothing was changed in it.
    #[error("{} is not a metadata store of this version: {reason}", .path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
        /// A description of what was found.
        reason: String,
    },
    /// A file of this store whose bytes changed at rest. Restore it from a backup.
    #[error("{} is damaged: {reason}", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// A description of what was found.
        reason: String,
    },
}

/// The open files. Dropping it gives the lock back.
pub(super) struct EmbeddedDisk {
    database: Database,
    _lock: File,
}

/// All keys as of one commit.
pub(super) struct KeySnapshot(ReadOnlyTable<&'static [u8], &'static [u8]>);

impl KeySnapshot {
    pub(super) fn get(&self, key: &Key) -> Result<Option<KeyValue>, StorageError> {
        let record = self.0.get(&key.0[..])?;
        record.map(|record| decode(key.clone(), record.value())).transpose()
    }

    /// The keys from `start` on, in their order.
    pub(super) fn starting_at(
        &self,
        start: Bound<&Key>,
    ) -> Result<impl Iterator<Item = Result<KeyValue, StorageError>>, StorageError> {
        let bounds: (Bound<&[u8]>, Bound<&[u8]>) = (start.map(|key| &key.0[..]), Bound::Unbounded);
        Ok(self.0.range(bounds)?.map(|item| {
            let (key, record) = item?;
            decode(Key(Bytes::copy_from_slice(key.value())), record.value())
        }))
    }
}

fn decode(key: Key, record: &[u8]) -> Result<KeyValue, StorageError> {
    decode_value(key, record)
        .ok_or_else(|| StorageError::Corrupted("a key has no valid value".to_owned()))
}

/// The part of the files that is kept in memory.
pub(super) struct Loaded {
    pub(super) revision: Revision,
    /// The number of earlier opens of the store.
    pub(super) opens: i64,
    pub(super) leased: BTreeMap<Key, KeyValue>,
    pub(super) history: Vec<Applied>,
}

impl EmbeddedDisk {
    pub(super) fn open(directory: &Path) -> Result<(Self, Loaded), OpenError> {
        let io_error = |path: &Path, source| OpenError::Io { path: path.to_owned(), source };
        private::create_directory(directory).map_err(|source| io_error(directory, source))?;
        let lock = lock(directory)?;
        let path = directory.join(DATABASE);
        // Versions up to 0.4.0 created both with the default modes.
        private::restrict(directory);
        private::restrict(&path);
        if !path.try_exists().map_err(|source| io_error(&path, source))? {
            create(directory, &path)?;
        }
        // redb may panic on bytes that it never wrote: that, too, is a damaged file.
        let opened = catch_unwind(AssertUnwindSafe(|| {
            let database = builder()
                .set_check_integrity_on_open(true)
                .open(&path)
                .map_err(|error| open_error(directory, &path, error))?;
            let loaded = load(&database).map_err(|error| load_error(&path, error))?;
            Ok((database, loaded))
        }));
        let damaged = || OpenError::Damaged {
            path: path.clone(),
            reason: "it does not hang together".to_owned(),
        };
        let (database, loaded) = opened.unwrap_or_else(|_panic| Err(damaged()))?;
        Ok((Self { database, _lock: lock }, loaded))
    }

    /// Makes revisions durable, and forgets history up to `compacted`. After an error nothing may be committed any more:
    /// what is on disk is unknown until the next open.
    pub(super) fn commit(
        &self,
        applied: &[Arc<Applied>],
        compacted: Revision,
        opens: Option<i64>,
    ) -> Result<KeySnapshot, redb::Error> {
        let mut txn = self.database.begin_write()?;
        txn.set_durability(Durability::Immediate)?;
        {
            let mut meta = txn.open_table(META)?;
            if let Some(last) = applied.last() {
                meta.insert("revision", last.revision.0)?;
            }
            if let Some(opens) = opens {
                meta.insert("opens", opens)?;
            }
            let mut keys = txn.open_table(KEYS)?;
            let mut history = txn.open_table(HISTORY)?;
            for applied in applied {
                for event in &applied.events {
                    match &event.after {
                        Some(found) => {
                            drop(keys.insert(&event.key.0[..], &encode_value(found)[..])?);
                        }
                        None => drop(keys.remove(&event.key.0[..])?),
                    }
                }
                history.insert(applied.revision.0, &encode_applied(applied)[..])?;
            }
            while history.first()?.is_some_and(|(oldest, _)| oldest.value() <= compacted.0) {
                history.pop_first()?;
            }
        }
        txn.commit()?;
        Ok(KeySnapshot(self.database.begin_read()?.open_table(KEYS)?))
    }
}

fn builder() -> Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

fn lock(directory: &Path) -> Result<File, OpenError> {
    let path = directory.join(LOCK);
    let error = |source| OpenError::Io { path: path.clone(), source };
    let mut options = private::options();
    let file = options.read(true).write(true).create(true).truncate(false).open(&path);
    let file = file.map_err(error)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(OpenError::AlreadyLocked { directory: directory.to_owned() })
        }
        Err(TryLockError::Error(source)) => Err(error(source)),
    }
}

/// Makes the file under another name first, so that a crash on the way leaves nothing that looks like a damaged store.
fn create(directory: &Path, path: &Path) -> Result<(), OpenError> {
    let unfinished = directory.join(UNFINISHED);
    let io_error = |source| OpenError::Io { path: unfinished.clone(), source };
    private::create_file(&unfinished).map_err(io_error)?;
    let database =
        builder().create(&unfinished).map_err(|error| open_error(directory, &unfinished, error))?;
    let fill = || -> Result<(), redb::Error> {
        let txn = database.begin_write()?;
        {
            let mut meta = txn.open_table(META)?;
            meta.insert("format", FORMAT)?;
            meta.insert("revision", FIRST_REVISION.0)?;
            meta.insert("opens", 0)?;
            txn.open_table(KEYS)?;
            txn.open_table(HISTORY)?;
        }
        txn.commit()?;
        Ok(())
    };
    fill().map_err(|error| storage_error(&unfinished, error))?;
    drop(database);
    let sync = |path: &Path| File::open(path)?.sync_all();
    sync(&unfinished)
        .and_then(|()| fs::rename(&unfinished, path))
        .and_then(|()| sync(directory))
        .map_err(io_error)
}

/// A problem with the contents of a readable database.
enum LoadError {
    Foreign(String),
    Damaged(String),
    Storage(redb::Error),
}

impl<E: Into<redb::Error>> From<E> for LoadError {
    fn from(error: E) -> Self {
        Self::Storage(error.into())
    }
}

fn load(database: &Database) -> Result<Loaded, LoadError> {
    let txn = database.begin_read()?;
    let meta = match txn.open_table(META) {
        Err(TableError::TableDoesNotExist(_) | TableError::TableTypeMismatch { .. }) => {
            return Err(LoadError::Foreign("it lacks our tables".to_owned()));
        }
        other => other?,
    };
    let number = |name: &str| -> Result<i64, LoadError> {
        let found = meta.get(name)?;
        found
            .map(|found| found.value())
            .ok_or_else(|| LoadError::Damaged(format!("it lacks the number {name:?}")))
    };
    let format = number("format")?;
    if format != FORMAT {
        return Err(LoadError::Foreign(format!("format {format}, this version reads {FORMAT}")));
    }
    let (revision, opens) = (Revision(number("revision")?), number("opens")?);
    let is_valid = |found: &KeyValue| {
        FIRST_REVISION < found.create_revision
            && found.create_revision <= found.mod_revision
            && found.mod_revision <= revision
    };
    let mut leased = BTreeMap::new();
    for item in txn.open_table(KEYS)?.iter()? {
        let (key, record) = item?;
        let key = Key(Bytes::copy_from_slice(key.value()));
        let found = decode_value(key.clone(), record.value())
            .filter(is_valid)
            .ok_or_else(|| LoadError::Damaged(format!("key {key} has no valid value")))?;
        if found.lease.is_some() {
            leased.insert(key, found);
        }
    }
    let mut history = Vec::new();
    for item in txn.open_table(HISTORY)?.iter()? {
        let (revision, record) = item?;
        let revision = Revision(revision.value());
        let applied = decode_applied(revision, record.value()).ok_or_else(|| {
            LoadError::Damaged(format!("revision {} has no valid history", revision.0))
        })?;
        history.push(applied);
    }
    Ok(Loaded { revision, opens, leased, history })
}

fn load_error(path: &Path, error: LoadError) -> OpenError {
    let path = path.to_owned();
    match error {
        LoadError::Foreign(reason) => OpenError::Foreign { path, reason },
        LoadError::Damaged(reason) => OpenError::Damaged { path, reason },
        LoadError::Storage(error) => storage_error(&path, error),
    }
}

pub(super) fn storage_error(path: &Path, error: redb::Error) -> OpenError {
    let path = path.to_owned();
    match error {
        redb::Error::Io(source) => OpenError::Io { path, source },
        other => OpenError::Damaged { path, reason: other.to_string() },
    }
}

fn open_error(directory: &Path, path: &Path, error: DatabaseError) -> OpenError {
    match error {
        DatabaseError::DatabaseAlreadyOpen => {
            OpenError::AlreadyLocked { directory: directory.to_owned() }
        }
        DatabaseError::Storage(StorageError::Io(error)) => match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                OpenError::Foreign { path: path.to_owned(), reason: error.to_string() }
            }
            _ => OpenError::Io { path: path.to_owned(), source: error },
        },
        DatabaseError::UpgradeRequired(version) => OpenError::Foreign {
            path: path.to_owned(),
            reason: format!("its database file has format {version}"),
        },
        other => OpenError::Damaged { path: path.to_owned(), reason: other.to_string() },
    }
}
