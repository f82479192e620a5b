//! Fetch: returns stored batches unchanged, as soon as there are enough. A `read_committed` client never gets aborted records, so no
//! response lists aborted transactions.
//!
//! ```text
//! session ─► partitions ─► route ─► here: this broker's partitions   ─► response
//!    ▲       those due             relayed: those of other owners
//!    └──────────── each leaves a wait for its next message ──┘
//! ```
//! Only waits and offsets outlast a Fetch. A partition that is due is authorized, routed and checked like a new one.

mod buffers;
mod format;
mod here;
mod partitions;
mod relayed;
mod route;
mod session;
mod waits;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use geminga_groups::Isolation;
use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{FetchRequest, FetchResponse, FetchedPartition, FetchedTopic},
};
use geminga_publish::OmittedRun;
use geminga_runtime::{boxed, budget::Permit};
use tokio::time::{Instant, sleep_until};

pub(crate) use self::{buffers::FetchBuffers, session::Slot};
use self::{
    here::LocalPart,
    partitions::Key,
    relayed::RemotePart,
    session::{FetchState, is_full},
};
use super::{client::Client, failure::Failure};

/// Records of one answer, beside a first batch that is larger.
const BYTES_MAX: i32 = 16 << 20;
/// Time for segments to be loaded. Those that are late do not hold up the others: the client asks again.
const PLACING_MAX: Duration = Duration::from_secs(3);
/// Time for one read, also from object storage; clients give up after 30 s.
const READ_MAX: Duration = Duration::from_secs(15);
const WAIT_MAX: Duration = Duration::from_secs(30);
/// A longer pause would hold up the client's other requests. The delivery rate holds without it.
const THROTTLE_MAX: Duration = Duration::from_secs(5);

/// The `isolation_level` of a request that reads uncommitted records.
pub(super) const READ_UNCOMMITTED: i8 = 0;

/// An unknown level gets the stricter meaning.
pub(super) fn isolation(level: i8) -> Isolation {
    if level == READ_UNCOMMITTED { Isolation::Uncommitted } else { Isolation::Committed }
}

#[derive(Default)]
pub(super) struct Fetched {
    pub(super) response: FetchResponse,
    /// Its bytes in the broker's budget.
    pub(super) held: Vec<Permit>,
    pub(super) omitted: Vec<OmittedRun>,
}

#[derive(Default)]
struct PartitionAnswer {
    fetched: FetchedPartition,
    omitted: Vec<OmittedRun>,
    /// The time until the delivery rate lets it go on; none if it has a rate, but no need of it.
    pause: Option<Duration>,
}

/// A response that is being built.
struct Fetch<'a> {
    client: &'a Client,
    request: &'a FetchRequest,
    header: &'a RequestHeader,
    /// A follower asks, which reads from bookies itself.
    omits: bool,
    state: &'a mut FetchState,
    local: Vec<LocalPart<'a>>,
    /// The indexes in `local`.
    opened: BTreeMap<Key, usize>,
    /// Partitions whose owners are yet to be asked.
    unasked: BTreeMap<Key, RemotePart>,
    answers: BTreeMap<Key, PartitionAnswer>,
    bytes: usize,
    /// Nothing is gained by waiting: something has failed or did not fit, or the time is up.
    is_due: bool,
    held: Vec<Permit>,
    /// It lasts from one round of reads to the next.
    shared: format::SharedBuffer,
}

#[boxed]
pub(super) async fn fetch(
    client: &Client,
    request: FetchRequest,
    header: &RequestHeader,
    omits: bool,
) -> Fetched {
    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(WAIT_MAX);
    let deadline = Instant::now() + wait;
    let mut state = client.fetches.lock().await;
    let session_id = match state.begin(client, &request) {
        Ok(id) => id,
        Err(code) => {
            let (error_code, _) = client.tell(Failure::new(code, "begin a new fetch session"));
            return Fetched {
                response: FetchResponse { error_code, ..FetchResponse::default() },
                ..Fetched::default()
            };
        }
    };
    let mut fetch = Fetch {
        client,
        request: &request,
        header,
        omits,
        // Clients close their session with a request for no partition.
        is_due: wait.is_zero() || state.partitions.topic_count() == 0,
        state: &mut state,
        local: Vec::new(),
        opened: BTreeMap::new(),
        unasked: BTreeMap::new(),
        answers: BTreeMap::new(),
        bytes: 0,
        held: Vec::new(),
        shared: format::SharedBuffer::default(),
    };
    let mut has_waited = false;
    loop {
        let due = fetch.route().await;
        fetch.read_here(due).await;
        if !fetch.unasked.is_empty() {
            Box::pin(fetch.ask_owners(deadline)).await;
        }
        if fetch.is_due || fetch.bytes >= fetch.bytes_min() {
            break;
        }
        fetch.is_due = tokio::select! {
            biased;
            () = client.kafka.core.drain_started() => true,
            () = sleep_until(deadline) => true,
            () = fetch.state.woken() => false,
        };
        has_waited = true;
    }
    fetch.finish_here(has_waited).await;
    fetch.respond(session_id)
}

fn late() -> Failure {
    Failure::new(Code::NOT_LEADER_OR_FOLLOWER, "the partition cannot be read at this moment")
}

impl Fetch<'_> {
    fn bytes_min(&self) -> usize {
        self.request.min_bytes.max(0) as usize
    }

    fn bytes_max(&self) -> usize {
        self.request.max_bytes.clamp(1, BYTES_MAX) as usize
    }

    /// The pause to ask of the client. It holds up all partitions of the connection, so it ends when the first of them may deliver.
    /// An idle topic may do so at any time.
    fn throttle(&self) -> Duration {
        let pause =
            self.answers.values().filter_map(|answer| answer.pause).min().unwrap_or_default();
        let topics = || self.answers.keys().map(|(name, _)| name).collect::<BTreeSet<_>>().len();
        match !pause.is_zero() && topics() == self.state.partitions.topic_count() {
            true => pause.min(THROTTLE_MAX),
            false => Duration::ZERO,
        }
    }

    fn respond(self, session_id: i32) -> Fetched {
        let throttle_time_ms = self.throttle().as_millis() as i32;
        let Self { client, request, state, mut answers, held, .. } = self;
        answers.retain(|key, answer| {
            state.partitions.note_answer(key, &answer.fetched) || is_full(request)
        });
        let (mut responses, mut omitted) = (Vec::<FetchedTopic>::new(), Vec::new());
        if is_full(request) {
            let mut partition = 0;
            for named in &request.topics {
                let mut key: Key = (Arc::from(named.topic.as_str()), 0);
                let mut partitions = Vec::with_capacity(named.partitions.len());
                for wanted in &named.partitions {
                    key.1 = wanted.partition;
                    partitions.push(match answers.remove(&key) {
                        Some(answer) => {
                            omitted.extend(
                                answer
                                    .omitted
                                    .into_iter()
                                    .map(|run| OmittedRun { partition, ..run }),
                            );
                            answer.fetched
                        }
                        None => state.partitions.idle_answer(&key),
                    });
                    partition += 1;
                }
                responses.push(FetchedTopic { topic: named.topic.clone(), partitions });
            }
        } else {
            let mut count = answers.len();
            for ((name, _), answer) in answers {
                match responses.last_mut().filter(|last| last.topic == *name) {
                    Some(last) => last.partitions.push(answer.fetched),
                    None => {
                        // Only the first topic, which is mostly the only one, gets space for all.
                        let mut partitions = Vec::with_capacity(std::mem::replace(&mut count, 1));
                        partitions.push(answer.fetched);
                        responses.push(FetchedTopic { topic: name.to_string(), partitions });
                    }
                }
            }
        }
        state.finish(client);
        Fetched {
            response: FetchResponse {
                throttle_time_ms,
                error_code: Code::NONE,
                session_id,
                responses,
            },
            held,
            omitted,
        }
    }
}
