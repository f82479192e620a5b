//! AMQP's exchanges, bindings and queues, through the calls that a connection makes. The wire protocol is tested in `amqp/`.

mod admin;
mod brokers;
mod delays;
mod denials;
mod large;
mod letters;
mod lifetimes;
mod memory;
mod policies;
mod revoked;
mod stored_policies;
mod ttl_changes;
mod unloaded;

use std::time::Duration;

use geminga_broker::{
    Broker,
    amqp::{
        AmqpMessage, Binding, ClientCredentials, ExchangeDeclaration, FieldValue, QueueDeclaration,
        Refusal, RoutingOutcome, Table, VirtualHost, reply,
    },
};
use geminga_metadata::{Fault, keys};
use geminga_proto::{
    admin::v1::{DeleteTopicRequest, DescribeTopicRequest},
    inbox::InboxAddress,
    names::NamespaceName,
    reason::Reason,
    v1::{ReceiveRequest, Received},
};
use geminga_runtime::secret::Secret;

pub(crate) use self::admin::exchange_not_found;
use crate::{
    access::on,
    harness::{Cluster, eventually, refused},
};

const NAMESPACE: &str = "public/default";

async fn log_in(
    broker: &Broker,
    credentials: ClientCredentials<'_>,
) -> Result<VirtualHost, Refusal> {
    let namespace = NamespaceName::parse(NAMESPACE).expect("a name");
    let session = broker.accept().log_in(credentials, &namespace).await?;
    broker.exchanges().virtual_host(&session, "/").await
}

pub(crate) async fn connect(broker: &Broker) -> VirtualHost {
    log_in(broker, ClientCredentials::Certificate).await.expect("the virtual host opens")
}

fn code<T>(result: Result<T, Refusal>) -> u16 {
    result.err().map_or(200, |refusal| reply(&refusal).0)
}

pub(crate) fn durable(name: &str, arguments: &[(&str, FieldValue)]) -> QueueDeclaration {
    let arguments =
        Table(arguments.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect());
    QueueDeclaration { name: name.into(), durable: true, arguments, ..QueueDeclaration::default() }
}

fn exclusive(name: &str) -> QueueDeclaration {
    QueueDeclaration { name: name.into(), exclusive: true, ..QueueDeclaration::default() }
}

fn direct(name: &str) -> ExchangeDeclaration {
    ExchangeDeclaration {
        name: name.into(),
        kind: "direct".into(),
        ..ExchangeDeclaration::default()
    }
}

fn binding(source: &str, queue: &str, routing_key: &str) -> Binding {
    let (source, destination) = (source.into(), queue.into());
    Binding { source, destination, routing_key: routing_key.into(), ..Binding::default() }
}

fn message(exchange: &str, routing_key: &str, body: &str) -> AmqpMessage {
    let (exchange, routing_key) = (exchange.into(), routing_key.into());
    AmqpMessage { exchange, routing_key, body: body.to_owned().into(), ..AmqpMessage::default() }
}

pub(crate) async fn publish(
    host: &VirtualHost,
    exchange: &str,
    routing_key: &str,
) -> RoutingOutcome {
    host.publish(&message(exchange, routing_key, "body"), true).await.expect("accepted").await
}

/// Publishes the numbers below `count` without waiting for one before the next.
async fn publish_numbers(host: &VirtualHost, queue: &str, count: usize) -> Vec<RoutingOutcome> {
    publish_all(host, queue, numbers(count)).await
}

async fn publish_all(host: &VirtualHost, queue: &str, bodies: Vec<String>) -> Vec<RoutingOutcome> {
    let mut confirms = Vec::new();
    for body in bodies {
        confirms.push(host.publish(&message("", queue, &body), true).await.expect("accepted"));
    }
    futures::future::join_all(confirms).await
}

/// Leases the next messages of a queue, as a native client does. `host` is a connection to `broker`.
async fn receive(broker: &Broker, host: &VirtualHost, queue: &str, count: usize) -> Vec<Received> {
    let mut all = Vec::new();
    while all.len() < count {
        let request = ReceiveRequest {
            topic: format!("{NAMESPACE}/{queue}"),
            subscription: "amqp".into(),
            wait_ms: 20_000,
            ..ReceiveRequest::default()
        };
        let received = broker.features().messages.receive(&host.session(), request).await;
        let received = received.expect("received").messages;
        assert!(!received.is_empty(), "{queue} has only {} messages", all.len());
        all.extend(received);
    }
    all
}

fn bodies(received: &[Received]) -> Vec<String> {
    let values = received.iter().filter_map(|one| one.message.as_ref()?.value.as_ref());
    values.map(|value| String::from_utf8_lossy(value).into_owned()).collect()
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_of_the_server_has_no_tilde_and_every_protocol_can_reply_to_it() {
    let cluster = Cluster::start().await;
    let (host, other) = (connect(cluster.broker()).await, connect(cluster.broker()).await);
    host.declare_queue(durable("requests", &[])).await.expect("declared");
    let name = host.declare_queue(exclusive("")).await.expect("declared").name;
    assert!(!name.contains('~'), "{name}");
    assert_eq!(code(other.find_queue(&name).await), 405);

    let mut request = message("", "requests", "question");
    request.properties.reply_to = Some(name.clone().into());
    assert_eq!(host.publish(&request, true).await.expect("accepted").await, RoutingOutcome::Stored);
    let received = receive(cluster.broker(), &other, "requests", 1).await.remove(0);
    let address = received.message.expect("a message").headers["reply-to"].clone();
    assert!(InboxAddress::parse(&format!("{NAMESPACE}/{address}")).is_some(), "{address}");
    for key in [&name, &address] {
        assert_eq!(publish(&other, "", key).await, RoutingOutcome::Stored);
    }
    assert_eq!(host.find_queue(&name).await.expect("found").messages, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn during_an_upgrade_a_name_of_the_server_is_an_address_that_older_brokers_know() {
    let mut cluster = Cluster::start().await;
    cluster.kill().await;
    crate::newer::set_level(&cluster, 17).await;
    cluster.start_broker(|settings| settings.broker.feature_level_max = 17).await;
    let host = connect(cluster.broker()).await;
    let name = host.declare_queue(exclusive("")).await.expect("declared").name;
    assert!(InboxAddress::parse(&format!("{NAMESPACE}/{name}")).is_some(), "{name}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_queue_loses_its_topic_and_its_bindings_whoever_deletes_it() {
    let cluster = Cluster::start().await;
    let (host, client) = (connect(cluster.broker()).await, cluster.client().await);
    let topic = format!("{NAMESPACE}/jobs~20eu");
    for is_native in [false, true] {
        host.declare_exchange(ExchangeDeclaration { auto_delete: true, ..direct("x") })
            .await
            .expect("declared");
        assert_eq!(
            host.declare_queue(durable("jobs eu", &[])).await.expect("declared").messages,
            0
        );
        host.bind(binding("x", "jobs eu", "k")).await.expect("bound");
        assert_eq!(publish(&host, "x", "k").await, RoutingOutcome::Stored);
        assert_eq!(publish(&host, "x", "other").await, RoutingOutcome::Unroutable);
        assert_eq!(
            code(
                host.declare_queue(durable("jobs eu", &[("x-max-length", FieldValue::U8(1))]))
                    .await
            ),
            406
        );
        assert_eq!(code(host.delete_queue("jobs eu", false, true).await), 406);
        if is_native {
            client
                .admin()
                .delete_topic(DeleteTopicRequest { name: topic.clone() })
                .await
                .expect("deleted");
            assert_eq!(publish(&host, "", "jobs eu").await, RoutingOutcome::Unroutable);
            eventually("the exchange is deleted", async || {
                code(host.find_exchange("x").await) == 404
            })
            .await;
        } else {
            assert_eq!(host.delete_queue("jobs eu", false, false).await, Ok(1));
            assert_eq!(code(host.find_exchange("x").await), 404);
        }
        assert_eq!(code(host.find_queue("jobs eu").await), 404);
        let described =
            client.admin().describe_topic(DescribeTopicRequest { name: topic.clone() }).await;
        assert_eq!(refused(described), Reason::TopicNotFound);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_native_topic_can_be_bound_and_outlives_its_queue() {
    let cluster = Cluster::start().await;
    let (host, client) = (connect(cluster.broker()).await, cluster.client().await);
    client.topic(&format!("{NAMESPACE}/events"), 2).await;
    host.bind(binding("amq.direct", "events", "k")).await.expect("bound");
    assert_eq!(code(host.queue("events").await), 404);
    host.declare_queue(durable("events", &[])).await.expect("declared");
    assert_eq!(publish(&host, "amq.direct", "k").await, RoutingOutcome::Stored);
    let received =
        receive(cluster.broker(), &host, "events", 1).await.remove(0).message.expect("a message");
    assert_eq!(received.headers["geminga-subject"], "k");
    host.declare_queue(durable("events:amqp", &[])).await.expect("it is the subscription");
    assert_eq!(host.queue("events:amqp").await.expect("found").segments, 2);
    host.delete_queue("events", false, false).await.expect("deleted");
    assert_eq!(publish(&host, "amq.direct", "k").await, RoutingOutcome::Unroutable);
    let name = format!("{NAMESPACE}/events");
    client.admin().describe_topic(DescribeTopicRequest { name }).await.expect("it stays");
}

#[tokio::test(flavor = "multi_thread")]
async fn binding_an_exclusive_queue_that_refuses_publishers_needs_manage_on_the_exchange() {
    let cluster = Cluster::start_with(on).await;
    let user = async |name: &str, grants: &[&str]| {
        let token = Secret::new(cluster.user(name, grants).await);
        log_in(cluster.broker(), ClientCredentials::Token(token)).await.expect("opened")
    };
    for (role, overflow, expected) in [
        ("consume", "drop-head", 200),
        ("consume", "reject-publish", 403),
        ("manage", "reject-publish", 200),
    ] {
        let grant = format!("{role} public/default/amq.fanout");
        let host = user(&format!("{role}-{overflow}"), &[grant.as_str()]).await;
        let limit =
            [("x-max-length", FieldValue::U8(1)), ("x-overflow", FieldValue::text(overflow))];
        let queue = QueueDeclaration { exclusive: true, ..durable("", &limit) };
        let name = host.declare_queue(queue).await.expect("declared").name;
        assert_eq!(code(host.bind(binding("amq.fanout", &name, "")).await), expected, "{grant}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_queue_takes_the_first_messages_of_a_batch_and_refuses_the_others() {
    let cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    let limit =
        [("x-max-length", FieldValue::U8(7)), ("x-overflow", FieldValue::text("reject-publish"))];
    host.declare_queue(durable("q", &limit)).await.expect("declared");
    let outcomes = publish_numbers(&host, "q", 20).await;
    assert_eq!(
        outcomes,
        [vec![RoutingOutcome::Stored; 7], vec![RoutingOutcome::Refused; 13]].concat()
    );
    assert_eq!(bodies(&receive(cluster.broker(), &host, "q", 7).await), numbers(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exclusive_queue_needs_a_grant_to_publish_unless_the_server_has_named_it() {
    let cluster = Cluster::start_with(on).await;
    let user = async |name: &str, grants: &[&str]| {
        let token = Secret::new(cluster.user(name, grants).await);
        log_in(cluster.broker(), ClientCredentials::Token(token)).await.expect("opened")
    };
    let owner = user("owner", &["consume public/default"]).await;
    owner.declare_queue(exclusive("commands")).await.expect("declared");
    let reader = user("reader", &["consume public/default/weather"]).await;
    assert_eq!(code(reader.publish(&message("", "commands", ""), true).await), 403);
    let shop = user("shop", &["publish public/default/commands"]).await;
    assert_eq!(publish(&shop, "", "commands").await, RoutingOutcome::Stored);

    let unbound = owner.declare_queue(exclusive("")).await.expect("declared").name;
    let bound = owner.declare_queue(exclusive("")).await.expect("declared").name;
    owner.bind(binding("amq.direct", &bound, "k")).await.expect("bound");
    let replies = owner.reply_queue().await.expect("opened");
    for name in [&unbound, &bound, &replies.name] {
        assert_eq!(publish(&reader, "", name).await, RoutingOutcome::Stored);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exchange_has_the_grants_of_its_name_and_repeating_a_declaration_needs_any_role() {
    let cluster = Cluster::start_with(on).await;
    let user = async |name: &str, grants: &[&str]| {
        let token = Secret::new(cluster.user(name, grants).await);
        log_in(cluster.broker(), ClientCredentials::Token(token)).await
    };
    assert_eq!(code(user("stranger", &["admin other"]).await), 403);
    let owner = user("owner", &["manage public/default"]).await.expect("opened");
    owner.declare_exchange(direct("orders")).await.expect("declared");
    owner.declare_queue(durable("secret", &[])).await.expect("declared");
    owner.bind(binding("orders", "secret", "k")).await.expect("bound");

    let grants = ["publish public/default/orders", "manage public/default/mine*"];
    let shop = user("shop", &grants).await.expect("opened");
    assert_eq!(code(shop.declare_exchange(direct("orders")).await), 200);
    assert_eq!(publish(&shop, "orders", "k").await, RoutingOutcome::Stored);
    let private = shop.declare_queue(exclusive("")).await.expect("declared").name;
    shop.declare_queue(exclusive("mine.replies")).await.expect("declared");
    let to_secret = [
        ("x-dead-letter-exchange", FieldValue::text("")),
        ("x-dead-letter-routing-key", FieldValue::text("secret")),
    ];
    let alternate = Table(vec![("alternate-exchange".to_owned(), FieldValue::text("amq.direct"))]);
    let refusals = [
        code(shop.publish(&message("", "secret", ""), true).await),
        code(shop.publish(&message("amq.direct", "k", ""), true).await),
        code(shop.bind(binding("orders", &private, "k")).await),
        code(shop.unbind(binding("orders", "secret", "k")).await),
        code(shop.delete_exchange("orders", false).await),
        code(shop.delete_queue("secret", false, false).await),
        code(shop.purge("secret").await),
        code(shop.declare_queue(durable("other", &[])).await),
        code(shop.declare_queue(exclusive("other")).await),
        code(shop.declare_queue(durable("mine", &to_secret)).await),
        code(
            shop.declare_exchange(ExchangeDeclaration { arguments: alternate, ..direct("mine") })
                .await,
        ),
    ];
    assert_eq!(refusals, [403; 11]);
}

#[tokio::test]
async fn a_declaration_that_meets_the_expiry_of_its_queue_creates_a_new_one() {
    let cluster = Cluster::start().await;
    let (host, topic) = (connect(cluster.broker()).await, format!("{NAMESPACE}/q"));
    let queue = durable("q", &[("x-expires", FieldValue::I32(2_000))]);
    host.declare_queue(queue.clone()).await.expect("declared");
    let expiring = cluster.topic_id(&topic).await;
    // The store is slow to take the expiry's write, and also its repeat.
    for fault in [Fault::UnknownLate(Duration::from_secs(2)), Fault::Slow(Duration::from_secs(2))] {
        cluster.store.inject_below(keys::subscriptions_of(expiring), fault);
    }
    eventually("the expiry is decided", async || cluster.store.under_way() > 0).await;
    host.declare_queue(queue).await.expect("declared");
    assert_ne!(cluster.topic_id(&topic).await, expiring);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_grant_ends_the_exclusive_queues_that_need_it_and_no_durable_route() {
    use futures::FutureExt;
    let cluster = Cluster::start_with(on).await;
    let user = async |name: &str, grants: &[&str]| {
        let token = Secret::new(cluster.user(name, grants).await);
        log_in(cluster.broker(), ClientCredentials::Token(token)).await.expect("opened")
    };
    let deployer = user("deployer", &["manage public/default"]).await;
    deployer.declare_queue(durable("kept", &[])).await.expect("declared");
    deployer.bind(binding("amq.fanout", "kept", "")).await.expect("bound");
    cluster.revoke("user:deployer manage public/default").await;
    let shop = user("shop", &["publish public/default"]).await;
    assert_eq!(publish(&shop, "amq.fanout", "").await, RoutingOutcome::Stored);

    for (name, revoked) in [("a", "amq.fanout"), ("b", "b")] {
        let grants =
            [name, "amq.fanout", "amq.direct"].map(|it| format!("consume {NAMESPACE}/{it}"));
        let host = user(name, &grants.each_ref().map(String::as_str)).await;
        host.declare_queue(exclusive(name)).await.expect("declared");
        for exchange in ["amq.fanout", "amq.direct"] {
            host.bind(binding(exchange, name, "")).await.expect("bound");
        }
        host.unbind(binding("amq.direct", name, "")).await.expect("unbound");
        cluster.revoke(&format!("user:{name} consume {NAMESPACE}/amq.direct")).await;
        let mut lost = Box::pin(host.lost());
        assert!(lost.as_mut().now_or_never().is_none(), "it no longer needs that grant");
        cluster.revoke(&format!("user:{name} consume {NAMESPACE}/{revoked}")).await;
        let lost = tokio::time::timeout(crate::harness::TIMEOUT, lost).await;
        assert_eq!(lost.expect("its connection must close").reason, Reason::AccessEnded);
    }
}
