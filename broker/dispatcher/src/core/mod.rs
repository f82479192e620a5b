//! The dispatcher's decisions: events in, actions out. There is no clock or socket here; the caller passes in the time.
//!
//! **Event flow.** The caller reports an event through a method that only changes the state, and then calls [`Core::step`] until it
//! returns no action. `step` examines the whole state, never the last event, so a lost wake-up cannot stall it. The caller carries
//! out each action, and its outcome is another event. For example:
//!
//! ```text
//! on_credit ─► step ─► Read ─► on_read ─► step ─► Deliver ··· settle ─► step ─► Record ─► on_recorded: settled
//! ```
//!
//! **The parts.** The state consists of a few parts with private fields (`parts`). Each part's methods maintain its own invariants.
//! The files beside this one make decisions that span several parts:
//!
//! - `coming`, `claims`, `leaving`: a consumer attaches, resumes with the messages that it held (L4), and leaves or is lost;
//! - `consumers`: the credit and keys of consumers;
//! - `active`: which consumer gets everything, if only one does;
//! - `deliver`, `by_key`: the next delivery; `reads`: the reads that it needs; `followers`: the messages that are revoked together
//!   with another;
//! - `delivered`: what other owners take for delivered; `refunds`: the requeues of a classic queue's consumers;
//! - `bursts`: each free consumer's share of the deliverable messages;
//! - `feeds`: the consumers of workers; `takes`: their offers and credit; `jobs`: their order; `feed_losses`: their poison messages;
//! - `whole_batches`, `chunks`, `without_handle`: consumers that treat a batch as one entry, and settle by offsets alone;
//! - `joined`: the chunks of a message that other consumers get whole;
//! - `delays`: messages with a delivery time, and the reads for them; `distant`: those that need no read;
//! - `open_transactions`: messages whose outcome is not known;
//! - `rules`: the optional features, which are the `scout`, `priorities`, `expiry` and `lengths`; `drops`: the messages that they remove;
//! - `settles`: the settles that a consumer may make; `attempts`: attempts that end otherwise, and dead letters;
//! - `pending_acks`: accepts that wait for the outcome of a transaction (TX13, TX14); `aborts`: which attempts fail with one;
//! - `unawaited`: accepts that share a record, and the reasons to write it;
//! - `losses`: which attempts fail when a consumer is lost, and how poison messages are isolated (L7); `starts`: the same for
//!   consumers that report starts;
//! - `recorded`: the effects of a record that became durable (L1, L3) or failed; `reset`: a seek of the subscription;
//! - `time`: leases, delays and grace periods end; `around`: settings, the cursor and the log change;
//! - `splits`: the child of a split waits for its parent (SP4 to SP6);
//! - `handover`: the leases that are logged for the next owner, and restored there (L2, L4);
//! - `status`: statistics; `explain`, `reasons`: why a message is not delivered.
//!
//! `types` and `settings` define the core's inputs and outputs.
//!
//! **Progress.** Given credit, capacity for unacknowledged messages, an open outbox, remaining rate and a deliverable message,
//! `step` returns an action. Otherwise [`Core::explain`] names the class of every blocked message, and the classes add up to the
//! backlog.
//!
//! **Cost.** An event's cost depends on what it touches, not on the size of the backlog, because every lookup has an index. A
//! consumer that changes the key table touches all of it, at most 1,024 ranges, since the table is one record.
//!
//! **Byte credit.** A delivery begins only while some credit is left, and may exceed it by the rest of that one batch. A batch
//! cannot be split, and a consumer whose whole grant is smaller than one batch must not be stuck forever.

mod aborts;
mod active;
mod around;
mod attempts;
mod bursts;
mod by_key;
mod chunks;
mod claims;
mod coming;
mod consumers;
mod delays;
mod deliver;
mod delivered;
mod distant;
mod drops;
mod expiry;
mod explain;
mod feed_losses;
mod feeds;
mod followers;
mod handover;
mod jobs;
mod joined;
mod leaving;
mod lengths;
mod losses;
mod open_transactions;
mod parts;
mod pending_acks;
mod priorities;
mod reads;
mod reasons;
mod recorded;
mod refunds;
mod reset;
mod rules;
mod scout;
mod settings;
mod settles;
mod splits;
mod starts;
mod status;
mod takes;
#[cfg(test)]
mod tests;
mod time;
mod types;
mod unawaited;
mod whole_batches;
mod without_handle;

pub use coming::{AttachRefused, name_for_call};
pub use explain::{ConsumerSeen, Explained, HeldBy, HeldUp, message::MessageExplained};
pub use parts::TIMER_BYTES;
pub use settings::{CoreLimits, Kind, Owner, Policy, Rules};
pub use splits::{Blocker, Question};
pub use types::{
    Action, Attached, Batch, Cause, Change, Chunk, Claimed, DeadLetter, Decision, Delivery,
    FeedOpen, Jobs, Lease, Length, Offer, Presented, ReadOf, RecordFailed, Redelivery, Restored,
    SettleRefused, Suspect, Take, Tally, Verb,
};

use bursts::Burst;
use delivered::DeliveredOffsets;
use parts::{
    Assignment, Chunks, DeadLetters, Doubts, Drops, Expiry, Joined, Keys, LastErrors, Levels,
    Members, Offsets, Outgoing, PendingAcks, Reading, Records, Scout, Sizes, State, Terms,
    Throttled, Timers, Unawaited, Undecided,
};
use splits::SplitBarrier;

/// The state of one subscription on one segment.
#[derive(Debug)]
pub struct Core<B> {
    terms: Terms,
    offsets: Offsets,
    members: Members,
    assignment: Assignment,
    burst: Burst,
    keys: Keys,
    doubts: Doubts,
    chunks: Chunks,
    joined: Joined,
    rate: Throttled,
    reading: Reading<B>,
    timers: Timers,
    undecided: Undecided,
    pending_acks: PendingAcks,
    records: Records,
    unawaited: Unawaited,
    dead_letters: DeadLetters,
    last_errors: LastErrors,
    scout: Scout,
    levels: Levels,
    sizes: Sizes,
    expiry: Expiry,
    drops: Drops,
    split_barrier: SplitBarrier,
    delivered: DeliveredOffsets,
    /// See [`Self::on_cuts`].
    cuts: Box<[(u64, u64)]>,
    /// The stopped consumer whose messages have begun to return.
    returning: Option<u64>,
    /// The next delivery waits for the rest of them, or for a higher bound.
    awaits_record: bool,
    out: Outgoing<B>,
}

impl<B: Batch> Core<B> {
    /// Creates the core from the durable state, without consumers.
    #[must_use]
    pub fn new(
        policy: Policy,
        limits: CoreLimits,
        owner: Owner,
        restored: Restored,
        (end, now_ms): (u64, u64),
    ) -> Self {
        let terms = Terms::new(policy, limits, now_ms);
        let mut assignment = Assignment::new(owner);
        // The active consumer learns of a move later than the standbys, because its deliveries and answers come first. A lease
        // without an end is a stream's; callers present no claims.
        if policy.kind == Kind::Failover
            && let Some(held) = restored.leases.iter().find(|lease| lease.left_ms == 0)
        {
            assignment.await_holder(held.name.clone(), terms.grace_from(now_ms));
        }
        // With ordered delivery one consumer gets everything, including messages that others held before. A claim either arrives
        // before that, or is too late.
        let leases = if policy.kind.is_shared() { restored.leases } else { Vec::new() };
        let in_grace = !leases.is_empty() || !restored.keys.is_empty();
        let grace_until = if in_grace { terms.grace_from(now_ms) } else { 0 };
        let mut core = Self {
            terms,
            offsets: Offsets::new(policy.kind, (restored.mark_delete, end), restored.settled),
            members: Members::new(grace_until),
            assignment,
            keys: Keys::new(restored.keys),
            doubts: Doubts::default(),
            burst: Burst::default(),
            chunks: Chunks::default(),
            joined: Joined::default(),
            rate: Throttled::default(),
            reading: Reading::new(restored.mark_delete),
            timers: Timers::new(limits.parked_messages_max),
            undecided: Undecided::new(),
            pending_acks: PendingAcks::default(),
            records: Records::new(),
            unawaited: Unawaited::default(),
            dead_letters: DeadLetters::new(restored.dead_letters),
            last_errors: LastErrors::default(),
            scout: Scout::default(),
            levels: Levels::default(),
            sizes: Sizes::default(),
            expiry: Expiry::new(end, now_ms),
            drops: Drops::default(),
            split_barrier: SplitBarrier::Absent,
            delivered: DeliveredOffsets::default(),
            cuts: Box::default(),
            returning: None,
            awaits_record: false,
            out: Outgoing::new(),
        };
        core.on_timer_bytes_max(limits.read_ahead_bytes_max);
        core.restore(&restored.pending, leases, restored.dead);
        if let Some(transactions) = restored.pending_acks {
            core.restore_pending_acks(transactions);
        }
        core
    }

    fn restore(&mut self, pending: &[Redelivery], leases: Vec<Lease>, dead: Vec<DeadLetter>) {
        for &Redelivery { start, end, attempt, due_ms, suspect } in pending {
            self.members.suspects.set(start, end, suspect);
            self.put_unsettled(start, end, self.terms.after_pause(attempt, due_ms));
        }
        // A lease may cover messages that are pending under the same attempt (L2).
        for lease in leases {
            self.restore_lease(lease);
        }
        for &Redelivery { start, end, .. } in pending {
            let is_held = self.offsets.within(start, end).any(|run| run.2.is_held())
                && self.offsets.within(start, end).all(|run| run.2.is_held());
            if self.terms.by_key() && !is_held {
                self.doubts.add(start, end);
            }
        }
        for letter in dead {
            self.put_unsettled(letter.offset, letter.offset + 1, State::Dead);
            self.dead_letters.add(letter);
        }
    }

    /// Returns the next action. Call it until it returns none; [`Self::explain`] then gives the reason.
    pub fn step(&mut self) -> Option<Action<B>> {
        if let Some(action) = self.out.next() {
            return Some(action);
        }
        self.last_errors.forget_below(self.offsets.mark_delete());
        self.doubts.forget_below(self.offsets.mark_delete());
        self.shed_timers();
        self.retry_records();
        self.record_decision();
        self.follow_candidates();
        self.seat_caller();
        self.choose_active();
        if self.has_pending_acks() {
            self.follow_reader();
        }
        self.share_keys();
        while self.out.is_empty() {
            if let Some(action) = self.dispatch() {
                return Some(action);
            }
            if !self.members.feeds().is_empty() {
                self.serve_feeds();
            }
            if !self.after_deliveries() {
                break;
            }
        }
        if self.joined.has_work() {
            self.release_chunks();
        }
        if self.offsets.dropped() > 0 || self.drops.due_ms().is_some() {
            self.record_due_drops();
        }
        if self.out.is_empty() && self.must_flush() {
            self.flush();
        }
        self.out.next().or_else(|| self.next_leases()).or_else(|| self.publish_dead())
    }
}
