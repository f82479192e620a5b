//! Every accepted batch can be read by all readers, and unreadable entries are skipped without blocking them.

use std::sync::Arc;

use bytes::Bytes;
use geminga_ledger::entry::{ENTRY_PAYLOAD_BYTES_MAX, Payload};
use geminga_proto::{
    ids::{EntryId, Offset},
    storage::v1::{EntryHeader, entry_header::Producer as SentBy},
    v1::RecordIndex,
};
use proptest::prelude::*;

use super::{harness::*, offload::*};
use crate::{
    ColdStorage, LoadError, ManagedLedger, Origin, PublishBatch, PublishError, ReadError, Status,
    StoredBatch, TierProgress,
    change::{Changer, Current},
    entry_header::{HEADER_BYTES_MAX, encode},
    list::Log,
    takeover::take_over,
};

/// The parts of a batch that its entry's header grows with.
#[derive(Clone, Debug)]
struct Shape {
    /// Below the largest entry, so many bytes; or a small payload.
    below_the_limit: Option<usize>,
    count: u32,
    index: RecordIndex,
    traceparent: String,
    numbers: [i32; 2],
}

fn shape() -> impl Strategy<Value = Shape> {
    let sized = |length: usize| RecordIndex {
        key_hash: vec![7; length],
        has_key: vec![true; length],
        deliver_at_ms: vec![u64::MAX; length],
        ..RecordIndex::default()
    };
    let index = prop_oneof![0usize..3, 60_000usize..80_000].prop_map(sized);
    let count = prop_oneof![1u32..5, 500_000u32..550_000, Just(u32::MAX)];
    let tail = prop_oneof![Just(None), Just(Some(0usize)), (1usize..2_000_000).prop_map(Some)];
    let traceparent = tail.prop_map(|tail| match tail {
        None => String::new(),
        Some(0) => format!("00-{}-{}-01", "a".repeat(32), "b".repeat(16)),
        Some(tail) => format!("cc-{}-{}-01-{}", "a".repeat(32), "b".repeat(16), "x".repeat(tail)),
    });
    let payload = prop::option::of(0usize..1_200);
    (payload, count, index, traceparent, any::<[i32; 2]>()).prop_map(
        |(below_the_limit, count, index, traceparent, numbers)| Shape {
            below_the_limit,
            count,
            index,
            traceparent,
            numbers,
        },
    )
}

fn batch(producer: &Producer, shape: &Shape) -> PublishBatch {
    let payload = match shape.below_the_limit {
        Some(below) => Bytes::from(vec![9; ENTRY_PAYLOAD_BYTES_MAX - below]),
        None => Bytes::from_static(b"small"),
    };
    PublishBatch {
        count: shape.count,
        format: shape.numbers[0],
        codec: shape.numbers[1],
        uncompressed_size: u32::MAX,
        index: shape.index.clone(),
        traceparent: shape.traceparent.clone(),
        payload,
        ..producer.batch(producer.last, producer.last + 1, producer.last + 1)
    }
}

/// Offset and payload's size of everything that is read, from the first offset to the end.
async fn sizes(log: &ManagedLedger) -> Vec<(u64, usize)> {
    let (mut next, end) = (log.first_offset(), log.next_offset());
    let mut all = Vec::new();
    while next < end {
        for batch in log.read(next, 1, 1).await.expect("readable") {
            assert_eq!(batch.base_offset, next, "dense");
            all.push((next.0, batch.payload.len()));
            next = batch.end();
        }
    }
    all
}

async fn no_problem(mut steps: tokio::sync::mpsc::Receiver<TierProgress>) {
    while let Some(step) = steps.recv().await {
        assert_eq!(step.problem, "");
    }
}

/// By readers, the next owner, compaction and offload.
async fn taken_up_is_readable(shapes: &[Shape]) {
    let mut world = World::new().await;
    world.cold = Some(ColdStorage::in_memory());
    let node = world.node();
    let log = node.load().await;
    let mut producer = Producer::named(&log, &"n".repeat(200), 1).await;
    let mut stored = Vec::new();
    for shape in shapes {
        match log.publish(batch(&producer, shape)).await {
            Ok(receipt) => {
                producer.last += 1;
                let size = batch(&producer, shape).payload.len();
                stored.push((receipt.base_offset.expect("new").0, size));
            }
            Err(error) => assert!(matches!(error, PublishError::TooLarge { .. }), "{error:?}"),
        }
    }
    assert_eq!(*log.status().borrow(), Status::Serving, "a refusal fences nothing");
    producer.send(&log, 1).await.expect("the chain goes on");
    assert_eq!(sizes(&log).await[..stored.len()], stored);
    node.kill();
    let log = world.node().load().await;
    assert_eq!(sizes(&log).await[..stored.len()], stored, "by the next owner");
    no_problem(log.compact_now().expect("asked")).await;
    assert_eq!(log.compaction().compacted_to, log.next_offset());
    let mut next = Offset(0);
    while next < log.next_offset() {
        next = log.read_compacted(next, None, 1, 1).await.expect("readable").next;
    }
    no_problem(log.offload_now(true).expect("asked")).await;
    no_problem(log.verify_tier().expect("asked")).await;
    assert_eq!(*log.status().borrow(), Status::Serving);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn every_accepted_batch_is_read_by_readers_owners_compaction_and_offload(
        shapes in prop::collection::vec(shape(), 1..5)
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
        runtime.block_on(taken_up_is_readable(&shapes));
    }
}

/// One message as a producer's only one.
fn header(offset: u64, count: u32, traceparent: &str) -> EntryHeader {
    let hi_sequence = offset + u64::from(count);
    EntryHeader {
        base_offset: offset,
        count,
        publish_time_ms: 1_000_000 + offset,
        producer: Some(SentBy { name: "p".to_owned(), hi_sequence, ..SentBy::default() }),
        traceparent: traceparent.to_owned(),
        ..EntryHeader::default()
    }
}

fn message(offset: u64, traceparent: &str) -> Payload {
    encode(&header(offset, 1, traceparent), Bytes::from(text(offset + 1)))
}

impl World {
    /// Leaves an open ledger with these entries behind, as an owner that died.
    async fn leave(&self, entries: Vec<Payload>) {
        let node = self.node();
        let taken = take_over(&node.ledgers.0, SEGMENT, None).await.expect("taken over");
        let changer = Changer { resources: Arc::clone(&node.ledgers.0), segment: SEGMENT };
        let current = Current { list: taken.list, revision: taken.revision };
        let (_, writer) = changer.open(current, Log::Data).await.expect("opened");
        for entry in entries {
            writer.append(entry).await.expect("stored");
        }
        node.kill();
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_traceparent_that_the_first_release_stored_is_read_with_its_message() {
    let world = World::new().await;
    let tail = "x".repeat(HEADER_BYTES_MAX + 10);
    let long = format!("cc-{}-{}-01-{tail}", "a".repeat(32), "b".repeat(16));
    world.leave(vec![message(0, ""), message(1, &long), message(2, "")]).await;
    let log = world.node().load().await;
    assert_eq!(read_all(&log).await, [(0, 1, 1), (1, 1, 2), (2, 1, 3)]);
    let read = log.read(offset(1), 1, 1).await.expect("readable");
    let expected = format!("00-{}-{}-01", "a".repeat(32), "b".repeat(16));
    assert_eq!(read[0].header.traceparent, expected, "what this version knows of it");
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_nobody_can_read_is_skipped_and_its_neighbours_are_delivered() {
    let (world, _cold) = cold_world().await;
    let garbage = |n: u8| Payload::from(Bytes::from(vec![1, 9, 0, 0, 0, 0xff, n]));
    let entries = vec![message(0, ""), garbage(1), message(3, ""), message(4, ""), garbage(2)];
    world.leave(entries).await;
    let node = world.cold_node();
    let log = node.load().await;
    assert!(node.metrics.unreadable_entries.get() >= 2, "it is said");
    assert_eq!(log.next_offset(), offset(6), "one message, at least, was in the last one");
    let mut producer = Producer::named(&log, "p", 1).await;
    assert_eq!(producer.last, 5);
    let stored = producer.send(&log, 2).await.expect("stored");
    assert_eq!(stored.base_offset, Some(offset(6)));
    let kept = |batches: &[StoredBatch]| -> Vec<(u64, u32, bool)> {
        let each =
            batches.iter().map(|one| (one.base_offset.0, one.header.count, !one.kept().is_empty()));
        each.collect()
    };
    let all =
        [(0, 1, true), (1, 2, false), (3, 1, true), (4, 1, true), (5, 1, false), (6, 2, true)];
    let read = log.read(offset(0), 1 << 20, 100).await.expect("readable");
    assert_eq!(kept(&read), all);
    for (first, ..) in all {
        let read = log.read(offset(first), 1, 1).await.expect("readable");
        assert_eq!(read[0].base_offset, offset(first), "also from there on");
    }
    let inside = log.read(offset(2), 1, 1).await.expect("readable");
    assert!(inside[0].kept().is_empty() && inside[0].end() == offset(3), "{inside:?}");
    assert_eq!(log.offset_at_time(1_000_003).await, Ok(offset(3)));
    no_problem(log.compact_now().expect("asked")).await;
    no_problem(log.offload_now(true).expect("asked")).await;
    no_problem(log.verify_tier().expect("asked")).await;
    assert_eq!(kept(&log.read(offset(0), 1 << 20, 100).await.expect("readable")), all);
}

#[tokio::test(start_paused = true)]
async fn entries_of_which_no_copy_is_left_keep_none_of_their_neighbours_from_being_read() {
    let world = World::new().await;
    let lost = world.forgetful();
    let node = world.node();
    let log = node.load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    for _ in 0..60 {
        producer.send(&log, 1).await.expect("stored");
    }
    let ledger = world.list().await.data[0].id;
    node.kill();
    // Behind the entry that admitted the producer.
    lost.lock().extend([(ledger, EntryId(20)), (ledger, EntryId(21))]);
    let log = world.node().load().await;
    for first in 0..60 {
        let read = log.read(offset(first), 1, 1).await;
        match first {
            19 | 20 => assert!(matches!(read, Err(ReadError::Damaged(_))), "{first}: {read:?}"),
            _ => assert!(
                read.as_ref().is_ok_and(|read| read[0].base_offset == offset(first)),
                "{first}: {read:?}"
            ),
        }
    }
    let (id, start) = (geminga_proto::ids::SubscriptionId(1), crate::Start::Earliest);
    log.create_cursor(id, start).await.expect("made");
    let rules = crate::DeliveryRules { honours_delays: true, passes_open_transactions: true };
    assert_eq!(log.due_messages(id, rules).await, Some(58), "the lost ones are not due");
}

#[tokio::test(start_paused = true)]
async fn losing_the_first_entries_or_hundreds_in_a_row_costs_those_messages_and_not_the_segment() {
    for gone in [0..3, 20..320] {
        let world = World::new().await;
        let lost = world.forgetful();
        let node = world.node();
        let log = node.load().await;
        let mut producer = Producer::named(&log, "p", 1).await;
        for _ in 0..400 {
            producer.send(&log, 1).await.expect("stored");
        }
        let ledger = world.list().await.data[0].id;
        node.kill();
        lost.lock().extend(gone.clone().map(|entry| (ledger, EntryId(entry))));
        let log = world.node().load().await;
        // Entry 0 admitted the producer, so each message lies one entry above its offset.
        let next = offset(gone.end - 1);
        let error = log.read(offset(next.0 - 1), 1, 1).await.expect_err("lost");
        assert!(matches!(error, ReadError::Damaged(_)), "{error}");
        // A read looks at most 100 entries ahead for the end of the damage.
        let names_next = error.to_string().ends_with(&format!("seek to offset {next}"));
        assert_eq!(names_next, gone.end - gone.start <= 100, "{error}");
        assert_eq!(log.read(next, 1, 1).await.expect("readable")[0].base_offset, next);
        let stored = Producer::named(&log, "q", 1).await.send(&log, 1).await.expect("stored");
        assert_eq!(stored.base_offset, Some(offset(400)));
    }
}

#[tokio::test(start_paused = true)]
async fn losing_the_last_confirmed_entry_does_not_keep_the_segment_from_loading() {
    let world = World::new().await;
    let lost = world.forgetful();
    let node = world.node();
    let log = node.load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    for messages in [1, 1, 1, 1, 3] {
        producer.send(&log, messages).await.expect("stored");
    }
    pass(3.0).await; // the bookies hear the LAC (W3)
    let ledger = world.list().await.data[0].id;
    lost.lock().push((ledger, EntryId(5)));
    node.kill();
    let log = world.node().load().await;
    assert!(log.next_offset() >= offset(7), "no offset of the lost batch is given again");
    assert!(matches!(log.read(offset(4), 1, 1).await, Err(ReadError::Damaged(_))));
}

#[tokio::test(start_paused = true)]
async fn data_of_a_later_version_is_refused_with_its_number_and_not_guessed_at() {
    let later = |entry: Vec<u8>| async move {
        let world = World::new().await;
        world.leave(vec![message(0, ""), Payload::from(Bytes::from(entry))]).await;
        match world.node().ledgers.load(SEGMENT, world.claim.clone(), Origin::default()).await {
            Err(LoadError::Newer(newer)) => newer.number,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(later(vec![3, 0, 0, 0, 0]).await, 3, "the format of entries");
    // A control entry (field 9) of kind 11: an empty message.
    assert_eq!(later(vec![1, 4, 0, 0, 0, 0x4a, 2, 0x5a, 0]).await, 11);
}
