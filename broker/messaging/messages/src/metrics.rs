//! The metrics of single messages and requests.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        histogram::{Histogram, exponential_buckets},
    },
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CallOf {
    pub call: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfOutcome {
    outcome: &'static str,
}

geminga_runtime::metrics! {
    pub struct MessageMetrics {
        /// `call`: send, receive, done, request or read.
        pub messages_calls: Family<CallOf, Counter> = "geminga_broker_messages_calls", "Calls to the Messages service, over gRPC or REST";
        pub scheduled: Counter = "geminga_broker_scheduled_messages", "Scheduled messages that were stored";
        requests: Family<OfOutcome, Counter> = "geminga_requests_ended", "Request calls that ended; outcome is replied, no_reply or failed";
        pub request_duration: Histogram = "geminga_requests_duration" in Seconds, "Time from a request's arrival to its reply",
            Histogram::new(exponential_buckets(0.000_5, 2.0, 18));
    }
    init = Self::start_at_zero;
}

impl MessageMetrics {
    fn start_at_zero(&self) {
        for call in ["send", "receive", "done"] {
            let _at_zero = self.messages_calls.get_or_create(&CallOf { call });
        }
        for outcome in ["replied", "no_reply", "failed"] {
            let _at_zero = self.requests.get_or_create(&OfOutcome { outcome });
        }
    }

    pub fn count_request(&self, outcome: &'static str) {
        self.requests.get_or_create(&OfOutcome { outcome }).inc();
    }
}
