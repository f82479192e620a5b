//! Measures publishers' latency while a backlog of interleaved topics is sorted and drained, with each bookie's disk throttled by a
//! cgroup. `TOPICS`, `COUNT` (for each topic), `SIZE`, `ROUNDS`, `IOPS` and `BYTES_PER_SECOND` change the sizes.

use std::time::Duration;

use futures::{StreamExt, future::join_all, stream};
use geminga_client::{Client, Message, Producer, Start, topic_name};
use geminga_proto::names::SubscriptionName;
use geminga_runtime::random::Random;
use tokio::{
    runtime::Builder,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    harness::{self, Cgroup, Cluster, ClusterSpec},
    number,
    tiering::restart_broker,
};

#[tokio::test(flavor = "multi_thread")]
async fn publishers_beside_a_backlog() {
    let (topics, count, size) =
        (number("TOPICS", 100), number("COUNT", 600), number("SIZE", 16_384));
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
    // On a connection of its own, or its receipts would queue behind the backlog's deliveries.
    let live = create(&harness::client(&cluster).await, "live").await;
    publish_during("the warm-up", &live, sleep(Duration::from_secs(5))).await;
    publish_during("nothing else", &live, sleep(Duration::from_secs(10))).await;

    let names: Vec<String> = (0..topics).map(|topic| format!("backlog-{topic}")).collect();
    let mut producers: Vec<Producer> = Vec::new();
    let subscriptions =
        Vec::from_iter((0..number("ROUNDS", 5)).map(|round| format!("drain-{round}")));
    for name in &names {
        producers.push(create(&client, name).await);
        let (admin, topic) = (client.admin(), topic_name(name).expect("a name"));
        for subscription in &subscriptions {
            let subscription = SubscriptionName::parse(subscription).expect("a name");
            Box::pin(admin.create_subscription(&topic, &subscription, Start::Earliest))
                .await
                .expect("created");
        }
    }
    for _ in 0..count {
        join_all(producers.iter().map(|producer| publish(producer, size))).await;
    }
    drop(producers);
    publish_during("the 30 s after the backlog", &live, sleep(Duration::from_secs(30))).await;
    let unsorted = cluster.metric("bookie-0", "geminga_bookie_unsorted_bytes").await;
    println!("bytes left to sort on one bookie: {unsorted:?}");

    let (mut alone, mut beside) = (Vec::new(), Vec::new());
    for subscription in subscriptions {
        restart_broker(&mut cluster).await; // nothing in its cache
        for name in &names {
            publish(&client.producer(name.as_str()).build().await.expect("opened"), 1).await; // loads the topic
        }
        // About as long as the drain, so that periodic work counts on both sides.
        let before = sleep(Duration::from_secs(15));
        alone.extend(publish_during("the 15 s before the drain", &live, before).await);
        let begun = Instant::now();
        // The consumers stand for another application, so they share no thread with the publisher.
        let other =
            Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("built");
        let (servers, names) = (cluster.servers(), names.clone());
        let drained = other.spawn(async move {
            let client = Client::builder().server(&servers).build().await.expect("connected");
            let each = |name| drain(client.clone(), name, subscription.clone(), count);
            stream::iter(names).for_each_concurrent(8, each).await;
        });
        beside.extend(
            publish_during("the drain", &live, async { drained.await.expect("drained") }).await,
        );
        other.shutdown_background();
        let megabytes = (topics * count * size) as f64 / 1e6;
        println!(
            "{megabytes:.0} MB drained at {:.0} MB/s",
            megabytes / begun.elapsed().as_secs_f64()
        );
    }
    report("all times before a drain", &mut alone);
    report("all drains", &mut beside);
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

async fn drain(client: Client, topic: String, subscription: String, count: u64) {
    let consumer = client.consumer(topic.as_str(), subscription.as_str());
    let mut consumer = consumer.window(100_000, 64 << 20).build().await.expect("opened");
    for n in 1..=count {
        let message = consumer.next().await.expect("goes on").expect("delivered");
        if n.is_multiple_of(100) {
            let _confirmed_later = message.accept_up_to();
        }
    }
}

/// Publishes 200 messages a second at random times until `work` ends, without waiting for receipts, and prints their latency.
async fn publish_during(what: &str, producer: &Producer, work: impl Future) -> Vec<Duration> {
    publish(producer, 1).await; // connects
    let (random, mut due) = (Random::from_seed(1), Instant::now());
    let ticks = stream::repeat(()).then(move |()| {
        due += Duration::from_micros(random.below(10_000));
        sleep_until(due)
    });
    let sent = ticks.take_until(work).map(|()| publish(producer, 1_024));
    let mut latencies: Vec<Duration> = sent.buffer_unordered(10_000).collect().await;
    report(what, &mut latencies);
    latencies
}

fn report(what: &str, latencies: &mut [Duration]) {
    latencies.sort();
    let at = |percent: usize| latencies[(latencies.len() - 1) * percent / 100];
    println!("during {what}: p50 {:.1?}, p99 {:.1?}, max {:.1?}", at(50), at(99), at(100));
}
