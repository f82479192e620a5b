//! Decides a subscription's filter from those of its group's members. Pure.
//!
//! A subscription settles the messages that its filter does not match, for the whole group. So its filter is the union of all filters in
//! use, and a member puts back what its own does not match. The subscription's attributes list those filters for all brokers:
//!
//! ```text
//! A                  one filter: nothing is written
//! A, B  (A) OR (B)   each is marked as used every 15 s
//! B                  a member that has used B for a minute has removed A, which was unused for a minute
//! ```

use bytes::Bytes;
use geminga_core::Subscription;
use geminga_proto::FEATURE_LEVEL;
use geminga_records::filter::{Filter, rocketmq};
use prost::Message;

use crate::{failure::Failure, pb::Code};

const MARK: &[u8] = Subscription::ROCKETMQ_MARK;
const REFRESH_MS: u64 = 15_000;
/// Longer than a refresh and the longest receive together.
const UNUSED_MS: u64 = 60_000;
const FILTERS_MAX: usize = 8;

#[derive(Clone, PartialEq, Message)]
struct InUse {
    #[prost(message, repeated, tag = "1")]
    filters: Vec<Used>,
}

/// The times are kept only while there are several filters.
#[derive(Clone, PartialEq, Message)]
struct Used {
    #[prost(string, tag = "1")]
    condition: String,
    /// The start of its unbroken use.
    #[prost(uint64, tag = "2")]
    since_ms: u64,
    #[prost(uint64, tag = "3")]
    last_ms: u64,
}

/// A change to store.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) filter: String,
    pub(crate) attributes: Bytes,
    /// The number of filters in use. None if only their times change.
    pub(crate) filters: Option<usize>,
    /// Without it, the subscription passes over messages that the member wants.
    pub(crate) is_needed: bool,
}

/// The change, if any, for a member that uses the condition `own` on a subscription with this filter and these attributes.
pub(crate) fn decide(
    (filter, attributes): (&str, &[u8]),
    own: &str,
    now_ms: u64,
    feature_level: u32,
) -> Result<Option<Change>, Failure> {
    if !own.is_empty() && own == filter {
        return Ok(None);
    }
    let listed = match attributes.strip_prefix(MARK) {
        Some(list) => InUse::decode(list).ok(),
        None => (attributes.is_empty() || attributes == Subscription::COMMITTED_MARK)
            .then(InUse::default),
    };
    let Some(before) =
        listed.filter(|listed| filter.is_empty() || filter == listed.union(FEATURE_LEVEL))
    else {
        // A member may repeat an administrator's filter, which its translation spells differently.
        let keep_subject = |name: &str| (name == "subject").then(|| Ok(name.to_owned()));
        if own.is_empty() || rocketmq::translate(filter, keep_subject).is_ok_and(|same| same == own)
        {
            return Ok(None);
        }
        let message = format!(
            "the subscription's filter `{filter}` was not set by RocketMQ consumers, so they cannot change it: subscribe with *, use another group, or remove it with geminga sub update"
        );
        return Err(Failure::new(Code::IllegalFilterExpression, message));
    };
    let (mut after, known) = (before.clone(), before.position(own));
    match known {
        Some(at) => after.refresh(at, now_ms),
        None => after.add(own, now_ms)?,
    }
    let union = after.union(feature_level);
    Ok((after != before || union != filter).then(|| Change {
        filter: union,
        attributes: [MARK, after.encode_to_vec().as_slice()].concat().into(),
        filters: (known.is_none() || after.filters.len() != before.filters.len())
            .then_some(after.filters.len()),
        is_needed: known.is_none() && !filter.is_empty(),
    }))
}

impl InUse {
    fn position(&self, condition: &str) -> Option<usize> {
        self.filters.iter().position(|used| used.condition == condition)
    }

    /// Empty also if the union is too long for a filter at this feature level.
    fn union(&self, feature_level: u32) -> String {
        if let [only] = &self.filters[..] {
            return only.condition.clone();
        }
        let parts: Vec<_> =
            self.filters.iter().map(|used| format!("({})", used.condition)).collect();
        let union = parts.join(" OR ");
        if self.position("").is_none()
            && Filter::parse(&union).is_ok_and(|filter| filter.feature_level() <= feature_level)
        {
            union
        } else {
            String::new()
        }
    }

    fn refresh(&mut self, at: usize, now_ms: u64) {
        let unused_ms = now_ms.saturating_sub(self.filters[at].last_ms);
        if self.filters.len() == 1 || unused_ms < REFRESH_MS {
            return;
        }
        let own = &mut self.filters[at];
        // After a break, such as an outage, the other members also get a minute to come back.
        if unused_ms > UNUSED_MS {
            own.since_ms = now_ms;
        }
        own.last_ms = now_ms;
        if now_ms.saturating_sub(own.since_ms) >= UNUSED_MS {
            self.remove_unused(now_ms);
        }
    }

    fn add(&mut self, condition: &str, now_ms: u64) -> Result<(), Failure> {
        if let [only] = &mut self.filters[..] {
            (only.since_ms, only.last_ms) = (now_ms, now_ms);
        }
        if self.filters.len() >= FILTERS_MAX {
            self.remove_unused(now_ms);
        }
        if self.filters.len() >= FILTERS_MAX {
            let message = format!(
                "the group's members use {FILTERS_MAX} other filters on this topic: give all members the same one, or use a group for each"
            );
            return Err(Failure::new(Code::IllegalFilterExpression, message));
        }
        self.filters.push(Used { condition: condition.into(), since_ms: now_ms, last_ms: now_ms });
        Ok(())
    }

    fn remove_unused(&mut self, now_ms: u64) {
        self.filters.retain(|used| now_ms.saturating_sub(used.last_ms) <= UNUSED_MS);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const A: &str = "a = 1";
    const B: &str = "b = 1";

    #[derive(Default)]
    struct Stored {
        filter: String,
        attributes: Bytes,
        writes: u64,
        logged: Vec<usize>,
    }

    impl Stored {
        fn used(&mut self, own: &str, second: u64) -> Result<&str, Code> {
            let decided = decide(
                (self.filter.as_str(), &self.attributes[..]),
                own,
                second * 1_000,
                FEATURE_LEVEL,
            );
            if let Some(change) = decided.map_err(|failure| failure.code())? {
                (self.filter, self.attributes) = (change.filter, change.attributes);
                self.writes += 1;
                self.logged.extend(change.filters);
            }
            Ok(self.filter.as_str())
        }
    }

    #[test]
    fn a_member_may_repeat_an_administrators_filter_that_the_translation_rewrites() {
        let own = rocketmq::translate("a = FALSE", |_| None).unwrap();
        assert!(matches!(decide(("a = FALSE", &[]), &own, 0, FEATURE_LEVEL), Ok(None)));
    }

    #[test]
    fn a_rolling_deployment_widens_the_filter_at_once_and_narrows_it_a_minute_after_the_last_old_member()
     {
        let mut stored = Stored::default();
        for second in 0..1_000 {
            assert_eq!(stored.used(A, second), Ok(A));
        }
        assert_eq!(stored.writes, 1, "members that agree write nothing");
        for second in 1_000..1_300 {
            assert_eq!(stored.used(B, second), Ok("(a = 1) OR (b = 1)"));
            assert_eq!(stored.used(A, second), Ok("(a = 1) OR (b = 1)"));
        }
        assert!(stored.writes <= 42, "{}", stored.writes);
        let narrowed = (1_300..1_400).find(|second| stored.used(B, *second) == Ok(B));
        assert!(matches!(narrowed, Some(1_345..=1_375)), "{narrowed:?}");
        assert_eq!(stored.logged, [1, 2, 1]);
    }

    #[test]
    fn the_first_member_after_an_outage_removes_no_filter() {
        let mut stored = Stored::default();
        assert!(stored.used(A, 0).is_ok() && stored.used(B, 0).is_ok());
        for second in 900..960 {
            assert_eq!(stored.used(B, second), Ok("(a = 1) OR (b = 1)"));
        }
    }

    #[test]
    fn a_filter_or_attributes_of_another_origin_are_never_changed() {
        let of_admin = Stored { filter: A.into(), ..Stored::default() };
        let of_queue = Stored { attributes: Bytes::from_static(b"\n\x01q"), ..Stored::default() };
        for mut stored in [of_admin, of_queue] {
            assert!(stored.used("", 0).is_ok());
            assert_eq!(stored.used(B, 0), Err(Code::IllegalFilterExpression));
            assert_eq!(stored.writes, 0);
        }
    }

    #[test]
    fn a_ninth_filter_is_refused_until_others_are_unused() {
        let mut stored = Stored::default();
        for number in 0..8 {
            stored.used(&format!("n = {number}"), 0).unwrap();
        }
        assert_eq!(stored.used(A, 60), Err(Code::IllegalFilterExpression));
        assert_eq!(stored.used(A, 61), Ok(A));
    }

    proptest! {
        #[test]
        fn a_filter_that_was_used_in_the_last_45_seconds_is_never_left_out(
            uses in proptest::collection::vec((0..3usize, 0..40u64), 1..60),
        ) {
            let (mut stored, mut last, mut second) = (Stored::default(), [None::<u64>; 3], 0);
            let conditions = [A, B, ""];
            for (member, pause) in uses {
                second += pause;
                last[member] = Some(second);
                let filter = stored.used(conditions[member], second).unwrap();
                for (condition, last) in conditions.into_iter().zip(last) {
                    let is_covered = filter.is_empty() || (!condition.is_empty() && filter.contains(condition));
                    prop_assert!(is_covered || last.is_none_or(|last| second - last > 45));
                }
            }
        }
    }
}
