//! `GemingaAccess`: a user and its Secret, declared in an application's own namespace, within what the cluster allows there.
//!
//! ```text
//! watches.rs ─► reconcile.rs   for each object: creates its user, grants and Secret
//!               revoke.rs      for each cluster: revokes what is no longer declared or allowed
//! ```
//! `allowance.rs` and `plan.rs` decide for both.

mod allowance;
mod plan;
mod reconcile;
mod revoke;
#[cfg(test)]
mod tests;
mod watches;

use std::sync::Arc;

use futures::channel::mpsc;
use geminga_client::Reason;
use geminga_proto::access::Principal;
use geminga_runtime::{boxed, tasks::Tasks};
use kube::runtime::{Controller, watcher};

use self::{
    allowance::{Owner, namespace_of},
    watches::Watches,
};
use super::{
    Runner,
    context::{Context, Error, Reached},
};
use crate::{
    crd::{ClusterRef, GemingaCluster},
    server::ServerError,
};

const KIND: &str = "GemingaAccess";

/// Serves the objects that name a cluster of this namespace, or any cluster.
pub(super) fn start(context: &Arc<Context>, namespace: Option<&str>, tasks: &Tasks) {
    let runner = Runner { context: Arc::clone(context), namespace, tasks };
    let (deleted, deletions) = mpsc::channel(0);
    let clusters = runner.api::<GemingaCluster>();
    let controller =
        Controller::new(clusters.clone(), watcher::Config::default()).reconcile_all_on(deletions);
    runner.run("revocations", "GemingaCluster".into(), controller, |cluster, context| {
        Box::pin(revoke::check_cluster(cluster, context))
    });
    let watched = namespace.map(str::to_owned);
    let watches = Watches { context: Arc::clone(context), watched, tasks: tasks.clone(), deleted };
    tasks.spawn_critical("client-namespaces", watches.run(clusters));
}

/// Whether this principal is the user of a GemingaAccess. The server is asked only about a name that such a user can have.
#[boxed]
pub(super) async fn is_tagged(
    principal: &str,
    namespace: &str,
    cluster: &ClusterRef,
    context: &Context,
) -> Result<bool, Error> {
    let Some(user) = Principal::parse(principal).ok().filter(|it| namespace_of(it).is_some())
    else {
        return Ok(false);
    };
    let server = match context.reach(namespace, cluster).await? {
        Reached::Gone => return Ok(false),
        reached => reached.server()?,
    };
    match server.user(&user).await {
        // A tenant's admin may give grants to a user that it may not read.
        Err(ServerError::Refused { reason: Reason::PermissionDenied, .. }) => Ok(false),
        record => Ok(Owner::of(&record?).is_some()),
    }
}
