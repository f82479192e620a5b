//! The publish path, from a client's batch to its receipt. A receipt is given only for what the managed ledger has stored, and a stream's
//! receipts come in the order of its batches.
//!
//! ```text
//! Publishing::publish_stream ─► stream   ─┐
//! Publishing::publisher ──────► producer ─┼─► batch, rules, keys ─► admission ─► managed ledger ─► order
//! publish_admitted ───────────► unary    ─┘   validate              reserve bytes                  receipts
//! ```
//! `producer` takes batches that a client has encoded and numbered itself, and `relay` brings those to their owner. `routed`, `replayed`
//! and `scheduled` store the broker's own batches. The crate knows no subscription, inbox, ledger or bookie.

mod admission;
mod backed_up;
mod batch;
mod calls;
mod exclusive;
mod inflate;
mod joins;
mod key_rule;
mod key_search;
mod keys;
mod metrics;
mod order;
mod producer;
mod relay;
mod replayed;
mod routed;
mod rules;
mod scheduled;
mod service;
mod stored;
mod stream;
mod unary;

use std::sync::Arc;

use geminga_base::{
    config::BrokerLimits,
    errors::{Refusal, not_owner},
};
use geminga_catalog::Topic;
use geminga_connections::listener::Connection;
use geminga_core::context::SharedContext;
use geminga_proto::{
    ids::SegmentId,
    reason::Reason,
    v1::{Batch, OwnerHint, Route},
};
use geminga_registry::SchemaRegistry;
use geminga_transactions::Transactions;

pub(crate) use self::{
    admission::{Appending, ReservedBytes, not_stored_in_time, stops_pipelining},
    backed_up::serve as serve_stream,
    key_rule::ProducerKind,
};
pub use self::{
    admission::{OverloadPolicy, PendingAdmission},
    inflate::{INFLATE_INLINE_BYTES_MAX, inflate_elsewhere},
    key_rule::takes_only_without,
    key_search::step as search_keys,
    keys::set_strict,
    metrics::PublishMetrics,
    producer::{
        AppendedBatch, EncodedBatch, PendingAppend, STALE_EPOCH, SegmentProducer, TopicPublisher,
    },
    relay::{
        BatchRelay, OmittedRun, PendingRelay, RelayService, RelayTarget, RelayedAnswer,
        RelayedBatch, RelayedReceipt, RelayedRequest, *,
    },
    replayed::store as store_replayed,
    routed::{store as store_routed, store_own},
    rules::{RuleCheck, check_ahead as check_rules_ahead},
    scheduled::{producer as scheduled_producer, serve as serve_scheduled},
    unary::admitted as publish_admitted,
};

geminga_runtime::thread_safe! {
    /// The publish path of one broker.
    #[derive(Debug)]
    pub struct Publishing {
        core: SharedContext,
        transactions: Arc<Transactions>,
        registry: Arc<SchemaRegistry>,
        metrics: PublishMetrics,
    }
}

impl Publishing {
    #[must_use]
    pub fn new(
        core: &SharedContext,
        transactions: &Arc<Transactions>,
        registry: &Arc<SchemaRegistry>,
        metrics: PublishMetrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            transactions: Arc::clone(transactions),
            registry: Arc::clone(registry),
            metrics,
        })
    }
}

/// Whether a stream for another broker's segment is relayed: if the client asks for it, or leaves the choice and the topic is
/// diskless, but never twice (O6). Otherwise the client is sent to the owner; if it cannot reach that it comes back and asks for a relay.
pub fn relays(core: &SharedContext, connection: &Connection, topic: &Topic, route: i32) -> bool {
    !connection.is_relayed()
        && match Route::try_from(route) {
            Ok(Route::Relay) => true,
            Ok(Route::Auto | Route::Unspecified) => core.is_diskless(topic),
            Ok(Route::Direct) | Err(_) => false,
        }
}

/// Checks a batch that goes to no segment.
///
/// # Errors
/// MESSAGE_TOO_LARGE, INVALID_REQUEST.
pub fn check_batch(sent: &Batch, by: &Connection, limits: &BrokerLimits) -> Result<(), Refusal> {
    batch::check(sent, if by.is_internal() { batch::Of::Broker } else { batch::Of::Client }, limits)
}

/// Checks that this version knows the route that a stream asks for.
///
/// # Errors
/// INVALID_REQUEST.
pub fn check_route(route: i32) -> Result<(), Refusal> {
    match Route::try_from(route) {
        Ok(_) => Ok(()),
        Err(_) => Err(Refusal::request(format!("route {route} is unknown"))),
    }
}

/// The refusal that sends a stream to the segment's owner.
pub fn elsewhere(topic: &Topic, id: SegmentId, mut owner: OwnerHint) -> Refusal {
    owner.layout_epoch = topic.layout_epoch;
    not_owner(id, &owner)
}

/// Checks that a request was routed by the current layout; 0 means that the request names no epoch.
///
/// # Errors
/// LAYOUT_CHANGED with the current epoch.
pub fn check_layout(topic: &Topic, layout_epoch: u64) -> Result<(), Refusal> {
    if layout_epoch == 0 || layout_epoch == topic.layout_epoch {
        return Ok(());
    }
    let message = format!(
        "the layout of {} is at epoch {}, not {layout_epoch}",
        topic.name, topic.layout_epoch
    );
    Err(Refusal::new(Reason::LayoutChanged, message).with("layout_epoch", topic.layout_epoch))
}
