//! DENY entries beside grants, and in other protocols. `tests/kafka/test_acls.py` compares their verdicts with Kafka's.

use geminga_amqp::codec::{BasicPublish, ConfirmSelect, ExchangeDeclare, QueueBind};
use geminga_exchanges::{AmqpProperties, FieldValue};
use geminga_proto::{
    admin::v1::{
        DeletePrincipalRequest, FindMessagesRequest, ListTopicsRequest, access_client::AccessClient,
    },
    reason::Reason,
    v1::OpenPublish,
};

use super::{access::logged_in, *};
use crate::{
    access::on,
    amqp::client as amqp,
    harness::{Cluster, eventually, open_consume, refused},
    newer::{kill_and_hold_level, remove_older_broker},
};

const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const TRANSACTIONAL_ID: i8 = 5;
const ALL: i8 = 2;
pub(crate) const READ: i8 = 3;
pub(crate) const WRITE: i8 = 4;
const DESCRIBE: i8 = 8;
const DENY: i8 = 2;
const ALLOW: i8 = 3;
const SECRET: &str = "public/default/secret";
const OPEN: &str = "public/default/open";

pub(crate) fn configure(config: &mut BrokerConfig) {
    on(config);
    listens(config);
    crate::amqp::listens(config);
}

pub(crate) async fn admin(cluster: &Cluster) -> Wire {
    let token = cluster.user("admin", &["admin public/default"]).await;
    logged_in(cluster.broker(), "admin", &token).await.expect("let in")
}

async fn add(wire: &mut Wire, principal: &str, entry: (i8, i8, i8, &str)) -> Code {
    let (permission_type, operation, resource_type, name) = entry;
    let creations = vec![AclCreation {
        resource_type,
        resource_name: name.into(),
        resource_pattern_type: 3,
        principal: principal.into(),
        host: "*".into(),
        operation,
        permission_type,
    }];
    wire.ask(CreateAclsRequest { creations }).await.results[0].error_code
}

/// Denies the user `app` an operation on a topic.
pub(crate) async fn deny(wire: &mut Wire, operation: i8, topic: &str) {
    assert_eq!(add(wire, "User:app", (DENY, operation, TOPIC, topic)).await, Code::NONE);
}

/// The number of deleted entries.
pub(crate) async fn delete_denials(wire: &mut Wire) -> usize {
    let filters = vec![AclFilter {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: DENY,
        ..Default::default()
    }];
    wire.ask(DeleteAclsRequest { filters }).await.filter_results[0].matching_acls.len()
}

#[tokio::test]
async fn a_denial_ends_and_refuses_native_streams_that_the_grant_of_an_entry_allowed() {
    let cluster = Cluster::start_with(configure).await;
    let mut admin = admin(&cluster).await;
    for topic in [SECRET, OPEN] {
        cluster.client().await.topic(topic, 1).await;
    }
    let app = cluster.showing(&cluster.user("app", &[]).await).await;
    assert_eq!(add(&mut admin, "User:app", (ALLOW, ALL, TOPIC, "*")).await, Code::NONE);
    let (mut producer, mut consumer) =
        (app.producer(SECRET).await, app.consumer(SECRET, "s").await);
    let mut other = app.producer(OPEN).await;

    assert_eq!(add(&mut admin, "User:*", (DENY, ALL, TOPIC, "secret")).await, Code::NONE);
    assert_eq!(add(&mut admin, "User:app", (DENY, READ, GROUP, "theirs")).await, Code::NONE);
    eventually("both streams end", async || cluster.broker().held().streams == 1).await;
    assert_eq!(
        [refused(producer.raw.reply().await), refused(consumer.reply().await)],
        [Reason::AccessEnded; 2]
    );
    other.publish(1, "x").await;
    let publish = OpenPublish { topic: SECRET.into(), stream_number: 1, ..OpenPublish::default() };
    assert_eq!(refused(app.open_producer(publish).await), Reason::PermissionDenied);
    for (topic, group) in [(SECRET, "s"), (OPEN, "theirs")] {
        let opened = app.open_consumer(open_consume(topic, group)).await;
        assert_eq!(refused(opened), Reason::PermissionDenied, "{topic} {group}");
    }
    app.consumer(OPEN, "own").await;
    let request = ListTopicsRequest { namespace: "public/default".into(), ..Default::default() };
    let listed = app.admin().list_topics(request).await.expect("listed").into_inner().topics;
    assert_eq!(Vec::from_iter(listed.iter().map(|topic| topic.name.as_str())), [OPEN]);
    assert_eq!(admin.produce("secret", 0, plain(&["x"])).await.0, Code::NONE, "it is exempt");
    let search = FindMessagesRequest { text: "x".into(), ..Default::default() };
    let (found, _) = crate::history::find(&app, search).await.expect("the others are searched");
    assert!(found.iter().all(|place| place.starts_with("open ")), "{found:?}");

    assert_eq!(delete_denials(&mut admin).await, 2);
    app.producer(SECRET).await;
}

#[tokio::test]
async fn a_denial_holds_for_a_queue_however_an_amqp_client_reaches_it() {
    let cluster = Cluster::start_with(configure).await;
    let mut admin = admin(&cluster).await;
    let token = cluster.user("app", &["manage public/default"]).await;
    let connect = async || {
        let wire = amqp::Wire::connect(cluster.broker(), amqp::Login::plain(&token)).await;
        let mut wire = wire.expect("let in");
        wire.ok(1, &ConfirmSelect::default()).await;
        wire
    };
    let bind = |exchange: &str| QueueBind {
        queue: "secret".into(),
        exchange: exchange.into(),
        ..QueueBind::default()
    };
    let mut wire = connect().await;
    for name in ["secret", "open"] {
        wire.ok(1, &amqp::queue(name)).await;
    }
    let arguments = amqp::table(&[("x-delayed-type", FieldValue::text("fanout"))]);
    let later = ExchangeDeclare {
        exchange: "later".into(),
        kind: "x-delayed-message".into(),
        durable: true,
        arguments,
        ..ExchangeDeclare::default()
    };
    wire.ok(1, &later).await;
    for exchange in ["amq.fanout", "later"] {
        wire.ok(1, &bind(exchange)).await;
    }
    for operation in [READ, WRITE] {
        assert_eq!(
            add(&mut admin, "User:app", (DENY, operation, TOPIC, "secret")).await,
            Code::NONE
        );
    }
    let fanout = BasicPublish { exchange: "amq.fanout".into(), ..BasicPublish::default() };
    for (to, expected) in
        [(amqp::to("open"), Ok(true)), (amqp::to("secret"), Err(403)), (fanout, Err(403))]
    {
        let mut wire = connect().await;
        wire.write(&amqp::message(1, &to, &AmqpProperties::default(), "x")).await;
        assert_eq!(wire.confirmed(1, 1).await, expected, "{to:?}");
    }
    let (mut wire, to) =
        (connect().await, BasicPublish { exchange: "later".into(), ..BasicPublish::default() });
    let headers = Some(amqp::table(&[("x-delay", FieldValue::U8(200))]));
    wire.write(&amqp::message(
        1,
        &to,
        &AmqpProperties { headers, ..AmqpProperties::default() },
        "x",
    ))
    .await;
    assert_eq!(wire.confirmed(1, 1).await, Err(403));
    assert_eq!(connect().await.get(1, "secret").await, Err(403));
    assert_eq!(connect().await.call(1, &bind("amq.direct")).await.err(), Some(403));
}

#[tokio::test]
async fn a_denial_beats_a_native_grant_over_kafka_and_outlasts_its_user() {
    let cluster = Cluster::start_with(configure).await;
    let mut admin = admin(&cluster).await;
    for topic in [SECRET, OPEN] {
        cluster.client().await.topic(topic, 1).await;
    }
    let token = cluster.user("app", &["manage public"]).await;
    let mut app = logged_in(cluster.broker(), "app", &token).await.expect("let in");
    for entry in [
        (DENY, WRITE, TOPIC, "secret"),
        (DENY, DESCRIBE, TOPIC, "open"),
        (DENY, READ, GROUP, "theirs"),
        (DENY, WRITE, TRANSACTIONAL_ID, "theirs"),
    ] {
        assert_eq!(add(&mut admin, "User:app", entry).await, Code::NONE);
    }
    assert_eq!(app.produce("secret", 0, plain(&["x"])).await.0, Code::TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(app.produce("open", 0, plain(&["x"])).await.0, Code::NONE);
    assert_eq!(app.commit("own", "secret", 0, 0).await, Code::NONE);
    assert_eq!(app.commit("theirs", "secret", 0, 0).await, Code::GROUP_AUTHORIZATION_FAILED);
    let taken = app.ask(super::transactions::taking("theirs", 60_000)).await;
    assert_eq!(taken.error_code, Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);

    let request = DeletePrincipalRequest { name: "user:app".into() };
    let mut access = AccessClient::new(cluster.client().await.channel);
    access.delete_principal(request).await.expect("deleted");
    assert_eq!(delete_denials(&mut admin).await, 4);
}

#[tokio::test]
async fn a_denial_covers_the_topics_through_which_its_topics_messages_pass() {
    let cluster = Cluster::start_with(configure).await;
    let mut admin = admin(&cluster).await;
    let app = cluster.showing(&cluster.user("app", &["manage public/default"]).await).await;
    for operation in [READ, WRITE] {
        deny(&mut admin, operation, "secret").await;
    }
    for (name, may_read, may_write) in [
        ("secret~s~dlq", false, true),
        ("secret~1~due", false, false),
        ("secret~1~delayed", false, false),
        ("other~1~delayed", true, false),
        ("secrets~s~dlq", true, true),
    ] {
        let topic = format!("public/default/{name}");
        cluster.client().await.topic(&topic, 1).await;
        let reads = app.open_consumer(open_consume(&topic, "s")).await.is_ok();
        let publish = OpenPublish { topic, stream_number: 1, ..OpenPublish::default() };
        let writes = app.open_producer(publish).await.is_ok();
        assert_eq!((reads, writes), (may_read, may_write), "{name}");
    }
}

#[tokio::test]
async fn a_denial_is_refused_while_a_broker_would_ignore_it() {
    let mut cluster = Cluster::start_with(configure).await;
    kill_and_hold_level(&mut cluster, 17).await;
    cluster.start_broker(|settings| configure(&mut settings.broker)).await;
    let (mut admin, entry) = (admin(&cluster).await, (DENY, READ, TOPIC, "secret"));
    assert_ne!(add(&mut admin, "User:app", entry).await, Code::NONE);
    remove_older_broker(&cluster).await;
    assert_eq!(add(&mut admin, "User:app", entry).await, Code::NONE);
}
