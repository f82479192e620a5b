use std::time::Duration;

use futures::StreamExt;
use geminga_client::{
    CancellationToken, Client, Error, Message, Received, RetryPolicy, Start, SubscriptionSettings,
    SubscriptionType, namespace_name, schemas,
};

async fn publish(client: &Client) -> Result<(), Error> {
    let producer = client.producer("events").build().await?;
    let receipt = producer.send(Message::new("paid").with_key("customer-7")).await?.await?;
    assert_eq!(receipt.id.map(|id| id.offset), Some(0));
    for n in 0..1000 {
        drop(producer.send(Message::new(format!("event {n}"))).await?); // only queues
    }
    producer.close().await?;
    Ok(())
}

async fn fail_twice(client: &Client) -> Result<(), Error> {
    client.producer("charges").build().await?.send(Message::new("order 17")).await?.await?;
    let retry = Some(RetryPolicy { attempts_max: 5, backoff_ms: 1000, ..Default::default() });
    let r#type = SubscriptionType::Shared.into();
    let settings = SubscriptionSettings { r#type, retry, ..Default::default() };
    let builder = client.consumer("charges", "workers").start(Start::Earliest);
    let mut consumer = builder.settings(settings).build().await?;
    consumer.next().await.ok_or(Error::Closed)??.release().await?;
    let again = consumer.next().await.ok_or(Error::Closed)??;
    assert_eq!(again.attempt, 2);
    again.reject("card declined").await?;
    consumer.close().await
}

async fn archive_rows(client: &Client) -> Result<(), Error> {
    let producer = client.producer("rows").build().await?;
    for _ in 0..100 {
        producer.send(Message::new("row")).await?.await?;
    }
    let consumer = client.consumer("rows", "archive").start(Start::Earliest).build().await?;
    let stop = CancellationToken::new();
    let done = stop.clone();
    let insert = move |rows: Vec<Received>| {
        assert_eq!(rows.len(), 100);
        done.cancel();
        async { Ok::<(), Error>(()) }
    };
    consumer.run_batches(100, Duration::from_secs(10), stop, insert).await?;
    Ok(())
}

async fn request_price(client: &Client) -> Result<(), Error> {
    let builder = client.consumer("prices", "workers").start(Start::Earliest);
    let mut consumer = builder.create_topic(true).build().await?;
    let work = async {
        let request = consumer.next().await.ok_or(Error::Closed)??;
        request.reply(Message::new("9.99")).await?;
        request.accept().await
    };
    let call = client.request("prices", Message::new("sku-7"), Duration::from_secs(30));
    let (reply, ()) = tokio::try_join!(call, work)?;
    assert_eq!(reply.value.unwrap_or_default(), "9.99");
    consumer.close().await
}

async fn frame_payment(client: &Client) -> Result<(), Error> {
    let registry = client.schemas(&namespace_name("public/default")?);
    let writer = registry.writer("payments-value", schemas::json(r#"{"type":"object"}"#)).await?;
    let producer = client.producer("payments").build().await?;
    producer.send(Message::new(writer.frame(r#"{"total":7}"#))).await?.await?;
    let mut consumer = client.consumer("payments", "audit").start(Start::Earliest).build().await?;
    let payment = consumer.next().await.ok_or(Error::Closed)??;
    let payload = registry.value_of(payment.record()).await?.expect("it has a schema");
    assert_eq!(payload.bytes, r#"{"total":7}"#);
    consumer.close().await
}
