//! The defaults that a topic has brought from the Kafka cluster that a mirror copied it from. Pure.
//!
//! A topic's stored configuration has the values in force, whatever their level. The defaults beside it say which of those are no
//! settings of the topic, and what takes the place of a setting that is deleted. No other topic of the namespace is affected.

use std::{collections::BTreeMap, mem::take};

use geminga_admin::SourceConfigs;
use geminga_kafka_protocol::messages::DescribedConfig;
use geminga_proto::storage::v1::{KafkaTopic, kafka_topic::CopiedDefault};

use super::{
    policies::{Changes, OF_CLUSTER, OF_DEFAULT, OF_TOPIC},
    table::{DISKLESS, KNOWN, RETENTION_BYTES, RETENTION_MS},
};

pub(super) type Defaults = BTreeMap<String, CopiedDefault>;

/// A client's changes, in which the deletion of a setting brings its default back. It notes the names that the topic then sets.
pub(super) fn over_defaults(changes: &Changes, defaults: &mut Defaults) -> Changes {
    let resolved = changes.iter().filter_map(|(name, value)| {
        let value = match (defaults.get_mut(name), value) {
            (None, _) => value.clone(),
            (Some(default), Some(_)) => {
                default.is_overridden = true;
                value.clone()
            }
            (Some(default), None) => {
                Some(take(&mut default.is_overridden).then(|| default.value.clone())?)
            }
        };
        Some((name.clone(), value))
    });
    resolved.collect()
}

/// Gives the values that are defaults the level that they had at the source, unless a native policy has replaced them.
pub(super) fn show_levels(configs: &mut [DescribedConfig], defaults: &Defaults) {
    for config in configs.iter_mut().filter(|config| config.config_source == OF_TOPIC) {
        if let Some(default) = defaults.get(&config.name).filter(|default| !default.is_overridden) {
            let is_in_force = config.value.as_ref() == Some(&default.value);
            config.config_source = if is_in_force { default.source as i8 } else { OF_CLUSTER };
        }
    }
}

/// The changes and the defaults with which a copy has its source's configuration.
pub(super) fn following(source: &SourceConfigs, copy: &KafkaTopic) -> (Changes, Defaults) {
    let built_in =
        |name: &str| KNOWN.iter().find(|(known, ..)| *known == name).and_then(|known| known.1);
    // A whole answer has these at some level. They stay as they are, since the default here could delete messages.
    let is_missing = |name: &str| {
        built_in(name).is_some()
            && !source.own.contains_key(name)
            && !source.defaults.contains_key(name)
    };
    // A retention is always kept, so that no policy of the namespace shortens it.
    let is_needed = |name: &str, default: &CopiedDefault| {
        [RETENTION_MS, RETENTION_BYTES].contains(&name)
            || default.source != i32::from(OF_DEFAULT)
            || built_in(name) != Some(default.value.as_str())
    };
    // A setting at the source may hide a default that was seen earlier.
    let mut defaults = copy.defaults.clone();
    defaults.retain(|name, _| source.own.contains_key(name) || is_missing(name));
    defaults.extend(source.defaults.clone());
    defaults.retain(|name, default| is_needed(name, default));
    let mut changes: Changes = copy.configs.keys().map(|name| (name.clone(), None)).collect();
    for (name, default) in &mut defaults {
        if !is_missing(name) {
            default.is_overridden = source.own.contains_key(name);
        }
        changes.insert(name.clone(), Some(default.value.clone()));
    }
    changes.retain(|name, _| !is_missing(name));
    changes.extend(source.own.iter().map(|(name, value)| (name.clone(), Some(value.clone()))));
    // Each cluster decides for itself where it stores payloads.
    changes.remove(DISKLESS);
    defaults.remove(DISKLESS);
    (changes, defaults)
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::Policies;

    use super::{
        super::policies::{Made, Surroundings, apply, shown},
        *,
    };

    const STATIC: i8 = 4;
    const DAY: &str = "86400000";
    const QUARTER: &str = "7776000000";

    /// A copy in a namespace that keeps messages for a second.
    #[derive(Clone, Debug, Default, PartialEq)]
    struct Mirrored {
        kafka: KafkaTopic,
        own: Policies,
    }

    fn around() -> Surroundings {
        Surroundings {
            above: Policies { retention_ms: Some(1_000), ..Policies::default() },
            message_bytes: 5,
            made: Made::ForKafka,
            has_native_backlog: false,
            expires_groups: true,
            stored_default_ms: None,
        }
    }

    impl Mirrored {
        fn follow(&mut self, own: &[(&str, &str)], defaults: &[(&str, &str, i8)]) {
            let default = |(name, value, source): &(&str, &str, i8)| {
                let (value, source) = ((*value).to_owned(), i32::from(*source));
                ((*name).to_owned(), CopiedDefault { value, source, is_overridden: false })
            };
            let own = own.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let source = SourceConfigs {
                own: own.collect(),
                defaults: defaults.iter().map(default).collect(),
            };
            let (changes, defaults) = following(&source, &self.kafka);
            self.kafka.defaults = defaults;
            apply(&changes, (&mut self.kafka.configs, &mut self.own), &around()).expect("valid");
        }

        fn change(&mut self, name: &str, value: Option<&str>) {
            let changes = Changes::from([(name.to_owned(), value.map(str::to_owned))]);
            let changes = over_defaults(&changes, &mut self.kafka.defaults);
            apply(&changes, (&mut self.kafka.configs, &mut self.own), &around()).expect("valid");
        }

        fn shown(&self, name: &str) -> (String, i8) {
            let mut all = shown(&self.kafka.configs, &self.own, &around());
            show_levels(&mut all, &self.kafka.defaults);
            let found = all.into_iter().find(|config| config.name == name).expect("known");
            (found.value.expect("a value"), found.config_source)
        }
    }

    #[test]
    fn a_default_of_the_source_outlasts_the_deletion_of_every_setting() {
        let mut copy = Mirrored::default();
        copy.follow(
            &[],
            &[(RETENTION_MS, QUARTER, STATIC), ("cleanup.policy", "compact,delete", STATIC)],
        );
        let before = copy.clone();
        before.kafka.configs.keys().for_each(|name| copy.change(name, None));
        assert_eq!(copy, before);
        assert_eq!(copy.shown(RETENTION_MS), (QUARTER.to_owned(), STATIC));

        copy.change(RETENTION_MS, Some(DAY));
        assert_eq!(copy.shown(RETENTION_MS), (DAY.to_owned(), OF_TOPIC));
        copy.change(RETENTION_MS, None);
        assert_eq!((copy.own.retention_ms, &copy), (Some(7_776_000_000), &before));

        copy.own.retention_ms = Some(5);
        assert_eq!(copy.shown(RETENTION_MS), ("5".to_owned(), OF_CLUSTER));
    }

    #[test]
    fn a_value_that_the_source_leaves_out_stays() {
        let mut copy = Mirrored::default();
        copy.follow(
            &[(RETENTION_MS, QUARTER)],
            &[(RETENTION_MS, DAY, STATIC), ("cleanup.policy", "compact", STATIC)],
        );
        let before = copy.clone();
        copy.follow(&[], &[]);
        assert_eq!(copy, before);
    }

    #[test]
    fn a_copy_follows_each_value_from_level_to_level() {
        let (mut copy, lag) = (Mirrored::default(), "min.compaction.lag.ms");
        let defaults = [(RETENTION_MS, QUARTER, OF_DEFAULT), (lag, "0", OF_DEFAULT)];
        copy.follow(&[], &defaults);
        let plain = copy.clone();
        copy.follow(&[(RETENTION_MS, DAY), (lag, "7")], &defaults[1..]);
        assert_eq!(
            [copy.shown(RETENTION_MS), copy.shown(lag)],
            [(DAY.to_owned(), OF_TOPIC), ("7".to_owned(), OF_TOPIC)]
        );
        let mut promoted = copy.clone();
        promoted.change(RETENTION_MS, None);
        assert_eq!(promoted.shown(RETENTION_MS), (QUARTER.to_owned(), OF_DEFAULT));
        copy.follow(&[], &defaults);
        assert_eq!(copy, plain);
    }

    #[test]
    fn a_copy_does_not_follow_its_source_into_or_out_of_diskless() {
        let mut copy = Mirrored::default();
        copy.follow(&[(DISKLESS, "true")], &[]);
        assert_eq!(copy.own.diskless, None);
        copy.change(DISKLESS, Some("true"));
        copy.follow(&[], &[(DISKLESS, "false", OF_DEFAULT)]);
        assert_eq!(copy.own.diskless, Some(1));
    }
}
