//! Stops a pool with its cluster: all bookies together, once the brokers have closed their ledgers and gone. Pure.
//!
//! Nothing is drained or deleted. Only a running bookie declares another one lost, and it counts an absence from its own start.

use serde_json::json;

use super::plan::{Action, Observed};
use crate::{
    controllers::templates::edited,
    crd::{Reason, StatusReport},
    manifest::Manifest,
};

/// On the StatefulSet: it has no replicas only because the cluster is stopped.
const STOPPED: &str = "geminga.io/stopped";

/// Whether the StatefulSet's number of replicas says nothing about the pool's bookies.
pub(super) fn was_stopped(observed: &Observed) -> bool {
    let set = observed.objects.get("StatefulSet");
    let is_marked = set.is_some_and(|set| set["metadata"]["annotations"][STOPPED] == "true");
    // The mark stays on the StatefulSet of a pool that was deleted meanwhile, which is only scaled.
    is_marked && observed.cluster.is_some()
}

/// The steps and the report. `empty_set` is the pool's StatefulSet without replicas.
pub(super) fn stop(empty_set: &Manifest, observed: &Observed) -> (Vec<Action>, StatusReport) {
    let stopping = |why: String| StatusReport::working(false, Reason::Stopping, why);
    if let Some(broker) = observed.members.brokers().next() {
        return (Vec::new(), stopping(format!("brokers stop first: waiting for {}", broker.name)));
    }
    let set =
        edited(empty_set, |object| object["metadata"]["annotations"][STOPPED] = json!("true"));
    if set.differs_from(observed.objects.get("StatefulSet")) {
        return (vec![Action::Apply(set)], stopping("all bookies stop together".into()));
    }
    let report = match observed.pods.first() {
        Some(pod) => {
            stopping(pod.trouble.clone().unwrap_or_else(|| format!("waiting for pod {}", pod.name)))
        }
        None => StatusReport::stopped(),
    };
    (Vec::new(), report)
}
