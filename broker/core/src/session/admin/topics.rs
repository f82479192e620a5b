//! Topic administration beyond the messages of the admin API: a protocol's own attributes of a topic, and the deletion of records.

use std::{fmt::Debug, sync::Arc};

use geminga_proto::{
    access::{Action, Scope},
    admin::v1::SetPoliciesRequest,
    names::TopicName,
    storage::v1::KafkaTopic,
    v1::Policies,
};
use geminga_runtime::boxed;
use tokio::time::timeout;

use crate::{
    auth::{Authorized, DeleteRecords},
    catalog::Topic,
    errors::Refusal,
    feature_level::Feature,
    lifecycle,
    session::{Session, offsets::external::CACHE_TIMEOUT},
};

/// A change that needs the same grant as the request `R`. The audit log also gets the detail `D`.
#[derive(Debug)]
pub(in crate::session) struct WithDetail<R, D>(pub(in crate::session) R, pub(in crate::session) D);

impl<R: Authorized, D: Debug> Authorized for WithDetail<R, D> {
    fn is_change(&self) -> bool {
        true
    }

    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        let Self(request, _only_for_the_audit) = self;
        request.needs()
    }
}

impl Session {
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

    /// Edits a topic's attributes and its own policies in one write. `edit` may run more than once. The audit log gets `detail`.
    ///
    /// # Errors
    /// PERMISSION_DENIED unless the caller may configure the topic; TOPIC_NOT_FOUND; an error of `edit`.
    pub async fn configure_topic(
        &self,
        topic: &Topic,
        detail: &(impl Debug + Sync),
        edit: impl Fn(&mut KafkaTopic, &mut Policies) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<Topic, Refusal> {
        let request = SetPoliciesRequest { scope: topic.name.to_string(), ..Default::default() };
        let edit = |topic: &mut Topic| {
            edit(Arc::make_mut(&mut topic.kafka), topic.policies.get_or_insert_default().as_mut())
        };
        self.edit_topic(&WithDetail(request, detail), topic, edit).await
    }

    /// Moves the start of a segment's log forward to `below`, which the caller has checked against the end.
    ///
    /// # Errors
    /// PERMISSION_DENIED; TOPIC_NOT_FOUND, SEGMENT_NOT_FOUND.
    #[boxed]
    pub async fn delete_records(
        &self,
        topic: &Topic,
        segment: u32,
        below: u64,
    ) -> Result<Topic, Refusal> {
        let request =
            DeleteRecords { topic: topic.name.to_string(), segment, below: below.cast_signed() };
        let edit = |topic: &mut Topic| {
            topic.segment(segment)?;
            if below > topic.deleted_below(segment).0 {
                Arc::make_mut(&mut topic.kafka).deleted_below.insert(segment, below);
            }
            Ok(())
        };
        self.edit_topic(&request, topic, edit).await
    }

    async fn edit_topic(
        &self,
        request: &impl Authorized,
        topic: &Topic,
        edit: impl Fn(&mut Topic) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<Topic, Refusal> {
        let change = async {
            self.shared.require(Feature::Kafka).await?;
            self.shared.catalog.change_topic_as(self.connection.pass().is_mirror, topic, edit).await
        };
        let changed = self.administer(request, change).await?;
        self.until_cached(&changed).await;
        Ok(changed)
    }
}
