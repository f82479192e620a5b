//! The policies of a topic hold for the messages that a dead-letter exchange routes there.

use std::{collections::BTreeSet, time::Duration};

use geminga_broker::{
    Broker,
    amqp::{FieldValue, QueueDeclaration, RoutingOutcome, VirtualHost},
};
use geminga_proto::{
    admin::v1::{
        CreateSubscriptionRequest, DescribeTopicRequest, SetPoliciesRequest, UpdateTopicRequest,
    },
    v1::{Policies, SchemaValidation, SubscriptionStart, SubscriptionType},
};

use super::{
    NAMESPACE, binding, bodies, connect, durable, letters::until_refused, message, numbers,
    publish_numbers, receive,
};
use crate::{
    harness::{Client, Cluster, eventually},
    schemas::avro,
};

/// Avro strings of the schema with the id 1.
const VALID: [&str; 2] = ["\0\0\0\0\x01\x02a", "\0\0\0\0\x01\x02b"];

/// Sets the policies of a topic before it is loaded, and binds it to `amq.fanout` as a queue.
async fn target(client: &Client, host: &VirtualHost, name: &str, policies: Policies) {
    client.topic(&format!("{NAMESPACE}/{name}"), 1).await;
    set(client, name, policies).await;
    host.declare_queue(durable(name, &[])).await.expect("declared");
    host.bind(binding("amq.fanout", name, "")).await.expect("bound");
}

async fn set(client: &Client, name: &str, policies: Policies) {
    let scope = format!("{NAMESPACE}/{name}");
    let request = SetPoliciesRequest { scope, policies: Some(policies), unset: Vec::new() };
    client.admin().set_policies(request).await.expect("set");
}

fn delay_queue(name: &str) -> QueueDeclaration {
    let exchange = ("x-dead-letter-exchange", FieldValue::text("amq.fanout"));
    durable(name, &[("x-message-ttl", FieldValue::U8(0)), exchange])
}

/// The values of the first messages of a dead-letter topic.
async fn kept(
    broker: &Broker,
    client: &Client,
    host: &VirtualHost,
    name: &str,
    count: usize,
) -> Vec<String> {
    let topic = format!("{NAMESPACE}/{name}");
    eventually("the dead-letter topic exists", async || {
        client.admin().describe_topic(DescribeTopicRequest { name: topic.clone() }).await.is_ok()
    })
    .await;
    let request = CreateSubscriptionRequest {
        topic: topic.clone(),
        name: "amqp".into(),
        start: SubscriptionStart::Earliest.into(),
        settings: Some(crate::types::settings(SubscriptionType::Shared)),
        queue: None,
    };
    client.admin().create_subscription(request).await.expect("created");
    bodies(&receive(broker, host, name, count).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_message_of_a_delay_queue_is_kept_aside_and_a_queue_without_a_schema_takes_it() {
    for (exclusive, aside) in [(false, "delay~amqp~dlq"), (true, "orders~inbox~dlq")] {
        let cluster = Cluster::start().await;
        let (host, client) = (connect(cluster.broker()).await, cluster.client().await);
        client.register(NAMESPACE, "orders-value", avro(r#""string""#)).await.expect("id 1");
        let schema_validation = Some(SchemaValidation::Payload.into());
        for name in ["orders", "poison"] {
            let policies = Policies { schema_validation, ..Policies::default() };
            target(&client, &host, name, policies).await;
        }
        let delay = QueueDeclaration { exclusive, durable: !exclusive, ..delay_queue("delay") };
        host.declare_queue(delay).await.expect("declared");
        let sent = ["first", VALID[0], "second", "third", VALID[1]];
        let mut confirms = Vec::new();
        for body in sent {
            confirms.push(host.publish(&message("", "delay", body), true).await.expect("accepted"));
        }
        assert_eq!(futures::future::join_all(confirms).await, [RoutingOutcome::Stored; 5]);
        assert_eq!(bodies(&receive(cluster.broker(), &host, "orders", 2).await), VALID);
        assert_eq!(bodies(&receive(cluster.broker(), &host, "poison", 5).await), sent);
        assert_eq!(
            kept(cluster.broker(), &client, &host, aside, 3).await,
            ["first", "second", "third"]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_a_delay_queue_wait_for_the_rate_of_their_target_even_if_it_is_closed() {
    for exclusive in [false, true] {
        let cluster = Cluster::start().await;
        let (host, client) = (connect(cluster.broker()).await, cluster.client().await);
        let rate = |per_s| Policies { publish_messages_per_s: Some(per_s), ..Policies::default() };
        target(&client, &host, "orders", rate(0)).await;
        let delay = QueueDeclaration { exclusive, durable: !exclusive, ..delay_queue("delay") };
        host.declare_queue(delay).await.expect("declared");
        assert_eq!(publish_numbers(&host, "delay", 3).await, [RoutingOutcome::Stored; 3]);
        until_refused(&cluster, "RATE_LIMITED").await;
        if exclusive {
            host.delete_queue("delay", false, false).await.expect("deleted");
            let refusals = || {
                let metrics = cluster.registry.encode();
                metrics.lines().filter(|line| line.contains("RATE_LIMITED")).collect::<String>()
            };
            let before = refusals();
            eventually("they are refused again", async || refusals() != before).await;
        }
        assert_eq!(host.find_queue("orders").await.expect("found").messages, 0);
        set(&client, "orders", rate(1_000)).await;
        assert_eq!(bodies(&receive(cluster.broker(), &host, "orders", 3).await), numbers(3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_letter_that_is_routed_again_reaches_a_new_queue_that_later_letters_go_to() {
    let cluster = Cluster::start().await;
    let (host, client) = (connect(cluster.broker()).await, cluster.client().await);
    let stopped = Policies { publish_messages_per_s: Some(0), ..Policies::default() };
    target(&client, &host, "stopped", stopped).await;
    let exchange = ("x-dead-letter-exchange", FieldValue::text("amq.direct"));
    let source = durable("source", &[("x-message-ttl", FieldValue::U8(0)), exchange]);
    for queue in [source, durable("all", &[])] {
        host.declare_queue(queue).await.expect("declared");
    }
    for (exchange, queue, key) in
        [("amq.topic", "source", "#"), ("amq.direct", "stopped", "0"), ("amq.direct", "all", "1")]
    {
        host.bind(binding(exchange, queue, key)).await.expect("bound");
    }
    // The letters take turns, so a batch of several has some for each queue.
    let mut confirms = Vec::new();
    for (body, key) in numbers(20).iter().zip(["1", "0"].into_iter().cycle()) {
        let sent = message("amq.topic", key, body);
        confirms.push(host.publish(&sent, true).await.expect("accepted"));
    }
    assert_eq!(futures::future::join_all(confirms).await, [RoutingOutcome::Stored; 20]);
    until_refused(&cluster, "RATE_LIMITED").await;
    host.bind(binding("amq.direct", "all", "0")).await.expect("bound");
    host.unbind(binding("amq.direct", "stopped", "0")).await.expect("unbound");
    // The batch that has waited may come again.
    let mut missing = BTreeSet::from_iter(numbers(20));
    while !missing.is_empty() {
        for body in bodies(&receive(cluster.broker(), &host, "all", 1).await) {
            missing.remove(&body);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_batch_is_not_repeated_for_a_change_of_bindings_that_it_cannot_reach() {
    let cluster = Cluster::start().await;
    let (host, client) = (connect(cluster.broker()).await, cluster.client().await);
    let rate = |per_s| Policies { publish_messages_per_s: Some(per_s), ..Policies::default() };
    target(&client, &host, "stopped", rate(0)).await;
    target(&client, &host, "open", rate(1_000)).await;
    host.declare_queue(delay_queue("delay")).await.expect("declared");
    assert_eq!(publish_numbers(&host, "delay", 3).await, [RoutingOutcome::Stored; 3]);
    until_refused(&cluster, "RATE_LIMITED").await;
    host.declare_queue(durable("other", &[])).await.expect("declared");
    host.bind(binding("amq.direct", "other", "")).await.expect("bound");
    set(&client, "stopped", rate(1_000)).await;
    for queue in ["stopped", "open"] {
        assert_eq!(bodies(&receive(cluster.broker(), &host, queue, 3).await), numbers(3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_strict_publish_neither_the_schema_nor_the_rate_binds_a_delay_queue() {
    let cluster = Cluster::start().await;
    let (host, client) = (connect(cluster.broker()).await, cluster.client().await);
    client.register(NAMESPACE, "orders-value", avro(r#""string""#)).await.expect("id 1");
    let (name, strict_publish) = (format!("{NAMESPACE}/orders"), Some(false));
    client.topic(&name, 1).await;
    let request = UpdateTopicRequest { name, strict_publish, ..Default::default() };
    client.admin().update_topic(request).await.expect("updated");
    let policies = Policies {
        schema_validation: Some(SchemaValidation::Payload.into()),
        publish_messages_per_s: Some(0),
        ..Policies::default()
    };
    set(&client, "orders", policies).await;
    for queue in [durable("orders", &[]), delay_queue("delay")] {
        host.declare_queue(queue).await.expect("declared");
    }
    host.bind(binding("amq.fanout", "orders", "")).await.expect("bound");
    assert_eq!(publish_numbers(&host, "delay", 3).await, [RoutingOutcome::Stored; 3]);
    assert_eq!(bodies(&receive(cluster.broker(), &host, "orders", 3).await), numbers(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_letters_of_a_closed_exclusive_queue_are_set_aside_when_they_have_waited_too_long() {
    let cluster = Cluster::start_with(|config| config.limits.letter_timeout = Duration::ZERO).await;
    let (host, client) = (connect(cluster.broker()).await, cluster.client().await);
    // The dead-letter topic inherits this rate.
    let policies = Policies { publish_messages_per_s: Some(0), ..Policies::default() };
    client.set_policies(policies).await.expect("set");
    target(&client, &host, "orders", policies).await;
    let delay = QueueDeclaration { exclusive: true, durable: false, ..delay_queue("delay") };
    host.declare_queue(delay).await.expect("declared");
    assert_eq!(publish_numbers(&host, "delay", 1).await, [RoutingOutcome::Stored]);
    until_refused(&cluster, "RATE_LIMITED").await;
    host.delete_queue("delay", false, false).await.expect("deleted");
    assert_eq!(kept(cluster.broker(), &client, &host, "orders~inbox~dlq", 1).await, numbers(1));
    assert_eq!(host.find_queue("orders").await.expect("found").messages, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_many_invalid_messages_is_routed_once() {
    const COUNT: usize = 32;
    let cluster = Cluster::start().await;
    let (host, client) = (connect(cluster.broker()).await, cluster.client().await);
    client.register(NAMESPACE, "orders-value", avro(r#""string""#)).await.expect("id 1");
    let schema_validation = Some(SchemaValidation::Id.into());
    target(&client, &host, "orders", Policies { schema_validation, ..Policies::default() }).await;
    host.declare_queue(delay_queue("delay")).await.expect("declared");
    assert_eq!(publish_numbers(&host, "delay", COUNT).await, [RoutingOutcome::Stored; COUNT]);
    assert_eq!(
        kept(cluster.broker(), &client, &host, "delay~amqp~dlq", COUNT).await,
        numbers(COUNT)
    );
    let metrics = cluster.registry.encode();
    let counted = metrics.lines().find_map(|line| {
        line.split_once(r#"refused_total{reason="SCHEMA_VIOLATION"} "#)?.1.parse::<usize>().ok()
    });
    let halvings = COUNT.ilog2() as usize;
    assert!(counted.is_some_and(|n| (COUNT..=COUNT + halvings).contains(&n)), "{counted:?}");
}
