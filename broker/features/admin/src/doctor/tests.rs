use geminga_proto::{
    admin::v1::{Bookie, Broker, BrokerSetup, CheckResult, Cluster, ClusterFacts},
    policies::TIME_MAX_MS,
    v1::Policies,
};

use super::{checks::run, problems, skew_ms};
use crate::cluster::NO_BACKUP;

fn production() -> ClusterFacts {
    let broker = |n: u32| Broker { id: format!("broker-{n}"), ..Broker::default() };
    let setup = |n: u32| BrokerSetup {
        id: format!("broker-{n}"),
        auth_mode: "on".into(),
        clients_need_tls: true,
        nodes_need_tls: true,
        certificate_expires_at_ms: Some(u64::MAX),
        writes_backups: true,
        open_files_max: Some(4_096),
        peers_watched: 1,
        ..BrokerSetup::default()
    };
    let bookie = |n: u32| Bookie {
        id: format!("bookie-{n}"),
        address: format!("host-{n}:1"),
        zone: format!("zone-{n}"),
        node: format!("node-{n}"),
        registered: true,
        writable: true,
        disk_free_bytes: 200,
        disk_total_bytes: 1_000,
        ..Bookie::default()
    };
    ClusterFacts {
        at_ms: 2,
        cluster: Some(Cluster { backup_at_ms: 1, ..Cluster::default() }),
        brokers: (0..2).map(broker).collect(),
        setups: (0..2).map(setup).collect(),
        bookies: (0..3).map(bookie).collect(),
        policies: Some(Policies { retention_ms: Some(1), ttl_ms: Some(1), ..Policies::default() }),
        etcd_members: Some(3),
    }
}

fn names(facts: &ClusterFacts, result: CheckResult) -> Vec<String> {
    run(facts).into_iter().filter(|item| item.result() == result).map(|item| item.name).collect()
}

type Fault = fn(&mut ClusterFacts);

/// The check that must fail, a part of its finding, and the fault.
#[rustfmt::skip]
const FAULTS: &[(&str, &str, Fault)] = &[
    ("brokers", "serve: 1", |f| f.brokers[1].draining = true),
    ("brokers", "report: broker-1", |f| f.setups.truncate(1)),
    ("bookies", "bookies: 2", |f| f.bookies[0].writable = false),
    ("bookies", "stalled disk: bookie-1", |f| f.bookies[1].disk_stalled = true),
    ("bookies", "and 2 more", |f| f.bookies.resize(10, Bookie::default())),
    ("zones", "bookie: 2", |f| f.bookies[0].zone = "zone-1".into()),
    ("zones", "zone: bookie-2", |f| f.bookies[2].zone.clear()),
    ("zones", "host: bookie-0, bookie-1", |f| f.bookies[0].address = "host-1:2".into()),
    ("nodes", "node-1 (bookie-0, bookie-1)", |f| f.bookies[0].node = "node-1".into()),
    ("nodes", "one node: 7", |f| f.cluster.get_or_insert_default().ledgers_misplaced = 7),
    ("etcd", "embedded", |f| f.etcd_members = Some(0)),
    ("etcd", "members: 2", |f| f.etcd_members = Some(2)),
    ("failover", "broker-1", |f| f.setups[1].peers_watched = 0),
    ("clocks", "broker-1 (-1001 ms)", |f| f.setups[1].clock_skew_ms = -1_001),
    ("tls", "clients: broker-1", |f| f.setups[1].clients_need_tls = false),
    ("tls", "nodes: broker-1", |f| f.setups[1].nodes_need_tls = false),
    ("tls", "left: broker-0", |f| f.setups[0].certificate_expires_at_ms = Some(1_000_000)),
    ("auth", "broker-1", |f| f.setups[1].auth_mode = "observe".into()),
    ("retention", "every message", |f| f.policies.get_or_insert_default().retention_ms = Some(TIME_MAX_MS)),
    ("backlogs", "abandoned", |f| f.policies.get_or_insert_default().ttl_ms = None),
    ("disks", "bookie-1", |f| f.bookies[1].disk_free_bytes = 199),
    ("replicas", "7", |f| f.cluster.get_or_insert_default().ledgers_under_replicated = 7),
    ("backups", "broker-0", |f| f.setups[0].writes_backups = false),
    ("backups", "no backup", |f| f.cluster.get_or_insert_default().backup_at_ms = 0),
    ("backups", "no recent", |f| f.cluster.get_or_insert_default().advice.push(NO_BACKUP.into())),
    ("build", "broker-1", |f| f.setups[1].is_debug_build = true),
    ("open-files", "broker-1", |f| f.setups[1].open_files_max = Some(4_095)),
    ("versions", "0.1.0", |f| f.bookies[1].version = "0.1.0".into()),
    ("status", "confirm", |f| f.cluster.get_or_insert_default().advice.push("confirm".into())),
];

#[test]
fn each_fault_fails_only_its_own_check_which_names_the_cause_and_a_fix() {
    assert!(names(&production(), CheckResult::Failed).is_empty());
    for (name, finding, fault) in FAULTS {
        let mut facts = production();
        fault(&mut facts);
        assert_eq!(names(&facts, CheckResult::Failed), [*name], "{finding}");
        let first = run(&facts).remove(0);
        assert!(first.findings.concat().contains(*finding) && !first.fix.is_empty(), "{first:?}");
    }
    for passed in names(&production(), CheckResult::Passed) {
        assert!(FAULTS.iter().any(|(name, ..)| *name == passed), "no fault tests {passed}");
    }
}

#[test]
fn a_check_that_lacks_a_fact_does_not_pass() {
    let mut facts = ClusterFacts { etcd_members: None, ..production() };
    facts.setups.truncate(1);
    facts.bookies[0].disk_total_bytes = 0;
    facts.bookies[0].node.clear();
    let passed = ["bookies", "zones", "retention", "backlogs", "replicas", "versions", "status"];
    assert_eq!(names(&facts, CheckResult::Passed), passed);
    let mut facts = production();
    facts.bookies.push(Bookie::default());
    assert_eq!(
        names(&facts, CheckResult::NotChecked)[..4],
        ["zones", "nodes", "disks", "versions"]
    );
}

#[test]
fn a_slow_answer_is_no_clock_skew() {
    assert_eq!(
        [900, 1_000, 3_500, 4_200].map(|read| skew_ms(read, 1_000, 4_000)),
        [-100, 0, 0, 200]
    );
}

#[test]
fn the_checklist_has_a_row_for_each_check_and_no_other() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/operate/checklist.md");
    let page = std::fs::read_to_string(path).expect("the page");
    let rows: Vec<&str> =
        page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    let checks =
        [CheckResult::Passed, CheckResult::NotChecked].map(|result| names(&production(), result));
    assert_eq!(rows, checks.concat());
}

#[test]
fn only_an_incident_is_a_problem() {
    let found = |fault: Fault| -> Vec<String> {
        let mut facts = production();
        fault(&mut facts);
        problems::find(&facts, Vec::new()).into_iter().map(|problem| problem.name).collect()
    };
    assert!(found(|f| (f.policies, f.bookies[0].disk_free_bytes) = (None, 190)).is_empty());
    let full: Fault = |f| (f.bookies[0].writable, f.bookies[0].disk_free_bytes) = (false, 90);
    assert_eq!(found(full), ["full-disk"]);
    assert_eq!(found(|f| f.bookies[0].writable = false), ["read-only-bookie"]);
    let stalled: Fault = |f| (f.bookies[0].writable, f.bookies[0].disk_stalled) = (false, true);
    assert_eq!(found(stalled), ["stalled-disk"]);
    assert_eq!(found(|f| f.bookies[0].disk_slow = true), ["slow-disk"]);
    assert_eq!(found(|f| f.bookies[0].registered = false), ["bookie-down"]);
    assert_eq!(found(|f| f.setups.truncate(1)), ["broker-unreachable"]);
    assert_eq!(found(|f| f.setups[0].certificate_expires_at_ms = Some(1)), ["certificate-expired"]);
    let unavailable: Fault = |f| {
        f.bookies[0].registered = false;
        f.cluster.get_or_insert_default().segments_unavailable = 1;
    };
    assert_eq!(found(unavailable), ["segments-unavailable", "bookie-down"]);
    let lacking: Fault = |f| f.cluster.get_or_insert_default().ledgers_under_replicated = 1;
    assert_eq!(found(lacking), ["under-replicated"]);
    let crowded: Fault = |f| {
        let cluster = f.cluster.get_or_insert_default();
        (cluster.metadata_bytes, cluster.metadata_quota_bytes) = (90, 100);
    };
    assert_eq!(found(crowded), ["etcd-full"]);
}
