//! The administration API. Calls take typed names and return the generated description types.

use std::time::Duration;

use geminga_proto::{
    admin::v1::{self as pb, admin_client::AdminClient},
    names::{NamespaceName, SubscriptionName, TenantName, TopicName},
    reason::Reason,
    v1::{OffsetRange, Partitioner, QueueSettings, SubscriptionSettings},
};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::{
    connection::{Channel, Connections},
    consumer::Start,
    error::Error,
    queue::check_applied,
};

/// Administrative calls. Each create is idempotent for equal parameters. Every attempt ends within the client's open timeout; a change
/// whose call timed out may still take effect, and may be retried. A call that a broker refuses because it lacks the metadata
/// store, stops or has stepped aside is repeated at the other configured servers.
///
/// A call that would take effect twice is sent once: a split without `at`, and the creation of a token. If it fails, check
/// its outcome before you retry it.
#[derive(Clone, Debug)]
pub struct Admin {
    connections: Connections,
    timeout: Duration,
}

/// Items asked for in one page of a listing.
const PAGE_ITEMS: u32 = 500;
/// The maximum number of pages that one listing reads, so that it ends whatever the server answers.
const PAGES_MAX: u32 = 2_000;

/// The attempts of one call: at most one for each configured server.
struct Attempts {
    left: usize,
    deadline: Instant,
    began_at: Instant,
}

impl Attempts {
    fn new(admin: &Admin) -> Self {
        let now = Instant::now();
        Self { left: admin.connections.servers(), deadline: now + admin.timeout, began_at: now }
    }

    fn request<T>(&mut self, message: T) -> Request<T> {
        let mut request = self.without_timeout(message);
        request.set_timeout(self.deadline.saturating_duration_since(self.began_at));
        request
    }

    /// For a call that would take effect twice: even a refusal may come after its effect.
    fn once<T>(&mut self, message: T) -> Request<T> {
        self.left = 1;
        self.request(message)
    }

    fn without_timeout<T>(&mut self, message: T) -> Request<T> {
        (self.left, self.began_at) = (self.left - 1, Instant::now());
        Request::new(message)
    }

    /// Whether another server may do better, and has as much time as this one took.
    fn repeats(&self, error: &Error) -> bool {
        // With a pause, SHUTTING_DOWN says that the broker stops or has stepped aside.
        let is_sent_on =
            error.reason() == Some(Reason::ShuttingDown) && error.retry_after().is_some();
        (is_sent_on
            || matches!(error.reason(), Some(Reason::MetadataUnavailable | Reason::Standby)))
            && self.left > 0
            && Instant::now() + self.began_at.elapsed() < self.deadline
    }
}

macro_rules! call {
    ($self:ident, $method:ident, $request:expr) => {
        call!($self.client, $method, $request)
    };
    ($self:ident.$service:ident, $method:ident, $request:expr) => {
        call!($self.$service, $method, $request, request)
    };
    ($self:ident.$service:ident, $method:ident, $request:expr, $limited:ident) => {{
        let message = $request;
        let mut attempts = $crate::admin::Attempts::new($self);
        loop {
            $self.connections.find_server(attempts.deadline).await;
            let mut client = $self.$service();
            let request = attempts.$limited(Clone::clone(&message));
            match $self.answer(client.$method(request).await) {
                Err(error) if attempts.repeats(&error) => {}
                result => break result,
            }
        }
    }};
}

macro_rules! listing {
    ($self:ident $(.$service:ident)?, $method:ident, $field:ident, $request:ident { $($name:ident: $value:expr),* }) => {{
        let mut all = Vec::new();
        let mut page_token = String::new();
        for _ in 0..PAGES_MAX {
            let request = pb::$request { page_size: PAGE_ITEMS, page_token, $($name: $value),* };
            let page = call!($self $(.$service)?, $method, request)?;
            all.extend(page.$field);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
        Ok(all)
    }};
}

mod access;
mod amqp;
mod cluster;
mod dead_letters;
mod doctor;
mod half_messages;
mod history;
mod letters;
mod mirrors;
mod retried;
mod transactions;
mod usage;

pub use cluster::TierWalk;
pub use letters::{DeadLetterFilter, DeadLetters};

/// # Errors
/// Every call fails if the server refuses it or cannot be reached.
impl Admin {
    pub(crate) fn new(connections: Connections, timeout: Duration) -> Self {
        Self { connections, timeout }
    }

    fn client(&self) -> AdminClient<Channel> {
        self.connections.admin()
    }

    fn answer<T>(&self, result: Result<Response<T>, Status>) -> Result<T, Error> {
        result.map(Response::into_inner).map_err(|status| self.connections.error(status))
    }

    /// Creates a tenant.
    pub async fn create_tenant(&self, name: &TenantName) -> Result<pb::Tenant, Error> {
        call!(self, create_tenant, pb::CreateTenantRequest { name: name.to_string() })
    }

    /// All tenants.
    pub async fn tenants(&self) -> Result<Vec<pb::Tenant>, Error> {
        listing!(self, list_tenants, tenants, ListTenantsRequest {})
    }

    /// One tenant.
    pub async fn tenant(&self, name: &TenantName) -> Result<pb::Tenant, Error> {
        call!(self, describe_tenant, pb::DescribeTenantRequest { name: name.to_string() })
    }

    /// Deletes an empty tenant.
    pub async fn delete_tenant(&self, name: &TenantName) -> Result<(), Error> {
        call!(self, delete_tenant, pb::DeleteTenantRequest { name: name.to_string() }).map(drop)
    }

    /// Creates a namespace; `auto_create_topics`: whether a missing topic is created on first use (none: the server's
    /// policy).
    pub async fn create_namespace(
        &self,
        name: &NamespaceName,
        auto_create_topics: Option<bool>,
    ) -> Result<pb::Namespace, Error> {
        let request = pb::CreateNamespaceRequest { name: name.to_string(), auto_create_topics };
        call!(self, create_namespace, request)
    }

    /// All namespaces of a tenant.
    pub async fn namespaces(&self, tenant: &TenantName) -> Result<Vec<pb::Namespace>, Error> {
        listing!(
            self,
            list_namespaces,
            namespaces,
            ListNamespacesRequest { tenant: tenant.to_string() }
        )
    }

    /// One namespace.
    pub async fn namespace(&self, name: &NamespaceName) -> Result<pb::Namespace, Error> {
        call!(self, describe_namespace, pb::DescribeNamespaceRequest { name: name.to_string() })
    }

    /// Deletes an empty namespace.
    pub async fn delete_namespace(&self, name: &NamespaceName) -> Result<(), Error> {
        call!(self, delete_namespace, pb::DeleteNamespaceRequest { name: name.to_string() })
            .map(drop)
    }

    /// Creates a topic of `segments` equal key ranges; 0 means 1.
    pub async fn create_topic(&self, name: &TopicName, segments: u32) -> Result<pb::Topic, Error> {
        self.create_topic_as(name, segments, Partitioner::Unspecified).await
    }

    /// Creates a topic with the given partitioner. With [`Partitioner::Kafka`], keys go to the same segments as with Kafka's Java
    /// client.
    pub async fn create_topic_as(
        &self,
        name: &TopicName,
        segments: u32,
        partitioner: Partitioner,
    ) -> Result<pb::Topic, Error> {
        let partitioner = partitioner.into();
        let request = pb::CreateTopicRequest { name: name.to_string(), segments, partitioner };
        let topic = call!(self, create_topic, request)?;
        if topic.layout.as_ref().is_some_and(|layout| layout.partitioner != partitioner) {
            let words = format!(
                "the server does not support partitioners: it created {name} with key ranges"
            );
            return Err(Error::refused(Reason::InvalidRequest, words));
        }
        Ok(topic)
    }

    /// Gives a topic more segments, `segments` in all. A topic with key ranges splits its widest ranges, and keeps order per key; if
    /// a client could lose that order, the call is refused with [`Reason::OrderAtRisk`]. With Kafka's or Pulsar's partitioner, order
    /// per key does not hold across the change.
    pub async fn grow_topic(&self, name: &TopicName, segments: u32) -> Result<pb::Topic, Error> {
        let request =
            pb::UpdateTopicRequest { name: name.to_string(), segments, ..Default::default() };
        call!(self, update_topic, request)
    }

    /// As [`Self::grow_topic`], but splits ranges even if some clients may see the messages of a key out of order.
    pub async fn grow_topic_unordered(
        &self,
        name: &TopicName,
        segments: u32,
    ) -> Result<pb::Topic, Error> {
        let request = pb::UpdateTopicRequest {
            name: name.to_string(),
            segments,
            partitioner: 0,
            unordered: true,
            strict_publish: None,
        };
        call!(self, update_topic, request)
    }

    /// Gives the upper part of a segment's key range to a new segment.
    pub async fn split_segment(
        &self,
        request: pb::SplitSegmentRequest,
    ) -> Result<pb::SplitSegmentResponse, Error> {
        if request.at.is_none() && !request.dry_run {
            return call!(self.client, split_segment, request, once);
        }
        call!(self, split_segment, request)
    }

    /// Switches a topic to Kafka's partitioner. Keys move and stored messages do not: order per key does not hold across the change.
    pub async fn use_kafka_partitioner(&self, name: &TopicName) -> Result<pb::Topic, Error> {
        let partitioner = Partitioner::Kafka.into();
        let request = pb::UpdateTopicRequest {
            name: name.to_string(),
            segments: 0,
            partitioner,
            unordered: false,
            strict_publish: None,
        };
        call!(self, update_topic, request)
    }

    /// Sets whether the topic's rules for keys, sizes, timestamps and tombstones bind the publishers of every protocol, or only Kafka's.
    pub async fn set_strict_publish(
        &self,
        name: &TopicName,
        is_strict: bool,
    ) -> Result<pb::Topic, Error> {
        let (name, strict_publish) = (name.to_string(), Some(is_strict));
        let request = pb::UpdateTopicRequest { name, strict_publish, ..Default::default() };
        call!(self, update_topic, request)
    }

    /// Changes Kafka's configuration of a topic, such as `cleanup.policy`.
    pub async fn configure_kafka_topic(
        &self,
        request: pb::ConfigureKafkaTopicRequest,
    ) -> Result<pb::ConfigureKafkaTopicResponse, Error> {
        call!(self, configure_kafka_topic, request)
    }

    /// All topics of a namespace.
    pub async fn topics(&self, namespace: &NamespaceName) -> Result<Vec<pb::Topic>, Error> {
        listing!(self, list_topics, topics, ListTopicsRequest { namespace: namespace.to_string() })
    }

    /// One topic, with the state of its segments.
    pub async fn topic(&self, name: &TopicName) -> Result<pb::Topic, Error> {
        call!(self, describe_topic, pb::DescribeTopicRequest { name: name.to_string() })
    }

    /// Deletes a topic with its messages and subscriptions.
    pub async fn delete_topic(&self, name: &TopicName) -> Result<(), Error> {
        self.delete_topic_with_report(name).await.map(drop)
    }

    /// As [`Self::delete_topic`]. The response names the topic's dead-letter topics, which are kept.
    pub async fn delete_topic_with_report(
        &self,
        name: &TopicName,
    ) -> Result<pb::DeleteTopicResponse, Error> {
        call!(self, delete_topic, pb::DeleteTopicRequest { name: name.to_string() })
    }

    /// Creates an exclusive subscription without a limit of attempts.
    pub async fn create_subscription(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
        start: Start,
    ) -> Result<pb::Subscription, Error> {
        self.create_subscription_as(topic, name, start, None).await
    }

    /// Creates a subscription of this type, with this retry policy and lease.
    pub async fn create_subscription_as(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
        start: Start,
        settings: Option<SubscriptionSettings>,
    ) -> Result<pb::Subscription, Error> {
        self.create_subscription_with(topic, name, start, settings, None).await
    }

    /// As [`Self::create_subscription_as`], with a filter, priorities, a TTL, length limits or idle expiry. A filter with a syntax
    /// error is refused with `INVALID_FILTER`, whose message names the position.
    pub async fn create_subscription_with(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
        start: Start,
        settings: Option<SubscriptionSettings>,
        queue: Option<QueueSettings>,
    ) -> Result<pb::Subscription, Error> {
        let request = pb::CreateSubscriptionRequest {
            topic: topic.to_string(),
            name: name.to_string(),
            start: start.on_the_wire().into(),
            settings,
            queue: queue.clone(),
        };
        let created = call!(self, create_subscription, request)?;
        check_applied(queue.as_ref(), created.queue.as_ref())?;
        Ok(created)
    }

    /// Replaces a subscription's retry policy and lease, but not its type or queue settings. Takes effect within seconds.
    pub async fn update_subscription(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
        settings: SubscriptionSettings,
    ) -> Result<pb::Subscription, Error> {
        self.update_subscription_with(topic, name, settings, None).await
    }

    /// As [`Self::update_subscription`]; `queue` replaces all queue settings. A new filter applies to the messages that are neither
    /// settled nor held.
    pub async fn update_subscription_with(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
        settings: SubscriptionSettings,
        queue: Option<QueueSettings>,
    ) -> Result<pb::Subscription, Error> {
        self.update_subscription_fields(topic, name, settings, queue, Vec::new()).await
    }

    /// Changes only these `fields`, such as `settings.retry.attempts_max` or `queue.filter`, so concurrent changes of others stay.
    /// Pass the settings of [`Self::subscription`] with your changes: a broker before feature level 17 stores them whole.
    pub async fn update_subscription_fields(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
        settings: SubscriptionSettings,
        queue: Option<QueueSettings>,
        fields: Vec<String>,
    ) -> Result<pb::Subscription, Error> {
        // After a partial update the queue settings may rightly be absent, unless it sets one of them.
        let sets_queue = fields.is_empty() || fields.iter().any(|path| path.starts_with("queue"));
        let request = pb::UpdateSubscriptionRequest {
            topic: topic.to_string(),
            name: name.to_string(),
            settings: Some(settings),
            queue: queue.clone(),
            fields,
        };
        let updated = call!(self, update_subscription, request)?;
        check_applied(queue.as_ref().filter(|_| sets_queue), updated.queue.as_ref())?;
        Ok(updated)
    }

    /// Settles every message of a subscription that no consumer holds. Returns how many there were.
    pub async fn purge_subscription(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
    ) -> Result<u64, Error> {
        let request =
            pb::PurgeSubscriptionRequest { topic: topic.to_string(), name: name.to_string() };
        Ok(call!(self, purge_subscription, request)?.purged)
    }

    /// Lets an ordered subscription deliver from the child of a split, or from all children, although messages from before the split
    /// are not settled. Later messages of a key can then overtake those. Returns the segments whose barrier it opened.
    pub async fn skip_barrier(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
        segment: Option<u32>,
    ) -> Result<Vec<u32>, Error> {
        let request =
            pb::SkipBarrierRequest { topic: topic.to_string(), name: name.to_string(), segment };
        Ok(call!(self, skip_barrier, request)?.segments)
    }

    /// At most `limit` messages of a segment that wait for their delivery time, the next due first.
    pub async fn delayed(
        &self,
        topic: &TopicName,
        subscription: &SubscriptionName,
        segment: u32,
        limit: usize,
    ) -> Result<Vec<pb::DelayedMessage>, Error> {
        let mut all = Vec::new();
        let mut page_token = String::new();
        for _ in 0..PAGES_MAX {
            let request = pb::ListDelayedRequest {
                topic: topic.to_string(),
                subscription: subscription.to_string(),
                segment,
                page_size: PAGE_ITEMS.min(u32::try_from(limit - all.len()).unwrap_or(PAGE_ITEMS)),
                page_token,
            };
            let page = call!(self, list_delayed, request)?;
            all.extend(page.messages);
            all.truncate(limit);
            page_token = page.next_page_token;
            if page_token.is_empty() || all.len() == limit {
                break;
            }
        }
        Ok(all)
    }

    /// Settles messages that wait for their delivery time, so that they are never delivered. Returns how many there were.
    pub async fn cancel_delayed(
        &self,
        topic: &TopicName,
        subscription: &SubscriptionName,
        segment: u32,
        ranges: &[(u64, u64)],
    ) -> Result<u64, Error> {
        let ranges = ranges.iter().map(|(first, last)| OffsetRange { first: *first, last: *last });
        let request = pb::CancelDelayedRequest {
            topic: topic.to_string(),
            subscription: subscription.to_string(),
            segment,
            ranges: ranges.collect(),
        };
        Ok(call!(self, cancel_delayed, request)?.cancelled)
    }

    /// All subscriptions of a topic.
    pub async fn subscriptions(&self, topic: &TopicName) -> Result<Vec<pb::Subscription>, Error> {
        listing!(
            self,
            list_subscriptions,
            subscriptions,
            ListSubscriptionsRequest { topic: topic.to_string() }
        )
    }

    /// One subscription, with its cursors.
    pub async fn subscription(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
    ) -> Result<pb::Subscription, Error> {
        let request =
            pb::DescribeSubscriptionRequest { topic: topic.to_string(), name: name.to_string() };
        call!(self, describe_subscription, request)
    }

    /// The number of a subscription's unsettled messages, in all segments.
    pub async fn backlog(&self, topic: &TopicName, name: &SubscriptionName) -> Result<u64, Error> {
        let cursors = self.subscription(topic, name).await?.cursors;
        Ok(cursors.iter().map(|cursor| cursor.backlog_messages).sum())
    }

    /// Deletes a subscription with its backlog.
    pub async fn delete_subscription(
        &self,
        topic: &TopicName,
        name: &SubscriptionName,
    ) -> Result<(), Error> {
        let request =
            pb::DeleteSubscriptionRequest { topic: topic.to_string(), name: name.to_string() };
        call!(self, delete_subscription, request).map(drop)
    }
}
