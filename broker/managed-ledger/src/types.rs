//! The request and result types of a managed ledger.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use geminga_metadata::{Key, Revision};
use geminga_proto::{
    ids::{LedgerId, Offset, SubscriptionId},
    names::ProducerName,
    storage::v1::Commit,
    txn::TxnId,
    v1::{RecordIndex, SegmentInfo},
};
pub use geminga_records::StoredBatch;
use geminga_runtime::{budget::Permit, telemetry::TraceContext};
use tokio::sync::oneshot;

use crate::dedup::{Access, ProducerId};

/// The bundle's claim under which a segment is loaded. A hint (O1): it is compared for an early refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub key: Key,
    pub create_revision: Revision,
}

/// A segment's description from its topic's record. It goes into the header entry of each of its ledgers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    pub topic_name: String,
    pub layout_epoch: u64,
    /// The segment's key hashes, both included.
    pub first_hash: u32,
    pub last_hash: u32,
    /// `Partitioner`, as its number in the wire format.
    pub partitioner: i32,
    /// All segments of the topic, if any of them came from a split; otherwise empty.
    pub layout: Vec<SegmentInfo>,
}

/// Whether a managed ledger serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    Serving,
    /// Another owner took the segment, or its ledger cannot be closed. Requests in flight are indeterminate; load the segment
    /// again.
    Fenced(String),
    /// Closed by its owner.
    Closed,
}

/// The identity of a producer that opens a stream of batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProducerIdentity {
    /// A name the user chose; its window is kept.
    Named(ProducerName),
    /// A new session; the server generates the name (DD4).
    Session,
    /// A session opened before, by its token.
    Resume(Bytes),
}

/// Opens a stream of batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerOpen {
    pub identity: ProducerIdentity,
    /// Must not decrease for one producer (DD5). A higher number grants a named producer a new epoch (DD4). [`Self::NEXT_STREAM`]
    /// means one above the last.
    pub stream_number: u64,
    pub access: Access,
    /// The epoch that a reconnecting named producer had received. The open is refused if the name has got a later epoch since, or
    /// was fenced. With none, the producer starts over.
    pub held_epoch: Option<u64>,
    /// The open is refused while the backlog quota refuses batches.
    pub checks_quota: bool,
}

impl ProducerOpen {
    /// For a producer that does not number its streams.
    pub const NEXT_STREAM: u64 = u64::MAX;

    /// Options for a new shared stream that does not resume from an earlier epoch.
    #[must_use]
    pub fn shared(identity: ProducerIdentity, stream_number: u64) -> Self {
        Self {
            identity,
            stream_number,
            access: Access::Shared,
            held_epoch: None,
            checks_quota: false,
        }
    }
}

/// An open stream of batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerOpened {
    pub id: ProducerId,
    pub name: String,
    pub stream_number: u64,
    /// The token that resumes a session; empty for a named producer, which resumes by its name.
    pub token: Bytes,
    /// The epoch of a named producer, from 1 (DD4); 0 for a session.
    pub epoch: u64,
    /// Every sequence up to this one is stored (DD1).
    pub persisted: u64,
    /// The last checkpoint that was stored with a batch of the producer.
    pub checkpoint: Bytes,
}

/// One batch to store.
#[derive(Debug)]
pub struct PublishBatch {
    pub producer: ProducerId,
    /// 0 for a wrapping producer, which has no streams.
    pub stream_number: u64,
    /// Tells the connections of the anonymous producer apart (DL1). It has no effect for another producer.
    pub connection: u64,
    pub prev: u64,
    pub lo: u64,
    pub hi: u64,
    pub count: u32,
    /// `PayloadFormat` and `Codec`, as their numbers in the wire format.
    pub format: i32,
    pub codec: i32,
    pub uncompressed_size: u32,
    pub index: RecordIndex,
    pub payload: Bytes,
    /// The batch is stored only if its first message gets this offset. A retry of a stored batch is still reported as a duplicate.
    pub expected_offset: Option<Offset>,
    /// The epoch of the layout by which the batch's keys chose this segment; 0 if they did not (SP2).
    pub layout_epoch: u64,
    /// The bytes of the messages' values, if the sender can send fewer messages instead. A length limit then applies exactly.
    pub divisible_bytes: Option<u64>,
    /// The only subscription that gets the batch; see [`StoredBatch::is_for`]. Needs feature level 10.
    pub addressee: Option<SubscriptionId>,
    /// Stored with the batch, and returned by [`crate::ManagedLedger::producer_stored`]. Needs feature level 10, unless empty.
    pub checkpoint: Bytes,
    /// The batch's transaction, which the segment must have [joined](crate::Joining::admit). Not for named producers (TX12).
    pub txn: Option<TxnId>,
    /// W3C traceparent of the send, stored with the batch; empty: the trace is not recorded.
    pub traceparent: String,
    /// The parent span of this batch's adds.
    pub trace: Option<TraceContext>,
    /// The payload's share of the caller's memory budget; released when the outcome is known.
    pub permit: Permit,
}

/// The receipt for a durable batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// None for a duplicate whose offset is no longer known.
    pub base_offset: Option<Offset>,
    pub count: u32,
    pub duplicate: bool,
    /// None for a duplicate of a batch that was stored before the duplicate came.
    pub publish_time_ms: Option<u64>,
}

/// The start position of a new cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The oldest message kept, also if only the compacted view has it.
    Earliest,
    /// After the newest message.
    Latest,
    /// As `Latest`, but with the delayed messages that are not due yet (C8).
    LatestWithDelayed,
    /// The oldest message kept, for an external consumer that has committed no offset yet.
    NoOffset,
    /// This offset, or the nearest one between `Earliest` and `Latest`.
    At(Offset),
}

/// The timestamp that a search looks for, ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampSought {
    AtLeast(i64),
    Largest,
}

/// A consumer's change to a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// These inclusive ranges.
    Accept(Vec<(Offset, Offset)>),
    /// Everything at or below.
    UpTo(Offset),
    /// The attempts of these messages ended: durable before they are delivered again (L1, L3). Replaces pending and lease
    /// entries of the offsets; what is settled or decided to be dead stays so.
    Redeliver(Vec<Redelivery>),
    /// These messages become dead letters. Their numbers follow [`RedeliveryView::dead_letters`] without a gap, counting decisions
    /// that are still in flight. Each message is settled by an `Accept` once its copy is stored.
    DeadLetter(Vec<DeadLetter>),
    /// The whole table of a key-shared subscription (L5): acknowledged before it takes effect. At most 256 KiB encoded.
    Keys(Vec<KeyOwner>),
    /// The exact lease table of a clean end (L4): replaces all.
    Leases(Vec<LeaseRecord>),
    /// A seek to this offset, or to the nearest one between the first retained offset and the end. Everything below counts as
    /// settled, and nothing above. Of the redelivery state, only the key table and the count of decisions remain. Begins a new
    /// reset epoch (C2): settlements requested before it have no effect after it.
    Reset(Offset),
    /// An external consumer's commit, stored with the cursor. It settles everything below its offset; with `back`, it is a
    /// [`Self::Reset`] to that offset. Without an offset it moves nothing, or with `back` it is a reset to its `left_at`.
    Commit { commit: Commit, back: bool },
    /// An external consumer without an offset has chosen to read nothing below this one. The lowest counts, until a reset. Needs
    /// feature level 17.
    GroupBegan(Offset),
    /// Counts a dead letter that was stored for an external consumer. Needs feature level 17.
    ExternalLetter,
    /// Acks that settle their messages when the transaction commits (TX13). The segment must have joined it.
    PendingAck { txn: TxnId, acked: Vec<LeaseRecord> },
    /// An external consumer's commit that takes effect, forward or back, when the transaction commits (TX15). The segment must have
    /// joined it. A commit that is stored later replaces it.
    PendingCommit { txn: TxnId, commit: Box<Commit> },
    /// Raises the cursor's stamp.
    Stamp(Stamp),
    /// Passes the time for which the subscription has been unused to the next owner. Needs feature level 14.
    Idle { owner_epoch: u64, idle_ms: u64 },
    /// Passes the packed runs of the messages that may have been delivered to the next owner. Needs feature level 17.
    Delivered { owner_epoch: u64, packed: Bytes },
    /// On the child of a split: the subscription no longer waits for the parent, until the cursor is reset (SP5, SP6). Needs feature
    /// level 16.
    BarrierOpened,
}

/// The highest fence under which an external consumer has read its offset. A pending commit with a lower one is refused (TX15).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    pub fence: u64,
    /// The fence also covers the reads from before the cursor had a stamp.
    pub is_confirmed: bool,
}

/// Messages whose attempt ended: inclusive run, the number of the next delivery (from 1), and when it is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redelivery {
    pub first: Offset,
    pub last: Offset,
    pub attempt: u32,
    /// Wall clock, ms; 0: at once.
    pub due_ms: u64,
    /// Set when the attempt ended by a loss (L7).
    pub suspect: Option<geminga_proto::storage::v1::Suspect>,
}

/// A message that goes to the dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The decision's number: consecutive per cursor, from 1. It is the sequence number of the copy.
    pub number: u64,
    pub offset: Offset,
    /// The number of times that the message was delivered.
    pub attempt: u32,
    /// Cut after 256 bytes.
    pub reason: String,
}

/// Dead-letter decisions of a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetterCounts {
    /// The number of the last decision, plus each [`Settlement::ExternalLetter`].
    pub decided: u64,
    /// Whether some of these messages are not settled, so that their copies may be missing.
    pub waiting: bool,
}

/// The consumer that gets the messages whose key hash is in `first..=last`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyOwner {
    pub first: u32,
    pub last: u32,
    /// At most 256 bytes.
    pub consumer: String,
}

/// Messages that a consumer holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRecord {
    /// The number of the consumer's instance.
    pub consumer: u64,
    /// At most 256 bytes.
    pub name: String,
    /// Inclusive runs.
    pub ranges: Vec<(Offset, Offset)>,
    /// The number of this delivery.
    pub attempt: u32,
    /// The lease's remaining time, which a later owner restarts in full. 0 means as long as the consumer is connected.
    pub left_ms: u64,
}

/// The redelivery state of a cursor, as it is durable now. Settled messages are in none of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedeliveryView {
    /// Ascending and disjoint. Includes messages that a lease of the same attempt covers: the attempt number still applies if the
    /// lease is lost.
    pub pending: Vec<Redelivery>,
    /// By consumer; first deliveries may be missing (L2).
    pub leases: Vec<LeaseRecord>,
    /// Whether the last owner closed cleanly, so that `leases` is complete (L4).
    pub leases_exact: bool,
    /// Decided and not settled, by number: their copies may be missing.
    pub dead: Vec<DeadLetter>,
    /// The number of the last decision.
    pub dead_letters: u64,
    pub keys: Vec<KeyOwner>,
    /// Rises with each reset (C2).
    pub reset_epoch: u64,
}

/// The current durable state of a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CursorView {
    /// The first offset that is not settled.
    pub mark_delete_next: Offset,
    /// The settled offsets above it: inclusive runs, ascending.
    pub holes: Vec<(Offset, Offset)>,
    /// Messages not settled.
    pub backlog: u64,
}

/// The result of a compacted read.
#[derive(Clone, Debug, PartialEq)]
pub struct CompactedRead {
    /// In offset order, with gaps below the horizon; [`StoredBatch::kept`] says which of their messages are meant.
    pub batches: Vec<StoredBatch>,
    /// The offset of the next read: at least the start of this read, and after all of `batches`.
    pub next: Offset,
}

/// The status of a segment's compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactionStatus {
    /// The horizon: below it a compacted reader gets the latest message of each key. 0: never compacted.
    pub compacted_to: Offset,
    /// The number of messages that a compacted reader gets below it.
    pub messages: u64,
    /// The size of the view, in bytes.
    pub bytes: u64,
    /// Whether a compaction runs now.
    pub is_running: bool,
    /// Why the last compaction failed; empty if it did not.
    pub last_error: String,
}

/// Statistics of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stats {
    pub first_offset: Offset,
    pub next_offset: Offset,
    pub ledgers: usize,
    pub stored_bytes: u64,
    /// The part of `stored_bytes` that is only in staging objects.
    pub staged_bytes: u64,
}

/// The storage tiers of a segment's closed ledgers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierStatus {
    pub ledgers: u32,
    pub ledgers_uploading: u32,
    /// Ledgers that are both on bookies and in cold storage.
    pub ledgers_uploaded: u32,
    pub ledgers_object_only: u32,
    /// Payload bytes of closed ledgers on bookies.
    pub bytes_bookies: u64,
    /// Bytes in cold storage.
    pub bytes_objects: u64,
    pub first_offset: Offset,
    pub next_offset: Offset,
    /// Why the last step failed; empty if it did not.
    pub last_error: String,
}

/// A step of an offload or a verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierProgress {
    pub ledger: LedgerId,
    pub bytes_done: u64,
    pub bytes_total: u64,
    /// The problem with this ledger or object, which does not stop the verification; empty if there is none.
    pub problem: String,
}

/// The outcome of a publish or a settle. Dropping it abandons the answer, not the request.
#[derive(Debug)]
pub struct Outcome<T, E>(pub(crate) Waiting<T, E>);

#[derive(Debug)]
pub(crate) enum Waiting<T, E> {
    Now(Option<Result<T, E>>),
    Later(oneshot::Receiver<Result<T, E>>, fn() -> E),
}

impl<T: Unpin, E: Unpin> Future for Outcome<T, E> {
    type Output = Result<T, E>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Waiting::Now(result) => Poll::Ready(result.take().expect("polled after it was ready")),
            Waiting::Later(answer, gone) => {
                let gone = *gone;
                Pin::new(answer).poll(context).map(|answer| answer.unwrap_or_else(|_| Err(gone())))
            }
        }
    }
}
