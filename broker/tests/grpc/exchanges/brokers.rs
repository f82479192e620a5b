//! Two brokers: a change holds at both when it is answered, and exclusive queues end with their connection or their broker.

use std::time::Duration;

use geminga_broker::{BrokerConfig, amqp::Outcome};
use tokio::time::timeout;

use super::{
    binding, bodies, code, connect, direct, durable, exclusive, numbers, publish, publish_numbers,
    receive,
};
use crate::harness::{Cluster, Pair, TIMEOUT, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn what_is_published_at_the_other_broker_follows_each_answered_change_and_keeps_its_order() {
    let pair = Pair::start(|_| {}).await;
    let hosts = [connect(pair.cluster.broker()).await, connect(&pair.other).await];
    for round in 0..8 {
        let (here, there) = (&hosts[round % 2], &hosts[1 - round % 2]);
        let (exchange, queue) = (format!("x{round}"), format!("q{round}"));
        here.declare_exchange(direct(&exchange)).await.expect("declared");
        here.declare_queue(durable(&queue, &[])).await.expect("declared");
        assert_eq!(publish_numbers(there, &queue, 200).await, [Outcome::Stored; 200]);
        assert_eq!(bodies(&receive(here, &queue, 200).await), numbers(200));
        here.bind(binding(&exchange, &queue, "k")).await.expect("bound");
        assert_eq!(publish(there, &exchange, "k").await, Outcome::Stored);
        here.unbind(binding(&exchange, &queue, "k")).await.expect("unbound");
        assert_eq!(publish(there, &exchange, "k").await, Outcome::Unroutable);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exclusive_queue_is_locked_and_reached_everywhere_until_its_connection_ends() {
    let pair = Pair::start(|_| {}).await;
    let other = connect(&pair.other).await;
    for (asked, closes) in [("named", true), ("named", false), ("", true)] {
        let owner = connect(pair.cluster.broker()).await;
        let name = owner.declare_queue(exclusive(asked)).await.expect("declared").name;
        assert_eq!(publish(&other, "", &name).await, Outcome::Stored);
        owner.bind(binding("amq.direct", &name, "k")).await.expect("bound");
        assert_eq!(publish(&other, "amq.direct", "k").await, Outcome::Stored);
        assert_eq!(owner.find_queue(&name).await.expect("its own").messages, 2);
        assert_eq!(code(other.find_queue(&name).await), 405);
        assert_eq!(code(other.delete_queue(&name, false, false).await), 405);
        if closes {
            owner.close().await;
            assert_eq!(code(other.find_queue(&name).await), 404);
            assert_eq!(publish(&other, "amq.direct", "k").await, Outcome::Unroutable);
        }
        drop(owner);
        eventually("its name is free", async || code(other.find_queue(&name).await) == 404).await;
        assert_eq!(publish(&other, "", &name).await, Outcome::Unroutable);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_cut_off_routes_nothing_by_its_old_bindings_and_loses_its_exclusive_queues()
 {
    let short = |config: &mut BrokerConfig| config.lease_ttl = Duration::from_secs(1);
    let cluster = Cluster::start_with(short).await;
    let here = connect(cluster.broker()).await;
    here.declare_queue(exclusive("inside")).await.expect("declared");
    let store = cluster.own_store();
    let (broker, _segments) =
        cluster.broker_behind("broker-1", &store, |settings| short(&mut settings.broker)).await;
    let there = connect(&broker).await;
    there.declare_queue(exclusive("outside")).await.expect("declared");

    store.set_partitioned(true);
    here.bind(binding("amq.direct", "inside", "k")).await.expect("bound");
    let heal = async {
        eventually("the name is free", async || code(here.find_queue("outside").await) == 404)
            .await;
        store.set_partitioned(false);
    };
    let (outcome, ()) = tokio::join!(biased; publish(&there, "amq.direct", "k"), heal);
    assert_eq!(outcome, Outcome::Stored);
    let lost = timeout(TIMEOUT, there.lost()).await.expect("its connection must close");
    assert_eq!(code::<()>(Err(lost)), 320);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_crash_a_client_can_declare_its_exclusive_queue_again_at_once() {
    let short = |config: &mut BrokerConfig| config.lease_ttl = Duration::from_secs(2);
    let mut cluster = Cluster::start_with(short).await;
    let before = connect(cluster.broker()).await;
    before.declare_queue(exclusive("pidbox")).await.expect("declared");
    before.bind(binding("amq.fanout", "pidbox", "")).await.expect("bound");
    cluster.kill().await;
    cluster.start_broker(|settings| short(&mut settings.broker)).await;
    let host = connect(cluster.broker()).await;
    host.declare_queue(exclusive("pidbox")).await.expect("its name is free");
    assert_eq!(publish(&host, "amq.fanout", "").await, Outcome::Unroutable);
}
