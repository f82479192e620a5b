//! One run: takes a seed, and gives a verdict and a fingerprint. The same seed gives the same run.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use geminga_broker::config::keep_work_inline;
use geminga_ledger::bookie_rpc::{Bookies, EntryAnswer, EntryRange, ReadRequest};
use geminga_metadata::FaultPlan;
use geminga_proto::ids::{EntryId, Incarnation, LedgerId};
use geminga_runtime::tasks::Tasks;
use tokio::time::Instant;

use super::{
    application,
    checks::Violation,
    coverage::Coverage,
    dispatch_run::{self, Subscription},
    failure_detector_run,
    faults::Faults,
    history::{History, LedgerState},
    kafka, ledger_run, maintenance_run, many_ledgers_run,
    nodes::{Form, Nodes},
    plan::{ClusterPlan, DispatchPlan, LedgerPlan, SegmentPlan},
    restore_run,
    segment_run::{self, Producer, Segment},
    transactions::{self, diskless, mirrors},
    world::{ClientNode, World},
};

/// The outcome of a run.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) seed: u64,
    pub(crate) layer: Layer,
    pub(crate) violation: Option<Violation>,
    pub(crate) tail: Vec<String>,
    /// Number and hash of all events.
    pub(crate) fingerprint: (u64, u64),
    pub(crate) coverage: Coverage,
}

/// The layer that a seed exercises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layer {
    /// Ledger clients on small in-memory bookies.
    Cores,
    /// Ledger clients on real bookies.
    Bookies,
    /// A segment on small in-memory bookies.
    SegmentCores,
    /// A segment on real bookies.
    Segments,
    /// Ledger clients on real bookies with auto-recovery.
    Maintenance,
    /// As `SegmentCores`, with owners that confirm their claims.
    LeasedCores,
    /// As `Segments`, with owners that confirm their claims.
    Leased,
    /// As `SegmentCores`, with a dispatcher over it and consumers.
    Subscriptions,
    /// Many ledger writers of one client on small in-memory bookies.
    ManyLedgers,
    /// As `SegmentCores`, with a metadata store that is lost and restored.
    Restores,
    /// A segment on real bookies that is trimmed and compacted after its backup, before the metadata store is lost or rolled back.
    Disasters,
    /// Brokers that register and watch each other.
    FailureDetectors,
    /// A model application over a whole broker.
    Applications,
    /// Kafka's producers and a group over a whole broker.
    Kafka,
    /// Native and Kafka transactions over several whole brokers.
    Transactions,
    /// Many aborts on one whole broker.
    Aborts,
    /// Scripted races of Kafka transactions over several whole brokers.
    Races,
    /// A topic that is split under load, over several whole brokers.
    Splits,
    /// Half messages over several whole brokers.
    HalfMessages,
    /// AMQP bindings and publishes over several whole brokers.
    Exchanges,
    /// Clients of three protocols through partitions that last, over several whole brokers.
    Partitions,
    /// Workers on `Work`, over several whole brokers.
    Workers,
    /// A namespace that changes sides between two clusters of whole brokers.
    Mirrors(Option<mirrors::Trial>),
    /// A topic that is diskless at times, over several whole brokers.
    Diskless(Option<diskless::Trial>),
}

/// Runs one seed on a runtime of its own.
pub(crate) fn run(seed: u64, layer: Layer, trace: bool) -> Outcome {
    keep_work_inline();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    if matches!(
        layer,
        Layer::Applications
            | Layer::Kafka
            | Layer::Transactions
            | Layer::Aborts
            | Layer::Races
            | Layer::Splits
            | Layer::HalfMessages
            | Layer::Exchanges
            | Layer::Partitions
            | Layer::Workers
            | Layer::Mirrors(_)
            | Layer::Diskless(_)
    ) {
        builder.enable_io(); // a broker binds a port, though nobody connects to it
    }
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime can be built");
    let seen: OnceCell<History> = OnceCell::new();
    let ended = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(async {
            let world = World::new(seed, trace);
            seen.get_or_init(|| world.history.clone());
            match layer {
                Layer::Cores => ledgers(&world, Form::Memory).await,
                Layer::Bookies => ledgers(&world, Form::Disk).await,
                Layer::SegmentCores => segment(&world, Form::Memory, false).await,
                Layer::Segments => segment(&world, Form::Disk, false).await,
                Layer::LeasedCores => segment(&world, Form::Memory, true).await,
                Layer::Leased => segment(&world, Form::Disk, true).await,
                Layer::Subscriptions => subscriptions(&world).await,
                Layer::Restores => restores(&world).await,
                Layer::Disasters => restore_run::disaster::run(&world).await,
                Layer::FailureDetectors => failure_detector_run::run(&world).await,
                Layer::Applications => application::run(&world, seed).await,
                Layer::Kafka => kafka::run(&world).await,
                Layer::Transactions => Box::pin(transactions::run(&world)).await,
                Layer::Aborts => Box::pin(transactions::run_aborts(&world)).await,
                Layer::Races => Box::pin(transactions::run_races(&world)).await,
                Layer::Splits => Box::pin(transactions::run_splits(&world)).await,
                Layer::HalfMessages => Box::pin(transactions::run_half_messages(&world)).await,
                Layer::Exchanges => Box::pin(transactions::run_exchanges(&world)).await,
                Layer::Partitions => Box::pin(transactions::run_partitions(&world)).await,
                Layer::Workers => Box::pin(transactions::run_workers(&world)).await,
                Layer::Mirrors(trial) => Box::pin(mirrors::run(&world, trial)).await,
                Layer::Diskless(trial) => Box::pin(diskless::run(&world, trial)).await,
                Layer::ManyLedgers => end(&world, many_ledgers_run::run(&world).await).await,
                Layer::Maintenance => {
                    let clients = maintenance_run::run(&world, seed).await;
                    end(&world, clients).await;
                }
            }
        });
    }));
    let history = seen.get().expect("a world begins with its history");
    if ended.is_err() {
        history.fail("panic", "the run panicked");
    }
    Outcome {
        seed,
        layer,
        violation: history.violation(),
        tail: history.tail(),
        fingerprint: history.fingerprint(),
        coverage: history.coverage(),
    }
}

/// Time in which messages that are still on their way may arrive after the healing.
const SETTLING: Duration = Duration::from_secs(60);

/// The bookies of a run, and its faults.
struct Cluster {
    plan: ClusterPlan,
    nodes: Nodes,
    clients: Vec<ClientNode>,
    until: Instant,
}

impl Cluster {
    async fn start(world: &Arc<World>, form: Form) -> Self {
        let plan = ClusterPlan::draw(&world.random.fork());
        world.history.note(format!("{plan:?}"));
        let mut nodes = Nodes::new(world, form, plan.bookies);
        for node in plan.late_bookies..plan.bookies {
            nodes.start(node).await;
        }
        world.network.set_weather(plan.weather);
        let until = Instant::now() + plan.faulty_for;
        Self { plan, nodes, clients: Vec::new(), until }
    }

    /// A process with a ledger client.
    fn client(&mut self, world: &Arc<World>, number: u32) -> ClientNode {
        let node = world.client(number, self.plan.store_faults.clone());
        self.clients.push(node.clone());
        node
    }

    /// A process with a ledger client that confirms its claims.
    fn leased(&mut self, world: &Arc<World>, number: u32) -> ClientNode {
        let node = world.leased_client(number, self.plan.store_faults.clone());
        self.clients.push(node.clone());
        node
    }

    fn start_recoverers(&mut self, world: &Arc<World>) {
        for i in 0..self.plan.recoverers {
            let node = self.client(world, 10 + i);
            let recoverer = ledger_run::recover_rival(
                Arc::clone(world),
                node.clone(),
                world.random.fork(),
                self.until,
                0..3,
            );
            node.tasks.spawn("recoverer", recoverer);
        }
    }

    /// Causes faults until the time is over, then heals everything; returns the clients.
    async fn suffer(self, world: &Arc<World>) -> Vec<ClientNode> {
        self.suffer_and_keep(world).await.0
    }

    /// As [`Self::suffer`]; also returns the bookies.
    async fn suffer_and_keep(self, world: &Arc<World>) -> (Vec<ClientNode>, Nodes) {
        let Self { plan, nodes, clients, until } = self;
        let faults = Faults::new(
            world,
            nodes,
            clients.clone(),
            plan.losses,
            plan.fault_gap_ms,
            plan.store_faults,
        );
        let mut nodes = faults.run(until).await;
        world.history.note("healing");
        world.heal();
        nodes.heal().await;
        (clients, nodes)
    }
}

/// Lets what is still on its way go on for a while after the healing, in half of the runs.
async fn settle_down(world: &World) {
    if world.random.chance(0.5) {
        tokio::time::sleep(SETTLING).await;
    }
}

/// Ends every process, and inspects the disks.
async fn end(world: &Arc<World>, clients: Vec<ClientNode>) {
    settle_down(world).await;
    for client in &clients {
        client.tasks.abort();
        if client.tasks.panicked() > 0 {
            world.history.fail("panic", "a task panicked");
        }
    }
    if world.ether.panicked() > 0 {
        world.history.fail("panic", "a task of the harness panicked");
    }
    inspect_disks(world).await;
}

async fn ledgers(world: &Arc<World>, form: Form) {
    let mut cluster = Cluster::start(world, form).await;
    let plan = LedgerPlan::draw(&world.random.fork(), cluster.plan.quorum);
    world.history.note(format!("{plan:?}"));
    let writer = cluster.client(world, 1);
    let write =
        ledger_run::write(Arc::clone(world), writer.clone(), plan.clone(), world.random.fork());
    writer.tasks.spawn("writer", write);
    cluster.start_recoverers(world);
    for i in 0..plan.readers {
        let node = cluster.client(world, 20 + i);
        let tail =
            ledger_run::tail(Arc::clone(world), node.clone(), world.random.fork(), cluster.until);
        node.tasks.spawn("reader", tail);
    }
    let mut clients = cluster.suffer(world).await;
    // The writer may still write while its ledgers are closed, or may have ended by then.
    settle_down(world).await;
    let healer = world.client(30, FaultPlan::default());
    clients.push(healer.clone());
    ledger_run::read_everything(world, &healer).await;
    end(world, clients).await;
}

async fn segment(world: &Arc<World>, form: Form, leased: bool) {
    let mut cluster = Cluster::start(world, form).await;
    let plan = SegmentPlan::draw(&world.random.fork(), cluster.plan.quorum);
    world.history.note(format!("{plan:?}"));
    let segment = Segment::create(world, plan.clone()).await;
    for i in 0..plan.owners {
        let node =
            if leased { cluster.leased(world, 40 + i) } else { cluster.client(world, 40 + i) };
        let own = segment_run::own(
            Arc::clone(&segment),
            node.clone(),
            world.random.fork(),
            cluster.until,
        );
        node.tasks.spawn("owner", own);
    }
    cluster.start_recoverers(world);
    let users = Tasks::new("users");
    let until = cluster.until;
    let mut producers = Vec::new();
    for number in 0..plan.producers {
        let producer = Producer::new(&segment, number, world.random.fork());
        producers.push(users.spawn_returning("producer", producer.run(until)));
    }
    for subscription in 0..plan.subscriptions {
        let consume =
            segment_run::consume(Arc::clone(&segment), subscription, world.random.fork(), until);
        users.spawn("consumer", consume);
    }
    if leased && plan.subscriptions > 0 && world.random.chance(0.5) {
        let (owners, random) = (cluster.clients.clone(), world.random.fork());
        let work = segment_run::work_in_outage(Arc::clone(&segment), owners, random, until);
        users.spawn("outage", work);
    }
    let mut clients = cluster.suffer(world).await;
    settle_down(world).await;
    let mut returned = Vec::new();
    for producer in producers {
        match producer.await {
            Ok(producer) => returned.push(producer),
            Err(_) => return world.history.fail("panic", "a producer panicked"),
        }
    }
    let healer = world.client(30, FaultPlan::default());
    clients.push(healer.clone());
    segment_run::inspect(&segment, &healer, returned).await;
    if users.panicked() > 0 {
        world.history.fail("panic", "a producer or consumer panicked");
    }
    end(world, clients).await;
    segment.forget_strangers().await;
}

/// The time for which producers continue with owners that know the old store.
const OUTLIVES: Duration = Duration::from_secs(10);

async fn restores(world: &Arc<World>) {
    restore_run::begin(world).await;
    let mut cluster = Cluster::start(world, Form::Memory).await;
    let mut plan = SegmentPlan::draw(&world.random.fork(), cluster.plan.quorum);
    plan.level_min = 4; // before it ledgers do not say whose they are
    world.history.note(format!("{plan:?}"));
    let segment = Segment::create(world, plan.clone()).await;
    let until = cluster.until;
    for i in 0..plan.owners {
        let node = cluster.client(world, 40 + i);
        let own = segment_run::own(Arc::clone(&segment), node.clone(), world.random.fork(), until);
        node.tasks.spawn("owner", own);
    }
    let users = Tasks::new("users");
    let backup = restore_run::back_up(Arc::clone(world), world.random.fork(), until);
    let backup = users.spawn_returning("backup", backup);
    let mut producers = Vec::new();
    for number in 0..plan.producers {
        let producer = Producer::new(&segment, number, world.random.fork());
        producers.push(users.spawn_returning("producer", producer.run(until + OUTLIVES)));
    }
    for subscription in 0..plan.subscriptions {
        let random = world.random.fork();
        let consume = segment_run::consume(Arc::clone(&segment), subscription, random, until);
        users.spawn("consumer", consume);
    }
    let (mut clients, nodes) = cluster.suffer_and_keep(world).await;
    let Ok(backup) = backup.await else {
        return world.history.fail("panic", "the backup panicked");
    };
    clients.iter().for_each(|client| client.store.set_partitioned(true)); // the old store is gone
    let restored = restore_run::restore(world, &nodes, &segment, &backup).await;
    let mut returned = Vec::new();
    for producer in producers {
        match producer.await {
            Ok(producer) => returned.push(producer),
            Err(_) => return world.history.fail("panic", "a producer panicked"),
        }
    }
    if let Some((healer, restored)) = restored {
        clients.push(healer.clone());
        segment_run::inspect(&restored, &healer, returned).await;
    }
    end(world, clients).await;
    segment.forget_strangers().await;
}

async fn subscriptions(world: &Arc<World>) {
    let mut cluster = Cluster::start(world, Form::Memory).await;
    let random = world.random.fork();
    let mut plan = SegmentPlan::draw(&random, cluster.plan.quorum);
    let dispatch = DispatchPlan::draw(&random);
    (plan.subscriptions, plan.keyed) = (0, true);
    plan.config.holes_max = dispatch.holes_max;
    plan.config.cursor_record_bytes_max = dispatch.record_bytes_max;
    world.history.note(format!("{plan:?} {dispatch:?}"));
    let segment = Segment::create(world, plan.clone()).await;
    let subscription = Subscription::new(world, dispatch);
    for i in 0..plan.owners {
        let node = cluster.client(world, 40 + i);
        let own = dispatch_run::own(
            Arc::clone(&segment),
            Arc::clone(&subscription),
            node.clone(),
            world.random.fork(),
            cluster.until,
        );
        node.tasks.spawn("owner", own);
    }
    let users = Tasks::new("users");
    for number in 0..plan.producers {
        let producer = Producer::new(&segment, number, world.random.fork());
        let until = cluster.until;
        users.spawn("producer", async move { drop(producer.run(until).await) });
    }
    let mut clients = cluster.suffer(world).await;
    settle_down(world).await;
    users.idle().await;
    let healer = world.client(30, FaultPlan::default());
    clients.push(healer.clone());
    dispatch_run::inspect(&segment, &subscription, &healer).await;
    if users.panicked() > 0 {
        world.history.fail("panic", "a producer panicked");
    }
    end(world, clients).await;
    segment.forget_strangers().await;
}

/// Asks every bookie itself for its copies, and checks that there are enough (I4).
async fn inspect_disks(world: &World) {
    if world.history.violation().is_some() {
        return;
    }
    let ledgers: Vec<_> = world.history.with_checks(|checks| {
        checks
            .ledgers
            .all()
            .filter_map(|(id, known)| Some((id, known.value.clone()?, known.promised())))
            .collect()
    });
    let mut held: BTreeMap<(u64, u64), BTreeSet<u32>> = BTreeMap::new();
    for (ledger, value, promised) in ledgers {
        let end = match value.state {
            LedgerState::Closed { last, .. } => last,
            _ => promised,
        };
        for entry in 0..=end {
            let entry = entry as u64;
            for at in value.write_set(entry) {
                if holds(world, at, ledger, entry).await {
                    held.entry((ledger, entry)).or_default().insert(at);
                }
            }
        }
    }
    let verdict =
        world.history.with_checks(|checks| checks.ledgers.check_copies(&held, &checks.lost));
    if let Err(violation) = verdict {
        world.history.fail(violation.invariant, violation.what);
    }
}

async fn holds(world: &World, at: u32, ledger: u64, entry: u64) -> bool {
    let to = Incarnation(at);
    let request = ReadRequest {
        to,
        ledger: LedgerId(ledger),
        range: EntryRange { first: EntryId(entry), last: EntryId(entry) },
        fence: false,
        verify: true,
        bytes_max: 1,
        deadline: Instant::now() + Duration::from_secs(5),
    };
    let answer = world.loopback.bookie(to).read(request).await;
    matches!(answer.entries.first(), Some(EntryAnswer::Held(entry)) if entry.verify().is_ok())
}
