//! The journal's next file is ready before the journal needs it.

use std::time::Duration;

use geminga_ledger::bookie_rpc::{AddAnswer, FenceAnswer};
use geminga_runtime::disk::Fault;
use tokio::time::sleep;

use super::harness::*;
use crate::Bookie;

/// A file has 16 blocks. The start's group takes one, and so does each entry.
fn world(seed: u64) -> World {
    let mut world = World::quiet(seed);
    world.config.prepared_file_bytes_min = 0;
    world.config.idle_group_after = Duration::from_secs(1 << 30);
    world
}

/// Fills more than half of the first file, and returns the name of the prepared one.
async fn half_full(world: &World, bookie: &Bookie) -> String {
    fill(bookie, 1, 0..10).await;
    sleep(Duration::from_millis(10)).await; // in virtual time, until all tasks are idle
    let newest = world.names("journal-").pop().expect("a journal");
    assert!(newest > current(bookie), "{newest}");
    newest
}

fn current(bookie: &Bookie) -> String {
    format!("journal-{:016x}", bookie.shared().core().last.file)
}

#[tokio::test(start_paused = true)]
async fn the_journal_rolls_without_opening_a_file() {
    let mut world = world(1);
    let faults = world.faults();
    let bookie = world.started().await;
    let prepared = half_full(&world, &bookie).await;
    faults.set_probability(Fault::Open, 1.0);
    fill(&bookie, 1, 10..20).await;
    assert_eq!(current(&bookie), prepared);
    faults.clear();
    bookie.kill();
    world.disk.crash();
    assert_eq!(held(&world.started().await, 1, 0..20).await, 20);
}

#[tokio::test(start_paused = true)]
async fn a_prepared_file_that_a_restart_leaves_behind_is_released() {
    let world = world(2);
    let bookie = world.started().await;
    let prepared = half_full(&world, &bookie).await;
    bookie.kill();
    world.disk.crash();
    let bookie = world.started().await;
    for id in 10..13 {
        fill(&bookie, 1, id..id + 1).await;
        bookie.checkpoint().await.expect("capacity");
    }
    assert!(!world.names("journal-").contains(&prepared));
    assert!(bookie.shared().core().ledgers.limbo().is_none());
    assert_eq!(held(&bookie, 1, 0..13).await, 13);
}

#[tokio::test(start_paused = true)]
async fn a_prepared_file_is_never_written_after_a_reserve_file_with_a_higher_number() {
    let mut world = world(3);
    let faults = world.faults();
    let bookie = world.started().await;
    let prepared = half_full(&world, &bookie).await;
    faults.set_only("journal-");
    faults.plan(Fault::WriteFull, 0);
    assert!(matches!(fence(&bookie, 2).await, FenceAnswer::Fenced { .. }));
    assert!(current(&bookie) > prepared && !world.names("journal-").contains(&prepared));
    sleep(Duration::from_secs(60)).await; // until the disk counts as writable again
    fill(&bookie, 1, 10..40).await;
    bookie.kill();
    world.disk.crash();
    let bookie = world.started().await;
    assert_eq!(held(&bookie, 1, 0..40).await, 40);
    assert_eq!(add(&bookie, 2, 0).await, AddAnswer::Fenced);
}
