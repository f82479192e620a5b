//! Dials servers, and explains failures with the address, its source, and the likely mistake.

use std::{
    collections::BTreeMap,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use geminga_proto::reason::Reason;
use geminga_runtime::tls::{ClientTls, Stream};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Instant, timeout},
};

use crate::{
    address::{Address, DEFAULT_PORT},
    credentials::Credentials,
    error::Error,
};

/// The connect timeout. If a redirect's target does not answer, it is reached through another server.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The part of the connect timeout that the dials of all servers share.
const DIALS_TIMEOUT: Duration = Duration::from_millis(3_800);
/// A server that has failed is dialed last for this long.
const SHUNNED_FOR: Duration = Duration::from_secs(30);
/// A server is left for a refusal at most this often, since all servers refuse while the metadata store is down.
const LEFT_EVERY: Duration = Duration::from_secs(1);
/// The owners that one dial tries besides the configured servers.
const OWNERS_MAX: usize = 2;

/// One or several servers. Each new connection goes to the next reachable one, and last to those that have failed most recently. A
/// server counts as failed from its dial until it answers.
#[derive(Clone, Debug)]
pub(crate) struct Dialer(Arc<Servers>);

#[derive(Debug, Default)]
struct Servers {
    addresses: Vec<Address>,
    tls: Option<ClientTls>,
    /// The name that certificates must have; none: each server's own.
    server_name: Option<String>,
    /// This dials an owner, whose certificate may also have its own name.
    is_owner: bool,
    /// The source of the addresses, in words.
    named_by: Option<String>,
    next: AtomicUsize,
    /// The number of connections since the last good one whose peer was not a Geminga server.
    strangers: AtomicUsize,
    /// The reasons why handshakes were refused.
    distrust: Mutex<BTreeMap<Address, String>>,
    has_answered: AtomicBool,
    /// The time until which each of these servers is dialed last.
    shunned: Mutex<BTreeMap<Address, Instant>>,
    /// The servers that were recently left for a refusal, and when.
    left: Mutex<BTreeMap<Address, Instant>>,
    /// When a server last answered `STANDBY`.
    standby_at: Mutex<Option<Instant>>,
}

/// Parses one or more addresses, separated by commas.
pub(crate) fn parse_addresses(text: &str) -> Result<Vec<Address>, Error> {
    let addresses: Vec<Address> = text
        .split(',')
        .map(str::trim)
        .filter(|address| !address.is_empty())
        .map(Address::parse)
        .collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err(Error::Unavailable("no server address is given".into()));
    }
    let is_https = addresses[0].is_https;
    if addresses.iter().any(|address| address.is_https != is_https) {
        return Err(Error::Unavailable(
            "either all server addresses begin with https://, or none".into(),
        ));
    }
    Ok(addresses)
}

impl Dialer {
    /// Accepts addresses separated by commas.
    pub(crate) fn parse(
        text: &str,
        named_by: Option<String>,
        credentials: &Credentials,
    ) -> Result<Self, Error> {
        let addresses = parse_addresses(text)?;
        let is_https = addresses[0].is_https;
        let (tls, server_name) = (credentials.tls(is_https)?, credentials.server_name.clone());
        Ok(Self(Arc::new(Servers { addresses, tls, server_name, named_by, ..Servers::default() })))
    }

    /// A dialer for an owner that one of these servers named. Its address may be a pod's, so its certificate may have the cluster's
    /// name instead.
    pub(crate) fn owner(&self, address: Address) -> Self {
        let (tls, server_name) = (self.0.tls.clone(), Some(self.cluster_name().to_owned()));
        Self(Arc::new(Servers {
            addresses: vec![address],
            tls,
            server_name,
            is_owner: true,
            ..Servers::default()
        }))
    }

    fn cluster_name(&self) -> &str {
        self.0.server_name.as_deref().unwrap_or(self.0.addresses[0].host())
    }

    pub(crate) fn is_owner(&self) -> bool {
        self.0.is_owner
    }

    /// The number of addresses.
    pub(crate) fn count(&self) -> usize {
        self.0.addresses.len()
    }

    /// The first address, as one name for all.
    pub(crate) fn url(&self) -> String {
        format!("{}://{}", if self.0.tls.is_some() { "https" } else { "http" }, self.0.addresses[0])
    }

    /// Changes when the client's certificate is renewed.
    pub(crate) fn certificate(&self) -> u64 {
        self.0.tls.as_ref().map_or(0, ClientTls::ends_at_s)
    }

    async fn connect(&self, server: &Address) -> io::Result<Stream> {
        let stream = TcpStream::connect(server.to_string()).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.0.tls else { return Ok(Stream::plain(stream)) };
        let (name, own_name) = if self.0.is_owner || !self.0.addresses.contains(server) {
            (self.cluster_name(), Some(server.host()))
        } else {
            (self.0.server_name.as_deref().unwrap_or(server.host()), None)
        };
        tls.connect(stream, name, own_name).await.inspect_err(|error| {
            if error.kind() == io::ErrorKind::InvalidData {
                self.on_distrust(server, format!("{}: {error}", self.named(&server.to_string())));
            }
        })
    }

    /// All addresses, and their source.
    pub(crate) fn names(&self) -> String {
        let names: Vec<String> = self.0.addresses.iter().map(ToString::to_string).collect();
        self.named(&names.join(", "))
    }

    fn named(&self, address: &str) -> String {
        match &self.0.named_by {
            Some(by) => format!("{address} (from {by})"),
            None => address.to_owned(),
        }
    }

    /// Makes new connections try other servers first.
    pub(crate) fn shun(&self, server: &Address) {
        let (mut shunned, now) = (self.0.shunned.lock(), Instant::now());
        shunned.retain(|_, until| *until > now);
        shunned.insert(server.clone(), now + SHUNNED_FOR);
    }

    /// Decides whether to leave a server that cannot work, and then shuns it.
    pub(crate) fn leaves(&self, server: &Address) -> bool {
        let (mut left, now) = (self.0.left.lock(), Instant::now());
        left.retain(|_, at| now < *at + LEFT_EVERY);
        if left.contains_key(server) {
            return false;
        }
        left.insert(server.clone(), now);
        self.shun(server);
        true
    }

    /// Leaves the owners out for a while, since only a configured address can lead to the other cluster.
    pub(crate) fn on_standby(&self) {
        *self.0.standby_at.lock() = Some(Instant::now());
    }

    /// The servers in the order in which a new connection tries them.
    fn candidates(&self, owners: Vec<Address>) -> Vec<Address> {
        let addresses = &self.0.addresses;
        let mut servers = addresses.clone();
        servers.rotate_left(self.0.next.fetch_add(1, Ordering::Relaxed) % addresses.len());
        if self.0.standby_at.lock().is_none_or(|at| at.elapsed() >= SHUNNED_FOR) {
            servers.extend(owners.into_iter().filter(|owner| !addresses.contains(owner)));
        }
        let (shunned, now) = (self.0.shunned.lock(), Instant::now());
        servers.sort_by_key(|server| shunned.get(server).copied().filter(|until| *until > now));
        servers.truncate(addresses.len() + OWNERS_MAX);
        servers
    }

    /// A connection to the next server, or to one after it. `owners`: further brokers that are known to be of the same cluster.
    ///
    /// # Errors
    /// The error from each server.
    pub(crate) async fn dial(&self, owners: Vec<Address>) -> io::Result<Wire> {
        let (mut kind, mut failures) = (io::ErrorKind::NotConnected, Vec::new());
        let servers = self.candidates(owners);
        for server in &servers {
            self.shun(server);
            let dial = self.connect(server);
            let error = match timeout(DIALS_TIMEOUT / servers.len() as u32, dial).await {
                Ok(Ok(stream)) => {
                    let (dialer, server) = (self.clone(), server.clone());
                    return Ok(Wire { stream, dialer, server, heard: false });
                }
                Ok(Err(error)) => error,
                Err(_) => io::Error::new(io::ErrorKind::TimedOut, "it does not answer"),
            };
            kind = error.kind();
            failures.push(format!(
                "{}: {error}{}",
                self.named(&server.to_string()),
                hint(server, kind)
            ));
        }
        Err(io::Error::new(kind, failures.join("; ")))
    }

    /// Records that a peer was not a Geminga server.
    pub(crate) fn on_stranger(&self) {
        self.0.strangers.fetch_add(1, Ordering::Relaxed);
    }

    /// A handshake was refused by one of the two sides.
    fn on_distrust(&self, server: &Address, words: String) {
        self.0.distrust.lock().insert(server.clone(), words);
    }

    /// Returns the error if TLS fails for every address. If it worked earlier, a certificate renewal may be in progress.
    pub(crate) fn distrust(&self) -> Option<Error> {
        let distrust = self.0.distrust.lock();
        let words: Vec<_> = self
            .0
            .addresses
            .iter()
            .map(|server| distrust.get(server).cloned())
            .collect::<Option<_>>()?;
        (!self.0.has_answered.load(Ordering::Relaxed)
            || self.0.tls.as_ref().is_some_and(ClientTls::has_expired))
        .then(|| Error::refused(Reason::Unauthenticated, words.join("; ")))
    }

    /// The error for a failed connection. If no server has ever answered, it names the addresses and a likely cause: Kafka's
    /// listener closes a gRPC connection without an answer.
    pub(crate) fn unavailable(&self, words: String) -> Error {
        let is_named = self.0.addresses.iter().any(|server| words.contains(&server.to_string()));
        if is_named || self.0.has_answered.load(Ordering::Relaxed) {
            return Error::Unavailable(words);
        }
        Error::Unavailable(format!(
            "{} gave no gRPC answer ({words}); it may be the port for Kafka clients; {}",
            self.names(),
            where_servers_are()
        ))
    }

    /// Whether no address leads to a Geminga server, so that waiting cannot help.
    pub(crate) fn is_mistaken(&self) -> bool {
        self.0.strangers.load(Ordering::Relaxed) >= self.0.addresses.len()
    }
}

fn hint(server: &Address, kind: io::ErrorKind) -> String {
    match kind {
        io::ErrorKind::ConnectionRefused if server.port() != DEFAULT_PORT => {
            format!("; servers listen on port {DEFAULT_PORT} by default")
        }
        _ => String::new(),
    }
}

/// A connection whose first answer shows whether its other side speaks HTTP/2 at all.
#[derive(Debug)]
pub(crate) struct Wire {
    stream: Stream,
    dialer: Dialer,
    server: Address,
    heard: bool,
}

impl Wire {
    pub(crate) fn server(&self) -> &Address {
        &self.server
    }

    /// TLS 1.3 reports a refused client certificate only after the handshake.
    fn unheard(&self, error: io::Error) -> io::Error {
        if self.heard || error.kind() != io::ErrorKind::InvalidData {
            return error;
        }
        let words = format!("{} does not take this client's certificate: {error}", self.server);
        self.dialer.on_distrust(&self.server, words.clone());
        io::Error::new(error.kind(), words)
    }

    /// Checks the first byte: HTTP/2 begins with the length of a short frame.
    fn hear(&mut self, first: u8) -> io::Result<()> {
        self.heard = true;
        let what = match first {
            0 => {
                self.dialer.0.strangers.store(0, Ordering::Relaxed);
                self.dialer.0.has_answered.store(true, Ordering::Relaxed);
                self.dialer.0.distrust.lock().remove(&self.server);
                self.dialer.0.shunned.lock().remove(&self.server);
                return Ok(());
            }
            0x15 | 0x16 => "answers with TLS, so its address begins with https://",
            b'H' => "answers with HTTP/1 and no gRPC",
            _ => "does not speak gRPC",
        };
        self.dialer.on_stranger();
        let server = self.dialer.named(&self.server.to_string());
        let words = format!("{server} {what}; {}", where_servers_are());
        Err(io::Error::new(io::ErrorKind::InvalidData, words))
    }
}

/// A hint for users whose address leads to something else.
pub(crate) fn where_servers_are() -> String {
    let health = DEFAULT_PORT + 1;
    format!("servers listen on port {DEFAULT_PORT} by default, {health} is for health and metrics")
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        ready!(Pin::new(&mut this.stream).poll_read(context, buffer))
            .map_err(|error| this.unheard(error))?;
        match buffer.filled().get(before) {
            Some(first) if !this.heard => Poll::Ready(this.hear(*first)),
            _ => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_server_that_takes_connections_and_stayed_silent_is_dialed_last() {
        let listen = async || TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let listeners = [listen().await, listen().await];
        let [frozen, other] = listeners.each_ref().map(|one| one.local_addr().expect("bound"));
        let dialer = Dialer::parse(&format!("{frozen},{other}"), None, &Credentials::default())
            .expect("two");
        let dial = async || dialer.dial(Vec::new()).await.expect("both listen");
        drop(dial().await);
        for _ in 0..3 {
            let mut wire = dial().await;
            assert_eq!(wire.server.to_string(), other.to_string());
            wire.hear(0).expect("HTTP/2");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_owner_is_dialed_first_only_while_the_configured_servers_are_shunned() {
        let dialer = Dialer::parse("given", None, &Credentials::default()).expect("one");
        let [given, owner] = ["given", "owner"].map(|host| Address::parse(host).expect("a host"));
        let first = || dialer.candidates(vec![owner.clone()]).remove(0);
        assert_eq!(first(), given);
        assert!(dialer.leaves(&given) && !dialer.leaves(&given), "once a second");
        assert_eq!(first(), owner);
        tokio::time::advance(SHUNNED_FOR).await;
        assert_eq!(first(), given);
        assert!(dialer.leaves(&given));
    }

    #[tokio::test]
    async fn each_connection_goes_to_the_next_server_that_can_be_dialed() {
        let listen = async || TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let (gone, one, two) = (listen().await, listen().await, listen().await);
        let address = |listener: &TcpListener| listener.local_addr().expect("bound").to_string();
        let (refuses, first, second) = (address(&gone), address(&one), address(&two));
        let servers = format!("{refuses}, {first},http://{second}/");
        drop(gone);
        let dialer =
            Dialer::parse(&servers, Some("the context prod".into()), &Credentials::default())
                .expect("three");
        for expected in [&first, &second, &first] {
            let wire = dialer.dial(Vec::new()).await.expect("two listen");
            assert_eq!(&wire.server.to_string(), expected);
        }
        drop((one, two));
        let refused = dialer.dial(Vec::new()).await.expect_err("nobody listens");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        for address in [refuses, first, second] {
            let named = format!("{address} (from the context prod): ");
            assert!(refused.to_string().contains(&named), "{refused}");
        }
        assert!(Dialer::parse(" , ", None, &Credentials::default()).is_err());
    }
}
