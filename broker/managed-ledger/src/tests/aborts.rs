//! Reads and old ledgers with transactions (TX11, I21): the abort index and its scan, retention, quotas, compaction and offload.

use std::{sync::atomic::Ordering, time::Duration};

use geminga_proto::{
    FEATURE_LEVEL,
    ids::{EntryId, Offset},
    storage::v1::Commit,
    txn::{
        TxnId,
        TxnOutcome::{Aborted, Committed},
    },
    v1::{PayloadFormat, RecordIndex},
};
use geminga_runtime::{clock::Clock, random::Random};
use tokio::time::timeout;

use super::{
    compaction::keyed,
    harness::*,
    offload::{all_steps, cold_world, eager},
    transactions::join,
};
use crate::{
    BacklogAction, ManagedLedger, ManagedLedgerConfig, ProducerIdentity, PublishBatch,
    PublishError, ReadError, Settlement, Start, StoredBatch, TierPolicy, list::Stage,
};

/// A broker with small ledgers, snapshots and index ledgers, which knows only two aborts by id.
pub(super) fn node_with(world: &World, change: impl FnOnce(&mut ManagedLedgerConfig)) -> Node {
    let node = world.node_with(|config| {
        (config.roll_bytes, config.dedup_snapshot_bytes) = (600, 500);
        (config.chapter_rows, config.aborts_kept) = (4, 2);
        change(config);
    });
    node.ledgers.feature_level().store(FEATURE_LEVEL, Ordering::Relaxed);
    node
}

pub(super) fn node(world: &World) -> Node {
    node_with(world, |_| ())
}

pub(super) async fn session(log: &ManagedLedger) -> Producer {
    Producer::open(log, ProducerIdentity::Session, 1).await
}

async fn try_send(
    log: &ManagedLedger,
    producer: &mut Producer,
    txn: Option<TxnId>,
    (key, value): (&str, &str),
) -> Result<u64, PublishError> {
    let stored = log.publish(PublishBatch { txn, ..keyed(producer, &[(key, value)]) }).await?;
    Ok(stored.base_offset.expect("new").0)
}

/// Stores one message, and returns its offset.
pub(super) async fn send(log: &ManagedLedger, producer: &mut Producer, txn: Option<TxnId>) -> u64 {
    try_send(log, producer, txn, ("key", "value")).await.expect("stored")
}

/// Stores overlapping transactions and plain messages, and ends them all. Returns the committed offsets.
pub(super) async fn history(log: &ManagedLedger, seed: u64, steps: u64) -> Vec<u64> {
    let (random, mut producer) = (Random::from_seed(seed), session(log).await);
    let (mut open, mut committed) = (Vec::<(TxnId, Vec<u64>)>::new(), Vec::new());
    for step in 0.. {
        let at = random.below(open.len() as u64 + 1) as usize;
        if step >= steps && open.is_empty() {
            break;
        } else if at == open.len() && step < steps {
            open.push((join(log, seed * 10_000 + step), Vec::new()));
            committed.push(send(log, &mut producer, None).await);
        } else if step < steps && random.chance(0.6) {
            let offset = send(log, &mut producer, Some(open[at].0)).await;
            open[at].1.push(offset);
        } else if at < open.len() {
            let ((id, offsets), is_commit) = (open.remove(at), random.chance(0.5));
            log.end_transaction(id, if is_commit { Committed } else { Aborted })
                .await
                .expect("ended");
            committed.extend(offsets.into_iter().filter(|_| is_commit));
            // A late answer of a coordinator that has forgotten the transaction.
            log.end_transaction(id, Aborted).await.expect("changes nothing");
        }
        pass(0.1).await;
    }
    committed.sort_unstable();
    committed
}

/// The offsets that a reader gets from `from` on, a few at a time.
pub(super) async fn committed_from(log: &ManagedLedger, mut next: Offset) -> Vec<u64> {
    let mut offsets = Vec::new();
    while next < log.stable_offset() {
        let batches = log.read(next, 1 << 20, 7).await.expect("readable");
        next = batches.last().expect("there is more").end();
        offsets.extend(visible(&batches));
    }
    offsets
}

fn visible(batches: &[StoredBatch]) -> Vec<u64> {
    assert!(batches.iter().all(|batch| batch.is_aborted() == batch.payload.is_empty()));
    batches.iter().filter(|batch| batch.is_for(None)).map(|batch| batch.base_offset.0).collect()
}

async fn assert_committed(log: &ManagedLedger, all: &[u64]) {
    let end = log.stable_offset().0;
    for from in [end - 3, end / 2, log.first_offset().0].map(|at| at.max(log.first_offset().0)) {
        let expected: Vec<u64> = all.iter().copied().filter(|at| *at >= from).collect();
        assert_eq!(committed_from(log, offset(from)).await, expected, "from {from}");
    }
}

fn mark(log: &ManagedLedger) -> u64 {
    log.mark_delete_next(SUB).expect("there").0
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_read_gets_its_own_view_of_open_and_aborted_batches() {
    let world = World::new().await;
    let log = world.node().load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let mut producer = session(&log).await;
    let [aborted, committed, open] = [1, 2, 3].map(|n| join(&log, n));
    for txn in [Some(aborted), Some(committed), Some(open), None, Some(aborted), Some(committed)] {
        send(&log, &mut producer, txn).await;
    }
    log.end_transaction(aborted, Aborted).await.expect("ended");
    log.end_transaction(committed, Committed).await.expect("ended");
    let (from, most) = (offset(0), 1 << 20);
    let tail = |batch: std::sync::Arc<StoredBatch>| (*batch).clone();
    let stable = [
        log.read(from, most, 100).await.expect("read"),
        log.read_as_stored(from, most, 100).await.expect("read"),
        log.read_compacted(from, None, most, 100).await.expect("read").batches,
        log.read_tail(from, most, 100).map(tail).collect(),
    ];
    for batches in stable {
        assert_eq!((batches.len(), visible(&batches)), (2, vec![1]));
    }
    let past_open = [
        log.read_past_open_as_stored(from, most, 100).await.expect("read"),
        log.read_tail_to_deliver(false, PayloadFormat::Native, from, most, 100).map(tail).collect(),
    ];
    for batches in past_open {
        assert_eq!(visible(&batches), [1, 2, 3, 5]);
        let undecided: Vec<_> = batches.iter().map(StoredBatch::txn).collect();
        assert_eq!(undecided, [None, None, Some(open), None, None, None]);
    }
    let all = log.read_uncommitted_as_stored(from, most, 100).await.expect("read");
    assert_eq!(visible(&all), [0, 1, 2, 3, 4, 5]);
    let compacted = log.read_compacted_uncommitted_as_stored(from, None, most, 100).await;
    assert_eq!(compacted.expect("read").batches, all);
    assert_eq!(log.offset_at_time(u64::MAX).await, Ok(offset(2)));
    assert_eq!(log.offset_at_time_with_view(u64::MAX).await, Ok(offset(2)));
}

#[tokio::test(start_paused = true)]
async fn aborts_beyond_the_index_stay_hidden_after_takeover_offload_and_trim() {
    for seed in 1..=3 {
        let (world, _cold) = cold_world().await;
        let first = node(&world);
        let log = first.load().await;
        log.create_cursor(SUB, Start::Earliest).await.expect("made");
        let mut all = history(&log, seed, 200).await;
        assert_committed(&log, &all).await;
        first.kill();
        let second = node(&world);
        let log = second.load().await;
        assert_committed(&log, &all).await;
        log.set_policy(TierPolicy { delete_lag: Duration::ZERO, ..eager() });
        all.extend(history(&log, seed + 10, 50).await);
        pass(120.0).await;
        log.close().await;
        let list = world.list().await;
        assert!(list.data.iter().any(|row| row.chapter.is_some() && row.object_only() > 0));
        let log = node(&world).load().await;
        assert_committed(&log, &all).await;
        log.set_policy(TierPolicy::default());
        log.settle(SUB, Settlement::UpTo(offset(all[all.len() / 2]))).await.expect("settled");
        pass(60.0).await;
        assert!(log.first_offset() > offset(0));
        assert_committed(&log, &all).await;
    }
}

/// Aborts this many transactions of one message each.
pub(super) async fn abort_some(
    log: &ManagedLedger,
    producer: &mut Producer,
    from: u64,
    count: u64,
) {
    for n in from..from + count {
        let id = join(log, n);
        send(log, producer, Some(id)).await;
        log.end_transaction(id, Aborted).await.expect("ended");
    }
}

/// A committed message between two of an aborted transaction, which has left the index. Their markers have a ledger
/// of their own. Returns its index in the list.
pub(super) async fn markers_apart(world: &World, log: &ManagedLedger) -> usize {
    let roll = async || {
        log.roll(world.list().await.data.last().expect("open").id);
        pass(1.0).await;
    };
    let mut producer = session(log).await;
    let [aborted, committed] = [1, 2].map(|n| join(log, n));
    for id in [aborted, committed, aborted] {
        send(log, &mut producer, Some(id)).await;
    }
    roll().await;
    log.end_transaction(aborted, Aborted).await.expect("ended");
    log.end_transaction(committed, Committed).await.expect("ended");
    roll().await;
    let list = world.list().await;
    let at = list.data.iter().position(|row| row.counts.records == 0 && row.counts.entries > 0);
    abort_some(log, &mut producer, 10, 20).await;
    at.expect("a ledger without messages")
}

#[tokio::test(start_paused = true)]
async fn a_ledger_that_holds_only_markers_is_offloaded_and_found_by_a_scan() {
    let (world, _cold) = cold_world().await;
    let unbound = |config: &mut ManagedLedgerConfig| config.chapter_rows = 100;
    let log = node_with(&world, unbound).load().await;
    let at = markers_apart(&world, &log).await;
    log.set_policy(eager());
    world.until_all(Stage::Uploaded).await;
    world.clock.jump(61_000);
    world.until_all(Stage::LedgerDeleted).await;
    assert_eq!(world.stages().await[at], Some(Stage::LedgerDeleted));
    log.close().await;
    let log = node_with(&world, unbound).load().await;
    assert_eq!(committed_from(&log, offset(0)).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_marker_fails_the_read_until_it_is_repaired() {
    let world = World::new().await;
    let lost = world.forgetful();
    let log = node_with(&world, |config| config.chapter_rows = 100).load().await;
    let at = markers_apart(&world, &log).await;
    let row = world.list().await.data[at].clone();
    lost.lock().push((row.id, EntryId(row.counts.entries - 1)));
    let before = log.read(offset(0), 1 << 20, 100).await.expect("up to the batch");
    assert!(matches!(&before[..], [only] if only.is_aborted()), "{before:?}");
    let failed = log.read(offset(1), 1 << 20, 100).await;
    assert!(matches!(&failed, Err(ReadError::Damaged(why)) if why.contains("seek to offset 2")));
    lost.lock().clear();
    assert_eq!(committed_from(&log, offset(0)).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn reads_that_are_cancelled_again_and_again_finish_a_long_scan() {
    let world = World::new().await;
    let log = node_with(&world, |config| config.chapter_rows = 100).load().await;
    let (mut producer, long) = (session(&log).await, join(&log, 1));
    send(&log, &mut producer, Some(long)).await;
    abort_some(&log, &mut producer, 10, 40).await;
    log.end_transaction(long, Aborted).await.expect("ended");
    abort_some(&log, &mut producer, 100, 3).await;
    world.slow_reads(Duration::from_millis(100));
    let mut attempts = 1;
    let batches = loop {
        match timeout(Duration::from_millis(350), log.read(offset(0), 1, 1)).await {
            Ok(batches) => break batches.expect("readable"),
            Err(_) => attempts += 1,
        }
        assert!(attempts < 50);
    };
    assert!(attempts > 2 && batches[0].is_aborted(), "{attempts}");
}

#[tokio::test(start_paused = true)]
async fn a_reader_needs_no_marker_for_outcomes_in_the_index() {
    let world = World::new().await;
    let lost = world.forgetful();
    let large =
        |config: &mut ManagedLedgerConfig| (config.chapter_rows, config.aborts_kept) = (100, 100);
    let log = node_with(&world, large).load().await;
    let at = markers_apart(&world, &log).await;
    log.close().await;
    let log = node_with(&world, large).load().await;
    let row = world.list().await.data[at].clone();
    lost.lock().extend((0..row.counts.entries).map(|entry| (row.id, EntryId(entry))));
    assert_eq!(committed_from(&log, offset(0)).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn trims_expiry_and_deletions_wait_at_an_open_transaction() {
    let policies = [
        TierPolicy { retention_ms: Some(0), ..TierPolicy::default() },
        TierPolicy { retention_ms: Some(1_000), ttl_ms: Some(1_000), ..TierPolicy::default() },
        TierPolicy { deleted_below: offset(41), ..TierPolicy::default() },
    ];
    for policy in policies {
        let world = World::new().await;
        let first = node(&world);
        let log = first.load().await;
        let (mut producer, id) = (session(&log).await, join(&log, 1));
        if policy.ttl_ms.is_some() {
            log.create_cursor(SUB, Start::Earliest).await.expect("made");
        }
        for n in 0..41 {
            send(&log, &mut producer, (n == 20).then_some(id)).await;
        }
        first.kill();
        let log = node(&world).load().await;
        log.set_policy(policy.clone());
        world.clock.jump(3_600_000);
        pass(60.0).await;
        assert!(world.list().await.first_offset > offset(0), "{policy:?}");
        assert!(log.first_offset() <= offset(20), "{policy:?}");
        assert!(policy.ttl_ms.is_none() || mark(&log) == 20);
        log.end_transaction(id, Committed).await.expect("ended");
        world.clock.jump(3_600_000);
        pass(60.0).await;
        assert!(world.list().await.first_offset > offset(20), "{policy:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_counts_for_the_backlog_quota_only_once_it_has_ended() {
    for backlog_action in [BacklogAction::Reject, BacklogAction::EvictOldest] {
        let world = World::new().await;
        let log = world.node().load().await;
        log.create_cursor(SUB, Start::Earliest).await.expect("made");
        let backlog_quota_bytes = Some(2_000);
        log.set_policy(TierPolicy { backlog_quota_bytes, backlog_action, ..TierPolicy::default() });
        let (mut producer, id) = (session(&log).await, join(&log, 1));
        for n in 0..200 {
            send(&log, &mut producer, (n >= 3).then_some(id)).await;
        }
        pass(11.0).await;
        assert_eq!(mark(&log), 0);
        log.end_transaction(id, Committed).await.expect("ended");
        pass(1.0).await;
        let next = try_send(&log, &mut producer, None, ("key", "value")).await;
        match backlog_action {
            BacklogAction::Reject => {
                assert!(matches!(next, Err(PublishError::BacklogQuota { .. })))
            }
            _ => assert!(mark(&log) > 150, "{}", mark(&log)),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn eviction_keeps_the_quota_below_an_open_transaction() {
    let world = World::new().await;
    let log = world.node().load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let (mut producer, id) = (session(&log).await, join(&log, 1));
    for n in 0..300 {
        send(&log, &mut producer, (n == 100).then_some(id)).await;
    }
    let backlog_quota_bytes = Some(log.stats().stored_bytes / 6);
    let backlog_action = BacklogAction::EvictOldest;
    log.set_policy(TierPolicy { backlog_quota_bytes, backlog_action, ..TierPolicy::default() });
    pass(30.0).await;
    assert!((45..=55).contains(&mark(&log)), "{}", mark(&log));
}

#[tokio::test(start_paused = true)]
async fn compaction_stops_at_an_open_transaction_and_keeps_no_aborted_value() {
    let world = World::new().await;
    let first = node(&world);
    let log = first.load().await;
    let mut producer = session(&log).await;
    let [committed, aborted, open] = [1, 2, 3].map(|n| join(&log, n));
    let says =
        [(committed, "a", "1"), (committed, "b", "1"), (aborted, "a", "2"), (aborted, "b", "")];
    for (id, key, value) in says {
        try_send(&log, &mut producer, Some(id), (key, value)).await.expect("stored");
    }
    log.end_transaction(committed, Committed).await.expect("ended");
    log.end_transaction(aborted, Aborted).await.expect("ended");
    abort_some(&log, &mut producer, 10, 3).await;
    let last = try_send(&log, &mut producer, Some(open), ("a", "3")).await.expect("stored");
    first.kill();
    let log = node(&world).load().await;
    let compacted = async || {
        let steps = all_steps(log.compact_now().expect("accepted")).await;
        assert!(steps.iter().all(|step| step.problem.is_empty()), "{steps:?}");
        let read = log.read_compacted_uncommitted_as_stored(offset(0), None, 1 << 20, 100).await;
        let batches = read.expect("readable").batches;
        assert!(batches.iter().all(|batch| batch.txn().is_none()));
        (log.compaction().compacted_to.0, visible(&batches))
    };
    assert_eq!(compacted().await, (last, vec![0, 1]));
    log.end_transaction(open, Committed).await.expect("ended");
    assert_eq!(compacted().await, (last + 1, vec![1, last]));
}

#[tokio::test(start_paused = true)]
async fn delayed_messages_of_an_aborted_transaction_do_not_count() {
    let world = World::new().await;
    let first = world.node();
    let log = first.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let (mut producer, ids) = (session(&log).await, [1, 2].map(|n| join(&log, n)));
    for id in [ids[0], ids[1], ids[0]] {
        let deliver_at_ms = vec![world.clock.now().0 + 3_600_000];
        let index = RecordIndex { deliver_at_ms, ..RecordIndex::default() };
        let batch = PublishBatch { txn: Some(id), index, ..keyed(&mut producer, &[("k", "v")]) };
        log.publish(batch).await.expect("stored");
    }
    log.end_transaction(ids[0], Aborted).await.expect("ended");
    log.end_transaction(ids[1], Committed).await.expect("ended");
    pass(0.1).await;
    assert_eq!(log.not_due(), 1);
    first.kill();
    let log = world.node().load().await;
    assert_eq!(log.not_due(), 1, "after a replay");
    log.close().await;
    let log = world.node().load().await;
    log.due_backlog_of(SUB).expect("there");
    pass(1.0).await;
    assert_eq!(log.not_due(), 1, "after a search");
}

#[tokio::test(start_paused = true)]
async fn aborted_messages_that_a_group_never_commits_past_are_no_lag_and_stop_no_producer() {
    let world = World::new().await;
    let policy = TierPolicy {
        backlog_quota_bytes: Some(1_000),
        backlog_quota_ms: Some(60_000),
        ..TierPolicy::default()
    };
    let load = async || {
        let log = world.node().load().await;
        log.set_external(SUB, true);
        log.attend_external(SUB, Duration::from_secs(3_600));
        log.create_cursor(SUB, Start::NoOffset).await.expect("made");
        log.set_policy(policy.clone());
        log
    };
    let mut log = load().await;
    let (mut producer, id) = (session(&log).await, join(&log, 1));
    for n in 0..100 {
        send(&log, &mut producer, (n > 0).then_some(id)).await;
    }
    let commit = Commit { offset: 1, ..Commit::default() };
    log.settle(SUB, Settlement::Commit { commit, back: false }).await.expect("committed");
    log.end_transaction(id, Aborted).await.expect("ended");
    for n in [2, 3] {
        world.clock.jump(120_000);
        pass(30.0).await;
        assert_eq!(log.backlog_of(SUB).expect("there").messages, 0);
        assert_eq!(log.next_own_offset(SUB, offset(1)), offset(1), "a commit stays as it was sent");
        abort_some(&log, &mut session(&log).await, n, 1).await;
        log.close().await;
        log = load().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_aborted_batch_that_a_load_could_not_read_stays_hidden_after_its_repair() {
    let world = World::new().await;
    let (lost, first) = (world.forgetful(), world.node());
    let log = first.load().await;
    let mut producer = session(&log).await;
    send(&log, &mut producer, None).await;
    abort_some(&log, &mut producer, 1, 1).await;
    send(&log, &mut producer, None).await;
    let ledger = world.list().await.data[0].id;
    log.roll(ledger);
    pass(1.0).await;
    first.kill();
    let entries = world.list().await.data[0].counts.entries;
    lost.lock().push((ledger, EntryId(entries - 3)));
    let log = world.node().load().await;
    lost.lock().clear();
    assert_eq!(committed_from(&log, offset(0)).await, [0, 2]);
}
