//! Kubernetes: applied objects, the garbage collector, StatefulSets with `OnDelete`, a Deployment, and claims that nothing owns.

use std::{collections::BTreeMap, rc::Rc};

use serde_json::{Value, json};

use crate::run::{Run, read};

pub(super) const ETCD: &str = "StatefulSet/demo-etcd";
pub(super) const DEPLOYMENT: &str = "Deployment/demo-broker";
const NODES: u64 = 4;

#[derive(Clone, Default, PartialEq)]
pub(super) struct Kubernetes {
    /// By `Kind/name`.
    pub(super) objects: BTreeMap<String, Live>,
    pub(super) pods: BTreeMap<String, Pod>,
    /// By the name of their pod.
    pub(super) volumes: BTreeMap<String, Volume>,
    /// Those of the Deployment, the newest last.
    pub(super) replica_sets: Vec<ReplicaSet>,
    /// The Deployment as its controller has last seen it.
    pub(super) seen_deployment: Option<Live>,
    /// The client URLs of the bundled etcd's process.
    pub(super) etcd_urls: String,
}

#[derive(Clone, PartialEq)]
pub(super) struct Live(pub(super) Rc<Value>);

#[derive(Clone, PartialEq)]
pub(super) struct ReplicaSet {
    pub(super) uid: String,
    deployment: String,
    template: Rc<Template>,
    replicas: usize,
}

/// A pod template, and what its process makes of it. A setting that it lacks is empty.
#[derive(PartialEq, Eq)]
pub(super) struct Template {
    pub(super) json: Value,
    pub(super) image: String,
    pub(super) etcd: String,
    pub(super) internal: String,
    pub(super) clients: String,
    pub(super) auth: String,
    pub(super) log_level: String,
}

#[derive(Clone, PartialEq)]
pub(super) struct Pod {
    pub(super) uid: String,
    /// The uid of its StatefulSet or ReplicaSet; none: it was orphaned.
    pub(super) owner: Option<String>,
    /// None: it is a broker.
    pub(super) pool: Option<String>,
    pub(super) template: Rc<Template>,
    pub(super) state: State,
    pub(super) is_terminating: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    Pending,
    /// Its process runs, and waits for etcd.
    Waiting,
    Serving,
    /// It has lost etcd, and its probe still passes.
    CutOff,
    Failing(&'static str),
}

/// A claim with its volume.
#[derive(Clone, PartialEq)]
pub(super) struct Volume {
    pub(super) uid: String,
    pub(super) pool: String,
    pub(super) node: u64,
    pub(super) requested_gi: u32,
    pub(super) capacity_gi: u32,
    pub(super) is_terminating: bool,
    /// A bookie has written its cookie to it.
    pub(super) is_formatted: bool,
    /// Ledgers need it.
    pub(super) has_data: bool,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn gibibytes(size: &str) -> u32 {
    size.trim_end_matches("Gi").parse().expect("a size in Gi")
}

impl Live {
    pub(super) fn name(&self) -> &str {
        text(&self.0["metadata"]["name"])
    }

    pub(super) fn key(&self) -> String {
        format!("{}/{}", text(&self.0["kind"]), self.name())
    }

    pub(super) fn uid(&self) -> &str {
        text(&self.0["metadata"]["uid"])
    }

    pub(super) fn pool(&self) -> &str {
        text(&self.0["metadata"]["labels"]["geminga.io/pool"])
    }

    pub(super) fn replicas(&self) -> usize {
        read(&self.0["spec"]["replicas"])
    }

    pub(super) fn storage(&self) -> &str {
        text(&self.0["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"])
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = &str> {
        let owners = self.0["metadata"]["ownerReferences"].as_array().into_iter().flatten();
        owners.map(|owner| text(&owner["uid"]))
    }

    pub(super) fn edit(&mut self) -> &mut Value {
        Rc::make_mut(&mut self.0)
    }

    pub(super) fn template(&self) -> Rc<Template> {
        let json = &self.0["spec"]["template"];
        let container = &json["spec"]["containers"][0];
        let setting = |name: &str| {
            let mut all = container["env"].as_array().into_iter().flatten();
            let found = all.find(|one| one["name"] == name);
            found.map(|one| text(&one["value"]).to_owned()).unwrap_or_default()
        };
        Rc::new(Template {
            json: json.clone(),
            image: text(&container["image"]).to_owned(),
            etcd: setting("GEMINGA_METADATA_ENDPOINTS"),
            internal: setting("GEMINGA_TLS_INTERNAL"),
            clients: setting("GEMINGA_TLS_CLIENTS"),
            auth: setting("GEMINGA_AUTH_MODE"),
            log_level: setting("GEMINGA_LOG_LEVEL"),
        })
    }
}

impl Pod {
    fn new(owner: &str, pool: Option<&str>, template: Rc<Template>, run: &mut Run) -> Self {
        Self {
            uid: run.uid(),
            owner: Some(owner.to_owned()),
            pool: pool.map(str::to_owned),
            template,
            state: State::Pending,
            is_terminating: false,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        matches!(self.state, State::Serving | State::CutOff) && !self.is_terminating
    }

    pub(super) fn serves(&self) -> bool {
        self.state == State::Serving && !self.is_terminating
    }
}

pub(super) fn ordinal(pod: &str) -> usize {
    pod.rsplit('-').next().and_then(|digits| digits.parse().ok()).expect("a bookie's name")
}

impl Kubernetes {
    /// The StatefulSets of bookies.
    pub(super) fn sets(&self) -> impl Iterator<Item = &Live> {
        let is_set = |key: &str| key.starts_with("StatefulSet/") && key != ETCD;
        self.objects.iter().filter(move |(key, _)| is_set(key)).map(|(_, live)| live)
    }

    pub(super) fn set(&self, pool: &str) -> Option<&Live> {
        self.objects.get(&format!("StatefulSet/{pool}-bookie"))
    }

    /// The pods of a pool, or the brokers.
    pub(super) fn pods_of(&self, pool: Option<&str>) -> impl Iterator<Item = (&String, &Pod)> {
        self.pods.iter().filter(move |(_, pod)| pod.pool.as_deref() == pool)
    }

    /// Helm's part of the bundled etcd.
    pub(super) fn set_etcd_url(&mut self, url: &str) {
        let etcd = self.objects.entry(ETCD.to_owned()).or_insert_with(|| Live(Rc::default()));
        let args = [format!("--listen-client-urls={url}$(ALSO_LISTEN)")];
        etcd.edit()["spec"]["template"]["spec"]["containers"] = json!([{ "args": args }]);
    }

    /// Server-side apply.
    pub(super) fn apply(&mut self, object: &Value, run: &mut Run) -> Result<(), String> {
        let mut new = Live(Rc::new(object.clone()));
        let key = new.key();
        match self.objects.get_mut(&key) {
            Some(etcd) if key == ETCD => {
                let metadata = object["spec"]["template"]["metadata"].clone();
                etcd.edit()["spec"]["template"]["metadata"] = metadata;
                return Ok(());
            }
            Some(old) if old.storage() != new.storage() => {
                return Err("volumeClaimTemplates cannot be changed".into());
            }
            Some(old) => new.edit()["metadata"]["uid"] = json!(old.uid()),
            None => new.edit()["metadata"]["uid"] = json!(run.uid()),
        }
        self.objects.insert(key, new);
        Ok(())
    }

    /// `owners` are the uids of the custom resources.
    pub(super) fn tick(&mut self, owners: &[&str], run: &mut Run) {
        self.pods.retain(|_, pod| !(pod.is_terminating && run.is_due()));
        self.collect_garbage(owners, run);
        for set in Vec::from_iter(self.sets().cloned()) {
            self.run_set(&set, run);
        }
        if run.is_due() {
            self.roll_deployment(run);
        }
        self.run_replica_sets(run);
        for volume in self.volumes.values_mut().filter(|_| run.is_due()) {
            volume.capacity_gi = volume.requested_gi;
        }
        // A claim is protected while its pod exists.
        self.volumes.retain(|pod, volume| {
            !volume.is_terminating || self.pods.contains_key(pod) || !run.is_due()
        });
        if run.is_due() {
            self.restart_etcd(run);
        }
    }

    fn collect_garbage(&mut self, owners: &[&str], run: &Run) {
        self.objects.retain(|_, live| {
            live.owners().next().is_none()
                || live.owners().any(|uid| owners.contains(&uid))
                || !run.is_due()
        });
        let exists = |uid: &str| self.objects.values().any(|live| live.uid() == uid);
        self.replica_sets.retain(|set| exists(&set.deployment));
        for pod in self.pods.values_mut() {
            let is_owned =
                |uid: &str| exists(uid) || self.replica_sets.iter().any(|s| s.uid == uid);
            pod.is_terminating |= !pod.owner.as_deref().is_none_or(is_owned) && run.is_due();
        }
    }

    fn run_set(&mut self, set: &Live, run: &mut Run) {
        let (pool, replicas) = (set.pool(), set.replicas());
        for (name, pod) in &mut self.pods {
            if pod.pool.as_deref() == Some(pool) {
                let is_own = pod.owner.get_or_insert_with(|| set.uid().to_owned()) == set.uid();
                pod.is_terminating |= is_own && ordinal(name) >= replicas && run.is_due();
            }
        }
        for name in (0..replicas).map(|ordinal| format!("{}-{ordinal}", set.name())) {
            if self.pods.contains_key(&name) || !run.is_due() {
                continue;
            }
            let volume = self.volumes.entry(name.clone()).or_insert_with(|| Volume {
                uid: run.uid(),
                pool: pool.to_owned(),
                node: run.random.below(NODES),
                requested_gi: gibibytes(set.storage()),
                capacity_gi: gibibytes(set.storage()),
                is_terminating: false,
                is_formatted: false,
                has_data: false,
            });
            if !volume.is_terminating {
                self.pods.insert(name, Pod::new(set.uid(), Some(pool), set.template(), run));
            }
        }
    }

    /// One step of a rolling update with `maxSurge` 1 and `maxUnavailable` 0.
    fn roll_deployment(&mut self, run: &mut Run) {
        let live = self.objects.get(DEPLOYMENT).cloned();
        let is_changed = self.seen_deployment != live;
        self.seen_deployment.clone_from(&live);
        let Some(live) = live else { return };
        if is_changed {
            let template = live.template();
            let newest = match self.replica_sets.iter().position(|set| set.template == template) {
                Some(at) => self.replica_sets.remove(at),
                None => {
                    let deployment = live.uid().to_owned();
                    ReplicaSet { uid: run.uid(), deployment, template, replicas: 0 }
                }
            };
            self.replica_sets.push(newest);
        }
        let wanted = live.replicas();
        let ready = |set: &ReplicaSet| {
            let own = self.pods.values().filter(|pod| pod.owner.as_ref() == Some(&set.uid));
            own.filter(|pod| pod.is_ready()).count().min(set.replicas)
        };
        let (newest, old) = self.replica_sets.split_last_mut().expect("it has a ReplicaSet");
        let of_old: usize = old.iter().map(|set| set.replicas).sum();
        newest.replicas = (wanted + 1).saturating_sub(of_old).max(newest.replicas).min(wanted);
        let mut spare = (of_old + ready(newest)).saturating_sub(wanted);
        // Pods that are not ready go first.
        for keeps_ready in [true, false] {
            for set in old.iter_mut() {
                let gone = spare.min(set.replicas - if keeps_ready { ready(set) } else { 0 });
                (set.replicas, spare) = (set.replicas - gone, spare - gone);
            }
        }
    }

    fn run_replica_sets(&mut self, run: &mut Run) {
        for set in &self.replica_sets {
            let is_own =
                |pod: &&mut Pod| pod.owner.as_ref() == Some(&set.uid) && !pod.is_terminating;
            let mut own: Vec<&mut Pod> = self.pods.values_mut().filter(is_own).collect();
            own.sort_by_key(|pod| !pod.is_ready());
            let count = own.len();
            for pod in own.into_iter().skip(set.replicas) {
                pod.is_terminating = true;
            }
            for _ in count..set.replicas {
                let pod = Pod::new(&set.uid, None, Rc::clone(&set.template), run);
                self.pods.insert(format!("demo-broker-{}", pod.uid), pod);
            }
        }
    }

    fn restart_etcd(&mut self, run: &mut Run) {
        let urls = self.objects.get(ETCD).map(|etcd| {
            let template = &etcd.0["spec"]["template"];
            let also = text(&template["metadata"]["annotations"]["geminga.io/also-listen"]);
            text(&template["spec"]["containers"][0]["args"][0]).replace("$(ALSO_LISTEN)", also)
        });
        self.etcd_urls = urls.unwrap_or_default();
        if self.etcd_urls.contains(',') {
            run.reach("etcd listens on both ports");
        }
    }
}
