//! Measures the pauses that clients see when a broker dies, freezes, drains or restarts, and the memory that topics leave behind.
//! Every round has a new cluster. `TOPICS`, `RATE` (of each topic), `BROKERS` and `ROUNDS` change the sizes.

use std::{ops::Range, time::Duration};

use futures::{StreamExt, stream};
use geminga_client::{Client, Error, Message, topic_name};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use crate::{
    harness::{self, Cluster, ClusterSpec, eventually},
    number,
    probe::Probe,
    rounds::{Statistics, rounds},
};

/// The first address that the client has, so it also loses the broker that it asks for owners.
const VICTIM: &str = "broker-0";
/// Topics that are set up at a time.
const AT_ONCE: usize = 32;

#[tokio::test(flavor = "multi_thread")]
async fn killed_broker() {
    lost_broker("kill -9 of a broker", Signal::KILL).await;
}

/// Stands for a lost host: nothing answers, and nothing is refused.
#[tokio::test(flavor = "multi_thread")]
async fn frozen_broker() {
    lost_broker("a frozen broker", Signal::STOP).await;
}

/// `CONSUMERS=1` gives each topic a consumer.
async fn lost_broker(what: &str, signal: Signal) {
    let (topics, rate) = (number("TOPICS", 200), number("RATE", 10));
    let consumes = number("CONSUMERS", 0) > 0;
    rounds(&format!("{what} with {topics} topics of {rate} msg/s"), async |statistics| {
        let (mut cluster, client) = start().await;
        let probes = load_on_victim(&client, topics, rate, consumes).await;
        let before = writes(&cluster).await;
        cluster.process(VICTIM).signal(signal);
        let lost = Instant::now();
        // A signal takes effect a moment later: what the broker still answered is not new.
        let gone = lost + Duration::from_millis(10);
        flow_after(&probes, gone).await;
        let receipts = probes.iter().filter_map(|p| p.seen().receipts.first_sent_after(gone));
        statistics.spread("first new receipt", receipts.map(|came| came - lost));
        if consumes {
            let came = probes.iter().filter_map(|p| p.seen().deliveries.first_sent_after(gone));
            statistics.spread("first new delivery", came.map(|came| came - lost));
        }
        statistics.add("etcd write transactions", writes(&cluster).await - before);
        add_errors(
            statistics,
            probes.iter().flat_map(|probe| probe.seen().errors.clone()).collect(),
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn planned_move() {
    drain("planned move", None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn move_with_frozen_bookie() {
    drain("one bookie frozen, planned move", Some("bookie-2")).await;
}

async fn drain(what: &str, frozen: Option<&str>) {
    let (topics, rate) = (number("TOPICS", 16), number("RATE", 500));
    rounds(
        &format!("{what} of {topics} topics of {rate} msg/s with consumers"),
        async |statistics| {
            let (mut cluster, client) = start().await;
            let probes = load_on_victim(&client, topics, rate, true).await;
            // Shortly before the move: the bookie is still registered when it begins.
            if let Some(bookie) = frozen {
                cluster.process(bookie).signal(Signal::STOP);
            }
            let calm = Instant::now();
            sleep(Duration::from_secs(1)).await;
            let begun = Instant::now();
            client.admin().drain_broker(VICTIM, false).await.expect("it drains");
            eventually("it has nothing", async || {
                let brokers = client.admin().brokers().await.ok()?;
                brokers.iter().find(|broker| broker.id == VICTIM && broker.bundles == 0).map(drop)
            })
            .await;
            statistics.add("the whole drain, s", begun.elapsed().as_secs_f64());
            flow_after(&probes, Instant::now() + Duration::from_millis(500)).await;
            for (when, from, to) in
                [("move", begun, Instant::now()), ("the second before", calm, begun)]
            {
                let gaps = probes.iter().map(|probe| probe.seen().receipts.longest_gap(from, to));
                statistics.spread(&format!("{when}: longest gap between receipts"), gaps);
                let gaps = probes.iter().map(|probe| probe.seen().deliveries.longest_gap(from, to));
                statistics.spread(&format!("{when}: longest gap between deliveries"), gaps);
            }
            add_errors(
                statistics,
                probes.iter().flat_map(|probe| probe.seen().errors.clone()).collect(),
            );
        },
    )
    .await;
}

/// Every topic has an open ledger when all brokers get SIGTERM (`KILL=1`: kill -9). Once they are back, producers ask for
/// every topic, `HERD` of them at a time.
#[tokio::test(flavor = "multi_thread")]
async fn restart_of_all_brokers() {
    const EXPIRED: &str = "etcd_debugging_server_lease_expired_total";
    let (topics, herd) = (number("TOPICS", 10_000), number("HERD", 1_000).max(1) as usize);
    let signal = if number("KILL", 0) > 0 { Signal::KILL } else { Signal::TERM };
    rounds(&format!("restart of all brokers with {topics} topics"), async |statistics| {
        let (mut cluster, client) = start().await;
        create_and_write(&client, 0..topics).await;
        let brokers = cluster.brokers();
        let expired = cluster.etcd.metric(EXPIRED).await;

        let (before, begun) = (writes(&cluster).await, Instant::now());
        brokers.iter().for_each(|broker| cluster.process(broker).signal(signal));
        for broker in &brokers {
            cluster.process(broker).ended().await;
        }
        statistics.add("stop, s", begun.elapsed().as_secs_f64());
        statistics.add("stop: etcd write transactions", writes(&cluster).await - before);

        let (before, begun) = (writes(&cluster).await, Instant::now());
        brokers.iter().for_each(|broker| cluster.start_member(broker));
        for broker in &brokers {
            cluster.ready(broker).await;
        }
        statistics.add("start until all are ready, s", begun.elapsed().as_secs_f64());
        let written = stream::iter(0..topics).map(|n| write(&client, n)).buffer_unordered(herd);
        let errors = written.filter_map(async |outcome| outcome.err()).collect().await;
        statistics.add("start until every topic answered, s", begun.elapsed().as_secs_f64());
        statistics.add("start: etcd write transactions", writes(&cluster).await - before);
        statistics.add("leases that ran out", cluster.etcd.metric(EXPIRED).await - expired);
        add_errors(statistics, errors);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_of_written_topics() {
    memory("right after", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_of_idle_topics() {
    memory("once idle", true).await;
}

/// An allocator keeps what was freed, so this is the growth over `WAVES` further waves of topics, which use that again.
async fn memory(when: &str, rests: bool) {
    const UNCOUNTED: u64 = 2;
    const RSS: &str = "process_resident_memory_bytes";
    let (topics, waves) = (number("TOPICS", 500), number("WAVES", 4));
    let title = format!("a topic that was written to, {when}, in {waves} waves of {topics}");
    rounds(&title, async |statistics| {
        let settings = rests.then(|| ("broker-unload-ms", "2000".to_owned())).into_iter().collect();
        let spec = ClusterSpec { brokers: 1, settings, ..ClusterSpec::default() };
        let cluster = Cluster::start_direct(spec).await;
        let client = harness::client(&cluster).await;
        let metric =
            async |id, name| eventually(name, async || cluster.metric(id, name).await).await;
        let mut resident = Vec::new();
        for wave in 0..UNCOUNTED + waves {
            create_and_write(&client, wave * topics..(wave + 1) * topics).await;
            if rests {
                eventually("idle segments have left memory", async || {
                    (cluster.metric("broker-0", "geminga_broker_segments").await? == 0.0)
                        .then_some(())
                })
                .await;
            }
            resident.push((metric("broker-0", RSS).await, metric("bookie-0", RSS).await));
        }
        let (first, last) = (resident[UNCOUNTED as usize - 1], resident[resident.len() - 1]);
        let each = |bytes: f64| bytes / 1e3 / (topics * waves) as f64;
        statistics.add("RSS of the broker, KB a topic", each(last.0 - first.0));
        statistics.add("RSS of a bookie, KB a topic", each(last.1 - first.1));
    })
    .await;
}

async fn start() -> (Cluster, Client) {
    let spec = ClusterSpec { brokers: number("BROKERS", 2) as usize, ..ClusterSpec::default() };
    let cluster = Cluster::start_direct(spec).await;
    let client = harness::client(&cluster).await;
    (cluster, client)
}

/// So many topics that [`VICTIM`] serves, each under load for a second. Those that fell to other brokers stay unused.
async fn load_on_victim(client: &Client, topics: u64, rate: u64, consumes: bool) -> Vec<Probe> {
    let mut served = Vec::new();
    for n in 0.. {
        if served.len() as u64 == topics {
            break;
        }
        create(client, n).await;
        let name = topic_name(&topic(n)).expect("a name");
        let on_victim = eventually("the topic is where it will stay", async || {
            let place = client.admin().locate_topic(&name).await.ok()?.pop()?;
            match (place.broker.as_str(), place.placed.as_str()) {
                ("", "") => None,
                (owner, "") | ("", owner) => Some(owner == VICTIM),
                _ => None,
            }
        });
        served.extend(on_victim.await.then(|| topic(n)));
    }
    let mut probes = Vec::new();
    for topic in &served {
        probes.push(Probe::start(client, topic, rate, consumes).await);
    }
    flow_after(&probes, Instant::now() + Duration::from_secs(1)).await;
    for topic in &served {
        let places = client.admin().locate_topic(&topic_name(topic).expect("a name")).await;
        assert_eq!(places.expect("answered")[0].broker, VICTIM, "{topic} moved too early");
    }
    probes
}

async fn flow_after(probes: &[Probe], then: Instant) {
    for probe in probes {
        probe.flows_after(then).await;
    }
}

fn topic(n: u64) -> String {
    format!("topic-{n}")
}

async fn create(client: &Client, n: u64) {
    client.admin().create_topic(&topic_name(&topic(n)).expect("a name"), 1).await.expect("created");
}

/// One small message, by a producer that leaves again.
async fn write(client: &Client, n: u64) -> Result<(), Error> {
    let producer = client.producer(topic(n)).build().await?;
    producer.send(Message::new(vec![0; 100])).await?.await?;
    producer.close().await
}

async fn create_and_write(client: &Client, topics: Range<u64>) {
    let one = async |n| {
        create(client, n).await;
        write(client, n).await.expect("stored");
    };
    stream::iter(topics).for_each_concurrent(AT_ONCE, one).await;
}

/// Every transaction that changes something raises etcd's revision by one.
async fn writes(cluster: &Cluster) -> f64 {
    cluster.etcd.metric("etcd_debugging_mvcc_current_revision").await
}

fn add_errors(statistics: &mut Statistics, errors: Vec<Error>) {
    if let Some(error) = errors.first() {
        println!("one of {} errors: {error}", errors.len());
    }
    statistics.add("errors at the client", errors.len() as f64);
}
