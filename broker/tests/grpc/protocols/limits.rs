//! The connection limit, fair shares (S8), the memory of objects, the publish rate and the size limit.

use geminga_proto::{
    admin::v1::SetPoliciesRequest,
    v1::{OpenPublish, Policies},
};
use tokio::time::Instant;

use super::{grpc::Grpc, *};
use crate::harness::{eventually, reason};

/// The topic of a second tenant.
pub(super) const QUIET: Segment = Segment { topic: "quiet/a/t", number: 0 };

/// Creates the second tenant, and returns the token of one of its users.
pub(super) async fn quiet_tenant(cluster: &Cluster) -> String {
    let (admin, name) = (cluster.admin().await, geminga_client::topic_name(QUIET.topic));
    let name = name.expect("a name");
    admin.create_tenant(name.namespace().tenant()).await.expect("created");
    admin.create_namespace(name.namespace(), None).await.expect("created");
    cluster.client().await.topic(QUIET.topic, 1).await;
    cluster.user("quiet/app", &["publish quiet"]).await
}

pub(super) async fn set_publish_rate(cluster: &Cluster, publish_messages_per_s: Option<u64>) {
    let request = SetPoliciesRequest {
        scope: TOPIC.into(),
        policies: Some(Policies { publish_messages_per_s, ..Policies::default() }),
        unset: Vec::from_iter(
            publish_messages_per_s.is_none().then(|| "publish_messages_per_s".into()),
        ),
    };
    cluster.client().await.admin().set_policies(request).await.expect("set");
}

pub(super) async fn all_listeners_share_one_connection_limit<A: Adapter>() {
    let cluster = one_broker::<A>(|config| {
        // Without access control there are no fair shares, which would refuse a connection first.
        (config.auth, config.limits.connections_max) = (Default::default(), 2);
    })
    .await;
    let broker = cluster.broker();
    eventually("the set-up has disconnected", async || metric(&cluster, "connections ") == 0).await;
    let native = connect_and_publish::<Grpc>(broker, None, FIRST).await.expect("the first");
    let _own = connect_and_publish::<A>(broker, None, FIRST).await.expect("the second");
    assert_eq!(connect_and_publish::<A>(broker, None, FIRST).await.err(), Some(Refused::Closed));
    assert_eq!(connect_and_publish::<Grpc>(broker, None, FIRST).await.err(), Some(Refused::Closed));
    assert!(metric(&cluster, "connections_refused_total") >= 2);
    drop(native);
    until("its place is free", async || connect_and_publish::<A>(broker, None, FIRST).await.ok())
        .await;
}

pub(super) async fn a_tenant_at_its_share_of_connections_leaves_some_to_the_next<A: Adapter>() {
    let cluster = one_broker::<A>(|config| config.limits.connections_max = 54).await;
    let (flood, quiet) =
        (cluster.user("flood", &["publish public"]).await, quiet_tenant(&cluster).await);
    eventually("the set-up has disconnected", async || metric(&cluster, "connections ") == 0).await;
    let mut open = Vec::new();
    let refused = loop {
        match connect_and_publish::<A>(cluster.broker(), Some(&flood), FIRST).await {
            Ok(client) => open.push(client),
            Err(refused) => break refused,
        }
    };
    assert!(matches!(refused, Refused::Retriable | Refused::Closed), "{refused:?}");
    assert_eq!(open.len(), 48, "a tenant alone gets eight ninths");
    assert_eq!(metric(&cluster, r#"refused_total{reason="BUSY"}"#), 1);
    assert_eq!(connected::<A>(cluster.broker(), &quiet).await.publish(QUIET, "x").await, Ok(0));
}

pub(super) async fn a_tenant_that_leaks_clients_is_refused_while_its_old_ones_others_and_admins_go_on<
    A: Adapter,
>() {
    let cluster = one_broker::<A>(|config| config.limits.objects_bytes_max = 2 << 20).await;
    let (leaky, quiet) =
        (cluster.user("leaky", &["publish public"]).await, quiet_tenant(&cluster).await);
    let reader = cluster.user("quiet/reader", &["manage quiet"]).await;
    let (broker, mut leaked) = (cluster.broker(), Vec::new());
    let refused = loop {
        match connect_and_publish::<A>(broker, Some(&leaky), FIRST).await {
            Ok(client) => leaked.push(client),
            Err(refused) => break refused,
        }
        assert!(leaked.len() < 100, "nothing is refused");
    };
    assert!(matches!(refused, Refused::Retriable | Refused::Closed), "{refused:?}");
    assert!(metric(&cluster, "memory_refusals_total") > 0);
    let held = metric(&cluster, r#"tenant_memory_bytes{tenant="public""#);
    assert!((500_000..2_100_000).contains(&held), "{held}");

    leaked[0].send(FIRST, Message::of("x")).await.expect("sent");
    assert_eq!(leaked[0].stored().await, Ok(()));
    assert_eq!(connected::<A>(broker, &quiet).await.publish(QUIET, "x").await, Ok(0));
    assert_eq!(connected::<A>(broker, &reader).await.read(QUIET, 0).await, Ok("x".to_owned()));
    // More than the refused client may have left free.
    let admins = [cluster.client().await, cluster.client().await, cluster.client().await];
    for admin in &admins {
        admin.places(TOPIC).await;
    }

    drop(leaked);
    let again = async || connect_and_publish::<A>(broker, Some(&leaky), FIRST).await.ok();
    until("its memory is free", again).await;
}

#[tokio::test]
async fn leaked_streams_are_refused_without_authentication_too() {
    let cluster = Cluster::start_with(|config| config.limits.objects_bytes_max = 1 << 20).await;
    let (client, mut leaked) = (cluster.client().await, Vec::new());
    client.topic(TOPIC, 1).await;
    let status = loop {
        let open = OpenPublish { topic: TOPIC.into(), ..OpenPublish::default() };
        match client.open_producer(open).await {
            Ok(producer) => leaked.push(producer),
            Err(status) => break status,
        }
        assert!(leaked.len() < 100, "nothing is refused");
    };
    assert_eq!(reason(&status), Reason::TooManyStreams);
    assert!(status.message().contains("raise memory.limit_bytes"), "{status}");
    leaked[0].publish(1, "x").await;
    cluster.client().await.places(TOPIC).await;
}

pub(super) async fn a_tenant_that_is_ahead_of_another_has_one_publish_in_flight<A: Adapter>() {
    let cluster = one_broker::<A>(|config| config.limits.pipelined_bytes = 1).await;
    let (flood, quiet) =
        (cluster.user("flood", &["publish public"]).await, quiet_tenant(&cluster).await);
    let mut quiet =
        connect_and_publish::<A>(cluster.broker(), Some(&quiet), QUIET).await.expect("stored");
    let mut flood =
        connect_and_publish::<A>(cluster.broker(), Some(&flood), FIRST).await.expect("stored");
    let (admin, held) = (cluster.client().await, || cluster.broker().held().publish_bytes);
    eventually("nothing is held", async || held() == 0).await;
    cluster.cut_bookies_off(true);
    quiet.send(QUIET, Message::of("x")).await.expect("sent");
    eventually("the quiet tenant's message waits", async || held() > 0).await;
    let one = held();
    let together = if A::JOINS_SENDS { 1 } else { 3 };
    for _ in 0..together {
        flood.send(FIRST, Message::of("x")).await.expect("sent");
    }
    eventually("the flood's first message waits", async || held() > one).await;
    for _ in together..3 {
        flood.send(FIRST, Message::of("x")).await.expect("sent");
    }
    // Round trips give the broker time to read the others, if it would.
    for _ in 0..10 {
        admin.places(TOPIC).await;
    }
    assert_eq!(held(), 2 * one);
    cluster.cut_bookies_off(false);
    for offset in 1..=3 {
        assert_eq!(flood.receipt().await, Ok(offset));
    }
}

pub(super) async fn a_tenant_whose_publishes_fill_the_budgets_does_not_hold_up_another<
    A: Adapter,
>() {
    let cluster = one_broker::<A>(|config| {
        config.limits.reading_bytes_max = 120_000;
        config.limits.routing_bytes_max = 120_000;
        config.limits.broker_bytes_max = 120_000;
    })
    .await;
    let (flood, quiet) =
        (cluster.user("flood", &["publish public"]).await, quiet_tenant(&cluster).await);
    let (broker, value) = (cluster.broker(), "x".repeat(80_000));
    let mut quiet = connect_and_publish::<A>(broker, Some(&quiet), QUIET).await.expect("stored");
    let mut first = connect_and_publish::<A>(broker, Some(&flood), FIRST).await.expect("stored");
    let mut second = connect_and_publish::<A>(broker, Some(&flood), FIRST).await.expect("stored");
    cluster.cut_bookies_off(true);
    first.send(FIRST, Message::of(&value)).await.expect("sent");
    eventually("the first is admitted", async || broker.held().publish_bytes > 80_000).await;
    second.send(FIRST, Message::of(&value)).await.expect("sent");
    eventually("the second waits", async || metric(&cluster, "shares_reached_total") > 0).await;
    quiet.send(QUIET, Message::of(&value)).await.expect("sent");
    eventually("the other tenant's is admitted", async || broker.held().publish_bytes > 160_000)
        .await;
    cluster.cut_bookies_off(false);
    assert_eq!(quiet.stored().await, Ok(()));
}

/// For the protocols that read ahead of the core.
async fn small_messages_wait_for_the_budget<A: Adapter>() {
    let cluster = one_broker::<A>(|config| {
        config.auth = Default::default();
        config.limits.reading_bytes_max = 10_000;
        config.limits.broker_bytes_max = 10_000;
    })
    .await;
    let mut client = connect_and_publish::<A>(cluster.broker(), None, FIRST).await.expect("stored");
    cluster.cut_bookies_off(true);
    for _ in 0..100 {
        client.send(FIRST, Message::of(&"x".repeat(1_000))).await.expect("sent");
    }
    eventually("reading waits", async || metric(&cluster, "shares_reached_total") > 0).await;
    cluster.cut_bookies_off(false);
    for _ in 0..100 {
        assert_eq!(client.stored().await, Ok(()));
    }
}

#[tokio::test]
async fn small_messages_beyond_the_allowance_wait_for_the_budget_also_without_authentication() {
    Box::pin(small_messages_wait_for_the_budget::<crate::amqp::adapter::Amqp>()).await;
    Box::pin(small_messages_wait_for_the_budget::<crate::pulsar::adapter::Pulsar>()).await;
    Box::pin(small_messages_wait_for_the_budget::<crate::remoting::adapter::RocketMq>()).await;
}

async fn a_large_message_passes_a_held_topic<A: Adapter>() {
    let cluster = one_broker::<A>(|config| {
        (config.auth, config.limits.reading_bytes_max) = (Default::default(), 200_000);
    })
    .await;
    let healthy = Segment { topic: "public/default/healthy", number: 0 };
    cluster.client().await.topic(healthy.topic, 1).await;
    let mut flood = connect_and_publish::<A>(cluster.broker(), None, FIRST).await.expect("stored");
    let mut other =
        connect_and_publish::<A>(cluster.broker(), None, healthy).await.expect("stored");
    set_publish_rate(&cluster, Some(0)).await;
    until("the share is full", async || {
        flood.send(FIRST, Message::of(&"x".repeat(10_000))).await.expect("sent");
        (metric(&cluster, "shares_reached_total") > 0).then_some(())
    })
    .await;
    other.send(healthy, Message::of(&"x".repeat(80_000))).await.expect("sent");
    assert_eq!(other.stored().await, Ok(()));
}

#[tokio::test]
async fn small_messages_for_a_held_topic_do_not_stop_the_large_ones_of_another_connection() {
    Box::pin(a_large_message_passes_a_held_topic::<crate::amqp::adapter::Amqp>()).await;
    Box::pin(a_large_message_passes_a_held_topic::<crate::pulsar::adapter::Pulsar>()).await;
    Box::pin(a_large_message_passes_a_held_topic::<crate::remoting::adapter::RocketMq>()).await;
}

pub(super) async fn a_publish_rate_slows_a_producer_down_and_loses_nothing<A: Adapter>() {
    let cluster = one_broker::<A>(|_| {}).await;
    let (mut client, mut offsets) = (admin::<A>(cluster.broker()).await, 0..);
    let mut publish = async || {
        assert_eq!(Some(retried(async || client.publish(FIRST, "x").await).await), offsets.next());
    };
    set_publish_rate(&cluster, Some(5)).await;
    until("the rate is in force and its burst is spent", async || {
        publish().await;
        (metric(&cluster, "publish_throttled_bytes_total") > 0).then_some(())
    })
    .await;
    let began = Instant::now();
    for _ in 0..10 {
        publish().await;
    }
    // Two seconds' worth, of which a pause of this machine may have saved up one.
    assert!(began.elapsed() >= Duration::from_millis(500), "{:?}", began.elapsed());
}

pub(super) async fn a_publish_rate_of_zero_stores_nothing_until_it_is_removed<A: Adapter>() {
    let cluster = one_broker::<A>(|config| {
        config.limits.busy_after = Duration::from_millis(50);
        config.limits.unary_deadline = Duration::from_secs(2);
    })
    .await;
    let (mut client, mut stored) = (admin::<A>(cluster.broker()).await, 0);
    set_publish_rate(&cluster, Some(0)).await;
    if A::ROUTES_TO_QUEUES {
        return publish_waits_until_the_rate_is_removed(&cluster, client).await;
    }
    let refused = until("the rate is in force", async || {
        client.publish(FIRST, "x").await.inspect(|_| stored += 1).err()
    });
    assert_eq!(refused.await, Refused::Retriable);
    assert_eq!(metric(&cluster, r#"refused_total{reason="RATE_LIMITED"}"#), 1);
    set_publish_rate(&cluster, None).await;
    assert_eq!(retried(async || client.publish(FIRST, "x").await).await, stored);
}

/// The owner's refusals reach only the publisher's broker, which keeps the message.
async fn publish_waits_until_the_rate_is_removed(cluster: &Cluster, mut client: impl Adapter) {
    let is_throttled = async || metric(cluster, "publish_throttled_bytes_total") > 0;
    let (mut throttled, mut stored) =
        (Box::pin(eventually("the rate is in force", is_throttled)), 0);
    loop {
        let mut publish = Box::pin(client.publish(FIRST, "x"));
        tokio::select! {
            offset = &mut publish => assert_eq!(offset, Ok(stored)),
            () = &mut throttled => {
                assert_eq!(metric(cluster, "publish_messages_total"), stored);
                set_publish_rate(cluster, None).await;
                assert_eq!(publish.await, Ok(stored));
                return;
            }
        }
        stored += 1;
    }
}

pub(super) async fn an_oversized_message_is_refused_and_the_connection_goes_on<A: Adapter>() {
    let (pair, segments) = two_brokers::<A>(|config| config.limits.message_bytes_max = 1_000).await;
    let mut client = admin::<A>(pair.cluster.broker()).await;
    for segment in segments {
        assert_eq!(client.publish(segment, &"x".repeat(1_001)).await, Err(Refused::TooLarge));
        assert_eq!(client.publish(segment, &"x".repeat(900)).await, Ok(0));
    }
}
