//! Limits the large batches that are between storage and a socket. A read gets one batch whatever its share of the budget, so
//! without this limit every segment with a backlog would have several of them in memory.
//!
//! Such a read waits for a turn, which ends when the connection has written the payload. A turn also expires. A subscription holds
//! at most half of the bytes, and one turn at a time beyond them, from its tenant's share. So it never waits for slow consumers or
//! storage of other tenants.
//!
//! Nobody knows whether a client reads until it has a batch. While memory is short, subscriptions whose last turn did not end in
//! time therefore have a small queue of their own, and the others do not wait behind them. A tenant that has too much unsent gets one
//! turn at a time, and a batch that stays unread then keeps its place in that queue until memory is freed.
//!
//! The copies that exist only while a large batch is decoded have a budget of their own. Its holders wait for no client.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::select;
use geminga_proto::ids::{SubscriptionId, TopicId};
use geminga_runtime::{
    budget::{ByteBudget, Permit},
    tasks::Tasks,
};
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use super::{ResourcePool, SharePermit, TenantAccount, TenantShares};

const TURN_MAX: Duration = Duration::from_millis(500);
/// A turn to decode expires after this time, in case its caller is not polled.
const DECODING_MAX: Duration = Duration::from_secs(10);
/// The decompressed records, and their converted form.
const DECODING_COPIES: u64 = 2;
/// Turns count this many times while memory is short. Reads that are under way when the alarm is raised end above the watermark.
const SHORT_TIMES: u64 = 4;
/// A subscription counts as reading for this long after a turn that ended in time.
const KEEPS_UP_FOR: Duration = Duration::from_secs(30);
/// The interval at which a single turn checks whether its batch is written.
const WRITTEN_CHECK: Duration = Duration::from_millis(10);
/// A larger batch is likely to exceed the share of its read.
const SMALL_BATCH_BYTES_MAX: u64 = 128 << 10;

pub fn is_large(batch_bytes: u64) -> bool {
    batch_bytes > SMALL_BATCH_BYTES_MAX
}

/// A subscription, or all readers of a topic that have none.
type Holder = (TopicId, Option<SubscriptionId>);

/// Whom a batch is read for.
#[derive(Clone, Copy, Debug)]
pub struct BatchReader<'a> {
    pub tenant: &'a str,
    pub holder: Holder,
}

#[derive(Debug)]
pub struct LargeReads {
    shares: TenantShares,
    all: ByteBudget,
    decoding: ByteBudget,
    parts: Mutex<BTreeMap<Holder, Arc<Part>>>,
    tasks: Tasks,
}

/// The limits of one holder.
#[derive(Debug)]
struct Part {
    half: ByteBudget,
    /// The one turn that it gets while the bytes of the broker are used up.
    overdraft: ByteBudget,
    /// The end of its last turn, unless that expired.
    in_time_at: Mutex<Option<Instant>>,
}

/// The turn of a read. It ends when this value and the payloads attached to it are dropped.
pub struct LargeReadTurn(Option<Arc<oneshot::Sender<()>>>);

struct Attached {
    payload: Bytes,
    _turn: LargeReadTurn,
}

impl AsRef<[u8]> for Attached {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl LargeReads {
    pub fn new(bytes_max: u64, shares: TenantShares, tasks: Tasks) -> Self {
        let (all, decoding) = (ByteBudget::new(bytes_max), ByteBudget::new(bytes_max));
        Self { shares, all, decoding, parts: Mutex::default(), tasks }
    }

    /// Waits until a batch of this size may be read; a small one needs no turn. Cancel-safe.
    pub async fn turn(&self, reader: BatchReader<'_>, batch_bytes: u64) -> LargeReadTurn {
        if !is_large(batch_bytes) {
            return LargeReadTurn(None);
        }
        let (part, tenant) = (self.part_of(reader.holder), self.shares.of(reader.tenant));
        let read = Read { all: self.all.clone(), part, tenant, batch_bytes };
        let (mut grant, granted) = oneshot::channel::<Arc<oneshot::Sender<()>>>();
        // A task holds the bytes, so that they come back even if the caller is not polled.
        self.tasks.spawn("large read", async move {
            let permits = tokio::select! {
                biased;
                () = grant.closed() => return,
                permits = read.acquire() => permits,
            };
            let ((turn, ended), before) = (oneshot::channel(), read.tenant.unsent_bytes());
            if grant.send(Arc::new(turn)).is_ok() {
                read.hold(permits, ended, before).await;
            }
        });
        LargeReadTurn(granted.await.ok())
    }

    /// Waits until a batch of this decoded size may be decompressed or converted; a small one needs no turn, and one beyond the budget
    /// is decoded alone. The caller must wait for nothing but that work until it drops the turn. Cancel-safe.
    pub async fn turn_to_decode(&self, decoded_bytes: u64) -> LargeReadTurn {
        if !is_large(decoded_bytes) {
            return LargeReadTurn(None);
        }
        let budget = self.decoding.clone();
        let (mut grant, granted) = oneshot::channel::<Arc<oneshot::Sender<()>>>();
        self.tasks.spawn("large decoding", async move {
            let _permit = tokio::select! {
                biased;
                () = grant.closed() => return,
                permit = budget.acquire(DECODING_COPIES * decoded_bytes) => permit,
            };
            let (turn, ended) = oneshot::channel();
            if grant.send(Arc::new(turn)).is_ok() {
                let _ended_or_expired = timeout(DECODING_MAX, ended).await;
            }
        });
        LargeReadTurn(granted.await.ok())
    }

    fn part_of(&self, holder: Holder) -> Arc<Part> {
        let (mut parts, now) = (self.parts.lock(), Instant::now());
        parts.retain(|_, part| Arc::strong_count(part) > 1 || part.keeps_up(now));
        Arc::clone(parts.entry(holder).or_insert_with(|| {
            let half = ByteBudget::new(self.all.total() / 2);
            Arc::new(Part { half, overdraft: ByteBudget::new(1), in_time_at: Mutex::default() })
        }))
    }
}

impl Part {
    fn keeps_up(&self, now: Instant) -> bool {
        self.in_time_at.lock().is_some_and(|at| now < at + KEEPS_UP_FOR)
    }
}

/// The memory that a tenant has for unsent batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Supply {
    Plenty,
    Short,
    UsedUp,
}

/// A read that waits for its turn, or has it.
struct Read {
    all: ByteBudget,
    part: Arc<Part>,
    tenant: TenantAccount,
    batch_bytes: u64,
}

struct Permits {
    /// Its place among the reads for subscriptions that do not keep up.
    first: Option<(Permit, SharePermit)>,
    single: Option<SharePermit>,
    _shared: Option<(Permit, Permit, Option<SharePermit>)>,
}

impl Read {
    fn supply(&self) -> Supply {
        match self.tenant.has_too_much_unsent() {
            true => Supply::UsedUp,
            false if self.tenant.is_short_for_unsent() => Supply::Short,
            false => Supply::Plenty,
        }
    }

    fn needs_first(&self) -> bool {
        self.supply() != Supply::Plenty && !self.part.keeps_up(Instant::now())
    }

    /// The turns before this one may change the supply. It then waits again, under the rule that applies now.
    async fn acquire(&self) -> Permits {
        let mut first = None;
        loop {
            if first.is_none() && self.needs_first() {
                let only = self.part.overdraft.acquire(1).await;
                if self.needs_first() {
                    let share = self.tenant.take(ResourcePool::FirstReadBytes, self.batch_bytes);
                    first = Some((only, share.await));
                }
            }
            let (supply, mut single, mut shared) = (self.supply(), None, None);
            match supply {
                Supply::UsedUp => {
                    single = Some(self.tenant.take(ResourcePool::SingleRead, 1).await)
                }
                _ if first.is_some() => {}
                Supply::Short => shared = Some(self.share(self.batch_bytes * SHORT_TIMES).await),
                Supply::Plenty => shared = Some(self.share(self.batch_bytes).await),
            }
            if self.supply() == supply && (first.is_some() || !self.needs_first()) {
                return Permits { first, single, _shared: shared };
            }
        }
    }

    async fn share(&self, bytes: u64) -> (Permit, Permit, Option<SharePermit>) {
        let of_half = self.part.half.acquire(bytes).await;
        let overdraft = async {
            let permit = self.part.overdraft.acquire(1).await;
            (permit, Some(self.tenant.take(ResourcePool::LargeReadBytes, bytes).await))
        };
        let (permit, of_tenant) = tokio::select! {
            biased;
            permit = self.all.acquire(of_half.bytes()) => (permit, None),
            overdraft = overdraft => overdraft,
        };
        (of_half, permit, of_tenant)
    }

    /// Keeps the permits until the turn is over. `before` is the tenant's unsent bytes when it began.
    async fn hold(&self, mut permits: Permits, ended: oneshot::Receiver<()>, before: u64) {
        let (tenant, is_single) = (&self.tenant, permits.single.is_some());
        let mut written = pin!(async {
            let _is_dropped = ended.await;
            // A protocol that converts the payload drops it before its client has read anything.
            if is_single {
                sleep(WRITTEN_CHECK).await;
                while tenant.unsent_bytes() > before + self.batch_bytes / 2 {
                    sleep(WRITTEN_CHECK).await;
                }
            }
        });
        let is_in_time = timeout(TURN_MAX, &mut written).await.is_ok();
        *self.part.in_time_at.lock() = is_in_time.then(Instant::now);
        if is_in_time || !(is_single || permits.first.is_some()) {
            return;
        }
        // The unread batch keeps a share in place of the turn. Without one left, the tenant's other large reads must wait.
        let share = match permits.first.take() {
            Some((_of_holder, share)) => Some(share),
            None => tenant.try_take(ResourcePool::LargeReadBytes, self.batch_bytes),
        };
        if share.is_some() {
            drop(permits.single.take());
        }
        let freed = pin!(async {
            while tenant.has_too_much_unsent() {
                sleep(WRITTEN_CHECK).await;
            }
        });
        let _is_over =
            timeout(tenant.closes_stalled_within(), select(written, freed)).await.is_ok();
    }
}

impl LargeReadTurn {
    /// Makes the turn last as long as this payload and its slices, if the payload is large.
    pub fn attach(&self, payload: &mut Bytes) {
        if self.0.is_some() && is_large(payload.len() as u64) {
            let _turn = Self(self.0.clone());
            *payload = Bytes::from_owner(Attached { payload: std::mem::take(payload), _turn });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
    use geminga_base::{config::BrokerLimits, metrics::BrokerMetrics};

    use super::*;

    const BATCH: u64 = 300_000;
    const ONE: BatchReader<'static> = reader("acme", 1);
    const OTHER: BatchReader<'static> = reader("acme", 2);

    const fn reader(tenant: &str, subscription: u64) -> BatchReader<'_> {
        BatchReader { tenant, holder: (TopicId(1), Some(SubscriptionId(subscription))) }
    }

    fn reads_of(dispatch_bytes_max: u64, tasks: Tasks) -> LargeReads {
        let limits = BrokerLimits { dispatch_bytes_max, ..BrokerLimits::default() };
        LargeReads::new(
            dispatch_bytes_max,
            TenantShares::new(&limits, &BrokerMetrics::default()),
            tasks,
        )
    }

    #[tokio::test(start_paused = true)]
    async fn beside_slow_consumers_a_tenant_reads_on_but_unread_batches_take_a_whole_turn() {
        let limits = BrokerLimits::default();
        let shares = TenantShares::new(&limits, &BrokerMetrics::default());
        let mut slow = shares.of("acme").charge_bytes(ResourcePool::UnsentBytes, 1 << 30);
        let (reads, began) =
            (LargeReads::new(100 * BATCH, shares, Tasks::new("test")), Instant::now());
        limits.parts.alarm.set(true);
        assert!(reads.turn(ONE, 1_000).now_or_never().is_some());
        for _ in 0..10 {
            reads.turn(ONE, BATCH).await;
        }
        assert!(began.elapsed() < TURN_MAX);
        slow.resize(slow.bytes() + BATCH);
        reads.turn(OTHER, BATCH).await;
        assert!((TURN_MAX..2 * TURN_MAX).contains(&began.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_consumers_get_few_batches_until_they_are_closed_and_one_that_reads_goes_on() {
        let limits = BrokerLimits { dispatch_bytes_max: 6 * BATCH, ..BrokerLimits::default() };
        let shares = TenantShares::new(&limits, &BrokerMetrics::default());
        let tenant = shares.of("acme");
        let reads = LargeReads::new(6 * BATCH, shares, Tasks::new("test"));
        reads.turn(ONE, BATCH).await;
        let _slow = tenant.charge_bytes(ResourcePool::UnsentBytes, 1 << 30);
        limits.parts.alarm.set(true);
        let unread = Mutex::new(Vec::new());
        let stall = async |subscription| {
            let turn = reads.turn(reader("acme", subscription), BATCH).await;
            unread.lock().push((turn, tenant.charge_bytes(ResourcePool::UnsentBytes, BATCH)));
        };
        let mut stalled = pin!(futures::future::join_all((2..42).map(&stall)));
        assert!(timeout(4 * TURN_MAX, &mut stalled).await.is_err());
        let at_once = unread.lock().len();
        assert!((1..=3).contains(&at_once), "{at_once}");

        for _ in 0..100 {
            timeout(TURN_MAX / 10, reads.turn(ONE, BATCH)).await.expect("it is not behind them");
        }
        assert!(timeout(TURN_MAX, &mut stalled).await.is_err());
        assert_eq!(unread.lock().len(), at_once);
        unread.lock().clear();
        assert!(timeout(2 * TURN_MAX, &mut stalled).await.is_err());
        assert!(!unread.lock().is_empty());
        // Even if no client is ever closed, every one gets its turn.
        stalled.await;
    }

    #[tokio::test(start_paused = true)]
    async fn reads_that_wait_when_memory_gets_short_are_held_to_the_smaller_share() {
        let limits = BrokerLimits { dispatch_bytes_max: 6 * BATCH, ..BrokerLimits::default() };
        let shares = TenantShares::new(&limits, &BrokerMetrics::default());
        let reads = LargeReads::new(6 * BATCH, shares, Tasks::new("test"));
        let mut waiting: FuturesUnordered<_> =
            (0..40).map(|subscription| reads.turn(reader("acme", subscription), BATCH)).collect();
        let mut unread = Vec::new();
        for turns in [6..=9, 1..=3] {
            let (before, until) = (unread.len(), Instant::now() + TURN_MAX * 3 / 5);
            while let Ok(turn) = tokio::time::timeout_at(until, waiting.next()).await {
                unread.push(turn);
            }
            assert!(turns.contains(&(unread.len() - before)), "{}", unread.len() - before);
            limits.parts.alarm.set(true);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_gains_no_turns_by_more_subscriptions_and_delays_no_other_tenant() {
        let reads = reads_of(4 * BATCH, Tasks::new("test"));
        let turn = |reader| timeout(TURN_MAX / 100, reads.turn(reader, BATCH));
        let mut unread = Vec::new();
        for subscription in 0..20 {
            unread.extend(turn(reader("acme", subscription)).await);
        }
        assert_eq!(unread.len(), 5);
        assert!(turn(reader("shop", 20)).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_beyond_the_whole_budget_is_read_and_the_next_one_waits_until_it_is_written() {
        let (reads, began) = (reads_of(BATCH / 2, Tasks::new("test")), Instant::now());
        let mut payload = Bytes::from(vec![7; BATCH as usize]);
        reads.turn(ONE, BATCH).await.attach(&mut payload);
        let unwritten = payload.slice(1..);
        drop(payload);
        let mut next = Box::pin(reads.turn(ONE, BATCH));
        assert!(timeout(TURN_MAX / 2, &mut next).await.is_err());
        assert!(reads.turn(ONE, 1_000).now_or_never().is_some());
        drop(unwritten);
        next.await;
        assert!(began.elapsed() < TURN_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_subscription_that_reads_nothing_delays_no_other_and_its_turns_expire() {
        let (reads, began) = (reads_of(4 * BATCH, Tasks::new("test")), Instant::now());
        let mut segments: FuturesUnordered<_> = (0..32).map(|_| reads.turn(ONE, BATCH)).collect();
        let mut unread = vec![segments.next().await, segments.next().await];
        assert!(timeout(TURN_MAX / 2, segments.next()).await.is_err());
        for _ in 0..100 {
            reads.turn(OTHER, BATCH).await;
        }
        assert!(began.elapsed() < TURN_MAX);
        while let Some(turn) = segments.next().await {
            unread.push(Some(turn));
        }
        assert_eq!(unread.len(), 32);
    }

    #[tokio::test(start_paused = true)]
    async fn subscriptions_that_hold_all_bytes_leave_another_one_turn_at_a_time() {
        let (reads, began) = (reads_of(4 * BATCH, Tasks::new("test")), Instant::now());
        let mut unread = Vec::new();
        for holder in [ONE, ONE, OTHER, OTHER] {
            unread.push(reads.turn(holder, BATCH).await);
        }
        let third = reader("acme", 3);
        for _ in 0..100 {
            reads.turn(third, BATCH).await;
        }
        unread.push(reads.turn(third, BATCH).await);
        assert!(timeout(TURN_MAX / 2, reads.turn(third, BATCH)).await.is_err());
        assert!(began.elapsed() < TURN_MAX);
        assert_eq!(unread.len(), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn batches_are_decoded_within_the_budget_and_a_larger_one_alone() {
        let reads = reads_of(4 * BATCH, Tasks::new("test"));
        let turn = |bytes| timeout(TURN_MAX, reads.turn_to_decode(bytes));
        let two = [turn(BATCH).await, turn(BATCH).await];
        assert!(two.iter().all(Result::is_ok));
        assert!(turn(BATCH).await.is_err() && turn(100 * BATCH).await.is_err());
        drop(two);
        let alone = turn(100 * BATCH).await;
        assert!(alone.is_ok() && turn(BATCH).await.is_err());
        assert!(reads.turn_to_decode(1_000).now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_wait_leaves_no_task_behind() {
        let tasks = Tasks::new("test");
        let reads = reads_of(2 * BATCH, tasks.clone());
        let _unread = reads.turn(ONE, BATCH).await;
        for _ in 0..100 {
            assert!(reads.turn(ONE, BATCH).now_or_never().is_none());
        }
        tokio::time::sleep(TURN_MAX / 2).await;
        assert_eq!(tasks.running(), 1);
    }
}
