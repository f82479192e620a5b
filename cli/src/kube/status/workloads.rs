//! Judges a cluster by what Kubernetes shows now, because the operator may not have looked yet, or may not run. Pure.
//!
//! A component without pods, and a StatefulSet that no controller has seen, prove nothing: the user may not be allowed to list
//! them, or the API server has no nodes.

use geminga_operator::{
    controllers::{
        cluster::etcd,
        pods::{is_ready, why_not_ready},
    },
    crd::{GemingaCluster, Reason},
    workloads::{CLUSTER_LABEL, COMPONENT_LABEL},
};
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::Pod};
use kube::ResourceExt;

/// Selects the pods and StatefulSets of the chart's etcd, which do not have the cluster's label.
pub(super) const ETCD_SELECTOR: &str =
    "app.kubernetes.io/name=geminga-cluster,app.kubernetes.io/component=etcd";

/// A cluster's pods, and the StatefulSets of its etcd.
pub(super) struct Workloads<'a> {
    cluster: &'a GemingaCluster,
    brokers: Vec<&'a Pod>,
    bookies: Vec<&'a Pod>,
    pub(super) etcd: Vec<&'a Pod>,
    etcd_sets: Vec<&'a StatefulSet>,
}

impl<'a> Workloads<'a> {
    pub(super) fn of(
        cluster: &'a GemingaCluster,
        pods: &'a [Pod],
        sets: &'a [StatefulSet],
    ) -> Self {
        let (name, namespace) = (cluster.name_any(), cluster.namespace());
        let etcd_names = etcd::set_names(&name);
        let is_etcd = |set: &str| etcd_names.iter().any(|known| known == set);
        let component = |component: &'static str| {
            let namespace = &namespace;
            pods.iter().filter(move |pod| {
                pod.metadata.namespace == *namespace
                    && pod.labels().get(COMPONENT_LABEL).is_some_and(|found| found == component)
            })
        };
        let is_labelled = |pod: &&Pod| pod.labels().get(CLUSTER_LABEL) == Some(&name);
        let is_member =
            |pod: &&Pod| pod.name_any().rsplit_once('-').is_some_and(|(set, _)| is_etcd(set));
        let is_ours = |set: &&StatefulSet| set.namespace() == namespace && is_etcd(&set.name_any());
        Self {
            cluster,
            brokers: component("broker").filter(is_labelled).collect(),
            bookies: component("bookie").filter(is_labelled).collect(),
            etcd: component("etcd").filter(is_member).collect(),
            etcd_sets: sets.iter().filter(is_ours).collect(),
        }
    }

    /// The number of ready brokers, if any broker's pod is shown.
    pub(super) fn brokers_ready(&self) -> Option<i32> {
        (!self.brokers.is_empty()).then(|| count_ready(&self.brokers))
    }

    /// The cause, if etcd has no majority. Brokers and bookies then fail too.
    pub(super) fn etcd_outage(&self) -> Option<String> {
        let majority = i32::try_from(self.etcd.len() / 2 + 1).unwrap_or(i32::MAX);
        shortage(&self.etcd, majority).map(|why| format!("etcd is not ready: {why}"))
    }

    /// The cause, if too few brokers or bookies are ready for any client to work.
    pub(super) fn outage(&self) -> Option<String> {
        let spec = &self.cluster.spec;
        let brokers = shortage(&self.brokers, spec.brokers.replicas.min(1));
        brokers.map(|why| format!("no broker is ready: {why}")).or_else(|| {
            let why = shortage(&self.bookies, spec.ledgers.ack_quorum)?;
            Some(format!("too few bookies are ready: {why}"))
        })
    }

    /// The work that Kubernetes has not finished.
    pub(super) fn unfinished(&self) -> Option<(Reason, String)> {
        if let Some(set) = self.etcd_sets.iter().find(|set| is_rolling(set)) {
            let why = format!("the pods of StatefulSet {} are being replaced", set.name_any());
            return Some((Reason::Rolling, why));
        }
        // An evicted broker's pod stays beside its replacement.
        let brokers = shortage(&self.brokers, self.cluster.spec.brokers.replicas);
        let members = self.etcd.iter().chain(&self.bookies).find_map(|pod| trouble(pod));
        members.or(brokers).map(|why| (Reason::Starting, why))
    }
}

fn count_ready(pods: &[&Pod]) -> i32 {
    i32::try_from(pods.iter().filter(|pod| is_ready(pod)).count()).unwrap_or(i32::MAX)
}

/// The first pod that is not ready, if fewer than `needed` are.
fn shortage(pods: &[&Pod], needed: i32) -> Option<String> {
    let mut unready = pods.iter().filter(|pod| !is_ready(pod));
    unready.find_map(|pod| trouble(pod)).filter(|_| count_ready(pods) < needed)
}

/// A pod that is being deleted stays ready until its probe fails.
fn trouble(pod: &Pod) -> Option<String> {
    let terminating = || pod.metadata.deletion_timestamp.as_ref().map(|_| "Terminating".to_owned());
    let why = why_not_ready(pod).or_else(terminating)?;
    Some(format!("pod {}: {why}", pod.name_any()))
}

fn is_rolling(set: &StatefulSet) -> bool {
    serde_json::to_value(set).is_ok_and(|set| etcd::is_rolling(&set))
}
