//! Search by timestamp over a real segment: exact for timestamps in any order, and with few reads.

use std::sync::atomic::Ordering;

use geminga_proto::{
    FEATURE_LEVEL,
    ids::Offset,
    v1::{Codec, Record, RecordBatch, RecordIndex},
};
use geminga_runtime::random::Random;
use prost::Message;

use super::{
    harness::*,
    kafka::produce,
    offload::{all_steps, cold_world, eager},
    other_side::{Compression, Said},
};
use crate::{ManagedLedger, PublishBatch, TierPolicy, TimestampSought, list::Stage};

/// The key and the timestamp of each record, by offset.
type Model = Vec<(u64, i64)>;

#[derive(Clone, Copy)]
enum Form {
    Kafka,
    Native,
    /// Leaves its ledger without an index, as an earlier release does.
    CompressedNative,
}

async fn store(log: &ManagedLedger, producer: &mut Producer, form: Form, all: &[(u64, i64)]) {
    let (key, value) = (|key: u64| Some(key.to_string().into()), Some(bytes::Bytes::from("v")));
    if let Form::Kafka = form {
        let said = |&(of, time_ms): &(u64, i64)| Said {
            key: key(of),
            value: value.clone(),
            time_ms,
            ..Said::default()
        };
        let all: Vec<Said> = all.iter().map(said).collect();
        produce(log, &all, Compression::Gzip, None).await.expect("stored");
        return;
    }
    let record = |&(of, time_ms): &(u64, i64)| Record {
        key: key(of),
        value: value.clone(),
        event_time_ms: Some(time_ms.cast_unsigned()),
        ..Record::default()
    };
    let plain = RecordBatch { records: all.iter().map(record).collect() }.encode_to_vec();
    let (codec, payload) = match form {
        Form::CompressedNative => (Codec::Zstd, zstd::bulk::compress(&plain, 1).expect("packed")),
        _ => (Codec::Unspecified, plain.clone()),
    };
    let prev = producer.last;
    producer.last += all.len() as u64;
    let batch = PublishBatch {
        codec: codec.into(),
        uncompressed_size: plain.len() as u32,
        payload: payload.into(),
        index: RecordIndex { key_hash: vec![0; all.len()], ..RecordIndex::default() },
        ..producer.batch(prev, prev + 1, producer.last)
    };
    log.publish(batch).await.expect("stored");
}

/// Batches in every form, with timestamps that rise on the whole and jump in both directions.
async fn fill(log: &ManagedLedger, model: &mut Model, random: &Random, batches: u64) {
    let mut producer = Producer::named(log, "p", model.len() as u64 + 1).await;
    for _ in 0..batches {
        let record = |_| {
            let spread = if random.chance(0.05) { 400 } else { 20 };
            (random.below(30), (model.len() as u64 + random.below(spread)).cast_signed())
        };
        let all: Model = (0..1 + random.below(3)).map(record).collect();
        let forms = [Form::Kafka, Form::Kafka, Form::Native, Form::Native, Form::CompressedNative];
        store(log, &mut producer, forms[random.below(5) as usize], &all).await;
        model.extend(all);
        pass(0.5).await;
    }
}

/// Compares searches with the model. Below `horizon` only the last record of each key counts.
async fn check(log: &ManagedLedger, model: &Model, horizon: usize, what: &str) {
    let is_replaced = |at: usize| {
        at < horizon && model[at + 1..horizon].iter().any(|(key, _)| *key == model[at].0)
    };
    let readable = (log.log_start().0 as usize..model.len()).filter(|at| !is_replaced(*at));
    let readable: Vec<(Offset, i64)> =
        readable.map(|at| (Offset(at as u64), model[at].1)).collect();
    let search = async |sought| log.offset_of_timestamp(sought, horizon > 0).await.expect(what);
    for time_ms in (0..model.len() as i64 + 420).step_by(13) {
        let expected = readable.iter().find(|(_, at_ms)| *at_ms >= time_ms).copied();
        assert_eq!(search(TimestampSought::AtLeast(time_ms)).await, expected, "{what}: {time_ms}");
    }
    let largest = readable.iter().rev().max_by_key(|(_, time_ms)| *time_ms).copied();
    assert_eq!(search(TimestampSought::Largest).await, largest, "{what}");
}

#[tokio::test(start_paused = true)]
async fn a_timestamp_is_found_exactly_in_index_ledgers_objects_and_views_and_after_deletions() {
    for seed in 0..4 {
        let ((world, _cold), random) = (cold_world().await, Random::from_seed(seed));
        let start = || {
            let node = world.node_with(|config| {
                (config.roll_bytes, config.dedup_snapshot_bytes) = (700, 500);
                config.chapter_rows = 3;
            });
            node.ledgers.feature_level().store(FEATURE_LEVEL, Ordering::Relaxed);
            node
        };
        let (node, mut model) = (start(), Model::new());
        let log = node.load().await;
        check(&log, &model, 0, "empty").await;
        log.set_policy(TierPolicy::default());
        fill(&log, &mut model, &random, 120).await;
        assert!(world.list().await.data.iter().any(|row| row.chapter.is_some()));
        check(&log, &model, 0, "on bookies").await;
        fill(&log, &mut model, &random, 3).await;
        pass(11.0).await;
        node.kill();

        let log = start().load().await;
        check(&log, &model, 0, "after a takeover").await;
        log.set_policy(eager());
        pass(600.0).await;
        assert!(world.stages().await.contains(&Some(Stage::LedgerDeleted)));
        check(&log, &model, 0, "in objects").await;
        let horizon = model.len();
        all_steps(log.compact_now().expect("begun")).await;
        fill(&log, &mut model, &random, 10).await;
        check(&log, &model, horizon, "compacted").await;
        while log.log_start().0 < model.len() as u64 {
            log.delete_below(log.log_start().advance(1 + random.below(60)));
            check(&log, &model, 0, "deleted").await;
            check(&log, &model, horizon, "compacted and deleted").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_ledger_without_an_index_is_read_and_the_next_owner_knows_its_bound() {
    for (form, has_index) in
        [(Form::Kafka, true), (Form::Native, true), (Form::CompressedNative, false)]
    {
        let world = World::new().await;
        let node = world.node_with(|config| config.roll_bytes = 3_000);
        node.ledgers.feature_level().store(FEATURE_LEVEL, Ordering::Relaxed);
        let log = node.load().await;
        let mut producer = Producer::named(&log, "p", 1).await;
        for time_ms in 0..200 {
            store(&log, &mut producer, form, &[(0, time_ms)]).await;
        }
        log.close().await;
        let search = async |log: &ManagedLedger, time_ms| {
            log.offset_of_timestamp(TimestampSought::AtLeast(time_ms), false).await.expect("found")
        };
        let log = node.load().await;
        assert_eq!(search(&log, 199).await, Some((Offset(199), 199)));
        let read = node.metrics.time_index_read_bytes.get();
        assert_eq!(read == 0, has_index);
        assert_eq!(search(&log, 20).await, Some((Offset(20), 20)));
        assert_eq!(node.metrics.time_index_read_bytes.get(), read, "each ledger is read once");
        pass(11.0).await;
        node.kill();
        let node = world.node();
        assert_eq!(search(&node.load().await, 200).await, None);
        assert_eq!(node.metrics.time_index_read_bytes.get(), 0, "the list has the bounds");
    }
}
