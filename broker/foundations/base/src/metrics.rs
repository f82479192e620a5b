//! The metrics of the foundations and the core, and those that several features count. A feature's own are in its crate.

mod auth;
mod backlog;
pub mod memory;

use std::sync::atomic::AtomicU64;

use geminga_runtime::metrics::Counted;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
};

use self::backlog::BacklogGauge;
pub use self::{auth::AuthMetrics, backlog::BacklogTable};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct StreamKind {
    pub kind: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ApiOf {
    pub api: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RefusedFor {
    pub reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct BlockedBy {
    pub by: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
pub struct SegmentOf {
    pub topic: String,
    pub segment: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
pub struct StuckOf {
    pub topic: String,
    pub segment: u32,
    pub subscription: String,
    pub cause: &'static str,
}

geminga_runtime::metrics! {
    /// The broker's metrics.
    pub struct BrokerMetrics {
        pub connections: Gauge = "geminga_broker_connections", "Open connections";
        pub connections_refused: Counter = "geminga_broker_connections_refused", "Connections refused because of a connection limit";
        /// `kind`: publish, consume, work, watch or tier.
        pub streams: Family<StreamKind, Gauge> = "geminga_broker_streams", "Open streams";
        pub refused: Family<RefusedFor, Counter> = "geminga_broker_refused", "Refused calls, batches and settles";
        pub http_requests: Family<ApiOf, Counter> = "geminga_broker_http_requests", "Authenticated requests to the HTTP APIs of other systems, by API";
        pub publish_throttled: Counter<f64, AtomicU64> = "geminga_broker_publish_throttled" in Seconds,
            "Time that batches waited for their topic's publish rate";
        pub publish_throttled_bytes: Counter = "geminga_broker_publish_throttled_bytes",
            "Payload bytes of batches that waited for their topic's publish rate";
        pub dispatch_messages: Counter = "geminga_broker_dispatch_messages", "Messages delivered to consumers";
        /// Counts whole batches.
        pub dispatch_bytes: Counter = "geminga_broker_dispatch_bytes", "Payload bytes delivered to consumers";
        pub dead_letters: Counter = "geminga_broker_dispatch_dead_letters", "Messages dead-lettered";
        /// As far as dispatchers know.
        pub delayed: Gauge = "geminga_broker_dispatch_delayed", "Delayed messages that are not due yet";
        /// `by`: as in `HeldBy`.
        pub blocked: Family<BlockedBy, Gauge> = "geminga_broker_dispatch_blocked", "Subscriptions whose next message is blocked, by cause";
        pub consumers: Gauge = "geminga_broker_consumers", "Consumers attached";
        pub segments: Gauge = "geminga_broker_segments", "Segments that this broker serves";
        pub unloaded_segments: Gauge = "geminga_broker_unloaded_segments", "Segments of this broker that are not in memory";
        pub unavailable_segments: Gauge = "geminga_broker_unavailable_segments", "Segments that this broker has been failing to load for 10 s or longer";
        pub segment_load_duration: Histogram = "geminga_broker_segment_load_duration" in Seconds,
            "Segment load time, from the first request until the segment is served", seconds();
        pub backlog: BacklogGauge = "geminga_broker_subscription_backlog", "Messages not settled";
        pub backlog_bytes: BacklogGauge = "geminga_broker_subscription_backlog_bytes",
            "Payload bytes of messages not settled, estimated";
        pub backlog_delayed: BacklogGauge = "geminga_broker_subscription_backlog_delayed",
            "Messages not settled whose delivery time has not come";
        /// A delayed message counts from its due time.
        pub backlog_age: BacklogGauge = "geminga_broker_subscription_backlog_age" in Seconds,
            "Age of the oldest message that is due and not settled, estimated";
        /// `cause`: keeps_failing, held_too_long or worker_stalled.
        pub stuck: Family<StuckOf, Gauge> = "geminga_broker_subscription_stuck" in Seconds,
            "Time for which a segment's oldest stuck message has been in trouble, by cause; no series without one";
        pub subscription_dead_letters: BacklogGauge = "geminga_broker_subscription_dead_letters", "Messages dead-lettered so far";
        /// Until the segment has their marker. A segment without any has no series.
        pub open_transactions: Family<SegmentOf, Gauge> = "geminga_broker_segment_open_transactions",
            "Open transactions with messages in a segment";
        /// That transaction blocks ordered consumers.
        pub open_transaction_age: Family<SegmentOf, Gauge> = "geminga_broker_segment_oldest_transaction_age" in Seconds,
            "Age of the first message of a segment's oldest open transaction";
        pub segment_load_failures: Counter = "geminga_broker_segment_load_failures", "Failed segment loads";
        pub owner_calls: Counter = "geminga_broker_owner_calls", "Calls from other brokers about segments, such as offset commits; a call for many segments counts once";
        pub relayed: Counter = "geminga_broker_relayed", "Streams and calls relayed to a segment's owner";
        pub relayed_bytes: Counter = "geminga_broker_relayed_bytes", "Payload bytes relayed, in both directions";
        pub bundles: Gauge = "geminga_broker_bundles", "Bundles that this broker owns";
        pub bundles_moved: Counter = "geminga_broker_bundles_moved", "Bundles handed to another broker";
        pub bundles_reclaimed: Counter = "geminga_broker_bundles_reclaimed", "Bundles that this broker claimed again after its claim expired";
        pub absences: Counter = "geminga_broker_absences",
            "Times that this broker closed all its connections, because it was paused or cut off"; // O9
        pub stepped_aside: Gauge = "geminga_broker_stepped_aside", "1 while this broker has stepped aside, because it is cut off"; // O8
        pub leases_revoked: Counter = "geminga_broker_leases_revoked", "Leases of crashed or silent brokers that this one revoked"; // O5
        pub peers_watched: Gauge = "geminga_broker_peers_watched", "Other brokers whose crash this one would notice at once";
        pub provisional: Gauge = "geminga_broker_provisional", "1 while the metadata store has not confirmed this broker's claims for too long"; // O3
        pub wrong_object_stores: Gauge = "geminga_broker_object_stores_wrong",
            "This broker's object stores, for tiering and for backups, that are not the cluster's"; // X6
        pub backup_failures: Counter = "geminga_broker_backup_failures", "Failed backups of the metadata store";
    }
    groups {
        pub auth: AuthMetrics;
        pub memory: memory::MemoryMetrics;
    }
    init = Self::start_at_zero;
}

impl BrokerMetrics {
    fn start_at_zero(&self) {
        for api in ["amqp_management", "pulsar_admin", "schema_registry"] {
            let _at_zero = self.http_requests.get_or_create(&ApiOf { api });
        }
        for reason in geminga_proto::reason::Reason::ALL {
            let _at_zero = self.refused.get_or_create(&RefusedFor { reason: reason.as_str() });
        }
    }

    pub fn count_http_request(&self, api: &'static str) {
        self.http_requests.get_or_create(&ApiOf { api }).inc();
    }

    /// Counts a stream of this kind as open until the guard is dropped.
    #[must_use]
    pub fn stream(&self, kind: &'static str) -> Counted {
        Counted::new(&self.streams.get_or_create(&StreamKind { kind }))
    }

    /// Counts a refusal.
    pub fn refuse(&self, reason: geminga_proto::reason::Reason) {
        self.refused.get_or_create(&RefusedFor { reason: reason.as_str() }).inc();
    }
}

/// Buckets from 100 us to 26 s.
#[must_use]
pub fn seconds() -> Histogram {
    Histogram::new(SECONDS.iter().copied())
}

pub static SECONDS: std::sync::LazyLock<Vec<f64>> =
    std::sync::LazyLock::new(|| exponential_buckets(0.000_1, 2.0, 19).collect());
