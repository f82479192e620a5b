//! The limit on the journal's syncs per second.

use std::time::Duration;

use futures::future::join_all;
use geminga_ledger::bookie_rpc::{AddAnswer, BookieRpc};
use geminga_runtime::io::Io;
use tokio::time::{Instant, sleep};

use super::harness::*;

const INTERVAL: Duration = Duration::from_millis(20);

fn limited() -> World {
    let mut world = World::new(1);
    world.config.sync_interval_min = INTERVAL;
    world.config.group_bytes_max = 1 << 20;
    world.config.journal_file_bytes = 2 << 20;
    world
}

#[tokio::test(start_paused = true)]
async fn a_thousand_adds_in_a_second_share_fifty_syncs() {
    let bookie = limited().started().await;
    let (before, mut answers) = (bookie.shared().core().last.number, Vec::new());
    for id in 0..1_000 {
        answers.push(bookie.add(add_request(&bookie, 1, id, false)));
        sleep(Duration::from_millis(1)).await;
    }
    assert!(join_all(answers).await.iter().all(|answer| *answer == AddAnswer::Ok));
    let groups = bookie.shared().core().last.number - before;
    assert!((48..=51).contains(&groups), "{groups}");
}

#[tokio::test(start_paused = true)]
async fn an_idle_journal_syncs_at_once_even_just_after_its_empty_group() {
    let bookie = limited().started().await;
    for (id, idle_ms) in (0..).zip(21..150) {
        sleep(Duration::from_millis(idle_ms)).await;
        let sent = Instant::now();
        assert_eq!(add(&bookie, 1, id).await, AddAnswer::Ok);
        assert_eq!(sent.elapsed(), Duration::ZERO, "after {idle_ms} ms");
    }
}

#[tokio::test]
async fn the_journal_thread_keeps_the_limit_too() {
    let mut world = limited();
    world.journal_io = Io::thread("journal");
    let bookie = world.started().await;
    let begun = Instant::now();
    fill(&bookie, 1, 0..6).await;
    assert!(begun.elapsed() >= 5 * INTERVAL);
    bookie.stop().await;
}
