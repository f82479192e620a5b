//! A group's committed offsets: the cursors of its subscriptions.

use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{
        CommitPartition, CommitTopic, CommittedGroup, CommittedPartition, CommittedTopic,
        OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
        OffsetFetchRequest, OffsetFetchResponse, PartitionCode, TopicCodes, TopicIndexes,
    },
};
use geminga_proto::{
    access::{Action, Scope},
    admin::v1::{
        CreateSubscriptionRequest, DeleteSubscriptionRequest, DescribeSubscriptionRequest,
    },
    ids::SegmentId,
    internal::v1::segment_request::{CommitOffset, ReadCommit, Verb},
    names::SubscriptionName,
    reason::Reason,
    storage::v1::Commit,
    v1::{PullRequest, SubscriptionSettings, SubscriptionStart, SubscriptionType},
};

use super::{Coordinated, Turn, check_ordered, expiry, members::here, names, turn};
use crate::{
    client::{Client, partition},
    distinct,
    failure::Failure,
    in_turns,
};
use geminga_core::{
    catalog::{self, Beginning, Start, State, Subscription, Topic},
    errors::Refusal,
    lifecycle,
    limits::Pool,
    relay,
    subscription::FENCE,
};

/// As Kafka's `offset.metadata.max.bytes`.
const METADATA_BYTES_MAX: usize = 4_096;

fn codes(name: String, indexes: impl Iterator<Item = i32>, error_code: Code) -> TopicCodes {
    TopicCodes {
        name,
        partitions: indexes
            .map(|partition_index| PartitionCode { partition_index, error_code })
            .collect(),
    }
}

pub(crate) async fn commit(
    client: &Client,
    request: OffsetCommitRequest,
    header: &RequestHeader,
) -> OffsetCommitResponse {
    let refused = |topic: &CommitTopic, code| {
        codes(topic.name.clone(), topic.partitions.iter().map(|one| one.partition_index), code)
    };
    let committed = async {
        let group = here!(client, request, header);
        group.check_name(Action::Consume)?;
        let (verdict, fence) =
            client.kafka.groups.with_fence(&group.key, 0, |members, now_ms| {
                members.may_commit(&request, now_ms)
            })?;
        if verdict != Code::NONE {
            return Err(Failure::new(
                verdict,
                "the commit is not from a member of the present generation",
            ));
        }
        let all = request.topics.iter().map(|topic| async {
            Box::pin(group.commit(topic, fence))
                .await
                .unwrap_or_else(|failure| refused(topic, client.tell(failure.of_group()).0))
        });
        Ok(OffsetCommitResponse { topics: in_turns(all.collect()).await, throttle_time_ms: 0 })
    };
    committed.await.unwrap_or_else(|failure: Failure| {
        let code = client.tell(failure.of_group()).0;
        OffsetCommitResponse {
            topics: request.topics.iter().map(|topic| refused(topic, code)).collect(),
            throttle_time_ms: 0,
        }
    })
}

/// None where the group has none, and starts by its own rule. Any other subscription has a place everywhere. Other offsets
/// below 0 come back as they were given: kafkajs commits -2 for "earliest".
async fn read(
    client: &Client,
    (id, subscription): (SegmentId, &Subscription),
) -> Result<Option<Commit>, Failure> {
    let asked = ReadCommit { name: subscription.name.to_string(), subscription: subscription.id.0 };
    let reply = Box::pin(relay::ask(client.shared(), id, Verb::ReadCommit(asked))).await?;
    let place = Commit {
        offset: reply.mark_delete_next.cast_signed(),
        leader_epoch: -1,
        ..Commit::default()
    };
    let is_native = subscription.group_seen_at_ms.is_none();
    let has_moved = |commit: &Commit| is_native && commit.left_at != reply.mark_delete_next;
    let commit = reply.commit.filter(|commit| !has_moved(commit));
    Ok(commit.or(is_native.then_some(place)).filter(|commit| commit.offset != -1))
}

impl Coordinated<'_> {
    /// Whether the client may do this with the group's subscription of a topic.
    pub(super) fn may(&self, action: Action, topic: &str) -> bool {
        self.client.name_of(topic).is_ok_and(|topic| {
            self.client.may(action, &Scope::Subscription(topic, self.subscription.clone()))
        })
    }

    async fn write(
        &self,
        (id, subscription): (SegmentId, &Subscription),
        commit: Commit,
    ) -> Result<(), Failure> {
        let asked = CommitOffset {
            name: subscription.name.to_string(),
            subscription: subscription.id.0,
            commit: Some(commit),
        };
        let asked = Box::pin(relay::ask(self.client.shared(), id, Verb::CommitOffset(asked)));
        let Err(refusal) = asked.await else { return Ok(()) };
        let fence = refusal.facts.iter().find(|(name, _)| name == FENCE);
        if let Some(fence) = fence.and_then(|(_, fence)| fence.parse().ok()) {
            self.client.kafka.groups.fenced(&self.key, fence);
        }
        Err(refusal.into())
    }

    async fn commit(&self, asked: &CommitTopic, fence: u64) -> Result<TopicCodes, Failure> {
        let (client, name) = (self.client, self.client.name_of(&asked.name)?);
        client.check(&PullRequest {
            topic: name.to_string(),
            subscription: self.subscription.to_string(),
            ..PullRequest::default()
        })?;
        client.shared().knows_kafka().await?;
        let topic = &client
            .topic(&name, asked.partitions.iter().map(|one| one.partition_index).max().unwrap_or(0))
            .await?;
        // A commit that has nothing to store makes no subscription.
        let subscription =
            &match asked.partitions.iter().any(|one| partition(topic, one.partition_index).is_ok())
            {
                true => self.subscription_of(topic).await?,
                false => {
                    return Err(Failure::new(
                        Code::UNKNOWN_TOPIC_OR_PARTITION,
                        "the topic has no such partition",
                    ));
                }
            };
        check_ordered(subscription)?;
        let all = asked.partitions.iter().map(
            |CommitPartition {
                 partition_index,
                 committed_offset,
                 committed_leader_epoch,
                 committed_metadata,
             }| async move {
                let stored = async {
                    let metadata = committed_metadata.clone().unwrap_or_default();
                    if metadata.len() > METADATA_BYTES_MAX {
                        return Err(Failure::new(
                            Code::OFFSET_METADATA_TOO_LARGE,
                            format!("metadata has at most {METADATA_BYTES_MAX} bytes"),
                        ));
                    }
                    let commit = Commit {
                        offset: *committed_offset,
                        metadata,
                        leader_epoch: *committed_leader_epoch,
                        fence,
                        ..Commit::default()
                    };
                    self.write((partition(topic, *partition_index)?, subscription), commit).await
                };
                PartitionCode {
                    partition_index: *partition_index,
                    error_code: client.outcome(stored.await.map_err(Failure::of_group)).0,
                }
            },
        );
        let partitions = in_turns(all.collect()).await;
        if partitions.iter().any(|one| one.error_code == Code::NONE) {
            expiry::note_seen(client.shared(), subscription).await;
        }
        Ok(TopicCodes { name: asked.name.clone(), partitions })
    }

    /// The first commit makes it.
    async fn subscription_of(&self, topic: &Topic) -> Result<Subscription, Refusal> {
        let (client, shared, name) = (self.client, self.client.shared(), &self.subscription);
        let seen =
            || shared.hub.subscription(topic.id, name).filter(|seen| seen.state == State::Ready);
        if let Some(seen) = seen() {
            return Ok(seen);
        }
        let settings = catalog::settings(&SubscriptionSettings {
            r#type: SubscriptionType::Failover.into(),
            ..Default::default()
        })?;
        let request = CreateSubscriptionRequest {
            topic: topic.name.to_string(),
            name: name.to_string(),
            start: SubscriptionStart::Earliest.into(),
            settings: Some(settings),
        };
        let beginning = Beginning { start: Start::Earliest, any_start: true, of_group: true };
        let made = client
            .change(
                &request,
                lifecycle::create_subscription(
                    shared,
                    topic,
                    name,
                    beginning,
                    request.settings.as_ref(),
                    &[],
                ),
            )
            .await?;
        client.until_subscriptions(|| seen().is_some()).await;
        self.attend().await;
        Ok(made)
    }

    /// Deletes the group's subscription of a topic. The store decides whether it is the group's own, since the mirror may be late.
    pub(super) async fn delete_subscription(&self, topic: &Topic) -> Result<(), Failure> {
        let (shared, name) = (self.client.shared(), &self.subscription);
        let request =
            DeleteSubscriptionRequest { topic: topic.name.to_string(), name: name.to_string() };
        let Some(found) = shared.catalog.find_subscription(topic.id, name).await? else {
            return Ok(());
        };
        if !is_own(&found) {
            return Err(native(Code::NON_EMPTY_GROUP, topic, &found));
        }
        let delete = async {
            if !shared.catalog.mark_deleting_if_unchanged(&found).await? {
                return Err(Refusal::new(Reason::Busy, "the subscription has just changed"));
            }
            lifecycle::delete_subscription(shared, topic, name).await
        };
        Ok(self.client.change(&request, delete).await?)
    }

    /// Forgets offsets of a topic; with the last one its subscription goes.
    async fn delete_offsets(&self, asked: &TopicIndexes) -> Result<(), Failure> {
        let (client, shared, name) =
            (self.client, self.client.shared(), self.client.name_of(&asked.name)?);
        let request = DeleteSubscriptionRequest {
            topic: name.to_string(),
            name: self.subscription.to_string(),
        };
        client.check(&request)?;
        if client.kafka.groups.topics(&self.key).contains(&asked.name)
            || self.is_taken(&asked.name).await
        {
            return Err(Failure::new(
                Code::GROUP_SUBSCRIBED_TO_TOPIC,
                "the topic is being read under the group's name",
            ));
        }
        shared.knows_kafka().await?;
        let topic = shared.catalog.topic(&name).await?;
        let gone: Vec<_> = asked
            .partition_indexes
            .iter()
            .map(|index| partition(&topic, *index))
            .collect::<Result<_, _>>()?;
        let Some(subscription) =
            shared.catalog.subscription_of(topic.id, &self.subscription).await?
        else {
            return Ok(());
        };
        if !is_own(&subscription) {
            return Err(native(Code::GROUP_SUBSCRIBED_TO_TOPIC, &topic, &subscription));
        }
        let others = topic
            .segment_ids()
            .filter(|id| !gone.contains(id))
            .map(|id| read(client, (id, &subscription)));
        if in_turns(others.collect()).await.into_iter().all(|other| other == Ok(None)) {
            return self.delete_subscription(&topic).await;
        }
        let ((), fence) = client.kafka.groups.with_fence(&self.key, 0, |_, _| ())?;
        let none = Commit { offset: -1, leader_epoch: -1, fence, ..Commit::default() };
        in_turns(
            distinct(gone, |id| *id)
                .into_iter()
                .map(|id| self.write((id, &subscription), none.clone()))
                .collect(),
        )
        .await
        .into_iter()
        .collect()
    }
}

pub(crate) async fn delete_offsets(
    client: &Client,
    request: OffsetDeleteRequest,
    header: &RequestHeader,
) -> OffsetDeleteResponse {
    let deleted = async {
        let group = here!(client, request, header);
        if !group.exists(Action::Delete)? {
            return Err(Failure::new(Code::GROUP_ID_NOT_FOUND, "there is no such group"));
        }
        let mut response = OffsetDeleteResponse::default();
        for asked in &request.topics {
            let code = client
                .outcome(Box::pin(group.delete_offsets(asked)).await.map_err(Failure::of_group))
                .0;
            response.topics.push(codes(
                asked.name.clone(),
                asked.partition_indexes.iter().copied(),
                code,
            ));
        }
        Ok(response)
    };
    deleted.await.unwrap_or_else(|failure| OffsetDeleteResponse {
        error_code: client.tell(failure.of_group()).0,
        ..Default::default()
    })
}

/// Any broker answers: it needs nothing of the coordinator.
pub(crate) async fn fetch_offsets(
    client: &Client,
    request: OffsetFetchRequest,
    version: i16,
) -> OffsetFetchResponse {
    if version < 8 {
        let CommittedGroup { topics, error_code, .. } =
            of_group(client, request.group_id, request.topics).await;
        return OffsetFetchResponse { topics, error_code, ..OffsetFetchResponse::default() };
    }
    let mut response = OffsetFetchResponse::default();
    for asked in distinct(request.groups, |asked| asked.group_id.clone()) {
        response.groups.push(of_group(client, asked.group_id, asked.topics).await);
    }
    response
}

/// Without topics: every offset that the group has. What passes is said for the whole group, since only there clients try again.
async fn of_group(
    client: &Client,
    group_id: String,
    asked: Option<Vec<TopicIndexes>>,
) -> CommittedGroup {
    let (name, lists_all) = (names::subscription_of(&group_id), asked.is_none());
    let asked = asked.unwrap_or_else(|| {
        let topics =
            name.iter().flat_map(|name| subscribed(client, name, Subscription::is_kafka_group));
        topics
            .map(|(topic, _)| TopicIndexes {
                name: client.shown(&topic.name),
                partition_indexes: (0..topic.segments.len() as i32).collect(),
            })
            .collect()
    });
    let mut group = CommittedGroup { group_id, ..CommittedGroup::default() };
    for TopicIndexes { name: topic, partition_indexes } in
        distinct(asked, |asked| asked.name.clone())
    {
        let indexes = distinct(partition_indexes, |index| *index);
        let found = Box::pin(async {
            of_topic(client, (&topic, name.as_ref().map_err(Clone::clone)?), &indexes).await
        })
        .await;
        let (commits, error_code) = match found {
            Ok(commits) => (commits, Code::NONE),
            // It was deleted just now.
            Err(failure) if failure.code == Code::UNKNOWN_TOPIC_OR_PARTITION => {
                (vec![None; indexes.len()], Code::NONE)
            }
            Err(failure) => (vec![None; indexes.len()], client.tell(failure.of_group()).0),
        };
        group.error_code = if error_code == Code::NONE { group.error_code } else { error_code };
        let partitions = indexes
            .into_iter()
            .zip(commits)
            .filter(|(_, commit)| !lists_all || commit.is_some())
            .map(|(partition_index, commit)| {
                let Commit { offset, metadata, leader_epoch, .. } =
                    commit.unwrap_or(Commit { offset: -1, leader_epoch: -1, ..Commit::default() });
                CommittedPartition {
                    partition_index,
                    committed_offset: offset,
                    committed_leader_epoch: leader_epoch,
                    metadata: Some(metadata),
                    error_code,
                }
            });
        let partitions: Vec<_> = partitions.collect();
        group.topics.extend(
            (!lists_all || !partitions.is_empty())
                .then_some(CommittedTopic { name: topic, partitions }),
        );
    }
    group
}

/// The subscriptions of this name and kind that the client may describe in its namespace, as last seen.
pub(super) fn subscribed(
    client: &Client,
    name: &SubscriptionName,
    is_wanted: fn(&Subscription) -> bool,
) -> Vec<(Topic, Subscription)> {
    let with_subscription = |topic: Topic| {
        let found = client.shared().hub.subscription(topic.id, name).filter(is_wanted)?;
        let scope = Scope::Subscription(topic.name.clone(), name.clone());
        (found.state != State::Deleting && client.may(Action::Describe, &scope))
            .then_some((topic, found))
    };
    client.topics().filter_map(with_subscription).collect()
}

/// Whether a consumer group made the subscription and no native consumer has used it. Kafka's tools may delete only these.
pub(super) fn is_own(subscription: &Subscription) -> bool {
    subscription.is_kafka_group() && subscription.group_seen_at_ms.is_some()
}

pub(super) fn native(code: Code, topic: &Topic, subscription: &Subscription) -> Failure {
    let (topic, name) = (&topic.name, &subscription.name);
    let words = format!(
        "subscription {name} of {topic} is a native one; to delete it, run: geminga sub delete {topic} {name}"
    );
    Failure::new(code, words)
}

/// By the store and not by the mirror: a member that hears "none" may skip all that there is.
async fn of_topic(
    client: &Client,
    (topic, name): (&str, &SubscriptionName),
    indexes: &[i32],
) -> Result<Vec<Option<Commit>>, Failure> {
    let (catalog, none) = (&client.shared().catalog, vec![None; indexes.len()]);
    let Ok(topic) = client.name_of(topic) else { return Ok(none) };
    client
        .check(&DescribeSubscriptionRequest { topic: topic.to_string(), name: name.to_string() })?;
    let turn = client.connection.tenant().take(Pool::Lookups, 1).await;
    let topic = match catalog.topic(&topic).await {
        Err(missing)
            if matches!(
                missing.reason,
                Reason::TopicNotFound | Reason::NamespaceNotFound | Reason::TenantNotFound
            ) =>
        {
            return Ok(none);
        }
        topic => topic?,
    };
    let Some(subscription) = &catalog.subscription_of(topic.id, name).await? else {
        return Ok(none);
    };
    drop(turn);
    let all = indexes.iter().map(|index| partition(&topic, *index).ok()).map(|id| async move {
        match id {
            Some(id) => read(client, (id, subscription)).await,
            None => Ok(None),
        }
    });
    in_turns(all.collect()).await.into_iter().collect()
}
