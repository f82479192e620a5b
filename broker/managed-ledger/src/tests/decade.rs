//! Ten years of a topic: its metadata and the cost of a takeover stay small. Every time span is a 2,400th of the real one. Ledgers
//! roll once a day here; `ROLLS_A_DAY=6` corresponds to every 4 hours. `SEED` chooses the faults. docs/internals/segments.md has the
//! bounds.

mod counted;

use std::{sync::atomic::Ordering, time::Duration};

use geminga_ledger::{LedgerMetadata, LedgerState};
use geminga_metadata::{FaultPlan, MetadataStore, RangeRequest, keys};
use geminga_proto::FEATURE_LEVEL;
use geminga_runtime::{clock::Timestamp, random::Random};

use self::counted::Reads;
use super::{
    harness::*,
    offload::{cold_world, eager},
};
use crate::{
    ManagedLedger, ManagedLedgerConfig, Origin, Settlement, Start, TierPolicy, cursor_copies,
    list::Stage,
};

const SCALE: u32 = 2_400;
const ROLL: Duration = Duration::from_secs(4 * 3_600 / SCALE as u64);
const DAYS: u64 = 3_650;

fn scaled(config: &mut ManagedLedgerConfig) {
    (config.roll_age, config.idle_after) = (ROLL, config.idle_after / SCALE);
    config.roll_bytes = 1_000;
    config.cursor_roll_bytes = 20_000;
    config.snapshot_after_bytes = 5_000;
    config.dedup_snapshot_bytes = 5_000;
}

fn number(variable: &str) -> u64 {
    std::env::var(variable).map_or(1, |number| number.parse().expect("a number"))
}

/// A segment's data in the metadata store, and its cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Burden {
    list_bytes: usize,
    /// Without those of deleted ledgers, which go after a day.
    ledger_keys: usize,
    /// Of these keys, with their values.
    ledger_bytes: usize,
    /// Transactions that changed something.
    writes: i64,
}

async fn burden(world: &World) -> Burden {
    let (revision, list) = world.store.get(&keys::segment_list(SEGMENT)).await.expect("read");
    let list_bytes = list.expect("there").value.len();
    let mut burden = Burden { list_bytes, writes: revision.0, ..Burden::default() };
    let mut after = None;
    loop {
        let request = RangeRequest { prefix: keys::ledgers(), after, limit: 0, at: None };
        let page = world.store.range(request).await.expect("read");
        for item in &page.items {
            let ledger = LedgerMetadata::decode(&item.value).expect("valid");
            if !matches!(ledger.state, LedgerState::Deleted { .. }) {
                burden.ledger_keys += 1;
                burden.ledger_bytes += item.key.0.len() + item.value.len();
            }
        }
        if !page.more {
            return burden;
        }
        after = page.items.last().map(|last| last.key.clone());
    }
}

/// The cost of a takeover: the maximum of each number over several, because the positions of the last snapshots vary.
#[derive(Clone, Copy, Debug, Default)]
struct Takeover {
    writes: i64,
    keys_read: u64,
    entries_read: u64,
    object_reads: u64,
}

/// A segment with one producer and one subscription, under owners that come and go.
struct Topic {
    world: World,
    reads: Reads,
    policy: TierPolicy,
    node: Node,
    log: ManagedLedger,
    producer: Producer,
    /// Messages with a receipt, and those whose settling was answered.
    stored: u64,
    settled: u64,
}

async fn new_owner(world: &World, reads: &Reads) -> (Node, ManagedLedger) {
    let node = world.node_over(reads.bookies(world), scaled);
    node.ledgers.feature_level().store(FEATURE_LEVEL, Ordering::Relaxed);
    for _ in 0..100 {
        if let Ok(log) = node.ledgers.load(SEGMENT, world.claim.clone(), Origin::default()).await {
            return (node, log);
        }
        pass(0.1).await;
    }
    panic!("the segment does not load");
}

impl Topic {
    async fn new(mut world: World, policy: TierPolicy) -> Self {
        let reads = Reads::of(&mut world);
        let (node, log) = new_owner(&world, &reads).await;
        log.create_cursor(SUB, Start::Earliest).await.expect("made");
        log.set_policy(policy.clone());
        let producer = Producer::named(&log, "p", 1).await;
        Self { world, reads, policy, node, log, producer, stored: 0, settled: 0 }
    }

    /// Publishes, settles, and lets the time of a ledger pass. None if something had no answer.
    async fn roll(&mut self, batches: u64) -> Option<()> {
        let send = |n| (self.producer.send(&self.log, n % 3 + 1), self.producer.last);
        for (outcome, last) in (0..batches).map(send).collect::<Vec<_>>() {
            outcome.await.ok()?;
            self.stored = last;
        }
        self.log.settle(SUB, Settlement::UpTo(offset(self.stored - 1))).await.ok()?;
        self.settled = self.stored;
        pass(ROLL.as_secs_f64()).await;
        self.world.clock.jump(ROLL.as_millis() as i64);
        Some(())
    }

    async fn kill_owner(&mut self) {
        self.node.kill();
        (self.node, self.log) = new_owner(&self.world, &self.reads).await;
    }

    async fn resume(&mut self) {
        self.log.set_policy(self.policy.clone());
        self.producer = Producer::named(&self.log, "p", self.producer.stream + 1).await;
        assert!(self.producer.last >= self.stored, "a receipt is lost");
        assert!(self.log.cursor(SUB).expect("there").mark_delete_next.0 >= self.settled);
    }

    /// A roll while a bookie is away and the store loses answers; then the owner dies with a batch on its way.
    async fn bad_roll(&mut self, batches: u64, random: &Random) {
        let bookie = 1 + random.below(3) as u32;
        self.world.kill(bookie);
        self.world.store.set_plan(FaultPlan {
            unavailable: 0.05,
            unknown_done: 0.2,
            unknown_lost: 0.1,
            unknown_late: 0.1,
            late_max: Duration::from_millis(800),
            ..FaultPlan::default()
        });
        self.roll(batches).await;
        let _on_its_way = self.producer.send(&self.log, 1);
        for _ in 0..random.below(8) {
            tokio::task::yield_now().await;
        }
        self.kill_owner().await;
        self.world.store.set_plan(FaultPlan::default());
        self.world.start(bookie);
        self.resume().await;
    }

    async fn measure_takeover(&mut self, most: &mut Takeover) {
        let revision =
            async |world: &World| world.store.get(&keys::cluster()).await.expect("read").0.0;
        let before = revision(&self.world).await;
        self.reads.take();
        self.kill_owner().await;
        let (keys_read, entries_read) = self.reads.take();
        *most = Takeover {
            writes: most.writes.max(revision(&self.world).await - before),
            keys_read: most.keys_read.max(keys_read),
            entries_read: most.entries_read.max(entries_read),
            object_reads: most.object_reads.max(self.node.metrics.object_reads.get()),
        };
        self.resume().await;
    }
}

/// Lives through the years, with about five bad days in each; returns the burden at the end, and the rolls.
async fn live(world: World, policy: TierPolicy, batches: u64) -> (Burden, usize) {
    let mut topic = Topic::new(world, policy).await;
    let random = Random::from_seed(number("SEED"));
    let year = DAYS / 10 * number("ROLLS_A_DAY");
    let (mut first, mut tenth) = (Takeover::default(), Takeover::default());
    for roll in 0..10 * year {
        if random.below(year) < 5 {
            topic.bad_roll(batches, &random).await;
            continue;
        }
        topic.roll(batches).await.expect("nothing fails");
        match (roll / year, roll % year % (year / 12)) {
            (0, 0) => topic.measure_takeover(&mut first).await,
            (9, 0) => topic.measure_takeover(&mut tenth).await,
            _ => {}
        }
    }
    pass(100.0).await;
    let old = burden(&topic.world).await;
    println!("after ten years {old:?}; in the first {first:?}, in the tenth {tenth:?}");
    let list = topic.world.list().await;
    let chapters = list.data.iter().filter(|row| row.chapter.is_some()).count();
    let on_bookies: u64 = list.all_ledgers().map(|row| row.ledgers() - row.object_only()).sum();
    println!("the list has {chapters} index ledgers, and {on_bookies} other ledgers on bookies");
    topic.kill_owner().await;
    let all = read_all(&topic.log).await;
    assert!(all[0].0 == 0 && all[all.len() - 1].2 >= topic.stored, "all that has a receipt");
    assert!(all.iter().all(|(base, count, last)| base + u64::from(*count) == *last), "each once");
    assert!(tenth.writes <= 2 && old.writes < 30 * year as i64);
    assert!(tenth.keys_read <= first.keys_read && tenth.object_reads <= first.object_reads);
    // Only the entries after the last snapshots are read, however many precede them.
    assert!(first.entries_read < 300 && tenth.entries_read < 300);
    (old, 10 * year as usize)
}

#[tokio::test(start_paused = true)]
async fn after_ten_years_a_busy_topic_has_a_short_list_and_few_keys() {
    let (world, _cold) = cold_world().await;
    let keep = TierPolicy { retention_ms: Some(u64::MAX), ..eager() };
    let (old, rolls) = live(world, keep, 8).await;
    assert!(old.list_bytes < 48 << 10 && old.ledger_keys < rolls / 30, "{old:?}");
}

#[tokio::test(start_paused = true)]
async fn after_ten_years_a_slow_topic_has_few_ledgers() {
    let keep = TierPolicy { retention_ms: Some(u64::MAX), ..TierPolicy::default() };
    let (old, rolls) = live(World::new().await, keep, 1).await;
    assert!(old.list_bytes < 16 << 10 && old.ledger_keys < rolls / 7, "{old:?}");
}

#[tokio::test(start_paused = true)]
async fn a_message_costs_the_store_nothing_a_roll_one_key_and_an_idle_month_nothing() {
    let mut world = World::new().await;
    let reads = Reads::of(&mut world);
    let node = world.node_with(|config| config.roll_bytes = 20_000);
    node.ledgers.feature_level().store(FEATURE_LEVEL, Ordering::Relaxed);
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 1).await;
    let new = burden(&world).await;
    producer.store(&log, 50).await;
    log.settle(SUB, Settlement::UpTo(offset(20))).await.expect("settled");
    assert_eq!(burden(&world).await, new);

    const ROLLS: usize = 10;
    while world.list().await.data.len() <= ROLLS {
        producer.store(&log, 10).await;
    }
    let rolled = burden(&world).await;
    println!("new {new:?}, after {ROLLS} rolls {rolled:?}");
    assert_eq!(rolled.writes - new.writes, ROLLS as i64);
    assert_eq!(rolled.ledger_keys - new.ledger_keys, ROLLS);
    assert!(rolled.ledger_bytes - new.ledger_bytes < 128 * ROLLS);
    assert!(rolled.list_bytes - new.list_bytes < 64 * ROLLS);

    pass(3_600.0).await;
    let at_rest = burden(&world).await;
    println!("at rest {at_rest:?}");
    assert!(at_rest.writes - rolled.writes <= 3);
    reads.take();
    pass(30.0 * 86_400.0).await;
    assert_eq!(reads.take().0, 0);
    assert_eq!(burden(&world).await, at_rest);
}

#[tokio::test(start_paused = true)]
async fn the_copies_of_cursors_stay_with_their_topic_and_go_after_it() {
    let (world, cold) = cold_world().await;
    let node = world.cold_node();
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    log.set_policy(eager());
    Producer::named(&log, "p", 1).await.store(&log, 60).await;
    world.until_all(Stage::LedgerDeleted).await;
    assert!(log.copy_cursors().await.expect("copied"));
    log.close().await;
    let copies = async || cursor_copies::names(&cold.storage, SEGMENT).await.expect("listed");
    let sweep = async || while node.ledgers.sweep_objects(SEGMENT).await.expect("swept") > 0 {};
    world.clock.set(Timestamp(copies().await[0].modified_ms + 25 * 3_600_000));
    sweep().await;
    assert_eq!(copies().await.len(), 1);
    node.ledgers.delete(SEGMENT).await.expect("deleted");
    sweep().await;
    assert_eq!(cold.names().await, Vec::<String>::new());
}
