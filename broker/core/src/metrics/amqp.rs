//! The metrics of AMQP's exchanges.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfOutcome {
    outcome: &'static str,
}

/// Clones count together.
#[derive(Clone, Debug, Default)]
pub struct ExchangeMetrics {
    routed: Family<OfOutcome, Counter>,
    pub entries: Gauge,
    pub changes: Counter,
    pub leases_awaited: Counter,
}

impl ExchangeMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let routed = "AMQP messages, once for each of their queues, by outcome: stored, refused, queue_gone, unroutable, dead_letter_dropped";
        registry.register("geminga_broker_amqp_routed_messages", routed, self.routed.clone());
        let entries = "Exchanges, queues and bindings in this broker's copy of the AMQP topology";
        registry.register("geminga_broker_amqp_topology_entries", entries, self.entries.clone());
        let changes = "Changes of the AMQP topology that this broker stored";
        registry.register("geminga_broker_amqp_topology_changes", changes, self.changes.clone());
        let awaited = "Times that a change of the AMQP topology waited out the lease of a broker that did not answer";
        registry.register(
            "geminga_broker_amqp_topology_leases_awaited",
            awaited,
            self.leases_awaited.clone(),
        );
    }

    pub(crate) fn count_routed(&self, outcome: &'static str, messages: u64) {
        self.routed.get_or_create(&OfOutcome { outcome }).inc_by(messages);
    }
}
