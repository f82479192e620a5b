//! Time to live and backlog quotas over a real segment.

use std::time::Duration;

use geminga_ledger::bookie_rpc::faulty::Faults;
use geminga_proto::{ids::Offset, v1::RecordIndex};
use tokio::time::timeout;

use super::{
    harness::*,
    offload::{cold_world, eager},
};
use crate::{
    BacklogAction, LeaseRecord, ManagedLedger, ManagedLedgerConfig, ProducerIdentity, PublishBatch,
    PublishError, Settlement, Start, TierPolicy, list::Stage,
};

pub(super) fn quota(bytes: u64, backlog_action: BacklogAction) -> TierPolicy {
    TierPolicy { backlog_quota_bytes: Some(bytes), backlog_action, ..TierPolicy::default() }
}

fn mark(log: &ManagedLedger) -> u64 {
    log.cursor(SUB).expect("there").mark_delete_next.0
}

/// A segment with a cursor and a producer under this policy.
async fn serving(node: &Node, policy: TierPolicy) -> (ManagedLedger, Producer) {
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    log.set_policy(policy);
    let producer = Producer::named(&log, "p", 1).await;
    (log, producer)
}

#[tokio::test(start_paused = true)]
async fn messages_older_than_their_time_count_as_settled_for_every_subscription() {
    let world = World::new().await;
    let node = world.node_with(|config| config.roll_bytes = 600);
    let policy = TierPolicy { ttl_ms: Some(60_000), ..TierPolicy::default() };
    let (log, mut producer) = serving(&node, policy).await;
    log.create_cursor(OTHER_SUB, Start::Earliest).await.expect("made");
    log.settle(SUB, Settlement::Accept(vec![])).await.expect("fine");
    for _ in 0..20 {
        producer.send(&log, 1).await.expect("stored");
    }
    log.settle(SUB, Settlement::Accept(vec![(offset(0), offset(4))])).await.expect("settled");
    pass(30.0).await;
    assert_eq!((mark(&log), node.metrics.expired_messages.get()), (5, 0), "none is old enough");
    world.clock.jump(50_000);
    for _ in 0..20 {
        producer.send(&log, 1).await.expect("stored");
    }
    pass(11.0).await;
    assert_eq!(mark(&log), 20);
    assert_eq!(log.cursor(OTHER_SUB).expect("there").mark_delete_next, offset(20));
    assert_eq!(node.metrics.expired_messages.get(), 15 + 20);
    assert_eq!((log.evicted(SUB), log.evicted(OTHER_SUB)), (15, 20), "of each");
    node.kill();
    let log = world.node().load().await;
    assert_eq!(mark(&log), 20, "it is durable");
    world.clock.jump(100_000);
    pass(30.0).await;
    assert_eq!(mark(&log), 20, "without a policy nothing expires");
    log.set_policy(TierPolicy { ttl_ms: Some(60_000), ..TierPolicy::default() });
    pass(30.0).await;
    assert_eq!(mark(&log), 40);
}

#[tokio::test(start_paused = true)]
async fn over_its_quota_a_segment_refuses_batches_until_its_subscriptions_settle() {
    let world = World::new().await;
    let node = world.node();
    let (log, mut producer) = serving(&node, quota(1_000, BacklogAction::Reject)).await;
    let mut stored = 0;
    let refused = loop {
        match producer.send(&log, 1).await {
            Ok(_) => stored += 1,
            Err(error) => break error,
        }
        assert!(stored < 100, "it is about a thousand bytes");
    };
    assert!(stored > 10, "{stored}");
    assert!(matches!(refused, PublishError::BacklogQuota { bytes, .. } if bytes > 1_000));
    // A batch chained behind a refused one is refused, a repeat of a stored one is not (DD5).
    let behind = producer.send(&log, 1).await;
    assert_eq!(behind, Err(PublishError::OutOfSequence { pushed: stored }));
    assert!(
        log.publish(producer.batch(stored - 1, stored, stored)).await.expect("is stored").duplicate
    );
    assert_eq!(mark(&log), 0, "nothing is lost");
    log.settle(SUB, Settlement::UpTo(Offset(stored / 2))).await.expect("settled");
    producer.last = stored;
    producer.send(&log, 1).await.expect("there is capacity");
    log.clear_policy();
    pass(0.1).await;
    producer.store(&log, 100).await;
    // By age, at the next look.
    log.set_policy(TierPolicy { backlog_quota_ms: Some(5_000), ..TierPolicy::default() });
    producer.store(&log, 1).await;
    world.clock.jump(6_000);
    pass(11.0).await;
    let refused = producer.send(&log, 1).await;
    assert!(
        matches!(refused, Err(PublishError::BacklogQuota { age_ms: 6_000.., .. })),
        "{refused:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_held_batch_is_stored_in_order_once_there_is_capacity_or_finally_refused() {
    let world = World::new().await;
    let node = world.node_with(|config| config.commands_max = 64);
    let (log, mut producer) = serving(&node, quota(600, BacklogAction::Hold)).await;
    let mut stored = 0;
    let mut held = loop {
        let mut sent = Box::pin(producer.send(&log, 1));
        match timeout(Duration::from_secs(1), &mut sent).await {
            Ok(answer) => assert_eq!(answer.expect("stored").base_offset, Some(offset(stored))),
            Err(_) => break sent,
        }
        stored += 1;
        assert!(stored < 100);
    };
    let more: Vec<_> = (0..3).map(|_| producer.send(&log, 1)).collect();
    log.settle(SUB, Settlement::UpTo(offset(stored - 1))).await.expect("settling goes on");
    assert_eq!((&mut held).await.expect("stored").base_offset, Some(offset(stored)));
    for (sent, at) in more.into_iter().zip(stored + 1..) {
        assert_eq!(sent.await.expect("stored").base_offset, Some(offset(at)));
    }
    // Nobody settles: the answers come, late, and are refusals.
    let mut last = Box::pin(producer.send(&log, 1));
    while timeout(Duration::from_secs(1), &mut last).await.is_ok() {
        last = Box::pin(producer.send(&log, 1));
    }
    let waiting: Vec<_> = (0..150).map(|_| producer.send(&log, 1)).collect();
    let refused = last.await;
    assert!(matches!(refused, Err(PublishError::BacklogQuota { .. })), "{refused:?}");
    let (mut chained, mut busy) = (0, 0);
    for sent in waiting {
        match timeout(Duration::from_secs(30), sent).await.expect("answered") {
            Err(PublishError::OutOfSequence { .. }) => chained += 1,
            Err(PublishError::Busy) => busy += 1,
            other => panic!("{other:?}"),
        }
    }
    assert!(chained > 0 && busy > 0, "{chained} {busy}");
    // A producer that is held when the segment closes gets an error.
    let held = producer.send(&log, 1);
    pass(1.0).await;
    log.close().await;
    assert_eq!(held.await, Err(PublishError::Closed));
}

#[tokio::test(start_paused = true)]
async fn evicting_moves_the_slowest_cursors_and_counts_what_they_lose() {
    let world = World::new().await;
    let node = world.node_with(|config| config.roll_bytes = 700);
    let (log, mut producer) = serving(&node, quota(2_000, BacklogAction::EvictOldest)).await;
    log.create_cursor(OTHER_SUB, Start::Earliest).await.expect("made");
    for n in 0..200u64 {
        producer.send(&log, 1).await.expect("never refused");
        log.settle(OTHER_SUB, Settlement::UpTo(offset(n))).await.expect("settled");
    }
    pass(1.0).await;
    let lost = mark(&log);
    assert!((100..200).contains(&lost), "{lost}");
    assert!(log.backlog(Offset(lost)).bytes < 2_400, "{:?}", log.backlog(Offset(lost)));
    assert_eq!(node.metrics.evicted_messages.get(), lost, "the other one lost nothing");
    assert_eq!((log.evicted(SUB), log.evicted(OTHER_SUB)), (lost, 0));
    let other = log.cursor(OTHER_SUB).expect("there");
    assert_eq!(other.mark_delete_next, offset(200));
    node.kill();
    let log = world.node().load().await;
    assert_eq!(mark(&log), lost, "it is durable");
    // By age.
    let policy = TierPolicy {
        backlog_quota_ms: Some(1_000),
        backlog_action: BacklogAction::EvictOldest,
        ..TierPolicy::default()
    };
    log.set_policy(policy);
    world.clock.jump(10_000);
    pass(11.0).await;
    assert_eq!(mark(&log), 200);
}

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS as i64;

fn watches_its_clock(config: &mut ManagedLedgerConfig) {
    config.clock_proven = ManagedLedgerConfig::default().clock_proven;
    config.roll_bytes = 600;
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_wrong_for_a_while_takes_no_message_and_forgets_nobody() {
    let (world, _cold) = cold_world().await;
    let node = world.node_with(watches_its_clock);
    let keep_a_day = TierPolicy {
        ttl_ms: Some(12 * HOUR_MS),
        retention_ms: Some(12 * HOUR_MS),
        delete_lag: Duration::from_secs(4 * 3600),
        ..eager()
    };
    let (log, mut producer) = serving(&node, keep_a_day).await;
    log.create_cursor(OTHER_SUB, Start::Earliest).await.expect("made");
    let session = Producer::open(&log, ProducerIdentity::Session, 1).await;
    log.producer_gone(&session.id, 1);
    producer.store(&log, 60).await;
    log.settle(OTHER_SUB, Settlement::UpTo(offset(50))).await.expect("settled");
    pass(60.0).await;
    let ledgers = world.list().await.data.len();
    for (jump, seconds) in [(DAY_MS, 30.0), (-DAY_MS, 30.0), (40 * DAY_MS, 600.0)] {
        world.clock.jump(jump);
        pass(seconds).await;
        producer.store(&log, 1).await;
        node.ledgers.sweep_objects(SEGMENT).await.expect("swept");
        world.clock.jump(-jump);
        pass(30.0).await;
    }
    assert_eq!((mark(&log), log.first_offset()), (0, offset(0)), "nothing expired or was trimmed");
    assert!(world.stages().await.iter().all(|stage| *stage < Some(Stage::LedgerDeleted)));
    assert!(world.list().await.data.len() >= ledgers);
    let resumed = Producer::open(&log, ProducerIdentity::Resume(session.token), 1).await;
    assert_eq!(resumed.id, session.id);
    // A broker that starts with a wrong clock.
    node.kill();
    world.clock.jump(DAY_MS);
    let node = world.node_with(watches_its_clock);
    let log = node.load().await;
    log.set_policy(TierPolicy { ttl_ms: Some(12 * HOUR_MS), ..TierPolicy::default() });
    pass(1_800.0).await;
    world.clock.jump(-DAY_MS);
    pass(2.0 * 3_600.0).await;
    assert_eq!(mark(&log), 0, "the right clock came before it was believed");
    pass(13.0 * 3_600.0).await;
    let last = log.next_offset().0 - 1;
    assert_eq!(mark(&log), last, "late, not never; the last one was stamped 40 days ahead");
}

#[tokio::test(start_paused = true)]
async fn times_of_messages_do_not_follow_a_clock_that_is_wrong_for_a_while() {
    let world = World::new().await;
    let log = world.node_with(watches_its_clock).load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    pass(3_600.0).await;
    let right_ms = 1_000_000 + HOUR_MS;
    world.clock.jump(-DAY_MS);
    producer.store(&log, 1).await;
    world.clock.jump(2 * DAY_MS);
    producer.store(&log, 1).await;
    for batch in log.read(offset(0), 1 << 20, 10).await.expect("readable") {
        assert!(batch.header.publish_time_ms.abs_diff(right_ms) < 10_000, "{batch:?}");
    }
}

/// One message for `delay_ms` from now.
fn later(world: &World, producer: &mut Producer, delay_ms: u64) -> PublishBatch {
    use geminga_runtime::clock::Clock;
    producer.last += 1;
    let deliver_at_ms = vec![world.clock.now().0 + delay_ms];
    let index = RecordIndex { key_hash: vec![0], deliver_at_ms, ..RecordIndex::default() };
    PublishBatch { index, ..producer.batch(producer.last - 1, producer.last, producer.last) }
}

#[tokio::test(start_paused = true)]
async fn a_message_for_later_expires_after_its_time_and_not_before_it_was_due() {
    let world = World::new().await;
    let node = world.node_with(|config| config.roll_bytes = 300);
    let ttl = TierPolicy { ttl_ms: Some(60_000), ..TierPolicy::default() };
    let (log, mut producer) = serving(&node, ttl.clone()).await;
    producer.store(&log, 3).await;
    log.publish(later(&world, &mut producer, HOUR_MS)).await.expect("stored");
    producer.store(&log, 3).await;
    pass(80.0).await;
    let left = |log: &ManagedLedger| {
        let cursor = log.cursor(SUB).expect("there");
        (cursor.mark_delete_next.0, cursor.backlog)
    };
    assert_eq!(left(&log), (6, 1), "all but the one for later");
    assert_eq!(log.evicted(SUB), 12);
    // The next owner finds it in the log.
    node.kill();
    let node = world.node();
    let log = node.load().await;
    log.set_policy(ttl);
    let mut producer = Producer::named(&log, "p", 2).await;
    producer.store(&log, 1).await;
    pass(3_000.0).await;
    assert_eq!(left(&log), (6, 1));
    pass(600.0 + 80.0).await;
    assert_eq!(left(&log), (14, 0), "it was due, and nobody wanted it");
}

#[tokio::test(start_paused = true)]
async fn a_message_for_later_locks_nobody_out_and_is_not_evicted() {
    let world = World::new().await;
    let node = world.node();
    let old = |backlog_action| TierPolicy {
        backlog_quota_ms: Some(5_000),
        backlog_quota_bytes: Some(1_000),
        backlog_action,
        ..TierPolicy::default()
    };
    let (log, mut producer) = serving(&node, old(BacklogAction::Reject)).await;
    log.publish(later(&world, &mut producer, HOUR_MS)).await.expect("stored");
    for n in 1..200 {
        producer.send(&log, 1).await.expect("only one waits, for its time");
        log.settle(SUB, Settlement::Accept(vec![(offset(n), offset(n))])).await.expect("settled");
        pass(1.0).await;
    }
    node.kill();
    let node = world.node();
    let log = node.load().await;
    log.set_policy(old(BacklogAction::Reject));
    let mut producer = Producer::named(&log, "p", 2).await;
    pass(30.0).await;
    producer.store(&log, 2).await;
    pass(30.0).await;
    let refused = producer.send(&log, 1).await;
    assert!(matches!(refused, Err(PublishError::BacklogQuota { .. })), "these wait for a consumer");
    log.set_policy(old(BacklogAction::EvictOldest));
    pass(30.0).await;
    let cursor = log.cursor(SUB).expect("there");
    assert_eq!((cursor.mark_delete_next, cursor.backlog), (offset(0), 1));
    pass(3_600.0).await;
    assert_eq!(log.cursor(SUB).expect("there").backlog, 0, "due, and too old since");
}

#[tokio::test(start_paused = true)]
async fn retention_is_kept_where_nobody_subscribes_also_after_a_restart() {
    let world = World::new().await;
    for killed in [false, true] {
        let node = world.node();
        let log = node.load().await;
        let mut producer = Producer::named(&log, "p", 1 + u64::from(killed)).await;
        producer.store(&log, 50).await;
        let end = log.next_offset();
        if !killed {
            log.close().await;
        }
        node.kill();
        let node = world.node();
        let log = node.load().await;
        log.set_policy(TierPolicy { retention_ms: Some(1_000), ..TierPolicy::default() });
        let mut producer = Producer::named(&log, "q", 1 + u64::from(killed)).await;
        producer.store(&log, 1).await;
        pass(15.0).await;
        assert_eq!(log.first_offset(), end, "killed: {killed}");
        node.kill();
    }
}

#[tokio::test(start_paused = true)]
async fn expired_messages_are_counted_once_though_leases_are_recorded_in_between() {
    let world = World::new().await;
    let slow = Faults { delay: 1.0, delay_max: Duration::from_secs(1), ..Faults::default() };
    let node = world.node_over(world.faulty(slow), |_| ());
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    Producer::named(&log, "p", 1).await.store(&log, 20).await;
    let old = log.next_offset();
    log.close().await;
    world.clock.jump(100_000);
    let log = node.load().await;
    Producer::named(&log, "q", 1).await.store(&log, 20).await;
    for n in 0..60 {
        let at = Offset(5);
        let (consumer, name, ranges) = (1, "c".to_owned(), vec![(at, at)]);
        log.log_leases(SUB, vec![LeaseRecord { consumer, name, ranges, attempt: 1, left_ms: 0 }]);
        // Each change of the policy is a look at what has expired.
        log.set_policy(TierPolicy { ttl_ms: Some(60_000 - n), ..TierPolicy::default() });
        pass(0.1).await;
    }
    pass(5.0).await;
    assert_eq!(log.cursor(SUB).map(|cursor| cursor.mark_delete_next), Some(old));
    assert_eq!(log.evicted(SUB), old.0);
}

/// A batch whose messages are due so long from now; 0: at once.
pub(super) fn mixed(world: &World, producer: &mut Producer, delays_ms: &[u64]) -> PublishBatch {
    use geminga_runtime::clock::Clock;
    let (prev, now_ms) = (producer.last, world.clock.now().0);
    producer.last += delays_ms.len() as u64;
    let due = |delay_ms: &u64| if *delay_ms == 0 { 0 } else { now_ms + delay_ms };
    let deliver_at_ms = delays_ms.iter().map(due).collect();
    let key_hash = vec![0; delays_ms.len()];
    let index = RecordIndex { key_hash, deliver_at_ms, ..RecordIndex::default() };
    PublishBatch { index, ..producer.batch(prev, prev + 1, producer.last) }
}

#[tokio::test(start_paused = true)]
async fn messages_that_are_not_due_are_no_lag_also_after_a_load() {
    use geminga_runtime::clock::Clock;
    let world = World::new().await;
    let node = world.node_with(|config| config.dedup_snapshot_bytes = 1);
    let (log, mut producer) = serving(&node, TierPolicy::default()).await;
    let now_ms = world.clock.now().0;
    log.publish(mixed(&world, &mut producer, &[HOUR_MS, 0, 2 * HOUR_MS])).await.expect("stored");
    // Whole minutes from the publish to when the oldest message began to wait; and the messages that are not due.
    let lag = |log: &ManagedLedger| {
        let (backlog, not_due) = log.due_backlog_of(SUB).expect("there");
        (backlog.oldest_publish_ms.map(|at| at.saturating_sub(now_ms) / 60_000), not_due)
    };
    assert_eq!(lag(&log), (Some(0), 2), "the message between them is lag");
    log.settle(SUB, Settlement::Accept(vec![(offset(1), offset(1))])).await.expect("settled");
    assert_eq!(lag(&log), (None, 2));
    log.close().await;
    let log = world.node().load().await;
    assert_eq!(lag(&log), (Some(0), 0), "the new owner has not seen them");
    pass(1.0).await;
    assert_eq!(lag(&log), (None, 2));
    pass(3_660.0).await;
    assert_eq!(lag(&log), (Some(60), 1), "its age counts from its due time");
}

#[tokio::test(start_paused = true)]
async fn messages_that_are_not_due_do_not_count_against_a_quota_of_bytes() {
    let world = World::new().await;
    let node = world.node();
    let (log, mut producer) = serving(&node, quota(100, BacklogAction::Reject)).await;
    for _ in 0..50 {
        log.publish(later(&world, &mut producer, HOUR_MS)).await.expect("none is due");
    }
    pass(3_660.0).await;
    let refused = producer.send(&log, 1).await;
    assert!(matches!(refused, Err(PublishError::BacklogQuota { .. })), "all are due");
}

#[tokio::test(start_paused = true)]
async fn a_cursor_takes_more_than_200_000_holes_once_every_member_can_store_them() {
    let world = World::new().await;
    let node = world.node();
    let (log, mut producer) = serving(&node, TierPolicy::default()).await;
    for _ in 0..9 {
        producer.send(&log, 60_000).await.expect("stored");
    }
    let odd = |numbers: std::ops::Range<u64>| {
        Settlement::Accept(numbers.map(|n| (offset(2 * n + 1), offset(2 * n + 1))).collect())
    };
    let level = node.ledgers.feature_level();
    level.store(9, std::sync::atomic::Ordering::Relaxed);
    log.settle(SUB, odd(0..200_000)).await.expect("settled");
    let refused = log.settle(SUB, odd(200_000..260_000)).await;
    assert_eq!(refused, Err(crate::SettleError::TooManyHoles { limit: 200_000 }));
    level.store(10, std::sync::atomic::Ordering::Relaxed);
    log.settle(SUB, odd(200_000..260_000)).await.expect("settled");
    node.kill();
    let (next, settled) = world.node().load().await.settled(SUB).expect("there");
    assert_eq!((next, settled.runs()), (offset(0), 260_000));
}

#[tokio::test(start_paused = true)]
async fn a_new_owner_evicts_nothing_because_of_messages_that_are_not_due() {
    const BYTES: u32 = 128 << 10;
    let world = World::new().await;
    let node = world.node_with(|config| config.dedup_snapshot_bytes = 1);
    let policy = quota(1 << 20, BacklogAction::EvictOldest);
    let (log, mut producer) = serving(&node, policy.clone()).await;
    producer.send(&log, 1).await.expect("stored");
    // Far more than one look at the log covers.
    for _ in 0..80 {
        let payload = vec![0u8; BYTES as usize].into();
        let batch = later(&world, &mut producer, HOUR_MS);
        let large = PublishBatch { payload, uncompressed_size: BYTES, ..batch };
        log.publish(large).await.expect("stored");
    }
    pass(30.0).await;
    assert_eq!(mark(&log), 0, "the one message that is due is within the quota");
    log.close().await;
    let log = world.node().load().await;
    log.set_policy(policy);
    pass(30.0).await;
    assert_eq!((mark(&log), log.evicted(SUB)), (0, 0));
}

/// One message of 1,000 bytes.
fn large(producer: &mut Producer) -> PublishBatch {
    producer.last += 1;
    let batch = producer.batch(producer.last - 1, producer.last, producer.last);
    PublishBatch { payload: vec![0; 1_000].into(), uncompressed_size: 1_000, ..batch }
}

/// Replays 20 large messages to `OTHER_SUB`, which settles all that it has.
async fn replay_to_the_other(log: &ManagedLedger, producer: &mut Producer) {
    for _ in 0..20 {
        let batch = PublishBatch { addressee: Some(OTHER_SUB), ..large(producer) };
        log.publish(batch).await.expect("stored");
        let last = Offset(log.next_offset().0 - 1);
        log.settle(OTHER_SUB, Settlement::UpTo(last)).await.expect("settled");
    }
}

#[tokio::test(start_paused = true)]
async fn messages_replayed_to_one_subscription_count_toward_its_quota_and_no_other() {
    for action in [BacklogAction::Reject, BacklogAction::EvictOldest] {
        let world = World::new().await;
        let node = world.node_with(|config| config.dedup_snapshot_bytes = 1);
        let (log, mut producer) = serving(&node, quota(5_000, action)).await;
        log.create_cursor(OTHER_SUB, Start::Earliest).await.expect("made");
        producer.send(&log, 3).await.expect("stored");
        replay_to_the_other(&log, &mut producer).await;
        pass(30.0).await;
        log.close().await;
        let log = node.load().await;
        log.set_policy(quota(5_000, action));
        let mut producer = Producer::named(&log, "p", 2).await;
        pass(30.0).await;
        producer.send(&log, 1).await.expect("no subscription is over its quota");
        assert_eq!(mark(&log), 0, "{action:?}");

        let mut refused = false;
        for _ in 0..10 {
            let batch = PublishBatch { addressee: Some(OTHER_SUB), ..large(&mut producer) };
            refused |= log.publish(batch).await.is_err();
        }
        pass(30.0).await;
        assert!(refused || log.evicted(OTHER_SUB) > 0, "they are the backlog of their addressee");
        assert_eq!(mark(&log), 0, "{action:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn messages_replayed_to_another_subscription_neither_age_a_backlog_nor_deepen_an_eviction() {
    let world = World::new().await;
    let node = world.node();
    let by_age =
        TierPolicy { backlog_quota_ms: Some(5_000), ..quota(1 << 30, BacklogAction::Reject) };
    let (log, mut producer) = serving(&node, by_age).await;
    log.create_cursor(OTHER_SUB, Start::Earliest).await.expect("made");
    replay_to_the_other(&log, &mut producer).await;
    pass(30.0).await;
    log.publish(large(&mut producer)).await.expect("no subscription has an old message");

    log.set_policy(TierPolicy::default());
    for _ in 0..9 {
        log.publish(large(&mut producer)).await.expect("stored");
    }
    replay_to_the_other(&log, &mut producer).await;
    log.set_policy(quota(5_900, BacklogAction::EvictOldest));
    pass(30.0).await;
    assert_eq!(mark(&log), 25, "five of its ten messages fit");
}

#[tokio::test(start_paused = true)]
async fn after_a_load_producers_are_stopped_only_by_messages_that_are_due() {
    for action in [BacklogAction::Reject, BacklogAction::Hold] {
        let world = World::new().await;
        let node = world.node_with(|config| config.dedup_snapshot_bytes = 1);
        let (log, mut producer) = serving(&node, quota(1 << 20, action)).await;
        producer.send(&log, 1).await.expect("stored");
        // Far more than one look at the log covers.
        for _ in 0..80 {
            let (payload, batch) =
                (vec![0; 128 << 10].into(), later(&world, &mut producer, HOUR_MS));
            let large = PublishBatch { payload, uncompressed_size: 128 << 10, ..batch };
            log.publish(large).await.expect("one is due");
        }
        let mut log = log;
        for (stream, are_due) in [(2, false), (3, true)] {
            pass(30.0).await;
            log.close().await;
            world.clock.jump(if are_due { 2 * HOUR_MS as i64 } else { 0 });
            log = node.load().await;
            log.set_policy(quota(1 << 20, action));
            let mut producer = Producer::named(&log, "p", stream).await;
            pass(1.0).await;
            assert_eq!(producer.send(&log, 1).await.is_err(), are_due, "{action:?}");
        }
    }
}
