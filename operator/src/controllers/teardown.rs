//! Releases finalizers when the watched namespace is deleted.
//!
//! The operator's Role is deleted with that namespace, and often its pods too, so nothing could remove a finalizer later. From
//! version 1.33 on, Kubernetes deletes a namespace's pods before its other objects, which leaves the operator the time to do it.

use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace as NamespaceObject;
use kube::{Api, Client, ResourceExt};
use tokio::time::timeout;

use super::{
    context::{Context, Error},
    cycle::Controlled,
    marks::Marks,
};
use crate::{
    access_rule::Ruling,
    crd::{
        AmqpBinding, AmqpExchange, AmqpPolicy, AmqpQueue, ClusterKind, ClusterRef, Grant,
        Principal, Subscription, Tenant, Topic, TopicNamespace,
    },
    kubernetes::Namespace,
    server_resource::Described,
};

/// The interval between two reads of the namespace, and the timeout of each.
pub(crate) const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The time for deletions in external clusters. The operator's pod has 20 s to stop.
const EXTERNAL_MAX: Duration = Duration::from_secs(6);

/// Whether Kubernetes says that the namespace is being deleted.
pub(crate) async fn is_terminating(client: &Client, namespace: &str) -> bool {
    let namespaces = Api::<NamespaceObject>::all(client.clone());
    let found = timeout(CHECK_EVERY, namespaces.get(namespace)).await;
    matches!(found, Ok(Ok(found)) if found.metadata.deletion_timestamp.is_some())
}

/// Deletes what the objects made in external clusters, then removes every finalizer. This process's controllers must have stopped.
pub(crate) async fn release(context: &Context, namespace: &str) {
    let kubernetes = Namespace::new(&context.client, namespace);
    context.turns.declarations().end_namespace(namespace);
    let external = Box::pin(async {
        delete_external::<Grant>(context, &kubernetes, Ruling::cluster_ref).await;
        delete_external::<Principal>(context, &kubernetes, Ruling::cluster_ref).await;
        delete_external::<AmqpBinding>(context, &kubernetes, Described::cluster_ref).await;
        delete_external::<AmqpQueue>(context, &kubernetes, Described::cluster_ref).await;
        delete_external::<AmqpExchange>(context, &kubernetes, Described::cluster_ref).await;
        delete_external::<AmqpPolicy>(context, &kubernetes, Described::cluster_ref).await;
        delete_external::<Subscription>(context, &kubernetes, Described::cluster_ref).await;
        delete_external::<Topic>(context, &kubernetes, Described::cluster_ref).await;
        delete_external::<TopicNamespace>(context, &kubernetes, Described::cluster_ref).await;
        delete_external::<Tenant>(context, &kubernetes, Described::cluster_ref).await;
    });
    if timeout(EXTERNAL_MAX, external).await.is_err() {
        tracing::warn!(namespace, "an external cluster is too slow: grants and topics stay in it");
    }
    remove_finalizers::<Grant>(&kubernetes).await;
    remove_finalizers::<Principal>(&kubernetes).await;
    remove_finalizers::<AmqpBinding>(&kubernetes).await;
    remove_finalizers::<AmqpQueue>(&kubernetes).await;
    remove_finalizers::<AmqpExchange>(&kubernetes).await;
    remove_finalizers::<AmqpPolicy>(&kubernetes).await;
    remove_finalizers::<Subscription>(&kubernetes).await;
    remove_finalizers::<Topic>(&kubernetes).await;
    remove_finalizers::<TopicNamespace>(&kubernetes).await;
    remove_finalizers::<Tenant>(&kubernetes).await;
}

async fn with_finalizer<K: Controlled + Send + Sync>(kubernetes: &Namespace<'_>) -> Vec<K> {
    let mut objects = kubernetes.list::<K>("").await.unwrap_or_else(|error| {
        tracing::warn!(%error, kind = %K::kind(&()), "finalizers cannot be listed");
        Vec::new()
    });
    objects.retain(|object| Marks::of(object.meta()).finalizer);
    objects
}

/// A GemingaCluster is deleted with the namespace, but the cluster behind a GemingaConnection stays.
async fn delete_external<K: Controlled + Send + Sync>(
    context: &Context,
    kubernetes: &Namespace<'_>,
    cluster_ref: fn(&K) -> &ClusterRef,
) {
    for object in with_finalizer::<K>(kubernetes).await {
        if cluster_ref(&object).kind == ClusterKind::GemingaConnection
            && let Err(error) = delete(&object, context).await
        {
            let (kind, name) = (K::kind(&()), object.name_any());
            tracing::warn!(%error, %kind, name, "not deleted in the external cluster");
        }
    }
}

/// Takes the steps of a deletion that has no time left to wait.
async fn delete<K: Controlled + Send + Sync>(object: &K, context: &Context) -> Result<(), Error> {
    let marks = Marks { deleting_since_ms: Some(0), ..Marks::of(object.meta()) };
    let mut status = object.before();
    for action in object.plan(&marks, context).await?.actions {
        object.apply(&action, &mut status, context).await?;
    }
    Ok(())
}

async fn remove_finalizers<K: Controlled + Send + Sync>(kubernetes: &Namespace<'_>) {
    for object in with_finalizer::<K>(kubernetes).await {
        if let Err(error) = kubernetes.set_finalizer(&object, false).await {
            let (kind, name) = (K::kind(&()), object.name_any());
            tracing::warn!(%error, %kind, name, "finalizer not removed");
        }
    }
}
