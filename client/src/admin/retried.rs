//! The calls that are retried until the client's open timeout.

use std::time::Duration;

use geminga_proto::{
    admin::v1::{Subscription, Topic},
    names::{NamespaceName, SubscriptionName, TopicName},
    reason::Retry,
};
use tokio::time::{Instant, sleep};

use super::Admin;
use crate::error::Error;

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// # Errors
/// The server refuses the call for good, or no attempt that begins within the client's open timeout succeeds.
impl Admin {
    /// All topics of a namespace. Unlike [`Self::topics`], it retries until the open timeout.
    pub async fn list_topics(&self, namespace: &NamespaceName) -> Result<Vec<Topic>, Error> {
        self.retried(|| self.topics(namespace)).await
    }

    /// One topic, with the state of its segments. Unlike [`Self::topic`], it retries until the open timeout.
    pub async fn describe_topic(&self, name: &TopicName) -> Result<Topic, Error> {
        self.retried(|| self.topic(name)).await
    }

    /// All subscriptions of a topic. Unlike [`Self::subscriptions`], it retries until the open timeout.
    pub async fn list_subscriptions(&self, topic: &TopicName) -> Result<Vec<Subscription>, Error> {
        self.retried(|| self.subscriptions(topic)).await
    }

    /// One subscription, with its cursors. Unlike [`Self::subscription`], it retries until the open timeout.
    pub async fn describe_subscription(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
    ) -> Result<Subscription, Error> {
        self.retried(|| self.subscription(topic, name)).await
    }

    pub(super) async fn retried<T, F>(&self, call: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let deadline = Instant::now() + self.timeout;
        loop {
            match call().await {
                Err(error) if error.retry() != Retry::Never && Instant::now() < deadline => {}
                answer => return answer,
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
