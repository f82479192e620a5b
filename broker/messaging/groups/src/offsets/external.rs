//! The subscriptions and the configuration of groups that a protocol coordinates itself.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt, stream};
use geminga_base::errors::Refusal;
use geminga_catalog::{NewSubscriptionOptions, PolicyScope, Start, State, Subscription, Topic};
use geminga_core::{Session, WithDetail, lifecycle, relay, relay::batch::SEGMENTS_AT_ONCE};
use geminga_proto::{
    Feature,
    access::{Action, Scope},
    admin::v1::{
        CreateSubscriptionRequest, DeleteSubscriptionRequest, SetPoliciesRequest,
        UpdateSubscriptionRequest,
    },
    internal::v1::segment_request::SeekSegment,
    names::{NamespaceName, SubscriptionName, TopicName},
    reason::Reason,
    v1::{ReadFrom, SubscriptionSettings, SubscriptionStart, SubscriptionType, read_from::From},
};
use geminga_runtime::boxed;

use crate::ConsumerGroups;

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

fn attributes_of_level(reads_uncommitted: bool) -> Bytes {
    let mark = if reads_uncommitted {
        Subscription::UNCOMMITTED_MARK
    } else {
        Subscription::COMMITTED_MARK
    };
    Bytes::from_static(mark)
}

impl ConsumerGroups {
    /// Creates a subscription that belongs to a group until a native consumer uses it. An existing one is returned whatever its start
    /// and, without `settings`, whatever its settings. Only a share group `reads_uncommitted`.
    ///
    /// # Errors
    /// As `create_subscription`.
    #[boxed]
    pub async fn create_group_subscription(
        &self,
        session: &Session,
        topic: &Topic,
        name: &SubscriptionName,
        start: GroupStart,
        settings: Option<&SubscriptionSettings>,
        reads_uncommitted: bool,
    ) -> Result<Subscription, Refusal> {
        let (shared, settings) = (&self.core, settings.map(geminga_catalog::settings).transpose()?);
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
        let has_level = shared.feature_level.get() >= Feature::KafkaProvisioning.level()
            && request.settings.as_ref().is_some_and(|it| it.r#type() == SubscriptionType::Shared);
        let attributes = if reserves {
            Bytes::from_static(Subscription::RESERVED_MARK)
        } else if has_level || reads_uncommitted {
            attributes_of_level(reads_uncommitted)
        } else {
            Bytes::new()
        };
        let beginning = NewSubscriptionOptions {
            of_group: true,
            attributes,
            ..NewSubscriptionOptions::new(stored_start, true)
        };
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
        let made = session.administer(&request, create).await?;
        let cached = || shared.metadata_cache.subscription(topic.id, name);
        let is_made =
            |found: Subscription| found.state == State::Ready && (reserves || !found.is_reserved());
        session.until_subscriptions(|| cached().is_some_and(is_made)).await;
        Ok(made)
    }

    /// Sets whether a share group's subscription gets the messages of open and of aborted transactions. From then on it
    /// follows the level of its group. Only for feature level 18 or later.
    ///
    /// # Errors
    /// BUSY if a native consumer has adopted it; as `update_subscription`.
    #[boxed]
    pub async fn set_reads_uncommitted(
        &self,
        session: &Session,
        topic: &Topic,
        name: &SubscriptionName,
        reads_uncommitted: bool,
    ) -> Result<(), Refusal> {
        let request = UpdateSubscriptionRequest {
            topic: topic.name.to_string(),
            name: name.to_string(),
            ..Default::default()
        };
        let request = WithDetail(request, ("reads_uncommitted", reads_uncommitted));
        let edit = move |found: &mut Subscription| {
            if !found.is_of_share_group() {
                return Err(has_changed());
            }
            found.attributes = attributes_of_level(reads_uncommitted);
            Ok(())
        };
        let update = lifecycle::update_subscription(&self.core, topic, name, edit);
        session.administer(&request, update).await.map(drop)
    }

    /// Deletes a subscription unless it has changed since it was read: a native consumer may have adopted it.
    ///
    /// # Errors
    /// BUSY if it has changed; as `delete_subscription`.
    #[boxed]
    pub async fn delete_group_subscription(
        &self,
        session: &Session,
        topic: &Topic,
        found: &Subscription,
    ) -> Result<(), Refusal> {
        let (shared, name) = (&self.core, &found.name);
        let request =
            DeleteSubscriptionRequest { topic: topic.name.to_string(), name: name.to_string() };
        let delete = async {
            if !shared.catalog.mark_deleting_if_unchanged(found).await? {
                return Err(has_changed());
            }
            lifecycle::delete_subscription(shared, topic, name).await
        };
        session.administer(&request, delete).await?;
        session
            .until_subscriptions(|| shared.metadata_cache.subscription(topic.id, name).is_none())
            .await;
        Ok(())
    }

    /// # Errors
    /// PERMISSION_DENIED unless the caller may describe the namespace; NAMESPACE_NOT_FOUND.
    #[boxed]
    pub async fn group_config(
        &self,
        session: &Session,
        namespace: &NamespaceName,
        group: &str,
    ) -> Result<GroupConfig, Refusal> {
        session.authorize(Action::Describe, Scope::Namespace(namespace.clone()))?;
        Box::pin(self.core.catalog.group_configs(namespace, group)).await
    }

    /// Edits a group's configuration. `edit` may run more than once. The audit log gets `detail`.
    ///
    /// # Errors
    /// PERMISSION_DENIED unless the caller may configure the namespace; INVALID_REQUEST if the namespace's record is full.
    pub async fn change_group_config(
        &self,
        session: &Session,
        namespace: &NamespaceName,
        group: &str,
        detail: &GroupConfig,
        edit: impl Fn(&mut GroupConfig) + Send + Sync,
    ) -> Result<(), Refusal> {
        let (shared, scope) = (&self.core, namespace.to_string());
        let request =
            WithDetail(SetPoliciesRequest { scope, ..Default::default() }, (group, detail));
        let change = async {
            let message = "groups cannot be configured until every node is upgraded";
            let store = shared.catalog.store();
            shared.feature_level.check(Feature::KafkaApplications.level(), message, store).await?;
            shared.catalog.change_group_configs(namespace, group, edit).await?;
            let scope = PolicyScope::Namespace(namespace.clone());
            shared.policies.catch_up(&shared.catalog, &shared.metadata_cache, &scope).await;
            Ok(())
        };
        session.administer(&request, change).await
    }

    /// A topic and its ready subscription from the metadata cache, for a group's coordinator.
    #[must_use]
    pub fn ready_subscription(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
    ) -> Option<(Arc<Topic>, Subscription)> {
        let topic = self.core.metadata_cache.topic_named(topic)?;
        let found = self.core.metadata_cache.subscription(topic.id, name)?;
        (found.state == State::Ready).then_some((topic, found))
    }

    /// The configuration that a coordinator applies to its group.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND; an error of the metadata store.
    #[boxed]
    pub async fn group_config_unchecked(
        &self,
        namespace: &NamespaceName,
        group: &str,
    ) -> Result<GroupConfig, Refusal> {
        Box::pin(self.core.catalog.group_configs(namespace, group)).await
    }
}
