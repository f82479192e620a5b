//! A subscription's notes about Pulsar's batches: the libraries that acknowledge parts of them, and the positions inside them to which
//! Pulsar's tools have reset it, at most one for each segment. The first consumer that gets such a batch takes the position away.

use geminga_base::errors::Refusal;
use geminga_proto::{
    ids::TopicId, names::SubscriptionName, storage::v1::subscription_value::BatchReset,
};
use geminga_runtime::boxed;

use crate::{Catalog, Subscription, TRIES_MAX, contended};

impl Catalog {
    /// Adds a library to [`crate::SubscriptionFlags::batch_index_clients`], if the subscription exists.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn note_batch_index_acks(
        &self,
        topic: TopicId,
        name: &SubscriptionName,
        library: u32,
    ) -> Result<(), Refusal> {
        let edit = |found: &mut Subscription| {
            let is_new = found.flags.batch_index_clients & library == 0;
            found.flags.batch_index_clients |= library;
            is_new
        };
        self.edit_batch_notes(topic, name, edit).await.map(drop)
    }

    /// Stores a segment's position, if the subscription exists.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn note_batch_reset(
        &self,
        topic: TopicId,
        name: &SubscriptionName,
        reset: BatchReset,
    ) -> Result<(), Refusal> {
        let edit = |found: &mut Subscription| {
            let others = found.batch_resets.iter().filter(|other| other.segment != reset.segment);
            found.batch_resets = others.copied().chain([reset]).collect();
            true
        };
        self.edit_batch_notes(topic, name, edit).await.map(drop)
    }

    /// Removes a position, and returns whether it was stored.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn take_batch_reset(
        &self,
        topic: TopicId,
        name: &SubscriptionName,
        reset: BatchReset,
    ) -> Result<bool, Refusal> {
        let edit = |found: &mut Subscription| {
            let is_stored = found.batch_resets.contains(&reset);
            found.batch_resets =
                found.batch_resets.iter().copied().filter(|other| *other != reset).collect();
            is_stored
        };
        self.edit_batch_notes(topic, name, edit).await
    }

    /// Stores the edited subscription if it exists and `edit` returns true, and returns whether it did. `edit` may run more than once.
    async fn edit_batch_notes(
        &self,
        topic: TopicId,
        name: &SubscriptionName,
        edit: impl Fn(&mut Subscription) -> bool,
    ) -> Result<bool, Refusal> {
        for _ in 0..TRIES_MAX {
            let Some(mut found) = self.find_subscription(topic, name).await? else {
                return Ok(false);
            };
            if !edit(&mut found) {
                return Ok(false);
            }
            if self.commit(&found.write_back()).await? {
                return Ok(true);
            }
        }
        Err(contended("the subscription"))
    }
}
