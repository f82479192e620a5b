//! Transactions on the topic `t`. Those with an epoch each are in `epochs`, with group members in `groups`, and share groups in `share`.

use std::collections::BTreeMap;

use geminga_kafka_protocol::Kind;
use geminga_proto::{admin::v1::SetPoliciesRequest, v1::Policies};

use super::{access::logged_in, compaction::compact, front::front, *};
use crate::{
    access::on,
    harness::{Cluster, Pair, eventually},
    newer::{kill_and_hold_level, remove_older_broker},
};

const TOPIC: &str = "public/default/t";
pub(super) const UNCOMMITTED: i8 = 0;
const COMMITTED: i8 = 1;
pub(super) const LATEST: i64 = -1;
/// Outlasts any test.
pub(super) const TIMEOUT_MS: i32 = 600_000;
/// The value of an abort marker, as [`values`] shows it.
pub(super) const MARKER: &str = "\0\0\0\0\0\0";

/// The versions of Produce, TxnOffsetCommit and EndTxn that a client sends.
#[derive(Clone, Copy)]
pub(super) struct Versions(i16, i16, pub(super) i16);

pub(super) const KAFKA_3_0: Versions = Versions(9, 3, 3);
pub(super) const KAFKA_3_9: Versions = Versions(11, 4, 4);
pub(super) const KAFKA_4: Versions = Versions(12, 5, 5);

/// A transactional producer with a connection of its own.
pub(super) struct Transactional {
    pub(super) wire: Wire,
    pub(super) versions: Versions,
    id: String,
    pub(super) producer_id: i64,
    pub(super) epoch: i16,
    sequences: BTreeMap<i32, i32>,
}

pub(super) fn taking(id: &str, transaction_timeout_ms: i32) -> InitProducerIdRequest {
    let transactional_id = Some(id.into());
    InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() }
}

impl Transactional {
    pub(super) async fn init(broker: &Broker, id: &str) -> Self {
        Self::init_by(Wire::to(broker).await, id, TIMEOUT_MS).await
    }

    async fn init_by(mut wire: Wire, id: &str, timeout_ms: i32) -> Self {
        let InitProducerIdResponse { error_code, producer_id, producer_epoch: epoch, .. } =
            wire.ask(taking(id, timeout_ms)).await;
        assert_eq!(error_code, Code::NONE);
        let (versions, sequences) = (KAFKA_3_0, BTreeMap::new());
        Self { wire, versions, id: id.into(), producer_id, epoch, sequences }
    }

    /// The producer as it is now, on another connection.
    pub(super) async fn copy(&self, broker: &Broker) -> Self {
        let (id, sequences) = (self.id.clone(), self.sequences.clone());
        Self { wire: Wire::to(broker).await, id, sequences, ..*self }
    }

    /// Asks for the epoch after its own (KIP-360), and does not use it.
    pub(super) async fn next_epoch(&mut self) -> (Code, i64, i16) {
        let (producer_id, producer_epoch) = (self.producer_id, self.epoch);
        let request = taking(&self.id, TIMEOUT_MS);
        let answer =
            self.wire.ask(InitProducerIdRequest { producer_id, producer_epoch, ..request }).await;
        (answer.error_code, answer.producer_id, answer.producer_epoch)
    }

    async fn add_all(&mut self, topics: &[(&str, &[i32])]) -> Vec<Code> {
        let topic = |(name, partitions): &(&str, &[i32])| AddedTopic {
            name: (*name).into(),
            partitions: partitions.to_vec(),
        };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: topics.iter().map(topic).collect(),
        };
        let results = self.wire.ask(request).await.results_by_topic_v3_and_below;
        let partitions = results.into_iter().flat_map(|topic| topic.results_by_partition);
        partitions.map(|one| one.partition_error_code).collect()
    }

    async fn add(&mut self, index: i32) -> Code {
        self.add_all(&[("t", &[index])]).await[0]
    }

    /// The partition's next batch. All records have one key, and the timestamps 1,000 and up.
    fn batch(&self, index: i32, values: &[&str]) -> Bytes {
        let first = self.sequences.get(&index).copied().unwrap_or(0);
        let decoded =
            RecordBatchDecoder::decode(&mut batch(Some(first), values, Compression::None));
        let records = decoded.expect("a batch").records.into_iter().map(|record| Record {
            transactional: true,
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            key: Some(index.to_string().into()),
            ..record
        });
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        let mut bytes = BytesMut::new();
        RecordBatchEncoder::encode(&mut bytes, &Vec::from_iter(records), &options)
            .expect("encoded");
        bytes.freeze()
    }

    /// Sends the values to each of the partitions, in one request.
    pub(super) async fn produce(&mut self, indexes: &[i32], values: &[&str]) -> Vec<Code> {
        let data = |&index: &i32| ProducePartition {
            index,
            records: Records::of(self.batch(index, values)),
        };
        let partition_data = indexes.iter().map(data).collect();
        let request = ProduceRequest {
            transactional_id: Some(self.id.clone()),
            acks: -1,
            timeout_ms: 0,
            topic_data: vec![ProduceTopic { name: "t".into(), partition_data }],
        };
        let mut answer = self.wire.ask_in(self.versions.0, request).await;
        let answers = answer.responses.remove(0).partition_responses;
        for stored in answers.iter().filter(|answer| answer.error_code == Code::NONE) {
            *self.sequences.entry(stored.index).or_default() += values.len() as i32;
        }
        answers.iter().map(|answer| answer.error_code).collect()
    }

    /// Adds partition 0 to the transaction, and stores a batch there.
    pub(super) async fn send(&mut self, values: &[&str]) {
        assert_eq!(self.add(0).await, Code::NONE);
        assert_eq!(self.produce(&[0], values).await, [Code::NONE]);
    }

    pub(super) fn ending(&self, committed: bool) -> EndTxnRequest {
        let (producer_id, producer_epoch) = (self.producer_id, self.epoch);
        EndTxnRequest { transactional_id: self.id.clone(), producer_id, producer_epoch, committed }
    }

    pub(super) async fn end(&mut self, committed: bool) -> Code {
        let request = self.ending(committed);
        let answer = self.wire.ask_in(self.versions.2, request).await;
        if answer.producer_id != -1 {
            (self.producer_id, self.epoch) = (answer.producer_id, answer.producer_epoch);
            self.sequences.clear();
        }
        answer.error_code
    }

    pub(super) async fn transact(&mut self, values: &[&str], committed: bool) {
        self.send(values).await;
        assert_eq!(self.end(committed).await, Code::NONE);
    }

    pub(super) async fn add_offsets(&mut self) -> Code {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            group_id: "g".into(),
        };
        self.wire.ask(request).await.error_code
    }

    /// A commit of partition 0 for the group `g`, by this member and generation.
    pub(super) fn committing(&self, member: (&str, i32), offset: i64) -> TxnOffsetCommitRequest {
        let partition = TxnCommitPartition {
            committed_offset: offset,
            committed_metadata: Some(format!("at {offset}").into()),
            ..Default::default()
        };
        TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: "g".into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            generation_id: member.1,
            member_id: member.0.into(),
            group_instance_id: None,
            topics: vec![TxnCommitTopic { name: "t".into(), partitions: vec![partition] }],
        }
    }

    pub(super) async fn commit_offset(&mut self, member: (&str, i32), offset: i64) -> Code {
        let request = self.committing(member, offset);
        self.wire.ask_in(self.versions.1, request).await.topics[0].partitions[0].error_code
    }
}

impl Wire {
    async fn read(&mut self, isolation_level: i8, index: i32, offset: i64) -> FetchedPartition {
        let request = FetchRequest { isolation_level, ..fetch("t", &[(index, offset)], 0) };
        self.ask(request).await.responses.remove(0).partitions.remove(0)
    }

    /// One fetch may end where the cache does.
    pub(super) async fn read_all(
        &mut self,
        isolation_level: i8,
        topic: &str,
        index: i32,
    ) -> Vec<(i64, String)> {
        let mut all = Vec::<(i64, String)>::new();
        loop {
            let next = all.last().map_or(0, |(offset, _)| offset + 1);
            let request = FetchRequest { isolation_level, ..fetch(topic, &[(index, next)], 0) };
            let more = values(&self.ask(request).await.responses[0].partitions[0]);
            if more.is_empty() {
                return all;
            }
            all.extend(more);
        }
    }

    pub(super) async fn offset(
        &mut self,
        isolation_level: i8,
        partition_index: i32,
        timestamp: i64,
    ) -> i64 {
        let partitions =
            vec![ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "t".into(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, isolation_level, topics };
        self.ask(request).await.topics[0].partitions[0].offset
    }

    /// The offset of group `g` on partition 0, with `require_stable`.
    pub(super) async fn stable_offset(&mut self) -> CommittedPartition {
        let topics = Some(vec![TopicIndexes { name: "t".into(), partition_indexes: vec![0] }]);
        let groups = vec![OffsetFetchGroup { group_id: "g".into(), topics, ..Default::default() }];
        let request = OffsetFetchRequest { groups, require_stable: true, ..Default::default() };
        let mut group = self.ask(request).await.groups.remove(0);
        assert_eq!(group.error_code, Code::NONE);
        group.topics.remove(0).partitions.remove(0)
    }

    async fn transaction(&mut self, id: &str) -> DescribedTransaction {
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
        self.ask(request).await.transaction_states.remove(0)
    }

    async fn transactional_ids(&mut self, request: ListTransactionsRequest) -> Vec<String> {
        let answer = self.ask(request).await;
        assert_eq!(answer.error_code, Code::NONE);
        let mut ids =
            Vec::from_iter(answer.transaction_states.into_iter().map(|one| one.transactional_id));
        ids.sort_unstable();
        ids
    }

    async fn producers(&mut self, index: i32) -> Vec<ActiveProducer> {
        let topics = vec![TopicIndexes { name: "t".into(), partition_indexes: vec![index] }];
        let mut answer = self.ask(DescribeProducersRequest { topics }).await;
        let partition = answer.topics.remove(0).partitions.remove(0);
        assert_eq!(partition.error_code, Code::NONE);
        partition.active_producers
    }

    async fn transaction_coordinator(&mut self, id: &str) -> Coordinator {
        let coordinator_keys = vec![id.into()];
        let request =
            FindCoordinatorRequest { key_type: 1, coordinator_keys, ..Default::default() };
        self.ask(request).await.coordinators.remove(0)
    }
}

pub(super) async fn started(configs: &[(&str, &str)]) -> (Cluster, Wire) {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.create("t", 2, configs).await, Code::NONE);
    (cluster, wire)
}

pub(super) async fn restart(cluster: &mut Cluster) -> Wire {
    cluster.kill().await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    Wire::to(cluster.broker()).await
}

/// Waits for the partition's last stable offset to be `end`, and returns all that a `read_committed` client gets.
pub(super) async fn stable_at(broker: &Broker, index: i32, end: i64) -> Vec<(i64, String)> {
    let is_stable = async || Wire::to(broker).await.offset(COMMITTED, index, LATEST).await == end;
    eventually("the markers are stored", is_stable).await;
    Wire::to(broker).await.read_all(COMMITTED, "t", index).await
}

/// Waits until no commit of the group `g` is pending, and returns its offset.
pub(super) async fn settled_offset(broker: &Broker) -> CommittedPartition {
    let offset = async || Wire::to(broker).await.stable_offset().await;
    eventually("the transaction is complete", async || offset().await.error_code == Code::NONE)
        .await;
    offset().await
}

pub(super) fn records(all: &[(i64, &str)]) -> Vec<(i64, String)> {
    all.iter().map(|(offset, value)| (*offset, (*value).to_owned())).collect()
}

#[tokio::test]
async fn an_open_transaction_ends_the_log_only_for_read_committed() {
    let (cluster, mut wire) = started(&[]).await;
    wire.produce("t", 0, plain(&["before"])).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    producer.send(&["x", "y"]).await;
    wire.produce("t", 0, plain(&["behind"])).await;
    let all = records(&[(0, "before"), (1, "x"), (2, "y"), (3, "behind")]);
    for (level, end, by_time) in [(COMMITTED, 1, -1), (UNCOMMITTED, 4, 2)] {
        let fetched = wire.read(level, 0, 0).await;
        assert_eq!((fetched.last_stable_offset, fetched.high_watermark), (1, 4));
        assert_eq!(wire.read_all(level, "t", 0).await, all[..end]);
        assert_eq!(wire.offset(level, 0, LATEST).await, end as i64);
        assert_eq!(wire.offset(level, 0, 1_001).await, by_time);
    }
    for (offset, code) in [(3, Code::NONE), (4, Code::NONE), (5, Code::OFFSET_OUT_OF_RANGE)] {
        let fetched = wire.read(COMMITTED, 0, offset).await;
        assert_eq!((fetched.error_code, values(&fetched)), (code, Vec::new()), "at {offset}");
    }

    wire.send(&FetchRequest { isolation_level: COMMITTED, ..fetch("t", &[(0, 1)], 30_000) }).await;
    assert_eq!(producer.end(true).await, Code::NONE);
    let woken = wire.receive::<FetchRequest>().await.expect("answered");
    let fetched = &woken.responses[0].partitions[0];
    assert_eq!(values(fetched)[..2], all[1..3]);
    assert_eq!(wire.read_all(COMMITTED, "t", 0).await, all, "a commit takes no offset");
    assert_eq!((fetched.last_stable_offset, fetched.high_watermark), (4, 4));
}

#[tokio::test]
async fn an_aborted_run_is_one_abort_marker_at_its_last_offset_also_after_a_takeover() {
    let (mut cluster, mut wire) = started(&[]).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    producer.send(&["no", "no"]).await;
    producer.transact(&["no"], false).await;
    producer.transact(&["yes"], true).await;
    producer.transact(&["no", "no"], false).await;
    let committed = records(&[(2, MARKER), (3, "yes"), (5, MARKER)]);
    assert_eq!(stable_at(cluster.broker(), 0, 6).await, committed);
    assert_eq!(values(&wire.read(COMMITTED, 0, 1).await), committed, "from within the run");
    let mut fetched = Bytes::from(wire.read(COMMITTED, 0, 0).await.records.0.concat());
    let batches = RecordBatchDecoder::decode_all(&mut fetched).expect("batches");
    assert_eq!(
        Vec::from_iter(batches.iter().map(|set| set.records[0].control)),
        [true, false, true]
    );
    assert_eq!(wire.read_all(UNCOMMITTED, "t", 0).await.len(), 6);
    restart(&mut cluster).await;
    assert_eq!(stable_at(cluster.broker(), 0, 6).await, committed);
}

#[tokio::test]
async fn kafka_go_gets_a_gap_in_place_of_an_abort_marker() {
    const VERSION: i16 = 10;
    const CLIENT_ID: &str = "app@host (github.com/segmentio/kafka-go)";
    let (cluster, mut wire) = started(&[]).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    for (value, commits) in [("no", false), ("yes", true), ("no", false)] {
        producer.transact(&[value], commits).await;
    }
    stable_at(cluster.broker(), 0, 3).await;
    // At the end of the log it gets a record before its offset, which it drops.
    for (offset, expected) in [(0, "yes"), (2, "")] {
        // It must not wait, since that client discards an answer that comes at its deadline.
        let request =
            FetchRequest { isolation_level: COMMITTED, ..fetch("t", &[(0, offset)], 600_000) };
        let body = Kind::Fetch.encode(&request, VERSION).into_bytes();
        wire.frame_of(Some(CLIENT_ID), Kind::Fetch as i16, VERSION, &body).await;
        let answer = wire.answer().await.expect("it is answered");
        let answer: FetchResponse = Kind::Fetch.decode(answer, VERSION).expect("a response");
        assert_eq!(values(&answer.responses[0].partitions[0]), records(&[(1, expected)]));
    }
}

#[tokio::test]
async fn kafka_and_native_readers_agree_on_the_transactions_of_both() {
    let (cluster, mut wire) = started(&[]).await;
    let client = cluster.client().await;
    assert_eq!(wire.create("u", 1, &[]).await, Code::NONE);
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    producer.transact(&["no"], false).await;
    producer.transact(&["yes"], true).await;
    producer.send(&["open"]).await;
    assert_eq!(client.until_stable(TOPIC, 0, 2).await, [1]);

    let mut native = client.producer("public/default/u").await;
    let (aborted, committed, open) =
        (client.begin().await, client.begin().await, client.begin().await);
    for (txn, value) in [(&aborted, "no"), (&committed, "yes"), (&open, "open")] {
        native.publish_in(txn, 1, value).await;
    }
    client.abort(&aborted).await;
    client.commit(&committed).await;
    assert_eq!(client.until_stable("public/default/u", 0, 2).await, [1]);
    for (isolation_level, expected) in [
        (COMMITTED, records(&[(0, MARKER), (1, "yes")])),
        (UNCOMMITTED, records(&[(0, "no"), (1, "yes"), (2, "open")])),
    ] {
        assert_eq!(wire.read_all(isolation_level, "u", 0).await, expected);
    }
}

#[tokio::test]
async fn an_aborted_value_does_not_replace_a_committed_one_in_a_compacted_topic() {
    let (cluster, mut wire) = started(&[("cleanup.policy", "compact")]).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    producer.transact(&["old", "kept"], true).await;
    producer.transact(&["no"], false).await;
    producer.send(&["open"]).await;
    assert_eq!(
        stable_at(cluster.broker(), 0, 3).await,
        records(&[(0, "old"), (1, "kept"), (2, MARKER)])
    );
    compact(&cluster).await;
    assert_eq!(values(&wire.read(COMMITTED, 0, 0).await), records(&[(1, "kept")]));
    assert_eq!(values(&wire.read(COMMITTED, 0, 3).await), []);
    assert_eq!(values(&wire.read(UNCOMMITTED, 0, 3).await), records(&[(3, "open")]));
}

#[tokio::test]
async fn a_batch_never_begins_a_transaction_and_none_falls_into_the_last_one() {
    let (cluster, mut wire) = started(&[]).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    assert_eq!(producer.produce(&[0], &["early"]).await, [Code::INVALID_TXN_STATE]);
    assert_eq!(producer.end(true).await, Code::INVALID_TXN_STATE);
    for _ in 0..10 {
        producer.transact(&["no"], false).await;
        producer.transact(&["yes"], true).await;
    }
    let read = stable_at(cluster.broker(), 0, 20).await;
    assert_eq!(read.iter().filter(|(offset, value)| offset % 2 == 1 && value == "yes").count(), 10);
    assert_eq!(producer.produce(&[0, 1], &["late"]).await, [Code::INVALID_TXN_STATE; 2]);
    let unnamed = wire.produce("t", 0, producer.batch(0, &["unnamed"])).await;
    assert_eq!(unnamed.0, Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    assert_eq!(wire.offset(UNCOMMITTED, 0, LATEST).await, 20);
}

#[tokio::test]
async fn a_client_cannot_write_a_marker() {
    let (cluster, mut wire) = started(&[]).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    producer.send(&["x"]).await;
    let mut control = producer.batch(0, &["y"]).to_vec();
    control[22] |= 0x20;
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &control[21..]) as u32;
    control[17..21].copy_from_slice(&crc.to_be_bytes());
    let request = produce("t", 0, control.into());
    wire.send(&ProduceRequest { transactional_id: Some("a".into()), ..request }).await;
    assert_eq!(wire.produced().await.0, Code::INVALID_RECORD);
}

#[tokio::test]
async fn a_new_holder_aborts_and_fences_the_old_one_with_the_code_that_its_version_knows() {
    let (cluster, mut wire) = started(&[]).await;
    let mut old = Transactional::init(cluster.broker(), "a").await;
    old.send(&["zombie"]).await;
    let mut new = Transactional::init(cluster.broker(), "a").await;
    assert_eq!((old.epoch, new.producer_id, new.epoch > 0), (0, old.producer_id, true));
    assert_eq!(wire.offset(COMMITTED, 0, LATEST).await, 1, "the abort is complete by the answer");
    assert_eq!(old.produce(&[0], &["zombie"]).await, [Code::INVALID_PRODUCER_EPOCH]);
    assert_eq!(old.commit_offset(("", -1), 1).await, Code::INVALID_PRODUCER_EPOCH);
    let codes =
        [old.add(0).await, old.add_offsets().await, old.end(true).await, old.next_epoch().await.0];
    assert_eq!(codes, [Code::PRODUCER_FENCED; 4]);
    wire.frame(Kind::EndTxn as i16, 1, &Kind::EndTxn.encode(&old.ending(true), 1).into_bytes())
        .await;
    let answer = Kind::EndTxn.decode::<EndTxnResponse>(wire.answer().await.expect("answered"), 1);
    assert_eq!(answer.expect("version 1").error_code, Code::INVALID_PRODUCER_EPOCH);
    new.transact(&["yes"], true).await;
    assert_eq!(stable_at(cluster.broker(), 0, 2).await, records(&[(0, MARKER), (1, "yes")]));
}

#[tokio::test]
async fn a_holder_that_asks_twice_for_its_next_epoch_gets_the_same_one() {
    let (cluster, _) = started(&[]).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    producer.send(&["no"]).await;
    let next @ (code, producer_id, epoch) = producer.next_epoch().await;
    assert_eq!((code, producer_id, epoch > 0), (Code::NONE, producer.producer_id, true));
    assert_eq!(producer.next_epoch().await, next);
    (producer.epoch, producer.sequences) = (epoch, BTreeMap::new());
    producer.transact(&["yes"], true).await;
    assert_eq!(stable_at(cluster.broker(), 0, 2).await, records(&[(0, MARKER), (1, "yes")]));
}

#[tokio::test]
async fn a_known_transactional_id_gets_its_next_epoch_while_the_store_is_away() {
    let (mut cluster, _) = started(&[]).await;
    let mut old = Transactional::init(cluster.broker(), "a").await;
    // This broker has no block of producer ids.
    old.wire = restart(&mut cluster).await;
    old.send(&["zombie"]).await;
    cluster.store.set_partitioned(true);
    let mut new = Transactional::init(cluster.broker(), "a").await;
    assert_eq!((new.producer_id, new.epoch > old.epoch), (old.producer_id, true));
    new.transact(&["yes"], true).await;
    cluster.store.set_partitioned(false);
    assert_eq!(stable_at(cluster.broker(), 0, 2).await, records(&[(0, MARKER), (1, "yes")]));
}

#[tokio::test]
async fn another_process_commits_after_a_restart_with_only_the_id_and_epoch_and_may_repeat_that() {
    let (mut cluster, _) = started(&[]).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    producer.send(&["x"]).await;
    for _ in 0..2 {
        producer.wire = restart(&mut cluster).await;
        assert_eq!(producer.end(true).await, Code::NONE);
        assert_eq!(stable_at(cluster.broker(), 0, 1).await, records(&[(0, "x")]));
    }
    assert_eq!(producer.end(false).await, Code::INVALID_TXN_STATE);
    producer.producer_id += 1;
    assert_eq!(producer.end(true).await, Code::INVALID_PRODUCER_ID_MAPPING);
    producer.id = "unknown".into();
    assert_eq!(producer.end(true).await, Code::INVALID_PRODUCER_ID_MAPPING);
    let (known, new) = (
        Transactional::init(cluster.broker(), "a").await,
        Transactional::init(cluster.broker(), "b").await,
    );
    assert_eq!((known.epoch > 0, new.epoch), (true, 0), "Flink probes ids until it gets epoch 0");
}

#[tokio::test]
async fn a_timeout_aborts_without_any_request_and_raises_the_epoch() {
    let (cluster, mut wire) = started(&[]).await;
    let mut producer = Transactional::init_by(Wire::to(cluster.broker()).await, "a", 200).await;
    assert_eq!(producer.add(0).await, Code::NONE);
    let is_stored = producer.produce(&[0], &["x"]).await == [Code::NONE];
    eventually("it is aborted", async || {
        Wire::to(cluster.broker()).await.transaction("a").await.transaction_state == "CompleteAbort"
    })
    .await;
    assert_eq!(wire.offset(COMMITTED, 0, LATEST).await, i64::from(is_stored));
    assert!(wire.transaction("a").await.producer_epoch > producer.epoch);
    assert_eq!(producer.end(true).await, Code::PRODUCER_FENCED);
}

#[tokio::test]
async fn the_longest_timeout_is_three_hours_or_the_policy_and_tools_can_read_it() {
    let (cluster, mut wire) = started(&[]).await;
    for (policy, longest) in [(None, 10_800_000), (Some(5_000), 5_000)] {
        let policies = Some(Policies { transaction_timeout_ms_max: policy, ..Policies::default() });
        let request =
            SetPoliciesRequest { scope: "public/default".into(), policies, ..Default::default() };
        if policy.is_some() {
            cluster.client().await.admin().set_policies(request).await.expect("set");
        }
        eventually("the policy is known", async || {
            let answer = Wire::to(cluster.broker()).await.ask(taking("a", longest + 1)).await;
            answer.error_code == Code::INVALID_TRANSACTION_TIMEOUT
        })
        .await;
        assert_eq!(wire.ask(taking("a", longest)).await.error_code, Code::NONE);
        let configuration_keys = Some(vec!["transaction.max.timeout.ms".into()]);
        let resources = vec![ConfigResource {
            resource_type: 4,
            resource_name: "1".into(),
            configuration_keys,
        }];
        let described = wire.ask(DescribeConfigsRequest { resources, ..Default::default() }).await;
        assert_eq!(described.results[0].configs[0].value, Some(longest.to_string()));
    }
    for (request, code) in [
        (taking("a", 0), Code::INVALID_TRANSACTION_TIMEOUT),
        (taking("", 1_000), Code::INVALID_REQUEST),
        (taking(&"a".repeat(10_000), 1_000), Code::INVALID_REQUEST),
        (InitProducerIdRequest { producer_id: 7, ..taking("a", 1_000) }, Code::INVALID_REQUEST),
    ] {
        assert_eq!(wire.ask(request).await.error_code, code);
    }
}

#[tokio::test]
async fn partitions_are_added_all_or_none() {
    let (cluster, mut wire) = started(&[]).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    assert_eq!(
        producer.add_all(&[("t", &[0, 2]), ("none", &[0]), ("other/tenant/t", &[0])]).await,
        [
            Code::OPERATION_NOT_ATTEMPTED,
            Code::UNKNOWN_TOPIC_OR_PARTITION,
            Code::UNKNOWN_TOPIC_OR_PARTITION,
            Code::TOPIC_AUTHORIZATION_FAILED
        ]
    );
    assert_eq!(wire.transaction("a").await.transaction_state, "Empty");
}

#[tokio::test]
async fn an_offset_in_a_transaction_is_unstable_until_it_commits_and_may_move_back() {
    let (mut cluster, mut wire) = started(&[]).await;
    wire.produce("t", 0, plain(&["a", "b", "c"])).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    assert_eq!(producer.commit_offset(("", -1), 3).await, Code::INVALID_TXN_STATE);
    let mut before = -1;
    for (offset, committed) in [(2, false), (3, true), (1, true)] {
        assert_eq!(producer.add_offsets().await, Code::NONE);
        assert_eq!(producer.commit_offset(("", -1), offset).await, Code::NONE);
        if offset == 3 {
            (wire, producer.wire) = (restart(&mut cluster).await, Wire::to(cluster.broker()).await);
        }
        assert_eq!(wire.committed("g", "t", 0).await, (Code::NONE, before));
        assert_eq!(wire.stable_offset().await.error_code, Code::UNSTABLE_OFFSET_COMMIT);
        assert_eq!(producer.end(committed).await, Code::NONE);
        before = if committed { offset } else { before };
        assert_eq!(settled_offset(cluster.broker()).await.committed_offset, before);
    }
    assert_eq!(wire.stable_offset().await.metadata.as_deref(), Some("at 1"));
}

#[tokio::test]
async fn tools_describe_and_filter_transactions_and_find_their_producers() {
    let (cluster, mut wire) = started(&[]).await;
    wire.produce("t", 0, plain(&["before"])).await;
    let (mut open, mut done) = (
        Transactional::init(cluster.broker(), "open").await,
        Transactional::init(cluster.broker(), "done").await,
    );
    Transactional::init(cluster.broker(), "idle").await;
    done.transact(&["x"], true).await;
    open.send(&["y", "z"]).await;
    eventually("the commit is complete", async || {
        let described = Wire::to(cluster.broker()).await.transaction("done").await;
        described.transaction_state == "CompleteCommit"
    })
    .await;

    let described = wire.transaction("open").await;
    let expected = DescribedTransaction {
        error_code: Code::NONE,
        transactional_id: "open".into(),
        transaction_state: "Ongoing".into(),
        transaction_timeout_ms: TIMEOUT_MS,
        transaction_start_time_ms: described.transaction_start_time_ms.max(1),
        producer_id: open.producer_id,
        producer_epoch: 0,
        topics: vec![TransactionTopic { topic: "t".into(), partitions: vec![0] }],
    };
    assert_eq!(described, expected);
    assert_eq!(wire.transaction("unknown").await.error_code, Code::TRANSACTIONAL_ID_NOT_FOUND);
    wire.produce("t", 0, batch(Some(0), &["a", "b", "c"], Compression::None)).await;
    let found = wire.producers(0).await.into_iter().map(|one| {
        (one.producer_id, (one.producer_epoch, one.last_sequence, one.current_txn_start_offset))
    });
    let expected = [(open.producer_id, (0, 1, 2)), (done.producer_id, (0, 0, -1)), (5, (0, 2, -1))];
    assert_eq!(BTreeMap::from_iter(found), BTreeMap::from(expected));

    let all = ListTransactionsRequest::default;
    for (request, expected) in [
        (all(), &["done", "idle", "open"][..]),
        (ListTransactionsRequest { state_filters: vec!["Ongoing".into()], ..all() }, &["open"]),
        (
            ListTransactionsRequest { producer_id_filters: vec![done.producer_id], ..all() },
            &["done"],
        ),
        (
            ListTransactionsRequest { transactional_id_pattern: Some("i.*".into()), ..all() },
            &["idle"],
        ),
        (ListTransactionsRequest { duration_filter: i64::MAX, ..all() }, &[]),
    ] {
        assert_eq!(wire.transactional_ids(request).await, expected);
    }
    let state_filters = vec!["Dead".into(), "Asleep".into()];
    let answer = wire.ask(ListTransactionsRequest { state_filters, ..all() }).await;
    assert_eq!(
        (answer.unknown_state_filters, answer.transaction_states),
        (vec!["Asleep".into()], vec![])
    );
}

#[tokio::test]
async fn each_id_is_listed_by_the_one_broker_that_is_named_as_its_coordinator() {
    let pair = Pair::start(listens).await;
    let mut wire = Wire::to(pair.cluster.broker()).await;
    let mut by_port = BTreeMap::<i32, Vec<String>>::new();
    for id in (10..40).map(|n| n.to_string()) {
        assert_eq!(wire.ask(taking(&id, TIMEOUT_MS)).await.error_code, Code::NONE, "by any broker");
        by_port.entry(wire.transaction_coordinator(&id).await.port).or_default().push(id);
    }
    for broker in [pair.cluster.broker(), &pair.other] {
        let port = broker.kafka_address().expect("it listens").port().into();
        let listed = Wire::to(broker).await.transactional_ids(Default::default()).await;
        assert_eq!(listed, by_port.remove(&port).unwrap_or_default());
    }
    assert!(by_port.is_empty());
}

#[tokio::test]
async fn behind_a_front_a_transaction_spans_the_partitions_of_both_brokers() {
    let pair = Pair::start(front).await;
    let mut wire = Wire::to(pair.cluster.broker()).await;
    wire.create("t", 16, &[]).await;
    let (relayed, all) = (pair.segment_of_other(TOPIC).await.cast_signed(), Vec::from_iter(0..16));
    for (broker, value, committed) in
        [(&pair.other, "no", false), (pair.cluster.broker(), "yes", true)]
    {
        let mut producer = Transactional::init(broker, "a").await;
        assert_eq!(producer.add_all(&[("t", &all)]).await, [Code::NONE; 16]);
        assert_eq!(producer.produce(&all, &[value]).await, [Code::NONE; 16]);
        assert_eq!(producer.commit_offset(("", -1), 1).await, Code::NONE);
        assert_eq!(producer.wire.stable_offset().await.error_code, Code::UNSTABLE_OFFSET_COMMIT);
        assert_eq!(wire.producers(relayed).await.len(), 1);
        let ends = [
            wire.offset(COMMITTED, relayed, LATEST).await,
            wire.offset(UNCOMMITTED, relayed, LATEST).await,
        ];
        assert_eq!(ends, [i64::from(committed), i64::from(committed) + 1]);
        assert_eq!(producer.end(committed).await, Code::NONE);
    }
    for index in all {
        assert_eq!(stable_at(&pair.other, index, 2).await, records(&[(0, MARKER), (1, "yes")]));
    }
    assert_eq!(settled_offset(&pair.other).await.committed_offset, 1);
    assert_eq!(wire.transactional_ids(Default::default()).await, ["a"]);
}

#[tokio::test]
async fn a_transaction_needs_its_grants_and_belongs_to_its_principal() {
    let cluster = Cluster::start_with(|config| {
        on(config);
        listens(config);
    })
    .await;
    for topic in [TOPIC, "public/default/u"] {
        cluster.client().await.topic(topic, 1).await;
    }
    let as_user = async |user: &str, grant: &str| {
        let token = cluster.user(user, &[grant]).await;
        logged_in(cluster.broker(), user, &token).await.expect("let in")
    };
    let denied = Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
    let mut reader = as_user("reader", "consume public/default/t").await;
    assert_eq!(reader.ask(taking("a", TIMEOUT_MS)).await.error_code, denied);
    let writer = as_user("writer", "publish public/default/t").await;
    let mut producer = Transactional::init_by(writer, "a", TIMEOUT_MS).await;
    producer.send(&["x"]).await;
    assert_eq!(producer.add_all(&[("u", &[0])]).await, [Code::TOPIC_AUTHORIZATION_FAILED]);
    assert_eq!(producer.commit_offset(("", -1), 1).await, Code::GROUP_AUTHORIZATION_FAILED);
    let mut other = as_user("other", "publish public/default/u").await;
    assert_eq!(other.ask(producer.ending(false)).await.error_code, denied);
    assert_eq!(other.ask_in(3, producer.ending(false)).await.error_code, denied);
    assert_eq!(other.ask(taking("a", TIMEOUT_MS)).await.error_code, denied);
    assert_eq!(producer.end(true).await, Code::NONE);
}

#[tokio::test]
async fn during_an_upgrade_transactions_are_refused_at_once_and_stable_offsets_are_served() {
    let (mut cluster, _) = started(&[]).await;
    kill_and_hold_level(&mut cluster, 11).await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let mut wire = Wire::to(cluster.broker()).await;
    let denied = Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
    let found = wire.transaction_coordinator("a").await;
    assert_eq!(found.error_code, denied);
    assert!(found.error_message.is_some_and(|why| why.contains("upgraded")));
    assert_eq!(wire.ask(taking("a", TIMEOUT_MS)).await.error_code, denied);
    assert!(wire.transactional_ids(Default::default()).await.is_empty());
    assert_eq!(wire.commit("g", "t", 0, 0).await, Code::NONE);
    assert_eq!(wire.stable_offset().await.committed_offset, 0);
    remove_older_broker(&cluster).await;
    eventually("the level has risen", async || {
        Wire::to(cluster.broker()).await.transaction_coordinator("a").await.error_code == Code::NONE
    })
    .await;
    Transactional::init(cluster.broker(), "a").await.transact(&["x"], true).await;
}

#[tokio::test]
async fn no_batch_overtakes_one_whose_partition_could_not_be_added() {
    let (cluster, _) = started(&[]).await;
    let mut producer = Transactional::init(cluster.broker(), "a").await;
    producer.versions = KAFKA_4;
    producer.id = "unknown".into();
    assert_ne!(producer.produce(&[0], &["first"]).await, [Code::NONE]);
    producer.id = "a".into();
    producer.sequences.insert(0, 1);
    assert_eq!(producer.produce(&[0], &["second"]).await, [Code::OUT_OF_ORDER_SEQUENCE_NUMBER]);
}
