//! Finds topics, the brokers that serve a protocol, and the broker that owns a segment.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::StreamExt;
use geminga_base::{
    config::ListenerAddressing,
    errors::{Refusal, not_owner},
};
use geminga_catalog::{Subscription, Topic};
use geminga_ownership::{ClusterMember, PlacementView, Segment, SegmentLocation};
use geminga_proto::{
    access::{Action, Scope},
    admin::v1::LocateTopicRequest,
    ids::{Bundle, SegmentId, TopicId},
    key_hash::key_hash,
    names::{NamespaceName, SubscriptionName, TopicName},
    reason::Reason,
    v1::Policies,
};
use geminga_runtime::{boxed, watch};
use tokio::time::timeout;

use super::{BoxedCall, CoreHandle, Session};
use crate::{
    context::{BrokerContext, SharedContext},
    lifecycle,
};

/// Topics that are copied from the metadata cache at a time.
const PAGE: usize = 1_000;

/// The route to a segment. A client that can reach the owner itself gets NOT_OWNER instead, unless the topic is diskless.
#[derive(Debug)]
pub enum RouteToOwner<T> {
    /// This broker owns the segment.
    Local(T),
    /// The request must be relayed to the owner.
    Remote(OwningBroker),
}

/// The broker that owns a segment.
#[derive(Clone, Debug)]
pub struct OwningBroker {
    pub segment: SegmentId,
    /// The address for other brokers.
    pub address: String,
}

impl<T> RouteToOwner<T> {
    pub fn map<U>(self, local: impl FnOnce(T) -> U) -> RouteToOwner<U> {
        match self {
            Self::Local(found) => RouteToOwner::Local(local(found)),
            Self::Remote(owner) => RouteToOwner::Remote(owner),
        }
    }
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerInfo {
    pub id: String,
    /// The address for other brokers.
    pub address: String,
    /// The advertised `host:port` for the protocol's clients, if it has a listener for them.
    pub endpoint: Option<String>,
    /// Empty if it is unknown.
    pub zone: String,
}

/// The registered brokers, as the clients of one protocol see them. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BrokerDirectory {
    shared: SharedContext,
    protocol: &'static str,
}

impl BrokerDirectory {
    #[must_use]
    pub fn own_id(&self) -> &str {
        &self.shared.config.id
    }

    /// Resolves when the heartbeats of the broker at this address are missing (O5), or no broker has the address. Cancel-safe.
    pub async fn silent(&self, address: &str) {
        let found = self.list().into_iter().find(|broker| broker.address == address);
        if let Some(broker) = found {
            // Each of this broker's own heartbeats names the silent ones. The first is an old one.
            let mut beats = self.shared.ownership.failure_detector().heartbeats().skip(1);
            while beats.next().await.is_some_and(|beat| !beat.silent.contains(&broker.id)) {}
        }
    }

    /// Whether this broker is known to be in this zone.
    #[must_use]
    pub fn is_own_zone(&self, zone: &str) -> bool {
        !zone.is_empty() && self.shared.ownership.managed().zone() == zone
    }

    #[must_use]
    pub fn list(&self) -> Vec<BrokerInfo> {
        self.with(|view| view.brokers.iter().map(|(id, member)| self.info(id, member)).collect())
    }

    /// Changes whenever a broker joins, drains or leaves.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.shared.ownership.members().version()
    }

    /// The id of the broker that clients send a segment's requests to: its owner, or one that relays to an owner without a listener.
    #[must_use]
    pub fn leader(&self, id: SegmentId) -> Option<String> {
        let address = self.shared.ownership.hint(id, 0).address;
        let bundle = id.bundle(self.shared.catalog.bundles());
        self.with(|view| {
            let owner = view.brokers.iter().find(|(_, member)| member.address == address)?;
            Some(owner)
                .filter(|(_, member)| member.addresses.contains_key(self.protocol))
                .or_else(|| view.preferred_for(self.protocol, bundle))
                .map(|(id, _)| id.clone())
        })
    }

    /// The id of the broker that serves the segment's readers in this zone, unless that is the [leader](Self::leader).
    #[must_use]
    pub fn follower(&self, id: SegmentId, zone: &str) -> Option<String> {
        let (shared, protocol) = (&self.shared, self.protocol);
        if zone.is_empty() || shared.config.addressing(protocol) == ListenerAddressing::Front {
            return None;
        }
        let (owner, bundle) =
            (shared.ownership.hint(id, 0).address, id.bundle(shared.catalog.bundles()));
        let is_diskless = shared.is_diskless_id(id.topic);
        self.with(|view| match is_diskless {
            true => view.follower_by_rank(protocol, bundle, &owner, zone).cloned(),
            false => view.follower(protocol, bundle, &owner, zone).cloned(),
        })
    }

    /// The zone in which a client that names this one, or none, should stay. None for an ordinary topic, and if all brokers share
    /// one address.
    #[must_use]
    pub fn zone_for<'a>(&'a self, topic: &Topic, named: &'a str) -> Option<&'a str> {
        let is_front = self.shared.config.addressing(self.protocol) == ListenerAddressing::Front;
        (!is_front && self.shared.is_diskless(topic)).then(|| self.shared.zone_of_client(named))
    }

    /// The id of the broker that serves a diskless topic's segment in this zone. Without one, clients use the [leader](Self::leader).
    #[must_use]
    pub fn in_zone(&self, id: SegmentId, zone: &str) -> Option<String> {
        let owner = self.shared.ownership.hint(id, 0).address;
        let bundle = id.bundle(self.shared.catalog.bundles());
        self.with(|view| {
            view.in_zone(self.protocol, bundle, &owner, zone).map(|(id, _)| id.clone())
        })
    }

    /// Whether every broker serves the topic's clients, since it is diskless.
    #[must_use]
    pub fn all_serve(&self, topic: TopicId) -> bool {
        self.shared.is_diskless_id(topic)
    }

    /// The broker that coordinates this key, among those with a listener.
    #[must_use]
    pub fn coordinator(&self, key: &str) -> Option<BrokerInfo> {
        let bundle = Bundle(key_hash(key.as_bytes()) % self.shared.catalog.bundles().max(1));
        self.with(|view| {
            view.preferred_for(self.protocol, bundle).map(|(id, member)| self.info(id, member))
        })
    }

    fn with<T>(&self, look: impl FnOnce(&PlacementView) -> T) -> T {
        self.shared.ownership.members().with(look)
    }

    fn info(&self, id: &str, member: &ClusterMember) -> BrokerInfo {
        let endpoint = member.addresses.get(self.protocol).cloned();
        BrokerInfo {
            id: id.to_owned(),
            address: member.address.clone(),
            endpoint,
            zone: member.zone.clone(),
        }
    }
}

/// All topics of a namespace. The cache is locked for one page at a time.
pub fn cached_topics(
    shared: &BrokerContext,
    namespace: &NamespaceName,
) -> impl Iterator<Item = Topic> {
    let page = |after: Option<&TopicName>| shared.metadata_cache.topics_of(namespace, after, PAGE);
    let pages = std::iter::successors(Some(page(None)), move |before| {
        before.get(PAGE - 1).map(|last| page(Some(&last.name)))
    });
    pages.flatten()
}

impl CoreHandle {
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.shared.catalog.cluster().id
    }

    /// The value of [`geminga_proto::CLUSTER_HEADER`]. Unlike the id, it changes with a restore.
    #[must_use]
    pub fn cluster_header(&self) -> &str {
        self.shared.authorizer.cluster()
    }

    /// A number that differs between clusters, and changes with each forced promotion (SB8). None without a pairing.
    #[must_use]
    pub fn term_header(&self) -> Option<u64> {
        let terms = self.shared.catalog.pairings().sum_of_terms()?;
        let mix = |hash: u64, byte: u8| hash.wrapping_mul(257).wrapping_add(u64::from(byte));
        Some(self.cluster_header().bytes().fold(terms, mix))
    }

    #[must_use]
    pub fn brokers(&self, protocol: &'static str) -> BrokerDirectory {
        BrokerDirectory { shared: Arc::clone(&self.shared), protocol }
    }
}

impl Session {
    /// The `host:port` at which this caller reaches a broker's listener for the protocol.
    #[must_use]
    pub fn endpoint_of(&self, protocol: &str, broker: &BrokerInfo) -> Option<String> {
        let (config, registered) = (self.config(), broker.endpoint.as_ref()?);
        Some(match (&config.dev_container, config.listener(protocol)) {
            (Some(container), Some(listener)) => {
                container.endpoint(listener, registered, self.client_address())
            }
            _ => registered.clone(),
        })
    }

    /// A topic, from the metadata cache if it is there. A missing one is created, as by a first publish.
    pub fn topic_on_first_use(&self, name: &TopicName) -> BoxedCall<'_, Topic> {
        let (request, name) = (LocateTopicRequest { name: name.to_string() }, name.clone());
        self.call_with(request, move |connection, _| async move {
            let shared = &self.shared;
            match shared.metadata_cache.topic_named(&name) {
                Some(cached) => Ok(Arc::unwrap_or_clone(cached)),
                None => lifecycle::topic_for(shared, &connection, &name, true).await,
            }
        })
    }

    /// Notes that the caller is about to publish to the topic, which then gets ready for an outage of the metadata store. Does nothing
    /// if the caller may not publish to it.
    pub fn note_producer(&self, topic: &Topic) {
        if self.may(Action::Publish, &Scope::Topic(topic.name.clone())) {
            self.shared.ownership.note_producer(topic.id);
        }
    }

    /// The topic, with a layout that has the segment `highest` if that exists by now.
    ///
    /// # Errors
    /// PERMISSION_DENIED, TOPIC_NOT_FOUND, NAMESPACE_NOT_FOUND, TENANT_NOT_FOUND.
    pub async fn lookup(&self, name: &TopicName, highest: u32) -> Result<Topic, Refusal> {
        self.check_lookup(name)?;
        self.shared.find_topic(self, name, highest).await.map(Arc::unwrap_or_clone)
    }

    pub fn check_lookup(&self, name: &TopicName) -> Result<(), Refusal> {
        let request = LocateTopicRequest { name: name.to_string() };
        self.shared.check(&self.connection, &request)
    }

    /// The topic with this id. None also if the caller may not look it up, so that its name stays hidden.
    ///
    /// # Errors
    /// METADATA_UNAVAILABLE.
    pub async fn lookup_by_id(&self, id: TopicId) -> Result<Option<Topic>, Refusal> {
        let found = match self.shared.metadata_cache.topic(id) {
            None => self.in_lookup_turn(self.shared.catalog.topic_by_id(id)).await?,
            cached => cached,
        };
        Ok(found.filter(|topic| !topic.deleting && self.is_visible(topic)))
    }

    /// The cached topics of a namespace that the caller may look up.
    pub fn visible_topics(&self, namespace: &NamespaceName) -> impl Iterator<Item = Topic> {
        cached_topics(&self.shared, namespace).filter(|topic| self.is_visible(topic))
    }

    pub(crate) fn is_visible(&self, topic: &Topic) -> bool {
        self.may(Action::Lookup, &Scope::Topic(topic.name.clone()))
    }

    /// Finds the route to a segment. Loads the segment if this broker owns it.
    ///
    /// # Errors
    /// TOPIC_NOT_FOUND, also if the caller may not look the topic up; NOT_OWNER, SEGMENT_LOADING.
    pub async fn locate(
        &self,
        protocol: &'static str,
        id: SegmentId,
    ) -> Result<RouteToOwner<()>, Refusal> {
        if self.lookup_by_id(id.topic).await?.is_none() {
            return Err(Refusal::new(Reason::TopicNotFound, "no topic has this id"));
        }
        Ok(self.shared.route(self, protocol, id).await?.map(drop))
    }

    /// A topic from the metadata cache. None if the caller may not look it up.
    #[must_use]
    pub fn cached_topic(&self, name: &TopicName) -> Option<Arc<Topic>> {
        self.shared.metadata_cache.topic_named(name).filter(|topic| self.is_visible(topic))
    }

    /// A topic from the metadata store.
    ///
    /// # Errors
    /// PERMISSION_DENIED; TOPIC_NOT_FOUND, NAMESPACE_NOT_FOUND, TENANT_NOT_FOUND.
    #[boxed]
    pub async fn stored_topic(&self, name: &TopicName) -> Result<Topic, Refusal> {
        self.check_lookup(name)?;
        lifecycle::topic_for(&self.shared, &self.connection, name, false).await
    }

    /// Waits briefly until the metadata cache has a topic as it is now, or has lost it if it is `deleting`. The caller's next request
    /// then sees its own change.
    #[boxed]
    pub async fn until_cached(&self, topic: &Topic) {
        let metadata_cache = &self.shared.metadata_cache;
        let is_cached = |_: &u64| match topic.deleting {
            true => metadata_cache.revision(topic.id).is_none(),
            false => metadata_cache.has_seen(topic.revision),
        };
        let _or_later =
            timeout(CACHE_TIMEOUT, metadata_cache.version().wait_for(is_cached)).await.map(drop);
    }

    /// Whether the broker and the namespace allow the creation of this topic on its first use.
    ///
    /// # Errors
    /// PERMISSION_DENIED; NAMESPACE_NOT_FOUND.
    #[boxed]
    pub async fn may_auto_create(&self, name: &TopicName) -> Result<bool, Refusal> {
        self.check_lookup(name)?;
        Ok(self.shared.config.auto_create_topics
            && self.shared.catalog.namespace(name.namespace()).await?.auto_create_topics)
    }

    /// The policies that are set above a topic, which need not exist.
    ///
    /// # Errors
    /// PERMISSION_DENIED; NAMESPACE_NOT_FOUND.
    #[boxed]
    pub async fn inherited_policies(&self, name: &TopicName) -> Result<Policies, Refusal> {
        self.check_lookup(name)?;
        Ok(self.shared.catalog.configured_policies_in(name.namespace()).await?.policies)
    }

    /// Whether the topic has a subscription that does not belong to a group.
    ///
    /// # Errors
    /// PERMISSION_DENIED; an error of the metadata store.
    #[boxed]
    pub async fn has_native_subscriptions(&self, topic: &Topic) -> Result<bool, Refusal> {
        self.check_lookup(&topic.name)?;
        let all = self.shared.catalog.all_subscriptions_of(topic.id).await?;
        Ok(all.iter().any(|one| one.group_seen_at_ms.is_none()))
    }

    /// A subscription from the metadata cache, in any state. None if the caller may not describe it.
    #[must_use]
    pub fn cached_subscription(
        &self,
        topic: &Topic,
        name: &SubscriptionName,
    ) -> Option<Subscription> {
        let found = self.shared.metadata_cache.subscription(topic.id, name)?;
        let scope = Scope::Subscription(topic.name.clone(), name.clone());
        self.may(Action::Describe, &scope).then_some(found)
    }

    /// As [`Self::cached_subscription`], for all subscriptions of a topic.
    pub fn cached_subscriptions(&self, topic: &Topic) -> impl Iterator<Item = Subscription> {
        let names = self.shared.metadata_cache.subscription_names(topic.id);
        names.into_iter().filter_map(|name| self.cached_subscription(topic, &name))
    }

    /// A subscription from the metadata store. None if it is missing or being deleted.
    ///
    /// # Errors
    /// PERMISSION_DENIED; an error of the metadata store.
    #[boxed]
    pub async fn stored_subscription(
        &self,
        topic: &Topic,
        name: &SubscriptionName,
    ) -> Result<Option<Subscription>, Refusal> {
        self.check_subscription(Action::Describe, &topic.name, name)?;
        self.in_lookup_turn(self.shared.catalog.subscription_of(topic.id, name)).await
    }

    /// Waits briefly for the metadata cache to show a change of subscriptions, so that the caller's next request sees it.
    pub async fn until_subscriptions(&self, are_cached: impl Fn() -> bool) {
        let mut version = self.shared.metadata_cache.subscriptions_version();
        let _or_later = timeout(CACHE_TIMEOUT, version.wait_for(|_| are_cached())).await.map(drop);
    }
}

/// The steps of a lookup that authorize nothing. Only features have the context, so no protocol can take them.
impl BrokerContext {
    /// Reads the store only if the cache lacks the topic or that segment. The caller has authorized the request.
    pub async fn find_topic(
        &self,
        session: &Session,
        name: &TopicName,
        highest: u32,
    ) -> Result<Arc<Topic>, Refusal> {
        let cached = self.metadata_cache.topic_named(name);
        if let Some(topic) = cached.filter(|topic| (highest as usize) < topic.segments.len()) {
            return Ok(topic);
        }
        let stored = lifecycle::topic_for(&session.shared, &session.connection, name, false);
        Box::pin(stored).await.map(Arc::new)
    }

    /// The addresses to which [`Self::route`] would relay for these bundles of a topic without a wait.
    pub fn relay_addresses(
        &self,
        session: &Session,
        protocol: &'static str,
        topic: &Topic,
        bundles: BTreeSet<Bundle>,
    ) -> BTreeMap<Bundle, String> {
        let mut owners = self.ownership.settled_owners(bundles);
        let mut relayed_to: BTreeSet<String> = owners.values().cloned().collect();
        relayed_to.retain(|to| {
            !session.is_relayed() && (self.is_diskless(topic) || is_unreachable(self, protocol, to))
        });
        owners.retain(|_, address| relayed_to.contains(address.as_str()));
        owners
    }

    pub async fn route(
        &self,
        session: &Session,
        protocol: &'static str,
        id: SegmentId,
    ) -> Result<RouteToOwner<Arc<Segment>>, Refusal> {
        let owner = match self.ownership.find(id).await? {
            SegmentLocation::Here(segment) => return Ok(RouteToOwner::Local(segment)),
            SegmentLocation::Elsewhere(owner) => owner,
        };
        let relays =
            || is_unreachable(self, protocol, &owner.address) || self.is_diskless_id(id.topic);
        match !session.is_relayed() && relays() {
            true => Ok(RouteToOwner::Remote(OwningBroker { segment: id, address: owner.address })),
            false => Err(not_owner(id, &owner)),
        }
    }
}

/// Whether the protocol's clients cannot connect to the broker at this address.
fn is_unreachable(shared: &BrokerContext, protocol: &'static str, address: &str) -> bool {
    let lacks_listener = |member: &ClusterMember| {
        member.address == address && !member.addresses.contains_key(protocol)
    };
    shared.config.addressing(protocol) == ListenerAddressing::Front
        || shared.ownership.members().with(|view| view.brokers.values().any(lacks_listener))
}

/// The longest wait for the metadata cache to show a change that this broker has made.
pub const CACHE_TIMEOUT: Duration = Duration::from_secs(2);
