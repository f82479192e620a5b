//! Resumes the creations and deletions of subscriptions that nobody has finished.

use geminga_base::errors::Refusal;
use geminga_catalog::{NewSubscriptionOptions, State};
use geminga_proto::{
    ids::{SegmentId, TopicId},
    names::SubscriptionName,
};
use geminga_runtime::boxed;
use tokio::time::timeout;

use super::{create_subscription, delete_subscription, finish_delete};
use crate::context::SharedContext;

/// The owner of segment 0 finishes creations and deletions that have been incomplete for too long, because the broker that began
/// them crashed or gave up (C6).
#[boxed]
pub(crate) async fn drive_stalled_subscriptions(context: SharedContext) {
    let stall = context.config.limits.subscription_stall;
    loop {
        tokio::time::sleep(stall / 4).await;
        for (topic, name) in context.metadata_cache.stalled(stall) {
            if !context.ownership.is_ours(SegmentId { topic, segment: 0 }) {
                continue;
            }
            let driven = timeout(
                context.config.limits.unary_deadline,
                drive_subscription(&context, topic, &name),
            );
            match driven.await {
                Ok(Ok(())) => {}
                Ok(Err(refusal)) => {
                    tracing::warn!(%topic, subscription = %name, %refusal, "failed to finish creating or deleting a subscription");
                }
                Err(_) => {
                    tracing::warn!(%topic, subscription = %name, "a subscription's creation or deletion is still unfinished");
                }
            }
        }
    }
}

async fn drive_subscription(
    context: &SharedContext,
    topic: TopicId,
    name: &SubscriptionName,
) -> Result<(), Refusal> {
    let catalog = &context.catalog;
    let Some(topic) = catalog.topic_by_id(topic).await? else { return Ok(()) };
    if catalog.pairings().is_standby(topic.name.namespace()) {
        return Ok(());
    }
    if topic.deleting {
        // It is deleted with its topic.
        return if topic.is_of_queue { finish_delete(context, &topic).await } else { Ok(()) };
    }
    let Some(found) = catalog.find_subscription(topic.id, name).await? else { return Ok(()) };
    tracing::info!(topic = %topic.name, subscription = %name, state = ?found.state, "resumed a subscription's interrupted creation or deletion");
    match found.state {
        // Only the group's coordinator knows the start position. The next heartbeat of a group member creates the subscription
        // again.
        State::Creating if found.awaits_share_start() => {
            if catalog.mark_deleting_if_unchanged(&found).await? {
                delete_subscription(context, &topic, name).await?;
            }
            Ok(())
        }
        State::Creating => create_subscription(
            context,
            &topic,
            name,
            NewSubscriptionOptions::new(found.start, true),
            None,
            &[],
        )
        .await
        .map(drop),
        State::Deleting => delete_subscription(context, &topic, name).await,
        State::Ready | State::Unspecified => Ok(()),
    }
}
