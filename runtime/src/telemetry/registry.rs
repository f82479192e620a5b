//! The metrics of a process, shared by its roles.

use std::{collections::BTreeMap, fmt, sync::Arc};

use parking_lot::Mutex;
use prometheus_client::{
    encoding::text,
    metrics::{gauge::ConstGauge, histogram::Histogram},
    registry::Registry,
};

use super::ProcessMetrics;

/// Bounds of duration histograms, seconds: 10 us to 10 s.
pub const DURATION_BUCKETS_S: [f64; 19] = [
    0.000_01, 0.000_025, 0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025,
    0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

/// Shared handle to a registry. All names start with `geminga_` (see [`metric_name`]; the registry adds nothing), but for
/// the conventional `process_` ones.
#[derive(Clone)]
pub struct MetricsRegistry(Arc<Mutex<Registry>>);

impl Default for MetricsRegistry {
    fn default() -> Self {
        Self::new()
    }
}

impl MetricsRegistry {
    /// A registry that knows the process's CPU time, memory and start.
    #[must_use]
    pub fn new() -> Self {
        let mut registry = Registry::default();
        ProcessMetrics::register(&mut registry);
        Self(Arc::new(Mutex::new(registry)))
    }

    /// Registers a crate's metrics: `registry.with(BookieMetrics::register)`.
    pub fn with<T>(&self, register: impl FnOnce(&mut Registry) -> T) -> T {
        register(&mut self.0.lock())
    }

    /// Adds the id of the cluster that this process belongs to.
    pub fn name_cluster(&self, id: &str) {
        self.0.lock().sub_registry_with_label(("id".into(), id.to_owned().into())).register(
            metric_name("cluster.info"),
            "Always 1; its label is the id of the cluster that the process belongs to",
            ConstGauge::new(1),
        );
    }

    /// All metrics now, as OpenMetrics text.
    ///
    /// # Panics
    /// Never: text is written to memory.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut page = String::new();
        text::encode(&mut page, &self.0.lock()).expect("memory takes text");
        with_each_name_once(&page)
    }
}

/// Joins the samples of metrics that are registered several times under different labels, as OpenMetrics requires.
fn with_each_name_once(page: &str) -> String {
    let mut positions: BTreeMap<&str, usize> = BTreeMap::new();
    let (mut metrics, mut at, mut is_repeat) = (vec![String::new()], 0_usize, false);
    for line in page.trim_end_matches("# EOF\n").split_inclusive('\n') {
        if let Some(name) = line.strip_prefix("# HELP ").and_then(|rest| rest.split(' ').next()) {
            at = *positions.entry(name).or_insert(metrics.len());
            is_repeat = at < metrics.len();
            if !is_repeat {
                metrics.push(String::new());
            }
        }
        if !(is_repeat && line.starts_with('#')) {
            metrics[at].push_str(line);
        }
    }
    metrics.push("# EOF\n".to_owned());
    metrics.concat()
}

impl fmt::Debug for MetricsRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MetricsRegistry")
    }
}

/// The exported name of a metric's dotted name, without its unit: `bookie.journal.sync.duration` becomes
/// `geminga_bookie_journal_sync_duration`. Register with the unit, which adds `_seconds` or `_bytes`; counters get `_total`.
#[must_use]
pub fn metric_name(dotted: &str) -> String {
    format!("geminga_{}", dotted.replace(['.', '-'], "_"))
}

/// A histogram of durations in seconds, with [`DURATION_BUCKETS_S`].
#[must_use]
pub fn duration_histogram() -> Histogram {
    Histogram::new(DURATION_BUCKETS_S)
}

#[cfg(test)]
mod tests {
    use prometheus_client::{metrics::counter::Counter, registry::Unit};

    use super::*;

    #[test]
    fn a_metric_that_is_registered_under_several_labels_is_described_once() {
        let registry = MetricsRegistry::new();
        for (disk, name) in [("0", "adds"), ("0", "reads"), ("1", "adds"), ("1", "reads")] {
            registry.with(|registry| {
                let labelled = registry.sub_registry_with_label(("disk".into(), disk.into()));
                labelled.register(name, "Entries", Counter::<u64>::default());
            });
        }
        let page = registry.encode();
        assert_eq!(page.matches("# TYPE adds ").count(), 1);
        assert!(page.contains("adds_total{disk=\"0\"} 0\nadds_total{disk=\"1\"} 0\n"), "{page}");
    }

    #[test]
    fn metrics_are_written_with_prefix_unit_and_short_bounds() {
        let registry = MetricsRegistry::new();
        let (histogram, counter) = (duration_histogram(), Counter::<u64>::default());
        registry.with(|registry| {
            let name = metric_name("bookie.journal.sync.duration");
            registry.register_with_unit(name, "Time of a sync", Unit::Seconds, histogram.clone());
            registry.register(metric_name("bookie.adds"), "Adds", counter.clone());
        });
        histogram.observe(0.000_02);
        counter.inc_by(3);
        let page = registry.clone().encode();
        assert!(page.contains("# UNIT geminga_bookie_journal_sync_duration_seconds seconds"));
        assert!(
            page.contains("geminga_bookie_journal_sync_duration_seconds_bucket{le=\"0.00001\"} 0"),
            "{page}"
        );
        assert!(
            page.contains("geminga_bookie_journal_sync_duration_seconds_bucket{le=\"0.000025\"} 1")
        );
        assert!(page.contains("seconds_bucket{le=\"10.0\"} 1"));
        assert_eq!(page.matches("_bucket").count(), 20);
        assert!(page.contains("geminga_bookie_adds_total 3"));
        assert!(page.ends_with("# EOF\n"));
    }
}
