//! Finds out before the first step whether the server would refuse a later one. The definitions check the bounds of policies.

use geminga_proto::{
    Feature,
    access::{Action as Right, Scope},
    policies::{FIELDS, Kind},
};
use geminga_runtime::boxed;

use super::plan::Action;
use crate::{
    controllers::context::{Context, Error},
    crd::{ClusterRef, Reason, StatusReport},
};

fn kind_of(policy: &str) -> Option<Kind> {
    FIELDS.iter().find(|field| field.name == policy).map(|field| field.kind)
}

/// Whether only an admin of the cluster may change the policy.
fn is_limit(policy: &str) -> bool {
    matches!(kind_of(policy), Some(Kind::Limit | Kind::Total))
}

/// The feature that a cluster needs before the policy can be set.
fn feature_of(policy: &str) -> Option<Feature> {
    match policy {
        "transaction_timeout_ms_max" | "transactions_max" => Some(Feature::Transactions),
        "schema_validation" => Some(Feature::Schemas),
        "diskless" => Some(Feature::Diskless),
        "deduplication" => Some(Feature::Pulsar),
        "retention_expires_groups" | "delete_acknowledged" => Some(Feature::RetentionRule),
        "publish_rates_per_segment" | "deliver_rates_per_segment" | "validation_needs_schema" => {
            Some(Feature::PulsarSettings)
        }
        _ => (kind_of(policy) == Some(Kind::Total)).then_some(Feature::TenantTotals),
    }
}

fn level_of(policy: &str) -> u32 {
    feature_of(policy).map_or(0, Feature::level)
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
    let limit = set.keys().chain(unset).find(|name| is_limit(name));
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

/// The operator does not link the broker, so these read the broker's rules from its source.
#[cfg(test)]
mod tests {
    use super::*;

    const RIGHTS: &str = include_str!("../../../../broker/foundations/auth/src/table.rs");
    const LEVELS: &str = include_str!("../../../../broker/features/admin/src/policies.rs");

    #[test]
    fn the_limits_are_those_that_the_server_keeps_for_its_admins() {
        for field in FIELDS {
            let is_listed = RIGHTS.contains(&format!("(\"{0}\", set.{0})", field.name));
            assert_eq!(is_limit(field.name), is_listed || field.kind == Kind::Total, "{field:?}");
        }
    }

    #[test]
    fn each_policy_needs_the_feature_that_the_server_requires() {
        for field in FIELDS {
            let mention = match field.kind {
                Kind::Total => "totals::set_in".to_owned(),
                _ => format!("set.{}", field.name),
            };
            let mut checks = LEVELS.split("\n    if ").skip(1).filter_map(|it| it.split_once('{'));
            let check = checks.find(|(condition, _)| condition.contains(&mention));
            let required = check.and_then(|(_, body)| {
                body.split_once("Feature::")?.1.split(['.', ')']).next().map(str::to_owned)
            });
            let ours = feature_of(field.name).map(|feature| format!("{feature:?}"));
            assert_eq!(ours, required, "{}", field.name);
        }
    }
}
