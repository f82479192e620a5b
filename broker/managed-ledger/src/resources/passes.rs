//! The queue in which the uploads of all segments wait for a pass of consolidation, and their requests to it (`offload/pass.rs`).

use bytes::Bytes;
use geminga_proto::ids::SegmentId;
use geminga_runtime::budget::Permit;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use crate::staging::Reference;

/// The uploads that wait for a pass; none while no task runs passes.
pub(crate) type PassQueue = Mutex<Option<Vec<Applicant>>>;

/// An upload that waits for a pass.
#[derive(Debug)]
pub(crate) struct Applicant {
    pub(crate) segment: SegmentId,
    pub(crate) memory_bytes: u64,
    pub(crate) since: Instant,
    pub(crate) admit: oneshot::Sender<(Permit, mpsc::Sender<Request>)>,
}

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) wanted: WantedPayloads,
    pub(crate) answer: oneshot::Sender<Payloads>,
}

/// The unresolved references in a member's window, in the order of its entries.
#[derive(Clone, Debug)]
pub(crate) struct WantedPayloads {
    pub(crate) references: Vec<Reference>,
    /// The window reaches the end of the ledger.
    pub(crate) is_last: bool,
}

/// Payloads, each with the position of its reference in the request.
pub(crate) type Payloads = Vec<(usize, Bytes)>;
