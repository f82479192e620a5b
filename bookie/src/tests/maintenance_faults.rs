//! Moves, checkpoints and starts with transient disk failures, and before live bytes have been counted.

use std::{sync::Arc, time::Duration};

use geminga_ledger::bookie_rpc::AddAnswer;
use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::ids::Incarnation;
use geminga_runtime::{disk::Fault, io::Io, tasks::Tasks};
use parking_lot::{Condvar, Mutex};

use super::harness::*;
use crate::{Bookie, BookieParts, StartError, hooked_disk::HookedDisk};

const NEVER: Duration = Duration::from_secs(1 << 30);

/// Only the test triggers checkpoints and maintenance, and nothing is old enough to move.
fn still(seed: u64) -> World {
    let mut world = World::quiet(seed);
    world.config.move_after = NEVER;
    world.config.maintenance_interval = NEVER;
    world.config.checkpoint_interval = NEVER;
    world
}

/// The first read of a table of extents after `arm` waits for `open`: a long table, or a busy disk.
#[derive(Debug, Default)]
struct Barrier {
    /// 0: open, 1: armed, 2: a reader waits.
    state: Mutex<u32>,
    changed: Condvar,
}

impl Barrier {
    fn set(&self, state: u32) {
        *self.state.lock() = state;
        self.changed.notify_all();
    }

    /// Waits until a reader is blocked at the barrier.
    async fn reached(&self) {
        while *self.state.lock() != 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn pass(&self) {
        let mut state = self.state.lock();
        if *state == 1 {
            *state = 2;
            while *state == 2 {
                self.changed.wait(&mut state);
            }
        }
    }
}

/// A bookie with threads for reads and maintenance, on a disk with a barrier.
async fn with_threads(world: &World) -> Bookie {
    let parts = BookieParts {
        disk: world.seen_disk.clone().expect("set"),
        journal_io: Io::inline(), // a thread would split groups at random, and their padding counts as dead
        read_io: Io::thread("read"),
        maintenance_io: Io::threads("maintenance", crate::MAINTENANCE_THREADS),
        store: Arc::new(world.store.clone()),
        clock: world.clock.clone(),
        random: world.random.clone(),
        config: world.config.clone(),
        metrics: world.metrics.clone(),
        crash_points: world.crash_points.clone(),
    };
    Bookie::start(parts).await.expect("the bookie starts")
}

/// A freshly started bookie with this many entries, on a disk whose barrier is armed.
async fn before_the_first_count(seed: u64, entries: u64) -> (World, Arc<Barrier>, Bookie) {
    let mut world = still(seed);
    let barrier = Arc::new(Barrier::default());
    let passed = Arc::clone(&barrier);
    let disk = HookedDisk::before_reads(world.disk.clone(), move |name| {
        if name.starts_with("extents-") {
            passed.pass();
        }
    });
    world.seen_disk = Some(Arc::new(disk));
    let bookie = world.started().await;
    fill_files(&bookie, 1, entries).await;
    bookie.checkpoint().await.expect("capacity");
    bookie.kill();
    let bookie = with_threads(&world).await;
    barrier.set(1);
    (world, barrier, bookie)
}

/// After a start, maintenance runs while a checkpoint is still counting live bytes (slowly, as in a large directory).
#[tokio::test]
async fn maintenance_does_not_treat_all_files_as_dead_while_a_checkpoint_counts_live_bytes() {
    let (world, barrier, bookie) = before_the_first_count(101, 1_000).await;
    let tasks = Tasks::new("test");
    let counting = tasks.spawn_returning("counting", {
        let bookie = bookie.clone();
        async move { bookie.checkpoint().await }
    });
    barrier.reached().await;
    let turn = tasks.spawn_returning("maintenance", {
        let bookie = bookie.clone();
        async move { bookie.tidy().await }
    });
    tokio::time::sleep(Duration::from_secs(2)).await;
    barrier.set(0);
    counting.await.expect("no panic").expect("capacity");
    turn.await.expect("no panic").expect("capacity");
    let moved = world.metrics.moved_bytes.get();
    let most = world.config.move_bytes;
    assert_eq!(moved, 0, "all entries live and are young; one move may keep {most} in memory");
}

/// Files that were filled while maintenance was counting are not in its count.
#[tokio::test]
async fn maintenance_does_not_treat_files_created_during_its_count_as_dead() {
    let (world, barrier, bookie) = before_the_first_count(109, 100).await;
    let turn = Tasks::new("test").spawn_returning("maintenance", {
        let bookie = bookie.clone();
        async move { bookie.tidy().await }
    });
    barrier.reached().await;
    fill_files(&bookie, 2, 1_000).await;
    bookie.checkpoint().await.expect("capacity");
    barrier.set(0);
    turn.await.expect("no panic").expect("capacity");
    assert_eq!(world.metrics.moved_bytes.get(), 0, "all entries live and are young");
}

/// The same without a race: the first count fails once.
#[tokio::test(start_paused = true)]
async fn maintenance_does_not_treat_all_files_as_dead_after_a_failed_count() {
    let mut world = still(102);
    let faults = world.faults();
    let bookie = world.started().await;
    fill_files(&bookie, 1, 1_000).await;
    bookie.checkpoint().await.expect("capacity");
    bookie.kill();
    let bookie = world.started().await;
    faults.set_only("extents-");
    faults.plan_row(Fault::Read, 0, 2); // both copies
    bookie.tidy().await.expect("no failure");
    assert_eq!(faults.struck(), 2);
    bookie.tidy().await.expect("capacity");
    assert_eq!(world.metrics.moved_bytes.get(), 0, "all entries live and are young");
}

/// Takes a new incarnation, and lets the auditor find that no ledger names the old one.
async fn succeed(world: &mut World, old: Incarnation) -> Bookie {
    world.config.take_new_incarnation = true;
    let bookie = world.started().await;
    assert_ne!(bookie.incarnation(), old);
    assert!(!world.names("old-0001-journal-").is_empty());
    let found = Txn::new().then(Op::Delete(keys::lost(old)));
    world.store.txn(found).await.expect("the store answers");
    bookie
}

#[tokio::test(start_paused = true)]
async fn files_of_an_incarnation_whose_cookie_was_damaged_go_as_well() {
    let mut world = World::quiet(103);
    let bookie = world.started().await;
    let old = bookie.incarnation();
    fill(&bookie, 1, 0..60).await;
    bookie.kill();
    world.disk.flip_bit("cookie", 100).expect("within");
    assert!(matches!(world.start().await, Err(StartError::Cookie(_))));
    let _bookie = succeed(&mut world, old).await;
    tokio::time::sleep(Duration::from_secs(24 * 3_600)).await;
    assert_eq!(world.names("old-"), [] as [&str; 0], "no ledger names them since a day");
}

#[tokio::test(start_paused = true)]
async fn a_bookie_that_never_finishes_sorting_still_does_its_other_maintenance() {
    let mut world = World::quiet(111);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..300).await;
    bookie.kill();
    world.disk.flip_bit("cookie", 100).expect("within");
    world.config.move_after = Duration::ZERO;
    world.maintenance_io = Io::delayed(world.random.fork(), Duration::from_secs(1));
    let bookie = succeed(&mut world, bookie.incarnation()).await;
    let mut left: Vec<usize> = Vec::new();
    for group in 0..400 {
        fill_group(&bookie, 2, 10 * group).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        left.push(world.names("old-").len());
    }
    assert!(world.metrics.unsorted_bytes.get() > 1 << 20, "sorting is behind");
    assert!(left[399] < left[100], "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn an_old_cookie_that_cannot_be_read_does_not_end_the_new_incarnation() {
    let mut world = World::quiet(104);
    let faults = world.faults();
    let bookie = world.started().await;
    let old = bookie.incarnation();
    fill(&bookie, 1, 0..60).await;
    bookie.kill();
    for name in world.names("checkpoint-") {
        world.disk.flip_bit(&name, 300).expect("within");
    }
    let bookie = succeed(&mut world, old).await;
    faults.set_only("old-0001-cookie");
    faults.set_probability(Fault::Read, 1.0);
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    assert!(faults.struck() > 0);
    assert_eq!(add(&bookie, 1, 0).await, AddAnswer::Ok, "one bad sector that nobody needs");
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_that_cannot_be_read_at_one_start_costs_no_entry_at_the_next() {
    let mut world = still(105);
    let faults = world.faults();
    world.config.move_after = Duration::from_secs(60);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    bookie.checkpoint().await.expect("capacity");
    tokio::time::sleep(Duration::from_secs(200)).await;
    bookie.tidy().await.expect("capacity");
    assert!(!world.names("run-").is_empty());
    bookie.kill();
    faults.set_only(world.names("checkpoint-").pop().expect("there"));
    faults.plan_row(Fault::Read, 0, 3); // as a sector that the drive reads after some time
    let bookie = world.started().await;
    assert_eq!(faults.struck(), 3);
    assert_eq!(held(&bookie, 1, 0..60).await, 60, "the older checkpoint knows them, too");
    bookie.kill();
    let bookie = world.started().await;
    assert_eq!(held(&bookie, 1, 0..60).await, 60);
}

#[tokio::test(start_paused = true)]
async fn entries_that_cannot_be_read_for_a_moment_while_they_move_are_not_given_up() {
    let mut world = still(106);
    let faults = world.faults();
    world.config.move_after = Duration::from_secs(60);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    bookie.checkpoint().await.expect("capacity");
    tokio::time::sleep(Duration::from_secs(200)).await;
    faults.set_only("journal-");
    faults.set_probability(Fault::Read, 1.0);
    bookie.tidy().await.expect("no failure");
    faults.clear();
    assert_eq!(held(&bookie, 1, 0..60).await, 60, "the bytes are sound, and can be read again");
    for id in 0..4 {
        fill(&bookie, 2, id..id + 1).await;
        bookie.checkpoint().await.expect("capacity");
        bookie.tidy().await.expect("capacity");
    }
    assert_eq!(held(&bookie, 1, 0..60).await, 60, "their file was released");
}

async fn frees_itself(file_bytes_then: u64) -> AddAnswer {
    let mut world = World::quiet(107);
    world.config.gc_interval = Duration::from_secs(5);
    let bookie = world.started().await;
    for ledger in [1, 2] {
        world.put_ledger(ledger, false).await;
    }
    for first in (0..3_000).step_by(10) {
        fill_group(&bookie, 1 + first / 10 % 2, first).await;
    }
    bookie.stop().await;
    world.disk.set_capacity(world.used() * 100 / 92);
    world.config.journal_file_bytes = file_bytes_then;
    let bookie = world.started().await;
    world.put_ledger(2, true).await;
    tokio::time::sleep(Duration::from_secs(2 * 3_600)).await;
    add(&bookie, 3, 0).await
}

#[tokio::test(start_paused = true)]
async fn a_nearly_full_disk_frees_itself_also_if_its_files_are_larger_from_now_on() {
    assert_eq!(frees_itself(64 << 10).await, AddAnswer::Ok, "files as they were");
    assert_eq!(frees_itself(512 << 10).await, AddAnswer::Ok, "larger files");
}

#[tokio::test(start_paused = true)]
async fn young_files_are_young_after_a_restart_too() {
    let mut world = still(110);
    world.clock.set(geminga_runtime::clock::Timestamp(1_700_000_000_000));
    world.config.move_after = Duration::from_secs(3_600);
    let faults = world.faults();
    let bookie = world.started().await;
    faults.set_only("part-checkpoint");
    faults.set_probability(Fault::Open, 1.0); // a large one is written after several files only
    fill_files(&bookie, 1, 200).await;
    bookie.kill();
    faults.clear();
    let bookie = world.started().await;
    bookie.checkpoint().await.expect("capacity");
    bookie.tidy().await.expect("capacity");
    assert_eq!(world.metrics.moved_bytes.get(), 0, "all was written within the last minute");
}
