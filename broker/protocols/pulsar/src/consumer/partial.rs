//! Decides how a partly settled batch is delivered.
//!
//! A client without batch-index acks acknowledges a batch only after all its messages, so it would never do that if some are hidden.
//! Clients do not announce which kind they are, and the libraries' defaults differ. So a subscription records the libraries that have
//! acknowledged a part of a batch. While that is one library, its consumers get the batch with the settled messages hidden. All other
//! consumers get the rest as single messages, each with its offset as entry id. Until any library is recorded, such batches come whole.
//!
//! A reset into a batch hides the earlier messages from any library, as in Pulsar, but only in the first delivery. So a client without
//! batch-index acks can acknowledge the batch when it comes again.
//!
//! With a filter or a length limit that would deliver removed messages, so a subscription with queue settings always gets single messages.

use std::time::Duration;

use geminga_core::Subscription;
use geminga_proto::{names::SubscriptionName, v1::Delivery};
use tokio::time::timeout;

use super::positions::Log;
use crate::{codec::pb, names::splits_batches};

/// The longest time for which acks and messages wait for the metadata store.
const STORE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The form in which a consumer gets partly settled batches.
#[derive(Default)]
pub(super) struct PartialForm {
    /// See [`Log::splits_batches`].
    pub(super) splits: bool,
    /// The client also sees the settled messages of a batch that is not split.
    pub(super) shows_settled: bool,
}

impl Log {
    fn cached_partial_form(&self) -> PartialForm {
        let (groups, topic) = (&self.client.services().groups, &self.partition.name.topic);
        let name = SubscriptionName::parse(&self.subscription).ok();
        let found = name.as_ref().and_then(|name| groups.ready_subscription(topic, name));
        let (has_settings, clients) = found.map_or((false, 0), |(_, found)| {
            (splits_batches(&found.queue), found.flags.batch_index_clients)
        });
        let clients = clients | self.batch_index_clients.unwrap_or(0);
        let library = self.client.library();
        let has_others = clients != Subscription::ANY_LIBRARY && clients & !library != 0;
        PartialForm {
            splits: has_settings || self.had_queue_settings || (!self.compacted && has_others),
            // A reader leaves no backlog, and a compacted view must not show what it has dropped.
            shows_settled: name.is_some() && !self.compacted && clients & library == 0,
        }
    }

    /// Whether partly settled batches are delivered as single messages. Libraries are only ever added, so a single message's id is
    /// never taken for its batch's later.
    pub(super) fn splits_batches(&self) -> bool {
        self.cached_partial_form().splits
    }

    /// Whether an id that the consumer does not know may name one message of a split batch. It then counts as that message alone,
    /// even at the batch's first offset: the others come again instead of being lost.
    pub(super) fn may_name_one_message(&self, id: &pb::MessageId) -> bool {
        id.ack_set.iter().all(|word| *word == 0) && self.splits_batches()
    }

    pub(super) async fn partial_form(&mut self, delivery: &Delivery) -> PartialForm {
        if self.batch_index_clients.is_none()
            && !self.compacted
            && let Ok(name) = SubscriptionName::parse(&self.subscription)
        {
            // The cache may not have the change yet that came just before this consumer.
            let session = self.client.session();
            let stored = self.client.services().subscriptions.batch_notes(
                &session,
                &self.partition.name.topic,
                &name,
                self.partition.segment.segment,
            );
            let stored = timeout(STORE_WAIT_MAX, stored).await;
            let (clients, reset) = stored.ok().and_then(Result::ok).unwrap_or_default();
            (self.batch_index_clients, self.batch_reset) = (Some(clients), reset);
        }
        let form = self.cached_partial_form();
        let shows_settled =
            form.shows_settled && (form.splits || !self.takes_reset(delivery).await);
        PartialForm { shows_settled, ..form }
    }

    /// Whether this is the first delivery after a reset into its batch.
    async fn takes_reset(&mut self, delivery: &Delivery) -> bool {
        let first = delivery.deliver.first().filter(|range| range.first > delivery.base_offset);
        let (Some(range), Ok(name)) = (first, SubscriptionName::parse(&self.subscription)) else {
            return false;
        };
        let position = (self.partition.segment.segment, range.first);
        let cached =
            self.client.services().groups.ready_subscription(&self.partition.name.topic, &name);
        let is_cached = cached.is_some_and(|(_, found)| {
            found.batch_resets.iter().any(|reset| (reset.segment, reset.offset) == position)
        });
        if self.batch_reset.take_if(|offset| *offset == range.first).is_none() && !is_cached {
            return false;
        }
        let session = self.client.session();
        let taken = self.client.services().subscriptions.take_batch_reset(
            &session,
            &self.partition.name.topic,
            &name,
            position,
        );
        matches!(timeout(STORE_WAIT_MAX, taken).await, Ok(Ok(true)))
    }

    /// Call this before an ack of a part of a batch is settled.
    pub(super) async fn note_batch_index_ack(&mut self) {
        let (library, known) = (self.client.library(), self.batch_index_clients.unwrap_or(0));
        self.batch_index_clients = Some(known | library);
        if known & library == 0
            && let Ok(name) = SubscriptionName::parse(&self.subscription)
        {
            let session = self.client.session();
            let noted = self.client.services().subscriptions.note_batch_index_acks(
                &session,
                &self.partition.name.topic,
                &name,
                library,
            );
            let _or_by_the_next_consumer = timeout(STORE_WAIT_MAX, Box::pin(noted)).await;
        }
    }
}
