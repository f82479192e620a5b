//! Plans a cluster's maintenance: node drains, restarts, its turn after an operator upgrade, and deleted pools. Pure.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    feature_level::{did_not_start, too_old},
    health::LeftClaim,
    plan::{Action, Observed},
};
use crate::{
    controllers::{
        marks::Marks,
        pool::deleted::{self, DeletedSeen},
        templates::{edited, evenly_rolled, restarted},
    },
    crd::{
        DeletedPool, GemingaClusterSpec, GemingaClusterStatus, OPERATOR_VERSION, Reason,
        StatusReport, UpgradeStatus,
    },
    manifest::{Manifest, TEMPLATE},
    server::ClusterFacts,
    workloads::{Owner, broker_name, disruption_budget, template_hash},
};

/// The observed state that only maintenance needs.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MaintenanceSeen {
    /// Wall time.
    pub now_ms: i64,
    /// A pool with a bookie that is not ready.
    pub unready_pool: Option<String>,
    /// A bookie that has just started. The copies that it missed may not be counted yet.
    pub started_bookie: Option<String>,
    /// The images that did not start in the pools because they are below the feature level.
    pub refused_images: Vec<String>,
    /// A pool whose status is from another version of the operator.
    pub unseen_pool: Option<String>,
    /// Whether a pool has pods to replace.
    pub has_outdated_pool: bool,
    /// Another cluster whose pods are being replaced because the operator was upgraded.
    pub rolling_cluster: Option<String>,
    /// The pools that were deleted and still have a StatefulSet.
    pub deleted_pools: Vec<DeletedSeen>,
    /// The volumes of pools that are gone with their StatefulSet.
    pub left_claims: Vec<LeftClaim>,
    /// The pools that have not joined yet. One that was deleted before still needs its drain notes.
    pub new_pools: Vec<String>,
    /// The time between a pool's deletion and its drain, so that an uninstall, which deletes the cluster next, starts none.
    pub drain_delay_ms: i64,
}

/// The inputs of a cluster's plan.
pub(super) struct Maintenance<'a> {
    pub(super) owner: &'a Owner,
    pub(super) spec: &'a GemingaClusterSpec,
    pub(super) marks: &'a Marks,
    pub(super) before: &'a GemingaClusterStatus,
    pub(super) observed: &'a Observed,
    pub(super) facts: Result<&'a ClusterFacts, &'a str>,
}

impl Maintenance<'_> {
    pub(super) fn live_brokers(&self) -> &Value {
        let key = format!("Deployment/{}", broker_name(&self.owner.name));
        self.observed.objects.get(&key).unwrap_or(&Value::Null)
    }

    pub(super) fn brokers_are_replaced(&self) -> bool {
        self.observed.brokers.as_ref().is_some_and(|brokers| {
            brokers.settled
                && brokers.updated >= brokers.replicas
                && brokers.ready >= self.spec.brokers.replicas
        })
    }

    /// The reason why the spec's image is refused, if it is.
    pub(super) fn refusal(&self) -> Option<String> {
        self.observed.brokers.as_ref().filter(|brokers| brokers.image != self.spec.image)?;
        let (image, status, facts) = (&self.spec.image, &self.before.upgrade, self.facts.ok());
        if self.observed.maintenance.refused_images.contains(image) {
            return Some(did_not_start(image, status, facts));
        }
        too_old(image, status, facts)
    }

    /// The bookies' budget. It allows no eviction while a rolling restart would wait too (U1).
    pub(super) fn bookie_budget(&self, status: &mut GemingaClusterStatus) -> Manifest {
        let opted_out = self.spec.maintenance.as_ref().is_some_and(|m| m.evict_under_replicated);
        let seen = &self.observed.maintenance;
        let started = seen.started_bookie.as_ref().map(|pod| {
            format!("bookie {pod} has just started, and its missing copies may not be counted yet")
        });
        let why = match (&seen.unready_pool, self.facts) {
            _ if opted_out => None,
            (Some(pool), _) => Some(format!("a bookie of pool {pool} is not ready")),
            (None, Ok(facts)) => facts.missing_copies().or(started),
            (None, Err(_)) => started.or_else(|| Some(self.before.evictions_blocked.clone())),
        };
        status.evictions_blocked = why.unwrap_or_default();
        let budget = disruption_budget(self.owner, "bookie");
        if status.evictions_blocked.is_empty() {
            return budget;
        }
        edited(&budget, |object| object["spec"]["maxUnavailable"] = json!(0))
    }

    /// The brokers' Deployment; none while a new pod template waits for this cluster's turn.
    pub(super) fn brokers(&self, image: &str, status: &mut UpgradeStatus) -> Option<Manifest> {
        let mut brokers = restarted(self.held_brokers(image, status), &self.marks.restart);
        let own = self.spec.brokers.pod_template.0.get("spec");
        if own.is_none_or(|own| own["topologySpreadConstraints"].is_null()) {
            brokers = evenly_rolled(brokers, self.live_brokers());
        }
        let live = &self.live_brokers()["spec"]["template"]["metadata"]["annotations"][TEMPLATE];
        let is_outdated = live.as_str().is_some_and(|live| live != template_hash(&brokers));
        let seen = &self.observed.maintenance;
        let has_work = is_outdated || seen.has_outdated_pool;
        if status.operator_version == OPERATOR_VERSION {
            let is_done = !has_work && self.brokers_are_replaced() && seen.unready_pool.is_none();
            status.rolls_for_operator &= !is_done;
            return Some(brokers);
        }
        // Neither a new cluster nor a user's change waits for other clusters.
        let is_requested = self.observed.brokers.is_none()
            || self.marks.generation != self.before.observed_generation;
        let waits = seen.unseen_pool.is_some() || (has_work && seen.rolling_cluster.is_some());
        if waits && !is_requested {
            return (!is_outdated).then_some(brokers);
        }
        OPERATOR_VERSION.clone_into(&mut status.operator_version);
        status.rolls_for_operator = has_work && self.observed.brokers.is_some();
        Some(brokers)
    }

    /// Plans the drains of deleted pools, and reports them, or the wait for another cluster, if nothing else is under way.
    pub(super) fn finish(
        &self,
        actions: &mut Vec<Action>,
        status: &mut GemingaClusterStatus,
        report: &mut StatusReport,
    ) {
        let seen = &self.observed.maintenance;
        let mut working = self.deleted_pools(actions, status);
        // No pod of a deleted pool is replaced, so a change of security may wait for its drain.
        if let Some((reason, why)) = &working
            && report.reason == Reason::ChangingSecurity
        {
            report.reason = *reason;
            report.message = format!("{why}; {}", report.message);
        }
        if status.upgrade.operator_version != OPERATOR_VERSION {
            let cause = match (&seen.unseen_pool, &seen.rolling_cluster) {
                (None, Some(cluster)) => {
                    format!("the pods of cluster {cluster} are replaced first")
                }
                _ => "the pools are checked first".to_owned(),
            };
            working = Some((Reason::RollBlocked, format!("the operator was upgraded: {cause}")));
        }
        if let Some((reason, why)) = working.filter(|_| report.reason == Reason::AsSpecified) {
            *report = StatusReport::working(true, reason, why);
        }
    }

    /// Drains one deleted pool at a time.
    fn deleted_pools(
        &self,
        actions: &mut Vec<Action>,
        status: &mut GemingaClusterStatus,
    ) -> Option<(Reason, String)> {
        let seen = &self.observed.maintenance;
        status.deleted_pools.retain(|note| seen.new_pools.contains(&note.name));
        let mut working = None;
        for pool in &seen.deleted_pools {
            let noted = self.before.deleted_pools.iter().find(|note| note.name == pool.name);
            let mut note = noted.cloned().unwrap_or_else(|| DeletedPool {
                name: pool.name.clone(),
                since_ms: seen.now_ms,
                cluster_id: status.cluster_id.clone(),
                drains: Vec::new(),
            });
            if self.spec.stopped {
                let has_brokers = self.observed.members.brokers().next().is_some();
                let step = deleted::stop(pool).filter(|_| !has_brokers);
                actions
                    .extend(step.map(|step| Action::DeletedPool { pool: pool.name.clone(), step }));
            } else if working.is_none() {
                let is_due = noted.is_some() && seen.now_ms - note.since_ms >= seen.drain_delay_ms;
                let (steps, (reason, why)) = match is_due {
                    true => deleted::drain(pool, &mut note, self.facts),
                    false => (Vec::new(), (Reason::Draining, "its drain starts soon".to_owned())),
                };
                let name = &pool.name;
                actions.extend(
                    steps.into_iter().map(|step| Action::DeletedPool { pool: name.clone(), step }),
                );
                working = Some((reason, format!("pool {name} was deleted: {why}")));
            }
            status.deleted_pools.push(note);
        }
        working
    }
}
