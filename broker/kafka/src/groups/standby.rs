//! In a namespace with a standby, a group's subscription is reserved as soon as a client that may consume names the topic. The standby
//! then gets the subscription before any later message (SB4), and a forced promotion gives it an offset (SB8).

use std::{collections::BTreeSet, sync::atomic::Ordering};

use geminga_core::{GroupStart, State};
use geminga_kafka_protocol::{Code, messages::OffsetFetchGroup};
use geminga_proto::{
    access::{Action, Scope},
    names::{SubscriptionName, TopicName},
};

use super::{Coordinated, names, offsets::settings};
use crate::{client::Client, failure::Failure, in_turns};

/// The pause between two checks of a group's topics, so that their cost does not grow with the number of members.
const CHECK_EVERY_MS: u64 = 1_000;
/// The pause between the attempts that a group's heartbeats make.
const AGAIN_AFTER_MS: u64 = 10_000;

/// Runs before an OffsetFetch is answered or relayed. A monitor that lists the groups may name every topic for each of them, which
/// would use up the limit of subscriptions.
pub(super) async fn reserve_named(
    client: &Client,
    asked: &OffsetFetchGroup,
) -> Result<(), Failure> {
    if client.session.is_relayed() || client.lists_groups.load(Ordering::Relaxed) {
        return Ok(());
    }
    let Ok(name) = names::subscription_of(&asked.group_id) else { return Ok(()) };
    let topics = unsubscribed(client, &name, asked.topics.iter().flatten().map(|one| &one.name));
    reserve(client, &name, &topics).await
}

impl Coordinated<'_> {
    /// Members may have asked for their offsets before there was a standby. Their heartbeat does not wait for this.
    pub(super) fn reserve_for_members(&self) {
        let (core, groups) = (&self.client.kafka.core, &self.client.kafka.groups);
        let now_ms = groups.now_ms();
        let is_due = groups.look(&self.key, |entry| {
            let is_due = entry.reserve_at_ms <= now_ms;
            if is_due {
                entry.reserve_at_ms = now_ms + CHECK_EVERY_MS;
            }
            is_due
        });
        if is_due != Some(true) {
            return;
        }
        let topics = unsubscribed(self.client, &self.subscription, groups.topics(&self.key).iter());
        if topics.is_empty() {
            return;
        }
        groups.look(&self.key, |entry| entry.reserve_at_ms = now_ms + AGAIN_AFTER_MS);
        let (client, name) = (self.client.clone(), self.subscription.clone());
        core.spawn_stream("kafka reservation", async move {
            if let Err(failure) = Box::pin(reserve(&client, &name, &topics)).await {
                tracing::warn!(subscription = %name, error = %failure.message, "failed to reserve a Kafka group's subscription for the standby; will retry");
            }
        });
    }
}

/// The topics that have a standby and lack the subscription, as last seen, if a commit of the client could create it.
fn unsubscribed<'a>(
    client: &Client,
    name: &SubscriptionName,
    topics: impl Iterator<Item = &'a String>,
) -> BTreeSet<TopicName> {
    let (core, session) = (&client.kafka.core, &client.session);
    let lacks_it = |topic: &TopicName| {
        let scope = || Scope::Subscription(topic.clone(), name.clone());
        core.has_standby(topic.namespace())
            && core.ready_subscription(topic, name).is_none()
            && session.may(Action::Consume, &scope())
            && session.may(Action::Subscribe, &scope())
            && session.may_use_group(Action::Consume, &client.namespace, name)
    };
    topics.filter_map(|topic| client.name_of(topic).ok()).filter(lacks_it).collect()
}

async fn reserve(
    client: &Client,
    name: &SubscriptionName,
    topics: &BTreeSet<TopicName>,
) -> Result<(), Failure> {
    let mut calls = Vec::new();
    for topic in topics {
        calls.push(async move { Box::pin(reserve_on(client, name, topic)).await });
    }
    in_turns(calls).await.into_iter().try_for_each(|result| match result {
        Err(failure) if failure.code == Code::UNKNOWN_TOPIC_OR_PARTITION => Ok(()),
        // At the limit of subscriptions the group cannot commit either, so it has no commit to lose.
        Err(failure) if failure.code == Code::POLICY_VIOLATION => Ok(()),
        other => other,
    })
}

async fn reserve_on(
    client: &Client,
    name: &SubscriptionName,
    topic: &TopicName,
) -> Result<(), Failure> {
    let session = &client.session;
    let topic = session.stored_topic(topic).await?;
    let found = session.stored_subscription(&topic, name).await?;
    if found.is_none_or(|found| found.state != State::Ready) {
        session
            .create_group_subscription(&topic, name, GroupStart::Reserved, Some(&settings()))
            .await?;
    }
    Ok(())
}
