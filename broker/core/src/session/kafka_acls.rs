//! The ACL entries of a Kafka client, which count beside its grants.

use geminga_auth::{
    AuthContext,
    kafka_acl::{KafkaCaller, KafkaResource},
};
use geminga_base::{config::BrokerAuthMode, errors::Refusal};
use geminga_proto::{
    access::{Action, Principal, Scope},
    names::NamespaceName,
};

use super::Session;

impl Session {
    fn with_pass(&self, pass: AuthContext) -> Self {
        let connection = self.connection.logged_in(pass, self.connection.tenant());
        Self { shared: self.shared.clone(), connection }
    }

    /// The same caller, as a Kafka client of this namespace.
    #[must_use]
    pub fn as_kafka_client(&self, namespace: &NamespaceName) -> Self {
        let mut pass = self.connection.pass().fork();
        pass.caller.kafka = Some(KafkaCaller::of(namespace.clone()));
        self.with_pass(pass)
    }

    /// Whether the caller's entries allow an operation. Nothing is counted or audited.
    #[must_use]
    pub fn kafka_allows(&self, resource: KafkaResource<'_>, operation: i8) -> bool {
        self.shared.authorizer.kafka_allows(&self.connection.pass().caller, resource, operation)
    }

    /// Whether a DENY entry refuses the caller an operation. Nothing is counted or audited.
    #[must_use]
    pub fn kafka_denies(&self, resource: KafkaResource<'_>, operation: i8) -> bool {
        self.config().auth.mode == BrokerAuthMode::On
            && self.shared.authorizer.kafka_denies(
                &self.connection.pass().caller,
                resource,
                operation,
            )
    }

    /// Whether a DENY entry takes this out of what a permission on a wider scope shows. Nothing is counted or audited.
    #[must_use]
    pub fn hides(&self, action: Action, scope: &Scope) -> bool {
        self.shared.authorizer.hides(&self.connection.pass().caller, action, scope)
    }

    /// The session for a call in which Kafka checks Describe on these resource types. None if that makes no difference.
    #[must_use]
    pub fn describing(&self, resource_types: &'static [i8]) -> Option<Self> {
        Some(
            self.with_pass(
                self.shared.authorizer.describing(self.connection.pass(), resource_types)?,
            ),
        )
    }

    /// Whether the caller may do nothing but what its entries allow.
    #[must_use]
    pub fn has_only_kafka_acls(&self) -> bool {
        self.config().auth.mode == BrokerAuthMode::On
            && self.shared.authorizer.has_only_kafka_acls(&self.connection.pass().caller)
    }

    /// Refuses a caller that is denied the operation, or has neither an entry for it nor any native grant. Each step still checks
    /// for itself.
    ///
    /// # Errors
    /// PERMISSION_DENIED, which is counted and audited.
    pub fn check_kafka_acl(
        &self,
        resource: KafkaResource<'_>,
        operation: i8,
    ) -> Result<(), Refusal> {
        self.shared.authorizer.check_kafka_acl(self.connection.pass(), resource, operation)
    }

    /// The session for the one call that Kafka allows by this operation, if the caller's entries allow it. It may do everything with
    /// the topic, or else in the namespace, so it must not outlast the call.
    #[must_use]
    pub fn lent_by_kafka_acl(&self, resource: KafkaResource<'_>, operation: i8) -> Option<Self> {
        let (authorizer, pass) = (&self.shared.authorizer, self.connection.pass());
        Some(self.with_pass(authorizer.lend_by_kafka_acl(pass, resource, operation)?))
    }

    /// As [`Self::lent_by_kafka_acl`] for the cluster, in a call about users that [are confined](Self::is_confined_to).
    #[must_use]
    pub fn lent_for_users(&self, operation: i8) -> Option<Self> {
        Some(
            self.with_pass(
                self.shared.authorizer.lend_for_users(self.connection.pass(), operation)?,
            ),
        )
    }

    /// Whether a user has no right outside a namespace.
    #[must_use]
    pub fn is_confined_to(&self, user: &Principal, namespace: &NamespaceName) -> bool {
        self.shared.authorizer.is_confined_to(user, namespace)
    }
}
