//! Rows with an AMQP client on one side, and a native or Kafka one on the other.

use std::sync::Arc;

use geminga_proto::{SUBJECT_HEADER, v1::HeldBy};

use crate::{
    amqp::Amqp,
    consumer::open,
    harness::{eventually, eventually_ok},
    kafka::{EARLIEST, Kafka},
    message::Message,
    rows::{
        kafka::{Way, read},
        offsets,
    },
    world::World,
};

const SUBSCRIPTION: &str = "amqp";

fn keyless(value: impl AsRef<[u8]>) -> Message {
    Message { key: None, ..Message::new("", value) }
}

fn numbered(count: usize) -> Vec<Message> {
    (0..count).map(|number| keyless(number.to_string())).collect()
}

/// Values and headers that all three protocols have.
fn awkward(mark: &str) -> Vec<Message> {
    let plain = keyless(mark.repeat(200)).header("colour", "πράσινο").header("none", "");
    vec![plain, keyless(""), keyless([0xfe, 0, 0x80])]
}

/// Without what the broker and the listeners add.
fn own(messages: impl IntoIterator<Item = Message>) -> Vec<Message> {
    let own = |mut message: Message| {
        message.headers.retain(|header| !header.name.starts_with("geminga-"));
        Message { time_ms: None, ..message.sorted() }
    };
    messages.into_iter().map(own).collect()
}

pub(crate) async fn protocols_read_each_other(world: Arc<World>) {
    const NAME: &str = "amqp-records";
    let mut amqp = Amqp::with_queue(&world, NAME).await;
    let mut sent = awkward("amqp");
    amqp.bind("order.paid").await;
    assert!(amqp.publish("order.paid", &sent).await);

    let native = read(&world.client().await, &amqp.topic, 0).await;
    assert!(native.iter().all(|got| got.headers[SUBJECT_HEADER] == "order.paid"));
    assert_eq!(own(native.iter().map(|got| Message::of_record(&got.record))), sent, "by gRPC");
    let mut kafka = Kafka::start(&world.kafka_seeds, NAME);
    let fetched = kafka.read(0, EARLIEST).await;
    assert_eq!(own(fetched.into_iter().map(|stored| stored.message)), sent, "by Kafka");

    for way in [Way::Grpc, Way::Rest, Way::Cli("zstd")] {
        let messages = awkward(&format!("{way:?}"));
        way.publish(&world, &amqp.topic, &messages).await;
        sent.extend(messages);
    }
    kafka.produce("gzip", &awkward("kafka")).await;
    sent.extend(awkward("kafka"));
    assert_eq!(own(amqp.receive(sent.len()).await), sent, "by AMQP");
}

pub(crate) async fn a_queue_is_a_subscription(world: Arc<World>) {
    let mut amqp = Amqp::with_queue(&world, "amqp-turns").await;
    let (topic, client) = (amqp.topic.clone(), world.client().await);
    amqp.bind("").await;
    assert!(amqp.publish("", &numbered(5)).await);
    amqp.receive(5).await;
    amqp.ack(&[1, 2, 4]).await;
    eventually_ok(async || {
        let explained = client.explain(&topic, SUBSCRIPTION).await;
        let leased = explained.held.iter().filter(|held| held.by() == HeldBy::Lease);
        let is_right =
            explained.mark_delete_next == 2 && leased.map(|held| held.messages).sum::<u64>() == 2;
        is_right.then_some(()).ok_or_else(|| format!("{explained:?}"))
    })
    .await;

    amqp.close().await;
    let attach = async || client.try_consume(open(&topic, SUBSCRIPTION, "native")).await.ok();
    let mut native = eventually("it is let in", attach).await;
    native.grant(10).await;
    let got = native.take(2).await;
    assert_eq!(offsets(&got), [2, 4]);
    assert!(got.iter().all(|got| got.attempt == 2), "a closed channel counts as an attempt");
}

pub(crate) async fn bindings_hold_at_every_broker(world: Arc<World>) {
    let mut amqp = Amqp::with_queue(&world, "amqp-bindings").await;
    let sent = numbered(50);
    for (number, message) in sent.chunks(1).enumerate() {
        let key = format!("key-{number}");
        amqp.bind(&key).await;
        assert!(amqp.publish(&key, message).await, "{key} is bound");
        amqp.unbind(&key).await;
        assert!(!amqp.publish(&key, message).await, "{key} is unbound");
    }
    let stored = read(&world.client().await, &amqp.topic, 0).await;
    assert_eq!(own(stored.iter().map(|got| Message::of_record(&got.record))), sent);
}

pub(crate) async fn nothing_confirmed_is_lost(world: Arc<World>) {
    let mut amqp = Amqp::with_queue(&world, "amqp-faults").await;
    let (topic, sent) = (amqp.topic.clone(), numbered(60));
    amqp.bind("work").await;
    assert!(amqp.publish("work", &sent[..20]).await);
    assert_eq!(own(amqp.receive(10).await), sent[..10]);
    amqp.ack(&[1, 2, 3, 4, 5]).await;
    // The answer to a close follows the connection's acks.
    amqp.close().await;

    world.kill_owner(&topic).await;
    amqp.connect().await;
    assert!(amqp.publish("work", &sent[20..40]).await, "the binding outlives a kill");
    world.move_owner(&topic).await;
    amqp.connect().await;
    assert!(amqp.publish("work", &sent[40..]).await, "the binding outlives a move");
    assert_eq!(own(amqp.receive(55).await), sent[5..], "each once, in order");
}
