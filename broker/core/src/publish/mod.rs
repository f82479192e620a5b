//! The publish path, from a client's batch to its receipt: validate, reserve bytes, append in order, answer in order.

mod admission;
mod backed_up;
mod batch;
mod exclusive;
mod inflate;
mod joins;
mod key_rule;
mod key_search;
mod keys;
mod order;
mod replayed;
mod routed;
mod rules;
mod scheduled;
mod service;
mod stored;
mod stream;
mod unary;

use geminga_proto::{
    ids::SegmentId,
    reason::Reason,
    v1::{Batch, OwnerHint, Route},
};

use crate::{
    catalog::Topic,
    config::Limits,
    errors::{Refusal, not_owner},
    listener::Connection,
};

pub(crate) use admission::{Admission, Overload, Reserved};
pub(crate) use admission::{Appending, not_stored_in_time, stops_pipelining};
pub(crate) use backed_up::serve as serve_stream;
pub use inflate::{INFLATE_INLINE_BYTES_MAX, inflate_elsewhere};
pub(crate) use key_rule::Writer;
pub(crate) use key_search::step as search_keys;
pub(crate) use keys::set_strict;
pub(crate) use replayed::store as store_replayed;
pub(crate) use routed::{store as store_routed, store_own};
pub use rules::RuleCheck;
pub(crate) use rules::check_ahead as check_rules_ahead;
pub(crate) use scheduled::{producer as scheduled_producer, serve as serve_scheduled};
pub(crate) use unary::admitted as publish_admitted;

/// Whether a stream for another broker's segment is relayed: only if the client asks for it, and never twice (O6). Otherwise the
/// client is sent to the owner; if it cannot reach the owner it comes back and asks for a relay.
pub(crate) fn relays(connection: &Connection, route: i32) -> bool {
    route == i32::from(Route::Relay) && !connection.is_relayed()
}

/// Checks a batch that goes to no segment.
///
/// # Errors
/// MESSAGE_TOO_LARGE, INVALID_REQUEST.
pub(crate) fn check_batch(sent: &Batch, by: &Connection, limits: &Limits) -> Result<(), Refusal> {
    batch::check(sent, if by.is_internal() { batch::Of::Broker } else { batch::Of::Client }, limits)
}

/// Checks that this version knows the route that a stream asks for.
///
/// # Errors
/// INVALID_REQUEST.
pub(crate) fn check_route(route: i32) -> Result<(), Refusal> {
    match Route::try_from(route) {
        Ok(_) => Ok(()),
        Err(_) => Err(Refusal::request(format!("route {route} is unknown"))),
    }
}

/// The refusal that sends a stream to the segment's owner.
pub(crate) fn elsewhere(topic: &Topic, id: SegmentId, mut owner: OwnerHint) -> Refusal {
    owner.layout_epoch = topic.layout_epoch;
    not_owner(id, &owner)
}

/// Checks that a request was routed by the current layout; 0 means that the request names no epoch.
///
/// # Errors
/// LAYOUT_CHANGED with the current epoch.
pub(crate) fn check_layout(topic: &Topic, layout_epoch: u64) -> Result<(), Refusal> {
    if layout_epoch == 0 || layout_epoch == topic.layout_epoch {
        return Ok(());
    }
    let message = format!(
        "the layout of {} is at epoch {}, not {layout_epoch}",
        topic.name, topic.layout_epoch
    );
    Err(Refusal::new(Reason::LayoutChanged, message).with("layout_epoch", topic.layout_epoch))
}
