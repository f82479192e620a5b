//! Takes from a cluster's users what its `clientNamespaces` no longer allow, and deletes the users whose objects are gone.
//!
//! This starts from the cluster, because the operator loses its rights in a namespace together with the allowance or the namespace.
//! So a GemingaAccess needs no finalizer.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_proto::access::Principal;
use geminga_runtime::boxed;
use kube::{
    Resource, ResourceExt,
    runtime::{controller::Action, events::EventType},
};
use tokio::time::{Instant, timeout};

use super::{
    KIND,
    allowance::namespace_of,
    plan::{Declared, Found, on_hold, revocations},
    reconcile::{RIGHTS, find, id_of, is_mirrored, lock_name, namespace_object, revoke},
};
use crate::{
    controllers::{
        context::{Context, Error, RETRY},
        marks::Marks,
    },
    crd::{GemingaAccess, GemingaCluster, Reason},
    kubernetes::Namespace,
    server::{Server, ServerError},
};

/// The timeout of one check. Completed revocations stay done.
const CHECK_MAX: Duration = Duration::from_secs(120);

/// Checks one cluster.
pub(super) async fn check_cluster(
    cluster: Arc<GemingaCluster>,
    context: Arc<Context>,
) -> Result<Action, Error> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let start = Instant::now();
    let done = timeout(CHECK_MAX, check(&cluster, &context)).await;
    match done.unwrap_or_else(|_| Err(ServerError::Unreachable("timed out".into()).into())) {
        Ok(()) => return Ok(Action::requeue(context.resync)),
        // The cluster's own status says so.
        Err(Error::Server(ServerError::Unreachable(error))) => {
            tracing::debug!(
                error,
                namespace,
                name,
                "the users of client namespaces are not checked"
            );
        }
        Err(error) => {
            tracing::warn!(%error, namespace, name, "the users of client namespaces are not checked");
            context.metrics.on_reconcile(KIND, "failed", start.elapsed());
        }
    }
    Ok(Action::requeue(context.resync.min(RETRY)))
}

#[boxed]
async fn check(cluster: &GemingaCluster, context: &Context) -> Result<(), Error> {
    if Marks::of(cluster.meta()).paused {
        return Ok(());
    }
    let mut namespaces = BTreeMap::new();
    for namespace in cluster.spec.client_namespaces.keys() {
        namespaces.insert(namespace.as_str(), declared(cluster, namespace, context).await);
    }
    if cluster.auth_for_clients().is_none() || cluster.spec.stopped {
        return Ok(());
    }
    let (id, server) = (id_of(cluster)?, context.to_cluster(cluster).await?);
    let mut users = BTreeMap::new();
    for record in server.principals().await? {
        let name = Principal::parse(&record.name).ok();
        if let Some(name) = name.filter(|name| namespace_of(name).is_some()) {
            users.insert(name.clone(), Found { name, record, grants: Vec::new() });
        }
    }
    if users.is_empty() {
        return Ok(());
    }
    for grant in server.grants(None).await? {
        if let Some(user) = users.get_mut(&grant.principal) {
            user.grants.push(grant);
        }
    }
    if users.values().any(|found| found.is_copy(id)) {
        let mirrors = server.mirrors().await?;
        users.retain(|_, found| !(found.is_copy(id) && found.is_mirrored(&mirrors)));
    }
    // One user's failure must not keep the others' credentials valid.
    let mut outcome = Ok(());
    for found in users.values() {
        let namespace = namespace_of(&found.name).unwrap_or_default();
        let client = cluster.spec.client_namespaces.get(namespace).zip(namespaces.get(namespace));
        if !revocations(id, found, client).is_empty() {
            let done = check_user(cluster, &found.name, &*server, context).await;
            outcome = outcome.and(done);
        }
    }
    outcome
}

/// Decides again on what it reads while the user's object is not being reconciled: the user may be newer than the first reading.
#[boxed]
async fn check_user(
    stored: &GemingaCluster,
    user: &Principal,
    server: &dyn Server,
    context: &Context,
) -> Result<(), Error> {
    let (namespace, name) = (stored.namespace().unwrap_or_default(), stored.name_any());
    let _alone = context.turns.begin(&lock_name(&namespace, &name, user)).await;
    let cluster = Namespace::new(&context.client, &namespace).get::<GemingaCluster>(&name).await?;
    let Some((cluster, of_user)) = cluster.zip(namespace_of(user)) else { return Ok(()) };
    let found = find(server, user).await?;
    if is_mirrored(id_of(&cluster)?, &found, server).await? {
        return Ok(());
    }
    let allowed = cluster.spec.client_namespaces.get(of_user);
    let objects = match allowed {
        Some(_) => Some(declared(&cluster, of_user, context).await),
        None => None,
    };
    for step in revocations(id_of(&cluster)?, &found, allowed.zip(objects.as_ref())) {
        let about = cluster.object_ref(&());
        if let Some(held) = on_hold(&Marks::of(cluster.meta())) {
            let note = format!("{}: would {step}", held.message);
            context.tell(&about, EventType::Normal, held.reason, note).await;
            continue;
        }
        revoke(server, &step).await?;
        tracing::info!(namespace, name, %step, "access revoked");
        context.metrics.on_action(KIND);
        context.tell(&about, EventType::Normal, Reason::Deleting, step.to_string()).await;
    }
    Ok(())
}

/// Reads a client namespace, and warns on the cluster if the operator cannot.
#[boxed]
async fn declared(cluster: &GemingaCluster, namespace: &str, context: &Context) -> Declared {
    let error = match Namespace::new(&context.client, namespace).list::<GemingaAccess>("").await {
        Ok(mut objects) => {
            objects.retain(|object| object.metadata.deletion_timestamp.is_none());
            return Declared::Objects(objects.iter().filter_map(ResourceExt::uid).collect());
        }
        Err(error) => Error::from(error),
    };
    let (declared, why) = match namespace_object(namespace, context).await {
        Ok(None) => (
            Declared::Objects([].into()),
            format!(
                "the client namespace {namespace} does not exist: remove it from clientNamespaces"
            ),
        ),
        found => (
            Declared::Unknown(found.ok().flatten().and_then(|it| it.uid())),
            format!("the client namespace {namespace} cannot be read: {error}. {RIGHTS}"),
        ),
    };
    tracing::warn!(cluster = cluster.name_any(), why, "a client namespace is not served");
    context.tell(&cluster.object_ref(&()), EventType::Warning, Reason::ApiRefused, why).await;
    declared
}
