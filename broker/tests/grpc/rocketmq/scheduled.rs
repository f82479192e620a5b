//! Delayed messages that enter their topic only when they are due.

use std::time::Duration;

use geminga_metadata::{MetadataStore, keys};
use geminga_proto::{
    SCHEDULED_SEGMENT,
    admin::v1::{
        CancelDelayedRequest, CreateSubscriptionRequest, DeleteTopicRequest,
        DescribeMessageRequest, DescribeTopicRequest, DrainBrokerRequest, FindMessagesRequest,
        ListDelayedRequest, MessageState,
    },
    ids::SegmentId,
    v1::{
        BacklogAction, OffsetRange, Overflow, Policies, QueueSettings, SubscriptionStart,
        SubscriptionType,
    },
};
use geminga_rocketmq::pb::{self, Code, System};
use geminga_runtime::telemetry::MetricsRegistry;

use super::{
    TOPIC,
    client::{Mq, message, simple, system},
    create_group,
    delayed::{HOUR_MS, after, recall, until},
    started,
};
use crate::{
    console::console,
    harness::{Client, Cluster, Pair, Settings, eventually},
    newer::kill_and_hold_level,
    tier::set,
    types::settings,
};

const PUBLISHED: &str = "geminga_broker_scheduled_published_total";

/// Waits until so many messages are in the topic, and so many are scheduled.
async fn await_counts(cluster: &Cluster, expected: (u64, Option<u64>)) {
    let client = cluster.client().await;
    eventually(&format!("the counts are {expected:?}"), async || {
        let request = DescribeTopicRequest { name: TOPIC.into() };
        let topic = client.admin().describe_topic(request).await.expect("described").into_inner();
        let stored: u64 = topic.segments.iter().map(|state| state.next_offset).sum();
        (stored, topic.scheduled_messages) == expected
    })
    .await;
}

async fn send_all(client: &Mq, messages: Vec<pb::Message>) -> Code {
    client.code("SendMessage", pb::SendRequest { messages }).await
}

#[tokio::test]
async fn a_scheduled_message_enters_its_topic_when_due_and_a_recalled_one_never() {
    let (cluster, client) = started().await;
    let batch = [
        ("distant", after(HOUR_MS)),
        ("now", System::default()),
        ("recalled", after(6_000)),
        ("soon", after(6_500)),
    ];
    let messages = batch.map(|(body, system)| message("t", body, system)).to_vec();
    let sent: pb::SendResponse = client.call("SendMessage", pb::SendRequest { messages }).await;
    let handle = |place: usize| sent.receipts[place].recall_handle.as_str();
    assert_eq!((handle(1), recall(&client, "t", handle(2)).await), ("", Code::Ok));
    assert_eq!(until(&client, "g", "now").await, ["now"]);
    await_counts(&cluster, (2, Some(1))).await;
    let soon = client.receive(simple("t", "g")).await.remove(0);
    assert_eq!(soon.body, "soon");
    let ms = |time: Option<pb::Time>| time.and_then(pb::Time::ms).expect("a time");
    assert!(ms(system(&soon).stored_at) >= ms(system(&soon).deliver_at));
    assert_eq!(recall(&client, "t", handle(3)).await, Code::BadRequest);
    assert_eq!(recall(&client, "t", handle(0)).await, Code::Ok);
    await_counts(&cluster, (2, Some(0))).await;
    assert_eq!(cluster.metric("geminga_broker_dispatch_dead_letters_total"), 0);
}

#[tokio::test]
async fn a_scheduled_message_needs_no_client_after_a_crash_and_an_unload() {
    let (mut cluster, client) = started().await;
    client.send("distant", after(HOUR_MS)).await;
    client.send("soon", after(8_000)).await;
    cluster.kill().await;
    cluster.registry = MetricsRegistry::new();
    let eager = |all: &mut Settings| all.broker.unload_after = Duration::from_millis(100);
    cluster.start_broker(eager).await;
    eventually("it is published", async || cluster.metric(PUBLISHED) == 1).await;
    await_counts(&cluster, (1, Some(1))).await;
}

#[tokio::test]
async fn scheduled_messages_wait_for_a_full_topic_and_a_crash_repeats_none() {
    let (mut cluster, client) = started().await;
    let (backlog_max_messages, overflow) = (Some(2), Overflow::Reject.into());
    let request = CreateSubscriptionRequest {
        topic: TOPIC.into(),
        name: "g".into(),
        start: SubscriptionStart::Earliest.into(),
        settings: Some(settings(SubscriptionType::Shared)),
        queue: Some(QueueSettings { backlog_max_messages, overflow, ..QueueSettings::default() }),
    };
    cluster.client().await.admin().create_subscription(request).await.expect("created");
    let (all, due) = (["a", "b", "c", "d"], after(3_000));
    let messages = all.map(|body| message("t", body, due.clone())).to_vec();
    assert_eq!(send_all(&client, messages).await, Code::Ok);
    eventually("two fit", async || cluster.metric(PUBLISHED) == 2).await;
    assert_eq!(send_all(&client, vec![message("u", "other", after(500))]).await, Code::Ok);
    assert_eq!(client.receive(simple("u", "h")).await.len(), 1, "another topic does not wait");

    cluster.kill().await;
    cluster.start_broker(|_| {}).await;
    assert_eq!(until(&Mq::of(cluster.broker()).await, "g", "d").await, all);
    await_counts(&cluster, (4, Some(0))).await;
}

#[tokio::test]
async fn scheduled_messages_reach_the_segments_of_any_broker_and_outlast_the_topics_ttl() {
    let pair = Pair::start(|_| {}).await;
    let admin = pair.cluster.client().await;
    let short = Policies { ttl_ms: Some(1_000), retention_ms: Some(0), ..Policies::default() };
    set(&admin, "public", short, &[]).await;
    admin.topic(TOPIC, 8).await;
    for broker in [pair.cluster.broker(), &pair.other] {
        let keyed = |n: u64| System { message_group: Some(n.to_string()), ..after(4_000 - n) };
        let messages = (0..200).map(|n| message("t", "x", keyed(n))).collect();
        assert_eq!(send_all(&Mq::of(broker).await, messages).await, Code::Ok);
    }
    await_counts(&pair.cluster, (400, Some(0))).await;
}

#[tokio::test]
async fn a_scheduled_message_is_admitted_at_the_send() {
    let cluster = Cluster::start().await;
    let (admin, client) = (cluster.client().await, Mq::of(cluster.broker()).await);
    let closed = Policies { publish_messages_per_s: Some(0), ..Policies::default() };
    set(&admin, "public", closed, &[]).await;
    admin.topic(TOPIC, 1).await;
    let code = send_all(&client, vec![message("t", "x", after(HOUR_MS))]).await;
    assert_eq!(code, Code::TooManyRequests);
    await_counts(&cluster, (0, None)).await;
}

#[tokio::test]
async fn scheduled_messages_are_deleted_with_their_topic() {
    let (cluster, client) = started().await;
    client.send("distant", after(HOUR_MS)).await;
    await_counts(&cluster, (0, Some(1))).await;
    let topic = cluster.topic_id(TOPIC).await.scheduled_log();
    let request = DeleteTopicRequest { name: TOPIC.into() };
    cluster.client().await.admin().delete_topic(request).await.expect("deleted");
    for key in [keys::topic(topic), keys::segment_list(SegmentId { topic, segment: 0 })] {
        assert!(cluster.own_store().get(&key).await.expect("read").1.is_none(), "{key}");
    }
}

#[tokio::test]
async fn a_delayed_message_waits_in_the_log_while_an_older_node_may_run() {
    let (mut cluster, _) = started().await;
    kill_and_hold_level(&mut cluster, 16).await;
    cluster.start_broker(|_| {}).await;
    Mq::of(cluster.broker()).await.send("distant", after(HOUR_MS)).await;
    await_counts(&cluster, (1, None)).await;
}

#[tokio::test]
async fn scheduled_messages_are_listed_found_and_cancelled_at_any_broker() {
    let pair = Pair::start(|_| {}).await;
    let admins = [pair.cluster.client().await, Client::of(&pair.other).await];
    admins[0].topic(TOPIC, 1).await;
    create_group(&admins[0], TOPIC, "g", settings(SubscriptionType::Shared)).await;
    let segment = SCHEDULED_SEGMENT;
    let listed = async |admin: &Client| {
        let (topic, subscription) = (TOPIC.to_owned(), "g".to_owned());
        let request = ListDelayedRequest { topic, subscription, segment, ..Default::default() };
        let page = admin.admin().list_delayed(request).await.expect("listed").into_inner();
        Vec::from_iter(page.messages.iter().map(|one| one.offset))
    };
    assert!(listed(&admins[0]).await.is_empty());
    let all = [("x cancelled", HOUR_MS), ("x kept", 2 * HOUR_MS), ("x due", 1_000)];
    let messages = all.map(|(body, ms)| message("t", body, after(ms))).to_vec();
    assert_eq!(send_all(&Mq::of(&pair.other).await, messages).await, Code::Ok);
    await_counts(&pair.cluster, (1, Some(2))).await;
    eventually("both are listed", async || listed(&admins[1]).await == [0, 1]).await;

    for (admin, expected) in admins.iter().zip([1, 0]) {
        let (topic, ranges) = (TOPIC.to_owned(), vec![OffsetRange { first: 0, last: 0 }]);
        let request = CancelDelayedRequest { topic, subscription: "g".into(), segment, ranges };
        let done = admin.admin().cancel_delayed(request).await.expect("cancelled").into_inner();
        assert_eq!((done.cancelled, listed(admin).await), (expected, vec![1]));

        let (namespace, topic) = ("public/default".to_owned(), TOPIC.to_owned());
        let mut request = FindMessagesRequest {
            namespace,
            topic,
            text: "x".into(),
            messages_max: 1,
            ..Default::default()
        };
        for (segment, body) in [(segment, "x kept"), (0, "x due")] {
            let page =
                console(admin).find_messages(request.clone()).await.expect("found").into_inner();
            let value = page.messages[0].message.as_ref().expect("a message").value();
            assert_eq!((page.messages[0].segment, value), (segment, body.as_bytes()));
            request.page_token = page.next_page_token;
        }
        let at = |offset| DescribeMessageRequest {
            topic: TOPIC.into(),
            segment,
            offset,
            ..Default::default()
        };
        let kept = console(admin).describe_message(at(1)).await.expect("described").into_inner();
        assert_eq!(kept.subscriptions[0].state(), MessageState::Delayed);
        assert!(console(admin).describe_message(at(0)).await.is_err());
    }
    await_counts(&pair.cluster, (1, Some(1))).await;
}

#[tokio::test]
async fn scheduled_messages_are_published_once_while_their_segments_move() {
    let pair = Pair::start(|_| {}).await;
    let admin = pair.cluster.client().await;
    admin.topic(TOPIC, 8).await;
    let keyed = |n: u64| System { message_group: Some(n.to_string()), ..after(25 * n) };
    let mut messages = Vec::from_iter((0..200).map(|n| message("t", "x", keyed(n))));
    messages.push(message("t", "distant", after(HOUR_MS)));
    assert_eq!(send_all(&Mq::of(&pair.other).await, messages).await, Code::Ok);
    // Either of them may have the hidden topic.
    for id in ["broker-0", "broker-1"] {
        let drain = |cancel| DrainBrokerRequest { id: id.into(), cancel, balance: false };
        admin.admin().drain_broker(drain(false)).await.expect("begun");
        eventually("its segments have moved", async || {
            admin.places(TOPIC).await.iter().all(|place| place.broker != id)
        })
        .await;
        admin.admin().drain_broker(drain(true)).await.expect("cancelled");
    }
    await_counts(&pair.cluster, (200, Some(1))).await;
}

#[tokio::test]
async fn scheduled_messages_that_are_newer_than_the_backup_are_published_after_a_restore() {
    let (mut cluster, client) = started().await;
    let backup = cluster.backup().await;
    client.send("distant", after(HOUR_MS)).await;
    client.send("before", after(500)).await;
    await_counts(&cluster, (1, Some(1))).await;
    client.send("after", after(6_000)).await;
    let parts = cluster.begin_restore(&backup).await;
    let report = Box::pin(geminga_broker::restore::finish(parts)).await.expect("restored");
    assert_eq!(report.problems, Vec::<String>::new());
    cluster.start_broker(|_| {}).await;
    assert_eq!(until(&Mq::of(cluster.broker()).await, "g", "after").await, ["after", "before"]);
    await_counts(&cluster, (2, Some(1))).await;
}

#[tokio::test]
async fn a_topic_over_its_backlog_quota_refuses_a_scheduled_message_at_the_send() {
    let cluster = Cluster::start().await;
    let (admin, client) = (cluster.client().await, Mq::of(cluster.broker()).await);
    let (backlog_quota_bytes, backlog_action) = (Some(1), Some(BacklogAction::Reject.into()));
    let quota = Policies { backlog_quota_bytes, backlog_action, ..Policies::default() };
    set(&admin, "public", quota, &[]).await;
    admin.topic(TOPIC, 1).await;
    create_group(&admin, TOPIC, "g", settings(SubscriptionType::Shared)).await;
    let send = |system| send_all(&client, vec![message("t", "x", system)]);
    eventually("it is full", async || send(System::default()).await != Code::Ok).await;
    assert_eq!(send(after(HOUR_MS)).await, Code::TooManyRequests);
    let log = keys::topic(cluster.topic_id(TOPIC).await.scheduled_log());
    assert!(cluster.own_store().get(&log).await.expect("read").1.is_none());
}
