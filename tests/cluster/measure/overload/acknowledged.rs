//! Tracks the messages that the server has acknowledged, until they are read back.

use std::sync::Arc;

use futures::StreamExt;
use geminga_client::{Producer, Record};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::tenant::Tenant;
use crate::harness::TIMEOUT;

const DIGITS: usize = 12;

/// A message's value: its number, filled up to this size.
pub(super) fn body(number: usize, bytes: usize) -> String {
    format!("{number:0DIGITS$}") + &"x".repeat(bytes - DIGITS)
}

/// Clones share it.
#[derive(Clone, Default)]
pub(super) struct Acknowledged(Arc<Mutex<Missing>>);

#[derive(Default)]
struct Missing {
    by_number: Vec<bool>,
    count: usize,
}

impl Acknowledged {
    pub(super) fn insert(&self, number: usize) {
        self.set(number, true);
    }

    pub(super) fn found(&self, body: &[u8]) {
        self.set(String::from_utf8_lossy(&body[..DIGITS]).parse().expect("as sent"), false);
    }

    fn set(&self, number: usize, is_missing: bool) {
        let Missing { by_number, count } = &mut *self.0.lock();
        by_number.resize(by_number.len().max(number + 1), false);
        *count = *count + usize::from(is_missing) - usize::from(by_number[number]);
        by_number[number] = is_missing;
    }

    pub(super) fn missing(&self) -> usize {
        self.0.lock().count
    }

    /// Publishes numbered messages as fast as the server takes them, until the first error.
    pub(super) async fn publish(
        &self,
        producer: &Producer,
        records: impl Iterator<Item = (usize, Record)>,
    ) -> Result<(), geminga_client::Error> {
        let (sent, mut awaited) = tokio::sync::mpsc::channel(100_000);
        let send = async move {
            for (number, record) in records {
                let _or_a_receipt_failed =
                    sent.send((number, producer.send_record(record).await?)).await;
            }
            Ok(())
        };
        let confirm = async {
            while let Some((number, receipt)) = awaited.recv().await {
                receipt.await?;
                self.insert(number);
            }
            Ok(())
        };
        tokio::try_join!(send, confirm).map(drop)
    }

    /// Consumes a queue until no message is missing.
    pub(super) async fn drain(&self, tenant: &Tenant, queue: &str) {
        let client = tenant.client().await;
        let consumer = client.consumer(tenant.topic(queue), "amqp").window(10_000, 32 << 20);
        let mut consumer = consumer.build().await.expect("opened");
        while self.missing() > 0 {
            let Ok(next) = timeout(TIMEOUT, consumer.next()).await else {
                panic!("{} acknowledged messages of {queue} do not arrive", self.missing());
            };
            let message = next.expect("goes on").expect("delivered");
            self.found(&message.value);
            drop(message.accept());
        }
        consumer.close().await.expect("settled");
    }
}
