//! The metrics of staging objects.

use geminga_runtime::telemetry::duration_histogram;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfOperation {
    operation: &'static str,
}

geminga_runtime::metrics! {
    pub struct DisklessMetrics {
        requests: Family<OfOperation, Counter> = "geminga_diskless_store_requests",
            "Requests for staging objects without their retries, by operation: put, get, consolidate (a GET for consolidation), list or delete";
        pub staged_bytes: Counter = "geminga_diskless_staged_bytes", "Payload bytes that this broker has uploaded in staging objects";
        pub fallback_bytes: Counter = "geminga_diskless_fallback_bytes", "Payload bytes that this broker has passed on or stored whole, because they got no usable reference";
        pub store_failing: Gauge = "geminga_diskless_store_failing", "1 while the object store fails or is slow, so that this broker stages no payload";
        pub cache_bytes: Gauge = "geminga_diskless_cache_bytes", "Memory of the staging objects that this broker has uploaded or fetched";
        pub upload_duration: Histogram = "geminga_diskless_upload_duration" in Seconds, "Upload of a staging object",
            duration_histogram();
        pub peer_reads: Counter = "geminga_diskless_peer_reads", "Requests for payloads to another broker, because the object store failed or was slow";
        pub failed_reads: Counter = "geminga_diskless_failed_reads", "Reads of staged payloads that failed";
        pub pin_age: Gauge = "geminga_diskless_pin_age_seconds", "Time for which the oldest ledger with references has kept staging objects from being deleted; 0 on all brokers but the one that deletes them"; // DL3
        pub objects_deleted: Counter = "geminga_diskless_objects_deleted", "Staging objects deleted";
        /// The next round retries.
        pub collection_failures: Counter = "geminga_diskless_collection_failures", "Failed rounds of the deletion of staging objects";
    }
    init = Self::start_at_zero;
}

impl DisklessMetrics {
    fn start_at_zero(&self) {
        for operation in ["put", "get", "consolidate", "list", "delete"] {
            self.requests(operation);
        }
    }

    /// The counter of one operation's requests.
    pub fn requests(&self, operation: &'static str) -> Counter {
        self.requests.get_or_create(&OfOperation { operation }).clone()
    }
}
