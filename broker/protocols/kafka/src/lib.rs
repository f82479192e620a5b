//! The Kafka server: serves Kafka clients from Geminga's segments and subscriptions (docs/clients/kafka.md).
//!
//! ```text
//! connection ─► login ─► requests ─► produce ─► append ─► Publishing::publisher
//!   frames       SASL       │        fetch, list_offsets ─► ConsumerGroups::readable
//!                           │        groups/: membership in memory, commits on cursors
//!                           │        share/: share groups, as pulls and settles on shared subscriptions
//!                           │        transactions/: on the native coordinators
//!                           │        metadata, topics, replicas, configs, quotas/
//!                           └─ relay ─► Publishing::relay: to the owner or the coordinator, where all brokers have one address
//! ```
//! The codec and the rules of groups are in the crate `geminga-kafka-protocol`, the format of a batch in `geminga-records`.

mod access;
mod acls;
mod append;
mod client;
mod configs;
mod connection;
mod elections;
mod failure;
mod features;
mod fetch;
mod frames;
mod groups;
mod list_offsets;
mod log_dirs;
mod login;
mod metadata;
mod metrics;
mod nodes;
mod operations;
mod produce;
mod quotas;
mod records;
mod relay;
mod replicas;
mod requests;
mod share;
mod topics;
mod transactions;
mod users;
mod zones;

use std::{collections::BTreeSet, sync::Arc};

use futures::{StreamExt, future::BoxFuture, stream};
use geminga_admin::{AccessControl, Admin};
use geminga_core::{
    AcceptedConnection, BrokerDirectory, ClientSocket, CoreHandle, ProducerIds, WireProtocol,
    config::{KAFKA, KafkaProtocolConfig},
};
use geminga_groups::ConsumerGroups;
use geminga_publish::Publishing;
use geminga_subscriptions::Subscriptions;
use geminga_transactions::Transactions;

pub use self::metrics::KafkaMetrics;

/// Partitions or topics of one request that are worked on at the same time.
const AT_ONCE: usize = 32;

/// The features that Kafka's clients use.
#[derive(Debug)]
pub struct KafkaServices {
    pub transactions: Arc<Transactions>,
    pub publishing: Arc<Publishing>,
    pub subscriptions: Arc<Subscriptions>,
    pub groups: Arc<ConsumerGroups>,
    pub admin: Arc<Admin>,
    pub access: Arc<AccessControl>,
}

/// The state that all Kafka clients of a broker share. It also serves `Admin.ConfigureKafkaTopic`, as a
/// [`KafkaTopicConfigurator`](geminga_admin::KafkaTopicConfigurator).
pub struct Kafka {
    core: CoreHandle,
    services: KafkaServices,
    brokers: BrokerDirectory,
    metrics: KafkaMetrics,
    producer_ids: ProducerIds,
    groups: groups::Groups,
    share_groups: share::ShareGroups,
    quota_rates: quotas::Rates,
    fetch_buffers: fetch::FetchBuffers,
}

impl Kafka {
    #[must_use]
    pub fn new(core: CoreHandle, services: KafkaServices, metrics: KafkaMetrics) -> Arc<Self> {
        Arc::new(Self {
            brokers: core.brokers(KAFKA),
            metrics,
            producer_ids: core.producer_ids(KAFKA),
            groups: groups::Groups::new(core.group_memory()),
            share_groups: share::ShareGroups::default(),
            quota_rates: quotas::Rates::default(),
            fetch_buffers: fetch::FetchBuffers::new(&core.config().limits.parts),
            core,
            services,
        })
    }

    /// Keeps producer ids in reserve from now on, if the broker has a Kafka listener.
    pub fn reserve_producer_ids(&self) {
        if self.core.config().listener(KAFKA).is_some() {
            self.core.reserve_producer_ids(&self.producer_ids);
        }
    }

    fn config(&self) -> &KafkaProtocolConfig {
        &self.core.config().kafka
    }
}

impl WireProtocol for Kafka {
    fn name(&self) -> &'static str {
        KAFKA
    }

    fn start(self: Arc<Self>) {
        self.core.spawn("kafka groups", Box::pin(groups::keep(Arc::clone(&self))));
        self.core.spawn("kafka expiry", Box::pin(groups::expire(Arc::clone(&self))));
    }

    fn serve(
        self: Arc<Self>,
        socket: ClientSocket,
        accepted: AcceptedConnection,
    ) -> BoxFuture<'static, ()> {
        Box::pin(connection::serve(self, socket, accepted))
    }
}

/// Runs the futures a few at a time, and returns their outcomes in order.
async fn in_turns<F: Future>(work: Vec<F>) -> Vec<F::Output> {
    stream::iter(work).buffered(AT_ONCE).collect().await
}

/// Removes duplicates and keeps the order: a request that repeats an item must not multiply its response.
fn distinct<T, K: Ord>(mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(key(item)));
    items
}
