//! Bytes read from bookies or objects for each byte that readers get. `--nocapture` prints the ratios.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use geminga_proto::ids::{EntryId, Offset};
use geminga_runtime::random::Random;
use object_store::memory::InMemory;
use tokio::time::Instant;

use super::{compaction::keyed, harness::*, offload::eager};
use crate::{
    ColdStorage, ColdStorageConfig, ManagedLedger, ManagedLedgerConfig, PublishBatch, StoredBatch,
    entry_header, list::Stage, read::View,
};

const RATIO_MAX: f64 = 1.1;
const BATCHES: u64 = 2_000;
const CACHE_BYTES: u64 = 1 << 20;
/// The fewest and the most messages of a batch. A message has 50 bytes.
const BATCH_SIZES: [(u64, u64); 3] = [(1, 1), (40, 40), (1, 80)];
/// The bytes and the messages of one read.
const WINDOWS: [(usize, usize); 4] =
    [(1, usize::MAX), (5_000, usize::MAX), (1 << 20, 15), (30_000, 300)];

fn small_caches(config: &mut ManagedLedgerConfig) {
    (config.cache_bytes, config.catch_up_cache_bytes) = (0, CACHE_BYTES);
    (config.object_block_bytes, config.roll_bytes) = (0, 1_500_000);
}

/// Stores batches that cannot be compressed.
async fn fill(log: &ManagedLedger, (least, most): (u64, u64)) {
    let random = Random::from_seed(5);
    let noise: Bytes = (0..1 << 16).map(|_| random.below(256) as u8).collect();
    let (mut producer, mut at) = (Producer::named(log, "p", 1).await, 0);
    for _ in 0..BATCHES / 100 {
        let mut sent = Vec::new();
        for _ in 0..100 {
            let (prev, count) = (producer.last, least + random.below(most - least + 1));
            let payload = noise.slice(at..at + 50 * count as usize);
            (producer.last, at) = (prev + count, (at + payload.len()) % 60_000);
            let batch = producer.batch(prev, prev + 1, prev + count);
            sent.push(log.publish(PublishBatch { payload, ..batch }));
        }
        assert!(join_all(sent).await.iter().all(Result::is_ok));
    }
}

fn stored_bytes(batch: &StoredBatch) -> u64 {
    entry_header::encode(&batch.header, batch.payload.clone()).len() as u64
}

fn bytes_read(world: &World, node: &Node) -> u64 {
    let of_bookies: u64 = world.bookies.values().map(|bookie| bookie.bytes_read()).sum();
    of_bookies + node.metrics.object_read_bytes.get()
}

fn check(case: &str, read: u64, delivered: u64) {
    let ratio = read as f64 / delivered as f64;
    println!("{case}: {ratio:.3}");
    assert!((0.9..=RATIO_MAX).contains(&ratio), "{case}: {read} bytes read for {delivered}");
}

/// Reads up to `end`, using no more messages of a read than it asked for. Returns the bytes of the batches, each counted once.
async fn read_part(
    (node, log): (&Node, &ManagedLedger),
    (mut next, end): (u64, u64),
    (bytes, messages): (usize, usize),
) -> u64 {
    let (mut delivered, mut seen) = (0, next);
    while next < end {
        let messages = messages.min((end - next) as usize);
        let batches = log.read_as_stored(Offset(next), bytes, messages).await.expect("readable");
        assert!(batches[0].base_offset.0 <= next);
        delivered += batches.iter().filter(|one| one.end().0 > seen).map(stored_bytes).sum::<u64>();
        seen = batches.last().expect("there is more").end().0;
        next = seen.min(next + messages as u64);
        assert!(node.metrics.catch_up_bytes.get() as u64 <= CACHE_BYTES);
        tokio::task::yield_now().await;
    }
    delivered
}

/// The readers divide the log among them, and read at the same time.
async fn check_readers(
    case: &str,
    (world, node, log): (&World, &Node, &ManagedLedger),
    readers: u64,
    window: (usize, usize),
) {
    let (before, end) = (bytes_read(world, node), log.next_offset().0);
    let parts = (0..readers).map(|n| (end * n / readers, end * (n + 1) / readers));
    let delivered = join_all(parts.map(|part| read_part((node, log), part, window))).await;
    pass(31.0).await;
    assert_eq!(node.metrics.catch_up_bytes.get(), 0);
    let case = format!("{case}, {readers} readers, window {window:?}");
    check(&case, bytes_read(world, node) - before, delivered.iter().sum());
}

#[tokio::test(start_paused = true)]
async fn bookies_read_each_byte_once_for_every_batch_size_window_and_number_of_readers() {
    for sizes in BATCH_SIZES {
        let world = World::new().await;
        let mut node = world.node_with(small_caches);
        let mut log = node.load().await;
        fill(&log, sizes).await;
        for window in WINDOWS {
            check_readers(&format!("batches of {sizes:?}"), (&world, &node, &log), 1, window).await;
            // The next owner knows few positions.
            node.kill();
            node = world.node_with(|config| {
                small_caches(config);
                config.dedup_snapshot_bytes = 1;
            });
            log = node.load().await;
            let case = format!("batches of {sizes:?}, after a move");
            check_readers(&case, (&world, &node, &log), 10, window).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_byte_of_an_object_is_read_once_without_a_block_cache() {
    let mut world = World::new().await;
    let config = ColdStorageConfig {
        block_bytes: 8_000,
        object_bytes: 400_000,
        ..ColdStorageConfig::default()
    };
    world.cold = Some(ColdStorage::over_parts(Arc::new(InMemory::new()), "", "test", config));
    let node = world.node_with(small_caches);
    let log = node.load().await;
    fill(&log, (1, 80)).await;
    log.set_policy(eager());
    world.until_all(Stage::LedgerDeleted).await;
    let uploaded = world.list().await.data.iter().map(|listed| listed.counts.bytes).sum();
    check("offload", world.bookies.values().map(|bookie| bookie.bytes_read()).sum(), uploaded);
    for (window, readers) in WINDOWS.into_iter().zip([10, 1, 10, 1]) {
        check_readers("objects", (&world, &node, &log), readers, window).await;
    }
    assert!(node.metrics.object_read_bytes.get() > 3 * uploaded);
}

#[tokio::test(start_paused = true)]
async fn a_read_of_one_old_batch_reads_no_other() {
    let world = World::new().await;
    let node = world.node_with(small_caches);
    let log = node.load().await;
    fill(&log, (1, 80)).await;
    let (before, end, mut delivered) = (bytes_read(&world, &node), log.next_offset().0, 0);
    for offset in (0..end).rev().step_by(401) {
        let read = log.read_as_stored(Offset(offset), 1 << 20, 1).await.expect("readable");
        delivered += stored_bytes(&read[0]);
    }
    check("single batches", bytes_read(&world, &node) - before, delivered);
}

#[tokio::test(start_paused = true)]
async fn the_replay_of_a_load_reads_little_before_its_first_entry() {
    let world = World::new().await;
    let node = world.node_with(small_caches);
    fill(&node.load().await, (20, 20)).await;
    let list = world.list().await;
    let (closed, view) = (list.data[0].clone(), View::new(node.ledgers.0.clone(), SEGMENT, list));
    let (before, from) = (bytes_read(&world, &node), Offset(closed.end().0 - 20 * 100));
    let mut replayed = 0;
    let replay = view.replay(&closed, from, EntryId(0), |header, body| {
        let head = entry_header::encode(&header, Bytes::new());
        replayed += (head.len() + body.payload_bytes()) as u64;
    });
    replay.await.expect("readable");
    check("replay", bytes_read(&world, &node) - before, replayed);
}

#[tokio::test(start_paused = true)]
async fn small_batches_before_large_ones_are_read_in_a_few_round_trips_without_an_index() {
    const TRIP: Duration = Duration::from_millis(10);
    let world = World::new().await;
    let node = world.node_with(small_caches);
    let log = node.load().await;
    fill(&log, (1, 1)).await;
    let mut producer = Producer::named(&log, "bulk", 2).await;
    for _ in 0..100 {
        producer.send(&log, 1_000).await.expect("stored");
    }
    node.kill();
    let next = world.node_with(small_caches);
    let end = next.load().await.next_offset();
    let view = Arc::new(View::new(next.ledgers.0.clone(), SEGMENT, world.list().await));
    world.slow_reads(TRIP);
    let began = Instant::now();
    let read = view.read(Offset(0), end, 1 << 20, 1_000).await.expect("readable");
    assert_eq!(read.len(), 1_000);
    assert!(began.elapsed() <= 12 * TRIP, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_compaction_reads_the_log_twice_and_a_reader_of_its_view_reads_that_once() {
    let world = World::new().await;
    let node = world.node_with(|config| {
        small_caches(config);
        (config.roll_bytes, config.compaction_bytes_per_s) = (150_000, 40_000);
    });
    let log = node.load().await;
    let (mut producer, value) = (Producer::named(&log, "p", 1).await, "v".repeat(200));
    for n in 0..600 {
        // Every third batch is replaced by the next, which leaves gaps in the view.
        let keys = [0, 1, 2].map(|key| format!("{}-{key}", n + u64::from(n % 3 == 0)));
        let says = keys.each_ref().map(|key| (key.as_str(), value.as_str()));
        log.publish(keyed(&mut producer, &says)).await.expect("stored");
    }
    let mut steps = log.compact_now().expect("accepted");
    while steps.recv().await.is_some() {}
    let (list, stored) = (world.list().await, log.stats().stored_bytes);
    let (messages, view_bytes) = list.view_counts();
    assert_eq!(messages, 1_200);
    // One pass finds the keys, one copies, and the view is read back.
    check("compaction", bytes_read(&world, &node), 2 * stored + view_bytes);
    for (bytes, messages) in WINDOWS {
        let (before, mut next) = (bytes_read(&world, &node), Offset(0));
        while next < list.compacted_to {
            next = log.read_compacted(next, None, bytes, messages).await.expect("readable").next;
        }
        pass(31.0).await;
        let case = format!("compacted view, window {:?}", (bytes, messages));
        check(&case, bytes_read(&world, &node) - before, view_bytes);
    }
}

#[tokio::test(start_paused = true)]
async fn bookies_read_ahead_while_a_reader_works_on_what_it_has() {
    const STEP: Duration = Duration::from_millis(10);
    let world = World::new().await;
    let node = world.node_with(small_caches);
    let log = node.load().await;
    fill(&log, (40, 40)).await;
    world.slow_reads(STEP / 4);
    let (mut next, end, mut waits) = (Offset(0), log.next_offset(), 0);
    while next < end {
        let began = Instant::now();
        let read = log.read_as_stored(next, 20_000, usize::MAX).await.expect("readable");
        waits += u32::from(next.0 > end.0 / 4 && !began.elapsed().is_zero());
        next = read.last().expect("there is more").end();
        tokio::time::sleep(STEP).await;
    }
    assert_eq!(waits, 0);
}
