//! Tenants, namespaces, topics, subscriptions and AMQP's resources: one controller for these kinds.

mod check;
mod keys;
mod observe;
pub mod plan;

use std::time::Duration;

use geminga_client::Reason;
use geminga_runtime::{boxed, clock::Timestamp};
use kube::ResourceExt;

use self::{
    observe::{observe, observe_deleted},
    plan::{Action, Observed, Target, after_move, grace, is_field, plan},
};
use super::{
    context::{Context, Error},
    cycle::{Controlled, Planned},
    marks::Marks,
    mirror::awaited,
    ownership::{self, Declaration},
};
use crate::{
    crd::{ClusterRef, DeletionPolicy, ResourceStatus},
    kubernetes::Namespace,
    server::ServerError,
    server_resource::{Described, ServerResource, Wish},
};

impl<K: Described> Controlled for K {
    type Action = Action;
    const WAITS: bool = true;

    fn alone(&self) -> Option<String> {
        Some(ownership::turn_name(self))
    }

    fn due_in(&self, marks: &Marks, now: Timestamp) -> Option<Duration> {
        let waited = now.since(Timestamp(marks.deleting_since_ms?));
        grace(&self.wish().ok()?.resource).checked_sub(waited)
    }

    async fn plan(
        &self,
        marks: &Marks,
        context: &Context,
    ) -> Result<Planned<Action, ResourceStatus>, Error> {
        let before = self.before();
        let wish = self.wish().map_err(|error| error.to_string());
        let me = ownership::declaration(self);
        planned(&me, self.cluster_ref(), wish, marks, before, context).await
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
                so_far.managed_policies.retain(|name| is_field(name));
                so_far.managed_policies.extend_from_slice(names);
                return Ok(kubernetes.write_status::<K>(&self.name_any(), so_far).await?);
            }
            Action::Announce(_) | Action::Keep(_) => return Ok(()),
            _ => {}
        }
        take(action, &namespace, self.cluster_ref(), context).await?;
        // It owns what it has changed, even if a later step fails.
        if let Action::Create(resource) | Action::Update(resource) = action {
            so_far.server_name = resource.full_name();
        }
        Ok(())
    }
}

#[boxed]
async fn planned(
    me: &Declaration,
    cluster: &ClusterRef,
    wish: Result<Wish, String>,
    marks: &Marks,
    before: ResourceStatus,
    context: &Context,
) -> Result<Planned<Action, ResourceStatus>, Error> {
    if let Some(report) = ownership::moved(me, marks, context).await? {
        let (actions, status) = after_move(marks, before);
        return Ok(Planned { actions, status, report });
    }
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
    let namespace = &me.id.namespace;
    // Read first, so that a grace period that has ended for the plan has ended for the search for other objects too.
    let now = context.clock.now();
    let observed = match (marks.deleting_since_ms, &wish) {
        (Some(since), Ok(wish))
            if wish.deletion == DeletionPolicy::Delete
                && marks.finalizer
                && !marks.paused
                && !marks.dry_run =>
        {
            let overdue = now.since(Timestamp(since)).checked_sub(grace(&wish.resource));
            observe_deleted(me, cluster, wish, overdue, context).await?
        }
        // Its deletion changes nothing on the server.
        (Some(_), _) => Observed::nothing(Target::Answers),
        (None, wish) => {
            match observe(me, cluster, wish.as_ref().ok(), marks, &before, context).await {
                Err(error) if has_lost_rights(wish.as_ref().ok(), &error) => {
                    let status = ResourceStatus { server_name: String::new(), ..before };
                    return Ok(Planned { actions: Vec::new(), status, report: error.report() });
                }
                observed => observed?,
            }
        }
    };
    let decided = plan(&wish, marks, &before, &observed, now);
    let lets_go = |action: &Action| matches!(action, Action::RemoveFinalizer | Action::Keep(_));
    if !decided.actions.iter().all(lets_go)
        && let Some(report) = ownership::misdirected(me, cluster, context).await?
    {
        return Ok(Planned { actions: Vec::new(), status: before, report });
    }
    if let Some(report) = check::refusal(&decided.actions, namespace, cluster, context).await? {
        return Ok(Planned { actions: Vec::new(), status: before, report });
    }
    for action in &decided.actions {
        if let Action::Create(resource) = action
            && let Some(report) = awaited(resource, namespace, cluster, context).await?
        {
            return Ok(Planned { actions: Vec::new(), status: before, report });
        }
    }
    let name = wish.map_or_else(|_| before.server_name.clone(), |w| w.resource.full_name());
    let status = ResourceStatus {
        server_name: if decided.is_owner { name } else { String::new() },
        cluster_id: ownership::accepted_by(me, decided.is_owner, context).await?,
        managed_policies: decided.managed_policies,
        removed_policies: decided.removed_policies,
        ..ResourceStatus::default()
    };
    Ok(Planned { actions: decided.actions, status, report: decided.report })
}

/// For the resources whose rights are not asked for, because reading them needs the same ones.
fn has_lost_rights(wish: Option<&Wish>, error: &Error) -> bool {
    wish.is_some_and(|wish| wish.resource.rights().is_empty())
        && matches!(
            error,
            Error::Server(ServerError::Refused { reason: Reason::PermissionDenied, .. })
        )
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
        Action::UseKafkaPartitioner(topic) => server.use_kafka_partitioner(topic).await?,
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
        Action::AddFinalizer
        | Action::RemoveFinalizer
        | Action::Note(_)
        | Action::Announce(_)
        | Action::Keep(_) => {}
    }
    Ok(())
}
