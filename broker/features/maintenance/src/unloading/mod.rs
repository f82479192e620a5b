//! Loaded segments are a cache (O11). Each segment of this broker is either loaded, or has a summary: its statistics, and the time until
//! which it needs no work. A segment that has neither is loaded.
//!
//! ```text
//! evict   unloads idle segments: after `broker.unload_ms`, or when their memory is full; `order` chooses them (pure)
//! close   closes one, and stores its summary
//! scan    reads the summaries of the segments that come to this broker, and finds those whose settings have changed
//! wake    loads segments when their time has come
//! ```

mod close;
mod evict;
mod order;
mod scan;
mod wake;

use std::sync::Arc;

use geminga_core::context::BrokerContext;
use geminga_ownership::{LoadReason, TIMER_LEAD_MS, UnloadedSegment};
use geminga_proto::{
    ids::SegmentId,
    key_hash::key_hash,
    names::NamespaceName,
    policies::{FIELDS, Kind},
    storage::v1::segment_summary::Cursor,
};
use geminga_runtime::tasks::Tasks;

use crate::Maintenance;

/// Starts all; they end with `tasks`.
pub(crate) fn start(shared: &Arc<Maintenance>, tasks: &Tasks) {
    if !shared.core.config.unload_after.is_zero() {
        tasks.spawn("segment eviction", evict::run(shared.clone()));
    }
    tasks.spawn("backlog memory", evict::charge_backlogs(shared.core.clone()));
    for topics in [scan::Topics::WithTimers, scan::Topics::Others] {
        tasks.spawn("segment scan", scan::run(shared.core.clone(), topics));
    }
    tasks.spawn("due segments", wake::run(shared.core.clone()));
}

/// A cursor of an unloaded segment as it is now, unless a load would change it.
pub fn current_cursor(
    context: &BrokerContext,
    id: SegmentId,
    is_it: impl Fn(&Cursor) -> bool,
) -> Option<Cursor> {
    let segment = context.ownership.surely_unloaded(id)?;
    let summary = segment.summary.as_ref()?;
    let is_current = summary.timer_ms.is_none_or(|at_ms| now_ms(context) < at_ms)
        && context.metadata_cache.settings_revision(id.topic.visible())?.0
            <= summary.settings_revision;
    let cursor = summary.cursors.iter().find(|cursor| is_current && is_it(cursor))?.clone();
    let idle_ms = cursor
        .idle_ms
        .map(|ms| ms + context.ownership.unloaded().unused_for(&segment).as_millis() as u64);
    Some(Cursor { idle_ms, ..cursor })
}

/// The times of summaries are on the clock that stamps messages.
fn now_ms(context: &BrokerContext) -> u64 {
    context.ownership.managed().time().now_ms()
}

/// A timer may be a delay, which goes by the wall clock. So while that is ahead of the clock that stamps messages, a timer from
/// before the jump, or from another broker, is due when either clock shows its time. The load then finds the right time.
fn schedule_by_wall_clock(context: &BrokerContext, id: SegmentId, segment: &UnloadedSegment) {
    let Some(timer_ms) = segment.summary.as_ref().and_then(|it| it.timer_ms) else { return };
    let at_ms = context.ownership.managed().time().reading().no_later_than_wall(timer_ms);
    if at_ms < timer_ms {
        let unloaded = context.ownership.unloaded();
        unloaded.schedule(id, LoadReason::Timer, at_ms.saturating_sub(TIMER_LEAD_MS));
    }
}

/// A hash of the policies that a namespace's topics inherit, without the rates and counts, which give an idle segment no work.
fn policies_hash(context: &BrokerContext, namespace: &NamespaceName) -> Option<u32> {
    let set = context.policies.cached(Some(namespace))?.policies;
    let fields = FIELDS.iter().filter(|it| it.kind == Kind::Data);
    let values = fields.filter_map(|field| Some(format!("{}={};", field.name, (field.get)(&set)?)));
    Some(key_hash(values.collect::<String>().as_bytes()))
}
