//! A consumer that assigns its own partitions may have no reserved subscription, so a forced promotion may lose its first commit without
//! a trace. For the retention of offsets after it, a group without members therefore gets the oldest offset in place of none (SB8).

use std::sync::atomic::Ordering;

use geminga_core::{Refusal, Subscription, Topic};
use geminga_kafka_protocol::{
    Code,
    messages::{CommittedGroup, CommittedPartition, CommittedTopic, OffsetFetchGroup},
};
use geminga_proto::{
    access::{Action, Scope},
    names::{SubscriptionName, TopicName},
    v1::{SubscriptionStart, read_from::From as Place},
};

use super::{has_members, names, offsets::subscribed};
use crate::{
    client::{Client, partition},
    failure::Failure,
    in_turns,
};

/// Whether [`replace`] may change the answer to this request.
pub(super) fn are_possible(client: &Client, asked: &OffsetFetchGroup) -> bool {
    let Ok(name) = names::subscription_of(&asked.group_id) else { return false };
    asked.topics.iter().flatten().any(|topic| promoted(client, &name, &topic.name).is_some())
        && !is_monitor(client, &name)
}

/// Gives the oldest offset to each partition of the answer that may have lost its only commit.
pub(super) async fn replace(
    client: &Client,
    name: &SubscriptionName,
    group: &mut CommittedGroup,
) -> Result<(), Failure> {
    let lacks_offsets = |topic: &&mut CommittedTopic| topic.partitions.iter().any(has_no_offset);
    let topics: Vec<_> = (group.topics.iter_mut().filter(lacks_offsets))
        .filter_map(|topic| Some((promoted(client, name, &topic.name)?, topic)))
        .collect();
    if topics.is_empty() || has_members(client, &group.group_id) || is_monitor(client, name) {
        return Ok(());
    }
    for ((topic, promoted_ms), answer) in topics {
        let topic = match client.session.stored_topic(&topic).await.map_err(Failure::from) {
            Err(failure) if failure.code == Code::UNKNOWN_TOPIC_OR_PARTITION => continue,
            found => found?,
        };
        // A copied topic has its time from the other cluster's clock.
        if topic.created_at_ms <= promoted_ms || topic.home.is_some() {
            Box::pin(give_oldest(client, &topic, answer)).await?;
            tracing::info!(topic = %topic.name, subscription = %name, "a Kafka group without an offset gets the oldest one, since a forced promotion may have lost its commit");
        }
    }
    Ok(())
}

fn has_no_offset(partition: &CommittedPartition) -> bool {
    partition.committed_offset < 0 && partition.error_code == Code::NONE
}

/// The topic's full name and the time of its recent forced promotion, if the client may commit there.
fn promoted(client: &Client, name: &SubscriptionName, topic: &str) -> Option<(TopicName, u64)> {
    let topic = client.name_of(topic).ok()?;
    let at_ms = client.kafka.core.recent_promotion_ms(topic.namespace())?;
    let scope = Scope::Subscription(topic.clone(), name.clone());
    client.session.may(Action::Consume, &scope).then_some((topic, at_ms))
}

/// A lag monitor lists the groups, and may then name every topic for each of them.
fn is_monitor(client: &Client, name: &SubscriptionName) -> bool {
    let is_listed = |found: &Subscription| found.has_external_offsets() && !found.is_reserved();
    client.lists_groups.load(Ordering::Relaxed) && !subscribed(client, name, is_listed).is_empty()
}

async fn give_oldest(
    client: &Client,
    topic: &Topic,
    answer: &mut CommittedTopic,
) -> Result<(), Refusal> {
    let mut calls = Vec::new();
    for one in answer.partitions.iter_mut().filter(|one| has_no_offset(one)) {
        let Ok(id) = partition(topic, one.partition_index) else { continue };
        calls.push(async move {
            let earliest = Place::At(SubscriptionStart::Earliest.into());
            let found = client.session.find_offset(&topic.name, id.segment, earliest, false).await;
            found.map(|(offset, _)| one.committed_offset = offset.cast_signed())
        });
    }
    in_turns(calls).await.into_iter().collect()
}
