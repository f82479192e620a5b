//! Bookies in other processes. Each has connections for adds and as many for reads, chosen by ledger, so that no ack waits behind a
//! large answer. A connection is opened when something is to be sent.
//!
//! ```text
//! add, read, ... --> Link (bounded) --> Calls (pure) --next--> Outbox ==socket==> serve
//!      answer <---------------------------^ expire, fail_all    Inbox <==socket==    |
//! ```
//! A lost connection answers every waiting request with `Unknown(Disconnected)` at once. It changes no metadata: the writer
//! decides what follows, and sends its adds again (EC1).

mod calls;
mod connection;
mod link;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::{FutureExt, future::ready};
use geminga_proto::ids::{EntryId, Incarnation, LedgerId};
use geminga_runtime::{disk::Buffers, random::Random, tasks::Tasks, tls::Links};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::Instant};

use self::{
    calls::Waiter,
    link::{Link, Peer},
};
use super::{
    AddAnswer, AddReply, AddRequest, Answer, BookieRpc, Bookies, EntryRange, FenceAnswer,
    FenceRequest, LacAnswer, LedgersAnswer, ListAnswer, ReadAnswer, ReadRequest, RunAnswer,
    Unknown, directory::Resolve, wire::Request,
};
use crate::metrics::RpcMetrics;

/// A process opens one connection for adds to a bookie for this many cores, up to [`ADD_CONNECTIONS_MAX`], and as many for reads.
const CORES_PER_CONNECTION: usize = 4;
pub(super) const ADD_CONNECTIONS_MAX: usize = 16;

/// Settings of the connections to bookies.
#[derive(Clone, Debug)]
pub struct RemoteConfig {
    /// A bookie of another cluster refuses the connection.
    pub cluster_id: String,
    pub links: Links,
    /// The connections to each bookie over which adds are spread. Reads have as many more.
    pub add_connections: usize,
    /// Bytes queued for one bookie and on their way to it; beyond that a request is answered `Unknown(Busy)` at once.
    pub bytes_max: usize,
    /// The size of the pool for large answers of all bookies. Answers beyond it use new memory.
    pub buffer_bytes: usize,
    /// The timeout for resolving the address and connecting, and again for the handshake.
    pub connect_timeout: Duration,
    /// The connection is closed if the peer is silent for this long while a request is waiting.
    pub silence_max: Duration,
    /// Pause between pings on an idle connection; shorter than the silence that the bookie allows.
    pub idle_ping: Duration,
    /// The pause after a failed or lost connection, doubling; requests within it are answered `Disconnected` at once.
    pub retry_min: Duration,
    pub retry_max: Duration,
}

impl RemoteConfig {
    /// The defaults, for this cluster.
    #[must_use]
    pub fn new(cluster_id: impl Into<String>) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            cluster_id: cluster_id.into(),
            links: Links::default(),
            add_connections: (cores / CORES_PER_CONNECTION).clamp(1, ADD_CONNECTIONS_MAX),
            bytes_max: 64 * 1024 * 1024,
            buffer_bytes: 64 * 1024 * 1024,
            connect_timeout: Duration::from_secs(2),
            silence_max: Duration::from_secs(10),
            idle_ping: Duration::from_secs(30),
            retry_min: Duration::from_millis(50),
            retry_max: Duration::from_secs(2),
        }
    }
}

/// The bookies that `resolver` knows, over TCP. Clones share their connections.
#[derive(Clone, Debug)]
pub struct RemoteBookies {
    shared: Arc<RemoteParts>,
    peers: Arc<Mutex<BTreeMap<Incarnation, Arc<Handle>>>>,
}

#[derive(Debug)]
struct RemoteParts {
    config: RemoteConfig,
    resolver: Arc<dyn Resolve>,
    random: Random,
    tasks: Tasks,
    metrics: RpcMetrics,
    buffers: Buffers,
}

/// Peers without a connection and without a handle are forgotten when there are more than this.
const PEERS_KEPT: usize = 256;

impl RemoteBookies {
    /// Connections are opened only when there is something to send. When `tasks` end, all requests are answered `Disconnected`.
    #[must_use]
    pub fn new(
        config: RemoteConfig,
        resolver: Arc<dyn Resolve>,
        random: Random,
        tasks: Tasks,
        metrics: RpcMetrics,
    ) -> Self {
        let buffers = Buffers::in_small_pages(config.buffer_bytes);
        let shared = Arc::new(RemoteParts { config, resolver, random, tasks, metrics, buffers });
        Self { shared, peers: Arc::default() }
    }
}

impl Bookies for RemoteBookies {
    fn bookie(&self, incarnation: Incarnation) -> Arc<dyn BookieRpc> {
        let mut peers = self.peers.lock();
        if peers.len() > PEERS_KEPT && !peers.contains_key(&incarnation) {
            peers.retain(|_, handle| Arc::strong_count(handle) > 1 || handle.is_connected());
        }
        let handle = peers
            .entry(incarnation)
            .or_insert_with(|| Arc::new(Handle::new(incarnation, Arc::clone(&self.shared))));
        Arc::<Handle>::clone(handle)
    }

    fn registered(&self) -> Vec<Incarnation> {
        self.shared.resolver.registered()
    }
}

/// The handle that [`RemoteBookies`] returns.
#[derive(Debug)]
struct Handle {
    adds: Vec<Arc<Link>>,
    reads: Vec<Arc<Link>>,
}

impl Handle {
    fn new(incarnation: Incarnation, shared: Arc<RemoteParts>) -> Self {
        let count = shared.config.add_connections.max(1);
        let (bytes, answers) = (Default::default(), Default::default());
        let peer = Arc::new(Peer { incarnation, shared, bytes, answers });
        let link = || Arc::new(Link { peer: Arc::clone(&peer), state: Mutex::default() });
        let links = || (0..count).map(|_| link()).collect::<Vec<_>>();
        Self { adds: links(), reads: links() }
    }

    fn is_connected(&self) -> bool {
        self.adds.iter().chain(&self.reads).any(|link| Arc::strong_count(link) > 1)
    }

    #[inline]
    fn send(&self, request: Request, waiter: Waiter) {
        let link = match &request {
            // All bookies repair each other, and must not use up the connections that each of them allows.
            Request::Add(add) if add.recovery => &self.adds[0],
            Request::Add(add) => self.link_of(add.entry.ledger),
            Request::Fence(FenceRequest { ledger, .. })
            | Request::WriteLac { ledger, .. }
            | Request::ReadLac { ledger, .. } => self.link_of(*ledger),
            // A bookie lets each connection run some fencing reads beyond its budget.
            Request::Read(read) if !read.fence => &self.reads[self.place_of(read.ledger)],
            Request::Read(_) | Request::List { .. } | Request::Ledgers { .. } => &self.reads[0],
        };
        link.send(request, waiter);
    }

    fn link_of(&self, ledger: LedgerId) -> &Arc<Link> {
        &self.adds[self.place_of(ledger)]
    }

    /// Hashes the id, because the busy ledgers may be every second one.
    fn place_of(&self, ledger: LedgerId) -> usize {
        let hash = ledger.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        ((hash * self.adds.len() as u64) >> 32) as usize
    }

    /// The request is in its place in the queue when this returns.
    fn call<T: Send + 'static>(
        &self,
        request: Request,
        waiter: fn(oneshot::Sender<T>) -> Waiter,
        unknown: fn(Unknown) -> T,
    ) -> Answer<T> {
        let (sender, receiver) = oneshot::channel();
        self.send(request, waiter(sender));
        receiver
            .map(move |answer| answer.unwrap_or_else(|_| unknown(Unknown::Disconnected)))
            .boxed()
    }
}

impl BookieRpc for Handle {
    fn add(&self, request: AddRequest) -> Answer<AddAnswer> {
        self.call(Request::Add(request), |sender| Waiter::Add(sender.into()), AddAnswer::Unknown)
    }

    fn submit(&self, request: AddRequest, reply: AddReply) -> Option<Answer<()>> {
        self.send(Request::Add(request), Waiter::Add(reply));
        None
    }

    /// Completes once it is queued. Its arrival is never confirmed.
    fn write_lac(&self, to: Incarnation, ledger: LedgerId, lac: EntryId) -> Answer<()> {
        self.send(Request::WriteLac { to, ledger, lac }, Waiter::Nobody);
        ready(()).boxed()
    }

    fn fence(&self, request: FenceRequest) -> Answer<FenceAnswer> {
        self.call(Request::Fence(request), Waiter::Fence, FenceAnswer::Unknown)
    }

    fn read(&self, request: ReadRequest) -> Answer<ReadAnswer> {
        self.read_run(request).map(RunAnswer::into_answer).boxed()
    }

    fn read_run(&self, request: ReadRequest) -> Answer<RunAnswer> {
        self.call(Request::Read(request), Waiter::Read, RunAnswer::unknown)
    }

    fn read_lac(&self, to: Incarnation, ledger: LedgerId, deadline: Instant) -> Answer<LacAnswer> {
        let request = Request::ReadLac { to, ledger, deadline };
        self.call(request, Waiter::ReadLac, LacAnswer::Unknown)
    }

    fn answers(&self) -> u64 {
        self.reads[0].peer.answers.load(Ordering::Relaxed)
    }

    fn list(
        &self,
        to: Incarnation,
        ledger: LedgerId,
        range: EntryRange,
        deadline: Instant,
    ) -> Answer<ListAnswer> {
        let request = Request::List { to, ledger, range, deadline };
        self.call(request, Waiter::List, ListAnswer::Unknown)
    }

    fn ledgers(
        &self,
        to: Incarnation,
        generation: u8,
        range: EntryRange,
        deadline: Instant,
    ) -> Answer<LedgersAnswer> {
        let request = Request::Ledgers { to, generation, range, deadline };
        self.call(request, Waiter::Ledgers, LedgersAnswer::Unknown)
    }
}

#[cfg(test)]
mod tests;
