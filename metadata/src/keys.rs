//! Every key of the metadata store ("Metadata"): typed builders, prefixes, and a parser.
//!
//! Parts are joined by `/`; ids are hex of fixed width, so that the order of keys is the order of numbers. Text from outside is
//! either a parsed name or escaped here, and every prefix ends in `/`: no text reaches past its own part, and the prefix of one
//! tenant never matches another's key (S3).

use std::fmt::Write as _;

use bytes::Bytes;
use geminga_proto::{
    access::{Grant, Principal},
    ids::{Bundle, Incarnation, LedgerId, SegmentId, TopicId},
    names::{NamespaceName, SubscriptionName, TenantName, TopicName},
};

use crate::Key;

/// The meaning of a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ParsedKey {
    /// `cluster`
    Cluster,
    /// `counters/<name>`
    Counter(String),
    /// `ledgers/<id>`
    Ledger(LedgerId),
    /// `segments/<topic>/<n>/ledgers`
    SegmentList(SegmentId),
    /// `bookies/<bookie id>`
    Cookie(String),
    /// `available/<bookie id>`
    Available(String),
    /// `lost/<incarnation>`
    Lost(Incarnation),
    /// `marks/<incarnation>`
    JournalMark(Incarnation),
    /// `underreplicated/<ledger>`
    UnderReplicated(LedgerId),
    /// `brokers/<broker id>`
    Broker(String),
    /// `owners/<bundle>`
    Owner(Bundle),
    /// `pins`
    Pins,
    /// `clock`
    Clock,
    /// `active/<topic id>`
    ActiveTopic(TopicId),
    /// `tenants/<tenant>`
    Tenant(TenantName),
    /// `namespaces/<tenant>/<namespace>`
    Namespace(NamespaceName),
    /// `names/<tenant>/<namespace>/<topic>`
    TopicName(TopicName),
    /// `topics/<id>`
    Topic(TopicId),
    /// `subs/<topic>/<name>`
    Subscription(TopicId, SubscriptionName),
    /// `groups/<tenant>/<namespace>/<group id>`
    KafkaGroup(NamespaceName, String),
    /// `rosters/<tenant>/<namespace>/<group>`
    Roster(NamespaceName, SubscriptionName),
    /// `mirrors/<mirror>/<part>`
    Mirror(String, String),
    /// `paired`
    Paired,
    /// `catalogs/<tenant>/<namespace>`
    CatalogVersion(NamespaceName),
    /// `amqp/routers`
    AmqpRouters,
    /// `amqp/<tenant>/<namespace>/<exchanges, queues, bindings, policies or host>/<name>`
    Amqp(NamespaceName, AmqpEntry, String),
    /// `draining/brokers/<broker id>`
    DrainingBroker(String),
    /// `draining/bookies/<bookie id>`
    DrainingBookie(String),
    /// `elections/<role>`
    Election(String),
    /// `locks/replication/<ledger>`
    ReplicationLock(LedgerId),
    /// `pauses/auto-recovery`
    AutoRecoveryPause,
    /// `policies/cluster`
    ClusterPolicies,
    /// `policies/amqp`
    AmqpGlobalParameters,
    /// `generation/<uuid>`
    Generation(String),
    /// `changes/<uuid>`
    Changes(String),
    /// `restores/<generation>/<note>`
    RestoreNote(u8, String),
    /// `settled/<incarnation>`
    SettledLimbo(Incarnation),
    /// `backup`
    Backup,
    /// `object-stores/<purpose>`
    ObjectStore(String),
    /// `object-stores/<purpose>/<broker id>`
    ObjectStoreVote(String, String),
    /// `access/principals/<name>`
    Principal(Principal),
    /// `access/grants/<principal>/<role>/<scope>`
    Grant(Grant),
    /// `access/permissions/<principal>/<namespace>`
    AmqpPermissions(Principal, NamespaceName),
    /// `access/kafka/<principal>/<namespace>/<entry>`
    KafkaAcl(Principal, NamespaceName, String),
    /// `access/version`
    AccessVersion,
    /// `secrets/relay`
    RelayKey,
    /// `staging/state`
    StagingState,
    /// `staging/pins/<ledger>`
    StagingPin(LedgerId),
}

/// A kind of key in a namespace's AMQP topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AmqpEntry {
    Exchange,
    Queue,
    Binding,
    Policy,
    /// The settings of the virtual host.
    Host,
}

impl AmqpEntry {
    const ALL: [Self; 5] = [Self::Exchange, Self::Queue, Self::Binding, Self::Policy, Self::Host];

    fn as_str(self) -> &'static str {
        match self {
            Self::Exchange => "exchanges",
            Self::Queue => "queues",
            Self::Binding => "bindings",
            Self::Policy => "policies",
            Self::Host => "host",
        }
    }
}

/// Every key.
#[must_use]
pub fn all() -> Key {
    key(String::new())
}

/// The cluster's identity, generation, feature level and bundle count. Never deleted.
#[must_use]
pub fn cluster() -> Key {
    key("cluster".to_owned())
}

/// A counter that ids come from. Never deleted.
#[must_use]
pub fn counter(name: &str) -> Key {
    key(format!("counters/{}", escape(name)))
}

/// The prefix of all access control keys.
#[must_use]
pub fn access() -> Key {
    key("access/".to_owned())
}

/// A counter of the changes below [`access`]. Never deleted, so that no grant lands after it was taken back (MD3).
#[must_use]
pub fn access_version() -> Key {
    key("access/version".to_owned())
}

/// A principal's tokens and state.
#[must_use]
pub fn principal(name: &Principal) -> Key {
    key(format!("access/principals/{}", escape(name.as_str())))
}

/// A principal's permissions in a virtual host, in RabbitMQ's form.
#[must_use]
pub fn amqp_permissions(name: &Principal, namespace: &NamespaceName) -> Key {
    key(format!("access/permissions/{}/{}", escape(name.as_str()), escape(&namespace.to_string())))
}

/// A Kafka ACL entry that is no grant.
#[must_use]
pub fn kafka_acl(name: &Principal, namespace: &NamespaceName, entry: &str) -> Key {
    let (name, namespace) = (escape(name.as_str()), escape(&namespace.to_string()));
    key(format!("access/kafka/{name}/{namespace}/{}", escape(entry)))
}

/// A grant.
#[must_use]
pub fn grant(Grant { principal, role, scope }: &Grant) -> Key {
    key(format!(
        "access/grants/{}/{role}/{}",
        escape(principal.as_str()),
        escape(&scope.to_string())
    ))
}

/// The secret with which brokers authenticate each other when they have no certificates (S2). It is in no backup.
#[must_use]
pub fn relay_key() -> Key {
    key("secrets/relay".to_owned())
}

/// A ledger's metadata.
#[must_use]
pub fn ledger(ledger: LedgerId) -> Key {
    key(format!("ledgers/{:016x}", ledger.0))
}

/// All ledgers, in the order of their ids.
#[must_use]
pub fn ledgers() -> Key {
    key("ledgers/".to_owned())
}

/// The ledger list of a segment.
#[must_use]
pub fn segment_list(segment: SegmentId) -> Key {
    key(format!("segments/{:016x}/{:08x}/ledgers", segment.topic.0, segment.segment))
}

/// The ledger lists of all segments.
#[must_use]
pub fn segment_lists() -> Key {
    key("segments/".to_owned())
}

/// The ledger lists of a topic's segments, in the order of their numbers.
#[must_use]
pub fn segment_lists_of(topic: TopicId) -> Key {
    key(format!("segments/{:016x}/", topic.0))
}

/// A bookie's cookie (D7).
#[must_use]
pub fn cookie(bookie: &str) -> Key {
    key(format!("bookies/{}", escape(bookie)))
}

/// All cookies.
#[must_use]
pub fn cookies() -> Key {
    key("bookies/".to_owned())
}

/// A bookie's registration, under its lease.
#[must_use]
pub fn available(bookie: &str) -> Key {
    key(format!("available/{}", escape(bookie)))
}

/// All registered bookies.
#[must_use]
pub fn availables() -> Key {
    key("available/".to_owned())
}

/// The mark that an incarnation is gone for good (A1, D7).
#[must_use]
pub fn lost(incarnation: Incarnation) -> Key {
    key(format!("lost/{:08x}", incarnation.0))
}

/// The progress of an incarnation's journal (D4).
#[must_use]
pub fn journal_mark(incarnation: Incarnation) -> Key {
    key(format!("marks/{:08x}", incarnation.0))
}

/// All lost incarnations.
#[must_use]
pub fn losts() -> Key {
    key("lost/".to_owned())
}

/// The listing of a ledger that lacks copies.
#[must_use]
pub fn under_replicated(ledger: LedgerId) -> Key {
    key(format!("underreplicated/{:016x}", ledger.0))
}

/// All ledgers that lack copies.
#[must_use]
pub fn under_replicateds() -> Key {
    key("underreplicated/".to_owned())
}

/// A broker's registration, under its lease.
#[must_use]
pub fn broker(broker: &str) -> Key {
    key(format!("brokers/{}", escape(broker)))
}

/// All registered brokers.
#[must_use]
pub fn brokers() -> Key {
    key("brokers/".to_owned())
}

/// The claim on a bundle, under the owner's lease (O1).
#[must_use]
pub fn owner(bundle: Bundle) -> Key {
    key(format!("owners/{:08x}", bundle.0))
}

/// All claims, in the order of the bundles.
#[must_use]
pub fn owners() -> Key {
    key("owners/".to_owned())
}

/// The bundles that the load balancer has placed (O7). It is in no backup.
#[must_use]
pub fn pins() -> Key {
    key("pins".to_owned())
}

/// The recent jumps forward of the clocks that have stamped messages.
#[must_use]
pub fn clock() -> Key {
    key("clock".to_owned())
}

/// The time until which a topic is active (O4). It is in no backup.
#[must_use]
pub fn active_topic(topic: TopicId) -> Key {
    key(format!("active/{:016x}", topic.0))
}

/// All active topics.
#[must_use]
pub fn active_topics() -> Key {
    key("active/".to_owned())
}

/// A tenant.
#[must_use]
pub fn tenant(tenant: &TenantName) -> Key {
    key(format!("tenants/{tenant}"))
}

/// All tenants.
#[must_use]
pub fn tenants() -> Key {
    key("tenants/".to_owned())
}

/// A namespace.
#[must_use]
pub fn namespace(namespace: &NamespaceName) -> Key {
    key(format!("namespaces/{namespace}"))
}

/// All namespaces of a tenant.
#[must_use]
pub fn namespaces_of(tenant: &TenantName) -> Key {
    key(format!("namespaces/{tenant}/"))
}

/// All namespaces of all tenants.
#[must_use]
pub fn namespaces() -> Key {
    key("namespaces/".to_owned())
}

/// From a topic's name to its id.
#[must_use]
pub fn topic_name(topic: &TopicName) -> Key {
    key(format!("names/{topic}"))
}

/// The names of all topics of a namespace.
#[must_use]
pub fn topic_names_of(namespace: &NamespaceName) -> Key {
    key(format!("names/{namespace}/"))
}

/// The names of all topics.
#[must_use]
pub fn topic_names() -> Key {
    key("names/".to_owned())
}

/// A topic.
#[must_use]
pub fn topic(topic: TopicId) -> Key {
    key(format!("topics/{:016x}", topic.0))
}

/// All topics, in the order of their ids.
#[must_use]
pub fn topics() -> Key {
    key("topics/".to_owned())
}

/// A subscription (C6).
#[must_use]
pub fn subscription(topic: TopicId, subscription: &SubscriptionName) -> Key {
    key(format!("subs/{:016x}/{subscription}", topic.0))
}

/// All subscriptions of a topic, in the order of their names.
#[must_use]
pub fn subscriptions_of(topic: TopicId) -> Key {
    key(format!("subs/{:016x}/", topic.0))
}

/// All subscriptions of all topics.
#[must_use]
pub fn subscriptions() -> Key {
    key("subs/".to_owned())
}

/// The members of a Kafka group. It is in no backup.
#[must_use]
pub fn kafka_group(namespace: &NamespaceName, id: &str) -> Key {
    key(format!("groups/{namespace}/{}", escape(id)))
}

/// All Kafka groups that have members.
#[must_use]
pub fn kafka_groups() -> Key {
    key("groups/".to_owned())
}

/// All mirrors.
#[must_use]
pub fn mirrors() -> Key {
    key("mirrors/".to_owned())
}

/// All parts of a mirror.
#[must_use]
pub fn mirror(name: &str) -> Key {
    key(format!("mirrors/{}/", escape(name)))
}

/// A mirror's definition, its last round, or one of its topics, groups or ACL entries.
#[must_use]
pub fn mirror_part(name: &str, part: &str) -> Key {
    key(format!("mirrors/{}/{}", escape(name), escape(part)))
}

/// The part of a mirror that each of its rounds writes.
pub const MIRROR_ROUND: &str = "round";

/// The namespaces that have ever been mirrored between two clusters (SB1). Never deleted.
#[must_use]
pub fn paired() -> Key {
    key("paired".to_owned())
}

/// Written with each change of such a namespace's catalog, except by its mirror. Never deleted.
#[must_use]
pub fn catalog_version(namespace: &NamespaceName) -> Key {
    key(format!("catalogs/{namespace}"))
}

/// The members and locks of a group without a coordinator. It is in no backup.
#[must_use]
pub fn roster(namespace: &NamespaceName, group: &SubscriptionName) -> Key {
    key(format!("rosters/{namespace}/{group}"))
}

/// The rosters of all groups.
#[must_use]
pub fn rosters() -> Key {
    key("rosters/".to_owned())
}

/// The AMQP topology of all namespaces, and its routers.
#[must_use]
pub fn amqp() -> Key {
    key("amqp/".to_owned())
}

/// The brokers that route AMQP messages. Its revision is the version of the topology. Never deleted.
#[must_use]
pub fn amqp_routers() -> Key {
    key("amqp/routers".to_owned())
}

/// The AMQP topology of a namespace.
#[must_use]
pub fn amqp_of(namespace: &NamespaceName) -> Key {
    key(format!("amqp/{namespace}/"))
}

/// An exchange, a queue or a binding.
#[must_use]
pub fn amqp_entry(namespace: &NamespaceName, entry: AmqpEntry, name: &str) -> Key {
    key(format!("amqp/{namespace}/{}/{}", entry.as_str(), escape(name)))
}

/// The request to drain a broker, which then gives up its bundles.
#[must_use]
pub fn draining_broker(broker: &str) -> Key {
    key(format!("draining/brokers/{}", escape(broker)))
}

/// All brokers that are to give their bundles away.
#[must_use]
pub fn draining_brokers() -> Key {
    key("draining/brokers/".to_owned())
}

/// The request to drain a bookie, with its progress (DC1).
#[must_use]
pub fn draining_bookie(bookie: &str) -> Key {
    key(format!("draining/bookies/{}", escape(bookie)))
}

/// All bookies that are to give their ledgers away.
#[must_use]
pub fn draining_bookies() -> Key {
    key("draining/bookies/".to_owned())
}

/// The process that does the work of a role, under its lease (A1).
#[must_use]
pub fn election(role: &str) -> Key {
    key(format!("elections/{}", escape(role)))
}

/// The bookie that replicates a ledger, under its lease: this only saves work (A2).
#[must_use]
pub fn replication_lock(ledger: LedgerId) -> Key {
    key(format!("locks/replication/{:016x}", ledger.0))
}

/// Set by an operator, under a lease of at most 1 h: nothing is declared lost and nothing is replicated (A1).
#[must_use]
pub fn auto_recovery_pause() -> Key {
    key("pauses/auto-recovery".to_owned())
}

/// Retention and offload of the whole cluster.
#[must_use]
pub fn cluster_policies() -> Key {
    key("policies/cluster".to_owned())
}

/// RabbitMQ's global parameters, such as the cluster's name.
#[must_use]
pub fn amqp_global_parameters() -> Key {
    key("policies/amqp".to_owned())
}

/// Exists as long as the store belongs to one generation of the cluster (G4).
#[must_use]
pub fn generation(uuid: &str) -> Key {
    key(format!("generation/{}", escape(uuid)))
}

/// The change counter of one generation of the cluster (G6).
#[must_use]
pub fn changes(uuid: &str) -> Key {
    key(format!("changes/{}", escape(uuid)))
}

/// A fact that the restore of this generation has found, kept for a run that continues it (G5).
#[must_use]
pub fn restore_note(generation: u8, note: &str) -> Key {
    key(format!("restores/{generation:02x}/{}", escape(note)))
}

/// The limbo bound of an incarnation that is settled (D8).
#[must_use]
pub fn settled_limbo(incarnation: Incarnation) -> Key {
    key(format!("settled/{:08x}", incarnation.0))
}

/// The newest backup.
#[must_use]
pub fn backup() -> Key {
    key("backup".to_owned())
}

/// The cluster's object stores, and the votes for other ones.
#[must_use]
pub fn object_stores() -> Key {
    key("object-stores/".to_owned())
}

/// The marker of the cluster's object store for a purpose (X6).
#[must_use]
pub fn object_store(purpose: &str) -> Key {
    key(format!("object-stores/{}", escape(purpose)))
}

/// The marker that a broker sees in place of the cluster's, under its lease (X7).
#[must_use]
pub fn object_store_vote(purpose: &str, broker: &str) -> Key {
    key(format!("object-stores/{}/{}", escape(purpose), escape(broker)))
}

/// The generation and the lower bound of staging objects (DL3). Never deleted.
#[must_use]
pub fn staging_state() -> Key {
    key("staging/state".to_owned())
}

/// The oldest generation of staging objects that a ledger may refer to (DL2).
#[must_use]
pub fn staging_pin(ledger: LedgerId) -> Key {
    key(format!("staging/pins/{:016x}", ledger.0))
}

/// The pins of all ledgers.
#[must_use]
pub fn staging_pins() -> Key {
    key("staging/pins/".to_owned())
}

/// Parses a key. None for bytes that no builder in this module produces.
#[must_use]
pub fn parse(key: &Key) -> Option<ParsedKey> {
    let text = std::str::from_utf8(&key.0).ok()?;
    let Some((kind, rest)) = text.split_once('/') else {
        return match text {
            "cluster" => Some(ParsedKey::Cluster),
            "backup" => Some(ParsedKey::Backup),
            "clock" => Some(ParsedKey::Clock),
            "paired" => Some(ParsedKey::Paired),
            "pins" => Some(ParsedKey::Pins),
            _ => None,
        };
    };
    Some(match kind {
        "access" => match rest.split('/').collect::<Vec<_>>()[..] {
            ["version"] => ParsedKey::AccessVersion,
            ["principals", name] => ParsedKey::Principal(Principal::parse(&unescape(name)?).ok()?),
            ["permissions", name, namespace] => ParsedKey::AmqpPermissions(
                Principal::parse(&unescape(name)?).ok()?,
                NamespaceName::parse(&unescape(namespace)?).ok()?,
            ),
            ["kafka", name, namespace, entry] => ParsedKey::KafkaAcl(
                Principal::parse(&unescape(name)?).ok()?,
                NamespaceName::parse(&unescape(namespace)?).ok()?,
                unescape(entry)?,
            ),
            ["grants", name, role, scope] => {
                ParsedKey::Grant(Grant::parse(&unescape(name)?, role, &unescape(scope)?).ok()?)
            }
            _ => return None,
        },
        "secrets" if rest == "relay" => ParsedKey::RelayKey,
        "staging" if rest == "state" => ParsedKey::StagingState,
        "staging" => ParsedKey::StagingPin(LedgerId(hex_64(rest.strip_prefix("pins/")?)?)),
        "counters" => ParsedKey::Counter(unescape(rest)?),
        "ledgers" => ParsedKey::Ledger(LedgerId(hex_64(rest)?)),
        "segments" => {
            let (topic, rest) = rest.split_once('/')?;
            let segment = hex_32(rest.strip_suffix("/ledgers")?)?;
            ParsedKey::SegmentList(SegmentId { topic: TopicId(hex_64(topic)?), segment })
        }
        "bookies" => ParsedKey::Cookie(unescape(rest)?),
        "available" => ParsedKey::Available(unescape(rest)?),
        "lost" => ParsedKey::Lost(Incarnation(hex_32(rest)?)),
        "marks" => ParsedKey::JournalMark(Incarnation(hex_32(rest)?)),
        "underreplicated" => ParsedKey::UnderReplicated(LedgerId(hex_64(rest)?)),
        "brokers" => ParsedKey::Broker(unescape(rest)?),
        "owners" => ParsedKey::Owner(Bundle(hex_32(rest)?)),
        "tenants" => ParsedKey::Tenant(TenantName::parse(rest).ok()?),
        "namespaces" => ParsedKey::Namespace(NamespaceName::parse(rest).ok()?),
        "catalogs" => ParsedKey::CatalogVersion(NamespaceName::parse(rest).ok()?),
        "names" => ParsedKey::TopicName(TopicName::parse(rest).ok()?),
        "topics" => ParsedKey::Topic(TopicId(hex_64(rest)?)),
        "active" => ParsedKey::ActiveTopic(TopicId(hex_64(rest)?)),
        "subs" => {
            let (topic, name) = rest.split_once('/')?;
            ParsedKey::Subscription(TopicId(hex_64(topic)?), SubscriptionName::parse(name).ok()?)
        }
        "groups" => {
            let (namespace, id) = rest.rsplit_once('/')?;
            ParsedKey::KafkaGroup(NamespaceName::parse(namespace).ok()?, unescape(id)?)
        }
        "mirrors" => {
            let (name, part) = rest.split_once('/')?;
            ParsedKey::Mirror(unescape(name)?, unescape(part)?)
        }
        "rosters" => {
            let (namespace, group) = rest.rsplit_once('/')?;
            let group = SubscriptionName::parse(group).ok()?;
            ParsedKey::Roster(NamespaceName::parse(namespace).ok()?, group)
        }
        "amqp" if rest == "routers" => ParsedKey::AmqpRouters,
        "amqp" => {
            let (rest, name) = rest.rsplit_once('/')?;
            let (namespace, entry) = rest.rsplit_once('/')?;
            let entry = AmqpEntry::ALL.into_iter().find(|known| known.as_str() == entry)?;
            ParsedKey::Amqp(NamespaceName::parse(namespace).ok()?, entry, unescape(name)?)
        }
        "draining" => {
            let (kind, id) = rest.split_once('/')?;
            match kind {
                "brokers" => ParsedKey::DrainingBroker(unescape(id)?),
                "bookies" => ParsedKey::DrainingBookie(unescape(id)?),
                _ => return None,
            }
        }
        "elections" => ParsedKey::Election(unescape(rest)?),
        "locks" => {
            ParsedKey::ReplicationLock(LedgerId(hex_64(rest.strip_prefix("replication/")?)?))
        }
        "pauses" => (rest == "auto-recovery").then_some(ParsedKey::AutoRecoveryPause)?,
        "policies" if rest == "amqp" => ParsedKey::AmqpGlobalParameters,
        "policies" => (rest == "cluster").then_some(ParsedKey::ClusterPolicies)?,
        "generation" => ParsedKey::Generation(unescape(rest)?),
        "changes" => ParsedKey::Changes(unescape(rest)?),
        "restores" => {
            let (generation, note) = rest.split_once('/')?;
            ParsedKey::RestoreNote(u8::try_from(hex(generation, 2)?).ok()?, unescape(note)?)
        }
        "object-stores" => match rest.split_once('/') {
            Some((purpose, id)) => ParsedKey::ObjectStoreVote(unescape(purpose)?, unescape(id)?),
            None => ParsedKey::ObjectStore(unescape(rest)?),
        },
        "settled" => ParsedKey::SettledLimbo(Incarnation(hex_32(rest)?)),
        _ => return None,
    })
}

fn key(text: String) -> Key {
    Key(Bytes::from(text))
}

/// Everything outside `[A-Za-z0-9._~-]` becomes `%` and two hex digits; the empty text becomes a lone `%`.
fn escape(text: &str) -> String {
    if text.is_empty() {
        return "%".to_owned();
    }
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if plain(byte) {
            out.push(char::from(byte));
        } else {
            write!(out, "%{byte:02x}").expect("a String takes any text");
        }
    }
    out
}

fn unescape(text: &str) -> Option<String> {
    if text == "%" {
        return Some(String::new());
    }
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&first, tail)) = rest.split_first() {
        rest = tail;
        if first == b'%' {
            let (digits, tail) = rest.split_at_checked(2)?;
            out.push(u8::try_from(hex(std::str::from_utf8(digits).ok()?, 2)?).ok()?);
            rest = tail;
        } else {
            out.push(first);
        }
    }
    let out = String::from_utf8(out).ok()?;
    // Each text has one key, so an escape that was not needed is refused.
    (escape(&out) == text).then_some(out)
}

fn plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'~' | b'-')
}

fn hex(text: &str, digits: usize) -> Option<u64> {
    let canonical = |b: u8| b.is_ascii_digit() || (b'a'..=b'f').contains(&b);
    if text.len() != digits || !text.bytes().all(canonical) {
        return None;
    }
    u64::from_str_radix(text, 16).ok()
}

fn hex_64(text: &str) -> Option<u64> {
    hex(text, 16)
}

fn hex_32(text: &str) -> Option<u32> {
    hex(text, 8).and_then(|number| u32::try_from(number).ok())
}

#[cfg(test)]
mod tests;
