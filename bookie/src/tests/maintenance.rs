//! Disk usage follows the live data, however it is interleaved. Moved entries are unchanged, and damage is detected and never
//! reported as absence.

use std::time::Duration;

use geminga_ledger::bookie_rpc::{AddAnswer, EntryAnswer, Unknown};
use geminga_metadata::{MetadataStore, keys};
use geminga_proto::ids::LedgerId;

use super::harness::*;
use crate::Bookie;

/// Files of 64 KiB, whose entries move after a minute.
fn world(seed: u64) -> World {
    let mut world = World::new(seed);
    world.config.move_after = Duration::from_secs(60);
    world.config.move_bytes = 128 << 10;
    world.config.free_files_max = 2;
    world.config.gc_interval = Duration::from_secs(5);
    world.config.checkpoint_interval = Duration::from_secs(5);
    world
}

async fn check(bookie: &Bookie, ledger: u64, ids: std::ops::Range<u64>) {
    for id in ids {
        let answer = read(bookie, ledger, id).await;
        assert_eq!(answer, EntryAnswer::Held(entry(ledger, id)), "{ledger}/{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn space_comes_back_while_quiet_ledgers_live_beside_busy_ones() {
    let world = world(1);
    let mut bookie = world.started().await;
    world.put_ledger(1, false).await;
    let (mut live, mut written) = (0, 0);
    for round in 0..300 {
        fill(&bookie, 1, round..round + 1).await;
        live += entry(1, round).encoded_len() as u64;
        let busy = 100 + round;
        world.put_ledger(busy, false).await;
        fill(&bookie, busy, 0..100).await;
        written += (0..100).map(|id| entry(busy, id).encoded_len() as u64).sum::<u64>();
        world.put_ledger(busy, true).await;
        tokio::time::sleep(Duration::from_secs(10)).await;
        if round % 50 == 49 {
            bookie.kill();
            bookie = world.started().await;
            tokio::time::sleep(Duration::from_secs(60)).await;
            let files = 8 + 2 + 2; // beyond what lives, the pool, the reserve
            let most = 2 * live + files * (320 << 10);
            assert!(world.used() < most, "round {round}: {} bytes for {live}", world.used());
        }
        check(&bookie, 1, round..round + 1).await;
    }
    check(&bookie, 1, 0..300).await;
    let moved = world.metrics.moved_bytes.get();
    assert!(moved < written / 8, "{moved} bytes of {written} moved: most died soon");
}

#[tokio::test(start_paused = true)]
async fn entries_move_to_runs_sorted_by_ledger_and_stay_the_same() {
    let mut world = world(2);
    world.config.move_bytes = 1 << 20;
    let mut bookie = world.started().await;
    for id in 0..60 {
        for ledger in 1..=8 {
            fill(&bookie, ledger, id..id + 1).await;
        }
    }
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert!(world.metrics.moved_bytes.get() > 0 && !world.names("run-").is_empty());
    assert!(world.names("journal-").len() <= 3, "{:?}", world.names("journal-"));
    for _ in 0..3 {
        for ledger in 1..=8 {
            check(&bookie, ledger, 0..60).await;
            assert_eq!(read(&bookie, ledger, 60).await, EntryAnswer::Absent);
            assert_eq!(add(&bookie, ledger, 7).await, AddAnswer::Ok, "it is held");
        }
        let files = files_of(&bookie, 3);
        assert!(files <= 3, "a ledger lies in {files} files");
        bookie.kill();
        world.disk.crash();
        bookie = world.started().await;
    }
}

/// The number of files that a reader of this ledger must open.
fn files_of(bookie: &Bookie, ledger: u64) -> usize {
    let core = bookie.shared().core();
    let extents = core.extents.iter().flat_map(|table| table.iter());
    let extents: Vec<_> = extents.collect::<std::io::Result<_>>().expect("sound");
    let lives = |file| core.files.get(&file).is_some_and(|info| !info.dead);
    extents.iter().filter(|e| e.ledger == LedgerId(ledger) && lives(e.file)).count()
}

#[tokio::test(start_paused = true)]
async fn runs_that_have_little_of_each_of_many_ledgers_are_joined() {
    let mut world = world(5);
    world.disk.set_capacity(10 << 20);
    world.config.short_bytes = 8 << 10;
    let mut bookie = world.started().await;
    for id in 0..60 {
        for ledger in 1..=50 {
            fill(&bookie, ledger, id..id + 1).await;
        }
        if id % 10 == 9 {
            tokio::time::sleep(Duration::from_secs(300)).await;
        }
    }
    let (runs, files) = (world.names("run-").len(), files_of(&bookie, 3));
    assert!(runs > 40 && 4 * files < runs, "a ledger lies in {files} of {runs} runs");
    bookie.kill();
    world.disk.crash();
    bookie = world.started().await;
    for ledger in 1..=50 {
        check(&bookie, ledger, 0..60).await;
        assert_eq!(read(&bookie, ledger, 60).await, EntryAnswer::Absent);
    }
}

#[tokio::test(start_paused = true)]
async fn a_directory_of_the_first_format_is_carried_over_while_it_serves() {
    let world = world(3);
    world.at_level(2).await;
    let mut bookie = world.started().await;
    for ledger in 1..=4 {
        world.put_ledger(ledger, false).await;
        fill(&bookie, ledger, 0..60).await;
        bookie.checkpoint().await.expect("capacity");
    }
    fence(&bookie, 4).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert!(world.names("rows-").is_empty() && !world.names("index-").is_empty(), "U2");
    bookie.kill();
    bookie = world.started().await;
    assert!(world.names("rows-").is_empty(), "the version before can take over again");
    world.at_level(3).await;
    for id in 60..90 {
        for ledger in 1..=3 {
            fill(&bookie, ledger, id..id + 1).await;
            check(&bookie, ledger, id - 60..id).await;
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert!(world.names("index-").is_empty(), "{:?}", world.names("index-"));
    for _ in 0..2 {
        for ledger in 1..=3 {
            check(&bookie, ledger, 0..90).await;
        }
        check(&bookie, 4, 0..60).await;
        assert_eq!(add(&bookie, 4, 60).await, AddAnswer::Fenced);
        bookie.kill();
        world.disk.crash();
        bookie = world.started().await;
    }
    assert_eq!(world.metrics.damage_found.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn damage_is_found_without_a_reader_listed_for_repair_and_never_becomes_absence() {
    let mut world = world(4);
    world.config.check_every = Duration::from_secs(3_600);
    world.config.move_after = Duration::from_secs(6 * 3_600);
    let mut bookie = world.started().await;
    fill(&bookie, 1, 0..120).await;
    bookie.checkpoint().await.expect("capacity");
    let row = bookie.shared().core().ledgers.row(1.into(), 4.into());
    assert_eq!(row, None, "it is on disk alone");
    let journal = world.names("journal-").swap_remove(0);
    let bit = (2 * 4096 + 200) * 8;
    world.disk.flip_bit(&journal, bit).expect("within");
    tokio::time::sleep(Duration::from_secs(2 * 3_600)).await;
    assert_eq!(world.metrics.damage_found.get(), 1, "a check finds it");
    let listing = keys::under_replicated(LedgerId(1));
    assert!(world.store.get(&listing).await.expect("the store answers").1.is_some());
    let mut damaged = Vec::new();
    for id in 0..120 {
        match read(&bookie, 1, id).await {
            EntryAnswer::Held(found) => assert_eq!(found, entry(1, id)),
            EntryAnswer::Unknown(Unknown::Damaged) => damaged.push(id),
            other => panic!("{id}: {other:?}"),
        }
    }
    assert_eq!(damaged.len(), 1);
    tokio::time::sleep(Duration::from_secs(24 * 3_600)).await;
    assert!(!world.names("journal-").contains(&journal), "the file went");
    for _ in 0..2 {
        assert_eq!(read(&bookie, 1, damaged[0]).await, EntryAnswer::Unknown(Unknown::Damaged));
        bookie.kill();
        bookie = world.started().await;
    }
    assert_eq!(
        recovery_add(&bookie, 1, damaged[0]).await,
        AddAnswer::Ok,
        "a replicator fills it in"
    );
    check(&bookie, 1, 0..120).await;
    bookie.stop().await;
    let bookie = world.started().await;
    check(&bookie, 1, 0..120).await;
}

#[tokio::test(start_paused = true)]
async fn a_bookie_that_is_read_only_for_lack_of_space_frees_itself() {
    let world = world(5);
    let bookie = world.started().await;
    world.put_ledger(1, false).await;
    world.disk.set_capacity(6 << 20);
    let (mut next, mut refused) = (0, false);
    while !refused {
        let busy = 100 + next;
        world.put_ledger(busy, false).await;
        refused = add(&bookie, 1, next).await != AddAnswer::Ok;
        for id in 0..20 {
            refused |= add(&bookie, busy, id).await != AddAnswer::Ok;
        }
        next += 1;
    }
    for busy in 100..100 + next {
        world.put_ledger(busy, true).await;
    }
    tokio::time::sleep(Duration::from_secs(120)).await;
    fill(&bookie, 2, 0..50).await;
    check(&bookie, 1, 0..next - 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_quiet_disk_checks_each_new_run_once_long_before_the_other_files() {
    let world = world(6);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    bookie.checkpoint().await.expect("capacity");
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert!(!world.names("run-").is_empty());
    assert_eq!(world.metrics.checked_bytes.get(), 0);
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    let stored: u64 = (0..60).map(|id| entry(1, id).encoded_len() as u64).sum();
    assert_eq!(world.metrics.checked_bytes.get(), stored);
}
