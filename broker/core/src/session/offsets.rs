//! Committed offsets of *external consumers*. Such a consumer reads segments by itself, as a Kafka consumer group does, and uses a
//! subscription only to store its position. A subscription serves either external or native consumers at a time.

use futures::{StreamExt, stream};
use geminga_proto::{
    access::Action,
    admin::v1::KafkaGroup,
    ids::{SegmentId, SubscriptionId},
    internal::v1::segment_request::{Attend, CommitOffset, ReadCommit, Verb},
    storage::v1::Commit,
};

use super::{CoreHandle, Session, external::SEGMENTS_AT_ONCE};
use crate::{
    catalog::{Subscription, Topic},
    errors::Refusal,
    relay,
    subscription::FENCE,
};

/// A commit with this offset removes the committed offset.
const NO_OFFSET: i64 = -1;

/// The external consumer that reads a segment.
#[derive(Debug)]
pub struct Presence {
    /// Not empty.
    pub consumer: String,
    /// 0 if the consumer has left.
    pub valid_ms: u32,
    /// The consumer's group as the admin API shows it. Segment 0 keeps it.
    pub group: Option<KafkaGroup>,
}

impl Refusal {
    /// The cursor's fence, if a commit was refused because it had a lower one.
    #[must_use]
    pub fn fence(&self) -> Option<u64> {
        self.facts.iter().find(|(name, _)| name == FENCE)?.1.parse().ok()
    }
}

impl Session {
    /// Stores an offset, and returns once it is durable. A commit is never applied after one with a higher fence.
    ///
    /// # Errors
    /// CONSUMER_EXISTS if native consumers are attached; BUSY with a [`Refusal::fence`] for an outdated commit.
    pub async fn commit_offset(
        &self,
        (topic, subscription): (&Topic, &Subscription),
        segment: u32,
        commit: Commit,
    ) -> Result<(), Refusal> {
        self.check_subscription(Action::Consume, &topic.name, &subscription.name)?;
        self.shared.knows_kafka().await?;
        let verb = Verb::CommitOffset(CommitOffset {
            name: subscription.name.to_string(),
            subscription: subscription.id.0,
            commit: Some(commit),
        });
        Box::pin(relay::ask(&self.shared, topic.segment(segment)?, verb)).await.map(drop)
    }

    /// Removes the committed offset of a segment.
    ///
    /// # Errors
    /// As [`Self::commit_offset`].
    pub async fn clear_offset(
        &self,
        of: (&Topic, &Subscription),
        segment: u32,
        fence: u64,
    ) -> Result<(), Refusal> {
        let none = Commit { offset: NO_OFFSET, leader_epoch: -1, fence, ..Commit::default() };
        self.commit_offset(of, segment, none).await
    }

    /// The committed offset; none if the consumer has to choose its own start. A subscription that native consumers have used always
    /// has one: the position of its cursor. Other negative offsets come back as they were given: kafkajs commits -2 for "earliest".
    ///
    /// # Errors
    /// PERMISSION_DENIED; SEGMENT_NOT_FOUND; an error of the segment's owner.
    pub async fn committed_offset(
        &self,
        (topic, subscription): (&Topic, &Subscription),
        segment: u32,
    ) -> Result<Option<Commit>, Refusal> {
        self.check_subscription(Action::Describe, &topic.name, &subscription.name)?;
        let name = subscription.name.to_string();
        let verb = Verb::ReadCommit(ReadCommit { name, subscription: subscription.id.0 });
        let reply = Box::pin(relay::ask(&self.shared, topic.segment(segment)?, verb)).await?;
        let position = Commit {
            offset: reply.mark_delete_next.cast_signed(),
            leader_epoch: -1,
            ..Commit::default()
        };
        let is_native = subscription.group_seen_at_ms.is_none();
        let has_moved = |commit: &Commit| is_native && commit.left_at != reply.mark_delete_next;
        let commit = reply.commit.filter(|commit| !has_moved(commit));
        Ok(commit.or(is_native.then_some(position)).filter(|commit| commit.offset != NO_OFFSET))
    }
}

impl CoreHandle {
    /// Tells a segment's owner which external consumer reads it. The owner shows the consumer, and refuses native ones meanwhile.
    /// False: native consumers are attached already.
    ///
    /// # Errors
    /// An error of the segment's owner.
    pub async fn announce_presence(
        &self,
        (segment, subscription): (SegmentId, SubscriptionId),
        Presence { consumer, valid_ms, group }: Presence,
    ) -> Result<bool, Refusal> {
        let attend =
            Attend { subscription: subscription.0, member: consumer, for_ms: valid_ms, group };
        Ok(relay::ask(&self.shared, segment, Verb::Attend(attend)).await?.stands)
    }

    /// Whether native consumers are attached on any segment. Loads no segment.
    pub async fn has_native_consumers(&self, topic: &Topic, subscription: &Subscription) -> bool {
        let ask = |id| {
            let attend = Attend { subscription: subscription.id.0, ..Attend::default() };
            Box::pin(relay::ask_if_claimed(&self.shared, id, Verb::Attend(attend)))
        };
        let asked: Vec<_> = topic.segment_ids().map(ask).collect();
        let replies: Vec<_> = stream::iter(asked).buffered(SEGMENTS_AT_ONCE).collect().await;
        replies.into_iter().flatten().any(|reply| !reply.stands)
    }
}
