//! Withdraws delayed messages.

use geminga_proto::{names::TopicName, v1::SendRequest};

use crate::{
    catalog::Topic,
    messages::{self, RecallHandle},
    session::{Call, Session},
};

impl Session {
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
