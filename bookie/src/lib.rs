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
//! journal/writer.rs group, one write, one sync, and only then OK (D1, D4)
//! ledger_storage/   the entry's row: in memory tables, then in tables on disk at a checkpoint (D5)
//! `maintenance/`         moves entries that outlive their journal file to runs, sorted by ledger; verifies checksums
//! ```
//! Startup is in `start.rs`, and the replay plan in `journal/replay.rs` (D3, D4).
//!
//! [`auto_recovery`] runs in the same process and shares no state with the bookie. It finds under-replicated ledgers, copies them,
//! and verifies that a bookie can be decommissioned.
//!
//! The bookie itself deliberately knows nothing of topics, offsets, cursors or quorums. It never talks to another bookie.

pub mod auto_recovery;
mod bookie;
pub mod config;
mod cookie;
pub mod crash_points;
pub mod disk_guard;
pub mod fencing;
mod gc;
pub mod journal;
mod journal_mark;
pub mod ledger_set;
mod ledger_storage;
mod limbo;
mod maintenance;
pub mod metrics;
mod newer;
mod registration;
mod rpc;
mod start;
mod state;
mod store_changes;
mod store_revision;
mod throttle;
mod unconfirmed;
pub mod validity;

pub use auto_recovery::{AutoRecoveryConfig, AutoRecoveryParts};
pub use bookie::{Bookie, BookieParts, MAINTENANCE_THREADS, READ_THREADS};
pub use config::{BookieConfig, DiskLimits};
pub use cookie::{CookieError, INCARNATION_COUNTER, is_new};
pub use metrics::{AutoRecoveryMetrics, BookieMetrics};
pub use newer::Newer;
pub use start::StartError;

#[cfg(test)]
mod tests;
