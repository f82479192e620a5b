use std::sync::Arc;

use geminga_runtime::{clock::Timestamp, random::Random};

use super::*;
use crate::{MemoryStore, ensure_cluster};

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
    assert_eq!(store.get(&keys::counter("x")).await.expect("read").1.expect("there").value, "next");
}

#[tokio::test(start_paused = true)]
async fn an_empty_store_behind_a_known_one_is_a_store_that_is_away() {
    let (store, empty) = (MemoryStore::new(), MemoryStore::new());
    let cluster = made(&store).await;
    let bound = BoundStore::new(Arc::new(store), &cluster);
    let (revision, _) = bound.get(&keys::cluster()).await.expect("read");
    let behind = BoundStore { inner: Arc::new(empty), ..bound };
    assert!(behind.highest() == revision.0 && revision.0 > 0);
    let reported = behind.get(&keys::cluster()).await;
    assert!(
        matches!(reported, Err(StoreError::Unavailable(why)) if why.contains("geminga restore"))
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

/// A store whose content a test replaces under its users, as an operator replaces etcd's data.
#[derive(Debug)]
struct Replaceable {
    now: Mutex<MemoryStore>,
    /// Reads of several keys are answered from here, as by an etcd member that lags.
    stale: Mutex<Option<MemoryStore>>,
}

impl Replaceable {
    fn now(&self) -> MemoryStore {
        self.now.lock().clone()
    }
}

#[async_trait]
impl MetadataStore for Replaceable {
    async fn get(&self, key: &Key) -> Result<(Revision, Option<KeyValue>), StoreError> {
        self.now().get(key).await
    }

    async fn get_many(
        &self,
        keys: &[Key],
    ) -> Result<(Revision, Vec<Option<KeyValue>>), StoreError> {
        let stale = self.stale.lock().clone();
        stale.unwrap_or_else(|| self.now()).get_many(keys).await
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

struct World {
    etcd: Arc<Replaceable>,
    cluster: Cluster,
    tasks: geminga_runtime::tasks::Tasks,
}

impl World {
    async fn new() -> Self {
        let store = MemoryStore::new();
        let cluster = made(&store).await;
        store.txn(Txn::new().then(Op::put(keys::available("b"), "up"))).await.expect("put");
        let etcd = Arc::new(Replaceable { now: Mutex::new(store), stale: Mutex::new(None) });
        Self { etcd, cluster, tasks: geminga_runtime::tasks::Tasks::new("test") }
    }

    /// A node that has just started.
    async fn member(&self) -> Result<Arc<BoundStore>, StoreError> {
        let bound = Arc::new(BoundStore::new(self.etcd.clone(), &self.cluster));
        bound.check().await?;
        let counting = Arc::clone(&bound);
        self.tasks.spawn("change counter", async move { counting.count_changes().await });
        Ok(bound)
    }

    /// A copy in which every key has its revision, and the store a higher one than it will ever reach: `--bump-revision`.
    async fn snapshot(&self) -> MemoryStore {
        let all = RangeRequest { prefix: keys::all(), after: None, limit: 0, at: None };
        let mut items = self.etcd.range(all).await.expect("read").items;
        items.sort_by_key(|item| item.mod_revision);
        let copy = MemoryStore::new();
        let other = || Txn::new().then(Op::put(keys::counter("neighbour"), "x"));
        for same in items.chunk_by(|a, b| a.mod_revision == b.mod_revision) {
            while copy.revision().0 + 1 < same[0].mod_revision.0 {
                copy.txn(other()).await.expect("put");
            }
            let puts = same.iter().map(|item| Op::put(item.key.clone(), item.value.clone()));
            copy.txn(puts.fold(Txn::new(), Txn::then)).await.expect("put");
        }
        for _ in 0..1_000 {
            copy.txn(other()).await.expect("put");
        }
        copy
    }

    async fn count(&self) -> Option<u64> {
        let found = self.etcd.get(&self.cluster.changes_key()).await.expect("read").1;
        ChangeCounter::value(found.as_ref())
    }
}

/// Changes a key by compare-and-swap.
async fn change(store: &BoundStore, name: &str) -> Result<(), StoreError> {
    let next = crate::keys::counter(name);
    let condition = match store.get(&next).await?.1 {
        Some(found) => Compare::ModRevision(next.clone(), found.mod_revision),
        None => Compare::Absent(next.clone()),
    };
    store.txn(Txn::new().when(condition).then(Op::put(next, "changed"))).await.map(drop)
}

fn is_rolled_back<T>(answer: &Result<T, StoreError>) -> bool {
    matches!(answer, Err(StoreError::Unavailable(why)) if why == ROLLED_BACK)
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_with_a_higher_revision_is_refused_by_every_member_until_a_restore() {
    let mut world = World::new().await;
    let member = world.member().await.expect("started");
    change(&member, "list").await.expect("changed");
    sleep(2 * COUNT_EVERY).await;
    let snapshot = world.snapshot().await;
    change(&member, "list").await.expect("changed");
    sleep(2 * COUNT_EVERY).await;
    let current = std::mem::replace(&mut *world.etcd.now.lock(), snapshot.clone());

    assert!(is_rolled_back(&change(&member, "new").await));
    assert_eq!(snapshot.get(&keys::counter("new")).await.expect("read").1, None);
    assert!(is_rolled_back(&member.get(&keys::cluster()).await));
    assert!(is_rolled_back(&world.member().await), "also by one that remembers nothing");

    *world.etcd.now.lock() = current;
    world.member().await.expect("the mark stays with the snapshot");
    *world.etcd.now.lock() = snapshot.clone();
    let found = snapshot.get(&keys::cluster()).await.expect("read").1;
    world.cluster = Cluster { generation: 1, restore: [9; 16], ..world.cluster };
    snapshot.txn(world.cluster.replace(found.as_ref())).await.expect("restored");
    change(&world.member().await.expect("started"), "new").await.expect("changed");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_only_renews_its_lease_detects_a_rollback() {
    let world = World::new().await;
    let (writer, idle) = (world.member().await.expect("up"), world.member().await.expect("up"));
    let (lease, snapshot) =
        (idle.grant_lease(SAY_EVERY).await.expect("ok"), world.snapshot().await);
    change(&writer, "list").await.expect("changed");
    sleep(2 * COUNT_EVERY).await;
    idle.keep_alive(lease).await.expect("renewed");
    *world.etcd.now.lock() = snapshot;
    assert!(is_rolled_back(&idle.keep_alive(lease).await));
    assert_eq!(world.count().await, None, "it is marked");
}

#[tokio::test(start_paused = true)]
async fn a_member_detects_the_loss_of_its_own_change_that_was_not_counted_yet() {
    let world = World::new().await;
    let member = world.member().await.expect("started");
    change(&member, "list").await.expect("changed");
    sleep(COUNT_EVERY / 2).await;
    let (snapshot, count) = (world.snapshot().await, world.count().await);
    change(&member, "list").await.expect("changed");
    assert_eq!(world.count().await, count);
    *world.etcd.now.lock() = snapshot;
    sleep(COUNT_OVERDUE).await;
    assert!(is_rolled_back(&change(&member, "list").await));
}

#[tokio::test(start_paused = true)]
async fn a_stale_read_never_marks_a_sound_store() {
    let world = World::new().await;
    let member = world.member().await.expect("started");
    for _ in 0..2 {
        let stale = world.snapshot().await;
        change(&member, "list").await.expect("changed");
        sleep(2 * COUNT_EVERY).await;
        *world.etcd.stale.lock() = Some(stale);
        let checked = member.check().await;
        assert!(checked.is_err() && !is_rolled_back(&checked), "{checked:?}");
        *world.etcd.stale.lock() = None;
        member.check().await.expect("it is sound");
    }
    assert_eq!(world.count().await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn the_counter_costs_one_write_a_second_in_a_busy_cluster_and_none_in_an_idle_one() {
    let world = World::new().await;
    let mut members = Vec::new();
    for _ in 0..20 {
        members.push(world.member().await.expect("started"));
    }
    for (turn, member) in members.iter().cycle().take(1_000).enumerate() {
        change(member, &(turn % 20).to_string()).await.expect("changed");
        sleep(COUNT_EVERY / 100).await;
    }
    sleep(3 * COUNT_EVERY).await;
    let count = world.count().await.expect("not marked");
    assert!((5..=12).contains(&count), "{count} in 10 s");
    assert!(members.iter().all(|member| member.seen.lock().uncounted.is_none()));
    let mark = Op::put(keys::journal_mark(geminga_proto::ids::Incarnation(1)), "periodic");
    members[0].txn(Txn::new().then(mark)).await.expect("put");
    sleep(SAY_EVERY).await;
    assert_eq!(world.count().await, Some(count));
}

#[tokio::test(start_paused = true)]
async fn the_counter_stands_still_while_no_bookie_has_accepted_the_store() {
    let world = World::new().await;
    let bookie = keys::available("b");
    world.etcd.txn(Txn::new().then(Op::Delete(bookie.clone()))).await.expect("deleted");
    let member = world.member().await.expect("started");
    for _ in 0..5 {
        change(&member, "list").await.expect("changed");
        sleep(2 * COUNT_EVERY).await;
    }
    assert_eq!(world.count().await, Some(0));
    world.etcd.txn(Txn::new().then(Op::put(bookie, "up"))).await.expect("put");
    sleep(2 * COUNT_EVERY).await;
    assert_eq!(world.count().await, Some(1));
}
