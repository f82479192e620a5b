//! The state of the modules above `context`. The context holds it, which is the one exception to the order of layers. `layers.rs`
//! counts the use of a field as a use of the module that its type is from.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use crate::{
    balancer, catalog, config::BrokerConfig, console, limits, listener, metrics::Metrics, relay,
    schemas, session, subscription, tier, transactions,
};

pub(crate) struct Services {
    pub coordinators: transactions::Hosting,
    pub policies: catalog::PolicyCache,
    pub totals: limits::Totals,
    pub registries: schemas::Registries,
    pub inboxes: subscription::inboxes::Inboxes,
    pub give_backs: subscription::GiveBacks,
    pub clients: console::Clients,
    pub connected: listener::ClientRegistry,
    pub disk_usage: tier::usage::LastCount,
    pub snapshots: Arc<console::Snapshots>,
    pub tracker: console::Tracker,
    pub balancer: balancer::Balancer,
    pub kafka_configurator: session::KafkaConfiguratorSlot,
    pub half_messages: session::HalfState,
    pub remote_ends: relay::ends::RemoteEnds,
    pub zone_reads: geminga_managed_ledger::ZoneReads,
}

impl Services {
    pub(crate) fn new(config: &BrokerConfig, metrics: &Metrics) -> Self {
        let tracker = console::Tracker::default();
        Self {
            coordinators: transactions::Hosting::default(),
            policies: catalog::PolicyCache::new(),
            totals: limits::Totals::default(),
            registries: schemas::Registries::new(config.limits.schemas_bytes_max),
            inboxes: subscription::inboxes::Inboxes::new(config, metrics.inboxes.spilled.clone()),
            give_backs: subscription::GiveBacks::default(),
            clients: console::Clients::default(),
            connected: listener::ClientRegistry::default(),
            disk_usage: tier::usage::LastCount::default(),
            snapshots: Arc::new(console::Snapshots::new(tracker.clone())),
            tracker,
            balancer: balancer::Balancer::new(),
            kafka_configurator: OnceLock::new(),
            half_messages: session::HalfState::default(),
            remote_ends: relay::ends::RemoteEnds::default(),
            zone_reads: geminga_managed_ledger::ZoneReads::default(),
        }
    }
}

impl fmt::Debug for Services {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Services").finish_non_exhaustive()
    }
}
