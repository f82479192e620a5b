//! The copy of a namespace's catalog.

use std::time::Duration;

use geminga_broker::{Broker, amqp::RoutingOutcome};
use geminga_metadata::{MetadataStore, keys};
use geminga_proto::{
    admin::v1::{self as pb, amqp_client::AmqpClient},
    names::NamespaceName,
};
use geminga_runtime::tasks::Tasks;

use super::{NAMESPACE, Regions, caught_up, switch};
use crate::{
    exchanges::{connect, publish},
    harness::{Cluster, Settings},
};

#[tokio::test(flavor = "multi_thread")]
async fn each_side_routes_by_the_queues_and_bindings_that_the_other_has_left() {
    let regions = Regions::start_as(|settings| {
        settings.broker.amqp.namespace = NamespaceName::parse(NAMESPACE).expect("a name")
    })
    .await;
    regions.pair().await;
    for (from, to) in [(&regions.east, &regions.west), (&regions.west, &regions.east)] {
        let mut amqp = AmqpClient::new(from.client().await.channel);
        // The second time, `q` replaces a queue of that name.
        for name in ["q", "gone"] {
            let request = pb::DeclareQueueRequest {
                namespace: NAMESPACE.into(),
                name: name.into(),
                durable: true,
                ..Default::default()
            };
            amqp.declare_queue(request).await.expect("declared");
            let request = pb::DeclareBindingRequest {
                namespace: NAMESPACE.into(),
                source: "amq.fanout".into(),
                destination: name.into(),
                ..Default::default()
            };
            amqp.declare_binding(request).await.expect("bound");
        }
        assert_eq!(
            publish(&connect(from.broker()).await, "amq.fanout", "").await,
            RoutingOutcome::Stored
        );
        caught_up(to).await;
        let deletion = |name: &str| pb::DeleteQueueRequest {
            namespace: NAMESPACE.into(),
            name: name.into(),
            ..Default::default()
        };
        amqp.delete_queue(deletion("gone")).await.expect("deleted");
        switch(to).await;

        assert_eq!(
            publish(&connect(to.broker()).await, "amq.fanout", "").await,
            RoutingOutcome::Stored
        );
        let mut amqp = AmqpClient::new(to.client().await.channel);
        let request = pb::ListQueuesRequest { namespace: NAMESPACE.into(), ..Default::default() };
        let queues = amqp.list_queues(request).await.expect("listed").into_inner().queues;
        let shown: Vec<_> = queues.iter().map(|it| (&*it.name, it.ready, it.bindings)).collect();
        assert_eq!(shown, [("q", Some(2), 1)]);
        amqp.delete_queue(deletion("q")).await.expect("deleted");
    }
}

/// Kills `broker-1`, and revokes its lease as a failure detector does (O5).
async fn crash(cluster: &Cluster, (broker, segments): (Broker, Tasks)) {
    let (_, registration) = cluster.store.get(&keys::broker("broker-1")).await.expect("read");
    let lease = registration.and_then(|it| it.lease).expect("it is registered");
    broker.kill();
    segments.abort();
    let _or_a_detector_was_first = cluster.store.revoke_lease(lease).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_does_not_wait_for_the_leases_of_crashed_brokers() {
    let configure = |settings: &mut Settings| {
        settings.broker.amqp.namespace = NamespaceName::parse(NAMESPACE).expect("a name");
        settings.broker.lease_ttl = Duration::from_secs(600);
    };
    let regions = Regions::start_as(configure).await;
    let Regions { east, west } = &regions;
    east.client().await.topic("public/dr/wide", 8).await;
    regions.pair().await;
    let router_of = async |cluster: &Cluster| {
        let long = |settings: &mut Settings| settings.broker.lease_ttl = Duration::from_secs(600);
        let started = cluster.another_broker("broker-1", long).await;
        let host = connect(&started.0).await;
        assert_eq!(publish(&host, "amq.fanout", "").await, RoutingOutcome::Unroutable);
        started
    };
    let of_east = router_of(east).await;
    crash(west, router_of(west).await).await;

    let mut amqp = AmqpClient::new(east.client().await.channel);
    let request = pb::DeclareQueueRequest {
        namespace: NAMESPACE.into(),
        name: "q".into(),
        durable: true,
        ..Default::default()
    };
    amqp.declare_queue(request).await.expect("declared");
    crash(east, of_east).await;
    for cluster in [west, east] {
        switch(cluster).await;
        let host = connect(cluster.broker()).await;
        assert_eq!(publish(&host, "", "q").await, RoutingOutcome::Stored);
    }
}
