//! Subscriptions that cover only some partitions of their topic.

use geminga_proto::{
    admin::v1::{CountDueMessagesRequest, PurgeSubscriptionRequest},
    v1::{ExplainRequest, OpenConsume, PullRequest, SubscriptionStart},
};
use serde_json::{Value, json};

use super::*;
use crate::{harness::open_consume, rest};

/// Calls Pulsar's admin API. `path` continues the topic's name.
async fn admin(cluster: &Cluster, method: &str, path: &str, body: &str) -> (u16, Value) {
    let path = format!("/admin/v2/persistent/{TOPIC}{path}");
    let headers = [("content-type", "application/json")];
    let (status, _, body) = rest::call(cluster, method, &path, &headers, body.as_bytes()).await;
    (status, body)
}

async fn with_partitions(count: u32) -> (Cluster, Wire) {
    let (cluster, wire) = start().await;
    assert_eq!(admin(&cluster, "PUT", "/partitions", &count.to_string()).await.0, 204);
    (cluster, wire)
}

/// Publishes one message to each of these partitions.
async fn publish(cluster: &Cluster, partitions: &[u64]) {
    let mut wire = Wire::to(cluster.broker()).await;
    for &producer_id in partitions {
        let topic = format!("t-partition-{producer_id}");
        wire.open(&producer(producer_id, &topic)).await.expect("opened");
        wire.publish_as(pb::Send { producer_id, ..Default::default() }, &single("x")).await;
    }
}

/// A consumer from the latest message on, with the partition as its id.
fn on(partition: u64) -> pb::Subscribe {
    let topic = format!("t-partition-{partition}");
    pb::Subscribe { from_earliest: Some(false), ..consumer(partition, &topic, Sharing::Shared) }
}

async fn unsubscribe(wire: &mut Wire, consumer_id: u64) {
    let request = pb::Unsubscribe { consumer_id, ..Default::default() };
    wire.succeed(Kind::Unsubscribe, &request).await.expect("unsubscribed");
}

/// The partitions with a cursor, and their backlogs.
async fn backlogs(cluster: &Cluster) -> Vec<(u32, u64)> {
    let cursors = cluster.subscription(TOPIC, "s").await.cursors;
    cursors.iter().map(|cursor| (cursor.segment, cursor.backlog_messages)).collect()
}

#[tokio::test]
async fn a_subscription_on_one_partition_has_no_backlog_on_the_others_also_after_a_crash() {
    let (mut cluster, mut wire) = with_partitions(3).await;
    wire.subscribe(&on(1), 0).await.expect("subscribed");
    publish(&cluster, &[0, 1, 2]).await;
    assert_eq!(backlogs(&cluster).await, [(1, 1)]);
    cluster.kill().await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    assert_eq!(admin(&cluster, "POST", "/partitions", "4").await.0, 204);

    let client = cluster.client().await;
    let (topic, name) = (|| TOPIC.to_owned(), || "s".to_owned());
    let explain = ExplainRequest { topic: topic(), subscription: name(), segment: None };
    let explained = client.subscriber().explain(explain).await.expect("explained").into_inner();
    assert_eq!(explained.segments.iter().map(|one| one.segment).collect::<Vec<_>>(), [1]);
    let count = CountDueMessagesRequest { topic: topic(), subscription: name() };
    let due = client.admin().count_due_messages(count).await.expect("counted");
    assert_eq!(due.into_inner().due_messages, 1);
    assert_eq!(admin(&cluster, "POST", "/subscription/s/resetcursor/0", "").await.0, 204);
    let purge = PurgeSubscriptionRequest { topic: topic(), name: name() };
    let purged = client.admin().purge_subscription(purge).await.expect("purged");
    assert_eq!(purged.into_inner().purged, 1);
    assert_eq!(backlogs(&cluster).await, [(1, 0)], "no command has added a partition");
    assert_eq!(cluster.subscription(TOPIC, "s").await.covered_segments, [1]);
}

#[tokio::test]
async fn unsubscribing_from_one_partition_keeps_the_backlog_of_the_others() {
    let (cluster, mut wire) = with_partitions(2).await;
    for partition in [0, 1] {
        wire.subscribe(&on(partition), 0).await.expect("subscribed");
    }
    wire.close_consumer(1).await.expect("closed");
    publish(&cluster, &[0, 1]).await;
    unsubscribe(&mut wire, 0).await;
    assert_eq!(backlogs(&cluster).await, [(1, 1)]);
    wire.subscribe(&on(0), 0).await.expect("subscribed");
    assert_eq!(backlogs(&cluster).await, [(0, 0), (1, 1)], "it begins anew where it had left");
}

#[tokio::test]
async fn a_dead_letter_is_replayed_to_a_partition_of_its_subscription_or_stays_on_the_list() {
    use crate::{console::console, replay};
    let (cluster, mut wire) = with_partitions(2).await;
    let client = cluster.client().await;
    replay::subscribe(&client, "s", geminga_proto::v1::SubscriptionType::Shared).await;
    for _ in 0..8 {
        publish(&cluster, &[0, 1]).await;
    }
    replay::reject(&client, 16, "no").await;
    wire.subscribe(&on(0), 0).await.expect("subscribed");
    unsubscribe(&mut wire, 0).await;

    let replay = async || console(&client).replay_dead_letters(replay::replaying()).await;
    let replayed = replay().await.expect("some are replayed").into_inner().replayed;
    assert_eq!(backlogs(&cluster).await, [(1, replayed)]);
    assert!((8..16).contains(&replayed), "all of partition 1, and not all others: {replayed}");
    let refusal = replay().await.expect_err("the others have no partition");
    assert!(refusal.message().contains("partition 0"), "{refusal}");
    wire.subscribe(&on(0), 0).await.expect("subscribed");
    replay().await.expect("replayed");
    assert_eq!(backlogs(&cluster).await, [(0, 16 - replayed), (1, replayed)]);
}

#[tokio::test]
async fn a_client_misses_nothing_before_it_reaches_its_last_partition_or_finds_an_added_one() {
    let (cluster, mut wire) = with_partitions(2).await;
    wire.subscribe(&on(0), 0).await.expect("subscribed");
    assert_eq!(admin(&cluster, "POST", "/partitions", "3").await.0, 204);
    publish(&cluster, &[1, 2]).await;
    wire.subscribe(&on(1), 0).await.expect("subscribed");
    assert_eq!(admin(&cluster, "POST", "/partitions", "4").await.0, 204);
    publish(&cluster, &[3]).await;
    assert_eq!(backlogs(&cluster).await, [(0, 0), (1, 1), (2, 1), (3, 1)]);
    assert!(cluster.subscription(TOPIC, "s").await.covered_segments.is_empty());
}

#[tokio::test]
async fn concurrent_consumers_of_all_partitions_get_no_history_and_leave_no_subscription() {
    const PARTITIONS: u64 = 16;
    let (cluster, mut wire) = with_partitions(PARTITIONS as u32).await;
    publish(&cluster, &Vec::from_iter(0..PARTITIONS)).await;
    let now_ms = || std::time::UNIX_EPOCH.elapsed().expect("later").as_millis();
    let published_ms = now_ms();
    eventually("it is history", async || now_ms() > published_ms + 1).await;
    for partition in 0..PARTITIONS {
        wire.write(Kind::Subscribe, &on(partition), &[]).await;
    }
    for _ in 0..PARTITIONS {
        wire.next::<pb::Success>(Kind::Success).await.expect("subscribed");
    }
    assert_eq!(backlogs(&cluster).await, Vec::from_iter((0..PARTITIONS as u32).map(|n| (n, 0))));
    for consumer_id in 0..PARTITIONS {
        let request = pb::Unsubscribe { consumer_id, ..Default::default() };
        wire.write(Kind::Unsubscribe, &request, &[]).await;
    }
    for _ in 0..PARTITIONS {
        wire.next::<pb::Success>(Kind::Success).await.expect("unsubscribed");
    }
    assert_eq!(admin(&cluster, "GET", "/subscriptions", "").await, (200, json!([])));
}

#[tokio::test]
async fn a_native_consumer_adds_the_other_partitions_without_skipping() {
    for pulls in [false, true] {
        let (cluster, mut wire) = with_partitions(3).await;
        wire.subscribe(&on(0), 0).await.expect("subscribed");
        wire.close_consumer(0).await.expect("closed");
        publish(&cluster, &[1, 2]).await;
        assert_eq!(backlogs(&cluster).await, [(0, 0)]);
        let client = cluster.client().await;
        if pulls {
            let (topic, subscription) = (TOPIC.into(), "s".into());
            let pull = PullRequest { topic, subscription, segment: Some(0), ..Default::default() };
            client.subscriber().pull(pull).await.expect("pulled");
        } else {
            let create_at = Some(SubscriptionStart::Latest.into());
            let open = OpenConsume { segment: 1, create_at, ..open_consume(TOPIC, "s") };
            client.open_consumer(open).await.expect("opened");
        }
        assert_eq!(backlogs(&cluster).await, [(0, 0), (1, 1), (2, 1)]);
    }
}

#[tokio::test]
async fn a_non_durable_consumer_continues_at_its_own_position_on_every_partition() {
    let (cluster, mut wire) = with_partitions(2).await;
    let mut ledger = 0;
    for producer_id in [0, 1] {
        let topic = format!("t-partition-{producer_id}");
        wire.open(&producer(producer_id, &topic)).await.expect("opened");
        for _ in 0..3 {
            let send = pb::Send { producer_id, ..Default::default() };
            ledger = wire.publish_as(send, &single("x")).await.0;
        }
    }
    for partition in [0, 1] {
        let start = Some(id((ledger, 1), &[]));
        let again = pb::Subscribe { durable: Some(false), start, ..on(partition) };
        wire.subscribe(&again, 0).await.expect("subscribed");
    }
    assert_eq!(backlogs(&cluster).await, [(0, 2), (1, 2)]);
    wire.close_consumer(0).await.expect("closed");
    assert_eq!(backlogs(&cluster).await, [(1, 2)]);
}

#[tokio::test]
async fn the_admin_api_creates_lists_and_deletes_the_subscription_of_one_partition() {
    let (cluster, _wire) = with_partitions(3).await;
    let cluster = &cluster;
    let status = async |method: &str, path: &str| admin(cluster, method, path, "").await.0;
    assert_eq!(status("PUT", "-partition-0/subscription/s").await, 204);
    assert_eq!(status("PUT", "-partition-0/subscription/s").await, 409);
    publish(cluster, &[0, 1, 2]).await;
    let earliest = r#"{"ledgerId":-1,"entryId":-1}"#;
    assert_eq!(admin(cluster, "PUT", "-partition-1/subscription/s", earliest).await.0, 204);
    assert_eq!(backlogs(cluster).await, [(0, 1), (1, 1)]);

    assert_eq!(admin(cluster, "GET", "-partition-2/subscriptions", "").await.1, json!([]));
    let stats = admin(cluster, "GET", "/partitioned-stats", "").await.1;
    let of = |partition: u32| {
        &stats["partitions"][format!("persistent://{TOPIC}-partition-{partition}")]["subscriptions"]
    };
    assert_eq!((&of(1)["s"]["msgBacklog"], of(2)), (&json!(1), &json!({})));
    assert_eq!(status("POST", "-partition-2/subscription/s/skip_all").await, 404);
    assert_eq!(status("DELETE", "-partition-2/subscription/s").await, 404);
    assert_eq!(status("POST", "/all_subscription/expireMessages/3600").await, 204);

    assert_eq!(status("PUT", "/subscription/s").await, 204, "it adds the missing partition");
    assert_eq!(backlogs(cluster).await, [(0, 1), (1, 1), (2, 0)]);
    assert_eq!(status("DELETE", "-partition-0/subscription/s").await, 204);
    assert_eq!(backlogs(cluster).await, [(1, 1), (2, 0)]);
    for partition in [1, 2] {
        assert_eq!(status("DELETE", &format!("-partition-{partition}/subscription/s")).await, 204);
    }
    assert_eq!(admin(cluster, "GET", "/subscriptions", "").await.1, json!([]));
}
