//! Sends changed settings to running dispatchers: through the subscription cache, which may lag, and at once from the call that
//! changes them. Settings are always read from the store, and never replace later ones.

use std::{collections::BTreeSet, time::Duration};

use geminga_proto::names::SubscriptionName;
use tokio::time::sleep;

use crate::{
    catalog::SubscriptionKey, context::SharedContext, errors::Refusal, ownership::Segment,
};

/// Pause between two rounds, so that many changes are handled together.
const PAUSE: Duration = Duration::from_millis(200);
/// Pause after a round in which a subscription could not be read.
const RETRY: Duration = Duration::from_secs(1);

/// Sends changed settings to dispatchers until it is dropped.
pub(crate) async fn keep(shared: SharedContext) {
    let mut changed = shared.metadata_cache.subscriptions_version();
    let mut due = BTreeSet::new();
    loop {
        changed.borrow_and_update();
        due.extend(shared.metadata_cache.take_changed());
        due = round(&shared, &due).await;
        if !due.is_empty() {
            sleep(RETRY).await;
            continue;
        }
        sleep(PAUSE).await;
        if changed.changed().await.is_err() {
            return;
        }
    }
}

/// Reads the settings of these subscriptions. Returns those that could not be read.
async fn round(
    shared: &SharedContext,
    due: &BTreeSet<SubscriptionKey>,
) -> BTreeSet<SubscriptionKey> {
    let mut left = BTreeSet::new();
    if due.is_empty() {
        return left;
    }
    for segment in shared.ownership.served() {
        for (name, known) in segment.dispatchers().running_settings() {
            let key = (segment.id().topic, name);
            let seen = shared.metadata_cache.subscription_revision(&key);
            if !due.contains(&key) || seen.is_none_or(|seen| seen <= known) {
                continue;
            }
            if let Err(refusal) = reread(shared, &segment, &key.1).await {
                tracing::debug!(%refusal, "failed to read subscription settings; will retry");
                left.insert(key);
            }
        }
    }
    left
}

/// Reads a subscription, and sends the settings to its dispatcher on this segment.
///
/// # Errors
/// An error of the metadata store.
pub(crate) async fn reread(
    shared: &SharedContext,
    segment: &Segment,
    name: &SubscriptionName,
) -> Result<(), Refusal> {
    if let Some(found) = shared.catalog.find_subscription(segment.id().topic, name).await? {
        segment.dispatchers().tell_settings(&found);
    }
    Ok(())
}
