//! The measurements that need real processes: `cargo measure NAME`. It prints them, and asserts
//! nothing about speed, except that the retries of `overload` are on time. `backlog` and `kafka_allocations` assert their counts.

#![allow(clippy::print_stdout, reason = "the printed measurements are its result")]
#![allow(
    clippy::disallowed_methods,
    reason = "real tasks on a real runtime, outside the processes under test"
)]

mod access;
mod backlog;
mod backups;
mod counts;
mod kafka_allocations;
mod least_squares;
mod overload;
mod pauses;
mod probe;
mod proportion;
mod rounds;
mod sizing;
mod standby;
mod subscriptions;
mod throttled_disk;
mod tiering;

use std::time::Duration;

use geminga_harness as harness;
use tokio::time::{Instant, sleep};

use harness::{BookieSpec, Cluster, ClusterSpec, Load, eventually};

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |text| text.parse().expect("a number"))
}

fn show(what: &str, samples: Vec<Duration>) {
    println!("{what}: {} samples, {}", samples.len(), percentiles(samples));
}

fn percentiles(mut samples: Vec<Duration>) -> String {
    samples.sort();
    let at = |share: f64| samples[((samples.len() - 1) as f64 * share).round() as usize];
    let ms = |time: Duration| time.as_secs_f64() * 1_000.0;
    format!("p50 {:.0} ms, p99 {:.0} ms, max {:.0} ms", ms(at(0.5)), ms(at(0.99)), ms(at(1.0)))
}

/// CPU seconds of all server processes for a million 1 KiB messages, published as fast as they are taken.
#[tokio::test(flavor = "multi_thread")]
async fn cpu_per_million() {
    let count = number("COUNT", 1_000_000);
    let cluster = Cluster::start(ClusterSpec { brokers: 1, ..ClusterSpec::default() }).await;
    let members = ["broker-0", "bookie-0", "bookie-1", "bookie-2"];
    cluster.cli(&["namespace", "create", "bench", "--auto-create-topics", "true"]).await;
    let cpu = async || {
        let mut of = Vec::new();
        for member in members {
            of.push(cluster.metric(member, "process_cpu_seconds_total").await.expect("served"));
        }
        of
    };
    for _ in 0..3 {
        let before = cpu().await;
        let count_text = count.to_string();
        let args = ["bench", "produce", "--count", &count_text, "--segments", "4", "--metrics", ""];
        let report = cluster.cli(&args).await;
        let after = cpu().await;
        let used: Vec<f64> =
            before.iter().zip(&after).map(|(b, a)| (a - b) * 1e6 / count as f64).collect();
        println!(
            "cluster: {} msg/s; CPU-s per million: broker {:.2}, bookies {:.2} {:.2} {:.2}, all {:.2}",
            report["messages_per_second"],
            used[0],
            used[1],
            used[2],
            used[3],
            used.iter().sum::<f64>()
        );
    }
}

/// Bytes a second that auto-recovery copies after a bookie was lost.
#[tokio::test(flavor = "multi_thread")]
async fn re_replication() {
    let spec = ClusterSpec {
        bookies: vec![BookieSpec::default(); 4],
        brokers: 1,
        settings: vec![
            ("bookie-lost-after-ms", "2000".into()),
            ("bookie-scan-ms", "2000".into()),
            ("bookie-copy-bytes-per-second", "10000000000".into()),
        ],
        ..ClusterSpec::default()
    };
    let mut cluster = Cluster::start(spec).await;
    let count = number("COUNT", 1_000_000).to_string();
    cluster
        .cli(&["bench", "produce", "--count", &count, "--segments", "4", "--metrics=", "--keep"])
        .await;
    cluster.kill("bookie-1");
    eventually("the loss is seen", async || {
        let status = cluster.cli(&["cluster", "status"]).await;
        (status["ledgers_under_replicated"].as_u64()? > 0).then_some(())
    })
    .await;
    let begun = Instant::now();
    let copied = async |cluster: &Cluster| {
        let mut bytes = 0.0;
        for bookie in ["bookie-0", "bookie-2", "bookie-3"] {
            let name = "geminga_bookie_repair_bytes_total";
            bytes += cluster.metric(bookie, name).await.expect("served");
        }
        bytes
    };
    // Only the time between the first and the last copy that is seen counts: the rest is waiting for the next scan.
    let (mut first, mut last) = (None, (begun, 0.0));
    let mut looks = 0_u32;
    loop {
        let bytes = copied(&cluster).await;
        let now = Instant::now();
        if bytes > last.1 {
            first.get_or_insert((now, bytes));
            last = (now, bytes);
        }
        looks += 1;
        if looks.is_multiple_of(10) {
            let status = cluster.cli(&["cluster", "status"]).await;
            if status["ledgers_under_replicated"] == 0 {
                break;
            }
        }
        assert!(begun.elapsed() < Duration::from_secs(300), "not all is copied");
        sleep(Duration::from_millis(50)).await;
    }
    let first = first.expect("something was copied");
    println!(
        "re-replication: {:.0} MB, all listed ledgers done in {:.1} s; {:.1} MB/s between the first and the last copy",
        last.1 / 1e6,
        begun.elapsed().as_secs_f64(),
        (last.1 - first.1) / 1e6 / (last.0 - first.0).as_secs_f64()
    );
}

/// Keys, bytes and transactions in etcd: an idle topic, a takeover, a roll, an ack.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_budget() {
    let spec = ClusterSpec {
        settings: vec![("ledger-roll-bytes", "262144".into())],
        ..ClusterSpec::default()
    };
    let mut cluster = Cluster::start(spec).await;
    let revision = async |cluster: &Cluster| {
        cluster.cli(&["cluster", "status"]).await["revision"].as_i64().expect("a number")
    };
    let quiet = async |cluster: &Cluster| {
        let before = revision(cluster).await;
        sleep(Duration::from_secs(20)).await;
        (revision(cluster).await - before) as f64 / 20.0
    };
    let (keys, bytes) = cluster.etcd.size().await;
    for topic in 0..100 {
        cluster.cli(&["topic", "create", &format!("idle-{topic}")]).await;
    }
    let (more_keys, more_bytes) = cluster.etcd.size().await;
    println!(
        "idle topic: {:.1} keys, {:.0} bytes of keys and values",
        (more_keys - keys) as f64 / 100.0,
        (more_bytes - bytes) as f64 / 100.0
    );
    println!("transactions a second with 100 idle topics: {:.2}", quiet(&cluster).await);
    let load = Load::start(&cluster, "busy", 1).await;
    let (before, acknowledged) = (revision(&cluster).await, load.acknowledged());
    let ledgers = async |cluster: &Cluster| {
        let ledgers = cluster.cli(&["ledger", "ls", "--topic", "busy"]).await;
        ledgers.as_array().map_or(0, Vec::len)
    };
    let ledgers_before = ledgers(&cluster).await;
    sleep(Duration::from_secs(20)).await;
    let rolls = ledgers(&cluster).await - ledgers_before;
    let changes = revision(&cluster).await - before;
    println!(
        "{} messages published and acknowledged, {rolls} rolls, {changes} transactions: {:.2} a roll if acks cost none",
        load.acknowledged() - acknowledged,
        changes as f64 / rolls.max(1) as f64
    );
    let owner = cluster.owner("busy").await;
    let before = revision(&cluster).await;
    cluster.kill(&owner);
    load.goes_on("a takeover").await;
    println!(
        "takeover of one segment, claims and first ledgers included: {} transactions",
        revision(&cluster).await - before
    );
    load.finish(&cluster).await;
}
