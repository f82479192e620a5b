//! The gauges of the subscriptions that are served here. They are kept between reports, because creating a series costs much more
//! than setting it.

use std::collections::BTreeMap;

use prometheus_client::metrics::{family::Family, gauge::Gauge};

use super::Segment;
use crate::metrics::{BacklogOf, Metrics};

const GAUGES: usize = 5;

pub(super) struct BacklogGauges<'a> {
    vectors: [&'a Family<BacklogOf, Gauge>; GAUGES],
    series: BTreeMap<BacklogOf, Series>,
}

struct Series {
    gauges: [Gauge; GAUGES],
    /// The current report has set them.
    is_set: bool,
}

impl<'a> BacklogGauges<'a> {
    pub(super) fn new(metrics: &'a Metrics) -> Self {
        let vectors = [
            &metrics.backlog,
            &metrics.backlog_delayed,
            &metrics.backlog_bytes,
            &metrics.backlog_age,
            &metrics.subscription_dead_letters,
        ];
        Self { vectors, series: BTreeMap::new() }
    }

    /// Sets the gauges of a segment's subscriptions. Held dead letters are no backlog: their own subscription reports them.
    pub(super) fn report(&mut self, segment: &Segment, now_ms: u64) {
        let all = segment.known_subscriptions().into_iter();
        for (id, known) in all.filter(|(_, known)| !known.is_placeholder) {
            let Some((behind, not_due)) = segment.backlog(id) else { continue };
            let labels = BacklogOf {
                topic: segment.topic().to_string(),
                segment: segment.id().segment,
                subscription: known.name.to_string(),
            };
            let age_ms = behind.oldest_publish_ms.map_or(0, |at| now_ms.saturating_sub(at));
            let dead = segment.ledger().dead_letters(id).map_or(0, |letters| letters.decided);
            self.set(labels, [behind.messages, not_due, behind.bytes, age_ms / 1_000, dead]);
        }
    }

    /// The values are in the order of the metrics.
    fn set(&mut self, labels: BacklogOf, values: [u64; GAUGES]) {
        let series = self.series.entry(labels).or_insert_with_key(|labels| Series {
            gauges: self.vectors.map(|vector| vector.get_or_create_owned(labels)),
            is_set: false,
        });
        series.is_set = true;
        for (gauge, value) in series.gauges.iter().zip(values) {
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    }

    /// Ends a report, and removes the series that it did not set.
    pub(super) fn end_report(&mut self) {
        self.series.retain(|labels, series| {
            if !series.is_set {
                for vector in self.vectors {
                    vector.remove(labels);
                }
            }
            std::mem::take(&mut series.is_set)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_is_exported_only_while_reports_set_it() {
        let metrics = Metrics::default();
        let mut gauges = BacklogGauges::new(&metrics);
        let labels = BacklogOf { topic: "t".into(), segment: 0, subscription: "s".into() };
        for values in [Some([1, 2, 3, 4, 5]), Some([0; GAUGES]), None, Some([7; GAUGES])] {
            if let Some(values) = values {
                gauges.set(labels.clone(), values);
            }
            gauges.end_report();
            let shown = gauges.vectors.map(|vector| vector.get(&labels).map(|gauge| gauge.get()));
            let expected = values.map(|values| values.map(|value| Some(value.cast_signed())));
            assert_eq!(shown, expected.unwrap_or_default());
        }
    }
}
