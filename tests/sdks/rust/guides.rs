use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::StreamExt;
use geminga_client::{
    CancellationToken, Client, Decision, Error, HalfMessage, Message, Position, Received, Record,
    RetryPolicy, Start, SubscriptionSettings, SubscriptionType,
    testing::{self, Outcome},
    topic_name,
};
use geminga_typed::{Typed, json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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

async fn bill_typed_order(client: Client) -> Result<(), Error> {
    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Order {
        id: i64,
        customer: String,
    }
    let orders = Typed::new(&client, "typed-orders", json::<Order>())?;
    let producer = orders.producer().await?;
    let order = Order { id: 17, customer: "Ada".into() };
    producer.send_with(&order, Record::null().with_key("customer-7")).await?.await?;

    let builder = client.consumer("typed-orders", "billing").start(Start::Earliest);
    let stop = CancellationToken::new();
    let done = stop.clone();
    let bill = orders.handler(move |order: Order, _: Received| {
        assert_eq!(order.customer, "Ada");
        done.cancel();
        async { Ok::<(), Error>(()) }
    });
    builder.build().await?.run(16, stop, bill).await?;
    Ok(())
}

async fn read_history(client: &Client) -> Result<(), Error> {
    let producer = client.producer("history").build().await?;
    for event in ["opened", "paid"] {
        producer.send(Message::new(event)).await?.await?;
    }
    let mut reader = client.reader("history").start(Position::Offset(1)).build().await?;
    let event = reader.next().await.ok_or(Error::Closed)??;
    assert_eq!(event.value, "paid");
    Ok(())
}

async fn refund(client: &Client) -> Result<(), Error> {
    let committed = Arc::new(OnceLock::<String>::new()); // stands for a table in your database
    let table = Arc::clone(&committed);
    let refunds = client.half_producer("refunds").build(move |message: HalfMessage| {
        let is_committed = table.get() == Some(&message.id);
        let decision = if is_committed { Decision::Commit } else { Decision::Unknown };
        async move { Ok::<Decision, Error>(decision) }
    })?;
    let id = refunds.prepare(Message::new("paid")).await?;
    committed.set(id.clone()).expect("it is the first");
    refunds.commit(&id).await?;
    Ok(())
}

async fn test_an_application(path: &str) -> Result<(), Error> {
    let handle = |message: Received| async move { message.reject("it is empty").await };
    let message = testing::received(Message::new(""));
    handle(message.clone()).await?;
    let rejected = Outcome::Rejected { reason: "it is empty".into() };
    assert_eq!(testing::outcome(&message), Some(rejected));

    let builder = testing::standalone().resources("{kind: Topic, metadata: {name: orders}}");
    let server = builder.executable(path).start().await.expect("it starts"); // path is optional
    server.client().admin().describe_topic(&topic_name("orders")?).await?;
    Ok(())
}
