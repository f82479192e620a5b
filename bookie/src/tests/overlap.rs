//! A journal with a backlog encodes each group during the write before it.

use std::time::Duration;

use futures::future::join_all;
use geminga_ledger::bookie_rpc::{AddAnswer, AddRequest, BookieRpc, EntryAnswer, Unknown};
use geminga_runtime::io::Io;
use tokio::time::Instant;

use super::harness::*;
use crate::Bookie;

const ENTRIES: u64 = 300;

/// Queues all entries at once, and returns their answers.
async fn backlog(bookie: &Bookie, deadline_of: impl Fn(u64) -> Instant) -> Vec<AddAnswer> {
    let add = |id: u64| {
        bookie.add(AddRequest { deadline: deadline_of(id), ..add_request(bookie, 1, id, false) })
    };
    join_all((0..ENTRIES).map(add).collect::<Vec<_>>()).await
}

async fn after_a_power_cut(world: &World, bookie: &Bookie) -> Bookie {
    bookie.kill();
    world.disk.crash();
    world.started().await
}

#[tokio::test(start_paused = true)]
async fn every_full_group_is_encoded_ahead_unless_it_starts_a_file() {
    let mut world = World::quiet(1);
    world.config.write_cache_bytes = 1 << 20;
    let bookie = world.started().await;
    let before = bookie.shared().core().last;
    let answers = backlog(&bookie, |_| deadline()).await;
    assert!(answers.iter().all(|answer| *answer == AddAnswer::Ok));
    let last = bookie.shared().core().last;
    let (groups, files) = (last.number - before.number, last.file - before.file);
    let ahead = world.metrics.journal_groups_overlapped.get();
    assert!(ahead > 10 && ahead + files + 2 >= groups, "{ahead} of {groups} in {files} files");
    assert_eq!(held(&bookie, 1, 0..ENTRIES).await, 300);
    assert_eq!(held(&after_a_power_cut(&world, &bookie).await, 1, 0..ENTRIES).await, 300);
}

#[tokio::test(start_paused = true)]
async fn an_add_that_expires_after_it_was_encoded_is_not_written() {
    let mut world = World::quiet(2);
    world.config.sync_interval_min = Duration::from_millis(20);
    let bookie = world.started().await;
    // The second group has the entries 10 to 17. It is encoded at once, and is due after these have expired.
    let (start, expires) = (Instant::now(), |id: u64| id % 50 == 17 || id == 13);
    let timeout = |id: u64| Duration::from_millis(if expires(id) { 10 } else { 60_000 });
    let answers = backlog(&bookie, |id| start + timeout(id)).await;
    assert!(world.metrics.journal_groups_overlapped.get() > 0);
    let bookie = after_a_power_cut(&world, &bookie).await;
    for (id, answer) in (0..ENTRIES).zip(answers) {
        let expected = if expires(id) {
            (AddAnswer::Unknown(Unknown::Timeout), EntryAnswer::Absent)
        } else {
            (AddAnswer::Ok, EntryAnswer::Held(entry(1, id)))
        };
        assert_eq!((answer, read(&bookie, 1, id).await), expected, "{id}");
    }
}

#[tokio::test]
async fn a_journal_with_threads_stores_a_backlog_unchanged() {
    let mut world = World::quiet(3);
    world.journal_io = Io::thread("journal");
    let bookie = world.started().await;
    let answers = backlog(&bookie, |_| deadline() + Duration::from_secs(300)).await;
    assert!(answers.iter().all(|answer| *answer == AddAnswer::Ok));
    bookie.stop().await;
    assert_eq!(held(&world.started().await, 1, 0..ENTRIES).await, 300);
}
