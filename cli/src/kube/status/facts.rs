//! Reads the state that the status command shows, in the operator's own types.

use std::collections::BTreeSet;

use geminga_operator::{
    access_rule::Ruling,
    controllers::pods::{image, why_not_ready},
    crd::{
        AmqpBinding, AmqpExchange, AmqpPolicy, AmqpQueue, BookiePool, ClusterKind, ClusterRef,
        Condition, ConditionStatus, ConditionType, DrainNote, GemingaAccess, GemingaCluster,
        GemingaConnection, Grant, Mirror, Principal, Reason, Schema, Subscription, Tenant, Topic,
        TopicNamespace, UpgradeStatus,
    },
    server_resource::Described,
    workloads::CLUSTER_LABEL,
};
use geminga_runtime::clock::{Clock, SystemClock};
use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{Event, Pod},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
    jiff::Timestamp,
};
use kube::{ResourceExt, api::ListParams};
use serde::Serialize;

use super::super::access::{Access, Namespaced, all, if_offered, words};
use super::workloads::{ETCD_SELECTOR, Workloads};
use crate::{Code, Failure, output};

/// Warnings that are shown, the latest.
const WARNINGS_MAX: usize = 10;
/// Events that are searched for warnings.
const EVENTS_MAX: u32 = 1_000;

/// Everything that the status shows.
#[derive(Debug, Default, Serialize)]
pub(super) struct State {
    pub(super) ready: bool,
    /// Everything is Ready or stopped, and the operator has nothing left to do.
    pub(super) settled: bool,
    pub(super) clusters: Vec<Cluster>,
    pub(super) connections: Vec<ObjectState>,
    /// The number of tenants, namespaces, topics and subscriptions.
    pub(super) objects: usize,
    /// Objects that are not Ready, and pools whose cluster does not exist.
    pub(super) not_ready: Vec<ObjectState>,
    /// Objects that are Ready, and that the operator is still working on.
    pub(super) in_progress: Vec<ObjectState>,
    /// The number of objects that wait for their stopped cluster.
    pub(super) objects_stopped: usize,
    pub(super) warnings: Vec<Warning>,
}

/// A summary of an object's conditions.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Said {
    pub(super) ready: ConditionStatus,
    pub(super) reconciling: bool,
    pub(super) stalled: bool,
    pub(super) reason: Option<Reason>,
    pub(super) message: String,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct ObjectState {
    pub(super) kind: String,
    pub(super) namespace: String,
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) said: Said,
}

#[derive(Debug, Serialize)]
pub(super) struct Cluster {
    pub(super) namespace: String,
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) said: Said,
    pub(super) conditions: Vec<Condition>,
    /// The image that the spec asks for.
    pub(super) image: String,
    /// The images that its pods run; none if the user may not read pods.
    pub(super) images_running: BTreeSet<String>,
    /// Whether pods are being replaced, or wait for that.
    pub(super) rolling: bool,
    pub(super) brokers: Count,
    /// Registered bookies, and how many the pools ask for.
    pub(super) bookies: Count,
    pub(super) under_replicated_ledgers: i64,
    /// The feature level, and the hold on it.
    pub(super) upgrade: UpgradeStatus,
    /// The time at which the operator will end its own hold, once the upgrade has finished.
    pub(super) hold_ends_at: Option<String>,
    /// The reason why node drains wait; empty if they do not.
    pub(super) evictions_blocked: String,
    pub(super) pools: Vec<Pool>,
    /// Pods that do not serve, and why.
    pub(super) pods_not_ready: Vec<PodTrouble>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Count {
    pub(super) ready: i32,
    pub(super) wanted: i32,
}

#[derive(Debug, Serialize)]
pub(super) struct Pool {
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) said: Said,
    pub(super) zone: String,
    pub(super) bookies: Count,
    pub(super) updated: i32,
    pub(super) drains: Vec<DrainNote>,
}

#[derive(Debug, Serialize)]
pub(super) struct PodTrouble {
    pub(super) pod: String,
    pub(super) why: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Warning {
    /// When the warning was last seen.
    pub(super) at: String,
    #[serde(skip)]
    pub(super) age_s: i64,
    pub(super) about: String,
    pub(super) reason: String,
    pub(super) message: String,
    pub(super) times: i32,
}

/// The state that every object must reach. A cluster that is stopped as its spec says is no trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    Ready,
    /// Ready, with nothing left to do: a cluster is also Ready between two pods of a rolling update.
    Settled,
}

impl Cluster {
    /// The next step for a reason whose message alone does not lead on.
    pub(super) fn next(&self) -> Option<String> {
        let Self { namespace, name, .. } = self;
        Some(match self.said.reason? {
            Reason::SegmentsUnavailable => {
                format!("kubectl exec -n {namespace} deploy/{name}-broker -- geminga doctor")
            }
            Reason::SharedNode => format!(
                "run a bookie on another node; kubectl get pods -n {namespace} -o wide -l {CLUSTER_LABEL}={name}"
            ),
            Reason::Stopped => {
                "to start it, set spec.stopped, or the chart's value stopped, to false".to_owned()
            }
            Reason::Stopping | Reason::ChangingSecurity => {
                format!("geminga kube status {name} -n {namespace} --wait-ready")
            }
            _ => return None,
        })
    }
}

impl Said {
    fn of(meta: &ObjectMeta, conditions: &[Condition]) -> Self {
        let find = |type_| conditions.iter().find(|condition| condition.type_ == type_);
        let holding = |type_| find(type_).filter(|found| found.status == ConditionStatus::True);
        let stalled = holding(ConditionType::Stalled);
        // A stopped object has no Ready. Its other conditions are false, and have the reason.
        let stopped = || conditions.iter().find(|condition| condition.reason == Reason::Stopped);
        let Some(ready) = find(ConditionType::Ready).or_else(stopped) else {
            return Self::unseen();
        };
        if ready.observed_generation < meta.generation.unwrap_or_default() {
            return Self::unseen();
        }
        let weightiest = stalled.unwrap_or(ready);
        Self {
            ready: ready.status,
            reconciling: holding(ConditionType::Reconciling).is_some(),
            stalled: stalled.is_some(),
            reason: Some(weightiest.reason),
            message: weightiest.message.clone(),
        }
    }

    fn unseen() -> Self {
        Self {
            ready: ConditionStatus::Unknown,
            reconciling: true,
            stalled: false,
            reason: None,
            message: "the operator has not reconciled it yet".into(),
        }
    }

    /// Corrects a cluster's stored conditions by what Kubernetes shows now.
    fn correct(&mut self, workloads: &Workloads<'_>) {
        let etcd_outage = workloads.etcd_outage();
        if !self.is_ready() && !self.is_stopped() {
            if let Some(why) =
                etcd_outage.filter(|_| !self.stalled && self.reason != Some(Reason::PodFailing))
            {
                self.message = format!("{why}; {}", self.message);
            }
        } else if self.is_ready()
            && let Some(why) = etcd_outage.or_else(|| workloads.outage())
        {
            (self.ready, self.reconciling) = (ConditionStatus::False, true);
            (self.reason, self.message) = (Some(Reason::PodFailing), why);
        } else if !self.reconciling
            && let Some((reason, why)) = workloads.unfinished()
        {
            (self.reconciling, self.message) = (true, why);
            if !self.is_stopped() {
                self.reason = Some(reason);
            }
        }
    }

    fn is_ready(&self) -> bool {
        self.ready == ConditionStatus::True && !self.stalled
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.reason == Some(Reason::Stopped) && !self.stalled
    }

    fn meets(&self, goal: Goal) -> bool {
        (self.is_ready() || self.is_stopped()) && (goal == Goal::Ready || !self.reconciling)
    }

    /// The reason and its message.
    pub(super) fn words(&self) -> String {
        match self.reason {
            Some(reason) => format!("{reason:?}: {}", self.message),
            None => self.message.clone(),
        }
    }
}

impl ObjectState {
    fn new<K: Namespaced>(object: &K, conditions: Option<&[Condition]>) -> Self {
        let meta = object.meta();
        Self {
            kind: K::kind(&()).into_owned(),
            namespace: meta.namespace.clone().unwrap_or_default(),
            name: meta.name.clone().unwrap_or_default(),
            said: Said::of(meta, conditions.unwrap_or_default()),
        }
    }
}

impl State {
    /// Reads the state; `name`: only what belongs to this cluster.
    pub(super) async fn read(access: &Access, name: Option<&str>) -> Result<Self, Failure> {
        let clusters = access.clusters(name).await?;
        let ours = |found: &str| name.is_none_or(|name| name == found);
        let pools: Vec<BookiePool> = access.list().await?;
        let mut state = Self::default();
        if name.is_none() {
            let connections: Vec<GemingaConnection> = access.list().await?;
            let object = |one: &GemingaConnection| {
                let conditions = one.status.as_ref().map(|status| status.conditions.as_slice());
                ObjectState::new(one, conditions)
            };
            state.connections = connections.iter().map(object).collect();
        }
        if clusters.is_empty() && state.connections.is_empty() {
            let words = format!(
                "there is no GemingaCluster and no GemingaConnection in {}",
                access.place()
            );
            return Err(Failure::new(Code::NotFound, words, "geminga kube status -A"));
        }
        let pods = pods(access).await;
        let sets = if_offered(all(&access.api::<StatefulSet>(), ETCD_SELECTOR).await)?;
        for cluster in clusters.iter().filter(|cluster| ours(&cluster.name_any())) {
            state.clusters.push(cluster_state(cluster, &pools, &pods, &sets));
        }
        let there = |pool: &BookiePool| {
            clusters.iter().any(|cluster| {
                cluster.name_any() == pool.spec.cluster && cluster.namespace() == pool.namespace()
            })
        };
        for pool in pools.iter().filter(|pool| name.is_none() && !there(pool)) {
            let conditions = pool.status.as_ref().map(|status| status.conditions.as_slice());
            state.not_ready.push(ObjectState::new(pool, conditions));
        }
        state.others(access.list::<Tenant>().await?, name);
        state.others(access.list::<TopicNamespace>().await?, name);
        state.others(access.list::<Topic>().await?, name);
        state.others(access.list::<Subscription>().await?, name);
        state.others(if_offered(all(&access.api::<AmqpPolicy>(), "").await)?, name);
        state.others(if_offered(all(&access.api::<AmqpExchange>(), "").await)?, name);
        state.others(if_offered(all(&access.api::<AmqpQueue>(), "").await)?, name);
        state.others(if_offered(all(&access.api::<AmqpBinding>(), "").await)?, name);
        state.schemas_and_mirrors(access, name).await?;
        state.rulings::<Grant>(access, name).await?;
        state.rulings::<Principal>(access, name).await?;
        state.warnings = warnings(access, &state, name).await;
        let is_any_stopped = state.clusters.iter().any(|cluster| cluster.said.is_stopped());
        state.ready = state.first_trouble(Goal::Ready).is_none() && !is_any_stopped;
        state.settled = state.first_trouble(Goal::Settled).is_none();
        Ok(state)
    }

    fn others<K: Described>(&mut self, objects: Vec<K>, name: Option<&str>) {
        for object in objects {
            let conditions = object.status().map(|status| status.conditions.as_slice());
            self.count(ObjectState::new(&object, conditions), object.cluster_ref(), name);
        }
    }

    async fn schemas_and_mirrors(
        &mut self,
        access: &Access,
        name: Option<&str>,
    ) -> Result<(), Failure> {
        for object in if_offered(all(&access.api::<Mirror>(), "").await)? {
            let conditions = object.status.as_ref().map(|status| status.conditions.as_slice());
            self.count(ObjectState::new(&object, conditions), &object.spec.cluster_ref, name);
        }
        for object in if_offered(all(&access.api::<GemingaAccess>(), "").await)? {
            let conditions = object.status.as_ref().map(|status| status.conditions.as_slice());
            let cluster = &object.spec.cluster_ref;
            if cluster.namespace == access.namespace {
                self.count(ObjectState::new(&object, conditions), &cluster.local(), name);
            }
        }
        for object in if_offered(all(&access.api::<Schema>(), "").await)? {
            let conditions = object.status.as_ref().map(|status| status.conditions.as_slice());
            self.count(ObjectState::new(&object, conditions), &object.spec.cluster_ref, name);
        }
        Ok(())
    }

    async fn rulings<K: Ruling>(
        &mut self,
        access: &Access,
        name: Option<&str>,
    ) -> Result<(), Failure> {
        for object in if_offered(all(&access.api::<K>(), "").await)? {
            let conditions = object.status().map(|status| status.conditions.as_slice());
            self.count(ObjectState::new(&object, conditions), object.cluster_ref(), name);
        }
        Ok(())
    }

    /// Counts an object of the cluster in question, and keeps it unless it is settled.
    fn count(&mut self, object: ObjectState, of: &ClusterRef, name: Option<&str>) {
        if name.is_none_or(|name| of.kind == ClusterKind::GemingaCluster && of.name == name) {
            self.objects += 1;
            let is_its_stopped = |cluster: &Cluster| {
                of.kind == ClusterKind::GemingaCluster
                    && (&cluster.namespace, &cluster.name) == (&object.namespace, &of.name)
                    && cluster.said.is_stopped()
            };
            if !object.said.stalled && self.clusters.iter().any(is_its_stopped) {
                self.objects_stopped += 1;
            } else if !object.said.is_ready() {
                self.not_ready.push(object);
            } else if object.said.reconciling {
                self.in_progress.push(object);
            }
        }
    }

    /// The first object that has not reached the goal, in words.
    pub(super) fn first_trouble(&self, goal: Goal) -> Option<String> {
        let trouble = |kind: &str, name: &str, said: &Said| {
            (!said.meets(goal)).then(|| format!("{kind}/{name}: {}", said.words()))
        };
        let of_clusters = self.clusters.iter().find_map(|cluster| {
            trouble("GemingaCluster", &cluster.name, &cluster.said).or_else(|| {
                let counts = |pool: &&Pool| pool.said.stalled || !cluster.said.is_stopped();
                cluster
                    .pools
                    .iter()
                    .filter(counts)
                    .find_map(|pool| trouble("BookiePool", &pool.name, &pool.said))
            })
        });
        let mut others = self.connections.iter().chain(&self.not_ready).chain(&self.in_progress);
        of_clusters
            .or_else(|| others.find_map(|object| trouble(&object.kind, &object.name, &object.said)))
    }

    /// The command that tells more about the first trouble.
    pub(super) fn next(&self, flags: &str) -> String {
        let is_unavailable = |it: &&Cluster| it.said.reason == Some(Reason::SegmentsUnavailable);
        let pods = self.clusters.iter().flat_map(|cluster| {
            cluster.pods_not_ready.iter().map(move |pod| (&cluster.namespace, &pod.pod))
        });
        match pods.into_iter().next() {
            Some((namespace, pod)) => format!("kubectl describe pod -n {namespace} {pod}"),
            None if self.clusters.is_empty() => format!("geminga kube plan{flags}"),
            None => (self.clusters.iter().find(is_unavailable).and_then(Cluster::next))
                .unwrap_or_else(|| format!("geminga kube status --wait-ready{flags}")),
        }
    }
}

fn cluster_state(
    cluster: &GemingaCluster,
    pools: &[BookiePool],
    pods: &[Pod],
    sets: &[StatefulSet],
) -> Cluster {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let status = cluster.status.clone().unwrap_or_default();
    let ours = |pool: &&BookiePool| {
        pool.spec.cluster == name && pool.namespace().unwrap_or_default() == namespace
    };
    let pools: Vec<Pool> = pools.iter().filter(ours).map(pool_state).collect();
    let of = |pod: &&Pod| {
        pod.labels().get(CLUSTER_LABEL) == Some(&name)
            && pod.namespace().unwrap_or_default() == namespace
    };
    let workloads = Workloads::of(cluster, pods, sets);
    let mut said = Said::of(&cluster.metadata, &status.conditions);
    said.correct(&workloads);
    // The first pod is the next step. Without etcd the others cannot be ready.
    let mut listed: Vec<&Pod> = pods.iter().filter(of).collect();
    let at = if workloads.etcd_outage().is_some() { 0 } else { listed.len() };
    listed.splice(at..at, workloads.etcd.iter().copied());
    let brokers_ready = workloads.brokers_ready().unwrap_or(status.brokers.ready);
    let under_way =
        [Reason::Rolling, Reason::RollBlocked, Reason::WaitingForBookies, Reason::ChangingSecurity]
            .map(Option::Some);
    let rolls = |said: &Said| under_way.contains(&said.reason);
    Cluster {
        rolling: rolls(&said) || pools.iter().any(|pool| rolls(&pool.said)),
        namespace: namespace.clone(),
        image: cluster.spec.image.clone(),
        images_running: pods.iter().filter(of).filter_map(image).collect(),
        brokers: Count { ready: brokers_ready, wanted: cluster.spec.brokers.replicas },
        bookies: Count {
            ready: status.bookies,
            wanted: pools.iter().map(|pool| pool.bookies.wanted).sum(),
        },
        under_replicated_ledgers: status.under_replicated_ledgers,
        pods_not_ready: listed.into_iter().filter_map(pod_trouble).collect(),
        hold_ends_at: status.upgrade.finished_at_ms.and_then(|at_ms| {
            let end_ms = at_ms.saturating_add(cluster.spec.finalize_upgrade_after_ms());
            Some(Timestamp::from_second(end_ms / 1_000).ok()?.to_string())
        }),
        upgrade: status.upgrade,
        evictions_blocked: status.evictions_blocked,
        conditions: status.conditions,
        name,
        said,
        pools,
    }
}

fn pool_state(pool: &BookiePool) -> Pool {
    let status = pool.status.clone().unwrap_or_default();
    Pool {
        name: pool.name_any(),
        said: Said::of(&pool.metadata, &status.conditions),
        zone: pool.spec.zone.clone(),
        bookies: Count { ready: status.ready, wanted: pool.spec.replicas },
        updated: status.updated,
        drains: status.drains,
    }
}

/// The pods of all clusters and of their etcd. If the user may not read them, the rest of the status is shown without them.
async fn pods(access: &Access) -> Vec<Pod> {
    let mut found = Vec::new();
    // Labels that a user adds can make a pod match both.
    for selector in [CLUSTER_LABEL.to_owned(), format!("{ETCD_SELECTOR},!{CLUSTER_LABEL}")] {
        match all(&access.api::<Pod>(), &selector).await {
            Ok(pods) => found.extend(pods),
            Err(error) => {
                output::note(&format!("pods are not shown: {}", words(&error)));
                break;
            }
        }
    }
    found
}

fn pod_trouble(pod: &Pod) -> Option<PodTrouble> {
    why_not_ready(pod).map(|why| PodTrouble { pod: pod.name_any(), why })
}

/// The latest warnings about Geminga's kinds and the objects made from them.
async fn warnings(access: &Access, state: &State, name: Option<&str>) -> Vec<Warning> {
    let params = ListParams::default().fields("type=Warning").limit(EVENTS_MAX);
    let events = match access.api::<Event>().list(&params).await {
        Ok(events) => events.items,
        Err(error) => {
            output::note(&format!("events are not shown: {}", words(&error)));
            return Vec::new();
        }
    };
    // Names of these objects begin with that of their cluster or pool: demo-broker-..., main-bookie-0, data-main-bookie-0.
    let (mut named, mut parts) = (Vec::new(), Vec::new());
    for cluster in &state.clusters {
        named.push(cluster.name.as_str());
        parts.push(format!("{}-broker", cluster.name));
        parts.push(format!("{}-etcd", cluster.name));
        for pool in &cluster.pools {
            named.push(pool.name.as_str());
            parts.push(format!("{}-bookie", pool.name));
        }
    }
    let ours = |event: &Event| {
        let about = &event.involved_object;
        let object = about.name.as_deref().unwrap_or_default();
        let of_ours = about.api_version.as_deref().unwrap_or_default().starts_with("geminga.io/");
        let object = geminga_operator::workloads::pod_of_claim(object).unwrap_or(object);
        if of_ours {
            name.is_none() || named.contains(&object)
        } else {
            parts.iter().any(|part| object.starts_with(part.as_str()))
        }
    };
    let now = i64::try_from(SystemClock.now().0 / 1_000).unwrap_or(i64::MAX);
    let mut found: Vec<Warning> =
        events.into_iter().filter(ours).map(|event| warning(event, now)).collect();
    found.sort_by_key(|warning| warning.age_s);
    found.truncate(WARNINGS_MAX);
    found
}

fn warning(event: Event, now_s: i64) -> Warning {
    let series = event.series.as_ref().and_then(|series| series.last_observed_time.clone());
    let at = series
        .map(|time| time.0)
        .or(event.last_timestamp.map(|time| time.0))
        .or(event.event_time.map(|time| time.0))
        .or(event.metadata.creation_timestamp.map(|time| time.0));
    let times = event.series.and_then(|series| series.count).or(event.count).unwrap_or(1);
    Warning {
        age_s: at.map_or(i64::MAX, |at| now_s - at.as_second()),
        at: at.map(|at| at.to_string()).unwrap_or_default(),
        about: format!(
            "{}/{}",
            event.involved_object.kind.unwrap_or_default(),
            event.involved_object.name.unwrap_or_default()
        ),
        reason: event.reason.unwrap_or_default(),
        message: event.message.unwrap_or_default(),
        times,
    }
}

#[cfg(test)]
mod tests;
