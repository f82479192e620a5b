//! Decides which consumer gets which message of a subscription's segment, and when, without I/O. The broker's dispatcher task
//! carries out the decisions.
//!
//! ```text
//! consume streams ─┐ frames                                ┌─► deliveries, answers ─► outboxes
//! Settle, Pull ... ┼─► task: one select loop ─► core ──────┼─► records  ─► cursor log (L1, L3)
//! clock, log's end ┘            ▲   events in, actions out └─► reads    ─► entry cache, bookies
//!                               └── outcomes of records and reads
//! ```
//! One [`Core`] serves all types of subscriptions. The type chooses the consumer, the order, and what keys mean. Offsets are,
//! from the oldest to the newest:
//! ```text
//!  mark-delete                          frontier                    end
//!      | settled · held · waits · ready · dead |  fresh: never delivered  |
//! ```
//! With a filter, priorities or a length limit, a *scout* reads ahead of the frontier (`core/scout.rs`).
//!
//! The crate deliberately does not know who owns the segment, what topics are called, or how a record is stored.
//!
//! - `core`: the decisions; its module comment describes the flow of an event and the parts of the state;
//! - `ranges`, `runs`: sets and maps of offsets, as runs;
//! - `failover`, `key_table`: which consumer has a segment, or a range of key hashes: pure functions of their names;
//! - `affinity`: segment affinity, which decides which of very many consumers have a stream on every segment;
//! - `looked`: counts the cost of an event, for tests.

mod affinity;
mod core;
mod failover;
mod key_table;
mod looked;
mod ranges;
mod runs;

pub use self::core::{
    Action, AttachRefused, Attached, Batch, Blocker, Cause, Change, Chunk, Claimed, ConsumerSeen,
    Core, CoreLimits, DeadLetter, Decision, Delivery, Explained, FeedOpen, HeldBy, HeldUp, Jobs,
    Kind, Lease, Length, MessageExplained, Offer, Owner, Policy, Presented, Question, ReadOf,
    RecordFailed, Redelivery, Restored, Rules, SettleRefused, Suspect, TIMER_BYTES, Take, Tally,
    Verb, name_for_call,
};
pub use affinity::Affinity;
pub use failover::active_on;
pub use key_table::{KeyRange, hash_owner, rebalanced};
pub use ranges::RangeSet;
pub use runs::{Run, RunMap};
