//! A cluster and its pools. A run installs them, takes random steps, and comes to rest. Then the user removes every cause that a
//! status may name, and everything must become ready.

mod invariants;
mod kubernetes;
mod observe;
mod reconcile;
mod server;
mod user;

use std::collections::BTreeMap;

use geminga_operator::crd::{BookiePoolStatus, GemingaClusterStatus, StatusReport};

use self::{
    kubernetes::Kubernetes,
    server::Server,
    user::{ClusterValues, PoolValues, Step},
};
use crate::run::{Checked, DIES_BEFORE_STATUS, DIES_IN_PLAN, Invariant, ROUNDS_MAX, Run};

const STEPS: usize = 8;

pub(crate) const SITUATIONS: &[&str] = &[
    "a drain is confirmed",
    "a drain is cancelled",
    "a volume is deleted",
    "a volume grows",
    "a scaling during a drain",
    "a deleted pool is drained",
    "a reinstall finds more volumes than replicas",
    "a serving bookie is replaced",
    "a first stage of security",
    "secure changes half-way",
    "etcd listens on both ports",
    "a stopped bookie has data",
    "it ends ready",
    "it ends with a missing pool",
    "it ends with too few bookies",
    "it ends with a missing image",
    DIES_IN_PLAN,
    DIES_BEFORE_STATUS,
];

/// A GemingaCluster or a BookiePool. Its status is lost with it.
#[derive(Clone, PartialEq)]
struct Object<V, S> {
    uid: String,
    generation: i64,
    values: V,
    status: S,
    report: Option<StatusReport>,
}

impl<V, S: Default> Object<V, S> {
    fn new(values: V, run: &mut Run) -> Self {
        Self { uid: run.uid(), generation: 1, values, status: S::default(), report: None }
    }

    fn edit(&mut self) -> &mut V {
        self.generation += 1;
        &mut self.values
    }
}

#[derive(Clone, Default, PartialEq)]
struct World {
    cluster: Option<Object<ClusterValues, GemingaClusterStatus>>,
    pools: BTreeMap<String, Object<PoolValues, BookiePoolStatus>>,
    kubernetes: Kubernetes,
    server: Server,
    /// Otherwise etcd is the user's own, and `secure` does not change it.
    bundles_etcd: bool,
}

pub(crate) fn run(run: &mut Run) -> Checked {
    let mut world = World { bundles_etcd: run.random.chance(0.6), ..World::default() };
    world.server.stays_ready_without_etcd = run.random.chance(0.3);
    run.log(format!("pods stay ready without etcd: {}", world.server.stays_ready_without_etcd));
    world.install(&[4, 5], run);
    world.settle(run)?;
    // A few kinds of steps in each run meet each other more often than all kinds would.
    let kinds: Vec<Step> = (0..4).map(|_| run.pick(Step::ALL)).collect();
    for _ in 0..STEPS {
        world.step(run.pick(&kinds), run);
        for _ in 0..run.pick(&[0, 2, 5, 10, 20, 40]) {
            run.pass(5);
            match run.random.chance(0.5) {
                true => world.tick(run)?,
                false => world.reconcile(run.pick(&world.objects()), run)?,
            }
        }
    }
    world.settle(run)?;
    world.repair(run);
    world.settle(run)?;
    assert!(world.causes().is_empty(), "the repair leaves {:?}", world.causes());
    Ok(())
}

impl World {
    /// The names of the pools, and none for the cluster.
    fn objects(&self) -> Vec<Option<String>> {
        self.pools.keys().cloned().map(Some).chain([None]).collect()
    }

    /// Lets Kubernetes and the server take their next steps.
    fn tick(&mut self, run: &mut Run) -> Checked {
        let pools = self.pools.values().map(|pool| pool.uid.as_str());
        let owners: Vec<&str> =
            pools.chain(self.cluster.iter().map(|it| it.uid.as_str())).collect();
        self.kubernetes.tick(&owners, run);
        self.server.tick(&mut self.kubernetes, run);
        self.check_connections()
    }

    /// Runs until nothing changes, and checks that state.
    fn settle(&mut self, run: &mut Run) -> Checked {
        run.log("until nothing changes");
        run.is_calm = true;
        for _ in 0..ROUNDS_MAX {
            let before = self.clone();
            run.pass(61);
            let mut objects = self.objects();
            run.random.shuffle(&mut objects);
            for object in objects {
                self.reconcile(object, run)?;
            }
            for _ in 0..run.pick(&[1, 4, 8]) {
                self.tick(run)?;
            }
            if *self == before {
                run.is_calm = false;
                return self.check_end(run);
            }
        }
        Invariant::StatusTrue.broken("it never comes to rest".into())
    }
}
