//! Starts and stops the controllers of GemingaAccess, as the clusters' `clientNamespaces` change.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    sync::Arc,
};

use futures::{FutureExt, StreamExt, channel::mpsc, future::BoxFuture};
use geminga_runtime::tasks::Tasks;
use kube::{
    Api, ResourceExt,
    runtime::{
        Config, Controller, WatchStreamExt,
        controller::Action,
        reflector,
        watcher::{self, Event, watcher},
    },
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::KIND;
use crate::{
    controllers::{
        AT_ONCE,
        context::{Context, Error},
        cycle::turn,
        heard, retry,
    },
    crd::{GemingaAccess, GemingaCluster},
};

/// The state that all controllers of the kind share.
#[derive(Clone)]
pub(super) struct Watches {
    pub(super) context: Arc<Context>,
    /// The namespace of this operator's clusters; none: all.
    pub(super) watched: Option<String>,
    pub(super) tasks: Tasks,
    /// Asks for a check of the clusters' users.
    pub(super) deleted: mpsc::Sender<()>,
}

/// The controller of one namespace, or of all. It ends when this is dropped.
struct Running {
    /// Asks for a reconciliation of every object.
    changed: mpsc::Sender<()>,
    _stop: DropGuard,
}

/// The namespaces in which to watch; none stands for all.
pub(super) fn namespaces(
    watched: Option<&str>,
    clusters: &[Arc<GemingaCluster>],
) -> BTreeSet<Option<String>> {
    let Some(own) = watched else { return [None].into() };
    let clients = clusters.iter().flat_map(|cluster| cluster.spec.client_namespaces.keys());
    clients.cloned().chain([own.to_owned()]).map(Some).collect()
}

/// Whether the object's cluster is this operator's. Another operator may watch the same client namespace.
pub(super) fn is_ours(watched: Option<&str>, object: &GemingaAccess) -> bool {
    watched.is_none_or(|own| own == object.spec.cluster_ref.namespace)
}

/// Changes whenever something of a cluster does that its objects depend on.
fn version(cluster: &GemingaCluster) -> String {
    let status =
        cluster.status.as_ref().map(|it| (&it.cluster_id, it.tls_throughout, &it.security));
    format!("{:?}", (&cluster.metadata.uid, cluster.metadata.generation, status))
}

impl Watches {
    /// Follows the clusters until the tasks end.
    pub(super) async fn run(self, clusters: Api<GemingaCluster>) -> Result<(), &'static str> {
        let (store, writer) = reflector::store();
        let events = watcher(clusters, watcher::Config::default());
        let mut events = events.default_backoff().reflect(writer).boxed();
        let mut running: BTreeMap<Option<String>, Running> = BTreeMap::new();
        let mut versions = BTreeSet::new();
        let token = self.tasks.token();
        while let Some(event) = token.run_until_cancelled(events.next()).await {
            match event.ok_or("the watch of clusters ended by itself")? {
                // The clusters' own controller logs the same errors.
                Ok(Event::Init | Event::InitApply(_)) | Err(_) => continue,
                Ok(Event::InitDone | Event::Apply(_) | Event::Delete(_)) => {}
            }
            let clusters = store.state();
            let wanted = namespaces(self.watched.as_deref(), &clusters);
            running.retain(|namespace, _| wanted.contains(namespace));
            let now: BTreeSet<_> = clusters.iter().map(|cluster| version(cluster)).collect();
            if now != versions {
                for controller in running.values_mut() {
                    let _or_already_asked = controller.changed.try_send(());
                }
            }
            versions = now;
            for namespace in wanted {
                running
                    .entry(namespace)
                    .or_insert_with_key(|namespace| self.start(namespace.clone()));
            }
        }
        Ok(())
    }

    fn start(&self, namespace: Option<String>) -> Running {
        let (changed, changes) = mpsc::channel(0);
        let stop = self.tasks.token().child_token();
        let controls = self.clone().control(namespace, changes, stop.clone());
        self.tasks.spawn_critical("accesses", controls);
        Running { changed, _stop: stop.drop_guard() }
    }

    async fn control(
        self,
        namespace: Option<String>,
        changes: mpsc::Receiver<()>,
        stop: CancellationToken,
    ) -> Result<(), &'static str> {
        let client = self.context.client.clone();
        let api: Api<GemingaAccess> = match &namespace {
            Some(namespace) => Api::namespaced(client, namespace),
            None => Api::all(client),
        };
        let namespace = namespace.as_deref().unwrap_or("*");
        tracing::info!(kind = KIND, namespace, "watch starts");
        let controller = Controller::new(api.clone(), watcher::Config::default());
        let (store, watches) = (controller.store(), self.clone());
        let metrics = self.context.metrics.clone();
        let turns = controller
            .with_config(Config::default().concurrency(AT_ONCE))
            .reconcile_all_on(changes)
            .graceful_shutdown_on(stop.clone().cancelled_owned())
            .run(move |object, _| watches.reconcile(object), retry, Arc::clone(&self.context))
            .for_each(move |done| {
                heard("accesses", KIND, &metrics, done);
                ready(())
            });
        tokio::select! {
            biased;
            () = turns.boxed() => {}
            () = self.clone().report_deletions(api).boxed() => {}
        }
        if !stop.is_cancelled() {
            return Err("the controller ended by itself");
        }
        tracing::info!(kind = KIND, namespace, "watch ends");
        // The objects learn that they are no longer allowed, unless the operator's Role is already gone.
        let token = self.tasks.token();
        for object in store.state() {
            let _logged = token.run_until_cancelled(self.reconcile(Arc::clone(&object))).await;
            self.uncount(&object);
        }
        Ok(())
    }

    fn reconcile(&self, object: Arc<GemingaAccess>) -> BoxFuture<'static, Result<Action, Error>> {
        if is_ours(self.watched.as_deref(), &object) {
            turn(object, Arc::clone(&self.context)).boxed()
        } else {
            ready(Ok(Action::await_change())).boxed()
        }
    }

    /// A controller does not reconcile an object that is gone.
    async fn report_deletions(mut self, api: Api<GemingaAccess>) {
        let mut events = watcher(api, watcher::Config::default()).default_backoff().boxed();
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Delete(object)) => self.uncount(&object),
                Ok(Event::Apply(object)) if object.metadata.deletion_timestamp.is_some() => {}
                // The controller logs the same errors.
                _ => continue,
            }
            let _or_already_asked = self.deleted.try_send(());
        }
    }

    fn uncount(&self, object: &GemingaAccess) {
        let namespace = object.namespace().unwrap_or_default();
        self.context.metrics.on_state(KIND, &namespace, &object.name_any(), None);
    }
}
