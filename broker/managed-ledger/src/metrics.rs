//! Metrics of managed ledgers. Durations in seconds.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};

use geminga_runtime::telemetry::DURATION_BUCKETS_S;

/// Why publishing to a segment is refused or waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Because {
    /// `too_large`: the batch does not fit into an entry. `backlog_bytes`, `backlog_age`: a quota is exceeded. `producers`: the
    /// segment is at its limit of producers. `name_leaves`: the producer's name is being forgotten, and starts afresh.
    /// `stream_number`: the stream number is too low. `length`: a subscription is at its length limit.
    pub reason: &'static str,
}

/// All metrics of managed ledgers. The default value is unregistered, for tests.
#[derive(Clone, Debug)]
pub struct ManagedLedgerMetrics {
    /// Batches appended and acknowledged.
    pub appends: Counter,
    /// Batches and requests to open a producer that were refused, and those that had to wait.
    pub publish_refused: Family<Because, Counter>,
    pub publish_held: Family<Because, Counter>,
    /// The time from accepting a batch to acknowledging it.
    pub append_duration: Histogram,
    /// Data and cursor-log ledgers that were followed by another.
    pub rolls: Counter,
    /// Index ledgers created from old ledgers (M6).
    pub chapters: Counter,
    /// Segments that were fenced while this broker served them.
    pub fenced: Counter,
    /// Time from the beginning of a takeover to service.
    pub load_duration: Histogram,
    /// Batches read at the tail from memory, and those that were no longer in memory.
    pub cache_hits: Counter,
    pub cache_misses: Counter,
    /// Batches behind the tail: those that a reader found in memory, and those fetched from bookies or objects.
    pub catch_up_hits: Counter,
    pub catch_up_misses: Counter,
    /// Bytes kept in memory at the tail, and behind it.
    pub cache_bytes: Gauge,
    pub catch_up_bytes: Gauge,
    /// Settle records made durable, and the log entries they took.
    pub settles: Counter,
    pub settle_entries: Counter,
    /// Runs of first deliveries that were not logged (L2).
    pub leases_dropped: Counter,
    /// Full cursor snapshots written.
    pub snapshots: Counter,
    /// Unreadable cursor-log entries that were skipped on load (C4). An operator must investigate.
    pub damaged_cursor_entries: Counter,
    /// The number of times that an unreadable entry of messages was skipped. An operator must investigate.
    pub unreadable_entries: Counter,
    /// Batches of other formats that were converted for native readers.
    pub conversions: Counter,
    /// Producer names that were forgotten because they were idle for long, or evicted from a full window.
    pub names_forgotten: Counter,
    /// Ledgers uploaded to cold storage and read back whole, and their bytes there.
    pub uploads: Counter,
    pub upload_bytes: Counter,
    /// Uploads that failed; they are repeated.
    pub upload_failures: Counter,
    /// Time of an upload, from the first read of a ledger to its last byte read back.
    pub upload_duration: Histogram,
    /// Ledgers deleted on bookies because cold storage has them.
    pub offloaded_deletes: Counter,
    /// Ledgers trimmed.
    pub trimmed_ledgers: Counter,
    /// Reads from cold storage, those of them that happened because bookies could not answer, and the entries and bytes read there.
    pub object_reads: Counter,
    pub object_fallbacks: Counter,
    pub object_entries: Counter,
    pub object_read_bytes: Counter,
    /// Damaged blocks of objects. An operator must investigate.
    pub object_damage: Counter,
    /// Objects removed because no list names them.
    pub objects_swept: Counter,
    /// Rounds of compactions, those that failed (they are repeated), bytes they read and wrote.
    pub compactions: Counter,
    pub compaction_failures: Counter,
    pub compaction_read_bytes: Counter,
    pub compaction_written_bytes: Counter,
    /// Messages that expired, and that were evicted because of a quota, of each subscription.
    pub expired_messages: Counter,
    pub evicted_messages: Counter,
    /// Bytes that searches by timestamp read from ledgers without an index.
    pub time_index_read_bytes: Counter,
    /// Segments in service.
    pub segments: Gauge,
}

impl Default for ManagedLedgerMetrics {
    fn default() -> Self {
        let histogram = || Histogram::new(DURATION_BUCKETS_S);
        Self {
            appends: Counter::default(),
            publish_refused: Family::default(),
            publish_held: Family::default(),
            append_duration: histogram(),
            chapters: Counter::default(),
            rolls: Counter::default(),
            fenced: Counter::default(),
            load_duration: histogram(),
            cache_hits: Counter::default(),
            cache_misses: Counter::default(),
            catch_up_hits: Counter::default(),
            catch_up_misses: Counter::default(),
            cache_bytes: Gauge::default(),
            catch_up_bytes: Gauge::default(),
            settles: Counter::default(),
            settle_entries: Counter::default(),
            leases_dropped: Counter::default(),
            snapshots: Counter::default(),
            damaged_cursor_entries: Counter::default(),
            unreadable_entries: Counter::default(),
            conversions: Counter::default(),
            names_forgotten: Counter::default(),
            uploads: Counter::default(),
            upload_bytes: Counter::default(),
            upload_failures: Counter::default(),
            upload_duration: histogram(),
            offloaded_deletes: Counter::default(),
            trimmed_ledgers: Counter::default(),
            object_reads: Counter::default(),
            object_fallbacks: Counter::default(),
            object_entries: Counter::default(),
            object_read_bytes: Counter::default(),
            object_damage: Counter::default(),
            objects_swept: Counter::default(),
            compactions: Counter::default(),
            compaction_failures: Counter::default(),
            compaction_read_bytes: Counter::default(),
            compaction_written_bytes: Counter::default(),
            expired_messages: Counter::default(),
            evicted_messages: Counter::default(),
            time_index_read_bytes: Counter::default(),
            segments: Gauge::default(),
        }
    }
}

impl ManagedLedgerMetrics {
    pub(crate) fn refuse(&self, reason: &'static str) {
        self.publish_refused.get_or_create(&Because { reason }).inc();
    }

    pub(crate) fn hold(&self, reason: &'static str) {
        self.publish_held.get_or_create(&Because { reason }).inc();
    }

    /// Registers all metrics.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        // From the start: a metric without a value is not shown.
        for reason in ["backlog_age", "backlog_bytes", "name_leaves", "producers"] {
            drop(metrics.publish_held.get_or_create(&Because { reason }));
        }
        for reason in
            ["backlog_age", "backlog_bytes", "length", "producers", "stream_number", "too_large"]
        {
            drop(metrics.publish_refused.get_or_create(&Because { reason }));
        }
        let mut counter = |name: &str, help: &str, metric: &Counter| {
            registry.register(format!("geminga_managed_ledger_{name}"), help, metric.clone());
        };
        counter("appends", "Batches appended and acknowledged", &metrics.appends);
        counter("rolls", "Ledger rollovers", &metrics.rolls);
        counter("chapters", "Index ledgers created for runs of old ledgers", &metrics.chapters);
        counter("fenced", "Segments that were fenced", &metrics.fenced);
        counter("cache_hits", "Batches read at the tail, from memory", &metrics.cache_hits);
        counter("cache_misses", "Batches read behind the tail", &metrics.cache_misses);
        counter(
            "catch_up_hits",
            "Batches behind the tail that a reader found in memory",
            &metrics.catch_up_hits,
        );
        counter(
            "catch_up_misses",
            "Batches behind the tail that were read from bookies or cold storage",
            &metrics.catch_up_misses,
        );
        counter("settles", "Settles made durable", &metrics.settles);
        counter("settle_entries", "Cursor-log entries written", &metrics.settle_entries);
        counter("leases_dropped", "Runs of first deliveries not logged", &metrics.leases_dropped);
        counter("snapshots", "Cursor snapshots written", &metrics.snapshots);
        counter(
            "damaged_cursor_entries",
            "Cursor-log entries skipped on load",
            &metrics.damaged_cursor_entries,
        );
        counter(
            "unreadable_entries",
            "Message entries skipped because they are unreadable",
            &metrics.unreadable_entries,
        );
        counter(
            "conversions",
            "Batches of other formats converted for native readers",
            &metrics.conversions,
        );
        counter("names_forgotten", "Producer names forgotten", &metrics.names_forgotten);
        counter("uploads", "Ledgers uploaded to cold storage", &metrics.uploads);
        counter("upload_bytes", "Bytes uploaded to cold storage", &metrics.upload_bytes);
        counter("upload_failures", "Uploads that failed", &metrics.upload_failures);
        counter(
            "offloaded_deletes",
            "Ledgers deleted on bookies because cold storage has them",
            &metrics.offloaded_deletes,
        );
        counter("trimmed_ledgers", "Ledgers trimmed", &metrics.trimmed_ledgers);
        counter("object_reads", "Reads from cold storage", &metrics.object_reads);
        counter(
            "object_fallbacks",
            "Reads from cold storage because bookies could not answer",
            &metrics.object_fallbacks,
        );
        counter("object_entries", "Entries read from cold storage", &metrics.object_entries);
        counter("object_read_bytes", "Bytes read from cold storage", &metrics.object_read_bytes);
        counter("object_damage", "Damaged blocks in cold storage", &metrics.object_damage);
        counter(
            "objects_swept",
            "Unreferenced objects deleted from cold storage",
            &metrics.objects_swept,
        );
        counter("compactions", "Compaction rounds", &metrics.compactions);
        counter(
            "compaction_failures",
            "Compactions that failed and are repeated",
            &metrics.compaction_failures,
        );
        counter(
            "compaction_read_bytes",
            "Payload bytes read by compactions",
            &metrics.compaction_read_bytes,
        );
        counter(
            "compaction_written_bytes",
            "Bytes of compacted views written",
            &metrics.compaction_written_bytes,
        );
        counter(
            "expired_messages",
            "Messages expired by their time to live",
            &metrics.expired_messages,
        );
        counter("evicted_messages", "Messages evicted by a quota", &metrics.evicted_messages);
        counter(
            "time_index_read_bytes",
            "Bytes read to index the timestamps of ledgers that had no index",
            &metrics.time_index_read_bytes,
        );
        for (name, help, family) in [
            ("publish_held", "Batches and producers made to wait", &metrics.publish_held),
            ("publish_refused", "Batches and producers refused", &metrics.publish_refused),
        ] {
            registry.register(format!("geminga_managed_ledger_{name}"), help, family.clone());
        }
        for (name, help, gauge) in [
            ("segments", "Segments in service", &metrics.segments),
            ("cache_bytes", "Bytes kept in memory at the tail", &metrics.cache_bytes),
            ("catch_up_bytes", "Bytes kept in memory behind the tail", &metrics.catch_up_bytes),
        ] {
            registry.register(format!("geminga_managed_ledger_{name}"), help, gauge.clone());
        }
        for (name, help, histogram) in [
            ("append_duration", "Append, from batch to acknowledgement", &metrics.append_duration),
            ("load_duration", "Takeover and load of a segment", &metrics.load_duration),
            ("upload_duration", "Upload of a ledger to cold storage", &metrics.upload_duration),
        ] {
            let name = format!("geminga_managed_ledger_{name}");
            registry.register_with_unit(name, help, Unit::Seconds, histogram.clone());
        }
        metrics
    }
}
