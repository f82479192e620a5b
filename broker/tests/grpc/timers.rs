//! The timers of all subscriptions share one budget, and a load leaves distant messages in storage.

use std::time::UNIX_EPOCH;

use geminga_proto::{
    admin::v1::CancelDelayedRequest,
    v1::{HeldBy, OpenConsume, SubscriptionType},
};

use crate::{
    harness::{Client, Cluster, Consumer, SHORT_DEADLINE_MS, eventually},
    types::{
        TOPIC, accept, delays::delayed, delivery, explain, held, offsets, one, open, publish,
        publish_batch, release, reopened, settings, settle,
    },
};

/// Enough for 1,000 timers.
const BUDGET_BYTES: u64 = 200_000;
const MEMORY: &str = "geminga_broker_dispatch_timers_memory_bytes";
const DAY_MS: u64 = 86_400_000;

async fn consumers(client: &Client) -> Vec<Consumer> {
    let mut all = Vec::new();
    for (n, kind) in
        [SubscriptionType::Shared, SubscriptionType::KeyShared].repeat(2).into_iter().enumerate()
    {
        let open = OpenConsume { subscription: format!("s{n}"), ..open("one", &settings(kind)) };
        all.push(reopened(client, open).await);
    }
    all
}

/// Publishes a message that is due soon. When all consumers have it, their dispatchers have passed everything before it.
async fn pass_a_near_message(client: &Client, consumers: &mut [Consumer]) {
    let batch = delayed(&[SHORT_DEADLINE_MS]);
    let due_ms = batch.index.as_ref().expect("set").deliver_at_ms[0];
    let offset = publish_batch(client, batch).await;
    for consumer in consumers {
        let got = delivery(consumer).await;
        let now_ms = UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64;
        assert!(now_ms >= due_ms, "never early");
        assert_eq!(offsets(&got), [offset]);
        settle(consumer, accept(&got)).await.expect("settled");
    }
}

#[tokio::test]
async fn distant_messages_of_many_subscriptions_stay_within_one_budget_also_after_a_crash() {
    let mut cluster =
        Cluster::start_with(|config| config.limits.timers_bytes_max = BUDGET_BYTES).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut before = consumers(&client).await;
    let scattered: Vec<u64> = (0..2_000).map(|n| DAY_MS + n * 617 % 2_000 * 1_000).collect();
    for _ in 0..10 {
        publish_batch(&client, delayed(&scattered)).await;
    }
    // A timer for each message and subscription would take 80 budgets. Deferred messages take a little beyond the budget.
    let within = 1..BUDGET_BYTES * 5 / 4;
    pass_a_near_message(&client, &mut before).await;
    assert!(within.contains(&cluster.metric(MEMORY)), "{}", cluster.metric(MEMORY));
    let of_tenant = r#"geminga_broker_tenant_memory_bytes{tenant="public",kind="timers"}"#;
    assert!(within.contains(&cluster.metric(of_tenant)), "{}", cluster.metric(of_tenant));

    cluster.kill().await;
    drop(before);
    eventually("the timers are given back", async || cluster.metric(MEMORY) == 0).await;
    cluster.start_broker(|settings| settings.broker.limits.timers_bytes_max = BUDGET_BYTES).await;
    let client = cluster.client().await;
    let mut after = consumers(&client).await;
    pass_a_near_message(&client, &mut after).await;
    assert!(within.contains(&cluster.metric(MEMORY)), "{}", cluster.metric(MEMORY));
}

#[tokio::test]
async fn after_a_crash_due_messages_arrive_without_a_read_of_the_distant_ones_before_them() {
    let mut cluster = Cluster::start_with(|_| {}).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    drop(consumers(&client).await);
    for _ in 0..50 {
        publish_batch(&client, delayed(&[DAY_MS; 2_000])).await;
    }
    cluster.kill().await;
    cluster.start_broker(|_| {}).await;
    let client = cluster.client().await;
    let read_batches = || cluster.metric("geminga_managed_ledger_cache_misses_total");
    let before = read_batches();
    let mut after = consumers(&client).await;
    pass_a_near_message(&client, &mut after).await;
    // Each of the four subscriptions would read all 50.
    assert!(read_batches() - before < 20, "{}", read_batches() - before);
}

#[tokio::test]
async fn retries_keep_to_the_budget_of_timers_and_are_charged_with_the_ack_holes() {
    const SEGMENTS: &str = r#"geminga_broker_tenant_memory_bytes{tenant="public",kind="segments"}"#;
    // Half of the 64 timers are for retries, less a reserve of an eighth.
    const RETRIES: u64 = 28;
    let cluster = Cluster::start_with(|config| config.limits.timers_bytes_max = 64 * 200).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut consumer = reopened(&client, open("one", &settings(SubscriptionType::Shared))).await;
    let idle_bytes = cluster.metric(SEGMENTS);
    for _ in 0..RETRIES {
        publish(&client, 2, 1).await;
        let (good, bad) = (delivery(&mut consumer).await, delivery(&mut consumer).await);
        settle(&mut consumer, accept(&good)).await.expect("settled");
        settle(&mut consumer, release(&bad, true, Some(3_600_000))).await.expect("released");
    }
    publish(&client, 1, 1).await;
    eventually("it waits", async || held(&explain(&client).await, HeldBy::HolesLimit) == 1).await;
    eventually("they are charged", async || cluster.metric(SEGMENTS) > idle_bytes).await;
    let cancel = CancelDelayedRequest {
        topic: TOPIC.into(),
        subscription: "s".into(),
        segment: 0,
        ranges: one(1),
    };
    client.admin().cancel_delayed(cancel).await.expect("cancelled");
    assert_eq!(offsets(&delivery(&mut consumer).await), [2 * RETRIES]);
}
