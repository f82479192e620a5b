//! A Kafka producer without an epoch for each transaction gives up an abort and repeats it. The first copy arrives in the middle of
//! its next transaction.

use futures::StreamExt;
use geminga_client::Position;
use rustix::process::Signal;

use crate::{
    harness::{Cluster, TIMEOUT, client, eventually},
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
