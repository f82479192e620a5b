//! The bytes of a segment, the reasons why they are stored, and the next step for each reason. Pure.
//!
//! A log is trimmed only at its start, so each reason keeps everything from some offset on. The rules are those of the managed
//! ledger's `offload/plan.rs`.

use geminga_managed_ledger::{
    TierPolicy,
    list::{List, Listed, ListedState, Stage},
};
use geminga_proto::{
    admin::v1::{DiskUsage, Keeper, KeeperKind},
    ids::Offset,
    policies::{BYTES_MAX, TIME_MAX_MS},
    storage::v1::segment_summary::Cursor,
};

/// Only the slowest subscriptions of a segment are listed.
const SUBSCRIPTIONS_MAX: usize = 8;

/// A loaded segment, or the stored state of an unloaded one.
pub(super) struct Log<'a> {
    pub(super) list: &'a List,
    pub(super) policy: Option<TierPolicy>,
    /// None if they are unknown.
    pub(super) cursors: Option<&'a [Cursor]>,
    /// The first offset of the oldest open transaction.
    pub(super) unstable_from: Option<Offset>,
}

pub(super) fn keeper(kind: KeeperKind, bytes: u64) -> Keeper {
    Keeper { kind: kind.into(), bytes, ..Keeper::default() }
}

impl Log<'_> {
    pub(super) fn usage(&self, now_ms: u64) -> DiskUsage {
        let (list, all) = (self.list, self.bytes_from(Offset(0)));
        let mut keepers = vec![self.retention(now_ms)];
        let mut cursors: Vec<&Cursor> = self.cursors.unwrap_or_default().iter().collect();
        cursors.sort_by_key(|cursor| cursor.mark_delete_next);
        for cursor in cursors.into_iter().take(SUBSCRIPTIONS_MAX) {
            let kind = match cursor.is_placeholder {
                true => KeeperKind::DeadLetters,
                false => KeeperKind::Subscription,
            };
            let bytes = self.bytes_from(Offset(cursor.mark_delete_next));
            keepers.push(Keeper { subscription: cursor.name.clone(), ..keeper(kind, bytes) });
        }
        if let Some(from) = self.unstable_from {
            keepers.push(keeper(KeeperKind::Transaction, self.bytes_from(from)));
        }
        if self.policy.as_ref().is_some_and(|policy| policy.compacts_first(list.compacted_to)) {
            keepers.push(keeper(KeeperKind::Compaction, self.bytes_from(list.compacted_to)));
        }
        let rest = all - keepers.iter().map(|one| one.bytes).max().unwrap_or(0);
        let view = list.compacted.iter().chain(&list.compacting).map(Listed::bookie_bytes).sum();
        // A closed ledger with references leaves the bookies whatever the policy says (DL7).
        let is_staged = |row: &&Listed| row.state == ListedState::Closed && row.staged_bytes() > 0;
        let staged: u64 = list.data.iter().filter(is_staged).map(|row| row.counts.bytes).sum();
        let copies =
            list.data.iter().filter(|row| row.stage() == Some(Stage::Uploaded) && !is_staged(row));
        let copies: u64 = copies.map(Listed::bookie_bytes).sum();
        keepers.push(keeper(KeeperKind::CompactedView, view));
        keepers.push(keeper(KeeperKind::OffloadedCopy, staged + copies));
        keepers.extend(self.cursors.map(|_| keeper(KeeperKind::PendingDeletion, rest)));
        keepers.retain(|one| one.bytes > 0);
        if self.cursors.is_none() {
            keepers.push(keeper(KeeperKind::Unspecified, all));
        }
        keepers.shrink_to_fit();
        DiskUsage {
            name: String::new(),
            bookie_bytes: view + list.data.iter().map(Listed::bookie_bytes).sum::<u64>(),
            object_bytes: list.data.iter().map(Listed::object_bytes).sum(),
            staged_bytes: list.data.iter().map(Listed::staged_bytes).sum(),
            keepers,
        }
    }

    /// The messages of a ledger count as of equal size.
    fn bytes_from(&self, from: Offset) -> u64 {
        let part = |row: &Listed| {
            let messages = row.end().0.saturating_sub(from.0).min(row.counts.records);
            let bytes = u128::from(row.counts.bytes) * u128::from(messages);
            (bytes / u128::from(row.counts.records.max(1))) as u64
        };
        self.list.data.iter().map(part).sum()
    }

    fn retention(&self, now_ms: u64) -> Keeper {
        let policy = self.policy.clone().unwrap_or_else(|| TierPolicy::default().keeping_all());
        let undeleted = self.bytes_from(policy.deleted_below);
        let by_age = policy.retention_ms.filter(|ms| *ms < TIME_MAX_MS).map(|ms| {
            let is_young = |row: &&Listed| row.counts.last_publish_ms.saturating_add(ms) > now_ms;
            self.list.data.iter().find(is_young).map_or(0, |row| self.bytes_from(row.base_offset))
        });
        let by_size = policy.retention_bytes.filter(|bytes| *bytes < BYTES_MAX);
        let is_endless = policy.retention_ms.or(policy.retention_bytes).is_some()
            || self.cursors.is_some_and(<[Cursor]>::is_empty);
        match by_age.into_iter().chain(by_size).min() {
            Some(bytes) => keeper(KeeperKind::Retention, bytes.min(undeleted)),
            None => keeper(KeeperKind::NoRetention, if is_endless { undeleted } else { 0 }),
        }
    }
}

/// Adds the next step. No command here deletes anything.
pub(super) fn advise(keeper: &mut Keeper, topic: &str) {
    let policies = format!("geminga policy get {topic}");
    let (advice, command) = match keeper.kind() {
        KeeperKind::Unspecified => (
            "A segment's owner has not reported it, so its newest messages are not counted. Ask again in a moment.",
            format!("geminga topic where {topic}"),
        ),
        KeeperKind::Subscription => (
            "It keeps everything from its oldest unacknowledged message on. Get its consumers going, or purge or delete it.",
            format!("geminga sub explain {topic} {}", keeper.subscription),
        ),
        KeeperKind::DeadLetters => (
            "Dead letters stay until they are replayed or discarded, which `geminga sub dlq` does.",
            format!("geminga topic peek {topic}"),
        ),
        KeeperKind::Transaction => (
            "An open transaction keeps everything from its first message on. Wait for its end, or abort it.",
            "geminga txn ls".to_owned(),
        ),
        KeeperKind::Restore => (
            "Nothing is deleted after a restore. Read its report, then run `geminga restore confirm`.",
            String::new(),
        ),
        KeeperKind::NoRetention => (
            "No retention limits the topic, so it keeps acknowledged messages for ever. Set one.",
            format!("geminga policy set {topic} --retention-ms 7d --dry-run"),
        ),
        KeeperKind::Retention => (
            "The retention covers these messages. Shorten it, or offload them to object storage.",
            policies,
        ),
        KeeperKind::Compaction => (
            "These messages stay until they are compacted. `geminga topic compact` does that now.",
            policies,
        ),
        KeeperKind::CompactedView => (
            "The latest message of each key stays. Publish tombstones for keys that are no longer needed.",
            String::new(),
        ),
        KeeperKind::HalfMessages => (
            "Half messages stay until they are committed or rolled back.",
            format!("geminga topic half ls {topic}"),
        ),
        KeeperKind::OffloadedCopy => (
            "These messages are in object storage, and also on bookies until delete_lag_ms has passed. Set or shorten that policy. A diskless topic's ledgers leave within minutes whatever it says: if they stay, run `geminga doctor`.",
            policies,
        ),
        KeeperKind::PendingDeletion => (
            "Nothing needs these messages. They are deleted with the rest of their ledger, after it has closed.",
            format!("geminga tier status {topic}"),
        ),
    };
    (keeper.advice, keeper.command) = (advice.to_owned(), command);
}

#[cfg(test)]
mod tests {
    use geminga_managed_ledger::{list, list::Counts};
    use geminga_proto::ids::LedgerId;

    use super::{KeeperKind::*, *};

    /// Three ledgers of 10 messages and 1,000 bytes, which are 3, 2 and 1 seconds old.
    fn kept(policy: Option<TierPolicy>, cursors: Option<&[u64]>) -> Vec<(KeeperKind, u64)> {
        let mut list = List::empty();
        for n in 1..=3 {
            list.open(list::Log::Data, LedgerId(n)).expect("capacity");
            let counts = Counts { records: 10, bytes: 1_000, ..Counts::default() };
            list.close(LedgerId(n), Counts { last_publish_ms: n * 1_000, ..counts });
        }
        let cursor = |at: &u64| Cursor { mark_delete_next: *at, ..Cursor::default() };
        let cursors: Option<Vec<_>> = cursors.map(|all| all.iter().map(cursor).collect());
        let log = Log { list: &list, policy, cursors: cursors.as_deref(), unstable_from: None };
        log.usage(4_000).keepers.iter().map(|one| (one.kind(), one.bytes)).collect()
    }

    #[test]
    fn a_closed_ledger_with_references_counts_as_a_copy_before_its_upload_too() {
        for (references, expected) in [(0, &[NoRetention][..]), (1, &[NoRetention, OffloadedCopy])]
        {
            let mut list = List::empty();
            list.open(list::Log::Data, LedgerId(1)).expect("capacity");
            let staged = list::Staged { bytes: references * 500, references };
            list.close(LedgerId(1), Counts { records: 1, bytes: 600, staged, ..Counts::default() });
            let log = Log { list: &list, policy: None, cursors: Some(&[]), unstable_from: None };
            let kinds = Vec::from_iter(log.usage(0).keepers.iter().map(Keeper::kind));
            assert_eq!(kinds, expected);
        }
    }

    #[test]
    fn each_reason_keeps_the_end_of_the_log_and_the_rest_is_about_to_be_deleted() {
        let with = |retention_ms, retention_bytes| {
            Some(TierPolicy { retention_ms, retention_bytes, ..TierPolicy::default() })
        };
        assert_eq!(kept(None, Some(&[25, 30])), [(NoRetention, 3_000), (Subscription, 500)]);
        assert_eq!(kept(with(None, None), Some(&[])), [(NoRetention, 3_000)]);
        assert_eq!(kept(with(Some(TIME_MAX_MS), None), Some(&[30])), [(NoRetention, 3_000)]);
        assert_eq!(kept(with(Some(0), None), Some(&[0])), [(Subscription, 3_000)]);
        assert_eq!(kept(with(Some(0), None), None), [(Unspecified, 3_000)]);
        assert_eq!(kept(None, Some(&[0; 100])).len(), 1 + SUBSCRIPTIONS_MAX);
        let compacting = Some(TierPolicy { compact_after_bytes: Some(1), ..TierPolicy::default() });
        assert_eq!(kept(compacting, Some(&[30])), [(Compaction, 3_000)]);
        for (policy, cursor, kind, bytes) in [
            (with(None, None), 5, Subscription, 2_500),
            (with(Some(2_500), None), 30, Retention, 2_000),
            (with(Some(2_500), Some(700)), 30, Retention, 700),
        ] {
            let rest = (PendingDeletion, 3_000 - bytes);
            assert_eq!(kept(policy, Some(&[cursor])), [(kind, bytes), rest]);
        }
    }
}
