//! The messages that the retention rule keeps of a topic with one message in each ledger. Pure.
//!
//! A message stays while the retention covers it, or a subscription has not acknowledged it. A subscription loses it only by a
//! TTL or a deletion, and a Kafka group also by a retention that expires groups. Nothing goes from an open transaction on.
//!
//! Of a compacted topic only each key's latest value must stay. Its offsets here are upper bounds of what may be gone.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Protocol,
    application::{FOR_EVER, WEEK_MS},
};

/// The size of each value. A protocol adds less than half of it.
pub(super) const VALUE_BYTES: u64 = 2_000;

/// The policies of the cluster, the tenant, the namespace or a topic.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Level {
    pub(super) retention_ms: Option<u64>,
    pub(super) retention_bytes: Option<u64>,
    pub(super) ttl_ms: Option<u64>,
}

impl Level {
    pub(super) fn has_retention(&self) -> bool {
        self.retention_ms.or(self.retention_bytes).is_some()
    }
}

/// Kafka's `cleanup.policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cleanup {
    Delete,
    Compact,
    CompactDelete,
}

/// Each odd message replaces the one before it.
pub(super) fn key_at(offset: u64) -> String {
    (offset / 2).to_string()
}

/// The policies in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) retention_ms: u64,
    pub(super) retention_bytes: u64,
    pub(super) ttl_ms: u64,
    pub(super) expires_groups: bool,
    /// In place of a retention: a message goes once there is a subscription, and all have acknowledged it.
    pub(super) deletes_acknowledged: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) own: Level,
    /// Kafka's API was the last to change the topic's retention.
    pub(super) expires_groups: bool,
    /// It got a storage policy before the upgrade, and no retention since.
    pub(super) deletes_acknowledged: bool,
    pub(super) cleanup: Cleanup,
    default_ms: u64,
    is_from_before_upgrade: bool,
    /// The protocol whose queue the topic was created for.
    queue_of: Option<Protocol>,
    /// By offset.
    published_at_ms: Vec<u64>,
    /// The message of the open transaction, if there is one.
    pub(super) undecided: Option<u64>,
    pub(super) aborted: BTreeSet<u64>,
    /// The offset of the last DeleteRecords.
    pub(super) deleted_below: u64,
    /// The first message that is kept.
    pub(super) first: u64,
    /// Kafka's consumers may be unable to read below this offset.
    pub(super) expired_for_groups: u64,
    /// The first message that each protocol's subscription is owed.
    pub(super) cursors: BTreeMap<Protocol, u64>,
    /// Each subscription has acknowledged the messages below this offset, if any.
    pub(super) acknowledged: BTreeMap<Protocol, u64>,
}

impl Topic {
    pub(super) fn new(
        name: &'static str,
        creator: Protocol,
        above: &[Level],
        is_from_before_upgrade: bool,
    ) -> Self {
        let (mut own, mut default_ms) = (Level::default(), creator.default_retention_ms());
        if is_from_before_upgrade && creator.has_groups() {
            own = Level { retention_ms: Some(default_ms), ttl_ms: Some(default_ms), ..own };
            default_ms = FOR_EVER;
        } else if creator.has_groups() {
            // The default only rises, so it outlasts the TTL that the topic inherits now.
            default_ms = default_ms.max(above.iter().find_map(|level| level.ttl_ms).unwrap_or(0));
        }
        let queue_of = creator.queue().map(|_| creator);
        Self {
            name,
            own,
            expires_groups: false,
            deletes_acknowledged: false,
            cleanup: Cleanup::Delete,
            default_ms,
            is_from_before_upgrade,
            queue_of,
            published_at_ms: Vec::new(),
            undecided: None,
            aborted: BTreeSet::new(),
            deleted_below: 0,
            first: 0,
            expired_for_groups: 0,
            cursors: queue_of.map(|queue| (queue, 0)).into_iter().collect(),
            acknowledged: BTreeMap::new(),
        }
    }

    pub(super) fn end(&self) -> u64 {
        self.published_at_ms.len() as u64
    }

    /// The last stable offset.
    pub(super) fn stable(&self) -> u64 {
        self.undecided.unwrap_or(self.end())
    }

    /// The messages that a reader must get from this offset on.
    pub(super) fn readable(&self, from: u64) -> BTreeSet<u64> {
        let is_committed = |at: u64| at < self.stable() && !self.aborted.contains(&at);
        let is_replaced = |at: u64| {
            self.cleanup != Cleanup::Delete && key_at(at) == key_at(at + 1) && is_committed(at + 1)
        };
        (from..self.end()).filter(|at| is_committed(*at) && !is_replaced(*at)).collect()
    }

    /// The rule leaves it open when a cursor passes an aborted message.
    pub(super) fn past_aborted(&self, mut offset: u64) -> u64 {
        while self.aborted.contains(&offset) {
            offset += 1;
        }
        offset
    }

    /// The default is a maximum, so the order of uses does not matter.
    pub(super) fn use_by(&mut self, protocol: Protocol) {
        if !self.is_from_before_upgrade {
            self.default_ms = self.default_ms.max(protocol.default_retention_ms().min(WEEK_MS));
        }
    }

    /// Whether the protocol's API shows and edits the retention. Kafka's ignores it under `cleanup.policy=compact`.
    pub(super) fn is_shown_by(&self, protocol: Protocol) -> bool {
        protocol.has_retention_api() && !(protocol.has_groups() && self.cleanup == Cleanup::Compact)
    }

    /// A deleted queue takes no messages of its own protocol, although its topic may stay.
    pub(super) fn is_deleted_queue_of(&self, protocol: Protocol) -> bool {
        self.queue_of == Some(protocol) && !self.cursors.contains_key(&protocol)
    }

    pub(super) fn publish(&mut self, by: Protocol, now_ms: u64) {
        self.use_by(by);
        self.published_at_ms.push(now_ms);
    }

    /// Returns whether the topic goes with the subscription.
    pub(super) fn unsubscribe(&mut self, protocol: Protocol) -> bool {
        self.cursors.remove(&protocol);
        self.acknowledged.remove(&protocol);
        self.queue_of == Some(protocol)
            && self.cursors.is_empty()
            && self.own.retention_ms.or(self.own.retention_bytes).unwrap_or(self.default_ms) == 0
    }

    /// A size replaces the default age, except through Kafka's API, where both apply.
    pub(super) fn set_size(&mut self, bytes: Option<u64>, by: Protocol, above: &[Level]) {
        let has_default = !self.own.has_retention() && !above.iter().any(Level::has_retention);
        let age_ms = self.rule(above).retention_ms;
        if by.has_groups() && has_default && !matches!(age_ms, 0 | FOR_EVER) {
            self.own.retention_ms = Some(age_ms);
        }
        if self.own.retention_bytes != bytes {
            (self.own.retention_bytes, self.expires_groups) = (bytes, by.has_groups());
        }
        self.deletes_acknowledged &= bytes.is_none();
    }

    /// `above` has the nearest level first.
    pub(super) fn rule(&self, above: &[Level]) -> Rule {
        let levels = || [&self.own].into_iter().chain(above);
        let nearest = |of: fn(&Level) -> Option<u64>| levels().find_map(of).unwrap_or(FOR_EVER);
        let (ttl_ms, retention_bytes) = (nearest(|it| it.ttl_ms), nearest(|it| it.retention_bytes));
        let is_set = levels().any(Level::has_retention);
        let (retention_ms, expires_groups) = match self.default_ms {
            _ if is_set => {
                (nearest(|it| it.retention_ms), self.expires_groups && self.own.has_retention())
            }
            ms @ (0 | FOR_EVER) => (ms, false),
            ms if ttl_ms == FOR_EVER => (ms, true),
            ms => (ms.max(ttl_ms), true),
        };
        Rule {
            retention_ms,
            retention_bytes,
            ttl_ms,
            expires_groups: expires_groups && retention_ms.min(retention_bytes) != FOR_EVER,
            deletes_acknowledged: self.deletes_acknowledged && !is_set && retention_ms == FOR_EVER,
        }
    }

    /// Expires and trims all that the present rule allows.
    pub(super) fn settle(&mut self, above: &[Level], now_ms: u64) {
        let (rule, stable) = (self.rule(above), self.stable());
        let older_than =
            |ms| stable.min(self.published_at_ms.partition_point(|at| now_ms - at >= ms) as u64);
        let (too_old, expired) = (older_than(rule.retention_ms), older_than(rule.ttl_ms));
        let too_much = stable.min(self.end().saturating_sub(rule.retention_bytes / VALUE_BYTES));
        let uncovered = too_old.max(too_much);
        // Groups do not expire with an inherited age or size.
        let lost_by_groups = match (self.cleanup, self.own.retention_ms, self.own.retention_bytes) {
            (Cleanup::Compact, ..) => 0,
            (Cleanup::CompactDelete, ..) => uncovered,
            _ if !rule.expires_groups => 0,
            (_, _, None) => too_old,
            (_, None, Some(_)) => too_much,
            (_, Some(_), Some(_)) => uncovered,
        };
        self.first = self.first.max(self.deleted_below.min(stable));
        self.expired_for_groups = self.expired_for_groups.max(lost_by_groups);
        for (protocol, cursor) in &mut self.cursors {
            let lost = if protocol.has_groups() { lost_by_groups } else { 0 };
            *cursor = (*cursor).max(self.first).max(expired).max(lost);
        }
        let trimmed = match self.cursors.values().copied().min() {
            _ if self.cleanup == Cleanup::Compact => 0,
            Some(slowest) if rule.deletes_acknowledged => slowest.min(stable),
            Some(slowest) => slowest.min(uncovered),
            None => uncovered,
        };
        self.first = self.first.max(trimmed);
    }
}
