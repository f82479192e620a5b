//! Authorized operations (KIP-430): a client's rights as a set of Kafka's operations, one bit for each.

use geminga_core::kafka_acl::{
    ALTER, ALTER_CONFIGS, CLUSTER_ACTION, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS,
    IDEMPOTENT_WRITE, KafkaResource, READ, WRITE,
};
use geminga_proto::{
    access::{Action, Scope},
    names::TopicName,
};

use super::client::Client;

/// The answer to a request that does not ask.
const NOT_ASKED: i32 = i32::MIN;

impl Client {
    pub(super) fn topic_operations(&self, is_asked: bool, topic: &TopicName) -> i32 {
        let operations = [
            (READ, Action::Consume),
            (WRITE, Action::Publish),
            (CREATE, Action::Create),
            (DELETE, Action::Delete),
            (ALTER, Action::Configure),
            (DESCRIBE, Action::Lookup),
            (DESCRIBE_CONFIGS, Action::Describe),
            (ALTER_CONFIGS, Action::Configure),
        ];
        let may = |action| self.session.may(action, &Scope::Topic(topic.clone()));
        self.bits(is_asked, KafkaResource::Topic(topic), &operations, may)
    }

    /// Kafka's cluster is the namespace of the log-in, except for operating the brokers.
    pub(super) fn cluster_operations(&self, is_asked: bool) -> i32 {
        let operations = [
            (CREATE, Action::Create),
            (ALTER, Action::Grant),
            (DESCRIBE, Action::Describe),
            (CLUSTER_ACTION, Action::Operate),
            (DESCRIBE_CONFIGS, Action::Describe),
            (ALTER_CONFIGS, Action::Configure),
            (IDEMPOTENT_WRITE, Action::Publish),
        ];
        let cluster = KafkaResource::Cluster;
        if is_asked
            && self.session.has_only_kafka_acls()
            && !self.session.kafka_allows(cluster, DESCRIBE)
        {
            return 0;
        }
        self.bits(is_asked, cluster, &operations, |action| match action {
            Action::Operate => self.session.may(action, &Scope::Cluster),
            Action::Publish => self.session.may_somewhere(action),
            _ => self.session.may(action, &Scope::Namespace(self.namespace.clone())),
        })
    }

    /// `may` says whether the client may do an action on the group.
    pub(super) fn group_operations(
        &self,
        is_asked: bool,
        group: &str,
        may: impl Fn(Action) -> bool,
    ) -> i32 {
        let operations = [
            (READ, Action::Consume),
            (DELETE, Action::Delete),
            (DESCRIBE, Action::Describe),
            (DESCRIBE_CONFIGS, Action::Describe),
            (ALTER_CONFIGS, Action::Configure),
        ];
        self.bits(is_asked, KafkaResource::Group(group), &operations, may)
    }

    fn bits(
        &self,
        is_asked: bool,
        resource: KafkaResource<'_>,
        operations: &[(i8, Action)],
        may: impl Fn(Action) -> bool,
    ) -> i32 {
        if !is_asked {
            return NOT_ASKED;
        }
        let has_grants = !self.session.has_only_kafka_acls();
        let allowed = operations.iter().filter(|(operation, action)| {
            self.session.kafka_allows(resource, *operation)
                || (has_grants && may(*action) && !self.session.kafka_denies(resource, *operation))
        });
        allowed.map(|(operation, _)| 1 << operation).sum()
    }
}
