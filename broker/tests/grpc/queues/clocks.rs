//! A TTL counts the time that has passed, and not the jumps of the broker's clock. A delay follows that clock.

use std::{sync::Arc, time::Duration};

use geminga_messages::OutgoingMessage;
use geminga_metadata::{BUNDLES, MetadataStore, keys};
use geminga_proto::{
    Feature,
    admin::v1::DrainBrokerRequest,
    ids::SegmentId,
    names::TopicName,
    storage::v1::{Claim, ClockJump, ListValue},
};
use geminga_runtime::clock::{Clock, ManualClock, SharedClock, SystemClock, Timestamp};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::Instant;

use super::{
    unloaded::{eager, unloaded, with_ttl},
    *,
};
use crate::{
    console::lag,
    harness::{Settings, eventually},
    newer::set_level,
};

const TTL_MS: u64 = 600_000;
const JUMP_MS: i64 = 900_000;

fn configure(clock: &ManualClock, settings: &mut Settings) {
    eager(settings);
    settings.clock = Arc::new(clock.clone());
}

async fn started_at(clock: &ManualClock, queue: QueueSettings) -> (Cluster, Client) {
    let cluster = Cluster::start_as(|settings| configure(clock, settings)).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    create(&client, queue).await.expect("created");
    (cluster, client)
}

#[tokio::test]
async fn a_jump_of_the_clock_expires_no_message() {
    let check = async |queue: QueueSettings, ttl_ms: Option<u64>, is_unloaded: bool| {
        let clock = ManualClock::new(SystemClock.now());
        let (_cluster, client) = started_at(&clock, queue).await;
        let messages = numbered(0..3).into_iter().map(|message| Message { ttl_ms, ..message });
        send(&client, messages.collect()).await.expect("sent");
        // Without credit it only keeps the dispatcher running.
        let _idle = if is_unloaded {
            unloaded(&client).await;
            None
        } else {
            Some(consumer(&client, 0).await)
        };
        clock.jump(JUMP_MS);
        send(&client, numbered(3..4)).await.expect("sent");
        let (mut consumer, mut got) = (consumer(&client, 10).await, Vec::new());
        while !got.contains(&3) {
            got.extend(next(&mut consumer, 1).await);
        }
        assert_eq!(got, [0, 1, 2, 3]);
    };
    tokio::join!(
        check(with_ttl(TTL_MS), None, false),
        check(with_ttl(TTL_MS), None, true),
        check(QueueSettings::default(), Some(TTL_MS), false),
    );
}

#[tokio::test]
async fn a_ttl_that_ran_out_during_an_outage_is_over_at_the_start() {
    let clock = ManualClock::new(SystemClock.now());
    let (mut cluster, client) = started_at(&clock, with_ttl(TTL_MS)).await;
    send(&client, numbered(0..3)).await.expect("sent");
    unloaded(&client).await;
    cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(1)).await;
    clock.jump(JUMP_MS);
    cluster.start_broker(|settings| configure(&clock, settings)).await;
    let client = cluster.client().await;
    eventually("they are dead letters", async || lag(&client).await.dead_letters == Some(3)).await;
}

/// The clock of a machine that can be suspended, so that its broker has run for long.
#[derive(Debug)]
struct Machine {
    wall: ManualClock,
    began: Instant,
    suspended: Mutex<Duration>,
}

impl Clock for Machine {
    fn now(&self) -> Timestamp {
        self.wall.now().plus(*self.suspended.lock())
    }

    fn passed(&self) -> Option<Duration> {
        Some(self.began.elapsed() + *self.suspended.lock())
    }
}

#[tokio::test]
async fn a_scheduled_message_of_an_unloaded_segment_is_due_once_a_slow_clock_is_corrected() {
    const UPTIME_MS: u64 = 7_200_000;
    let wall = ManualClock::new(SystemClock.now());
    wall.jump(-UPTIME_MS.cast_signed() - JUMP_MS);
    let machine = Arc::new(Machine { wall, began: Instant::now(), suspended: Mutex::default() });
    let cluster = Cluster::start_as(|settings| {
        eager(settings);
        settings.clock = machine.clone();
    })
    .await;
    *machine.suspended.lock() = Duration::from_millis(UPTIME_MS);
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let (features, name) = (cluster.broker().features(), TopicName::parse(TOPIC).expect("a name"));
    let deliver_at_ms = Some(SystemClock.now().0 + 5_000);
    let message = OutgoingMessage::from(Message { deliver_at_ms, ..numbered(0..1).remove(0) });
    let session = features.standby.mirror_session();
    features.messages.schedule(&session, &name, None, vec![message]).await.expect("scheduled");
    let log = SegmentId { topic: cluster.topic_id(TOPIC).await.scheduled_log(), segment: 0 };
    eventually("its log is unloaded with a timer", async || {
        let (_, list) = cluster.store.get(&keys::segment_list(log)).await.expect("read");
        let summary = list.and_then(|list| ListValue::decode(list.value).ok()?.summary);
        summary.is_some_and(|it| it.timer_ms.is_some())
    })
    .await;
    machine.wall.jump(JUMP_MS);
    eventually("it is published", async || client.committed(TOPIC, 0).await.0 == [0]).await;
}

/// A broker with this clock, and three messages for `s` that it has stamped.
async fn stamped_by(clock: SharedClock) -> (Cluster, Client) {
    let cluster = Cluster::start_as(|settings| settings.clock = clock).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    create(&client, with_ttl(TTL_MS)).await.expect("created");
    send(&client, numbered(0..3)).await.expect("sent");
    (cluster, client)
}

fn slow_clock() -> ManualClock {
    let clock = ManualClock::new(SystemClock.now());
    clock.jump(-JUMP_MS);
    clock
}

/// Publishes a marker. The three messages come before it.
async fn assert_none_expired(client: &Client) {
    eventually("it is sent", async || send(client, numbered(3..4)).await.is_ok()).await;
    let (mut consumer, mut got) = (consumer(client, 10).await, Vec::new());
    while !got.contains(&3) {
        got.extend(next(&mut consumer, 1).await);
    }
    assert_eq!(got[..4], [0, 1, 2, 3]);
}

async fn stored_jump(cluster: &Cluster) -> Option<ClockJump> {
    let (_, found) = cluster.store.get(&keys::clock()).await.ok()?;
    Some(ClockJump::decode(found?.value).expect("a jump"))
}

#[tokio::test]
async fn messages_of_a_slow_clock_outlast_its_correction_and_a_restart() {
    let clock = slow_clock();
    let (mut cluster, _) = stamped_by(Arc::new(clock.clone())).await;
    clock.jump(JUMP_MS);
    cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(1)).await;
    cluster.start_broker(|_| ()).await;
    assert_none_expired(&cluster.client().await).await;
}

#[tokio::test]
async fn an_idle_broker_stores_a_jump_and_the_others_learn_it_without_a_load() {
    let clock = slow_clock();
    let (mut cluster, _) = stamped_by(Arc::new(clock.clone())).await;
    clock.jump(JUMP_MS);
    eventually("it is stored", async || stored_jump(&cluster).await.is_some()).await;
    cluster.kill().await;
    let (_other, _segments) = cluster.another_broker("broker-1", |_| ()).await;
    let doubt = &cluster.managed_metrics.clock_doubt;
    doubt.set(0);
    eventually("it doubts the time", async || doubt.get().abs_diff(JUMP_MS / 1_000) <= 1).await;
}

/// The publish times of a broker that has run for long still ignore the correction.
#[tokio::test]
async fn messages_of_a_slow_clock_outlast_its_correction_and_a_move() {
    let check = async |uptime: Duration| {
        let wall = slow_clock();
        wall.jump(-(uptime.as_millis() as i64));
        let machine =
            Arc::new(Machine { wall, began: Instant::now(), suspended: Mutex::default() });
        let cluster = Cluster::start_as(|settings| settings.clock = machine.clone()).await;
        *machine.suspended.lock() = uptime;
        let client = cluster.client().await;
        client.topic(TOPIC, 1).await;
        create(&client, with_ttl(TTL_MS)).await.expect("created");
        send(&client, numbered(0..3)).await.expect("sent");
        machine.wall.jump(JUMP_MS);
        let (other, _segments) = cluster.another_broker("broker-1", |_| ()).await;
        let drain = DrainBrokerRequest { id: "broker-0".into(), ..DrainBrokerRequest::default() };
        eventually("it drains", async || client.admin().drain_broker(drain.clone()).await.is_ok())
            .await;
        let segment = SegmentId { topic: cluster.topic_id(TOPIC).await, segment: 0 };
        eventually("it has moved", async || {
            let key = keys::owner(segment.bundle(BUNDLES));
            let claim = cluster.store.get(&key).await.expect("read").1;
            claim.is_some_and(|it| Claim::decode(it.value).expect("a claim").broker == "broker-1")
        })
        .await;
        assert_none_expired(&Client::of(&other).await).await;
    };
    tokio::join!(check(Duration::ZERO), check(Duration::from_secs(7_200)));
}

#[tokio::test]
async fn a_bundle_without_a_loaded_segment_moves_with_the_jump() {
    let (wall, uptime) = (slow_clock(), Duration::from_secs(7_200));
    wall.jump(-(uptime.as_millis() as i64));
    let machine = Arc::new(Machine { wall, began: Instant::now(), suspended: Mutex::default() });
    let cluster = Cluster::start_as(|settings| {
        settings.broker.unload_after = Duration::from_millis(100);
        settings.broker.sample_interval = Duration::from_millis(100);
        settings.clock = machine.clone();
    })
    .await;
    *machine.suspended.lock() = uptime;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    create(&client, with_ttl(TTL_MS)).await.expect("created");
    send(&client, numbered(0..3)).await.expect("sent");
    unloaded(&client).await;
    machine.wall.jump(JUMP_MS / 10);
    let (_other, _segments) = cluster.another_broker("broker-1", |_| ()).await;
    let drain = DrainBrokerRequest { id: "broker-0".into(), ..DrainBrokerRequest::default() };
    eventually("it drains", async || client.admin().drain_broker(drain.clone()).await.is_ok())
        .await;
    eventually("it is stored", async || stored_jump(&cluster).await.is_some()).await;
}

#[tokio::test]
async fn a_jump_is_stored_only_after_a_stamp_and_at_its_feature_level() {
    for has_stamped in [false, true] {
        let (clock, mut cluster) = (slow_clock(), Cluster::start().await);
        cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(1)).await;
        let level = Feature::ClockJumps.level() - u32::from(has_stamped);
        set_level(&cluster, level).await;
        cluster
            .start_broker(|settings| {
                settings.clock = Arc::new(clock.clone());
                settings.broker.feature_level_max = level;
            })
            .await;
        let client = cluster.client().await;
        client.topic(TOPIC, 1).await;
        create(&client, with_ttl(TTL_MS)).await.expect("created");
        if has_stamped {
            send(&client, numbered(0..3)).await.expect("sent");
        }
        clock.jump(JUMP_MS);
        send(&client, numbered(3..4)).await.expect("sent");
        cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(1)).await;
        assert_eq!(stored_jump(&cluster).await, None, "stamped: {has_stamped}");
    }
}
