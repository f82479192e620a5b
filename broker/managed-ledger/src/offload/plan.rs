//! Plans the next steps for a segment's old ledgers. Pure: list, policy and time in, steps out.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use geminga_proto::ids::{LedgerId, Offset};

use crate::{
    config::ManagedLedgerConfig,
    list::{Counts, LEDGERS_PER_CHANGE, List, Listed, ListedState, Stage},
    moment::Moment,
    policy::TierPolicy,
};

/// The inputs of a plan.
#[derive(Clone, Debug)]
pub(crate) struct Situation<'a> {
    pub(crate) list: &'a List,
    pub(crate) now: Moment,
    /// None: no policy was set, so nothing is trimmed, and only ledgers with references are offloaded.
    pub(crate) policy: Option<&'a TierPolicy>,
    /// The first offset that some subscription, or one about to open, has not settled; none without subscriptions.
    pub(crate) slowest: Option<Offset>,
    /// A load replays from here (DD2).
    pub(crate) dedup_next: Offset,
    /// The last stable offset (TX10).
    pub(crate) stable: Offset,
    /// The standby cluster has everything below this offset.
    pub(crate) copied_to: Offset,
    /// Before this time only deleted messages are trimmed.
    pub(crate) kept_until_ms: u64,
    /// A compaction runs, which reads from the horizon on.
    pub(crate) compacting: bool,
    /// Payload bytes in the open ledger.
    pub(crate) open_bytes: u64,
    /// Ledgers that are uploaded whatever the policy says.
    pub(crate) forced: &'a BTreeSet<LedgerId>,
    /// There is cold storage.
    pub(crate) cold: bool,
    /// Rows per index ledger; none if the cluster's versions do not allow index ledgers yet (U2).
    pub(crate) chapter_rows: Option<usize>,
    pub(crate) staged: StagedTimes,
}

/// The settings for ledgers with references (DL7).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StagedTimes {
    delete_lag: Duration,
    /// A ledger that a trim will remove within this time is not offloaded.
    trimmed_within: Duration,
    clock_proven: Duration,
}

impl StagedTimes {
    pub(crate) fn of(config: &ManagedLedgerConfig) -> Self {
        Self {
            delete_lag: config.staged_delete_lag,
            trimmed_within: config.staged_ledger_age,
            clock_proven: config.clock_proven,
        }
    }
}

impl Situation<'_> {
    /// Whether ledgers are to be offloaded automatically. Without a policy this is not known yet.
    fn offloads(&self) -> bool {
        let wanted = |policy: &TierPolicy| {
            policy.offload_after.is_some() || policy.offload_above_bytes.is_some()
        };
        self.cold && self.policy.is_none_or(wanted)
    }
}

/// Steps that may be taken, in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Whether to write the deduplication state, because ledgers could be trimmed if a load started after them.
    pub(crate) snapshot: bool,
    /// The number of leading ledgers to remove from the list (M3).
    pub(crate) trim: usize,
    /// Whether to add an empty ledger, because the only ledger could be trimmed if it were not the last (M3).
    pub(crate) follow: bool,
    /// An index ledger to expand into the list, because its ledgers are to be trimmed or uploaded.
    pub(crate) unbind: Option<LedgerId>,
    /// Ledgers to delete from bookies, each once its objects were found intact (X3).
    pub(crate) delete: Vec<LedgerId>,
    /// The ledger to upload next (X1).
    pub(crate) upload: Option<LedgerId>,
    /// Rows to move into an index ledger (M6).
    pub(crate) bind: Option<Range<usize>>,
}

/// The next steps.
pub(crate) fn plan(situation: &Situation<'_>) -> Plan {
    let but_last = situation.list.data.len().saturating_sub(1);
    let (trim, opened) = trim(situation, but_last);
    let kept = &situation.list.data[trim..];
    let dedup_next = situation.list.closed_end();
    let later =
        |rows| self::trim(&Situation { dedup_next, ..situation.clone() }, rows) != (0, None);
    let snapshot = (trim, opened) == (0, None) && later(but_last);
    let follow = matches!(&situation.list.data[..], [only] if only.counts.records > 0) && later(1);
    let alone = kept.iter().filter(|one| waits(one)).map(Listed::bookie_bytes).sum();
    let upload = upload(situation, kept, alone);
    let wanted = || chapter_to_upload(situation, kept, alone).filter(|_| upload.is_none());
    Plan {
        snapshot,
        trim,
        follow,
        unbind: opened.or_else(wanted),
        delete: delete(situation, kept),
        upload,
        bind: bind(situation),
    }
}

/// Whether a trim could remove the open ledger, if that were closed now with these counts.
pub(crate) fn frees_open(situation: &Situation<'_>, counts: Counts) -> bool {
    let Some(open) = situation.list.data.last().filter(|row| row.is_open()) else { return false };
    let mut list = situation.list.clone();
    list.data = vec![Listed { state: ListedState::Closed, counts, ..open.clone() }];
    let (list, dedup_next) = (&list, list.closed_end());
    trim(&Situation { list, dedup_next, open_bytes: 0, ..situation.clone() }, 1).0 == 1
}

/// The number of ledgers that a trim removes (M3): a contiguous prefix of up to `rows`. It never passes a cursor, an open
/// transaction or the deduplication snapshot, nor the compaction horizon if a policy requires compaction first or a compaction is running. Also
/// returns the leading index ledger, if its oldest ledger is due for deletion.
fn trim(situation: &Situation<'_>, rows: usize) -> (usize, Option<LedgerId>) {
    let Situation { list, policy: Some(policy), .. } = situation else { return (0, None) };
    let retention = policy.retention_ms.is_some() || policy.retention_bytes.is_some();
    let settled = match situation.slowest {
        Some(slowest) => slowest.min(situation.dedup_next),
        None if retention => situation.dedup_next,
        None => policy.deleted_below.min(situation.dedup_next),
    };
    if settled == Offset(0) && situation.slowest.is_none() && !retention {
        return (0, None);
    }
    let settled = match policy.compacts_first(list.compacted_to) {
        _ if situation.compacting => settled.min(list.compacted_to),
        true => settled.min(list.compacted_to.max(policy.deleted_below)),
        false => settled,
    };
    let settled = settled.min(situation.stable);
    let all: u64 = list.data.iter().map(|listed| listed.counts.bytes).sum();
    let mut after = all + situation.open_bytes;
    let (mut count, mut last_ms) = (0, 0);
    for listed in list.data.iter().take(rows.min(LEDGERS_PER_CHANGE)) {
        let oldest = listed.oldest();
        let end = listed.base_offset.advance(oldest.records);
        if listed.state != ListedState::Closed || end > settled {
            break;
        }
        after -= oldest.bytes;
        // A message that was stored later is not older, whatever clock stamped it.
        last_ms = oldest.last_publish_ms.max(last_ms);
        let hold_ms = policy.mirror_hold_ms.filter(|_| end > situation.copied_to);
        if hold_ms.is_some_and(|hold_ms| !situation.now.has_passed(last_ms, hold_ms)) {
            break;
        }
        // The view holds what is left of these messages, and replaced values must be deleted in time.
        let erased_ms = policy.compaction.lag_max_ms.filter(|_| end <= list.compacted_to);
        let mut ages = [policy.retention_ms, erased_ms].into_iter().flatten();
        let too_old = ages.any(|most| situation.now.has_passed(last_ms, most));
        let too_much = policy.retention_bytes.is_some_and(|most| after >= most);
        let is_deleted = policy.deleted_below > Offset(0) && end <= policy.deleted_below;
        let is_kept = retention && !too_old && !too_much;
        if !is_deleted && (is_kept || situation.now.now_ms < situation.kept_until_ms) {
            break;
        }
        if listed.chapter.is_some() {
            return (count, (count == 0).then_some(listed.id));
        }
        count += 1;
    }
    (count, None)
}

/// The ledgers to delete on bookies: only those whose upload ended at least the deletion lag ago (X3).
fn delete(situation: &Situation<'_>, kept: &[Listed]) -> Vec<LedgerId> {
    let over = |listed: &&Listed| {
        let uploaded = listed.offload.as_ref().filter(|offload| offload.stage == Stage::Uploaded);
        let lag = delete_lag(listed, situation.policy, situation.staged);
        uploaded.zip(lag).is_some_and(|(offload, lag)| {
            situation.now.has_passed(offload.at_ms, lag.as_millis() as u64)
        })
    };
    kept.iter().filter(over).map(|listed| listed.id).take(LEDGERS_PER_CHANGE).collect()
}

/// The time for which an uploaded ledger stays on bookies; none for no limit. One with references keeps staging objects until then.
pub(crate) fn delete_lag(
    listed: &Listed,
    policy: Option<&TierPolicy>,
    times: StagedTimes,
) -> Option<Duration> {
    let staged = (listed.staged_bytes() > 0).then_some(times.delete_lag);
    staged.into_iter().chain(policy.map(|policy| policy.delete_lag)).min()
}

/// Whether some of the row's ledgers are in no object.
pub(crate) fn waits(listed: &Listed) -> bool {
    listed.state == ListedState::Closed
        && listed.counts.entries > 0
        && listed.stage() <= Some(Stage::Uploading)
        && listed.bookie_bytes() > 0
}

/// Whether the policy requires the oldest of the row's ledgers in cold storage. `alone` is the number of bytes that are only on
/// bookies.
fn is_wanted_cold(situation: &Situation<'_>, listed: &Listed, alone: u64) -> bool {
    let Some(policy) = situation.policy else { return false };
    let after = policy.offload_after.map(|after| after.as_millis() as u64);
    let since = listed.oldest().last_publish_ms;
    listed.stage() == Some(Stage::Uploading)
        || after.is_some_and(|after| situation.now.has_passed(since, after))
        || policy.offload_above_bytes.is_some_and(|most| alone > most)
}

/// The rows whose ledgers with references are to be offloaded, whatever the policy says (DL7). Those that a trim is about to
/// remove are left out.
fn to_consolidate<'a>(situation: &Situation<'a>) -> impl Iterator<Item = &'a Listed> + use<'a> {
    let Situation { list, now, staged, cold, .. } = *situation;
    let is_due = move |listed: &&Listed| cold && listed.staged_bytes() > 0 && waits(listed);
    let trimmed = list.data.iter().find(is_due).map_or(0, |_| {
        let now = now.after(staged.trimmed_within, staged.clock_proven);
        let soon = Situation { now, dedup_next: list.closed_end(), ..situation.clone() };
        trim(&soon, list.data.len()).0
    });
    list.data[trimmed..].iter().filter(is_due)
}

/// The ledger to upload (X1): one with references, or the oldest closed one that the policy wants in cold storage. The list needs
/// no order among uploads, so older ledgers stay on bookies for as long as the policy says.
fn upload(situation: &Situation<'_>, kept: &[Listed], alone: u64) -> Option<LedgerId> {
    // A ledger that a caller waits for is uploaded first, so that a repeatedly failing one does not block it.
    let mut waiting = kept.iter().filter(|listed| listed.chapter.is_none() && waits(listed));
    let forced = waiting.clone().find(|listed| situation.forced.contains(&listed.id));
    let next = forced.or_else(|| {
        let ordinary =
            waiting.find(|one| one.staged_bytes() == 0 && is_wanted_cold(situation, one, alone));
        let due = to_consolidate(situation).filter(|one| one.chapter.is_none()).chain(ordinary);
        // Failed uploads take turns behind new ones, so that a damaged staging object holds up no other ledger.
        due.min_by_key(|one| one.offload.as_ref().map(|offload| offload.at_ms))
    });
    next.map(|listed| listed.id)
}

/// The oldest index ledger with a ledger that is due for offload, if the list has space for its rows.
fn chapter_to_upload(situation: &Situation<'_>, kept: &[Listed], alone: u64) -> Option<LedgerId> {
    let ledgers = kept.iter().filter(|listed| listed.chapter.is_none()).count();
    if situation.chapter_rows.is_none_or(|size| ledgers > ROOMY * size) {
        return None;
    }
    let mut waiting = kept.iter().filter(|listed| listed.chapter.is_some() && waits(listed));
    let wanted = |one: &&Listed| {
        situation.forced.contains(&one.id)
            || (situation.cold && is_wanted_cold(situation, one, alone))
    };
    let staged = || to_consolidate(situation).find(|one| one.chapter.is_some());
    waiting.find(wanted).or_else(staged).map(|listed| listed.id)
}

/// A list with the rows of this many index ledgers has space for those of one more. Uploaded ledgers stay listed until they leave
/// the bookies.
const ROOMY: usize = 12;
/// At this many the list is nearly full, and ledgers that wait for their upload go into index ledgers too.
pub(crate) const CROWDED: usize = 16;

/// The next rows to move into an index ledger: those of ledgers that need no further work and that no load replays.
fn bind(situation: &Situation<'_>) -> Option<Range<usize>> {
    let Situation { list, chapter_rows: Some(size), .. } = *situation else { return None };
    let crowded = list.data.len() > CROWDED * size;
    // One that is being written, or a compaction, has its ledgers there.
    if situation.compacting || !list.compacting.is_empty() || list.data.len() < 2 * size {
        return None;
    }
    let offloads = situation.offloads();
    list.to_bind(size, |listed| {
        let stays = listed.staged_bytes() > 0 || (offloads && !crowded && waits(listed));
        listed.state == ListedState::Closed
            && listed.end() <= situation.dedup_next
            && matches!(listed.stage(), None | Some(Stage::LedgerDeleted))
            && !stays
            && !situation.forced.contains(&listed.id)
    })
}

#[cfg(test)]
mod tests {
    use geminga_proto::ids::EntryId;
    use proptest::prelude::*;

    use super::*;
    use crate::list::{Log, Object};

    #[derive(Clone, Debug)]
    struct Ledger {
        records: u64,
        bytes: u64,
        at_ms: u64,
        stage: u8,
        since_ms: u64,
    }

    fn ledger() -> impl Strategy<Value = Ledger> {
        (0u64..5, 1u64..100, 0u64..1_000, 0u8..4, 0u64..1_000).prop_map(
            |(records, bytes, at_ms, stage, since_ms)| {
                let bytes = if records == 0 { 0 } else { bytes };
                Ledger { records, bytes, at_ms, stage, since_ms }
            },
        )
    }

    fn list(ledgers: &[Ledger], open: bool) -> List {
        let mut list = List::empty();
        for (n, one) in ledgers.iter().enumerate() {
            let id = LedgerId(n as u64 + 1);
            list.open(Log::Data, id).expect("capacity");
            let counts = Counts {
                entries: one.records,
                records: one.records,
                bytes: one.bytes,
                first_publish_ms: one.at_ms,
                last_publish_ms: one.at_ms,
                ..Counts::default()
            };
            list.close(id, counts);
            if one.stage > 0 && one.records > 0 {
                list.begin_upload(id, [9; 16], one.since_ms, 1).expect("closed");
            }
            if one.stage > 1 && one.records > 0 {
                let entries = one.records;
                let object = Object { bytes: 1, crc32c: 1, first_entry: EntryId(0), entries };
                list.uploaded(id, [9; 16], one.since_ms, &[object]).expect("uploading");
            }
            if one.stage > 2 {
                list.ledgers_deleted(&[id], one.since_ms);
            }
        }
        if open {
            list.open(Log::Data, LedgerId(1_000)).expect("capacity");
        }
        list
    }

    fn policy() -> impl Strategy<Value = Option<TierPolicy>> {
        let some = (
            prop::option::of(0u64..1_000),
            prop::option::of(0u64..500),
            0u64..1_000,
            prop::option::of(0u64..1_000),
            prop::option::of(0u64..500),
            prop::option::of(0u64..500),
        );
        prop::option::of(some.prop_map(|(after, above, lag, ms, bytes, compact)| TierPolicy {
            offload_after: after.map(Duration::from_millis),
            offload_above_bytes: above,
            delete_lag: Duration::from_millis(lag),
            retention_ms: ms,
            retention_bytes: bytes,
            compact_after_bytes: compact,
            ..TierPolicy::default()
        }))
    }

    proptest! {
        #[test]
        fn nothing_needed_is_ever_planned_away(
            ledgers in prop::collection::vec(ledger(), 0..80),
            open: bool,
            policy in policy(),
            slowest in prop::option::of(0u64..150),
            (dedup_next, stable) in (0u64..150, 0u64..300),
            now_ms in 0u64..2_000,
            certain_ms in prop_oneof![0u64..2_000, Just(u64::MAX)],
            open_bytes in 0u64..50,
            compacting: bool,
            compacted_to in 0u64..150,
        ) {
            let mut list = list(&ledgers, open);
            list.compacted_to = Offset(compacted_to);
            let forced = BTreeSet::from([LedgerId(3)]);
            let situation = Situation {
                list: &list,
                now: Moment::steady(now_ms, certain_ms),
                policy: policy.as_ref(),
                slowest: slowest.map(Offset),
                dedup_next: Offset(dedup_next),
                stable: Offset(stable),
                copied_to: Offset(0),
                kept_until_ms: 0,
                compacting,
                open_bytes,
                forced: &forced,
                cold: true,
                chapter_rows: Some(4),
                staged: StagedTimes::default(),
            };
            let plan = plan(&situation);
            prop_assert!(!plan.snapshot || dedup_next < list.closed_end().0, "it would help");
            prop_assert!(plan.trim <= 50 && plan.trim <= list.data.len().saturating_sub(1));
            let retention = policy.as_ref().is_some_and(|p| p.retention_ms.is_some() || p.retention_bytes.is_some());
            for (n, gone) in list.data[..plan.trim].iter().enumerate() {
                prop_assert_eq!(gone.state, ListedState::Closed);
                prop_assert!(gone.end() <= Offset(dedup_next), "past the deduplication snapshot");
                prop_assert!(gone.end() <= Offset(stable), "past an open transaction");
                prop_assert!(slowest.is_none_or(|slowest| gone.end() <= Offset(slowest)), "past a cursor");
                prop_assert!(slowest.is_some() || retention, "nobody asked for it");
                let held = compacting || policy.as_ref().is_some_and(|p| p.compact_after_bytes.is_some());
                prop_assert!(!held || gone.end() <= Offset(compacted_to), "before it was compacted");
                let policy = policy.as_ref().expect("without a policy nothing goes");
                let bytes: u64 = list.data[n + 1..].iter().map(|l| l.counts.bytes).sum::<u64>() + open_bytes;
                let youngest = list.data[..=n].iter().map(|l| l.counts.last_publish_ms).max().unwrap_or(0);
                let old = policy.retention_ms.is_some_and(|ms| ms <= certain_ms && now_ms >= youngest + ms);
                let much = policy.retention_bytes.is_some_and(|most| bytes >= most);
                prop_assert!(!retention || old || much, "retention keeps it");
            }
            for id in &plan.delete {
                let listed = list.data[plan.trim..].iter().find(|l| l.id == *id).expect("listed and kept");
                let offload = listed.offload.as_ref().expect("uploaded");
                prop_assert_eq!(offload.stage, Stage::Uploaded);
                let lag = policy.as_ref().expect("a policy").delete_lag.as_millis() as u64;
                prop_assert!(offload.at_ms + lag <= now_ms && lag <= certain_ms, "X3");
            }
            if let Some(id) = plan.upload {
                let listed = list.data[plan.trim..].iter().find(|l| l.id == id).expect("listed and kept");
                prop_assert!(listed.state == ListedState::Closed && listed.stage() <= Some(Stage::Uploading), "X1");
                prop_assert!(policy.is_some() || forced.contains(&id));
            }
            // A forced upload that still waits is not forgotten.
            let waits = list.data[plan.trim..].iter().any(|l| forced.contains(&l.id) && l.counts.entries > 0 && l.stage() <= Some(Stage::Uploading));
            prop_assert!(!waits || plan.upload.is_some());
        }
    }

    #[test]
    fn settled_ledgers_go_and_those_within_retention_stay() {
        let one = |at_ms| Ledger { records: 2, bytes: 10, at_ms, stage: 0, since_ms: 0 };
        let list = list(&[one(0), one(500), one(900)], true);
        let forced = BTreeSet::new();
        let trimmed = |policy: &TierPolicy, slowest: Option<u64>| {
            let situation = Situation {
                list: &list,
                now: Moment::certain(1_000),
                policy: Some(policy),
                slowest: slowest.map(Offset),
                dedup_next: Offset(6),
                stable: Offset(u64::MAX),
                copied_to: Offset(0),
                kept_until_ms: 0,
                compacting: false,
                open_bytes: 0,
                forced: &forced,
                cold: true,
                chapter_rows: Some(4),
                staged: StagedTimes::default(),
            };
            plan(&situation).trim
        };
        let none = TierPolicy::default();
        let zero = TierPolicy { retention_ms: Some(0), ..TierPolicy::default() };
        let behind = |dedup_next: u64| {
            let situation = Situation {
                list: &list,
                now: Moment::certain(1_000),
                policy: Some(&zero),
                slowest: None,
                dedup_next: Offset(dedup_next),
                stable: Offset(u64::MAX),
                copied_to: Offset(0),
                kept_until_ms: 0,
                compacting: false,
                open_bytes: 0,
                forced: &forced,
                cold: true,
                chapter_rows: Some(4),
                staged: StagedTimes::default(),
            };
            let plan = plan(&situation);
            (plan.trim, plan.snapshot)
        };
        assert_eq!((behind(0), behind(2)), ((0, true), (1, false)), "a snapshot lets them go");
        assert_eq!(trimmed(&none, Some(5)), 2, "the third is not settled");
        assert_eq!(trimmed(&none, None), 0, "nobody has read it");
        let time = TierPolicy { retention_ms: Some(600), ..TierPolicy::default() };
        assert_eq!((trimmed(&time, Some(6)), trimmed(&time, None)), (1, 1));
        let size = TierPolicy { retention_bytes: Some(20), ..TierPolicy::default() };
        assert_eq!(trimmed(&size, Some(6)), 1, "20 bytes are kept");
        assert_eq!(trimmed(&zero, None), 3, "said so");
    }

    #[test]
    fn a_segment_that_was_compacted_on_demand_can_keep_the_later_messages_for_its_view() {
        let one = Ledger { records: 2, bytes: 10, at_ms: 0, stage: 0, since_ms: 0 };
        let (mut list, forced) = (list(&vec![one; 3], true), BTreeSet::new());
        for (holds_dirty, compacted_to, trimmed) in [(true, 0, 3), (true, 2, 1), (false, 2, 3)] {
            let mut policy = TierPolicy { retention_ms: Some(0), ..TierPolicy::default() };
            (policy.compaction.holds_dirty, list.compacted_to) =
                (holds_dirty, Offset(compacted_to));
            let situation = Situation {
                list: &list,
                now: Moment::certain(1_000),
                policy: Some(&policy),
                slowest: None,
                dedup_next: Offset(6),
                stable: Offset(u64::MAX),
                copied_to: Offset(0),
                kept_until_ms: 0,
                compacting: false,
                open_bytes: 0,
                forced: &forced,
                cold: true,
                chapter_rows: Some(4),
                staged: StagedTimes::default(),
            };
            assert_eq!(plan(&situation).trim, trimmed);
        }
    }

    #[test]
    fn old_ledgers_go_to_cold_storage_oldest_first_and_an_upload_that_did_not_end_goes_on() {
        let one = |at_ms, stage| Ledger { records: 2, bytes: 10, at_ms, stage, since_ms: 0 };
        let list = list(&[one(0, 2), one(500, 0), one(900, 1), one(950, 0)], true);
        let forced = BTreeSet::new();
        let next = |policy: &TierPolicy| {
            let situation = Situation {
                list: &list,
                now: Moment::certain(1_000),
                policy: Some(policy),
                slowest: None,
                dedup_next: Offset(0),
                stable: Offset(u64::MAX),
                copied_to: Offset(0),
                kept_until_ms: 0,
                compacting: false,
                open_bytes: 0,
                forced: &forced,
                cold: true,
                chapter_rows: Some(4),
                staged: StagedTimes::default(),
            };
            plan(&situation).upload.map(|id| id.0)
        };
        let after = |ms| TierPolicy {
            offload_after: Some(Duration::from_millis(ms)),
            ..TierPolicy::default()
        };
        assert_eq!(next(&after(400)), Some(2));
        assert_eq!(next(&after(800)), Some(3), "its upload had begun");
        let above = |most| TierPolicy { offload_above_bytes: Some(most), ..TierPolicy::default() };
        assert_eq!((next(&above(20)), next(&above(30))), (Some(2), Some(3)));
    }

    /// The plan at 1,000 ms for a list in which these rows have references.
    fn staged_plan(ledgers: &[Ledger], staged: &[usize], policy: Option<&TierPolicy>) -> Plan {
        let mut list = list(ledgers, false);
        for row in staged {
            let counts = &mut list.data[*row].counts;
            (counts.bytes, counts.staged.bytes, counts.staged.references) = (1_000, 900, 1);
        }
        let (delete_lag, trimmed_within) = (Duration::from_millis(100), Duration::from_millis(300));
        plan(&Situation {
            list: &list,
            now: Moment::certain(1_000),
            policy,
            slowest: None,
            dedup_next: Offset(0),
            stable: Offset(u64::MAX),
            copied_to: Offset(0),
            kept_until_ms: 0,
            compacting: false,
            open_bytes: 0,
            forced: &BTreeSet::new(),
            cold: true,
            chapter_rows: Some(4),
            staged: StagedTimes { delete_lag, trimmed_within, clock_proven: Duration::ZERO },
        })
    }

    #[test]
    fn ledgers_with_references_are_uploaded_and_leave_the_bookies_whatever_the_policy_says() {
        let one = |stage, since_ms| Ledger { records: 2, bytes: 10, at_ms: 0, stage, since_ms };
        let ledgers = [one(0, 0), one(2, 0), one(2, 900), one(2, 901), one(1, 0), one(0, 0)];
        for policy in [None, Some(&TierPolicy::default())] {
            let plan = staged_plan(&ledgers, &[2, 3, 4, 5], policy);
            assert_eq!(plan.delete, [LedgerId(3)]);
            assert_eq!(plan.upload, Some(LedgerId(6)), "before the one that has failed");
        }
    }

    #[test]
    fn a_ledger_with_references_is_not_uploaded_if_it_is_about_to_be_trimmed() {
        let one = |at_ms| Ledger { records: 2, bytes: 10, at_ms, stage: 0, since_ms: 0 };
        let upload = |retention_ms| {
            let policy = TierPolicy { retention_ms: Some(retention_ms), ..TierPolicy::default() };
            staged_plan(&[one(500), one(900)], &[0, 1], Some(&policy)).upload.map(|id| id.0)
        };
        assert_eq!([upload(400), upload(800), upload(801)], [None, Some(2), Some(1)]);
    }

    #[test]
    fn a_ledger_with_references_goes_into_no_index_ledger_before_its_upload() {
        let one = Ledger { records: 2, bytes: 10, at_ms: 0, stage: 0, since_ms: 0 };
        let mut list = list(&vec![one; 12], false);
        let bound = |list: &List| {
            bind(&Situation {
                list,
                now: Moment::certain(1_000),
                policy: Some(&TierPolicy::default()),
                slowest: None,
                dedup_next: list.closed_end(),
                stable: Offset(u64::MAX),
                copied_to: Offset(0),
                kept_until_ms: 0,
                compacting: false,
                open_bytes: 0,
                forced: &BTreeSet::new(),
                cold: true,
                chapter_rows: Some(4),
                staged: StagedTimes::default(),
            })
        };
        let first = bound(&list).expect("ordinary ledgers go in").start;
        list.data[first].counts.staged.bytes = 5;
        assert!(bound(&list).is_none_or(|rows| !rows.contains(&first)));
    }
}
