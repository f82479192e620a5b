//! Administration of tenants, namespaces, topics, subscriptions, policies, tiers and the cluster. Each method is the RPC of its name
//! in `admin.proto`, which documents it.

mod access;
mod acls;
mod amqp_permissions;
mod console;
mod inspect;
mod scope_settings;
pub(super) mod topics;

use geminga_proto::{
    admin::v1 as pb,
    internal::v1::segment_request::{Compact, DescribeCursor, OffloadTier, Verb, VerifyTier},
    names::{NamespaceName, SubscriptionName, TenantName, TopicName},
    reason::Reason,
    v1::Partitioner,
};

use super::{Call, Session, call::admin_calls};
use crate::{
    admin::{
        bookies, cluster, describe, doctor, ledgers, policies, splits, subscription_update, tier,
    },
    auth::Authorized,
    catalog::{self, PageRequest, start_of},
    context::SharedContext,
    default_retention,
    errors::Refusal,
    lifecycle,
    relay::{self, Steps},
    rights, subscription,
    tier::check,
};

/// A deletion ends the streams of native consumers. Kafka's members would not notice it, and the next one would read everything again.
pub(super) async fn refuse_with_kafka_members(
    context: &SharedContext,
    topic: &catalog::Topic,
    name: &SubscriptionName,
) -> Result<(), Refusal> {
    let found = context.catalog.find_subscription(topic.id, name).await?;
    let found = found.filter(|found| found.state == catalog::State::Ready);
    let Some(found) = found else { return Ok(()) };
    // The coordinator describes its group to segment 0, which keeps that segment loaded.
    let call = DescribeCursor { subscription: found.id.0 };
    let reply = relay::ask_if_claimed(context, topic.segment(0)?, call).await;
    if reply.and_then(|reply| reply.kafka_group).is_none_or(|group| group.member_count == 0) {
        return Ok(());
    }
    let words = format!(
        "subscription {name} holds the offsets of a Kafka group that has members; stop them first"
    );
    Err(Refusal::new(Reason::ConsumerExists, words))
}

fn known_partitioner(number: i32) -> Result<Partitioner, Refusal> {
    number.try_into().map_err(|_| Refusal::request(format!("partitioner {number} is unknown")))
}

pub(crate) fn page(shared: &SharedContext, size: u32, token: String) -> PageRequest {
    let most = shared.config.limits.page_items_max;
    let size = if size == 0 { most } else { most.min(size as usize) };
    PageRequest { size, token }
}

impl Session {
    admin_calls! {
        describe_cluster(pb::DescribeClusterRequest) -> pb::Cluster = cluster::describe;
        diagnose(pb::DiagnoseRequest) -> pb::DiagnoseResponse = doctor::diagnose;
        list_brokers(pb::ListBrokersRequest) -> pb::ListBrokersResponse = cluster::list_brokers;
        drain_broker(pb::DrainBrokerRequest) -> pb::DrainBrokerResponse = cluster::drain_broker;
        list_bookies(pb::ListBookiesRequest) -> pb::ListBookiesResponse = bookies::list;
        drain_bookie(pb::DrainBookieRequest) -> pb::DrainBookieResponse = bookies::drain;
        locate_topic(pb::LocateTopicRequest) -> pb::LocateTopicResponse = cluster::locate;
        list_ledgers(pb::ListLedgersRequest) -> pb::ListLedgersResponse = ledgers::list;
        describe_ledger(pb::DescribeLedgerRequest) -> pb::Ledger = ledgers::describe;
        get_policies(pb::GetPoliciesRequest) -> pb::PoliciesResponse = policies::get;
        set_policies(pb::SetPoliciesRequest) -> pb::PoliciesResponse = policies::set;
        check_policies(pb::CheckPoliciesRequest) -> pb::CheckPoliciesResponse = check::check;
        tier_status(pb::TierStatusRequest) -> pb::TierStatusResponse = tier::status;
        skip_barrier(pb::SkipBarrierRequest) -> pb::SkipBarrierResponse = subscription::skip_barrier;
        count_due_messages(pb::CountDueMessagesRequest) -> pb::CountDueMessagesResponse = subscription::count_due;
        list_delayed(pb::ListDelayedRequest) -> pb::ListDelayedResponse = subscription::list_delayed;
        cancel_delayed(pb::CancelDelayedRequest) -> pb::CancelDelayedResponse = subscription::cancel_delayed;
    }

    pub fn create_tenant(&self, request: pb::CreateTenantRequest) -> Call<'_, pb::Tenant> {
        self.call(request, |s, r| async move {
            let tenant = s.catalog.create_tenant(&TenantName::parse(&r.name)?).await?;
            let namespaces = s.catalog.namespace_count(&tenant.name).await?;
            Ok(describe::tenant(&tenant, Some(namespaces)))
        })
    }

    pub fn list_tenants(
        &self,
        request: pb::ListTenantsRequest,
    ) -> Call<'_, pb::ListTenantsResponse> {
        self.call(request, |s, r| async move {
            let listing = s.catalog.tenants(&page(&s, r.page_size, r.page_token)).await?;
            let tenants =
                listing.items.iter().map(|tenant| describe::tenant(tenant, None)).collect();
            Ok(pb::ListTenantsResponse { tenants, next_page_token: listing.next_page_token })
        })
    }

    pub fn describe_tenant(&self, request: pb::DescribeTenantRequest) -> Call<'_, pb::Tenant> {
        self.call(request, |s, r| async move {
            let tenant = s.catalog.tenant(&TenantName::parse(&r.name)?).await?;
            let namespaces = s.catalog.namespace_count(&tenant.name).await?;
            let totals = crate::usage::describe(&s, &tenant.name, namespaces).await?;
            Ok(pb::Tenant { totals, ..describe::tenant(&tenant, Some(namespaces)) })
        })
    }

    pub fn delete_tenant(
        &self,
        request: pb::DeleteTenantRequest,
    ) -> Call<'_, pb::DeleteTenantResponse> {
        self.call(request, |s, r| async move {
            let name = s.catalog.tenant(&TenantName::parse(&r.name)?).await?.name;
            if s.catalog.namespace_count(&name).await? > 0 {
                let words = format!("tenant {name} still has namespaces");
                return Err(Refusal::new(Reason::NotEmpty, words));
            }
            // Rights are deleted first: if the call is interrupted, none are left for the next tenant of this name.
            rights::clear_tenant(&s, &name).await?;
            s.catalog.delete_tenant(&name).await?;
            Ok(pb::DeleteTenantResponse {})
        })
    }

    pub fn create_namespace(&self, request: pb::CreateNamespaceRequest) -> Call<'_, pb::Namespace> {
        self.call(request, |s, r| async move {
            let name = NamespaceName::parse(&r.name)?;
            let namespace = s.catalog.create_namespace(&name, r.auto_create_topics).await?;
            let topics = s.catalog.topic_count(&name).await?;
            Ok(describe::namespace(&namespace, Some(topics)))
        })
    }

    pub fn list_namespaces(
        &self,
        request: pb::ListNamespacesRequest,
    ) -> Call<'_, pb::ListNamespacesResponse> {
        self.call(request, |s, r| async move {
            let tenant = TenantName::parse(&r.tenant)?;
            let listing =
                s.catalog.namespaces(&tenant, &page(&s, r.page_size, r.page_token)).await?;
            let namespaces = listing
                .items
                .iter()
                .map(|namespace| describe::namespace(namespace, None))
                .collect();
            Ok(pb::ListNamespacesResponse { namespaces, next_page_token: listing.next_page_token })
        })
    }

    pub fn describe_namespace(
        &self,
        request: pb::DescribeNamespaceRequest,
    ) -> Call<'_, pb::Namespace> {
        self.call(request, |s, r| async move {
            let namespace = s.catalog.namespace(&NamespaceName::parse(&r.name)?).await?;
            let topics = s.catalog.topic_count(&namespace.name).await?;
            Ok(describe::namespace(&namespace, Some(topics)))
        })
    }

    pub fn delete_namespace(
        &self,
        request: pb::DeleteNamespaceRequest,
    ) -> Call<'_, pb::DeleteNamespaceResponse> {
        self.call(request, |s, r| async move {
            let name = NamespaceName::parse(&r.name)?;
            let schemas = s.catalog.schema_log(&name).await?;
            let extension = s.extension()?;
            // Before, so that an interrupted call leaves no exchange to the next namespace of this name; after, for a late declaration.
            extension.forget_namespace(&name).await?;
            s.catalog.delete_namespace(&name).await?;
            if let Some(log) = schemas {
                crate::schemas::delete_log(&s, log, &name).await;
            }
            crate::transactions::forget_namespace(&s, &name).await;
            extension.forget_namespace(&name).await?;
            Ok(pb::DeleteNamespaceResponse {})
        })
    }

    pub fn create_topic(&self, request: pb::CreateTopicRequest) -> Call<'_, pb::Topic> {
        let partitioner = known_partitioner(request.partitioner);
        let new = catalog::NewTopic::from(request.segments.max(1));
        let new = partitioner.clone().map(|partitioner| catalog::NewTopic { partitioner, ..new });
        let created = self.create(request, new);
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
    pub fn create_topic_as(
        &self,
        name: &TopicName,
        new: catalog::NewTopic,
    ) -> Call<'_, catalog::Topic> {
        let request = pb::CreateTopicRequest {
            name: name.to_string(),
            segments: new.segments,
            partitioner: new.partitioner.into(),
        };
        self.create(request, Ok(new))
    }

    /// An invalid `new` is reported only to a caller who may create the topic.
    fn create(
        &self,
        request: pb::CreateTopicRequest,
        new: Result<catalog::NewTopic, Refusal>,
    ) -> Call<'_, catalog::Topic> {
        self.call(request, |s, r| async move {
            lifecycle::create_topic(&s, &TopicName::parse(&r.name)?, new?).await
        })
    }

    pub fn split_segment(
        &self,
        request: pb::SplitSegmentRequest,
    ) -> Call<'_, pb::SplitSegmentResponse> {
        self.call(request, |s, r| async move { Box::pin(splits::split_segment(&s, r)).await })
    }

    /// Raises the number of segments of a topic with a modulo partitioner. It splits no range, since its callers cannot say whether
    /// they accept a loss of order.
    pub fn grow_topic(&self, name: &TopicName, segments: u32) -> Call<'_, catalog::Topic> {
        let request =
            pb::UpdateTopicRequest { name: name.to_string(), segments, ..Default::default() };
        self.call(request, |s, r| async move {
            let topic = s.catalog.topic(&TopicName::parse(&r.name)?).await?;
            splits::add_partitions(&s, &topic, r.segments, false).await
        })
    }

    pub fn update_topic(&self, request: pb::UpdateTopicRequest) -> Call<'_, pb::Topic> {
        self.call(request, |s, r| async move {
            let topic = s.catalog.topic(&TopicName::parse(&r.name)?).await?;
            let topic = match known_partitioner(r.partitioner)? {
                Partitioner::Unspecified => topic,
                Partitioner::Kafka => lifecycle::use_kafka_partitioner(&s, &topic).await?,
                Partitioner::Pulsar if topic.partitioner == Partitioner::Pulsar => topic,
                Partitioner::Pulsar => {
                    let words = "a topic gets Pulsar's partitioner only when it is created: create another topic";
                    return Err(Refusal::request(words));
                }
            };
            let topic = match r.strict_publish {
                Some(is_strict) => crate::publish::set_strict(&s, &topic, is_strict).await?,
                None => topic,
            };
            let topic = match r.segments {
                0 => topic,
                segments => Box::pin(splits::grow_topic(&s, topic, segments, r.unordered)).await?,
            };
            Ok(describe::topic(&topic))
        })
    }

    pub fn list_topics(&self, request: pb::ListTopicsRequest) -> Call<'_, pb::ListTopicsResponse> {
        self.call(request, |s, r| async move {
            let namespace = NamespaceName::parse(&r.namespace)?;
            let listing =
                s.catalog.topics(&namespace, &page(&s, r.page_size, r.page_token)).await?;
            let topics = listing.items.iter().map(describe::topic).collect();
            Ok(pb::ListTopicsResponse { topics, next_page_token: listing.next_page_token })
        })
    }

    pub fn describe_topic(&self, request: pb::DescribeTopicRequest) -> Call<'_, pb::Topic> {
        self.call(request, |s, r| async move {
            let topic = s.catalog.topic(&TopicName::parse(&r.name)?).await?;
            Ok(describe::topic_with_segments(&s, &topic).await)
        })
    }

    pub fn delete_topic(
        &self,
        request: pb::DeleteTopicRequest,
    ) -> Call<'_, pb::DeleteTopicResponse> {
        self.call(request, |s, r| async move {
            let name = TopicName::parse(&r.name)?;
            let dead_letter_topics = s.catalog.dead_letter_topics(&name).await?;
            let cache = &s.metadata_cache;
            let left = cache.topic_named(&name).map(|it| (cache.subscription_names(it.id), it));
            lifecycle::delete_topic(&s, &name).await?;
            if let Some((groups, topic)) = left {
                for group in groups {
                    super::offsets::delete_retries(&s, &topic, &group).await?;
                }
            }
            if !dead_letter_topics.is_empty() {
                tracing::info!(topic = %name, ?dead_letter_topics, "keeping the dead-letter topics of a deleted topic");
            }
            Ok(pb::DeleteTopicResponse { dead_letter_topics })
        })
    }

    pub fn create_subscription(
        &self,
        request: pb::CreateSubscriptionRequest,
    ) -> Call<'_, pb::Subscription> {
        self.create_flagged_subscription(request, catalog::Flags::default())
    }

    /// As [`Self::create_subscription`]. A start at the latest message includes the delayed messages that are not due yet.
    /// Unless it consumes dead letters, a shared one can later [order by key](Self::order_by_key).
    pub fn create_subscription_with_delayed(
        &self,
        request: pb::CreateSubscriptionRequest,
    ) -> Call<'_, pb::Subscription> {
        let kind = request.settings.as_ref().map(|settings| settings.r#type());
        let orders_on_demand = kind == Some(geminga_proto::v1::SubscriptionType::Shared)
            && !request.topic.ends_with("~dlq")
            && self.shared.feature_level.get() >= geminga_proto::ORDER_ON_DEMAND_SINCE;
        let flags =
            catalog::Flags { starts_with_delayed: true, orders_on_demand, ..Default::default() };
        self.create_flagged_subscription(request, flags)
    }

    fn create_flagged_subscription(
        &self,
        request: pb::CreateSubscriptionRequest,
        flags: catalog::Flags,
    ) -> Call<'_, pb::Subscription> {
        self.call_with(request, move |s, connection, r| async move {
            let topic = s.catalog.topic(&TopicName::parse(&r.topic)?).await?;
            let (name, start) = (SubscriptionName::parse(&r.name)?, start_of(r.start)?);
            let settings = catalog::settings(&r.settings.unwrap_or_default())?;
            lifecycle::check_queue(&s, r.queue.as_ref(), settings.r#type()).await?;
            let (pass, of) = (connection.pass(), (&topic, &name));
            lifecycle::check_refusing_limit(&s, pass, of, r.queue.as_ref()).await?;
            let by = lifecycle::check_dead_letter_topic(&s, pass, of, &settings).await?;
            default_retention::note_use_by(&s, &connection, &topic).await;
            let start = catalog::Beginning { queue: r.queue, flags, ..(start, false).into() };
            let subscription =
                lifecycle::create_subscription(&s, &topic, &name, start, Some(&settings), &by)
                    .await?;
            Ok(describe::subscription(&topic, &subscription))
        })
    }

    pub fn list_subscriptions(
        &self,
        request: pb::ListSubscriptionsRequest,
    ) -> Call<'_, pb::ListSubscriptionsResponse> {
        self.call(request, |s, r| async move {
            let topic = s.catalog.topic(&TopicName::parse(&r.topic)?).await?;
            let listing =
                s.catalog.subscriptions(&topic, &page(&s, r.page_size, r.page_token)).await?;
            let subscriptions =
                listing.items.iter().map(|found| describe::subscription(&topic, found)).collect();
            Ok(pb::ListSubscriptionsResponse {
                subscriptions,
                next_page_token: listing.next_page_token,
            })
        })
    }

    pub fn describe_subscription(
        &self,
        request: pb::DescribeSubscriptionRequest,
    ) -> Call<'_, pb::Subscription> {
        self.call(request, |s, r| async move {
            let (topic, found) = subscription::subscription_of(&s, &r.topic, &r.name).await?;
            let mut described = describe::subscription(&topic, &found);
            for id in found.segments(&topic) {
                let call = DescribeCursor { subscription: found.id.0 };
                let reply = relay::ask(&s, id, call).await?;
                described.cursors.extend(reply.cursor);
                described.kafka_group = described.kafka_group.or(reply.kafka_group);
            }
            described.kafka_group = described.kafka_group.or(describe::empty_group(&found));
            Ok(described)
        })
    }

    pub fn delete_subscription(
        &self,
        request: pb::DeleteSubscriptionRequest,
    ) -> Call<'_, pb::DeleteSubscriptionResponse> {
        self.call(request, |s, r| async move {
            let topic = s.catalog.topic(&TopicName::parse(&r.topic)?).await?;
            let name = SubscriptionName::parse(&r.name)?;
            refuse_with_kafka_members(&s, &topic, &name).await?;
            lifecycle::delete_subscription(&s, &topic, &name).await?;
            super::offsets::delete_retries(&s, &topic, &name).await?;
            Ok(pb::DeleteSubscriptionResponse {})
        })
    }

    pub fn offload_topic(&self, request: pb::OffloadTopicRequest) -> Call<'_, Steps> {
        let verb = Verb::OffloadTier(OffloadTier { roll: request.roll });
        self.walk(request.topic.clone(), request, verb)
    }

    pub fn verify_tier(&self, request: pb::VerifyTierRequest) -> Call<'_, Steps> {
        self.walk(request.topic.clone(), request, Verb::VerifyTier(VerifyTier {}))
    }

    pub fn compact_topic(&self, request: pb::CompactTopicRequest) -> Call<'_, Steps> {
        self.walk(request.topic.clone(), request, Verb::Compact(Compact {}))
    }

    fn walk<R>(&self, topic: String, request: R, verb: Verb) -> Call<'_, Steps>
    where
        R: Authorized + Clone + Send + Sync + 'static,
    {
        Box::pin(async move {
            let connection = self.connection.for_request();
            self.counted(tier::walk(&self.shared, &connection, &request, &topic, verb).await)
        })
    }

    pub fn update_subscription(
        &self,
        request: pb::UpdateSubscriptionRequest,
    ) -> Call<'_, pb::Subscription> {
        self.call_with(request, |s, connection, r| async move {
            subscription_update::update(&s, connection.pass(), &r).await
        })
    }

    pub fn purge_subscription(
        &self,
        request: pb::PurgeSubscriptionRequest,
    ) -> Call<'_, pb::PurgeSubscriptionResponse> {
        self.call(request, |s, r| async move {
            let purged = subscription::purge(&s, &r.topic, &r.name).await?;
            Ok(pb::PurgeSubscriptionResponse { purged })
        })
    }
}
