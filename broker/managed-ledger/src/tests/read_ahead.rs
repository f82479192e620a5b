//! Requests for backlogs of realistic size: their number, their overlap and their memory. `--nocapture` prints the counts.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use geminga_ledger::bookie_rpc::{
    Bookies,
    scripted::{Call, ScriptedBookies},
};
use geminga_metadata::{MetadataStore, Txn};
use geminga_proto::ids::{Incarnation, Offset, SegmentId};
use object_store::memory::InMemory;
use tokio::time::{Instant, timeout};

use super::{harness::*, offload::eager};
use crate::{
    ColdStorage, ColdStorageConfig, ManagedLedger, ManagedLedgers, Origin, PublishBatch,
    cold::store::faulty::{FaultyObjects, ObjectFault},
    list::Stage,
};

const MIB: u64 = 1 << 20;
const BATCH_BYTES: u64 = 64 << 10;
const LATENCY: Duration = Duration::from_millis(30);

pub(super) fn broker(world: &World, cache_bytes: u64) -> Node {
    world.node_with(|config| {
        (config.cache_bytes, config.catch_up_cache_bytes) = (0, cache_bytes);
        (config.object_block_bytes, config.roll_bytes) = (0, 100 * MIB);
    })
}

/// Stores batches of these sizes, with one to three messages. Returns their bytes.
pub(super) async fn fill(log: &ManagedLedger, sizes: impl Iterator<Item = u64>) -> u64 {
    static ZEROES: [u8; MIB as usize] = [0; MIB as usize];
    let (mut producer, mut bytes) = (Producer::named(log, "p", 1).await, 0);
    for (n, size) in sizes.enumerate() {
        let (prev, payload) = (producer.last, Bytes::from_static(&ZEROES[..size as usize]));
        producer.last += 1 + n as u64 / 50 % 3;
        let batch = producer.batch(prev, prev + 1, producer.last);
        log.publish(PublishBatch { payload, ..batch }).await.expect("stored");
        bytes += size;
    }
    bytes
}

pub(super) fn even(bytes: u64) -> impl Iterator<Item = u64> {
    std::iter::repeat_n(BATCH_BYTES, (bytes / BATCH_BYTES) as usize)
}

/// Reads the whole log in order. Returns the round trips that it took.
async fn drain(node: &Node, log: &ManagedLedger, read_bytes: u64) -> u64 {
    let (mut next, began, resources) = (Offset(0), Instant::now(), &node.ledgers.0);
    while next < log.next_offset() {
        let read = log.read_as_stored(next, read_bytes as usize, usize::MAX).await;
        for batch in read.expect("readable") {
            assert_eq!(batch.base_offset, next);
            next = batch.end();
        }
        assert!(resources.catch_up.bytes() <= resources.config.catch_up_cache_bytes);
        tokio::task::yield_now().await;
    }
    (began.elapsed().as_millis() / LATENCY.as_millis()) as u64
}

fn bookie_bytes(world: &World) -> u64 {
    world.bookies.values().map(|bookie| bookie.bytes_read()).sum()
}

#[tokio::test(start_paused = true)]
async fn objects_are_read_once_in_large_parallel_requests_but_not_for_a_peek() {
    const BACKLOG_MIB: u64 = 256;
    let mut world = World::new().await;
    let objects = FaultyObjects::new(Arc::new(InMemory::new()));
    let config = ColdStorageConfig::default();
    world.cold = Some(ColdStorage::over_parts(Arc::new(objects.clone()), "", "test", config));
    let writer = broker(&world, 0);
    let log = writer.load().await;
    fill(&log, even(BACKLOG_MIB * MIB)).await;
    let mut steps = log.offload_now(true).expect("begun");
    while steps.recv().await.is_some() {}
    log.set_policy(eager());
    world.until_all(Stage::LedgerDeleted).await;
    // Four misses have all permits, and get no answer.
    objects.fail_reads([ObjectFault::Slow(Duration::from_secs(25)); 4]);
    let peeks = (0..5_u64).map(|n| Box::pin(log.read_as_stored(Offset(500 * n), 1, 1)));
    let began = Instant::now();
    futures::future::select_all(peeks).await.0.expect("readable");
    assert_eq!(began.elapsed().as_secs(), 2);
    writer.kill();
    let stored: u64 = world.list().await.data.iter().map(|listed| listed.counts.entries).sum();
    objects.fail_reads([ObjectFault::Slow(LATENCY); 1_000]);
    // The caches of a broker and of a standalone.
    for (cache_mib, trips_max, in_flight_min) in [(256, 24, 8), (24, 40, 2)] {
        let node = broker(&world, cache_mib * MIB);
        let log = node.load().await;
        let counts = || (objects.requests(), node.metrics.object_entries.get());
        let before = counts();
        let (mut draining, mut in_flight) = (Box::pin(drain(&node, &log, MIB)), 0_u64);
        let trips = loop {
            match timeout(LATENCY / 2, &mut draining).await {
                Ok(trips) => break trips,
                Err(_) => in_flight = in_flight.max(node.ledgers.0.catch_up.requests()),
            }
        };
        drop(draining);
        let (requests, entries) = (counts().0 - before.0, counts().1 - before.1);
        println!("cache of {cache_mib} MiB: {requests} requests in {trips} round trips");
        assert!(in_flight >= in_flight_min, "at most {in_flight} requests were in flight");
        assert!(requests <= BACKLOG_MIB / 4 && trips <= trips_max);
        assert!((stored - 10..=stored).contains(&entries), "{entries} of {stored}");

        let before = counts();
        for offset in (0..log.next_offset().0).step_by(500).take(10) {
            log.read_as_stored(Offset(offset), 4 << 20, 1).await.expect("readable");
        }
        pass(1.0).await;
        assert!(counts().1 - before.1 <= 10 * (MIB / BATCH_BYTES + 2), "one block for each peek");
        node.kill();
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_owner_reads_bookies_once_and_in_parallel_without_knowing_any_position() {
    let world = World::new().await;
    let writer = broker(&world, 0);
    let bytes = fill(&writer.load().await, even(128 * MIB)).await;
    writer.kill();
    let node = broker(&world, 64 * MIB);
    let log = node.load().await;
    world.slow_reads(LATENCY);
    let before = bookie_bytes(&world);
    let trips = drain(&node, &log, MIB).await;
    let read = bookie_bytes(&world) - before;
    println!("{read} bytes for {bytes} in {trips} round trips");
    assert!(read <= bytes + bytes / 500 && trips <= 20);
}

#[tokio::test(start_paused = true)]
async fn batches_that_are_far_larger_than_those_before_stay_in_order_and_within_the_cache() {
    let world = World::new().await;
    let node = broker(&world, 16 * MIB);
    let log = node.load().await;
    let bytes = fill(&log, (0..2_000).map(|n| if n % 1_000 < 970 { 4_000 } else { MIB })).await;
    world.slow_reads(LATENCY);
    drain(&node, &log, BATCH_BYTES).await;
    assert!(bookie_bytes(&world) <= bytes + bytes / 10, "{} for {bytes}", bookie_bytes(&world));
    pass(31.0).await;
    assert_eq!((node.metrics.catch_up_bytes.get(), node.metrics.reads_ahead.get()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_reader_with_little_credit_causes_large_requests_to_bookies() {
    let world = World::new().await;
    let node = broker(&world, 24 * MIB);
    let log = node.load().await;
    let bytes = fill(&log, std::iter::repeat_n(4 << 10, 4 << 10)).await;
    let (scripted, mut calls) = ScriptedBookies::new();
    for id in world.bookies.keys().map(|id| Incarnation(*id)) {
        world.loopback.attach(id, scripted.bookie(id));
    }
    let mut requests = 0_u64;
    let serve = async {
        while let Some(call) = calls.recv().await {
            requests += u64::from(matches!(call, Call::Read(..)));
            let to = call.to().0;
            call.pass_on(&world.bookies[&to]).await;
        }
    };
    tokio::select! {
        _ = drain(&node, &log, 16 << 10) => {}
        () = serve => panic!("the bookies are attached"),
    }
    println!("{requests} requests for {} MiB", bytes / MIB);
    assert!(requests <= 10 * bytes / MIB, "two device reads for each would exceed 20 per MiB");
}

#[tokio::test(start_paused = true)]
async fn many_readers_divide_the_cache_and_nothing_is_read_twice() {
    // Alone, each would get a window of more than its share.
    for (readers, batches, size, cache_mib) in
        [(100, 40, BATCH_BYTES, 48), (1_000, 8, 256 << 10, 256)]
    {
        let world = World::new().await;
        let node = broker(&world, cache_mib * MIB);
        let (mut logs, mut bytes) = (Vec::new(), 0);
        for segment in 1..=readers {
            let id = SegmentId { segment, ..SEGMENT };
            let list = Txn::new().then(ManagedLedgers::initial_list(id));
            world.store.txn(list).await.expect("the store answers");
            let log = node.ledgers.load(id, world.claim.clone(), Origin::default()).await;
            let log = log.expect("loads");
            bytes += fill(&log, std::iter::repeat_n(size, batches)).await;
            logs.push(log);
        }
        world.slow_reads(Duration::from_millis(5));
        join_all(logs.iter().map(|log| drain(&node, log, size))).await;
        let read = bookie_bytes(&world);
        assert!(read <= bytes + bytes / 500, "{readers} readers: {read} bytes for {bytes}");
    }
}
