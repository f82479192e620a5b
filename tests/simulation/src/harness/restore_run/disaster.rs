//! The layer "disasters": a topic lives on after its backup, with trims, compactions, offloads whose objects rot, and the bookies' GC.
//! Then etcd is lost or rolled back to a snapshot, and the operator restores it, perhaps with one bookie away and another in limbo.
//!
//! It checks what docs/operate/backup.md promises: the restore ends without `--accept-loss`, every message that was not acked and every key of a
//! compacted topic is there, no offset is given twice, and the subscription gets what is published next.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use geminga_broker::restore;
use geminga_ledger::Quorum;
use geminga_managed_ledger::{
    ManagedLedger, ManagedLedgers, ProducerIdentity, ProducerOpen, PublishBatch, Settlement, Start,
    TierPolicy, salvage::SalvageParts,
};
use geminga_metadata::{Backup, MemoryStore, Op, Txn, keys};
use geminga_proto::{
    ids::{Offset, SubscriptionId},
    names::{ProducerName, SubscriptionName},
    storage::v1::{self as wire, subscription_value::State},
    v1::{Record, RecordBatch, RecordIndex},
};
use geminga_runtime::{budget::ByteBudget, random::Random};
use prost::Message;
use tokio::time::{sleep, timeout};

use super::{
    put, read_backup,
    site::{Process, SEGMENT, Site},
};
use crate::harness::{coverage::Seen, world::World};

const SUBSCRIPTION: SubscriptionId = SubscriptionId(1);
/// A subscription that is made just before the disaster.
const LATE: SubscriptionId = SubscriptionId(2);
const KEYS: u64 = 12;
/// Longer than a lease lasts.
const LEASE_OVER: Duration = Duration::from_secs(8);
/// A run that takes longer is stuck; virtual time.
const RUN_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The rule that is broken, and how.
type Broken = (&'static str, String);

fn stuck(error: impl std::fmt::Display) -> Broken {
    ("I20", error.to_string())
}

fn require(holds: bool, rule: &'static str, what: impl FnOnce() -> String) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err((rule, what())) }
}

#[derive(Debug)]
struct Plan {
    bookies: usize,
    compacts: bool,
    /// Bookie 0 is damaged before the backup.
    limbo: bool,
    /// The last bookie is away during the restore.
    one_away: bool,
    /// Bookies keep deleted ledgers for this backup, as for the newest one that brokers wrote.
    is_newest: bool,
    /// etcd comes back from its own snapshot, not empty.
    rolled_back: bool,
    /// The snapshot is taken a moment before all processes die.
    is_sudden: bool,
    offloads: bool,
    steps_before: u64,
    steps_after: u64,
}

impl Plan {
    fn draw(random: &Random) -> Self {
        Self {
            bookies: 3 + random.below(2) as usize,
            compacts: random.chance(0.4),
            limbo: random.chance(0.25),
            one_away: random.chance(0.5),
            is_newest: random.chance(0.4),
            rolled_back: random.chance(0.35),
            is_sudden: random.chance(0.4),
            offloads: random.chance(0.35),
            steps_before: random.below(8),
            steps_after: 1 + random.below(12),
        }
    }
}

struct Run {
    world: Arc<World>,
    random: Random,
    plan: Plan,
    site: Site,
    owner: Option<(ManagedLedger, Process)>,
    /// Key and payload of every message with a receipt.
    stored: BTreeMap<Offset, (u64, Bytes)>,
    /// The subscription has acked everything below this.
    acked: Offset,
    streams: u64,
}

/// Runs one disaster.
pub(crate) async fn run(world: &Arc<World>) {
    let random = world.random.fork();
    let plan = Plan::draw(&random);
    world.history.note(format!("{plan:?}"));
    let site = Site::new(world, plan.bookies);
    let (stored, acked) = (BTreeMap::new(), Offset(0));
    let mut run = Run {
        world: Arc::clone(world),
        random,
        plan,
        site,
        owner: None,
        stored,
        acked,
        streams: 0,
    };
    let ended = timeout(RUN_TIMEOUT, Box::pin(run.play())).await;
    if let Err((rule, what)) = ended.unwrap_or_else(|_| Err(stuck("the run does not end"))) {
        world.history.fail(rule, what);
    }
}

impl Run {
    async fn play(&mut self) -> Result<(), Broken> {
        self.begin().await?;
        self.live(self.plan.steps_before).await?;
        let (backup, mut snapshot) = self.back_up().await;
        self.live(self.plan.steps_after).await?;
        let is_late = !self.plan.is_sudden && self.random.chance(0.3);
        if is_late {
            self.subscribe(LATE, "late").await?;
        }
        sleep(Duration::from_secs(3 + self.random.below(20))).await;
        if self.plan.is_sudden {
            // The change counter rises for these, and then stands still for a second.
            self.publish(15).await?;
            sleep(Duration::from_millis(100)).await;
            snapshot = self.site.etcd.snapshot().await;
            self.publish(1 + self.random.below(20)).await?;
            self.kill_all();
        }
        let report = match self.plan.rolled_back {
            true => {
                self.roll_back(snapshot).await?;
                self.restore(None).await?
            }
            false => {
                self.site.etcd.replace(MemoryStore::new());
                self.restore(Some(&backup)).await?
            }
        };
        // Behind an offloaded ledger the restore cannot tell a trimmed one from one whose objects are gone, and counts it as lost.
        let trimmed = if self.plan.offloads && !self.plan.is_newest { self.acked.0 } else { 0 };
        let is_sound = report.is_loss_known() && report.salvaged.lost_messages <= trimmed;
        require(is_sound, "G5", || format!("the restore is not clean: {report:?}"))?;
        let is_reported = report.subscriptions_lost.len() == usize::from(is_late);
        require(is_reported, "G5", || format!("the lost subscriptions are wrong: {report:?}"))?;
        let history = &self.world.history;
        history.saw_if(report.salvaged.open_ends > 0, Seen::RestoredUnknownEnd);
        history.saw_if(report.salvaged.deleted > 0, Seen::RestoredAfterGc);
        history.saw_if(self.plan.limbo && self.plan.one_away, Seen::RestoredInLimbo);
        self.inspect().await
    }

    async fn begin(&mut self) -> Result<(), Broken> {
        for number in 0..self.plan.bookies {
            self.site.start_bookie(number).await.map_err(stuck)?;
        }
        put(&self.site.store(), Txn::new().then(ManagedLedgers::initial_list(SEGMENT))).await;
        self.restart_owner().await.map_err(stuck)?;
        self.subscribe(SUBSCRIPTION, "billing").await?;
        if self.plan.limbo {
            self.publish(20).await?;
            sleep(Duration::from_secs(1)).await;
            self.plan.limbo = self.site.damage_bookie(0);
            self.site.start_bookie(0).await.map_err(stuck)?;
            self.restart_owner().await.map_err(stuck)?;
            sleep(Duration::from_secs(130)).await; // until the limbo is settled
        }
        Ok(())
    }

    fn log(&self) -> ManagedLedger {
        self.owner.as_ref().expect("an owner serves").0.clone()
    }

    fn kill_all(&mut self) {
        self.owner = None;
        (0..self.plan.bookies).for_each(|number| self.site.kill_bookie(number));
    }

    async fn restart_owner(&mut self) -> Result<(), String> {
        self.owner = None;
        let (log, process) = self.site.start_owner().await?;
        log.set_policy(TierPolicy {
            retention_bytes: Some(0),
            compact_after_bytes: self.plan.compacts.then_some(u64::MAX),
            offload_after: self.plan.offloads.then_some(Duration::ZERO),
            delete_lag: Duration::from_secs(25),
            ..TierPolicy::default()
        });
        self.owner = Some((log, process));
        Ok(())
    }

    async fn subscribe(&self, id: SubscriptionId, name: &str) -> Result<(), Broken> {
        let key = keys::subscription(SEGMENT.topic, &SubscriptionName::parse(name).expect("legal"));
        let state = State::Ready.into();
        let value = wire::SubscriptionValue { format: 1, id: id.0, state, ..Default::default() };
        put(&self.site.store(), Txn::new().then(Op::put(key, value.encode_to_vec()))).await;
        self.log().create_cursor(id, Start::Earliest).await.map_err(stuck)
    }

    /// Ordinary operation.
    async fn live(&mut self, steps: u64) -> Result<(), Broken> {
        for _ in 0..steps {
            let step = self.random.below(8);
            self.world.history.note(format!("step {step}"));
            match step {
                0..=2 => self.publish(1 + self.random.below(15)).await?,
                3..=5 => self.consume().await?,
                6 => self.restart_owner().await.map_err(stuck)?,
                _ => {
                    self.log().close().await; // the cursors move into the ledger list
                    self.restart_owner().await.map_err(stuck)?;
                }
            }
            if self.plan.offloads {
                sleep(Duration::from_secs(self.random.below(20))).await;
                let is_damaged = self.random.chance(0.4) && self.site.damage_upload().await;
                self.world.history.saw_if(is_damaged, Seen::ObjectDamaged);
            }
        }
        Ok(())
    }

    async fn publish(&mut self, messages: u64) -> Result<(), Broken> {
        self.streams += 1;
        let (log, stream_number) = (self.log(), self.streams);
        let name = ProducerName::parse(&format!("p{stream_number}")).expect("legal");
        let open = ProducerOpen::shared(ProducerIdentity::Named(name), stream_number);
        let producer = log.open_producer(open).await.map_err(stuck)?.id;
        for sequence in 1..=messages {
            let key = self.random.below(KEYS);
            let value = Some(format!("{sequence} of {stream_number}").into());
            let record = Record { key: Some(key.to_string().into()), value, ..Record::default() };
            let payload = Bytes::from(RecordBatch { records: vec![record] }.encode_to_vec());
            let bytes = payload.len() as u64;
            let receipt = log.publish(PublishBatch {
                producer: producer.clone(),
                stream_number,
                connection: 0,
                prev: sequence - 1,
                lo: sequence,
                hi: sequence,
                count: 1,
                format: 1,
                codec: 0,
                uncompressed_size: payload.len() as u32,
                index: RecordIndex::default(),
                payload: payload.clone(),
                expected_offset: None,
                layout_epoch: 0,
                addressee: None,
                divisible_bytes: None,
                txn: None,
                checkpoint: Bytes::new(),
                traceparent: String::new(),
                trace: None,
                permit: ByteBudget::new(bytes).try_acquire(bytes).expect("it fits"),
            });
            let offset = receipt.await.map_err(stuck)?.base_offset.expect("it is no duplicate");
            let last = self.stored.keys().next_back().copied();
            require(Some(offset) > last, "G5", || format!("offset {offset} comes after {last:?}"))?;
            self.stored.insert(offset, (key, payload));
        }
        Ok(())
    }

    /// Acks some or all messages and perhaps compacts; then there is time for a trim and for GC.
    async fn consume(&mut self) -> Result<(), Broken> {
        self.read_backlog().await?;
        let (log, end) = (self.log(), self.log().next_offset());
        let left = if self.random.chance(0.6) { 0 } else { self.random.below(10) };
        if let Some(last) = end.0.checked_sub(1 + left).map(Offset) {
            log.settle(SUBSCRIPTION, Settlement::UpTo(last)).await.map_err(stuck)?;
            self.acked = self.acked.max(last.advance(1));
        }
        if self.plan.compacts {
            let mut steps = log.compact_now().map_err(stuck)?;
            while steps.recv().await.is_some() {}
        }
        sleep(Duration::from_secs(self.random.below(40))).await;
        Ok(())
    }

    async fn back_up(&self) -> (Backup, MemoryStore) {
        let store = self.site.store();
        let backup = read_backup(&store).await;
        if self.plan.is_newest {
            let newest =
                wire::Backup { format: 1, revision: backup.revision.0, ..Default::default() };
            put(&store, Txn::new().then(Op::put(keys::backup(), newest.encode_to_vec()))).await;
        }
        self.world.history.note(format!("backup of revision {}", backup.revision.0));
        (backup, self.site.etcd.snapshot().await)
    }

    /// etcd's own tools bring it back, and the operator is slow: processes start, and serve if they believe it.
    async fn roll_back(&mut self, snapshot: MemoryStore) -> Result<(), Broken> {
        self.site.etcd.replace(snapshot);
        if self.plan.is_sudden || self.random.chance(0.5) {
            self.kill_all();
            for number in 0..self.plan.bookies {
                let started = self.site.start_bookie(number).await;
                self.world.history.note(format!("bookie {number} on the snapshot: {started:?}"));
            }
        }
        sleep(LEASE_OVER).await;
        match self.restart_owner().await {
            Ok(()) => self.publish(3).await,
            Err(why) => {
                self.world.history.saw(Seen::RollbackRefused);
                self.world.history.saw_if(self.plan.is_sudden, Seen::SuddenRollbackRefused);
                self.world.history.note(why);
                Ok(())
            }
        }
    }

    /// As `geminga restore`, and its confirmation.
    async fn restore(&mut self, backup: Option<&Backup>) -> Result<restore::RestoreReport, Broken> {
        let store = self.site.store();
        self.kill_all();
        sleep(LEASE_OVER).await;
        let cluster = restore::begin(&store, &self.random, backup).await.map_err(stuck)?;
        for number in 0..self.plan.bookies - usize::from(self.plan.one_away) {
            self.site.start_bookie(number).await.map_err(stuck)?;
        }
        let away = restore::away(&store).await.map_err(stuck)?;
        let report = restore::finish(SalvageParts {
            store: store.clone(),
            bookies: Arc::new(self.site.loopback.clone()),
            away: away.missing.len() + away.lost,
            generation: cluster.generation,
            accept_loss: false,
            quorum: Quorum::default(),
            cold: Some(self.site.cold()),
            random: self.random.fork(),
            now_ms: 0,
        });
        let report = Box::pin(report).await.map_err(stuck)?;
        if report.problems.is_empty() {
            restore::confirm(&store).await.map_err(stuck)?;
        }
        Ok(report)
    }

    async fn inspect(&mut self) -> Result<(), Broken> {
        self.restart_owner().await.map_err(stuck)?;
        let log = self.log();
        log.create_cursor(SUBSCRIPTION, Start::Earliest).await.map_err(stuck)?;
        self.publish(1).await?;
        self.read_backlog().await?;
        if self.plan.compacts {
            self.inspect_keys(&log).await?;
        }
        Ok(())
    }

    /// The subscription can get every message that it has not acked.
    async fn read_backlog(&self) -> Result<(), Broken> {
        let log = self.log();
        let delivers_from = log.mark_delete_next(SUBSCRIPTION);
        for (offset, (_, payload)) in self.stored.range(self.acked..) {
            let what = || format!("{offset} was not acked, and the cursor is at {delivers_from:?}");
            require(delivers_from <= Some(*offset), "I12", what)?;
            let read = log.read(*offset, 1, 1).await;
            let is_there = read
                .as_ref()
                .is_ok_and(|read| read.first().is_some_and(|batch| batch.payload == *payload));
            require(is_there, "I16", || format!("{offset} was not acked, and reads as {read:?}"))?;
        }
        Ok(())
    }

    /// A compacted read has the latest message of every key.
    async fn inspect_keys(&self, log: &ManagedLedger) -> Result<(), Broken> {
        let latest = self.stored.iter().map(|(offset, (key, _))| (*key, *offset));
        let mut missing: BTreeMap<u64, Offset> = latest.collect();
        let mut next = Offset(0);
        while next < log.next_offset() {
            let read = log.read_compacted(next, None, 1 << 20, 1_000).await.map_err(stuck)?;
            let offsets: Vec<Offset> = read.batches.iter().map(|batch| batch.base_offset).collect();
            missing.retain(|_, offset| !offsets.contains(offset));
            next = read.next;
        }
        self.world.history.saw_if(log.first_offset() > Offset(0), Seen::RestoredCompacted);
        require(missing.is_empty(), "G5", || format!("keys are lost, with offsets: {missing:?}"))
    }
}
