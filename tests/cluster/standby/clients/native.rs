//! The Rust SDK, with the address of one cluster.

use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt, future::try_join_all};
use geminga_client::{Client, Consumer, Message, MessageId, Producer, Received};
use tokio::time::timeout;

use super::{Connection, Failure, HOLD, OUTPUTS, PIPELINE, POLL_MS, SUBSCRIPTION, Target, text};

/// The SDK would wait for a standby to become writable.
const SDK_TIMEOUT: Duration = Duration::from_secs(3);

struct Native {
    topic: &'static str,
    client: Client,
    /// Once there is a consumer, it is for the outputs.
    producer: Producer,
    consumer: Option<Consumer>,
    held: Vec<Received>,
}

pub(super) async fn connect(
    topic: &'static str,
    target: &Target,
) -> Result<Box<dyn Connection>, Failure> {
    let builder =
        Client::builder().server(format!("http://{}", target.address)).token(&target.token);
    let client = builder.open_timeout(SDK_TIMEOUT).build().await?;
    let producer = client.producer(topic).message_timeout(SDK_TIMEOUT).build().await?;
    Ok(Box::new(Native { topic, client, producer, consumer: None, held: Vec::new() }))
}

#[async_trait(?Send)]
impl Connection for Native {
    async fn send(
        &mut self,
        value: &str,
        commits: Option<bool>,
    ) -> Result<Option<MessageId>, Failure> {
        let message = Message::new(value.to_owned()).with_key(value.to_owned());
        let Some(commits) = commits else {
            return Ok(self.producer.send(message).await?.await?.id);
        };
        let mut txn = self.client.transaction().timeout(HOLD).begin().await?;
        txn.send(&self.producer, message).await?;
        txn.flush().await?;
        match commits {
            true => txn.commit().await?,
            false => txn.abort().await?,
        }
        Ok(None)
    }

    async fn subscribe(&mut self) -> Result<(), Failure> {
        self.producer = self.client.producer(OUTPUTS).message_timeout(SDK_TIMEOUT).build().await?;
        self.consumer = Some(self.client.consumer(self.topic, SUBSCRIPTION).build().await?);
        Ok(())
    }

    async fn receive(&mut self) -> Result<Vec<String>, Failure> {
        let mut chunks = self.consumer.as_mut().expect("it has subscribed").ready_chunks(100);
        let Ok(chunk) = timeout(Duration::from_millis(POLL_MS), chunks.next()).await else {
            return Ok(Vec::new());
        };
        self.held =
            chunk.ok_or("the consumer has ended")?.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(self.held.iter().map(|received| text(&received.value)).collect())
    }

    async fn acknowledge(&mut self) -> Result<(), Failure> {
        let held = std::mem::take(&mut self.held);
        if self.topic != PIPELINE {
            try_join_all(held.iter().map(Received::accept)).await?;
            return Ok(());
        }
        let txn = self.client.transaction().timeout(HOLD).begin().await?;
        for received in &held {
            txn.accept(received);
            txn.send(&self.producer, Message::new(received.value.clone())).await?;
        }
        Ok(txn.commit().await?)
    }
}
