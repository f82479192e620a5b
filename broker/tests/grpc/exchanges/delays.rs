//! Exchanges of the type `x-delayed-message`.

use std::{sync::Arc, time::Duration};

use geminga_broker::amqp::{
    AmqpMessage, Binding, ExchangeDeclaration, FieldValue, RoutingOutcome, Table, VirtualHost,
};
use geminga_proto::{
    admin::v1::{DescribeExchangeRequest, DescribeTopicRequest, SetPoliciesRequest},
    v1::{Message, Policies, SendRequest},
};
use geminga_runtime::clock::{Clock, ManualClock, SystemClock};
use tokio::time::{Instant, timeout};

use super::{
    NAMESPACE, binding, bodies, code, connect, direct, durable, message, receive,
    stored_policies::admin,
};
use crate::harness::{Cluster, TIMEOUT, eventually};

const HOUR_MS: i32 = 3_600_000;

/// Declares the exchange `later`, and binds a queue `q` with these arguments.
async fn declare(host: &VirtualHost, of_queue: &[(&str, FieldValue)]) {
    let mut later = ExchangeDeclaration { kind: "x-delayed-message".into(), ..direct("later") };
    assert_eq!(code(host.declare_exchange(later.clone()).await), 406);
    later.arguments.set("x-delayed-type", FieldValue::text("topic"));
    host.declare_exchange(later).await.expect("declared");
    host.declare_queue(durable("q", of_queue)).await.expect("declared");
    host.bind(binding("later", "q", "#")).await.expect("bound");
}

/// Declares the exchange `later` with the argument `x-delayed-routing`.
async fn route(host: &VirtualHost, when: &str) -> u16 {
    let mut later = ExchangeDeclaration { kind: "x-delayed-message".into(), ..direct("later") };
    later.arguments.set("x-delayed-type", FieldValue::text("topic"));
    later.arguments.set("x-delayed-routing", FieldValue::text(when));
    code(host.declare_exchange(later).await)
}

async fn delay_topic(cluster: &Cluster) -> String {
    let request = DescribeExchangeRequest { namespace: NAMESPACE.into(), name: "later".into() };
    admin(cluster.broker()).await.describe_exchange(request).await.expect("described").delay_topic
}

async fn ready(host: &VirtualHost) -> u64 {
    host.find_queue("q").await.expect("found").messages
}

pub(super) fn delayed(mut message: AmqpMessage, delay_ms: i32) -> AmqpMessage {
    message.properties.headers =
        Some(Table(vec![("x-delay".to_owned(), FieldValue::I32(delay_ms))]));
    message
}

async fn limit_rate(cluster: &Cluster, topic: &str, per_second: u64) {
    let policies =
        Some(Policies { publish_messages_per_s: Some(per_second), ..Policies::default() });
    let request =
        SetPoliciesRequest { scope: format!("{NAMESPACE}/{topic}"), policies, unset: Vec::new() };
    cluster.client().await.admin().set_policies(request).await.expect("set");
}

/// Restarts the broker with short rounds of the cleanup. A segment that is loaded anew has its policies at once.
async fn restart(cluster: &mut Cluster) -> VirtualHost {
    let stall = Duration::from_millis(100);
    cluster.kill().await;
    cluster.start_broker(|settings| settings.broker.limits.subscription_stall = stall).await;
    connect(cluster.broker()).await
}

/// The body is the delay.
async fn publish(host: &VirtualHost, exchange: &str, delay_ms: i32) {
    let message = delayed(message(exchange, "other", &delay_ms.to_string()), delay_ms);
    assert_eq!(host.publish(&message, true).await.expect("accepted").await, RoutingOutcome::Stored);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_waits_through_a_crash_but_only_in_the_queues_behind_the_delaying_exchange() {
    let mut cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    declare(&host, &[]).await;
    host.declare_queue(durable("now", &[])).await.expect("declared");
    host.bind(binding("amq.fanout", "now", "")).await.expect("bound");
    host.bind(Binding { to_exchange: true, ..binding("amq.fanout", "later", "") })
        .await
        .expect("bound");
    publish(&host, "amq.fanout", HOUR_MS).await;
    let now =
        receive(cluster.broker(), &host, "now", 1).await.remove(0).message.expect("a message");
    assert_eq!(now.headers["x-delay"], "3600000");
    let began = Instant::now();
    publish(&host, "later", 1_000).await;
    drop(host);
    cluster.kill().await;
    cluster.start_broker(|_| {}).await;

    let mut received = receive(cluster.broker(), &connect(cluster.broker()).await, "q", 1).await;
    assert!(began.elapsed() >= Duration::from_secs(1));
    assert_eq!(bodies(&received), ["1000"]);
    assert_eq!(received.remove(0).message.expect("a message").headers["x-delay"], "-1000");
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_ttl_nor_a_length_limit_makes_a_message_early_as_a_dead_letter() {
    for limit in ["x-message-ttl", "x-max-length"] {
        let cluster = Cluster::start().await;
        let host = connect(cluster.broker()).await;
        declare(
            &host,
            &[(limit, FieldValue::U8(0)), ("x-dead-letter-exchange", FieldValue::text(""))],
        )
        .await;
        assert_eq!(route(&host, "on-publish").await, 200);
        host.declare_queue(durable("other", &[])).await.expect("declared");
        publish(&host, "later", HOUR_MS).await;
        publish(&host, "later", 100).await;
        assert_eq!(bodies(&receive(cluster.broker(), &host, "other", 1).await), ["100"], "{limit}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_length_limit_neither_counts_nor_drops_what_an_exchange_still_delays() {
    let cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    let limit =
        [("x-max-length", FieldValue::U8(1)), ("x-dead-letter-exchange", FieldValue::text(""))];
    declare(&host, &limit).await;
    assert_eq!(route(&host, "on-publish").await, 200);
    host.declare_queue(durable("other", &[])).await.expect("declared");
    // Only a positive number delays.
    for delay_ms in [HOUR_MS, -1, 0, HOUR_MS] {
        publish(&host, "later", delay_ms).await;
    }
    assert_eq!(bodies(&receive(cluster.broker(), &host, "other", 1).await), ["-1"]);
    assert_eq!(bodies(&receive(cluster.broker(), &host, "q", 1).await), ["0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_loses_a_native_delay() {
    let cluster = Cluster::start().await;
    let (host, client) = (connect(cluster.broker()).await, cluster.client().await);
    let limit = [
        ("x-max-length", FieldValue::U8(1)),
        ("x-dead-letter-exchange", FieldValue::text("amq.fanout")),
    ];
    declare(&host, &limit).await;
    host.declare_queue(durable("dead", &[])).await.expect("declared");
    host.bind(binding("amq.fanout", "dead", "")).await.expect("bound");
    let messages =
        vec![Message { deliver_at_ms: Some(4_000_000_000_000), ..Message::default() }; 2];
    let request =
        SendRequest { topic: "public/default/q".into(), messages, ..SendRequest::default() };
    crate::messages::send(&client, request).await.expect("stored");
    let letter =
        receive(cluster.broker(), &host, "dead", 1).await.remove(0).message.expect("a message");
    assert_eq!(letter.deliver_at_ms, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_is_delayed_by_its_exchange() {
    let cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    declare(&host, &[]).await;
    let expiring = [
        ("x-message-ttl", FieldValue::U8(0)),
        ("x-dead-letter-exchange", FieldValue::text("later")),
    ];
    host.declare_queue(durable("other", &expiring)).await.expect("declared");
    publish(&host, "", HOUR_MS).await;
    publish(&host, "", 100).await;
    assert_eq!(bodies(&receive(cluster.broker(), &host, "q", 1).await), ["100"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_outlives_its_queue_and_its_exchange_and_is_routed_by_their_successors() {
    let mut cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    declare(&host, &[]).await;
    publish(&host, "later", HOUR_MS).await;
    assert_eq!(ready(&host).await, 0);
    let waits_in = format!("{NAMESPACE}/{}", delay_topic(&cluster).await);
    host.delete_queue("q", false, true).await.expect("it is empty");
    host.delete_exchange("later", false).await.expect("deleted");
    declare(&host, &[]).await;
    let key = waits_in.rsplit('/').next().expect("a name");
    assert_eq!(super::publish(&host, "", key).await, RoutingOutcome::Unroutable, "it is no queue");
    drop(host);
    cluster.kill().await;
    let clock = ManualClock::new(SystemClock.now());
    clock.jump(2 * i64::from(HOUR_MS));
    cluster.start_broker(|settings| settings.clock = Arc::new(clock)).await;

    let host = connect(cluster.broker()).await;
    assert_eq!(bodies(&receive(cluster.broker(), &host, "q", 1).await), [HOUR_MS.to_string()]);
    assert_eq!(cluster.metric("geminga_broker_dispatch_dead_letters_total"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ttl_of_a_message_begins_in_its_queue() {
    let cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    declare(&host, &[("x-dead-letter-exchange", FieldValue::text(""))]).await;
    host.declare_queue(durable("other", &[])).await.expect("declared");
    let mut brief = message("later", "other", "brief");
    brief.properties.headers = Some(Table(vec![("x-delay".to_owned(), FieldValue::I32(50))]));
    brief.properties.expiration = Some("1".into());
    assert_eq!(host.publish(&brief, true).await.expect("accepted").await, RoutingOutcome::Stored);
    let letter = receive(cluster.broker(), &host, "other", 1).await.remove(0);
    assert_eq!(letter.message.expect("a message").headers["x-first-death-queue"], "q");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_delay_topic_of_a_deleted_exchange_is_deleted_once_it_is_empty() {
    let stall = Duration::from_millis(100);
    let cluster = Cluster::start_with(|config| config.limits.subscription_stall = stall).await;
    let (admin, host) = (admin(cluster.broker()).await, connect(cluster.broker()).await);
    let mut topics = Vec::new();
    for delay_ms in [HOUR_MS, 1, 0] {
        host.delete_exchange("later", false).await.expect("deleted");
        declare(&host, &[]).await;
        publish(&host, "later", delay_ms).await;
        topics.push(format!("{NAMESPACE}/{}", delay_topic(&cluster).await));
    }
    topics.remove(1);
    let left = async || admin.delay_topics(NAMESPACE).await.expect("listed");
    eventually("the one that is empty and unused is gone", async || left().await == topics).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delay_topic_that_a_native_client_has_used_is_deleted_too() {
    let stall = Duration::from_millis(100);
    let cluster = Cluster::start_with(|config| config.limits.subscription_stall = stall).await;
    let (host, client) = (connect(cluster.broker()).await, cluster.client().await);
    declare(&host, &[]).await;
    let name = format!("{NAMESPACE}/{}", delay_topic(&cluster).await);
    let messages = vec![Message::default()];
    let request = SendRequest { topic: name.clone(), messages, ..SendRequest::default() };
    crate::messages::send(&client, request).await.expect("stored");
    host.delete_exchange("later", false).await.expect("deleted");
    eventually("the topic is gone", async || {
        client.admin().describe_topic(DescribeTopicRequest { name: name.clone() }).await.is_err()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_the_deletion_of_its_delay_topic_has_overtaken_is_not_confirmed() {
    let mut cluster = Cluster::start().await;
    declare(&connect(cluster.broker()).await, &[]).await;
    limit_rate(&cluster, &delay_topic(&cluster).await, 0).await;
    let host = restart(&mut cluster).await;
    let late = delayed(message("later", "other", "late"), HOUR_MS);
    let confirm = host.publish(&late, true).await.expect("accepted");
    host.delete_exchange("later", false).await.expect("deleted");
    declare(&host, &[]).await;
    assert_eq!(timeout(TIMEOUT, confirm).await, Ok(RoutingOutcome::Refused));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_at_its_rate_holds_up_no_other_and_gets_its_messages_once_and_in_order() {
    let mut cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    declare(&host, &[]).await;
    host.declare_queue(durable("slow", &[])).await.expect("declared");
    host.bind(binding("later", "slow", "#")).await.expect("bound");
    limit_rate(&cluster, "slow", 0).await;
    drop(host);
    let host = restart(&mut cluster).await;
    for delay_ms in 1..=3 {
        publish(&host, "later", delay_ms).await;
        assert_eq!(bodies(&receive(cluster.broker(), &host, "q", 1).await), [delay_ms.to_string()]);
    }
    drop(host);
    let host = restart(&mut cluster).await;

    let admin = admin(cluster.broker()).await;
    limit_rate(&cluster, "slow", 1_000).await;
    publish(&host, "later", 4).await;
    assert_eq!(bodies(&receive(cluster.broker(), &host, "slow", 4).await), ["1", "2", "3", "4"]);
    let count = async || admin.delay_topics(NAMESPACE).await.expect("listed").len();
    assert_eq!(count().await, 2);
    host.delete_queue("slow", false, false).await.expect("deleted");
    eventually("the queue's delay topic is gone", async || count().await == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_terminated_queue_holds_up_no_other() {
    let cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    declare(&host, &[]).await;
    host.declare_queue(durable("ended", &[])).await.expect("declared");
    host.bind(binding("later", "ended", "#")).await.expect("bound");
    let path = format!("/admin/v2/persistent/{NAMESPACE}/ended/terminate");
    assert_eq!(crate::rest::post(&cluster, &path, serde_json::json!({})).await.0, 200);
    for delay_ms in [1, 2] {
        publish(&host, "later", delay_ms).await;
        assert_eq!(bodies(&receive(cluster.broker(), &host, "q", 1).await), [delay_ms.to_string()]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_due_messages_of_a_deleted_queue_do_not_reach_its_successor() {
    let stall = Duration::from_millis(100);
    let cluster = Cluster::start_with(|config| config.limits.subscription_stall = stall).await;
    let (admin, host) = (admin(cluster.broker()).await, connect(cluster.broker()).await);
    let count = async || admin.delay_topics(NAMESPACE).await.expect("listed").len();
    let pass_one = async || {
        publish(&host, "later", 1).await;
        receive(cluster.broker(), &host, "q", 1).await;
    };
    declare(&host, &[]).await;
    host.declare_queue(durable("slow", &[])).await.expect("declared");
    host.bind(binding("later", "slow", "#")).await.expect("bound");
    limit_rate(&cluster, "slow", 0).await;
    eventually("the queue has a delay topic", async || {
        pass_one().await;
        count().await == 2
    })
    .await;
    host.unbind(binding("later", "slow", "#")).await.expect("unbound");
    pass_one().await;

    host.delete_queue("slow", false, false).await.expect("deleted");
    host.declare_queue(durable("slow", &[])).await.expect("declared");
    eventually("the queue's delay topic is gone", async || count().await == 1).await;
    assert_eq!(host.find_queue("slow").await.expect("found").messages, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_auto_delete_exchange_routes_on_publish_unless_it_asks_otherwise() {
    let cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    let kind = "x-delayed-message".to_owned();
    let mut later = ExchangeDeclaration { kind, auto_delete: true, ..direct("later") };
    later.arguments.set("x-delayed-type", FieldValue::text("topic"));
    host.declare_exchange(later.clone()).await.expect("declared");
    assert_eq!(delay_topic(&cluster).await, "");
    later.arguments.set("x-delayed-routing", FieldValue::text("when-due"));
    host.declare_exchange(later).await.expect("declared");
    assert_ne!(delay_topic(&cluster).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exchange_from_before_the_upgrade_routes_on_publish_until_a_declaration_changes_that() {
    let mut cluster = Cluster::start().await;
    cluster.kill().await;
    crate::newer::set_level(&cluster, 17).await;
    cluster.start_broker(|settings| settings.broker.feature_level_max = 17).await;
    let host = connect(cluster.broker()).await;
    declare(&host, &[]).await;
    assert_eq!(route(&host, "when-due").await, 406);
    drop(host);
    cluster.kill().await;
    cluster.start_broker(|_| {}).await;

    let host = connect(cluster.broker()).await;
    declare(&host, &[]).await;
    publish(&host, "later", HOUR_MS).await;
    assert_eq!((ready(&host).await, delay_topic(&cluster).await.as_str()), (1, ""));
    assert_eq!(route(&host, "never").await, 406);
    eventually("the level rises", async || route(&host, "when-due").await == 200).await;
    declare(&host, &[]).await;
    publish(&host, "later", HOUR_MS).await;
    assert_eq!(ready(&host).await, 1);
}
