//! Works out what a segment would keep under a policy, without applying it. Trims and expiry get there by ledgers and in steps, and
//! only once they trust the clock.

use geminga_proto::{
    ids::{Offset, SubscriptionId},
    policies::TIME_MAX_MS,
};
use geminga_runtime::boxed;

use super::ManagedLedger;
use crate::{
    backlog::{self, Backlog},
    error::ReadError,
    limits,
    list::List,
    policy::{BacklogAction, TierPolicy},
};

/// The effect of a policy on the messages that a segment has now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retained {
    /// The messages of the log that can be read.
    pub stored: Backlog,
    /// Those of them that stay, once compaction has caught up.
    pub kept: Backlog,
    /// None without messages.
    pub oldest_kept_by: Option<KeptBy>,
    /// The unsettled messages that cursors lose, counted for each cursor.
    pub expired_messages: u64,
}

/// The reason why a message is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptBy {
    Retention,
    Subscription(SubscriptionId),
    Transaction,
    /// It is not compacted yet.
    Compaction,
    /// It only waits for the rest of its ledger.
    Ledger,
}

impl ManagedLedger {
    /// A copy of the ledger list, in which the open ledger has its counts so far.
    #[must_use]
    pub fn list_with_open_counts(&self) -> List {
        let mut list = List::clone(&self.shared.view.list());
        if let Some(open) = list.data.last_mut().filter(|row| row.is_open()) {
            open.counts = *self.shared.open_counts.lock();
        }
        list
    }

    /// # Errors
    /// [`ReadError`], from the search for the first message that an age or a size covers.
    #[boxed]
    pub async fn retained_under(&self, policy: TierPolicy) -> Result<Retained, ReadError> {
        let compacted_to = self.shared.view.list().compacted_to;
        let uncovered = self.first_within(policy.retention_ms, policy.retention_bytes).await?;
        let evicts = policy.backlog_action == BacklogAction::EvictOldest;
        let age_ms = [policy.ttl_ms, policy.backlog_quota_ms.filter(|_| evicts)];
        let age_ms = age_ms.into_iter().flatten().min();
        let expired =
            self.first_within(age_ms, policy.backlog_quota_bytes.filter(|_| evicts)).await?;
        let rule = limits::start_rule(&policy, compacted_to > Offset(0));
        let expired_for_groups = match policy.expires_groups() {
            true => self.first_within(rule.age_ms, rule.bytes).await?.max(expired),
            false => expired,
        };

        let (shared, first, stable) = (&self.shared, self.first_offset(), self.stable_offset());
        let (share_groups, now_ms) = (shared.share_groups.lock().clone(), shared.now_ms());
        let (mut slowest, mut expired_messages) = (None::<(Offset, SubscriptionId)>, 0);
        let (dues, cursors) = (shared.dues.lock(), shared.cursors.lock());
        for (id, cursor) in cursors.iter().filter(|(id, one)| !shared.is_reserved(**id, one)) {
            let is_group = share_groups.contains(id) || shared.is_external(*id, cursor);
            let below = if is_group { expired_for_groups } else { expired };
            let (settled, offsets) = (cursor.settled_above(), cursor.offsets_below(below));
            let open = offsets.end - offsets.start - settled.count(offsets.start, offsets.end);
            let due: u64 =
                dues.without_later(settled, offsets, now_ms).map(|run| run.1 - run.0).sum();
            expired_messages += due;
            let needed = cursor.mark_delete_next().max(if due == open { below } else { Offset(0) });
            slowest = slowest.into_iter().chain([(needed, *id)]).min();
        }
        drop((dues, cursors));

        let has_retention = policy.retention_ms.or(policy.retention_bytes).is_some();
        let holds = [
            (has_retention || slowest.is_none()).then_some((uncovered, KeptBy::Retention)),
            slowest.map(|(needed, id)| (needed, KeptBy::Subscription(id))),
            Some((stable, KeptBy::Transaction)),
        ];
        let kept_from = holds.iter().flatten().map(|(from, _)| *from).fold(stable, Offset::min);
        let compaction =
            policy.compacts_first(compacted_to).then_some((compacted_to, KeptBy::Compaction));
        let oldest =
            holds.into_iter().chain([compaction]).flatten().find(|(from, _)| *from <= first);
        let (list, open) = (shared.view.list(), *shared.open_counts.lock());
        let stored = backlog::estimate(&list, &open, first);
        Ok(Retained {
            stored,
            kept: backlog::estimate(&list, &open, kept_from.max(first)),
            oldest_kept_by: (stored.messages > 0)
                .then(|| oldest.map_or(KeptBy::Ledger, |(_, by)| by)),
            expired_messages,
        })
    }

    /// The first offset that both limits cover, at most the last stable offset.
    #[boxed]
    async fn first_within(
        &self,
        age_ms: Option<u64>,
        bytes: Option<u64>,
    ) -> Result<Offset, ReadError> {
        let by_age = match age_ms.filter(|ms| *ms < TIME_MAX_MS) {
            Some(ms) => self.offset_at_time(self.shared.now_ms().saturating_sub(ms) + 1).await?,
            None => Offset(0),
        };
        let (view, open) = (&self.shared.view, *self.shared.open_counts.lock());
        let by_size = match bytes {
            Some(bytes) => view.offset_of_last_bytes(&view.list(), open, bytes).await?,
            None => Offset(0),
        };
        Ok(by_age.max(by_size).min(self.stable_offset()))
    }
}
