//! Settings change while consumers of several versions start, and their handlers fail.

use std::time::Duration;

use geminga_proto::{
    admin::v1::UpdateSubscriptionRequest,
    reason::Reason,
    v1::{
        ConsumeOpened, OpenConsume, QueueSettings, Release, SubscriptionType::Shared,
        consume_frame::Frame, consume_reply::Reply, settle::Verb,
    },
};
use tokio::time::Instant;

use super::{create, filtered, started_with};
use crate::{
    access::on,
    harness::{Client, Cluster, refused},
    types::{
        TOPIC, consumer, delivery, explain, open, publish, retrying, settings, settle, started,
    },
};

async fn opened(client: &Client, open: OpenConsume) -> ConsumeOpened {
    let mut consumer = client.raw_consume().await.expect("begun");
    consumer.send(Frame::Open(open)).await;
    match consumer.reply().await {
        Ok(Some(Reply::Opened(opened))) => opened,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_consumer_with_other_settings_starts_with_a_warning_and_changes_nothing() {
    let (cluster, client) = started_with(QueueSettings::default()).await;
    assert_eq!(opened(&client, open("old", &settings(Shared))).await.warning, "");
    let new = OpenConsume { queue: Some(filtered("n > 1")), ..open("new", &retrying(Shared, 5)) };
    let ConsumeOpened { warning, queue, .. } = opened(&client, new).await;
    for part in ["attempts_max is 0, requested 5", "--attempts-max 5", "n > 1"] {
        assert!(warning.contains(part), "{warning}");
    }
    assert_eq!(queue, Some(QueueSettings::default()), "released SDKs fail without it");
    assert_eq!(cluster.subscription(TOPIC, "s").await.queue, None);
}

#[tokio::test]
async fn two_versions_that_create_a_subscription_at_once_both_start() {
    let (_cluster, client) = started().await;
    let [old, new] = [open("old", &retrying(Shared, 3)), open("new", &retrying(Shared, 5))];
    let (old, new) = tokio::join!(opened(&client, old), opened(&client, new));
    assert_eq!(old.settings, new.settings);
    assert_ne!(old.warning.is_empty(), new.warning.is_empty());
}

#[tokio::test]
async fn concurrent_updates_change_only_the_fields_that_they_name() {
    let (cluster, client) = started_with(filtered("n > 1")).await;
    let queue = QueueSettings { ttl_ms: Some(60_000), priority_max: 3, ..Default::default() };
    let update = async |path: &str| {
        let request = UpdateSubscriptionRequest {
            topic: TOPIC.into(),
            name: "s".into(),
            settings: Some(retrying(Shared, 7)),
            queue: Some(queue.clone()),
            fields: vec![path.to_owned()],
        };
        client.admin().update_subscription(request).await
    };
    let all = [
        update("queue.ttl_ms"),
        update("queue.priority_max"),
        update("settings.retry.attempts_max"),
    ];
    futures::future::try_join_all(all).await.expect("updated");
    assert_eq!(refused(update("queue.ttl").await), Reason::InvalidRequest);
    let stored = cluster.subscription(TOPIC, "s").await;
    assert_eq!(stored.queue, Some(QueueSettings { filter: "n > 1".into(), ..queue.clone() }));
    assert_eq!(stored.settings.and_then(|all| all.retry).map(|retry| retry.attempts_max), Some(7));
}

#[tokio::test]
async fn a_failure_backs_off_and_only_those_who_may_consume_see_its_error() {
    let cluster = Cluster::start_with(on).await;
    let client = cluster.showing(&cluster.user("a", &["manage public"]).await).await;
    let viewer = cluster.showing(&cluster.user("b", &["view public"]).await).await;
    client.topic(TOPIC, 1).await;
    create(&client, QueueSettings::default()).await.expect("created");
    publish(&client, 1, 1).await;
    let mut worker = consumer(&client, "one", &settings(Shared)).await;
    let (mut got, began) = (delivery(&mut worker).await, Instant::now());
    for _ in 0..3 {
        let failed = Release {
            ranges: got.deliver,
            handle: got.handle,
            delay_ms: None,
            counts: true,
            reason: "no such card".into(),
            backs_off: true,
            to_back: false,
        };
        settle(&mut worker, Verb::Release(failed)).await.expect("released");
        got = delivery(&mut worker).await;
    }
    assert!(began.elapsed() >= Duration::from_millis(600), "pauses of 100, 200 and 400 ms");
    for (caller, error) in [(&client, "no such card"), (&viewer, "")] {
        let first = explain(caller).await.held.remove(0);
        assert_eq!((first.attempts, first.last_error.as_str()), (4, error));
    }
}
