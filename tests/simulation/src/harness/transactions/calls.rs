//! The network between brokers, and from clients. A call that was sent is carried out even if its sender gave up.
//!
//! Unary calls are delayed and lost. The calls between coordinators and participants are also repeated, and may reach an owner that
//! was replaced, as with an outdated cache. Streams only break, with their connection. `cuts` holds up all traffic.

use std::{
    collections::BTreeMap,
    future::ready,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use geminga_broker::{
    Broker,
    amqp::{AcceptedConnection, Exchanges},
    config::PeerTransport,
};
use geminga_messages::Messages;
use geminga_proto::internal::v1::{
    SegmentReply, SegmentRequest, TransactionRef, segment_request::Verb, transaction_call::Call,
    transaction_ref::By, transaction_reply::Resolution,
};
use geminga_runtime::tasks::Tasks;
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use prost::Message;
use tokio::{
    io::{DuplexStream, duplex},
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{
    ConnectError, Status,
    body::Body,
    codegen::{
        BoxFuture, Service, StdError,
        http::{Request, Response, request::Parts},
    },
};

use super::{
    LATE_MS_MAX,
    cuts::{Cuts, Line, Way},
};
use crate::harness::{coverage::Seen, history::History, network::TimedRandom, world::World};

/// The methods that are streams.
const STREAMS: [&str; 5] = ["/Consume", "/Work", "/PublishStream", "/Append", HEARTBEATS];
/// This stream has a connection of its own.
const HEARTBEATS: &str = "/Presence";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A broker works on a request for this long before it learns that the caller has hung up.
const HANG_UP_AFTER: Duration = Duration::from_millis(100);
/// The frames of a stream that may wait for its caller.
const FRAMES_MAX: usize = 1 << 12;
/// The flag and the length before a gRPC message.
const PREFIX_BYTES: usize = 5;
/// The probability that a call goes to a replaced owner, while there is one.
const MISROUTED: f64 = 0.7;
/// Offset commits and Joins are late this many times as often as other calls, so that rebalances and markers overtake some.
const RACES_LATE: f64 = 4.0;

/// Network conditions, with probabilities for each request and each answer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Weather {
    pub(super) delay_ms_max: u64,
    pub(super) lose: f64,
    pub(super) late: f64,
    pub(super) repeat: f64,
    /// A broker drops a unary call once it learns that the caller has hung up.
    pub(super) cancels: bool,
}

#[derive(Debug)]
pub(super) struct Calls {
    random: TimedRandom,
    history: History,
    ether: Tasks,
    pub(super) cuts: Arc<Cuts>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    weather: Weather,
    /// Each broker that serves, with the token of its process.
    brokers: BTreeMap<u64, (Broker, CancellationToken)>,
    /// The last broker that lost the metadata store, and the time until which it may be a fenced owner.
    stale: Option<(u64, Instant)>,
    /// The next call of this kind is held back for so long.
    held: Option<(Race, Duration)>,
    /// The connection that each caller keeps to each broker.
    wires: BTreeMap<Way, Wire>,
}

/// A connection to one run of a broker.
#[derive(Clone, Debug)]
pub(super) struct Wire {
    line: Line,
    pub(super) accepted: AcceptedConnection,
    pub(super) exchanges: Exchanges,
    pub(super) messages: Arc<Messages>,
    pub(super) process: CancellationToken,
}

impl Wire {
    /// None once the broker has ended, or has closed the connection (O9).
    pub(super) async fn while_open<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.process.cancelled() => None,
            () = self.accepted.closed() => None,
            done = work => Some(done),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.while_open(ready(())).now_or_never().flatten().is_some()
    }

    /// The frames of a request, as they reach the broker.
    fn arriving(&self, body: Body) -> Body {
        let frames = (BodyStream::new(body), self.clone());
        let frames = stream::unfold(frames, |(mut frames, wire)| async move {
            let next = wire.while_open(async {
                let frame = frames.next().await;
                wire.line.pass().await;
                frame
            });
            let frame = next.await.unwrap_or_else(|| Some(Err(broken())))?;
            Some((frame, (frames, wire)))
        });
        Body::new(StreamBody::new(frames.fuse()))
    }
}

fn broken() -> Status {
    Status::unavailable("the connection broke")
}

/// A call that other events must be able to overtake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Race {
    /// The answer to a Join for a Kafka producer.
    Join,
    OffsetCommit,
}

pub(super) fn address_of(broker: u64) -> String {
    format!("broker-{broker}:6650")
}

fn broker_at(address: &str) -> Option<u64> {
    address.strip_prefix("broker-")?.strip_suffix(":6650")?.parse().ok()
}

impl Calls {
    pub(super) fn new(world: &World) -> Arc<Self> {
        let (history, ether) = (world.history.clone(), world.ether.clone());
        let random = TimedRandom::new(&world.random);
        let cuts = Cuts::new(random, history.clone());
        Arc::new(Self { random, history, ether, cuts, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic in here")
    }

    pub(super) fn set_weather(&self, weather: Weather) {
        self.state().weather = weather;
    }

    /// The broker's calls end when `process` is cancelled.
    pub(super) fn attach(&self, number: u64, broker: Broker, process: CancellationToken) {
        self.state().brokers.insert(number, (broker, process));
    }

    pub(super) fn detach(&self, number: u64) -> Option<Broker> {
        let mut state = self.state();
        state.wires.retain(|(from, to), _| *from != number && *to != number);
        state.brokers.remove(&number).map(|(broker, _)| broker)
    }

    pub(super) fn with_broker<T>(&self, number: u64, work: impl FnOnce(&Broker) -> T) -> Option<T> {
        self.state().brokers.get(&number).map(|(broker, _)| work(broker))
    }

    /// A new connection, whatever is cut.
    pub(super) fn accept(&self, way: Way) -> Option<Wire> {
        let state = self.state();
        let (broker, process) = state.brokers.get(&way.1)?;
        Some(Wire {
            line: self.cuts.open(way),
            accepted: broker.accept(),
            exchanges: broker.exchanges().clone(),
            messages: Arc::clone(&broker.features().messages),
            process: process.clone(),
        })
    }

    /// The client's end of a connection for Kafka or AMQP.
    pub(super) async fn connect(
        &self,
        way: Way,
        protocol: fn(&Broker) -> DuplexStream,
    ) -> Option<DuplexStream> {
        self.cuts.handshake(way).await;
        let (server, (near, far)) = (self.with_broker(way.1, protocol)?, duplex(1 << 16));
        self.ether.spawn("connection", self.cuts.open(way).carry(far, server));
        Some(near)
    }

    /// A connection for a gRPC call. The caller keeps one until it learns that it is closed.
    async fn wire(&self, (from, to): Way, is_kept: bool) -> Option<Wire> {
        let kept = self.state().wires.get(&(from, to)).filter(|_| is_kept).cloned();
        if let Some(wire) = kept.filter(|wire| wire.is_open() || self.cuts.is_cut((to, from))) {
            return Some(wire);
        }
        timeout(CONNECT_TIMEOUT, self.cuts.handshake((from, to))).await.ok()?;
        let wire = self.accept((from, to))?;
        if is_kept {
            self.state().wires.insert((from, to), wire.clone());
        }
        Some(wire)
    }

    pub(super) fn hold(&self, race: Race, time: Duration) {
        self.state().held = Some((race, time));
    }

    /// Returns whether a call was held since [`Self::hold`].
    pub(super) fn end_hold(&self) -> bool {
        self.state().held.take().is_none()
    }

    pub(super) fn set_stale(&self, number: u64, until: Instant) {
        self.state().stale = Some((number, until));
    }

    /// The broker that may have been a fenced owner at some time since then.
    pub(super) fn stale_since(&self, since: Instant) -> Option<u64> {
        self.state().stale.filter(|(_, until)| *until >= since).map(|(number, _)| number)
    }

    async fn carry(
        self: Arc<Self>,
        from: u64,
        to: Option<u64>,
        request: Request<Body>,
    ) -> Result<Response<Body>, StdError> {
        let is_kept = !request.uri().path().ends_with(HEARTBEATS);
        let wire = match to {
            Some(to) => self.wire((from, to), is_kept).await,
            None => None,
        };
        let Some(wire) = wire else {
            sleep(Duration::from_millis(1)).await;
            return Err(Box::new(ConnectError("nothing answers there".into())));
        };
        let answer = if STREAMS.iter().any(|method| request.uri().path().ends_with(method)) {
            Box::pin(self.open_stream(wire, request)).await
        } else {
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            Box::pin(self.call(wire, Unary::new(head, body))).await
        };
        answer.ok_or_else(|| broken().into())
    }

    async fn serve(&self, wire: &Wire, request: Request<Body>) -> Option<Response<Body>> {
        let serve = |broker: &Broker| broker.serve_on(wire.accepted.clone(), request);
        let served = self.with_broker(wire.line.way.1, serve)?;
        wire.while_open(served).await
    }

    /// The broker serves the stream until it learns that the caller has hung up.
    async fn open_stream(&self, wire: Wire, request: Request<Body>) -> Option<Response<Body>> {
        sleep(Duration::from_millis(1)).await;
        wire.line.pass().await;
        let request = request.map(|body| wire.arriving(body));
        let (response, back) = (self.serve(&wire, request).await, wire.line.back());
        back.pass().await;
        let (head, body) = response?.into_parts();
        let (sender, mut arrived) = mpsc::channel(FRAMES_MAX);
        self.ether.spawn("stream", async move {
            let forward = async {
                let mut frames = BodyStream::new(body);
                while let Some(frame) = frames.next().await {
                    back.pass().await;
                    let _or_hung_up = sender.send(frame).await;
                }
            };
            let hang_up = async {
                sender.closed().await;
                if wire.line.pass().await {
                    sleep(HANG_UP_AFTER).await;
                }
            };
            tokio::select! {
                biased;
                () = hang_up => {}
                _ = wire.while_open(forward) => {}
            }
            back.pass().await;
        });
        let frames = stream::poll_fn(move |context| arrived.poll_recv(context));
        Some(Response::from_parts(head, Body::new(StreamBody::new(frames))))
    }

    /// None if the caller learns nothing.
    async fn call(self: Arc<Self>, wire: Wire, unary: Unary) -> Option<Response<Body>> {
        let (from, to) = wire.line.way;
        let (weather, history) = (self.state().weather, &self.history);
        let random = self.random.now((from, to, unary.head.uri.path(), unary.segment));
        let delay = |kind| {
            let late = weather.late * if unary.race.is_some() { RACES_LATE } else { 1.0 };
            let is_late = history.saw_if(random.chance(late), kind);
            let most = if is_late { LATE_MS_MAX } else { weather.delay_ms_max };
            Duration::from_millis(1 + random.below(most))
        };
        let (there, back) = (delay(Seen::CallLate), delay(Seen::CallAnswerLate));
        let held = self.state().held.take_if(|(race, _)| Some(*race) == unary.race);
        let (there, back) = match held {
            Some((Race::Join, time)) => (there, time),
            Some((Race::OffsetCommit, time)) => (time, back),
            None => (there, back),
        };
        let is_lost = history.saw_if(random.chance(weather.lose), Seen::CallLost);
        let loses_answer = history.saw_if(random.chance(weather.lose), Seen::CallAnswerLost);
        let is_internal = unary.call.is_some() || unary.asks_parent;
        let stale = self.stale_since(Instant::now()).filter(|stale| ![from, to].contains(stale));
        let stale = stale.filter(|_| is_internal && random.chance(MISROUTED));
        let wire = stale.and_then(|stale| self.accept((from, stale))).unwrap_or(wire);
        if history.saw_if(is_internal && random.chance(weather.repeat), Seen::CallRepeated) {
            let (calls, way, copy) = (Arc::clone(&self), wire.line.way, unary.clone());
            let after = there + Duration::from_millis(random.below(LATE_MS_MAX));
            self.ether.spawn("late copy", async move {
                sleep(after).await;
                if let Some(wire) = calls.accept(way) {
                    calls.deliver(&wire, copy).await;
                }
            });
        }
        let (mut answer, answered) = oneshot::channel();
        if !is_lost {
            let calls = Arc::clone(&self);
            self.ether.spawn("call", async move {
                sleep(there).await;
                wire.line.pass().await;
                let hang_up = async {
                    answer.closed().await;
                    wire.line.pass().await;
                    sleep(HANG_UP_AFTER).await;
                };
                let response = tokio::select! {
                    biased;
                    response = calls.deliver(&wire, unary) => response,
                    () = hang_up, if weather.cancels => None,
                };
                sleep(back).await;
                wire.line.back().pass().await;
                drop(answer.send(response));
            });
        }
        if is_lost || loses_answer {
            // The connection is reset at once, perhaps before the call arrives, or a keepalive finds it dead.
            let most = if random.chance(0.5) { 20 } else { LATE_MS_MAX };
            sleep(Duration::from_millis(1 + random.below(most))).await;
            return None;
        }
        answered.await.ok()?
    }

    async fn deliver(&self, wire: &Wire, unary: Unary) -> Option<Response<Body>> {
        let Unary { head, body, call, .. } = unary;
        let request = Request::from_parts(head, Body::new(Full::new(body)));
        let (head, body) = self.serve(wire, request).await?.into_parts();
        let mut reply = Vec::new();
        let copied = body.map_frame(|frame| {
            reply.extend_from_slice(frame.data_ref().map_or(&[][..], |data| &data[..]));
            frame
        });
        let body = wire.while_open(copied.collect().boxed()).await?.ok()?;
        if let Some(call) = call {
            self.count(wire.line.way.1, &call, &reply);
        }
        Some(Response::from_parts(head, Body::new(body)))
    }

    fn count(&self, to: u64, call: &Call, reply: &[u8]) {
        let reply = reply.get(PREFIX_BYTES..).and_then(|bytes| SegmentReply::decode(bytes).ok());
        let reply =
            reply.and_then(|mut all| all.outcomes.pop().map_or(Some(all), |last| last.reply));
        let is_stale = self.stale_since(Instant::now()) == Some(to);
        match call {
            Call::Marker(_) => {
                self.history.saw_if(is_stale && reply.is_none(), Seen::MarkerAtFencedOwner);
            }
            Call::Join(_) => {
                self.history.saw_if(reply.is_none(), Seen::JoinRefused);
            }
            _ => {
                let reply = reply.and_then(|reply| reply.transaction).unwrap_or_default();
                for resolution in reply.resolutions() {
                    self.history.saw(match resolution {
                        Resolution::Committed => Seen::ResolvedCommitted,
                        Resolution::Aborted => Seen::ResolvedAborted,
                        Resolution::Unspecified if is_stale => Seen::ResolveAtFencedOwner,
                        Resolution::Unspecified => Seen::ResolvedOpen,
                    });
                }
            }
        }
    }
}

/// A request with one message.
#[derive(Clone)]
struct Unary {
    head: Parts,
    body: Bytes,
    /// The topic and the segment of a request to an owner.
    segment: Option<(u64, u32)>,
    /// A Marker, a Join or a Resolve.
    call: Option<Call>,
    race: Option<Race>,
    /// The question of a split's child (SP5). It is repeated and misrouted as those calls are.
    asks_parent: bool,
}

impl Unary {
    fn new(head: Parts, body: Bytes) -> Self {
        let message = body.get(PREFIX_BYTES..).filter(|_| head.uri.path().ends_with("/Ask"));
        let request = message.and_then(|message| SegmentRequest::decode(message).ok());
        // The requests of a batch are of one kind.
        let request = request.map(|mut request| request.batch.pop().unwrap_or(request));
        let segment = request.as_ref().map(|request| (request.topic, request.segment));
        let verb = request.and_then(|request| request.verb);
        let commits_offset = matches!(verb, Some(Verb::CommitOffset(_) | Verb::CommitForward(_)));
        let asks_parent = matches!(verb, Some(Verb::AwaitCut(_)));
        let call = match verb {
            Some(Verb::Transaction(transaction)) => transaction.call,
            _ => None,
        };
        let call = call.filter(|call| !matches!(call, Call::Request(_)));
        let is_holder = |of: &TransactionRef| matches!(of.by, Some(By::Holder(_)));
        let joins = matches!(&call, Some(Call::Join(join)) if join.transaction.as_ref().is_some_and(is_holder));
        let race = commits_offset.then_some(Race::OffsetCommit).or(joins.then_some(Race::Join));
        Self { head, body, segment, call, race, asks_parent }
    }
}

/// A broker's end of the network.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) calls: Arc<Calls>,
    pub(super) number: u64,
}

impl PeerTransport for Peer {
    fn call(&self, address: &str, request: Request<Body>) -> BoxFuture<Response<Body>, StdError> {
        Box::pin(Arc::clone(&self.calls).carry(self.number, broker_at(address), request))
    }
}

/// A client's connection to one broker. `from` differs from the number of every broker.
#[derive(Clone)]
pub(super) struct Channel {
    pub(super) calls: Arc<Calls>,
    pub(super) from: u64,
    pub(super) to: u64,
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<Response<Body>, Status>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let carried = Arc::clone(&self.calls).carry(self.from, Some(self.to), request);
        Box::pin(async move { carried.await.map_err(Status::from_error) })
    }
}
