//! Metrics of the listener for AMQP clients. Their messages and streams count with all others.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

use crate::failure::INTERNAL_ERROR;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfCode {
    code: u32,
}

#[derive(Clone, Debug, Default)]
pub struct AmqpMetrics {
    errors: Family<OfCode, Counter>,
    pub(crate) connections: Gauge,
    pub(crate) blocked: Gauge,
    pub(crate) channels: Gauge,
}

impl AmqpMetrics {
    pub fn register(&self, registry: &mut Registry) {
        let name = |name: &str| format!("geminga_broker_amqp_{name}");
        let help = "AMQP channels and connections that the broker closed, by reply code";
        registry.register(name("errors"), help, self.errors.clone());
        let help = "Open AMQP client connections";
        registry.register(name("connections"), help, self.connections.clone());
        let help = "AMQP connections whose publishes have waited for more than a second";
        registry.register(name("blocked_connections"), help, self.blocked.clone());
        let help = "Open AMQP channels";
        registry.register(name("channels"), help, self.channels.clone());
        let _at_zero = self.errors.get_or_create(&OfCode { code: INTERNAL_ERROR.0.into() });
    }

    pub(crate) fn error(&self, code: u16) {
        self.errors.get_or_create(&OfCode { code: code.into() }).inc();
    }
}
