//! Committed offsets of *external consumers*. Such a consumer reads segments by itself, as a Kafka consumer group does, and uses a
//! subscription only to store its position. A subscription serves either external or native consumers at a time.

mod expiry;
pub(crate) mod external;
mod forward;
mod group_log;

use std::time::Duration;

use futures::{StreamExt, stream};
use geminga_base::errors::Refusal;
use geminga_catalog::{Subscription, Topic};
use geminga_core::{
    Session, relay,
    relay::{REQUESTS_AT_ONCE, batch::SEGMENTS_AT_ONCE, calls::ReadCommitReply},
};
use geminga_ownership::ExternalRead;
use geminga_proto::{
    Feature,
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
use geminga_transactions::principal_of;

pub use self::group_log::{GroupLog, GroupReadPurpose, delete_retries};
use crate::ConsumerGroups;

/// A commit with this offset removes the committed offset.
const NO_OFFSET: i64 = -1;
/// The offsets by which clients such as kafkajs reset a group to the start or the end of the log.
const EARLIEST: i64 = -2;
const LATEST: i64 = NO_OFFSET;

/// The cursor of a subscription on one segment.
#[derive(Clone, Copy, Debug)]
pub struct SegmentCursorRef<'a> {
    pub topic: &'a Topic,
    pub subscription: &'a Subscription,
    pub segment: u32,
}

/// An offset to commit.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewCommit<'a> {
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: &'a str,
    pub fence: u64,
}

/// The effect of a commit.
#[derive(Clone, Copy, Debug)]
pub enum CommitKind<'a> {
    /// It stores the offset. The offsets -2 and -1 move the cursor to the start and the end of the log.
    Plain,
    /// It stores an offset that takes effect when the holder's open transaction commits (TX15). Of several commits, the one that was
    /// stored last counts.
    InTransaction { holder: &'a Holder, is_confirmed: bool },
    /// It removes the committed offset, and has only a fence. The cursor stays where it is.
    Clear,
}

/// The external consumer that reads a segment.
#[derive(Debug)]
pub struct ConsumerPresence {
    /// Not empty.
    pub consumer: String,
    /// 0 if the consumer has left.
    pub valid_ms: u32,
    /// The consumer's group as the admin API shows it. Segment 0 keeps it.
    pub group: Option<KafkaGroup>,
    pub client: Option<ExternalClient>,
}

/// The client of a [`ConsumerPresence`].
#[derive(Clone, Copy, Debug)]
pub struct ExternalClient {
    /// As [`ConsumerGroups::note_external_read`] knows it.
    pub hash: u32,
    /// The time since it joined its group, if that is known.
    pub age_ms: Option<u64>,
}

/// The result of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum CommitOutcome {
    /// It is durable.
    Stored,
    /// Only in a transaction: nothing was stored. Reads of this offset were not stamped until now, so a successor of the member may have read it. The caller
    /// checks that it is still the group's coordinator and the member still current, and repeats the commit as confirmed.
    NeedsConfirmation,
}

/// The result of a read of a committed offset.
#[derive(Clone, Debug, PartialEq)]
pub enum StableOffset {
    /// None if the consumer has to choose its own start. A subscription that native consumers have used always has an offset: the
    /// position of its cursor. Other negative offsets come back as they were given: kafkajs commits -2 for "earliest".
    Stable(Option<Commit>),
    /// The group has none, and a switch has interrupted its consumers: from this offset on they skip nothing (SB7).
    Unstored(u64),
    /// A transaction that has not ended may still change the offset.
    Pending,
}

impl StableOffset {
    /// Whether the group has committed no offset, and none is pending.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Stable(None) | Self::Unstored(_))
    }
}

impl ConsumerGroups {
    /// Stores offsets with one call to each owner, and returns their results in order. A commit is never applied after one with a
    /// higher fence, and one that changes nothing is not written again (C7).
    ///
    /// # Errors
    /// CONSUMER_EXISTS if native consumers are attached; BUSY with a [`Refusal::fence`] for an outdated commit. In a transaction, a
    /// read with a higher stamp also outdates a commit; and TXN_FENCED, TXN_NOT_OPEN or TXN_UNKNOWN.
    pub async fn commit_offsets(
        &self,
        session: &Session,
        commits: &[(SegmentCursorRef<'_>, NewCommit<'_>)],
        kind: CommitKind<'_>,
    ) -> Vec<Result<CommitOutcome, Refusal>> {
        // An older owner would take a commit in a transaction for a plain one.
        let is_pending = matches!(kind, CommitKind::InTransaction { .. });
        let feature = if is_pending { Feature::Transactions } else { Feature::Kafka };
        if let Err(refusal) = self.core.require(feature).await {
            return vec![Err(refusal); commits.len()];
        }
        let mut left: Vec<usize> = (0..commits.len()).collect();
        if matches!(kind, CommitKind::Plain) {
            let are_stored = self.commit_forward(session, commits).await;
            left.retain(|place| !are_stored[*place]);
        }
        let mut results = vec![Ok(CommitOutcome::Stored); commits.len()];
        for some in left.chunks(REQUESTS_AT_ONCE) {
            let calls = self.authorized(
                session,
                Action::Consume,
                some.iter().map(|place| {
                    let (of, commit) = &commits[*place];
                    (*of, self.commit_call(session, of, commit, kind))
                }),
            );
            let replies = relay::ask_all(&self.core, calls, None).await;
            for (place, reply) in some.iter().zip(replies) {
                results[*place] = reply.map(|reply| match is_pending && !reply.is_stored {
                    true => CommitOutcome::NeedsConfirmation,
                    false => CommitOutcome::Stored,
                });
            }
        }
        results
    }

    fn commit_call(
        &self,
        session: &Session,
        of: &SegmentCursorRef<'_>,
        commit: &NewCommit<'_>,
        kind: CommitKind<'_>,
    ) -> CommitOffset {
        let NewCommit { offset, leader_epoch, metadata, fence } = *commit;
        let metadata = metadata.to_owned();
        let call = CommitOffset {
            name: of.subscription.name.as_str().to_owned(),
            subscription: of.subscription.id.0,
            commit: Some(Commit { offset, metadata, leader_epoch, fence, ..Commit::default() }),
            ..CommitOffset::default()
        };
        match kind {
            CommitKind::Plain => {
                let moves_to = match offset {
                    EARLIEST => Some(SubscriptionStart::Earliest.into()),
                    LATEST => Some(SubscriptionStart::Latest.into()),
                    _ => None,
                };
                CommitOffset { moves_to, ..call }
            }
            CommitKind::InTransaction { holder, is_confirmed } => CommitOffset {
                transaction: Some(TransactionRef { by: Some(By::Holder(holder.clone())) }),
                principal: principal_of(&session.connection).to_owned(),
                confirmed: is_confirmed,
                ..call
            },
            CommitKind::Clear => {
                let none =
                    Commit { offset: NO_OFFSET, leader_epoch: -1, fence, ..Commit::default() };
                CommitOffset { commit: Some(none), ..call }
            }
        }
    }

    /// Each call with its segment, or its refusal. Neighbours of one subscription share the check of the grant.
    fn authorized<'a, C>(
        &self,
        session: &Session,
        action: Action,
        calls: impl Iterator<Item = (SegmentCursorRef<'a>, C)>,
    ) -> Vec<Result<(SegmentId, C), Refusal>> {
        let mut allowed = None;
        let checked = calls.map(|(of, call)| -> Result<(SegmentId, C), Refusal> {
            let ids = Some((of.topic.id, of.subscription.id));
            if allowed != ids {
                session.check_subscription(action, &of.topic.name, &of.subscription.name)?;
                allowed = ids;
            }
            Ok((of.topic.segment(of.segment)?, call))
        });
        checked.collect()
    }

    /// Notes a read that this broker has served. It shows where the client's group began, if a [`ConsumerPresence`] names the same `client`.
    pub fn note_external_read(&self, topic: &Topic, segment: u32, client: u32, read: ExternalRead) {
        if let Some(segment) = self.core.ownership.loaded(SegmentId { topic: topic.id, segment }) {
            segment.fetch_starts().note(client, read);
        }
    }

    /// Reads committed offsets with one call to each owner, and returns them in order.
    ///
    /// With a `stamp` it waits briefly for commits that are pending in transactions. From then on, such a commit is refused if its
    /// fence is lower than the stamp (TX15). Where no transaction has ever committed an offset, this writes nothing.
    ///
    /// # Errors
    /// PERMISSION_DENIED; SEGMENT_NOT_FOUND; an error of the segment's owner.
    pub async fn committed_offsets(
        &self,
        session: &Session,
        cursors: &[SegmentCursorRef<'_>],
        stamp: Option<u64>,
    ) -> Vec<Result<StableOffset, Refusal>> {
        let calls = self.authorized(
            session,
            Action::Describe,
            cursors.iter().map(|of| (*of, read_call(of, stamp))),
        );
        let replies = relay::ask_all(&self.core, calls, None).await;
        let offsets = replies.into_iter().zip(cursors).map(|(reply, of)| {
            reply.map(|reply| {
                match (
                    reply.commit_is_pending,
                    reply.group_start,
                    offset_in(reply, of.subscription),
                ) {
                    (true, ..) => StableOffset::Pending,
                    (false, Some(start), None) => StableOffset::Unstored(start),
                    (false, _, commit) => StableOffset::Stable(commit),
                }
            })
        });
        offsets.collect()
    }
}

fn read_call(of: &SegmentCursorRef<'_>, stamp: Option<u64>) -> ReadCommit {
    ReadCommit {
        name: of.subscription.name.as_str().to_owned(),
        subscription: of.subscription.id.0,
        stable: stamp.is_some(),
        stamp: stamp.unwrap_or(0),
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

impl ConsumerGroups {
    /// Tells the owners of segments which external consumers read them. An owner shows the consumer, and refuses native ones meanwhile.
    /// Returns whether a segment has native consumers already; none if that depends on one that did not answer `within` this time.
    #[boxed]
    pub async fn announce_presence(
        &self,
        readers: Vec<(SegmentId, SubscriptionId, ConsumerPresence)>,
        within: Duration,
    ) -> Option<bool> {
        let mut calls = Vec::with_capacity(readers.len());
        for (segment, subscription, ConsumerPresence { consumer, valid_ms, group, client }) in
            readers
        {
            let attend = Attend {
                subscription: subscription.0,
                member: consumer,
                for_ms: valid_ms,
                group,
                client: client.map(|client| client.hash),
                member_age_ms: client.and_then(|client| client.age_ms),
            };
            calls.push(Ok((segment, attend)));
        }
        let replies = relay::ask_all(&self.core, calls, Some(within)).await;
        let is_taken = replies.iter().flatten().any(|reply| !reply.has_no_native_consumer);
        (is_taken || replies.iter().all(Result::is_ok)).then_some(is_taken)
    }

    /// Whether native consumers are attached on any segment. Loads no segment.
    #[boxed]
    pub async fn has_native_consumers(&self, topic: &Topic, subscription: &Subscription) -> bool {
        let ask = |id| {
            let attend = Attend { subscription: subscription.id.0, ..Attend::default() };
            relay::ask_if_claimed(&self.core, id, attend)
        };
        let asked: Vec<_> = topic.segment_ids().map(ask).collect();
        let replies: Vec<_> = stream::iter(asked).buffered(SEGMENTS_AT_ONCE).collect().await;
        replies.into_iter().flatten().any(|reply| !reply.has_no_native_consumer)
    }
}
