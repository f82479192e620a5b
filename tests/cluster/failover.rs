//! Failover does not wait for the lease of a broker that has crashed or is silent (O5), and nobody waits for a lost one beyond its lease.

use rustix::process::Signal;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::harness::{Cluster, ClusterSpec, Load, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn the_topics_of_a_killed_broker_go_on_however_long_its_lease_is() {
    let settings = vec![("metadata-lease-ttl-ms", "10m".into())];
    let mut cluster = Cluster::start(ClusterSpec { settings, ..ClusterSpec::default() }).await;
    let load = Load::start(&cluster, "orders", 4).await;
    let owner = cluster.owner(load.topic()).await;
    let other = cluster.brokers().into_iter().find(|id| *id != owner).expect("there are two");
    eventually("the other broker watches the owner", async || {
        (cluster.metric(&other, "geminga_broker_peers_watched").await? == 1.0).then_some(())
    })
    .await;
    cluster.kill(&owner);
    load.goes_on("the owner was killed").await;
    load.finish(&cluster).await;
    assert_eq!(cluster.metric(&other, "geminga_broker_leases_revoked_total").await, Some(1.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lease_of_a_silent_broker_is_revoked_by_one_peer_before_it_expires() {
    let settings = vec![("metadata-lease-ttl-ms", "20s".into())];
    let spec = ClusterSpec { brokers: 3, settings, ..ClusterSpec::default() };
    let mut cluster = Cluster::start(spec).await;
    let load = Load::start(&cluster, "orders", 1).await;
    let owner = cluster.owner(load.topic()).await;
    eventually("the brokers have heard each other", async || {
        (cluster.sum_of_brokers("geminga_broker_peers_watched").await == 6.0).then_some(())
    })
    .await;
    cluster.process(&owner).signal(Signal::STOP);
    eventually("another broker owns the topic", async || {
        (cluster.owner(load.topic()).await != owner).then_some(())
    })
    .await;
    load.goes_on("the owner is silent").await;
    cluster.process(&owner).signal(Signal::CONT);
    load.finish(&cluster).await;
    assert_eq!(cluster.sum_of_brokers("geminga_broker_leases_revoked_total").await, 1.0);
    assert_eq!(cluster.etcd.metric("etcd_debugging_server_lease_expired_total").await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_is_relayed_to_a_frozen_broker_ends_with_that_one_s_lease() {
    let settings = vec![("metadata-lease-ttl-ms", "8s".into())];
    let mut cluster = Cluster::start(ClusterSpec { settings, ..ClusterSpec::default() }).await;
    let load = Load::start(&cluster, "orders", 1).await;
    let owner = cluster.owner(load.topic()).await;
    let brokers = cluster.cli(&["broker", "ls"]).await;
    let other = brokers.as_array().and_then(|all| all.iter().find(|one| one["id"] != *owner));
    let address = other.and_then(|other| other["address"].as_str()).expect("there are two");
    let mut call = TcpStream::connect(address).await.expect("it listens");
    cluster.process(&owner).signal(Signal::STOP);
    let peek = "/v1/topics/public/default/orders/messages?segment=0&offset=0";
    let request = format!("GET {peek} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    call.write_all(request.as_bytes()).await.expect("it reads");
    let mut answer = String::new();
    call.read_to_string(&mut answer).await.expect("it answers");
    assert!(answer.contains("has lost its lease"), "{answer}");
    load.goes_on("the owner is frozen").await;
    cluster.kill(&owner);
    load.finish(&cluster).await;
}
