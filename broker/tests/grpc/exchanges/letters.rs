//! Dead-letter exchanges.

use std::time::Duration;

use geminga_broker::{
    BrokerConfig,
    amqp::{Delivered, Outcome, Properties, Value},
};
use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::v1::{Received, Record};

use super::{
    binding, bodies, code, connect, durable, exclusive, message, numbers, publish, publish_numbers,
    receive,
};
use crate::harness::{Cluster, eventually};

fn header(received: &Received, name: &str) -> Option<Value> {
    let message = received.message.clone()?;
    let record = Record {
        headers: message.headers,
        more_headers: message.other_headers,
        ..Record::default()
    };
    Properties::decode(Delivered::of(record, "").properties).ok()?.headers?.remove(name)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_queue_gets_a_dead_letter_once_through_a_crash_and_neither_a_full_queue_nor_a_cycle_holds_the_others_up()
 {
    const COUNT: usize = 300;
    let mut cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    let expiring =
        [("x-message-ttl", Value::U8(0)), ("x-dead-letter-exchange", Value::text("amq.fanout"))];
    let full = [("x-max-length", Value::U8(2)), ("x-overflow", Value::text("reject-publish"))];
    for queue in [durable("source", &expiring), durable("full", &full), durable("all", &[])] {
        let name = host.declare_queue(queue).await.expect("declared").name;
        host.bind(binding("amq.fanout", &name, "")).await.expect("bound");
    }
    assert_eq!(publish_numbers(&host, "source", COUNT).await, [Outcome::Stored; COUNT]);
    drop(host);
    cluster.kill().await;
    cluster.start_broker(|_| {}).await;

    let host = connect(cluster.broker()).await;
    assert_eq!(publish(&host, "", "source").await, Outcome::Stored);
    let letters = receive(&host, "all", COUNT + 1).await;
    assert_eq!(bodies(&letters), [numbers(COUNT), vec!["body".to_owned()]].concat());
    assert_eq!(header(&letters[0], "x-first-death-queue"), Some(Value::text("source")));
    assert_eq!(header(&letters[0], "x-last-death-reason"), Some(Value::text("expired")));
    assert_eq!(host.find_queue("full").await.expect("found").messages, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn at_least_once_a_dead_letter_waits_for_a_missing_queue_and_for_a_full_one() {
    let cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    let expiring = [
        ("x-message-ttl", Value::U8(0)),
        ("x-dead-letter-exchange", Value::text("")),
        ("x-dead-letter-routing-key", Value::text("small")),
        ("x-dead-letter-strategy", Value::text("at-least-once")),
    ];
    host.declare_queue(durable("source", &expiring)).await.expect("declared");
    assert_eq!(publish_numbers(&host, "source", 2).await, [Outcome::Stored; 2]);
    let was_refused = |reason: &str| cluster.registry.encode().contains(reason);
    eventually("they have no queue", async || was_refused("TOPIC_NOT_FOUND")).await;
    let full = [("x-max-length", Value::U8(1)), ("x-overflow", Value::text("reject-publish"))];
    host.declare_queue(durable("small", &full)).await.expect("declared");
    eventually("the second does not fit", async || was_refused("SUBSCRIPTION_FULL")).await;
    for body in numbers(2) {
        assert_eq!(bodies(&receive(&host, "small", 1).await), [body]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exclusive_queue_sends_and_receives_dead_letters() {
    let cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    let overflowing = |to: &str| {
        let key = ("x-dead-letter-routing-key", Value::text(to));
        durable(
            "",
            &[("x-max-length", Value::U8(1)), ("x-dead-letter-exchange", Value::text("")), key],
        )
        .arguments
    };
    host.declare_queue(exclusive("last")).await.expect("declared");
    let (mut second, mut first) = (durable("second", &[]), exclusive(""));
    (second.arguments, first.arguments) = (overflowing("last"), overflowing("second"));
    host.declare_queue(second).await.expect("declared");
    let first = host.declare_queue(first).await.expect("declared").name;
    assert_eq!(publish_numbers(&host, &first, 3).await, [Outcome::Stored; 3]);
    eventually("the oldest has gone on", async || {
        host.find_queue("last").await.expect("found").messages == 1
    })
    .await;
    let letters = receive(&host, "second", 1).await;
    assert_eq!(bodies(&letters), ["1"]);
    assert_eq!(header(&letters[0], "x-first-death-queue"), Some(Value::text(&first)));
    assert_eq!(header(&letters[0], "x-first-death-reason"), Some(Value::text("maxlen")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_waits_while_the_broker_of_its_exclusive_queue_is_unregistered() {
    // No round of maintenance evicts a router within the test.
    let long = |config: &mut BrokerConfig| config.lease_ttl = Duration::from_secs(600);
    let cluster = Cluster::start_with(long).await;
    let store = cluster.own_store();
    let (broker, _segments) =
        cluster.broker_behind("broker-1", &store, |settings| long(&mut settings.broker)).await;
    let (here, there) = (connect(cluster.broker()).await, connect(&broker).await);
    let target = there.declare_queue(exclusive("")).await.expect("declared").name;
    let expiring = [
        ("x-message-ttl", Value::U8(1)),
        ("x-dead-letter-exchange", Value::text("")),
        ("x-dead-letter-routing-key", Value::text(&target)),
    ];
    let mut source = exclusive("source");
    source.arguments = durable("", &expiring).arguments;
    here.declare_queue(source).await.expect("declared");

    store.set_partitioned(true);
    let key = keys::broker("broker-1");
    let registration = cluster.store.get(&key).await.expect("read").1.expect("it is there").value;
    cluster.store.txn(Txn::new().then(Op::Delete(key.clone()))).await.expect("deleted");
    eventually("its broker is missed", async || code(here.find_queue(&target).await) == 404).await;
    let failures = || {
        let metrics = cluster.registry.encode();
        metrics.lines().filter(|line| line.contains("INBOX_GONE")).collect::<String>()
    };
    let before = failures();
    assert_eq!(publish(&here, "", "source").await, Outcome::Stored);
    eventually("the letter has failed once", async || failures() != before).await;
    cluster.store.txn(Txn::new().then(Op::put(key, registration))).await.expect("registered");
    eventually("it arrives", async || {
        there.find_queue(&target).await.expect("found").messages == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_expired_messages_of_an_exclusive_queue_keep_their_priority_and_lose_their_ttl() {
    let cluster = Cluster::start().await;
    let host = connect(cluster.broker()).await;
    let ranked = durable("ranked", &[("x-max-priority", Value::U8(9))]);
    host.declare_queue(ranked).await.expect("declared");
    let key = ("x-dead-letter-routing-key", Value::text("ranked"));
    let mut source = exclusive("");
    source.arguments = durable("", &[("x-dead-letter-exchange", Value::text("")), key]).arguments;
    let source = host.declare_queue(source).await.expect("declared").name;
    for priority in [1u8, 9, 5] {
        let mut brief = message("", &source, &priority.to_string());
        brief.properties.priority = Some(priority);
        brief.properties.expiration = Some("0".into());
        assert_eq!(host.publish(&brief).await.expect("accepted").await, Outcome::Stored);
    }
    eventually("all wait as dead letters", async || {
        host.find_queue("ranked").await.expect("found").messages == 3
    })
    .await;
    assert_eq!(bodies(&receive(&host, "ranked", 3).await), ["9", "5", "1"]);
}
