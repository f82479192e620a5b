//! The client: where the server is, and what producers and consumers share.

use std::{path::PathBuf, sync::Arc, time::Duration};

use geminga_proto::v1::SegmentExplained;
use geminga_runtime::{random::Random, tasks::Tasks, tls::Trust};
use tokio::time::Instant;

use crate::{
    admin::Admin,
    backoff::Backoff,
    calls::{self, Peeked, PeekedRecords, Place, PullBuilder},
    connection::Connections,
    consumer::{ConsumerBuilder, Position, ReaderBuilder},
    credentials::{Credentials, Token},
    error::Error,
    heartbeat::Interval,
    pattern::PatternBuilder,
    processor::ProcessorBuilder,
    producer::ProducerBuilder,
    record::StoredRecord,
    table::TableBuilder,
};

/// Where a client looks for a server unless told otherwise.
const DEFAULT_SERVER: &str = "http://127.0.0.1:8650";

/// A handle to one server or cluster; clones share its connections. Connections are made when first used.
#[derive(Clone, Debug)]
pub struct Client(Arc<ClientState>);

#[derive(Debug)]
struct ClientState {
    connections: Connections,
    random: Random,
    open_timeout: Duration,
    heartbeat: Interval,
    tasks: Tasks,
}

impl Drop for ClientState {
    fn drop(&mut self) {
        self.tasks.abort();
    }
}

/// What producers and consumers need of their client. Holding it keeps the client's connections.
#[derive(Clone, Debug)]
pub(crate) struct Parts {
    pub(crate) connections: Connections,
    pub(crate) random: Random,
    pub(crate) open_timeout: Duration,
    pub(crate) heartbeat: Interval,
    pub(crate) tasks: Tasks,
    _client: Client,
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
        }
    }

    /// Checks server addresses as [`ClientBuilder::server`] takes them. Nothing is connected.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check_server(server: &str) -> Result<(), Error> {
        Connections::new(server, None, &Credentials::default()).map(drop)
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

    /// A reader of a topic: no subscription, nothing is settled.
    #[must_use]
    pub fn reader(&self, topic: impl Into<String>) -> ReaderBuilder {
        ReaderBuilder::new(self.parts("reader"), topic.into())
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

    /// A subscription on every topic of a namespace whose name matches a regular expression, as a whole; also on those
    /// that are created later.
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

    /// Some messages of a subscription at once, without a stream: for jobs that run now and then.
    #[must_use]
    pub fn pull(&self, topic: impl Into<String>, subscription: impl Into<String>) -> PullBuilder {
        PullBuilder::new(self.parts("pull"), topic.into(), subscription.into())
    }

    /// At most `messages_max` messages of a segment as they are stored (0: one). No subscription changes by it. The result
    /// ends before messages that cannot be decoded.
    ///
    /// # Errors
    /// A refusal, or that the server does not answer within the open timeout. [`Error::Damaged`] if the first messages cannot be
    /// decoded: it says where to go on.
    pub async fn peek(
        &self,
        topic: &str,
        segment: u32,
        from: Position,
        messages_max: u32,
    ) -> Result<Peeked, Error> {
        let PeekedRecords { messages, damaged, first_offset, next_offset } =
            self.peek_records(topic, segment, from, messages_max).await?;
        let end = damaged.first().map_or(u64::MAX, |damage| damage.first);
        let before = messages.iter().take_while(|stored| stored.id.offset < end);
        let messages: Vec<_> = before.map(StoredRecord::to_stored).collect();
        match damaged.into_iter().next() {
            Some(damage) if messages.is_empty() => Err(damage.into()),
            _ => Ok(Peeked { messages, first_offset, next_offset }),
        }
    }

    /// As [`Self::peek`], with null values and all headers. Messages that cannot be decoded are named and passed by.
    ///
    /// # Errors
    /// A refusal, or that the server does not answer within the open timeout.
    pub async fn peek_records(
        &self,
        topic: &str,
        segment: u32,
        from: Position,
        messages_max: u32,
    ) -> Result<PeekedRecords, Error> {
        calls::peek(&self.parts("peek"), topic, segment, from, messages_max).await
    }

    /// Moves a subscription, on all segments or one, and returns its new places. The server takes back what consumers hold,
    /// and delivers from there on.
    ///
    /// # Errors
    /// A refusal, or that the server does not answer within the open timeout: it may have moved then.
    pub async fn seek(
        &self,
        topic: &str,
        subscription: &str,
        segment: Option<u32>,
        to: Position,
    ) -> Result<Vec<Place>, Error> {
        calls::seek(&self.parts("seek"), topic, subscription, segment, to).await
    }

    /// Tells for each segment why messages of a subscription are not delivered.
    ///
    /// # Errors
    /// A refusal, or that the server does not answer within the open timeout.
    pub async fn explain(
        &self,
        topic: &str,
        subscription: &str,
        segment: Option<u32>,
    ) -> Result<Vec<SegmentExplained>, Error> {
        calls::explain(&self.parts("explain"), topic, subscription, segment).await
    }

    /// Tenants, namespaces, topics, subscriptions.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.0.connections.clone(), self.0.open_timeout)
    }

    fn parts(&self, name: &str) -> Parts {
        Parts {
            connections: self.0.connections.clone(),
            random: self.0.random.clone(),
            open_timeout: self.0.open_timeout,
            heartbeat: self.0.heartbeat,
            tasks: self.0.tasks.child(name),
            _client: self.clone(),
        }
    }
}

impl ClientBuilder {
    /// `http://host:port` of any broker, or `https://` for TLS; 8650 where there is no port; several, separated by commas, are tried in turn.
    #[must_use]
    pub fn server(mut self, server: impl Into<String>) -> Self {
        self.server = server.into();
        self
    }

    /// The source of the server's address, such as `GEMINGA_SERVER` or `the context prod`: errors of connections name it.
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

    /// A file with the token, read for each call and each new stream: whoever renews it need tell nobody.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials.token = Some(Token::File(path.into()));
        self
    }

    /// Asked for the token at each call and each new stream. It must not block: renew the token elsewhere.
    #[must_use]
    pub fn token_from(mut self, source: impl Fn() -> String + Send + Sync + 'static) -> Self {
        self.credentials.token = Some(Token::From(Arc::new(source)));
        self
    }

    /// The CAs (PEM) that servers' certificates may be of, read for each connection. Default: those of the system.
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

    /// The client's own certificate and its key (PEM), read for each connection.
    #[must_use]
    pub fn certificate(
        mut self,
        cert_file: impl Into<PathBuf>,
        key_file: impl Into<PathBuf>,
    ) -> Self {
        self.credentials.files.identity = Some((cert_file.into(), key_file.into()));
        self
    }

    /// The name that servers' certificates have, where it is not the one in their address.
    #[must_use]
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.credentials.server_name = Some(name.into());
        self
    }

    /// The source of random numbers; for tests that repeat by a seed.
    #[must_use]
    pub fn random(mut self, random: Random) -> Self {
        self.random = Some(random);
        self
    }

    /// How long opening a producer or consumer, and an administrative call, may take. Default 30 s.
    #[must_use]
    pub fn open_timeout(mut self, timeout: Duration) -> Self {
        self.open_timeout = timeout;
        self
    }

    /// Connects when the client is built, and tries again for so long: the server may be starting at the same time. Default
    /// zero: connections are made when first used.
    #[must_use]
    pub fn wait_for_server(mut self, time: Duration) -> Self {
        self.wait_for_server = time;
        self
    }

    /// How often both sides of a producer's or consumer's stream give a sign of life. A stream that is silent for three times
    /// that is ended, and opened again: a client leaves a server that hangs, and a consumer that hangs gives its messages
    /// back. Held between a second and a day; zero: neither side promises any. Default 10 s.
    #[must_use]
    pub fn heartbeat(mut self, interval: Duration) -> Self {
        self.heartbeat = Interval::new(interval);
        self
    }

    /// Makes the client.
    ///
    /// # Errors
    /// When the server's address is none, or a token or a certificate cannot be used; when the server was waited for in vain.
    pub async fn build(self) -> Result<Client, Error> {
        let connections = Connections::new(&self.server, self.named_by.clone(), &self.credentials)?;
        let random = self.random.clone().unwrap_or_else(Random::from_os);
        if !self.wait_for_server.is_zero() {
            let deadline = Instant::now() + self.wait_for_server;
            connections.reach(Backoff::new(random.clone()), deadline).await?;
        }
        let Self { open_timeout, heartbeat, .. } = self;
        let tasks = Tasks::new("client");
        Ok(Client(Arc::new(ClientState { connections, random, open_timeout, heartbeat, tasks })))
    }
}
