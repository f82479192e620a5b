//! The link between the clusters. It delays, loses, repeats and cuts calls, and reads them: so it can also hold back one segment.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use async_trait::async_trait;
use geminga_broker::config::PeerTransport;
use geminga_metadata::keys;
use geminga_proto::{
    internal::v1::{
        CatalogPage, SourceReply, SourceRequest,
        mirror_source_client::MirrorSourceClient,
        mirror_source_server::{MirrorSource, MirrorSourceServer},
        source_reply::Answer,
        source_request::Verb,
    },
    storage::v1::TopicValue,
};
use geminga_runtime::tasks::Tasks;
use prost::Message;
use tokio::time::sleep;
use tonic::{
    Request, Response, Status,
    body::Body,
    codegen::{BoxFuture, Service, StdError, http},
};

use super::{
    super::{
        LATE_MS_MAX, MIRROR_BROKERS,
        calls::{Calls, Channel, Peer, Weather},
        operator::CALM,
    },
    Mutant, Observer,
};
use crate::harness::{checks::mirrors::Side, coverage::Seen, network::TimedRandom, world::World};

/// The number of the other cluster on a cluster's own network.
const CALLER: u64 = 50;

/// A topic's id and a segment.
type Segment = (u64, u32);
/// A cluster, and one of its brokers.
type Target = (Side, u64);

#[derive(Debug)]
pub(super) struct Link {
    pub(super) observer: Arc<Observer>,
    pub(super) mutant: Option<Mutant>,
    random: TimedRandom,
    ether: Tasks,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) clusters: BTreeMap<Side, Arc<Calls>>,
    pub(super) weather: Weather,
    /// The number of faults that cut the link now.
    pub(super) cuts: u32,
    /// Requests for cursors wait meanwhile. The first one makes this segment stuck.
    pub(super) holds_round_for: Option<Segment>,
    /// None of its entries pass.
    pub(super) stuck: Option<Segment>,
    /// The answers to requests to stand by are lost, so no switch commits.
    pub(super) mutes_turns: bool,
    /// The different requests to pair or to change sides that a cluster has answered.
    pub(super) turns: Vec<(Target, SourceRequest)>,
    /// The ends of the copies.
    copied: BTreeMap<Segment, u64>,
}

pub(super) fn address_of((side, broker): Target) -> String {
    format!("{side:?}-{broker}.invalid:6650").to_lowercase()
}

async fn pause(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}

fn lost() -> Status {
    Status::unavailable("the link has lost the call")
}

impl Link {
    pub(super) fn new(
        world: &World,
        observer: &Arc<Observer>,
        mutant: Option<Mutant>,
    ) -> Arc<Self> {
        let (random, ether) = (TimedRandom::new(&world.random), world.ether.clone());
        let state = Mutex::new(State { weather: CALM, ..State::default() });
        Arc::new(Self { observer: Arc::clone(observer), mutant, random, ether, state })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic in here")
    }

    /// Every earlier request to pair or to change sides arrives once more.
    pub(super) async fn repeat_turns(&self) {
        let turns = self.state().turns.clone();
        let ballots = turns.iter().map(|(_, request)| match &request.verb {
            Some(Verb::Turn(turn)) => turn.ballot,
            _ => 0,
        });
        let highest = ballots.max().unwrap_or(0);
        for (to, mut request) in turns {
            if let Some(Verb::Turn(turn)) = &mut request.verb
                && self.observer.history.saw_if(turn.resumes, Seen::MirrorCancelLate)
                && self.mutant == Some(Mutant::LateCancel)
            {
                turn.ballot = highest;
            }
            drop(self.deliver(to, request).await);
        }
    }

    async fn carry(
        self: Arc<Self>,
        to: Target,
        mut request: SourceRequest,
    ) -> Result<SourceReply, Status> {
        let (weather, history) = (self.state().weather, &self.observer.history);
        let random = self.random.now((to, request.encoded_len()));
        let [there, back] = [(); 2].map(|()| {
            let is_late = history.saw_if(random.chance(weather.late), Seen::MirrorCallLate);
            1 + random.below(if is_late { LATE_MS_MAX } else { weather.delay_ms_max })
        });
        let is_lost = || history.saw_if(random.chance(weather.lose), Seen::MirrorCallLost);
        if history.saw_if(random.chance(weather.repeat), Seen::MirrorCallRepeated) {
            let (link, copy, after_ms) =
                (Arc::clone(&self), request.clone(), random.below(LATE_MS_MAX));
            self.ether.spawn("late copy", async move {
                pause(after_ms).await;
                drop(link.deliver(to, copy).await);
            });
        }
        self.hold_back(&mut request).await;
        pause(there).await;
        if is_lost() {
            return Err(lost());
        }
        let turns = matches!(&request.verb, Some(Verb::Turn(turn)) if !turn.resumes);
        let reply = self.deliver(to, request).await;
        pause(back).await;
        let state = self.state();
        if is_lost() || state.cuts > 0 || (turns && state.mutes_turns) {
            return Err(lost());
        }
        reply.map(|reply| self.alter(&state, reply))
    }

    async fn hold_back(&self, request: &mut SourceRequest) {
        match &mut request.verb {
            Some(Verb::States(states)) if states.with_cursors => {
                while self.holds_round() {
                    pause(100).await;
                }
            }
            Some(Verb::Follow(follow)) => {
                follow.positions.retain(|at| {
                    let mut state = self.state();
                    state.copied.insert((at.topic, at.segment), at.from);
                    state.stuck != Some((at.topic, at.segment))
                });
                if follow.positions.is_empty() {
                    pause(500).await;
                }
            }
            _ => {}
        }
    }

    fn holds_round(&self) -> bool {
        let mut state = self.state();
        state.stuck = state.stuck.or(state.holds_round_for);
        state.holds_round_for.is_some()
    }

    async fn deliver(&self, to: Target, request: SourceRequest) -> Result<SourceReply, Status> {
        if self.state().cuts > 0 {
            pause(500).await;
            return Err(lost());
        }
        let calls = Arc::clone(&self.state().clusters[&to.0]);
        let mut source = MirrorSourceClient::new(Channel { calls, from: CALLER, to: to.1 });
        let reply = Box::pin(source.ask(request.clone())).await.map(Response::into_inner);
        let summary = match &reply {
            Ok(reply) => summary(&request, reply),
            Err(status) => Some(format!("refuses: {}", status.message())),
        };
        if let Some(summary) = summary {
            self.observer.history.note(format!("link: {to:?} {summary}"));
        }
        if reply.is_ok() && matches!(request.verb, Some(Verb::Turn(_) | Verb::Pair(_))) {
            let mut state = self.state();
            if state.turns.iter().all(|(_, known)| *known != request) {
                state.turns.push((to, request.clone()));
            }
        }
        if !matches!(request.verb, Some(Verb::Follow(_))) {
            self.observer.step().await;
        }
        reply
    }

    /// Applies the stuck segment, and the mutants that change answers.
    fn alter(&self, state: &State, mut reply: SourceReply) -> SourceReply {
        match (&mut reply.answer, state.stuck, self.mutant) {
            (Some(Answer::Follow(follow)), Some(stuck), _) => {
                follow.segments.retain(|it| (it.topic, it.segment) != stuck);
            }
            (Some(Answer::States(states)), Some(stuck), Some(Mutant::SwappedRound)) => {
                for old in states.segments.iter_mut().filter(|it| (it.topic, it.segment) == stuck) {
                    old.end = state.copied[&stuck];
                    old.cursors.clear();
                }
            }
            (Some(Answer::Catalog(page)), _, Some(Mutant::EarlyChild)) => erase_cuts(page),
            _ => {}
        }
        reply
    }
}

fn erase_cuts(page: &mut CatalogPage) {
    for item in page.items.iter_mut().filter(|item| item.key.starts_with(&keys::topics().0)) {
        let mut topic = TopicValue::decode(&item.value[..]).expect("a topic");
        topic
            .segments
            .iter_mut()
            .filter_map(|it| it.split.as_mut())
            .for_each(|split| split.cut = 0);
        item.value = topic.encode_to_vec().into();
    }
}

/// A line for the trace, unless the answer has no news. Segments appear as `topic/segment<end`.
fn summary(request: &SourceRequest, reply: &SourceReply) -> Option<String> {
    let (what, parts): (&str, Vec<String>) = match (request.verb.as_ref()?, reply.answer.as_ref()?)
    {
        (_, Answer::Follow(follow)) => {
            let parts = follow.segments.iter().map(|it| {
                format!(
                    "{:x}/{}<{} +{}{}",
                    it.topic,
                    it.segment,
                    it.end,
                    it.entries.len(),
                    it.error
                )
            });
            ("entries", parts.collect())
        }
        (Verb::States(asked), Answer::States(states)) => {
            let new =
                states.segments.iter().filter(|it| !asked.with_cursors || !it.cursors.is_empty());
            let parts = new.map(|it| format!("{:x}/{}<{}", it.topic, it.segment, it.end));
            (if asked.with_cursors { "cursors" } else { "ends" }, parts.collect())
        }
        (_, Answer::Catalog(page)) if !page.items.is_empty() => {
            return Some(format!("sends {} items of its catalog", page.items.len()));
        }
        (verb @ (Verb::Turn(_) | Verb::Pair(_)), Answer::Description(description)) => {
            return Some(format!("answers {verb:?} {}", description.waiting_for));
        }
        _ => return None,
    };
    (!parts.is_empty()).then(|| format!("sends {what}: {}", parts.join(", ")))
}

/// A broker's end of both networks.
#[derive(Debug)]
pub(super) struct Transport {
    pub(super) link: Arc<Link>,
    pub(super) side: Side,
    pub(super) peer: Peer,
}

impl PeerTransport for Transport {
    fn call(
        &self,
        address: &str,
        request: http::Request<Body>,
    ) -> BoxFuture<http::Response<Body>, StdError> {
        let mut others = (0..MIRROR_BROKERS).map(|broker| (self.side.other(), broker));
        let Some(to) = others.find(|to| address_of(*to) == address) else {
            return self.peer.call(address, request);
        };
        let answer =
            MirrorSourceServer::new(Proxy { link: Arc::clone(&self.link), to }).call(request);
        Box::pin(async move { answer.await.map_err(StdError::from) })
    }
}

struct Proxy {
    link: Arc<Link>,
    to: Target,
}

#[async_trait]
impl MirrorSource for Proxy {
    /// The call goes on if its caller dies.
    async fn ask(&self, request: Request<SourceRequest>) -> Result<Response<SourceReply>, Status> {
        let call = Arc::clone(&self.link).carry(self.to, request.into_inner());
        let reply = self.link.ether.spawn_returning("link", call).await;
        reply.map_err(|_| lost())?.map(Response::new)
    }
}
