//! Pulsar's batches in the log: who gets them as they are stored, their compaction, and the last message of a reader.

#[path = "../../../records/src/pulsar/other_side.rs"]
mod other_side;

use bytes::Bytes;
use geminga_proto::{
    ids::Offset,
    txn::TxnOutcome::Aborted,
    v1::{self, PayloadFormat},
};
use geminga_records::pulsar::accept;

use self::other_side::{MessageMetadata, SingleMessageMetadata, chunk, encrypted, framed};
use super::{
    aborts::{history, node, send, session},
    compaction::compact,
    harness::{Producer, SUB, World, pass},
    transactions::join,
};
use crate::{ManagedLedger, PublishBatch, Settlement, Start, StoredBatch, TierPolicy};

async fn publish(log: &ManagedLedger, producer: &mut Producer, sent: Bytes) {
    let v1::Batch { format, uncompressed_size, index, count, payload, .. } =
        accept(sent).expect("valid").batch;
    let (prev, index) = (producer.last, index.expect("there"));
    producer.last += u64::from(count);
    let numbered = producer.batch(prev, prev + 1, producer.last);
    let batch = PublishBatch { format, uncompressed_size, index, payload, ..numbered };
    log.publish(batch).await.expect("stored");
}

/// A batch of keys and values.
fn batch(all: &[(&str, &str)]) -> Bytes {
    let single = |(key, value): &(&str, &str)| {
        let own = SingleMessageMetadata {
            partition_key: Some((*key).to_owned()),
            payload_size: value.len() as i32,
            ..SingleMessageMetadata::default()
        };
        framed(&own, value.as_bytes())
    };
    let head =
        MessageMetadata { num_messages_in_batch: Some(all.len() as i32), ..Default::default() };
    framed(&head, &all.iter().flat_map(single).collect::<Vec<u8>>())
}

async fn last(log: &ManagedLedger, compacted: bool) -> Option<u64> {
    log.last_message(compacted).await.expect("readable").map(|(offset, _)| offset.0)
}

/// Compacts the log, and returns the offsets that a new reader gets.
async fn compacted(log: &ManagedLedger) -> Vec<u64> {
    assert!(compact(log).await.iter().all(|step| step.problem.is_empty()));
    let (mut all, mut next, since) = (Vec::new(), Offset(0), log.compaction().compacted_to);
    while next < since {
        let read = log.read_compacted_for(PayloadFormat::Pulsar, next, Some(since), 1 << 20, 100);
        let read = read.await.expect("readable");
        assert!(read.batches.iter().all(StoredBatch::is_indivisible));
        let runs = read.batches.iter().flat_map(StoredBatch::kept);
        all.extend(runs.flat_map(|(first, last)| first.0..=last.0));
        next = read.next;
    }
    all
}

#[tokio::test(start_paused = true)]
async fn a_compacted_batch_keeps_its_offsets_and_a_deletion_is_not_the_last_message() {
    let world = World::new().await;
    let log = node(&world).load().await;
    let mut producer = session(&log).await;
    assert_eq!((last(&log, false).await, last(&log, true).await), (None, None));
    publish(&log, &mut producer, batch(&[("a", "1"), ("b", "2"), ("a", "3"), ("c", "4")])).await;
    publish(&log, &mut producer, batch(&[("c", ""), ("b", "")])).await;
    let native = log.read(Offset(1), 1, 1).await.expect("readable");
    assert_eq!(native[0].header.format(), PayloadFormat::Native);

    assert_eq!(compacted(&log).await, [2]);
    assert_eq!((last(&log, false).await, last(&log, true).await), (Some(5), Some(2)));
    for (compacted, wanted) in [(false, 1), (true, 2)] {
        let found = log.first_message(Offset(1), compacted).await.expect("readable");
        let (offset, batch) = found.expect("there is one");
        assert_eq!((offset.0, batch.base_offset.0, batch.header.count), (wanted, 0, 4));
    }
    assert_eq!(log.first_message(Offset(3), true).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn compaction_keeps_all_chunks_of_a_keys_latest_message_and_sees_the_key_of_an_encrypted_one()
{
    let world = World::new().await;
    let log = node(&world).load().await;
    let mut producer = session(&log).await;
    let piece = |uuid: &str, id: i32| framed(&chunk("large", uuid, id), b"piece");
    let secret = MessageMetadata { partition_key: Some("secret".into()), ..Default::default() };
    let secret = framed(&encrypted(secret), b"ciphertext");
    let old = [piece("old", 0), piece("old", 1), piece("old", 2)];
    for sent in old.into_iter().chain([secret.clone(), secret, piece("new", 0)]) {
        publish(&log, &mut producer, sent).await;
    }
    assert_eq!(compacted(&log).await, [0, 1, 2, 4, 5]);
    assert_eq!(last(&log, true).await, Some(4), "the last message is not complete");
    for sent in [piece("new", 1), piece("new", 2)] {
        publish(&log, &mut producer, sent).await;
    }
    assert_eq!(compacted(&log).await, [4, 5, 6, 7]);
    publish(&log, &mut producer, batch(&[("large", "small")])).await;
    assert_eq!(compacted(&log).await, [4, 8]);
}

#[tokio::test(start_paused = true)]
async fn a_trim_keeps_the_first_chunk_of_a_message_that_a_cursor_has_passed_only_in_part() {
    let world = World::new().await;
    let piece = |id: i32| framed(&chunk("large", "cut", id), b"piece");
    let first = node(&world);
    let log = first.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    publish(&log, &mut session(&log).await, piece(0)).await;
    first.kill();
    let log = node(&world).load().await;
    let mut producer = session(&log).await;
    for sent in [batch(&[("other", "1")]), piece(1), piece(2), batch(&[("other", "2")])] {
        publish(&log, &mut producer, sent).await;
    }
    log.set_policy(TierPolicy::default());
    for settled in 1..=3 {
        log.settle(SUB, Settlement::UpTo(Offset(settled))).await.expect("settled");
        pass(100.0).await;
        assert_eq!(world.list().await.first_offset > Offset(0), settled == 3, "up to {settled}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_message_is_found_before_any_number_of_aborted_and_undecided_ones() {
    let world = World::new().await;
    let log = node(&world).load().await;
    let wanted = history(&log, 1, 20).await.last().copied();
    let mut producer = session(&log).await;
    for (number, messages) in [(20_001, 1), (20_002, 2), (20_003, 40)] {
        let txn = join(&log, number);
        for _ in 0..messages {
            send(&log, &mut producer, Some(txn)).await;
        }
        assert_eq!(last(&log, false).await, wanted, "it is open");
        log.end_transaction(txn, Aborted).await.expect("ended");
        assert_eq!((last(&log, false).await, last(&log, true).await), (wanted, wanted));
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_behind_an_open_transaction_is_read_as_it_is_stored() {
    let world = World::new().await;
    let log = node(&world).load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let mut producer = session(&log).await;
    send(&log, &mut producer, Some(join(&log, 1))).await;
    publish(&log, &mut producer, batch(&[("k", "v")])).await;
    let read = log.read_past_open_as_stored(Offset(1), 1 << 20, 1).await.expect("read");
    assert_eq!((log.stable_offset(), read[0].header.format()), (Offset(0), PayloadFormat::Pulsar));
}
