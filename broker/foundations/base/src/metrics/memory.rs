//! Metrics of the broker's memory, and of who uses it.

use std::{cmp::Reverse, collections::BTreeMap, fmt, sync::Arc};

use parking_lot::Mutex;
use prometheus_client::{
    encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder},
    metrics::{MetricType, counter::Counter, family::Family, gauge::Gauge},
};

/// The tenants that are reported by name: those that hold the most.
const NAMED_MAX: usize = 50;
/// The label of all further tenants.
const UNNAMED: &str = "others";

/// Each tenant's name, with its bytes of each kind.
pub(crate) type Usage = Vec<(String, Vec<(&'static str, u64)>)>;
type Source = Box<dyn Fn() -> Usage + Send>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HeldAs {
    tenant: String,
    kind: &'static str,
}

geminga_runtime::metrics! {
    pub struct MemoryMetrics {
        pub limit: Gauge = "geminga_broker_memory_limit" in Bytes, "The memory that buffers, caches and clients' objects are sized for";
        pub objects_limit: Gauge = "geminga_broker_memory_objects_limit" in Bytes, "The share of that memory for connections, channels and streams";
        pub refusals: Counter = "geminga_broker_memory_refusals", "Connections, channels and streams refused at their tenant's share of memory";
        pub refused_metadata: Counter = "geminga_broker_memory_refused_metadata", "New topics, segments, subscriptions, exchanges and bindings refused at their tenant's share of memory";
        pub alarm: Gauge = "geminga_broker_memory_alarm", "1 while the process is above its high watermark, and tenants are held to their shares of memory";
        pub alarms: Counter = "geminga_broker_memory_alarms", "Times that the memory alarm was raised";
        pub refused_publishes: Counter = "geminga_broker_memory_refused_publishes", "gRPC publishes and publish streams that ended with BUSY during the memory alarm";
        pub evictions: Counter = "geminga_broker_memory_evictions", "Connections closed because their clients had stopped reading, during the memory alarm or while others waited for the memory of their converted batches";
        pub tenants: TenantMemory = "geminga_broker_tenant_memory" in Bytes, "Memory charged to a tenant (the 50 largest), by kind";
    }
}

/// Gauges that are computed for each scrape, so that taking memory costs no more for them.
#[derive(Clone, Default)]
pub struct TenantMemory(Arc<Mutex<Vec<Source>>>);

impl TenantMemory {
    pub fn read_from(&self, source: impl Fn() -> Usage + Send + 'static) {
        self.0.lock().push(Box::new(source));
    }

    pub fn usage(&self) -> Usage {
        let mut tenants = BTreeMap::<String, Vec<(&'static str, u64)>>::new();
        for (name, kinds) in self.0.lock().iter().flat_map(|source| source()) {
            tenants.entry(name).or_default().extend(kinds);
        }
        tenants.into_iter().collect()
    }
}

impl fmt::Debug for TenantMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TenantMemory")
    }
}

impl EncodeMetric for TenantMemory {
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        let mut usage = self.usage();
        usage.sort_by_cached_key(|(_, kinds)| Reverse(kinds.iter().map(|it| it.1).sum::<u64>()));
        let gauges = Family::<HeldAs, Gauge>::default();
        let add = |tenant: &str, kind: &'static str, bytes: u64| {
            let labels = HeldAs { tenant: tenant.to_owned(), kind };
            gauges.get_or_create(&labels).inc_by(i64::try_from(bytes).unwrap_or(0));
        };
        add(UNNAMED, "connections", 0);
        for (rank, (name, kinds)) in usage.iter().enumerate() {
            for (kind, bytes) in kinds.iter().copied().filter(|(_, bytes)| *bytes > 0) {
                add(if rank < NAMED_MAX { name.as_str() } else { UNNAMED }, kind, bytes);
            }
        }
        gauges.encode(encoder)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::{encoding::text::encode, registry::Registry};

    use super::*;

    #[test]
    fn the_largest_tenants_are_named_and_the_rest_is_summed() {
        let (mut registry, mut page) = (Registry::default(), String::new());
        MemoryMetrics::register(&mut registry).tenants.read_from(|| {
            (1..=53_u64).map(|bytes| (format!("t{bytes}"), vec![("streams", bytes)])).collect()
        });
        encode(&mut page, &registry).unwrap();
        assert_eq!(page.matches(r#"kind="streams""#).count(), NAMED_MAX + 1);
        assert!(page.contains(r#"memory_bytes{tenant="t53",kind="streams"} 53"#), "{page}");
        assert!(page.contains(r#"memory_bytes{tenant="others",kind="streams"} 6"#), "{page}");
    }
}
