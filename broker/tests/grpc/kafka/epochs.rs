//! Transactions with an epoch each: `transaction.version` 2 (KIP-890).

use geminga_kafka_protocol::Kind;

use super::{
    front::front,
    transactions::{
        KAFKA_3_0, KAFKA_3_9, KAFKA_4, MARKER, Transactional, records, restart, settled_offset,
        stable_at, started,
    },
    *,
};
use crate::{
    harness::{Pair, eventually},
    newer::{kill_and_hold_level, remove_older_broker},
};

const NO_MEMBER: (&str, i32) = ("", -1);

async fn kafka_4(broker: &Broker) -> Transactional {
    let mut producer = Transactional::init(broker, "a").await;
    producer.versions = KAFKA_4;
    producer
}

async fn announced(broker: &Broker) -> ApiVersionsResponse {
    let mut wire = Wire::to(broker).await;
    wire.send_in(3, &ApiVersionsRequest::default()).await;
    Kind::ApiVersions.decode(wire.answer().await.expect("answered"), 3).expect("version 3")
}

#[tokio::test]
async fn late_requests_of_a_transaction_leave_the_next_one_whole_also_after_a_restart() {
    for committed in [true, false] {
        let (mut cluster, _) = started(&[]).await;
        let mut producer = kafka_4(cluster.broker()).await;
        assert_eq!(producer.produce(&[0], &["first"]).await, [Code::NONE]);
        let first = producer.copy(cluster.broker()).await;
        assert_eq!(producer.end(committed).await, Code::NONE);
        assert_eq!((producer.producer_id, producer.epoch), (first.producer_id, first.epoch + 1));
        assert_eq!(producer.produce(&[0], &["debit"]).await, [Code::NONE]);
        assert_eq!(producer.commit_offset(NO_MEMBER, 2).await, Code::NONE);
        for _ in 0..2 {
            let mut late = first.copy(cluster.broker()).await;
            assert_eq!(late.produce(&[0, 1], &["late"]).await, [Code::INVALID_PRODUCER_EPOCH; 2]);
            assert_eq!(late.commit_offset(NO_MEMBER, 1).await, Code::INVALID_PRODUCER_EPOCH);
            assert_eq!(late.next_epoch().await, (Code::NONE, producer.producer_id, producer.epoch));
            assert_ne!(late.end(!committed).await, Code::NONE);
            assert_eq!((late.end(committed).await, late.epoch), (Code::NONE, producer.epoch));
            producer.wire = restart(&mut cluster).await;
        }
        assert_eq!(producer.produce(&[1], &["credit"]).await, [Code::NONE]);
        assert_eq!(producer.end(true).await, Code::NONE);
        let before = if committed { "first" } else { MARKER };
        assert_eq!(stable_at(cluster.broker(), 0, 2).await, records(&[(0, before), (1, "debit")]));
        assert_eq!(stable_at(cluster.broker(), 1, 1).await, records(&[(0, "credit")]));
        assert_eq!(settled_offset(cluster.broker()).await.committed_offset, 2);
    }
}

#[tokio::test]
async fn an_end_that_overtakes_all_its_batches_is_repeated_and_then_covers_them() {
    let (cluster, _) = started(&[]).await;
    let mut producer = kafka_4(cluster.broker()).await;
    for (value, committed) in [("first", true), ("no", false), ("last", true)] {
        assert_eq!(producer.end(committed).await, Code::CONCURRENT_TRANSACTIONS);
        assert_eq!(producer.produce(&[0], &[value]).await, [Code::NONE]);
        assert_eq!(producer.end(committed).await, Code::NONE);
    }
    let expected = records(&[(0, "first"), (1, MARKER), (2, "last")]);
    assert_eq!(stable_at(cluster.broker(), 0, 3).await, expected);
}

#[tokio::test]
async fn a_batch_that_arrives_after_the_abort_of_its_empty_transaction_begins_none() {
    let (cluster, _) = started(&[]).await;
    let mut producer = kafka_4(cluster.broker()).await;
    let mut late = producer.copy(cluster.broker()).await;
    assert_eq!(producer.end(true).await, Code::CONCURRENT_TRANSACTIONS);
    assert_eq!(producer.end(true).await, Code::INVALID_TXN_STATE);
    assert_eq!((producer.end(false).await, producer.epoch), (Code::NONE, 1));
    assert_eq!(late.produce(&[0], &["late"]).await, [Code::INVALID_PRODUCER_EPOCH]);
    assert_eq!(producer.commit_offset(NO_MEMBER, 1).await, Code::NONE, "it begins a transaction");
    assert_eq!(producer.end(true).await, Code::NONE);
    assert_eq!(settled_offset(cluster.broker()).await.committed_offset, 1);
    assert_eq!(stable_at(cluster.broker(), 0, 0).await, []);
}

#[tokio::test]
async fn a_process_with_only_the_id_and_epoch_commits_in_either_protocol_and_repeats_in_either() {
    let (cluster, _) = started(&[]).await;
    for versions in [[KAFKA_4, KAFKA_3_9], [KAFKA_3_9, KAFKA_4]] {
        let mut writer = kafka_4(cluster.broker()).await;
        assert_eq!(writer.produce(&[0], &["x"]).await, [Code::NONE]);
        for versions in versions {
            let mut resumed = writer.copy(cluster.broker()).await;
            resumed.versions = versions;
            assert_eq!(resumed.end(true).await, Code::NONE);
        }
    }
    assert_eq!(stable_at(cluster.broker(), 0, 2).await, records(&[(0, "x"), (1, "x")]));
}

#[tokio::test]
async fn older_and_newer_clients_take_turns_on_one_id_and_get_the_codes_that_they_know() {
    let (cluster, _) = started(&[]).await;
    for (versions, code) in
        [(KAFKA_3_0, Code::INVALID_TXN_STATE), (KAFKA_3_9, Code::TRANSACTION_ABORTABLE)]
    {
        let mut newer = kafka_4(cluster.broker()).await;
        assert_eq!(newer.produce(&[0], &["no"]).await, [Code::NONE]);
        let mut older = Transactional::init(cluster.broker(), "a").await;
        assert_eq!(newer.produce(&[0], &["zombie"]).await, [Code::INVALID_PRODUCER_EPOCH]);
        assert_eq!(newer.end(false).await, Code::PRODUCER_FENCED);
        older.versions = versions;
        let epoch = older.epoch;
        assert_eq!(older.produce(&[0], &["not added"]).await, [code]);
        assert_eq!(older.commit_offset(NO_MEMBER, 1).await, code);
        older.transact(&["yes"], true).await;
        assert_eq!(older.epoch, epoch);
    }
    let expected = records(&[(0, MARKER), (1, "yes"), (2, MARKER), (3, "yes")]);
    assert_eq!(stable_at(cluster.broker(), 0, 4).await, expected);
}

#[tokio::test]
async fn behind_a_front_batches_and_offsets_add_the_partitions_of_both_brokers() {
    let pair = Pair::start(front).await;
    Wire::to(pair.cluster.broker()).await.create("t", 16, &[]).await;
    let (mut producer, all) = (kafka_4(&pair.other).await, Vec::from_iter(0..16));
    for (broker, value, committed) in
        [(&pair.other, "no", false), (pair.cluster.broker(), "yes", true)]
    {
        producer.wire = Wire::to(broker).await;
        assert_eq!(producer.commit_offset(NO_MEMBER, committed.into()).await, Code::NONE);
        assert_eq!(producer.produce(&all, &[value]).await, [Code::NONE; 16]);
        assert_eq!(producer.end(committed).await, Code::NONE);
    }
    for index in all {
        assert_eq!(stable_at(&pair.other, index, 2).await, records(&[(0, MARKER), (1, "yes")]));
    }
    assert_eq!(settled_offset(&pair.other).await.committed_offset, 1);
}

#[tokio::test]
async fn during_an_upgrade_the_versions_are_announced_without_the_feature_and_epochs_stay() {
    let (mut cluster, _) = started(&[]).await;
    kill_and_hold_level(&mut cluster, 16).await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let before = announced(cluster.broker()).await;
    assert_eq!((before.finalized_features_epoch, before.finalized_features), (-1, Vec::new()));
    let mut producer = kafka_4(cluster.broker()).await;
    assert_eq!(producer.produce(&[0], &["x"]).await, [Code::NONE]);
    assert_eq!((producer.end(true).await, producer.epoch), (Code::NONE, 0));
    stable_at(cluster.broker(), 0, 1).await;
    assert_eq!(producer.produce(&[0], &["y"]).await, [Code::NOT_ENOUGH_REPLICAS]);
    assert_eq!(producer.produce(&[0], &["y"]).await, [Code::NONE], "the repeat adds it again");

    remove_older_broker(&cluster).await;
    eventually("the level has risen", async || {
        announced(cluster.broker()).await.finalized_features_epoch >= 0
    })
    .await;
    let after = announced(cluster.broker()).await;
    let feature = &after.finalized_features[0];
    assert_eq!((feature.name.as_str(), feature.max_version_level), ("transaction.version", 2));
    assert_eq!(after.api_keys, before.api_keys);
    assert_eq!((producer.end(true).await, producer.epoch), (Code::NONE, 1));
    assert_eq!(stable_at(cluster.broker(), 0, 2).await, records(&[(0, "x"), (1, "y")]));
}
