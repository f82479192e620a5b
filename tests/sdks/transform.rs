//! The transaction example of docs/guides/transactions.md, and transactions with features that only the Rust SDK has.

use geminga_client::Position;

use crate::harness::{Standalone, TIMEOUT, eventually};

include!("rust/transform.rs");

async fn connect(server: &Standalone) -> Client {
    Client::builder().server(&server.address).build().await.expect("an address")
}

async fn first_of(client: &Client, topic: &str) -> Result<String, Error> {
    let mut reader = client.reader(topic).from(Position::Earliest).build().await?;
    let first = tokio::time::timeout(TIMEOUT, reader.next()).await.expect("a message comes");
    Ok(String::from_utf8_lossy(&first.ok_or(Error::Closed)??.value).into_owned())
}

pub(crate) async fn the_transaction_of_the_page_consumes_transforms_and_produces()
-> Result<(), Error> {
    let server = Standalone::start(&[]).await;
    let client = connect(&server).await;
    tokio::time::timeout(TIMEOUT, Box::pin(bill_sale(&client))).await.expect("in time")?;
    assert_eq!(first_of(&client, "bills").await?, "bill for tea");
    Ok(())
}

pub(crate) async fn a_dropped_transaction_aborts_and_none_takes_parts_of_another_client()
-> Result<(), Error> {
    let server = Standalone::start(&[]).await;
    let client = connect(&server).await;
    let producer = client.producer("t").build().await?;
    let txn = client.transaction().timeout(10 * TIMEOUT).begin().await?;
    txn.send(&producer, Message::new("dropped")).await?.await?;
    let listed = client.admin().transactions("public").await?;
    assert_eq!(Vec::from_iter(listed.into_iter().map(|open| open.txn)), [txn.id().to_string()]);
    drop(txn);
    producer.send(Message::new("plain")).await?.await?;
    assert_eq!(first_of(&client, "t").await?, "plain");

    let txn = connect(&server).await.transaction().begin().await?;
    let refused = txn.send(&producer, Message::new("foreign")).await.expect_err("it is refused");
    assert!(refused.to_string().contains("another client"), "{refused}");
    assert_eq!(txn.commit().await, Err(refused));
    eventually("no transaction is open", async || {
        client.admin().transactions("").await.ok()?.is_empty().then_some(())
    })
    .await;
    Ok(())
}

pub(crate) async fn a_processor_and_a_table_skip_aborted_messages() -> Result<(), Error> {
    let server = Standalone::start(&[]).await;
    let client = connect(&server).await;
    let input = client.producer("in").build().await?;
    for (value, commits) in [("a", false), ("b", true), ("c", false), ("d", true), ("e", false)] {
        let txn = client.transaction().begin().await?;
        txn.send(&input, Message::new(value).with_key("key")).await?.await?;
        if commits { txn.commit().await? } else { txn.abort().await? }
    }
    let table = Box::pin(client.table("in").build()).await?;
    assert_eq!(table.get(b"key").map(|last| &last.value[..]), Some(&b"d"[..]));

    client.producer("out").build().await?;
    let mut output = client.reader("out").from(Position::Earliest).build().await?;
    let processor = client.processor("in", "copy", "out").start(Start::Earliest);
    let copy = processor.run(|received| async move { Ok(vec![received.to_message()]) });
    let read = tokio::time::timeout(TIMEOUT, async {
        for value in ["b", "d"] {
            assert_eq!(output.next().await.ok_or(Error::Closed)??.value, value);
        }
        Ok(())
    });
    tokio::select! {
        ended = Box::pin(copy) => panic!("the processor ends: {ended:?}"),
        read = Box::pin(read) => read.expect("the outputs come"),
    }
}
