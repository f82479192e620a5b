//! A bookie's overhead stays bounded: the memory of a move, file descriptors, and files left by interrupted steps.

use std::{io, sync::Arc, time::Duration};

use futures::future::join_all;
use geminga_ledger::bookie_rpc::{AddAnswer, Unknown};
use geminga_runtime::disk::RealDisk;
use parking_lot::Mutex;

use super::harness::*;
use crate::crash_points::{CrashHook, CrashPoint, CrashPoints};

#[test]
fn a_lack_of_descriptors_never_ends_the_bookie() {
    let exe = std::env::current_exe().expect("known");
    let inner = "ulimit -n 100 && exec \"$0\" --exact tests::costs::with_one_descriptor_left --ignored --nocapture";
    let done = std::process::Command::new("sh").args(["-c", inner]).arg(exe).output().expect("run");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

/// Runs in a process of its own, which may open 100 files.
#[tokio::test]
#[ignore = "for a process of its own"]
async fn with_one_descriptor_left() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut world = World::quiet(4);
    world.seen_disk = Some(Arc::new(RealDisk::open(directory.path()).expect("open")));
    world.config.checkpoint_interval = Duration::from_secs(3_600);
    world.config.maintenance_interval = Duration::from_secs(3_600);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..3).await;
    let mut hogs = Vec::new();
    while let Ok(hog) = std::fs::File::open("/dev/null") {
        hogs.push(hog);
    }
    hogs.pop();
    for id in 3..60 {
        let answer = add(&bookie, 1, id).await;
        let fine = matches!(answer, AddAnswer::Ok | AddAnswer::Unknown(Unknown::Busy));
        assert!(fine, "{id}: {answer:?}, the bookie ended: {}", bookie.failed().await);
    }
}

/// Counts the runs between two checkpoints.
#[derive(Default)]
struct Runs(Mutex<(usize, usize)>);

impl CrashHook for Runs {
    fn reached(&self, point: CrashPoint) -> io::Result<()> {
        let mut runs = self.0.lock();
        match point {
            CrashPoint::RunSynced => runs.0 += 1,
            CrashPoint::CheckpointDone => runs.0 = 0,
            _ => {}
        }
        runs.1 = runs.1.max(runs.0);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn one_move_keeps_no_more_in_memory_than_it_may() {
    let mut world = World::quiet(9);
    let runs = Arc::new(Runs::default());
    world.crash_points = CrashPoints::new(runs.clone());
    world.config.move_after = Duration::from_secs(60);
    world.at_level(2).await;
    let bookie = world.started().await;
    fill(&bookie, 1, 0..1_000).await;
    bookie.kill();
    world.at_level(3).await;
    let _bookie = world.started().await;
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    let most = runs.0.lock().1;
    assert!(
        most <= 3,
        "{most} runs of 64 KiB were in memory at once, of 128 KiB that one move takes"
    );
}

#[tokio::test(start_paused = true)]
async fn a_move_that_frees_nothing_is_not_repeated_for_each_ledger_that_goes() {
    let mut world = World::quiet(11);
    world.config.file_rows_max = 10;
    world.config.move_after = Duration::from_secs(1 << 30);
    world.config.gc_interval = Duration::from_secs(5);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..400).await;
    world.put_ledger(1, false).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    let before = world.metrics.moved_bytes.get();
    for ledger in 100..200 {
        world.put_ledger(ledger, true).await;
        fill(&bookie, ledger, 0..1).await;
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
    let (moved, live) = (world.metrics.moved_bytes.get() - before, world.metrics.live_bytes.get());
    assert!(
        moved < 2 * live as u64,
        "{moved} bytes moved, of {live} that live; {} files",
        world.names("run-").len()
    );
}

#[tokio::test(start_paused = true)]
async fn rows_without_their_file_do_not_pile_up() {
    let mut left = Vec::new();
    for seed in 0..20 {
        let mut world = World::quiet(100 + seed);
        let hook = CutAt::new(&world.disk, CrashPoint::FileReleased, 1);
        world.crash_points = CrashPoints::new(hook.clone());
        let bookie = world.started().await;
        fill(&bookie, 1, 0..60).await;
        bookie.checkpoint().await.expect("capacity");
        world.put_ledger(1, true).await;
        assert_eq!(bookie.collect_garbage().await.expect("the store answers"), 1);
        while bookie.checkpoint().await.is_ok() {}
        world.crash_points = CrashPoints::default();
        let bookie = world.started().await;
        for id in 0..4 {
            fill(&bookie, 2, id..id + 1).await;
            bookie.checkpoint().await.expect("capacity");
        }
        let files = [world.names("journal-"), world.names("run-")].concat();
        let mut rows = world.names("rows-");
        rows.retain(|rows| !files.iter().any(|file| file.ends_with(&rows[5..])));
        left.extend(rows);
    }
    assert!(left.is_empty(), "after 20 power cuts: {left:?}");
}

#[tokio::test(start_paused = true)]
async fn the_bytes_of_a_ledger_do_not_grow_by_restarts() {
    let world = World::quiet(17);
    let mut bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    let before = bookie.shared().core().ledgers.bytes(1.into());
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_secs(120)).await;
        bookie.kill();
        bookie = world.started().await;
        fill(&bookie, 2, 0..30).await;
    }
    assert_eq!(bookie.shared().core().ledgers.bytes(1.into()), before, "G2 counts by them");
}

#[tokio::test(start_paused = true)]
async fn starts_that_end_early_do_not_fill_the_disk() {
    let mut world = World::quiet(22);
    world.config.journal_file_bytes = 1 << 20;
    let bookie = world.started().await;
    fill(&bookie, 1, 0..200).await;
    bookie.kill();
    let before = world.used();
    for _ in 0..30 {
        let bookie = world.started().await;
        tokio::time::sleep(Duration::from_secs(10)).await;
        bookie.kill();
    }
    assert!(world.used() < before + (4 << 20), "{} bytes became {}", before, world.used());
}

#[tokio::test(start_paused = true)]
async fn a_directory_of_the_first_format_that_is_nearly_full_frees_itself_once_it_is_carried_over()
{
    let mut world = World::quiet(24);
    world.config.gc_interval = Duration::from_secs(5);
    world.at_level(2).await;
    let bookie = world.started().await;
    for ledger in [1, 2] {
        world.put_ledger(ledger, false).await;
    }
    for first in (0..3_000).step_by(10) {
        fill_group(&bookie, 1, first).await;
        fill_group(&bookie, 2, first).await;
    }
    bookie.checkpoint().await.expect("capacity");
    world.disk.set_capacity(world.used() * 100 / 92);
    world.put_ledger(2, true).await;
    world.at_level(3).await;
    tokio::time::sleep(Duration::from_secs(2 * 3_600)).await;
    assert_eq!(world.metrics.ledgers_dropped.get(), 1);
    let moved = world.metrics.moved_bytes.get();
    assert_eq!(add(&bookie, 3, 0).await, AddAnswer::Ok, "{moved} bytes were moved in a day");
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_grows_with_files_plus_ledgers_and_not_with_their_product() {
    let world = World::quiet(25);
    let bookie = world.started().await;
    // Every file has entries of 30 ledgers whose ids lie far apart.
    let ledgers = || (1..=30).map(|n| 1_000_000 + n * 33);
    let mut sizes = Vec::new();
    for id in 0..40 {
        let adds: Vec<_> = ledgers().map(|ledger| add(&bookie, ledger, id)).collect();
        assert!(join_all(adds).await.iter().all(|answer| *answer == AddAnswer::Ok));
        assert!(bookie.checkpoint().await.expect("capacity"));
        let core = bookie.shared().core();
        sizes.push((core.files.len() as u64, core.kept.0.bytes));
    }
    let (files, bytes) = (sizes[39].0 - sizes[9].0, sizes[39].1 - sizes[9].1);
    assert!(files >= 30 && bytes < 40 * files, "{bytes} bytes for {files} more files");
    bookie.kill();
    let bookie = world.started().await;
    for ledger in ledgers() {
        assert_eq!(held(&bookie, ledger, 0..40).await, 40);
    }
}
