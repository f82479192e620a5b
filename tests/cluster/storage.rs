//! Disks that fill up, and cold data in object storage.

use std::{fs, io::ErrorKind, path::PathBuf, process::Command, time::Duration};

use tokio::time::sleep;

use crate::{
    faults::incarnation,
    harness::{BookieSpec, Cluster, ClusterSpec, Load, S3, TIMEOUT, eventually, within},
};

/// A small file system of its own, unmounted when dropped. Needs root, as CI is.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(directory: PathBuf, mebibytes: u32) -> Self {
        fs::create_dir_all(&directory).expect("a directory");
        let size = format!("size={mebibytes}m");
        let status = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(&directory)
            .status()
            .expect("mount runs");
        assert!(status.success(), "a small file system is mounted (this test needs root)");
        Self(directory)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_at_one_bookie_stops_nothing_and_space_comes_back() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let small = SmallDisk::mount(directory.path().join("small"), 400);
    let spec = ClusterSpec {
        bookies: vec![
            BookieSpec::default(),
            BookieSpec::default(),
            BookieSpec { data: Some(small.0.clone()), ..BookieSpec::default() },
            BookieSpec::default(),
        ],
        ..ClusterSpec::default()
    };
    let cluster = Cluster::start(spec).await;
    let load = Load::start(&cluster, "orders", 2).await;
    let free = rustix::fs::statvfs(&small.0).expect("it is mounted");
    let filler = small.0.join("filler");
    let bytes = (free.f_bavail * free.f_frsize).saturating_sub(1 << 20);
    // The bookie writes meanwhile, so the disk can be full before the filler is complete.
    if let Err(error) = fs::write(&filler, vec![1; usize::try_from(bytes).expect("a small disk")]) {
        assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
    }
    eventually("the bookie says that it takes nothing", async || {
        let bookies = cluster.cli(&["bookie", "ls"]).await;
        (bookies[2]["state"] == "read-only").then_some(())
    })
    .await;
    load.goes_on("one disk is full").await;
    fs::remove_file(&filler).expect("space comes back");
    eventually("the bookie takes entries again", async || {
        let bookies = cluster.cli(&["bookie", "ls"]).await;
        (bookies[2]["state"] == "writable").then_some(())
    })
    .await;
    load.goes_on("the disk has free space again").await;
    load.finish(&cluster).await;
    drop(cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn bookies_with_two_disks_use_both_and_wait_for_one_that_is_not_mounted() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let bookie = |name: &str| BookieSpec {
        settings: vec![
            ("bookie-extra-data-dirs", directory.path().join(name).display().to_string()),
            ("bookie-syncs-per-second-max", "500".to_owned()),
        ],
        ..BookieSpec::default()
    };
    let bookies = Vec::from(["0", "1", "2"].map(bookie));
    let mut cluster =
        Cluster::start(ClusterSpec { bookies, brokers: 1, ..ClusterSpec::default() }).await;
    let load = Load::start(&cluster, "orders", 8).await;
    eventually("both disks store entries", async || {
        let page = cluster.metrics("bookie-0").await?;
        let adds = page.lines().filter(|line| line.starts_with("geminga_bookie_adds_total{disk="));
        (adds.filter(|line| !line.ends_with(" 0")).count() == 2).then_some(())
    })
    .await;
    cluster.kill("bookie-0");
    let (second, unmounted) = (directory.path().join("0"), directory.path().join("unmounted"));
    fs::rename(&second, &unmounted).expect("it is moved");
    cluster.start_member("bookie-0");
    eventually("the bookie says which disk it waits for", async || {
        cluster.process("bookie-0").log().contains("disk 1 cannot be used").then_some(())
    })
    .await;
    // This replaces the empty directory that the start has created.
    fs::rename(&unmounted, &second).expect("it is moved back");
    cluster.ready("bookie-0").await;
    load.goes_on("the disk is back").await;
    load.finish(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bookie_that_loses_one_of_two_disks_goes_on_and_gets_its_copies_back() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let second = directory.path().join("second");
    let settings = vec![
        ("bookie-extra-data-dirs", second.display().to_string()),
        ("bookie-disk-lost-after-ms", "2000".to_owned()),
    ];
    let mut bookies = vec![BookieSpec::default(); 3];
    bookies[0].settings = settings;
    let settings = vec![("bookie-scan-ms", "2000".to_owned())];
    let spec = ClusterSpec { bookies, settings, brokers: 1, ..ClusterSpec::default() };
    let mut cluster = Cluster::start(spec).await;
    let load = Load::start(&cluster, "orders", 8).await;
    load.goes_on("both disks store entries").await;
    let before = incarnation(&cluster, "bookie-0").await;
    // The bookie notices when it next creates a file, at the latest for its checkpoint.
    fs::rename(&second, directory.path().join("detached")).expect("it is moved");
    let has = async |line: &str| {
        let page = cluster.metrics("bookie-0").await.unwrap_or_default();
        page.contains(line).then_some(()).ok_or_else(|| line.to_owned())
    };
    let pause = Duration::from_millis(200);
    within(2 * TIMEOUT, pause, async || has("geminga_bookie_disk_lost{disk=\"1\"} 1").await).await;
    cluster.ready("bookie-0").await;
    assert_eq!(incarnation(&cluster, "bookie-0").await, before);
    load.goes_on("one disk is lost").await;
    within(2 * TIMEOUT, pause, async || {
        let mut repaired = false;
        for bookie in ["bookie-0", "bookie-1", "bookie-2"] {
            let page = cluster.metrics(bookie).await.unwrap_or_default();
            repaired |= !page.contains("geminga_bookie_repair_bytes_total 0");
        }
        let listed = cluster.cli(&["ledger", "ls", "--under-replicated"]).await;
        let is_whole = repaired && listed.as_array().is_some_and(Vec::is_empty);
        is_whole.then_some(()).ok_or_else(|| format!("every copy is back: {listed}"))
    })
    .await;
    cluster.kill("bookie-1");
    load.goes_on("the refilled bookie is needed for every ack").await;
    load.finish(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_read_from_the_start_while_it_is_offloaded_and_its_ledgers_deleted() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let s3 = S3::start(directory.path()).await;
    let cluster = Cluster::start(tiered(&s3)).await;
    let load = Load::start(&cluster, "orders", 2).await;
    set_policy(&cluster, "2000").await;
    eventually("ledgers lie in object storage alone", async || {
        let tier = cluster.cli(&["tier", "status", "orders"]).await;
        let segments = tier.as_array()?;
        let gone = |s: &serde_json::Value| s["object_only"].as_u64().is_some_and(|n| n > 0);
        (!segments.is_empty() && segments.iter().all(gone)).then_some(())
    })
    .await;
    load.goes_on("ledgers were deleted on bookies").await;
    let verified = cluster.cli(&["tier", "verify", "orders"]).await;
    assert_eq!(verified["problems"].as_array().map(Vec::len), Some(0), "{verified}");
    load.finish(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_store_that_fails_for_a_minute_stops_no_traffic_and_is_caught_up_with() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut s3 = S3::start(directory.path()).await;
    let cluster = Cluster::start(tiered(&s3)).await;
    set_policy(&cluster, "3600000").await;
    let load = Load::start(&cluster, "orders", 1).await;
    s3.process.kill();
    for _ in 0..6 {
        sleep(Duration::from_secs(10)).await;
        load.goes_on("the object store is away").await;
    }
    s3.restart().await;
    load.goes_on("the object store is back").await; // the next upload is tried within half a minute
    eventually("ledgers are uploaded", async || {
        let tier = cluster.cli(&["tier", "status", "orders"]).await;
        tier[0]["both"].as_u64().is_some_and(|both| both > 0).then_some(())
    })
    .await;
    load.finish(&cluster).await;
}

/// Sets policies that offload messages soon, and keep settled ones, so that a new subscription can read all of them.
async fn set_policy(cluster: &Cluster, delete_lag_ms: &str) {
    let keep = ["--retention-ms", "86400000", "--retention-bytes", "1000000000000"];
    let offload = ["--offload-after-ms", "1000", "--delete-lag-ms", delete_lag_ms];
    cluster.cli(&[&["policy", "set"], &offload[..], &keep[..]].concat()).await;
}

/// A cluster with small ledgers, so that there is soon one to offload.
fn tiered(s3: &S3) -> ClusterSpec {
    ClusterSpec {
        settings: vec![
            ("tier-url", "s3://geminga/cold".to_owned()),
            ("ledger-roll-ms", "3000".to_owned()),
        ],
        environment: s3.environment(),
        ..ClusterSpec::default()
    }
}
