//! The allocations of a broker, and those of its bookies, for each entry of a backlog that is read or uploaded. It asserts their limits.

#[path = "../../cli/small_batches.rs"]
mod small_batches;

use self::small_batches::{BATCHES, connect, drain, fill};
use crate::{
    harness::{Addressing, Cluster, ClusterSpec},
    tiering::restart_broker,
};

/// Those of the brokers, and those of the bookies.
async fn allocations(cluster: &Cluster) -> [f64; 2] {
    let mut sums = [0.0_f64; 2];
    for (role, ids) in [cluster.brokers(), cluster.bookies()].into_iter().enumerate() {
        for id in ids {
            let count = cluster.metric(&id, "geminga_process_allocations_total").await;
            sums[role] += count.expect("it is counted");
        }
    }
    sums
}

/// Without the allocations of a scrape.
async fn for_each_entry(cluster: &Cluster, work: impl Future) -> [f64; 2] {
    let (first, before) = (allocations(cluster).await, allocations(cluster).await);
    work.await;
    let after = allocations(cluster).await;
    let of_role = |role: usize| (after[role] - before[role]) - (before[role] - first[role]);
    [of_role(0) / BATCHES as f64, of_role(1) / BATCHES as f64]
}

#[tokio::test(flavor = "multi_thread")]
async fn allocations_per_entry() {
    let objects = tempfile::tempdir().expect("a temporary directory");
    let spec = ClusterSpec {
        brokers: 1,
        kafka: Some(Addressing::Owners),
        settings: vec![("tier-url", format!("file://{}", objects.path().display()))],
        ..ClusterSpec::default()
    };
    let mut cluster = Cluster::start_direct(spec).await;
    let keep = ["--retention-ms", "86400000", "--retention-bytes", "1000000000000"];
    cluster.cli(&[&["policy", "set"], &keep[..]].concat()).await;
    cluster.cli(&["topic", "create", "t", "--segments", "1"]).await;
    let address = cluster.listeners.seeds("kafka").remove(0);
    fill(&mut connect(&address));
    restart_broker(&mut cluster).await; // nothing in its caches
    cluster.cli(&["topic", "peek", "t"]).await; // loads the segment

    let mut stream = connect(&address);
    let read = for_each_entry(&cluster, async { drain(&mut stream) }).await;
    let upload = for_each_entry(&cluster, cluster.cli(&["tier", "offload", "t", "--roll"])).await;
    println!(
        "allocations per entry in the broker and the bookies: {read:.2?} for a read, {upload:.2?} for an upload"
    );
    assert!(read.iter().all(|each| *each <= 0.2), "{read:.2?}");
    // A decoded header takes at least one.
    assert!(upload.iter().all(|each| *each < 1.0), "{upload:.2?}");
}
