//! Subscriptions: one key each, Creating -> Ready -> Deleting (C6).

mod store;

use bytes::Bytes;
use geminga_base::errors::{Refusal, newer};
use geminga_metadata::{KeyValue, Revision, Txn, keys, keys::ParsedKey};
use geminga_proto::{
    ids::{SubscriptionId, TopicId},
    names::{SubscriptionName, TopicName},
    reason::Reason,
    storage::v1::{SubscriptionValue, subscription_value},
    v1::{Overflow, QueueSettings, SubscriptionSettings, SubscriptionType},
};
pub use subscription_value::{Start, State};

use crate::{
    CatalogRecord, EarlierTtls, SegmentCoverage, Topic, put_if_unchanged, queue_settings,
    records::FORMAT, settings, settings::Mismatch,
};

/// A subscription as stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    pub id: SubscriptionId,
    pub topic: TopicId,
    pub name: SubscriptionName,
    pub start: Start,
    pub state: State,
    pub created_at_ms: u64,
    /// With its defaults filled in.
    pub settings: SubscriptionSettings,
    pub queue: QueueSettings,
    /// The TTLs that older messages have in place of the queue's.
    pub earlier_ttls: EarlierTtls,
    /// See `batch_notes.rs`.
    pub batch_resets: Box<[subscription_value::BatchReset]>,
    /// Set and read by the protocol that created it.
    pub attributes: Bytes,
    /// The caller that set its dead-letter topic: a principal, then its groups.
    pub letters_by: Vec<String>,
    /// Set if a group created it and no native consumer has used it: roughly when the group was last active.
    pub group_seen_at_ms: Option<u64>,
    /// Set on a native one if an external consumer has committed to it since a native consumer last used it.
    pub used_by_group: bool,
    pub flags: SubscriptionFlags,
    pub coverage: SegmentCoverage,
    /// The revision it was read at.
    pub revision: Revision,
}

/// Behaviour that a subscription gets from its consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubscriptionFlags {
    /// It takes the type that a consumer asks for while it has no other consumer.
    pub is_untyped: bool,
    /// The broker created it. The first client that creates it again gives it its settings; its cursors stay.
    pub is_placeholder: bool,
    /// It is deleted when it has no consumers.
    pub is_temporary: bool,
    /// Its earliest position is the start of the compacted view.
    pub reads_view: bool,
    /// The Pulsar client libraries that have acknowledged a part of a batch, one bit each.
    pub batch_index_clients: u32,
    /// Its topic is deleted with it, unless that has other subscriptions.
    pub owns_topic: bool,
    /// Its dead letters go to the broker's router instead of a topic.
    pub routes_dead_letters: bool,
    /// Its start at the latest message includes the delayed messages that are not due yet (C8).
    pub starts_with_delayed: bool,
    /// It was created as shared, and becomes key-shared when a consumer meets a message that needs its order.
    pub orders_on_demand: bool,
    /// A mirror copies its offsets, and nobody else uses it while its topic is on standby (MR4).
    pub is_held: bool,
}

/// Options for the creation of a subscription.
#[derive(Clone, Debug)]
pub struct NewSubscriptionOptions {
    pub start: Start,
    /// Accept an existing subscription, whatever its start position.
    pub any_start: bool,
    /// Accept an existing subscription of the same type, whatever its other settings.
    pub any_settings: bool,
    /// A group creates the subscription, and it expires with the group.
    pub of_group: bool,
    pub flags: SubscriptionFlags,
    /// Checked already. None: a new subscription has none, and those of an existing one are accepted.
    pub queue: Option<QueueSettings>,
    pub attributes: Bytes,
    /// Only for a new subscription.
    pub coverage: SegmentCoverage,
}

impl NewSubscriptionOptions {
    /// The default options, with this start position.
    #[must_use]
    pub fn new(start: Start, any_start: bool) -> Self {
        let (flags, attributes, coverage) =
            (SubscriptionFlags::default(), Bytes::new(), SegmentCoverage::default());
        Self {
            start,
            any_start,
            any_settings: false,
            of_group: false,
            flags,
            queue: None,
            attributes,
            coverage,
        }
    }
}

/// The exchange or queue that a delay topic belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DelayOwner {
    /// The exchange of this name routes the messages when they are due.
    Exchange(String),
    /// All messages are due, and go to the queue with this topic.
    Queue(TopicName),
}

impl Subscription {
    /// Begins the attributes of a subscription whose filter RocketMQ consumers have set. No protobuf message begins with a zero, so no
    /// other protocol takes these attributes for its own.
    pub const ROCKETMQ_MARK: &[u8] = b"\0rocketmq";
    /// The attributes of a group's subscription before its first commit.
    pub const RESERVED_MARK: &[u8] = b"\0reserved";
    /// Begins the attributes of the subscription of an exchange's delay topic. The exchange's name follows.
    pub const DELAY_MARK: &[u8] = b"\0delay";
    /// The same for a delay topic whose messages are due, and wait for one queue. The name of its topic in the namespace follows.
    pub const DUE_MARK: &[u8] = b"\0due";
    /// The attributes of a share group's subscription with `read_uncommitted`. Since feature level 18.
    pub const UNCOMMITTED_MARK: &[u8] = b"\0uncommitted";
    /// The same with `read_committed`. A subscription with neither mark is older, and `read_uncommitted` has no effect on it.
    pub const COMMITTED_MARK: &[u8] = b"\0committed";

    /// Whether it is the one with this id, rather than a later one of the same name, and is not being deleted.
    pub fn is_still(&self, id: SubscriptionId) -> bool {
        self.id == id && self.state != State::Deleting
    }

    /// Whether it only records, for a standby, that a group may be reading the topic (SB4). It keeps no messages.
    pub fn is_reserved(&self) -> bool {
        self.group_seen_at_ms.is_some() && self.attributes.starts_with(Self::RESERVED_MARK)
    }

    /// Whether its filter settles messages only while a consumer waits for some (L11).
    pub fn filters_on_demand(&self) -> bool {
        self.attributes.starts_with(Self::ROCKETMQ_MARK)
    }

    /// Whether it belongs to a delay topic. Its expired messages and dead letters are then those that have come due.
    pub fn is_of_delay_topic(&self) -> bool {
        self.attributes.starts_with(Self::DELAY_MARK) || self.attributes.starts_with(Self::DUE_MARK)
    }

    /// The owner of its topic, which has this name, if that is a delay topic.
    pub fn delay_owner(&self, topic: &TopicName) -> Option<DelayOwner> {
        let after = |mark: &[u8]| std::str::from_utf8(self.attributes.strip_prefix(mark)?).ok();
        if let Some(exchange) = after(Self::DELAY_MARK) {
            return Some(DelayOwner::Exchange(exchange.to_owned()));
        }
        let queue = format!("{}/{}", topic.namespace(), after(Self::DUE_MARK)?);
        TopicName::parse(&queue).ok().map(DelayOwner::Queue)
    }

    /// Whether it may still become key-shared on demand.
    pub fn awaits_order(&self) -> bool {
        self.flags.orders_on_demand && self.settings.r#type() == SubscriptionType::Shared
    }

    /// Whether it has become key-shared on demand.
    pub fn has_taken_order(&self) -> bool {
        self.flags.orders_on_demand && !self.awaits_order()
    }

    /// The settings that a client means. A request for the type of the creation still fits after the change to key-shared.
    pub fn meant_by(&self, asked: &SubscriptionSettings) -> SubscriptionSettings {
        let follows = self.has_taken_order() && asked.r#type() == SubscriptionType::Shared;
        let r#type = if follows { self.settings.r#type } else { asked.r#type };
        SubscriptionSettings { r#type, ..asked.clone() }
    }

    /// Stands for the client libraries with batch-index acks on a subscription that was stored before these were recorded.
    pub const ANY_LIBRARY: u32 = u32::MAX;

    /// Whether its dispatcher settles messages that no consumer has got. An external consumer reads the log by itself: it would get
    /// them anyway, and each of its commits would move the cursor back.
    pub fn removes_messages(&self) -> bool {
        let queue = &self.queue;
        let has_limit = queue.backlog_max_messages.or(queue.backlog_max_bytes).is_some();
        !queue.filter.is_empty()
            || queue.ttl_ms.is_some()
            || queue.expired != 0
            || (has_limit && queue.overflow() != Overflow::Reject)
    }

    /// Whether it holds the offsets of an external consumer. Kafka's tools list only these as groups.
    pub fn has_external_offsets(&self) -> bool {
        (self.group_seen_at_ms.is_some() || self.used_by_group)
            && matches!(
                self.settings.r#type(),
                SubscriptionType::Exclusive | SubscriptionType::Failover
            )
    }

    /// Whether a Kafka share group created it, and no native worker has used it.
    pub fn is_of_share_group(&self) -> bool {
        self.group_seen_at_ms.is_some() && self.settings.r#type() == SubscriptionType::Shared
    }

    /// Whether it gets the messages of open and of aborted transactions (TX10).
    pub fn reads_uncommitted(&self) -> bool {
        self.is_of_share_group() && self.attributes.starts_with(Self::UNCOMMITTED_MARK)
    }

    /// Whether it follows the isolation level of its share group.
    pub fn follows_isolation(&self) -> bool {
        self.reads_uncommitted()
            || (self.is_of_share_group() && self.attributes.starts_with(Self::COMMITTED_MARK))
    }

    /// Whether a Kafka share group is creating it, and may still have to move its cursors from the earliest message to a time.
    pub fn awaits_share_start(&self) -> bool {
        (self.state, self.start) == (State::Creating, Start::Earliest)
            && self.group_seen_at_ms.is_some()
            && self.settings.r#type() == SubscriptionType::Shared
    }

    /// The name of its dead-letter topic; `topic` is the subscription's own topic.
    pub fn dead_letter_topic(&self, topic: &TopicName) -> String {
        let named = self.settings.retry.as_ref().map(|retry| retry.dead_letter_topic.clone());
        named
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| topic.of_dead_letters(&self.name, self.id.0).to_string())
    }

    /// Decodes a stored value. The type may be one that this version does not know: the code that serves it checks that.
    ///
    /// # Errors
    /// NEWER_VERSION for a start or a state that this version does not know; INTERNAL for a damaged one.
    pub fn of(
        topic: TopicId,
        name: &SubscriptionName,
        value: &[u8],
        revision: Revision,
    ) -> Result<Self, Refusal> {
        // Only an error needs the key, and every offset of a commit comes here.
        let key = std::fmt::from_fn(|f| write!(f, "{}", keys::subscription(topic, name)));
        let value = SubscriptionValue::decode_bytes(&key, value)?;
        let unknown = |_| newer(format!("subscription {name} has an unknown state or start"));
        Ok(Self {
            id: SubscriptionId(value.id),
            coverage: SegmentCoverage::decode(&value),
            topic,
            name: name.clone(),
            start: Start::try_from(value.start).map_err(unknown)?,
            state: State::try_from(value.state).map_err(unknown)?,
            created_at_ms: value.created_at_ms,
            letters_by: value.letters_by,
            group_seen_at_ms: Some(value.group_seen_at_ms).filter(|at| *at > 0),
            used_by_group: value.used_by_group,
            flags: SubscriptionFlags {
                is_untyped: value.is_untyped,
                is_placeholder: value.is_placeholder,
                is_temporary: value.is_temporary,
                reads_view: value.reads_view,
                batch_index_clients: match value.batch_index_clients {
                    0 if value.has_batch_index_acks => Subscription::ANY_LIBRARY,
                    clients => clients,
                },
                owns_topic: value.owns_topic,
                routes_dead_letters: value.routes_dead_letters,
                starts_with_delayed: value.starts_with_delayed,
                orders_on_demand: value.orders_on_demand,
                is_held: value.is_held,
            },
            queue: value.queue.unwrap_or_default(),
            earlier_ttls: EarlierTtls(value.earlier_ttls),
            batch_resets: value.batch_resets.into(),
            attributes: value.attributes,
            // Subscriptions of versions without settings are exclusive.
            settings: settings::with_defaults(&value.settings.unwrap_or_default()),
            revision,
        })
    }

    fn found(topic: TopicId, name: &SubscriptionName, found: &KeyValue) -> Result<Self, Refusal> {
        Self::of(topic, name, &found.value, found.mod_revision)
    }

    /// As a read would find it after it was written at this revision.
    fn as_stored_at(&self, revision: Revision) -> Result<Self, Refusal> {
        Self::of(self.topic, &self.name, &self.value().encode_value(), revision)
    }

    /// Whether an existing subscription is the one that a caller asks to create.
    ///
    /// # Errors
    /// ALREADY_EXISTS with other settings, if some are asked for.
    pub fn agrees(
        &self,
        topic: &Topic,
        settings: Option<&SubscriptionSettings>,
    ) -> Result<(), Refusal> {
        let settings = settings.map(|asked| self.meant_by(asked));
        let Some(requested) = settings.as_ref().filter(|settings| **settings != self.settings)
        else {
            return Ok(());
        };
        let default_dead_letters = topic.name.of_dead_letters(&self.name, self.id.0).to_string();
        let Mismatch { fields, flags } =
            Mismatch::of(&self.settings, requested, &default_dead_letters);
        let (name, topic) = (&self.name, &topic.name);
        let when =
            if requested.r#type == self.settings.r#type { "" } else { " close its consumers, and" };
        let message = format!(
            "subscription {name} of {topic} exists with other settings: {fields}. To change it,{when} run: geminga sub update {topic} {name} {flags}"
        );
        let kind = SubscriptionType::try_from(self.settings.r#type);
        let kind = kind.unwrap_or_default().as_str_name();
        Err(Refusal::new(Reason::AlreadyExists, message).with("type", kind))
    }

    /// As [`Self::agrees`], for the filter, priorities, expiry and length limits.
    ///
    /// # Errors
    /// ALREADY_EXISTS.
    pub(crate) fn agrees_on_queue(
        &self,
        topic: &Topic,
        queue: Option<&QueueSettings>,
    ) -> Result<(), Refusal> {
        let fields = queue.map(|requested| queue_settings::differences(&self.queue, requested));
        let Some(fields) = fields.filter(|fields| !fields.is_empty()) else { return Ok(()) };
        let (name, topic) = (&self.name, &topic.name);
        let message = format!(
            "subscription {name} of {topic} exists with other settings: {fields}. To change it, use: geminga sub update {topic} {name}"
        );
        let kind = self.settings.r#type().as_str_name();
        Err(Refusal::new(Reason::AlreadyExists, message).with("type", kind))
    }

    /// Checks the settings of a consumer, which apply only at creation. Returns a warning that names those that differ, or an empty text.
    ///
    /// # Errors
    /// ALREADY_EXISTS for another type.
    pub fn admits(
        &self,
        topic: &Topic,
        settings: Option<&SubscriptionSettings>,
        queue: Option<&QueueSettings>,
    ) -> Result<String, Refusal> {
        let settings = settings.map(|asked| self.meant_by(&settings::with_defaults(asked)));
        self.agrees(topic, settings.as_ref().filter(|asked| asked.r#type != self.settings.r#type))?;
        let compared = [self.agrees(topic, settings.as_ref()), self.agrees_on_queue(topic, queue)];
        let mut warning = String::new();
        for differing in compared.into_iter().filter_map(Result::err) {
            warning += if warning.is_empty() { "the stored settings apply: " } else { ". Also, " };
            warning += &differing.message;
        }
        Ok(warning)
    }

    /// The transaction that stores it, unless its key has changed since it was read.
    pub(super) fn write_back(&self) -> Txn {
        put_if_unchanged(keys::subscription(self.topic, &self.name), self.revision, &self.value())
    }

    fn value(&self) -> SubscriptionValue {
        let (coverage, cursor_generations) = self.coverage.encode();
        SubscriptionValue {
            format: FORMAT,
            id: self.id.0,
            start: self.start.into(),
            state: self.state.into(),
            created_at_ms: self.created_at_ms,
            settings: Some(self.settings.clone()),
            letters_by: self.letters_by.clone(),
            group_seen_at_ms: self.group_seen_at_ms.unwrap_or(0),
            used_by_group: self.used_by_group,
            is_untyped: self.flags.is_untyped,
            is_placeholder: self.flags.is_placeholder,
            is_temporary: self.flags.is_temporary,
            reads_view: self.flags.reads_view,
            has_batch_index_acks: self.flags.batch_index_clients != 0,
            batch_index_clients: self.flags.batch_index_clients,
            owns_topic: self.flags.owns_topic,
            routes_dead_letters: self.flags.routes_dead_letters,
            starts_with_delayed: self.flags.starts_with_delayed,
            orders_on_demand: self.flags.orders_on_demand,
            is_held: self.flags.is_held,
            attributes: self.attributes.clone(),
            queue: queue_settings::if_set(&self.queue),
            earlier_ttls: self.earlier_ttls.0.clone(),
            batch_resets: self.batch_resets.to_vec(),
            coverage,
            cursor_generations,
        }
    }
}

/// The subscription's name in its key.
pub(super) fn name_in(found: &KeyValue) -> Result<SubscriptionName, Refusal> {
    match keys::parse(&found.key) {
        Some(ParsedKey::Subscription(_, name)) => Ok(name),
        _ => Err(Refusal::internal(format!("unexpected key {}", found.key))),
    }
}
