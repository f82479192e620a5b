//! Offload while stores misbehave and owners come and go: more copies than needed, never fewer (T31, #17512).

use std::time::Duration;

use geminga_metadata::{Fault, keys};
use geminga_proto::ids::EntryId;
use geminga_runtime::clock::Timestamp;
use object_store::{ObjectStoreExt, path::Path};

use super::{harness::*, offload::*};
use crate::{
    Status, TierPolicy,
    cold::{format::ObjectId, store::faulty::ObjectFault},
    list::Stage,
    offload::janitor::sweep,
};

/// Everything the list names is in the store, whole; nothing it names was swept.
async fn sweep_and_check(world: &World, cold: &Cold, node: &Node) -> usize {
    if let Some(name) = cold.names().await.first() {
        let newest = cold.storage.modified_ms(name).await;
        world.clock.set(Timestamp(newest + 25 * 3_600_000));
    }
    let swept = node.ledgers.sweep_objects(SEGMENT).await.expect("swept");
    let list = world.list().await;
    let named: usize =
        list.data.iter().filter_map(|l| l.offload.as_ref()).map(|o| o.objects.len()).sum();
    assert_eq!(cold.names().await.len(), named, "exactly what the list names is left");
    swept
}

#[tokio::test(start_paused = true)]
async fn a_write_that_was_done_and_timed_out_is_found_again() {
    let (world, cold) = cold_world().await;
    let node = world.cold_node();
    let log = node.load().await;
    fill(&log).await;
    let before = read_all(&log).await;
    cold.faulty.fail_writes([ObjectFault::Refused, ObjectFault::DoneThenLost]);
    cold.faulty.fail_reads([ObjectFault::Truncated, ObjectFault::Slow(Duration::from_secs(100))]);
    log.set_policy(eager());
    world.until_all(Stage::LedgerDeleted).await;
    assert_eq!(read_all(&log).await, before);
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_reads_back_wrong_is_never_counted_on() {
    let (world, cold) = cold_world().await;
    let node = world.cold_node();
    let log = node.load().await;
    fill(&log).await;
    let before = read_all(&log).await;
    cold.faulty.fail_reads([ObjectFault::Flipped]);
    log.set_policy(eager());
    world.until_all(Stage::Uploaded).await;
    assert_eq!(node.metrics.upload_failures.get(), 1, "X2");
    world.until_all(Stage::LedgerDeleted).await;
    assert_eq!(read_all(&log).await, before);
    assert!(sweep_and_check(&world, &cold, &node).await > 0, "the bad one is left to the janitor");
    assert_eq!(read_all(&log).await, before);
}

/// Uploads at once, and leaves the ledgers on bookies.
fn keeping_both() -> TierPolicy {
    TierPolicy { delete_lag: Duration::from_secs(1 << 20), ..eager() }
}

#[tokio::test(start_paused = true)]
async fn an_object_that_was_damaged_or_removed_during_the_lag_is_uploaded_again_before_bookies_delete()
 {
    let (world, cold) = cold_world().await;
    let node = world.cold_node();
    let log = node.load().await;
    fill(&log).await;
    let before = read_all(&log).await;
    log.set_policy(keeping_both());
    world.until_all(Stage::Uploaded).await;
    let list = world.list().await;
    cold.damage(&list.data[1], 0).await;
    let removed = cold.damage(&list.data[2], 0).await;
    cold.memory.delete(&Path::from(format!("test/{removed}"))).await.expect("removed");
    log.set_policy(eager());
    world.until_all(Stage::LedgerDeleted).await;
    sweep_and_check(&world, &cold, &node).await;
    node.kill();
    assert_eq!(read_all(&world.cold_node().load().await).await, before);
    assert_eq!(node.metrics.object_damage.get(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_offload_on_demand_repairs_damaged_objects_and_uploads_no_others() {
    let (world, cold) = cold_world().await;
    let node = world.cold_node();
    let log = node.load().await;
    fill(&log).await;
    all_steps(log.offload_now(true).expect("begun")).await;
    let (damaged, uploads) = (world.list().await.data[1].clone(), node.metrics.uploads.get());
    cold.damage(&damaged, 0).await;
    let steps = all_steps(log.offload_now(false).expect("begun")).await;
    assert!(steps.iter().all(|step| step.ledger == damaged.id && step.problem.is_empty()));
    assert_eq!(steps.last().map(|step| step.bytes_done), Some(damaged.counts.bytes));
    assert_eq!(node.metrics.uploads.get(), uploads + 1);
    let steps = all_steps(log.verify_tier().expect("begun")).await;
    assert!(steps.iter().all(|step| step.problem.is_empty()), "{steps:?}");
    assert_eq!(log.tier_status().last_error, "");
}

#[tokio::test(start_paused = true)]
async fn no_ledger_leaves_the_bookies_while_its_objects_cannot_be_read_back() {
    let (world, cold) = cold_world().await;
    let log = world.cold_node().load().await;
    fill(&log).await;
    log.set_policy(keeping_both());
    world.until_all(Stage::Uploaded).await;
    let stages = world.stages().await;
    cold.faulty.set_down(true);
    log.set_policy(eager());
    pass(300.0).await;
    assert_eq!(world.stages().await, stages);
    assert!(log.tier_status().last_error.contains("503"), "{}", log.tier_status().last_error);
    cold.faulty.set_down(false);
    world.until_all(Stage::LedgerDeleted).await;
    assert_eq!(log.tier_status().last_error, "");
}

#[tokio::test(start_paused = true)]
async fn a_ledger_that_is_damaged_in_both_places_keeps_both_copies_and_holds_up_no_other() {
    let (world, cold) = cold_world().await;
    let node = world.cold_node();
    let log = node.load().await;
    fill(&log).await;
    let before = read_all(&log).await;
    log.set_policy(keeping_both());
    world.until_all(Stage::Uploaded).await;
    let first = world.list().await.data[0].clone();
    cold.damage(&first, 0).await;
    world.forgetful().lock().push((first.id, EntryId(first.counts.entries - 1)));
    log.set_policy(eager());
    pass(300.0).await;
    let list = world.list().await;
    assert_eq!(list.data[0], first);
    assert_eq!(list.data[1].stage(), Some(Stage::LedgerDeleted));
    let steps = all_steps(log.offload_now(false).expect("begun")).await;
    assert!(steps.iter().any(|step| step.problem.contains("no readable copy")), "{steps:?}");
    node.kill();
    assert_eq!(read_all(&world.cold_node().load().await).await, before);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_away_holds_nothing_up_and_is_used_once_it_is_back() {
    let (world, cold) = cold_world().await;
    let node = world.cold_node();
    let log = node.load().await;
    cold.faulty.set_down(true);
    log.set_policy(eager());
    let mut producer = fill(&log).await;
    pass(300.0).await;
    producer.store(&log, 5).await;
    assert_eq!(*log.status().borrow(), Status::Serving);
    assert!(node.metrics.upload_failures.get() > 1);
    assert!(log.tier_status().last_error.contains("503"), "{}", log.tier_status().last_error);
    let problems = all_steps(log.offload_now(false).expect("begun")).await;
    assert!(problems.iter().any(|step| step.problem.contains("503")), "{problems:?}");
    let before = read_all(&log).await;
    cold.faulty.set_down(false);
    world.until_all(Stage::LedgerDeleted).await;
    assert_eq!(log.tier_status().last_error, "");
    assert_eq!(read_all(&log).await, before);
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_dies_at_any_step_leaves_nothing_half_done() {
    let (world, cold) = cold_world().await;
    let node = world.cold_node();
    let log = node.load().await;
    fill(&log).await;
    let before = read_all(&log).await;
    // Uploading: the store answers nothing, and the owner dies.
    cold.faulty.set_down(true);
    log.set_policy(eager());
    pass(5.0).await;
    let uploading = world.list().await.data[0].offload.clone().expect("begun");
    assert_eq!(uploading.stage, Stage::Uploading);
    node.kill();
    cold.faulty.set_down(false);
    // Its successor begins anew, under another uuid, and dies in the middle of writing.
    let node = world.cold_node();
    let log = node.load().await;
    cold.faulty.fail_writes([ObjectFault::Slow(Duration::from_secs(25))]);
    log.set_policy(eager());
    pass(10.0).await;
    let again = world.list().await.data[0].offload.clone().expect("begun");
    assert_eq!(again.stage, Stage::Uploading);
    assert_ne!(again.uuid, uploading.uuid, "X1");
    node.kill();
    // The next one gets to Uploaded, and dies before anything is deleted.
    let node = world.cold_node();
    let log = node.load().await;
    log.set_policy(eager());
    while world.stages().await[0] != Some(Stage::Uploaded) {
        pass(1.0).await;
    }
    node.kill();
    let node = world.cold_node();
    let log = node.load().await;
    assert_eq!(read_all(&log).await, before);
    log.set_policy(eager());
    world.until_all(Stage::LedgerDeleted).await;
    node.kill();
    let node = world.cold_node();
    let log = node.load().await;
    assert_eq!(read_all(&log).await, before);
    sweep_and_check(&world, &cold, &node).await;
    assert_eq!(read_all(&log).await, before);
    world.check_metadata().await;
}

/// The answer to each list change of an offload is lost, whether the change was done or not; the clean-up that follows never takes
/// the only copy (T31).
#[tokio::test(start_paused = true)]
async fn uncertain_metadata_writes_never_cost_the_only_copy() {
    for first in 0..12usize {
        let (world, cold) = cold_world().await;
        let node = world.cold_node();
        let log = node.load().await;
        fill(&log).await;
        let before = read_all(&log).await;
        let faults = [Fault::UnknownDone, Fault::UnknownLost, Fault::Unavailable];
        log.set_policy(TierPolicy { delete_lag: Duration::from_secs(3), ..eager() });
        for step in 0..24 {
            if step % 3 == 0 {
                let fault = faults[(first + step) % faults.len()];
                world.store.inject_below(keys::segment_list(SEGMENT), fault);
            }
            if first % 2 == 0 && step % 4 == 0 {
                cold.faulty.fail_writes([ObjectFault::Refused]);
            }
            pass(2.0 + first as f64 / 10.0).await;
            world.check_metadata().await;
        }
        let late = Fault::UnknownLate(Duration::from_secs(2));
        world.store.inject_below(keys::segment_list(SEGMENT), late);
        assert_eq!(read_all(&log).await, before);
        node.kill();
        let node = world.cold_node();
        let log = node.load().await;
        sweep_and_check(&world, &cold, &node).await;
        assert_eq!(read_all(&log).await, before, "{first}");
        log.set_policy(eager());
        world.until_all(Stage::LedgerDeleted).await;
        sweep_and_check(&world, &cold, &node).await;
        assert_eq!(read_all(&log).await, before, "{first}");
    }
}

/// Uploads that fail again and again make one list change each. Whatever they do, a roll that publishing waits for comes next:
/// no receipt takes longer than a write and a few changes of the list.
#[tokio::test(start_paused = true)]
async fn failing_uploads_never_hold_up_a_roll() {
    for seed in 0..4u64 {
        let (world, cold) = cold_world().await;
        let node = world.node_with(|config| {
            config.roll_bytes = 300;
            config.offload_retry = Duration::from_millis(1);
        });
        let log = node.load().await;
        log.create_cursor(SUB, crate::Start::Earliest).await.expect("made");
        cold.faulty.set_down(true);
        log.set_policy(TierPolicy { retention_ms: Some(1 << 40), ..eager() });
        let mut producer = Producer::named(&log, "p", 1).await;
        let mut longest = Duration::ZERO;
        for n in 0..400u64 {
            // A request to offload everything now retries failed uploads without a pause.
            if n % 5 == 0 {
                drop(log.offload_now(n % 10 == 0));
            }
            if n % 7 == seed {
                let list = keys::segment_list(SEGMENT);
                world.store.inject_below(list, Fault::Slow(Duration::from_millis(300)));
            }
            // A ledger that fails in the middle of it all: nothing is stored before it is followed by another.
            if n % 50 == 10 * seed {
                for bookie in [1, 2] {
                    world.kill(bookie);
                }
                pass(0.2).await;
                for bookie in [1, 2] {
                    world.start(bookie);
                }
            }
            pass(0.05).await;
            let begun = tokio::time::Instant::now();
            let stored = producer.send(&log, n % 3 + 1).await.expect("stored");
            log.settle(SUB, crate::Settlement::UpTo(stored.base_offset.expect("new")))
                .await
                .expect("settled");
            longest = longest.max(begun.elapsed());
        }
        assert!(longest < Duration::from_secs(5), "seed {seed}: {longest:?}");
        assert!(node.metrics.upload_failures.get() > 20, "{}", node.metrics.upload_failures.get());
        assert!(world.list().await.data.len() > 10);
        let before = read_all(&log).await;
        cold.faulty.set_down(false);
        pass(60.0).await;
        assert_eq!(read_all(&log).await, before);
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_that_no_list_names_is_found_behind_more_of_those_that_one_does() {
    // A pass of the janitor looks at a bounded number of candidates, and an object that the list names is none (X4).
    let (world, cold) = cold_world().await;
    let node = world.cold_node();
    let log = node.load().await;
    fill(&log).await;
    log.set_policy(eager());
    world.until_all(Stage::Uploaded).await;
    let named = cold.names().await;
    assert!(named.len() > 8, "more than the pass below removes: {}", named.len());
    let ledger = world.list().await.data.last().expect("there are many").id;
    let orphan = ObjectId { segment: SEGMENT, ledger, uuid: [0xff; 16], part: 0 }.name();
    cold.memory
        .put(&Path::from(format!("test/{orphan}")), "nobody's".into())
        .await
        .expect("written");
    assert_eq!(cold.names().await.last(), Some(&orphan), "the last one listed");
    let newest = cold.storage.modified_ms(&orphan).await;
    world.clock.set(Timestamp(newest + 25 * 3_600_000));
    assert_eq!(sweep(&node.ledgers.0, SEGMENT, 8).await.expect("swept"), 1);
    assert_eq!(cold.names().await, named);
}
