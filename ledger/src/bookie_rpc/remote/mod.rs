//! Bookies in other processes: one ordered stream of frames per incarnation, opened when something is to be sent.
//!
//! ```text
//! add, read, ... --push--> Calls (bounded, pure) --next--> Outbox ==socket==> serve
//!      answer <--tell--------^ expire, fail_all            Inbox <==socket==    |
//! ```
//! A lost connection answers every waiting request with `Unknown(Disconnected)` at once. It changes no metadata: the writer
//! decides what follows, and sends its adds again (EC1).

mod calls;
mod connection;

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use futures::{FutureExt, future::ready};
use geminga_proto::ids::{EntryId, Incarnation, LedgerId};
use geminga_runtime::{disk::Buffers, random::Random, tasks::Tasks, tls::Links};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

use self::calls::{Calls, Pushed, Waiter};
use super::{
    AddAnswer, AddReply, AddRequest, Answer, BookieRpc, Bookies, EntryRange, FenceAnswer,
    FenceRequest, LacAnswer, LedgersAnswer, ListAnswer, ReadAnswer, ReadRequest, Unknown,
    directory::Resolve, wire::Request,
};
use crate::metrics::RpcMetrics;

/// Settings of the connections to bookies.
#[derive(Clone, Debug)]
pub struct RemoteConfig {
    /// A bookie of another cluster refuses the connection.
    pub cluster_id: String,
    pub links: Links,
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
        Self {
            cluster_id: cluster_id.into(),
            links: Links::default(),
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
    peers: Arc<Mutex<BTreeMap<Incarnation, Arc<Peer>>>>,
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

/// One incarnation, as the requests see it.
struct Peer {
    incarnation: Incarnation,
    shared: Arc<RemoteParts>,
    state: Mutex<State>,
    /// There is something new to send, or an earlier deadline.
    wake: Notify,
}

struct State {
    calls: Calls,
    /// A task owns the connection, or is about to open it.
    connected: bool,
    /// No connection is attempted before this time.
    retry_at: Option<Instant>,
    failures: u32,
    answers: u64,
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
        let buffers = Buffers::new(config.buffer_bytes);
        let shared = Arc::new(RemoteParts { config, resolver, random, tasks, metrics, buffers });
        Self { shared, peers: Arc::default() }
    }
}

impl Bookies for RemoteBookies {
    fn bookie(&self, incarnation: Incarnation) -> Arc<dyn BookieRpc> {
        let mut peers = self.peers.lock();
        if peers.len() > PEERS_KEPT && !peers.contains_key(&incarnation) {
            peers.retain(|_, peer| Arc::strong_count(peer) > 1);
        }
        let peer = peers
            .entry(incarnation)
            .or_insert_with(|| Arc::new(Peer::new(incarnation, Arc::clone(&self.shared))));
        Arc::new(Handle(Arc::clone(peer)))
    }

    fn registered(&self) -> Vec<Incarnation> {
        self.shared.resolver.registered()
    }
}

/// The handle that [`RemoteBookies`] returns.
#[derive(Debug)]
struct Handle(Arc<Peer>);

impl Peer {
    fn new(incarnation: Incarnation, shared: Arc<RemoteParts>) -> Self {
        let calls = Calls::new(shared.config.bytes_max);
        let state = State { calls, connected: false, retry_at: None, failures: 0, answers: 0 };
        Self { incarnation, shared, state: Mutex::new(state), wake: Notify::new() }
    }

    /// Enqueues a request, or answers it with the reason for refusing it.
    fn send(self: &Arc<Self>, request: Request, waiter: Waiter) {
        let now = Instant::now();
        let mut state = self.state.lock();
        if !state.connected && state.retry_at.is_some_and(|at| now < at) {
            return waiter.tell_unknown(Unknown::Disconnected);
        }
        let Pushed::Taken { wake } = state.calls.push(request, waiter, now) else {
            self.shared.metrics.busy.inc();
            return;
        };
        let start = !std::mem::replace(&mut state.connected, true);
        drop(state);
        if start {
            let connection = connection::Connection::new(Arc::clone(self));
            self.shared.tasks.spawn("bookie connection", connection.run());
        } else if wake {
            self.wake.notify_one();
        }
    }
}

impl Handle {
    /// The request is in its place in the queue when this returns.
    fn call<T: Send + 'static>(
        &self,
        request: Request,
        waiter: fn(oneshot::Sender<T>) -> Waiter,
        unknown: fn(Unknown) -> T,
    ) -> Answer<T> {
        let (sender, receiver) = oneshot::channel();
        self.0.send(request, waiter(sender));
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
        self.0.send(Request::Add(request), Waiter::Add(reply));
        None
    }

    /// Completes once it is queued. Its arrival is never confirmed.
    fn write_lac(&self, to: Incarnation, ledger: LedgerId, lac: EntryId) -> Answer<()> {
        self.0.send(Request::WriteLac { to, ledger, lac }, Waiter::Nobody);
        ready(()).boxed()
    }

    fn fence(&self, request: FenceRequest) -> Answer<FenceAnswer> {
        self.call(Request::Fence(request), Waiter::Fence, FenceAnswer::Unknown)
    }

    fn read(&self, request: ReadRequest) -> Answer<ReadAnswer> {
        self.call(Request::Read(request), Waiter::Read, ReadAnswer::unknown)
    }

    fn read_lac(&self, to: Incarnation, ledger: LedgerId, deadline: Instant) -> Answer<LacAnswer> {
        let request = Request::ReadLac { to, ledger, deadline };
        self.call(request, Waiter::ReadLac, LacAnswer::Unknown)
    }

    fn answers(&self) -> u64 {
        self.0.state.lock().answers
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

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peer").field("incarnation", &self.incarnation).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
