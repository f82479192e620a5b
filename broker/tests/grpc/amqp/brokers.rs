//! Two brokers: a queue that moves, and a broker that stops.

use geminga_proto::admin::v1::DrainBrokerRequest;

use super::*;

async fn two_brokers() -> Pair {
    Pair::start(|config| {
        // No test here waits for a lease to expire.
        config.lease_ttl = TIMEOUT;
        listens(config);
    })
    .await
}

#[tokio::test]
async fn clients_at_either_broker_keep_their_messages_and_their_order_while_the_queue_moves() {
    let pair = two_brokers().await;
    let (mut here, mut there) =
        (Wire::to(pair.cluster.broker()).await, Wire::to(&pair.other).await);
    there.ok(1, &queue("q")).await;
    there.ok(1, &ConfirmSelect::default()).await;
    there.publish(1, "q", &["got", "a", "b"]).await;
    assert_eq!(there.get(2, "q").await.as_deref(), Ok("1:got"));
    here.ok(1, &prefetch(2)).await;
    here.ok(1, &consumer("q")).await;
    assert_eq!(here.deliveries(1, 2).await, ["1:a", "2:b"]);

    let client = pair.cluster.client().await;
    let owner = async || client.places("public/default/q").await.remove(0).broker;
    let first = owner().await;
    let drain = DrainBrokerRequest { id: first.clone(), cancel: false };
    client.admin().drain_broker(drain).await.expect("asked");
    there.publish(1, "q", &["c"]).await;
    eventually("the queue has moved", async || {
        let now = owner().await;
        !now.is_empty() && now != first
    })
    .await;
    there.publish(1, "q", &["d"]).await;
    assert_eq!(there.confirmed(1, 5).await, Ok(true));

    there.send(2, &ack(1)).await;
    here.send(1, &BasicAck { delivery_tag: 2, multiple: true }).await;
    // The new owner cannot know whether the old one has delivered a message that it had.
    let later = here.deliveries(1, 2).await.join(" ").replace('*', "");
    assert_eq!(later, "3:c 4:d");
    here.send(1, &BasicAck { delivery_tag: 4, multiple: true }).await;
    here.ok(1, &ChannelClose::default()).await;
    there.ok(2, &ChannelClose::default()).await;
    assert_eq!(here.get(2, "q").await.as_deref(), Ok(""));
}

/// Stops a broker under a consumer with a message, and a publisher that sends one more before it reads the close.
async fn stop_under_clients(broker: geminga_broker::Broker) {
    let (mut worker, mut publisher) = (Wire::to(&broker).await, Wire::to(&broker).await);
    worker.ok(1, &queue("q")).await;
    worker.publish(1, "q", &["acked", "waiting"]).await;
    worker.ok(1, &prefetch(1)).await;
    worker.ok(1, &consumer("q")).await;
    assert_eq!(worker.deliveries(1, 1).await, ["1:acked"]);
    let clients = async {
        assert_eq!(publisher.closed(0).await, 320);
        publisher.publish(1, "q", &["late"]).await;
        publisher.send(0, &ConnectionCloseOk {}).await;
        assert_eq!(publisher.closed(0).await, DISCONNECTED);
        while worker.counts(2, "q").await.expect("it is served").1 > 0 {}
        worker.send(1, &ack(1)).await;
        assert_eq!(worker.closed(0).await, 320);
        assert!(worker.later.is_empty(), "{:?}", worker.later);
        worker.send(0, &ConnectionCloseOk {}).await;
    };
    tokio::join!(broker.shutdown(2 * TIMEOUT), clients);
}

async fn assert_only_unacked_are_left(broker: &geminga_broker::Broker) {
    let (mut wire, mut left) = (Wire::to(broker).await, Vec::new());
    for _ in 0..3 {
        left.push(wire.get(1, "q").await.expect("an answer").replace('*', ""));
    }
    assert_eq!(left, ["1:waiting", "2:late", ""]);
}

#[tokio::test]
async fn a_stopping_broker_takes_the_last_acks_and_publishes_and_sends_its_clients_on() {
    let mut pair = two_brokers().await;
    stop_under_clients(pair.cluster.broker.take().expect("it runs")).await;
    assert_only_unacked_are_left(&pair.other).await;
}

#[tokio::test]
async fn the_only_broker_also_takes_the_last_acks_and_publishes() {
    let mut cluster = Cluster::start_with(listens).await;
    stop_under_clients(cluster.broker.take().expect("it runs")).await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    assert_only_unacked_are_left(cluster.broker()).await;
}
