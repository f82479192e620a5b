//! Overload by one tenant: throttled and held publishers, stalled consumers and large messages. The tests raise the memory alarm by
//! hand and never lower it, so they also show that it blocks nobody for ever.

use futures::future::join_all;
use geminga_broker::config::{MemoryAlarm, MemoryParts};
use geminga_proto::v1::BacklogAction;

use super::{
    grpc::Grpc,
    limits::{QUIET, quiet_tenant, set_publish_rate},
    rest::Rest,
    *,
};
use crate::{harness::eventually, remoting::adapter::RocketMq as Remoting};

const PART_BYTES: u64 = 200_000;

fn small_parts(config: &mut BrokerConfig, alarm: &MemoryAlarm) {
    // No test fills it, but its reserve is a quarter of it.
    config.limits.reading_bytes_max = 8 * PART_BYTES;
    config.limits.parts = MemoryParts {
        alarm: alarm.clone(),
        publishes_bytes: PART_BYTES,
        deliveries_bytes: PART_BYTES,
        stall_max: Duration::from_millis(500),
        ..MemoryParts::default()
    };
}

fn unsent_bytes(cluster: &Cluster) -> u64 {
    metric(cluster, r#"tenant_memory_bytes{tenant="public",kind="delivering""#)
}

/// Publishes as a client does, which connects again after a refusal.
async fn publish_until_stored<A: Adapter>(broker: &Broker, token: &str, value: &str) {
    let attempt = async || {
        let mut client = connected::<A>(broker, token).await;
        client.send(FIRST, Message::of(value)).await?;
        client.stored().await
    };
    while let Err(refused) = Box::pin(attempt()).await {
        assert!(matches!(refused, Refused::Retriable | Refused::Closed), "{refused:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

pub(super) async fn many_throttled_publishers_are_held_back_while_others_go_on<A: Adapter>() {
    let alarm = MemoryAlarm::default();
    let cluster = one_broker::<A>(|config| small_parts(config, &alarm)).await;
    let (flood, quiet) =
        (cluster.user("public/flood", &["publish public"]).await, quiet_tenant(&cluster).await);
    let (broker, value) = (cluster.broker(), "x".repeat(100_000));
    set_publish_rate(&cluster, Some(1)).await;
    alarm.set(true);
    let flood = join_all((0..12).map(|_| publish_until_stored::<A>(broker, &flood, &value)));
    let others = async {
        eventually("the flood is held back", async || {
            metric(&cluster, "shares_reached_total") > 0
                || metric(&cluster, "memory_refused_publishes_total") > 0
        })
        .await;
        assert_eq!(connected::<A>(broker, &quiet).await.publish(QUIET, &value).await, Ok(0));
        set_publish_rate(&cluster, None).await;
    };
    let both = futures::future::join(flood, Box::pin(others));
    timeout(2 * TIMEOUT, both).await.expect("all are stored");
    assert_eq!(metric(&cluster, "publish_messages_total"), 13);
}

#[tokio::test]
async fn a_send_that_is_refused_for_memory_may_be_repeated() {
    let alarm = MemoryAlarm::default();
    let cluster = one_broker::<Grpc>(|config| small_parts(config, &alarm)).await;
    set_publish_rate(&cluster, Some(0)).await;
    alarm.set(true);
    let sent = Sent::of("x".repeat(400_000));
    let send = async || admin::<Grpc>(cluster.broker()).await.write(TOPIC, &sent).await;
    until("one is refused for memory", async || {
        for outcome in join_all((0..6).map(|_| send())).await {
            assert!(matches!(outcome, Ok(()) | Err(Refused::Retriable)), "{outcome:?}");
        }
        (metric(&cluster, "memory_refused_publishes_total") > 0).then_some(())
    })
    .await;
}

pub(super) async fn messages_larger_than_their_parts_pass_during_the_alarm<A: Adapter>() {
    let alarm = MemoryAlarm::default();
    let cluster = one_broker::<A>(|config| {
        small_parts(config, &alarm);
        config.limits.parts.stall_max = TIMEOUT;
    })
    .await;
    let (broker, value) = (cluster.broker(), "x".repeat(3 * PART_BYTES as usize));
    alarm.set(true);
    let all = join_all((0..3).map(|_| publish_until_stored::<A>(broker, ADMIN_TOKEN, &value)));
    timeout(TIMEOUT, all).await.expect("all are stored");
    assert!(admin::<A>(broker).await.read(FIRST, 2).await == Ok(value));
    assert_eq!(metric(&cluster, "memory_evictions_total"), 0);
}

pub(super) async fn stalled_consumers_are_charged_and_are_closed_during_the_alarm<
    A: Application,
>() {
    let alarm = MemoryAlarm::default();
    let cluster = one_broker::<A>(|config| small_parts(config, &alarm)).await;
    let (broker, quiet) = (cluster.broker(), quiet_tenant(&cluster).await);
    let mut quiet = connect_and_publish::<A>(broker, Some(&quiet), QUIET).await.expect("stored");
    // More than the sockets buffer.
    let (mut producer, value) = (admin::<Grpc>(broker).await, "x".repeat(3 << 20));
    for value in [&value, &value, &value, "last"] {
        producer.publish(FIRST, value).await.expect("stored");
    }
    let mut stalled = Vec::new();
    for number in 0..3 {
        let name = format!("stalled{number}");
        let to = Subscription { topic: TOPIC, name, is_typed: false };
        let mut client = admin::<A>(broker).await;
        Box::pin(client.stall(&cluster, &to)).await.expect("subscribed");
        stalled.push(client);
    }
    eventually("they are charged", async || unsent_bytes(&cluster) > 2 * PART_BYTES).await;
    assert_eq!(metric(&cluster, "memory_evictions_total"), 0);

    alarm.set(true);
    assert_eq!(admin::<A>(broker).await.read(QUIET, 0).await, Ok("x".to_owned()));
    assert_eq!(producer.read(FIRST, 3).await, Ok("last".to_owned()));
    eventually("they are closed", async || {
        metric(&cluster, "memory_evictions_total") > 0 && unsent_bytes(&cluster) <= PART_BYTES
    })
    .await;
    assert_eq!(quiet.publish(QUIET, "x").await, Ok(1));
}

#[tokio::test]
async fn during_the_alarm_unread_remoting_pulls_hold_back_further_copies_of_a_cached_message() {
    let alarm = MemoryAlarm::default();
    let cluster = one_broker::<Remoting>(|config| {
        small_parts(config, &alarm);
        config.limits.parts.stall_max = 3 * TIMEOUT;
    })
    .await;
    // More than the sockets buffer.
    let (broker, value) = (cluster.broker(), "x".repeat(5_000_000));
    let mut producer = admin::<Grpc>(broker).await;
    for value in [&value, &value, &value, "small"] {
        producer.publish(FIRST, value).await.expect("stored");
    }
    alarm.set(true);
    let to = Subscription { topic: TOPIC, name: "s".into(), is_typed: false };
    let (mut reader, mut stalled) = (admin::<Remoting>(broker).await, Vec::new());
    while reader.read(FIRST, 0).await.err() != Some(Refused::Retriable) {
        assert!(stalled.len() < 16, "{} bytes are unsent", unsent_bytes(&cluster));
        let mut client = admin::<Remoting>(broker).await;
        client.stall(&cluster, &to).await.expect("sent");
        stalled.push(client);
    }
    assert_eq!(reader.read(FIRST, 3).await, Ok("small".to_owned()));
    drop(stalled);
    eventually("it is answered", async || {
        admin::<Remoting>(broker).await.read(FIRST, 0).await.as_ref() == Ok(&value)
    })
    .await;
}

#[tokio::test]
async fn during_the_alarm_an_unread_answer_holds_back_the_large_answers_of_its_tenant_only() {
    let alarm = MemoryAlarm::default();
    let cluster = one_broker::<Rest>(|config| {
        small_parts(config, &alarm);
        config.limits.parts.stall_max = 3 * TIMEOUT;
    })
    .await;
    let (broker, quiet) = (cluster.broker(), quiet_tenant(&cluster).await);
    // Its JSON has six times the size, which is more than the sockets buffer.
    let (value, answer_bytes) = ("\0".repeat(1 << 20), 6 << 20);
    let mut producer = admin::<Grpc>(broker).await;
    producer.publish(FIRST, &value).await.expect("stored");
    producer.publish(FIRST, "small").await.expect("stored");
    let to = Subscription { topic: TOPIC, name: "s".into(), is_typed: false };
    to.create_shared(&cluster).await.expect("created");
    alarm.set(true);
    // The first answer takes the tenant beyond its share, and the second one is its only one from then on.
    let mut stalled = Vec::new();
    for charged in [answer_bytes, 2 * answer_bytes] {
        let mut client = admin::<Rest>(broker).await;
        client.stall(&cluster, &to).await.expect("sent");
        client.until_response().await;
        stalled.push(client);
        assert!(unsent_bytes(&cluster) >= charged);
    }

    let waits = metric(&cluster, "shares_reached_total");
    let others = async {
        eventually("the peek is held back", async || {
            metric(&cluster, "shares_reached_total") > waits
        })
        .await;
        let mut same = admin::<Rest>(broker).await;
        assert_eq!(same.receive(&to).await.err(), Some(Refused::Retriable));
        assert_eq!(same.read(FIRST, 1).await, Ok("small".to_owned()));
        let mut other = connected::<Grpc>(broker, &quiet).await;
        other.publish(QUIET, &value).await.expect("stored");
        let mut other = connected::<Rest>(broker, ADMIN_TOKEN).await;
        assert!(other.read(QUIET, 0).await.as_ref() == Ok(&value));
        drop(stalled);
    };
    let mut reader = admin::<Rest>(broker).await;
    let peek = async { while reader.read(FIRST, 0).await.as_ref() != Ok(&value) {} };
    let both = futures::future::join(peek, Box::pin(others));
    timeout(TIMEOUT, both).await.expect("the peek is answered");
    until("the refused pull has given its messages back", async || {
        let received = admin::<Rest>(broker).await.receive(&to).await.ok()?;
        received.iter().any(|seen| seen.value.len() >= value.len()).then_some(())
    })
    .await;
}

pub(super) async fn publishers_at_a_backlog_quota_leave_the_budget_to_other_topics<A: Adapter>() {
    const BUDGET: u64 = 100_000;
    let cluster = Cluster::start_as(|settings| {
        // The quota holds a batch for this long.
        settings.managed.create_timeout = 3 * TIMEOUT;
        settings.broker.limits.broker_bytes_max = BUDGET;
        A::configure(&mut settings.broker);
    })
    .await;
    let (admin, broker, value) = (cluster.client().await, cluster.broker(), "x".repeat(20_000));
    let healthy = Segment { topic: "public/default/healthy", number: 0 };
    admin.topic(TOPIC, 1).await;
    admin.topic(healthy.topic, 1).await;
    let idle = Subscription { topic: TOPIC, name: "idle".into(), is_typed: false };
    idle.create_shared(&cluster).await.expect("created");
    let mut held = Vec::new();
    for _ in 0..8 {
        held.push(connect_and_publish::<A>(broker, None, FIRST).await.expect("stored"));
    }
    let backlog_action = Some(BacklogAction::Hold.into());
    let quota = Policies { backlog_quota_bytes: Some(1), backlog_action, ..Policies::default() };
    set_policies(&cluster, TOPIC, quota, &[]).await;
    let batches = cluster.managed_metrics.publish_held.clone();
    cluster.registry.with(|registry| registry.register("held_batches", "", batches));
    let mut probe = Grpc::connect(broker, None).await.expect("connected");
    until("the quota is in force", async || {
        probe.send(FIRST, Message::of("x")).await.expect("sent");
        (cluster.metric("held_batches_total") > 0).then_some(())
    })
    .await;
    for client in &mut held {
        client.send(FIRST, Message::of(&value)).await.expect("sent");
    }
    // A queue has one batch in flight.
    eventually("they wait", async || match A::ROUTES_TO_QUEUES {
        true => {
            broker.held().publish_bytes > 20_000 || metric(&cluster, "shares_reached_total") > 0
        }
        false => metric(&cluster, "shares_reached_total") >= 7,
    })
    .await;
    let mut other = A::connect(broker, None).await.expect("connected");
    other.send(healthy, Message::of(&value)).await.expect("sent");
    assert_eq!(other.stored().await, Ok(()));
}
