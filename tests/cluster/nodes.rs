//! Bookies that share a machine.

use std::{collections::BTreeSet, time::Duration};

use crate::harness::{
    BookieSpec, Cluster, ClusterSpec, Load, TIMEOUT, eventually, http_get, within,
};

/// The nodes of `bookie-0` to `bookie-5`.
const NODES: [&str; 6] = ["x", "x", "y", "y", "z", "z"];

/// The ledgers that have a fragment on fewer than three nodes, and the number of under-replicated ones.
async fn misplaced(cluster: &Cluster) -> Result<(Vec<String>, usize), String> {
    let ledgers = cluster.cli(&["ledger", "ls"]).await;
    let (mut misplaced, mut short) = (Vec::new(), 0);
    for ledger in ledgers.as_array().into_iter().flatten().filter(|l| l["state"] != "Deleted") {
        let output = cluster.cli_output(&["ledger", "describe", &ledger["id"].to_string()]).await;
        let described: serde_json::Value =
            serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())?;
        let is_narrow = |fragment: &serde_json::Value| {
            let slots = fragment["slots"].to_string();
            let holders = (0..NODES.len()).filter(|at| slots.contains(&format!("bookie-{at}#")));
            holders.map(|at| NODES[at]).collect::<BTreeSet<_>>().len() < 3
        };
        if described["fragments"].as_array().into_iter().flatten().any(is_narrow) {
            misplaced.push(described.to_string());
        }
        short += usize::from(described["under_replicated"] == true);
    }
    Ok((misplaced, short))
}

async fn sum_of_bookies(cluster: &Cluster, metric: &str) -> f64 {
    let mut sum = 0.0;
    for bookie in cluster.bookies() {
        sum += eventually(metric, async || cluster.metric(&bookie, metric).await).await;
    }
    sum
}

#[tokio::test(flavor = "multi_thread")]
async fn once_nodes_are_named_all_ledgers_spread_over_them_and_the_loss_of_one_stops_nothing() {
    let mut cluster = Cluster::start(ClusterSpec {
        bookies: vec![BookieSpec::default(); NODES.len()],
        settings: vec![("bookie-scan-ms", "2000".into())],
        ..ClusterSpec::default()
    })
    .await;
    let old = Load::start(&cluster, "orders", 12).await;
    for (number, node) in NODES.iter().enumerate() {
        let id = format!("bookie-{number}");
        cluster.terminate(&id).await;
        cluster.start_member_with(&id, &[("bookie-node", node)]);
        cluster.ready(&id).await;
    }
    let new = Load::start(&cluster, "payments", 12).await;
    within(3 * TIMEOUT, Duration::from_secs(2), async || match misplaced(&cluster).await? {
        (ledgers, 0) if ledgers.is_empty() => Ok(()),
        (ledgers, short) => Err(format!("{short} under-replicated; misplaced: {ledgers:?}")),
    })
    .await;
    assert!(sum_of_bookies(&cluster, "geminga_bookie_repair_moved_total").await > 0.0);
    eventually("the auditor counts no misplaced ledger", async || {
        (sum_of_bookies(&cluster, "geminga_bookie_audit_misplaced").await < 1.0).then_some(())
    })
    .await;
    // The owner dies too, so its ledgers must be fenced, which needs two of their three bookies.
    let owner = cluster.owner("orders").await;
    for id in ["bookie-0", "bookie-1", owner.as_str()] {
        cluster.kill(id);
    }
    old.goes_on("node x is lost").await;
    new.goes_on("node x is lost").await;
    // Each reads all segments from their start.
    old.finish(&cluster).await;
    new.finish(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_etcd_a_bookie_is_unready_and_says_why_but_still_stores_entries() {
    let mut cluster = Cluster::start(ClusterSpec::default()).await;
    let load = Load::start(&cluster, "orders", 1).await;
    cluster.etcd.stop_all();
    for bookie in cluster.bookies() {
        eventually("the bookie says that it is not registered", async || {
            let answer = http_get(cluster.health(&bookie), "/readyz").await?;
            answer.starts_with("not ready: the bookie is not registered").then_some(())
        })
        .await;
    }
    load.goes_on("the bookies are unready").await;
    cluster.etcd.start_all().await;
    for bookie in cluster.bookies() {
        cluster.ready(&bookie).await;
    }
    load.finish(&cluster).await;
}
