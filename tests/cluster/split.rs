//! Splits of hash ranges under keyed load, through kills and a restore.

use std::process::{Child, Stdio};

use geminga_client::{Client, Position, topic_name};
use serde_json::Value;

use crate::harness::{Cluster, ClusterSpec, Load, client, eventually, eventually_ok, geminga};

const TOPIC: &str = "orders";

async fn segments(client: &Client) -> Option<usize> {
    let topic = client.admin().topic(&topic_name(TOPIC).expect("a name")).await.ok()?;
    Some(topic.layout?.segments.len())
}

/// Repeats the command until the topic has so many segments.
async fn grow(cluster: &Cluster, count: usize) {
    let count = count.to_string();
    eventually_ok(async || {
        let output = cluster.cli_output(&["topic", "update", TOPIC, "--segments", &count]).await;
        let error = || String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or_else(error)
    })
    .await;
}

/// Starts the same command, and does not wait for it.
fn start_growing(cluster: &Cluster, count: usize) -> Child {
    let mut command = geminga();
    command.args(["topic", "update", TOPIC, "--segments", &count.to_string()]);
    command.args(["--server", &cluster.servers()]).stdout(Stdio::null());
    command.spawn().expect("it starts")
}

async fn has_messages(client: &Client, segment: u32) -> bool {
    client.peek(TOPIC, segment, Position::Earliest, 1).await.is_ok_and(|peek| peek.next_offset > 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_under_keyed_load_goes_from_one_segment_to_eight_through_kills() {
    let mut cluster = Cluster::start(ClusterSpec::default()).await;
    let load = Load::start(&cluster, TOPIC, 1).await;
    let client = client(&cluster).await;
    for count in [2, 4, 8] {
        let owner = cluster.owner(TOPIC).await;
        let mut growing = start_growing(&cluster, count);
        // The kill comes while producers route their messages again, barriers are closed, and further splits may run.
        eventually("the first split is done", async || {
            segments(&client).await.filter(|now| *now > count / 2)
        })
        .await;
        cluster.kill(&owner);
        growing.kill().expect("it is ours");
        growing.wait().expect("it ends");
        grow(&cluster, count).await;
        load.goes_on("the topic was split, and a parent's owner was killed").await;
        cluster.start_member(&owner);
        cluster.ready(&owner).await;
    }
    assert_eq!(segments(&client).await, Some(8));
    eventually("the newest segments get messages", async || {
        for segment in 4..8 {
            if has_messages(&client, segment).await {
                return Some(());
            }
        }
        None
    })
    .await;
    assert_eq!(load.failed(), 0, "no producer sees an error");
    load.finish(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_from_a_backup_older_than_a_split_keeps_all_messages() {
    let backups = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}", backups.path().display());
    let settings = vec![("backup-url", url.clone())];
    let mut cluster = Cluster::start(ClusterSpec { settings, ..ClusterSpec::default() }).await;
    let load = Load::start(&cluster, TOPIC, 1).await;
    cluster.on_store(&url, &["backup", "now"]).await.expect("written");
    let older = eventually("a backup knows the topic", async || {
        let newest = cluster.on_store(&url, &["backup", "verify"]).await.ok()?;
        (newest["topics"] == 1 && newest["subscriptions"] == 1).then_some(newest)
    })
    .await;
    // Three segments have unequal ranges, which the restore cannot guess.
    grow(&cluster, 3).await;
    let client = client(&cluster).await;
    eventually("both children have messages", async || {
        (has_messages(&client, 1).await && has_messages(&client, 2).await).then_some(())
    })
    .await;
    let name = topic_name(TOPIC).expect("a name");
    let layout = client.admin().topic(&name).await.expect("it exists").layout;
    cluster.etcd.wipe().await;
    for member in cluster.bookies().into_iter().chain(cluster.brokers()) {
        cluster.process(&member).wrote("geminga restore latest").await;
    }
    let [id, backup] = ["cluster", "backup"].map(|field| older[field].as_str().expect("text"));
    let named = format!("{id}/{backup}");
    let report = cluster.on_store(&url, &["restore", &named]).await.expect("restored");
    assert_eq!(report["messages_lost"], 0, "{report}");
    assert_eq!(report["problems"], Value::Array(Vec::new()), "{report}");
    load.goes_on("the cluster is restored").await;
    let restored =
        eventually("a broker answers", async || client.admin().topic(&name).await.ok()).await;
    assert_eq!(restored.layout, layout);
    load.finish(&cluster).await;
}
