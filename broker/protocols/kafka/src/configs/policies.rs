//! Maps Kafka's configuration of a topic onto its policies, and back. Pure.
//!
//! Kafka deletes by age regardless of what groups have read, so its retention comes with `retention_expires_groups`. Below feature
//! level 17 it comes with a TTL or a quota instead. The policies decide; the configuration that a client set is stored beside them,
//! and compaction and Produce read theirs from there.

use std::collections::BTreeMap;

use geminga_kafka_protocol::messages::DescribedConfig;
use geminga_proto::{
    policies::{BYTES_MAX, TIME_MAX_MS},
    v1::{BacklogAction, Policies},
};

use super::{
    diskless,
    kept::{Kept, Said},
    table::{
        DELETE_RETENTION_MS, DISKLESS, INTERNAL_SEGMENT_BYTES, KNOWN, LAG_MAX_MS, LAG_MIN_MS,
        MESSAGE_BYTES, RETENTION_BYTES, RETENTION_MS, SEGMENT_BYTES, checked, invalid,
    },
    tiers,
};
use crate::failure::Failure;

/// Names with their new values; none takes a name back to its default.
pub(crate) type Changes = BTreeMap<String, Option<String>>;

const DAY_MS: u64 = 86_400_000;
const WEEK_MS: u64 = 7 * DAY_MS;
/// Kafka's numbers for the source of a value. A policy that was set natively, at any level, counts as the cluster's: a tool neither
/// sends it back nor deletes it.
pub(super) const OF_TOPIC: i8 = 1;
pub(super) const OF_CLUSTER: i8 = 3;
pub(super) const OF_DEFAULT: i8 = 5;

/// The time of a topic's creation, and its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Made {
    Now,
    ForKafka,
    /// The topic keeps everything unless it is configured otherwise.
    Natively,
}

/// The facts around a topic that its configuration depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Surroundings {
    /// The policies of its namespace.
    pub(crate) above: Policies,
    /// The default of `max.message.bytes`.
    pub(crate) message_bytes: u64,
    pub(crate) made: Made,
    /// Some subscription is not a Kafka group: a change must not begin to expire or evict its backlog.
    pub(crate) has_native_backlog: bool,
    /// Every broker knows `retention_expires_groups`, so a change needs no TTL or quota.
    pub(crate) expires_groups: bool,
    /// See [`geminga_core::Topic::stored_default_ms`].
    pub(crate) stored_default_ms: Option<u64>,
}

impl Surroundings {
    /// The topic's default retention, if it is in force and not for ever.
    fn default_in_force(&self, own: &Policies) -> Option<u64> {
        let set = geminga_core::inheriting(*own, self.above);
        let deletes_acknowledged =
            self.made == Made::Natively && set.delete_acknowledged == Some(1);
        let stored_ms = self.stored_default_ms.or(deletes_acknowledged.then_some(0));
        geminga_core::default_retention_ms(stored_ms, &set)
    }
}

/// A policy for one of Kafka's numbers; below 0 is no limit.
fn limit(number: i64, most: u64) -> u64 {
    number.cast_unsigned().min(most)
}

/// Applies the changes to a topic's configuration and to its own policies. A policy changes only if its config gets a value other
/// than the one shown, since the policy may have been set natively.
pub(crate) fn apply(
    changes: &Changes,
    (said, own): (&mut Said, &mut Policies),
    around: &Surroundings,
) -> Result<(), Failure> {
    let (before, showed) = (said.clone(), shown(said, own, around));
    let value_shown =
        |name: &str| showed.iter().find(|old| old.name == name).and_then(|old| old.value.as_ref());
    let mut changed = Vec::new();
    for (name, value) in changes {
        let Some(value) = value else {
            changed.extend(said.remove(name).map(|_| name.as_str()));
            continue;
        };
        let old = value_shown(name);
        // An earlier release may have taken a value that is refused now.
        let value = if old == Some(value) { value.clone() } else { checked(name, value)? };
        if old != Some(&value) {
            changed.push(name);
        } else if !before.contains_key(name) && !adopt((name, &value), (&before, own), around) {
            continue;
        }
        said.insert(name.clone(), value);
    }
    let (was, now) = (Kept::by(&before), Kept::by(said));
    let has_new_cleanup = (was.compacts(), was.deletes()) != (now.compacts(), now.deletes());
    // A new cleanup policy applies the retention again, but not a value that a native change has replaced.
    for name in [RETENTION_MS, RETENTION_BYTES] {
        let is_replaced = was.number(name).map(|it| it.to_string()).as_ref() != value_shown(name);
        if has_new_cleanup && is_replaced && !changes.contains_key(name) {
            said.remove(name);
        }
    }
    let kept = Kept::by(said);
    let is_changed = |name: &str| around.made == Made::Now || changed.contains(&name);
    if let (Some(least), Some(most)) = (kept.number(LAG_MIN_MS), kept.number(LAG_MAX_MS))
        && least > most
    {
        return Err(invalid(format!("{LAG_MIN_MS} ({least}) is above {LAG_MAX_MS} ({most})")));
    }
    let retention_of = |own: &Policies| [own.retention_ms, own.retention_bytes];
    let (old_retention, had_default) = (retention_of(own), around.default_in_force(own).is_some());
    if is_changed(RETENTION_MS) || has_new_cleanup {
        keep_by_age((was, kept), is_changed(RETENTION_MS), own, around);
    }
    let is_sized = kept.text(RETENTION_BYTES).is_some();
    if is_changed(RETENTION_BYTES) || (has_new_cleanup && is_sized) {
        keep_by_size(kept, own, around);
    }
    if around.expires_groups
        && (retention_of(own) != old_retention || has_new_cleanup && !was.deletes())
    {
        // A size would replace the default age. On Kafka both apply.
        if is_sized && own.retention_bytes.is_some() && (had_default || is_changed(RETENTION_MS)) {
            let age_ms = around.default_in_force(&Policies { retention_bytes: None, ..*own });
            own.retention_ms = own.retention_ms.or(age_ms.filter(|ms| *ms > 0));
        }
        let has_retention = retention_of(own) != [None; 2];
        own.retention_expires_groups = has_retention.then_some(1);
        own.delete_acknowledged = own.delete_acknowledged.filter(|_| !has_retention);
    }
    // Brokers below feature level 17 take a storage policy without a retention for `delete_acknowledged`.
    if around.expires_groups {
        tiers::offload(was, kept, own);
    }
    if changed.contains(&DISKLESS) {
        diskless::apply(was, kept, own);
    }
    let has_new_size = is_changed(SEGMENT_BYTES) || is_changed(INTERNAL_SEGMENT_BYTES);
    if was.compacts() != kept.compacts() || (has_new_size && kept.compacts()) {
        let bytes = kept.number(INTERNAL_SEGMENT_BYTES).or(kept.number(SEGMENT_BYTES));
        let bytes = bytes.map_or(128 << 20, |bytes| limit(bytes, BYTES_MAX));
        own.compact_after_bytes = kept.compacts().then_some(bytes);
    }
    Ok(())
}

/// A client sets a name to the value that it has anyway; returns whether that is stored. As in Kafka, a topic of Kafka's clients then
/// keeps the value when its namespace's changes. A native topic does so only for a default above 0: its policies stay native.
fn adopt(
    (name, value): (&str, &str),
    (said, own): (&Said, &mut Policies),
    around: &Surroundings,
) -> bool {
    let number = value.parse().unwrap_or(-1);
    let default_ms = around.default_in_force(own);
    let is_default =
        own.retention_ms.or(around.above.retention_ms).is_none() && default_ms != Some(0);
    match (name, around.made) {
        (RETENTION_MS, Made::Natively | Made::ForKafka)
            if around.expires_groups && is_default && Kept::by(said).deletes() =>
        {
            own.retention_ms = Some(limit(number, TIME_MAX_MS));
            let inherited = around.above.retention_expires_groups;
            own.retention_expires_groups =
                own.retention_expires_groups.or(default_ms.map(|_| inherited.unwrap_or(1)));
        }
        (RETENTION_MS, Made::Natively) => return own.retention_ms.or(own.ttl_ms).is_none(),
        (RETENTION_BYTES, Made::Natively) => return own.retention_bytes.is_none(),
        (RETENTION_MS, Made::ForKafka) if Kept::by(said).deletes() => {
            let ms = limit(number, TIME_MAX_MS);
            own.retention_ms = Some(ms);
            if own.ttl_ms.or(around.above.ttl_ms).unwrap_or(TIME_MAX_MS) == ms {
                own.ttl_ms = Some(ms);
            }
        }
        (RETENTION_BYTES, Made::ForKafka) if number >= 0 => {
            own.retention_bytes = Some(limit(number, BYTES_MAX));
        }
        (DISKLESS, Made::Natively) => return false,
        (DISKLESS, _) => own.diskless = Some(u64::from(value == "true")),
        _ => {}
    }
    true
}

/// Whether `cleanup.policy` is empty.
fn keeps_all(kept: Kept<'_>) -> bool {
    !kept.deletes() && !kept.compacts()
}

/// The topic's own `retention_ms` while no client has set `retention.ms`.
fn unnamed_retention_ms(
    Surroundings { above, made, stored_default_ms, .. }: &Surroundings,
) -> Option<u64> {
    let inherits =
        stored_default_ms.is_some() || *made == Made::Natively || above.retention_ms.is_some();
    (!inherits).then(|| above.ttl_ms.unwrap_or(WEEK_MS))
}

/// Sets `retention_ms` and `ttl_ms`. `is_named`: `retention.ms` has changed, and not only `cleanup.policy`.
fn keep_by_age(
    (was, kept): (Kept<'_>, Kept<'_>),
    is_named: bool,
    own: &mut Policies,
    around @ Surroundings { above, made, has_native_backlog, .. }: &Surroundings,
) {
    let ttl_follows = match (own.ttl_ms, made) {
        (None, _) | (Some(TIME_MAX_MS), Made::Natively) => false,
        (ttl_ms, _) => ttl_ms == own.retention_ms || (!was.deletes() && *made != Made::Natively),
    };
    own.retention_ms = match kept.number(RETENTION_MS) {
        _ if keeps_all(kept) => Some(TIME_MAX_MS),
        // The compacted view keeps every key for ever, so the log need not.
        Some(-1) if !kept.deletes() => Some(WEEK_MS),
        Some(ms) => Some(limit(ms, TIME_MAX_MS)),
        None if !is_named && !keeps_all(was) => own.retention_ms,
        None => unnamed_retention_ms(around),
    };
    let ttl_ms = if kept.deletes() { own.retention_ms } else { Some(TIME_MAX_MS) };
    // A TTL that came with the retention ends instead of getting shorter.
    if around.expires_groups && ttl_follows && ttl_ms < own.ttl_ms {
        own.ttl_ms = None;
    }
    let is_longer = own.ttl_ms.or(above.ttl_ms).is_some_and(|now| Some(now) <= ttl_ms);
    let may_shorten = !around.expires_groups && (!has_native_backlog || ttl_follows);
    if may_shorten || is_longer || (around.expires_groups && !kept.deletes()) {
        own.ttl_ms = ttl_ms;
    }
}

/// Sets `retention_bytes`, and a backlog quota that evicts as much. A quota that was set natively stays.
fn keep_by_size(kept: Kept<'_>, own: &mut Policies, around: &Surroundings) {
    let evicts = Some(BacklogAction::EvictOldest.into());
    let quota_follows = match own.backlog_quota_bytes {
        None => !around.has_native_backlog && own.backlog_action.is_none(),
        quota => quota == own.retention_bytes && own.backlog_action == evicts,
    };
    let bytes = kept
        .number(RETENTION_BYTES)
        .map(|bytes| if keeps_all(kept) { BYTES_MAX } else { limit(bytes, BYTES_MAX) });
    own.retention_bytes =
        bytes.filter(|bytes| *bytes < BYTES_MAX || around.above.retention_bytes.is_some());
    if quota_follows && (own.backlog_quota_bytes.is_some() || !around.expires_groups) {
        // It never gets smaller. It ends instead, or stays if an inherited one would take its place.
        let bytes = match around.expires_groups && bytes < own.backlog_quota_bytes {
            true => bytes.and(around.above.backlog_quota_bytes).and(own.backlog_quota_bytes),
            false => bytes,
        };
        // For a compacted topic Kafka counts what compaction has left, but a quota counts the whole log.
        own.backlog_quota_bytes = bytes.filter(|bytes| *bytes < BYTES_MAX && !kept.compacts());
        own.backlog_action = own.backlog_quota_bytes.and(evicts);
    }
}

/// Whether brokers below feature level 11 would break a promise of this configuration, or of the change to it.
pub(crate) fn needs_upgrade(before: &Said, after: &Said) -> bool {
    let (was, kept) = (Kept::by(before), Kept::by(after));
    kept.has_append_time()
        || kept.number(LAG_MIN_MS) > Some(0)
        || kept.number(DELETE_RETENTION_MS) > Some(DAY_MS.cast_signed())
        || (was.compacts() && !was.deletes() && (kept.deletes() || !kept.compacts()))
}

/// Every config with its effective value, from the topic's own policies and those above it.
pub(crate) fn shown(
    said: &Said,
    own: &Policies,
    around @ Surroundings { above, message_bytes, .. }: &Surroundings,
) -> Vec<DescribedConfig> {
    let kept = Kept::by(said);
    let of_policy = |name: &str, policy: Option<u64>, most: u64| {
        let holds = policy.unwrap_or(most);
        let value = match kept.number(name) {
            Some(number) if limit(number, most) == holds || !kept.deletes() => number.to_string(),
            _ if holds < most => holds.to_string(),
            _ => "-1".to_owned(),
        };
        let is_default = policy.is_none() || (name == RETENTION_MS && holds == WEEK_MS);
        (value, if is_default { OF_DEFAULT } else { OF_CLUSTER })
    };
    let described = KNOWN.iter().filter_map(|&(name, default, values)| {
        let (value, source) = match (name, kept.text(name)) {
            (RETENTION_MS, _) => {
                let own_ms =
                    if keeps_all(kept) { unnamed_retention_ms(around) } else { own.retention_ms };
                match around.default_in_force(&Policies { retention_ms: own_ms, ..*own }) {
                    None => of_policy(name, own_ms.or(above.retention_ms), TIME_MAX_MS),
                    default_ms => (of_policy(name, default_ms, TIME_MAX_MS).0, OF_DEFAULT),
                }
            }
            (RETENTION_BYTES, _) => {
                of_policy(name, own.retention_bytes.or(above.retention_bytes), BYTES_MAX)
            }
            (DISKLESS, _) => (diskless::shown(kept, own, above)?, OF_CLUSTER),
            (MESSAGE_BYTES, None) => (message_bytes.to_string(), OF_DEFAULT),
            (_, value) => (value.or(default)?.to_owned(), OF_DEFAULT),
        };
        Some(DescribedConfig {
            name: name.to_owned(),
            value: Some(value),
            config_source: if said.contains_key(name) { OF_TOPIC } else { source },
            config_type: values.config_type(),
            ..DescribedConfig::default()
        })
    });
    described.collect()
}

#[cfg(test)]
mod tests;
