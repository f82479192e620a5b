//! A topic with many segments, which is idle between checks. Its receipts outlive any one client.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use geminga_client::{Client, Message, Receipt, Routing, topic_name};
use tokio::time::timeout;

use crate::{
    clients::new_topic,
    harness::TIMEOUT,
    kubernetes::{STEP_TIMEOUT, until},
};

/// With this many, a placement that ignores nodes is likely to put two replicas of some ledger on the node that is lost.
const SEGMENTS: u32 = 24;

pub(crate) struct Receipts {
    topic: String,
    by_value: BTreeMap<Vec<u8>, Receipt>,
}

impl Receipts {
    pub(crate) async fn create(client: &Client) -> Self {
        let topic = new_topic("wide");
        let name = topic_name(&topic).expect("a name");
        client.admin().create_topic(&name, SEGMENTS).await.expect("the topic is created");
        Self { topic, by_value: BTreeMap::new() }
    }

    /// Publishes to every segment, and then reads every message that ever got a receipt.
    pub(crate) async fn publish_and_read(&mut self, client: &Client) {
        self.publish(client).await;
        until(async || self.read(client).await).await;
    }

    async fn publish(&mut self, client: &Client) {
        let producer = until(async || {
            let builder = client.producer(&self.topic).create_topic(false);
            let builder = builder.routing(Routing::RoundRobin).message_timeout(STEP_TIMEOUT);
            builder.build().await.map_err(|error| format!("no producer opens: {error}"))
        })
        .await;
        let mut in_flight = Vec::new();
        for number in (self.by_value.len()..).take(SEGMENTS as usize) {
            let value = number.to_string().into_bytes();
            let pending = producer.send(Message::new(value.clone())).await.expect("it is queued");
            in_flight.push((value, pending));
        }
        let mut segments = BTreeSet::new();
        for (value, pending) in in_flight {
            let receipt = pending.await.expect("every segment takes a message");
            segments.insert(receipt.segment);
            self.by_value.insert(value, receipt);
        }
        assert_eq!(segments.len(), SEGMENTS as usize, "the messages went to {segments:?}");
        producer.close().await.expect("nothing is in flight");
    }

    async fn read(&self, client: &Client) -> Result<(), String> {
        let reader = client.reader(&self.topic).build().await;
        let mut reader = reader.map_err(|error| format!("no reader opens: {error}"))?;
        let mut unread = self.by_value.clone();
        while !unread.is_empty() {
            let stored = match timeout(TIMEOUT, reader.next()).await {
                Ok(Some(Ok(stored))) => stored,
                other => return Err(format!("{other:?}; unread: {:?}", unread.values())),
            };
            let Some(receipt) = unread.remove(&stored.value[..]) else {
                panic!("{} is stored twice, or was never sent", stored.id)
            };
            assert_eq!(receipt.segment, stored.id.segment, "{receipt:?}");
            assert_eq!(receipt.id.unwrap_or(stored.id), stored.id, "{receipt:?}");
        }
        Ok(())
    }
}
