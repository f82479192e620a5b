//! The bookie: stores ledger entries durably, and gives only answers that it is certain of.
//!
//! Guarantees: OK means synced (D1). A confirmed fence holds forever (D2, I7). An explicit no is given only for an entry that this
//! bookie never acknowledged (D9, I8), and every doubtful case is *unknown*. Journal damage is detected at the start, and puts the
//! ledgers that it may affect in limbo (D8).
//!
//! Main path of an add:
//! ```text
//! rpc.rs            checks the incarnation and the deadline
//! fencing.rs        one step: fence checked, entry pending, place in the journal's order taken (D2)
//! journal_writer.rs group, one write, one sync, and only then OK (D1, D4)
//! ledger_storage/   the entry's row: in memory tables, then in tables on disk at a checkpoint (D5)
//! `maintenance/`         moves interleaved entries to runs, sorted by ledger; verifies checksums
//! ```
//! Each of a bookie's disks has all of this to itself, and `placement.rs` gives each ledger one disk (D14). `volumes/` continues without a
//! disk that has failed (D17).
//! Startup is in `start.rs`, and the replay plan in `journal/replay.rs` (D3, D4).
//!
//! [`auto_recovery`] runs in the same process and shares no state with the bookie. It finds under-replicated ledgers, copies them,
//! and verifies that a bookie can be decommissioned.
//!
//! The bookie itself deliberately knows nothing of topics, offsets, cursors or quorums. It never talks to another bookie.

// The layers, from the bottom up. A module may use only modules of lower layers, which `broker/tests/architecture/layers.rs` checks.

// Values, settings, metrics, the data directory and test hooks.
pub mod config;
pub mod crash_points;
mod directory;
mod disk_health;
mod findings;
mod gc_judge;
#[cfg(test)]
mod hooked_disk;
pub mod ledger_set;
pub mod metrics;
mod newer;
mod placement;
mod scheduler;
mod throttle;
pub mod validity;

// The journal's format, queue and replay plan.
pub mod journal;

// Decisions about this bookie's ledgers; the repair of the cluster's ledgers.
pub mod auto_recovery;
pub mod fencing;

// Journal files, runs, tables and checkpoints.
mod storage_files;

// Small files with a checksum.
mod small_file;

// The directory's identity, and the store revision that it has seen.
mod cookie;
mod store_revision;

// The state that all tasks share; the epoch of a directory.
mod disk_epoch;
mod state;

// Tasks on that state, independent of each other; reports of damage.
mod damage;
pub mod disk_guard;
mod disk_probe;
mod gc;
mod journal_mark;
mod next_file;
mod registration;
mod store_changes;

// Group commit, and ledgers that the metadata store must confirm.
mod journal_writer;
mod limbo;
mod unconfirmed;

// Reading entries and writing checkpoints.
mod ledger_storage;

// Compaction and scrubbing; startup.
mod maintenance;
mod start;

// A running bookie.
mod bookie;

// Its requests; its restart without a failed disk.
mod rpc;
mod volumes;

pub use auto_recovery::{AutoRecoveryConfig, AutoRecoveryParts, MisplacedCount};
pub use bookie::{Bookie, MAINTENANCE_THREADS, READ_THREADS, read_threads};
pub use config::{BookieConfig, DiskLimits};
pub use cookie::{CookieError, DiskPosition, INCARNATION_COUNTER};
pub use directory::open_directory;
pub use metrics::{AutoRecoveryMetrics, BookieMetrics};
pub use newer::Newer;
pub use start::{BookieParts, StartError};
pub use volumes::{Ended, Place, VolumeSet, Volumes, is_new};

#[cfg(test)]
mod tests;
