use proptest::{collection::vec, option, prelude::*, sample::select};

use super::{super::table::CLEANUP, *};

#[derive(Clone, Debug)]
struct Topic {
    said: Said,
    own: Policies,
    around: Surroundings,
}

impl Topic {
    fn native(own: Policies, above: Policies) -> Self {
        let around = Surroundings {
            above,
            message_bytes: 5,
            made: Made::Natively,
            has_native_backlog: true,
            expires_groups: false,
            stored_default_ms: None,
        };
        Self { said: Said::new(), own, around }
    }

    fn made_in(above: Policies, changes: &[(&str, Option<&str>)]) -> Self {
        let mut topic = Self::native(Policies::default(), above);
        (topic.around.made, topic.around.has_native_backlog) = (Made::Now, false);
        topic.change(changes).expect("valid");
        topic.around.made = Made::ForKafka;
        topic
    }

    fn made(changes: &[(&str, Option<&str>)]) -> Self {
        Self::made_in(Policies::default(), changes)
    }

    fn change(&mut self, changes: &[(&str, Option<&str>)]) -> Result<(), Failure> {
        let owned =
            |(name, value): &(&str, Option<&str>)| ((*name).to_owned(), value.map(str::to_owned));
        let (mut said, mut own) = (self.said.clone(), self.own);
        apply(&changes.iter().map(owned).collect(), (&mut said, &mut own), &self.around)?;
        (self.said, self.own) = (said, own);
        Ok(())
    }

    fn shown(&self) -> Vec<DescribedConfig> {
        shown(&self.said, &self.own, &self.around)
    }

    fn value(&self, name: &str) -> String {
        self.shown().into_iter().find(|one| one.name == name).and_then(|one| one.value).expect(name)
    }

    /// The limits in force; an absent one is the largest.
    fn in_force(&self) -> [u64; 4] {
        let (own, above) = (self.own, self.around.above);
        [
            own.ttl_ms.or(above.ttl_ms).unwrap_or(TIME_MAX_MS),
            own.backlog_quota_bytes.or(above.backlog_quota_bytes).unwrap_or(BYTES_MAX),
            own.retention_ms.or(above.retention_ms).unwrap_or(TIME_MAX_MS),
            own.retention_bytes.or(above.retention_bytes).unwrap_or(BYTES_MAX),
        ]
    }
}

fn ages(retention_ms: Option<u64>, ttl_ms: Option<u64>) -> Policies {
    Policies { retention_ms, ttl_ms, ..Policies::default() }
}

#[test]
fn a_new_topic_keeps_a_week_whatever_was_read_unless_its_namespace_has_a_rule() {
    assert_eq!(Topic::made(&[]).own, ages(Some(WEEK_MS), Some(WEEK_MS)));
    assert_eq!(Topic::made_in(ages(Some(5), None), &[]).own, Policies::default());
    let by_ttl = Topic::made_in(ages(None, Some(5)), &[]);
    assert_eq!((by_ttl.own, &*by_ttl.value(RETENTION_MS)), (ages(Some(5), Some(5)), "5"));
}

#[test]
fn a_topic_without_delete_moves_no_group_by_age_or_size() {
    for (cleanup, retention_ms) in [("compact", 1_000), ("", TIME_MAX_MS)] {
        let Topic { own, .. } = Topic::made(&[
            (CLEANUP, Some(cleanup)),
            (RETENTION_MS, Some("1000")),
            (RETENTION_BYTES, Some("9")),
        ]);
        assert_eq!((own.ttl_ms, own.backlog_quota_bytes), (Some(TIME_MAX_MS), None));
        assert_eq!(own.retention_ms, Some(retention_ms));
        assert_eq!(own.compact_after_bytes.is_some(), cleanup == "compact");
    }
}

#[test]
fn an_empty_cleanup_policy_shows_the_retention_that_delete_brings_back() {
    let mut topic = Topic::made(&[(CLEANUP, Some(""))]);
    assert_eq!(topic.value(RETENTION_MS), "604800000");
    topic.change(&[(CLEANUP, None)]).expect("valid");
    assert_eq!(topic.own, Topic::made(&[]).own);
}

#[test]
fn a_policy_that_was_set_natively_is_shown_and_stays_until_its_name_is_set() {
    let mut topic = Topic::made(&[(RETENTION_MS, Some("9223372036854775807"))]);
    assert_eq!(topic.value(RETENTION_MS), "9223372036854775807");
    topic.own.retention_ms = Some(7);
    topic.change(&[("segment.ms", Some("5")), ("no.such.name", None)]).expect("valid");
    assert_eq!(topic.value(RETENTION_MS), "7");
    topic.change(&[(RETENTION_MS, Some("8"))]).expect("valid");
    assert_eq!(topic.own, ages(Some(8), Some(8)));
}

#[test]
fn a_new_cleanup_policy_brings_back_no_retention_that_a_native_change_has_replaced() {
    for cleanup in ["compact,delete", "compact"] {
        let mut topic = Topic::made(&[]);
        topic.around.expires_groups = true;
        topic.change(&[(RETENTION_MS, Some("5")), (RETENTION_BYTES, Some("6"))]).expect("valid");
        (topic.own.retention_ms, topic.own.retention_bytes) = (Some(50), Some(60));
        topic.change(&[(CLEANUP, Some(cleanup))]).expect("valid");
        assert_eq!(topic.in_force()[2..], [50, 60], "{cleanup}");
        assert_eq!([RETENTION_MS, RETENTION_BYTES].map(|name| topic.value(name)), ["50", "60"]);
    }
}

#[test]
fn a_value_that_a_client_set_outlasts_the_namespaces() {
    let above = Policies { retention_bytes: Some(3), ..ages(Some(5), Some(5)) };
    let mut topic = Topic::made_in(above, &[]);
    topic.change(&[(RETENTION_MS, Some("5")), (RETENTION_BYTES, Some("-1"))]).expect("valid");
    topic.around.above = Policies { retention_bytes: Some(1), ..ages(Some(1), Some(1)) };
    assert_eq!(topic.in_force(), [5, BYTES_MAX, 5, BYTES_MAX]);
}

#[test]
fn the_least_compaction_lag_is_not_above_the_largest() {
    let mut topic = Topic::made(&[(LAG_MAX_MS, Some("5"))]);
    assert!(topic.change(&[(LAG_MIN_MS, Some("6"))]).is_err());
    assert_eq!(topic.change(&[(LAG_MIN_MS, Some("5"))]), Ok(()));
}

fn any_policies() -> impl Strategy<Value = Policies> {
    let some = || option::of(select(&[0, 10, 20, WEEK_MS, TIME_MAX_MS][..]));
    (some(), some(), some(), some(), option::of(1..=3)).prop_map(
        |(retention_ms, ttl_ms, retention_bytes, backlog_quota_bytes, backlog_action)| Policies {
            retention_bytes,
            backlog_quota_bytes,
            backlog_action,
            ..ages(retention_ms, ttl_ms)
        },
    )
}

fn any_change() -> impl Strategy<Value = (&'static str, Option<&'static str>)> {
    let numbers = select(&["-1", "10", "15", "604800000", "9223372036854775807"][..]);
    let cleanups = select(&["", "delete", "compact", "compact,delete"][..]);
    prop_oneof![
        (select(&[RETENTION_MS, RETENTION_BYTES, "segment.ms"][..]), option::of(numbers)),
        (Just(CLEANUP), option::of(cleanups)),
    ]
}

#[test]
fn a_lower_size_does_not_shrink_the_quota_of_an_older_topic() {
    let above = Policies { backlog_quota_bytes: Some(1), ..Policies::default() };
    let mut topic = Topic::made_in(above, &[(RETENTION_BYTES, Some("20"))]);
    topic.around.expires_groups = true;
    topic.change(&[(RETENTION_BYTES, Some("10"))]).expect("valid");
    assert_eq!((topic.own.retention_bytes, topic.own.backlog_quota_bytes), (Some(10), Some(20)));
}

proptest! {
    #[test]
    fn writing_back_what_was_shown_changes_nothing(
        (own, above) in (any_policies(), any_policies()),
        is_native: bool,
        history in vec(any_change(), 0..4),
        sends_all: bool,
    ) {
        let mut topic = if is_native { Topic::native(own, above) } else { Topic::made_in(above, &[]) };
        for change in history {
            let _or_refused = topic.change(&[change]);
        }
        let (before, shown) = (topic.clone(), topic.shown());
        let sent = shown.iter().filter(|one| sends_all || one.config_source == OF_TOPIC);
        let sent: Vec<_> = sent.map(|one| (one.name.as_str(), one.value.as_deref())).collect();
        prop_assert_eq!(topic.change(&sent), Ok(()));
        let values = |topic: &Topic| topic.shown().into_iter().map(|one| one.value).collect::<Vec<_>>();
        prop_assert_eq!(values(&topic), values(&before));
        prop_assert_eq!(topic.in_force(), before.in_force());
        prop_assert!(topic.own == before.own || (sends_all && !is_native));
    }

    #[test]
    fn no_changes_begin_to_expire_or_evict_a_native_backlog(
        (retention_ms, retention_bytes) in (option::of(0..30u64), option::of(0..30u64)),
        changes in vec(any_change(), 1..6),
    ) {
        let own = Policies { retention_bytes, ..ages(retention_ms, None) };
        let mut topic = Topic::native(own, Policies::default());
        for change in changes {
            let _or_refused = topic.change(&[change]);
            prop_assert_eq!(&topic.in_force()[..2], &[TIME_MAX_MS, BYTES_MAX]);
        }
    }

    /// The catalog applies a change again until it finds nothing left to do.
    #[test]
    fn a_change_that_is_made_twice_does_no_more_than_once(
        above in any_policies(),
        changes in vec(vec(any_change(), 1..3), 1..4),
        has_native_backlog: bool,
    ) {
        let mut topic = Topic::made_in(above, &[]);
        topic.around.has_native_backlog = has_native_backlog;
        for change in changes {
            if topic.change(&change).is_ok() {
                let once = (topic.said.clone(), topic.own);
                prop_assert_eq!(topic.change(&change), Ok(()));
                prop_assert_eq!((topic.said.clone(), topic.own), once);
            }
        }
    }
}

#[test]
fn diskless_enable_sets_only_its_policy_and_shows_the_value_in_force() {
    let shown = |topic: &Topic| {
        let found = topic.shown().into_iter().find(|one| one.name == DISKLESS);
        found.map(|one| (one.value == Some("true".to_owned()), one.config_source))
    };
    let (plain, mut topic) = (Topic::made(&[]), Topic::made(&[(DISKLESS, Some("TRUE"))]));
    assert_eq!(topic.own, Policies { diskless: Some(1), ..plain.own });
    assert_eq!((shown(&plain), shown(&topic)), (None, Some((true, OF_TOPIC))));

    topic.around.above.diskless = Some(1);
    topic.change(&[(DISKLESS, Some("false"))]).expect("valid");
    assert_eq!((topic.own.diskless, shown(&topic)), (Some(0), Some((false, OF_TOPIC))));
    topic.change(&[(DISKLESS, None)]).expect("valid");
    assert_eq!((topic.own, shown(&topic)), (plain.own, Some((true, OF_CLUSTER))));
    topic.change(&[(DISKLESS, Some("true"))]).expect("valid");
    assert_eq!(topic.own.diskless, Some(1), "it no longer follows the namespace");

    topic.own.diskless = Some(0);
    assert_eq!(topic.value(DISKLESS), "false");
    topic.change(&[(DISKLESS, None)]).expect("valid");
    assert_eq!(topic.own.diskless, Some(0), "a native change stays");
    assert!(topic.change(&[(DISKLESS, Some("maybe"))]).is_err());
}
