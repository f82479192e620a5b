//! The lifecycle steps of topics and subscriptions that involve both the catalog and the segments' owners (C6).
//!
//! Each step is resumable: work that a crash interrupts is finished by the next call of the same kind, or by the next load of a
//! segment.

pub mod memory;
pub(crate) mod stalled;

use geminga_auth::AuthContext;
use geminga_base::{config::BrokerAuthMode, errors::Refusal};
use geminga_catalog::{
    LeftoverTopic, NewSubscriptionOptions, NewTopic, PolicyLimit, State, Subscription, Topic,
    queue_settings, totals,
};
use geminga_connections::{limits::ResourcePool, listener::Connection};
use geminga_proto::{
    Feature,
    access::{Action, Scope},
    admin::v1::{CreateTopicRequest, UpdateTopicRequest},
    internal::v1::segment_request::{Delete, EnsureCursor, RemoveCursor, SettingsChanged},
    names::{NamespaceName, SubscriptionName, TopicName},
    reason::Reason,
    storage::v1::kafka_topic::KeyPlacement,
    v1::{Partitioner, PublishRequest, QueueSettings, SubscriptionSettings, SubscriptionType},
};
use geminga_runtime::boxed;
use tokio::sync::OwnedMutexGuard;

use crate::{context::SharedContext, relay};

/// Attempts to make a subscription ready; each failure means that the layout or the key changed meanwhile.
const TRIES_MAX: u32 = 16;

/// Creates a topic if its namespace is below the topic limit.
///
/// # Errors
/// INVALID_NAME for the name of a partition of a topic with Pulsar's partitioner; TOO_MANY_TOPICS; TENANT_LIMIT; as [`create_topic_unlimited`].
#[boxed]
pub async fn create_topic(
    context: &SharedContext,
    name: &TopicName,
    new: NewTopic,
) -> Result<Topic, Refusal> {
    if context.catalog.find_topic(name).await?.is_none() {
        if let Some((of, segment)) = name.as_partition()
            && let Some(found) = context.catalog.find_topic(&of).await?
            && found.partitioner == Partitioner::Pulsar
            && !found.deleting
            && found.segment(segment).is_ok()
        {
            let message = format!(
                "for Pulsar clients {name} means partition {segment} of {of}: choose a name with another ending"
            );
            return Err(Refusal::new(Reason::InvalidName, message));
        }
        check_segments(context, new.segments)?;
        check_topic_limit(context, name.namespace()).await?;
        let growth = TopicGrowth::To(new.segments.max(1));
        return within_total(context, name, growth, create_topic_unlimited(context, name, new))
            .await;
    }
    create_topic_unlimited(context, name, new).await
}

/// A change of a topic's number of segments.
#[derive(Clone, Copy, Debug)]
pub enum TopicGrowth {
    To(u32),
    ByOne,
}

impl TopicGrowth {
    fn added_to(self, existing: u64) -> u64 {
        match self {
            Self::To(segments) => u64::from(segments).saturating_sub(existing),
            Self::ByOne => 1,
        }
    }
}

/// Runs a change that adds segments to a topic, if its tenant may have them. Exact, except for concurrent changes through
/// different brokers.
///
/// # Errors
/// TENANT_LIMIT; BUSY while the broker starts; that of `change`.
pub async fn within_total<T>(
    context: &SharedContext,
    name: &TopicName,
    growth: TopicGrowth,
    change: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    let _memory = memory::reserve_segments(context, name, growth).await?;
    let turn = admit_segments(context, name, growth).await?;
    let changed = change.await?;
    if turn.is_some() {
        // The next change counts in the cache.
        let scope = geminga_catalog::PolicyScope::Topic(name.clone());
        context.policies.catch_up(&context.catalog, &context.metadata_cache, &scope).await;
    }
    Ok(changed)
}

/// Returns the tenant's turn to add segments, if it has a limit.
#[boxed]
async fn admit_segments(
    context: &SharedContext,
    name: &TopicName,
    growth: TopicGrowth,
) -> Result<Option<OwnedMutexGuard<()>>, Refusal> {
    let set = context.policies.get(&context.catalog, Some(name.namespace())).await?;
    let Some(limit) = set.limit(totals::SEGMENTS) else { return Ok(None) };
    let (tenant, cache) = (name.namespace().tenant(), &context.metadata_cache);
    let turn = context.totals.growing(tenant).lock_owned().await;
    let used = cache.segments_of(tenant).unwrap_or(0);
    let existing = cache.topic_named(name).map_or(0, |topic| topic.segments.len() as u64);
    let added = growth.added_to(existing);
    if added > 0 && used + added > limit.most {
        let state = format!("tenant {tenant} has {used} segments, this would add {added}");
        return Err(totals::reached(limit, totals::SEGMENTS, &state, "delete unused topics"));
    }
    Ok(Some(turn))
}

/// Refuses partitions that would hide other topics from Pulsar clients.
fn check_partition_names(
    context: &SharedContext,
    name: &TopicName,
    partitions: u32,
) -> Result<(), Refusal> {
    let named = |partition: u32| TopicName::parse(&format!("{name}-partition-{partition}")).ok();
    let exists = |other: &TopicName| context.metadata_cache.topic_named(other).is_some();
    let Some(other) = (0..partitions.max(1)).filter_map(named).find(exists) else { return Ok(()) };
    let message = format!(
        "a partition of {name} would have the name of the topic {other}: choose another name or fewer partitions"
    );
    Err(Refusal::new(Reason::InvalidName, message))
}

/// Enforces the topic limit. Exact, except for concurrent creations.
async fn check_topic_limit(
    context: &SharedContext,
    namespace: &NamespaceName,
) -> Result<(), Refusal> {
    let set = context.catalog.configured_policies_in(namespace).await?;
    let Some(limit) = set.limit("topics_max") else { return Ok(()) };
    if context.metadata_cache.topics_in(namespace).is_some_and(|seen| far_below(seen, limit)) {
        return Ok(());
    }
    let topics = context.catalog.topic_count(namespace).await?;
    if topics as u64 >= limit.most {
        let message = format!("namespace {namespace} has {topics} topics");
        return Err(limit.reached(Reason::TooManyTopics, "topics_max", &message));
    }
    Ok(())
}

/// Whether the cached count, which may lag slightly, is safely below the limit. An exact count reads all keys.
fn far_below(seen: usize, limit: PolicyLimit) -> bool {
    (seen as u64).saturating_add((limit.most / 10).max(100)) < limit.most
}

/// Creates a topic; one whose deletion is half done is deleted first.
///
/// # Errors
/// INVALID_REQUEST for too many segments; INVALID_NAME if a Pulsar partition would have another topic's name; as [`Catalog::create_topic`].
#[boxed]
pub async fn create_topic_unlimited(
    context: &SharedContext,
    name: &TopicName,
    mut new: NewTopic,
) -> Result<Topic, Refusal> {
    if geminga_proto::inbox::InboxAddress::of(name).is_some() {
        let message = format!(
            "{name} is the address of an inbox, not a topic: send to it with Messages.Send, Publisher.Publish or REST"
        );
        return Err(Refusal::new(Reason::InvalidName, message));
    }
    check_segments(context, new.segments)?;
    if new.standby.is_some()
        && context.catalog.pairing(name.namespace()).await?.is_some_and(|it| it.has_peer())
    {
        return Err(Refusal::request(format!(
            "namespace {} is mirrored with another cluster, so it takes no copies from Kafka: use another namespace",
            name.namespace()
        )));
    }
    // A mirror does not look at the keys that it copies.
    if new.segments > 1
        && new.standby.is_none()
        && context.feature_level.get() >= Feature::KafkaApplications.level()
    {
        new.kafka.set_key_placement(KeyPlacement::Open);
    }
    new.kafka.strict_publish = context.feature_level.get() >= Feature::StrictPublish.level();
    new.kafka.exact_seeks = context.feature_level.get() >= Feature::PulsarSettings.level();
    if new.partitioner == Partitioner::Kafka {
        context.require(Feature::Kafka).await?;
    }
    if new.partitioner == Partitioner::Pulsar || new.trims_settled {
        context.require(Feature::Pulsar).await?;
    }
    if new.trims_settled && context.feature_level.get() >= Feature::RetentionRule.level() {
        new.default_retention_ms = Some(0);
    }
    if new.partitioner == Partitioner::Pulsar {
        check_partition_names(context, name, new.segments)?;
    }
    if let Some(topic) = context.catalog.find_topic(name).await?
        && topic.deleting
    {
        finish_delete(context, &topic).await?;
    }
    context.catalog.create_topic(name, new).await
}

/// Refuses more segments than a topic may have.
///
/// # Errors
/// INVALID_REQUEST.
pub fn check_segments(context: &SharedContext, segments: u32) -> Result<(), Refusal> {
    let segments_max = context.config.limits.segments_max;
    if segments > segments_max {
        let message = format!("segments is {segments}, at most {segments_max} are allowed");
        return Err(Refusal::request(message).with("segments_max", segments_max));
    }
    Ok(())
}

/// Raises the number of segments of a topic with a modulo partitioner. The first load of a new segment creates the cursors of the topic's subscriptions, at its
/// first message (C6).
///
/// # Errors
/// As [`Topic::grow`]; TOPIC_NOT_FOUND.
#[boxed]
pub async fn grow_topic(
    context: &SharedContext,
    topic: &Topic,
    segments: u32,
) -> Result<Topic, Refusal> {
    check_segments(context, segments)?;
    if topic.partitioner == Partitioner::Pulsar {
        check_partition_names(context, &topic.name, segments)?;
    }
    let now_ms = context.catalog.now_ms();
    let is_recorded = context.feature_level.get() >= Feature::KafkaApplications.level();
    let grow = |topic: &mut Topic| {
        let before = topic.segments.len() as u32;
        topic.grow(segments)?;
        if is_recorded && before < segments {
            let attributes = std::sync::Arc::make_mut(&mut topic.kafka);
            (attributes.segments_before, attributes.grown_at_ms) = (before, now_ms);
        }
        Ok(())
    };
    let change = Box::pin(context.catalog.change_topic(topic, grow));
    let grown = within_total(context, &topic.name, TopicGrowth::To(segments), change).await?;
    tracing::info!(topic = %grown.name, segments, epoch = grown.layout_epoch, "topic has the requested number of segments");
    Ok(grown)
}

pub fn switch_partitioner(topic: &mut Topic) {
    if topic.partitioner != Partitioner::Kafka {
        (topic.partitioner, topic.layout_epoch) = (Partitioner::Kafka, topic.layout_epoch + 1);
        topic.lay_out_equally(topic.segments.len() as u32);
        std::sync::Arc::make_mut(&mut topic.kafka).was_native = true;
    }
}

/// Switches a topic to Kafka's partitioner. Clients learn of it as a new layout. The topic keeps its native retention.
///
/// # Errors
/// INVALID_REQUEST during an upgrade; TOPIC_NOT_FOUND.
#[boxed]
pub async fn use_kafka_partitioner(
    context: &SharedContext,
    topic: &Topic,
) -> Result<Topic, Refusal> {
    if topic.partitioner == Partitioner::Pulsar {
        let message = "a topic with Pulsar's partitioner keeps it: create another topic";
        return Err(Refusal::request(message));
    }
    let message = "a topic cannot switch its partitioner until every node is upgraded";
    let level = Feature::KafkaApplications.level();
    context.feature_level.check(level, message, context.catalog.store()).await?;
    let switch = |topic: &mut Topic| {
        switch_partitioner(topic);
        // The caller says that every producer follows the partitioner from now on.
        if topic.kafka.key_placement() != KeyPlacement::Native {
            std::sync::Arc::make_mut(&mut topic.kafka).set_key_placement(KeyPlacement::Open);
        }
        Ok(())
    };
    let switched = context.catalog.change_topic(topic, switch).await?;
    tracing::info!(topic = %switched.name, epoch = switched.layout_epoch, "topic places keys by Kafka's partitioner");
    Ok(switched)
}

/// The topic; created with one segment if it is missing, the client asks for that, its namespace's policy allows it, and the caller may (S1).
///
/// # Errors
/// TOPIC_NOT_FOUND, NAMESPACE_NOT_FOUND, TENANT_NOT_FOUND; PERMISSION_DENIED; TOO_MANY_TOPICS.
#[boxed]
pub async fn topic_for(
    context: &SharedContext,
    connection: &Connection,
    name: &TopicName,
    creates: bool,
) -> Result<Topic, Refusal> {
    let turn = connection.tenant().take(ResourcePool::Lookups, 1).await;
    let creates = creates && !connection.pass().creates_no_topic;
    let refusal = match context.catalog.topic(name).await {
        Err(refusal) if creates && refusal.reason == Reason::TopicNotFound => refusal,
        done => return done,
    };
    let namespace = context.catalog.namespace(name.namespace()).await?;
    if !context.config.auto_create_topics || !namespace.auto_create_topics {
        return Err(refusal);
    }
    drop(turn);
    let _turn = connection.tenant().take(ResourcePool::Changes, 1).await;
    create_topic_as(context, connection.pass(), name, NewTopic::default()).await
}

/// Creates a topic on its first use, as if the caller had asked for that.
///
/// # Errors
/// PERMISSION_DENIED; as [`create_topic`].
#[boxed]
pub async fn create_topic_as(
    context: &SharedContext,
    pass: &AuthContext,
    name: &TopicName,
    new: NewTopic,
) -> Result<Topic, Refusal> {
    let request = CreateTopicRequest {
        name: name.to_string(),
        segments: new.segments,
        partitioner: new.partitioner.into(),
    };
    context.authorizer.check(pass, &request).map_err(|denied| Refusal {
        message: format!("topic {name} does not exist, and {}", denied.message),
        ..denied
    })?;
    tracing::info!(topic = %name, "topic created on first use");
    context.authorizer.change(pass, &request).ended(create_topic(context, name, new).await).await
}

/// Deletes a topic with all its data. Its streams end with TOPIC_NOT_FOUND.
///
/// # Errors
/// TOPIC_NOT_FOUND; any error that interrupted the deletion, in which case the call must be repeated.
#[boxed]
pub async fn delete_topic(context: &SharedContext, name: &TopicName) -> Result<(), Refusal> {
    let topic = match context.catalog.find_topic(name).await? {
        Some(topic) => topic,
        None => context.catalog.topic(name).await?, // gives the right refusal
    };
    context.catalog.mark_topic_deleting(&topic).await?;
    finish_delete(context, &topic).await
}

/// Deletes the segments and the keys of a topic that is marked as being deleted.
///
/// # Errors
/// Any error that interrupted the deletion, in which case the call must be repeated.
#[boxed]
pub async fn finish_delete(context: &SharedContext, topic: &Topic) -> Result<(), Refusal> {
    // Its hidden topics go first, because only the topic leads to them (HM1).
    for log in context.catalog.hidden_logs(topic.id).await? {
        context.catalog.mark_topic_deleting(&log).await?;
        remove(context, &log).await?;
    }
    remove(context, topic).await
}

/// As [`finish_delete`], without its hidden topics.
#[boxed]
pub async fn remove(context: &SharedContext, topic: &Topic) -> Result<(), Refusal> {
    relay::ask_each(context, topic, Delete { name: topic.name.to_string() }).await?;
    context.catalog.remove_topic(topic).await
}

/// Creates a subscription: its key as Creating, a cursor on every segment, then Ready (C6). Without settings, an existing
/// subscription is accepted whatever its settings. With settings, a reserved one becomes an ordinary one.
///
/// # Errors
/// ALREADY_EXISTS, TOPIC_NOT_FOUND, TOO_MANY_SUBSCRIPTIONS, TENANT_LIMIT; an error from loading a segment.
pub async fn create_subscription(
    context: &SharedContext,
    topic: &Topic,
    name: &SubscriptionName,
    beginning: NewSubscriptionOptions,
    settings: Option<&SubscriptionSettings>,
    letters_by: &[String],
) -> Result<Subscription, Refusal> {
    let ends_reservation =
        settings.is_some() && !beginning.attributes.starts_with(Subscription::RESERVED_MARK);
    for round in 0..TRIES_MAX {
        let begun =
            begin_subscription(context, topic, name, beginning.clone(), settings, letters_by)
                .await?;
        let ready = if begun.state == State::Ready {
            Some(begun)
        } else if round == 0 && !topic.deleting {
            // The next round may have to give a placeholder its settings.
            make_ready(context, topic, &begun).await?.filter(|made| !made.flags.is_placeholder)
        } else {
            finish_subscription(context, topic, &begun).await?;
            None
        };
        match ready {
            Some(ready) if ends_reservation && ready.is_reserved() => {
                return end_reservation(context, topic, name).await;
            }
            Some(ready) => return Ok(ready),
            // Read the current state again.
            None => {}
        }
    }
    Err(Refusal::new(
        Reason::MetadataUnavailable,
        "too many concurrent changes to the subscription; try again",
    ))
}

#[boxed]
async fn end_reservation(
    context: &SharedContext,
    topic: &Topic,
    name: &SubscriptionName,
) -> Result<Subscription, Refusal> {
    let edit = |found: &mut Subscription| {
        if found.is_reserved() {
            found.attributes.clear();
        }
        Ok(())
    };
    update_subscription(context, topic, name, edit).await
}

/// The first step of [`create_subscription`]: returns the subscription as Creating, or an existing one.
///
/// # Errors
/// As [`create_subscription`].
#[boxed]
pub async fn begin_subscription(
    context: &SharedContext,
    topic: &Topic,
    name: &SubscriptionName,
    beginning: NewSubscriptionOptions,
    settings: Option<&SubscriptionSettings>,
    letters_by: &[String],
) -> Result<Subscription, Refusal> {
    let catalog = &context.catalog;
    let _memory = match catalog.find_subscription(topic.id, name).await? {
        None => {
            check_subscription_limit(context, topic).await?;
            memory::reserve_subscription(context, topic, &beginning).await?
        }
        Some(found) if found.state == State::Deleting => {
            remove_cursors(context, topic, &found).await?;
            catalog.remove_subscription(&found).await?;
            None
        }
        Some(_) => None,
    };
    catalog.begin_subscription(topic, name, beginning, settings, letters_by).await
}

/// The second step: the missing cursors, then Ready. It stays as it is if it or the topic's layout has changed meanwhile.
///
/// # Errors
/// As [`create_subscription`].
#[boxed]
pub async fn finish_subscription(
    context: &SharedContext,
    topic: &Topic,
    subscription: &Subscription,
) -> Result<(), Refusal> {
    let catalog = &context.catalog;
    let Some(topic) = catalog.topic_by_id(topic.id).await?.filter(|topic| !topic.deleting) else {
        let message = format!("topic {} was deleted", topic.name);
        return Err(Refusal::new(Reason::TopicNotFound, message));
    };
    make_ready(context, &topic, subscription).await.map(drop)
}

/// None if the subscription or the topic has changed since it was read.
#[boxed]
async fn make_ready(
    context: &SharedContext,
    topic: &Topic,
    subscription: &Subscription,
) -> Result<Option<Subscription>, Refusal> {
    if !make_cursors(context, topic, subscription).await.map_err(goes_on)? {
        return Ok(None);
    }
    context.catalog.subscription_ready(topic, subscription).await
}

/// Checks the filter, priorities, expiry and length limits for a subscription of this type.
///
/// # Errors
/// INVALID_FILTER; INVALID_REQUEST, also during an upgrade.
#[boxed]
pub async fn check_queue(
    context: &SharedContext,
    queue: Option<&QueueSettings>,
    kind: SubscriptionType,
) -> Result<(), Refusal> {
    let Some(queue) = queue.filter(|queue| **queue != QueueSettings::default()) else {
        return Ok(());
    };
    queue_settings::check(queue, kind)?;
    context.require(Feature::Queues).await?;
    context.require_filter(queue_settings::parse_filter(&queue.filter)?.as_ref()).await
}

/// Checks that a caller may set a length limit that refuses messages. It stops the producers of the whole topic, so it needs the
/// permission to configure that (S1). The subscription's current limit may stay.
///
/// # Errors
/// PERMISSION_DENIED.
#[boxed]
pub async fn check_refusing_limit(
    context: &SharedContext,
    pass: &AuthContext,
    topic: &Topic,
    name: &SubscriptionName,
    queue: Option<&QueueSettings>,
) -> Result<(), Refusal> {
    let limit_of = |queue: &QueueSettings| queue_settings::refusing_limit(name, queue);
    let Some(asked) = queue.and_then(limit_of) else { return Ok(()) };
    let stored = context.catalog.subscription_of(topic.id, name).await?;
    if stored.and_then(|stored| limit_of(&stored.queue)) == Some(asked) {
        return Ok(());
    }
    let request = UpdateTopicRequest { name: topic.name.to_string(), ..Default::default() };
    context.authorizer.check(pass, &request)
}

/// Checks that a caller may use this topic for a subscription's dead letters. The broker publishes there on the caller's behalf,
/// and creates a missing topic, so the caller needs both permissions (S1). The subscription's current dead-letter topic may stay.
/// Returns the identity under which dead letters are copied.
///
/// # Errors
/// PERMISSION_DENIED.
#[boxed]
pub async fn check_dead_letter_topic(
    context: &SharedContext,
    pass: &AuthContext,
    topic: &Topic,
    name: &SubscriptionName,
    settings: &SubscriptionSettings,
) -> Result<Vec<String>, Refusal> {
    let named = |settings: &SubscriptionSettings| {
        settings.retry.as_ref().map(|retry| retry.dead_letter_topic.clone()).unwrap_or_default()
    };
    let to = named(settings);
    if to.is_empty() {
        return Ok(Vec::new());
    }
    let (target, caller) = (TopicName::parse(&to)?, &pass.caller);
    let stands = context.catalog.subscription_of(topic.id, name).await?;
    if let Some(stands) = stands.filter(|stands| named(&stands.settings) == to) {
        if context.authorizer.decide(caller, Action::Publish, &Scope::Topic(target)).is_err() {
            return Ok(stands.letters_by);
        }
    } else {
        context
            .authorizer
            .check(pass, &PublishRequest { topic: to.clone(), ..PublishRequest::default() })?;
        if context.catalog.topic(&target).await.is_err() {
            context
                .authorizer
                .check(pass, &CreateTopicRequest { name: to, ..Default::default() })?;
        }
    }
    Ok(letters_by(context, pass))
}

/// The identity under which the dead letters that this caller configures are copied.
pub fn letters_by(context: &SharedContext, pass: &AuthContext) -> Vec<String> {
    let caller = &pass.caller;
    let is_nameless =
        caller.principal.is_anonymous() && context.authorizer.mode() != BrokerAuthMode::On;
    if is_nameless { Vec::new() } else { context.authorizer.names_of(caller) }
}

/// Enforces the subscription limit. Exact, except for concurrent creations.
async fn check_subscription_limit(context: &SharedContext, topic: &Topic) -> Result<(), Refusal> {
    let set = context.catalog.configured_policies(topic).await?;
    let limit = set.limit("subscriptions_max");
    let limit = limit.unwrap_or(PolicyLimit::of_server(context.config.limits.subscriptions_max));
    if context.metadata_cache.subscriptions_of(topic.id).is_some_and(|seen| far_below(seen, limit))
    {
        return Ok(());
    }
    let there = context.catalog.subscription_count(topic.id).await?;
    if there as u64 >= limit.most {
        let message = format!("topic {} has {there} subscriptions", topic.name);
        return Err(limit.reached(Reason::TooManySubscriptions, "subscriptions_max", &message));
    }
    Ok(())
}

/// Asks the owner of each covered segment for the cursor. False: the subscription was deleted meanwhile.
async fn make_cursors(
    context: &SharedContext,
    topic: &Topic,
    subscription: &Subscription,
) -> Result<bool, Refusal> {
    let ids = subscription.segments(topic);
    let (name, subscription) = (subscription.name.to_string(), subscription.id.0);
    let call = EnsureCursor { name, subscription };
    Ok(relay::ask_segments(context, ids, call).await?.iter().all(|reply| reply.exists))
}

/// Changes a subscription's settings. Running dispatchers get them from the metadata cache; reachable owners also read them at
/// once, so that they are in effect when this returns.
///
/// # Errors
/// SUBSCRIPTION_NOT_FOUND; INVALID_REQUEST for another type, or for settings that remove a Kafka group's messages; an error of `edit`.
pub async fn update_subscription(
    context: &SharedContext,
    topic: &Topic,
    name: &SubscriptionName,
    edit: impl Fn(&mut Subscription) -> Result<(), Refusal>,
) -> Result<Subscription, Refusal> {
    let keeps_type = move |subscription: &mut Subscription| {
        let kind = subscription.settings.r#type;
        edit(subscription)?;
        if subscription.settings.r#type != kind {
            let message = "the subscription has another type: change it with `geminga sub update --type`, or use another name";
            return Err(Refusal::request(message));
        }
        Ok(())
    };
    update_subscription_and_type(context, topic, name, keeps_type).await
}

/// As [`update_subscription`], but `edit` may change the type. That ends the streams of any consumers, which then open them again.
///
/// # Errors
/// As [`update_subscription`].
pub async fn update_subscription_and_type(
    context: &SharedContext,
    topic: &Topic,
    name: &SubscriptionName,
    edit: impl Fn(&mut Subscription) -> Result<(), Refusal>,
) -> Result<Subscription, Refusal> {
    let checked = move |subscription: &mut Subscription| {
        subscription.check_released(topic.standby.is_some())?;
        edit(subscription)?;
        if subscription.removes_messages() && subscription.has_external_offsets() {
            let message = format!(
                "subscription {} holds the offsets of a Kafka group, whose members would ignore a filter, a TTL or a limit that drops messages: use another subscription",
                subscription.name
            );
            return Err(Refusal::request(message));
        }
        Ok(())
    };
    let updated = context.catalog.update_subscription(topic, name, checked).await?;
    for id in topic.segment_ids() {
        let (subscription, settings) = (updated.id.0, Some(updated.settings.clone()));
        let call = SettingsChanged { subscription, settings, revision: 0 };
        let _not_served_now = relay::ask_if_claimed(context, id, call).await;
    }
    Ok(updated)
}

/// Deletes a subscription: Deleting, its cursors, then the key. Its consumers' streams end. A topic that it owns goes with it.
///
/// # Errors
/// SUBSCRIPTION_NOT_FOUND; an error from loading a segment, in which case the call must be repeated.
#[boxed]
pub async fn delete_subscription(
    context: &SharedContext,
    topic: &Topic,
    name: &SubscriptionName,
) -> Result<(), Refusal> {
    let Some(marked) = context.catalog.mark_subscription_deleting(topic.id, name).await? else {
        return context.catalog.subscription(topic, name).await.map(drop); // gives the right refusal
    };
    finish_delete_subscription(context, topic, &marked).await
}

/// Removes a subscription that is marked as being deleted.
///
/// # Errors
/// An error of the metadata store, or from loading a segment.
#[boxed]
pub async fn finish_delete_subscription(
    context: &SharedContext,
    topic: &Topic,
    marked: &Subscription,
) -> Result<(), Refusal> {
    if marked.flags.owns_topic
        && context.catalog.mark_leftover_deleting(&LeftoverTopic::Of(marked)).await?
    {
        tracing::info!(topic = %topic.name, subscription = %marked.name, "deleting a queue's topic with its subscription");
        return finish_delete(context, topic).await;
    }
    remove_cursors(context, topic, marked).await.map_err(goes_on)?;
    context.catalog.remove_subscription(marked).await
}

/// As [`delete_subscription`], unless the subscription has changed since it was read. It never deletes a successor of the same name.
///
/// # Errors
/// An error of the metadata store, or from loading a segment.
#[boxed]
pub async fn delete_if_unchanged(
    context: &SharedContext,
    topic: &Topic,
    found: &Subscription,
) -> Result<(), Refusal> {
    context.catalog.mark_deleting_if_unchanged(found).await?;
    finish_if_marked(context, topic, found).await
}

/// Removes the subscription if it is marked as being deleted by now.
///
/// # Errors
/// As [`delete_if_unchanged`].
#[boxed]
pub async fn finish_if_marked(
    context: &SharedContext,
    topic: &Topic,
    found: &Subscription,
) -> Result<(), Refusal> {
    let now = context.catalog.find_subscription(topic.id, &found.name).await?;
    let marked = now.filter(|now| (now.id, now.state) == (found.id, State::Deleting));
    let Some(marked) = marked else { return Ok(()) };
    finish_delete_subscription(context, topic, &marked).await
}

/// Adds to a refusal that the server will finish the recorded change by itself (C6).
fn goes_on(mut refusal: Refusal) -> Refusal {
    refusal
        .message
        .push_str("; the change is recorded, and the server will finish it once this is resolved");
    refusal
}

/// Asks each segment's owner to remove the cursor.
async fn remove_cursors(
    context: &SharedContext,
    topic: &Topic,
    subscription: &Subscription,
) -> Result<(), Refusal> {
    let call = RemoveCursor { subscription: subscription.id.0 };
    relay::ask_each(context, topic, call).await.map(drop)
}
