//! The parts of a core's state. Each has private fields, so that only its own methods can break its invariants.
//!
//! - `terms`: the inputs of every decision: settings, limits and the time;
//! - `offsets`: the state of each offset (`state`), with all derived indexes and counts;
//! - `members`: the consumers with their credit and messages, and those that may reconnect;
//! - `assignment`: which consumer of a failover subscription is the active one;
//! - `keys`: which messages of a key-shared subscription may go to which consumer;
//! - `doubts`: the messages that may follow a redelivery, and so cannot be claimed from an earlier owner;
//! - `chunks`: the first delivered chunk of each chunked message;
//! - `joined`: the earlier chunks of messages that consumers get whole;
//! - `reading`: batches in memory, and reads in flight;
//! - `undecided`: the last stable offset, and parked messages of open transactions;
//! - `pending_acks`: the acks of each open transaction;
//! - `records`: records in flight to the cursor log;
//! - `unawaited`: accepts whose records are held back;
//! - `dead_letters`: the decisions to dead-letter messages and their copies, each in order; `last_errors`: why attempts failed;
//! - `scout`: the scout's position; `levels`, `sizes`, `undue`: the priorities, sizes and delays that it has found;
//! - `requeues`: the messages that went to the back of their priority level;
//! - `expiry`: the timer of the first message, and which messages are new;
//! - `drops`: dropped messages whose record is held back;
//! - `outgoing`: actions and notifications for the core's caller;
//! - `rate`: the delivery rate limit; `timers`: the limit on timers in memory.
//!
//! An offset's state changes in one place, [`Core::put`](super::Core::put). It produces a `Changed`, which only `offsets` can
//! create. The indexes of consumers and keys accept nothing else, so they cannot diverge from the states.

mod assignment;
mod chunks;
mod dead_letters;
mod doubts;
mod drops;
mod expiry;
mod joined;
mod keys;
mod last_errors;
mod levels;
mod members;
mod offsets;
mod outgoing;
mod pending_acks;
mod rate;
mod reading;
mod records;
mod requeues;
mod scout;
mod sizes;
mod state;
mod terms;
mod timers;
mod unawaited;
mod undecided;
mod undue;

pub(crate) use assignment::Assignment;
pub(crate) use chunks::Chunks;
pub(crate) use dead_letters::DeadLetters;
pub(crate) use doubts::Doubts;
pub(crate) use drops::Drops;
pub(crate) use expiry::{Expiry, First};
pub(crate) use joined::{Joined, KeptChunk};
pub(crate) use keys::Keys;
pub(crate) use last_errors::LastErrors;
pub(crate) use levels::Levels;
pub(crate) use members::{Consumer, Feed, Link, Members, NAMELESS, POOL, Phase, Rank, Start};
pub(crate) use offsets::{Offsets, ReadTimes, StateRun, UnheldRun};
pub(crate) use outgoing::Outgoing;
pub(crate) use pending_acks::{AbortReport, PendingAcks};
pub(crate) use rate::Throttled;
pub(crate) use reading::{READ_AHEAD_MS, Reading};
#[cfg(test)]
pub(crate) use records::RECORD_RUNS_MAX;
pub(crate) use records::{Recording, Records, What};
pub(crate) use scout::Scout;
pub(crate) use sizes::Sizes;
pub(crate) use state::State;
pub(crate) use terms::Terms;
pub use timers::TIMER_BYTES;
pub(crate) use timers::{TURN_MESSAGES, Timers};
pub(crate) use unawaited::{Gathered, Unawaited};
pub(crate) use undecided::Undecided;
