//! A damaged or missing file loses only its own contents. Everything else keeps working, and no lost entry is reported as absent.

use std::time::Duration;

use futures::future::join_all;
use geminga_ledger::bookie_rpc::{AddAnswer, BookieRpc, EntryAnswer, EntryRange, ListAnswer};
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::{Disk, Fault};

use super::harness::*;

#[tokio::test(start_paused = true)]
async fn one_flipped_bit_in_a_journal_file_of_the_first_format_never_becomes_absence_when_it_is_carried_over()
 {
    let mut world = World::quiet(1);
    world.config.move_after = Duration::from_secs(60);
    world.at_level(2).await;
    let bookie = world.started().await;
    world.put_ledger(1, false).await;
    for first in (0..60).step_by(6) {
        let adds = (first..first + 6).map(|id| bookie.add(add_request(&bookie, 1, id, false)));
        let answers = join_all(adds.collect::<Vec<_>>()).await; // one group
        assert!(answers.iter().all(|answer| *answer == AddAnswer::Ok));
    }
    bookie.checkpoint().await.expect("capacity");
    bookie.kill();
    let journal = world.names("journal-").swap_remove(0);
    world.disk.flip_bit(&journal, (4 * 4096 + 200) * 8).expect("within");
    world.at_level(3).await;
    let bookie = world.started().await;
    tokio::time::sleep(Duration::from_secs(3_000)).await;
    assert!(world.names("journal-").contains(&journal), "a damaged file is kept for an hour");
    tokio::time::sleep(Duration::from_secs(1_000)).await;
    assert!(!world.names("journal-").contains(&journal), "it moved");
    held(&bookie, 1, 0..60).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_index_file_costs_no_entry_that_lies_in_a_file_with_rows_of_its_own() {
    let mut world = World::quiet(2);
    world.config.move_after = Duration::from_secs(1 << 30);
    world.at_level(2).await;
    let bookie = world.started().await;
    fill(&bookie, 1, 0..20).await;
    bookie.checkpoint().await.expect("capacity");
    bookie.kill();
    world.at_level(3).await;
    let bookie = world.started().await;
    fill(&bookie, 2, 0..60).await;
    bookie.checkpoint().await.expect("capacity");
    assert_eq!(held(&bookie, 2, 0..60).await, 60);
    bookie.kill();
    let index = world.names("index-").swap_remove(0);
    world.disk.flip_bit(&index, 100).expect("within");
    let bookie = world.started().await;
    assert_eq!(held(&bookie, 1, 0..20).await, 20);
    assert_eq!(held(&bookie, 2, 0..60).await, 60);
}

#[tokio::test(start_paused = true)]
async fn entries_lost_with_damaged_rows_stay_unknown_after_a_restart() {
    let world = World::quiet(3);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    bookie.checkpoint().await.expect("capacity");
    let rows = world.names("rows-").swap_remove(0);
    let journal = rows.replace("rows-", "journal-");
    world.disk.flip_bit(&rows, 100).expect("within");
    world.disk.flip_bit(&journal, (4 * 4096 + 200) * 8).expect("within");
    held(&bookie, 1, 0..60).await;
    tokio::time::sleep(Duration::from_secs(10)).await; // until a checkpoint says that the ledger is in doubt
    assert!(held(&bookie, 1, 0..60).await >= 59, "one is unknown");
    bookie.kill();
    let bookie = world.started().await;
    held(&bookie, 1, 0..60).await;
}

/// One bad sector, as every large disk gets some time.
#[tokio::test(start_paused = true)]
async fn a_block_of_rows_that_cannot_be_read_does_not_end_the_bookie() {
    let mut world = World::quiet(5);
    world.config.check_every = Duration::from_secs(3_600);
    let faults = world.faults();
    let mut bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    bookie.checkpoint().await.expect("capacity");
    faults.set_only(world.names("rows-").swap_remove(0));
    faults.set_probability(Fault::Read, 1.0);
    for start in 0..3 {
        tokio::time::sleep(Duration::from_secs(2 * 3_600)).await;
        assert_eq!(add(&bookie, 1, 60 + start).await, AddAnswer::Ok, "start {start}");
        bookie.kill();
        bookie = world.started().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_journal_file_that_is_gone_does_not_end_the_bookie() {
    let mut world = World::quiet(6);
    world.config.check_every = Duration::from_secs(3_600);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    bookie.stop().await;
    let first = world.names("journal-").swap_remove(0);
    world.disk.remove(&first).expect("there");
    let bookie = world.started().await;
    tokio::time::sleep(Duration::from_secs(2 * 3_600)).await;
    assert_eq!(add(&bookie, 1, 60).await, AddAnswer::Ok);
}

#[tokio::test(start_paused = true)]
async fn entries_of_a_journal_file_that_is_gone_can_be_copied_anew() {
    let world = World::quiet(7);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    bookie.stop().await;
    let first = world.names("journal-").swap_remove(0);
    world.disk.remove(&first).expect("there");
    let bookie = world.started().await;
    assert!(matches!(read(&bookie, 1, 0).await, EntryAnswer::Unknown(_)));
    let range = EntryRange { first: EntryId(0), last: EntryId(0) };
    let listed = bookie.list(bookie.incarnation(), LedgerId(1), range, deadline()).await;
    assert_eq!(recovery_add(&bookie, 1, 0).await, AddAnswer::Ok);
    assert_eq!(
        read(&bookie, 1, 0).await,
        EntryAnswer::Held(entry(1, 0)),
        "OK means held; listed {listed:?}"
    );
    assert_ne!(listed, ListAnswer::Held([EntryId(0)].into_iter().collect()));
}

/// "A read may return other bytes than were written."
#[tokio::test(start_paused = true)]
async fn a_checkpoint_that_was_read_wrongly_once_costs_no_entry() {
    let mut world = World::quiet(8);
    let faults = world.faults();
    world.config.move_after = Duration::from_secs(60);
    world.config.maintenance_interval = Duration::from_secs(1 << 30);
    world.config.checkpoint_interval = Duration::from_secs(1 << 30);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    bookie.checkpoint().await.expect("capacity");
    tokio::time::sleep(Duration::from_secs(200)).await;
    bookie.tidy().await.expect("capacity");
    assert!(!world.names("run-").is_empty());
    assert_eq!(held(&bookie, 1, 0..60).await, 60);
    bookie.kill();
    faults.set_only(world.names("checkpoint-").pop().expect("there"));
    faults.plan(Fault::ReadFlip, 0);
    let bookie = world.started().await;
    assert_eq!(held(&bookie, 1, 0..60).await, 60, "the older checkpoint knows them, too");
    bookie.kill();
    let bookie = world.started().await;
    assert_eq!(held(&bookie, 1, 0..60).await, 60);
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_was_read_wrongly_once_while_it_moved_is_not_given_up() {
    let mut world = World::quiet(15);
    let faults = world.faults();
    world.config.move_after = Duration::from_secs(60);
    let bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    bookie.checkpoint().await.expect("capacity");
    faults.set_only("journal-");
    faults.plan_row(Fault::ReadFlip, 0, 1);
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    assert_eq!(faults.struck(), 1);
    assert_eq!(held(&bookie, 1, 0..60).await, 60);
}

#[tokio::test(start_paused = true)]
async fn a_file_that_is_released_while_it_is_checked_is_no_damage() {
    let mut world = World::quiet(21);
    world.disk.set_capacity(1 << 30);
    world.config.journal_file_bytes = 16 << 20;
    world.config.check_every = Duration::from_secs(3_600);
    world.config.move_after = Duration::from_secs(1 << 30);
    world.config.maintenance_bytes_per_second = 10_000; // as if much else was to be read
    let bookie = world.started().await;
    fill(&bookie, 2, 0..1).await;
    for id in 0..12 {
        let payload = bytes::Bytes::from(vec![7; 1 << 20]).into();
        let large = geminga_ledger::entry::Entry::seal(1.into(), id.into(), None, 1 << 20, payload);
        let request = geminga_ledger::bookie_rpc::AddRequest {
            entry: large,
            ..add_request(&bookie, 1, 0, false)
        };
        assert_eq!(bookie.add(request).await, AddAnswer::Ok);
    }
    bookie.checkpoint().await.expect("capacity");
    while world.metrics.checked_bytes.get() == 0 {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    for ledger in [1, 2] {
        world.put_ledger(ledger, true).await;
    }
    assert_eq!(bookie.collect_garbage().await.expect("the store answers"), 2);
    for id in 0..4 {
        fill(&bookie, 3, id..id + 1).await;
        bookie.checkpoint().await.expect("capacity");
    }
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    let noted = bookie.shared().core().ledgers.all_damaged().len();
    assert_eq!((world.metrics.damage_found.get(), noted), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn one_damaged_index_file_does_not_stop_all_maintenance() {
    let mut world = World::quiet(23);
    world.config.move_after = Duration::from_secs(60);
    world.config.check_every = Duration::from_secs(3_600);
    world.at_level(2).await;
    let bookie = world.started().await;
    fill(&bookie, 1, 0..60).await;
    bookie.checkpoint().await.expect("capacity");
    world.disk.flip_bit(&world.names("index-").pop().expect("there"), 100).expect("within");
    world.at_level(3).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    fill(&bookie, 2, 0..60).await;
    tokio::time::sleep(Duration::from_secs(24 * 3_600)).await;
    let (moved, checked) = (world.metrics.moved_bytes.get(), world.metrics.checked_bytes.get());
    assert!(moved > 0 && checked > 0, "in a day {moved} bytes were moved and {checked} checked");
}
