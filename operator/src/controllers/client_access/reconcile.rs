//! One reconciliation of a GemingaAccess: reads what `plan.rs` needs, and takes its steps.

use geminga_proto::{
    access::Principal,
    admin::v1::{SetUserRequest, UserTags},
};
use geminga_runtime::boxed;
use k8s_openapi::api::core::v1::Namespace as NamespaceObject;
use kube::{Api, ResourceExt};

use super::{
    allowance::{Owner, Request, refused_namespace, user_of},
    plan::{Found, Plan, Step, on_hold, plan},
};
use crate::{
    access_rule::Rules,
    controllers::{
        access::{plan::Action, user::User},
        context::{Context, Error},
        cycle::{Controlled, Planned},
        marks::Marks,
        mirror::awaited_user,
    },
    crd::{AccessStatus, GemingaAccess, GemingaCluster, Reason, StatusReport},
    kubernetes::Namespace,
    server::{Server, ServerError},
};

/// The next step for an operator that lacks a right in a client namespace.
pub(super) const RIGHTS: &str = "The cluster's chart gives the operator its rights in clientNamespaces, if its values operator.namespace and operator.serviceAccount name the operator's account";

impl Controlled for GemingaAccess {
    type Action = Step;
    const WAITS: bool = true;

    fn alone(&self) -> Option<String> {
        let cluster = &self.spec.cluster_ref;
        Some(lock_name(&cluster.namespace, &cluster.name, &user_of(self).ok()?))
    }

    fn learn(status: &mut AccessStatus, so_far: &AccessStatus) {
        status.secret.clone_from(&so_far.secret);
    }

    async fn plan(
        &self,
        marks: &Marks,
        context: &Context,
    ) -> Result<Planned<Step, AccessStatus>, Error> {
        let Plan { steps, report, held } = planned(self, marks, context).await?;
        let held = held.iter().map(ToString::to_string).collect();
        let status = AccessStatus { held, secret: self.before().secret, ..AccessStatus::default() };
        Ok(Planned { actions: steps, status, report })
    }

    async fn apply(
        &self,
        step: &Step,
        so_far: &mut AccessStatus,
        context: &Context,
    ) -> Result<(), Error> {
        take(self, step, so_far, context).await
    }
}

/// An object's reconciliation and a revocation exclude each other by this name.
pub(super) fn lock_name(namespace: &str, cluster: &str, user: &Principal) -> String {
    format!("{namespace}/{cluster}/{user}")
}

#[boxed]
async fn cluster_of(object: &GemingaAccess, context: &Context) -> Result<GemingaCluster, Error> {
    let named = &object.spec.cluster_ref;
    let kubernetes = Namespace::new(&context.client, &named.namespace);
    let cluster = kubernetes.get::<GemingaCluster>(&named.name).await?;
    cluster.filter(|cluster| cluster.metadata.deletion_timestamp.is_none()).ok_or_else(|| {
        let why = "the cluster that spec.clusterRef names does not exist";
        Error::Secret(StatusReport::working(false, Reason::ClusterNotFound, why))
    })
}

/// The id that the cluster's brokers have reported.
pub(super) fn id_of(cluster: &GemingaCluster) -> Result<&str, ServerError> {
    let id = cluster.status.as_ref().and_then(|status| status.cluster_id.as_deref());
    id.ok_or_else(|| ServerError::Unreachable("its brokers have not answered yet".into()))
}

#[boxed]
pub(super) async fn find(server: &dyn Server, user: &Principal) -> Result<Found, ServerError> {
    let (record, grants) = (server.user(user).await?, server.grants(Some(user)).await?);
    Ok(Found { name: user.clone(), record, grants })
}

/// Whether the user is a copy that a mirror still keeps, which is the source's to change.
#[boxed]
pub(super) async fn is_mirrored(
    cluster: &str,
    found: &Found,
    server: &dyn Server,
) -> Result<bool, ServerError> {
    Ok(found.is_copy(cluster) && found.is_mirrored(&server.mirrors().await?))
}

#[boxed]
async fn planned(object: &GemingaAccess, marks: &Marks, context: &Context) -> Result<Plan, Error> {
    // `revoke.rs` deletes the user of an object that is being deleted, or whose namespace is not allowed.
    if marks.deleting_since_ms.is_some() {
        return Ok(only(StatusReport::working(false, Reason::Deleting, "it is being deleted")));
    }
    let cluster = cluster_of(object, context).await?;
    let decided = planned_in(&cluster, object, marks, context).await?;
    // The steps follow from the cluster's `clientNamespaces`, which its annotations put on hold.
    let held_back = on_hold(&Marks::of(&cluster.metadata)).filter(|_| !decided.steps.is_empty());
    Ok(held_back.map_or(decided, only))
}

/// A plan without steps.
fn only(report: StatusReport) -> Plan {
    Plan { steps: Vec::new(), report, held: Rules::new() }
}

#[boxed]
async fn planned_in(
    cluster: &GemingaCluster,
    object: &GemingaAccess,
    marks: &Marks,
    context: &Context,
) -> Result<Plan, Error> {
    let namespace = object.namespace().unwrap_or_default();
    let Some(allowed) = cluster.spec.client_namespaces.get(&namespace) else {
        return Ok(only(refused_namespace(object)));
    };
    if marks.paused {
        return Ok(only(StatusReport::paused()));
    }
    let name = user_of(object).map_err(Error::Secret)?;
    let request = Request::new(object, &name, allowed);
    let (user, spec) = (User::of_access(object, &name), object.secret_spec(cluster));
    if cluster.auth_for_clients().is_none() {
        if let Some(refusal) = request.refusal {
            return Ok(only(refusal));
        }
        let mut plan = only(StatusReport::ready());
        plan.report.message.push_str("; the cluster has no auth, so its Secret has no credentials");
        match user.changed_addresses(&spec, context).await {
            Ok(changed) => plan.steps.extend(changed.map(|_| Step::WriteAddresses)),
            Err(error) => plan.report = secret_report(&error),
        }
        return Ok(plan);
    }
    let (id, server) = (id_of(cluster)?, context.to_cluster(cluster).await?);
    let found = find(&*server, &name).await?;
    let noted = object.before().secret;
    let secret = user.plan(&spec, noted.as_ref(), context).await;
    let uid = object.uid().unwrap_or_default();
    let decided = plan(id, &uid, &request, &found, secret.map_err(|error| secret_report(&error)));
    let named = &object.spec.cluster_ref;
    if decided.steps.contains(&Step::Credentials(Action::Issue))
        && (is_mirrored(id, &found, &*server).await?
            || awaited_user(name.as_str(), &named.namespace, &named.local(), context)
                .await?
                .is_some())
    {
        let why = "waiting until the cluster's Mirror is writable, since a standby gets its users from the source";
        let waits = StatusReport::working(false, Reason::Applying, why);
        return Ok(plan(id, &uid, &request, &found, Err(waits)));
    }
    Ok(decided)
}

fn secret_report(error: &Error) -> StatusReport {
    let mut report = error.report();
    if report.reason == Reason::ApiRefused && report.stalled {
        report.message = format!("{}. {RIGHTS}", report.message);
    }
    report
}

#[boxed]
async fn take(
    object: &GemingaAccess,
    step: &Step,
    so_far: &mut AccessStatus,
    context: &Context,
) -> Result<(), Error> {
    let cluster = cluster_of(object, context).await?;
    let user = User::of_access(object, &user_of(object).map_err(Error::Secret)?);
    match step {
        Step::WriteAddresses => {
            user.write_addresses(&object.secret_spec(&cluster), context).await?;
        }
        Step::Credentials(_) => user.update(&object.secret_spec(&cluster), so_far, context).await?,
        Step::CreateUser(name) => tag(object, name, &cluster, context).await?,
        Step::AdoptUser(name) => {
            // The status lists the tokens that the end of the grace period revokes. A crash after the new tag must forget none.
            let copy = context.to_cluster(&cluster).await?.user(name).await?;
            let noted = so_far.secret.get_or_insert_default();
            noted.token_hashes = copy.tokens.into_iter().map(|token| token.hash).collect();
            noted.credentials.clear();
            noted.version.clear();
            let namespace = object.namespace().unwrap_or_default();
            let kubernetes = Namespace::new(&context.client, &namespace);
            kubernetes.write_status::<GemingaAccess>(&object.name_any(), so_far).await?;
            tag(object, name, &cluster, context).await?;
        }
        Step::Add(rule) => context.to_cluster(&cluster).await?.set_rule(rule, true).await?,
        Step::Remove(_) | Step::DeleteUser(_) => {
            revoke(&*context.to_cluster(&cluster).await?, step).await?;
        }
    }
    Ok(())
}

/// Marks the user as this object's, and creates it if it is missing.
#[boxed]
async fn tag(
    object: &GemingaAccess,
    user: &Principal,
    cluster: &GemingaCluster,
    context: &Context,
) -> Result<(), Error> {
    let namespace = namespace_object(&object.namespace().unwrap_or_default(), context).await;
    let owner = Owner {
        cluster: id_of(cluster)?.to_owned(),
        object: object.uid().unwrap_or_default(),
        namespace: namespace.ok().flatten().and_then(|it| it.uid()).unwrap_or_default(),
    };
    let tags = Some(UserTags { tags: vec![owner.tag()] });
    let request = SetUserRequest { name: user.to_string(), tags, ..Default::default() };
    context.to_cluster(cluster).await?.set_user(request).await?;
    Ok(())
}

/// Takes a step that revokes something. Other steps need their object.
pub(super) async fn revoke(server: &dyn Server, step: &Step) -> Result<(), ServerError> {
    match step {
        Step::Remove(rule) => server.set_rule(rule, false).await,
        Step::DeleteUser(user) => server.delete_user(user).await,
        _ => unreachable!("{step} revokes nothing"),
    }
}

/// A Kubernetes namespace; none if it is gone or being deleted.
#[boxed]
pub(super) async fn namespace_object(
    name: &str,
    context: &Context,
) -> kube::Result<Option<NamespaceObject>> {
    let found = Api::<NamespaceObject>::all(context.client.clone()).get_opt(name).await?;
    Ok(found.filter(|namespace| namespace.metadata.deletion_timestamp.is_none()))
}
