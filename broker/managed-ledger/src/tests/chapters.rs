//! A segment that is kept for years: its list stays small, and its old ledgers are still found (M6).

use std::sync::atomic::Ordering;

use geminga_metadata::{Fault, keys};
use geminga_proto::ids::Offset;

use super::{
    harness::*,
    offload::{all_steps, cold_world, eager},
};
use crate::{
    ManagedLedger, ManagedLedgerConfig, Settlement, Start, TierPolicy,
    list::{List, Listed, Stage},
};

const ROWS: usize = 4;

fn small(config: &mut ManagedLedgerConfig) {
    config.roll_bytes = 100;
    config.dedup_snapshot_bytes = 500;
    config.chapter_rows = ROWS;
}

fn years(world: &World) -> Node {
    let node = world.node_with(small);
    node.ledgers.feature_level().store(5, Ordering::Relaxed);
    node
}

/// Publishes until so many ledgers were filled.
async fn fill_ledgers(log: &ManagedLedger, producer: &mut Producer, ledgers: usize) {
    for _ in 0..ledgers {
        producer.store(log, 3).await;
        pass(1.0).await;
    }
}

fn chapters(list: &List) -> usize {
    list.data.iter().filter(|listed| listed.chapter.is_some()).count()
}

#[tokio::test(start_paused = true)]
async fn a_segment_with_hundreds_of_ledgers_has_a_short_list_and_all_its_messages() {
    let world = World::new().await;
    let node = years(&world);
    let log = node.load().await;
    log.set_policy(TierPolicy::default());
    let mut producer = Producer::named(&log, "p", 1).await;
    fill_ledgers(&log, &mut producer, 300).await;
    pass(60.0).await;
    let list = world.list().await;
    assert!(chapters(&list) > 2 && list.data.len() < 40, "{} rows", list.data.len());
    assert!(log.stats().ledgers > 250, "{}", log.stats().ledgers);
    assert!(node.metrics.chapters.get() > 50);
    let before = read_all(&log).await;
    assert_eq!(before.len(), 900);
    for at in (0..log.next_offset().0).step_by(97) {
        let found = log.read(offset(at), 100, 10).await.expect("readable");
        assert!(found[0].base_offset <= offset(at) && offset(at) < found[0].end());
        let time = found[0].header.publish_time_ms;
        let first = log.offset_at_time(time).await.expect("found");
        assert!(first <= offset(at), "{first} is after {at}");
    }
    node.kill();
    let node = years(&world);
    let log = node.load().await;
    assert_eq!(read_all(&log).await, before, "the next owner finds all of it");
    assert_eq!(Producer::named(&log, "p", 2).await.last, 1_800);
    // Retention expands one index ledger after the other, and deletes every ledger.
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    log.set_policy(TierPolicy { retention_bytes: Some(2_000), ..TierPolicy::default() });
    pass(10.0).await;
    assert_eq!(log.first_offset(), Offset(0), "a subscription holds them");
    let last = Offset(log.next_offset().0 - 1);
    log.settle(SUB, Settlement::UpTo(last)).await.expect("settled");
    pass(300.0).await;
    let stats = log.stats();
    assert!(stats.ledgers < 80 && stats.stored_bytes < 4_000, "{stats:?}");
    let rest = read_all(&log).await;
    assert_eq!(rest, before[before.len() - rest.len()..]);
    let closed = world.ledgers().await.into_iter().filter(|ledger| ledger.is_closed()).count();
    assert!(closed < 100, "{closed} ledgers are on bookies");
}

#[tokio::test(start_paused = true)]
async fn deleting_a_segment_deletes_the_ledgers_in_its_index_ledgers() {
    let world = World::new().await;
    let node = years(&world);
    let log = node.load().await;
    log.set_policy(TierPolicy::default());
    let mut producer = Producer::named(&log, "p", 1).await;
    fill_ledgers(&log, &mut producer, 100).await;
    assert!(chapters(&world.list().await) > 1);
    node.ledgers.delete(SEGMENT).await.expect("deleted");
    assert!(world.find_list().await.is_none());
    assert!(world.ledgers().await.iter().all(|ledger| !ledger.is_closed()), "none is left");
}

#[tokio::test(start_paused = true)]
async fn an_index_ledger_whose_change_has_no_answer_is_created_at_most_once() {
    let world = World::new().await;
    let node = years(&world);
    let log = node.load().await;
    log.set_policy(TierPolicy::default());
    let mut producer = Producer::named(&log, "p", 1).await;
    for _ in 0..60 {
        for fault in [Fault::UnknownDone, Fault::UnknownLost] {
            world.store.inject_below(keys::segment_list(SEGMENT), fault);
        }
        fill_ledgers(&log, &mut producer, 2).await;
    }
    // While bookies refuse, an index ledger is begun and abandoned, and its remains are deleted.
    for bookie in world.bookies.values() {
        bookie.set_mode(geminga_ledger::bookie_rpc::memory::AddMode::Busy);
    }
    pass(40.0).await;
    for bookie in world.bookies.values() {
        bookie.set_mode(geminga_ledger::bookie_rpc::memory::AddMode::Writable);
    }
    fill_ledgers(&log, &mut producer, 10).await;
    pass(60.0).await;
    let list = world.list().await;
    assert!(list.compacting.is_empty() && chapters(&list) > 1, "{list:?}");
    assert_eq!(read_all(&log).await.len(), 390);
    assert_eq!(log.status().borrow().clone(), crate::Status::Serving);
}

#[tokio::test(start_paused = true)]
async fn indexed_ledgers_are_offloaded_once_a_policy_says_so_and_the_janitor_finds_them() {
    let (world, cold) = cold_world().await;
    let node = years(&world);
    let log = node.load().await;
    log.set_policy(TierPolicy::default());
    let mut producer = Producer::named(&log, "p", 1).await;
    fill_ledgers(&log, &mut producer, 60).await;
    let before = read_all(&log).await;
    assert!(chapters(&world.list().await) > 1);
    let steps = all_steps(log.offload_now(false).expect("begun")).await;
    assert!(steps.iter().all(|step| step.problem.is_empty()), "{steps:?}");
    let status = log.tier_status();
    assert_eq!(status.ledgers_uploading, 0);
    log.set_policy(eager());
    for _ in 0..2_000 {
        let status = log.tier_status();
        if status.ledgers_object_only + 1 >= status.ledgers {
            break;
        }
        pass(1.0).await;
    }
    let status = log.tier_status();
    assert!(status.ledgers_object_only + 1 >= status.ledgers, "{status:?}");
    pass(60.0).await;
    let list = world.list().await;
    assert!(chapters(&list) > 1, "{list:?}");
    assert_eq!(read_all(&log).await, before, "from objects");
    let steps = all_steps(log.verify_tier().expect("begun")).await;
    assert!(steps.iter().all(|step| step.problem.is_empty()), "{steps:?}");
    assert_eq!(steps.last().expect("steps").bytes_done, log.tier_status().bytes_objects);
    let names = cold.names().await;
    let newest = cold.storage.modified_ms(&names[0]).await;
    world.clock.set(geminga_runtime::clock::Timestamp(newest + 25 * 3_600_000));
    assert_eq!(node.ledgers.sweep_objects(SEGMENT).await.expect("swept"), 0, "all are named");
}

/// The state that the first release left: one message per ledger, until the list was full.
#[tokio::test(start_paused = true)]
async fn a_full_list_of_the_first_release_takes_messages_again() {
    let world = World::new().await;
    let list = super::life::nearly_full(0);
    let before = list.encode().expect("fits");
    world.put(keys::segment_list(SEGMENT), before.clone()).await;
    let node = world.node();
    node.ledgers.feature_level().store(5, Ordering::Relaxed);
    let log = node.load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 3).await;
    pass(60.0).await;
    let now = world.list().await;
    assert!(now.encode().expect("fits").len() < before.len() / 4, "{} rows", now.data.len());
    let ledgers: u64 = now.data.iter().map(Listed::ledgers).sum();
    assert_eq!(ledgers, list.data.len() as u64 + 1);
    assert!(now.data.iter().all(|listed| listed.stage() < Some(Stage::Uploading)));
}

#[tokio::test(start_paused = true)]
async fn a_topic_with_a_message_now_and_then_keeps_its_ledger() {
    let world = World::new().await;
    let node = world.node();
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    log.set_policy(TierPolicy { retention_ms: Some(u64::MAX), ..TierPolicy::default() });
    let mut producer = Producer::named(&log, "p", 1).await;
    let each = 11 * 60;
    let days = 14;
    for n in 0..days * 24 * 3_600 / each {
        producer.send(&log, 1).await.expect("stored");
        log.settle(SUB, Settlement::UpTo(offset(n))).await.expect("settled");
        pass(each as f64).await;
        world.clock.jump(each as i64 * 1_000);
    }
    // One every 4 hours in the first days, then ever fewer.
    let list = world.list().await;
    assert!(list.data.len() < 50, "{} ledgers in {days} days", list.data.len());
    assert!(world.ledgers().await.len() < 60, "{}", world.ledgers().await.len());
}
