//! Counts what owners read: keys of the metadata store, and entries of bookies.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures::FutureExt;
use geminga_ledger::bookie_rpc::{
    AddAnswer, AddRequest, Answer, BookieRpc, Bookies, EntryAnswer, EntryRange, FenceAnswer,
    FenceRequest, LacAnswer, ListAnswer, ReadAnswer, ReadRequest, SharedBookies,
    loopback::Loopback,
};
use geminga_metadata::{
    FaultPlan, FaultyStore, Key, KeyValue, LeaseId, MetadataStore, Page, RangeRequest, Revision,
    StoreError, Txn, TxnOutcome, Watch,
};
use geminga_proto::ids::{EntryId, Incarnation, LedgerId};
use tokio::time::Instant;

use crate::tests::harness::World;

#[derive(Clone, Debug, Default)]
pub(super) struct Reads {
    keys: Arc<AtomicU64>,
    entries: Arc<AtomicU64>,
}

impl Reads {
    /// Counts the world's store from now on.
    pub(super) fn of(world: &mut World) -> Self {
        let reads = Self::default();
        let store = Arc::new(CountedStore { store: world.store.clone(), reads: reads.clone() });
        world.store =
            FaultyStore::new(store, world.random.fork(), FaultPlan::default(), &world.tasks);
        reads
    }

    pub(super) fn bookies(&self, world: &World) -> SharedBookies {
        Arc::new(CountedBookies(world.loopback.clone(), self.clone()))
    }

    /// Keys and entries since the last call.
    pub(super) fn take(&self) -> (u64, u64) {
        (self.keys.swap(0, Ordering::Relaxed), self.entries.swap(0, Ordering::Relaxed))
    }
}

#[derive(Debug)]
struct CountedStore {
    store: FaultyStore,
    reads: Reads,
}

impl CountedStore {
    fn count(&self, keys: usize) {
        self.reads.keys.fetch_add(keys as u64, Ordering::Relaxed);
    }
}

#[async_trait]
impl MetadataStore for CountedStore {
    async fn get(&self, key: &Key) -> Result<(Revision, Option<KeyValue>), StoreError> {
        self.count(1);
        self.store.get(key).await
    }

    async fn get_many(
        &self,
        keys: &[Key],
    ) -> Result<(Revision, Vec<Option<KeyValue>>), StoreError> {
        self.count(keys.len());
        self.store.get_many(keys).await
    }

    async fn range(&self, request: RangeRequest) -> Result<Page, StoreError> {
        let page = self.store.range(request).await?;
        self.count(page.items.len());
        Ok(page)
    }

    async fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        self.store.txn(txn).await
    }

    async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId, StoreError> {
        self.store.grant_lease(ttl).await
    }

    async fn keep_alive(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.store.keep_alive(lease).await
    }

    async fn revoke_lease(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.store.revoke_lease(lease).await
    }

    async fn watch(&self, prefix: &Key, from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        self.store.watch(prefix, from).await
    }
}

#[derive(Debug)]
struct CountedBookies(Loopback, Reads);

impl Bookies for CountedBookies {
    fn bookie(&self, incarnation: Incarnation) -> Arc<dyn BookieRpc> {
        Arc::new(CountedBookie(self.0.bookie(incarnation), self.1.clone()))
    }
}

#[derive(Debug)]
struct CountedBookie(Arc<dyn BookieRpc>, Reads);

impl BookieRpc for CountedBookie {
    fn add(&self, request: AddRequest) -> Answer<AddAnswer> {
        self.0.add(request)
    }

    fn write_lac(&self, to: Incarnation, ledger: LedgerId, lac: EntryId) -> Answer<()> {
        self.0.write_lac(to, ledger, lac)
    }

    fn fence(&self, request: FenceRequest) -> Answer<FenceAnswer> {
        self.0.fence(request)
    }

    fn read(&self, request: ReadRequest) -> Answer<ReadAnswer> {
        let entries = Arc::clone(&self.1.entries);
        let count = move |answer: &ReadAnswer| {
            let held = answer.entries.iter().filter(|one| matches!(one, EntryAnswer::Held(_)));
            entries.fetch_add(held.count() as u64, Ordering::Relaxed);
        };
        self.0.read(request).inspect(count).boxed()
    }

    fn read_lac(&self, to: Incarnation, ledger: LedgerId, deadline: Instant) -> Answer<LacAnswer> {
        self.0.read_lac(to, ledger, deadline)
    }

    fn list(
        &self,
        to: Incarnation,
        ledger: LedgerId,
        range: EntryRange,
        deadline: Instant,
    ) -> Answer<ListAnswer> {
        self.0.list(to, ledger, range, deadline)
    }
}
