//! Segment features for Kafka's clients: batches stored once, commits, compaction, deleted records, and tail reads without a
//! cursor.

use geminga_proto::{
    Feature,
    ids::Offset,
    storage::v1::{Commit, EntryHeader},
    v1::{PayloadFormat, RecordIndex},
};
use geminga_records::{
    WrappingSequence,
    kafka::{BYTES_MAX, Batch, RECORDS_MAX, as_kafka},
};
use geminga_runtime::budget::ByteBudget;

use super::{harness::*, other_side::*};
use crate::{
    ManagedLedger, Outcome, PublishBatch, PublishError, ReadError, SettleError, Settlement, Start,
    Stored, TierPolicy,
};

/// `producer` is an id, an epoch and the first sequence.
pub(super) fn produce(
    log: &ManagedLedger,
    all: &[Said],
    compression: Compression,
    producer: Option<(i64, i16, i32)>,
) -> Outcome<Stored, PublishError> {
    let payload = produced(all, compression, producer);
    let batch = Batch::of(&payload).expect("fit");
    let WrappingSequence { producer, prev, lo, hi } =
        WrappingSequence::new(batch.producer(), batch.count(), false);
    log.publish(PublishBatch {
        producer,
        stream_number: 0,
        connection: 0,
        prev,
        lo,
        hi,
        count: batch.count(),
        format: PayloadFormat::KafkaV2.into(),
        codec: 0,
        uncompressed_size: payload.len() as u32,
        index: RecordIndex::default(),
        expected_offset: None,
        layout_epoch: 0,
        addressee: None,
        divisible_bytes: None,
        txn: None,
        checkpoint: bytes::Bytes::new(),
        traceparent: String::new(),
        trace: None,
        permit: ByteBudget::new(1 << 20).try_acquire(payload.len() as u64).expect("capacity"),
        payload,
    })
}

/// Two records of producer 7: where they are, and whether they were there before.
async fn send(
    log: &ManagedLedger,
    epoch: i16,
    sequence: i32,
) -> Result<(Option<u64>, bool), PublishError> {
    let stored = produce(
        log,
        &[said("a", None), said("b", None)],
        Compression::None,
        Some((7, epoch, sequence)),
    )
    .await?;
    Ok((stored.base_offset.map(|at| at.0), stored.duplicate))
}

/// So many batches of one record, without a producer.
async fn fill(log: &ManagedLedger, batches: u64) {
    for _ in 0..batches {
        produce(log, &[said("key", Some("value"))], Compression::None, None).await.expect("stored");
    }
}

#[tokio::test(start_paused = true)]
async fn a_resent_batch_is_stored_once_also_after_a_takeover() {
    // The window comes back from the entries alone, and from a snapshot.
    for snapshot_bytes in [1 << 20, 100] {
        let world = World::new().await;
        let node = || world.node_with(|config| config.dedup_snapshot_bytes = snapshot_bytes);
        let first = node();
        let log = first.load().await;
        assert_eq!(
            send(&log, 0, 10).await,
            Ok((Some(0), false)),
            "an unknown producer begins anywhere"
        );
        let at_once = tokio::join!(send(&log, 0, 12), send(&log, 0, 12));
        assert_eq!(at_once, (Ok((Some(2), false)), Ok((Some(2), true))));
        fill(&log, 2).await;
        pass(5.0).await;
        first.kill();

        let second = node();
        let log = second.load().await;
        for sequence in [10, 12] {
            assert_eq!(send(&log, 0, sequence).await, Ok((Some(sequence as u64 - 10), true)));
        }
        for never_stored in [8, 16] {
            assert!(matches!(
                send(&log, 0, never_stored).await,
                Err(PublishError::OutOfSequence { .. })
            ));
        }
        assert_eq!(send(&log, 0, 14).await, Ok((Some(6), false)));
        assert_eq!(send(&log, 1, 0).await, Ok((Some(8), false)));
        second.kill();

        let log = node().load().await;
        assert_eq!(send(&log, 0, 16).await, Err(PublishError::StaleStream));
        assert!(matches!(send(&log, 1, 0).await, Ok((_, true))));
        fill(&log, 1).await;
        assert_eq!(log.next_offset(), Offset(11));
    }
}

fn commit(
    log: &ManagedLedger,
    offset: i64,
    metadata: &str,
    back: bool,
) -> Outcome<Offset, SettleError> {
    let commit = Commit { offset, metadata: metadata.into(), leader_epoch: 4, ..Commit::default() };
    log.settle(SUB, Settlement::Commit { commit, back })
}

/// Asserts the cursor, and the offset and the metadata that a group reads.
#[track_caller]
fn assert_committed(log: &ManagedLedger, cursor: u64, offset: i64, metadata: &str) {
    let commit = log.committed(SUB).expect("there is one");
    let found = (
        log.cursor(SUB).expect("there").mark_delete_next.0,
        commit.offset,
        commit.metadata.as_str(),
    );
    assert_eq!(found, (cursor, offset, metadata));
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_written_unless_the_durable_cursor_has_it_and_no_change_is_in_flight() {
    let world = World::new().await;
    let node = world.node_with(|_| {});
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    fill(&log, 10).await;
    let writes = async |commit: &Commit| {
        let (before, commit) = (node.metrics.settles.get(), commit.clone());
        log.settle(SUB, Settlement::Commit { commit, back: false }).await.expect("committed");
        node.metrics.settles.get() - before
    };
    let mut last = Commit::default();
    let changes: [fn(&mut Commit); 5] = [
        |commit| commit.offset = 3,
        |commit| commit.fence = 2,
        |commit| commit.metadata = "text".into(),
        |commit| commit.leader_epoch = 1,
        |commit| commit.offset = 12,
    ];
    for change in changes {
        change(&mut last);
        assert_eq!([writes(&last).await, writes(&last).await], [1, 0], "{last:?}");
    }
    fill(&log, 5).await;
    assert_eq!(writes(&last).await, 1, "the offset was beyond the end");
    assert_committed(&log, 12, 12, "text");

    let _in_flight = commit(&log, 12, "other", false);
    writes(&last).await;
    assert_committed(&log, 12, 12, "text");
    let _in_flight = commit(&log, 14, "", false);
    assert_eq!(commit(&log, 14, "", false).await.expect("committed"), Offset(14));
    assert_committed(&log, 14, 14, "");
    assert_eq!(node.metrics.unchanged_commits.get(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_commit_moves_the_cursor_as_far_as_it_can_and_is_read_as_it_was_given_also_by_the_next_owner()
 {
    // From deltas, and from snapshots.
    for snapshot_bytes in [1 << 20, 1] {
        let world = World::new().await;
        let start = || world.node_with(|config| config.snapshot_after_bytes = snapshot_bytes);
        let mut node = start();
        let mut log = node.load().await;
        log.create_cursor(SUB, Start::Earliest).await.expect("made");
        fill(&log, 10).await;
        assert_eq!(log.committed(SUB), None);
        let steps = [
            (0, "at the beginning", false, 0),
            (6, "forward", false, 6),
            (6, "only the text", false, 6),
            (2, "back", true, 2),
            (-1, "no offset", false, 2),
            (500, "beyond the end", false, 10),
            (0, "", true, 0),
        ];
        for (offset, metadata, back, cursor) in steps {
            assert_eq!(
                commit(&log, offset, metadata, back).await,
                Ok(Offset(cursor)),
                "{metadata}"
            );
            assert_committed(&log, cursor, offset, metadata);
            node.kill();
            node = start();
            log = node.load().await;
            assert_committed(&log, cursor, offset, metadata);
            assert_eq!(log.committed(SUB).map(|commit| commit.leader_epoch), Some(4));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn commits_that_do_not_wait_for_each_other_count_in_their_order() {
    let world = World::new().await;
    let node = world.node();
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    fill(&log, 10).await;
    for outcome in [
        commit(&log, 8, "a", false),
        commit(&log, 2, "b", true),
        commit(&log, 4, "c", false),
        commit(&log, 5, "d", false),
    ] {
        outcome.await.expect("settled");
    }
    assert_committed(&log, 5, 5, "d");
    node.kill();
    assert_committed(&world.node().load().await, 5, 5, "d");
}

#[tokio::test(start_paused = true)]
async fn a_commit_gives_way_to_a_seek_and_to_what_native_consumers_settle() {
    let world = World::new().await;
    let node = world.node();
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    fill(&log, 10).await;
    let steps = [
        (4, Settlement::UpTo(Offset(6)), 7),
        (500, Settlement::Reset(Offset(10)), 10),
        (10, Settlement::Reset(Offset(0)), 0),
    ];
    for (offset, settlement, cursor) in steps {
        commit(&log, offset, "of the group", false).await.expect("settled");
        log.settle(SUB, settlement).await.expect("settled");
        assert_committed(&log, cursor, cursor as i64, "");
    }
    node.kill();
    assert_committed(&world.node().load().await, 0, 0, "");
}

/// Compacts, and asserts the offsets, keys and values that a reader of each protocol then gets.
async fn assert_compacted(
    log: &ManagedLedger,
    notified_of_deletions: bool,
    wanted: &[(u64, &str, Option<&str>)],
) {
    let mut steps = log.compact_now().expect("accepted");
    while let Some(step) = steps.recv().await {
        assert_eq!(step.problem, "");
    }
    let end = log.next_offset();
    assert_eq!(log.compaction().compacted_to, end);
    let since = Some(if notified_of_deletions { Offset(0) } else { end });
    let wanted: Vec<_> = wanted.iter().map(|(at, key, value)| (*at, said(key, *value))).collect();
    let (mut of_kafka, mut next) = (Vec::new(), Offset(0));
    while next < end {
        let read = log.read_compacted_as_stored(next, since, 1, 1_000).await.expect("readable");
        of_kafka.extend(
            read.batches
                .iter()
                .flat_map(|batch| fetched(as_kafka(batch).expect("sound"), batch.base_offset)),
        );
        next = read.next;
    }
    assert_eq!(of_kafka, wanted);
    let (mut native, mut next) = (Vec::new(), Offset(0));
    while next < end {
        let read = log.read_compacted(next, since, 1, 1_000).await.expect("readable");
        let records = read.batches.iter().flat_map(consumed);
        native.extend(records.map(|(at, record)| {
            (at, Said { key: record.key, value: record.value, ..Said::default() })
        }));
        next = read.next;
    }
    assert_eq!(native, wanted);
}

#[tokio::test(start_paused = true)]
async fn compaction_keeps_the_latest_of_each_key_where_only_null_deletes() {
    for compression in [Compression::None, Compression::Gzip] {
        let world = World::new().await;
        let log = world.node().load().await;
        let store =
            async |all: &[Said]| produce(&log, all, compression, None).await.expect("stored");
        store(&[
            said("a", Some("1")),
            said("empty", Some("")),
            said("b", Some("1")),
            said("c", Some("1")),
            said("d", Some("1")),
        ])
        .await;
        store(&[said("b", Some("2"))]).await;
        store(&[said("a", Some("2")), said("b", None), said("e", Some("1"))]).await;
        let (empty, c, d, a, e) = (
            (1, "empty", Some("")),
            (3, "c", Some("1")),
            (4, "d", Some("1")),
            (6, "a", Some("2")),
            (8, "e", Some("1")),
        );
        assert_compacted(&log, false, &[empty, c, d, a, e]).await;
        assert_compacted(&log, true, &[empty, c, d, a, (7, "b", None), e]).await;

        store(&[said("d", None), said("b", Some("3")), said("a", Some(""))]).await;
        let (b, a) = ((10, "b", Some("3")), (11, "a", Some("")));
        assert_compacted(&log, false, &[empty, c, e, b, a]).await;
        assert_compacted(&log, true, &[empty, c, e, (9, "d", None), b, a]).await;
        assert_eq!(log.compaction().messages, 5);
    }
}

#[tokio::test(start_paused = true)]
async fn messages_below_a_deletion_are_settled_and_trimmed_regardless_of_retention() {
    for (has_cursors, retention_bytes) in
        [(true, Some(1 << 30)), (true, None), (false, Some(1 << 30)), (false, None)]
    {
        let world = World::new().await;
        let node =
            world.node_with(|config| (config.roll_bytes, config.dedup_snapshot_bytes) = (900, 500));
        let log = node.load().await;
        fill(&log, 60).await;
        if has_cursors {
            log.create_cursor(SUB, Start::Earliest).await.expect("made");
            log.create_cursor(OTHER_SUB, Start::Latest).await.expect("made");
            commit(&log, 3, "behind", false).await.expect("settled");
        }
        log.set_policy(TierPolicy {
            deleted_below: Offset(33),
            retention_bytes,
            ..TierPolicy::default()
        });
        pass(60.0).await;
        if has_cursors {
            assert_committed(&log, 33, 3, "behind");
            assert_eq!(log.cursor(OTHER_SUB).expect("there").mark_delete_next, Offset(60));
        }
        let list = world.list().await;
        let first = list.first_offset;
        let oldest_end = first.advance(list.data[0].counts.records);
        assert!(
            Offset(0) < first && first <= Offset(33) && Offset(33) < oldest_end,
            "whole ledgers go: {first}..{oldest_end}"
        );
        assert_eq!(
            log.read(Offset(32), 100, 10).await,
            Err(ReadError::Trimmed { first: Offset(33) })
        );
        assert_eq!(log.read(Offset(33), 1, 1).await.expect("kept")[0].base_offset, Offset(33));
        world.check_metadata().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_tail_stays_in_memory_while_somebody_follows_it_without_a_cursor() {
    let world = World::new().await;
    let node = world.node();
    let log = node.load().await;
    let is_next_from_memory = async || {
        let (end, hits) = (log.next_offset(), node.metrics.cache_hits.get());
        fill(&log, 1).await;
        assert_eq!(log.read_as_stored(end, 1_000, 10).await.expect("readable").len(), 1);
        node.metrics.cache_hits.get() > hits
    };
    assert!(!is_next_from_memory().await);
    log.follow();
    assert!(is_next_from_memory().await);
    pass(61.0).await;
    assert!(!is_next_from_memory().await, "the follower is gone");
}

#[test]
fn the_largest_batch_fits_an_entry_once_every_bookie_can_read_that() {
    use crate::entry_header::{BYTES_MAX_BEFORE, check};
    let level = Feature::KafkaApplications.level();
    let (count, uncompressed_size) = (RECORDS_MAX, BYTES_MAX as u32);
    let header = EntryHeader { count, uncompressed_size, ..EntryHeader::default() };
    assert_eq!(check(&header, BYTES_MAX, level), Ok(()));
    assert!(check(&header, BYTES_MAX_BEFORE, level - 1).is_err());
}
