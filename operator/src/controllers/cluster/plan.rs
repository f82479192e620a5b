//! Plans the steps for a cluster: its brokers, Services and policies. Pure.
//!
//! Upgrades run bottom up: the brokers keep their image until every bookie pool fully runs the cluster's image, unless no broker
//! can run with the old one. Brokers need no safety check of their own: their Deployment starts a new pod first, and an old one
//! hands its topics over on SIGTERM.

use std::{collections::BTreeMap, fmt};

use geminga_runtime::clock::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use super::maintenance::{Maintenance, MaintenanceSeen};
use super::members::MembersSeen;
use super::zones::{self, PoolZone};
use super::{etcd, health, listeners, security};
use crate::{
    controllers::{
        Planned,
        marks::Marks,
        policies::{Changes, DueChanges, due_changes, mention_waiting, write_announcement},
        pool::plan::{Action as PoolAction, ServerSeen, ordinal},
    },
    crd::{
        AuthMode, BrokerStatus, GemingaClusterSpec, GemingaClusterStatus, PolicyValues, Reason,
        StatusReport,
    },
    manifest::Manifest,
    server::ClusterFacts,
    workloads::{
        Overrides, Owner, broker_name, broker_selector, broker_service, check_exposure,
        cluster_account, disruption_budget, set_name, stores,
    },
};

/// The observed state. Everything is read after the cluster's own object.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Observed {
    /// The brokers' Deployment.
    pub brokers: Option<BrokersSeen>,
    /// Live objects by `Kind/name`.
    pub objects: BTreeMap<String, Value>,
    /// The pod of the chart's bundled etcd, if it is not ready.
    pub unready_etcd: Option<EtcdPodSeen>,
    /// Its brokers and bookies.
    pub members: MembersSeen,
    /// The cluster's pools.
    pub pools: Vec<PoolSeen>,
    /// The zones of the pools that have bookies.
    pub zones: Vec<PoolZone>,
    /// The state that the server reports.
    pub server: ServerSeen,
    /// Policies that the cluster's level has set; only read where the server answers.
    pub own_policies: PolicyValues,
    /// The state that upgrades, node drains and deleted pools depend on.
    pub maintenance: MaintenanceSeen,
}

/// The pod of the bundled etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EtcdPodSeen {
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
    /// The revision of the StatefulSet that it was made from.
    pub revision: String,
    /// A problem that keeps it from running, and that may need intervention.
    pub trouble: Option<String>,
}

/// The Deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokersSeen {
    /// The image in its template.
    pub image: String,
    /// Pods there are.
    pub replicas: i32,
    /// Pods that serve.
    pub ready: i32,
    /// Pods of the present template.
    pub updated: i32,
    /// Its controller has seen its present spec.
    pub settled: bool,
    /// A problem that keeps a pod from running or from being created, and that may need intervention.
    pub trouble: Option<String>,
}

/// A pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PoolSeen {
    /// Its name.
    pub name: String,
    /// Bookies asked for.
    pub replicas: i32,
    /// The image that all of its pods run; empty while they differ or there are none.
    pub image: String,
}

/// A step, in the order in which they are taken.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Server-side apply.
    Apply(Manifest),
    /// Creates this Secret with an encryption key, unless it exists.
    GenerateKey(String),
    /// Deletes a Service that the spec no longer asks for.
    DeleteService {
        /// Its name.
        name: String,
        /// Exactly this one.
        uid: String,
    },
    /// Deletes the bundled etcd's pod, so that it gets the present template.
    ReplaceEtcd {
        /// Its name.
        pod: String,
        /// Exactly this one.
        uid: String,
    },
    /// Takes a step for a pool that was deleted.
    DeletedPool {
        /// Its name.
        pool: String,
        /// The step.
        step: PoolAction,
    },
    /// Writes to the status which policies are ours, before they are set.
    Note(Vec<String>),
    /// Changes nothing. Its event says that these policies have left the spec, and will be un-set.
    Announce(Vec<String>),
    /// Sets and un-sets policies of the cluster's level.
    SetPolicies {
        /// Fields to set.
        set: PolicyValues,
        /// Fields to be left to what is built in.
        unset: Vec<String>,
    },
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Apply(manifest) => {
                write!(f, "apply {} {}", manifest.kind(), manifest.name())?;
                let image = manifest.object().pointer("/spec/template/spec/containers/0/image");
                match image.and_then(Value::as_str) {
                    Some(image) => write!(f, " with image {image}"),
                    None => Ok(()),
                }
            }
            Self::GenerateKey(name) => write!(f, "generate Secret {name} unless it exists"),
            Self::DeleteService { name, .. } => write!(f, "delete Service {name}"),
            Self::ReplaceEtcd { pod, .. } => write!(f, "replace pod {pod}"),
            Self::DeletedPool { step, .. } => write!(f, "{step}"),
            Self::Note(names) => write!(f, "note policies {}", names.join(", ")),
            Self::Announce(names) => write_announcement(f, names),
            Self::SetPolicies { set, unset } => {
                f.write_str("policies of the cluster:")?;
                for (name, value) in set {
                    write!(f, " {name}={value}")?;
                }
                unset.iter().try_for_each(|name| write!(f, " un-set {name}"))
            }
        }
    }
}

/// The steps to take, and the status to report.
pub type Plan = Planned<Action, GemingaClusterStatus>;

/// Decides. `before` is the status that was last written.
#[must_use]
pub fn plan(
    owner: &Owner,
    spec: &GemingaClusterSpec,
    marks: &Marks,
    before: &GemingaClusterStatus,
    observed: &Observed,
    now: Timestamp,
) -> Plan {
    let facts = match &observed.server {
        ServerSeen::Answers(facts) => Ok(facts),
        ServerSeen::Silent(why) => Err(why.as_str()),
    };
    let mut status = counted(owner, before, observed, facts.ok());
    let wanted = spec.policies.as_ref().map(|policies| policies.values()).unwrap_or_default();
    status.removed_policies.retain(|name, _| !wanted.contains_key(name));
    let only = |status, report| Plan { actions: Vec::new(), status, report };
    if marks.deleting_since_ms.is_some() {
        let why = "brokers are deleted with it; bookies' volumes are kept";
        return only(status, StatusReport::working(false, Reason::Deleting, why));
    }
    if marks.paused {
        return only(status, StatusReport::paused());
    }
    let (requested, members) = (spec, &observed.members);
    let staged = security::staged(requested, before.security.as_ref(), members);
    let mut spec = staged.as_ref().unwrap_or(requested).clone();
    if spec.stopped {
        // Not in the stored spec, so an autoscaler may change its number meanwhile.
        spec.brokers.replicas = 0;
        status.bookies = 0;
    }
    let spec = &spec;
    let maintenance = Maintenance { owner, spec, marks, before, observed, facts };
    let live = |manifest: &Manifest| {
        observed.objects.get(&format!("{}/{}", manifest.kind(), manifest.name()))
    };
    // An existing budget is updated first, whatever is wrong with the spec or the other objects, and that is no rollout.
    let budget = maintenance.bookie_budget(&mut status);
    let is_stale = live(&budget).is_some_and(|live| budget.differs_from(Some(live)));
    let mut actions = Vec::from_iter(is_stale.then(|| Action::Apply(budget.clone())));
    // So is etcd, which Helm has changed whatever the operator makes of the spec.
    let listeners = etcd::bundled_listeners(owner, observed);
    let restarts_etcd = listeners.is_some();
    actions.extend(listeners.map(Action::Apply).or_else(|| etcd::stuck_pod(owner, observed)));
    let new_budget = live(&budget).is_none().then_some(budget);
    let checked = maintenance
        .refusal()
        .map_or(Ok(()), Err)
        .and_then(|()| requested.check_listeners())
        .and_then(|()| check_exposure(owner, requested, &observed.objects))
        .and(staged.map(drop))
        .and_then(|()| Overrides::of_brokers(spec).check());
    if let Err(why) = checked.and_then(|()| stores::check(spec)) {
        let serves = status.brokers.ready > 0 && facts.is_ok();
        let mut report = StatusReport::stalled(serves, Reason::InvalidSpec, why);
        if let Ok(facts) = facts {
            health::unavailable_segments(facts, &mut report);
        }
        return Plan { actions, status, report };
    }
    let (image, waits) = image(spec, observed);
    let brokers_work = facts.is_ok() || members.brokers().any(|broker| broker.ready);
    let awaited_bookie = etcd::awaited_bookie(spec, observed).filter(|_| brokers_work);
    let manifests = [broker_service(owner, spec), disruption_budget(owner, "broker")];
    let account = spec.auth.as_ref().map(|_| cluster_account(&owner.namespace));
    let services = listeners::services(owner, spec, &observed.objects);
    let changed: Vec<Action> = account
        .into_iter()
        .chain(services.wanted)
        .chain(manifests)
        .chain(new_budget)
        .chain(
            maintenance.brokers(&image, &mut status.upgrade).filter(|_| awaited_bookie.is_none()),
        )
        .filter(|manifest| !exposes_early(requested, members, manifest, live(manifest)))
        .filter(|manifest| manifest.differs_from(live(manifest)))
        .map(Action::Apply)
        .collect();
    let (applies, waits) = (restarts_etcd || !changed.is_empty(), awaited_bookie.or(waits));
    actions.extend(new_key_secret(owner, spec, observed).map(Action::GenerateKey));
    actions.extend(changed);
    let replaced = |brokers: &BrokersSeen| brokers.settled && brokers.updated >= brokers.replicas;
    let rolled = !applies && waits.is_none() && observed.brokers.as_ref().is_some_and(replaced);
    security::record(spec, members, rolled, &mut status);
    // Until then an old broker may send clients there.
    if rolled {
        actions.extend(
            services.left.into_iter().map(|(name, uid)| Action::DeleteService { name, uid }),
        );
    }
    if facts.is_ok() {
        actions.extend(policies(&wanted, &observed.own_policies, &mut status, now));
    }
    let mut report = match spec.stopped {
        true => stop_report(members, applies),
        false => report(spec, observed, facts, waits, applies),
    };
    if matches!(report.reason, Reason::AsSpecified | Reason::Applying | Reason::Rolling)
        && let Some(message) = security::progress(requested, spec, members)
    {
        report =
            StatusReport { reconciling: true, reason: Reason::ChangingSecurity, message, ..report };
    }
    maintenance.finish(&mut actions, &mut status, &mut report);
    if report == StatusReport::ready()
        && let Some(set) = etcd::rolling_set(owner, observed)
    {
        let why = format!("the pods of StatefulSet {set} are being replaced");
        report = StatusReport::working(true, Reason::Rolling, why);
    }
    // Once nothing else is under way, so that it hides no trouble of pods.
    if let Some(why) = services.conflict.filter(|_| report.reason == Reason::AsSpecified) {
        report = StatusReport::stalled(true, Reason::Conflict, why);
    }
    if let Some(message) = stores::overlap(spec).filter(|_| report.reason == Reason::AsSpecified) {
        report = StatusReport { reason: Reason::Conflict, message, ..report };
    }
    if let Ok(facts) = facts {
        status.zones = Some(zones::assess(&spec.ledgers, &observed.zones, facts, &mut report));
    }
    if report == StatusReport::ready() {
        mention_waiting(&mut report, &status.removed_policies);
    }
    if let Ok(facts) = facts {
        health::missing_pool(&observed.maintenance.left_claims, facts, &mut report);
        health::unavailable_segments(facts, &mut report);
        health::shared_node(&spec.ledgers, facts, &mut report);
    }
    Plan { actions, status, report }
}

/// Whether a manifest would open a Service to the outside before every broker has the authentication that the spec asks for.
fn exposes_early(
    spec: &GemingaClusterSpec,
    members: &MembersSeen,
    manifest: &Manifest,
    live: Option<&Value>,
) -> bool {
    let type_ = &manifest.object()["spec"]["type"];
    (type_ == "LoadBalancer" || type_ == "NodePort")
        && live.is_none_or(|live| live["spec"]["type"] == "ClusterIP")
        && spec.auth.as_ref().is_some_and(|auth| auth.mode == AuthMode::On)
        && members.brokers().any(|broker| broker.auth != Some(AuthMode::On))
}

/// The report of a cluster with `spec.stopped`. Its pools stop their bookies once no broker is left.
fn stop_report(members: &MembersSeen, applies: bool) -> StatusReport {
    let why = match members.brokers().next().or(members.all.first()) {
        Some(member) => {
            format!("brokers stop first, and then bookies: waiting for {}", member.name)
        }
        None if applies => "objects are being created or updated".to_owned(),
        None => return StatusReport::stopped(),
    };
    StatusReport::working(false, Reason::Stopping, why)
}

/// The encryption key's Secret, until the brokers mount it. A lost one is not replaced, because no new key reads what it encrypted.
fn new_key_secret(owner: &Owner, spec: &GemingaClusterSpec, observed: &Observed) -> Option<String> {
    let name = spec.auth.as_ref()?.key_secret()?;
    let brokers = observed.objects.get(&format!("Deployment/{}", broker_name(&owner.name)));
    let volumes = brokers.and_then(|live| live["spec"]["template"]["spec"]["volumes"].as_array());
    let is_mounted = volumes.into_iter().flatten().any(|one| one["secret"]["secretName"] == name);
    (!is_mounted).then(|| name.to_owned())
}

fn counted(
    owner: &Owner,
    before: &GemingaClusterStatus,
    observed: &Observed,
    facts: Option<&ClusterFacts>,
) -> GemingaClusterStatus {
    let brokers = observed.brokers.clone().unwrap_or_default();
    let mut status = GemingaClusterStatus {
        brokers: BrokerStatus {
            replicas: brokers.replicas,
            ready: brokers.ready,
            updated: brokers.updated,
            selector: broker_selector(&owner.name),
        },
        plan: Vec::new(),
        conditions: Vec::new(),
        ..before.clone()
    };
    status.upgrade.broker_image = brokers.image;
    if let Some(facts) = facts {
        status.bookies = registered(facts);
        status.under_replicated_ledgers = i64::try_from(facts.under_replicated).unwrap_or(i64::MAX);
        status.cluster_id = Some(facts.id.clone());
    }
    status
}

/// The brokers' image now, and what they wait for if it is not the cluster's.
fn image(spec: &GemingaClusterSpec, observed: &Observed) -> (String, Option<String>) {
    let Some(brokers) = observed.brokers.as_ref().filter(|brokers| brokers.image != spec.image)
    else {
        return (spec.image.clone(), None);
    };
    // Only a broker can tell whether bookies may be replaced: a broken image of brokers is mended first.
    if brokers.ready == 0 && brokers.trouble.is_some() {
        return (spec.image.clone(), None);
    }
    let behind = observed.pools.iter().find(|pool| pool.replicas > 0 && pool.image != spec.image);
    match behind {
        None => (spec.image.clone(), None),
        Some(pool) => {
            let why = format!("pool {} does not run {} throughout yet", pool.name, spec.image);
            (brokers.image.clone(), Some(why))
        }
    }
}

/// The steps for the policies. `status` has them as they were, and gets them as they will be.
fn policies(
    wanted: &PolicyValues,
    own: &PolicyValues,
    status: &mut GemingaClusterStatus,
    now: Timestamp,
) -> Vec<Action> {
    let DueChanges { changes: Changes { note, set, unset }, announce, managed, removed } =
        due_changes(wanted, &status.managed_policies, &status.removed_policies, own, now);
    (status.managed_policies, status.removed_policies) = (managed, removed);
    let mut actions: Vec<Action> = note.into_iter().map(Action::Note).collect();
    if !set.is_empty() || !unset.is_empty() {
        actions.push(Action::SetPolicies { set, unset });
    }
    actions.extend(announce.map(Action::Announce));
    actions
}

fn report(
    spec: &GemingaClusterSpec,
    observed: &Observed,
    server: Result<&ClusterFacts, &str>,
    waits: Option<String>,
    applies: bool,
) -> StatusReport {
    let brokers = observed.brokers.clone().unwrap_or_default();
    let wanted = spec.brokers.replicas;
    let too_few = server.map_or(None, |facts| too_few(spec, facts));
    let serves = brokers.ready >= wanted && server.is_ok() && too_few.is_none();
    if let Some(trouble) = observed.unready_etcd.as_ref().and_then(|pod| pod.trouble.clone()) {
        return StatusReport::working(false, Reason::PodFailing, trouble);
    }
    let whole = brokers.ready >= wanted && brokers.updated >= wanted;
    if let Some(trouble) = brokers.trouble.filter(|_| !whole) {
        return StatusReport::working(serves, Reason::PodFailing, trouble);
    }
    if let Some(why) = waits {
        return StatusReport::working(serves, Reason::WaitingForBookies, why);
    }
    if applies {
        return StatusReport::working(
            serves,
            Reason::Applying,
            "objects are being created or updated",
        );
    }
    if brokers.ready < wanted {
        let why = format!("{} of {wanted} brokers are ready", brokers.ready);
        return StatusReport::working(false, Reason::Starting, why);
    }
    if !brokers.settled || brokers.updated < wanted || brokers.replicas > wanted {
        let why = format!("{} of {wanted} brokers are replaced", brokers.updated.min(wanted));
        return StatusReport::working(serves, Reason::Rolling, why);
    }
    match (server, too_few) {
        (Ok(facts), Some(why)) => {
            let short = observed.pools.iter().find_map(|pool| short_of_bookies(pool, facts));
            StatusReport::working(false, Reason::Starting, why + &short.unwrap_or_default())
        }
        (Ok(_), None) => StatusReport::ready(),
        (Err(_), _) if wanted == 0 => StatusReport::ready(),
        (Err(why), _) => StatusReport::unknown(Reason::ServerUnreachable, why),
    }
}

/// Brokers alone store nothing: without as many bookies as a receipt needs the cluster does not serve.
fn too_few(spec: &GemingaClusterSpec, facts: &ClusterFacts) -> Option<String> {
    let (there, needed) = (registered(facts), spec.ledgers.ack_quorum);
    (there < needed).then(|| format!("{there} bookies are registered, a receipt needs {needed}"))
}

/// The end of a sentence about a pool with fewer registered bookies than it asks for. Its own status has the cause.
fn short_of_bookies(pool: &PoolSeen, facts: &ClusterFacts) -> Option<String> {
    let PoolSeen { name, replicas, .. } = pool;
    let set = set_name(name);
    let own = facts.bookies.iter().filter(|it| it.registered && ordinal(&set, &it.id).is_some());
    let there = i32::try_from(own.count()).unwrap_or(i32::MAX);
    (there < *replicas).then(|| {
        format!(
            "; pool {name} has {there} of {replicas}: kubectl describe bookiepool {name} tells why"
        )
    })
}

fn registered(facts: &ClusterFacts) -> i32 {
    let there = facts.bookies.iter().filter(|bookie| bookie.registered).count();
    i32::try_from(there).unwrap_or(i32::MAX)
}
