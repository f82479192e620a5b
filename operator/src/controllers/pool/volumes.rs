//! Volumes grow, never shrink. An expansion that Kubernetes refuses blocks nothing else. Pure.

use super::plan::{Action, ClaimSeen, Observed, View, Work, count, ordinal};
use crate::{
    crd::{BookiePoolSpec, Reason},
    quantity,
    workloads::pod_of_claim,
};

impl View<'_> {
    /// Expands the claims. The claim template follows once every claim has accepted the size. Returns the size of the template.
    pub(super) fn volumes(&self, spec: &BookiePoolSpec, work: &mut Work) -> String {
        let size = &spec.storage.size;
        let set = self.observed.set.as_ref();
        let Some(wanted) = quantity::bytes(size) else {
            let why = format!("spec.storage.size: {size:?} is not a valid size");
            work.stuck.push((Reason::InvalidSpec, why));
            return set.map_or_else(|| size.clone(), |set| set.storage.clone());
        };
        let members = spec.replicas.max(set.map_or(0, |set| set.replicas));
        let ours = |claim: &&ClaimSeen| {
            let pod = pod_of_claim(&claim.name);
            let ordinal = pod.and_then(|pod| ordinal(&self.set, pod));
            !claim.terminating && ordinal.is_some_and(|ordinal| ordinal < members)
        };
        for claim in self.observed.claims.iter().filter(ours) {
            volume(claim, size, wanted, work);
        }
        let Some(set) = set else { return size.clone() };
        match quantity::bytes(&set.storage) {
            Some(has) if has < wanted && work.expansions.is_empty() => {
                work.orphans = true;
                work.then.push(Action::Orphan(self.set.clone()));
                work.growing = Some("the StatefulSet is being recreated".into());
                size.clone()
            }
            // As it is written there: the same size in other words would be a change that the API refuses.
            _ => set.storage.clone(),
        }
    }
}

/// Refuses another number of disks than the bookies have. The API server cannot, if the pool was deleted and created again.
pub(super) fn check_disks(spec: &BookiePoolSpec, observed: &Observed) -> Result<(), String> {
    let set = observed.objects.get("StatefulSet");
    let claims = set.and_then(|set| set["spec"]["volumeClaimTemplates"].as_array());
    // After a reinstall only the claims are left: data-POD, data1-POD and so on.
    let of_volumes = || {
        let kept = observed.claims.iter().filter(|claim| !claim.terminating);
        let disks = kept.filter_map(|claim| claim.name.strip_prefix("data")?.split_once('-'));
        disks.map(|(number, _)| number.parse::<i32>().unwrap_or_default().saturating_add(1)).max()
    };
    match claims.map(|claims| count(claims.len())).or_else(of_volumes) {
        Some(disks) if disks != spec.storage.disk_count() => Err(format!(
            "spec.storage.disks: the existing bookies have {disks}: create this pool again with that number, and use another pool for the new one"
        )),
        _ => Ok(()),
    }
}

fn volume(claim: &ClaimSeen, size: &str, wanted: u128, work: &mut Work) {
    let ClaimSeen { name, requested, capacity, growth, .. } = claim;
    match quantity::bytes(requested) {
        Some(requests) if requests > wanted => {
            let why = format!(
                "claim {name} has {requested}, spec.storage.size is {size}: volumes never shrink"
            );
            work.stuck.push((Reason::VolumesNeverShrink, why));
        }
        // Kubernetes expands only claims that are bound.
        _ if capacity.is_empty() => {}
        Some(requests) if requests < wanted => {
            work.expansions.push(Action::Grow { claim: name.clone(), size: size.to_owned() });
            work.growing.get_or_insert(format!("claim {name} grows to {size}"));
        }
        _ if quantity::bytes(capacity).is_some_and(|has| has < wanted) => {
            let growth = growth.as_ref().map(|growth| format!(", {growth}")).unwrap_or_default();
            work.growing.get_or_insert(format!("claim {name} has {capacity} of {size}{growth}"));
        }
        _ => {}
    }
}
