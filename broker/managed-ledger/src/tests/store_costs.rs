//! Bounds on the rolls of a fast segment (M2), and on the concurrent uploads of a broker.

use std::{sync::Arc, time::Duration};

use geminga_metadata::{LeaseStatus, MetadataStore, Txn, keys};
use geminga_proto::{ids::SegmentId, storage::v1 as wire};
use object_store::memory::InMemory;
use prost::Message;

use super::harness::*;
use crate::{
    ColdStorage, ColdStorageConfig, ManagedLedgers, Origin,
    cold::store::faulty::{FaultyObjects, ObjectFault},
};

const ROLL_BYTES: u64 = 2_000;
const LARGE_DISK: u64 = 1 << 30;

/// A broker that delays rolls by size. One bookie has this much free space, and the others have plenty.
async fn delaying_node(world: &World, free_bytes: u64) -> Node {
    for (incarnation, disk_free_bytes) in [(1, LARGE_DISK), (2, free_bytes), (3, LARGE_DISK)] {
        let value = wire::Available {
            format: 1,
            incarnation,
            writable: true,
            disk_free_bytes,
            disk_total_bytes: LARGE_DISK,
            ..wire::Available::default()
        };
        world.put(keys::available(&format!("b{incarnation}")), value.encode_to_vec()).await;
    }
    world.node_with(|config| {
        (config.roll_bytes, config.roll_age_min) = (ROLL_BYTES, Duration::from_secs(120));
    })
}

#[tokio::test(start_paused = true)]
async fn a_fast_segment_rolls_once_in_two_minutes() {
    let world = World::new().await;
    let node = delaying_node(&world, LARGE_DISK).await;
    let log = node.load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    for _ in 0..550 {
        producer.store(&log, 1).await;
        pass(1.0).await;
    }
    let list = world.list().await;
    assert_eq!(list.data.len(), 5, "{:?}", list.data);
    assert!(list.data[0].counts.bytes > 3 * ROLL_BYTES / 2, "{:?}", list.data);
    assert_eq!(sequences(&log).await.len(), 550);
}

#[tokio::test(start_paused = true)]
async fn a_young_ledger_grows_sixteenfold_at_most_and_not_at_all_on_a_small_disk() {
    for (free_bytes, size) in [(LARGE_DISK, 16 * ROLL_BYTES), (160_000, 5_000), (1_000, ROLL_BYTES)]
    {
        let world = World::new().await;
        let node = delaying_node(&world, free_bytes).await;
        let log = node.load().await;
        let mut producer = Producer::named(&log, "p", 1).await;
        while world.list().await.data.len() < 2 {
            producer.store(&log, 1).await;
        }
        let bytes = world.list().await.data[0].counts.bytes;
        assert!((size..size + 500).contains(&bytes), "{bytes} with {free_bytes} free");
    }
}

#[tokio::test(start_paused = true)]
async fn a_grown_ledger_takes_batches_in_an_outage_and_is_rolled_in_time_without_more_of_them() {
    let (mut world, (setter, lease_status)) = (World::new().await, LeaseStatus::new());
    world.lease_status = lease_status;
    let node = delaying_node(&world, LARGE_DISK).await;
    let log = node.load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    while log.backlog(offset(0)).bytes < 5 * ROLL_BYTES {
        producer.store(&log, 1).await;
    }
    setter.set(false);
    producer.store(&log, 1).await;
    setter.set(true);
    pass(100.0).await;
    assert_eq!(world.list().await.data.len(), 1);
    pass(35.0).await;
    assert_eq!(world.list().await.data.len(), 2);
}

/// The requests that a slow object store gets while eight segments have a ledger to upload.
async fn concurrent_uploads(uploads_max: u32, message_mib: u64) -> u64 {
    let mut world = World::new().await;
    let objects = FaultyObjects::new(Arc::new(InMemory::new()));
    let config = ColdStorageConfig::default();
    world.cold = Some(ColdStorage::over_parts(Arc::new(objects.clone()), "", "test", config));
    let node = world.node_with(|config| {
        config.uploads_max = uploads_max;
        config.message_bytes_max = message_mib << 20;
    });
    let mut logs = Vec::new();
    for segment in 1..=8 {
        let id = SegmentId { segment, ..SEGMENT };
        let list = Txn::new().then(ManagedLedgers::initial_list(id));
        world.store.txn(list).await.expect("the store answers");
        let log =
            node.ledgers.load(id, world.claim.clone(), Origin::default()).await.expect("loads");
        Producer::named(&log, "p", 1).await.store(&log, 1).await;
        logs.push(log);
    }
    let before = objects.requests();
    objects.fail_writes([ObjectFault::Slow(Duration::from_secs(25)); 8]);
    let _steps: Vec<_> = logs.iter().map(|log| log.offload_now(true).expect("begun")).collect();
    pass(15.0).await;
    objects.requests() - before
}

#[tokio::test(start_paused = true)]
async fn the_number_of_concurrent_uploads_follows_the_setting_or_else_the_memory() {
    assert_eq!(concurrent_uploads(0, 10).await, 2);
    assert_eq!(concurrent_uploads(0, 16).await, 1);
    assert_eq!(concurrent_uploads(1, 5).await, 1);
    assert_eq!(concurrent_uploads(6, 16).await, 6);
}
