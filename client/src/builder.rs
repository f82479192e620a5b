//! The client: the server's address, and the state that producers and consumers share.

use std::{path::PathBuf, sync::Arc, time::Duration};

use geminga_proto::{names::NamespaceName, v1::SegmentExplained};
use geminga_runtime::{random::Random, tasks::Tasks, tls::Trust};
use tokio::time::Instant;

use crate::{
    admin::Admin,
    backoff::Backoff,
    calls::{self, Peeked, PeekedRecords, Place, PullBuilder},
    connection::Connections,
    consumer::{ConsumerBuilder, Position, ReaderBuilder},
    credentials::{Credentials, Token},
    dial::parse_addresses,
    error::Error,
    half::HalfProducerBuilder,
    heartbeat::Interval,
    pattern::PatternBuilder,
    processor::ProcessorBuilder,
    producer::ProducerBuilder,
    record::StoredRecord,
    schemas::Schemas,
    stream_tasks::StreamTasks,
    table::TableBuilder,
    transaction::{HeldEpochs, TransactionBuilder},
};

/// The default server address.
const DEFAULT_SERVER: &str = "http://127.0.0.1:8650";

/// A handle to one server or cluster; clones share its connections. Connections are opened on first use.
#[derive(Clone, Debug)]
pub struct Client(Arc<ClientState>);

#[derive(Debug)]
struct ClientState {
    connections: Connections,
    random: Random,
    open_timeout: Duration,
    heartbeat: Interval,
    tasks: Tasks,
    streams: StreamTasks,
    held_epochs: HeldEpochs,
}

impl Drop for ClientState {
    fn drop(&mut self) {
        self.tasks.abort();
    }
}

/// The parts of a client that producers and consumers need. Holding them keeps the client's connections open.
#[derive(Clone, Debug)]
pub(crate) struct Parts {
    pub(crate) connections: Connections,
    pub(crate) random: Random,
    pub(crate) open_timeout: Duration,
    pub(crate) heartbeat: Interval,
    pub(crate) tasks: Tasks,
    client: Client,
}

impl Parts {
    /// Starts a segment's stream, which ends with [`Self::tasks`].
    pub(crate) fn spawn_stream(
        &self,
        name: &'static str,
        stream: impl Future<Output = ()> + Send + 'static,
    ) {
        self.client.0.streams.spawn(&self.tasks, name, Box::pin(stream));
    }

    /// The same parts, for tasks that end independently.
    pub(crate) fn sibling(&self, name: &str) -> Self {
        self.client.parts(name)
    }

    pub(crate) fn held_epochs(&self) -> &HeldEpochs {
        &self.client.0.held_epochs
    }
}

/// Settings of a [`Client`].
#[derive(Clone, Debug)]
pub struct ClientBuilder {
    server: String,
    named_by: Option<String>,
    credentials: Credentials,
    random: Option<Random>,
    open_timeout: Duration,
    wait_for_server: Duration,
    heartbeat: Interval,
    always_relay: bool,
    zone: Option<String>,
}

impl Client {
    /// Starts with the defaults: the server at `http://127.0.0.1:8650`.
    #[must_use]
    pub fn builder() -> ClientBuilder {
        ClientBuilder {
            server: DEFAULT_SERVER.to_owned(),
            named_by: None,
            credentials: Credentials::default(),
            random: None,
            open_timeout: Duration::from_secs(30),
            wait_for_server: Duration::ZERO,
            heartbeat: Interval::default(),
            always_relay: false,
            zone: None,
        }
    }

    /// Checks server addresses as [`ClientBuilder::server`] takes them. Nothing is connected.
    ///
    /// # Errors
    /// An address is invalid; the error says why.
    pub fn check_server(server: &str) -> Result<(), Error> {
        parse_addresses(server).map(drop)
    }

    /// A producer for a topic: `tenant/namespace/topic`, or a bare topic of `public/default`.
    #[must_use]
    pub fn producer(&self, topic: impl Into<String>) -> ProducerBuilder {
        ProducerBuilder::new(self.parts("producer"), topic.into())
    }

    /// A consumer of a subscription.
    #[must_use]
    pub fn consumer(
        &self,
        topic: impl Into<String>,
        subscription: impl Into<String>,
    ) -> ConsumerBuilder {
        ConsumerBuilder::new(self.parts("consumer"), topic.into(), subscription.into())
    }

    /// A reader of a topic. It needs no subscription, and settles nothing.
    #[must_use]
    pub fn reader(&self, topic: impl Into<String>) -> ReaderBuilder {
        ReaderBuilder::new(self.parts("reader"), topic.into())
    }

    /// A transaction: sends and acks of this client's producers and consumers that take effect together, or not at all.
    #[must_use]
    pub fn transaction(&self) -> TransactionBuilder {
        TransactionBuilder::new(self.parts("transaction"))
    }

    /// A producer of transactional messages, each published if and only if a local transaction commits.
    #[must_use]
    pub fn half_producer(&self, topic: impl Into<String>) -> HalfProducerBuilder {
        HalfProducerBuilder::new(self.clone(), topic.into())
    }

    /// A job that consumes, transforms and publishes, with each output stored exactly once.
    #[must_use]
    pub fn processor(
        &self,
        input: impl Into<String>,
        subscription: impl Into<String>,
        output: impl Into<String>,
    ) -> ProcessorBuilder {
        ProcessorBuilder::new(self.clone(), input.into(), subscription.into(), output.into())
    }

    /// The latest value of each key of a topic, kept current.
    #[must_use]
    pub fn table(&self, topic: impl Into<String>) -> TableBuilder {
        TableBuilder::new(self.clone(), topic.into())
    }

    /// A subscription on every topic of a namespace whose whole name matches a regular expression, including topics that are
    /// created later.
    #[must_use]
    pub fn pattern(
        &self,
        namespace: impl Into<String>,
        pattern: impl Into<String>,
        subscription: impl Into<String>,
    ) -> PatternBuilder {
        PatternBuilder::new(self.clone(), namespace.into(), pattern.into(), subscription.into())
    }

    pub(crate) fn random(&self) -> Random {
        self.0.random.clone()
    }

    pub(crate) fn connections(&self) -> Connections {
        self.0.connections.clone()
    }

    pub(crate) fn open_timeout(&self) -> Duration {
        self.0.open_timeout
    }

    /// Fetches a subscription's messages in one call, without a stream. Meant for jobs that run occasionally.
    #[must_use]
    pub fn pull(&self, topic: impl Into<String>, subscription: impl Into<String>) -> PullBuilder {
        PullBuilder::new(self.parts("pull"), topic.into(), subscription.into())
    }

    /// Reads at most `messages_max` stored messages of a segment (0 means one), without affecting any subscription. The result
    /// stops before any message that cannot be decoded.
    ///
    /// # Errors
    /// The server refused, or did not answer within the open timeout. [`Error::Damaged`] if the first messages cannot be decoded;
    /// it gives the offset to continue from.
    pub async fn peek(
        &self,
        topic: &str,
        segment: u32,
        from: Position,
        messages_max: u32,
    ) -> Result<Peeked, Error> {
        let PeekedRecords { messages, damaged, first_offset, next_offset, .. } =
            self.peek_records(topic, segment, from, messages_max).await?;
        let end = damaged.first().map_or(u64::MAX, |damage| damage.first);
        let before = messages.iter().take_while(|stored| stored.id.offset < end);
        let messages: Vec<_> = before.map(StoredRecord::to_stored).collect();
        match damaged.into_iter().next() {
            Some(damage) if messages.is_empty() => Err(damage.into()),
            _ => Ok(Peeked { messages, first_offset, next_offset }),
        }
    }

    /// Like [`Self::peek`], with null values and all headers. Messages that cannot be decoded are listed and skipped.
    ///
    /// # Errors
    /// The server refused, or did not answer within the open timeout.
    pub async fn peek_records(
        &self,
        topic: &str,
        segment: u32,
        from: Position,
        messages_max: u32,
    ) -> Result<PeekedRecords, Error> {
        calls::peek(&self.parts("peek"), topic, segment, from, messages_max).await
    }

    /// Moves a subscription, on all segments or one, and returns its new positions. The server revokes the messages that consumers
    /// hold, and delivers from the new position.
    ///
    /// # Errors
    /// The server refused, or did not answer within the open timeout. After a timeout the subscription may have moved.
    pub async fn seek(
        &self,
        topic: &str,
        subscription: &str,
        segment: Option<u32>,
        to: Position,
    ) -> Result<Vec<Place>, Error> {
        calls::seek(&self.parts("seek"), topic, subscription, segment, to).await
    }

    /// Explains for each segment why a subscription's messages are not being delivered.
    ///
    /// # Errors
    /// The server refused, or did not answer within the open timeout.
    pub async fn explain(
        &self,
        topic: &str,
        subscription: &str,
        segment: Option<u32>,
    ) -> Result<Vec<SegmentExplained>, Error> {
        calls::explain(&self.parts("explain"), topic, subscription, segment).await
    }

    /// The administration API: tenants, namespaces, topics and subscriptions.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.0.connections.clone(), self.0.open_timeout)
    }

    /// The schema registry of a namespace. Keep the result, since it caches the schemas that it has read.
    #[must_use]
    pub fn schemas(&self, namespace: &NamespaceName) -> Schemas {
        Schemas::new(self.parts("schemas"), namespace)
    }

    pub(crate) fn parts(&self, name: &str) -> Parts {
        Parts {
            connections: self.0.connections.clone(),
            random: self.0.random.clone(),
            open_timeout: self.0.open_timeout,
            heartbeat: self.0.heartbeat,
            tasks: self.0.tasks.child(name),
            client: self.clone(),
        }
    }
}

impl ClientBuilder {
    /// The address of any broker: `http://host:port`, or `https://` for TLS. The default port is 8650. Several addresses, separated
    /// by commas, are tried in turn.
    #[must_use]
    pub fn server(mut self, server: impl Into<String>) -> Self {
        self.server = server.into();
        self
    }

    /// The source of the server's address, such as `GEMINGA_SERVER` or `the context prod`. Connection errors name it.
    #[must_use]
    pub fn server_from(mut self, whence: impl Into<String>) -> Self {
        self.named_by = Some(whence.into());
        self
    }

    /// A token that does not change.
    #[must_use]
    pub fn token(self, token: impl Into<String>) -> Self {
        let token = token.into();
        self.token_from(move || token.clone())
    }

    /// A file with the token. It is read for each call and each new stream, so a renewed token is used automatically.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials.token = Some(Token::File(path.into()));
        self
    }

    /// A function that supplies the token for each call and each new stream. It must not block, so renew the token elsewhere.
    #[must_use]
    pub fn token_from(mut self, source: impl Fn() -> String + Send + Sync + 'static) -> Self {
        self.credentials.token = Some(Token::From(Arc::new(source)));
        self
    }

    /// The CA certificates (PEM) that verify servers, read for each connection. Default: the system's CAs.
    #[must_use]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials.files.trust = Trust::File(path.into());
        self
    }

    /// As [`Self::ca_file`], from memory.
    #[must_use]
    pub fn ca_pem(mut self, pem: impl Into<String>) -> Self {
        self.credentials.files.trust = Trust::Pem(pem.into());
        self
    }

    /// The client certificate and its key (PEM) for mTLS, read for each connection.
    #[must_use]
    pub fn certificate(
        mut self,
        cert_file: impl Into<PathBuf>,
        key_file: impl Into<PathBuf>,
    ) -> Self {
        self.credentials.files.identity = Some((cert_file.into(), key_file.into()));
        self
    }

    /// The name to expect in servers' certificates, if it differs from the host in their address.
    #[must_use]
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.credentials.server_name = Some(name.into());
        self
    }

    /// The source of random numbers, for tests that are reproducible from a seed.
    #[must_use]
    pub fn random(mut self, random: Random) -> Self {
        self.random = Some(random);
        self
    }

    /// The timeout for opening a producer or consumer, and for an administrative call. Default 30 s.
    #[must_use]
    pub fn open_timeout(mut self, timeout: Duration) -> Self {
        self.open_timeout = timeout;
        self
    }

    /// Connects when the client is built, and retries for this long, since the server may still be starting. Default zero:
    /// connections are opened on first use.
    #[must_use]
    pub fn wait_for_server(mut self, time: Duration) -> Self {
        self.wait_for_server = time;
        self
    }

    /// The heartbeat interval for both sides of a producer's or consumer's stream. A stream that is silent for three intervals is
    /// closed and reopened, so a client leaves a hung server, and a hung consumer gives up its messages. Clamped to between a
    /// second and a day; zero turns heartbeats off. Default 10 s.
    #[must_use]
    pub fn heartbeat(mut self, interval: Duration) -> Self {
        self.heartbeat = Interval::new(interval);
        self
    }

    /// Connects only to the configured servers, which relay to each segment's owner. By default the client dials the owners, and
    /// asks for a relay only if it cannot reach one. Use it with a broker's own admin token, which no other broker accepts.
    #[must_use]
    pub fn always_relay(mut self) -> Self {
        self.always_relay = true;
        self
    }

    /// The client's availability zone. Streams of a diskless topic go to brokers there. Default: the environment variable
    /// `GEMINGA_ZONE`. Without one, or if it is empty, the zone is that of the configured server.
    #[must_use]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = Some(zone.into());
        self
    }

    /// Builds the client.
    ///
    /// # Errors
    /// The server's address is invalid, a token or certificate is unusable, or the wait for the server timed out.
    pub async fn build(self) -> Result<Client, Error> {
        let zone = self.zone.clone().or_else(|| std::env::var("GEMINGA_ZONE").ok());
        let connections = Connections::new(
            &self.server,
            self.named_by.clone(),
            &self.credentials,
            self.always_relay,
            zone.unwrap_or_default(),
        )?;
        let random = self.random.clone().unwrap_or_else(Random::from_os);
        if !self.wait_for_server.is_zero() {
            let deadline = Instant::now() + self.wait_for_server;
            connections.reach(Backoff::new(random.clone()), deadline).await?;
        }
        let Self { open_timeout, heartbeat, .. } = self;
        let (tasks, held_epochs) = (Tasks::new("client"), HeldEpochs::default());
        let state = ClientState {
            connections,
            random,
            open_timeout,
            heartbeat,
            tasks,
            streams: StreamTasks::default(),
            held_epochs,
        };
        Ok(Client(Arc::new(state)))
    }
}
