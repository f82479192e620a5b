//! Managed ledgers: a segment as one unbounded log.
//!
//! Guarantee: a batch that [`ManagedLedger::publish`] reports as stored is acknowledged by a quorum, has dense offsets, is stored
//! once per producer and sequence (I11, I13), and is found by every later owner of the segment. A change that
//! [`ManagedLedger::settle`] reports is durable (C3). A stale owner gets no more acknowledgements (I10).
//!
//! Main path: [`load`] takes a segment over ([`takeover`]), reads its state and starts its owner ([`segment`]). The owner checks
//! each batch against its producer's earlier ones ([`dedup`]), gives it an offset, appends it to the open ledger, and rolls that
//! ledger by a change of the list ([`change`]). Readers are served outside the owner's task ([`read`]). Old ledgers move to cold
//! storage ([`offload`]) or are trimmed, and [`compaction`] keeps the latest message of each key beside the log. The decisions are
//! plain synchronous code: [`dedup`], [`cursor`], [`list`], `cursor_log.rs`, `limits.rs`, `offload/plan.rs`. The crate deliberately
//! does not know about the meaning of topic names, subscription names, consumers, protocols, or payload formats
//! (`geminga-records`).

// The layers, from the bottom up. A module may use only modules of lower layers, which `broker/tests/architecture/layers.rs` checks.

// The origin of a policy.
mod policy_keys;

// Values, settings, metrics.
mod addressed;
mod config;
pub mod dedup;
mod delayed_spans;
mod due_blocks;
mod group_commit;
mod length;
mod metrics;
mod moment;
mod newer;
mod policy;
mod recalls;
mod run_map;
pub mod staging;
mod transactions;

// Stored formats, and the types of the API.
mod aborts;
mod dues;
pub mod entry_header;
pub mod list;
mod owned_names;
mod types;

// Logic on those types.
mod backlog;
mod cache;
pub mod cursor;
mod error;

// Cold storage, the state in the cursor log, and decisions about backlogs.
mod cold;
mod cursor_log;
mod limits;
mod time_index;

// Header entries; backups beside cold ledgers.
pub mod backups;
mod birth;
mod copied;
mod cursor_copies;

// Resources that all segments of a broker share.
mod resources;

// Ledgers are read, deleted, and taken over; jumps of the clock are stored.
mod clock_jumps;
mod read;
mod removal;
mod takeover;

// Tasks on one segment, independent of each other.
mod change;
mod compaction;
mod delete;
pub mod offload;
pub mod salvage;

// A segment in service.
mod segment;

// Loading a segment into service.
mod load;

// The broker's entry points.
mod factory;

// Reads of other brokers' segments.
mod closed_states;
mod zone_reads;

#[cfg(test)]
mod tests;

pub use backlog::Backlog;
pub use cold::marker;
pub use config::ManagedLedgerConfig;
pub use copied::starts_of_state;
pub use cursor::{CONSUMER_BYTES_MAX, REASON_BYTES_MAX};
pub use dedup::Access;
pub use error::{
    AlignError, CompactedReadError, DeleteError, LoadError, ProducerError, PublishError, ReadError,
    SettleError, SplitError, StateError, TierError,
};
pub use factory::{ManagedLedgers, StoredSummary};
pub use length::{Length, LengthBelow, LengthLimit};
pub use metrics::ManagedLedgerMetrics;
pub use moment::{ClockReading, Timekeeper};
pub use newer::Newer;
pub use offload::{ColdStorage, ColdStorageConfig, ColdStorageError, SweepError};
pub use policy::{BacklogAction, CompactionPolicy, TierPolicy};
pub use policy_keys::PolicyKeys;
pub use read::{LogRead, PlainRun};
pub use recalls::Recalls;
pub use resources::ManagedLedgersParts;
pub use segment::{
    ClosedSegment, DeliveryRules, Joining, KeptBy, ManagedLedger, Overdue, Retained, Traffic,
    copied_batch, last_batch_id,
};
pub use transactions::{JoinError, Joiner, OpenTxn};
pub use types::{
    Claim, CompactedRead, CompactionStatus, CursorView, DeadLetter, DeadLetterCounts, KeyOwner,
    LeaseRecord, Origin, Outcome, ProducerIdentity, ProducerOpen, ProducerOpened, PublishBatch,
    Redelivery, RedeliveryView, Settlement, Stamp, Start, Stats, Status, Stored, StoredBatch,
    TierProgress, TierStatus, TimestampSought,
};
pub use zone_reads::ZoneReads;
