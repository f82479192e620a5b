//! The controller of mirrors. It creates and updates them, and never promotes, switches or deletes one, so it needs no finalizer.

mod plan;
#[cfg(test)]
mod tests;

use geminga_proto::access::{Action as Right, Grant, Scope};
use geminga_runtime::boxed;
use kube::ResourceExt;

use self::plan::{Action, Observed, Plan, is_local, plan, reserves, standby_namespaces};
use super::{
    context::{Context, Error, Reached},
    cycle::Controlled,
    marks::Marks,
    ownership::{self, Ownership},
};
use crate::{
    crd::{self, ClusterRef, Mirror, MirrorStatus, Reason, StatusReport},
    kubernetes::Namespace,
    server_amqp::AmqpResource,
    server_resource::ServerResource,
};

impl Controlled for Mirror {
    type Action = Action;
    const WAITS: bool = true;

    fn alone(&self) -> Option<String> {
        Some(ownership::turn_name(self))
    }

    async fn plan(&self, marks: &Marks, context: &Context) -> Result<Plan, Error> {
        if marks.deleting_since_ms.is_none()
            && let Some(report) =
                ownership::moved(&ownership::declaration(self), marks, context).await?
        {
            let status = if marks.paused { self.before() } else { MirrorStatus::default() };
            return Ok(Plan { actions: Vec::new(), status, report });
        }
        if marks.deleting_since_ms.is_none()
            && let Some(planned) = not_owned(self, marks, context).await
        {
            return Ok(planned);
        }
        let report = if marks.deleting_since_ms.is_some() {
            StatusReport::working(false, Reason::Deleting, "the mirror stays on the server")
        } else if marks.paused {
            StatusReport::paused()
        } else {
            match observe(self, context).await {
                Ok(Some(observed)) => return claim(self, plan(self, observed), context).await,
                Ok(None) => {
                    let why = "the cluster that spec.clusterRef names does not exist";
                    StatusReport::working(false, Reason::ClusterNotFound, why)
                }
                Err(error) => error.report(),
            }
        };
        let status = MirrorStatus { lag_seconds: None, ..self.before() };
        Ok(Plan { actions: Vec::new(), status, report })
    }

    async fn apply(
        &self,
        action: &Action,
        so_far: &mut MirrorStatus,
        context: &Context,
    ) -> Result<(), Error> {
        // While the step keeps failing, an old lag must not pass for the present one.
        so_far.lag_seconds = None;
        let namespace = self.namespace().unwrap_or_default();
        let server = context.reach(&namespace, &self.spec.cluster_ref).await?.server()?;
        Ok(server.set_mirror(action.request.clone(), action.exists).await?)
    }
}

/// Ties an owner's plan to the cluster that it was made for.
#[boxed]
async fn claim(object: &Mirror, mut planned: Plan, context: &Context) -> Result<Plan, Error> {
    let me = ownership::declaration(object);
    if !planned.actions.is_empty()
        && let Some(report) = ownership::misdirected(&me, &object.spec.cluster_ref, context).await?
    {
        return Ok(Plan { actions: Vec::new(), status: object.before(), report });
    }
    planned.status.cluster_id = ownership::accepted_by(&me, true, context).await?;
    Ok(planned)
}

/// The plan of an object that does not own its mirror.
#[boxed]
async fn not_owned(object: &Mirror, marks: &Marks, context: &Context) -> Option<Plan> {
    let (me, cluster) = (ownership::declaration(object), &object.spec.cluster_ref);
    let rights = [(Right::Configure, Scope::Cluster), (Right::Operate, Scope::Cluster)];
    let mut status = MirrorStatus { lag_seconds: None, ..object.before() };
    // A status with a state claims the mirror, unless it reports a conflict.
    let report = match ownership::ownership(&me, cluster, &rights, marks.paused, context).await {
        Ok(Ownership::NotPermitted) => {
            status.state = None;
            let why = "PERMISSION_DENIED: a mirror needs an admin of the whole cluster";
            StatusReport::stalled(false, Reason::ServerRefused, why)
        }
        Ok(part) => {
            let report = part.conflict()?;
            // The Topics beside this object wait for the mirror by its state.
            if let Ok(Some(observed)) = observe(object, context).await {
                let secret_version = status.secret_version;
                status = MirrorStatus { secret_version, ..plan(object, observed).status };
            }
            report
        }
        Err(error) => {
            status.state = status.state.take().filter(|_| me.is_owner);
            error.report()
        }
    };
    Some(Plan { actions: Vec::new(), status, report })
}

/// None if the cluster is gone.
#[boxed]
async fn observe(object: &Mirror, context: &Context) -> Result<Option<Observed>, Error> {
    let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
    let server = match context.reach(&namespace, &object.spec.cluster_ref).await? {
        Reached::Gone => return Ok(None),
        reached => reached.server()?,
    };
    let found = server.mirrors().await?.into_iter().find(|mirror| mirror.name == name);
    let mut observed = Observed { found, ..Observed::default() };
    if let Some(map) = object.spec.ca_config_map() {
        observed.ca_pem = context.ca(&namespace, map).await?;
    }
    if let Some(secret) = object.spec.credentials_secret() {
        observed.secret = context.secret(&namespace, secret).await?;
    }
    Ok(Some(observed))
}

/// The report for a resource whose creation must wait for a Mirror. An empty topic would block its copy, and a new subscription
/// would keep out its group's offsets.
#[boxed]
pub(super) async fn awaited(
    resource: &ServerResource,
    namespace: &str,
    cluster: &ClusterRef,
    context: &Context,
) -> Result<Option<StatusReport>, Error> {
    let full_name = match resource {
        ServerResource::Topic { name: topic, .. } | ServerResource::Subscription { topic, .. } => {
            topic.to_string()
        }
        ServerResource::Namespace { name, .. } => name.to_string(),
        ServerResource::Amqp(AmqpResource::Queue(queue)) => queue.namespace.clone(),
        _ => return Ok(None),
    };
    awaited_name(&full_name, namespace, cluster, context).await
}

/// The same for the full name of a topic or a namespace.
#[boxed]
pub(super) async fn awaited_name(
    full_name: &str,
    namespace: &str,
    cluster: &ClusterRef,
    context: &Context,
) -> Result<Option<StatusReport>, Error> {
    let mirrors = mirrors_of(namespace, cluster, context).await?;
    let found = mirrors.iter().find(|it| reserves(it, full_name));
    Ok(found.map(|mirror| {
        let until = if mirror.spec.geminga.is_some() {
            "is set up, since a standby must begin empty. If neither cluster has the namespace, create it at the source with the CLI"
        } else {
            "has copied it or is promoted. If the source does not have it, add the topic to spec.kafka.excludeTopics there"
        };
        let why = format!("waiting until the Mirror {} {until}", mirror.name_any());
        StatusReport::working(false, Reason::Applying, why)
    }))
}

/// The same for a user. One that is created on a standby blocks its copy, and the next copy undoes a change.
#[boxed]
pub(super) async fn awaited_user(
    user: &str,
    namespace: &str,
    cluster: &ClusterRef,
    context: &Context,
) -> Result<Option<StatusReport>, Error> {
    let mirrors = mirrors_of(namespace, cluster, context).await?;
    let Some(mirror) = mirrors.iter().find(|it| !standby_namespaces(it).is_empty()) else {
        return Ok(None);
    };
    for object in Namespace::new(&context.client, namespace).list::<crd::Grant>("").await? {
        let spec = object.spec;
        if spec.cluster_ref == *cluster
            && spec.principal == user
            && Grant::parse(user, &spec.role, &spec.scope).is_ok_and(|it| is_local(&it, &mirrors))
        {
            return Ok(None);
        }
    }
    let why = format!(
        "waiting until the Mirror {} is writable, since a standby gets its users from the source. A user of this cluster needs a Grant outside the mirror, or with the role mirror",
        mirror.name_any()
    );
    Ok(Some(StatusReport::working(false, Reason::Applying, why)))
}

#[boxed]
async fn mirrors_of(
    namespace: &str,
    cluster: &ClusterRef,
    context: &Context,
) -> Result<Vec<Mirror>, Error> {
    let mut mirrors = match Namespace::new(&context.client, namespace).list::<Mirror>("").await {
        // The definitions or the Role are older than the operator.
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Vec::new(),
        listed => listed?,
    };
    mirrors.retain(|it| it.spec.cluster_ref == *cluster);
    Ok(mirrors)
}
