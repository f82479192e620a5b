//! The parts that all actors of a run share: one store, one network, one clock, one history, all from one seed.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use geminga_ledger::{
    ClientMetrics, LedgerClient, LedgerClientConfig, LedgerClientParts,
    bookie_rpc::loopback::Loopback,
};
use geminga_metadata::{
    BUNDLES, Cluster, FaultPlan, FaultyStore, LeaseStatus, MemoryStore, Op, SharedStore, Txn,
    ensure_cluster, keys,
};
use geminga_proto::FEATURE_LEVEL;
use geminga_runtime::{
    clock::{Clock as _, ManualClock, SharedClock, Timestamp},
    random::Random,
    tasks::Tasks,
};

use super::{
    claims,
    coverage::Seen,
    history::History,
    network::Network,
    observe::ObservedStore,
    store_view::{StoreView, TxnBook},
};

/// One run's world. Actors hold it in an `Arc`.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) history: History,
    /// The seed's random numbers. Every actor takes a fork when it starts, so that its numbers do not depend on the others.
    pub(crate) random: Random,
    pub(crate) clock: ManualClock,
    /// The store below all faults, with every change recorded. Most actors use it through a faulty view.
    pub(crate) observed: SharedStore,
    pub(crate) loopback: Loopback,
    pub(crate) network: Network,
    /// Owner of tasks that outlive every process: messages and transactions on their way.
    pub(crate) ether: Tasks,
    next_ledger: AtomicU64,
    next_incarnation: AtomicU32,
    book: TxnBook,
    views: Mutex<Vec<StoreView>>,
    /// Whether the cluster's record was made.
    begun: AtomicBool,
}

/// Virtual time starts here.
const START: Timestamp = Timestamp(1_800_000_000_000);

impl World {
    /// A new world; call it inside the run's runtime.
    pub(crate) fn new(seed: u64, trace: bool) -> Arc<Self> {
        let history = History::new(trace);
        let random = Random::from_seed(seed);
        let ether = Tasks::new("ether");
        let book = TxnBook::default();
        let observed: SharedStore = Arc::new(ObservedStore::new(
            Arc::new(MemoryStore::new()),
            history.clone(),
            book.clone(),
        ));
        let loopback = Loopback::new();
        let network = Network::new(loopback.clone(), random.fork(), ether.clone(), history.clone());
        Arc::new(Self {
            history,
            random,
            clock: ManualClock::new(START),
            observed,
            book,
            loopback,
            network,
            ether,
            next_ledger: AtomicU64::new(1),
            next_incarnation: AtomicU32::new(1),
            views: Mutex::default(),
            begun: AtomicBool::new(false),
        })
    }

    /// Some clusters are in the middle of an upgrade at first: bookies store as the version before until the level rises (U2).
    pub(crate) async fn begin(&self) {
        if self.begun.swap(true, Ordering::Relaxed) {
            return;
        }
        let random = self.random.fork();
        if !random.chance(0.25) {
            return;
        }
        let made = ensure_cluster(&self.observed, &random, self.clock.now(), BUNDLES).await;
        let cluster = made.expect("the store below its faults works");
        let (store, history) = (self.observed.clone(), self.history.clone());
        let put = move |feature_level| {
            let value = Cluster { feature_level, ..cluster.clone() }.encode();
            let (store, txn) = (store.clone(), Txn::new().then(Op::put(keys::cluster(), value)));
            async move { store.txn(txn).await.expect("the store below its faults works") }
        };
        put(2).await;
        let after = Duration::from_millis(random.below(90_000));
        self.ether.spawn("upgrade", async move {
            tokio::time::sleep(after).await;
            put(FEATURE_LEVEL).await;
            history.saw(Seen::Upgraded);
            history.note("the cluster's feature level rises");
        });
    }

    /// A number no ledger has.
    pub(crate) fn next_ledger(&self) -> u64 {
        self.next_ledger.fetch_add(1, Ordering::Relaxed)
    }

    /// A number for a bookie that does not get its incarnation from the store.
    pub(crate) fn next_incarnation(&self) -> u32 {
        self.next_incarnation.fetch_add(1, Ordering::Relaxed)
    }

    /// A view of the store that can fail.
    pub(crate) fn store_view(&self, plan: FaultPlan) -> StoreView {
        let faulty = FaultyStore::new(self.observed.clone(), self.random.fork(), plan, &self.ether);
        let view = StoreView::new(faulty, self.book.clone(), self.history.clone());
        self.views.lock().expect("no panic in here").push(view.clone());
        view
    }

    /// A process over another store than the run's.
    pub(crate) fn client_of(&self, number: u32, store: SharedStore, plan: FaultPlan) -> ClientNode {
        let random = self.random.fork();
        let faulty = FaultyStore::new(store, random.fork(), plan, &self.ether);
        let view = StoreView::new(faulty, self.book.clone(), self.history.clone());
        self.client_over(number, view, random, LeaseStatus::always())
    }

    /// Ends all faults of the store and the network.
    pub(crate) fn heal(&self) {
        for view in self.views.lock().expect("no panic in here").iter() {
            view.set_plan(FaultPlan::default());
            view.set_partitioned(false);
        }
        self.network.heal();
    }

    /// A process with a ledger client in it.
    pub(crate) fn client(&self, number: u32, plan: FaultPlan) -> ClientNode {
        let random = self.random.fork();
        let store = self.store_view(plan);
        self.client_over(number, store, random, LeaseStatus::always())
    }

    /// As [`Self::client`], over a view of the store that the process also uses for other things.
    pub(crate) fn client_over(
        &self,
        number: u32,
        store: StoreView,
        random: Random,
        lease_status: LeaseStatus,
    ) -> ClientNode {
        let tasks = Tasks::new(format!("client-{number}"));
        let config = LedgerClientConfig {
            add_timeout: Duration::from_millis(500 + random.below(4_500)),
            read_timeout: Duration::from_millis(500 + random.below(4_500)),
            resend_for: Duration::from_millis(200 + random.below(20_000)),
            short_quorum_timeout: Duration::from_millis(500 + random.below(9_500)),
            lac_delay: Duration::from_millis(random.below(100)),
            seal_timeout: Duration::from_millis(100 + random.below(10_000)),
            recovery_timeout: Duration::from_millis(2_000 + random.below(30_000)),
            writer_entries_max: 4 + random.below(200) as usize,
            recovery_window: 1 + random.below(40) as usize,
            ..LedgerClientConfig::default()
        };
        let client = LedgerClient::new(LedgerClientParts {
            store: Arc::new(store.clone()),
            bookies: self.network.view(number),
            clock: self.shared_clock(),
            random,
            tasks: tasks.clone(),
            config,
            metrics: ClientMetrics::default(),
            lease_status: lease_status.clone(),
        });
        ClientNode { number, client, store, tasks, lease_status }
    }

    /// A process that starts no metadata change unless its claims are confirmed, and keeps confirming them (O3).
    pub(crate) fn leased_client(self: &Arc<Self>, number: u32, plan: FaultPlan) -> ClientNode {
        let random = self.random.fork();
        let (setter, lease_status) = LeaseStatus::new();
        let store = self.store_view(plan);
        let node = self.client_over(number, store.clone(), random, lease_status.clone());
        store.watch_lease_status(number, lease_status);
        node.tasks.spawn("claims", claims::confirm(Arc::clone(self), node.clone(), setter));
        node
    }

    /// The clock, as a handle.
    pub(crate) fn shared_clock(&self) -> SharedClock {
        Arc::new(self.clock.clone())
    }
}

/// A process that uses ledgers.
#[derive(Clone, Debug)]
pub(crate) struct ClientNode {
    pub(crate) number: u32,
    pub(crate) client: LedgerClient,
    pub(crate) store: StoreView,
    /// Owner of all tasks of the process: `abort` is kill -9.
    pub(crate) tasks: Tasks,
    /// Whether its claims are confirmed (O3).
    pub(crate) lease_status: LeaseStatus,
}
