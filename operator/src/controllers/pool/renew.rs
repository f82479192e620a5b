//! Gives an empty volume to a bookie that was drained without the pool's knowledge, and that is wanted. Pure.
//!
//! An uninstall deletes the status with its drain notes, but the server completes the drain. The bookie then never starts on its
//! volume again, and says that it was decommissioned. It says so only on the auditor's evidence, so that confirms the drain (DC1).

use super::plan::{Action, PodSeen, View, Work, bookie, ordinal};
use crate::crd::Reason;

/// Whether the log of this bookie says that it did not start because its drain is complete.
pub(super) fn is_decommissioned(bookie: &str, log: &str) -> bool {
    log.contains(&format!("bookie {bookie} was decommissioned"))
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
