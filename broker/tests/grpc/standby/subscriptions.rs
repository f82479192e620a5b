//! No message is copied before its topic's subscriptions (SB4).

use geminga_proto::{
    admin::v1 as pb,
    v1::{OpenConsume, SubscriptionStart},
};

use super::{
    NAMESPACE, Regions, TOPIC, caught_up, creation, describe, force, mirrors,
    mirrors::{OUTPUT, offsets, publish},
    source_of, switch,
};
use crate::harness::{Cluster, eventually, open_consume};

async fn subscribe(cluster: &Cluster) {
    let request = pb::CreateSubscriptionRequest {
        topic: TOPIC.into(),
        name: "s".into(),
        start: SubscriptionStart::Latest.into(),
        ..Default::default()
    };
    cluster.client().await.admin().create_subscription(request).await.expect("created");
}

/// After the only round, the source gets the subscription `s` and then offset 3, which the standby fetches.
async fn with_uncopied_subscription() -> Regions {
    let Regions { east, west } = Regions::start().await;
    let client = east.client().await;
    client.topic(TOPIC, 1).await;
    // One for each lane.
    let others = [0, 1, 2, 3].map(|lane| format!("{NAMESPACE}/other-{lane}"));
    for topic in &others {
        client.topic(topic, 1).await;
    }
    publish(&east, 3).await;
    let source = pb::GemingaSource { round_ms: 60_000, ..source_of(&east) };
    mirrors(&west).await.create_mirror(creation(source, "")).await.expect("created");
    eventually("a round is complete", async || {
        let status = describe(&west).await;
        status.topics.len() == 5
            && status.problems.iter().all(|one| !one.message.contains("no round"))
    })
    .await;
    subscribe(&east).await;
    publish(&east, 1).await;
    // A lane stores one answer before it asks for the next.
    for end in 1..=3 {
        for topic in &others {
            client.producer(topic).await.publish(1, "v").await;
            eventually("it is copied", async || offsets(&west, topic).await.len() == end).await;
        }
    }
    Regions { east, west }
}

async fn first_delivery_from_latest(cluster: &Cluster) -> u64 {
    let create_at = Some(SubscriptionStart::Latest.into());
    let open = OpenConsume { create_at, ..open_consume(TOPIC, "s") };
    let mut consumer = cluster.client().await.open_consumer(open).await.expect("opened");
    consumer.credit(1 << 40, 1 << 40).await;
    publish(cluster, 1).await;
    consumer.deliveries(1).await[0]
}

#[tokio::test]
async fn a_new_subscription_skips_no_copied_message_after_a_forced_promotion() {
    let Regions { mut east, west } = Box::pin(with_uncopied_subscription()).await;
    east.kill().await;
    let copied = offsets(&west, TOPIC).await;
    force(&west).await;
    let first = first_delivery_from_latest(&west).await;
    assert!(copied.iter().all(|offset| !(3..first).contains(offset)), "{first} of {copied:?}");
}

#[tokio::test]
async fn a_switch_copies_a_new_subscription_and_the_messages_that_wait_for_it() {
    let regions = Box::pin(with_uncopied_subscription()).await;
    switch(&regions.west).await;
    assert_eq!(first_delivery_from_latest(&regions.west).await, 3);
}

#[tokio::test]
async fn messages_do_not_wait_for_a_subscription_that_is_deleted_before_its_copy() {
    let Regions { east, west } = Box::pin(with_uncopied_subscription()).await;
    let request = pb::DeleteSubscriptionRequest { topic: TOPIC.into(), name: "s".into() };
    east.client().await.admin().delete_subscription(request).await.expect("deleted");
    eventually("it is copied", async || offsets(&west, TOPIC).await.contains(&3)).await;
}

#[tokio::test]
async fn a_new_subscription_does_not_wait_for_the_deletion_that_waits_for_its_messages() {
    let mut regions = Regions::start().await;
    let client = regions.east.client().await;
    client.topic(TOPIC, 1).await;
    client.topic(OUTPUT, 64).await;
    Box::pin(regions.pair()).await;
    regions.west.kill().await;
    // The standby has memory for only one of the two large topics.
    let request = pb::DeleteTopicRequest { name: OUTPUT.into() };
    client.admin().delete_topic(request).await.expect("deleted");
    client.topic("public/dr/next", 64).await;
    subscribe(&regions.east).await;
    publish(&regions.east, 1).await;
    regions.west.start_broker(|settings| settings.broker.limits.metadata_bytes_max = 60_000).await;
    caught_up(&regions.west).await;
    assert_eq!(offsets(&regions.west, TOPIC).await, [0]);
}
