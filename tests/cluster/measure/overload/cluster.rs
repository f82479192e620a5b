//! Large publishes and catch-up reads on a cluster whose bookies and brokers each have a memory cap, through kill -9 of all of them.

use std::collections::BTreeMap;

use futures::{
    FutureExt, StreamExt,
    future::{join_all, select_all},
};
use geminga_client::{Client, Record, Start};
use tokio::time::timeout;

use super::acknowledged::{Acknowledged, body};
use crate::{
    harness::{Cluster, ClusterSpec, MemoryCap, TIMEOUT},
    number,
};

const MESSAGE_BYTES: usize = 4_000_000;
/// For each topic, before the crash and again after it.
const MESSAGES: usize = 2;

#[tokio::test(flavor = "multi_thread")]
async fn bookies_and_brokers() {
    let (limit_bytes, topics) = (number("LIMIT_MIB", 256) << 20, number("TOPICS", 60) as usize);
    let settings = vec![("memory-limit-bytes", limit_bytes.to_string())];
    let mut caps; // so that a panic drops them last
    let mut cluster =
        Cluster::start_direct(ClusterSpec { settings, ..ClusterSpec::default() }).await;
    caps = cap_all(&mut cluster, limit_bytes);
    println!("{} MiB for each process, enforced by {}", limit_bytes >> 20, caps["bookie-0"]);
    for topic in 0..topics {
        cluster.cli(&["topic", "create", &format!("t{topic}")]).await;
    }
    let (servers, acknowledged) = (cluster.servers(), Acknowledged::default());
    let publishes = |round: usize| {
        let first = |topic: usize| (2 * topic + round) * MESSAGES;
        join_all((0..topics).map(|topic| publish(&servers, &acknowledged, topic, first(topic))))
    };
    phase("publishing", &caps, publishes(0)).await;

    caps.keys().for_each(|id| cluster.kill(id));
    caps.keys().for_each(|id| cluster.start_member(id));
    caps = cap_all(&mut cluster, limit_bytes);
    let recovering = async {
        for id in caps.keys() {
            cluster.ready(id).await;
        }
        publishes(1).await;
    };
    phase("kill -9, recovering and publishing", &caps, recovering).await;

    let count = acknowledged.missing();
    let reads = join_all((0..topics).map(|topic| read(&servers, &acknowledged, topic)));
    phase("reading back", &caps, reads).await;
    assert_eq!(acknowledged.missing(), 0, "acknowledged messages are missing");
    println!("all {count} acknowledged messages are there");
}

fn cap_all(cluster: &mut Cluster, limit_bytes: u64) -> BTreeMap<String, MemoryCap> {
    let ids = [cluster.bookies(), cluster.brokers()].concat();
    ids.iter().map(|id| (id.clone(), MemoryCap::on(cluster.process(id), limit_bytes))).collect()
}

/// Awaits `work`, and prints the peak of each process.
async fn phase(name: &str, caps: &BTreeMap<String, MemoryCap>, work: impl Future) {
    let ends = caps.iter().map(|(id, cap)| cap.process_ended().map(move |()| id).boxed_local());
    let ended = tokio::select! {
        biased;
        (id, ..) = select_all(ends) => Some(id),
        _ = Box::pin(work) => None,
    };
    let peaks = caps.iter().map(|(id, cap)| format!("{id} {}", cap.take_peak_bytes() >> 20));
    println!("{name}, most MiB of RssAnon: {}", peaks.collect::<Vec<_>>().join(", "));
    assert_eq!(ended, None, "it was killed by its cap, or has crashed");
}

async fn client(servers: &str) -> Client {
    let builder = Client::builder().server(servers).wait_for_server(TIMEOUT);
    builder.open_timeout(3 * TIMEOUT).build().await.expect("it answers")
}

async fn publish(servers: &str, acknowledged: &Acknowledged, topic: usize, first: usize) {
    let client = client(servers).await;
    let producer = client.producer(format!("t{topic}")).message_timeout(3 * TIMEOUT);
    let producer = producer.build().await.expect("opened");
    let records = (first..first + MESSAGES).map(|n| (n, Record::new(body(n, MESSAGE_BYTES))));
    acknowledged.publish(&producer, records).await.expect("all are stored");
}

async fn read(servers: &str, acknowledged: &Acknowledged, topic: usize) {
    let client = client(servers).await;
    let consumer = client.consumer(format!("t{topic}"), "s").start(Start::Earliest);
    let mut consumer = consumer.build().await.expect("opened");
    let mut unread = 2 * MESSAGES;
    while unread > 0 {
        let next = timeout(3 * TIMEOUT, consumer.next()).await.expect("a message arrives");
        let (message, before) =
            (next.expect("goes on").expect("delivered"), acknowledged.missing());
        acknowledged.found(&message.value);
        unread -= before - acknowledged.missing();
        drop(message.accept());
    }
}
