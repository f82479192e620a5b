//! Policies of the cluster, a tenant, a namespace, a topic.

use geminga_base::errors::Refusal;
use geminga_catalog::{PolicyChange, PolicyScope, ResolvedPolicies, totals};
use geminga_core::context::BrokerContext;
use geminga_proto::{
    Feature,
    admin::v1::{GetPoliciesRequest, PoliciesResponse, SetPoliciesRequest},
};

use crate::Admin;

pub(crate) async fn get(
    context: &BrokerContext,
    request: GetPoliciesRequest,
) -> Result<PoliciesResponse, Refusal> {
    Ok(described(&context.catalog.policies(&PolicyScope::parse(&request.scope)?).await?))
}

pub(crate) async fn set(
    context: &Admin,
    request: SetPoliciesRequest,
) -> Result<PoliciesResponse, Refusal> {
    let scope = PolicyScope::parse(&request.scope)?;
    let set = request.policies.unwrap_or_default();
    let change = PolicyChange::new(set, &request.unset)?;
    if set.transaction_timeout_ms_max.or(set.transactions_max).is_some() {
        context.core.require(Feature::Transactions).await?;
    }
    if set.schema_validation.is_some() {
        context.core.require(Feature::Schemas).await?;
    }
    if set.deduplication.is_some() {
        context.core.require(Feature::Pulsar).await?;
    }
    if set.retention_expires_groups.or(set.delete_acknowledged).is_some() {
        let message = "this policy can be set once every broker and bookie is upgraded";
        let level = Feature::RetentionRule.level();
        context.core.feature_level.check(level, message, context.core.catalog.store()).await?;
    }
    if set.publish_rates_per_segment.or(set.deliver_rates_per_segment).is_some()
        || set.validation_needs_schema.is_some()
    {
        context.core.require(Feature::PulsarSettings).await?;
    }
    if set.diskless.is_some() {
        context.core.require(Feature::Diskless).await?;
        context.core.check_diskless_store(&set)?;
    }
    if totals::set_in(&set).next().is_some() {
        let message = "a tenant's totals can be set once every broker and bookie is upgraded";
        let level = Feature::TenantTotals.level();
        context.core.feature_level.check(level, message, context.core.catalog.store()).await?;
    }
    context.core.catalog.change_policies(&scope, &change).await?;
    context
        .core
        .policies
        .catch_up(&context.core.catalog, &context.core.metadata_cache, &scope)
        .await;
    Ok(described(&context.core.catalog.policies(&scope).await?))
}

fn described(effective: &ResolvedPolicies) -> PoliciesResponse {
    let sources = effective.sources.iter().map(|(field, level)| {
        let (field, level): (String, String) = ((*field).into(), (*level).into());
        (field, level)
    });
    PoliciesResponse {
        own: Some(effective.own),
        effective: Some(effective.policies),
        sources: sources.collect(),
    }
}
