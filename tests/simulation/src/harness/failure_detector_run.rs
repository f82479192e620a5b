//! The layer of failure detectors: brokers register and watch each other (O5), while they crash, hang, and are refused by
//! firewalls.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use geminga_broker::{
    metrics::Metrics,
    presence::{Dial, Dialed, FailureDetector, FailureDetectorParts, Identity, Registration},
};
use geminga_metadata::{
    Change, FaultPlan, FaultyStore, LeaseKeeper, MemoryStore, Revision, SharedStore, keys,
};
use geminga_proto::storage::v1::Broker;
use geminga_runtime::{random::Random, tasks::Tasks};
use prost::Message;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{coverage::Seen, world::World};

const TTL: Duration = Duration::from_secs(5);
/// For so long a broker that was revoked alive is left in peace.
const PEACE: Duration = Duration::from_secs(50);
/// Time after which the registration of a crashed broker is gone where nothing else is wrong.
const NOTICED: Duration = Duration::from_millis(250);
const ROUNDS: u32 = 6;

/// The obstacle between two brokers, in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wall {
    Refuses,
    /// Dials get no answer.
    Swallows,
}

/// Brokers by their ports, and the ways between them.
#[derive(Debug, Default)]
struct Hosts {
    running: BTreeMap<u16, (Bytes, Tasks)>,
    walls: BTreeMap<(u16, u16), Wall>,
    lines: BTreeMap<(u16, u16), CancellationToken>,
    /// Brokers that were revoked alive in this round.
    wronged: u16,
}

#[derive(Clone, Debug, Default)]
struct Net(Arc<Mutex<Hosts>>);

impl Net {
    fn hosts(&self) -> MutexGuard<'_, Hosts> {
        self.0.lock().expect("no panic in here")
    }

    fn wall(&self, way: (u16, u16), wall: Wall) {
        let mut hosts = self.hosts();
        hosts.walls.insert(way, wall);
        hosts.lines.remove(&way).inspect(CancellationToken::cancel);
    }

    fn kill(&self, port: u16) {
        self.hosts().running.remove(&port).inspect(|(_, tasks)| tasks.abort());
    }
}

#[derive(Debug)]
struct Dialer {
    net: Net,
    from: u16,
    random: Random,
}

#[async_trait::async_trait]
impl Dial for Dialer {
    async fn dial(&self, address: &str) -> Dialed {
        let address: SocketAddr = address.parse().expect("brokers advertise their own");
        sleep(Duration::from_millis(self.random.below(10))).await;
        let way = (self.from, address.port());
        let wall = self.net.hosts().walls.get(&way).copied();
        if wall == Some(Wall::Swallows) {
            return std::future::pending().await;
        }
        let mut hosts = self.net.hosts();
        let Some((instance, tasks)) = hosts.running.get(&way.1).filter(|_| wall.is_none()).cloned()
        else {
            return Dialed::Refused;
        };
        let line = tasks.token().child_token();
        hosts.lines.insert(way, line.clone());
        Dialed::Answered {
            instance,
            heartbeats: stream::pending().take_until(line.cancelled_owned()).boxed(),
        }
    }
}

struct Brokers<'a> {
    world: &'a World,
    store: SharedStore,
    net: Net,
    count: u16,
}

pub(crate) async fn run(world: &Arc<World>) {
    let count = 2 + world.random.below(4) as u16;
    let brokers =
        Brokers { world, store: Arc::new(MemoryStore::new()), net: Net::default(), count };
    world
        .ether
        .spawn("judge", judge(Arc::clone(world), brokers.store.clone(), brokers.net.clone()));
    (0..count).for_each(|port| brokers.start(port));
    for _ in 0..ROUNDS {
        sleep(PEACE + 3 * TTL).await;
        brokers.net.hosts().wronged = 0;
        let one = world.random.below(count.into()) as u16;
        match world.random.below(5) {
            0 => brokers.crash(one).await,
            1 => brokers.silence().await,
            2 => brokers.isolate(one).await,
            3 => brokers.never_reach(one).await,
            _ => brokers.flap().await,
        }
        brokers.net.hosts().walls.clear();
    }
    if world.ether.panicked() > 0 {
        world.history.fail("panic", "a task panicked");
    }
}

impl Brokers<'_> {
    fn start(&self, port: u16) {
        let (random, tasks) = (self.world.random.fork(), self.world.ether.child(port));
        let plan =
            FaultPlan { delay: 1.0, delay_max: Duration::from_millis(20), ..FaultPlan::default() };
        let store: SharedStore =
            Arc::new(FaultyStore::new(self.store.clone(), random.fork(), plan, &tasks));
        let (address, instance) =
            (SocketAddr::from(([10, 0, 0, 1], port)), Bytes::from(random.uuid().to_vec()));
        self.net.hosts().running.insert(port, (instance.clone(), tasks.clone()));
        let lease = LeaseKeeper::start(store.clone(), TTL, &tasks);
        let _runs_by_itself = FailureDetector::start(FailureDetectorParts {
            broker: port.to_string(),
            instance: instance.clone(),
            heartbeat: TTL,
            broken_after: TTL,
            on_broken: Box::new(|_| {}),
            store: store.clone(),
            lease: lease.clone(),
            dial: Arc::new(Dialer { net: self.net.clone(), from: port, random }),
            metrics: Metrics::default(),
            tasks: tasks.clone(),
        });
        let me = Identity {
            broker: port.to_string(),
            instance,
            address: address.to_string(),
            own_address: Some(address),
            addresses: Default::default(),
            started_at_ms: 1,
            feature_level: geminga_proto::FEATURE_LEVEL,
            heartbeat: Duration::ZERO,
        };
        let registration = Registration::new(store, me, TTL);
        tasks.spawn("registration", async move {
            while let Some(held) = lease.held().await {
                let _or_in_the_next_round = registration.register(held, false, true).await;
                let _or_still_held = timeout(TTL / 3, lease.lost(held)).await;
            }
        });
    }

    fn ways(&self) -> impl Iterator<Item = (u16, u16)> {
        (0..self.count)
            .flat_map(|from| (0..self.count).map(move |to| (from, to)))
            .filter(|way| way.0 != way.1)
    }

    fn wronged_at_most(&self, most: u16, by: &str) {
        let wronged = self.net.hosts().wronged;
        if wronged > most {
            self.world.history.fail(
                "O5",
                format!("{wronged} of {} living brokers were revoked after {by}", self.count),
            );
        }
    }

    async fn crash(&self, one: u16) {
        self.net.kill(one);
        sleep(NOTICED).await;
        if !matches!(self.store.get(&keys::broker(&one.to_string())).await, Ok((_, None))) {
            self.world.history.fail("O5", format!("the crash of broker {one} was not noticed"));
        }
        self.start(one);
        sleep(TTL).await;
        self.wronged_at_most(0, "a crash");
    }

    async fn silence(&self) {
        self.ways().for_each(|way| self.net.wall(way, Wall::Swallows));
        sleep(3 * TTL).await;
        self.wronged_at_most(0, "timeouts (T48)");
    }

    /// A firewall refuses one broker's dials to one after the other, for long.
    async fn isolate(&self, one: u16) {
        for way in self.ways().filter(|way| way.0 == one) {
            self.net.wall(way, Wall::Refuses);
            sleep(Duration::from_millis(self.world.random.below(800))).await;
        }
        sleep(3 * PEACE).await;
        self.wronged_at_most(self.count / 2, "one was refused by all");
    }

    /// A broker starts whose own address leads nowhere from the others.
    async fn never_reach(&self, one: u16) {
        self.net.kill(one);
        self.ways().filter(|way| way.1 == one).for_each(|way| self.net.wall(way, Wall::Refuses));
        self.start(one);
        sleep(2 * PEACE).await;
        self.wronged_at_most(0, "refusals where nobody ever answered");
    }

    /// Two brokers refuse each other again and again.
    async fn flap(&self) {
        let until = Instant::now() + PEACE - 2 * TTL;
        while Instant::now() < until {
            for way in [(0, 1), (1, 0)] {
                self.net.wall(way, Wall::Refuses);
            }
            sleep(Duration::from_millis(self.world.random.below(3_000))).await;
            self.net.hosts().walls.clear();
            sleep(Duration::from_millis(self.world.random.below(5_000))).await;
        }
        self.wronged_at_most(1, "two refused each other");
    }
}

/// Notes each lease that is marked to be revoked.
async fn judge(world: Arc<World>, store: SharedStore, net: Net) {
    let mut watch = store.watch(&keys::brokers(), Revision(1)).await.expect("it has no faults");
    let mut leases = BTreeSet::new();
    loop {
        for change in watch.next().await.expect("it has no faults") {
            let Change::Put(put) = change else { continue };
            let broker = Broker::decode(put.value).expect("a registration");
            if !broker.revoked || !leases.insert(put.lease) {
                continue;
            }
            let mut hosts = net.hosts();
            let lives = hosts.running.values().any(|(instance, _)| *instance == broker.instance);
            world.history.note(format!("{} is revoked; it lives: {lives}", put.key));
            world.history.saw(if lives { Seen::RevokedAlive } else { Seen::RevokedCrashed });
            hosts.wronged += u16::from(lives);
        }
    }
}
