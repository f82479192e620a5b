//! Measures publishers' latency while a backlog of interleaved topics is sorted and drained, with each bookie's disk throttled by a
//! cgroup. `TOPICS`, `COUNT` (for each topic), `SIZE`, `IOPS` and `BYTES_PER_SECOND` change the sizes.

use std::time::Duration;

use futures::{StreamExt, future::join_all};
use geminga_client::{Client, Message, Producer, Start, topic_name};
use tokio::time::{Instant, interval, sleep};

use crate::{
    harness::{self, Cgroup, Cluster, ClusterSpec},
    number,
    tiering::restart_broker,
};

#[tokio::test(flavor = "multi_thread")]
async fn publishers_beside_a_backlog() {
    let (topics, count, size) =
        (number("TOPICS", 100), number("COUNT", 200), number("SIZE", 16_384));
    let (iops, bps) = (number("IOPS", 3_000), number("BYTES_PER_SECOND", 125_000_000));
    let mut cgroups: Vec<Cgroup> = Vec::new(); // dropped after the processes
    let mut cluster =
        Cluster::start_direct(ClusterSpec { brokers: 1, ..ClusterSpec::default() }).await;
    for bookie in cluster.bookies() {
        let data = cluster.data(&bookie).to_owned();
        let Some(cgroup) = Cgroup::limit_disk(cluster.process(&bookie), &data, iops, bps) else {
            println!("not measured: set CGROUP to a writable cgroup with the io controller");
            return;
        };
        cgroups.push(cgroup);
    }
    let client = harness::client(&cluster).await;
    let live = create(&client, "live").await;
    publish_during("nothing else", &live, sleep(Duration::from_secs(10))).await;

    let names: Vec<String> = (0..topics).map(|topic| format!("backlog-{topic}")).collect();
    let mut producers: Vec<Producer> = Vec::new();
    for name in &names {
        producers.push(create(&client, name).await);
    }
    for _ in 0..count {
        join_all(producers.iter().map(|producer| publish(producer, size))).await;
    }
    drop(producers);
    publish_during("the 30 s after the backlog", &live, sleep(Duration::from_secs(30))).await;
    let unsorted = cluster.metric("bookie-0", "geminga_bookie_unsorted_bytes").await;
    println!("bytes left to sort on one bookie: {unsorted:?}");

    restart_broker(&mut cluster).await; // nothing in its cache
    let mut consumers = Vec::new();
    for name in &names {
        publish(&client.producer(name.as_str()).build().await.expect("opened"), 1).await; // loads the topic
        consumers.push(drain(&client, name, count));
    }
    let begun = Instant::now();
    publish_during(
        "the drain",
        &live,
        futures::stream::iter(consumers).buffer_unordered(8).count(),
    )
    .await;
    let megabytes = (topics * count * size) as f64 / 1e6;
    println!("{megabytes:.0} MB drained at {:.0} MB/s", megabytes / begun.elapsed().as_secs_f64());
}

async fn create(client: &Client, topic: &str) -> Producer {
    client.admin().create_topic(&topic_name(topic).expect("a name"), 1).await.expect("created");
    client.producer(topic).build().await.expect("opened")
}

async fn publish(producer: &Producer, size: u64) -> Duration {
    let sent = Instant::now();
    let pending = producer.send(Message::new(vec![7u8; size as usize])).await.expect("taken");
    pending.await.expect("stored");
    sent.elapsed()
}

async fn drain(client: &Client, topic: &str, count: u64) {
    let consumer = client.consumer(topic, "drain").start(Start::Earliest).window(100_000, 64 << 20);
    let mut consumer = consumer.build().await.expect("opened");
    for n in 1..=count {
        let message = consumer.next().await.expect("goes on").expect("delivered");
        if n.is_multiple_of(100) {
            let _confirmed_later = message.accept_up_to();
        }
    }
}

/// Publishes 200 messages a second until `work` ends, without waiting for receipts in between, and prints their latency.
async fn publish_during(what: &str, producer: &Producer, work: impl Future) {
    publish(producer, 1).await; // connects
    let ticks = tokio_stream::wrappers::IntervalStream::new(interval(Duration::from_millis(5)));
    let sent = ticks.take_until(work).map(|_| publish(producer, 1_024));
    let mut latencies: Vec<Duration> = sent.buffer_unordered(10_000).collect().await;
    latencies.sort();
    let at = |percent: usize| latencies[(latencies.len() - 1) * percent / 100];
    println!("during {what}: p50 {:.1?}, p99 {:.1?}, max {:.1?}", at(50), at(99), at(100));
}
