//! A user's steps with Helm and kubectl.

use geminga_operator::crd::{BookiePoolSpec, GemingaClusterSpec};
use serde_json::{Value, json};

use super::{Object, World, invariants::Cause, kubernetes::ETCD, server::ENSEMBLE};
use crate::run::{Run, read};

pub(super) const CLUSTER: &str = "demo";
pub(super) const BROKERS: usize = 2;
/// No registry has it.
pub(super) const MISSING_IMAGE: &str = "geminga:typo";
/// As a log level, it stands for a `config` with this key, which is no setting.
pub(super) const NO_SETTING: &str = "no.setting";
const POOLS: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ClusterValues {
    pub(super) image: &'static str,
    pub(super) log_level: &'static str,
    pub(super) secure: bool,
    pub(super) stopped: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct PoolValues {
    pub(super) replicas: usize,
    pub(super) log_level: &'static str,
    pub(super) size_gi: u32,
}

fn config(log_level: &str) -> Value {
    if log_level == NO_SETTING { json!({NO_SETTING: 1}) } else { json!({"log.level": log_level}) }
}

impl ClusterValues {
    /// The spec that the chart renders.
    pub(super) fn spec(&self, bundles_etcd: bool) -> GemingaClusterSpec {
        let etcd = match (bundles_etcd, self.secure) {
            (true, true) => "https://demo-etcd.ns.svc:2378",
            (true, false) => "http://demo-etcd.ns.svc:2379",
            (false, _) => "http://own:2379",
        };
        let tls = json!({"brokerSecret": "a", "bookieSecret": "b", "caConfigMap": "c"});
        read(&json!({
            "image": self.image, "stopped": self.stopped, "etcd": {"endpoints": [etcd]},
            "brokers": {"replicas": BROKERS, "config": config(self.log_level)},
            "tls": self.secure.then_some(tls), "auth": self.secure.then(|| json!({"mode": "on"})),
        }))
    }
}

impl PoolValues {
    pub(super) fn spec(&self) -> BookiePoolSpec {
        read(&json!({
            "cluster": CLUSTER, "replicas": self.replicas, "config": config(self.log_level),
            "storage": {"size": format!("{}Gi", self.size_gi)},
        }))
    }
}

#[derive(Clone, Copy)]
pub(super) enum Step {
    Image,
    Config,
    Secure,
    Stopped,
    Scale,
    Grow,
    DeletePod,
    DeleteSet,
    /// Creates a pool, or deletes it.
    Pool,
    /// Deletes the cluster and leaves its pools, or creates it again.
    Cluster,
    Reinstall,
}

impl Step {
    pub(super) const ALL: &[Self] = &[
        Self::Image,
        Self::Image,
        Self::Config,
        Self::Secure,
        Self::Secure,
        Self::Stopped,
        Self::Scale,
        Self::Scale,
        Self::Scale,
        Self::Grow,
        Self::DeletePod,
        Self::DeleteSet,
        Self::Pool,
        Self::Pool,
        Self::Cluster,
        Self::Reinstall,
        Self::Reinstall,
    ];
}

impl World {
    pub(super) fn step(&mut self, step: Step, run: &mut Run) {
        let pool = run.pick_from(self.pools.keys().cloned()).unwrap_or_default();
        let level = run.pick(&["info", "debug", "warn", "error", NO_SETTING]);
        match step {
            Step::Image => {
                let image = run.pick(&["geminga:1", "geminga:2", MISSING_IMAGE]);
                self.edit_cluster(run, |values| values.image = image);
            }
            Step::Config if run.random.chance(0.3) => {
                self.edit_cluster(run, |values| values.log_level = level);
            }
            Step::Config => self.edit_pool(&pool, run, |values| values.log_level = level),
            Step::Secure => {
                if self.kubernetes.pods.values().any(|pod| pod.template.internal == "prefer") {
                    run.reach("secure changes half-way");
                }
                self.edit_cluster(run, |values| values.secure ^= true);
            }
            Step::Stopped => self.edit_cluster(run, |values| values.stopped ^= true),
            Step::Scale => {
                if self.server.is_draining() {
                    run.reach("a scaling during a drain");
                }
                let replicas = run.pick(&[0, 1, 2, 3, 3, 3, 4, 4, 5]);
                self.edit_pool(&pool, run, |values| values.replicas = replicas);
            }
            Step::Grow => self.edit_pool(&pool, run, |values| values.size_gi += 1),
            Step::DeletePod => {
                if let Some((name, pod)) = run.pick_from(&mut self.kubernetes.pods) {
                    run.log(format!("delete pod {name}"));
                    pod.is_terminating = true;
                }
            }
            Step::DeleteSet => {
                if let Some(set) = run.pick_from(self.kubernetes.sets().map(|set| set.key())) {
                    run.log(format!("delete {set}"));
                    self.kubernetes.objects.remove(&set);
                }
            }
            Step::Pool => {
                let name = run.pick(&POOLS);
                match self.pools.remove(name) {
                    Some(_) => run.log(format!("delete pool {name}")),
                    None => self.create_pool(name, run.pick(&[1, 3, 3]), run),
                }
            }
            Step::Cluster => match self.cluster.take() {
                Some(_) => run.log("delete the cluster"),
                None => self.create_cluster(run),
            },
            Step::Reinstall => self.reinstall(run),
        }
    }

    fn reinstall(&mut self, run: &mut Run) {
        if self.cluster.is_some() || !self.pools.is_empty() {
            run.log("uninstall");
            (self.cluster, self.pools) = Default::default();
            self.kubernetes.objects.remove(ETCD);
            // Otherwise the objects are back before the garbage collector has seen that they were gone.
            if run.random.chance(0.8) {
                for _ in 0..run.pick(&[2, 10]) {
                    self.kubernetes.tick(&[], run);
                    self.server.tick(&mut self.kubernetes, run);
                }
            }
        }
        self.install(&[2, 3, 3, 4], run);
    }

    pub(super) fn install(&mut self, replicas: &[usize], run: &mut Run) {
        self.create_cluster(run);
        self.create_pool(run.pick(&["a", "a", "a", "b"]), run.pick(replicas), run);
        if run.random.chance(0.3) {
            self.create_pool("c", run.pick(&[1, 2]), run);
        }
    }

    fn create_cluster(&mut self, run: &mut Run) {
        let secure = run.random.chance(0.3);
        let values =
            ClusterValues { image: "geminga:1", log_level: "info", secure, stopped: false };
        run.log(format!("create {values:?}, bundled etcd: {}", self.bundles_etcd));
        self.cluster = Some(Object::new(values, run));
        self.render_etcd(secure);
    }

    fn create_pool(&mut self, name: &str, replicas: usize, run: &mut Run) {
        let volumes = self.kubernetes.volumes.values().filter(|volume| volume.pool == name);
        if volumes.clone().filter(|volume| volume.has_data).count() > replicas.max(ENSEMBLE) {
            run.reach("a reinstall finds more volumes than replicas");
        }
        let size_gi = volumes.map(|volume| volume.requested_gi).max().unwrap_or(10);
        let values = PoolValues { replicas, log_level: "info", size_gi };
        run.log(format!("create pool {name} with {values:?}"));
        self.pools.insert(name.to_owned(), Object::new(values, run));
    }

    fn edit_cluster(&mut self, run: &mut Run, edit: impl FnOnce(&mut ClusterValues)) {
        let Some(cluster) = &mut self.cluster else { return };
        edit(cluster.edit());
        run.log(format!("change to {:?}", cluster.values));
        let secure = cluster.values.secure;
        self.render_etcd(secure);
    }

    fn edit_pool(&mut self, name: &str, run: &mut Run, edit: impl FnOnce(&mut PoolValues)) {
        let Some(pool) = self.pools.get_mut(name) else { return };
        edit(pool.edit());
        run.log(format!("change pool {name} to {:?}", pool.values));
    }

    fn render_etcd(&mut self, secure: bool) {
        if self.bundles_etcd {
            let url = if secure { "https://0.0.0.0:2378" } else { "http://0.0.0.0:2379" };
            self.kubernetes.set_etcd_url(url);
        }
    }

    /// Does what the statuses ask for. One cause may hide another, so it looks again after each.
    pub(super) fn repair(&mut self, run: &mut Run) {
        self.edit_cluster(run, |values| values.stopped = false);
        while let Some(cause) = self.causes().into_iter().next() {
            match cause {
                Cause::NoCluster => self.create_cluster(run),
                Cause::MissingImage => self.edit_cluster(run, |values| values.image = "geminga:4"),
                Cause::InvalidCluster => self.edit_cluster(run, |values| values.log_level = "info"),
                Cause::InvalidPool(pool) => self.edit_pool(&pool, run, |it| it.log_level = "info"),
                Cause::ForgottenTls => self.edit_cluster(run, |values| values.secure = true),
                Cause::SmallerVolumes(pool) => self.edit_pool(&pool, run, |it| it.size_gi += 1),
                Cause::MissingPool(pool) => self.create_pool(&pool, 0, run),
                Cause::TooFewBookies => self.create_pool("spare", ENSEMBLE, run),
            }
        }
    }
}
