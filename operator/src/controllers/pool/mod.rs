//! The controller for bookie pools.

pub mod deleted;
mod members;
pub(super) mod observe;
pub mod plan;
mod renew;
mod replace;
mod roll;
mod stop;
mod volumes;

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, Pod, Service},
};
use kube::ResourceExt;

use self::plan::{Action, Plan, plan};
use super::{
    context::{Context, Error},
    cycle::Controlled,
    marks::Marks,
};
use crate::{
    crd::{BookiePool, BookiePoolStatus, ClusterKind, ClusterRef, GemingaClusterSpec, Reason},
    kubernetes::Namespace,
    workloads::Owner,
};

impl BookiePool {
    pub(super) fn owner(&self) -> Owner {
        Owner {
            kind: "BookiePool",
            name: self.name_any(),
            namespace: self.namespace().unwrap_or_default(),
            uid: self.uid().unwrap_or_default(),
        }
    }

    fn cluster_ref(&self) -> ClusterRef {
        ClusterRef { kind: ClusterKind::GemingaCluster, name: self.spec.cluster.clone() }
    }

    /// Reads only, then decides; with the spec of `cluster` in place of the stored one.
    pub(super) async fn plan_in(
        &self,
        cluster: Option<&GemingaClusterSpec>,
        marks: &Marks,
        context: &Context,
    ) -> Result<Plan, Error> {
        let mut observed = observe::observe(self, marks, context).await?;
        if let Some(cluster) = cluster.or(observed.cluster.as_ref()) {
            let (namespace, name) = (self.owner().namespace, &self.spec.cluster);
            observed.cluster = Some(context.on_platform(&namespace, name, cluster).await?);
        }
        Ok(plan(&self.owner(), &self.spec, marks, &self.before(), &observed))
    }
}

impl Controlled for BookiePool {
    type Action = Action;

    // Whether a bookie may be replaced or drained depends on the other pools: each sees what the turn before it did.
    fn alone(&self) -> Option<String> {
        Some(format!("{}/{}", self.namespace().unwrap_or_default(), self.spec.cluster))
    }

    async fn plan(&self, marks: &Marks, context: &Context) -> Result<Plan, Error> {
        let planned = self.plan_in(None, marks, context).await?;
        let drains = &planned.status.drains;
        let left = (!drains.is_empty()).then(|| drains.iter().map(|drain| drain.bytes_left).sum());
        let namespace = self.namespace().unwrap_or_default();
        context.metrics.on_drain(&namespace, &self.name_any(), left);
        Ok(planned)
    }

    async fn apply(
        &self,
        action: &Action,
        so_far: &mut BookiePoolStatus,
        context: &Context,
    ) -> Result<(), Error> {
        let namespace = self.namespace().unwrap_or_default();
        match action {
            Action::Note(drains) => so_far.drains.clone_from(drains),
            Action::NoteReplacement(answer) => so_far.replacement = Some(answer.clone()),
            _ => return take(action, &namespace, &self.cluster_ref(), context).await,
        }
        let kubernetes = Namespace::new(&context.client, &namespace);
        Ok(kubernetes.write_status::<Self>(&self.name_any(), so_far).await?)
    }

    fn optional(action: &Action) -> Option<Reason> {
        matches!(action, Action::Grow { .. }).then_some(Reason::GrowingVolumes)
    }
}

/// Takes a step for a pool, which may be a deleted one. The caller writes notes, because it owns their status.
pub(super) async fn take(
    action: &Action,
    namespace: &str,
    cluster: &ClusterRef,
    context: &Context,
) -> Result<(), Error> {
    let kubernetes = Namespace::new(&context.client, namespace);
    match action {
        Action::Note(_) | Action::NoteReplacement(_) => {}
        Action::Apply(manifest) => kubernetes.apply(manifest).await?,
        Action::Drain(bookie) | Action::CancelDrain(bookie) => {
            let server = context.reach(namespace, cluster).await?.server()?;
            server.drain_bookie(bookie, matches!(action, Action::CancelDrain(_))).await?;
        }
        Action::Replace { pod, uid } => kubernetes.delete::<Pod>(pod, uid).await?,
        Action::ForceDelete { pod, uid } => kubernetes.force_delete_pod(pod, uid).await?,
        Action::Permit { pod, uid, allowed } => {
            kubernetes.annotate_pod(pod, uid, replace::PERMISSION, &allowed.to_string()).await?;
        }
        Action::Orphan(set) => kubernetes.orphan(set).await?,
        Action::Grow { claim, size } => kubernetes.grow_claim(claim, size).await?,
        Action::DeleteClaim(claim) => kubernetes.delete_claim(claim).await?,
        Action::DiscardClaim { claim, uid } => {
            kubernetes.delete::<PersistentVolumeClaim>(claim, uid).await?;
        }
        Action::Scale { set, replicas } => kubernetes.scale_set(set, *replicas).await?,
        Action::Remove { set, set_uid, service_uid } => {
            kubernetes.delete::<Service>(set, service_uid).await?;
            kubernetes.delete::<StatefulSet>(set, set_uid).await?;
        }
    }
    Ok(())
}
