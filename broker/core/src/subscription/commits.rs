//! Stores and reads the committed offsets of external consumers, at the segment's owner.

use std::sync::Arc;

use geminga_managed_ledger::ManagedLedger;
use geminga_proto::{
    ids::{Offset, SubscriptionId},
    internal::v1::segment_request::{CommitOffset, ReadCommit},
    names::SubscriptionName,
    storage::v1::Commit,
};

use super::calls;
use crate::{
    catalog::{State, Subscription},
    context::SharedContext,
    dispatchers::{Command, deleted},
    errors::Refusal,
    ownership::{Segment, open_cursor},
};

/// The fact by which the refusal of an outdated commit names the cursor's fence.
pub(crate) const FENCE: &str = "fence";

/// Uses the metadata cache if possible, because groups commit constantly.
pub(super) async fn find(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    (name, id): (&str, u64),
) -> Result<Subscription, Refusal> {
    let is_it = |found: &Subscription| found.id == SubscriptionId(id);
    let seen =
        shared.metadata_cache.subscription(segment.id().topic, &SubscriptionName::parse(name)?);
    match seen.filter(|seen| is_it(seen) && seen.state == State::Ready) {
        Some(seen) => Ok(seen),
        None => Some(calls::here(shared, segment, name).await?).filter(is_it).ok_or_else(deleted),
    }
}

/// Answers once the commit is durable.
///
/// # Errors
/// CONSUMER_EXISTS if native consumers are attached; any other reason why the commit failed.
pub(crate) async fn commit_here(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    asked: &CommitOffset,
) -> Result<u64, Refusal> {
    let subscription = find(shared, segment, (&asked.name, asked.subscription)).await?;
    let command = |answer| Command::Commit(asked.commit.clone().unwrap_or_default(), answer);
    calls::ask(shared, segment, &subscription, command, shared.config.limits.unary_deadline).await
}

/// The group's offset, if it has one, and the cursor's position.
///
/// # Errors
/// The reason why the offset cannot be read.
pub(crate) async fn read_commit_here(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    asked: &ReadCommit,
) -> Result<(Option<Commit>, u64), Refusal> {
    let subscription = find(shared, segment, (&asked.name, asked.subscription)).await?;
    open_cursor(&shared.catalog, segment, &subscription).await?;
    let next = segment.ledger().mark_delete_next(subscription.id).ok_or_else(deleted)?;
    let mut commit = segment.ledger().committed(subscription.id);
    if let Some(commit) = &mut commit {
        skip_messages_for_others(segment.ledger(), subscription.id, commit);
    }
    Ok((commit, next.0))
}

/// Moves a commit past the messages for other subscriptions that follow it. Its client never gets them, so they are no lag, also in
/// the tools that compute lag from this offset. A negative offset is unchanged.
pub(super) fn skip_messages_for_others(
    ledger: &ManagedLedger,
    id: SubscriptionId,
    commit: &mut Commit,
) {
    if let Ok(offset) = u64::try_from(commit.offset) {
        commit.offset = ledger.next_own_offset(id, Offset(offset)).0.cast_signed();
    }
}
