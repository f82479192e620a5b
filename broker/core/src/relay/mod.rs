//! Requests for a segment that another broker owns (O6): relayed to the owner, or done there.
//!
//! - `streams`: a publish or consume stream, forwarded both ways; `unary`: one batch, one settle.
//! - `ends`: an owner's reports of new messages, for the readers at another broker.
//! - `walk`: work on a segment's objects or messages, reported step by step.
//! - `ask`: requests from lifecycle steps and the admin API to a segment; `calls`: their replies. The owner's end is `segments`.
//! - `batch`: such requests for many segments, in one call to each owner.
//! - `references`: sends references in place of the payloads of diskless topics.
//!
//! A relayed request names the principal that it is made for, and the owner authorizes that principal. Only brokers may relay, and
//! that right grants nothing else (S2). A request is relayed only once: the next broker refuses it and names the owner.

mod ask;
pub mod batch;
pub mod calls;
pub mod ends;
pub mod references;
pub mod reports;
mod streams;
mod unary;
mod walk;

use geminga_connections::listener::Connection;
use geminga_proto::{ids::SegmentId, v1::OwnerHint};

pub use self::{
    ask::{ask, ask_each, ask_for, ask_if_claimed, ask_segments},
    batch::{REQUESTS_AT_ONCE, SEGMENTS_AT_ONCE, ask_all, write_outcome},
    calls::OwnerCall,
    streams::{consume, publish},
    unary::{peek, publish as publish_batch, pull, settle},
    walk::{TierProgressStream, in_steps, walk, walk_here},
};
use crate::context::BrokerContext;

/// A segment that another broker owns.
#[derive(Debug)]
pub struct RemoteSegment {
    pub id: SegmentId,
    /// The broker that is tried first.
    pub owner: OwnerHint,
}

/// Builds the request for the owner, on behalf of this connection's principal.
pub fn relayed<T>(
    context: &BrokerContext,
    message: T,
    connection: &Connection,
) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    context.authorizer.relay(connection.pass(), request.metadata_mut());
    request
}
