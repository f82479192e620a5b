//! The server of the model application and of Kafka clients: a whole broker on in-memory bookies and an in-memory store, neither of
//! which fails.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use geminga_broker::{Broker, BrokerConfig, BrokerParts, metrics::BrokerMetrics};
use geminga_ledger::{
    ClientMetrics, LedgerClient, LedgerClientConfig, LedgerClientParts,
    bookie_rpc::memory::MemoryBookie,
};
use geminga_managed_ledger::{
    ManagedLedgerConfig, ManagedLedgerMetrics, ManagedLedgers, ManagedLedgersParts,
};
use geminga_metadata::{
    FaultPlan, FaultyStore, LeaseStatus, MemoryStore, Op, RangeRequest, SharedStore, Txn, keys,
};
use geminga_proto::{ids::Incarnation, storage::v1::Available};
use geminga_runtime::{
    clock::{Clock, SharedClock, Timestamp},
    tasks::Tasks,
};
use prost::Message;
use tokio::{io::DuplexStream, time::sleep};
use tonic::service::Routes;

use crate::harness::world::World;

/// The time that a broker has to stop.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// More looks at the clock within one millisecond are a busy loop.
const LOOKS_MAX: u64 = 100_000;

/// The broker's clock. Virtual time stands still while a task is busy, so a task that polls for a time would never let a run end.
#[derive(Debug)]
pub(crate) struct WatchedClock {
    world: Arc<World>,
    /// The last time that was returned, and how often.
    looks: Mutex<(Timestamp, u64)>,
}

impl WatchedClock {
    pub(crate) fn shared(world: &Arc<World>) -> SharedClock {
        Arc::new(Self { world: Arc::clone(world), looks: Mutex::new((Timestamp(0), 0)) })
    }
}

impl Clock for WatchedClock {
    fn now(&self) -> Timestamp {
        let now = self.world.clock.now();
        let looks = {
            let mut last = self.looks.lock().expect("no panic in here");
            *last = (now, if last.0 == now { last.1 + 1 } else { 1 });
            last.1
        };
        if looks == LOOKS_MAX {
            self.world.history.fail("busy loop", "a task of the broker polls the clock");
            panic!("the task is stopped");
        }
        now
    }
}

pub(crate) struct Server {
    world: Arc<World>,
    store: SharedStore,
    broker: Broker,
    /// Owner of the tasks of ledgers and segments.
    storage: Tasks,
    is_for_kafka: bool,
}

impl Server {
    /// Starts a new cluster.
    pub(super) async fn start(world: &Arc<World>) -> Self {
        Self::start_broker(Arc::clone(world), Self::start_storage(world).await, 0, false).await
    }

    /// Starts a new cluster for Kafka clients. Its store and its bookies take time to answer, so a broker can die with work in flight.
    pub(crate) async fn start_for_kafka(world: &Arc<World>) -> Self {
        let slow =
            FaultPlan { delay: 0.5, delay_max: Duration::from_millis(30), ..FaultPlan::default() };
        let store = Self::start_storage(world).await;
        let store = FaultyStore::new(store, world.random.fork(), slow, &world.ether);
        Self::start_broker(Arc::clone(world), Arc::new(store), 0, true).await
    }

    async fn start_storage(world: &World) -> SharedStore {
        let store: SharedStore = Arc::new(MemoryStore::new());
        for incarnation in 1..=3 {
            let bookie = MemoryBookie::new(Incarnation(incarnation));
            world.loopback.attach(bookie.incarnation(), Arc::new(bookie));
            let available = Available {
                format: 1,
                incarnation,
                writable: true,
                disk_free_bytes: 1 << 30,
                disk_total_bytes: 1 << 30,
                ..Available::default()
            };
            let key = keys::available(&format!("bookie-{incarnation}"));
            let register = Txn::new().then(Op::put(key, available.encode_to_vec()));
            store.txn(register).await.expect("the store works");
        }
        store
    }

    async fn start_broker(
        world: Arc<World>,
        store: SharedStore,
        number: u64,
        is_for_kafka: bool,
    ) -> Self {
        let storage = Tasks::new("storage");
        let client = LedgerClient::new(LedgerClientParts {
            store: store.clone(),
            lease_status: LeaseStatus::always(),
            bookies: match is_for_kafka {
                true => world.network.view(1),
                false => Arc::new(world.loopback.clone()),
            },
            clock: world.shared_clock(),
            random: world.random.fork(),
            tasks: storage.clone(),
            config: LedgerClientConfig::default(),
            metrics: ClientMetrics::default(),
        });
        let managed = ManagedLedgers::new(ManagedLedgersParts {
            client,
            store: store.clone(),
            clock: WatchedClock::shared(&world),
            random: world.random.fork(),
            tasks: storage.clone(),
            // By default nothing expires in a broker's first hour.
            config: ManagedLedgerConfig {
                clock_proven: Duration::from_secs(1),
                ..ManagedLedgerConfig::default()
            },
            metrics: ManagedLedgerMetrics::default(),
            cold: None,
        });
        // Nobody connects to these ports: clients call the broker directly.
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut config = BrokerConfig::new(format!("broker-{number}"), any_port);
        // So that even a few timers gather.
        config.limits.timer_gathering = Duration::from_millis(40);
        if is_for_kafka {
            use geminga_broker::config::{KAFKA, ListenerConfig};
            config.set_listener(ListenerConfig::new(KAFKA, any_port));
        }
        let parts = BrokerParts {
            store: store.clone(),
            managed,
            lease_status: None,
            clock: WatchedClock::shared(&world),
            random: world.random.fork(),
            config,
            metrics: BrokerMetrics::default(),
        };
        let broker = Broker::start(parts, geminga_broker::ProtocolMetrics::default());
        let broker = broker.await.expect("the broker starts");
        Self { world, store, broker, storage, is_for_kafka }
    }

    pub(super) fn services(&self) -> Routes {
        self.broker.services()
    }

    pub(crate) fn connect_kafka(&self) -> DuplexStream {
        self.broker.connect_kafka()
    }

    /// Kills the broker, or stops it in order as an upgrade does, and starts the one with this number.
    pub(crate) async fn replace(self, number: u64, kills: bool) -> Self {
        let (world, store) = (Arc::clone(&self.world), self.store.clone());
        let is_for_kafka = self.is_for_kafka;
        self.end(kills).await;
        // The successor would dial a broker that is still registered.
        let brokers = RangeRequest { prefix: keys::brokers(), after: None, limit: 1, at: None };
        while !store.range(brokers.clone()).await.expect("the store works").items.is_empty() {
            sleep(Duration::from_secs(1)).await;
        }
        Self::start_broker(world, store, number, is_for_kafka).await
    }

    pub(crate) async fn stop(self) {
        self.end(false).await;
    }

    async fn end(self, kills: bool) {
        match kills {
            true => self.broker.kill(),
            false => self.broker.shutdown(STOP_GRACE).await,
        }
        self.storage.abort();
        if self.storage.panicked() > 0 {
            self.world.history.fail("panic", "a task of a segment panicked");
        }
    }
}
