//! Tenants, namespaces, topics and subscriptions: one controller for the four kinds.

pub mod plan;

use kube::ResourceExt;

use self::plan::{Action, Observed, Target, plan};
use super::{
    context::{Context, Error, Reached},
    cycle::{Controlled, Planned},
    marks::Marks,
};
use crate::{
    crd::{ClusterRef, DeletionPolicy, ResourceStatus},
    kubernetes::Namespace,
    server::ServerError,
    server_resource::{Described, Wish},
};

fn nothing_found(target: Target) -> Observed {
    Observed { target, found: None, own_policies: Default::default() }
}

/// The resource's state on the server, or the reason why it is unknown.
async fn observe(
    namespace: &str,
    cluster: &ClusterRef,
    wish: Option<&Wish>,
    managed: &[String],
    context: &Context,
) -> Result<Observed, Error> {
    let server = match context.reach(namespace, cluster).await? {
        Reached::Gone => return Ok(nothing_found(Target::Gone)),
        Reached::Silent(why) => return Ok(nothing_found(Target::Silent(why))),
        Reached::Server(server) => server,
    };
    let Some(wish) = wish else { return Ok(nothing_found(Target::Answers)) };
    let found = match server.find(&wish.resource).await {
        Ok(found) => found,
        Err(ServerError::Unreachable(why)) => return Ok(nothing_found(Target::Silent(why))),
        Err(refused) => return Err(refused.into()),
    };
    let mut observed = Observed { found, ..nothing_found(Target::Answers) };
    let has_policies = !wish.policies.is_empty() || !managed.is_empty();
    if let (Some(scope), Some(_), true) =
        (wish.resource.policy_scope(), &observed.found, has_policies)
    {
        observed.own_policies = server.policies(&scope).await?;
    }
    Ok(observed)
}

impl<K: Described> Controlled for K {
    type Action = Action;
    const WAITS: bool = true;

    async fn plan(
        &self,
        marks: &Marks,
        context: &Context,
    ) -> Result<Planned<Action, ResourceStatus>, Error> {
        let before = self.before();
        let wish = self.wish().map_err(|error| error.to_string());
        // The server is not asked about objects that are left alone, or whose deletion changes nothing there.
        let deletes = wish.as_ref().is_ok_and(|wish| wish.deletion == DeletionPolicy::Delete);
        let looks = if marks.deleting_since_ms.is_some() {
            marks.finalizer && deletes && !marks.paused && !marks.dry_run
        } else {
            !marks.paused && wish.is_ok()
        };
        let observed = if looks {
            let namespace = self.namespace().unwrap_or_default();
            let wish = wish.as_ref().ok();
            let managed = &before.managed_policies;
            match observe(&namespace, self.cluster_ref(), wish, managed, context).await {
                // A server that refuses even reads must not block the object's deletion forever.
                Err(Error::Server(error)) if marks.deleting_since_ms.is_some() => {
                    nothing_found(Target::Silent(error.to_string()))
                }
                observed => observed?,
            }
        } else {
            nothing_found(Target::Answers)
        };
        let decided = plan(&wish, marks, &before, &observed, context.clock.now());
        let status = ResourceStatus {
            server_name: wish
                .map_or_else(|_| before.server_name.clone(), |w| w.resource.full_name()),
            managed_policies: decided.managed_policies,
            removed_policies: decided.removed_policies,
            ..ResourceStatus::default()
        };
        Ok(Planned { actions: decided.actions, status, report: decided.report })
    }

    async fn apply(
        &self,
        action: &Action,
        so_far: &mut ResourceStatus,
        context: &Context,
    ) -> Result<(), Error> {
        let namespace = self.namespace().unwrap_or_default();
        let kubernetes = Namespace::new(&context.client, &namespace);
        match action {
            Action::AddFinalizer => return Ok(kubernetes.set_finalizer(self, true).await?),
            Action::RemoveFinalizer => return Ok(kubernetes.set_finalizer(self, false).await?),
            Action::Note(names) => {
                so_far.managed_policies.clone_from(names);
                return Ok(kubernetes.write_status::<K>(&self.name_any(), so_far).await?);
            }
            Action::Announce(_) => return Ok(()),
            _ => {}
        }
        let server = context.reach(&namespace, self.cluster_ref()).await?.server()?;
        match action {
            Action::Create(resource) => server.create(resource).await?,
            Action::Update(resource) => server.update(resource).await?,
            Action::SetPolicies { scope, set, unset } => {
                server.set_policies(scope, set, unset).await?
            }
            Action::Delete { resource, last_try } => match server.delete(resource).await {
                Err(error) if *last_try => {
                    tracing::warn!(%error, %resource, "not deleted on the server; removing the finalizer anyway");
                }
                done => done?,
            },
            Action::AddFinalizer
            | Action::RemoveFinalizer
            | Action::Note(_)
            | Action::Announce(_) => {}
        }
        Ok(())
    }
}
