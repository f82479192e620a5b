//! The Rust SDK's table on a topic that Kafka producers write to.

use geminga_client::{Client, Message, Update};
use geminga_proto::v1::Record;
use tokio::time::timeout;

use super::{Wire, listens};
use crate::harness::{Cluster, TIMEOUT};

async fn produce(wire: &mut Wire, key: &'static str, value: Option<&'static str>) {
    let (key, value) = (Some(key.into()), value.map(Into::into));
    wire.produce_to_t(0, &Record { key, value, ..Record::default() }).await.expect("stored");
}

#[tokio::test]
async fn a_kafka_producer_removes_a_key_from_a_table_only_with_null() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create_t(1, &[("cleanup.policy", "compact")]).await;
    for (key, value) in [("empty", Some("")), ("null", Some("x")), ("null", None)] {
        produce(&mut wire, key, value).await;
    }
    Wire::compact_t(&cluster).await;
    let address = cluster.broker().address().to_string();
    let client = Client::builder().server(address).build().await.expect("a client");
    let mut table = Box::pin(client.table("t").build()).await.expect("read");
    assert_eq!(Vec::from_iter(table.iter().map(|(key, _)| key.clone())), ["empty"]);
    let mut next = async || timeout(TIMEOUT, table.next_update()).await.expect("in time");

    produce(&mut wire, "later", Some("")).await;
    assert!(matches!(next().await, Ok(Update::Put(put)) if put.value.is_empty()));

    // A `Message` has no null value, so that is how it deletes.
    let producer = client.producer("t").build().await.expect("a producer");
    producer.send(Message::new("").with_key("later")).await.expect("taken").await.expect("stored");
    assert_eq!(next().await, Ok(Update::Removed("later".into())));
}
