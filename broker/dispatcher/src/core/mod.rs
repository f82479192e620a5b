//! The dispatcher: events in, actions out.
//!
//! **Event flow.** An event only changes the state. [`Dispatcher::step`] examines the whole state, never the last event, so a lost
//! wake-up cannot stall it.
//!
//! **The parts.** [`Dispatcher`] only coordinates. Each part owns its state, and gets the other parts that it needs as arguments:
//!
//! - `tracker`: the state of each message and consumer, which all other parts use;
//! - `effects`: the actions and records for the caller, in order;
//! - `attempts`: the ends of attempts, and the messages for which a handle is valid;
//! - `feeds`: the offers, takes and order of workers' jobs;
//! - `key_sorter`: the division of a batch by key;
//! - `explain`: the reasons why messages are not delivered;
//! - `parts`: timers, expiry, the look-ahead scan, chunks and the split barrier, and the pieces of the first three parts.
//!
//! **The events.** The other files hold the dispatcher's own methods. Those of reads, transactions and splits belong to a
//! struct that borrows only the parts that they change.
//!
//! - `attach`, `detach`, `consumers`, `active`: consumers come and go, get credit, and become the active one;
//! - `deliver`, `by_key`, `reads`: the next delivery, and the reads that it needs;
//! - `settles`, `transactions`, `recorded`: settles, and the outcomes of their records (L1, L3);
//! - `log_changes`, `reset`, `time`: the log, the cursor or the clock changes;
//! - `rules`, `whole_batches`, `splits`, `handover`: optional features, splits (SP4 to SP6), and the move to another owner (L2, L4);
//! - `configure`, `status`: changed settings, and statistics.
//!
//! **The questions.** `views` has the read-only views, each of the parts that know the answers.
//!
//! `types` and `settings` define the inputs and outputs.
//!
//! **Progress.** Given credit, capacity for unacknowledged messages, an open outbox, remaining rate and a deliverable message,
//! `step` returns an action. Otherwise [`Dispatcher::explainer`] names the class of every blocked message, and the classes add up to the
//! backlog.
//!
//! **Cost.** An event's cost depends on what it touches, not on the size of the backlog, because every lookup has an index. A
//! consumer that changes the key table touches all of it, at most 1,024 ranges, since the table is one record.
//!
//! **Byte credit.** A delivery begins only while some credit is left, and may exceed it by the rest of that one batch. A batch
//! cannot be split, and a consumer whose whole grant is smaller than one batch must not be stuck forever.

mod active;
mod attach;
mod attempts;
mod by_key;
mod configure;
mod consumers;
mod deliver;
mod detach;
mod effects;
mod explain;
mod feeds;
mod handover;
mod key_sorter;
mod log_changes;
mod parts;
mod reads;
mod recorded;
mod reset;
mod rules;
mod settings;
mod settles;
mod splits;
mod status;
#[cfg(test)]
mod tests;
mod time;
mod tracker;
mod transactions;
mod types;
mod views;
mod whole_batches;

pub use attach::{AttachRefused, PullCall, name_for_call};
pub use attempts::unblock::{UnblockRefused, UnblockVerb};
pub use configure::DispatcherSettings;
pub use explain::{
    BacklogExplainer, BacklogExplanation, ConsumerSnapshot, HeldBy, HeldUpMessages,
    message::MessageExplanation,
    stuck::{StuckCause, StuckOffset, StuckWatch},
};
pub use parts::{
    ParentQuestion, SplitBlocker, TIMER_BYTES, TimerPosition,
    members::policy::{
        ActiveTakeover, ConsumerPolicy, DeliveryForm, LeaseExpiry, ReleasedCredit, RetryBackoff,
        StartReports,
    },
};
pub use reads::ReadEvents;
pub use settings::{
    DeliveryPolicy, DispatchKind, DispatcherLimits, DispatcherStart, EarlierTtl, OwnedSegment,
    PublishClock, SubscriptionRules,
};
pub use splits::SplitEvents;
pub use transactions::TransactionEvents;
pub use types::{
    BatchDelivery, ChunkPosition, ClaimedMessages, CutTerms, DeadLetter, DeadLetterCause,
    DispatchBatch, DispatchCounts, DispatcherAction, FeedOffer, FeedOpen, FeedTake, GrantedClaims,
    JobConditions, MessageLease, PoisonSuspect, PresentedHandle, ReadPurpose, RecordFailed,
    RecordedChange, Redelivery, RestoredSubscription, SettleDecision, SettleRefused, SettleVerb,
    SubscriptionLength,
};
pub use views::{
    BacklogView, ConsumersView, ProgressView, SplitView, TimersView, TransactionsView,
};

use self::{
    attempts::DeliveryAttempts,
    effects::EffectQueue,
    parts::{
        ActiveAssignment, BacklogSizes, BatchBuffers, BurstShares, ChunkRouting, ConsumerTable,
        DelayTimers, DeliveryHold, DispatchTerms, JoinedChunks, KeyOrdering, LookAheadScan,
        MessageExpiry, OffsetStates, PendingAcks, PoisonDetector, PriorityLevels, RateThrottle,
        SplitBarrier, UndecidedMessages,
    },
    tracker::DeliveryTracker,
};

/// The dispatcher of one subscription on one segment.
#[derive(Debug)]
pub struct Dispatcher<B> {
    tracker: DeliveryTracker<B>,
    effects: EffectQueue<B>,
    attempts: DeliveryAttempts,
    timers: DelayTimers,
    look_ahead: LookAheadScan,
    expiry: MessageExpiry,
    chunks: ChunkRouting,
    joined: JoinedChunks,
    burst: BurstShares,
    delivery_hold: DeliveryHold,
    rate: RateThrottle,
    split_barrier: SplitBarrier,
    /// See [`Self::reuse_runs`].
    spare_runs: Vec<(u64, u64)>,
}

impl<B: DispatchBatch> Dispatcher<B> {
    /// Creates the dispatcher from the durable state, without consumers.
    #[must_use]
    pub fn new(
        policy: DeliveryPolicy,
        limits: DispatcherLimits,
        owner: OwnedSegment,
        restored: RestoredSubscription,
        start: DispatcherStart,
    ) -> Self {
        let DispatcherStart { end, now_ms } = start;
        let terms = DispatchTerms::new(policy, limits, now_ms);
        let mut assignment = ActiveAssignment::new(owner);
        // The active consumer learns of a move later than the standbys, because its deliveries and answers come first. A lease
        // without an end is a stream's; callers present no claims.
        if policy.kind == DispatchKind::Failover
            && let Some(held) = restored.leases.iter().find(|lease| lease.left_ms == 0)
        {
            assignment.await_holder(held.name.clone(), terms.grace_from(now_ms));
        }
        // With ordered delivery one consumer gets everything, including messages that others held before. A claim either arrives
        // before that, or is too late.
        let leases = if policy.kind.is_shared() { restored.leases } else { Vec::new() };
        let in_grace = !leases.is_empty() || !restored.keys.is_empty();
        let grace_until = if in_grace { terms.grace_from(now_ms) } else { 0 };
        let tracker = DeliveryTracker {
            terms,
            offsets: OffsetStates::new(policy.kind, restored.mark_delete..end, restored.settled),
            members: ConsumerTable::new(grace_until),
            poison: PoisonDetector::default(),
            assignment,
            keys: KeyOrdering::new(restored.keys),
            reading: BatchBuffers::new(restored.mark_delete),
            levels: PriorityLevels::default(),
            sizes: BacklogSizes::default(),
            undecided: UndecidedMessages::new(),
            pending_acks: PendingAcks::default(),
            cuts: Box::default(),
        };
        let mut dispatcher = Self {
            tracker,
            effects: EffectQueue::new(restored.dead_letters),
            attempts: DeliveryAttempts::default(),
            timers: DelayTimers::new(limits.parked_messages_max),
            look_ahead: LookAheadScan::default(),
            expiry: MessageExpiry::new(end, now_ms),
            chunks: ChunkRouting::default(),
            joined: JoinedChunks::default(),
            burst: BurstShares::default(),
            delivery_hold: DeliveryHold::default(),
            rate: RateThrottle::default(),
            split_barrier: SplitBarrier::Absent,
            spare_runs: Vec::new(),
        };
        let Self { tracker, effects, attempts, .. } = &mut dispatcher;
        tracker.reading.timed_mut().set_bytes_max(limits.read_ahead_bytes_max);
        attempts.restore(
            &restored.pending,
            leases,
            restored.dead,
            tracker,
            &mut effects.dead_letters,
        );
        if !restored.are_leases_exact {
            attempts.expect_unlogged_leases(tracker);
        }
        if let Some(transactions) = restored.pending_acks {
            attempts.restore_pending_acks(transactions, tracker, effects);
        }
        dispatcher
    }

    /// Returns the next action. Call it until it returns none; [`Self::explainer`] then gives the reason.
    pub fn step(&mut self) -> Option<DispatcherAction<B>> {
        if let Some(action) = self.effects.out.next() {
            return Some(action);
        }
        self.attempts.forget_settled(&self.tracker.offsets);
        self.timers.shed(&mut self.tracker);
        self.effects.retry_records();
        self.effects.record_decision();
        self.tracker.follow_candidates();
        self.tracker.seat_caller();
        self.choose_active();
        if !self.tracker.pending_acks.is_empty() {
            self.tracker.follow_reader();
        }
        self.effects.share_keys(&mut self.tracker);
        while self.effects.out.is_empty() {
            if let Some(action) = self.dispatch() {
                return Some(action);
            }
            if !self.tracker.members.feeds().is_empty() {
                self.sort_for_offers();
                self.feed_scheduler().serve_feeds();
            }
            if !self.after_deliveries() {
                break;
            }
        }
        if self.joined.has_work() {
            self.joined.release_chunks(&mut self.tracker, &mut self.effects);
        }
        if self.tracker.offsets.dropped() > 0 || self.effects.drops.due_ms().is_some() {
            self.effects.record_due_drops(&self.tracker.terms, &self.tracker.offsets);
        }
        if self.effects.out.is_empty()
            && self.effects.is_holding()
            && self.effects.must_flush(self.is_reading(), &self.tracker)
        {
            self.effects.flush();
        }
        self.effects
            .out
            .next()
            .or_else(|| self.effects.next_leases())
            .or_else(|| self.effects.publish_dead(&self.tracker.terms))
    }
}
