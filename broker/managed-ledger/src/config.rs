//! Settings of managed ledgers. Data only; every number is a default.

use std::time::Duration;

use geminga_ledger::Quorum;

/// A ledger that is too young for a roll grows to at most this multiple of `roll_bytes`.
const ROLL_GROWTH: u64 = 16;
/// Beyond `roll_bytes`, a ledger takes at most the free space of its fullest bookie divided by this.
const FREE_SPACE_PART: u64 = 32;

/// Settings shared by all segments of a broker.
#[derive(Clone, Debug)]
pub struct ManagedLedgerConfig {
    /// The quorum sizes of new ledgers, for both data and the cursor log.
    pub quorum: Quorum,
    /// The cluster's generation, the high byte of every epoch (O2).
    pub generation: u8,
    /// A data ledger is closed and followed by the next at this size, payload bytes.
    pub roll_bytes: u64,
    /// A ledger of `roll_bytes` stays open until it has this age, or sixteen times that size if its bookies have the space. Every
    /// roll writes the whole ledger list, so this bounds the load that a fast segment puts on the metadata store (M2).
    pub roll_age_min: Duration,
    /// A non-empty data ledger is also closed at this age. A small ledger is closed later if the log reaches far back in time.
    pub roll_age: Duration,
    /// A ledger with references to staging objects is closed when the clock reaches the next multiple of this time, so that it can be
    /// offloaded (DL7).
    pub staged_ledger_age: Duration,
    /// The longest time for which such a ledger stays on bookies after its offload.
    pub staged_delete_lag: Duration,
    /// A cursor-log ledger is followed by the next at this size, bytes.
    pub cursor_roll_bytes: u64,
    /// A full snapshot follows when the deltas since the last one exceed this, and twice the last one's size (C5).
    pub snapshot_after_bytes: u64,
    /// The deduplication state is written after this many data bytes, so that a load replays no more than that (DD2).
    pub dedup_snapshot_bytes: u64,
    /// The number of aborted transactions that a segment knows by id (TX11). Readers find the outcomes around older ones by a scan
    /// of the log. Each takes about 30 bytes in every deduplication snapshot.
    pub aborts_kept: usize,
    /// The number of old ledgers that go into one index ledger (M6).
    pub chapter_rows: usize,
    /// A segment without appends and settles for this long closes its ledgers, or only rolls its data ledger if it has clients (O4).
    /// The time grows for a segment that had to reopen them too often.
    pub idle_after: Duration,
    /// The limit on a cursor's acknowledged runs above mark-delete; beyond it new ones are refused (CURSOR_LIMIT). A run takes two
    /// to four bytes in a snapshot. Below feature level 10 the limit is 200,000 at most.
    pub holes_max: usize,
    /// The largest record of one settlement, in bytes; a larger one is refused (CURSOR_LIMIT). At most 4 MiB: it must fit into an
    /// entry together with a group of other records.
    pub cursor_record_bytes_max: usize,
    /// Producers a segment remembers (DD4).
    pub producers_max: usize,
    /// A session producer that is not seen for this long is forgotten (DD4).
    pub session_idle: Duration,
    /// A producer under the wrapping sequence rule that is not seen for so long is forgotten (DD4).
    pub wrapping_producer_idle: Duration,
    /// A named producer that is idle for this long is forgotten, unless its name belongs to a subscription (DD4). Batches that it
    /// resends after that are stored again.
    pub name_idle: Duration,
    /// If there is no capacity for a new name, a name that was idle for this long is forgotten.
    pub name_idle_min: Duration,
    /// Requests that may wait for a segment's owner task.
    pub commands_max: usize,
    /// Recent entries kept in memory for readers, payload bytes, all segments together.
    pub cache_bytes: u64,
    /// The same limit for one segment.
    pub segment_cache_bytes: u64,
    /// The cache for batches behind the tail, including those that are read ahead, in bytes for all segments together. It should
    /// hold two batches for each reader that is catching up. They never evict batches at the tail.
    pub catch_up_cache_bytes: u64,
    /// The lowest rate to which publishes slow all catch-up readers together (RD8).
    pub catch_up_bytes_per_second_min: u64,
    /// The rate of compaction's reads and writes together with concurrent publishing and reading, in bytes per second. Compaction
    /// gets the remainder, and always a sixteenth.
    pub compaction_bytes_per_s: u64,
    /// Memory for the keys of one round of a compaction, bytes; more keys make more rounds.
    pub compaction_table_bytes: u64,
    /// Memory for the due times of delayed messages of all segments: half for the indexes that spare reads (L6), and half for
    /// statistics and policies, which are coarser with less.
    pub due_times_bytes: u64,
    /// The compacted view keeps a deleted key's tombstone for this long, and at most twice as long. This must exceed the time that
    /// a reader needs for a view.
    pub tombstones_kept: Duration,
    /// Memory of all uploads to cold storage together, bytes. It sets their number and the size of their reads.
    pub offload_bytes: u64,
    /// The number of concurrent uploads, which then get the memory that they need; 0: as many as fit into `offload_bytes`.
    pub uploads_max: u32,
    /// The largest message that a setting allows, in bytes. An upload's memory grows with it above 10 MiB.
    pub message_bytes_max: u64,
    /// Blocks of offloaded ledgers kept in memory for readers, bytes, all segments together.
    pub object_block_bytes: u64,
    /// The memory for cached object indexes, which locate blocks, in bytes over all segments.
    pub object_index_bytes: u64,
    /// The pause after a failed upload. It doubles with each further failure, up to 30 s, so that uploads resume soon after the
    /// store recovers.
    pub offload_retry: Duration,
    /// The interval between a segment's checks of time-driven work. Among very many segments, idle ones check less often.
    pub tick: Duration,
    /// While the metadata store does not answer, an add that is unanswered for this long stops the segment (O3).
    pub probe_overdue: Duration,
    /// The wall clock is trusted for expiry, trimming and forgetting once it has run steadily for this long, or 24 times as long if
    /// it was set meanwhile.
    pub clock_proven: Duration,
    /// The timeout after which a load answers that it is not ready.
    pub load_timeout: Duration,
    /// The time for which an append waits for a ledger to be created. A batch does not wait for disk space.
    pub create_timeout: Duration,
}

impl ManagedLedgerConfig {
    /// The size at which a data ledger is rolled at any age. Only closed ledgers are deleted, so on small or full disks it is
    /// `roll_bytes`. `free_bytes` gives the free space of the ledger's fullest bookie.
    pub(crate) fn ledger_bytes_max(&self, free_bytes: impl FnOnce() -> u64) -> u64 {
        if self.roll_age_min.is_zero() {
            return self.roll_bytes;
        }
        let largest = self.roll_bytes.saturating_mul(ROLL_GROWTH);
        (free_bytes() / FREE_SPACE_PART).clamp(self.roll_bytes, largest)
    }
}

impl Default for ManagedLedgerConfig {
    fn default() -> Self {
        Self {
            quorum: Quorum::new(3, 3, 2).expect("a valid shape"),
            generation: 0,
            roll_bytes: 256 << 20,
            roll_age_min: Duration::ZERO,
            roll_age: Duration::from_secs(4 * 3600),
            staged_ledger_age: Duration::from_secs(300),
            staged_delete_lag: Duration::from_secs(60),
            cursor_roll_bytes: 8 << 20,
            snapshot_after_bytes: 1 << 20,
            dedup_snapshot_bytes: 4 << 20,
            aborts_kept: 1_024,
            chapter_rows: 128,
            idle_after: Duration::from_secs(600),
            holes_max: 16_000_000,
            cursor_record_bytes_max: 4 << 20,
            producers_max: 100_000,
            session_idle: Duration::from_secs(900),
            wrapping_producer_idle: Duration::from_secs(24 * 3600),
            name_idle: Duration::from_secs(7 * 24 * 3600),
            name_idle_min: Duration::from_secs(3600),
            commands_max: 16_384,
            cache_bytes: 256 << 20,
            segment_cache_bytes: 32 << 20,
            catch_up_bytes_per_second_min: 32 << 20,
            catch_up_cache_bytes: 64 << 20,
            compaction_bytes_per_s: 64 << 20,
            compaction_table_bytes: 64 << 20,
            due_times_bytes: 64 << 20,
            tombstones_kept: Duration::from_secs(24 * 3600),
            offload_bytes: 160 << 20,
            uploads_max: 0,
            message_bytes_max: 0,
            object_block_bytes: 64 << 20,
            object_index_bytes: 8 << 20,
            offload_retry: Duration::from_secs(30),
            tick: Duration::from_secs(10),
            probe_overdue: Duration::from_secs(10),
            clock_proven: Duration::from_secs(3600),
            load_timeout: Duration::from_secs(30),
            create_timeout: Duration::from_secs(10),
        }
    }
}
