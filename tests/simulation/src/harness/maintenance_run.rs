//! The layer of auto-recovery and GC: rounds of writing while disks and bookies are lost for good, are drained, come back with
//! stale copies, and ledgers are deleted. After each round all is healed, and must become whole again (I5, I20).

use std::{sync::Arc, time::Duration};

use geminga_ledger::bookie_rpc::{
    BookieRpc, Bookies, EntryAnswer, EntryRange, ListAnswer, ReadRequest, Unknown,
};
use geminga_metadata::{FaultPlan, Key, Op, RangeRequest, Txn, keys};
use geminga_proto::{
    ids::{EntryId, Incarnation, LedgerId},
    storage::v1 as wire,
};
use geminga_runtime::random::Random;
use prost::Message;
use tokio::time::{Instant, sleep};

use super::{
    checks::{copies_finals, hung_disks::WRITABLE_MS_MAX},
    faults::Faults,
    history::{Event, LedgerState, LedgerValue},
    ledger_run,
    maintenance::Maintenance,
    nodes::{Form, Nodes},
    observe::claim,
    operator::Operator,
    plan::{ClusterPlan, LedgerPlan, MaintenancePlan},
    slow_syncs::HANGS,
    world::{ClientNode, World},
};

/// Longest time until every listing, loss and drain is settled, after all is healed (I20), virtual time.
const WHOLE_TIMEOUT: Duration = Duration::from_secs(900);
/// After so long no transaction is on its way any more.
const LANDED: Duration = Duration::from_secs(25);
/// Pause after which GC looks again at a copy that it is about to drop (G1).
const AGAIN_AFTER: Duration = Duration::from_secs(20);

/// The whole run; returns the processes that still run at its end. In every fourth seed disks are also slow, or hang.
pub(crate) async fn run(world: &Arc<World>, seed: u64) -> Vec<ClientNode> {
    let delays_syncs = seed.is_multiple_of(4);
    let mut cluster = ClusterPlan::draw(&world.random.fork());
    let plan = MaintenancePlan::draw(&world.random.fork(), &mut cluster);
    world.history.note(format!("{cluster:?} {plan:?}"));
    let ensemble = cluster.quorum.0;
    let mut nodes = Nodes::new(world, Form::Disk, cluster.bookies);
    nodes.keep_up(Maintenance::draw(world, cluster.bookies, ensemble));
    if delays_syncs {
        nodes.allow_slow_syncs();
    }
    for node in cluster.late_bookies..cluster.bookies {
        nodes.start(node).await;
    }
    let mut operator = Operator::new(world.random.fork(), ensemble, !plan.damages);
    let mut losses = cluster.quorum.2 - 1;
    let mut clients = Vec::new();
    for round in 0..plan.rounds {
        world.history.note(format!("round {round}"));
        set_claim(world, plan.claimed).await;
        world.network.set_weather(cluster.weather);
        let actors = start_actors(world, &cluster, round);
        let until = Instant::now() + cluster.faulty_for;
        clients.extend(actors.iter().cloned());
        let mut faults = Faults::new(
            world,
            nodes,
            actors,
            losses,
            cluster.fault_gap_ms,
            cluster.store_faults.clone(),
        );
        let maintenance = faults.nodes.maintenance.as_ref();
        let targets =
            maintenance.map_or_else(Vec::new, |maintenance| maintenance.targets(&faults.nodes));
        faults.clients.extend(targets);
        (faults.damages, faults.operator) = (plan.damages, Some(operator));
        faults.delays_syncs = delays_syncs;
        (nodes, losses, operator) = faults.run_with_operator(until).await;
        world.history.note("healing");
        world.heal();
        sleep(LANDED).await;
        operator.remove(world).await;
        nodes.heal().await;
        sleep(Duration::from_millis(world.random.below(60_000))).await;
        set_claim(world, false).await;
        let healer = world.client(30 + round, FaultPlan::default());
        clients.push(healer.clone());
        ledger_run::read_everything(world, &healer).await;
        become_whole(world, &operator, &healer).await;
        if delays_syncs {
            hang_one_disk(world, &nodes).await;
            become_whole(world, &operator, &healer).await;
        }
        nodes.check_space().await;
        if world.history.violation().is_some() {
            break;
        }
        // Random damage almost never removes a run.
        let is_last = round + 1 == plan.rounds;
        if is_last && cluster.quorum.2 > 1 && nodes.lose_run().await {
            become_whole(world, &operator, &healer).await;
        }
        if !plan.damages {
            losses = cluster.quorum.2 - 1;
        }
    }
    if let Some(maintenance) = &mut nodes.maintenance {
        maintenance.end_all(world);
    }
    clients
}

/// A writer of this round, with rivals and readers.
fn start_actors(world: &Arc<World>, cluster: &ClusterPlan, round: u32) -> Vec<ClientNode> {
    let until = Instant::now() + cluster.faulty_for;
    let client = |number| world.client(number, cluster.store_faults.clone());
    let plan = LedgerPlan::draw(&world.random.fork(), cluster.quorum);
    let mut actors = vec![client(40 + round)];
    let writer = actors[0].clone();
    let write =
        ledger_run::write(Arc::clone(world), writer.clone(), plan.clone(), world.random.fork());
    writer.tasks.spawn("writer", write);
    for i in 0..cluster.recoverers.min(1) {
        let node = client(50 + 10 * round + i);
        // This rival has an owner's epoch; only replicators have that of a helper (A3).
        let rival = ledger_run::recover_rival(
            Arc::clone(world),
            node.clone(),
            world.random.fork(),
            until,
            1..3,
        );
        node.tasks.spawn("recoverer", rival);
        actors.push(node);
    }
    if plan.readers > 0 {
        let node = client(80 + round);
        let tail = ledger_run::tail(Arc::clone(world), node.clone(), world.random.fork(), until);
        node.tasks.spawn("reader", tail);
        actors.push(node);
    }
    actors
}

/// Makes or removes the claim on the ledgers' bundle. While it stands no replicator may fence them (A3).
async fn set_claim(world: &World, claimed: bool) {
    let op = if claimed { Op::put(claim(), "somebody") } else { Op::Delete(claim()) };
    world.observed.txn(Txn::new().then(op)).await.expect("the store below its faults works");
}

/// Hangs a disk while the store works, so that its bookie has no excuse for a wrong registration (D16).
async fn hang_one_disk(world: &World, nodes: &Nodes) {
    let random = world.random.fork();
    let node = random.below(nodes.count() as u64) as usize;
    nodes.delay_syncs(node, HANGS);
    for pause_ms in [WRITABLE_MS_MAX + 1, random.below(60_000)] {
        sleep(Duration::from_millis(pause_ms)).await;
        let registered: Vec<wire::Available> = values(world, keys::availables()).await;
        for bookie in registered.iter().filter(|bookie| bookie.writable) {
            world.history.record(Event::Writable { at: bookie.incarnation });
        }
    }
    nodes.delay_syncs(node, Duration::ZERO);
}

/// Waits until everything is repaired, in time (I20), and checks that every copy is where the metadata says (I5).
async fn become_whole(world: &Arc<World>, operator: &Operator, healer: &ClientNode) {
    let deadline = Instant::now() + WHOLE_TIMEOUT;
    while world.history.violation().is_none() {
        let mut left = names(world, keys::under_replicateds()).await;
        left.extend(names(world, keys::losts()).await);
        if left.is_empty() {
            world.history.record(Event::ReportedWhole);
        }
        left.extend(operator.unfinished(world).await.iter().map(|n| format!("drain of {n}")));
        if left.is_empty() {
            let short = world.history.with_checks(|checks| {
                checks.ledgers.all().filter_map(|(id, k)| Some((id, k.value.clone()?))).collect()
            });
            match every_copy(world, short).await {
                None => return,
                Some(short) if Instant::now() > deadline => {
                    return world.history.fail("I5", short);
                }
                // A drain or an audit may still list this ledger; otherwise it fails when the time is over. A ledger that a
                // writer began late and left open is closed by its next reader.
                Some(short) => {
                    world.history.note(format!("not whole: {short}"));
                    ledger_run::read_everything(world, healer).await;
                }
            }
            sleep(AGAIN_AFTER).await;
        } else if Instant::now() > deadline {
            let drains: Vec<wire::Draining> = values(world, keys::draining_bookies()).await;
            let there: Vec<wire::Available> = values(world, keys::availables()).await;
            return world.history.fail(
                "I20",
                format!(
                    "not repaired though all is healed: {left:?}; {drains:?}; there are {there:?}"
                ),
            );
        }
        sleep(Duration::from_secs(3)).await;
    }
}

/// The values below a prefix.
async fn values<M: Message + Default>(world: &World, prefix: Key) -> Vec<M> {
    let request = RangeRequest { prefix, after: None, limit: 0, at: None };
    let page = world.observed.range(request).await.expect("the store below its faults works");
    page.items.iter().filter_map(|item| M::decode(&item.value[..]).ok()).collect()
}

async fn names(world: &World, prefix: Key) -> Vec<String> {
    let request = RangeRequest { prefix, after: None, limit: 0, at: None };
    let page = world.observed.range(request).await.expect("the store below its faults works");
    page.items.iter().map(|item| item.key.to_string()).collect()
}

/// The first slot that lacks a copy, cannot return one that it lists, or is on a disk that hangs.
async fn every_copy(world: &World, ledgers: Vec<(u64, LedgerValue)>) -> Option<String> {
    for (ledger, value) in &ledgers {
        dropped(world, *ledger, value).await;
        if value.state != LedgerState::Deleted && !matches!(value.state, LedgerState::Closed { .. })
        {
            return Some(format!("ledger {ledger} is {:?}", value.state));
        }
        for (first, end, slots) in copies_finals(value) {
            for (slot, at) in slots.iter().enumerate() {
                if *at == 0 {
                    return Some(format!("slot {slot} of ledger {ledger} is vacant"));
                }
                if world.history.with_checks(|checks| checks.hung_disks.hangs(*at)) {
                    return Some(format!("ledger {ledger} names {at}, whose disk hangs"));
                }
                if first == end {
                    continue;
                }
                let held = list(world, *at, *ledger, first, end - 1).await;
                let is_ours = |entry: &u64| {
                    (0..value.write).any(|i| (*entry as usize + i) % value.ensemble == slot)
                };
                for entry in (first..end).filter(is_ours) {
                    if !matches!(&held, ListAnswer::Held(h) if h.contains(EntryId(entry))) {
                        return Some(format!(
                            "{at} lacks entry {entry} of ledger {ledger}: {held:?}"
                        ));
                    }
                    let read = read(world, *at, *ledger, entry).await;
                    if !matches!(read[..], [EntryAnswer::Held(_)]) {
                        return Some(format!(
                            "{at} lists entry {entry} of ledger {ledger}: {read:?}"
                        ));
                    }
                }
            }
        }
    }
    None
}

async fn read(world: &World, at: u32, ledger: u64, entry: u64) -> Vec<EntryAnswer> {
    let request = ReadRequest {
        to: Incarnation(at),
        ledger: LedgerId(ledger),
        range: EntryRange { first: EntryId(entry), last: EntryId(entry) },
        fence: false,
        verify: true,
        bytes_max: 1,
        deadline: Instant::now() + Duration::from_secs(5),
    };
    world.loopback.bookie(request.to).read(request).await.entries
}

async fn list(world: &World, at: u32, ledger: u64, first: u64, last: u64) -> ListAnswer {
    let range = EntryRange { first: EntryId(first), last: EntryId(last) };
    let deadline = Instant::now() + Duration::from_secs(5);
    let to = Incarnation(at);
    let bookie: Arc<dyn BookieRpc> = world.loopback.bookie(to);
    bookie.list(to, LedgerId(ledger), range, deadline).await
}

/// Counts the copies that GC dropped (G1): of incarnations that held entries, are no longer named, and have none left.
async fn dropped(world: &World, ledger: u64, value: &LedgerValue) {
    let holders: Vec<u32> = world.history.with_checks(|checks| checks.copies.holders(ledger));
    for at in holders {
        let named = value.fragments.iter().any(|(_, slots)| slots.contains(&at));
        let deleted = value.state == LedgerState::Deleted;
        let known = world.history.with_checks(|checks| checks.copies.has_dropped(at, ledger));
        if known || (named && !deleted) {
            continue;
        }
        let gone = match list(world, at, ledger, 0, 1_000).await {
            ListAnswer::Held(held) => held.runs().next().is_none(),
            ListAnswer::Unknown(why) => why == Unknown::Dropped,
        };
        if gone {
            world.history.record(Event::Dropped { at, ledger });
        }
    }
}

impl MaintenancePlan {
    /// The plan of a seed; also adapts the cluster's plan.
    pub(crate) fn draw(random: &Random, cluster: &mut ClusterPlan) -> Self {
        let damages = random.chance(0.2);
        cluster.bookies = cluster.quorum.0 + 1 + random.below(3) as usize;
        cluster.late_bookies =
            if cluster.late_bookies > 0 { cluster.bookies - cluster.quorum.0 + 1 } else { 0 };
        cluster.faulty_for = Duration::from_millis(2_000 + random.below(60_000));
        cluster.fault_gap_ms = [300, 1_000, 3_000][random.below(3) as usize];
        Self { rounds: 1 + random.below(4) as u32, damages, claimed: random.chance(0.5) }
    }
}
