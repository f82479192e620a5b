//! Stores and counts the messages of queues, in the broker's own name.

use std::{sync::Arc, time::Duration};

use geminga_base::errors::Refusal;
use geminga_catalog::{DelayOwner, Subscription, Topic, TtlChange};
use geminga_core::{BoxedCall, context::SharedContext, lifecycle};
use geminga_proto::{
    Feature,
    ids::{SubscriptionId, TopicId},
    inbox::InboxAddress,
    internal::v1::{Waiting, segment_request::CountWaiting},
    names::{SubscriptionName, TopicName},
    v1::Batch,
};
use geminga_runtime::boxed;

use crate::{QueueWriter, Subscriptions, delay_topic, inboxes::QueueCounts, waiting};

/// The exchanges' calls. They authorize nothing: the exchanges check their callers first.
#[derive(Debug)]
pub struct QueueAccess {
    core: SharedContext,
    subscriptions: Arc<Subscriptions>,
}

impl QueueAccess {
    /// It takes the context, so that no protocol can make one.
    #[must_use]
    pub fn new(core: &SharedContext, subscriptions: &Arc<Subscriptions>) -> Arc<Self> {
        Arc::new(Self { core: Arc::clone(core), subscriptions: Arc::clone(subscriptions) })
    }

    /// Checks that the feature level allows queues (U2).
    ///
    /// # Errors
    /// INVALID_REQUEST; an error of the metadata store.
    #[boxed]
    pub async fn require_queues(&self) -> Result<(), Refusal> {
        self.core.require(Feature::Queues).await
    }

    /// Checks that the feature level allows policies, delaying exchanges and the largest messages (U2).
    ///
    /// # Errors
    /// As [`Self::require_queues`].
    #[boxed]
    pub async fn require_policies(&self) -> Result<(), Refusal> {
        self.core.require(Feature::QueuePolicies).await
    }

    /// As [`Self::require_policies`], by the level that this broker knows.
    #[must_use]
    pub fn allows_policies(&self) -> bool {
        self.core.feature_level.get() >= Feature::QueuePolicies.level()
    }

    /// Whether the feature level that this broker knows allows delay topics (U2).
    #[must_use]
    pub fn allows_delay_topics(&self) -> bool {
        self.core.feature_level.get() >= Feature::DelayTopics.level()
    }

    /// Whether every broker finds an inbox by a queue's name that has dots for `~` (U2). That came with delay topics.
    #[must_use]
    pub fn allows_dotted_inboxes(&self) -> bool {
        self.allows_delay_topics()
    }

    /// The delay topic of this name, which is created if it is missing.
    ///
    /// # Errors
    /// A limit of the namespace or the tenant; an error of the metadata store.
    pub async fn delay_topic(&self, name: &TopicName, exchange: &str) -> Result<TopicId, Refusal> {
        let seen = self.core.metadata_cache.topic_named(name).filter(|topic| !topic.deleting);
        match seen.filter(|topic| delay_topic::cached(&self.core, topic.id).is_some()) {
            Some(topic) => Ok(topic.id),
            None => {
                let attributes = [Subscription::DELAY_MARK, exchange.as_bytes()].concat();
                delay_topic::create(&self.core, name, &attributes).await
            }
        }
    }

    /// All delay topics that the cache shows.
    #[must_use]
    pub fn delay_topics(&self) -> Vec<(Topic, DelayOwner)> {
        let with_owner = |id: TopicId| {
            let due = delay_topic::cached(&self.core, id)?;
            let topic = self.core.metadata_cache.topic(id)?;
            due.delay_owner(&topic.name).map(|owner| (topic, owner))
        };
        self.core.metadata_cache.always_on_topics().into_iter().filter_map(with_owner).collect()
    }

    /// Whether this is the delay topic of the queue that has this name now.
    #[must_use]
    pub fn delays_for_queue(&self, topic: &TopicName, queue: &TopicName) -> bool {
        delay_topic::name_for(&self.core, queue).as_ref() == Some(topic)
    }

    /// Deletes a delay topic if no message waits in it. The caller must know that no message that arrives later is confirmed.
    pub fn delete_delay_topic_if_empty<'a>(&'a self, topic: &'a Topic) -> BoxedCall<'a, ()> {
        Box::pin(delay_topic::delete_if_empty(&self.core, topic))
    }

    /// Measures a subscription, so that its present messages can keep their TTL. None during an upgrade (U2).
    pub fn before_ttl_change<'a>(
        &'a self,
        topic: &'a Topic,
        subscription: SubscriptionId,
    ) -> BoxedCall<'a, Option<TtlChange>> {
        Box::pin(waiting::before_ttl_change(&self.core, topic, subscription))
    }

    /// Changes a subscription by compare-and-swap, and tells its dispatchers. `edit` may run more than once.
    pub fn edit_subscription<'a>(
        &'a self,
        topic: &'a Topic,
        name: &'a SubscriptionName,
        edit: &'a (dyn Fn(&mut Subscription) -> Result<(), Refusal> + Sync),
    ) -> BoxedCall<'a, Subscription> {
        Box::pin(lifecycle::update_subscription(&self.core, topic, name, edit))
    }

    /// One attempt to store a batch on any broker. After an error it may be stored, so a retry must keep its sequences.
    pub fn forward<'a>(&'a self, writer: &'a QueueWriter<'a>, batch: Batch) -> BoxedCall<'a, ()> {
        Box::pin(writer.store(&self.subscriptions, batch))
    }

    /// The sums over a subscription's segments.
    ///
    /// # Errors
    /// SUBSCRIPTION_NOT_FOUND; INVALID_REQUEST during an upgrade.
    #[boxed]
    pub async fn count_waiting(
        &self,
        topic: &str,
        request: CountWaiting,
    ) -> Result<Waiting, Refusal> {
        crate::count_waiting(&self.core, topic, request).await
    }

    /// None unless the inbox is on this broker.
    #[must_use]
    pub fn count_inbox(&self, inbox: &InboxAddress) -> Option<QueueCounts> {
        let (messages, held, consumers) = self.subscriptions.inboxes.counts(inbox)?;
        Some(QueueCounts { messages, held, consumers })
    }

    /// False if a dead letter of the subscription is not stored after `wait`.
    pub fn await_dead_letters<'a>(
        &'a self,
        topic: &'a Topic,
        of: &'a Subscription,
        wait: Duration,
    ) -> BoxedCall<'a, bool> {
        crate::await_dead_letters(&self.core, topic, of, wait)
    }

    /// Sets whether a subscription is deleted when it has no consumers.
    ///
    /// # Errors
    /// SUBSCRIPTION_NOT_FOUND; an error of the metadata store.
    #[boxed]
    pub async fn set_temporary(
        &self,
        topic: &Topic,
        name: &SubscriptionName,
        is_temporary: bool,
    ) -> Result<(), Refusal> {
        let edit = move |found: &mut Subscription| {
            found.flags.is_temporary = is_temporary;
            Ok(())
        };
        self.edit_subscription(topic, name, &edit).await.map(drop)
    }
}
