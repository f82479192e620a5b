//! The names, ids and calls that Pulsar's listener and Pulsar's admin API share.
//!
//! ```text
//! persistent://T/NS/x-partition-3     segment 3 of the topic T/NS/x; if that has no such partition, the topic T/NS/x-partition-3
//! non-persistent://T/NS/x             the topic T/NS/x~non-persistent, which keeps nothing but a short backlog of connected consumers
//! message id (ledger, entry)          the topic's time of creation; the first offset of a Pulsar batch, or else the message's offset
//! ```

use std::{cmp::Ordering, fmt};

use geminga_admin::Admin;
use geminga_core::{
    CoreHandle, NewTopic, Refusal, Session, Topic,
    config::{ListenerAddressing, PULSAR},
};
use geminga_proto::{
    access::{Action, Scope},
    ids::TopicId,
    names::{NAME_BYTES_MAX, TopicName},
    reason::Reason,
    v1::{BacklogAction, Located, Policies, QueueSettings, ReadFrom, SubscriptionStart, read_from},
};
use geminga_runtime::boxed;

use crate::spelling::{native_namespace, native_within, shown, shown_namespace};

/// The namespace of short topic names.
pub(crate) const DEFAULT_NAMESPACE: &str = "public/default";
/// Clients count the transaction coordinators as the partitions of this topic, which does not exist.
const COORDINATORS_TOPIC: &str = "pulsar/system/transaction_coordinator_assign";
/// They see one, behind which the broker chooses among its own.
pub(crate) const COORDINATOR_PARTITIONS: u32 = 1;
/// The ending of a non-persistent topic's native name.
const NON_PERSISTENT: &str = "~non-persistent";
/// Stands for that ending in the name of a persistent topic.
const LIKE_NON_PERSISTENT: &str = "~7Enon-persistent";
/// On each partition of a non-persistent topic, a consumer that is further behind loses the oldest messages.
const NON_PERSISTENT_BACKLOG_BYTES: u64 = 16 << 20;
const NON_PERSISTENT_BACKLOG_MS: u64 = 60_000;

/// A topic, or one of its partitions, as Pulsar's clients name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PulsarTopic {
    pub topic: TopicName,
    pub partition: Option<u32>,
}

impl PulsarTopic {
    /// Takes `x`, `T/NS/x`, `DOMAIN://T/NS/x` or `DOMAIN://T/CLUSTER/NS/x`, each with or without a partition.
    ///
    /// # Errors
    /// INVALID_NAME; INVALID_REQUEST for an unknown domain.
    fn parse(text: &str) -> Result<Self, Refusal> {
        let (domain, path) = text.split_once("://").unwrap_or(("persistent", text));
        // In a name with a cluster, further slashes belong to the topic.
        let (namespace, local) = match path.match_indices('/').take(3).last() {
            Some((at, _)) => (&path[..at], &path[at + 1..]),
            None => (DEFAULT_NAMESPACE, path),
        };
        let split = local.rsplit_once("-partition-").and_then(|(local, number)| {
            let partition = number.parse::<u32>().ok().filter(|it| it.to_string() == number);
            partition.filter(|_| !local.is_empty()).map(|partition| (local, Some(partition)))
        });
        let (local, partition) = split.unwrap_or((local, None));
        let name = match (domain, local.strip_suffix(NON_PERSISTENT)) {
            _ if local.is_empty() => String::new(),
            ("persistent", None) => native_within(local, NAME_BYTES_MAX),
            ("persistent", Some(start)) => {
                native_within(start, NAME_BYTES_MAX - LIKE_NON_PERSISTENT.len())
                    + LIKE_NON_PERSISTENT
            }
            ("non-persistent", _) => {
                native_within(local, NAME_BYTES_MAX - NON_PERSISTENT.len()) + NON_PERSISTENT
            }
            _ => {
                return Err(Refusal::request(
                    "a topic's domain must be persistent:// or non-persistent://",
                ));
            }
        };
        let topic = TopicName::parse(&format!("{}/{name}", native_namespace(namespace)?))?;
        Ok(Self { topic, partition })
    }

    #[must_use]
    pub(crate) fn segment(&self) -> u32 {
        self.partition.unwrap_or(0)
    }

    /// Whether this is the topic by which clients find the transaction coordinators.
    #[must_use]
    pub(crate) fn is_coordinator(&self) -> bool {
        self.topic.to_string() == COORDINATORS_TOPIC
    }

    /// One name for each partition, or the plain name of a topic that is not partitioned. None if that looks like a partition's:
    /// pattern consumers would cut its ending off, and create a topic of the shorter name.
    #[must_use]
    pub(crate) fn all_of(topic: &Topic) -> Vec<Self> {
        let named = |partition: Option<u32>| Self { topic: topic.name.clone(), partition };
        match partitions_of(topic) {
            0 if topic.name.as_partition().is_some() => Vec::new(),
            0 => vec![named(None)],
            partitions => (0..partitions).map(Some).map(named).collect(),
        }
    }
}

impl fmt::Display for PulsarTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (domain, local) = match self.topic.topic().strip_suffix(NON_PERSISTENT) {
            Some(local) => ("non-persistent", local),
            None => ("persistent", self.topic.topic()),
        };
        let local = match local.strip_suffix(LIKE_NON_PERSISTENT) {
            Some(start) => shown(start) + NON_PERSISTENT,
            None => shown(local),
        };
        write!(f, "{domain}://{}/{local}", shown_namespace(&self.topic.namespace().to_string()))?;
        self.partition.map_or(Ok(()), |partition| write!(f, "-partition-{partition}"))
    }
}

#[must_use]
pub(crate) fn is_persistent(topic: &TopicName) -> bool {
    !topic.topic().ends_with(NON_PERSISTENT)
}

/// Whether a subscription with these settings gets partly settled batches as single messages. Its own expiry concerns no message.
#[must_use]
pub(crate) fn splits_batches(queue: &QueueSettings) -> bool {
    *queue != QueueSettings { expires_ms: queue.expires_ms, ..QueueSettings::default() }
}

/// 0 for a topic that is not partitioned.
#[must_use]
pub(crate) fn partitions_of(topic: &Topic) -> u32 {
    if topic.is_partitioned() { topic.segments.len() as u32 } else { 0 }
}

/// The ledger in the topic's message ids. A topic that is created again has higher ids.
#[must_use]
pub(crate) fn ledger_of(topic: &Topic) -> u64 {
    topic.created_at_ms
}

/// The position of a client's (ledger, entry) in the topic with this ledger.
#[must_use]
pub(crate) fn position_of(ledger: u64, id: (i64, i64)) -> ReadFrom {
    let from = match (id.0.cmp(&ledger.cast_signed()), u64::try_from(id.1)) {
        (Ordering::Equal, Ok(entry)) => read_from::From::Offset(entry),
        (Ordering::Greater, _) => read_from::From::At(SubscriptionStart::Latest.into()),
        _ => read_from::From::At(SubscriptionStart::Earliest.into()),
    };
    ReadFrom { from: Some(from) }
}

/// Whether an id whose entry is an inner offset of this batch means the start of the next one. Clients compute the ids next to an entry as
/// "entry - 1" and "entry + 1". But a message that was split off its batch has its offset as entry, so in doubt the id is that message's:
/// if it has a batch index, as no computed id does, or if the topic has a subscription with queue settings, which splits batches.
#[must_use]
pub(crate) fn means_next_batch(
    core: &CoreHandle,
    topic: TopicId,
    batch: &Located,
    (offset, has_index): (u64, bool),
) -> bool {
    let (base, end) = (batch.base_offset, batch.base_offset + u64::from(batch.count));
    offset > base
        && (offset == base + 1 || offset + 1 == end)
        && !has_index
        && !core.subscriptions_unchecked(topic).any(|it| splits_batches(&it.queue))
}

/// The plain and the TLS address for a lookup: with the addressing `owners` the segment's owner, otherwise this broker, or any other
/// with a listener. Clients need both, and the same port serves both. For a diskless topic the owner's place is taken by a broker in
/// the zone that the client's `listenerName` names, else in this one's.
#[must_use]
pub(crate) fn service_urls(
    core: &CoreHandle,
    session: &Session,
    of: Option<(&Topic, u32, &str)>,
) -> Option<(String, String)> {
    let brokers = core.brokers(PULSAR);
    let owner = of
        .filter(|_| core.config().addressing(PULSAR) == ListenerAddressing::Owners)
        .and_then(|(topic, segment, listener)| {
            let id = topic.segment(segment).ok()?;
            let in_zone = |named| brokers.in_zone(id, brokers.zone_for(topic, named)?);
            // A listener's name may be left from a Pulsar cluster, and mean no zone.
            in_zone(listener).or_else(|| in_zone("")).or_else(|| brokers.leader(id))
        });
    urls_of(core, session, owner.as_deref().unwrap_or(brokers.own_id()))
}

/// The addresses for a client that stays at the one that it has dialed, and only names its connection by these. Every broker gives the
/// same ones. Behind a load balancer the client so keeps its connection, on which a reader's seek depends.
#[must_use]
pub(crate) fn connection_urls(core: &CoreHandle, session: &Session) -> Option<(String, String)> {
    urls_of(core, session, "")
}

/// Those of this broker if it listens, otherwise those of the last one that does.
fn urls_of(core: &CoreHandle, session: &Session, wanted: &str) -> Option<(String, String)> {
    let listening =
        core.brokers(PULSAR).list().into_iter().filter(|broker| broker.endpoint.is_some());
    let endpoint =
        session.endpoint_of(PULSAR, &listening.max_by_key(|broker| broker.id == wanted)?)?;
    Some((format!("pulsar://{endpoint}"), format!("pulsar+ssl://{endpoint}")))
}

/// The topic or the partition that a client means by `x`, `T/NS/x` or `DOMAIN://T/NS/x`. Other protocols may create a topic
/// `x-partition-3`, and the name means that one unless `x` has such a partition.
///
/// # Errors
/// INVALID_NAME; INVALID_REQUEST for an unknown domain; an error of the metadata store.
#[boxed]
pub(crate) async fn resolve_topic(
    core: &CoreHandle,
    session: &Session,
    text: &str,
) -> Result<PulsarTopic, Refusal> {
    let name = PulsarTopic::parse(text)?;
    let Some(partition) = name.partition.filter(|_| !name.is_coordinator()) else {
        return Ok(name);
    };
    let has_partition = |topic: &Topic| partition < partitions_of(topic);
    if core.cached_topic_unchecked(&name.topic).as_deref().is_some_and(has_partition) {
        return Ok(name);
    }
    let Ok(whole) = TopicName::parse(&format!("{}-partition-{partition}", name.topic)) else {
        return Ok(name);
    };
    let is_whole = session.may(Action::Lookup, &Scope::Topic(whole.clone()))
        && (core.cached_topic_unchecked(&whole).is_some()
            || (core.stored_topic_unchecked(&whole).await?.is_some()
                && !core
                    .stored_topic_unchecked(&name.topic)
                    .await?
                    .as_ref()
                    .is_some_and(has_partition)));
    Ok(if is_whole { PulsarTopic { topic: whole, partition: None } } else { name })
}

/// A topic with Pulsar's defaults; with 0 partitions it is not partitioned.
#[must_use]
pub(crate) fn new_topic(name: &TopicName, partitions: u32) -> NewTopic {
    let policies = (!is_persistent(name)).then(|| Policies {
        retention_ms: Some(0),
        retention_bytes: Some(0),
        backlog_quota_bytes: Some(NON_PERSISTENT_BACKLOG_BYTES),
        backlog_quota_ms: Some(NON_PERSISTENT_BACKLOG_MS),
        backlog_action: Some(BacklogAction::EvictOldest.into()),
        ..Policies::default()
    });
    NewTopic { policies, ..NewTopic::of_pulsar(partitions) }
}

/// The partitions that a missing topic gets on its first use. None if the broker or the namespace does not allow its creation.
async fn first_partitions(
    core: &CoreHandle,
    session: &Session,
    name: &PulsarTopic,
) -> Result<Option<u32>, Refusal> {
    if name.partition.is_some() || !session.may_auto_create(&name.topic).await? {
        return Ok(None);
    }
    let namespace = name.topic.namespace();
    Ok(Some(core.auto_creation_unchecked(namespace).await?.partitions))
}

/// Creates a missing topic as its namespace says. None if that is not allowed.
///
/// # Errors
/// As [`Admin::create_topic`].
#[boxed]
pub(crate) async fn create_on_first_use(
    core: &CoreHandle,
    admin: &Admin,
    session: &Session,
    name: &PulsarTopic,
) -> Result<Option<Topic>, Refusal> {
    let Some(partitions) = first_partitions(core, session, name).await? else { return Ok(None) };
    let new = new_topic(&name.topic, partitions);
    match admin.create_topic_on_first_use(session, &name.topic, new).await {
        Err(refusal) if refusal.reason == Reason::AlreadyExists => {
            session.stored_topic(&name.topic).await.map(Some)
        }
        created => {
            let topic = created?;
            session.until_cached(&topic).await;
            Ok(Some(topic))
        }
    }
}

/// The partitions of a missing topic, for a client that is about to use it. A partitioned topic is created now, because the client
/// will name only its partitions.
///
/// # Errors
/// As [`Admin::create_topic`].
#[boxed]
pub(crate) async fn partitions_of_missing(
    core: &CoreHandle,
    admin: &Admin,
    session: &Session,
    name: &PulsarTopic,
) -> Result<u32, Refusal> {
    if first_partitions(core, session, name).await?.unwrap_or(0) == 0 {
        return Ok(0);
    }
    Ok(create_on_first_use(core, admin, session, name).await?.as_ref().map_or(0, partitions_of))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_name_has_one_topic_and_one_full_name() {
        for (text, topic, full) in [
            ("x", "public/default/x", "persistent://public/default/x"),
            ("a/b/x-partition-3", "a/b/x", "persistent://a/b/x-partition-3"),
            (
                "non-persistent://a/b/x-partition-3",
                "a/b/x~non-persistent",
                "non-persistent://a/b/x-partition-3",
            ),
            ("persistent://a/b/k=v", "a/b/k~3Dv", "persistent://a/b/k=v"),
            ("a:1/b=2/..", "a~3A1/b~3D2/~2E~2E", "persistent://a:1/b=2/.."),
            ("persistent://a/east/b/x/y", "a/east~2Fb/x~2Fy", "persistent://a/east/b/x/y"),
            ("a/b/x~non-persistent", "a/b/x~7Enon-persistent", "persistent://a/b/x~non-persistent"),
            (
                "a/b/x-partition-0-DLQ",
                "a/b/x-partition-0-DLQ",
                "persistent://a/b/x-partition-0-DLQ",
            ),
        ] {
            let parsed = PulsarTopic::parse(text).expect("valid");
            assert_eq!([parsed.topic.to_string(), parsed.to_string()], [topic, full]);
        }
        for text in ["", "b/x", "persistent://a//x", "other://a/b/x", "non-persistent://a/b/"] {
            assert!(PulsarTopic::parse(text).is_err(), "{text}");
        }
        let long = format!("non-persistent://a/b/{}", "订".repeat(100));
        let [whole, part] = [&long, &format!("{long}-partition-7")]
            .map(|text| PulsarTopic::parse(text).expect("valid"));
        assert_eq!((&whole.topic, Some(7)), (&part.topic, part.partition));
        assert_eq!(PulsarTopic::parse(&part.to_string()).expect("valid"), part);
    }
}
