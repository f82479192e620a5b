//! More consumers on a subscription than a segment takes.

use std::collections::BTreeSet;

use futures::{StreamExt, future::try_join_all, stream};
use geminga_client::{Client, Consumer, Message, Start, topic_name};
use geminga_proto::v1::{SubscriptionSettings, SubscriptionType};
use tokio::time::timeout;

use crate::harness::{Cluster, ClusterSpec, TIMEOUT, client, eventually};

const SEGMENTS: usize = 8;
const CONSUMERS: usize = 240;
const ROAMERS: usize = 64;

/// Publishes to all segments, and takes messages until each has come.
async fn all_arrive(client: &Client, consumers: &mut [Consumer], round: &str) {
    let mut missing: BTreeSet<String> = (0..200).map(|n| format!("{round}-{n}")).collect();
    let producer = client.producer("jobs").build().await.expect("opened");
    for job in &missing {
        drop(producer.send(Message::new(job.clone()).with_key(job.clone())).await.expect("taken"));
    }
    producer.close().await.expect("stored");
    let mut messages = stream::select_all(consumers);
    while !missing.is_empty() {
        let next = timeout(TIMEOUT, messages.next()).await.expect("none is stuck");
        let message = next.expect("goes on").expect("no error");
        // One that a broken stream has cost its holder comes again.
        if message.accept().await.is_ok() {
            missing.remove(&*String::from_utf8_lossy(&message.value));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_consumers_serve_every_segment_with_few_streams_through_a_crash_and_down_to_the_last()
{
    let mut cluster = Cluster::start(ClusterSpec::default()).await;
    let client = client(&cluster).await;
    let topic = topic_name("jobs").expect("a name");
    client.admin().create_topic(&topic, SEGMENTS as u32).await.expect("created");
    cluster.cli(&["policy", "set", "--consumers-max", "200"]).await;
    let shared =
        SubscriptionSettings { r#type: SubscriptionType::Shared.into(), ..Default::default() };
    let mut consumers = Vec::new();
    for n in 0..CONSUMERS {
        let builder =
            client.consumer("jobs", "work").start(Start::Earliest).settings(shared.clone());
        consumers.push(builder.name(format!("worker-{n}")).crowd().build().await.expect("opened"));
    }
    all_arrive(&client, &mut consumers, "all").await;

    let owner = cluster.owner("jobs").await;
    let other = cluster.brokers().into_iter().find(|id| *id != owner).expect("there are two");
    cluster.kill(&owner);
    all_arrive(&client, &mut consumers, "crash").await;
    let streams = (CONSUMERS + ROAMERS * (SEGMENTS - 1)) as f64;
    eventually("one stream each, except for the floating consumers", async || {
        (cluster.metric(&other, "geminga_broker_consumers").await? == streams).then_some(())
    })
    .await;

    let at_home = consumers.iter().position(|one| one.active_segments().len() == 1);
    let last = consumers.remove(at_home.expect("most stay at home"));
    try_join_all(consumers.into_iter().map(Consumer::close)).await.expect("closed");
    all_arrive(&client, &mut [last], "alone").await;
}
