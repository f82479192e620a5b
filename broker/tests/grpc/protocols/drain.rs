//! A broker that stops answers the requests that it has accepted, and its clients go on at another broker.

use geminga_proto::v1::WatchRequest;

use super::*;
use crate::harness::{eventually, reason};

pub(super) async fn a_stopping_owner_finishes_an_accepted_publish_and_sends_its_client_on<
    A: Adapter,
>() {
    let (pair, [local, _]) = two_brokers::<A>(|_| {}).await;
    let mut ready = pair.cluster.broker().ready();
    ready.wait_for(|ready| *ready).await.expect("it runs");
    let is_stopping = async { drop(ready.wait_for(|ready| !ready).await) };
    stop_during_a_publish::<A>(pair, local, is_stopping).await;
}

pub(super) async fn a_stopping_broker_finishes_a_publish_that_it_relays<A: Adapter>() {
    let (pair, [_, remote]) = two_brokers::<A>(|_| {}).await;
    // A watch ends as soon as the broker drains its connections.
    let request = WatchRequest { topic: TOPIC.into(), ..WatchRequest::default() };
    let watch = pair.cluster.client().await.discovery().watch(request).await;
    let mut watch = watch.expect("opened").into_inner();
    let remoting = pair.cluster.broker().rocketmq_address();
    let is_draining = async {
        // This listener closes earlier, and the drain waits for its answers.
        if let Some(port) = remoting {
            let is_closed = async || tokio::net::TcpStream::connect(port).await.is_err();
            return eventually("the listener closes", is_closed).await;
        }
        let ended = until("the watch ends", async || watch.message().await.err()).await;
        assert_eq!(reason(&ended), Reason::ShuttingDown);
    };
    stop_during_a_publish::<A>(pair, remote, is_draining).await;
}

/// Stops `broker-0` while a message of its client waits for the bookies. They answer after `release`.
async fn stop_during_a_publish<A: Adapter>(
    pair: Pair,
    segment: Segment,
    release: impl Future<Output = ()>,
) {
    let Pair { mut cluster, other, .. } = pair;
    let broker = cluster.broker.take().expect("it runs");
    let mut client = admin::<A>(&broker).await;
    client.look_up_offsets_at(&other);
    assert_eq!(client.publish(segment, "before").await, Ok(0));
    let held = || broker.held().publish_bytes + other.held().publish_bytes;
    eventually("nothing is held", async || held() == 0).await;
    cluster.cut_bookies_off(true);
    client.send(segment, Message::of("during")).await.expect("sent");
    eventually("the message is accepted", async || held() > 0).await;
    let answered = async {
        release.await;
        cluster.cut_bookies_off(false);
        client.receipt().await
    };
    assert_eq!(tokio::join!(broker.shutdown(TIMEOUT), answered).1, Ok(1));

    let late = client.publish(segment, "late").await;
    assert!(matches!(late, Err(Refused::Retriable | Refused::Closed)), "{late:?}");
    let mut client = admin::<A>(&other).await;
    assert_eq!(retried(async || client.publish(segment, "after").await).await, 2);
    for (offset, value) in (0..).zip(["before", "during", "after"]) {
        assert_eq!(client.read(segment, offset).await.as_deref(), Ok(value));
    }
}
