//! Observes the state that a cluster's maintenance depends on. Read-only.

use std::time::Duration;

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, Pod},
};
use kube::{Api, ResourceExt, api::ListParams};

use super::{health::LeftClaim, maintenance::MaintenanceSeen};
use crate::{
    controllers::{
        context::{Context, Error},
        marks::Marks,
        pods::is_newly_ready,
        pool::{deleted::DeletedSeen, observe::workload},
    },
    crd::{BookiePool, GemingaCluster, OPERATOR_VERSION},
    kubernetes::Namespace,
    workloads::{POOL_LABEL, bookie_selector},
};

/// A deleted pool is drained after one resync interval, or after this time if that is shorter.
const DRAIN_DELAY_MAX: Duration = Duration::from_secs(60);
/// No bookie is evicted for this long after one has started. A writer lists a ledger only when it gives a slot up or closes it.
const SETTLE: Duration = Duration::from_secs(60);

pub(super) async fn observe(
    cluster: &GemingaCluster,
    context: &Context,
) -> Result<MaintenanceSeen, Error> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let kubernetes = Namespace::new(&context.client, &namespace);
    let now = context.clock.now();
    let delay = context.resync.min(DRAIN_DELAY_MAX);
    let mut seen = MaintenanceSeen {
        now_ms: i64::try_from(now.0).unwrap_or(i64::MAX),
        drain_delay_ms: i64::try_from(delay.as_millis()).unwrap_or(i64::MAX),
        ..MaintenanceSeen::default()
    };
    // A pool is older than its StatefulSet and its claims, and is read after them, so a new pool never looks deleted.
    let claims = kubernetes.list::<PersistentVolumeClaim>(&bookie_selector(&name)).await?;
    let sets = kubernetes.list::<StatefulSet>(&bookie_selector(&name)).await?;
    let mut pools = kubernetes.list::<BookiePool>("").await?;
    pools.retain(|pool| pool.spec.cluster == name);
    for pool in &pools {
        add_pool(pool, &mut seen);
    }
    let pods = kubernetes.list::<Pod>(&bookie_selector(&name)).await?;
    seen.started_bookie =
        pods.iter().find(|pod| is_newly_ready(pod, now, SETTLE)).map(ResourceExt::name_any);
    for claim in claims.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none()) {
        let Some(pool) = claim.labels().get(POOL_LABEL) else { continue };
        if !pools.iter().any(|live| live.name_any() == *pool)
            && !sets.iter().any(|set| set.labels().get(POOL_LABEL) == Some(pool))
        {
            seen.left_claims.push(LeftClaim { name: claim.name_any(), pool: pool.clone() });
        }
    }
    for set in sets {
        let Some(pool) = set.labels().get(POOL_LABEL).cloned() else { continue };
        let uid = cluster.metadata.uid.as_ref();
        let is_ours = set.owner_references().iter().any(|owner| Some(&owner.uid) == uid);
        if is_ours && !pools.iter().any(|live| live.name_any() == pool) {
            let left = workload(&kubernetes, &name, &pool, now).await?;
            seen.deleted_pools.push(DeletedSeen { name: pool, left });
        }
    }
    if cluster.awaits_operator_upgrade() {
        seen.rolling_cluster = rolling_cluster(cluster, &kubernetes, context).await?;
    }
    Ok(seen)
}

fn add_pool(pool: &BookiePool, seen: &mut MaintenanceSeen) {
    let status = pool.status.clone().unwrap_or_default();
    if status.ready < status.replicas.min(pool.spec.replicas) {
        seen.unready_pool = Some(pool.name_any());
    }
    seen.refused_images.push(status.refused_image.clone());
    if status.cluster_id.is_none() {
        seen.new_pools.push(pool.name_any());
    }
    let marks = Marks::of(&pool.metadata);
    if marks.paused || marks.dry_run {
        return;
    }
    if status.operator_version == OPERATOR_VERSION {
        seen.has_outdated_pool |= status.updated < status.replicas;
    } else {
        seen.unseen_pool = Some(pool.name_any());
    }
}

/// Looks in all namespaces, or in the cluster's own if the operator watches only that.
async fn rolling_cluster(
    own: &GemingaCluster,
    kubernetes: &Namespace<'_>,
    context: &Context,
) -> Result<Option<String>, Error> {
    let everywhere = Api::<GemingaCluster>::all(context.client.clone());
    let clusters = match everywhere.list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.is_forbidden() => {
            kubernetes.list::<GemingaCluster>("").await?
        }
        listed => listed?.items,
    };
    let rolling = clusters.iter().find(|other| {
        other.metadata.uid != own.metadata.uid
            && !Marks::of(&other.metadata).paused
            && !other.awaits_operator_upgrade()
            && other.status.as_ref().is_some_and(|status| status.upgrade.rolls_for_operator)
    });
    Ok(rolling
        .map(|other| format!("{}/{}", other.namespace().unwrap_or_default(), other.name_any())))
}
