//! Observes a cluster's current state. Read-only.

use geminga_runtime::clock::Timestamp;
use k8s_openapi::api::{
    apps::v1::{Deployment, StatefulSet},
    core::v1::{Pod, Service, ServiceAccount},
    policy::v1::PodDisruptionBudget,
};
use kube::ResourceExt;
use serde_json::Value;

use super::plan::{BrokersSeen, EtcdPodSeen, Observed, PoolSeen};
use super::zones::PoolZone;
use crate::{
    controllers::{
        context::{Context, Error, Reached},
        marks::Marks,
        pods,
        pool::plan::ServerSeen,
    },
    crd::{BookiePool, CLUSTER_ACCOUNT, GemingaCluster},
    kubernetes::Namespace,
    manifest::IMAGE,
    workloads::{broker_name, broker_selector, listener_service_names},
};

pub(super) async fn observe(
    cluster: &GemingaCluster,
    marks: &Marks,
    context: &Context,
) -> Result<Observed, Error> {
    let namespace = cluster.namespace().unwrap_or_default();
    let kubernetes = Namespace::new(&context.client, &namespace);
    let name = cluster.name_any();
    let brokers = broker_name(&name);
    let mut observed = Observed::default();
    if let Some(live) = kubernetes.live::<Deployment>(&brokers).await? {
        observed.brokers = Some(brokers_seen(&live));
        observed.objects.insert(format!("Deployment/{brokers}"), live);
    }
    if marks.paused || marks.deleting_since_ms.is_some() {
        return Ok(observed); // only counted
    }
    for service in listener_service_names(&name, &cluster.spec).into_iter().chain([brokers]) {
        if let Some(live) = kubernetes.live::<Service>(&service).await? {
            observed.objects.insert(format!("Service/{service}"), live);
        }
    }
    if let Some(seen) = observed.brokers.as_mut().filter(|seen| seen.trouble.is_none()) {
        let wanted = cluster.spec.brokers.replicas;
        if seen.ready < wanted || seen.updated < wanted {
            let pods = kubernetes.list::<Pod>(&broker_selector(&name)).await?;
            let now = context.clock.now();
            seen.trouble = pods.iter().find_map(|pod| pods::trouble(pod, now));
        }
    }
    for component in ["broker", "bookie"] {
        let budget = format!("{name}-{component}");
        if let Some(live) = kubernetes.live::<PodDisruptionBudget>(&budget).await? {
            observed.objects.insert(format!("PodDisruptionBudget/{budget}"), live);
        }
    }
    let recorded = cluster.status.as_ref().and_then(|status| status.security.as_ref());
    if (cluster.spec.auth.is_some() || recorded.is_some_and(|recorded| recorded.auth.is_some()))
        && let Some(live) = kubernetes.live::<ServiceAccount>(CLUSTER_ACCOUNT).await?
    {
        observed.objects.insert(format!("ServiceAccount/{CLUSTER_ACCOUNT}"), live);
    }
    let etcd = super::etcd::bundled_name(&name);
    if let Some(live) = kubernetes.live::<StatefulSet>(&etcd).await? {
        if live["status"]["readyReplicas"] != 1 {
            let selector = format!("statefulset.kubernetes.io/pod-name={etcd}-0");
            let pods = kubernetes.list::<Pod>(&selector).await?;
            observed.unready_etcd =
                pods.first().and_then(|pod| unready_etcd(pod, context.clock.now()));
        }
        observed.objects.insert(format!("StatefulSet/{etcd}"), live);
    }
    let etcd = super::etcd::production_name(&name);
    if let Some(live) = kubernetes.live::<StatefulSet>(&etcd).await? {
        observed.objects.insert(format!("StatefulSet/{etcd}"), live);
    }
    observed.members = super::observe_members::observe(&kubernetes, &name, &cluster.spec).await?;
    observed.maintenance = super::observe_maintenance::observe(cluster, context).await?;
    let pools = kubernetes.list::<BookiePool>("").await?;
    let zoned = pools.iter().filter(|pool| pool.spec.cluster == name);
    observed.zones = zoned.filter_map(|pool| PoolZone::of(pool.name_any(), &pool.spec)).collect();
    let ours = pools.into_iter().filter(|pool| pool.spec.cluster == name);
    observed.pools = ours.map(pool_seen).collect();
    match context.reach(&namespace, &cluster.itself()).await? {
        Reached::Gone => {}
        Reached::Silent(why) => observed.server = ServerSeen::Silent(why),
        Reached::Server(server) => match server.cluster().await {
            Ok(facts) => {
                let managed =
                    cluster.status.as_ref().is_some_and(|s| !s.managed_policies.is_empty());
                if managed || cluster.spec.policies.is_some() {
                    observed.own_policies = server.policies("").await?;
                }
                observed.server = ServerSeen::Answers(facts);
            }
            Err(error) => observed.server = ServerSeen::Silent(error.to_string()),
        },
    }
    Ok(observed)
}

fn unready_etcd(pod: &Pod, now: Timestamp) -> Option<EtcdPodSeen> {
    let is_unready = !pods::is_ready(pod) && pod.metadata.deletion_timestamp.is_none();
    let revision = pod.labels().get("controller-revision-hash").filter(|_| is_unready)?;
    Some(EtcdPodSeen {
        name: pod.name_any(),
        uid: pod.uid().unwrap_or_default(),
        revision: revision.clone(),
        trouble: pods::trouble(pod, now),
    })
}

fn pool_seen(pool: BookiePool) -> PoolSeen {
    PoolSeen {
        name: pool.name_any(),
        replicas: pool.spec.replicas,
        image: pool.status.map(|status| status.image).unwrap_or_default(),
    }
}

pub(super) fn brokers_seen(live: &Value) -> BrokersSeen {
    let number = |path: &str| {
        let found = live.pointer(path).and_then(Value::as_i64).unwrap_or_default();
        i32::try_from(found).unwrap_or(i32::MAX)
    };
    // Operators before 0.3.0 did not write the annotation.
    let named = live["metadata"]["annotations"].get(IMAGE);
    let image = named.or_else(|| live.pointer("/spec/template/spec/containers/0/image"));
    let conditions = live.pointer("/status/conditions").and_then(Value::as_array);
    // A quota, or an admission rule, that refuses the pods themselves.
    let refused = conditions
        .into_iter()
        .flatten()
        .find(|condition| condition["type"] == "ReplicaFailure" && condition["status"] == "True");
    let trouble = refused.map(|condition| {
        let word = |key: &str| condition[key].as_str().unwrap_or_default();
        format!("no pod can be created: {}: {}", word("reason"), word("message"))
    });
    BrokersSeen {
        trouble,
        image: image.and_then(Value::as_str).unwrap_or_default().to_owned(),
        replicas: number("/status/replicas"),
        ready: number("/status/readyReplicas"),
        updated: number("/status/updatedReplicas"),
        settled: live.pointer("/status/observedGeneration") == live.pointer("/metadata/generation"),
    }
}
