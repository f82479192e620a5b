//! The device's work for a backlog, and its effect on publishers, on a modelled disk with the default timing of maintenance.

use std::{cell::Cell, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use geminga_ledger::{
    bookie_rpc::{AddAnswer, AddRequest, BookieRpc, EntryAnswer, EntryRange, ReadRequest},
    entry::Entry,
};
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::{
    disk::{DeviceLimits, ThrottledDisk},
    io::Io,
    random::Random,
};
use tokio::time::{Instant, sleep};

use super::harness::*;
use crate::{Bookie, BookieConfig, MAINTENANCE_THREADS, READ_THREADS, bookie::read_threads_for};

const MIB: u64 = 1 << 20;

fn world(journal_file_bytes: u64) -> (World, ThrottledDisk) {
    let mut world = World::new(1);
    world.disk.set_capacity(1 << 36);
    let gc_interval = Duration::from_secs(1 << 30);
    world.config = BookieConfig { journal_file_bytes, gc_interval, ..BookieConfig::default() };
    let disk = ThrottledDisk::new(Arc::new(world.disk.clone()), DeviceLimits::SLOWED_CLOUD_VOLUME);
    world.seen_disk = Some(Arc::new(disk.clone()));
    (world, disk)
}

/// Adds the entry `id` to each ledger at once.
async fn publish(bookie: &Bookie, ledgers: Range<u64>, id: u64, length: usize) {
    let payload = Bytes::from(vec![id as u8; length]);
    let add = |ledger: u64| {
        let entry = Entry::seal(LedgerId(ledger), EntryId(id), None, 0, payload.clone().into());
        let (to, deadline) = (bookie.incarnation(), deadline());
        bookie.add(AddRequest { to, entry, recovery: false, urgent: false, deadline })
    };
    assert!(join_all(ledgers.map(add)).await.iter().all(|answer| *answer == AddAnswer::Ok));
}

/// Reads a ledger from its start, and returns the bytes of its payloads.
async fn drain(bookie: &Bookie, ledger: u64, entries: u64) -> u64 {
    let (mut next, mut bytes) = (0, 0);
    while next < entries {
        for answer in bookie.read(request(bookie, ledger, next, entries - 1)).await.entries {
            let EntryAnswer::Held(entry) = answer else { panic!("{ledger}/{next} is not held") };
            assert_eq!((entry.ledger.0, entry.id.0), (ledger, next));
            (next, bytes) = (next + 1, bytes + entry.payload.len() as u64);
        }
    }
    bytes
}

fn request(bookie: &Bookie, ledger: u64, first: u64, last: u64) -> ReadRequest {
    ReadRequest {
        to: bookie.incarnation(),
        ledger: LedgerId(ledger),
        range: EntryRange { first: EntryId(first), last: EntryId(last) },
        fence: false,
        verify: true,
        bytes_max: 1 << 20,
        deadline: Instant::now() + Duration::from_secs(60),
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_interleaved_ledgers_is_sorted_within_30_seconds_and_read_in_few_calls() {
    let (world, disk) = world(64 * MIB);
    let bookie = world.started().await;
    for id in 0..400 {
        publish(&bookie, 1..101, id, 1_024).await; // they do not fill the file
    }
    sleep(Duration::from_secs(30)).await;
    assert!(world.metrics.moved_bytes.get() >= 400 * 100 * 1_024);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(world.metrics.unsorted_bytes.get(), 0);
    for (ledgers, tenths_max) in [(50..51u64, 15u64), (1..101, 13)] {
        let (mut bytes, _earlier) = (0u64, disk.take_counts());
        for ledger in ledgers {
            bytes += drain(&bookie, ledger, 400).await;
        }
        let counts = disk.take_counts();
        assert!(counts.read_bytes * 10 <= bytes * tenths_max, "{counts:?} for {bytes}");
        assert!(counts.reads * MIB <= bytes * 20, "{counts:?} for {bytes}");
    }
}

/// A volume that allows bursts is fast until its allowance is used up, so the scheduler cannot see that limit coming.
#[tokio::test(start_paused = true)]
async fn sorting_keeps_to_its_rate_in_every_second() {
    let (mut world, disk) = world(64 * MIB);
    world.config.maintenance_bytes_per_second = MIB;
    let bookie = world.started().await;
    for id in 0..100 {
        publish(&bookie, 1..101, id, 2_048).await;
    }
    let _published = disk.take_counts();
    for _ in 0..120 {
        sleep(Duration::from_secs(1)).await;
        let counts = disk.take_counts();
        // The arrivals raise the rate to about 6 MiB a second, and one read job takes 4 MiB.
        assert!(counts.read_bytes + counts.written_bytes <= 11 * MIB, "{counts:?}");
    }
    assert!(world.metrics.moved_bytes.get() >= 100 * 100 * 2_048);
}

#[tokio::test(start_paused = true)]
async fn large_batches_are_written_once_in_their_life() {
    let (mut world, disk) = world(4 * MIB);
    world.config.disk.check_interval = Duration::from_secs(60); // each probe writes a block too (D16)
    let mut bookie = world.started().await;
    let _reserve = disk.take_counts();
    for id in 0..20 {
        publish(&bookie, 1..11, id, 100_000).await;
        publish(&bookie, 11..21, id, 50).await; // their cursors
        sleep(Duration::from_secs(10)).await;
    }
    for _ in 0..2 {
        sleep(Duration::from_secs(4_000)).await;
        bookie.stop().await;
        bookie = world.started().await;
    }
    assert_eq!(world.metrics.moved_bytes.get(), 0);
    let counts = disk.take_counts();
    assert!(counts.written_bytes * 10 <= 20 * 10 * 100_000 * 13, "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn a_trickle_is_sorted_into_few_files() {
    let (world, _disk) = world(2 * MIB);
    let bookie = world.started().await;
    for id in 0..1_000 {
        publish(&bookie, 1..4, id, 200).await;
        sleep(Duration::from_secs(2)).await;
        let files = [world.names("run-"), world.names("journal-")].concat();
        assert!(files.len() <= 10, "{files:?}");
    }
    let (moved, live) = (world.metrics.moved_bytes.get(), world.metrics.live_bytes.get() as u64);
    assert!(live > 600_000 && (live..8 * live).contains(&moved), "{moved} bytes moved of {live}");
    assert_eq!(drain(&bookie, 2, 1_000).await, 200_000);
}

/// 600 independent times. A fixed interval would meet the syncs at only a few points, and the p99 would depend on which.
fn random_arrivals(mean_gap_ms: u64) -> Vec<Duration> {
    let random = Random::from_seed(mean_gap_ms);
    let mut arrivals: Vec<Duration> =
        (0..600).map(|_| Duration::from_millis(random.below(600 * mean_gap_ms))).collect();
    arrivals.sort();
    arrivals
}

/// The p99 of adds to one ledger at these times from now.
async fn publishers_p99(bookie: &Bookie, ledger: u64, arrivals: &[Duration]) -> Duration {
    let add = |id: u64| async move {
        sleep(arrivals[id as usize]).await;
        let sent = Instant::now();
        publish(bookie, ledger..ledger + 1, id, 1_024).await;
        sent.elapsed()
    };
    let mut latencies: Vec<Duration> = join_all((0..arrivals.len() as u64).map(add)).await;
    latencies.sort();
    latencies[arrivals.len() * 99 / 100 - 1]
}

/// As [`publishers_p99`] while eight ledgers are read again and again, with the bytes read in each second.
async fn while_draining(bookie: &Bookie, ledger: u64, arrivals: &[Duration]) -> (Duration, f64) {
    let (p99, bytes, start) = (&Cell::new(None::<Duration>), &Cell::new(0u64), Instant::now());
    let reader = |ledger: u64| async move {
        while p99.get().is_none() {
            let read = drain(bookie, ledger, 128).await;
            bytes.set(bytes.get() + read);
        }
    };
    let publishers = async { p99.set(Some(publishers_p99(bookie, ledger, arrivals).await)) };
    tokio::join!(publishers, join_all((1..9).map(reader)));
    (p99.get().expect("measured"), bytes.get() as f64 / start.elapsed().as_secs_f64())
}

#[tokio::test(start_paused = true)]
async fn draining_or_sorting_a_backlog_at_most_doubles_the_p99_of_publishers() {
    // A sync takes 14 ms, so the journal is always, mostly or sometimes busy.
    for mean_gap_ms in [2, 7, 30] {
        compare_p99(&random_arrivals(mean_gap_ms)).await;
    }
}

async fn compare_p99(arrivals: &[Duration]) {
    let (mut world, _disk) = world(32 * MIB);
    world.config.maintenance_interval = Duration::from_secs(1 << 30);
    world.config.checkpoint_interval = Duration::from_secs(1 << 30);
    world.config.start_timeout = Duration::from_secs(300);
    (world.journal_io, world.read_io) = (Io::lockstep(1), Io::lockstep(READ_THREADS));
    world.maintenance_io = Io::lockstep(MAINTENANCE_THREADS);
    let bookie = world.started().await;
    for id in 0..128 {
        publish(&bookie, 1..9, id, 8_000).await;
    }
    bookie.checkpoint().await.expect("capacity");
    sleep(world.config.move_after).await;
    let alone = publishers_p99(&bookie, 101, arrivals).await;
    let (unsorted, _) = while_draining(&bookie, 102, arrivals).await;
    let (sorting, moved) = tokio::join!(publishers_p99(&bookie, 103, arrivals), bookie.tidy());
    moved.expect("capacity");
    assert!(world.metrics.moved_bytes.get() >= 8 * 128 * 8_000);
    let (sorted, rate) = while_draining(&bookie, 104, arrivals).await;
    println!("p99 {alone:?}; {unsorted:?}, {sorting:?} and {sorted:?} at {rate:.0} bytes a second");
    assert!(unsorted.max(sorting).max(sorted) <= 2 * alone);
    assert!(3.0 * rate >= DeviceLimits::SLOWED_CLOUD_VOLUME.bytes_per_second as f64);
}

/// The virtual time in which 64 ledgers are read at once, from a device that only its latency limits.
async fn time_to_read(cores: usize) -> Duration {
    let (mut world, _slow_disk) = world(32 * MIB);
    let limits = DeviceLimits {
        operations_per_second: 1_000_000,
        bytes_per_second: 1 << 40,
        latency: Duration::from_millis(100),
    };
    world.seen_disk = Some(Arc::new(ThrottledDisk::new(Arc::new(world.disk.clone()), limits)));
    world.config.maintenance_interval = Duration::from_secs(1 << 30);
    world.config.start_timeout = Duration::from_secs(300);
    world.read_io = Io::lockstep(read_threads_for(cores));
    let bookie = world.started().await;
    publish(&bookie, 1..65, 0, 100_000).await;
    bookie.checkpoint().await.expect("capacity");
    sleep(Duration::from_secs(20)).await; // until reads no longer yield to the journal
    let read_all = || join_all((1..65_u64).map(|ledger: u64| drain(&bookie, ledger, 1)));
    read_all().await; // finds the rows
    let begun = Instant::now();
    assert_eq!(read_all().await, [100_000_u64; 64]);
    begun.elapsed()
}

#[tokio::test(start_paused = true)]
async fn thirty_two_cores_read_a_fast_disk_at_least_four_times_as_fast_as_four() {
    let (few, many) = (time_to_read(4).await, time_to_read(32).await);
    println!("4 cores: {few:?}, 32 cores: {many:?}");
    assert!(many >= Duration::from_millis(100) && few >= 4 * many);
}
