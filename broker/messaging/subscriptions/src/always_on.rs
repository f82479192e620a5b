//! Runs the dispatchers that have work although no client uses them: for dead letters that are not copied yet, and for filters,
//! expiry and length limits. `unloading` loads their segments when they have such work.

use std::{sync::Arc, time::Duration};

use geminga_base::{errors::Refusal, store_watch::pause_after_pass};
use geminga_catalog::{State, Subscription, queue_settings::is_always_on};
use geminga_core::context::BrokerContext;
use geminga_ownership::{Segment, dispatchers::DispatcherCommand};
use geminga_proto::names::SubscriptionName;
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep, sleep_until},
};

use crate::{Subscriptions, start};

/// Pause between two checks for dispatchers that should run, unless a segment is loaded.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// Applies a subscription's settings on a segment that has its cursor, and starts its dispatcher if it has work without clients.
///
/// # Errors
/// The reason why the dispatcher cannot start.
pub async fn follow(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    found: &Subscription,
) -> Result<(), Refusal> {
    segment.dispatchers().tell_settings(found);
    let Some(letters) = segment.ledger().dead_letters(found.id) else { return Ok(()) };
    if found.state == State::Deleting {
        return Ok(());
    }
    segment.name_subscription(found);
    if (letters.waiting || is_always_on(&found.queue)) && !segment.is_standby() {
        start::send(shared, segment, found, DispatcherCommand::Resume).await?;
    }
    Ok(())
}

/// Reads a subscription, and [`follow`]s it.
///
/// # Errors
/// An error of the metadata store.
pub async fn reread(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    name: &SubscriptionName,
) -> Result<(), Refusal> {
    match shared.core.catalog.find_subscription(segment.id().topic, name).await? {
        Some(found) => follow(shared, segment, &found).await,
        None => Ok(()),
    }
}

/// Whether the cache has a later revision of the subscription that the segment acts on even while no dispatcher runs.
pub fn has_changed(shared: &BrokerContext, segment: &Segment, name: &SubscriptionName) -> bool {
    let Some(cached) = shared.metadata_cache.subscription(segment.id().topic, name) else {
        return false;
    };
    segment.known_subscription(cached.id).is_some_and(|known| {
        known.revision < cached.revision
            && (known.is_always_on
                || known.is_reserved
                || is_always_on(&cached.queue)
                || cached.flags.is_temporary
                || cached.reads_uncommitted() != segment.ledger().reads_uncommitted(cached.id))
    })
}

/// Starts the dispatchers of the loaded segments, after each load and periodically. Runs until it is dropped.
pub(crate) async fn keep_running(shared: Arc<Subscriptions>) {
    let mut loads = shared.core.ownership.loads();
    let (mut since, mut all_due) = (None::<Instant>, Instant::now());
    loop {
        let begun = Instant::now();
        if begun >= all_due {
            (since, all_due) = (None, begun + LOOK_EVERY);
        }
        let served = shared.core.ownership.served_since(since.replace(begun));
        let pause = pause_after_pass(shared.core.ownership.segment_count());
        for segment in served {
            let topic = segment.id().topic;
            let is_watched = shared.core.metadata_cache.has_always_on(topic);
            for (id, known) in segment.known_subscriptions() {
                let has_letters = segment.ledger().dead_letters(id).is_some_and(|one| one.waiting);
                let must_start = (has_letters || known.is_always_on)
                    && !segment.dispatchers().runs(id)
                    && !segment.is_standby();
                // A change during the segment's load reached neither the load nor the segment.
                let name = &known.name;
                let is_behind = (is_watched || known.is_always_on || known.is_reserved)
                    && has_changed(&shared.core, &segment, name);
                if (must_start || is_behind)
                    && let Err(refusal) = reread(&shared, &segment, name).await
                {
                    tracing::warn!(%topic, subscription = %name, %refusal, "failed to start a dispatcher that has work without clients; will retry");
                }
            }
            consume_budget().await;
        }
        sleep(pause).await;
        tokio::select! {
            biased;
            changed = loads.changed() => if changed.is_err() { return },
            () = sleep_until(all_due) => {}
        }
    }
}
