//! In a namespace with a standby, a group's subscription is reserved as soon as a client that may consume names the topic, and at
//! the pairing for members that named it earlier. The standby then gets the subscription before any later message (SB4), and a forced
//! promotion gives it an offset (SB8).

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use geminga_core::{BoxedCall, Refusal, Session, State};
use geminga_groups::{ConsumerGroups, GroupStart};
use geminga_kafka_protocol::{Code, messages::OffsetFetchGroup};
use geminga_proto::{
    access::{Action, Scope},
    names::{NamespaceName, SubscriptionName, TopicName},
};

use super::{Coordinated, names, offsets::settings, stored, table::Key};
use crate::{
    AT_ONCE, Kafka,
    client::{Client, full_name},
    failure::Failure,
    in_turns,
};

/// The pause between two checks of a group's topics, so that their cost does not grow with the number of members.
const CHECK_EVERY_MS: u64 = 1_000;
/// The pause between the attempts that a group's heartbeats make.
const AGAIN_AFTER_MS: u64 = 10_000;

type Reservations = BTreeSet<(TopicName, SubscriptionName)>;

impl Kafka {
    /// Reserves the subscriptions of all stored members in these namespaces. A group of any namespace may read their topics.
    pub fn reserve_for_stored_groups<'a>(
        self: Arc<Self>,
        session: &'a Session,
        namespaces: &'a [NamespaceName],
    ) -> BoxedCall<'a, ()> {
        Box::pin(async move {
            let groups = &self.services.groups;
            let is_missing = move |(topic, name): &(TopicName, SubscriptionName)| {
                namespaces.contains(topic.namespace())
                    && groups.ready_subscription(topic, name).is_none()
            };
            let mut after = None;
            loop {
                let page = groups.state_store().list(after, AT_ONCE).await?;
                let mut reads = Vec::new();
                for (key, _) in &page.keys {
                    reads.push(of_stored_members(&self, key));
                }
                let mut missing = Reservations::new();
                for wanted in in_turns(reads).await {
                    missing.append(&mut wanted?);
                }
                missing.retain(is_missing);
                reserve(groups, session, &missing).await?;
                after = page.next;
                if after.is_none() {
                    return Ok(());
                }
            }
        })
    }
}

/// Runs before an OffsetFetch is answered or relayed. A monitor that lists the groups may name every topic for each of them, which
/// would use up the limit of subscriptions. So such a connection reserves only what the group's members read.
pub(super) async fn reserve_named(
    client: &Client,
    name: &SubscriptionName,
    asked: &OffsetFetchGroup,
) -> Result<(), Refusal> {
    if client.session.is_relayed() {
        return Ok(());
    }
    let mut missing = missing(client, name, asked.topics.iter().flatten().map(|one| &one.name));
    if !missing.is_empty() && client.lists_groups.load(Ordering::Relaxed) {
        let key = (client.namespace.clone(), asked.group_id.clone());
        let read = Box::pin(of_stored_members(&client.kafka, &key));
        let of_members = client.session.in_lookup_turn(read).await?;
        missing.retain(|one| of_members.contains(one));
    }
    reserve(&client.kafka.services.groups, &client.session, &missing).await
}

impl Coordinated<'_> {
    /// The pairing misses members that were not stored then. Their heartbeat does not wait for this.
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
        let missing = missing(self.client, &self.subscription, groups.topics(&self.key).iter());
        if missing.is_empty() {
            return;
        }
        groups.look(&self.key, |entry| entry.reserve_at_ms = now_ms + AGAIN_AFTER_MS);
        let session = self.client.session.clone();
        let service = Arc::clone(&self.client.kafka.services.groups);
        core.spawn_stream("kafka reservation", async move {
            if let Err(refusal) = Box::pin(reserve(&service, &session, &missing)).await {
                tracing::warn!(%refusal, "failed to reserve a Kafka group's subscription for the standby; will retry");
            }
        });
    }
}

async fn of_stored_members(kafka: &Kafka, key: &Key) -> Result<Reservations, Refusal> {
    let Ok(name) = names::subscription_of(&key.1) else { return Ok(Reservations::new()) };
    let reservation = |topic: &String| Some((full_name(&key.0, topic).ok()?, name.clone()));
    Ok(stored::topics(kafka, key).await?.iter().filter_map(reservation).collect())
}

/// The subscriptions that topics with a standby lack, as last seen, if a commit of the client could create them.
fn missing<'a>(
    client: &Client,
    name: &SubscriptionName,
    topics: impl Iterator<Item = &'a String>,
) -> Reservations {
    let (core, session) = (&client.kafka.core, &client.session);
    let lacks_it = |topic: &TopicName| {
        let scope = || Scope::Subscription(topic.clone(), name.clone());
        core.has_standby(topic.namespace())
            && client.kafka.services.groups.ready_subscription(topic, name).is_none()
            && session.may(Action::Consume, &scope())
            && session.may(Action::Subscribe, &scope())
            && session.may_use_group(Action::Consume, &client.namespace, name)
    };
    let topics = topics.filter_map(|topic| client.name_of(topic).ok()).filter(lacks_it);
    topics.map(|topic| (topic, name.clone())).collect()
}

async fn reserve(
    groups: &ConsumerGroups,
    session: &Session,
    missing: &Reservations,
) -> Result<(), Refusal> {
    let mut calls = Vec::new();
    for (topic, name) in missing {
        calls.push(async move {
            let Err(refusal) = Box::pin(reserve_one(groups, session, topic, name)).await else {
                return Ok(());
            };
            match Failure::from(refusal.clone()).code {
                Code::UNKNOWN_TOPIC_OR_PARTITION => Ok(()),
                // At the limit of subscriptions the group cannot commit either, so it has no commit to lose.
                Code::POLICY_VIOLATION => Ok(()),
                _ => {
                    let message = format!(
                        "cannot reserve subscription {name} of {topic} for a Kafka group: {}",
                        refusal.message
                    );
                    Err(Refusal { message, ..refusal })
                }
            }
        });
    }
    in_turns(calls).await.into_iter().collect()
}

async fn reserve_one(
    groups: &ConsumerGroups,
    session: &Session,
    topic: &TopicName,
    name: &SubscriptionName,
) -> Result<(), Refusal> {
    let topic = session.stored_topic(topic).await?;
    let found = session.stored_subscription(&topic, name).await?;
    if found.is_none_or(|found| found.state != State::Ready) {
        groups
            .create_group_subscription(
                session,
                &topic,
                name,
                GroupStart::Reserved,
                Some(&settings()),
                false,
            )
            .await?;
    }
    Ok(())
}
