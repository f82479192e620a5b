//! A segment as one endless log: managed ledgers.
//!
//! Promise: what [`ManagedLedger::publish`] reports as stored is acknowledged by a quorum, has dense offsets, is stored once
//! per producer and sequence (I11, I13), and is found again by whoever takes the segment over; what
//! [`ManagedLedger::settle`] reports is durable (C3). A stale owner gets no acknowledgement any more (I10).
//!
//! Main path: [`load`] takes a segment over ([`takeover`]), reads its state and starts its owner ([`segment`]). The owner checks
//! each batch against what its producer sent before ([`dedup`]), gives it an offset, appends it to the open ledger, and rolls
//! that ledger by a change of the list ([`change`]). Readers are served beside the owner ([`read`]). Old ledgers move to cold
//! storage ([`offload`]) or are trimmed, and [`compaction`] keeps the latest message of each key beside the log.
//! The decisions are plain synchronous code: [`dedup`], [`cursor`], [`list`], `cursor_log.rs`, `limits.rs`, `offload/plan.rs`.
//! What it deliberately does not know: what a topic's name means, subscriptions' names, consumers, protocols, and the formats
//! of payloads (`geminga-records`).

// The floors, from the ground up: a module knows those of the floors below its own alone, which `floors.rs` checks.

// Values, settings, figures.
mod addressed;
mod config;
pub mod dedup;
mod metrics;
mod moment;
mod newer;
mod policy;
mod run_map;

// What is stored, and what callers say and hear.
mod dues;
pub mod entry_header;
pub mod list;
mod owned_names;
mod types;

// What follows from these.
mod backlog;
pub mod cursor;
mod error;

// Cold storage, the state in the cursor log, judgements about a backlog.
mod cold;
mod cursor_log;
mod limits;
mod time_index;

// What the first entry of a ledger says; backups beside cold ledgers.
pub mod backups;
mod birth;
mod cursor_copies;

// What all segments of a broker share.
mod resources;

// Ledgers are read, deleted, and taken over.
mod read;
mod removal;
mod takeover;

// Work on one segment, each kind apart from the others.
mod change;
mod compaction;
mod delete;
pub mod offload;
pub mod salvage;

// A segment in service.
mod segment;

// A segment comes into service.
mod load;

// What a broker asks for.
mod factory;

#[cfg(test)]
mod floors;
#[cfg(test)]
mod neutral_words;
#[cfg(test)]
mod tests;

pub use backlog::Backlog;
pub use config::ManagedLedgerConfig;
pub use cursor::{CONSUMER_BYTES_MAX, REASON_BYTES_MAX};
pub use dedup::Access;
pub use error::{
    CompactedReadError, DeleteError, LoadError, ProducerError, PublishError, ReadError,
    SettleError, TierError,
};
pub use factory::ManagedLedgers;
pub use metrics::ManagedLedgerMetrics;
pub use newer::Newer;
pub use offload::{ColdStorage, ColdStorageConfig, ColdStorageError, SweepError};
pub use policy::{BacklogAction, CompactionPolicy, TierPolicy};
pub use resources::ManagedLedgersParts;
pub use segment::ManagedLedger;
pub use types::{
    Claim, CompactedRead, CompactionStatus, CursorView, DeadLetter, DeadLetterCounts, KeyOwner,
    LeaseRecord, Origin, Outcome, ProducerIdentity, ProducerOpen, ProducerOpened, PublishBatch,
    Redelivery, RedeliveryView, Settlement, Start, Stats, Status, Stored, StoredBatch,
    TierProgress, TierStatus, TimestampSought,
};
