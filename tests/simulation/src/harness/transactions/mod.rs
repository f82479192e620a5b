//! The layer "transactions": native and Kafka clients use transactions on several whole brokers, and are judged by what they see.
//!
//! ```text
//! churn   clients stall, abort and vanish; calls are lost, late and repeated; brokers die or are fenced; disks and quotas fill up
//! quiet   no client runs, and every transaction must complete. All brokers may restart first, also from a restored store
//! drain   consumers finish the input and the outputs; the operator reads everything again after compaction and offload
//! ```
//! `cluster` has the brokers, and `calls` the network between all processes. Clients take turns as in the layer "applications".

mod amqp;
mod calls;
mod client;
mod cluster;
mod cuts;
pub(crate) mod diskless;
pub(crate) mod events;
mod exchanges;
mod half;
mod kafka;
pub(crate) mod mirrors;
mod operator;
mod partitions;
mod processor;
mod readers;
mod splits;
mod workers;
mod writer;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use geminga_proto::v1::SubscriptionType;
use geminga_runtime::{random::Random, tasks::Tasks};
use tokio::time::{Instant, sleep_until, timeout};

use self::{calls::Weather, cluster::Cluster, events::TxnEvent};
use super::{
    application::TICK_MS,
    checks::Verdict,
    history::{Event, EventNumber, History},
    world::World,
};

const NAMESPACE: &str = "public/default";
/// The network numbers the clients from here on, by their turns.
const CLIENTS_FROM: u64 = 100;
const CHURN_MS: u64 = 45_000;
/// The timeouts that clients choose for their transactions.
const TIMEOUTS_MS: [u64; 3] = [3_000, 12_000, 30_000];
/// The longest delay of a late call or answer.
const LATE_MS_MAX: u64 = 12_000;
/// A limit for ledgers and snapshots that no run reaches.
const LARGE_BYTES: u64 = 1 << 20;
/// The ack timeout of all subscriptions.
const LEASE_MS: u64 = 2_000;
/// The brokers of each of two clusters.
const MIRROR_BROKERS: u64 = 2;
/// A run that takes longer is stuck; virtual time.
const RUN_TIMEOUT: Duration = Duration::from_secs(1_800);

#[derive(Debug)]
struct Plan {
    brokers: u64,
    weather: Weather,
    /// The longest time that a message to a bookie takes.
    bookie_delay_ms_max: u64,
    /// The subscription that native processors share.
    processors: SubscriptionType,
    has_kafka: bool,
    /// The probability that a client stalls for seconds between two steps.
    stalls: f64,
    /// Brokers are killed, stopped and drained.
    restarts: bool,
    /// Brokers lose the metadata store, and keep answering after their segments were taken over.
    isolates: bool,
    fills_disks: bool,
    has_quota: bool,
    compacts: bool,
    offloads: bool,
    after_churn: AfterChurn,
    /// At the end a transaction commits while no broker reaches the metadata store.
    has_outage: bool,
    roll_bytes: u64,
    snapshot_bytes: u64,
    aborts_kept: usize,
    has_cache: bool,
    /// Segments close their ledgers and are unloaded after a few idle seconds.
    idles: bool,
    outcomes_kept_ms: u64,
    consumer_grace_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AfterChurn {
    Nothing,
    Restart,
    Restore,
}

fn one_of<T: Copy>(random: &Random, items: &[T]) -> T {
    items[random.below(items.len() as u64) as usize]
}

fn full_name(topic: events::Topic) -> String {
    format!("{NAMESPACE}/{topic}")
}

impl Plan {
    fn draw(random: &Random) -> Self {
        use AfterChurn::{Nothing, Restart, Restore};
        use SubscriptionType::{Failover, KeyShared, Shared};
        let isolates = random.chance(0.5);
        Self {
            // With only one other broker, no call would be left to misroute.
            brokers: if isolates { 3 } else { 2 + random.below(2) },
            weather: Weather {
                delay_ms_max: one_of(random, &[2, 20, 150]),
                lose: one_of(random, &[0.0, 0.01, 0.04]),
                late: one_of(random, &[0.0, 0.02, 0.06]),
                repeat: one_of(random, &[0.0, 0.3]),
                cancels: false,
            },
            bookie_delay_ms_max: one_of(random, &[1, 10, 80]),
            processors: one_of(random, &[Failover, Shared, KeyShared]),
            has_kafka: random.chance(0.5),
            stalls: one_of(random, &[0.02, 0.05, 0.1]),
            restarts: random.chance(0.6),
            isolates,
            fills_disks: random.chance(0.25),
            has_quota: random.chance(0.25),
            compacts: random.chance(0.4),
            offloads: random.chance(0.3),
            after_churn: one_of(random, &[Nothing, Nothing, Restart, Restore]),
            has_outage: random.chance(0.6),
            roll_bytes: one_of(random, &[400, 3_000, LARGE_BYTES]),
            snapshot_bytes: one_of(random, &[200, 2_000, LARGE_BYTES]),
            aborts_kept: one_of(random, &[1, 4, 1_024]),
            has_cache: random.chance(0.5),
            idles: random.chance(0.5),
            outcomes_kept_ms: one_of(random, &[0, 0, 2_000, 900_000]),
            consumer_grace_ms: 1_000,
        }
    }

    /// Three brokers without faults, and without the Kafka clients of other runs.
    fn for_races(random: &Random) -> Self {
        Self {
            brokers: 3,
            bookie_delay_ms_max: 1,
            has_kafka: false,
            idles: false,
            ..Self::draw(random)
        }
    }

    /// Two to four brokers on a network that only cuts disturb.
    fn for_partitions(random: &Random) -> Self {
        let delay_ms_max = one_of(random, &[2, 20]);
        Self {
            brokers: 2 + random.below(3),
            weather: Weather { delay_ms_max, cancels: true, ..Weather::default() },
            ..Self::for_races(random)
        }
    }

    /// Three brokers with the default grace period, which outlasts the silence after which a worker resumes.
    fn for_workers(random: &Random) -> Self {
        let bookie_delay_ms_max = one_of(random, &[1, 10]);
        Self { consumer_grace_ms: 5_000, bookie_delay_ms_max, ..Self::for_races(random) }
    }

    /// One of two clusters. Only the calls between the two are late.
    fn for_mirrors(random: &Random) -> Self {
        let (delay_ms_max, lose) = (one_of(random, &[2, 10]), one_of(random, &[0.0, 0.0, 0.005]));
        Self {
            brokers: MIRROR_BROKERS,
            weather: Weather { delay_ms_max, lose, ..Weather::default() },
            bookie_delay_ms_max: one_of(random, &[1, 10]),
            roll_bytes: one_of(random, &[3_000, LARGE_BYTES]),
            ..Self::draw(random)
        }
    }

    /// One broker without faults, whose logs roll and write snapshots often.
    fn for_aborts(random: &Random) -> Self {
        Self {
            brokers: 1,
            weather: Weather { delay_ms_max: 2, ..Weather::default() },
            roll_bytes: 3_000,
            snapshot_bytes: 1_000,
            aborts_kept: 4,
            outcomes_kept_ms: 0,
            ..Self::draw(random)
        }
    }
}

/// The state that the clients of a run share.
struct Scene {
    world: Arc<World>,
    history: History,
    plan: Plan,
    start: Instant,
    cluster: Cluster,
    /// Clients have stopped causing trouble.
    is_calm: AtomicBool,
}

impl Scene {
    fn now_ms(&self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }

    async fn turn(&self, slot: u64, after_ms: u64) {
        let from_ms = self.now_ms() + after_ms + 1;
        let wait_ms = (slot + TICK_MS - from_ms % TICK_MS) % TICK_MS;
        sleep_until(self.start + Duration::from_millis(from_ms + wait_ms)).await;
    }

    fn is_calm(&self) -> bool {
        self.is_calm.load(Ordering::Relaxed)
    }

    fn record(&self, event: TxnEvent) -> EventNumber {
        self.history.record(Event::Txn(event))
    }
}

fn judge(scene: &Scene, verdict: Verdict) {
    if let Err(violation) = verdict {
        scene.history.fail(violation.invariant, violation.what);
    }
}

/// Runs clients of every kind through faults.
pub(crate) async fn run(world: &Arc<World>) {
    play(world, Plan::draw(&world.random.fork()), operator::operate).await;
}

/// Runs rounds of aborts on one segment (I19).
pub(crate) async fn run_aborts(world: &Arc<World>) {
    play(world, Plan::for_aborts(&world.random.fork()), operator::abort_many).await;
}

/// Runs the scripts of two rare races (TX2, TX15).
pub(crate) async fn run_races(world: &Arc<World>) {
    play(world, Plan::for_races(&world.random.fork()), operator::race).await;
}

/// Runs AMQP clients that change bindings through faults.
pub(crate) async fn run_exchanges(world: &Arc<World>) {
    play(world, Plan::for_races(&world.random.fork()), exchanges::operate).await;
}

/// Runs producers and ordered subscriptions through splits and faults.
pub(crate) async fn run_splits(world: &Arc<World>) {
    play(world, Plan::draw(&world.random.fork()), splits::operate).await;
}

/// Runs producers and checkers of half messages through faults.
pub(crate) async fn run_half_messages(world: &Arc<World>) {
    play(world, Plan::draw(&world.random.fork()), half::operate).await;
}

/// Runs clients of three protocols through partitions that last, outages and the end of all leases.
pub(crate) async fn run_partitions(world: &Arc<World>) {
    play(world, Plan::for_partitions(&world.random.fork()), partitions::operate).await;
}

/// Runs workers through deploys, splits, poison messages and the faults of brokers.
pub(crate) async fn run_workers(world: &Arc<World>) {
    play(world, Plan::for_workers(&world.random.fork()), workers::operate).await;
}

async fn play(world: &Arc<World>, plan: Plan, script: impl AsyncFnOnce(&Arc<Scene>, &Tasks)) {
    play_with(world, plan, None, script).await;
}

async fn play_with(
    world: &Arc<World>,
    plan: Plan,
    diskless: Option<Arc<diskless::Stores>>,
    script: impl AsyncFnOnce(&Arc<Scene>, &Tasks),
) {
    let history = world.history.clone();
    history.note(format!("{plan:?}"));
    let (start, cluster) = (Instant::now(), Cluster::start(world, &plan, None, diskless).await);
    let (world, is_calm) = (Arc::clone(world), AtomicBool::new(false));
    let scene = Arc::new(Scene { world, history, plan, start, cluster, is_calm });
    let clients = Tasks::new("clients");
    if timeout(RUN_TIMEOUT, Box::pin(script(&scene, &clients))).await.is_err() {
        scene.history.fail("stuck", "a call of the operator never succeeds");
    }
    clients.abort();
    scene.cluster.kill_all();
    if clients.panicked() + scene.world.ether.panicked() > 0 {
        scene.history.fail("panic", "a client or a call panicked");
    }
}
