//! The collector and the pins, on stores in memory. Each test runs the rounds itself.

use std::sync::Arc;

use bytes::Bytes;
use geminga_managed_ledger::{
    list::{Chapter, Counts, List, Log, Staged},
    offload::store::{Found, faulty::FaultyObjects},
};
use geminga_metadata::{
    Fault, FaultPlan, FaultyStore, Key, MemoryStore, Op, Revision, Txn, ensure_cluster,
};
use geminga_proto::{
    ids::{LedgerId, generation_base_64},
    storage::v1::{
        Backup, LedgerMetadata,
        ledger_metadata::{Closed, Deleted, Open, State},
    },
};
use geminga_runtime::{clock::Timestamp, random::Random, tasks::Tasks};
use prost::Message;

use super::*;
use crate::{generations::Generations, names};

const LEDGER: LedgerId = LedgerId(7);
const INTERVAL: Duration = Duration::from_secs(100);

struct Setup {
    memory: MemoryStore,
    /// The owner's way to the store.
    faulty: FaultyStore,
    generations: Arc<Generations>,
    collector: Collector,
    cluster: Cluster,
    tasks: Tasks,
}

impl Setup {
    async fn new() -> Self {
        let (memory, tasks, random) =
            (MemoryStore::new(), Tasks::new("test"), Random::from_seed(1));
        let store: SharedStore = Arc::new(memory.clone());
        let cluster = ensure_cluster(&store, &random, Timestamp(1), 4).await.expect("made");
        let faulty = FaultyStore::new(store.clone(), random, FaultPlan::default(), &tasks);
        let generations = Generations::over(Arc::new(faulty.clone()), 0, &tasks);
        let (cold, metrics) = (ColdStorage::in_memory(), DisklessMetrics::default());
        let collector = Collector {
            store,
            cold,
            base: 0,
            interval: INTERVAL,
            metrics,
            is_bucket_unused: true,
            oldest: None,
            old_pin: SharedOldPin::default(),
        };
        Self { memory, faulty, generations, collector, cluster, tasks }
    }

    async fn put(&self, key: Key, value: Vec<u8>) -> Revision {
        self.collector.store.txn(Txn::new().then(Op::put(key, value))).await.expect("put");
        self.memory.revision()
    }

    async fn set_ledger(&self, ledger: LedgerId, state: State) -> Revision {
        let metadata = LedgerMetadata { state: Some(state), ..LedgerMetadata::default() };
        self.put(keys::ledger(ledger), metadata.encode_to_vec()).await
    }

    async fn open_and_pin(&self, ledger: LedgerId) -> u64 {
        self.set_ledger(ledger, State::Open(Open {})).await;
        self.generations.pin(ledger).await.expect("pinned")
    }

    async fn delete(&self, ledger: LedgerId) -> Revision {
        self.set_ledger(ledger, State::Deleted(Deleted::default())).await
    }

    async fn back_up(&self, Revision(revision): Revision, name: &str) {
        let backup = Backup { format: 1, revision, name: name.to_owned(), ..Backup::default() };
        self.put(keys::backup(), backup.encode_to_vec()).await;
    }

    async fn upload(&self, generation: u64) {
        let name = format!("{}/object", names::folder(generation));
        self.collector.cold.put(&name, Bytes::from_static(b"payload")).await.expect("uploaded");
    }

    /// Runs rounds, and returns the number of staging objects that are left.
    async fn rounds(&mut self, count: usize) -> usize {
        for _ in 0..count {
            Box::pin(self.collector.round()).await.expect("a round");
        }
        let mut objects = 0;
        self.collector.cold.list(names::PREFIX, |_: Found| objects += 1).await.expect("listed");
        objects
    }

    async fn state(&self) -> StagingState {
        let (_, found) = self.collector.store.get(&keys::staging_state()).await.expect("read");
        StagingState::decode(&found.expect("it exists")).expect("valid")
    }

    /// The store's keys stand for a backup.
    async fn restore(&mut self, confirmed: u8) {
        let cluster = Cluster { generation: 1, confirmed, ..self.cluster.clone() };
        self.put(keys::cluster(), cluster.encode()).await;
        let base = generation_base_64(1);
        (self.collector.base, self.collector.is_bucket_unused) = (base, false);
        self.generations = Generations::over(self.collector.store.clone(), base, &self.tasks);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_never_staged_has_no_key_and_lists_nothing() {
    let mut setup = Setup::new().await;
    let before = setup.memory.revision();
    setup.rounds(3).await;
    assert_eq!(setup.memory.revision(), before);
    assert_eq!(setup.collector.metrics.requests("list").get(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_object_stays_while_its_ledger_exists_and_goes_two_rounds_later() {
    let mut setup = Setup::new().await;
    setup.upload(setup.generations.current().await.expect("known")).await;
    let pin = setup.open_and_pin(LEDGER).await;
    assert_eq!(setup.rounds(10).await, 1);
    assert_eq!(setup.generations.pin(LEDGER).await, Some(pin), "a ledger has one pin");
    assert_eq!(setup.collector.metrics.pin_age.get(), 900);
    setup.delete(LEDGER).await;
    assert_eq!(setup.rounds(1).await, 1);
    assert_eq!(setup.rounds(1).await, 0);
    assert_eq!(setup.collector.metrics.pin_age.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn unused_and_late_uploads_are_deleted_and_then_nothing_is_written() {
    let mut setup = Setup::new().await;
    let generation = setup.generations.current().await.expect("known");
    setup.upload(generation).await;
    assert_eq!(setup.rounds(3).await, 0);
    setup.rounds(1).await;
    let idle = setup.memory.revision();
    setup.upload(generation).await;
    assert_eq!(setup.rounds(1).await, 0);
    setup.rounds(5).await;
    assert_eq!(setup.memory.revision(), idle);
}

#[tokio::test(start_paused = true)]
async fn a_pin_ends_only_when_a_backup_has_the_deletion() {
    let mut setup = Setup::new().await;
    setup.upload(setup.open_and_pin(LEDGER).await).await;
    setup.back_up(setup.memory.revision(), "before").await;
    let deleted = setup.delete(LEDGER).await;
    assert_eq!(setup.rounds(5).await, 1);
    setup.back_up(Revision(deleted.0 + 1_000), "").await;
    assert_eq!(setup.rounds(5).await, 1, "a restored record has another store's revision");
    setup.back_up(deleted, "after").await;
    assert_eq!(setup.rounds(2).await, 0);
}

#[tokio::test(start_paused = true)]
async fn the_pin_of_a_ledger_without_references_ends_when_a_backup_has_its_close() {
    for (references, is_indexed) in [(0, false), (0, true), (1, false), (1, true)] {
        let mut setup = Setup::new().await;
        setup.upload(setup.open_and_pin(LEDGER).await).await;
        let mut list = List::empty();
        list.open(Log::Data, LEDGER).expect("listed");
        setup.put(keys::segment_list(CLAIM), list.encode().expect("encoded")).await;
        setup.set_ledger(LEDGER, State::Closed(Closed::default())).await;
        assert_eq!(setup.rounds(5).await, 1, "only a closed row has the totals");

        let staged = Staged { bytes: references * 500, references };
        let counts = Counts { entries: 1, records: 1, bytes: 600, staged, ..Counts::default() };
        list.close(LEDGER, counts);
        if is_indexed {
            list.data[0].id = LedgerId(8);
            list.data[0].chapter = Some(Chapter {
                height: 1,
                ledgers: 1,
                object_only: 0,
                object_bytes: 0,
                bookie_bytes: counts.ledger_length(),
                oldest: counts,
            });
        }
        setup.put(keys::segment_list(CLAIM), list.encode().expect("encoded")).await;
        setup.back_up(Revision(1), "before").await;
        assert_eq!(setup.rounds(5).await, 1);
        setup.back_up(setup.memory.revision(), "after").await;
        assert_eq!(setup.rounds(2).await as u64, references);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pin_survives_an_unknown_outcome_and_needs_its_ledger() {
    let setup = Setup::new().await;
    assert_eq!(setup.generations.pin(LEDGER).await, None);
    setup.generations.current().await.expect("known");
    for (id, fault) in (1..).zip([Fault::UnknownDone, Fault::UnknownLost, Fault::Unavailable]) {
        setup.faulty.inject_below(keys::staging_pins(), fault);
        let pin = setup.open_and_pin(LedgerId(id)).await;
        let key = keys::staging_pin(LedgerId(id));
        let (_, found) = setup.collector.store.get(&key).await.expect("read");
        assert_eq!(pins::decode_pin(&found.expect("stored")).expect("valid"), pin);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pin_that_the_lower_bound_has_overtaken_does_not_commit() {
    let mut setup = Setup::new().await;
    setup.upload(setup.generations.current().await.expect("known")).await;
    setup.set_ledger(LEDGER, State::Open(Open {})).await;
    let store = setup.collector.store.clone();
    let (_, found) = store.get(&keys::staging_state()).await.expect("read");
    let stored = StoredState::read(found.as_ref(), 0).expect("valid");
    assert_eq!(setup.rounds(3).await, 0);
    let late = store.txn(stored.pin(LEDGER, stored.state.oldest_accepted())).await;
    assert!(matches!(late, Ok(TxnOutcome::Conflict { .. })), "{late:?}");
    assert!(setup.open_and_pin(LEDGER).await >= setup.state().await.lower_bound);
}

#[tokio::test(start_paused = true)]
async fn the_last_known_generation_outlasts_an_outage_and_none_is_made_up() {
    let setup = Setup::new().await;
    setup.faulty.set_partitioned(true);
    assert_eq!(setup.generations.current().await, None);
    setup.faulty.set_partitioned(false);
    setup.open_and_pin(LEDGER).await;
    setup.faulty.set_partitioned(true);
    assert_eq!(setup.generations.current().await, Some(setup.state().await.generation));
    assert_eq!(setup.generations.pin(LEDGER).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_pin_on_the_last_of_several_pages_keeps_its_objects() {
    let mut setup = Setup::new().await;
    for id in 1..=300 {
        setup.upload(setup.open_and_pin(LedgerId(id)).await).await;
        if id < 300 {
            setup.delete(LedgerId(id)).await;
        }
    }
    assert_eq!(setup.rounds(5).await, 1);
    let mut pages = scan::Pages::of(&setup.collector.store, keys::staging_pins());
    assert_eq!(pages.next().await.expect("read").map(|page| page.len()), Some(1));
}

#[tokio::test(start_paused = true)]
async fn after_a_restore_old_objects_wait_for_the_confirmation_and_for_ledgers_without_pins() {
    let mut setup = Setup::new().await;
    setup.upload(40).await; // the backup is older than the first use
    setup.set_ledger(LEDGER, State::Open(Open {})).await;
    let mut list = List::empty();
    list.open(Log::Data, LedgerId(6)).expect("listed");
    list.close(LedgerId(6), Counts::default());
    list.open(Log::Data, LEDGER).expect("listed");
    setup.put(keys::segment_list(CLAIM), list.encode().expect("encoded")).await;
    setup.restore(0).await;
    let unconfirmed = setup.memory.revision();
    assert_eq!(setup.rounds(5).await, 1);
    assert_eq!(setup.memory.revision(), unconfirmed);
    setup.restore(1).await;
    assert_eq!(setup.rounds(5).await, 1);
    let base = setup.collector.base;
    assert!(setup.open_and_pin(LedgerId(base + 1)).await >= base);
    setup.delete(LEDGER).await;
    assert_eq!(setup.rounds(2).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_collector_from_before_a_restore_deletes_nothing() {
    let mut setup = Setup::new().await;
    setup.upload(setup.generations.current().await.expect("known")).await;
    let stale = setup.collector.clone();
    setup.restore(1).await;
    setup.collector = stale;
    assert_eq!(setup.rounds(5).await, 1);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_deleted_in_another_object_store_or_beside_a_damaged_pin() {
    for (key, value) in [(Purpose::Tier.key(), "id\nurl\n"), (keys::staging_pin(LEDGER), "x")] {
        let mut setup = Setup::new().await;
        setup.upload(setup.generations.current().await.expect("known")).await;
        setup.put(key, value.into()).await;
        for _ in 0..5 {
            assert!(Box::pin(setup.collector.round()).await.is_err());
        }
        assert_eq!(setup.rounds(0).await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_age_of_a_pin_counts_the_time_of_failed_rounds_and_an_old_pin_is_reported() {
    let mut setup = Setup::new().await;
    setup.open_and_pin(LEDGER).await;
    let (faults, cold) = FaultyObjects::in_memory();
    faults.set_down(true);
    let working = std::mem::replace(&mut setup.collector.cold, cold);
    assert!(setup.collector.round().await.is_err());
    assert_eq!(*setup.collector.old_pin.lock(), None);
    tokio::time::advance(PIN_AGE_WARNING).await;
    assert!(setup.collector.round().await.is_err());
    let age = setup.collector.metrics.pin_age.get();
    assert!(age >= 3_600, "{age}");

    setup.collector.cold = working;
    setup.rounds(1).await;
    assert!(setup.collector.metrics.pin_age.get() >= age, "a round that succeeds keeps the age");
    assert_eq!(setup.collector.old_pin.lock().map(|pin| pin.ledger), Some(LEDGER));
    setup.delete(LEDGER).await;
    setup.rounds(2).await;
    assert_eq!(*setup.collector.old_pin.lock(), None);
}

#[tokio::test(start_paused = true)]
async fn failed_rounds_give_no_age_without_a_pin() {
    let mut setup = Setup::new().await;
    setup.put(keys::staging_state(), vec![1]).await;
    assert!(setup.collector.round().await.is_err());
    assert_eq!(setup.collector.metrics.pin_age.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_failing_store_holds_nothing_in_a_cluster_that_never_staged() {
    let mut setup = Setup::new().await;
    let (faults, cold) = FaultyObjects::in_memory();
    faults.set_down(true);
    (setup.collector.cold, setup.collector.is_bucket_unused) = (cold, false);
    assert!(setup.collector.round().await.is_err());
    assert_eq!(setup.collector.metrics.pin_age.get(), 0);
}
