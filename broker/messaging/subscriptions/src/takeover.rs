//! A native consumer takes over from a group that has no offset on a segment. It begins where the group's members began to read. If that
//! is not known, it begins at the cursor, which has skipped nothing (C7).

use std::{sync::Arc, time::Duration};

use geminga_base::errors::Refusal;
use geminga_catalog::Subscription;
use geminga_core::context::BrokerContext;
use geminga_managed_ledger::Settlement;
use geminga_ownership::{Segment, dispatchers::DispatcherCommand};
use geminga_proto::{
    Feature,
    ids::{Offset, SubscriptionId},
    internal::v1::segment_request::Attend,
    v1::SubscriptionStart,
};
use geminga_runtime::boxed;

use crate::{Subscriptions, calls};

/// Records where the member that reads a local segment began, while its group has no offset there.
#[boxed]
pub async fn note_group_start(shared: &BrokerContext, segment: &Segment, request: &Attend) {
    let (ledger, id) = (segment.ledger(), SubscriptionId(request.subscription));
    if shared.feature_level.get() < Feature::GroupStart.level() || !ledger.has_no_offset(id) {
        return;
    }
    let age = request.member_age_ms.map(Duration::from_millis);
    let Some(start) = request.client.and_then(|client| segment.fetch_starts().of(client, age))
    else {
        return;
    };
    let offset = Offset(start.lowest);
    let is_known = start.is_known || offset <= ledger.first_offset();
    if ledger.group_began(id).map_or(is_known, |recorded| offset < recorded) {
        let _or_with_the_next_report = ledger.settle(id, Settlement::GroupBegan(offset)).await;
    }
}

/// Moves such a cursor forward to the group's start, unless the consumer asks for the earliest message.
///
/// # Errors
/// CONSUMER_EXISTS while the group has members; an error of the seek.
#[boxed]
pub(super) async fn place(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    subscription: &Subscription,
    start: SubscriptionStart,
) -> Result<(), Refusal> {
    let (ledger, id) = (segment.ledger(), subscription.id);
    // The seek would drop the offset that an open transaction commits.
    if start == SubscriptionStart::Earliest
        || !ledger.has_no_offset(id)
        || ledger.has_pending_commit(id)
    {
        return Ok(());
    }
    let is_ahead = |began: &Offset| ledger.mark_delete_next(id).is_some_and(|next| next < *began);
    let Some(began) = ledger.group_began(id).filter(is_ahead) else { return Ok(()) };
    let seek = |answer| DispatcherCommand::Seek(began.0, answer);
    calls::ask(shared, segment, subscription, seek, shared.core.config.limits.unary_deadline)
        .await?;
    tracing::info!(
        topic = %segment.topic(),
        segment = segment.id().segment,
        subscription = %subscription.name,
        offset = began.0,
        "the Kafka group had no offset here: the native consumer begins where the group's members began"
    );
    Ok(())
}
