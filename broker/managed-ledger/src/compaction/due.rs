//! Decides when a compaction is due, and where retention by size ends on a compacted segment. Pure.

use geminga_proto::ids::Offset;

use crate::{
    backlog,
    list::{Counts, List},
    moment::Moment,
    policy::TierPolicy,
};

/// Messages after the horizon that are old enough to be compacted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dirty {
    pub(crate) bytes: u64,
    /// The publish time of the first one.
    pub(crate) oldest_ms: u64,
}

/// Whether the policy wants these messages compacted now. More bytes or an earlier time never turn a yes into a no, so bounds can be
/// tried before anything is read.
pub(crate) fn is_due(policy: &TierPolicy, list: &List, dirty: Dirty, now: Moment) -> bool {
    let Some(after_bytes) = policy.compact_after_bytes else { return false };
    let rules = &policy.compaction;
    let has_waited = |ms: u64| now.has_passed(dirty.oldest_ms, ms);
    if rules.lag_min_ms > 0 && !has_waited(rules.lag_min_ms) {
        return false;
    }
    let all_bytes = dirty.bytes + list.view_counts().1;
    let is_worth_it = dirty.bytes >= backlog::share(all_bytes, rules.dirty_ppm.into(), 1_000_000);
    let is_enough = dirty.bytes >= after_bytes || rules.roll_ms.is_some_and(has_waited);
    (is_enough && is_worth_it) || rules.lag_max_ms.is_some_and(has_waited)
}

/// Whether a round is due only to free the data below `start`. The last round dropped the data below `dropped_below`.
///
/// A round rewrites the whole view, so expiry waits for half of the view's offsets; a deletion does not wait.
pub(crate) fn is_purge_due(
    policy: &TierPolicy,
    list: &List,
    start: Offset,
    dropped_below: Offset,
) -> bool {
    list.compacted.first().is_some_and(|first| {
        let first = first.base_offset.max(dropped_below);
        let left = list.compacted_to.0.saturating_sub(start.0);
        start > first && (start.0 - first.0 >= left || policy.deleted_below > first)
    })
}

/// The highest start of a ledger from which the view and the dirty messages still total `bytes`; 0 if nothing can be deleted. The
/// log below the horizon is ignored, because a size limit applies to the segment after compaction.
pub(crate) fn start_by_size(list: &List, open: &Counts, bytes: u64) -> Offset {
    let horizon = list.compacted_to;
    let mut kept = 0;
    for row in list.data.iter().rev().take_while(|row| row.base_offset > horizon) {
        kept += if row.is_open() { open.bytes } else { row.counts.bytes };
        if kept >= bytes {
            return row.base_offset;
        }
    }
    let (mut kept, mut start) = (backlog::estimate(list, open, horizon).bytes, horizon);
    for row in list.compacted.iter().rev() {
        if kept >= bytes {
            return start;
        }
        (kept, start) = (kept + row.counts.bytes, row.base_offset);
    }
    if list.compacted.is_empty() && kept >= bytes { horizon } else { Offset(0) }
}
