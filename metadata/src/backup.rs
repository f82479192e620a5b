//! A backup of the metadata store: every key without a lease, at one revision, as a sequence of records (`BackupRecord`). Keys that
//! sign handles are left out: the next owner draws new ones.

use bytes::{Buf, Bytes};
use geminga_proto::storage::v1::{
    self as storage, BackupEnd, BackupHead, BackupKey, BackupRecord, ListValue,
    backup_record::Record,
};
use geminga_runtime::boxed;
use prost::Message;

use crate::{
    Cluster, ClusterError, Key, KeyValue, RangeRequest, Revision, SharedStore, StoreError,
    keys::{self, ParsedKey},
};

const FORMAT: u32 = 1;

/// Why a backup cannot be read.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackupError {
    /// It ends early, or its bytes changed.
    #[error("the backup is damaged: {0}")]
    Damaged(&'static str),
    /// A later version wrote it.
    #[error(
        "the backup has the format {0}, this version reads {FORMAT}: use the version that wrote it"
    )]
    Newer(u32),
    /// Its cluster's record is not one that this version can work with.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

/// Reads a store page by page, and produces a backup's records.
#[derive(Debug)]
pub struct BackupReader {
    store: SharedStore,
    /// The backup's header: its format, revision, time and cluster record.
    pub head: BackupHead,
    after: Option<Key>,
    keys: u64,
    digest: Crc,
    ended: bool,
}

/// CRC32C over the records.
struct Crc(crc_fast::Digest);

impl std::fmt::Debug for Crc {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Crc")
    }
}

impl Crc {
    fn new() -> Self {
        Self(crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi))
    }
}

impl BackupReader {
    /// A backup of the store as it is now.
    ///
    /// # Errors
    /// [`StoreError`]; `Refused` for a store without a cluster.
    #[boxed]
    pub async fn new(store: SharedStore, at_ms: u64) -> Result<Self, StoreError> {
        let (revision, found) = store.get(&keys::cluster()).await?;
        let found =
            found.ok_or_else(|| StoreError::Refused("the store has no cluster".to_owned()))?;
        let head = BackupHead { format: FORMAT, revision: revision.0, at_ms, cluster: found.value };
        Ok(Self { store, head, after: None, keys: 0, digest: Crc::new(), ended: false })
    }

    /// The number of keys read so far.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// The next bytes; none at the end.
    ///
    /// # Errors
    /// [`StoreError`]; `Compacted` if the store forgot the revision meanwhile: begin again.
    #[boxed]
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        if self.ended {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        if self.after.is_none() {
            self.put(Record::Head(self.head.clone()), &mut bytes);
        }
        let at = Some(Revision(self.head.revision));
        let request = RangeRequest { prefix: keys::all(), after: self.after.take(), limit: 0, at };
        let page = self.store.range(request).await?;
        for item in page.items.iter().filter(|item| belongs(item)) {
            let (key, value) = (item.key.0.clone(), without_secrets(item));
            self.keys += 1;
            self.put(Record::Key(BackupKey { key, value }), &mut bytes);
        }
        self.after = page.items.last().map(|last| last.key.clone());
        if !page.more || self.after.is_none() {
            self.ended = true;
            let crc32c = self.digest.0.finalize() as u32;
            let end = BackupEnd { keys: self.keys, crc32c };
            self.put(Record::End(end), &mut bytes);
        }
        Ok(Some(bytes))
    }

    fn put(&mut self, record: Record, bytes: &mut Vec<u8>) {
        let from = bytes.len();
        BackupRecord { record: Some(record) }
            .encode_length_delimited(bytes)
            .expect("a Vec takes any length");
        self.digest.0.update(&bytes[from..]);
    }
}

/// Whether a key is restored. Leased keys belong to processes that end, a generation has its own keys, and the members of a
/// group would be outdated, like the load balancer's pins. The backups may go to another store from now on.
fn belongs(item: &KeyValue) -> bool {
    let own = |key| match key {
        ParsedKey::Generation(_)
        | ParsedKey::Changes(_)
        | ParsedKey::RestoreNote(..)
        | ParsedKey::Backup
        | ParsedKey::Cluster
        | ParsedKey::RelayKey
        | ParsedKey::Pins
        | ParsedKey::ActiveTopic(_)
        | ParsedKey::Roster(..)
        | ParsedKey::KafkaGroup(..) => true,
        ParsedKey::ObjectStore(purpose) => purpose == "backup",
        _ => false,
    };
    item.lease.is_none() && !keys::parse(&item.key).is_some_and(own)
}

fn without_secrets(item: &KeyValue) -> Bytes {
    let is_list = matches!(keys::parse(&item.key), Some(ParsedKey::SegmentList(_)));
    let list = is_list.then(|| ListValue::decode(&item.value[..]).ok()).flatten();
    match list {
        Some(list) if !list.handle_key.is_empty() => {
            // A summary names revisions of this store.
            ListValue { handle_key: Bytes::new(), summary: None, ..list }.encode_to_vec().into()
        }
        _ => item.value.clone(),
    }
}

/// A backup that was read whole.
#[derive(Clone, Debug)]
pub struct Backup {
    pub cluster: Cluster,
    pub revision: Revision,
    pub at_ms: u64,
    /// In the order of the keys.
    pub keys: Vec<(Key, Bytes)>,
}

impl Backup {
    /// Reads and checks a backup.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn decode(bytes: &Bytes) -> Result<Self, BackupError> {
        let (mut rest, mut digest) = (bytes.clone(), Crc::new());
        let (mut head, mut keys) = (None, Vec::new());
        while rest.has_remaining() {
            let before = rest.clone();
            let record = BackupRecord::decode_length_delimited(&mut rest)
                .map_err(|_| BackupError::Damaged("a record cannot be read"))?;
            match record.record {
                Some(Record::Head(found)) if head.is_none() => {
                    if found.format != FORMAT {
                        return Err(BackupError::Newer(found.format));
                    }
                    head = Some(found);
                }
                Some(Record::Key(found)) if head.is_some() => {
                    keys.push((Key(found.key), found.value));
                }
                Some(Record::End(end)) => {
                    let sound = end.crc32c == digest.0.finalize() as u32
                        && end.keys == keys.len() as u64
                        && !rest.has_remaining();
                    let Some(head) = head.filter(|_| sound) else {
                        return Err(BackupError::Damaged("its checksum does not fit"));
                    };
                    let cluster = Cluster::decode(&head.cluster)?;
                    let (revision, at_ms) = (Revision(head.revision), head.at_ms);
                    return Ok(Self { cluster, revision, at_ms, keys });
                }
                _ => return Err(BackupError::Damaged("a record is out of its place")),
            }
            digest.0.update(&before[..before.len() - rest.len()]);
        }
        Err(BackupError::Damaged("it has no end"))
    }
}

/// The value of `backup`.
#[must_use]
pub fn newest_backup(found: &KeyValue) -> Option<storage::Backup> {
    storage::Backup::decode(&found.value[..]).ok().filter(|backup| backup.format == FORMAT)
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use geminga_proto::{
        ids::{Bundle, SegmentId, TopicId},
        names::NamespaceName,
    };
    use geminga_runtime::{clock::Timestamp, random::Random};

    use super::*;
    use crate::{MemoryStore, MetadataStore, Op, Txn, ensure_cluster};

    async fn bytes_of(store: &SharedStore) -> Bytes {
        let mut reader = BackupReader::new(store.clone(), 5).await.expect("there is a cluster");
        let mut bytes = Vec::new();
        while let Some(next) = reader.next().await.expect("read") {
            bytes.extend(next);
        }
        bytes.into()
    }

    async fn store() -> (MemoryStore, SharedStore) {
        let memory = MemoryStore::new();
        let store: SharedStore = Arc::new(memory.clone());
        ensure_cluster(&store, &Random::from_seed(1), Timestamp(1), 4).await.expect("made");
        (memory, store)
    }

    #[tokio::test(start_paused = true)]
    async fn a_backup_has_what_stood_at_its_revision_without_leases_and_secrets() {
        let (memory, store) = store().await;
        let list = ListValue { format: 1, handle_key: vec![7; 32].into(), ..ListValue::default() };
        let segment = keys::segment_list(SegmentId { topic: TopicId(1), segment: 0 });
        let mut txn = Txn::new().then(Op::put(segment.clone(), list.encode_to_vec()));
        for id in 0..100 {
            txn = txn.then(Op::put(keys::topic(TopicId(id)), "topic"));
        }
        memory.txn(txn).await.expect("put");
        let namespace = NamespaceName::parse("acme/prod").expect("a name");
        let name = geminga_proto::names::SubscriptionName::parse("billing").expect("a name");
        let roster = Op::put(keys::roster(&namespace, &name), "members");
        memory.txn(Txn::new().then(roster)).await.expect("put");
        let group = Op::put(keys::kafka_group(&namespace, "billing"), "members");
        memory.txn(Txn::new().then(group).then(Op::put(keys::pins(), "pins"))).await.expect("put");
        let lease = Some(memory.grant_lease(Duration::from_secs(9)).await.expect("granted"));
        let (key, value) = (keys::owner(Bundle(1)), "leased".into());
        memory.txn(Txn::new().then(Op::Put { key, value, lease })).await.expect("put");
        let backup = Backup::decode(&bytes_of(&store).await).expect("whole");
        assert_eq!((backup.at_ms, backup.cluster.bundles), (5, 4));
        assert_eq!(backup.keys.len(), 2 + 1 + 100, "tenant, namespace, list, topics");
        let value = &backup.keys.iter().find(|(key, _)| *key == segment).expect("there").1;
        assert!(ListValue::decode(&value[..]).expect("sound").handle_key.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_damaged_or_torn_backup_is_never_taken_for_one() {
        let (_, store) = store().await;
        let whole = bytes_of(&store).await;
        for end in 0..whole.len() {
            assert!(Backup::decode(&whole.slice(..end)).is_err(), "{end} bytes");
        }
        for at in 0..whole.len() {
            let mut changed = whole.to_vec();
            changed[at] ^= 4;
            assert!(Backup::decode(&changed.into()).is_err(), "byte {at}");
        }
    }
}
