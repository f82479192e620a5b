//! The allocations of three brokers for a Kafka batch and for a commit, with 100 partitions. It asserts their limits.

#[path = "../../cli/many_partitions.rs"]
mod many_partitions;

use std::{collections::BTreeMap, net::TcpStream};

use bytes::Buf;

use self::many_partitions::{PARTITIONS, batch, begin_fetch, commit, produce, receive, send};
use crate::harness::{Addressing, Cluster, ClusterSpec, TIMEOUT, eventually};

const WARM_UP: i32 = 10;
const REQUESTS: i32 = 100;

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket option");
    stream.set_nodelay(true).expect("a socket option");
    stream
}

/// Null is empty.
fn text(fields: &mut &[u8]) -> String {
    let length = usize::try_from(fields.get_i16()).unwrap_or(0);
    String::from_utf8_lossy(&fields.copy_to_bytes(length)).into_owned()
}

/// A broker's node id and address.
fn node(fields: &mut &[u8]) -> (i32, String) {
    let (id, host) = (fields.get_i32(), text(fields));
    (id, format!("{host}:{}", fields.get_i32()))
}

/// The partitions of each leader, by its address; none while a partition has no leader.
fn leaders(stream: &mut TcpStream) -> Option<BTreeMap<String, Vec<i32>>> {
    // Metadata, version 1, correlation id 7, no client id, the topic.
    send(stream, &[0, 3, 0, 1, 0, 0, 0, 7, 0xff, 0xff, 0, 0, 0, 1, 0, 1, b't']);
    let answer = receive(stream);
    let (mut fields, mut addresses) = (&answer[4..], BTreeMap::<i32, String>::new());
    for _ in 0..fields.get_i32() {
        addresses.extend([node(&mut fields)]);
        let _rack = text(&mut fields);
    }
    fields.advance(14); // the controller; one topic with its error, its name and whether it is internal
    (fields.get_i32() == PARTITIONS).then_some(())?;
    let mut led: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for _ in 0..PARTITIONS {
        let (_error, index, leader) = (fields.get_i16(), fields.get_i32(), fields.get_i32());
        led.entry(addresses.get(&leader)?.clone()).or_default().push(index);
        // Its replicas, and those in sync.
        for _ in 0..2 {
            let count = fields.get_u32() as usize;
            fields.advance(4 * count);
        }
    }
    Some(led)
}

fn coordinator(stream: &mut TcpStream) -> Option<String> {
    // FindCoordinator, version 0, correlation id 7, no client id, the group.
    send(stream, &[0, 10, 0, 0, 0, 0, 0, 7, 0xff, 0xff, 0, 1, b'g']);
    let answer = receive(stream);
    let mut fields = &answer[4..];
    (fields.get_i16() == 0).then(|| node(&mut fields).1)
}

async fn allocations(cluster: &Cluster) -> f64 {
    let mut sum = 0.0_f64;
    for id in cluster.brokers() {
        sum += cluster.metric(&id, "geminga_process_allocations_total").await.expect("counted");
    }
    sum
}

/// For each step after the warm-up, without the allocations of a scrape.
async fn for_each_step(cluster: &Cluster, mut step: impl FnMut(i32)) -> f64 {
    (0..WARM_UP).for_each(&mut step);
    let (first, before) = (allocations(cluster).await, allocations(cluster).await);
    (WARM_UP..WARM_UP + REQUESTS).for_each(step);
    (allocations(cluster).await - before - (before - first)) / f64::from(REQUESTS)
}

#[tokio::test(flavor = "multi_thread")]
async fn per_batch_and_commit() {
    let spec = ClusterSpec {
        brokers: 3,
        kafka: Some(Addressing::Owners),
        broker_settings: vec![("broker-balance", "false".into())],
        ..ClusterSpec::default()
    };
    let cluster = Cluster::start_direct(spec).await;
    cluster.cli(&["topic", "create", "t", "--segments", &PARTITIONS.to_string()]).await;
    let seed = cluster.listeners.seeds("kafka").remove(0);
    let led = eventually("each broker leads partitions", async || {
        leaders(&mut connect(&seed)).filter(|led| led.len() == 3)
    })
    .await;

    let mut links: Vec<(TcpStream, TcpStream, Vec<i32>)> = led
        .into_iter()
        .map(|(address, indexes)| (connect(&address), connect(&address), indexes))
        .collect();
    let carry = |sequence: i32| {
        for (producer, consumer, indexes) in &mut links {
            begin_fetch(consumer, indexes, sequence);
            produce(producer, indexes, sequence);
            let bytes = receive(consumer).len();
            assert!(bytes > indexes.len() * batch(0).len(), "an answer of {bytes} bytes");
        }
    };
    let per_batch = for_each_step(&cluster, carry).await / f64::from(PARTITIONS);

    // The first commits find the coordinator loading, and create the subscription.
    let mut stream = eventually("a commit is stored", async || {
        let mut stream = connect(&coordinator(&mut connect(&seed))?);
        commit(&mut stream, 0).then_some(stream)
    })
    .await;
    let per_commit = for_each_step(&cluster, |step| assert!(commit(&mut stream, step + 1))).await;

    println!(
        "allocations in the brokers: {per_batch:.1} for a batch, {per_commit:.0} for a commit"
    );
    assert!(per_batch > 0.0 && per_batch <= 20.0, "{per_batch:.1} for a batch");
    assert!(per_commit > 0.0 && per_commit <= 1_000.0, "{per_commit:.0} for a commit");
}
