//! Tenants, namespaces, topics and subscriptions, declared in two Kubernetes namespaces over connections to two servers.

mod invariants;
mod reconcile;
mod server;

use std::collections::BTreeMap;

use geminga_operator::crd::{
    DeletionPolicy, FINALIZER, ResourceStatus, StatusReport, SubscriptionKind,
};
use serde_json::{Value, json};

use self::{reconcile::Watch, server::Server};
use crate::run::{Checked, DIES_BEFORE_STATUS, DIES_IN_PLAN, Invariant, ROUNDS_MAX, Run};

const STEPS: usize = 40;

pub(crate) const SITUATIONS: &[&str] = &[
    "a conflict across namespaces",
    "a duplicate takes over",
    "a deletion spares what another object declares",
    "a deletion spares a part that another object declares",
    "a topic with messages is deleted",
    "a finalizer is removed without an answer",
    "it ends ready",
    "it ends without its parent",
    DIES_IN_PLAN,
    DIES_BEFORE_STATUS,
];

/// A GemingaConnection. The first two reach one server at different addresses.
struct Route {
    namespace: &'static str,
    name: &'static str,
    address: &'static str,
    server: usize,
}

const ROUTES: [Route; 3] = [
    Route { namespace: "red", name: "main", address: "http://one.mq.svc:8650", server: 0 },
    Route { namespace: "blue", name: "main", address: "https://mq.example:443", server: 0 },
    Route { namespace: "blue", name: "other", address: "http://two.mq.svc:8650", server: 1 },
];

/// A resource's kind follows from the length of its path.
const KINDS: [&str; 4] = ["Tenant", "TopicNamespace", "Topic", "Subscription"];
const PATHS: [&str; 8] = [
    "acme",
    "acme/shop",
    "acme/shop/orders",
    "acme/shop/orders/billing",
    "public/default/events",
    "public/default/events",
    "public/default/events/audit",
    "public/default/events-2",
];

#[derive(Clone, PartialEq)]
struct Object {
    name: String,
    /// An index of [`ROUTES`].
    route: usize,
    path: &'static str,
    values: Values,
    generation: i64,
    created_ms: u64,
    deleted_ms: Option<u64>,
    has_finalizer: bool,
    status: ResourceStatus,
    report: Option<StatusReport>,
}

/// The fields that can be edited. Each kind has some of them.
#[derive(Clone, Debug, PartialEq)]
struct Values {
    deletion: DeletionPolicy,
    retention_ms: Option<u64>,
    segments: u32,
    type_: SubscriptionKind,
    /// A topic's `kafkaConfig` has a list.
    is_invalid: bool,
}

#[derive(Clone, Default, PartialEq)]
struct Connection {
    /// Its status has the server's id.
    has_id: bool,
    /// The operator's process has asked for the id.
    is_learned: bool,
}

#[derive(Clone, PartialEq)]
struct World {
    objects: BTreeMap<String, Object>,
    /// By route; none: it is deleted.
    connections: [Option<Connection>; 3],
    servers: [Server; 2],
}

impl Values {
    fn random(run: &Run) -> Self {
        Self {
            deletion: run.pick(&[
                DeletionPolicy::Delete,
                DeletionPolicy::Delete,
                DeletionPolicy::Retain,
            ]),
            retention_ms: run.pick(&[None, Some(60_000), Some(90_000)]),
            segments: run.pick(&[1, 1, 1, 2]),
            type_: run.pick(&[SubscriptionKind::Exclusive, SubscriptionKind::Shared]),
            is_invalid: run.random.chance(0.1),
        }
    }
}

impl Object {
    fn kind(&self) -> &'static str {
        KINDS[self.path.matches('/').count()]
    }

    fn server(&self) -> usize {
        ROUTES[self.route].server
    }

    /// As a status names it.
    fn title(&self) -> String {
        format!("{} {}/{}", self.kind(), ROUTES[self.route].namespace, self.name)
    }

    fn json(&self) -> Value {
        let (route, values) = (&ROUTES[self.route], &self.values);
        let (parent, name) = self.path.rsplit_once('/').unwrap_or(("", self.path));
        let policies = json!({"retentionMs": values.retention_ms});
        let mut spec = match self.kind() {
            "Tenant" => json!({"policies": policies}),
            "TopicNamespace" => json!({"tenant": parent, "policies": policies}),
            "Topic" => json!({
                "namespace": parent, "policies": policies, "segments": values.segments,
                "kafkaConfig": values.is_invalid.then(|| json!({"cleanup.policy": []})),
            }),
            _ => json!({"topic": parent, "type": values.type_}),
        };
        spec["name"] = json!(name);
        spec["deletionPolicy"] = json!(values.deletion);
        spec["clusterRef"] = json!({"kind": "GemingaConnection", "name": route.name});
        let time = |ms: u64| {
            let ms = i64::try_from(ms).expect("a time");
            jiff::Timestamp::from_millisecond(ms).expect("a time").to_string()
        };
        json!({
            "apiVersion": "geminga.io/v1alpha1", "kind": self.kind(), "spec": spec, "status": self.status,
            "metadata": {
                "name": self.name, "namespace": route.namespace, "generation": self.generation,
                "creationTimestamp": time(self.created_ms), "deletionTimestamp": self.deleted_ms.map(time),
                "finalizers": self.has_finalizer.then_some([FINALIZER]),
            },
        })
    }
}

pub(crate) fn run(run: &mut Run) -> Checked {
    let mut world = World {
        objects: BTreeMap::new(),
        connections: std::array::from_fn(|_| Some(Connection::default())),
        servers: [Server::new(), Server::new()],
    };
    let watch = &mut Watch::default();
    for _ in 0..STEPS {
        world.step(run);
        for _ in 0..run.pick(&[0, 0, 1, 3, 6]) {
            run.pass(run.pick(&[0, 1, 1, 100]));
            match run.pick_from(world.objects.keys().cloned()).filter(|_| run.random.chance(0.85)) {
                Some(name) => world.reconcile(&name, watch, run)?,
                None => world.reconcile_connection(run.pick(&[0, 1, 2])),
            }
        }
    }
    world.settle(watch, run)?;
    run.log("every server and connection is back");
    world.servers.iter_mut().for_each(|server| server.is_down = false);
    for connection in &mut world.connections {
        connection.get_or_insert_default();
    }
    world.settle(watch, run)
}

impl World {
    fn step(&mut self, run: &mut Run) {
        let live = self.objects.values_mut().filter(|object| object.deleted_ms.is_none());
        match (run.random.below(20), run.pick_from(live)) {
            (0..3, Some(object)) => {
                let new = Values::random(run);
                // The definition refuses fewer segments.
                object.values =
                    Values { segments: new.segments.max(object.values.segments), ..new };
                object.generation += 1;
                run.log(format!("change {} to {:?}", object.title(), object.values));
            }
            (3..8, Some(object)) => {
                run.log(format!("delete {}", object.title()));
                object.deleted_ms = Some(run.now.0);
            }
            (8, _) => {
                let route = run.pick(&[0, 1, 2]);
                let exists = self.connections[route].take().is_none() || run.random.chance(0.6);
                self.connections[route] = exists.then(Connection::default);
                run.log(format!(
                    "connection {route} is {}",
                    if exists { "new" } else { "deleted" }
                ));
            }
            (9, _) => {
                self.servers[0].is_down = run.random.chance(0.4);
                run.log(format!("server 0 is down: {}", self.servers[0].is_down));
            }
            (10, _) => self.servers.iter_mut().for_each(Server::publish),
            _ => self.create(run),
        }
        self.objects.retain(|_, object| object.deleted_ms.is_none() || object.has_finalizer);
    }

    fn create(&mut self, run: &mut Run) {
        let object = Object {
            name: run.uid(),
            route: run.pick(&[0, 0, 1, 1, 2]),
            path: run.pick(&PATHS),
            values: Values::random(run),
            generation: 1,
            created_ms: run.now.0,
            deleted_ms: None,
            has_finalizer: false,
            status: ResourceStatus::default(),
            report: None,
        };
        let Object { path, route, values, .. } = &object;
        run.log(format!(
            "create {} for {path} over connection {route}: {values:?}",
            object.title()
        ));
        self.objects.insert(object.name.clone(), object);
    }

    /// Runs until nothing changes, and checks that state. Each round outlasts every wait of a plan.
    fn settle(&mut self, watch: &mut Watch, run: &mut Run) -> Checked {
        run.log("until nothing changes");
        run.is_calm = true;
        for _ in 0..ROUNDS_MAX {
            let before = self.clone();
            run.pass(600);
            let mut names = Vec::from_iter(self.objects.keys().cloned());
            run.random.shuffle(&mut names);
            names.iter().try_for_each(|name| self.reconcile(name, watch, run))?;
            (0..ROUTES.len()).for_each(|route| self.reconcile_connection(route));
            if *self == before {
                return self.check_end(run);
            }
        }
        Invariant::StatusTrue.broken("it never comes to rest".into())
    }
}
