//! The dispatcher's inputs and outputs.

use geminga_proto::{dead_letter, offset_set::OffsetSet, txn::TxnId};

use super::attempts::OUT_OF_ATTEMPTS;
use crate::{DeliveryForm, KeyRange};

/// A stored batch in memory.
pub trait DispatchBatch: Clone {
    /// The first offset.
    fn base(&self) -> u64;
    /// The number of messages, at least 1.
    fn count(&self) -> u32;
    /// The size of the payload in bytes.
    fn bytes(&self) -> u64;
    /// The key hash of its message number `at`. A message without a key has an arbitrary hash.
    fn key_hash(&self, at: u32) -> u32;
    /// When shared subscriptions are to deliver its message number `at`; 0: at once.
    fn deliver_at(&self, at: u32) -> u64;
    /// Whether any of its messages has such a time.
    fn has_delays(&self) -> bool;
    /// The numbers, ascending, of its messages that a length limit neither counts nor drops before they are due.
    fn counted_once_due(&self) -> Vec<u32> {
        Vec::new()
    }
    /// Whether its message number `at` matches the subscription's filter, and is neither recalled nor from before the subscription's start.
    fn is_wanted(&self, _at: u32) -> bool {
        true
    }
    /// Whether any of its messages does not.
    fn has_unwanted(&self) -> bool {
        false
    }
    fn priority(&self, _at: u32) -> u8 {
        0
    }
    /// The message's own TTL.
    fn ttl_ms(&self, _at: u32) -> Option<u64> {
        None
    }
    /// Whether any of its messages has one.
    fn has_ttls(&self) -> bool {
        false
    }
    /// The time at which the broker accepted it.
    fn published_ms(&self) -> u64 {
        0
    }
    /// The size that a message counts with against a length limit.
    fn message_bytes(&self, _at: u32) -> u64 {
        self.bytes() / u64::from(self.count())
    }
    /// The half-open runs of its offsets that the subscription settles unseen: they are addressed to another one, aborted,
    /// compacted away, recalled, or from before its start.
    fn absent(&self) -> Vec<(u64, u64)> {
        Vec::new()
    }
    /// The batch's transaction, if that was open when the batch was read. Only shared subscriptions may be given such a batch, and never as
    /// the first one of a read for redeliveries.
    fn open_txn(&self) -> Option<TxnId> {
        None
    }
    /// Whether consumers of [whole batches](super::Dispatcher::on_whole_batches) treat it as one entry. Its messages then have one key hash
    /// and one delivery time.
    fn is_indivisible(&self) -> bool {
        false
    }
    /// Set if the batch is stored as a part of a larger message. Where that was joined, the last part is the whole message, and the
    /// earlier ones are [absent](Self::absent).
    fn chunk(&self) -> Option<ChunkPosition> {
        None
    }
    /// The batch for one delivery of these runs. Its [`Self::bytes`] are exactly those that the consumer is sent.
    fn cut(&self, _runs: &[(u64, u64)], _terms: CutTerms) -> Self {
        self.clone()
    }
    /// False if [`Self::cut`] may return all of a large batch.
    fn can_be_cut(&self) -> bool {
        true
    }
    /// The batch as it is kept for a redelivery or a timer: it holds no memory of the batches that were read with it.
    fn detached(&self) -> Self {
        self.clone()
    }
    /// The offset after its last message.
    fn end(&self) -> u64 {
        self.base() + u64::from(self.count())
    }
}

/// The state of a consumer that decides how a batch may be cut for it.
#[derive(Clone, Copy, Debug, Default)]
pub struct CutTerms {
    /// Its credit before the delivery.
    pub credit_bytes: u64,
    pub form: DeliveryForm,
}

/// A part of a message that was too large for one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkPosition {
    /// The same for all parts of one message.
    pub message: u32,
    pub is_first: bool,
    pub is_last: bool,
}

/// Messages whose attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redelivery {
    pub start: u64,
    pub end: u64,
    /// The number of the next attempt.
    pub attempt: u32,
    /// The time at which they may be delivered again; 0: immediately.
    pub due_ms: u64,
    /// None: the attempt did not end by a loss or a shared abort, or attempts are not limited.
    pub suspected_poison: Option<PoisonSuspect>,
}

/// The history of a message that was held when its consumer was lost or its lease ended (L7). With no `losses`, its last attempt was
/// aborted together with other messages (`parts/poison/aborts.rs`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoisonSuspect {
    /// The number of times that this happened.
    pub losses: u32,
    /// The number of these losses in which the consumer held no other message, or had reported its start.
    pub losses_alone: u32,
    /// The maximum number of messages that a consumer with this message may hold.
    pub reduced_prefetch: u32,
}

/// Messages that a consumer holds for a limited time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageLease {
    pub consumer: u64,
    pub name: String,
    /// The offsets, as half-open runs.
    pub runs: Vec<(u64, u64)>,
    pub attempt: u32,
    /// The remaining time; 0 means that the consumer keeps the messages as long as it is connected.
    pub left_ms: u64,
}

/// A message for the dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub number: u64,
    pub offset: u64,
    /// The number of times that it was delivered.
    pub attempt: u32,
    pub reason: String,
}

/// The kind of a dead letter's reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterCause {
    /// A consumer gave the reason, with a reject or with the release of the last attempt.
    Rejected,
    Expired,
    Overflowed,
    OutOfAttempts,
}

impl DeadLetterCause {
    #[must_use]
    pub fn of(reason: &str) -> Self {
        match reason {
            dead_letter::EXPIRED => Self::Expired,
            dead_letter::OVERFLOWED => Self::Overflowed,
            _ if reason.ends_with(OUT_OF_ATTEMPTS) => Self::OutOfAttempts,
            _ => Self::Rejected,
        }
    }
}

/// The messages that no consumer holds, and that are not on their way out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubscriptionLength {
    /// The number of these messages below `end`.
    pub messages: u64,
    pub end: u64,
    /// The size of these messages below `scanned`. It is counted only with a limit on bytes.
    pub bytes: u64,
    pub scanned: u64,
    /// The other messages: with a consumer, or on their way to the dead-letter topic.
    pub held: u64,
    /// The number of messages that consumers would take at once; 0 if those that they cannot take fill a length limit.
    pub credit: u64,
}

/// The durable state of a subscription.
#[derive(Clone, Debug, Default)]
pub struct RestoredSubscription {
    pub mark_delete: u64,
    /// Settled offsets above mark-delete.
    pub settled: OffsetSet,
    pub pending: Vec<Redelivery>,
    pub leases: Vec<MessageLease>,
    /// The leases are the table of a clean move, so none was lost (L4).
    pub are_leases_exact: bool,
    pub dead: Vec<DeadLetter>,
    /// The number of the last dead letter that was decided.
    pub dead_letters: u64,
    pub keys: Vec<KeyRange>,
    /// The acks of each transaction whose outcome the dispatcher has not handled. None: the subscription never had any.
    pub pending_acks: Option<Vec<(TxnId, Vec<MessageLease>)>>,
}

/// Messages that a consumer claims from an earlier stream. The signature of its handle was valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimedMessages {
    pub presented: PresentedHandle,
    /// The offsets, as half-open runs.
    pub runs: Vec<(u64, u64)>,
}

/// A handle that a consumer presented. It identifies the consumer that got the messages, and the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PresentedHandle {
    pub consumer: u64,
    pub attempt: u32,
    /// Whether an earlier owner issued the handle.
    pub earlier: bool,
}

impl PresentedHandle {
    /// A consumer that names offsets only. No handle has its attempt.
    #[must_use]
    pub fn without_handle(consumer: u64) -> Self {
        Self { consumer, attempt: u32::MAX, earlier: false }
    }

    pub(super) fn has_handle(self) -> bool {
        self.attempt != u32::MAX
    }
}

/// The answer to a consumer that was attached.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GrantedClaims {
    /// The messages that the consumer keeps: half-open runs, by attempt.
    pub granted: Vec<(u32, Vec<(u64, u64)>)>,
}

/// The way in which a consumer settles messages that it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettleVerb {
    Accept {
        runs: Vec<(u64, u64)>,
    },
    /// Everything below `end`.
    UpTo {
        end: u64,
    },
    Release {
        runs: Vec<(u64, u64)>,
        delay_ms: Option<u64>,
        counts: bool,
        /// The handler's error, for a dead letter; may be empty.
        reason: String,
        /// A subscription without a backoff applies the default one.
        backs_off: bool,
    },
    /// A release that counts, without a pause. With priorities, the messages go to the back of their level.
    Requeue {
        runs: Vec<(u64, u64)>,
        reason: String,
    },
    Reject {
        runs: Vec<(u64, u64)>,
        reason: String,
    },
    Extend {
        runs: Vec<(u64, u64)>,
        lease_ms: u64,
    },
    /// The application is about to get these suspected poison messages (L7).
    Start {
        runs: Vec<(u64, u64)>,
        is_isolated: bool,
    },
}

/// The outcome of a settle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettleDecision {
    /// The settle needs no record.
    Now,
    /// The settle is answered once this record is durable.
    Recorded(u64),
}

/// Why a settle was refused. It changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettleRefused {
    #[error("offset {0} is not held under this handle")]
    NotHeld(u64),
    #[error("a shared subscription settles by ranges only")]
    NotInOrder,
    #[error("a seek of the subscription is in progress")]
    Seeking,
    #[error("too many dead letters are waiting to be copied")]
    TooManyDead,
    #[error("offset {0} is settled already, or an ack of it is pending in a transaction")]
    Conflict(u64),
    #[error("only accept, accept_up_to and release can name a transaction")]
    NotAnAck,
    /// Repeat the ack once the records in flight have ended.
    #[error("the same ack is being recorded")]
    AckInFlight,
}

/// A change to make durable. Answer with [`Dispatcher::on_recorded`](super::Dispatcher::on_recorded).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordedChange {
    /// Half-open runs.
    Accept(Vec<(u64, u64)>),
    /// Everything below.
    UpTo(u64),
    /// Acks in a transaction. Its outcome is reported to [`TransactionEvents::on_outcome`](crate::TransactionEvents::on_outcome).
    Pending(TxnId, Vec<MessageLease>),
    Redeliver(Vec<Redelivery>),
    DeadLetter(Vec<DeadLetter>),
    Keys(Vec<KeyRange>),
    Reset(u64),
    /// The child of a split no longer waits for its parent (SP5).
    BarrierOpened,
}

/// A record is not known to be durable. The dispatcher has not acted on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordFailed;

/// The purpose of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadPurpose {
    /// Messages that were never delivered.
    Fresh,
    /// Messages to be delivered again.
    Replay,
    /// Messages that the look-ahead scan has not scanned.
    LookAhead,
    /// The next message to expire, or the next ones of a priority level.
    Sought,
}

/// An action that the caller must carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DispatcherAction<B> {
    /// Read from this offset on; answer with `on_read`, `on_trimmed` or `on_read_failed`.
    Read {
        of: ReadPurpose,
        generation: u64,
        from: u64,
        bytes_max: u64,
        messages_max: u64,
    },
    /// Give these messages to a consumer.
    Deliver(BatchDelivery<B>),
    Record {
        id: u64,
        change: RecordedChange,
    },
    /// Notify a consumer that it no longer holds these messages.
    Revoke {
        consumer: u64,
        attempt: u32,
        /// [`Dispatcher::seeks`](super::Dispatcher::seeks) at the time of the delivery.
        seeks: u8,
        runs: Vec<(u64, u64)>,
    },
    /// Tell a consumer whether it is the active one.
    Assign {
        consumer: u64,
        active: bool,
        epoch: u64,
    },
    /// A consumer of the same name took its place: its stream ends.
    Replaced {
        consumer: u64,
    },
    /// Notify a feed that it may take messages.
    Offer {
        consumer: u64,
        offer: FeedOffer,
    },
    /// A feed's take has ended. With no offer, it is notified of the next one.
    Taken {
        consumer: u64,
        offer: Option<FeedOffer>,
    },
    /// Write these leases without waiting (L2).
    LogLeases(Vec<MessageLease>),
    /// Store the copies of dead letters, whose numbers follow each other, or those of the first ones; answer with `on_published`.
    PublishDead(Vec<DeadLetter>),
}

/// Messages of one batch for a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchDelivery<B> {
    pub consumer: u64,
    /// The result of [`DispatchBatch::cut`].
    pub batch: B,
    /// The offsets of the batch that are delivered, as half-open runs in order.
    pub runs: Vec<(u64, u64)>,
    /// The number of messages in the runs.
    pub messages: u64,
    pub attempt: u32,
    /// The duration of the consumer's lease; 0: as long as it is connected.
    pub lease_ms: u64,
    /// The rest of each message's TTL, if the consumer obeys it; empty if all would be 0.
    pub expires_in_ms: Vec<u64>,
    /// Set for a feed.
    pub jobs: Option<Box<JobConditions>>,
}

/// The stream of a feed.
#[derive(Clone, Copy, Debug)]
pub struct FeedOpen {
    pub stream_number: u64,
    /// The worker starts a message only when the previous one of the key is finished.
    pub is_serial: bool,
    /// As in [`Dispatcher::resume`](super::Dispatcher::resume).
    pub resumes: bool,
}

/// Messages that a segment may have for a feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedOffer {
    pub priority: u8,
    /// An estimate, at least 1.
    pub messages: u64,
    pub only_followers: bool,
}

/// The limits of a feed's request for messages.
#[derive(Clone, Copy, Debug)]
pub struct FeedTake {
    pub messages: u64,
    /// For a serial feed: the part of them that may follow a message that it holds.
    pub followers: u64,
    pub bytes: u64,
}

/// The conditions for starting a delivery's messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobConditions {
    /// The maximum number of messages that their worker may have; 0: none of them is a suspected poison message.
    pub reduced_prefetch: u32,
    /// The distance back to the offset that each message follows; empty if all would be 0.
    pub follows: Vec<u64>,
}

/// Event counts for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DispatchCounts {
    pub redelivered: u64,
    pub dead_lettered: u64,
    pub leases_expired: u64,
    /// Messages that became suspected poison messages, or were lost again as such.
    pub suspected: u64,
    pub key_ranges_moved: u64,
    /// Times that a worker became stalled by its failures (WK11).
    pub worker_stalls: u64,
    /// Messages that were delivered before their time, because the type of subscription ignores it.
    pub delays_ignored: u64,
    /// The time for which deliverable messages waited for the rate limit.
    pub throttled_ms: u64,
    /// Payload bytes of deliveries that waited for the rate limit.
    pub throttled_bytes: u64,
    /// Messages that did not match the filter.
    pub filtered: u64,
    pub expired: u64,
    /// Messages that a length limit removed.
    pub overflowed: u64,
}

/// The number of an offset's message in its batch.
pub(super) fn index_in<B: DispatchBatch>(batch: &B, offset: u64) -> u32 {
    (offset - batch.base()) as u32
}
