//! Delayed messages that wait in their topic's log: recalls, and groups that begin after the send.

use geminga_proto::{
    admin::v1::{ListDelayedRequest, UpdateTopicRequest},
    v1::{
        self, ReadFrom, SeekRequest, SubscriptionStart, SubscriptionType,
        messages_client::MessagesClient, read_from::From,
    },
};
use geminga_rocketmq::pb::{self, Code, System, Time};
use geminga_runtime::clock::{Clock, SystemClock};

use super::{
    TOPIC,
    client::{Mq, bodies, message, named, simple},
    create_group, restart_with_old_topic, started,
};
use crate::{
    harness::{Client, Cluster, TIMEOUT},
    newer::kill_and_hold_level,
    types::settings,
};

pub(super) const HOUR_MS: u64 = 3_600_000;

pub(crate) fn after(ms: u64) -> System {
    System { deliver_at: Some(Time::of_ms(SystemClock.now().0 + ms)), ..System::default() }
}

pub(crate) async fn recall(client: &Mq, topic: &str, handle: &str) -> Code {
    let request = pb::RecallRequest { topic: named(topic), handle: handle.into() };
    client.code("RecallMessage", request).await
}

async fn set_strict(cluster: &mut Cluster, is_strict: bool) -> Mq {
    let strict_publish = Some(is_strict);
    let request = UpdateTopicRequest { name: TOPIC.into(), strict_publish, ..Default::default() };
    cluster.client().await.admin().update_topic(request).await.expect("updated");
    super::restart_after_hours(cluster, 0).await; // the new broker's cache has the setting
    Mq::of(cluster.broker()).await
}

/// As [`started`], with a topic like those of earlier versions.
pub(crate) async fn with_delays_in_log() -> (Cluster, Mq) {
    let (mut cluster, _) = started().await;
    let client = set_strict(&mut cluster, false).await;
    (cluster, client)
}

/// The offsets of the group's messages that are not due.
async fn waiting(admin: &Client, group: &str) -> Vec<u64> {
    let (topic, subscription) = (TOPIC.into(), group.into());
    let request = ListDelayedRequest { topic, subscription, ..Default::default() };
    let listed = admin.admin().list_delayed(request).await.expect("listed").into_inner();
    listed.messages.iter().map(|one| one.offset).collect()
}

async fn backlog(cluster: &Cluster, group: &str) -> u64 {
    cluster
        .subscription(TOPIC, group)
        .await
        .cursors
        .iter()
        .map(|cursor| cursor.backlog_messages)
        .sum()
}

async fn seek_to_earliest(admin: &Client, group: &str) {
    let to = Some(ReadFrom { from: Some(From::At(SubscriptionStart::Earliest.into())) });
    let request =
        SeekRequest { topic: TOPIC.into(), subscription: group.into(), to, segment: None };
    admin.subscriber().seek(request).await.expect("moved");
}

/// Receives and acknowledges messages up to the one with this body, and returns their bodies in sorted order.
pub(super) async fn until(client: &Mq, group: &str, last: &str) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    let consume = async {
        while !all.iter().any(|body| body == last) {
            let messages = client.receive(simple("t", group)).await;
            all.extend(bodies(&messages).into_iter().map(str::to_owned));
            for message in &messages {
                assert_eq!(client.ack(group, message).await, Code::Ok);
            }
        }
    };
    tokio::time::timeout(TIMEOUT * 2, consume).await.expect("the last message arrives");
    all.sort();
    all
}

#[tokio::test]
async fn a_recall_cancels_its_own_message_on_every_group_and_no_other() {
    let (cluster, client) = with_delays_in_log().await;
    let admin = cluster.client().await;
    let handle = client.send("recalled", after(HOUR_MS)).await.recall_handle;
    for (group, kind) in [("g", SubscriptionType::Shared), ("h", SubscriptionType::KeyShared)] {
        create_group(&admin, TOPIC, group, settings(kind)).await;
    }
    admin.topic("public/default/u", 1).await;
    client.send("kept", after(HOUR_MS)).await;
    let due = client.send("due", after(0)).await.recall_handle;
    let forged = format!("AAAAAAAAAAAAAAAB{}", &handle[16..]); // the offset 1
    for (topic, handle) in
        [("t", due.as_str()), ("t", forged.as_str()), ("u", handle.as_str()), ("t", "")]
    {
        assert_eq!(recall(&client, topic, handle).await, Code::BadRequest, "{topic} {handle}");
    }
    // This returns once the cache has both groups.
    assert_eq!(until(&client, "last", "due").await, ["due"]);
    for _ in 0..2 {
        assert_eq!(recall(&client, "t", &handle).await, Code::Ok);
    }
    for group in ["g", "h"] {
        assert_eq!((waiting(&admin, group).await, backlog(&cluster, group).await), (vec![1], 2));
    }
}

#[tokio::test]
async fn a_recall_holds_after_a_crash_for_later_groups_and_after_a_seek() {
    let (mut cluster, client) = with_delays_in_log().await;
    let handle = client.send("recalled", after(8_000)).await.recall_handle;
    assert_eq!(recall(&client, "t", &handle).await, Code::Ok, "the topic has no group yet");
    let tomorrow = client.send("tomorrow", after(24 * HOUR_MS)).await.recall_handle;
    assert_eq!(recall(&client, "t", &tomorrow).await, Code::Ok);
    client.send("kept", after(8_500)).await;
    cluster.kill().await;
    cluster.start_broker(|_| {}).await;
    let (client, admin) = (Mq::of(cluster.broker()).await, cluster.client().await);
    create_group(&admin, TOPIC, "fifo", settings(SubscriptionType::KeyShared)).await;
    assert!(!waiting(&admin, "fifo").await.contains(&1));
    for group in ["g", "fifo"] {
        assert_eq!(until(&client, group, "kept").await, ["kept"]);
        seek_to_earliest(&admin, group).await;
        assert_eq!(until(&client, group, "kept").await, ["kept"]);
        assert_eq!(backlog(&cluster, group).await, 0);
    }
    assert_eq!(recall(&client, "t", &handle).await, Code::Ok, "a repeat after its time");
}

#[tokio::test]
async fn a_recall_is_refused_while_an_older_node_could_meet_its_record() {
    let (mut cluster, client) = with_delays_in_log().await;
    let handle = client.send("recalled", after(HOUR_MS)).await.recall_handle;
    kill_and_hold_level(&mut cluster, 15).await;
    cluster.start_broker(|_| {}).await;
    let request = pb::RecallRequest { topic: named("t"), handle };
    let answer: pb::Answer = Mq::of(cluster.broker()).await.call("RecallMessage", request).await;
    let status = answer.status.expect("a status");
    assert!(status.message.contains("until every node is upgraded"), "{status:?}");
}

/// `kind` is the type that the later group has on another topic, and so gets on this one.
async fn a_later_group_gets_the_messages_that_are_due_after_its_start(kind: SubscriptionType) {
    let (mut cluster, client) = with_delays_in_log().await;
    let admin = cluster.client().await;
    admin.topic("public/default/u", 1).await;
    create_group(&admin, "public/default/u", "second", settings(kind)).await;
    client.send("before", System::default()).await;
    // The first three share a span, so a new owner cannot tell them apart without a read.
    let batch = [
        ("tomorrow", after(24 * HOUR_MS)),
        ("between", System::default()),
        ("next day", after(24 * HOUR_MS)),
        ("was due", after(500)),
        ("recalled", after(24 * HOUR_MS)),
    ];
    let messages = batch.map(|(body, system)| message("t", body, system)).to_vec();
    let sent: pb::SendResponse = client.call("SendMessage", pb::SendRequest { messages }).await;
    assert_eq!(recall(&client, "t", &sent.receipts[4].recall_handle).await, Code::Ok);
    assert_eq!(until(&client, "first", "was due").await, ["before", "between", "was due"]);
    restart_with_old_topic(&mut cluster).await;
    let (client, admin) = (Mq::of(cluster.broker()).await, cluster.client().await);
    client.send("soon", after(8_000)).await;
    client.send("just before", System::default()).await;

    assert_eq!(until(&client, "second", "soon").await, ["soon"]);
    assert_eq!(
        cluster.subscription(TOPIC, "second").await.settings.expect("settings").r#type(),
        kind
    );
    assert_eq!(
        (waiting(&admin, "second").await, backlog(&cluster, "second").await),
        (vec![1, 3], 2)
    );
    seek_to_earliest(&admin, "second").await;
    client.send("last", after(500)).await;
    let all = ["before", "between", "just before", "last", "soon", "was due"];
    assert_eq!(until(&client, "second", "last").await, all, "a seek ends the rule of the start");
}

#[tokio::test]
async fn a_later_group_of_an_old_topic_gets_the_messages_that_are_due_after_its_start() {
    a_later_group_gets_the_messages_that_are_due_after_its_start(SubscriptionType::Shared).await;
}

#[tokio::test]
async fn a_later_fifo_group_of_an_old_topic_gets_the_messages_that_are_due_after_its_start() {
    a_later_group_gets_the_messages_that_are_due_after_its_start(SubscriptionType::KeyShared).await;
}

#[tokio::test]
async fn a_native_delivery_time_and_priority_reach_a_consumer() {
    let (cluster, client) = with_delays_in_log().await;
    let admin = cluster.client().await;
    create_group(&admin, TOPIC, "g", settings(SubscriptionType::Shared)).await;
    let due = v1::Message { deliver_at_ms: Some(9_000), priority: Some(7), ..Default::default() };
    let request =
        v1::SendRequest { topic: TOPIC.into(), messages: vec![due], ..Default::default() };
    MessagesClient::new(admin.channel.clone()).send(request).await.expect("sent");
    let system = client.receive(simple("t", "g")).await.remove(0).system.expect("set");
    assert_eq!((system.deliver_at, system.priority), (Some(Time::of_ms(9_000)), Some(7)));
}

#[tokio::test]
async fn a_recall_handle_outlasts_the_switch_to_scheduled_messages() {
    let (mut cluster, client) = with_delays_in_log().await;
    create_group(&cluster.client().await, TOPIC, "g", settings(SubscriptionType::Shared)).await;
    let handle = client.send("in the log", after(HOUR_MS)).await.recall_handle;
    let client = set_strict(&mut cluster, true).await;
    client.send("scheduled", after(HOUR_MS)).await;
    let admin = cluster.client().await;
    assert_eq!(waiting(&admin, "g").await, [0]);
    assert_eq!(recall(&client, "t", &handle).await, Code::Ok);
    assert!(waiting(&admin, "g").await.is_empty());
}
