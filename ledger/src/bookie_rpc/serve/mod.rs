//! The bookie's side of the data plane: accepts connections and carries their requests out, in the order of arrival.
//!
//! ```text
//! serve --accept--> connection task (one each): handshake, then
//!     Inbox --decode--> the bookie, in order --> answers, as they come --encode--> Outbox
//! ```
//! A failure on one connection closes only that connection: bad bytes, a silent or slow peer, or even a panic.

mod connection;
mod memory;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use geminga_runtime::{
    disk::Buffers,
    metrics::Counted,
    tasks::Tasks,
    tls::{Links, Peer, Stream},
};
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use self::memory::InFlight;
use super::{
    BookieRpc,
    handshake::{self, HandshakeError},
    remote::ADD_CONNECTIONS_MAX,
};
use crate::metrics::RpcMetrics;

/// The brokers and bookies that can be connected at once, each with all its connections.
const NODES_MAX: usize = 1_024;

/// Settings of the bookie's side.
#[derive(Clone, Debug)]
pub struct ServeConfig {
    /// Nodes of other clusters are refused.
    pub cluster_id: String,
    pub links: Links,
    /// Connections beyond it are refused by the handshake.
    pub connections_max: usize,
    /// Bytes that one connection's requests hold until their answers are in the socket; beyond it nothing more is read from
    /// it. Exceeded by one frame at most.
    pub connection_bytes_max: usize,
    /// The same for all connections together; exceeded by one frame per connection at most.
    pub total_bytes_max: usize,
    /// Bytes of running reads and of answers that are not in their sockets yet, of all connections. Beyond it, a connection begins
    /// only a few reads at a time, once its answers are written.
    pub answers_bytes_max: usize,
    /// The size of the pool for large requests of all connections. Requests beyond it use new memory.
    pub buffer_bytes: usize,
    /// The time that a peer may take to identify itself.
    pub handshake_timeout: Duration,
    /// A peer that reads none of its answers for this long is disconnected.
    pub write_stall: Duration,
    /// A peer that sends nothing for this long is considered dead. It is three times the pause between a client's idle pings.
    pub silence_max: Duration,
}

impl ServeConfig {
    /// The defaults, for this cluster.
    #[must_use]
    pub fn new(cluster_id: impl Into<String>) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            links: Links::default(),
            connections_max: NODES_MAX * 2 * ADD_CONNECTIONS_MAX,
            connection_bytes_max: 64 * 1024 * 1024,
            total_bytes_max: 512 * 1024 * 1024,
            answers_bytes_max: 1024 * 1024 * 1024,
            buffer_bytes: 64 * 1024 * 1024,
            handshake_timeout: Duration::from_secs(10),
            write_stall: Duration::from_secs(10),
            silence_max: Duration::from_secs(90),
        }
    }
}

/// The state shared by all connections.
#[derive(Debug)]
struct Server {
    bookie: Arc<dyn BookieRpc>,
    config: ServeConfig,
    metrics: RpcMetrics,
    /// Bytes of requests that are not answered yet, of all connections.
    memory: Arc<InFlight>,
    /// See [`ServeConfig::answers_bytes_max`].
    answers: Arc<InFlight>,
    /// The bytes that a running read counts for its last entry: the largest payload that was read so far, and at least [`USUAL_ENTRY_BYTES_MAX`].
    entry_bytes: AtomicUsize,
    connections: Arc<AtomicUsize>,
    closing: CancellationToken,
    buffers: Buffers,
}

/// The largest payload of an entry unless a broker's message size is raised: 11.5 MiB.
const USUAL_ENTRY_BYTES_MAX: usize = 23 << 19;

impl Server {
    fn new(
        bookie: Arc<dyn BookieRpc>,
        config: ServeConfig,
        metrics: RpcMetrics,
        closing: CancellationToken,
    ) -> Self {
        let memory =
            Arc::new(InFlight::new(config.total_bytes_max, metrics.in_flight_bytes.clone()));
        let answers = Arc::new(InFlight::new(config.answers_bytes_max, Default::default()));
        let (buffers, connections) = (Buffers::new(config.buffer_bytes), Arc::default());
        let entry_bytes = AtomicUsize::new(USUAL_ENTRY_BYTES_MAX);
        Self {
            bookie,
            config,
            metrics,
            memory,
            answers,
            entry_bytes,
            connections,
            closing,
            buffers,
        }
    }
}

/// Pause after the operating system refused to accept, as when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves `bookie` on `listener` until `closing` is cancelled. That also closes the connections, and their peers treat unanswered
/// requests as unknown. Connections run as tasks of `tasks`. Dropping the future stops accepting, but existing connections
/// continue.
pub async fn serve(
    listener: TcpListener,
    bookie: Arc<dyn BookieRpc>,
    config: ServeConfig,
    metrics: RpcMetrics,
    tasks: &Tasks,
    closing: CancellationToken,
) {
    let shared = Arc::new(Server::new(bookie, config, metrics, closing));
    let mut refused = false;
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.closing.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) => {
                refused = false;
                let place = Place::take(&shared);
                tasks.spawn("bookie rpc connection", receive(Arc::clone(&shared), stream, place));
            }
            Err(error) => {
                if !std::mem::replace(&mut refused, true) {
                    tracing::warn!(%error, "connections cannot be accepted now");
                }
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// A connection's permit among `connections_max`. A refused connection holds an extra permit until the refusal was sent.
struct Place {
    connections: Arc<AtomicUsize>,
    number: usize,
}

impl Place {
    fn take(shared: &Server) -> Self {
        let connections = Arc::clone(&shared.connections);
        let number = connections.fetch_add(1, Ordering::AcqRel) + 1;
        Self { connections, number }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.connections.fetch_sub(1, Ordering::AcqRel);
    }
}

async fn receive(shared: Arc<Server>, stream: TcpStream, place: Place) {
    let (config, metrics) = (&shared.config, &shared.metrics);
    if place.number > config.connections_max * 2 {
        metrics.handshakes_refused.inc();
        return; // no time to tell it why
    }
    let has_capacity = place.number <= config.connections_max;
    let late = || io::Error::from(io::ErrorKind::TimedOut);
    let (address, _only_slower_without) = (stream.peer_addr().ok(), stream.set_nodelay(true));
    let (mut stream, tls) = Stream::accept(stream, config.links.tls.as_ref());
    let shake = async {
        stream.shaken().await.map_err(|error| {
            tls.failure().map_or(error.into(), |why| HandshakeError::NoMember(why.to_owned()))
        })?;
        match tls.peer() {
            Peer::Member(_) => {}
            Peer::Plain if !config.links.members_need_tls => {}
            Peer::Plain => {
                return Err(HandshakeError::NoMember(
                    "it speaks plain text, and tls.internal is require".to_owned(),
                ));
            }
            _ => return Err(HandshakeError::NoMember("it has no certificate of one".to_owned())),
        }
        handshake::answer(&mut stream, &config.cluster_id, has_capacity).await
    };
    let shaken = tokio::select! {
        biased;
        () = shared.closing.cancelled() => return,
        shaken = timeout(config.handshake_timeout, shake) => shaken,
    };
    match shaken.unwrap_or_else(|_| Err(late().into())) {
        Ok(_version) => stream.set_bulk(),
        Err(HandshakeError::Io(error)) => {
            metrics.connects_failed.inc();
            tracing::debug!(%error, "connection ended before its handshake");
            return;
        }
        Err(error) => {
            metrics.handshakes_refused.inc();
            tracing::warn!(?address, %error, "connection refused");
            return;
        }
    }
    let _counted = Counted::new(&metrics.connections);
    let (mut reader, mut writer) = tokio::io::split(stream);
    let end = connection::Connection::new(&shared).run(&mut reader, &mut writer).await;
    tracing::info!(%end, "bookie rpc connection ended");
}

/// Bytes in flight that a connection holds; given back when it ends.
struct Held {
    memory: Arc<InFlight>,
    bytes: usize,
}

impl Held {
    fn new(memory: &Arc<InFlight>) -> Self {
        Self { memory: Arc::clone(memory), bytes: 0 }
    }

    fn take(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.memory.take(bytes);
    }

    fn resize(&mut self, bytes: usize) {
        match bytes.checked_sub(self.bytes) {
            Some(0) => {}
            Some(more) => self.take(more),
            None => self.give_back(self.bytes - bytes),
        }
    }

    fn give_back(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.memory.give_back(bytes);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.memory.give_back(self.bytes);
    }
}

#[cfg(test)]
mod tests;
