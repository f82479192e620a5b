//! Tenants, namespaces, topics, subscriptions and AMQP's resources: one controller for these kinds.

pub mod plan;

use geminga_client::Reason;
use geminga_runtime::boxed;
use kube::ResourceExt;

use self::plan::{Action, Observed, Target, kafka_names, plan};
use super::{
    context::{Context, Error, Reached},
    cycle::{Controlled, Planned},
    marks::Marks,
    mirror::awaited,
};
use crate::{
    crd::{ClusterRef, DeletionPolicy, ResourceStatus},
    kubernetes::Namespace,
    server::ServerError,
    server_resource::{Described, ServerResource, Wish},
};

fn nothing_found(target: Target) -> Observed {
    Observed { target, found: None, own_policies: Default::default(), kafka_changes: Vec::new() }
}

/// The resource's state on the server, or the reason why it is unknown. No `managed`: its policies do not matter.
async fn observe(
    namespace: &str,
    cluster: &ClusterRef,
    wish: Option<&Wish>,
    managed: Option<&[String]>,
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
    let Some(managed) = managed else { return Ok(observed) };
    let has_policies =
        !wish.policies.is_empty() || !wish.kafka_config.is_empty() || !managed.is_empty();
    if let (Some(scope), Some(_), true) =
        (wish.resource.policy_scope(), &observed.found, has_policies)
    {
        observed.own_policies = server.policies(&scope).await?;
        let (set, mut unset) = (&wish.kafka_config, kafka_names(managed));
        unset.retain(|name| !set.contains_key(name));
        if !set.is_empty() || !unset.is_empty() {
            match server.configure_kafka(&scope, set, &unset, true).await {
                // A server without this call has nothing of ours to un-set.
                Err(ServerError::Refused { reason: Reason::InvalidRequest, .. })
                    if set.is_empty() => {}
                changes => observed.kafka_changes = changes?,
            }
        }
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
        let namespace = self.namespace().unwrap_or_default();
        planned(&namespace, self.cluster_ref(), wish, marks, before, context).await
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
        take(action, &namespace, self.cluster_ref(), context).await
    }
}

#[boxed]
async fn planned(
    namespace: &str,
    cluster: &ClusterRef,
    wish: Result<Wish, String>,
    marks: &Marks,
    before: ResourceStatus,
    context: &Context,
) -> Result<Planned<Action, ResourceStatus>, Error> {
    // Kubernetes does not notice a renamed argument when it compares a binding with its earlier version.
    let wish = wish.and_then(|wish| {
        let was = &before.server_name;
        if matches!(wish.resource, ServerResource::Amqp(_))
            && !was.is_empty()
            && *was != wish.resource.full_name()
        {
            return Err(format!("it stands for {was}: undo the change, and create another object"));
        }
        Ok(wish)
    });
    // The server is not asked about objects that are left alone, or whose deletion changes nothing there.
    let deletes = wish.as_ref().is_ok_and(|wish| wish.deletion == DeletionPolicy::Delete);
    let looks = if marks.deleting_since_ms.is_some() {
        marks.finalizer && deletes && !marks.paused && !marks.dry_run
    } else {
        !marks.paused && wish.is_ok()
    };
    let observed = if looks {
        let wish = wish.as_ref().ok();
        let managed =
            marks.deleting_since_ms.is_none().then_some(before.managed_policies.as_slice());
        match observe(namespace, cluster, wish, managed, context).await {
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
    for action in &decided.actions {
        if let Action::Create(resource) = action
            && let Some(report) = awaited(resource, namespace, cluster, context).await?
        {
            return Ok(Planned { actions: Vec::new(), status: before, report });
        }
    }
    let status = ResourceStatus {
        server_name: wish.map_or_else(|_| before.server_name.clone(), |w| w.resource.full_name()),
        managed_policies: decided.managed_policies,
        removed_policies: decided.removed_policies,
        ..ResourceStatus::default()
    };
    Ok(Planned { actions: decided.actions, status, report: decided.report })
}

/// Takes a step on the server.
#[boxed]
async fn take(
    action: &Action,
    namespace: &str,
    cluster: &ClusterRef,
    context: &Context,
) -> Result<(), Error> {
    let server = context.reach(namespace, cluster).await?.server()?;
    match action {
        Action::Create(resource) => server.create(resource).await?,
        Action::Update(resource) => server.update(resource).await?,
        Action::SetPolicies { scope, set, unset } => server.set_policies(scope, set, unset).await?,
        Action::ConfigureKafka { topic, set, unset } => {
            server.configure_kafka(topic, set, unset, false).await?;
        }
        Action::Delete { resource, last_try } => match server.delete(resource).await {
            Err(error) if *last_try => {
                tracing::warn!(%error, %resource, "not deleted on the server; removing the finalizer anyway");
            }
            done => done?,
        },
        Action::AddFinalizer | Action::RemoveFinalizer | Action::Note(_) | Action::Announce(_) => {}
    }
    Ok(())
}
