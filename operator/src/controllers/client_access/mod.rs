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
use geminga_runtime::tasks::Tasks;
use kube::runtime::{Controller, watcher};

use self::watches::Watches;
use super::{Runner, context::Context};
use crate::crd::GemingaCluster;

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
