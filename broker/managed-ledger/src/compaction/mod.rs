//! Compaction keeps the latest message of each key from a prefix of the log, in a separate log (the view) that readers may request.
//!
//! ```text
//! view      [k1@3] [k2@17] [k3@21]            latest of each key below the horizon
//! log                        | 25 26 27 28    everything, below and above the horizon
//!                            ▲ horizon
//! ```
//! Guarantee: at any time, a table built from a compacted read equals the table built from all messages, even if the view is
//! replaced during the read. The log is unchanged, and the view keeps messages that the log no longer has; only messages below the
//! log start are gone from both. [`due`] decides when a compaction runs.
//!
//! A round reads the log from the horizon and notes the offset of each key's latest message ([`keys`]). It writes the surviving
//! messages of the old view and of that part of the log ([`rewrite`]) into new ledgers, reads them back, and asks the segment's
//! owner for the one list change that replaces the view (`segment/compaction.rs`). The new ledgers have no readers before that
//! change. An interrupted round leaves ledgers that are listed as being written, and the next round or the next owner deletes them.

pub(crate) mod due;
pub(crate) mod keys;
mod output;
pub(crate) mod progress;
pub(crate) mod rewrite;
pub(crate) mod round;
#[cfg(test)]
mod tests;
mod throttle;
