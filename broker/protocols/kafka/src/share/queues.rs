//! The shared subscriptions of a share group. Kafka's tools change and delete only those that a share group created and no native
//! worker has used.

use geminga_core::{State, Subscription, Topic};
use geminga_groups::GroupStart;
use geminga_kafka_protocol::{
    Code,
    share::{Settings, Start},
};
use geminga_proto::{
    access::Action,
    v1::{RetryPolicy, SubscriptionSettings, SubscriptionType},
};

use super::Group;
use crate::{failure::Failure, groups};

pub(super) type Queue = (Topic, Subscription);

pub(super) fn is_shared(subscription: &Subscription) -> bool {
    subscription.settings.r#type() == SubscriptionType::Shared && subscription.state == State::Ready
}

/// Whether a share group created the subscription, and no native worker has used it.
pub(super) fn is_of_share_group(subscription: &Subscription) -> bool {
    is_shared(subscription) && subscription.is_of_share_group()
}

/// Refuses a change of a native queue. `command` is the one of `geminga sub` that makes the change.
pub(super) fn check_not_native(queue: &Queue, command: &str) -> Result<(), Failure> {
    let (topic, name) = (&queue.0.name, &queue.1.name);
    if is_of_share_group(&queue.1) {
        return Ok(());
    }
    let words = format!(
        "subscription {name} of {topic} belongs to native workers: use geminga sub {command}"
    );
    Err(Failure::new(Code::INVALID_REQUEST, words))
}

impl Group<'_> {
    /// The group's subscription of a topic, as last seen.
    pub(super) fn seen(&self, topic: &Topic) -> Option<Subscription> {
        self.client.session.cached_subscription(topic, &self.subscription).filter(is_shared)
    }

    /// The group's subscriptions in the client's namespace on which the client may do this action.
    pub(super) fn queues(&self, action: Action) -> Vec<Queue> {
        let all = self.client.topics().filter_map(|topic| Some((self.seen(&topic)?, topic)));
        all.filter(|(_, topic)| self.may(action, &topic.name))
            .map(|(subscription, topic)| (topic, subscription))
            .collect()
    }

    /// An id is either a consumer group or a share group.
    pub(super) fn check_no_consumer_group(&self) -> Result<(), Failure> {
        if groups::has_members(self.client, self.id()) {
            let words =
                format!("{:?} is a consumer group: give the share group another id", self.id());
            return Err(Failure::new(Code::GROUP_ID_NOT_FOUND, words));
        }
        Ok(())
    }

    /// The group's subscription of a topic. A missing one is created from the group's configuration.
    pub(super) async fn subscribe(&self, topic: &Topic) -> Result<Subscription, Failure> {
        if let Some(seen) = self.seen(topic) {
            return Ok(seen);
        }
        let (client, name) = (self.client, &self.subscription);
        self.check_upgraded().await?;
        let Settings { start, attempts_max, lease_ms, reads_uncommitted, .. } =
            self.settings().await?;
        let (start, _alone) = match start {
            Start::Latest => (GroupStart::Latest, None),
            Start::Earliest => (GroupStart::Earliest, None),
            Start::Ago(ms) => {
                let at = client.kafka.core.now_ms().saturating_sub(ms);
                let alone = client.kafka.share_groups.seeking.lock().await;
                (GroupStart::TimeMs(at), Some(alone))
            }
        };
        let found = client.session.stored_subscription(topic, name).await?;
        if found.as_ref().is_some_and(|found| found.settings.r#type() != SubscriptionType::Shared) {
            let words = format!(
                "subscription {name} of {} is not of the type shared: give the share group another id",
                topic.name
            );
            return Err(Failure::new(Code::GROUP_ID_NOT_FOUND, words));
        }
        let settings = SubscriptionSettings {
            r#type: SubscriptionType::Shared.into(),
            retry: Some(RetryPolicy { attempts_max, ..RetryPolicy::default() }),
            lease_ms: lease_ms.into(),
        };
        let settings = found.is_none().then_some(&settings);
        let groups = &client.kafka.services.groups;
        Ok(groups
            .create_group_subscription(
                &client.session,
                topic,
                name,
                start,
                settings,
                reads_uncommitted,
            )
            .await?)
    }
}
