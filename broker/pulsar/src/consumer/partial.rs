//! Decides how a partly settled batch is delivered.
//!
//! A client without batch-index acks acknowledges a batch only after all its messages, so it would never do that if some are hidden.
//! Clients do not announce which kind they are. A subscription therefore gets such batches whole until one of its consumers has
//! acknowledged a part of a batch.
//!
//! With a filter or a length limit that would deliver removed messages. A subscription with queue settings therefore gets the rest of
//! such a batch as single messages, each with its offset as entry id.

use std::time::Duration;

use geminga_proto::{names::SubscriptionName, v1::QueueSettings};
use tokio::time::timeout;

use super::{Consumer, positions::Log};
use crate::codec::pb;

/// The longest time for which acks and messages wait for the metadata store.
const STORE_WAIT_MAX: Duration = Duration::from_secs(2);

impl Log {
    /// Whether partly settled batches are delivered as single messages.
    pub(super) fn splits_batches(&self) -> bool {
        let (core, topic) = (&self.client.pulsar.core, &self.partition.name.topic);
        self.had_queue_settings
            || SubscriptionName::parse(&self.subscription)
                .ok()
                .and_then(|name| core.ready_subscription(topic, &name))
                .is_some_and(|(_, found)| found.queue != QueueSettings::default())
    }

    /// Whether an id that the consumer does not know may name one message of a split batch. It then counts as that message alone,
    /// even at the batch's first offset: the others come again instead of being lost.
    pub(super) fn may_name_one_message(&self, id: &pb::MessageId) -> bool {
        id.ack_set.iter().all(|word| *word == 0) && self.splits_batches()
    }
}

impl Consumer {
    /// Whether the settled messages of a batch are hidden from the client.
    pub(super) async fn hides_settled(&mut self) -> bool {
        // A reader leaves no backlog, and a compacted view must not show what it has dropped.
        let Ok(name) = SubscriptionName::parse(&self.log.subscription) else { return true };
        if self.has_batch_index_acks.is_none() && !self.log.compacted {
            let session = self.log.client.session();
            let stored = session.has_batch_index_acks(&self.log.partition.name.topic, &name);
            let stored = timeout(STORE_WAIT_MAX, stored).await;
            self.has_batch_index_acks = Some(matches!(stored, Ok(Ok(true))));
        }
        self.log.compacted || self.has_batch_index_acks == Some(true)
    }

    /// Call this before the consumer's first ack of a part of a batch is settled.
    pub(super) async fn note_batch_index_ack(&mut self) {
        self.has_batch_index_acks = Some(true);
        let Ok(name) = SubscriptionName::parse(&self.log.subscription) else { return };
        let session = self.log.client.session();
        let noted = session.note_batch_index_acks(&self.log.partition.name.topic, &name);
        let _or_by_the_next_consumer = timeout(STORE_WAIT_MAX, noted).await;
    }
}
