//! Sends a group's plain commits straight to their segments, where no dispatcher runs (C7). It refuses none: every other commit is
//! left to `commits`.

use std::sync::Arc;

use geminga_base::errors::Refusal;
use geminga_catalog::{State, Subscription, queue_settings::is_always_on};
use geminga_core::context::BrokerContext;
use geminga_managed_ledger::{Outcome, SettleError, Settlement};
use geminga_ownership::{Segment, dispatchers::DirectCommit};
use geminga_proto::{
    Feature,
    ids::{Offset, SegmentId, TopicId},
    internal::v1::segment_request::{CommitForward, ForwardOffset},
    storage::v1::Commit,
    v1::SubscriptionType,
};
use tokio::time::{Instant, timeout_at};

use crate::{
    Subscriptions,
    commits::{confirm_unchanged, find, skip_messages_for_others},
};

/// With longer metadata, a request might exceed the size of a frame.
const METADATA_BYTES_MAX: usize = 200;
/// The offsets of one request.
pub const FORWARD_OFFSETS_MAX: usize = 256;

/// Whether a commit is worth sending as [`CommitForward`].
#[must_use]
pub fn may_commit_directly(
    context: &BrokerContext,
    subscription: &Subscription,
    offset: i64,
    metadata: &str,
) -> bool {
    offset >= 0
        && metadata.len() <= METADATA_BYTES_MAX
        && context.feature_level.get() >= Feature::DirectCommits.level()
        && needs_no_dispatcher(subscription)
}

/// Whether only its group has used the subscription, and nothing in it depends on a dispatcher.
fn needs_no_dispatcher(subscription: &Subscription) -> bool {
    subscription.state == State::Ready
        && subscription.group_seen_at_ms.is_some()
        && subscription.settings.r#type() == SubscriptionType::Failover
        && subscription.coverage.is_whole()
        && !(subscription.flags.is_held || subscription.flags.is_temporary)
        && !is_always_on(&subscription.queue)
}

/// Returns for each offset whether it is durable. One that is not may still be stored.
///
/// # Errors
/// The subscription cannot be found. Nothing was stored.
pub async fn commit_forward_here(
    shared: &Arc<Subscriptions>,
    topic: TopicId,
    request: &CommitForward,
) -> Result<Vec<bool>, Refusal> {
    let (core, began) = (&shared.core, Instant::now());
    let ids: Vec<SegmentId> =
        request.offsets.iter().map(|one| SegmentId { topic, segment: one.segment }).collect();
    let (segments, lease_reads) = (core.ownership.used_all(&ids), core.ownership.lease_reads());
    let mut are_stored = vec![false; ids.len()];
    let Some(first) = segments.iter().flatten().next() else { return Ok(are_stored) };
    let subscription = find(core, first, &request.name, request.subscription).await?;
    if !needs_no_dispatcher(&subscription) {
        return Ok(are_stored);
    }
    // All are sent before the first is awaited, so that their records share a sync.
    let mut sent = Vec::with_capacity(ids.len());
    for (place, (segment, one)) in segments.iter().zip(&request.offsets).enumerate() {
        let Some(segment) = segment else { continue };
        let unchanged = segment.ledger().unchanged_commits();
        if let Some(outcome) = send(segment, &subscription, request, one) {
            sent.push((place, segment, unchanged, outcome));
        }
    }
    // A segment that is stuck must leave time to answer for the others.
    let deadline = began + core.config.limits.unary_deadline / 4;
    for (place, segment, unchanged, outcome) in sent {
        let stored = async {
            outcome.await.is_ok()
                && (segment.ledger().unchanged_commits() == unchanged
                    || confirm_unchanged(core, segment, subscription.id, lease_reads).await.is_ok())
        };
        if timeout_at(deadline, stored).await.unwrap_or(false) {
            are_stored[place] = true;
            shared.metrics.settle_duration.observe(began.elapsed().as_secs_f64());
        }
    }
    Ok(are_stored)
}

/// None if the commit needs a dispatcher.
fn send(
    segment: &Segment,
    subscription: &Subscription,
    request: &CommitForward,
    one: &ForwardOffset,
) -> Option<Outcome<Offset, SettleError>> {
    segment.check_writable().ok()?;
    let (ledger, id, fence) = (segment.ledger(), subscription.id, request.fence);
    let mut commit = Commit {
        offset: i64::try_from(one.offset).ok()?,
        metadata: request.metadata.get(one.metadata as usize)?.clone(),
        leader_epoch: one.leader_epoch,
        fence,
        ..Commit::default()
    };
    skip_messages_for_others(ledger, id, &mut commit);
    let offset = commit.offset.cast_unsigned().min(ledger.next_offset().0);
    let direct = DirectCommit { offset, fence };
    let outcome = segment.dispatchers().commit_directly(id, direct, || {
        let (position, fence) = ledger.plain_cursor(id)?;
        let is_forward = direct.follows(DirectCommit { offset: position.0, fence });
        is_forward.then(|| ledger.settle(id, Settlement::Commit { commit, back: false }))
    })?;
    segment.name_subscription(subscription);
    segment.note_consumer_call();
    Some(outcome)
}
