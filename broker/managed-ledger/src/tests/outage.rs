//! A segment's behaviour while the metadata store does not answer (O3).

use std::time::Duration;

use geminga_metadata::{LeaseStatus, LeaseStatusSetter};

use super::harness::*;
use crate::{ProducerIdentity, PublishError, SettleError, Settlement, Start, Status};

async fn world() -> (World, LeaseStatusSetter) {
    let mut world = World::new().await;
    let (setter, lease_status) = LeaseStatus::new();
    world.lease_status = lease_status;
    (world, setter)
}

#[tokio::test(start_paused = true)]
async fn open_ledgers_go_on_are_probed_and_stretch_to_four_times_their_size() {
    let (world, setter) = world().await;
    let node = world.node_with(|config| config.roll_bytes = 300);
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 1).await;
    setter.set(false);
    let before = world.list().await;
    pass(600.0).await; // no idle close, a probe a second
    assert_eq!(*log.status().borrow(), Status::Serving);
    let mut stored = 1;
    let refused = loop {
        match producer.send(&log, 1).await {
            Ok(_) => stored += 1,
            Err(error) => break error,
        }
        log.settle(SUB, Settlement::UpTo(offset(stored - 1))).await.expect("the log is open");
    };
    assert_eq!(refused, PublishError::MetadataUnavailable);
    assert_eq!(world.list().await, before, "nothing was changed");
    setter.set(true);
    producer.last -= 1;
    producer.store(&log, 9).await;
    assert!(world.list().await.data.len() > 1, "it rolls again");
    let all = sequences(&log).await;
    assert!(all.len() as u64 > stored, "probes consume no offset");
    node.kill();
    let log = world.node().load().await;
    assert_eq!(sequences(&log).await, all, "a takeover reads past the probes");
    world.check_metadata().await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_in_closed_ledgers_is_read_without_the_store() {
    for is_taken_over in [false, true] {
        let (world, _setter) = world().await;
        let node = world.node_with(|config| (config.roll_bytes, config.cache_bytes) = (300, 1));
        let mut log = node.load().await;
        log.create_cursor(SUB, Start::Earliest).await.expect("made");
        let mut producer = Producer::named(&log, "p", 1).await;
        for _ in 0..40 {
            producer.store(&log, 1).await;
        }
        pass(1.0).await;
        assert!(world.list().await.data.len() > 3);
        let next = world.node();
        if is_taken_over {
            node.kill();
            log = next.load().await;
        }
        world.store.set_partitioned(true);
        assert_eq!(sequences(&log).await.len(), 40, "taken over: {is_taken_over}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_need_a_new_ledger_are_refused_and_a_segment_with_none_open_stops() {
    let (world, setter) = world().await;
    let node = world.node();
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let mut producer = Producer::open(&log, ProducerIdentity::Session, 1).await;
    setter.set(false);
    let refused = producer.send(&log, 1).await;
    assert_eq!(refused, Err(PublishError::MetadataUnavailable), "only the cursor log is open");
    log.create_cursor(OTHER_SUB, Start::Earliest).await.expect("settling goes on");
    pass(60.0).await;
    assert_eq!(*log.status().borrow(), Status::Serving);
    setter.set(true);
    producer.last -= 1;
    producer.store(&log, 1).await;
    node.kill();

    let log = world.node().load().await;
    setter.set(false);
    until_fenced(&log).await;
    let made = log.create_cursor(SUB, Start::Earliest).await;
    assert_eq!(made, Err(SettleError::Fenced));
}

#[tokio::test(start_paused = true)]
async fn a_probe_tells_an_owner_that_it_was_fenced_and_long_silence_ends_it() {
    let (world, setter) = world().await;
    let log = world.node().load().await;
    Producer::named(&log, "p", 1).await.store(&log, 3).await;
    setter.set(false);
    pass(5.0).await;
    assert_eq!(*log.status().borrow(), Status::Serving);
    // Somebody else, whose store answers, takes the segment.
    let mut other = World { lease_status: LeaseStatus::always(), ..world };
    let next = other.node().load().await;
    tokio::time::timeout(Duration::from_secs(2), until_fenced(&log))
        .await
        .expect("by the next probe");

    let (setter, lease_status) = LeaseStatus::new();
    other.lease_status = lease_status;
    drop(next);
    let log = other.node().load().await;
    Producer::named(&log, "q", 1).await.store(&log, 1).await;
    setter.set(false);
    for bookie in [1, 2, 3] {
        other.kill(bookie);
    }
    tokio::time::timeout(Duration::from_secs(13), until_fenced(&log))
        .await
        .expect("adds are overdue");
}

#[tokio::test(start_paused = true)]
async fn a_segment_outlasts_bookies_that_stall_for_seconds() {
    let (world, setter) = world().await;
    let log = world.node().load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 1).await;
    setter.set(false);
    pass(5.0).await;
    [1, 2, 3].into_iter().for_each(|bookie| world.kill(bookie));
    pass(6.0).await;
    [1, 2, 3].into_iter().for_each(|bookie| world.start(bookie));
    producer.store(&log, 1).await;
    pass(60.0).await;
    assert_eq!(*log.status().borrow(), Status::Serving);
}

#[tokio::test(start_paused = true)]
async fn a_segment_with_clients_opens_its_ledgers_before_they_write() {
    let (world, setter) = world().await;
    let log = world.node().load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    pass(700.0).await;
    assert!(world.list().await.cursor_log.is_empty(), "it has no clients yet");
    log.note_clients(Duration::from_secs(100_000));
    pass(50_000.0).await;
    assert_eq!(world.list().await.data.len(), 1, "an empty ledger is not rolled");
    setter.set(false);
    pass(5.0).await;
    Producer::open(&log, ProducerIdentity::Session, 1).await.store(&log, 1).await;
    log.settle(SUB, Settlement::UpTo(offset(0))).await.expect("the cursor log is open");
}

#[tokio::test(start_paused = true)]
async fn a_quiet_segment_closes_its_messages_in_time_and_its_other_ledgers_after_its_clients() {
    let (world, _setter) = world().await;
    let log = world.node().load().await;
    let rows = async || {
        let list = world.list().await;
        Vec::from_iter(list.data.iter().map(|row| (row.is_open(), row.counts.records)))
    };
    log.note_clients(Duration::from_secs(2_000));
    Producer::named(&log, "p", 1).await.store(&log, 3).await;
    pass(700.0).await;
    assert_eq!(rows().await, [(false, 6), (true, 0)]);
    pass(1_400.0).await;
    assert!(rows().await.iter().all(|(is_open, _)| !is_open));
    world.check_metadata().await;
}
