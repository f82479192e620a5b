//! Bookie settings. The defaults are those of the replication protocol.

use std::time::Duration;

use geminga_metadata::BUNDLES;

/// Settings of one bookie. Sizes are in bytes, and apply to each disk.
#[derive(Clone, Debug)]
pub struct BookieConfig {
    /// The bookie's id, which names its cookie and its registration. Its data is identified by the incarnation instead.
    pub id: String,
    /// The address at which other nodes reach it, as written to `available/<id>`.
    pub address: String,
    /// The failure domain. Replacements are chosen so that copies span as many zones as possible (EC6). Empty if unknown.
    pub zone: String,
    /// The machine, a failure domain below the zone. Empty: a machine of its own.
    pub node: String,
    /// Whether the process also runs auto-recovery. The other bookies leave it a share of the repairs (A2).
    pub runs_auto_recovery: bool,
    /// Registers as draining, so that the bookie is no longer chosen for ensembles (EC6).
    pub draining: bool,
    /// The journal rolls to a new file at this size. Also the size of each reserve file (D10).
    pub journal_file_bytes: u64,
    /// With journal files of at least this size, the next one is prepared when the current one is half full.
    pub prepared_file_bytes_min: u64,
    /// The size in bytes at which a group accepts no further record. A single larger record still forms a group.
    pub group_bytes_max: usize,
    /// After this long without a group, an empty one is written, so that a synced group does not remain the last one (D4).
    pub idle_group_after: Duration,
    /// The shortest time between the starts of two groups with records. Requests that arrive sooner wait, and share a sync.
    pub sync_interval_min: Duration,
    /// Entry bytes that may wait for the journal; beyond that ADD answers busy (D12).
    pub queue_bytes_max: usize,
    /// Requests that may wait for the journal (D12).
    pub queue_requests_max: usize,
    /// Requests that may wait for a look-up on disk or in the metadata store (D12).
    pub lookups_max: usize,
    /// The maximum number of verdicts in one READ answer.
    pub read_entries_max: u64,
    /// The size of the pool that entries are read into. They stay there until their reader drops them. Reads beyond it use new
    /// memory.
    pub read_buffer_bytes: usize,
    /// Bytes of groups that stay in memory, for their sort and for brokers that follow a segment from another zone.
    pub write_cache_bytes: usize,
    /// The longest interval between checkpoints while there are changes (D5).
    pub checkpoint_interval: Duration,
    /// A checkpoint is written when this many rows are in memory.
    pub checkpoint_rows_max: usize,
    /// The journal rolls to a new file after this many entries, however small they are.
    pub file_rows_max: usize,
    /// The interval at which the bookie looks for files that need maintenance.
    pub maintenance_interval: Duration,
    /// An interleaved journal file moves to runs, sorted by ledger, when its first entries are this old. A sealed file in the
    /// write cache moves at once.
    pub move_after: Duration,
    /// Bytes of entries that are moved at once, and kept in memory for it.
    pub move_bytes: u64,
    /// Shorter spans of a ledger make a journal file interleaved.
    /// Runs with fewer bytes per ledger on average are merged once, many at a time.
    pub short_bytes: u64,
    /// Extent tables that together have fewer rows are merged at each checkpoint. Larger ones are merged in the background.
    pub small_table_rows: u64,
    /// Every stored byte is verified against its checksum once per this period.
    pub check_every: Duration,
    /// The I/O rate of compaction and scrubbing, in bytes per second, unless they need more to keep up or to free a full disk.
    pub maintenance_bytes_per_second: u64,
    /// The maximum number of freed journal files kept for reuse, besides the reserve. Fewer are kept if the journal writes little.
    pub free_files_max: usize,
    /// The cluster's number of bundles. It applies only if this bookie is the first to reach the store.
    pub bundles: u32,
    /// Disk thresholds (D10).
    pub disk: DiskLimits,
    /// Length of the registration's lease.
    pub lease_ttl: Duration,
    /// The interval at which changed local ledgers are compared with the metadata store (G1).
    pub gc_interval: Duration,
    /// The interval at which all local ledgers are compared with the metadata store.
    pub gc_all_interval: Duration,
    /// A ledger without a key is dropped only if the key was absent twice, at least this far apart (G1). At least 1 h outside
    /// tests.
    pub gc_absent_after: Duration,
    /// A Closed ledger is dropped only if no fragment has named this incarnation for this long (G1). At least 24 h outside tests.
    pub gc_unnamed_after: Duration,
    /// The largest fraction of ledgers or bytes that one pass drops for a reason other than the state Deleted (G2), 0.0 to 1.0.
    pub gc_share_max: f64,
    /// The maximum number of ledgers whose holders one pass asks for their copies, if it would exceed that fraction (G2).
    pub gc_surveys_max: usize,
    /// The time that a start waits for the directory lock and for the metadata store.
    pub start_timeout: Duration,
    /// Starts as a *new* incarnation if the directory is empty or unusable; the old incarnation is revoked and marked as lost (D7).
    /// This is an operator's decision. If false, the bookie refuses to start instead.
    pub take_new_incarnation: bool,
    /// One of several disks is given up after it has failed or stalled for this long (D17). Zero: never.
    pub disk_lost_after: Duration,
    /// The number of disks that share this one's volume, including itself. It is above 1 after a disk was given up.
    pub disks_on_volume: u64,
}

impl BookieConfig {
    pub(crate) fn prepares_files(&self) -> bool {
        self.journal_file_bytes >= self.prepared_file_bytes_min
    }

    /// Whether the write cache can hold a sealed journal file beside the open one.
    pub(crate) fn sorts_from_memory(&self) -> bool {
        self.write_cache_bytes as u64 >= 2 * self.journal_file_bytes
    }
}

/// The journal file size when `bookies` bookies share a disk of `disk` bytes. Each bookie may waste a few files, so files are small
/// on small disks.
#[must_use]
pub fn journal_file_bytes(disk: u64, bookies: u64) -> u64 {
    let share = (disk / 64 / bookies.max(1)).clamp(2 << 20, 64 << 20);
    1 << share.ilog2()
}

/// Disk thresholds, as fractions of the file system, 0.0 to 1.0 (D10).
#[derive(Clone, Copy, Debug)]
pub struct DiskLimits {
    /// Plain adds are refused at this usage.
    pub read_only_at: f64,
    /// Plain adds are accepted again below this usage.
    pub writable_below: f64,
    /// Recovery adds are refused too at this usage.
    pub recovery_stops_at: f64,
    /// The interval at which disk usage is measured.
    pub check_interval: Duration,
}

impl Default for DiskLimits {
    fn default() -> Self {
        Self {
            read_only_at: 0.90,
            writable_below: 0.85,
            recovery_stops_at: 0.97,
            check_interval: Duration::from_secs(1),
        }
    }
}

impl Default for BookieConfig {
    fn default() -> Self {
        Self {
            id: "bookie-0".to_owned(),
            address: "127.0.0.1:8660".to_owned(),
            zone: String::new(),
            node: String::new(),
            runs_auto_recovery: true,
            draining: false,
            journal_file_bytes: 64 << 20,
            prepared_file_bytes_min: 2 << 20,
            group_bytes_max: 2 << 20,
            idle_group_after: Duration::from_millis(100),
            sync_interval_min: Duration::ZERO,
            queue_bytes_max: 64 << 20,
            queue_requests_max: 65_536,
            lookups_max: 4_096,
            read_entries_max: 1_024,
            read_buffer_bytes: 64 << 20,
            write_cache_bytes: 0,
            checkpoint_interval: Duration::from_secs(60),
            checkpoint_rows_max: 1_000_000,
            file_rows_max: 500_000,
            maintenance_interval: Duration::from_secs(5),
            move_after: Duration::from_secs(15),
            move_bytes: 128 << 20,
            short_bytes: 56 << 10, // below the SDKs' full batches, and 18 reads for a MiB
            small_table_rows: 100_000,
            check_every: Duration::from_secs(14 * 24 * 3_600),
            maintenance_bytes_per_second: 64 << 20,
            free_files_max: 64,
            bundles: BUNDLES,
            disk: DiskLimits::default(),
            lease_ttl: Duration::from_secs(5),
            gc_interval: Duration::from_secs(60),
            gc_all_interval: Duration::from_secs(6 * 3600),
            gc_absent_after: Duration::from_secs(3600),
            gc_unnamed_after: Duration::from_secs(24 * 3600),
            gc_share_max: 0.2,
            gc_surveys_max: 1_000,
            start_timeout: Duration::from_secs(30),
            take_new_incarnation: false,
            disk_lost_after: Duration::from_secs(120),
            disks_on_volume: 1,
        }
    }
}
