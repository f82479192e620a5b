//! The controller for clusters.

pub mod etcd;
pub(super) mod feature_level;
pub mod health;
mod listeners;
pub mod maintenance;
pub mod members;
mod observe;
mod observe_maintenance;
pub(super) mod observe_members;
pub mod plan;
pub mod security;
pub mod zones;

use std::time::Duration;

use k8s_openapi::{
    ByteString,
    api::core::v1::{Pod, Secret, Service},
};
use kube::ResourceExt;

use self::plan::{Action, Plan, plan};
use super::{
    context::{Context, Error, Reached},
    cycle::Controlled,
    marks::Marks,
    pool::{self, plan::Action as PoolAction},
};
use crate::{
    crd::{
        AuthSpec, ClusterKind, ClusterRef, GemingaCluster, GemingaClusterStatus, OPERATOR_VERSION,
        Reason,
    },
    kubernetes::{Namespace, random_text},
    server::ServerError,
    workloads::Owner,
};

impl GemingaCluster {
    pub(super) fn owner(&self) -> Owner {
        Owner {
            kind: "GemingaCluster",
            name: self.name_any(),
            namespace: self.namespace().unwrap_or_default(),
            uid: self.uid().unwrap_or_default(),
        }
    }

    /// Whether another version of the operator has managed this cluster, and this version has not given it its turn yet.
    pub(super) fn awaits_operator_upgrade(&self) -> bool {
        self.status.as_ref().is_some_and(|status| {
            status.observed_generation > 0 && status.upgrade.operator_version != OPERATOR_VERSION
        })
    }

    fn itself(&self) -> ClusterRef {
        ClusterRef { kind: ClusterKind::GemingaCluster, name: self.name_any() }
    }
}

impl Controlled for GemingaCluster {
    type Action = Action;

    // The bookies' budget depends on missing copies, for which Kubernetes has no event.
    const RESYNC_MAX: Duration = Duration::from_secs(10);

    // After an operator upgrade, each cluster must see whether another has taken the turn. Otherwise it shares its pools' lock,
    // because it drains the deleted ones.
    fn alone(&self) -> Option<String> {
        if self.awaits_operator_upgrade() {
            return Some("operator upgrade".to_owned());
        }
        Some(format!("{}/{}", self.namespace().unwrap_or_default(), self.name_any()))
    }

    fn optional(action: &Action) -> Option<Reason> {
        matches!(action, Action::DeletedPool { step: PoolAction::Drain(_), .. })
            .then_some(Reason::Draining)
    }

    async fn plan(&self, marks: &Marks, context: &Context) -> Result<Plan, Error> {
        let observed = observe::observe(self, marks, context).await?;
        let owner = self.owner();
        let spec = context.on_platform(&owner.namespace, &owner.name, &self.spec).await?;
        Ok(plan(&owner, &spec, marks, &self.before(), &observed, context.clock.now()))
    }

    async fn apply(
        &self,
        action: &Action,
        so_far: &mut GemingaClusterStatus,
        context: &Context,
    ) -> Result<(), Error> {
        let namespace = self.namespace().unwrap_or_default();
        let kubernetes = Namespace::new(&context.client, &namespace);
        match action {
            Action::Apply(manifest) => kubernetes.apply(manifest).await?,
            Action::GenerateKey(name) => generate_key(&kubernetes, name).await?,
            Action::DeleteService { name, uid } => kubernetes.delete::<Service>(name, uid).await?,
            Action::ReplaceEtcd { pod, uid } => kubernetes.delete::<Pod>(pod, uid).await?,
            Action::Note(names) => {
                so_far.managed_policies.clone_from(names);
                kubernetes.write_status::<Self>(&self.name_any(), so_far).await?;
            }
            Action::Announce(_) => {}
            Action::DeletedPool { pool, step: PoolAction::Note(drains) } => {
                for note in so_far.deleted_pools.iter_mut().filter(|note| note.name == *pool) {
                    note.drains.clone_from(drains);
                }
                kubernetes.write_status::<Self>(&self.name_any(), so_far).await?;
            }
            Action::DeletedPool { step, .. } => {
                pool::take(step, &namespace, &self.itself(), context).await?;
            }
            Action::SetPolicies { set, unset } => {
                match context.reach(&namespace, &self.itself()).await? {
                    Reached::Server(server) => server.set_policies("", set, unset).await?,
                    Reached::Silent(why) => return Err(ServerError::Unreachable(why).into()),
                    Reached::Gone => {} // with its policies
                }
            }
        }
        Ok(())
    }
}

/// The Secret has no owner: like the bookies' volumes, it outlives the cluster's object.
async fn generate_key(kubernetes: &Namespace<'_>, name: &str) -> kube::Result<()> {
    let key = ByteString(format!("{}\n", random_text()).into_bytes());
    let mut secret =
        Secret { data: Some([(AuthSpec::KEYS.to_owned(), key)].into()), ..Secret::default() };
    secret.metadata.name = Some(name.to_owned());
    match kubernetes.write_secret(&secret, false).await {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        // An operator without access to Secrets cannot tell whether the user has created it.
        Err(kube::Error::Api(status)) if status.is_forbidden() => {
            tracing::warn!(secret = name, error = %status.message, "encryption key not generated: new brokers wait until its Secret exists");
            Ok(())
        }
        done => done.map(drop),
    }
}
