//! The incidents among a cluster's facts, as opposed to the checklist's advice. They go into bug reports, so they quote no message. Pure.

use geminga_proto::{
    admin::v1::{Bookie, ClusterFacts, Problem},
    v1::StuckMessage,
};

use super::checks::{down, silent, stalled, staying};
use crate::availability::named;

/// A bookie that stopped at a full disk takes messages again below this.
const FULL_DISK_PERCENT: u64 = 85;
/// The stuck subscriptions that are listed one by one.
const STUCK_MAX: usize = 10;

/// A segment's stuck message, and its subscription as the arguments of a command.
pub(super) struct StuckSubscription {
    pub(super) arguments: String,
    pub(super) message: StuckMessage,
}

/// The most urgent comes first.
pub(super) fn find(facts: &ClusterFacts, stuck: Vec<StuckSubscription>) -> Vec<Problem> {
    let cluster = facts.cluster.clone().unwrap_or_default();
    let is_full = |bookie: &&Bookie| {
        bookie.disk_free_bytes < bookie.disk_total_bytes / 100 * (100 - FULL_DISK_PERCENT)
    };
    let (full, read_only): (Vec<&Bookie>, Vec<&Bookie>) =
        staying(facts).filter(|bookie| !bookie.writable && !bookie.disk_stalled).partition(is_full);
    let [full, read_only] = [full, read_only]
        .map(|all| all.into_iter().map(|bookie| bookie.id.as_str()).collect::<Vec<&str>>());
    let expired = facts
        .setups
        .iter()
        .filter(|setup| setup.certificate_expires_at_ms.is_some_and(|at_ms| at_ms <= facts.at_ms));
    let slow = staying(facts).filter(|bookie| bookie.disk_slow);
    let of_nodes = [
        (
            "stalled-disk",
            "These bookies take no messages, because their disks complete no sync",
            stalled(facts),
            "Check their volumes; their logs name the disk. If one is broken for good, run `geminga bookie drain ID`.",
        ),
        (
            "full-disk",
            "These bookies take no messages, because their disks are full",
            full,
            "Run `geminga du` to see what fills them. Delete topics, shorten the retention, enlarge the disks or add bookies.",
        ),
        (
            "read-only-bookie",
            "These bookies take no messages",
            read_only,
            "See their logs for the cause, such as a disk quota or a read-only file system.",
        ),
        (
            "bookie-down",
            "These bookies are down",
            down(facts),
            "Start them. If one is gone for good, run `geminga bookie drain ID`.",
        ),
        (
            "broker-unreachable",
            "These brokers do not answer, or are too old to report",
            silent(facts),
            "Check their processes and network; `geminga broker ls` shows them.",
        ),
        (
            "certificate-expired",
            "The certificates of these brokers have expired",
            expired.map(|setup| setup.id.as_str()).collect(),
            "Renew them with `geminga tls issue`.",
        ),
        (
            "slow-disk",
            "The disks of these bookies need seconds for a sync",
            slow.map(|bookie| bookie.id.as_str()).collect(),
            "Move other load off their disks, give them faster volumes, or add bookies.",
        ),
    ];
    let mut all: Vec<Problem> = of_nodes
        .into_iter()
        .filter(|(_, _, nodes, _)| !nodes.is_empty())
        .map(|(name, fault, nodes, fix)| problem(name, format!("{fault}: {}.", named(&nodes)), fix))
        .collect();
    if let count @ 1.. = cluster.segments_unavailable {
        let summary = format!("Unavailable segments ({count}): {}.", cluster.unavailable_cause);
        let fix = "Take that step. The brokers keep trying, and need no restart.";
        all.insert(0, problem("segments-unavailable", summary, fix));
    }
    let (used, quota) = (cluster.metadata_bytes, cluster.metadata_quota_bytes);
    if quota > 0 && used >= quota / 5 * 4 {
        let summary = format!("etcd is {} % full.", used.saturating_mul(100) / quota);
        all.push(problem("etcd-full", summary, "Follow the advice of `geminga cluster status`."));
    }
    all.extend(of_subscriptions(stuck));
    if let lacking @ 1.. = cluster.ledgers_under_replicated {
        let fix =
            "Start or add bookies; `geminga ledger ls --under-replicated` shows the progress.";
        all.push(problem("under-replicated", format!("Under-replicated ledgers: {lacking}."), fix));
    }
    all
}

/// One problem for each subscription, about the message that has been stuck for the longest time.
fn of_subscriptions(mut stuck: Vec<StuckSubscription>) -> Vec<Problem> {
    let longest_first =
        |a: &StuckSubscription, b: &StuckSubscription| b.message.stuck_ms.cmp(&a.message.stuck_ms);
    stuck.sort_by(|a, b| a.arguments.cmp(&b.arguments).then(longest_first(a, b)));
    stuck.dedup_by(|later, first| later.arguments == first.arguments);
    stuck.sort_by(longest_first);
    let of_one = |StuckSubscription { arguments, message }: &StuckSubscription| {
        let summary = format!("{}: {}", arguments.replace(' ', ":"), message.summary);
        let fix =
            format!("See the details with `geminga sub explain {arguments}`. {}", message.advice);
        problem("stuck-subscription", summary, &fix)
    };
    let mut all: Vec<Problem> = stuck.iter().take(STUCK_MAX).map(of_one).collect();
    if let more @ 1.. = stuck.len().saturating_sub(STUCK_MAX) {
        let summary = format!("Further stuck subscriptions: {more}.");
        let fix = "List them with `GET /v1/console/lag?only_stuck=true`.";
        all.push(problem("stuck-subscription", summary, fix));
    }
    all
}

pub(super) fn problem(name: &str, summary: String, fix: &str) -> Problem {
    Problem { name: name.to_owned(), summary, fix: fix.to_owned() }
}
