//! The subscriptions and the configuration of groups that a protocol coordinates itself.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream};
use geminga_proto::{
    KAFKA_APPLICATIONS_SINCE,
    access::{Action, Scope},
    admin::v1::{CreateSubscriptionRequest, DeleteSubscriptionRequest, SetPoliciesRequest},
    internal::v1::segment_request::SeekSegment,
    names::{NamespaceName, SubscriptionName, TopicName},
    reason::Reason,
    v1::{ReadFrom, SubscriptionSettings, SubscriptionStart, read_from::From},
};
use geminga_runtime::boxed;
use tokio::time::timeout;

use crate::{
    catalog::{self, Beginning, Start, State, Subscription, Topic},
    errors::Refusal,
    feature_level::Feature,
    lifecycle, relay,
    session::{CoreHandle, Session, admin::topics::WithDetail},
};

pub(in crate::session) const SEGMENTS_AT_ONCE: usize = 32;
/// The longest wait for the metadata cache to show a change that this broker has made.
pub(in crate::session) const CACHE_TIMEOUT: Duration = Duration::from_secs(2);

/// The names that were set for a group, with their values.
pub type GroupConfig = BTreeMap<String, String>;

/// The position at which a group's new subscription begins.
#[derive(Clone, Copy, Debug)]
pub enum GroupStart {
    Earliest,
    Latest,
    /// As `Earliest`, but [`Subscription::is_reserved`] holds until it is created again with another start.
    Reserved,
    /// Only for the type shared.
    TimeMs(u64),
}

fn has_changed() -> Refusal {
    Refusal::new(Reason::Busy, "the subscription has just changed")
}

impl Session {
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

    /// Creates a subscription that belongs to a group until a native consumer uses it. An existing one is returned whatever its start
    /// and, without `settings`, whatever its settings.
    ///
    /// # Errors
    /// As `create_subscription`.
    #[boxed]
    pub async fn create_group_subscription(
        &self,
        topic: &Topic,
        name: &SubscriptionName,
        start: GroupStart,
        settings: Option<&SubscriptionSettings>,
    ) -> Result<Subscription, Refusal> {
        let (shared, settings) = (&self.shared, settings.map(catalog::settings).transpose()?);
        let (stored_start, asked_start) = match start {
            GroupStart::Latest => (Start::Latest, SubscriptionStart::Latest),
            _ => (Start::Earliest, SubscriptionStart::Earliest),
        };
        let request = CreateSubscriptionRequest {
            topic: topic.name.to_string(),
            name: name.to_string(),
            start: asked_start.into(),
            settings,
            queue: None,
        };
        let reserves = matches!(start, GroupStart::Reserved);
        let attributes =
            if reserves { Bytes::from_static(Subscription::RESERVED_MARK) } else { Bytes::new() };
        let beginning = Beginning { of_group: true, attributes, ..(stored_start, true).into() };
        let settings = request.settings.as_ref();
        let create = async {
            shared.require(Feature::Kafka).await?;
            let GroupStart::TimeMs(ms) = start else {
                return lifecycle::create_subscription(
                    shared,
                    topic,
                    name,
                    beginning,
                    settings,
                    &[],
                )
                .await;
            };
            // No member fetches before it is Ready, and a failure leaves it Creating: so the next call seeks again.
            let begun =
                lifecycle::begin_subscription(shared, topic, name, beginning, settings, &[])
                    .await?;
            if begun.awaits_share_start() {
                let to = Some(ReadFrom { from: Some(From::TimeMs(ms)) });
                let call = SeekSegment { name: name.to_string(), to };
                let seek = |id| relay::ask(shared, id, call.clone());
                let seeks: Vec<_> = topic.segment_ids().map(seek).collect();
                // Every seek ends before a failure is returned: a late one would undo the work of a member.
                let sought: Vec<_> = stream::iter(seeks).buffered(SEGMENTS_AT_ONCE).collect().await;
                sought.into_iter().try_for_each(|reply| reply.map(drop))?;
            }
            if begun.state == State::Creating {
                lifecycle::finish_subscription(shared, topic, &begun).await?;
            }
            let made = shared.catalog.subscription_of(topic.id, name).await?;
            let is_made = |made: &Subscription| {
                made.state == State::Ready && made.settings.r#type == begun.settings.r#type
            };
            made.filter(is_made).ok_or_else(has_changed)
        };
        let made = self.administer(&request, create).await?;
        let cached = || shared.metadata_cache.subscription(topic.id, name);
        let is_made =
            |found: Subscription| found.state == State::Ready && (reserves || !found.is_reserved());
        self.until_subscriptions(|| cached().is_some_and(is_made)).await;
        Ok(made)
    }

    /// Deletes a subscription unless it has changed since it was read: a native consumer may have adopted it.
    ///
    /// # Errors
    /// BUSY if it has changed; as `delete_subscription`.
    #[boxed]
    pub async fn delete_group_subscription(
        &self,
        topic: &Topic,
        found: &Subscription,
    ) -> Result<(), Refusal> {
        let (shared, name) = (&self.shared, &found.name);
        let request =
            DeleteSubscriptionRequest { topic: topic.name.to_string(), name: name.to_string() };
        let delete = async {
            if !shared.catalog.mark_deleting_if_unchanged(found).await? {
                return Err(has_changed());
            }
            lifecycle::delete_subscription(shared, topic, name).await
        };
        self.administer(&request, delete).await?;
        self.until_subscriptions(|| shared.metadata_cache.subscription(topic.id, name).is_none())
            .await;
        Ok(())
    }

    /// # Errors
    /// PERMISSION_DENIED unless the caller may describe the namespace; NAMESPACE_NOT_FOUND.
    #[boxed]
    pub async fn group_config(
        &self,
        namespace: &NamespaceName,
        group: &str,
    ) -> Result<GroupConfig, Refusal> {
        self.authorize(Action::Describe, Scope::Namespace(namespace.clone()))?;
        Box::pin(self.shared.catalog.group_configs(namespace, group)).await
    }

    /// Edits a group's configuration. `edit` may run more than once. The audit log gets `detail`.
    ///
    /// # Errors
    /// PERMISSION_DENIED unless the caller may configure the namespace; INVALID_REQUEST if the namespace's record is full.
    pub async fn change_group_config(
        &self,
        (namespace, group): (&NamespaceName, &str),
        detail: &GroupConfig,
        edit: impl Fn(&mut GroupConfig) + Send + Sync,
    ) -> Result<(), Refusal> {
        let (shared, scope) = (&self.shared, namespace.to_string());
        let request =
            WithDetail(SetPoliciesRequest { scope, ..Default::default() }, (group, detail));
        let change = async {
            let words = "groups cannot be configured until every node is upgraded";
            let store = shared.catalog.store();
            shared.feature_level.check(KAFKA_APPLICATIONS_SINCE, words, store).await?;
            shared.catalog.change_group_configs(namespace, group, edit).await
        };
        self.administer(&request, change).await
    }
}

impl CoreHandle {
    /// A topic and its ready subscription from the metadata cache, for a group's coordinator.
    #[must_use]
    pub fn ready_subscription(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
    ) -> Option<(Arc<Topic>, Subscription)> {
        let topic = self.shared.metadata_cache.topic_named(topic)?;
        let found = self.shared.metadata_cache.subscription(topic.id, name)?;
        (found.state == State::Ready).then_some((topic, found))
    }

    /// The configuration that a coordinator applies to its group.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND; an error of the metadata store.
    #[boxed]
    pub async fn group_config(
        &self,
        namespace: &NamespaceName,
        group: &str,
    ) -> Result<GroupConfig, Refusal> {
        Box::pin(self.shared.catalog.group_configs(namespace, group)).await
    }
}
