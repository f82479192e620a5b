//! An authenticated Kafka client and its default namespace.

use std::{
    fmt::Write,
    sync::{Arc, atomic::AtomicBool},
};

use geminga_core::{Refusal, Session, Topic, kafka_acl::ALIAS_PREFIX};
use geminga_groups::ReadableTopic;
use geminga_kafka_protocol::{Code, RequestHeader, group, wire::Uuid};
use geminga_proto::{
    ids::{SegmentId, TopicId},
    key_hash::key_hash,
    names::{NamespaceName, TopicName},
};

use super::{Kafka, failure::Failure};

/// Stands for `~`, which some clients reject: `__dlq.orders..billing` is an alias of the dead-letter topic `orders~billing~dlq`.
const ALIAS_TILDE: &str = "..";

/// A client that has logged in, or on whose behalf another broker relays.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) kafka: Arc<Kafka>,
    pub(super) session: Session,
    /// The namespace of its short topic names.
    pub(super) namespace: NamespaceName,
    /// The share session of its connection.
    pub(super) share: super::share::Slot,
    /// The partitions that its connection fetches.
    pub(super) fetches: super::fetch::Slot,
    /// The quota that its connection's fetches have exceeded.
    pub(super) exceeded: super::quotas::Slot,
    /// Its connection has listed the groups, as monitors and admin tools do.
    pub(super) lists_groups: Arc<AtomicBool>,
}

impl Client {
    pub(super) fn new(kafka: Arc<Kafka>, session: Session, namespace: NamespaceName) -> Self {
        Self {
            kafka,
            session,
            namespace,
            share: super::share::Slot::default(),
            fetches: super::fetch::Slot::default(),
            exceeded: super::quotas::Slot::default(),
            lists_groups: Arc::default(),
        }
    }

    /// The client of a request, as its group knows it.
    pub(super) fn as_member(&self, header: &RequestHeader) -> group::Client {
        let id = short_id(header).to_owned();
        group::Client { id, host: format!("/{}", self.session.client_address()) }
    }

    /// The [`reader_hash`] of [`Self::as_member`].
    pub(super) fn reader_hash(&self, header: &RequestHeader) -> u32 {
        let mut text = String::with_capacity(256);
        let _never_fails = write!(text, "/{} {}", self.session.client_address(), short_id(header));
        key_hash(text.as_bytes())
    }

    /// Counts a failure on its way out.
    pub(super) fn tell(&self, failure: Failure) -> (Code, Option<String>) {
        self.kafka.metrics.error(failure.code);
        tracing::debug!(
            code = failure.code.name(),
            message = failure.message,
            "Kafka request refused"
        );
        (failure.code, Some(failure.message))
    }

    /// The code and the message of an outcome.
    pub(super) fn outcome(&self, result: Result<(), Failure>) -> (Code, Option<String>) {
        result.map_or_else(|failure| self.tell(failure), |()| (Code::NONE, None))
    }

    /// A short name such as `orders` is in the client's namespace; a full name is used as it is.
    pub(super) fn name_of(&self, topic: &str) -> Result<TopicName, Refusal> {
        full_name(&self.namespace, topic)
    }

    /// The shortest name by which the client reaches a topic.
    pub(super) fn shown(&self, name: &TopicName) -> String {
        let is_short = *name.namespace() == self.namespace && aliased(name.topic()).is_none();
        if is_short { name.topic().to_owned() } else { name.to_string() }
    }

    /// The topic, with the partition `highest` if that exists by now.
    pub(super) async fn topic(&self, name: &TopicName, highest: i32) -> Result<Topic, Refusal> {
        self.session.lookup(name, highest.max(0).cast_unsigned()).await
    }

    /// The topic of this name, for reading its partitions up to `highest`.
    pub(super) async fn readable(
        &self,
        name: &str,
        highest: i32,
    ) -> Result<ReadableTopic<'_>, Failure> {
        let groups = &self.kafka.services.groups;
        Ok(groups
            .readable(&self.session, &self.name_of(name)?, highest.max(0).cast_unsigned())
            .await?)
    }

    /// The cached topics of the client's namespace that it may look up.
    pub(super) fn topics(&self) -> impl Iterator<Item = Topic> {
        self.session.visible_topics(&self.namespace)
    }

    /// The topics that clients match their patterns against.
    pub(super) fn listed_topics(&self) -> impl Iterator<Item = Topic> {
        self.topics().filter(|topic| !topic.holds_dead_letters())
    }

    /// Kafka's id of a topic. It differs between clusters, unless a mirror has copied the topic.
    pub(super) fn uuid_of(&self, topic: &Topic) -> Uuid {
        let here = || key_hash(self.kafka.core.cluster_id().as_bytes());
        let cluster = topic.home.as_ref().map_or_else(here, |home| home.cluster_hash);
        // Its text must not begin with a dash, and ids that begin with 0 are Kafka's own.
        (Uuid::from(cluster >> 2 | 1 << 30) << 96) | Uuid::from(topic.id.0)
    }

    pub(super) async fn topic_of(&self, uuid: Uuid) -> Result<Topic, Failure> {
        let found = self.session.lookup_by_id(TopicId(uuid as u64)).await?;
        let found = found.filter(|topic| self.uuid_of(topic) == uuid);
        found.ok_or_else(|| Failure::new(Code::UNKNOWN_TOPIC_ID, "no topic has this id"))
    }
}

fn short_id(header: &RequestHeader) -> &str {
    &header.client_id[..header.client_id.floor_char_boundary(200)]
}

/// Fetches name no group, so a partition's owner finds those of a group member by this hash.
pub(super) fn reader_hash(member: &group::Client) -> u32 {
    key_hash(format!("{} {}", member.host, member.id).as_bytes())
}

/// The topic that a client in this namespace means by a name.
pub(super) fn full_name(namespace: &NamespaceName, topic: &str) -> Result<TopicName, Refusal> {
    let full = match aliased(topic) {
        _ if topic.contains('/') => topic.to_owned(),
        Some(parts) => format!("{namespace}/{}~dlq", parts.replace(ALIAS_TILDE, "~")),
        None => [namespace.tenant().as_str(), namespace.namespace(), topic].join("/"),
    };
    Ok(TopicName::parse(&full)?)
}

/// The part of a dead-letter topic's alias after the prefix.
fn aliased(topic: &str) -> Option<&str> {
    topic.strip_prefix(ALIAS_PREFIX).filter(|parts| parts.contains(ALIAS_TILDE))
}

/// Partition n is segment n.
pub(super) fn partition(topic: &Topic, index: i32) -> Result<SegmentId, Refusal> {
    topic.segment(index.cast_unsigned())
}
