//! Replaces a bookie's lost disk on request (D7). Pure.
//!
//! ```text
//! check ─► note ─► template with a switch ─► delete claim and pod ─► switch on for the new pod ─► pod is ready: switch off
//! ```
//! The permission to take a new incarnation is a setting that every released image knows. The switch is a pod annotation, which the
//! kubelet copies into that setting whenever it starts the container. It is off in the template, so another pod that Kubernetes
//! recreates meanwhile has no permission. The switch is not part of the template's hash, and causes no restart.

use serde_json::json;

use super::plan::{Action, PodSeen, View, Work, bookie, ordinal};
use crate::{
    controllers::templates::{append, edited},
    crd::{Reason, ReplaceRequest, Replacement, ReplacementState},
    manifest::Manifest,
};

/// On a pod: whether its bookie may take a new incarnation.
pub(super) const PERMISSION: &str = "geminga.io/take-new-incarnation";

/// The StatefulSet whose new pods can get the permission.
pub(super) fn with_switch(set: &Manifest) -> Manifest {
    edited(set, |object| {
        object["spec"]["template"]["metadata"]["annotations"][PERMISSION] = json!("false");
        let from =
            json!({"fieldRef": {"fieldPath": format!("metadata.annotations['{PERMISSION}']")}});
        let variable = json!({"name": "GEMINGA_BOOKIE_TAKE_NEW_INCARNATION", "valueFrom": from});
        append(object, "bookie", "env", variable);
    })
}

fn permit(pod: &PodSeen, allowed: bool) -> Action {
    Action::Permit { pod: pod.name.clone(), uid: pod.uid.clone(), allowed }
}

impl View<'_> {
    /// Answers a new request, or continues the accepted one. Returns the answer for the status.
    pub(super) fn replacement(
        &self,
        annotation: &str,
        template: &str,
        replicas: i32,
        work: &mut Work,
    ) -> Option<Replacement> {
        let last = self.before.replacement.as_ref();
        let accepted = last
            .filter(|last| last.state == ReplacementState::Replacing)
            .and_then(|last| ReplaceRequest::parse(&last.request));
        let is_new = !annotation.is_empty() && last.is_none_or(|last| last.request != annotation);
        let (request, is_new) = match (ReplaceRequest::parse(annotation), accepted) {
            (Some(new), None) if is_new => (new, true),
            (Some(new), Some(accepted)) if is_new && new.pod == accepted.pod => (new, true),
            (_, Some(accepted)) => (accepted, false),
            (None, None) if is_new => {
                return Some(Replacement {
                    request: annotation.to_owned(),
                    state: ReplacementState::Refused,
                    message: "the request is not valid: use geminga kube replace POD".into(),
                });
            }
            (_, None) => return last.cloned(),
        };
        let (state, message) = self.replacement_step(&request, is_new, template, replicas, work);
        let answer = Replacement { request: request.to_string(), state, message };
        if state == ReplacementState::Replacing {
            work.noted.extend(is_new.then(|| Action::NoteReplacement(answer.clone())));
            work.working.insert(0, (Reason::Starting, answer.message.clone()));
            work.replacing = Some(request.pod);
        }
        Some(answer)
    }

    /// Withdraws the permission from every pod whose replacement has ended.
    pub(super) fn withdraw_permissions(&self, work: &mut Work) {
        for pod in &self.observed.pods {
            if pod.permission == Some(true) && work.replacing.as_ref() != Some(&pod.name) {
                work.then.push(permit(pod, false));
            }
        }
    }

    fn replacement_step(
        &self,
        request: &ReplaceRequest,
        is_new: bool,
        template: &str,
        replicas: i32,
        work: &mut Work,
    ) -> (ReplacementState, String) {
        let name = request.pod.as_str();
        if ordinal(&self.set, name).is_none_or(|ordinal| ordinal >= replicas) {
            return (ReplacementState::Refused, format!("{name} is not a bookie of this pool"));
        }
        let mut claims = self.claims(name);
        let old = claims.iter().copied().find(|claim| claim.uid == request.claim_uid);
        if is_new && old.is_none() {
            let why = format!("the claim of {name} has changed since the request");
            return (ReplacementState::Refused, why);
        }
        let intact = old.filter(|claim| !claim.terminating);
        if (is_new || intact.is_some())
            && !request.force
            && let Some(why) = self.risk(name)
        {
            return (ReplacementState::Refused, why);
        }
        let pod = self.pod(name);
        let on_new_volume = pod.filter(|pod| old.is_none() && !pod.terminating);
        if on_new_volume.is_some_and(|pod| pod.ready && self.serves(pod)) {
            return (ReplacementState::Done, format!("{name} runs on a new volume"));
        }
        if let Some(pod) = on_new_volume.filter(|pod| pod.template == template)
            && let Some(allowed) = pod.permission
        {
            work.then.extend((!allowed).then(|| permit(pod, true)));
            return (ReplacementState::Replacing, format!("{name} is starting on a new volume"));
        }
        work.needs_switch = true;
        // All disks of the bookie go. The request's claim is last, since later claims may be new once it is being deleted.
        claims.retain(|claim| !claim.terminating && (is_new || intact.is_some()));
        claims.sort_by_key(|claim| claim.uid == request.claim_uid);
        work.then.extend(claims.iter().map(|claim| Action::DiscardClaim {
            claim: claim.name.clone(),
            uid: claim.uid.clone(),
        }));
        work.then
            .extend(pod.map(|pod| Action::ForceDelete { pod: name.into(), uid: pod.uid.clone() }));
        let step = match old {
            Some(claim) => format!("waiting until claim {} is gone", claim.name),
            None => "waiting for its new pod".to_owned(),
        };
        (ReplacementState::Replacing, format!("the disk of {name} is being replaced: {step}"))
    }

    /// The reason why the bookie's volume must not be deleted, if any. If every acknowledged entry is on at least two bookies, one
    /// disk can be given up while all the others are intact.
    fn risk(&self, name: &str) -> Option<String> {
        let facts = match self.same_cluster() {
            Ok(facts) => facts,
            Err((_, why)) => return Some(format!("the other copies cannot be checked: {why}")),
        };
        let own = bookie(facts, name);
        if own.is_some_and(|own| own.registered) {
            return Some(format!("bookie {name} is running, so its disk is not lost"));
        }
        let mut others = facts.bookies.iter().filter(|other| other.id != name);
        let cause = match others.find(|other| !other.registered || other.limbo) {
            Some(other) if other.registered => format!("bookie {} is in limbo", other.id),
            Some(other) => format!("bookie {} is down too", other.id),
            None if self.observed.cluster.as_ref().is_some_and(|c| c.ledgers.ack_quorum < 2) => {
                "ledgers.ackQuorum is 1".to_owned()
            }
            None if facts.lost > u32::from(own.is_some_and(|own| own.lost)) => {
                "the ledgers of another lost disk are not copied yet".to_owned()
            }
            None => return None,
        };
        Some(format!("{cause}, so {name} may have the last copy of acknowledged messages"))
    }
}
