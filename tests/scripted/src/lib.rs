//! A server of one topic that decides nothing by itself: each stream and call of a client is handed to the test. The tests of the
//! Rust SDK and the suite of all SDKs play it.

mod consume;
mod half;
mod newer;
mod publish;
mod services;

use std::{future::Future, time::Duration};

use futures::StreamExt;
use geminga_client::{Client, Reason};
use geminga_proto::{
    key_hash::{equal_ranges, key_hash},
    reason::DOMAIN,
    v1::{
        GoAway, KeyRange, Layout, OwnerHint, Partitioner, SegmentInfo, Split, WatchReply,
        WatchRequest, WatchTopicsReply, WatchTopicsRequest, consume_frame,
        discovery_server::DiscoveryServer, half_messages_server::HalfMessagesServer, publish_frame,
        publisher_server::PublisherServer, subscriber_server::SubscriberServer,
        transactions_server::TransactionsServer,
    },
};
use geminga_runtime::{random::Random, tasks::Tasks};
use tokio::{
    net::TcpListener,
    sync::{Mutex, mpsc},
};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Status, service::Routes, transport};
use tonic_health::{ServingStatus, server::HealthReporter};
use tonic_types::{ErrorDetails, StatusExt};

use crate::services::Script;
pub use crate::{
    consume::{ConsumeCall, delivery},
    publish::PublishCall,
    services::{Answer, Asked, Call},
};

/// A step that takes so long hangs.
const HANGS: Duration = Duration::from_secs(20);

/// The way of replies to a client.
pub type Out<T> = mpsc::Sender<Result<T, Status>>;

/// Watches over a step of a test.
pub async fn soon<T>(step: impl Future<Output = T>) -> T {
    tokio::time::timeout(HANGS, step).await.expect("the step hangs")
}

/// Lets time pass at once: every timer that is due fires. Connections go on as they are.
pub async fn jump(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

/// A status with the details of a refusal.
pub fn refusal(reason: Reason, owner: Option<&str>) -> Status {
    let mut details = ErrorDetails::new();
    let owner = owner.unwrap_or_default(); // as a server that knows none
    details.set_error_info(
        reason.as_str(),
        DOMAIN,
        [("owner_address".to_owned(), owner.to_owned())],
    );
    details.set_retry_info(Some(Duration::from_millis(1)));
    Status::with_error_details(reason.code(), "as the test says", details)
}

pub struct Server {
    pub address: String,
    publishes: Mutex<mpsc::Receiver<PublishCall>>,
    consumes: Mutex<mpsc::Receiver<ConsumeCall>>,
    watches: Mutex<mpsc::Receiver<(WatchRequest, Out<WatchReply>)>>,
    topics: Mutex<mpsc::Receiver<TopicsCall>>,
    calls: Mutex<mpsc::Receiver<Call>>,
    health: HealthReporter,
    tasks: Tasks,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.tasks.abort();
    }
}

impl Server {
    /// A server of one segment, 0, that names no owner.
    pub async fn start() -> Self {
        Self::with_layout(1, None).await
    }

    pub async fn with_layout(segments: u32, owner: Option<&str>) -> Self {
        Self::at("127.0.0.1:0", segments, owner).await
    }

    pub async fn at(address: &str, segments: u32, owner: Option<&str>) -> Self {
        Self::serve(transport::Server::builder(), address, layout(segments, owner), false).await
    }

    /// A server whose watches begin with this layout.
    pub async fn showing(layout: WatchReply) -> Self {
        Self::serve(transport::Server::builder(), "127.0.0.1:0", layout, false).await
    }

    /// A server of five segments, or a proxy before one, that takes so many streams on a connection.
    pub async fn with_streams_max(streams_max: u32) -> Self {
        let server = transport::Server::builder().max_concurrent_streams(streams_max);
        Self::serve(server, "127.0.0.1:0", layout(5, None), false).await
    }

    /// As [`Self::start`], of a later version: everything that it sends has a field that nobody knows today.
    pub async fn newer() -> Self {
        Self::serve(transport::Server::builder(), "127.0.0.1:0", layout(1, None), true).await
    }

    async fn serve(
        mut server: transport::Server,
        address: &str,
        layout: WatchReply,
        is_newer: bool,
    ) -> Self {
        let listener = TcpListener::bind(address).await.expect("a port is free");
        let address = listener.local_addr().expect("it listens").to_string();
        let (publishes_in, publishes) = mpsc::channel(64);
        let (consumes_in, consumes) = mpsc::channel(64);
        let (watches_in, watches) = mpsc::channel(64);
        let (topics_in, topics) = mpsc::channel(64);
        let (calls_in, calls) = mpsc::channel(64);
        let script = Script { publishes_in, consumes_in, watches_in, topics_in, calls_in, layout };
        let incoming = TcpListenerStream::new(listener).map(|connection| {
            connection.and_then(|connection| connection.set_nodelay(true).map(|()| connection))
        });
        let (health, health_service) = tonic_health::server::health_reporter();
        let services = Routes::default()
            .add_service(health_service)
            .add_service(PublisherServer::new(script.clone()).max_decoding_message_size(16 << 20))
            .add_service(SubscriberServer::new(script.clone()).max_encoding_message_size(64 << 20))
            .add_service(TransactionsServer::new(script.clone()))
            .add_service(HalfMessagesServer::new(script.clone()))
            .add_service(DiscoveryServer::new(script));
        let services = if is_newer { newer::with_unknown_fields(services) } else { services };
        let serve = server.add_routes(services).serve_with_incoming(incoming);
        let tasks = Tasks::new("scripted server");
        tasks.spawn("serve", async move { serve.await.expect("it serves") });
        let (publishes, consumes) = (Mutex::new(publishes), Mutex::new(consumes));
        let (watches, calls) = (Mutex::new(watches), Mutex::new(calls));
        let topics = Mutex::new(topics);
        Self { address, publishes, consumes, watches, topics, calls, health, tasks }
    }

    /// Answers health checks as a broker that stops or has stepped aside. Its other services go on.
    pub async fn set_not_serving(&self) {
        self.health.set_service_status("", ServingStatus::NotServing).await;
    }

    pub async fn client(&self) -> Client {
        let builder = Client::builder().server(&self.address).random(Random::from_seed(1));
        builder.build().await.expect("a good address")
    }

    /// The next publish stream that a client opens.
    pub async fn publish(&self) -> PublishCall {
        let mut call =
            soon(async { self.publishes.lock().await.recv().await }).await.expect("it listens");
        call.open =
            match soon(call.frames.message()).await.expect("a frame").expect("a frame").frame {
                Some(publish_frame::Frame::Open(open)) => open,
                other => panic!("first comes the open, not {other:?}"),
            };
        call
    }

    /// The next publish stream, opened with everything up to `persisted` stored, and ample credit.
    pub async fn publish_from(&self, persisted: u64) -> PublishCall {
        let call = self.publish().await;
        call.opened(persisted, 1_000, 1 << 30).await;
        call
    }

    /// The next consume stream that a client opens.
    pub async fn consume(&self) -> ConsumeCall {
        let mut call =
            soon(async { self.consumes.lock().await.recv().await }).await.expect("it listens");
        call.open =
            match soon(call.frames.message()).await.expect("a frame").expect("a frame").frame {
                Some(consume_frame::Frame::Open(open)) => open,
                other => panic!("first comes the open, not {other:?}"),
            };
        call
    }

    /// The next consume stream, opened at this mark-delete.
    pub async fn consume_from(&self, mark_delete_next: u64) -> ConsumeCall {
        let call = self.consume().await;
        call.opened(mark_delete_next).await;
        call
    }

    /// The next publish stream and the next consume stream end without a frame.
    pub async fn streams_end_unopened(&self) {
        let mut call =
            soon(async { self.publishes.lock().await.recv().await }).await.expect("it listens");
        assert_eq!(soon(call.frames.message()).await.ok().flatten(), None);
        let mut call =
            soon(async { self.consumes.lock().await.recv().await }).await.expect("it listens");
        assert_eq!(soon(call.frames.message()).await.ok().flatten(), None);
    }

    /// The next single call.
    pub async fn call(&self) -> Call {
        soon(async { self.calls.lock().await.recv().await }).await.expect("it listens")
    }

    /// The next watch of a namespace.
    pub async fn topics(&self) -> TopicsCall {
        soon(async { self.topics.lock().await.recv().await }).await.expect("it listens")
    }

    /// The next layout watch, answered already.
    pub async fn watch(&self) -> Out<WatchReply> {
        self.watch_with_request().await.1
    }

    /// As [`Self::watch`], with the client's request.
    pub async fn watch_with_request(&self) -> (WatchRequest, Out<WatchReply>) {
        soon(async { self.watches.lock().await.recv().await }).await.expect("it listens")
    }
}

pub fn layout(segments: u32, owner: Option<&str>) -> WatchReply {
    let infos = (0..).zip(equal_ranges(segments));
    let infos = infos.map(|(segment, (first, last))| SegmentInfo {
        segment,
        keys: Some(KeyRange { first, last }),
        split: None,
    });
    let owners = (0..segments).filter_map(|segment| {
        owner.map(|address| OwnerHint { segment, address: address.to_owned(), layout_epoch: 1 })
    });
    let (segments, owners) = (infos.collect(), owners.collect());
    WatchReply {
        topic_id: 1,
        layout: Some(Layout { epoch: 1, segments, ..Layout::default() }),
        owners,
        cluster: String::new(),
    }
}

/// The layout of a topic of one segment after these splits. Each halves a parent's range at a cut: (parent, cut).
pub fn split_layout(splits: &[(u32, u64)]) -> WatchReply {
    let mut reply = layout(1, None);
    let layout = reply.layout.get_or_insert_default();
    for (segment, &(parent, cut)) in (1..).zip(splits) {
        layout.epoch += 1;
        let at = layout.segments.iter().position(|info| info.segment == parent).expect("a parent");
        let lower = layout.segments[at].keys.get_or_insert_default();
        let upper = KeyRange { first: lower.first.midpoint(lower.last) + 1, last: lower.last };
        lower.last = upper.first - 1;
        let split = Some(Split { parent, cut, layout_epoch: layout.epoch });
        layout.segments.insert(at + 1, SegmentInfo { segment, keys: Some(upper), split });
    }
    reply
}

/// A key whose hash is in this one of so many equal ranges.
pub fn key_in(range: u32, ranges: u32) -> String {
    let (first, last) = equal_ranges(ranges)[range as usize];
    let mut keys = (0..u32::MAX).map(|n| format!("key-{n}"));
    keys.find(|key| (first..=last).contains(&key_hash(key.as_bytes()))).expect("hashes spread")
}

/// The layout of a topic with Kafka's partitioner.
pub fn kafka_layout(segments: u32, epoch: u64) -> WatchReply {
    let mut reply = layout(segments, None);
    let layout = reply.layout.get_or_insert_default();
    (layout.epoch, layout.partitioner) = (epoch, Partitioner::Kafka.into());
    reply
}

/// A watch of a namespace in the test's hands. Dropping it ends it.
pub struct TopicsCall {
    pub request: WatchTopicsRequest,
    pub(crate) replies: Out<WatchTopicsReply>,
}

impl TopicsCall {
    pub async fn reply(&self, reply: WatchTopicsReply) {
        let _ = self.replies.send(Ok(reply)).await; // the client may be gone
    }

    /// Ends the stream with this status.
    pub async fn end(self, status: Status) {
        let _ = self.replies.send(Err(status)).await; // the client may be gone
    }
}

pub fn go_away(owner: Option<&str>) -> GoAway {
    let owner =
        owner.map(|address| OwnerHint { segment: 0, address: address.to_owned(), layout_epoch: 1 });
    GoAway { drain_by_ms: 5_000, owner }
}
