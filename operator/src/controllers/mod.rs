//! Controllers: per kind observe (reads only), plan (pure, tested from YAML), apply, and a status from what was applied.

pub mod access;
pub mod client_access;
pub mod cluster;
mod connection;
pub mod context;
mod cycle;
pub mod marks;
mod mirror;
pub mod ownership;
pub mod pods;
mod policies;
pub mod pool;
pub mod preview;
mod reach;
pub mod resource;
pub mod schema;
pub(crate) mod teardown;
mod templates;

use std::{fmt::Debug, hash::Hash, sync::Arc, time::Duration};

use futures::{
    StreamExt,
    future::{BoxFuture, ready},
    stream::{self, BoxStream},
};
use geminga_runtime::tasks::Tasks;
use k8s_openapi::{
    NamespaceResourceScope,
    api::{
        apps::v1::{Deployment, StatefulSet},
        core::v1::{PersistentVolumeClaim, Pod, Service},
        policy::v1::PodDisruptionBudget,
    },
};
use kube::{
    Api, Resource, ResourceExt,
    api::{ApiResource, DynamicObject},
    runtime::{
        Config, Controller, WatchStreamExt, applier,
        controller::{Action, Error as ControllerError},
        reflector::{ObjectRef, store::Writer},
        watcher,
    },
};
use serde::de::DeserializeOwned;

pub use self::cycle::Planned;
use self::{
    context::{Context, Error, RETRY},
    cycle::{Controlled, turn},
};
use crate::{
    crd::{
        AmqpBinding, AmqpExchange, AmqpPolicy, AmqpQueue, BookiePool, GemingaCluster,
        GemingaConnection, Grant, Mirror, Principal, Schema, Subscription, Tenant, Topic,
        TopicNamespace,
    },
    metrics::Metrics,
    workloads::{CLUSTER_LABEL, COMPONENT_LABEL, POOL_LABEL},
};

/// Objects of one kind that are worked on at a time: one server that does not answer must not keep the others waiting.
const AT_ONCE: u16 = 8;

/// Starts the controllers of every kind, in one namespace or in all. They end with `tasks`; one that ends by itself is a
/// failure of `tasks`.
pub fn start(context: Context, namespace: Option<&str>, tasks: &Tasks) {
    let context = Arc::new(context);
    context.turns.declarations().expect_watches(namespace);
    client_access::start(&context, namespace, tasks);
    let run = Runner { context, namespace, tasks };
    run.cluster_identities();
    run.clusters();
    run.pools();
    run.resources::<GemingaConnection>("connections");
    run.resources::<Tenant>("tenants");
    run.resources::<TopicNamespace>("namespaces");
    run.resources::<Topic>("topics");
    run.resources::<Subscription>("subscriptions");
    run.resources::<Schema>("schemas");
    run.resources::<Grant>("grants");
    run.resources::<Principal>("principals");
    run.resources::<AmqpPolicy>("policies");
    run.resources::<AmqpExchange>("exchanges");
    run.resources::<AmqpQueue>("queues");
    run.resources::<AmqpBinding>("bindings");
    run.resources::<Mirror>("mirrors");
}

type Turn<K> = fn(Arc<K>, Arc<Context>) -> BoxFuture<'static, Result<Action, Error>>;

type Events = BoxStream<'static, watcher::Result<watcher::Event<DynamicObject>>>;

/// The end of a turn, or an error of a watch.
type Done<K> = Result<(ObjectRef<K>, Action), ControllerError<Error, watcher::Error>>;

struct Runner<'a> {
    context: Arc<Context>,
    namespace: Option<&'a str>,
    tasks: &'a Tasks,
}

impl Runner<'_> {
    fn api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        let client = self.context.client.clone();
        match self.namespace {
            Some(namespace) => Api::namespaced(client, namespace),
            None => Api::all(client),
        }
    }

    fn clusters(&self) {
        let controller = Controller::new(self.api::<GemingaCluster>(), watcher::Config::default())
            .owns(self.api::<Deployment>(), ours())
            .owns(self.api::<Service>(), ours())
            .owns(self.api::<PodDisruptionBudget>(), ours())
            .watches(self.api::<BookiePool>(), watcher::Config::default(), |pool| {
                let namespace = pool.namespace().unwrap_or_default();
                Some(ObjectRef::new(&pool.spec.cluster).within(&namespace))
            });
        self.run("clusters", "GemingaCluster".into(), controller, |object, context| {
            Box::pin(turn(object, context))
        });
    }

    fn pools(&self) {
        let controller = Controller::new(self.api::<BookiePool>(), watcher::Config::default());
        let store = controller.store();
        let bookies = ours().labels(&format!("{COMPONENT_LABEL}=bookie,{CLUSTER_LABEL}"));
        let controller = controller
            .owns(self.api::<StatefulSet>(), ours())
            .owns(self.api::<Service>(), ours())
            .watches(self.api::<Pod>(), bookies.clone(), |pod| labelled(&pod))
            .watches(self.api::<PersistentVolumeClaim>(), bookies, |claim| labelled(&claim))
            .watches(self.api::<GemingaCluster>(), watcher::Config::default(), move |cluster| {
                let (name, namespace) = (cluster.name_any(), cluster.namespace());
                let of = |pool: &Arc<BookiePool>| {
                    pool.spec.cluster == name && pool.namespace() == namespace
                };
                let pools = store.state().into_iter().filter(of);
                pools.map(|pool| ObjectRef::from_obj(&*pool)).collect::<Vec<_>>()
            });
        self.run("pools", "BookiePool".into(), controller, |object, context| {
            Box::pin(turn(object, context))
        });
    }

    fn resources<K>(&self, name: &'static str)
    where
        K: Controlled + Send + Sync + 'static,
    {
        self.untyped(name, ApiResource::erase::<K>(&()), |object, context| {
            Box::pin(async move {
                let object = serde_json::to_value(&*object).and_then(serde_json::from_value::<K>);
                let object = object.inspect_err(|error| tracing::warn!(%error, kind = %K::kind(&()), "an object cannot be read"));
                turn(Arc::new(object.map_err(kube::Error::SerdeError)?), context).await
            })
        });
    }

    /// The kinds that watch only themselves share one type of controller, since each type is much code. Its one watch fills both
    /// its store and the declarations, which say when an object is due.
    fn untyped(&self, name: &'static str, resource: ApiResource, turn: Turn<DynamicObject>) {
        let (context, kind) = (Arc::clone(&self.context), resource.kind.clone());
        let writer = Writer::new(resource.clone());
        let store = writer.as_reader();
        let events = self.watch(&resource).reflect(writer).boxed();
        let errors = self.declare(kind.clone(), events).map(Err);
        let due = context.turns.declarations().due(&kind).map(move |id| {
            Ok(ObjectRef::<DynamicObject>::new_with(&id.name, resource.clone())
                .within(&id.namespace))
        });
        let queue = stream::select(errors, due).take_until(self.end()).boxed();
        let config = Config::default().concurrency(AT_ONCE);
        let turns = applier(turn, retry::<DynamicObject>, context, store, queue, config);
        self.spawn(name, kind, turns.boxed());
    }

    /// Tells the declarations which server each GemingaCluster stands for.
    fn cluster_identities(&self) {
        let resource = ApiResource::erase::<GemingaCluster>(&());
        let errors = self.declare(resource.kind.clone(), self.watch(&resource));
        let errors = errors.map(|error| Err(ControllerError::QueueError(error)));
        let errors = errors.take_until(self.end()).boxed();
        self.spawn::<DynamicObject>("cluster identities", resource.kind, errors);
    }

    fn watch(&self, resource: &ApiResource) -> Events {
        let client = self.context.client.clone();
        let api: Api<DynamicObject> = match self.namespace {
            Some(namespace) => Api::namespaced_with(client, namespace, resource),
            None => Api::all_with(client, resource),
        };
        watcher(api, watcher::Config::default()).default_backoff().boxed()
    }

    /// Gives the events to the declarations, and returns the errors among them.
    fn declare(&self, kind: String, events: Events) -> BoxStream<'static, watcher::Error> {
        let context = Arc::clone(&self.context);
        let errors = events.filter_map(move |event| {
            context.turns.declarations().on_event(&kind, &event, &context);
            ready(event.err())
        });
        errors.boxed()
    }

    fn end(&self) -> impl Future<Output = ()> + Send + Sync + use<> {
        let token = self.tasks.token();
        async move { token.cancelled().await }
    }

    fn run<K>(&self, name: &'static str, kind: String, controller: Controller<K>, turn: Turn<K>)
    where
        K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
        K::DynamicType: Clone + Debug + Eq + Hash + Unpin,
    {
        let controller = controller
            .with_config(Config::default().concurrency(AT_ONCE))
            .graceful_shutdown_on(self.end());
        self.spawn(name, kind, controller.run(turn, retry::<K>, Arc::clone(&self.context)).boxed());
    }

    fn spawn<K>(&self, name: &'static str, kind: String, turns: BoxStream<'static, Done<K>>)
    where
        K: Resource + 'static,
    {
        let (metrics, token) = (self.context.metrics.clone(), self.tasks.token());
        self.tasks.spawn_critical(name, async move {
            let reported = turns.for_each(|done| {
                heard(name, &kind, &metrics, done);
                ready(())
            });
            reported.await;
            if token.is_cancelled() { Ok(()) } else { Err("the controller ended by itself") }
        });
    }
}

/// Objects that the operator made.
fn ours() -> watcher::Config {
    watcher::Config::default().labels("app.kubernetes.io/managed-by=geminga-operator")
}

fn labelled(object: &impl ResourceExt) -> Option<ObjectRef<BookiePool>> {
    let namespace = object.namespace()?;
    let pool = object.labels().get(POOL_LABEL)?;
    Some(ObjectRef::new(pool).within(&namespace))
}

/// The pause is random: what broke one turn often broke others too, and they must not come back at once.
fn retry<K>(_object: Arc<K>, _error: &Error, context: Arc<Context>) -> Action {
    let more_ms = u64::try_from(RETRY.as_millis()).unwrap_or_default();
    Action::requeue(RETRY + Duration::from_millis(context.random.below(more_ms)))
}

/// Watches that break are made again by the runtime, after a pause that grows; here they are only logged.
fn heard<K>(controller: &'static str, kind: &str, metrics: &Metrics, done: Done<K>)
where
    K: Resource,
{
    match done {
        Ok(_) | Err(ControllerError::ReconcilerFailed(..)) => {}
        Err(ControllerError::ObjectNotFound(gone)) => {
            let namespace = gone.namespace.as_deref().unwrap_or_default();
            metrics.on_state(kind, namespace, &gone.name, None);
            metrics.on_drain(namespace, &gone.name, None);
        }
        Err(error) => tracing::warn!(controller, %error, "watch broke"),
    }
}
