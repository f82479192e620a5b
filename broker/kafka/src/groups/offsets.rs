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
    names::SubscriptionName,
    reason::Reason,
    storage::v1::Commit,
    v1::{SubscriptionSettings, SubscriptionType},
};

use super::{Coordinated, Turn, check_ordered, members::here, names, turn};
use crate::{
    client::{Client, partition},
    distinct,
    failure::Failure,
    in_turns,
};
use geminga_core::{GroupStart, Refusal, State, Subscription, Topic};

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
                "the commit is not from a member of the current generation",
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

impl Coordinated<'_> {
    /// Whether the client may do this with the group's subscription of a topic.
    pub(super) fn may(&self, action: Action, topic: &str) -> bool {
        self.client.name_of(topic).is_ok_and(|topic| {
            self.client.session.may(action, &Scope::Subscription(topic, self.subscription.clone()))
        })
    }

    /// A refusal that names a higher fence shows that another coordinator is at work.
    fn refused(&self, refusal: Refusal) -> Failure {
        if let Some(fence) = refusal.fence() {
            self.client.kafka.groups.fenced(&self.key, fence);
        }
        refusal.into()
    }

    async fn commit(&self, asked: &CommitTopic, fence: u64) -> Result<TopicCodes, Failure> {
        let (client, name) = (self.client, self.client.name_of(&asked.name)?);
        client.session.check_subscription(Action::Consume, &name, &self.subscription)?;
        let topic = &client
            .topic(&name, asked.partitions.iter().map(|one| one.partition_index).max().unwrap_or(0))
            .await?;
        // A commit that has nothing to store creates no subscription.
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
                            format!("metadata may have at most {METADATA_BYTES_MAX} bytes"),
                        ));
                    }
                    let commit = Commit {
                        offset: *committed_offset,
                        metadata,
                        leader_epoch: *committed_leader_epoch,
                        fence,
                        ..Commit::default()
                    };
                    let segment = partition_index.cast_unsigned();
                    let stored =
                        client.session.commit_offset((topic, subscription), segment, commit);
                    stored.await.map_err(|refusal| self.refused(refusal))
                };
                PartitionCode {
                    partition_index: *partition_index,
                    error_code: client.outcome(stored.await.map_err(Failure::of_group)).0,
                }
            },
        );
        let partitions = in_turns(all.collect()).await;
        if partitions.iter().any(|one| one.error_code == Code::NONE) {
            client.kafka.core.note_activity(subscription).await;
        }
        Ok(TopicCodes { name: asked.name.clone(), partitions })
    }

    /// The group's subscription of a topic. The first commit creates it.
    async fn subscription_of(&self, topic: &Topic) -> Result<Subscription, Refusal> {
        let (session, name) = (&self.client.session, &self.subscription);
        if let Some(cached) =
            session.cached_subscription(topic, name).filter(|cached| cached.state == State::Ready)
        {
            return Ok(cached);
        }
        let settings = SubscriptionSettings {
            r#type: SubscriptionType::Failover.into(),
            ..Default::default()
        };
        let made = session
            .create_group_subscription(topic, name, GroupStart::Earliest, Some(&settings))
            .await?;
        self.attend().await;
        Ok(made)
    }

    /// Deletes the group's subscription of a topic. The store decides whether it is the group's own, since the cache may lag.
    pub(super) async fn delete_subscription(&self, topic: &Topic) -> Result<(), Failure> {
        let session = &self.client.session;
        let Some(found) = session.stored_subscription(topic, &self.subscription).await? else {
            return Ok(());
        };
        if !is_own(&found) {
            return Err(native(Code::NON_EMPTY_GROUP, topic, &found));
        }
        Ok(session.delete_group_subscription(topic, &found).await?)
    }

    /// Deletes offsets of a topic; with the last one, its subscription is deleted.
    async fn delete_offsets(&self, asked: &TopicIndexes) -> Result<(), Failure> {
        let (client, name) = (self.client, self.client.name_of(&asked.name)?);
        let session = &client.session;
        session.check_subscription(Action::Delete, &name, &self.subscription)?;
        if client.kafka.groups.topics(&self.key).contains(&asked.name)
            || self.is_taken(&asked.name).await
        {
            return Err(Failure::new(
                Code::GROUP_SUBSCRIBED_TO_TOPIC,
                "the topic is being read under the group's name",
            ));
        }
        let topic = session.stored_topic(&name).await?;
        let gone: Vec<_> = asked
            .partition_indexes
            .iter()
            .map(|index| partition(&topic, *index))
            .collect::<Result<_, _>>()?;
        let Some(subscription) = session.stored_subscription(&topic, &self.subscription).await?
        else {
            return Ok(());
        };
        if !is_own(&subscription) {
            return Err(native(Code::GROUP_SUBSCRIBED_TO_TOPIC, &topic, &subscription));
        }
        let of = (&topic, &subscription);
        let others = topic
            .segment_ids()
            .filter(|id| !gone.contains(id))
            .map(|id| session.committed_offset(of, id.segment));
        if in_turns(others.collect()).await.into_iter().all(|other| matches!(other, Ok(None))) {
            return self.delete_subscription(&topic).await;
        }
        let ((), fence) = client.kafka.groups.with_fence(&self.key, 0, |_, _| ())?;
        let cleared = distinct(gone, |id| *id).into_iter().map(|id| async move {
            session
                .clear_offset(of, id.segment, fence)
                .await
                .map_err(|refusal| self.refused(refusal))
        });
        in_turns(cleared.collect()).await.into_iter().collect()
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

/// Without topics it returns every offset of the group. A transient error is reported for the whole group, since clients retry only
/// at that level.
async fn of_group(
    client: &Client,
    group_id: String,
    asked: Option<Vec<TopicIndexes>>,
) -> CommittedGroup {
    let (name, lists_all) = (names::subscription_of(&group_id), asked.is_none());
    let asked = asked.unwrap_or_else(|| {
        let topics = name
            .iter()
            .flat_map(|name| subscribed(client, name, Subscription::has_external_offsets));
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
        let found = client.session.cached_subscription(&topic, name).filter(is_wanted)?;
        (found.state != State::Deleting).then_some((topic, found))
    };
    client.topics().filter_map(with_subscription).collect()
}

/// Whether a consumer group created the subscription and no native consumer has used it. Kafka's tools may delete only these.
pub(super) fn is_own(subscription: &Subscription) -> bool {
    subscription.has_external_offsets() && subscription.group_seen_at_ms.is_some()
}

pub(super) fn native(code: Code, topic: &Topic, subscription: &Subscription) -> Failure {
    let (topic, name) = (&topic.name, &subscription.name);
    let words = format!(
        "subscription {name} of {topic} is a native one; to delete it, run: geminga sub delete {topic} {name}"
    );
    Failure::new(code, words)
}

/// Reads the store and not the cache: a member that gets "no offset" may skip all existing records.
async fn of_topic(
    client: &Client,
    (topic, name): (&str, &SubscriptionName),
    indexes: &[i32],
) -> Result<Vec<Option<Commit>>, Failure> {
    let (session, none) = (&client.session, vec![None; indexes.len()]);
    let Ok(topic) = client.name_of(topic) else { return Ok(none) };
    session.check_subscription(Action::Describe, &topic, name)?;
    let topic = &match session.stored_topic(&topic).await {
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
    let Some(subscription) = &session.stored_subscription(topic, name).await? else {
        return Ok(none);
    };
    let all = indexes.iter().map(|index| partition(topic, *index).ok()).map(|id| async move {
        match id {
            Some(id) => Ok(session.committed_offset((topic, subscription), id.segment).await?),
            None => Ok(None),
        }
    });
    in_turns(all.collect()).await.into_iter().collect()
}
