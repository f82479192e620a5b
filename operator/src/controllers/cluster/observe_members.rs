//! Observes all brokers and bookies of a cluster, for its own plan and for those of its pools. Read-only.

use std::collections::BTreeSet;

use k8s_openapi::api::{
    apps::v1::{Deployment, StatefulSet},
    core::v1::{ConfigMap, Pod},
};
use kube::ResourceExt;
use serde_json::json;

use super::members::{Member, MembersSeen};
use crate::{
    controllers::{context::Error, pods},
    crd::{BookiePool, CA_KEY, GemingaClusterSpec},
    kubernetes::Namespace,
    workloads::{CLUSTER_LABEL, POOL_LABEL, bookie_selector, broker_name},
};

/// Workloads are read before pods, so that a pod of a template that has just been replaced is not missed.
pub(in crate::controllers) async fn observe(
    kubernetes: &Namespace<'_>,
    cluster: &str,
    spec: &GemingaClusterSpec,
) -> Result<MembersSeen, Error> {
    let mut seen = MembersSeen::default();
    let mut templates = Vec::new();
    if let Some(live) = kubernetes.live::<Deployment>(&broker_name(cluster)).await? {
        let brokers = super::observe::brokers_seen(&live);
        seen.brokers_roll = !brokers.settled || brokers.updated < brokers.replicas;
        templates.extend(Member::of_workload("Deployment", &live));
    }
    for set in kubernetes.list::<StatefulSet>(&bookie_selector(cluster)).await? {
        let live = json!(set);
        templates.extend(Member::of_workload("StatefulSet", &live));
        if let Some(member) = Member::of_deleted_pool(&live).filter(|_| !spec.stopped)
            && let Some(pool) = set.labels().get(POOL_LABEL)
            && kubernetes.get::<BookiePool>(pool).await?.is_none()
        {
            templates.push(member);
        }
    }
    for pod in kubernetes.list::<Pod>(&format!("{CLUSTER_LABEL}={cluster}")).await? {
        // An evicted pod can stay listed for days.
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        if !matches!(phase, Some("Failed" | "Succeeded")) {
            let name = format!("pod {}", pod.name_any());
            seen.all.extend(Member::of_pod(name, &json!(pod.spec), pods::is_ready(&pod)));
        }
    }
    seen.all.extend(templates);
    let wanted = spec.tls.as_ref().map(|tls| &tls.ca_config_map);
    let used = seen.all.iter().filter_map(|member| member.ca_config_map.as_ref());
    let maps: BTreeSet<String> = used.chain(wanted).cloned().collect();
    if maps.len() > 1 {
        for name in maps {
            let map = kubernetes.get::<ConfigMap>(&name).await?;
            let pem = map.and_then(|map| map.data?.remove(CA_KEY));
            seen.authorities.extend(pem.map(|pem| (name, pem)));
        }
    }
    Ok(seen)
}
