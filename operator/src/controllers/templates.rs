//! Changes to manifests that come from the state of a cluster, and not from a spec. Pure.

use serde_json::{Value, json};

use crate::{
    crd::RESTART,
    manifest::{Manifest, TEMPLATE, hash},
    workloads::template_hash,
};

/// A changed copy, with a new hash.
pub(super) fn edited(manifest: &Manifest, edit: impl FnOnce(&mut Value)) -> Manifest {
    let mut object = manifest.object().clone();
    edit(&mut object);
    Manifest::new(object)
}

/// Appends an item to a list of a workload's container, such as its `env`.
pub(super) fn append(workload: &mut Value, container: &str, list: &str, item: Value) {
    let all = workload["spec"]["template"]["spec"]["containers"].as_array_mut();
    let found = all.into_iter().flatten().find(|one| one["name"] == container);
    if let Some(list) = found.and_then(|found| found[list].as_array_mut()) {
        list.push(item);
    }
}

/// Keeps the brokers that a roll is about to delete from counting when the new ones are spread. This is not part of the template's
/// hash, and a `live` Deployment gets it only with a change that replaces its pods anyway. Bookies are replaced in place, so all of
/// them must count.
pub(super) fn evenly_rolled(brokers: Manifest, live: &Value) -> Manifest {
    const CONSTRAINTS: &str = "/spec/template/spec/topologySpreadConstraints";
    let stays =
        live["spec"]["template"]["metadata"]["annotations"][TEMPLATE] == template_hash(&brokers);
    if stays && live.pointer(&format!("{CONSTRAINTS}/0/matchLabelKeys")).is_none() {
        return brokers;
    }
    edited(&brokers, |object| {
        let constraints = object.pointer_mut(CONSTRAINTS).and_then(Value::as_array_mut);
        for constraint in constraints.into_iter().flatten() {
            constraint["matchLabelKeys"] = json!(["pod-template-hash"]);
        }
    })
}

/// Puts the value of `geminga.io/restart` into the pod template and its hash. Without a value nothing changes.
pub(super) fn restarted(workload: Manifest, restart: &str) -> Manifest {
    if restart.is_empty() {
        return workload;
    }
    edited(&workload, |object| {
        let annotations = &mut object["spec"]["template"]["metadata"]["annotations"];
        annotations[RESTART] = json!(restart);
        let changed = hash(annotations);
        annotations[TEMPLATE] = json!(changed);
    })
}
