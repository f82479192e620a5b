//! The retention rule: a message stays while the retention covers it, or a subscription has not acknowledged it. Pure.
//!
//! A topic for which no level sets a retention has a default, which depends on the protocols that have used it, and only rises.

use geminga_proto::{policies::TIME_MAX_MS, storage::v1::TopicValue, v1::Policies};

/// The default of a topic that Kafka, RocketMQ or native clients use, unless it keeps everything.
pub const LOG_RETENTION_MS: u64 = 7 * 86_400_000;

/// The stored form of a `delete_acknowledged` that is not set, where an absent one would be read as 1.
const NOT_SET: u64 = 2;

pub(super) fn has_retention(policies: &Policies) -> bool {
    policies.retention_ms.or(policies.retention_bytes).is_some()
}

/// Whether any policy is set that a segment's storage acts on, unlike rates and counts. `diskless` does not count: it has no
/// bearing on which messages are kept.
pub fn has_storage_policy(policies: &Policies) -> bool {
    let others = [
        policies.offload_after_ms,
        policies.offload_above_bytes,
        policies.delete_lag_ms,
        policies.ttl_ms,
        policies.backlog_quota_bytes,
        policies.backlog_quota_ms,
        policies.compact_after_bytes,
        policies.delete_acknowledged.filter(|is_on| *is_on == 1),
    ];
    has_retention(policies)
        || policies.backlog_action.is_some()
        || others.iter().any(Option::is_some)
}

/// Whether versions before 0.4.0 deleted acknowledged messages because of these policies.
fn implies_deletion(own: &Policies) -> bool {
    has_storage_policy(own) && !has_retention(own)
}

/// The policies of one level. What an older record only implied becomes a visible policy.
pub(super) fn from_stored(stored: Policies) -> Policies {
    let delete_acknowledged = match stored.delete_acknowledged {
        Some(NOT_SET) => None,
        set => set.or(implies_deletion(&stored).then_some(1)),
    };
    Policies { delete_acknowledged, ..stored }
}

/// The reverse of [`from_stored`].
pub(super) fn to_stored(own: Policies) -> Policies {
    let delete_acknowledged = own.delete_acknowledged.or(implies_deletion(&own).then_some(NOT_SET));
    Policies { delete_acknowledged, ..own }
}

/// A topic's default retention, from the two fields of its record that can state it.
pub(super) fn stored_default_ms(
    default_retention_ms: Option<u64>,
    trims_settled: bool,
) -> Option<u64> {
    default_retention_ms.or(trims_settled.then_some(0))
}

/// The retention that a topic's stored default gives beside the policies `set` of all levels. None if a level sets a retention, or
/// the topic keeps everything. The largest TTL stands for none.
#[must_use]
pub fn default_retention_ms(stored_ms: Option<u64>, set: &Policies) -> Option<u64> {
    let stored_ms = stored_ms.filter(|_| !has_retention(set))?;
    let ttl_ms = set.ttl_ms.filter(|ms| stored_ms > 0 && *ms < TIME_MAX_MS);
    Some(stored_ms.max(ttl_ms.unwrap_or(0)))
}

/// The level below the cluster's, if the topic's default retention applies.
pub(super) fn default_level(topic: &TopicValue, set: &Policies) -> Option<Policies> {
    let stored_ms = stored_default_ms(topic.default_retention_ms, topic.trims_settled);
    let retention_ms = default_retention_ms(stored_ms, set)?;
    Some(Policies {
        retention_ms: Some(retention_ms),
        retention_expires_groups: (retention_ms > 0).then_some(1),
        ..Policies::default()
    })
}

#[cfg(test)]
mod tests {
    use geminga_proto::policies::FIELDS;
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    proptest! {
        #[test]
        fn policies_are_read_as_they_were_set(fields in vec((select(FIELDS), 0..2u64), 0..4)) {
            let mut own = Policies::default();
            fields.into_iter().for_each(|(field, value)| (field.set)(&mut own, Some(value)));
            prop_assert_eq!(from_stored(to_stored(own)), own);
        }
    }

    #[test]
    fn a_default_gives_way_to_any_retention_and_outlasts_a_ttl() {
        let none = Policies::default();
        let (sized, ttl) =
            (Policies { retention_bytes: Some(1), ..none }, Policies { ttl_ms: Some(9), ..none });
        for (stored_ms, set, expected) in [
            (None, ttl, None),
            (Some(0), ttl, Some(0)),
            (Some(7), none, Some(7)),
            (Some(7), ttl, Some(9)),
            (Some(10), ttl, Some(10)),
            (Some(7), sized, None),
        ] {
            assert_eq!(default_retention_ms(stored_ms, &set), expected, "{stored_ms:?} {set:?}");
        }
        assert_eq!(
            default_retention_ms(Some(7), &Policies { ttl_ms: Some(TIME_MAX_MS), ..none }),
            Some(7)
        );
    }

    #[test]
    fn a_queue_of_an_older_version_keeps_nothing_and_expires_no_group() {
        let (topic, none) =
            (TopicValue { trims_settled: true, ..TopicValue::default() }, Policies::default());
        assert_eq!(default_level(&topic, &none), Some(Policies { retention_ms: Some(0), ..none }));
        assert_eq!(default_level(&TopicValue::default(), &none), None);
    }
}
