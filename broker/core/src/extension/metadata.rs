//! The metadata store, the catalog and its cache. The cache is only a hint, and decides no change (MD2).

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt, stream, stream::BoxStream};
use geminga_base::errors::Refusal;
use geminga_catalog::{MetadataCache, MetadataCost, Subscription, Topic};
use geminga_metadata::{SharedStore, Txn};
use geminga_proto::{
    ids::TopicId,
    names::{NamespaceName, SubscriptionName, TenantName, TopicName},
};
use geminga_runtime::boxed;
use tokio::sync::Notify;

use super::CoreAccess;
use crate::{lifecycle, session::BoxedCall};

impl CoreAccess {
    /// For reads of the extension's own keys. Write them with [`Self::commit`].
    #[must_use]
    pub fn store(&self) -> &SharedStore {
        self.0.shared.catalog.store()
    }

    /// False if a condition failed. The transaction itself may have caused that, so the caller reads again and decides.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn commit(&self, txn: &Txn) -> Result<bool, Refusal> {
        self.0.shared.catalog.commit(txn).await
    }

    /// Sets the memory that the extension's keys of each tenant take on a broker.
    pub fn charge_metadata(&self, bytes: BTreeMap<TenantName, u64>) {
        self.0.shared.metadata_cache.memory().set_of_extension(bytes);
    }

    /// Checks that a tenant may have keys that take this much more memory.
    ///
    /// # Errors
    /// TENANT_LIMIT.
    pub fn admit_metadata(&self, tenant: &TenantName, bytes: u64) -> Result<(), Refusal> {
        lifecycle::memory::reserve(&self.0.shared, tenant, MetadataCost::on_each_broker(bytes))
            .map(drop)
    }

    /// Checks that a namespace exists.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND; an error of the metadata store.
    #[boxed]
    pub async fn check_namespace(&self, name: &NamespaceName) -> Result<(), Refusal> {
        self.0.shared.catalog.namespace(name).await.map(drop)
    }

    pub fn topic_count<'a>(&'a self, namespace: &'a NamespaceName) -> BoxedCall<'a, usize> {
        self.0.shared.catalog.topic_count(namespace)
    }

    pub fn find_topic<'a>(&'a self, name: &'a TopicName) -> BoxedCall<'a, Option<Topic>> {
        self.0.shared.catalog.find_topic(name)
    }

    pub fn topic_by_id(&self, id: TopicId) -> BoxedCall<'_, Option<Topic>> {
        self.0.shared.catalog.topic_by_id(id)
    }

    /// A subscription in any state.
    pub fn find_subscription<'a>(
        &'a self,
        topic: TopicId,
        name: &'a SubscriptionName,
    ) -> BoxedCall<'a, Option<Subscription>> {
        self.0.shared.catalog.find_subscription(topic, name)
    }

    /// A subscription that is not being deleted; from the cache while the store is unavailable.
    pub fn subscription_of<'a>(
        &'a self,
        topic: TopicId,
        name: &'a SubscriptionName,
    ) -> BoxedCall<'a, Option<Subscription>> {
        self.0.shared.catalog.subscription_of(topic, name)
    }

    /// The result of `find`, or that of `cached` while the store is unavailable.
    ///
    /// # Errors
    /// An error of `find`.
    pub async fn found_or_cached<T>(
        &self,
        find: impl Future<Output = Result<T, Refusal>>,
        cached: impl Fn() -> Option<T>,
    ) -> Result<T, Refusal> {
        self.0.shared.catalog.found_or_seen(find, move |_: &MetadataCache| cached()).await
    }

    #[must_use]
    pub fn cached_topic(&self, id: TopicId) -> Option<Topic> {
        self.0.shared.metadata_cache.topic(id)
    }

    /// As [`Self::cached_topic`], without a copy. `read` must not block.
    pub fn with_cached_topic<T>(&self, id: TopicId, read: impl FnOnce(&Topic) -> T) -> Option<T> {
        self.0.shared.metadata_cache.with_topic(id, read)
    }

    #[must_use]
    pub fn cached_topic_named(&self, name: &TopicName) -> Option<Arc<Topic>> {
        self.0.shared.metadata_cache.topic_named(name)
    }

    #[must_use]
    pub fn cached_topic_count(&self, namespace: &NamespaceName) -> Option<usize> {
        self.0.shared.metadata_cache.topics_in(namespace)
    }

    #[must_use]
    pub fn cached_subscription(
        &self,
        topic: TopicId,
        name: &SubscriptionName,
    ) -> Option<Subscription> {
        self.0.shared.metadata_cache.subscription(topic, name)
    }

    /// Two numbers, which change with the cached topics and with the cached subscriptions.
    #[must_use]
    pub fn cache_versions(&self) -> (u64, u64) {
        let cache = &self.0.shared.metadata_cache;
        let topics = *cache.version().borrow();
        let subscriptions = *cache.subscriptions_version().borrow();
        (topics, subscriptions)
    }

    /// The number of a topic's segments, at once and after each change of the topic. It never ends.
    pub fn segment_counts(&self, id: TopicId) -> BoxStream<'static, u32> {
        let (cache, changed) = (self.0.shared.metadata_cache.clone(), Arc::new(Notify::new()));
        let following = cache.follow_topic(id, &changed);
        changed.notify_one(); // it may have grown since it was looked up
        let counts = stream::unfold(
            (cache, changed, following),
            move |(cache, changed, following)| async move {
                changed.notified().await;
                let count = cache.with_topic(id, |topic| topic.segments.len() as u32);
                Some((count.unwrap_or(0), (cache, changed, following)))
            },
        );
        counts.boxed()
    }
}
