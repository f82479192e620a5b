//! Single messages on top of the calls that take and return batches.
//!
//! ```text
//! send.rs     parts.rs: a batch for each segment ─► publish
//! receive.rs  pull.rs ─► messages, each with one id
//! done.rs     ids ─► a settle for each delivery and verb
//! unsent.rs   a dropped call ─► done.rs
//! schedule.rs admitted by their segments ─► a hidden topic, until they are due
//! recall.rs   a signed handle ─► a record on the segment's owner
//! request.rs  an inbox, send.rs ─► the first message in the inbox
//! ```
//! `batches.rs`, `seen.rs` and `received_id.rs` convert between messages and batches; REST and the console use them too.

mod batches;
mod done;
mod fields;
mod parts;
mod pull;
mod recall;
mod receive;
mod received_id;
mod request;
mod schedule;
mod seen;
mod send;
mod unsent;

pub use self::{
    batches::{Outgoing, batch, batch_of, sent},
    fields::{FIELDS_MAX, count as count_fields},
    recall::RecallHandle,
    received_id::ReceivedId,
    seen::{Delivered, Seen, Undecodable, each as each_seen, given_back, within},
    unsent::UnsentMessages,
};
pub(crate) use self::{
    done::done,
    pull::pull,
    recall::{recall, topic_home},
    receive::receive,
    request::{first_reply, request},
    schedule::schedule,
    send::send,
};
use crate::errors::Refusal;
pub use crate::subscription::Charged;

/// Most messages that one call sends, receives or settles.
pub const MESSAGES_MAX: usize = 1_000;
/// Batches or settles of one call that are in flight at once.
const CONCURRENT: usize = 32;

/// Checks the number of messages in a call.
fn at_most(what: &str, count: usize) -> Result<(), Refusal> {
    if count <= MESSAGES_MAX {
        return Ok(());
    }
    let words = format!("{what} is {count}, at most {MESSAGES_MAX} are allowed");
    Err(Refusal::request(words).with("messages_max", MESSAGES_MAX))
}
