//! Plans the steps for a bookie pool. Pure.
//!
//! Three rules protect the data:
//! - **A volume that holds data gets its bookie** until its drain is confirmed, whatever was deleted or reinstalled.
//! - **A bookie is removed only after its drain is confirmed** (DC1). Scaling down drains the highest ordinal first, one at a time.
//!   The drain is recorded in the status before the server is asked, so that a restarted operator continues it, and raising the
//!   number again cancels it. A confirmed drain cannot be cancelled: the pod is deleted, then its volume, and only then may the
//!   ordinal return, with an empty volume. A drain is confirmed when the server reports `proven`, or when a bookie whose drain the
//!   operator requested no longer has a cookie. Without a note it takes the bookie's own word (`renew.rs`). A server of another
//!   cluster confirms nothing.
//! - **A bookie is replaced only while all data is fully replicated** (U1): nothing is under-replicated or lost, every bookie of
//!   the cluster is registered and none is in limbo, and every pod of every pool exists and is ready. A pod that is already down
//!   may be replaced at once: one whose process Kubernetes reports as not running, or that is not ready and holds no lease. So may
//!   a bookie that runs but is cut off from its cluster, since only its replacement can end that.

use std::{collections::BTreeMap, fmt};

use serde::Deserialize;
use serde_json::Value;

use super::{deleted::also_owned, replace::with_switch, stop::stop, volumes::check_disks};
use crate::{
    controllers::{
        Planned,
        cluster::{
            feature_level::{did_not_start, guarded, too_old},
            members::MembersSeen,
            security,
        },
        marks::Marks,
        templates::restarted,
    },
    crd::{
        BookiePoolSpec, BookiePoolStatus, ConditionStatus, DrainNote, GemingaClusterSpec,
        OPERATOR_VERSION, Reason, Replacement, SecurityStatus, StatusReport, UpgradeStatus,
    },
    manifest::Manifest,
    server::{BookieFacts, ClusterFacts},
    workloads::{
        Overrides, Owner, bookie_service, bookie_set, pod_of_claim, pool_selector, set_name,
        template_hash,
    },
};

/// The observed state. Everything is read after the pool itself.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Observed {
    /// The spec of the cluster that the pool names; none: there is none, or it is being deleted.
    pub cluster: Option<GemingaClusterSpec>,
    /// The uid of that cluster.
    pub cluster_uid: Option<String>,
    /// The cluster's feature level, and the levels of its earlier images.
    pub upgrade: UpgradeStatus,
    /// The security that the cluster has recorded.
    pub security: Option<SecurityStatus>,
    /// All brokers and bookies of the cluster.
    pub members: MembersSeen,
    /// The operator was upgraded, and the cluster waits for its turn.
    pub waits_for_cluster: bool,
    /// The images that did not start in the cluster's pools because they are below the feature level.
    pub refused_images: Vec<String>,
    /// The drains that the cluster noted for a deleted pool of this name.
    pub inherited_drains: Vec<DrainNote>,
    /// The pool's StatefulSet.
    pub set: Option<SetSeen>,
    /// The live StatefulSet and Service, by `Kind`.
    pub objects: BTreeMap<String, Value>,
    /// The pool's pods.
    pub pods: Vec<PodSeen>,
    /// The pool's volume claims.
    pub claims: Vec<ClaimSeen>,
    /// The reason why another pool of the cluster is not fully ready, if any.
    pub others: Option<String>,
    /// The state that the server reports.
    pub server: ServerSeen,
}

/// The StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SetSeen {
    /// `spec.replicas`
    pub replicas: i32,
    /// The size in its claim template.
    pub storage: String,
}

/// A pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodSeen {
    /// Its name: the bookie's id.
    pub name: String,
    /// Its uid, so that no successor is deleted in its place.
    pub uid: String,
    /// The hash of the template that it was made from.
    pub template: String,
    /// The image that it runs.
    pub image: String,
    /// Its etcd endpoints.
    pub etcd: Option<Vec<String>>,
    /// An operator before 0.5.0 made it, so its bookie does not know its node.
    pub lacks_node: bool,
    /// Its readiness.
    pub ready: bool,
    /// It is being deleted.
    pub terminating: bool,
    /// Kubernetes says that no process of it runs.
    pub stopped: bool,
    /// Its bookie has exited because its image is below the feature level.
    pub too_old: bool,
    /// Its bookie has exited because its drain is complete.
    pub decommissioned: bool,
    /// Whether it may take a new incarnation; none: it has no switch for that.
    pub permission: Option<bool>,
    /// `pod NAME: REASON: words`, where something keeps it from its work that may not pass by itself.
    pub trouble: Option<String>,
}

/// A volume claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimSeen {
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
    /// The requested size.
    pub requested: String,
    /// The actual size; empty while the claim is not bound.
    pub capacity: String,
    /// Kubernetes' report on its expansion, if any.
    pub growth: Option<String>,
    /// It is being deleted.
    pub terminating: bool,
}

/// The state that the server reports.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ServerSeen {
    /// No broker answers: why.
    Silent(String),
    /// The cluster as it is.
    Answers(ClusterFacts),
}

impl Default for ServerSeen {
    fn default() -> Self {
        Self::Silent("the server was not queried".into())
    }
}

/// A step, in the order in which they are taken.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Server-side apply.
    Apply(Manifest),
    /// Writes the drains to the status, before what follows is done.
    Note(Vec<DrainNote>),
    /// Asks that a bookie's ledgers are moved away.
    Drain(String),
    /// Takes that back.
    CancelDrain(String),
    /// Deletes a pod, which the StatefulSet makes again from the present template.
    Replace {
        /// Its name.
        pod: String,
        /// Its uid, so that no successor is deleted in its place.
        uid: String,
    },
    /// Deletes the StatefulSet and leaves its pods: its claim template cannot be changed otherwise.
    Orphan(String),
    /// Asks for a larger volume.
    Grow {
        /// The claim.
        claim: String,
        /// The new size.
        size: String,
    },
    /// Deletes a volume claim: it is proven that no ledger needs what is on it.
    DeleteClaim(String),
    /// Writes to the status that a request to replace a disk is accepted, before anything is deleted.
    NoteReplacement(Replacement),
    /// Deletes the claim of a disk that is lost, or whose bookie says that it was drained.
    DiscardClaim {
        /// Its name.
        claim: String,
        /// Its uid, so that no successor is deleted in its place.
        uid: String,
    },
    /// Deletes a pod without waiting for its node, which may be gone.
    ForceDelete {
        /// Its name.
        pod: String,
        /// Its uid, so that no successor is deleted in its place.
        uid: String,
    },
    /// Gives one pod the permission to take a new incarnation, or withdraws it.
    Permit {
        /// Its name.
        pod: String,
        /// Its uid, so that no successor gets the permission in its place.
        uid: String,
        /// Whether it has the permission afterwards.
        allowed: bool,
    },
    /// Scales the StatefulSet of a deleted pool.
    Scale {
        /// Its name.
        set: String,
        /// The new number of bookies.
        replicas: i32,
    },
    /// Deletes the Service and the empty StatefulSet of a deleted pool.
    Remove {
        /// The name of both.
        set: String,
        /// The StatefulSet's uid.
        set_uid: String,
        /// The Service's uid.
        service_uid: String,
    },
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Apply(manifest) => {
                write!(f, "apply {} {}", manifest.kind(), manifest.name())?;
                match manifest.object()["spec"]["replicas"].as_i64() {
                    Some(replicas) => write!(f, " with {replicas} replicas"),
                    None => Ok(()),
                }
            }
            Self::Note(notes) => {
                let notes = notes.iter().map(|note| {
                    format!("{}{}", note.bookie, if note.proven { " (proven)" } else { "" })
                });
                write!(f, "note drains [{}]", notes.collect::<Vec<_>>().join(", "))
            }
            Self::Drain(bookie) => write!(f, "drain bookie {bookie}"),
            Self::CancelDrain(bookie) => write!(f, "cancel the drain of bookie {bookie}"),
            Self::Replace { pod, .. } => write!(f, "replace pod {pod}"),
            Self::Orphan(set) => write!(f, "delete StatefulSet {set} and keep its pods"),
            Self::Grow { claim, size } => write!(f, "grow claim {claim} to {size}"),
            Self::DeleteClaim(claim) => write!(f, "delete claim {claim}"),
            Self::NoteReplacement(_) => f.write_str("note the replacement"),
            Self::DiscardClaim { claim, .. } => write!(f, "discard claim {claim}"),
            Self::ForceDelete { pod, .. } => write!(f, "force the deletion of pod {pod}"),
            Self::Permit { pod, allowed, .. } => {
                let verb = if *allowed { "allow" } else { "forbid" };
                write!(f, "{verb} a new incarnation in pod {pod}")
            }
            Self::Scale { set, replicas } => write!(f, "scale StatefulSet {set} to {replicas}"),
            Self::Remove { set, .. } => write!(f, "delete Service and StatefulSet {set}"),
        }
    }
}

/// The steps to take, and the status to report.
pub type Plan = Planned<Action, BookiePoolStatus>;

/// The ordinal in a pod's name, as a number: `pool-bookie-10` is behind `pool-bookie-9`.
#[must_use]
pub fn ordinal(set: &str, pod: &str) -> Option<i32> {
    let digits = pod.strip_prefix(set)?.strip_prefix('-')?;
    let plain =
        digits.chars().all(|c| c.is_ascii_digit()) && (digits == "0" || !digits.starts_with('0'));
    if plain { digits.parse().ok() } else { None }
}

/// Decides. `before` is the status that was last written.
#[must_use]
pub fn plan(
    owner: &Owner,
    spec: &BookiePoolSpec,
    marks: &Marks,
    before: &BookiePoolStatus,
    observed: &Observed,
) -> Plan {
    let set = set_name(&owner.name);
    let mut before = before.clone();
    if before.cluster_id.is_none() && before.drains.is_empty() {
        before.drains.clone_from(&observed.inherited_drains);
    }
    let before = &before;
    let mut status = counted(owner, spec, before, observed);
    let only = |status, report| Plan { actions: Vec::new(), status, report };
    if marks.deleting_since_ms.is_some() {
        let report = StatusReport::working(
            false,
            Reason::Deleting,
            "volumes stay until their bookies are drained",
        );
        return only(status, report);
    }
    if marks.paused {
        return only(status, StatusReport::paused());
    }
    let Some(requested) = &observed.cluster else {
        let why = format!("there is no GemingaCluster {}", spec.cluster);
        return only(status, StatusReport::working(false, Reason::ClusterNotFound, why));
    };
    // Also with an invalid spec, so that the cluster's other pods do not wait for this pool after an operator upgrade.
    OPERATOR_VERSION.clone_into(&mut status.operator_version);
    let staged = Overrides::of_pool(requested, spec)
        .check()
        .and_then(|()| check_disks(spec, observed))
        .and_then(|()| security::staged(requested, observed.security.as_ref(), &observed.members));
    let cluster = match &staged {
        Ok(staged) => staged,
        Err(why) => {
            let ready = status.ready >= spec.replicas;
            return only(status, StatusReport::stalled(ready, Reason::InvalidSpec, why));
        }
    };
    let facts = match &observed.server {
        ServerSeen::Answers(facts) => {
            if before.cluster_id.is_none() {
                status.cluster_id = Some(facts.id.clone());
            }
            Ok(facts)
        }
        ServerSeen::Silent(why) => Err(why.as_str()),
    };
    let view = View { set, before, observed, facts };
    let mut work = Work::default();
    let wanted = restarted(bookie_set(owner, &spec.cluster, cluster, spec, 0), &marks.restart);
    let broker_image = &observed.upgrade.broker_image;
    let changes_image = !broker_image.is_empty() && *broker_image != cluster.image;
    let mut cluster = cluster.clone();
    if let Some(why) = view.refusal(&cluster.image, template_hash(&wanted), &mut status) {
        if !changes_image {
            let ready = status.ready >= spec.replicas;
            return only(status, StatusReport::stalled(ready, Reason::InvalidSpec, why));
        }
        // The brokers' image reads the cluster's level, so it repairs a bookie that the refused image took down.
        cluster.image.clone_from(broker_image);
        work.stuck.push((Reason::InvalidSpec, why));
    }
    let cluster = &cluster;
    let owned = |manifest| also_owned(manifest, &spec.cluster, observed.cluster_uid.as_deref());
    let mut effective = spec.clone();
    if cluster.stopped {
        // The claim template cannot change. Volumes grow after the start.
        if let Some(set) = &observed.set {
            effective.storage.size.clone_from(&set.storage);
        }
        let empty_set = bookie_set(owner, &spec.cluster, cluster, &effective, 0);
        let (actions, report) = stop(&owned(restarted(empty_set, &marks.restart)), observed);
        (status.updated, status.image) = (0, String::new());
        return Plan { actions, status, report };
    }
    if let Err((reason @ Reason::ClusterChanged, why)) = view.same_cluster() {
        work.stuck.push((reason, why));
    }
    let replicas = view.members(spec.replicas, &mut work);
    effective.storage.size = view.volumes(spec, &mut work);
    let manifest = bookie_set(owner, &spec.cluster, cluster, &effective, replicas);
    let mut manifest = owned(restarted(manifest, &marks.restart));
    let template = template_hash(&manifest).to_owned();
    status.replacement = view.replacement(&marks.replace, &template, replicas, &mut work);
    if work.needs_switch {
        manifest = with_switch(&manifest);
    }
    if changes_image && *broker_image != cluster.image {
        manifest = guarded(manifest, "bookie", cluster, &observed.upgrade, facts.ok());
    }
    view.withdraw_permissions(&mut work);
    view.renew_drained(replicas, &mut work);
    view.rolls(&template, replicas, &mut work);
    work.working.extend(work.growing.take().map(|why| (Reason::GrowingVolumes, why)));
    let live = |kind: &str| observed.objects.get(kind);
    let service = owned(bookie_service(owner, &spec.cluster));
    if service.differs_from(live("Service")) {
        work.first.push(Action::Apply(service));
    }
    // While the claim template differs the API refuses every change: the StatefulSet goes first, and is made anew.
    if !work.orphans && manifest.differs_from(live("StatefulSet")) {
        work.first.push(Action::Apply(manifest));
    }
    let in_range = |pod: &&PodSeen| ordinal(&view.set, &pod.name).is_some_and(|o| o < replicas);
    let pods: Vec<&PodSeen> = observed.pods.iter().filter(in_range).collect();
    let updated = pods.iter().filter(|pod| pod.template == template).count();
    status.updated = count(updated);
    // A pod that is missing or not ready may run any image.
    let whole = count(pods.iter().filter(|pod| pod.ready && !pod.terminating).count()) == replicas;
    status.image = match pods.first() {
        // By the template's hash, because a webhook may rewrite a pod's image.
        Some(_) if whole && updated == pods.len() => cluster.image.clone(),
        Some(first) if whole && pods.iter().all(|pod| pod.image == first.image) => {
            first.image.clone()
        }
        _ => String::new(),
    };
    status.drains.clone_from(&work.notes);
    let ready = status.ready >= spec.replicas && status.replicas >= spec.replicas;
    view.troubles(replicas, &mut work);
    if observed.set.is_some() && count(pods.len()) < replicas {
        let missing = replicas - count(pods.len());
        let set = &view.set;
        work.missing = Some(format!(
            "; {missing} pods are missing: kubectl describe statefulset {set} tells why"
        ));
    }
    let mut report = work.report(ready, &status, spec, facts);
    if matches!(report.reason, Reason::AsSpecified | Reason::Applying)
        && cluster.tls != requested.tls
        && let Some(why) = security::progress(requested, cluster, &observed.members)
    {
        report = StatusReport::working(ready, Reason::ChangingSecurity, why);
    }
    let mut actions = work.noted;
    actions.extend(work.first);
    actions.extend(work.then);
    actions.extend(work.expansions);
    // A refused drain ends the turn, and the other steps may be the cure.
    actions.sort_by_key(|action| matches!(action, Action::Drain(_)));
    Plan { actions, status, report }
}

pub(super) fn count(n: usize) -> i32 {
    i32::try_from(n).unwrap_or(i32::MAX)
}

fn counted(
    owner: &Owner,
    spec: &BookiePoolSpec,
    before: &BookiePoolStatus,
    observed: &Observed,
) -> BookiePoolStatus {
    BookiePoolStatus {
        observed_generation: before.observed_generation,
        replicas: observed.set.as_ref().map_or(0, |set| set.replicas),
        ready: count(observed.pods.iter().filter(|pod| pod.ready && !pod.terminating).count()),
        selector: pool_selector(&spec.cluster, &owner.name),
        conditions: Vec::new(),
        plan: Vec::new(),
        ..before.clone()
    }
}

/// The inputs of a plan.
pub(super) struct View<'a> {
    pub(super) set: String,
    pub(super) before: &'a BookiePoolStatus,
    pub(super) observed: &'a Observed,
    pub(super) facts: Result<&'a ClusterFacts, &'a str>,
}

/// The parts of a plan, as far as it is made.
#[derive(Default)]
pub(super) struct Work {
    pub(super) noted: Vec<Action>,
    pub(super) first: Vec<Action>,
    pub(super) then: Vec<Action>,
    /// These may fail, and only drains follow them.
    pub(super) expansions: Vec<Action>,
    /// The progress of expansions.
    pub(super) growing: Option<String>,
    /// The pod whose disk is being replaced.
    pub(super) replacing: Option<String>,
    /// That pod is still to be created.
    pub(super) needs_switch: bool,
    pub(super) orphans: bool,
    pub(super) notes: Vec<DrainNote>,
    /// Going on by itself, the weightiest first.
    pub(super) working: Vec<(Reason, String)>,
    /// Problems that need intervention.
    pub(super) stuck: Vec<(Reason, String)>,
    /// The end of a sentence about pods that the StatefulSet did not make.
    missing: Option<String>,
}

impl View<'_> {
    pub(super) fn name(&self, ordinal: i32) -> String {
        format!("{}-{ordinal}", self.set)
    }

    pub(super) fn pod(&self, name: &str) -> Option<&PodSeen> {
        self.observed.pods.iter().find(|pod| pod.name == name)
    }

    /// The claims of all disks of a bookie.
    pub(super) fn claims(&self, bookie: &str) -> Vec<&ClaimSeen> {
        self.observed
            .claims
            .iter()
            .filter(|claim| pod_of_claim(&claim.name) == Some(bookie))
            .collect()
    }

    /// The reason why the pool must not run `image`, if any. Its pods would have the hash `template`.
    fn refusal(
        &self,
        image: &str,
        template: &str,
        status: &mut BookiePoolStatus,
    ) -> Option<String> {
        let Observed { pods, refused_images, upgrade, .. } = self.observed;
        let has_failed = self.before.refused_image == image
            || refused_images.iter().any(|refused| refused == image)
            || pods.iter().any(|pod| pod.too_old && pod.template == template);
        status.refused_image = if has_failed { image.to_owned() } else { String::new() };
        if has_failed {
            return Some(did_not_start(image, upgrade, self.facts.ok()));
        }
        let runs =
            self.before.image == image || pods.iter().any(|pod| pod.ready && pod.image == image);
        too_old(image, upgrade, self.facts.ok()).filter(|_| !runs)
    }

    /// Reports a pod that fails before everything that waits for it.
    fn troubles(&self, replicas: i32, work: &mut Work) {
        let stays = |pod: &&PodSeen| {
            let drained = work.notes.iter().any(|note| note.proven && note.bookie == pod.name);
            !drained && ordinal(&self.set, &pod.name).is_some_and(|ordinal| ordinal < replicas)
        };
        let mut failing = self.observed.pods.iter().filter(stays);
        let said = failing.find_map(|pod| {
            let trouble = pod.trouble.clone()?;
            let claim = self.claims(&pod.name).into_iter().find(|claim| claim.capacity.is_empty());
            Some(match claim {
                Some(claim) => format!("{trouble}; claim {} has no volume", claim.name),
                None => trouble,
            })
        });
        if let Some(said) = said {
            let why = match work.working.first() {
                Some((_, also)) => format!("{said}; {also}"),
                None => said,
            };
            work.working.insert(0, (Reason::PodFailing, why));
        }
    }

    /// The cluster's state, if it is the cluster that the pool joined.
    pub(super) fn same_cluster(&self) -> Result<&ClusterFacts, (Reason, String)> {
        let facts = self.facts.map_err(|why| (Reason::ServerUnreachable, why.to_owned()))?;
        match &self.before.cluster_id {
            Some(joined) if *joined != facts.id => {
                let why = format!(
                    "the bookies joined cluster {joined}, but the server belongs to {}: no bookie is drained or removed based on its answers",
                    facts.id
                );
                Err((Reason::ClusterChanged, why))
            }
            _ => Ok(facts),
        }
    }
}

pub(super) fn bookie<'a>(facts: &'a ClusterFacts, id: &str) -> Option<&'a BookieFacts> {
    facts.bookies.iter().find(|bookie| bookie.id == id)
}

impl Work {
    pub(super) fn note(
        &mut self,
        bookie: &str,
        bytes_left: u64,
        ledgers_left: u64,
        blocked: &str,
        proven: bool,
    ) {
        let note = DrainNote {
            bookie: bookie.to_owned(),
            proven,
            bytes_left: i64::try_from(bytes_left).unwrap_or(i64::MAX),
            ledgers_left: i64::try_from(ledgers_left).unwrap_or(i64::MAX),
            blocked: blocked.to_owned(),
        };
        match self.notes.iter_mut().find(|known| known.bookie == bookie) {
            Some(known) => *known = note,
            None => self.notes.push(note),
        }
    }

    fn report(
        &self,
        ready: bool,
        status: &BookiePoolStatus,
        spec: &BookiePoolSpec,
        facts: Result<&ClusterFacts, &str>,
    ) -> StatusReport {
        if let Some((reason, why)) = self.stuck.first() {
            return StatusReport::stalled(ready, *reason, why.as_str());
        }
        if let Some((reason, why)) = self.working.first() {
            return StatusReport::working(ready, *reason, why.as_str());
        }
        if !ready {
            let missing = self.missing.as_deref().unwrap_or_default();
            let why = format!("{} of {} bookies are ready{missing}", status.ready, spec.replicas);
            return StatusReport::working(false, Reason::Starting, why);
        }
        match facts {
            Err(why) => StatusReport {
                ready: ConditionStatus::Unknown,
                ..StatusReport::unknown(Reason::ServerUnreachable, why)
            },
            Ok(_) if self.first.is_empty() => StatusReport::ready(),
            Ok(_) => StatusReport::working(true, Reason::Applying, "objects are being updated"),
        }
    }
}
