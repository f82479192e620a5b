//! Committed offsets of *external consumers*. Such a consumer reads segments by itself, as a Kafka consumer group does, and uses a
//! subscription only to store its position. A subscription serves either external or native consumers at a time.

mod expiry;
pub(super) mod external;

use futures::{StreamExt, stream};
use geminga_proto::{
    access::Action,
    admin::v1::KafkaGroup,
    ids::{SegmentId, SubscriptionId},
    internal::v1::{
        Holder, TransactionRef,
        segment_request::{Attend, CommitOffset, ReadCommit},
        transaction_ref::By,
    },
    storage::v1::Commit,
    v1::SubscriptionStart,
};
use geminga_runtime::boxed;

use self::external::SEGMENTS_AT_ONCE;
use super::{CoreHandle, Session};
use crate::{
    catalog::{Subscription, Topic},
    errors::Refusal,
    feature_level::Feature,
    ownership::ExternalRead,
    relay::{
        self,
        calls::{CommitReply, ReadCommitReply},
    },
    subscription::FENCE,
    transactions::principal_of,
};

/// A commit with this offset removes the committed offset.
const NO_OFFSET: i64 = -1;
/// The offsets by which clients such as kafkajs reset a group to the start or the end of the log.
const EARLIEST: i64 = -2;
const LATEST: i64 = NO_OFFSET;

/// The external consumer that reads a segment.
#[derive(Debug)]
pub struct Presence {
    /// Not empty.
    pub consumer: String,
    /// 0 if the consumer has left.
    pub valid_ms: u32,
    /// The consumer's group as the admin API shows it. Segment 0 keeps it.
    pub group: Option<KafkaGroup>,
    /// The consumer as [`Session::note_external_read`] knows it.
    pub client: Option<u32>,
}

/// The result of a commit in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum PendingCommit {
    /// It takes effect when the transaction commits.
    Stored,
    /// Nothing was stored. Reads of this offset were not stamped until now, so a successor of the member may have read it. The caller
    /// checks that it is still the group's coordinator and the member still current, and repeats the commit as confirmed.
    NeedsConfirmation,
}

/// The result of a read that excludes pending commits.
#[derive(Clone, Debug, PartialEq)]
pub enum StableOffset {
    /// As [`Session::committed_offset`].
    Stable(Option<Commit>),
    /// A transaction that has not ended may still change the offset.
    Pending,
}

impl Refusal {
    /// The cursor's fence, if a commit was refused because it had a lower one.
    #[must_use]
    pub fn fence(&self) -> Option<u64> {
        self.facts.iter().find(|(name, _)| name == FENCE)?.1.parse().ok()
    }
}

impl Session {
    /// Stores an offset, and returns once it is durable. A commit is never applied after one with a higher fence. The offsets -2
    /// and -1 move the cursor to the start and the end of the log.
    ///
    /// # Errors
    /// CONSUMER_EXISTS if native consumers are attached; BUSY with a [`Refusal::fence`] for an outdated commit.
    #[boxed]
    pub async fn commit_offset(
        &self,
        of: (&Topic, &Subscription),
        segment: u32,
        commit: Commit,
    ) -> Result<(), Refusal> {
        let moves_to = match commit.offset {
            EARLIEST => Some(SubscriptionStart::Earliest.into()),
            LATEST => Some(SubscriptionStart::Latest.into()),
            _ => None,
        };
        let asked = CommitOffset { commit: Some(commit), moves_to, ..CommitOffset::default() };
        self.ask_commit(of, segment, asked).await.map(drop)
    }

    /// Notes a read that this broker has served. It shows where the client's group began, if a [`Presence`] names the same `client`.
    pub fn note_external_read(&self, topic: &Topic, segment: u32, client: u32, read: ExternalRead) {
        if let Some(segment) = self.shared.ownership.loaded(SegmentId { topic: topic.id, segment })
        {
            segment.fetch_starts().note(client, read);
        }
    }

    /// Stores an offset that takes effect when the holder's open transaction commits (TX15), and returns once it is durable. Of
    /// several commits, the one that was stored last counts.
    ///
    /// # Errors
    /// As [`Self::commit_offset`], where a commit is also outdated by a [`Self::stable_offset`] with a higher stamp; TXN_FENCED,
    /// TXN_NOT_OPEN or TXN_UNKNOWN.
    #[boxed]
    pub async fn commit_offset_in(
        &self,
        of: (&Topic, &Subscription),
        segment: u32,
        commit: Commit,
        holder: Holder,
        is_confirmed: bool,
    ) -> Result<PendingCommit, Refusal> {
        // An older owner would take it for a plain commit.
        self.shared.require(Feature::Transactions).await?;
        let asked = CommitOffset {
            commit: Some(commit),
            transaction: Some(TransactionRef { by: Some(By::Holder(holder)) }),
            principal: principal_of(&self.connection).to_owned(),
            confirmed: is_confirmed,
            ..CommitOffset::default()
        };
        let is_stored = self.ask_commit(of, segment, asked).await?.is_stored;
        Ok(if is_stored { PendingCommit::Stored } else { PendingCommit::NeedsConfirmation })
    }

    async fn ask_commit(
        &self,
        (topic, subscription): (&Topic, &Subscription),
        segment: u32,
        asked: CommitOffset,
    ) -> Result<CommitReply, Refusal> {
        self.check_subscription(Action::Consume, &topic.name, &subscription.name)?;
        self.shared.require(Feature::Kafka).await?;
        let call = CommitOffset {
            name: subscription.name.to_string(),
            subscription: subscription.id.0,
            ..asked
        };
        relay::ask(&self.shared, topic.segment(segment)?, call).await
    }

    /// Removes the committed offset of a segment. The cursor stays where it is.
    ///
    /// # Errors
    /// As [`Self::commit_offset`].
    #[boxed]
    pub async fn clear_offset(
        &self,
        of: (&Topic, &Subscription),
        segment: u32,
        fence: u64,
    ) -> Result<(), Refusal> {
        let none = Commit { offset: NO_OFFSET, leader_epoch: -1, fence, ..Commit::default() };
        let asked = CommitOffset { commit: Some(none), ..CommitOffset::default() };
        self.ask_commit(of, segment, asked).await.map(drop)
    }

    /// The committed offset; none if the consumer has to choose its own start. A subscription that native consumers have used always
    /// has one: the position of its cursor. Other negative offsets come back as they were given: kafkajs commits -2 for "earliest".
    ///
    /// # Errors
    /// PERMISSION_DENIED; SEGMENT_NOT_FOUND; an error of the segment's owner.
    #[boxed]
    pub async fn committed_offset(
        &self,
        of: (&Topic, &Subscription),
        segment: u32,
    ) -> Result<Option<Commit>, Refusal> {
        Ok(offset_in(self.read_commit(of, segment, None).await?, of.1))
    }

    /// As [`Self::committed_offset`], after a brief wait for commits that are pending in transactions. From then on, such a commit is
    /// refused if its fence is lower than `stamp` (TX15). Where no transaction has ever committed an offset, this writes nothing.
    ///
    /// # Errors
    /// As [`Self::committed_offset`].
    #[boxed]
    pub async fn stable_offset(
        &self,
        of: (&Topic, &Subscription),
        segment: u32,
        stamp: u64,
    ) -> Result<StableOffset, Refusal> {
        let reply = self.read_commit(of, segment, Some(stamp)).await?;
        Ok(match reply.commit_is_pending {
            true => StableOffset::Pending,
            false => StableOffset::Stable(offset_in(reply, of.1)),
        })
    }

    async fn read_commit(
        &self,
        (topic, subscription): (&Topic, &Subscription),
        segment: u32,
        stamp: Option<u64>,
    ) -> Result<ReadCommitReply, Refusal> {
        self.check_subscription(Action::Describe, &topic.name, &subscription.name)?;
        let call = ReadCommit {
            name: subscription.name.to_string(),
            subscription: subscription.id.0,
            stable: stamp.is_some(),
            stamp: stamp.unwrap_or(0),
        };
        relay::ask(&self.shared, topic.segment(segment)?, call).await
    }
}

fn offset_in(reply: ReadCommitReply, subscription: &Subscription) -> Option<Commit> {
    let position = Commit {
        offset: reply.mark_delete_next.cast_signed(),
        leader_epoch: -1,
        ..Commit::default()
    };
    let is_native = subscription.group_seen_at_ms.is_none();
    let has_moved = |commit: &Commit| is_native && commit.left_at != reply.mark_delete_next;
    let commit = reply.commit.filter(|commit| !has_moved(commit));
    commit.or(is_native.then_some(position)).filter(|commit| commit.offset != NO_OFFSET)
}

impl CoreHandle {
    /// Tells a segment's owner which external consumer reads it. The owner shows the consumer, and refuses native ones meanwhile.
    /// False: native consumers are attached already.
    ///
    /// # Errors
    /// An error of the segment's owner.
    #[boxed]
    pub async fn announce_presence(
        &self,
        (segment, subscription): (SegmentId, SubscriptionId),
        Presence { consumer, valid_ms, group, client }: Presence,
    ) -> Result<bool, Refusal> {
        let subscription = subscription.0;
        let attend = Attend { subscription, member: consumer, for_ms: valid_ms, group, client };
        Ok(relay::ask(&self.shared, segment, attend).await?.has_no_native_consumer)
    }

    /// Whether native consumers are attached on any segment. Loads no segment.
    #[boxed]
    pub async fn has_native_consumers(&self, topic: &Topic, subscription: &Subscription) -> bool {
        let ask = |id| {
            let attend = Attend { subscription: subscription.id.0, ..Attend::default() };
            relay::ask_if_claimed(&self.shared, id, attend)
        };
        let asked: Vec<_> = topic.segment_ids().map(ask).collect();
        let replies: Vec<_> = stream::iter(asked).buffered(SEGMENTS_AT_ONCE).collect().await;
        replies.into_iter().flatten().any(|reply| !reply.has_no_native_consumer)
    }
}
