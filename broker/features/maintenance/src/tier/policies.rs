//! Sends segments their policies: after each load, and after each change at any level. Without either, nothing is read.
//!
//! Watches are only hints (MD2) that say which policy to read again. A segment gets the policy that was read from the store, with
//! all levels at one revision. If the store cannot be read, the policy is kept and read again soon.
//!
//! No change is missed: a hint is taken before the read, so a later change alters it, and a watch that lost history reads its range
//! again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_base::{errors::Refusal, store_watch::pause_after_pass};
use geminga_catalog::{
    BUILT_IN, ConfiguredPolicies, PolicyCache, PolicyRevisions, READ_DEADLINE, TOPICS_PER_READ,
    has_storage_policy,
};
use geminga_connections::limits::{RateLimits, limits_of};
use geminga_core::context::SharedContext;
use geminga_managed_ledger::{BacklogAction, TierPolicy};
use geminga_ownership::{PolicyVersion, Segment};
use geminga_proto::{
    ids::{Epoch, Offset, SegmentId, TopicId},
    names::TopicName,
    v1 as pb,
    v1::Policies,
};
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep, timeout},
};

/// The shortest pause after a round in which a policy could not be read.
const RETRY: Duration = Duration::from_secs(1);
/// `compact_after_bytes` of a compacted Kafka topic on which it was unset: the default of `segment.bytes`.
const COMPACT_AFTER_BYTES: u64 = 128 << 20;

/// Sends segments their policies until it is dropped.
pub(super) async fn keep(shared: SharedContext, levels: PolicyCache) {
    let (mut topics, mut loads) = (shared.metadata_cache.version(), shared.ownership.loads());
    let mut above = levels.version.subscribe();
    let cluster = shared.catalog.cluster();
    let is_unconfirmed = cluster.generation != cluster.confirmed;
    let mut keeper = Keeper { shared, levels, reported: BTreeMap::new(), is_unconfirmed };
    // The versions and the time at which the last round began; none if it left work.
    let mut last: Option<((u64, u64), Instant)> = None;
    loop {
        if keeper.is_unconfirmed && geminga_catalog::is_confirmed(&keeper.shared.catalog).await {
            (keeper.is_unconfirmed, keeper.reported, last) = (false, BTreeMap::new(), None);
        }
        topics.borrow_and_update();
        loads.borrow_and_update();
        let of_levels = *above.borrow_and_update();
        let versions = (of_levels, keeper.shared.metadata_cache.topics_changed());
        let (count, begun) = (keeper.shared.ownership.segment_count(), Instant::now());
        // Without a change only new segments need a policy. Only a round over all forgets those that are gone.
        let since = match last {
            Some((seen, at)) if seen == versions && keeper.reported.len() <= 2 * count => Some(at),
            _ => None,
        };
        let served = keeper.shared.ownership.served_since(since);
        let pause = pause_after_pass(count);
        let done = keeper.round(served, since.is_none()).await;
        last = done.then_some((versions, begun));
        sleep(if done { pause } else { pause.max(RETRY) }).await;
        if done {
            tokio::select! {
                biased;
                Ok(()) = topics.changed() => {}
                Ok(()) = loads.changed() => {}
                Ok(()) = above.changed() => {}
                () = sleep(RETRY), if keeper.is_unconfirmed => {}
                else => return,
            }
        }
    }
}

struct Keeper {
    shared: SharedContext,
    levels: PolicyCache,
    /// Segments that have their policy, with the hint from before it was read.
    reported: BTreeMap<(SegmentId, Epoch), PolicyRevisions>,
    /// A restore may have brought back older, shorter policies, so nothing expires.
    is_unconfirmed: bool,
}

impl Keeper {
    /// Updates the segments whose policy may have changed. False: a policy could not be read or a segment was busy, so try again.
    async fn round(&mut self, served: Vec<Arc<Segment>>, is_all: bool) -> bool {
        let mut stand = BTreeMap::new();
        let mut due: BTreeMap<TopicId, Vec<(Arc<Segment>, PolicyRevisions)>> = BTreeMap::new();
        for segment in served {
            consume_budget().await;
            let (key, hint) = ((segment.id(), segment.epoch()), self.hint(&segment));
            match self.reported.get(&key) {
                Some(reported) if *reported == hint => drop(stand.insert(key, hint)),
                _ => due.entry(segment.id().topic).or_default().push((segment, hint)),
            }
        }
        if is_all {
            self.reported = stand;
        }
        let mut busy = Vec::new();
        for (id, segments) in &due {
            let Some(topic) = self.shared.metadata_cache.topic(*id) else { continue };
            for (segment, _) in segments {
                if !segment.ledger().set_origin(topic.origin_of(segment.id().segment)) {
                    busy.push((segment.id(), segment.epoch()));
                }
            }
        }
        let due: Vec<_> = due.into_values().collect();
        let mut done = busy.is_empty();
        for topics in due.chunks(TOPICS_PER_READ) {
            match self.read(topics).await {
                Ok(policies) => {
                    for (segments, set) in topics.iter().zip(policies) {
                        for (segment, hint) in segments {
                            tell(
                                segment,
                                self.shared.ownership.rates(),
                                set.as_ref(),
                                self.is_unconfirmed,
                            );
                            self.reported.insert((segment.id(), segment.epoch()), *hint);
                        }
                    }
                }
                Err(refusal) => {
                    tracing::debug!(%refusal, "failed to read policies; will retry");
                    done = false;
                }
            }
        }
        for key in &busy {
            self.reported.remove(key);
        }
        done
    }

    fn hint(&self, segment: &Segment) -> PolicyRevisions {
        let id = segment.id().topic;
        let revision = self.shared.metadata_cache.revision(id.visible());
        self.levels.hint(segment.topic(), revision)
    }

    async fn read(
        &self,
        topics: &[Vec<(Arc<Segment>, PolicyRevisions)>],
    ) -> Result<Vec<Option<ConfiguredPolicies>>, Refusal> {
        let first = |segments: &Vec<(Arc<Segment>, PolicyRevisions)>| {
            let (segment, _) = segments.first()?;
            Some((segment.id().topic, segment.topic().clone()))
        };
        let names: Vec<(TopicId, TopicName)> = topics.iter().filter_map(first).collect();
        let reading = self.shared.catalog.configured_policies_of(&names);
        let late = |_| {
            Refusal::new(
                geminga_proto::reason::Reason::MetadataUnavailable,
                "the metadata store did not answer in time",
            )
        };
        timeout(READ_DEADLINE, reading).await.map_err(late)?
    }
}

/// Sends a segment its policy. Only an explicitly set policy may trim or offload anything; without one the segment has none. Limits
/// stay unchanged if nothing could be read.
pub fn tell(
    segment: &Segment,
    rates: &RateLimits,
    set: Option<&ConfiguredPolicies>,
    keeps_all: bool,
) {
    if let Some(set) = set {
        segment.set_limits(rates, limits_of(set));
        // A load reads this after its takeover, and gets here before the segment is served (DD8).
        if set.terminated.contains(&segment.id().segment) {
            segment.ledger().terminate();
        }
        // The broker that promoted the topic may have failed before it reached this owner (MR5).
        if !set.is_standby {
            segment.ledger().set_standby(false);
        }
    }
    let policy = set.and_then(|set| {
        let policy = policy_of(set, segment.id().segment)?;
        Some(TierPolicy { read_from: set.read_from.clone(), ..policy })
    });
    let is_standby = set.is_some_and(|set| set.is_standby);
    let policy = if keeps_all || is_standby { policy.map(TierPolicy::keeping_all) } else { policy };
    let mirror_hold_ms = set.and_then(hold_ms);
    set_policy(segment, policy.map(|policy| TierPolicy { mirror_hold_ms, ..policy }));
    segment.set_policy_version(PolicyVersion {
        revision: set.and_then(|set| set.read_from.revision()),
        keeps_all,
    });
}

/// The age up to which a segment keeps what its standby has not copied (SB3). A fail-back needs all of that (SB9).
fn hold_ms(set: &ConfiguredPolicies) -> Option<u64> {
    let pairing = set.pairing.as_ref().filter(|pairing| pairing.has_peer())?;
    match pairing.needs_fail_back {
        true => Some(u64::MAX),
        false => (!pairing.is_standby).then_some(pairing.hold_ms),
    }
}

fn set_policy(segment: &Segment, policy: Option<TierPolicy>) {
    if segment.ledger().policy() == policy {
        return;
    }
    tracing::debug!(
        topic = %segment.topic(),
        segment = segment.id().segment,
        ?policy,
        "tier policy changed"
    );
    match policy {
        Some(policy) => segment.ledger().set_policy(policy),
        None => segment.ledger().clear_policy(),
    }
}

/// A segment's rules for trimming and offloading.
pub fn policy_of(set: &ConfiguredPolicies, segment: u32) -> Option<TierPolicy> {
    // Without this policy, retention would trim keys of a compacted Kafka topic that no view has.
    let of_kafka = set.compaction.roll_ms.map(|_| COMPACT_AFTER_BYTES);
    let compact_after_bytes = set.policies.compact_after_bytes.or(of_kafka);
    let deletes_acknowledged = set.policies.delete_acknowledged == Some(1) && !set.is_log;
    let policy = tier_policy(&Policies { compact_after_bytes, ..set.policies })
        .map(|policy| TierPolicy {
            compaction: set.compaction,
            waits_for_readers: set.pulsar.is_creator,
            age_expires_groups: set.expires_groups("retention_ms"),
            size_expires_groups: set.expires_groups("retention_bytes"),
            ..policy
        })
        .map(|policy| if deletes_acknowledged { policy } else { kept_when_read(policy) });
    let (below, diskless) = (set.deleted_below.get(&segment), set.policies.diskless == Some(1));
    if below.is_none() && !diskless {
        return policy;
    }
    // Without a policy, neither of these causes any other message to be deleted.
    let policy = policy.unwrap_or_else(|| TierPolicy::default().keeping_all());
    Some(TierPolicy { deleted_below: Offset(below.copied().unwrap_or(0)), diskless, ..policy })
}

/// No retention means for ever, whereas the managed ledger would trim what every subscription has settled. Under
/// `cleanup.policy=compact` the view keeps that.
fn kept_when_read(policy: TierPolicy) -> TierPolicy {
    let has_view = policy.compaction.roll_ms.is_some() && !policy.compaction.expires;
    match policy.retention_ms.or(policy.retention_bytes) {
        None if !has_view => TierPolicy { retention_bytes: Some(u64::MAX), ..policy },
        _ => policy,
    }
}

/// The set policies over the built-in ones. An absent retention is not a retention of zero: a topic without subscriptions keeps
/// everything under the first, and nothing under the second. None if only rates and counts are set, since these trim nothing.
fn tier_policy(set: &Policies) -> Option<TierPolicy> {
    if !has_storage_policy(set) {
        return None;
    }
    let backlog_action = match set.backlog_action.unwrap_or_default().try_into() {
        Ok(pb::BacklogAction::Unspecified | pb::BacklogAction::Reject) => BacklogAction::Reject,
        Ok(pb::BacklogAction::Hold) => BacklogAction::Hold,
        Ok(pb::BacklogAction::EvictOldest) => BacklogAction::EvictOldest,
        // From a newer version: treated as a policy that cannot be read.
        Err(_) => return None,
    };
    let built_in = TierPolicy::default();
    Some(TierPolicy {
        offload_after: set
            .offload_after_ms
            .or(BUILT_IN.offload_after_ms)
            .map(Duration::from_millis),
        offload_above_bytes: set.offload_above_bytes.or(BUILT_IN.offload_above_bytes),
        delete_lag: set
            .delete_lag_ms
            .or(BUILT_IN.delete_lag_ms)
            .map_or(built_in.delete_lag, Duration::from_millis),
        retention_ms: set.retention_ms.or(BUILT_IN.retention_ms),
        retention_bytes: set.retention_bytes.or(BUILT_IN.retention_bytes),
        ttl_ms: set.ttl_ms.or(BUILT_IN.ttl_ms),
        backlog_quota_bytes: set.backlog_quota_bytes.or(BUILT_IN.backlog_quota_bytes),
        backlog_quota_ms: set.backlog_quota_ms.or(BUILT_IN.backlog_quota_ms),
        backlog_action,
        compact_after_bytes: set.compact_after_bytes.or(BUILT_IN.compact_after_bytes),
        ..built_in
    })
}

#[cfg(test)]
mod tests {
    use geminga_managed_ledger::CompactionPolicy;

    use super::*;

    #[test]
    fn a_compacted_kafka_topic_is_compacted_also_when_its_native_policy_was_unset() {
        let compaction = CompactionPolicy { roll_ms: Some(1), ..CompactionPolicy::default() };
        let policies = Policies { retention_ms: Some(5), ttl_ms: Some(5), ..Policies::default() };
        let set = ConfiguredPolicies { policies, compaction, ..ConfiguredPolicies::default() };
        assert!(policy_of(&set, 0).expect("a policy").compact_after_bytes.is_some());
    }

    #[test]
    fn unset_fields_use_the_defaults_of_the_managed_ledger_and_zero_is_not_unset() {
        assert_eq!(tier_policy(&Policies::default()), None);
        let limits = Policies {
            producers_max: Some(3),
            transaction_timeout_ms_max: Some(4),
            transactions_max: Some(5),
            deliver_bytes_per_s: Some(0),
            ..Policies::default()
        };
        assert_eq!(tier_policy(&limits), None, "a limit lets nothing be trimmed");
        let empty = Policies { delete_lag_ms: BUILT_IN.delete_lag_ms, ..limits };
        assert_eq!(tier_policy(&empty), Some(TierPolicy::default()));
        let set = Policies {
            offload_after_ms: Some(5),
            delete_lag_ms: Some(6),
            retention_bytes: Some(0),
            ..Policies::default()
        };
        let expected = TierPolicy {
            offload_after: Some(Duration::from_millis(5)),
            offload_above_bytes: None,
            delete_lag: Duration::from_millis(6),
            retention_ms: None,
            retention_bytes: Some(0),
            ..TierPolicy::default()
        };
        assert_eq!(tier_policy(&set), Some(expected));
        let newer = Policies { backlog_action: Some(9), ..set };
        assert_eq!(tier_policy(&newer), None, "an unknown action is not taken for a known one");
    }

    #[test]
    fn diskless_changes_no_rule_that_deletes_messages() {
        let of = |policies| policy_of(&ConfiguredPolicies { policies, ..Default::default() }, 0);
        let none = Policies::default();
        for set in [
            none,
            Policies { retention_ms: Some(0), ..none },
            Policies { ttl_ms: Some(5), ..none },
            Policies { delete_acknowledged: Some(1), ..none },
        ] {
            let without = of(set).unwrap_or_else(|| TierPolicy::default().keeping_all());
            let with = of(Policies { diskless: Some(1), ..set });
            assert_eq!(with, Some(TierPolicy { diskless: true, ..without }));
            assert_eq!(of(Policies { diskless: Some(0), ..set }), of(set));
        }
    }
}
