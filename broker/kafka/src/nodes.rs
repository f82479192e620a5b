//! The brokers as Kafka clients see them, and which of them answers for a partition or a group.

use std::sync::Arc;

use geminga_kafka_protocol::{Code, messages::Node};
use geminga_proto::{
    ids::{Bundle, SegmentId},
    key_hash::key_hash,
    names::NamespaceName,
};

use super::{Kafka, client::Client, failure::Failure};
use geminga_core::{
    config::{Addressing, host_and_port},
    errors::not_owner,
    ownership::{Found, Member, Segment, View},
};

/// The one node that there is behind a front.
const FRONT: i32 = 1;
/// Java's consumer takes the numbers above for connections to coordinators.
const NODE_IDS: u32 = 1_000_000_000;

/// Where a partition is served.
pub(super) enum Place {
    Here(Arc<Segment>),
    /// By the broker at this address, to which the client cannot be sent.
    Behind(String),
}

fn node(node_id: i32, member: &Member) -> Option<Node> {
    let (host, port) = host_and_port(member.kafka_address.as_ref()?)?;
    Some(Node { node_id, host: host.to_owned(), port: port.into(), rack: None })
}

impl Kafka {
    fn is_front(&self) -> bool {
        self.config().addressing == Addressing::Front
    }

    /// It follows from the broker's name, so that it stays over a restart.
    fn node_id(&self, broker: &str) -> i32 {
        if self.is_front() { FRONT } else { (key_hash(broker.as_bytes()) % NODE_IDS).cast_signed() }
    }

    pub(super) fn own_node_id(&self) -> i32 {
        self.node_id(&self.shared.config.id)
    }

    pub(super) fn nodes(&self, view: &View) -> Vec<Node> {
        let shown =
            view.brokers.iter().filter(|(id, _)| !self.is_front() || **id == self.shared.config.id);
        shown.filter_map(|(id, member)| node(self.node_id(id), member)).collect()
    }

    /// The node that clients send a partition's requests to: its owner, or one that passes them on to an owner without a listener.
    pub(super) fn leader(&self, view: &View, id: SegmentId) -> Option<i32> {
        if self.is_front() {
            return Some(FRONT);
        }
        let address = self.shared.ownership.hint(id, 0).address;
        let owner = view.brokers.iter().find(|(_, member)| member.address == address)?;
        let stand_in = || view.preferred_for_kafka(id.bundle(self.shared.catalog.bundles()));
        Some(owner)
            .filter(|(_, member)| member.kafka_address.is_some())
            .or_else(stand_in)
            .map(|(id, _)| self.node_id(id))
    }

    fn bundle_of(&self, (namespace, group): (&NamespaceName, &str)) -> Bundle {
        Bundle(
            key_hash(format!("{namespace}/{group}").as_bytes())
                % self.shared.catalog.bundles().max(1),
        )
    }

    /// The broker that coordinates a group, by its name and address; none if that is this one.
    pub(super) fn other_coordinator(
        &self,
        group: (&NamespaceName, &str),
    ) -> Option<(String, Member)> {
        let bundle = self.bundle_of(group);
        self.shared.ownership.members().with(|view| {
            let other =
                view.preferred_for_kafka(bundle).filter(|(id, _)| **id != self.shared.config.id);
            other.map(|(id, member)| (id.clone(), member.clone()))
        })
    }

    /// The node that clients send a group's requests to.
    pub(super) fn coordinator(&self, group: (&NamespaceName, &str)) -> Option<Node> {
        match self.other_coordinator(group).filter(|_| !self.is_front()) {
            Some((id, member)) => node(self.node_id(&id), &member),
            None => {
                self.shared.ownership.members().with(|view| {
                    node(self.own_node_id(), view.brokers.get(&self.shared.config.id)?)
                })
            }
        }
    }
}

impl Client {
    /// Whether a request for another coordinator is passed on.
    pub(super) fn is_behind_front(&self) -> bool {
        self.kafka.is_front() && !self.connection.is_relayed()
    }

    /// Whether a request for this broker, or with none for any, is passed on; otherwise the client goes there itself.
    pub(super) fn is_relayed_to(&self, address: Option<&str>) -> bool {
        let is_unreachable = |member: &Member| {
            member.kafka_address.is_none()
                && address.is_none_or(|address| member.address == address)
        };
        !self.connection.is_relayed()
            && (self.kafka.is_front()
                || self
                    .shared()
                    .ownership
                    .members()
                    .with(|view| view.brokers.values().any(is_unreachable)))
    }

    /// Loads the segment if it is this broker's.
    pub(super) async fn place(&self, id: SegmentId) -> Result<Place, Failure> {
        match self.shared().ownership.find(id).await? {
            Found::Here(segment) => Ok(Place::Here(segment)),
            Found::Elsewhere(owner) if self.is_relayed_to(Some(&owner.address)) => {
                Ok(Place::Behind(owner.address))
            }
            Found::Elsewhere(owner) => Err(not_owner(id, &owner).into()),
        }
    }

    /// For a request that is not passed on.
    pub(super) async fn here(&self, id: SegmentId) -> Result<Arc<Segment>, Failure> {
        match self.place(id).await? {
            Place::Here(segment) => Ok(segment),
            Place::Behind(_) => {
                Err(Failure::new(Code::NOT_LEADER_OR_FOLLOWER, "the partition has just moved"))
            }
        }
    }
}
