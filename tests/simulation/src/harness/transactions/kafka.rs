//! Kafka clients: transactional producers, a group that copies the input with offsets in its transactions, and committed reads.
//!
//! Without KIP-890 a delayed request can fall into its producer's next transaction, as in Kafka. Such a producer therefore takes a new epoch
//! after any transaction in which a request other than Produce was repeated. One with KIP-890 just goes on (TX17).

pub(super) mod races;
pub(super) mod steady;

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use geminga_broker::Broker;
use geminga_kafka_protocol::{Code, Kind, Request, messages::*, wire::Records};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use tokio::{io::DuplexStream, time::timeout};

use super::{
    TIMEOUTS_MS,
    client::Client,
    events::{Group, INPUT, Message, OUTPUTS, Reader, TOPICS, Topic, Txn, TxnEvent},
    one_of,
};
use crate::harness::{
    coverage::Seen,
    kafka::{
        link::{LATEST, RETRIABLE, receive_in, send_in},
        member::embedded_with,
    },
};

const GROUP: &str = "copiers";
const SESSION_MS: i32 = 4_000;
const READ_COMMITTED: i8 = 1;
/// The number of times that a request is sent before the client gives up.
const TRIES: u32 = 4;

/// A client's connection to any broker.
pub(super) struct Link {
    pub(super) client: Client,
    stream: Option<DuplexStream>,
    /// A request may still be on its way.
    has_failed: bool,
    /// Its producer has an epoch for each transaction, and sends no Add requests.
    has_kip_890: bool,
}

impl Link {
    pub(super) fn new(client: Client) -> Self {
        Self { client, stream: None, has_failed: false, has_kip_890: false }
    }

    /// Clients with an even number use KIP-890.
    pub(super) fn of_either_protocol(client: Client) -> Self {
        Self { has_kip_890: client.slot.is_multiple_of(2), ..Self::new(client) }
    }

    pub(super) async fn set_config(&mut self, topic: Topic, name: &str, value: &str) -> Option<()> {
        let configs = vec![ChangedConfig {
            name: name.into(),
            config_operation: 0,
            value: Some(value.into()),
        }];
        let resources =
            vec![ChangedConfigs { resource_type: 2, resource_name: topic.into(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        self.succeed(request, |answer| answer.responses[0].error_code).await.map(drop)
    }

    async fn ask<R: Request>(&mut self, request: &R) -> Option<R::Response> {
        let (client, mut stream) = (&self.client, self.stream.take());
        let version = match R::KIND {
            Kind::Produce if !self.has_kip_890 => 9,
            Kind::EndTxn | Kind::TxnOffsetCommit if !self.has_kip_890 => 3,
            kind => *kind.versions().end(),
        };
        let exchange = async {
            if stream.is_none() {
                stream = client.connect(Broker::connect_kafka).await;
            }
            send_in(stream.as_mut()?, request, version).await?;
            receive_in::<R>(stream.as_mut()?, version).await
        };
        let answer = timeout(client.call_timeout, exchange).await.ok().flatten();
        self.client.pause(0).await;
        if answer.is_some() && (self.client.is_steady || self.client.random.chance(0.95)) {
            self.stream = stream;
        } else {
            self.client.change_broker();
        }
        answer
    }

    /// Repeats the request while its error allows that. None unless it succeeds.
    async fn succeed<R: Request>(
        &mut self,
        request: R,
        code_of: fn(&R::Response) -> Code,
    ) -> Option<R::Response> {
        for _ in 0..if self.client.is_steady { u32::MAX } else { TRIES } {
            let answer = self.ask(&request).await;
            let code = answer.as_ref().map_or(Code::REQUEST_TIMED_OUT, code_of);
            if code == Code::NONE {
                return answer;
            }
            let history = &self.client.scene.history;
            let what = format!("client {}: {:?} fails: {}", self.client.slot, R::KIND, code.name());
            history.note(what.clone());
            match code {
                Code::UNSTABLE_OFFSET_COMMIT => history.saw(Seen::TxnOffsetUnstable),
                Code::CONCURRENT_TRANSACTIONS => {}
                _ if RETRIABLE.contains(&code) => {
                    // A late copy of a batch that is stored meanwhile is a duplicate.
                    self.has_failed |= R::KIND as i16 != ProduceRequest::KIND as i16;
                    if self.stream.take().is_some() {
                        self.client.change_broker();
                    }
                }
                _ => {
                    if code == Code::UNKNOWN_SERVER_ERROR {
                        history.fail("error", what);
                    }
                    history.saw_if(code == Code::PRODUCER_FENCED, Seen::TxnKafkaFenced);
                    break;
                }
            }
            self.client.pause_up_to(1_000).await;
        }
        self.has_failed = true;
        None
    }

    /// Fetches committed records once. Returns them with the next position and the log end.
    async fn fetch(&mut self, reader: Reader, topic: Topic, from: u64) -> Option<Fetched> {
        let partition_max_bytes = one_of(&self.client.random, &[300, 1 << 20]);
        let fetch_offset = from as i64;
        let wanted = FetchPartition { fetch_offset, partition_max_bytes, ..Default::default() };
        let request = FetchRequest {
            max_bytes: 1 << 20,
            isolation_level: READ_COMMITTED,
            topics: vec![FetchTopic { topic: topic.into(), partitions: vec![wanted] }],
            ..Default::default()
        };
        let question = self.client.question();
        let fetched = self.succeed(request, |it| it.responses[0].partitions[0].error_code).await;
        let fetched = fetched?.responses.pop()?.partitions.pop()?;
        let (stable, end) =
            (Some(fetched.last_stable_offset as u64), fetched.high_watermark as u64);
        self.client.record_answer(&question, |asked| TxnEvent::Bounds {
            topic,
            asked,
            stable,
            end,
        });
        let (messages, next) = committed(fetched, from);
        let read = TxnEvent::Read { reader, topic, messages: messages.clone(), covers: from..next };
        self.client.scene.record(read);
        Some(Fetched { messages, next, end })
    }

    /// Asks for the log end as Streams and Connect do, with `read_uncommitted`.
    async fn list_end(&mut self, topic: Topic) -> Option<()> {
        let partitions = vec![ListOffsetsPartition { timestamp: LATEST, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: topic.into(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let question = self.client.question();
        let listed = self.succeed(request, |it| it.topics[0].partitions[0].error_code).await?;
        let (stable, end) = (None, listed.topics[0].partitions[0].offset as u64);
        self.client.record_answer(&question, |asked| TxnEvent::Bounds {
            topic,
            asked,
            stable,
            end,
        });
        Some(())
    }

    /// Fetches up to the log end.
    pub(super) async fn fetch_all(&mut self, topic: Topic) {
        let mut from = 0;
        loop {
            match self.fetch(Reader::LastFetch, topic, from).await {
                Some(Fetched { next, end, .. }) if next >= end => return,
                Some(Fetched { next, .. }) if next > from => from = next,
                _ => self.client.pause(5_000).await,
            }
        }
    }
}

struct Fetched {
    messages: Vec<(u64, Message)>,
    next: u64,
    end: u64,
}

/// The records that Java's consumer returns under `read_committed`, and its next position.
fn committed(fetched: FetchedPartition, from: u64) -> (Vec<(u64, Message)>, u64) {
    let batches = RecordBatchDecoder::decode_all(&mut Bytes::from(fetched.records.0.concat()));
    let mut announced = fetched.aborted_transactions.unwrap_or_default();
    let (mut aborted, mut messages, mut next) = (BTreeSet::new(), Vec::new(), from);
    for record in batches.expect("whole batches").into_iter().flat_map(|batch| batch.records) {
        let begun = announced.extract_if(.., |it| it.first_offset <= record.offset);
        aborted.extend(begun.map(|it| it.producer_id));
        let offset = record.offset as u64;
        if record.control {
            aborted.remove(&record.producer_id);
        } else if offset >= from && !(record.transactional && aborted.contains(&record.producer_id))
        {
            let value = record.value.unwrap_or_default()[..].try_into();
            messages.push((offset, u64::from_be_bytes(value.expect("a number"))));
        }
        next = next.max(offset + 1);
    }
    (messages, next)
}

/// Fetches at random offsets, and asks for log ends. Runs until it is dropped.
pub(super) async fn browse(mut link: Link) {
    let mut ends = [0; TOPICS.len()];
    loop {
        link.client.pause_up_to(1_000).await;
        let random = &link.client.random;
        let index = random.below(TOPICS.len() as u64) as usize;
        let back = random.below(one_of(random, &[8, 200])).min(ends[index]);
        if random.chance(0.3) {
            link.list_end(TOPICS[index]).await;
        } else if let Some(it) = link.fetch(Reader::Fetch, TOPICS[index], ends[index] - back).await
        {
            ends[index] = it.end;
        }
    }
}

/// A record of a producer that is not idempotent.
fn plain_record(client: &Client, key: String, value: u64) -> Record {
    Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id: -1,
        producer_epoch: -1,
        timestamp_type: TimestampType::Creation,
        offset: 0,
        sequence: -1,
        timestamp: client.scene.world.shared_clock().now().0 as i64,
        key: Some(key.into()),
        value: Some(Bytes::copy_from_slice(&value.to_be_bytes())),
        headers: Default::default(),
    }
}

/// Its batch is written by another implementation than the broker's.
fn produce_request(
    transactional_id: Option<String>,
    topic: Topic,
    record: Record,
) -> ProduceRequest {
    let options = RecordEncodeOptions { version: 2, compression: Compression::None };
    let mut bytes = BytesMut::new();
    RecordBatchEncoder::encode(&mut bytes, &vec![record], &options).expect("encoded");
    let partition_data = vec![ProducePartition { index: 0, records: Records::of(bytes.freeze()) }];
    let topic_data = vec![ProduceTopic { name: topic.into(), partition_data }];
    ProduceRequest { transactional_id, acks: -1, timeout_ms: 30_000, topic_data }
}

/// The holder of a transactional id, from one InitProducerId to the next.
struct Holder<'a> {
    link: &'a mut Link,
    id: String,
    producer_id: i64,
    epoch: i16,
    sequences: BTreeMap<Topic, i32>,
}

impl<'a> Holder<'a> {
    async fn take(link: &'a mut Link) -> Option<Self> {
        link.client.pause_up_to(2_000).await;
        let id = link.client.transactional_id.clone();
        let timeout_ms = one_of(&link.client.random, &TIMEOUTS_MS);
        let timeout_ms = if link.client.scene.is_calm() { TIMEOUTS_MS[2] } else { timeout_ms };
        let request = InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: timeout_ms as i32,
            ..Default::default()
        };
        let taken = link.succeed(request, |it| it.error_code).await?;
        link.has_failed = false;
        let (producer_id, epoch) = (taken.producer_id, taken.producer_epoch);
        Some(Self { link, id, producer_id, epoch, sequences: BTreeMap::new() })
    }

    fn begin(&self) -> Txn {
        let Client { scene, slot, .. } = &self.link.client;
        let txn = format!("kafka-{slot}-{}", scene.now_ms());
        scene.record(TxnEvent::Begun { txn: txn.clone() });
        txn
    }

    async fn add_partition(&mut self, topic: Topic) -> Option<()> {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![AddedTopic { name: topic.into(), partitions: vec![0] }],
        };
        let added = self.link.succeed(request, |it| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
        added.await.map(drop)
    }

    async fn produce(&mut self, txn: &Txn, topic: Topic) -> Option<()> {
        if !self.link.has_kip_890 {
            self.add_partition(topic).await?;
        }
        let (message, key) = self.link.client.message(Some(txn), topic);
        let sequence = *self.sequences.entry(topic).and_modify(|last| *last += 1).or_insert(0);
        let record = Record {
            transactional: true,
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            sequence,
            ..plain_record(&self.link.client, key, message)
        };
        let request = produce_request(Some(self.id.clone()), topic, record);
        let sent =
            self.link.succeed(request, |it| it.responses[0].partition_responses[0].error_code);
        let offset = sent.await?.responses[0].partition_responses[0].base_offset.try_into().ok();
        self.link.client.scene.record(TxnEvent::Stored { message, offset });
        self.link.client.dawdle().await;
        Some(())
    }

    async fn commit_offset(&mut self, member: &Member, offset: u64) -> Option<()> {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            group_id: member.group.clone(),
        };
        if !self.link.has_kip_890 {
            self.link.succeed(request, |it| it.error_code).await?;
        }
        let partition =
            TxnCommitPartition { committed_offset: offset as i64, ..Default::default() };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: member.group.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            generation_id: member.generation,
            member_id: member.id.clone(),
            group_instance_id: None,
            topics: vec![TxnCommitTopic { name: INPUT.into(), partitions: vec![partition] }],
        };
        self.link.succeed(request, |it| it.topics[0].partitions[0].error_code).await.map(drop)
    }

    /// Commits, though it may also abort or vanish. Returns whether it has committed; none if this epoch must not be used again.
    async fn finish(&mut self, txn: Txn) -> Option<bool> {
        let client = &self.link.client;
        (!client.misbehaves(0.05)).then_some(())?;
        let is_committed = !client.misbehaves(0.25);
        self.end(txn, is_committed).await?;
        (self.link.has_kip_890 || !self.link.has_failed).then_some(is_committed)
    }

    async fn end(&mut self, txn: Txn, is_committed: bool) -> Option<()> {
        if is_committed {
            self.link.client.scene.record(TxnEvent::Committing { txn: txn.clone() });
        }
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed: is_committed,
        };
        let next = self.link.succeed(request, |it| it.error_code).await?;
        let scene = &self.link.client.scene;
        if scene.history.saw_if(next.producer_id != -1, Seen::TxnKafkaEpochEnded) {
            (self.producer_id, self.epoch) = (next.producer_id, next.producer_epoch);
            self.sequences.clear();
        }
        scene.history.saw(if is_committed {
            Seen::TxnKafkaCommitted
        } else {
            Seen::TxnKafkaAborted
        });
        scene.record(TxnEvent::Ended { txn, is_committed });
        Some(())
    }
}

/// Publishes in transactions, mostly one right after the other. Runs until it is dropped.
pub(super) async fn write(mut link: Link) {
    loop {
        write_in_one_epoch(&mut link).await;
    }
}

async fn write_in_one_epoch(link: &mut Link) -> Option<()> {
    let mut holder = Holder::take(link).await?;
    loop {
        let txn = holder.begin();
        for _ in 0..=holder.link.client.random.below(2) {
            let topic = one_of(&holder.link.client.random, &TOPICS);
            holder.produce(&txn, topic).await?;
        }
        holder.finish(txn).await?;
        if holder.link.client.random.chance(0.4) {
            holder.link.client.pause_up_to(5_000).await;
        }
    }
}

/// A member of the group, in the classic protocol.
#[derive(Default)]
struct Member {
    group: String,
    id: String,
    generation: i32,
    has_partition: bool,
}

impl Member {
    async fn join(&mut self, link: &mut Link) -> Option<()> {
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: SESSION_MS / 2,
            member_id: std::mem::take(&mut self.id),
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "any".into(), metadata: embedded_with(INPUT, []) }],
            ..Default::default()
        };
        let joined = link.ask(&request).await?;
        if [Code::NONE, Code::MEMBER_ID_REQUIRED].contains(&joined.error_code) {
            self.id = joined.member_id;
        }
        (joined.error_code == Code::NONE).then_some(())?;
        // Only the leader receives the list of members. It gives the partition to any of them.
        let assigned = embedded_with(INPUT, [1, 0]);
        let chosen = link.client.random.below(joined.members.len().max(1) as u64);
        let assignments = joined.members.iter().zip(0..).map(|(member, at)| MemberAssignment {
            member_id: member.member_id.clone(),
            assignment: if at == chosen { assigned.clone() } else { embedded_with(INPUT, [0]) },
        });
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: joined.generation_id,
            member_id: self.id.clone(),
            assignments: assignments.collect(),
            ..Default::default()
        };
        let synced = link.ask(&request).await.filter(|synced| synced.error_code == Code::NONE)?;
        (self.generation, self.has_partition) =
            (joined.generation_id, synced.assignment == assigned);
        Some(())
    }

    async fn heartbeat(&self, link: &mut Link) -> Option<()> {
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: None,
        };
        (link.ask(&request).await?.error_code == Code::NONE).then_some(())
    }
}

/// The group's committed offset, once no commit is pending (KIP-447).
async fn stable_offset(link: &mut Link, group: &str) -> Option<u64> {
    let topics = Some(vec![TopicIndexes { name: INPUT.into(), partition_indexes: vec![0] }]);
    let groups = vec![OffsetFetchGroup { group_id: group.into(), topics, ..Default::default() }];
    let request = OffsetFetchRequest { groups, require_stable: true, ..Default::default() };
    let fetched = link.succeed(request, |it| match it.groups[0].error_code {
        Code::NONE => it.groups[0].topics[0].partitions[0].error_code,
        code => code,
    });
    Some(fetched.await?.groups[0].topics[0].partitions[0].committed_offset.max(0) as u64)
}

/// Copies the input as a member of the group. Runs until it is dropped.
pub(super) async fn copy(mut link: Link) {
    let mut member = Member { group: GROUP.to_owned(), ..Member::default() };
    loop {
        copy_in_one_generation(&mut link, &mut member).await;
    }
}

async fn copy_in_one_generation(link: &mut Link, member: &mut Member) -> Option<()> {
    let mut holder = Holder::take(link).await?;
    if member.join(holder.link).await.is_none() {
        member.join(holder.link).await?;
    }
    let mut position = None;
    loop {
        member.heartbeat(holder.link).await?;
        if member.has_partition {
            let from = match position {
                Some(position) => position,
                None => {
                    let offset = stable_offset(holder.link, &member.group).await?;
                    // A late commit of the partition's last owner may arrive now (TX15).
                    if holder.link.client.misbehaves(0.6) {
                        holder.link.client.pause_up_to(3_500).await;
                    }
                    offset
                }
            };
            let mut inputs = holder.link.fetch(Reader::Processor, INPUT, from).await?;
            inputs.messages.truncate(3);
            position = Some(inputs.next);
            if let Some(&(last, _)) = inputs.messages.last() {
                let txn = holder.begin();
                let topic = one_of(&holder.link.client.random, &OUTPUTS);
                holder.produce(&txn, topic).await?;
                holder.commit_offset(member, last + 1).await?;
                let client = &holder.link.client;
                client.scene.history.saw(Seen::TxnOffsetCommitted);
                for (_, message) in inputs.messages {
                    let acked = TxnEvent::Acked { txn: txn.clone(), group: Group::Kafka, message };
                    client.scene.record(acked);
                }
                client.dawdle().await;
                position = holder.finish(txn).await?.then_some(last + 1);
                continue;
            }
        }
        holder.link.client.pause(800).await;
    }
}
