//! Decides how a partly settled batch is delivered.
//!
//! A client without batch-index acks acknowledges a batch only after all its messages, so it would never do that if some are hidden.
//! Clients do not announce which kind they are, and the libraries' defaults differ. So a subscription records the libraries that have
//! acknowledged a part of a batch. Their consumers get the batch with its settled messages hidden, and those of other libraries get the
//! rest as single messages, each with its offset as entry id. Until a library is recorded, such batches are delivered whole.
//!
//! With a filter or a length limit that would deliver removed messages, so a subscription with queue settings always gets single messages.

use std::time::Duration;

use geminga_proto::{names::SubscriptionName, v1::QueueSettings};
use tokio::time::timeout;

use super::{Consumer, positions::Log};
use crate::codec::pb;

/// The longest time for which acks and messages wait for the metadata store.
const STORE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The form in which a consumer gets a partly settled batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Form {
    /// As single messages, if the batch can be split.
    pub splits: bool,
    /// Otherwise with an `ack_set` that hides the settled messages.
    pub hides_settled: bool,
}

impl Log {
    /// Whether the subscription has queue settings, and the libraries that use batch-index acks on it, from the metadata cache.
    fn cached(&self) -> (bool, u32) {
        let (core, topic) = (&self.client.pulsar.core, &self.partition.name.topic);
        let name = SubscriptionName::parse(&self.subscription).ok();
        let found = name.and_then(|name| core.ready_subscription(topic, &name));
        let (has_settings, clients) = found.map_or((false, 0), |(_, found)| {
            (found.queue != QueueSettings::default(), found.flags.batch_index_clients)
        });
        (has_settings || self.had_queue_settings, clients)
    }

    /// Whether this client may have got single messages of a batch, also on an earlier connection.
    pub(super) fn may_have_split(&self) -> bool {
        let (has_settings, clients) = self.cached();
        has_settings || clients & !self.client.library() != 0
    }

    /// Whether an id that the consumer does not know may name one message of a split batch. It then counts as that message alone,
    /// even at the batch's first offset: the others come again instead of being lost.
    pub(super) fn may_name_one_message(&self, id: &pb::MessageId) -> bool {
        id.ack_set.iter().all(|word| *word == 0) && self.may_have_split()
    }
}

impl Consumer {
    pub(super) async fn form_of_partly_settled(&mut self) -> Form {
        // A reader leaves no backlog, and a compacted view must not show what it has dropped.
        let Ok(name) = SubscriptionName::parse(&self.log.subscription) else {
            return Form { splits: false, hides_settled: true };
        };
        let ((has_settings, cached), client) = (self.log.cached(), &self.log.client);
        if self.log.compacted {
            return Form { splits: has_settings, hides_settled: true };
        }
        if self.batch_index_clients.is_none() {
            // The cache may not have the change yet that came just before this consumer.
            let session = client.session();
            let stored = session.batch_index_clients(&self.log.partition.name.topic, &name);
            let stored = timeout(STORE_WAIT_MAX, stored).await;
            self.batch_index_clients = Some(stored.ok().and_then(Result::ok).unwrap_or(0));
        }
        let clients = cached | self.batch_index_clients.unwrap_or(0);
        let hides_settled = clients & client.library() != 0;
        Form { splits: has_settings || (clients != 0 && !hides_settled), hides_settled }
    }

    /// Call this before an ack of a part of a batch is settled.
    pub(super) async fn note_batch_index_ack(&mut self) {
        let (library, known) = (self.log.client.library(), self.batch_index_clients.unwrap_or(0));
        self.batch_index_clients = Some(known | library);
        if known & library == 0
            && let Ok(name) = SubscriptionName::parse(&self.log.subscription)
        {
            let session = self.log.client.session();
            let noted =
                session.note_batch_index_acks(&self.log.partition.name.topic, &name, library);
            let _or_by_the_next_consumer = timeout(STORE_WAIT_MAX, Box::pin(noted)).await;
        }
    }
}
