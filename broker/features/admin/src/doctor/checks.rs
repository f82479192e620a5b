//! The production checklist (`docs/operate/checklist.md`) as a function of a cluster's facts. A check that lacks a fact does not pass. Pure.

use std::collections::{BTreeMap, BTreeSet};

use geminga_base::config::host_and_port;
use geminga_proto::{
    admin::v1::{Bookie, BrokerSetup, CheckResult, ChecklistItem, Cluster, ClusterFacts},
    policies::{BYTES_MAX, TIME_MAX_MS},
};
use geminga_runtime::limits::FILES_FEW;

use crate::{
    availability::{Nodes, named},
    cluster::NO_BACKUP,
};

const SKEW_MS_MAX: u64 = 1_000;
/// As in the alerts, like the next.
const CERTIFICATE_MS_MIN: u64 = 14 * 24 * 3_600 * 1_000;
const DISK_PERCENT_MAX: u64 = 80;

/// The items that no broker can see: name, requirement, and the way to check it.
#[rustfmt::skip]
const MANUAL: &[(&str, &str, &str)] = &[
    ("bookie-hosts", "Each bookie has its own disk, requires TLS, and may open 4,096 files", "Check their volumes, tls.internal and `ulimit -Hn`."),
    ("etcd-health", "Every member of etcd runs, with automatic compaction", "Run `etcdctl endpoint health --cluster`, and start etcd with `--auto-compaction-retention 10m`."),
    ("client-addresses", "Clients know several brokers", "Give each client several addresses, or that of a load balancer."),
    ("grants", "Each application has its own principal and the smallest grant", "Review `geminga grant ls`."),
    ("storage-access", "Access to etcd, backups, disks and the bucket is restricted", "Review their permissions, and encrypt the volumes if you need it."),
    ("audit-log", "The audit log is collected", "Collect audit.file, or the brokers' standard error."),
    ("sizing", "The hardware and the limits fit the workload", "Run `geminga bench e2e` at your peak rate."),
    ("bucket-lifecycle", "No lifecycle rule expires the bucket's objects", "Review the bucket's rules."),
    ("restore", "A restore was rehearsed", "Run `geminga backup verify`, and restore a test cluster."),
    ("monitoring", "Every node is scraped, and the alerts are installed", "Review the targets and rules of Prometheus."),
    ("upgrade", "Upgrade and rollback are planned", "Read docs/operate/upgrade.md."),
    ("end-to-end", "Messages can be published and consumed", "Run `geminga cluster check`."),
];

pub(super) fn run(facts: &ClusterFacts) -> Vec<ChecklistItem> {
    let cluster = facts.cluster.clone().unwrap_or_default();
    let made = [
        availability(facts, &cluster),
        security(facts),
        storage(facts, &cluster),
        operations(facts, &cluster),
    ];
    let manual = MANUAL
        .iter()
        .map(|(name, requirement, fix)| Check::new(name, requirement, fix).unknown_if(true));
    let mut items: Vec<ChecklistItem> =
        made.into_iter().flatten().chain(manual).map(Check::finish).collect();
    items.sort_by_key(|item| item.result);
    items
}

fn availability(facts: &ClusterFacts, cluster: &Cluster) -> Vec<Check> {
    let serving = facts.brokers.iter().filter(|broker| !broker.draining).count();
    let writable = staying(facts).filter(|bookie| bookie.writable).count();
    let zones: BTreeSet<&str> =
        staying(facts).map(|bookie| bookie.zone.as_str()).filter(|zone| !zone.is_empty()).collect();
    let mut hosts = BTreeMap::<&str, Vec<&str>>::new();
    for bookie in staying(facts) {
        if let Some((host, _)) = host_and_port(&bookie.address) {
            hosts.entry(host).or_default().push(&bookie.id);
        }
    }
    let skews = || facts.setups.iter().map(|setup| setup.clock_skew_ms);
    let spread_ms = skews().max().unwrap_or(0).abs_diff(skews().min().unwrap_or(0));
    let skewed =
        facts.setups.iter().filter(|setup| spread_ms > SKEW_MS_MAX && setup.clock_skew_ms != 0);
    let skewed: Vec<String> =
        skewed.map(|setup| format!("{} ({:+} ms)", setup.id, setup.clock_skew_ms)).collect();
    let members = facts.etcd_members;
    vec![
        Check::new(
            "brokers",
            "At least two brokers serve, and all answer",
            "Run a cluster with two or more brokers; `geminga broker ls` shows them.",
        )
        .fail_if(serving < 2, format!("brokers that serve: {serving}"))
        .fail_for("unreachable, or too old to report", silent(facts)),
        Check::new(
            "bookies",
            "At least three bookies are writable, and none is down or stalled",
            "Start, repair or add bookies. If one is gone for good, run `geminga bookie drain ID`.",
        )
        .fail_if(writable < 3, format!("writable bookies: {writable}"))
        .fail_for("down", down(facts))
        .fail_for("with a stalled disk", stalled(facts)),
        Check::new(
            "zones",
            "Bookies have different hosts, in three zones",
            "Give each bookie its own machine, and set bookie.zone.",
        )
        .fail_if(zones.len() < 3, format!("zones with a bookie: {}", zones.len()))
        .bookies(facts, "without a zone", |bookie| bookie.zone.is_empty())
        .fail_for(
            "sharing a host",
            hosts.into_values().filter(|ids| ids.len() > 1).flatten().collect(),
        ),
        nodes(facts, cluster),
        Check::new(
            "etcd",
            "etcd has at least three members",
            "Run a cluster on three members of etcd; `etcdctl member list` shows them.",
        )
        .fail_if(members == Some(0), "the metadata store is embedded, and has one copy")
        .fail_if(matches!(members, Some(1 | 2)), format!("members: {}", members.unwrap_or(0)))
        .unknown_if(members.is_none()),
        Check::new(
            "failover",
            "Brokers notice each other's crashes at once",
            "Set grpc.advertise to each broker's own address, not that of a proxy.",
        )
        .brokers(facts, "not directly connected to every other broker", |setup| {
            setup.peers_watched as usize + 1 < facts.brokers.len()
        }),
        Check::new(
            "clocks",
            "The brokers' clocks agree within a second",
            "Synchronize them with NTP.",
        )
        .fail_for(
            "different from the called broker's clock",
            skewed.iter().map(String::as_str).collect(),
        )
        .unknown_if(!silent(facts).is_empty()),
    ]
}

/// Bookies may share a node while enough nodes have one: placement then keeps the replicas apart.
fn nodes(facts: &ClusterFacts, cluster: &Cluster) -> Check {
    let nodes = Nodes::of(staying(facts).map(|bookie| (bookie.id.as_str(), bookie.node.as_str())));
    let crowded = nodes.shared.iter().map(String::as_str).filter(|_| nodes.count < 3);
    let misplaced = cluster.ledgers_misplaced;
    Check::new(
        "nodes",
        "No node has two replicas of a ledger",
        "Run bookies on at least three machines, and set bookie.node to each one's name.",
    )
    .fail_for("too few nodes have a bookie, and these have several", crowded.collect())
    .fail_if(misplaced > 0, format!("ledgers with two replicas on one node: {misplaced}"))
    .unknown_if(!down(facts).is_empty() || staying(facts).any(|bookie| bookie.node.is_empty()))
}

fn security(facts: &ClusterFacts) -> Vec<Check> {
    let soon_ms = facts.at_ms.saturating_add(CERTIFICATE_MS_MIN);
    vec![
        Check::new("tls", "Brokers require TLS, with certificates for 14 more days", "Create or renew certificates with `geminga tls issue`, and set tls.clients and tls.internal to require.")
            .brokers(facts, "accepting plain text from clients", |setup| !setup.clients_need_tls)
            .brokers(facts, "accepting plain text from nodes", |setup| !setup.nodes_need_tls)
            .brokers(facts, "with a certificate that has less than 14 days left", |setup| setup.certificate_expires_at_ms.is_some_and(|at_ms| at_ms < soon_ms)),
        Check::new("auth", "Brokers authenticate and authorize every caller", "Set auth.mode to observe, add the grants that the audit log names, then set it to on.")
            .brokers(facts, "open to anyone", |setup| setup.auth_mode != "on"),
    ]
}

fn storage(facts: &ClusterFacts, cluster: &Cluster) -> Vec<Check> {
    let policies = facts.policies.unwrap_or_default();
    let has_time = |ms: Option<u64>| ms.is_some_and(|ms| ms < TIME_MAX_MS);
    let has_size = |bytes: Option<u64>| bytes.is_some_and(|bytes| bytes < BYTES_MAX);
    let has_retention = has_time(policies.retention_ms) || has_size(policies.retention_bytes);
    let bounds_backlogs = has_time(policies.ttl_ms)
        || has_time(policies.backlog_quota_ms)
        || has_size(policies.backlog_quota_bytes);
    vec![
        Check::new("retention", "The cluster has a retention", "See what one would delete with `geminga policy set --retention-ms 7d --dry-run`, then set it.")
            .fail_if(!has_retention, "a topic without a retention of its own can keep every message"),
        Check::new("backlogs", "The cluster has a TTL or a backlog quota", "See what a TTL would delete with `geminga policy set --ttl-ms 14d --dry-run`, then set it or a quota.")
            .fail_if(!bounds_backlogs, "an abandoned subscription can fill the disks"),
        Check::new("disks", "Every bookie's disk is at most 80 % full", "Enlarge the disks, add bookies, or shorten the retention.")
            .bookies(facts, "fuller than that", |bookie| bookie.disk_free_bytes < bookie.disk_total_bytes / 100 * (100 - DISK_PERCENT_MAX))
            .unknown_if(staying(facts).any(|bookie| bookie.disk_total_bytes == 0)),
        Check::new("replicas", "Every ledger has all its replicas", "Start or add bookies; `geminga ledger ls --under-replicated` shows the progress.")
            .fail_if(cluster.ledgers_under_replicated > 0, format!("under-replicated ledgers: {}", cluster.ledgers_under_replicated)),
        Check::new("backups", "The metadata store has a recent backup", "Set backup.url or tier.url on every broker of a cluster, and run `geminga backup verify`.")
            .brokers(facts, "without a store for backups", |setup| !setup.writes_backups)
            .fail_if(cluster.backup_at_ms == 0, "no backup is recorded")
            .fail_if(cluster.advice.iter().any(|advice| advice == NO_BACKUP), NO_BACKUP),
    ]
}

fn operations(facts: &ClusterFacts, cluster: &Cluster) -> Vec<Check> {
    let of_brokers = facts.brokers.iter().map(|broker| broker.version.as_str());
    let versions: BTreeSet<&str> =
        of_brokers.chain(staying(facts).map(|bookie| bookie.version.as_str())).collect();
    let status = Check::new(
        "status",
        "The cluster's status has no advice",
        "Follow the advice; `geminga cluster status` repeats it.",
    );
    let advice = cluster.advice.iter().filter(|advice| advice.as_str() != NO_BACKUP);
    vec![
        Check::new("build", "Brokers run an optimized build", "Use the image, or build with `cargo ship`.")
            .brokers(facts, "running a development build", |setup| setup.is_debug_build),
        Check::new("open-files", "Brokers may open at least 4,096 files", "Raise the hard limit (`ulimit -Hn`, LimitNOFILE) well above the number of connections.")
            .brokers(facts, "with a lower limit", |setup| setup.open_files_max.is_some_and(|files| files < FILES_FEW)),
        Check::new("versions", "All nodes run one version", "Finish the upgrade; `geminga broker ls` and `geminga bookie ls` show the versions.")
            .unknown_if(!down(facts).is_empty())
            .fail_if(versions.len() > 1, format!("versions: {}", Vec::from_iter(versions).join(", "))),
        advice.fold(status, |status, advice| status.fail_if(true, advice.as_str())),
    ]
}

/// The bookies that run, and are not being drained.
pub(super) fn staying(facts: &ClusterFacts) -> impl Iterator<Item = &Bookie> {
    facts.bookies.iter().filter(|bookie| bookie.registered && !bookie.draining)
}

/// The bookies that should run, and do not.
pub(super) fn down(facts: &ClusterFacts) -> Vec<&str> {
    let down = facts.bookies.iter().filter(|bookie| !bookie.registered && !bookie.draining);
    down.map(|bookie| bookie.id.as_str()).collect()
}

/// The bookies that run on a disk which completes no sync.
pub(super) fn stalled(facts: &ClusterFacts) -> Vec<&str> {
    staying(facts).filter(|bookie| bookie.disk_stalled).map(|bookie| bookie.id.as_str()).collect()
}

/// The brokers that did not report their setup.
pub(super) fn silent(facts: &ClusterFacts) -> Vec<&str> {
    let ids = facts.brokers.iter().map(|broker| broker.id.as_str());
    ids.filter(|id| facts.setups.iter().all(|setup| setup.id != *id)).collect()
}

struct Check {
    item: ChecklistItem,
    lacks_facts: bool,
}

impl Check {
    fn new(name: &str, requirement: &str, fix: &str) -> Self {
        let [name, requirement, fix] = [name, requirement, fix].map(str::to_owned);
        Self {
            item: ChecklistItem { name, requirement, fix, ..ChecklistItem::default() },
            lacks_facts: false,
        }
    }

    fn fail_if(mut self, fails: bool, finding: impl Into<String>) -> Self {
        if fails {
            self.item.findings.push(finding.into());
        }
        self
    }

    fn unknown_if(mut self, lacks_facts: bool) -> Self {
        self.lacks_facts |= lacks_facts;
        self
    }

    fn fail_for(self, fault: &str, nodes: Vec<&str>) -> Self {
        self.fail_if(!nodes.is_empty(), format!("{fault}: {}", named(&nodes)))
    }

    fn brokers(
        self,
        facts: &ClusterFacts,
        fault: &str,
        fails: impl Fn(&BrokerSetup) -> bool,
    ) -> Self {
        let ids = facts.setups.iter().filter(|setup| fails(setup)).map(|setup| setup.id.as_str());
        self.fail_for(fault, ids.collect()).unknown_if(!silent(facts).is_empty())
    }

    fn bookies(self, facts: &ClusterFacts, fault: &str, fails: impl Fn(&Bookie) -> bool) -> Self {
        let ids = staying(facts).filter(|bookie| fails(bookie)).map(|bookie| bookie.id.as_str());
        self.fail_for(fault, ids.collect()).unknown_if(!down(facts).is_empty())
    }

    fn finish(self) -> ChecklistItem {
        let Self { mut item, lacks_facts } = self;
        if !item.findings.is_empty() {
            item.set_result(CheckResult::Failed);
        } else if lacks_facts {
            item.set_result(CheckResult::NotChecked);
        } else {
            item.set_result(CheckResult::Passed);
            item.fix.clear();
        }
        item
    }
}
