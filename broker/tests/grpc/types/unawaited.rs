//! Accepts that no caller waits for. The time limit is a year unless a test is about it, so only the rule under test can flush.

use geminga_proto::{
    admin::v1::{DrainBrokerRequest, SetPoliciesRequest},
    v1::{ConsumeFrame, Credit, Flush, Leave, Ping, Policies, subscriber_client::SubscriberClient},
};

use super::*;
use crate::harness::Pair;

const KINDS: [SubscriptionType; 4] = [
    SubscriptionType::Exclusive,
    SubscriptionType::Failover,
    SubscriptionType::Shared,
    SubscriptionType::KeyShared,
];
const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);

async fn holding_for(time: Duration) -> (Cluster, Client) {
    let cluster = Cluster::start_with(|config| config.limits.accept_hold_max = time).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    (cluster, client)
}

/// Publishes, receives and accepts these messages one by one. Each accept has its offset as its token. On return the broker has
/// taken all accepts.
async fn accept_unawaited(client: &Client, consumer: &mut Consumer, offsets: std::ops::Range<u64>) {
    let mut producer = client.producer(TOPIC).await;
    for token in offsets {
        producer.publish(1, "x").await;
        let verb = Some(accept(&delivery(consumer).await));
        consumer
            .send(Frame::Settle(Settle { token, unawaited: true, verb, txn: String::new() }))
            .await;
    }
    consumer.send(Frame::Ping(Ping { token: 1 })).await;
}

/// As [`accept_unawaited`], and none of the accepts is answered yet.
async fn hold(client: &Client, consumer: &mut Consumer, offsets: std::ops::Range<u64>) {
    accept_unawaited(client, consumer, offsets).await;
    assert!(matches!(consumer.reply().await, Ok(Some(Reply::Pong(_)))));
}

/// The tokens of the next answers.
async fn confirmed(consumer: &mut Consumer, count: usize) -> Vec<u64> {
    let mut tokens = Vec::new();
    while tokens.len() < count {
        match consumer.reply().await.expect("no refusal").expect("the stream goes on") {
            Reply::Settled(settled) => tokens.push(settled.token),
            Reply::SettleRefused(refused) => tokens.push(refused.token),
            _ => {}
        }
    }
    tokens
}

fn cursor_entries(cluster: &Cluster) -> u64 {
    cluster.managed_metrics.settle_entries.get()
}

#[tokio::test]
async fn ten_messages_with_unawaited_accepts_add_at_most_two_entries_to_their_own() {
    for kind in KINDS {
        let (cluster, client) = holding_for(YEAR).await;
        let mut consumer = consumer(&client, "one", &settings(kind)).await;
        hold(&client, &mut consumer, 0..1).await;
        consumer.send(Frame::Flush(Flush {})).await;
        assert_eq!(confirmed(&mut consumer, 1).await, [0]);
        let before = cursor_entries(&cluster);
        hold(&client, &mut consumer, 1..11).await;
        assert_eq!(cursor_entries(&cluster), before, "{kind:?}");
        consumer.send(Frame::Flush(Flush {})).await;
        assert_eq!(confirmed(&mut consumer, 10).await, Vec::from_iter(1..11));
        assert!(cursor_entries(&cluster) <= before + 2, "{kind:?}");
        assert_eq!(explain(&client).await.mark_delete_next, 11);
    }
}

#[tokio::test]
async fn a_held_accept_is_written_when_its_time_is_over() {
    let (_cluster, client) = holding_for(Duration::from_millis(20)).await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Shared)).await;
    accept_unawaited(&client, &mut consumer, 0..1).await;
    assert_eq!(confirmed(&mut consumer, 1).await, [0]);
}

#[tokio::test]
async fn an_awaited_or_refused_settle_is_answered_at_once_and_after_the_held_ones() {
    let (_cluster, client) = holding_for(YEAR).await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Exclusive)).await;
    hold(&client, &mut consumer, 0..2).await;
    consumer
        .send(Frame::Settle(Settle { token: 9, unawaited: true, verb: None, txn: String::new() }))
        .await;
    assert_eq!(confirmed(&mut consumer, 3).await, [0, 1, 9]);
    hold(&client, &mut consumer, 2..4).await;
    publish(&client, 1, 1).await;
    let verb = Some(accept(&delivery(&mut consumer).await));
    consumer
        .send(Frame::Settle(Settle { token: 4, unawaited: false, verb, txn: String::new() }))
        .await;
    assert_eq!(confirmed(&mut consumer, 3).await, [2, 3, 4]);
}

#[tokio::test]
async fn held_accepts_never_reach_the_limit_of_settles_in_flight() {
    let cluster = Cluster::start_with(|config| {
        (config.limits.accept_hold_max, config.limits.settles_in_flight_max) = (YEAR, 8);
    })
    .await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Exclusive)).await;
    accept_unawaited(&client, &mut consumer, 0..4).await;
    assert_eq!(confirmed(&mut consumer, 4).await, [0, 1, 2, 3]);
}

#[tokio::test]
async fn held_accepts_count_when_their_consumer_leaves_or_is_lost() {
    let (cluster, client) = holding_for(YEAR).await;
    let shared = settings(SubscriptionType::Shared);
    let mut leaving = consumer(&client, "one", &shared).await;
    hold(&client, &mut leaving, 0..2).await;
    leaving.send(Frame::Leave(Leave {})).await;
    assert_eq!(confirmed(&mut leaving, 2).await, [0, 1]);
    let doomed = Doomed::of(&cluster).await;
    let mut lost = consumer(&doomed.client, "two", &shared).await;
    hold(&client, &mut lost, 2..4).await;
    drop(doomed);
    eventually("they are settled", async || explain(&client).await.mark_delete_next == 4).await;
}

#[tokio::test]
async fn a_broker_that_stops_writes_and_confirms_held_accepts() {
    for kind in [SubscriptionType::Exclusive, SubscriptionType::Shared] {
        let (mut cluster, client) = holding_for(YEAR).await;
        let mut consumer = consumer(&client, "one", &settings(kind)).await;
        hold(&client, &mut consumer, 0..2).await;
        let stopped = cluster.broker.take().expect("it runs").shutdown(TIMEOUT);
        let (_, tokens) = tokio::join!(stopped, async move { confirmed(&mut consumer, 2).await });
        assert_eq!(tokens, [0, 1]);
    }
}

#[tokio::test]
async fn a_move_writes_held_accepts_before_the_next_owner_serves() {
    let pair = Pair::start(|config| config.limits.accept_hold_max = YEAR).await;
    let mut client = pair.cluster.client().await;
    client.topic(TOPIC, 1).await;
    let id = client.placed(TOPIC).await.remove(0);
    if id == "broker-1" {
        client = Client::of(&pair.other).await;
    }
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Exclusive)).await;
    hold(&client, &mut consumer, 0..2).await;
    client
        .admin()
        .drain_broker(DrainBrokerRequest { id, cancel: false, balance: false })
        .await
        .expect("asked");
    assert_eq!(confirmed(&mut consumer, 2).await, [0, 1]);
    assert!(matches!(consumer.reply().await, Ok(Some(Reply::GoAway(_)))));
}

#[tokio::test]
async fn no_accept_is_held_while_the_backlog_is_near_its_quota() {
    let (_cluster, client) = holding_for(YEAR).await;
    let mut consumer = consumer(&client, "one", &settings(SubscriptionType::Exclusive)).await;
    hold(&client, &mut consumer, 0..2).await;
    let policies = Some(Policies { backlog_quota_bytes: Some(16), ..Policies::default() });
    let set = SetPoliciesRequest { scope: TOPIC.into(), policies, unset: Vec::new() };
    client.admin().set_policies(set).await.expect("set");
    eventually("they are settled", async || explain(&client).await.mark_delete_next == 2).await;
}

#[tokio::test]
async fn accepts_are_taken_while_the_consumer_reads_nothing() {
    let (cluster, client) = holding_for(Duration::from_millis(20)).await;
    let exclusive = settings(SubscriptionType::Exclusive);
    let mut consumer = consumer(&cluster.client().await, "one", &exclusive).await;
    let mut producer = client.producer(TOPIC).await;
    let mut accepts = Vec::new();
    for token in 0..3 {
        producer.publish(1, "x").await;
        let verb = Some(accept(&delivery(&mut consumer).await));
        accepts.push(Settle { token, unawaited: token > 0, verb, txn: String::new() });
    }
    for _ in 0..16 {
        producer.publish(1, vec![0; 1 << 20]).await;
    }
    let is_stalled = async || held(&explain(&client).await, HeldBy::SlowConnection) > 0;
    eventually("its window is closed", is_stalled).await;
    for settle in accepts {
        consumer.send(Frame::Settle(settle)).await;
    }
    eventually("they are settled", async || explain(&client).await.mark_delete_next == 3).await;
}

#[tokio::test]
async fn an_accept_that_arrives_together_with_the_end_of_its_connection_counts() {
    let (cluster, client) = holding_for(YEAR).await;
    let (frames, outbound) = futures::channel::mpsc::unbounded();
    let send = |frame| frames.unbounded_send(ConsumeFrame { frame: Some(frame) }).expect("open");
    send(Frame::Open(open("one", &settings(SubscriptionType::Shared))));
    send(Frame::Credit(Credit { messages: 1, bytes: 1 << 20 }));
    // Without a socket, the broker learns of the accept and of the end in the same moment.
    let mut subscriber = SubscriberClient::new(cluster.broker().services());
    let mut replies = subscriber.consume(outbound).await.expect("begun").into_inner();
    replies.message().await.expect("opened");
    publish(&client, 1, 1).await;
    let reply = replies.message().await.expect("no refusal").and_then(|reply| reply.reply);
    let Some(Reply::Delivery(delivery)) = reply else { panic!("not a delivery: {reply:?}") };
    send(Frame::Settle(Settle {
        token: 0,
        unawaited: true,
        verb: Some(accept(&delivery)),
        txn: String::new(),
    }));
    drop(replies);
    eventually("it is settled", async || explain(&client).await.mark_delete_next == 1).await;
}
