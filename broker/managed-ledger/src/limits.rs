//! Applies a segment's policy to messages that are too old or too many. Pure: backlog, policy and time in, a decision out.

use geminga_proto::ids::{Offset, SegmentId};

use crate::{
    backlog::{Backlog, share},
    list::{Counts, List},
    moment::Moment,
    policy::{BacklogAction, TierPolicy},
};

/// The log start moves in steps of the expiry age divided by this, and of 5 minutes at most.
const STEP_PARTS: u64 = 1_024;
const STEP_MS_MAX: u64 = 300_000;

/// The rule for when messages disappear for readers too, before their ledger is trimmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StartRule {
    /// Older messages are gone.
    pub(crate) age_ms: Option<u64>,
    /// Batches before the last this many bytes are gone.
    pub(crate) bytes: Option<u64>,
}

/// A message is gone once it is past the retention and also counts as settled for everybody. A compacted
/// view keeps its keys whatever the log loses, unless the policy says otherwise.
pub(crate) fn start_rule(policy: &TierPolicy, has_view: bool) -> StartRule {
    let with_view = policy.compaction.expires;
    if !with_view && (has_view || policy.compact_after_bytes.is_some()) {
        return StartRule::default();
    }
    let evicts = policy.backlog_action == BacklogAction::EvictOldest;
    let both = |kept: Option<u64>, settled: Option<u64>, expires_groups: bool| {
        let settled = if expires_groups { kept } else { settled };
        Some(kept?.max(settled.or(with_view.then_some(0))?))
    };
    StartRule {
        age_ms: both(policy.retention_ms, policy.ttl_ms, policy.age_expires_groups),
        bytes: both(
            policy.retention_bytes,
            policy.backlog_quota_bytes.filter(|_| evicts),
            policy.size_expires_groups,
        ),
    }
}

/// The cutoff, rounded down to a step. Each move of the log start is a write to the metadata store, so segments move it rarely and
/// at different times.
pub(crate) fn in_steps(cutoff_ms: u64, age_ms: u64, segment: SegmentId) -> u64 {
    let step = (age_ms / STEP_PARTS).clamp(1, STEP_MS_MAX);
    let number = segment.topic.0.wrapping_mul(1_009).wrapping_add(segment.segment.into());
    let phase = number.wrapping_mul(0x9e37_79b9) % step;
    cutoff_ms.saturating_sub((cutoff_ms % step + phase) % step)
}

/// Whether a backlog exceeds a bound.
pub(crate) fn is_over(policy: &TierPolicy, backlog: &Backlog, now: Moment) -> bool {
    let age = policy.backlog_quota_ms.zip(backlog.oldest_publish_ms);
    policy.backlog_quota_bytes.is_some_and(|most| backlog.bytes > most)
        || age.is_some_and(|(most, since)| now.has_passed(since, most.saturating_add(1)))
}

/// Messages published before this time count as settled, because of the time to live or, if the oldest are evicted, the backlog's
/// maximum age. None if no message does.
pub(crate) fn expires_before(policy: &TierPolicy, now: Moment) -> Option<u64> {
    let evicted =
        policy.backlog_quota_ms.filter(|_| policy.backlog_action == BacklogAction::EvictOldest);
    let most = [policy.ttl_ms, evicted].into_iter().flatten().min()?;
    now.before(most)
}

/// Whether the message at `slowest`, or one after it, may have been published before `cutoff_ms`, as far as the list tells.
pub(crate) fn may_have_expired(
    list: &List,
    open: &Counts,
    slowest: Offset,
    cutoff_ms: u64,
) -> bool {
    list.data.iter().any(|listed| {
        let counts = if listed.is_open() { open } else { &listed.counts };
        let end = listed.base_offset.advance(counts.records);
        end > slowest && counts.records > 0 && counts.first_publish_ms < cutoff_ms
    })
}

/// The offset at which the last `bytes_max` bytes begin; earlier messages are evicted. Messages within a ledger are assumed to be
/// of equal size. `left_out` returns the messages and bytes to exclude from a half-open run of offsets.
pub(crate) fn evict_below(
    list: &List,
    open: &Counts,
    bytes_max: u64,
    left_out: impl Fn(u64, u64) -> (u64, u64),
) -> Offset {
    let mut left = bytes_max;
    let mut below = list.first_offset;
    for listed in list.data.iter().rev() {
        let counts = if listed.is_open() { open } else { &listed.counts };
        below = listed.base_offset;
        let end = below.0 + counts.records;
        let out = left_out(below.0, end);
        let (messages, bytes) =
            (counts.records - out.0, list.uncut_bytes(listed, counts).saturating_sub(out.1));
        if bytes > left {
            // The lowest offset above which the number of counted messages fits the limit, rounded down.
            let kept = share(messages, left, bytes);
            let (mut low, mut high) = (below.0, end);
            while low < high {
                let middle = low + (high - low) / 2;
                match end - middle - left_out(middle, end).0 <= kept {
                    true => high = middle,
                    false => low = middle + 1,
                }
            }
            return Offset(low);
        }
        left -= bytes;
    }
    below
}

#[cfg(test)]
mod tests {
    use geminga_proto::ids::LedgerId;
    use proptest::prelude::*;

    use super::*;
    use crate::{backlog, list::Log};

    fn now(now_ms: u64) -> Moment {
        Moment::certain(now_ms)
    }

    fn list(ledgers: &[(u64, u64)], open: bool) -> (List, Counts) {
        let mut list = List::empty();
        let mut at = 1_000;
        let mut last = Counts::default();
        for (n, (records, size)) in ledgers.iter().enumerate() {
            let id = LedgerId(n as u64 + 1);
            list.open(Log::Data, id).expect("capacity");
            let (records, bytes) = (*records, records * size);
            let counts = Counts {
                entries: records,
                records,
                bytes,
                first_publish_ms: at,
                last_publish_ms: at + 9,
                ..Counts::default()
            };
            at += 10;
            if open && n + 1 == ledgers.len() {
                last = counts;
            } else {
                list.close(id, counts);
            }
        }
        (list, last)
    }

    proptest! {
        #[test]
        fn the_kept_messages_fit_and_one_more_would_not(
            ledgers in prop::collection::vec((0u64..9, 1u64..20), 0..12),
            open: bool,
            most in 0u64..400,
        ) {
            let (list, open) = list(&ledgers, open);
            let below = evict_below(&list, &open, most, |_, _| (0, 0));
            let kept = |from: Offset| backlog::estimate(&list, &open, from).bytes;
            prop_assert!(kept(below) <= most, "{below:?}");
            if below > list.first_offset {
                prop_assert!(kept(Offset(below.0 - 1)) > most, "{below:?} is too far");
            }
            let policy = TierPolicy { backlog_quota_bytes: Some(most), ..TierPolicy::default() };
            let over = is_over(&policy, &backlog::estimate(&list, &open, list.first_offset), now(5_000));
            prop_assert_eq!(over, below > list.first_offset);
        }
    }

    #[test]
    fn age_expires_by_the_time_to_live_and_by_eviction_and_by_nothing_else() {
        let none = TierPolicy::default();
        assert_eq!(expires_before(&none, now(900)), None);
        let ttl = TierPolicy { ttl_ms: Some(100), ..none.clone() };
        assert_eq!(expires_before(&ttl, now(900)), Some(800));
        assert_eq!(expires_before(&ttl, Moment::steady(900, 99)), None);
        assert_eq!(expires_before(&ttl, now(50)), Some(0), "a clock that is new");
        let quota = |action| TierPolicy {
            backlog_quota_ms: Some(40),
            backlog_action: action,
            ..ttl.clone()
        };
        assert_eq!(expires_before(&quota(BacklogAction::EvictOldest), now(900)), Some(860));
        for action in [BacklogAction::Reject, BacklogAction::Hold] {
            assert_eq!(
                expires_before(&quota(action), now(900)),
                Some(800),
                "it only holds producers"
            );
            let old = Backlog { messages: 1, bytes: 1, oldest_publish_ms: Some(859) };
            assert!(is_over(&quota(action), &old, now(900)));
            assert!(!is_over(
                &quota(action),
                &Backlog { oldest_publish_ms: Some(860), ..old },
                now(900)
            ));
            assert!(!is_over(&quota(action), &Backlog::default(), now(900)), "nothing waits");
        }
        let (list, open) = list(&[(2, 1), (2, 1), (2, 1)], true);
        assert!(!may_have_expired(&list, &open, Offset(0), 1_000));
        assert!(may_have_expired(&list, &open, Offset(0), 1_001));
        assert!(!may_have_expired(&list, &open, Offset(2), 1_010), "settled");
        assert!(may_have_expired(&list, &open, Offset(5), 1_021), "in the open ledger");
        assert!(!may_have_expired(&list, &open, Offset(6), 9_000));
    }
}
