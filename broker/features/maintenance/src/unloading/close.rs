//! Unloads one segment if it only waits for a time, and leaves its summary in its place.

use std::time::Duration;

use geminga_base::errors::loading;
use geminga_core::context::BrokerContext;
use geminga_ownership::{Segment, TIMER_LEAD_MS, UnloadedSegment};
use geminga_proto::{
    ids::{SegmentId, SubscriptionId},
    storage::v1::SegmentSummary,
};
use geminga_runtime::boxed;
use geminga_subscriptions::{durable::forget_consumers, has_later_settings};
use tokio::time::{Instant, timeout};

use super::{now_ms, policies_hash, schedule_by_wall_clock};

/// A segment whose timer is nearer stays loaded.
const TIMER_MS_MIN: u64 = 3 * TIMER_LEAD_MS;
/// The idle time of a subscription is stored this often before it expires, since another owner continues from the stored one.
const IDLE_TIME_STEPS: u64 = 4;
/// The longest wait for each step before the close.
const PREPARE_MAX: Duration = Duration::from_secs(2);
/// Until a restore is confirmed a segment lacks its real policy, so it is loaded again after this time.
const UNCONFIRMED_PAUSE: Duration = Duration::from_secs(3_600);

/// False if it has work, or was requested after `used_at`. Not cancel-safe.
#[boxed]
pub(super) async fn unload(context: &BrokerContext, id: SegmentId, used_at: Instant) -> bool {
    let ownership = &context.ownership;
    let Some((segment, _)) = ownership.unheld(id).filter(|it| it.1 == used_at) else {
        return false;
    };
    // The first summary also has the log look for the delays that the second needs.
    if !context.lease_status.confirmed()
        || summary_if_idle(context, &segment).is_none()
        || timeout(PREPARE_MAX, segment.ledger().do_due_work()).await != Ok(true)
    {
        return false;
    }
    let copy_again_in = copy_cursors(context, &segment).await.err();
    let clock_changes = segment.ledger().time().changes();
    let tenure = ownership.tenure(id.bundle(context.catalog.bundles()));
    let (Some(tenure), Some(mut summary)) = (tenure, summary_if_idle(context, &segment)) else {
        return false;
    };
    maintain_within(context, &mut summary, copy_again_in);
    let unloaded = UnloadedSegment {
        used_at: Some(used_at),
        unordered: Some(segment.unordered_clients().clone()),
        ..UnloadedSegment::new(segment.topic().clone(), None, tenure)
    };
    let closed = close(context, &segment, summary, unloaded, clock_changes);
    ownership.unload_idle(&segment, used_at, closed).await
}

/// Backups copy the cursors of loaded segments only.
///
/// # Errors
/// The time until the next attempt. An outage of cold storage must not keep the memory full.
async fn copy_cursors(context: &BrokerContext, segment: &Segment) -> Result<(), Duration> {
    let (ledger, backups) = (segment.ledger(), context.config.backups.as_ref());
    let Some(backups) = backups.filter(|_| ledger.tier_status().bytes_objects > 0) else {
        return Ok(());
    };
    let copy = async {
        context.ownership.managed().check_tier().await?;
        ledger.copy_cursors().await
    };
    if matches!(timeout(PREPARE_MAX, copy).await, Ok(Ok(_))) {
        return Ok(());
    }
    context.metrics.backup_failures.inc();
    tracing::warn!(topic = %segment.topic(), "failed to copy cursors to cold storage");
    Err(backups.interval)
}

/// Has the segment loaded again after this time at the latest, or after `unasked_interval` if that is longer.
fn maintain_within(context: &BrokerContext, summary: &mut SegmentSummary, time: Option<Duration>) {
    let time_ms = time.map(|time| time.max(context.config.unasked_interval).as_millis() as u64);
    let at_ms = time_ms.map(|ms| now_ms(context).saturating_add(ms));
    summary.maintenance_ms = summary.maintenance_ms.into_iter().chain(at_ms).min();
}

/// The summary without the work of its policy; none if the segment has work soon, or lacks its latest settings.
fn summary_if_idle(context: &BrokerContext, segment: &Segment) -> Option<SegmentSummary> {
    let (ledger, dispatchers) = (segment.ledger(), segment.dispatchers());
    let (cache, topic) = (&context.metadata_cache, segment.id().topic.visible());
    // These two are read first, so a later change outdates the summary.
    let settings_revision = cache.settings_revision(topic)?.0;
    let policies_hash = policies_hash(context, segment.topic().namespace())?;
    let levels = context.policies.hint(segment.topic(), cache.revision(topic));
    if levels.into_iter().flatten().max() > segment.policy_version().revision
        || !ledger.unresolved_transactions().is_empty()
        || !segment.unused_temporary().is_empty()
    {
        return None;
    }
    let (log, now_ms) = (segment.log_summary(), now_ms(context));
    let resting = dispatchers.resting(log.next_offset)?;
    if resting.values().any(|rest| rest.clock_changes != ledger.time().changes()) {
        return None;
    }
    let mut timers: Vec<u64> = resting.values().filter_map(|rest| rest.until_ms).collect();
    let mut cursors = segment.backlogs();
    for cursor in &mut cursors {
        let id = SubscriptionId(cursor.subscription);
        let (known, rest) = (segment.known_subscription(id)?, resting.get(&id));
        let has_work = (known.is_always_on && rest.is_none()) || ledger.dead_letters(id)?.waiting;
        if (has_work && !segment.is_standby()) || has_later_settings(context, segment, &known.name)
        {
            return None;
        }
        let (next, settled) = ledger.settled(id)?;
        (cursor.mark_delete_next, cursor.holes) =
            (next.0, u32::try_from(settled.runs()).unwrap_or(u32::MAX));
        cursor.delivered = segment.delivered(id);
        cursor.waiting_messages = rest.map(|rest| rest.waiting_messages);
        cursor.bytes = rest.and_then(|rest| rest.waiting_bytes).unwrap_or(cursor.bytes);
        if let Some(rest) = rest.filter(|rest| rest.expires_ms > 0) {
            let idle_ms = *cursor.idle_ms.insert(dispatchers.idle_for(id).as_millis() as u64);
            // The owner of segment 0 deletes it.
            if segment.id().segment == 0 {
                timers.push(now_ms.saturating_add(rest.expires_ms.saturating_sub(idle_ms)));
            }
        }
    }
    let timer_ms = timers.into_iter().min();
    let mut summary = SegmentSummary {
        cursors,
        timer_ms,
        settings_revision,
        policies_hash,
        undelivered_from: segment.never_delivered_from(),
        ..log
    };
    let expires_ms = resting.values().map(|rest| rest.expires_ms).filter(|ms| *ms > 0).min();
    maintain_within(
        context,
        &mut summary,
        expires_ms.map(|ms| Duration::from_millis(ms / IDLE_TIME_STEPS)),
    );
    maintain_within(
        context,
        &mut summary,
        segment.policy_version().keeps_all.then_some(UNCONFIRMED_PAUSE),
    );
    timer_ms.is_none_or(|at_ms| at_ms >= now_ms + TIMER_MS_MIN).then_some(summary)
}

/// `clock_changes` is from before the summary was made.
async fn close(
    context: &BrokerContext,
    segment: &Segment,
    mut summary: SegmentSummary,
    unloaded: UnloadedSegment,
    clock_changes: u64,
) {
    let (id, ledger) = (segment.id(), segment.ledger());
    let remember = |summary: Option<SegmentSummary>| {
        let known = UnloadedSegment { summary, ..unloaded.clone() };
        context.ownership.unloaded().insert(id, known.clone());
        if ledger.time().changes() != clock_changes {
            schedule_by_wall_clock(context, id, &known);
        }
    };
    // This one is reported meanwhile, and stays if the close takes too long.
    let mut provisional = summary.clone();
    maintain_within(context, &mut provisional, Some(Duration::ZERO));
    remember(Some(provisional));
    segment.end(loading(id));
    for cursor in summary.cursors.iter().filter(|cursor| cursor.waiting_messages.is_some()) {
        forget_consumers(ledger, SubscriptionId(cursor.subscription), None).await;
    }
    let closed = ledger.unload().await.filter(|_| ledger.next_offset().0 == summary.next_offset);
    let Some(closed) = closed else { return remember(None) };
    maintain_within(context, &mut summary, closed.maintenance_in);
    remember(Some(summary.clone()));
    let SegmentSummary { timer_ms, maintenance_ms, .. } = summary;
    tracing::debug!(topic = %id.topic, segment = id.segment, timer_ms, maintenance_ms, "segment unloaded");
    if let Err(error) = ledger.store_summary(closed, summary).await {
        tracing::debug!(%error, "failed to store a segment's summary; its next owner will load it");
    }
}
