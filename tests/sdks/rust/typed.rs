//! Carries out the requests with typed values.

use std::sync::{Arc, LazyLock};

use geminga_client::{
    CancellationToken, Client, Error, Received, Start, SubscriptionSettings, SubscriptionType,
};
use geminga_typed::{Serde, Typed, avro_with, protobuf};
use parking_lot::Mutex;
use prost_reflect::{DescriptorPool, MessageDescriptor, ReflectMessage};
use protox::file::File;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{json::Fields, ops::show_receipt};

pub(crate) const ORDER_AVRO: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "id", "type": "long"}, {"name": "customer", "type": "string"},
    {"name": "items", "type": {"type": "array", "items": "string"}}, {"name": "total", "type": "double"}]}"#;
pub(crate) const ORDER_PROTO: &str = r#"syntax = "proto3"; package shop;
    message Order { int64 id = 1; string customer = 2; repeated string items = 3; double total = 4; }"#;

#[derive(Clone, PartialEq, Serialize, Deserialize, JsonSchema, prost::Message)]
pub(crate) struct Order {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
    #[prost(string, tag = "2")]
    pub(crate) customer: String,
    #[prost(string, repeated, tag = "3")]
    pub(crate) items: Vec<String>,
    #[prost(double, tag = "4")]
    pub(crate) total: f64,
}

impl ReflectMessage for Order {
    fn descriptor(&self) -> MessageDescriptor {
        static ORDER: LazyLock<MessageDescriptor> =
            LazyLock::new(|| described(&[("shop/order.proto", ORDER_PROTO)], "shop.Order"));
        ORDER.clone()
    }
}

/// A message type of these files, each of which follows its imports.
pub(crate) fn described(files: &[(&str, &str)], name: &str) -> MessageDescriptor {
    let mut pool = DescriptorPool::global();
    for (path, source) in files {
        let file = File::from_source(path, source).expect("valid syntax");
        pool.add_file_descriptor_proto(file.file_descriptor_proto().clone()).expect("a valid file");
    }
    pool.get_message_by_name(name).expect("a message of the files")
}

pub(super) async fn run(client: &Client, fields: &Fields) -> Result<Value, Error> {
    match fields.name("format") {
        "json" => Box::pin(run_with(client, fields, geminga_typed::json::<Order>())).await,
        "avro" => {
            let serde = avro_with::<Order>(ORDER_AVRO).expect("a schema");
            Box::pin(run_with(client, fields, serde)).await
        }
        "protobuf" => Box::pin(run_with(client, fields, protobuf::<Order>())).await,
        other => panic!("{other} is no format"),
    }
}

async fn run_with<S: Serde<Value = Order>>(
    client: &Client,
    fields: &Fields,
    serde: S,
) -> Result<Value, Error> {
    let topic = fields.name("topic");
    let orders = Typed::new(client, topic, serde)?;
    if fields.name("op") == "send_typed" {
        let order: Order = serde_json::from_value(fields.0["order"].clone()).expect("an order");
        let producer = orders.producer().await?;
        let receipt = producer.send_with(&order, fields.record()).await?.await?;
        producer.close().await?;
        return Ok(show_receipt(receipt));
    }
    let shared =
        SubscriptionSettings { r#type: SubscriptionType::Shared.into(), ..Default::default() };
    let consumer = client.consumer(topic, fields.name("subscription")).settings(shared);
    let consumer = consumer.start(Start::Earliest).build().await?;
    let (count, stop) = (fields.id("count") as usize, CancellationToken::new());
    let handled = Arc::new(Mutex::new(Vec::new()));
    let (all, enough) = (Arc::clone(&handled), stop.clone());
    let handler = orders.handler(move |order: Order, _: Received| {
        let mut all = all.lock();
        all.push(order);
        if all.len() >= count {
            enough.cancel();
        }
        std::future::ready(Ok::<(), Error>(()))
    });
    consumer.run(1, stop, handler).await?;
    let handled: Vec<Order> = handled.lock().clone();
    Ok(json!({"orders": handled}))
}
