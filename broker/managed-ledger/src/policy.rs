//! A segment's policy: how long and where messages are kept, and how large the backlog may grow. Plain data.

use std::time::Duration;

use geminga_proto::ids::Offset;

use crate::policy_keys::PolicyKeys;

/// Offload and retention of a segment. Until a policy is set, nothing is trimmed, offloaded or deleted, nothing expires and no
/// quota applies: dropping a message is always an explicit decision. Only ledgers with references to staging objects are offloaded
/// without one (DL7).
///
/// Messages that every subscription has settled are *settled*. Without retention, a ledger is deleted once all of it is settled and
/// there is at least one subscription; without a subscription it is kept. With retention, a settled ledger is kept while it is
/// younger than `retention_ms` *and* the ledgers after it hold less than `retention_bytes`; a topic without subscriptions counts as
/// settled, so retention alone gives a log of bounded length. A message that some subscription has not settled is never trimmed,
/// regardless of retention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierPolicy {
    /// Closed ledgers whose last message is older than this are offloaded.
    pub offload_after: Option<Duration>,
    /// Closed ledgers are offloaded, oldest first, while more bytes than this are stored only on bookies.
    pub offload_above_bytes: Option<u64>,
    /// From the end of an upload to the deletion of the ledger on bookies (X3).
    pub delete_lag: Duration,
    /// Payloads go to staging objects, and their ledgers are offloaded as soon as they are closed.
    pub diskless: bool,
    /// Settled messages are kept no longer than this. Zero: not at all.
    pub retention_ms: Option<u64>,
    /// At most this many bytes of settled messages are kept, on bookies and in cold storage together.
    pub retention_bytes: Option<u64>,
    /// External consumers and share groups lose what `retention_ms` no longer covers, and the log start moves past it as soon as no
    /// other subscription needs it.
    pub age_expires_groups: bool,
    /// The same for `retention_bytes`.
    pub size_expires_groups: bool,
    /// Messages older than this count as settled for every subscription. It is checked every 10 s, so expiry is late rather than
    /// early.
    pub ttl_ms: Option<u64>,
    /// The approximate maximum backlog of the slowest subscription, in bytes.
    pub backlog_quota_bytes: Option<u64>,
    /// The approximate maximum age of the oldest message in the backlog.
    pub backlog_quota_ms: Option<u64>,
    /// The action when the backlog exceeds its quota.
    pub backlog_action: BacklogAction,
    /// The segment is compacted when this many bytes were published after its horizon; checked every 10 s. With this set, nothing
    /// is trimmed before it is compacted.
    pub compact_after_bytes: Option<u64>,
    /// Further rules for compaction.
    pub compaction: CompactionPolicy,
    /// The messages below this offset were deleted: they count as settled, and no retention keeps them.
    pub deleted_below: Offset,
    /// A ledger that the standby cluster has not copied is trimmed only at this age (SB3).
    pub mirror_hold_ms: Option<u64>,
    /// After a takeover only deleted messages are trimmed for a while, so that readers without a cursor can reconnect (M3).
    pub waits_for_readers: bool,
    /// Nothing is trimmed and the log start does not move once one of these has changed (M3).
    pub read_from: PolicyKeys,
}

/// The rules for when a segment is compacted and what its view keeps. Messages after the horizon are *dirty*; ages are based on
/// publish time. The default is compaction by size alone, and a view that keeps each key until it is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionPolicy {
    /// Younger messages are not compacted, not even on demand.
    pub lag_min_ms: u64,
    /// A dirty message of this age starts a compaction, whatever the sizes are.
    pub lag_max_ms: Option<u64>,
    /// A dirty message of this age has the same effect as `compact_after_bytes` of dirty messages.
    pub roll_ms: Option<u64>,
    /// Below `lag_max_ms` a compaction waits until the dirty bytes are this many millionths of the dirty bytes plus the view.
    pub dirty_ppm: u32,
    /// Overrides [`crate::ManagedLedgerConfig::tombstones_kept`].
    pub tombstones_kept_ms: Option<u64>,
    /// Retention by age and size applies to the view too.
    pub expires: bool,
    /// The view's keys below [`crate::ManagedLedger::first_offset_at_upgrade`] have expired, whatever the clock says.
    pub expired_with_log: bool,
    /// After the segment's first compaction, nothing is trimmed before it is compacted, even without `compact_after_bytes`.
    pub holds_dirty: bool,
    /// Only a null value deletes a key, in every format. Native messages without a key stay too: clients cannot publish them to
    /// such a topic, but the broker's dead letters cannot be refused.
    pub only_null_deletes: bool,
}

/// The action when the slowest subscription's backlog exceeds a quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BacklogAction {
    /// Batches are refused.
    #[default]
    Reject,
    /// Batches are held until the backlog is within the quota again, or refused after 10 s.
    Hold,
    /// The slowest subscriptions lose the oldest messages: these count as settled.
    EvictOldest,
}

impl TierPolicy {
    /// Whether groups expire by age or by size.
    #[must_use]
    pub fn expires_groups(&self) -> bool {
        self.age_expires_groups || self.size_expires_groups
    }

    /// Whether nothing is trimmed before it is compacted, on a segment with this compaction horizon.
    #[must_use]
    pub fn compacts_first(&self, compacted_to: Offset) -> bool {
        self.compact_after_bytes.is_some()
            || (self.compaction.holds_dirty && compacted_to > Offset(0))
    }

    /// This policy with an endless retention, and without the rules that take unacknowledged messages.
    #[must_use]
    pub fn keeping_all(self) -> Self {
        let evicts = self.backlog_action == BacklogAction::EvictOldest;
        Self {
            retention_ms: None,
            retention_bytes: Some(u64::MAX),
            age_expires_groups: false,
            size_expires_groups: false,
            ttl_ms: None,
            backlog_quota_bytes: self.backlog_quota_bytes.filter(|_| !evicts),
            backlog_quota_ms: self.backlog_quota_ms.filter(|_| !evicts),
            ..self
        }
    }
}

impl Default for TierPolicy {
    /// Nothing is offloaded; what all subscriptions have settled is trimmed.
    fn default() -> Self {
        Self {
            offload_after: None,
            offload_above_bytes: None,
            delete_lag: Duration::from_secs(4 * 3600),
            diskless: false,
            retention_ms: None,
            retention_bytes: None,
            age_expires_groups: false,
            size_expires_groups: false,
            ttl_ms: None,
            backlog_quota_bytes: None,
            backlog_quota_ms: None,
            backlog_action: BacklogAction::Reject,
            compact_after_bytes: None,
            compaction: CompactionPolicy::default(),
            deleted_below: Offset(0),
            mirror_hold_ms: None,
            waits_for_readers: false,
            read_from: PolicyKeys::default(),
        }
    }
}
