//! Delivery at a time.

use std::collections::BTreeSet;

use geminga_proto::{
    admin::v1::{CancelDelayedRequest, ListDelayedRequest},
    reason::Reason,
    v1::{OffsetRange, SubscriptionType},
};

use super::{
    TOPIC, accept, consumer, delivery, explain, keyed, offsets, publish_batch, settings, settle,
    started,
};
use crate::{
    console::lag,
    harness::{SHORT_DEADLINE_MS, eventually, refused},
};

/// A batch whose messages are due so long after this moment.
pub(crate) fn delayed(after_ms: &[u64]) -> geminga_proto::v1::Batch {
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64;
    let mut batch = keyed(&vec![1; after_ms.len()]);
    let due = |after: &u64| if *after == 0 { 0 } else { now + after };
    batch.index.as_mut().expect("set").deliver_at_ms = after_ms.iter().map(due).collect();
    batch
}

#[tokio::test]
async fn delayed_messages_are_never_early_and_can_be_listed_and_cancelled() {
    let (cluster, client) = started().await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    publish_batch(&client, delayed(&[3_600_000, 0, SHORT_DEADLINE_MS, 7_200_000])).await;
    assert_eq!(offsets(&delivery(&mut consumer).await), [1]);
    let list = ListDelayedRequest {
        topic: TOPIC.into(),
        subscription: "s".into(),
        page_size: 2,
        ..ListDelayedRequest::default()
    };
    let page = client.admin().list_delayed(list.clone()).await.expect("listed").into_inner();
    assert_eq!(
        page.messages.iter().map(|m| m.offset).collect::<Vec<_>>(),
        [2, 0],
        "next due first"
    );
    let next = ListDelayedRequest { page_token: page.next_page_token, ..list.clone() };
    let rest = client.admin().list_delayed(next).await.expect("listed").into_inner();
    assert_eq!(rest.messages.iter().map(|m| m.offset).collect::<Vec<_>>(), [3]);
    assert_eq!(rest.next_page_token, "");
    let due = delivery(&mut consumer).await;
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64;
    assert_eq!(offsets(&due), [2]);
    assert!(now >= page.messages[0].due_ms, "never early");
    let cancel = CancelDelayedRequest {
        topic: TOPIC.into(),
        subscription: "s".into(),
        segment: 0,
        ranges: vec![OffsetRange { first: 0, last: 2 }],
    };
    let cancelled = client.admin().cancel_delayed(cancel.clone()).await.expect("done");
    assert_eq!(cancelled.into_inner().cancelled, 1);
    let again = client.admin().cancel_delayed(cancel).await.expect("done");
    assert_eq!(again.into_inner().cancelled, 0);
    assert_eq!(cluster.subscription(TOPIC, "s").await.cursors[0].mark_delete_next, 1);
    let bad = ListDelayedRequest { page_token: "x".into(), ..list };
    assert_eq!(refused(client.admin().list_delayed(bad).await), Reason::InvalidRequest);
    drop(consumer);
    // A message that the dispatcher has not reached is listed as well.
    publish_batch(&client, delayed(&[3_600_000])).await;
    eventually("both that are left are listed", async || {
        let all = ListDelayedRequest {
            topic: TOPIC.into(),
            subscription: "s".into(),
            ..ListDelayedRequest::default()
        };
        let all = client.admin().list_delayed(all).await.expect("listed").into_inner();
        all.messages.iter().map(|m| m.offset).collect::<BTreeSet<_>>() == BTreeSet::from([3, 4])
    })
    .await;
}

#[tokio::test]
async fn a_reminder_holds_back_no_message_of_its_key_and_is_no_lag() {
    let (_cluster, client) = started().await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::KeyShared)).await;
    publish_batch(&client, delayed(&[86_400_000])).await;
    eventually("it is backlog without an age", async || {
        let lag = lag(&client).await.lag.unwrap_or_default();
        (lag.messages, lag.delayed_messages, lag.age_ms) == (1, 1, 0)
    })
    .await;
    publish_batch(&client, delayed(&[0])).await;
    assert_eq!(offsets(&delivery(&mut consumer).await), [1]);
    assert_eq!(explain(&client).await.delays_ignored, 0);
}

#[tokio::test]
async fn half_a_million_messages_of_which_every_second_waits_do_not_stop_a_subscription() {
    const MESSAGES: u64 = 520_000;
    let (cluster, client) = started().await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    let every_second_tomorrow = [86_400_000, 0].repeat(2_000);
    for _ in 0..MESSAGES / 4_000 {
        publish_batch(&client, delayed(&every_second_tomorrow)).await;
    }
    let mut settled: Vec<u64> = Vec::new();
    while (settled.len() as u64) < MESSAGES / 2 {
        let got = delivery(&mut consumer).await;
        assert_eq!(settle(&mut consumer, accept(&got)).await, Ok(0));
        settled.extend(offsets(&got));
    }
    settled.sort_unstable();
    assert!(settled.into_iter().eq((1..MESSAGES).step_by(2)), "each once, and none early");
    assert_eq!(u64::from(cluster.subscription(TOPIC, "s").await.cursors[0].holes), MESSAGES / 2);
    publish_batch(&client, delayed(&[0])).await;
    assert_eq!(offsets(&delivery(&mut consumer).await), [MESSAGES]);
}

#[tokio::test]
async fn an_exclusive_subscription_says_that_it_ignores_delays() {
    let (_cluster, client) = started().await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Exclusive)).await;
    publish_batch(&client, delayed(&[86_400_000, 0])).await;
    assert_eq!(offsets(&delivery(&mut consumer).await), [0, 1]);
    eventually("the delay is named", async || explain(&client).await.delays_ignored == 1).await;
    eventually("both are lag", async || {
        let lag = lag(&client).await.lag.unwrap_or_default();
        (lag.messages, lag.delayed_messages) == (2, 0)
    })
    .await;
}
