//! The layer "partitions": native, Kafka and AMQP clients go on through faults that last, and their requests arrive late (O8, O9).
//!
//! ```text
//! a round   every broker serves ─► clients start ─► a fault of 30 to 45 s ─► time to recover ─► clients stop, and are judged
//! ```
//! It uses the whole brokers and the network of the layer "transactions". Each broker also has an idle AMQP connection with an
//! exclusive queue, which shows whether it has stepped aside or was evicted.

mod faults;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::{join, join_all};
use geminga_proto::{
    admin::v1::{CreateTopicRequest, admin_client::AdminClient},
    v1::subscriber_client::SubscriberClient,
};
use geminga_runtime::tasks::Tasks;
use tokio::time::timeout;

use self::faults::Fault;
use super::{
    Scene, amqp,
    client::{Client, ask},
    events::{INPUT, OUTPUTS, Reader, TOPICS, Topic, TxnEvent},
    full_name, judge, kafka,
    operator::{held_up, insist, new_operator},
    readers,
};
use crate::harness::{
    application::stream,
    checks::partitions::{
        check_connections, check_order, check_progress, check_purge, longest_pause_ms,
    },
    coverage::Seen,
};

/// The name of each round's ordered topic.
const ROUNDS: [Topic; 3] = ["first", "second", "third"];
/// A client hangs up after this time, which is above the brokers' `stale_after`.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The time from the clients' start to the fault.
const WARM_UP_MS: u64 = 5_000;
/// Every broker serves again this long after a fault.
const RECOVERY_MS: u64 = 25_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Native,
    /// A Kafka producer that is not idempotent, with one request in flight.
    Ordered,
    Transactional,
    /// An AMQP client that purges its queue when the fault has begun, and then publishes to it.
    Purger,
}

/// The clients, whose turns begin at 1.
const ROLES: [Role; 6] = [
    Role::Native,
    Role::Ordered,
    Role::Purger,
    Role::Transactional,
    Role::Transactional,
    Role::Transactional,
];

pub(super) async fn operate(scene: &Arc<Scene>, _: &Tasks) {
    scene.is_calm.store(true, Ordering::Relaxed);
    let mut operator = new_operator(scene);
    scene.cluster.calls.set_weather(scene.plan.weather);
    for topic in TOPICS.into_iter().chain(ROUNDS) {
        let request = CreateTopicRequest { name: full_name(topic), segments: 1, partitioner: 0 };
        insist!(operator, AdminClient.create_topic(request.clone()));
    }
    for topic in ROUNDS {
        Box::pin(round(&mut operator, topic)).await;
        if scene.history.violation().is_some() {
            return;
        }
    }
    Box::pin(visit_all(scene, "last")).await;
    for topic in OUTPUTS {
        while held_up(&mut operator, topic).await.is_some() {
            operator.pause(5_000).await;
        }
        readers::peek_all(&mut operator, Reader::LastPeek, topic).await;
    }
    scene.record(TxnEvent::Peeked);
}

fn client_at(scene: &Arc<Scene>, slot: u64, broker: u64) -> Client {
    let mut client = Client::new(scene, slot);
    (client.broker, client.call_timeout, client.is_steady) = (broker, CALL_TIMEOUT, true);
    client.transactional_id = format!("transfer-{slot}");
    client
}

async fn round(operator: &mut Client, topic: Topic) {
    let scene = &Arc::clone(&operator.scene);
    let fault = Fault::draw(&operator.random, scene.plan.brokers);
    let idle = visit_all(scene, topic).await;
    let start_ms = scene.now_ms() + WARM_UP_MS;
    let mut receipts = ROLES.map(|_| Vec::new());
    let clients =
        ROLES.into_iter().zip(1..).zip(&mut receipts).map(|((role, slot), receipts_ms)| {
            let elsewhere =
                operator.random.chance(0.25).then(|| operator.random.below(scene.plan.brokers));
            let client = client_at(scene, slot, elsewhere.unwrap_or(fault.broker));
            Box::pin(act(role, client, (topic, start_ms), receipts_ms))
        });
    let time = Duration::from_millis(WARM_UP_MS + fault.lasts_ms + RECOVERY_MS);
    let cause = async {
        scene.turn(0, WARM_UP_MS).await;
        fault.cause(scene).await;
    };
    let (_never_done, ()) = join(timeout(time, join_all(clients)), cause).await;

    let outage_ms = if fault.is_outage() { fault.lasts_ms } else { 0 };
    let owed_ms = start_ms + outage_ms..scene.now_ms();
    for (role, receipts_ms) in ROLES.into_iter().zip(&receipts) {
        let pause_ms = longest_pause_ms(receipts_ms, &owed_ms);
        scene.history.note(format!("the longest pause of a {role:?} client is {pause_ms} ms"));
        judge(scene, check_progress(receipts_ms, &owed_ms));
    }
    let mut left = Vec::new();
    for (mut link, broker) in idle.into_iter().zip(0..) {
        let has_left = link.declare(&private(topic, broker), true).await != Some(1);
        left.extend(scene.history.saw_if(has_left, Seen::SteppedAside).then_some(broker));
    }
    judge(scene, check_connections(&left, &fault.may_leave));
    let [_, ordered, purger, ..] = receipts.map(|receipts_ms| receipts_ms.len() as u64);
    judge(scene, check_order(&values(operator, topic).await, ordered));
    let mut link = amqp::Link::new(client_at(scene, 0, fault.broker));
    let waiting = loop {
        if let Some(waiting) = link.declare(&jobs(topic), false).await {
            break waiting;
        }
    };
    // The first receipt is that of the purge.
    judge(scene, check_purge(waiting.into(), purger.saturating_sub(1)));
}

fn jobs(round: &str) -> String {
    format!("jobs-{round}")
}

fn private(round: &str, broker: u64) -> String {
    format!("private-{round}-{broker}")
}

/// Runs until it is dropped.
async fn act(
    role: Role,
    mut client: Client,
    (topic, fault_ms): (Topic, u64),
    receipts_ms: &mut Vec<u64>,
) {
    match role {
        Role::Native => loop {
            for topic in OUTPUTS {
                while client.send(None, topic).await.is_none() {
                    client.pause_up_to(1_000).await;
                }
                take_note(&client, receipts_ms).await;
            }
        },
        Role::Ordered => {
            kafka::Link::new(client).count_up(topic, receipts_ms).await;
        }
        Role::Transactional => {
            let mut link = kafka::Link::new(client);
            loop {
                link.transfer(receipts_ms).await;
            }
        }
        Role::Purger => {
            let (mut link, queue) = (amqp::Link::new(client), jobs(topic));
            while link.declare(&queue, false).await.is_none() {}
            let until_fault_ms = fault_ms.saturating_sub(link.client.scene.now_ms());
            link.client.pause(until_fault_ms + link.client.random.below(6_000)).await;
            while link.purge(&queue).await.is_none() {
                link.client.scene.history.saw(Seen::PurgeRepeated);
            }
            loop {
                take_note(&link.client, receipts_ms).await;
                while link.publish(&queue).await.is_none() {}
            }
        }
    }
}

/// Notes the time of a receipt, and waits before the client's next request.
pub(super) async fn take_note(client: &Client, receipts_ms: &mut Vec<u64>) {
    receipts_ms.push(client.scene.now_ms());
    client.pause(300 + client.random.below(1_500)).await;
}

/// Checks that every broker serves. Returns a connection to each, with one message in its exclusive queue.
async fn visit_all(scene: &Arc<Scene>, round: &str) -> Vec<amqp::Link> {
    let mut links = Vec::new();
    for broker in 0..scene.plan.brokers {
        let Some(link) = Box::pin(visit(scene, round, broker)).await else {
            scene
                .history
                .fail("stuck", format!("broker {broker} does not serve, and nothing is cut"));
            break;
        };
        links.push(link);
    }
    links
}

async fn visit(scene: &Arc<Scene>, round: &str, broker: u64) -> Option<amqp::Link> {
    scene.cluster.calls.with_broker(broker, |broker| *broker.ready().borrow())?.then_some(())?;
    client_at(scene, 0, broker).send(None, OUTPUTS[0]).await?;
    let mut producer = kafka::Link::new(client_at(scene, 0, broker));
    producer.produce(INPUT, 0).await.filter(|()| producer.client.broker == broker)?;
    let (mut link, queue) = (amqp::Link::new(client_at(scene, 0, broker)), private(round, broker));
    link.declare(&queue, true).await?;
    link.publish(&queue).await?;
    Some(link)
}

/// The values of a topic's messages.
async fn values(operator: &mut Client, topic: Topic) -> Vec<u64> {
    let (mut values, mut from) = (Vec::new(), 0);
    loop {
        let peeked =
            insist!(operator, SubscriberClient.peek(readers::peek_request(topic, from, 100)));
        values.extend(peeked.deliveries.iter().flat_map(stream::messages).map(|(_, value)| value));
        if std::mem::replace(&mut from, peeked.resume_offset()) == from {
            return values;
        }
    }
}
