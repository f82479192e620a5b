//! DescribeLogDirs: the sizes of the partitions that this node leads. Their copies are on bookies, so there is one nominal directory.

use std::collections::{BTreeMap, BTreeSet};

use geminga_kafka_protocol::messages::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, LogDir, LogDirPartition, LogDirTopic,
};
use geminga_metadata::keys;
use geminga_proto::{
    access::{Action, Scope},
    ids::SegmentId,
    internal::v1::segment_request::{Describe, Verb},
    storage::v1::ListValue,
};

use super::{client::Client, failure::Failure, in_turns};
use geminga_core::{
    catalog::{Record, Topic},
    errors::Refusal,
    limits::Pool,
    relay,
};

const DIRECTORY: &str = "/geminga";

/// As in Kafka, a partition that is not here is left out. So is a topic that the client may not describe.
pub(super) async fn describe(
    client: &Client,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let _turn = client.connection.tenant().take(Pool::Calls, 1).await;
    let mut dir = LogDir { log_dir: DIRECTORY.to_owned(), ..LogDir::default() };
    let partitions = led_here(client, request);
    let sizes = in_turns(partitions.iter().map(|(_, id)| Box::pin(size(client, *id))).collect());
    for ((name, id), size) in partitions.iter().zip(sizes.await) {
        let partition = match size {
            Ok(bytes) => LogDirPartition {
                partition_index: id.segment.cast_signed(),
                partition_size: bytes.cast_signed(),
                ..LogDirPartition::default()
            },
            Err(refusal) => {
                dir.error_code = client.tell(Failure::from(refusal).of_admin()).0;
                continue;
            }
        };
        match dir.topics.last_mut().filter(|topic| topic.name == *name) {
            Some(topic) => topic.partitions.push(partition),
            None => {
                dir.topics.push(LogDirTopic { name: name.clone(), partitions: vec![partition] })
            }
        }
    }
    DescribeLogDirsResponse { results: vec![dir], ..DescribeLogDirsResponse::default() }
}

/// The requested partitions that this node leads, each with its topic's name as the client knows it.
fn led_here(client: &Client, request: DescribeLogDirsRequest) -> Vec<(String, SegmentId)> {
    let view = client.shared().ownership.members().view();
    let of_topic = |name: String, topic: Topic, wanted: Option<BTreeSet<i32>>| {
        let may_describe = client.may(Action::Describe, &Scope::Topic(topic.name.clone()));
        let ids = topic.segment_ids().filter(|id| {
            may_describe
                && wanted.as_ref().is_none_or(|wanted| wanted.contains(&id.segment.cast_signed()))
                && client.kafka.leader(&view, *id) == Some(client.kafka.own_node_id())
        });
        ids.map(|id| (name.clone(), id)).collect::<Vec<_>>()
    };
    let Some(named) = request.topics else {
        let all = client.listed_topics();
        return all.flat_map(|topic| of_topic(client.shown(&topic.name), topic, None)).collect();
    };
    let mut wanted = BTreeMap::<String, BTreeSet<i32>>::new();
    for one in named {
        wanted.entry(one.topic).or_default().extend(one.partitions);
    }
    let found = wanted.into_iter().filter_map(|(name, partitions)| {
        let topic = client.shared().hub.topic_named(&client.name_of(&name).ok()?)?;
        Some(of_topic(name, topic, Some(partitions)))
    });
    found.flatten().collect()
}

/// The bytes of one copy. A segment is not loaded for this: its ledger list has the sizes of its closed ledgers.
async fn size(client: &Client, id: SegmentId) -> Result<u64, Refusal> {
    let shared = client.shared();
    let described = relay::ask_if_claimed(shared, id, Verb::Describe(Describe {})).await;
    if let Some(state) = described.and_then(|reply| reply.state).filter(|state| state.loaded) {
        return Ok(state.stored_bytes);
    }
    let (_, list) = shared.catalog.store().get(&keys::segment_list(id)).await?;
    let list = list.map(|list| ListValue::decode_value(&list)).transpose()?;
    Ok(list.map_or(0, |list| list.data.iter().map(|ledger| ledger.bytes).sum()))
}
