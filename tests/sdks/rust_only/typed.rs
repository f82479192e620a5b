//! Typed values, with a real registry.

use std::{future::ready, sync::Arc, time::Duration};

use futures::StreamExt;
use geminga_client::{
    CancellationToken, Client, Error, Position, Reason, Received, Record, namespace_name,
    schemas::{self, SchemaReference},
    testing::{self, Outcome},
    topic_name,
};
use geminga_typed::{DecodeError, Serde, Typed, avro_with, json, optional, protobuf};
use parking_lot::Mutex;
use prost::Message as _;
use prost_reflect::{MessageDescriptor, ReflectMessage};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tracing::{Event, Metadata, Subscriber, span};

use super::{Tested, billing, listed, server};
use crate::rust::typed::{ORDER_AVRO, ORDER_PROTO, Order, described};

fn order(id: i64) -> Order {
    Order { id, customer: "Zoë".into(), items: vec!["tea".into(), "cups".into()], total: 7.5 }
}

/// The reason why the value is at fault.
async fn fault<S: Serde>(typed: &Typed<S>, record: &Record) -> String {
    match typed.decode(record).await {
        Err(DecodeError::Undecodable(reason)) => reason,
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("{record:?} was decoded"),
    }
}

/// Sends an order in a transaction, and returns the message that a consumer gets.
async fn sent<S: Serde<Value = Order>>(client: &Client, typed: &Typed<S>) -> Result<Record, Error> {
    let (producer, txn) = (typed.producer().await?, client.transaction().begin().await?);
    drop(producer.send_in(&txn, &order(i64::MAX), Record::null().with_key("k")).await?);
    txn.commit().await?;
    let mut consumer = billing(client, &producer.untyped().topic().to_string()).await?;
    let record = consumer.next().await.expect("a message")?.record().clone();
    assert_eq!(record.key.as_deref(), Some(&b"k"[..]));
    assert_eq!(typed.decode(&record).await, Ok(order(i64::MAX)));
    Ok(record)
}

pub(super) async fn each_format_reads_its_values_and_refuses_those_of_the_others() -> Tested {
    let server = server().start().await?;
    let client = server.client();
    let as_json = Typed::new(client, "j", json::<Order>())?;
    let as_avro = Typed::new(client, "a", avro_with::<Order>(ORDER_AVRO).expect("a schema"))?;
    let as_protobuf = Typed::new(client, "p", protobuf::<Order>())?;
    let of_json = Box::pin(sent(client, &as_json)).await?;
    let of_avro = Box::pin(sent(client, &as_avro)).await?;
    let of_protobuf = Box::pin(sent(client, &as_protobuf)).await?;
    assert_eq!(fault(&as_json, &of_avro).await, "it is AVRO, not JSON");
    assert_eq!(fault(&as_avro, &of_protobuf).await, "it is PROTOBUF, not AVRO");
    assert_eq!(fault(&as_protobuf, &of_json).await, "it is JSON, not PROTOBUF");

    let plain = Record::new(serde_json::to_vec(&order(1))?);
    assert_eq!(as_json.decode(&plain).await?, order(1));
    assert!(fault(&as_avro, &plain).await.contains("names no schema"));
    assert_eq!(as_protobuf.decode(&Record::new(order(2).encode_to_vec())).await?, order(2));

    let or_deleted = Typed::new(client, "j", optional(json::<Order>()))?;
    assert_eq!(or_deleted.encode(&None).await?, Record::null());
    assert_eq!(or_deleted.decode(&Record::null()).await?, None);
    assert_eq!(or_deleted.decode(&plain).await?, Some(order(1)));
    Ok(())
}

pub(super) async fn a_typed_pool_rejects_bad_values_and_handles_the_rest_of_their_batch() -> Tested
{
    let server = server().start().await?;
    let client = server.client();
    client.admin().create_topic(&topic_name("orders")?, 1).await?;
    let orders = Typed::new(client, "orders", json::<Order>())?;
    let producer = orders.producer().await?;
    producer.send(&order(1)).await?.await?;
    let long = format!(r#"{{"id": "{}"}}"#, "é".repeat(300));
    for bad in [Record::new(long), Record::null(), Record::new(vec![0_u8, 0, 0, 9, 9, b'7'])] {
        producer.untyped().send_record(bad).await?.await?;
    }
    producer.send(&order(2)).await?.await?;

    let (handled, stop) = (Arc::new(Mutex::new(Vec::new())), CancellationToken::new());
    let (ids, enough) = (Arc::clone(&handled), stop.clone());
    let handler = orders.batch_handler(move |batch: Vec<(Order, Received)>| {
        let mut ids = ids.lock();
        ids.extend(batch.iter().map(|(order, _)| order.id));
        if ids.len() >= 2 {
            enough.cancel();
        }
        ready(Ok::<(), Error>(()))
    });
    // The batch ends when it is full.
    billing(client, "orders").await?.run_batches(5, Duration::from_secs(30), stop, handler).await?;
    assert_eq!(*handled.lock(), [1, 2]);
    let letters = listed(&client.admin().dead_letters_of("orders", "billing")?, 3).await?;
    for cause in ["invalid type: string", "tombstone", "SCHEMA_NOT_FOUND"] {
        assert!(letters.iter().any(|letter| letter.reason.contains(cause)), "{cause}: {letters:?}");
    }
    Ok(())
}

pub(super) async fn an_incompatible_type_fails_before_anything_is_sent() -> Tested {
    let server = server().start().await?;
    let client = server.client();
    client.admin().create_topic(&topic_name("orders")?, 1).await?;
    Typed::new(client, "orders", json::<Order>())?.encode(&order(1)).await?;
    let producer = Typed::new(client, "orders", json::<String>())?.producer().await?;
    let error = producer.send(&"tea".to_owned()).await.expect_err("a text is no order");
    assert_eq!(error.reason(), Some(Reason::IncompatibleSchema));
    producer.close().await?;
    assert_eq!(client.peek("orders", 0, Position::Earliest, 1).await?.next_offset, 0);
    Ok(())
}

/// Counts the lines that the crate logs.
struct Lines(Arc<Mutex<usize>>);

impl Subscriber for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("geminga_typed")
    }

    fn event(&self, event: &Event<'_>) {
        *self.0.lock() += usize::from(self.enabled(event.metadata()));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

pub(super) async fn a_typed_handler_gives_a_message_back_while_the_registry_is_silent() -> Tested {
    let silent = TcpListener::bind("127.0.0.1:0").await?;
    let client = Client::builder().server(format!("http://{}", silent.local_addr()?));
    let client = client.open_timeout(Duration::from_millis(700)).build().await?;
    let orders = Typed::new(&client, "orders", json::<Order>())?;
    let handler = orders.handler(|_: Order, _: Received| ready(Err::<(), _>("it was called")));
    let message = testing::received(Record::new(vec![0_u8, 0, 0, 0, 1, b'7']));
    assert!(matches!(orders.decode(message.record()).await, Err(DecodeError::Registry(_))));
    let lines = Arc::new(Mutex::new(0_usize));
    let _counting = tracing::subscriber::set_default(Lines(Arc::clone(&lines)));
    let twice = tokio::join!(handler(message.clone()), handler(message.clone()));
    assert_eq!(twice, (Ok(()), Ok(())));
    assert_eq!(*lines.lock(), 1, "one warning is for all messages");
    assert!(matches!(testing::outcome(&message), Some(Outcome::GivenBack { .. })));

    let plain = testing::received(Record::new(serde_json::to_vec(&order(1))?));
    assert_eq!(handler(plain.clone()).await, Err("it was called".to_owned()));
    assert_eq!(testing::outcome(&plain), None);
    Ok(())
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Price {
    amount: i64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Offer {
    price: Price,
    note: String,
}

pub(super) async fn avro_resolves_references_aliases_and_defaults() -> Tested {
    let server = server().start().await?;
    let registry = server.client().schemas(&namespace_name("default")?);
    let price =
        r#"{"type": "record", "name": "Price", "fields": [{"name": "cents", "type": "int"}]}"#;
    registry.register("price", schemas::avro(price)).await?;
    let mut old = schemas::avro(
        r#"{"type": "record", "name": "Offer", "fields": [{"name": "gone", "type": "int"}, {"name": "price", "type": "Price"}]}"#,
    );
    old.references.push(SchemaReference {
        name: "Price".into(),
        subject: "price".into(),
        version: 1,
    });
    let written = Record::new(registry.writer("offers-value", old).await?.frame([2_u8, 14]));

    let new = r#"{"type": "record", "name": "Offer", "fields": [
        {"name": "price", "type": {"type": "record", "name": "Price", "fields": [
            {"name": "amount", "aliases": ["cents"], "type": "long", "default": 0}]}},
        {"name": "note", "type": "string", "default": "none"}]}"#;
    let offers = Typed::new(server.client(), "offers", avro_with::<Offer>(new).expect("a schema"))?;
    assert_eq!(
        offers.decode(&written).await?,
        Offer { price: Price { amount: 7 }, note: "none".into() }
    );

    let other = registry.writer("price", schemas::avro(price)).await?.frame([14_u8]);
    assert_eq!(fault(&offers, &Record::new(other)).await, "its type is Price, not Offer");
    Ok(())
}

/// A nested message behind the entry of a map, in a file with imports.
#[derive(Clone, PartialEq, prost::Message)]
struct Refund {
    #[prost(message, optional, tag = "1")]
    order: Option<Order>,
}

impl ReflectMessage for Refund {
    fn descriptor(&self) -> MessageDescriptor {
        let source = r#"syntax = "proto3"; package shop;
            import "shop/order.proto"; import "google/protobuf/timestamp.proto";
            message First {}
            message Desk {
                map<string, string> notes = 1;
                message Refund { Order order = 1; google.protobuf.Timestamp at = 2; }
            }"#;
        described(
            &[("shop/order.proto", ORDER_PROTO), ("shop/desk.proto", source)],
            "shop.Desk.Refund",
        )
    }
}

pub(super) async fn protobuf_registers_imports_and_refuses_another_message_type() -> Tested {
    let server = server().start().await?;
    let client = server.client();
    let refunds = Typed::new(client, "refunds", protobuf::<Refund>())?;
    let refund = Refund { order: Some(order(1)) };
    let record = refunds.encode(&refund).await?;
    assert_eq!(refunds.decode(&record).await?, refund);

    let registry = client.schemas(&namespace_name("default")?);
    let mut subjects =
        Vec::from_iter(registry.subjects(false).await?.into_iter().map(|it| it.subject));
    subjects.sort();
    assert_eq!(subjects, ["refunds-value", "shop/order.proto"]);
    let topic = topic_name("refunds")?;
    let shown = registry.to_json(&topic, std::slice::from_ref(&record)).await?.remove(0).value;
    assert!(shown.is_some_and(|value| value.json.contains("cups")), "the broker reads it too");

    let orders = Typed::new(client, "refunds", protobuf::<Order>())?;
    assert_eq!(fault(&orders, &record).await, "its type is shop.Desk.Refund, not shop.Order");
    Ok(())
}
