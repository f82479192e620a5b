//! A pool of gRPC channels by server address. They are opened on first use and shared by streams. One is enough for most clients;
//! another is added when the existing ones reach their stream limit. A channel whose server is silent or cannot work leaves the pool.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture, stream};
use geminga_proto::{
    admin::v1::{
        access_client::AccessClient, admin_client::AdminClient, amqp_client::AmqpClient,
        console_client::ConsoleClient, mirrors_client::MirrorsClient,
    },
    reason::Retry,
    v1::{
        ConsumeFrame, ConsumeReply, PublishFrame, PublishReply, WorkFrame, WorkReply,
        discovery_client::DiscoveryClient, half_messages_client::HalfMessagesClient,
        messages_client::MessagesClient, schemas_client::SchemasClient,
        subscriber_client::SubscriberClient, transactions_client::TransactionsClient,
    },
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Code, Response, Status, Streaming,
    service::interceptor::InterceptedService,
    transport::{self, Endpoint, Uri},
};
use tower::{Service, service_fn};

use crate::{
    address::Address,
    backoff::Backoff,
    contact::{Contact, ObservedChannel, ObservedWire},
    credentials::{Bearer, Credentials},
    dial::{CONNECT_TIMEOUT, Dialer, where_servers_are},
    driver::Driver,
    error::{Error, innermost},
    failover::{self, PING_AFTER},
    framing::{self, Encode, Replies},
    places::{Place, Places, STREAMS_MAX},
    schemas::held::HeldSchemas,
    way::Way,
};

/// A connection is given up when a ping is not answered for this long. A silent connection to an owner is pinged as often.
const KEEPALIVE: Duration = Duration::from_secs(10);
const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
/// In field 1 of its answer: the broker stops or has stepped aside.
const NOT_SERVING: i32 = 2;
/// The largest gRPC message in either direction, in bytes.
pub(crate) const FRAME_BYTES_MAX: usize = 18 * 1024 * 1024;
/// The largest answer of the schema registry: the JSON of one key and one value, 16 MiB each, behind 1 MiB of others.
const DECODED_BYTES_MAX: usize = 34 * 1024 * 1024;
/// HTTP/2 flow control, bytes: a batch of the largest size fits.
const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Addresses whose channels are kept. Servers name new ones for as long as a client lives, so there is a limit.
const ADDRESSES_MAX: usize = 256;
/// The time for a connection to be established and accept a stream. After it, the stream uses another connection.
const TAKEN_WITHIN: Duration = Duration::from_secs(5);
/// New connections are given at least this many streams, because one that accepted fewer may only have been slow.
const STREAMS_LEAST: usize = 16;

pub(crate) type Channel = InterceptedService<ObservedChannel, Bearer>;

/// All channels of a client; clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Connections(Arc<Inner>);

/// The pool as its own connections see it. They do not keep it alive.
#[derive(Clone, Debug)]
pub(crate) struct WeakConnections(Weak<Inner>);

#[derive(Debug)]
struct Inner {
    /// The configured servers.
    dialer: Dialer,
    bearer: Bearer,
    /// No owner is dialed.
    always_relay: bool,
    /// Empty if it is unknown.
    zone: String,
    /// The version of the client certificate with which the channels were opened.
    certificate: AtomicU64,
    channels: Mutex<BTreeMap<To, Vec<Pooled>>>,
    /// The stream limit for a new connection. It is lowered once a connection has accepted fewer.
    streams_max: AtomicUsize,
    held_schemas: HeldSchemas,
}

/// A channel's destination.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum To {
    /// To any of the configured servers, or to a verified owner if they fail.
    Any,
    Owner(Address),
}

impl To {
    fn of(owner: Option<&str>) -> Self {
        owner.and_then(|owner| Address::parse(owner).ok()).map_or(Self::Any, Self::Owner)
    }
}

/// A segment's owner, as a server of the cluster named it.
#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) address: String,
    /// The cluster that must answer there. Empty if the cluster is too old to say.
    pub(crate) cluster: String,
}

/// A channel and the streams on it.
#[derive(Clone, Debug)]
pub(crate) struct Pooled {
    channel: Channel,
    contact: Arc<Contact>,
    places: Arc<Places>,
}

impl Pooled {
    /// Makes a health check. Any answer will do, unless it says that the server cannot work.
    pub(crate) async fn answers(&self) -> bool {
        let empty = stream::iter([ConsumeFrame::default()]);
        let answer = framing::call::<i32>(self.channel.clone(), HEALTH_CHECK, empty).await;
        if let Ok((_, mut replies)) = answer
            && matches!(replies.message().await, Ok(Some(NOT_SERVING)))
        {
            self.contact.shun();
            self.contact.retire();
        }
        self.contact.works()
    }
}

/// An open watch, which occupies a stream slot.
pub(crate) struct Watching<R> {
    replies: Streaming<R>,
    contact: Arc<Contact>,
    _place: Place,
}

impl<R> Watching<R> {
    /// The next reply; none once the watch has ended. Cancel-safe.
    pub(crate) async fn message(&mut self) -> Result<Option<R>, Status> {
        self.contact.unless_replaced(self.replies.message()).await
    }
}

/// A call that opens a stream.
pub(crate) type Opening<R> = BoxFuture<'static, Result<Response<Streaming<R>>, Status>>;

impl WeakConnections {
    fn upgrade(&self) -> Option<Connections> {
        self.0.upgrade().map(Connections)
    }

    /// Whether the pool has this channel to a configured server.
    pub(crate) fn has(&self, contact: &Contact) -> bool {
        let Some(pool) = self.upgrade() else { return false };
        let channels = pool.0.channels.lock();
        let mut shared = channels.get(&To::Any).into_iter().flatten();
        shared.any(|one| std::ptr::eq(Arc::as_ptr(&one.contact), contact))
    }

    /// A channel to the next server, outside the pool.
    pub(crate) fn connect(&self, slack: u32) -> Option<Pooled> {
        Some(self.upgrade()?.connect(&To::Any, slack))
    }

    /// Makes this channel the first choice for watches, calls and relayed streams.
    pub(crate) fn adopt(&self, channel: Pooled) {
        if let Some(pool) = self.upgrade() {
            pool.0.channels.lock().entry(To::Any).or_default().insert(0, channel);
        }
    }

    /// The owners that have named the client's cluster and still have a stream, so their addresses lead to that cluster now.
    fn verified_owners(&self) -> Vec<Address> {
        let Some(pool) = self.upgrade() else { return Vec::new() };
        let is_verified = |one: &Pooled| one.contact.is_verified() && one.places.open() > 0;
        let channels = pool.0.channels.lock();
        let owners = channels.iter().filter_map(|(to, shared)| match to {
            To::Owner(address) if shared.iter().any(is_verified) => Some(address.clone()),
            _ => None,
        });
        owners.collect()
    }

    /// Dials for a channel.
    fn dial(
        &self,
        contact: &Arc<Contact>,
        driver: Driver,
    ) -> BoxFuture<'static, io::Result<TokioIo<ObservedWire>>> {
        let (pool, contact) = (self.clone(), Arc::clone(contact));
        Box::pin(async move {
            let (owners, lost) = if contact.dialer().is_owner() {
                (Vec::new(), std::future::pending::<()>().boxed())
            } else {
                (pool.verified_owners(), failover::lost(Arc::clone(&contact), pool).boxed())
            };
            let wire = contact.dialer().dial(owners).await?;
            Ok(TokioIo::new(ObservedWire::new(wire, &driver, contact, lost)))
        })
    }
}

impl Connections {
    /// Connections to the servers in `server`; `named_by`: the source of these addresses, for errors.
    pub(crate) fn new(
        server: &str,
        named_by: Option<String>,
        credentials: &Credentials,
        always_relay: bool,
        zone: String,
    ) -> Result<Self, Error> {
        let dialer = Dialer::parse(server, named_by, credentials)?;
        let (bearer, certificate) = (credentials.bearer()?, dialer.certificate().into());
        let (channels, streams_max) = (Mutex::default(), STREAMS_MAX.into());
        Ok(Self(Arc::new(Inner {
            dialer,
            bearer,
            always_relay,
            zone,
            certificate,
            channels,
            streams_max,
            held_schemas: HeldSchemas::default(),
        })))
    }

    pub(crate) fn zone(&self) -> &str {
        &self.0.zone
    }

    pub(crate) fn held_schemas(&self) -> &HeldSchemas {
        &self.0.held_schemas
    }

    /// Asks the server that takes the next call for its term.
    pub(crate) fn term(&self) -> BoxFuture<'_, Result<Option<u64>, Status>> {
        Box::pin(async move {
            let empty = stream::iter([ConsumeFrame::default()]);
            let (_, mut replies) =
                framing::call::<i32>(self.channel(), HEALTH_CHECK, empty).await?;
            let term = replies.term;
            while replies.message().await?.is_some() {} // an unread answer would reset the stream
            Ok(term)
        })
    }

    /// The choice of brokers for the streams of one segment.
    pub(crate) fn way(&self) -> Way {
        if self.0.always_relay { Way::always_relayed() } else { Way::default() }
    }

    /// Distinguishes the clients of a process.
    pub(crate) fn id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// The number of configured servers.
    pub(crate) fn servers(&self) -> usize {
        self.0.dialer.count()
    }

    /// A channel that connects when used.
    fn connect(&self, to: &To, slack: u32) -> Pooled {
        let dialer = match to {
            To::Any => self.0.dialer.clone(),
            To::Owner(address) => self.0.dialer.owner(address.clone()),
        };
        let contact = Contact::new(dialer, slack);
        let driver = Driver::start();
        let connector = self.connector(&contact, driver.clone());
        self.share(
            endpoint(contact.dialer(), driver).connect_with_connector_lazy(connector),
            contact,
        )
    }

    fn connector(
        &self,
        contact: &Arc<Contact>,
        driver: Driver,
    ) -> impl Service<Uri, Response = TokioIo<ObservedWire>, Error = io::Error, Future: Send>
    + Send
    + use<> {
        let (pool, contact) = (WeakConnections(Arc::downgrade(&self.0)), Arc::clone(contact));
        service_fn(move |_: Uri| pool.dial(&contact, driver.clone()))
    }

    fn share(&self, channel: transport::Channel, contact: Arc<Contact>) -> Pooled {
        let channel = ObservedChannel { channel, contact: Arc::clone(&contact) };
        let places = Places::new(self.0.streams_max.load(Ordering::Relaxed));
        Pooled { channel: Channel::new(channel, self.0.bearer.clone()), contact, places }
    }

    /// Calls `look` with the channels to this address, and the index of one that has capacity for a stream.
    fn with_pool<T>(&self, to: &To, look: impl FnOnce(&mut Vec<Pooled>, usize) -> T) -> T {
        let certificate = self.0.dialer.certificate();
        let mut channels = self.0.channels.lock();
        if self.0.certificate.swap(certificate, Ordering::Relaxed) != certificate {
            channels.clear(); // they would expire with the old certificate
        }
        if channels.len() >= ADDRESSES_MAX && !channels.contains_key(to) {
            // Open streams keep their channels, the others connect again. The configured servers stay.
            channels.retain(|to, _| !matches!(to, To::Owner(_)));
        }
        let shared = channels.entry(to.clone()).or_default();
        shared.retain(|one| !one.contact.is_retired());
        let at = shared.iter().position(|one| one.places.has_capacity()).unwrap_or_else(|| {
            shared.push(self.connect(to, 1));
            shared.len() - 1
        });
        look(shared, at)
    }

    /// The channel for a call. Its server forwards the call to the owner.
    fn channel(&self) -> Channel {
        self.with_pool(&To::Any, |shared, at| shared[at].channel.clone())
    }

    /// Precedes a call that cannot be repeated: passes over configured servers that accept a connection and then say nothing.
    pub(crate) fn find_server(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for _ in 1..self.servers() {
                let next = self.with_pool(&To::Any, |shared, at| shared[at].clone());
                if next.contact.heard_at().is_some()
                    || timeout_at(deadline, next.answers()).await != Ok(false)
                    || !next.contact.was_connected()
                {
                    return;
                }
            }
        })
    }

    /// Returns a channel with capacity for a stream, and the stream's slot on it.
    fn for_stream(&self, to: &To) -> (Pooled, Place) {
        self.with_pool(to, |shared, at| {
            let place = (shared[at].clone(), Place::on(&shared[at].places));
            // The first one stays for calls.
            let mut first = true;
            shared.retain(|one| std::mem::take(&mut first) || one.places.open() > 0);
            place
        })
    }

    /// Opens a stream with its first frame and a queue of the given capacity. If a connection does not accept the stream, it gets
    /// no more streams, and this one uses another connection.
    async fn open<T: Encode + Clone, R>(
        &self,
        owner: Option<&Owner>,
        (first, frames_max): (T, usize),
        method: &'static str,
    ) -> Result<(mpsc::Sender<T>, Replies<R>), Status> {
        if let Some(owner) = owner.filter(|owner| !owner.cluster.is_empty()) {
            return self.open_checked(owner, (first, frames_max), method).await;
        }
        let to = To::of(owner.map(|owner| owner.address.as_str()));
        loop {
            let (Pooled { channel, .. }, place) = self.for_stream(&to);
            let (frames, outgoing) = mpsc::channel(frames_max);
            frames.try_send(first.clone()).expect("a new queue has capacity");
            let (taking, outgoing) = place.with(ReceiverStream::new(outgoing));
            let opening = framing::call(channel, method, outgoing);
            let pending = async {
                sleep(TAKEN_WITHIN).await;
                if taking.is_taken() {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                biased;
                opened = opening => return Ok((frames, opened?.1)),
                () = pending => self.on_pending(taking.places()),
            }
        }
    }

    /// Opens a stream at an owner, whose address may lead to any server. It gets the first frame only after it has named the
    /// cluster. Any other answer counts as an owner that cannot be reached, so the next attempt is relayed.
    async fn open_checked<T: Encode, R>(
        &self,
        Owner { address, cluster }: &Owner,
        (first, frames_max): (T, usize),
        method: &'static str,
    ) -> Result<(mpsc::Sender<T>, Replies<R>), Status> {
        let (Pooled { channel, contact, .. }, place) =
            self.for_stream(&To::of(Some(address.as_str())));
        let (frames, outgoing) = mpsc::channel(frames_max);
        let outgoing = place.with_later(ReceiverStream::new(outgoing));
        let why = match timeout(TAKEN_WITHIN, framing::call(channel, method, outgoing)).await {
            Ok(Ok((Some(named), replies))) if named == cluster.as_str() => {
                contact.on_verified();
                // It fails only if the stream has ended, and then the replies say why.
                let _ended = frames.try_send(first);
                return Ok((frames, replies));
            }
            Ok(Ok(_)) => "the address leads to another cluster".to_owned(),
            Ok(Err(status)) => Error::from(status).to_string(),
            Err(_) => "it does not answer".to_owned(),
        };
        Err(Status::unavailable(format!("the owner at {address} cannot be used: {why}")))
    }

    /// Handles a connection that did not accept a stream in time.
    fn on_pending(&self, places: &Places) {
        let most = places.close().max(STREAMS_LEAST);
        tracing::debug!(most, "a connection takes no more streams");
        self.0.streams_max.fetch_min(most, Ordering::Relaxed);
    }

    /// Connects to a configured server; when all refuse they are asked again until `deadline`.
    ///
    /// # Errors
    /// [`Error::Unavailable`] with the addresses, and the reason why they were not reached in time.
    pub(crate) async fn reach(&self, mut backoff: Backoff, deadline: Instant) -> Result<(), Error> {
        let dialer = &self.0.dialer;
        loop {
            let contact = Contact::new(dialer.clone(), 1);
            let driver = Driver::start();
            let endpoint = endpoint(dialer, driver.clone());
            let connect = endpoint.connect_with_connector(self.connector(&contact, driver));
            let words = match timeout_at(deadline, connect).await {
                Ok(Ok(channel)) => {
                    let first = || vec![self.share(channel, contact)];
                    self.0.channels.lock().entry(To::Any).or_insert_with(first);
                    return Ok(());
                }
                Ok(Err(error)) => innermost(&error),
                Err(_) => format!("{}: it does not answer", dialer.names()),
            };
            if let Some(error) = dialer.distrust() {
                return Err(error);
            }
            let pause = backoff.pause(None);
            if Instant::now() + pause >= deadline {
                return Err(dialer.unavailable(words));
            }
            sleep(pause).await;
        }
    }

    /// The error of a call, whether a Geminga server or something else answered.
    pub(crate) fn error(&self, status: Status) -> Error {
        // An HTTP server that does not speak gRPC. tonic reports that only in the message text.
        let stranger = status.code() == Code::Unimplemented
            && status.message().starts_with("grpc-status header missing");
        if !stranger {
            return match status.into() {
                Error::Unavailable(words) => {
                    self.0.dialer.distrust().unwrap_or_else(|| self.0.dialer.unavailable(words))
                }
                error => error,
            };
        }
        self.0.dialer.on_stranger();
        let names = self.0.dialer.names();
        Error::Unavailable(format!("{names} answers HTTP and no gRPC; {}", where_servers_are()))
    }

    /// Whether retrying the call can never succeed.
    pub(crate) fn is_hopeless(&self, error: &Error) -> bool {
        let mistaken = matches!(error, Error::Unavailable(_)) && self.0.dialer.is_mistaken();
        mistaken || error.retry() == Retry::Never
    }

    /// Opens a publish stream.
    pub(crate) async fn publish(
        &self,
        owner: Option<&Owner>,
        first: (PublishFrame, usize),
    ) -> Result<(mpsc::Sender<PublishFrame>, Replies<PublishReply>), Status> {
        self.open(owner, first, "/geminga.v1.Publisher/PublishStream").await
    }

    /// Opens a consume stream.
    pub(crate) async fn consume(
        &self,
        owner: Option<&Owner>,
        first: (ConsumeFrame, usize),
    ) -> Result<(mpsc::Sender<ConsumeFrame>, Replies<ConsumeReply>), Status> {
        self.open(owner, first, "/geminga.v1.Subscriber/Consume").await
    }

    /// Opens a worker's stream.
    pub(crate) async fn work(
        &self,
        first: (WorkFrame, usize),
    ) -> Result<(mpsc::Sender<WorkFrame>, Replies<WorkReply>), Status> {
        self.open(None, first, "/geminga.v1.Workers/Work").await
    }

    /// The connection that the next stream to any broker gets.
    pub(crate) fn contact(&self) -> Arc<Contact> {
        self.with_pool(&To::Any, |shared, at| Arc::clone(&shared[at].contact))
    }

    /// A subscriber client for one call.
    pub(crate) fn subscriber_call(&self) -> SubscriberClient<Channel> {
        SubscriberClient::new(self.channel())
            .max_decoding_message_size(FRAME_BYTES_MAX)
            .max_encoding_message_size(FRAME_BYTES_MAX)
    }

    /// Opens a watch.
    pub(crate) async fn watch<R>(
        &self,
        within: Duration,
        call: impl FnOnce(DiscoveryClient<Channel>) -> Opening<R>,
    ) -> Result<Watching<R>, Error> {
        let (Pooled { channel, contact, .. }, place) = self.for_stream(&To::Any);
        let opening = contact.unless_replaced(call(DiscoveryClient::new(channel)));
        let opened = timeout(within, opening).await;
        match opened {
            Ok(Ok(answer)) => {
                place.take();
                Ok(Watching { replies: answer.into_inner(), contact, _place: place })
            }
            Ok(Err(status)) => Err(self.error(status)),
            Err(_) => {
                // Perhaps the connection did not take the stream.
                self.on_pending(place.places());
                Err(Error::Unavailable("the server did not answer in time".into()))
            }
        }
    }

    /// A client for one call that may wait for long, and so occupies a stream slot.
    pub(crate) fn messages(&self) -> (MessagesClient<Channel>, Place) {
        let (Pooled { channel, .. }, place) = self.for_stream(&To::Any);
        (MessagesClient::new(channel).max_decoding_message_size(FRAME_BYTES_MAX), place)
    }

    /// As [`Self::messages`].
    pub(crate) fn half_messages(&self) -> (HalfMessagesClient<Channel>, Place) {
        let (Pooled { channel, .. }, place) = self.for_stream(&To::Any);
        (HalfMessagesClient::new(channel).max_decoding_message_size(FRAME_BYTES_MAX), place)
    }

    /// As [`Self::messages`].
    pub(crate) fn transaction_stream(&self) -> (TransactionsClient<Channel>, Place) {
        let (Pooled { channel, .. }, place) = self.for_stream(&To::Any);
        (TransactionsClient::new(channel), place)
    }

    pub(crate) fn access(&self) -> AccessClient<Channel> {
        AccessClient::new(self.channel()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub(crate) fn console(&self) -> ConsoleClient<Channel> {
        ConsoleClient::new(self.channel()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub(crate) fn transactions(&self) -> TransactionsClient<Channel> {
        TransactionsClient::new(self.channel()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub(crate) fn schemas(&self) -> SchemasClient<Channel> {
        SchemasClient::new(self.channel()).max_decoding_message_size(DECODED_BYTES_MAX)
    }

    pub(crate) fn mirrors(&self) -> MirrorsClient<Channel> {
        MirrorsClient::new(self.channel()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub(crate) fn amqp(&self) -> AmqpClient<Channel> {
        AmqpClient::new(self.channel()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub(crate) fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.channel()).max_decoding_message_size(FRAME_BYTES_MAX)
    }
}

fn endpoint(dialer: &Dialer, driver: Driver) -> Endpoint {
    // The dialer has the addresses and does TLS; at an address with https tonic would begin its own.
    Endpoint::from_static("http://dialer")
        .origin(dialer.url().parse().expect("the address was parsed"))
        .user_agent(concat!("geminga-rust/", env!("CARGO_PKG_VERSION")))
        .expect("it is printable ASCII")
        .executor(driver)
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(if dialer.is_owner() { KEEPALIVE } else { PING_AFTER })
        .keep_alive_timeout(KEEPALIVE)
        .keep_alive_while_idle(true)
        .max_frame_size(geminga_proto::HTTP2_FRAME_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn many_addresses_of_owners_leave_the_channels_to_the_configured_servers_alone() {
        let connections =
            Connections::new("127.0.0.1:1", None, &Credentials::default(), false, String::new())
                .expect("an address");
        let (_, _place) = connections.for_stream(&To::Any);
        let known = || connections.0.channels.lock().len();
        for owner in 0..ADDRESSES_MAX {
            drop(connections.for_stream(&To::of(Some(&format!("127.0.0.1:{}", owner + 2)))));
            assert!(known() <= ADDRESSES_MAX);
        }
        assert_eq!(known(), 2, "the owners known before went");
        let open = connections.with_pool(&To::Any, |shared, _| shared[0].places.open());
        assert_eq!(open, 1, "the stream is still on the channel that new calls take");
    }

    #[tokio::test]
    async fn a_connection_takes_so_many_streams_and_one_more_is_made_for_the_next() {
        let connections =
            Connections::new("127.0.0.1:1", None, &Credentials::default(), false, String::new())
                .expect("an address");
        let count = || connections.0.channels.lock()[&To::Any].len();
        let mut places: Vec<_> =
            (0..=STREAMS_MAX).map(|_| connections.for_stream(&To::Any).1).collect();
        assert_eq!(count(), 2);
        places.drain(..STREAMS_MAX);
        places.push(connections.for_stream(&To::Any).1);
        assert_eq!(count(), 2, "one is left on the second");
        places.clear();
        drop(connections.for_stream(&To::Any));
        assert_eq!(count(), 1, "nobody needs the second any more");
    }
}
