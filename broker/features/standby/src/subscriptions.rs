//! No entry is copied before its segment's subscriptions (SB4). Otherwise a consumer would create a missing one again after a forced
//! promotion, at the latest message.

use std::collections::BTreeSet;

use geminga_base::errors::Refusal;
use geminga_catalog::{State, Subscription};
use geminga_core::context::BrokerContext;
use geminga_ownership::Segment;
use geminga_proto::ids::SegmentId;
use geminga_runtime::boxed;

/// The ids of those with a cursor here, if a copy of the catalog would bring them. The cache may lack the newest, so it only confirms.
#[boxed]
pub(super) async fn of(context: &BrokerContext, segment: &Segment) -> Result<Vec<u64>, Refusal> {
    let (SegmentId { topic, segment: number }, mut ids) = (segment.id(), Vec::new());
    // The subscription of a hidden topic has no key.
    if topic != topic.visible() {
        return Ok(ids);
    }
    for (id, name) in segment.subscriptions() {
        let is_live = |found: Subscription| found.is_still(id) && found.coverage.covers(number);
        if segment.ledger().mark_delete_next(id).is_some()
            && (context.metadata_cache.subscription(topic, &name).is_some_and(is_live)
                || context.catalog.find_subscription(topic, &name).await?.is_some_and(is_live))
        {
            ids.push(id.0);
        }
    }
    Ok(ids)
}

/// Those of these that the cache does not show on the segment, ascending.
pub(crate) fn missing(context: &BrokerContext, id: SegmentId, wanted: &[u64]) -> Vec<u64> {
    if wanted.is_empty() {
        return Vec::new();
    }
    let cache = &context.metadata_cache;
    let mut missing: BTreeSet<u64> = wanted.iter().copied().collect();
    for name in cache.subscription_names(id.topic) {
        if let Some(found) = cache.subscription(id.topic, &name)
            && found.state == State::Ready
            && found.coverage.covers(id.segment)
        {
            missing.remove(&found.id.0);
        }
    }
    missing.into_iter().collect()
}
