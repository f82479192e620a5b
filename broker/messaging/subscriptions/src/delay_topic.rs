//! The topic in which the messages of a delaying exchange wait.
//!
//! ```text
//! publish ─► the delay topic ─► due: expires for the subscription `due` ─► numbered like a dead letter ─► router ─► queues
//! ```
//! So a message is settled here only after its queues have it, and each stores it once, also after a crash (L1).
//!
//! A queue that is terminated, or refuses due messages for its rate or quota, gets a delay topic of its own, and from
//! then on all of them go through that. They cannot wait where they are while later ones pass, since they are settled in order.

use geminga_base::errors::Refusal;
use geminga_catalog::{
    NewSubscriptionOptions, NewTopic, Start, State, Subscription, SubscriptionFlags, Topic,
    half::DUE, with_defaults,
};
use geminga_core::{context::SharedContext, lifecycle};
use geminga_proto::{
    ids::TopicId,
    names::{SubscriptionName, TopicName, part},
    reason::Reason,
    v1::{ExpiredAction, Policies, QueueSettings, SubscriptionSettings, SubscriptionType},
};
use geminga_runtime::boxed;

use crate::{dead_letter_topic::without_inherited_limits, waiting::backlogs};

fn due() -> SubscriptionName {
    SubscriptionName::parse(DUE).expect("a name")
}

/// The subscription of a delay topic, if the cache shows this topic as one.
pub(crate) fn cached(shared: &SharedContext, topic: TopicId) -> Option<Subscription> {
    let found = shared.metadata_cache.subscription(topic, &due());
    found.filter(|found| found.state == State::Ready && found.is_of_delay_topic())
}

/// Creates the topic and its subscription, unless they exist.
///
/// # Errors
/// A limit of the namespace or the tenant; an error of the metadata store.
#[boxed]
pub(crate) async fn create(
    shared: &SharedContext,
    name: &TopicName,
    attributes: &[u8],
) -> Result<TopicId, Refusal> {
    // An inherited TTL or quota would remove messages that wait. A default retention would rise with a native client's use, and
    // a topic that keeps history is not deleted with its subscription.
    let keeps_nothing = Policies { retention_ms: Some(0), ..Policies::default() };
    let policies = Some(without_inherited_limits(keeps_nothing));
    let new = NewTopic { policies, trims_settled: true, is_of_queue: true, ..NewTopic::default() };
    let topic = match shared.catalog.find_topic(name).await?.filter(|found| !found.deleting) {
        Some(found) => found,
        None => lifecycle::create_topic(shared, name, new).await?,
    };
    let expired = ExpiredAction::DeadLetter.into();
    let options = NewSubscriptionOptions {
        any_settings: true,
        flags: SubscriptionFlags {
            owns_topic: true,
            routes_dead_letters: true,
            ..SubscriptionFlags::default()
        },
        queue: Some(QueueSettings { ttl_ms: Some(0), expired, ..QueueSettings::default() }),
        attributes: attributes.to_vec().into(),
        ..NewSubscriptionOptions::new(Start::Earliest, true)
    };
    let settings = with_defaults(&SubscriptionSettings {
        r#type: SubscriptionType::Shared.into(),
        ..SubscriptionSettings::default()
    });
    let created =
        lifecycle::create_subscription(shared, &topic, &due(), options, Some(&settings), &[])
            .await?;
    if created.attributes != attributes {
        return Err(Refusal::request(format!(
            "delayed messages need the topic {name}, which is in other use: delete that topic"
        )));
    }
    Ok(topic.id)
}

/// The name of a queue's delay topic. A successor of the queue gets another one.
pub(crate) fn name_for(shared: &SharedContext, queue: &TopicName) -> Option<TopicName> {
    let id = shared.metadata_cache.topic_named(queue)?.id.0;
    TopicName::parse(&format!("{}/{}~{id:016x}~due", queue.namespace(), part(queue.topic()))).ok()
}

/// The delay topic of a queue, if it has one. It gets one if it `has_refused` due messages. A new one is used only when the cache
/// shows it, so that later messages find it there.
///
/// # Errors
/// A failure that passes.
#[boxed]
pub(crate) async fn of_queue(
    shared: &SharedContext,
    queue: &TopicName,
    has_refused: bool,
) -> Result<Option<TopicName>, Refusal> {
    let Some(name) = name_for(shared, queue) else { return Ok(None) };
    let seen = || shared.metadata_cache.topic_named(&name);
    let is_ready = || seen().is_some_and(|found| cached(shared, found.id).is_some());
    if !seen().map_or(has_refused, |found| found.is_of_queue) {
        return Ok(None);
    }
    if !is_ready() {
        let attributes = [Subscription::DUE_MARK, queue.topic().as_bytes()].concat();
        match create(shared, &name, &attributes).await {
            Ok(_) if is_ready() => {}
            Ok(_) => return Err(Refusal::new(Reason::Busy, "the queue's delay topic is new")),
            Err(refusal) if refusal.is_transient() => return Err(refusal),
            Err(refusal) => {
                tracing::warn!(%queue, %refusal, "failed to create a queue's delay topic; later messages of the exchange wait for this queue");
                return Ok(None);
            }
        }
    }
    Ok(Some(name))
}

/// Whether the queue of this delay topic was deleted, and another one has its name.
pub(crate) fn has_other_queue(
    shared: &SharedContext,
    topic: &TopicName,
    queue: &TopicName,
) -> bool {
    // A cache that shows the delay topic shows no earlier queue than its own.
    shared.metadata_cache.topic_named(topic).is_some()
        && name_for(shared, queue).is_some_and(|name| name != *topic)
}

/// Deletes a delay topic if no message waits in it. The caller must know that no message that arrives later is confirmed.
///
/// # Errors
/// An error of the metadata store, or from loading the segment.
#[boxed]
pub(crate) async fn delete_if_empty(shared: &SharedContext, topic: &Topic) -> Result<(), Refusal> {
    let Some(found) = cached(shared, topic.id) else { return Ok(()) };
    if backlogs(shared, topic, found.id).await?.iter().any(|backlog| !backlog.is_empty()) {
        return Ok(());
    }
    lifecycle::delete_if_unchanged(shared, topic, &found).await
}
