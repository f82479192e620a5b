//! Deletes the topic that a deleted queue has left behind, once it has no subscription, no message and no client.
//!
//! A segment that a client uses is loaded, and stays so for `broker.unload_ms`. Loads wait for the decision, so a use either prevents the
//! deletion, or finds the topic gone.

use geminga_metadata::{Compare, keys};
use geminga_proto::ids::{SegmentId, TopicId};
use geminga_runtime::boxed;
use tokio::task::coop::consume_budget;

use crate::{context::SharedContext, errors::Refusal, lifecycle, restore};

/// Checks these topics, which were created for queues and are placed on this broker.
pub(super) async fn delete_among(shared: &SharedContext, topics: &[TopicId]) {
    let cache = &shared.metadata_cache;
    for &topic in topics {
        consume_budget().await;
        let id = SegmentId { topic, segment: 0 };
        if cache.subscriptions_of(topic) == Some(0)
            && !cache.has_any_half_log(topic)
            && shared.ownership.loaded(id).is_none()
            && let Err(refusal) = delete_if_abandoned(shared, id).await
        {
            tracing::debug!(%topic, %refusal, "failed to check the topic of a deleted queue; will retry");
        }
    }
}

#[boxed]
async fn delete_if_abandoned(shared: &SharedContext, id: SegmentId) -> Result<(), Refusal> {
    let (catalog, ownership) = (&shared.catalog, &shared.ownership);
    if !restore::is_confirmed(catalog).await {
        return Ok(());
    }
    let Some(topic) = catalog.topic_by_id(id.topic).await? else { return Ok(()) };
    let mark = async {
        // Every load changes the list, so the mark cannot commit after one, on any broker.
        let key = keys::segment_list(id);
        let not_loaded = match catalog.store().get(&key).await?.1 {
            Some(list) => Compare::ModRevision(key, list.mod_revision),
            None => Compare::Absent(key),
        };
        let is_empty = ownership.managed().keep_messages(&[id]).await? == [false];
        Ok(is_empty && catalog.mark_unsubscribed_topic_deleting(&topic, not_loaded).await?)
    };
    if topic.deleting || (topic.segments.len() == 1 && ownership.end_unloaded(id, mark).await?) {
        tracing::info!(topic = %topic.name, "deleting the empty, unused topic of a deleted queue");
        lifecycle::finish_delete(shared, &topic).await?;
    }
    Ok(())
}
