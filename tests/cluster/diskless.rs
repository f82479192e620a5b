//! Diskless topics on a real S3 server, through faults of every part (DL1 to DL7). `cargo diskless` runs these tests.

use std::{path::Path, time::Duration};

use geminga_client::Client;
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

use crate::harness::{
    BookieSpec, Cluster, ClusterSpec, Load, Proxy, S3, TIMEOUT, client,
    diskless::{FALLBACKS, all_are_collected, quick_cluster_settings, stages_payloads},
    eventually, eventually_ok,
};

const URL: &str = "s3://geminga/tier";
pub(crate) const TOPIC: &str = "orders";
/// Settled messages stay, so that the checker can read them again.
pub(crate) const POLICY: &[&str] =
    &["policy", "set", "public", "--diskless=on", "--retention-ms=1d"];
/// More than the load has in flight, so these were sent during the fault.
const RECEIPTS: u64 = 2_000;

/// An S3 server behind a path that can fail and hang.
pub(crate) struct Bucket {
    s3: S3,
    path: Proxy,
    directory: TempDir,
}

impl Bucket {
    pub(crate) async fn start() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut s3 = S3::start(directory.path()).await;
        let path = Proxy::start(format!("127.0.0.1:{}", s3.client_port)).await;
        let (_, port) = path.address().split_once(':').expect("a port");
        s3.client_port = port.parse().expect("a number");
        Self { s3, path, directory }
    }

    pub(crate) fn files(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn configure(&self, spec: &mut ClusterSpec) {
        spec.broker_settings.extend(quick_cluster_settings());
        spec.broker_settings.push(("tier-url", URL.to_owned()));
        spec.environment = self.s3.environment();
    }
}

/// A load whose every message is large enough to be staged.
pub(crate) async fn load_by(client: Client, segments: u32, interval_ms: u64) -> Load {
    Load::with_size(client, TOPIC, segments, Duration::from_millis(interval_ms), 500).await
}

/// A broker and a bookie in each of three zones, and a load from the first zone on segments of all brokers.
async fn start(bucket: &Bucket) -> (Cluster, Load) {
    let bookies = ["a", "b", "c"].map(|zone| BookieSpec { zone, ..BookieSpec::default() }).into();
    let mut spec = ClusterSpec { bookies, brokers: 3, has_zones: true, ..ClusterSpec::default() };
    bucket.configure(&mut spec);
    let cluster = Cluster::start(spec).await;
    cluster.cli(POLICY).await;
    let builder = Client::builder().server(cluster.servers()).zone("a").wait_for_server(TIMEOUT);
    let load = load_by(builder.build().await.expect("a broker answers"), 6, 4).await;
    stages_payloads(bucket.files(), "the load begins").await;
    (cluster, load)
}

async fn goes_on_diskless(bucket: &Bucket, load: &Load, when: &str) {
    load.goes_on(when).await;
    stages_payloads(bucket.files(), when).await;
}

async fn start_again(cluster: &mut Cluster, member: &str) {
    cluster.start_member(member);
    cluster.ready(member).await;
}

/// Judges the history. The second reading comes when no staging object is left, and no broker has a message in its memory.
async fn finish(bucket: &Bucket, mut cluster: Cluster, load: Load) {
    let reader = client(&cluster).await;
    let collect = async {
        all_are_collected(bucket.files()).await;
        for broker in cluster.brokers() {
            cluster.terminate(&broker).await;
            start_again(&mut cluster, &broker).await;
        }
    };
    assert!(Box::pin(load.finish_around(reader, collect)).await > 0);
    let verified = cluster.cli(&["tier", "verify", TOPIC]).await;
    assert_eq!(verified["problems"], json!([]), "{verified}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_receipt_holds_through_kills_and_a_frozen_broker_and_no_staging_object_is_left() {
    let bucket = Bucket::start().await;
    let (mut cluster, load) = Box::pin(start(&bucket)).await;
    // The first broker stages the load's payloads, and the second only owns segments.
    for member in ["broker-0", "bookie-1", "broker-1"] {
        cluster.kill(member);
        goes_on_diskless(&bucket, &load, &format!("{member} is dead")).await;
        start_again(&mut cluster, member).await;
        goes_on_diskless(&bucket, &load, &format!("{member} is back")).await;
    }
    // Its lease lasts several generations.
    cluster.process("broker-0").signal(Signal::STOP);
    eventually("the others have its segments", async || {
        let server = format!("--server=http://{}", cluster.address("broker-1"));
        let output = cluster.cli_output(&["topic", "where", TOPIC, &server]).await;
        let places: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).ok()?;
        let has_moved = |place: &serde_json::Value| {
            place["broker"] == "broker-1" || place["broker"] == "broker-2"
        };
        places.iter().all(has_moved).then_some(())
    })
    .await;
    goes_on_diskless(&bucket, &load, "a broker is frozen").await;
    cluster.process("broker-0").signal(Signal::CONT);
    cluster.ready("broker-0").await;
    goes_on_diskless(&bucket, &load, "the frozen broker wakes").await;
    Box::pin(finish(&bucket, cluster, load)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_fails_or_hangs_stops_no_publisher_and_no_staging_object_is_left() {
    let bucket = Bucket::start().await;
    let (cluster, load) = Box::pin(start(&bucket)).await;
    let causes: [fn(&Proxy); 2] = [Proxy::refuse, Proxy::cut];
    for (fault, cause) in ["fails", "hangs"].into_iter().zip(causes) {
        let fallbacks = cluster.sum_of_brokers(FALLBACKS).await;
        cause(&bucket.path);
        let before = load.acknowledged();
        eventually_ok(async || match load.acknowledged() - before {
            RECEIPTS.. => Ok(()),
            few => Err(format!("{few} receipts only while the store {fault}")),
        })
        .await;
        assert!(cluster.sum_of_brokers(FALLBACKS).await > fallbacks, "the store {fault}");
        bucket.path.mend();
        goes_on_diskless(&bucket, &load, &format!("the store no longer {fault}")).await;
    }
    assert_eq!(load.failed(), 0, "no producer sees an error");
    Box::pin(finish(&bucket, cluster, load)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_receipt_holds_through_a_restore_and_no_staging_object_is_left() {
    let bucket = Bucket::start().await;
    let (mut cluster, load) = Box::pin(start(&bucket)).await;
    eventually("a backup knows the topic", async || {
        let newest = cluster.on_store(URL, &["backup", "verify"]).await.ok()?;
        (newest["topics"] == 1 && newest["subscriptions"] == 1).then_some(())
    })
    .await;
    // Ledgers roll all the time, so some of them and their pins are newer than any backup.
    cluster.kill("broker-1");
    goes_on_diskless(&bucket, &load, "other brokers have taken over").await;
    start_again(&mut cluster, "broker-1").await;
    cluster.etcd.wipe().await;
    let members = [cluster.bookies(), cluster.brokers()].concat();
    for member in &members {
        cluster.process(member).wrote("geminga restore latest").await;
    }
    let tier = format!("--tier-url={URL}");
    let report = cluster.on_store(URL, &["restore", "latest", &tier]).await.expect("restored");
    assert_eq!(
        (&report["messages_lost"], &report["problems"]),
        (&json!(0), &json!([])),
        "{report}"
    );
    goes_on_diskless(&bucket, &load, "the cluster is restored").await;
    cluster.on_store(URL, &["restore", "confirm"]).await.expect("confirmed");
    goes_on_diskless(&bucket, &load, "the restore is confirmed").await;
    Box::pin(finish(&bucket, cluster, load)).await;
}
