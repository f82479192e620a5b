//! The ledger client: one writer per ledger, readers, and recovery. It reaches bookies through one RPC interface.
//!
//! Guarantee: an entry that this crate reports as acknowledged is synced on Qa bookies of its write set, in order, and every
//! recovery keeps it (I1 to I6). Codes like these are the rules in docs/internals/protocol.md.
//!
//! Main path: [`writer`] gives an entry its id and write set, [`bookie_rpc`] sends it, and [`ack_tracker`] advances the LAC.
//! Decisions are made by synchronous code without a clock or socket: [`ack_tracker`], [`ensemble`], [`writer::core`] and
//! [`recovery::core`]. The tasks around them only execute their actions. The crate deliberately knows nothing of topics, offsets or
//! cursors, and treats payloads as bytes.

pub mod ack_tracker;
pub mod bookie_rpc;
#[cfg(test)]
mod chaos_tests;
mod client;
mod config;
pub mod ensemble;
mod entries;
pub mod entry;
mod laggards;
pub mod metadata;
pub mod metrics;
mod near;
mod quorum;
mod read_times;
mod reader;
pub mod recovery;
#[cfg(test)]
mod testing;
mod verdict;
mod window;
pub mod writer;

pub use client::{LedgerClient, LedgerClientParts, NewLedger};
pub use config::LedgerClientConfig;
pub use ensemble::{BookieShortage, EnsembleError};
pub use entries::Entries;
pub use metadata::{
    Fragment, Holder, LedgerMetadata, LedgerOwner, LedgerState, MetadataError, Nonce,
    RecoveryNonce, Versioned,
};
pub use metrics::{ClientMetrics, RpcMetrics};
pub use quorum::{ENSEMBLE_SIZE_MAX, Quorum, QuorumError};
pub use reader::{LedgerReader, ReadError};
pub use recovery::{ClosedLedger, Recovered, RecoveryError, RecoveryStart};
pub use verdict::{CloseVerdict, judge_close, judge_recovery, listing_op};
pub use writer::{AppendError, AppendFuture, Appender, LedgerWriter, Poison, SealError, Sealed};
