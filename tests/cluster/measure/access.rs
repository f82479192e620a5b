//! Measures the cost of TLS and permissions, the delay before a revocation takes effect, and the effect of one tenant's flood on
//! another.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use geminga_client::{Client, Message, Start, access::Grant, topic_name};
use tokio::time::{Instant, sleep};

use crate::{
    harness::{Access, Cluster, ClusterSpec},
    number,
    rounds::rounds,
};

/// One broker; TLS is preferred, so each link has it if both ends do.
async fn start(bookie_tls: bool, flags: &[(&str, &str)]) -> (Cluster, Access) {
    let (mut cluster, access) = (
        Cluster::start_direct(ClusterSpec { brokers: 1, ..ClusterSpec::default() }).await,
        Access::new(),
    );
    let members =
        [if bookie_tls { cluster.bookies() } else { Vec::new() }, cluster.brokers()].concat();
    access.roll(&mut cluster, members, "prefer", flags).await;
    (cluster, access)
}

/// The admin's client, and that of a user who manages this tenant, which has the topic `a/t`.
async fn tenant(
    (cluster, access): &(Cluster, Access),
    name: &str,
    https: bool,
) -> (Client, Client) {
    let builder =
        if https { access.https(cluster) } else { Client::builder().server(cluster.servers()) };
    let client = builder.clone().token_file(access.path("token")).build().await.expect("a client");
    let (admin, topic) = (client.admin(), topic_name(&format!("{name}/a/t")).expect("a name"));
    admin.create_tenant(topic.namespace().tenant()).await.expect("made");
    admin.create_namespace(topic.namespace(), None).await.expect("made");
    admin.create_topic(&topic, 1).await.expect("made");
    admin.add_grant(&manages(name)).await.expect("given");
    let token = admin.create_token(&manages(name).principal, None).await.expect("made").token;
    (client, builder.token(token).build().await.expect("a client"))
}

fn manages(tenant: &str) -> Grant {
    Grant::parse(&format!("user:{tenant}"), "manage", tenant).expect("a grant")
}

/// Publishes 1 KiB as fast as it goes; returns how often.
async fn flood(client: &Client, goes_on: impl Fn(u64) -> bool) -> u64 {
    let (producer, value) =
        (client.producer("loud/a/t").build().await.expect("opened"), Bytes::from(vec![7; 1024]));
    let mut count = 0;
    while goes_on(count) {
        drop(producer.send(Message::new(value.clone())).await.expect("taken"));
        count += 1;
    }
    producer.close().await.expect("stored");
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn cost_of_access() {
    let count = number("COUNT", 300_000);
    rounds("CPU-s of a broker and three bookies for a million messages", async |statistics| {
        for (what, https, bookie_tls, mode) in [
            ("plain and open", false, false, "open"),
            ("permissions", false, false, "on"),
            ("TLS to the client", true, false, "open"),
            ("TLS to bookies", false, true, "open"),
        ] {
            let mut started = start(bookie_tls, &[("auth", mode)]).await;
            let (_, client) = tenant(&started, "loud", https).await;
            let members = [started.0.bookies(), started.0.brokers()].concat();
            let mut used =
                || members.iter().map(|id| started.0.process(id).cpu_seconds()).sum::<f64>();
            let before = used();
            flood(&client, |sent| sent < count).await;
            statistics.add(what, (used() - before) * 1e6 / count as f64);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_grant() {
    let started = start(true, &[("auth", "on")]).await;
    let (admin, client) = tenant(&started, "a", true).await;
    rounds("a revoked grant", async |statistics| {
        let mut times = Vec::new();
        for n in 0..10 {
            admin.admin().add_grant(&manages("a")).await.expect("given");
            let mut consumer = client
                .consumer("a/a/t", format!("s{n}"))
                .name("one")
                .start(Start::Latest)
                .build()
                .await
                .expect("opened");
            let begun = Instant::now();
            admin.admin().remove_grant(&manages("a")).await.expect("taken");
            consumer.next().await.expect("one").expect_err("refused");
            times.push(begun.elapsed());
        }
        statistics.spread("from the call to the consumer's error", times);
    })
    .await;
}

/// The last case is the control for what the machine alone does: the flood goes to another cluster on the same cores and disk.
#[tokio::test(flavor = "multi_thread")]
async fn noisy_neighbour() {
    let pipelined = std::env::var("PIPELINED_BYTES").ok();
    rounds("receipts of a tenant that sends one message after the other", async |statistics| {
        let flags: Vec<_> = pipelined
            .iter()
            .map(|bytes| ("shares-pipelined-bytes", &**bytes))
            .chain([("auth", "on")])
            .collect();
        let (with, without) = (start(false, &flags).await, start(false, &[]).await);
        for (what, at, flooded) in [
            ("quiet", &with, None),
            ("flood, with shares", &with, Some(&with)),
            ("flood, without shares", &without, Some(&without)),
            ("flood of another cluster", &with, Some(&without)),
        ] {
            let producer = tenant(at, "quiet", false)
                .await
                .1
                .producer("quiet/a/t")
                .build()
                .await
                .expect("opened");
            let (_, loud) = tenant(flooded.unwrap_or(at), "loud", false).await;
            let begun = Instant::now();
            let probe = tokio::spawn(async move {
                let mut times = Vec::new();
                while begun.elapsed() < Duration::from_secs(5) {
                    let sent = Instant::now();
                    producer.send(Message::new("x")).await.expect("taken").await.expect("stored");
                    times.extend((sent > begun + Duration::from_secs(1)).then(|| sent.elapsed()));
                    sleep(Duration::from_millis(2)).await;
                }
                times
            });
            let count = flood(&loud, |_| flooded.is_some() && !probe.is_finished()).await;
            statistics.add(
                &format!("{what}: msg/s of the flood"),
                count as f64 / begun.elapsed().as_secs_f64(),
            );
            statistics.spread(what, probe.await.expect("no panic"));
        }
    })
    .await;
}
