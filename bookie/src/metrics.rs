//! The bookie's metrics.

use prometheus_client::metrics::{counter::Counter, gauge::Gauge, histogram::Histogram};

geminga_runtime::metrics! {
    /// For several bookies in one process, register one and clone it, or give each a sub-registry with a label.
    pub struct BookieMetrics {
        pub journal_sync_duration: Histogram = "geminga_bookie_journal_sync_duration_seconds", "Time to write and sync one journal group",
            Histogram::new([0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0]);
        pub journal_group_bytes: Histogram = "geminga_bookie_journal_group_bytes", "Bytes of one journal group",
            Histogram::new([4096.0, 16_384.0, 65_536.0, 262_144.0, 1_048_576.0, 4_194_304.0]);
        pub journal_groups_overlapped: Counter = "geminga_bookie_journal_groups_overlapped", "Full journal groups that were encoded during the write before them";
        pub adds: Counter = "geminga_bookie_adds", "Adds acknowledged";
        pub adds_failed: Counter = "geminga_bookie_adds_failed", "Adds refused or of unknown outcome";
        pub busy: Counter = "geminga_bookie_busy", "Requests refused as busy"; // D12
        /// Only those that were found.
        pub reads: Counter = "geminga_bookie_reads", "Entries read";
        pub read_bytes: Counter = "geminga_bookie_read_bytes", "Bytes read from files to answer reads";
        pub damage_found: Counter = "geminga_bookie_damage_found", "Reads of stored data that failed or did not match their checksum"; // D9, D15
        /// Alert on this.
        pub digest_conflicts: Counter = "geminga_bookie_digest_conflicts", "Adds refused because the entry is stored with a different digest";
        pub limbo_ledgers: Gauge = "geminga_bookie_limbo_ledgers", "Ledgers in limbo"; // D8
        pub disk_used: Gauge = "geminga_bookie_disk_used_permille", "File system usage, in thousandths";
        pub disk_slow: Gauge = "geminga_bookie_disk_slow", "1 while the disk's syncs take seconds, so that new ledgers prefer other bookies"; // D16
        pub disk_stalled: Gauge = "geminga_bookie_disk_stalled", "1 while the disk completes no sync within 10 s, so that the bookie is not writable";
        pub disk_lost: Gauge = "geminga_bookie_disk_lost", "1 while another disk of the bookie stores the ledgers of this failed one"; // D17
        pub checkpoints: Counter = "geminga_bookie_checkpoints", "Checkpoints written";
        /// For reuse, or removed.
        pub files_released: Counter = "geminga_bookie_journal_files_released", "Journal files released";
        pub ledgers_dropped: Counter = "geminga_bookie_ledgers_dropped", "Deleted ledgers dropped";
        pub ledgers_moved: Counter = "geminga_bookie_ledgers_moved", "Ledgers dropped after they moved to other bookies"; // G1
        /// Alert on this.
        pub gc_refused: Counter = "geminga_bookie_gc_refused", "Garbage collection passes stopped because they would have dropped too much"; // G2
        /// At the last count.
        pub live_bytes: Gauge = "geminga_bookie_live_bytes", "Bytes of live entries";
        pub moved_bytes: Counter = "geminga_bookie_moved_bytes", "Bytes of entries compacted into sorted runs";
        pub unsorted_bytes: Gauge = "geminga_bookie_unsorted_bytes", "Bytes of entries in sealed journal files that wait to be sorted";
        pub io_waits: Counter = "geminga_bookie_io_waits", "Disk operations of readers and maintenance that waited in favor of the journal";
        pub checked_bytes: Counter = "geminga_bookie_checked_bytes", "Stored bytes verified by scrubbing";
        pub reads_cached: Counter = "geminga_bookie_reads_cached", "Entries read from the write cache";
        pub write_cache_bytes: Gauge = "geminga_bookie_write_cache_bytes", "Bytes of recent journal groups in memory";
    }
}

geminga_runtime::metrics! {
    /// The auto-recovery metrics.
    pub struct AutoRecoveryMetrics {
        pub lost: Gauge = "geminga_bookie_audit_lost", "Lost incarnations"; // A1
        pub listed_by_audit: Counter = "geminga_bookie_audit_listed", "Ledgers marked as under-replicated";
        pub scans: Counter = "geminga_bookie_audit_scans", "Full scans of the ledgers";
        pub forgotten: Counter = "geminga_bookie_audit_forgotten", "Records of deleted ledgers removed";
        pub checked: Counter = "geminga_bookie_audit_checked", "Ledgers whose copies were checked against the metadata";
        pub misplaced: Gauge = "geminga_bookie_audit_misplaced", "Ledgers with two replicas on one node; 0 except on the auditor"; // A5
        pub listed: Gauge = "geminga_bookie_repair_listed", "Under-replicated ledgers";
        pub bytes: Counter = "geminga_bookie_repair_bytes", "Payload bytes re-replicated";
        pub ledgers: Counter = "geminga_bookie_repair_ledgers", "Ledgers fully re-replicated";
        pub slots: Counter = "geminga_bookie_repair_slots", "Ensemble slots assigned to another bookie"; // A2
        pub moved: Counter = "geminga_bookie_repair_moved", "Replicas moved off a node that had two"; // A5
        /// At this bookie's last attempt. Alert on this.
        pub unreadable: Gauge = "geminga_bookie_repair_unreadable", "Ledgers with entries that no bookie can return"; // A4
    }
}
