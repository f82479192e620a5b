//! A mirror between two clusters of one broker and three bookies each, with TLS and the default settings. The link between them has a
//! round trip of 50 ms, and its proxy runs in this process.

#[allow(dead_code, reason = "the cluster's tests use the rest")]
#[path = "../standby/regions.rs"]
mod regions;

use std::{cell::Cell, collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream};
use geminga_client::{
    Client, Compression, Message, Position, Producer, Start, SubscriptionName, topic_name,
};
use tokio::time::{Instant, interval, sleep, timeout};

use self::regions::{Front, Region};
use crate::{
    harness::{TIMEOUT, within},
    number, show,
};

const VALUE: &[u8] = &[b'x'; 1_024];

fn message(key: u64) -> Message {
    Message::new(Bytes::from_static(VALUE)).with_key(key.to_string())
}

/// Creates a topic with a subscription, and returns its producer.
async fn create(client: &Client, topic: &str, segments: u32) -> Producer {
    let (admin, name) = (client.admin(), topic_name(topic).expect("a name"));
    Box::pin(admin.create_topic(&name, segments)).await.expect("created");
    let subscription = SubscriptionName::parse("s").expect("a name");
    Box::pin(admin.create_subscription(&name, &subscription, Start::Earliest))
        .await
        .expect("created");
    let builder = client.producer(topic).compression(Compression::None).message_timeout(TIMEOUT);
    Box::pin(builder.build()).await.expect("a producer")
}

/// Publishes with so many keys, and waits for all receipts.
async fn publish(producer: &Producer, keys: u64) {
    let mut receipts = Vec::new();
    for key in 0..keys {
        receipts.push(Box::pin(producer.send(message(key))).await.expect("sent"));
    }
    for receipt in receipts {
        receipt.await.expect("stored");
    }
}

/// The time from a message's receipt at the source until a reader at the standby has it.
#[tokio::test(flavor = "multi_thread")]
async fn lag() {
    let (rate, segments) = (number("RATE", 1_000), number("SEGMENTS", 4) as u32);
    let count = rate * number("DURATION", 20);
    let (east, west) = Region::start_both(1, "info").await;
    let producer = create(&east.client, "t", segments).await;
    west.stand_by(&east, &[]).await;
    west.catches_up().await;
    let mut reader =
        west.client.reader("t").from(Position::Earliest).build().await.expect("a reader");

    let send = async {
        let (mut ticks, mut receipts) =
            (interval(Duration::from_secs(1) / rate as u32), Vec::new());
        for key in 0..count {
            ticks.tick().await;
            let receipt = producer.send(message(key)).await.expect("sent");
            receipts.push(tokio::spawn(async move {
                (receipt.await.expect("stored").id.expect("a place"), Instant::now())
            }));
        }
        join_all(receipts).await
    };
    let read = async {
        let mut arrivals = BTreeMap::new();
        for _ in 0..count {
            let next = timeout(TIMEOUT, reader.next()).await.expect("a message in time");
            let id = next.expect("the reader goes on").expect("read").id;
            arrivals.insert((id.segment, id.offset), Instant::now());
        }
        arrivals
    };
    let (receipts, arrivals) = tokio::join!(Box::pin(send), Box::pin(read));
    let mut lags = Vec::new();
    for receipt in receipts {
        let (id, stored_at) = receipt.expect("no panic");
        lags.push(arrivals[&(id.segment, id.offset)].saturating_duration_since(stored_at));
    }
    show(&format!("lag at {rate} msg/s on {segments} segments"), lags);
}

/// The longest wait for a receipt during a switch and during the switch back. Every segment has messages and a cursor. Producers reach the
/// clusters through a load balancer, and keep sending to the first ten topics.
async fn switch_pause(topics: u64, segments: u32) {
    let (east, west) = Region::start_both(1, "info").await;
    let token = east.user("user:app", "manage").await;
    let keys = u64::from(segments) * 10;
    let fill = async |topic: u64| {
        publish(&create(&east.client, &format!("t{topic}"), segments).await, keys).await;
    };
    stream::iter(0..topics).for_each_concurrent(32, |topic| Box::pin(fill(topic))).await;
    west.stand_by(&east, &[]).await;
    let front = Front::start([&east, &west]).await;
    let (client, mut producers) = (front.client(&token).await, Vec::new());
    for topic in 0..topics.min(10) {
        let builder = client.producer(format!("t{topic}")).message_timeout(TIMEOUT);
        producers.push(builder.build().await.expect("a producer"));
    }
    let publish_to_all = async || {
        let begun = Instant::now();
        join_all(producers.iter().map(|producer| publish(producer, keys))).await;
        begun.elapsed()
    };
    for standby in [&west, &east] {
        publish_to_all().await;
        standby.catches_up().await;
        let (usual, is_done) = (publish_to_all().await, Cell::new(false));
        let switch = async {
            let begun = Instant::now();
            let report = standby.switch().await;
            is_done.set(true);
            (report, begun.elapsed())
        };
        let load = async {
            let mut longest = Duration::ZERO;
            while !is_done.get() {
                sleep(Duration::from_millis(100)).await;
                longest = longest.max(publish_to_all().await);
            }
            longest
        };
        let ((report, command), longest) = tokio::join!(switch, load);
        println!(
            "switch to {}, {topics} topics of {segments} segments: producers wait {} ms (usually {} ms); the mirror reports {} ms; the command takes {} ms",
            standby.name,
            longest.as_millis(),
            usual.as_millis(),
            report["pause_ms"],
            command.as_millis()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn switch_with_many_partitions() {
    Box::pin(switch_pause(1, number("SEGMENTS", 100) as u32)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switch_with_many_topics() {
    Box::pin(switch_pause(number("TOPICS", 1_000), 1)).await;
}

/// The CPU seconds so far of the broker, and of all bookies.
fn cpu_seconds(region: &mut Region) -> [f64; 2] {
    let cluster = &mut region.cluster;
    [cluster.brokers(), cluster.bookies()]
        .map(|ids| ids.iter().map(|id| cluster.process(id).cpu_seconds()).sum())
}

fn megabytes(region: &mut Region) -> f64 {
    region.cluster.process("broker-0").resident_megabytes()
}

/// The rate, CPU and memory of copying a backlog of 1 KiB messages, from the start of `mirror create` on. The source's broker has been
/// restarted, so it has cached nothing. Memory is sampled every 50 ms.
#[tokio::test(flavor = "multi_thread")]
async fn backlog() {
    const STEP: u64 = 10_000;
    let (steps, segments) = (number("COUNT", 500_000).div_ceil(STEP), number("SEGMENTS", 4) as u32);
    let count = steps * STEP;
    let (mut east, mut west) = Region::start_both(1, "info").await;
    let producer = create(&east.client, "t", segments).await;
    for _ in 0..steps {
        publish(&producer, STEP).await;
    }
    drop(producer);
    east.cluster.terminate("broker-0").await;
    east.start_again(&["broker-0".to_owned()]).await;

    let before = [&mut east, &mut west].map(cpu_seconds);
    let idle = [&mut east, &mut west].map(megabytes);
    let (begun, mut peaks) = (Instant::now(), idle);
    west.stand_by(&east, &[]).await;
    within(TIMEOUT, Duration::from_millis(50), async || {
        peaks = [peaks[0].max(megabytes(&mut east)), peaks[1].max(megabytes(&mut west))];
        let mut copied = 0;
        for segment in 0..segments {
            let peeked = Box::pin(west.client.peek("t", segment, Position::Latest, 1)).await;
            copied += peeked.map_err(|error| error.to_string())?.next_offset;
        }
        (copied == count).then_some(()).ok_or_else(|| format!("{copied} of {count} are copied"))
    })
    .await;
    let (seconds, after) = (begun.elapsed().as_secs_f64(), [&mut east, &mut west].map(cpu_seconds));
    let rate = count as f64 / seconds;
    println!(
        "backlog: {count} messages in {seconds:.1} s: {rate:.0} msg/s, {:.1} MB/s",
        rate * VALUE.len() as f64 / 1e6
    );
    for (side, name) in ["source", "standby"].into_iter().enumerate() {
        let [broker, bookies] =
            [0, 1].map(|role: usize| (after[side][role] - before[side][role]) * 1e6 / count as f64);
        println!(
            "{name}: CPU-s per million: broker {broker:.2}, bookies {bookies:.2}; the broker has {:.0} MB before, and {:.0} MB at most",
            idle[side], peaks[side]
        );
    }
}
