//! Whole brokers over in-memory bookies, an in-memory metadata store and in-memory cold storage.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use geminga_broker::{
    Broker, BrokerConfig, BrokerParts,
    config::{KAFKA, ListenerAddressing, ListenerConfig, PeerTransport},
    metrics::BrokerMetrics,
    restore,
};
use geminga_ledger::{
    ClientMetrics, LedgerClient, LedgerClientConfig, LedgerClientParts, Quorum,
    bookie_rpc::memory::{AddMode, MemoryBookie},
    entry::Entry,
};
use geminga_managed_ledger::{
    ColdStorage, ManagedLedgerConfig, ManagedLedgerMetrics, ManagedLedgers, ManagedLedgersParts,
    salvage::SalvageParts,
};
use geminga_metadata::{
    Backup, FaultPlan, FaultyStore, LeaseStatus, MemoryStore, Op, RangeRequest, SharedStore, Txn,
    keys,
};
use geminga_proto::{
    ids::{Incarnation, LedgerId},
    storage::v1::Available,
};
use geminga_runtime::tasks::Tasks;
use prost::Message;
use tokio::time::{Instant, sleep};

use super::{
    Plan,
    calls::{Calls, Peer, address_of},
    diskless::Stores,
    mirrors::Region,
};
use crate::harness::{
    application::server::WatchedClock,
    network,
    restore_run::read_backup,
    store_view::{StoreView, TxnBook},
    world::World,
};

/// Their incarnations are counted from 1, and those of a second cluster follow.
pub(super) const BOOKIES: u32 = 3;
/// The time that a broker has to stop.
const STOP_GRACE: Duration = Duration::from_secs(5);
/// A broker that reaches the store again has dropped its lost segments after this time.
const STALE_FOR: Duration = Duration::from_secs(8);

pub(super) struct Cluster {
    world: Arc<World>,
    pub(super) calls: Arc<Calls>,
    bookies: Vec<MemoryBookie>,
    cold: ColdStorage,
    region: Option<Region>,
    diskless: Option<Arc<Stores>>,
    state: Mutex<State>,
}

struct State {
    store: SharedStore,
    generation: u8,
    processes: BTreeMap<u64, Process>,
}

/// The parts of a broker's process beside the broker.
struct Process {
    store: StoreView,
    /// Owner of the tasks of ledgers and segments.
    storage: Tasks,
}

impl Cluster {
    pub(super) async fn start(
        world: &Arc<World>,
        plan: &Plan,
        region: Option<Region>,
        diskless: Option<Arc<Stores>>,
    ) -> Self {
        let before = region.as_ref().map_or(0, |region| BOOKIES * region.side as u32);
        let bookies: Vec<_> =
            (1..=BOOKIES).map(|at| MemoryBookie::new(Incarnation(before + at))).collect();
        for bookie in &bookies {
            world.loopback.attach(bookie.incarnation(), Arc::new(bookie.clone()));
        }
        let delay_max = plan.bookie_delay_ms_max;
        world.network.set_weather(network::Weather { delay_max, ..Default::default() });
        world.network.draw_by_time();
        let store: SharedStore = Arc::new(MemoryStore::new());
        let state = Mutex::new(State { store, generation: 0, processes: BTreeMap::new() });
        let calls = Calls::new(world);
        let cold = diskless.as_ref().map_or_else(ColdStorage::in_memory, |stores| stores.cold());
        let cluster =
            Self { world: Arc::clone(world), calls, bookies, cold, region, diskless, state };
        cluster.fill_disks(false).await;
        cluster.start_all(plan).await;
        cluster
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic in here")
    }

    pub(super) fn store(&self) -> SharedStore {
        self.state().store.clone()
    }

    /// Every bookie's copies of a ledger's entries.
    pub(super) fn entries(&self, ledger: LedgerId) -> Vec<Entry> {
        self.bookies.iter().flat_map(|bookie| bookie.held(ledger).into_values()).collect()
    }

    /// Nearly full disks take only urgent entries (D10).
    pub(super) async fn fill_disks(&self, is_full: bool) {
        for bookie in &self.bookies {
            bookie.set_mode(if is_full { AddMode::UrgentOnly } else { AddMode::Writable });
            let available = Available {
                format: 1,
                incarnation: bookie.incarnation().0,
                writable: !is_full,
                takes_urgent: true,
                disk_free_bytes: if is_full { 1 << 26 } else { 1 << 30 },
                disk_total_bytes: 1 << 30,
                generation: self.state().generation.into(),
                ..Available::default()
            };
            let key = keys::available(&format!("bookie-{}", available.incarnation));
            let register = Txn::new().then(Op::put(key, available.encode_to_vec()));
            self.store().txn(register).await.expect("the store works");
        }
    }

    pub(super) async fn start_all(&self, plan: &Plan) {
        for number in 0..plan.brokers {
            self.start_broker(plan, number).await;
        }
    }

    pub(super) async fn start_broker(&self, plan: &Plan, number: u64) {
        let (world, storage) = (&self.world, Tasks::new("storage"));
        let mut store =
            self.region.as_ref().map_or_else(|| self.store(), |it| it.store(self.store()));
        let mut config = self.broker_config(plan, number);
        let mut of_storage = storage_config(plan, self.state().generation);
        if let Some(stores) = &self.diskless {
            store = stores.metadata(store);
            stores.configure(&mut config, &mut of_storage);
        }
        let store =
            FaultyStore::new(store, world.random.fork(), FaultPlan::default(), &world.ether);
        let view = StoreView::new(store, TxnBook::default(), world.history.clone());
        let view = view.apart(Duration::from_millis(1 + number));
        let store: SharedStore = Arc::new(view.clone());
        let (setter, lease_status) = LeaseStatus::new();
        let client = LedgerClient::new(LedgerClientParts {
            store: store.clone(),
            lease_status,
            bookies: world.network.view(number as u32),
            clock: world.shared_clock(),
            random: world.random.fork(),
            tasks: storage.clone(),
            config: LedgerClientConfig::default(),
            metrics: ClientMetrics::default(),
        });
        let managed = ManagedLedgers::new(ManagedLedgersParts {
            client,
            store: store.clone(),
            clock: WatchedClock::shared(world),
            random: world.random.fork(),
            tasks: storage.clone(),
            config: of_storage,
            metrics: ManagedLedgerMetrics::default(),
            cold: Some(self.cold.clone()),
        });
        let parts = BrokerParts {
            store,
            managed,
            lease_status: Some(setter),
            clock: WatchedClock::shared(world),
            random: world.random.fork(),
            config,
            metrics: BrokerMetrics::default(),
        };
        let broker = Broker::start(parts, geminga_broker::ProtocolMetrics::default());
        self.calls.attach(number, broker.await.expect("the broker starts"), storage.token());
        self.state().processes.insert(number, Process { store: view, storage });
        world.history.note(format!("broker {number} serves"));
    }

    fn broker_config(&self, plan: &Plan, number: u64) -> BrokerConfig {
        // Nobody connects to these ports: all calls stay in this process.
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut config = BrokerConfig::new(format!("broker-{number}"), any_port);
        config.listeners[0].advertise = Some(address_of(number));
        config.set_listener(ListenerConfig {
            advertise: Some("front:9092".to_owned()),
            addressing: ListenerAddressing::Front,
            ..ListenerConfig::new(KAFKA, any_port)
        });
        let peer = Peer { calls: Arc::clone(&self.calls), number };
        let transport: Arc<dyn PeerTransport> = match &self.region {
            Some(region) => region.transport(peer),
            None => Arc::new(peer),
        };
        config.peer_transport = Some(transport);
        // Otherwise a policy would load the segments, and these would wake their coordinators.
        config.unasked_interval = Duration::from_secs(3_600);
        // No round of the collector falls into a run without diskless topics, so it draws none of the store's faults.
        config.diskless.generation_interval = Duration::from_secs(3_600);
        if plan.idles {
            config.unload_after = Duration::from_secs(6);
        }
        config.limits.coordinator_snapshot_bytes = plan.snapshot_bytes;
        config.limits.consumer_grace = Duration::from_millis(plan.consumer_grace_ms);
        config.limits.transaction_outcomes_kept = Duration::from_millis(plan.outcomes_kept_ms);
        config
    }

    pub(super) fn kill(&self, number: u64) {
        if let Some(broker) = self.calls.detach(number) {
            broker.kill();
            self.end_process(number);
        }
    }

    pub(super) fn kill_all(&self) {
        let numbers: Vec<u64> = self.state().processes.keys().copied().collect();
        numbers.into_iter().for_each(|number| self.kill(number));
    }

    /// Stops a broker as an upgrade does.
    pub(super) async fn stop(&self, number: u64) {
        if let Some(broker) = self.calls.detach(number) {
            broker.shutdown(STOP_GRACE).await;
            self.end_process(number);
        }
    }

    fn end_process(&self, number: u64) {
        let Process { storage, .. } = self.state().processes.remove(&number).expect("it runs");
        storage.abort();
        if storage.panicked() > 0 {
            self.world.history.fail("panic", "a task of a segment panicked");
        }
    }

    /// Cuts a broker off from the metadata store for a while. Other brokers take its segments, and it keeps answering.
    pub(super) async fn isolate(&self, number: u64, time: Duration) {
        self.calls.set_stale(number, Instant::now() + time + STALE_FOR);
        self.partition(number, true);
        sleep(time).await;
        self.partition(number, false);
    }

    pub(super) fn partition(&self, number: u64, is_partitioned: bool) {
        self.state().processes[&number].store.set_partitioned(is_partitioned);
    }

    /// Revokes the lease of every broker, as a leader of etcd can after a freeze (T26).
    pub(super) async fn end_leases(&self) {
        let brokers = RangeRequest { prefix: keys::brokers(), after: None, limit: 100, at: None };
        let brokers = self.store().range(brokers).await.expect("the store works");
        for lease in brokers.items.iter().filter_map(|broker| broker.lease) {
            self.store().revoke_lease(lease).await.expect("the store works");
        }
    }

    /// Sets the faults of the metadata store, for the brokers that run now.
    pub(super) fn set_store_faults(&self, plan: &FaultPlan) {
        self.state().processes.values().for_each(|process| process.store.set_plan(plan.clone()));
    }

    pub(super) async fn back_up(&self) -> Backup {
        read_backup(&self.store()).await
    }

    /// Replaces the metadata store, as `geminga restore` does. No broker may run.
    pub(super) async fn restore(&self, backup: &Backup) -> Result<restore::RestoreReport, String> {
        let (store, random): (SharedStore, _) =
            (Arc::new(MemoryStore::new()), self.world.random.fork());
        let begun = restore::begin(&store, &random, Some(backup)).await;
        let generation = begun.map_err(|error| error.to_string())?.generation;
        *self.state() = State { store: store.clone(), generation, processes: BTreeMap::new() };
        self.bookies.iter().for_each(|bookie| bookie.join(generation));
        self.fill_disks(false).await;
        let finish = restore::finish(SalvageParts {
            store: store.clone(),
            bookies: Arc::new(self.world.loopback.clone()),
            away: 0,
            generation,
            accept_loss: false,
            quorum: Quorum::default(),
            cold: Some(self.cold.clone()),
            random,
            now_ms: self.world.shared_clock().now().0,
        });
        let report = Box::pin(finish).await.map_err(|error| error.to_string())?;
        if !report.is_loss_known() || report.salvaged.lost_messages > 0 {
            return Err(format!("the restore is not clean: {report:?}"));
        }
        restore::confirm(&store).await.map_err(|error| error.to_string())?;
        Ok(report)
    }
}

fn storage_config(plan: &Plan, generation: u8) -> ManagedLedgerConfig {
    let defaults = ManagedLedgerConfig::default();
    ManagedLedgerConfig {
        generation,
        roll_bytes: plan.roll_bytes,
        chapter_rows: 4,
        snapshot_after_bytes: plan.snapshot_bytes,
        dedup_snapshot_bytes: plan.snapshot_bytes,
        aborts_kept: plan.aborts_kept,
        cache_bytes: if plan.has_cache { defaults.cache_bytes } else { 0 },
        idle_after: if plan.idles { Duration::from_secs(3) } else { defaults.idle_after },
        clock_proven: Duration::from_secs(1),
        // A replaced owner keeps answering for the whole time that it is cut off.
        probe_overdue: Duration::from_secs(60),
        ..defaults
    }
}
