//! The positions inside batches to which Pulsar's tools have reset a subscription, at most one for each segment. The first consumer that
//! gets such a batch takes the position away.

use geminga_base::errors::Refusal;
use geminga_proto::{
    ids::TopicId, names::SubscriptionName, storage::v1::subscription_value::BatchReset,
};
use geminga_runtime::boxed;

use crate::{Catalog, TRIES_MAX, contended};

impl Catalog {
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
        for _ in 0..TRIES_MAX {
            let Some(mut found) = self.find_subscription(topic, name).await? else { return Ok(()) };
            let others = found.batch_resets.iter().filter(|other| other.segment != reset.segment);
            found.batch_resets = others.copied().chain([reset]).collect();
            if self.commit(&found.write_back()).await? {
                return Ok(());
            }
        }
        Err(contended("the subscription"))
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
        for _ in 0..TRIES_MAX {
            let found = self.find_subscription(topic, name).await?;
            let Some(mut found) = found.filter(|found| found.batch_resets.contains(&reset)) else {
                return Ok(false);
            };
            found.batch_resets =
                found.batch_resets.iter().copied().filter(|other| *other != reset).collect();
            if self.commit(&found.write_back()).await? {
                return Ok(true);
            }
        }
        Err(contended("the subscription"))
    }
}
