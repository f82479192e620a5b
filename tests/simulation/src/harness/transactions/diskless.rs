//! The layer "diskless": a topic's payloads go to staging objects, while its policy flips and both stores and the brokers fail.
//!
//! It uses the whole brokers, the network and the faults of the layer "transactions". A generation lasts a few seconds.

mod bucket;
mod clients;
mod store;

use std::{
    sync::{
        Arc, Mutex, MutexGuard, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use geminga_broker::BrokerConfig;
use geminga_managed_ledger::{ColdStorage, ColdStorageConfig, ManagedLedgerConfig};
use geminga_metadata::{
    Backup, FaultPlan, Key, KeyValue, RangeRequest, SharedStore,
    keys::{self, ParsedKey},
};
use geminga_proto::{
    admin::v1::{CreateTopicRequest, admin_client::AdminClient},
    storage::v1::{LedgerMetadata, ledger_metadata::State},
};
use geminga_runtime::tasks::Tasks;
use prost::Message;
use tokio::time::sleep;

use self::bucket::{Bucket, BucketFaults};
use super::{
    AfterChurn, CHURN_MS, LATE_MS_MAX, Plan, Scene,
    client::{Client, ask},
    events::INPUT,
    full_name, judge, one_of,
    operator::{CALM, disturb_broker, insist, new_operator, stop},
    play_with,
};
use crate::harness::{
    checks::diskless::{DisklessChecks, Snapshot, StagedIn},
    coverage::Seen,
    history::History,
    world::World,
};

const SEGMENTS: u32 = 2;
const LEDGER_AGE: Duration = Duration::from_secs(8);
/// The pause between two checks of the stores; shorter than a generation.
const CHECK_EVERY: Duration = Duration::from_millis(400);
/// The time in which a healed cluster without clients deletes all staging objects.
const EMPTY_WITHIN_MS: u64 = 400_000;

/// A defect that the stores imitate, so that it needs no other build of the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// A reference is stored and acknowledged before its upload is done (DL1).
    EarlyReceipt,
    /// A pin commits whatever the lower bound has become (DL3).
    NoComparison,
    /// An owner takes references that are older than its ledger's pin (DL2).
    OldReferences,
}

/// A short script without random faults that exposes a mutant, if that is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Trial {
    pub(crate) mutant: Mutant,
    pub(crate) is_on: bool,
}

/// The stores of a cluster with diskless topics, and their faults.
#[derive(Debug)]
pub(super) struct Stores {
    bucket: Arc<Bucket>,
    history: History,
    ether: Tasks,
    generation_interval: Duration,
    has_cache: bool,
    mutant: Option<Mutant>,
    delays_pins: AtomicBool,
    /// Brokers learn of a new generation only when they pin a ledger.
    freezes_generations: AtomicBool,
}

impl Stores {
    pub(super) fn cold(&self) -> ColdStorage {
        ColdStorage::over(self.bucket.clone(), "", bucket::ROOT, ColdStorageConfig::default())
    }

    pub(super) fn metadata(self: &Arc<Self>, inner: SharedStore) -> SharedStore {
        Arc::new(store::Delayed { inner, stores: Arc::clone(self), first_state: OnceLock::new() })
    }

    pub(super) fn configure(&self, broker: &mut BrokerConfig, storage: &mut ManagedLedgerConfig) {
        broker.diskless.generation_interval = self.generation_interval;
        broker.diskless.linger = Duration::from_millis(50);
        broker.diskless.ledger_age = LEDGER_AGE;
        if !self.has_cache {
            broker.diskless.cache_bytes = 4 << 10;
        }
        // A segment with references must be loaded without a client.
        broker.unasked_interval = Duration::from_secs(20);
        storage.staged_ledger_age = LEDGER_AGE;
        storage.staged_delete_lag = 4 * self.generation_interval;
        storage.offload_retry = Duration::from_secs(5);
    }
}

/// The state that the clients of this layer share.
struct Run {
    stores: Arc<Stores>,
    checks: Mutex<DisklessChecks>,
    last_message: AtomicU64,
}

impl Run {
    fn checks(&self) -> MutexGuard<'_, DisklessChecks> {
        self.checks.lock().expect("no panic in here")
    }

    /// Judges the stores as they are now, and returns the number of staging objects.
    async fn check_stores(&self, scene: &Scene) -> usize {
        let mut now = Snapshot::default();
        let number =
            |found: &KeyValue, at: usize| u64::from_be_bytes(found.value.as_chunks().0[at]);
        for found in read_all(scene, Key("staging/".into())).await {
            match keys::parse(&found.key) {
                Some(ParsedKey::StagingPin(ledger)) => {
                    now.pins.extend([(ledger.0, number(&found, 0))])
                }
                _ => now.lower_bound = number(&found, 1),
            }
        }
        for found in read_all(scene, keys::ledgers()).await {
            let Some(ParsedKey::Ledger(ledger)) = keys::parse(&found.key) else { continue };
            let metadata = LedgerMetadata::decode(found.value).expect("a ledger's metadata");
            if matches!(metadata.state, Some(State::Deleted(_))) {
                now.deleted_ledgers.insert(ledger.0);
                continue;
            }
            let mut entries = scene.cluster.entries(ledger);
            // A bookie may hold entries beyond the end that a recovery has chosen.
            if let Some(State::Closed(closed)) = &metadata.state {
                entries.retain(|entry| entry.id.0 as i64 <= closed.last);
            }
            let objects =
                entries.iter().filter_map(|entry| StagedIn::of(&entry.payload.to_bytes()));
            now.references.extend(objects.map(|object| (ledger.0, object)));
        }
        now.objects = self.stores.bucket.staging_objects().await;
        scene.history.saw_if(!now.references.is_empty(), Seen::StagingReferenced);
        let verdict = self.checks().observe(&now);
        judge(scene, verdict);
        now.objects.len()
    }

    /// Waits without a client's call until no staging object is left.
    async fn expect_empty_bucket(&self, operator: &Client) {
        let scene = &operator.scene;
        let until_ms = scene.now_ms() + EMPTY_WITHIN_MS;
        while self.check_stores(scene).await > 0 && scene.history.violation().is_none() {
            if scene.now_ms() > until_ms {
                let left = self.stores.bucket.staging_objects().await;
                scene.history.fail("leftover", format!("staging objects stay: {left:?}"));
            }
            operator.pause(2_000).await;
        }
    }
}

async fn read_all(scene: &Scene, prefix: Key) -> Vec<KeyValue> {
    let request = RangeRequest { prefix, after: None, limit: 100_000, at: None };
    scene.cluster.store().range(request).await.expect("the store works").items
}

pub(crate) async fn run(world: &Arc<World>, trial: Option<Trial>) {
    let random = world.random.fork();
    let plan = match trial {
        Some(_) => Plan { brokers: 1, roll_bytes: 3_000, ..Plan::for_races(&random) },
        None => Plan { roll_bytes: one_of(&random, &[3_000, 1 << 20]), ..Plan::draw(&random) },
    };
    let interval_s = if trial.is_some() { 1 } else { one_of(&random, &[1, 3]) };
    let stores = Arc::new(Stores {
        bucket: Bucket::new(world),
        history: world.history.clone(),
        ether: world.ether.clone(),
        generation_interval: Duration::from_secs(interval_s),
        has_cache: random.chance(0.5),
        mutant: trial.filter(|trial| trial.is_on).map(|trial| trial.mutant),
        delays_pins: AtomicBool::new(false),
        freezes_generations: AtomicBool::new(false),
    });
    let (checks, last_message) = Default::default();
    let run = Arc::new(Run { stores: Arc::clone(&stores), checks, last_message });
    let script = async |scene: &Arc<Scene>, clients: &Tasks| {
        // The run ends with its first violation, so that the last events show the cause.
        let violated = async {
            while scene.history.violation().is_none() {
                sleep(CHECK_EVERY).await;
                run.check_stores(scene).await;
            }
        };
        tokio::select! {
            biased;
            () = Box::pin(violated) => {}
            () = Box::pin(operate(scene, &run, clients, trial.is_some())) => {}
        }
    };
    play_with(world, plan, Some(stores), script).await;
}

async fn operate(scene: &Arc<Scene>, run: &Arc<Run>, clients: &Tasks, is_trial: bool) {
    let mut operator = new_operator(scene);
    clients::set_policy(&mut operator, true).await;
    let request = CreateTopicRequest { name: full_name(INPUT), segments: SEGMENTS, partitioner: 0 };
    insist!(operator, AdminClient.create_topic(request.clone()));
    if is_trial {
        Box::pin(expose_mutants(&mut operator, run)).await;
    } else {
        let backup = Box::pin(churn(&mut operator, run, clients.child("churn"))).await;
        Box::pin(restart(&mut operator, run, &backup)).await;
    }
    operator.pause(3 * LATE_MS_MAX).await;
    run.expect_empty_bucket(&operator).await;
    let uploads = run.stores.bucket.uploads();
    let topic = Box::pin(clients::read_topic(&mut operator)).await;
    let verdict = run.checks().check_topic(&topic);
    judge(scene, verdict);
    operator.pause(20_000).await;
    if run.stores.bucket.uploads() > uploads {
        scene.history.fail("leftover", "a cluster without producers uploads staging objects");
    }
}

/// Returns a backup from before or during the churn.
async fn churn(operator: &mut Client, run: &Arc<Run>, clients: Tasks) -> Backup {
    let scene = Arc::clone(&operator.scene);
    let mut backup = scene.cluster.back_up().await;
    scene.cluster.calls.set_weather(scene.plan.weather);
    for slot in 1..=3 {
        clients.spawn("producer", clients::produce(Client::new(&scene, slot), Arc::clone(run)));
    }
    clients.spawn("reader", clients::browse(Client::new(&scene, 4)));
    clients.spawn("policy", clients::flip_policy(Client::new(&scene, 5)));
    clients.spawn("stores", disturb_stores(Client::new(&scene, 6), Arc::clone(&run.stores)));
    while scene.now_ms() < 2 * CHURN_MS {
        operator.pause(2_000 + operator.random.below(6_000)).await;
        Box::pin(disturb_broker(operator)).await;
        if operator.random.chance(0.2) {
            backup = scene.cluster.back_up().await;
        }
    }
    stop(&scene, &clients);
    scene.cluster.calls.set_weather(CALM);
    scene.cluster.set_store_faults(&FaultPlan::default());
    run.stores.bucket.set_faults(BucketFaults::default());
    run.stores.delays_pins.store(false, Ordering::Relaxed);
    run.stores.freezes_generations.store(false, Ordering::Relaxed);
    scene.is_calm.store(true, Ordering::Relaxed);
    backup
}

/// Draws the faults of both stores anew every few generations. Runs until it is dropped.
async fn disturb_stores(client: Client, stores: Arc<Stores>) {
    let (history, random) = (&client.scene.history, &client.random);
    loop {
        client.pause(2_000 + random.below(10_000)).await;
        let is_down = history.saw_if(random.chance(0.15), Seen::StagingStoreDown);
        let each = one_of(random, &[0.0, 0.02, 0.1]);
        stores.bucket.set_faults(BucketFaults { each, is_down, answers_early: false });
        let is_frozen = history.saw_if(random.chance(0.3), Seen::StagingGenerationFrozen);
        stores.freezes_generations.store(is_frozen, Ordering::Relaxed);
        stores.delays_pins.store(random.chance(0.15), Ordering::Relaxed);
        let doubt = one_of(random, &[0.0, 0.0, 0.05]);
        client.scene.cluster.set_store_faults(&FaultPlan {
            unknown_done: doubt,
            unknown_late: doubt,
            late_max: Duration::from_secs(8),
            ..FaultPlan::default()
        });
        history.note(format!("bucket down: {is_down}, faults: {each}; frozen: {is_frozen}"));
    }
}

/// Restarts all brokers if the plan says so, perhaps from a restored store.
async fn restart(operator: &mut Client, run: &Run, backup: &Backup) {
    let scene = Arc::clone(&operator.scene);
    if scene.plan.after_churn == AfterChurn::Nothing {
        return;
    }
    scene.cluster.kill_all();
    run.check_stores(&scene).await;
    if scene.history.saw_if(scene.plan.after_churn == AfterChurn::Restore, Seen::StagingRestored)
        && let Err(what) = Box::pin(scene.cluster.restore(backup)).await
    {
        return scene.history.fail("G5", what);
    }
    Box::pin(scene.cluster.start_all(&scene.plan)).await;
    if operator.random.chance(0.5) {
        clients::send_several(operator, run).await;
    }
}

/// Lets pins arrive generations late, and then publishes at a broker whose generation is below the lower bound.
async fn expose_mutants(operator: &mut Client, run: &Run) {
    let stores = &run.stores;
    let answers_early = stores.mutant == Some(Mutant::EarlyReceipt);
    stores.bucket.set_faults(BucketFaults { answers_early, ..BucketFaults::default() });
    stores.freezes_generations.store(true, Ordering::Relaxed);
    stores.delays_pins.store(true, Ordering::Relaxed);
    stores.bucket.put_unused(1).await;
    clients::send(operator, run).await;
    operator.pause(2 * store::PIN_DELAY.as_millis() as u64).await;
    stores.delays_pins.store(false, Ordering::Relaxed);
    for _ in 0..2 {
        run.expect_empty_bucket(operator).await;
        clients::send_several(operator, run).await;
    }
    if !run.checks().has_seen_references {
        operator.scene.history.fail("stuck", "no payload was staged");
    }
}
