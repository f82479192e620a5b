//! Readers behind the tail share what is read for them, and leave the tail alone.

use std::{sync::atomic::Ordering, time::Duration};

use geminga_proto::{Feature, ids::Offset};

use super::harness::*;
use crate::{LogRead, ManagedLedger, PublishBatch, Start};

/// Reads all from an offset on, a little at a time.
async fn read_from(log: &ManagedLedger, mut next: Offset, end: Offset) -> u64 {
    let mut batches = 0;
    while next < end {
        let read = log.read(next, 200, 1_000).await.expect("readable");
        batches += read.len() as u64;
        next = read.last().expect("there is more").end();
    }
    batches
}

#[tokio::test(start_paused = true)]
async fn several_readers_of_the_same_old_range_ask_bookies_once_and_push_out_nothing_at_the_tail() {
    let world = World::new().await;
    let node = world.node_with(|config| {
        config.roll_bytes = 4_000;
        config.segment_cache_bytes = 200_000;
        config.cache_bytes = 10_000;
        config.catch_up_cache_bytes = 400_000;
    });
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 300).await;
    let end = log.next_offset();
    let tail = Offset(end.0 - 20);
    let of_tail = read_from(&log, tail, end).await;
    let (hits, misses) = (&node.metrics.catch_up_hits, &node.metrics.catch_up_misses);
    assert_eq!((node.metrics.cache_hits.get(), misses.get()), (of_tail, 0));

    world.slow_reads(Duration::from_millis(5));
    let middle = Offset(end.0 / 2);
    let old = read_from(&log, Offset(0), middle).await;
    let (read_ahead, fetched) = (hits.get(), misses.get());
    assert!(old <= fetched && fetched <= old + old / 10, "{fetched} for {old}");
    assert_eq!(read_from(&log, Offset(0), middle).await, old);
    assert_eq!(hits.get() - read_ahead, old, "the second one waits for no bookie");
    assert!(misses.get() <= old + old / 10);
    // All this pushed out nothing at the tail.
    let tail_hits = node.metrics.cache_hits.get();
    assert_eq!(read_from(&log, tail, end).await, of_tail);
    assert_eq!(node.metrics.cache_hits.get(), tail_hits + of_tail);
    assert!(node.metrics.cache_bytes.get() <= 10_000);
    // Kept a short while only.
    pass(31.0).await;
    assert_eq!(node.metrics.catch_up_bytes.get(), 0);
    // At the same time: whoever comes second waits for the first.
    let reads: Vec<_> = (0..4)
        .map(|_| {
            let log = log.clone();
            let read = async move { log.read(Offset(5), 300, 1_000).await.expect("readable") };
            world.tasks.spawn_returning("read", read)
        })
        .collect();
    let before = misses.get();
    let mut all = Vec::new();
    for read in reads {
        all.push(read.await.expect("runs"));
    }
    let longest = all.iter().max_by_key(|read| read.len()).expect("four reads");
    assert!(all.iter().all(|read| !read.is_empty() && longest.starts_with(read)));
    assert!(misses.get() - before <= longest.len() as u64 + 2, "one read for four");
}

#[tokio::test(start_paused = true)]
async fn a_read_that_others_wait_for_and_that_is_given_up_holds_nobody() {
    let world = World::new().await;
    let node = world.node();
    let log = node.load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 30).await;
    world.slow_reads(Duration::from_secs(2));
    let first = tokio::time::timeout(Duration::from_secs(1), log.read(Offset(0), 500, 100));
    let (given_up, second) = tokio::join!(first, log.read(Offset(0), 500, 100));
    assert!(given_up.is_err());
    assert_eq!(second.expect("it read for itself")[0].base_offset, Offset(0));
}

#[tokio::test(start_paused = true)]
async fn a_read_gives_no_cached_batch_beyond_the_end_that_its_reader_has_seen() {
    let world = World::new().await;
    let node = world.node();
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 2).await;
    let end = log.next_offset();
    // A second view of the segment, whose cache is ahead of the end that the reader has seen.
    producer.store(&log, 2).await;
    let view = crate::read::View::new(node.ledgers.0.clone(), SEGMENT, world.list().await);
    let view = std::sync::Arc::new(view);
    let all = log.read(Offset(0), usize::MAX, usize::MAX).await.expect("readable");
    all.into_iter().for_each(|batch| view.keep_at_tail(batch));
    let read = view.read(Offset(0), end, usize::MAX, usize::MAX).await.expect("readable");
    assert_eq!(read.last().map(|batch| batch.end()), Some(end));
}

#[tokio::test(start_paused = true)]
async fn a_read_is_a_plain_run_of_the_same_batches_unless_one_of_them_has_an_addressee() {
    let world = World::new().await;
    let node = world.node_with(|config| (config.roll_bytes, config.cache_bytes) = (4_000, 10_000));
    node.ledgers.feature_level().store(Feature::KafkaApplications.level(), Ordering::Relaxed);
    let log = node.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 50).await;
    let (addressed, prev) = (log.next_offset(), producer.last);
    producer.last += 1;
    let batch = PublishBatch { addressee: Some(SUB), ..producer.batch(prev, prev + 1, prev + 1) };
    log.publish(batch).await.expect("stored");
    producer.store(&log, 50).await;
    for bytes in [1, 200, 1 << 20] {
        let mut next = Offset(0);
        while next < log.next_offset() {
            let batches =
                match log.read_run(false, next, bytes, usize::MAX).await.expect("readable") {
                    LogRead::Plain(run) => {
                        let (offsets, payload_bytes) = (run.offsets(), run.payload_bytes());
                        let payloads: Vec<_> =
                            run.payloads().map(|(at, it)| (at, it.to_vec())).collect();
                        let batches = run.into_batches().expect("readable");
                        let decoded =
                            batches.iter().map(|it| (it.base_offset, it.payload.to_vec()));
                        assert_eq!(payloads, decoded.collect::<Vec<_>>());
                        assert_eq!(
                            payload_bytes,
                            batches.iter().map(|it| it.payload.len()).sum::<usize>()
                        );
                        assert_eq!(offsets, next..batches.last().expect("a batch").end());
                        assert!(!offsets.contains(&addressed));
                        batches
                    }
                    LogRead::Batches(batches) => {
                        assert!(batches.iter().any(|it| it.base_offset == addressed));
                        batches
                    }
                };
            for batch in batches {
                let alone = log.read_as_stored(next, 1, 1).await.expect("readable");
                next = batch.end();
                assert_eq!(alone, [batch]);
            }
        }
    }
}
