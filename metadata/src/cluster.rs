//! The cluster record, which the first process to start creates.

use std::time::Duration;

use bytes::Bytes;
use geminga_proto::{
    FEATURE_LEVEL, ids,
    names::{NamespaceName, TenantName},
    storage::v1 as storage,
};
use geminga_runtime::{boxed, clock::Timestamp, random::Random};
use prost::Message;
use tokio_util::sync::CancellationToken;

use crate::{Committed, Compare, Key, KeyValue, Op, SharedStore, StoreError, Txn, commit, keys};

/// Format of the values written here.
const FORMAT: u32 = 1;
/// Bundles of a new cluster, whichever process makes it ("Words").
pub const BUNDLES: u32 = 1_024;
/// The time for which [`ensure_cluster`] retries its transaction while the store does not answer.
const TIMEOUT: Duration = Duration::from_secs(30);

/// `cluster`: identity, generation, and what is fixed for the cluster's life.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// A uuid.
    pub id: String,
    /// Raised when the store is restored from a backup; the high bits of all ids and epochs.
    pub generation: u8,
    /// The generation that an operator has confirmed.
    pub confirmed: u8,
    /// The format level that all nodes write (U2).
    pub feature_level: u32,
    /// Bundles that segments are hashed into; fixed when the cluster is made.
    pub bundles: u32,
    /// The uuid of the restore that created this generation; zeros in the first generation.
    pub restore: [u8; 16],
    /// The restore is under way: only bookies work.
    pub restoring: bool,
    /// The id of a cluster without topics that was made in the empty store before the restore; mostly empty.
    pub replaces: String,
}

impl Cluster {
    /// The base that is added to 64-bit ids and epochs.
    #[must_use]
    pub fn generation_base_64(&self) -> u64 {
        ids::generation_base_64(self.generation)
    }

    /// The base that is added to incarnation numbers.
    #[must_use]
    pub fn generation_base_32(&self) -> u32 {
        ids::generation_base_32(self.generation)
    }

    /// A key that exists as long as the store belongs to this generation (G4).
    #[must_use]
    pub fn generation_key(&self) -> Key {
        keys::generation(&self.generation_uuid())
    }

    /// The key of this generation's change counter (G6).
    #[must_use]
    pub fn changes_key(&self) -> Key {
        keys::changes(&self.generation_uuid())
    }

    fn generation_uuid(&self) -> String {
        let restore = uuid::Uuid::from_bytes(self.restore);
        if restore.is_nil() { self.id.clone() } else { restore.to_string() }
    }

    /// The transaction that makes this the cluster's record, in place of another one or of none.
    #[must_use]
    pub fn replace(&self, found: Option<&KeyValue>) -> Txn {
        let key = keys::cluster();
        let condition = match found {
            None => Compare::Absent(key.clone()),
            Some(found) => Compare::ModRevision(key.clone(), found.mod_revision),
        };
        let (before, now) = (
            found.and_then(|found| Self::decode(&found.value).ok()).map(|old| old.generation_key()),
            self.generation_key(),
        );
        let mut txn = Txn::new().when(condition).then(Op::put(key, self.encode()));
        if let Some(before) = before.filter(|before| *before != now) {
            txn = txn.then(Op::Delete(before));
        }
        txn.then(put_generation(now))
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// [`ClusterError::Damaged`] for bytes that this version did not write or cannot read.
    pub fn decode(bytes: &[u8]) -> Result<Self, ClusterError> {
        let damaged = |reason: String| ClusterError::Damaged(reason);
        let value = storage::Cluster::decode(bytes).map_err(|error| damaged(error.to_string()))?;
        if value.format != FORMAT {
            return Err(damaged(format!("format {}, this version reads {FORMAT}", value.format)));
        }
        if value.feature_level > FEATURE_LEVEL {
            return Err(ClusterError::Newer { level: value.feature_level });
        }
        let byte = |name: &str, n: u32| {
            u8::try_from(n).map_err(|_| damaged(format!("{name} {n} does not fit 8 bits")))
        };
        if value.bundles == 0 {
            return Err(damaged("no bundles".to_owned()));
        }
        Ok(Self {
            generation: byte("generation", value.generation)?,
            confirmed: byte("confirmed generation", value.confirmed)?,
            id: value.id,
            feature_level: value.feature_level,
            bundles: value.bundles,
            restore: match value.restore.len() {
                0 => [0; 16],
                _ => value.restore[..]
                    .try_into()
                    .map_err(|_| damaged("the restore's uuid has no 16 bytes".to_owned()))?,
            },
            restoring: value.restoring,
            replaces: value.replaces,
        })
    }

    /// The stored form.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        storage::Cluster {
            format: FORMAT,
            id: self.id.clone(),
            generation: u32::from(self.generation),
            confirmed: u32::from(self.confirmed),
            feature_level: self.feature_level,
            bundles: self.bundles,
            restore: match self.restore {
                [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0] => Bytes::new(),
                restore => Bytes::copy_from_slice(&restore),
            },
            restoring: self.restoring,
            replaces: self.replaces.clone(),
        }
        .encode_to_vec()
    }
}

/// Why the cluster's record could not be read or made.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClusterError {
    /// The store failed; `Unavailable` and `Unknown` are worth another call, which does no harm.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Other nodes store data that this version would misread (U3).
    #[error(
        "the cluster is at feature level {level}, this version reads up to {FEATURE_LEVEL}: start the version that the others run"
    )]
    Newer {
        /// The cluster's feature level.
        level: u32,
    },
    /// The record is not one this version can work with.
    #[error("the cluster record cannot be used: {0}")]
    Damaged(String),
}

fn put_generation(key: Key) -> Op {
    Op::put(key, storage::Generation { format: FORMAT }.encode_to_vec())
}

/// Returns the cluster record. If there is none, creates it, the tenant `public` and the namespace `public/default` in one
/// transaction. Idempotent: any number of nodes may call it at once, and all get the same record. `bundles` (1,024 by default)
/// matters only for the node that creates it. The transaction is retried for up to 30 s. Cancel-safe.
///
/// # Errors
/// [`ClusterError`].
#[boxed]
pub async fn ensure_cluster(
    store: &SharedStore,
    random: &Random,
    now: Timestamp,
    bundles: u32,
) -> Result<Cluster, ClusterError> {
    let key = keys::cluster();
    if let (_, Some(found)) = store.get(&key).await? {
        let cluster = Cluster::decode(&found.value)?;
        let generation = cluster.generation_key();
        // An earlier version made the record without it.
        if store.get(&generation).await?.1.is_none() {
            let unchanged = Compare::ModRevision(key, found.mod_revision);
            store.txn(Txn::new().when(unchanged).then(put_generation(generation))).await?;
        }
        return Ok(cluster);
    }
    let cluster = Cluster {
        id: uuid::Uuid::from_bytes(random.uuid()).to_string(),
        generation: 0,
        confirmed: 0,
        feature_level: FEATURE_LEVEL,
        bundles: bundles.max(1),
        restore: [0; 16],
        restoring: false,
        replaces: String::new(),
    };
    let public = TenantName::parse("public").expect("a valid name");
    let default = NamespaceName::parse("public/default").expect("a valid name");
    let tenant =
        storage::TenantValue { format: FORMAT, created_at_ms: now.0, ..Default::default() };
    let namespace = storage::NamespaceValue {
        format: FORMAT,
        created_at_ms: now.0,
        auto_create_topics: true,
        has_one_host_name: true,
        ..Default::default()
    };
    let txn = cluster
        .replace(None)
        .then(Op::put(keys::tenant(&public), tenant.encode_to_vec()))
        .then(Op::put(keys::namespace(&default), namespace.encode_to_vec()));
    let cancel = CancellationToken::new();
    let committed = tokio::time::timeout(TIMEOUT, commit(store, &txn, &cancel)).await;
    match committed {
        Ok(Committed::Done(_)) => Ok(cluster),
        // Another process made the record, or an earlier try of this one did: it is the cluster's either way.
        Ok(Committed::Conflict { found, .. }) => match found.first() {
            Some(Some(found)) => Cluster::decode(&found.value),
            _ => Err(ClusterError::Damaged("the record came and went".to_owned())),
        },
        Ok(Committed::Refused(error) | Committed::Doubtful(error)) => Err(error.into()),
        Ok(Committed::Undecided) | Err(_) => {
            Err(StoreError::Unknown("the cluster record was not settled in time".to_owned()).into())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{MemoryStore, MetadataStore};

    #[tokio::test(start_paused = true)]
    async fn every_caller_gets_the_cluster_that_the_first_one_made() {
        let memory = MemoryStore::new();
        let store: SharedStore = Arc::new(memory.clone());
        let now = Timestamp(7);
        let first = ensure_cluster(&store, &Random::from_seed(1), now, 1024).await.expect("made");
        let second = ensure_cluster(&store, &Random::from_seed(2), now, 9).await.expect("found");
        assert_eq!(first, second);
        assert_eq!((first.bundles, first.generation, first.confirmed), (1024, 0, 0));
        assert_eq!(first.id.len(), 36);
        let default = keys::namespace(&NamespaceName::parse("public/default").expect("valid"));
        assert!(memory.get(&default).await.expect("read").1.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_deleted_default_namespace_is_not_made_again() {
        let memory = MemoryStore::new();
        let store: SharedStore = Arc::new(memory.clone());
        let random = Random::from_seed(1);
        ensure_cluster(&store, &random, Timestamp(7), 1024).await.expect("made");
        let default = keys::namespace(&NamespaceName::parse("public/default").expect("valid"));
        memory.txn(Txn::new().then(Op::Delete(default.clone()))).await.expect("deleted");
        ensure_cluster(&store, &random, Timestamp(8), 1024).await.expect("found");
        assert!(memory.get(&default).await.expect("read").1.is_none());
    }

    #[test]
    fn a_record_of_another_format_is_refused() {
        let good = Cluster {
            id: "x".to_owned(),
            generation: 3,
            confirmed: 2,
            feature_level: 1,
            bundles: 4,
            restore: [7; 16],
            restoring: true,
            replaces: "another".to_owned(),
        };
        assert_eq!(Cluster::decode(&good.encode()).expect("valid"), good);
        let newer = storage::Cluster { format: 2, bundles: 4, ..Default::default() };
        assert!(Cluster::decode(&newer.encode_to_vec()).is_err());
        let raised = Cluster { feature_level: FEATURE_LEVEL + 1, ..good };
        let refused = Cluster::decode(&raised.encode());
        assert!(matches!(refused, Err(ClusterError::Newer { .. })), "{refused:?}");
        let empty = storage::Cluster { format: 1, ..Default::default() };
        assert!(Cluster::decode(&empty.encode_to_vec()).is_err());
        assert!(Cluster::decode(&[0xff; 9]).is_err());
    }
}
