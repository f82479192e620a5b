//! Metrics of managed ledgers. Durations in seconds.

use std::sync::atomic::AtomicU64;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
};

use geminga_runtime::{metrics::DurationHistogram, telemetry::duration_histogram};

/// Why publishing to a segment is refused or waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Because {
    /// `too_large`: the batch does not fit into an entry. `backlog_bytes`, `backlog_age`: a quota is exceeded. `producers`: the
    /// segment is at its limit of producers. `name_leaves`: the producer's name is being forgotten, and starts afresh.
    /// `stream_number`: the stream number is too low. `length`: a subscription is at its length limit.
    pub reason: &'static str,
}

geminga_runtime::metrics! {
    /// All metrics of managed ledgers.
    pub struct ManagedLedgerMetrics {
        pub appends: Counter = "geminga_managed_ledger_appends", "Batches appended and acknowledged";
        pub publish_refused: Family<Because, Counter> = "geminga_managed_ledger_publish_refused", "Batches and producers refused";
        pub publish_held: Family<Because, Counter> = "geminga_managed_ledger_publish_held", "Batches and producers made to wait";
        pub append_duration: DurationHistogram = "geminga_managed_ledger_append_duration" in Seconds, "Append, from batch to acknowledgement";
        /// Of data and cursor-log ledgers.
        pub rolls: Counter = "geminga_managed_ledger_rolls", "Ledger rollovers";
        pub chapters: Counter = "geminga_managed_ledger_chapters", "Index ledgers created for runs of old ledgers"; // M6
        pub fenced: Counter = "geminga_managed_ledger_fenced", "Segments that were fenced";
        pub clock_doubt: Gauge = "geminga_managed_ledger_clock_doubt" in Seconds,
            "Time that does not count as the age of older messages, because a broker's clock has jumped ahead";
        pub load_duration: Histogram = "geminga_managed_ledger_load_duration" in Seconds, "Takeover and load of a segment",
            duration_histogram();
        pub cache_hits: Counter = "geminga_managed_ledger_cache_hits", "Batches read at the tail, from memory";
        pub cache_misses: Counter = "geminga_managed_ledger_cache_misses", "Batches read behind the tail";
        pub catch_up_hits: Counter = "geminga_managed_ledger_catch_up_hits", "Batches behind the tail that a reader found in memory";
        pub catch_up_throttled: Counter<f64, AtomicU64> = "geminga_managed_ledger_catch_up_throttled" in Seconds,
            "Time that readers behind the tail waited in favor of publishers"; // RD8
        pub catch_up_misses: Counter = "geminga_managed_ledger_catch_up_misses",
            "Batches behind the tail that were read from bookies or cold storage";
        pub cache_bytes: Gauge = "geminga_managed_ledger_cache_bytes", "Bytes kept in memory at the tail";
        pub catch_up_bytes: Gauge = "geminga_managed_ledger_catch_up_bytes", "Bytes kept in memory behind the tail";
        pub reads_ahead: Gauge = "geminga_managed_ledger_reads_ahead", "Read-ahead requests in flight to bookies and cold storage";
        pub settles: Counter = "geminga_managed_ledger_settles", "Settles made durable";
        pub settle_entries: Counter = "geminga_managed_ledger_settle_entries", "Cursor-log entries written";
        pub unchanged_commits: Counter = "geminga_managed_ledger_unchanged_commits", "Offset commits that were stored already, and wrote nothing";
        pub leases_dropped: Counter = "geminga_managed_ledger_leases_dropped", "Runs of first deliveries not logged"; // L2
        pub snapshots: Counter = "geminga_managed_ledger_snapshots", "Cursor snapshots written";
        /// An operator must investigate.
        pub damaged_cursor_entries: Counter = "geminga_managed_ledger_damaged_cursor_entries", "Cursor-log entries skipped on load"; // C4
        /// An operator must investigate.
        pub unreadable_entries: Counter = "geminga_managed_ledger_unreadable_entries", "Message entries skipped because they are unreadable";
        pub conversions: Counter = "geminga_managed_ledger_conversions", "Batches of other formats converted for native readers";
        /// They were idle for long, or evicted from a full window.
        pub names_forgotten: Counter = "geminga_managed_ledger_names_forgotten", "Producer names forgotten";
        pub uploads: Counter = "geminga_managed_ledger_uploads", "Ledgers uploaded to cold storage";
        pub upload_bytes: Counter = "geminga_managed_ledger_upload_bytes", "Bytes uploaded to cold storage";
        /// They are repeated.
        pub upload_failures: Counter = "geminga_managed_ledger_upload_failures", "Uploads that failed";
        /// Includes reading the object back.
        pub upload_duration: Histogram = "geminga_managed_ledger_upload_duration" in Seconds, "Upload of a ledger to cold storage",
            duration_histogram();
        pub offloaded_deletes: Counter = "geminga_managed_ledger_offloaded_deletes", "Ledgers deleted on bookies because cold storage has them";
        pub trimmed_ledgers: Counter = "geminga_managed_ledger_trimmed_ledgers", "Ledgers trimmed";
        pub object_reads: Counter = "geminga_managed_ledger_object_reads", "Reads from cold storage";
        pub object_fallbacks: Counter = "geminga_managed_ledger_object_fallbacks", "Reads from cold storage because bookies could not answer";
        pub object_entries: Counter = "geminga_managed_ledger_object_entries", "Entries read from cold storage";
        pub object_read_bytes: Counter = "geminga_managed_ledger_object_read_bytes", "Bytes read from cold storage";
        /// An operator must investigate.
        pub object_damage: Counter = "geminga_managed_ledger_object_damage", "Damaged blocks in cold storage";
        pub objects_swept: Counter = "geminga_managed_ledger_objects_swept", "Unreferenced objects deleted from cold storage";
        pub compactions: Counter = "geminga_managed_ledger_compactions", "Compaction rounds";
        pub compaction_failures: Counter = "geminga_managed_ledger_compaction_failures", "Compactions that failed and are repeated";
        pub compaction_read_bytes: Counter = "geminga_managed_ledger_compaction_read_bytes", "Payload bytes read by compactions";
        pub compaction_written_bytes: Counter = "geminga_managed_ledger_compaction_written_bytes", "Bytes of compacted views written";
        /// This and the next count a message once for each subscription.
        pub expired_messages: Counter = "geminga_managed_ledger_expired_messages", "Messages expired by their time to live";
        pub evicted_messages: Counter = "geminga_managed_ledger_evicted_messages", "Messages evicted by a quota";
        pub time_index_read_bytes: Counter = "geminga_managed_ledger_time_index_read_bytes",
            "Bytes read to index the timestamps of ledgers that had no index";
        pub ticks: Counter = "geminga_managed_ledger_ticks", "Times that a segment was woken to check its policy and timeouts";
        pub segments: Gauge = "geminga_managed_ledger_segments", "Segments in service";
    }
    init = Self::start_at_zero;
}

impl ManagedLedgerMetrics {
    fn start_at_zero(&self) {
        for reason in ["backlog_age", "backlog_bytes", "name_leaves", "producers"] {
            drop(self.publish_held.get_or_create(&Because { reason }));
        }
        for reason in
            ["backlog_age", "backlog_bytes", "length", "producers", "stream_number", "too_large"]
        {
            drop(self.publish_refused.get_or_create(&Because { reason }));
        }
    }

    pub(crate) fn refuse(&self, reason: &'static str) {
        self.publish_refused.get_or_create(&Because { reason }).inc();
    }

    pub(crate) fn hold(&self, reason: &'static str) {
        self.publish_held.get_or_create(&Because { reason }).inc();
    }
}
