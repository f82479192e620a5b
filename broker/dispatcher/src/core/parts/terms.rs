//! The inputs of every decision: settings, limits and the time.

use geminga_proto::due_index::NEAR_MS;

use super::{MessageState, ReadTimes};
use crate::{
    ChunkPosition, DeliveryPolicy, DispatchBatch, DispatchKind, DispatcherLimits, SubscriptionRules,
};

/// Lease ends are rounded to multiples of at least this, so that few distinct ones must be tracked.
const LEASE_STEP_MS: u64 = 50;

/// The subscription's settings, the limits and the time. The type never changes. Time goes forward, unless the clock is set.
#[derive(Debug)]
pub(crate) struct DispatchTerms {
    policy: DeliveryPolicy,
    limits: DispatcherLimits,
    now_ms: u64,
    /// The subscription moves to another owner: nothing new begins here.
    stopping: bool,
    whole_batches: bool,
    /// The limits on unacknowledged messages, for a consumer and for all: those that always apply, and those for whole batches.
    unacked_max: (u64, u64),
    whole_unacked_max: (u64, u64),
    /// The chunks of incomplete messages, by which the limits for whole batches are raised.
    begun_chunks: u64,
    rules: SubscriptionRules,
    /// Derived from the rules: the look-ahead scan runs; the first message is watched for its expiry.
    looks_ahead: bool,
    expires: bool,
    /// A consumer has requested that no fresh message overtakes a redelivery.
    as_queue: bool,
}

impl DispatchTerms {
    pub(crate) fn new(policy: DeliveryPolicy, limits: DispatcherLimits, now_ms: u64) -> Self {
        Self {
            unacked_max: (limits.unacked_per_consumer_max, limits.unacked_messages_max),
            whole_unacked_max: (u64::MAX, u64::MAX),
            begun_chunks: 0,
            policy,
            limits,
            now_ms,
            stopping: false,
            whole_batches: false,
            rules: SubscriptionRules::default(),
            looks_ahead: false,
            expires: false,
            as_queue: false,
        }
    }

    pub(crate) fn policy(&self) -> DeliveryPolicy {
        self.policy
    }

    pub(crate) fn kind(&self) -> DispatchKind {
        self.policy.kind
    }

    /// Whether any consumer may receive any message, each under a time-limited lease.
    pub(crate) fn is_shared(&self) -> bool {
        self.policy.kind.is_shared()
    }

    /// Whether the messages of a key are delivered in order.
    pub(crate) fn by_key(&self) -> bool {
        self.policy.kind == DispatchKind::KeyShared
    }

    /// Whether the consumers treat a batch as one entry.
    pub(crate) fn whole_batches(&self) -> bool {
        self.whole_batches
    }

    pub(crate) fn set_whole_batches(&mut self, whole_batches: bool) {
        self.whole_batches = whole_batches;
        self.choose_unacked_limits();
    }

    /// Returns false if they are the limits from before.
    pub(crate) fn limit_whole_batches(&mut self, limits: (u64, u64)) -> bool {
        let before = std::mem::replace(&mut self.whole_unacked_max, limits);
        self.choose_unacked_limits();
        before != limits
    }

    pub(crate) fn limits_whole_batches(&self) -> bool {
        self.whole_unacked_max != (u64::MAX, u64::MAX)
    }

    /// Returns false if it is the number from before.
    pub(crate) fn set_begun_chunks(&mut self, chunks: u64) -> bool {
        let before = std::mem::replace(&mut self.begun_chunks, chunks);
        self.choose_unacked_limits();
        before != chunks
    }

    fn choose_unacked_limits(&mut self) {
        let applies = self.whole_batches && self.is_shared();
        let (of_one, of_all) = if applies { self.whole_unacked_max } else { self.unacked_max };
        self.limits.unacked_per_consumer_max =
            of_one.saturating_add(self.begun_chunks).min(self.unacked_max.0);
        self.limits.unacked_messages_max =
            of_all.saturating_add(self.begun_chunks).min(self.unacked_max.1);
    }

    /// Whether consumers hold messages for a limited time, and may claim them from the next owner.
    pub(crate) fn has_leases(&self) -> bool {
        self.is_shared() && !self.whole_batches
    }

    pub(crate) fn set_policy(&mut self, policy: DeliveryPolicy) {
        self.policy = DeliveryPolicy { kind: self.policy.kind, ..policy };
    }

    pub(crate) fn rules(&self) -> &SubscriptionRules {
        &self.rules
    }

    /// Returns the rules before.
    pub(crate) fn set_rules(&mut self, rules: SubscriptionRules) -> SubscriptionRules {
        let before = std::mem::replace(&mut self.rules, rules);
        self.looks_ahead = self.looks_ahead_for_filter()
            || self.priority_max() > 0
            || self.rules.bytes_max.is_some()
            || self.drops_oldest();
        self.expires |= self.rules.has_ttl_from(0) || self.rules.expects_ttls;
        before
    }

    /// Whether the dispatcher has work that needs no consumer.
    pub(crate) fn has_rules(&self) -> bool {
        self.looks_ahead || self.expires
    }

    pub(crate) fn looks_ahead_for_filter(&self) -> bool {
        !self.rules.filter.is_empty() && !self.rules.filters_on_demand
    }

    pub(crate) fn looks_ahead(&self) -> bool {
        self.looks_ahead
    }

    /// The look-ahead scan runs until the rules change, even if they do not need it.
    pub(crate) fn need_look_ahead(&mut self) {
        self.looks_ahead = true;
    }

    pub(crate) fn expires(&self) -> bool {
        self.expires
    }

    /// A batch had messages with a TTL, so more are likely to follow.
    pub(crate) fn expect_ttls(&mut self) {
        self.expires = true;
    }

    pub(crate) fn priority_max(&self) -> u8 {
        if self.policy.kind == DispatchKind::Shared { self.rules.priority_max } else { 0 }
    }

    pub(crate) fn drops_oldest(&self) -> bool {
        !self.rules.refuses && self.rules.messages_max.or(self.rules.bytes_max).is_some()
    }

    /// Whether a shared subscription delivers to one consumer at a time.
    pub(crate) fn has_single_consumer(&self) -> bool {
        self.rules.keeps_active && self.policy.kind == DispatchKind::Shared
    }

    pub(crate) fn serve_as_queue(&mut self) {
        self.as_queue = true;
    }

    /// Whether a shared subscription waits for the read of its next message, instead of delivering another one.
    pub(crate) fn keeps_order(&self) -> bool {
        (self.as_queue || self.rules.priority_max > 0) && self.policy.kind == DispatchKind::Shared
    }

    pub(crate) fn limits(&self) -> &DispatcherLimits {
        &self.limits
    }

    pub(crate) fn set_consumers_max(&mut self, consumers_max: usize) {
        self.limits.consumers_max = consumers_max;
    }

    pub(crate) fn stop(&mut self) {
        self.stopping = true;
    }

    pub(crate) fn stopping(&self) -> bool {
        self.stopping
    }

    pub(crate) fn now(&self) -> u64 {
        self.now_ms
    }

    /// Advances the time. Returns false if it is not later than before.
    pub(crate) fn time_goes_on(&mut self, now_ms: u64) -> bool {
        let later = now_ms > self.now_ms;
        self.now_ms = self.now_ms.max(now_ms);
        later
    }

    pub(crate) fn clock_is_set(&mut self, moved: impl Fn(u64) -> u64) {
        self.now_ms = moved(self.now_ms);
    }

    /// The end of a grace that began at this time.
    pub(crate) fn grace_from(&self, since: u64) -> u64 {
        since.saturating_add(self.limits.grace_ms)
    }

    /// The end of a delay that begins now. It is never early, although the clock truncates to milliseconds.
    pub(crate) fn delayed_by(&self, delay_ms: u64) -> u64 {
        if delay_ms == 0 { 0 } else { self.now_ms.saturating_add(delay_ms).saturating_add(1) }
    }

    /// The end of a lease that begins now; 0: it has none. It is rounded up, so that leases of one moment make one run: a lease
    /// ends late, never early (L4).
    pub(crate) fn lease_end(&self, lease_ms: u64) -> u64 {
        if lease_ms == 0 {
            return 0;
        }
        let step = (lease_ms / 64).max(LEASE_STEP_MS);
        let end = self.now_ms.saturating_add(lease_ms);
        end.div_ceil(step).saturating_mul(step)
    }

    /// The state of a message that is to be delivered under this attempt, after a pause that ends then.
    pub(crate) fn after_pause(&self, attempt: u32, due: u64) -> MessageState {
        self.not_before(MessageState::Waiting { attempt, due, given: false })
    }

    /// Returns this state while its time has not come, and the ready state afterwards.
    pub(crate) fn not_before(&self, waiting: MessageState) -> MessageState {
        match waiting {
            MessageState::Waiting { attempt, due, .. } if due <= self.now_ms => {
                MessageState::Ready { attempt }
            }
            waiting => waiting,
        }
    }

    pub(super) fn chunk_of<B: DispatchBatch>(&self, batch: &B) -> Option<ChunkPosition> {
        (self.whole_batches() && self.is_shared()).then(|| batch.chunk())?
    }

    /// When a deferred message is read again: one pause before it is due, so that it has a timer by then. By key it is never
    /// later than that time, from which the message holds back others.
    pub(super) fn read_times(&self, due: u64) -> ReadTimes {
        let pause_ms = self.limits().run_pause_ms;
        let time_ms = due.saturating_sub(pause_ms).max(self.now().saturating_add(pause_ms));
        let is_urgent = self.by_key() && due < time_ms;
        ReadTimes { read_ms: if is_urgent { due } else { time_ms }, due_ms: due, is_urgent }
    }

    /// The number of messages in these runs that are not due. Exclusive and failover subscriptions deliver them all the same.
    pub(crate) fn count_not_due<B: DispatchBatch>(&self, batch: &B, runs: &[(u64, u64)]) -> u64 {
        let offsets = runs.iter().flat_map(|run| run.0..run.1);
        let times = offsets.map(|offset| batch.deliver_at((offset - batch.base()) as u32));
        times.filter(|due| *due > self.now()).count() as u64
    }

    /// A message that is due after this time is distant.
    pub(super) fn near_ms(&self) -> u64 {
        self.now().saturating_add(NEAR_MS)
    }

    pub(crate) fn goes_whole<B: DispatchBatch>(&self, batch: &B) -> bool {
        self.whole_batches() && batch.is_indivisible()
    }
}
