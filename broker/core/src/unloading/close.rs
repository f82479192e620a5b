//! Unloads one segment if it only waits for a time, and leaves its summary in its place.

use std::time::Duration;

use geminga_proto::{
    ids::{SegmentId, SubscriptionId},
    storage::v1::SegmentSummary,
};
use geminga_runtime::boxed;
use tokio::time::{Instant, timeout};

use super::{policies_hash, visible};
use crate::{
    context::Context,
    errors::loading,
    ownership::{Segment, TIMER_LEAD_MS, Tenure, UnloadedSegment},
    subscription::has_later_settings,
};

/// A segment whose timer is nearer stays loaded.
const TIMER_MS_MIN: u64 = 3 * TIMER_LEAD_MS;
/// The longest wait for each step before the close.
const PREPARE_MAX: Duration = Duration::from_secs(2);
/// Until a restore is confirmed a segment lacks its real policy, so it is loaded again after this time.
const UNCONFIRMED_PAUSE: Duration = Duration::from_secs(3_600);

/// False if it has work, or was requested after `used_at`. Not cancel-safe.
#[boxed]
pub(super) async fn unload(context: &Context, id: SegmentId, used_at: Instant) -> bool {
    let ownership = &context.ownership;
    let Some((segment, _)) = ownership.unheld(id).filter(|it| it.1 == used_at) else {
        return false;
    };
    // The first summary also has the log look for the delays that the second needs.
    if summary_if_idle(context, &segment).is_none() || !prepare(context, &segment).await {
        return false;
    }
    let tenure = ownership.tenure(id.bundle(context.catalog.bundles()));
    let (Some(tenure), Some(summary)) = (tenure, summary_if_idle(context, &segment)) else {
        return false;
    };
    ownership
        .unload_idle(&segment, used_at, close(context, &segment, summary, tenure, used_at))
        .await
}

async fn prepare(context: &Context, segment: &Segment) -> bool {
    let ledger = segment.ledger();
    if !context.lease_status.confirmed()
        || timeout(PREPARE_MAX, ledger.prepare_unload()).await != Ok(true)
    {
        return false;
    }
    // Backups copy the cursors of loaded segments only. An outage of cold storage must not keep the memory full.
    if context.config.backups.is_some() && ledger.tier_status().bytes_objects > 0 {
        let copy = async {
            context.ownership.managed().check_tier().await?;
            ledger.copy_cursors().await
        };
        if !matches!(timeout(PREPARE_MAX, copy).await, Ok(Ok(_))) {
            context.metrics.backup_failures.inc();
            tracing::warn!(topic = %segment.topic(), "failed to copy cursors to cold storage");
        }
    }
    true
}

/// The summary without its time for maintenance; none if the segment has work soon, or lacks its latest settings.
fn summary_if_idle(context: &Context, segment: &Segment) -> Option<SegmentSummary> {
    let (ledger, dispatchers) = (segment.ledger(), segment.dispatchers());
    let (cache, topic) = (&context.metadata_cache, visible(segment.id().topic));
    // These two are read first, so a later change outdates the summary.
    let settings_revision = cache.settings_revision(topic)?.0;
    let policies_hash = policies_hash(context, segment.topic().namespace())?;
    let levels = context.services.policies.hint(segment.topic(), cache.revision(topic));
    if levels.into_iter().flatten().max() > segment.policy_version().revision
        || !ledger.unresolved_transactions().is_empty()
        || !segment.unused_temporary().is_empty()
    {
        return None;
    }
    let (log, now_ms) = (segment.log_summary(), context.catalog.now_ms());
    let resting = dispatchers.resting(log.next_offset)?;
    let mut timers: Vec<u64> = resting.values().filter_map(|rest| rest.until_ms).collect();
    let mut cursors = segment.backlogs();
    cursors.shrink_to_fit();
    for cursor in &mut cursors {
        let id = SubscriptionId(cursor.subscription);
        let (known, rest) = (segment.known_subscription(id)?, resting.get(&id));
        if (known.is_always_on && rest.is_none())
            || ledger.dead_letters(id)?.waiting
            || has_later_settings(context, segment, &known.name)
        {
            return None;
        }
        let (next, settled) = ledger.settled(id)?;
        (cursor.mark_delete_next, cursor.holes) =
            (next.0, u32::try_from(settled.runs()).unwrap_or(u32::MAX));
        cursor.waiting_messages = rest.map(|rest| rest.waiting_messages);
        if let Some(rest) = rest.filter(|rest| rest.expires_ms > 0) {
            let idle_ms = *cursor.idle_ms.insert(dispatchers.idle_for(id).as_millis() as u64);
            // The owner of segment 0 deletes it.
            if segment.id().segment == 0 {
                timers.push(now_ms.saturating_add(rest.expires_ms.saturating_sub(idle_ms)));
            }
        }
    }
    let timer_ms = timers.into_iter().min();
    let undelivered_from =
        if segment.has_had_consumers() { log.next_offset } else { segment.undelivered_from() };
    let summary = SegmentSummary {
        cursors,
        timer_ms,
        settings_revision,
        policies_hash,
        undelivered_from,
        ..log
    };
    timer_ms.is_none_or(|at_ms| at_ms >= now_ms + TIMER_MS_MIN).then_some(summary)
}

async fn close(
    context: &Context,
    segment: &Segment,
    summary: SegmentSummary,
    tenure: Tenure,
    used_at: Instant,
) {
    let (id, ledger, since) = (segment.id(), segment.ledger(), Instant::now());
    let after = |time: Duration| {
        context.catalog.now_ms() + time.max(context.config.unasked_interval).as_millis() as u64
    };
    let remember = |summary: Option<SegmentSummary>| {
        let (topic, used_at) = (segment.topic().clone(), Some(used_at));
        context
            .ownership
            .unloaded()
            .insert(id, UnloadedSegment { topic, summary, tenure, since, used_at });
    };
    // This one is reported meanwhile, and stays if the close takes too long.
    remember(Some(SegmentSummary {
        maintenance_ms: Some(after(Duration::ZERO)),
        ..summary.clone()
    }));
    let has_leases = |id| ledger.redelivery(id).is_some_and(|view| !view.leases.is_empty());
    if ledger.subscriptions().into_iter().any(has_leases) {
        segment.dispatchers().stop().await;
    }
    segment.end(loading(id));
    let closed = ledger.unload().await.filter(|_| ledger.next_offset().0 == summary.next_offset);
    let Some(closed) = closed else { return remember(None) };
    let unconfirmed = segment.policy_version().keeps_all.then_some(UNCONFIRMED_PAUSE);
    let maintenance_ms = closed.maintenance_in.into_iter().chain(unconfirmed).min().map(after);
    let summary = SegmentSummary { maintenance_ms, ..summary };
    remember(Some(summary.clone()));
    tracing::debug!(topic = %id.topic, segment = id.segment, timer_ms = summary.timer_ms, maintenance_ms, "segment unloaded");
    if let Err(error) = ledger.store_summary(closed, summary).await {
        tracing::debug!(%error, "failed to store a segment's summary; its next owner will load it");
    }
}
