//! The count of a subscription's due messages, as an autoscaler reads it over REST.

use std::time::Duration;

use geminga_proto::{
    admin::v1::{CreateSubscriptionRequest, SetPoliciesRequest},
    v1::{Policies, SubscriptionStart, SubscriptionType},
};
use serde_json::json;

use crate::{
    harness::{Client, Cluster, Pair, eventually},
    rest::{call, post},
    types::{
        TOPIC, accept, consumer, delays::delayed, delivery, publish, publish_batch, release,
        settings, settle, started,
    },
};

const DAY_MS: u64 = 86_400_000;

/// The count for a subscription of [`TOPIC`], or the HTTP status of the refusal.
pub(crate) async fn due(cluster: &Cluster, subscription: &str) -> Result<u64, u16> {
    let path = format!("/v1/topics/{TOPIC}/subscriptions/{subscription}/due");
    match call(cluster, "GET", &path, &[], b"").await {
        (200, _, answer) => Ok(answer["due_messages"].as_u64().expect("a number, also if it is 0")),
        (status, ..) => Err(status),
    }
}

async fn becomes(cluster: &Cluster, subscription: &str, messages: u64) {
    let what = format!("{subscription} has {messages} due messages");
    eventually(&what, async || due(cluster, subscription).await == Ok(messages)).await;
}

async fn subscribe(client: &Client, name: &str, kind: SubscriptionType) {
    let request = CreateSubscriptionRequest {
        topic: TOPIC.into(),
        name: name.into(),
        start: SubscriptionStart::Earliest.into(),
        settings: Some(settings(kind)),
        queue: None,
    };
    client.admin().create_subscription(request).await.expect("created");
}

#[tokio::test]
async fn delayed_messages_do_not_count_without_a_consumer_nor_in_a_segment_that_is_not_loaded() {
    let (mut cluster, client) = started().await;
    subscribe(&client, "s", SubscriptionType::Shared).await;
    subscribe(&client, "ignores-delays", SubscriptionType::Exclusive).await;
    assert_eq!(due(&cluster, "s").await, Ok(0));
    assert_eq!(due(&cluster, "other").await, Err(404));
    publish_batch(&client, delayed(&[0, DAY_MS, 0])).await;
    publish_batch(&client, delayed(&[DAY_MS, DAY_MS])).await;
    becomes(&cluster, "s", 2).await;
    becomes(&cluster, "ignores-delays", 5).await;

    cluster.kill().await;
    cluster.start_broker(|_| ()).await;
    eventually("the next owner answers", async || due(&cluster, "s").await.is_ok()).await;
    assert_eq!(due(&cluster, "s").await, Ok(2));
}

#[tokio::test]
async fn a_message_counts_until_it_is_settled_except_while_it_waits_for_a_retry() {
    let (cluster, client) = started().await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    for is_accepted in [true, false] {
        publish(&client, 1, 1).await;
        let held = delivery(&mut consumer).await;
        assert_eq!(due(&cluster, "s").await, Ok(1), "its consumer must keep running");
        let verb = if is_accepted { accept(&held) } else { release(&held, true, Some(600_000)) };
        settle(&mut consumer, verb).await.expect("settled");
        becomes(&cluster, "s", 0).await;
    }
}

#[tokio::test]
async fn expired_messages_do_not_count() {
    let (cluster, client) = started().await;
    subscribe(&client, "s", SubscriptionType::Shared).await;
    publish(&client, 1, 3).await;
    assert_eq!(due(&cluster, "s").await, Ok(3));
    let policies = Some(Policies { ttl_ms: Some(1), ..Policies::default() });
    let request = SetPoliciesRequest { scope: TOPIC.into(), policies, unset: Vec::new() };
    client.admin().set_policies(request).await.expect("set");
    becomes(&cluster, "s", 0).await;
}

#[tokio::test]
async fn messages_that_an_open_transaction_holds_back_do_not_count_nor_do_aborted_ones() {
    let (mut cluster, client) = started().await;
    subscribe(&client, "s", SubscriptionType::Shared).await;
    subscribe(&client, "ordered", SubscriptionType::Failover).await;
    let (aborted, committed) = (client.begin().await, client.begin().await);
    let mut producer = client.producer(TOPIC).await;
    for (txn, messages) in [("", 1), (aborted.as_str(), 2), (committed.as_str(), 4), ("", 8)] {
        producer.publish_in(txn, messages, "x").await;
    }
    becomes(&cluster, "s", 9).await;
    becomes(&cluster, "ordered", 1).await;
    client.abort(&aborted).await;
    client.commit(&committed).await;
    becomes(&cluster, "s", 13).await;
    becomes(&cluster, "ordered", 13).await;

    // After a shutdown the next owner replays nothing, so it has to read the outcomes.
    cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(5)).await;
    cluster.start_broker(|_| ()).await;
    becomes(&cluster, "s", 13).await;
    becomes(&cluster, "ordered", 13).await;
}

#[tokio::test]
async fn a_message_that_a_transaction_acknowledged_counts_until_the_commit() {
    let (cluster, client) = started().await;
    subscribe(&client, "s", SubscriptionType::Shared).await;
    let call = async |path: &str, body| {
        post(&cluster, &format!("/v1/topics/{TOPIC}/{path}"), body).await.1
    };
    call("messages", json!({"value": "input"})).await;
    let acknowledged = async || {
        let pulled = call("subscriptions/s/pull", json!({"wait_ms": 20_000})).await;
        let (txn, id) = (client.begin().await, &pulled["messages"][0]["received_id"]);
        call("subscriptions/s/done", json!({"accept": [id], "txn": txn})).await;
        assert_eq!(due(&cluster, "s").await, Ok(1), "its consumer must keep running");
        txn
    };
    client.abort(&acknowledged().await).await;
    assert_eq!(due(&cluster, "s").await, Ok(1));
    client.commit(&acknowledged().await).await;
    becomes(&cluster, "s", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_segments_of_all_brokers_are_summed_and_a_silent_owner_is_an_error() {
    let pair = Pair::start(|config| config.limits.unary_deadline = Duration::from_secs(2)).await;
    let client = pair.cluster.client().await;
    client.topic(TOPIC, 16).await;
    subscribe(&client, "s", SubscriptionType::Shared).await;
    let segment = pair.segment_of_other(TOPIC).await;
    let path = format!("/v1/topics/{TOPIC}/messages?segment={segment}");
    assert_eq!(post(&pair.cluster, &path, json!({"value": "x"})).await.0, 200);
    becomes(&pair.cluster, "s", 1).await;

    // Without bookies no other broker can take the segment over.
    pair.cluster.cut_bookies_off(true);
    pair.other.kill();
    pair.other_segments.abort();
    eventually("the count fails", async || {
        let answer = due(&pair.cluster, "s").await;
        assert_ne!(answer, Ok(0), "the other segments alone are no answer");
        answer.is_err_and(|status| status >= 500)
    })
    .await;
}
