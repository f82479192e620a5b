//! Finds the state of one message in the subscriptions of a local segment: from the dispatcher while it is unsettled, and afterwards
//! from the cursor and the settings (`settled`).

use std::sync::Arc;

use geminga_base::errors::Refusal;
use geminga_catalog::{Start, Subscription, queue_settings::parse_filter};
use geminga_managed_ledger::{BacklogAction, StoredBatch};
use geminga_ownership::{
    Segment,
    dispatchers::{DispatcherCommand, rules},
};
use geminga_proto::{
    admin::v1::{MessageState, MessageStatus},
    ids::Offset,
    index::Schedule,
    internal::v1::{InspectedMessage, segment_request::InspectMessage},
    v1::{ExpiredAction, OffsetRange, Overflow, SubscriptionType},
};

use crate::{
    Subscriptions,
    calls::{ask, here},
    dead_letters,
    reader_filter::ReaderFilter,
    settled::{SettledFacts, status},
};

/// One answer for each name, in their order. A subscription that cannot be inspected gets the unknown state.
///
/// # Errors
/// The reason why the message cannot be read.
pub async fn inspect_here(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    call: &InspectMessage,
) -> Result<Vec<InspectedMessage>, Refusal> {
    let reader = match &call.names[..] {
        [only] => Box::pin(here(&shared.core, segment, only)).await.ok().map(|found| found.id),
        _ => None,
    };
    let stored = dead_letters::read(&shared.core, segment, reader, call.offset).await?;
    let stored = stored.ok_or_else(|| Refusal::request("the message has just been deleted"))?;
    let place = (call.offset - stored.base_offset.0) as usize;
    let schedule = stored.header.index.as_ref().map(|index| index.schedule(place));
    let schedule = schedule.unwrap_or_default();
    let message = StoredMessage { shared, segment, stored, offset: call.offset, schedule };
    let mut all = Vec::new();
    for name in &call.names {
        all.push(message.inspect(name).await.unwrap_or_else(|refusal| InspectedMessage {
            status: Some(status(MessageState::Unspecified, &refusal.message)),
            ..InspectedMessage::default()
        }));
    }
    Ok(all)
}

struct StoredMessage<'a> {
    shared: &'a Arc<Subscriptions>,
    segment: &'a Arc<Segment>,
    stored: StoredBatch,
    offset: u64,
    schedule: Schedule,
}

impl StoredMessage<'_> {
    async fn inspect(&self, name: &str) -> Result<InspectedMessage, Refusal> {
        let (shared, segment, offset) = (self.shared, self.segment, self.offset);
        let subscription = here(&shared.core, segment, name).await?;
        let only =
            |status| InspectedMessage { status: Some(status), ..InspectedMessage::default() };
        if let Some(status) = self.exclusion(&subscription) {
            return Ok(only(status));
        }
        let is_filtered = self.is_filtered(&subscription).await?;
        if !segment.ledger().is_settled(subscription.id, Offset(offset)) {
            let due_ms = self.schedule.deliver_at_ms;
            let command = move |answer| DispatcherCommand::Inspect(offset, due_ms, answer);
            let deadline = shared.core.config.limits.unary_deadline;
            if let Some(found) = ask(shared, segment, &subscription, command, deadline).await? {
                let waits = matches!(found.state(), MessageState::Waiting | MessageState::Delayed);
                if !(waits && is_filtered) {
                    return Ok(only(found));
                }
            } else if !is_filtered && !segment.ledger().is_settled(subscription.id, Offset(offset))
            {
                return Ok(only(status(MessageState::Settled, "the broker is removing it now")));
            }
        }
        Ok(InspectedMessage {
            status: Some(self.facts(&subscription, is_filtered).status()),
            dead_letters: dead_letters::decided(segment, subscription.id),
            dead_letter_producer: dead_letters::producer(segment, &subscription),
        })
    }

    /// The state of a message that the subscription never gets, wherever its cursor is.
    fn exclusion(&self, subscription: &Subscription) -> Option<MessageStatus> {
        let ledger = self.segment.ledger();
        let is_shared = matches!(
            subscription.settings.r#type(),
            SubscriptionType::Shared | SubscriptionType::KeyShared
        );
        let was_due = ledger.due_start(subscription.id).is_some_and(|start| {
            self.offset < start.end_offset && self.schedule.deliver_at_ms <= start.time_ms
        });
        let group_start = ledger.group_began(subscription.id);
        let why = if !subscription.coverage.covers(self.segment.id().segment) {
            "the subscription does not include this partition"
        } else if !self.stored.is_for(Some(subscription.id)) {
            "it was replayed to another subscription"
        } else if is_shared && was_due {
            "it was due before the subscription began"
        } else if group_start.is_some_and(|start| self.offset < start.0) {
            "the Kafka group began to read at a later offset"
        } else {
            let is_recalled = is_shared && ledger.recalls().contains(self.offset);
            return is_recalled.then(|| {
                status(MessageState::Recalled, "its producer recalled it before it was due")
            });
        };
        Some(status(MessageState::NotSubscribed, why))
    }

    async fn is_filtered(&self, subscription: &Subscription) -> Result<bool, Refusal> {
        let Some(filter) = parse_filter(&subscription.queue.filter)? else { return Ok(false) };
        let ranges = [OffsetRange { first: self.offset, last: self.offset }];
        Ok(ReaderFilter::new(filter)
            .matching(&self.shared.core, &self.stored, &ranges)
            .await
            .is_empty())
    }

    fn facts(&self, subscription: &Subscription, is_filtered: bool) -> SettledFacts {
        let (ledger, queue) = (self.segment.ledger(), &subscription.queue);
        let (policy, published_ms) = (ledger.policy(), self.stored.header.publish_time_ms);
        let (policy, now_ms) = (policy.as_ref(), self.shared.core.catalog.now_ms());
        let due_ms = published_ms.max(self.schedule.deliver_at_ms);
        let is_over = |from_ms: u64, ttl_ms: Option<u64>| {
            ttl_ms.is_some_and(|ttl_ms| from_ms.saturating_add(ttl_ms) <= now_ms)
        };
        let queue_ttl_ms =
            rules(queue, &subscription.earlier_ttls, self.segment.id().segment, false)
                .ttl_ms_of(self.offset, published_ms);
        // Otherwise a removal leaves a dead letter, which the caller looks for.
        let drops = queue.expired() != ExpiredAction::DeadLetter;
        let has_limit = queue.backlog_max_messages.or(queue.backlog_max_bytes).is_some();
        let (committed, is_group) =
            (ledger.committed(subscription.id), subscription.has_external_offsets());
        let group_offset = committed.as_ref().and_then(|commit| u64::try_from(commit.offset).ok());
        let counts_from_ms =
            if subscription.flags.starts_with_delayed { due_ms } else { published_ms };
        SettledFacts {
            is_committed: is_group.then(|| group_offset.is_some_and(|next| self.offset < next)),
            precedes_start: subscription.start != Start::Earliest
                && counts_from_ms < subscription.created_at_ms,
            is_filtered,
            was_moved: ledger.was_reset(subscription.id),
            has_rejoined: subscription.coverage.generation(self.segment.id().segment) > 0,
            is_not_due: self.schedule.deliver_at_ms > now_ms,
            may_have_expired: is_over(published_ms, policy.and_then(|policy| policy.ttl_ms))
                || drops
                    && (is_over(due_ms, queue_ttl_ms) || is_over(due_ms, self.schedule.ttl_ms)),
            may_have_overflowed: drops && has_limit && queue.overflow() != Overflow::Reject
                || policy.is_some_and(|policy| policy.backlog_action == BacklogAction::EvictOldest),
        }
    }
}
