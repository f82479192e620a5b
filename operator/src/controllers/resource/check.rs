//! Finds out before the first step whether the server would refuse a later one. The definitions check the bounds of policies.

use std::fmt::Write as _;

use geminga_client::Reason as ServerReason;
use geminga_proto::{
    Feature,
    access::{Action as Right, KEPT_NAME_BYTES, Scope},
    names::TopicName,
    policies::totals,
};
use geminga_runtime::boxed;
use sha2::{Digest, Sha256};

use super::plan::Action;
use crate::{
    controllers::context::{Context, Error},
    crd::{ClusterRef, Partitioner, Reason, StatusReport},
    server::{Server, ServerError},
    server_resource::{KafkaConfig, ServerResource},
};

/// Besides a tenant's totals, the policies that only an admin of the cluster may change.
const LIMITS: [&str; 10] = [
    "publish_messages_per_s",
    "publish_bytes_per_s",
    "deliver_messages_per_s",
    "deliver_bytes_per_s",
    "producers_max",
    "consumers_max",
    "subscriptions_max",
    "topics_max",
    "transaction_timeout_ms_max",
    "transactions_max",
];

fn is_total(policy: &str) -> bool {
    totals().any(|field| field.name == policy)
}

/// The feature level from which a policy can be set.
fn level_of(policy: &str) -> u32 {
    match policy {
        "transaction_timeout_ms_max" | "transactions_max" => Feature::Transactions.level(),
        "schema_validation" => Feature::Schemas.level(),
        "deduplication" => Feature::Pulsar.level(),
        "retention_expires_groups" | "delete_acknowledged" => Feature::RetentionRule.level(),
        _ if is_total(policy) => Feature::TenantTotals.level(),
        _ => 0,
    }
}

/// The report for steps whose policies the server would refuse after another step has changed something.
#[boxed]
pub(super) async fn refusal(
    actions: &[Action],
    namespace: &str,
    cluster: &ClusterRef,
    context: &Context,
) -> Result<Option<StatusReport>, Error> {
    let changes = actions.iter().any(|action| {
        matches!(
            action,
            Action::Create(_)
                | Action::Update(_)
                | Action::UseKafkaPartitioner(_)
                | Action::ConfigureKafka { .. }
        )
    });
    let policies = actions.iter().find(|action| matches!(action, Action::SetPolicies { .. }));
    let (true, Some(Action::SetPolicies { scope, set, unset })) = (changes, policies) else {
        return Ok(None);
    };
    let refused = |why: String| {
        let why = format!("{why}; nothing was changed");
        Some(StatusReport::stalled(false, Reason::ServerRefused, why))
    };
    let server = context.reach(namespace, cluster).await?.server()?;
    let limit = set.keys().chain(unset).find(|it| LIMITS.contains(&it.as_str()) || is_total(it));
    if let Some(limit) = limit
        && !server.may(Right::Configure, &Scope::Cluster).await?
    {
        let why = format!("PERMISSION_DENIED: only an admin of the cluster may change {limit}");
        return Ok(refused(why));
    }
    if let Ok(scope) = Scope::parse(scope)
        && !server.may(Right::Configure, &scope).await?
    {
        return Ok(refused(format!("PERMISSION_DENIED: this account may not configure {scope}")));
    }
    let newest = set.keys().max_by_key(|name| level_of(name)).filter(|name| level_of(name) > 0);
    // Not every account may read the level.
    if let Some(newest) = newest
        && let Ok(facts) = server.cluster().await
        && facts.feature_level < level_of(newest)
    {
        return Ok(refused(format!(
            "{newest} can be set once every broker and bookie is upgraded"
        )));
    }
    Ok(None)
}

/// Carries out [`Action::TryKafka`].
#[boxed]
pub(super) async fn try_kafka(
    server: &dyn Server,
    topic: &TopicName,
    partitioner: Option<Partitioner>,
    set: &KafkaConfig,
) -> Result<(), ServerError> {
    let name = trial_name(topic);
    let trial = ServerResource::Topic {
        name: name.clone(),
        segments: None,
        partitioner,
        unordered: false,
        strict_publish: None,
    };
    // An account whose grant names only the topic itself learns of a mistake once that exists.
    if !server.may(Right::Delete, &Scope::Topic(name.clone())).await? {
        return Ok(());
    }
    match server.create(&trial).await {
        Err(ServerError::Refused { reason: ServerReason::AlreadyExists, .. }) => {}
        created => created?,
    }
    let checked = server.configure_kafka(&name.to_string(), set, &[], true).await;
    server.delete(&trial).await?;
    checked.map(drop)
}

/// It begins as the topic's name does, so a grant on a prefix covers it. It is always the same, so the next try deletes what a crash
/// has left.
fn trial_name(topic: &TopicName) -> TopicName {
    let start = topic.topic().get(..KEPT_NAME_BYTES).unwrap_or(topic.topic());
    let mut name = format!("{}/{start}~check-", topic.namespace());
    for byte in Sha256::digest(topic.topic().as_bytes()).iter().take(8) {
        write!(name, "{byte:02x}").expect("a string takes it");
    }
    TopicName::parse(&name).expect("it is short enough")
}

#[cfg(test)]
mod tests {
    use geminga_proto::{names::NAME_BYTES_MAX, policies::FIELDS};

    use super::*;

    #[test]
    fn every_limit_is_a_policy() {
        for limit in LIMITS {
            assert!(FIELDS.iter().any(|field| field.name == limit), "{limit}");
        }
    }

    #[test]
    fn the_longest_names_have_trial_topics_of_their_own() {
        let [one, other] = ["a", "b"].map(|last| {
            let name = format!("t/n/{}{last}", "x".repeat(NAME_BYTES_MAX - 1));
            trial_name(&TopicName::parse(&name).expect("a name"))
        });
        assert_ne!(one, other);
    }
}
