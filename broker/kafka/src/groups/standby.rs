//! In a namespace with a standby, a group has its subscription before a consumer learns that it has no offset. The standby then gets
//! the subscription before any later message (SB4), and a forced promotion gives it an offset (SB8).

use std::collections::BTreeSet;

use geminga_core::State;
use geminga_kafka_protocol::{Code, messages::OffsetFetchGroup};
use geminga_proto::{
    access::{Action, Scope},
    names::TopicName,
};

use super::{Coordinated, names};
use crate::{client::Client, failure::Failure, in_turns};

/// The named topics that have a standby and lack the group's subscription, as last seen, if a commit of the client could create it.
pub(super) fn unsubscribed(client: &Client, asked: &OffsetFetchGroup) -> BTreeSet<TopicName> {
    let kafka = &client.kafka;
    let Ok(name) = names::subscription_of(&asked.group_id) else { return BTreeSet::new() };
    let lacks_it = |topic: &TopicName| {
        let scope = || Scope::Subscription(topic.clone(), name.clone());
        (kafka.has_standby)(topic.namespace())
            && kafka.core.ready_subscription(topic, &name).is_none()
            && client.session.may(Action::Consume, &scope())
            && client.session.may(Action::Subscribe, &scope())
    };
    let topics = asked.topics.iter().flatten().filter_map(|one| client.name_of(&one.name).ok());
    topics.filter(lacks_it).collect()
}

impl Coordinated<'_> {
    /// Creates the subscriptions that consumers need. A lag exporter may name every topic, so only those count that members read,
    /// unless the request is for stable offsets.
    pub(super) async fn subscribe(
        &self,
        mut topics: BTreeSet<TopicName>,
        is_stable: bool,
    ) -> Result<(), Failure> {
        if !is_stable {
            let read = self.client.kafka.groups.topics(&self.key);
            let read = read.iter().filter_map(|topic| self.client.name_of(topic).ok());
            topics = read.filter(|topic| topics.contains(topic)).collect();
        }
        let mut calls = Vec::new();
        for topic in &topics {
            calls.push(async move { Box::pin(self.subscribe_to(topic)).await });
        }
        in_turns(calls).await.into_iter().try_for_each(|result| match result {
            Err(failure) if failure.code == Code::UNKNOWN_TOPIC_OR_PARTITION => Ok(()),
            // At the limit of subscriptions the group cannot commit either, so it has no commit to lose.
            Err(failure) if failure.code == Code::POLICY_VIOLATION => Ok(()),
            other => other,
        })
    }

    async fn subscribe_to(&self, name: &TopicName) -> Result<(), Failure> {
        let session = &self.client.session;
        let topic = session.stored_topic(name).await?;
        let found = session.stored_subscription(&topic, &self.subscription).await?;
        if found.is_none_or(|found| found.state != State::Ready) {
            self.subscription_of(&topic).await?;
        }
        Ok(())
    }
}
