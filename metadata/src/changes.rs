//! The change counter, with which nodes detect that etcd was rolled back to a snapshot (G6).
//!
//! etcd's revision cannot show that: `etcdutl snapshot restore --bump-revision` raises it, and so does any other user of the same
//! etcd. The counter is the cluster's own value, which rises after its metadata has changed. Nodes remember the highest value.
//!
//! A node that finds a lower value marks the store as rolled back, by emptying the counter. So nodes that remember nothing refuse
//! the store too, and no node can raise the counter back to its old value. Each generation has its own counter, so a restore ends
//! the refusal.

use bytes::Bytes;

use crate::{
    Cluster, Compare, Key, KeyValue, MetadataStore, Op, Revision, StoreError, Txn, TxnOutcome,
};

/// The error text for a store that was rolled back.
pub const ROLLED_BACK: &str = "the metadata store came back older than it was (it was rolled back \
    to a snapshot), so it is not used: run `geminga restore --in-place`";

/// The change counter of one generation of a cluster.
#[derive(Clone, Debug)]
pub struct ChangeCounter {
    generation: Key,
    key: Key,
}

/// The result of comparing a store with what a node remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreState {
    /// It lacks nothing that the node knows of.
    Current(Count),
    /// It is marked as rolled back.
    RolledBack,
    /// It is empty, or belongs to another generation.
    Replaced,
}

/// The counter as it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count {
    pub value: u64,
    /// The revision that wrote it; none before the first change is counted.
    pub raised_at: Option<Revision>,
    /// The revision of the read.
    pub read_at: Revision,
}

impl ChangeCounter {
    /// The counter of the generation that this record belongs to.
    #[must_use]
    pub fn of(cluster: &Cluster) -> Self {
        Self { generation: cluster.generation_key(), key: cluster.changes_key() }
    }

    /// The counter's key.
    #[must_use]
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// The value of the counter's key; none if it marks the store as rolled back.
    #[must_use]
    pub fn value(found: Option<&KeyValue>) -> Option<u64> {
        let Some(found) = found else { return Some(0) };
        <[u8; 8]>::try_from(&found.value[..]).ok().map(u64::from_be_bytes)
    }

    /// Compares the store with the highest count that the caller has seen, and marks it if it is older.
    ///
    /// # Errors
    /// [`StoreError`]; `Unavailable` also after a read that turned out to be stale.
    pub async fn verify(
        &self,
        store: &dyn MetadataStore,
        seen: u64,
    ) -> Result<StoreState, StoreError> {
        self.verify_with(store, seen, None).await
    }

    /// As [`Self::verify`]. The store is also older if it has the key `written` as it was before that revision.
    pub(crate) async fn verify_with(
        &self,
        store: &dyn MetadataStore,
        seen: u64,
        written: Option<&(Key, Revision)>,
    ) -> Result<StoreState, StoreError> {
        let mut keys = vec![self.generation.clone(), self.key.clone()];
        keys.extend(written.map(|(key, _)| key.clone()));
        let (read_at, found) = store.get_many(&keys).await?;
        let [generation, counter, own] = [0, 1, 2].map(|at| found.get(at).and_then(Option::as_ref));
        if generation.is_none() {
            return Ok(StoreState::Replaced);
        }
        let Some(value) = Self::value(counter) else { return Ok(StoreState::RolledBack) };
        let raised_at = counter.map(|counter| counter.mod_revision);
        let undone = own.filter(|own| written.is_some_and(|(_, at)| own.mod_revision < *at));
        let evidence = match undone {
            Some(own) => Compare::ModRevision(own.key.clone(), own.mod_revision),
            None if value < seen => self.unchanged(raised_at),
            None => return Ok(StoreState::Current(Count { value, raised_at, read_at })),
        };
        self.mark_rolled_back(store, evidence).await.map(|()| StoreState::RolledBack)
    }

    /// Marks the store as rolled back. `evidence` is the read that shows it: it is compared once more, in etcd's log, so a stale read never
    /// marks a sound store.
    ///
    /// # Errors
    /// [`StoreError`]; `Unavailable` also if the read was stale.
    pub async fn mark_rolled_back(
        &self,
        store: &dyn MetadataStore,
        evidence: Compare,
    ) -> Result<(), StoreError> {
        match store.txn(self.put(evidence, Bytes::new())).await? {
            TxnOutcome::Done(_) => Ok(()),
            TxnOutcome::Conflict { .. } => {
                Err(StoreError::Unavailable("the store changed while it was checked".to_owned()))
            }
        }
    }

    /// The transaction that raises the counter by one.
    pub(crate) fn raise(&self, count: &Count) -> Txn {
        self.put(self.unchanged(count.raised_at), encode(count.value + 1))
    }

    /// The condition that the counter is at `seen` or higher; none for 0.
    pub(crate) fn at_least(&self, seen: u64) -> Option<Compare> {
        seen.checked_sub(1).map(|below| Compare::ValueAbove(self.key.clone(), encode(below)))
    }

    fn unchanged(&self, raised_at: Option<Revision>) -> Compare {
        match raised_at {
            Some(revision) => Compare::ModRevision(self.key.clone(), revision),
            None => Compare::Absent(self.key.clone()),
        }
    }

    fn put(&self, condition: Compare, value: Bytes) -> Txn {
        Txn::new()
            .when(Compare::Present(self.generation.clone()))
            .when(condition)
            .then(Op::put(self.key.clone(), value))
    }
}

/// Big-endian, so that the order of bytes is the order of numbers.
fn encode(value: u64) -> Bytes {
    Bytes::copy_from_slice(&value.to_be_bytes())
}
