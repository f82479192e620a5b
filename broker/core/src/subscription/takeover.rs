//! A native consumer takes over from an external consumer that has no offset on a segment. As in Kafka, the new consumer's own
//! setting determines its start there, and the default is to skip the history.

use std::sync::Arc;

use geminga_proto::v1::SubscriptionStart;
use geminga_runtime::boxed;

use super::calls;
use crate::{
    catalog::Subscription, context::SharedContext, dispatchers::Command, errors::Refusal,
    ownership::Segment, storage_errors,
};

/// Moves such a cursor to the first message since the group's first commit, unless the consumer asks for the earliest.
///
/// # Errors
/// CONSUMER_EXISTS while the group has members; an error of the seek.
#[boxed]
pub(super) async fn place(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    subscription: &Subscription,
    start: SubscriptionStart,
) -> Result<(), Refusal> {
    let (ledger, id) = (segment.ledger(), subscription.id);
    if start == SubscriptionStart::Earliest || !ledger.has_no_offset(id) {
        return Ok(());
    }
    let since = ledger.offset_at_time(subscription.created_at_ms).await;
    let since = since.map_err(|error| storage_errors::of_read(&error))?;
    // The seek would drop the offset that an open transaction commits.
    let has_none = ledger.has_no_offset(id) && !ledger.has_pending_commit(id);
    if has_none && ledger.mark_delete_next(id).is_some_and(|next| next < since) {
        let seek = |answer| Command::Seek(since.0, answer);
        calls::ask(shared, segment, subscription, seek, shared.config.limits.unary_deadline)
            .await?;
        tracing::info!(
            topic = %segment.topic(),
            segment = segment.id().segment,
            subscription = %subscription.name,
            offset = since.0,
            "the Kafka group had no offset here: the native consumer skips the messages from before the group's first commit"
        );
    }
    Ok(())
}
