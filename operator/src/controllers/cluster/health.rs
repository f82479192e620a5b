//! Adds to a cluster's report what its pods do not show: volumes without a pool, unavailable segments, and replicas that share a
//! node. Pure.

use std::collections::BTreeSet;

use serde::Deserialize;

use crate::{
    crd::{ConditionStatus, LedgerSpec, Reason, StatusReport},
    server::ClusterFacts,
    workloads::pod_of_claim,
};

/// The most claims that a message names.
const NAMED_MAX: usize = 6;

/// A bookie's volume claim whose pool has neither an object nor a StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LeftClaim {
    /// Its name.
    pub name: String,
    /// The pool that it was made for.
    pub pool: String,
}

/// Stalls a cluster that still counts on bookies whose volumes no pool runs.
pub(super) fn missing_pool(left: &[LeftClaim], facts: &ClusterFacts, report: &mut StatusReport) {
    let is_needed = |claim: &&LeftClaim| {
        let own = facts.bookies.iter().find(|one| pod_of_claim(&claim.name) == Some(&one.id));
        own.is_some_and(|own| !own.drain.as_ref().is_some_and(|drain| drain.proven))
    };
    let Some(LeftClaim { pool, .. }) = left.iter().find(is_needed) else { return };
    if report.stalled {
        return;
    }
    let of_pool = left.iter().filter(is_needed).filter(|claim| claim.pool == *pool);
    let mut names: Vec<&str> = of_pool.map(|claim| claim.name.as_str()).collect();
    if names.len() > NAMED_MAX {
        names.truncate(NAMED_MAX);
        names.push("and more");
    }
    let mut why = format!(
        "the volumes {} hold data, but there is no BookiePool {pool}: create it again with the same storage, and with replicas 0 to move its data to the other pools",
        names.join(", ")
    );
    if report.reason != Reason::AsSpecified {
        why = format!("{why}; {}", report.message);
    }
    *report =
        StatusReport::stalled(report.ready == ConditionStatus::True, Reason::PoolMissing, why);
}

/// Unavailable segments end readiness. Other work or trouble keeps its reason, because it may be the cause or the cure.
pub(super) fn unavailable_segments(facts: &ClusterFacts, report: &mut StatusReport) {
    if facts.unavailable == 0 {
        return;
    }
    let why =
        format!("{} segments are unavailable: {}", facts.unavailable, facts.unavailable_cause);
    if report.reconciling || report.stalled {
        report.ready = ConditionStatus::False;
        report.message = format!("{}; {why}", report.message);
    } else {
        *report = StatusReport::working(false, Reason::SegmentsUnavailable, why);
    }
}

/// Says that one node has two replicas, if nothing else is to be said. The cluster stays ready, and nothing is in progress.
pub(super) fn shared_node(ledgers: &LedgerSpec, facts: &ClusterFacts, report: &mut StatusReport) {
    if report.reason != Reason::AsSpecified {
        return;
    }
    let writable = facts.bookies.iter().filter(|b| b.registered && !b.draining && !b.read_only);
    let bookies = writable.clone().count();
    // A bookie that does not name its node counts as a node of its own.
    let nodes: BTreeSet<(&str, &str)> = writable
        .map(|b| (b.node.as_str(), if b.node.is_empty() { b.id.as_str() } else { "" }))
        .collect();
    let (nodes, copies) = (nodes.len(), usize::try_from(ledgers.write_quorum).unwrap_or_default());
    let why = if nodes < copies.min(bookies) {
        let nodes = if nodes == 1 { "one node".to_owned() } else { format!("{nodes} nodes") };
        format!(
            "{bookies} bookies run on {nodes}, so {copies} replicas cannot be on different nodes, and losing one node can stop topics: add bookies on other nodes"
        )
    } else if facts.misplaced > 0 {
        format!(
            "{} ledgers have two replicas on one node: if that number does not fall, add bookies on other nodes",
            facts.misplaced
        )
    } else {
        return;
    };
    report.reason = Reason::SharedNode;
    report.message = format!("{}, but {why}", report.message);
}
