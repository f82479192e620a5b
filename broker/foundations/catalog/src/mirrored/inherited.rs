//! A copy keeps messages by the policies of all levels at its source. Offload, `diskless` and a tenant's totals are each cluster's
//! own. Pure.

use geminga_proto::{
    policies::{FIELDS, Field, Kind},
    storage::v1::InheritedPolicies,
    v1::Policies,
};

use super::CatalogContents;
use crate::{policies::own_of, retention::to_stored};

fn is_local(field: &Field) -> bool {
    field.kind == Kind::Total
        || matches!(
            field.name,
            "offload_after_ms"
                | "offload_above_bytes"
                | "delete_lag_ms"
                | "diskless"
                | "transactions_max"
        )
}

/// A level's stored policies from the source, with the local ones of the same level here.
pub(super) fn with_local(source: Option<Policies>, local: Option<Policies>) -> Option<Policies> {
    let (mut merged, local) = (own_of(source), own_of(local));
    for field in FIELDS.iter().filter(|field| is_local(field)) {
        (field.set)(&mut merged, (field.get)(&local));
    }
    (merged != Policies::default()).then(|| to_stored(merged))
}

/// The names of the local policies that a level has at the source, and not here.
fn missing_here(source: &Policies, local: &Policies) -> Vec<&'static str> {
    let is_missing = |field: &&Field| {
        is_local(field) && (field.get)(source).is_some() && (field.get)(local).is_none()
    };
    FIELDS.iter().filter(is_missing).map(|field| field.name).collect()
}

impl CatalogContents {
    /// A warning for each of the source's namespaces and topics that has a policy which is not copied, unless its copy has one too.
    #[must_use]
    pub fn uncopied_policies(&self, copies: &Self) -> Vec<String> {
        let namespaces = self.namespaces.iter().map(|(name, value)| {
            let local = own_of(copies.namespaces.get(name).and_then(|it| it.policies));
            (name.to_string(), missing_here(&own_of(value.policies), &local))
        });
        let topics = self.topics.iter().map(|(id, topic)| {
            let local = copies.topics.get(id).map(|it| it.own_policies()).unwrap_or_default();
            (topic.name.to_string(), missing_here(&topic.own_policies(), &local))
        });
        let all = namespaces.chain(topics).filter(|(_, missing)| !missing.is_empty());
        all.map(|(scope, missing)| {
            format!(
                "{scope} sets {}, which each cluster has for itself: set that on the tenant or the cluster here",
                missing.join(", ")
            )
        })
        .collect()
    }
}

/// Puts the source's levels before the last two, this cluster's tenant and cluster. Those still give the limits that the source lacks.
pub(crate) fn insert(
    levels: &mut Vec<(&'static str, Policies)>,
    inherited: Option<&InheritedPolicies>,
) {
    let Some(inherited) = inherited else { return };
    let at = levels.len() - 2;
    for field in FIELDS.iter().filter(|field| field.kind == Kind::Data && !is_local(field)) {
        levels[at..].iter_mut().for_each(|(_, local)| (field.set)(local, None));
    }
    levels.insert(at, ("source cluster", own_of(inherited.cluster)));
    levels.insert(at, ("source tenant", own_of(inherited.tenant)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_local_policy_that_the_copy_lacks_is_missing() {
        let local = Policies { delete_lag_ms: Some(2), ..Policies::default() };
        let source = Policies { offload_after_ms: Some(1), retention_ms: Some(1), ..local };
        assert_eq!(missing_here(&source, &local), ["offload_after_ms"]);
    }

    #[test]
    fn a_copy_is_diskless_only_by_the_policy_of_its_own_cluster() {
        let on = Some(Policies { diskless: Some(1), ..Policies::default() });
        assert_eq!((with_local(on, None), with_local(None, on)), (None, on));
    }
}
