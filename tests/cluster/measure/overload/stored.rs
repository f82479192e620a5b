//! Loads of stored state, which the server must accept in full and load again after a restart.

use std::{future::pending, time::Duration};

use futures::{StreamExt, future::join_all};
use geminga_broker::amqp::{FieldValue, codec::QueueDeclare};
use geminga_client::{
    Client, Consumer, Message, Record, Start, SubscriptionName, SubscriptionSettings,
    SubscriptionType, topic_name,
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tokio::time::timeout;

use super::{
    Load, QUEUE,
    acknowledged::{Acknowledged, body},
    amqp::{ack, queue, table},
    retries::{self, DELAY_MS, Timing},
    tenant::Tenant,
};
use crate::{harness::TIMEOUT, subscriptions::now_ms};

const DAY_MS: u64 = 86_400_000;
const SUBSCRIPTIONS: usize = 20;
/// The connections that declare or read queues at the same time.
const CONNECTIONS: usize = 64;
const BODY_BYTES: usize = 32;
/// Long, so that a late message is measured.
const DELAYED_TIMEOUT: Duration = Duration::from_secs(600);

/// Publishes `count` messages to [`QUEUE`].
pub(super) async fn fill(load: &Load, count: usize, mut record: impl FnMut(usize) -> Record) {
    let client = load.tenant.client().await;
    let producer = client.producer(load.tenant.topic(QUEUE)).build().await.expect("opened");
    let records = (0..count).map(|number| (number, record(number)));
    load.acknowledged.publish(&producer, records).await.expect("all are stored");
}

/// The queue has a TTL, a length limit, and priorities that change every eight messages.
pub(super) async fn backlog(load: &mut Load) {
    let count = load.scaled(2_000_000);
    let arguments = [
        ("x-message-ttl", FieldValue::I64(DAY_MS as i64)),
        ("x-max-length", FieldValue::I64(2 * count as i64)),
        ("x-max-priority", FieldValue::I64(1)),
    ];
    load.tenant.declare(QUEUE, &arguments).await;
    let record = |n| Record::new(body(n, BODY_BYTES)).with_priority((n / 8 % 2) as u32);
    fill(load, count, record).await;
}

/// Delay queues with a TTL of a day and one message each.
pub(super) async fn idle_queues(load: &mut Load) {
    let load = &*load;
    let declare = |first: usize| async move {
        let mut wire = load.tenant.amqp().await.expect("connected");
        for (tag, number) in (1..).zip((first..load.scaled(5_000)).step_by(CONNECTIONS)) {
            let (name, arguments) = (format!("q{number}"), table(&retries::after(DAY_MS)));
            wire.ok(1, &QueueDeclare { arguments, ..queue(&name) }).await;
            wire.publish(1, &name, &[&body(number, BODY_BYTES)]).await;
            assert_eq!(wire.confirmed(1, tag).await, Ok(true), "{name}");
            load.acknowledged.insert(number);
        }
    };
    join_all((0..CONNECTIONS).map(declare)).await;
}

pub(super) async fn read_queues(tenant: &Tenant, acknowledged: &Acknowledged) {
    let count = acknowledged.missing();
    let read = |first: usize| async move {
        let mut wire = tenant.amqp().await.expect("connected");
        for number in (first..count).step_by(CONNECTIONS) {
            let got = wire.get(2, &format!("q{number}")).await.expect("answered");
            let (tag, body) = got.split_once(':').unwrap_or_else(|| panic!("q{number} is empty"));
            acknowledged.found(body.as_bytes());
            wire.send(2, &ack(tag.parse().expect("a number"))).await;
        }
    };
    join_all((0..CONNECTIONS).map(read)).await;
}

/// They are due in 1 to 30 days, in random order. Each subscription has a consumer.
pub(super) async fn delayed_messages(load: &mut Load) {
    let (client, topic) = (load.tenant.client().await, load.tenant.topic(QUEUE));
    client.admin().create_topic(&topic_name(&topic).expect("a name"), 1).await.expect("created");
    let consumers = join_all((0..SUBSCRIPTIONS).map(|n| subscribe(&client, &topic, n))).await;
    load.clients.spawn(async move {
        let _attached = (client, consumers);
        pending::<()>().await;
    });
    let (now, mut random) = (now_ms(), SmallRng::seed_from_u64(5));
    let record = |number| {
        let due_ms = now + random.random_range(DAY_MS..30 * DAY_MS);
        Message::new(body(number, BODY_BYTES)).with_deliver_at_ms(due_ms).into()
    };
    fill(load, load.scaled(1_000_000), record).await;
}

async fn subscribe(client: &Client, topic: &str, number: usize) -> Consumer {
    let shared =
        SubscriptionSettings { r#type: SubscriptionType::Shared.into(), ..Default::default() };
    let builder =
        client.consumer(topic, format!("s{number}")).start(Start::Earliest).settings(shared);
    builder.prefetch().build().await.expect("opened")
}

/// Publishes a message behind all others, which is due soon.
pub(super) async fn schedule_delayed(tenant: &Tenant) {
    let client = tenant.client().await;
    let producer = client.producer(tenant.topic(QUEUE)).build().await.expect("opened");
    let due_ms = now_ms() + DELAY_MS;
    let message = Message::new(due_ms.to_string()).with_deliver_at_ms(due_ms);
    producer.send(message).await.expect("taken").await.expect("stored");
}

/// The lateness of that message on each subscription.
pub(super) async fn receive_delayed(tenant: &Tenant, timing: Timing) -> Vec<Duration> {
    let client = &tenant.client().await;
    let receive = |number| async move {
        let mut consumer = subscribe(client, &tenant.topic(QUEUE), number).await;
        let next =
            timeout(DELAYED_TIMEOUT, consumer.next()).await.expect("the due message arrives");
        let message = next.expect("goes on").expect("delivered");
        let due_ms = String::from_utf8_lossy(&message.value).parse().expect("no other is due");
        let late = timing.lateness(due_ms..=due_ms);
        drop(message.accept());
        consumer.close().await.expect("settled");
        late
    };
    join_all((0..SUBSCRIPTIONS).map(receive)).await
}

/// They are not due, so a reader finds them in the topic, and each subscription must count them in its backlog.
pub(super) async fn read_delayed(tenant: &Tenant, acknowledged: &Acknowledged) {
    let (client, topic) = (tenant.client().await, tenant.topic(QUEUE));
    for number in 0..SUBSCRIPTIONS {
        let name = SubscriptionName::parse(&format!("s{number}")).expect("a name");
        let found = client.admin().subscription(&topic_name(&topic).expect("a name"), &name).await;
        let backlog = found.expect("described").cursors[0].backlog_messages;
        assert_eq!(backlog, acknowledged.missing() as u64, "the backlog of {name}");
    }
    let mut reader = client.reader(topic).build().await.expect("opened");
    for _ in 0..acknowledged.missing() {
        let next = timeout(TIMEOUT, reader.next()).await.expect("no message is missing");
        acknowledged.found(&next.expect("goes on").expect("read").value);
    }
}
