//! The policies that limit a tenant as a whole. Pure.

use geminga_proto::{policies, reason::Reason, v1::Policies};

use super::Limit;
use crate::errors::Refusal;

pub(crate) const STORED_BYTES: &str = "tenant_stored_bytes_max";
pub(crate) const SEGMENTS: &str = "tenant_segments_max";
pub(crate) const NAMESPACES: &str = "tenant_namespaces_max";
pub(crate) const CONNECTIONS: &str = "tenant_connections_max";

/// The names and values of those that are set.
pub(crate) fn set_in(set: &Policies) -> impl Iterator<Item = (&'static str, u64)> {
    policies::totals().filter_map(|field| Some((field.name, (field.get)(set)?)))
}

/// The message has the next step, since most protocols show nothing else.
pub(crate) fn reached(limit: Limit, name: &'static str, state: &str, remedy: &str) -> Refusal {
    let Limit { most, level } = limit;
    let message = format!(
        "{state}, and {name} is {most} (set by: {level}): {remedy}, or ask a cluster admin to raise the limit"
    );
    Refusal::new(Reason::TenantLimit, message).with(name, most).with("level", level)
}
