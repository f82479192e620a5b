//! Seeks by publish time and into batches, and the setting that older topics lack.

use serde_json::{Value, json};

use super::*;

async fn admin(cluster: &Cluster, method: &str, path: &str, body: &str) -> Value {
    let (path, headers) =
        (format!("/admin/v2/persistent/{TOPIC}/{path}"), [("content-type", "application/json")]);
    let answer = crate::rest::call(cluster, method, &path, &headers, body.as_bytes()).await;
    assert!(answer.0 < 300, "{method} {path}: {}", answer.0);
    answer.2
}

async fn position(cluster: &Cluster) -> u64 {
    cluster.subscription(TOPIC, "s").await.cursors[0].mark_delete_next
}

#[tokio::test]
async fn a_seek_by_time_goes_to_the_first_message_with_that_publish_time_or_a_later_one() {
    let (cluster, mut wire) = start().await;
    wire.open(&producer(0, "t")).await.expect("opened");
    let exclusive = consumer(0, "t", Sharing::Exclusive);
    wire.subscribe(&exclusive, 0).await.expect("subscribed");
    // A binary search would pass the 50. The last producer's clock is ahead.
    for publish_time in [10, 50, 20, 20, 20, 20, 60, 1 << 50] {
        wire.publish(&Metadata { publish_time, ..Metadata::default() }.with_body(b"x")).await;
    }
    for (time_ms, expected) in [(50, 1), (10, 0), (51, 6), (11, 1), (61, 7), (1 << 50, 8)] {
        let seek = pb::Seek { time_ms: Some(time_ms), ..Default::default() };
        wire.succeed(Kind::Seek, &seek).await.expect("sought");
        assert_eq!(position(&cluster).await, expected, "the consumer's seek to {time_ms}");
        admin(&cluster, "POST", "subscription/s/resetcursor/0", "").await;
        admin(&cluster, "POST", &format!("subscription/s/resetcursor/{time_ms}"), "").await;
        assert_eq!(position(&cluster).await, expected, "the reset to {time_ms}");
        wire.subscribe(&exclusive, 0).await.expect("subscribed");
    }
    assert_eq!(admin(&cluster, "GET", "messageid/51", "").await["entryId"], 6);
    let hour_back =
        pb::Subscribe { rollback_s: Some(3_600), ..reader(1, "t", (i64::MAX, i64::MAX)) };
    wire.subscribe(&hour_back, 1).await.expect("subscribed");
    assert_eq!(wire.receive().await.id.1, 7);

    // Expiry deletes messages, so it trusts only the broker's clock.
    wire.close_consumer(0).await.expect("closed");
    admin(&cluster, "POST", "subscription/s/resetcursor/0", "").await;
    admin(&cluster, "POST", "subscription/s/expireMessages/3600", "").await;
    assert_eq!(position(&cluster).await, 0);
}

#[tokio::test]
async fn a_reset_into_a_batch_hides_its_earlier_messages_once_so_that_every_client_can_acknowledge_it()
 {
    let (cluster, mut wire) = start().await;
    wire.open(&producer(0, "t")).await.expect("opened");
    let exclusive = consumer(0, "t", Sharing::Exclusive);
    wire.subscribe(&exclusive, 0).await.expect("subscribed");
    let (ledger, _) = wire.publish(&batch(4)).await;
    for (index, is_excluded, hidden) in [(2, false, 0b1100), (2, true, 0b1000), (0, true, 0b1110)] {
        wire.close_consumer(0).await.expect("closed");
        let to =
            json!({"ledgerId": ledger, "entryId": 0, "batchIndex": index, "excluded": is_excluded});
        admin(&cluster, "POST", "subscription/s/resetcursor", &to.to_string()).await;
        wire.subscribe(&exclusive, 4).await.expect("subscribed");
        assert_eq!(wire.receive().await.command.ack_set, [hidden]);
        wire.close_consumer(0).await.expect("closed");
        wire.subscribe(&exclusive, 4).await.expect("subscribed");
        assert!(wire.receive().await.command.ack_set.is_empty());
    }
    assert_eq!(
        wire.ack(pb::Ack { ids: vec![id((ledger, 0), &[])], ..Default::default() }).await,
        None
    );
    assert_eq!(position(&cluster).await, 4);
}

#[tokio::test]
async fn a_topic_without_exact_seeks_goes_by_the_brokers_clock_and_to_the_start_of_a_batch() {
    let (cluster, mut wire) = start().await;
    wire.open(&producer(0, "t")).await.expect("opened");
    wire.subscribe(&consumer(0, "t", Sharing::Exclusive), 0).await.expect("subscribed");
    let (ledger, _) = wire.publish(&batch(4)).await;
    let inside = json!({"ledgerId": ledger, "entryId": 0, "batchIndex": 2}).to_string();
    assert_eq!(admin(&cluster, "GET", "exactSeeks", "").await, true);
    for (is_exact, by_time, by_id) in [(false, 0, 0), (true, 4, 2)] {
        admin(&cluster, "POST", "exactSeeks", &is_exact.to_string()).await;
        assert_eq!(admin(&cluster, "GET", "exactSeeks", "").await, is_exact);
        admin(&cluster, "POST", "subscription/s/resetcursor/1", "").await;
        assert_eq!(position(&cluster).await, by_time);
        assert_eq!(
            admin(&cluster, "POST", "subscription/s/resetcursor", &inside).await,
            Value::Null
        );
        assert_eq!(position(&cluster).await, by_id);
    }
}

#[tokio::test]
async fn a_later_seek_ends_a_reset_into_a_batch() {
    let (cluster, mut wire) = start().await;
    wire.open(&producer(0, "t")).await.expect("opened");
    let exclusive = consumer(0, "t", Sharing::Exclusive);
    wire.subscribe(&exclusive, 0).await.expect("subscribed");
    let (ledger, _) = wire.publish(&batch(4)).await;
    wire.close_consumer(0).await.expect("closed");
    let inside = json!({"ledgerId": ledger, "entryId": 0, "batchIndex": 2}).to_string();
    admin(&cluster, "POST", "subscription/s/resetcursor", &inside).await;
    admin(&cluster, "POST", "subscription/s/resetcursor/0", "").await;

    wire.subscribe(&exclusive, 0).await.expect("subscribed");
    let seek = pb::Seek { id: Some(id((ledger, 0), &[0b1100])), ..Default::default() };
    wire.succeed(Kind::Seek, &seek).await.expect("sought");
    assert_eq!(position(&cluster).await, 2);
    wire.subscribe(&exclusive, 4).await.expect("subscribed");
    assert!(wire.receive().await.command.ack_set.is_empty());
}
