//! A segment as a group uses it whose members pull by offset, through any broker. The group's position is the cursor of a shared
//! subscription, so it never expires, and workers can take it over. Messages for a later attempt wait in the group's *retry topic*.

use std::{sync::Arc, time::Duration};

use geminga_base::errors::Refusal;
use geminga_catalog::{
    NewSubscriptionOptions, NewTopic, Start, State, Subscription, Topic, with_defaults,
};
use geminga_connections::listener::ActivityName;
use geminga_core::{
    CACHE_TIMEOUT, RouteToOwner, Session, context::SharedContext, lifecycle, relay, relay::ends,
};
use geminga_messages::OutgoingMessage;
use geminga_ownership::dispatchers::deleted;
use geminga_proto::{
    Feature,
    access::{Action, Scope},
    ids::SegmentId,
    internal::v1::{
        LogRead,
        segment_request::{
            CommitOffset, CountLetter, DescribeCursor, ReadLog, ReadProducers, SkipOffsets,
            StoreReplayed,
        },
    },
    names::{NamespaceName, SubscriptionName, TopicName},
    outputs,
    reason::Reason,
    storage::v1::Commit,
    v1::{
        Batch, OffsetRange, Policies, PullRequest, ReadFrom, Record, SubscriptionSettings,
        SubscriptionType, read_from::From as Place,
    },
};
use geminga_runtime::boxed;
use geminga_subscriptions::{AnswerMemory, AnswerWithMemory, store_dead_letters};
use tokio::time::{sleep, timeout};

use super::{SegmentCursorRef, offset_in, read_call};
use crate::ConsumerGroups;

const NEEDS_UPGRADE: &str = "groups cannot pull by offset until every node is upgraded";
const RETRY_ENDING: &str = "~retry";
/// The pause of a wait at a segment that is moving.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// The reason for a read, which decides what it does with the messages that the group has settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupReadPurpose {
    /// A member that never goes back gets none of them.
    Forward,
    /// A member that may seek gets them if it reads from below the group's position.
    Seeking,
    /// The broker copies a message that a member has got already.
    Copy,
}

/// A segment that the caller may consume as a member of a group. It is valid for one request.
#[derive(Clone, Debug)]
pub struct GroupLog {
    groups: Arc<ConsumerGroups>,
    session: Session,
    topic: Arc<Topic>,
    id: SegmentId,
    subscription: Option<Subscription>,
    /// The group whose grant the owner checks too (S2). Empty for a retry topic, which needs none.
    granted: String,
}

fn retry_name(beside: &TopicName, group: &SubscriptionName) -> Result<TopicName, Refusal> {
    Ok(TopicName::parse(&format!("{}/{group}{RETRY_ENDING}", beside.namespace()))?)
}

/// Deletes a group's retry topic after its subscription to `left`, if that was its last one. A topic stays if it has another
/// subscription or a retention, and in doubt: a cache that has seen the deletion has seen all earlier subscriptions.
#[boxed]
pub async fn delete_retries(
    shared: &SharedContext,
    left: &Topic,
    group: &SubscriptionName,
) -> Result<(), Refusal> {
    let cache = &shared.metadata_cache;
    let found = retry_name(&left.name, group).ok().and_then(|name| cache.topic_named(&name));
    let Some(retries) = found else { return Ok(()) };
    let has_group = |topic: &Topic| cache.subscription(topic.id, group).is_some();
    let is_seen = |_: &u64| !has_group(left);
    let _or_it_stays =
        timeout(CACHE_TIMEOUT, cache.subscriptions_version().wait_for(is_seen)).await.map(drop);
    let topics = cache.topics_of(left.name.namespace(), None, usize::MAX);
    if topics.into_iter().any(|topic| topic.id != retries.id && has_group(&topic))
        || cache.subscription_names(retries.id) != std::slice::from_ref(group)
        || retries.own_policies().retention_ms != Some(0)
    {
        return Ok(());
    }
    tracing::info!(topic = %retries.name, "deleting a group's retry topic with its last subscription");
    lifecycle::delete_topic(shared, &retries.name).await
}

impl ConsumerGroups {
    /// None for the group's retry topic before its first message. That topic needs no grant of its own, so the protocol must check
    /// the grant for the topic that each of its messages came from, at a read and at a commit.
    ///
    /// # Errors
    /// PERMISSION_DENIED; TENANT_LIMIT; as [`Self::lookup`]; SEGMENT_NOT_FOUND.
    #[boxed]
    pub async fn group_log<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        name: &TopicName,
        segment: u32,
        group: &SubscriptionName,
    ) -> Result<Option<GroupLog>, Refusal> {
        let shared = &self.core;
        let is_retry = name.topic().strip_suffix(RETRY_ENDING) == Some(group.as_str());
        let mut pull = PullRequest::default();
        if !(is_retry && self.may_be_member(session, name.namespace(), group)) {
            (pull.topic, pull.subscription) = (name.to_string(), group.to_string());
            session.counted(shared.check(&session.connection, &pull))?;
        }
        session.counted(shared.count_connection(&session.connection, name.namespace().tenant()))?;
        if is_retry && shared.metadata_cache.topic_named(name).is_none() {
            return Ok(None);
        }
        let topic = session.counted(shared.find_topic(session, name, segment).await)?;
        let subscription = shared.metadata_cache.subscription(topic.id, group);
        let subscription = subscription.filter(|found| found.state == State::Ready);
        if is_retry && subscription.is_none() {
            return Ok(None);
        }
        shared
            .feature_level
            .check(Feature::GroupLogReads.level(), NEEDS_UPGRADE, shared.catalog.store())
            .await?;
        let tenant = name.namespace().tenant().as_str();
        session.connection.unsent().count_for_named(tenant, &shared.shares);
        let id = topic.segment(segment)?;
        let granted = pull.subscription;
        Ok(Some(GroupLog {
            groups: Arc::clone(self),
            session: session.clone(),
            topic,
            id,
            subscription,
            granted,
        }))
    }

    /// Whether the metadata cache has the retry topic of a group that consumes this topic. The caller need not see it.
    #[must_use]
    pub fn has_retry_topic(&self, beside: &TopicName, group: &SubscriptionName) -> bool {
        let cache = &self.core.metadata_cache;
        retry_name(beside, group).is_ok_and(|name| cache.topic_named(&name).is_some())
    }

    /// Whether the caller may consume any topic of the namespace under this name.
    fn may_be_member(
        &self,
        session: &Session,
        namespace: &NamespaceName,
        group: &SubscriptionName,
    ) -> bool {
        let whole = Scope::Namespace(namespace.clone());
        let allows = |scope: &Scope| match scope {
            Scope::Subscription(_, name) if name != group => false,
            _ => !scope.is_amqp() && (scope.contains(&whole) || whole.contains(scope)),
        };
        session.scopes(Action::Consume).iter().any(allows)
            && session.may_use_group(Action::Consume, namespace, group)
    }

    /// The offset of a position, through any broker; and `with_time` the publish time of its message, if it has one.
    ///
    /// # Errors
    /// As [`Self::lookup`]; SEGMENT_NOT_FOUND; an error of the segment's owner.
    #[boxed]
    pub async fn find_offset(
        &self,
        session: &Session,
        name: &TopicName,
        segment: u32,
        place: Place,
        with_time: bool,
    ) -> Result<(u64, Option<u64>), Refusal> {
        let shared = &self.core;
        let id = session.lookup(name, segment).await?.segment(segment)?;
        shared
            .feature_level
            .check(Feature::GroupLogReads.level(), NEEDS_UPGRADE, shared.catalog.store())
            .await?;
        let from = Some(ReadFrom { from: Some(place) });
        let call = ReadLog { from, messages_max: with_time.into(), ..ReadLog::default() };
        let read = relay::ask(shared, id, call).await?;
        let first = read.deliveries.first();
        let offset = first.and_then(|it| it.deliver.first()).map_or(read.next, |run| run.first);
        Ok((offset, first.map(|it| it.publish_time_ms)))
    }
}

impl GroupLog {
    #[must_use]
    pub fn topic(&self) -> &Topic {
        &self.topic
    }

    #[must_use]
    pub fn id(&self) -> SegmentId {
        self.id
    }

    #[must_use]
    pub fn subscription(&self) -> Option<&Subscription> {
        self.subscription.as_ref()
    }

    /// For a member that keeps its position by itself.
    #[must_use]
    pub fn without_subscription(self) -> Self {
        Self { subscription: None, ..self }
    }

    fn existing(&self) -> Result<&Subscription, Refusal> {
        self.subscription().ok_or_else(deleted)
    }

    /// Reads whole batches with about `messages_max` messages, or more to read ahead. An offset below the log counts as its first one.
    ///
    /// # Errors
    /// An error of the segment's owner.
    #[boxed]
    pub async fn read(
        &self,
        from: u64,
        messages_max: u32,
        reason: GroupReadPurpose,
    ) -> Result<LogRead, Refusal> {
        let (session, is_delivery) = (&self.session, reason != GroupReadPurpose::Copy);
        let address = session.connection.pass().address;
        let call = ReadLog {
            from: Some(ReadFrom { from: Some(Place::Offset(from)) }),
            messages_max,
            subscription: self.subscription().map_or(0, |found| found.id.0),
            skips_settled: is_delivery,
            only_forward: reason == GroupReadPurpose::Forward,
            client: if is_delivery { address.to_string() } else { String::new() },
            group: self.granted.clone(),
            reader: None,
        };
        self.groups.note_read_by_offset(&self.topic).await;
        let caller = (!self.granted.is_empty()).then_some(&session.connection);
        session.counted(relay::ask_for(&self.groups.core, caller, self.id, call).await)
    }

    /// Waits for the memory to convert a read into an answer.
    ///
    /// # Errors
    /// BUSY.
    #[boxed]
    pub async fn reserve_answer(&self, read: &LogRead) -> Result<AnswerWithMemory<()>, Refusal> {
        let (session, tenant) = (&self.session, self.session.connection.unsent().tenant());
        let memory = AnswerMemory::for_pull(
            &self.groups.core,
            &session.connection,
            &tenant,
            &read.deliveries,
        );
        Ok(session.counted(memory.await)?.holding(()))
    }

    /// Counts messages that go to the client.
    pub fn delivered(&self, member: &str, messages: u64, bytes: u64) {
        let metrics = &self.groups.core.metrics;
        metrics.dispatch_messages.inc_by(messages);
        metrics.dispatch_bytes.inc_by(bytes);
        let group = self.subscription().map_or("", |found| found.name.as_str());
        self.session.note_activity(
            ActivityName::consumer(&self.topic.name, group, member),
            messages,
            bytes,
        );
    }

    /// Resolves when an end may be beyond `seen`, or the segment may have another owner. Cancel-safe.
    #[boxed]
    pub async fn moved(&self, protocol: &'static str, seen: ends::LogEnds) {
        match self.groups.core.route(&self.session, protocol, self.id).await {
            Ok(RouteToOwner::Local(segment)) => {
                if !ends::moved(&segment, seen).await {
                    sleep(LOOK_AGAIN).await;
                }
            }
            Ok(RouteToOwner::Remote(owner)) => {
                ends::watch_owner(&self.groups.core, &owner.address, self.id).moved(seen).await;
            }
            Err(_) => sleep(LOOK_AGAIN).await,
        }
    }

    /// The group's position. None only after [`super::CommitKind::Clear`].
    ///
    /// # Errors
    /// SUBSCRIPTION_NOT_FOUND; an error of the segment's owner.
    #[boxed]
    pub async fn position(&self) -> Result<Option<u64>, Refusal> {
        let subscription = self.existing()?;
        let of = SegmentCursorRef { topic: &self.topic, subscription, segment: self.id.segment };
        let reply = relay::ask(&self.groups.core, self.id, read_call(&of, None)).await?;
        let cursor = reply.mark_delete_next;
        Ok(offset_in(reply, subscription).map(|_| cursor))
    }

    /// Durably settles the messages below this offset. Unless `only_forward`, a lower offset than the position unsettles the others.
    ///
    /// # Errors
    /// CONSUMER_EXISTS if workers are attached; INVALID_REQUEST for an offset beyond the log; as [`Self::position`].
    #[boxed]
    pub async fn commit(&self, offset: u64, only_forward: bool) -> Result<(), Refusal> {
        let (subscription, offset) = (self.existing()?, offset.try_into().unwrap_or(i64::MAX));
        let call = CommitOffset {
            name: subscription.name.to_string(),
            subscription: subscription.id.0,
            commit: Some(Commit { offset, leader_epoch: -1, ..Commit::default() }),
            only_forward,
            ..CommitOffset::default()
        };
        self.session.counted(relay::ask(&self.groups.core, self.id, call).await).map(drop)
    }

    /// Stores messages that reach the group's retry topic at their delivery times.
    ///
    /// # Errors
    /// SUBSCRIPTION_NOT_FOUND; a refusal of the topic's creation, or of the messages.
    #[boxed]
    pub async fn retry(&self, messages: Vec<OutgoingMessage>) -> Result<(), Refusal> {
        let topic = self.retry_topic().await?;
        self.groups
            .messages
            .schedule_unchecked(&self.session, &topic, Some(0), messages)
            .await
            .map(drop)
    }

    /// Finds or creates the topic. It keeps only the messages that the group has not settled.
    async fn retry_topic(&self) -> Result<Arc<Topic>, Refusal> {
        let (shared, group) = (&self.groups.core, &self.existing()?.name);
        let (name, cache) = (retry_name(&self.topic.name, group)?, &shared.metadata_cache);
        if let Some(topic) = cache.topic_named(&name)
            && cache.subscription(topic.id, group).is_some_and(|it| it.state == State::Ready)
        {
            return Ok(topic);
        }
        let topic = match shared.catalog.topic(&name).await {
            Err(refusal) if refusal.reason == Reason::TopicNotFound => {
                let policies = Some(Policies { retention_ms: Some(0), ..Policies::default() });
                let new = NewTopic { policies, ..NewTopic::default() };
                tracing::info!(topic = %name, "creating a group's retry topic");
                lifecycle::create_topic_unlimited(shared, &name, new).await?
            }
            found => found?,
        };
        let settings = with_defaults(&SubscriptionSettings {
            r#type: SubscriptionType::Shared.into(),
            ..SubscriptionSettings::default()
        });
        let start = NewSubscriptionOptions::new(Start::Earliest, true);
        lifecycle::create_subscription(shared, &topic, group, start, Some(&settings), &[]).await?;
        Ok(Arc::new(topic))
    }

    /// Whether a member or a worker consumes the segment.
    ///
    /// # Errors
    /// As [`Self::position`].
    #[boxed]
    pub async fn has_consumers(&self) -> Result<bool, Refusal> {
        let call = DescribeCursor { subscription: self.existing()?.id.0 };
        let reply = relay::ask(&self.groups.core, self.id, call).await?;
        Ok(reply.cursor.is_some_and(|cursor| cursor.consumers > 0))
    }

    /// Durably settles one message.
    ///
    /// # Errors
    /// CONSUMER_EXISTS while a member pulls; as [`Self::position`].
    #[boxed]
    pub async fn skip(&self, offset: u64) -> Result<(), Refusal> {
        let ranges = vec![OffsetRange { first: offset, last: offset }];
        let call = SkipOffsets { name: self.existing()?.name.to_string(), ranges };
        relay::ask(&self.groups.core, self.id, call).await.map(drop)
    }

    /// Appends a retry to this topic, for this group only, as a replay would (L9). It is stored once, if every caller takes the retries
    /// in order, and [skips](Self::skip) each before the next.
    ///
    /// # Errors
    /// BUSY if another caller came first; SUBSCRIPTION_NOT_FOUND; a refusal of the message.
    #[boxed]
    pub async fn take_back(
        &self,
        retries: &GroupLog,
        offset: u64,
        stored_ms: u64,
        record: Record,
    ) -> Result<(), Refusal> {
        let (shared, topic) = (&self.groups.core, &self.topic);
        let key = record.key.as_deref().filter(|_| !topic.has_custom_placement());
        let to = topic.segment(key.map_or(self.id.segment, |key| topic.segment_of_key(key)))?;
        let producer = outputs::producer_name("retries~resend", retries.topic.id.0, 0);
        // With the time, because a restore may give the offset to another message.
        let checkpoint = [offset.to_be_bytes(), stored_ms.to_be_bytes()].concat();
        let call = ReadProducers { names: vec![producer.clone()] };
        let last = relay::ask(shared, to, call).await?.pop().unwrap_or_default();
        let read = retries.read(offset, 1, GroupReadPurpose::Forward).await?;
        let open = read.deliveries.first().and_then(|it| it.deliver.first());
        let is_settled = open.map_or(read.next, |run| run.first) > offset;
        if is_settled || last.checkpoint == checkpoint {
            return Ok(());
        }
        let sequence = last.sequence.saturating_add(1);
        let batch = geminga_messages::batch(vec![record.into()], sequence..=sequence);
        let call = StoreReplayed {
            producer,
            batch: Some(Batch { layout_epoch: topic.layout_epoch, ..batch }),
            addressee: self.existing()?.id.0,
            checkpoint: checkpoint.into(),
        };
        relay::ask(shared, to, call).await?;
        Ok(())
    }

    /// Stores a message in the subscription's dead-letter topic.
    ///
    /// # Errors
    /// SUBSCRIPTION_NOT_FOUND; a refusal of that topic.
    #[boxed]
    pub async fn dead_letter(&self, letter: OutgoingMessage) -> Result<(), Refusal> {
        let batch = geminga_messages::batch(vec![letter], 1..=1);
        let (shared, subscription) = (&self.groups.core, self.existing()?);
        store_dead_letters(&self.groups.subscriptions, &self.topic.name, subscription, batch)
            .await?;
        shared.metrics.dead_letters.inc();
        // After an error the client would send the letter again.
        let call = CountLetter { subscription: subscription.id.0 };
        if let Err(refusal) = relay::ask(shared, self.id, call).await {
            tracing::warn!(topic = %self.topic.name, subscription = %subscription.name, %refusal, "a dead letter is stored, but missing from the subscription's count");
        }
        Ok(())
    }
}
