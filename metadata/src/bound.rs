//! The store as one generation of a cluster may use it (G4). A store that was lost, and one that was restored from a backup, answer like
//! any other: ids and epochs would be given twice.
//!
//! Every transaction compares the key of the generation, so none ever lands in another store. Reads of a store whose revision fell are
//! not believed. Both count as a store that is away: what needs it waits, and what does not goes on (O3).

use std::{
    fmt,
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    Cluster, Compare, Key, KeyValue, LeaseId, MetadataStore, Page, RangeRequest, Revision,
    SharedStore, StoreError, StoreSpace, Txn, TxnOutcome, Watch,
};

const LOST: &str = "the metadata store is not that of this cluster's generation any more: \
    if it came back empty run `geminga restore latest`, if as an old copy `geminga restore --in-place`";
/// How often the log says so.
const SAY_EVERY: Duration = Duration::from_secs(60);

/// See the module's text.
pub struct BoundStore {
    inner: SharedStore,
    generation: Key,
    /// The highest revision seen.
    highest: AtomicI64,
    said: Mutex<Option<Instant>>,
}

impl fmt::Debug for BoundStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BoundStore").field("generation", &self.generation).finish_non_exhaustive()
    }
}

impl BoundStore {
    /// The store of the generation that this record is of.
    #[must_use]
    pub fn new(inner: SharedStore, cluster: &Cluster) -> Self {
        Self {
            inner,
            generation: cluster.generation_key(),
            highest: AtomicI64::new(0),
            said: Mutex::new(None),
        }
    }

    /// Logged here: callers wait quietly for a store that is away, and this one does not come back by itself.
    fn lost(&self) -> StoreError {
        let mut said = self.said.lock();
        if said.is_none_or(|at| at.elapsed() >= SAY_EVERY) {
            *said = Some(Instant::now());
            tracing::error!("{LOST}");
        }
        StoreError::Unavailable(LOST.to_owned())
    }

    fn highest(&self) -> i64 {
        self.highest.load(Ordering::Relaxed)
    }

    /// Believes an answer at this revision, unless an earlier one was newer: reads are linearizable.
    fn believe(&self, revision: Revision, before: i64) -> Result<(), StoreError> {
        self.highest.fetch_max(revision.0, Ordering::Relaxed);
        if revision.0 < before { Err(self.lost()) } else { Ok(()) }
    }

    async fn stands(&self) -> bool {
        !matches!(self.inner.get(&self.generation).await, Ok((_, None)))
    }
}

#[async_trait]
impl MetadataStore for BoundStore {
    async fn get(&self, key: &Key) -> Result<(Revision, Option<KeyValue>), StoreError> {
        let before = self.highest();
        let (revision, found) = self.inner.get(key).await?;
        self.believe(revision, before)?;
        Ok((revision, found))
    }

    async fn get_many(
        &self,
        keys: &[Key],
    ) -> Result<(Revision, Vec<Option<KeyValue>>), StoreError> {
        let before = self.highest();
        let (revision, found) = self.inner.get_many(keys).await?;
        self.believe(revision, before)?;
        Ok((revision, found))
    }

    async fn range(&self, request: RangeRequest) -> Result<Page, StoreError> {
        let (before, is_past) = (self.highest(), request.at.is_some());
        let page = self.inner.range(request).await?;
        if !is_past {
            self.believe(page.revision, before)?;
        }
        Ok(page)
    }

    async fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        let guarded = txn.when(Compare::Present(self.generation.clone()));
        match self.inner.txn(guarded).await? {
            TxnOutcome::Done(revision) => {
                self.highest.fetch_max(revision.0, Ordering::Relaxed);
                Ok(TxnOutcome::Done(revision))
            }
            TxnOutcome::Conflict { revision, mut found } => match found.pop().flatten() {
                Some(_) => Ok(TxnOutcome::Conflict { revision, found }),
                None => Err(self.lost()),
            },
        }
    }

    async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId, StoreError> {
        self.inner.grant_lease(ttl).await
    }

    async fn keep_alive(&self, lease: LeaseId) -> Result<(), StoreError> {
        match self.inner.keep_alive(lease).await {
            Err(StoreError::LeaseGone(_)) if !self.stands().await => Err(self.lost()),
            // Who is not to believe the store must not look alive in it.
            Ok(()) => self.get(&self.generation).await.map(drop),
            answer => answer,
        }
    }

    async fn revoke_lease(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.inner.revoke_lease(lease).await
    }

    async fn watch(&self, prefix: &Key, from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        self.inner.watch(prefix, from).await
    }

    async fn space(&self) -> Result<StoreSpace, StoreError> {
        self.inner.space().await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use geminga_runtime::{clock::Timestamp, random::Random};

    use super::*;
    use crate::{MemoryStore, Op, ensure_cluster, keys};

    async fn made(store: &MemoryStore) -> Cluster {
        let shared: SharedStore = Arc::new(store.clone());
        ensure_cluster(&shared, &Random::from_seed(1), Timestamp(1), 4).await.expect("made")
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_lands_in_a_store_of_another_generation() {
        let store = MemoryStore::new();
        let cluster = made(&store).await;
        let bound = BoundStore::new(Arc::new(store.clone()), &cluster);
        let put = |text: &'static str| Txn::new().then(Op::put(keys::counter("x"), text));
        let lease = bound.grant_lease(Duration::from_secs(9)).await.expect("granted");
        bound.txn(put("ours")).await.expect("it is the cluster's");
        let found = store.get(&keys::cluster()).await.expect("read").1;
        let next = Cluster { generation: 1, restore: [9; 16], ..cluster.clone() };
        store.txn(next.replace(found.as_ref())).await.expect("restored");
        assert!(matches!(bound.txn(put("late")).await, Err(StoreError::Unavailable(_))));
        store.expire_lease(lease);
        assert!(matches!(bound.keep_alive(lease).await, Err(StoreError::Unavailable(_))));
        let of_next = BoundStore::new(Arc::new(store.clone()), &next);
        of_next.txn(put("next")).await.expect("it is the next generation's");
        assert_eq!(
            store.get(&keys::counter("x")).await.expect("read").1.expect("there").value,
            "next"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn an_empty_store_behind_a_known_one_is_a_store_that_is_away() {
        let (store, empty) = (MemoryStore::new(), MemoryStore::new());
        let cluster = made(&store).await;
        let bound = BoundStore::new(Arc::new(store), &cluster);
        let (revision, _) = bound.get(&keys::cluster()).await.expect("read");
        let behind = BoundStore { inner: Arc::new(empty), ..bound };
        assert!(behind.highest() == revision.0 && revision.0 > 0);
        let told = behind.get(&keys::cluster()).await;
        assert!(
            matches!(told, Err(StoreError::Unavailable(why)) if why.contains("geminga restore"))
        );
        let request = RangeRequest { prefix: keys::topics(), after: None, limit: 0, at: None };
        assert!(matches!(behind.range(request).await, Err(StoreError::Unavailable(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_conflict_tells_of_the_caller_s_conditions_alone() {
        let store = MemoryStore::new();
        let cluster = made(&store).await;
        let bound = BoundStore::new(Arc::new(store.clone()), &cluster);
        let conflict = Txn::new().when(Compare::Absent(keys::cluster()));
        let answer = bound.txn(conflict).await.expect("answered");
        assert!(matches!(answer, TxnOutcome::Conflict { found, .. } if found.len() == 1));
    }
}
