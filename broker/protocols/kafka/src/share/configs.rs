//! The configuration of a consumer group or a share group. It is stored with the namespace, since it is set before the group has a subscription.
//! From then on a share group's lease, limit of attempts and isolation level are those of its subscriptions.

use geminga_core::{Subscription, kafka_acl::ALTER_CONFIGS};
use geminga_groups::GroupConfig;
use geminga_kafka_protocol::{
    Code,
    group::{self, Timing},
    messages::{AlteredConfigs, ChangedConfig, DescribedConfig},
    share::{ATTEMPTS_MAX, CONFIGS, ISOLATION, LEASE, Settings, as_shown, as_stored, level},
};
use geminga_proto::{
    Feature,
    access::{Action, Scope},
    admin::v1::UpdateSubscriptionRequest,
};

use super::{
    Group,
    queues::{Queue, check_not_native},
};
use crate::{client::Client, failure::Failure};

/// Kafka's number for a group as a resource.
pub(crate) const GROUP: i8 = 32;
/// Operations of a change.
const SET: i8 = 0;
const DELETE: i8 = 1;
/// Kafka's sources of a value.
const OF_DEFAULT: i8 = 5;
const OF_GROUP: i8 = 8;

fn invalid(message: String) -> Failure {
    Failure::new(Code::INVALID_CONFIG, message)
}

/// Every name, with its default.
fn known() -> impl Iterator<Item = (&'static str, &'static str)> {
    group::CONFIGS.into_iter().chain(CONFIGS)
}

/// Refuses wrong timeouts, and those that some broker of the cluster would not honour yet.
async fn check_timing(client: &Client, configs: &GroupConfig) -> Result<(), Failure> {
    if Timing::of(configs).map_err(invalid)? != Timing::default() {
        let words = "the timeouts of a consumer group can be set once every node is upgraded";
        client.kafka.core.require_feature_level(Feature::KafkaProvisioning.level(), words).await?;
    }
    Ok(())
}

/// The subscriptions that these changes give the level `reads_uncommitted`. Programs for earlier releases set `read_uncommitted`
/// without effect, so an older subscription follows the level only once `read_committed` was set by name.
fn with_other_level(
    queues: &[Queue],
    changes: &[ChangedConfig],
    reads_uncommitted: bool,
) -> Vec<Queue> {
    let sets = |change: &ChangedConfig| {
        change.name == ISOLATION && change.config_operation == SET && change.value.is_some()
    };
    let takes_older = !reads_uncommitted && changes.iter().any(sets);
    let must_change = |found: &Subscription| match found.follows_isolation() {
        true => found.reads_uncommitted() != reads_uncommitted,
        false => takes_older && found.is_of_share_group(),
    };
    queues.iter().filter(|queue| must_change(&queue.1)).cloned().collect()
}

impl Group<'_> {
    pub(super) async fn settings(&self) -> Result<Settings, Failure> {
        let groups = &self.client.kafka.services.groups;
        let mut stored = groups.group_config_unchecked(&self.key.0, self.id()).await?;
        as_shown(&mut stored);
        Settings::of(&stored).map_err(invalid)
    }

    /// As stored, with the values that its first subscription has now. It reads uncommitted records if any of them does.
    async fn configs(&self, queues: &[Queue]) -> Result<GroupConfig, Failure> {
        let groups = &self.client.kafka.services.groups;
        let mut configs = groups.group_config(&self.client.session, &self.key.0, self.id()).await?;
        as_shown(&mut configs);
        let stored = Settings::of(&configs).map_err(invalid)?;
        if let Some((_, first)) = queues.first() {
            let attempts_max = first.settings.retry.as_ref().map_or(0, |retry| retry.attempts_max);
            for (name, is, was) in [
                (LEASE, first.settings.lease_ms, stored.lease_ms),
                (ATTEMPTS_MAX, attempts_max.into(), stored.attempts_max),
            ] {
                configs.extend((is != u64::from(was)).then(|| (name.to_owned(), is.to_string())));
            }
            let reads_uncommitted = queues.iter().any(|queue| queue.1.reads_uncommitted());
            if reads_uncommitted != stored.reads_uncommitted {
                configs.insert(ISOLATION.to_owned(), level(reads_uncommitted).to_owned());
            }
        }
        Ok(configs)
    }
}

pub(crate) async fn configs_of(client: &Client, id: &str) -> Result<Vec<DescribedConfig>, Failure> {
    let group = Group::of(client, id)?;
    let configs = group.configs(&group.queues(Action::Describe)).await?;
    let described = |(name, default): (&str, &str)| DescribedConfig {
        name: name.to_owned(),
        value: Some(configs.get(name).map_or(default, String::as_str).to_owned()),
        config_source: if configs.contains_key(name) { OF_GROUP } else { OF_DEFAULT },
        ..DescribedConfig::default()
    };
    Ok(known().map(described).collect())
}

/// `replaces`: names that the changes leave out go back to their defaults.
pub(crate) async fn configure(
    client: &Client,
    id: String,
    changes: Vec<ChangedConfig>,
    (replaces, only_checks): (bool, bool),
) -> AlteredConfigs {
    let changed = Box::pin(change(client, &id, &changes, (replaces, only_checks))).await;
    let (error_code, error_message) = client.outcome(changed.map_err(Failure::of_admin));
    AlteredConfigs { error_code, error_message, resource_type: GROUP, resource_name: id }
}

async fn change(
    client: &Client,
    id: &str,
    changes: &[ChangedConfig],
    (replaces, only_checks): (bool, bool),
) -> Result<(), Failure> {
    let client = &*client.for_configs((GROUP, id), ALTER_CONFIGS)?;
    let (group, session) = (Group::of(client, id)?, &client.session);
    session.authorize(Action::Configure, Scope::Namespace(client.namespace.clone()))?;
    group.check_upgraded().await?;
    let names: Vec<&str> = known().map(|(name, _)| name).collect();
    for ChangedConfig { name, config_operation, .. } in changes {
        match *config_operation {
            DELETE => {}
            SET if names.contains(&name.as_str()) => {}
            SET => {
                return Err(invalid(format!("a group has no {name}; it has {}", names.join(", "))));
            }
            _ => return Err(invalid(format!("{name} is not a list: set or delete it"))),
        }
    }
    let edit = |configs: &mut GroupConfig| {
        configs.retain(|_, _| !replaces);
        for ChangedConfig { name, config_operation, value } in changes {
            match value.as_ref().filter(|_| *config_operation == SET) {
                Some(value) => configs.insert(name.clone(), value.trim().to_owned()),
                None => configs.remove(name),
            };
        }
    };
    let queues = group.queues(Action::Configure);
    let mut configs = group.configs(&queues).await?;
    let before = Settings::of(&configs).map_err(invalid)?;
    edit(&mut configs);
    check_timing(client, &configs).await?;
    let after = Settings::of(&configs).map_err(invalid)?;
    // Only a value other than the one shown changes a subscription. The first, whose values are shown, changes last: so a change that
    // is repeated after a failure reaches those that it had not reached.
    let mut updates = Vec::new();
    for queue in queues.iter().rev() {
        let mut settings = queue.1.settings.clone();
        if after.lease_ms != before.lease_ms {
            settings.lease_ms = after.lease_ms.into();
        }
        if after.attempts_max != before.attempts_max {
            settings.retry.get_or_insert_default().attempts_max = after.attempts_max;
        }
        if settings != queue.1.settings {
            check_not_native(queue, "update")?;
            updates.push((queue, settings));
        }
    }
    let sets_level = replaces || changes.iter().any(|change| change.name == ISOLATION);
    let has_levels = client.kafka.core.feature_level() >= Feature::KafkaProvisioning.level();
    let to_other_level = if sets_level && has_levels {
        with_other_level(&queues, changes, after.reads_uncommitted)
    } else {
        Vec::new()
    };
    if only_checks {
        return Ok(());
    }
    // Subscriptions that are created from now on get the new values.
    let groups = &client.kafka.services.groups;
    let edit_stored = |stored: &mut GroupConfig| {
        if has_levels {
            as_shown(stored);
            edit(stored);
            as_stored(stored);
        } else {
            edit(stored);
        }
    };
    groups.change_group_config(session, &client.namespace, id, &configs, edit_stored).await?;
    for (topic, found) in &to_other_level {
        groups.set_reads_uncommitted(session, topic, &found.name, after.reads_uncommitted).await?;
    }
    for ((topic, found), settings) in &updates {
        let (topic, name) = (topic.name.to_string(), found.name.to_string());
        let request = UpdateSubscriptionRequest {
            topic,
            name,
            settings: Some(settings.clone()),
            queue: None,
            fields: Vec::new(),
        };
        client.kafka.services.admin.update_subscription(session, request).await?;
    }
    let is_seen = || {
        let mut all = updates.iter();
        let has_level = |seen: Subscription| {
            seen.follows_isolation() && seen.reads_uncommitted() == after.reads_uncommitted
        };
        all.all(|(queue, to)| group.seen(&queue.0).is_none_or(|seen| seen.settings == *to))
            && to_other_level.iter().all(|queue| group.seen(&queue.0).is_none_or(has_level))
    };
    session.until_subscriptions(is_seen).await;
    Ok(())
}
