//! Sorts from memory, and the bytes that reach the device for them.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use geminga_ledger::{
    bookie_rpc::{AddAnswer, AddRequest, BookieRpc, EntryAnswer},
    entry::Entry,
};
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::{DeviceLimits, OpenMode, ThrottledDisk};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::harness::*;
use crate::{Bookie, BookieConfig, hooked_disk::HookedDisk};

const LEDGERS: Range<u64> = 1..101;
/// A batch of three messages of 1 KiB.
const PAYLOAD_BYTES: u64 = 3 << 10;
const FILE_BYTES: u64 = 8 << 20;

/// The default settings, but with files of 8 MiB, and a write cache for this many of them.
fn world(cached_files: u64) -> World {
    let mut world = World::new(1);
    world.disk.set_capacity(1 << 36);
    world.config = BookieConfig {
        journal_file_bytes: FILE_BYTES,
        move_bytes: 2 * FILE_BYTES,
        write_cache_bytes: (cached_files * FILE_BYTES) as usize,
        gc_interval: Duration::from_secs(1 << 30),
        ..BookieConfig::default()
    };
    world
}

fn batch(ledger: u64, id: u64) -> Entry {
    let payload = Bytes::from(vec![(ledger + 3 * id) as u8; PAYLOAD_BYTES as usize]);
    Entry::seal(LedgerId(ledger), EntryId(id), None, 0, payload.into())
}

/// Adds each id to all ledgers at once, with this pause after it. Returns the bytes of the payloads.
async fn publish(bookie: &Bookie, ids: Range<u64>, pause: Duration) -> u64 {
    let mut bytes = 0;
    for id in ids {
        let add = |ledger: u64| {
            let (to, entry, deadline) = (bookie.incarnation(), batch(ledger, id), deadline());
            bookie.add(AddRequest { to, entry, recovery: false, urgent: false, deadline })
        };
        for answer in join_all(LEDGERS.map(add)).await {
            assert_eq!(answer, AddAnswer::Ok);
            bytes += PAYLOAD_BYTES;
        }
        sleep(pause).await;
    }
    bytes
}

/// Reads every entry from the disk, after a power cut.
async fn assert_all_stored(world: &World, bookie: &Bookie, entries: u64) {
    bookie.kill();
    world.disk.crash();
    let bookie = world.started().await;
    for ledger in LEDGERS {
        let mut next = 0;
        while next < entries {
            for answer in read_with(&bookie, ledger, next, entries - 1, false).await {
                assert!(answer == EntryAnswer::Held(batch(ledger, next)), "{ledger}/{next}");
                next += 1;
            }
        }
    }
}

/// The model has no page cache, so its reads include the tables of rows.
#[tokio::test(start_paused = true)]
async fn a_byte_of_a_hundred_interleaved_ledgers_is_written_twice_and_not_read() {
    // About 10 MB a second, and more than the rate of maintenance.
    for pause_ms in [30, 2] {
        let mut world = world(8);
        let limits = DeviceLimits::SLOWED_CLOUD_VOLUME;
        let disk = ThrottledDisk::new(Arc::new(world.disk.clone()), limits);
        world.seen_disk = Some(Arc::new(disk.clone()));
        let bookie = world.started().await;
        let _reserve = disk.take_counts();
        let bytes = publish(&bookie, 0..300, Duration::from_millis(pause_ms)).await;
        sleep(Duration::from_secs(45)).await;
        let counts = disk.take_counts();
        assert!(world.metrics.moved_bytes.get() >= bytes);
        assert!(counts.written_bytes * 10 <= bytes * 22, "{counts:?} for {bytes}");
        assert!(counts.read_bytes * 10 <= bytes * 2, "{counts:?} for {bytes}");
        assert_eq!(world.metrics.write_cache_bytes.get(), 0);
        assert_all_stored(&world, &bookie, 300).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_group_is_copied_only_if_its_ledgers_are_interleaved() {
    let world = world(8);
    let bookie = world.started().await;
    let add = |id: u64| {
        bookie.add(AddRequest { entry: batch(101, id), ..add_request(&bookie, 101, id, false) })
    };
    let answers = join_all((0..100).map(add).collect::<Vec<_>>()).await;
    assert!(answers.iter().all(|answer| *answer == AddAnswer::Ok));
    assert_eq!(world.metrics.write_cache_bytes.get(), 0);
    let bytes = publish(&bookie, 0..1, Duration::ZERO).await;
    assert!(world.metrics.write_cache_bytes.get() as u64 > bytes);
}

#[tokio::test(start_paused = true)]
async fn the_journal_reuses_its_sorted_files_from_the_third_on() {
    let mut world = world(8);
    let created = Arc::new(Mutex::new(Vec::<String>::new()));
    let noted = Arc::clone(&created);
    let disk = HookedDisk::after_opens(world.disk.clone(), move |name, mode| {
        if name.starts_with("journal-") && mode == (OpenMode::Journal { new: true }) {
            noted.lock().push(name.to_owned());
        }
    });
    world.seen_disk = Some(Arc::new(disk));
    let bookie = world.started().await;
    created.lock().clear();
    publish(&bookie, 0..150, Duration::from_millis(30)).await;
    let created = created.lock().clone();
    assert!(created.len() <= 1, "{created:?}");
}

#[tokio::test(start_paused = true)]
async fn files_that_overflow_the_cache_or_outlive_their_process_are_sorted_from_the_disk() {
    let mut world = world(2);
    world.config.move_after = Duration::from_secs(60);
    let bookie = world.started().await;
    let mut bytes = {
        let _no_checkpoint = bookie.shared().checkpointing.lock().await;
        publish(&bookie, 0..90, Duration::ZERO).await
    };
    assert!(world.metrics.write_cache_bytes.get() as u64 <= 2 * FILE_BYTES);
    sleep(Duration::from_secs(10)).await;
    let moved = world.metrics.moved_bytes.get();
    assert!((1..2 * FILE_BYTES).contains(&moved), "the file in memory goes first: {moved}");
    bookie.kill();
    let bookie = world.started().await;
    bytes += publish(&bookie, 90..120, Duration::ZERO).await;
    sleep(Duration::from_secs(300)).await;
    assert!(world.metrics.moved_bytes.get() >= bytes);
    assert_all_stored(&world, &bookie, 120).await;
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_has_changed_in_memory_is_sorted_from_its_file() {
    let world = world(8);
    let bookie = world.started().await;
    let bytes = publish(&bookie, 0..5, Duration::ZERO).await;
    let row = bookie.shared().core().ledgers.row(LedgerId(7), EntryId(3)).expect("in memory");
    {
        let mut recent = bookie.shared().recent.lock();
        recent.remove(row.file);
        recent.push((row.file, row.position), Bytes::from(vec![0; row.length as usize]));
    }
    bookie.checkpoint().await.expect("capacity");
    sleep(Duration::from_secs(60)).await;
    assert!(world.metrics.moved_bytes.get() >= bytes);
    assert_eq!((world.metrics.damage_found.get(), world.names("run-").len()), (0, 1));
    assert_all_stored(&world, &bookie, 5).await;
}
