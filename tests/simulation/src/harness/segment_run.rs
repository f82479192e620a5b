//! The second layer: a segment whose owners replace each other while producers, consumers and helpers go on, and all parts fail.
//! Claims are only a hint (O1), so here every owner holds the same one.
//!
//! Strangers publish as well: more producers than the segment may remember, each of which comes, publishes and leaves. And most
//! owners load with a wall clock that is wrong by days, under a policy that trims messages after half a day.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use geminga_managed_ledger::entry_header::HEADER_BYTES_MAX;
use geminga_managed_ledger::{
    Claim, LoadError, ManagedLedger, ManagedLedgerMetrics, ManagedLedgers, ManagedLedgersParts,
    Origin, ProducerIdentity, ProducerOpen, PublishBatch, PublishError, SettleError, Settlement,
    Start, Status, StoredBatch, TierPolicy,
};
use geminga_metadata::{LeaseStatus, Op, SharedStore, Txn, TxnOutcome, keys};
use geminga_proto::{
    FEATURE_LEVEL,
    ids::{Bundle, Offset, SegmentId, SubscriptionId, TopicId},
    names::{ProducerName, SubscriptionName},
    storage::v1::SubscriptionValue,
    v1::RecordIndex,
};
use geminga_runtime::{budget::ByteBudget, clock::Clock, random::Random};
use prost::Message;
use tokio::time::{Instant, sleep, timeout};

use super::{
    coverage::Seen,
    history::{CursorShown, Event, Hash, LogBatch},
    plan::SegmentPlan,
    world::{ClientNode, World},
};

/// Longest time that anything may take after all is healed (I20), virtual time.
const HEALED_TIMEOUT: Duration = Duration::from_secs(300);
/// The callers' timeout for an answer; the owner may be paused.
pub(super) const CALLER_TIMEOUT: Duration = Duration::from_secs(40);

/// The segment, as its callers see it. Actors hold it in an `Arc`.
pub(crate) struct Segment {
    pub(super) world: Arc<World>,
    pub(super) plan: SegmentPlan,
    id: SegmentId,
    claim: Claim,
    budget: ByteBudget,
    owners: AtomicU32,
    serving: Mutex<Vec<Serving>>,
    strangers: tokio::sync::Mutex<Vec<Producer>>,
}

/// Feature levels that segments differ by, from 0 on.
const SEGMENT_LEVELS: u64 = 6;
/// Producers that the segment may forget.
const STRANGERS: u64 = 6;
/// Most strangers that it remembers at once.
const STRANGERS_KNOWN: usize = 3;
/// The error of the clock, in milliseconds.
const WRONG_MS: i64 = 2 * 24 * 3_600_000;

/// A load that succeeded.
#[derive(Clone)]
pub(super) struct Serving {
    pub(super) owner: u32,
    pub(super) ledger: ManagedLedger,
    lease_status: LeaseStatus,
}

impl Segment {
    /// Creates the segment, with its claim.
    pub(crate) async fn create(world: &Arc<World>, mut plan: SegmentPlan) -> Arc<Self> {
        let id = SegmentId { topic: TopicId(1), segment: 0 };
        let key = keys::owner(Bundle(0));
        plan.config.producers_max = plan.producers as usize + STRANGERS_KNOWN;
        plan.config.name_idle_min = Duration::ZERO;
        // The producers' names belong to a subscription, so they are never forgotten in favour of strangers.
        let job = keys::subscription(id.topic, &SubscriptionName::parse("job").expect("legal"));
        let value = SubscriptionValue { format: 1, id: 1, ..SubscriptionValue::default() };
        let txn = Txn::new()
            .then(ManagedLedgers::initial_list(id))
            .then(Op::put(key.clone(), "everyone"))
            .then(Op::put(job, value.encode_to_vec()));
        let outcome = world.observed.txn(txn).await.expect("the store below its faults works");
        let TxnOutcome::Done(create_revision) = outcome else {
            unreachable!("nothing is compared")
        };
        let segment = Arc::new(Self {
            world: Arc::clone(world),
            plan,
            id,
            claim: Claim { key, create_revision },
            budget: ByteBudget::new(1 << 30),
            owners: AtomicU32::new(1),
            serving: Mutex::default(),
            strangers: tokio::sync::Mutex::default(),
        });
        let strangers = (0..STRANGERS).map(|n| Producer::stranger(&segment, n)).collect();
        *segment.strangers.lock().await = strangers;
        segment
    }

    pub(super) fn id(&self) -> SegmentId {
        self.id
    }

    /// The segment over a store that was restored: its owners are counted on.
    pub(super) async fn restored(&self, store: &SharedStore, generation: u8) -> Arc<Self> {
        let mut plan = self.plan.clone();
        plan.config.generation = generation;
        let put = Txn::new().then(Op::put(self.claim.key.clone(), "everyone"));
        let Ok(TxnOutcome::Done(create_revision)) = store.txn(put).await else {
            unreachable!("nothing is compared, and the store works")
        };
        Arc::new(Self {
            world: Arc::clone(&self.world),
            plan,
            id: self.id,
            claim: Claim { create_revision, ..self.claim.clone() },
            budget: ByteBudget::new(1 << 30),
            owners: AtomicU32::new(self.owners.load(Ordering::Relaxed) + 1_000),
            serving: Mutex::default(),
            strangers: tokio::sync::Mutex::default(),
        })
    }

    /// Drops the strangers at the end of a run: they and the segment hold each other.
    pub(crate) async fn forget_strangers(&self) {
        self.strangers.lock().await.clear();
    }

    /// Strangers publish to this owner, one after the other, until one is not served.
    async fn receive_strangers(self: Arc<Self>, serving: Serving) {
        let mut strangers = self.strangers.lock().await;
        for stranger in strangers.iter_mut() {
            if !stranger.visit(&serving).await {
                return;
            }
        }
        strangers.rotate_left(1);
    }

    fn key(&self) -> (u64, u32) {
        (self.id.topic.0, self.id.segment)
    }

    pub(super) fn factory(&self, node: &ClientNode) -> ManagedLedgers {
        let ledgers = ManagedLedgers::new(ManagedLedgersParts {
            client: node.client.clone(),
            store: Arc::new(node.store.clone()),
            clock: self.world.shared_clock(),
            random: self.world.random.fork(),
            tasks: node.tasks.clone(),
            config: self.plan.config.clone(),
            metrics: ManagedLedgerMetrics::default(),
            cold: None,
        });
        // Some owners run in the middle of an upgrade (U2).
        let from = self.plan.level_min;
        let level = from + self.world.random.below(SEGMENT_LEVELS - from);
        let level = if level == SEGMENT_LEVELS - 1 { FEATURE_LEVEL } else { level as u32 };
        ledgers.feature_level().store(level, Ordering::Relaxed);
        ledgers
    }

    /// Takes the segment over, and records what the owner finds.
    pub(super) async fn load(
        &self,
        node: &ClientNode,
        ledgers: &ManagedLedgers,
    ) -> Result<Serving, LoadError> {
        let owner = self.owners.fetch_add(1, Ordering::Relaxed);
        let history = &self.world.history;
        history.record(Event::LoadBegun { segment: self.key(), owner });
        node.store.loads(true);
        let loaded = ledgers.load(self.id, self.claim.clone(), Origin::default()).await;
        node.store.loads(false);
        let ledger = loaded?;
        history.saw(Seen::Takeover);
        history.note(format!("owner {owner} serves in epoch {}", ledger.epoch()));
        let serving = Serving { owner, ledger, lease_status: node.lease_status.clone() };
        for subscription in 0..self.plan.subscriptions {
            self.show_cursor(&serving, subscription);
        }
        let mut all = self.serving.lock().expect("no panic in here");
        all.retain(|serving| *serving.ledger.status().borrow() == Status::Serving);
        if !all.is_empty() {
            history.saw(Seen::StaleOwnerAnswered);
        }
        history.saw_if(all.iter().any(|one| !one.lease_status.confirmed()), Seen::TakenProvisional);
        all.push(serving.clone());
        Ok(serving)
    }

    fn show_cursor(&self, serving: &Serving, subscription: u64) {
        let shown = serving.ledger.cursor(SubscriptionId(subscription)).map(|view| CursorShown {
            next: view.mark_delete_next.0,
            holes: view.holes.iter().map(|(first, last)| (first.0, last.0)).collect(),
        });
        let (segment, epoch, owner) = (self.key(), serving.ledger.epoch().0, serving.owner);
        self.world.history.record(Event::CursorSeen { segment, epoch, owner, subscription, shown });
    }

    /// An owner that serves, or believes that it does.
    fn pick(&self, random: &Random) -> Option<Serving> {
        let all = self.serving.lock().expect("no panic in here");
        let stale = random.chance(0.2).then(|| random.below(all.len().max(1) as u64) as usize);
        all.get(stale.unwrap_or_else(|| all.len().saturating_sub(1))).cloned()
    }
}

/// An owner: takes the segment, keeps it for a while, then loses it, gives it back or dies.
pub(crate) async fn own(segment: Arc<Segment>, node: ClientNode, random: Random, until: Instant) {
    let history = segment.world.history.clone();
    let ledgers = segment.factory(&node);
    let mut n = node.number;
    while Instant::now() < until {
        n += 1;
        sleep(Duration::from_millis(random.below(segment.plan.takeover_ms + 1))).await;
        node.lease_status.until_confirmed().await;
        let wrong_ms = [0, WRONG_MS, -WRONG_MS][(n % 3) as usize];
        segment.world.clock.jump(wrong_ms);
        let _right_again = SetRight { segment: Arc::clone(&segment), wrong_ms };
        let serving = match segment.load(&node, &ledgers).await {
            Ok(serving) => serving,
            Err(error) => {
                history.note(format!("client {} does not load: {error}", node.number));
                continue;
            }
        };
        // No run lasts half a day, so nothing may be trimmed by this policy.
        let half_a_day_ms = Some(12 * 3_600_000);
        let (ttl_ms, retention_ms) = (half_a_day_ms, half_a_day_ms);
        serving.ledger.set_policy(TierPolicy { ttl_ms, retention_ms, ..TierPolicy::default() });
        node.tasks.spawn("strangers", Arc::clone(&segment).receive_strangers(serving.clone()));
        let mut status = serving.ledger.status();
        let kept = Duration::from_millis(random.below(4 * segment.plan.takeover_ms + 1));
        let ended = async {
            status
                .wait_for(|status| *status != Status::Serving)
                .await
                .ok()
                .map(|status| status.clone())
        };
        if let Ok(Some(status)) = timeout(kept, ended).await {
            if matches!(status, Status::Fenced(_)) {
                history.saw(Seen::OwnerFenced);
                history.saw_if(!node.lease_status.confirmed(), Seen::FencedProvisional);
            }
            history.note(format!("owner {}: {status:?}", serving.owner));
            continue;
        }
        match random.below(5) {
            0 => {
                let closed = timeout(CALLER_TIMEOUT, serving.ledger.close()).await.is_ok();
                history.saw_if(closed, Seen::OwnerClosed);
            }
            1 => {
                history.saw(Seen::ClientKilled);
                history.note(format!("client {} is killed", node.number));
                node.tasks.abort();
                return;
            }
            _ => {} // serves on until another owner takes over
        }
    }
}

/// Sets the clock right when it is dropped.
struct SetRight {
    segment: Arc<Segment>,
    wrong_ms: i64,
}

impl Drop for SetRight {
    fn drop(&mut self) {
        self.segment.world.clock.jump(-self.wrong_ms);
    }
}

/// Keys of a producer's messages.
const KEYS: u64 = 6;
/// One batch in this many has a header of the largest size.
const LARGE_HEADERS: u64 = 199;

/// A batch as it was cut; it never changes (DD3).
struct Cut {
    low: u64,
    high: u64,
    payload: Bytes,
    index: RecordIndex,
    stored: bool,
    sent: bool,
}

/// A named producer. It repeats a batch of unknown outcome until it is stored.
pub(crate) struct Producer {
    segment: Arc<Segment>,
    name: String,
    random: Random,
    stream: u64,
    cuts: Vec<Cut>,
    /// For a stranger: how often it began anew after it was forgotten.
    lives: Option<u64>,
}

impl Producer {
    /// A producer that has sent nothing yet.
    pub(crate) fn new(segment: &Arc<Segment>, number: u64, random: Random) -> Self {
        Self {
            segment: Arc::clone(segment),
            name: format!("p~1~{number}"),
            random,
            stream: 0,
            cuts: Vec::new(),
            lives: None,
        }
    }

    /// A producer that may be forgotten while it is away. Its random numbers are its own.
    fn stranger(segment: &Arc<Segment>, number: u64) -> Self {
        let stranger = Self::new(segment, number, Random::from_seed(number));
        Self { name: format!("stranger-{number}"), lives: Some(0), ..stranger }
    }

    /// The name in its messages. A stranger that begins anew counts as another producer.
    fn label(&self) -> String {
        self.lives.map_or_else(|| self.name.clone(), |life| format!("{}/{life}", self.name))
    }

    /// Opens, publishes a little, and leaves. False: no owner served it.
    async fn visit(&mut self, serving: &Serving) -> bool {
        if !self.open(serving).await {
            return false;
        }
        self.round(serving).await;
        serving.ledger.producer_gone(&Bytes::from(self.name.clone()), self.stream);
        true
    }

    /// Publishes until the time is over; returns itself.
    pub(crate) async fn run(mut self, until: Instant) -> Self {
        while Instant::now() < until && self.cuts.len() < self.segment.plan.steps {
            sleep(Duration::from_millis(self.random.below(self.segment.plan.gap_ms + 1))).await;
            let Some(serving) = self.segment.pick(&self.random) else { continue };
            if !self.open(&serving).await {
                continue;
            }
            for _ in 0..1 + self.random.below(8) {
                if Instant::now() >= until || !self.round(&serving).await {
                    break;
                }
            }
        }
        self
    }

    /// Opens a stream. True if the owner knows everything that was acknowledged.
    async fn open(&mut self, serving: &Serving) -> bool {
        self.stream += 1;
        let name = ProducerName::parse(&self.name).expect("a legal name");
        let open = ProducerOpen::shared(ProducerIdentity::Named(name), self.stream);
        let opened = timeout(CALLER_TIMEOUT, serving.ledger.open_producer(open)).await;
        let Ok(Ok(opened)) = opened else { return false };
        let (segment, owner, persisted) = (self.segment.key(), serving.owner, opened.persisted);
        if persisted == 0
            && let Some(life) = self.lives.as_mut()
        {
            *life += 1;
            self.cuts.clear();
        }
        let producer = self.label();
        self.segment.world.history.record(Event::ProducerOpened {
            segment,
            owner,
            producer,
            persisted,
        });
        for i in 0..self.cuts.len() {
            if self.cuts[i].high <= persisted && !self.cuts[i].stored {
                self.stored(serving, i, None, true);
            }
        }
        // An owner that was replaced may know less; one that loads later may not.
        self.cuts.iter().all(|cut| !cut.stored || cut.high <= persisted)
    }

    fn stored(&mut self, serving: &Serving, cut: usize, offset: Option<u64>, duplicate: bool) {
        self.cuts[cut].stored = true;
        if !serving.lease_status.confirmed() {
            self.segment.world.history.saw(Seen::PublishedProvisional);
        }
        self.segment.world.history.record(Event::Published {
            segment: self.segment.key(),
            epoch: serving.ledger.epoch().0,
            owner: serving.owner,
            producer: self.label(),
            high: self.cuts[cut].high,
            offset,
            duplicate,
            payload: Hash::of(&self.cuts[cut].payload),
        });
    }

    /// Sends some batches, from the first one that is not stored; one may be left out, one may be sent twice. False: the stream
    /// must be opened again.
    async fn round(&mut self, serving: &Serving) -> bool {
        let history = self.segment.world.history.clone();
        let first = self.cuts.iter().position(|cut| !cut.stored).unwrap_or(self.cuts.len());
        let mut sent = Vec::new();
        for i in first..first + 1 + self.random.below(self.segment.plan.outstanding) as usize {
            self.cut_up_to(i);
            if self.random.chance(0.05) {
                continue; // lost on its way: the next batch must be refused (DD5)
            }
            for _ in 0..if self.random.chance(0.1) { 2 } else { 1 } {
                if std::mem::replace(&mut self.cuts[i].sent, true) {
                    history.saw(Seen::BatchRepeated);
                }
                sent.push((i, serving.ledger.publish(self.batch(i))));
            }
            if self.random.chance(0.1) {
                sleep(Duration::from_millis(self.random.below(50))).await;
            }
        }
        let mut going_on = true;
        for (i, outcome) in sent {
            let Ok(outcome) = timeout(CALLER_TIMEOUT, outcome).await else { return false };
            match outcome {
                Ok(stored) => self.stored(
                    serving,
                    i,
                    stored.base_offset.map(|offset| offset.0),
                    stored.duplicate,
                ),
                Err(PublishError::OutOfSequence { .. }) => history.saw(Seen::OutOfSequence),
                Err(
                    error @ (PublishError::SequenceConflict
                    | PublishError::Invalid(_)
                    | PublishError::TooLarge { .. }),
                ) => {
                    history.fail(
                        "DD3",
                        format!(
                            "batch {} of {} was refused: {error}",
                            self.cuts[i].high, self.name
                        ),
                    );
                    return false;
                }
                Err(error) => {
                    if error == PublishError::Fenced {
                        history.saw(Seen::PublishIndeterminate);
                    }
                    history.note(format!("batch {} of {}: {error}", self.cuts[i].high, self.name));
                    going_on = false;
                }
            }
        }
        going_on
    }

    fn cut_up_to(&mut self, cut: usize) {
        while self.cuts.len() <= cut {
            // Sequences may have gaps; a batch is a run of them.
            let before = self.cuts.last().map_or(0, |cut| cut.high);
            let low = before + 1 + if self.random.chance(0.1) { self.random.below(3) } else { 0 };
            let high = low + self.random.below(3);
            let payload = format!(
                "{} {low}-{high} {}",
                self.label(),
                ".".repeat(self.random.below(60) as usize)
            );
            let index = self.index(low, high);
            let payload = payload.into();
            self.cuts.push(Cut { low, high, payload, index, stored: false, sent: false });
        }
    }

    /// Keys and times of the messages, if the run has any.
    fn index(&self, low: u64, high: u64) -> RecordIndex {
        if !self.segment.plan.keyed {
            let large = low % LARGE_HEADERS == LARGE_HEADERS / 2;
            let hashes = if large { (HEADER_BYTES_MAX - 600) / 4 } else { 0 };
            return RecordIndex { key_hash: vec![7; hashes], ..RecordIndex::default() };
        }
        let now = self.segment.world.clock.now().0;
        let due =
            |number: u64| if number.is_multiple_of(4) { now + number * 7_919 % 20_000 } else { 0 };
        RecordIndex {
            key_hash: (low..=high).map(|number| (number % KEYS) as u32 * (u32::MAX / 7)).collect(),
            has_key: Vec::new(),
            deliver_at_ms: (low..=high).map(due).collect(),
            ..RecordIndex::default()
        }
    }

    fn batch(&self, cut: usize) -> PublishBatch {
        let prev = cut.checked_sub(1).map_or(0, |before| self.cuts[before].high);
        let Cut { low, high, payload, index, .. } = &self.cuts[cut];
        PublishBatch {
            producer: Bytes::from(self.name.clone()),
            stream_number: self.stream,
            connection: 0,
            prev,
            lo: *low,
            hi: *high,
            count: (high - low + 1) as u32,
            format: 1,
            codec: 0,
            uncompressed_size: payload.len() as u32,
            index: index.clone(),
            payload: payload.clone(),
            expected_offset: None,
            layout_epoch: 0,
            addressee: None,
            divisible_bytes: None,
            txn: None,
            checkpoint: Bytes::new(),
            // Of a later version, and longer than any reader takes.
            traceparent: match *low % LARGE_HEADERS {
                40 => format!("cc-{:032x}-{:016x}-01-{}", 1, 1, "x".repeat(HEADER_BYTES_MAX)),
                _ => String::new(),
            },
            trace: None,
            permit: self
                .segment
                .budget
                .try_acquire(payload.len() as u64)
                .expect("the budget is large"),
        }
    }
}

/// A consumer of a subscription: reads somewhere, and settles some of it in any order.
pub(crate) async fn consume(
    segment: Arc<Segment>,
    subscription: u64,
    random: Random,
    until: Instant,
) {
    for _ in 0..2 * segment.plan.steps {
        if Instant::now() >= until {
            return;
        }
        sleep(Duration::from_millis(random.below(2 * segment.plan.gap_ms + 1))).await;
        let Some(serving) = segment.pick(&random) else { continue };
        consume_some(&segment, &serving, subscription, &random).await;
    }
}

/// Cuts all owners from the store once, so that none takes over, and publishes or consumes until they are provisional (O3). Random
/// faults seldom leave an owner in that state for long.
pub(crate) async fn work_in_outage(
    segment: Arc<Segment>,
    owners: Vec<ClientNode>,
    random: Random,
    until: Instant,
) {
    const PAUSE: Duration = Duration::from_millis(400);
    let publishes = random.chance(0.3);
    let work = async |serving: &Serving| match publishes {
        true => Arc::clone(&segment).receive_strangers(serving.clone()).await,
        false => consume_some(&segment, serving, 0, &random).await,
    };
    // Only an owner with open ledgers can go on without the store.
    let serving = loop {
        sleep(PAUSE).await;
        if Instant::now() >= until {
            return;
        }
        let Some(serving) = segment.pick(&random) else { continue };
        work(&serving).await;
        if *serving.ledger.status().borrow() == Status::Serving {
            break serving;
        }
    };
    segment.world.history.note("cut all owners from the store");
    owners.iter().for_each(|owner| owner.store.set_partitioned(true));
    let end = until.min(Instant::now() + 20 * PAUSE);
    while Instant::now() < end {
        sleep(PAUSE).await;
        work(&serving).await;
    }
    owners.iter().for_each(|owner| owner.store.set_partitioned(false));
}

async fn consume_some(segment: &Segment, serving: &Serving, subscription: u64, random: &Random) {
    let id = SubscriptionId(subscription);
    if serving.ledger.cursor(id).is_none() {
        let made = timeout(CALLER_TIMEOUT, serving.ledger.create_cursor(id, Start::Earliest)).await;
        if !matches!(made, Ok(Ok(()))) {
            return;
        }
        segment.world.history.record(Event::CursorMade { segment: segment.key(), subscription });
    }
    let next = serving.ledger.cursor(id).map_or(0, |view| view.mark_delete_next.0);
    let from = if random.chance(0.8) { next } else { random.below(next + 1) };
    let read = timeout(CALLER_TIMEOUT, serving.ledger.read(Offset(from), 2_000, 50)).await;
    let Ok(Ok(batches)) = read else { return };
    for batch in &batches {
        let batch = seen(batch);
        segment.world.history.record(Event::BatchRead { segment: segment.key(), batch });
    }
    let Some(end) = batches.last().map(|batch| batch.base_offset.0 + u64::from(batch.header.count))
    else {
        return;
    };
    for _ in 0..1 + random.below(3) {
        settle_some(segment, serving, subscription, from, end, random).await;
    }
}

async fn settle_some(
    segment: &Segment,
    serving: &Serving,
    subscription: u64,
    from: u64,
    end: u64,
    random: &Random,
) {
    let history = &segment.world.history;
    let first = from + random.below(end - from);
    let last = first + random.below((end - first).min(5));
    // An UpTo settles everything below as well, also what lies before `from`.
    let (settlement, first) = if random.chance(0.4) {
        (Settlement::UpTo(Offset(last)), 0)
    } else {
        (Settlement::Accept(vec![(Offset(first), Offset(last))]), first)
    };
    let key = segment.key();
    let asked = history.record(Event::SettleAsked { segment: key, subscription, first, last });
    match timeout(CALLER_TIMEOUT, serving.ledger.settle(SubscriptionId(subscription), settlement))
        .await
    {
        Ok(Ok(next)) => {
            history.saw_if(!serving.lease_status.confirmed(), Seen::SettledProvisional);
            let (epoch, owner, next) = (serving.ledger.epoch().0, serving.owner, next.0);
            history.record(Event::Settled {
                segment: key,
                epoch,
                owner,
                subscription,
                asked,
                first,
                last,
                next,
            });
        }
        Ok(Err(error)) => {
            if error == SettleError::Fenced {
                history.saw(Seen::SettleIndeterminate);
            }
            history
                .note(format!("settle {first} to {last} of subscription {subscription}: {error}"));
        }
        Err(_) => history
            .note(format!("settle {first} to {last} of subscription {subscription}: no answer")),
    }
}

fn seen(batch: &StoredBatch) -> LogBatch {
    let said_by = batch.payload.split(|byte| *byte == b' ').next().unwrap_or_default();
    let producer = String::from_utf8_lossy(said_by).into_owned();
    let sent = batch.header.producer.as_ref();
    let (low, high) = sent.map_or((0, 0), |sent| (sent.lo_sequence, sent.hi_sequence));
    let (offset, count) = (batch.base_offset.0, u64::from(batch.header.count));
    LogBatch { offset, count, producer, low, high, payload: Hash::of(&batch.payload) }
}

/// After all is healed one more owner takes the segment, finds everything, and serves (I16, I20). A load that another owner had
/// begun may still take it away; then it loads again.
pub(crate) async fn inspect(
    segment: &Arc<Segment>,
    node: &ClientNode,
    mut producers: Vec<Producer>,
) {
    let history = &segment.world.history;
    let ledgers = segment.factory(node);
    let deadline = Instant::now() + HEALED_TIMEOUT;
    while history.violation().is_none() {
        match segment.load(node, &ledgers).await {
            Ok(serving) => match inspect_once(segment, &serving, &mut producers).await {
                Ok(()) => return,
                Err((invariant, what)) if Instant::now() > deadline || invariant != "I20" => {
                    return history.fail(invariant, what);
                }
                Err((_, what)) => history.note(format!("once more: {what}")),
            },
            Err(error) if Instant::now() > deadline => {
                return history.fail(
                    "I20",
                    format!("the segment does not load though all is healed: {error}"),
                );
            }
            Err(error) => history.note(format!("not loaded yet: {error}")),
        }
        sleep(Duration::from_millis(500)).await;
    }
}

type Broken = (&'static str, String);

async fn inspect_once(
    segment: &Arc<Segment>,
    serving: &Serving,
    producers: &mut [Producer],
) -> Result<(), Broken> {
    let history = &segment.world.history;
    for producer in producers {
        if !producer.open(serving).await {
            return Err((
                "I20",
                format!("the owner does not know all batches of {}", producer.name),
            ));
        }
        // The batches that are not stored yet, and one more.
        let wanted =
            producer.cuts.iter().position(|cut| !cut.stored).unwrap_or(producer.cuts.len()) + 1;
        while producer.cuts.iter().take_while(|cut| cut.stored).count() < wanted {
            if !producer.round(serving).await {
                return Err(("I20", format!("{} cannot publish", producer.name)));
            }
        }
    }
    // However many strangers came, a new one is let in.
    for number in 0..2 * STRANGERS {
        let name = format!("last-{number}-of-{}", serving.owner);
        let mut last = Producer { name, ..Producer::stranger(segment, number) };
        if !last.visit(serving).await {
            return Err(("I20", format!("{} is not let in", last.name)));
        }
    }
    let (first, end) = (serving.ledger.first_offset().0, serving.ledger.next_offset().0);
    let mut batches: Vec<LogBatch> = Vec::new();
    let mut next = first;
    while next < end {
        let read = serving.ledger.read(Offset(next), 5_000, 100).await;
        let read =
            read.map_err(|error| ("I20", format!("offset {next} cannot be read: {error}")))?;
        batches.extend(read.iter().map(seen));
        let after = batches.last().map_or(first, |batch| batch.offset + batch.count);
        if after <= next {
            return Err(("I11", format!("a read from {next} to {end} gave what ends at {after}")));
        }
        next = after;
    }
    history.record(Event::LogRead { segment: segment.key(), first, end, batches });
    let random = segment.world.random.fork();
    for subscription in 0..segment.plan.subscriptions {
        let made =
            serving.ledger.create_cursor(SubscriptionId(subscription), Start::Earliest).await;
        made.map_err(|error| ("I20", format!("no cursor: {error}")))?;
        settle_some(segment, serving, subscription, first, end, &random).await;
    }
    serving.ledger.close().await;
    Ok(())
}
