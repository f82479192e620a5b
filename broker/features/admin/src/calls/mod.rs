//! Administration of tenants, namespaces, topics, subscriptions, policies, tiers and the cluster. Each method is the RPC of its name
//! in `admin.proto`, which documents it.

mod first_use;
mod kafka_quotas;
mod scope_settings;
mod termination;
pub(crate) mod topics;

use geminga_auth::RequiresPermissions;
use geminga_base::errors::Refusal;
use geminga_catalog::start_of;
use geminga_core::{
    BoxedCall, Session, default_retention, lifecycle, page, relay, relay::TierProgressStream,
    rights, session_calls,
};
use geminga_maintenance::tier::check;
use geminga_proto::{
    Feature,
    access::{Action, Scope},
    admin::v1 as pb,
    internal::v1::segment_request::{Compact, DescribeCursor, OffloadTier, Verb, VerifyTier},
    names::{NamespaceName, SubscriptionName, TenantName, TopicName},
    reason::Reason,
    v1::Partitioner,
};
use geminga_subscriptions::unused::refuse_with_kafka_members;

use crate::{
    Admin, bookies, cluster, describe, doctor, ledgers, policies, splits, subscription_update, tier,
};

fn known_partitioner(number: i32) -> Result<Partitioner, Refusal> {
    number.try_into().map_err(|_| Refusal::request(format!("partitioner {number} is unknown")))
}

impl Admin {
    session_calls! {
        describe_cluster(pb::DescribeClusterRequest) -> pb::Cluster = cluster::describe;
        diagnose(pb::DiagnoseRequest) -> pb::DiagnoseResponse = doctor::diagnose;
        list_brokers(pb::ListBrokersRequest) -> pb::ListBrokersResponse = cluster::list_brokers, core;
        drain_broker(pb::DrainBrokerRequest) -> pb::DrainBrokerResponse = cluster::drain_broker;
        list_bookies(pb::ListBookiesRequest) -> pb::ListBookiesResponse = bookies::list, core;
        drain_bookie(pb::DrainBookieRequest) -> pb::DrainBookieResponse = bookies::drain, core;
        locate_topic(pb::LocateTopicRequest) -> pb::LocateTopicResponse = cluster::locate, core;
        list_ledgers(pb::ListLedgersRequest) -> pb::ListLedgersResponse = ledgers::list, core;
        describe_ledger(pb::DescribeLedgerRequest) -> pb::Ledger = ledgers::describe, core;
        get_policies(pb::GetPoliciesRequest) -> pb::PoliciesResponse = policies::get, core;
        set_policies(pb::SetPoliciesRequest) -> pb::PoliciesResponse = policies::set;
        check_policies(pb::CheckPoliciesRequest) -> pb::CheckPoliciesResponse = check::check, core;
        tier_status(pb::TierStatusRequest) -> pb::TierStatusResponse = tier::status, core;
        skip_barrier(pb::SkipBarrierRequest) -> pb::SkipBarrierResponse = geminga_subscriptions::skip_barrier, core;
        count_due_messages(pb::CountDueMessagesRequest) -> pb::CountDueMessagesResponse = geminga_subscriptions::count_due, core;
        list_delayed(pb::ListDelayedRequest) -> pb::ListDelayedResponse = geminga_subscriptions::list_delayed, core;
        cancel_delayed(pb::CancelDelayedRequest) -> pb::CancelDelayedResponse = geminga_subscriptions::cancel_delayed, core;
    }

    pub fn create_tenant<'a>(
        &'a self,
        session: &'a Session,
        request: pb::CreateTenantRequest,
    ) -> BoxedCall<'a, pb::Tenant> {
        session.call(request, |r| async move {
            let tenant = self.core.catalog.create_tenant(&TenantName::parse(&r.name)?).await?;
            let namespaces = self.core.catalog.namespace_count(&tenant.name).await?;
            Ok(describe::tenant(&tenant, Some(namespaces)))
        })
    }

    pub fn list_tenants<'a>(
        &'a self,
        session: &'a Session,
        request: pb::ListTenantsRequest,
    ) -> BoxedCall<'a, pb::ListTenantsResponse> {
        session.call(request, |r| async move {
            let listing =
                self.core.catalog.tenants(&page(&self.core, r.page_size, r.page_token)).await?;
            let tenants =
                listing.items.iter().map(|tenant| describe::tenant(tenant, None)).collect();
            Ok(pb::ListTenantsResponse { tenants, next_page_token: listing.next_page_token })
        })
    }

    pub fn describe_tenant<'a>(
        &'a self,
        session: &'a Session,
        request: pb::DescribeTenantRequest,
    ) -> BoxedCall<'a, pb::Tenant> {
        session.call(request, |r| async move {
            let tenant = self.core.catalog.tenant(&TenantName::parse(&r.name)?).await?;
            let namespaces = self.core.catalog.namespace_count(&tenant.name).await?;
            let totals =
                geminga_maintenance::usage::describe(&self.core, &tenant.name, namespaces).await?;
            Ok(pb::Tenant { totals, ..describe::tenant(&tenant, Some(namespaces)) })
        })
    }

    pub fn delete_tenant<'a>(
        &'a self,
        session: &'a Session,
        request: pb::DeleteTenantRequest,
    ) -> BoxedCall<'a, pb::DeleteTenantResponse> {
        session.call(request, |r| async move {
            let name = self.core.catalog.tenant(&TenantName::parse(&r.name)?).await?.name;
            if self.core.catalog.namespace_count(&name).await? > 0 {
                let message = format!("tenant {name} still has namespaces");
                return Err(Refusal::new(Reason::NotEmpty, message));
            }
            // Rights are deleted first: if the call is interrupted, none are left for the next tenant of this name.
            rights::clear_tenant(&self.core, &name).await?;
            self.core.catalog.delete_tenant(&name).await?;
            Ok(pb::DeleteTenantResponse {})
        })
    }

    pub fn create_namespace<'a>(
        &'a self,
        session: &'a Session,
        request: pb::CreateNamespaceRequest,
    ) -> BoxedCall<'a, pb::Namespace> {
        session.call(request, |r| async move {
            let name = NamespaceName::parse(&r.name)?;
            let namespace = self.core.catalog.create_namespace(&name, r.auto_create_topics).await?;
            let topics = self.core.catalog.topic_count(&name).await?;
            Ok(describe::namespace(&namespace, Some(topics)))
        })
    }

    pub fn list_namespaces<'a>(
        &'a self,
        session: &'a Session,
        request: pb::ListNamespacesRequest,
    ) -> BoxedCall<'a, pb::ListNamespacesResponse> {
        session.call(request, |r| async move {
            let tenant = TenantName::parse(&r.tenant)?;
            let listing = self
                .core
                .catalog
                .namespaces(&tenant, &page(&self.core, r.page_size, r.page_token))
                .await?;
            let namespaces = listing
                .items
                .iter()
                .map(|namespace| describe::namespace(namespace, None))
                .collect();
            Ok(pb::ListNamespacesResponse { namespaces, next_page_token: listing.next_page_token })
        })
    }

    pub fn describe_namespace<'a>(
        &'a self,
        session: &'a Session,
        request: pb::DescribeNamespaceRequest,
    ) -> BoxedCall<'a, pb::Namespace> {
        session.call(request, |r| async move {
            let namespace = self.core.catalog.namespace(&NamespaceName::parse(&r.name)?).await?;
            let topics = self.core.catalog.topic_count(&namespace.name).await?;
            Ok(describe::namespace(&namespace, Some(topics)))
        })
    }

    pub fn delete_namespace<'a>(
        &'a self,
        session: &'a Session,
        request: pb::DeleteNamespaceRequest,
    ) -> BoxedCall<'a, pb::DeleteNamespaceResponse> {
        session.call(request, |r| async move {
            let name = NamespaceName::parse(&r.name)?;
            let schemas = self.core.catalog.schema_log(&name).await?;
            let extension = self.core.extension()?;
            // Before, so that an interrupted call leaves no exchange to the next namespace of this name; after, for a late declaration.
            extension.forget_namespace(&name).await?;
            self.core.catalog.delete_namespace(&name).await?;
            if let Some(log) = schemas {
                geminga_registry::delete_log(&self.core, log, &name).await;
            }
            geminga_transactions::forget_namespace(&self.core, &name).await;
            extension.forget_namespace(&name).await?;
            Ok(pb::DeleteNamespaceResponse {})
        })
    }

    pub fn create_topic<'a>(
        &'a self,
        session: &'a Session,
        request: pb::CreateTopicRequest,
    ) -> BoxedCall<'a, pb::Topic> {
        let partitioner = known_partitioner(request.partitioner);
        let new = geminga_catalog::NewTopic::from(request.segments.max(1));
        let new =
            partitioner.clone().map(|partitioner| geminga_catalog::NewTopic { partitioner, ..new });
        let created = self.create(session, request, new);
        Box::pin(async move {
            let (mut topic, partitioner) = (created.await?, partitioner?);
            // Repeating the creation of a topic that has since switched its partitioner gives the first answer again: the SDKs of
            // 7e01a7a fail on another partitioner. The old epoch keeps anybody from publishing by this layout.
            if topic.kafka.was_native && topic.partitioner != partitioner {
                (topic.partitioner, topic.layout_epoch) = (partitioner, 1);
            }
            Ok(describe::topic(&topic))
        })
    }

    /// As [`Self::create_topic`], with policies and protocol attributes from the start.
    pub fn create_topic_as<'a>(
        &'a self,
        session: &'a Session,
        name: &TopicName,
        new: geminga_catalog::NewTopic,
    ) -> BoxedCall<'a, geminga_catalog::Topic> {
        let request = pb::CreateTopicRequest {
            name: name.to_string(),
            segments: new.segments,
            partitioner: new.partitioner.into(),
        };
        self.create(session, request, Ok(new))
    }

    /// An invalid `new` is reported only to a caller who may create the topic.
    fn create<'a>(
        &'a self,
        session: &'a Session,
        request: pb::CreateTopicRequest,
        new: Result<geminga_catalog::NewTopic, Refusal>,
    ) -> BoxedCall<'a, geminga_catalog::Topic> {
        session.call(request, |r| async move {
            lifecycle::create_topic(&self.core, &TopicName::parse(&r.name)?, new?).await
        })
    }

    pub fn split_segment<'a>(
        &'a self,
        session: &'a Session,
        request: pb::SplitSegmentRequest,
    ) -> BoxedCall<'a, pb::SplitSegmentResponse> {
        session
            .call(request, |r| async move { Box::pin(splits::split_segment(&self.core, r)).await })
    }

    /// Raises the number of segments of a topic with a modulo partitioner. It splits no range, since its callers cannot say whether
    /// they accept a loss of order.
    pub fn grow_topic<'a>(
        &'a self,
        session: &'a Session,
        name: &TopicName,
        segments: u32,
    ) -> BoxedCall<'a, geminga_catalog::Topic> {
        let request =
            pb::UpdateTopicRequest { name: name.to_string(), segments, ..Default::default() };
        session.call(request, |r| async move {
            let topic = self.core.catalog.topic(&TopicName::parse(&r.name)?).await?;
            splits::add_partitions(&self.core, &topic, r.segments, false).await
        })
    }

    pub fn update_topic<'a>(
        &'a self,
        session: &'a Session,
        request: pb::UpdateTopicRequest,
    ) -> BoxedCall<'a, pb::Topic> {
        session.call(request, |r| async move {
            let topic = self.core.catalog.topic(&TopicName::parse(&r.name)?).await?;
            let topic = match known_partitioner(r.partitioner)? {
                Partitioner::Unspecified => topic,
                Partitioner::Kafka => lifecycle::use_kafka_partitioner(&self.core, &topic).await?,
                Partitioner::Pulsar if topic.partitioner == Partitioner::Pulsar => topic,
                Partitioner::Pulsar => {
                    let message = "a topic gets Pulsar's partitioner only when it is created: create another topic";
                    return Err(Refusal::request(message));
                }
            };
            let topic = match r.strict_publish {
                Some(is_strict) => geminga_publish::set_strict(&self.core, &topic, is_strict).await?,
                None => topic,
            };
            let topic = match r.segments {
                0 => topic,
                segments => Box::pin(splits::grow_topic(&self.core, topic, segments, r.unordered)).await?,
            };
            Ok(describe::topic(&topic))
        })
    }

    pub fn list_topics<'a>(
        &'a self,
        session: &'a Session,
        request: pb::ListTopicsRequest,
    ) -> BoxedCall<'a, pb::ListTopicsResponse> {
        session.call(request, |r| async move {
            let namespace = NamespaceName::parse(&r.namespace)?;
            let listing = self
                .core
                .catalog
                .topics(&namespace, &page(&self.core, r.page_size, r.page_token))
                .await?;
            let shown = listing
                .items
                .iter()
                .filter(|it| !session.hides(Action::Lookup, &Scope::Topic(it.name.clone())));
            let topics = shown.map(describe::topic).collect();
            Ok(pb::ListTopicsResponse { topics, next_page_token: listing.next_page_token })
        })
    }

    pub fn describe_topic<'a>(
        &'a self,
        session: &'a Session,
        request: pb::DescribeTopicRequest,
    ) -> BoxedCall<'a, pb::Topic> {
        session.call(request, |r| async move {
            let topic = self.core.catalog.topic(&TopicName::parse(&r.name)?).await?;
            Ok(describe::topic_with_segments(&self.core, &topic).await)
        })
    }

    pub fn delete_topic<'a>(
        &'a self,
        session: &'a Session,
        request: pb::DeleteTopicRequest,
    ) -> BoxedCall<'a, pb::DeleteTopicResponse> {
        session.call(request, |r| async move {
            let name = TopicName::parse(&r.name)?;
            let dead_letter_topics = self.core.catalog.dead_letter_topics(&name).await?;
            let cache = &self.core.metadata_cache;
            let left = cache.topic_named(&name).map(|it| (cache.subscription_names(it.id), it));
            lifecycle::delete_topic(&self.core, &name).await?;
            if let Some((groups, topic)) = left {
                for group in groups {
                    geminga_groups::delete_retries(&self.core, &topic, &group).await?;
                }
            }
            if !dead_letter_topics.is_empty() {
                tracing::info!(topic = %name, ?dead_letter_topics, "keeping the dead-letter topics of a deleted topic");
            }
            Ok(pb::DeleteTopicResponse { dead_letter_topics })
        })
    }

    pub fn create_subscription<'a>(
        &'a self,
        session: &'a Session,
        request: pb::CreateSubscriptionRequest,
    ) -> BoxedCall<'a, pb::Subscription> {
        self.create_flagged_subscription(
            session,
            request,
            geminga_catalog::SubscriptionFlags::default(),
        )
    }

    /// As [`Self::create_subscription`]. A start at the latest message includes the delayed messages that are not due yet.
    /// Unless it consumes dead letters, a shared one can later [order by key](Self::order_by_key).
    pub fn create_subscription_with_delayed<'a>(
        &'a self,
        session: &'a Session,
        request: pb::CreateSubscriptionRequest,
    ) -> BoxedCall<'a, pb::Subscription> {
        let kind = request.settings.as_ref().map(|settings| settings.r#type());
        let orders_on_demand = kind == Some(geminga_proto::v1::SubscriptionType::Shared)
            && !request.topic.ends_with("~dlq")
            && self.core.feature_level.get() >= Feature::OrderOnDemand.level();
        let flags = geminga_catalog::SubscriptionFlags {
            starts_with_delayed: true,
            orders_on_demand,
            ..Default::default()
        };
        self.create_flagged_subscription(session, request, flags)
    }

    fn create_flagged_subscription<'a>(
        &'a self,
        session: &'a Session,
        request: pb::CreateSubscriptionRequest,
        flags: geminga_catalog::SubscriptionFlags,
    ) -> BoxedCall<'a, pb::Subscription> {
        session.call_with(request, move |connection, r| async move {
            let topic = self.core.catalog.topic(&TopicName::parse(&r.topic)?).await?;
            let (name, start) = (SubscriptionName::parse(&r.name)?, start_of(r.start)?);
            let settings = geminga_catalog::settings(&r.settings.unwrap_or_default())?;
            lifecycle::check_queue(&self.core, r.queue.as_ref(), settings.r#type()).await?;
            let pass = connection.pass();
            lifecycle::check_refusing_limit(&self.core, pass, &topic, &name, r.queue.as_ref())
                .await?;
            let by = lifecycle::check_dead_letter_topic(&self.core, pass, &topic, &name, &settings)
                .await?;
            default_retention::note_use_by(&self.core, &connection, &topic).await;
            let start = geminga_catalog::NewSubscriptionOptions {
                queue: r.queue,
                flags,
                ..geminga_catalog::NewSubscriptionOptions::new(start, false)
            };
            let subscription = lifecycle::create_subscription(
                &self.core,
                &topic,
                &name,
                start,
                Some(&settings),
                &by,
            )
            .await?;
            Ok(describe::subscription(&topic, &subscription))
        })
    }

    pub fn list_subscriptions<'a>(
        &'a self,
        session: &'a Session,
        request: pb::ListSubscriptionsRequest,
    ) -> BoxedCall<'a, pb::ListSubscriptionsResponse> {
        session.call(request, |r| async move {
            let topic = self.core.catalog.topic(&TopicName::parse(&r.topic)?).await?;
            let listing = self
                .core
                .catalog
                .subscriptions(&topic, &page(&self.core, r.page_size, r.page_token))
                .await?;
            let shown = listing.items.iter().filter(|it| {
                !session.hides(
                    Action::Describe,
                    &Scope::Subscription(topic.name.clone(), it.name.clone()),
                )
            });
            let subscriptions = shown.map(|found| describe::subscription(&topic, found)).collect();
            Ok(pb::ListSubscriptionsResponse {
                subscriptions,
                next_page_token: listing.next_page_token,
            })
        })
    }

    pub fn describe_subscription<'a>(
        &'a self,
        session: &'a Session,
        request: pb::DescribeSubscriptionRequest,
    ) -> BoxedCall<'a, pb::Subscription> {
        session.call(request, |r| async move {
            let (topic, found) =
                geminga_subscriptions::subscription_of(&self.core, &r.topic, &r.name).await?;
            let mut described = describe::subscription(&topic, &found);
            for id in found.segments(&topic) {
                let call = DescribeCursor { subscription: found.id.0 };
                let reply = relay::ask(&self.core, id, call).await?;
                described.cursors.extend(reply.cursor);
                described.kafka_group = described.kafka_group.or(reply.kafka_group);
            }
            described.kafka_group = described.kafka_group.or(describe::empty_group(&found));
            Ok(described)
        })
    }

    pub fn delete_subscription<'a>(
        &'a self,
        session: &'a Session,
        request: pb::DeleteSubscriptionRequest,
    ) -> BoxedCall<'a, pb::DeleteSubscriptionResponse> {
        session.call(request, |r| async move {
            let topic = self.core.catalog.topic(&TopicName::parse(&r.topic)?).await?;
            let name = SubscriptionName::parse(&r.name)?;
            refuse_with_kafka_members(&self.core, &topic, &name).await?;
            lifecycle::delete_subscription(&self.core, &topic, &name).await?;
            geminga_groups::delete_retries(&self.core, &topic, &name).await?;
            Ok(pb::DeleteSubscriptionResponse {})
        })
    }

    pub fn offload_topic<'a>(
        &'a self,
        session: &'a Session,
        request: pb::OffloadTopicRequest,
    ) -> BoxedCall<'a, TierProgressStream> {
        let verb = Verb::OffloadTier(OffloadTier { roll: request.roll });
        self.walk(session, request.topic.clone(), request, verb)
    }

    pub fn verify_tier<'a>(
        &'a self,
        session: &'a Session,
        request: pb::VerifyTierRequest,
    ) -> BoxedCall<'a, TierProgressStream> {
        self.walk(session, request.topic.clone(), request, Verb::VerifyTier(VerifyTier {}))
    }

    pub fn compact_topic<'a>(
        &'a self,
        session: &'a Session,
        request: pb::CompactTopicRequest,
    ) -> BoxedCall<'a, TierProgressStream> {
        self.walk(session, request.topic.clone(), request, Verb::Compact(Compact {}))
    }

    fn walk<'a, R>(
        &'a self,
        session: &'a Session,
        topic: String,
        request: R,
        verb: Verb,
    ) -> BoxedCall<'a, TierProgressStream>
    where
        R: RequiresPermissions + Clone + Send + Sync + 'static,
    {
        Box::pin(async move {
            let connection = session.connection.for_request();
            session.counted(tier::walk(&self.core, &connection, &request, &topic, verb).await)
        })
    }

    pub fn update_subscription<'a>(
        &'a self,
        session: &'a Session,
        request: pb::UpdateSubscriptionRequest,
    ) -> BoxedCall<'a, pb::Subscription> {
        session.call_with(request, |connection, r| async move {
            subscription_update::update(&self.core, connection.pass(), &r).await
        })
    }

    pub fn purge_subscription<'a>(
        &'a self,
        session: &'a Session,
        request: pb::PurgeSubscriptionRequest,
    ) -> BoxedCall<'a, pb::PurgeSubscriptionResponse> {
        session.call(request, |r| async move {
            let purged = geminga_subscriptions::purge(&self.core, &r.topic, &r.name).await?;
            Ok(pb::PurgeSubscriptionResponse { purged })
        })
    }
}
