//! Operations for protocols whose clients make single calls, and bring their own filters.

use bytes::Bytes;
use geminga_proto::{
    admin::v1::LocateTopicRequest,
    names::{NamespaceName, SubscriptionName, TopicName},
    reason::Reason,
    v1::{ReceiveRequest, SendRequest, SubscriptionType},
};

use super::{Call, Session, topics::WithDetail};
use crate::{
    catalog::{Subscription, Topic, queue_settings::parse_filter},
    context::Slot,
    errors::Refusal,
    feature_level::Feature,
    lifecycle,
    messages::{self, RecallHandle},
};

/// Counts a stream that a protocol serves by itself against the limits on streams, until it is dropped.
#[derive(Debug)]
pub struct StreamPermit {
    _slot: Slot,
}

impl Session {
    /// Whether the metadata cache has another subscription of the topic, even one that the caller may not describe.
    #[must_use]
    pub fn has_other_subscriptions(&self, topic: &Topic, name: &SubscriptionName) -> bool {
        self.shared.metadata_cache.subscription_names(topic.id).iter().any(|other| other != name)
    }

    /// A cached key-shared subscription of this name in the namespace, even one that the caller may not describe. It scans all
    /// subscriptions.
    #[must_use]
    pub fn key_shared_in(
        &self,
        namespace: &NamespaceName,
        name: &SubscriptionName,
    ) -> Option<(TopicName, Subscription)> {
        let cache = &self.shared.metadata_cache;
        cache.topics_with(namespace, name).into_iter().find_map(|topic| {
            let found = cache.subscription(topic.id, name)?;
            (found.settings.r#type() == SubscriptionType::KeyShared)
                .then(|| (topic.name.clone(), found))
        })
    }

    /// Takes a slot of the connection, the tenant and the broker.
    ///
    /// # Errors
    /// TOO_MANY_STREAMS.
    pub fn hold_stream(&self) -> Result<StreamPermit, Refusal> {
        let slot = self.counted(self.shared.stream_slot(&self.connection.for_request()))?;
        Ok(StreamPermit { _slot: slot })
    }

    /// A topic, from the metadata cache if it is there. A missing one is created, as by a first publish.
    pub fn topic_on_first_use(&self, name: &TopicName) -> Call<'_, Topic> {
        let (request, name) = (LocateTopicRequest { name: name.to_string() }, name.clone());
        self.call_with(request, move |shared, connection, _| async move {
            match shared.metadata_cache.topic_named(&name) {
                Some(cached) => Ok(cached),
                None => lifecycle::topic_for(&shared, &connection, &name, true).await,
            }
        })
    }

    /// Replaces a subscription's filter and attributes. The caller must be allowed to consume it, and so could settle any message anyway.
    /// Fails with BUSY if the subscription has changed since it was `seen`.
    pub fn set_filter(
        &self,
        (topic, seen): (&Topic, &Subscription),
        filter: String,
        attributes: Bytes,
    ) -> Call<'_, ()> {
        let (topic, name, revision) = (topic.clone(), seen.name.clone(), seen.revision);
        let consume = ReceiveRequest {
            topic: topic.name.to_string(),
            subscription: name.to_string(),
            ..ReceiveRequest::default()
        };
        self.call(WithDetail(consume, filter), move |shared, WithDetail(_, filter)| async move {
            parse_filter(&filter)?;
            shared.require(Feature::Queues).await?;
            let edit = move |found: &mut Subscription| {
                if found.revision != revision {
                    return Err(Refusal::new(Reason::Busy, "the subscription has just changed"));
                }
                found.queue.filter.clone_from(&filter);
                found.attributes.clone_from(&attributes);
                Ok(())
            };
            lifecycle::update_subscription(&shared, &topic, &name, edit).await?;
            let key = (topic.id, name);
            let is_cached = || shared.metadata_cache.subscription_revision(&key) > Some(revision);
            self.until_subscriptions(is_cached).await;
            Ok(())
        })
    }

    /// The text for [`Self::recall`], for a message that the caller has just stored.
    #[must_use]
    pub fn sign_recall(&self, topic: &Topic, handle: &RecallHandle) -> String {
        handle.sign(&self.shared, topic)
    }

    /// Withdraws a delayed message from the topic's present and future shared and key-shared subscriptions, and returns its handle's
    /// label. The caller must be allowed to publish to the topic.
    pub fn recall(&self, topic: &TopicName, handle: String) -> Call<'_, String> {
        let request = SendRequest { topic: topic.to_string(), ..SendRequest::default() };
        let name = topic.clone();
        self.call(request, move |shared, _| async move {
            let topic = shared.catalog.topic(&name).await?;
            messages::recall(&shared, &topic, &handle).await
        })
    }
}
