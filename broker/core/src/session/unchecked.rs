//! Reads of the catalog that check no grant. A protocol decides by them what a name or an id means, and must not show the results to a
//! caller without an authorized call.

use std::{collections::BTreeMap, sync::Arc};

use geminga_base::errors::Refusal;
use geminga_catalog::{AnnotatedPolicies, AutoCreation, PolicyScope, Subscription, Topic};
use geminga_proto::{
    ids::TopicId,
    names::{NamespaceName, TopicName},
    reason::Reason,
    storage::v1::KafkaQuota,
};
use geminga_runtime::boxed;

use crate::session::CoreHandle;

impl CoreHandle {
    /// A topic from the metadata cache.
    #[must_use]
    pub fn cached_topic_unchecked(&self, name: &TopicName) -> Option<Arc<Topic>> {
        self.shared.metadata_cache.topic_named(name)
    }

    /// A topic from the metadata store, or none if its namespace has no such topic.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND, TENANT_NOT_FOUND; an error of the metadata store.
    #[boxed]
    pub async fn stored_topic_unchecked(&self, name: &TopicName) -> Result<Option<Topic>, Refusal> {
        match self.shared.catalog.topic(name).await {
            Err(refusal) if refusal.reason == Reason::TopicNotFound => Ok(None),
            found => found.map(Some),
        }
    }

    /// All subscriptions of a topic, from the metadata cache.
    pub fn subscriptions_unchecked(&self, topic: TopicId) -> impl Iterator<Item = Subscription> {
        let cache = &self.shared.metadata_cache;
        let names = cache.subscription_names(topic);
        names.into_iter().filter_map(move |name| cache.subscription(topic, &name))
    }

    /// The settings with which a namespace creates a topic on its first use.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND; an error of the metadata store.
    #[boxed]
    pub async fn auto_creation_unchecked(
        &self,
        namespace: &NamespaceName,
    ) -> Result<AutoCreation, Refusal> {
        let scope = PolicyScope::Namespace(namespace.clone());
        Ok(self.shared.catalog.scope_settings(&scope).await?.auto_creation)
    }

    /// False while no namespace has a quota for Kafka's clients. It is cheap.
    #[must_use]
    pub fn may_have_kafka_quotas(&self) -> bool {
        self.shared.policies.may_have_kafka_quotas()
    }

    /// A namespace's quotas from the policy cache, if it has any.
    #[must_use]
    pub fn kafka_quotas_unchecked(&self, namespace: &NamespaceName) -> Option<Arc<[KafkaQuota]>> {
        self.shared.policies.kafka_quotas(namespace)
    }

    /// A Kafka group's configuration from the policy cache; none if its namespace is not there.
    #[must_use]
    pub fn cached_group_config_unchecked(
        &self,
        namespace: &NamespaceName,
        group: &str,
    ) -> Option<BTreeMap<String, String>> {
        self.shared.policies.group_configs(namespace, group)
    }

    /// Pulsar's policies in the annotations of a topic and its namespace, from the caches.
    #[must_use]
    pub fn pulsar_policies_unchecked(&self, topic: &TopicName) -> AnnotatedPolicies {
        let found = self.cached_topic_unchecked(topic);
        let own = found.and_then(|found| found.pulsar_policies.as_deref().copied());
        let above = self.shared.policies.pulsar_policies(topic.namespace());
        own.unwrap_or_default().or(above.unwrap_or_default())
    }

    /// Whether this broker can offload ledgers.
    #[must_use]
    pub fn has_object_store(&self) -> bool {
        self.shared.ownership.managed().cold_storage().is_some()
    }

    /// The ensemble, the write quorum and the ack quorum of this broker's new ledgers.
    #[must_use]
    pub fn ledger_quorum(&self) -> [usize; 3] {
        let quorum = self.shared.ownership.managed().quorum();
        [quorum.ensemble(), quorum.write(), quorum.ack()]
    }

    /// The writable bookies that a new ledger needs.
    #[must_use]
    pub fn bookies_needed(&self) -> usize {
        self.shared.ownership.managed().quorum().bookies_needed()
    }
}
