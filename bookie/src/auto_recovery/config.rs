//! Auto-recovery settings. The defaults are those of the replication protocol.

use std::time::Duration;

/// With more bookies than this, the auditor's pause between listings grows in proportion to their number.
const BOOKIES_PER_LISTING_PAUSE: u32 = 40;

/// Settings of auditor and replicator.
#[derive(Clone, Debug)]
pub struct AutoRecoveryConfig {
    /// The interval at which the auditor checks registrations and drain requests.
    pub audit_interval: Duration,
    /// An incarnation is lost when this auditor has seen it missing for this long (A1).
    pub lost_after: Duration,
    /// The interval between checks that ledgers which need a replacement bookie are listed. Also the delay before a full scan that
    /// is not urgent.
    pub scan_interval: Duration,
    /// The interval between routine full scans, which find changes that the watch missed (MD2).
    pub idle_scan_interval: Duration,
    /// The maximum number of ledgers needing a replacement bookie, of misplaced ones, and of deleted ledgers' records, that the
    /// auditor remembers. The limit applies to each kind separately.
    pub remembered_max: usize,
    /// Pause between two transactions that list up to 32 ledgers each: it avoids a storm of copies (T16).
    pub listing_pause: Duration,
    /// Pause between periodic checks of all copies (A1).
    pub check_interval: Duration,
    /// Ledgers checked in one audit.
    pub check_batch: usize,
    /// A drain is done when two full scans, this far apart, find no ledger that names the bookie (DC1).
    pub recheck_after: Duration,
    /// The record of a deleted ledger is kept this long, for bookies that were absent (MD4).
    pub forget_after: Duration,
    /// The ensemble size of new ledgers. A drain must leave at least this many writable bookies (DC1).
    pub ensemble_size: usize,
    /// The interval at which the replicator looks for listed ledgers.
    pub repair_interval: Duration,
    /// A ledger's bundle must be unclaimed for this long before the replicator fences the ledger (A3).
    pub unclaimed_for: Duration,
    /// Bytes per second that one bookie's replicator copies.
    pub bytes_per_second: u64,
    /// Bytes in flight, besides one entry.
    pub chunk_bytes: usize,
    /// Deadline of one READ, LIST or ADD.
    pub rpc_timeout: Duration,
}

impl AutoRecoveryConfig {
    /// The auditor's pause between two transactions of listings. The store reports each listing to every bookie's watch, so a large
    /// cluster lists more slowly, but still faster than it repairs (A2).
    pub(crate) fn listing_pause_among(&self, bookies: usize) -> Duration {
        let bookies = (bookies as u32).max(BOOKIES_PER_LISTING_PAUSE);
        self.listing_pause * bookies / BOOKIES_PER_LISTING_PAUSE
    }
}

impl Default for AutoRecoveryConfig {
    fn default() -> Self {
        Self {
            audit_interval: Duration::from_secs(10),
            lost_after: Duration::from_secs(600),
            scan_interval: Duration::from_secs(60),
            idle_scan_interval: Duration::from_secs(6 * 3600),
            remembered_max: 100_000,
            listing_pause: Duration::from_millis(100),
            check_interval: Duration::from_secs(7 * 24 * 3600),
            check_batch: 100,
            recheck_after: Duration::from_secs(60),
            forget_after: Duration::from_secs(24 * 3600),
            ensemble_size: 3,
            repair_interval: Duration::from_secs(5),
            unclaimed_for: Duration::from_secs(60),
            bytes_per_second: 50 << 20,
            chunk_bytes: 1 << 20,
            rpc_timeout: Duration::from_secs(10),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_bookies_cause_no_more_watch_events_of_listings() {
        let pause = |bookies| AutoRecoveryConfig::default().listing_pause_among(bookies);
        assert_eq!([0, 40, 200].map(pause), [100, 100, 500].map(Duration::from_millis));
    }
}
