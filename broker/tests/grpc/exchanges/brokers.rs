//! Two brokers: a change holds at both when it is answered, and exclusive queues end with their connection or their broker.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use geminga_broker::{BrokerConfig, amqp::RoutingOutcome};
use geminga_core::extension::{CoreExtension, DeadLetterBatch};
use geminga_metadata::{FaultPlan, LeaseId, MetadataStore, Op, Txn, keys};
use geminga_proto::{
    inbox::InboxAddress,
    names::{NamespaceName, SubscriptionName, TopicName},
    reason::Reason,
    storage::v1::{AmqpRouters, Broker, NamespaceValue, Pairing, amqp_routers::Router},
};
use prost::Message;
use tokio::{net::TcpListener, time::timeout};

use super::{
    NAMESPACE, binding, bodies, code, connect, direct, durable, exclusive, message, numbers,
    publish, publish_numbers, receive,
};
use crate::harness::{Cluster, Pair, SHORT_LEASE, STALE_AFTER, TIMEOUT, eventually, notice_pauses};

#[tokio::test(flavor = "multi_thread")]
async fn what_is_published_at_the_other_broker_follows_each_answered_change_and_keeps_its_order() {
    let pair = Pair::start(|_| {}).await;
    let brokers = [pair.cluster.broker(), &pair.other];
    let hosts = [connect(brokers[0]).await, connect(brokers[1]).await];
    for round in 0..8 {
        let (here, there) = (&hosts[round % 2], &hosts[1 - round % 2]);
        let (exchange, queue) = (format!("x{round}"), format!("q{round}"));
        here.declare_exchange(direct(&exchange)).await.expect("declared");
        here.declare_queue(durable(&queue, &[])).await.expect("declared");
        assert_eq!(publish_numbers(there, &queue, 200).await, [RoutingOutcome::Stored; 200]);
        assert_eq!(bodies(&receive(brokers[round % 2], here, &queue, 200).await), numbers(200));
        here.bind(binding(&exchange, &queue, "k")).await.expect("bound");
        assert_eq!(publish(there, &exchange, "k").await, RoutingOutcome::Stored);
        here.unbind(binding(&exchange, &queue, "k")).await.expect("unbound");
        assert_eq!(publish(there, &exchange, "k").await, RoutingOutcome::Unroutable);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exclusive_queue_is_locked_and_reached_everywhere_until_its_connection_ends() {
    let pair = Pair::start(|_| {}).await;
    let other = connect(&pair.other).await;
    for (asked, closes) in [("named", true), ("named", false), ("", true)] {
        let owner = connect(pair.cluster.broker()).await;
        let name = owner.declare_queue(exclusive(asked)).await.expect("declared").name;
        assert_eq!(publish(&other, "", &name).await, RoutingOutcome::Stored);
        owner.bind(binding("amq.direct", &name, "k")).await.expect("bound");
        assert_eq!(publish(&other, "amq.direct", "k").await, RoutingOutcome::Stored);
        assert_eq!(owner.find_queue(&name).await.expect("its own").messages, 2);
        assert_eq!(code(other.find_queue(&name).await), 405);
        assert_eq!(code(other.delete_queue(&name, false, false).await), 405);
        if closes {
            owner.close().await;
            assert_eq!(code(other.find_queue(&name).await), 404);
            assert_eq!(publish(&other, "amq.direct", "k").await, RoutingOutcome::Unroutable);
        }
        drop(owner);
        eventually("its name is free", async || code(other.find_queue(&name).await) == 404).await;
        assert_eq!(publish(&other, "", &name).await, RoutingOutcome::Unroutable);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_cut_off_routes_nothing_by_its_old_bindings_and_loses_its_exclusive_queues()
 {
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
    assert_eq!(outcome, RoutingOutcome::Stored);
    let lost = timeout(TIMEOUT, there.lost()).await.expect("its connection must close");
    assert_eq!(code::<()>(Err(lost)), 320);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_crash_a_client_can_declare_its_exclusive_queue_again_at_once() {
    let mut cluster = Cluster::start_with(short).await;
    let before = connect(cluster.broker()).await;
    before.declare_queue(exclusive("pidbox")).await.expect("declared");
    before.bind(binding("amq.fanout", "pidbox", "")).await.expect("bound");
    cluster.kill().await;
    cluster.start_broker(|settings| short(&mut settings.broker)).await;
    let host = connect(cluster.broker()).await;
    host.declare_queue(exclusive("pidbox")).await.expect("its name is free");
    assert_eq!(publish(&host, "amq.fanout", "").await, RoutingOutcome::Unroutable);
}

fn short(config: &mut BrokerConfig) {
    config.lease_ttl = SHORT_LEASE;
}

/// No lease ends or is renewed by itself within a test.
fn long(config: &mut BrokerConfig) {
    config.lease_ttl = Duration::from_secs(600);
}

async fn lease_of(cluster: &Cluster, broker: &str) -> Option<LeaseId> {
    cluster.store.get(&keys::broker(broker)).await.expect("read").1?.lease
}

/// Waits until `broker-0` sees `broker-1` as registered, or as not.
async fn until_seen(cluster: &Cluster, is_registered: bool) {
    let client = cluster.client().await;
    eventually("its cache has the change", async || {
        let placed = client.placed("public/default/both").await;
        placed.iter().any(|id| id == "broker-1") == is_registered
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn when_all_leases_are_revoked_brokers_register_again_at_once_and_keep_exclusive_queues() {
    let pair = Pair::start(long).await;
    let cluster = &pair.cluster;
    let hosts = [connect(cluster.broker()).await, connect(&pair.other).await];
    for (host, queue) in hosts.iter().zip(["first", "second"]) {
        host.declare_queue(exclusive(queue)).await.expect("declared");
    }
    for broker in ["broker-0", "broker-1"] {
        let lease = lease_of(cluster, broker).await.expect("it is registered");
        cluster.store.revoke_lease(lease).await.expect("revoked");
    }
    for (host, others) in hosts.iter().zip(["second", "first"]) {
        assert_eq!(code(host.find_queue(others).await), 405);
        assert_eq!(publish(host, "", others).await, RoutingOutcome::Stored);
    }
    for (host, broker) in hosts.iter().zip(["broker-0", "broker-1"]) {
        eventually("it registers", async || lease_of(cluster, broker).await.is_some()).await;
        assert!(host.lost().now_or_never().is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unregistered_broker_that_answers_keeps_its_exclusive_queues_and_gets_their_messages() {
    let cluster = Cluster::start_with(long).await;
    let store = cluster.own_store();
    let (broker, _segments) =
        cluster.broker_behind("broker-1", &store, |settings| long(&mut settings.broker)).await;
    let (here, there) = (connect(cluster.broker()).await, connect(&broker).await);
    here.declare_queue(exclusive("inside")).await.expect("declared");
    there.declare_queue(exclusive("outside")).await.expect("declared");
    cluster.client().await.topic("public/default/both", 16).await;
    until_seen(&cluster, true).await;

    store.set_partitioned(true);
    let lease = lease_of(&cluster, "broker-1").await.expect("it is registered");
    cluster.store.revoke_lease(lease).await.expect("revoked");
    until_seen(&cluster, false).await;
    assert_eq!(code(here.find_queue("outside").await), 405);
    assert_eq!(publish(&here, "", "outside").await, RoutingOutcome::Stored);
    assert_eq!(there.find_queue("outside").await.expect("its own").messages, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publisher_does_not_wait_a_lease_for_an_exclusive_queue_whose_broker_is_silent() {
    let cluster = Cluster::start_with(long).await;
    cluster.client().await.topic("public/default/both", 16).await;
    let silent = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = silent.local_addr().expect("bound").to_string();
    let instance = Bytes::from_static(&[7; 16]);
    let router = Router {
        instance: instance.clone(),
        broker: "broker-1".into(),
        address: address.clone(),
        lease_ms: 600_000,
        evicted: false,
    };
    let routers = AmqpRouters { format: 1, routers: vec![router] };
    let registration = Broker { format: 1, instance, address, ..Broker::default() };
    let join = Txn::new()
        .then(Op::put(keys::broker("broker-1"), registration.encode_to_vec()))
        .then(Op::put(keys::amqp_routers(), routers.encode_to_vec()));
    cluster.store.txn(join).await.expect("stored");
    until_seen(&cluster, true).await;
    let host = connect(cluster.broker()).await;
    cluster
        .store
        .txn(Txn::new().then(Op::Delete(keys::broker("broker-1"))))
        .await
        .expect("deleted");
    until_seen(&cluster, false).await;

    let namespace = NamespaceName::parse(NAMESPACE).expect("a name");
    let inbox = InboxAddress::new(&namespace, [7; 16], [8; 16]).to_string();
    let queue = inbox.rsplit('/').next().expect("a name");
    let outcome = timeout(TIMEOUT, publish(&host, "", queue)).await;
    assert_eq!(outcome.expect("it is answered"), RoutingOutcome::Unroutable);
    let stored = cluster.store.get(&keys::amqp_routers()).await.expect("read").1.expect("there");
    assert!(AmqpRouters::decode(stored.value).expect("sound").routers[0].evicted);
}

#[tokio::test]
async fn a_routed_message_outlives_a_pause_only_if_its_publisher_will_not_repeat_it() {
    notice_pauses();
    let cluster = Cluster::start_with(|config| config.lease_ttl = TIMEOUT).await;
    let host = connect(cluster.broker()).await;
    host.declare_queue(durable("q", &[])).await.expect("declared");
    assert_eq!(publish_numbers(&host, "q", 1).await, [RoutingOutcome::Stored]);
    let [first, stale, plain] = ["first", "stale", "plain"].map(|body| message("", "q", body));
    cluster.cut_bookies_off(true);
    let _holds_up_the_others = host.publish(&first, false).await.expect("accepted");
    host.find_queue("q").await.expect("found");
    let repeated = host.publish(&stale, true).await.expect("accepted");
    let _not_repeated = host.publish(&plain, false).await.expect("accepted");
    // The broker shares this thread.
    std::thread::sleep(STALE_AFTER);
    cluster.cut_bookies_off(false);
    assert_ne!(repeated.await, RoutingOutcome::Stored);

    let host = connect(cluster.broker()).await;
    assert_eq!(publish(&host, "", "q").await, RoutingOutcome::Stored);
    assert_eq!(
        bodies(&receive(cluster.broker(), &host, "q", 4).await),
        ["0", "first", "plain", "body"]
    );
}

/// Stores the namespace's pairing, and waits until this broker has seen it.
async fn turn(cluster: &Cluster, broker: &geminga_broker::Broker, pairing: Pairing) {
    let namespace = NamespaceName::parse(NAMESPACE).expect("a name");
    let key = keys::namespace(&namespace);
    let stored = cluster.store.get(&key).await.expect("read").1.expect("it exists");
    let mut value = NamespaceValue::decode(stored.value).expect("sound");
    value.pairing = Some(pairing);
    cluster.store.txn(Txn::new().then(Op::put(key, value.encode_to_vec()))).await.expect("stored");
    let pairings = broker.features().standby.cached_pairings();
    eventually("it has seen the pairing", async || pairings.get(&namespace).is_some()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_drops_no_message_under_a_lease_from_before_a_switch() {
    let cluster = Cluster::start_with(long).await;
    let store = cluster.own_store();
    let (broker, _segments) =
        cluster.broker_behind("broker-1", &store, |settings| long(&mut settings.broker)).await;
    let host = connect(&broker).await;
    assert_eq!(publish(&host, "amq.direct", "k").await, RoutingOutcome::Unroutable);
    // Its watches go on, but only the other broker can grant a new lease.
    store.set_plan(FaultPlan { unavailable: 1.0, ..FaultPlan::default() });
    turn(&cluster, &broker, Pairing { phase: 2, ..Pairing::default() }).await;
    assert_eq!(publish(&host, "amq.direct", "k").await, RoutingOutcome::MaybeUnroutable);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_wait_until_their_broker_has_seen_the_switch() {
    let cluster = Cluster::start_with(long).await;
    let (broker, topic) = (cluster.broker(), format!("{NAMESPACE}/q"));
    connect(broker).await.declare_queue(durable("q", &[])).await.expect("declared");
    let (id, name) =
        (cluster.topic_id(&topic).await, SubscriptionName::parse("amqp").expect("a name"));
    let access = broker.access();
    eventually("it is cached", async || access.cached_subscription(id, &name).is_some()).await;
    let letters = DeadLetterBatch {
        topic: TopicName::parse(&topic).expect("a name"),
        subscription: access.cached_subscription(id, &name).expect("cached"),
        producer: "letters".into(),
        letters: Vec::new(),
    };
    turn(&cluster, broker, Pairing { phase: 1, is_standby: true, ..Pairing::default() }).await;
    let routes = broker.exchanges().route_letters(letters).await;
    assert_eq!(routes.err().map(|refusal| refusal.reason), Some(Reason::Standby));
}
