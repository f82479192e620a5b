//! Keeps old and new pods on one etcd while its endpoints change. Pure.
//!
//! The chart's bundled etcd listens as the chart's values say, and also on the URLs in an annotation of its pod template. The
//! annotation is the operator's own field, so Helm and Argo CD leave it alone, and Kubernetes restarts etcd when it changes.
//! Without it etcd is as closed as the values say.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{
    members::host,
    plan::{Action, Observed},
};
use crate::{crd::GemingaClusterSpec, manifest::Manifest, workloads::Owner};

/// On the bundled etcd's pod template: more client URLs, each after a comma.
const ALSO_LISTEN: &str = "geminga.io/also-listen";
/// The reference to the annotation in etcd's arguments.
const VARIABLE: &str = "$(ALSO_LISTEN)";

/// The name of the bundled etcd's StatefulSet and Service.
pub(super) fn bundled_name(cluster: &str) -> String {
    format!("{cluster}-etcd")
}

/// The name of the production preset's StatefulSet.
pub(super) fn production_name(cluster: &str) -> String {
    format!("{cluster}-etcd-ha")
}

/// The names that the StatefulSet of the chart's etcd may have.
#[must_use]
pub fn set_names(cluster: &str) -> [String; 2] {
    [bundled_name(cluster), production_name(cluster)]
}

/// Whether a change of this StatefulSet has not reached all of its pods.
#[must_use]
pub fn is_rolling(set: &Value) -> bool {
    let status = &set["status"];
    // Without a controller, nothing would end the wait.
    status["observedGeneration"].is_number()
        && (status["observedGeneration"] != set["metadata"]["generation"]
            || status["currentRevision"] != status["updateRevision"])
}

/// The StatefulSet of the chart's etcd, while it is rolling.
pub(super) fn rolling_set(owner: &Owner, observed: &Observed) -> Option<String> {
    set_names(&owner.name)
        .into_iter()
        .find(|name| observed.objects.get(&format!("StatefulSet/{name}")).is_some_and(is_rolling))
}

/// The change that makes the bundled etcd listen on the ports that members still use, and on no others.
pub(super) fn bundled_listeners(owner: &Owner, observed: &Observed) -> Option<Manifest> {
    let name = bundled_name(&owner.name);
    let template = &observed.objects.get(&format!("StatefulSet/{name}"))?["spec"]["template"];
    let containers = template["spec"]["containers"].as_array()?;
    let mut args = containers.iter().filter_map(|one| one["args"].as_array()).flatten();
    let own = args.find_map(|arg| arg.as_str()?.strip_suffix(VARIABLE))?;
    let service = format!("{name}.{}.svc", owner.namespace);
    let used = observed.members.all.iter().flat_map(|member| &member.etcd);
    let urls: BTreeSet<String> = used
        .filter(|endpoint| host(endpoint) == service)
        .map(|endpoint| endpoint.replace(&service, "0.0.0.0"))
        .filter(|url| !own.contains(url))
        .collect();
    let wanted: String = urls.iter().flat_map(|url| [",", url.as_str()]).collect();
    if template["metadata"]["annotations"][ALSO_LISTEN].as_str().unwrap_or_default() == wanted {
        return None;
    }
    Some(Manifest::new(json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {"name": name, "namespace": owner.namespace},
        "spec": {"template": {"metadata": {"annotations": {ALSO_LISTEN: wanted}}}},
    })))
}

/// Replaces a pod that is outdated and not ready. Its StatefulSet would wait for it, even if the new template is the cure.
pub(super) fn stuck_pod(owner: &Owner, observed: &Observed) -> Option<Action> {
    let pod = observed.unready_etcd.as_ref()?;
    let set = observed.objects.get(&format!("StatefulSet/{}", bundled_name(&owner.name)))?;
    let is_current = set["status"]["observedGeneration"] == set["metadata"]["generation"];
    let revision = set["status"]["updateRevision"].as_str().filter(|_| is_current)?;
    (pod.revision != revision)
        .then(|| Action::ReplaceEtcd { pod: pod.name.clone(), uid: pod.uid.clone() })
}

/// The reason why brokers that work keep their etcd for now. On an empty etcd they would found a second cluster, but a bookie
/// that has data starts only on its own cluster's.
pub(super) fn awaited_bookie(spec: &GemingaClusterSpec, observed: &Observed) -> Option<String> {
    let (members, endpoints) = (&observed.members, &spec.etcd.endpoints);
    let mut brokers = members.brokers().peekable();
    let moves = brokers.peek().is_some() && brokers.all(|one| !one.shares_etcd_host(endpoints));
    let mut bookies = members.all.iter().filter(|member| !member.is_broker).peekable();
    let is_untried = bookies.peek().is_some()
        && !bookies.any(|one| one.ready && one.shares_etcd_host(endpoints));
    (moves && is_untried).then(|| {
        format!(
            "brokers keep their etcd until a bookie is ready with {}, which must have this cluster's keys",
            endpoints.join(",")
        )
    })
}
