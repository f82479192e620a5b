//! Copies the configuration of topics. A topic's own settings stay its own, and the brokers' defaults become defaults of that topic.

use geminga_admin::{ConfigVerdict, SourceConfigs};
use geminga_core::Refusal;
use geminga_kafka_protocol::messages::DescribedConfigs;
use geminga_proto::admin::v1::MirrorProblem;
use geminga_records::kafka::BYTES_MAX;
use geminga_runtime::boxed;

use super::{
    levels::{self, Defaults},
    mirror::Mirror,
    source::{Layout, check},
    topics::{RETENTION_BYTES, RETENTION_MS},
};
use crate::{blocking, in_turns, warning};

pub(super) const MESSAGE_BYTES: &str = "max.message.bytes";
/// Prefixes of the names about Kafka's own replicas and storage tiers, each with the reason.
const NOT_COPIED: [(&str, &str); 5] = [
    ("diskless.", "set the policy diskless on the namespace"),
    ("follower.replication.", "it names Kafka's brokers"),
    ("leader.replication.", "it names Kafka's brokers"),
    ("local.retention.", "set offload on the namespace"),
    ("remote.", "set offload on the namespace"),
];

/// The reason why a setting does not work here, and whether it is copied anyway, for the tools that read it back.
pub(super) fn flaw(mirror: &Mirror, name: &str, value: &str) -> Option<(String, bool)> {
    if let Some((_, why)) = NOT_COPIED.iter().find(|(prefix, _)| name.starts_with(prefix)) {
        return Some((format!("{name} is not copied: {why}"), false));
    }
    match mirror.kafka_topics.judge_kafka_config(name, value) {
        ConfigVerdict::Honoured => None,
        ConfigVerdict::NotHonoured(why) => {
            Some((format!("{name} is {value:.100}, which is not honoured: {why}"), true))
        }
        ConfigVerdict::Refused(why) => Some((format!("{name} is not copied: {why}"), false)),
    }
}

/// The part of a topic's configuration that is copied, and a warning for each of its own settings that does not work here.
pub(super) fn copied(
    mirror: &Mirror,
    described: &DescribedConfigs,
    shared: &Defaults,
) -> Result<(SourceConfigs, Vec<MirrorProblem>), Refusal> {
    check(described.error_code, "DescribeConfigs")?;
    let (mut configs, mut problems) = (levels::of_topic(described, shared), Vec::new());
    // Another value in its place could delete messages.
    for name in ["cleanup.policy", RETENTION_MS, RETENTION_BYTES] {
        let value = configs.own.get(name).or(configs.defaults.get(name).map(|it| &it.value));
        if let Some((why, false)) = value.and_then(|value| flaw(mirror, name, value)) {
            return Err(Refusal::request(why));
        }
    }
    configs.own.retain(|name, value| {
        let Some((why, is_copied)) = flaw(mirror, name, value) else { return true };
        problems.push(warning("config", &described.resource_name, &why));
        is_copied
    });
    configs
        .defaults
        .retain(|name, default| flaw(mirror, name, &default.value).is_none_or(|it| it.1));
    // A topic must be able to return to its default.
    if let Some(default) = configs.defaults.get_mut(MESSAGE_BYTES)
        && default.value.parse::<usize>().is_ok_and(|bytes| bytes > BYTES_MAX)
    {
        default.value = BYTES_MAX.to_string();
    }
    Ok((configs, problems))
}

#[boxed]
pub(crate) async fn copy(
    mirror: &Mirror,
    layout: &Layout,
    names: &[String],
) -> Result<Vec<MirrorProblem>, Refusal> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let described = mirror.source.topic_configs(names).await?;
    // The check says if the source hides it.
    let broker = mirror.source.broker_configs(layout).await.unwrap_or_default();
    let shared = levels::defaults_of(&broker, &described);
    let calls: Vec<_> = described.iter().map(|one| copy_one(mirror, one, &shared)).collect();
    let (outcomes, mut problems) = (in_turns(calls).await, Vec::new());
    for (one, outcome) in described.iter().zip(outcomes) {
        problems.extend(
            outcome.unwrap_or_else(|error| {
                vec![blocking("config", &one.resource_name, &error.message)]
            }),
        );
    }
    Ok(problems)
}

#[boxed]
async fn copy_one(
    mirror: &Mirror,
    described: &DescribedConfigs,
    shared: &Defaults,
) -> Result<Vec<MirrorProblem>, Refusal> {
    let (configs, problems) = copied(mirror, described, shared)?;
    if let Some(topic) = mirror.topic(&described.resource_name).await? {
        mirror.kafka_topics.copy_kafka_configs(&mirror.session, &topic, &configs).await?;
    }
    Ok(problems)
}
