//! The processes of a disaster: real bookies and a segment's owner, each with its own binding to an etcd whose content can be replaced.

use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use async_trait::async_trait;
use futures::TryStreamExt;
use geminga_bookie::{Bookie, BookieConfig, BookieMetrics, BookieParts, crash_points::CrashPoints};
use geminga_ledger::{
    ClientMetrics, LedgerClient, LedgerClientConfig, LedgerClientParts,
    bookie_rpc::loopback::Loopback,
};
use geminga_managed_ledger::{
    Claim, ColdStorage, ColdStorageConfig, ManagedLedger, ManagedLedgerConfig,
    ManagedLedgerMetrics, ManagedLedgers, ManagedLedgersParts, Origin,
    list::{List, Stage},
};
use geminga_metadata::{
    BUNDLES, BoundStore, Cluster, Key, KeyValue, LeaseId, LeaseStatus, MemoryStore, MetadataStore,
    Op, Page, RangeRequest, Revision, SharedStore, StoreError, Txn, TxnOutcome, Watch,
    ensure_cluster, keys,
};
use geminga_proto::ids::{Bundle, SegmentId, TopicId};
use geminga_runtime::{
    clock::Clock as _,
    disk::{Disk, MemoryDisk},
    io::Io,
    tasks::Tasks,
};
use object_store::{ObjectStore, ObjectStoreExt, memory::InMemory};

use super::put;
use crate::harness::world::World;

pub(super) const SEGMENT: SegmentId = SegmentId { topic: TopicId(1), segment: 0 };

/// An etcd whose data an operator replaces while its clients run.
#[derive(Debug)]
pub(super) struct Etcd(Mutex<MemoryStore>);

impl Etcd {
    fn now(&self) -> MemoryStore {
        self.0.lock().expect("no panic in here").clone()
    }

    pub(super) fn replace(&self, data: MemoryStore) {
        *self.0.lock().expect("no panic in here") = data;
    }

    /// A snapshot as `etcdutl snapshot restore --bump-revision` brings it back: keys keep their revisions, and the store's is far ahead.
    /// Leases have run out.
    pub(super) async fn snapshot(&self) -> MemoryStore {
        const BUMP: i64 = 3_000;
        let all = RangeRequest { prefix: keys::all(), after: None, limit: 100_000, at: None };
        let mut items = self.range(all).await.expect("a store in memory works").items;
        items.retain(|item| item.lease.is_none());
        let mut writes: Vec<(Revision, &KeyValue)> = items
            .iter()
            .flat_map(|item| [(item.create_revision, item), (item.mod_revision, item)])
            .collect();
        writes.sort_by_key(|(revision, item)| (*revision, item.key.clone()));
        writes.dedup();
        let copy = MemoryStore::new();
        let shared: SharedStore = Arc::new(copy.clone());
        let advance_to = async |revision: i64| {
            while copy.revision().0 < revision {
                put(&shared, Txn::new().then(Op::put(keys::counter("neighbour"), "x"))).await;
            }
        };
        for same in writes.chunk_by(|a, b| a.0 == b.0) {
            advance_to(same[0].0.0 - 1).await;
            let puts = same.iter().map(|(_, item)| Op::put(item.key.clone(), item.value.clone()));
            put(&shared, puts.fold(Txn::new(), Txn::then)).await;
        }
        advance_to(copy.revision().0 + BUMP).await;
        copy
    }
}

#[async_trait]
impl MetadataStore for Etcd {
    async fn get(&self, key: &Key) -> Result<(Revision, Option<KeyValue>), StoreError> {
        self.now().get(key).await
    }

    async fn get_many(
        &self,
        keys: &[Key],
    ) -> Result<(Revision, Vec<Option<KeyValue>>), StoreError> {
        self.now().get_many(keys).await
    }

    async fn range(&self, request: RangeRequest) -> Result<Page, StoreError> {
        self.now().range(request).await
    }

    async fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        self.now().txn(txn).await
    }

    async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId, StoreError> {
        self.now().grant_lease(ttl).await
    }

    async fn keep_alive(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.now().keep_alive(lease).await
    }

    async fn revoke_lease(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.now().revoke_lease(lease).await
    }

    async fn watch(&self, prefix: &Key, from: Revision) -> Result<Box<dyn Watch>, StoreError> {
        self.now().watch(prefix, from).await
    }
}

/// A process; it is killed when this is dropped.
pub(super) struct Process(Tasks);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The machines of a run.
pub(super) struct Site {
    world: Arc<World>,
    pub(super) etcd: Arc<Etcd>,
    pub(super) loopback: Loopback,
    objects: Arc<InMemory>,
    disks: Vec<MemoryDisk>,
    bookies: Vec<Option<(Bookie, Process)>>,
}

impl Site {
    pub(super) fn new(world: &Arc<World>, bookies: usize) -> Self {
        Self {
            world: Arc::clone(world),
            etcd: Arc::new(Etcd(Mutex::new(MemoryStore::new()))),
            loopback: Loopback::new(),
            objects: Arc::new(InMemory::new()),
            disks: (0..bookies).map(|_| MemoryDisk::new(64 << 20, world.random.fork())).collect(),
            bookies: (0..bookies).map(|_| None).collect(),
        }
    }

    pub(super) fn store(&self) -> SharedStore {
        self.etcd.clone()
    }

    pub(super) fn cold(&self) -> ColdStorage {
        ColdStorage::over_parts(Arc::clone(&self.objects), "", "test", ColdStorageConfig::default())
    }

    /// Damages the objects of a ledger that was uploaded and is still on bookies. False if there is none.
    pub(super) async fn damage_upload(&self) -> bool {
        let found = self.etcd.get(&keys::segment_list(SEGMENT)).await.expect("it works").1;
        let mut rows = List::decode(&found.expect("the segment exists").value).expect("whole").data;
        rows.retain(|row| row.stage() == Some(Stage::Uploaded));
        let Some(row) = rows.last() else { return false };
        let uuid = u128::from_be_bytes(row.offload.as_ref().expect("uploaded").uuid);
        let mut objects: Vec<_> = self.objects.list(None).try_collect().await.expect("it works");
        objects.retain(|object| object.location.as_ref().contains(&format!("{uuid:032x}")));
        for object in objects {
            let read = self.objects.get(&object.location).await.expect("it is there");
            let mut bytes = read.bytes().await.expect("it works").to_vec();
            bytes[100..108].fill(0xa5);
            self.objects.put(&object.location, bytes.into()).await.expect("it works");
        }
        true
    }

    /// Starts a process as the roles do: it binds itself to the store's generation, checks the store, and counts its changes.
    async fn process(&self) -> Result<(Process, SharedStore, Cluster), String> {
        let (store, now) = (self.store(), self.world.clock.now());
        let cluster = ensure_cluster(&store, &self.world.random, now, BUNDLES).await;
        let cluster = cluster.map_err(|error| error.to_string())?;
        let bound = Arc::new(BoundStore::new(store, &cluster));
        bound.check().await.map_err(|error| error.to_string())?;
        let (tasks, counting) = (Tasks::new("process"), Arc::clone(&bound));
        tasks.spawn("change counter", async move { counting.count_changes().await });
        Ok((Process(tasks), bound, cluster))
    }

    pub(super) async fn start_bookie(&mut self, number: usize) -> Result<(), String> {
        self.kill_bookie(number);
        let (process, store, _) = self.process().await?;
        let config = BookieConfig {
            id: format!("bookie-{number}"),
            journal_file_bytes: 256 << 10,
            gc_interval: Duration::from_secs(2 + self.world.random.below(10)),
            ..BookieConfig::default()
        };
        let started = Bookie::start(BookieParts {
            disk: Arc::new(self.disks[number].clone()),
            journal_io: Io::inline(),
            read_io: Io::inline(),
            maintenance_io: Io::inline(),
            store,
            clock: self.world.shared_clock(),
            random: self.world.random.fork(),
            config,
            metrics: BookieMetrics::default(),
            crash_points: CrashPoints::default(),
        });
        let bookie = started.await.map_err(|error| error.to_string())?;
        self.loopback.attach(bookie.incarnation(), Arc::new(bookie.clone()));
        self.bookies[number] = Some((bookie, process));
        Ok(())
    }

    pub(super) fn kill_bookie(&mut self, number: usize) {
        if let Some((bookie, _process)) = self.bookies[number].take() {
            self.loopback.detach(bookie.incarnation());
            bookie.kill();
        }
    }

    /// Kills a young bookie and flips a bit in an early group of its journal: it starts in limbo (D8). False if it has stored too little.
    pub(super) fn damage_bookie(&mut self, number: usize) -> bool {
        self.kill_bookie(number);
        let disk = &self.disks[number];
        let mut journals = disk.list().expect("a disk in memory works");
        journals.retain(|name| name.starts_with("journal-"));
        let newest = journals.iter().max().expect("a journal");
        disk.flip_bit(newest, (2 * 4096 + 70) * 8).is_ok()
    }

    /// Starts a broker, which takes the segment over.
    pub(super) async fn start_owner(&self) -> Result<(ManagedLedger, Process), String> {
        let (process, store, cluster) = self.process().await?;
        let key = keys::owner(Bundle(0));
        let claimed = store.txn(Txn::new().then(Op::put(key.clone(), "everyone"))).await;
        claimed.map_err(|error| error.to_string())?;
        let claim = store.get(&key).await.map_err(|error| error.to_string())?.1;
        let claim = Claim { key, create_revision: claim.expect("just made").create_revision };
        let client = LedgerClient::new(LedgerClientParts {
            store: store.clone(),
            bookies: Arc::new(self.loopback.clone()),
            clock: self.world.shared_clock(),
            random: self.world.random.fork(),
            tasks: process.0.clone(),
            config: LedgerClientConfig::default(),
            metrics: ClientMetrics::default(),
            lease_status: LeaseStatus::always(),
        });
        let config = ManagedLedgerConfig {
            generation: cluster.generation,
            roll_bytes: 600,
            cache_bytes: 0,
            ..ManagedLedgerConfig::default()
        };
        let ledgers = ManagedLedgers::new(ManagedLedgersParts {
            client,
            store,
            clock: self.world.shared_clock(),
            random: self.world.random.fork(),
            tasks: process.0.clone(),
            config,
            metrics: ManagedLedgerMetrics::default(),
            cold: Some(self.cold()),
        });
        ledgers.feature_level().store(cluster.feature_level, Ordering::Relaxed);
        let loaded = ledgers.load(SEGMENT, claim, Origin::default()).await;
        Ok((loaded.map_err(|error| error.to_string())?, process))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        (0..self.bookies.len()).for_each(|number| self.kill_bookie(number));
    }
}
