//! Runs the dispatchers that have work although no client uses them: for dead letters that are not copied yet, and for filters,
//! expiry and length limits. The segments of the latter are loaded as soon as they are placed on this broker.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use geminga_proto::{ids::SegmentId, names::SubscriptionName};
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep, sleep_until},
};

use super::start;
use crate::{
    catalog::{State, Subscription, queue_settings::is_always_on},
    context::{Context, SharedContext},
    dispatchers::Command,
    errors::Refusal,
    ownership::Segment,
    store_watch::pause_after_pass,
};

/// Pause between two checks for dispatchers that should run, unless a segment is loaded.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// Pause between two checks for segments to load, for each [`TOPICS_PER_PAUSE`] topics.
const LOAD_PAUSE: Duration = Duration::from_millis(500);
const TOPICS_PER_PAUSE: usize = 10_000;
/// Segments that are loaded at a time. Those that clients wait for must not queue behind many.
const LOADS_AT_ONCE: usize = 4;

/// Applies a subscription's settings on a segment that has its cursor, and starts its dispatcher if it has work without clients.
///
/// # Errors
/// The reason why the dispatcher cannot start.
pub(crate) async fn follow(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    found: &Subscription,
) -> Result<(), Refusal> {
    segment.dispatchers().tell_settings(found);
    let Some(letters) = segment.ledger().dead_letters(found.id) else { return Ok(()) };
    if found.state == State::Deleting {
        return Ok(());
    }
    segment.name_subscription(found);
    if letters.waiting || is_always_on(&found.queue) {
        start::send(shared, segment, found, Command::Resume).await?;
    }
    Ok(())
}

/// Reads a subscription, and [`follow`]s it.
///
/// # Errors
/// An error of the metadata store.
pub(crate) async fn reread(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    name: &SubscriptionName,
) -> Result<(), Refusal> {
    match shared.catalog.find_subscription(segment.id().topic, name).await? {
        Some(found) => follow(shared, segment, &found).await,
        None => Ok(()),
    }
}

/// Whether the cache has a later revision of the subscription that the segment acts on even while no dispatcher runs.
pub(super) fn has_changed(shared: &Context, segment: &Segment, name: &SubscriptionName) -> bool {
    let Some(cached) = shared.metadata_cache.subscription(segment.id().topic, name) else {
        return false;
    };
    segment.known_subscription(cached.id).is_some_and(|known| {
        known.revision < cached.revision
            && (known.is_always_on || is_always_on(&cached.queue) || cached.flags.is_temporary)
    })
}

/// Starts the dispatchers of the loaded segments, after each load and periodically. Runs until it is dropped.
pub(crate) async fn keep_running(shared: SharedContext) {
    let mut loads = shared.ownership.loads();
    let (mut since, mut all_due) = (None::<Instant>, Instant::now());
    loop {
        let begun = Instant::now();
        if begun >= all_due {
            (since, all_due) = (None, begun + LOOK_EVERY);
        }
        let served = shared.ownership.served_since(since.replace(begun));
        let pause = pause_after_pass(shared.ownership.segment_count());
        for segment in served {
            let topic = segment.id().topic;
            let is_watched = shared.metadata_cache.has_always_on(topic);
            for (id, known) in segment.known_subscriptions() {
                let has_letters = segment.ledger().dead_letters(id).is_some_and(|one| one.waiting);
                let must_start =
                    (has_letters || known.is_always_on) && !segment.dispatchers().runs(id);
                // A change during the segment's load reached neither the load nor the segment.
                let name = &known.name;
                let is_behind =
                    (is_watched || known.is_always_on) && has_changed(&shared, &segment, name);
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

/// Loads this broker's segments of topics with such subscriptions. Runs until it is dropped.
pub(crate) async fn keep_loaded(shared: SharedContext) {
    let mut changed = shared.metadata_cache.subscriptions_version();
    loop {
        changed.borrow_and_update();
        let topics = shared.metadata_cache.always_on_topics();
        let mut missing = Vec::new();
        for topic in &topics {
            let ids = shared.metadata_cache.with_topic(*topic, |topic| {
                topic.segment_ids().filter(|_| !topic.deleting).collect::<Vec<_>>()
            });
            missing.extend(ids.into_iter().flatten().filter(|id| is_missing(&shared, *id)));
            consume_budget().await;
        }
        let loads: Vec<_> = missing.into_iter().map(|id| load(&shared, id)).collect();
        stream::iter(loads).buffer_unordered(LOADS_AT_ONCE).count().await;
        sleep(LOAD_PAUSE * (1 + topics.len() / TOPICS_PER_PAUSE) as u32).await;
        if topics.is_empty() && changed.changed().await.is_err() {
            return;
        }
    }
}

/// Whether this broker holds the segment's claim or should take it, and has not loaded it.
fn is_missing(shared: &Context, id: SegmentId) -> bool {
    let ownership = &shared.ownership;
    ownership.loaded(id).is_none()
        && shared.lease_status.confirmed()
        && *ownership.ready().borrow()
        && ownership.claimed_elsewhere(id).is_none()
        && (ownership.is_placed_here(id) || ownership.is_claimed_here(id))
}

/// A failed load logs its own error, and the next round tries again.
async fn load(shared: &SharedContext, id: SegmentId) {
    if is_missing(shared, id) {
        drop(Box::pin(shared.ownership.segment(id)).await);
    }
}
