//! Ledgers with references are offloaded together, and their staging objects are read once (DL7).

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use geminga_metadata::{MetadataStore, Txn, keys};
use geminga_proto::{
    Feature,
    ids::{LedgerId, Offset, SegmentId, TopicId},
};
use geminga_runtime::watch;
use object_store::memory::InMemory;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{
    fake_staging::FakeStaging,
    harness::*,
    offload::{Cold, all_steps},
};
use crate::{
    ColdStorage, ColdStorageConfig, ManagedLedger, ManagedLedgers, Origin, PublishBatch,
    TierPolicy,
    cold::store::faulty::FaultyObjects,
    list::{List, Listed, Stage},
    offload::pass::join,
    resources::passes::WantedPayloads,
    staging::{ObjectId, Purpose, Reference, ResolveError, SharedStaging, Staging},
};

const SEGMENTS: u32 = 4;
/// Each segment has one batch in each staging object.
const OBJECTS: u64 = 150;
const BATCH_BYTES: usize = 8 << 10;

/// Presents the fake's payloads as parts of shared objects, and counts the calls that read each.
#[derive(Debug)]
struct SharedObjects {
    fake: Arc<FakeStaging>,
    /// The object that takes payloads.
    open: Mutex<u64>,
    reads: Mutex<BTreeMap<u64, u32>>,
    /// Every call of `resolve` uses up a permit.
    calls: Semaphore,
    is_blocked: watch::Sender<bool>,
}

impl Staging for SharedObjects {
    fn stage(&self, segment: SegmentId, payload: Bytes) -> BoxFuture<'static, Option<Reference>> {
        let time_ms = *self.open.lock();
        let shared = move |own: Reference| Reference {
            object: ObjectId { time_ms, nonce: 0, ..own.object },
            object_bytes: u32::MAX,
            offset: own.object.nonce as u32,
            ..own
        };
        self.fake.stage(segment, payload).map(move |own| own.map(shared)).boxed()
    }

    fn find(&self, _: TopicId, _: &[u8]) -> Option<Reference> {
        None
    }

    fn resolve<'a>(
        &'a self,
        references: &'a [Reference],
        purpose: Purpose<'a>,
    ) -> BoxFuture<'a, Result<Vec<Bytes>, ResolveError>> {
        async move {
            self.is_blocked.send_replace(self.calls.available_permits() == 0);
            self.calls.acquire().await.expect("never closed").forget();
            let mut objects: Vec<u64> = references.iter().map(|it| it.object.time_ms).collect();
            objects.sort_unstable();
            objects.dedup();
            for object in objects {
                *self.reads.lock().entry(object).or_default() += 1;
            }
            let own = |shared: &Reference| Reference {
                object: ObjectId { time_ms: 0, nonce: shared.offset.into(), ..shared.object },
                ..*shared
            };
            self.fake.resolve(&references.iter().map(own).collect::<Vec<_>>(), purpose).await
        }
        .boxed()
    }

    fn pin(&self, ledger: LedgerId) -> BoxFuture<'static, Option<u64>> {
        self.fake.pin(ledger)
    }

    fn oldest_accepted(&self) -> u64 {
        self.fake.oldest_accepted()
    }

    fn count_fallback(&self, bytes: u64) {
        self.fake.count_fallback(bytes);
    }
}

impl SharedObjects {
    fn allow_calls(&self, calls: usize) {
        self.calls.forget_permits(usize::MAX);
        self.calls.add_permits(calls);
    }

    async fn until_blocked(&self) {
        self.is_blocked.subscribe().wait_for(|is_blocked| *is_blocked).await.expect("it exists");
    }

    /// The most calls that have read one object.
    fn reads_max(&self) -> u32 {
        self.reads.lock().values().copied().max().unwrap_or(0)
    }
}

const ANY_CALLS: usize = 1 << 20;

/// A broker whose segments each have one open ledger with references.
struct Broker {
    world: World,
    cold: Cold,
    staging: Arc<SharedObjects>,
    node: Node,
    logs: Vec<ManagedLedger>,
}

fn segment(segment: u32) -> SegmentId {
    SegmentId { segment, ..SEGMENT }
}

/// Bytes that do not compress. Every tenth payload is so small that it stays in its entry.
fn payload(segment: u32, batch: u64) -> Bytes {
    let mut state = (batch << 8) + u64::from(segment);
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    let is_small = batch % 10 == u64::from(segment);
    (0..if is_small { 20 } else { BATCH_BYTES }).map(|_| next()).collect()
}

async fn start(
    world: &World,
    staging: &Arc<SharedObjects>,
    offload_bytes: u64,
) -> (Node, Vec<ManagedLedger>) {
    let node = world.node_with(|config| config.offload_bytes = offload_bytes);
    node.ledgers.set_staging(staging.clone());
    let level = Feature::Diskless.level();
    node.ledgers.feature_level().store(level, Ordering::Relaxed);
    let mut logs = Vec::new();
    for number in 0..SEGMENTS {
        let load = node.ledgers.load(segment(number), world.claim.clone(), Origin::default());
        logs.push(load.await.expect("loads"));
    }
    (node, logs)
}

impl Broker {
    async fn new() -> Self {
        Self::with_budget(160 << 20).await
    }

    async fn with_budget(offload_bytes: u64) -> Self {
        let (mut world, memory) = (World::new().await, Arc::new(InMemory::new()));
        let faulty = FaultyObjects::new(memory.clone());
        let config = ColdStorageConfig { part_bytes: 1 << 20, ..ColdStorageConfig::default() };
        let storage = ColdStorage::over_parts(Arc::new(faulty.clone()), "", "test", config);
        world.cold = Some(storage.clone());
        for number in 1..SEGMENTS {
            let txn = Txn::new().then(ManagedLedgers::initial_list(segment(number)));
            world.store.txn(txn).await.expect("the store answers");
        }
        let staging = Arc::new(SharedObjects {
            fake: FakeStaging::new(),
            open: Mutex::default(),
            reads: Mutex::default(),
            calls: Semaphore::new(ANY_CALLS),
            is_blocked: watch::Sender::new(false),
        });
        let (node, logs) = start(&world, &staging, offload_bytes).await;
        let mut producers = Vec::new();
        for log in &logs {
            log.set_policy(TierPolicy { diskless: true, ..TierPolicy::default() });
            producers.push(Producer::named(log, "p", 1).await);
        }
        for batch in 0..OBJECTS {
            *staging.open.lock() = batch;
            for (number, (log, producer)) in (0..).zip(logs.iter().zip(&producers)) {
                let payload = payload(number, batch);
                let (uncompressed_size, numbered) =
                    (payload.len() as u32, producer.batch(batch, batch + 1, batch + 1));
                let stored = log.publish(PublishBatch { payload, uncompressed_size, ..numbered });
                stored.await.expect("stored");
            }
        }
        Self { world, cold: Cold { memory, faulty, storage }, staging, node, logs }
    }

    /// The segment's ledger with references.
    async fn row(&self, number: u32) -> Listed {
        let key = keys::segment_list(segment(number));
        let (_, found) = self.world.store.get(&key).await.expect("the store answers");
        List::decode(&found.expect("it exists").value).expect("a list").data[0].clone()
    }

    async fn until(&self, stage: Stage, segments: impl IntoIterator<Item = u32>) {
        for number in segments {
            let reached = async {
                while self.row(number).await.stage() < Some(stage) {
                    pass(1.0).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(1_000), reached).await.expect("it is reached");
        }
    }

    /// Every ledger leaves the bookies, and a new owner reads all payloads without the staging objects.
    async fn check_consolidated(&self) {
        self.until(Stage::LedgerDeleted, 0..SEGMENTS).await;
        self.staging.fake.with(|it| it.objects.clear());
        self.node.kill();
        let (_node, logs) = start(&self.world, &self.staging, 160 << 20).await;
        for (number, log) in (0..).zip(logs) {
            let mut next = 0;
            while next < OBJECTS {
                for batch in log.read(Offset(next), 1 << 20, 1_000).await.expect("readable") {
                    assert_eq!((batch.base_offset, &batch.header.staged), (Offset(next), &None));
                    assert!(batch.payload == payload(number, next), "batch {next} of {number}");
                    next += 1;
                }
            }
            let steps = all_steps(log.verify_tier().expect("begun")).await;
            assert!(!steps.is_empty() && steps.iter().all(|step| step.problem.is_empty()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_ledgers_of_a_broker_read_each_staging_object_once_and_write_no_parts() {
    let broker = Broker::new().await;
    broker.until(Stage::Uploaded, 0..SEGMENTS).await;
    assert_eq!(broker.staging.reads.lock().len() as u64, OBJECTS);
    assert_eq!(broker.staging.reads_max(), 1);
    let objects = broker.row(0).await.offload.expect("uploaded").objects;
    assert!(objects.len() == 2 && objects.iter().all(|object| object.bytes <= 1 << 20));
    broker.check_consolidated().await;
    assert_eq!(broker.node.metrics.upload_failures.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_budget_for_half_of_the_ledgers_makes_two_passes() {
    let broker = Broker::with_budget(5 << 20).await;
    broker.until(Stage::Uploaded, 0..SEGMENTS).await;
    assert_eq!(broker.staging.reads_max(), 2);
    broker.check_consolidated().await;
}

#[tokio::test(start_paused = true)]
async fn a_missing_staging_object_fails_only_its_ledger_which_stays_on_bookies() {
    let broker = Broker::new().await;
    let lost = payload(1, 75);
    let object = broker.staging.fake.find(SEGMENT.topic, &lost).expect("staged").object;
    broker.staging.fake.with(|it| it.objects.remove(&object));
    broker.until(Stage::LedgerDeleted, [0, 2, 3]).await;
    assert_eq!(broker.row(1).await.stage(), Some(Stage::Uploading));
    let error = broker.logs[1].tier_status().last_error;
    assert!(error.contains("a staging object is missing"), "{error}");
    assert!(broker.node.metrics.object_damage.get() > 0);
    broker.staging.fake.with(|it| it.objects.insert(object, lost));
    broker.check_consolidated().await;
}

#[tokio::test(start_paused = true)]
async fn a_store_that_fails_in_the_middle_of_a_pass_only_delays_it() {
    let broker = Broker::new().await;
    broker.staging.allow_calls(3);
    broker.staging.until_blocked().await;
    broker.staging.fake.with(|it| it.is_down = true);
    broker.cold.faulty.set_down(true);
    broker.staging.allow_calls(ANY_CALLS);
    pass(200.0).await;
    for number in 0..SEGMENTS {
        assert_eq!(broker.row(number).await.stage(), Some(Stage::Uploading));
    }
    assert!(broker.node.metrics.upload_failures.get() >= u64::from(SEGMENTS));
    broker.staging.fake.with(|it| it.is_down = false);
    broker.cold.faulty.set_down(false);
    broker.check_consolidated().await;
}

#[tokio::test(start_paused = true)]
async fn after_a_takeover_in_the_middle_of_a_pass_an_owner_without_a_policy_consolidates() {
    let mut broker = Broker::new().await;
    broker.staging.allow_calls(3);
    broker.staging.until_blocked().await;
    let (node, logs) = start(&broker.world, &broker.staging, 160 << 20).await;
    let old =
        (std::mem::replace(&mut broker.node, node), std::mem::replace(&mut broker.logs, logs));
    broker.staging.allow_calls(ANY_CALLS);
    broker.check_consolidated().await;
    assert_eq!(old.0.metrics.uploads.get(), 0, "the old owner lists nothing");
    assert_eq!(old.0.ledgers.0.offload_bytes.in_use(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_object_is_abandoned_only_if_the_staging_objects_can_replace_it() {
    let broker = Broker::new().await;
    broker.until(Stage::Uploaded, [0]).await;
    let row = broker.row(0).await;
    broker.cold.damage(&row, 0).await;
    // The damage is in another block than this payload.
    let lost = payload(0, OBJECTS - 1);
    let object = broker.staging.fake.find(SEGMENT.topic, &lost).expect("staged").object;
    broker.staging.fake.with(|it| it.objects.remove(&object));
    pass(200.0).await;
    assert_eq!(broker.row(0).await.offload, row.offload, "both copies stay");
    broker.staging.fake.with(|it| it.objects.insert(object, lost));
    broker.check_consolidated().await;
}

#[tokio::test(start_paused = true)]
async fn a_pass_goes_on_without_a_member_that_is_slow_or_cancelled() {
    let node = World::new().await.node();
    let staging: SharedStaging = FakeStaging::new();
    let reference = staging.stage(SEGMENT, payload(0, 1)).await.expect("staged");
    let member = async |number| join(&node.ledgers.0, &staging, segment(number), 1).await;
    let (slow, cancelled, fast) = tokio::join!(member(0), member(1), member(2));
    drop(cancelled);
    let wanted = WantedPayloads { references: vec![reference], is_last: true };
    let answer = fast.expect("admitted").1.resolve(wanted.clone()).await;
    assert_eq!(answer, Some(vec![(0, payload(0, 1))]));
    assert_eq!(slow.expect("admitted").1.resolve(wanted).await, None, "it reads for itself");
}
