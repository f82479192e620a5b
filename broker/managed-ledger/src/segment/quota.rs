//! Enforces a segment's backlog quota: producers are refused or held, or the slowest subscriptions lose their oldest messages. The
//! decisions are in `limits.rs`.
//!
//! Only messages below the last stable offset count. Otherwise a large transaction would block its own batches, at every retry.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
};

use geminga_proto::ids::{Offset, SubscriptionId};
use tokio::time::Instant;

use super::{ManagedLedger, Shared, owner::SegmentTask, publishing::Answer};
use crate::{
    backlog::{self, Backlog, share},
    cursor::Cursor,
    error::PublishError,
    limits,
    policy::{BacklogAction, TierPolicy},
    staging::Reference,
    types::{PublishBatch, Stored},
};

/// The backlog is re-evaluated after this fraction (as a divisor) of its quota was published.
const QUOTA_PARTS: u64 = 16;

/// Batches are held while `over` shows that the quota is exceeded, if the policy says so, and during a split. Held batches keep their
/// arrival order, and no later batch overtakes them.
pub(super) struct Quota {
    shared: Arc<Shared>,
    /// The backlog that exceeded the quota at the last check; none if it is within the quota or being evicted.
    over: Option<Backlog>,
    bytes_unjudged: u64,
    /// The bytes that the last check left out, because they lay behind an open transaction.
    bytes_unstable: u64,
    /// Batches whose answers are delayed. Each one's timeout runs from its arrival.
    held: VecDeque<Held>,
    /// Whether messages are being evicted, so that this is logged only once.
    evicting: bool,
}

/// The quota's effect on a new batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Admits,
    Holds,
    Rejects,
}

struct Held {
    batch: Box<PublishBatch>,
    reference: Option<Reference>,
    answer: Answer<Stored, PublishError>,
    since: Instant,
}

impl Quota {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let held = VecDeque::new();
        Self { shared, over: None, bytes_unjudged: 0, bytes_unstable: 0, held, evicting: false }
    }

    /// The reason to refuse a new batch, if any.
    pub(super) fn refusal(&self) -> Option<PublishError> {
        let over = self.over?;
        let now_ms = self.shared.now_ms();
        let age_ms = over.oldest_publish_ms.map_or(0, |at| now_ms.saturating_sub(at));
        Some(PublishError::BacklogQuota { bytes: over.bytes, age_ms })
    }

    /// Whether new batches are refused at once.
    pub(super) fn rejects(&self) -> bool {
        self.state() == State::Rejects
    }

    /// The name of the exceeded quota.
    pub(super) fn exceeded(&self) -> &'static str {
        let most = self.shared.policy.borrow().as_ref().and_then(|one| one.backlog_quota_bytes);
        let bytes = self.over.map_or(0, |over| over.bytes);
        if most.is_some_and(|most| bytes > most) { "backlog_bytes" } else { "backlog_age" }
    }

    fn state(&self) -> State {
        if self.over.is_none() {
            return State::Admits;
        }
        let policy = self.shared.policy.borrow();
        let holds = policy.as_ref().is_some_and(|one| one.backlog_action == BacklogAction::Hold);
        if holds { State::Holds } else { State::Rejects }
    }

    /// Whether batches wait instead of being refused.
    fn holds(&self) -> bool {
        self.state() == State::Holds
    }

    /// Whether a batch that comes now is to be held.
    pub(super) fn holds_next(&self) -> bool {
        !self.held.is_empty() || self.holds()
    }

    /// Holds the batch, behind those that are held; past the bound it is refused.
    pub(super) fn hold(
        &mut self,
        batch: Box<PublishBatch>,
        reference: Option<Reference>,
        answer: Answer<Stored, PublishError>,
    ) {
        if self.held.len() >= self.shared.config().commands_max {
            return drop(answer.send(Err(PublishError::Busy)));
        }
        if self.over.is_some() {
            self.shared.metrics().hold(self.exceeded());
        }
        self.held.push_back(Held { batch, reference, answer, since: Instant::now() });
    }

    /// When the oldest batch held is refused.
    pub(super) fn hold_ends(&self) -> Option<Instant> {
        self.held.front().map(|held| held.since + self.shared.config().create_timeout)
    }

    /// Fails all held batches.
    pub(super) fn fail_held(&mut self, error: &PublishError) {
        for held in std::mem::take(&mut self.held) {
            let _ = held.answer.send(Err(error.clone()));
        }
    }
}

impl ManagedLedger {
    /// Whether the backlog quota would make a new batch wait.
    #[must_use]
    pub fn holds_publishes(&self) -> bool {
        self.shared.quota_state.load(Ordering::Relaxed) == State::Holds as u8
    }

    /// Whether the backlog quota would make a new batch wait, or refuse it.
    #[must_use]
    pub fn is_over_quota(&self) -> bool {
        self.shared.quota_state.load(Ordering::Relaxed) != State::Admits as u8
    }
}

impl SegmentTask {
    /// Checks each cursor's backlog. Over the quota, the oldest messages are evicted or producers are stopped; under it, held
    /// producers continue.
    pub(super) fn judge_backlog(&mut self) {
        (self.quota.bytes_unjudged, self.quota.bytes_unstable) = (0, 0);
        let policy = self.shared.policy.borrow().clone();
        let policy = policy
            .filter(|one| one.backlog_quota_bytes.is_some() || one.backlog_quota_ms.is_some());
        let over = policy.as_ref().map_or_else(Vec::new, |policy| self.over_by_now(policy));
        let slowest = over.first().map(|(_, backlog)| *backlog);
        match policy.filter(|policy| policy.backlog_action == BacklogAction::EvictOldest) {
            Some(policy) => {
                self.quota.over = None;
                self.evict(&over, policy.backlog_quota_bytes);
            }
            None => (self.quota.over, self.quota.evicting) = (slowest, false),
        }
        self.shared.quota_state.store(self.quota.state() as u8, Ordering::Relaxed);
        self.release_held();
    }

    /// The subscriptions whose backlog exceeds the policy. One is enough if the action is to stop producers.
    fn over_by_now(&mut self, policy: &TierPolicy) -> Vec<(SubscriptionId, Backlog)> {
        let now = self.shared.resources.moment();
        let (open, end) = (*self.shared.open_counts.lock(), self.shared.stable_offset());
        let log_end = *self.shared.end.borrow();
        let (list, dues) = (self.changes.list(), self.shared.dues.lock());
        let from = |at| backlog::estimate(list, &open, at);
        self.quota.bytes_unstable = from(end).bytes;
        let (mut over, mut unseen) = (Vec::new(), None);
        for (id, cursor) in self.shared.cursors.lock().iter() {
            // Producers wait neither for an external consumer that has left, nor for messages that are no part of its lag.
            if policy.backlog_action != BacklogAction::EvictOldest
                && (self.shared.has_departed(*id, cursor)
                    || self.shared.backlog_of(*id, cursor, log_end).1 == 0)
            {
                continue;
            }
            let mark = cursor.quota_start();
            let for_others = |first, end| dues.addressed.size_for_others(*id, first, end);
            let all = backlog::estimate_without(list, &open, mark, for_others);
            if mark >= end || !limits::is_over(policy, &all, now) {
                continue;
            }
            // After a load, messages that were not inspected yet may not be due, or may be for another subscription. Nothing is
            // evicted until all are inspected, and only inspected ones stop producers.
            let first_unseen = dues.first_unseen(&[(mark.0, end.0)]);
            if policy.backlog_action == BacklogAction::EvictOldest && first_unseen.is_some() {
                unseen = first_unseen;
                continue;
            }
            // Some messages above mark-delete are settled, and some may be delayed.
            let own = || {
                let open = dues.maybe_due(cursor.settled_above(), mark.0..end.0, now.now_ms);
                dues.addressed.without_others(*id, open)
            };
            let is_plain = dues.is_empty() && dues.addressed.is_empty();
            let oldest = match is_plain {
                true => Ok(all.oldest_publish_ms),
                false => dues.oldest_ms(own(), now.now_ms, |at| from(at).oldest_publish_ms),
            };
            let oldest_publish_ms = oldest.unwrap_or_else(|run| {
                unseen = Some(run);
                None
            });
            let messages = match is_plain && end == log_end && cursor.due_start().is_none() {
                true => cursor.backlog(end),
                false => own().map(|(first, end)| end - first).sum(),
            };
            let at_most = messages.saturating_sub(dues.not_due(own(), now.now_ms));
            let at_least = at_most.saturating_sub(dues.unseen_in(own()));
            let is_too_much = |most: u64| all.part(at_most).bytes > most;
            if at_least < at_most && policy.backlog_quota_bytes.is_some_and(is_too_much) {
                unseen = unseen.or(first_unseen);
            }
            let left = Backlog { oldest_publish_ms, ..all.part(at_least) };
            if limits::is_over(policy, &left, now) {
                over.push((*id, left));
                if policy.backlog_action != BacklogAction::EvictOldest {
                    break;
                }
            }
        }
        drop(dues);
        if let Some(unseen) = unseen {
            self.look_for_later(unseen);
        }
        over
    }

    /// Evicts the oldest messages by size; by age [`Self::watch_backlog`] does it.
    fn evict(&mut self, over: &[(SubscriptionId, Backlog)], bytes_max: Option<u64>) {
        let Some((_, backlog)) = over.first() else {
            self.quota.evicting = false;
            return;
        };
        if !std::mem::replace(&mut self.quota.evicting, true) {
            tracing::warn!(
                topic = self.shared.segment.topic.0,
                segment = self.shared.segment.segment,
                backlog_bytes = backlog.bytes,
                backlog_messages = backlog.messages,
                "the backlog is over its quota: the slowest subscriptions lose the oldest messages"
            );
        }
        let Some(bytes_max) = bytes_max else { return };
        let (open, now_ms) = (*self.shared.open_counts.lock(), self.shared.now_ms());
        for (id, backlog) in over {
            // The log holds more than the subscription has left, where some of it is settled.
            let mark = self.shared.cursors.lock().get(id).map(Cursor::quota_start);
            let below = {
                let (list, dues) = (self.changes.list(), self.shared.dues.lock());
                let for_others = |first, end| dues.addressed.size_for_others(*id, first, end);
                let all =
                    backlog::estimate_without(list, &open, mark.unwrap_or(Offset(0)), for_others);
                let unstable = self.quota.bytes_unstable;
                let stable = all.bytes.saturating_sub(unstable);
                let most = share(bytes_max, stable, backlog.bytes).saturating_add(unstable);
                limits::evict_below(list, &open, most, for_others)
            };
            let evicted = self.evict_below(*id, below, now_ms);
            self.shared.metrics().evicted_messages.inc_by(evicted);
        }
    }

    /// Counts bytes that were stored.
    pub(super) fn note_stored(&mut self, bytes: u64) {
        self.quota.bytes_unjudged += bytes;
        let quota = self.shared.policy.borrow().as_ref().and_then(|one| one.backlog_quota_bytes);
        if quota.is_some_and(|quota| self.quota.bytes_unjudged > quota / QUOTA_PARTS) {
            self.judge_backlog();
        }
    }

    /// Transactions ended, so the bytes behind them may count now.
    pub(super) fn note_stable(&mut self) {
        let bytes = std::mem::take(&mut self.quota.bytes_unstable);
        self.note_stored(bytes);
    }

    /// Cursors moved.
    pub(super) fn note_settled(&mut self) {
        if self.quota.over.is_some() {
            self.judge_backlog();
        }
    }

    pub(super) fn release_held(&mut self) {
        if self.quota.held.is_empty() || self.quota.holds() || self.split.is_some() {
            return;
        }
        for Held { batch, reference, answer, .. } in std::mem::take(&mut self.quota.held) {
            self.take_up_or_refuse(batch, reference, answer);
        }
    }

    /// Evaluates the oldest held batches, which have waited long enough, and refuses those that are new.
    pub(super) fn refuse_held(&mut self) {
        while self.quota.hold_ends().is_some_and(|end| end <= Instant::now())
            && let Some(Held { batch, reference, answer, .. }) = self.quota.held.pop_front()
        {
            self.take_up_or_refuse(batch, reference, answer);
        }
    }
}
