//! Errors, one enum per operation; a variant tells what the caller may do next.

use geminga_metadata::StoreError;
use geminga_proto::ids::Offset;

use crate::{list::ListError, newer::Newer};

pub(crate) const STORE_IS_DOWN: &str =
    "the metadata store does not answer: check etcd, and retry when it is back";

/// Why a segment was not loaded.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LoadError {
    /// There is no ledger list: the segment was never created, or is deleted.
    #[error("the segment does not exist")]
    NotFound,
    /// The stored claim differs from the given one, so another broker may own the bundle. Claim it again first.
    #[error("the claim on the segment's bundle is gone")]
    ClaimLost,
    /// Too few bookies or no store right now; load again after a pause.
    #[error("the segment cannot be loaded now: {0}")]
    Unavailable(String),
    /// The stored data cannot be decoded. An operator must investigate.
    #[error("the segment's stored state is damaged: {0}")]
    Damaged(String),
    /// A later version wrote part of the segment. Only a broker of that version can load it.
    #[error("the segment cannot be loaded by this version: {0}")]
    Newer(#[from] Newer),
    /// This process is stopping.
    #[error("the process is stopping")]
    Stopped,
}

impl From<ListError> for LoadError {
    fn from(error: ListError) -> Self {
        match error {
            ListError::Newer(newer) => Self::Newer(newer),
            ListError::Wrong(_) => Self::Damaged(error.to_string()),
        }
    }
}

impl From<StoreError> for LoadError {
    fn from(error: StoreError) -> Self {
        Self::unavailable(error)
    }
}

impl From<ReadError> for LoadError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Damaged(_) | ReadError::PayloadDamaged(_) => Self::damaged(error),
            ReadError::Newer(newer) => Self::Newer(newer),
            other => Self::unavailable(other),
        }
    }
}

impl LoadError {
    pub(crate) fn unavailable(why: impl std::fmt::Display) -> Self {
        Self::Unavailable(why.to_string())
    }

    pub(crate) fn damaged(why: impl std::fmt::Display) -> Self {
        Self::Damaged(why.to_string())
    }
}

/// The reason why a segment was not deleted. A repeated call continues where this one stopped.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DeleteError {
    /// Too few bookies or no store right now; call again after a pause.
    #[error("the segment cannot be deleted now: {0}")]
    Unavailable(String),
    /// The stored data cannot be decoded. An operator must investigate.
    #[error("the segment's stored state is damaged: {0}")]
    Damaged(String),
    /// This process is stopping.
    #[error("the process is stopping")]
    Stopped,
}

/// Why a segment's role was not changed, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlignError {
    /// Load the segment again, and repeat the call.
    #[error("the segment cannot change its role now: {0}")]
    NotNow(String),
    /// Nothing happened. Delete the segment, and copy it anew (SB9).
    #[error("the segment must be copied anew: {0}")]
    CannotContinue(&'static str),
}

/// Why a producer was not opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerError {
    /// A later stream of this producer was opened (DD5); the latest is `last`. To continue, open with a higher number.
    #[error("a stream with the higher number {last} was opened")]
    StaleStream { last: u64 },
    /// The session to resume is no longer known, so the outcome of its batches in flight is unknown (DD4).
    #[error("the session to resume is not remembered")]
    UnknownSession,
    /// The segment is at its limit of producers (DD4), and all of them are connected or belong to subscriptions.
    #[error("the segment has reached its limit of {limit} remembered producers")]
    TooManyProducers { limit: usize },
    /// Since the epoch that it holds, another stream of its name was opened or another producer fenced it. This producer is
    /// finished; to continue anyway, open without an epoch.
    #[error("the producer was fenced; its epoch is {current} by now")]
    StaleEpoch { current: u64 },
    /// Another producer has exclusive access to the segment: open again when its stream has ended, or fence it.
    #[error("the producer {holder:?} has exclusive access to the segment")]
    Held { holder: String },
    /// The producer wants exclusive access, but other producers have streams: open again when these have ended, or fence them.
    #[error("other producers have streams on the segment")]
    OthersConnected,
    /// Open again when the subscriptions have caught up.
    #[error("the backlog exceeds its quota: consume it, or raise the quota")]
    BacklogQuota,
    /// Open again after the promotion (MR1).
    #[error("the topic is on standby: only its mirror writes to it until it is promoted")]
    Standby,
    /// Only a named producer can fence others.
    #[error("only a named producer can fence other producers")]
    NotNamed,
    /// The epoch could not be granted: a new ledger needs more bookies. Open again after a pause.
    #[error("the broker cannot write: {0}")]
    NotEnoughBookies(String),
    /// The epoch cannot be granted: no ledger is open, and none can be opened while the metadata store does not answer (O3).
    /// Open again after a pause.
    #[error("no ledger is open, and {STORE_IS_DOWN}")]
    MetadataUnavailable,
    /// The segment is no longer served here. Reload it, and open the producer with its new owner.
    #[error("the segment is no longer served here")]
    Fenced,
    /// The segment is closing.
    #[error("the segment is closing")]
    Closed,
}

/// Why a batch was not stored, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// Nothing was stored: the batch does not follow the last accepted one (DD5). Send again from `pushed` on.
    #[error("the batch does not follow sequence {pushed}")]
    OutOfSequence { pushed: u64 },
    /// Nothing was stored: the batch overlaps stored or pending sequences with other bounds (DD3). Do not retry it unchanged.
    #[error("the batch overlaps earlier sequences with other bounds")]
    SequenceConflict,
    /// Nothing was stored: a later stream of this producer was opened (DD5).
    #[error("a later stream of this producer was opened")]
    StaleStream,
    /// Nothing was stored: another producer has exclusive access to the segment, or has had it since this one opened (see
    /// [`crate::Access`]).
    #[error("another producer has exclusive access to the segment")]
    ProducerFenced,
    /// Nothing was stored, and the batches chained after this one are refused too: the batch would have got the offset `next`.
    #[error("the next offset is {next}, not the expected one")]
    UnexpectedOffset { next: Offset },
    /// The producer is not remembered; open again. Nothing was stored of this batch.
    #[error("the producer is not open")]
    UnknownProducer,
    /// Nothing was stored: the sequence bounds or the count are invalid.
    #[error("the batch is not valid: {0}")]
    Invalid(&'static str),
    /// Nothing was stored, and the batches chained after this one are refused too: header and payload do not fit into an entry.
    #[error("the batch of {bytes} bytes exceeds the maximum entry size; send smaller batches")]
    TooLarge { bytes: usize },
    /// Nothing was stored, and the batches chained after this one are refused too: a new ledger needs more bookies.
    #[error("the broker cannot write: {0}")]
    NotEnoughBookies(String),
    /// Nothing was stored, and the batches chained after this one are refused too: no ledger is open, and none can be opened while
    /// the metadata store does not answer (O3). Send again after a pause.
    #[error("no ledger is open, and {STORE_IS_DOWN}")]
    MetadataUnavailable,
    /// Nothing was stored, and the batches chained after this one are refused too: the slowest subscription's backlog is too large.
    /// Send again after a pause, or settle first.
    #[error(
        "{bytes} bytes wait for the slowest subscription, the oldest for {age_ms} ms: more than the quota"
    )]
    BacklogQuota { bytes: u64, age_ms: u64 },
    /// Nothing was stored, and the batches chained after this one are refused too: a subscription has only this much capacity left.
    #[error("the batch exceeds the length limit of subscription {}", .free.label)]
    Full { free: crate::length::LengthLimit },
    /// Nothing was stored, and the batches chained after this one are refused too: the batch's transaction has ended, or this owner
    /// has not joined it.
    #[error("the transaction has ended; nothing of the batch was stored")]
    TxnNotOpen,
    /// Nothing was stored, and this batch never will be: the segment was split after the batch was routed (SP2).
    #[error(
        "the segment was split at layout epoch {split_epoch}; route the batch's messages again"
    )]
    LayoutChanged { split_epoch: u64 },
    /// Nothing was stored, and the batches chained after this one are refused too. Send again after the promotion (MR1).
    #[error("the topic is on standby: only its mirror writes to it until it is promoted")]
    Standby,
    /// Nothing was stored, and no further batch will be (DD7).
    #[error("the segment is terminated")]
    Terminated,
    /// Nothing was stored, and no further copy will be (MR5).
    #[error("the topic is not on standby, so it takes no copies")]
    Promoted,
    /// Nothing was stored: the owner is overloaded.
    #[error("the segment's queue is full")]
    Busy,
    /// Indeterminate: the segment was fenced or its ledger could not be closed; the batch may or may not be stored.
    #[error("the segment is no longer served here; the outcome is unknown")]
    Fenced,
    /// Nothing was stored: the segment is closing.
    #[error("the segment is closing")]
    Closed,
}

/// Why a segment was not split, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SplitError {
    /// Nothing happened. Any producer could take the child, because exclusive access is per segment.
    #[error(
        "the producer {holder:?} has exclusive access to the segment; close it before the split"
    )]
    Held { holder: String },
    /// Nothing happened. Read the topic again, and repeat the split after a pause.
    #[error("the segment cannot be split now: {0}")]
    NotNow(&'static str),
    /// Indeterminate: the topic's stored layout shows whether the segment was split.
    #[error("the segment is no longer served here; the topic's layout shows whether it was split")]
    Fenced,
}

/// Why nothing was read. Never means "end of the log".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Trimmed; the first offset kept is `first`.
    #[error("the offset is below {first}, the first one kept")]
    Trimmed { first: Offset },
    /// A restore found that these messages are lost. The following ones begin at `next`.
    #[error("messages up to {next} were lost before the metadata store was restored")]
    Lost { next: Offset },
    /// Try again after a pause.
    #[error("cannot be read now: {0}")]
    Unavailable(String),
    /// No bookie has a good copy (RD4).
    #[error("damaged: {0}")]
    Damaged(String),
    /// An entry is intact, but the staging object with its payload is missing or damaged. No reader skips it as a lost entry.
    #[error("damaged: {0}")]
    PayloadDamaged(String),
    /// A later version wrote the data. Only a broker of that version can read it.
    #[error(transparent)]
    Newer(#[from] Newer),
    /// The segment is no longer served here.
    #[error("the segment is no longer served here")]
    Fenced,
}

/// Why nothing was read of the compacted view and the log behind it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompactedReadError {
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The reader began with a view that was replaced so long ago that the present one lacks the tombstones since then. Discard the
    /// data read so far and start over.
    #[error("the compacted view that this reader began with was replaced too long ago")]
    Superseded,
}

impl From<CompactedReadError> for ReadError {
    fn from(error: CompactedReadError) -> Self {
        match error {
            CompactedReadError::Read(error) => error,
            CompactedReadError::Superseded => Self::Unavailable(error.to_string()),
        }
    }
}

/// Why a cursor was not changed, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettleError {
    /// There is no such cursor here.
    #[error("the subscription has no cursor here")]
    UnknownCursor,
    /// Nothing was settled: an offset at or past the end, or a run that ends before it starts.
    #[error("only stored offsets below {end} can be settled")]
    OutOfRange { end: Offset },
    /// Nothing was settled: the cursor would have more than `limit` runs of settled messages, or the change alone exceeds the size
    /// of a record. Settle the oldest messages first, and deliver no more until there is capacity.
    #[error(
        "the cursor has reached its limit of {limit} runs of settled offsets; settle the oldest messages first"
    )]
    TooManyHoles { limit: usize },
    /// Nothing was stored: the transaction has ended, or this owner has not joined it.
    #[error("the transaction has ended, so its ack or offset commit was not stored")]
    TxnNotOpen,
    /// Nothing was stored.
    #[error("an ack of a message is pending in another transaction")]
    TxnConflict,
    /// Nothing was recalled.
    #[error("the message is due, so it can no longer be recalled")]
    AlreadyDue,
    /// Nothing was recalled.
    #[error(
        "the segment has {limit} recalls of messages that are not due: recall this one again when some of those are due"
    )]
    TooManyRecalls { limit: usize },
    /// The pending commit has no effect: the offset was read under this higher fence.
    #[error("a later generation of the group has read the offset")]
    Outdated { fence: u64 },
    /// The record could not be written in time for lack of bookies. It may still take effect; settling again is safe.
    #[error("the broker cannot write: {0}")]
    NotEnoughBookies(String),
    /// Nothing was settled: no cursor log is open, and none can be opened while the metadata store does not answer (O3).
    #[error("no cursor log is open, and {STORE_IS_DOWN}")]
    MetadataUnavailable,
    /// Nothing was settled: the owner is overloaded.
    #[error("the segment's queue is full")]
    Busy,
    /// Indeterminate: the segment is no longer served here. Settling again with the next owner is safe.
    #[error("the segment is no longer served here")]
    Fenced,
    /// The segment is closing.
    #[error("the segment is closing")]
    Closed,
    /// Nothing was changed (SB5).
    #[error(
        "the namespace is on standby, so only its mirror moves cursors: use the writable cluster"
    )]
    Standby,
}

/// Why a segment's state was not exported, or not stored at its copy (SB5, SB6).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// The caller's round is over.
    #[error("the copied cursors are outdated: {0}")]
    Outdated(String),
    #[error("the copied cursors need the log up to offset {needed}, and its copy ends at {end}")]
    Ahead { end: Offset, needed: Offset },
    #[error("the copied state cannot be read: {0}; upgrade this cluster to its source's version")]
    Unreadable(String),
    /// Call again after a pause.
    #[error("{0}")]
    Unavailable(String),
    #[error("the segment is no longer served here")]
    Fenced,
}

impl From<LoadError> for StateError {
    fn from(error: LoadError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<SettleError> for StateError {
    fn from(error: SettleError) -> Self {
        match error {
            SettleError::Fenced => Self::Fenced,
            other => Self::Unavailable(other.to_string()),
        }
    }
}

/// The reason why an operation on cold storage failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TierError {
    /// This broker has no cold storage: configure one first.
    #[error("no cold storage is configured")]
    NoColdStorage,
    /// The object store lacks the cluster's marker (X6).
    #[error("{0}")]
    WrongStore(String),
    /// Cold storage does not answer, or refuses the request.
    #[error("{0}")]
    Unavailable(String),
    /// The owner is overloaded; call again after a pause.
    #[error("the segment's queue is full")]
    Busy,
    /// The segment is no longer served here. Load it on its new owner.
    #[error("the segment is no longer served here")]
    Fenced,
}
