//! Commits and deletes a group's offsets: the cursors of its subscriptions.

use std::time::Duration;

use geminga_core::{
    Refusal, State, Subscription, Topic,
    kafka_acl::{DELETE, KafkaResource, READ, WRITE},
};
use geminga_groups::{
    CommitKind, CommitOutcome, GroupStart, NewCommit, SegmentCursorRef, StableOffset,
};
use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{
        CommitPartition, CommitTopic, OffsetCommitRequest, OffsetCommitResponse,
        OffsetDeleteRequest, OffsetDeleteResponse, PartitionCode, TopicCodes, TopicIndexes,
        TxnCommitPartition, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
    },
};
use geminga_proto::{
    access::{Action, Scope},
    ids::SegmentId,
    names::SubscriptionName,
    v1::{SubscriptionSettings, SubscriptionType},
};
use geminga_transactions::Holder;
use tokio::time::timeout;

use super::{Coordinated, Turn, check_ordered, members::here, stored, turn};
use crate::{
    client::{Client, partition},
    failure::Failure,
    in_turns, transactions,
};

/// Heartbeats wait behind a commit. franz-go closes their connection after 10 s, and then gives up its partitions.
const COMMIT_MAX: Duration = Duration::from_secs(8);
/// As Kafka's `offset.metadata.max.bytes`.
const METADATA_BYTES_MAX: usize = 4_096;
/// The topics of a commit whose layouts are in memory at a time.
const TOPICS_AT_ONCE: usize = 256;
/// The first version of TxnOffsetCommit whose clients know TRANSACTION_ABORTABLE, and the first that begins its transaction.
const ABORTABLE_SINCE: i16 = 4;
const ADDS_SINCE: i16 = 5;

fn codes(name: String, indexes: impl Iterator<Item = i32>, error_code: Code) -> TopicCodes {
    TopicCodes {
        name,
        partitions: indexes
            .map(|partition_index| PartitionCode { partition_index, error_code })
            .collect(),
    }
}

/// The settings of a group's subscription.
pub(super) fn settings() -> SubscriptionSettings {
    SubscriptionSettings { r#type: SubscriptionType::Failover.into(), ..Default::default() }
}

/// A request to commit, in a transaction if it has a holder.
struct Committing {
    request: OffsetCommitRequest,
    holder: Option<Holder>,
}

impl Committing {
    fn kind(&self, is_confirmed: bool) -> CommitKind<'_> {
        match &self.holder {
            Some(holder) => CommitKind::InTransaction { holder, is_confirmed },
            None => CommitKind::Plain,
        }
    }

    fn refused(&self, client: &Client, failure: Failure) -> Vec<TopicCodes> {
        let code = client.tell(failure.of_group()).0;
        self.request.topics.iter().map(|topic| refused(topic, code)).collect()
    }
}

fn refused(topic: &CommitTopic, code: Code) -> TopicCodes {
    codes(topic.name.clone(), topic.partitions.iter().map(|one| one.partition_index), code)
}

fn commit_of(asked: &CommitPartition, fence: u64) -> Result<NewCommit<'_>, Failure> {
    let metadata = asked.committed_metadata.as_deref().unwrap_or_default();
    if metadata.len() > METADATA_BYTES_MAX {
        let words = format!("metadata may have at most {METADATA_BYTES_MAX} bytes");
        return Err(Failure::new(Code::OFFSET_METADATA_TOO_LARGE, words));
    }
    let (offset, leader_epoch) = (asked.committed_offset, asked.committed_leader_epoch);
    Ok(NewCommit { offset, leader_epoch, metadata, fence })
}

pub(crate) async fn commit(
    client: &Client,
    request: OffsetCommitRequest,
    header: &RequestHeader,
) -> OffsetCommitResponse {
    let committing = Committing { request, holder: None };
    let committed = async {
        let group = here!(client, committing.request, header);
        Ok(OffsetCommitResponse { topics: group.commit(&committing).await?, throttle_time_ms: 0 })
    };
    let committed = timeout(COMMIT_MAX, committed).await.unwrap_or_else(|_| {
        Err(Failure::new(Code::REQUEST_TIMED_OUT, "the offsets were not stored in time; retry"))
    });
    committed.unwrap_or_else(|failure: Failure| OffsetCommitResponse {
        topics: committing.refused(client, failure),
        throttle_time_ms: 0,
    })
}

/// The offsets stay pending until the transaction ends (TX15).
pub(crate) async fn commit_in_transaction(
    client: &Client,
    request: TxnOffsetCommitRequest,
    header: &RequestHeader,
) -> TxnOffsetCommitResponse {
    let producer = (request.producer_id, request.producer_epoch);
    let holder = transactions::holder(&client.namespace, &request.transactional_id, producer);
    let committing = Committing { request: as_plain(&request), holder: Some(holder.clone()) };
    // The later versions have the same fields, and the group's coordinator may be an older broker.
    let relayed =
        RequestHeader { version: header.version.min(ABORTABLE_SINCE - 1), ..header.clone() };
    let committed = async {
        transactions::check_level(client).await?;
        client.check_acl(KafkaResource::TransactionalId(&request.transactional_id), WRITE)?;
        client.check_acl(KafkaResource::Group(&request.group_id), READ)?;
        if header.version >= ADDS_SINCE {
            transactions::add_implicitly(client, holder, &[]).await?;
        }
        let group = here!(client, request, &relayed);
        Ok(TxnOffsetCommitResponse {
            topics: group.commit(&committing).await?,
            throttle_time_ms: 0,
        })
    };
    let mut response = committed.await.unwrap_or_else(|failure: Failure| TxnOffsetCommitResponse {
        topics: committing.refused(client, failure),
        throttle_time_ms: 0,
    });
    for one in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if one.error_code == Code::INVALID_TXN_STATE && header.version >= ABORTABLE_SINCE {
            one.error_code = Code::TRANSACTION_ABORTABLE;
        }
    }
    response
}

/// The member and the offsets of a transaction's request.
fn as_plain(request: &TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let partition = |one: &TxnCommitPartition| CommitPartition {
        partition_index: one.partition_index,
        committed_offset: one.committed_offset,
        committed_leader_epoch: one.committed_leader_epoch,
        committed_metadata: one.committed_metadata.clone(),
    };
    let topics = request.topics.iter().map(|topic| CommitTopic {
        name: topic.name.clone(),
        partitions: topic.partitions.iter().map(partition).collect(),
    });
    OffsetCommitRequest {
        generation_id_or_member_epoch: request.generation_id,
        member_id: request.member_id.clone(),
        group_instance_id: request.group_instance_id.clone(),
        topics: topics.collect(),
        ..OffsetCommitRequest::default()
    }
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

    /// Checks the member, and returns the fence for its commits.
    fn admit(&self, Committing { request, holder }: &Committing) -> Result<u64, Failure> {
        let (verdict, fence) =
            self.client.kafka.groups.with_fence(&self.key, 0, |members, now_ms| match holder {
                Some(_) => members.may_commit_in_transaction(request, now_ms),
                None => members.may_commit(request, now_ms),
            })?;
        match verdict {
            Code::NONE => Ok(fence),
            _ => Err(Failure::new(
                verdict,
                "the commit is not from a member of the current generation",
            )),
        }
    }

    async fn commit(&self, committing: &Committing) -> Result<Vec<TopicCodes>, Failure> {
        self.check_name(Action::Consume)?;
        let fence = self.admit(committing)?;
        let mut topics = Vec::new();
        for asked in committing.request.topics.chunks(TOPICS_AT_ONCE) {
            topics.extend(Box::pin(self.commit_topics(committing, asked, fence)).await);
        }
        Ok(topics)
    }

    async fn commit_topics(
        &self,
        committing: &Committing,
        asked: &[CommitTopic],
        fence: u64,
    ) -> Vec<TopicCodes> {
        let client = self.client;
        let opened =
            asked.iter().map(|topic| async move { Box::pin(self.open(committing, topic)).await });
        let opened = in_turns(opened.collect()).await;
        let mut topics: Vec<TopicCodes> = Vec::with_capacity(asked.len());
        let (mut commits, mut places) = (Vec::new(), Vec::new());
        for (t, (asked, opened)) in asked.iter().zip(&opened).enumerate() {
            let (topic, subscription) = match opened {
                Ok(opened) => opened,
                Err(failure) => {
                    topics.push(refused(asked, client.tell(failure.clone().of_group()).0));
                    continue;
                }
            };
            topics.push(refused(asked, Code::UNKNOWN_SERVER_ERROR));
            for (p, one) in asked.partitions.iter().enumerate() {
                let segment = one.partition_index.cast_unsigned();
                match commit_of(one, fence) {
                    Ok(commit) => {
                        commits.push((SegmentCursorRef { topic, subscription, segment }, commit));
                        places.push((t, p));
                    }
                    Err(failure) => topics[t].partitions[p].error_code = client.tell(failure).0,
                }
            }
        }
        let results = Box::pin(self.store(committing, commits)).await;
        for ((t, p), result) in places.into_iter().zip(results) {
            topics[t].partitions[p].error_code =
                client.outcome(result.map_err(Failure::of_group)).0;
        }
        let mut notes = Vec::new();
        for (codes, opened) in topics.iter().zip(&opened) {
            if let Ok((_, subscription)) = opened
                && codes.partitions.iter().any(|one| one.error_code == Code::NONE)
            {
                notes.push(async move {
                    client.kafka.services.groups.note_activity(subscription).await
                });
            }
        }
        in_turns(notes).await;
        topics
    }

    /// Stores the offsets of all topics together, and returns their results in order.
    async fn store(
        &self,
        committing: &Committing,
        commits: Vec<(SegmentCursorRef<'_>, NewCommit<'_>)>,
    ) -> Vec<Result<(), Failure>> {
        let (session, groups) = (&self.client.session, &self.client.kafka.services.groups);
        let replies = groups.commit_offsets(session, &commits, committing.kind(false)).await;
        let mut results = Vec::with_capacity(replies.len());
        let (mut again, mut places) = (Vec::new(), Vec::new());
        for (commit, reply) in commits.into_iter().zip(replies) {
            if reply == Ok(CommitOutcome::NeedsConfirmation) {
                again.push(commit);
                places.push(results.len());
            }
            results.push(self.stored(reply));
        }
        if again.is_empty() {
            return results;
        }
        // Until now the member's successor could read these offsets without leaving a stamp.
        match Box::pin(self.confirm_member(committing)).await {
            Ok(fence) => {
                again.iter_mut().for_each(|(_, commit)| commit.fence = fence);
                let replies = groups.commit_offsets(session, &again, committing.kind(true)).await;
                for (place, reply) in places.into_iter().zip(replies) {
                    results[place] = self.stored(reply);
                }
            }
            Err(why) => places.into_iter().for_each(|place| results[place] = Err(why.clone())),
        }
        results
    }

    /// As [`Self::admit`], once the store has confirmed that this is the group's coordinator.
    async fn confirm_member(&self, committing: &Committing) -> Result<u64, Failure> {
        stored::confirm(&self.client.kafka, &self.key).await?;
        self.admit(committing)
    }

    fn stored(&self, reply: Result<CommitOutcome, Refusal>) -> Result<(), Failure> {
        match reply.map_err(|why| self.refused(why))? {
            CommitOutcome::Stored => Ok(()),
            CommitOutcome::NeedsConfirmation => {
                Err(Failure::new(Code::REQUEST_TIMED_OUT, "the offset was not stored"))
            }
        }
    }

    /// The topic of some commits, and the subscription that takes them.
    async fn open(
        &self,
        committing: &Committing,
        asked: &CommitTopic,
    ) -> Result<(Topic, Subscription), Failure> {
        let (client, name) = (self.client, self.client.name_of(&asked.name)?);
        if committing.holder.is_some() {
            transactions::check_tenant(client, &name)?;
        }
        client.session.check_subscription(Action::Consume, &name, &self.subscription)?;
        let highest = asked.partitions.iter().map(|one| one.partition_index).max().unwrap_or(0);
        let topic = client.topic(&name, highest).await?;
        // A commit that has nothing to store creates no subscription.
        if asked.partitions.iter().all(|one| partition(&topic, one.partition_index).is_err()) {
            let words = "the topic has no such partition";
            return Err(Failure::new(Code::UNKNOWN_TOPIC_OR_PARTITION, words));
        }
        let subscription = self.subscription_of(&topic).await?;
        check_ordered(&subscription)?;
        Ok((topic, subscription))
    }

    /// The group's subscription of a topic, which is created if it is missing or only reserved.
    async fn subscription_of(&self, topic: &Topic) -> Result<Subscription, Refusal> {
        let (session, name) = (&self.client.session, &self.subscription);
        if let Some(cached) = session
            .cached_subscription(topic, name)
            .filter(|cached| cached.state == State::Ready && !cached.is_reserved())
        {
            return Ok(cached);
        }
        let groups = &self.client.kafka.services.groups;
        let made = groups
            .create_group_subscription(
                session,
                topic,
                name,
                GroupStart::Earliest,
                Some(&settings()),
                false,
            )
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
        let groups = &self.client.kafka.services.groups;
        Ok(groups.delete_group_subscription(session, topic, &found).await?)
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
        let gone: Vec<SegmentId> = asked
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
        let (gone, others): (Vec<_>, Vec<_>) = topic
            .segment_ids()
            .map(|id| SegmentCursorRef {
                topic: &topic,
                subscription: &subscription,
                segment: id.segment,
            })
            .partition(|of| gone.iter().any(|id| id.segment == of.segment));
        let others = client.kafka.services.groups.committed_offsets(session, &others, None).await;
        if others.iter().all(|other| other.as_ref().is_ok_and(StableOffset::is_missing)) {
            return self.delete_subscription(&topic).await;
        }
        let ((), fence) = client.kafka.groups.with_fence(&self.key, 0, |_, _| ())?;
        let gone: Vec<_> =
            gone.into_iter().map(|of| (of, NewCommit { fence, ..NewCommit::default() })).collect();
        let lent = client.lent(KafkaResource::Group(&self.key.1), DELETE);
        let cleared = client
            .kafka
            .services
            .groups
            .commit_offsets(&lent.session, &gone, CommitKind::Clear)
            .await;
        cleared.into_iter().try_for_each(|reply| self.stored(reply))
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

/// Whether the subscription adds its group to Kafka's list.
pub(super) fn is_listed(subscription: &Subscription) -> bool {
    subscription.has_external_offsets() && !subscription.is_reserved()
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
