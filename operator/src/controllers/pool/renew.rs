//! Gives an empty volume to a bookie that was drained without the pool's knowledge, and that is wanted. Pure.
//!
//! An uninstall deletes the status with its drain notes, but the server completes the drain. The bookie then never starts on its
//! volume again, and says that it was decommissioned. It says so only on the auditor's evidence, so that confirms the drain (DC1).

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;

use super::plan::{Action, PodSeen, View, Work, bookie, ordinal};
use crate::{controllers::pods, crd::Reason, workloads::pod_of_claim};

/// Whether this pod's bookie did not start because its drain is complete. Its log says nothing about a claim that is newer.
pub(super) fn is_decommissioned(pod: &Pod, claims: &[PersistentVolumeClaim]) -> bool {
    let Some(end) = pods::last_end(pod) else { return false };
    let (Some(log), Some(ended)) = (&end.message, &end.finished_at) else { return false };
    let name = pod.name_any();
    let mut own = claims.iter().filter(|it| pod_of_claim(&it.name_any()) == Some(name.as_str()));
    log.contains(&format!("bookie {name} was decommissioned"))
        && own.all(|it| it.metadata.creation_timestamp.as_ref().is_some_and(|at| at.0 <= ended.0))
}

impl View<'_> {
    /// Deletes the claims and then the pod of one such bookie. Its StatefulSet makes both again.
    pub(super) fn renew_drained(&self, replicas: i32, work: &mut Work) {
        let Ok(facts) = self.same_cluster() else { return };
        // Claims are read after pods, so those of a pod that is being deleted may be its successor's.
        let is_drained = |pod: &&PodSeen| {
            pod.decommissioned
                && pod.stopped
                && !pod.terminating
                && bookie(facts, &pod.name).is_none()
                && ordinal(&self.set, &pod.name).is_some_and(|ordinal| ordinal < replicas)
                && !work.notes.iter().any(|note| note.bookie == pod.name)
        };
        let found = self.observed.pods.iter().find(is_drained);
        let Some(pod) = found.filter(|_| work.replacing.is_none()) else { return };
        let claims = self.claims(&pod.name).into_iter().filter(|claim| !claim.terminating);
        work.then.extend(claims.map(|claim| Action::DiscardClaim {
            claim: claim.name.clone(),
            uid: claim.uid.clone(),
        }));
        work.then.push(Action::Replace { pod: pod.name.clone(), uid: pod.uid.clone() });
        let why = format!("{} was drained, and starts again on an empty volume", pod.name);
        work.working.insert(0, (Reason::Starting, why));
        work.replacing = Some(pod.name.clone());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn exit(bookie: &str) -> Value {
        let log = format!("error: bookie {bookie} was decommissioned");
        json!({"terminated": {"exitCode": 1, "message": log, "finishedAt": "2026-01-02T00:00:00Z"}})
    }

    fn is_drained(state: &Value, last: &Value, claim_created: &str) -> bool {
        let pod = json!({"metadata": {"name": "a-bookie-1"}, "status": {"containerStatuses": [{
            "name": "bookie", "image": "i", "imageID": "", "ready": false, "restartCount": 1,
            "state": state, "lastState": last,
        }]}});
        let claim =
            json!({"metadata": {"name": "data-a-bookie-1", "creationTimestamp": claim_created}});
        let pod: Pod = from_value(pod).expect("a pod");
        let claim: PersistentVolumeClaim = from_value(claim).expect("a claim");
        is_decommissioned(&pod, &[claim])
    }

    #[test]
    fn only_the_latest_exit_of_this_bookie_on_these_claims_counts() {
        let (older, newer) = ("2026-01-01T00:00:00Z", "2026-01-03T00:00:00Z");
        let (own, waiting) = (exit("a-bookie-1"), json!({"waiting": {}}));
        assert!(is_drained(&waiting, &own, older));
        assert!(!is_drained(&waiting, &own, newer));
        assert!(!is_drained(&waiting, &exit("a-bookie-10"), older));
        assert!(!is_drained(&json!({"terminated": {"exitCode": 137}}), &own, older));
    }
}
