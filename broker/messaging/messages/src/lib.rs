//! Single messages on top of the calls that take and return batches.
//!
//! ```text
//! send.rs     parts.rs: a batch for each segment ─► publish
//! compressed.rs  a compressed call ─► messages; a batch ─► its codec
//! takeover.rs a name's last sequences ─► the first one of its next producer
//! read/       a position ─► the segments' owners ─► messages, and the next position
//! receive.rs  pull.rs ─► messages, each with one id
//! done.rs     ids ─► a settle for each delivery and verb
//! unsent.rs   a dropped call ─► done.rs
//! schedule.rs admitted by their segments ─► a hidden topic, until they are due
//! recall.rs   a signed handle ─► a record on the segment's owner
//! request.rs  an inbox, send.rs ─► the first message in the inbox
//! ```
//! `batches.rs`, `seen.rs` and `received_id.rs` convert between messages and batches; protocols and the console use them too.
//!
//! [`Messages`] has the calls. They keep no state, and give the guarantees of the calls below them.

mod batches;
mod calls;
mod compressed;
mod done;
mod fields;
mod metrics;
mod parts;
mod pull;
mod read;
mod recall;
mod receive;
mod received_id;
mod request;
mod schedule;
mod seen;
mod send;
mod takeover;
mod unsent;

use std::sync::Arc;

use geminga_base::errors::Refusal;
use geminga_core::context::SharedContext;
use geminga_publish::Publishing;
use geminga_subscriptions::Subscriptions;
use geminga_transactions::Transactions;

pub use self::{
    batches::{OutgoingMessage, batch, batch_of, sent},
    calls::receive::first_message,
    fields::{FIELDS_MAX, count as count_fields},
    metrics::MessageMetrics,
    recall::{RecallHandle, topic_home},
    received_id::ReceivedId,
    seen::{
        DecodedMessage, DeliveredMessages, UndecodableMessage, each as each_seen, given_back,
        within,
    },
    send::send,
    unsent::UnsentMessages,
};
pub(crate) use self::{
    done::done,
    pull::pull,
    recall::recall,
    receive::receive,
    request::{first_reply, request},
    schedule::schedule,
};

/// Most messages that one call sends, receives or settles.
pub const MESSAGES_MAX: usize = 1_000;
/// Batches or settles of one call that are in flight at once.
const CONCURRENT: usize = 32;

geminga_runtime::thread_safe! {
    /// The calls that send and receive single messages.
    #[derive(Debug)]
    pub struct Messages {
        core: SharedContext,
        transactions: Arc<Transactions>,
        publishing: Arc<Publishing>,
        subscriptions: Arc<Subscriptions>,
        metrics: MessageMetrics,
    }
}

impl Messages {
    #[must_use]
    pub fn new(
        core: &SharedContext,
        transactions: &Arc<Transactions>,
        publishing: &Arc<Publishing>,
        subscriptions: &Arc<Subscriptions>,
        metrics: MessageMetrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            transactions: Arc::clone(transactions),
            publishing: Arc::clone(publishing),
            subscriptions: Arc::clone(subscriptions),
            metrics,
        })
    }
}

/// Checks the number of messages in a call.
fn at_most(what: &str, count: usize) -> Result<(), Refusal> {
    if count <= MESSAGES_MAX {
        return Ok(());
    }
    let message = format!("{what} is {count}, at most {MESSAGES_MAX} are allowed");
    Err(Refusal::request(message).with("messages_max", MESSAGES_MAX))
}
