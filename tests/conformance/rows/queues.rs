//! Filters, priorities, expiry, length limits and purge.

use std::{collections::BTreeSet, sync::Arc};

use geminga_proto::{
    SUBJECT_HEADER,
    admin::v1::{CreateSubscriptionRequest, ListSubscriptionsRequest, PurgeSubscriptionRequest},
    dead_letter::EXPIRED,
    index::Schedule,
    reason::Reason,
    v1::{
        ExpiredAction, HeldBy, OpenConsume, Overflow, PublishRequest, QueueSettings,
        SubscriptionStart,
    },
};

use super::{HOUR_MS, dead_letter::dead_letters, shared, topic};
use crate::{
    client::{Client, Outgoing, batch, numbered, passing, reason, retrying},
    consumer::{Got, at_offset, open},
    harness::eventually,
    world::World,
};

/// Creates a topic, unless it exists, and a shared subscription from its earliest message.
async fn subscribe(client: &Client, topic: &str, name: &str, queue: QueueSettings) {
    client.topic(topic, 1).await;
    let request = CreateSubscriptionRequest {
        topic: topic.to_owned(),
        name: name.to_owned(),
        start: SubscriptionStart::Earliest.into(),
        settings: Some(shared()),
        queue: Some(queue),
    };
    retrying("subscribe", async || client.admin().create_subscription(request.clone()).await).await;
}

/// One batch, with a message for each schedule.
fn scheduled(topic: &str, schedules: &[Schedule]) -> PublishRequest {
    let mut batch = batch(0, &numbered(schedules.len()));
    batch.index.get_or_insert_default().set_schedules(schedules.iter().copied());
    let (topic, segment, batch) = (topic.to_owned(), Some(0), Some(batch));
    PublishRequest { topic, segment, batch, ..PublishRequest::default() }
}

async fn publish(client: &Client, topic: &str, schedules: &[Schedule]) {
    let request = scheduled(topic, schedules);
    retrying("publish", async || client.publisher().publish(request.clone()).await).await;
}

async fn backlog_becomes(client: &Client, topic: &str, name: &str, messages: u64) {
    eventually(&format!("{name} has a backlog of {messages}"), async || {
        let cursors = client.describe(topic, name).await.cursors;
        (cursors.first()?.backlog_messages == messages).then_some(())
    })
    .await;
}

async fn purge(client: &Client, topic: &str) -> u64 {
    let request = PurgeSubscriptionRequest { topic: topic.to_owned(), name: "work".into() };
    retrying("purge", async || client.admin().purge_subscription(request.clone()).await)
        .await
        .purged
}

/// The offsets of the next messages of the subscription `work`, which are accepted one by one.
async fn work_off(client: &Client, topic: &str, count: usize) -> Vec<u64> {
    let mut consumer = client.consume(open(topic, "work", "a"), 0).await;
    let mut offsets = Vec::new();
    for _ in 0..count {
        consumer.grant(1).await;
        let got = consumer.next().await;
        consumer.accept(&got).await;
        offsets.push(got.offset);
    }
    consumer.leave().await;
    offsets
}

fn offsets(all: &[Got]) -> Vec<u64> {
    all.iter().map(|got| got.offset).collect()
}

pub(crate) async fn filters_pass_each_match_once(world: Arc<World>) {
    let (topic, client) = (topic("filter"), world.client().await);
    let filter = "subject MATCHES 'order.*.eu' AND amount >= 10";
    let queue = |filter: &str| QueueSettings { filter: filter.into(), ..QueueSettings::default() };
    subscribe(&client, &topic, "work", queue(filter)).await;
    subscribe(&client, &topic, "none", queue("subject = 'never'")).await;
    let order = |n: u64| {
        let subject = ["order.paid.eu", "order.paid.us", "order.eu"][n as usize % 3];
        let headers =
            vec![(SUBJECT_HEADER.into(), subject.into()), ("amount".into(), n.to_string())];
        Outgoing { headers, ..Outgoing::new("order") }
    };
    let orders: Vec<Outgoing> = (0..120).map(order).collect();
    let matches: Vec<u64> = (12..120).step_by(3).collect();

    client.publish(&topic, 0, &orders[..60]).await;
    backlog_becomes(&client, &topic, "work", 16).await;
    let mut got = work_off(&client, &topic, 6).await;
    world.kill_owner(&topic).await;
    world.client().await.publish(&topic, 0, &orders[60..]).await;
    world.move_owner(&topic).await;
    let client = world.client().await;
    backlog_becomes(&client, &topic, "work", 30).await;
    got.extend(work_off(&client, &topic, 30).await);
    got.sort_unstable();
    assert_eq!(got, matches);
    for name in ["work", "none"] {
        backlog_becomes(&client, &topic, name, 0).await;
        let cursor = client.describe(&topic, name).await.cursors.remove(0);
        assert_eq!(cursor.mark_delete_next, 120, "{name} holds no storage");
    }

    let read = |filter: &str| OpenConsume {
        reader: Some(at_offset(0)),
        filter: filter.into(),
        ..open(&topic, "", "")
    };
    let mut reader = client.consume(read(filter), 1_000).await;
    assert_eq!(offsets(&reader.take(matches.len()).await), matches);
    reader.gets_nothing("no other message matches").await;
    let wrong = client.try_consume(read("subject = = 1")).await.err().expect("a syntax error");
    assert_eq!(reason(&wrong), Some(Reason::InvalidFilter), "{wrong:?}");
    assert!(wrong.message().contains("position 11"), "{wrong:?}");
}

pub(crate) async fn the_highest_priority_comes_first(world: Arc<World>) {
    let (topic, client) = (topic("priorities"), world.client().await);
    let queue = QueueSettings { priority_max: 9, ..QueueSettings::default() };
    subscribe(&client, &topic, "work", queue).await;
    let priority = |offset: u64| [0, 5, 9, 31][offset as usize % 4];
    let all = (0..60).map(|offset| Schedule { priority: priority(offset), ..Schedule::default() });
    for part in all.collect::<Vec<_>>().chunks(10) {
        publish(&client, &topic, part).await;
    }
    let mut expected: Vec<u64> = (0..60).collect();
    expected.sort_by_key(|offset| std::cmp::Reverse(priority(*offset).min(9)));
    for (round, expected) in expected.chunks(20).enumerate() {
        match round {
            1 => world.kill_owner(&topic).await,
            2 => world.move_owner(&topic).await,
            _ => {}
        }
        let client = world.client().await;
        eventually("the broker has read all priorities", async || {
            let held = client.explain(&topic, "work").await.held;
            held.iter().all(|held| held.by() != HeldBy::NotScouted).then_some(())
        })
        .await;
        assert_eq!(work_off(&client, &topic, 20).await, expected, "round {round}");
    }
}

pub(crate) async fn messages_expire_without_a_consumer(world: Arc<World>) {
    const TTL_MS: u64 = 1_500;
    let (topic, client) = (topic("message-ttl"), world.client().await);
    let expired = ExpiredAction::DeadLetter.into();
    let keeps = QueueSettings { ttl_ms: Some(HOUR_MS), expired, ..QueueSettings::default() };
    subscribe(&client, &topic, "work", keeps).await;
    let drops = QueueSettings { ttl_ms: Some(TTL_MS), ..QueueSettings::default() };
    subscribe(&client, &topic, "brief", drops).await;
    let brief = Schedule { ttl_ms: Some(TTL_MS), ..Schedule::default() };
    publish(&client, &topic, &[brief; 10]).await;
    publish(&client, &topic, &[Schedule::default(), brief, Schedule::default()]).await;
    world.kill_owner(&topic).await;

    let client = world.client().await;
    let mut dead = dead_letters(&client, &format!("{topic}~work~dlq")).await;
    let mut letters = dead.take(10).await;
    // The smaller TTL counts, so here all thirteen have expired. By then so has the one behind a longer-lived message.
    backlog_becomes(&client, &topic, "brief", 0).await;
    assert_eq!(work_off(&client, &topic, 2).await, [10, 12]);
    letters.push(dead.next().await);
    let mut origins = BTreeSet::new();
    for letter in &letters {
        let number = |name: &str| letter.headers[name].parse::<u64>().expect("a number");
        let published = number("geminga-origin-publish-time-ms");
        assert!(letter.publish_time_ms >= published + TTL_MS, "it expired early: {letter:?}");
        assert_eq!(letter.headers["geminga-reason"], EXPIRED);
        origins.insert(number("geminga-origin-offset"));
    }
    assert_eq!(origins, (0..10).chain([11]).collect::<BTreeSet<u64>>());
    backlog_becomes(&client, &topic, "work", 0).await;
    dead.gets_nothing("each has one dead letter").await;
}

pub(crate) async fn a_length_limit_drops_the_oldest(world: Arc<World>) {
    let (topic, client) = (topic("length-drop"), world.client().await);
    let queue = QueueSettings { backlog_max_messages: Some(10), ..QueueSettings::default() };
    subscribe(&client, &topic, "work", queue).await;
    subscribe(&client, &topic, "other", QueueSettings::default()).await;
    client.publish(&topic, 0, &numbered(25)).await;
    backlog_becomes(&client, &topic, "work", 10).await;
    world.move_owner(&topic).await;
    let client = world.client().await;
    client.publish(&topic, 0, &numbered(5)).await;
    backlog_becomes(&client, &topic, "work", 10).await;
    assert_eq!(work_off(&client, &topic, 10).await, Vec::from_iter(20..30));
    backlog_becomes(&client, &topic, "other", 30).await;
}

pub(crate) async fn a_length_limit_refuses_until_a_purge(world: Arc<World>) {
    let (topic, client) = (topic("length-reject"), world.client().await);
    let overflow = Overflow::Reject.into();
    let queue =
        QueueSettings { backlog_max_messages: Some(3), overflow, ..QueueSettings::default() };
    subscribe(&client, &topic, "work", queue).await;
    let one = [Schedule::default()];
    let is_refused = async |client: &Client| {
        eventually("the publish is refused as full", async || {
            let status =
                client.publisher().publish(scheduled(&topic, &one)).await.expect_err("full");
            assert!(passing(&status), "{status:?}");
            (reason(&status) == Some(Reason::SubscriptionFull)).then_some(())
        })
        .await;
    };
    for _ in 0..3 {
        publish(&client, &topic, &one).await;
    }
    is_refused(&client).await;
    world.kill_owner(&topic).await;
    let client = world.client().await;
    is_refused(&client).await;

    // A held message does not count, and is not purged.
    let mut consumer = client.consume(open(&topic, "work", "a"), 1).await;
    let held = consumer.next().await;
    publish(&client, &topic, &one).await;
    assert_eq!(purge(&client, &topic).await, 3);
    consumer.accept(&held).await;
    consumer.leave().await;
    world.kill_owner(&topic).await;
    let client = world.client().await;
    publish(&client, &topic, &one).await;
    assert_eq!(work_off(&client, &topic, 1).await, [4]);
}

pub(crate) async fn idle_subscriptions_expire(world: Arc<World>) {
    let (topic, client) = (topic("idle-expiry"), world.client().await);
    let queue = QueueSettings { expires_ms: 2_000, ..QueueSettings::default() };
    subscribe(&client, &topic, "kept", QueueSettings::default()).await;
    let used = OpenConsume {
        create_at: Some(SubscriptionStart::Latest.into()),
        queue: Some(queue.clone()),
        ..open(&topic, "used", "a")
    };
    let consumer = client.consume(used, 1).await;
    subscribe(&client, &topic, "idle", queue).await;
    // A listing loads no segment.
    let names_without = async |client: &Client, gone: &str| {
        eventually(&format!("{gone} expires"), async || {
            let request = ListSubscriptionsRequest { topic: topic.clone(), ..Default::default() };
            let listed = client.admin().list_subscriptions(request).await.ok()?.into_inner();
            let names: Vec<String> = listed.subscriptions.into_iter().map(|one| one.name).collect();
            names.iter().all(|name| name != gone).then_some(names)
        })
        .await
    };
    assert_eq!(names_without(&client, "idle").await, ["kept", "used"]);
    world.kill_owner(&topic).await;
    drop(consumer);
    assert_eq!(names_without(&world.client().await, "used").await, ["kept"]);
}
