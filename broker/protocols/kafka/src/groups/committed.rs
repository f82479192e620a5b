//! OffsetFetch. Any broker answers it, unless it has `require_stable` (KIP-447). The group's coordinator then stamps the read with its
//! fence, so that no transaction of an earlier member can commit an offset after its successor has read one (TX15). The coordinator
//! also answers for a group that may have lost a commit, since only it knows the members.

use std::sync::atomic::Ordering;

use geminga_core::{
    Subscription, Topic,
    kafka_acl::{DESCRIBE, KafkaResource},
};
use geminga_groups::{SegmentCursorRef, StableOffset};
use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{
        CommittedGroup, CommittedPartition, CommittedTopic, OffsetFetchGroup, OffsetFetchRequest,
        OffsetFetchResponse, TopicIndexes,
    },
};
use geminga_proto::{
    access::{Action, Scope},
    names::SubscriptionName,
    reason::Reason,
    storage::v1::Commit,
};

use super::{
    Turn, has_members, lost_commits, names, offsets::subscribed, standby::reserve_named, turn,
};
use crate::{
    client::{Client, partition},
    distinct,
    failure::Failure,
};

/// The first version that asks for several groups.
const GROUPS_SINCE: i16 = 8;

/// A topic and the group's subscription there, if they exist.
type Found = Option<(Topic, Option<Subscription>)>;

/// A topic of the request.
struct Asked {
    topic: String,
    indexes: Vec<i32>,
    found: Result<Found, Failure>,
}

impl Asked {
    fn cursor(&self, index: i32) -> Option<SegmentCursorRef<'_>> {
        let (topic, subscription) = self.found.as_ref().ok()?.as_ref()?;
        let segment = partition(topic, index).ok()?.segment;
        Some(SegmentCursorRef { topic, subscription: subscription.as_ref()?, segment })
    }
}

pub(crate) async fn fetch_offsets(
    client: &Client,
    request: OffsetFetchRequest,
    header: &RequestHeader,
) -> OffsetFetchResponse {
    let OffsetFetchRequest { group_id, topics, groups, require_stable } = request;
    let answer_or_refuse = |asked: OffsetFetchGroup| async move {
        let answered = Box::pin(answer(client, &asked, require_stable, header));
        answered.await.unwrap_or_else(|failure| refused(client, asked, failure))
    };
    if header.version < GROUPS_SINCE {
        let asked = OffsetFetchGroup { group_id, topics, ..OffsetFetchGroup::default() };
        let CommittedGroup { topics, error_code, .. } = answer_or_refuse(asked).await;
        return OffsetFetchResponse { topics, error_code, ..OffsetFetchResponse::default() };
    }
    let mut response = OffsetFetchResponse::default();
    for asked in distinct(groups, |asked| asked.group_id.clone()) {
        response.groups.push(answer_or_refuse(asked).await);
    }
    response
}

/// Version 1 has no code for the group, and its clients take a missing partition for one without an offset.
fn refused(client: &Client, asked: OffsetFetchGroup, failure: Failure) -> CommittedGroup {
    let error_code = client.tell(failure.of_group()).0;
    let partition = |index| of_partition(client, index, StableOffset::Stable(None), error_code, "");
    let topics = named(asked.topics.unwrap_or_default()).map(|topic| CommittedTopic {
        name: topic.name,
        partitions: topic.partition_indexes.into_iter().map(partition).collect(),
    });
    CommittedGroup { group_id: asked.group_id, topics: topics.collect(), error_code }
}

/// Each topic and partition once.
fn named(topics: Vec<TopicIndexes>) -> impl Iterator<Item = TopicIndexes> {
    distinct(topics, |topic| topic.name.clone()).into_iter().map(|topic| TopicIndexes {
        partition_indexes: distinct(topic.partition_indexes, |index| *index),
        ..topic
    })
}

async fn answer(
    client: &Client,
    asked: &OffsetFetchGroup,
    require_stable: bool,
    header: &RequestHeader,
) -> Result<CommittedGroup, Failure> {
    let group_id = asked.group_id.clone();
    client.check_acl(KafkaResource::Group(&group_id), DESCRIBE)?;
    let name = match names::subscription_of(&group_id) {
        Err(_) if !require_stable && asked.topics.as_ref().is_none_or(Vec::is_empty) => {
            return Ok(CommittedGroup { group_id, ..CommittedGroup::default() });
        }
        name => name?,
    };
    Box::pin(reserve_named(client, &name, asked)).await?;
    let mut stamp = None;
    // Any other broker relays such a request.
    let is_coordinator = require_stable || lost_commits::are_possible(client, &name, asked);
    if is_coordinator {
        let groups = vec![asked.clone()];
        let request = OffsetFetchRequest { groups, require_stable, ..Default::default() };
        let relayed = RequestHeader { version: GROUPS_SINCE, ..header.clone() };
        stamp = match Box::pin(turn(client, &group_id, &request, &relayed)).await? {
            Turn::Answered(mut response) => return Ok(response.groups.pop().unwrap_or_default()),
            Turn::Here(_) if !require_stable => None,
            // A client that may only describe the group is nobody's successor.
            Turn::Here(group) if group.check_name(Action::Consume).is_err() => Some(0),
            Turn::Here(group) => Some(client.kafka.groups.with_fence(&group.key, 0, |_, _| ())?.1),
        };
    }
    of_group(client, &name, asked, stamp, is_coordinator).await
}

/// Without topics it returns every offset of the group. A transient error is reported for the whole group, since clients retry only
/// at that level; a pending offset is the exception.
async fn of_group(
    client: &Client,
    name: &SubscriptionName,
    request: &OffsetFetchGroup,
    stamp: Option<u64>,
    is_coordinator: bool,
) -> Result<CommittedGroup, Failure> {
    let (group_id, lists_all) = (&request.group_id, request.topics.is_none());
    let asked = request.topics.clone().unwrap_or_else(|| {
        subscribed(client, name, Subscription::has_external_offsets)
            .into_iter()
            .map(|(topic, _)| TopicIndexes {
                name: client.shown(&topic.name),
                partition_indexes: (0..topic.segments.len() as i32).collect(),
            })
            .collect()
    });
    let mut group = CommittedGroup { group_id: group_id.clone(), ..CommittedGroup::default() };
    let mut topics = Vec::new();
    for TopicIndexes { name: topic, partition_indexes: indexes } in named(asked) {
        let found = Box::pin(find(client, &topic, name, lists_all)).await;
        topics.push(Asked { topic, indexes, found });
    }
    let offsets = Box::pin(read(client, &topics, stamp)).await;
    // A promotion may have come during the reads.
    let gets_oldest =
        lost_commits::are_possible(client, name, request) && !has_members(client, group_id);
    let note = lost_commits::note_for(is_coordinator && !has_members(client, group_id));
    let is_monitor = client.lists_groups.load(Ordering::Relaxed);
    for (Asked { topic, indexes, mut found }, offsets) in topics.into_iter().zip(offsets) {
        let (offsets, error_code) = match offsets {
            Ok(offsets) => (offsets, Code::NONE),
            // It was deleted just now.
            Err(failure) if failure.code == Code::UNKNOWN_TOPIC_OR_PARTITION => {
                found = Ok(None);
                (none(&indexes), Code::NONE)
            }
            Err(failure) => (none(&indexes), client.tell(failure.of_group()).0),
        };
        if !matches!(error_code, Code::NONE | Code::TOPIC_AUTHORIZATION_FAILED) {
            group.error_code = error_code;
        }
        let is_unstored = |offset: &StableOffset| matches!(offset, StableOffset::Unstored(_));
        // A consumer may name no topic, as with franz-go's `kadm`, and would skip messages without these offsets.
        let mut gets_unstored = false;
        if !is_monitor
            && offsets.iter().any(is_unstored)
            && let Ok(Some((topic, _))) = &found
            && client
                .session
                .may(Action::Consume, &Scope::Subscription(topic.name.clone(), name.clone()))
        {
            gets_unstored = true;
            lost_commits::warn_of_substitute(client, name, &topic.name);
        }
        let is_shown = |offset: &StableOffset| {
            !lists_all || !offset.is_missing() || (gets_unstored && is_unstored(offset))
        };
        let mut partitions: Vec<_> = indexes
            .into_iter()
            .zip(offsets)
            .filter(|(_, offset)| is_shown(offset))
            .map(|(index, offset)| of_partition(client, index, offset, error_code, note))
            .collect();
        if gets_oldest && let Ok(Some((topic, _))) = &found {
            Box::pin(lost_commits::replace(client, name, topic, &mut partitions, note)).await?;
        }
        group.topics.extend(
            (!lists_all || !partitions.is_empty())
                .then_some(CommittedTopic { name: topic, partitions }),
        );
    }
    if lists_all && !is_monitor && group.topics.is_empty() && group.error_code == Code::NONE {
        lost_commits::warn_of_no_offsets(client, name);
    }
    Ok(group)
}

/// `note` is the metadata of an offset that is not stored.
fn of_partition(
    client: &Client,
    partition_index: i32,
    offset: StableOffset,
    error_code: Code,
    note: &str,
) -> CommittedPartition {
    let at = |offset| Commit { offset, leader_epoch: -1, ..Commit::default() };
    let (commit, error_code) = match offset {
        StableOffset::Stable(commit) => (commit, error_code),
        StableOffset::Unstored(start) => {
            (Some(Commit { metadata: note.to_owned(), ..at(start.cast_signed()) }), error_code)
        }
        StableOffset::Pending => {
            let words = "an open transaction has committed an offset of the partition";
            (None, client.tell(Failure::new(Code::UNSTABLE_OFFSET_COMMIT, words)).0)
        }
    };
    let Commit { offset, metadata, leader_epoch, .. } = commit.unwrap_or(at(-1));
    CommittedPartition {
        partition_index,
        committed_offset: offset,
        committed_leader_epoch: leader_epoch,
        metadata: Some(metadata),
        error_code,
    }
}

fn none(indexes: &[i32]) -> Vec<StableOffset> {
    vec![StableOffset::Stable(None); indexes.len()]
}

/// Reads the store and not the cache: a member that gets "no offset" may skip all existing records.
async fn find(
    client: &Client,
    topic: &str,
    name: &SubscriptionName,
    lists_all: bool,
) -> Result<Found, Failure> {
    let session = &client.session;
    let Ok(topic) = client.name_of(topic) else { return Ok(None) };
    session.check_subscription(Action::Describe, &topic, name)?;
    let topic = match session.stored_topic(&topic).await {
        Err(missing)
            if matches!(
                missing.reason,
                Reason::TopicNotFound | Reason::NamespaceNotFound | Reason::TenantNotFound
            ) =>
        {
            return Ok(None);
        }
        topic => topic?,
    };
    let subscription = session.stored_subscription(&topic, name).await?;
    if subscription.as_ref().is_none_or(|found| found.flags.is_held) {
        topic.check_admits_groups()?;
    }
    // A consumer names its partitions, so only tools see the copied offsets (MR4).
    if !lists_all && let Some(found) = &subscription {
        found.check_released(topic.standby.is_some())?;
    }
    Ok(Some((topic, subscription)))
}

/// For each topic, the offsets of its partitions or its first failure.
async fn read(
    client: &Client,
    topics: &[Asked],
    stamp: Option<u64>,
) -> Vec<Result<Vec<StableOffset>, Failure>> {
    let (mut results, mut cursors, mut places) = (Vec::new(), Vec::new(), Vec::new());
    for (t, asked) in topics.iter().enumerate() {
        results.push(asked.found.as_ref().map(|_| none(&asked.indexes)).map_err(Failure::clone));
        for (p, index) in asked.indexes.iter().enumerate() {
            let Some(cursor) = asked.cursor(*index) else { continue };
            cursors.push(cursor);
            places.push((t, p));
        }
    }
    let found =
        client.kafka.services.groups.committed_offsets(&client.session, &cursors, stamp).await;
    for ((t, p), offset) in places.into_iter().zip(found) {
        let Ok(offsets) = &mut results[t] else { continue };
        match offset {
            Ok(offset) => offsets[p] = offset,
            Err(refusal) => results[t] = Err(refusal.into()),
        }
    }
    results
}
