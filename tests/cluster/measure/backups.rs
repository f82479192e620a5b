//! Measures the cost of a backup of the metadata store, and the duration of a restore.

use std::time::Duration;

use futures::StreamExt;
use geminga_client::{Client, Message, topic_name};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::{
    harness::{self, Cluster, ClusterSpec},
    number, show,
};

async fn timed(cluster: &Cluster, url: &str, args: &[&str]) -> (Duration, Value) {
    let begun = Instant::now();
    let answer = cluster.on_store(url, args).await.expect("it succeeds");
    (begun.elapsed(), answer)
}

/// A message each few milliseconds, and how long its receipt took.
async fn receipts(client: &Client, count: u64) -> Vec<Duration> {
    let producer = client.producer("steady").build().await.expect("opened");
    let mut took = Vec::new();
    for n in 0..count {
        let begun = Instant::now();
        producer.send(Message::new(n.to_string())).await.expect("taken").await.expect("stored");
        took.push(begun.elapsed());
        sleep(Duration::from_millis(5)).await;
    }
    took
}

#[tokio::test(flavor = "multi_thread")]
async fn restore() {
    let topics = number("TOPICS", 10_000);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}", directory.path().display());
    let settings = vec![("backup-url", url.clone()), ("backup-interval-ms", "12h".into())];
    let mut cluster = Cluster::start(ClusterSpec { settings, ..ClusterSpec::default() }).await;
    let client = harness::client(&cluster).await;
    let create = async |name: String| {
        client.admin().create_topic(&topic_name(&name).expect("a name"), 1).await.expect("created");
        let producer = client.producer(&name).build().await.expect("opened");
        producer.send(Message::new("one")).await.expect("taken").await.expect("stored");
    };
    let names = (0..topics).map(|n| format!("topic-{n}")).chain(["steady".to_owned()]);
    futures::stream::iter(names).for_each_concurrent(32, create).await;

    let (took, written) = timed(&cluster, &url, &["backup", "now"]).await;
    println!("a backup of {} keys: {took:.1?}", written["keys"]);
    show("receipts without backups", receipts(&client, 1_000).await);
    let backups = async {
        let file = directory.path().join("again.backup").display().to_string();
        loop {
            timed(&cluster, &url, &["backup", "now", &file]).await;
        }
    };
    tokio::select! {
        () = backups => {}
        took = receipts(&client, 1_000) => show("receipts while one backup follows the other", took),
    }

    cluster.etcd.wipe().await;
    let (took, report) = timed(&cluster, &url, &["restore", "latest"]).await;
    println!("restored after {took:.1?}: {report}");
    let begun = Instant::now();
    for id in cluster.brokers() {
        cluster.ready(&id).await;
    }
    let client = harness::client(&cluster).await;
    let publish = async |n: u64| {
        let producer = client.producer(format!("topic-{n}")).build().await.expect("opened");
        producer.send(Message::new("two")).await.expect("taken").await.expect("stored");
    };
    futures::stream::iter(0..topics).for_each_concurrent(32, publish).await;
    println!("every topic has taken another message {:.1?} later", begun.elapsed());
}
