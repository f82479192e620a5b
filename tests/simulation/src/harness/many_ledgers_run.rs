//! The layer of many writers: they share one client with little memory, over bookies of very unequal size, some of which hang. All
//! writers together stay within their memory (I19), none waits forever (I20), and their ledgers are spread over the bookies by free
//! space.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_ledger::{
    ClientMetrics, LedgerClient, LedgerClientConfig, LedgerClientParts, LedgerOwner, Quorum,
};
use geminga_metadata::{FaultPlan, LeaseStatus, RangeRequest, keys};
use geminga_proto::{
    ids::{Epoch, LedgerId, SegmentId, TopicId},
    storage::v1 as wire,
};
use geminga_runtime::{random::Random, tasks::Tasks};
use prost::Message;
use tokio::time::{Instant, sleep, timeout};

use super::{
    checks::shares,
    coverage::Seen,
    ledger_run,
    network::Cut,
    nodes::{Form, Nodes},
    plan::LedgerPlan,
    world::{ClientNode, World},
};

/// Longest time until every writer is done, after all is healed (I20), virtual time.
const DONE_TIMEOUT: Duration = Duration::from_secs(300);
/// New ledgers whose bookies are counted.
const COUNTED: u64 = 400;
/// The interval between checks of the memory.
const LOOK_EVERY: Duration = Duration::from_millis(3);

/// The whole run; returns the processes that still run at its end.
pub(crate) async fn run(world: &Arc<World>) -> Vec<ClientNode> {
    let random = world.random.fork();
    let mut nodes = Nodes::new(world, Form::Memory, 4 + random.below(4) as usize);
    for node in 0..nodes.count() {
        nodes.start(node).await;
    }
    let metrics = ClientMetrics::default();
    let limit = 4_000 + random.below(16_000) as usize;
    let node = client(world, &random, limit, metrics.clone());
    count_shares(world, &node.client).await;

    let writers = Tasks::new("writers");
    let count = 5 + random.below(30);
    world.history.note(format!("{count} writers with {limit} bytes"));
    for _ in 0..count {
        let (plan, own) = (plan(&random), world.random.fork());
        writers.spawn("writer", ledger_run::write(Arc::clone(world), node.clone(), plan, own));
    }
    let (seen, held) = (Arc::clone(world), metrics.held_bytes.clone());
    let watch = world.ether.child("memory");
    watch.spawn("memory", async move {
        loop {
            let held = held.get() as usize;
            seen.history.saw_if(held > limit / 2, Seen::MemoryShort);
            if held > limit {
                return seen.history.fail(
                    "I19",
                    format!("writers hold {held} bytes together, they may hold {limit}"),
                );
            }
            sleep(LOOK_EVERY).await;
        }
    });
    hang(world, &nodes, &node, &random).await;
    world.history.note("healing");
    world.heal();
    if timeout(DONE_TIMEOUT, writers.idle()).await.is_err() {
        world.history.fail("I20", "writers still wait though all is healed");
    }
    watch.abort();
    if writers.panicked() > 0 {
        world.history.fail("panic", "a writer panicked");
    }
    let healer = world.client(30, FaultPlan::default());
    ledger_run::read_everything(world, &healer).await;
    vec![node, healer]
}

/// A client whose writers may hold this many bytes together.
fn client(world: &World, random: &Random, limit: usize, metrics: ClientMetrics) -> ClientNode {
    let (number, tasks) = (1, Tasks::new("client-1"));
    let store = world.store_view(FaultPlan::default());
    let config = LedgerClientConfig {
        client_bytes_max: limit,
        add_timeout: Duration::from_millis(500 + random.below(4_500)),
        resend_for: Duration::from_millis(5_000 + random.below(60_000)),
        ..LedgerClientConfig::default()
    };
    let client = LedgerClient::new(LedgerClientParts {
        store: Arc::new(store.clone()),
        bookies: world.network.view(number),
        clock: world.shared_clock(),
        random: random.fork(),
        tasks: tasks.clone(),
        config,
        metrics,
        lease_status: LeaseStatus::always(),
    });
    ClientNode { number, client, store, tasks, lease_status: LeaseStatus::always() }
}

fn plan(random: &Random) -> LedgerPlan {
    LedgerPlan {
        quorum: (3, 3, 2),
        ledgers: 1 + random.below(2),
        entries: 10 + random.below(50),
        outstanding: 1 + random.below(20) as usize,
        gap_probability: 0.2,
        gap_ms_max: [3, 50, 1_000][random.below(3) as usize],
        dies: 0.0,
        pauses: 0.2,
        readers: 0,
    }
}

/// One bookie after the other, sometimes two, stops answering for a while. Its connections stay open.
async fn hang(world: &World, nodes: &Nodes, client: &ClientNode, random: &Random) {
    let until = Instant::now() + Duration::from_millis(2_000 + random.below(40_000));
    while Instant::now() < until {
        let hung = 1 + random.below(4) / 3;
        let first = random.below(nodes.count() as u64) as usize;
        let hung: Vec<_> =
            (0..hung as usize).map(|i| nodes.incarnation((first + i) % nodes.count())).collect();
        world.history.note(format!("{hung:?} hang"));
        world.history.saw(Seen::CutBoth);
        for at in &hung {
            world.network.cut(client.number, *at, Cut::Both);
        }
        sleep(Duration::from_millis(random.below(20_000))).await;
        for at in hung {
            world.network.join(client.number, at);
        }
        sleep(Duration::from_millis(random.below(3_000))).await;
    }
}

/// Plans ledgers that are never created, and counts the bookies that they would lie on.
async fn count_shares(world: &World, client: &LedgerClient) {
    let request = RangeRequest { prefix: keys::availables(), after: None, limit: 0, at: None };
    let page = world.observed.range(request).await.expect("the store below its faults works");
    let registered = page.items.iter().map(|item| {
        let value = wire::Available::decode(&item.value[..]).expect("written by the harness");
        (value.incarnation, value.disk_free_bytes)
    });
    let free: BTreeMap<u32, u64> = registered.collect();
    let owner =
        LedgerOwner { segment: SegmentId { topic: TopicId(1), segment: 0 }, epoch: Epoch(1) };
    let mut copies: BTreeMap<u32, u64> = BTreeMap::new();
    for _ in 0..COUNTED {
        let id = LedgerId(world.next_ledger());
        let new = client.plan_create(id, Quorum::default(), owner).await;
        let Ok(new) = new else { return world.history.fail("W0", "no ensemble of all bookies") };
        for (_, at) in new.metadata.last_fragment().holders() {
            *copies.entry(at.0).or_default() += 1;
        }
    }
    if let Err(violation) = shares::check(&free, &copies, COUNTED) {
        world.history.fail(violation.invariant, violation.what);
    }
}
