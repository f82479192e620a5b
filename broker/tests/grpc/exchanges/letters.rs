//! Dead-letter exchanges.

use geminga_broker::amqp::{Delivered, Outcome, Properties, Value};
use geminga_proto::v1::{Received, Record};

use super::{
    binding, bodies, connect, durable, exclusive, numbers, publish, publish_numbers, receive,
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
