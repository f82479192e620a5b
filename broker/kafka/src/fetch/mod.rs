//! Fetch: returns stored batches unchanged, as soon as there are enough. There are no fetch sessions: every request names its
//! partitions. A `read_committed` client never gets aborted records, so no response lists aborted transactions.

mod format;
mod here;

use std::collections::BTreeMap;

use futures::{StreamExt, stream::FuturesUnordered};
use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{FetchRequest, FetchResponse, FetchTopic, FetchedPartition, FetchedTopic},
};
use geminga_proto::access::{Action, Scope};
use geminga_records::kafka::Batch;
use geminga_runtime::budget::Permit;
use tokio::time::{Instant, timeout_at};

use super::{client::Client, configs::Kept, in_turns, relay};
use geminga_core::{Activity, Isolation, Routed, config::KAFKA};

/// Records of one answer, beside a first batch that is larger.
const BYTES_MAX: i32 = 16 << 20;

/// An answer, and its bytes in the broker's budget.
type Fetched = (FetchResponse, Vec<Permit>);

/// The `isolation_level` of a request that reads uncommitted records.
pub(super) const READ_UNCOMMITTED: i8 = 0;

/// An unknown level gets the stricter meaning.
pub(super) fn isolation(level: i8) -> Isolation {
    if level == READ_UNCOMMITTED { Isolation::Uncommitted } else { Isolation::Committed }
}

pub(super) async fn fetch(
    client: &Client,
    mut request: FetchRequest,
    header: &RequestHeader,
) -> Fetched {
    if request.session_id != 0 {
        return (
            FetchResponse {
                error_code: Code::FETCH_SESSION_ID_NOT_FOUND,
                ..FetchResponse::default()
            },
            Vec::new(),
        );
    }
    request.max_bytes = request.max_bytes.clamp(1, BYTES_MAX);
    if !client.session.may_need_relay(KAFKA) {
        return here::fetch(client, request, header).await;
    }
    let parts = by_owner(client, request).await;
    // With several owners, each is first asked without waiting. Only if none has records do all of them wait.
    let waits = parts.len() == 1;
    let asked = parts.iter().map(|(owner, part)| {
        ask(
            client,
            owner.as_deref(),
            FetchRequest { max_wait_ms: if waits { part.max_wait_ms } else { 0 }, ..part.clone() },
            header,
        )
    });
    let mut answers = in_turns(asked.collect()).await;
    let has_news = |(response, _): &Fetched| {
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions
            .any(|partition| partition.error_code != Code::NONE || partition.records.bytes() > 0)
    };
    if !waits && !answers.iter().any(has_news) {
        let mut waiting = FuturesUnordered::new();
        for (n, (owner, part)) in parts.iter().enumerate() {
            waiting.push(
                async move { (n, ask(client, owner.as_deref(), part.clone(), header).await) },
            );
        }
        if let Some((n, first)) = waiting.next().await {
            answers[n] = first;
        }
    }
    joined(answers)
}

/// The request in parts, by the address of the owner; this broker's part also has what cannot be placed.
async fn by_owner(
    client: &Client,
    mut request: FetchRequest,
) -> Vec<(Option<String>, FetchRequest)> {
    let deadline = Instant::now() + here::PLACING_MAX;
    let mut parts: BTreeMap<Option<String>, Vec<FetchTopic>> = BTreeMap::new();
    for FetchTopic { topic: name, partitions } in std::mem::take(&mut request.topics) {
        let highest = partitions.iter().map(|wanted| wanted.partition).max().unwrap_or(0);
        // A denial is counted and audited once, when this broker's part is served.
        let may_read = |name| client.session.may(Action::Consume, &Scope::Topic(name));
        let topic = match client.name_of(&name).is_ok_and(may_read) {
            true => timeout_at(deadline, client.readable(&name, highest)).await.ok(),
            false => None,
        };
        let topic = topic.and_then(Result::ok);
        let owners = partitions.iter().map(|wanted| {
            let (topic, segment) = (topic.as_ref(), wanted.partition.cast_unsigned());
            async move {
                let view = (Kept::of(topic?.topic()).view(), Isolation::Committed);
                let reader = topic?.reader(KAFKA, segment, view);
                match timeout_at(deadline, reader).await.ok()?.ok()? {
                    Routed::Local(_) => None,
                    Routed::Remote(owner) => Some(owner.address),
                }
            }
        });
        for (owner, wanted) in in_turns(owners.collect()).await.into_iter().zip(partitions) {
            let topics = parts.entry(owner).or_default();
            match topics.last_mut().filter(|last| last.topic == name) {
                Some(last) => last.partitions.push(wanted),
                None => topics.push(FetchTopic { topic: name.clone(), partitions: vec![wanted] }),
            }
        }
    }
    request.max_bytes = (request.max_bytes / parts.len().max(1) as i32).max(1);
    parts
        .into_iter()
        .map(|(owner, topics)| (owner, FetchRequest { topics, ..request.clone() }))
        .collect()
}

async fn ask(
    client: &Client,
    owner: Option<&str>,
    mut part: FetchRequest,
    header: &RequestHeader,
) -> Fetched {
    let Some(owner) = owner else { return Box::pin(here::fetch(client, part, header)).await };
    // A response is charged to the budget only once it exists: thousands of idle, waiting clients must not use the budget up.
    part.max_bytes = client.session.delivery_bytes_free().clamp(1, part.max_bytes as u64) as i32;
    match relay::call(client, owner, &part, header).await {
        Ok(response) => {
            note_relayed(client, &response);
            let bytes = response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|partition| partition.records.bytes() as u64);
            let held = client.session.hold_delivery_bytes(bytes.sum());
            (response, held.into_iter().collect())
        }
        Err(failure) => (answered_with(&part, client.tell(failure.of_read()).0), Vec::new()),
    }
}

/// Counts an owner's answer for the client, whose connection is here.
fn note_relayed(client: &Client, response: &FetchResponse) {
    for FetchedTopic { topic, partitions } in &response.responses {
        let Ok(topic) = client.name_of(topic) else { continue };
        for read in partitions.iter().filter(|read| read.error_code == Code::NONE) {
            let messages = read.records.0.iter().cloned().map(Batch::count_all).sum();
            client.session.note_activity(
                Activity::reader(&topic),
                messages,
                read.records.bytes() as u64,
            );
        }
    }
}

/// An answer without records, with this code for every partition.
fn answered_with(request: &FetchRequest, error_code: Code) -> FetchResponse {
    let responses = request.topics.iter().map(|FetchTopic { topic, partitions }| {
        let partitions = partitions.iter().map(|wanted| FetchedPartition {
            partition_index: wanted.partition,
            error_code,
            ..Default::default()
        });
        FetchedTopic { topic: topic.clone(), partitions: partitions.collect() }
    });
    FetchResponse { responses: responses.collect(), ..FetchResponse::default() }
}

fn joined(answers: Vec<Fetched>) -> Fetched {
    let (mut topics, mut all_held) = (BTreeMap::<String, Vec<FetchedPartition>>::new(), Vec::new());
    let throttle_time_ms =
        answers.iter().map(|(response, _)| response.throttle_time_ms).min().unwrap_or(0);
    for (response, held) in answers {
        all_held.extend(held);
        response
            .responses
            .into_iter()
            .for_each(|part| topics.entry(part.topic).or_default().extend(part.partitions));
    }
    let responses =
        topics.into_iter().map(|(topic, partitions)| FetchedTopic { topic, partitions }).collect();
    (FetchResponse { responses, throttle_time_ms, ..FetchResponse::default() }, all_held)
}
