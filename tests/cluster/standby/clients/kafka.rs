//! Kafka, with a `read_committed` consumer that commits its offset. It speaks the latest version of each request.

use std::collections::BTreeSet;

use async_trait::async_trait;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use geminga_client::MessageId;
use geminga_kafka_protocol::{Code, Request, messages::*, wire::Records};
use geminga_runtime::clock::{Clock, SystemClock};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{Connection, Failure, HOLD, Target, at, text};

const TOPIC: &str = "kafka";
const GROUP: &str = "g";
/// The place of the last offset's delta in a batch, which begins with its base offset.
const LAST_DELTA_AT: usize = 23;

struct Kafka {
    socket: TcpStream,
    position: i64,
}

pub(super) async fn connect(target: &Target) -> Result<Box<dyn Connection>, Failure> {
    let mut kafka = Kafka { socket: TcpStream::connect(&target.kafka).await?, position: 0 };
    check(kafka.ask(SaslHandshakeRequest { mechanism: "PLAIN".into() }).await?.error_code)?;
    let auth_bytes = format!("\0app\0{}", target.token).into();
    check(kafka.ask(SaslAuthenticateRequest { auth_bytes }).await?.error_code)?;
    Ok(Box::new(kafka))
}

fn check(code: Code) -> Result<(), Failure> {
    if code == Code::NONE { Ok(()) } else { Err(code.name().into()) }
}

/// `producer` is the id and the epoch of a transactional producer.
fn batch(value: &str, producer: Option<(i64, i16)>) -> Bytes {
    let (producer_id, producer_epoch) = producer.unwrap_or((-1, -1));
    let record = Record {
        transactional: producer.is_some(),
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id,
        producer_epoch,
        timestamp_type: TimestampType::Creation,
        offset: 0,
        sequence: if producer.is_some() { 0 } else { -1 },
        timestamp: SystemClock.now().0.cast_signed(),
        key: None,
        value: Some(value.to_owned().into()),
        headers: Default::default(),
    };
    let (mut bytes, options) =
        (BytesMut::new(), RecordEncodeOptions { version: 2, compression: Compression::None });
    RecordBatchEncoder::encode(&mut bytes, &[record], &options).expect("encoded");
    bytes.freeze()
}

impl Kafka {
    async fn ask<R: Request>(&mut self, request: R) -> Result<R::Response, Failure> {
        let version = *R::KIND.versions().end();
        let tags = usize::from(R::KIND.name() != "SaslHandshake");
        let (body, mut frame) = (R::KIND.encode(&request, version).into_bytes(), BytesMut::new());
        frame.put_u32((10 + tags + body.len()) as u32);
        // The correlation id is 0, and there is no client id.
        [R::KIND as i16, version, 0, 0, -1].into_iter().for_each(|number| frame.put_i16(number));
        frame.put_bytes(0, tags);
        frame.put_slice(&body);
        self.socket.write_all(&frame).await?;
        let mut answer = vec![0; self.socket.read_u32().await? as usize];
        self.socket.read_exact(&mut answer).await?;
        Ok(R::KIND
            .decode(Bytes::from(answer).slice(4 + tags..), version)
            .expect("an answer of its kind"))
    }

    async fn begin(&mut self, id: &str) -> Result<(i64, i16), Failure> {
        let (transactional_id, transaction_timeout_ms) = (Some(id.into()), HOLD.as_millis() as i32);
        let init = InitProducerIdRequest {
            transactional_id,
            transaction_timeout_ms,
            ..Default::default()
        };
        let producer = self.ask(init).await?;
        check(producer.error_code)?;
        let add = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: id.into(),
            v3_and_below_producer_id: producer.producer_id,
            v3_and_below_producer_epoch: producer.producer_epoch,
            v3_and_below_topics: vec![AddedTopic { name: TOPIC.into(), partitions: vec![0] }],
        };
        let added = self.ask(add).await?.results_by_topic_v3_and_below;
        check(added[0].results_by_partition[0].partition_error_code)?;
        Ok((producer.producer_id, producer.producer_epoch))
    }
}

#[async_trait(?Send)]
impl Connection for Kafka {
    async fn send(
        &mut self,
        value: &str,
        commits: Option<bool>,
    ) -> Result<Option<MessageId>, Failure> {
        let producer = if commits.is_some() { Some(self.begin(value).await?) } else { None };
        let partition_data =
            vec![ProducePartition { index: 0, records: Records::of(batch(value, producer)) }];
        let request = ProduceRequest {
            transactional_id: commits.map(|_| value.into()),
            acks: -1,
            topic_data: vec![ProduceTopic { name: TOPIC.into(), partition_data }],
            ..Default::default()
        };
        let receipt = self.ask(request).await?.responses.remove(0).partition_responses.remove(0);
        check(receipt.error_code)?;
        if let Some(((producer_id, producer_epoch), committed)) = producer.zip(commits) {
            let end = EndTxnRequest {
                transactional_id: value.into(),
                producer_id,
                producer_epoch,
                committed,
            };
            check(self.ask(end).await?.error_code)?;
        }
        Ok(Some(at(receipt.base_offset)))
    }

    async fn subscribe(&mut self) -> Result<(), Failure> {
        let topics = Some(vec![TopicIndexes { name: TOPIC.into(), partition_indexes: vec![0] }]);
        let groups =
            vec![OffsetFetchGroup { group_id: GROUP.into(), topics, ..Default::default() }];
        let group =
            self.ask(OffsetFetchRequest { groups, ..Default::default() }).await?.groups.remove(0);
        check(group.error_code)?;
        let found = &group.topics[0].partitions[0];
        self.position = found.committed_offset.max(0);
        check(found.error_code)
    }

    async fn receive(&mut self) -> Result<Vec<String>, Failure> {
        let (from, max_bytes) = (self.position, 1 << 20);
        let partition = FetchPartition {
            fetch_offset: from,
            partition_max_bytes: max_bytes,
            ..Default::default()
        };
        let topics = vec![FetchTopic { topic: TOPIC.into(), partitions: vec![partition] }];
        let request = FetchRequest {
            isolation_level: 1,
            max_wait_ms: 100,
            min_bytes: 1,
            max_bytes,
            topics,
            ..Default::default()
        };
        let fetched =
            self.ask(request).await?.responses.pop().ok_or("no topic")?.partitions.remove(0);
        check(fetched.error_code)?;
        let mut aborted = fetched.aborted_transactions.unwrap_or_default();
        let mut batches = Bytes::from(fetched.records.0.concat());
        let (mut aborting, mut values) = (BTreeSet::new(), Vec::new());
        while !batches.is_empty() {
            let last_delta = batches.slice(LAST_DELTA_AT..).get_i32();
            self.position = batches.slice(..8).get_i64() + i64::from(last_delta) + 1;
            let records = RecordBatchDecoder::decode(&mut batches).expect("a batch").records;
            assert!(
                !records.is_empty(),
                "kafka-go cannot pass the empty batch below {}",
                self.position
            );
            for record in records {
                let begun = aborted.extract_if(.., |one| one.first_offset <= record.offset);
                aborting.extend(begun.map(|one| one.producer_id));
                if record.control {
                    aborting.remove(&record.producer_id);
                } else if record.offset >= from
                    && !(record.transactional && aborting.contains(&record.producer_id))
                {
                    values.push(text(&record.value.unwrap_or_default()));
                }
            }
        }
        Ok(values)
    }

    async fn acknowledge(&mut self) -> Result<(), Failure> {
        let partitions =
            vec![CommitPartition { committed_offset: self.position, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: -1,
            topics: vec![CommitTopic { name: TOPIC.into(), partitions }],
            ..Default::default()
        };
        check(self.ask(request).await?.topics[0].partitions[0].error_code)
    }
}
