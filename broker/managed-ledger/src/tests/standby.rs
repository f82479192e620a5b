//! Segments on standby: copies at their own offsets, and gaps.

use bytes::Bytes;
use geminga_proto::{ids::Offset, internal::v1::FollowPosition};
use geminga_records::kafka::as_copy;
use geminga_runtime::{budget::ByteBudget, random::Random};
use prost::Message;

use super::{
    compaction::compact,
    harness::*,
    kafka::produce,
    offload::{cold_world, eager},
    other_side::{Compression, Said, produced, said},
};
use crate::{
    ManagedLedger, Outcome, ProducerError, PublishError, Start, Stored, StoredBatch, list::Stage,
};

/// One record.
fn batch(offset: u64, key: u64, time_ms: i64) -> StoredBatch {
    let record = Said { time_ms, ..said(&key.to_string(), Some("value")) };
    let mut bytes = produced(&[record], Compression::None, None).to_vec();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    as_copy(&Bytes::from(bytes)).expect("fit")
}

async fn queue(log: &ManagedLedger, batch: StoredBatch) -> Outcome<Stored, PublishError> {
    log.copy(batch, ByteBudget::new(1 << 20).try_acquire(1).expect("capacity")).await
}

async fn copy(log: &ManagedLedger, batch: StoredBatch) -> Result<(), PublishError> {
    queue(log, batch).await.await.map(drop)
}

async fn standby(node: &Node) -> ManagedLedger {
    let log = node.load().await;
    log.set_standby(true);
    log
}

/// The offset and the publish time of each message.
async fn messages(log: &ManagedLedger, compacted: bool) -> Vec<(u64, u64)> {
    let (mut all, mut from) = (Vec::new(), Offset(0));
    while let Some((at, batch)) = log.first_message(from, compacted).await.expect("read") {
        all.push((at.0, batch.header.publish_time_ms));
        from = at.advance(1);
    }
    all
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_stored_only_at_the_end_and_a_publish_only_after_the_promotion() {
    let world = World::new().await;
    let node = world.node();
    let log = standby(&node).await;
    let publish = || produce(&log, &[said("k", None)], Compression::None, Some((7, 0, 0)));
    assert_eq!(publish().await, Err(PublishError::Standby));
    assert_eq!(Producer::try_named(&log, "p", 1).await.err(), Some(ProducerError::Standby));

    let first = queue(&log, batch(0, 0, 5)).await;
    for stale in [0, 2] {
        let refused = Err(PublishError::UnexpectedOffset { next: Offset(1) });
        assert_eq!(copy(&log, batch(stale, 0, 5)).await, refused);
    }
    assert_eq!(log.accepted_end().await, Ok(Offset(1)));
    first.await.expect("stored");

    log.set_standby(false);
    assert_eq!(copy(&log, batch(1, 0, 5)).await, Err(PublishError::Promoted));
    assert_eq!(publish().await.expect("stored").base_offset, Some(Offset(1)));
}

#[tokio::test(start_paused = true)]
async fn publish_times_never_fall_or_pass_the_clock_and_gaps_are_no_backlog() {
    let world = World::new().await;
    let node = world.node();
    let log = standby(&node).await;
    log.create_cursor(SUB, Start::Earliest).await.expect("created");
    let gap = StoredBatch::gap(Offset(2), 8);
    for entry in [batch(0, 0, 50), batch(1, 0, 40), gap, batch(10, 0, 60), batch(11, 0, i64::MAX)] {
        copy(&log, entry).await.expect("stored");
    }
    assert_eq!(log.backlog_of(SUB).expect("a cursor").messages, 4);
    log.set_standby(false);
    produce(&log, &[said("k", None)], Compression::None, None).await.expect("stored");
    let all = messages(&log, false).await;
    assert_eq!(all[..3], [(0, 50), (1, 50), (10, 60)]);
    assert!(all[3].1 <= all[4].1, "{all:?}");
    assert_eq!(log.offset_at_time(51).await.expect("found"), Offset(10));
}

#[tokio::test(start_paused = true)]
async fn the_gap_before_the_first_message_has_its_own_ledger() {
    let world = World::new().await;
    let node = world.node();
    let log = standby(&node).await;
    for entry in [StoredBatch::gap(Offset(0), 900), batch(900, 0, 5), batch(901, 0, 5)] {
        copy(&log, entry).await.expect("stored");
    }
    let bases: Vec<u64> = world.list().await.data.iter().map(|row| row.base_offset.0).collect();
    assert_eq!(bases, [0, 900]);
}

#[tokio::test(start_paused = true)]
async fn gaps_of_any_size_survive_a_takeover_an_offload_and_a_compaction() {
    const KEYS: u64 = 7;
    for seed in 0..4 {
        let ((world, _cold), random) = (cold_world().await, Random::from_seed(seed));
        let first = world.cold_node();
        let log = standby(&first).await;
        let mut model = Vec::new();
        for n in 1..=40u64 {
            let at = log.next_offset().0;
            copy(&log, batch(at, n % KEYS, n.cast_signed())).await.expect("stored");
            model.push((at, n));
            for _ in 0..random.below(3) {
                let count = if random.chance(0.5) { 1 } else { u32::MAX };
                copy(&log, StoredBatch::gap(log.next_offset(), count)).await.expect("stored");
            }
        }
        let end = log.next_offset();
        first.kill();

        let second = world.cold_node();
        let log = standby(&second).await;
        assert_eq!(log.next_offset(), end);
        log.set_policy(eager());
        world.until_all(Stage::LedgerDeleted).await;
        assert_eq!(messages(&log, false).await, model, "seed {seed}");
        let last = log.last_message(false).await.expect("read");
        assert_eq!(last.map(|(at, _)| at.0), Some(model[39].0));
        assert_eq!(log.offset_at_time(21).await.expect("found").0, model[20].0);
        compact(&log).await;
        assert_eq!(messages(&log, true).await, model[40 - KEYS as usize..], "seed {seed}");
    }
}

/// Exports the whole log, and compares it with its batches. Returns the number of headers that lie right before their payloads.
async fn headers_in_place(log: &ManagedLedger, bytes_max: usize) -> usize {
    let (mut position, mut in_place) = (FollowPosition::default(), 0_usize);
    while position.from < log.next_offset().0 {
        let entries = log.export(&position, bytes_max).await.expect("readable").entries;
        assert!(!entries.is_empty());
        let mut bytes = 0_usize;
        for entry in entries {
            assert!(bytes < bytes_max, "only the last entry exceeds the limit");
            bytes += entry.header.len() + entry.payload.len();
            let read = log.read_as_stored(Offset(position.from), 1, 1).await.expect("readable");
            let stored = &read[0];
            assert_eq!(entry.header.to_vec(), stored.header.encode_to_vec());
            assert_eq!(entry.payload, stored.payload);
            in_place += usize::from(entry.header.as_ptr_range().end == entry.payload.as_ptr());
            (position.from, position.last_batch) = (stored.end().0, crate::last_batch_id(stored));
        }
    }
    in_place
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_plain_batches_is_exported_from_the_buffer_in_which_it_was_read() {
    let world = World::new().await;
    let first = world.node();
    let log = first.load().await;
    Producer::named(&log, "p", 1).await.store(&log, 100).await;
    let _from_the_tail = headers_in_place(&log, 500).await;
    first.kill();

    let second = world.node();
    let log = second.load().await;
    for bytes_max in [1, 500, 1 << 20] {
        assert_eq!(headers_in_place(&log, bytes_max).await, 100, "{bytes_max}");
    }
}
