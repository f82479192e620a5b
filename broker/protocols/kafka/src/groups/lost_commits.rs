//! A consumer that assigns its own partitions may have no reserved subscription, so a forced promotion may lose its first commit without
//! a trace. For the retention of offsets after it, a group without members therefore gets the oldest offset in place of none (SB8).

use std::sync::atomic::Ordering;

use geminga_core::{Refusal, Topic};
use geminga_groups::Warning;
use geminga_kafka_protocol::{
    Code,
    messages::{CommittedPartition, OffsetFetchGroup},
};
use geminga_proto::{
    access::{Action, Scope},
    names::{SubscriptionName, TopicName},
    v1::{SubscriptionStart, read_from::From as Place},
};

use super::offsets::{is_listed, subscribed};
use crate::{
    client::{Client, partition},
    in_turns,
};

const NOTE: &str = "not committed: after a switch or a promotion, Geminga starts a group without an offset where it skips nothing, whatever its auto.offset.reset; for only new messages, seek to the end and commit";

/// The metadata of an offset that the group has not committed. Members get none: older versions of Kafka Streams and the Parallel
/// Consumer decode it, and fail on a text that they have not written.
pub(super) fn note_for(has_no_members: bool) -> &'static str {
    if has_no_members { NOTE } else { "" }
}

/// Whether the request needs [`replace`], unless its group has members. A lag monitor lists the groups, and may then name every topic
/// for each of them.
pub(super) fn are_possible(
    client: &Client,
    name: &SubscriptionName,
    asked: &OffsetFetchGroup,
) -> bool {
    let mut topics = asked.topics.iter().flatten().flat_map(|topic| client.name_of(&topic.name));
    topics.any(|topic| promoted_ms(client, name, &topic).is_some())
        && (!client.lists_groups.load(Ordering::Relaxed)
            || subscribed(client, name, is_listed).is_empty())
}

/// Gives the oldest offset to each partition that may have lost its only commit.
pub(super) async fn replace(
    client: &Client,
    name: &SubscriptionName,
    topic: &Topic,
    partitions: &mut [CommittedPartition],
    note: &str,
) -> Result<(), Refusal> {
    // A copied topic has its time from the other cluster's clock.
    let is_older = |at_ms| topic.created_at_ms <= at_ms || topic.home.is_some();
    if !promoted_ms(client, name, &topic.name).is_some_and(is_older) {
        return Ok(());
    }
    let mut calls = Vec::new();
    for one in partitions.iter_mut().filter(|one| has_no_offset(one)) {
        let Ok(id) = partition(topic, one.partition_index) else { continue };
        calls.push(async move {
            let earliest = Place::At(SubscriptionStart::Earliest.into());
            let groups = &client.kafka.services.groups;
            let found =
                groups.find_offset(&client.session, &topic.name, id.segment, earliest, false).await;
            found.map(|(offset, _)| {
                (one.committed_offset, one.metadata) =
                    (offset.cast_signed(), Some(note.to_owned()));
            })
        });
    }
    if !calls.is_empty() {
        warn_of_substitute(client, name, &topic.name);
    }
    in_turns(calls).await.into_iter().collect()
}

/// Tells the operator why a group replays messages in spite of its `auto.offset.reset`.
pub(super) fn warn_of_substitute(client: &Client, name: &SubscriptionName, topic: &TopicName) {
    let warning = Warning::SubstituteOffset { topic: topic.to_string(), group: name.to_string() };
    if client.kafka.services.groups.is_new_warning(warning) {
        tracing::warn!(%topic, group = %name, "after a switch or a promotion, a Kafka group without an offset starts where it skips nothing, whatever its auto.offset.reset; for only new messages, have it seek to the end and commit");
    }
}

/// For a request that named no topic and got no offset: the topics that would need [`replace`] are not known.
pub(super) fn warn_of_no_offsets(client: &Client, name: &SubscriptionName) {
    let namespace = &client.namespace;
    let warning = || Warning::NoOffsetsAfterPromotion {
        namespace: namespace.to_string(),
        group: name.to_string(),
    };
    if client.kafka.core.recent_promotion_ms(namespace).is_some()
        && client.kafka.services.groups.is_new_warning(warning())
    {
        tracing::warn!(%namespace, group = %name, "a Kafka client asks for all offsets of a group that has none, but a forced promotion may have lost its commits; so that it skips nothing, have it name its topics or start at the oldest offset");
    }
}

fn has_no_offset(partition: &CommittedPartition) -> bool {
    partition.committed_offset < 0 && partition.error_code == Code::NONE
}

/// The time of the topic's recent forced promotion, if the client may commit there.
fn promoted_ms(client: &Client, name: &SubscriptionName, topic: &TopicName) -> Option<u64> {
    let at_ms = client.kafka.core.recent_promotion_ms(topic.namespace())?;
    let scope = Scope::Subscription(topic.clone(), name.clone());
    client.session.may(Action::Consume, &scope).then_some(at_ms)
}
