//! Kafka's DENY entries on the routes that a message takes after its publish.

use std::sync::Arc;

use geminga_runtime::clock::{Clock, ManualClock, SystemClock};

use super::{delays::delayed, revoked::user, stored_policies::policy, *};
use crate::kafka::denials::{READ, WRITE, admin as acl_admin, configure, delete_denials, deny};

const MANAGE: &[&str] = &["manage public/default"];
const HOUR_MS: i32 = 3_600_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_principal_that_is_denied_a_queue_sets_no_policy() {
    let cluster = Cluster::start_with(configure).await;
    let mut acls = acl_admin(&cluster).await;
    let host = user(&cluster, "app", MANAGE).await;
    let app = cluster.broker().exchanges().admin(host.session());
    let moving = r#"{"message-ttl": 0, "dead-letter-exchange": "amq.fanout"}"#;
    for operation in [READ, WRITE] {
        deny(&mut acls, operation, "secret").await;
        assert_eq!(code(app.set_amqp_policy(policy(".*", moving)).await), 403);
        assert_eq!(delete_denials(&mut acls).await, 1);
    }
    app.set_amqp_policy(policy(".*", moving)).await.expect("set");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_due_message_waits_while_its_publisher_is_denied_a_queue_that_was_bound_later() {
    let mut cluster = Cluster::start_with(configure).await;
    deny(&mut acl_admin(&cluster).await, WRITE, "secret").await;
    let app = user(&cluster, "app", MANAGE).await;
    let owner = user(&cluster, "owner", MANAGE).await;
    owner.declare_queue(durable("secret", &[])).await.expect("declared");
    owner.bind(binding("amq.fanout", "secret", "")).await.expect("bound");
    let mut later = ExchangeDeclaration { kind: "x-delayed-message".into(), ..direct("later") };
    later.arguments.set("x-delayed-type", FieldValue::text("fanout"));
    app.declare_exchange(later).await.expect("declared");
    for (host, body) in [(&app, "denied"), (&owner, "allowed")] {
        let sent = delayed(message("later", "", body), HOUR_MS);
        let confirm = host.publish(&sent, true).await.expect("accepted");
        assert_eq!(confirm.await, RoutingOutcome::Stored);
    }
    let onwards = Binding { to_exchange: true, ..binding("later", "amq.fanout", "") };
    app.bind(onwards).await.expect("bound");
    drop((app, owner));

    cluster.kill().await;
    let clock = ManualClock::new(SystemClock.now());
    clock.jump(2 * i64::from(HOUR_MS));
    cluster
        .start_broker(|settings| {
            configure(&mut settings.broker);
            settings.clock = Arc::new(clock);
        })
        .await;
    let reader = user(&cluster, "reader", MANAGE).await;
    assert_eq!(bodies(&receive(cluster.broker(), &reader, "secret", 1).await), ["allowed"]);

    assert_eq!(delete_denials(&mut acl_admin(&cluster).await).await, 1);
    assert_eq!(bodies(&receive(cluster.broker(), &reader, "secret", 1).await), ["denied"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_the_due_copy_of_a_message_nor_the_undelayed_one_names_its_publisher() {
    let cluster = Cluster::start_with(configure).await;
    let app = user(&cluster, "app", MANAGE).await;
    let mut later = ExchangeDeclaration { kind: "x-delayed-message".into(), ..direct("later") };
    later.arguments.set("x-delayed-type", FieldValue::text("fanout"));
    app.declare_exchange(later).await.expect("declared");
    let onwards = Binding { to_exchange: true, ..binding("amq.fanout", "later", "") };
    app.bind(onwards).await.expect("bound");
    for (exchange, queue) in [("amq.fanout", "now"), ("later", "due")] {
        app.declare_queue(durable(queue, &[])).await.expect("declared");
        app.bind(binding(exchange, queue, "")).await.expect("bound");
    }
    let sent = delayed(message("amq.fanout", "", "body"), 1);
    assert_eq!(app.publish(&sent, true).await.expect("accepted").await, RoutingOutcome::Stored);
    for queue in ["now", "due"] {
        let received = receive(cluster.broker(), &app, queue, 1).await.remove(0);
        let headers = received.message.expect("a message").other_headers;
        let [envelope] = &headers[..] else { panic!("{queue} has {headers:?}") };
        assert!(!String::from_utf8_lossy(&envelope.value).contains("user:app"), "{queue}");
    }
}
