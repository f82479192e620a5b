//! Asks a client's ACL entries for the operation that Kafka checks in a call. A client with native grants may also do what those allow,
//! which each step of the call checks for itself.

use std::borrow::Cow;

use geminga_core::kafka_acl::{
    DELETE, DESCRIBE, GROUP, KafkaResource, READ, TOPIC, TRANSACTIONAL_ID,
};
use geminga_kafka_protocol::{Code, Kind};
use geminga_proto::{
    access::{Action, Scope},
    names::TopicName,
};

use super::{client::Client, failure::Failure, share};

/// The operation on its group that a request needs.
pub(super) fn group_operation(kind: Kind) -> i8 {
    match kind {
        Kind::DeleteGroups | Kind::OffsetDelete | Kind::DeleteShareGroupOffsets => DELETE,
        Kind::DescribeGroups
        | Kind::ConsumerGroupDescribe
        | Kind::ShareGroupDescribe
        | Kind::OffsetFetch
        | Kind::DescribeShareGroupOffsets => DESCRIBE,
        _ => READ,
    }
}

/// The resource types on which Kafka may check Describe for a request. A DENY of Describe leaves the other operations alone.
fn described_by(kind: Kind) -> Option<&'static [i8]> {
    match kind {
        Kind::Produce
        | Kind::Fetch
        | Kind::DeleteRecords
        | Kind::DescribeProducers
        | Kind::InitProducerId
        | Kind::AddPartitionsToTxn
        | Kind::AddOffsetsToTxn
        | Kind::EndTxn
        | Kind::TxnOffsetCommit
        | Kind::JoinGroup
        | Kind::SyncGroup
        | Kind::Heartbeat
        | Kind::LeaveGroup
        | Kind::OffsetCommit
        | Kind::OffsetDelete
        | Kind::DeleteGroups
        | Kind::ShareFetch
        | Kind::ShareAcknowledge
        | Kind::AlterShareGroupOffsets
        | Kind::DeleteShareGroupOffsets => None,
        Kind::ConsumerGroupHeartbeat | Kind::ShareGroupHeartbeat => Some(&[TOPIC]),
        _ => Some(&[TOPIC, GROUP, TRANSACTIONAL_ID]),
    }
}

impl Client {
    /// The client for a request of this kind, if it differs.
    pub(super) fn for_kind(&self, kind: Kind) -> Option<Box<Self>> {
        let session = self.session.describing(described_by(kind)?)?;
        Some(Box::new(Self { session, ..self.clone() }))
    }

    /// Refuses a client that is denied the operation, or has neither an entry for it nor any native grant.
    pub(super) fn check_acl(
        &self,
        resource: KafkaResource<'_>,
        operation: i8,
    ) -> Result<(), Failure> {
        self.session.check_kafka_acl(resource, operation).map_err(|refusal| {
            let code = match resource {
                KafkaResource::Cluster => Code::CLUSTER_AUTHORIZATION_FAILED,
                KafkaResource::Topic(_) | KafkaResource::Any(TOPIC) => {
                    Code::TOPIC_AUTHORIZATION_FAILED
                }
                KafkaResource::Group(_) | KafkaResource::Any(GROUP) => {
                    Code::GROUP_AUTHORIZATION_FAILED
                }
                _ => Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            };
            Failure::new(code, refusal.message)
        })
    }

    /// The client for the steps of a call that Kafka allows by this one operation. If its entries allow that, no step is refused.
    /// Otherwise it is this client.
    pub(super) fn lent(&self, resource: KafkaResource<'_>, operation: i8) -> Cow<'_, Self> {
        match self.session.lent_by_kafka_acl(resource, operation) {
            Some(session) => Cow::Owned(Self { session, ..self.clone() }),
            None => Cow::Borrowed(self),
        }
    }

    /// [`Self::lent`] after [`Self::check_acl`].
    pub(super) fn admitted(
        &self,
        resource: KafkaResource<'_>,
        operation: i8,
    ) -> Result<Cow<'_, Self>, Failure> {
        self.check_acl(resource, operation)?;
        Ok(self.lent(resource, operation))
    }

    /// The client for a request about a configuration. That of brokers belongs to the cluster.
    pub(super) fn for_configs(
        &self,
        (resource_type, name): (i8, &str),
        operation: i8,
    ) -> Result<Cow<'_, Self>, Failure> {
        match resource_type {
            TOPIC => Ok(self.lent(KafkaResource::Topic(&self.name_of(name)?), operation)),
            share::GROUP => self.admitted(KafkaResource::Group(name), operation),
            _ => self.admitted(KafkaResource::Cluster, operation),
        }
    }

    /// Whether the client's entries allow this with a group, whichever topics the group reads.
    pub(super) fn has_group_acl(&self, group: &str, action: Action) -> bool {
        let operation = match action {
            Action::Consume => READ,
            Action::Describe => DESCRIBE,
            Action::Delete => DELETE,
            _ => return false,
        };
        self.session.kafka_allows(KafkaResource::Group(group), operation)
    }

    /// For a call in which Kafka checks Describe on a topic, and whose steps need an operation that implies it unless it is denied.
    pub(super) fn check_not_hidden(&self, topic: &TopicName) -> Result<(), Failure> {
        let scope = Scope::Topic(topic.clone());
        if self.session.hides(Action::Lookup, &scope) {
            self.session.authorize(Action::Lookup, scope)?;
        }
        Ok(())
    }

    /// The newer protocols of groups name topics in their answers, so Kafka demands Describe on those.
    pub(super) fn check_visible<'a>(
        &self,
        topics: impl Iterator<Item = &'a String>,
    ) -> Result<(), Failure> {
        for topic in topics.filter_map(|name| self.name_of(name).ok()) {
            self.session.authorize(Action::Lookup, Scope::Topic(topic))?;
        }
        Ok(())
    }
}
