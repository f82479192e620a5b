//! Batches for one subscription, and the checkpoints of their producers.

use bytes::Bytes;
use geminga_proto::ids::{Offset, SubscriptionId};
use geminga_records::kafka::as_kafka;

use super::{compaction::keyed, harness::*, other_side::fetched};
use crate::PublishBatch;

#[tokio::test(start_paused = true)]
async fn a_batch_with_an_addressee_is_for_nobody_else_and_a_gap_for_kafka_clients() {
    let world = World::new().await;
    let node = world.node();
    let log = node.load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    for addressee in [None, Some(SUB)] {
        let batch = keyed(&mut producer, &[("a", "1"), ("b", "2")]);
        log.publish(PublishBatch { addressee, ..batch }).await.expect("stored");
    }
    node.kill();
    let log = world.node().load().await;
    for (from, is_for_all, records) in [(Offset(0), true, 2), (Offset(2), false, 0)] {
        let batch = log.read(from, 1, 1).await.expect("readable").remove(0);
        let asking = [Some(SUB), Some(SubscriptionId(SUB.0 + 1)), None];
        assert_eq!(asking.map(|who| batch.is_for(who)), [true, is_for_all, is_for_all]);
        assert_eq!(fetched(as_kafka(&batch).expect("served"), from).len(), records);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_checkpoint_of_a_producer_survives_in_a_snapshot_and_behind_one() {
    let world = World::new().await;
    let node = world.node_with(|config| config.dedup_snapshot_bytes = 2_000);
    let log = node.load().await;
    for (name, then) in [("early", 300), ("late", 0)] {
        let producer = Producer::named(&log, name, 1).await;
        for (sequence, checkpoint) in [(1, "first"), (2, name)] {
            let batch = producer.batch(sequence - 1, sequence, sequence);
            log.publish(PublishBatch { checkpoint: checkpoint.into(), ..batch })
                .await
                .expect("stored");
        }
        Producer::named(&log, "other", 1).await.store(&log, then).await;
        pass(1.0).await;
    }
    assert!(node.metrics.snapshots.get() >= 1);
    node.kill();
    let log = world.node().load().await;
    for name in ["early", "late"] {
        assert_eq!(log.producer_stored(name.into()).await, Ok((2, name.into())));
    }
    assert_eq!(log.producer_stored("unknown".into()).await, Ok((0, Bytes::new())));
}
