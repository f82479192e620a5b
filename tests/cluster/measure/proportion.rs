//! Measures whether ten times the topics and clients cost a standalone ten times the time and memory.

use std::time::Duration;

use futures::{StreamExt, stream};
use geminga_client::{Client, Consumer, Message, Start, topic_name};
use tokio::time::{Instant, sleep};

use crate::{number, subscriptions::Standalone};

const TOPICS_PER_CLIENT: usize = 100;
/// The consumer of one topic in this many stays open.
const OPEN_EVERY: usize = 10;
/// Topics that are worked on at a time, at either size: enough to fill the metadata store's group commits.
const AT_ONCE: usize = 128;
/// The time over which the idle server is measured.
const IDLE: Duration = Duration::from_secs(30);
/// In the larger run a topic may cost this multiple of the CPU and memory in the smaller. Quadratic work tends to ten.
const GROWTH_MAX: f64 = 1.5;

/// The server's costs, for each topic.
struct Costs {
    wall_ms: f64,
    cpu_ms: f64,
    memory_kb: f64,
}

/// Creates a topic, and passes one message through it.
async fn use_topic(client: &Client, n: usize) -> Option<Consumer> {
    let name = format!("topic-{n}");
    if n > 0 && n.is_multiple_of(10_000) {
        println!("at {name}");
    }
    client.admin().create_topic(&topic_name(&name).expect("a name"), 1).await.expect("created");
    let producer = client.producer(&name).build().await.expect("opened");
    producer.send(Message::new("one")).await.expect("taken").await.expect("stored");
    producer.close().await.expect("closed");
    let consumer = client.consumer(name.as_str(), "work").start(Start::Earliest);
    let mut consumer = consumer.build().await.expect("opened");
    let message = consumer.next().await.expect("goes on").expect("delivered");
    message.accept().await.expect("accepted");
    if n.is_multiple_of(OPEN_EVERY) {
        return Some(consumer);
    }
    consumer.close().await.expect("closed");
    None
}

async fn run(topics: usize) -> Costs {
    let server = Standalone::start_within(Some(number("MEMORY_MIB", 8_192) << 20)).await;
    let ((cpu_before, memory_before), begun) = (server.usage_unscraped(), Instant::now());
    let mut clients = Vec::new();
    for _ in 0..topics.div_ceil(TOPICS_PER_CLIENT) {
        clients.push(server.client().await);
    }
    let used =
        stream::iter(0..topics).map(|n| Box::pin(use_topic(&clients[n / TOPICS_PER_CLIENT], n)));
    let consumers: Vec<_> =
        used.buffer_unordered(AT_ONCE).filter_map(std::future::ready).collect().await;
    let (seconds, (cpu, memory)) = (begun.elapsed().as_secs_f64(), server.usage_unscraped());
    sleep(IDLE).await;
    let idle_cores = (server.usage_unscraped().0 - cpu) / IDLE.as_secs_f64();
    let (cpu, memory) = (cpu - cpu_before, memory - memory_before);
    println!(
        "{topics} topics, {} clients, {} open consumers: {seconds:.1} s, {cpu:.1} CPU-s, {memory:.0} MB more resident; then idle at {idle_cores:.3} cores",
        clients.len(),
        consumers.len()
    );
    let each = |total: f64| total * 1_000.0 / topics as f64;
    Costs { wall_ms: each(seconds), cpu_ms: each(cpu), memory_kb: each(memory) }
}

/// `TOPICS` with a client for each hundred, against a tenth of both. `MEMORY_MIB` is the server's limit.
#[tokio::test(flavor = "multi_thread")]
async fn topics_and_clients() {
    geminga_runtime::limits::raise();
    let topics = number("TOPICS", 100_000) as usize;
    let (small, large) = (run(topics / 10).await, run(topics).await);
    let rows = [
        ("ms", small.wall_ms, large.wall_ms),
        ("CPU-ms", small.cpu_ms, large.cpu_ms),
        ("KB", small.memory_kb, large.memory_kb),
    ];
    for (unit, small, large) in rows {
        println!("{unit} for each topic: {small:.2}, then {large:.2}: {:.2} times", large / small);
    }
    assert!(large.cpu_ms <= small.cpu_ms * GROWTH_MAX, "CPU grows faster than the topics");
    assert!(large.memory_kb <= small.memory_kb * GROWTH_MAX, "memory grows faster than the topics");
}
