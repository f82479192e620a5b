//! Stores a broker's numbered messages in a topic or inbox on any broker. Sequences rise and may have gaps, and a repeated batch is
//! stored once. The caller sends one batch at a time, and decides what a refusal means.

use geminga_proto::{
    ids::SegmentId,
    internal::v1::segment_request::StoreRouted,
    names::TopicName,
    v1::{Batch, PublishRequest},
};

use super::publish_anywhere;
use crate::{context::SharedContext, errors::Refusal, listener::Connection, relay};

/// A producer and its destination.
#[derive(Debug)]
pub struct Forwarder<'a> {
    pub producer: &'a str,
    pub topic: &'a TopicName,
    /// None for an inbox. A topic is named by its id, so that a late batch neither creates it again nor reaches its successor.
    pub segment: Option<SegmentId>,
    /// The messages are new, so a topic's rules and schemas apply. Copies of stored messages are exempt.
    pub of_clients: bool,
}

impl Forwarder<'_> {
    /// One attempt. After an error the batch may be stored, so a retry must keep its sequences.
    pub(crate) async fn store(&self, shared: &SharedContext, batch: Batch) -> Result<(), Refusal> {
        let (producer, batch) = (self.producer.to_owned(), Some(batch));
        if let Some(id) = self.segment {
            let call = StoreRouted { producer, batch, of_clients: self.of_clients };
            return relay::ask(shared, id, call).await;
        }
        let request = PublishRequest {
            topic: self.topic.to_string(),
            segment: None,
            producer_name: producer,
            batch,
            sequences_have_gaps: true,
        };
        let own = Connection::internal(&shared.config.limits);
        publish_anywhere(shared, &own, request).await.map(drop)
    }
}
