//! A subscription that a Kafka group made goes when the group was away for long: else every console consumer would leave one for ever.
//! The store knows roughly when the group was last there, and the subscription goes late rather than early.

use std::{collections::BTreeMap, time::Duration};

use geminga_proto::ids::{SegmentId, SubscriptionId};
use tokio::time::{sleep, timeout};

use geminga_core::{catalog::Subscription, context::SharedContext, errors::Refusal, lifecycle};

/// What the store knows is so many parts of the time to expire behind, at most.
const NOTED_PARTS: u32 = 8;
/// Most time between two looks. A subscription must look expired at two of them, so that after an outage, or when the clock was set,
/// its members have time to come back.
const LOOK_EVERY_MAX: Duration = Duration::from_secs(600);
const ROWS_AT_ONCE: usize = 1_000;
/// A commit does not wait longer for a store that is away.
const NOTE_WAIT: Duration = Duration::from_secs(1);

pub(super) fn note_every_ms(shared: &SharedContext) -> u64 {
    (shared.config.kafka.expires / NOTED_PARTS).as_millis() as u64
}

/// Notes that the group uses the subscription, if the store does not know that well enough.
pub(super) async fn note_seen(shared: &SharedContext, subscription: &Subscription) {
    let now_ms = shared.catalog.now_ms();
    let is_due = match subscription.group_seen_at_ms {
        Some(at) => now_ms.abs_diff(at) >= note_every_ms(shared),
        None => !subscription.used_by_group,
    };
    if is_due && shared.standing.confirmed() {
        let noted = Box::pin(shared.catalog.note_group(subscription, Some(now_ms)));
        if let Ok(Err(refusal)) = timeout(NOTE_WAIT, noted).await {
            tracing::debug!(subscription = %subscription.name, %refusal, "its group's use is noted later");
        }
    }
}

/// Runs until it is dropped. Each broker looks after the topics for which Kafka clients would come to it.
pub(crate) async fn expire(shared: SharedContext) {
    let expires = shared.config.kafka.expires;
    let pause = (expires / NOTED_PARTS * 2).min(LOOK_EVERY_MAX);
    let idle_ms = expires.as_millis() as u64 + 2 * note_every_ms(&shared);
    let mut suspects = BTreeMap::<SubscriptionId, Option<u64>>::new();
    loop {
        sleep(pause).await;
        let (before, mut last) = (std::mem::take(&mut suspects), None);
        while shared.standing.confirmed() {
            let topics = shared.hub.listed_after(last.as_deref(), ROWS_AT_ONCE);
            let Some(end) = topics.last() else { break };
            last = Some(end.name.clone());
            for subscription in topics.into_iter().flat_map(|topic| topic.subscriptions) {
                let is_idle = subscription
                    .group_seen_at_ms
                    .is_some_and(|at| shared.catalog.now_ms().saturating_sub(at) > idle_ms);
                if !is_idle || !subscription.is_kafka_group() || !is_mine(&shared, &subscription) {
                    continue;
                }
                if before.get(&subscription.id) != Some(&subscription.group_seen_at_ms) {
                    suspects.insert(subscription.id, subscription.group_seen_at_ms);
                } else if let Err(refusal) = Box::pin(delete(&shared, &subscription)).await {
                    tracing::warn!(topic = %subscription.topic, subscription = %subscription.name, %refusal, "an idle group's subscription stays for now");
                }
            }
            tokio::task::yield_now().await;
        }
    }
}

fn is_mine(shared: &SharedContext, subscription: &Subscription) -> bool {
    let bundle =
        SegmentId { topic: subscription.topic, segment: 0 }.bundle(shared.catalog.bundles());
    shared.ownership.members().with(|view| {
        view.preferred_for_kafka(bundle).is_some_and(|(id, _)| *id == shared.config.id)
    })
}

async fn delete(shared: &SharedContext, subscription: &Subscription) -> Result<(), Refusal> {
    let Some(topic) = shared.catalog.topic_by_id(subscription.topic).await? else { return Ok(()) };
    if shared.catalog.mark_deleting_if_unchanged(subscription).await? {
        tracing::info!(topic = %topic.name, subscription = %subscription.name, "the subscription of an idle Kafka group has expired");
        shared.metrics.kafka.expired.inc();
        lifecycle::delete_subscription(shared, &topic, &subscription.name).await?;
    }
    Ok(())
}
