//! Concurrent operations do not interfere: a checkpoint and adds, a release and reads, a slow count and moves.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::FutureExt;
use geminga_ledger::bookie_rpc::EntryAnswer;
use geminga_runtime::{
    clock::{ManualClock, Timestamp},
    io::Io,
};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::harness::*;
use crate::{
    Bookie, BookieParts,
    crash_points::{CrashHook, CrashPoint, CrashPoints},
    hooked_disk::HookedDisk,
};

/// Like [`World::start`], with a slow thread for checkpoints, and a clock that goes on.
async fn start_with(world: &World, maintenance_io: Io, now_ms: u64) -> Bookie {
    let parts = BookieParts {
        disk: world.seen_disk.clone().unwrap_or_else(|| Arc::new(world.disk.clone())),
        journal_io: Io::inline(),
        read_io: world.read_io.clone(),
        maintenance_io,
        store: Arc::new(world.store.clone()),
        clock: Arc::new(ManualClock::new(Timestamp(now_ms))),
        random: world.random.clone(),
        config: world.config.clone(),
        metrics: world.metrics.clone(),
        crash_points: world.crash_points.clone(),
    };
    Bookie::start(parts).await.expect("the bookie starts")
}

#[tokio::test(start_paused = true)]
async fn entries_that_come_while_the_level_rises_and_a_checkpoint_begins_stay() {
    let mut world = World::quiet(10);
    world.config.checkpoint_interval = Duration::from_secs(1 << 30);
    world.config.maintenance_interval = Duration::from_secs(1 << 30);
    world.at_level(2).await;
    let slow = Io::delayed(world.random.fork(), Duration::from_millis(50));
    let bookie = start_with(&world, slow, 1_000).await;
    world.put_ledger(1, false).await;
    fill(&bookie, 1, 0..5).await;
    let (checkpointing, level) = (bookie.clone(), bookie.shared());
    let checkpoint = async move { checkpointing.checkpoint().await.expect("capacity") };
    let adds = async {
        level.feature_level.store(3, Ordering::Relaxed); // as the registration does
        fill(&bookie, 2, 0..3).await;
    };
    tokio::join!(checkpoint, adds);
    world.put_ledger(1, true).await;
    assert_eq!(bookie.collect_garbage().await.expect("the store answers"), 1);
    for id in 3..6 {
        assert!(bookie.checkpoint().await.expect("capacity"));
        fill(&bookie, 2, id..id + 1).await;
    }
    assert_eq!(held(&bookie, 2, 0..6).await, 6);
}

/// Reads an entry between the release of each file and what follows it, as one of the other threads may.
#[derive(Default)]
struct Reader(Mutex<Option<Bookie>>, Mutex<Vec<EntryAnswer>>);

impl CrashHook for Reader {
    fn reached(&self, point: CrashPoint) -> io::Result<()> {
        if point == CrashPoint::FileReleased
            && let Some(bookie) = self.0.lock().clone()
        {
            for id in 0..60 {
                self.1.lock().extend(read(&bookie, 1, id).now_or_never());
            }
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_moved_is_held_also_while_its_old_file_is_released() {
    let mut world = World::quiet(18);
    let reader = Arc::new(Reader::default());
    world.crash_points = CrashPoints::new(reader.clone());
    world.config.move_after = Duration::from_secs(60);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    bookie.checkpoint().await.expect("capacity");
    *reader.0.lock() = Some(bookie.clone());
    tokio::time::sleep(Duration::from_secs(600)).await;
    let answers = std::mem::take(&mut *reader.1.lock());
    assert!(answers.len() >= 60 && !world.names("run-").is_empty());
    let not_held: Vec<_> =
        answers.iter().filter(|answer| !matches!(answer, EntryAnswer::Held(_))).collect();
    let alarms = world.metrics.damage_found.get();
    assert!(
        not_held.is_empty(),
        "{} of {}, such as {:?}; {alarms} alarms",
        not_held.len(),
        answers.len(),
        not_held[0]
    );
}

#[tokio::test]
async fn files_whose_live_bytes_were_not_counted_yet_are_not_taken_for_dead() {
    let mut world = World::quiet(20);
    // It takes a second to read from a table of extents: as if it were long, or the disk busy.
    let slow = Arc::new(AtomicBool::new(false));
    let is_slow = Arc::clone(&slow);
    let disk = HookedDisk::before_reads(world.disk.clone(), move |name| {
        if name.starts_with("extents-") && is_slow.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_secs(1));
        }
    });
    world.seen_disk = Some(Arc::new(disk));
    world.config.move_after = Duration::from_secs(1 << 30);
    world.config.maintenance_interval = Duration::from_secs(1 << 30);
    world.config.checkpoint_interval = Duration::from_secs(1 << 30);
    let bookie = world.started().await;
    fill_files(&bookie, 1, 200).await;
    bookie.checkpoint().await.expect("capacity");
    fill(&bookie, 9, 0..1).await;
    world.put_ledger(9, true).await;
    assert_eq!(bookie.collect_garbage().await.expect("the store answers"), 1, "so it counts anew");
    slow.store(true, Ordering::SeqCst);
    bookie.tidy().await.expect("capacity");
    slow.store(false, Ordering::SeqCst);
    assert_eq!(world.metrics.moved_bytes.get(), 0, "nothing is dead");
    fill_files(&bookie, 2, 1_000).await;
    bookie.checkpoint().await.expect("capacity");
    bookie.tidy().await.expect("capacity");
    let files = world.names("journal-").len();
    assert_eq!(
        world.metrics.moved_bytes.get(),
        0,
        "nothing is dead in {files} files, {} runs",
        world.names("run-").len()
    );
}

/// Blocks the writer of the next extent table, which signals its arrival and waits to be released.
#[derive(Default)]
struct Barrier(Mutex<Option<(oneshot::Sender<()>, oneshot::Receiver<()>)>>);

impl CrashHook for Barrier {
    fn reached(&self, point: CrashPoint) -> io::Result<()> {
        let barrier = self.0.lock().take_if(|_| point == CrashPoint::TableWritten);
        if let Some((there, go)) = barrier {
            let _the_test_may_have_ended = (there.send(()), go.blocking_recv());
        }
        Ok(())
    }
}

#[tokio::test]
async fn reads_and_adds_do_not_wait_for_a_checkpoint_that_merges_tables() {
    let mut world = World::quiet(21);
    let barrier = Arc::new(Barrier::default());
    world.crash_points = CrashPoints::new(barrier.clone());
    world.read_io = Io::thread("read");
    let bookie = start_with(&world, Io::thread("maintenance"), 1_000).await;
    fill(&bookie, 1, 0..5).await;
    bookie.checkpoint().await.expect("capacity");
    fill(&bookie, 1, 5..10).await;
    let ((there, is_there), (go, may_go)) = (oneshot::channel(), oneshot::channel());
    *barrier.0.lock() = Some((there, may_go));
    let meanwhile = async {
        is_there.await.expect("a table is written");
        fill(&bookie, 1, 10..12).await;
        assert_eq!(held(&bookie, 1, 0..12).await, 12);
        drop(go);
    };
    assert!(tokio::join!(bookie.checkpoint(), meanwhile).0.expect("capacity"));
}
