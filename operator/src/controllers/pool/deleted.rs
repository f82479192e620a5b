//! Plans the drain of a pool that was deleted while its cluster exists. Pure.
//!
//! A pool's StatefulSet and Service have two owners, the pool and its cluster, and Kubernetes deletes them only when both are gone.
//! The cluster's controller drains a StatefulSet that has lost its pool. There is no finalizer, so no uninstall waits for the
//! operator, and a pool that is created again gets its bookies back.

use serde::Deserialize;
use serde_json::json;

use super::plan::{Action, Observed, View, Work};
use crate::{
    controllers::templates::edited,
    crd::{BookiePoolStatus, DeletedPool, Reason},
    manifest::Manifest,
    server::ClusterFacts,
    workloads::set_name,
};

/// The objects that a deleted pool left.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeletedSeen {
    /// The name of the pool.
    pub name: String,
    /// Its StatefulSet, Service, pods and claims.
    pub left: Observed,
}

/// Adds the cluster as the second owner.
pub(super) fn also_owned(manifest: Manifest, cluster: &str, uid: Option<&str>) -> Manifest {
    let Some(uid) = uid else { return manifest };
    edited(&manifest, |object| {
        if let Some(owners) = object["metadata"]["ownerReferences"].as_array_mut() {
            owners.push(json!({
                "apiVersion": "geminga.io/v1alpha1", "kind": "GemingaCluster", "name": cluster, "uid": uid,
            }));
        }
    })
}

/// Stops the bookies with their cluster. When it starts again, their volumes bring them back and the drain continues.
pub(in crate::controllers) fn stop(seen: &DeletedSeen) -> Option<Action> {
    let runs = seen.left.set.as_ref().is_some_and(|set| set.replicas > 0);
    runs.then(|| Action::Scale { set: set_name(&seen.name), replicas: 0 })
}

/// Scales the pool down to zero, and then deletes its objects. Updates `note`, and returns the steps and their description.
pub(in crate::controllers) fn drain(
    seen: &DeletedSeen,
    note: &mut DeletedPool,
    facts: Result<&ClusterFacts, &str>,
) -> (Vec<Action>, (Reason, String)) {
    let before = BookiePoolStatus {
        cluster_id: note.cluster_id.clone(),
        drains: note.drains.clone(),
        ..BookiePoolStatus::default()
    };
    let view = View { set: set_name(&seen.name), before: &before, observed: &seen.left, facts };
    let mut work = Work::default();
    let replicas = view.members(0, &mut work);
    let running = seen.left.set.as_ref().map_or(0, |set| set.replicas);
    let is_empty = running.max(replicas) == 0 && seen.left.pods.is_empty() && work.notes.is_empty();
    let mut actions = work.noted;
    if replicas != running {
        actions.push(Action::Scale { set: view.set.clone(), replicas });
    }
    actions.extend(work.then);
    if is_empty && view.same_cluster().is_ok() {
        let uid = |kind: &str| {
            let uid = seen.left.objects.get(kind).and_then(|live| live["metadata"]["uid"].as_str());
            uid.unwrap_or_default().to_owned()
        };
        let (set_uid, service_uid) = (uid("StatefulSet"), uid("Service"));
        actions.push(Action::Remove { set: view.set.clone(), set_uid, service_uid });
    }
    note.drains = work.notes;
    let otherwise = || (Reason::Draining, "its objects are being deleted".to_owned());
    (actions, work.working.into_iter().next().unwrap_or_else(otherwise))
}
