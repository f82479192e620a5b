//! The network for gRPC calls, between brokers and from clients. A call that was sent is carried out even if its sender gave up.
//!
//! Unary calls are delayed and lost. The calls between coordinators and participants are also repeated, and may reach an owner that
//! was replaced, as with an outdated cache. Streams only break, with their broker.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use geminga_broker::{Broker, amqp::Accepted, config::PeerTransport};
use geminga_proto::internal::v1::{
    SegmentReply, SegmentRequest, TransactionRef, segment_request::Verb, transaction_call::Call,
    transaction_ref::By, transaction_reply::Resolution,
};
use geminga_runtime::tasks::Tasks;
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use prost::Message;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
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

use super::LATE_MS_MAX;
use crate::harness::{coverage::Seen, history::History, network::TimedRandom, world::World};

/// The methods that are streams.
const STREAMS: [&str; 4] = ["/Consume", "/PublishStream", "/Append", "/Presence"];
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
}

#[derive(Debug)]
pub(super) struct Calls {
    random: TimedRandom,
    history: History,
    ether: Tasks,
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
    /// Every unary call from or to this broker is lost.
    cut: Option<u64>,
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
        Arc::new(Self { random, history, ether, state: Mutex::default() })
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
        self.state().brokers.remove(&number).map(|(broker, _)| broker)
    }

    pub(super) fn with_broker<T>(&self, number: u64, work: impl FnOnce(&Broker) -> T) -> Option<T> {
        self.state().brokers.get(&number).map(|(broker, _)| work(broker))
    }

    /// A connection to a broker without the network, and the token of the broker's process.
    pub(super) fn accept(&self, number: u64) -> Option<(Accepted, CancellationToken)> {
        self.state()
            .brokers
            .get(&number)
            .map(|(broker, process)| (broker.accept(), process.clone()))
    }

    pub(super) fn set_cut(&self, number: Option<u64>) {
        self.state().cut = number;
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
        let Some(to) = to.filter(|to| self.with_broker(*to, |_| ()).is_some()) else {
            sleep(Duration::from_millis(1)).await;
            return Err(Box::new(ConnectError("nothing listens there".into())));
        };
        let answer = if STREAMS.iter().any(|method| request.uri().path().ends_with(method)) {
            self.open_stream(to, request).await
        } else {
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            self.call(from, to, Unary::new(head, body)).await
        };
        answer.ok_or_else(|| Status::unavailable("the connection broke").into())
    }

    fn serve(
        &self,
        to: u64,
        request: Request<Body>,
    ) -> Option<(futures::future::BoxFuture<'static, Response<Body>>, CancellationToken)> {
        let state = self.state();
        let (broker, process) = state.brokers.get(&to)?;
        Some((broker.serve(request), process.clone()))
    }

    async fn open_stream(&self, to: u64, request: Request<Body>) -> Option<Response<Body>> {
        sleep(Duration::from_millis(1)).await;
        let (served, process) = self.serve(to, request)?;
        let response = while_alive(&process, served).await?;
        let frames = |body| BodyStream::new(body).take_until(process.cancelled_owned());
        Some(response.map(|body| Body::new(StreamBody::new(frames(body)))))
    }

    /// None if the caller learns nothing.
    async fn call(self: Arc<Self>, from: u64, to: u64, unary: Unary) -> Option<Response<Body>> {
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
        let is_cut = self.state().cut.is_some_and(|cut| [from, to].contains(&cut));
        let is_lost = history.saw_if(random.chance(weather.lose) || is_cut, Seen::CallLost);
        let loses_answer = history.saw_if(random.chance(weather.lose), Seen::CallAnswerLost);
        let is_internal = unary.call.is_some() || unary.asks_parent;
        let stale = self.stale_since(Instant::now()).filter(|stale| ![from, to].contains(stale));
        let to = stale.filter(|_| is_internal && random.chance(MISROUTED)).unwrap_or(to);
        if history.saw_if(is_internal && random.chance(weather.repeat), Seen::CallRepeated) {
            let (calls, copy) = (Arc::clone(&self), unary.clone());
            let after = there + Duration::from_millis(random.below(LATE_MS_MAX));
            self.ether.spawn("late copy", async move {
                sleep(after).await;
                calls.deliver(to, copy).await;
            });
        }
        let (answer, answered) = oneshot::channel();
        if !is_lost {
            let calls = Arc::clone(&self);
            self.ether.spawn("call", async move {
                sleep(there).await;
                let response = calls.deliver(to, unary).await;
                sleep(back).await;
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

    async fn deliver(&self, to: u64, unary: Unary) -> Option<Response<Body>> {
        let Unary { head, body, call, .. } = unary;
        let (served, process) =
            self.serve(to, Request::from_parts(head, Body::new(Full::new(body))))?;
        let (head, body) = while_alive(&process, served).await?.into_parts();
        let mut reply = Vec::new();
        let copied = body.map_frame(|frame| {
            reply.extend_from_slice(frame.data_ref().map_or(&[][..], |data| &data[..]));
            frame
        });
        let body = while_alive(&process, copied.collect().boxed()).await?.ok()?;
        if let Some(call) = call {
            self.count(to, &call, &reply);
        }
        Some(Response::from_parts(head, Body::new(body)))
    }

    fn count(&self, to: u64, call: &Call, reply: &[u8]) {
        let reply = reply.get(PREFIX_BYTES..).and_then(|bytes| SegmentReply::decode(bytes).ok());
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

async fn while_alive<T>(
    process: &CancellationToken,
    work: futures::future::BoxFuture<'_, T>,
) -> Option<T> {
    tokio::select! {
        biased;
        () = process.cancelled() => None,
        done = work => Some(done),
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
        let segment = request.as_ref().map(|request| (request.topic, request.segment));
        let verb = request.and_then(|request| request.verb);
        let commits_offset = matches!(verb, Some(Verb::CommitOffset(_)));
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
