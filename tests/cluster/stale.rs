//! Requests that reach a broker after their client has given them up.

use futures::StreamExt;
use geminga_client::Position;
use rustix::process::Signal;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    harness::{Cluster, Network, TIMEOUT, client, eventually},
    kafka::{Holder, Holding, enter_network},
};

/// O9.
#[tokio::test(flavor = "multi_thread")]
async fn an_abort_that_waited_in_a_frozen_broker_does_not_end_the_next_transaction() {
    Box::pin(abort_late(true)).await.expect("the producer sees no error");
}

/// TX18.
#[tokio::test(flavor = "multi_thread")]
async fn an_abort_that_the_network_held_up_does_not_end_the_next_transaction() {
    Box::pin(abort_late(false)).await.expect("the producer sees no error");
}

/// A Kafka producer without an epoch for each transaction gives up an abort and repeats it. The first copy arrives in the middle of
/// its next transaction.
async fn abort_late(freezes: bool) -> Result<(), String> {
    let Some(network) = enter_network() else { return Ok(()) };
    let mut cluster = Cluster::start_in_zones(network).await;
    cluster.cli(&["topic", "create", "books"]).await;
    let seeds = cluster.listeners.seeds("kafka");
    let how = Holding {
        seeds: &seeds,
        transactional_id: "bank",
        input: "",
        output: "books",
        kip890: false,
    };
    let mut holder = Holder::start(how).await;
    holder.begin().await?;
    holder.send(0, b"aborted").await?;

    let address = holder.coordinator("bank").await;
    let number = seeds.iter().position(|seed| *seed == address).expect("it is a broker");
    let coordinator = &cluster.brokers()[number];
    match freezes {
        true => cluster.process(coordinator).signal(Signal::STOP),
        false => cluster.network().hold_connections(&address),
    }
    holder.end(false).await?;
    holder.begin().await?;
    holder.send(0, b"debit").await?;

    assert!(cluster.network().abandoned_connections(&address) > 0, "the first copy still waits");
    cluster.process(coordinator).signal(Signal::CONT);
    cluster.network().heal();
    eventually("the broker has dealt with the first copy", async || {
        (cluster.network().abandoned_connections(&address) == 0).then_some(())
    })
    .await;
    holder.send(0, b"credit").await?;
    assert!(holder.end(true).await?);

    let client = client(&cluster).await;
    let reader = client.reader("books").from(Position::Earliest).build().await;
    let mut reader = reader.expect("it opens");
    for expected in ["debit", "credit"] {
        let next = tokio::time::timeout(TIMEOUT, reader.next()).await.expect(expected);
        assert_eq!(next.expect("it is open").expect("it reads").value, expected);
    }
    Ok(())
}

/// O10.
#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_that_a_long_partition_held_up_finds_its_connection_closed() {
    /// Kafka's `ApiVersions`, and `DeleteTopics` for `books`, both in version 1 and without a client id.
    const GREETING: &[u8] = b"\0\0\0\x0a\0\x12\0\x01\0\0\0\x01\0\0";
    const DELETION: &[u8] =
        b"\0\0\0\x19\0\x14\0\x01\0\0\0\x02\0\0\0\0\0\x01\0\x05books\0\0\x75\x30";
    let Some(network) = Network::enter() else { return };
    let cluster = Cluster::start_in_zones(network).await;
    cluster.cli(&["topic", "create", "books"]).await;
    let address = &cluster.listeners.seeds("kafka")[0];
    let ask = async |stream: &mut TcpStream, request: &[u8]| {
        stream.write_all(request).await.expect("sent");
        let mut answer = vec![0; stream.read_u32().await.expect("answered") as usize];
        stream.read_exact(&mut answer).await.expect("answered");
        answer
    };
    let mut late = TcpStream::connect(address).await.expect("it listens");
    // A connection that has sent only a few bytes is closed as a silent one.
    for _ in 0..2 {
        ask(&mut late, GREETING).await;
    }

    cluster.network().hold_connections(address);
    late.write_all(DELETION).await.expect("sent");
    drop(late);
    assert_eq!(cluster.network().abandoned_connections(address), 1, "the request waits");
    eventually("the broker has closed the connection", async || {
        (cluster.sum_of_brokers("geminga_broker_kafka_connections").await == 0.0).then_some(())
    })
    .await;
    cluster.network().heal();
    eventually("the client's end is gone too", async || {
        (cluster.network().abandoned_connections(address) == 0).then_some(())
    })
    .await;

    let mut next = TcpStream::connect(address).await.expect("it listens");
    assert!(ask(&mut next, DELETION).await.ends_with(b"books\0\0"), "the topic was still there");
}
