//! The calls for RabbitMQ's permissions, and for the life of a virtual host's namespace.

use geminga_base::errors::Refusal;
use geminga_proto::{
    Feature,
    access::{Action, QUEUE_SUBSCRIPTION},
    names::{NamespaceName, SubscriptionName, TopicName},
    reason::Reason,
    storage::v1::AmqpDeclaration,
};
use geminga_runtime::boxed;
use prost::Message;

use super::{CoreAccess, ExtensionCaller};
use crate::session::Session;

impl CoreAccess {
    /// Lets the expressions of permissions match a queue whose name is too long for its topic. Call it once.
    pub fn resolve_long_queue_names(&self) {
        let cache = self.0.shared.metadata_cache.clone();
        self.0.shared.authorizer.set_queue_names(move |topic: &TopicName| {
            let name = SubscriptionName::parse(QUEUE_SUBSCRIPTION).ok()?;
            let found = cache.subscription(cache.topic_named(topic)?.id, &name)?;
            let declared = AmqpDeclaration::decode(found.attributes.clone()).ok()?;
            Some(declared.name).filter(|name| !name.is_empty())
        });
    }

    /// Checks that every broker keeps the names of virtual hosts apart.
    ///
    /// # Errors
    /// INVALID_REQUEST during an upgrade.
    #[boxed]
    pub async fn require_host_names(&self) -> Result<(), Refusal> {
        let shared = &self.0.shared;
        let message = "a virtual host cannot have this name until every node is upgraded";
        let level = Feature::RabbitmqAccess.level();
        shared.feature_level.check(level, message, shared.catalog.store()).await
    }

    /// Whether all spellings of a namespace's name are one virtual host, as they were before feature level 18. False if it is missing.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn shares_spellings(&self, namespace: &NamespaceName) -> Result<bool, Refusal> {
        match self.0.shared.catalog.namespace(namespace).await {
            Err(refusal)
                if matches!(refusal.reason, Reason::TenantNotFound | Reason::NamespaceNotFound) =>
            {
                Ok(false)
            }
            found => found.map(|found| !found.has_one_host_name),
        }
    }

    /// Resolves when a namespace is deleted, even if it is created again. Cancel-safe.
    #[boxed]
    pub async fn until_deleted(&self, namespace: &NamespaceName) {
        let shared = &self.0.shared;
        let (mut changes, mut known) = (shared.policies.version.subscribe(), None);
        loop {
            let created_at_ms = shared.policies.created_at_ms(namespace);
            let is_gone = match known {
                Some(_) => created_at_ms != known,
                None if created_at_ms.is_some() => false,
                // The cache may be behind its creation.
                None => self.check_namespace(namespace).await.is_err_and(|refusal| {
                    matches!(refusal.reason, Reason::NamespaceNotFound | Reason::TenantNotFound)
                }),
            };
            if is_gone {
                return;
            }
            known = created_at_ms;
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Whether the expressions of the caller's permissions apply in this namespace.
    #[must_use]
    pub fn has_amqp_expressions(
        &self,
        caller: ExtensionCaller<'_>,
        namespace: &NamespaceName,
    ) -> bool {
        self.0.shared.authorizer.has_amqp_expressions(&caller.0.caller, namespace)
    }

    /// Whether the caller has a topic permission for this exchange.
    #[must_use]
    pub fn limits_routing_keys(
        &self,
        session: &Session,
        namespace: &NamespaceName,
        exchange: &str,
    ) -> bool {
        let caller = &session.connection.pass().caller;
        self.0.shared.authorizer.limits_routing_keys(caller, namespace, exchange)
    }

    /// Checks the keys of a publish or of a binding against the caller's topic permissions. `host` is a namespace with its name.
    ///
    /// # Errors
    /// PERMISSION_DENIED, which is audited.
    pub fn check_routing_keys(
        &self,
        session: &Session,
        host: (&NamespaceName, &str),
        action: Action,
        exchange: &str,
        keys: &[&str],
    ) -> Result<(), Refusal> {
        let pass = session.connection.pass();
        self.0.shared.authorizer.check_routing_keys(pass, host, action, exchange, keys)
    }
}
