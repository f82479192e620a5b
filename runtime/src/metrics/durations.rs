//! A histogram for the path of a message. That of `prometheus-client` takes a lock for each value.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{MetricType, counter::Counter},
};

use crate::telemetry::DURATION_BUCKETS_S;

/// Durations in seconds, by default with the buckets [`DURATION_BUCKETS_S`]. Clones count together.
#[derive(Clone, Debug)]
pub struct DurationHistogram {
    bounds: &'static [f64],
    /// One more than `bounds`.
    counts: Arc<[AtomicU64]>,
    sum: Counter<f64, AtomicU64>,
}

impl Default for DurationHistogram {
    fn default() -> Self {
        Self::new(&DURATION_BUCKETS_S)
    }
}

impl DurationHistogram {
    /// With these upper bounds, in ascending order.
    #[must_use]
    pub fn new(bounds: &'static [f64]) -> Self {
        let counts: Arc<[AtomicU64]> = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self { bounds, counts, sum: Counter::default() }
    }

    pub fn observe(&self, duration: Duration) {
        let seconds = duration.as_secs_f64();
        let bucket = self.bounds.partition_point(|bound| *bound < seconds);
        self.counts[bucket].fetch_add(1, Relaxed);
        self.sum.inc_by(seconds);
    }
}

impl EncodeMetric for DurationHistogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        let bounds = self.bounds.iter().copied().chain([f64::INFINITY]);
        let counts = self.counts.iter().map(|count| count.load(Relaxed));
        let buckets: Vec<(f64, u64)> = bounds.zip(counts).collect();
        let count: u64 = buckets.iter().map(|bucket| bucket.1).sum();
        encoder.encode_histogram::<NoLabelSet>(self.sum.get(), count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::{
        encoding::text,
        registry::{Metric, Registry},
    };

    use super::*;

    fn page(metric: impl Metric) -> String {
        let (mut registry, mut page) = (Registry::default(), String::new());
        registry.register("wait", "Time waited", metric);
        text::encode(&mut page, &registry).expect("encoded");
        page
    }

    #[test]
    fn it_is_exported_like_the_histogram_of_the_library() {
        let (ours, theirs) = (DurationHistogram::default(), crate::telemetry::duration_histogram());
        for duration in [0, 10, 11, 1_000_000, 99_000_000].map(Duration::from_micros) {
            ours.observe(duration);
            theirs.observe(duration.as_secs_f64());
        }
        assert_eq!(page(ours), page(theirs));
    }
}
