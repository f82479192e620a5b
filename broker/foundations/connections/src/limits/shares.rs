//! Fair shares of the resources that all tenants use together (S8).
//!
//! A tenant may hold up to `8 × weight × what is still free`. Alone it gets eight ninths. Tenants that all want more end up with
//! shares in proportion to their weights. Some capacity always remains for the next tenant, so nothing has to be revoked.
//!
//! The objects that clients open are charged to one such pool, in bytes. So the tenant that holds the most is refused first.

mod charges;
mod parts;

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use geminga_base::{
    config::{BrokerLimits, MemoryParts},
    errors::Refusal,
    metrics::{BrokerMetrics, memory::MemoryMetrics},
};
use geminga_proto::reason::Reason;
use geminga_runtime::counts::GlobalRwLock;
use prometheus_client::metrics::counter::Counter;
use tokio::{sync::Notify, time::Instant};

use self::parts::Part;
pub use self::{
    charges::{ByteCharge, GroupMemory},
    parts::ALARM_TICK,
};

const TIMES_FREE: u64 = 8;
/// Concurrent administrative calls, and lookups of topics and subscriptions. Further ones wait, in one queue per tenant.
const CALLS_MAX: u64 = 64;
const LOOKUPS_MAX: u64 = 48;
/// Few, since the store applies most changes serially.
const CHANGES_MAX: u64 = 9;
/// Tenants count as competing for this long after one published right after another.
const COMPETE_MS: u64 = 2_000;
/// At this number of known tenants, those that hold nothing are forgotten.
const KNOWN_MIN: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourcePool {
    Connections,
    Streams,
    PublishBytes,
    RelayBytes,
    ReadingBytes,
    ControlBytes,
    /// One request of each connection, while the two pools above are full. The producers of a held topic can fill them for long.
    ReserveBytes,
    /// The permit to read beyond the budget. Its total is 0, so each tenant gets one at a time.
    Overdraft,
    /// Counts the overdrafts that cover an oversized publish.
    Oversized,
    UncommittedBytes,
    RoutingBytes,
    RoutedBatchBytes,
    InboxBytes,
    SpillBytes,
    /// Taken by [`TenantAccount::charge`].
    ObjectBytes,
    GroupBytes,
    /// Publishes that were read without a share: those over HTTP/2, and oversized ones. Only the alarm limits this pool and the next.
    ReceivedBytes,
    UnsentBytes,
    /// The part of [`Self::PublishBytes`] that a backlog quota may hold.
    HeldBytes,
    /// Reads of large batches beyond the broker's budget.
    LargeReadBytes,
    /// The permit for such a read while the tenant has too much unsent. Its total is 0.
    SingleRead,
    /// Such reads while memory is short, for subscriptions that have not shown that they read.
    FirstReadBytes,
    /// The reads of peeks. Those at another broker have their own pool, or two brokers could wait for each other.
    PeekBytes,
    RelayedPeekBytes,
    /// The answers of peeks and pulls while they are converted.
    AnswerBytes,
    /// Large batches that were converted for Kafka consumers, until they are written.
    ConvertedBytes,
    Calls,
    Changes,
    Lookups,
}

const POOLS: usize = ResourcePool::Lookups as usize + 1;

/// The pools that are buffers in memory, with their kinds in the metrics.
const BUFFERS: [(ResourcePool, &str); 15] = [
    (ResourcePool::ReadingBytes, "reading"),
    (ResourcePool::ControlBytes, "reading"),
    (ResourcePool::ReserveBytes, "reading"),
    (ResourcePool::UncommittedBytes, "uncommitted"),
    (ResourcePool::RoutingBytes, "routing"),
    (ResourcePool::RoutedBatchBytes, "routing"),
    (ResourcePool::PublishBytes, "storing"),
    (ResourcePool::RelayBytes, "relaying"),
    (ResourcePool::InboxBytes, "inboxes"),
    (ResourcePool::GroupBytes, "groups"),
    (ResourcePool::ReceivedBytes, "reading"),
    (ResourcePool::UnsentBytes, "delivering"),
    (ResourcePool::PeekBytes, "delivering"),
    (ResourcePool::RelayedPeekBytes, "delivering"),
    (ResourcePool::AnswerBytes, "delivering"),
];

/// Something that a client opens, and that takes memory until it is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientObject {
    Connection,
    Channel,
    /// Also a producer or a consumer, which has one for each segment.
    Stream,
}

impl ClientObject {
    const ALL: [(Self, &'static str); 3] =
        [(Self::Connection, "connections"), (Self::Channel, "channels"), (Self::Stream, "streams")];

    /// The measured resident memory of an idle one.
    const fn bytes(self) -> u64 {
        match self {
            Self::Connection => 28 << 10,
            Self::Channel => 8 << 10,
            Self::Stream => 27 << 10,
        }
    }
}

/// The fact that marks the refusal of an object for lack of memory.
pub const OBJECTS_BYTES_MAX: &str = "objects_bytes_max";

#[derive(Clone, Debug)]
pub struct TenantShares {
    common: Arc<Common>,
    weights: BTreeMap<String, u64>,
    known: Arc<GlobalRwLock<Known>>,
}

#[derive(Debug, Default)]
struct Known {
    holders: BTreeMap<String, Arc<Holder>>,
    made: u64,
    forget_at: usize,
}

#[derive(Debug)]
struct Common {
    totals: [u64; POOLS],
    used: [AtomicU64; POOLS],
    freed: [Notify; POOLS],
    /// The callers that wait for `freed`. Without one, a release takes no lock.
    waiters: [AtomicU64; POOLS],
    pipelined_bytes: u64,
    last_publisher: AtomicU64,
    began: Instant,
    compete_until_ms: AtomicU64,
    reached: Counter,
    metrics: MemoryMetrics,
    parts: MemoryParts,
    /// By [`Part`], for each unit of weight.
    fair_shares: [AtomicU64; Part::ALL.len()],
    /// The bytes that oversized publishes divide during the alarm.
    oversized_bytes: u64,
}

#[derive(Debug)]
struct Holder {
    common: Arc<Common>,
    number: u64,
    name: String,
    weight: u64,
    held: [AtomicU64; POOLS],
    /// Its bytes of [`ResourcePool::ObjectBytes`], by [`ClientObject`].
    objects: [AtomicU64; ClientObject::ALL.len()],
    /// Those bytes when the latest alarm began.
    objects_at_alarm: AtomicU64,
    queues: [tokio::sync::Mutex<()>; POOLS],
    /// The callers in `queues`.
    waiters: [AtomicU64; POOLS],
}

/// Counts a waiting caller until it is dropped.
struct Waiter<'a>(&'a AtomicU64);

impl<'a> Waiter<'a> {
    fn among(waiters: &'a AtomicU64) -> Self {
        waiters.fetch_add(1, SeqCst);
        Self(waiters)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

geminga_runtime::thread_safe! {
    /// The tenant whose share a request uses. The default has no limits.
    #[derive(Clone, Debug, Default)]
    pub struct TenantAccount {
        holder: Option<Arc<Holder>>,
        only_for_objects: bool,
    }
}

/// The memory of a client's object, which counts for its tenant until this is dropped.
#[derive(Debug)]
pub struct ObjectCharge {
    holder: Option<Arc<Holder>>,
    object: ClientObject,
}

/// A tenant's share of a resource, released when dropped.
#[derive(Debug)]
pub struct SharePermit {
    of: TenantAccount,
    pool: ResourcePool,
    amount: u64,
}

impl TenantShares {
    pub fn new(limits: &BrokerLimits, metrics: &BrokerMetrics) -> Self {
        let (connections, streams) = (limits.connections_max as u64, limits.streams_max as u64);
        let common = Common {
            // In the order of `ResourcePool`.
            totals: [
                connections,
                streams,
                limits.broker_bytes_max,
                limits.relay_bytes_max / 2,
                limits.reading_bytes_max,
                limits.reading_bytes_max / 4,
                limits.reading_bytes_max / 4,
                0,
                0,
                limits.uncommitted_bytes_max,
                limits.routing_bytes_max,
                limits.routing_bytes_max / 3,
                limits.inboxes_bytes_max,
                limits.spill_bytes_max,
                limits.objects_bytes_max,
                limits.groups_bytes_max,
                0,
                0,
                limits.broker_bytes_max / 4,
                limits.dispatch_bytes_max / 2,
                0,
                limits.dispatch_bytes_max / 2,
                limits.dispatch_bytes_max / 4 * 3,
                limits.dispatch_bytes_max / 4 * 3,
                limits.dispatch_bytes_max / 2,
                limits.dispatch_bytes_max,
                CALLS_MAX,
                CHANGES_MAX,
                LOOKUPS_MAX,
            ],
            used: Default::default(),
            freed: Default::default(),
            waiters: Default::default(),
            pipelined_bytes: limits.pipelined_bytes,
            last_publisher: AtomicU64::new(0),
            began: Instant::now(),
            compete_until_ms: AtomicU64::new(0),
            reached: metrics.auth.shares_reached.clone(),
            metrics: metrics.memory.clone(),
            parts: limits.parts.clone(),
            fair_shares: Part::ALL.map(|part| part.bytes(&limits.parts).into()),
            oversized_bytes: limits.memory_bytes / 4,
        };
        let known = Arc::new(GlobalRwLock::new(Known::default()));
        let (memory, reported) = (&metrics.memory, Arc::clone(&known));
        memory.limit.set(i64::try_from(limits.memory_bytes).unwrap_or(i64::MAX));
        memory.objects_limit.set(i64::try_from(limits.objects_bytes_max).unwrap_or(i64::MAX));
        memory.tenants.read_from(move || {
            let holders: Vec<_> = reported.read().holders.values().cloned().collect();
            holders.iter().map(|holder| (holder.name.clone(), holder.memory())).collect()
        });
        Self { common: Arc::new(common), weights: limits.weights.clone(), known }
    }

    /// The tenant for the memory of a protocol's clients, where they have no other.
    pub fn of_protocol(&self, protocol: &str) -> TenantAccount {
        self.of(&format!("protocol:{protocol}"))
    }

    /// Looks up a tenant by name; requests without a tenant use the principal's name.
    pub fn of(&self, name: &str) -> TenantAccount {
        let find = |known: &Known| {
            let holder = Arc::clone(known.holders.get(name)?);
            Some(TenantAccount { holder: Some(holder), only_for_objects: false })
        };
        if let Some(tenant) = find(&self.known.read()) {
            return tenant;
        }
        let mut known = self.known.write();
        if let Some(tenant) = find(&known) {
            return tenant;
        }
        if known.holders.len() >= known.forget_at {
            known.holders.retain(|_, holder| Arc::strong_count(holder) > 1);
            known.forget_at = KNOWN_MIN.max(2 * known.holders.len());
        }
        known.made += 1;
        let (common, weight) =
            (Arc::clone(&self.common), self.weights.get(name).copied().unwrap_or(1));
        let holder = Arc::new(Holder {
            common,
            number: known.made,
            name: name.to_owned(),
            weight,
            held: Default::default(),
            objects: Default::default(),
            objects_at_alarm: AtomicU64::new(0),
            queues: Default::default(),
            waiters: Default::default(),
        });
        known.holders.insert(name.to_owned(), Arc::clone(&holder));
        TenantAccount { holder: Some(holder), only_for_objects: false }
    }
}

impl Common {
    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }
}

impl Holder {
    /// A tenant that holds nothing gets the full amount. So the total may be exceeded by one amount for each tenant, and by
    /// concurrent callers.
    fn may_take(&self, pool: ResourcePool, amount: u64) -> bool {
        let (common, at) = (&self.common, pool as usize);
        let left = common.totals[at].saturating_sub(common.used[at].load(SeqCst) + amount);
        let held = self.held[at].load(SeqCst);
        held == 0
            || (held + amount <= left.saturating_mul(TIMES_FREE * self.weight)
                && !self.is_held_back(pool))
    }

    fn take(&self, pool: ResourcePool, amount: u64) -> bool {
        let common = &self.common;
        if !self.may_take(pool, amount) {
            return false;
        }
        self.add(pool, amount);
        if pool == ResourcePool::PublishBytes
            && ![0, self.number].contains(&common.last_publisher.swap(self.number, SeqCst))
        {
            common.compete_until_ms.store(common.now_ms() + COMPETE_MS, SeqCst);
        }
        true
    }

    fn add(&self, pool: ResourcePool, amount: u64) {
        self.held[pool as usize].fetch_add(amount, SeqCst);
        self.common.used[pool as usize].fetch_add(amount, SeqCst);
    }

    fn release(&self, pool: ResourcePool, amount: u64) {
        self.held[pool as usize].fetch_sub(amount, SeqCst);
        self.common.used[pool as usize].fetch_sub(amount, SeqCst);
        if self.common.waiters[pool as usize].load(SeqCst) > 0 {
            self.common.freed[pool as usize].notify_waiters();
        }
    }

    /// Objects are never revoked, so a few tenants that leak them leave almost nothing. Small tenants may then exceed the total.
    fn has_few_objects(&self) -> bool {
        let at = ResourcePool::ObjectBytes as usize;
        let total = self.common.totals[at];
        self.held[at].load(SeqCst) < total / 128
            && self.common.used[at].load(SeqCst) < total + total / 8
    }

    /// Its bytes of each kind. A kind may occur several times.
    fn memory(&self) -> Vec<(&'static str, u64)> {
        let objects =
            ClientObject::ALL.map(|(object, kind)| (kind, &self.objects[object as usize]));
        let buffers = BUFFERS.map(|(pool, kind)| (kind, &self.held[pool as usize]));
        objects.into_iter().chain(buffers).map(|(kind, held)| (kind, held.load(SeqCst))).collect()
    }

    fn refuse(&self, object: ClientObject) -> Refusal {
        self.common.reached.inc();
        self.common.metrics.refusals.inc();
        let reason =
            if object == ClientObject::Stream { Reason::TooManyStreams } else { Reason::Busy };
        let message = format!(
            "{} has its fair share of this broker's memory for connections, channels, producers and consumers; close unused ones, or raise memory.limit_bytes",
            self.name
        );
        Refusal::new(reason, message)
            .with(OBJECTS_BYTES_MAX, self.common.totals[ResourcePool::ObjectBytes as usize])
    }
}

impl TenantAccount {
    /// The same tenant with no limits but that for objects, which would otherwise exhaust the memory.
    pub fn only_for_objects(self) -> Self {
        Self { only_for_objects: true, ..self }
    }

    /// The same tenant with all limits, also without authentication.
    pub fn in_every_mode(self) -> Self {
        Self { only_for_objects: false, ..self }
    }

    fn limited(&self) -> Option<&Arc<Holder>> {
        self.holder.as_ref().filter(|_| !self.only_for_objects)
    }

    /// # Errors
    /// Beyond the tenant's share: TOO_MANY_STREAMS for a stream, otherwise BUSY.
    pub fn charge(&self, object: ClientObject) -> Result<ObjectCharge, Refusal> {
        self.charge_sparing(object, || false)
    }

    /// As [`Self::charge`], but exceeds the share for an object that `is_spared`.
    pub(crate) fn charge_sparing(
        &self,
        object: ClientObject,
        is_spared: impl FnOnce() -> bool,
    ) -> Result<ObjectCharge, Refusal> {
        if let Some(holder) = &self.holder {
            if !holder.take(ResourcePool::ObjectBytes, object.bytes()) {
                if !holder.has_few_objects() && !is_spared() {
                    return Err(holder.refuse(object));
                }
                holder.add(ResourcePool::ObjectBytes, object.bytes());
            }
            holder.objects[object as usize].fetch_add(object.bytes(), SeqCst);
        }
        Ok(ObjectCharge { holder: self.holder.clone(), object })
    }

    pub fn name(&self) -> &str {
        self.holder.as_ref().map_or("", |holder| &holder.name)
    }

    pub fn is_limited(&self) -> bool {
        self.limited().is_some()
    }

    /// This tenant if it has a share of its own, and otherwise its protocol's.
    #[must_use]
    pub fn limited_or(self, of_protocol: impl FnOnce() -> Self) -> Self {
        if self.is_limited() { self } else { of_protocol() }
    }

    /// None if it would have to wait, or other requests of this tenant are waiting.
    pub fn try_take(&self, pool: ResourcePool, amount: u64) -> Option<SharePermit> {
        let takes = |holder: &Arc<Holder>| {
            holder.waiters[pool as usize].load(SeqCst) == 0 && holder.take(pool, amount)
        };
        self.limited().is_none_or(takes).then(|| SharePermit { of: self.clone(), pool, amount })
    }

    /// Takes from a pool that has no waiting queue.
    ///
    /// # Errors
    /// TOO_MANY_STREAMS or BUSY.
    pub fn take_now(&self, pool: ResourcePool, amount: u64) -> Result<SharePermit, Refusal> {
        if let Some(holder) = self.limited().filter(|holder| !holder.take(pool, amount)) {
            holder.common.reached.inc();
            let (reason, what) = match pool {
                ResourcePool::Streams => (Reason::TooManyStreams, "streams"),
                ResourcePool::Connections => (Reason::Busy, "connections"),
                _ => (Reason::Busy, "memory"),
            };
            return Err(Refusal::new(
                reason,
                format!("{} has its fair share of this broker's {what}", holder.name),
            ));
        }
        Ok(SharePermit { of: self.clone(), pool, amount })
    }

    /// Waits only behind other requests of this tenant. Cancel-safe.
    pub async fn take(&self, pool: ResourcePool, amount: u64) -> SharePermit {
        if let Some(share) = self.try_take(pool, amount) {
            return share;
        }
        if let Some(holder) = self.limited() {
            holder.common.reached.inc();
            let _of_tenant = Waiter::among(&holder.waiters[pool as usize]);
            let _of_all = Waiter::among(&holder.common.waiters[pool as usize]);
            let _first = holder.queues[pool as usize].lock().await;
            loop {
                let freed = pin!(holder.common.freed[pool as usize].notified());
                if holder.take(pool, amount) {
                    break;
                }
                freed.await;
            }
        }
        SharePermit { of: self.clone(), pool, amount }
    }

    /// Whether the tenant has so many bytes in the bookies' queues that other publishing tenants would wait behind them.
    pub fn is_ahead(&self) -> bool {
        self.limited().is_some_and(|holder| {
            let common = &holder.common;
            holder.held[ResourcePool::PublishBytes as usize].load(SeqCst)
                > common.pipelined_bytes.saturating_mul(holder.weight)
                && common.now_ms() < common.compete_until_ms.load(SeqCst)
        })
    }
}

impl SharePermit {
    pub fn tenant(&self) -> &TenantAccount {
        &self.of
    }

    pub(super) fn amount(&self) -> u64 {
        self.amount
    }

    /// Releases all but this amount.
    pub(super) fn shrink_to(&mut self, amount: u64) {
        let excess = self.amount.saturating_sub(amount);
        self.amount -= excess;
        drop(Self { of: self.of.clone(), pool: self.pool, amount: excess });
    }
}

impl Drop for SharePermit {
    fn drop(&mut self) {
        if let Some(holder) = self.of.limited() {
            holder.release(self.pool, self.amount);
        }
    }
}

impl ObjectCharge {
    pub fn is_for(&self, tenant: &TenantAccount) -> bool {
        self.holder.as_ref().map(Arc::as_ptr) == tenant.holder.as_ref().map(Arc::as_ptr)
    }
}

impl Drop for ObjectCharge {
    fn drop(&mut self) {
        if let Some(holder) = &self.holder {
            holder.objects[self.object as usize].fetch_sub(self.object.bytes(), SeqCst);
            holder.release(ResourcePool::ObjectBytes, self.object.bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{iter::from_fn, time::Duration};

    use futures::{FutureExt, poll};

    use super::*;

    fn tenants() -> [TenantAccount; 3] {
        let limits = BrokerLimits {
            broker_bytes_max: 9_000,
            objects_bytes_max: 900 * ClientObject::Channel.bytes(),
            pipelined_bytes: 100,
            weights: [("heavy".into(), 3)].into(),
            ..BrokerLimits::default()
        };
        let shares = TenantShares::new(&limits, &BrokerMetrics::default());
        ["light", "heavy", "quiet"].map(|name| shares.of(name))
    }

    fn all(tenant: &TenantAccount) -> impl Iterator<Item = SharePermit> {
        from_fn(|| tenant.try_take(ResourcePool::PublishBytes, 1))
    }

    #[test]
    fn one_tenant_gets_most_and_two_share_by_weight_leaving_capacity_for_a_third() {
        let [light, heavy, quiet] = tenants();
        let mut floods = [(&light, all(&light).collect::<Vec<_>>()), (&heavy, Vec::new())];
        assert_eq!(floods[0].1.len(), 8_000);
        for _ in 0..10_000 {
            for (tenant, held) in &mut floods {
                held.pop();
                held.extend(all(tenant));
            }
        }
        assert_eq!((10.0 * floods[1].1.len() as f64 / floods[0].1.len() as f64).round(), 30.0);
        assert!(all(&quiet).collect::<Vec<_>>().len() > 200);
    }

    #[test]
    fn objects_of_all_kinds_share_one_budget_and_the_largest_tenant_is_refused_first() {
        let [leaky, _, quiet] = tenants().map(TenantAccount::only_for_objects);
        let mut leaked: Vec<_> = from_fn(|| leaky.charge(ClientObject::Channel).ok()).collect();
        assert_eq!(leaked.len(), 800);
        assert_eq!(leaky.charge(ClientObject::Stream).unwrap_err().reason, Reason::TooManyStreams);
        assert_eq!(leaky.charge(ClientObject::Connection).unwrap_err().reason, Reason::Busy);
        assert!(leaky.charge_sparing(ClientObject::Connection, || true).is_ok());
        assert!(from_fn(|| quiet.charge(ClientObject::Stream).ok()).collect::<Vec<_>>().len() > 20);
        leaked.pop();
        assert!(leaky.charge(ClientObject::Channel).is_ok());
        assert!(!leaky.is_limited());
    }

    #[test]
    fn a_small_tenant_gets_objects_after_many_have_leaked_but_the_total_stays_bounded() {
        let limits = BrokerLimits { objects_bytes_max: 128 << 20, ..BrokerLimits::default() };
        let shares = TenantShares::new(&limits, &BrokerMetrics::default());
        let leak = |number: usize| {
            let tenant = shares.of(&number.to_string());
            from_fn(|| tenant.charge(ClientObject::Channel).ok()).collect::<Vec<_>>()
        };
        let leaked: Vec<_> = (0..100).map(leak).collect();
        assert_eq!((leaked[10].len(), leaked[99].len()), (128, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_waits_by_itself_and_is_held_back_only_while_others_publish() {
        let [light, _, quiet] = tenants();
        let held = light.take(ResourcePool::PublishBytes, 7_000).await;
        let mut waits = pin!(light.take(ResourcePool::PublishBytes, 2_000));
        assert!(
            poll!(&mut waits).is_pending() && all(&light).next().is_none() && !light.is_ahead()
        );
        assert!(
            quiet.take(ResourcePool::PublishBytes, 10).now_or_never().is_some() && light.is_ahead()
        );
        tokio::time::advance(Duration::from_millis(COMPETE_MS)).await;
        assert!(!light.is_ahead());
        drop(held);
        assert!(poll!(waits).is_ready());
    }
}
