//! The brokers as Kafka clients see them, and the one that answers for a partition or a group.

use std::collections::BTreeSet;

use geminga_core::{
    BrokerInfo, RouteToOwner, Session,
    config::{KAFKA, ListenerAddressing, host_and_port},
};
use geminga_kafka_protocol::{Code, messages::Node};
use geminga_proto::{ids::SegmentId, key_hash::key_hash, names::NamespaceName};

use super::{Kafka, client::Client, failure::Failure};

/// The id of the only node that clients see when all brokers share one address.
const FRONT: i32 = 1;
/// Java's consumer uses the higher numbers for connections to coordinators.
const NODE_IDS: u32 = 1_000_000_000;

impl Kafka {
    fn is_front(&self) -> bool {
        self.core.config().addressing(KAFKA) == ListenerAddressing::Front
    }

    /// The id is derived from the broker's name, so that it survives a restart.
    fn node_id(&self, broker: &str) -> i32 {
        if self.is_front() { FRONT } else { (key_hash(broker.as_bytes()) % NODE_IDS).cast_signed() }
    }

    pub(super) fn own_node_id(&self) -> i32 {
        self.node_id(self.brokers.own_id())
    }

    fn node(&self, session: &Session, broker: &BrokerInfo) -> Option<Node> {
        let endpoint = session.endpoint_of(KAFKA, broker)?;
        let (host, port) = host_and_port(&endpoint)?;
        let node_id = self.node_id(&broker.id);
        let rack = Some(broker.zone.clone()).filter(|zone| !zone.is_empty() && !self.is_front());
        Some(Node { node_id, host: host.to_owned(), port: port.into(), rack })
    }

    pub(super) fn nodes(&self, session: &Session) -> Vec<Node> {
        let is_shown = |broker: &BrokerInfo| !self.is_front() || broker.id == self.brokers.own_id();
        let shown = self.brokers.list().into_iter().filter(is_shown);
        shown.filter_map(|broker| self.node(session, &broker)).collect()
    }

    /// The node that clients send a partition's requests to.
    pub(super) fn leader(&self, id: SegmentId) -> Option<i32> {
        match self.is_front() {
            true => Some(FRONT),
            false => self.brokers.leader(id).map(|broker| self.node_id(&broker)),
        }
    }

    /// The node that serves a diskless topic's partition in this zone.
    pub(super) fn in_zone(&self, id: SegmentId, zone: &str) -> Option<i32> {
        self.brokers.in_zone(id, zone).map(|broker| self.node_id(&broker))
    }

    /// The node that serves a partition's consumers in this zone, unless that is its leader.
    pub(super) fn follower(&self, id: SegmentId, zone: &str) -> Option<i32> {
        self.brokers.follower(id, zone).map(|broker| self.node_id(&broker))
    }

    /// The broker that coordinates a group, with its id; none if that is this one.
    pub(super) fn other_coordinator(
        &self,
        (namespace, group): (&NamespaceName, &str),
    ) -> Option<(String, BrokerInfo)> {
        let broker = self.brokers.coordinator(&format!("{namespace}/{group}"))?;
        (broker.id != self.brokers.own_id()).then(|| (broker.id.clone(), broker))
    }

    /// The node that clients send a group's requests to.
    pub(super) fn coordinator(
        &self,
        session: &Session,
        group: (&NamespaceName, &str),
    ) -> Option<Node> {
        let other = self.other_coordinator(group).filter(|_| !self.is_front());
        let own = || self.brokers.list().into_iter().find(|one| one.id == self.brokers.own_id());
        self.node(session, &other.map(|(_, broker)| broker).or_else(own)?)
    }
}

impl Client {
    /// Whether a request for another coordinator is relayed.
    pub(super) fn is_behind_front(&self) -> bool {
        self.kafka.is_front() && !self.session.is_relayed()
    }

    /// The address of the owner to which a partition's requests are relayed; none if this broker owns the partition.
    pub(super) async fn relay_target(&self, id: SegmentId) -> Result<Option<String>, Failure> {
        Ok(match self.session.locate(KAFKA, id).await? {
            RouteToOwner::Local(()) => None,
            RouteToOwner::Remote(owner) => Some(owner.address),
        })
    }
}

pub(super) fn zones(nodes: &[Node]) -> BTreeSet<&str> {
    nodes.iter().filter_map(|node| node.rack.as_deref()).collect()
}

/// For a request that is not relayed.
pub(super) fn local<T>(routed: RouteToOwner<T>) -> Result<T, Failure> {
    match routed {
        RouteToOwner::Local(found) => Ok(found),
        RouteToOwner::Remote(_) => {
            Err(Failure::new(Code::NOT_LEADER_OR_FOLLOWER, "the partition has just moved"))
        }
    }
}
