//! A bounded pool of connections to other brokers, opened on first use. A publish stream that its owner does not read uses up the owner's
//! flow-control window. So each tenant has its own connections, and separate ones for its publish streams.

use std::{
    collections::BTreeMap,
    error::Error,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    TryFutureExt,
    future::{Either, ErrInto},
};
use geminga_auth::RelayKey;
use geminga_base::{
    config::{BrokerConfig, BrokerLimits, PeerTransport, REQUEST_BYTES_MAX},
    errors::{Refusal, of_peer},
};
use geminga_proto::{
    admin::v1::{ListQueuesRequest, Queue, TierProgress, amqp_client::AmqpClient},
    ids::SegmentId,
    internal::v1::{
        AwaitTopologyRequest, ReadStagedRequest, ReportReply, ReportRequest, SegmentReply,
        SegmentRequest, kafka_relay_client::KafkaRelayClient, segment_request::Verb,
        segments_client::SegmentsClient, staged_payloads_client::StagedPayloadsClient,
    },
    reason::Reason,
    v1::{publisher_client::PublisherClient, subscriber_client::SubscriberClient},
};
use geminga_runtime::{
    boxed,
    budget::ByteBudget,
    counts::GlobalRwLock,
    tls::{Links, Member},
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tonic::{
    Code, Request, Status, Streaming,
    body::Body,
    codegen::{BoxFuture, Service, StdError, http},
    service::interceptor::InterceptedService,
    transport,
    transport::Endpoint,
};

use crate::limits::TenantAccount;

/// Channels kept for later use.
const CHANNELS_MAX: usize = 1_024;
/// Enough for two million segments and cursors.
const REPORT_BYTES_MAX: usize = 128 << 20;
/// Enough for a Fetch, and for the list of all groups.
const KAFKA_ANSWER_BYTES_MAX: usize = 64 << 20;
/// Time for making a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before a retry when the owner is unreachable: it stays registered until its lease expires.
const UNREACHABLE_DELAY: Duration = Duration::from_millis(500);
/// The HTTP/2 flow-control window of a stream, which limits the replies that wait here for a slow client.
pub const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// That of a connection covers the windows of all its streams, so that no number of stalled ones stops another.
const WINDOW_BYTES: u32 = 1 << 30;

pub type PeerChannel = InterceptedService<PeerLink, RelayKey>;

/// The way to one other broker.
#[derive(Clone, Debug)]
pub enum PeerLink {
    Network(transport::Channel),
    InProcess { transport: Arc<dyn PeerTransport>, address: String },
}

impl Service<http::Request<Body>> for PeerLink {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = Either<
        ErrInto<transport::channel::ResponseFuture, StdError>,
        BoxFuture<Self::Response, StdError>,
    >;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        match self {
            Self::Network(channel) => channel.poll_ready(context).map_err(Into::into),
            Self::InProcess { .. } => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match self {
            Self::Network(channel) => Either::Left(channel.call(request).err_into()),
            Self::InProcess { transport, address } => {
                Either::Right(transport.call(address, request))
            }
        }
    }
}

#[derive(Debug, Default)]
struct Channels {
    /// By address, tenant, the number of the connection, and whether it is for publish streams.
    open: BTreeMap<(String, String, usize, bool), PeerChannel>,
    /// The expiry time of the certificate with which the channels were opened.
    certificate: u64,
}

geminga_runtime::thread_safe! {
    /// Connections to other brokers. Clones share them.
    #[derive(Clone, Debug)]
    pub struct PeerConnections {
        channels: Arc<GlobalRwLock<Channels>>,
        links: Links,
        in_process: Option<Arc<dyn PeerTransport>>,
        relay_key: RelayKey,
        limits: Arc<BrokerLimits>,
        /// For each number of a connection: a value that its relayed streams hold a clone of.
        streams: Arc<Mutex<Vec<Arc<()>>>>,
        /// The number of the connections that this handle uses.
        number: usize,
        is_for_publish_streams: bool,
    }
}

impl PeerConnections {
    pub fn new(config: &BrokerConfig, relay_key: RelayKey) -> Self {
        Self {
            channels: Arc::default(),
            links: config.links.clone(),
            in_process: config.peer_transport.clone(),
            relay_key,
            limits: Arc::new(config.limits.clone()),
            streams: Arc::default(),
            number: 0,
            is_for_publish_streams: false,
        }
    }

    /// The connections for one more relayed stream, which counts until the second value is dropped. An owner limits the streams of a
    /// connection, so they take half of that; the rest is for calls, and for streams that are ending.
    pub fn for_stream(&self) -> (Self, Arc<()>) {
        let limit = self.limits.streams_per_connection_max.div_ceil(2);
        let mut streams = self.streams.lock();
        let free = streams.iter().position(|shared| Arc::strong_count(shared) <= limit);
        let number = free.unwrap_or(streams.len());
        if free.is_none() {
            streams.push(Arc::default());
        }
        (Self { number, ..self.clone() }, Arc::clone(&streams[number]))
    }

    /// As [`Self::for_stream`].
    pub fn for_publish_stream(&self) -> (Self, Arc<()>) {
        let (peers, counted) = self.for_stream();
        (Self { is_for_publish_streams: true, ..peers }, counted)
    }

    /// Asks the broker at this address about a segment.
    ///
    /// # Errors
    /// That broker's refusal; SEGMENT_LOADING if it was not reached, DEADLINE_EXCEEDED if it was reached but did not answer.
    #[boxed]
    pub async fn ask(
        &self,
        address: &str,
        request: SegmentRequest,
    ) -> Result<SegmentReply, Refusal> {
        self.ask_in(address, TenantAccount::default(), Request::new(request)).await
    }

    /// As [`Self::ask`], on this tenant's connection.
    #[boxed]
    pub async fn ask_in(
        &self,
        address: &str,
        tenant: TenantAccount,
        request: Request<SegmentRequest>,
    ) -> Result<SegmentReply, Refusal> {
        let mut client = SegmentsClient::new(self.channel(address, &tenant).await?)
            .max_decoding_message_size(KAFKA_ANSWER_BYTES_MAX);
        let answer = client.ask(request).await;
        answer.map(tonic::Response::into_inner).map_err(|status| self.failed(address, &status))
    }

    /// Asks the broker at this address for the statistics of its segments.
    ///
    /// # Errors
    /// As [`Self::ask`].
    #[boxed]
    pub async fn report(
        &self,
        address: &str,
        request: ReportRequest,
    ) -> Result<ReportReply, Refusal> {
        let mut client =
            SegmentsClient::new(self.channel(address, &TenantAccount::default()).await?)
                .max_decoding_message_size(REPORT_BYTES_MAX);
        match client.report(request).await {
            Ok(report) => Ok(report.into_inner()),
            // An earlier release, which is healthy but has no statistics.
            Err(status) if status.code() == Code::Unimplemented => Ok(ReportReply::default()),
            Err(status) => Err(self.failed(address, &status)),
        }
    }

    /// Waits until the broker at this address has a version of the AMQP topology.
    ///
    /// # Errors
    /// As [`Self::ask`].
    #[boxed]
    pub async fn await_topology(
        &self,
        address: &str,
        request: AwaitTopologyRequest,
    ) -> Result<(), Refusal> {
        let mut client =
            SegmentsClient::new(self.channel(address, &TenantAccount::default()).await?);
        let answer = client.await_topology(request).await;
        answer.map(drop).map_err(|status| self.failed(address, &status))
    }

    /// Asks the broker at this address for the payloads of references that it has sent (DL6).
    ///
    /// # Errors
    /// BUSY if it no longer has them; as [`Self::ask`].
    #[boxed]
    pub async fn read_staged(
        &self,
        address: &str,
        request: ReadStagedRequest,
    ) -> Result<Vec<Bytes>, Refusal> {
        let mut client =
            StagedPayloadsClient::new(self.channel(address, &TenantAccount::default()).await?)
                .max_decoding_message_size(self.limits.frame_bytes_max());
        match client.read(request).await {
            Ok(answer) => Ok(answer.into_inner().payloads),
            // The connection is sound.
            Err(status) if status.code() == Code::NotFound => {
                Err(Refusal::new(Reason::Busy, status.message()))
            }
            Err(status) => Err(self.failed(address, &status)),
        }
    }

    /// Asks the broker at this address for a page of AMQP queues.
    ///
    /// # Errors
    /// As [`Self::ask`].
    #[boxed]
    pub async fn list_queues(
        &self,
        address: &str,
        request: Request<ListQueuesRequest>,
    ) -> Result<Vec<Queue>, Refusal> {
        let mut client = AmqpClient::new(self.channel(address, &TenantAccount::default()).await?);
        let answer = client.list_queues(request).await;
        answer.map(|page| page.into_inner().queues).map_err(|status| self.failed(address, &status))
    }

    /// Begins a walk over a segment's objects at the broker at this address.
    ///
    /// # Errors
    /// As [`Self::ask`].
    #[boxed]
    pub async fn walk(
        &self,
        address: &str,
        request: SegmentRequest,
    ) -> Result<Streaming<TierProgress>, Refusal> {
        let mut client =
            SegmentsClient::new(self.channel(address, &TenantAccount::default()).await?)
                .max_decoding_message_size(REQUEST_BYTES_MAX);
        let steps = client.walk(request).await;
        steps.map(tonic::Response::into_inner).map_err(|status| self.failed(address, &status))
    }

    pub async fn segments(&self, address: &str) -> Result<SegmentsClient<PeerChannel>, Refusal> {
        Ok(SegmentsClient::new(self.channel(address, &TenantAccount::default()).await?))
    }

    pub async fn publisher(
        &self,
        address: &str,
        tenant: &TenantAccount,
    ) -> Result<PublisherClient<PeerChannel>, Refusal> {
        let limit = self.limits.frame_bytes_max();
        Ok(PublisherClient::new(self.channel(address, tenant).await?)
            .max_decoding_message_size(limit)
            .max_encoding_message_size(limit))
    }

    pub async fn subscriber(
        &self,
        address: &str,
        tenant: &TenantAccount,
    ) -> Result<SubscriberClient<PeerChannel>, Refusal> {
        let limit = self.limits.frame_bytes_max().max(self.limits.settle_frame_bytes_max());
        Ok(SubscriberClient::new(self.channel(address, tenant).await?)
            .max_decoding_message_size(limit)
            .max_encoding_message_size(limit))
    }

    pub async fn kafka(
        &self,
        address: &str,
        tenant: &TenantAccount,
    ) -> Result<KafkaRelayClient<PeerChannel>, Refusal> {
        Ok(KafkaRelayClient::new(self.channel(address, tenant).await?)
            .max_decoding_message_size(KAFKA_ANSWER_BYTES_MAX))
    }

    /// The refusal for a failed call. If the connection failed or this broker was not accepted (O6), the call may be repeated; after
    /// any other failure of the transport its outcome is unknown.
    pub fn failed(&self, address: &str, status: &Status) -> Refusal {
        let did_nothing = match of_peer(status) {
            Some(refusal) if refusal.fact(Refusal::BROKER_REFUSED).is_some() => true,
            Some(refusal) => return refusal,
            None => never_connected(status),
        };
        self.channels.write().open.retain(|(to, ..), _| to != address);
        if did_nothing {
            return unreachable(address, status.message());
        }
        let message = format!("the owner at {address} did not answer: {}", status.message());
        Refusal::new(Reason::DeadlineExceeded, message)
    }

    /// A new connection to this address.
    #[boxed]
    pub async fn connect(&self, address: &str) -> Result<PeerChannel, transport::Error> {
        if let Some(transport) = self.in_process.clone() {
            let link = PeerLink::InProcess { transport, address: address.to_owned() };
            return Ok(PeerChannel::new(link, self.relay_key.clone()));
        }
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(self.limits.keepalive_interval)
            .keep_alive_timeout(self.limits.keepalive_timeout)
            .keep_alive_while_idle(true)
            .max_frame_size(geminga_proto::HTTP2_FRAME_BYTES_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        let to = (self.links.clone(), address.to_owned());
        let dial = tower::service_fn(move |_| {
            let (links, address) = to.clone();
            async move { links.dial(&address, Member::Broker).await.map(TokioIo::new) }
        });
        let link = PeerLink::Network(endpoint.connect_with_connector(dial).await?);
        Ok(PeerChannel::new(link, self.relay_key.clone()))
    }

    #[boxed]
    async fn channel(&self, address: &str, tenant: &TenantAccount) -> Result<PeerChannel, Refusal> {
        let (key, certificate) = (
            (
                address.to_owned(),
                tenant.name().to_owned(),
                self.number,
                self.is_for_publish_streams,
            ),
            self.links.tls.as_ref().map_or(0, |tls| tls.ends_at_s()),
        );
        {
            let channels = self.channels.read();
            if channels.certificate == certificate
                && let Some(channel) = channels.open.get(&key)
            {
                return Ok(channel.clone());
            }
        }
        {
            let mut channels = self.channels.write();
            if channels.open.len() >= CHANNELS_MAX || channels.certificate != certificate {
                // Open streams keep their channels; other callers connect again.
                *channels = Channels { open: BTreeMap::new(), certificate };
            }
        }
        let channel = self
            .connect(address)
            .await
            .map_err(|error| unreachable(address, &error.source().unwrap_or(&error).to_string()))?;
        self.channels.write().open.insert(key, channel.clone());
        Ok(channel)
    }
}

/// Bytes on their way through this broker. Each direction has its own half, so that consumers that do not read cannot stop
/// producers.
#[derive(Clone, Debug)]
pub struct RelayBytes {
    pub to_owner: ByteBudget,
    pub to_client: ByteBudget,
}

impl RelayBytes {
    pub fn new(bytes_max: u64) -> Self {
        let half = bytes_max / 2;
        Self { to_owner: ByteBudget::new(half), to_client: ByteBudget::new(half) }
    }

    pub fn in_use(&self) -> u64 {
        self.to_owner.in_use() + self.to_client.in_use()
    }
}

/// A request for one segment.
pub fn request(id: SegmentId, verb: Verb) -> SegmentRequest {
    SegmentRequest { topic: id.topic.0, segment: id.segment, verb: Some(verb), batch: Vec::new() }
}

fn unreachable(address: &str, why: &str) -> Refusal {
    let message = format!("the segment's owner at {address} cannot be reached: {why}");
    Refusal::new(Reason::SegmentLoading, message).after(UNREACHABLE_DELAY)
}

fn never_connected(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use std::{net::SocketAddr, sync::mpsc, thread};

    use futures::FutureExt;
    use geminga_metadata::{BUNDLES, MemoryStore, SharedStore, ensure_cluster};
    use geminga_runtime::{
        clock::{SystemClock, Timestamp},
        random::Random,
    };

    use super::*;

    #[derive(Debug)]
    struct Silent;

    impl PeerTransport for Silent {
        fn call(
            &self,
            _: &str,
            _: http::Request<Body>,
        ) -> BoxFuture<http::Response<Body>, StdError> {
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn callers_find_an_open_channel_at_the_same_time() {
        let (store, random): (SharedStore, _) =
            (Arc::new(MemoryStore::new()), Random::from_seed(1));
        let cluster = ensure_cluster(&store, &random, Timestamp(1), BUNDLES).await.expect("made");
        let key = RelayKey::load(&store, &cluster, "a", Arc::new(SystemClock)).await.expect("made");
        let mut config = BrokerConfig::new("a", SocketAddr::from(([127, 0, 0, 1], 0)));
        config.peer_transport = Some(Arc::new(Silent));
        let (peers, tenant) = (PeerConnections::new(&config, key), TenantAccount::default());
        let finds = || matches!(peers.channel("b", &tenant).now_or_never(), Some(Ok(_)));
        assert!(finds());
        let (sender, found) = mpsc::sync_channel(1);
        thread::scope(|threads| {
            let _another_caller = peers.channels.read();
            threads.spawn(|| sender.send(finds()));
            assert_eq!(found.recv_timeout(Duration::from_secs(60)), Ok(true));
        });
    }
}
