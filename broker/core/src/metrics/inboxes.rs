//! The metrics of inboxes and requests.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfOutcome {
    outcome: &'static str,
}

geminga_runtime::metrics! {
    pub struct InboxMetrics {
        pub open: Gauge = "geminga_inboxes_open", "Inboxes on this broker, including one for each waiting request";
        pub memory: Gauge = "geminga_inboxes_memory" in Bytes, "Memory that inboxes and their unsettled messages take of their budget";
        pub spilled: Gauge = "geminga_inboxes_spilled" in Bytes, "Space that exclusive queues use in the spill file, of amqp.spill_bytes";
        pub messages: Counter = "geminga_inboxes_messages", "Messages put into this broker's inboxes";
        requests: Family<OfOutcome, Counter> = "geminga_requests_ended", "Request calls that ended; outcome is replied, no_reply or failed";
        pub request_duration: Histogram = "geminga_requests_duration" in Seconds, "Time from a request's arrival to its reply",
            Histogram::new(exponential_buckets(0.000_5, 2.0, 18));
    }
    init = Self::start_at_zero;
}

impl InboxMetrics {
    fn start_at_zero(&self) {
        for outcome in ["replied", "no_reply", "failed"] {
            let _at_zero = self.requests.get_or_create(&OfOutcome { outcome });
        }
    }

    pub(crate) fn count_request(&self, outcome: &'static str) {
        self.requests.get_or_create(&OfOutcome { outcome }).inc();
    }
}
