//! The dispatcher decides which consumer gets which message of a subscription's segment, and when. It does no I/O: the broker's
//! dispatcher task reports events to a [`Dispatcher`], and carries out the [`DispatcherAction`]s that it returns.
//!
//! # Promises
//! - The same events give the same actions in the same order.
//! - A settle, or the end of an attempt, takes effect only when its record is durable (L1, L3).
//! - Exclusive and failover subscriptions deliver in the order of the log, and key-shared ones in the order of each key (L5).
//! - A deliverable message is delivered as soon as a consumer has capacity for it. Otherwise [`Dispatcher::explainer`] gives the reason.
//! - The cost of an event depends on what it touches, not on the size of the backlog.
//!
//! # The main path
//! ```text
//! attach, on_credit ─► step ─► Read ─► on_read ─► step ─► Deliver ··· settle ─► step ─► Record ─► on_recorded: settled
//! ```
//! After each event the caller calls [`Dispatcher::step`] until it returns no action. The outcome of an action is the next event.
//!
//! | to | call |
//! |---|---|
//! | report an event | a method of [`Dispatcher`], or of its [`ReadEvents`], [`TransactionEvents`] or [`SplitEvents`] |
//! | change a setting | [`Dispatcher::configure`] |
//! | ask a question | a view: [`BacklogView`], [`ConsumersView`], [`TimersView`], [`ProgressView`], [`TransactionsView`], [`SplitView`] |
//!
//! One [`Dispatcher`] serves all types of subscriptions. The type chooses the consumer, the order, and what keys mean. Offsets are, from
//! the oldest to the newest:
//! ```text
//!  mark-delete                          frontier                    end
//!      | settled · held · waits · ready · dead |  fresh: never delivered  |
//! ```
//! With a filter, priorities or a length limit, a *look-ahead scan* reads ahead of the frontier.
//!
//! # Deliberately unknown
//! The crate has no clock, and the caller passes in the time. It does not know which broker owns the segment, which protocol a
//! consumer speaks, what a message contains beyond [`DispatchBatch`], or how batches and records are stored.
//!
//! # Modules
//! - `core`: the dispatcher and its parts;
//! - `ranges`, `runs`: sets and maps of offsets, as runs;
//! - `sorted`: the ordered map under them and under the indexes by time;
//! - `failover`, `key_table`: which consumer has a segment, or a range of key hashes: pure functions of their names;
//! - `key_slots`: the ranges of keys that a consumer chooses itself;
//! - `affinity`: segment affinity, which decides which of very many consumers have a stream on every segment;
//! - `visits`: the cost of an event, for tests.

mod affinity;
mod core;
mod failover;
mod key_slots;
mod key_table;
mod ranges;
mod runs;
mod sorted;
mod visits;

pub use affinity::SegmentAffinity;
pub use failover::active_on;
pub use key_slots::{KeySlots, SlotsRefused};
pub use key_table::{KeyRange, hash_owner, rebalanced};
pub use ranges::RangeSet;
pub use runs::{Run, RunMap};

pub use self::core::{
    ActiveTakeover, AttachRefused, BacklogExplainer, BacklogExplanation, BacklogView,
    BatchDelivery, ChunkPosition, ClaimedMessages, ConsumerPolicy, ConsumerSnapshot, ConsumersView,
    CutTerms, DeadLetter, DeadLetterCause, DeliveryForm, DeliveryPolicy, DispatchBatch,
    DispatchCounts, DispatchKind, Dispatcher, DispatcherAction, DispatcherLimits,
    DispatcherSettings, DispatcherStart, EarlierTtl, FeedOffer, FeedOpen, FeedTake, GrantedClaims,
    HeldBy, HeldUpMessages, JobConditions, LeaseExpiry, MessageExplanation, MessageLease,
    OwnedSegment, ParentQuestion, PoisonSuspect, PresentedHandle, ProgressView, PublishClock,
    PullCall, ReadEvents, ReadPurpose, RecordFailed, RecordedChange, Redelivery, ReleasedCredit,
    RestoredSubscription, RetryBackoff, SettleDecision, SettleRefused, SettleVerb, SplitBlocker,
    SplitEvents, SplitView, StartReports, StuckCause, StuckOffset, StuckWatch, SubscriptionLength,
    SubscriptionRules, TIMER_BYTES, TimerPosition, TimersView, TransactionEvents, TransactionsView,
    UnblockRefused, UnblockVerb, name_for_call,
};
